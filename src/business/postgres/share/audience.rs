//! Manages the confidential space of an audience, and encrypts the operations that write to it.
//!
//! The ledger hides the names of the space's keys, so it cannot list the rows of one table. `share`
//! therefore reads the whole space when it connects, and keeps an [`Inventory`] of the names.
//!
//! Invariants:
//! - Nothing is encrypted unless the operator has named every reader of another member.
//!   Enforced by `checked_space`.
//! - The stream deletes only rows that the inventory has. Readers can test guesses of a hidden
//!   name, so any other deletion would tell them that a row outside their filter has changed.
//!   Enforced by `may_have_row`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use consortium_client::confidential::{ConfidentialError, Keyring};
use consortium_confidential::{Header, Names};
use consortium_records::{
    Code, Condition, ConfidentialSpace, NewSpace, Query, Rules, Transaction, Who,
};
use consortium_tables::{DELETED, Place, Position, space_of};
use tokio::time::Instant;

use super::super::Halt;
use super::super::compare::{Listing, State};
use super::super::halt::plain;
use super::Plan;
use super::leftovers::member_of;
use super::operations::judge;
use super::outbox::CHANGES_MAX;

/// How often `share` looks for a change of the readers while it has nothing to write.
const READERS_EVERY: Duration = Duration::from_secs(3);

/// The contents of an audience's space, including the changes that are on their way to it.
pub(super) struct Inventory {
    prefix: String,
    /// The space and its readers when it was read, or `None` if it did not exist.
    space: Option<ConfidentialSpace>,
    checked_at: Instant,
    /// The position when the space was read, both parsed and as stored.
    pub(super) position: Option<(Position, Bytes)>,
    /// The rows, as `TABLE/KEY`.
    rows: BTreeSet<Box<str>>,
    /// All other keys when the space was read. The values of pieces are not kept.
    others: BTreeMap<String, Bytes>,
    /// The stored keys of the entries that some reader cannot open, and that must be deleted,
    /// starting with the last one.
    pub(super) obsolete: Vec<Bytes>,
}

impl Inventory {
    /// Reads the audience's space, and checks its readers.
    pub(super) async fn read(plan: &Plan<'_>) -> Result<Self, Halt> {
        let keyring = plan.ledger.keyring()?;
        let prefix = space_of(&plan.owner);
        plan.ledger.expire_spaces();

        let mut inventory = Self {
            space: checked_space(plan, keyring).await?,
            prefix,
            checked_at: Instant::now(),
            position: None,
            rows: BTreeSet::new(),
            others: BTreeMap::new(),
            obsolete: Vec::new(),
        };

        if inventory.space.is_some() {
            inventory.read_entries(plan, keyring).await?;
        }
        Ok(inventory)
    }

    async fn read_entries(&mut self, plan: &Plan<'_>, keyring: &Keyring) -> Result<(), Halt> {
        // The position is read first. If our first operation still finds it, then no earlier
        // process has written anything while we were reading the rest.
        let position_key = Place::Position.key(&plan.owner);
        let position_key = keyring.stored_key(position_key.as_bytes()).await?;
        let query = Query::Get(position_key.clone(), None);
        let mut page = plan.ledger.page(&query, State::Since(0)).await?;
        if let Some(version) = page.answer.entries.pop().and_then(|entry| entry.version)
            && let Some(envelope) = version.value.clone()
        {
            let opened = plan.ledger.open(&position_key, &version).await?;
            let read = opened
                .ok()
                .and_then(|(_, json)| serde_json::from_slice(&json).ok());
            let position = read.unwrap_or_else(|| {
                // The count of rows provides serial numbers, which must not be used again.
                let mut position = Position::default();
                position.totals.rows = version.number * CHANGES_MAX as u64;
                position
            });
            self.position = Some((position, envelope));
        }

        let first_epoch = self.space.as_ref().map_or(0, latest_first_epoch);
        let mut has_old_entries = false;
        let mut entries = plan
            .ledger
            .stored(&self.prefix, State::Since(page.height.0));
        while let Some((stored_key, version)) = entries.next().await? {
            if stored_key == position_key {
                continue;
            }

            let header = Header::read(version.value.as_deref().unwrap_or_default());
            if header.is_ok_and(|header| header.epoch < first_epoch) {
                has_old_entries = true;
                self.obsolete.push(stored_key);
                continue;
            }

            match plan.ledger.open(&stored_key, &version).await? {
                Ok((key, value)) => self.add(key, value),
                Err(why) => {
                    plan.report.note(&format!("{why}, so it will be deleted"));
                    self.obsolete.push(stored_key);
                }
            }
        }

        if has_old_entries {
            plan.report.note(
                "a reader was added without the past, so the tables will be removed from the \
                 audience's space and copied again",
            );
            self.abandon_entries(keyring).await?;
        }
        Ok(())
    }

    fn add(&mut self, key: String, value: Bytes) {
        let name = &key[self.prefix.len()..];
        if let Some(row) = name.strip_prefix("table/") {
            self.rows.insert(row.into());
        } else if name.starts_with("piece/") {
            self.others.insert(key, Bytes::new());
        } else {
            self.others.insert(key, value);
        }
    }

    /// Makes all entries obsolete. Encrypting them again instead could show a new reader rows and
    /// columns that are no longer selected.
    async fn abandon_entries(&mut self, keyring: &Keyring) -> Result<(), Halt> {
        let sealer = keyring.sealer(self.prefix.as_bytes()).await?;
        let rows = std::mem::take(&mut self.rows).into_iter();
        let rows = rows.map(|row| format!("{}table/{row}", self.prefix));
        for key in rows.chain(std::mem::take(&mut self.others).into_keys()) {
            let stored_key = sealer.stored_key(key.as_bytes())?;
            self.obsolete.push(stored_key.into());
        }
        Ok(())
    }

    /// Creates the space if it does not exist.
    pub(super) async fn create_space(&mut self, plan: &Plan<'_>) -> Result<(), Halt> {
        if self.space.is_some() {
            return Ok(());
        }

        let rules = Rules {
            writers: [Who::Member(member_of(&plan.owner).into())].into(),
            ..Rules::default()
        };
        let new = NewSpace::new(Bytes::from(self.prefix.clone()), rules);
        let keyring = plan.ledger.keyring()?;
        let told = keyring
            .create_space(new, &plan.readers, Names::Hidden)
            .await?;

        let is_occupied =
            told.result.as_ref().map(|result| result.code) == Some(Code::Occupied as u16);
        if !is_occupied {
            judge(plan, &told)?;
        }

        plan.ledger.expire_spaces();
        self.space = checked_space(plan, keyring).await?;
        if self.space.is_none() {
            judge(plan, &told)?;
            return Err(Halt::passing("the audience's space is not certified yet"));
        }
        Ok(())
    }

    /// Fails with a transient error if the readers have changed, so that the space is read again.
    pub(super) async fn check_readers(&mut self, plan: &Plan<'_>) -> Result<(), Halt> {
        if self.checked_at.elapsed() < READERS_EVERY {
            return Ok(());
        }

        let now = plan.ledger.keyring()?.space(self.prefix.as_bytes()).await?;
        self.checked_at = Instant::now();
        if now != self.space {
            return Err(readers_changed());
        }
        Ok(())
    }

    pub(super) fn rows_count(&self) -> u64 {
        self.rows.len() as u64
    }

    /// Returns whether the space has the row `TABLE/KEY`.
    pub(super) fn has_row(&self, row: &str) -> bool {
        self.rows.contains(row)
    }

    /// Records whether the row `TABLE/KEY` exists, and returns whether it existed before.
    pub(super) fn set_row(&mut self, row: &str, exists: bool) -> bool {
        if exists {
            !self.rows.insert(row.into())
        } else {
            self.rows.remove(row)
        }
    }

    /// Returns the keys of the rows of `table`.
    pub(super) fn keys(&self, table: &str) -> impl Iterator<Item = &str> {
        let start = Box::<str>::from(format!("{table}/"));
        let rows = self.rows.range(start.clone()..);
        rows.map_while(move |row| row.strip_prefix(&*start))
    }

    /// Lists the entries under `prefix`. The values of rows and pieces are empty.
    pub(super) fn list(&self, prefix: &str) -> Listing {
        if let Some(Place::Row(table, "")) = Place::within(&prefix[self.prefix.len()..]) {
            return Listing::of(self.keys(table).map(|key| (key.into(), Bytes::new())));
        }
        let entries = self.others.range(prefix.to_owned()..);
        Listing::of(
            entries.map_while(|(key, value)| {
                Some((key.strip_prefix(prefix)?.to_owned(), value.clone()))
            }),
        )
    }

    /// Encrypts `changes` and `position` as a transaction that succeeds only if the stored position
    /// is `written`.
    pub(super) async fn seal(
        &self,
        plan: &Plan<'_>,
        position: &Position,
        written: Option<Bytes>,
        changes: BTreeMap<String, Option<Bytes>>,
    ) -> Result<Transaction, Halt> {
        let keyring = plan.ledger.keyring()?;
        let sealer = keyring.sealer(self.prefix.as_bytes()).await?;
        if Some(sealer.epoch()) != self.space.as_ref().map(|space| space.epoch) {
            return Err(readers_changed());
        }

        let nonce = [u64::from(position.run), position.step].map(u64::to_le_bytes);
        let put = |key: &str, value: &[u8]| {
            let sealed = sealer.seal(key.as_bytes(), value, nonce.as_flattened())?;
            let envelope = Bytes::from(sealed.envelope);
            Ok::<_, ConfidentialError>((Bytes::from(sealed.stored_key), Some(envelope)))
        };

        let json = serde_json::to_vec(position).expect("a position must serialise to JSON");
        let first = put(&Place::Position.key(&plan.owner), &json)?;
        let condition = written.map_or(Condition::Absent, Condition::Value);
        let mut all = Transaction::default().only_if(first.0.clone(), condition);
        all.changes.push(first);

        let mut deleted = Vec::new();
        for (key, value) in &changes {
            if let Some(value) = value {
                all.changes.push(put(key, value)?);
            } else {
                let stored_key = sealer.stored_key(key.as_bytes())?;
                all.changes.push((stored_key.into(), None));
                deleted.push(&key[self.prefix.len()..]);
            }
        }

        if !deleted.is_empty() {
            let key = [&self.prefix, DELETED].concat();
            all.changes.push(put(&key, deleted.join("\0").as_bytes())?);
        }

        // The order of the names would otherwise show, and members check sorted keys faster.
        all.changes.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        Ok(all)
    }
}

pub(super) fn readers_changed() -> Halt {
    Halt::passing("the readers of the audience or their keys have changed")
}

/// Returns the lowest epoch that every reader can open.
fn latest_first_epoch(space: &ConfidentialSpace) -> u32 {
    let epochs = space.readers.values().map(|reader| reader.first_epoch);
    epochs.max().unwrap_or(0)
}

/// Returns the audience's space if it exists, after checking that it is what the operator expects.
async fn checked_space(
    plan: &Plan<'_>,
    keyring: &Keyring,
) -> Result<Option<ConfidentialSpace>, Halt> {
    let prefix = space_of(&plan.owner);
    let space = keyring.space(prefix.as_bytes()).await?;
    let Some(space) = space.filter(|space| !space.is_removed && space.prefix == prefix.as_bytes())
    else {
        return Ok(None);
    };

    if space.names != Names::Hidden {
        return Err(Halt::stop(
            format!("the space {prefix} would show the keys of the rows to all members"),
            "choose another name with --audience, or create that space again with --hide-keys",
        ));
    }

    let readers = || space.readers.values().map(|reader| &reader.who);
    let is_expected =
        |who: &&Who| plan.readers.contains(who) || who.member() == Some(member_of(&plan.owner));
    if let Some(who) = readers().find(|who| !is_expected(who)) {
        let who = plain(&who.to_string());
        return Err(Halt::stop(
            format!("{who} can read the space {prefix}, but is not named in --for"),
            format!(
                "add {who} to --for and name the audience with --audience, or run `consortium \
                 space change {prefix} --remove-readers {who}`"
            ),
        ));
    }

    for who in &plan.readers {
        if readers().all(|reader| reader != who) {
            plan.report.note(&plain(&format!(
                "{who} is not a reader of {prefix}, and receives nothing. To change that, run \
                 `consortium space change {prefix} --add-readers {who}`"
            )));
        }
    }

    // This fails unless our own key can read the space, so that no entry is mistaken for damaged.
    keyring.sealer(prefix.as_bytes()).await?;
    Ok(Some(space))
}
