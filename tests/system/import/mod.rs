//! Imports files into every kind of space, interrupts an import, and imports exports again.
//!
//! The unit tests of `consortium-sheets` cover the forms in which files are saved.

pub(crate) mod private_fields;

use std::process::Stdio;

use serde_json::{Value, json};

use crate::forgetting::holding;
use crate::support::{Dev, Place, Running, assert_messages, code, err};

const CLAIMS: &str = "Claims\n\nID;Name;Amount;Due\n\
                      007;Ada Lovelace;1.250,50;14.03.2026\n\
                      008;=1+1;-80;01.04.2026\n";
const TYPES: &str = "--types amount=number,due=date";
const FIRST: &str = r#"{"amount":1250.50,"due":"2026-03-14","id":"007","name":"Ada Lovelace"}"#;

/// A ledger whose only member, alice, signs every command.
pub(crate) struct Ledger {
    _dev: Dev,
    pub(crate) place: Place,
}

impl Ledger {
    pub(crate) fn of(names: &str) -> Self {
        let place = Place::new();
        let _dev = Dev::start(&place, &["--names", names]);
        Self { _dev, place }
    }

    fn words(line: &str) -> Vec<&str> {
        let signer = (!line.contains("--as ")).then_some(["--as", "alice"]);
        let words = line.split(' ').chain(signer.into_iter().flatten());
        words.chain(["--dir", "ledger"]).collect()
    }

    pub(crate) fn done(&self, line: &str) -> String {
        self.place.done(&Self::words(line))
    }

    pub(crate) fn json(&self, line: &str) -> Value {
        self.place.json(&Self::words(line))
    }

    /// Checks the exit code of a command, and its messages with [`assert_messages`].
    /// Returns its output.
    pub(crate) fn fails(&self, line: &str, exit: i32, pattern: &str) -> String {
        let output = self.place.run(&Self::words(line));
        let said = err(&output);
        assert_eq!(code(&output), exit, "{line}: {said}");
        assert_messages(&said, exit, pattern);
        String::from_utf8(output.stdout).expect("text")
    }

    pub(crate) fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        self.place.write(name, bytes);
    }

    /// Returns the numbers of created, replaced, unchanged and kept rows.
    fn import(&self, options: &str) -> [u64; 4] {
        let report = self.json(&format!("import {options}"));
        ["created", "replaced", "unchanged", "kept"].map(|it| report[it].as_u64().expect(it))
    }

    fn versions(&self, prefix: &str) -> Vec<Value> {
        let listing = self.json(&format!("list {prefix} --partial"));
        let entries = listing["entries"].as_array().expect("entries");
        entries.iter().map(|it| it["version"].clone()).collect()
    }
}

#[test]
fn every_kind_of_space_takes_a_file_once_and_gives_it_back_as_an_export() {
    let ledger = Ledger::of("alice");
    ledger.write("claims.csv", CLAIMS);
    for (prefix, terms) in [
        ("people/", "--forgettable"),
        ("_private/alice/a/", "--readers alice --hide-keys"),
        ("_private/alice/b/", "--readers alice --forgettable"),
        ("plain/", "--once"),
    ] {
        if prefix == "plain/" {
            let found = holding(&ledger.place.path("ledger"), b"Lovelace");
            let is_erasable = |path: &std::path::PathBuf| path.iter().any(|it| it == "forgettable");
            assert!(
                !found.is_empty() && found.iter().all(is_erasable),
                "{found:?}"
            );
        }
        ledger.done(&format!("space create {prefix} --writers alice {terms}"));
        let options = format!("claims.csv --prefix {prefix} --key-column id {TYPES}");
        assert_eq!(ledger.import(&options), [2, 0, 0, 0], "{prefix}");
        assert_eq!(ledger.done(&format!("get {prefix}007")).trim(), FIRST);

        let export = ledger.done(&format!("list {prefix} -o csv --fields --locale de-DE"));
        assert!(
            export.contains(r#";"1250,50";"#) && export.contains("\"'=1+1\""),
            "{export}"
        );
        ledger.write("export.csv", export);
        assert_eq!(ledger.import("export.csv"), [0, 0, 2, 0], "{prefix}");
        if terms.contains("--forgettable") {
            ledger.done(&format!("forget {prefix}008"));
            let again = ledger.import(&format!("{options} --existing replace"));
            assert_eq!(again, [0, 0, 1, 1], "{prefix}");
            for later in ["del KEY", "put KEY other --rewrite-erased"] {
                let later = later.replace("KEY", &format!("{prefix}008"));
                ledger.done(&format!("submit {later}"));
                let again = ledger.import(&format!("{options} --existing replace"));
                assert_eq!(again, [0, 0, 1, 1], "{later}");
            }
        }
    }
    ledger.done("space create copy/ --writers alice");
    let copy = "export.csv --prefix copy/ --key-column id";
    assert_eq!(ledger.import(copy), [2, 0, 0, 0]);
    assert_eq!(ledger.done("get copy/007").trim(), FIRST);
    let mistyped = "import claims.csv --prefix People/ --key-column id";
    ledger.fails(
        mistyped,
        2,
        "invalid_sheet: --types \"amount=number,due=date\"",
    );
    ledger.fails(&format!("{mistyped} {TYPES}"), 1, "undeclared");
}

#[test]
fn nothing_is_written_unless_every_row_passes() {
    let ledger = Ledger::of("alice");
    ledger.write("rules.toml", "\"amounts are positive\" = 'new.amount > 0'");
    ledger.done("space create c/ --writers alice --rules rules.toml");
    ledger.write("claims.csv", CLAIMS);
    let import = &format!("import claims.csv --prefix c/ --key-column id {TYPES}");
    let why = "rule: line 5, key \"c/008\"*amounts are positive*nothing was written";
    ledger.fails(import, 1, why);
    let shown = ledger.fails(&format!("{import} --dry-run -o json"), 1, why);
    let rows = shown.lines().map(|it| serde_json::from_str(it).expect(it));
    let rows: Vec<Value> = rows.collect();
    assert_eq!(
        [&rows[0]["verdict"], &rows[1]["verdict"]],
        ["create", "rejected"]
    );
    assert_eq!(rows[0]["value"], FIRST);

    ledger.write("claims.csv", "id,amount,due\n1,5,\n2,6,\n1,7,\n");
    ledger.fails(
        import,
        2,
        "duplicate_key: line 4, key \"c/1\": the key is repeated from line 2",
    );
    ledger.write("claims.csv", "id,amount,due\n1,5,\n");
    ledger.done(&format!("{import} --dry-run"));
    assert_eq!(ledger.versions("c/"), [] as [Value; 0]);
}

#[test]
fn the_rulebook_gives_keys_and_types_and_checks_values_that_members_cannot_see() {
    let ledger = Ledger::of("alice");
    let space = |name: &str, setting: &str| {
        format!(
            "[spaces.{name}]\nowner = 'alice'\n{setting}\nkey = '{{id}}'\n\
             fields = {{ id = 'text', name = 'text', amount = 'decimal', due = 'date' }}\n"
        )
    };
    let spaces = space("open", "") + &space("erasable", "forgettable = true");
    let rulebook = format!("edition = 2\n{spaces}");
    ledger.write("rulebook.toml", rulebook);
    ledger.done("rulebook propose rulebook.toml");

    ledger.write("claims.csv", CLAIMS);
    ledger.write("nameless.csv", "id,name,amount,due\n9,,5,2026-03-14\n");
    // Only the client can check the fields of an erasable record.
    for (prefix, error) in [("open/", "rule"), ("erasable/", "invalid_record")] {
        let why = "invalid_sheet: line 2*the empty cell in the column \"name\"*nothing was written";
        ledger.fails(&format!("import nameless.csv --prefix {prefix}"), 2, why);

        let created = ledger.import(&format!("claims.csv --prefix {prefix}"));
        assert_eq!(created, [2, 0, 0, 0]);
        assert_eq!(ledger.done(&format!("get {prefix}007")).trim(), FIRST);

        let export = ledger.done(&format!("list {prefix} -o csv --fields"));
        ledger.write("export.csv", export);
        let again = ledger.import(&format!("export.csv --prefix {prefix}"));
        assert_eq!(again, [0, 0, 2, 0]);

        let set = format!("submit set {prefix}007");
        ledger.fails(
            &format!("{set} amount=12.5"),
            1,
            &format!("{error}: amount must be*amount:=12.5"),
        );
        ledger.fails(
            &format!("{set} due=31.02.2026 --dry-run"),
            1,
            &format!("{error}: due must be"),
        );
        ledger.fails(
            &format!("{set} name=x --if amount=3"),
            1,
            "unmet: --if NAME:=JSON",
        );
        ledger.fails(
            &format!("submit put {prefix}007 {{}}"),
            1,
            &format!("{error}: must be "),
        );

        ledger.write("saved.json", format!("\u{feff}{FIRST}"));
        ledger.done(&format!("submit put {prefix}007 --value-file saved.json"));
        assert_eq!(ledger.done(&format!("get {prefix}007")).trim(), FIRST);
    }
}

#[test]
fn a_bank_statement_passes_a_rule_about_times() {
    let ledger = Ledger::of("alice");
    let rule = "\"booked in time\" = 'timestamp(new.at) < timestamp(\"2026-03-14T15:00:00Z\")'";
    ledger.write("rules.toml", rule);
    ledger.done("space create bank/ --writers alice --rules rules.toml");
    let rows = "Konto;Nr;Zeit;Betrag;Notiz\nA;1;14.03.2026 09:30;50,00- €;a\n\
                A;2;14.03.2026 09:45;+80,00 €;b\nSumme;;;30,00 €;\n";
    ledger.write("bank.csv", rows);
    let options = "bank.csv --prefix bank/ --key-column konto,nr --rename zeit=at --omit notiz \
                   --types betrag=number,at=date --utc-offset -05:00";
    ledger.fails(
        &format!("import {options}"),
        2,
        "invalid_sheet: line 4*--totals skip",
    );
    let skipping = format!("{options} --totals skip");
    let report = ledger.json(&format!("import {skipping}"));
    assert_eq!([&report["created"], &report["skipped"]], [2, 1]);
    let want = r#"{"at":"2026-03-14T09:30:00-05:00","betrag":-50.00,"konto":"A","nr":"1"}"#;
    assert_eq!(ledger.done("get bank/A/1").trim(), want);
}

#[test]
fn a_changed_or_deleted_entry_is_replaced_only_on_request() {
    let ledger = Ledger::of("alice");
    ledger.write("rows.jsonl", "{\"key\":1}\n{\"key\":2}\n{\"key\":3}\n");
    ledger.write("value", "two\nlines\n");
    assert_eq!(ledger.import("rows.jsonl"), [3, 0, 0, 0]);
    ledger.done("submit put 1 --value-file value");
    assert_eq!(ledger.json("get 1")["value"], "two\nlines\n");
    ledger.fails("submit del --value-file value", 2, "conflicting_options");
    ledger.done("submit del 2");
    ledger.fails(
        "import rows.jsonl",
        1,
        "row_conflict: line 1*line 2*--existing keep",
    );
    assert_eq!(ledger.import("rows.jsonl --existing keep"), [0, 0, 1, 2]);
    assert_eq!(ledger.import("rows.jsonl --existing replace"), [0, 2, 1, 0]);
    assert_eq!(ledger.versions(""), [3, 3, 1]);
}

#[test]
fn an_edited_export_does_not_revert_later_changes() {
    let ledger = Ledger::of("alice");
    ledger.write("rows.csv", "key,name\nc/1,one\nc/2,two\nc/3,three\n");
    assert_eq!(ledger.import("rows.csv"), [3, 0, 0, 0]);
    let edited = ledger.done("list c/ -o csv --fields").replace("one", "uno");
    ledger.write("export.csv", &edited);
    ledger.done("submit put c/2 newer");
    ledger.done("submit del c/3");
    let conflicts =
        "row_conflict: line 3, key \"c/2\": the record has a newer*line 4, key \"c/3\"*nothing was";
    ledger.fails("import export.csv --existing replace", 1, conflicts);
    assert_eq!(ledger.versions("c/"), [1, 2]);

    // The import's own write is a newer version too, but is no conflict for a second run.
    ledger.write(
        "first.csv",
        String::from_iter(edited.split_inclusive('\n').take(2)),
    );
    assert_eq!(ledger.import("first.csv --existing replace"), [0, 1, 0, 0]);
    assert_eq!(ledger.import("first.csv --existing replace"), [0, 0, 1, 0]);

    // The file's versions say nothing about the keys of a copy.
    ledger.done("submit put copy/c/1 a");
    ledger.done("submit put copy/c/1 b");
    let copy = "first.csv --prefix copy/ --existing replace";
    assert_eq!(ledger.import(copy), [0, 1, 0, 0]);
}

#[test]
fn a_killed_import_leaves_no_row_without_its_value() {
    const PREFIX: &str = "_private/alice/once/";
    let ledger = Ledger::of("alice");
    let count = consortium_testing::tiered(60, 200);
    let rows = (0..count).map(|number| format!("{number:04},name {number}\n"));
    ledger.write("rows.csv", format!("key,name\n{}", String::from_iter(rows)));
    let terms = "--writers alice --readers alice --forgettable --once";
    ledger.done(&format!("space create {PREFIX} {terms}"));
    let options = format!("rows.csv --prefix {PREFIX}");

    let line = format!("import {options}");
    let mut command = ledger.place.program(&Ledger::words(&line));
    let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let running = Running(child.expect("the program starts"));
    let has_written = || (!ledger.versions(PREFIX).is_empty()).then_some(());
    ledger.place.until("a written row", has_written);
    running.kill();

    let [_, replaced, ..] = ledger.import(&options);
    let export = ledger.done(&format!("list {PREFIX} -o csv --fields"));
    assert_eq!(export.matches("\"name ").count(), count);
    assert_eq!(replaced, 0);
    assert_eq!(ledger.versions(PREFIX), vec![json!(1); count]);
}

#[test]
fn a_numbered_row_is_neither_dropped_nor_written_twice() {
    let ledger = Ledger::of("alice");
    ledger.done("client add partner");
    ledger.write(
        "rulebook.toml",
        "edition = 2\n[spaces.tickets]\nowner = 'alice'\nkey = '{number}'\n\
         fields.number = { type = 'integer', default = 'next' }\nfields.text = 'text'",
    );
    ledger.done("rulebook propose rulebook.toml");
    let import = "import rows.csv --with alice/partner --prefix tickets/";

    ledger.write("rows.csv", "text\nleak\n");
    let id = ledger.done(import);
    let output = ledger.place.run(&Ledger::words(import));
    let said = err(&output);
    assert!(!output.status.success(), "{said}");
    assert!(said.contains(id.trim()), "{said}");

    ledger.write("rows.csv", "text\nnoise\n");
    assert_ne!(ledger.done(import), id);

    // Equal rows are separate records, and no choice for existing keys recognises them later.
    let options = "rows.csv --prefix tickets/";
    ledger.write("rows.csv", "text\nsmell\nsmell\n");
    assert_eq!(ledger.import(options), [2, 0, 0, 0]);
    for existing in ["stop", "keep", "update", "replace"] {
        let line = format!("import {options} --existing {existing}");
        ledger.fails(&line, 1, "row_conflict: line 2*line 3*--imported-after");
    }
    let resumed = format!("{options} --imported-after 2000-01-01");
    assert_eq!(ledger.import(&resumed), [0, 0, 2, 0]);

    // The answer that the rows are new can be repeated too.
    let said = err(&ledger
        .place
        .run(&Ledger::words(&format!("import {options}"))));
    let answers = said.split("--imported-after ").skip(1);
    let mut answers = answers.filter_map(|rest| rest.split_whitespace().next());
    let now = answers.find(|word| word.ends_with('Z')).expect(&said);
    let further = format!("{options} --imported-after {now}");
    assert_eq!(ledger.import(&further), [2, 0, 0, 0]);
    assert_eq!(ledger.import(&further), [0, 0, 2, 0]);

    ledger.done("client add clerk --writes all");
    let other = format!("import {resumed} --key clerk --dir ledger");
    let said = err(&ledger.place.run(&Vec::from_iter(other.split(' '))));
    assert_messages(&said, 1, "row_conflict: line 2*state its number");

    // An added row cannot be one of the exported records, even if it comes before them.
    let export = ledger.done("list tickets/ -o csv --fields");
    let mut lines = Vec::from_iter(export.lines());
    let added = ",".repeat(lines[0].matches(',').count()) + "smell";
    lines.insert(1, &added);
    ledger.write("export.csv", lines.join("\n"));
    assert_eq!(ledger.import("export.csv --prefix tickets/"), [1, 0, 4, 0]);
    let again = "import export.csv --prefix tickets/ --existing update";
    ledger.fails(again, 1, "row_conflict: line 2*--imported-after");

    // Two agreements and five records have numbers, so the second row states the next one.
    ledger.write("rows.csv", "number,text\n,dust\n8,rust\n");
    assert_eq!(ledger.import(options), [2, 0, 0, 0]);
    assert!(ledger.done("get tickets/9").contains("dust"));
}

#[test]
fn rows_are_proposed_together_or_not_at_all() {
    let ledger = Ledger::of("alice");
    ledger.done("client add partner");
    ledger.done("space create people/ --writers alice --forgettable");
    ledger.done("space create c/ --writers alice");
    let import = "import rows.csv --with alice/partner --prefix";
    let write = |count: u32| {
        let rows = (0..count).map(|number| format!("{number},Ada\n"));
        ledger.write("rows.csv", format!("key,name\n{}", String::from_iter(rows)));
    };

    write(129);
    ledger.fails(&format!("{import} c/"), 2, "too_large");
    write(3);
    ledger.fails(&format!("{import} people/"), 1, "invalid: forgettable");
    let id = ledger.done(&format!("{import} c/"));
    assert_eq!(ledger.done(&format!("{import} c/")), id);
    assert_eq!(ledger.versions("c/"), [] as [Value; 0]);

    let accept = format!("agreement accept {} --key partner --dir ledger", id.trim());
    ledger.place.done(&accept);
    assert_eq!(ledger.versions("c/"), [1, 1, 1]);
}
