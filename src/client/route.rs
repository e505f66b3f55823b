//! Sends one signed group of transactions to members until every transaction has an outcome.
//!
//! The transactions go to as few members as possible. Another member is added if one fails, hangs
//! or exceeds the timeout, as in Dean and Barroso, "The Tail at Scale" (2013). If a member has
//! claimed results without proving them, the next member is first asked to look the transactions
//! up, which is cheaper than submitting them again.
//!
//! Invariants:
//! - Every member gets the same bytes, so no transaction executes twice.
//! - At most f + 1 requests are in flight, not counting those that we have stopped waiting for.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::Wait;
use consortium_blocks::{Bounds, SignedGroup};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::ClientError;
use super::backoff::Backoff;
use super::liveness::Liveness;
use super::member_order::MemberOrder;
use super::missing_proofs::{AnswersWithProofs, RECALLED_MAX, Source};
use super::result_quorum::{Heard, ResultQuorum, Told};
use super::rules::Rules;
use super::transport::{AskError, Transport};
use super::views::{follow, is_ahead};

/// The minimum pause before a member that has responded is asked again.
const AGAIN: Duration = Duration::from_millis(50);
/// The interval between checks for members that hang.
const GLANCE: Duration = Duration::from_millis(50);
/// After this many timeouts, a submission is resent to another member even if the budget for
/// resends (see `backoff`) is used up.
const SILENCES_MAX: u32 = 3;

/// What the client knows about the members, shared by all submissions in flight.
#[derive(Debug)]
pub(crate) struct Known {
    member_order: Mutex<MemberOrder>,
    backoff: Mutex<Backoff>,
    liveness: Liveness,
}

impl Known {
    pub(crate) fn new(transport: Arc<dyn Transport>, seed: u64) -> Self {
        Self {
            member_order: Mutex::new(MemberOrder::new(transport.members_count(), seed)),
            backoff: Mutex::new(Backoff::default()),
            liveness: Liveness::new(transport),
        }
    }

    pub(crate) fn member_order(&self) -> MutexGuard<'_, MemberOrder> {
        self.member_order
            .lock()
            .expect("the lock should not be poisoned")
    }

    pub(crate) fn backoff(&self) -> MutexGuard<'_, Backoff> {
        self.backoff
            .lock()
            .expect("the lock should not be poisoned")
    }

    pub(crate) fn liveness(&self) -> &Liveness {
        &self.liveness
    }
}

/// A signed group of transactions to send, with the stage to wait for and the timeout.
#[derive(Clone, Debug)]
pub(crate) struct Parcel {
    pub(crate) group: SignedGroup,
    /// The signed transactions, encoded as the request body.
    pub(crate) bytes: Bytes,
    pub(crate) bounds: Bounds,
    pub(crate) wait: Wait,
    pub(crate) limit: Duration,
}

/// A request to one member.
struct MemberRequest {
    member: usize,
    /// The sequence numbers of transactions to look up before submitting, because they have
    /// probably executed already.
    known: Option<Vec<u64>>,
    wait: Wait,
}

/// The member, the start time and the result of one request.
type Attempt = (usize, Instant, Result<AnswersWithProofs, AskError>);

/// Sends `parcel` until every transaction has an outcome or the timeout has passed.
pub(crate) async fn route(
    transport: &dyn Transport,
    known: &Known,
    parcel: &Parcel,
    result_quorum: ResultQuorum<'_>,
) -> Vec<Told> {
    let (rules, start) = (result_quorum.rules(), Instant::now());
    let deadline = start + parcel.limit;
    let mut routing = Routing::new(known, result_quorum);
    let mut asks = FuturesUnordered::new();
    known.backoff().sent();
    let mut pause = known.backoff().timeout();
    let mut silence = start + pause;
    let mut glance = start + known.backoff().usual();
    let mut again = routing.again_at();
    loop {
        while let Some(member_request) = routing.next_member_request() {
            asks.push(ask(transport, rules, parcel, member_request, deadline));
        }
        tokio::select! {
            biased;
            Some(attempt) = asks.next(), if !asks.is_empty() => {
                routing.hear(attempt);
                if routing.result_quorum.is_settled() {
                    break;
                }
                again = routing.again_at();
            }
            () = sleep_until(deadline) => break,
            () = sleep_until(silence), if !asks.is_empty() => {
                routing.escalate(pause);
                pause = known.backoff().timeout();
                silence = Instant::now() + pause;
            }
            () = sleep_until(glance), if !asks.is_empty() => {
                routing.leave_hanging();
                glance = Instant::now() + GLANCE;
            }
            () = sleep_until(again) => {
                routing.start_over();
                again = routing.again_at();
            }
        }
    }
    drop(asks);
    let otherwise = routing.otherwise(parcel.limit);
    routing.result_quorum.into_told(&otherwise)
}

async fn ask(
    transport: &dyn Transport,
    rules: &Rules,
    parcel: &Parcel,
    member_request: MemberRequest,
    deadline: Instant,
) -> Attempt {
    let (member, asked) = (member_request.member, Instant::now());
    let source = Source {
        transport,
        member,
        client: parcel.group.client,
        deadline,
    };
    if let Some(known) = &member_request.known
        && let Some(evidence) = source.recall(known).await
    {
        return (member, asked, Ok(evidence));
    }
    let answer = async {
        let limit = deadline.saturating_duration_since(Instant::now());
        let sent =
            transport.submit_proved(member, parcel.bytes.clone(), member_request.wait, limit);
        let answers = sent.await?;
        if is_ahead(rules, &answers) {
            follow(rules, transport, member).await?;
        }
        Ok(source.complete(rules, answers).await)
    };
    (member, asked, answer.await)
}

struct Routing<'a> {
    known: &'a Known,
    result_quorum: ResultQuorum<'a>,
    /// The maximum number of members to use at once. It counts members with a request in flight
    /// (`busy`) and members whose response was accepted in this round (`helped`).
    allowed: usize,
    /// The members with a request in flight.
    busy: Vec<usize>,
    /// The members that have just failed or rejected the submission. They are skipped until the
    /// next round of retries.
    spent: Vec<usize>,
    /// The members whose response was counted in this round.
    helped: Vec<usize>,
    /// The members that still have the request, but that we no longer wait for.
    left: Vec<usize>,
    /// The member that was asked first.
    first: Option<usize>,
    silences: u32,
    last: Option<ClientError>,
}

impl<'a> Routing<'a> {
    fn new(known: &'a Known, result_quorum: ResultQuorum<'a>) -> Self {
        Self {
            known,
            allowed: result_quorum.members_want(),
            result_quorum,
            busy: Vec::new(),
            spent: Vec::new(),
            helped: Vec::new(),
            left: Vec::new(),
            first: None,
            silences: 0,
            last: None,
        }
    }

    /// Returns the maximum number of requests in flight.
    fn most(&self) -> usize {
        self.result_quorum.faults_and_one()
    }

    /// Returns the next request to send, if another member may be asked now.
    fn next_member_request(&mut self) -> Option<MemberRequest> {
        let asked = self.busy.len() + self.helped.len();
        if self.busy.len() >= self.most() || asked >= self.allowed {
            return None;
        }
        let others = [&self.busy, &self.spent, &self.helped, &self.left];
        let others: Vec<usize> = others.into_iter().flatten().copied().collect();
        let member = self.known.member_order().pick(Instant::now(), &others)?;
        self.busy.push(member);
        self.first.get_or_insert(member);
        let known = self.result_quorum.known();
        Some(MemberRequest {
            member,
            // Another member has already reported these results without a proof, so ask the new
            // member to respond only once it has a certificate.
            wait: if known.is_some() {
                self.result_quorum.wait().max(Wait::Durable)
            } else {
                self.result_quorum.wait()
            },
            known: known.filter(|known| known.len() <= RECALLED_MAX),
        })
    }

    /// Returns when the next round should start.
    fn again_at(&self) -> Instant {
        let soon = Instant::now() + AGAIN;
        let rested = self.known.member_order().next_rested(&self.busy);
        rested.map_or(soon, |rested| rested.max(soon))
    }

    /// Starts a new round, in which members that have responded may be asked again.
    fn start_over(&mut self) {
        self.spent.clear();
        if self.busy.is_empty() {
            self.helped.clear();
            self.left.clear();
        }
    }

    fn hear(&mut self, (member, asked, result): Attempt) {
        self.busy.retain(|other| *other != member);
        self.left.retain(|other| *other != member);
        let heard = match result {
            Ok(evidence) => self.result_quorum.hear(member, &evidence),
            Err(AskError::Problem(problem)) => self.result_quorum.hear_problem(member, &problem),
            Err(AskError::Silent) => {
                let mut backoff = self.known.backoff();
                let waited = backoff.timeout();
                backoff.silent(waited);
                Heard::Later(None, "no response".into())
            }
            Err(AskError::Broken(reason)) => {
                self.last = Some(ClientError::Unreachable {
                    reason: reason.clone(),
                });
                self.known
                    .member_order()
                    .failed(member, Instant::now(), None);
                self.spent.push(member);
                return;
            }
            Err(AskError::Malformed(reason)) => Heard::Lies(ClientError::Unproved { reason }),
        };
        match heard {
            Heard::Helps => self.helped.push(member),
            Heard::Later(..) | Heard::Lies(_) => self.spent.push(member),
        }
        let mut member_order = self.known.member_order();
        match heard {
            Heard::Helps => {
                member_order.answered(member);
                drop(member_order);
                // Every member that we asked has responded, but some outcome is still unconfirmed,
                // so ask one more member.
                if self.busy.is_empty() && self.helped.len() >= self.allowed {
                    self.allowed = self.helped.len() + 1;
                }
                let mut backoff = self.known.backoff();
                backoff.answered(asked.elapsed());
                if self.silences > 0 && self.first != Some(member) {
                    backoff.gained();
                }
            }
            Heard::Later(after_ms, reason) => {
                member_order.failed(member, Instant::now(), after_ms);
                self.last = Some(timed_out(Duration::ZERO, reason));
            }
            Heard::Lies(error) => {
                member_order.failed(member, Instant::now(), None);
                self.last = Some(error);
            }
        }
    }

    /// Handles a timeout after `waited` by allowing a request to one more member.
    fn escalate(&mut self, waited: Duration) {
        let mut backoff = self.known.backoff();
        backoff.silent(waited);
        self.silences += 1;
        // Limit resends, because if all members are slow, resending only makes them slower.
        if !backoff.may_repeat() && self.silences < SILENCES_MAX {
            return;
        }
        drop(backoff);
        if self.allowed < self.most() + self.helped.len() {
            self.allowed += 1;
        } else if let [oldest, rest @ ..] = self.busy.as_slice()
            && !rest.is_empty()
        {
            // The maximum number of requests is in flight and none has been answered, so stop
            // waiting for the oldest to make room for another.
            self.leave(*oldest);
        }
        let mut member_order = self.known.member_order();
        self.busy
            .iter()
            .for_each(|member| member_order.pass_over(*member));
    }

    /// Probes the members in `busy`, and stops waiting for those that hang while another member
    /// responds.
    fn leave_hanging(&mut self) {
        let liveness = self.known.liveness();
        let taken = [self.busy.clone(), liveness.silent()].concat();
        let other = self.known.member_order().pick(Instant::now(), &taken);
        liveness.look(&self.busy, other);
        for member in self.busy.clone() {
            if liveness.is_asleep(member) {
                self.leave(member);
                let unsuspected = liveness.unsuspected();
                let mut member_order = self.known.member_order();
                member_order.failed(member, Instant::now(), None);
                member_order.prefer_among(&unsuspected);
            }
        }
    }

    /// Stops waiting for `member`, so that another member can be asked. A late response is still
    /// accepted.
    fn leave(&mut self, member: usize) {
        self.busy.retain(|other| *other != member);
        self.left.push(member);
    }

    /// Returns the error for the transactions that have no outcome.
    fn otherwise(&self, limit: Duration) -> ClientError {
        match &self.last {
            Some(ClientError::TimedOut { last, .. }) => timed_out(limit, last.clone()),
            // Report a timeout, because other members were reached and may still execute the
            // transactions.
            Some(ClientError::Unreachable { reason }) if !self.busy.is_empty() => {
                timed_out(limit, reason.clone())
            }
            Some(error) => error.clone(),
            None => timed_out(limit, "no response".into()),
        }
    }
}

fn timed_out(limit: Duration, last: String) -> ClientError {
    let after_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
    ClientError::TimedOut { after_ms, last }
}
