//! Performs each call by running the program once.
//!
//! The field `flags` of a call adds arguments, and the field `stderr` of a reply has the notes and
//! warnings.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;

use consortium::application::Application;
use consortium::application::records::{Operation, Records};
use serde_json::{Value, json};

use super::{
    Driver, FOLLOW_LIMIT, Failure, items, reply, rule_file, show_answer, show_dry_run, show_event,
    text, transaction,
};
use crate::support::{Place, Running};

/// Longer operations go to standard input, because Linux limits an argument to 128 KiB.
const ARGUMENT_BYTES_MAX: usize = 64 << 10;
const EXIT_UNPROVED: i32 = 4;

pub(super) struct CommandLine<'a> {
    pub(super) place: &'a Place,
    /// The last `connect` call.
    connection: Value,
}

impl Driver for CommandLine<'_> {
    fn call(&mut self, call: &Value) -> Value {
        if call["call"] == "connect" {
            self.connection = call.clone();
            return reply(Ok(Value::Null));
        }
        let mut reply = reply(self.perform(call));
        reply["stderr"] = self.stderr().into();
        reply
    }
}

impl<'a> CommandLine<'a> {
    pub(super) fn new(place: &'a Place) -> Self {
        let connection = Value::Null;
        Self { place, connection }
    }

    pub(super) fn perform(&self, call: &Value) -> Result<Value, Failure> {
        if let Some(name) = text(&call["call"]).strip_prefix("entries.") {
            return self.perform_on_entries(name, call);
        }

        let (key, value) = (text(&call["key"]), text(&call["value"]));
        let run = |words: &[&str]| self.run(&mut self.command(call, words));
        let write = |words: &[&str]| run(words).map(|_| Value::Null);
        let transact = || {
            let operation = Operation::Transact(transaction(call)).to_bytes();
            json_of(&operation.expect("in bounds"))
        };
        match text(&call["call"]) {
            "accept" | "accept_update" => write(&["agreement", "accept", text(&call["agreement"])]),
            "announce" => write(&["reading-key", "announce"]),
            "cas" => match call["old"].as_str() {
                Some(old) => write(&["submit", "cas", key, old, value]),
                None => write(&["submit", "--absent", "cas", key, value]),
            },
            "changes" => {
                let from = call["from"].to_string();
                let options = ["--changes", "--from", from.trim_matches('"')];
                Ok(self.follow(call, &options)?.into())
            }
            "check" => {
                let file = self.file("driver.proof", text(&call["file"]));
                let genesis = call["genesis"]
                    .as_str()
                    .map(|it| self.file("driver.genesis", it));
                let mut verify = self.offline(&["verify", "--proof", file], genesis);
                let mut proof = self.run(&mut verify)?["proof"].take();
                if let Some(answers) = proof["pages"]["answers"].as_array() {
                    return Ok(answers.iter().map(show_answer).collect());
                }
                Ok(proof["disclosure"]["name_claimed"].take())
            }
            "create_space" => self.create_space(call),
            "delete" => write(&["submit", "del", key]),
            "dry_run" => {
                let mut tried = self.document(call, &["submit", "--dry-run", &transact()])?;
                let result = serde_json::from_value(tried["result"].take());
                let said = self.stderr();
                let key = said.lines().find_map(|line| line.split_once("at the key "));
                let key = key.map(|(_, key)| serde_json::from_str(key).expect("a quoted key"));
                Ok(show_dry_run(&result.expect("a result"), key))
            }
            "events" => {
                let lines = self.follow(call, &["--from", &call["from"].to_string()])?;
                let show = |line| show_event(&serde_json::from_value(line).expect("an event"));
                Ok(lines.into_iter().map(show).collect())
            }
            "forget" => write(&["forget", key]),
            "get" | "get_forgettable" => Ok(self.document(call, &["get", key])?["value"].take()),
            "history" => {
                let page = run(&["history", key, "--partial"])?;
                let values = items(&page["entries"]).map(|entry| entry["value"].clone());
                Ok(values.collect())
            }
            "list" => {
                let page = run(&["list", key, "--partial"])?;
                let column = |list: &str, field: &str| {
                    Value::from_iter(items(&page[list]).map(|it| it[field].clone()))
                };
                let (keys, closed) = (column("entries", "key"), column("closed", "prefix"));
                Ok(serde_json::json!({ "keys": keys, "closed": closed }))
            }
            "list_at" => {
                let page = run(&["list", key, "--partial", "--at", &call["at"].to_string()])?;
                let states = items(&page["entries"]).map(|entry| entry["state"].clone());
                Ok(states.collect())
            }
            "propose" => {
                let parties = list(&call["parties"]);
                let words = ["agreement", "propose", "--with", &parties, &transact()];
                let mut command = self.command(call, &words);
                command.args(
                    call["title"]
                        .as_str()
                        .map(|title| format!("--title={title}")),
                );
                Ok(self.run(&mut command)?["id"].take())
            }
            "put" | "put_forgettable" => self.submit(call, &["put", key, value]),
            "set_owner" => write(&[
                "space",
                "change",
                text(&call["prefix"]),
                "--owner",
                text(&call["owner"]),
            ]),
            "set_rules" => {
                let file = self.file("driver.rules", &rule_file(call).expect("rules"));
                write(&["space", "change", text(&call["prefix"]), "--rules", file])
            }
            "submit" => {
                let operation = hex::decode(text(&call["operation"])).expect("hex");
                self.submit(call, &[&json_of(&operation)])
            }
            "transact" => self.submit(call, &[&transact()]),
            other => panic!("unknown call {other}"),
        }
    }

    fn submit(&self, call: &Value, operation: &[&str]) -> Result<Value, Failure> {
        let (mut command, line) = (self.command(call, &["submit"]), operation.join(" "));
        if line.len() > ARGUMENT_BYTES_MAX {
            let input = File::open(self.place.path(self.file("driver.input", &line)));
            command.arg("-").stdin(input.expect("a file"));
        } else {
            command.args(operation);
        }
        self.run(&mut command).map(|_| Value::Null)
    }

    fn create_space(&self, call: &Value) -> Result<Value, Failure> {
        let mut command = self.command(call, &["space", "create", text(&call["prefix"])]);
        command.args(["--writers", &list(&call["writers"])]);
        command.args((call["mode"] == "once").then_some("--once"));
        command.args((call["forgettable"] == true).then_some("--forgettable"));
        command.args((call["hide_keys"] == true).then_some("--hide-keys"));
        if call["readers"].is_array() {
            // The option needs a value, and the signer is a reader in any case.
            let own = json!([self.connection["public"]]);
            let readers = Some(&call["readers"]).filter(|it| **it != json!([]));
            command.args(["--readers", &list(readers.unwrap_or(&own))]);
        }
        if let Some(rules) = rule_file(call) {
            command.args(["--rules", self.file("driver.rules", &rules)]);
        }
        self.run(&mut command).map(|_| Value::Null)
    }

    /// Returns the first `count` lines of `tail --follow`.
    pub(super) fn follow(&self, call: &Value, options: &[&str]) -> Result<Vec<Value>, Failure> {
        let mut command = self.command(call, &["tail", "--follow"]);
        command
            .args(options)
            .args(["--prefix", text(&call["prefix"])]);
        let mut tail = Running(command.stdout(Stdio::piped()).spawn().expect("it starts"));
        let mut lines = BufReader::new(tail.0.stdout.take().expect("piped")).lines();
        let (sender, receiver) = mpsc::sync_channel(0);
        thread::spawn(move || lines.try_for_each(|line| sender.send(line)));
        let next = |_| match receiver.recv_timeout(FOLLOW_LIMIT) {
            Ok(line) => Ok(serde_json::from_str(&line.expect("text")).expect("JSON")),
            Err(RecvTimeoutError::Timeout) => panic!("too few lines: {}", self.stderr()),
            Err(RecvTimeoutError::Disconnected) => {
                Err(self.failure(tail.0.wait().expect("it ends")))
            }
        };
        let count = call["count"].as_u64().expect("a number");
        (0..count).map(next).collect()
    }

    fn offline(&self, words: &[&str], genesis: Option<&str>) -> Command {
        let mut command = self.place.program(words);
        command.args([
            "--genesis",
            genesis.unwrap_or("ledger/genesis.json"),
            "-o",
            "json",
        ]);
        command.env("CONSORTIUM_HOME", text(&self.connection["home"]));
        command.stderr(File::create(self.place.path("driver.stderr")).expect("a file"));
        command
    }

    pub(super) fn command(&self, call: &Value, words: &[&str]) -> Command {
        let mut command = self.offline(words, None);
        command.args(items(&call["flags"]).map(text));
        command.args(call["id"].as_str().map(|id| format!("--id={id}")));
        command.args(["--api", &list(&self.connection["members"])]);
        command.args(["--timeout", &self.connection["seconds"].to_string()]);
        command.args(["--key", text(&self.connection["signer"])]);
        command
    }

    /// Returns the document that a successful command prints, or null if it prints none.
    pub(super) fn run(&self, command: &mut Command) -> Result<Value, Failure> {
        let output = command.output().expect("the program runs");
        if !output.status.success() {
            return Err(self.failure(output.status));
        }
        Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    /// Returns the document of a command that also fails if its answer is negative.
    pub(super) fn document(&self, call: &Value, words: &[&str]) -> Result<Value, Failure> {
        let output = self.command(call, words).output().expect("it runs");
        serde_json::from_slice(&output.stdout).map_err(|_| self.failure(output.status))
    }

    fn failure(&self, status: ExitStatus) -> Failure {
        let message = self.stderr();
        let kind = match status.code() {
            Some(1) if message.contains("recorded but changed nothing") => "rejected",
            Some(1..EXIT_UNPROVED) => "failed",
            Some(EXIT_UNPROVED) => "unproved",
            Some(_) | None => panic!("the program ended with {status}: {message}"),
        };
        if message.contains(r#""name":"not_current""#) {
            return Failure::new(kind, message).with_code("not_current");
        }
        Failure::new(kind, message)
    }

    fn stderr(&self) -> String {
        self.place.read("driver.stderr")
    }

    fn file(&self, name: &'static str, content: &str) -> &'static str {
        self.place.write(name, content);
        name
    }
}

fn json_of(operation: &[u8]) -> String {
    // Events show an update only in hex, which `submit` does not read.
    match Operation::from_bytes(operation) {
        Ok(decoded) if decoded.update().is_some() => decoded.to_json().to_string(),
        Ok(_) | Err(_) => Records::new().operation_to_json(operation).to_string(),
    }
}

fn list(field: &Value) -> String {
    Vec::from_iter(items(field).map(text)).join(", ")
}
