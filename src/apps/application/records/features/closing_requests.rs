//! Asks the other writers before a closing freezes their entries, and cancels closings.
//!
//! From format 5, an owner's `close` only stores a request if other members have written under the
//! prefix. Writing goes on while the request waits, so the affected writers are determined again
//! with each agreement. Like a closing, a request needs no room. The texts and constants are part
//! of certified results, so they must not change.
//!
//! Invariants:
//! - Only a vote freezes the entries of a member that may write to the space and has not agreed.
//!   Enforced by `awaited_writers`.
//! - A cancelled closing never drops a row. Enforced by `is_cancelled`.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_blocks::Feature;

use super::closer::is_cancelled;
use super::step::Step;
use crate::kv::{self, outcome};
use crate::records::encoding::closing::{Closing, Phase, closed_range};
use crate::records::encoding::closing_request::ClosingRequest;
use crate::records::encoding::code::{Code, refused};
use crate::records::encoding::paid::Stamp;
use crate::records::encoding::rows::{self, CLOSING, ENTRY, Head, Version, member_of};
use crate::records::encoding::space::{Space, Who};
use crate::records::state::removals::Kind;
use crate::tree::LEAF_BYTES_MAX;
use crate::{Outcome, Signer};

/// How long a request waits for the writers, which is 14 days.
const REQUEST_LIFETIME_US: u64 = 14 * 86_400 * 1_000_000;
/// The maximum number of requests of one account. It equals that of its unfinished closings.
const REQUESTS_MAX: u64 = 64;
/// The work of looking for the signers under a prefix, above which all writers count as affected.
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
    ) -> Result<Option<Bytes>, Outcome> {
        if !self.has(Feature::AgreedClosings) || *self.signer == Signer::Vote {
            return Ok(None);
        }

        let awaited = self.awaited_writers(space, &closing.prefix, &[])?;
        if awaited.is_empty() {
            return Ok(None);
        }

        let account = &closing.account;
        if self.spaces.requests.count_of(account) >= REQUESTS_MAX {
            let why = format!(
                "{account} has {REQUESTS_MAX} closings that wait for their writers: ask them to \
                 agree, or cancel some"
            );
            return Err(outcome(kv::Code::Full, why.into()));
        }

        let request = ClosingRequest {
            prefix: closing.prefix.clone(),
            requested_by: closing.closed_by.clone(),
            expires_us: self.block.timestamp_us.saturating_add(REQUEST_LIFETIME_US),
            agreed: Vec::new(),
            awaited,
            account: account.clone(),
        };
        self.meter.touch(self.draft, &request.row(), true)?;
        Ok(Some(self.store_request(request)))
    }

    /// Records that the signer agrees to the closing of `prefix`.
    pub(crate) fn agree_to_closing(&mut self, prefix: &[u8]) -> Result<Bytes, Outcome> {
        let Some(member) = self.voting_member() else {
            let why = "only a voting member's identity key can agree to a closing";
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

    /// Ends the request for `prefix`, or has its closing undone after this block's operations.
    pub(crate) fn cancel_closing(&mut self, prefix: &[u8]) -> Result<(), Outcome> {
        if let Some(request) = self.spaces.requests.at(prefix) {
            let member = self.voting_member();
            if !member.is_some_and(|member| request.awaited.contains(&member)) {
                self.check_owns_around(prefix)?;
            }

            self.meter.touch(self.draft, &request.row(), true)?;
            self.spaces.requests.remove(self.draft, prefix);
            return Ok(());
        }

        let closing = self.stored_closing(prefix)?;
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

    fn stored_closing(&mut self, prefix: &[u8]) -> Result<Closing, Outcome> {
        self.meter
            .touch(self.draft, &rows::row(CLOSING, prefix), true)?;

        let none = || refused(Code::NoSpace, "no closing or request has this prefix");
        self.draft.closing(prefix).ok_or_else(none)
    }

    fn check_owns_around(&self, prefix: &[u8]) -> Result<(), Outcome> {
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

        self.meter.touch(self.draft, &request.row(), true)?;
        if !request.awaited.is_empty() {
            return Ok(self.store_request(request));
        }

        // The closing is the owner's, but readers rely on the time at which writing ended.
        let closed_by = Stamp {
            height: self.block.height,
            time_us: self.block.timestamp_us,
            ..request.requested_by
        };
        let closing = Closing::new(request.prefix, closed_by, &request.account);
        let head = self.check_closable(&space, &closing)?;
        self.freeze(&space, closing, head, request.agreed);
        Ok(Bytes::new())
    }

    fn store_request(&mut self, request: ClosingRequest) -> Bytes {
        let result = format!("waiting for {}", request.awaited.join(","));
        self.spaces.requests.store(self.draft, request);
        result.into()
    }

    /// Returns the voting members that may write to `space` and have a version under `prefix`,
    /// except for its owners and those that have `agreed`.
    fn awaited_writers(
        &mut self,
        space: &Space,
        prefix: &[u8],
        agreed: &[String],
    ) -> Result<Vec<String>, Outcome> {
        let owners = self.members_of(&space.owner);
        let writers = space.rules.writers.iter();
        let mut writers = BTreeSet::from_iter(writers.flat_map(|who| self.members_of(who)));
        writers.retain(|name| !owners.contains(name) && agreed.binary_search(name).is_err());

        if !writers.is_empty()
            && let Some(signers) = self.signers_under(prefix)?
        {
            writers.retain(|name| signers.contains(name));
        }
        Ok(Vec::from_iter(writers))
    }

    /// Returns the voting members that `who` stands for or belongs to.
    fn members_of(&self, who: &Who) -> Vec<String> {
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

    /// Returns the members that have signed a retained version under `prefix`, or `None` if it has
    /// too many rows to look at.
    fn signers_under(&mut self, prefix: &[u8]) -> Result<Option<BTreeSet<String>>, Outcome> {
        let mut members = BTreeSet::new();
        let mut note = |version: &Version| {
            for member in version.signers().map(member_of) {
                if !members.contains(member) {
                    members.insert(member.to_owned());
                }
            }
        };

        let mut work_left = SCAN_WORK_MAX;
        let newest = rows::row(ENTRY, prefix);
        if !self.count_scan(&newest, &mut work_left)? {
            return Ok(None);
        }

        // The earlier versions under a prefix are in one range for each length of key.
        let mut key_lengths = BTreeSet::new();
        self.draft.rows_of(&newest, |row, body| {
            let head = Head::from_body(&body).expect("a stored entry must decode");
            note(&head.version);
            if head.oldest < head.version.number {
                key_lengths.insert(row[1..].len() as u16);
            }
            true
        });

        for key_length in key_lengths {
            let earlier = closed_range(prefix, key_length).start;
            if !self.count_scan(&earlier, &mut work_left)? {
                return Ok(None);
            }

            self.draft.rows_of(&earlier, |_, body| {
                note(&Version::read(&body, 0).expect("a stored version must decode"));
                true
            });
        }
        Ok(Some(members))
    }

    /// Counts the work of reading the rows that begin with `start`, unless it exceeds `work_left`.
    /// Returns whether they may be read.
    fn count_scan(&mut self, start: &Bytes, work_left: &mut u64) -> Result<bool, Outcome> {
        let work = self.draft.scan_work(start, *work_left);

        // Even a range of a few rows costs as much as a page, because it must be looked up.
        let work = work.max(LEAF_BYTES_MAX as u64);
        self.meter.long(work.min(*work_left))?;

        let fits = work <= *work_left;
        *work_left = work_left.saturating_sub(work);
        Ok(fits)
    }
}
