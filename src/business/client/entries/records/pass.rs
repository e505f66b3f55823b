//! Checks the versions of a group in one pass, oldest first, and adds them to a running sum.
//!
//! The check of a version asks for the sum before its block, which the pass has just counted. The
//! checks therefore do not nest, however long the history is. A check waits only for an earlier
//! block or for a lower depth, so concurrent checks cannot wait for each other.
//!
//! Invariants:
//! - A record that a reader should see, but cannot, never counts as zero. Enforced by `amount_of`.
//! - Only what every later check would find too is remembered beyond an opening. Enforced by
//!   `count_block`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_engine_client::unstable::lock;
use consortium_rulebook::PrivateTotal;
use consortium_rulebook::unstable::{amounts_id, share_in};
use tokio::sync::OnceCell;

use super::breach::Dispute;
use super::catch_up::belongs_to;
use super::history::{History, TallyId, time_of};
use super::open::{Opening, stored_value};
use super::saved_sums::Base;
use super::seen::{NOT_RETAINED, Seen, UNCHECKED, loss_of};
use super::tally::{Amount, Doubt, Share, Step, Tally};
use super::versions::Version;
use crate::entries::listing::PAGE_ITEMS;
use crate::entries::reader::Fetching;
use crate::entries::{Entry, Error};

const MISFIT: &str = "an amount that is missing or does not fit its type, in a record of a total";

/// One opening's use of the history of a group.
pub(super) struct Visit {
    pub(super) history: Arc<Mutex<History>>,
    pub(super) base: Option<Arc<Base>>,
    /// Held while shares in the base are read, because all checks of a transaction need the same.
    pub(super) base_turn: tokio::sync::Mutex<()>,
    passes: Mutex<BTreeMap<TallyId, Pass>>,
    /// The positions of the versions whose parts and inputs have been read ahead.
    fetched: tokio::sync::Mutex<Option<Range<usize>>>,
}

#[derive(Clone)]
struct Pass {
    tally: Arc<Mutex<Tally>>,
    /// Whether the tally is a copy that ends with the opening.
    is_provisional: bool,
    /// The position of the block that is to be counted next.
    position: usize,
    /// Lets concurrent checks wait for that block, instead of repeating its requests.
    is_counted: Arc<OnceCell<bool>>,
}

impl Visit {
    pub(super) fn of(history: Arc<Mutex<History>>) -> Arc<Self> {
        let base = lock(&history).base();
        Arc::new(Self {
            history,
            base,
            base_turn: tokio::sync::Mutex::default(),
            passes: Mutex::default(),
            fetched: tokio::sync::Mutex::default(),
        })
    }

    /// Returns the present state of a pass, unless it would need the versions before the base.
    fn pass(&self, id: &TallyId) -> Option<Pass> {
        let mut passes = lock(&self.passes);
        if !passes.contains_key(id) {
            let pass = Pass {
                tally: lock(&self.history).tally(id)?,
                is_provisional: false,
                position: 0,
                is_counted: Arc::default(),
            };
            passes.insert(id.clone(), pass);
        }

        let pass = passes.get_mut(id)?;
        let position = lock(&pass.tally).counted();
        if pass.position != position {
            pass.position = position;
            pass.is_counted = Arc::default();
        }
        Some(pass.clone())
    }

    fn count(&self, id: &TallyId, step: Step, is_lasting: bool) {
        let mut passes = lock(&self.passes);
        let pass = passes.get_mut(id).expect("the pass must have begun");
        if !is_lasting && !pass.is_provisional {
            let copy = lock(&pass.tally).clone();
            pass.tally = Arc::new(Mutex::new(copy));
            pass.is_provisional = true;
        }
        lock(&pass.tally).count(step);
    }

    /// Returns the sum that a pass has counted for this time, if it may be saved.
    pub(super) fn lasting_sum(&self, id: &TallyId, time_us: u64) -> Option<i128> {
        let pass = self.pass(id).filter(|pass| !pass.is_provisional)?;
        lock(&pass.tally).undoubted_sum(time_us)
    }
}

/// Returns what the `record` at `key` adds to `total`.
pub(super) fn amount_of(total: &PrivateTotal<'_>, key: &[u8], record: &Seen) -> Amount {
    let (json, hidden) = match record {
        Seen::Value { json, hidden, .. } => (json, hidden),
        Seen::Absent => return Ok(0),
        Seen::Unknown | Seen::Lost(_) | Seen::Disputed(_) => return Err(record.clone()),
    };
    if !belongs_to(total, key, Some(json)) {
        return Ok(0);
    }

    let declared = total.declared;
    if let Some(reason) = declared.inputs.iter().find_map(|name| hidden.get(name)) {
        return Err(loss_of(*reason).map_or(Seen::Unknown, Seen::Lost));
    }
    share_in(declared, key, json).ok_or(Seen::Lost(MISFIT))
}

fn share_of(total: &PrivateTotal<'_>, version: &Version, dispute: Option<&Dispute>) -> Share {
    let key = &version.entry.key;
    let doubt = match (amount_of(total, key, &version.seen), dispute) {
        (Ok(units), None) => return Share::Sound(units),
        (unknown, None) => Doubt {
            used: unknown.clone(),
            checked: unknown.clone(),
            corrected: unknown,
        },
        (own, Some(dispute)) if dispute.breach.is_unchecked => Doubt {
            used: Err(Seen::Lost(UNCHECKED)),
            checked: Err(Seen::Lost(UNCHECKED)),
            corrected: own,
        },
        (_, Some(dispute)) => {
            let last_sound = amount_of(total, key, &dispute.last_sound);
            Doubt {
                used: Err(Seen::Disputed(key.clone())),
                checked: last_sound.clone(),
                corrected: last_sound,
            }
        }
    };
    Share::Doubtful(Arc::new(doubt))
}

impl Opening {
    pub(super) fn tally_id(&self, total: &PrivateTotal<'_>, depth: Option<usize>) -> TallyId {
        TallyId {
            total: amounts_id(total.declared),
            depth,
            is_withholding: self.ledger.fetching == Fetching::Nothing,
        }
    }

    /// Returns the tally with this `id`, once it has counted all versions up to this time. Returns
    /// `None` if that needs the versions before the base of `visit`.
    #[crate::compiled_once]
    pub(super) async fn tally(
        &self,
        total: &PrivateTotal<'_>,
        visit: &Visit,
        id: &TallyId,
        time_us: u64,
    ) -> Result<Option<Arc<Mutex<Tally>>>, Error> {
        if let Some(base) = &visit.base
            && time_us < base.time_us
        {
            return Ok(None);
        }

        let end = lock(&visit.history).position(time_us);
        while let Some(pass) = visit.pass(id) {
            if pass.position >= end {
                return Ok(Some(pass.tally));
            }
            self.read_writes_ahead(visit, pass.position..end).await?;

            let count = self.count_block(total, visit, id, &pass);
            if !*pass.is_counted.get_or_try_init(|| count).await? {
                break;
            }
        }
        Ok(None)
    }

    /// Returns what the record at `key` has added to the sum in `base`, if that can still be read.
    pub(super) async fn share_in_base(
        &self,
        total: &PrivateTotal<'_>,
        base: &Base,
        key: &Bytes,
    ) -> Result<Option<i128>, Error> {
        let version = self.input_version(key, Some(base.time_us)).await?;
        Ok(amount_of(total, key, &version.seen).ok())
    }

    /// Checks and counts the next block of `pass`. Returns whether it could do without the versions
    /// before the base.
    #[crate::compiled_once]
    async fn count_block(
        &self,
        total: &PrivateTotal<'_>,
        visit: &Visit,
        id: &TallyId,
        pass: &Pass,
    ) -> Result<bool, Error> {
        let writes = lock(&visit.history).block_from(pass.position);
        let mut step = Step {
            from: pass.position,
            time_us: time_of(&writes[0]),
            shares: Vec::new(),
            inherited: 0,
        };

        let mut is_lasting = true;
        let mut keys = BTreeSet::new();
        for entry in writes {
            let key = entry.key.clone();
            let is_first = keys.insert(key.clone()) && !lock(&pass.tally).has(&key, u64::MAX);
            if let Some(base) = &visit.base
                && is_first
                && entry.version != Some(1)
            {
                let Some(units) = self.share_in_base(total, base, &key).await? else {
                    return Ok(false);
                };
                step.inherited += units;
            }

            let version = self.open_version(Arc::unwrap_or_clone(entry)).await?;
            let mut dispute = None;
            if let Some(depth) = id.depth
                && version.record.is_some()
                && belongs_to(total, &key, version.seen.json())
            {
                dispute = self.dispute_of(&version, depth).await?;
            }

            is_lasting &= self.is_lasting(total, &key, &version.seen).await;
            if let Some(dispute) = &dispute {
                is_lasting &= self.is_lasting(total, &key, &dispute.last_sound).await;
            }
            let share = share_of(total, &version, dispute.as_ref());
            step.shares.push((key, share));
        }

        visit.count(id, step, is_lasting && !self.verdicts.are_provisional());
        Ok(true)
    }

    /// Returns whether a later read would find the same amount in `record`. It must not remember
    /// one that can be erased, nor the lack of one that may still arrive.
    pub(super) async fn is_lasting(
        &self,
        total: &PrivateTotal<'_>,
        key: &Bytes,
        record: &Seen,
    ) -> bool {
        for name in &total.declared.inputs {
            if let Some(part) = record.part_of(name)
                && part.space.is_erasable
            {
                return false;
            }
        }

        match amount_of(total, key, record) {
            Ok(_) | Err(Seen::Lost(MISFIT | NOT_RETAINED)) => true,
            Err(Seen::Unknown) => self.ledger.own_company().await.is_some(),
            Err(_) => false,
        }
    }

    /// Reads the parts and the inputs of the versions at `positions`, with few requests.
    pub(super) async fn read_writes_ahead(
        &self,
        visit: &Visit,
        positions: Range<usize>,
    ) -> Result<(), Error> {
        let mut fetched = visit.fetched.lock().await;
        let mut all = positions.clone();
        if let Some(earlier) = &*fetched {
            all = all.start.min(earlier.start)..all.end.max(earlier.end);
            if all == *earlier {
                return Ok(());
            }
        }

        // Parts and inputs lie in the order of their keys, and not in that of their times.
        let mut writes = lock(&visit.history).writes(positions);
        writes.sort_by(|one, other| one.key.cmp(&other.key));
        for page in writes.chunks(PAGE_ITEMS.into()) {
            let mut entries: Vec<&Entry> = Vec::new();
            let mut values = Vec::new();
            for entry in page {
                self.versions.supply(entry);
                entries.push(entry);
                values.extend(stored_value(entry).map(|value| (&entry.key, value)));
            }
            self.read_ahead(&values).await?;
            self.read_inputs_ahead(&entries).await;
        }

        *fetched = Some(all);
        Ok(())
    }
}
