//! Tests the turns that the leader gives to an account whose operations are costly to execute.

use super::*;

/// How long a block with a costly operation executes.
const WORK: Span = Span::from_ms(200);
const LENGTH: Span = Span::from_ms(2_000);

/// A member's identity key, which submits a transaction whenever its previous ones allow it.
struct Client {
    member: usize,
    operation: &'static [u8],
    in_flight: usize,
    pending: Vec<Group>,
    sent: u64,
}

/// Runs `clients` and returns how many transactions each of them has completed.
fn run(clients: &[(usize, &'static [u8], usize)]) -> Vec<u64> {
    FORMAT.set(3);
    let mut bench = Bench::new(fresh);
    bench.costly_work = Some(WORK);
    let client = |&(member, operation, in_flight)| Client {
        member,
        operation,
        in_flight,
        pending: Vec::new(),
        sent: 0,
    };
    let mut clients: Vec<Client> = clients.iter().map(client).collect();
    while bench.now < Time(0) + LENGTH {
        for client in &mut clients {
            let replica = &bench.replicas[client.member];
            client.pending.retain(|it| replica.recall(it).is_none());
            if client.pending.len() < client.in_flight {
                client.sent += 1;
                let (key, operation) = (secret(1, client.member), client.operation.into());
                let group = submission_signed(&key, client.sent, operation);
                client.pending.push(group.1.clone());
                bench.command(client.member, Command::Submit(group));
            }
        }
        bench.pass(5);
        bench.finish_costly_blocks();
    }
    let is_replaced = |replica: &Consortium| replica.ordering.regency().0.0 > 0;
    assert!(!bench.replicas.iter().any(is_replaced), "the leader stays");
    let completed = |client: &Client| client.sent - client.pending.len() as u64;
    clients.iter().map(completed).collect()
}

#[test]
fn a_costly_account_leaves_many_turns_to_another_and_keeps_half_of_the_time() {
    let blocks_max = LENGTH.0 / WORK.0;
    let alone = run(&[(3, COSTLY, 1)]);
    assert!(alone[0] >= blocks_max - 1, "it does not rest: {alone:?}");
    for in_flight in [1, 4] {
        let both = run(&[(3, COSTLY, in_flight), (2, b"cheap", 1)]);
        assert!(both[0] >= blocks_max / 2, "{both:?}");
        assert!(both[1] >= 5 * blocks_max, "{both:?}");
    }
}
