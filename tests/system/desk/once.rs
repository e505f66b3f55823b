//! A request with an idempotency key takes effect once.

use std::fs;

use consortium_testing::tiered;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use reqwest::Method;
use serde_json::{Value, json};

use super::world::{Caller, Desk, World, pack, problem, put, set};

const EACH_KIND: usize = 4;

/// Returns the path and the body of some requests of every kind.
fn requests(round: usize) -> Vec<(&'static str, Value)> {
    let write = |change| ("/v1/writes", json!({"changes": [change]}));
    let mut all = Vec::new();
    for index in 0..EACH_KIND {
        let key = format!("{round}-{index}");
        let counter = [format!("counter-{index}")];
        let hand_over = set("packs", &["1"], json!({"holder": "bob"}));
        all.extend([
            write(put("notes", &key, 0, json!({"text": "new"}))),
            write(put(
                "visits",
                &key,
                0,
                json!({"host": "alice", "guest": "x"}),
            )),
            write(put("salaries", &key, 0, json!({"cents": 1}))),
            write(set("notes", &counter, json!({"text": "again"}))),
            write(set("salaries", &counter, json!({"cents": round}))),
            (
                "/v1/proposals",
                json!({"changes": [hand_over], "parties": ["bob"], "title": key}),
            ),
        ]);
    }
    all
}

fn keyed(caller: &Caller, round: usize, index: usize) -> Caller {
    caller.with("idempotency-key", &format!("{round}/{index}"))
}

#[tokio::test]
async fn a_write_takes_effect_once_through_repetitions_and_crashes() {
    let world = World::new();
    let mut desk = world.desk("alice", "");
    let mut erp = desk.program("erp --write * --approve *");
    let mut first = vec![pack("1")];
    for key in (0..EACH_KIND).map(|index| format!("counter-{index}")) {
        first.push(put("notes", &key, 0, json!({"text": ""})));
        first.push(put("salaries", &key, 0, json!({"cents": 0})));
    }
    erp.write(&first).await.unwrap();

    let rounds = tiered(1, 20);
    for round in 0..rounds {
        // The desk dies after some of its responses, while the others are at various steps.
        let requests = requests(round);
        let numbered = || requests.iter().enumerate();
        let attempts = FuturesUnordered::from_iter(numbered().map(|(index, (path, body))| {
            keyed(&erp, round, index)
                .request(Method::POST, path)
                .json(body)
                .send()
        }));
        let mut attempts = attempts.skip(round * 5 % requests.len());
        attempts.next().await.unwrap().unwrap();
        desk.restart();
        drop(attempts);
        erp.url.clone_from(&desk.url);

        let repetitions = numbered().map(async |(index, (path, body))| {
            let caller = keyed(&erp, round, index);
            let (one, other) = tokio::join!(caller.post(path, body), caller.post(path, body));
            assert_eq!(one.unwrap(), other.unwrap(), "{body}");
        });
        join_all(repetitions).await;
    }

    for space in ["notes", "salaries"] {
        for index in 0..EACH_KIND {
            let counter = erp
                .get(&format!("/v1/spaces/{space}/record?key=counter-{index}"))
                .await;
            assert_eq!(counter.unwrap()["version"], 1 + rounds, "{space}");
        }
        let count = (1 + rounds) * EACH_KIND;
        erp.until(
            &format!("/v1/spaces/{space}/records"),
            "/count",
            count.into(),
        )
        .await;
    }
    for key in (0..rounds * EACH_KIND).map(|n| format!("{}-{}", n / EACH_KIND, n % EACH_KIND)) {
        let visit = erp
            .get(&format!("/v1/spaces/visits/record?key={key}"))
            .await;
        assert_eq!(visit.unwrap()["fields"]["guest"], "x", "{key}");
    }
    let inbox = erp.get("/v1/inbox").await.unwrap();
    assert_eq!(inbox["sent"].as_array().unwrap().len(), rounds * EACH_KIND);

    // The order of the fields does not make another request.
    let mut outcomes = Vec::new();
    for body in [
        r#"{"changes":[{"action":"set","space":"notes","keys":["0-0"],"fields":{"text":"x"}}]}"#,
        r#"{"changes":[{"fields":{"text":"x"},"keys":["0-0"],"space":"notes","action":"set"}]}"#,
    ] {
        let request = keyed(&erp, rounds, 0).request(Method::POST, "/v1/writes");
        let request = request.header("content-type", "application/json");
        let response = request.body(body).send().await.unwrap();
        assert_eq!(response.status(), 200);
        outcomes.push(response.text().await.unwrap());
    }
    assert_eq!(outcomes[0], outcomes[1]);

    // A key belongs to one request of one caller, and the same write under another key is new.
    let (path, body) = &requests(0)[0];
    assert_eq!(
        problem(keyed(&erp, 0, 1).post(path, body).await),
        "key_reused"
    );
    assert_eq!(problem(erp.post(path, body).await), "changed");
    let other = desk.program("other --write *");
    assert_eq!(
        problem(keyed(&other, 0, 0).post(path, body).await),
        "changed"
    );
    assert_eq!(
        problem(erp.with("idempotency-key", "").post(path, body).await),
        "invalid"
    );
    let conditional = erp.with("if-match", "1");
    assert_eq!(problem(conditional.post(path, body).await), "invalid");

    // After the loss of the journal, a repetition does not overwrite a later correction.
    let correction = set("notes", &["counter-0"], json!({"text": "corrected"}));
    erp.write(&[correction]).await.unwrap();
    desk.kill();
    fs::remove_file(world.place.path("alice/desk/state.redb")).unwrap();
    desk.restart();
    erp.url.clone_from(&desk.url);

    keyed(&erp, 0, 0).post(path, body).await.unwrap();
    let (path, body) = &requests(0)[3];
    keyed(&erp, 0, 3).post(path, body).await.unwrap();
    let counter = erp.get("/v1/spaces/notes/record?key=counter-0").await;
    assert_eq!(counter.unwrap()["fields"]["text"], "corrected");

    Box::pin(two_desks_agree(&world, &desk, &erp, rounds + 1)).await;
}

async fn two_desks_agree(world: &World, first: &Desk<'_>, erp: &Caller, round: usize) {
    let second = world.second_desk();
    let twin = second.program("erp --write * --approve *");

    let mut requests = requests(round);
    requests.truncate(2 * requests.len() / EACH_KIND);
    let person = put("people", "1", 0, json!({"name": "Ada"}));
    requests.push(("/v1/writes", json!({"changes": [person]})));
    for (index, (path, body)) in requests.iter().enumerate() {
        let [here, there] = [erp, &twin].map(|caller| keyed(caller, round, index));
        if index < requests.len() / 2 {
            let (one, other) = tokio::join!(here.post(path, body), there.post(path, body));
            assert_eq!(one.unwrap(), other.unwrap(), "{body}");
            continue;
        }

        let result = here.post(path, body).await.unwrap();
        let another = there.write(&[pack("never")]).await;
        assert_eq!(problem(another), "key_reused", "{body}");
        assert_eq!(there.post(path, body).await, Ok(result), "{body}");
    }

    // A repetition neither restores an erased value, nor is told that nothing was written.
    let visit = [put(
        "visits",
        "erased",
        0,
        json!({"host": "alice", "guest": "x"}),
    )];
    erp.with("idempotency-key", "visit")
        .write(&visit)
        .await
        .unwrap();
    world.run("alice", "forget visits/erased --as alice");
    if let Err(refusal) = twin.with("idempotency-key", "visit").write(&visit).await {
        assert_eq!(refusal["code"], "outcome_unknown");
    }
    let erased = twin
        .get("/v1/spaces/visits/record?key=erased")
        .await
        .unwrap();
    assert_eq!(erased["fields"], json!({"host": "alice"}));

    // The second desk's own refusal does not deny what the first one has done.
    let reader = second
        .program("erp --read *")
        .with("idempotency-key", "pack");
    erp.with("idempotency-key", "pack")
        .write(&[pack("2")])
        .await
        .unwrap();
    assert_eq!(problem(reader.write(&[pack("2")]).await), "outcome_unknown");

    // Each desk has a draft of one request, but only one of them is sent.
    let hand_over = [set("packs", &["2"], json!({"holder": "bob"}))];
    let mut id = Value::Null;
    for desk in [first, &second] {
        let clerk = desk
            .program("clerk --write *")
            .with("idempotency-key", "draft");
        id = clerk.propose("bob", &hand_over).await.unwrap()["id"].take();
    }
    assert_eq!(erp.decide(&id, "accept").await.unwrap()["state"], "open");
    let other = second.program("other --approve *");
    assert_eq!(
        problem(other.decide(&id, "accept").await),
        "outcome_unknown"
    );
}

#[tokio::test]
async fn a_second_desk_returns_the_agreement_of_a_proposal_whose_default_has_changed() {
    let rulebook = "
edition = 2
[spaces.notes]
owner = 'alice'
writers = ['alice', 'bob']
fields = { text = 'text', days = { type = 'integer', default = 30 } }
";
    let world = World::with_rulebook(rulebook);
    let desks = [world.desk("alice", ""), world.second_desk()];
    let [here, there] = desks.each_ref().map(|desk| {
        let erp = desk.program("erp --write * --approve *");
        erp.with("idempotency-key", "note")
    });
    let note = [put("notes", "1", 0, json!({"text": "new"}))];
    let proposed = here.propose("bob", &note).await.unwrap();

    world.revise(&rulebook.replace("30", "60"));

    let repeated = there.propose("bob", &note).await;
    assert_eq!(repeated, Ok(proposed.clone()));
    assert_eq!(here.propose("bob", &note).await, Ok(proposed));
}
