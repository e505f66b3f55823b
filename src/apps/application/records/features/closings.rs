//! Executes the operations that close a prefix and confirm a closing, and erases frozen keys.
//!
//! Closing is how a full account gets room, so neither operation needs any. Instead, an account can
//! have only a few unfinished closings, and finishing one takes the other members' consent. The
//! texts are part of certified results, so they must not change.

use bytes::Bytes;
use consortium_crypto::Digest;

use super::step::Step;
use crate::kv::{self, outcome};
use crate::records::encoding::closing::{
    CONFIRMATIONS_MAX, Closing, Confirmation, Erasure, Phase, marker,
};
use crate::records::encoding::code::{Code, closed, refused};
use crate::records::encoding::paid::Paid;
use crate::records::encoding::rows::{self, APPROVALS, CLOSING, EARLIER, ENTRY, ERASURE};
use crate::records::state::removals::Kind;
use crate::{Outcome, Signer};

/// The maximum number of unfinished closings of one account. It allows several closings a day while
/// each waits for an absent member.
const UNFINISHED_MAX: usize = 64;
/// The maximum number of closings of one account, which is one a day for 179 years.
const CLOSINGS_MAX: u64 = 65_536;

impl Step<'_, '_> {
    /// Freezes `prefix`. `operation` is the encoded operation, on which joint owners must agree.
    pub(crate) fn close(&mut self, prefix: Bytes, operation: &[u8]) -> Result<Bytes, Outcome> {
        let none = || refused(Code::NoSpace, "no space contains this prefix");
        let around = self.spaces.of(&prefix).ok_or_else(none)?;
        let space = self.spaces.owned(&around.prefix, self.signer)?.clone();

        if self.is_table_key(&prefix) {
            return Err(space.refused(Code::Reserved, "a shared table cannot be closed"));
        }
        if let Some(other) = self.spaces.closings.overlapping(&prefix) {
            return Err(closed(other));
        }
        self.check_not_removed(Some(&space))?;
        if self.removals.has(Kind::Trim, &space.prefix) {
            let why = "its history is being shortened: wait until that has ended";
            return Err(space.refused(Code::Reserved, why));
        }

        let account = self.signer.member().unwrap_or(self.spaces.payer(&space));
        let mut closing = Closing::new(prefix, self.stamp(), account);
        closing.is_forgettable = space.rules.is_forgettable;
        self.check_closing_limits(&closing.account)?;

        let head = self.head(&closing.prefix, true)?;
        self.meter.touch(self.draft, &closing.row(), true)?;
        self.meter.touch(self.draft, &[EARLIER], true)?;

        if let Some(waiting) = self.wait_for_owners(&space, operation) {
            return Ok(waiting);
        }

        if space.owner.is_joint() {
            self.draft.set(rows::row(APPROVALS, &space.prefix), None);
        }

        // A scan reads one row beyond its end, and that row must not be a dropped one.
        self.draft
            .set(Bytes::from_static(&[EARLIER]), Some(Bytes::new()));
        match head {
            Some(head) => closing.has_due_rows = head.is_due,
            None => self.draft.set_head(&closing.prefix, &marker()),
        }

        self.spaces.closings.store(self.draft, closing);
        Ok(Bytes::new())
    }

    fn check_closing_limits(&self, account: &str) -> Result<(), Outcome> {
        let closings = &self.spaces.closings;
        let unfinished = closings.unfinished().values();
        let own_unfinished = unfinished.filter(|closing| closing.account == account);

        let why = if self.signers.members().len() > CONFIRMATIONS_MAX {
            format!("closing needs a ledger with at most {CONFIRMATIONS_MAX} voting members")
        } else if own_unfinished.count() >= UNFINISHED_MAX {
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
        let is_identity = matches!(self.signer, Signer::Member { .. });
        let member = match self.signer.member() {
            Some(member) if is_identity && self.signers.is_member(member) => member,
            _ => {
                let why = "only a voting member's identity key can confirm a closing";
                return Err(refused(Code::Denied, why));
            }
        };

        self.meter
            .touch(self.draft, &rows::row(CLOSING, prefix), true)?;
        let none = || refused(Code::NoSpace, "no closing has this prefix");
        let mut closing = self.draft.closing(prefix).ok_or_else(none)?;
        if closing.content != Some(content) {
            let why = "the closing has another content digest, or is still being sealed";
            return Err(refused(Code::Unmet, why));
        }

        let all = &mut closing.confirmations;
        // Old followers reload after each successful operation that they do not know.
        let is_same =
            |earlier: &Confirmation| earlier.member == member && earlier.location == location;
        if all.iter().any(is_same) {
            let why = "this member has already confirmed the closing in the same way";
            return Err(refused(Code::Closed, why));
        }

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
        self.meter
            .touch(self.draft, &rows::row(CLOSING, prefix), false)?;
        let closing = self.draft.closing(prefix);
        let closing = closing.expect("a closing in the index must have a row");

        let is_dropping = closing.phase >= Phase::Dropping;
        let version = if is_dropping {
            // The key's head is gone, but it was written before the closing.
            self.check_forget_rules(key, closing.closed_by.time_us)?;
            u64::MAX
        } else {
            let head = self.head(key, false)?;
            let head = head.ok_or(outcome(kv::Code::Absent, Bytes::new()))?;
            self.check_forget_rules(key, head.version.time_us)?;

            // Without pins the entry can change. New rows could otherwise delay a cancellation.
            if closing.ranges.is_empty() {
                self.meter.touch(self.draft, &rows::row(ENTRY, key), true)?;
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
        Ok(())
    }
}
