//! Fetches the evidence to verify the events that a member streams. Until then, an event is only
//! that member's *claim*.
//!
//! The evidence is one proof for a whole batch from `GET /v1/receipts`, from any member. There is
//! no unverified mode. Fields that a proof does not cover (see `event_check`) are compared with
//! other members, and accepted if none of them disagrees.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consortium_api::{Block, Chosen, Event, EventFilter, Problem, ProblemCode};
use consortium_crypto::PublicKey;

use super::freshness::first_proof;
use super::prover::Prover;
use super::witnesses::{Tally, Vote, contains, events_of, poll};
use crate::connect::denial::is_denial;
use crate::connect::hedge::Hedge;
use crate::connect::views;
use crate::error::malformed;
use crate::lock;
use crate::verify::event_check::{CheckedEvent, EventChecker, Fact};
use crate::verify::known_views::Goal;
use crate::{Api, AskError, ClientError, Members, TrustRoot};

/// The timeout of one request for evidence. A member waits up to 5 s for a certificate.
const EVIDENCE_LIMIT: Duration = Duration::from_secs(10);
/// How long to wait for other members to confirm or contradict a field that no proof covers. If
/// none of them responds in time, the field is accepted.
const CONFIRM_LIMIT: Duration = Duration::from_secs(2);
/// How long a confirmed signer name is cached, measured by block timestamps. On a filtered stream,
/// the client does not see the operations that change names. This limit bounds how long it then
/// accepts an outdated name.
const NAME_LIFETIME_US: u64 = 60_000_000;
/// The maximum number of cached signer names. At this limit, the cache is cleared.
const NAMES_MAX: usize = 4096;

/// Why the events that a member streamed could not be verified.
#[derive(Clone, Debug)]
pub(crate) enum Rejected {
    /// The events contradict the ledger, so the member that sent them is faulty.
    False(String),
    /// No evidence for the events is available at the moment.
    Unsupported(String),
    /// The client's credentials do not permit it to see the evidence.
    Denied(Problem),
}

impl From<ClientError> for Rejected {
    fn from(error: ClientError) -> Self {
        Self::False(error.to_string())
    }
}

impl From<Rejected> for AskError {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::False(reason) | Rejected::Unsupported(reason) => Self::Malformed(reason),
            Rejected::Denied(problem) => Self::Problem(problem),
        }
    }
}

/// Verifies streamed events, using evidence from any of the members that the client knows.
pub(crate) struct EventVerifier {
    apis: Arc<[Api]>,
    /// Chooses the member that is asked for a proof.
    hedge: Hedge,
    rules: TrustRoot,
    checker: EventChecker,
    prover: Prover,
    memory: Mutex<Memory>,
}

#[derive(Default)]
struct Memory {
    names: BTreeMap<PublicKey, Name>,
    /// The ledger is known to have at least this many events.
    events_count: u64,
}

struct Name {
    signer: Option<String>,
    until_us: u64,
}

impl EventVerifier {
    pub(crate) fn new(apis: Arc<[Api]>, rules: TrustRoot) -> Self {
        let rules = rules.with_short_proofs();
        Self {
            prover: Prover::of(&apis, rules.clone()),
            hedge: Hedge::new(apis.len()),
            checker: EventChecker::new(rules.clone()),
            memory: Mutex::default(),
            apis,
            rules,
        }
    }

    /// Verifies the first items that `member` streamed, removes them from the queue `claims` and
    /// returns them. At least one item is verified, and the rest stay queued for the next call.
    pub(crate) async fn verify(
        &self,
        member: usize,
        filter: &EventFilter,
        claims: &mut VecDeque<Chosen>,
    ) -> Result<VecDeque<Chosen>, Rejected> {
        let mut events: Vec<&Event> = Vec::new();
        for claim in claims.iter() {
            if let Chosen::Event(event) = claim {
                events.push(event);
            }
        }
        if events.is_empty() {
            let last = claims.back().map_or(0, Chosen::last);
            self.confirm_passed(member, last).await?;
            return Ok(std::mem::take(claims));
        }

        let checked_events = self
            .events(member, &events, filter.has_hex_operations)
            .await?;
        let mut verified = VecDeque::new();
        for checked in checked_events {
            // The member's filter may have skipped events before this one. The skipped events must
            // exist, because this later event has been verified.
            while let Some(passed @ Chosen::Passed { .. }) = claims.pop_front() {
                verified.push_back(passed);
            }
            verified.push_back(filtered(checked, filter));
        }
        Ok(verified)
    }

    /// Verifies the events that a member streamed (`claims`), which are in ascending order. Returns
    /// one or more verified events from the start of that list. `accepts_hex` says whether the
    /// reader has asked for operations in hex.
    async fn events(
        &self,
        member: usize,
        claims: &[&Event],
        accepts_hex: bool,
    ) -> Result<Vec<CheckedEvent>, Rejected> {
        let sequences: Vec<u64> = claims.iter().map(|claim| claim.sequence).collect();
        let mut proved = self.batch_proof(&sequences).await;
        // A narrow token is denied the whole proof because of one event, which may be a later one.
        if sequences.len() > 1 && proved.as_ref().is_err_and(AskError::is_proof_withheld) {
            proved = self.batch_proof(&sequences[..1]).await;
        }
        let facts = proved.map_err(|error| self.without_proof(sequences[0], error))?;

        let mut checked = Vec::new();
        for (claim, fact) in claims.iter().zip(facts) {
            match self.checker.compare_as(claim, fact, accepts_hex) {
                Ok(event) => checked.push(event),
                Err(error) if checked.is_empty() => return Err(error.into()),
                // This event is false. Deliver the verified events before it first.
                Err(_) => break,
            }
        }

        let mut rest = &checked[..];
        while let Some(first) = rest.first() {
            let count = rest.partition_point(|event| event.header.height == first.header.height);
            self.confirm_unproved(member, &rest[..count], accepts_hex)
                .await?;
            rest = &rest[count..];
        }
        Ok(checked)
    }

    async fn batch_proof(&self, sequences: &[u64]) -> Result<Vec<Fact>, AskError> {
        let prove = |member: usize, limit| async move {
            let proof = self.apis[member].event_proof(sequences, limit).await?;
            let goal = Goal::View(proof.certificate.ballot.view);
            views::reach(&self.rules, &*self.prover.transport, member, goal).await?;
            let facts = self.checker.facts(&proof, sequences).map_err(malformed)?;
            self.note_events_count(
                proof
                    .headers
                    .last()
                    .map_or(0, |header| header.receipts.size),
            );
            Ok(facts)
        };
        first_proof(&self.hedge, EVIDENCE_LIMIT, self.faults(), prove).await
    }

    /// Returns the error for the event `sequence`, for which no member has given a valid proof.
    fn without_proof(&self, sequence: u64, error: AskError) -> Rejected {
        match error {
            AskError::Problem(problem)
                if is_denial(&problem) || problem.code == ProblemCode::ProofWithheld =>
            {
                denied(sequence, problem)
            }
            // The invalid proof can only have come from the member that streamed the event.
            AskError::Malformed(reason) if self.apis.len() == 1 => Rejected::False(reason),
            error @ (AskError::Broken(_)
            | AskError::Silent
            | AskError::Problem(_)
            | AskError::Malformed(_)) => {
                Rejected::Unsupported(format!("no member proves event {sequence}: {error}"))
            }
        }
    }

    /// Asks other members to confirm the fields of `events` that no proof covers. All the events
    /// must be in one block.
    async fn confirm_unproved(
        &self,
        member: usize,
        events: &[CheckedEvent],
        accepts_hex: bool,
    ) -> Result<(), Rejected> {
        let changes_names =
            |checked: &CheckedEvent| checked.event.operation.get("ledger").is_some();
        let may_change_names = events.iter().any(changes_names);
        if may_change_names {
            lock(&self.memory).names.clear();
        }

        if events
            .iter()
            .all(|checked| checked.is_complete && self.is_named(checked))
        {
            return Ok(());
        }

        let height = events[0].header.height.0;
        let claims = events
            .iter()
            .map(|checked| self.checker.as_in_block(&checked.event, accepts_hex));
        let claims: &Vec<_> = &claims.collect();
        let vote = |other: usize| async move {
            let block = self.apis[other].whole_block(height, CONFIRM_LIMIT);
            Vote::on(block.await, |block| contains(&block, claims))
        };
        let tally = self.poll_others(member, vote).await;
        if tally.agree < self.faults() && tally.contradict > 0 {
            return Err(self.disputed(height, tally));
        }

        if may_change_names {
            return Ok(());
        }

        let names = &mut lock(&self.memory).names;
        for CheckedEvent { event, header, .. } in events {
            if names.len() >= NAMES_MAX {
                names.clear();
            }
            let name = Name {
                signer: event.signer.clone(),
                until_us: header.timestamp_us.saturating_add(NAME_LIFETIME_US),
            };
            names.insert(event.client, name);
        }
        Ok(())
    }

    /// Returns whether the event's signer name matches the genesis file or was confirmed recently.
    fn is_named(&self, checked: &CheckedEvent) -> bool {
        let CheckedEvent { event, header, .. } = checked;
        let client = &event.client;
        let signer = &event.signer;
        let mut founders = self
            .rules
            .genesis()
            .into_iter()
            .flat_map(|genesis| &genesis.founders);
        let is_current =
            |name: &Name| name.signer == *signer && header.timestamp_us <= name.until_us;
        let is_confirmed = lock(&self.memory).names.get(client).is_some_and(is_current);
        is_confirmed
            || founders.any(|founder| {
                founder.identity == *client && Some(&founder.name) == signer.as_ref()
            })
    }

    /// Checks that an event with the sequence number `last` exists. `member` has reported that no
    /// event up to `last` matched the filter. Without this check, a faulty member could move the
    /// reader beyond the end of the ledger.
    async fn confirm_passed(&self, member: usize, last: u64) -> Result<(), Rejected> {
        if last < lock(&self.memory).events_count {
            return Ok(());
        }

        let vote = |other: usize| async move {
            match self.apis[other].status(CONFIRM_LIMIT).await {
                Ok(status) if status.tip.sequence > last => Vote::Agrees,
                Ok(_) => Vote::Lags,
                Err(_) => Vote::Abstains,
            }
        };
        let tally = self.poll_others(member, vote).await;
        if tally.agree >= self.faults() {
            return Ok(());
        }

        let Err(refusal) = self.batch_proof(&[last]).await else {
            return Ok(());
        };

        // The token may not read the event, so we believe the member unless another one lacks it.
        if refusal.is_proof_withheld() && tally.lag == 0 {
            return Ok(());
        }

        if let AskError::Problem(problem) = refusal
            && is_denial(&problem)
        {
            return Err(denied(last, problem));
        }
        let reason = format!("a member skipped to event {last}, but no member proves it exists");
        Err(Rejected::Unsupported(reason))
    }

    /// Verifies the events in a block from `member`, and compares the unproved fields with other
    /// members. Returns whether the header and every transaction were proved or confirmed.
    #[crate::compiled_once]
    async fn block(&self, member: usize, block: &Block) -> Result<bool, Rejected> {
        let height = block.header.height.0;
        let events = events_of(block);
        let claims: Vec<&Event> = events.iter().collect();
        let mut rest = &claims[..];
        while !rest.is_empty() {
            let checked = self.events(member, rest, false).await?;
            if checked.iter().any(|event| event.header != block.header) {
                let reason = format!("the header of block {height} differs from the ledger");
                return Err(Rejected::False(reason));
            }
            rest = &rest[checked.len()..];
        }

        let vote = |other: usize| async move {
            let theirs = self.apis[other].whole_block(height, CONFIRM_LIMIT);
            // Do not compare the certificate's signers. Each member keeps the votes that it
            // received first, so correct members can list different signers.
            Vote::on(theirs.await, |theirs| {
                (theirs.digest, theirs.kind) == (block.digest, block.kind)
                    && theirs.transactions == block.transactions
            })
        };
        let tally = self.poll_others(member, vote).await;
        if tally.agree < self.faults() && (tally.contradict > 0 || tally.lag > self.faults()) {
            return Err(self.disputed(height, tally));
        }

        let is_proved = !events.is_empty() && events.len() == block.transactions.len();
        Ok(is_proved || tally.agree >= self.faults())
    }

    async fn poll_others<F>(&self, member: usize, vote: impl Fn(usize) -> F) -> Tally
    where
        F: Future<Output = Vote>,
    {
        let others = (0..self.apis.len()).filter(|other| *other != member);
        let others: Vec<usize> = others.collect();
        poll(others, self.faults(), CONFIRM_LIMIT, vote).await
    }

    /// Returns the error for a block that other members contradict. Its sender counts as faulty
    /// only if more than f members contradict it, because one of those must be correct.
    fn disputed(&self, height: u64, tally: Tally) -> Rejected {
        if tally.contradict > self.faults() {
            let reason =
                format!("other members contradict what one member says about block {height}");
            return Rejected::False(reason);
        }
        Rejected::Unsupported(format!("the members disagree about block {height}"))
    }

    /// Returns the fault threshold f, but at least 1. We do not rely on f = 0, because the
    /// committee may have grown and a faulty member may be hiding that change from us.
    pub(crate) fn faults(&self) -> usize {
        self.rules.faults_among(self.apis.len()).max(1)
    }

    /// Returns a verifier for the same ledger that asks other members.
    pub(crate) fn with_apis(&self, apis: Arc<[Api]>) -> Self {
        Self::new(apis, self.rules.clone())
    }

    fn note_events_count(&self, count: u64) {
        let mut memory = lock(&self.memory);
        memory.events_count = memory.events_count.max(count);
    }
}

/// A block that has been checked against proofs and other members, without finding a contradiction.
pub struct CheckedBlock {
    pub block: Block,
    /// Whether the block's header and all its transactions were confirmed, either by proofs or by
    /// other members.
    pub is_verified: bool,
}

impl Members {
    /// Returns the block at `height`, after verifying its transactions in the same way as streamed
    /// events. `rules` must come from a genesis file.
    pub async fn verified_block(
        &self,
        height: u64,
        rules: &TrustRoot,
    ) -> Result<CheckedBlock, AskError> {
        let Self { apis, hedge, .. } = &self.current();
        let verifier = &EventVerifier::new(Arc::clone(apis), rules.clone());
        let fetch = |member: usize, limit| async move {
            let block = apis[member].whole_block(height, limit).await?;
            if block.header.chain != *rules.chain() {
                return Err(crate::other_ledger());
            }
            let is_verified = verifier.block(member, &block).await?;
            Ok(CheckedBlock { block, is_verified })
        };

        let (_, checked) = hedge.first(self.limit, fetch).await?;
        Ok(checked)
    }
}

/// Applies the reader's `filter` to a verified event. An event that does not match is reported as
/// skipped.
fn filtered(CheckedEvent { event, keys, .. }: CheckedEvent, filter: &EventFilter) -> Chosen {
    let keys = keys.unwrap_or_else(|| vec![filter.prefix.clone()]);
    // The operations of agreements are always in hex.
    let operation = match event.operation.as_str() {
        Some(digits) if filter.party.is_some() => hex::decode(digits).unwrap_or_default(),
        Some(_) | None => Vec::new(),
    };

    let name = event.signer.as_deref();
    if filter.takes(&keys, &event.client, name) && filter.takes_agreement(&operation, name) {
        return Chosen::Event(Box::new(event));
    }
    let last = event.sequence;
    Chosen::Passed { last }
}

fn denied(sequence: u64, problem: Problem) -> Rejected {
    let message = format!("event {sequence} cannot be verified: {problem}");
    Rejected::Denied(Problem { message, ..problem })
}
