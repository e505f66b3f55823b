//! Distinguishes light signers from heavy ones, so that the light ones can be served first.
//!
//! A signer's *load* is the cost of its transactions in the pool's batches. As in FQ-CoDel (RFC
//! 8290), a signer is *light* if it does not build up a queue: its load has recently stayed within
//! [`LIGHT_COST_MAX`]. The pool is *flooded* if some signer's load has recently reached
//! [`FLOOD_COST`]. Light signers are treated differently only in a flooded pool, so a ledger whose
//! signers are all alike is not affected. Each member judges by the batches that it holds, so no
//! message is needed.
//!
//! Invariants:
//! - A batch is not light if one of its signers has an ordinary batch in the pool, so that a signer
//!   never overtakes itself. Tested by `a_light_batch_overtakes_a_flood_but_not_its_own_signer`.
//! - The pool's limits bound the loads, and [`HEAVY_MAX`] bounds each of the two generations of
//!   remembered signers. Enforced by `add`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::{BatchRef, CheckedBatch, Group};
use consortium_crypto::{Digest, PublicKey};
use consortium_machine::{Span, Time};

use super::weight::{Weight, cost};
use super::{BLOCK_BATCHES_MAX, BLOCK_BYTES_TARGET, INLINE_BYTES_MAX, Pool};

/// The highest load of a light signer, which is enough for a few ordinary transactions.
const LIGHT_COST_MAX: u64 = 4 << 10;
/// The load at which a signer floods the pool. It is well above [`LIGHT_COST_MAX`], so that signers
/// with similar loads do not end up on opposite sides.
pub(crate) const FLOOD_COST: u64 = 16 << 10;
/// The minimum time to remember a high load. A heavy signer has no load between the commit
/// of one group and the arrival of the next, and must not count as light then.
const MEMORY: Span = Span::from_ms(1_000);
/// The maximum number of heavy signers in each of the two generations that are remembered.
const HEAVY_MAX: usize = 4096;
/// How long after a light batch we expect another one. It must outlast a large block, during which
/// the light signer only waits.
const LIGHT_EXPECTED: Span = Span::from_ms(250);
/// If there are more light batches than this, none of them gets priority.
const LIGHT_BATCHES_MAX: usize = 64;

/// One signer's transactions in the pool's batches.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    cost: u64,
    /// The number of its groups in batches that are not light.
    ordinary: usize,
}

/// The current and recent loads of all signers.
#[derive(Clone, Debug, Default)]
pub(super) struct Signers {
    loads: BTreeMap<PublicKey, Load>,
    /// The signers whose load has exceeded [`LIGHT_COST_MAX`] since `heavy_since`, and those of the
    /// period before.
    heavy: [BTreeSet<PublicKey>; 2],
    heavy_since: Time,
    /// The batches in the pool that have only light signers.
    light: BTreeSet<Digest>,
    flooded_until: Time,
    light_until: Time,
}

fn cost_of(group: &Group) -> u64 {
    let operations = group
        .transactions
        .iter()
        .map(|transaction| transaction.operation.len());
    cost(Weight {
        bytes: operations.sum(),
        transactions: group.transactions.len(),
        read_bytes: 0,
    })
}

impl Signers {
    /// Counts a batch that enters the pool.
    pub(super) fn add(&mut self, batch: &CheckedBatch, now: Time) {
        // Start a new generation of heavy signers if the current one is old or full.
        if now >= self.heavy_since + MEMORY || self.heavy[0].len() >= HEAVY_MAX {
            self.heavy[1] = std::mem::take(&mut self.heavy[0]);
            if now >= self.heavy_since + MEMORY + MEMORY {
                self.heavy[1].clear();
            }
            self.heavy_since = now;
        }

        for group in &batch.groups {
            let load = self.loads.entry(group.client).or_default();
            load.cost += cost_of(group);
            if load.cost > LIGHT_COST_MAX && self.heavy[0].len() < HEAVY_MAX {
                self.heavy[0].insert(group.client);
            }
            if load.cost >= FLOOD_COST {
                self.flooded_until = now + MEMORY;
            }
        }

        let is_light = batch.bytes.len() <= INLINE_BYTES_MAX
            && batch
                .groups
                .iter()
                .all(|group| self.is_light(&group.client, 0));
        if is_light {
            self.light.insert(batch.digest);
            self.light_until = now + LIGHT_EXPECTED;
            return;
        }

        for group in &batch.groups {
            self.loads.entry(group.client).or_default().ordinary += 1;
        }
    }

    /// Stops counting a batch that leaves the pool.
    pub(super) fn remove(&mut self, batch: &CheckedBatch) {
        let is_light = self.light.remove(&batch.digest);
        for group in &batch.groups {
            let Entry::Occupied(mut load) = self.loads.entry(group.client) else {
                unreachable!("a stored batch must be counted in its signers' loads");
            };

            load.get_mut().cost -= cost_of(group);
            load.get_mut().ordinary -= usize::from(!is_light);
            if load.get().cost == 0 {
                load.remove();
            }
        }
    }

    /// Returns the cost of a batch in the pool, or 0 if it is light.
    pub(super) fn other_cost(&self, batch: &CheckedBatch) -> usize {
        if self.light.contains(&batch.digest) {
            return 0;
        }
        cost(Weight::of_batch(batch)) as usize
    }

    /// Returns whether `signer` is light, and stays so if its load grows by `more`.
    fn is_light(&self, signer: &PublicKey, more: u64) -> bool {
        let load = self.loads.get(signer).copied().unwrap_or_default();
        let was_heavy = self.heavy.iter().any(|heavy| heavy.contains(signer));
        load.cost + more <= LIGHT_COST_MAX && load.ordinary == 0 && !was_heavy
    }

    /// Returns whether a newly submitted group is from a light signer that competes with a flood.
    pub(super) fn deserves_priority(&self, group: &Group, now: Time) -> bool {
        now < self.flooded_until && self.is_light(&group.client, cost_of(group))
    }

    /// Returns whether light signers are competing with a flood at the moment.
    pub(super) fn is_contested(&self, now: Time) -> bool {
        now < self.flooded_until && now < self.light_until
    }
}

impl Pool {
    /// Looks for light signers in the batches of a proposal. Their batches go only to the leader,
    /// so the other members first see them there.
    pub(crate) fn notice_light_signers(&mut self, digests: &[Digest], now: Time) {
        let is_light = |group: &Group| self.signers.deserves_priority(group, now);
        let mut inline = digests
            .iter()
            .filter_map(|digest| self.inline_batch(digest));
        if inline.any(|batch| batch.groups.iter().all(is_light)) {
            self.signers.light_until = now + LIGHT_EXPECTED;
            self.is_contested = true;
        }
    }

    /// Returns whether light signers are competing with a flood, and get priority.
    pub(crate) fn favours_light_signers(&self, now: Time) -> bool {
        self.signers.is_contested(now) && self.signers.light.len() <= LIGHT_BATCHES_MAX
    }

    /// Returns the cost of the batches that can be proposed and are not light.
    pub(crate) fn other_cost(&self) -> usize {
        self.ready_batches.other_cost()
    }

    /// Returns the cost of the given batches that are not light.
    pub(crate) fn other_cost_among(&self, digests: &[Digest]) -> usize {
        let batches = digests.iter().filter_map(|digest| self.get(digest));
        batches.map(|batch| self.signers.other_cost(batch)).sum()
    }

    /// Returns the total size of the light batches that can be proposed. Returns `None` if they get
    /// no priority, because the pool is not flooded or because there are too many of them.
    pub(crate) fn light_bytes(&self, now: Time) -> Option<usize> {
        let light = &self.signers.light;
        if now >= self.signers.flooded_until || light.len() > LIGHT_BATCHES_MAX {
            return None;
        }

        let waiting = light.iter().filter(|digest| {
            let is_proposed = self.open_proposals.contains(digest);
            !is_proposed && !self.is_skipped(digest) && !self.is_settled(digest)
        });
        let batches = waiting.filter_map(|digest| self.get(digest));
        let bytes = batches.map(|batch| batch.bytes.len()).sum();
        (bytes <= INLINE_BYTES_MAX).then_some(bytes)
    }

    /// Selects the light batches, followed by others that cost at most `other_cost`. Unless
    /// `other_cost` is 0, at least one of the others is selected, however large it is.
    pub(crate) fn pick_light_first(&self, other_cost: usize) -> Vec<BatchRef> {
        let pick = |is_light: bool, bytes: usize, count: usize, inline_bytes: usize| {
            self.ready_batches
                .pick(bytes, count, inline_bytes, |digest| {
                    self.signers.light.contains(digest) != is_light || self.is_skipped(digest)
                })
        };

        let mut picked = pick(true, INLINE_BYTES_MAX, LIGHT_BATCHES_MAX, INLINE_BYTES_MAX);
        if other_cost > 0 {
            let light_bytes: usize = picked.iter().map(|waiting| waiting.bytes).sum();
            let others = pick(
                false,
                other_cost.min(BLOCK_BYTES_TARGET - light_bytes),
                BLOCK_BATCHES_MAX - picked.len(),
                INLINE_BYTES_MAX - light_bytes,
            );

            let mut total = 0;
            for waiting in others {
                if total > 0 && total + waiting.other_cost > other_cost {
                    break;
                }
                total += waiting.other_cost;
                picked.push(waiting);
            }
        }

        picked
            .iter()
            .map(|waiting| self.reference(waiting))
            .collect()
    }

    /// Returns the total size of the given batches that have priority.
    pub(crate) fn light_bytes_among(&self, digests: &[Digest], now: Time) -> usize {
        let light = digests
            .iter()
            .filter(|digest| self.has_priority(digest, now));
        let batches = light.filter_map(|digest| self.get(digest));
        batches.map(|batch| batch.bytes.len()).sum()
    }

    /// Returns whether this batch is from light signers that compete with a flood.
    pub(crate) fn has_priority(&self, digest: &Digest, now: Time) -> bool {
        now < self.signers.flooded_until && self.signers.light.contains(digest)
    }
}
