//! One slow member delays nobody, and slow members are not asked for more.

use super::*;

/// What a submission takes where all are well, in milliseconds.
const WELL: u64 = 20;

async fn took(client: &Client, wait: Wait) -> Duration {
    let start = Instant::now();
    let result = client.submit(OPERATION, wait).await;
    result.expect("others answer");
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_member_that_hangs_costs_a_fresh_process_a_moment() {
    for wait in [Wait::Ordered, Wait::Executed, Wait::Durable] {
        for hanging in 0..4 {
            let mut acts = [Acts::After(WELL); 4];
            acts[hanging] = Acts::Hangs;
            let world = World::new(acts);
            let took = took(&world.client(Options::default()), wait).await;
            assert!(
                took <= Duration::from_millis(WELL + 300),
                "{wait:?}: {took:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_begins_to_hang_is_left_for_one_that_is_awake() {
    for wait in [Wait::Ordered, Wait::Executed, Wait::Durable] {
        let world = World::new([Acts::After(WELL); 4]);
        let client = world.client(Options::default());
        took(&client, wait).await;
        let (last, ..) = *world.sent().last().expect("it was sent");
        lock(&world.acts)[last] = Acts::Hangs;
        let first = took(&client, wait).await;
        assert!(
            first <= Duration::from_millis(WELL + 500),
            "{wait:?}: {first:?}"
        );
        let next = took(&client, wait).await;
        assert!(
            next <= Duration::from_millis(WELL + 10),
            "{wait:?}: {next:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_member_that_hangs_a_suspect_is_asked_only_where_all_are_suspects() {
    for (hanging, suspects) in [(1, 0), (2, 1), (1, 4)] {
        let world = World::new([Acts::After(WELL); 4]);
        let client = world.client(Options::default());
        took(&client, Wait::Durable).await;
        for member in 0..4 {
            let status = world.status(member).await;
            let members = client.shared.known_members();
            let liveness = members.stats.liveness();
            liveness.note(member, Instant::now(), &status);
        }
        later(1_000).await;
        let (last, ..) = *world.sent().last().expect("it was sent");
        for step in 0..hanging {
            lock(&world.acts)[(last + step) % 4] = Acts::Hangs;
        }
        let after = (1..=suspects).map(|step| (last + step) % 4);
        *lock(&world.suspects) = after.collect();
        took(&client, Wait::Durable).await;
        let asked: Vec<usize> = world.sent().iter().map(|(member, ..)| *member).collect();
        assert_eq!(asked, [last, last, (last + hanging) % 4]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_ledger_that_is_slow_gets_hardly_more_copies() {
    let world = World::new([Acts::After(3_000); 4]);
    let options = Options {
        group_transactions_max: 1,
        groups_under_way_max: 100,
        ..Options::default()
    };
    let client = world.client(options);
    let all = (0..100).map(|_| client.submit(OPERATION, Wait::Durable));
    let result = futures_util::future::join_all(all).await;
    assert!(result.iter().all(Result::is_ok));
    let copies = world.sent().len() - 100;
    assert!(copies <= 12, "{copies} of 100 groups were sent twice");
}

#[tokio::test(start_paused = true)]
async fn executed_at_fewer_members_than_convince_is_a_certificate_and_one_copy() {
    let mut world = World::new([Acts::After(WELL); 4]);
    Arc::get_mut(&mut world).expect("alone").listed = 1;
    let result = world.write(Wait::Executed).await;
    assert_eq!(result.expect("it is proved").persistence, Wait::Durable);
    assert_eq!(world.sent().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn executed_at_one_member_that_is_left_asks_for_the_certificate_and_sends_no_more() {
    let world = first_differs(Acts::After(WELL), Acts::Gone);
    let result = world.write(Wait::Executed).await;
    assert_eq!(result.expect("it is proved").persistence, Wait::Durable);
    assert_eq!(copies_at(&world, first_asked()), 1);
}

#[tokio::test(start_paused = true)]
async fn everything_ends_by_its_own_timeout() {
    for acts in [Acts::Hangs, Acts::Silent] {
        let client = World::new([acts; 4]).client_with_limit(700);
        let start = Instant::now();
        let result = client.submit(OPERATION, Wait::Durable).await;
        assert!(result.is_err());
        assert!(start.elapsed() <= Duration::from_millis(710));
    }
}

/// Returns a ledger in which only the member `near` is beside the client.
fn world_beside(near: usize) -> Arc<World> {
    World::rotated([Acts::After(WELL); 4], 0, |world| {
        world.heights = [(7, 40); 4];
        world.heights[near] = (7, 1);
    })
}

fn copies_at(world: &World, member: usize) -> usize {
    let sent = world.sent();
    sent.iter().filter(|(to, ..)| *to == member).count()
}

#[tokio::test(start_paused = true)]
async fn the_nearest_member_gets_every_write_even_if_another_responded_last() {
    for near in 0..4 {
        let world = world_beside(near);
        let client = world.client(Options::default());
        for wait in [Wait::Durable, Wait::Executed, Wait::Durable] {
            took(&client, wait).await;
        }
        assert_eq!(copies_at(&world, near), 3);
        assert_eq!(world.sent().len(), 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_near_member_that_swallows_or_delays_a_write_is_avoided_for_a_minute() {
    for acts in [Acts::Silent, Acts::After(900)] {
        let world = world_beside(2);
        lock(&world.acts)[2] = acts;
        let client = world.client(Options::default());

        for (pause_ms, copies) in [(0, 1), (0, 1), (30_000, 1), (31_000, 2), (0, 2)] {
            later(pause_ms).await;
            took(&client, Wait::Durable).await;
            assert_eq!(copies_at(&world, 2), copies, "after {pause_ms} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_caller_has_given_up_in_the_queue_is_not_signed() {
    let world = World::new([Acts::After(100); 4]);
    let client = world.client(Options::default());
    let impatient = || {
        let write = client.submit(OPERATION, Wait::Durable);
        timeout(Duration::from_millis(50), write)
    };

    let (first, second, third) = tokio::join!(impatient(), impatient(), impatient());
    assert!(first.is_err() && second.is_err() && third.is_err());
    drop(client.enqueue(OPERATION, Wait::Durable).await.unwrap());
    client.submit(OPERATION, Wait::Durable).await.unwrap();

    // These are the first write, the one that was only queued, and the last.
    assert_eq!(world.group_sizes(), [1, 1, 1]);
}
