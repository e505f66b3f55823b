//! Decides how sharing continues from the position on the ledger, for example after a failover.
//!
//! A promoted standby and a restored backup both start a new *timeline*, which branches off the
//! previous one at some WAL position. If everything on the ledger happened before that branch, the
//! database still has it, and we can continue. Otherwise a comparison would undo changes that the
//! partners have already seen, which only the operator may decide.

use consortium_tables::Position;
use tokio_postgres::types::PgLsn;

use super::super::Halt;
use super::source::COMPARE_AGAIN;

/// How the database relates to the one that the position was written for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Descent {
    /// It is on the same timeline, and its WAL ends here.
    Same {
        end_lsn: u64,
    },
    /// It has left that timeline here.
    Branched {
        at_lsn: u64,
    },
    Unrelated,
}

/// The state of our replication slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Slot {
    /// The slot is missing or invalid, or one of its publications is missing.
    Unusable,
    /// The slot was created on this server. If the server has been a standby since then, nothing
    /// has protected the catalog rows that the slot needs.
    Local,
    /// The server kept the slot in step with the primary's while it was a standby.
    Synchronized,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recovery {
    /// Stream from the existing slot, starting here.
    Stream { lsn: u64 },
    /// Create a new slot, and compare all tables.
    Compare,
}

/// Why the operator has to decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Discontinuity {
    OtherDatabase,
    LostChanges,
    LostSlot,
}

/// Returns how far the WAL must reach to contain everything that is on the ledger.
pub(super) fn changed_lsn(position: &Position) -> u64 {
    let read = position
        .unfinished
        .map_or(position.lsn, |unfinished| unfinished.lsn.saturating_add(1));
    position.idle_since.unwrap_or(read)
}

pub(super) fn decide(
    position: &Position,
    descent: Descent,
    slot: Slot,
) -> Result<Recovery, Discontinuity> {
    let lsn = position.lsn;
    match descent {
        _ if position.source.is_empty() => Ok(Recovery::Compare),
        Descent::Unrelated => Err(Discontinuity::OtherDatabase),
        Descent::Same { end_lsn: kept } | Descent::Branched { at_lsn: kept }
            if changed_lsn(position) > kept =>
        {
            Err(Discontinuity::LostChanges)
        }
        _ if lsn == 0 => Ok(Recovery::Compare),
        Descent::Branched { at_lsn } if slot == Slot::Synchronized => Ok(Recovery::Stream {
            lsn: lsn.min(at_lsn),
        }),
        Descent::Branched { .. } => Ok(Recovery::Compare),
        Descent::Same { end_lsn } if slot != Slot::Unusable && lsn <= end_lsn => {
            Ok(Recovery::Stream { lsn })
        }
        Descent::Same { .. } if position.copying => Ok(Recovery::Compare),
        // A base backup that is started without recovery keeps its timeline, but has no slots.
        Descent::Same { .. } => Err(Discontinuity::LostSlot),
    }
}

/// Reads a timeline's history file. Returns each earlier timeline with the position where it ends.
pub(super) fn branches(history: &str) -> impl Iterator<Item = (u32, u64)> {
    history.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let timeline = words.next()?.parse().ok()?;
        Some((timeline, words.next()?.parse::<PgLsn>().ok()?.into()))
    })
}

impl From<Discontinuity> for Halt {
    fn from(refusal: Discontinuity) -> Self {
        match refusal {
            Discontinuity::OtherDatabase => Self::stop(
                "this member's tables were shared from another database, from this one before a \
                 restore, or from the server that has replaced this one",
                format!(
                    "a member can share only one database. To switch to this one, {COMPARE_AGAIN}"
                ),
            ),
            Discontinuity::LostChanges => Self::stop(
                "the ledger has changes that this database lacks: a standby was promoted before it \
                 had received them, or the database was restored to an earlier point",
                format!(
                    "run share with --check to see the differences, and repair the tables if \
                     necessary. To replace the partners' rows by yours, {COMPARE_AGAIN}"
                ),
            ),
            Discontinuity::LostSlot => Self::stop(
                "the changes since the last shared transaction are no longer available: the slot \
                 or the publication was dropped (Patroni drops slots that ignore_slots does not \
                 list), the slot exceeded its WAL limit, or the database or the ledger was \
                 restored",
                COMPARE_AGAIN,
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use consortium_tables::Unfinished;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn sharing_continues_only_if_the_database_has_all_that_was_shared() {
        let position = |change: fn(&mut Position)| {
            let mut position = Position::default();
            (position.source, position.lsn) = ("source".into(), 50);
            change(&mut position);
            position
        };
        let (busy, idle) = (position(|_| {}), position(|it| it.idle_since = Some(30)));
        let copying = position(|it| it.copying = true);
        let split = position(|it| {
            it.unfinished = Some(Unfinished {
                lsn: 60,
                changes: 1,
            })
        });
        let same = |end_lsn| Descent::Same { end_lsn };
        let branched = |at_lsn| Descent::Branched { at_lsn };
        let stream = |lsn| Ok(Recovery::Stream { lsn });
        let (compare, lost) = (Ok(Recovery::Compare), Err(Discontinuity::LostChanges));
        for (position, descent, slot, want) in [
            (
                &Position::default(),
                Descent::Unrelated,
                Slot::Local,
                compare,
            ),
            (
                &busy,
                Descent::Unrelated,
                Slot::Local,
                Err(Discontinuity::OtherDatabase),
            ),
            (&busy, same(50), Slot::Local, stream(50)),
            (&busy, same(49), Slot::Local, lost),
            (
                &busy,
                same(90),
                Slot::Unusable,
                Err(Discontinuity::LostSlot),
            ),
            (&idle, same(40), Slot::Local, Err(Discontinuity::LostSlot)),
            (&copying, same(90), Slot::Unusable, compare),
            (&copying, branched(49), Slot::Unusable, lost),
            (&busy, branched(50), Slot::Unusable, compare),
            (&busy, branched(50), Slot::Local, compare),
            (&busy, branched(70), Slot::Synchronized, stream(50)),
            (&busy, branched(49), Slot::Synchronized, lost),
            (&idle, branched(40), Slot::Synchronized, stream(40)),
            (&idle, branched(29), Slot::Unusable, lost),
            (&split, branched(60), Slot::Synchronized, lost),
            (&split, branched(70), Slot::Synchronized, stream(50)),
        ] {
            assert_eq!(
                decide(position, descent, slot),
                want,
                "{position:?} {descent:?} {slot:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn a_history_is_read_whatever_its_remarks_are(
            timeline: u32, lsn: u64, remark in "[^\n]{0,20}"
        ) {
            let history = format!("#{remark}\n\n{timeline}\t{}\t{remark}\n", PgLsn::from(lsn));
            prop_assert_eq!(Vec::from_iter(branches(&history)), [(timeline, lsn)]);
        }
    }
}
