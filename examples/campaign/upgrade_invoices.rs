//! Writes records with private fields throughout `campaign upgrade`, and checks them at its end.
//!
//! The command lines of both releases write at once, while the members count the invoices. The
//! previous release has closed one invoice into books beforehand.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};

use serde_json::{Value, json};

use super::members::Members;

/// The space `registers` has the keys of the ordinary load.
const RULEBOOK: &str = r#"
edition = 2

[spaces.registers]
prefix = "register-"
owner = "member-0"
writers = ["everybody"]
fields.mark = "text"

[spaces.invoices]
owner = "member-0"
writers = ["member-0", "member-1"]
fields.order = { refers_to = "orders" }
fields.net = { type = "integer", readers = ["member-0", "member-1"] }
fields.contact = { type = "text", readers = ["member-0", "member-1"], erasable = true }

[spaces.orders]
owner = "member-0"
fields.title = "text"
totals.invoices = { count = "invoices" }
"#;

const CLOSED_PREFIX: &str = "invoices/2026/";
const CLOSED_KEY: &str = "invoices/2026/1";

fn invoice(number: usize) -> Value {
    json!({"order": "1", "net": number, "contact": format!("person-{number}")})
}

/// A release's command line, which runs in the directory of the campaign.
#[derive(Clone)]
struct Program {
    path: PathBuf,
    dir: PathBuf,
    /// The addresses of all members, separated by commas.
    apis: String,
}

impl Program {
    /// Runs a command as `member`, and returns its output or its error. No argument has a space.
    fn run(&self, member: usize, line: &str) -> Result<Value, String> {
        let line = format!(
            "{line} --as member-{member} --dir ledger/member-{member} --api {} \
             --genesis ledger/genesis.json --timeout 120 -o json",
            self.apis
        );
        let mut command = Command::new(fs::canonicalize(&self.path).expect("the program exists"));
        command.args(line.split(' ')).current_dir(&self.dir);
        command.env("CONSORTIUM_HOME", self.dir.join(format!("home-{member}")));

        let output = command.output().expect("the program runs");
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        Ok(serde_json::from_slice(&output.stdout).expect("JSON"))
    }

    fn adopt(&self, rulebook: &str, members: &Members) {
        fs::write(self.dir.join("rulebook.toml"), rulebook).expect("the file can be written");
        for member in 0..members.count() {
            let approved = self.run(member, "rulebook propose rulebook.toml");
            approved.expect("the member approves the rulebook");
        }
    }

    fn close_an_invoice(&self, members: &Members) {
        let written = self.run(0, &format!("submit put {CLOSED_KEY} {}", invoice(1)));
        written.expect("the invoice is written");

        // The first round closes the record, and the second one its private fields.
        for member in (0..members.count()).chain(0..members.count()) {
            let close = format!("space close {CLOSED_PREFIX} --archive archive-{member}");
            self.run(member, &close).expect("the member makes its book");
        }
    }
}

#[derive(Default)]
struct Progress {
    acknowledged: AtomicUsize,
    must_stop: AtomicBool,
}

/// A thread that writes one member's invoices, and returns the acknowledged ones by key.
struct Writer {
    progress: Arc<Progress>,
    thread: JoinHandle<BTreeMap<String, Value>>,
}

impl Writer {
    fn start(program: Program, member: usize) -> Self {
        let progress = Arc::new(Progress::default());
        let shared = Arc::clone(&progress);
        let thread = thread::spawn(move || write_invoices(&program, member, &shared));
        Self { progress, thread }
    }

    fn stop(self) -> BTreeMap<String, Value> {
        self.progress.must_stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("a writer does not panic")
    }
}

fn write_invoices(
    program: &Program,
    member: usize,
    progress: &Progress,
) -> BTreeMap<String, Value> {
    let mut acknowledged = BTreeMap::new();
    let mut number = 0;
    while !progress.must_stop.load(Ordering::Relaxed) {
        number += 1;
        let key = format!("invoices/{member}-{number}");
        let invoice = invoice(number);

        // A write can be rejected because it meets the change of the rules.
        if let Err(error) = program.run(member, &format!("submit --id {key} put {key} {invoice}")) {
            eprintln!("{key} was not acknowledged: {error}");
            continue;
        }
        acknowledged.insert(key, invoice);
        progress.acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    acknowledged
}

/// The writers of both releases.
pub(crate) struct Invoices {
    program: Program,
    old: Program,
    writers: Vec<Writer>,
    /// The invoices that were acknowledged to a program that no longer writes.
    earlier: BTreeMap<String, Value>,
}

impl Invoices {
    /// Starts the members, and lets the `old` program adopt a rulebook, close a book and begin to
    /// write.
    pub(crate) fn start(members: &mut Members, dir: &Path, old: &Path) -> Self {
        let [old, program] = [old, members.program.as_path()].map(|path| Program {
            path: path.into(),
            dir: dir.into(),
            apis: members.apis().join(","),
        });
        members.has_other_writers = true;
        members.start_all();
        members.leader();

        old.adopt(RULEBOOK, members);
        let order = old.run(0, r#"submit cas --absent orders/1 {"title":"gears"}"#);
        order.expect("the order is written");
        old.close_an_invoice(members);
        Self {
            writers: vec![Writer::start(old.clone(), 1)],
            earlier: BTreeMap::from([(CLOSED_KEY.to_owned(), invoice(1))]),
            program,
            old,
        }
    }

    /// Stops the old program's writer, which could not verify the proofs of the next format.
    pub(crate) fn stop_old_writer(&mut self) {
        self.earlier.extend(self.writers.remove(0).stop());
    }

    /// Starts the new program's writer once f + 1 members are `upgraded`. Before that, it must
    /// refuse to write, because too few members would keep an erasable value through its crash.
    pub(crate) fn note_upgraded(&mut self, upgraded: usize, members: &Members) {
        let faults = (members.count() - 1) / 3;
        if upgraded <= faults {
            let put = format!("submit put invoices/early {}", invoice(1));
            let error = self.program.run(0, &put).expect_err("it is too early");
            assert!(error.contains("needs_upgrade"), "{error}");
        } else if upgraded == faults + 1 {
            self.writers.push(Writer::start(self.program.clone(), 0));
        }
    }

    /// Waits until each writer has begun and finished another invoice.
    pub(crate) fn wait_for_progress(&self, members: &Members) {
        for writer in &self.writers {
            let count = || writer.progress.acknowledged.load(Ordering::Relaxed);
            let wanted = count() + 2;
            members.until("further invoices", |_| (count() >= wanted).then_some(()));
        }
    }

    /// Asserts that the old program cannot change a space, although it does not refuse to try.
    pub(crate) fn assert_spaces_are_governed(&self) {
        let changed = self
            .old
            .run(0, "space change orders/ --add-writers member-1");
        changed.expect_err("only a rulebook changes a space");

        // The check of the history would take a plain put for one of the ordinary load.
        let write = r#"submit cas --absent orders/2 {"title":"x"}"#;
        let written = self.program.run(1, write);
        let error = written.expect_err("member-1 is not a writer");
        assert!(error.contains(r#""name":"denied""#), "{error}");
    }

    /// Asserts that every acknowledged invoice was written once and counted, and that exactly its
    /// two parties read its private fields, also in the books. Returns the numbers of invoices.
    pub(crate) fn finish(self, members: &Members) -> Value {
        self.wait_for_progress(members);
        let mut acknowledged = self.earlier;
        acknowledged.extend(self.writers.into_iter().flat_map(Writer::stop));

        let put = format!("submit put {CLOSED_PREFIX}2 {}", invoice(2));
        let error = self.program.run(0, &put).expect_err("the prefix is closed");
        assert!(error.contains(r#""name":"closed""#), "{error}");

        let totals = self.program.run(0, "get orders/1 --totals");
        let totals = totals.expect("the order has totals");
        let counted = &totals["totals"]["invoices"];
        let public = json!({"order": "1"});
        for member in 0..members.count() {
            let is_party = member < 2;
            let partial = if is_party { "" } else { " --partial" };
            let list = format!("list invoices/ --reveal{partial}");
            let listed = self.program.run(member, &list);
            let listed = listed.expect("the member lists the invoices");

            let mut found = BTreeMap::new();
            for entry in listed["entries"].as_array().expect("a list") {
                assert_eq!(entry["version"], 1, "{entry}");
                let text = entry["value"].as_str().expect("a value");
                let invoice: Value = serde_json::from_str(text).expect("JSON");
                found.insert(entry["key"].as_str().expect("a key"), invoice);
            }

            assert_eq!(*counted, found.len().to_string(), "{totals}");
            for (key, invoice) in &acknowledged {
                let visible = if is_party { invoice } else { &public };
                assert_eq!(found.get(key.as_str()), Some(visible), "{key}");
            }
        }
        json!({"acknowledged": acknowledged.len(), "counted": counted})
    }
}
