//! Tests a light signer beside four bulk loads with one key, each at another member.
//!
//! A load has one signed group in flight, as `submit -` does. The clock advances with the work that
//! the members do, as if they shared one processor.

use super::*;

const FRAME_COST: Span = Span(150);
const TRANSACTION_COST: Span = Span(120);
const GROUP_SIZE_MAX: usize = 256;
/// The loads start first, so the leader has seen only large blocks when the light signer arrives.
const LIGHT_START: Time = Time(400_000);
const WARM_UP: Time = Time(1_200_000);
const END: Time = Time(2_200_000);

/// A group in flight.
struct Request {
    sent: Time,
    group: Group,
    executed: Option<Height>,
}

#[derive(Debug, Default)]
struct Figures {
    /// The number of the loads' transactions.
    loaded: usize,
    /// The light signer's longest latency.
    slowest: Span,
}

fn submit(bench: &mut Bench, client: usize, count: usize, bytes: usize) -> Request {
    let first = (bench.now.0 * 8 + client as u64) * GROUP_SIZE_MAX as u64;
    let transaction = |sequence| Transaction {
        sequence,
        expiry: Height(1_000),
        operation: vec![7; bytes].into(),
    };
    let transactions: Vec<_> = (first..).take(count).map(transaction).collect();
    let signed = SignedGroup::sign(&genesis().chain(), &secret(3, client / 4), &transactions);
    let group = Group {
        client: signed.client,
        digest: signed.digest(),
        transactions,
    };

    bench.command(client % 4, Command::Submit(vouch((signed, group.clone()))));
    Request {
        sent: bench.now,
        group,
        executed: None,
    }
}

/// Runs the given clients. Those below 4 are loads, and 4 is the light signer, which rests for
/// `pause` after each result.
fn run(clients: std::ops::Range<usize>, bytes: usize, pause: Span) -> Figures {
    let mut bench = Bench::new(fresh);
    let leader = bench.leader();
    let mut requests: [Option<Request>; 5] = Default::default();
    let mut figures = Figures::default();
    let mut light_due = LIGHT_START;

    while bench.now < END {
        for client in clients.clone() {
            let replica = &bench.replicas[client % 4];
            let is_light = client == 4;
            let Some(request) = &mut requests[client] else {
                let count = match replica.suggested_group_cost(bench.now) {
                    _ if is_light && bench.now < light_due => continue,
                    _ if is_light => 1,
                    Some(cost) => transactions_within(cost, bytes).min(GROUP_SIZE_MAX),
                    None => GROUP_SIZE_MAX,
                };
                requests[client] = Some(submit(&mut bench, client, count, bytes));
                continue;
            };

            let count = request.group.transactions.len();
            if request.executed.is_none() && replica.recall(&request.group).is_some() {
                request.executed = Some(replica.ledger().height());
                bench.now = bench.now + Span(TRANSACTION_COST.0 * count as u64);
            }
            if request.executed.is_none_or(|at| at > replica.certified()) {
                continue;
            }

            if bench.now > WARM_UP && is_light {
                figures.slowest = figures.slowest.max(bench.now - request.sent);
            } else if bench.now > WARM_UP {
                figures.loaded += count;
            }
            if is_light {
                light_due = bench.now + pause;
            }
            requests[client] = None;
        }

        while bench.ring(bench.now) {}
        bench.deliver_one();
        bench.now = bench.now + FRAME_COST;
    }

    assert_eq!(bench.leader(), leader);
    figures
}

#[test]
fn a_light_signer_waits_only_for_small_blocks_beside_bulk_loads() {
    // A signer that pauses arrives in the middle of a block, and waits for that one too.
    for (bytes, pause_ms, factor) in [(512, 0, 3), (24, 0, 3), (512, 100, 4)] {
        let pause = Span::from_ms(pause_ms);
        let light = run(4..5, bytes, pause);
        let loads = run(0..4, bytes, pause);
        let both = run(0..5, bytes, pause);
        println!("{bytes} bytes, {pause_ms} ms: {light:?}, {loads:?}, {both:?}");

        assert!(both.slowest > Span(0));
        assert!(both.slowest.0 <= factor * light.slowest.0);
        assert!(both.loaded * 3 >= loads.loaded);
    }
}
