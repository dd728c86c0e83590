//! Block functions that use instructions which only some x86 processors have. Callers must detect
//! the instructions first. Each block function checks again, and panics if they are missing.
//!
//! A *lane* is one of the streams that are hashed together.
#![allow(unsafe_code)]

use crate::{
    constants::{Md5Chain, Sha256Chain},
    lanes::{BLOCK_BYTES, Width},
};

/// Repeats a block sixteen times, with the constant `$number` running from 0 to 15. The compiler
/// would not unroll a loop, and would then keep the words in memory instead of registers.
macro_rules! sixteen_times {
    ($number:ident $step:block) => {
        sixteen_times!($number $step 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);
    };
    ($number:ident $step:block $($value:literal)*) => {
        $({
            const $number: usize = $value;
            $step
        })*
    };
}

mod md5_lanes;
mod sha256_pair;
mod sha256_single;
mod sha256_sixteen;
mod transpose;

/// An optimisation barrier: hides the value of `word` from the compiler, and keeps it in a
/// register.
#[inline(always)]
pub fn held(mut word: u32) -> u32 {
    // SAFETY: the assembly is only a comment.
    unsafe {
        std::arch::asm!("/* {0:e} */", inout(reg) word, options(pure, nomem, nostack, preserves_flags));
    }
    word
}

/// MD5 of up to eight or sixteen lanes, depending on `width`.
pub fn md5(width: Width, chains: &mut [Md5Chain], lanes: &[&[u8]], blocks: usize) {
    assert!(width <= Width::detect(), "the CPU supports this vector width");
    if width == Width::Sixteen && lanes.len() <= 8 && is_x86_feature_detected!("avx512vl") {
        // SAFETY: the checks above found the features that the function is compiled for.
        unsafe { md5_lanes::eight_avx512(chains, lanes, blocks) }
    } else if width == Width::Sixteen {
        // SAFETY: as above.
        unsafe { md5_lanes::sixteen(chains, lanes, blocks) }
    } else {
        // SAFETY: as above.
        unsafe { md5_lanes::eight(chains, lanes, blocks) }
    }
}

/// Whether the processor supports [`sha256_of_one`].
pub(crate) fn has_one_of_sha256() -> bool {
    is_x86_feature_detected!("avx2")
        && is_x86_feature_detected!("bmi1")
        && is_x86_feature_detected!("bmi2")
}

/// SHA-256 of one stream with AVX2.
pub(crate) fn sha256_of_one(chain: &mut Sha256Chain, blocks: &[[u8; BLOCK_BYTES]]) {
    assert!(has_one_of_sha256(), "the CPU supports SHA-256 on one lane");
    // SAFETY: the assertion found the features that the function is compiled for.
    unsafe { sha256_single::compress(chain, blocks) }
}

/// Whether the processor supports [`sha256_of_two`].
pub(crate) fn has_two_of_sha256() -> bool {
    is_x86_feature_detected!("sha") && is_x86_feature_detected!("sse4.1")
}

/// SHA-256 of exactly two lanes with SHA extensions.
pub(crate) fn sha256_of_two(chains: &mut [Sha256Chain], lanes: &[&[u8]], blocks: usize) {
    assert!(has_two_of_sha256(), "the CPU supports SHA-256 on two lanes");
    let (Ok(chains), Ok(lanes)) = (chains.try_into(), lanes.try_into()) else {
        panic!("the caller passes exactly two lanes")
    };
    // SAFETY: the assertion found the features that the function is compiled for.
    unsafe { sha256_pair::two(chains, lanes, blocks) }
}

/// Whether the processor supports [`sha256`].
pub(crate) fn has_sixteen_of_sha256() -> bool {
    is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512bw")
}

/// SHA-256 of up to sixteen lanes with AVX-512.
pub fn sha256(chains: &mut [Sha256Chain], lanes: &[&[u8]], blocks: usize) {
    assert!(has_sixteen_of_sha256(), "the CPU supports SHA-256 on 16 lanes");
    // SAFETY: the assertion found the features that the function is compiled for.
    unsafe { sha256_sixteen::sixteen(chains, lanes, blocks) }
}
