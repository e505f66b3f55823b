//! Stores, fetches, proves, agrees on and erases documents, at the members and in stores.

use std::fs;

use consortium::client::confidential::RecordFile;
use serde_json::Value;

use crate::client::liar::Liar;
use crate::forgetting::holding;
use crate::import::Ledger;
use crate::stores::Store;
use crate::support::{code, err, with_changed};

const TEXT: &str = "Bob buys 40 chairs";
/// The output of `printf 'Bob buys 40 chairs' | sha256sum`.
const DIGEST: &str = "a3b294c63dd361a1144ffb9d848ce22982ab732d3b2f069941fb6aa273decf82";

impl Ledger {
    fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.place.path(name)).ok()
    }

    /// Returns the exit code of `verify` for a file and the proof `p`, and its report.
    fn verify(&self, file: &str) -> (i32, Value) {
        let line = format!("verify --genesis ledger/genesis.json --proof p --file {file} -o json");
        let output = self.place.run(&line);
        let report = serde_json::from_slice(&output.stdout);
        let report = report.unwrap_or_else(|_| panic!("{}", err(&output)));
        (code(&output), report)
    }
}

#[test]
fn a_document_in_every_kind_of_space_is_fetched_proved_and_erased() {
    let ledger = Ledger::of("alice");
    ledger.write("contract.pdf", TEXT);
    ledger.write("forged.pdf", TEXT.replace("40", "41"));
    for (prefix, terms) in [
        ("plain/", "--once"),
        ("_private/alice/a/", "--readers alice --hide-keys"),
        ("_private/alice/b/", "--readers alice --forgettable"),
        ("people/", "--forgettable"),
    ] {
        ledger.done(&format!("space create {prefix} --writers alice {terms}"));
        let put = ledger.json(&format!("file put {prefix}17 contract.pdf --store files"));
        assert_eq!(put["sha256"], DIGEST);
        let get = format!("file get {prefix}17 --store files --out copy");
        assert_eq!(ledger.json(&format!("{get} --proof p")), put);
        assert_eq!(ledger.read("copy").as_deref(), Some(TEXT));
        let (exit, report) = ledger.verify("copy");
        assert_eq!(exit, 0, "{report}");
        assert!(
            report["file"]
                .as_str()
                .expect("a sentence")
                .contains(DIGEST)
        );
        assert_eq!(ledger.verify("forged.pdf").0, 4, "{prefix}");
        fs::remove_file(ledger.place.path("copy")).expect("it exists");
        if terms.contains("--forgettable") {
            ledger.done(&format!("forget {prefix}17"));
            ledger.place.until("the erasure", || {
                holding(
                    &ledger.place.path("ledger/alice/data/forgettable"),
                    b"contract.pdf",
                )
                .is_empty()
                .then_some(())
            });
            ledger.fails(&get, 1, "forgotten");
        }
    }
    assert!(holding(&ledger.place.path("files"), b"chairs").is_empty());

    // The advice for a wrong document concerns that file, although --dir names a member.
    let line =
        "verify --genesis ledger/genesis.json --dir ledger/alice --proof p --file forged.pdf";
    let said = err(&ledger.place.run(line));
    assert!(said.contains("next: do not rely on this file"), "{said}");

    for proof in [
        "files/../copy",
        "ledger/genesis.json",
        "ledger/alice/identity.key",
    ] {
        let before = ledger.read(proof);
        let get = format!("file get plain/17 --store files --out copy --proof {proof}");
        ledger.fails(&get, 2, "would_overwrite");
        assert_eq!(ledger.read(proof), before, "{proof}");
    }

    // The last proof carries a forgettable value, which must not be replaceable.
    let proof = ledger.read("p").expect("a proof");
    let [name, other] = ["contract", "contrabt"].map(hex::encode);
    ledger.write("p", proof.replacen(&name, &other, 1));
    let (exit, report) = ledger.verify("contract.pdf");
    assert_eq!(exit, 4);
    assert!(
        report["faults"].to_string().contains("attachment"),
        "{report}"
    );

    ledger.fails("file put plain/17 forged.pdf --store files", 1, "fixed");
}

#[test]
fn a_party_signs_only_after_it_has_the_proposed_bytes() {
    let ledger = Ledger::of("alice,bob");
    ledger.write("contract.pdf", TEXT);
    ledger.write("forged.pdf", "Bob buys 41 chairs");
    let prefix = "_private/alice/deals/";
    ledger.done(&format!(
        "space create {prefix} --writers alice --readers alice,bob --forgettable"
    ));
    let id = ledger.done(&format!(
        "file put {prefix}17 contract.pdf --store files --with bob"
    ));
    let id = id.trim();
    let draft = ledger.json(&format!(
        "file get --agreement {id} --store files --out draft --as bob"
    ));
    assert_eq!(ledger.read("draft").as_deref(), Some(TEXT));

    let accept = format!("agreement accept {id} --as bob");
    ledger.fails(&accept, 2, "needs_store");
    let save = format!("{accept} --store files --save signed");
    let piece = format!("files/{}/00000000", draft["id"].as_str().expect("an id"));
    let (piece, aside) = (ledger.place.path(&piece), ledger.place.path("aside"));
    with_changed(
        &piece,
        |it| it[0] ^= 1,
        || ledger.fails(&save, 4, "document_damaged: 00000000 has been changed"),
    );
    with_changed(
        &piece,
        |it| it.push(0),
        || ledger.fails(&save, 4, "document_damaged: 00000000 has been changed"),
    );
    fs::rename(&piece, &aside).expect("it exists");
    ledger.fails(&save, 4, "document_damaged: 00000000 is missing");
    fs::rename(&aside, &piece).expect("it exists");
    ledger.fails(
        &format!("{accept} --file forged.pdf"),
        4,
        "document_not_proposed",
    );
    let files = fs::read_dir(ledger.place.path(""))
        .expect("a directory")
        .flatten();
    let mut names = files.map(|it| it.file_name().to_string_lossy().into_owned());
    assert_eq!(
        names.find(|it| it == "signed" || it.starts_with(".tmp")),
        None
    );
    assert_eq!(
        ledger.json(&format!("agreement show {id}"))["state"],
        "open"
    );

    assert_eq!(ledger.json(&save)["state"], "executed");
    assert_eq!(ledger.read("signed").as_deref(), Some(TEXT));
    ledger.done(&format!("file get {prefix}17 --proof p --as bob"));
    assert_eq!(ledger.verify("signed").0, 0);
}

#[test]
fn a_notarised_file_can_be_proved_but_not_fetched() {
    let ledger = Ledger::of("alice");
    ledger.write("contract.pdf", TEXT);
    assert_eq!(ledger.json("file put 17 contract.pdf")["id"], Value::Null);
    ledger.done("file get 17 --proof p");
    assert_eq!(ledger.verify("contract.pdf").0, 0);
    ledger.fails("file get 17 --store . --out copy", 1, "document_not_stored");
    assert_eq!(ledger.read("copy"), None);

    // A transaction that was recorded but rejected proves no document.
    ledger.write("value", ledger.done("get 17"));
    let rejected = "submit cas --absent 17 --value-file value --proof p";
    ledger.fails(rejected, 1, "mismatch");
    assert_eq!(ledger.verify("contract.pdf").0, 4);
    ledger.done("submit put 18 --value-file value --proof p");
    assert_eq!(ledger.verify("contract.pdf").0, 0);
}

#[test]
fn a_document_of_several_pieces_comes_back_from_object_stores() {
    let ledger = Ledger::of("alice");
    let file = "0123456789".repeat(420_000);
    ledger.write("scan", &file);
    let azure = consortium_testing::tiered(false, true).then(Store::azure);
    for store in [Store::s3(), azure.flatten()].into_iter().flatten() {
        for line in ["file put 17 scan", "file get 17 --out copy"] {
            let line = format!("{line} --store {} --dir ledger", store.url);
            let mut command = ledger.place.program(&line);
            let output = command
                .envs(store.settings.clone())
                .output()
                .expect("it runs");
            assert_eq!(code(&output), 0, "{}", err(&output));
        }
        assert!(ledger.read("copy").as_ref() == Some(&file));
        fs::remove_file(ledger.place.path("copy")).expect("it exists");
    }
}

const RULEBOOK: &str = "\
edition = 2
[spaces.packs]
owner = 'alice'
writers = ['alice', 'bob']
rules = { 'a log is not a program' = '!has(new.log) || !new.log.name.endsWith(\".exe\")' }

[spaces.packs.fields]
holder = 'member'
log = { type = 'document', optional = true, erasable = true }
checks = { lines = { photo = { type = 'document', erasable = true } }, optional = true }

[spaces.staff]
owner = 'alice'
readers = ['bob']
hide_keys = true
forgettable = true
fields = { cv = 'document' }
";

/// Adopts `rulebook`, and writes the file `log`, which has three pieces. Also returns its text.
fn with_rulebook(names: &str, rulebook: &str) -> (Ledger, String) {
    let ledger = Ledger::of(names);
    ledger.write("rulebook.toml", rulebook);
    for name in names.split(',') {
        ledger.done(&format!("rulebook propose rulebook.toml --as {name}"));
    }

    let log = "4.5 degrees\n".repeat(25_000);
    ledger.write("log", &log);
    (ledger, log)
}

#[test]
fn a_file_is_recorded_in_a_forgettable_space_that_requires_its_fields() {
    let rulebook = "edition = 2\n[spaces.scans]\nowner = 'alice'\nforgettable = true\n\
                    fields = { name = 'text', size = 'integer', sha256 = 'text' }\n";
    let (ledger, log) = with_rulebook("alice", rulebook);

    ledger.done("file put scans/1 log");
    assert_eq!(ledger.json("file get scans/1")["size"], log.len());
}

impl Ledger {
    /// Checks that `file get` with these `options` saves `text`, and returns what it prints.
    fn gives(&self, options: &str, text: &str) -> Value {
        let found = self.json(&format!("file get {options} --out copy"));
        assert!(self.read("copy").as_deref() == Some(text), "{options}");
        fs::remove_file(self.place.path("copy")).expect("it exists");
        found
    }

    fn piece_count(&self, space: &str) -> usize {
        let listing = self.json(&format!("list alice/_documents/{space} --partial"));
        listing["entries"].as_array().expect("entries").len()
    }

    /// Returns all that a successful command says on standard error.
    fn notes(&self, line: &str) -> String {
        let line = format!("{line} --dir ledger");
        let output = self.place.run(&line);
        assert_eq!(code(&output), 0, "{line}: {}", err(&output));
        err(&output)
    }
}

#[test]
#[ignore = "long: a variation of documents in agreements"]
fn one_agreement_hands_over_packs_with_a_log_that_the_members_store() {
    let (ledger, log) = with_rulebook("alice,bob", RULEBOOK);
    for key in ["B1/1", "B1/2"] {
        ledger.done(&format!(r#"submit put packs/{key} {{"holder":"bob"}}"#));
    }

    // Nothing is uploaded for a write that cannot pass.
    ledger.write("log.exe", TEXT);
    let propose = "agreement propose --as bob --with alice set --under packs/B1/ holder=alice";
    ledger.fails(
        &format!("{propose} --attach log=log.exe"),
        1,
        "trial_failed: not a program",
    );
    ledger.fails(
        "submit set packs/B1/1 --attach log=log.exe",
        1,
        "rule: not a program",
    );
    ledger.fails(
        "submit set packs/B1/1 --attach holder=log",
        2,
        "cannot_attach: no such field",
    );
    ledger.done("submit set packs/B1/1 --attach log=log --dry-run");
    let large = fs::File::create(ledger.place.path("large")).expect("a new file");
    large.set_len((256 << 20) + 1).expect("a sparse file");
    ledger.fails(
        "submit set packs/B1/1 --attach log=large",
        2,
        "too_large: 256 MiB*--store",
    );
    assert_eq!(ledger.piece_count("packs/"), 0);

    let id = ledger.done(&format!("{propose} --attach log=log"));
    let id = id.trim();
    let draft = ledger.gives(&format!("--agreement {id}"), &log);
    assert_eq!(ledger.piece_count("packs/B1/"), 3);
    ledger.done(&format!("agreement accept {id} --save signed"));
    assert!(ledger.read("signed") == Some(log.clone()));
    assert_eq!(
        ledger.gives("packs/B1/2 --proof p", &log)["at"],
        draft["at"]
    );
    assert_eq!(ledger.verify("log").0, 0);
    assert_eq!(ledger.verify("log.exe").0, 4);
    ledger.done(&format!("agreement show {id} --proof p"));
    assert_eq!(ledger.verify("log").0, 0);
    assert!(holding(&ledger.place.path("ledger"), b"degrees").is_empty());

    // The pieces of a shared document are erased only by their prefix, and only by the owner.
    let at = draft["at"].as_str().expect("a prefix");
    let erase = format!("file erase --pieces {at}");
    ledger.fails("file erase packs/B1/1", 1, "pieces_shared");
    ledger.fails(
        "file erase --pieces alice/_documents/packs/",
        2,
        "invalid_value: not the prefix",
    );
    ledger.fails(&format!("{erase} --as bob"), 1, "denied: not its owner");
    assert_eq!(ledger.json(&erase)["erased_pieces"], 3);
    assert_eq!(ledger.json(&erase)["erased_pieces"], 0);
    ledger.fails("file get packs/B1/1", 1, "forgotten");

    // A party refuses a new document that is missing or misplaced, but not an old one.
    let record = ledger.done("get packs/B1/1");
    let line = r#"{"holder":"bob","checks":[{"photo":"#;
    let in_line = record.replace(r#"{"holder":"alice","log":"#, line);
    let in_line = format!("{}]}}", in_line.trim());
    let elsewhere = record.replace("alice/_documents/", "bob/_documents/");
    let misspelt = record.replace(at, "bob/");
    for (key, value, refusal) in [
        ("B2/1", &record, Some("forgotten")),
        ("B2/1", &in_line, Some("forgotten")),
        (
            "B2/1",
            &elsewhere,
            Some("invalid_document: outside the space"),
        ),
        (
            "B2/1",
            &misspelt,
            Some("invalid_document: not a valid document"),
        ),
        ("B1/1", &record, None),
    ] {
        let put = format!("put packs/{key} {}", value.trim());
        let id = ledger.done(&format!("agreement propose --as bob --with alice {put}"));
        let accept = format!("agreement accept {} --as alice", id.trim());
        match refusal {
            Some(refusal) => drop(ledger.fails(&accept, 1, refusal)),
            None => assert!(ledger.notes(&accept).contains("cannot be fetched")),
        }
    }
}

#[test]
fn documents_are_in_the_rulebook_in_quotas_in_archives_in_books_and_in_a_successor() {
    let rulebook = RULEBOOK.replace(", 'bob'", "").replace("'bob'", "");
    let (ledger, log) = with_rulebook("alice", &rulebook);
    let place = &ledger.place;
    let stored_bytes = || {
        let usage = place.json("quota --dir ledger");
        let mut resources = usage["resources"].as_array().expect("a list").iter();
        let stored = resources.find(|row| row["resource"] == "stored_bytes");
        stored
            .and_then(|row| row["used"].as_u64())
            .expect("a count")
    };
    let before = stored_bytes();

    let put = r#"submit put packs/2026/1 {"holder":"alice","checks":[{}]} --id first"#;
    let put = format!("{put} --attach log=log --attach checks.0.photo=rulebook.toml");
    ledger.done(&put);
    ledger.fails(&put, 1, "id_in_use");
    assert!(stored_bytes() >= before + log.len() as u64);
    ledger.fails(
        "file get packs/2026/1",
        2,
        "ambiguous: checks.0.photo, log*--field",
    );
    ledger.gives("packs/2026/1 --field checks.0.photo", &rulebook);

    ledger.write("empty", "");
    ledger.done(r#"submit put packs/2027/1 {"holder":"alice"} --attach log=empty"#);
    ledger.gives("packs/2027/1", "");
    ledger.done("submit set packs/2027/1 --attach log=log --store files");
    ledger.fails(
        "file get packs/2027/1 --out copy",
        2,
        "needs_store: --store",
    );
    ledger.gives("packs/2027/1 --store files", &log);
    ledger.done("submit set packs/2027/1 --attach log=log --proof p");
    assert_eq!(ledger.verify("log").0, 0);

    // The companion is part of the rulebook, although the text does not name it.
    let unsigned = |line: &str| {
        let words = line.split(' ').chain(["--dir", "ledger"]);
        place.done(&Vec::from_iter(words))
    };
    assert_eq!(unsigned("rulebook export").trim(), rulebook.trim());
    let pieces = ledger.json("list alice/_documents/packs/2027/ --partial");
    let piece = pieces["entries"][0]["key"].as_str().expect("a key");
    let governed = unsigned(&format!("rulebook prove {piece} --proof p"));
    assert!(
        governed.contains("declares for the documents of packs"),
        "{governed}"
    );
    ledger.write("wider.toml", rulebook.replace("['alice']", "['everybody']"));
    let plan = unsigned("rulebook plan wider.toml");
    assert!(
        plan.contains("Change the space for the documents of packs"),
        "{plan}"
    );

    // Documents are never closed before their records, even if those lie just above the prefix.
    let early = "space close alice/_documents/packs/2027/1/ --archive books";
    ledger.fails(early, 1, "not_closed: packs/2027/1/ is not closed");
    let below = "space close packs/2027/1/ --archive books --force --as alice";
    let notes = ledger.notes(below);
    assert!(notes.contains("packs/2027/1, which stays open"), "{notes}");
    ledger.fails(early, 1, "not_closed: packs/2027/1 is not closed");
    ledger.gives("packs/2027/1", &log);

    let close = "space close packs/2026/ --archive books --as alice";
    let effects = ledger.json(&format!("{close} --dry-run"));
    assert!(effects["documents"]["effect"].is_object(), "{effects}");
    let closed = ledger.json(close);
    assert_eq!(closed["phase"], "closed");
    assert_eq!(closed["documents"]["phase"], "closed");
    ledger.gives("packs/2026/1 --field log --archive books --proof p", &log);
    assert_eq!(ledger.verify("log").0, 0);

    place.forget_archives();
    let erase = "file erase packs/2026/1 --field log";
    ledger.fails(erase, 1, "closed: closed*--archive");
    let erased = ledger.json(&format!("{erase} --archive books"));
    assert_eq!(erased["erased_pieces"], 3);

    place.done("archive books --dir ledger/alice");
    ledger.gives("packs/2027/1 --archive books", &log);
    let restore = "restore --genesis ledger/genesis.json --archive books --dir new";
    place.done(restore);
    let _successor = place.start("new");
    let get = Vec::from_iter("file get packs/2027/1 --out copy --dir new".split(' '));
    place.until("the document", || {
        (code(&place.run(&get)) == 0).then_some(())
    });
    assert!(ledger.read("copy") == Some(log));
}

#[test]
fn forgetting_a_record_erases_its_own_documents_and_no_others() {
    let (ledger, log) = with_rulebook("alice,bob", RULEBOOK);
    let staff = "_private/alice/staff/";
    ledger.done(&format!("submit put {staff}lovelace {{}} --attach cv=log"));
    let first = ledger.gives(&format!("{staff}lovelace --as bob"), &log);
    assert!(!first["at"].to_string().contains("lovelace"));

    let mistyped = format!("submit set {staff}lovelace cv=none");
    ledger.fails(&mistyped, 1, "invalid_record: nothing was sent: cv must be");

    let copied = ledger.done(&format!("get {staff}lovelace"));
    ledger.done(&format!("submit put {staff}copy {}", copied.trim()));
    let notes = ledger.notes(&format!("forget {staff}copy --as alice"));
    assert!(notes.contains("other records may share"), "{notes}");
    assert!(!notes.contains("--pieces"), "{notes}");
    ledger.gives(&format!("{staff}lovelace"), &log);

    ledger.done(&format!("submit set {staff}lovelace --attach cv=log"));
    assert_eq!(ledger.piece_count("staff/"), 6);
    ledger.done(&format!("forget {staff}lovelace"));
    for member in ["alice", "bob"] {
        let values = ledger
            .place
            .path(&format!("ledger/{member}/data/forgettable"));
        let is_erased = || holding(&values, b"_documents/").is_empty().then_some(());
        ledger.place.until("the erasure", is_erased);
    }
}

#[test]
#[ignore = "long: combines documents with private fields, erasures and closings"]
fn only_the_parties_can_read_a_document_in_a_private_field() {
    let rulebook = "\
edition = 2
[spaces.invoices]
owner = 'alice'
writers = ['alice', 'bob', 'carol']

[spaces.invoices.fields]
seller = 'member'
buyer = 'member'
log = { type = 'document', optional = true, erasable = true }
scan = { type = 'document', readers = ['seller', 'buyer'], erasable = true }
";
    let (ledger, log) = with_rulebook("alice,bob,carol", rulebook);
    ledger.write("overdue.pdf", &log);
    let put = r#"put invoices/1 {"seller":"bob","buyer":"alice"} --attach scan=overdue.pdf"#;
    let id = ledger.done(&format!("agreement propose --as bob --with alice {put}"));
    ledger.done(&format!("agreement accept {} --save signed", id.trim()));
    assert!(ledger.read("signed") == Some(log.clone()));

    let found = ledger.gives("invoices/1 --as bob", &log);
    ledger.fails(
        "file get invoices/1 --field scan --as carol",
        1,
        "field_hidden",
    );
    ledger.fails(
        "file get invoices/1 --proof p",
        2,
        "needs_disclosure: disclose",
    );
    ledger.done("disclose invoices/1 --fields scan --proof p");
    assert_eq!(ledger.verify("signed").0, 0);
    let digest = found["sha256"].as_str().expect("a digest");
    for secret in ["overdue", "degrees", digest] {
        let files = holding(&ledger.place.path("ledger"), secret.as_bytes());
        assert!(files.is_empty(), "{secret}: {files:?}");
    }

    let notes = ledger.notes("space close invoices/ --dry-run --as alice");
    assert!(notes.contains("erasable fields stay"), "{notes}");
    assert!(!notes.contains("_fields"), "{notes}");

    // A party can erase the key, but only the owner can erase the pieces.
    let parties = "--if seller=bob --if buyer=alice";
    ledger.done(&format!(
        "submit set invoices/1 {parties} --attach scan=log --as bob"
    ));
    let notes = ledger.notes("forget invoices/1 --as bob");
    assert_eq!(notes.matches("file erase --pieces").count(), 2, "{notes}");
    ledger.fails("file get invoices/1 --field scan", 1, "forgotten");
    ledger.fails("file get invoices/1", 1, "forgotten");
    let at = found["at"].as_str().expect("a prefix");

    // A repetition names both uploads, and leaves their pieces.
    let notes = ledger.notes("forget invoices/1 --as alice");
    assert_eq!(notes.matches("may have left").count(), 2, "{notes}");
    assert!(notes.contains(at), "{notes}");
    let erased = ledger.json(&format!("file erase --pieces {at}"));
    assert_eq!(erased["erased_pieces"], 3);

    // The proof of a public document has no private field.
    let put = r#"put invoices/2 {"seller":"bob","buyer":"alice"}"#;
    ledger.done(&format!(
        "submit {put} --attach scan=overdue.pdf --attach log=log"
    ));
    ledger.done("file get invoices/2 --field log --proof p");
    let proof = ledger.read("p").expect("a proof");
    assert!(!RecordFile::is_named_in(&proof));
    assert!(!proof.contains(&hex::encode("overdue")));
    assert_eq!(ledger.verify("log").0, 0);

    // The erasure of a closed record finds its documents and other companies' versions too.
    for seller in ["bob", "carol"] {
        let put = format!(r#"put invoices/old/2 {{"seller":"{seller}","buyer":"alice"}}"#);
        ledger.done(&format!("submit {put} --attach scan=log --as alice"));
    }
    ledger.done("space close invoices/old/ --archive books --as alice");
    let forget = Vec::from_iter("forget invoices/old/2 --as carol --dir ledger".split(' '));
    let output = ledger.place.run(&forget);
    let notes = err(&output);
    assert_eq!(code(&output), 1, "{notes}");
    assert!(notes.contains("erasure_incomplete"), "{notes}");
    assert!(notes.contains("only alice, bob can erase"), "{notes}");
    assert!(notes.contains("ask alice, bob to run this"), "{notes}");
    assert_eq!(notes.matches("file erase --pieces").count(), 1, "{notes}");

    an_interrupted_write_is_finished_by_repeating_it(&ledger, &log);
}

fn an_interrupted_write_is_finished_by_repeating_it(ledger: &Ledger, log: &str) {
    let place = &ledger.place;
    let succeeds = |line: &str| {
        let line = format!("{line} --dir ledger");
        (code(&place.run(&line)) == 0).then_some(())
    };
    let put = r#"submit put invoices/3 {"seller":"alice","buyer":"bob"} --id third"#;
    let put = format!("{put} --attach scan=log --store files --as alice");

    // The first attempt stores the document, but cannot upload the erasable field.
    let member = place.url("ledger/alice");
    let losing = Liar::asking(&member, "/v1/forgettable", "/v1/unknown");
    let first = format!(
        "{put} --dir ledger --genesis ledger/genesis.json --api {} --no-discovery",
        losing.url()
    );
    assert_ne!(code(&place.run(&first)), 0);
    assert_eq!(succeeds("get invoices/3"), None);

    ledger.done(&put);
    let get = "file get invoices/3 --store files --out resumed --as bob";
    place.until("the document", || succeeds(get));
    assert!(ledger.read("resumed").as_deref() == Some(log));
    let history = ledger.json("history invoices/3 --partial");
    assert_eq!(history["entries"].as_array().map(Vec::len), Some(1));
}

#[test]
#[ignore = "long: uploads, downloads and erases 100 MiB"]
fn a_document_of_100_mib_comes_back_from_the_members() {
    let (ledger, _) = with_rulebook("alice,bob", RULEBOOK);
    let file = "0123456789".repeat(10 << 20);
    ledger.write("scan", &file);
    ledger.done(r#"submit put packs/1 {"holder":"bob"} --attach log=scan --as bob"#);
    ledger.gives("packs/1", &file);
    assert_eq!(ledger.json("file erase packs/1")["erased_pieces"], 801);
}
