//! One interface to the command line and the three client libraries, for the table of behaviours.
//!
//! A call is a JSON object whose field `call` names it (see [`super::calls`]). The reply is
//! `{"ok": VALUE}`, or `{"error": KIND, "message": TEXT}` where the kind is `unproved` (a proof
//! failed), `rejected` (the transaction executed and changed nothing) or `failed`. The Python and
//! JavaScript drivers are child processes that read one call per line. Every driver lists its calls
//! in alphabetical order. The field `stderr` of a reply has the warnings of the call.

mod command_line;
mod command_line_entries;
mod rust;
mod rust_entries;

use std::fmt::Display;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use consortium::api::{Event, Outcome};
use consortium::application::records::{Condition, Transaction};
use serde_json::{Value, json};

use self::command_line::CommandLine;
pub(crate) use self::rust::Rust;
use crate::node::{has, has_node};
use crate::support::{Place, Running};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// Python keeps compiled modules here, because compiling them takes half of a driver's start.
const BYTECODE: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/python");
/// How long a follower waits for an item, so that a missing one fails its row.
const FOLLOW_LIMIT: Duration = Duration::from_secs(90);
pub(crate) const NAMES: [&str; 4] = ["rust", "cli", "python", "javascript"];

pub(crate) trait Driver {
    fn call(&mut self, call: &Value) -> Value;
}

/// Starts the driver called `name`, unless its tools are not installed.
pub(crate) fn start<'a>(place: &'a Place, name: &str) -> Option<Box<dyn Driver + 'a>> {
    Some(match name {
        "rust" => Box::new(Rust::new(place)),
        "cli" => Box::new(CommandLine::new(place)),
        "python" => {
            let python = crate::python::interpreter();
            let python = python.to_str().expect("a UTF-8 path");
            let (what, need) = ("behaviours of the Python client", "Python (./test)");
            has(&[python, "--version"], what, need).then_some(())?;
            Box::new(Child::new(place, python, "clients/python/tests/driver.py"))
        }
        "javascript" => {
            has_node("behaviours of the JavaScript client").then_some(())?;
            Box::new(Child::new(
                place,
                "node",
                "clients/javascript/test/driver.js",
            ))
        }
        other => panic!("unknown client {other}"),
    })
}

struct Child {
    process: Running,
    replies: BufReader<ChildStdout>,
}

impl Child {
    fn new(place: &Place, program: &str, script: &str) -> Self {
        let mut child = Command::new(program)
            .arg(Path::new(ROOT).join(script))
            .arg(place.path("ledger/genesis.json"))
            .env("CONSORTIUM_HOME", place.path("home"))
            .env("PYTHONPATH", Path::new(ROOT).join("clients/python"))
            .env("PYTHONPYCACHEPREFIX", BYTECODE)
            .env_remove("PYTHONDONTWRITEBYTECODE")
            .env("PYTHONWARNINGS", "ignore")
            .env("NODE_NO_WARNINGS", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the driver starts");
        let replies = BufReader::new(child.stdout.take().expect("piped"));
        let process = Running(child);
        Self { process, replies }
    }
}

impl Driver for Child {
    fn call(&mut self, call: &Value) -> Value {
        let calls = self.process.0.stdin.as_mut().expect("piped");
        writeln!(calls, "{call}").expect("the driver runs");
        let mut reply = String::new();
        self.replies.read_line(&mut reply).expect("text");
        serde_json::from_str(&reply).expect("the driver replies")
    }
}

/// The reply to a call that failed.
struct Failure(Value);

impl Failure {
    fn new(kind: &str, message: impl Display) -> Self {
        Self(json!({ "error": kind, "message": message.to_string() }))
    }

    /// Adds the name of a refusal or of a result code.
    fn with_code(mut self, code: &str) -> Self {
        self.0["code"] = code.into();
        self
    }
}

fn reply(result: Result<Value, Failure>) -> Value {
    result.map_or_else(|failure| failure.0, |value| json!({ "ok": value }))
}

/// Returns the string in a field of a call, which is empty if the field is missing.
fn text(field: &Value) -> &str {
    field.as_str().unwrap_or_default()
}

fn bytes(field: &Value) -> Bytes {
    text(field).to_owned().into()
}

fn items(field: &Value) -> impl Iterator<Item = &Value> {
    field.as_array().into_iter().flatten()
}

fn transaction(call: &Value) -> Transaction {
    let value = |pair: &Value| pair[1].is_string().then(|| bytes(&pair[1]));
    let condition = |pair: &Value| match pair[1].as_u64() {
        Some(version) => Condition::Version(version),
        None => value(pair).map_or(Condition::Absent, Condition::Value),
    };
    let single = json!([[call["key"], call["value"]]]);
    let changes = items(call.get("do").unwrap_or(&single));
    let conditions = items(&call["if"]);
    Transaction {
        conditions: conditions
            .map(|it| (bytes(&it[0]), condition(it)))
            .collect(),
        changes: changes.map(|it| (bytes(&it[0]), value(it))).collect(),
    }
}

/// Returns the `rules` of a call as a rule file.
fn rule_file(call: &Value) -> Option<String> {
    let rules = call["rules"].as_object()?.iter();
    let lines = rules.map(|(message, expression)| format!("{} = {expression}", json!(message)));
    Some(Vec::from_iter(lines).join("\n"))
}

fn show_dry_run(result: &Outcome, key: Option<Value>) -> Value {
    json!({ "code": result.code, "message": result.value, "key": key })
}

fn show_event(event: &Event) -> Value {
    json!({
        "sequence": event.sequence,
        "height": event.height,
        "time": event.time,
        "client": event.client,
        "signer": event.signer,
        "operation": event.operation,
        "code": event.result.code,
    })
}

/// Returns the keys and version numbers in the JSON of a whole answer, and its closed prefixes.
fn show_answer(answer: &Value) -> Value {
    let list = |name: &str| answer[name].as_array().expect("a list").iter();
    let entries = list("entries").map(|entry| json!([entry["key"], entry["version"]]));
    let closed = list("closed").map(|closing| closing["prefix"].clone());
    json!({ "entries": Value::from_iter(entries), "closed": Value::from_iter(closed) })
}
