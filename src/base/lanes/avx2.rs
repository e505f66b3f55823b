//! The vector operations for eight lanes.

use std::arch::x86_64::{
    __m256i, _mm256_add_epi32, _mm256_and_si256, _mm256_or_si256, _mm256_permute2x128_si256,
    _mm256_shuffle_epi8, _mm256_slli_epi32, _mm256_srli_epi32, _mm256_unpackhi_epi32,
    _mm256_unpackhi_epi64, _mm256_unpacklo_epi32, _mm256_unpacklo_epi64, _mm256_xor_si256,
};
use std::hint::black_box;
use std::mem::transmute;

use blake3::BLOCK_LEN;
use blake3::hazmat::ContextKey;

use crate::Hash;
use crate::compress::{self, Lanes, Task};

/// A proof that the processor supports AVX2.
#[derive(Clone, Copy)]
pub(crate) struct Avx2 {
    /// The byte shuffles that rotate words by 16 and by 8 bits.
    rotations: &'static [[u8; 32]; 2],
}

impl Avx2 {
    pub(crate) fn detect() -> Option<Self> {
        // If the compiler can see these shuffles, it replaces them with twice as many instructions.
        let rotations = black_box(&const { [rotation(2), rotation(1)] });
        is_x86_feature_detected!("avx2").then_some(Self { rotations })
    }
}

// Only `detect` creates `self`, after it has checked that the instructions are available.
// Every bit pattern is valid for vectors and for arrays of integers.
#[allow(unsafe_code)]
impl Lanes<8> for Avx2 {
    type Vector = __m256i;

    fn run(self, key: &ContextKey, tasks: &[Task<'_>]) -> [Hash; 8] {
        // SAFETY: `self` proves the feature.
        unsafe { run(self, key, tasks) }
    }

    fn run_nodes(self, key: &ContextKey, inputs: &[&[u8]], flags: [u8; 2]) -> [Hash; 8] {
        // SAFETY: `self` proves the feature.
        unsafe { run_nodes(self, key, inputs, flags) }
    }

    #[inline(always)]
    fn vector(self, words: [u32; 8]) -> __m256i {
        // SAFETY: Both types are plain bytes.
        unsafe { transmute(words) }
    }

    #[inline(always)]
    fn add(self, one: __m256i, other: __m256i) -> __m256i {
        // SAFETY: `self` proves the feature.
        unsafe { _mm256_add_epi32(one, other) }
    }

    #[inline(always)]
    fn xor(self, one: __m256i, other: __m256i) -> __m256i {
        // SAFETY: `self` proves the feature.
        unsafe { _mm256_xor_si256(one, other) }
    }

    #[inline(always)]
    fn and(self, one: __m256i, other: __m256i) -> __m256i {
        // SAFETY: `self` proves the feature.
        unsafe { _mm256_and_si256(one, other) }
    }

    #[inline(always)]
    fn rotate<const BITS: i32>(self, words: __m256i) -> __m256i {
        // SAFETY: `self` proves the feature, and the converted types are plain bytes.
        unsafe {
            let [by_16, by_8] = transmute::<[[u8; 32]; 2], [__m256i; 2]>(*self.rotations);
            match BITS {
                16 => _mm256_shuffle_epi8(words, by_16),
                12 => _mm256_or_si256(_mm256_srli_epi32(words, 12), _mm256_slli_epi32(words, 20)),
                8 => _mm256_shuffle_epi8(words, by_8),
                7 => _mm256_or_si256(_mm256_srli_epi32(words, 7), _mm256_slli_epi32(words, 25)),
                _ => unreachable!("BLAKE3 has no other rotation"),
            }
        }
    }

    #[inline(always)]
    fn load(self, blocks: [&[u8; BLOCK_LEN]; 8]) -> [__m256i; 16] {
        let mut low = [self.vector([0; 8]); 8];
        let mut high = low;
        // SAFETY: `self` proves the feature, and the converted types are plain bytes.
        unsafe {
            for (lane, block) in blocks.into_iter().enumerate() {
                [low[lane], high[lane]] = transmute::<[u8; BLOCK_LEN], [__m256i; 2]>(*block);
            }
            transmute([transpose(low), transpose(high)])
        }
    }

    #[inline(always)]
    fn store(self, state: [__m256i; 8]) -> [Hash; 8] {
        // SAFETY: `self` proves the feature, and the converted types are plain bytes.
        unsafe { transmute(transpose(state)) }
    }
}

#[target_feature(enable = "avx2")]
fn run(lanes: Avx2, key: &ContextKey, tasks: &[Task<'_>]) -> [Hash; 8] {
    compress::run(lanes, key, tasks)
}

#[target_feature(enable = "avx2")]
fn run_nodes(lanes: Avx2, key: &ContextKey, inputs: &[&[u8]], flags: [u8; 2]) -> [Hash; 8] {
    compress::run_nodes(lanes, key, inputs, flags)
}

/// Returns the byte shuffle that rotates each word to the right by `bytes` bytes.
const fn rotation(bytes: usize) -> [u8; 32] {
    let mut shuffle = [0; 32];
    let mut index = 0;
    while index < 32 {
        shuffle[index] = (index % 16 / 4 * 4 + (index + bytes) % 4) as u8;
        index += 1;
    }
    shuffle
}

/// Exchanges the rows and columns of a matrix of eight by eight words.
#[target_feature(enable = "avx2")]
#[inline]
fn transpose(rows: [__m256i; 8]) -> [__m256i; 8] {
    let mut pairs = rows;
    for i in [0, 2, 4, 6] {
        pairs[i] = _mm256_unpacklo_epi32(rows[i], rows[i + 1]);
        pairs[i + 1] = _mm256_unpackhi_epi32(rows[i], rows[i + 1]);
    }

    let mut fours = rows;
    for (to, from) in [(0, 0), (2, 1), (4, 4), (6, 5)] {
        fours[to] = _mm256_unpacklo_epi64(pairs[from], pairs[from + 2]);
        fours[to + 1] = _mm256_unpackhi_epi64(pairs[from], pairs[from + 2]);
    }

    let mut columns = rows;
    for i in 0..4 {
        columns[i] = _mm256_permute2x128_si256(fours[i], fours[i + 4], 0x20);
        columns[i + 4] = _mm256_permute2x128_si256(fours[i], fours[i + 4], 0x31);
    }

    columns
}
