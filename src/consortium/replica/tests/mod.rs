//! Four replicas, moved step by step: what the simulator found, each as a test of its own.

mod bulk_loads;
mod checkpoints;
mod clocks;
#[cfg(feature = "threshold")]
mod committee_draw;
mod costly_accounts;
mod costs;
mod crowds;
mod distances;
mod ended_views;
mod floods;
mod gate;
mod halts;
mod lagging;
mod lost_seats;
mod newcomers;
mod own_delays;
mod prefetched_blocks;
mod repeats;
mod saved_again;
mod short_path;
mod snapshots;
mod unanimity;
mod views;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use consortium_blocks::{
    BatchRef, Body, CheckedBatch, CheckpointRules, FORMAT_VERSION, Founder, Genesis, Group,
    Parameters, Proposal, SignedGroup, Transaction, ViewRules,
};
use consortium_committee::{Certificate, Height, KeyProof, MemberId, Taken, ViewId, Voter};
use consortium_crypto::internal::simulated_key;
use consortium_crypto::internal::simulated_verifier;
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, SecretKey, Verified};
use consortium_fsm::{self as fsm, PaceOptions};
use consortium_machine::{Input, Machine, Outbox, Output, Span, Time, To};
use consortium_membership::register::{Register, Stage};
use consortium_overlays::OverlayInput;

use crate::message::BeaconPart;
use crate::serve::Archive as _;
use crate::*;

const WORLD: Digest = Digest([7; 32]);
/// An operation that takes [`Bench::costly_work`] to execute.
const COSTLY: &[u8] = b"costly";

fn secret(kind: u8, n: usize) -> SecretKey {
    let n = u8::try_from(n).expect("few members");
    simulated_key([kind * 16 + n; 32], WORLD)
}

thread_local! {
    /// The rules of views in this test's ledger; each test has a thread.
    static RULES: Cell<ViewRules> = Cell::default();
    /// When checkpoints are due there.
    static CHECKPOINTS: Cell<CheckpointRules> = Cell::default();
    /// Its group engine.
    static GROUP_ENGINE: Cell<&'static str> = const { Cell::new("certified") };
    /// Its format.
    static FORMAT: Cell<u8> = const { Cell::new(FORMAT_VERSION) };
    /// How many members it has.
    static MEMBERS: Cell<usize> = const { Cell::new(4) };
}

fn members() -> usize {
    MEMBERS.get()
}

fn founder(n: usize) -> Founder {
    let (identity, consensus, zero) = (secret(1, n), secret(2, n), Digest::ZERO);
    let proof = KeyProof::make(&zero, ViewId(0), &zero, &identity, &consensus);
    Founder {
        name: format!("member-{n}"),
        identity: identity.public(),
        consensus: Some(proof),
        address: String::new(),
    }
}

fn genesis() -> Genesis {
    Genesis {
        version: FORMAT.get(),
        name: "bench".into(),
        founded_us: 1,
        parameters: Parameters {
            views: RULES.get(),
            group_engine: GROUP_ENGINE.get().into(),
            checkpoints: CHECKPOINTS.get(),
            ..Parameters::default()
        },
        founders: (0..members()).map(founder).collect(),
        successor_of: None,
    }
}

fn id(n: usize) -> MemberId {
    MemberId::of(&secret(1, n).public())
}

fn options(n: usize) -> Options {
    Options {
        me: id(n),
        genesis: genesis(),
        verifier: simulated_verifier(WORLD),
        identity: secret(1, n),
        overlay: "full-gossip".into(),
        seed: [7; 32],
        first_counter: 0,
        pace: PaceOptions {
            first: Span::from_ms(2_000),
            least: Span::from_ms(500),
            most: Span::from_ms(60_000),
        },
        resend: Span::from_ms(100),
        makes_keys: true,
    }
}

fn fresh(n: usize) -> Restored {
    let view = genesis().view().expect("a view");
    Restored {
        view: view.clone(),
        opened: None,
        listed: Vec::new(),
        headers: Vec::new(),
        ending: None,
        ledger: Ledger::genesis(&genesis()),
        voter: Voter::new(&view, secret(2, n)),
        certificate: None,
        recent: Vec::new(),
        payloads: Vec::new(),
        decisions: Vec::new(),
        journal: Vec::new(),
        faults: Vec::new(),
        batches: Vec::new(),
        committed: Vec::new(),
    }
}

/// The state of member `n` after it lost the key of its seat.
fn keyless(n: usize) -> Restored {
    Restored {
        voter: None,
        ..fresh(n)
    }
}

fn replica_of(n: usize, restored: Restored) -> Consortium {
    Consortium::new(options(n), restored, Time(0)).expect("a view")
}

fn rotate_every(rotation_blocks: u32) {
    RULES.set(ViewRules {
        rotation_blocks,
        assemble_blocks: 6,
        ..ViewRules::default()
    });
}

/// Returns what `replica` outputs in response to `input`.
fn step(replica: &mut Consortium, now: Time, input: Input<Consortium>) -> Vec<Output<Consortium>> {
    let mut out = Outbox::new();
    replica.handle(now, input, &mut out);
    out.drain().collect()
}

/// Returns the execution of a block by an application that echoes each operation.
fn echo(height: Height, operations: impl IntoIterator<Item = Bytes>) -> Execution {
    let outcome = |bytes| Outcome { code: 0, bytes };
    Execution {
        height,
        outcomes: operations.into_iter().map(outcome).collect(),
        state: None,
    }
}

/// Applies `body`, which has no operations, as the next block.
fn apply(ledger: &mut Ledger, body: Body, proposed_us: u64, is_sealed: bool) -> Applied {
    let height = ledger.height().next();
    ledger.begin(Decided {
        height,
        view: ledger.views().present,
        proposed_us,
        is_sealed,
        body,
        groups: Vec::new(),
    });
    let applied = ledger.finish(echo(height, []));
    applied.expect("no results are awaited")
}

fn submission(sequence: u64) -> Verified<(SignedGroup, Group)> {
    submission_of(sequence, Bytes::from_static(b"echo"))
}

fn submission_of(sequence: u64, operation: Bytes) -> Verified<(SignedGroup, Group)> {
    submission_by(0, sequence, operation)
}

fn submission_by(who: usize, sequence: u64, operation: Bytes) -> Verified<(SignedGroup, Group)> {
    submission_signed(&secret(3, who), sequence, operation)
}

fn submission_signed(
    client: &SecretKey,
    sequence: u64,
    operation: Bytes,
) -> Verified<(SignedGroup, Group)> {
    let transactions = vec![Transaction {
        sequence,
        expiry: Height(1_000),
        operation,
    }];
    let signed = SignedGroup::sign(&genesis().chain(), client, &transactions);
    let group = Group {
        client: signed.client,
        digest: signed.digest(),
        transactions,
    };
    vouch((signed, group))
}

/// The batch of one group.
fn checked(group: SignedGroup) -> Verified<CheckedBatch> {
    batch_of(vec![group])
}

fn batch_of(groups: Vec<SignedGroup>) -> Verified<CheckedBatch> {
    let bytes = consortium_blocks::codec::encode(&consortium_blocks::Batch { groups });
    let (bounds, verifier) = (genesis().parameters.bounds(), simulated_verifier(WORLD));
    let batch = CheckedBatch::verify(bytes.into(), &genesis().chain(), &bounds, &verifier);
    batch.expect("a good batch")
}

/// What a replica saved, to serve from.
struct Saved<'a>(&'a [Record]);

impl Saved<'_> {
    fn batches(&self) -> impl Iterator<Item = Bytes> {
        self.0.iter().filter_map(|record| {
            let Record::Batch(bytes) = record else {
                return None;
            };
            Some(bytes.clone())
        })
    }

    fn certificates(&self) -> impl Iterator<Item = Certificate> {
        self.0.iter().filter_map(|record| {
            let Record::Certificate(certificate) = record else {
                return None;
            };
            Some(certificate.clone())
        })
    }
}

fn decoded(bytes: Bytes) -> CheckedBatch {
    let (chain, bounds) = (genesis().chain(), genesis().parameters.bounds());
    let (batch, _) = CheckedBatch::decode(bytes, &chain, &bounds).expect("a batch");
    batch
}

impl serve::Archive for Saved<'_> {
    fn block(&self, height: Height) -> Option<Block> {
        self.0.iter().find_map(|record| {
            let Record::Block(block) = record else {
                return None;
            };
            (block.header.height == height).then(|| block.clone())
        })
    }

    fn certificate_at_or_after(&self, height: Height) -> Option<Certificate> {
        self.certificates().find(|one| one.ballot.height >= height)
    }

    fn batch(&self, digest: &Digest) -> Option<Bytes> {
        let domain = consortium_crypto::Domain::Batch;
        self.batches()
            .find(|bytes| Digest::of(domain, bytes) == *digest)
    }
}

/// Replicas whose saves are durable at once and whose application echoes.
struct Bench {
    now: Time,
    replicas: Vec<Consortium>,
    frames: VecDeque<(usize, usize, Message)>,
    timers: Vec<BTreeMap<Timer, Time>>,
    records: Vec<Vec<Record>>,
    /// Links that carry nothing: to or from these members.
    cut: Vec<usize>,
    executes: bool,
    /// How long a block with the operation [`COSTLY`] executes.
    costly_work: Option<Span>,
    /// The members that are executing such a block, each with the time at which it finishes.
    executing: Vec<(Time, usize, Execution)>,
    /// A member that is deaf to the batches of another, whoever sends them.
    censor: Option<(usize, usize)>,
    censored: BTreeSet<Digest>,
    /// Each member's consensus keys: that of view 0 and those made for later ones.
    keys: Vec<Vec<SecretKey>>,
    /// Who makes no key when it is asked to.
    keyless: BTreeSet<usize>,
    /// Members that give another's fresh key for their own.
    shared: BTreeMap<usize, usize>,
    /// Members that give the key of their seat once more.
    stale: BTreeSet<usize>,
    /// Batches that each member sent, since somebody looked.
    spread: Vec<BTreeSet<Digest>>,
    /// Whether shares of beacons are lost; here they are then.
    mute: bool,
    shares: BTreeMap<u16, Bytes>,
    /// Steps of key generations that were seen.
    stages: BTreeSet<Stage>,
    /// A snapshot that a member has taken once it is between two views.
    late: Option<(usize, Taken)>,
    /// The first block that members still have, and who says that it has all, without batches.
    pruned: Option<(Height, Option<usize>)>,
    /// Who heard that it is too far behind.
    stranded: BTreeSet<usize>,
    /// The members that reported between two views that they cannot vote.
    vacant_between_views: BTreeSet<usize>,
    /// What the operator of each was told.
    changes: Vec<(usize, Change)>,
}

impl Bench {
    fn new(restored: impl Fn(usize) -> Restored) -> Self {
        let replica = |n| replica_of(n, restored(n));
        let mut bench = Self {
            now: Time(0),
            replicas: (0..members()).map(replica).collect(),
            frames: VecDeque::new(),
            timers: vec![BTreeMap::new(); members()],
            records: vec![Vec::new(); members()],
            cut: Vec::new(),
            executes: true,
            costly_work: None,
            executing: Vec::new(),
            censor: None,
            censored: BTreeSet::new(),
            keys: (0..members()).map(|n| vec![secret(2, n)]).collect(),
            keyless: BTreeSet::new(),
            shared: BTreeMap::new(),
            stale: BTreeSet::new(),
            spread: vec![BTreeSet::new(); members()],
            mute: false,
            shares: BTreeMap::new(),
            stages: BTreeSet::new(),
            late: None,
            pruned: None,
            stranded: BTreeSet::new(),
            vacant_between_views: BTreeSet::new(),
            changes: Vec::new(),
        };
        for n in 0..members() {
            bench.command(n, Command::Start);
        }
        bench.deliver();
        bench
    }

    fn command(&mut self, n: usize, command: Command) {
        self.input(n, Input::Command(command));
    }

    fn receive(&mut self, n: usize, from: MemberId, message: Heard) {
        self.input(n, Input::Message { from, message });
    }

    fn input(&mut self, n: usize, input: Input<Consortium>) {
        for output in step(&mut self.replicas[n], self.now, input) {
            match output {
                Output::Save(record) => self.records[n].push(record),
                Output::Send { to, message } => {
                    if let Message::Batch(bytes) = &message {
                        let digest = Digest::of(consortium_crypto::Domain::Batch, bytes);
                        self.spread[n].insert(digest);
                    }
                    let to = |other: &usize| match to {
                        To::One(member) => id(*other) == member,
                        To::Committee | To::Members => *other != n,
                    };
                    let sent = (0..members())
                        .filter(to)
                        .map(|other| (n, other, message.clone()));
                    self.frames.extend(sent);
                }
                Output::Arm { timer, after } => {
                    self.timers[n].insert(timer, self.now + after);
                }
                Output::Cancel(timer) => drop(self.timers[n].remove(&timer)),
                Output::Emit(event) => self.event(n, event),
            }
        }
    }

    fn event(&mut self, n: usize, event: Event) {
        if let Event::Serve(member, wanted) = &event {
            let answers = match (wanted, self.pruned) {
                (Wanted::Batches(_), Some(_)) => Vec::new(),
                (Wanted::Blocks(_), Some((first, liar))) if liar != Some(n) => {
                    vec![Message::Pruned(first)]
                }
                _ => serve::answer(&Saved(&self.records[n]), wanted),
            };
            let to = (0..members())
                .find(|to| id(*to) == *member)
                .expect("a member");
            self.frames
                .extend(answers.into_iter().map(|answer| (n, to, answer)));
        }
        let block = match event {
            Event::Execute(block) => block,
            Event::Applied(applied) => return self.generate(n, &applied),
            Event::MakeKey(call) if !self.keyless.contains(&n) => return self.make_key(n, call),
            Event::View(view) => return self.step_over(n, &view),
            Event::MakeKey(_) | Event::Serve(..) => return,
            Event::Changed(change) => return self.changes.push((n, change)),
            Event::Submitted(..) | Event::Ordered(..) => return,
            Event::Certified(_) | Event::Snapshot(_) => return,
            Event::Resaved(..) | Event::Settled(_) => return,
            Event::TooFar => {
                self.stranded.insert(n);
                return;
            }
            Event::Anchored(..) | Event::Shorter => return,
        };
        let costly = block.operations.iter().position(|it| it == COSTLY);
        let costly = costly.and_then(|index| block.signers.of(index).key().copied());
        let execution = echo(block.height, block.operations);
        if let Some((key, work)) = costly.zip(self.costly_work) {
            self.replicas[n].charge(vec![(key, work)]);
            self.executing.push((self.now + work, n, execution));
        } else if self.executes {
            self.command(n, Command::Executed(execution));
        }
    }

    /// Reports the results of the costly blocks that have finished executing.
    fn finish_costly_blocks(&mut self) {
        while let Some(first) = self.executing.iter().position(|it| it.0 <= self.now) {
            let (_, n, execution) = self.executing.remove(first);
            self.command(n, Command::Executed(execution));
        }
    }

    /// Without the feature no threshold key is made.
    #[cfg(not(feature = "threshold"))]
    fn generate(&mut self, _: usize, _: &Applied) {
        self.stages.clear();
    }

    fn deliver(&mut self) {
        let mut frames = 0;
        while self.deliver_one() {
            frames += 1;
            assert!(
                frames < 2_500 * members(),
                "members answer each other without end"
            );
        }
    }

    /// Whether there was a frame.
    fn deliver_one(&mut self) -> bool {
        let Some((from, to, message)) = self.frames.pop_front() else {
            return false;
        };
        if self.cut.contains(&from) || self.cut.contains(&to) {
            return true;
        }
        if let (true, Message::Beacon(_, part)) = (self.mute, &message) {
            let seat = self.replicas[to].view().seat_of(&id(from));
            if let BeaconPart::Share(share) = part {
                self.shares.insert(seat.expect("a seat").0, share.clone());
            }
            return true;
        }
        if self.is_censored(from, to, &message) {
            return true;
        }
        let heard = self.replicas[to]
            .frame_checker()
            .hear(&id(from), &message.to_bytes());
        if let Err(HearError::OtherView { got }) = heard {
            self.command(to, Command::Elsewhere(id(from), got));
            return true;
        }
        if heard.as_ref().is_err_and(HearError::is_innocent) {
            return true; // Around a hand-over.
        }
        let message = heard.expect("correct members say nothing wrong");
        self.receive(to, id(from), message);
        true
    }

    fn is_censored(&mut self, from: usize, to: usize, message: &Message) -> bool {
        let (Some((censor, origin)), Message::Batch(bytes)) = (self.censor, message) else {
            return false;
        };
        let digest = Digest::of(consortium_crypto::Domain::Batch, bytes);
        if from == origin {
            self.censored.insert(digest);
        }
        to == censor && self.censored.contains(&digest)
    }

    /// Lets `ms` pass, timers and frames among it.
    fn pass(&mut self, ms: u64) {
        let until = self.now + Span::from_ms(ms);
        self.deliver();
        while self.ring(until) {
            self.deliver();
        }
        self.now = until;
    }

    /// Whether a timer was due at `until`.
    fn ring(&mut self, until: Time) -> bool {
        let timers = self.timers.iter().enumerate();
        let due = timers.flat_map(|(n, all)| all.iter().map(move |(timer, at)| (*at, n, *timer)));
        let Some((at, n, timer)) = due.min().filter(|(at, ..)| *at <= until) else {
            return false;
        };
        self.timers[n].remove(&timer);
        self.now = at.max(self.now);
        self.input(n, Input::Timer(timer));
        true
    }

    fn submit(&mut self, n: usize, sequence: u64) {
        self.command(n, Command::Submit(submission(sequence)));
    }

    /// Submits each of `sequences` to member `n`, and lets `pause_ms` pass after each one.
    fn submit_each(&mut self, n: usize, sequences: impl Iterator<Item = u64>, pause_ms: u64) {
        for sequence in sequences {
            self.submit(n, sequence);
            self.pass(pause_ms);
        }
    }

    /// The links of `n` to everybody but those who are cut stand again.
    fn connect(&mut self, n: usize) {
        let live = (0..members()).filter(|other| *other != n && !self.cut.contains(other));
        for other in live.collect::<Vec<_>>() {
            self.command(n, Command::Connected(id(other)));
            self.command(other, Command::Connected(id(n)));
        }
    }

    fn leader(&self) -> usize {
        let leads = |replica: &Consortium| replica.overview().role == "leader";
        self.replicas.iter().position(leads).expect("one leads")
    }

    fn follower(&self) -> usize {
        (self.leader() + 1) % 4
    }

    fn assert_certified(&self, height: u64) {
        for replica in &self.replicas {
            let at = replica.overview();
            assert_eq!((at.height, at.certified), (Height(height), Height(height)));
        }
    }
}

#[test]
fn a_group_is_ordered_executed_and_certified_by_all() {
    for member in 0..4 {
        let mut bench = Bench::new(fresh);
        bench.submit(member, 1);
        bench.pass(100);
        bench.assert_certified(1);
    }
}

#[test]
fn a_member_without_a_seat_asks_no_seat() {
    let observer = Options {
        me: id(9),
        ..options(0)
    };
    let mut replica = Consortium::new(observer, keyless(0), Time(0)).expect("a view");
    let mut out = Outbox::new();
    replica.handle(Time(0), Input::Command(Command::Start), &mut out);
    let says_order = |output: &Output<Consortium>| {
        matches!(
            output,
            Output::Send {
                message: Message::Order(_),
                ..
            }
        )
    };
    assert!(!out.as_slice().iter().any(says_order));
    assert_eq!(replica.overview().state, "observer");
}

#[test]
fn a_lost_batch_is_spread_again() {
    let mut bench = Bench::new(fresh);
    let follower = bench.follower();
    bench.submit(follower, 1);
    bench.cut = vec![follower];
    bench.pass(50);
    bench.cut.clear();
    bench.pass(1_500);
    bench.assert_certified(1);
    assert_eq!(
        bench.replicas[0].overview().regency.0,
        0,
        "no leader is blamed"
    );
}

#[test]
fn an_absent_leader_is_replaced_for_work_that_one_member_alone_admitted() {
    let mut bench = Bench::new(fresh);
    let follower = bench.follower();
    bench.cut = vec![(follower + 3) % 4];
    bench.submit(follower, 1);
    bench.pass(10_000);
    let at = bench.replicas[follower].overview();
    assert_eq!((at.height, at.certified), (Height(1), Height(1)));
    assert!(at.regency.0 > 0, "the leader was replaced");
}

#[test]
fn a_leader_that_orders_all_but_one_members_batches_is_replaced_and_a_fair_one_is_not() {
    for censors in [false, true] {
        let mut bench = Bench::new(fresh);
        let follower = bench.follower();
        let (leader, other) = ((follower + 3) % 4, (follower + 1) % 4);
        bench.censor = censors.then_some((leader, follower));
        bench.submit(follower, 1);
        bench.pass(200);
        for sequence in 2..90 {
            bench.submit(other, sequence);
            bench.pass(15); // In all less than the first timeout, and each is a block.
        }
        bench.pass(100);
        let client = secret(3, 0).public();
        for (n, replica) in bench.replicas.iter().enumerate() {
            // Who is deaf to the batch cannot execute it either.
            let is_executed = replica.ledger().executed(&client, 1).is_some();
            assert!(is_executed || (censors && n == leader), "member {n}");
            let is_replaced = replica.overview().regency.0 > 0;
            assert_eq!(is_replaced, censors);
        }
    }
}

#[test]
fn a_member_that_missed_the_last_votes_of_an_idle_chain_hears_of_them() {
    let mut bench = Bench::new(fresh);
    let follower = bench.follower();
    bench.cut = vec![follower];
    let other = (0..members()).find(|n| *n != follower).expect("another");
    bench.submit(other, 1);
    bench.pass(100);
    assert_eq!(bench.replicas[follower].overview().height, Height(0));
    bench.cut.clear();
    bench.pass(10_000);
    bench.assert_certified(1);
}

#[test]
fn two_members_do_not_ask_each_other_without_end() {
    let mut bench = Bench::new(fresh);
    let follower = bench.follower();
    bench.cut = vec![follower];
    let other = (0..members()).find(|n| *n != follower).expect("another");
    bench.submit(other, 1);
    bench.pass(100);
    bench.cut.clear();
    // Nobody has anything to serve: the follower stays behind, and hears so again and again.
    bench.records.iter_mut().for_each(Vec::clear);
    bench.pass(10_000);
    assert_eq!(bench.replicas[follower].overview().height, Height(0));
}

#[test]
fn an_unsealed_tip_is_sealed_by_an_empty_block() {
    let restored = |n| {
        let mut restored = fresh(n);
        let empty = Body::Transactions(Vec::new());
        apply(&mut restored.ledger, empty, 5, false);
        restored.recent = vec![(Height(1), restored.ledger.tip_digest(), false)];
        restored
    };
    let mut bench = Bench::new(restored);
    bench.pass(1_000);
    bench.assert_certified(2);
}

#[test]
fn a_member_that_was_connected_before_it_was_listed_is_gossiped_with() {
    let mut replica = replica_of(0, fresh(0));
    let mut out = Outbox::new();
    let mut listed = genesis();
    listed.founders.push(founder(9));
    for command in [Command::Start, Command::Connected(id(9))] {
        replica.handle(Time(0), Input::Command(command), &mut out);
    }
    let register = Register::genesis(&listed);
    replica.follow_register(Time(0), Height(1), &register, &mut out);
    out.drain().for_each(drop);
    replica.drive_overlay(Time(0), OverlayInput::Broadcast(Bytes::new()), &mut out);
    let is_reported = |output: Output<Consortium>| match output {
        Output::Send { to, message } => {
            to == To::One(id(9)) && matches!(message, Message::Overlay(_))
        }
        Output::Save(_) | Output::Arm { .. } | Output::Cancel(_) | Output::Emit(_) => false,
    };
    assert!(out.drain().any(is_reported));
}

#[test]
fn the_decided_prefix_grows_over_decisions_of_the_log() {
    let mut bench = Bench::new(fresh);
    bench.executes = false;
    bench.submit(0, 1);
    bench.pass(100);
    let mut restored = fresh(0);
    for record in &bench.records[0] {
        if let Record::Payload(height, payload) = record {
            restored.payloads.push((*height, payload.clone()));
        } else if let Record::Decision(certificate) = record {
            restored.decisions.push(certificate.clone());
        }
    }
    assert_eq!(restored.decisions.len(), 1, "it is decided and not applied");
    let replica = replica_of(0, restored);
    assert_eq!(replica.ordering.decided(), Height(1));
}

/// Whether a batch that does nothing any more is kept over a restart where a payload at `height`
/// names it.
fn is_kept_for(height: Height) -> bool {
    let mut over = checked(submission(1).into_inner().0).into_inner();
    for group in &mut over.groups {
        group.transactions[0].expiry = Height(0);
    }
    let named = over.digest;
    let proposal = Proposal {
        version: FORMAT_VERSION,
        chain: genesis().chain(),
        view: ViewId(0),
        height,
        timestamp_us: 1,
        is_sealed: true,
        body: Body::Transactions(vec![BatchRef::Named(named)]),
        carried: None,
    };
    let (digest, bytes) = (proposal.digest(), proposal.to_bytes());
    let mut restored = fresh(0);
    let payload = fsm::Payload { digest, bytes };
    restored.payloads.push((height, payload));
    restored.batches.push(vouch(over));
    let replica = replica_of(0, restored);
    replica.pool.get(&named).is_some()
}

#[test]
fn a_batch_that_does_nothing_any_more_is_kept_over_a_restart_while_an_open_height_names_it() {
    assert!(is_kept_for(Height(1)), "nobody else may have it");
    assert!(!is_kept_for(Height(0)), "a snapshot covers it");
}

#[test]
fn a_committed_batch_that_a_later_block_names_is_taken_again() {
    let view = genesis().view().expect("a view");
    let pool_options = pool::Options {
        me: id(0),
        members_count: 4,
        window: 8,
        batch_bytes_max: 1 << 20,
    };
    let mut pool = Pool::new(pool_options, &view);
    let batch = checked(submission(1).into_inner().0);
    let digest = BatchRef::Named(batch.digest).digest();
    assert_eq!(pool.add(id(1), batch.clone(), Time(0)), pool::Taken::New);
    pool.commit(Height(1), &[digest]);
    assert_eq!(pool.add(id(1), batch.clone(), Time(0)), pool::Taken::Late);
    pool.mark_proposed(Height(2), &[digest]);
    assert_eq!(pool.add(id(1), batch, Time(0)), pool::Taken::New);
}

#[test]
fn every_certificate_above_what_is_applied_is_kept_until_it_is_reached() {
    let mut bench = Bench::new(fresh);
    bench.submit(0, 1);
    bench.pass(100);
    bench.submit(0, 2);
    bench.pass(100);
    let held: Vec<_> = Saved(&bench.records[0]).certificates().map(vouch).collect();
    assert_eq!(held.len(), 2);
    let mut behind = replica_of(1, fresh(1));
    let mut out = Outbox::new();
    for certificate in held.into_iter().rev() {
        let from = id(0);
        let message = Heard::Certificate(certificate);
        behind.handle(Time(0), Input::Message { from, message }, &mut out);
    }
    assert_eq!(behind.seals.ahead(), Some(Height(2)));
    assert_eq!(behind.seals.kept(), 2);
}

#[test]
fn a_member_that_hears_votes_of_a_later_regency_asks_for_its_start() {
    let mut bench = Bench::new(fresh);
    let leader = bench.leader();
    // The leader falls silent, the others go on without it, then it returns.
    bench.cut = vec![leader];
    bench.submit((leader + 1) % 4, 1);
    bench.submit((leader + 2) % 4, 2);
    bench.pass(20_000);
    let regency = bench.replicas[(leader + 1) % 4].overview().regency;
    assert!(
        regency > bench.replicas[leader].overview().regency,
        "it was replaced"
    );
    bench.cut.clear();
    bench.submit((leader + 1) % 4, 3);
    bench.pass(50);
    assert_eq!(bench.replicas[leader].overview().regency, regency);
    bench.pass(10_000);
    let heights = bench
        .replicas
        .iter()
        .map(|replica| replica.overview().certified);
    let heights: Vec<Height> = heights.collect();
    assert!(
        heights.iter().all(|height| *height == heights[0]),
        "{heights:?}"
    );
}

/// A batch that is too large to be inline in a proposal.
fn large(sequence: u64) -> Verified<(SignedGroup, Group)> {
    submission_of(sequence, Bytes::from(vec![7; 2 * pool::INLINE_BYTES_MAX]))
}

#[test]
fn a_member_that_returns_is_given_the_batches_that_lack_its_acknowledgement() {
    let mut bench = Bench::new(fresh);
    let origin = bench.follower();
    let (leader, absent) = ((origin + 3) % 4, (origin + 1) % 4);
    // Two of four are away: the batch lacks a quorum, and is spread less and less often.
    bench.cut = vec![leader, absent];
    bench.command(origin, Command::Submit(large(1)));
    bench.pass(20_000);
    bench.cut = vec![leader];
    bench.connect(absent);
    bench.pass(4_000);
    let height = bench.replicas[origin].overview().height;
    assert_eq!(height, Height(1), "one timeout after a quorum is back");
}

#[test]
fn after_a_stall_batches_are_spread_again_as_often_as_before_it() {
    let mut bench = Bench::new(fresh);
    let follower = bench.follower();
    bench.cut = vec![(follower + 1) % 4, (follower + 2) % 4, (follower + 3) % 4];
    bench.command(follower, Command::Submit(large(1)));
    bench.pass(20_000);
    // Alone again with a second batch, right after the first was committed.
    bench.cut.clear();
    bench.connect(follower);
    bench.pass(20_000);
    assert_eq!(bench.replicas[follower].overview().height, Height(1));
    bench.cut = vec![follower];
    bench.command(follower, Command::Submit(large(2)));
    bench.pass(50);
    bench.cut.clear();
    bench.pass(1_500);
    assert_eq!(bench.replicas[follower].overview().height, Height(2));
}

#[test]
fn a_batch_that_a_proposal_waits_for_is_taken_after_the_leader_changed() {
    let mut replica = replica_of(1, fresh(1));
    let batch = checked(submission(1).into_inner().0);
    let digest = batch.digest;
    // It was committed here, and a proposal above names it once more.
    replica.pool.commit(Height(1), &[digest]);
    replica.pool.mark_proposed(Height(2), &[digest]);
    let mut out = Outbox::new();
    replica.await_batches(Time(0), Height(2), Digest::ZERO, vec![digest], &mut out);
    let regency = fsm::Event::Regency(consortium_committee::Regency(1), true);
    replica.on_event(Time(0), regency, &mut out);
    let message = Heard::Batch(batch);
    let from = id(0);
    replica.handle(Time(0), Input::Message { from, message }, &mut out);
    assert_eq!(replica.catchup.waiting().count(), 0);
}

#[test]
fn who_has_no_link_to_the_leader_complains_of_nothing_that_it_passes_over() {
    for is_lost in [false, true] {
        let mut bench = Bench::new(fresh);
        let follower = bench.follower();
        let (leader, other) = ((follower + 3) % 4, (follower + 1) % 4);
        // A batch that a quorum holds and the leader never gets, whoever spreads it.
        bench.censor = Some((leader, follower));
        bench.submit(follower, 1);
        bench.pass(200);
        if is_lost {
            for n in (0..members()).filter(|n| *n != leader) {
                bench.command(n, Command::Disconnected(id(leader)));
            }
        }
        bench.submit_each(other, 2..90, 15);
        bench.pass(100);
        let is_replaced = bench.replicas[follower].overview().regency.0 > 0;
        assert_eq!(is_replaced, !is_lost);
    }
}

#[test]
fn batches_beyond_what_a_new_leader_is_given_at_once_are_committed_too() {
    let origin = Bench::new(fresh).follower();
    let leader = (origin + 3) % 4;
    let all = (0..8).flat_map(|who| (1..=10).map(move |sequence| (who, sequence)));
    let all: Vec<(usize, u64)> = all.collect();
    let batch = |(who, sequence): &(usize, u64)| {
        let group = submission_by(*who, *sequence, Bytes::from(vec![7; 100 << 10]));
        checked(group.into_inner().0)
    };
    // The log of the origin has more than one answer carries.
    let mut bench = Bench::new(|n| Restored {
        batches: if n == origin {
            all.iter().map(batch).collect()
        } else {
            Vec::new()
        },
        ..fresh(n)
    });
    assert!(bench.replicas[origin].pool.bytes() > 7 << 20);
    // Nothing that it spreads arrives, and nobody tells it so.
    bench.cut = vec![origin];
    bench.pass(1_500);
    // The others replace the leader for work of their own.
    bench.cut = vec![origin, leader];
    bench.submit((origin + 1) % 4, 1_000);
    bench.pass(50);
    bench.cut = vec![leader];
    bench.pass(30_000);
    let ledger = bench.replicas[origin].ledger();
    let is_open = |(who, sequence): &&(usize, u64)| {
        let client = secret(3, *who).public();
        ledger.executed(&client, *sequence).is_none()
    };
    let open: Vec<_> = all.iter().filter(is_open).collect();
    assert!(open.is_empty(), "{open:?}");
    assert!(bench.replicas[origin].overview().regency.0 > 0);
}

/// A late copy reaches the log behind the block that names it, and looks open there.
#[test]
fn a_logged_batch_that_executed_is_not_taken_up_again() {
    let mut bench = Bench::new(fresh);
    bench.submit(0, 1);
    bench.pass(100);
    bench.assert_certified(1);
    let logged = Saved(&bench.records[0]).batches().next();
    let batch = decoded(logged.expect("its own batch"));
    for (ledger, is_open) in [
        (bench.replicas[0].ledger().clone(), false),
        (Ledger::genesis(&genesis()), true),
    ] {
        let restored = Restored {
            ledger,
            batches: vec![vouch(batch.clone())],
            ..fresh(0)
        };
        let replica = replica_of(0, restored);
        assert_eq!(replica.overview().pool.has_work, is_open);
    }
}

#[test]
fn own_batches_are_spread_again_in_turn_and_the_oldest_keep_nobody_waiting() {
    let follower = Bench::new(fresh).follower();
    let logged = |sequence| checked(large(sequence).into_inner().0);
    let mut bench = Bench::new(|n| Restored {
        batches: if n == follower {
            (1..=20).map(logged).collect()
        } else {
            Vec::new()
        },
        ..fresh(n)
    });
    bench.cut = vec![follower];
    bench.spread[follower].clear();
    let mut told = BTreeSet::new();
    for _ in 0..40 {
        bench.pass(1_000);
        let sent = std::mem::take(&mut bench.spread[follower]);
        told.extend(sent);
    }
    assert!(told.len() > 8, "only {} of the batches", told.len());
}

/// A crash between a sealed block and its PERSIST.
fn unsealed(n: usize) -> Restored {
    let mut restored = fresh(n);
    let empty = Body::Transactions(Vec::new());
    let digest = apply(&mut restored.ledger, empty, 1, true).digest;
    restored.recent.push((Height(1), digest, true));
    restored
}

#[test]
fn a_seal_that_a_crash_cut_off_is_made_up_for_by_one_seat_and_by_four() {
    for members in [1, 4] {
        MEMBERS.set(members);
        let mut bench = Bench::new(unsealed);
        for n in 0..members {
            bench.connect(n);
        }
        bench.pass(1_000);
        let certified = bench.replicas.iter().map(|r| r.overview().certified);
        assert_eq!(certified.collect::<Vec<_>>(), vec![Height(1); members]);
    }
}
