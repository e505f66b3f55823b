//! The file from which a desk resumes its copy after a restart.
//!
//! It is only a cache, so a file that does not open is ignored. It is separate from the desk's
//! other state, which must not wait for its large writes or be lost with it. The [`Store`] encrypts
//! it as one value.
//!
//! Invariants:
//! - The file has no value that can be erased, and no hidden name that is erased with one.
//!   Tested by `only_rows_that_no_erasure_can_change_are_saved`.
//! - It opens only whole, and only with the key, the ledger and the release that have written it.
//!   Tested by `a_damaged_or_foreign_file_does_not_open`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_client::entries::{Hidden, HiddenField};
use consortium_crypto::Digest;
use consortium_sheets::Json;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::copy::LocalCopy;
use super::row::{Body, Row};
use super::table::{KeyRange, Table};
use crate::spaces::{ActiveRulebook, text_of};
use crate::store::Store;

/// The store needs a lifetime. A file that is older merely causes one slow start.
const LIFETIME: Duration = Duration::from_secs(365 * 86_400);

#[derive(Serialize, Deserialize)]
struct File {
    next_sequence: u64,
    tables: Vec<SavedTable>,
}

#[derive(Serialize, Deserialize)]
struct SavedTable {
    name: String,
    fingerprint: Digest,
    unsaved_keys: Vec<Vec<u8>>,
    rows: Vec<SharedRow>,
}

/// It is converted only while it is written or read, so that no second copy of a table arises.
#[derive(Clone, Serialize, Deserialize)]
#[serde(into = "SavedRow", try_from = "SavedRow")]
struct SharedRow(Arc<Row>);

#[derive(Serialize, Deserialize)]
struct SavedRow {
    key: String,
    /// An object is the record's fields, and a string is its text.
    value: Box<RawValue>,
    height: Option<u64>,
    time_us: Option<u64>,
    signers: Vec<String>,
    people: Vec<Option<String>>,
    /// The private fields that are for other companies.
    hidden: Vec<String>,
}

/// The complete tables at one position of the ledger. It shares their rows.
pub(super) struct Snapshot {
    rulebook: Arc<ActiveRulebook>,
    next_sequence: u64,
    tables: BTreeMap<String, Vec<Arc<Row>>>,
}

/// The tables of a file whose spaces have not changed since.
#[derive(Default)]
pub(super) struct Restored {
    /// The first transaction that they may lack.
    pub(super) next_sequence: u64,
    pub(super) tables: BTreeMap<String, Table>,
    /// The prefixes under which they lack rows, or have outdated ones.
    pub(super) outdated: BTreeSet<Bytes>,
}

impl Snapshot {
    pub(super) fn of(copy: &LocalCopy) -> Self {
        let mut tables = BTreeMap::new();
        for (name, table) in &copy.tables {
            if table.is_complete() && copy.is_loaded(name) {
                let rows = table.rows(KeyRange::default()).cloned();
                tables.insert(name.clone(), rows.collect());
            }
        }
        Self {
            rulebook: Arc::clone(&copy.rulebook),
            next_sequence: copy.next_sequence,
            tables,
        }
    }

    pub(super) fn encode(self, store: &Store, chain: &Digest) -> Vec<u8> {
        let mut file = File {
            next_sequence: self.next_sequence,
            tables: Vec::new(),
        };
        for (name, rows) in self.tables {
            let Some(space) = self.rulebook.named(&name) else {
                continue;
            };
            let (rows, unsaved): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| is_final(row));
            if space.settings.is_forgettable || space.hides_keys && !unsaved.is_empty() {
                continue;
            }

            file.tables.push(SavedTable {
                name,
                fingerprint: self.rulebook.fingerprint(space),
                unsaved_keys: unsaved.iter().map(|row| row.key.to_vec()).collect(),
                rows: rows.into_iter().map(SharedRow).collect(),
            });
        }
        store.encode(context(chain).as_bytes(), &file, LIFETIME)
    }
}

impl Restored {
    /// Returns the tables in `bytes` that suit `rulebook`. Each gets at most `bytes_max` of memory.
    pub(super) fn decode(
        bytes: &[u8],
        store: &Store,
        chain: &Digest,
        rulebook: &ActiveRulebook,
        bytes_max: usize,
    ) -> Option<Self> {
        let file: File = store.decode(context(chain).as_bytes(), bytes)?;

        let mut restored = Self {
            next_sequence: file.next_sequence,
            ..Self::default()
        };
        for saved in file.tables {
            let space = rulebook.named(&saved.name);
            if space.is_none_or(|space| rulebook.fingerprint(space) != saved.fingerprint) {
                continue;
            }

            let keys = saved.unsaved_keys.into_iter().map(Bytes::from);
            restored.outdated.extend(keys);
            let table = restored.tables.entry(saved.name).or_default();
            for SharedRow(row) in saved.rows {
                table.insert(row, bytes_max);
            }
        }
        Some(restored)
    }
}

/// Returns what is authenticated with the file. Another release may open or check the same records
/// differently.
fn context(chain: &Digest) -> String {
    format!("copy {} {chain}", env!("CARGO_PKG_VERSION"))
}

/// Returns whether `row` is text that only a write or a reload can change. Any other row is read
/// again at each start, because it may have lost a value by then, or have got a missing one.
fn is_final(row: &Row) -> bool {
    let is_text = match &row.body {
        Body::Fields(_) => true,
        Body::Text(text) => str::from_utf8(text).is_ok(),
        Body::Outline(_) | Body::Lacking(_) => false,
    };
    let mut hidden = row.hidden_fields.iter();

    is_text
        && str::from_utf8(&row.key).is_ok()
        && !row.has_erasable_value
        && hidden.all(|field| field.reason == Hidden::NotParty)
}

impl From<SharedRow> for SavedRow {
    fn from(SharedRow(row): SharedRow) -> Self {
        let value = match &row.body {
            Body::Fields(fields) => RawValue::from_string(fields.to_string()),
            Body::Text(text) => to_raw_value(&text_of(text)),
            Body::Outline(_) | Body::Lacking(_) => unreachable!("only a row with a value is saved"),
        };

        let hidden = row.hidden_fields.iter();
        Self {
            key: text_of(&row.key),
            value: value.expect("a row should serialize to JSON"),
            height: row.height,
            time_us: row.time_us,
            signers: row.signers.clone(),
            people: row.people.clone(),
            hidden: hidden.map(|field| field.name.clone()).collect(),
        }
    }
}

impl TryFrom<SavedRow> for SharedRow {
    type Error = &'static str;

    fn try_from(saved: SavedRow) -> Result<Self, Self::Error> {
        let body = match Json::parse_own(saved.value.get().as_bytes()) {
            Some(Json::String(text)) => Body::Text(text.into_string().into()),
            Some(fields @ Json::Object(_)) => Body::Fields(fields),
            Some(_) | None => return Err("a row has neither fields nor a text"),
        };

        let hidden = saved.hidden.iter();
        Ok(Self(Arc::new(Row {
            height: saved.height,
            time_us: saved.time_us,
            signers: saved.signers,
            people: saved.people,
            hidden_fields: hidden
                .map(|name| HiddenField::new(name, Hidden::NotParty))
                .collect(),
            ..Row::new(saved.key.into(), body)
        })))
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::SecretKey;

    use super::*;
    use crate::api::RecordState;

    const RULEBOOK: &str = r#"
        [spaces.notes]
        owner = "alice"
        fields = { text = "text" }

        [spaces.people]
        owner = "alice"
        forgettable = true

        [spaces.claims]
        owner = "alice"
        readers = ["alice"]
        hide_keys = true
    "#;

    fn rulebook(text: &str) -> ActiveRulebook {
        ActiveRulebook::parse(text.to_owned()).unwrap()
    }

    fn store(dir: &tempfile::TempDir, seed: u8) -> Store {
        let path = dir.path().join(seed.to_string());
        Store::open(&path, &SecretKey::from_seed([seed; 32])).unwrap()
    }

    fn row(key: &str) -> Row {
        Row::with_fields(key.to_owned(), r#"{"text":"a \"b\"","n":1.50}"#)
    }

    fn file_of(rows: impl IntoIterator<Item = Row>, store: &Store) -> Vec<u8> {
        let mut copy = LocalCopy::default();
        copy.rulebook = Arc::new(rulebook(RULEBOOK));
        for row in rows {
            let name = copy.rulebook.name_for(&row.key).to_owned();
            let table = copy.tables.entry(name).or_default();
            table.is_loaded = true;
            table.insert(Arc::new(row), usize::MAX);
        }
        Snapshot::of(&copy).encode(store, &Digest::ZERO)
    }

    fn open(file: &[u8], store: &Store, text: &str) -> Option<Restored> {
        Restored::decode(file, store, &Digest::ZERO, &rulebook(text), usize::MAX)
    }

    #[test]
    fn only_rows_that_no_erasure_can_change_are_saved() {
        let dir = tempfile::tempdir().unwrap();
        let store = &store(&dir, 1);
        let erasable = |key| Row {
            has_erasable_value: true,
            ..row(key)
        };
        let hiding = |key, reason| Row {
            hidden_fields: vec![HiddenField::new("price", reason)],
            ..row(key)
        };
        let rows = [
            hiding("notes/1", Hidden::NotParty),
            hiding("notes/2", Hidden::NoKey),
            erasable("notes/3"),
            Row::new("notes/4".into(), Body::Lacking(RecordState::Unreadable)),
            row("people/1"),
            erasable("_private/alice/claims/1"),
            Row::new("notes/5".into(), Body::Text(r#"{"a":1,"a":2}"#.into())),
        ];
        assert_eq!(rulebook(RULEBOOK).name_for(&rows[5].key), "claims");

        let file = file_of(rows.clone(), store);
        let restored = open(&file, store, RULEBOOK).unwrap();
        assert_eq!(Vec::from_iter(restored.tables.keys()), ["notes"]);
        let outdated = Vec::from_iter(restored.outdated);
        assert_eq!(outdated, ["notes/2", "notes/3", "notes/4"]);

        let notes = &restored.tables["notes"];
        assert_eq!(notes.len(), 2);
        let text = &notes.get(b"notes/5").unwrap().body;
        assert!(matches!(text, Body::Text(text) if text == r#"{"a":1,"a":2}"#));
        let saved = notes.get(b"notes/1").unwrap();
        assert_eq!(saved.fields(), rows[0].fields());
        assert_eq!(saved.hidden_fields, rows[0].hidden_fields);

        // Only a change of the space itself discards its table.
        for (old, new, count) in [("hide_keys = true", "", 1), ("text = ", "title = ", 0)] {
            let restored = open(&file, store, &RULEBOOK.replace(old, new)).unwrap();
            assert_eq!(restored.tables.len(), count, "{old}");
        }
    }

    #[test]
    fn a_damaged_or_foreign_file_does_not_open() {
        let dir = tempfile::tempdir().unwrap();
        let own = &store(&dir, 1);
        let file = file_of([row("notes/1"), row("notes/2")], own);
        let restored = open(&file, own, RULEBOOK).unwrap();
        assert_eq!(restored.tables["notes"].len(), 2);

        assert!(open(&file, &store(&dir, 2), RULEBOOK).is_none());
        let successor = Digest([1; 32]);
        assert!(
            Restored::decode(&file, own, &successor, &rulebook(RULEBOOK), usize::MAX).is_none()
        );

        let mut flipped = file.clone();
        flipped[file.len() / 2] ^= 1;
        for damaged in [&[][..], &[255; 9], &file[..file.len() - 1], &flipped] {
            assert!(open(damaged, own, RULEBOOK).is_none());
        }
    }
}
