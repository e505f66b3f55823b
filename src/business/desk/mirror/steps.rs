//! Groups the changes that a follower reports by their transactions, so that nobody sees half of a
//! hand-over.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use consortium_client::entries::{Change, Content, Entries, Error, Follower};
use consortium_client::feed::Position;
use consortium_client::unstable::{Meaning, News, Reload, is_amid_removal, meaning};
use consortium_records::RULEBOOK;

use super::copy::Item;
use super::row::Row;
use super::table::Table;
use crate::spaces::ActiveRulebook;

/// What one transaction has changed.
#[derive(Default)]
pub(crate) struct Step {
    pub(crate) sequence: u64,
    /// It is 0 if nothing has changed.
    pub(crate) height: u64,
    pub(crate) items: Vec<Item>,
    /// The prefixes under which keys must be listed again.
    pub(crate) reloads: Vec<Bytes>,
    /// The keys of the records whose private fields have been erased.
    pub(crate) erased: Vec<Bytes>,
    /// Whether the rulebook must be read again.
    pub(crate) may_change_rulebook: bool,
    /// Whether any value may be gone, so that remembered changes and typed texts could outlast it.
    pub(crate) has_erasure: bool,
    /// Whether the transaction erases a whole record. Its row then describes the erasure.
    pub(crate) is_forget: bool,
}

pub(crate) struct Steps {
    follower: Follower,
    /// The part of the next step that has arrived.
    partial: Step,
}

impl Steps {
    pub(crate) fn from(entries: &Entries, start: impl Into<Position>) -> Result<Self, Error> {
        Ok(Self {
            follower: entries.follow("", start)?.reveal(),
            partial: Step::default(),
        })
    }

    /// Returns the first transaction that has not been returned.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.follower.position().sequence()
    }

    pub(super) fn is_amid_removal(&self) -> bool {
        is_amid_removal(self.follower.position())
    }

    /// Waits for the next transaction. After an error, the next call continues with it.
    pub(crate) async fn next(&mut self, rulebook: &ActiveRulebook) -> Result<Step, Error> {
        let sequence = self.next_sequence();
        while self.next_sequence() == sequence {
            let Some((raw, change)) = self.follower.advance().await? else {
                continue;
            };

            let step = &mut self.partial;
            step.height = raw.height.0;
            if raw.agreement.is_some() && !matches!(step.items.first(), Some(Item::Agreement)) {
                step.items.insert(0, Item::Agreement);
            }
            match meaning(News::Change(&raw)) {
                Meaning::Store => step.add_opened(change, rulebook),
                Meaning::EraseRecord => {
                    step.is_forget = true;
                    step.add_opened(change, rulebook);
                }
                Meaning::EraseFields => step.add_erasure(raw.key, rulebook),
                Meaning::Reload(reload) => step.add_reload(&reload, rulebook),
                Meaning::NewRulebook => step.may_change_rulebook = true,
                Meaning::Agreement | Meaning::Closed | Meaning::Nothing => {}
            }
        }

        self.partial.sequence = sequence;
        Ok(mem::take(&mut self.partial))
    }
}

impl Step {
    /// Replaces the items with a reload of every space, which tells callers of a new rulebook.
    pub(crate) fn announce_rulebook(&mut self, rulebook: &ActiveRulebook) {
        let names = rulebook.spaces().iter().map(|space| space.name.clone());
        self.items = names.map(|space| Item::Reload { space }).collect();
    }

    /// Stores the records in those of the `tables` that exist.
    pub(super) fn store_in(&self, tables: &mut BTreeMap<String, Table>, bytes_max: usize) {
        for item in &self.items {
            if let Item::Record { space, row } = item
                && let Some(table) = tables.get_mut(space)
            {
                if self.is_forget {
                    table.forget(row, bytes_max);
                } else {
                    table.insert(Arc::clone(row), bytes_max);
                }
            }
        }
    }

    fn add_erasure(&mut self, key: Bytes, rulebook: &ActiveRulebook) {
        if let Some(space) = rulebook.space_of(&key) {
            let space = space.name.clone();
            self.has_erasure = true;
            self.erased.push(key.clone());
            self.items.push(Item::Erasure { space, key });
        }
    }

    fn add_reload(&mut self, reload: &Reload, rulebook: &ActiveRulebook) {
        self.may_change_rulebook |= reload.may_change_rulebook;
        for space in rulebook.spaces() {
            // Records can have private fields that the rulebook no longer declares.
            if let Some(prefix) = reload.within(&space.prefix, true) {
                let space = space.name.clone();
                self.has_erasure = true;
                self.reloads.push(prefix);
                self.items.push(Item::Reload { space });
            }
        }
    }

    fn add_opened(&mut self, change: Option<Change>, rulebook: &ActiveRulebook) {
        if let Some(Change::Reload { prefix, .. }) = change {
            // A hidden name is erased with its value, so only its space is known.
            let reload = Reload {
                prefix,
                ..Reload::default()
            };
            self.add_reload(&reload, rulebook);
        } else if let Some(Change::Entry(entry)) = change {
            self.may_change_rulebook |= entry.key == RULEBOOK;
            if let Some(space) = rulebook.space_of(&entry.key) {
                self.has_erasure |= entry.content == Content::Forgotten;
                self.items.push(Item::Record {
                    space: space.name.clone(),
                    row: Arc::new(Row::of(*entry, space)),
                });
            }
        }
    }
}
