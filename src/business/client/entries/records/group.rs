//! Gives a rule or a formula the values of a private total before and after a write.
//!
//! No writer states a sum. Each reader counts the records itself, so a hostile party cannot make it
//! believe a false one. `catch_up` finds the versions of the total's records, `pass` checks each of
//! them once, `tally` keeps their running sum, and `saved_sums` hands that to a later process.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_engine_client::unstable::lock;
use consortium_rulebook::{Mismatch, PrivateTotal, SpaceTotal};
use tokio::sync::OnceCell;

use super::breach::INPUT_DEPTH;
use super::catch_up::{TOO_MANY, belongs_to};
use super::history::{TallyId, VERSIONS_MAX};
use super::open::Opening;
use super::pass::{Visit, amount_of};
use super::rulebooks::FUTURE;
use super::rules::{Other, Pending, State, Write};
use super::seen::Seen;
use super::tally::{Amount, Changes, Purpose};
use super::together::in_batches;
use crate::entries::Error;

/// Which sum of a group is wanted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Question {
    tally: TallyId,
    time_us: u64,
    purpose: Purpose,
}

/// The changes of a block with several writes, and the sum that they leave.
struct BlockEffect {
    changes: Changes,
    after: Amount,
}

/// A group's counter, the sum before a block, and the depth to which that block is checked.
type BlockId = (Bytes, Question, Option<usize>);

/// The blocks that one opening has added up, because each of their writes needs all the others.
#[derive(Default)]
pub(super) struct BlockEffects(Mutex<BTreeMap<BlockId, Arc<OnceCell<BlockEffect>>>>);

fn value_of_sum(total: &PrivateTotal<'_>, sum: Amount) -> Seen {
    match sum {
        Ok(units) => Seen::plain(&total.declared.total.to_value(units)),
        Err(gap) => gap,
    }
}

fn both(gap: Seen) -> Other {
    Other {
        before: gap.clone(),
        after: gap,
        guard: None,
    }
}

/// Returns whether `write` is one of the record that has `total`.
fn has_total(write: &Write<'_>, total: &PrivateTotal<'_>) -> bool {
    write.rulebook.space_of(write.key).is_some_and(|space| {
        let mut totals = space.totals.iter();
        totals.any(|own| own.total == total.declared.total)
            && write.key[space.prefix.len()..] == total.group
    })
}

/// Returns the error for `changes` that would give `total` more versions than anybody could check.
fn no_room(total: &PrivateTotal<'_>, changes: &Changes) -> Error {
    let SpaceTotal {
        name,
        source,
        reference,
        ..
    } = total.declared;
    let message = format!(
        "the records of one {reference} in {source} can have at most {VERSIONS_MAX} versions, \
         because each reader decrypts them for the private total {name}. Continue with a new \
         {reference}"
    );
    let key = changes.amounts.keys().next();
    let mismatch = Mismatch::new(Some(reference.clone()), message);
    Error::record(key.unwrap_or(&total.prefix), mismatch)
}

impl Opening {
    /// Returns the present value of `total`, and the one that the `pending` transaction leaves.
    #[crate::compiled_once]
    pub(super) async fn pending_total(
        &self,
        total: &PrivateTotal<'_>,
        pending: &Pending<'_>,
    ) -> Result<Other, Error> {
        let counter = self.present(total).await?;
        let mut question = Question {
            tally: self.tally_id(total, Some(INPUT_DEPTH)),
            time_us: counter.time_us,
            purpose: Purpose::Use,
        };
        if pending.is_correction {
            question.purpose = Purpose::Correction;
        }

        let mut changes = Changes::default();
        for (key, record) in pending.changes.range(total.prefix.clone()..) {
            if !key.starts_with(&total.prefix) {
                break;
            }
            let amount = amount_of(total, key, record);
            changes.amounts.insert(key.clone(), amount);
            if self.supplied(key).and_then(|entry| entry.version) == Some(0) {
                changes.created.insert(key.clone());
            }
        }

        let is_full = match self.visit(total, counter.time_us, false).await? {
            Ok(visit) => {
                let versions = lock(&visit.history).count(counter.time_us);
                versions + changes.amounts.len() > VERSIONS_MAX
            }
            Err(reason) => reason == TOO_MANY,
        };
        if is_full && !pending.changes.is_empty() {
            return Err(no_room(total, &changes));
        }

        let before = self.sum(total, &question, &Changes::default()).await?;
        let after = self.sum(total, &question, &changes).await?;
        Ok(Other {
            before: value_of_sum(total, before),
            after: value_of_sum(total, after),
            guard: Some((total.counter_key.clone(), counter.version)),
        })
    }

    /// Returns the values of `total` before and after the block of `write`, which is checked to
    /// this `depth`.
    #[crate::compiled_once]
    pub(super) async fn total_around(
        &self,
        total: &PrivateTotal<'_>,
        write: &Write<'_>,
        depth: usize,
    ) -> Result<Other, Error> {
        // The earlier records of its own group cannot lead back to the write, so they are checked
        // as thoroughly as it is, and all readers count the same ones.
        let is_own = belongs_to(total, write.key, write.new.json());
        let lower = depth.checked_sub(1);
        let mut earlier = Question {
            tally: self.tally_id(total, if is_own { Some(depth) } else { lower }),
            time_us: write.time_us.saturating_sub(1),
            purpose: Purpose::Check,
        };
        if matches!(write.state, State::Correction { .. }) {
            earlier.purpose = Purpose::Correction;
        }

        // An entry without a time cannot be placed in the history.
        if write.time_us == FUTURE.0 {
            return Ok(both(Seen::Lost("the time of its write")));
        }
        let before = self.sum(total, &earlier, &Changes::default()).await?;

        // Nothing could refer to a new record yet, so a later closing must not put it in doubt. The
        // records that came with it repeat its limits.
        let is_lost = matches!(before, Err(Seen::Lost(_)));
        if is_lost && *write.old == Seen::Absent && has_total(write, total) {
            return Ok(both(Seen::Unknown));
        }

        let after = self.sum_after(total, write, &earlier, lower).await?;
        Ok(Other {
            before: value_of_sum(total, before),
            after: value_of_sum(total, after),
            guard: None,
        })
    }

    /// Returns the `earlier` sum with `write`, and with the other writes of its block, which are
    /// checked to this `depth`.
    async fn sum_after(
        &self,
        total: &PrivateTotal<'_>,
        write: &Write<'_>,
        earlier: &Question,
        depth: Option<usize>,
    ) -> Result<Amount, Error> {
        let visit = match self.visit(total, write.time_us, false).await? {
            Ok(visit) => visit,
            Err(reason) => return Ok(Err(Seen::Lost(reason))),
        };
        let start = lock(&visit.history).position(earlier.time_us);
        let end = lock(&visit.history).position(write.time_us);

        // The write itself counts as it is, because its verdict is the one in question.
        let own = amount_of(total, write.key, write.new);
        let is_under_prefix = write.key.starts_with(&total.prefix);
        let mut changes = Changes::default();
        if *write.old == Seen::Absent {
            // The records of a private total are never deleted.
            changes.created.insert(write.key.clone());
        }

        if end - start > usize::from(belongs_to(total, write.key, write.new.json())) {
            let id = (total.counter_key.clone(), earlier.clone(), depth);
            let cell = Arc::clone(lock(&self.block_effects.0).entry(id).or_default());
            let effect = self.block_effect(total, &visit, start..end, earlier, depth);
            let effect = cell.get_or_try_init(|| effect).await?;
            if !is_under_prefix || effect.changes.amounts.get(write.key) == Some(&own) {
                return Ok(effect.after.clone());
            }
            changes = effect.changes.clone();
        }

        if is_under_prefix {
            changes.amounts.insert(write.key.clone(), own);
        }
        self.sum(total, earlier, &changes).await
    }

    /// Adds the versions at `positions`, which are checked to this `depth`, to the `earlier` sum.
    #[crate::compiled_once]
    async fn block_effect(
        &self,
        total: &PrivateTotal<'_>,
        visit: &Visit,
        positions: Range<usize>,
        earlier: &Question,
        depth: Option<usize>,
    ) -> Result<BlockEffect, Error> {
        let id = self.tally_id(total, depth);
        let time_us = earlier.time_us + 1;
        let last = lock(&visit.history).last_blocks.get(&id).cloned();
        if let Some((last_us, changes)) = last
            && last_us == time_us
        {
            let after = self.sum(total, earlier, &changes).await?;
            return Ok(BlockEffect { changes, after });
        }

        self.read_writes_ahead(visit, positions.clone()).await?;
        let writes = lock(&visit.history).writes(positions);

        let mut changes = Changes::default();
        let mut is_lasting = true;
        for entry in writes {
            let key = entry.key.clone();
            if entry.version == Some(1) {
                changes.created.insert(key.clone());
            }

            let version = self.open_version(Arc::unwrap_or_clone(entry)).await?;
            let is_member = belongs_to(total, &key, version.seen.json());
            let depth = if is_member { depth } else { None };
            let record = self.value_of(&version, depth).await?;
            is_lasting &= self.is_lasting(total, &key, &record).await;
            let amount = amount_of(total, &key, &record);
            changes.amounts.insert(key, amount);
        }
        if is_lasting && !self.verdicts.are_provisional() {
            let block = (time_us, changes.clone());
            lock(&visit.history).last_blocks.insert(id, block);
        }

        let after = self.sum(total, earlier, &changes).await?;
        Ok(BlockEffect { changes, after })
    }

    /// Answers `question`, with the amounts in `changes` in place of their records' own.
    #[crate::compiled_once]
    async fn sum(
        &self,
        total: &PrivateTotal<'_>,
        question: &Question,
        changes: &Changes,
    ) -> Result<Amount, Error> {
        for needs_start in [false, true] {
            let visit = match self.visit(total, question.time_us, needs_start).await? {
                Ok(visit) => visit,
                Err(reason) => return Ok(Err(Seen::Lost(reason))),
            };
            if let Some(sum) = self.sum_in(total, &visit, question, changes).await? {
                return Ok(sum);
            }
        }
        unreachable!("a history without a base answers every question")
    }

    /// Like [`Opening::sum`], but returns `None` if it needs the versions before the base.
    async fn sum_in(
        &self,
        total: &PrivateTotal<'_>,
        visit: &Visit,
        question: &Question,
        changes: &Changes,
    ) -> Result<Option<Amount>, Error> {
        let time_us = question.time_us;
        let Some(tally) = self.tally(total, visit, &question.tally, time_us).await? else {
            return Ok(None);
        };

        let mut inherited = 0;
        if let Some(base) = &visit.base {
            let mut reads = Vec::new();
            for key in changes.amounts.keys() {
                if !changes.created.contains(key) && !lock(&tally).has(key, time_us) {
                    reads.push(self.share_in_base(total, base, key));
                }
            }

            let _turn = visit.base_turn.lock().await;
            for share in in_batches(reads).await? {
                let Some(units) = share else {
                    return Ok(None);
                };
                inherited += units;
            }
        }

        let sum = lock(&tally).sum(time_us, question.purpose, &changes.amounts);
        Ok(Some(sum.map(|units| units - inherited)))
    }
}
