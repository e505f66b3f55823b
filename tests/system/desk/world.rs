//! A ledger with the tests' rulebook, the desks of its companies, and their callers.

use std::fs::{self, File};
use std::os::unix::fs::DirBuilderExt;
use std::sync::atomic::{AtomicU64, Ordering};

use consortium_testing::until_async;
use reqwest::header::{COOKIE, HeaderMap, SET_COOKIE};
use reqwest::{Client, Method, RequestBuilder};
use serde_json::{Value, json};

use crate::client::liar::Liar;
use crate::support::{Dev, Place, Running, code, err};
use crate::wrong_clock::WrongClock;

pub(super) const RULEBOOK: &str = include_str!("rulebook.toml");

const GROUPS: &str = r#"
[groups]
readers = { read = ["*"] }
clerks = { write = ["*"] }
approvers = { write = ["*"], approve = ["*"] }
administrators = { administer = true }
"#;

pub(super) struct World {
    pub(super) place: Place,
    pub(super) dev: Dev,
}

pub(super) struct Desk<'a> {
    world: &'a World,
    company: &'static str,
    pub(super) url: String,
    /// Further options for its next start, each after a space.
    options: String,
    process: Option<Running>,
}

/// A person with a session, a program with a token, or a stranger.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) http: Client,
    pub(super) url: String,
    pub(super) headers: HeaderMap,
}

impl World {
    /// Starts Alice and Bob, and gives Alice a key for her desk.
    pub(super) fn new() -> Self {
        Self::with_rulebook(RULEBOOK)
    }

    pub(super) fn with_rulebook(rulebook: &str) -> Self {
        let world = Self::scratch_pad();
        world.adopt(rulebook);
        world
    }

    pub(super) fn scratch_pad() -> Self {
        Self::of("alice,bob")
    }

    /// Starts the members with these `names`, which are separated by commas.
    pub(super) fn of(names: &str) -> Self {
        let place = Place::new();
        let dev = Dev::start(&place, &["--names", names]);
        Self { place, dev }
    }

    /// Adopts the first rulebook, which may name Alice's desk.
    pub(super) fn adopt(&self, rulebook: &str) {
        self.run("alice", "desk setup --as alice");
        self.revise(rulebook);
    }

    pub(super) fn member_urls(&self) -> [String; 2] {
        ["ledger/alice", "ledger/bob"].map(|dir| self.place.url(dir))
    }

    /// Runs a command on the machine of `company`, and returns its output.
    pub(super) fn run(&self, company: &str, line: &str) -> String {
        let output = self.command(company, line).output().unwrap();
        assert_eq!(code(&output), 0, "{line}: {}", err(&output));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    pub(super) fn command(&self, company: &str, line: &str) -> std::process::Command {
        let partner = format!("{company}/partner");
        let is_partner = self.place.path(&partner).exists();
        let mut command = self.place.program(line);
        command
            .env(
                "CONSORTIUM_HOME",
                self.place.path(&format!("{company}/home")),
            )
            .env("CONSORTIUM_DESK_DIR", format!("{company}/desk"))
            .env(
                "CONSORTIUM_DIR",
                if is_partner { &partner } else { "ledger" },
            );
        command
    }

    /// Starts a desk with the usual groups and these further `settings`.
    pub(super) fn desk(&self, company: &'static str, settings: &str) -> Desk<'_> {
        if !self
            .place
            .path(&format!("{company}/home/desk.key"))
            .exists()
        {
            self.run(company, &format!("desk setup --as {company}"));
        }

        let dir = self.place.path(&format!("{company}/desk"));
        fs::create_dir_all(&dir).unwrap();
        let mut text = format!("{settings}\n{GROUPS}");
        if !settings.starts_with("listen") {
            text.insert_str(0, "listen = '127.0.0.1:0'\n");
        }
        fs::write(dir.join("desk.toml"), text).unwrap();

        let mut desk = Desk {
            world: self,
            company,
            url: String::new(),
            options: String::new(),
            process: None,
        };
        desk.restart();
        desk
    }

    /// Has both companies approve another rulebook.
    pub(super) fn revise(&self, rulebook: &str) {
        self.place.write("rulebook.toml", rulebook);
        self.run("alice", "rulebook propose rulebook.toml --as alice");
        self.run("bob", "rulebook approve rulebook.toml --as bob");
    }

    /// Starts another desk with the key of Alice's.
    pub(super) fn second_desk(&self) -> Desk<'_> {
        let home = self.place.path("second/home");
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&home).unwrap();
        let key = self.place.path("alice/home/desk.key");
        fs::copy(key, home.join("desk.key")).unwrap();
        self.desk("second", "")
    }
}

impl Desk<'_> {
    pub(super) fn kill(&mut self) {
        self.process.take();
    }

    /// Starts the desk again, so that it reaches the members only through these `fronts`.
    pub(super) fn restart_behind(&mut self, fronts: &[Liar]) {
        let urls = Vec::from_iter(fronts.iter().map(Liar::url)).join(",");
        self.options = format!(" --api {urls} --genesis ledger/genesis.json");
        self.restart();
    }

    /// Kills the desk if it runs, and starts it on another port.
    pub(super) fn restart(&mut self) {
        self.restart_with(None);
    }

    pub(super) fn restart_with(&mut self, clock: Option<&WrongClock>) {
        self.kill();
        let log = self.world.place.path(&format!("{}/desk.log", self.company));
        let line = format!("desk start --key desk{}", self.options);
        let mut command = self.world.command(self.company, &line);
        if self.world.place.path("roots.pem").exists() {
            command.env("CONSORTIUM_EXTRA_ROOTS", "roots.pem");
        }
        if let Some(clock) = clock {
            clock.apply(&mut command);
        }
        let mut process = Running(command.stderr(File::create(&log).unwrap()).spawn().unwrap());

        self.url = self.world.place.until("the desk's address", || {
            let text = fs::read_to_string(&log).ok()?;
            assert!(process.0.try_wait().unwrap().is_none(), "{text}");
            Some(text.split_once(" is at ")?.1.split_once('\n')?.0.to_owned())
        });
        self.process = Some(process);
    }

    pub(super) fn stranger(&self) -> Caller {
        let builder = consortium_testing::http_builder();
        let builder = builder.redirect(reqwest::redirect::Policy::none());
        Caller {
            http: builder.build().unwrap(),
            url: self.url.clone(),
            headers: HeaderMap::new(),
        }
    }

    /// Returns a program with a new token. `arguments` are its name and its rights.
    pub(super) fn program(&self, arguments: &str) -> Caller {
        let line = format!("desk token add {arguments}");
        let token = self.world.run(self.company, &line);
        self.stranger()
            .with("authorization", &format!("Bearer {token}"))
    }

    pub(super) fn link_code(&self, arguments: &str) -> Value {
        let link = self
            .world
            .run(self.company, &format!("desk link {arguments}"));
        json!({"code": link.split_once("/#sign-in=").unwrap().1})
    }

    /// Signs a person in. `arguments` are their name and their group.
    pub(super) async fn person(&self, arguments: &str) -> Caller {
        let stranger = self.stranger();
        let request = stranger.request(Method::POST, "/v1/session");
        let response = request
            .json(&self.link_code(arguments))
            .send()
            .await
            .unwrap();

        let cookie = response.headers()[SET_COOKIE].to_str().unwrap();
        let person = stranger.with(COOKIE.as_str(), cookie.split(';').next().unwrap());
        let me: Value = response.json().await.unwrap();
        person.with("x-csrf-token", text(&me["csrf_token"]))
    }
}

impl Caller {
    pub(super) fn with(&self, header: &'static str, value: &str) -> Self {
        let mut caller = self.clone();
        caller.headers.insert(header, value.parse().unwrap());
        caller
    }

    pub(super) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.http.request(method, format!("{}{path}", self.url));
        request.headers(self.headers.clone())
    }

    /// Returns the body of a successful response, or else that of the problem.
    pub(super) async fn get(&self, path: &str) -> Result<Value, Value> {
        checked(self.request(Method::GET, path)).await
    }

    /// Like [`Caller::get`]. The request gets a new idempotency key unless the caller has one.
    pub(super) async fn post(&self, path: &str, body: &Value) -> Result<Value, Value> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let mut request = self.request(Method::POST, path).json(body);
        if !self.headers.contains_key("idempotency-key") {
            let number = COUNT.fetch_add(1, Ordering::Relaxed);
            request = request.header("idempotency-key", format!("request-{number}"));
        }
        checked(request).await
    }

    pub(super) async fn upload(&self, path: &str, file: &str) -> Result<Value, Value> {
        self.upload_bytes(path, file.into()).await
    }

    pub(super) async fn upload_bytes(&self, path: &str, file: Vec<u8>) -> Result<Value, Value> {
        checked(self.request(Method::POST, path).body(file)).await
    }

    pub(super) async fn write(&self, changes: &[Value]) -> Result<Value, Value> {
        self.post("/v1/writes", &json!({"changes": changes})).await
    }

    pub(super) async fn try_out(&self, changes: &[Value]) -> Result<Value, Value> {
        self.post("/v1/dry-runs", &json!({"changes": changes}))
            .await
    }

    pub(super) async fn propose(&self, to: &str, changes: &[Value]) -> Result<Value, Value> {
        let body = json!({"changes": changes, "parties": [to], "title": "Pallet <b>17</b>"});
        self.post("/v1/proposals", &body).await
    }

    /// Reads the agreement `id`, and answers it with `accept` or `reject`.
    pub(super) async fn decide(&self, id: &Value, answer: &str) -> Result<Value, Value> {
        let path = format!("/v1/agreements/{}", text(id));
        let digest = self.get(&path).await?["digest"].take();
        self.post(&format!("{path}/{answer}"), &json!({"digest": digest}))
            .await
    }

    /// Waits until the response to `path` has `expected` at the JSON `pointer`, and returns it.
    pub(super) async fn until(&self, path: &str, pointer: &str, expected: Value) -> Value {
        let poll = async || {
            let found = self.get(path).await.ok()?;
            (found.pointer(pointer) == Some(&expected)).then_some(found)
        };
        until_async(&format!("{expected} at {pointer} of {path}"), poll).await
    }
}

/// Sends `request`, and asserts that the response is as `openapi.json` describes it.
pub(super) async fn checked(request: RequestBuilder) -> Result<Value, Value> {
    let (client, request) = request.build_split();
    let request = request.unwrap();
    let method = request.method().as_str().to_lowercase();
    let path = request.url().path().to_owned();

    let response = client.execute(request).await.unwrap();
    let is_success = response.status().is_success();
    let body: Value = response.json().await.unwrap();

    let api = consortium_desk::openapi();
    let fits = |template: &str| {
        let mut pairs = template.split('/').zip(path.split('/'));
        template.split('/').count() == path.split('/').count()
            && pairs.all(|(wanted, given)| wanted == given || wanted.starts_with('{'))
    };
    let mut routes = api["paths"].as_object().unwrap().iter();
    let (_, route) = routes.find(|(template, _)| fits(template)).expect(&path);

    if !is_success {
        assert_fits(&body, &api["components"]["schemas"]["Problem"], api);
        return Err(body);
    }
    let content = &route[&method]["responses"]["200"]["content"];
    assert_fits(&body, &content["application/json"]["schema"], api);
    Ok(body)
}

/// This is stricter than a validator, because a generated client also fails on unknown properties.
fn assert_fits(value: &Value, schema: &Value, api: &Value) {
    if let Some(reference) = schema["$ref"].as_str() {
        return assert_fits(value, api.pointer(&reference[1..]).unwrap(), api);
    }

    let has_type = match text(&schema["type"]) {
        "string" => value.is_string(),
        "integer" => value.is_i64(),
        "boolean" => value.is_boolean(),
        "array" => value.is_array(),
        _ => value.is_object(),
    };
    let is_listed = schema["enum"]
        .as_array()
        .is_none_or(|all| all.contains(value));
    assert!(has_type && is_listed, "{value} does not fit {schema}");

    for item in value.as_array().into_iter().flatten() {
        assert_fits(item, &schema["items"], api);
    }
    for name in schema["required"].as_array().into_iter().flatten() {
        assert!(value.get(text(name)).is_some(), "{value} lacks {name}");
    }
    if let Some(known) = schema["properties"].as_object() {
        for (name, inner) in value.as_object().unwrap() {
            assert_fits(inner, known.get(name).expect(name), api);
        }
    }
}

pub(super) fn text(value: &Value) -> &str {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is not text"))
}

/// Returns the code of the problem with which a request must have failed.
pub(super) fn problem(outcome: Result<Value, Value>) -> String {
    text(&outcome.unwrap_err()["code"]).to_owned()
}

pub(super) fn put(space: &str, key: &str, version: u64, fields: Value) -> Value {
    json!({"action": "put", "space": space, "key": key, "version": version, "fields": fields})
}

pub(super) fn set(space: &str, keys: &[impl AsRef<str>], fields: Value) -> Value {
    let keys = Vec::from_iter(keys.iter().map(AsRef::as_ref));
    json!({"action": "set", "space": space, "keys": keys, "fields": fields})
}

pub(super) fn pack(serial: &str) -> Value {
    put(
        "packs",
        serial,
        0,
        json!({"serial": serial, "holder": "alice"}),
    )
}
