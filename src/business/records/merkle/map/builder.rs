//! Builds a large map from entries in any order, and writes each of its pages once.
//!
//! That needs the entries in path order, but they may not fit in memory. The builder therefore
//! keeps one bin for each first byte of a path, moves full chunks of the bins to the store, and
//! finally sorts one bin at a time. If the store fails, the entries stay in memory instead.

use std::io;

use consortium_application::map::trie::prefix;
use consortium_application::{Store, Stored};
use consortium_crypto::Digest;

use super::cache::MapCache;
use super::node::{GROUP_KEYS_MAX, Subtree};
use super::{Entry, PagedMap, split};

/// The number of entries in a chunk. All bins together keep at most 16 MiB in memory.
const CHUNK_ENTRIES: usize = if cfg!(test) { 16 } else { 1024 };
/// The most entries that are sorted in memory, which take 128 MiB. Writers can choose keys that all
/// fall into one bin, so a larger bin is divided again by the next byte.
const SORTED_ENTRIES_MAX: usize = if cfg!(test) { 1 << 11 } else { 1 << 21 };

#[derive(Default)]
struct Bin {
    chunks: Vec<Box<dyn Stored>>,
    entries: Vec<Entry>,
}

impl Bin {
    fn len(&self) -> usize {
        self.chunks.len() * CHUNK_ENTRIES + self.entries.len()
    }

    /// Passes all entries to `take`. This frees the chunks, so pages can reuse their space.
    fn drain(&mut self, mut take: impl FnMut(&[Entry])) -> io::Result<()> {
        let Self { chunks, entries } = std::mem::take(self);
        for chunk in chunks.iter().take(SORTED_ENTRIES_MAX / CHUNK_ENTRIES) {
            chunk.announce();
        }

        for chunk in chunks {
            take(chunk.read()?.as_chunks().0.as_chunks().0);
        }
        take(&entries);
        Ok(())
    }
}

/// A map under construction.
pub(crate) struct Builder<'a> {
    cache: &'a MapCache,
    /// The store for chunks, until it fails.
    store: Option<&'a dyn Store>,
    bins: Vec<Bin>,
    /// The byte of a path that selects its bin.
    byte_index: usize,
}

impl<'a> Builder<'a> {
    pub(crate) fn new(cache: &'a MapCache) -> Self {
        Self {
            cache,
            store: cache.store(),
            bins: (0..=u8::MAX).map(|_| Bin::default()).collect(),
            byte_index: 0,
        }
    }

    /// Adds an entry, given its key's path and its value's digest. The path must be new.
    pub(crate) fn push(&mut self, path: Digest, digest: Digest) {
        let bin = &mut self.bins[usize::from(path.0[self.byte_index])];
        bin.entries.push([path.0, digest.0]);
        let Some(store) = self.store else { return };
        if bin.entries.len() < CHUNK_ENTRIES {
            return;
        }

        match store.put(bin.entries.as_flattened().as_flattened()) {
            Ok(chunk) => {
                bin.chunks.push(chunk);
                bin.entries.clear();
            }
            Err(_) => self.store = None,
        }
    }

    /// Returns the map. `bytes` becomes its [`PagedMap::bytes`], which the digests do not reveal.
    pub(crate) fn finish(mut self, bytes: u64) -> io::Result<PagedMap> {
        let top = build_bins(&mut self.bins, 0, self.cache)?;
        Ok(PagedMap::new(top, bytes))
    }
}

fn build_bins(bins: &mut [Bin], depth: u8, cache: &MapCache) -> io::Result<Subtree> {
    let count: usize = bins.iter().map(Bin::len).sum();
    if count as u64 > GROUP_KEYS_MAX && bins.len() > 1 {
        let (low, high) = bins.split_at_mut(bins.len() / 2);
        let low = build_bins(low, depth + 1, cache)?;
        let high = build_bins(high, depth + 1, cache)?;
        return Ok(Subtree::branch([low, high], depth));
    }

    if count > SORTED_ENTRIES_MAX {
        let mut finer = Builder::new(cache);
        finer.byte_index = usize::from(depth / 8);
        bins[0].drain(|entries| {
            for [path, digest] in entries {
                finer.push(Digest(*path), Digest(*digest));
            }
        })?;
        return build_bins(&mut finer.bins, depth, cache);
    }

    let mut entries: Vec<Entry> = Vec::with_capacity(count);
    for bin in bins {
        bin.drain(|chunk| entries.extend_from_slice(chunk))?;
    }

    entries.sort_unstable_by(|[one, _], [other, _]| {
        let by_prefix = prefix(&Digest(*one)).cmp(&prefix(&Digest(*other)));
        by_prefix.then_with(|| one.cmp(other))
    });
    Ok(build_groups(&entries, depth, cache))
}

/// Builds one group at a time, so that only its pages wait to be written.
fn build_groups(entries: &[Entry], depth: u8, cache: &MapCache) -> Subtree {
    if entries.len() as u64 > GROUP_KEYS_MAX {
        let (low, high) = split(entries, depth);
        let sides = [low, high].map(|entries| build_groups(entries, depth + 1, cache));
        return Subtree::branch(sides, depth);
    }

    let content = Subtree::of_entries(entries, depth, cache);
    cache.write_overflow();
    content.into_groups()
}
