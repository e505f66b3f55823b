//! BLAKE3's compression function in eight lanes. Vector `i` holds word `i` of all eight states.

use std::arch::x86_64::{
    __m256i, _mm256_add_epi32, _mm256_and_si256, _mm256_blendv_epi8, _mm256_cmpgt_epi32,
    _mm256_min_epi32, _mm256_or_si256, _mm256_permute2x128_si256, _mm256_set1_epi32,
    _mm256_shuffle_epi8, _mm256_slli_epi32, _mm256_srli_epi32, _mm256_sub_epi32,
    _mm256_unpackhi_epi32, _mm256_unpackhi_epi64, _mm256_unpacklo_epi32, _mm256_unpacklo_epi64,
    _mm256_xor_si256,
};
use std::hint::black_box;
use std::mem::transmute;

use blake3::BLOCK_LEN;
use blake3::hazmat::ContextKey;

use crate::Hash;

/// The number of tasks that run together.
pub(crate) const LANES: usize = 8;

const IV: [u32; 4] = [0x6A09_E667, 0xBB67_AE85, 0x3C6E_F372, 0xA54F_F53A];

/// The order in which each round reads the words of a block.
const WORD_ORDER: [[usize; 16]; 7] = {
    let permutation = [2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8];
    let mut order = [[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]; 7];
    let mut index = 16;
    while index < 7 * 16 {
        order[index / 16][index % 16] = order[index / 16 - 1][permutation[index % 16]];
        index += 1;
    }
    order
};

/// The work of one lane, which is a chunk or a parent node.
pub(crate) struct Task<'a> {
    /// At most one chunk.
    pub(crate) bytes: &'a [u8],
    /// The chunk's position in its input.
    pub(crate) counter: u8,
    /// The flags of all blocks.
    pub(crate) flags: u8,
    /// Further flags of the first block.
    pub(crate) first_flags: u8,
    /// Further flags of the last block.
    pub(crate) last_flags: u8,
    /// The index at which the caller stores the result.
    pub(crate) target: usize,
}

/// A proof that the processor supports AVX2.
#[derive(Clone, Copy)]
pub(crate) struct Avx2(());

impl Avx2 {
    pub(crate) fn detect() -> Option<Self> {
        is_x86_feature_detected!("avx2").then_some(Self(()))
    }

    /// Returns the chaining value of each of up to [`LANES`] tasks, followed by arbitrary values.
    #[allow(unsafe_code)]
    pub(crate) fn run(self, key: &ContextKey, tasks: &[Task<'_>]) -> [Hash; LANES] {
        // SAFETY: Only `detect` creates `self`, after it has checked that AVX2 is available.
        unsafe { run(key, tasks) }
    }
}

#[allow(unsafe_code)]
#[inline(always)]
fn from_bytes(bytes: [u8; 32]) -> __m256i {
    // SAFETY: Both types have 32 bytes, and every bit pattern is valid for both.
    unsafe { transmute(bytes) }
}

#[allow(unsafe_code)]
#[inline(always)]
fn from_words(words: [u32; LANES]) -> __m256i {
    // SAFETY: Both types have 32 bytes, and every bit pattern is valid for both.
    unsafe { transmute(words) }
}

#[allow(unsafe_code)]
#[inline(always)]
fn to_hashes(vectors: [__m256i; LANES]) -> [Hash; LANES] {
    // SAFETY: Both types have 256 bytes, and every bit pattern is valid for both.
    unsafe { transmute(vectors) }
}

#[target_feature(enable = "avx2")]
fn run(key: &ContextKey, tasks: &[Task<'_>]) -> [Hash; LANES] {
    let [mut lengths, mut counters, mut flags, mut first, mut last] = [[0; LANES]; 5];
    let mut padding = [[0; 2 * BLOCK_LEN]; LANES];
    // Each lane's whole blocks, and the rest of its input padded with zeros.
    let mut blocks: [(&[[u8; BLOCK_LEN]], &[u8; BLOCK_LEN]); LANES] =
        [(&[], &[0; BLOCK_LEN]); LANES];
    let mut longest = 1;
    for (lane, (task, padded)) in tasks.iter().zip(&mut padding).enumerate() {
        longest = longest.max(task.bytes.len());
        lengths[lane] = task.bytes.len() as u32;
        counters[lane] = task.counter.into();
        flags[lane] = task.flags.into();
        first[lane] = task.first_flags.into();
        last[lane] = task.last_flags.into();
        let (whole, rest) = task.bytes.as_chunks();
        let start = BLOCK_LEN - rest.len();
        // Copying a fixed length is much faster than copying exactly the rest.
        match task.bytes.last_chunk::<BLOCK_LEN>() {
            Some(end) => padded[..BLOCK_LEN].copy_from_slice(end),
            None => padded[start..BLOCK_LEN].copy_from_slice(rest),
        }
        let rest = padded[start..].first_chunk();
        blocks[lane] = (whole, rest.expect("a block of zeros must follow the rest"));
    }

    let [zero, full] = [_mm256_set1_epi32(0), _mm256_set1_epi32(BLOCK_LEN as i32)];
    let mut state = [zero; 8];
    for (vector, word) in state.iter_mut().zip(key.as_chunks().0) {
        *vector = _mm256_set1_epi32(i32::from_le_bytes(*word));
    }
    let (mut left, mut first) = (from_words(lengths), from_words(first));
    // Even an empty input has one block.
    let mut is_active = _mm256_set1_epi32(-1);
    for index in 0..longest.div_ceil(BLOCK_LEN) {
        let [mut low, mut high] = [[zero; LANES]; 2];
        for (lane, (whole, rest)) in blocks.iter().enumerate() {
            let halves = whole.get(index).unwrap_or(rest).as_chunks().0;
            (low[lane], high[lane]) = (from_bytes(halves[0]), from_bytes(halves[1]));
        }
        let has_more = _mm256_cmpgt_epi32(left, full);
        let last = _mm256_and_si256(from_words(last), _mm256_cmpgt_epi32(has_more, is_active));
        let parameters = [
            from_words(counters),
            zero,
            _mm256_min_epi32(left, full),
            _mm256_or_si256(_mm256_or_si256(from_words(flags), first), last),
        ];
        let next = compress(&state, &[transpose(low), transpose(high)], parameters);
        for (vector, next) in state.iter_mut().zip(next) {
            *vector = _mm256_blendv_epi8(*vector, next, is_active);
        }
        (left, first, is_active) = (_mm256_sub_epi32(left, full), zero, has_more);
    }
    to_hashes(transpose(state))
}

/// Returns the chaining values after one block. `parameters` are the two words of the counter, the
/// block's length, and its flags.
#[target_feature(enable = "avx2")]
#[inline]
fn compress(
    state: &[__m256i; 8],
    block: &[[__m256i; 8]; 2],
    parameters: [__m256i; 4],
) -> [__m256i; 8] {
    let block = block.as_flattened();
    // The four rows of BLAKE3's state matrix.
    let mut a = [state[0], state[1], state[2], state[3]];
    let mut b = [state[4], state[5], state[6], state[7]];
    let mut c = parameters;
    for (vector, word) in c.iter_mut().zip(IV) {
        *vector = from_words([word; LANES]);
    }
    let mut d = parameters;
    // If the compiler can see these shuffles, it replaces them with twice as many instructions.
    let [by_16, by_8] = black_box(&const { [rotation(2), rotation(1)] });
    let rotate_16 = |words| _mm256_shuffle_epi8(words, from_bytes(*by_16));
    let rotate_8 = |words| _mm256_shuffle_epi8(words, from_bytes(*by_8));
    // One half of the function G on all four columns, or on all four diagonals if `$step` is 1.
    // These are macros so that all indexes are constants and the state stays in registers.
    macro_rules! half {
        ($round:expr, $step:expr, $word:expr, $rotate_d:ident, $rotate_b:ident) => {
            for i in 0..4 {
                let (j, k, l) = ((i + $step) % 4, (i + 2 * $step) % 4, (i + 3 * $step) % 4);
                let word = block[WORD_ORDER[$round][8 * $step + 2 * i + $word]];
                a[i] = _mm256_add_epi32(_mm256_add_epi32(a[i], word), b[j]);
                d[l] = $rotate_d(_mm256_xor_si256(d[l], a[i]));
                c[k] = _mm256_add_epi32(c[k], d[l]);
                b[j] = $rotate_b(_mm256_xor_si256(b[j], c[k]));
            }
        };
    }
    macro_rules! rounds {
        ($($round:expr),*) => {$(
            half!($round, 0, 0, rotate_16, rotate_12);
            half!($round, 0, 1, rotate_8, rotate_7);
            half!($round, 1, 0, rotate_16, rotate_12);
            half!($round, 1, 1, rotate_8, rotate_7);
        )*};
    }
    rounds!(0, 1, 2, 3, 4, 5, 6);
    let mut next = *state;
    for i in 0..4 {
        (next[i], next[i + 4]) = (_mm256_xor_si256(a[i], c[i]), _mm256_xor_si256(b[i], d[i]));
    }
    next
}

/// Returns the byte shuffle that rotates each word to the right by `bytes` bytes.
const fn rotation(bytes: usize) -> [u8; 32] {
    let (mut shuffle, mut index) = ([0; 32], 0);
    while index < 32 {
        shuffle[index] = (index % 16 / 4 * 4 + (index + bytes) % 4) as u8;
        index += 1;
    }
    shuffle
}

#[target_feature(enable = "avx2")]
#[inline]
fn rotate_12(words: __m256i) -> __m256i {
    let (low, high) = (_mm256_srli_epi32(words, 12), _mm256_slli_epi32(words, 20));
    _mm256_or_si256(low, high)
}

#[target_feature(enable = "avx2")]
#[inline]
fn rotate_7(words: __m256i) -> __m256i {
    let (low, high) = (_mm256_srli_epi32(words, 7), _mm256_slli_epi32(words, 25));
    _mm256_or_si256(low, high)
}

/// Exchanges the rows and columns of a matrix of eight by eight words.
#[target_feature(enable = "avx2")]
#[inline]
fn transpose(rows: [__m256i; 8]) -> [__m256i; 8] {
    let [mut pairs, mut fours, mut columns] = [rows; 3];
    for i in [0, 2, 4, 6] {
        pairs[i] = _mm256_unpacklo_epi32(rows[i], rows[i + 1]);
        pairs[i + 1] = _mm256_unpackhi_epi32(rows[i], rows[i + 1]);
    }
    for (to, from) in [(0, 0), (2, 1), (4, 4), (6, 5)] {
        fours[to] = _mm256_unpacklo_epi64(pairs[from], pairs[from + 2]);
        fours[to + 1] = _mm256_unpackhi_epi64(pairs[from], pairs[from + 2]);
    }
    for i in 0..4 {
        columns[i] = _mm256_permute2x128_si256(fours[i], fours[i + 4], 0x20);
        columns[i + 4] = _mm256_permute2x128_si256(fours[i], fours[i + 4], 0x31);
    }
    columns
}
