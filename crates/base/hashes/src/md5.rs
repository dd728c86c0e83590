//! MD5 (RFC 1321): its initial value, its steps, and the form of a digest.
//!
//! A *lane* is one of the streams that are hashed together.

use crate::{
    constants::{MD5_ROTATIONS, Md5Chain, SINES},
    function::Function,
    lanes::{BLOCK_BYTES, Width},
};

/// One step: `b + rotl(a + f(b, c, d) + word + sine, turn)`. `b` is the result of the previous
/// step, so it is available last. Terms without `b` are therefore added first, and `held` keeps the
/// compiler from changing that order. This saves a third of the time.
#[inline(always)]
fn step<const ROUND: usize>([a, b, c, d]: [u32; 4], word: u32, sine: u32, turn: u32) -> u32 {
    let known = a.wrapping_add(word).wrapping_add(sine);
    let sum = match ROUND {
        0 => held(known).wrapping_add(d ^ (b & (c ^ d))),
        // G is `(b & d) | (c & !d)`. The two terms share no bit, so they can be added separately.
        1 => held(known.wrapping_add(c & !d)).wrapping_add(b & d),
        2 => held(known).wrapping_add(b ^ held(c ^ d)),
        _ => held(known).wrapping_add(c ^ (b | !d)),
    };
    sum.rotate_left(turn).wrapping_add(b)
}

/// An optimisation barrier on x86-64: hides the value of `word` from the compiler.
#[inline(always)]
fn held(word: u32) -> u32 {
    #[cfg(target_arch = "x86_64")]
    return crate::x86::held(word);
    #[cfg(not(target_arch = "x86_64"))]
    word
}

/// One round of sixteen steps, interleaved for `N` streams.
/// Step `i` uses word `(MUL * i + ADD) % 16`, which reproduces the order in RFC 1321.
#[inline(always)]
fn round<const ROUND: usize, const MUL: usize, const ADD: usize, const N: usize>(
    mut states: [Md5Chain; N],
    words: &[[u32; 16]; N],
) -> [Md5Chain; N] {
    // A macro makes the rotation amounts constants. The compiler would not unroll a loop this big.
    macro_rules! steps {
        ($($i:literal)*) => {$(
            for (state, words) in states.iter_mut().zip(words) {
                let word = words[(MUL * $i + ADD) % 16];
                let turn = MD5_ROTATIONS[ROUND][$i % 4];
                let next = step::<ROUND>(*state, word, SINES[16 * ROUND + $i], turn);
                *state = [state[3], next, state[1], state[2]];
            }
        )*};
    }
    steps!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);
    states
}

/// Hashes one block of each of `N` streams. A step waits for the result of the previous one, and
/// the steps of a second stream fill that time.
fn compress<const N: usize>(chains: &mut [Md5Chain; N], blocks: [&[u8; BLOCK_BYTES]; N]) {
    let mut words = [[0; 16]; N];
    for (words, block) in words.iter_mut().zip(blocks) {
        for (word, bytes) in words.iter_mut().zip(block.as_chunks::<4>().0) {
            *word = u32::from_le_bytes(*bytes);
        }
    }
    let states = round::<0, 1, 0, N>(*chains, &words);
    let states = round::<1, 5, 1, N>(states, &words);
    let states = round::<2, 3, 5, N>(states, &words);
    let states = round::<3, 7, 0, N>(states, &words);
    for (word, added) in chains.as_flattened_mut().iter_mut().zip(states.as_flattened()) {
        *word = word.wrapping_add(*added);
    }
}

/// Hashes lanes two at a time, without vector instructions.
fn compress_in_pairs(chains: &mut [Md5Chain], lanes: &[&[u8]], blocks: usize) {
    let (pairs, last) = chains.as_chunks_mut::<2>();
    for (pair, [first, second]) in pairs.iter_mut().zip(lanes.as_chunks::<2>().0) {
        for (first, second) in first.as_chunks().0.iter().zip(second.as_chunks().0).take(blocks) {
            compress(pair, [first, second]);
        }
    }
    if let ([chain], Some(lane)) = (last, lanes.last()) {
        for block in &lane.as_chunks().0[..blocks] {
            compress(std::array::from_mut(chain), [block]);
        }
    }
}

/// With this many lanes or more, NEON is faster than pairs of streams in ordinary registers.
#[cfg(target_arch = "aarch64")]
const NEON_LANES_MIN: usize = 5;

/// MD5 as a [`Function`].
#[derive(Clone, Copy, Debug)]
pub struct Md5Function;

impl Function for Md5Function {
    type Chain = Md5Chain;
    type Digest = [u8; 16];

    const START: Md5Chain = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476];

    fn compress(width: Width, chains: &mut [Md5Chain], lanes: &[&[u8]], blocks: usize) {
        width.check(chains, lanes, blocks);
        match width {
            #[cfg(target_arch = "x86_64")]
            Width::Eight | Width::Sixteen if lanes.len() > 1 => {
                crate::x86::md5(width, chains, lanes, blocks);
            }
            #[cfg(target_arch = "aarch64")]
            Width::Eight | Width::Sixteen if lanes.len() >= NEON_LANES_MIN => {
                crate::aarch64::md5(chains, lanes, blocks);
            }
            _ => compress_in_pairs(chains, lanes, blocks),
        }
    }

    fn length(bits: u64) -> [u8; 8] {
        bits.to_le_bytes()
    }

    fn digest(chain: Md5Chain) -> [u8; 16] {
        let mut digest = [0; 16];
        for (place, word) in digest.as_chunks_mut::<4>().0.iter_mut().zip(chain) {
            *place = word.to_le_bytes();
        }
        digest
    }
}
