//! The file from which a desk resumes its copy after a restart.
//!
//! It is only a cache, so a file that does not open is ignored. It is separate from the desk's
//! other state, which must not wait for its large writes or be lost with it. The file is a header
//! followed by chunks of rows. Each is encrypted by the [`Store`], and is preceded by its length.
//!
//! Invariants:
//! - The file has no value that can be erased, and no hidden name that is erased with one.
//!   Tested by `only_rows_that_no_erasure_can_change_are_saved`.
//! - It opens only whole, and only with the key, the ledger and the release that have written it.
//!   Tested by `a_damaged_or_foreign_file_does_not_open`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use consortium_client::entries::{Hidden, HiddenField};
use consortium_crypto::Digest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::copy::LocalCopy;
use super::row::{Body, Row};
use super::table::{KeyRange, Table};
use crate::json::Json;
use crate::spaces::{Book, text_of};
use crate::store::{Found, Store, random};

/// The number of rows that are encoded together, which bounds the memory for that.
const CHUNK_ROWS: usize = 1024;
/// The number of threads that decode the chunks, and how many each decodes at a time.
const THREADS: usize = 4;
const CHUNKS_PER_THREAD: usize = 4;
/// The store needs a lifetime. A file that is older merely causes one slow start.
const LIFETIME: Duration = Duration::from_secs(365 * 86_400);

#[derive(Serialize, Deserialize)]
struct Header {
    /// It keeps the chunks of another file out.
    id: [u8; 16],
    next_sequence: u64,
    tables: Vec<TableHeader>,
}

#[derive(Serialize, Deserialize)]
struct TableHeader {
    name: String,
    fingerprint: Digest,
    unsaved_keys: Vec<Vec<u8>>,
    chunks_count: usize,
}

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
    book: Arc<Book>,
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

/// Encrypts and decrypts the pieces of one file, in their order.
pub(super) struct Pieces<'a> {
    store: &'a Store,
    /// The data that is authenticated with the next piece, in addition to its index.
    context: Vec<u8>,
    index: u64,
}

/// A piece that is still encrypted.
struct Piece<'a> {
    store: &'a Store,
    key: Vec<u8>,
    bytes: &'a [u8],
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
            book: Arc::clone(&copy.book),
            next_sequence: copy.next_sequence,
            tables,
        }
    }

    pub(super) fn encode(self, mut pieces: Pieces<'_>) -> Vec<u8> {
        let mut header = Header {
            id: random(),
            next_sequence: self.next_sequence,
            tables: Vec::new(),
        };

        let mut all_rows = Vec::new();
        for (name, rows) in self.tables {
            let Some(space) = self.book.named(&name) else {
                continue;
            };
            let (rows, unsaved): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| is_final(row));
            if space.settings.is_forgettable || space.hides_keys && !unsaved.is_empty() {
                continue;
            }

            header.tables.push(TableHeader {
                name,
                fingerprint: self.book.fingerprint(space),
                unsaved_keys: unsaved.iter().map(|row| row.key.to_vec()).collect(),
                chunks_count: rows.len().div_ceil(CHUNK_ROWS),
            });
            all_rows.push(rows);
        }

        let mut file = Vec::new();
        pieces.write(&mut file, &header);
        pieces.context.extend(header.id);
        for chunk in all_rows.iter().flat_map(|rows| rows.chunks(CHUNK_ROWS)) {
            let rows = Vec::from_iter(chunk.iter().map(|row| SavedRow::of(row)));
            pieces.write(&mut file, &rows);
        }
        file
    }
}

impl Restored {
    /// Returns the tables in `file` that suit `book`. Each gets at most `bytes_max` of memory.
    pub(super) fn decode<'a>(
        mut file: &'a [u8],
        mut pieces: Pieces<'a>,
        book: &Book,
        bytes_max: usize,
    ) -> Option<Self> {
        let header: Header = pieces.take(&mut file)?.open()?;
        pieces.context.extend(header.id);

        let mut restored = Self {
            next_sequence: header.next_sequence,
            ..Self::default()
        };
        for saved in header.tables {
            let mut chunks = Vec::new();
            for _ in 0..saved.chunks_count {
                chunks.push(pieces.take(&mut file)?);
            }

            let space = book.named(&saved.name);
            if space.is_some_and(|space| book.fingerprint(space) == saved.fingerprint) {
                let keys = saved.unsaved_keys.into_iter().map(Bytes::from);
                restored.outdated.extend(keys);
                restored
                    .tables
                    .insert(saved.name, table_of(&chunks, bytes_max)?);
            }
        }
        Some(restored)
    }
}

/// Decodes `chunks` on several threads, because parsing takes most of the time of a restart.
fn table_of(chunks: &[Piece<'_>], bytes_max: usize) -> Option<Table> {
    let mut table = Table::default();
    for round in chunks.chunks(THREADS * CHUNKS_PER_THREAD) {
        thread::scope(|scope| {
            let mut decoders = Vec::new();
            for share in round.chunks(CHUNKS_PER_THREAD) {
                let decoder = thread::Builder::new().spawn_scoped(scope, || rows_of(share));
                decoders.push(decoder.ok()?);
            }
            for decoder in decoders {
                for row in decoder.join().ok()?? {
                    table.insert(row, bytes_max);
                }
            }
            Some(())
        })?;
    }
    Some(table)
}

fn rows_of(chunks: &[Piece<'_>]) -> Option<Vec<Arc<Row>>> {
    let mut rows = Vec::new();
    for chunk in chunks {
        for row in chunk.open::<Vec<SavedRow>>()? {
            rows.push(row.into_row()?);
        }
    }
    Some(rows)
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

impl SavedRow {
    fn of(row: &Row) -> Self {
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

    fn into_row(self) -> Option<Arc<Row>> {
        let body = match Json::parse_own(self.value.get().as_bytes())? {
            Json::String(text) => Body::Text(text.into_string().into()),
            fields @ Json::Object(_) => Body::Fields(fields),
            Json::Null | Json::Bool(_) | Json::Number(_) | Json::Array(_) => return None,
        };

        let hidden = self.hidden.iter();
        Some(Arc::new(Row {
            height: self.height,
            time_us: self.time_us,
            signers: self.signers,
            people: self.people,
            hidden_fields: hidden
                .map(|name| HiddenField::new(name, Hidden::NotParty))
                .collect(),
            ..Row::new(self.key.into(), body)
        }))
    }
}

impl<'a> Pieces<'a> {
    pub(super) fn new(store: &'a Store, chain: &Digest) -> Self {
        // Another release may open or check the same records differently.
        let context = format!("copy {} {chain}", env!("CARGO_PKG_VERSION"));
        Self {
            store,
            context: context.into(),
            index: 0,
        }
    }

    fn next_key(&mut self) -> Vec<u8> {
        self.index += 1;
        [&self.context[..], &self.index.to_be_bytes()].concat()
    }

    fn write(&mut self, file: &mut Vec<u8>, value: &impl Serialize) {
        let piece = self.store.encode(&self.next_key(), value, LIFETIME);
        file.extend((piece.len() as u64).to_be_bytes());
        file.extend(piece);
    }

    fn take(&mut self, file: &mut &'a [u8]) -> Option<Piece<'a>> {
        let (length, rest) = file.split_first_chunk()?;
        let length = usize::try_from(u64::from_be_bytes(*length)).ok()?;
        let bytes;
        (bytes, *file) = rest.split_at_checked(length)?;

        Some(Piece {
            store: self.store,
            key: self.next_key(),
            bytes,
        })
    }
}

impl Piece<'_> {
    fn open<T: DeserializeOwned>(&self) -> Option<T> {
        match self.store.decode(&self.key, self.bytes) {
            Found::Value(value) => Some(value),
            Found::Nothing | Found::Unreadable => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::SecretKey;
    use consortium_rulebook::Rulebook;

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

    fn book(text: &str) -> Book {
        Book::new(Rulebook::parse(text).unwrap(), text.to_owned().into())
    }

    fn store(dir: &tempfile::TempDir, seed: u8) -> Store {
        let path = dir.path().join(seed.to_string());
        Store::open(&path, &SecretKey::from_seed([seed; 32])).unwrap()
    }

    fn row(key: &str) -> Row {
        let fields = Json::parse(br#"{"text":"a \"b\"","n":1.50}"#).unwrap();
        Row::new(key.to_owned().into(), Body::Fields(fields))
    }

    fn file_of(rows: impl IntoIterator<Item = Row>, store: &Store) -> Vec<u8> {
        let mut copy = LocalCopy::default();
        copy.book = Arc::new(book(RULEBOOK));
        for row in rows {
            let name = copy.book.name_for(&row.key).to_owned();
            let table = copy.tables.entry(name).or_default();
            table.is_loaded = true;
            table.insert(Arc::new(row), usize::MAX);
        }
        Snapshot::of(&copy).encode(Pieces::new(store, &Digest::ZERO))
    }

    fn open(file: &[u8], store: &Store, rulebook: &str) -> Option<Restored> {
        let pieces = Pieces::new(store, &Digest::ZERO);
        Restored::decode(file, pieces, &book(rulebook), usize::MAX)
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
        assert_eq!(book(RULEBOOK).name_for(&rows[5].key), "claims");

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
        let rows = || (0..=CHUNK_ROWS).map(|number| row(&format!("notes/{number}")));
        let file = file_of(rows(), own);
        let restored = open(&file, own, RULEBOOK).unwrap();
        assert_eq!(restored.tables["notes"].len(), CHUNK_ROWS + 1);

        assert!(open(&file, &store(&dir, 2), RULEBOOK).is_none());
        let successor = Pieces::new(own, &Digest([1; 32]));
        assert!(Restored::decode(&file, successor, &book(RULEBOOK), usize::MAX).is_none());

        let header_end =
            |file: &[u8]| 8 + u64::from_be_bytes(*file.first_chunk().unwrap()) as usize;
        let other = file_of(rows(), own);
        let mixed = [&file[..header_end(&file)], &other[header_end(&other)..]].concat();
        let mut flipped = file.clone();
        flipped[file.len() / 2] ^= 1;
        let cut = &file[..header_end(&file)];
        for damaged in [
            &[][..],
            &[255; 9],
            cut,
            &file[..file.len() - 1],
            &mixed,
            &flipped,
        ] {
            assert!(open(damaged, own, RULEBOOK).is_none());
        }
    }
}
