//! Sends one signed group of transactions to members until every transaction has an outcome.
//!
//! The transactions go to as few members as possible. Another member is added if one fails, hangs
//! or exceeds the timeout, as in Dean and Barroso, "The Tail at Scale" (2013). If a member has
//! claimed results without proving them, the next member is first asked to look the transactions
//! up, which is cheaper than submitting them again.
//!
//! Invariants:
//! - Every member gets the same bytes, so no transaction executes twice. Tested by
//!   `silence_makes_another_member_get_the_same_bytes`.
//! - At most f + 1 requests are in flight, not counting those that we have stopped waiting for.
//!   Tested by `at_most_one_more_than_the_faulty_are_asked_at_once`.
//! - A member that denies access is not asked again, and the denial is reported as a rejection only
//!   if no member can have accepted the transactions before. Asserted in `next_request`. Enforced
//!   by `fallback_error`.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Problem, Wait};
use consortium_blocks::{Bounds, SignedGroup};
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::liveness::Liveness;
use super::member_order::MemberOrder;
use super::missing_proofs::{AnswersWithProofs, Lookup, RECALLED_MAX};
use super::resend_timer::ResendTimer;
use super::result_quorum::{Assessment, ResultQuorum, TransactionResult};
use crate::ClientError;
use crate::connect::denial::Denials;
use crate::connect::views::{follow, is_ahead};
use crate::error::timed_out;
use crate::lock;
use crate::verify::trust_root::TrustRoot;
use crate::{AskError, Transport};

/// The minimum pause before a member that has responded is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The interval between checks for members that hang.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// After this many timeouts, a submission is resent to another member even if the budget for
/// resends (see `resend_timer`) is used up.
const TIMEOUTS_MAX: u32 = 3;

/// What the client knows about the members, shared by all submissions in flight.
pub(crate) struct MemberStats {
    member_order: Mutex<MemberOrder>,
    resend_timer: Mutex<ResendTimer>,
    liveness: Liveness,
}

impl MemberStats {
    pub(crate) fn new(transport: Arc<dyn Transport>, seed: u64) -> Self {
        Self {
            member_order: Mutex::new(MemberOrder::new(transport.members_count(), seed)),
            resend_timer: Mutex::new(ResendTimer::default()),
            liveness: Liveness::new(transport),
        }
    }

    pub(crate) fn member_order(&self) -> MutexGuard<'_, MemberOrder> {
        lock(&self.member_order)
    }

    pub(crate) fn resend_timer(&self) -> MutexGuard<'_, ResendTimer> {
        lock(&self.resend_timer)
    }

    pub(crate) fn liveness(&self) -> &Liveness {
        &self.liveness
    }
}

/// The signed transactions of one request, with the stage to wait for and the timeout.
#[derive(Clone, Debug)]
pub struct Submission {
    /// One group, or a bundle of groups that each have one transaction.
    pub(crate) groups: Vec<SignedGroup>,
    /// The signed transactions, encoded as the request body.
    pub(crate) bytes: Bytes,
    pub(crate) bounds: Bounds,
    pub(crate) wait: Wait,
    pub(crate) limit: Duration,
    /// The latest expiry, if the transactions have ids and so may have been signed before.
    pub(crate) id_expiry: Option<Height>,
}

impl Submission {
    pub(super) fn client(&self) -> PublicKey {
        self.groups[0].client
    }

    /// Returns the group of the transaction at `index`, and the transaction's index in that group.
    pub(super) fn origin(&self, index: usize) -> (usize, usize) {
        match self.groups.len() {
            1 => (0, index),
            _ => (index, 0),
        }
    }
}

/// A request to one member.
struct MemberRequest {
    member: usize,
    /// The sequence numbers of transactions to look up before submitting, because they have
    /// probably executed already.
    lookups: Option<Vec<u64>>,
    wait: Wait,
}

/// Sends `submission` until every transaction has an outcome or the timeout has passed. If a member
/// takes only a part of a bundle, the rest times out early, so that it can be sent without that.
pub(crate) async fn route(
    transport: &dyn Transport,
    stats: &MemberStats,
    submission: &Submission,
    result_quorum: ResultQuorum<'_>,
) -> Vec<TransactionResult> {
    let rules = result_quorum.rules();
    let start = Instant::now();
    let deadline = start + submission.limit;
    let mut routing = Routing::new(stats, result_quorum);
    let mut asks = FuturesUnordered::new();

    stats.member_order().prefer_nearest();
    stats.resend_timer().sent();
    let mut pause = stats.resend_timer().timeout();
    let mut timeout_at = start + pause;
    let mut probe_at = start + stats.resend_timer().usual();
    let mut retry_at = routing.next_round_at();

    loop {
        while let Some(request) = routing.next_request() {
            let member = request.member;
            asks.push(async move {
                let asked = Instant::now();
                let result = ask(transport, rules, submission, request, deadline).await;
                (member, asked, result)
            });
        }

        tokio::select! {
            biased;
            Some((member, asked, result)) = asks.next(), if !asks.is_empty() => {
                routing.on_response(member, asked, result);
                if routing.result_quorum.is_settled() || routing.has_too_few_members() {
                    break;
                }
                if asks.is_empty() && routing.result_quorum.is_partly_accepted() {
                    let postponed = timed_out(start.elapsed(), "a member had no room for it");
                    return routing.result_quorum.into_results(&postponed);
                }
                retry_at = routing.next_round_at();
            }
            () = sleep_until(deadline) => break,
            () = sleep_until(timeout_at), if !asks.is_empty() => {
                routing.escalate(pause);
                pause = stats.resend_timer().timeout();
                timeout_at = Instant::now() + pause;
            }
            () = sleep_until(probe_at), if !asks.is_empty() => {
                routing.abandon_hung();
                probe_at = Instant::now() + PROBE_INTERVAL;
            }
            () = sleep_until(retry_at) => {
                routing.start_over();
                retry_at = routing.next_round_at();
            }
        }
    }

    drop(asks);
    let fallback_error = routing.fallback_error(start.elapsed().min(submission.limit));
    routing.result_quorum.into_results(&fallback_error)
}

/// Returns the error for transactions that a member may have accepted before all denied access.
pub(crate) fn denied_too_late(waited: Duration, denial: &Problem) -> ClientError {
    let Problem { message, help, .. } = denial;
    let last = format!("{message}; {help}. An earlier attempt may have been accepted");
    timed_out(waited, last)
}

#[crate::compiled_once]
async fn ask(
    transport: &dyn Transport,
    rules: &TrustRoot,
    submission: &Submission,
    request: MemberRequest,
    deadline: Instant,
) -> Result<AnswersWithProofs, AskError> {
    let member = request.member;
    let lookup = Lookup {
        transport,
        member,
        client: submission.client(),
        deadline,
    };

    // With an id, a response must show that the member has received this very attempt.
    if let Some(sequences) = &request.lookups
        && submission.id_expiry.is_none()
        && let Some(evidence) = lookup.recall(sequences).await
    {
        return Ok(evidence);
    }

    let limit = deadline.saturating_duration_since(Instant::now());
    let sent = transport.submit(member, submission.bytes.clone(), request.wait, limit);
    let answers = sent.await?;

    if is_ahead(rules, &answers) {
        follow(rules, transport, member).await?;
    }
    Ok(lookup.complete(rules, answers).await)
}

struct Routing<'a> {
    stats: &'a MemberStats,
    result_quorum: ResultQuorum<'a>,
    /// The maximum number of members to use at once. It counts members with a request in flight
    /// (`busy`) and members whose response was accepted in this round (`counted`).
    allowed: usize,
    /// The members with a request in flight.
    busy: Vec<usize>,
    /// The members that have just failed or rejected the submission. They are skipped until the
    /// next round of retries.
    failed: Vec<usize>,
    /// The members whose response was counted in this round.
    counted: Vec<usize>,
    /// The members that still have the request, but that we no longer wait for.
    abandoned: Vec<usize>,
    /// The members that denied access, and their reasons.
    denied: Vec<usize>,
    denials: Denials,
    /// The members whose last connection failed.
    unreachable: Vec<usize>,
    /// Whether a request has ended in a way that leaves open whether the member accepted it.
    may_be_accepted: bool,
    /// The member that was asked first.
    first: Option<usize>,
    timeouts: u32,
    last: Option<ClientError>,
}

impl<'a> Routing<'a> {
    fn new(stats: &'a MemberStats, result_quorum: ResultQuorum<'a>) -> Self {
        Self {
            stats,
            allowed: result_quorum.members_wanted(),
            result_quorum,
            busy: Vec::new(),
            failed: Vec::new(),
            counted: Vec::new(),
            abandoned: Vec::new(),
            denied: Vec::new(),
            denials: Denials::default(),
            unreachable: Vec::new(),
            may_be_accepted: false,
            first: None,
            timeouts: 0,
            last: None,
        }
    }

    /// Returns the maximum number of requests in flight.
    fn in_flight_max(&self) -> usize {
        self.result_quorum.faults_and_one()
    }

    /// Returns the next request to send, if another member may be asked now.
    fn next_request(&mut self) -> Option<MemberRequest> {
        let asked = self.busy.len() + self.counted.len();
        if self.busy.len() >= self.in_flight_max() || asked >= self.allowed {
            return None;
        }

        let others = [
            &self.busy,
            &self.failed,
            &self.counted,
            &self.abandoned,
            &self.denied,
        ];
        let others: Vec<usize> = others.into_iter().flatten().copied().collect();
        let member = self.stats.member_order().pick(Instant::now(), &others)?;
        assert!(
            !self.denied.contains(&member),
            "a member that denied access is not asked again"
        );
        self.busy.push(member);
        self.first.get_or_insert(member);

        let executed = self.result_quorum.probably_executed();
        Some(MemberRequest {
            member,
            // Another member has already reported these results without a proof, so ask the new
            // member to respond only once it has a certificate.
            wait: if executed.is_some() {
                self.result_quorum.wait().max(Wait::Durable)
            } else {
                self.result_quorum.wait()
            },
            lookups: executed.filter(|all| all.len() <= RECALLED_MAX),
        })
    }

    /// Returns whether it is pointless to continue, because every member denies access, rejects
    /// the transactions or is down. The client still waits for those that are down if only f deny,
    /// since these may be faulty.
    fn has_too_few_members(&self) -> bool {
        let listed = self.stats.member_order().len();
        let is_denied = self.denied.len() >= self.result_quorum.faults_and_one().min(listed);
        (0..listed).all(|member| {
            self.denied.contains(&member)
                || self.result_quorum.is_rejected_by(member)
                || is_denied && self.unreachable.contains(&member)
        })
    }

    /// Returns when the next round should start.
    fn next_round_at(&self) -> Instant {
        let soon = Instant::now() + RETRY_PAUSE;
        let retry_at = self.stats.member_order().next_retry_at(&self.busy);
        retry_at.map_or(soon, |retry_at| retry_at.max(soon))
    }

    /// Starts a new round, in which members that have responded may be asked again.
    fn start_over(&mut self) {
        self.failed.clear();
        if self.busy.is_empty() {
            self.counted.clear();
            self.abandoned.clear();
        }
    }

    fn on_response(
        &mut self,
        member: usize,
        asked: Instant,
        result: Result<AnswersWithProofs, AskError>,
    ) {
        self.busy.retain(|other| *other != member);
        self.abandoned.retain(|other| *other != member);
        self.unreachable.retain(|other| *other != member);

        if let Err(error) = &result
            && error.is_access_denied()
        {
            // A member can deny twice, if it was asked again after we stopped waiting for it.
            if !self.denied.contains(&member) {
                self.denied.push(member);
                self.denials.note(error);
                self.result_quorum.exclude_member();
            }
            // A backoff would delay the error of the next submission.
            self.stats.member_order().pass_over(member);
            return;
        }

        let is_rate_limited =
            matches!(&result, Err(AskError::Problem(problem)) if problem.status == 429);
        self.may_be_accepted |= !is_rate_limited;
        let assessment = match result {
            Ok(evidence) => self.result_quorum.on_response(member, evidence),
            Err(AskError::Problem(problem)) => self.result_quorum.on_problem(member, &problem),
            Err(AskError::Silent) => {
                let mut resend_timer = self.stats.resend_timer();
                let waited = resend_timer.timeout();
                resend_timer.on_timeout(waited);
                Assessment::Deferred(None, "no response".into())
            }
            Err(AskError::Broken(reason)) => {
                self.last = Some(ClientError::Unreachable { reason });
                self.stats
                    .member_order()
                    .failed(member, Instant::now(), None);
                self.failed.push(member);
                if !self.denied.contains(&member) {
                    self.unreachable.push(member);
                }
                return;
            }
            Err(AskError::Malformed(reason)) => {
                Assessment::Invalid(ClientError::Unproved { reason })
            }
        };

        let mut member_order = self.stats.member_order();
        match assessment {
            Assessment::Counted => {
                self.counted.push(member);
                member_order.answered(member);
                member_order.leave_if_slow(member, asked.elapsed());
                drop(member_order);
                // Every member that we asked has responded, but some outcome is still unconfirmed,
                // so ask one more member.
                if self.busy.is_empty() && self.counted.len() >= self.allowed {
                    self.allowed = self.counted.len() + 1;
                }

                let mut resend_timer = self.stats.resend_timer();
                resend_timer.answered(asked.elapsed());
                if self.timeouts > 0 && self.first != Some(member) {
                    resend_timer.gained();
                }
            }
            Assessment::Deferred(after_ms, reason) => {
                self.failed.push(member);
                member_order.failed(member, Instant::now(), after_ms);
                self.last = Some(timed_out(Duration::ZERO, reason));
            }
            Assessment::Invalid(error) => {
                self.failed.push(member);
                member_order.failed(member, Instant::now(), None);
                self.last = Some(error);
            }
        }
    }

    /// Handles the timeout of a request by allowing a request to one more member.
    fn escalate(&mut self, waited: Duration) {
        let mut resend_timer = self.stats.resend_timer();
        resend_timer.on_timeout(waited);
        self.timeouts += 1;

        // Limit resends, because if all members are slow, resending only makes them slower.
        if !resend_timer.may_repeat() && self.timeouts < TIMEOUTS_MAX {
            return;
        }
        drop(resend_timer);

        if self.allowed < self.in_flight_max() + self.counted.len() {
            self.allowed += 1;
        } else if let [oldest, rest @ ..] = self.busy.as_slice()
            && !rest.is_empty()
        {
            // The maximum number of requests is in flight and none has been answered, so stop
            // waiting for the oldest to make room for another.
            self.abandon(*oldest);
        }

        let mut member_order = self.stats.member_order();
        for member in &self.busy {
            member_order.pass_over(*member);
        }
    }

    /// Probes the members that have a request in flight, and stops waiting for those that hang
    /// while another member responds.
    fn abandon_hung(&mut self) {
        let liveness = self.stats.liveness();
        let taken = [self.busy.clone(), liveness.silent()].concat();
        let other = self.stats.member_order().pick(Instant::now(), &taken);
        liveness.probe_due(&self.busy, other);

        for member in self.busy.clone() {
            if liveness.is_hung(member) {
                self.abandon(member);
                let unsuspected = liveness.unsuspected();
                let mut member_order = self.stats.member_order();
                member_order.failed(member, Instant::now(), None);
                member_order.prefer_among(&unsuspected);
            }
        }
    }

    /// Stops waiting for `member`, so that another member can be asked. A late response is still
    /// accepted.
    fn abandon(&mut self, member: usize) {
        self.busy.retain(|other| *other != member);
        self.abandoned.push(member);
        self.may_be_accepted = true;
    }

    /// Returns the error for the transactions that have no outcome.
    fn fallback_error(&self, waited: Duration) -> ClientError {
        match self.denials.of_all(self.stats.member_order().len()) {
            Some(problem) if self.may_be_accepted => return denied_too_late(waited, &problem),
            Some(problem) => return ClientError::Refused { problem },
            None => {}
        }

        let lacks_witnesses = self.result_quorum.probably_executed().is_some()
            && self.stats.member_order().len() < self.result_quorum.faults_and_one();
        let last = match &self.last {
            Some(ClientError::TimedOut { last, .. }) => last,
            // Report a timeout, because members were reached and may still execute the
            // transactions.
            Some(ClientError::Unreachable { reason })
                if !self.busy.is_empty() || !self.denied.is_empty() =>
            {
                reason
            }
            Some(error) => return error.clone(),
            None if lacks_witnesses => &format!(
                "a member reported a result without a proof, as it does if it has pruned the \
                 block. {} members must confirm such a result, so give the addresses of more \
                 members",
                self.result_quorum.faults_and_one()
            ),
            None => "no response",
        };
        timed_out(waited, self.denials.after(last))
    }
}
