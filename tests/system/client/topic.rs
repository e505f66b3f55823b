//! Runs the rows of one topic against every client, on a ledger of the topic's own.

use std::panic::{AssertUnwindSafe, catch_unwind};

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
    _dev: Option<Dev>,
    _members: Vec<Running>,
    place: Place,
}

impl Topic {
    /// Starts a ledger of four members, so that one of them may lie.
    pub(crate) fn of_four(options: &[&str]) -> Self {
        Self::new(&[&["--members", "4"], options].concat())
    }

    /// Starts a ledger with at least two companies, for rows in which no member is outvoted.
    pub(crate) fn of_two_or_more() -> Self {
        Self::new(&["--members", &two_or_more().to_string()])
    }

    /// Starts a ledger with these options of `consortium dev`.
    pub(crate) fn new(options: &[&str]) -> Self {
        let place = Place::new();
        let dev = Dev::start(&place, options);
        Self {
            _dev: Some(dev),
            _members: Vec::new(),
            place,
        }
    }

    /// Uses `members` that already run in the directory `ledger`.
    pub(crate) fn of(place: Place, members: Vec<Running>) -> Self {
        Self {
            _dev: None,
            _members: members,
            place,
        }
    }

    /// Runs `step` once with the Rust client, to create what all clients and rows share.
    pub(crate) fn prepare(self, step: Behaviour) -> Self {
        let place = &self.place;
        step(&mut Scene::new(place, "rust", &mut Rust::new(place)));
        self
    }

    /// Runs the selected rows with the selected clients, and then reports all that failed.
    pub(crate) fn check(self, rows: &[(&str, Behaviour)]) {
        let clients = selected("TEST_CLIENT", &drivers::NAMES, |name| name);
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
    place.done(&["key", "rotate", "--dir", "ledger/member-1"]);
    place.until("the next view", || {
        scene.ok(&put("tick", "tock"));
        (fetch(&scene.members[0], "/v1/status")["view"] != 0).then_some(())
    });
}
