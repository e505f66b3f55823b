//! The vector operations for sixteen lanes.

use std::arch::x86_64::{
    __m512i, _mm512_add_epi32, _mm512_and_si512, _mm512_ror_epi32, _mm512_shuffle_i32x4,
    _mm512_unpackhi_epi32, _mm512_unpackhi_epi64, _mm512_unpacklo_epi32, _mm512_unpacklo_epi64,
    _mm512_xor_si512,
};
use std::mem::transmute;

use blake3::BLOCK_LEN;
use blake3::hazmat::ContextKey;

use crate::Hash;
use crate::compress::{self, Lanes, Task};

/// Shuffles that select the even or the odd 128-bit quarters of two vectors.
const EVEN_QUARTERS: i32 = 0b10_00_10_00;
const ODD_QUARTERS: i32 = 0b11_01_11_01;

/// A proof that the processor supports AVX-512.
#[derive(Clone, Copy)]
pub(crate) struct Avx512(());

impl Avx512 {
    pub(crate) fn detect() -> Option<Self> {
        is_x86_feature_detected!("avx512f").then_some(Self(()))
    }
}

// Only `detect` creates `self`, after it has checked that the instructions are available.
// Every bit pattern is valid for vectors and for arrays of integers.
#[allow(unsafe_code)]
impl Lanes<16> for Avx512 {
    type Vector = __m512i;

    fn run(self, key: &ContextKey, tasks: &[Task<'_>]) -> [Hash; 16] {
        // SAFETY: `self` proves the feature.
        unsafe { run(self, key, tasks) }
    }

    fn run_nodes(self, key: &ContextKey, inputs: &[&[u8]], flags: [u8; 2]) -> [Hash; 16] {
        // SAFETY: `self` proves the feature.
        unsafe { run_nodes(self, key, inputs, flags) }
    }

    #[inline(always)]
    fn vector(self, words: [u32; 16]) -> __m512i {
        // SAFETY: Both types are plain bytes.
        unsafe { transmute(words) }
    }

    #[inline(always)]
    fn add(self, one: __m512i, other: __m512i) -> __m512i {
        // SAFETY: `self` proves the feature.
        unsafe { _mm512_add_epi32(one, other) }
    }

    #[inline(always)]
    fn xor(self, one: __m512i, other: __m512i) -> __m512i {
        // SAFETY: `self` proves the feature.
        unsafe { _mm512_xor_si512(one, other) }
    }

    #[inline(always)]
    fn and(self, one: __m512i, other: __m512i) -> __m512i {
        // SAFETY: `self` proves the feature.
        unsafe { _mm512_and_si512(one, other) }
    }

    #[inline(always)]
    fn rotate<const BITS: i32>(self, words: __m512i) -> __m512i {
        // SAFETY: `self` proves the feature.
        unsafe { _mm512_ror_epi32::<BITS>(words) }
    }

    #[inline(always)]
    fn load(self, blocks: [&[u8; BLOCK_LEN]; 16]) -> [__m512i; 16] {
        let mut rows = [self.vector([0; 16]); 16];
        // SAFETY: `self` proves the feature, and the converted types are plain bytes.
        unsafe {
            for (row, block) in rows.iter_mut().zip(blocks) {
                *row = transmute::<[u8; BLOCK_LEN], __m512i>(*block);
            }
            transpose(rows)
        }
    }

    #[inline(always)]
    fn store(self, state: [__m512i; 8]) -> [Hash; 16] {
        // A square matrix needs 16 vectors, so each lane gets its chaining value twice.
        // SAFETY: `self` proves the feature, and the converted types are plain bytes.
        let twice: [[Hash; 2]; 16] = unsafe {
            let rows = transmute::<[[__m512i; 8]; 2], [__m512i; 16]>([state; 2]);
            transmute(transpose(rows))
        };
        twice.map(|[hash, _]| hash)
    }
}

#[target_feature(enable = "avx512f")]
fn run(lanes: Avx512, key: &ContextKey, tasks: &[Task<'_>]) -> [Hash; 16] {
    compress::run(lanes, key, tasks)
}

#[target_feature(enable = "avx512f")]
fn run_nodes(lanes: Avx512, key: &ContextKey, inputs: &[&[u8]], flags: [u8; 2]) -> [Hash; 16] {
    compress::run_nodes(lanes, key, inputs, flags)
}

/// Exchanges the rows and columns of a matrix of sixteen by sixteen words.
#[target_feature(enable = "avx512f")]
#[inline]
fn transpose(rows: [__m512i; 16]) -> [__m512i; 16] {
    // Transpose each square of four by four words.
    let mut fours = rows;
    for i in [0, 4, 8, 12] {
        let low = [
            _mm512_unpacklo_epi32(rows[i], rows[i + 1]),
            _mm512_unpacklo_epi32(rows[i + 2], rows[i + 3]),
        ];
        let high = [
            _mm512_unpackhi_epi32(rows[i], rows[i + 1]),
            _mm512_unpackhi_epi32(rows[i + 2], rows[i + 3]),
        ];
        fours[i] = _mm512_unpacklo_epi64(low[0], low[1]);
        fours[i + 1] = _mm512_unpackhi_epi64(low[0], low[1]);
        fours[i + 2] = _mm512_unpacklo_epi64(high[0], high[1]);
        fours[i + 3] = _mm512_unpackhi_epi64(high[0], high[1]);
    }

    // Then move the squares to their places.
    let mut columns = rows;
    for i in 0..4 {
        let even = [
            _mm512_shuffle_i32x4::<EVEN_QUARTERS>(fours[i], fours[i + 4]),
            _mm512_shuffle_i32x4::<EVEN_QUARTERS>(fours[i + 8], fours[i + 12]),
        ];
        let odd = [
            _mm512_shuffle_i32x4::<ODD_QUARTERS>(fours[i], fours[i + 4]),
            _mm512_shuffle_i32x4::<ODD_QUARTERS>(fours[i + 8], fours[i + 12]),
        ];
        columns[i] = _mm512_shuffle_i32x4::<EVEN_QUARTERS>(even[0], even[1]);
        columns[i + 4] = _mm512_shuffle_i32x4::<EVEN_QUARTERS>(odd[0], odd[1]);
        columns[i + 8] = _mm512_shuffle_i32x4::<ODD_QUARTERS>(even[0], even[1]);
        columns[i + 12] = _mm512_shuffle_i32x4::<ODD_QUARTERS>(odd[0], odd[1]);
    }

    columns
}
