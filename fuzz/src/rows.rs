//! Fuzzes the parsers with which the `apply` command reads another member's PostgreSQL tables from
//! the ledger: keys, replication positions, schemas and rows.
//!
//! Each item of the input is one change of a transaction, written as a key, a newline and a value.
//! The item's tag selects the result that the ledger reports for the change: created, updated,
//! deleted or unchanged. The target parses the transaction as `apply` would receive it from the
//! event stream. It then decodes each row with the schema that the same transaction gives for the
//! row's table.

use bytes::Bytes;
use consortium::api::{Event, Outcome};
use consortium::application::Application;
use consortium::application::records::{Effect, Operation, Records, Transaction};
use consortium::committee::Height;
use consortium::crypto::{Digest, PublicKey};
use consortium::tables::{Part, Place, Position, Row, Schema, join_key, split_key};

use crate::budget::Budget;
use crate::{Run, Target, input};

/// The fuzz target that parses the ledger's copies of PostgreSQL tables.
pub const ROWS: Target = Target {
    name: "rows",
    budget: Budget::PARSER,
    seeds,
    body,
};

fn body(input: &[u8]) -> Run {
    let Some(event) = event(input) else {
        return Run::default();
    };
    let Ok(parts) = Part::of_event(&event, |_| true) else {
        return Run::default();
    };
    let mut run = Run::default();
    for part in parts.values() {
        part.schemas.values().for_each(check_schema);
        for change in &part.changes {
            let values = split_key(&change.key);
            let joined = join_key(values.iter().map(String::as_str));
            assert_eq!(split_key(&joined), values, "a key survives a round trip");
            if let (Some(schema), Some(json)) = (part.schemas.get(&change.table), &change.row) {
                run.is_accepted |= check_row(schema, json);
                // An encoded row omits its nulls. Decoding restores them, so the budget must allow
                // for every column even if the row is short.
                run.allowance.generated_bytes += schema.columns.len() as u64;
            }
        }
    }
    run
}

fn event(input: &[u8]) -> Option<Event> {
    let mut transaction = Transaction::default();
    let mut effects = Vec::new();
    for item in input::items(input) {
        let mut halves = item.payload.splitn(2, |byte| *byte == b'\n');
        let key = Bytes::copy_from_slice(halves.next()?);
        let value = halves.next().map(Bytes::copy_from_slice);
        if let Some((owner, place)) = Place::of(&key) {
            assert_eq!(place.key(owner).as_bytes(), key, "a place has one key");
        }
        transaction.changes.push((key, value));
        let version = u64::from(item.tag / 4);
        let effect = match item.tag % 4 {
            0 => Effect::Created(version),
            1 => Effect::Updated(version),
            2 => Effect::Deleted(version),
            _ => Effect::Nothing,
        };
        effects.push(effect.to_string());
    }
    let operation = Operation::Transact(transaction).to_bytes().ok()?;
    let event = Event {
        sequence: 0,
        height: Height(1),
        index: 0,
        client: PublicKey(Digest::ZERO),
        client_sequence: 0,
        operation: Records::new().operation_to_json(&operation),
        result: Outcome::new(0, effects.join(" ").as_bytes()),
        time: None,
        signer: None,
        subject: None,
    };
    Some(event)
}

fn check_schema(schema: &Schema) {
    assert_eq!(schema.key_places().len(), schema.key.len());
    // `apply` puts a column's type into SQL unquoted, so the type must not allow SQL injection.
    for column in &schema.columns {
        let kind = column.kind.replace("\"bit\"", "").replace("\"char\"", "");
        let is_harmless = |c: char| c.is_ascii_alphanumeric() || " _(),[]+-".contains(c);
        assert!(kind.chars().all(is_harmless), "type {:?}", column.kind);
        assert!(!kind.contains("--"), "type {:?}", column.kind);
    }
}

/// Returns whether `json` is a valid row for `schema`. If so, asserts that it survives a round
/// trip.
fn check_row(schema: &Schema, json: &str) -> bool {
    let Some(row) = Row::read(schema, json.as_bytes()) else {
        return false;
    };
    assert_eq!(row.values.len(), schema.columns.len());
    let again = Row::read(schema, &row.to_json()).expect("a written row can be read");
    assert_eq!(again.values, row.values, "a row survives a round trip");
    true
}

fn seeds() -> Vec<Vec<u8>> {
    const SCHEMA: &str = r#"{"columns":[{"name":"id","type":"bigint"},
        {"name":"at","type":"timestamp(3) with time zone"},{"name":"sum","type":"numeric(9,2)[]"},
        {"name":"note","type":"character(20)"}],"key":["id","at"],"copied":"1"}"#;
    let schema = Schema::read(SCHEMA.as_bytes()).expect("a valid schema");
    let mut row = Row::new(&schema, [Some("17"), Some("1/2%"), None, Some("é\"")]);
    let whole = row.to_json();
    row.leave_out_longest();
    let key = row.key(&schema.key_places()).expect("its key is not null");
    let position = serde_json::to_vec(&Position::default()).expect("a position is JSON");
    let seed = |json: Vec<u8>| {
        let mut seed = Vec::new();
        let changes = [
            (Place::Position, &position[..]),
            (Place::Schema("t"), SCHEMA.as_bytes()),
            (Place::Row("t", &key), &json),
        ];
        for (place, value) in changes {
            let change = [place.key("a").as_bytes(), b"\n", value].concat();
            input::push(&mut seed, 4, &change);
        }
        input::push(&mut seed, 10, Place::Row("t", "18/0").key("a").as_bytes());
        seed
    };
    vec![seed(whole), seed(row.to_json())]
}
