//! The hashes that the new nodes of an update need.
//!
//! They are noted first and computed later, level by level, because the hashes of one level are
//! independent and can share vector lanes.

use consortium_crypto::{Digest, Domain};
use smallvec::SmallVec;

use super::hash::{BRANCH, BRANCH_BYTES, LEAF, LEAF_BYTES, first_difference};

/// A hash that is known, or that [`Hashes`] will compute.
#[derive(Clone, Copy)]
pub enum Hash<'a> {
    /// The hash itself.
    Known(&'a [u8; 32]),
    /// The index of its job.
    Pending(u32),
}

/// A hash that has to be computed.
struct Job {
    input: [u8; BRANCH_BYTES],
    /// 0 for a leaf. A branch is one level above the highest job that it waits for.
    level: u16,
    /// The job whose input receives the hash, and the side on which it does.
    parent: u32,
    side: u8,
}

/// The hashes of a subtree that have to be computed.
#[derive(Default)]
pub struct Hashes {
    jobs: Vec<Job>,
    /// The indexes of the jobs on each level.
    levels: Vec<Vec<u32>>,
}

impl Hashes {
    pub(super) fn with_capacity(jobs_count: usize) -> Self {
        Self {
            jobs: Vec::with_capacity(jobs_count),
            levels: Vec::new(),
        }
    }

    /// Removes all jobs, and keeps their memory.
    pub fn clear(&mut self) {
        self.jobs.clear();
        self.levels.iter_mut().for_each(Vec::clear);
    }

    /// Returns the input of a job, which is complete after [`Hashes::compute`].
    pub(super) fn input(&self, job: u32) -> &[u8; BRANCH_BYTES] {
        &self.jobs[job as usize].input
    }

    /// Returns the computed hash of a job, unless it is the top one.
    #[inline]
    pub fn output(&self, job: u32) -> Option<Digest> {
        let Job { parent, side, .. } = self.jobs[job as usize];
        let parent = self.jobs.get(parent as usize)?;
        Some(Digest(parent.input[2..].as_chunks().0[usize::from(side)]))
    }

    /// Adds the jobs for a bucket, given its sorted paths and digests, and returns the top one.
    pub fn of_entries<'a>(
        &mut self,
        entries: impl Iterator<Item = (&'a [u8; 32], &'a [u8; 32])>,
    ) -> u32 {
        // The branches whose high side is incomplete, each with its bit and its low side.
        let mut open = SmallVec::<(u8, u32), 8>::new();
        let mut top = 0;

        let mut entries = entries.peekable();
        while let Some((path, digest)) = entries.next() {
            let (leaf, input) = self.add(0);
            input[0] = LEAF;
            input[1..33].copy_from_slice(path);
            input[33..LEAF_BYTES].copy_from_slice(digest);
            top = leaf;

            // A branch is complete if the next entry differs in an earlier bit, or there is none.
            let next = entries.peek().map(|(next, _)| Digest(**next));
            let next_bit = next.and_then(|next| first_difference(&Digest(*path), &next));
            while let [.., (bit, low)] = open[..]
                && Some(bit) > next_bit
            {
                top = self.of_branch(bit, [low, top].map(Hash::Pending));
                open.pop();
            }

            open.push((next_bit.unwrap_or_default(), top));
        }

        top
    }

    /// Adds the job for a branch that tests `bit`, and returns it.
    #[inline(always)]
    pub fn of_branch(&mut self, bit: u8, sides: [Hash<'_>; 2]) -> u32 {
        let mut level = 1;
        for (side, hash) in (0..).zip(sides) {
            if let Hash::Pending(job) = hash {
                level = level.max(self.feed_next(job, side));
            }
        }

        let (index, input) = self.add(level);
        input[..2].copy_from_slice(&[BRANCH, bit]);
        for (place, hash) in input[2..].as_chunks_mut().0.iter_mut().zip(sides) {
            if let Hash::Known(hash) = hash {
                *place = *hash;
            }
        }

        index
    }

    /// Adds the job for a branch whose input is `old`, except for the hash of `child` on `side`.
    #[inline(always)]
    pub(super) fn of_changed_branch(
        &mut self,
        old: &[u8; BRANCH_BYTES],
        side: u8,
        child: u32,
    ) -> u32 {
        let level = self.feed_next(child, side);
        let (index, input) = self.add(level);
        *input = *old;
        index
    }

    /// Makes `job` a child of the next job that is added, and returns the level above it.
    #[inline(always)]
    fn feed_next(&mut self, job: u32, side: u8) -> u16 {
        let parent = self.jobs.len() as u32;
        let job = &mut self.jobs[job as usize];
        job.parent = parent;
        job.side = side;
        job.level + 1
    }

    /// Adds a job, and returns its index and its input for the caller to fill in.
    #[inline(always)]
    fn add(&mut self, level: u16) -> (u32, &mut [u8; BRANCH_BYTES]) {
        let index = self.jobs.len();
        if self.levels.len() <= level.into() {
            let level_room = || Vec::with_capacity(self.jobs.capacity() / 16);
            self.levels.resize_with(usize::from(level) + 1, level_room);
        }

        self.levels[usize::from(level)].push(index as u32);
        self.jobs.push(Job {
            input: [0; BRANCH_BYTES],
            level,
            parent: u32::MAX,
            side: 0,
        });
        (index as u32, &mut self.jobs[index].input)
    }

    /// Computes all hashes, and returns that of the only job without a parent.
    pub fn compute(&mut self) -> Digest {
        let mut top = Digest::ZERO;
        for (level, indexes) in self.levels.iter().enumerate() {
            if indexes.is_empty() {
                continue;
            }

            let length = if level == 0 { LEAF_BYTES } else { BRANCH_BYTES };
            let input = |index: &u32| &self.jobs[*index as usize].input[..length];
            let inputs = indexes.iter().map(input);
            let hashes = Digest::of_many(Domain::Map, &SmallVec::<_, 256>::from_iter(inputs));

            for (index, hash) in indexes.iter().zip(hashes) {
                let Job { parent, side, .. } = self.jobs[*index as usize];
                match self.jobs.get_mut(parent as usize) {
                    Some(parent) => parent.input[2..].as_chunks_mut().0[usize::from(side)] = hash.0,
                    None => top = hash,
                }
            }
        }

        top
    }
}
