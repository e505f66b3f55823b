//! Tests what needs no ledger. The tests of both clients make every call against running members.

use std::net::TcpListener;
use std::sync::mpsc;

use crate::value::map;
use crate::{Bytes, Error, Handle, Task, Value, call, start};

/// A member that accepts connections and never responds, and a client for it.
fn silent_member() -> (TcpListener, Handle) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let arguments = map! {
        "members": vec![format!("http://{}", listener.local_addr().unwrap())],
        "chain": "ab".repeat(32),
        "seed": Bytes::from(vec![7; 32]),
        "timeout_ms": 600_000_u64,
    };
    (listener, handle(call(None, "open", arguments)))
}

fn handle(result: Result<Value, Error>) -> Handle {
    let Ok(Value::Handle(handle)) = result else {
        panic!("{result:?} is no handle");
    };
    handle
}

type Results = mpsc::Receiver<Result<Value, Error>>;

fn begin(target: &Handle, method: &str, arguments: Value) -> (Task, Results) {
    let (sender, results) = mpsc::sync_channel(1);
    let done = Box::new(move |result| sender.send(result).unwrap());
    (start(Some(target), method, arguments, done), results)
}

#[test]
fn a_call_with_a_wrong_argument_is_refused_before_it_connects() {
    let (listener, client) = silent_member();
    let change = || vec![map! { "key": "a", "value": "secret" }];
    let both = vec![map! { "key": "a", "value": "secret", "version": 1_u64 }];
    let rules: Vec<Value> = Vec::new();

    for (method, arguments) in [
        ("write", map! { "key": "a", "value": "secret", "ID": "1" }),
        ("write", map! { "key": "a", "value": "secret", "id": true }),
        ("write", map! { "key": "a" }),
        ("put", map! { "key": "a", "value": "secret" }),
        ("transact", map! { "changes": change(), "conditions": both }),
        ("transact", map! { "changes": change(), "if": change() }),
        ("read", map! { "key": "a", "at": 3_u64 }),
        ("disclose", map! { "key": "a", "version": Value::Int(-1) }),
        (
            "disclose",
            map! { "key": "a", "version": Value::Float(0.5) },
        ),
        (
            "set_rules",
            map! { "prefix": "a/", "rules": rules, "id": "1" },
        ),
    ] {
        let (_, results) = begin(&client, method, arguments.clone());
        let error = results.recv().unwrap().unwrap_err();
        assert_eq!(error.kind, "invalid", "{method} {arguments:?}");
        assert!(!error.message.contains("secret"), "{error}");
    }

    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err());
}

#[test]
fn a_cancelled_call_reports_that_exactly_once() {
    let (listener, client) = silent_member();
    let (task, results) = begin(&client, "read", map! { "key": "a" });
    let _connection = listener.accept().unwrap();

    task.cancel();
    task.cancel();
    let kinds = Vec::from_iter(results.iter().map(|result| result.unwrap_err().kind));
    assert_eq!(kinds, ["cancelled"]);
}

#[test]
fn closing_a_stream_ends_its_wait_and_keeps_its_position() {
    let (listener, client) = silent_member();
    let stream = handle(call(Some(&client), "events", map! { "from": 17_u64 }));
    let (_, results) = begin(&stream, "next", Value::Null);
    let _connection = listener.accept().unwrap();

    call(Some(&stream), "close", Value::Null).unwrap();
    assert_eq!(results.recv().unwrap(), Ok(Value::Null));
    let position = call(Some(&stream), "position", Value::Null);
    assert_eq!(position, Ok(Value::Int(17)));
}

#[test]
fn a_member_cannot_be_listed_twice() {
    let members = vec!["http://127.0.0.1:7200", "http://127.0.0.1:7200/"];
    let arguments = map! { "members": members, "chain": "ab".repeat(32) };
    assert_eq!(call(None, "open", arguments).unwrap_err().kind, "invalid");
}
