//! Executes the requests for closings and the consents to them, from format 7.
//!
//! `close` stores a request, and begins to examine the records (see `closing_examination`). That
//! fixes their digest, and finds the companies that have written them or may have to sign their
//! next change. These and the owners then consent by naming the digest, and the last consent
//! freezes the prefix. A consent does not count as a confirmation, so the records stay until each
//! member has made its copy too.
//!
//! The texts are part of certified results, so they must not change.
//!
//! Invariants:
//! - A prefix is frozen with exactly the records whose digest each consent has named, unless the
//!   members have voted for it, or it concerns only its owner. Tested by
//!   `transcripts_have_their_recorded_output`.

use bytes::Bytes;
use consortium_application::kv::{self, outcome};
use consortium_application::{Outcome, Signer};
use consortium_crypto::Digest;

use super::closer::is_cancelled;
use super::closing_requests::REQUEST_LIFETIME_US;
use super::step::Step;
use crate::encoding::closing::Closing;
use crate::encoding::closing_request::{ClosingRequest, Examination};
use crate::encoding::code::{Code, closed, refused};
use crate::encoding::space::{Space, Who};
use crate::state::removals::Kind;

/// The most companies that one request can wait for. That many names fit into one row.
const PARTIES_MAX: usize = 1536;

impl Step<'_, '_> {
    /// Asks for the closing of `prefix`, or continues the request that exists.
    pub(crate) fn request_closing(&mut self, prefix: Bytes) -> Result<Bytes, Outcome> {
        let space = self.owned_space_around(&prefix)?.clone();
        let is_vote = *self.signer == Signer::Vote;
        if !is_vote && let Some(request) = self.spaces.requests.at(&prefix).cloned() {
            return self.continue_request(request);
        }

        if prefix != space.prefix && !prefix.ends_with(b"/") {
            let why = "a closing takes whole segments of keys, so its prefix must end with '/'";
            return Err(space.refused(Code::Reserved, why));
        }
        if self.removals.has_any(Kind::Account) {
            let why = "a vote is removing an account's entries: wait until that has ended";
            return Err(refused(Code::Reserved, why));
        }

        let account = self.signer.member().unwrap_or(self.spaces.payer(&space));
        let closing = Closing::new(prefix, self.stamp(), account);
        self.check_closable(&space, &closing)?;

        let mut awaited = Vec::new();
        if !is_vote {
            self.check_not_requested(&closing.prefix)?;
            self.check_request_count(&closing.account)?;
            awaited = self.owning_companies(&space);
        }
        self.continue_request(ClosingRequest {
            prefix: closing.prefix,
            requested_by: closing.closed_by,
            expires_us: self.block.timestamp_us.saturating_add(REQUEST_LIFETIME_US),
            agreed: Vec::new(),
            awaited,
            account: closing.account,
            examination: Some(Examination::new()),
        })
    }

    /// Continues the request for `prefix`. `consent` is the digest to which the signer consents.
    pub(crate) fn advance_closing(
        &mut self,
        prefix: &[u8],
        consent: Option<Digest>,
    ) -> Result<Bytes, Outcome> {
        let company = self.consenting_company(prefix);
        if company.is_none() && (consent.is_some() || self.check_owns_around(prefix).is_err()) {
            let why = "only a company's identity key, a key that reads its private fields, or the \
                       space's owner can advance a closing";
            return Err(refused(Code::Denied, why));
        }

        let Some(mut request) = self.spaces.requests.at(prefix).cloned() else {
            return self.consent_to_frozen(prefix, company.zip(consent));
        };
        if let Some((company, contents)) = company.zip(consent) {
            if request.contents() != Some(contents) {
                return Err(other_contents());
            }
            if let Ok(index) = request.awaited.binary_search(&company) {
                request.awaited.remove(index);
                request.agreed.push(company);
                request.agreed.sort();
            }
        }
        self.continue_request(request)
    }

    /// Ends `request` for one of its companies, which can also take a consent back.
    pub(super) fn decline_request(&mut self, request: &ClosingRequest) -> Result<(), Outcome> {
        if request.requested_by.is_vote() && *self.signer != Signer::Vote {
            let why = "cancelling this closing requires a vote of the members";
            return Err(refused(Code::NeedsVote, why));
        }

        let company = self.consenting_company(&request.prefix);
        let mut parties = request.awaited.iter().chain(&request.agreed);
        if !parties.any(|party| Some(party) == company.as_ref()) {
            self.check_owns_around(&request.prefix)?;
        }

        self.touch(&request.row(), true)?;
        self.spaces.requests.remove(self.draft, &request.prefix);
        Ok(())
    }

    /// Returns whether a closing asks the company `name`. One that has left cannot answer.
    pub(super) fn is_asked(&self, name: &str) -> bool {
        self.signers.is_company(name)
    }

    /// Records a member's consent to a closing that a vote has frozen without asking the writers.
    /// Its job waits for that before it makes a copy.
    fn consent_to_frozen(
        &mut self,
        prefix: &[u8],
        consent: Option<(String, Digest)>,
    ) -> Result<Bytes, Outcome> {
        let closing = self.stored_closing(prefix)?;
        if is_cancelled(&closing, self.spaces, self.removals) {
            return Err(refused(Code::Unmet, "the closing is being cancelled"));
        }
        let Some((member, contents)) = consent else {
            return Err(closed(prefix));
        };

        let mut confirmations = closing.confirmations.iter();
        let is_awaited = closing.closed_by.is_vote()
            && self.signers.is_member(&member)
            && confirmations.all(|confirmation| confirmation.member != member);
        if !is_awaited {
            return Err(closed(prefix));
        }
        if closing.content != Some(contents) {
            return Err(other_contents());
        }

        self.store_confirmation(closing, &member, None)?;
        Ok(Bytes::new())
    }

    /// Examines further records if any are left. Then stores `request`, or freezes its prefix if
    /// nobody is awaited.
    fn continue_request(&mut self, mut request: ClosingRequest) -> Result<Bytes, Outcome> {
        let space = self.spaces.of(&request.prefix).cloned();
        let space = space.expect("a request must lie in a space");

        if request.contents().is_none() {
            if let Err(refusal) = self.examine_records(&mut request) {
                return self.end_refused_request(&request.prefix, refusal);
            }

            // No other company can have changed the records since their owner has looked at them.
            let is_alone =
                !space.owner.is_joint() && request.awaited == self.owning_companies(&space);
            if is_alone && request.contents().is_some() {
                request.awaited.clear();
            }
        }

        request.awaited.retain(|name| self.is_asked(name));
        if request.awaited.len() + request.agreed.len() > PARTIES_MAX {
            let why = format!(
                "more than {PARTIES_MAX} companies have written there: close a longer prefix"
            );
            return Err(outcome(kv::Code::Full, why.into()));
        }

        self.touch(&request.row(), true)?;
        if request.contents().is_none() {
            self.end_other_requests(&request.prefix);
            self.spaces.requests.store(self.draft, request);
            return Ok(Bytes::from_static(b"examining"));
        }
        if !request.awaited.is_empty() {
            return Ok(self.store_request(request));
        }

        self.freeze_requested(&space, request, Vec::new())
    }

    /// Ends the stored request for `prefix` if `refusal` names a record that stops it. A job could
    /// otherwise complete it days after its owner was told that nothing was closed.
    fn end_refused_request(&mut self, prefix: &[u8], refusal: Outcome) -> Result<Bytes, Outcome> {
        let is_stored = self.spaces.requests.at(prefix).is_some() && *self.signer != Signer::Vote;
        if !is_stored || refusal.code != Code::Unmet as u16 {
            return Err(refusal);
        }

        self.spaces.requests.remove(self.draft, prefix);
        Ok([b"ended: ", &refusal.bytes[..]].concat().into())
    }

    /// Makes room for the request of a vote, which takes the place of those that it overlaps.
    fn end_other_requests(&mut self, prefix: &[u8]) {
        if *self.signer == Signer::Vote {
            self.spaces.requests.remove_overlapping(self.draft, prefix);
        }
    }

    /// Returns the companies that own `space`, in ascending order.
    fn owning_companies(&self, space: &Space) -> Vec<String> {
        let mut names = match &space.owner {
            Who::Key(key) => Vec::from_iter(self.signers.name_of(key).member().map(str::to_owned)),
            owner @ (Who::Everybody | Who::Member(_) | Who::Client(..)) => {
                Vec::from_iter(owner.accounts().map(str::to_owned))
            }
        };
        names.retain(|name| self.is_asked(name));
        names.sort();
        names
    }

    /// Returns the company for which the signer can consent to the closing of `prefix`, or decline.
    fn consenting_company(&self, prefix: &[u8]) -> Option<String> {
        let company = self.signer.member().filter(|name| self.is_asked(name))?;
        let is_trusted = if let Signer::Client { name, .. } = self.signer {
            self.is_declared(&Who::Client(company.to_owned(), name.to_string()))
                || self.check_owns_around(prefix).is_ok()
        } else {
            matches!(self.signer, Signer::Member { .. })
        };
        is_trusted.then(|| company.to_owned())
    }
}

fn other_contents() -> Outcome {
    let why = "the records have another digest, or are still being examined: review them again";
    refused(Code::Unmet, why)
}
