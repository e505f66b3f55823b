//! The state of the copies of spaces, which is saved in the same commit as their rows.

use std::collections::BTreeMap;

use consortium_records::is_for_fields;
use consortium_tables::NAME_BYTES_MAX;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_postgres::Client;

use super::columns::Column;
use super::private::Marks;
use crate::Halt;
use crate::apply::restored;
use crate::apply::state::has_table;
use crate::halt::plain;
use crate::statements::Statements;

/// The names that the schema `ledger` uses for itself.
pub(super) const RESERVED: [&str; 6] = [
    "agreement_changes",
    "agreements",
    "history",
    "history_gaps",
    "outbox",
    "spaces",
];

/// The position of the copies, the options with which they were made, and their tables.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::apply) struct Saved {
    pub(super) chain: String,
    /// The sequence number of the first event that has not been processed.
    pub(super) next: u64,
    /// The height and time of the block of the last processed event, or of a later block.
    pub(super) height: u64,
    pub(super) time_us: u64,
    /// The member whose agreements are copied.
    pub(super) member: Option<String>,
    /// The key that has decrypted the values.
    pub(super) reader: Option<String>,
    pub(super) has_history: bool,
    pub(super) has_forgettable: bool,
    pub(super) are_agreements_stale: bool,
    /// The time after which events have been skipped since the agreements were last reloaded.
    pub(super) skipped_after_us: Option<u64>,
    /// Whether a removal was in progress at the last reload, so that another must follow it.
    pub(super) is_removing: bool,
    /// Why the tables lack some of what the rulebook declares.
    pub(super) rulebook_problem: Option<String>,
    pub(in crate::apply) tables: BTreeMap<String, Space>,
}

/// The state of one space's table.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::apply) struct Space {
    pub(super) prefix: String,
    pub(super) condition: Condition,
    /// Whether a reload is due. Until then, events do not change the table.
    pub(super) is_stale: bool,
    /// The last reload included the events below this number, and the block at `height`.
    pub(super) from: u64,
    pub(super) height: u64,
    /// The value of `from` after the first load.
    pub(super) first: Option<u64>,
    pub(super) is_confidential: bool,
    pub(super) is_hidden: bool,
    pub(super) is_forgettable: bool,
    /// Whether the space has ever had private fields, which its earlier versions then keep.
    pub(in crate::apply) has_private_fields: bool,
    /// The columns that the table has been given for that reason.
    pub(in crate::apply) marks: Option<Marks>,
    /// Some of the closed prefixes that the last reload could not read.
    pub(super) closed: Vec<String>,
    /// Names one of those prefixes if it was closed after `whole_until_us`.
    pub(super) closed_problem: Option<String>,
    /// The table has had all changes from before this time of the ledger.
    pub(super) whole_until_us: u64,
    /// Why the table is paused. It is then also stale, so a successful reload ends the pause.
    pub(super) fault: Option<String>,
    /// A row that the table lacks because the application rejects it, with the reason.
    pub(super) left_out: Option<String>,
    /// When a reload is tried again because of `fault` or `left_out`.
    #[serde(skip)]
    pub(super) retry_at: Option<Instant>,
    /// For how long the ledger retains a deleted key, if that time is limited.
    pub(super) deletions_kept_for_us: Option<u64>,
    /// Whether the history has every version, apart from those that the next fields cover.
    pub(super) has_history: bool,
    /// The time after which the history may lack versions, for which no backfill has begun yet.
    pub(super) missed_after_us: Option<u64>,
    pub(super) backfill: Option<Backfill>,
    /// The name under which a rulebook has declared the space, if one has.
    pub(super) declared_as: Option<String>,
    /// Says that the rulebook no longer declares the prefix, and which table has taken over. The
    /// partners may have chosen that, so it is no reason for a health warning.
    pub(super) undeclared_problem: Option<String>,
    /// Whether the table gets a column for each field that the rulebook declares.
    pub(super) is_typed: bool,
    pub(super) columns: Vec<Column>,
    /// Why `columns` do not fit the rulebook.
    pub(super) columns_fault: Option<String>,
    /// When `columns` are next compared with the rulebook.
    #[serde(skip)]
    pub(super) columns_due_at: Option<Instant>,
}

/// The position of a backfill, which adds the versions after the time `after_us` to the history.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Backfill {
    pub(super) after_us: u64,
    /// The stored key that is read next. It is empty at the start.
    pub(super) key: Vec<u8>,
    /// The version of that key that is read next, if the newer ones have been recorded.
    pub(super) version: Option<u64>,
    /// Why the last step has failed.
    pub(super) fault: Option<String>,
    #[serde(skip)]
    pub(super) retry_at: Option<Instant>,
}

/// The column `state` of `ledger.spaces`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Condition {
    /// The table waits for a reload, or is ahead of the event stream after one.
    #[default]
    Loading,
    Current,
    /// The table follows its space, but lacks rows or a change of its columns.
    Incomplete,
    /// An object of the application or a lock keeps the table from being written.
    Paused,
    /// No space has the prefix yet.
    Missing,
    /// The space has been removed, so the table only loses rows.
    Removed,
    /// The space is no longer named in `--spaces`, or the rulebook is no longer followed.
    Excluded,
}

impl Space {
    /// Returns the state of a new table.
    pub(super) fn loading(prefix: &str) -> Self {
        Self {
            prefix: prefix.into(),
            is_stale: true,
            ..Self::default()
        }
    }

    /// Returns whether the table takes new values.
    pub(super) fn is_followed(&self) -> bool {
        !matches!(
            self.condition,
            Condition::Missing | Condition::Removed | Condition::Excluded
        )
    }

    fn lacks_rows(&self) -> bool {
        self.left_out.is_some() || self.closed_problem.is_some()
    }

    pub(super) fn mark_stale(&mut self) {
        self.is_stale = self.condition != Condition::Excluded;
    }

    /// Notes that the table and its history may lack changes from the time `time_us` on.
    pub(in crate::apply) fn miss_from(&mut self, time_us: u64) {
        self.mark_stale();
        self.miss_versions_from(time_us);
    }

    /// Notes that the history may lack versions from the time `time_us` on.
    pub(super) fn miss_versions_from(&mut self, time_us: u64) {
        if self.has_history {
            let after_us = time_us.saturating_sub(1);
            self.missed_after_us = Some(after_us.min(self.missed_after_us.unwrap_or(u64::MAX)));
        }
    }

    /// Starts or stops recording the history. A new one needs all versions.
    pub(super) fn set_history(&mut self, has_history: bool) {
        if has_history == self.has_history {
            return;
        }

        self.has_history = has_history;
        self.missed_after_us = None;
        self.backfill = None;
        self.miss_from(0);
    }
}

/// Splits an item of `--spaces` into the name of a table and a prefix.
///
/// # Errors
///
/// Returns a sentence that says why the item cannot be used.
pub fn table_for(item: &str) -> Result<(String, String), String> {
    let named = item.split_once('=').filter(|(name, _)| !name.contains('/'));
    let last_part = || item.trim_end_matches('/').rsplit('/').next();
    let (name, prefix) = named.unwrap_or((last_part().unwrap_or_default(), item));

    if !is_prefix(prefix) {
        return Err("expected the prefix of a space, such as orders/".into());
    }
    if is_for_fields(prefix.as_bytes()) {
        return Err(
            "private fields appear in the table of their records, so name that space".into(),
        );
    }
    if name.is_empty() || name.len() > NAME_BYTES_MAX || RESERVED.contains(&name) {
        return Err(format!(
            "a table cannot have the name '{name}', so choose one with NAME={prefix}"
        ));
    }

    Ok((name.into(), prefix.into()))
}

/// Returns whether the space with `prefix` can have a table.
pub(super) fn is_prefix(prefix: &str) -> bool {
    // A key that is not text is written as `\x` and hex digits, which no real key may equal.
    !prefix.is_empty() && !prefix.starts_with('\\')
}

/// Loads the state, or returns `None` if the schema has not been created.
pub(super) async fn load(client: &Client) -> Result<Option<Saved>, Halt> {
    if !has_table(client, "spaces").await? {
        return Ok(None);
    }

    let ask = "SELECT state::text FROM consortium.spaces";
    let Some(row) = client.optional_row(ask, &[]).await? else {
        return Err(restored::incomplete("spaces"));
    };
    serde_json::from_str(row.get(0)).map(Some).map_err(|why| {
        let what = format!("the state in consortium.spaces cannot be read: {why}");
        Halt::stop(what, "if a newer release has written it, use that release")
    })
}

/// Returns a sentence for each table that is paused or incomplete, or whose history is stuck.
pub(super) async fn problems(client: &Client) -> Result<Vec<String>, Halt> {
    let ask = "SELECT format('ledger.%s %s: %s', name, CASE WHEN state IN ('current', 'behind')
            THEN 'has an incomplete history' ELSE 'is ' || state END, problem)
        FROM ledger.spaces WHERE problem IS NOT NULL AND state <> 'excluded'
            AND problem IS DISTINCT FROM (
                SELECT s.state -> 'tables' -> name ->> 'undeclared_problem'
                FROM consortium.spaces s)
        ORDER BY name";
    let rows = client.rows(ask, &[]).await?;
    Ok(rows.iter().map(|row| plain(row.get(0))).collect())
}

/// Returns the problem of each table that `ledger.spaces` calls incomplete.
pub(super) async fn incomplete_tables(client: &Client) -> Result<BTreeMap<String, String>, Halt> {
    let ask = "SELECT name, coalesce(problem, '') FROM ledger.spaces WHERE state = 'incomplete'";
    let rows = client.rows(ask, &[]).await?;
    Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
}

pub(super) async fn set_up(client: &Client) -> Result<(), Halt> {
    let ask = "SELECT FROM pg_namespace WHERE nspname = 'ledger'";
    if client.finds(ask, &[]).await? {
        return Err(Halt::stop(
            "this database already has a schema 'ledger', which the tables of spaces and the \
             outbox need",
            "rename that schema. If it has the tables of a member named ledger, add --schema \
             ledger=NAME",
        ));
    }

    Ok(client.batch_execute(include_str!("setup.sql")).await?)
}

impl Saved {
    /// Returns the prefixes of the tables under which the outbox may write.
    pub(super) fn writable(&self) -> Vec<String> {
        let spaces = self.tables.values();
        let writable = spaces.filter(|space| {
            space.condition != Condition::Excluded && space.undeclared_problem.is_none()
        });
        writable.map(|space| space.prefix.clone()).collect()
    }

    /// Returns the prefixes of the tables that the rulebook no longer declares.
    pub(super) fn undeclared(&self) -> Vec<String> {
        let spaces = self.tables.values();
        let undeclared = spaces.filter(|space| space.undeclared_problem.is_some());
        undeclared.map(|space| space.prefix.clone()).collect()
    }

    /// Notes that all tables may lack changes from the time `time_us` on.
    pub(super) fn miss_from(&mut self, time_us: u64) {
        self.are_agreements_stale = true;
        for space in self.tables.values_mut() {
            space.miss_from(time_us);
        }
    }

    /// Notes which tables have all changes up to the present position.
    pub(super) fn note_whole_tables(&mut self) {
        for space in self.tables.values_mut().filter(|space| space.is_followed()) {
            if !space.is_stale && space.from <= self.next && !space.lacks_rows() {
                space.whole_until_us = self.time_us;
            }
        }
    }

    pub(super) async fn save(&mut self, client: &Client) -> Result<(), Halt> {
        self.note_whole_tables();
        for space in self.tables.values_mut().filter(|space| space.is_followed()) {
            space.condition = if space.fault.is_some() {
                Condition::Paused
            } else if space.is_stale || space.from > self.next {
                Condition::Loading
            } else if space.lacks_rows() || space.columns_fault.is_some() {
                Condition::Incomplete
            } else {
                Condition::Current
            };
        }

        let json = serde_json::to_string(self).expect("the state must serialise to JSON");
        let save = "INSERT INTO consortium.spaces VALUES (true, $1::jsonb)
            ON CONFLICT (is_one) DO UPDATE SET state = excluded.state
            WHERE spaces.state <> excluded.state";
        client.run(save, &[&json]).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_named_after_the_last_part_of_its_prefix() {
        for (item, want) in [
            ("orders/", Some(("orders", "orders/"))),
            ("_private/a/prices/", Some(("prices", "_private/a/prices/"))),
            ("old=orders/", Some(("old", "orders/"))),
            ("a/b=c/", Some(("b=c", "a/b=c/"))),
            ("outbox/", None),
            ("_private/a/_fields/lasting/a,b/", None),
            ("/", None),
            ("x=", None),
            ("x=\\x", None),
        ] {
            let want = want.map(|(name, prefix)| (name.to_owned(), prefix.to_owned()));
            assert_eq!(table_for(item).ok(), want, "{item}");
        }
    }
}
