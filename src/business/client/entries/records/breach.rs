//! Decides whether a record is in breach, for readers and for the writers that would build on it.
//!
//! A version that breaks a private rule, does not decrypt or cannot be checked opens a *dispute*.
//! The next write may well meet the rules, for example by marking a wrongly approved invoice as
//! paid, so a dispute lasts until a *correction* (see `correction`). The check therefore goes back
//! to a version that is sound whatever came before it, and forward again from there.
//!
//! The records that a rule reads are checked too, and so are theirs, but no further ones. Otherwise
//! reading the last of a chain of records would need all of them.
//!
//! Invariants:
//! - No write but a correction ends a dispute. Tested by `a_breach_lasts_until_it_is_corrected`.
//! - Only a version that every later check would find sound too is remembered beyond its opening.
//!   Enforced by `remember`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use consortium_engine_client::unstable::lock;
use consortium_rulebook::{PrivateRule, Rulebook, Space};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::correction::{Attempt, is_agreed, needs_history};
use super::object::Object;
use super::open::{Opening, Record, block_of};
use super::rulebooks::FUTURE;
use super::rules::{Finding, State, Write};
use super::seen::{NOT_RETAINED, Seen};
use super::versions::Version;
use crate::entries::reader::Fetching;
use crate::entries::{Breach, Entry, Error, Hidden};

/// Through how many records a breach is followed: those that a rule reads, and their inputs.
pub(super) const INPUT_DEPTH: usize = 2;
/// The most versions of a record that are checked. Each can take a request for its parts.
const VERSIONS_MAX: usize = 1024;
/// The number of versions in [`SoundVersions`] at which it starts over.
const SOUND_VERSIONS_MAX: usize = 65_536;

/// A breach that has not been corrected.
#[derive(Clone, Debug)]
pub(super) struct Dispute {
    pub(super) breach: Breach,
    /// The version before the breach.
    pub(super) last_sound: Seen,
}

impl Dispute {
    /// Returns whether it continues after a write. Other parties can reuse a deleted record's key.
    pub(super) fn outlasts(&self, old: &Seen, new: &Seen) -> bool {
        *old != Seen::Absent || self.last_sound.parties() == new.parties()
    }
}

/// The versions that a reader has found sound. A follower would otherwise check the whole history
/// again for every write.
#[derive(Default)]
pub(crate) struct SoundVersions(Mutex<BTreeSet<VersionId>>);

impl SoundVersions {
    pub(super) fn add(&self, versions: &[VersionId]) {
        let mut sound = lock(&self.0);
        if sound.len() >= SOUND_VERSIONS_MAX {
            sound.clear();
        }
        sound.extend(versions.iter().cloned());
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct VersionId {
    pub(super) key: Vec<u8>,
    number: u64,
    /// A key can start again at version 1 after a ballot has removed it.
    time_us: Option<u64>,
    /// A reader that withholds erasable fields has not checked their types.
    is_withholding: bool,
}

/// The results of one opening's checks, by version and depth.
#[derive(Default)]
pub(super) struct Verdicts {
    known: Mutex<BTreeMap<(VersionId, usize), Option<Dispute>>>,
    /// Whether a check has lacked a value that may still arrive.
    are_provisional: AtomicBool,
}

impl Verdicts {
    pub(super) fn are_provisional(&self) -> bool {
        self.are_provisional.load(Ordering::Relaxed)
    }
}

/// A version, and the one that it has replaced.
struct Step {
    version: Version,
    old: Seen,
}

impl Opening {
    /// Checks `entry`, which still has its stored value and opens as `record`.
    pub(super) async fn find_breach(
        &self,
        entry: &Entry,
        record: &Record,
    ) -> Result<Option<Breach>, Error> {
        self.versions.supply(entry);
        let version = Version::new(entry.clone(), Some(record.clone()));
        let dispute = self.dispute_of(&version, INPUT_DEPTH).await?;
        Ok(dispute.map(|dispute| dispute.breach))
    }

    /// Returns the dispute that is open at `version`. The records that its rules read are checked
    /// to this `depth`.
    pub(super) fn dispute_of<'a>(
        &'a self,
        version: &'a Version,
        depth: usize,
    ) -> BoxFuture<'a, Result<Option<Dispute>, Error>> {
        Box::pin(async move {
            if let Some(known) = self.known_dispute(&version.entry, depth) {
                return Ok(known);
            }

            let (mut dispute, steps) = self.unchecked_steps(version.clone(), depth).await?;
            for step in steps.iter().rev() {
                dispute = self.dispute_after(step, dispute, depth).await?;
                self.remember(&step.version.entry, depth, dispute.as_ref());
            }
            Ok(dispute)
        })
    }

    /// Goes back from `version` until the result is known. Returns that result, and the steps that
    /// follow it, newest first.
    async fn unchecked_steps(
        &self,
        mut version: Version,
        depth: usize,
    ) -> Result<(Option<Dispute>, Vec<Step>), Error> {
        let mut steps = Vec::new();
        loop {
            if version.may_open_later() {
                self.verdicts.are_provisional.store(true, Ordering::Relaxed);
            }

            let rulebook = self.rulebook_to_check(&version).await?;
            let Some(space) = rulebook
                .as_ref()
                .and_then(|rulebook| rulebook.space_of(&version.entry.key))
            else {
                self.remember(&version.entry, depth, None);
                return Ok((None, steps));
            };

            // A follower sees that a part is new, without a request for the version before.
            let stands_alone =
                !needs_history(space) || has_no_memory(space) && self.has_carried_part(&version);
            if stands_alone && self.passes(&version, &Seen::Unknown, depth).await? {
                self.remember(&version.entry, depth, None);
                return Ok((None, steps));
            }

            if version.entry.version.is_none() {
                version.entry.version = self.number_of(&version.entry).await?;
            }
            let previous = self.version_before(&version).await?;
            let old = old_value(&version, previous.as_ref());

            if is_fresh_start(space, &version, &old) && self.passes(&version, &old, depth).await? {
                self.remember(&version.entry, depth, None);
                return Ok((None, steps));
            }
            steps.push(Step { version, old });

            let Some(previous) = previous else {
                return Ok((None, steps));
            };
            if let Some(known) = self.known_dispute(&previous.entry, depth) {
                return Ok((known, steps));
            }
            if steps.len() == VERSIONS_MAX {
                let why = format!("more than {VERSIONS_MAX} versions would have to be checked");
                let dispute = Dispute {
                    breach: Breach::unchecked(&steps[0].version.entry, &why),
                    last_sound: Seen::Lost(NOT_RETAINED),
                };
                self.remember(&previous.entry, depth, Some(&dispute));
                return Ok((Some(dispute), steps));
            }
            version = previous;
        }
    }

    /// Returns the dispute after `step`, given the one that was open `before` it.
    async fn dispute_after(
        &self,
        step: &Step,
        before: Option<Dispute>,
        depth: usize,
    ) -> Result<Option<Dispute>, Error> {
        let Step { version, old } = step;
        let rulebook = self.rulebook_to_check(version).await?;
        let rulebook = rulebook.expect("only a version with private rules becomes a step");
        let space = rulebook
            .space_of(&version.entry.key)
            .expect("it has the key");

        let write = write_of(&rulebook, version, old, depth);
        let before = before.filter(|dispute| dispute.outlasts(old, &version.seen));
        let Some(mut dispute) = before else {
            let breach = self
                .breach_by(version, &space.private_rules, &write)
                .await?;
            return Ok(breach.map(|breach| Dispute {
                breach,
                last_sound: old.clone(),
            }));
        };

        if undecrypted_field(version).is_none() {
            let attempt = Attempt {
                space,
                write: Write {
                    state: State::Correction { depth },
                    ..write
                },
                dispute: &dispute,
            };
            if self.is_correction(&attempt).await? {
                return Ok(None);
            }
        }

        // A proved breach says more than a version that could not be checked.
        if dispute.breach.is_unchecked
            && let Some(own) = self
                .breach_by(version, &space.private_rules, &write)
                .await?
            && !own.is_unchecked
        {
            dispute.breach = own;
        }
        Ok(Some(dispute))
    }

    /// Returns whether `version` meets its private rules as a change from `old`.
    async fn passes(&self, version: &Version, old: &Seen, depth: usize) -> Result<bool, Error> {
        let Some(rulebook) = self.rulebook_to_check(version).await? else {
            return Ok(true);
        };
        let space = rulebook
            .space_of(&version.entry.key)
            .expect("it has the key");

        let write = write_of(&rulebook, version, old, depth);
        let breach = self
            .breach_by(version, &space.private_rules, &write)
            .await?;
        Ok(breach.is_none())
    }

    async fn breach_by(
        &self,
        version: &Version,
        rules: &[PrivateRule],
        write: &Write<'_>,
    ) -> Result<Option<Breach>, Error> {
        let entry = &version.entry;
        if let Some(name) = undecrypted_field(version) {
            return Ok(Some(Breach::by(entry, format!("{name} does not decrypt"))));
        }

        Ok(match self.check_rules(rules, write).await? {
            None => None,
            Some(Finding::Broken(rule)) => Some(Breach::by(entry, rule.message)),
            Some(Finding::Unchecked(rule)) => Some(Breach::unchecked(entry, &rule.message)),
        })
    }

    /// Returns the rulebook of `version`, unless the reader has nothing to check in it.
    async fn rulebook_to_check(&self, version: &Version) -> Result<Option<Arc<Rulebook>>, Error> {
        let entry = &version.entry;
        let was_deleted = version.is_deletion() && entry.version > Some(1);
        if version.record.is_none() && !was_deleted {
            return Ok(None);
        }

        let block = block_of(entry).unwrap_or(FUTURE);
        let Some(rulebook) = self.governing(&entry.key, block).await? else {
            return Ok(None);
        };
        let space = rulebook.space_of(&entry.key).expect("it governs the key");

        if let Some(record) = &version.record {
            let mut private = space.groups.iter().flat_map(|group| &group.fields);
            if private.all(|name| record.hidden.get(name) == Some(&Hidden::NotParty)) {
                return Ok(None);
            }
        }
        Ok(Some(rulebook))
    }

    /// Returns the result for `entry`, if it needs no check.
    pub(super) fn known_dispute(&self, entry: &Entry, depth: usize) -> Option<Option<Dispute>> {
        let id = self.id_of(entry)?;
        let reader = &self.ledger.reader;
        let is_remembered = lock(&reader.sound_versions.0).contains(&id);
        let is_sound = is_remembered || reader.saved_sums.has_checked(entry);

        // The reader's list can start over at any time, but a result must stay for the opening.
        let mut known = lock(&self.verdicts.known);
        if is_sound {
            return Some(known.entry((id, depth)).or_default().clone());
        }
        known.get(&(id, depth)).cloned()
    }

    fn remember(&self, entry: &Entry, depth: usize, dispute: Option<&Dispute>) {
        let Some(id) = self.id_of(entry) else {
            return;
        };
        lock(&self.verdicts.known).insert((id.clone(), depth), dispute.cloned());

        let are_provisional = &self.verdicts.are_provisional;
        if dispute.is_some_and(|dispute| dispute.breach.is_unchecked) {
            are_provisional.store(true, Ordering::Relaxed);
        }
        if dispute.is_some() || depth < INPUT_DEPTH || are_provisional.load(Ordering::Relaxed) {
            return;
        }

        self.ledger.reader.sound_versions.add(&[id]);
    }

    /// Returns the versions that this opening has needed, and that the reader remembers as sound.
    pub(super) fn sound_versions(&self) -> Vec<VersionId> {
        let known = lock(&self.verdicts.known);
        let needed = BTreeSet::from_iter(known.keys().map(|(id, _)| id));
        let sound = lock(&self.ledger.reader.sound_versions.0);
        let needed = needed.into_iter().filter(|id| sound.contains(*id));
        needed.cloned().collect()
    }

    fn id_of(&self, entry: &Entry) -> Option<VersionId> {
        Some(VersionId {
            key: entry.key.to_vec(),
            number: entry.version?,
            time_us: entry.time_us,
            is_withholding: self.ledger.fetching == Fetching::Nothing,
        })
    }
}

/// Returns whether no rule of `space` that readers check compares a record with its old value.
fn has_no_memory(space: &Space) -> bool {
    space.change_rules.is_empty() && !space.has_private_change_rules()
}

/// Returns whether `version` is sound if it meets the rules, even if `old` was in breach.
fn is_fresh_start(space: &Space, version: &Version, old: &Seen) -> bool {
    let new = &version.seen;
    new.has_part_beyond(old)
        && (has_no_memory(space) || is_agreed(old, new, &version.entry.signers))
}

/// Returns what the rules of `version` see as `old`.
fn old_value(version: &Version, previous: Option<&Version>) -> Seen {
    let Some(previous) = previous else {
        return match version.entry.version {
            Some(1) => Seen::Absent,
            Some(_) | None => Seen::Lost(NOT_RETAINED),
        };
    };

    // A value from before the space had fields need not be a record.
    match previous.seen.json() {
        Some(json) if Object::parse(json).is_none() => Seen::Unknown,
        Some(_) | None => previous.seen.clone(),
    }
}

fn write_of<'a>(
    rulebook: &'a Rulebook,
    version: &'a Version,
    old: &'a Seen,
    depth: usize,
) -> Write<'a> {
    let (time_us, height) = block_of(&version.entry).unwrap_or(FUTURE);
    Write {
        rulebook,
        key: &version.entry.key,
        old,
        new: &version.seen,
        signers: &version.entry.signers,
        time_us,
        height,
        state: State::Written { depth },
    }
}

fn undecrypted_field(version: &Version) -> Option<&String> {
    let mut hidden = version.record.iter().flat_map(|record| &record.hidden);
    let (name, _) = hidden.find(|(_, reason)| **reason == Hidden::Unreadable)?;
    Some(name)
}
