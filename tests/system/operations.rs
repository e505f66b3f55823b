//! Operations that members sign for their callers, told apart by an id.
//!
//! Source: `src/api/openapi.json`. In: JSON to one member or several. Out: one place on the ledger.
//! Holds: the members of a `dev` sign with one key, so an id means the same at each of them.
//! `cli.rs` tests the ids of a client that signs by itself, and `datadir::keys` tests the key file.

use std::collections::BTreeSet;
use std::fs;
use std::thread;

use crate::support::{Dev, Place, two_or_more};
use serde_json::{Value, json};

/// Every member of the ledger, the one without a seat last.
const DIRS: [&str; 5] = [
    "ledger/member-0",
    "ledger/member-1",
    "ledger/member-2",
    "ledger/member-3",
    "ledger/observer-0",
];

fn order(value: &str) -> Value {
    json!({"id": "order-17", "operation": {"put": {"key": "greeting", "value": value}}})
}

/// Where a transaction stands, as text.
fn stands((status, told): (u16, Value)) -> String {
    assert_eq!(status, 200, "{told:#}");
    let fields = ["client", "sequence", "height", "index", "block", "result"];
    fields.map(|field| told[field].to_string()).join(" ")
}

#[test]
fn an_id_that_is_sent_to_every_member_executes_once_and_has_one_answer() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, "--observers 1");
    let mut told = BTreeSet::new();
    thread::scope(|scope| {
        let at_once = DIRS.map(|dir| scope.spawn(|| stands(place.post(dir, &order("hello")))));
        told.extend(at_once.map(|one| one.join().expect("answered")));
    });
    told.extend(DIRS.map(|dir| stands(place.post(dir, &order("hello")))));
    assert_eq!(told.len(), 1, "{told:#?}");
    let (status, refused) = place.post(DIRS[2], &order("another"));
    assert_eq!((status, &refused["code"]), (409, &json!("conflict")));
    let events = place.done("tail --dir ledger --from 0 -o json");
    assert_eq!(events.matches(r#""key":"greeting""#).count(), 1, "{events}");
}

#[test]
fn members_that_share_no_key_sign_with_one_of_their_own() {
    let place = Place::new();
    let dev = Dev::with_members(&place, two_or_more(), &[]);
    assert_eq!(dev.0.end("INT"), Some(0));
    for dir in &DIRS[..two_or_more()] {
        fs::remove_file(place.path(&format!("{dir}/client.key"))).expect("is there");
    }
    let _dev = Dev::start(&place, &[]);
    let client = |dir| place.post(dir, &order("hello")).1["client"].to_string();
    assert_eq!(client(DIRS[0]), client(DIRS[0]));
    assert_ne!(client(DIRS[0]), client(DIRS[1]));
}
