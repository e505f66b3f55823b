//! A fixed-size bitmap of segment indexes.

const WORD: u32 = 64;

/// A set of integers in `0..len`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bits {
    words: Vec<u64>,
    len: u32,
    count: u32,
}

impl Bits {
    /// Creates an empty set over `0..len`.
    pub fn none(len: u32) -> Self {
        Self {
            words: vec![0; len.div_ceil(WORD) as usize],
            len,
            count: 0,
        }
    }

    /// Creates the set that contains all of `0..len`.
    pub fn all(len: u32) -> Self {
        let mut bits = Self::none(len);
        for at in 0..len {
            bits.insert(at);
        }
        bits
    }

    /// Decodes a bitmap with the least significant bit first. Returns `None` if its size is wrong
    /// or a bit at or above `len` is set.
    pub fn from_bytes(len: u32, bytes: &[u8]) -> Option<Self> {
        if bytes.len() != len.div_ceil(8) as usize {
            return None;
        }

        let mut bits = Self::none(len);
        for (word, chunk) in bits.words.iter_mut().zip(bytes.chunks(8)) {
            let mut whole = [0; 8];
            whole[..chunk.len()].copy_from_slice(chunk);
            *word = u64::from_le_bytes(whole);
        }

        let spare = bits.words.len() as u32 * WORD - len;
        if let Some(last) = bits.words.last()
            && spare > 0
            && last >> (WORD - spare) != 0
        {
            return None;
        }

        bits.count = bits.words.iter().map(|word| word.count_ones()).sum();
        Some(bits)
    }

    /// Encodes the set as a bitmap with the least significant bit first.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes: Vec<u8> = self
            .words
            .iter()
            .flat_map(|word| word.to_le_bytes())
            .collect();
        bytes.truncate(self.len.div_ceil(8) as usize);
        bytes
    }

    /// Returns the size of the range, which is not the number of elements.
    pub fn len(&self) -> u32 {
        self.len
    }

    /// Returns the number of elements.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns whether the set has no elements.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns whether the set contains the index `at`.
    pub fn contains(&self, at: u32) -> bool {
        let word = self.words.get((at / WORD) as usize);
        word.is_some_and(|word| word & (1 << (at % WORD)) != 0)
    }

    /// Adds an index and returns whether the set changed. An index outside the range is ignored.
    pub fn insert(&mut self, at: u32) -> bool {
        if at >= self.len || self.contains(at) {
            return false;
        }

        self.words[(at / WORD) as usize] |= 1 << (at % WORD);
        self.count += 1;
        true
    }

    /// Removes the index `at` and returns whether it was present.
    pub fn remove(&mut self, at: u32) -> bool {
        if !self.contains(at) {
            return false;
        }

        self.words[(at / WORD) as usize] &= !(1 << (at % WORD));
        self.count -= 1;
        true
    }

    /// Iterates over the elements from `start` upwards, and then wraps around to those below it.
    pub fn around(&self, start: u32) -> impl Iterator<Item = u32> + '_ {
        self.between(start, self.len).chain(self.between(0, start))
    }

    /// Iterates over the elements in `from..to`.
    fn between(&self, from: u32, to: u32) -> impl Iterator<Item = u32> + '_ {
        let to = to.min(self.len);
        let mut at = from;
        std::iter::from_fn(move || {
            while at < to {
                let word = self.words[(at / WORD) as usize] >> (at % WORD);
                if word == 0 {
                    at = (at / WORD + 1) * WORD; // Skip the rest of this word, which is empty.
                    continue;
                }

                at += word.trailing_zeros();
                let found = at;
                at += 1;
                return (found < to).then_some(found);
            }
            None
        })
    }
}
