//! Runs the rows of one topic against every client, on a ledger of the topic's own.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use consortium_testing::tiered;
use serde_json::Value;

use super::calls::put;
use super::drivers::{self, Rust};
use super::liar::fetch;
use super::scene::Scene;
use crate::support::{Dev, Place, Running, two_or_more};

type Behaviour = fn(&mut Scene<'_>);

/// Lists behaviours together with their names.
macro_rules! rows {
    ($($behaviour:ident),* $(,)?) => { &[$((stringify!($behaviour), $behaviour),)*] };
}
pub(crate) use rows;

pub(crate) struct Topic {
    // The members must stop before their directory is removed.
    dev: Option<Dev>,
    members: Vec<Running>,
    place: Place,
    /// The clients that run the rows, unless `TEST_CLIENT` selects others.
    clients: Vec<&'static str>,
}

impl Topic {
    /// Starts a ledger of four members, so that one of them may lie.
    pub(crate) fn of_four(options: &str) -> Self {
        Self::new(&format!("--members 4 {options}"))
    }

    /// Starts a ledger with at least two companies, for rows in which no member is outvoted.
    pub(crate) fn of_two_or_more() -> Self {
        Self::new(&format!("--members {}", two_or_more()))
    }

    /// Starts a ledger with these options of `consortium dev`.
    pub(crate) fn new(options: &str) -> Self {
        let place = Place::new();
        let dev = Dev::start(&place, options);
        Self {
            dev: Some(dev),
            members: Vec::new(),
            place,
            clients: drivers::NAMES.into(),
        }
    }

    /// Uses `members` that already run in the directory `ledger`.
    pub(crate) fn of(place: Place, members: Vec<Running>) -> Self {
        Self {
            dev: None,
            members,
            place,
            clients: drivers::NAMES.into(),
        }
    }

    /// Leaves all clients except Rust and `others` to `./test --long`.
    pub(crate) fn quick_with(mut self, others: &[&str]) -> Self {
        let is_quick = |name: &str| name == "rust" || others.contains(&name);
        self.clients.retain(|name| tiered(is_quick(name), true));
        self
    }

    /// Runs `step` once with the Rust client, to create what all clients and rows share.
    pub(crate) fn prepare(self, step: Behaviour) -> Self {
        let place = &self.place;
        step(&mut Scene::new(place, "rust", &mut Rust::new(place)));
        self
    }

    /// Runs the selected rows with the selected clients, and then reports all that failed.
    pub(crate) fn check(self, rows: &[(&str, Behaviour)]) {
        self.then(rows);
    }

    /// Like [`Topic::check`], but keeps the ledger for further steps.
    pub(crate) fn then(self, rows: &[(&str, Behaviour)]) -> Self {
        let candidates = match std::env::var_os("TEST_CLIENT") {
            Some(_) => &drivers::NAMES[..],
            None => &self.clients,
        };
        let clients = selected("TEST_CLIENT", candidates, |name| name);
        let rows = selected("TEST_ROW", rows, |row| row.0);
        let mut failed = Vec::new();
        for client in clients {
            let mut driver = drivers::start(&self.place, client);
            for (row, check) in &rows {
                let Some(running) = &mut driver else { break };
                let run = || check(&mut Scene::new(&self.place, client, &mut **running));
                if catch_unwind(AssertUnwindSafe(run)).is_err() {
                    failed.push(format!("TEST_CLIENT={client} TEST_ROW={row}"));
                    // The driver may have crashed, which must not fail the remaining rows.
                    driver = drivers::start(&self.place, client);
                }
            }
        }
        assert!(failed.is_empty(), "{failed:#?}");
        self
    }

    /// Ends the last of the members that [`Topic::of`] was given.
    pub(crate) fn without_last_member(mut self) -> Self {
        drop(self.members.pop().expect("a member"));
        self
    }

    /// Replaces a ledger of one member with its successor, and moves the old one to `old`.
    pub(crate) fn restore(self, old: &str) -> Self {
        const DIR: &str = "ledger/member-0";
        let archive = format!("{old}-archive");
        let place = self.place;
        let cluster = place.read("ledger/cluster.json");
        fs::remove_file(place.path("ledger/cluster.json")).expect("removed");
        place.done(&format!("archive {archive} --dir {DIR}"));
        for process in self.dev.map(|dev| dev.0).into_iter().chain(self.members) {
            process.end("TERM");
        }

        fs::rename(place.path("ledger"), place.path(old)).expect("moved");
        let mut private = DirBuilder::new();
        let created = private.recursive(true).mode(0o700).create(place.path(DIR));
        created.expect("a directory");
        let copy = |from: &str, to: &str| fs::copy(place.path(from), place.path(to));
        let identity = format!("{old}/member-0/identity.key");
        copy(&identity, "ledger/member-0/identity.key").expect("copied");

        let genesis = format!("{old}/member-0/genesis.json");
        let source = format!("--archive {archive} --genesis {genesis}");
        place.done(&format!("restore --dir {DIR} {source}"));
        copy("ledger/member-0/genesis.json", "ledger/genesis.json").expect("copied");
        place.open_api(DIR);
        let member = place.start(DIR);
        place.done(&format!("client restore --dir {DIR}"));

        // Scenes and commands find the member in the file that `dev` wrote. It has kept its
        // identity and its directory.
        let mut cluster: Value = serde_json::from_str(&cluster).expect("JSON");
        cluster["members"][0]["api"] = place.url(DIR).into();
        cluster["members"][0]["pid"] = Value::Null;
        place.write("ledger/cluster.json", cluster.to_string());
        Self {
            clients: self.clients,
            ..Self::of(place, vec![member])
        }
    }
}

/// Returns the items whose names contain one of the comma-separated parts of `variable`.
fn selected<'a, T>(variable: &str, all: &'a [T], name: impl Fn(&T) -> &str) -> Vec<&'a T> {
    let parts = std::env::var(variable).unwrap_or_default();
    let matches = |item: &&T| parts.split(',').any(|it| name(item).contains(it.trim()));
    let selected: Vec<&T> = all.iter().filter(matches).collect();
    assert!(!selected.is_empty(), "{variable}={parts} selects nothing");
    selected
}

/// Starts the second view, so that proofs lead through a view chain, which clients have to follow.
pub(crate) fn change_view(scene: &mut Scene<'_>) {
    let place = scene.place;
    place.done("key rotate --dir ledger/member-1");
    place.until("the next view", || {
        scene.ok(&put("tick", "tock"));
        (fetch(&scene.members[0], "/v1/status")["view"] != 0).then_some(())
    });
}
