//! The decisions of one read of the newest state, without I/O: how many members to ask, how long to
//! wait for them, and what their responses amount to.
//!
//! A client that lists a quorum of a small committee asks that quorum directly, which takes one
//! round trip. Any other client asks one member to *relay*, which means to collect the attestations
//! of the others. A direct read also ends that way if the client cannot reach enough members.
//!
//! Invariants:
//! - With a genesis file, only a quorum of attestations makes an answer current. Enforced by
//!   `has_quorum`, and tested by `a_read_without_a_quorum_fails`.

use std::time::Duration;

use consortium_api::ProblemCode;
use consortium_committee::Height;
use consortium_crypto::Digest;

use super::{Attestations, Freshest, Need, Proved};
use crate::connect::challenge::Attested;
use crate::connect::denial::{Denials, exceeds_scopes, mostly_forbidden};
use crate::connect::gather::{Next, Patience, SLOW_FACTOR};
use crate::{AskError, TrustRoot};

/// The largest quorum that is asked directly. Each answer has a proof that must be sent and
/// verified, so relaying is cheaper for larger ones.
const DIRECT_QUORUM_MAX: usize = 11;
/// How long a read waits for attestations after a correct member has answered. A member waits for
/// about a second for its own certificate, and for as long again if it relays.
const ATTESTED_WITHIN: Duration = Duration::from_secs(3);

/// One member's verified answer.
pub(super) struct Reply<T> {
    pub(super) member: usize,
    /// Whether the member was asked to relay.
    pub(super) has_relayed: bool,
    pub(super) attested: Attested<T>,
}

/// The newest answer of a round.
pub(super) enum Verdict<T> {
    Current(T),
    Unconfirmed(T),
}

/// The responses to one read.
pub(super) struct Round<'a, T> {
    rules: &'a TrustRoot,
    listed: usize,
    freshest: Freshest<T>,
    attestations: Attestations,
    /// The number of further seats that must attest before the newest answer is current.
    missing: usize,
    /// The members that could still be asked to relay.
    relayers: Vec<Relayer>,
    has_asked_again: bool,
    errors: Vec<AskError>,
}

/// A member that has answered without relaying. The greatest one is the most promising.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Relayer {
    has_added_seat: bool,
    height: Height,
    member: usize,
}

impl<'a, T: Proved> Round<'a, T> {
    /// Starts a read from `listed` addresses. `known` is the greatest height seen so far.
    pub(super) fn new(rules: &'a TrustRoot, nonce: Digest, listed: usize, known: Height) -> Self {
        Self {
            rules,
            listed,
            freshest: Freshest::new(listed, rules.faults(), known),
            attestations: Attestations::new(rules, nonce),
            missing: rules.sizes().q,
            relayers: Vec::new(),
            has_asked_again: false,
            errors: Vec::new(),
        }
    }

    /// Returns whether the client asks a quorum itself, instead of asking one member to relay.
    pub(super) fn is_direct(&self) -> bool {
        self.rules.is_checked() && self.rules.sizes().q <= self.listed.min(DIRECT_QUORUM_MAX)
    }

    /// Returns the number of requests that should be in flight.
    pub(super) fn requests_wanted(&self) -> usize {
        let answers = self.freshest.answers();
        let lacking = self.freshest.wanted().saturating_sub(answers).max(1);

        if !self.rules.is_checked() {
            lacking
        } else if self.is_direct() {
            self.missing.max(self.witnesses_missing())
        } else if self.responses() == 0 {
            1
        } else {
            lacking
        }
    }

    /// Adds the first response of a member, and returns whether the next read should begin with the
    /// same members.
    pub(super) fn on_response(&mut self, response: Result<Reply<T>, AskError>) -> bool {
        let reply = match response {
            Ok(reply) => reply,
            Err(error) => {
                self.errors.push(error);
                return false;
            }
        };

        let member = reply.member;
        let height = reply.attested.answer.header().height;
        self.freshest.add(reply.attested.answer);

        // A newer answer can make earlier attestations count, which says nothing about this member.
        self.count(&[]);
        if !self.rules.is_checked() {
            return true;
        }
        let missing_before = self.missing;
        self.count(&reply.attested.attestations);

        let has_added_seat = self.missing < missing_before;
        if !reply.has_relayed {
            self.relayers.push(Relayer {
                has_added_seat,
                height,
                member,
            });
        }
        has_added_seat
    }

    /// Adds the response of the member that was asked again, this time to relay.
    pub(super) fn on_second_response(&mut self, response: Result<Reply<T>, AskError>) {
        self.has_asked_again = true;
        let Ok(reply) = response else {
            return;
        };

        self.freshest.add_again(reply.attested.answer);
        self.count(&reply.attested.attestations);
    }

    /// Records that a member has not responded in time.
    pub(super) fn on_silence(&mut self) {
        self.errors.push(AskError::Silent);
    }

    /// Returns the member to ask again. One that has added no seat may be faulty, so it is chosen
    /// only if no better one can come. It may also be a correct member outside the committee.
    pub(super) fn relayer(&self) -> Option<usize> {
        let best = self.relayers.iter().max()?;
        let is_final = self.responses() == self.listed;
        (best.has_added_seat || is_final).then_some(best.member)
    }

    /// Decides how to go on after a response that `took` this long.
    pub(super) fn next(&self, took: Duration) -> Next {
        let need = self.freshest.need();
        let is_hopeless = !self.rules.is_checked();
        let may_ask_again = !is_hopeless && !self.has_asked_again && self.relayer().is_some();
        let is_exhausted = self.responses() == self.listed && !may_ask_again;
        if self.is_current() || is_exhausted || (is_hopeless && need == Need::Nothing) {
            return Next::Done;
        }

        let answers = self.freshest.answers();
        let rejections = self.errors.iter().filter(|error| error.is_rejection());
        let is_rejected = rejections.count() >= self.freshest.required();
        let patience = match need {
            Need::Required if is_rejected => Patience::Brief,
            Need::Required if exceeds_scopes(&self.errors, self.listed) => Patience::Long,
            Need::Required if answers == 0 => Patience::Full,
            Need::Required => Patience::Long,
            Need::Desired | Need::Nothing if is_hopeless || self.missing == 0 => Patience::Brief,
            Need::Desired | Need::Nothing => Patience::For(ATTESTED_WITHIN.max(took * SLOW_FACTOR)),
        };
        Next::Ask(self.requests_wanted(), patience)
    }

    /// Returns the newest answer, or else the members' errors.
    pub(super) fn finish(mut self) -> Result<Verdict<T>, Vec<AskError>> {
        let mut errors = std::mem::take(&mut self.errors);
        let is_beyond_scopes = exceeds_scopes(&errors, self.listed);
        let mut denials = Denials::default();
        errors.retain(|error| !denials.note(error));

        let is_confirmed = self.is_current() || self.has_correct_answer();
        let serving = self.listed - denials.count();
        let enough = serving.clamp(1, self.freshest.faults() + 1);

        // Members withhold the proof that a key is absent from a narrow token. If enough do, that
        // outweighs an unconfirmed proof, which may show the key before it was deleted.
        let withheld: Vec<_> = errors
            .extract_if(.., |error| error.is_proof_withheld())
            .collect();
        if !is_confirmed && withheld.len() >= enough {
            return Err(withheld);
        }

        // Likewise, an unconfirmed proof may show a closed key before it got its last value.
        let is_closed = |error: &AskError| error.has_code(ProblemCode::Closed);
        if !is_confirmed && errors.iter().filter(|error| is_closed(error)).count() >= enough {
            return Err(errors.into_iter().filter(is_closed).collect());
        }

        let has_quorum = self.has_quorum();
        match self.freshest.into_newest() {
            Some(newest) if has_quorum => return Ok(Verdict::Current(newest)),
            Some(newest) => return Ok(Verdict::Unconfirmed(newest)),
            None => {}
        }

        let as_failure = |error: &AskError| AskError::Broken(error.to_string());
        errors.extend(withheld.iter().map(as_failure));
        errors.sort_by_key(|error| match error {
            AskError::Malformed(_) => 0,
            AskError::Problem(_) if error.is_rejection() => 1,
            AskError::Problem(_) => 2,
            AskError::Silent => 3,
            AskError::Broken(_) => 4,
        });
        let mut errors = errors.into_iter();
        let mut first = denials.conclude(self.listed, errors.next());
        if is_beyond_scopes && !first.is_access_denied() {
            first = mostly_forbidden(&first);
        }
        Err([first].into_iter().chain(errors).collect())
    }

    /// Returns whether a quorum has confirmed the newest answer. A witness that has not come does
    /// not matter, because a dead address must not block a ledger of one member.
    fn has_quorum(&self) -> bool {
        if self.rules.is_checked() {
            return self.missing == 0;
        }

        // Without a genesis file the client sends no nonce, so a member asks the quorum itself
        // before it answers. Enough answers then include that of a correct member.
        self.freshest.need() != Need::Required
    }

    /// Adds `attestations`, and counts the seats for the newest answer.
    fn count(&mut self, attestations: &[String]) {
        self.attestations.add(attestations);
        if let Some(newest) = self.freshest.newest() {
            self.missing = self.attestations.missing(newest.header());
        }
    }

    fn is_current(&self) -> bool {
        self.missing == 0 && self.witnesses_missing() == 0
    }

    /// Returns how many further answers are needed because the committee may have grown. Otherwise
    /// a faulty founder could attest a state from the time when it was a quorum by itself.
    fn witnesses_missing(&self) -> usize {
        let needed = self.freshest.confirming().min(self.listed);
        if self.rules.sizes().q >= needed {
            return 0;
        }
        needed.saturating_sub(self.freshest.answers())
    }

    fn has_correct_answer(&self) -> bool {
        self.freshest.answers() >= self.freshest.confirming()
    }

    fn responses(&self) -> usize {
        self.freshest.answers() + self.errors.len()
    }
}
