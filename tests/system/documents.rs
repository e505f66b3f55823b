//! Stores, fetches, proves, agrees on and erases documents, in a directory and in object stores.

use std::fs;

use serde_json::Value;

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
        let output = self.place.run(&Vec::from_iter(line.split(' ')));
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
    let said = err(&ledger.place.run(&Vec::from_iter(line.split(' '))));
    assert!(said.contains("next: do not rely on this file"), "{said}");

    for proof in [
        "files/../copy",
        "ledger/genesis.json",
        "ledger/alice/identity.key",
    ] {
        let before = ledger.read(proof);
        let get = format!("file get plain/17 --store files --out copy --proof {proof}");
        ledger.fails(&get, 2, "would overwrite");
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

    let stored = || {
        fs::read_dir(ledger.place.path("files"))
            .expect("a store")
            .flatten()
    };
    let pieces = || {
        stored()
            .filter(|it| it.path().join("00000000").exists())
            .count()
    };
    ledger.fails("file put plain/17 forged.pdf --store files", 1, "fixed");
    assert_eq!(pieces(), 4, "the rejected document must leave no piece");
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
    let save = format!("{accept} --store files --save signed");
    let piece = format!("files/{}/00000000", draft["id"].as_str().expect("an id"));
    let (piece, aside) = (ledger.place.path(&piece), ledger.place.path("aside"));
    with_changed(
        &piece,
        |it| it[0] ^= 1,
        || ledger.fails(&save, 4, "00000000 has been changed"),
    );
    with_changed(
        &piece,
        |it| it.push(0),
        || ledger.fails(&save, 4, "00000000 has been changed"),
    );
    fs::rename(&piece, &aside).expect("it exists");
    ledger.fails(&save, 4, "00000000 is missing");
    fs::rename(&aside, &piece).expect("it exists");
    ledger.fails(
        &format!("{accept} --file forged.pdf"),
        4,
        "not the proposed document",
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
    ledger.fails("file get 17 --store . --out copy", 1, "only the digest");
    assert_eq!(ledger.read("copy"), None);

    // A transaction that was recorded but rejected proves no document.
    ledger.write("value", ledger.done("get 17"));
    let rejected = "submit cas --absent 17 --value-file value --proof p";
    ledger.fails(rejected, 1, "changed nothing");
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
            let mut command = ledger.place.program(&Vec::from_iter(line.split(' ')));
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
