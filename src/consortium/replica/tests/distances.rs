//! Tests the latency of writes between distant members, in virtual time.
//!
//! Only the links take time, so a lone write at a follower takes exactly five message delays.

use super::*;

const DELAY: Span = Span::from_ms(40);
const ROUND_TRIP: Span = Span::from_ms(80);
const TICK: Span = Span::from_ms(1);
const WARM_UP: Time = Time(1_000_000);
const END: Time = Time(3_000_000);

/// Clients at a follower, which each have at most one write in flight.
#[derive(Clone, Copy, Debug)]
struct Load {
    clients: usize,
    bytes: usize,
    /// The shortest time between two writes of all clients together.
    spacing: Span,
}

const STEADY: Load = Load {
    clients: 64,
    bytes: 512,
    spacing: Span::from_ms(10),
};
const CROWD: Load = Load {
    clients: 32,
    bytes: 512,
    spacing: TICK,
};
const GROUPS: Load = Load {
    clients: 8,
    bytes: 17 << 10,
    spacing: TICK,
};

/// The latencies are in message delays.
#[derive(Debug, PartialEq)]
struct Figures {
    median: f64,
    slowest: f64,
    blocks: u64,
}

struct Write {
    sent: Time,
    group: Group,
    executed: Option<Height>,
}

/// Runs `load`. The leader believes that its three peers have these `round_trips`.
fn run(load: Load, round_trips: [Span; 3]) -> Figures {
    let mut bench = Bench::new(fresh);
    let leader = bench.leader();
    let follower = bench.follower();
    let peers = (0..4).filter(|n| *n != leader).map(id);
    let round_trips: BTreeMap<_, _> = peers.zip(round_trips).collect();
    bench.replicas[leader].set_round_trips(|peer| round_trips.get(peer).copied());

    let mut links = VecDeque::new();
    let mut writes: Vec<Option<Write>> = (0..load.clients).map(|_| None).collect();
    let mut latencies = Vec::new();
    while bench.now < END {
        let now = bench.now;
        if links.len() as u64 == DELAY.0 / TICK.0 {
            bench.frames = links.pop_front().expect("the frames of one tick");
        }
        for _ in 0..bench.frames.len() {
            bench.deliver_one();
        }

        let replica = &bench.replicas[follower];
        for slot in &mut writes {
            let Some(write) = slot else { continue };
            if write.executed.is_none() && replica.recall(&write.group).is_some() {
                write.executed = Some(replica.ledger().height());
            }
            if write.executed.is_some_and(|at| at <= replica.certified()) {
                latencies.extend((now > WARM_UP).then_some(now - write.sent));
                *slot = None;
            }
        }

        if now.0.is_multiple_of(load.spacing.0)
            && let Some(client) = writes.iter().position(Option::is_none)
        {
            let submission = submission_by(client, now.0, vec![7; load.bytes].into());
            writes[client] = Some(Write {
                sent: now,
                group: submission.1.clone(),
                executed: None,
            });
            bench.command(follower, Command::Submit(submission));
        }

        while bench.ring(now) {}
        links.push_back(std::mem::take(&mut bench.frames));
        bench.now = now + TICK;
    }

    assert_eq!(bench.leader(), leader);
    latencies.sort_unstable();
    let delays = |index: usize| latencies[index].0 as f64 / DELAY.0 as f64;
    Figures {
        median: delays(latencies.len() / 2),
        slowest: delays(latencies.len() - 1),
        blocks: bench.replicas[leader].certified().0,
    }
}

#[test]
fn a_write_between_distant_members_does_not_wait_for_the_previous_decision() {
    FORMAT.set(4);
    for (load, median_max) in [(STEADY, 5.5), (CROWD, 5.5), (GROUPS, 6.2)] {
        let waiting = run(load, [Span(0); 3]);
        let timed = run(load, [ROUND_TRIP; 3]);
        println!("{load:?}: {waiting:?}, {timed:?}");

        assert!(timed.median <= median_max);
        assert!(timed.slowest <= waiting.slowest);
        assert!(timed.blocks <= 5 * waiting.blocks);
    }
}

#[test]
fn delays_that_are_not_the_networks_cause_no_further_blocks() {
    FORMAT.set(4);
    let waiting = run(STEADY, [Span(0); 3]);
    for round_trip in [Span(200), Span::from_ms(30)] {
        assert_eq!(run(STEADY, [round_trip; 3]), waiting);
    }
}

#[test]
fn one_member_cannot_change_the_pace_with_its_pings() {
    FORMAT.set(4);
    for (real, feigned) in [(Span(200), ROUND_TRIP), (ROUND_TRIP, Span(0))] {
        assert_eq!(run(STEADY, [real, feigned, real]), run(STEADY, [real; 3]));
    }
}

#[test]
fn a_ledger_whose_ballots_expire_by_height_gets_no_further_blocks() {
    FORMAT.set(3);
    assert_eq!(run(STEADY, [ROUND_TRIP; 3]), run(STEADY, [Span(0); 3]));
}
