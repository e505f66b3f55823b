//! Replicates a small state machine and a handler on real members.

use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use consortium_application::typed::encode_operation;
use consortium_application::{Context, Handled, Handler, Outcome, QueryHandler, State};
use consortium_application::{Plugin, Registration, StateMachine, inventory, register};
use consortium_blocks::proof::Proof;
use consortium_crypto::SecretKey;
use consortium_datadir::Config;
use consortium_datadir::config::CONFIG_FILE;
use consortium_engine_client::ClientError;
use consortium_offline::{Verdict, VerifyDir, verify_group};
use consortium_procedures::votes;
use consortium_testing::until_async;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::*;

/// Reserves seats, and remembers who holds each.
#[derive(Default, Serialize, Deserialize)]
struct Seats(BTreeMap<String, String>);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Operation {
    Reserve(String),
    /// Replies with this many bytes.
    Shout(usize),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct TakenBy(String);

impl StateMachine for Seats {
    const NAME: &'static str = "seats";
    type Operation = Operation;
    type Reply = String;
    type Error = TakenBy;
    type Query = ();
    type Answer = usize;

    fn apply(&mut self, operation: Operation, context: &Context<'_>) -> Result<String, TakenBy> {
        let seat = match operation {
            Operation::Reserve(seat) => seat,
            Operation::Shout(bytes) => return Ok("a".repeat(bytes)),
        };
        if let Some(holder) = self.0.get(&seat) {
            return Err(TakenBy(holder.clone()));
        }
        self.0
            .insert(seat, context.signer().name().unwrap_or_default());
        Ok(self.0.len().to_string())
    }

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }

    fn snapshot(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("JSON")
    }

    fn restore(snapshot: &[u8]) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        Ok(serde_json::from_slice(snapshot)?)
    }
}

register!(Seats);

/// A counter whose `restore` the tests can break, as a faulty release would.
#[derive(Default)]
struct Fragile(u8);

static RESTORE_FAILS: AtomicBool = AtomicBool::new(false);
static RESTORE_FORGETS: AtomicBool = AtomicBool::new(false);

impl StateMachine for Fragile {
    const NAME: &'static str = "fragile";
    type Operation = ();
    type Reply = u8;
    type Error = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, (): (), _: &Context<'_>) -> Result<u8, ()> {
        self.0 += 1;
        Ok(self.0)
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Vec<u8> {
        vec![self.0]
    }

    fn restore(snapshot: &[u8]) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        if RESTORE_FAILS.load(Ordering::Relaxed) {
            return Err("missing field".into());
        }
        if RESTORE_FORGETS.load(Ordering::Relaxed) {
            return Ok(Self(0));
        }
        Ok(Self(snapshot[0]))
    }
}

register!(Fragile);

/// Stores words, and lists those with a prefix.
struct Words;

impl Handler for Words {
    type Operation = String;

    fn apply(&self, word: String, state: &mut State<'_>) -> Result<Bytes, Outcome> {
        state.put(word, "")?;
        Ok("stored".into())
    }
}

impl QueryHandler for Words {
    type Query = String;
    type Answer = Vec<String>;

    fn query(&self, prefix: String, state: &State<'_>) -> Vec<String> {
        let words = state.with_prefix(prefix);
        words
            .map(|(word, _)| String::from_utf8_lossy(&word).into_owned())
            .collect()
    }
}

static WORDS: Plugin = Plugin {
    name: "words",
    about: "words in order",
    make: || Box::new(Handled::with_queries(Words)),
};
inventory::submit!(Registration(&WORDS));

fn reserve(seat: impl ToString) -> Operation {
    Operation::Reserve(seat.to_string())
}

async fn reserve_all(client: &Client<Seats>, seats: impl Iterator<Item = String>) {
    let submissions = seats.map(|seat| client.submit(&reserve(seat)).into_future());
    let results = try_join_all(submissions).await.expect("results");
    assert!(results.iter().all(Result::is_ok));
}

/// Stops the member `number`, and replays its directory as `verify --dir` does.
async fn replay(ledger: &mut TestLedger, number: usize) -> Verdict {
    ledger.stop(number).await.expect("no failure");
    let verdict = verify_group(VerifyDir {
        dir: ledger.dir(number),
        genesis: ledger.genesis().clone(),
        progress: &mut |_, _| (),
    });
    let (verdict, _) = verdict.expect("a readable directory");
    assert!(verdict.ok, "{verdict:?}");
    verdict
}

#[tokio::test]
async fn a_client_gets_typed_results_and_proofs_and_retries_with_an_id() -> Result<(), Error> {
    let mut ledger = TestLedger::start(Seats::NAME, 1).await?;
    let client = ledger.client::<Seats>(0).await?;

    assert_eq!(client.submit(&reserve(1)).await?, Ok("1".into()));
    assert_eq!(
        client.submit(&reserve(1)).await?,
        Err(TakenBy("member-0".into()))
    );
    let too_long = client.submit(&Operation::Shout(1 << 20)).await;
    assert!(matches!(
        too_long,
        Err(Error::NoResult {
            has_succeeded: true
        })
    ));

    let (result, proof) = client.submit(&reserve(2)).with_id("two").proved().await?;
    assert_eq!(result, Ok("2".into()));
    let proved = verify::<Seats>(&proof.to_json(), ledger.genesis())?;
    assert_eq!(proved.operation, reserve(2));
    assert_eq!(proved.result, Ok("2".into()));
    let mut other_ledger = ledger.genesis().clone();
    other_ledger.founded_us += 1;
    let foreign = verify::<Seats>(&proof.to_json(), &other_ledger);
    assert!(matches!(foreign, Err(Error::Client(_))));

    let shout = || client.submit(&Operation::Shout(1000)).with_id("shout");
    assert_eq!(shout().await?, Ok("a".repeat(1000)));
    ledger.restart(0).await?;
    assert_eq!(shout().await?, Ok("a".repeat(1000)));
    assert_eq!(
        client.submit(&reserve(2)).with_id("two").await?,
        Ok("2".into())
    );
    let other = client.submit(&reserve(3)).with_id("two").await;
    assert!(matches!(other, Err(Error::Client(ClientError::Conflict))));

    assert_eq!(client.query(&()).await?, 2);
    replay(&mut ledger, 0).await;
    Ok(())
}

/// A program may pass these calls to `tokio::spawn`.
#[expect(dead_code, reason = "it only has to compile")]
fn the_everyday_calls_are_send(client: &Client<Seats>, member: &Member, ledger: &TestLedger) {
    fn check(_: impl Future + Send) {}
    check(Member::start("", ledger.genesis()));
    check(member.client::<Seats>());
    check(member.wait());
    check(client.query(&()));
    check(client.submit(&reserve(1)).proved());
    check(client.follow(0).next());
}

#[tokio::test]
async fn a_follower_sees_only_operations_and_resumes_from_its_position() -> Result<(), Error> {
    let ledger = TestLedger::start(Seats::NAME, 1).await?;
    let client = ledger.client::<Seats>(0).await?;
    client.submit(&reserve(1)).await?.expect("free");
    client.query(&()).await?;
    ledger.checkpoint().await?;
    client.submit(&reserve(1)).await?.expect_err("taken");

    let mut follower = client.follow(0);
    let first = follower.next().await?;
    assert_eq!(first.operation, reserve(1));
    assert_eq!(first.result, Ok("1".into()));
    assert_eq!(first.signer.as_deref(), Some("member-0"));

    let second = client.follow(follower.position()).next().await?;
    assert_eq!(second.result, Err(TakenBy("member-0".into())));
    Ok(())
}

#[tokio::test]
async fn a_follower_delivers_an_operation_that_a_ballot_has_executed() -> Result<(), Error> {
    let ledger = TestLedger::start(Seats::NAME, 2).await?;
    let dirs = [ledger.dir(0), ledger.dir(1)];
    let members = member::connect(&dirs[0], ledger.genesis(), &ledger.urls()).await;
    let members = members.expect("members");
    let operation = encode_operation(&reserve(1))?;
    let act = votes::application_motion(&members, operation.into()).expect("a motion");
    votes::move_act(&members, &dirs[..1], &act)
        .await
        .expect("opened");
    let id = act.ballot().expect("an id");
    votes::approve_application(&members, &dirs[1..], id)
        .await
        .expect("passed");

    let client = ledger.client::<Seats>(0).await?;
    let mut follower = client.follow(0);
    let applied = follower.next().await?;
    assert_eq!(applied.operation, reserve(1));
    assert_eq!(applied.result, Ok("1".into()));
    assert_eq!(applied.key, None);

    let late = client.follow(follower.position() - 1).next().await.err();
    assert!(
        matches!(late, Some(Error::UnknownBallot { .. })),
        "{late:?}"
    );
    Ok(())
}

#[tokio::test]
async fn a_proof_shows_no_concurrent_operation() -> Result<(), Error> {
    let ledger = TestLedger::start(Seats::NAME, 1).await?;
    let client = ledger.client::<Seats>(0).await?;

    let submissions = (0..30).map(|seat| client.submit(&reserve(seat)).proved());
    for (_, proof) in try_join_all(submissions).await? {
        let Proof::Transaction(proof) = proof else {
            panic!("the proof must be about a transaction");
        };
        let shown = proof
            .group
            .transactions(&ledger.genesis().parameters.bounds());
        assert_eq!(shown.expect("a valid group").len(), 1);
    }
    Ok(())
}

#[tokio::test]
async fn a_new_member_starts_from_a_checkpoint_and_its_vote_counts() -> Result<(), Error> {
    let mut ledger = TestLedger::start(Seats::NAME, 4).await?;
    let client = ledger.client::<Seats>(0).await?;
    reserve_all(&client, (0..500).map(|seat| seat.to_string())).await;

    // This operation is in the journal when the checkpoint is taken.
    ledger.stop(3).await?;
    client.submit(&reserve("late")).await?.expect("free");
    let checkpoint = ledger.checkpoint().await?;
    ledger.restart(3).await?;

    let newcomer = ledger.add_member().await?;
    // Five members need four votes, so nothing is certified without the newcomer.
    replay(&mut ledger, 0).await;
    let client = ledger.client::<Seats>(newcomer).await?;
    assert_eq!(
        client.submit(&reserve("late")).await?,
        Err(TakenBy("member-0".into()))
    );
    assert_eq!(client.query(&()).await?, 501);
    ledger.check_agreement().await?;

    let verdict = replay(&mut ledger, newcomer).await;
    assert!(
        verdict.blocks <= verdict.height.0 - checkpoint.0,
        "{verdict:?}"
    );
    Ok(())
}

#[tokio::test]
async fn a_member_that_has_pruned_its_blocks_restarts_with_the_whole_state() -> Result<(), Error> {
    let mut ledger = TestLedger::start(Seats::NAME, 1).await?;
    let mut config = Config::load(&ledger.dir(0)).expect("settings");
    config.keep_hours = 0;
    config.resources.keep_checkpoints = 1;
    fs::write(ledger.dir(0).join(CONFIG_FILE), config.to_toml()).expect("written");
    ledger.restart(0).await?;

    // Only whole log files are pruned, so the operations must fill more than one.
    let client = ledger.client::<Seats>(0).await?;
    let long = |number| format!("{number}{}", " ".repeat(60_000));
    reserve_all(&client, (0..160).map(long)).await;
    until_async("the first block to be pruned", async || {
        ledger.checkpoint().await.expect("a checkpoint");
        let first = client.follow(0).next().await;
        matches!(first, Err(Error::Follow(_))).then_some(())
    })
    .await;

    ledger.restart(0).await?;
    assert_eq!(client.query(&()).await?, 160);
    replay(&mut ledger, 0).await;
    Ok(())
}

#[tokio::test]
async fn a_failing_restore_changes_nothing_and_a_wrong_one_is_noticed() -> Result<(), Error> {
    let mut ledger = TestLedger::start(Fragile::NAME, 4).await?;
    let client = ledger.client::<Fragile>(0).await?;
    assert_eq!(client.submit(&()).await?, Ok(1));
    ledger.checkpoint().await?;
    ledger.check_agreement().await?;

    // All members stop, so that none could supply a checkpoint to one that had discarded its state.
    for number in 0..4 {
        ledger.stop(number).await?;
    }
    RESTORE_FAILS.store(true, Ordering::Relaxed);
    let refused = Member::start(ledger.dir(0), ledger.genesis()).await.err();
    let refused = refused.expect("the start must fail").to_string();
    assert!(refused.contains("missing field"), "{refused}");
    assert!(!ledger.dir(0).join("data/bootstrap/wanted").exists());

    RESTORE_FAILS.store(false, Ordering::Relaxed);
    for number in 0..4 {
        ledger.restart(number).await?;
    }
    let client = ledger.client::<Fragile>(0).await?;
    assert_eq!(client.submit(&()).await?, Ok(2));
    ledger.check_agreement().await?;

    RESTORE_FORGETS.store(true, Ordering::Relaxed);
    ledger.restart(3).await?;
    assert_eq!(client.submit(&()).await?, Ok(3));
    let checked = ledger.check_agreement().await;
    assert!(
        matches!(checked, Err(Error::Disagreement { .. })),
        "{checked:?}"
    );
    Ok(())
}

#[tokio::test]
async fn a_handler_answers_queries_and_strangers_are_refused() -> Result<(), Error> {
    let ledger = TestLedger::start(WORDS.name, 1).await?;
    let client = ledger.client::<Handled<Words>>(0).await?;
    for word in ["pear", "apple", "peach"] {
        assert_eq!(client.submit(&word.into()).await?, Ok("stored".into()));
    }
    assert_eq!(client.query(&"pe".into()).await?, ["peach", "pear"]);

    let mistyped = ledger.client::<Seats>(0).await;
    assert!(matches!(mistyped, Err(Error::OtherApplication { .. })));
    let key = SecretKey::from_seed([1; 32]);
    let stranger = Client::<Handled<Words>>::connect(&ledger.urls(), ledger.genesis(), key).await;
    assert!(matches!(stranger, Err(Error::Client(error)) if error.is_access_denied()));
    let unknown = TestLedger::start("unregistered", 1).await;
    assert!(matches!(unknown, Err(Error::Founding { .. })));
    Ok(())
}
