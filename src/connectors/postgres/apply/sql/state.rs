//! The state of the copies of spaces, which is saved in the same commit as their rows.

use std::collections::BTreeMap;

use consortium_tables::NAME_BYTES_MAX;
use serde::{Deserialize, Serialize};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::Halt;
use crate::apply::state::has_table;

/// The names that the schema `ledger` uses for itself.
const RESERVED: [&str; 5] = [
    "agreement_changes",
    "agreements",
    "history",
    "outbox",
    "spaces",
];

/// The position of the copies, the options with which they were made, and their tables.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Saved {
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
    pub(super) tables: BTreeMap<String, Space>,
}

/// The state of one space's table.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Space {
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
    /// Some of the closed prefixes that the last reload could not read.
    pub(super) closed: Vec<String>,
}

/// The column `state` of `ledger.spaces`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Condition {
    /// The table waits for a reload, or is ahead of the event stream after one.
    #[default]
    Loading,
    Current,
    /// No space has the prefix yet.
    Missing,
    /// The space has been removed, so the table only loses rows.
    Removed,
    /// The space is no longer named in `--spaces`.
    Excluded,
}

impl Space {
    /// Returns whether the table takes new values.
    pub(super) fn is_followed(&self) -> bool {
        matches!(self.condition, Condition::Loading | Condition::Current)
    }

    pub(super) fn mark_stale(&mut self) {
        self.is_stale = self.condition != Condition::Excluded;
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

    // A key that is not text is written as `\x` and hex digits, which no real key may equal.
    if prefix.is_empty() || prefix.starts_with('\\') {
        return Err("expected the prefix of a space, such as orders/".into());
    }
    if name.is_empty() || name.len() > NAME_BYTES_MAX || RESERVED.contains(&name) {
        return Err(format!(
            "a table cannot have the name '{name}', so choose one with NAME={prefix}"
        ));
    }

    Ok((name.into(), prefix.into()))
}

/// Loads the state, or returns `None` if the schema has not been created.
pub(super) async fn load(client: &Client) -> Result<Option<Saved>, Halt> {
    if !has_table(client, "spaces").await? {
        return Ok(None);
    }

    let ask = "SELECT state::text FROM consortium.spaces";
    let row = client.query_typed_one(ask, &[]).await?;
    serde_json::from_str(row.get(0)).map(Some).map_err(|why| {
        let what = format!("the state in consortium.spaces cannot be read: {why}");
        Halt::stop(what, "if a newer release has written it, use that release")
    })
}

pub(super) async fn set_up(client: &Client) -> Result<(), Halt> {
    let ask = "SELECT FROM pg_namespace WHERE nspname = 'ledger'";
    if client.execute_typed(ask, &[]).await? > 0 {
        return Err(Halt::stop(
            "this database already has a schema 'ledger', which --spaces and --outbox need",
            "rename that schema. If it has the tables of a member named ledger, add --schema \
             ledger=NAME",
        ));
    }

    Ok(client.batch_execute(include_str!("setup.sql")).await?)
}

impl Saved {
    pub(super) async fn save(&mut self, client: &Client) -> Result<(), Halt> {
        for space in self.tables.values_mut().filter(|space| space.is_followed()) {
            space.condition = if space.is_stale || space.from > self.next {
                Condition::Loading
            } else {
                Condition::Current
            };
        }

        let json = serde_json::to_string(self).expect("the state must serialise to JSON");
        let save = "INSERT INTO consortium.spaces VALUES (true, $1::jsonb)
            ON CONFLICT (is_one) DO UPDATE SET state = excluded.state";
        client.execute_typed(save, &[(&json, Type::TEXT)]).await?;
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
            ("/", None),
            ("x=", None),
            ("x=\\x", None),
        ] {
            let want = want.map(|(name, prefix)| (name.to_owned(), prefix.to_owned()));
            assert_eq!(table_for(item).ok(), want, "{item}");
        }
    }
}
