//! The context in which one operation executes, with the checks and charges that all features
//! share.
//!
//! Each feature adds its operations to [`Step`] as methods. All checks of an operation happen
//! before its first change, so a rejected operation changes nothing.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::read::cursor_over;
use consortium_application::{Block, Outcome, Signer, Signers};
use consortium_blocks::Feature;
use consortium_blocks::quota::Resource;
use consortium_crypto::{Digest, Domain};

use super::budget::Meter;
use crate::encoding::closing::{Phase, marker};
use crate::encoding::code::{Code, closed, refused};
use crate::encoding::paid::{Paid, Stamp};
use crate::encoding::rows::{self, APPROVALS, Head};
use crate::encoding::space::Space;
use crate::encoding::table_keys::{is_private_table, is_reserved};
use crate::state::counters::{class_refund, key_charge, version_charge};
use crate::state::draft::{Draft, versions_to_drop};
use crate::state::removals::{Kind, Removals};
use crate::state::spaces::Spaces;

/// The context in which one operation executes.
pub(crate) struct Step<'a, 'b> {
    pub(crate) draft: &'a mut Draft,
    pub(crate) spaces: &'a mut Spaces,
    pub(crate) removals: &'a mut Removals,
    pub(crate) meter: Meter<'a, 'b>,
    pub(crate) block: &'a Block<'a>,
    pub(crate) signer: &'a Signer,
    /// The parties that have accepted, while an agreement executes. `signer` is then its proposer.
    /// While a rulebook changes a space, they are the other joint owners.
    pub(crate) cosigners: &'a [Signer],
    pub(crate) signers: &'a Signers,
    /// A cache of the values that this block's read operations have returned. A value is removed
    /// from the cache when its key changes.
    pub(crate) returned: &'a mut BTreeMap<Vec<u8>, Bytes>,
    /// Receives the key whose check rejects a transaction. Only a dry run reports it.
    pub(crate) failed_key: &'a mut Option<Bytes>,
}

/// The room that one operation needs. Deletions need none, so that they always work.
#[derive(Clone, Copy, Default)]
pub(crate) struct Growth {
    pub(crate) key_bytes: u64,
    pub(crate) stored_bytes: u64,
}

impl Growth {
    /// Adds the change of `key` from `head` to `new`, which `account` makes.
    pub(crate) fn add(
        &mut self,
        draft: &Draft,
        account: &str,
        key: &[u8],
        head: &Option<Head>,
        new: Option<&[u8]>,
    ) {
        if new.is_none() {
            return;
        }

        let refund = draft.declared_class_of(new).map_or(0, class_refund);
        self.stored_bytes += version_charge(key, new) - refund;

        let is_own = |head: &Head| head.version.value.is_some() && head.version.is_by(account);
        if !head.as_ref().is_some_and(is_own) {
            self.key_bytes += key_charge(key);
        }
    }
}

impl Step<'_, '_> {
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.signers.rules().has(feature)
    }

    /// Returns whether `key` belongs to a shared table, which only transactions may write.
    pub(crate) fn is_table_key(&self, key: &[u8]) -> bool {
        key.first() == Some(&b'_')
            && (is_reserved(key) || self.has(Feature::ConfidentialSpaces) && is_private_table(key))
    }

    /// Counts reading `row`, and also changing it if `is_written` is set.
    pub(crate) fn touch(&mut self, row: &[u8], is_written: bool) -> Result<(), Outcome> {
        self.meter.touch(self.draft, row, is_written)
    }

    /// Returns the newest version of `key`, after counting the work of reading or changing it.
    ///
    /// A frozen key can be read until the members agree to drop it. An owner alone could otherwise
    /// block all writes whose rules read its keys.
    pub(crate) fn head(&mut self, key: &[u8], is_written: bool) -> Result<Option<Head>, Outcome> {
        let frozen = self.spaces.closings.of(key);
        if let Some((prefix, phase)) = frozen
            && (is_written || phase >= Phase::Dropping)
        {
            return Err(closed(prefix));
        }
        let is_frozen = frozen.is_some();
        self.check_complete(key)?;

        // A closing's marker is not a version, so it must not satisfy a condition on one.
        let head = self.metered_head(key, is_written)?;
        Ok(head.filter(|head| !is_frozen || *head != marker()))
    }

    /// Like [`Step::head`], without asking whether an operation may use the key.
    pub(super) fn metered_head(
        &mut self,
        key: &[u8],
        is_written: bool,
    ) -> Result<Option<Head>, Outcome> {
        let drops_oldest =
            |key: &[u8], head: &Head| versions_to_drop(head, self.spaces.of(key)) > 0;
        let meter = &mut self.meter;
        let applications = self.draft.applications;
        self.draft
            .metered_head(key, &drops_oldest, |place, buffered| {
                meter.touch_at(applications, place, buffered, is_written)
            })
    }

    /// Takes the room that `growth` needs. This must be the last check of an operation.
    pub(crate) fn take_room(&mut self, growth: Growth) -> Result<(), Outcome> {
        if *self.signer == Signer::Vote {
            return Ok(());
        }
        let Some(budget) = &mut self.meter.budget else {
            return Ok(());
        };

        let used = &self.draft.counters;
        let needs = [
            (Resource::KeyBytes, &used.key_bytes, growth.key_bytes),
            (
                Resource::StoredBytes,
                &used.stored_bytes,
                growth.stored_bytes,
            ),
        ];
        budget.take(self.signer.account(), needs)
    }

    pub(crate) fn stamp(&self) -> Stamp {
        Stamp::new(self.block, self.signer)
    }

    /// Counts the work of writing `rows`, and returns how much more the signer's account will pay.
    pub(crate) fn paid_growth(&mut self, rows: &[Paid]) -> Result<u64, Outcome> {
        self.meter.keys(rows.len())?;

        let is_own = |paid: &Paid| paid.account == self.signer.account();
        let mut added: u64 = 0;
        let mut refunded = 0;
        for paid in rows {
            self.meter.touch(self.draft, &paid.row, true)?;
            added += if is_own(paid) { paid.amount } else { 0 };
            let old = self.draft.paid(&paid.row).filter(is_own);
            refunded += old.map_or(0, |old| old.amount);
        }

        Ok(added.saturating_sub(refunded))
    }

    /// Takes the room that `rows` need. This must be the last check of an operation.
    pub(crate) fn take_paid(&mut self, rows: &[Paid]) -> Result<(), Outcome> {
        let growth = self.paid_growth(rows)?;
        let need = (
            Resource::StoredBytes,
            &self.draft.counters.stored_bytes,
            growth,
        );
        match self.meter.budget.as_mut() {
            Some(budget) if *self.signer != Signer::Vote => {
                budget.take(self.signer.account(), [need])
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Writes `rows`, and updates what is derived from them in memory.
    pub(crate) fn store_paid(&mut self, rows: Vec<Paid>) {
        for paid in rows {
            self.draft.set_paid(&paid);
            let loaded = self.spaces.load_paid(&paid);
            loaded.expect("a row that was just encoded must decode");
        }
    }

    /// Checks that neither the signer's account nor `space` is being removed.
    pub(crate) fn check_not_removed(&self, space: Option<&Space>) -> Result<(), Outcome> {
        if let Some(space) = space
            && self.removals.has(Kind::Space, &space.prefix)
        {
            return Err(space.refused(Code::Fixed, "it is being removed"));
        }

        let account = self.signer.account().as_bytes();
        if *self.signer != Signer::Vote && self.removals.has(Kind::Account, account) {
            let why = "the signer's entries are being removed by vote: wait until that has ended";
            return Err(refused(Code::Reserved, why));
        }

        Ok(())
    }

    /// Records that a joint owner asks for `operation`, in place of its earlier request. Returns
    /// the operation's result if other owners have not asked for the same operation yet.
    pub(crate) fn wait_for_owners(&mut self, space: &Space, operation: &[u8]) -> Option<Bytes> {
        if !space.owner.is_joint() {
            return None;
        }
        let member = self.signer.member()?;

        let row = rows::row(APPROVALS, &space.prefix);
        let wanted = Digest::of(Domain::Operation, operation);

        // The row has one digest for each owner, in the order of the owners' names.
        let stored = self.draft.row(&row).unwrap_or_default();
        let mut cursor = cursor_over(&stored);
        let requests = std::iter::repeat_with(|| cursor.array().map_or(Digest::ZERO, Digest));
        let mut requests: BTreeMap<&str, Digest> = space.owner.accounts().zip(requests).collect();

        requests.insert(member, wanted);
        for cosigner in self.cosigners {
            requests.insert(cosigner.account(), wanted);
        }

        let missing = requests.iter().filter(|(_, request)| **request != wanted);
        let missing: Vec<&str> = missing.map(|(owner, _)| *owner).collect();
        if missing.is_empty() {
            return None;
        }

        let body: Vec<u8> = requests.values().flat_map(|request| request.0).collect();
        self.draft.set(row, Some(body.into()));
        Some(format!("waiting for {}", missing.join(",")).into())
    }
}
