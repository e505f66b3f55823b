//! The ledger that the table of behaviours runs on, and one client's view of it.

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};

use consortium::crypto::{SecretKey, sha256};
use serde_json::{Value, json};

use super::drivers::Driver;
use super::liar::fetch;
use crate::support::Place;

/// The timeout of a call that must succeed. It is far above what one takes on a busy machine.
const PATIENCE_SECONDS: u64 = 60;

/// One client in front of the running members.
pub(crate) struct Scene<'a> {
    pub(crate) place: &'a Place,
    pub(crate) members: Vec<String>,
    /// Starts the keys and ids of this client, so that the clients do not disturb each other.
    pub(crate) name: &'a str,
    /// The name of the client's key, which [`Scene::run`] can also use with `--key`. At first all
    /// clients have the same key and home directory, so that one can finish another's write.
    pub(crate) signer: String,
    /// The client's `CONSORTIUM_HOME`, relative to `place`.
    pub(crate) home: String,
    driver: &'a mut dyn Driver,
}

impl<'a> Scene<'a> {
    pub(crate) fn new(place: &'a Place, name: &'a str, driver: &'a mut dyn Driver) -> Self {
        // Without a `dev` ledger, the rows connect by themselves.
        let cluster = fs::read_to_string(place.path("ledger/cluster.json"));
        let cluster = cluster.map_or(Value::Null, |it| serde_json::from_str(&it).expect("JSON"));
        let members = cluster["members"].as_array().into_iter().flatten();
        let members = members.map(|member| member["api"].as_str().expect("a URL").to_owned());
        let mut scene = Self {
            place,
            members: members.collect(),
            name,
            signer: "driver".to_owned(),
            home: "home".to_owned(),
            driver,
        };
        scene.connect_to_all();
        scene
    }

    pub(crate) fn key(&self, rest: &str) -> String {
        format!("{}/{rest}", self.name)
    }

    pub(crate) fn is_command_line(&self) -> bool {
        self.name == "cli"
    }

    /// Replaces the client with a new one that has the key for `role` and lists all members.
    pub(crate) fn sign_as(&mut self, role: &str) {
        self.signer = format!("{}-{role}", self.name);
        self.connect_to_all();
    }

    /// Like [`Scene::sign_as`], but also registers the key if necessary. Returns `MEMBER/CLIENT`.
    pub(crate) fn sign_as_client_of(&mut self, member: &str, role: &str) -> String {
        self.sign_as(role);
        let name = format!("{member}/{}", self.signer);
        let known = fetch(&self.members[0], "/v1/signers");
        let mut known = known["signers"].as_array().expect("a list").iter();
        if !known.any(|signer| signer["name"] == name) {
            // This name request has no reading key, so that the client under test must announce it.
            let printed = self
                .place
                .json(&format!("client consent {name} --dir ledger"));
            let consent = printed["consent"].as_str().expect("a name request");
            self.run(&format!(
                "client add {} {consent} --as {member}",
                self.signer
            ));
        }
        name
    }

    /// Replaces the client with a new one that has the same key in another home directory, as on
    /// another machine, and lists all members.
    pub(crate) fn move_to_home(&mut self, home: &str) {
        self.home = format!("home-{}-{home}", self.name);
        self.connect_to_all();
    }

    /// Derives the client's key from its name, and stores it for the client and [`Scene::run`].
    pub(crate) fn store_key(&self) -> SecretKey {
        let seed = sha256(&[self.signer.as_bytes()]).0;
        let content = format!("consortium client key 1\nsecret {}\n", hex::encode(seed));
        for home in ["home", &self.home].map(|home| self.place.path(home)) {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(&home);
            created.expect("a directory");
            let file = home.join(format!("{}.key", self.signer));
            fs::write(&file, &content).expect("written");
            fs::set_permissions(file, Permissions::from_mode(0o600)).expect("it is ours");
        }
        SecretKey::from_seed(seed)
    }

    /// Replaces the client with a new one that lists `members`.
    pub(crate) fn connect_within(&mut self, members: &[String], seconds: u64) {
        assert_eq!(self.try_connect(members, seconds).get("message"), None);
    }

    /// Like [`Scene::connect_within`], but returns the reply.
    pub(crate) fn try_connect(&mut self, members: &[String], seconds: u64) -> Value {
        let public = self.store_key().public();
        self.call(&json!({
            "call": "connect",
            "members": members,
            "seconds": seconds,
            "home": self.place.path(&self.home),
            "signer": self.signer,
            "public": public,
        }))
    }

    pub(crate) fn connect_to_all(&mut self) {
        if !self.members.is_empty() {
            self.connect_within(&self.members.clone(), PATIENCE_SECONDS);
        }
    }

    pub(crate) fn connect_only_to(&mut self, member: String) {
        self.connect_within(&[member], PATIENCE_SECONDS);
    }

    /// Lists `first` in place of the first member, followed by the three others.
    pub(crate) fn connect_first_to(&mut self, first: String) {
        let members = [&[first], &self.members[1..]].concat();
        self.connect_within(&members, PATIENCE_SECONDS);
    }

    pub(crate) fn call(&mut self, call: &Value) -> Value {
        self.driver.call(call)
    }

    /// Makes a call that must succeed, and returns its value.
    #[track_caller]
    pub(crate) fn ok(&mut self, call: &Value) -> Value {
        let reply = self.call(call);
        let value = reply.get("ok").cloned();
        value.unwrap_or_else(|| panic!("{:.200}: {reply}", call.to_string()))
    }

    /// Makes a call that must fail with an error of this `kind`, and returns its message.
    #[track_caller]
    pub(crate) fn fails(&mut self, call: &Value, kind: &str) -> String {
        let reply = self.call(call);
        assert_eq!(reply["error"], kind, "{:.200}: {reply}", call.to_string());
        reply["message"].as_str().expect("a message").to_owned()
    }

    /// Runs a command, and waits until every member can prove its effect.
    pub(crate) fn run(&self, command: &str) {
        let words: Vec<&str> = command.split(' ').collect();
        self.place
            .done(&[&["--dir", "ledger"], &words[..]].concat());
        self.settle();
    }

    /// Waits until every member has certified all executed transactions, and returns their number.
    pub(crate) fn settle(&self) -> u64 {
        let executed = |member: &String| fetch(member, "/v1/status")["sequence"].as_u64();
        let count = self.members.iter().map(executed).max().flatten();
        for member in &self.members {
            self.place.until("a certified state", || {
                let told = fetch(member, "/v1/kv/any?certified=true");
                (told["proof"]["header"]["receipts"]["size"].as_u64() >= count).then_some(())
            });
        }
        count.expect("a number of transactions")
    }
}
