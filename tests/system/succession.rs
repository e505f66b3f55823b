//! Changes the members of a closed, idle ledger, and checks that each command's result is true.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;

use serde_json::{Value, json};

use crate::support::{Place, Running, code, err};

struct Ledger {
    running: BTreeMap<String, Running>,
    place: Place,
}

impl Ledger {
    /// Starts the founders, and also returns what `init` printed on standard error.
    fn found(names: &str) -> (Self, String) {
        let (place, running) = (Place::new(), BTreeMap::new());
        let init = place.run(&format!("init --dir . --names {names}"));
        assert_eq!(code(&init), 0, "{}", err(&init));
        let mut ledger = Self { running, place };
        names.split(',').for_each(|name| ledger.start(name));
        (ledger, err(&init))
    }

    fn start(&mut self, name: &str) {
        self.place.open_api(name);
        self.running.insert(name.into(), self.place.start(name));
    }

    fn stop(&mut self, name: &str) {
        self.running.remove(name).expect("it runs").kill();
    }

    /// Runs a command for the member `name`, and returns its result and its standard error.
    fn run(&self, name: &str, line: &str) -> (Value, String) {
        let line = format!("{line} --dir {name} -o json --timeout 120");
        let output = self.place.run(&line);
        assert_eq!(code(&output), 0, "{line}: {}", err(&output));
        (
            serde_json::from_slice(&output.stdout).expect("JSON"),
            err(&output),
        )
    }

    fn finishes(&self, name: &str, line: &str) -> String {
        let (result, said) = self.run(name, line);
        assert_eq!(
            (&result["result"], &result["remains"]),
            (&json!("done"), &json!([])),
            "{line}"
        );
        said
    }

    fn remains(&self, name: &str, line: &str, step: &str) {
        let remains = self.run(name, line).0["remains"].to_string();
        assert!(remains.contains(step), "{line}: {remains}");
    }

    fn refuses(&self, name: &str, line: &str, why: &str) {
        self.place.refuses(&format!("{line} --dir {name}"), why);
    }

    fn setting(&self, name: &str, key: &str) -> Value {
        self.run(name, "config print").0[key].clone()
    }

    fn set(&self, name: &str, key: &str, value: Value) {
        let path = self.place.path(name).join("member.toml");
        let text = fs::read_to_string(&path).expect("settings");
        let old = format!("{key} = {}", self.setting(name, key));
        assert!(text.contains(&old), "{text}");
        fs::write(path, text.replace(&old, &format!("{key} = {value}"))).expect("written");
    }

    /// Returns the options with which a command reaches the ledger through the member `name`.
    fn through(&self, name: &str) -> String {
        let api = self.setting(name, "listen_api");
        format!(
            "--genesis genesis.json --api http://{}",
            api.as_str().expect("an address")
        )
    }

    fn status(&self, name: &str) -> Value {
        self.run(name, "status").0["members"][0].clone()
    }

    fn leader(&self) -> String {
        let is_leader = |name: &&String| self.status(name)["role"] == "leader";
        self.place
            .until("a leader", || self.running.keys().find(is_leader).cloned())
    }

    fn log_at(&self, name: &str) -> String {
        self.place.done(&format!("member log --dir {name}"))
    }

    fn admit(&mut self, name: &str) {
        let last = self.running.keys().last().expect("a member");
        let join = format!("member join {}", self.through(last));
        self.refuses(name, &join, "not_listed: member invite");
        let file = self.place.done(&format!("key show --dir {name}"));
        self.place.write("new.json", file);
        for (number, voter) in self.running.keys().enumerate() {
            self.run(voter, "member invite new.json");
            if number == 0 {
                let ballots = self.run(voter, "ballot list").0.to_string();
                assert!(ballots.contains(", at the address "), "{ballots}");
            }
        }
        self.refuses(
            name,
            &format!("{join} --address 0.0.0.0:7100"),
            "invalid_address: wildcard",
        );
        self.remains(name, &join, "consortium start");
        self.start(name);
        self.finishes(name, &join);
        assert_eq!(self.setting(name, "observer"), false);
        let (address, log) = (self.setting(name, "listen_p2p"), self.log_at("alice"));
        assert!(log.contains(&format!("is joining, {address}")), "{log}");
    }

    /// Deletes all but the identity key of `name`, and returns options that reach another member.
    fn lose_disk(&mut self, name: &str) -> String {
        self.stop(name);
        let (dir, lost) = (self.place.path(name), self.place.path("lost"));
        fs::rename(&dir, &lost).expect("moved");
        fs::create_dir(&dir).expect("created");
        fs::set_permissions(
            &dir,
            fs::metadata(&lost).expect("a directory").permissions(),
        )
        .expect("set");
        fs::rename(lost.join("identity.key"), dir.join("identity.key")).expect("moved");
        fs::remove_dir_all(lost).expect("deleted");
        self.through(self.running.keys().next().expect("a member"))
    }

    fn restore(&mut self, name: &str) {
        let through = self.lose_disk(name);
        for _ in 0..2 {
            self.remains(name, &format!("rejoin {through}"), "consortium start");
        }
        self.start(name);
        self.finishes(name, &format!("member join {through}"));
    }

    /// Waits until every member is healthy and has the first write.
    fn is_whole(&self) {
        for name in self.running.keys() {
            let check = || self.place.run(&format!("status --check --dir {name}"));
            self.place
                .until("a healthy member", || (code(&check()) == 0).then_some(()));
            assert_eq!(self.place.done(&format!("get first --dir {name}")), "1\n");
        }
    }
}

#[test]
#[ignore = "long: replaces every key and address in turn"]
fn a_ledger_outlives_the_keys_and_addresses_of_all_its_founders() {
    let (mut ledger, said) = Ledger::found("alice,bob");
    assert!(said.contains("warning: with two members"), "{said}");
    ledger.run("alice", "client add shop");
    ledger.run("alice", "space create first --writers alice");
    for name in ["alice", "bob"] {
        let (before, settings) = (ledger.status(name), ledger.run(name, "config print").0);
        ledger.finishes(name, "member identity");
        assert_ne!(ledger.status(name)["id"], before["id"]);
        assert_eq!(ledger.run(name, "config print").0, settings);
    }
    ledger.run("alice", "submit put first 1 --key shop");

    // An open ballot on Bob's removal stops the replacement after the member has the new key.
    ledger.run("alice", "member remove bob");
    ledger.refuses("bob", "member identity", "under_ballot: ballot");
    let check = ledger.place.run("status --check --dir bob");
    assert!(String::from_utf8_lossy(&check.stdout).contains("identity key is unfinished"));
    ledger.run("bob", "ballot reject bob");
    assert!(
        ledger
            .finishes("bob", "member identity")
            .contains("an earlier replacement")
    );

    let taken = ledger.setting("alice", "listen_p2p");
    let line = format!("member address {}", taken.as_str().expect("an address"));
    ledger.refuses("bob", &line, "address_taken");
    // No other test uses this loopback address, so the port stays free.
    let free = TcpListener::bind("127.0.49.1:0")
        .and_then(|it| it.local_addr())
        .expect("a port");
    ledger.remains("bob", &format!("member address {free}"), "does not respond");
    ledger.stop("bob");
    ledger.refuses("bob", "member identity", "member_not_running");
    let rejoin = format!("rejoin --replace-key {}", ledger.through("alice"));
    ledger.refuses("bob", &rejoin, "too_few_keys: nothing was changed");
    ledger.set("bob", "listen_p2p", json!(free));
    ledger.start("bob");
    ledger.finishes("bob", &format!("member address {free}"));

    // The first newcomer replays all blocks, and the second finds that they were pruned.
    ledger.admit("carol");
    ledger.is_whole();
    for name in ["alice", "bob", "carol"] {
        ledger.stop(name);
        ledger.set(name, "keep_blocks", json!(0));
        ledger.set(name, "keep_checkpoints", json!(1));
        ledger.start(name);
    }
    ledger.place.until("members that have pruned", || {
        ledger.run("alice", "checkpoint now");
        let has_pruned =
            |name: &String| code(&ledger.place.run(&format!("block 1 --dir {name}"))) == 1;
        ledger.running.keys().all(has_pruned).then_some(())
    });
    ledger.admit("dave");
    let log = fs::read_to_string(ledger.place.log_file("dave")).expect("its log output");
    assert!(log.contains("fetched the checkpoint"), "{log}");
    ledger.restore("alice");
    ledger.is_whole();

    assert!(
        ledger
            .finishes("bob", "member leave")
            .contains("warning: with three members")
    );
    ledger.finishes("bob", "member leave");
    ledger.stop("bob");
    ledger.is_whole();
}

#[test]
fn four_members_survive_what_ends_a_ledger_of_three() {
    let (mut ledger, said) = Ledger::found("north,north-2,south,south-2");
    assert!(!said.contains("warning"), "{said}");
    ledger.run("north", "space create first --writers north");
    ledger.run("north", "submit put first 1 --as north");
    ledger.restore(&ledger.leader());
    ledger.is_whole();

    // A company with two members cannot decide alone, but any three can remove the fourth.
    ledger.stop("south-2");
    for voter in ["north", "north-2", "north-2"] {
        ledger.remains(voter, "member remove south-2", "ballot approve");
    }
    ledger.place.until("a member that is missed", || {
        let check = ledger.place.run("status --check --dir north");
        String::from_utf8_lossy(&check.stdout)
            .contains("unreachable")
            .then_some(())
    });
    ledger.refuses(
        "north",
        "member leave",
        "unsafe_departure: south-2 cannot be reached",
    );
    let said = ledger.finishes("south", "member remove south-2");
    assert!(said.contains("warning: with three members"), "{said}");
    ledger.finishes("south", "member remove south-2");
    ledger.is_whole();

    let leader = ledger.leader();
    let through = ledger.lose_disk(&leader);
    ledger.refuses(
        &leader,
        &format!("rejoin {through}"),
        "too_few_members: consortium restore",
    );
}
