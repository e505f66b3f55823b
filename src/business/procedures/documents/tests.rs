//! Tests the recording and fetching of documents.

use std::fs;
use std::path::Path;

use consortium_api::Wait;
use consortium_application::kv;
use consortium_client::entries::Entries;
use consortium_documents::Document;
use consortium_records::{Code, Mode};
use consortium_rulebook::Rulebook;

use super::get::{Fetch, Get, Lookup, Transfer};
use super::put::{Request, put};
use super::{Destination, Error, fields};
use crate::testing::{APPLICATION, Owner, PLAIN, SPACES, TestLedger};

const TEXT: &str = "Bob buys 40 chairs";

fn document(is_stored: bool) -> Document {
    let digits = "00".repeat(32);
    let mut value = serde_json::json!({"name": "a", "size": 1, "sha256": digits});
    if is_stored {
        value["id"] = digits[..32].into();
        value["secret"] = digits.into();
    }
    Document::from_json(value.to_string().as_bytes()).unwrap()
}

fn lookup<'a>(entries: &'a Entries, key: &str, proof: &'a Path) -> Lookup<'a> {
    Lookup {
        entries,
        key: key.to_owned().into(),
        field: None,
        at: None,
        proof: Some(proof),
    }
}

#[test]
fn bytes_are_fetched_if_they_were_stored_or_a_file_is_wanted() {
    for (is_stored, has_store, wants_file, wants_proof, want) in [
        (true, true, false, false, Fetch::Download),
        (true, true, true, true, Fetch::Download),
        (true, false, false, false, Fetch::Unchecked),
        (true, false, false, true, Fetch::Nothing),
        (false, true, true, false, Fetch::Download),
        (false, true, false, true, Fetch::Unstored),
        (false, false, false, false, Fetch::Nothing),
    ] {
        let transfer = Transfer {
            store: has_store.then_some("store"),
            out: wants_file.then_some(Path::new("out")),
        };
        assert_eq!(transfer.fetch_for(&document(is_stored), wants_proof), want);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_document_is_recorded_and_fetched_in_every_kind_of_space() {
    let members = TestLedger::start(APPLICATION, 1).await;
    let owner = Owner::with_spaces(&members, Mode::Once).await;
    let [path, store, out, proof] = ["in", "store", "out", "proof"].map(|name| members.path(name));
    fs::write(&path, TEXT).unwrap();

    for prefix in SPACES {
        let key = format!("{prefix}17");
        let request = Request {
            key: &key,
            path: &path,
            store: store.to_str(),
            parties: &[],
            lifetime_seconds: 0,
        };
        put(&owner.entries, request, &mut drop).await.unwrap();

        let rejected = put(&owner.entries, request, &mut drop).await.unwrap();
        assert_eq!(rejected.submitted.result.unwrap().code, Code::Fixed as u16);
        let removed = store.join(rejected.document.id().unwrap());
        assert!(!removed.join("00000000").exists(), "{prefix}");

        let lookup = lookup(&owner.entries, &key, &proof);
        let transfer = Transfer {
            store: store.to_str(),
            out: Some(&out),
        };
        let get = Get::of_entry(lookup, transfer, |_| {}).await;
        let found = get.unwrap().run(&mut drop).await.unwrap();

        assert_eq!(found.reveals_secret, prefix != PLAIN);
        assert_eq!(fs::read_to_string(&out).unwrap(), TEXT);
        fs::remove_file(&out).unwrap();
        fs::remove_file(&proof).expect("the proof was saved");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_proof_of_a_document_discloses_nothing_else_of_a_confidential_value() {
    let members = TestLedger::start(APPLICATION, 1).await;
    let entries = Owner::with_spaces(&members, Mode::Once).await.entries;
    let proof = members.path("proof");
    let text = String::from_utf8(document(false).to_json()).unwrap();

    for (name, value, has_more) in [
        ("field", format!(r#"{{"scan":{text}}}"#), false),
        ("record", format!(r#"{{"price":1,"scan":{text}}}"#), true),
        ("extended", text.replacen('{', r#"{"price":1,"#, 1), true),
    ] {
        for prefix in SPACES {
            let key = format!("{prefix}{name}");
            let put = kv::Operation::Put {
                key: key.as_bytes(),
                value: value.as_bytes(),
            };
            let put = put.to_bytes().unwrap().into();
            entries.submit(put, None, Wait::Durable).await.unwrap();

            let lookup = lookup(&entries, &key, &proof);
            let is_refused = match Get::of_entry(lookup, Transfer::default(), |_| {}).await {
                Ok(_) => false,
                Err(Error::WholeValueProof) => true,
                Err(error) => panic!("{key}: {error}"),
            };
            assert_eq!(
                is_refused,
                has_more && key.starts_with("_private/"),
                "{key}"
            );
        }
    }
}

#[test]
fn a_document_goes_into_a_field_or_a_line_and_leaves_the_other_text_as_it_is() {
    let record = br#"{"total":1.50,"big":1e999,"items":[{"n":1.0}, {"n":2}]}"#;
    let document = document(true);
    let filled = fields::with_document(record, "items.1.photo", &document).unwrap();
    assert_eq!(fields::choose(&filled, None).unwrap().path, "items.1.photo");

    let filled = fields::with_document(&filled, "scan", &document).unwrap();
    assert!(filled.starts_with(br#"{"total":1.50,"big":1e999,"items":[{"n":1.0},{"n":2,"photo":"#));
    assert!(fields::choose(&filled, Some("scan")).unwrap().document == document);
    let several = fields::choose(&filled, None).err().unwrap().to_string();
    assert_eq!(several, "the record has documents in items.1.photo, scan");

    for path in ["items.2.photo", "total.0.photo", "items.photo"] {
        assert_eq!(fields::with_document(record, path, &document), None);
    }
}

#[test]
fn pieces_lie_under_what_the_keys_of_their_records_have_in_common() {
    let text = "[spaces.packs]\nowner = ['bob', 'alice']\nfields = { log = 'document' }\n\
                [spaces.deals]\nowner = 'bob'\nreaders = []\nhide_keys = true\n\
                fields = { items = { lines = { log = 'document' } } }\n";
    let rulebook = Rulebook::parse(text).unwrap();

    for (keys, prefix) in [
        (&["packs/B1/7"][..], "alice/_documents/packs/B1/7/"),
        (&["packs/B17", "packs/B18"], "alice/_documents/packs/B1+/"),
        (
            &["packs/\u{e4}", "packs/\u{f6}"],
            "alice/_documents/packs//",
        ),
        (&["packs/a\0b"], "alice/_documents/packs/a/"),
        (&["_private/bob/deals/merger"], "bob/_documents/deals/"),
    ] {
        let space = rulebook.space_of(keys[0].as_bytes()).unwrap();
        let destination = Destination::of(space, keys).unwrap();
        let placeholder = destination.placeholder(&document(false));
        let expected = format!("{prefix}{}/", "0".repeat(32));
        assert_eq!(placeholder.at(), Some(expected.as_str()));
    }

    let overlapping = format!("{text}[spaces.bob]\nowner = 'bob'\n");
    let error = Rulebook::parse(&overlapping).unwrap_err().to_string();
    assert!(
        error.contains("'bob/_documents/deals/', which overlaps"),
        "{error}"
    );
}
