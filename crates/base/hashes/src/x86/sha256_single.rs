//! SHA-256 of one stream on processors with AVX2 and BMI2 but without SHA extensions, such as Intel
//! servers before Ice Lake.
//!
//! Each round depends on the previous one, but a block's message schedule (FIPS 180-4, section
//! 6.2.2, step 1) depends only on that block. The schedules of eight blocks are therefore computed
//! at once, one in each lane of a vector register, which leaves less work for the rounds. AVX-512
//! is not used, because it makes this method a quarter slower.

use std::arch::x86_64::{
    __m256i, _mm256_add_epi32, _mm256_set_epi64x, _mm256_set1_epi32, _mm256_shuffle_epi8,
    _mm256_slli_epi32, _mm256_srli_epi32, _mm256_storeu_si256, _mm256_xor_si256,
};

use super::transpose::octets;
use crate::{
    constants::{SHA256_ROUND_CONSTANTS, Sha256Chain},
    lanes::BLOCK_BYTES,
};

type MessageBlock = [u8; BLOCK_BYTES];

const LANES: usize = 8;

/// Message schedules: for each of the 64 rounds, one word per block, with the round's constant
/// already added.
type Schedules<const BLOCKS: usize> = [[u32; BLOCKS]; 64];

/// With this many blocks or more, computing eight schedules at once is faster than one by one.
const BLOCKS_MIN: usize = 3;

/// Hashes blocks of a single stream.
#[target_feature(enable = "avx2,bmi1,bmi2")]
pub fn compress(chain: &mut Sha256Chain, blocks: &[MessageBlock]) {
    let rest = blocks.len() % LANES;
    let alone = if rest < BLOCKS_MIN { rest } else { 0 };
    let (together, alone) = blocks.split_at(blocks.len() - alone);
    if !together.is_empty() {
        compress_together(chain, together);
    }
    for block in alone {
        rounds(chain, &schedule_alone(block), 0);
    }
}

/// Hashes blocks, and computes their schedules eight at a time.
#[target_feature(enable = "avx2,bmi1,bmi2")]
fn compress_together(chain: &mut Sha256Chain, blocks: &[MessageBlock]) {
    let mut schedules = [[0; LANES]; 64];
    for group in blocks.chunks(LANES) {
        schedule_together(group, &mut schedules);
        for lane in 0..group.len() {
            rounds(chain, &schedules, lane);
        }
    }
}

/// Writes the schedule of each block into its lane. Lanes without a block repeat the last block.
#[target_feature(enable = "avx2")]
fn schedule_together(blocks: &[MessageBlock], schedules: &mut Schedules<LANES>) {
    assert!((1..=LANES).contains(&blocks.len()));
    let lanes: [&[u8]; LANES] = std::array::from_fn(|lane| &blocks[lane.min(blocks.len() - 1)][..]);
    let halves = [octets(&lanes, 0), octets(&lanes, BLOCK_BYTES / 2)];
    let mut words = [_mm256_set1_epi32(0); 16];
    for (word, bytes) in words.iter_mut().zip(halves.as_flattened()) {
        *word = big_endian(*bytes);
    }
    for begin in [0, 16, 32, 48] {
        sixteen_times!(I {
            let known = _mm256_add_epi32(
                words[I],
                _mm256_set1_epi32(SHA256_ROUND_CONSTANTS[begin + I] as i32),
            );
            // SAFETY: a row of `schedules` is 32 bytes, and the store needs no alignment.
            unsafe { _mm256_storeu_si256(schedules[begin + I].as_mut_ptr().cast(), known) };
            let (first, ninth, fourteenth) =
                (words[(I + 1) % 16], words[(I + 9) % 16], words[(I + 14) % 16]);
            let sum = _mm256_add_epi32(words[I], ninth);
            words[I] = _mm256_add_epi32(
                _mm256_add_epi32(sum, sigma::<7, 25, 18, 14, 3>(first)),
                sigma::<17, 15, 19, 13, 10>(fourteenth),
            );
        });
    }
}

/// Reverses the bytes of each word.
#[inline]
#[target_feature(enable = "avx2")]
fn big_endian(words: __m256i) -> __m256i {
    let (low, high) = (0x0405_0607_0001_0203, 0x0c0d_0e0f_0809_0a0b);
    _mm256_shuffle_epi8(words, _mm256_set_epi64x(high, low, high, low))
}

/// The XOR of each word rotated right by `A`, rotated right by `B` and shifted right by `C` (FIPS
/// 180-4, section 4.1.2). AVX2 cannot rotate, so each rotation is a right shift combined with a
/// left shift by `LEFT_A` or `LEFT_B`.
#[inline]
#[target_feature(enable = "avx2")]
fn sigma<const A: i32, const LEFT_A: i32, const B: i32, const LEFT_B: i32, const C: i32>(
    words: __m256i,
) -> __m256i {
    const { assert!(A + LEFT_A == 32 && B + LEFT_B == 32) };
    let right = _mm256_xor_si256(_mm256_srli_epi32::<A>(words), _mm256_srli_epi32::<B>(words));
    let left =
        _mm256_xor_si256(_mm256_slli_epi32::<LEFT_A>(words), _mm256_slli_epi32::<LEFT_B>(words));
    _mm256_xor_si256(_mm256_xor_si256(left, right), _mm256_srli_epi32::<C>(words))
}

/// The schedule of one block.
#[inline]
#[target_feature(enable = "bmi2")]
fn schedule_alone(block: &MessageBlock) -> Schedules<1> {
    let mut words = [0; 64];
    for (word, bytes) in words.iter_mut().zip(block.as_chunks().0) {
        *word = u32::from_be_bytes(*bytes);
    }
    for round in 16..64 {
        let (first, fourteenth) = (words[round - 15], words[round - 2]);
        let low = first.rotate_right(7) ^ first.rotate_right(18) ^ (first >> 3);
        let high = fourteenth.rotate_right(17) ^ fourteenth.rotate_right(19) ^ (fourteenth >> 10);
        let sum = words[round - 16].wrapping_add(words[round - 7]);
        words[round] = sum.wrapping_add(low).wrapping_add(high);
    }
    std::array::from_fn(|round| [words[round].wrapping_add(SHA256_ROUND_CONSTANTS[round])])
}

/// The 64 rounds of the block whose schedule is in `lane` (FIPS 180-4, section 6.2.2, steps 2 to
/// 4).
#[inline]
#[target_feature(enable = "bmi1,bmi2")]
fn rounds<const BLOCKS: usize>(
    chain: &mut Sha256Chain,
    schedules: &Schedules<BLOCKS>,
    lane: usize,
) {
    assert!(lane < BLOCKS);
    let [mut a, mut b, mut c, mut d, mut e, mut f, mut g, mut h] = *chain;
    // The majority of a, b and c is b where b and c agree, and a elsewhere. The next round reuses
    // `a ^ b` as its `b ^ c`.
    let mut b_xor_c = b ^ c;
    for schedules in schedules.as_chunks::<16>().0 {
        sixteen_times!(I {
            // Terms that do not depend on the previous round are added first.
            let known = h.wrapping_add(schedules[I][lane]);
            // The two terms of the choice function share no bit, so they can be added separately.
            let choice = known.wrapping_add(!e & g).wrapping_add(e & f);
            let first = choice.wrapping_add(e.rotate_right(6) ^ e.rotate_right(11) ^ e.rotate_right(25));
            let a_xor_b = a ^ b;
            let majority = b ^ (a_xor_b & b_xor_c);
            b_xor_c = a_xor_b;
            let second = majority.wrapping_add(a.rotate_right(2) ^ a.rotate_right(13) ^ a.rotate_right(22));
            (h, g, f, e) = (g, f, e, d.wrapping_add(first));
            (d, c, b, a) = (c, b, a, first.wrapping_add(second));
        });
    }
    for (word, added) in chain.iter_mut().zip([a, b, c, d, e, f, g, h]) {
        *word = word.wrapping_add(added);
    }
}

#[cfg(test)]
mod tests {
    use super::super::{has_one_of_sha256, sha256_of_one};
    use super::*;
    use crate::{function::Function as _, sha256::Sha256Function};

    /// Computes SHA-256 with this module, even if the processor has a faster way.
    fn digest(message: &[u8]) -> [u8; 32] {
        let mut padded = message.to_vec();
        padded.push(0x80);
        padded.resize((padded.len() + 8).next_multiple_of(BLOCK_BYTES) - 8, 0);
        padded.extend((message.len() as u64 * 8).to_be_bytes());
        let mut chain = Sha256Function::START;
        sha256_of_one(&mut chain, padded.as_chunks().0);
        Sha256Function::digest(chain)
    }

    fn hex(digest: [u8; 32]) -> String {
        digest.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The examples that NIST publishes for SHA-256 (CSRC, "Cryptographic Standards and Guidelines:
    /// Example Values"). The last is from FIPS 180-2, appendix B.3.
    #[test]
    fn official_examples_come_out() {
        if !has_one_of_sha256() {
            return;
        }
        let two_blocks = b"abcdbcdecdefdefgefghfghighijhijkijkljklmklmnlmnomnopnopq";
        let cases: [(&[u8], &str); 4] = [
            (b"", "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"),
            (b"abc", "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"),
            (two_blocks, "248d6a61d20638b8e5c026930c3e6039a33ce45964ff2167f6ecedd419db06c1"),
            (
                &[b'a'; 1_000_000],
                "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0",
            ),
        ];
        for (message, expected) in cases {
            assert_eq!(hex(digest(message)), expected, "{} bytes", message.len());
        }
    }

    /// The result matches the `sha2` crate for 0 to 40 blocks. That covers full groups of eight,
    /// and both ways of hashing the remaining blocks.
    #[test]
    fn any_number_of_blocks_is_as_by_the_published_crate() {
        if !has_one_of_sha256() {
            return;
        }
        let bytes: Vec<u8> = (0..40 * BLOCK_BYTES as u32).map(|at| (at * at / 7) as u8).collect();
        for count in 0..=40 {
            let blocks = &bytes.as_chunks().0[..count];
            let (mut ours, mut theirs) = (Sha256Function::START, Sha256Function::START);
            sha256_of_one(&mut ours, blocks);
            sha2::block_api::compress256(&mut theirs, blocks);
            assert_eq!(ours, theirs, "{count} blocks");
        }
    }
}
