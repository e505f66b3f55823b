//! Stores documents in memory, and damages them there.

use std::collections::BTreeMap;

use super::*;

type Memory = BTreeMap<String, Vec<u8>>;

impl Store for Memory {
    type Error = !;

    fn put(&mut self, name: &str, bytes: Vec<u8>) -> Result<(), !> {
        assert!(self.insert(name.into(), bytes).is_none());
        Ok(())
    }

    fn get(&mut self, name: &str, _: usize) -> Result<Option<Vec<u8>>, !> {
        Ok(BTreeMap::get(self, name).cloned())
    }
}

fn download(document: &Document, store: &mut Memory) -> Result<Vec<u8>, String> {
    let mut file = Vec::new();
    let result = document.download(store, &mut file);
    result.map(|()| file).map_err(|error| error.to_string())
}

/// The expected pieces were computed with Python's `cryptography`.
#[test]
fn the_reference_has_the_value_and_the_pieces_that_are_written() {
    let reference = include_str!("../../../docs/reference/documents.md");
    let id = Hex(std::array::from_fn(|index| 0xa0 + index as u8));
    let secret = Hex(std::array::from_fn(|index| index as u8));
    let upload = |file: &[u8], index: u64| {
        let mut store = Memory::new();
        let document = Document::upload_with("abc.txt", file, &mut store, id, secret);
        let name = format!("a0a1a2a3a4a5a6a7a8a9aaabacadaeaf/0000000{index}");
        (document.expect("room"), hex::encode(&store[&name]))
    };
    let (document, first) = upload(b"abc", 0);
    let (_, second) = upload(&[&vec![0; PIECE_BYTES], &b"abc"[..]].concat(), 1);
    assert_eq!(first, "6fded68adeb92729480df6d5d30b0b3aded5ac");
    assert_eq!(second, "74b4dcf83048ea7f2c93418e79b9e78d0aa449");
    for text in [
        first,
        second,
        String::from_utf8(document.to_json()).expect("JSON"),
    ] {
        assert!(reference.contains(&text), "{text}");
    }
}

#[test]
fn a_file_of_any_size_comes_back() {
    for (size, pieces) in [(0, 0), (1, 1), (PIECE_BYTES, 1), (PIECE_BYTES + 1, 2)] {
        let (file, mut store) = (vec![7; size], Memory::new());
        let uploaded = Document::upload("a", &file[..], &mut store).expect("room");
        let document = Document::from_json(&uploaded.to_json()).expect("a document");
        assert_eq!(store.len(), pieces);
        assert!(download(&document, &mut store) == Ok(file.clone()));
        let described = Document::describe("b", &file[..]).expect("readable");
        assert!(described.has_content_of(&document) && described.id().is_none());
    }
}

#[test]
fn every_change_to_the_pieces_or_the_value_is_noticed() {
    let mut store = Memory::new();
    let document = Document::upload("a", &vec![7; 2 * PIECE_BYTES][..], &mut store).expect("room");
    let names = Vec::from_iter(store.keys().cloned());
    let (first, second) = (&store[&names[0]], &store[&names[1]]);
    let mut flipped = second.clone();
    flipped[9] ^= 1;
    for (piece, why) in [
        (None, "is missing"),
        (Some(flipped), "has been changed"),
        (Some(first.clone()), "has been changed"),
        (Some(Vec::new()), "has been changed"),
    ] {
        let mut damaged = Memory::from([(names[0].clone(), first.clone())]);
        damaged.extend(piece.map(|piece| (names[1].clone(), piece)));
        let error = download(&document, &mut damaged).expect_err(why);
        assert!(error.contains(&format!("{} {why}", names[1])), "{error}");
    }
    let shorter = Document {
        size: PIECE_BYTES as u64,
        ..document
    };
    let error = download(&shorter, &mut store).expect_err("another digest");
    assert!(error.contains("does not have the digest"), "{error}");
}

#[test]
fn only_an_unambiguous_value_is_a_document() {
    let digest = "ab".repeat(32);
    for (value, is_document) in [
        (r#"{"name":"a","size":1,"sha256":"D","pages":3}"#, true),
        (r#"{"name":"a","size":1,"sha256":"D","sha256":"D"}"#, false),
        (r#"{"name":"a","size":1099511627777,"sha256":"D"}"#, false),
        (
            r#"{"name":"a","size":1,"sha256":"D","id":"../../etc"}"#,
            false,
        ),
        (r#"["a",1,"D",null,null]"#, false),
    ] {
        let parsed = Document::from_json(value.replace('D', &digest).as_bytes());
        assert_eq!(parsed.is_some(), is_document, "{value}");
    }
}

/// The expected key and id were computed with Python's `hmac`.
#[test]
fn the_reference_has_the_keys_of_the_pieces_at_the_members() {
    let reference = include_str!("../../../docs/reference/documents.md");
    let id = Hex(std::array::from_fn(|index| 0xa0 + index as u8));
    let secret = Hex(std::array::from_fn(|index| index as u8));
    let mut sealer = Sealer::with("alice/_documents/invoices/17/", id, secret);

    let (key, value) = sealer.seal(b"abc".to_vec());
    assert!(key.ends_with("aeaf/6122ade9689dc978f6136bcf8dc5d16a"));
    assert!(reference.contains(&key));
    assert_eq!(hex::encode(value), "6fded68adeb92729480df6d5d30b0b3aded5ac");

    let own_id = "71af84cc5cbb8c6358390a68d98c1607";
    let value = String::from_utf8(sealer.finish("abc.txt").to_json()).expect("JSON");
    let own = value.replace(&hex::encode(id.0), own_id);
    let own = Document::from_json(own.as_bytes()).expect("a document");
    assert!(own.was_uploaded_for(b"invoices/17"));
    assert!(!own.was_uploaded_for(b"invoices/18"));
    assert!(reference.contains(own_id));
}

#[test]
fn the_end_of_a_file_at_the_members_is_released_only_with_its_digest() {
    let mut sealer = Sealer::new("a/", None).expect("randomness");
    let (first_key, first) = sealer.seal(vec![1; LEDGER_PIECE_BYTES]);
    let (last_key, last) = sealer.seal(vec![2; 3]);
    let document = sealer.finish("file");
    assert_eq!(first.len(), 128 << 10);
    assert_eq!(document.piece_keys(), [first_key, last_key]);

    let open = |document: &Document, pieces: [&Vec<u8>; 2]| {
        let mut opener = Opener::new(document)?;
        opener.open(pieces[0].clone())?;
        opener.open(pieces[1].clone())
    };
    assert_eq!(open(&document, [&first, &last]), Ok(vec![2; 3]));
    assert_eq!(open(&document, [&last, &first]), Err(Flaw::Undecryptable));

    for (size, flaw) in [
        (document.size, Flaw::Mismatch),
        (0, Flaw::Mismatch),
        (document.size - 1, Flaw::Undecryptable),
    ] {
        let mut forged = document.clone();
        forged.size = size;
        forged.sha256.0[0] ^= 1;
        assert_eq!(open(&forged, [&first, &last]), Err(flaw), "{size}");
    }
}

#[test]
fn an_applications_own_field_at_is_ignored() {
    let digits = "00".repeat(32);
    let id = &digits[..32];
    for (at, size, is_prefix) in [
        (serde_json::json!(format!("a/{id}/")), 1, true),
        (
            format!("a/{id}/").into(),
            LEDGER_DOCUMENT_BYTES_MAX + 1,
            false,
        ),
        ("2027-01-31".into(), 1, false),
        (17.into(), 1, false),
    ] {
        let value = serde_json::json!({
            "name": "a", "size": size, "sha256": digits, "id": id, "secret": digits, "at": at,
        });
        let document = Document::from_json(value.to_string().as_bytes()).expect("a document");
        assert_eq!(document.at().is_some(), is_prefix, "{at}");
    }
}
