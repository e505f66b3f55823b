//! Decisions by the WRITEs of all members, and the PROPOSE that does not wait for the log.

use consortium_committee::{Claim, ClaimKind, Lock};
use consortium_machine::mutants::{self, Mutant};

use super::*;
use crate::sync::settle;
use crate::unanimity::WAIT_MAX;

/// Returns a started committee with unanimous decisions, in which all members know each other.
fn committee(n: usize) -> World {
    let mut world = World::with_rules(n, 1, true);
    world.deliver_all();
    world
}

fn is_vote(message: &Message, kind: Kind) -> bool {
    matches!(message, Message::Vote(vote) if vote.ballot.kind == kind)
}

impl World {
    /// Returns the members that do not lead.
    fn followers(&self) -> Vec<usize> {
        let members = 0..self.nodes.len();
        members.filter(|i| *i != self.leader()).collect()
    }

    /// Lets the leader propose at its next height, and returns that height.
    fn propose_next(&mut self) -> Height {
        let leader = self.leader();
        let (height, _) = self.nodes[leader].next_height().expect("a free height");
        self.command(leader, Command::Propose(height, payload(height, 0)));
        height
    }

    /// Delivers all messages in order and without delay, except those for which `is_lost` is true.
    /// It gets the sender and the receiver. Returns the delivered messages.
    fn deliver_unless(&mut self, is_lost: impl Fn(usize, usize, &Message) -> bool) -> Vec<Message> {
        let mut delivered = Vec::new();
        while let Some((from, to, message)) = self.wires.pop_front() {
            let is_down = self.down.contains(&from) || self.down.contains(&to);
            if !is_down && !is_lost(from, to, &message) {
                message.checks(&self.view, seat(from)).expect("well-formed");
                self.receive(to, seat(from), message.clone());
                delivered.push(message);
            }
        }
        delivered
    }

    /// Orders one block without any loss, and returns the number of ACCEPT messages.
    fn order_one(&mut self) -> usize {
        self.propose_next();
        let delivered = self.deliver_unless(|_, _, _| false);
        let accepts = delivered.iter().filter(|sent| is_vote(sent, Kind::Accept));
        accepts.count()
    }

    /// Fires the timers of the members that wait for a WRITE, and returns whether there were any.
    fn end_waits(&mut self) -> bool {
        let is_wait = |key: &(Time, usize, Timer), _: &mut ()| matches!(key.2, Timer::Unanimity(_));
        let waits: Vec<_> = self.timers.extract_if(.., is_wait).collect();
        for ((at, member, timer), ()) in &waits {
            self.now = self.now.max(*at);
            self.input(*member, Input::Timer(*timer));
        }
        !waits.is_empty()
    }
}

#[test]
fn a_block_takes_one_round_of_votes_and_no_lock() {
    for n in 1..=7 {
        let mut world = committee(n);
        world.order_one();
        let logged: Vec<usize> = world.logs.iter().map(Vec::len).collect();

        let height = world.propose_next();
        let delivered = world.deliver_unless(|_, _, _| false);

        // One PROPOSE for each follower, and a WRITE from each member to each other.
        assert_eq!(delivered.len(), (n - 1) + n * (n - 1), "n = {n}");
        assert!(!world.end_waits(), "n = {n}");
        for member in 0..n {
            assert_eq!(world.nodes[member].decided(), height, "n = {n}");

            // The payload, the WRITE and the decision, and at the leader also the PROPOSE.
            let records = &world.logs[member][logged[member]..];
            assert_eq!(records.len(), 3 + usize::from(member == world.leader()));
            let Some(Record::Decision(decision)) = records.last() else {
                panic!("the decision must be saved last: {records:?}");
            };
            assert!(decision.is_unanimous(&world.view));
        }
    }
}

#[test]
fn a_large_committee_has_no_unanimous_decisions() {
    assert!(committee(16).view.is_unanimous());
    assert!(!committee(17).view.is_unanimous());
}

#[test]
fn nobody_waits_for_a_member_that_has_disconnected() {
    let mut world = committee(4);
    let absent = world.followers()[0];
    world.down.insert(absent);

    // The others learn of the failure while they are waiting at the first height.
    world.order_one();
    assert_eq!(world.highest_decided(), Height(0));
    world.link(absent, false);
    world.deliver_unless(|_, _, _| false);
    assert_eq!(world.highest_decided(), Height(1));

    assert_eq!(world.order_one(), 3 * 2);
    assert_eq!(world.highest_decided(), Height(2));
    assert!(!world.end_waits());
}

#[test]
fn a_member_that_has_decided_answers_an_accept_with_its_own() {
    for restarts in [false, true] {
        let mut world = committee(4);
        let [hostile, victim, other] = world.followers()[..] else {
            panic!("three followers");
        };

        world.propose_next();
        world.deliver_unless(|from, to, _| (from, to) == (hostile, victim));
        world.order_one();
        assert_eq!(world.nodes[other].decided(), Height(2));
        assert_eq!(world.nodes[victim].decided(), Height(0));

        // The status messages of a restart would also bring the victim the decision.
        let is_repair = |message: &Message| matches!(message, Message::Decision(..));
        if restarts {
            world.now = world.now + options().resend;
            world.restart(other);
            world.deliver_unless(|_, _, message| is_repair(message));
        }

        assert!(world.end_waits());
        let &(_, _, Message::Vote(accept)) = &world.wires[0] else {
            panic!("the victim must send ACCEPT");
        };
        assert!(!world.nodes[other].is_surplus(&accept));
        world.deliver_unless(|from, _, message| from == hostile || is_repair(message));

        assert_eq!(world.nodes[victim].decided(), Height(2));
        let is_lock = |record: &&Record| matches!(record, Record::Voter(VoterRecord::Locked(_)));
        assert_eq!(world.logs[other].iter().filter(is_lock).count(), 1);
        assert!(world.nodes[other].is_surplus(&accept));
    }
}

#[test]
fn a_member_that_withholds_its_writes_rarely_causes_a_wait() {
    // The hostile member is prompt at first, and then withholds its votes at every `period`-th
    // height, either from everyone or from one member.
    for (period, has_one_victim) in [(1, false), (1, true), (2, false), (8, true), (40, false)] {
        let mut world = committee(4);
        let [hostile, victim, _] = world.followers()[..] else {
            panic!("three followers");
        };

        let mut waits = 0;
        for number in 1..=320 {
            world.propose_next();
            let is_lost = |from: usize, to: usize, _: &Message| {
                number % period == 0 && from == hostile && (to == victim || !has_one_victim)
            };
            world.deliver_unless(is_lost);
            waits += u64::from(world.end_waits());
            world.deliver_unless(is_lost);
            assert_eq!(world.nodes[victim].decided(), Height(number));
        }

        let most = if period == 1 { 1 } else { 1 + 320 / 16 };
        assert!((1..=most).contains(&waits), "{waits} with period {period}");
    }
}

#[test]
fn members_stop_waiting_for_a_slow_member_and_start_again_together() {
    let mut world = committee(4);
    let slow = world.followers()[0];

    // Its WRITE always arrives just before the others would give up.
    let mut waits = 0;
    for _ in 0..20 {
        let height = world.propose_next();
        let late = std::cell::RefCell::new(Vec::new());
        world.deliver_unless(|from, to, message| {
            if from == slow {
                late.borrow_mut().push((from, to, message.clone()));
            }
            from == slow
        });
        waits += usize::from(world.nodes[world.leader()].decided() < height);

        world.now = world.now + Span(WAIT_MAX.0 - 1);
        world.wires.extend(late.take());
        world.deliver_unless(|_, _, _| false);
    }
    assert_eq!(waits, 2);

    // Each height saves 0.5 ms here. After 16 of them, the next multiple of 16 is 48.
    for height in 21..100 {
        let accepts = if height < 48 { 4 * 3 } else { 0 };
        assert_eq!(world.order_one(), accepts, "at height {height}");
    }
}

#[test]
fn a_decision_that_only_one_member_knows_survives_a_leader_change_and_a_power_loss() {
    for n in [4, 5, 6, 7] {
        let mut world = committee(n);
        let leader = world.leader();

        // Only the leader receives WRITEs, at three heights, so no member has a lock.
        for _ in 0..3 {
            world.propose_next();
        }
        world.deliver_unless(|_, to, message| to != leader && is_vote(message, Kind::Write));
        assert_eq!(world.nodes[leader].decided(), Height(3));

        world.down.insert(leader);
        world.now = world.now + options().resend;
        for member in world.followers() {
            world.restart(member);
        }

        // The old term must end before its votes are repeated.
        for member in world.followers() {
            world.command(member, Command::Complain(Regency(0)));
        }
        world.deliver_unless(|_, _, message| {
            matches!(message, Message::Vote(vote) if vote.ballot.regency == Regency(0))
        });

        for member in (0..n).filter(|member| *member != leader) {
            assert_eq!(world.nodes[member].regency().0, Regency(1));
            assert_eq!(world.decided[member], world.decided[leader], "n = {n}");
        }
    }
}

/// What one member reports about height 1, as pairs of a leader term and a payload's content.
#[derive(Clone, Copy)]
struct Report {
    lock: Option<(u64, u64)>,
    write: Option<(u64, u64)>,
}

const SILENT: Report = Report {
    lock: None,
    write: None,
};

fn wrote(regency: u64, content: u64) -> Report {
    let write = Some((regency, content));
    Report { write, ..SILENT }
}

fn locked(regency: u64, content: u64) -> Report {
    let lock = Some((regency, content));
    Report { lock, write: lock }
}

fn lock_of((regency, content): (u64, u64)) -> Lock {
    Lock {
        regency: Regency(regency),
        digest: payload(Height(1), content).digest,
    }
}

fn voter(view: &View, member: usize) -> Voter {
    Voter::new(view, secret(member)).expect("a seat")
}

/// Returns the WRITEs of the first `count` members for `lock` at height 1.
fn writes(view: &View, count: usize, lock: Lock) -> Vec<Verified<Vote>> {
    let write = |member| voter(view, member).write(lock.regency, Height(1), lock.digest);
    (0..count).map(|i| write(i).expect("a vote").1).collect()
}

/// Returns the SYNC for `regency` with these claims of the first members.
fn sync_of(view: &View, regency: u64, claims: Vec<Vec<Claim>>, proofs: Vec<Certificate>) -> Sync {
    let regency = Regency(regency);
    let base = (Height(0), Digest::ZERO);
    let sign = |(member, claims)| {
        let signed = voter(view, member).stop(regency, base, 0, claims, Vec::new());
        signed.expect("canonical claims").1
    };

    Sync {
        view: view.id(),
        regency,
        set: claims.into_iter().enumerate().map(sign).collect(),
        proofs,
    }
}

fn sync_with(view: &View, regency: u64, reports: &[Report]) -> Sync {
    let mut claims = Vec::new();
    let mut proofs = Vec::new();
    for report in reports {
        let claim = |kind, vote| Claim {
            height: Height(1),
            kind,
            lock: lock_of(vote),
        };
        let lock = report.lock.map(|vote| claim(ClaimKind::Locked, vote));
        let write = report.write.map(|vote| claim(ClaimKind::Written, vote));
        claims.push(lock.into_iter().chain(write).collect());

        if let Some(claim) = lock {
            let votes = writes(view, view.sizes().q, claim.lock);
            let proof = Certificate::assemble(view, &votes).expect("a quorum");
            proofs.push(proof.into_inner());
        }
    }
    sync_of(view, regency, claims, proofs)
}

#[test]
fn a_witnessed_payload_overrides_only_an_older_lock() {
    let (x, y) = (1, 2);
    // The reports, the payload that they bind, and a planted bug that gives another result.
    let cases = [
        ([wrote(0, x), wrote(0, y), SILENT], None, None),
        (
            [wrote(0, x), wrote(2, x), SILENT],
            Some(x),
            Some(Mutant::WitnessIgnored),
        ),
        (
            [locked(0, y), wrote(1, x), wrote(2, x)],
            Some(x),
            Some(Mutant::LockAlwaysWins),
        ),
        (
            [locked(1, y), wrote(1, x), wrote(1, x)],
            Some(y),
            Some(Mutant::WitnessWinsTie),
        ),
        (
            [locked(2, y), wrote(1, x), wrote(1, x)],
            Some(y),
            Some(Mutant::WitnessAlwaysWins),
        ),
        (
            [locked(1, y), wrote(0, x), wrote(2, x)],
            Some(y),
            Some(Mutant::WitnessDatedLate),
        ),
    ];

    let view = committee(4).view;
    for (number, (reports, content, bug)) in cases.into_iter().enumerate() {
        let sync = sync_with(&view, 3, &reports);
        let bound = || {
            settle(&sync, &view)
                .expect("valid")
                .bound
                .remove(&Height(1))
        };
        let expected = content.map(|content| payload(Height(1), content).digest);
        assert_eq!(bound(), expected, "case {number}");

        mutants::plant(bug);
        assert_eq!(bound() == expected, bug.is_none(), "case {number}");
        mutants::plant(None);
    }
}

#[test]
fn writes_prove_a_decision_only_if_all_members_signed_and_the_view_allows_it() {
    let view = committee(4).view;
    let lock = lock_of((0, 1));
    let votes = writes(&view, 4, lock);
    let all = Certificate::assemble_unanimous(&view, &votes).expect("all members");
    let quorum = Certificate::assemble(&view, &votes).expect("a quorum");
    let claim = Claim {
        height: Height(1),
        kind: ClaimKind::Decided,
        lock,
    };

    let sync = |proof: &Certificate| {
        let claims = vec![vec![claim], Vec::new(), Vec::new()];
        sync_of(&view, 1, claims, vec![proof.clone()])
    };
    assert!(settle(&sync(&all), &view).is_ok());
    assert!(settle(&sync(&quorum), &view).is_err());
    assert!(settle(&sync(&all), &view.clone().unanimous(false)).is_err());

    let message = |proof: &Certificate| Message::Decision(proof.clone(), payload(Height(1), 1));
    assert!(message(&all).checks(&view, Seat(0)).is_ok());
    assert!(message(&quorum).checks(&view, Seat(0)).is_err());
}

#[test]
fn a_view_without_the_rule_treats_its_messages_as_faults() {
    let mut world = World::new(4, 1);
    world.deliver_all();
    let view = world.view.clone();

    let all = Certificate::assemble_unanimous(&view, &writes(&view, 4, lock_of((0, 1))));
    let sync = sync_with(&view, 1, &[wrote(0, 1), SILENT, SILENT]);
    let stop = Stop {
        view: view.id(),
        regency: Regency(1),
        seat: Seat(0),
    };
    let messages = [
        Message::Decision(all.expect("all").into_inner(), payload(Height(1), 1)),
        Message::StopData(sync.set[0].clone(), Vec::new()),
        Message::Sync(sync),
        Message::Resign(stop),
    ];

    for message in messages {
        let outputs = handle(&mut world.nodes[1], heard(0, message));
        assert!(matches!(
            outputs[..],
            [Output::Emit(Event::Fault(Seat(0), None))]
        ));
    }
}

fn heard(from: usize, message: Message) -> Input<Ordering> {
    Input::Message {
        from: seat(from),
        message: vouch(message),
    }
}

fn handle(node: &mut Ordering, input: Input<Ordering>) -> Vec<Output<Ordering>> {
    let mut out = Outbox::new();
    node.handle(Time(0), input, &mut out);
    out.drain().collect()
}

fn is_proposal(output: &Output<Ordering>) -> bool {
    matches!(
        output,
        Output::Send {
            message: Message::Propose(..),
            ..
        }
    )
}

#[test]
fn a_new_leader_validates_a_witnessed_payload_before_it_proposes_it() {
    let mut world = committee(4);
    let leader = world.view.leader(Regency(1)).index();
    let peer = (leader + 1) % 4;
    let sync = sync_with(&world.view, 1, &[wrote(0, 1), wrote(0, 1), SILENT]);
    let witnessed = payload(Height(1), 1);
    let node = &mut world.nodes[leader];

    handle(node, heard(peer, Message::Sync(sync)));
    assert!(node.is_bound_to(Height(1), &witnessed.digest));

    let fetched = Message::Payload(Height(1), witnessed.clone());
    let outputs = handle(node, heard(peer, fetched));
    let is_check = |output: &Output<Ordering>| matches!(output, Output::Emit(Event::Check(..)));
    assert!(outputs.iter().any(is_check));
    assert!(!outputs.iter().any(is_proposal));

    let verdict = Command::Checked(Height(1), witnessed.digest, true);
    assert!(
        handle(node, Input::Command(verdict))
            .iter()
            .any(is_proposal)
    );
}

#[test]
fn the_payload_of_the_latest_write_is_never_evicted() {
    let mut world = committee(4);
    let member = world.followers()[0];
    world.propose_next();
    world.deliver_unless(|_, _, message| is_vote(message, Kind::Write));

    for content in 1..=PAYLOADS_MAX as u64 {
        world.logs[member].push(Record::Payload(Height(1), payload(Height(1), content)));
    }
    let written = payload(Height(1), 0).digest;
    assert!(world.boot(member).has_payload(Height(1), &written));
}

#[test]
fn only_the_first_proposal_of_a_term_waits_for_the_log() {
    // With three or six members, a bare quorum could not replace a leader that has restarted.
    let cases = [
        (1, false),
        (2, true),
        (3, false),
        (4, true),
        (5, true),
        (6, false),
        (7, true),
    ];
    let cases = cases.map(|(n, is_early)| (committee(n), is_early));
    let mut old = World::new(4, 1);
    old.deliver_all();

    for (mut world, is_early) in cases.into_iter().chain([(old, false)]) {
        let leader = world.leader();
        let mut saves_before_proposal = |height| {
            let propose = Command::Propose(height, payload(height, 0));
            let outputs = handle(&mut world.nodes[leader], Input::Command(propose));
            let before = outputs.iter().take_while(|output| !is_proposal(output));
            before
                .filter(|output| matches!(output, Output::Save(_)))
                .count()
        };

        assert_eq!(saves_before_proposal(Height(1)), 2);
        assert_eq!(
            saves_before_proposal(Height(2)),
            if is_early { 0 } else { 2 }
        );
    }
}

#[test]
fn a_leader_that_has_lost_a_proposal_resigns_and_keeps_voting() {
    for n in [2, 4, 5, 7] {
        let mut world = committee(n);
        let leader = world.leader();
        world.order_one();

        // The PROPOSE arrives, but the leader's log and WRITE are lost.
        let logged = world.logs[leader].len();
        world.propose_next();
        world.deliver_unless(|_, _, message| is_vote(message, Kind::Write));
        world.logs[leader].truncate(logged);

        // Members answer the rollback check of each peer only so often.
        world.now = world.now + options().resend;

        // No timer fires. The world fails on any fault, or on a log that counts as rolled back.
        world.restart(leader);
        assert_eq!(world.nodes[leader].next_height(), None);
        world.deliver_unless(|_, _, _| false);

        for node in &world.nodes {
            assert_eq!(node.regency().0, Regency(1), "n = {n}");
            assert!(node.is_synchronised() && node.has_voter(), "n = {n}");
        }
        world.run_until(Height(10));
        assert_eq!(world.regencies, 1, "n = {n}");
    }
}

#[test]
fn resignations_do_not_raise_the_timeout() {
    let mut world = committee(4);
    for regency in 1..=8 {
        world.order_one();
        world.now = world.now + options().resend;
        world.restart(world.leader());
        world.deliver_unless(|_, _, _| false);

        for node in &world.nodes {
            assert_eq!(node.regency().0, Regency(regency));
            assert!(node.timeout() <= options().pace.first);
        }
    }
}

#[test]
fn absent_successors_of_a_leader_that_resigns_are_passed_over_without_a_timeout() {
    for (n, absent) in [(4, 1), (7, 2)] {
        let mut world = committee(n);
        world.order_one();

        // After a power loss, the next leaders do not return.
        for regency in 1..=absent {
            let successor = world.view.leader(Regency(regency));
            world.down.insert(successor.index());
        }
        let running: Vec<usize> = (0..n).filter(|i| !world.down.contains(i)).collect();
        for member in &running {
            world.restart(*member);
        }
        world.deliver_unless(|_, _, _| false);

        for member in running {
            let node = &world.nodes[member];
            assert_eq!(node.regency().0, Regency(absent + 1), "n = {n}");
            assert!(node.is_synchronised(), "n = {n}");
            assert!(node.timeout() <= options().pace.first, "n = {n}");
        }
    }
}

#[test]
fn a_restarted_leader_stays_if_it_cannot_have_lost_a_proposal() {
    for (n, blocks) in [(4, 0), (1, 2), (3, 2), (6, 2)] {
        let mut world = committee(n);
        for _ in 0..blocks {
            world.order_one();
        }

        // Members answer the rollback check of each peer only so often.
        world.now = world.now + options().resend;
        world.restart(world.leader());
        world.run_until(Height(10));
        assert_eq!(world.regencies, 0, "n = {n}");
    }
}

#[test]
fn only_the_leader_can_resign() {
    let mut world = committee(4);
    let [hostile, other, _] = world.followers()[..] else {
        panic!("three followers");
    };

    let stop = Stop {
        view: world.view.id(),
        regency: Regency(1),
        seat: seat(hostile),
    };
    world.receive(other, seat(hostile), Message::Resign(stop));
    assert_eq!(world.nodes[other].regency_state(), "steady");
}

#[test]
fn committees_of_any_size_order_despite_losses_and_restarts() {
    for n in 1..=7 {
        for seed in 0..6 {
            let mut world = World::with_rules(n, seed, true);
            world.loss_percent = 10;
            for _ in 0..6 {
                world.busy_steps(40 * n);
                let member = world.rng.random_range(0..n);
                world.restart(member);
            }
            world.run_until(world.highest_decided().plus(5));
        }
    }
}
