//! Saves the running sums of large groups in a writer's keystore, so that a later process, such as
//! the next command, checks only the versions that have been written since.
//!
//! The file is encrypted. It has only what this key has checked itself, and no erasable amount. It
//! is a cache: if it is missing, damaged or cannot answer a question, the group is checked from its
//! start.
//!
//! Invariants:
//! - All versions up to the time of a base are sound. Enforced by `base_of`.
//! - A saved sum hides no later write or breach. Tested by
//!   `a_write_costs_the_same_however_many_records_its_total_has`.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_confidential::{open_own_file, seal_own_file};
use consortium_engine_client::unstable::{lock, random_bytes};
use consortium_records::unstable::{Measure, Total};
use consortium_rulebook::{PrivateTotal, Rulebook};
use consortium_util::fs::{FileMode, write_then_rename};
use serde::{Deserialize, Serialize};

use super::breach::{INPUT_DEPTH, VersionId};
use super::catch_up::Counter;
use super::history::{GroupId, History, Mark};
use super::open::{Opening, stored_value};
use super::pass::Visit;
use super::rules::Pending;
use crate::entries::{Entry, Error};

const DIRECTORY: &str = "totals";
/// The number of versions from which a group takes longer to check than the file takes to write.
const SAVED_VERSIONS_MIN: usize = 64;
/// The most groups in the file. The smallest are dropped first.
const BASES_MAX: usize = 256;
/// The most sound versions of other records in the file.
const INPUTS_MAX: usize = 1024;
/// The most hints of each group in the file.
const HINTS_MAX: usize = 16;

/// The sums of one group at a time up to which all its versions are sound.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Base {
    counter_key: Vec<u8>,
    prefix: Vec<u8>,
    reference: String,
    group: Vec<u8>,
    pub(super) time_us: u64,
    pub(super) versions: usize,
    pub(super) mark: Mark,
    /// The sums by the `total` of their tallies' ids.
    pub(super) sums: BTreeMap<String, i128>,
    /// The keys at which the next versions are most likely.
    hints: Vec<Vec<u8>>,
}

#[derive(Default, Serialize, Deserialize)]
struct File {
    bases: Vec<Base>,
    /// The records that the rules have read, such as an order with a limit. Checking one again
    /// would need the sum at the time of its write.
    inputs: Vec<VersionId>,
}

/// A reader's copy of its file.
#[derive(Default)]
pub(crate) struct SavedSums(Mutex<Saved>);

#[derive(Default)]
struct Saved {
    file: File,
    is_loaded: bool,
    is_written: bool,
}

impl Base {
    fn id(&self) -> GroupId {
        (self.counter_key.clone().into(), self.prefix.clone().into())
    }

    /// Returns whether the stored version `entry` is one of those that it stands for.
    fn includes(&self, entry: &Entry) -> bool {
        let is_earlier = entry.time_us.is_some_and(|time_us| time_us <= self.time_us);
        if !is_earlier || !entry.key.starts_with(&self.prefix) {
            return false;
        }

        let counter = Total {
            source: self.prefix.clone().into(),
            measure: Measure::Writes {
                reference: self.reference.clone(),
            },
        };
        let found = stored_value(entry).and_then(|json| counter.contribution(&entry.key, json));
        found.is_some_and(|(group, _)| group == self.group)
    }
}

impl SavedSums {
    /// Returns whether the stored version `entry` was found sound when a sum was saved.
    pub(super) fn has_checked(&self, entry: &Entry) -> bool {
        let saved = lock(&self.0);
        saved.file.bases.iter().any(|base| base.includes(entry))
    }

    /// Returns whether a group with this number of `versions` is a reason to write the file. A
    /// process that keeps running writes it only now and then.
    fn is_due(&self, id: &GroupId, versions: usize) -> bool {
        let saved = lock(&self.0);
        let mut bases = saved.file.bases.iter();
        let base = bases.find(|base| base.counter_key == id.0 && saved.is_written);
        versions >= base.map_or(0, |base| base.versions) + SAVED_VERSIONS_MIN
    }

    /// Notes that `keys` are about to be written, and returns whether a later process should learn
    /// that. A write of an old record need not read the total, but the next write must find it.
    fn expect_writes<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) -> bool {
        let mut saved = lock(&self.0);
        let mut is_saved = false;
        for key in keys {
            for base in &mut saved.file.bases {
                if key.starts_with(&base.prefix) {
                    base.hints.insert(0, key.to_vec());
                    base.hints.truncate(HINTS_MAX);
                    is_saved = true;
                }
            }
        }
        is_saved && !saved.is_written
    }

    /// Adds `bases` and the sound `inputs`, and returns the new text of the file.
    fn add(&self, bases: Vec<Base>, mut inputs: Vec<VersionId>) -> Vec<u8> {
        let mut saved = lock(&self.0);
        saved.is_written = true;
        let file = &mut saved.file;

        for base in bases {
            inputs.retain(|input| !input.key.starts_with(&base.prefix));
            file.bases.retain(|old| old.counter_key != base.counter_key);
            file.bases.push(base);
        }
        file.bases.sort_by_key(|base| base.versions);
        file.bases
            .drain(..file.bases.len().saturating_sub(BASES_MAX));

        inputs.truncate(INPUTS_MAX);
        file.inputs.retain(|old| !inputs.contains(old));
        inputs.append(&mut file.inputs);
        inputs.truncate(INPUTS_MAX);
        file.inputs = inputs;

        serde_json::to_vec(file).expect("sums must serialize to JSON")
    }
}

/// Returns the private totals of `rulebook` over the group with this counter.
fn totals_over<'a>(rulebook: &'a Rulebook, counter_key: &[u8]) -> Vec<PrivateTotal<'a>> {
    let mut totals = Vec::new();
    for declared in rulebook.totals() {
        if declared.is_private
            && let Some(group) =
                counter_key.strip_prefix(declared.counter().key_prefix().as_bytes())
        {
            let key = [declared.total.key_prefix().as_bytes(), group].concat();
            totals.extend(rulebook.private_total(&key));
        }
    }
    totals
}

fn has_private_total(rulebook: &Rulebook) -> bool {
    let mut totals = rulebook.totals();
    totals.any(|total| total.is_private)
}

impl Opening {
    fn sums_path(&self) -> Option<PathBuf> {
        let reader = &self.ledger.reader;
        let name = hex::encode(reader.secret.as_ref()?.public().as_bytes());
        let keystore = self.ledger.writer().ok()?.keystore().ok()?;
        let directory = keystore.directory(DIRECTORY, reader.trust().chain());
        Some(directory.ok()?.join(name))
    }

    fn read_sums(&self) -> Option<File> {
        let seed = self.ledger.reader.secret.as_ref()?.seed();
        let text = open_own_file(seed, &fs::read(self.sums_path()?).ok()?)?;
        serde_json::from_slice(&text).ok()
    }

    /// Takes over what an earlier process has saved, before the first write under `rulebook`.
    pub(super) fn load_sums(&self, rulebook: &Rulebook) {
        let reader = &self.ledger.reader;
        let mut saved = lock(&reader.saved_sums.0);
        if saved.is_loaded || !has_private_total(rulebook) {
            return;
        }
        saved.is_loaded = true;

        saved.file = self.read_sums().unwrap_or_default();

        reader.sound_versions.add(&saved.file.inputs);
        for base in &saved.file.bases {
            let hints = Vec::from_iter(base.hints.iter().cloned().map(Bytes::from));
            reader.histories.expect_writes(hints.iter());
            if reader.histories.get(&base.id()).is_none() {
                let history = History::after(Arc::new(base.clone()));
                reader
                    .histories
                    .keep(base.id(), &Arc::new(Mutex::new(history)));
            }
        }
    }

    /// Remembers what the check of `pending` has found, for the next write.
    #[crate::compiled_once]
    pub(super) async fn save_sums(&self, pending: &Pending<'_>) {
        let reader = &self.ledger.reader;
        if !has_private_total(pending.rulebook) {
            return;
        }
        reader.histories.expect_writes(pending.changes.keys());
        let has_new_hints = reader.saved_sums.expect_writes(pending.changes.keys());

        let bases = self.new_bases(pending.rulebook).await;
        if bases.is_empty() && !has_new_hints {
            return;
        }

        // Several processes can write at once, so each needs a draft of its own. A failure only
        // makes the next process slower.
        let text = reader.saved_sums.add(bases, self.sound_versions());
        if let Some(secret) = &reader.secret
            && let Some(path) = self.sums_path()
            && let Ok(salt) = random_bytes::<32>()
        {
            let file = seal_own_file(secret.seed(), &salt, text);
            let draft = path.with_extension(format!("{}.draft", hex::encode(&salt[..8])));
            write_then_rename(&draft, &path, &file, FileMode::OwnerOnly).ok();
        }
    }

    /// Returns the bases of the groups that this opening has read, if one is worth saving. The
    /// small groups are saved too, because their checks would need the large one's past.
    async fn new_bases(&self, rulebook: &Rulebook) -> Vec<Base> {
        let groups = self.groups.present().await;
        let is_due = groups.iter().any(|(id, visit, counter)| {
            let versions = lock(&visit.history).count(counter.time_us);
            self.ledger.reader.saved_sums.is_due(id, versions)
        });
        if !is_due || self.verdicts.are_provisional() {
            return Vec::new();
        }

        let mut bases = Vec::new();
        for (id, visit, counter) in groups {
            let totals = totals_over(rulebook, &id.0);
            if let Ok(Some(base)) = self.base_of(&totals, &visit, counter).await {
                bases.push(base);
            }
        }
        if bases.iter().all(|base| base.versions < SAVED_VERSIONS_MIN) {
            bases.clear();
        }
        bases
    }

    /// Returns the sums of the `totals` over one group in the state of `counter`, unless one of its
    /// versions has ever been in doubt.
    async fn base_of(
        &self,
        totals: &[PrivateTotal<'_>],
        visit: &Visit,
        counter: Counter,
    ) -> Result<Option<Base>, Error> {
        let time_us = counter.time_us;
        let mut sums = BTreeMap::new();
        for total in totals {
            let id = self.tally_id(total, Some(INPUT_DEPTH));
            if self.tally(total, visit, &id, time_us).await?.is_some()
                && let Some(sum) = visit.lasting_sum(&id, time_us)
            {
                sums.insert(id.total, sum);
            }
        }

        let Some(total) = totals.first() else {
            return Ok(None);
        };
        if sums.is_empty() {
            return Ok(None);
        }
        let Some(mark) = self.mark(total, &visit.history, counter).await? else {
            return Ok(None);
        };

        let mut hints = self.ledger.reader.histories.hints(&total.prefix);
        hints.truncate(HINTS_MAX - 1);
        let mut history = lock(&visit.history);
        history.mark = Some(mark);
        hints.extend(history.last_key());
        Ok(Some(Base {
            counter_key: total.counter_key.to_vec(),
            prefix: total.prefix.to_vec(),
            reference: total.declared.reference.clone(),
            group: total.group.to_vec(),
            time_us,
            versions: history.count(time_us),
            mark,
            sums,
            hints: hints.into_iter().map(Vec::from).collect(),
        }))
    }
}
