//! Counts the requests that a desk makes before it sends a write. Each further round costs a
//! distant company a round trip, so a new request must not be added unnoticed. A write that gets no
//! answer must show in the desk's health.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};

use consortium_testing::until_async;
use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use super::world::{Caller, World, problem, put, set};
use crate::client::liar::{Handling, Liar};

const RULEBOOK: &str = r#"
edition = 2
members = ["alice", "bob"]

[spaces.notes]
owner = "alice"
fields = { text = "text" }

[spaces.invoices]
owner = "alice"
fields.buyer = { type = "member", fixed = true }
fields.total = { type = "integer", readers = ["alice", "buyer"] }
"#;

/// The requests that reach one member.
#[derive(Default)]
struct Requests {
    state: Mutex<State>,
    released: Condvar,
}

#[derive(Default)]
struct State {
    kinds: Vec<&'static str>,
    is_held: bool,
}

impl Requests {
    fn on_request(&self, path: &str) {
        let mut state = self.state.lock().unwrap();
        state.kinds.extend(kind_of(path));
        drop(self.released.wait_while(state, |state| state.is_held));
    }

    fn hold(&self, is_held: bool) {
        self.state.lock().unwrap().is_held = is_held;
        self.released.notify_all();
    }

    fn take(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.state.lock().unwrap().kinds)
    }
}

/// Returns `None` for the requests that are cached for a time, or that the desk's copy makes too.
fn kind_of(path: &str) -> Option<&'static str> {
    let has_key = |prefix: &str| path.contains(&format!("key={}", hex::encode(prefix)));
    match path.split('?').next()? {
        "/v1/spaces" => Some("spaces"),
        "/v1/record" if has_key("invoices/") || has_key("notes/") => Some("record"),
        "/v1/queries" => Some("queries"),
        "/v1/dry-run" | "/v1/dry-runs" => Some("dry run"),
        "/v1/transactions" => Some("submission"),
        route if route.starts_with("/v1/transactions/") => Some("earlier attempt"),
        _ => None,
    }
}

/// Returns a proxy for each member. It lacks the routes for batches, so each request shows.
fn counting_fronts(world: &World, members: &[Arc<Requests>; 2]) -> Vec<Liar> {
    let mut fronts = Vec::new();
    for (url, requests) in world.member_urls().into_iter().zip(members.clone()) {
        let ask = move |path: &str| {
            requests.on_request(path);
            path.to_owned()
        };
        fronts.push(Liar::new(&url, ask, |_, line| line.to_owned()));
    }
    fronts
}

/// Repeats the write that `change` makes of a number, until it needs exactly the `expected`
/// requests. A slow machine adds some, because the client then distrusts its answers.
async fn assert_requests(
    erp: &Caller,
    members: &[Arc<Requests>],
    change: impl Fn(u32) -> Value,
    expected: &[&str],
) {
    let mut number = 0;
    let write = async || {
        number += 1;
        members.iter().for_each(|requests| drop(requests.take()));
        erp.write(&[change(number)]).await.unwrap();

        let mut kinds = Vec::from_iter(members.iter().flat_map(|requests| requests.take()));
        kinds.sort_unstable();
        println!("{kinds:?}");
        (kinds == expected).then_some(())
    };
    until_async(&format!("a write that needs {expected:?}"), write).await;
}

#[tokio::test]
#[ignore = "long: it counts the requests of a write"]
async fn a_write_asks_each_question_once_and_all_in_one_round() {
    let world = World::with_rulebook(RULEBOOK);
    let members = [Arc::<Requests>::default(), Arc::default()];
    let fronts = counting_fronts(&world, &members);
    let mut desk = world.desk("alice", "");
    desk.restart_behind(&fronts);
    let erp = desk.program("erp --write *");

    // A current read needs both members. An id is not looked up before it is used.
    let note = |number: u32| put("notes", &number.to_string(), 0, json!({"text": "new"}));
    let public = ["spaces", "spaces", "submission"];
    assert_requests(&erp, &members, note, &public).await;
    let edit = |number: u32| set("notes", &["1"], json!({"text": number.to_string()}));
    assert_requests(&erp, &members, edit, &public).await;

    let fields = json!({"buyer": "bob", "total": 0});
    let invoice = |number: u32| put("invoices", &number.to_string(), 0, fields.clone());
    let private = [&["dry run", "dry run"], &public[..]].concat();
    assert_requests(&erp, &members, invoice, &private).await;

    let total = |number: u32| set("invoices", &["1"], json!({"total": number}));
    let before = ["record", "record"];
    let mut with_record = [&private[..], &before[..]].concat();
    with_record.sort_unstable();
    assert_requests(&erp, &members, total, &with_record).await;

    // No member responds until both questions have been asked.
    members.iter().for_each(|requests| requests.hold(true));
    let release = async {
        let mut asked = BTreeSet::new();
        let has_asked_all = async || {
            asked.extend(members.iter().flat_map(|requests| requests.take()));
            (asked == ["record", "spaces"].into()).then_some(())
        };
        until_async("the first round of requests", has_asked_all).await;
        members.iter().for_each(|requests| requests.hold(false));
    };
    let changes = [total(0)];
    let (written, ()) = tokio::join!(erp.write(&changes), release);
    written.unwrap();
}

#[tokio::test]
#[ignore = "long: it counts the requests of concurrent writes"]
async fn concurrent_writes_share_their_requests_and_keep_their_own_results() {
    const WRITES: usize = 24;
    let world = World::with_rulebook(RULEBOOK);
    let members = [Arc::<Requests>::default(), Arc::default()];
    let fronts = counting_fronts(&world, &members);
    let fronts = Vec::from_iter(fronts.into_iter().map(Liar::with_batches));
    let mut desk = world.desk("alice", "");
    desk.restart_behind(&fronts);
    let erp = desk.program("erp --write *");

    let invoice = |key: &str| put("invoices", key, 0, json!({"buyer": "bob", "total": 7}));
    let note = || put("notes", "taken", 0, json!({"text": "new"}));
    erp.write(&[invoice("taken"), note()]).await.unwrap();

    // A dry run refuses the first write, and the ledger rejects the second.
    let mut round = 0;
    let write_together = async || {
        round += 1;
        let mut writes = vec![[invoice("taken")], [note()]];
        writes.extend((2..WRITES).map(|number| [invoice(&format!("{round}-{number}"))]));

        members.iter().for_each(|requests| drop(requests.take()));
        let mut results = join_all(writes.iter().map(|changes| erp.write(changes))).await;
        for result in results.split_off(2) {
            result.unwrap();
        }
        assert_eq!(
            Vec::from_iter(results.into_iter().map(problem)),
            ["changed"; 2]
        );

        // Alone, each write would need a submission and two dry runs.
        let kinds = Vec::from_iter(members.iter().flat_map(|requests| requests.take()));
        let count = |kind: &str| kinds.iter().filter(|other| **other == kind).count();
        println!("{kinds:?}");
        let is_shared = count("submission") <= WRITES / 2 && count("dry run") <= WRITES;
        (is_shared && count("queries") > 0).then_some(())
    };
    until_async("writes that share requests", write_together).await;

    let written = json!(1 + round * (WRITES - 2));
    erp.until("/v1/spaces/invoices/records", "/count", written)
        .await;
}

#[tokio::test]
async fn proofs_of_other_queries_are_not_taken_from_a_batch() {
    let world = World::with_rulebook(RULEBOOK);
    let has_lied = Arc::new(AtomicBool::new(false));
    let fronts = world.member_urls().map(|url| {
        let has_lied = Arc::clone(&has_lied);
        // The member proves that a record is absent, although it was asked about another one.
        let ask = move |path: &str| {
            let key = hex::encode("invoices/1");
            if !path.starts_with("/v1/queries") || !path.contains(&key) {
                return path.to_owned();
            }
            has_lied.store(true, Ordering::Relaxed);
            path.replace(&key, &hex::encode("invoices/2"))
        };
        Liar::new(&url, ask, |_, line| line.to_owned()).with_batches()
    });
    let mut desk = world.desk("alice", "");
    desk.restart_behind(&fronts);
    let erp = desk.program("erp --write *");

    let invoice = put("invoices", "1", 0, json!({"buyer": "bob", "total": 0}));
    erp.write(&[invoice]).await.unwrap();
    let write = async || {
        let total = set("invoices", &["1"], json!({"total": 1}));
        erp.write(&[total]).await.unwrap();
        has_lied.load(Ordering::Relaxed).then_some(())
    };
    until_async("a write whose record is read in a batch", write).await;
}

#[tokio::test]
#[ignore = "long: a variation of the health check"]
async fn a_desk_that_can_only_read_is_unhealthy_until_it_could_write_again() {
    let world = World::with_rulebook(RULEBOOK);
    let is_blocked = Arc::new(AtomicBool::new(false));
    let fronts = world.member_urls().map(|url| {
        let is_blocked = Arc::clone(&is_blocked);
        Liar::intercepting(&url, move |body| {
            if is_blocked.load(Ordering::Relaxed) {
                return Handling::Respond(json!({"status": 502}));
            }
            Handling::Forward(body)
        })
    });
    let mut desk = world.desk("alice", "");
    desk.restart_behind(&fronts);
    let erp = desk.program("erp --write *");

    is_blocked.store(true, Ordering::Relaxed);
    let written = erp
        .write(&[put("notes", "1", 0, json!({"text": "new"}))])
        .await;
    assert_eq!(problem(written), "unavailable");
    let has_problems = async |expected: Value| {
        let response = erp.request(Method::GET, "/health").send().await.ok()?;
        let health: Value = response.json().await.ok()?;
        (health["problems"] == expected).then_some(())
    };
    until_async("a problem with writes", async || {
        has_problems(json!(["writes"])).await
    })
    .await;

    is_blocked.store(false, Ordering::Relaxed);
    until_async("a healthy desk", async || has_problems(json!([])).await).await;
}
