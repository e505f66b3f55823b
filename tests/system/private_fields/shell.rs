//! A `dev` ledger with invoices, for the tests of the command line.

use serde_json::Value;

use crate::support::{Dev, Place, assert_error, code, err, with_input};

/// The seller and the buyer can read an invoice's total. Carol, the bank, marks it paid.
pub(super) const RULEBOOK: &str = r#"
edition = 2

[spaces.invoices]
owner = "alice"
writers = ["alice", "bob", "carol"]

[spaces.invoices.fields]
seller = { type = "member", fixed = true }
buyer = { type = "member", fixed = true }
status = { one_of = ["due", "paid"] }
total = { type = "decimal", readers = ["seller", "buyer"] }
terms = { type = "text", optional = true, readers = ["seller", "buyer"] }
contact = { type = "text", optional = true, readers = ["seller"], erasable = true }

[spaces.invoices.rules]
"the total never rises" = "old == null || new.total <= old.total"
"a new invoice is due" = 'old != null || new.status == "due"'
"only small invoices are paid" = 'new.status != "paid" || new.total < 5000'
"#;

pub(super) struct Shell {
    pub(super) place: Place,
    companies: &'static [&'static str],
    _dev: Dev,
}

/// Returns an invoice from alice to bob with these further fields.
pub(super) fn invoice(fields: &str) -> String {
    format!(r#"{{"seller":"alice","buyer":"bob","status":"due",{fields}}}"#)
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "'{part}' is not in:\n{text}");
    }
}

#[track_caller]
pub(super) fn assert_lacks(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(!text.contains(part), "'{part}' is in:\n{text}");
    }
}

impl Shell {
    pub(super) fn start() -> Self {
        Self::of(&["alice", "bob", "carol"])
    }

    pub(super) fn of(companies: &'static [&'static str]) -> Self {
        let place = Place::new();
        let _dev = Dev::start(&place, &["--names", &companies.join(",")]);
        Self {
            place,
            companies,
            _dev,
        }
    }

    pub(super) fn with_invoices() -> Self {
        let shell = Self::start();
        shell.adopt(RULEBOOK);
        shell
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        self.place.write(name, text);
    }

    pub(super) fn read(&self, name: &str) -> String {
        self.place.read(name)
    }

    pub(super) fn adopt(&self, text: &str) {
        self.write("adopted", text);
        let mut printed = self.run("rulebook propose adopted --as alice", 0);
        for company in &self.companies[1..] {
            printed = self.run(&format!("rulebook approve adopted --as {company}"), 0);
        }
        assert_contains(&printed, &["in effect"]);
    }

    /// Runs a command with `input`, checks its exit code, and returns its output and its messages.
    #[track_caller]
    pub(super) fn feed(&self, line: &str, input: &str, exit: i32) -> (String, String) {
        self.feed_in_home("home", line, input, exit)
    }

    /// Like [`Shell::run`], with the client keys and the memory in another directory.
    #[track_caller]
    pub(super) fn run_in_home(&self, home: &str, line: &str, exit: i32) -> String {
        let (printed, messages) = self.feed_in_home(home, line, "", exit);
        printed + &messages
    }

    #[track_caller]
    fn feed_in_home(&self, home: &str, line: &str, input: &str, exit: i32) -> (String, String) {
        let words = shlex::split(line).expect("closed quotes");
        let mut words = Vec::from_iter(words.iter().map(String::as_str));
        if words[0] == "verify" {
            words.extend(["--genesis", "ledger/genesis.json"]);
        } else if !words.contains(&"--dir") {
            words.extend(["--dir", "ledger"]);
        }

        let mut command = self.place.program(&words);
        command.env("CONSORTIUM_HOME", self.place.path(home));
        let output = with_input(&mut command, input);
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(code(&output), exit, "{line}: {printed}{}", err(&output));
        (printed, err(&output))
    }

    /// Returns all that a command has printed.
    #[track_caller]
    pub(super) fn run(&self, line: &str, exit: i32) -> String {
        let (printed, messages) = self.feed(line, "", exit);
        printed + &messages
    }

    #[track_caller]
    pub(super) fn says(&self, line: &str, exit: i32, expected: &[&str]) -> String {
        let printed = self.run(line, exit);
        assert_contains(&printed, expected);
        printed
    }

    /// Runs a command that must fail with the `expected` error, and returns all that it printed.
    #[track_caller]
    pub(super) fn fails(&self, line: &str, exit: i32, expected: &str) -> String {
        let printed = self.run(line, exit);
        assert_error(&printed, expected);
        printed
    }

    #[track_caller]
    pub(super) fn json(&self, line: &str, exit: i32) -> Value {
        let (printed, _) = self.feed(&format!("{line} -o json"), "", exit);
        serde_json::from_str(&printed).expect(&printed)
    }

    #[track_caller]
    pub(super) fn put(&self, number: u32, fields: &str) {
        let record = invoice(fields);
        self.run(
            &format!("submit --as alice put invoices/{number} '{record}'"),
            0,
        );
    }
}
