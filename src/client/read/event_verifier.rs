//! Fetches the evidence to verify the events that a member streams. Until then, an event is only
//! that member's *claim*.
//!
//! The evidence is, in order of preference:
//!
//! 1. one proof for the whole batch from `GET /v1/receipts`, from any member;
//! 2. the same block from f + 1 members;
//! 3. the offline proof of each transaction, which members serve until the transaction expires.
//!
//! The last two kinds of evidence are also available from members that run earlier releases. There
//! is no unverified mode, so a member gains nothing by pretending to run an earlier release. Fields
//! that a proof does not cover (see `event_check`) are compared with other members, and accepted if
//! none of them disagrees.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consortium_api::{Chosen, DetailedBlock, DetailedEvent, EventFilter, Problem};
use consortium_blocks::Header;
use consortium_blocks::proof::Proof;
use consortium_blocks::receipts::Receipt;
use consortium_committee::Sizes;
use consortium_crypto::PublicKey;

use super::freshness::first_proof;
use super::prover::{Prover, Request};
use super::witnesses::{Tally, Vote, contains, events_of, poll};
use crate::connect::denial::{PROOF_WITHHELD, is_denial};
use crate::connect::hedge::Hedge;
use crate::connect::views;
use crate::error::malformed;
use crate::lock;
use crate::verify::event_check::{CheckedEvent, EventChecker, Fact};
use crate::verify::known_views::Goal;
use crate::{Api, AskError, ClientError, Members, Shown, TrustRoot};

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

/// The error code of a member that does not have a route, because it runs an earlier release.
const UNKNOWN_PATH: &str = "unknown_path";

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
    /// Verified headers, starting at the block of the next event. A transaction's proof may carry
    /// the certificate of a later block, and these headers link the transaction's block to that
    /// one. The map covers at most a transaction's lifetime in blocks.
    headers: BTreeMap<u64, Header>,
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
        let mut events: Vec<&DetailedEvent> = Vec::new();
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
        claims: &[&DetailedEvent],
        accepts_hex: bool,
    ) -> Result<Vec<CheckedEvent>, Rejected> {
        let sequences: Vec<u64> = claims.iter().map(|claim| claim.event.sequence).collect();
        let facts = match self.batch_proof(&sequences).await {
            Ok(facts) => facts,
            Err(refusal) => {
                if let Some(agreed) = self.agreement(claims, accepts_hex).await? {
                    return Ok(agreed);
                }

                let fact = self.offline_proof(member, claims[0]).await;
                let rejected = |error| match refusal {
                    // The client knows only one member, so the invalid proof came from the member
                    // that streamed the events.
                    AskError::Malformed(reason) if self.apis.len() == 1 => Rejected::False(reason),
                    AskError::Malformed(_)
                    | AskError::Broken(_)
                    | AskError::Silent
                    | AskError::Problem(_) => unsupported(claims[0], refusal, error),
                };
                vec![fact.map_err(rejected)?]
            }
        };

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

    /// Verifies the leading events in `claims` that belong to one block, by fetching that block
    /// from f + 1 members. Returns `None` if the client knows too few members or too few respond.
    async fn agreement(
        &self,
        claims: &[&DetailedEvent],
        accepts_hex: bool,
    ) -> Result<Option<Vec<CheckedEvent>>, Rejected> {
        let listed = self.apis.len();
        let needed = self.faults() + 1;
        if listed < needed {
            return Ok(None);
        }

        let height = claims[0].event.height;
        let claims = claims
            .iter()
            .take_while(|claim| claim.event.height == height);
        let claims: &Vec<_> = &claims
            .map(|claim| self.checker.as_in_block(claim, accepts_hex))
            .collect();

        // The members must also agree on the header, so collect the header that each one returns.
        let headers = &Mutex::new(Vec::new());
        let vote = |member: usize| async move {
            let block = self.apis[member].whole_block(height.0, EVIDENCE_LIMIT);
            Vote::on(block.await, |block| {
                let agrees = block.header.chain == *self.rules.chain() && contains(&block, claims);
                if agrees {
                    lock(headers).push(block.header);
                }
                agrees
            })
        };
        let tally = poll((0..listed).collect(), needed, CONFIRM_LIMIT, vote).await;
        if tally.contradict >= needed {
            return Err(contradicted(height.0));
        }

        let headers = lock(headers);
        let is_common =
            |one: &&Header| headers.iter().filter(|other| other == one).count() >= needed;
        let agreed = |header: &Header| {
            let complete = |claim: &Cow<DetailedEvent>| self.checker.agreed(claim, header.clone());
            claims.iter().map(complete).collect()
        };
        Ok(headers.iter().find(is_common).map(agreed))
    }

    async fn offline_proof(&self, member: usize, claim: &DetailedEvent) -> Result<Fact, AskError> {
        let name = (claim.event.client, claim.event.client_sequence);
        let proof = self
            .prover
            .transaction(member, name, EVIDENCE_LIMIT)
            .await?;
        let proof = proof.ok_or_else(|| malformed("the response contains no proof"))?;

        let shown = self.rules.check_proof(&proof).map_err(malformed)?;
        let other_kind = || malformed("the proof is not a transaction proof");
        let Proof::Transaction(proof) = proof else {
            return Err(other_kind());
        };
        let Shown::Transaction(proved) = shown else {
            return Err(other_kind());
        };

        let receipt = Receipt::from_bytes(&proof.receipt).map_err(malformed)?;
        let parent_height = receipt.height.saturating_sub(1);
        {
            let mut memory = lock(&self.memory);
            memory.headers = memory.headers.split_off(&parent_height);
            memory.headers.insert(proof.header.height.0, proof.header);
        }

        let header = self.header(member, receipt.height).await?;
        let parent = self.header(member, parent_height).await.ok();
        Ok(Fact {
            operation: proved.transaction.operation,
            first_sequence: parent.map(|parent| parent.receipts.size),
            receipt,
            header,
        })
    }

    /// Returns the header at `height`. It is verified by following the parent hashes back from the
    /// nearest verified header.
    async fn header(&self, member: usize, height: u64) -> Result<Header, AskError> {
        let above = lock(&self.memory).nearest_header(height);
        let mut header = above.ok_or_else(|| {
            malformed("no certified block header is known at or above the event's height")
        })?;
        while header.height.0 > height {
            let path = format!("/v1/blocks/{}?limit=0", header.height.0 - 1);
            let parent: DetailedBlock = self.apis[member].get(&path, EVIDENCE_LIMIT).await?;
            if parent.header.digest() != header.previous {
                return Err(malformed(
                    "a block header is not in the hash chain of the certified \
                    header",
                ));
            }

            header = parent.header;
            let mut memory = lock(&self.memory);
            memory.headers.insert(header.height.0, header.clone());
        }
        Ok(header)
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
            |checked: &CheckedEvent| checked.event.event.operation.get("ledger").is_some();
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
            names.insert(event.event.client, name);
        }
        Ok(())
    }

    /// Returns whether the event's signer name matches the genesis file or was confirmed recently.
    fn is_named(&self, checked: &CheckedEvent) -> bool {
        let CheckedEvent { event, header, .. } = checked;
        let client = &event.event.client;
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

        // A member that runs an earlier release may be unable to prove that the event exists,
        // because it serves no batch proofs and possibly no state proofs. We believe such a member
        // unless another member lacks the event. The same goes for an event that the token may not
        // read.
        let cannot_prove = refusal.has_code(UNKNOWN_PATH) || refusal.is_proof_withheld();
        let is_undisputed = cannot_prove && tally.lag == 0;
        if is_undisputed || self.certified_events_count(member).await > Some(last) {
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

    /// Asks `member` to prove its newest certified state, and returns the number of events that had
    /// executed by then.
    async fn certified_events_count(&self, member: usize) -> Option<u64> {
        let request = Request::plain(member, CONFIRM_LIMIT);
        let proof = self.prover.value(request, b"any").await.ok()?.answer?;
        self.rules.check_proof(&proof).ok()?;
        match proof {
            Proof::State(proof) => Some(proof.header.receipts.size),
            Proof::Transaction(_) => None,
        }
    }

    /// Verifies the events in a block from `member`, and compares the unproved fields with other
    /// members. Returns whether the header and every transaction were proved or confirmed.
    #[crate::compiled_once]
    async fn block(&self, member: usize, block: &DetailedBlock) -> Result<bool, Rejected> {
        let height = block.header.height.0;
        let events = events_of(block);
        let claims: Vec<&DetailedEvent> = events.iter().collect();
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
            return contradicted(height);
        }
        Rejected::Unsupported(format!("the members disagree about block {height}"))
    }

    /// Returns the fault threshold f, but at least 1. We do not rely on f = 0, because the
    /// committee may have grown and a faulty member may be hiding that change from us.
    pub(crate) fn faults(&self) -> usize {
        let listed = Sizes::of(self.apis.len().max(1)).f;
        self.rules.faults().max(listed).max(1)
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

impl Memory {
    fn nearest_header(&self, height: u64) -> Option<Header> {
        let above = self.headers.range(height..).next();
        above.map(|(_, header)| header.clone())
    }
}

/// A block that has been checked against proofs and other members, without finding a contradiction.
#[doc(hidden)]
pub struct CheckedBlock {
    pub block: DetailedBlock,
    /// Whether the block's header and all its transactions were confirmed, either by proofs or by
    /// other members.
    pub is_verified: bool,
}

impl Members {
    /// Returns the block at `height`, after verifying its transactions in the same way as streamed
    /// events. `rules` must come from a genesis file.
    #[doc(hidden)]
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
    let operation = match event.event.operation.as_str() {
        Some(digits) if filter.party.is_some() => hex::decode(digits).unwrap_or_default(),
        Some(_) | None => Vec::new(),
    };

    let name = event.signer.as_deref();
    if filter.takes(&keys, &event.event.client, name) && filter.takes_agreement(&operation, name) {
        return Chosen::Event(Box::new(event));
    }
    let last = event.event.sequence;
    Chosen::Passed { last }
}

/// Returns the error for an event that neither a batch proof nor an offline proof could verify.
fn unsupported(claim: &DetailedEvent, batch: AskError, offline: AskError) -> Rejected {
    let sequence = claim.event.sequence;
    match (batch, offline) {
        (_, AskError::Malformed(reason)) => Rejected::False(format!("event {sequence}: {reason}")),
        (AskError::Problem(problem), _)
            if is_denial(&problem) || problem.code == PROOF_WITHHELD =>
        {
            denied(sequence, problem)
        }
        (batch, offline) if batch.has_code(UNKNOWN_PATH) => Rejected::Unsupported(format!(
            "event {sequence} cannot be verified ({offline}): the member runs an earlier release, \
             which proves only recent events, so list more members or upgrade it"
        )),
        (batch, _) => Rejected::Unsupported(format!("no member proves event {sequence}: {batch}")),
    }
}

fn denied(sequence: u64, problem: Problem) -> Rejected {
    let message = format!("event {sequence} cannot be verified: {problem}");
    Rejected::Denied(Problem { message, ..problem })
}

fn contradicted(height: u64) -> Rejected {
    Rejected::False(format!(
        "other members contradict what one member says about block {height}"
    ))
}
