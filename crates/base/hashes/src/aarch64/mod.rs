//! Block functions for 64-bit ARM. Callers must detect the instructions first. Each block function
//! checks again, and panics if they are missing.
//!
//! A *lane* is one of the streams that are hashed together.
#![allow(unsafe_code)]

use std::arch::is_aarch64_feature_detected;

use crate::constants::{Md5Chain, Sha256Chain};

mod md5_lanes;
mod sha256_pair;

/// MD5 of up to sixteen lanes.
pub fn md5(chains: &mut [Md5Chain], lanes: &[&[u8]], blocks: usize) {
    assert!(is_aarch64_feature_detected!("neon"), "the CPU supports NEON");
    // SAFETY: the assertion found the features that the function is compiled for.
    unsafe {
        if lanes.len() <= 8 {
            md5_lanes::hash_lanes::<8, 2>(chains, lanes, blocks);
        } else {
            md5_lanes::hash_lanes::<16, 4>(chains, lanes, blocks);
        }
    }
}

/// Whether the processor supports [`sha256_of_two`].
pub(crate) fn has_two_of_sha256() -> bool {
    is_aarch64_feature_detected!("neon") && is_aarch64_feature_detected!("sha2")
}

/// SHA-256 of exactly two lanes.
pub(crate) fn sha256_of_two(chains: &mut [Sha256Chain], lanes: &[&[u8]], blocks: usize) {
    assert!(has_two_of_sha256(), "the CPU supports SHA-256 on two lanes");
    let (Ok(chains), Ok(lanes)) = (chains.try_into(), lanes.try_into()) else {
        panic!("the caller passes exactly two lanes")
    };
    // SAFETY: the assertion found the features that the function is compiled for.
    unsafe { sha256_pair::two(chains, lanes, blocks) }
}
