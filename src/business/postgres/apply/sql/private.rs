//! Shows the records of a space with private fields as whole rows, as far as our key may read them.
//!
//! The table of such a space has two more columns, its *marks*. They say which fields are hidden
//! and why, and whether the record breaks a private rule. Other tables do not get them, because an
//! application's `select *` would change.
//!
//! Erasable fields are treated like forgettable values. A row is first written without them, and
//! with a [`Reference`] from which `fetch` opens the record again. When a part is erased, all rows
//! of its record lose their erasable fields in the same commit, and `fetch` puts back those that
//! still exist.
//!
//! Invariants:
//! - A row in breach has no value.
//!   Tested by `a_record_in_breach_has_no_value_until_its_correction`.
//! - A row without a reference has no erasable field.
//!   Tested by `erasable_fields_need_the_option_and_are_erased_from_the_table_and_its_history`.
//! - An erasure changes the reference, so a download that was under way cannot undo it.
//!   Enforced by `withhold_in`.
//! - A row keeps its lasting fields if the members no longer have them, as after a closing or a
//!   restore. Enforced by `merge`, `keep_lasting_fields` and `complete_history`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_client::committee::Height;
use consortium_client::entries::{self, Breach, Content, Entries, Entry, Hidden, HiddenField};
use consortium_client::unstable::FollowedRecords;
use consortium_crypto::PublicKey;
use consortium_records::raw_fields;
use serde::{Deserialize, Serialize};

use super::names::candidates;
use super::row::{Row, RowMaker};
use super::table::{HISTORY, ROWS, Table, query};
use super::{json, problem_of_read};
use crate::Halt;
use crate::apply::fault::Trouble;
use crate::apply::skipped;
use crate::connect::quoted;
use crate::halt::plain;
use crate::statements::Statements;

/// The marks in [`ROWS`] and in the history.
pub(super) const MARKS: &str = "hidden_fields, breach";
/// For how many rows without `value` one statement keeps `raw`, which passes through our memory.
/// Further rows get it back only if the members still have their parts.
const RAW_ROWS_MAX: usize = 1000;

/// The names of a table's marks. They differ from [`MARKS`] if the application has added columns
/// with those names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::apply) struct Marks {
    pub(super) hidden_fields: String,
    pub(in crate::apply) breach: String,
}

/// All that is needed to open one version of a record again. The column `reference` has its JSON,
/// which can be followed by a second line that identifies the last erasure.
#[derive(Serialize, Deserialize)]
pub(super) struct Reference {
    /// The erasable fields that our key may read.
    fields: Vec<String>,
    /// The public record, as the ledger stores it.
    record: String,
    client: PublicKey,
    signers: String,
    height: u64,
    time_us: u64,
    /// The number of the version. It only saves requests, and events do not have it.
    #[serde(skip)]
    version: Option<u64>,
}

/// A record with those of its private fields that have opened.
pub(super) struct Whole {
    raw: Bytes,
    hidden: Vec<HiddenField>,
    breach: Option<String>,
}

/// The columns of a row that depend on its private fields.
pub(super) struct Opened {
    pub(super) raw: Vec<u8>,
    pub(super) hidden_fields: String,
    pub(super) breach: Option<String>,
}

/// What becomes of the erasable fields that a row loses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Afterwards {
    /// `fetch` puts back those that the members still have.
    FetchAgain,
    StayOut,
}

impl Marks {
    pub(super) fn of_history() -> Self {
        Self {
            hidden_fields: "hidden_fields".into(),
            breach: "breach".into(),
        }
    }

    pub(super) fn hidden_fields(&self) -> String {
        quoted(&self.hidden_fields)
    }

    pub(in crate::apply) fn breach(&self) -> String {
        quoted(&self.breach)
    }
}

impl Reference {
    /// Returns `None` if `text` is the reference of a forgettable value.
    pub(super) fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text.lines().next()?).ok()
    }

    /// Opens the record, or returns why the members do not let us. If it is one of several
    /// `records`, it shares their requests.
    pub(super) async fn open(
        &self,
        entries: &Entries,
        key: &Bytes,
        records: Option<&FollowedRecords<'_>>,
    ) -> Result<Result<Whole, String>, Halt> {
        let record = Bytes::from(self.record.clone());
        let opened = async {
            // The entries already include the event or page.
            let client = Some(self.client);
            let mut entry: Entry = entries.open(key, &record, client, Height(0)).await?;
            entry.client = client;
            entry.version = self.version;
            entry.height = Some(Height(self.height));
            entry.time_us = Some(self.time_us);
            let signers = self.signers.split(',').filter(|name| !name.is_empty());
            entry.signers = signers.map(str::to_owned).collect();
            match records {
                Some(records) => records.open(&mut entry).await?,
                None => entries.open_record(&mut entry).await?,
            }
            Ok(entry)
        };

        let entry = match Box::pin(opened).await {
            Ok(entry) => entry,
            Err(entries::Error::Read(error)) => return problem_of_read(error).map(Err),
            Err(entries::Error::Client(error)) => return Err(error.into()),
            // A rule can make us read any key, which must not stop the copy.
            Err(error) => return Ok(Err(plain(&error.to_string()))),
        };
        if let Some(breach) = entry.breach {
            // The disputed fields only serve to recognise a version that was checked earlier.
            return Ok(Ok(Whole {
                breach: Some(describe(&breach, &self.record)),
                raw: breach.disputed.unwrap_or(record),
                hidden: entry.hidden_fields,
            }));
        }

        let Content::Value(raw) = entry.content else {
            return Ok(Err(plain(&format!("the record is {}", entry.content))));
        };
        Ok(Ok(Whole {
            raw,
            hidden: entry.hidden_fields,
            breach: None,
        }))
    }

    /// Returns whether `whole` lacks a lasting field that a row may have got earlier.
    pub(super) fn lacks_lasting_field(&self, whole: &Whole) -> bool {
        let mut lasting = whole
            .hidden
            .iter()
            .filter(|field| !self.fields.contains(&field.name));
        lasting.any(|field| field.reason == Hidden::Unavailable)
    }

    /// Returns the `stored` row with the erasable fields of the `fresh` one, or `None` if either is
    /// not a record.
    pub(super) fn merge(&self, stored: &Opened, fresh: &Opened) -> Option<Opened> {
        let values = self.merge_objects(&stored.raw, &fresh.raw)?;
        let hidden_fields = self.merge_objects(
            stored.hidden_fields.as_bytes(),
            fresh.hidden_fields.as_bytes(),
        )?;

        Some(Opened {
            raw: values.into_bytes(),
            hidden_fields,
            breach: merged_breach(stored, fresh.breach.as_deref()),
        })
    }

    /// Returns a JSON object with the erasable fields of `fresh` and the other fields of `stored`.
    fn merge_objects(&self, stored: &[u8], fresh: &[u8]) -> Option<String> {
        let mut fields = raw_fields(stored)?;
        fields.retain(|(name, _)| !self.fields.contains(name));
        let erasable = raw_fields(fresh)?.into_iter();
        fields.extend(erasable.filter(|(name, _)| self.fields.contains(name)));
        Some(object_of(fields))
    }
}

/// Returns the text for the column `breach`. The writer can differ from the row's `signers`,
/// because a breach outlasts later writes.
///
/// A second line has the public `record`, from which the front takes the fields that identify it.
/// Neither the front nor the history shows that line.
fn describe(breach: &Breach, record: &str) -> String {
    let mut text = plain(&breach.message);
    if !breach.signers.is_empty() {
        text += &format!(" (written by {})", breach.signers.join(", "));
    }
    if json::check(record.as_bytes()).is_ok() {
        text += &format!("\n{}", record.replace('\n', " "));
    }
    text
}

/// Returns the JSON object with these names and JSON values.
fn object_of(fields: Vec<(String, String)>) -> String {
    let texts = fields.into_iter().map(|(name, value)| {
        let name = serde_json::Value::from(name);
        format!("{name}:{value}")
    });
    format!("{{{}}}", Vec::from_iter(texts).join(","))
}

/// The stored result was found with more fields, so only a proved breach replaces it.
fn merged_breach(stored: &Opened, fresh: Option<&str>) -> Option<String> {
    match fresh {
        Some(breach) if !breach.starts_with(Breach::NOT_CHECKED) => Some(breach.to_owned()),
        Some(_) | None => stored.breach.clone(),
    }
}

/// Returns `row` with those of its unavailable fields that `stored` knows, or `None` if there are
/// none. They are all lasting, because a new row has its erasable fields withheld.
fn with_stored_fields(row: &Row, stored: &Opened) -> Option<Row> {
    let mut hidden: BTreeMap<String, String> =
        serde_json::from_str(row.hidden_fields.as_deref()?).ok()?;
    let stored_hidden: BTreeMap<String, String> =
        serde_json::from_str(&stored.hidden_fields).ok()?;

    let mut known = BTreeSet::new();
    for (name, reason) in &hidden {
        if reason == Hidden::Unavailable.name() && !stored_hidden.contains_key(name) {
            known.insert(name.clone());
        }
    }
    if known.is_empty() {
        return None;
    }
    hidden.retain(|name, _| !known.contains(name));

    let mut fields = raw_fields(row.raw.as_deref()?)?;
    let stored_fields = raw_fields(&stored.raw)?.into_iter();
    fields.extend(stored_fields.filter(|(name, _)| known.contains(name)));
    let raw = Bytes::from(object_of(fields));

    Some(Row {
        problem: json::check(&raw).err().map(Into::into),
        raw: Some(raw),
        hidden_fields: serde_json::to_string(&hidden).ok(),
        breach: merged_breach(stored, row.breach.as_deref()),
        ..row.clone()
    })
}

impl Whole {
    pub(super) fn columns(&self) -> Opened {
        Opened {
            raw: self.raw.to_vec(),
            hidden_fields: self.hidden_fields(),
            breach: self.breach.clone(),
        }
    }

    /// Returns the text for the column `hidden_fields`.
    fn hidden_fields(&self) -> String {
        let fields = self.hidden.iter();
        let reasons = BTreeMap::from_iter(fields.map(|field| (&field.name, field.reason.name())));
        serde_json::to_string(&reasons).expect("names must serialise to JSON")
    }
}

impl RowMaker<'_> {
    /// Gives `row` the lasting fields of the public `record` that `client` has signed.
    pub(super) async fn open_record(
        self,
        row: &mut Row,
        record: &str,
        client: PublicKey,
        version: Option<u64>,
        records: Option<&FollowedRecords<'_>>,
    ) -> Result<(), Halt> {
        let mut reference = Reference {
            fields: Vec::new(),
            record: record.to_owned(),
            client,
            signers: row.signers.clone(),
            height: row.height,
            time_us: row.time_us,
            version,
        };
        let whole = match reference
            .open(self.entries, &row.stored_key, records)
            .await?
        {
            Ok(whole) => whole,
            Err(why) => {
                row.problem = Some(why.into());
                return Ok(());
            }
        };

        let hidden = whole.hidden.iter();
        let erasable = hidden.filter(|field| field.reason == Hidden::Withheld);
        reference.fields = erasable.map(|field| field.name.clone()).collect();
        if self.has_forgettable && !reference.fields.is_empty() {
            let text = serde_json::to_string(&reference);
            row.reference = Some(text.expect("a reference must serialise to JSON"));
            row.has_stored_key = true;
        }

        row.problem = json::check(&whole.raw).err().map(Into::into);
        row.hidden_fields = Some(whole.hidden_fields());
        row.breach = whole.breach;
        row.raw = Some(whole.raw);
        Ok(())
    }
}

/// Returns an expression for the array of the erasable fields in the column `reference`.
pub(super) fn erasable_fields(reference: &str) -> String {
    format!(
        "ARRAY(SELECT jsonb_array_elements_text(
            split_part({reference}, E'\\n', 1)::jsonb -> 'fields'))"
    )
}

/// Returns an expression for the JSON `object` without the array of `fields`.
pub(super) fn without(object: &str, fields: &str) -> String {
    format!("CASE jsonb_typeof({object}) WHEN 'object' THEN {object} - {fields} END")
}

impl Table<'_> {
    /// Adds the marks that the table and the history lack, and returns those of the table. Nothing
    /// is locked unless it must change.
    pub(super) async fn add_marks(self) -> Result<Marks, Trouble> {
        let table = self.qualified();
        let marks = match &self.space.marks {
            Some(marks) => marks.clone(),
            None => {
                let taken = self.column_names(&table).await?;
                let free = |wanted| {
                    let name = candidates(wanted).find(|name| !taken.contains(name));
                    name.expect("the candidates never end")
                };
                Marks {
                    hidden_fields: free("hidden_fields"),
                    breach: free("breach"),
                }
            }
        };

        for (target, marks) in [(&table[..], &marks), (HISTORY, &Marks::of_history())] {
            let present = self.column_names(target).await?;
            for (name, sql_type) in [(&marks.hidden_fields, "jsonb"), (&marks.breach, "text")] {
                if !present.contains(name) {
                    self.front().lock().await?;
                    let add = format!("ALTER TABLE {target} ADD {} {sql_type}", quoted(name));
                    self.client.batch_execute(&add).await?;
                }
            }
        }
        Ok(marks)
    }

    async fn column_names(self, target: &str) -> Result<BTreeSet<String>, Trouble> {
        let ask = "SELECT attname::text FROM pg_attribute
            WHERE attrelid = $1::regclass AND NOT attisdropped";
        let rows = self.client.rows(ask, &[&target]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    /// Returns `rows` with the lasting fields that the members no longer have, as far as the table
    /// has them for the same version. A reload writes a version again for many reasons, for example
    /// to give it a reference, or because a constraint has rejected its value.
    pub(super) async fn keep_lasting_fields(self, rows: &[&Row]) -> Result<Vec<Row>, Trouble> {
        let mut kept = Vec::from_iter(rows.iter().copied().cloned());
        let Some(marks) = &self.space.marks else {
            return Ok(kept);
        };

        let table = self.qualified();
        let hidden_fields = marks.hidden_fields();
        let breach = marks.breach();
        let ask = format!(
            "SELECT u.place, t.raw, t.{hidden_fields}::text, t.{breach}
            FROM {ROWS} JOIN {table} t ON t.key = u.key
            WHERE (t.signers, t.height, t.time) = (u.signers, u.height, u.time)
                AND t.raw IS NOT NULL AND t.{hidden_fields} IS NOT NULL
                AND EXISTS (SELECT FROM jsonb_each_text(u.hidden_fields) f(name, reason)
                    WHERE f.reason = 'unavailable')"
        );
        for found in query(self.client, &ask, rows).await? {
            let index = found.get::<_, i64>(0) as usize - 1;
            let stored = Opened {
                raw: found.get(1),
                hidden_fields: found.get(2),
                breach: found.get(3),
            };
            if let Some(row) = with_stored_fields(rows[index], &stored) {
                kept[index] = row;
            }
        }
        Ok(kept)
    }

    /// Removes the erasable fields from the rows of `keys`, or else from all rows.
    pub(super) async fn withhold(
        self,
        keys: Option<&[&[u8]]>,
        afterwards: Afterwards,
    ) -> Result<(), Trouble> {
        let Some(marks) = &self.space.marks else {
            return Ok(());
        };
        self.withhold_in(&self.qualified(), "true", marks, keys, afterwards)
            .await
    }

    /// Withholds the erasable fields from the versions in the history.
    pub(super) async fn withhold_history(
        self,
        keys: Option<&[&[u8]]>,
        afterwards: Afterwards,
    ) -> Result<(), Trouble> {
        if self.space.marks.is_none() {
            return Ok(());
        }
        let scope = format!("space = {}", self.literal());
        self.withhold_in(HISTORY, &scope, &Marks::of_history(), keys, afterwards)
            .await
    }

    async fn withhold_in(
        self,
        target: &str,
        scope: &str,
        marks: &Marks,
        keys: Option<&[&[u8]]>,
        afterwards: Afterwards,
    ) -> Result<(), Trouble> {
        let fields = erasable_fields("reference");
        let value = without("value", &fields);
        let hidden_fields = marks.hidden_fields();
        let withheld = Hidden::Withheld.name();
        let reference = match afterwards {
            Afterwards::FetchAgain => {
                "split_part(reference, E'\\n', 1) || E'\\n' || txid_current()"
            }
            Afterwards::StayOut => "NULL",
        };
        let condition = format!(
            "{scope} AND reference IS NOT NULL
                AND (stored_key = ANY ($1) OR $1 IS NULL AND stored_key IS NOT NULL)"
        );

        // A row whose value was rejected has its fields only in `raw`, which PostgreSQL may be
        // unable to parse. If such a row changes in the meantime, it loses all of `raw`.
        let digest = "sha256(raw || convert_to(reference, 'UTF8'))";
        let ask = format!(
            "SELECT {digest}, raw, {fields} FROM {target}
            WHERE {condition} AND value IS NULL AND raw IS NOT NULL LIMIT {RAW_ROWS_MAX}"
        );
        let mut digests: Vec<Vec<u8>> = Vec::new();
        let mut raws: Vec<Vec<u8>> = Vec::new();
        for found in self.client.rows(&ask, &[&keys]).await? {
            let erasable: Vec<String> = found.get(2);
            if let Some(mut lasting) = raw_fields(found.get::<_, &[u8]>(1)) {
                lasting.retain(|(name, _)| !erasable.contains(name));
                digests.push(found.get(0));
                raws.push(object_of(lasting).into_bytes());
            }
        }

        let space = self.literal();
        let update = format!(
            "WITH changed AS (
                UPDATE {target} SET value = {value},
                    raw = coalesce(convert_to(({value})::text, 'UTF8'),
                        ($3)[array_position($2, {digest})]),
                    {hidden_fields} = {hidden_fields}
                        || (SELECT jsonb_object_agg(name, '{withheld}') FROM unnest({fields}) name),
                    reference = {reference}
                WHERE {condition} RETURNING stored_key, reference)
            INSERT INTO consortium.wanted (space, stored_key, reference)
            SELECT DISTINCT {space}, stored_key, reference FROM changed WHERE reference IS NOT NULL"
        );
        self.client.run(&update, &[&keys, &digests, &raws]).await?;

        let remains = format!("{condition} AND reference IS DISTINCT FROM {reference}");
        skipped::require_none(self.client, target, &remains, &[&keys]).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reloaded_row_takes_only_its_unavailable_fields_from_the_table() {
        let hidden = r#"{"contact":"withheld","fee":"unavailable","total":"unavailable"}"#;
        let row = Row {
            key: "invoices/1".into(),
            stored_key: Bytes::from_static(b"invoices/1"),
            has_stored_key: true,
            raw: Some(Bytes::from_static(br#"{"status":"due"}"#)),
            problem: None,
            reference: None,
            hidden_fields: Some(hidden.into()),
            breach: Some(Breach::NOT_CHECKED.into()),
            signers: "alice".into(),
            height: 1,
            time_us: 1,
            is_deleted: false,
        };
        let stored = Opened {
            raw: br#"{"status":"edited","contact":"Ada","total":5}"#.to_vec(),
            hidden_fields: r#"{"fee": "no_key"}"#.into(),
            breach: None,
        };

        let kept = with_stored_fields(&row, &stored).expect("a known field");
        assert_eq!(kept.raw.expect("a value"), r#"{"status":"due","total":5}"#);
        let hidden = r#"{"contact":"withheld","fee":"unavailable"}"#;
        assert_eq!(kept.hidden_fields.as_deref(), Some(hidden));
        assert_eq!(kept.breach, None);
    }
}
