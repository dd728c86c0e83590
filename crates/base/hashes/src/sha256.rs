//! SHA-256 (FIPS 180-4): its initial value, the form of a digest, and the choice of an
//! implementation. A single stream is left to the `sha2` crate, except on x86 processors that have
//! AVX2, BMI1 and BMI2 but no SHA extensions.
//!
//! A *lane* is one of the streams that are hashed together.

use crate::{
    constants::Sha256Chain,
    function::Function,
    lanes::{BLOCK_BYTES, Width},
};

/// With this many lanes or more, AVX-512 is faster than hashing one lane after the other.
#[cfg(target_arch = "x86_64")]
const AVX512_LANES_MIN: usize = 4;

/// Hashes blocks of a single stream.
fn compress_one(chain: &mut Sha256Chain, blocks: &[[u8; BLOCK_BYTES]]) {
    #[cfg(target_arch = "x86_64")]
    if !crate::x86::has_two_of_sha256() && crate::x86::has_one_of_sha256() {
        return crate::x86::sha256_of_one(chain, blocks);
    }
    sha2::block_api::compress256(chain, blocks);
}

/// SHA-256 as a [`Function`].
#[derive(Clone, Copy, Debug)]
pub struct Sha256Function;

impl Function for Sha256Function {
    type Chain = Sha256Chain;
    type Digest = [u8; 32];

    /// FIPS 180-4, section 5.3.3.
    const START: Sha256Chain = [
        0x6a09_e667,
        0xbb67_ae85,
        0x3c6e_f372,
        0xa54f_f53a,
        0x510e_527f,
        0x9b05_688c,
        0x1f83_d9ab,
        0x5be0_cd19,
    ];

    fn width() -> Width {
        #[cfg(target_arch = "x86_64")]
        {
            if crate::x86::has_two_of_sha256() {
                return Width::Two;
            }
            if crate::x86::has_sixteen_of_sha256() {
                return Width::Sixteen;
            }
        }
        #[cfg(target_arch = "aarch64")]
        if crate::aarch64::has_two_of_sha256() {
            return Width::Two;
        }
        Width::One
    }

    fn compress(width: Width, chains: &mut [Sha256Chain], lanes: &[&[u8]], blocks: usize) {
        width.check(chains, lanes, blocks);
        match width {
            #[cfg(target_arch = "x86_64")]
            Width::Sixteen if lanes.len() >= AVX512_LANES_MIN => {
                crate::x86::sha256(chains, lanes, blocks);
            }
            #[cfg(target_arch = "x86_64")]
            Width::Two if lanes.len() == 2 => crate::x86::sha256_of_two(chains, lanes, blocks),
            #[cfg(target_arch = "aarch64")]
            Width::Two if lanes.len() == 2 => {
                crate::aarch64::sha256_of_two(chains, lanes, blocks);
            }
            _ => {
                for (chain, lane) in chains.iter_mut().zip(lanes) {
                    compress_one(chain, lane[..blocks * BLOCK_BYTES].as_chunks().0);
                }
            }
        }
    }

    fn length(bits: u64) -> [u8; 8] {
        bits.to_be_bytes()
    }

    fn digest(chain: Sha256Chain) -> [u8; 32] {
        let mut digest = [0; 32];
        for (place, word) in digest.as_chunks_mut::<4>().0.iter_mut().zip(chain) {
            *place = word.to_be_bytes();
        }
        digest
    }
}
