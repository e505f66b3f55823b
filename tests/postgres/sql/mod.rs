//! Spaces as tables and the outbox, which `docs/use/sql.md` describes.
//!
//! Most tests have the single member bob, whose named clients play the other parties.

mod computed;
mod current;
mod declarations;
mod drivers;
mod exactly_once;
mod history;
mod own_objects;
mod private_fields;
mod reading;
mod rights;
mod rulebook;
mod setting;
mod stalls;
mod waiting;
mod withholder;
mod writing;

use std::fs;

use consortium::blocks::Genesis;
use consortium_books::locations;
use serde_json::Value;

use super::postgres::run;
use super::source::Session;
use super::{Rig, destination};

/// With this `expiry_blocks_max`, the outbox has windows of ten blocks.
const SHORT_EXPIRY: u32 = 20;

/// Starts a ledger of bob alone with the space `t/`, and with the clients `erp` and `shop`.
fn solo() -> Option<Rig> {
    solo_with(&[], 100_000)
}

/// Like [`solo`], with these options of `dev` and this lifetime of a signature.
fn solo_with(init: &[&str], expiry_blocks_max: u32) -> Option<Rig> {
    let mut rig = destination()?;
    rig.done(&[&["dev", "--no-start", "--names=bob", "--dir=."], init].concat());
    for file in ["genesis.json", "bob/genesis.json"] {
        let text = fs::read(rig.path(file)).expect("a genesis file");
        let mut genesis: Value = serde_json::from_slice(&text).expect("JSON");
        genesis["parameters"]["expiry_blocks_max"] = expiry_blocks_max.into();
        fs::write(rig.path(file), genesis.to_string()).expect("written");
    }
    rig.start("bob", &["start", "--dir=bob"]);
    rig.succeeds(&["submit", "--dir=bob", "put", "ready", "1"]);
    rig.cli("space create t/ --writers bob");
    for client in ["erp", "shop"] {
        rig.cli(&format!("client add {client} --as bob"));
        rig.cli(&format!("reading-key announce --key {client}"));
    }
    Some(rig)
}

/// Starts a ledger with `rulebook`. Bob is its only member even under `./test --long`, so that his
/// proposal needs no further approval.
fn with_rulebook(rulebook: &str) -> Option<Rig> {
    let mut rig = destination()?;
    rig.new_ledger(&["bob"], &[]);
    fs::write(rig.path("rulebook.toml"), rulebook).expect("the file is written");
    rig.cli("rulebook propose rulebook.toml --as bob");
    Some(rig)
}

impl Rig {
    /// Closes `prefix` into an archive of bob's that has no blocks.
    fn close(&self, prefix: &str) {
        let genesis = fs::read_to_string(self.path("bob/genesis.json")).expect("a member");
        let chain = Genesis::from_json(&genesis)
            .expect("a genesis file")
            .chain();
        let archive = self.path("books").display().to_string();
        locations::remember(&self.path("bob"), &chain, &archive).expect("written");
        self.cli(&format!("space close {prefix} --archive books"));
    }

    /// Makes the members forget where their closed books are, so that they no longer serve them.
    fn forget_archives(&self) {
        for member in crate::tables::MEMBERS {
            let dir = self.path(member);
            for dir in [dir.join("databases"), dir] {
                for file in std::fs::read_dir(dir).into_iter().flatten().flatten() {
                    let name = file.file_name().to_string_lossy().into_owned();
                    if name.starts_with("books.") || name.starts_with("archive-") {
                        std::fs::remove_file(file.path()).unwrap();
                    }
                }
            }
        }
    }

    /// Runs a command whose arguments have no spaces. Bob signs, unless it names a key.
    fn cli(&self, line: &str) -> String {
        let mut args = Vec::from_iter(line.split(' '));
        args.push("--dir=bob");
        if ["submit", "forget"].contains(&args[0]) && !line.contains("--key") {
            args.push("--as=bob");
        }
        self.done(&args)
    }

    /// Waits until `query` has the one value `want`.
    fn shows(&mut self, query: &str, want: &str) {
        // All polls use one session, because starting one costs far more than the query.
        let mut session = Session::open_at(&self.bob, "bob", "");
        let mut got = None;
        let found = consortium_testing::try_until(super::postgres::LIMIT, || {
            got = session.try_query(query);
            (got.as_deref() == Some(want)).then_some(())
        });
        assert!(found.is_some(), "{query}\nwant {want}\ngot {got:?}");
    }

    /// Waits until no request is pending, and returns `id|state|code` for each, in order. Rows
    /// without an id are left out, because any transaction of the key can appear as one.
    fn settled(&mut self) -> String {
        self.arrives("NOT EXISTS (SELECT FROM ledger.outbox WHERE state = 'pending')");
        self.local("SELECT id, state, code FROM ledger.outbox WHERE id IS NOT NULL ORDER BY id")
    }

    /// Returns how many versions the ledger has of `key`, which must exist.
    fn versions(&self, key: &str) -> usize {
        self.cli(&format!("history {key} --as bob")).lines().count() - 1
    }

    /// Makes blocks until the members have pruned the next event that bob's database needs.
    fn prune(&mut self) {
        let next = self.local("SELECT state ->> 'next' FROM consortium.spaces");
        self.cli("space create padding/ --writers bob");
        let padding = format!("submit put padding/1 {}", "x".repeat(100_000));
        self.until("pruned events", |rig| {
            rig.cli(&padding);
            let asked = run(&mut rig.command(&["tail", "--from", &next, "--dir=bob"]));
            asked.is_err_and(|why| why.contains("pruned"))
        });
    }

    fn warns(&mut self, text: &str) {
        self.check_says("bob", text);
    }

    /// Starts `apply`, and waits until it has loaded the tables of all its spaces.
    fn apply_until_current(&mut self, options: &[&str]) {
        self.apply(options);
        self.shows("SELECT DISTINCT state FROM ledger.spaces", "current");
    }
}
