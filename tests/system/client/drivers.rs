//! One interface to the Rust, Python and JavaScript clients, for the table of behaviours.
//!
//! A call is a JSON object whose field `call` names it. The reply is `{"ok": VALUE}`, or
//! `{"error": KIND, "message": TEXT}` where the kind is `unproved` (a proof failed), `rejected`
//! (the transaction executed and changed nothing) or `failed`. The Python and JavaScript drivers
//! are child processes that read one call per line.

use std::fmt::Display;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium::api::{Chosen, EventFilter, Submitted, Wait};
use consortium::application::kv::Operation;
use consortium::application::records::Transaction;
use consortium::blocks::Genesis;
use consortium::blocks::proof::Proof;
use consortium::client::{
    Api, AskError, Client, ClientError, Doors, Forgettable, Keystore, Members, Options, Rules,
    check_proof,
};
use consortium::crypto::SecretKey;
use serde_json::{Value, json};

use crate::node::{has, has_node};
use crate::support::{Place, Running};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// All three clients sign with this key, so that one can finish another's write.
const SEED: [u8; 32] = [9; 32];

pub(crate) trait Driver {
    fn call(&mut self, call: &Value) -> Value;
}

/// Returns the clients whose tools are installed, with their names.
pub(crate) fn all(place: &Place) -> Vec<(&'static str, Box<dyn Driver>)> {
    let mut all: Vec<(_, Box<dyn Driver>)> = vec![("rust", Box::new(Rust::new(place)))];
    let installed = Path::new(ROOT).join("target/servers/python/bin/python");
    let python = std::env::var_os("TEST_PYTHON").map_or(installed, PathBuf::from);
    let python = python.to_str().expect("a UTF-8 path");
    let (what, need) = ("behaviours of the Python client", "Python (./test)");
    if has(&[python, "-c", "import cryptography"], what, need) {
        let child = Child::new(place, python, "clients/python/tests/driver.py");
        all.push(("python", Box::new(child)));
    }
    if has_node("behaviours of the JavaScript client") {
        let child = Child::new(place, "node", "clients/javascript/test/driver.js");
        all.push(("javascript", Box::new(child)));
    }
    all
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
            .arg(hex::encode(SEED))
            .env("CONSORTIUM_HOME", place.path("home"))
            .env("PYTHONPATH", Path::new(ROOT).join("clients/python"))
            .env("PYTHONDONTWRITEBYTECODE", "1")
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

pub(crate) struct Rust {
    runtime: tokio::runtime::Runtime,
    genesis: Genesis,
    keystore: Keystore,
    connected: Option<(Client, Members)>,
}

/// The reply to a call that failed.
struct Failure(Value);

impl Failure {
    fn new(kind: &str, message: impl Display) -> Self {
        Self(json!({ "error": kind, "message": message.to_string() }))
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let is_unproved = matches!(error, ClientError::Unproved { .. });
        Self::new(if is_unproved { "unproved" } else { "failed" }, error)
    }
}

impl From<AskError> for Failure {
    fn from(error: AskError) -> Self {
        let is_unproved = matches!(error, AskError::Malformed(_));
        Self::new(if is_unproved { "unproved" } else { "failed" }, error)
    }
}

impl Driver for Rust {
    fn call(&mut self, call: &Value) -> Value {
        if call["call"] == "connect" {
            self.connected = Some(self.connect(call));
            return json!({ "ok": null });
        }
        let reply = self.runtime.block_on(self.perform(call));
        reply.map_or_else(|failure| failure.0, |value| json!({ "ok": value }))
    }
}

impl Rust {
    pub(crate) fn new(place: &Place) -> Self {
        let genesis = fs::read_to_string(place.path("ledger/genesis.json")).expect("is there");
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        Self {
            runtime: runtime.enable_all().build().expect("a runtime"),
            genesis: Genesis::from_json(&genesis).expect("a document"),
            keystore: Keystore::at(place.path("home")),
            connected: None,
        }
    }

    fn rules(&self) -> Rules {
        Rules::of(&self.genesis).expect("it makes a view")
    }

    fn connect(&self, call: &Value) -> (Client, Members) {
        let _inside = self.runtime.enter();
        let urls = call["members"].as_array().expect("a list").iter();
        let api = |url: &Value| Api::new(url.as_str().expect("a URL")).expect("an address");
        let apis: Vec<Api> = urls.map(api).collect();
        let limit = Duration::from_secs(call["seconds"].as_u64().expect("a number"));
        let options = Options {
            limit,
            ..Options::default()
        };
        let (doors, secret) = (Arc::new(Doors(apis.clone())), SecretKey::from_seed(SEED));
        let parameters = &self.genesis.parameters;
        let client = Client::new(doors, self.rules(), parameters, secret, options);
        (client, Members::new(apis, limit))
    }

    async fn perform(&self, call: &Value) -> Result<Value, Failure> {
        let (client, members) = self.connected.as_ref().expect("connect comes first");
        let text = |name: &str| call[name].as_str().unwrap_or_default();
        let bytes = |name: &str| Bytes::from(text(name).to_owned());
        let shown = |bytes: &[u8]| Value::from(String::from_utf8_lossy(bytes));
        let (key, value) = (bytes("key"), bytes("value"));
        match text("call") {
            "submit" => {
                let operation = hex::decode(text("operation")).expect("hex");
                // In Rust, `put` and `cas` check the space and `submit` does not.
                let decoded = Operation::from_bytes(&operation);
                outcome(if let Ok(Operation::Put { key, value }) = decoded {
                    client.put(key, value).await?
                } else if let Ok(Operation::CompareAndSet { key, old, new }) = decoded {
                    client.cas(key, old, new).await?
                } else {
                    client
                        .submit(operation.clone().into(), Wait::Durable)
                        .await?
                })
            }
            "transact" => outcome(
                client
                    .transact(Transaction::default().put(key, value))
                    .await?,
            ),
            "put_forgettable" => outcome(match call["id"].as_str() {
                Some(id) => {
                    let put = client.put_forgettable_named(&self.keystore, id, &key, &value);
                    put.await?
                }
                None => client.put_forgettable(&key, &value).await?,
            }),
            "get_forgettable" => {
                let Forgettable::Value(value) = client.get_forgettable(&key).await? else {
                    return Err(Failure::new("failed", "the key has no value"));
                };
                Ok(shown(&value))
            }
            "get" => Ok(client.get(&key).await?.value.as_deref().map(shown).into()),
            "history" => {
                let entries = client.history(key).await?.answer.entries.into_iter();
                let values = entries.filter_map(|entry| entry.version?.value);
                Ok(values.map(|value| shown(&value)).collect())
            }
            "events" => {
                let number = |name: &str| call[name].as_u64().expect("a number");
                let filter = EventFilter::new(bytes("prefix"), None);
                let tail = members.events(number("from")).only(filter);
                let (mut tail, mut events) = (tail.verified(&self.rules()), Vec::new());
                while (events.len() as u64) < number("count") {
                    if let Chosen::Event(detailed) = tail.step().await? {
                        let event = &detailed.event;
                        events.push(json!({
                            "sequence": event.sequence,
                            "height": event.height,
                            "time": detailed.time,
                            "client": event.client,
                            "signer": detailed.signer,
                            "operation": event.operation,
                            "code": event.result.code,
                        }));
                    }
                }
                Ok(events.into())
            }
            "check" => {
                let proof = Proof::from_json(text("file"));
                let proof = proof.map_err(|error| Failure::new("unproved", error))?;
                check_proof(&proof, &self.genesis)?;
                Ok(Value::Null)
            }
            other => panic!("unknown call {other}"),
        }
    }
}

fn outcome(submitted: Submitted) -> Result<Value, Failure> {
    match submitted.result.expect("it executed").code {
        0 => Ok(Value::Null),
        code => Err(Failure::new("rejected", code)),
    }
}
