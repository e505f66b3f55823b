//! Follows the events of a ledger while members come and go.
//!
//! A [`Tail`] reads the stream of one member. If that stream fails, or stays silent while another
//! member has more events, it resumes at another member. With [`Tail::verified`], the
//! `event_verifier` module checks the events in batches before they are delivered.
//!
//! Invariants:
//! - Sequence numbers have no gaps or repeats, even when the stream switches between members.
//!   Tested by `whatever_one_member_does_every_event_comes_once_and_soon`.
//! - Every stream comes from a member that reports the same chain. Tested by
//!   `a_tail_never_continues_on_another_ledger`.
//! - Progress is stored in the `Tail` and not in a future, so a caller may cancel any call. Tested
//!   by `a_tail_outlives_an_idle_hour_and_the_restart_of_every_member`.

mod offers;

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use consortium_api::{Chosen, Event, EventFilter, ProblemCode, RECEIPTS_MAX};
use consortium_committee::Sizes;
use consortium_crypto::Digest;
use consortium_util::Backoff;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::offers::Offers;
use crate::TrustRoot;
use crate::connect::denial::is_denial;
use crate::connect::event_stream::EventStream;
use crate::connect::hedge::Hedge;
use crate::read::event_verifier::{EventVerifier, Rejected};
use crate::{Api, AskError, Asked, Members, other_ledger};

/// After this long without an event, a member is asked whether it has newer events, in case the
/// current stream is stuck.
const SILENCE_MIN: Duration = Duration::from_millis(250);
/// On an idle ledger, the interval between checks for newer events doubles up to this value.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How long a member may take to respond to a check for newer events.
const CHECK_LIMIT: Duration = Duration::from_millis(400);
/// Members send a keep-alive every 10 s, so a stream that misses two of them is dead.
const KEEP_ALIVE_LIMIT: Duration = Duration::from_secs(25);
/// The pause after every member has failed once.
const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// While events are being collected into a batch, a pause of this length ends the batch, which is
/// then verified.
const LINGER: Duration = Duration::from_millis(1);
/// The maximum time for which events are collected into one batch. It bounds the delay that
/// batching adds.
const BATCH_TIME_MAX: Duration = Duration::from_millis(50);
/// The maximum number of stream bytes that are collected into one batch of events.
const BATCH_BYTES_MAX: u64 = 4 << 20;

/// The members that stream events. Tests replace them.
pub(crate) trait EventSource: Send + Sync {
    /// Opens the stream of `member` at sequence `from`.
    fn open(&self, member: usize, from: u64, filter: EventFilter) -> Asked<'_, EventStream>;

    /// Returns how many transactions `member` has executed.
    fn executed(&self, member: usize, limit: Duration) -> Asked<'_, u64>;

    /// Returns the chain that `member` serves.
    fn chain(&self, member: usize, limit: Duration) -> Asked<'_, Digest>;

    /// Returns the members' APIs, from which proofs are fetched.
    fn apis(&self) -> &[Api];

    /// Returns the members to use from now on, if they have changed.
    fn successor(&self) -> Option<Members> {
        None
    }
}

impl EventSource for Members {
    fn open(&self, member: usize, from: u64, filter: EventFilter) -> Asked<'_, EventStream> {
        Box::pin(async move { self.apis[member].chosen_events(from, &filter).await })
    }

    fn executed(&self, member: usize, limit: Duration) -> Asked<'_, u64> {
        Box::pin(async move { Ok(self.apis[member].status(limit).await?.tip.sequence) })
    }

    fn chain(&self, member: usize, limit: Duration) -> Asked<'_, Digest> {
        Box::pin(async move { Ok(self.apis[member].status(limit).await?.member.chain) })
    }

    fn apis(&self) -> &[Api] {
        &self.apis
    }

    fn successor(&self) -> Option<Members> {
        Some(self.current()).filter(|current| !Arc::ptr_eq(&current.apis, &self.apis))
    }
}

impl Members {
    /// Follows all past and future executed transactions from the sequence `from`, and switches to
    /// another member when one fails. The events are not verified unless you call
    /// [`Tail::verified`].
    pub fn events(&self, from: u64) -> Tail {
        Tail::new(
            Arc::new(self.clone()),
            Arc::clone(&self.hedge),
            from,
            self.limit,
        )
    }
}

/// Can stop a [`Tail`] before it delivers an event.
pub trait EventGate: Send {
    /// Fails if the reader must not pass `event`. It must be safe to cancel.
    fn admit<'a>(&'a mut self, event: &'a Event) -> Asked<'a, ()>;
}

/// Returns a stream like `tail` that delivers only what `gate` has admitted.
pub fn with_gate(tail: Tail, gate: Box<dyn EventGate>) -> Tail {
    Tail {
        gate: Some(gate),
        ..tail
    }
}

/// Executed transactions in ledger order, see [`Members::events`].
pub struct Tail {
    source: Arc<dyn EventSource>,
    hedge: Arc<Hedge>,
    limit: Duration,
    filter: EventFilter,
    /// The chain ID that every member must report. It comes from the genesis file, or else from the
    /// first stream that was opened.
    chain: Option<Digest>,
    verifier: Option<Arc<EventVerifier>>,
    gate: Option<Box<dyn EventGate>>,
    next: u64,
    /// Events and reports of skipped events that are ready to be delivered.
    ready: VecDeque<Chosen>,
    current: Option<Current>,
    /// For each member, the error if it sent a false event or left one out. Such members are not
    /// used again.
    liars: Vec<Option<AskError>>,
    /// For each member, whether it has sent an event that failed verification since the last
    /// progress.
    unproved: Vec<bool>,
    offers: Offers,
    /// The member that was last asked whether it has more events.
    last_checked: usize,
    /// When the reader began waiting without making progress on any stream.
    stuck_since: Option<Instant>,
    /// The number of streams that have failed since the last progress.
    failures: usize,
    /// The error of the last stream that failed.
    trouble: Option<AskError>,
    has_begun: bool,
}

/// The stream that is being read.
struct Current {
    member: usize,
    stream: EventStream,
    opened: Instant,
    /// Whether we left a working stream for this one. We do that when another member claims to have
    /// newer events.
    is_replacement: bool,
    batch: Batch,
    /// When the first event arrived that is still waiting for its proof.
    unverified_since: Option<Instant>,
    /// The error that ended the stream. It is handled after the events that arrived before it.
    ended: Option<AskError>,
}

/// The events of the current stream that are not verified yet.
enum Batch {
    Empty,
    Gathering {
        claims: VecDeque<Chosen>,
        first_at: Instant,
        last_at: Instant,
        /// The value of [`EventStream::received_bytes`] at which the batch is full.
        full_at_bytes: u64,
    },
    Verifying(BoxFuture<'static, Result<Verified, Rejected>>),
}

struct Verified {
    steps: VecDeque<Chosen>,
    /// The remaining events of the batch, which the proof did not cover.
    rest: VecDeque<Chosen>,
}

/// The outcome of waiting on an event stream, which is whichever of these happens first.
enum Waited {
    Step(Chosen),
    Failed(AskError),
    /// The stream is silent, but the member with this index reports that it has newer events.
    Ahead(usize),
}

impl Tail {
    pub(crate) fn new(
        source: Arc<dyn EventSource>,
        hedge: Arc<Hedge>,
        from: u64,
        limit: Duration,
    ) -> Self {
        Self {
            liars: vec![None; hedge.count()],
            unproved: vec![false; hedge.count()],
            source,
            hedge,
            limit,
            filter: EventFilter::default(),
            chain: None,
            verifier: None,
            gate: None,
            next: from,
            ready: VecDeque::new(),
            current: None,
            offers: Offers::default(),
            last_checked: 0,
            stuck_since: None,
            failures: 0,
            trouble: None,
            has_begun: false,
        }
    }

    /// Delivers only the events that match `filter`. The member skips the others, and
    /// [`Tail::position`] advances with them.
    ///
    /// A dishonest member can withhold an event from a filtered stream, even a verified one. To
    /// rule that out, follow all events and filter them yourself.
    pub fn only(self, filter: EventFilter) -> Self {
        Self {
            filter,
            ready: VecDeque::new(),
            current: None,
            ..self
        }
    }

    /// Verifies events against the genesis document in `rules` before delivering them. A member
    /// then cannot invent or change an event. If the stream is unfiltered, it cannot omit one
    /// either.
    ///
    /// Two things have no proof, and are instead compared with what other members report. One is
    /// [`signer`](consortium_api::Event::signer). The other is the operation's JSON form,
    /// if this program was built without the ledger's application. With [`TrustRoot::unchecked`],
    /// only the chain id is checked.
    pub fn verified(self, rules: &TrustRoot) -> Self {
        let verifier = || Arc::new(EventVerifier::new(self.source.apis().into(), rules.clone()));
        Self {
            chain: Some(*rules.chain()),
            verifier: rules.is_checked().then(verifier),
            ready: VecDeque::new(),
            current: None,
            ..self
        }
    }

    /// Returns the sequence of the next event.
    pub fn position(&self) -> u64 {
        self.next
    }

    /// Returns whether an event has been received and verified, but not delivered.
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns the most recent stream error, if one has occurred since the last event. A caller
    /// that gives up waiting can use it to explain why no event arrived.
    pub fn trouble(&self) -> Option<&AskError> {
        self.trouble.as_ref()
    }

    /// Waits for the next event, indefinitely if the ledger is idle. It is safe to cancel.
    ///
    /// # Errors
    ///
    /// Fails if no member can be reached at first, if none makes progress within the limit, if the
    /// event was pruned, or if the members serve another ledger (the problem's code is then
    /// `other_ledger`). It fails at once if every member denies access, for example because the
    /// token was revoked. [`AskError::Malformed`] means that an event could not be verified.
    /// Calling it again after an error tries all members again.
    pub async fn next(&mut self) -> Result<Event, AskError> {
        loop {
            if let Chosen::Event(event) = self.step().await? {
                return Ok(*event);
            }
        }
    }

    /// Waits for the next event, or for the report that the filter has skipped some. A reader that
    /// saves its position after each call never has to read an event twice.
    pub async fn step(&mut self) -> Result<Chosen, AskError> {
        loop {
            if let Some(gate) = &mut self.gate
                && let Some(Chosen::Event(event)) = self.ready.front()
            {
                gate.admit(event).await?;
            }

            if let Some(step) = self.ready.pop_front() {
                self.next = step.last() + 1;
                self.stuck_since = None;
                self.failures = 0;
                self.trouble = None;
                self.unproved.fill(false);
                self.offers = Offers::default();
                return Ok(step);
            }

            if let Err(error) = self.advance().await {
                let mut lies = self.liars.iter().flatten();
                let lie = lies.find(|lie| !lie.is_access_denied()).cloned();
                self.liars.fill(None);
                self.unproved.fill(false);

                let is_clear = error.is_rejection() || error.is_access_denied();
                return Err(match lie {
                    Some(lie) if !is_clear => lie,
                    Some(_) | None => error,
                });
            }
        }
    }

    /// Does the next piece of work: opens a stream, reads from it, or verifies what was read.
    #[crate::compiled_once]
    async fn advance(&mut self) -> Result<(), AskError> {
        self.follow_membership();
        let Some(current) = &mut self.current else {
            return self.open().await;
        };

        if let Some(verifier) = &self.verifier
            && let Some(verdict) = current.verify(verifier, &self.filter).await
        {
            match verdict {
                Ok(steps) => self.ready = steps,
                Err(rejected) => {
                    let member = current.member;
                    self.reject(member, rejected).await?;
                }
            }
            return Ok(());
        }

        let watch = StreamWatch {
            source: &*self.source,
            liars: &self.liars,
            offers: &mut self.offers,
            next: self.next,
            last_checked: &mut self.last_checked,
        };
        match watch.read(current).await {
            Waited::Step(claim) if self.verifier.is_some() => current.gather([claim].into()),
            Waited::Step(step) => self.ready.push_back(step),
            // One member's denial is not final. Opening the next stream shows whether all deny.
            Waited::Failed(AskError::Problem(problem)) if is_denial(&problem) => {
                if problem.status == 403 {
                    // This member would open a stream again, and leave out the same event.
                    self.liars[current.member] = Some(AskError::Problem(problem));
                    self.current = None;
                } else {
                    self.fail(AskError::Broken(problem.message)).await?;
                }
            }
            Waited::Failed(error) => self.fail(error).await?,
            Waited::Ahead(member) => self.change_to(member).await,
        }
        Ok(())
    }

    /// If the members have changed, drops everything that refers to them by their position.
    fn follow_membership(&mut self) {
        let Some(members) = self.source.successor() else {
            return;
        };

        let count = members.apis.len();
        self.liars = vec![None; count];
        self.unproved = vec![false; count];
        self.offers = Offers::default();
        self.current = None;
        self.last_checked = 0;
        self.failures = 0;

        if let Some(verifier) = &mut self.verifier {
            *verifier = Arc::new(verifier.with_apis(Arc::clone(&members.apis)));
        }

        self.hedge = Arc::clone(&members.hedge);
        self.source = Arc::new(members);
    }

    /// Opens a stream at the first member that provides one.
    async fn open(&mut self) -> Result<(), AskError> {
        let opener = self.opener();
        let liars = &self.liars;
        let refusals = &AtomicUsize::new(0);
        let open = |member: usize, _| async move {
            if let Some(lie) = &liars[member] {
                return Err(lie.clone());
            }
            let opened = opener.open(member).await;
            let is_refused = opened
                .as_ref()
                .is_err_and(|error| error.is_rejection() || error.is_access_denied());
            refusals.fetch_add(is_refused.into(), Ordering::Relaxed);
            opened
        };

        let error = match self.hedge.first(self.limit, open).await {
            Ok((member, (chain, stream))) => {
                self.has_begun = true;
                self.chain = Some(chain);
                self.current = Some(Current::new(member, stream, false));
                return Ok(());
            }
            Err(error) => error,
        };

        // A rejection is final only if enough members agree on it. Otherwise one faulty member
        // could end the stream by rejecting the request faster than the others respond.
        let is_final = if error.is_rejection() {
            refusals.load(Ordering::Relaxed) >= self.enough_members()
        } else {
            !self.has_begun || error.is_access_denied()
        };
        if is_final {
            return Err(error);
        }

        self.failures = self.hedge.count();
        self.fail(error).await
    }

    /// Returns how many members must report something before we believe it. That is f + 1, or the
    /// number of members that the client has addresses for, whichever is lower.
    fn enough_members(&self) -> usize {
        let listed = self.hedge.count();
        let faults = self
            .verifier
            .as_ref()
            .map_or(1, |verifier| verifier.faults());
        listed.min(faults.max(Sizes::of(listed).f) + 1)
    }

    /// Returns whether so many members have offered the next event without a proof that the ledger
    /// cannot be idle.
    fn is_stalled(&self) -> bool {
        self.unproved
            .iter()
            .filter(|is_unproved| **is_unproved)
            .count()
            >= self.enough_members()
    }

    /// Drops the current stream, because the events that `member` sent on it failed verification.
    async fn reject(&mut self, member: usize, rejected: Rejected) -> Result<(), AskError> {
        if matches!(rejected, Rejected::False(_)) {
            self.liars[member] = Some(rejected.clone().into());
        }

        let was_stalled = self.is_stalled();
        self.unproved[member] = true;
        // One faulty member can stream an event that the token may not read, whose proof the
        // others rightly withhold. The denial is final only if enough members stream such an event.
        if self.is_stalled() && matches!(rejected, Rejected::Denied(_)) {
            self.current = None;
            return Err(rejected.into());
        }
        if self.is_stalled() && !was_stalled {
            // Restart the timeout a last time, because a faulty member may have started it long
            // ago, while the ledger was idle.
            self.stuck_since = None;
        }
        self.fail(rejected.into()).await
    }

    /// Drops the current stream, and returns `error` if it is time to give up.
    async fn fail(&mut self, error: AskError) -> Result<(), AskError> {
        let mut since = None;
        if let Some(current) = self.current.take() {
            self.hedge.pass_over(current.member);
            self.failures += 1;
            // Restart the timeout if the failed stream had worked for a while. Also restart it if
            // we had switched to this stream from a working one. The time spent waiting for a proof
            // does not count, or a member that is slow to refuse proofs could stall us forever.
            let worked_until = current.unverified_since.unwrap_or_else(Instant::now);
            let has_worked =
                current.is_replacement || worked_until - current.opened > ROUND_PAUSE * 4;
            // In a stall, a stream that was silent for a while has not worked, because an event
            // was due.
            since = (has_worked && !self.is_stalled()).then(Instant::now);
        }

        // Do not time out while a member is starting up. Startup can take a long time, but the
        // member will serve events afterwards.
        let stuck_since = match (since, self.stuck_since) {
            (Some(restarted), _) => restarted,
            (None, Some(earlier)) if !error.has_code(ProblemCode::Bootstrapping) => earlier,
            (None, _) => Instant::now(),
        };
        self.stuck_since = Some(stuck_since);
        if stuck_since.elapsed() > self.limit || self.liars.iter().all(Option::is_some) {
            self.stuck_since = None;
            return Err(error);
        }

        self.trouble = Some(error);
        if self.failures >= self.hedge.count() {
            self.failures = 0;
            sleep(ROUND_PAUSE).await;
        }
        Ok(())
    }

    /// Changes to the stream of `member` if that opens soon, and otherwise keeps the current one.
    async fn change_to(&mut self, member: usize) {
        if let Ok(Ok((_, stream))) = timeout(CHECK_LIMIT, self.opener().open(member)).await {
            self.current = Some(Current::new(member, stream, true));
        }
    }

    fn opener(&self) -> Opener<'_> {
        Opener {
            source: &*self.source,
            filter: &self.filter,
            chain: self.chain,
            from: self.next,
            limit: self.limit,
        }
    }
}

/// Opens a member's event stream at the next sequence number that a [`Tail`] needs.
#[derive(Clone, Copy)]
struct Opener<'a> {
    source: &'a dyn EventSource,
    filter: &'a EventFilter,
    chain: Option<Digest>,
    from: u64,
    limit: Duration,
}

impl Opener<'_> {
    /// Opens the event stream of `member`, and returns it with the member's chain ID. Fails if the
    /// member serves a different chain.
    async fn open(self, member: usize) -> Result<(Digest, EventStream), AskError> {
        let chain = self.source.chain(member, self.limit).await?;
        if self.chain.is_some_and(|expected| expected != chain) {
            return Err(other_ledger());
        }

        let stream = self.source.open(member, self.from, self.filter.clone());
        Ok((chain, stream.await?))
    }
}

impl Current {
    fn new(member: usize, stream: EventStream, is_replacement: bool) -> Self {
        Self {
            member,
            stream,
            opened: Instant::now(),
            is_replacement,
            batch: Batch::Empty,
            unverified_since: None,
            ended: None,
        }
    }

    /// Starts collecting a batch of events to verify, beginning with the events in `claims`.
    fn gather(&mut self, claims: VecDeque<Chosen>) {
        self.unverified_since = Some(Instant::now());
        self.batch = Batch::Gathering {
            claims,
            first_at: Instant::now(),
            last_at: Instant::now(),
            full_at_bytes: self.stream.received_bytes() + BATCH_BYTES_MAX,
        };
    }

    /// Finishes collecting the current batch and verifies it. Returns the verified events, which
    /// may be only a prefix of the batch. Returns `None` if there is no batch.
    #[crate::compiled_once]
    async fn verify(
        &mut self,
        verifier: &Arc<EventVerifier>,
        filter: &EventFilter,
    ) -> Option<Result<VecDeque<Chosen>, Rejected>> {
        if let Batch::Gathering {
            claims,
            first_at,
            last_at,
            full_at_bytes,
        } = &mut self.batch
        {
            while self.ended.is_none()
                && claims.len() < RECEIPTS_MAX
                && self.stream.received_bytes() < *full_at_bytes
                && first_at.elapsed() < BATCH_TIME_MAX
                && let Ok(step) = timeout_at(*last_at + LINGER, self.stream.step()).await
            {
                *last_at = Instant::now();
                match step {
                    Ok(claim) => claims.push_back(claim),
                    Err(error) => self.ended = Some(error),
                }
            }
            self.batch = Batch::verifying(verifier, self.member, filter, mem::take(claims));
        }

        let Batch::Verifying(verdict) = &mut self.batch else {
            return None;
        };
        let verdict = verdict.await;
        self.batch = Batch::Empty;

        let Verified { steps, rest } = match verdict {
            Ok(verified) => verified,
            Err(rejected) => return Some(Err(rejected)),
        };
        self.unverified_since = None;
        if !rest.is_empty() {
            self.batch = Batch::verifying(verifier, self.member, filter, rest);
        }
        Some(Ok(steps))
    }
}

impl Batch {
    fn verifying(
        verifier: &Arc<EventVerifier>,
        member: usize,
        filter: &EventFilter,
        mut rest: VecDeque<Chosen>,
    ) -> Self {
        let verifier = Arc::clone(verifier);
        let filter = filter.clone();
        Self::Verifying(Box::pin(async move {
            let steps = verifier.verify(member, &filter, &mut rest).await?;
            Ok(Verified { steps, rest })
        }))
    }
}

/// Reads a stream while asking the members in turn whether they have newer events.
struct StreamWatch<'a> {
    source: &'a dyn EventSource,
    liars: &'a [Option<AskError>],
    offers: &'a mut Offers,
    next: u64,
    last_checked: &'a mut usize,
}

impl StreamWatch<'_> {
    async fn read(self, current: &mut Current) -> Waited {
        let Self {
            source,
            liars,
            offers,
            next,
            last_checked,
        } = self;
        if let Some(error) = current.ended.take() {
            return Waited::Failed(error);
        }

        let mut silences = Backoff::new(SILENCE_MIN, SILENCE_MAX);
        loop {
            // Ask every member for newer events, including the one that we stream from. That member
            // may be healthy even though our stream's connection is broken.
            let check = async {
                sleep(silences.next_delay()).await;
                *last_checked = (*last_checked + 1) % liars.len();
                if liars[*last_checked].is_some() {
                    return None;
                }
                let asked = timeout(CHECK_LIMIT, source.executed(*last_checked, CHECK_LIMIT)).await;
                matches!(asked, Ok(Ok(executed)) if executed > next).then_some(*last_checked)
            };
            let ahead = tokio::select! {
                biased;
                step = current.stream.step() => {
                    return step.map_or_else(Waited::Failed, Waited::Step);
                }
                ahead = check => ahead,
            };

            if let Some(reporter) = ahead
                && let Some(member) = offers.on_report(reporter, current.opened)
                && liars[member].is_none()
            {
                return Waited::Ahead(member);
            }
            if current.stream.last_input_at().elapsed() > KEEP_ALIVE_LIMIT {
                return Waited::Failed(AskError::Silent);
            }
        }
    }
}

#[cfg(test)]
mod tests;
