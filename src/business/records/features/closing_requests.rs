//! Asks the other writers before a closing freezes their entries, and cancels closings.
//!
//! From format 5, an owner's `close` only stores a request if other members have written under the
//! prefix. Writes continue while the request waits, so the affected writers are determined again
//! with each agreement. Like a closing, a request needs no room. The texts and constants are part
//! of certified results, so they must not change.
//!
//! Invariants:
//! - Only a vote freezes the examined entries of a member that has not agreed, even if that member
//!   may no longer write to the space. Enforced by `awaited_writers`.
//! - A cancelled closing never drops a row. Enforced by `is_cancelled`.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::kv::{self, outcome};
use consortium_application::{Outcome, Signer};
use consortium_blocks::Feature;
use consortium_crypto::{Digest, Domain};

use super::closer::is_cancelled;
use super::step::Step;
use crate::encoding::closing::{Closing, Phase, closed_range};
use crate::encoding::closing_request::ClosingRequest;
use crate::encoding::code::{Code, refused};
use crate::encoding::operation::Operation;
use crate::encoding::paid::Stamp;
use crate::encoding::rows::{self, APPROVALS, CLOSING, ENTRY, Head, Version, member_of};
use crate::encoding::space::{Space, Who};
use crate::merkle::tree::LEAF_BYTES_MAX;
use crate::state::removals::Kind;

/// How long a request waits for the writers, which is 14 days.
pub(super) const REQUEST_LIFETIME_US: u64 = 14 * 86_400 * 1_000_000;
/// The maximum number of requests of one account. It equals that of its unfinished closings.
const REQUESTS_MAX: u64 = 64;
/// The work of looking for the signers under a prefix, above which all writers are awaited too.
/// It is half of what one operation may do, which leaves enough for freezing the prefix.
const SCAN_WORK_MAX: u64 = 2 << 20;

impl Step<'_, '_> {
    /// Executes a `close` of a prefix that has a request. An owner's repeats the request. Another
    /// member's counts as its agreement, because clients of format 4 have no other way to agree.
    pub(crate) fn close_again(&mut self, request: ClosingRequest) -> Result<Bytes, Outcome> {
        let Err(denial) = self.check_owns_around(&request.prefix) else {
            return self.advance_request(request);
        };

        if self.voting_member().is_none() {
            return Err(denial);
        }
        self.agree_to_closing(&request.prefix)
    }

    /// Checks that no request overlaps `prefix`, because only one of the two could ever be frozen.
    pub(crate) fn check_not_requested(&self, prefix: &[u8]) -> Result<(), Outcome> {
        let Some(other) = self.spaces.requests.overlapping(prefix) else {
            return Ok(());
        };

        let rest = b" waits for its writers: cancel that request first";
        let why = [b"the closing of prefix ", &other[..], rest].concat();
        Err(refused(Code::Occupied, why))
    }

    /// Stores a request in place of `closing` if that would freeze the entries of other writers,
    /// and returns the operation's result.
    pub(crate) fn wait_for_writers(
        &mut self,
        space: &Space,
        closing: &Closing,
        agreed: &[String],
    ) -> Result<Option<Bytes>, Outcome> {
        if !self.has(Feature::AgreedClosings) || *self.signer == Signer::Vote {
            return Ok(None);
        }

        let awaited = self.awaited_writers(space, &closing.prefix, &[])?;
        if awaited.is_empty() {
            return Ok(None);
        }

        let account = &closing.account;
        self.check_request_count(account)?;

        let request = ClosingRequest {
            prefix: closing.prefix.clone(),
            requested_by: closing.closed_by.clone(),
            expires_us: self.block.timestamp_us.saturating_add(REQUEST_LIFETIME_US),
            agreed: agreed.to_vec(),
            awaited,
            account: account.clone(),
            examination: None,
        };
        self.touch(&request.row(), true)?;
        Ok(Some(self.store_request(request)))
    }

    pub(super) fn check_request_count(&self, account: &str) -> Result<(), Outcome> {
        if self.spaces.requests.count_of(account) < REQUESTS_MAX {
            return Ok(());
        }

        let why = format!(
            "{account} has {REQUESTS_MAX} closings that wait for their writers: ask them to agree, \
             or cancel some"
        );
        Err(outcome(kv::Code::Full, why.into()))
    }

    /// Records that the signer agrees to the closing of `prefix`, whatever its records are.
    pub(crate) fn agree_to_closing(&mut self, prefix: &[u8]) -> Result<Bytes, Outcome> {
        if self.has(Feature::ExactClosings) {
            let why = "a consent must name the digest of the records: use advance_closing";
            return Err(refused(Code::Unmet, why));
        }

        let Some(member) = self.consenting_member() else {
            let why = if self.has(Feature::Editions) {
                "only a voting member's identity key, or a key that reads its private fields, can \
                 consent to a closing"
            } else {
                "only a voting member's identity key can agree to a closing"
            };
            return Err(refused(Code::Denied, why));
        };

        if let Some(mut request) = self.spaces.requests.at(prefix).cloned() {
            if let Err(index) = request.agreed.binary_search(&member) {
                request.agreed.insert(index, member);
            }
            return self.advance_request(request);
        }

        // The last awaited writer may have agreed since this member saw the request.
        let closing = self.stored_closing(prefix)?;
        if is_cancelled(&closing, self.spaces, self.removals) {
            return Err(refused(Code::Unmet, "the closing is being cancelled"));
        }

        let mut confirmations = closing.confirmations.iter();
        if confirmations.all(|confirmation| confirmation.member != member) {
            self.store_confirmation(closing, &member, None)?;
        }
        Ok(Bytes::new())
    }

    /// Ends the request for `prefix`, or has its closing undone after this block's operations. If
    /// only some joint owners have asked for the closing, it ends their approvals.
    pub(crate) fn cancel_closing(&mut self, prefix: &[u8]) -> Result<(), Outcome> {
        if let Some(request) = self.spaces.requests.at(prefix).cloned() {
            if self.has(Feature::ExactClosings) {
                return self.decline_request(&request);
            }
            if !self.may_decline(&request)? {
                self.check_owns_around(prefix)?;
            }

            self.touch(&request.row(), true)?;
            self.spaces.requests.remove(self.draft, prefix);
            return Ok(());
        }

        let closing = match self.stored_closing(prefix) {
            Err(none) if none.code == Code::NoSpace as u16 => {
                return self.cancel_approvals(prefix, none);
            }
            closing => closing?,
        };
        if closing.phase >= Phase::Dropping {
            let why = "the members have begun to drop the entries, so the closing is final";
            return Err(refused(Code::Closed, why));
        }

        if *self.signer != Signer::Vote {
            if closing.closed_by.is_vote() || self.spaces.of(prefix).is_none() {
                let why = "cancelling this closing requires a vote of the members";
                return Err(refused(Code::NeedsVote, why));
            }
            self.check_owns_around(prefix)?;
        }

        self.removals
            .set(self.draft, Kind::Reopen, prefix, Some(Bytes::new()));
        Ok(())
    }

    /// Returns the voting member for which the signer can consent or decline. From format 6, the
    /// few keys that a company trusts with all its private fields, such as its desk's, can do so.
    fn consenting_member(&self) -> Option<String> {
        let Signer::Client { member, name, .. } = self.signer else {
            return self.voting_member();
        };

        let client = Who::Client(member.to_string(), name.to_string());
        let is_trusted = self.has(Feature::Editions) && self.is_declared(&client);
        (is_trusted && self.signers.is_member(member)).then(|| member.to_string())
    }

    /// Returns whether `request` needs the signer's consent. From format 6, a writer can take its
    /// consent back, for example because a stolen key has given it.
    fn may_decline(&mut self, request: &ClosingRequest) -> Result<bool, Outcome> {
        let Some(member) = self.consenting_member() else {
            return Ok(false);
        };
        if !self.has(Feature::Editions) || !request.agreed.contains(&member) {
            return Ok(request.awaited.contains(&member));
        }

        let space = self.spaces.of(&request.prefix).cloned();
        let space = space.expect("a request must lie in a space");
        let writers = self.awaited_writers(&space, &request.prefix, &[])?;
        Ok(writers.contains(&member))
    }

    /// Ends the joint owners' approvals for closing `prefix`, or fails with `none`.
    fn cancel_approvals(&mut self, prefix: &[u8], none: Outcome) -> Result<(), Outcome> {
        let close = Operation::Close(Bytes::copy_from_slice(prefix)).to_bytes();
        let (Some(space), Ok(close)) = (self.spaces.of(prefix), close) else {
            return Err(none);
        };

        // The row has one digest for each owner, which is zero if that owner has asked for nothing.
        let row = rows::row(APPROVALS, &space.prefix);
        let stored = self.draft.row(&row).unwrap_or_default();
        let cancelled = Digest::of(Domain::Operation, &close);
        let mut rest = stored.to_vec();
        for approval in rest.chunks_exact_mut(cancelled.0.len()) {
            if *approval == cancelled.0 {
                approval.fill(0);
            }
        }
        if rest == stored {
            return Err(none);
        }

        self.check_owns_around(prefix)?;
        let has_others = rest.iter().any(|byte| *byte != 0);
        self.draft.set(row, has_others.then(|| rest.into()));
        Ok(())
    }

    pub(super) fn stored_closing(&mut self, prefix: &[u8]) -> Result<Closing, Outcome> {
        self.touch(&rows::row(CLOSING, prefix), true)?;

        let none = || refused(Code::NoSpace, "no closing or request has this prefix");
        self.draft.closing(prefix).ok_or_else(none)
    }

    pub(super) fn check_owns_around(&self, prefix: &[u8]) -> Result<(), Outcome> {
        self.owned_space_around(prefix).map(drop)
    }

    /// Stores `request` with the writers that it now waits for, or freezes its prefix if none is
    /// left.
    fn advance_request(&mut self, mut request: ClosingRequest) -> Result<Bytes, Outcome> {
        let space = self.spaces.of(&request.prefix).cloned();
        let space = space.expect("a request must lie in a space");

        // The number of members bounds the size of the row.
        self.check_member_count()?;
        request.agreed.retain(|name| self.signers.is_member(name));
        request.awaited = self.awaited_writers(&space, &request.prefix, &request.agreed)?;

        self.touch(&request.row(), true)?;
        if !request.awaited.is_empty() {
            return Ok(self.store_request(request));
        }

        let agreed = std::mem::take(&mut request.agreed);
        self.freeze_requested(&space, request, agreed)
    }

    /// Freezes the prefix of `request`, with the confirmations of the members that have `agreed`.
    pub(super) fn freeze_requested(
        &mut self,
        space: &Space,
        request: ClosingRequest,
        agreed: Vec<String>,
    ) -> Result<Bytes, Outcome> {
        // The closing is the owner's, but readers rely on the time at which writing ended.
        let closed_by = Stamp {
            height: self.block.height,
            time_us: self.block.timestamp_us,
            ..request.requested_by
        };
        let closing = Closing::new(request.prefix, closed_by, &request.account);
        let head = self.check_closable(space, &closing)?;
        self.freeze(space, closing, head, agreed);
        Ok(Bytes::new())
    }

    pub(super) fn store_request(&mut self, request: ClosingRequest) -> Bytes {
        let result = format!("waiting for {}", request.awaited.join(","));
        self.spaces.requests.store(self.draft, request);
        result.into()
    }

    /// Returns the voting members that have a version under `prefix`, except for the owners of
    /// `space` and those that have `agreed`. The right to write does not matter, because the owner
    /// can take it away for a moment.
    fn awaited_writers(
        &mut self,
        space: &Space,
        prefix: &[u8],
        agreed: &[String],
    ) -> Result<Vec<String>, Outcome> {
        let owners = self.members_of(&space.owner);
        let mut others = BTreeSet::from_iter(self.members_of(&Who::Everybody));
        others.retain(|name| !owners.contains(name) && agreed.binary_search(name).is_err());
        if others.is_empty() {
            return Ok(Vec::new());
        }

        let mut affected = BTreeSet::new();
        let is_complete = self.find_signers(prefix, &mut affected)?;
        if !is_complete {
            let writers = space.rules.writers.iter();
            affected.extend(writers.flat_map(|who| self.members_of(who)));
        }
        Ok(others.intersection(&affected).cloned().collect())
    }

    /// Returns the voting members that `who` stands for or belongs to.
    pub(super) fn members_of(&self, who: &Who) -> Vec<String> {
        let mut names = match who {
            Who::Everybody => {
                Vec::from_iter(self.signers.members().iter().map(ToString::to_string))
            }
            Who::Member(_) | Who::Client(..) => Vec::from_iter(who.accounts().map(str::to_owned)),
            Who::Key(key) => Vec::from_iter(self.signers.name_of(key).member().map(str::to_owned)),
        };
        names.retain(|name| self.signers.is_member(name));
        names
    }

    /// Adds to `members` those that have signed a retained version under `prefix`. Returns `false`
    /// if it has too many rows to look at all of them.
    fn find_signers(
        &mut self,
        prefix: &[u8],
        members: &mut BTreeSet<String>,
    ) -> Result<bool, Outcome> {
        let mut note = |version: &Version| {
            for member in version.signers().map(member_of) {
                if !members.contains(member) {
                    members.insert(member.to_owned());
                }
            }
        };

        // The earlier versions under a prefix are in one range for each length of key.
        let mut key_lengths = BTreeSet::new();
        let mut work_left = SCAN_WORK_MAX;
        let newest = rows::row(ENTRY, prefix);
        let mut is_complete = self.examine(&newest, &mut work_left, |row, body| {
            let head = Head::from_body(body).expect("a stored entry must decode");
            note(&head.version);
            if head.oldest < head.version.number {
                key_lengths.insert(row[1..].len() as u16);
            }
        })?;

        for key_length in key_lengths {
            if !is_complete {
                break;
            }

            let earlier = closed_range(prefix, key_length).start;
            is_complete = self.examine(&earlier, &mut work_left, |_, body| {
                note(&Version::read(body, 0).expect("a stored version must decode"));
            })?;
        }
        Ok(is_complete)
    }

    /// Calls `visit` for the rows that begin with `start`, as far as `work_left` allows, and counts
    /// that work. Returns whether it has sufficed for all of them.
    fn examine(
        &mut self,
        start: &Bytes,
        work_left: &mut u64,
        mut visit: impl FnMut(&Bytes, &Bytes),
    ) -> Result<bool, Outcome> {
        let work = self.draft.scan_work(start, *work_left);

        // Even a range of a few rows costs as much as a page, because it must be looked up.
        let work = work.max(LEAF_BYTES_MAX as u64);
        self.meter.long(work.min(*work_left))?;

        let fits = work <= *work_left;
        let mut bytes = 0;
        self.draft.rows_of(start, |row, body| {
            bytes += (row.len() + body.len()) as u64;
            let is_paid = fits || bytes <= *work_left;
            if is_paid {
                visit(&row, &body);
            }
            is_paid
        });

        *work_left = work_left.saturating_sub(work);
        Ok(fits)
    }
}
