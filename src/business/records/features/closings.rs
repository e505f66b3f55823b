//! Executes the operations that close a prefix and confirm a closing, and erases frozen keys.
//!
//! Closing is how a full account gets room, so neither operation needs any. Instead, an account can
//! have only a few unfinished closings, and finishing one takes the other members' consent. The
//! texts are part of certified results, so they must not change.

use bytes::Bytes;
use consortium_application::kv::{self, outcome};
use consortium_application::{Outcome, Signer};
use consortium_blocks::Feature;
use consortium_crypto::Digest;

use super::step::Step;
use crate::encoding::closing::{CONFIRMATIONS_MAX, Closing, Confirmation, Erasure, Phase, marker};
use crate::encoding::code::{Code, closed, refused};
use crate::encoding::paid::Paid;
use crate::encoding::rows::{
    self, APPROVALS, CLOSING, EARLIER, ENTRY, ERASURE, Head, RESUMABLE, WRITE_TIME,
};
use crate::encoding::space::Space;
use crate::state::removals::Kind;

/// The maximum number of unfinished closings of one account. It allows several closings a day while
/// each waits for an absent member.
const UNFINISHED_MAX: usize = 64;
/// The maximum number of closings of one account, which is one a day for 179 years.
const CLOSINGS_MAX: u64 = 65_536;

impl Step<'_, '_> {
    /// Freezes `prefix`, unless other owners or writers must agree first. `operation` is the
    /// encoded operation, on which joint owners must agree.
    pub(crate) fn close(&mut self, prefix: Bytes, operation: &[u8]) -> Result<Bytes, Outcome> {
        if self.has(Feature::ExactClosings) {
            return self.request_closing(prefix);
        }

        let is_vote = *self.signer == Signer::Vote;
        let request = self.spaces.requests.at(&prefix).cloned();
        let mut agreed = match request {
            Some(request) if is_vote => request.agreed,
            Some(request) => return self.close_again(request),
            None => Vec::new(),
        };

        let space = self.owned_space_around(&prefix)?.clone();
        let account = self.signer.member().unwrap_or(self.spaces.payer(&space));
        let closing = Closing::new(prefix, self.stamp(), account);
        let head = self.check_closable(&space, &closing)?;
        if !is_vote {
            self.check_not_requested(&closing.prefix)?;
        }

        if let Some(waiting) = self.wait_for_owners(&space, operation) {
            return Ok(waiting);
        }

        // Every joint owner has now asked, and the earlier ones should not have to come back.
        if space.owner.is_joint() && !is_vote && self.has(Feature::Editions) {
            agreed = self.members_of(&space.owner);
        }
        let waiting = self.wait_for_writers(&space, &closing, &agreed)?;

        if space.owner.is_joint() {
            self.draft.set(rows::row(APPROVALS, &space.prefix), None);
        }
        if let Some(waiting) = waiting {
            return Ok(waiting);
        }

        self.freeze(&space, closing, head, agreed);
        Ok(Bytes::new())
    }

    /// Returns the space that contains `prefix`, if the signer may act as its owner.
    pub(crate) fn owned_space_around(&self, prefix: &[u8]) -> Result<&Space, Outcome> {
        let none = || refused(Code::NoSpace, "no space contains this prefix");
        let around = self.spaces.of(prefix).ok_or_else(none)?;
        self.spaces.owned(&around.prefix, self.signer)
    }

    /// Returns the signer's name if it is the identity key of a voting member.
    pub(crate) fn voting_member(&self) -> Option<String> {
        let member = self.signer.member()?;
        let is_identity = matches!(self.signer, Signer::Member { .. });
        (is_identity && self.signers.is_member(member)).then(|| member.to_owned())
    }

    /// Checks that `closing` can begin now, and counts the work of that. Returns the entry of the
    /// key that equals its prefix.
    pub(crate) fn check_closable(
        &mut self,
        space: &Space,
        closing: &Closing,
    ) -> Result<Option<Head>, Outcome> {
        if self.is_table_key(&closing.prefix) {
            return Err(space.refused(Code::Reserved, "a shared table cannot be closed"));
        }
        self.check_parts_closable(&closing.prefix)?;
        if let Some(other) = self.spaces.closings.overlapping(&closing.prefix) {
            return Err(closed(other));
        }
        self.check_not_removed(Some(space))?;
        if self.removals.has(Kind::Trim, &space.prefix) {
            let why = "its history is being shortened: wait until that has ended";
            return Err(space.refused(Code::Reserved, why));
        }

        self.check_member_count()?;
        self.check_closing_limits(&closing.account)?;

        let head = self.head(&closing.prefix, true)?;
        self.touch(&closing.row(), true)?;
        self.touch(&[EARLIER], true)?;
        Ok(head)
    }

    /// Begins a `closing` that has been checked, in place of the requests that it overlaps. The
    /// members that have `agreed` to its request need not confirm it.
    pub(crate) fn freeze(
        &mut self,
        space: &Space,
        mut closing: Closing,
        head: Option<Head>,
        agreed: Vec<String>,
    ) {
        closing.is_forgettable = space.rules.is_forgettable;
        let confirmations = agreed.into_iter().map(|member| Confirmation {
            member,
            time_us: self.block.timestamp_us,
            location: None,
        });
        closing.confirmations = confirmations.collect();

        let requests = &mut self.spaces.requests;
        requests.remove_overlapping(self.draft, &closing.prefix);

        // The search for old deletion markers would skip the frozen keys.
        if self.has(Feature::AgreedClosings) && !self.removals.has(Kind::Trim, &[]) {
            let row = rows::row_under(RESUMABLE, &closing.prefix);
            self.draft.set(row, Some(Bytes::new()));
        }

        // A scan reads one row beyond its end, and that row must not be a dropped one.
        self.draft
            .set(Bytes::from_static(&[EARLIER]), Some(Bytes::new()));
        match head {
            Some(head) => closing.has_due_rows = head.is_due,
            None => self.draft.set_head(&closing.prefix, &marker()),
        }

        self.spaces.closings.store(self.draft, closing);
    }

    /// Checks that the confirmations of all members would fit into one row.
    pub(crate) fn check_member_count(&self) -> Result<(), Outcome> {
        if self.signers.members().len() <= CONFIRMATIONS_MAX {
            return Ok(());
        }

        let why = format!("closing needs a ledger with at most {CONFIRMATIONS_MAX} voting members");
        Err(outcome(kv::Code::Full, why.into()))
    }

    fn check_closing_limits(&self, account: &str) -> Result<(), Outcome> {
        let closings = &self.spaces.closings;
        let unfinished = closings.unfinished().values();
        let own_unfinished = unfinished.filter(|closing| closing.account == account);

        let why = if own_unfinished.count() >= UNFINISHED_MAX {
            format!(
                "{account} has {UNFINISHED_MAX} unfinished closings: ask the members to confirm \
                 them"
            )
        } else if closings.count_of(account) >= CLOSINGS_MAX {
            format!("{account} has {CLOSINGS_MAX} closings: hand the space to another member")
        } else {
            return Ok(());
        };

        Err(outcome(kv::Code::Full, why.into()))
    }

    /// Records that the signer agrees to a closing, in place of its earlier confirmation.
    pub(crate) fn confirm_closing(
        &mut self,
        prefix: &[u8],
        content: Digest,
        location: Option<String>,
    ) -> Result<(), Outcome> {
        let Some(member) = self.voting_member() else {
            let why = "only a voting member's identity key can confirm a closing";
            return Err(refused(Code::Denied, why));
        };

        self.touch(&rows::row(CLOSING, prefix), true)?;
        let none = || refused(Code::NoSpace, "no closing has this prefix");
        let closing = self.draft.closing(prefix).ok_or_else(none)?;
        if closing.content != Some(content) {
            let why = "the closing has another content digest, or is still being sealed";
            return Err(refused(Code::Unmet, why));
        }

        // Old followers reload after each successful operation that they do not know.
        let is_same =
            |earlier: &Confirmation| earlier.member == member && earlier.location == location;
        if closing.confirmations.iter().any(is_same) {
            let why = "this member has already confirmed the closing in the same way";
            return Err(refused(Code::Closed, why));
        }

        self.store_confirmation(closing, &member, location)
    }

    /// Stores `closing` with a confirmation of `member`, in place of its earlier one.
    pub(crate) fn store_confirmation(
        &mut self,
        mut closing: Closing,
        member: &str,
        location: Option<String>,
    ) -> Result<(), Outcome> {
        let all = &mut closing.confirmations;
        all.retain(|earlier| earlier.member != member);
        if all.len() >= CONFIRMATIONS_MAX {
            all.retain(|earlier| self.signers.is_member(&earlier.member));
        }
        if all.len() >= CONFIRMATIONS_MAX {
            let why = format!("a closing can have at most {CONFIRMATIONS_MAX} confirmations");
            return Err(outcome(kv::Code::Full, why.into()));
        }

        let confirmation = Confirmation {
            member: member.to_owned(),
            time_us: self.block.timestamp_us,
            location,
        };
        let index = all.partition_point(|other| other.member.as_str() < member);
        all.insert(index, confirmation);
        self.spaces.closings.store(self.draft, closing);
        Ok(())
    }

    /// Records that the values of `key` are erased. The key is frozen by the closing of `prefix`,
    /// so its own rows cannot change, and its values are charged until they are dropped.
    pub(crate) fn forget_frozen(&mut self, key: &[u8], prefix: &[u8]) -> Result<(), Outcome> {
        self.touch(&rows::row(CLOSING, prefix), false)?;
        let closing = self.draft.closing(prefix);
        let closing = closing.expect("a closing in the index must have a row");

        let is_dropping = closing.phase >= Phase::Dropping;
        let version = if is_dropping && self.has(Feature::LastingWriteTimes) {
            // The key's time went with its first erasure, and a second one would erase nothing.
            let row = rows::row(ERASURE, key);
            self.touch(&row, false)?;
            if self.draft.row(&row).is_some() {
                return Ok(());
            }

            self.check_dropped_erasure(key)?;
            u64::MAX
        } else if is_dropping {
            // The key's head is gone, but it was written before the closing.
            self.check_forget_rules(key, closing.closed_by.time_us)?;
            u64::MAX
        } else {
            let head = self.head(key, false)?;
            let head = head.ok_or(outcome(kv::Code::Absent, Bytes::new()))?;
            self.check_forget_rules(key, head.version.time_us)?;

            // Without pins the entry can change. New rows could otherwise delay a cancellation.
            if closing.ranges.is_empty() {
                self.touch(&rows::row(ENTRY, key), true)?;
                self.draft.forget(key, head);
                return Ok(());
            }
            head.version.number
        };

        let erasure = Erasure {
            key: Bytes::copy_from_slice(key),
            version,
            stamp: self.stamp(),
        };
        let paid = Paid::new(rows::row(ERASURE, key), self.signer, erasure.to_content());

        // Once the rows are gone, any key could be named, so only the quota bounds these rows.
        if is_dropping {
            self.take_paid(std::slice::from_ref(&paid))?;
        } else {
            self.paid_growth(std::slice::from_ref(&paid))?;
        }
        self.draft.set_paid(&paid);

        let write_time = rows::row(WRITE_TIME, key);
        if self.draft.row(&write_time).is_some() {
            self.draft.remove_paid(&write_time);
        }
        Ok(())
    }
}
