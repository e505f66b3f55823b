//! Tests what a light signer gains beside a flood, and what that costs the flood.
//!
//! The clock advances with the work that the members do, as if they shared one processor.

use super::*;

const FLOOD_CLIENTS: usize = 8;
const FLOOD_OPERATION_BYTES: usize = 20 << 10;
/// The simulated time to handle a frame, and to execute an operation of the flood.
const FRAME_COST: Span = Span(100);
const FLOOD_OPERATION_COST: Span = Span::from_ms(4);
const WARM_UP: Span = Span::from_ms(300);
const LENGTH: Span = Span::from_ms(1_300);

/// A client that has at most one transaction in flight.
struct Client {
    number: usize,
    operation: Bytes,
    pause: Span,
    sequence: u64,
    due: Time,
    pending: Option<Group>,
    /// The height at which the pending transaction has executed.
    executed: Option<Height>,
}

#[derive(Debug, Default)]
struct Counts {
    /// The number of the flood's operations that have executed.
    flood: usize,
    /// For each light transaction, how many of those executed while it waited for its certificate.
    overtaken_by: Vec<usize>,
}

/// Runs the flood beside a light signer that pauses for `light_pause` between its transactions.
fn run(light_pause: Option<Span>) -> Counts {
    let client = |number, bytes, pause| Client {
        number,
        operation: Bytes::from(vec![7; bytes]),
        pause,
        sequence: 0,
        due: Time(0),
        pending: None,
        executed: None,
    };
    let heavy = (0..FLOOD_CLIENTS).map(|number| client(number, FLOOD_OPERATION_BYTES, Span(0)));
    let light = light_pause.map(|pause| client(FLOOD_CLIENTS + 1, 100, pause));
    let mut clients: Vec<Client> = heavy.chain(light).collect();
    let (mut bench, mut counts, mut flood_at_submission) =
        (Bench::new(fresh), Counts::default(), 0);
    while bench.now < Time(0) + LENGTH {
        for client in &mut clients {
            let (member, is_light) = (client.number % 4, client.number >= FLOOD_CLIENTS);
            let replica = &bench.replicas[member];
            match (&client.pending, client.executed) {
                (None, _) if bench.now >= client.due => {
                    client.sequence += 1;
                    let operation = client.operation.clone();
                    let group = submission_by(client.number, client.sequence, operation);
                    client.pending = Some(group.1.clone());
                    bench.command(member, Command::Submit(group));
                    if is_light {
                        flood_at_submission = counts.flood;
                    }
                }
                (Some(group), None) if replica.recall(group).is_some() => {
                    client.executed = Some(replica.ledger().height());
                    if !is_light {
                        counts.flood += 1;
                        bench.now = bench.now + FLOOD_OPERATION_COST;
                    }
                }
                (Some(_), Some(height)) if replica.certified() >= height => {
                    (client.pending, client.executed) = (None, None);
                    client.due = bench.now + client.pause;
                    if is_light && bench.now >= Time(0) + WARM_UP {
                        counts.overtaken_by.push(counts.flood - flood_at_submission);
                    }
                }
                _ => {}
            }
        }
        while bench.ring(bench.now) {}
        bench.deliver_one();
        bench.now = bench.now + FRAME_COST;
    }
    let is_replaced = |replica: &Consortium| replica.ordering.regency().0.0 > 0;
    assert!(!bench.replicas.iter().any(is_replaced), "the leader stays");
    counts
}

#[test]
fn a_light_signer_waits_for_little_of_a_flood_and_slows_it_only_in_proportion() {
    let alone = run(None);
    let steady = run(Some(Span(0)));
    let trickle = run(Some(Span::from_ms(200)));
    let counts = format!("{alone:?}, {steady:?}, {trickle:?}");
    assert!(steady.overtaken_by.len() > 50, "{counts}");
    let most = steady.overtaken_by.iter().max();
    assert!(most <= Some(&(FLOOD_CLIENTS / 2)), "{counts}");
    assert!(steady.flood * 2 >= alone.flood, "{counts}");
    assert!(!trickle.overtaken_by.is_empty(), "{counts}");
    assert!(trickle.flood * 5 >= alone.flood * 4, "{counts}");
}
