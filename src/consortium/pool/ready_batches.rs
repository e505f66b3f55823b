//! The batches that a leader can propose, in one queue per *origin*, the member that sent the
//! batch.
//!
//! Each origin's batches are proposed oldest first. The next batch comes from the origin that has
//! the fewest bytes in the proposal so far, and ties go to the oldest batch.

use std::collections::BTreeMap;
use std::collections::btree_map::Iter;
use std::iter::Peekable;

use consortium_committee::MemberId;
use consortium_crypto::Digest;

/// A batch that can be proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Waiting {
    pub(super) digest: Digest,
    pub(super) bytes: usize,
    /// The batch's cost, or 0 if it has only light signers.
    pub(super) other_cost: usize,
    /// Whether the batch can only be included inline, because fewer than a quorum hold it.
    pub(super) is_inline: bool,
}

/// One sender's batches, in arrival order. The `ready` queue has those that a quorum holds, which
/// are proposed by digest. The `small` queue has the others, which can only be included inline.
#[derive(Clone, Debug, Default)]
struct Line {
    ready: BTreeMap<u64, Waiting>,
    small: BTreeMap<u64, Waiting>,
}

/// The queues of all members that have sent batches that can be proposed.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadyBatches {
    lines: BTreeMap<MemberId, Line>,
    /// The total size of the queued batches.
    bytes: usize,
    /// The total cost of those that are not light.
    other_cost: usize,
}

/// The position in one sender's queue while batches are selected for a proposal, and the bytes
/// taken from it so far.
struct Cursor<'a> {
    ready: Peekable<Iter<'a, u64, Waiting>>,
    small: Peekable<Iter<'a, u64, Waiting>>,
    taken: usize,
}

impl Cursor<'_> {
    fn head(&mut self, may_inline: bool) -> Option<(u64, Waiting)> {
        let copied = |(arrival, waiting): &(&u64, &Waiting)| (**arrival, **waiting);
        let ready = self.ready.peek().map(copied);
        if !may_inline {
            return ready;
        }

        let small = self.small.peek().map(copied);
        [ready, small]
            .into_iter()
            .flatten()
            .min_by_key(|(arrival, _)| *arrival)
    }

    fn pass(&mut self, waiting: &Waiting) {
        let line = if waiting.is_inline {
            &mut self.small
        } else {
            &mut self.ready
        };
        line.next();
    }
}

impl Line {
    fn cursor(&self) -> Cursor<'_> {
        Cursor {
            ready: self.ready.iter().peekable(),
            small: self.small.iter().peekable(),
            taken: 0,
        }
    }
}

impl ReadyBatches {
    /// Removes a batch from its sender's queue, if it is there.
    pub(super) fn remove(&mut self, origin: &MemberId, arrival: u64) {
        let Some(line) = self.lines.get_mut(origin) else {
            return;
        };

        let gone = [line.ready.remove(&arrival), line.small.remove(&arrival)];
        for waiting in gone.iter().flatten() {
            self.bytes -= waiting.bytes;
            self.other_cost -= waiting.other_cost;
        }

        if line.ready.is_empty() && line.small.is_empty() {
            self.lines.remove(origin);
        }
    }

    /// Inserts a batch into its sender's queue, in arrival order.
    pub(super) fn insert(&mut self, origin: MemberId, arrival: u64, waiting: Waiting) {
        let line = self.lines.entry(origin).or_default();
        let before = if waiting.is_inline {
            line.small.insert(arrival, waiting)
        } else {
            line.ready.insert(arrival, waiting)
        };

        self.bytes += waiting.bytes;
        self.bytes -= before.map_or(0, |before| before.bytes);
        self.other_cost += waiting.other_cost;
        self.other_cost -= before.map_or(0, |before| before.other_cost);
    }

    /// Returns the total cost of the queued batches that are not light.
    pub(super) fn other_cost(&self) -> usize {
        self.other_cost
    }

    /// Returns the total size of the queued batches.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether any batch can be proposed by digest.
    pub(super) fn has_ready(&self) -> bool {
        self.lines.values().any(|line| !line.ready.is_empty())
    }

    /// Selects up to `count_max` batches that total at most `bytes_target` bytes, although the
    /// first may be larger. Inline batches total at most `inline_bytes_max`. A batch is skipped
    /// if the callback `idle` returns true for it. No batch is removed from its queue.
    pub(super) fn pick(
        &self,
        bytes_target: usize,
        count_max: usize,
        inline_bytes_max: usize,
        idle: impl Fn(&Digest) -> bool,
    ) -> Vec<Waiting> {
        let mut cursors: Vec<Cursor> = self.lines.values().map(Line::cursor).collect();
        let mut picked: Vec<Waiting> = Vec::new();
        let mut bytes = 0;
        let mut inline_bytes = 0;
        let mut may_inline = true;

        while picked.len() < count_max {
            let heads = cursors.iter_mut().filter_map(|cursor| {
                let (arrival, waiting) = cursor.head(may_inline)?;
                Some((cursor.taken, arrival, waiting, cursor))
            });
            let next = heads.min_by_key(|(taken, arrival, ..)| (*taken, *arrival));
            let Some((_, _, waiting, cursor)) = next else {
                break;
            };

            if idle(&waiting.digest) {
                cursor.pass(&waiting);
                continue;
            }
            if waiting.is_inline && inline_bytes + waiting.bytes > inline_bytes_max {
                may_inline = false;
                continue;
            }
            if !picked.is_empty() && bytes + waiting.bytes > bytes_target {
                break;
            }

            cursor.pass(&waiting);
            cursor.taken += waiting.bytes;
            bytes += waiting.bytes;
            if waiting.is_inline {
                inline_bytes += waiting.bytes;
            }
            picked.push(waiting);
        }
        picked
    }
}
