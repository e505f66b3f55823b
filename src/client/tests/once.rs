//! Heights, expiries and retries with an id, when one member is faulty.

use std::collections::BTreeSet;

use futures_util::future::{BoxFuture, join_all};

use super::*;
use crate::unstable::{IdStore, with_id_store};
use crate::write::missing_proofs::AnswersWithProofs;
use crate::write::result_quorum::ResultQuorum;
use crate::write::session::REQUESTS_WITH_IDS_MAX;

const CORRECT: [Acts; 4] = [Acts::After(5); 4];

fn last_expiry(world: &World) -> u64 {
    let (_, bytes, _) = world.sent().pop().expect("a transaction was sent");
    world.transactions(&bytes)[0].expiry.0
}

/// Submits with the same id each time, but with an empty keystore.
async fn submit_with_id(client: &Client, wait: Wait) -> Result<Submitted, ClientError> {
    let (_folder, keystore) = new_keystore();
    client.submit_named(&keystore, "id", OPERATION, wait).await
}

fn after_attempt(acts: [Acts; 4], expiry: u64) -> Arc<World> {
    World::rotated(acts, 0, |world| {
        let secret = secret();
        let attempt = Transaction {
            sequence: sequence_of(&secret.public(), "id"),
            expiry: Height(expiry),
            operation: OPERATION,
        };
        let chain = world.genesis.chain();
        world.earlier = Some(SignedGroup::sign(&chain, &secret, &[attempt]));
    })
}

#[tokio::test(start_paused = true)]
async fn many_writes_with_ids_take_turns_without_timing_out() {
    let (_folder, keystore) = new_keystore();
    let world = World::new([Acts::After(4_000); 4]);
    let client = world.client_with_limit(10_000);

    // Three rounds take longer than the timeout.
    let ids = Vec::from_iter((0..=2 * REQUESTS_WITH_IDS_MAX).map(|number| number.to_string()));
    let writes = ids
        .iter()
        .map(|id| client.submit_named(&keystore, id, OPERATION, Wait::Durable));
    for result in join_all(writes).await {
        result.expect("answered");
    }

    let sent = world.sent();
    let first_answer_at = sent[0].2 + Duration::from_secs(4);
    let early = sent.iter().filter(|(_, _, at)| *at < first_answer_at);
    let groups = BTreeSet::from_iter(early.map(|(_, bytes, _)| bytes.to_vec()));
    assert_eq!(groups.len(), REQUESTS_WITH_IDS_MAX);
}

/// A store whose disk is full.
#[derive(Debug)]
struct FullStore;

impl IdStore for FullStore {
    fn get(&self, _: &Digest) -> Result<Option<Kept>, String> {
        Ok(None)
    }

    fn put_all<'a>(&'a self, _: &'a [(Digest, Kept)]) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async {
            later(1_000).await;
            Err("the disk is full".into())
        })
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_sent_until_its_bundle_is_saved() {
    let keystore = with_id_store(Keystore::at("unused"), Arc::new(FullStore));
    let world = World::new(CORRECT);
    let client = world.client(Options::default());

    let writes = ["a", "b"].map(|id| client.submit_named(&keystore, id, OPERATION, Wait::Durable));
    for result in join_all(writes).await {
        assert!(
            matches!(result, Err(ClientError::Home { .. })),
            "{result:?}"
        );
    }
    assert_eq!(world.sent(), []);
}

#[tokio::test(start_paused = true)]
async fn a_false_height_is_ignored_even_if_it_arrives_long_before_the_others() {
    for liar in 0..4 {
        for lie in [0, u64::MAX] {
            let world = World::rotated(CORRECT, 0, |world| {
                world.heights = [(9_000, 600), (9_001, 900), (9_002, 1_500), (9_003, 1_900)];
                world.heights[liar] = (lie, 0);
            });
            world.write(Wait::Durable).await.expect("sent");
            let expiry = last_expiry(&world);
            assert!((14_000..=14_003).contains(&expiry), "{liar}: {expiry}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_signed_with_the_unproved_height_of_one_member_of_four() {
    let world = World::new([Acts::Hangs, Acts::Hangs, Acts::Hangs, Acts::After(5)]);
    let error = world.write(Wait::Durable).await;
    let error = error.expect_err("the height is unknown").to_string();
    assert!(error.contains("only 1 of 4 members"), "{error}");
    assert_eq!(world.sent(), []);
}

#[tokio::test(start_paused = true)]
async fn the_height_in_an_ordered_response_does_not_move_later_expiries() {
    let lie = Acts::Lies(|answers| {
        if let Settled::Done(submitted) = &mut answers.transactions[0] {
            submitted.height = Height(1 << 40);
        }
    });
    let world = World::new([lie; 4]);
    let client = world.client(Options::default());
    for _ in 0..2 {
        client.submit(OPERATION, Wait::Ordered).await.expect("sent");
        assert_eq!(last_expiry(&world), 5_007);
    }
}

#[tokio::test(start_paused = true)]
async fn one_member_cannot_choose_the_reason_for_a_rejection() {
    for liar in 0..4 {
        let mut acts = [Acts::Refuses(410, None); 4];
        acts[liar] = Acts::Refuses(409, None);
        match World::new(acts).write(Wait::Durable).await {
            Err(ClientError::Refused { problem }) => assert_eq!(problem.status, 410),
            other => panic!("{liar}: {other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_expiry_of_an_id_ignores_the_block_rate_and_a_cached_height() {
    let world = World::rotated(CORRECT, 0, |world| world.heights = [(1_001, 0); 4]);
    let client = world.client(Options::default());
    client.shared.note_height(Height(999));
    later(60_000).await;
    client.shared.note_height(Height(1_000));
    assert_eq!(client.shared.expiry_blocks(), 3_000);
    submit_with_id(&client, Wait::Durable).await.expect("sent");
    assert_eq!(last_expiry(&world), 7_000);
}

#[tokio::test(start_paused = true)]
async fn only_a_write_with_an_id_and_a_long_enough_life_gets_a_marked_expiry() {
    for (height, expiry_blocks, with_id, without) in [
        (1_000, 5_000, 6_000, 6_001),
        (1_007, 2_000, 4_000, 3_007),
        (1_007, 20, 1_027, 1_027),
    ] {
        let world = World::rotated(CORRECT, 0, |world| world.heights = [(height, 0); 4]);
        let client = world.client(Options {
            expiry_blocks,
            ..Options::default()
        });
        client.submit(OPERATION, Wait::Durable).await.expect("sent");
        assert_eq!(last_expiry(&world), without);
        submit_with_id(&client, Wait::Durable).await.expect("sent");
        assert_eq!(last_expiry(&world), with_id);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_reaches_a_correct_member_unless_it_provably_expires_with_the_first_attempt() {
    for (first_expiry, wait, expected) in [
        (5_999, Wait::Ordered, 2),
        (5_999, Wait::Executed, 2),
        (5_999, Wait::Durable, 2),
        (6_000, Wait::Durable, 1),
    ] {
        let world = after_attempt(CORRECT, first_expiry);
        let client = world.client(Options::default());
        submit_with_id(&client, wait).await.expect("it is repeated");
        let receivers = BTreeSet::from_iter(world.sent().iter().map(|(member, ..)| *member));
        assert_eq!(receivers.len(), expected, "{first_expiry}, {wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_times_out_if_the_ledger_has_no_room_to_remember_it_for_longer() {
    let busy = Acts::Refuses(429, None);
    let world = after_attempt([Acts::After(5), busy, busy, busy], 5_999);
    let result = submit_with_id(&world.client_with_limit(1_000), Wait::Durable).await;
    assert!(
        matches!(result, Err(ClientError::TimedOut { .. })),
        "{result:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_proof_of_a_forgotten_use_of_an_id_does_not_replace_the_newest_result() {
    let (mut old, new) = (after_attempt(CORRECT, 3), after_attempt(CORRECT, 5_999));
    Arc::get_mut(&mut old).expect("it is not shared").block = 2;
    let client = new.client(Options::default());
    let (shared, sequence) = (&client.shared, sequence_of(&client.public(), "id"));
    let retry = after_attempt(CORRECT, 6_000).earlier.clone();
    let mut submission = shared.submission(retry.expect("signed"), Wait::Durable, Instant::now());
    submission.id_expiry = Some(Height(6_000));
    for worlds in [[&old, &new], [&new, &old]] {
        let mut quorum = ResultQuorum::new(&shared.rules, &submission, [sequence].into_iter(), 4);
        for (member, world) in worlds.into_iter().enumerate() {
            let (_, proof) = world.transaction_of(member, sequence).expect("it executed");
            let answers = world.answers(member, &submission.bytes, Wait::Durable);
            let singles = [(0, proof)].into();
            quorum.on_response(member, AnswersWithProofs { answers, singles });
        }
        let result = quorum.into_results(&ClientError::Closed).remove(0);
        assert_eq!(result.expect("two members have it").height, new.height());
    }
}

#[tokio::test(start_paused = true)]
async fn one_of_two_members_can_confirm_the_order_of_a_first_attempt_but_not_of_a_later_one() {
    for (silent, is_retry) in [(0, false), (1, false), (0, true), (1, true)] {
        let mut acts = CORRECT;
        acts[silent] = Acts::Silent;
        let earlier = after_attempt(acts, 5_999).earlier.clone();
        let world = World::rotated(acts, 0, |world| {
            world.listed = 2;
            world.earlier = earlier.filter(|_| is_retry);
        });
        match submit_with_id(&world.client(Options::default()), Wait::Ordered).await {
            Ok(submitted) if !is_retry => assert_eq!(submitted.persistence, Wait::Ordered),
            Err(ClientError::TimedOut { .. }) if is_retry => {}
            other => panic!("{silent}, {is_retry}: {other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_says_that_the_only_member_reported_a_result_without_a_proof() {
    let has_pruned = Acts::Lies(|answers| answers.proof = None);
    let world = World::rotated([has_pruned; 4], 0, |world| world.listed = 1);
    match submit_with_id(&world.client(Options::default()), Wait::Durable).await {
        Err(ClientError::TimedOut { last, .. }) => {
            assert!(last.contains("2 members must confirm"), "{last}");
        }
        other => panic!("{other:?}"),
    }
}
