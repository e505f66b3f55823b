//! A set of blocks of a page file, as a bitmap that is saved in parts.

use std::ops::Range;

/// The number of blocks in one part, which takes 512 bytes and covers 16 MiB of the file.
pub(super) const PART_BLOCKS: u64 = 4096;
const WORD_BLOCKS: u64 = u64::BITS as u64;
const PART_WORDS: usize = (PART_BLOCKS / WORD_BLOCKS) as usize;

/// The words always form whole parts.
#[derive(Clone, Debug, Default)]
pub(super) struct BlockSet(Vec<u64>);

impl BlockSet {
    /// Adds `blocks`, and returns whether all of them were missing.
    pub(super) fn insert(&mut self, blocks: Range<u64>) -> bool {
        self.grow_to(blocks.end.div_ceil(PART_BLOCKS));

        let mut were_missing = true;
        for (index, bit) in blocks.map(position) {
            were_missing &= self.0[index] & bit == 0;
            self.0[index] |= bit;
        }
        were_missing
    }

    /// Removes `blocks`. Stops and returns false if one of them is missing.
    pub(super) fn remove(&mut self, blocks: Range<u64>) -> bool {
        for (index, bit) in blocks.map(position) {
            match self.0.get_mut(index) {
                Some(word) if *word & bit != 0 => *word &= !bit,
                Some(_) | None => return false,
            }
        }
        true
    }

    /// Returns the runs of adjacent blocks in ascending order.
    pub(super) fn runs(&self) -> impl Iterator<Item = Range<u64>> {
        let mut end = 0;
        std::iter::from_fn(move || {
            let start = self.find(end, |word| word)?;
            let missing = self.find(start, |word| !word);
            end = missing.unwrap_or(self.0.len() as u64 * WORD_BLOCKS);
            Some(start..end)
        })
    }

    /// Returns the first block, starting at `from`, whose bit is set in the result of `select`.
    fn find(&self, from: u64, select: impl Fn(u64) -> u64) -> Option<u64> {
        let (mut index, bit) = position(from);
        let mut word = select(*self.0.get(index)?) & !(bit - 1);
        while word == 0 {
            index += 1;
            word = select(*self.0.get(index)?);
        }
        Some(index as u64 * WORD_BLOCKS + u64::from(word.trailing_zeros()))
    }

    /// Encodes a part, or returns `None` if it has no blocks.
    pub(super) fn part(&self, number: u64) -> Option<Vec<u8>> {
        let words = self.0.chunks(PART_WORDS).nth(number as usize)?;
        if words.iter().all(|word| *word == 0) {
            return None;
        }
        Some(words.iter().flat_map(|word| word.to_le_bytes()).collect())
    }

    /// Restores a part from the result of [`BlockSet::part`].
    pub(super) fn set_part(&mut self, number: u64, bytes: &[u8; 8 * PART_WORDS]) {
        self.grow_to(number + 1);

        let words = &mut self.0[number as usize * PART_WORDS..];
        for (word, bytes) in words.iter_mut().zip(bytes.as_chunks().0) {
            *word = u64::from_le_bytes(*bytes);
        }
    }

    fn grow_to(&mut self, parts: u64) {
        let words = self.0.len().max(parts as usize * PART_WORDS);
        self.0.resize(words, 0);
    }
}

/// Returns the index of a block's word, and its bit in that word.
fn position(block: u64) -> (usize, u64) {
    ((block / WORD_BLOCKS) as usize, 1 << (block % WORD_BLOCKS))
}
