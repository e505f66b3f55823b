//! A client submits to the leader only while that is faster than its usual member.

use super::*;

/// Returns a ledger with a leader that is not the member that a client asks first, and the leader.
async fn led_by_another(acts: Acts) -> (Arc<World>, usize) {
    let world = World::new([Acts::After(20); 4]);
    submit(&world.client(Options::default()), 1).await;
    let leader = (world.sent()[0].0 + 2) % 4;
    let mut all = [Acts::After(20); 4];
    all[leader] = acts;
    let world = World::rotated(all, 0, |world| world.leader = Some(leader));
    (world, leader)
}

async fn submit(client: &Client, count: usize) {
    for _ in 0..count {
        let result = client.submit(OPERATION, Wait::Durable).await;
        result.expect("some member gives a valid result");
    }
}

fn sent_to(world: &World, member: usize) -> usize {
    world.sent().iter().filter(|sent| sent.0 == member).count()
}

#[tokio::test(start_paused = true)]
async fn a_faster_leader_gets_the_submissions_until_it_slows_down() {
    let (world, leader) = led_by_another(Acts::After(10)).await;
    let client = world.client(Options::default());
    submit(&client, 8).await;
    assert_eq!(sent_to(&world, leader), 0);
    submit(&client, 12).await;
    let before = sent_to(&world, leader);
    assert!(before >= 11, "{before}");
    world.acts.lock().unwrap()[leader] = Acts::After(90);
    submit(&client, 10).await;
    assert_eq!(sent_to(&world, leader), before + 1);
}

#[tokio::test(start_paused = true)]
async fn a_distant_or_faulty_leader_is_tried_only_once() {
    for acts in [
        Acts::After(60),
        Acts::Silent,
        Acts::Forges,
        Acts::Gone,
        Acts::Denies,
        Acts::Refuses(429, Some(1)),
    ] {
        let (world, leader) = led_by_another(acts).await;
        submit(&world.client(Options::default()), 16).await;
        assert_eq!(sent_to(&world, leader), 1);
    }
}
