//! TLS, tokens and scopes, on real members.
//!
//! The requests are written by hand (see `wire`), so that the tests see exactly what a member sends
//! and do not depend on how a client library treats it.

use std::fs;
use std::sync::Arc;

use consortium::application::{kv, records};
use consortium::blocks::{SignedGroup, Transaction, codec};
use consortium::committee::Height;
use consortium::crypto::SecretKey;
use rustls::ClientConfig;
use serde_json::{Value, json};

use self::wire::{Authority, Caller, trusting};
use crate::support::{Place, Running, assert_error, code, err};

mod clients;
mod files;
mod key_exchange;
pub(crate) mod keys;
mod renewal;
mod routes;
mod rules;
mod scopes;
mod wire;
mod wrapper;

/// The directory of the member under test.
const DIR: &str = "ledger/alice";

/// Founds a scratch pad whose only member serves plain HTTP, and signs for nobody.
fn found_alice(place: &Place) {
    place.found("--names alice");
    let settings = read(place, "member.toml");
    let changed = settings.replace("signs_operations = true", "signs_operations = false");
    write(place, "member.toml", &changed);
}

/// Runs a command on the member's directory, and returns its output.
fn run(place: &Place, line: &str) -> String {
    let output = place.done(&format!("{line} --dir {DIR}"));
    output.trim().to_owned()
}

/// Runs a command that must fail with `exit` and mention `cause`.
fn fails(place: &Place, line: &str, exit: i32, cause: &str) {
    place.fails(&format!("{line} --dir {DIR}"), exit, cause);
}

fn read(place: &Place, file: &str) -> String {
    fs::read_to_string(place.path(DIR).join(file)).expect(file)
}

/// Replaces a file in the member's directory in one step.
fn write(place: &Place, file: &str, text: &str) {
    place.write("draft", text);
    fs::rename(place.path("draft"), place.path(DIR).join(file)).expect(file);
}

/// Adds a line at the top of `member.toml`.
fn set(place: &Place, line: &str) {
    let settings = read(place, "member.toml");
    write(place, "member.toml", &format!("{line}\n{settings}"));
}

fn log(place: &Place) -> String {
    fs::read_to_string(place.log_file(DIR)).expect("a log")
}

/// Waits until the member has logged a line that contains all of `parts`.
fn logged(place: &Place, parts: &[&str]) {
    let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
    let look = || log(place).lines().any(has_all).then_some(());
    place.until(&parts.join(" … "), look);
}

/// Returns a caller without a credential, which trusts the member's current certificate.
fn stranger(place: &Place) -> Caller {
    let settings: toml::Table = read(place, "member.toml").parse().expect("TOML");
    let address = settings["listen_api"].as_str().expect("an address");
    let tls = settings.contains_key("api_certificate");
    let tls = tls.then(|| trusting(&read(place, "api.crt"), rustls::ALL_VERSIONS, None));
    Caller::new(address, tls)
}

/// Creates a token called `name`, and returns a caller that sends it.
fn holder(place: &Place, name: &str, options: &str) -> Caller {
    let secret = run(place, &format!("token add {name} --may {options}"));
    stranger(place).with_token(&secret)
}

fn operator(place: &Place) -> Caller {
    stranger(place).with_token(read(place, "operator.token").trim())
}

/// Starts the member, and waits until `path` succeeds.
fn start_until(place: &Place, more: &[&str], path: &str) -> Running {
    let mut member = place.launch(DIR, more);
    place.until("a member that serves", || {
        assert_eq!(member.0.try_wait().expect("a process"), None);
        let response = stranger(place).try_send("GET", path, "", &[]).ok()?;
        (response.status == 200).then_some(())
    });
    member
}

fn start(place: &Place) -> Running {
    start_until(place, &[], "/readyz")
}

/// Signs operations with a key that has no name. Their sequence numbers start at `first`.
fn signed(place: &Place, first: u64, operations: &[Vec<u8>]) -> Vec<u8> {
    let genesis = place.genesis();
    let transactions = (first..).zip(operations).map(|(sequence, it)| Transaction {
        sequence,
        expiry: Height(1_000),
        operation: it.clone().into(),
    });
    let transactions: Vec<Transaction> = transactions.collect();
    codec::encode(&SignedGroup::sign(&genesis.chain(), &key(), &transactions)).to_vec()
}

fn key() -> SecretKey {
    SecretKey::from_seed([7; 32])
}

fn put(key: &str, value: &str) -> Vec<u8> {
    let (key, value) = (key.as_bytes(), value.as_bytes());
    kv::Operation::Put { key, value }.to_bytes().expect("bytes")
}
