//! SHA-256 of two streams with SHA extensions. The processor can start such an instruction when the
//! previous one is half finished, so two interleaved streams cost little more than one.
//!
//! A *lane* is one of the streams that are hashed together. Its *chaining value* is the state of
//! its hash between two blocks.

use std::arch::x86_64::{
    __m128i, _mm_add_epi32, _mm_alignr_epi8, _mm_blend_epi16, _mm_loadu_si128, _mm_set_epi64x,
    _mm_sha256msg1_epu32, _mm_sha256msg2_epu32, _mm_sha256rnds2_epu32, _mm_shuffle_epi8,
    _mm_shuffle_epi32, _mm_storeu_si128,
};

use crate::{
    constants::{SHA256_ROUND_CONSTANTS, Sha256Chain},
    lanes::BLOCK_BYTES,
};

/// Four words of each lane.
type Quads = [__m128i; 2];

/// Both chaining values in the layout that the instructions need: words a, b, e, f and c, d, g, h.
#[derive(Clone, Copy)]
struct PairState {
    abef: Quads,
    cdgh: Quads,
}

/// Hashes the first `blocks` blocks of both lanes.
#[target_feature(enable = "sha,sse2,ssse3,sse4.1")]
pub fn two(chains: &mut [Sha256Chain; 2], lanes: [&[u8]; 2], blocks: usize) {
    let mut state = load(chains);
    for block in 0..blocks {
        let before = state;
        let mut words = [0, 1, 2, 3].map(|quad| {
            let at = block * BLOCK_BYTES + 16 * quad;
            lanes.map(|lane| {
                let quad: &[u8; 16] = lane[at..].first_chunk().expect("the lane is long enough");
                // SAFETY: `quad` is 16 bytes, and the load needs no alignment.
                big_endian(unsafe { _mm_loadu_si128(quad.as_ptr().cast()) })
            })
        });
        for step in 0..16 {
            let [first, second, third, fourth] = words;
            steps(&mut state, first, step);
            // The words that the last four iterations compute are unused, but cost less than a
            // branch.
            words = [second, third, fourth, next(first, second, third, fourth)];
        }
        for lane in 0..2 {
            state.abef[lane] = _mm_add_epi32(state.abef[lane], before.abef[lane]);
            state.cdgh[lane] = _mm_add_epi32(state.cdgh[lane], before.cdgh[lane]);
        }
    }
    store(&state, chains);
}

/// Reverses the bytes of each word.
#[inline]
#[target_feature(enable = "ssse3")]
fn big_endian(words: __m128i) -> __m128i {
    let turned = _mm_set_epi64x(0x0c0d_0e0f_0809_0a0b, 0x0405_0607_0001_0203);
    _mm_shuffle_epi8(words, turned)
}

/// Four steps of both lanes, with the constants that start at index `4 * number`.
#[inline]
#[target_feature(enable = "sha,sse2")]
fn steps(state: &mut PairState, words: Quads, number: usize) {
    let cubes: &[u32; 4] =
        SHA256_ROUND_CONSTANTS[4 * number..].first_chunk().expect("SHA-256 has 64 rounds");
    // SAFETY: `cubes` is 16 bytes, and the load needs no alignment.
    let cubes = unsafe { _mm_loadu_si128(cubes.as_ptr().cast()) };
    let known = words.map(|words| _mm_add_epi32(words, cubes));
    for (lane, known) in known.iter().enumerate() {
        state.cdgh[lane] = _mm_sha256rnds2_epu32(state.cdgh[lane], state.abef[lane], *known);
    }
    for (lane, known) in known.iter().enumerate() {
        let upper = _mm_shuffle_epi32::<0x0e>(*known);
        state.abef[lane] = _mm_sha256rnds2_epu32(state.abef[lane], state.cdgh[lane], upper);
    }
}

/// The next four words of the message schedule.
#[inline]
#[target_feature(enable = "sha,ssse3")]
fn next(first: Quads, second: Quads, third: Quads, fourth: Quads) -> Quads {
    std::array::from_fn(|lane| {
        let low = _mm_sha256msg1_epu32(first[lane], second[lane]);
        let seventh = _mm_alignr_epi8::<4>(fourth[lane], third[lane]);
        _mm_sha256msg2_epu32(_mm_add_epi32(low, seventh), fourth[lane])
    })
}

#[inline]
#[target_feature(enable = "ssse3,sse4.1")]
fn load(chains: &[Sha256Chain; 2]) -> PairState {
    let mut state = PairState { abef: [_mm_set_epi64x(0, 0); 2], cdgh: [_mm_set_epi64x(0, 0); 2] };
    for (lane, chain) in chains.iter().enumerate() {
        let halves = chain.as_chunks::<4>().0;
        // SAFETY: each half is 16 bytes, and the load needs no alignment.
        let [dcba, hgfe] =
            [0, 1].map(|half| unsafe { _mm_loadu_si128(halves[half].as_ptr().cast()) });
        let (cdab, efgh) = (_mm_shuffle_epi32::<0xb1>(dcba), _mm_shuffle_epi32::<0x1b>(hgfe));
        state.abef[lane] = _mm_alignr_epi8::<8>(cdab, efgh);
        state.cdgh[lane] = _mm_blend_epi16::<0xf0>(efgh, cdab);
    }
    state
}

#[inline]
#[target_feature(enable = "ssse3,sse4.1")]
fn store(state: &PairState, chains: &mut [Sha256Chain; 2]) {
    for (lane, chain) in chains.iter_mut().enumerate() {
        let feba = _mm_shuffle_epi32::<0x1b>(state.abef[lane]);
        let dchg = _mm_shuffle_epi32::<0xb1>(state.cdgh[lane]);
        let halves = [_mm_blend_epi16::<0xf0>(feba, dchg), _mm_alignr_epi8::<8>(dchg, feba)];
        for (half, words) in chain.as_chunks_mut::<4>().0.iter_mut().zip(halves) {
            // SAFETY: `half` is 16 bytes, and the store needs no alignment.
            unsafe { _mm_storeu_si128(half.as_mut_ptr().cast(), words) };
        }
    }
}
