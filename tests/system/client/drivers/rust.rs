//! Performs calls with the Rust client.
//!
//! A call that mentions `_private/` goes through the `Keyring`, and any other through the `Client`.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use consortium::api::{Chosen, EventFilter, Submitted, Wait};
use consortium::application::records::{self, NewSpace, Operation, Proposal, Query, Who};
use consortium::application::{code_name, kv};
use consortium::blocks::Genesis;
use consortium::client::confidential::{
    ConfidentialError, DisclosureFile, Keyring, Names, PRIVATE,
};
use consortium::client::entries::{Content, Entries};
use consortium::client::feed::Position;
use consortium::client::{
    Api, AskError, Client, ClientError, Discovery, HttpTransport, Keystore, Members, Options,
    PagesFile, TrustRoot, check_proof_file, failed_key_of, printable,
};
use consortium_rules::{Revision, RuleSet};
use futures_util::future::join_all;
use serde_json::Value;

use super::{
    Driver, FOLLOW_LIMIT, Failure, bytes, items, reply, rule_file, rust_entries, show_answer,
    show_dry_run, show_event, text, transaction,
};
use crate::support::Place;

/// How long a proposal stays open, which is the default of the other clients.
const PROPOSAL_SECONDS: u32 = 7 * 24 * 3600;
/// The most warnings that one reply contains.
const WARNINGS_MAX: usize = 64;

pub(crate) struct Rust {
    runtime: tokio::runtime::Runtime,
    genesis: Genesis,
    connection: Option<Connection>,
}

impl Rust {
    pub(crate) fn new(place: &Place) -> Self {
        let genesis = place.read("ledger/genesis.json");
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        Self {
            runtime: runtime.enable_all().build().expect("a runtime"),
            genesis: Genesis::from_json(&genesis).expect("a document"),
            connection: None,
        }
    }
}

impl Driver for Rust {
    fn call(&mut self, call: &Value) -> Value {
        if call["call"] == "connect" {
            let apis = self.runtime.block_on(apis(&self.genesis, call));
            let _inside = self.runtime.enter();
            return reply(apis.map(|apis| {
                self.connection = Some(Connection::new(&self.genesis, apis, call));
                Value::Null
            }));
        }
        let connection = self.connection.as_ref().expect("connect comes first");
        let (sender, warnings) = mpsc::sync_channel(WARNINGS_MAX);
        let collect = move |warning: &str| drop(sender.try_send(format!("warning: {warning}\n")));
        connection.client.on_warning(collect);
        let mut reply = reply(self.runtime.block_on(Box::pin(connection.perform(call))));
        reply["stderr"] = String::from_iter(warnings.try_iter()).into();
        reply
    }
}

async fn apis(genesis: &Genesis, call: &Value) -> Result<Vec<Api>, Failure> {
    let urls: Vec<&str> = items(&call["members"]).map(text).collect();
    if !urls[0].starts_with("https:") {
        return Ok(urls.into_iter().map(Api::new).collect::<Result<_, _>>()?);
    }
    let key = Keystore::at(text(&call["home"])).key(text(&call["signer"]))?;
    Ok(Discovery::new(genesis, key).connect(&urls).await?)
}

struct Connection {
    genesis: Genesis,
    client: Client,
    entries: Entries,
    keyring: Keyring,
    keystore: Keystore,
    members: Members,
}

impl Connection {
    fn new(genesis: &Genesis, apis: Vec<Api>, call: &Value) -> Self {
        let limit = Duration::from_secs(call["seconds"].as_u64().expect("a number"));
        let options = Options {
            limit,
            ..Options::default()
        };
        let keystore = Keystore::at(text(&call["home"]));
        let secret = keystore.key(text(&call["signer"])).expect("a key");
        let rules = TrustRoot::of(genesis).expect("it makes a view");
        let doors = Arc::new(HttpTransport(apis.clone()));
        let client = Client::new(doors, rules, &genesis.parameters, secret, options);
        Self {
            genesis: genesis.clone(),
            entries: client.entries().with_keystore(keystore.clone()),
            keyring: Keyring::new(&client, Some(keystore.clone())),
            client,
            keystore,
            members: Members::new(apis, limit),
        }
    }

    async fn perform(&self, call: &Value) -> Result<Value, Failure> {
        if let Some(name) = text(&call["call"]).strip_prefix("entries.") {
            return Box::pin(rust_entries::perform(&self.entries, name, call)).await;
        }

        let (client, keyring) = (&self.client, &self.keyring);
        let (key, value) = (&bytes(&call["key"]), &bytes(&call["value"]));
        let write = async |operation: Result<Vec<u8>, _>| {
            let operation = operation.map_err(|why| Failure::new("failed", why))?;
            self.outcome(&operation, self.write(call, &operation).await?)
                .await
        };
        match text(&call["call"]) {
            "accept" => {
                let id = text(&call["agreement"]).parse().expect("an id");
                let agreement = client.agreement(id).await?.answer.agreements.remove(0);
                let submitted = keyring.accept(&agreement).await?;
                let operation = encode(&Operation::Accept(id, agreement.transaction))?;
                self.outcome(&operation, submitted).await
            }
            "accept_update" => {
                let id = text(&call["agreement"]).parse().expect("an id");
                let agreement = client.agreement(id).await?.answer.agreements.remove(0);
                outcome(keyring.accept_update(&agreement).await?)
            }
            "agreement" => {
                let id = text(&call["agreement"]).parse().expect("an id");
                let found = client.agreement(id).await?.answer.agreements[0].to_json();
                Ok(serde_json::json!({ "title": found["title"], "sets": found["update"]["set"] }))
            }
            "announce" => Ok(keyring.announce().await.map(|_| Value::Null)?),
            "cas" => {
                let (old, new) = (call["old"].as_str().map(str::as_bytes), value);
                write(kv::Operation::CompareAndSet { key, old, new }.to_bytes()).await
            }
            "changes" => self.changes(call).await,
            "check" => self.check(call),
            "create_space" => outcome(self.create_space(call).await?),
            "delete" => write(kv::Operation::Delete { key }.to_bytes()).await,
            "dry_run" => self.dry_run(call).await,
            "events" => self.events(call).await,
            "forget" if uses_keyring(call) => outcome(keyring.forget(key).await?),
            "forget" => outcome(client.forget(key).await?),
            "get" if uses_keyring(call) => {
                let value = keyring.get(key).await?.and_then(|version| version.value);
                Ok(value.as_deref().map(show).into())
            }
            "get" => {
                let found = client.get(key).await?;
                Ok(found.value.as_deref().map(show).into())
            }
            "get_forgettable" => {
                let found = self.entries.read(key).await?.content;
                let Content::Value(value) = found else {
                    return Err(Failure::new("failed", found));
                };
                Ok(show(&value))
            }
            "history" => self.history(call).await,
            "list" => self.list(call).await,
            "list_at" => {
                let at = call["at"].as_u64().map(records::Moment::Height);
                let query = Query::List(records::Range::of(key.to_vec()), at);
                let entries = client.query(query).await?.answer.entries.into_iter();
                let states = entries.map(|it| it.version.map_or("not_kept", |_| "present"));
                Ok(states.collect())
            }
            "printable" => Ok(printable(text(&call["value"])).into()),
            "propose" => {
                let parties = names(&call["parties"])?;
                let mut proposal = Proposal::new(parties, PROPOSAL_SECONDS, transaction(call));
                if let Some(title) = call["title"].as_str() {
                    let titled = proposal.with_title(title);
                    proposal = titled.map_err(|why| Failure::new("failed", why))?;
                }
                let operation = encode(&Operation::Propose(proposal))?;
                Ok(result_of(self.write(call, &operation).await?)?.into())
            }
            "put" => write(kv::Operation::Put { key, value }.to_bytes()).await,
            "put_all" => {
                let put = async |key| outcome(client.put(&bytes(key), value).await?);
                let results = join_all(items(&call["keys"]).map(put)).await;
                let kinds = results.into_iter().map(|it| reply(it)["error"].clone());
                Ok(kinds.collect())
            }
            "put_forgettable" => {
                Box::pin(rust_entries::perform(&self.entries, "write", call)).await
            }
            "set_rules" => write(Ok(self.set_rules(call).await?)).await,
            "submit" => write(Ok(hex::decode(text(&call["operation"])).expect("hex"))).await,
            "transact" => write(Ok(encode(&Operation::Transact(transaction(call)))?)).await,
            other => panic!("unknown call {other}"),
        }
    }

    /// Only the listing of `Entries` continues after a closed prefix.
    async fn list(&self, call: &Value) -> Result<Value, Failure> {
        let prefix = bytes(&call["key"]);
        let mut keys = Vec::new();
        let mut closed = Vec::new();
        if call["skip_closed"] == true {
            let mut listing = self.entries.list(prefix).await?;
            while let Some(entry) = listing.next().await? {
                if entry.content == Content::Closed {
                    closed.push(show(&entry.key));
                } else {
                    keys.push(show(&entry.key));
                }
            }
        } else {
            let mut next = Some(self.client.list(prefix).await?);
            while let Some(page) = next {
                keys.extend(page.answer.entries.iter().map(|entry| show(&entry.key)));
                next = self.client.next_page(&page).await?;
            }
        }
        Ok(serde_json::json!({ "keys": keys, "closed": closed }))
    }

    fn check(&self, call: &Value) -> Result<Value, Failure> {
        let other = call["genesis"]
            .as_str()
            .map(|it| Genesis::from_json(it).expect("a document"));
        let (file, genesis) = (text(&call["file"]), other.as_ref().unwrap_or(&self.genesis));
        if DisclosureFile::is_named_in(file) {
            let disclosed = DisclosureFile::from_json(file)?.verify(&TrustRoot::of(genesis)?)?;
            return Ok(disclosed.is_name_claimed.into());
        }
        if PagesFile::is_named_in(file) {
            let answers = PagesFile::from_json(file)?.verify(&TrustRoot::of(genesis)?)?;
            let shown = answers.iter().map(|proved| {
                let entries =
                    Vec::from_iter(proved.answer.entries.iter().map(records::Entry::to_json));
                let closed = Vec::from_iter(proved.closed.iter().map(records::Closing::to_json));
                show_answer(&serde_json::json!({ "entries": entries, "closed": closed }))
            });
            return Ok(shown.collect());
        }
        Ok(check_proof_file(file, genesis).map(|_| Value::Null)?)
    }

    async fn dry_run(&self, call: &Value) -> Result<Value, Failure> {
        let plain = encode(&Operation::Transact(transaction(call)))?;
        let mut operation = plain.clone();
        if uses_keyring(call) {
            operation = self.keyring.seal_for_dry_run(&plain).await?.into();
        }
        let tried = self.client.dry_run(&operation).await?;
        let key = failed_key_of(&plain, &tried);
        Ok(show_dry_run(&tried.result, key.as_deref().map(show)))
    }

    /// Encodes the operation that replaces the current rules.
    async fn set_rules(&self, call: &Value) -> Result<Vec<u8>, Failure> {
        let set = RuleSet::from_file(&rule_file(call).expect("rules"), Revision::NEWEST)
            .expect("valid rules");
        let prefix = bytes(&call["prefix"]);
        let current = self.client.space_rules(prefix.clone(), None).await?;
        encode(&Operation::SetRules {
            prefix,
            replaces: current.answer.rules.map_or(0, |set| set.number),
            rule_set: set.to_bytes().into(),
        })
    }

    /// Like [`outcome`], but adds the key that failed to a rejection.
    async fn outcome(&self, operation: &[u8], mut submitted: Submitted) -> Result<Value, Failure> {
        let key = self.client.failed_key(operation, &submitted).await;
        if let Some((result, key)) = submitted.result.as_mut().zip(key) {
            result.value += &format!(", at the key {}", show(&key));
        }
        outcome(submitted)
    }

    /// Submits `operation` with the method that a program would use for it.
    async fn write(&self, call: &Value, operation: &[u8]) -> Result<Submitted, Failure> {
        let (client, wait) = (&self.client, Wait::Durable);
        let named = call["id"].as_str().map(|id| (&self.keystore, id));
        let encoded = operation.to_vec().into();
        if uses_keyring(call) {
            return Ok(self.keyring.submit(encoded, named, wait).await?);
        }
        if let Some((keystore, id)) = named {
            return Ok(client.submit_named(keystore, id, encoded, wait).await?);
        }
        let simple = kv::Operation::from_bytes(operation);
        Ok(match (simple, Operation::from_bytes(operation)) {
            (Ok(kv::Operation::Put { key, value }), _) => client.put(key, value).await,
            (Ok(kv::Operation::CompareAndSet { key, old, new }), _) => {
                client.cas(key, old, new).await
            }
            (_, Ok(Operation::Transact(transaction))) => client.transact(transaction).await,
            (_, Ok(Operation::Propose(proposal))) => client.propose(proposal).await,
            _ => client.submit(encoded, wait).await,
        }?)
    }

    async fn changes(&self, call: &Value) -> Result<Value, Failure> {
        let from = call["from"]
            .to_string()
            .trim_matches('"')
            .parse::<Position>();
        let from = from.map_err(|why| Failure::new("failed", why))?;
        let mut feed = self.client.changes(bytes(&call["prefix"]), from)?;
        let count = call["count"].as_u64().expect("a number");
        // Programs run a feed in a task of its own, so its futures must be `Send`.
        let task = tokio::spawn(async move {
            let mut changes = Vec::new();
            for _ in 0..count {
                let change = tokio::time::timeout(FOLLOW_LIMIT, feed.next()).await;
                changes.push(change.expect("a further change")?.to_json());
            }
            Ok(changes.into())
        });
        task.await.expect("the task ends")
    }

    async fn create_space(&self, call: &Value) -> Result<Submitted, Failure> {
        let rules = records::Rules {
            writers: names(&call["writers"])?,
            mode: serde_json::from_value(call["mode"].clone()).unwrap_or_default(),
            is_forgettable: call["forgettable"] == true,
            ..records::Rules::default()
        };
        let mut space = NewSpace::new(bytes(&call["prefix"]), rules);
        if let Some(file) = rule_file(call) {
            let set = RuleSet::from_file(&file, Revision::NEWEST)
                .map_err(|why| Failure::new("failed", why))?;
            space.rule_set = Some(set.to_bytes().into());
        }
        if call["readers"].is_array() {
            let readers: Vec<Who> = names(&call["readers"])?;
            let names = if call["hide_keys"] == true {
                Names::Hidden
            } else {
                Names::Visible
            };
            return Ok(self.keyring.create_space(space, &readers, names).await?);
        }
        let operation = match space.rule_set {
            Some(_) => Operation::CreateSpaceWith(Box::new(space)),
            None => Operation::CreateSpace(space.prefix, space.rules),
        };
        self.write(call, &encode(&operation)?).await
    }

    async fn events(&self, call: &Value) -> Result<Value, Failure> {
        let number = |name: &str| call[name].as_u64().expect("a number");
        let filter = EventFilter::new(bytes(&call["prefix"]), None);
        let tail = self.members.events(number("from")).only(filter);
        let (mut tail, mut events) = (tail.verified(&TrustRoot::of(&self.genesis)?), Vec::new());
        while (events.len() as u64) < number("count") {
            if let Chosen::Event(event) = tail.step().await? {
                events.push(show_event(&event));
            }
        }
        Ok(events.into())
    }

    async fn history(&self, call: &Value) -> Result<Value, Failure> {
        let (key, from, limit) = (bytes(&call["key"]), None, records::LIMIT);
        let answer = if uses_keyring(call) {
            let query = Query::History { key, from, limit };
            self.keyring.query(query).await?.answer
        } else {
            self.client.history(key).await?.answer
        };
        let values = answer
            .entries
            .into_iter()
            .filter_map(|it| it.version?.value);
        Ok(values.map(|value| show(&value)).collect())
    }
}

fn uses_keyring(call: &Value) -> bool {
    call.to_string().contains(&format!("\"{PRIVATE}"))
}

fn names<T: FromIterator<Who>>(field: &Value) -> Result<T, Failure> {
    let names: Result<T, _> = items(field).map(|it| text(it).parse::<Who>()).collect();
    names.map_err(|why| Failure::new("failed", why))
}

fn encode(operation: &Operation) -> Result<Vec<u8>, Failure> {
    let encoded = operation.to_bytes();
    encoded.map_err(|why| Failure::new("failed", why))
}

pub(super) fn show(bytes: &[u8]) -> Value {
    String::from_utf8_lossy(bytes).into()
}

fn outcome(submitted: Submitted) -> Result<Value, Failure> {
    result_of(submitted).map(|_| Value::Null)
}

fn result_of(submitted: Submitted) -> Result<String, Failure> {
    let result = submitted.result.expect("it executed");
    if result.code == 0 {
        return Ok(result.value);
    }
    let name = code_name(result.code).unwrap_or_default();
    let message = format!("{name}: {}", result.value);
    Err(Failure::new("rejected", message))
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        if error.is_not_current() {
            return Self::new("failed", &error).with_code("not_current");
        }
        if let ClientError::Refused { problem } = &error {
            return Self::new("failed", &error).with_code(&problem.code.to_string());
        }
        let is_unproved = matches!(error, ClientError::Unproved { .. });
        Self::new(if is_unproved { "unproved" } else { "failed" }, error)
    }
}

impl From<AskError> for Failure {
    fn from(error: AskError) -> Self {
        if error.is_not_current() {
            return Self::new("failed", &error).with_code("not_current");
        }
        let is_unproved = matches!(error, AskError::Malformed(_));
        Self::new(if is_unproved { "unproved" } else { "failed" }, error)
    }
}

impl From<ConfidentialError> for Failure {
    fn from(error: ConfidentialError) -> Self {
        if let ConfidentialError::Client(error) = error {
            return error.into();
        }
        Self::new("failed", error)
    }
}
