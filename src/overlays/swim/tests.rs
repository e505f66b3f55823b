//! Tests of one member of `swim`. Those of whole groups are in `experiments/swim/tests.rs`.

use consortium_crypto::internal::{simulated_key, simulated_verifier};
use consortium_crypto::{Digest, Domain, PublicKey, Signature};
use rand::rngs::ChaCha12Rng;

use super::packet::{ACCUSERS_MAX, BUCKETS, OFFERS_MAX, Statement};
use super::queue::Queue;
use super::round_trips::RoundTrips;
use super::turns::Turns;
use super::*;
use crate::envelope::Kind;
use crate::{DATAGRAM_BYTES_MAX, Tags};

fn setup(i: usize) -> OverlaySetup {
    let seed = Digest::of(Domain::Audit, &i.to_le_bytes()).0;
    OverlaySetup {
        chain: Digest::ZERO,
        identity: simulated_key(seed, Digest::ZERO),
        verifier: simulated_verifier(Digest::ZERO),
        seed,
        first_counter: 1 << 40,
    }
}

fn entry(i: usize) -> (MemberId, PublicKey) {
    let key = setup(i).identity.public();
    (MemberId::of(&key), key)
}

fn id(i: usize) -> MemberId {
    entry(i).0
}

fn seal(i: usize) -> Seal {
    Seal::new("swim", &setup(i))
}

/// What member `i` says of itself; at incarnation 0 nothing.
fn said(i: usize, incarnation: u64, tags: &[u8]) -> Record {
    let mut statement = Statement {
        incarnation,
        has_left: false,
        tags: tags.into(),
        signature: Signature([0; 64]),
    };
    statement.signature = seal(i).sign_statement(&statement.signed_bytes());
    Record {
        member: id(i),
        statement: (incarnation > 0).then_some(statement),
        accusers: Vec::new(),
    }
}

fn accused(mut record: Record, by: &[usize]) -> Record {
    for i in by {
        let accusation = seal(*i).accuse(record.member, record.incarnation());
        record.accusers.push((id(*i), accusation.signature));
    }
    record
}

fn packet(body: Body, offers: &[Offer], records: &[Record]) -> Bytes {
    let mut bytes = Vec::new();
    let head = Head {
        by_link: false,
        incarnation: 0,
        summary: 0,
        body,
    };
    head.write(offers, &mut bytes);
    (records.iter()).for_each(|record| record.write(ACCUSERS_MAX, &mut bytes));
    bytes.into()
}

/// The packets among `out`, each with its receiver.
fn packets(out: &[OverlayOutput]) -> Vec<(MemberId, Head, Vec<Offer>, Vec<Record>)> {
    let mut found = Vec::new();
    for output in out {
        if let OverlayOutput::Send { to, bytes } = output
            && let Message::Packet(head, offers, records) = Message::read(bytes).expect("ours")
        {
            found.push((*to, head, offers, records));
        }
    }
    found
}

/// Member 0, and its clock.
struct One {
    swim: Swim,
    now: Time,
}

impl One {
    /// It has the list of `n` and pulls nothing.
    fn of(n: usize) -> Self {
        let (swim, now) = (Swim::new(&setup(0)), Time(0));
        let mut one = Self { swim, now };
        one.swim.set("pull_periods", 0);
        one.tell(OverlayInput::Members((0..n).map(entry).collect()));
        one
    }

    fn tell(&mut self, input: OverlayInput) -> Out {
        crate::tests::tell_at(&mut self.swim, self.now, input)
    }

    fn receive(&mut self, from: usize, bytes: Bytes) -> Out {
        let from = id(from);
        self.tell(OverlayInput::Message { from, bytes })
    }

    /// A probe of member `from` with these records; gives the records of the answer.
    fn ping(&mut self, from: usize, records: &[Record]) -> Vec<Record> {
        let out = self.receive(from, packet(Body::Ping(1), &[], records));
        packets(&out).pop().expect("a probe is answered").3
    }

    fn after(&mut self, ms: u64, timer: u64) -> Out {
        self.now = self.now + Span::from_ms(ms);
        self.tell(OverlayInput::Timer(timer))
    }

    fn knows(&self, i: usize) -> (Liveness, u64) {
        let peer = self.swim.peer(&id(i)).expect("it is listed");
        (peer.liveness, peer.incarnation.expect("it has one"))
    }
}

#[test]
fn memberlist_360_no_bytes_crash_a_receiver_or_grow_its_memory() {
    let offer = Offer {
        origin: id(1),
        newest: 3,
        bits: u64::MAX,
    };
    let record = accused(said(2, 1, b"a=b\n"), &[1, 3]);
    let envelope = seal(1).close(Kind::Payload, u64::MAX, "x".into());
    let samples = [
        packet(Body::PingFor(1, id(2)), &[offer], &[record]),
        packet(Body::Want, &[offer; OFFERS_MAX], &[]),
        packet(Body::Pull(Box::new([1; BUCKETS])), &[], &[said(1, 9, b"")]),
        packet::payload(Some(id(3)), &envelope.to_bytes()),
    ];
    let (mut one, mut rng) = (One::of(4), ChaCha12Rng::seed_from_u64(1));
    for round in 0..4_000 {
        let mut bytes = samples[round % samples.len()].to_vec();
        for _ in 0..rng.random_range(0..4) {
            let at = rng.random_range(0..bytes.len());
            bytes[at] = [0, 1, 0xff, rng.random()][rng.random_range(0..4)];
        }
        bytes.truncate(rng.random_range(0..3 * bytes.len()));
        if let Some(Message::Packet(head, offers, records)) = Message::read(&bytes) {
            let mut again = Vec::new();
            head.write(&offers, &mut again);
            (records.iter()).for_each(|record| record.write(ACCUSERS_MAX, &mut again));
            assert_eq!(again, bytes, "round {round}: one message has one form");
        }
        one.receive(1 + round % 3, bytes.into());
    }
    assert!(one.swim.table.len() <= 2 && one.swim.rate_limits.len() <= 3);
    assert_eq!((one.knows(1).1, one.knows(2).1), (9, 1), "what was signed");
    let stats = one.swim.stats();
    assert_eq!(stats.delivered, 1);
    assert!(stats.refused > 1_000 && stats.dropped > 0, "{stats:?}");
}

#[test]
fn memberlist_368_a_packet_of_an_unknown_kind_is_counted_and_harms_nothing() {
    let mut one = One::of(3);
    for kind in (9..0x80).chain(0x89..=0xff) {
        let mut bytes = packet(Body::Ping(1), &[], &[]).to_vec();
        bytes[0] = kind;
        assert_eq!(packets(&one.receive(1, bytes.into())), []);
    }
    assert_eq!(one.swim.stats().refused, 256 - 18);
    assert_eq!(one.ping(1, &[]), []);
}

#[test]
fn memberlist_security_one_member_can_neither_speak_for_another_nor_kill_it() {
    let mut one = One::of(4);
    let for_another = Record {
        member: id(2),
        ..said(1, 7, b"")
    };
    let out = one.receive(1, packet(Body::News, &[], &[for_another]));
    let (who, what) = (id(1), OverlayFaultKind::BadSignature);
    assert_eq!(out, [OverlayOutput::Fault(OverlayFault { who, what })]);
    let mut of_another = accused(said(2, 0, b""), &[1]);
    of_another.accusers[0].0 = id(3);
    one.ping(1, &[of_another]);
    assert_eq!(one.knows(2), (Liveness::Alive, 0));

    // Its own accusation counts once, and the accused is asked before any verdict.
    one.ping(1, &[accused(said(2, 0, b""), &[1, 1, 1])]);
    let held = one.swim.accusations(&id(2));
    assert!(held.len() == 1 && held[0].holds(&Digest::ZERO, &entry(1).1, setup(0).verifier));
    let calls: Vec<_> = (0..28)
        .map(|_| packets(&one.after(1_000, VERDICT)))
        .collect();
    let first = calls.iter().position(|calls| !calls.is_empty());
    assert_eq!(first, Some(27), "a period before 6 x 3 ln 5 = 28.97 s");
    assert_eq!((calls[27][0].0, one.knows(2).0), (id(2), Liveness::Suspect));
    one.ping(2, &[said(2, 1, b"")]);
    assert_eq!(one.after(1_000, VERDICT), []);
    assert_eq!(one.knows(2), (Liveness::Alive, 1));
    assert_eq!(one.swim.accusations(&id(2)), []);
}

#[test]
fn incarnations_do_not_wrap_and_nobody_else_can_use_them_up() {
    for last in [u16::MAX.into(), u32::MAX.into(), u64::MAX - 1] {
        let mut one = One::of(3);
        let answer = one.ping(1, &[accused(said(0, last, b""), &[1])]);
        assert_eq!(answer, [said(0, last + 1, b"")]);
        one.ping(1, &[accused(said(2, last, b""), &[1])]);
        one.ping(1, &[said(2, last + 1, b""), said(2, 1, b"")]);
        assert_eq!(one.knows(2), (Liveness::Alive, last + 1));
    }
    let mut one = One::of(3);
    let unsigned = Record {
        member: id(0),
        ..said(1, u64::MAX, b"")
    };
    one.ping(1, &[accused(unsigned, &[1])]);
    assert_eq!(one.knows(0), (Liveness::Alive, 0));

    // The numbers of probes are only compared for equality.
    one.swim.probes = Probes::new(u64::MAX);
    let (to, head, ..) = packets(&one.after(1, PERIOD)).remove(0);
    assert_eq!(head.body, Body::Ping(0));
    let from = if to == id(1) { 1 } else { 2 };
    let out = one.receive(from, packet(Body::Ack(0), &[], &[]));
    assert_eq!(out, [OverlayOutput::Cancel(ANSWER)]);
}

#[test]
fn consul_5567_a_storm_of_accusations_costs_one_refutation_a_period() {
    let mut one = One::of(400);
    for _ in 0..50 {
        let incarnation = one.knows(0).1;
        one.ping(1, &[accused(said(0, incarnation, b""), &[1])]);
    }
    assert_eq!(one.knows(0).1, 1);
    one.after(1_000, PERIOD);
    assert_eq!(one.knows(0).1, 2, "the accusation that waited is refuted");

    (3..400).for_each(|i| drop(one.ping(2, &[accused(said(i, 0, b""), &[2])])));
    let suspects = (3..400).filter(|i| one.knows(*i).0 == Liveness::Suspect);
    assert_eq!(suspects.count(), 4 * 36, "four seconds of its share");
    one.ping(2, &[accused(said(399, 0, b""), &[3])]);
    assert_eq!(one.knows(399).0, Liveness::Suspect, "others are heard");
}

#[test]
fn foca_31_new_identities_never_grow_the_group() {
    let mut one = One::of(3);
    for stranger in 3..200 {
        one.ping(1, &[said(stranger, 1, b"")]);
        one.ping(1, &[accused(said(2, 0, b""), &[stranger])]);
        assert_eq!(one.receive(stranger, packet(Body::Ping(1), &[], &[])), []);
        assert_eq!(one.tell(OverlayInput::Reachable(id(stranger), true)), []);
    }
    assert_eq!((one.swim.table.len(), one.swim.rate_limits.len()), (0, 0));
    let drawn: BTreeSet<_> = one.swim.sample(10).into_iter().collect();
    assert_eq!(drawn, BTreeSet::from([id(1), id(2)]));
}

#[test]
fn consul_2430_a_member_is_its_key_whoever_answers_at_its_address() {
    let mut one = One::of(3);
    one.swim.set("indirect", 0);
    let (target, head, ..) = packets(&one.after(1, PERIOD)).remove(0);
    let Body::Ping(number) = head.body else {
        panic!("a period begins with a probe: {head:?}");
    };
    let (target, other) = if target == id(1) { (1, 2) } else { (2, 1) };
    one.after(500, ANSWER);
    one.receive(other, packet(Body::Ack(number), &[], &[]));
    one.after(500, PERIOD);
    assert_eq!(one.knows(target), (Liveness::Suspect, 0));
    assert_eq!(one.knows(other), (Liveness::Alive, 0), "it does not flap");
}

#[test]
fn serf_604_who_is_taken_off_the_list_stays_off_whatever_is_said() {
    let mut one = One::of(4);
    one.ping(3, &[said(3, 1, b"")]);
    one.tell(OverlayInput::Members((0..3).map(entry).collect()));
    assert_eq!(one.ping(1, &[said(3, 2, b"")]), []);
    assert_eq!(one.receive(3, packet(Body::Ping(1), &[], &[])), []);
    assert_eq!((one.swim.peer(&id(3)), one.swim.table.len()), (None, 0));
    for timer in [PERIOD, ANSWER].repeat(10) {
        assert!(packets(&one.after(500, timer)).iter().all(|p| p.0 != id(3)));
    }
}

#[test]
fn the_dead_whose_only_accuser_is_taken_off_the_list_is_trusted_again() {
    let mut one = One::of(4);
    one.ping(3, &[accused(said(2, 0, b""), &[3])]);
    (0..30).for_each(|_| drop(one.after(1_000, VERDICT)));
    assert_eq!(one.knows(2).0, Liveness::Dead);
    let out = one.tell(OverlayInput::Members((0..3).map(entry).collect()));
    assert_eq!(out, [OverlayOutput::Trust(id(2))]);
}

#[test]
fn chitchat_94_old_lives_take_no_room_and_do_not_come_back() {
    let mut one = One::of(3);
    for life in 1..=100 {
        one.ping(1, &[accused(said(2, life, b"a=b\n"), &[1])]);
        one.after(1_000, VERDICT);
    }
    one.ping(1, &[said(2, 101, b"")]);
    (0..10).for_each(|_| drop(one.ping(1, &[])));
    assert_eq!(one.ping(1, &[]), [], "nothing rides any more");
    one.now = one.now + Span::from_ms(1_000 * 86_400 * 30);
    let answer = one.ping(1, &[accused(said(2, 100, b"a=b\n"), &[1])]);
    assert_eq!(answer, [said(2, 101, b"")], "a stale claim is answered");
    assert_eq!((one.knows(2).0, one.swim.table.len()), (Liveness::Alive, 1));
}

/// Member 0 of `n`, which holds a word of each other one.
fn knowing_all(n: usize, tags: &[u8]) -> One {
    let mut one = One::of(n);
    for i in 1..n {
        one.receive(i, packet(Body::News, &[], &[said(i, 1, tags)]));
    }
    assert_eq!(one.swim.news.queue.len(), n - 1);
    one
}

#[test]
fn memberlist_299_changes_of_state_cannot_starve_a_broadcast() {
    let mut one = knowing_all(1_000, &[b'x'; 512]);
    let out = one.tell(OverlayInput::Broadcast("block".into()));
    assert_eq!(out.len(), 16, "it waits for no probe");
    one.now = one.now + Span::from_ms(200);
    let out = one.receive(1, packet(Body::Ping(1), &[], &[]));
    let (_, _, offers, records) = packets(&out).remove(0);
    assert_eq!((offers.len(), offers[0].origin), (1, id(0)));
    assert!(!records.is_empty());
}

#[test]
fn the_largest_record_and_all_offers_fit_one_datagram() {
    let tags = (0..16).map(|i| (format!("{i:02}"), "=".repeat(30)));
    let tags = Tags::try_from(tags.collect::<BTreeMap<_, _>>()).expect("16 tags of 512 bytes");
    let lines = packet::lines_of(&tags);
    assert_eq!(packet::tags_of(&lines), tags);
    let offer = Offer {
        origin: id(1),
        newest: 1,
        bits: 1,
    };
    let record = accused(said(1, 1, &lines), &[2, 3, 4, 5]);
    let bytes = packet(Body::PingFor(1, id(1)), &[offer; 4], &[record]);
    assert!(bytes.len() <= DATAGRAM_BYTES_MAX && Message::read(&bytes).is_some());
}

#[test]
fn chitchat_119_a_joiner_hears_who_is_missing_before_all_the_tags() {
    let mut one = knowing_all(2_000, b"a=b\n");
    for i in [500, 1_000, 1_500] {
        one.ping(2, &[accused(said(i, 1, b"a=b\n"), &[2])]);
    }
    let out = one.receive(1, packet(Body::Pull(Box::new([0; BUCKETS])), &[], &[]));
    let first = packets(&out).remove(0).3;
    let first: BTreeSet<_> = first[..4].iter().map(|record| record.member).collect();
    assert_eq!(first, [1, 500, 1_000, 1_500].map(id).into());
}

#[test]
fn quickwit_6653_the_summary_of_ten_thousand_members_fits_a_packet() {
    let (mut full, mut joiner) = (knowing_all(10_000, b""), Swim::new(&setup(1)));
    joiner.list(
        Time(0),
        Arc::clone(&full.swim.group.members),
        &mut Vec::new(),
    );
    let mut pulls = 0;
    while joiner.table.summary() != full.swim.table.summary() {
        pulls += 1;
        assert!(pulls <= 20, "a pull brings 1,024 at most");
        full.now = full.now + Span::from_ms(5_000);
        let pull = packet(Body::Pull(joiner.table.buckets()), &[], &[]);
        assert!(pull.len() <= DATAGRAM_BYTES_MAX);
        for output in full.receive(1, pull) {
            if let OverlayOutput::Send { bytes, .. } = output {
                joiner.message(full.now, id(0), &bytes, &mut Vec::new());
            }
        }
    }
    assert_eq!((joiner.table.len(), joiner.news.queue.len()), (9_999, 0));
}

#[test]
fn nothing_that_an_observer_says_changes_who_is_suspected() {
    let mut one = One::of(4);
    let observers = Notice::Observers(vec![entry(9)]);
    one.swim.notice(one.now, observers, &mut Vec::new());
    one.ping(9, &[accused(said(2, 0, b""), &[9])]);
    one.ping(9, &[accused(said(2, 0, b""), &[1])]);
    one.ping(1, &[accused(said(2, 0, b""), &[9])]);
    assert_eq!(one.knows(2), (Liveness::Alive, 0));

    let suspicion = [accused(said(2, 0, b""), &[1])];
    one.ping(1, &suspicion);
    for _ in 0..50 {
        let answer = one.ping(9, &[said(2, 1, b"")]);
        assert_eq!(answer, suspicion, "it receives, and uses no news up");
    }
    assert_eq!(
        one.receive(9, packet(Body::PingFor(1, id(2)), &[], &[])),
        []
    );
    assert_eq!(one.knows(2), (Liveness::Suspect, 0));
}

#[test]
fn an_accusation_that_only_an_observer_was_told_of_is_refuted() {
    for (accuser, incarnation) in [(9, 0), (1, 1)] {
        let mut one = One::of(4);
        let observers = Notice::Observers(vec![entry(9)]);
        one.swim.notice(one.now, observers, &mut Vec::new());
        one.ping(9, &[accused(said(0, 0, b""), &[accuser])]);
        assert_eq!(one.swim.table.incarnation(&id(0)), incarnation);
    }
}

#[test]
fn a_member_that_misses_nacks_slows_down_and_an_answer_speeds_it_up() {
    for (is_nacked, slowdown) in [(true, 2), (false, 3)] {
        let mut one = One::of(5);
        one.after(1, PERIOD);
        for (to, head, ..) in packets(&one.after(500, ANSWER)) {
            let helper = (1..5).find(|i| id(*i) == to).expect("a member");
            if let (Body::PingFor(number, _), true) = (head.body, is_nacked) {
                one.receive(helper, packet(Body::Nack(number), &[], &[]));
            }
        }
        let (from, head, ..) = packets(&one.after(500, PERIOD)).remove(0);
        assert_eq!(one.swim.probes.slowdown, slowdown);
        let Body::Ping(number) = head.body else {
            panic!("a period begins with a probe: {head:?}");
        };
        let bytes = packet(Body::Ack(number), &[], &[]);
        one.tell(OverlayInput::Message { from, bytes });
        assert_eq!(one.swim.probes.slowdown, slowdown - 1);
    }
}

#[test]
fn a_helper_says_that_it_has_no_answer_and_still_passes_a_late_one_on() {
    let mut one = One::of(3);
    let out = one.receive(1, packet(Body::PingFor(77, id(2)), &[], &[]));
    let (to, Head { body, .. }, ..) = packets(&out).remove(0);
    let (true, Body::Ping(number)) = (to == id(2), body) else {
        panic!("it probes the target: {out:?}");
    };
    let first = |out: Out| packets(&out).pop().map(|(to, head, ..)| (to, head.body));
    assert_eq!(first(one.after(200, NACK)), Some((id(1), Body::Nack(77))));
    let ack = packet(Body::Ack(number), &[], &[]);
    assert_eq!(
        first(one.receive(2, ack.clone())),
        Some((id(1), Body::Ack(77)))
    );
    assert_eq!(first(one.receive(2, ack)), None);
}

#[test]
fn a_probe_of_a_suspect_tells_it_though_the_news_has_stopped_riding() {
    for (buddy, told) in [(1, 1), (0, 0)] {
        let mut one = One::of(2);
        one.swim.set("buddy", buddy);
        one.swim.set("retransmit", 0);
        one.after(1, PERIOD);
        one.after(500, ANSWER);
        assert_eq!(packets(&one.after(500, PERIOD))[0].3.len(), told);
    }
}

#[test]
fn a_member_that_stood_still_accuses_nobody_and_gives_no_verdict_at_once() {
    let mut one = One::of(4);
    one.swim.set("last_call", 0);
    one.ping(1, &[accused(said(2, 0, b""), &[1, 3])]);
    one.after(1, PERIOD);
    one.after(60_000, PERIOD);
    one.after(0, VERDICT);
    assert_eq!(one.swim.counts.probes_failed, 0);
    assert_eq!(one.knows(2).0, Liveness::Suspect);
    assert_eq!(one.after(1_000, VERDICT), [OverlayOutput::Suspect(id(2))]);
}

#[test]
fn each_pass_holds_every_place_once() {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    for size in 1..40 {
        let mut turns = Turns::default();
        for _ in 0..5 {
            let pass: BTreeSet<_> = (0..size).map(|_| turns.next(size, &mut rng)).collect();
            assert_eq!(pass, (0..size as Place).collect());
        }
    }
}

#[test]
fn the_timeout_is_the_99th_percentile_of_the_last_hundred_and_a_tenth() {
    let (mut trips, mut all) = (RoundTrips::default(), Vec::new());
    let mut rng = ChaCha12Rng::seed_from_u64(1);
    for count in 1..1_000 {
        all.push(rng.random_range(1..300) * 10);
        trips.add(&id(1), Span(all[count - 1]));
        let mut last = all[count.saturating_sub(100)..].to_vec();
        last.sort_unstable();
        let percentile = last[(99 * last.len()).div_ceil(100) - 1];
        let expected = (count >= 10).then_some(Span(percentile + percentile / 10));
        assert_eq!(trips.timeout(), expected, "after {count}");
    }
}

#[test]
fn what_was_sent_least_rides_first_and_newer_news_replaces_older() {
    let mut queue = Queue::default();
    let ride = |queue: &mut Queue| {
        let (rank, id) = queue.first(1).pop()?;
        queue.sent(rank, 2);
        Some(id)
    };
    [1, 2].map(id).into_iter().for_each(|id| queue.push(id));
    assert_eq!(ride(&mut queue), Some(id(2)));
    queue.push(id(2));
    let rest: Vec<_> = std::iter::from_fn(|| ride(&mut queue)).collect();
    assert_eq!(rest, [2, 1, 2, 1].map(id));
}
