//! The part of `apply --check` that compares the tables of spaces with the certified state.
//!
//! A table is compared with its space as of the last block that `apply` has reached. It may have
//! committed in the middle of that block, so unless it has read all events, a key that this block
//! has changed does not count as a difference.

use bytes::Bytes;
use consortium_client::Page;
use consortium_records::{Moment, Query};

use super::listing::{Listing, Sweep, not_served};
use super::row::{Row, RowMaker, live_version};
use super::state::{self, Condition, Saved};
use super::table::Table;
use super::{check_agreements, present};
use crate::Halt;
use crate::apply::check::{CHANGED, MISSING, NOT_ON_LEDGER, WHOLE_TABLE};
use crate::apply::fault::Trouble;
use crate::apply::snapshot::Snapshot;
use crate::apply::{self, Checked, Plan};
use crate::compare::State;
use crate::halt::plain;

/// Compares the tables as they are in `snapshot`.
pub(in crate::apply) async fn check(
    plan: &Plan<'_>,
    snapshot: &Snapshot<'_>,
) -> Result<Vec<Checked>, Halt> {
    let client = snapshot.client;
    let Some(saved) = state::load(client).await? else {
        return Ok(Vec::new());
    };

    let now = present(plan, saved.next).await?;
    let reader = plan.reader_text();

    let mut incomplete = state::incomplete_tables(client).await?;

    let mut all = Vec::new();
    for (name, space) in &saved.tables {
        let table = Table {
            client,
            name,
            space,
        };
        let mut checked = Checked {
            table: format!("ledger.{name}"),
            height: saved.height.max(space.height),
            behind: now.sequence.saturating_sub(saved.next.max(space.from)),
            ..Checked::default()
        };

        let why_not = match space.condition {
            Condition::Excluded => continue,
            Condition::Loading => Some("is still loading"),
            Condition::Paused => Some("is paused, and ledger.spaces says why"),
            Condition::Missing | Condition::Removed => Some("has no space on the ledger"),
            Condition::Current | Condition::Incomplete
                if (space.is_confidential || space.has_private_fields)
                    && reader != saved.reader =>
            {
                Some("was decrypted with another key, so check it with that key")
            }
            Condition::Current | Condition::Incomplete => None,
        };

        if let Some(why) = why_not {
            checked.paused = Some(plain(&format!("{} {why}", checked.table)));
            checked.state = apply::Condition::Paused;
        } else if !checked.lock(snapshot, &table.qualified()).await? {
            // `checked` now says why the table cannot be read.
        } else if table.exists().await? {
            let mut comparison = Comparison {
                plan,
                saved: &saved,
                table,
                is_behind: now.sequence > saved.next,
                sweep: Sweep::default(),
                checked: &mut checked,
            };
            comparison.run(&now).await.map_err(Trouble::into_halt)?;
        } else {
            checked.differs(WHOLE_TABLE, MISSING);
        }

        if let Some(why) = incomplete.remove(name)
            && checked.state == apply::Condition::Current
        {
            checked.state = apply::Condition::Incomplete;
            checked.problem = Some(plain(&why));
        }
        all.push(checked);
    }

    let behind = now.sequence.saturating_sub(saved.next);
    all.extend(check_agreements::check(plan, client, &saved, behind).await?);
    Ok(all)
}

struct Comparison<'a> {
    plan: &'a Plan<'a>,
    saved: &'a Saved,
    table: Table<'a>,
    /// Whether the ledger has events that the snapshot lacks.
    is_behind: bool,
    sweep: Sweep,
    checked: &'a mut Checked,
}

impl Comparison<'_> {
    async fn run(&mut self, now: &Page) -> Result<(), Trouble> {
        let ledger = &self.plan.ledger;
        let space = self.table.space;
        let height = self.checked.height;
        let maker = RowMaker {
            entries: &ledger.entries,
            space,
            has_forgettable: self.saved.has_forgettable,
        };

        let mut listing = Listing::start(ledger, &space.prefix, now, Some(height)).await?;
        self.is_behind |= listing.sequence > self.saved.next;
        while let Some(page) = listing.take() {
            self.sweep.advance(&page.entries);
            let mut entries = page.entries;
            entries.retain(|entry| live_version(entry).is_some());
            let rows = maker.rows(entries).await?;
            let rows = Vec::from_iter(&rows);

            self.checked.rows += rows.len() as u64;
            for differing in self.table.compare(&rows, false).await? {
                let row = rows[differing.index];
                let how = if differing.is_missing {
                    MISSING
                } else {
                    CHANGED
                };
                self.note(&row.key, row.stored_key.clone(), how).await?;
            }

            self.note_strays(&rows, &listing.closed).await?;
            listing.advance(page.rest).await?;
        }

        if let Some(prefix) = listing.closed.first() {
            let why = not_served(prefix);
            self.checked.problem = Some(format!("only partly compared, because {why}"));
        }

        self.sweep.finish();
        self.note_strays(&[], &listing.closed).await
    }

    async fn note_strays(&mut self, listed: &[&Row], closed: &[Bytes]) -> Result<(), Trouble> {
        let table = self.table.qualified();
        let select = |strays: &str| {
            format!(
                "SELECT key, coalesce(stored_key, convert_to(key, 'UTF8')) FROM {table}
                WHERE {strays}"
            )
        };

        let strays = self.sweep.strays(self.table, listed, closed, select);
        for row in strays.await? {
            let stored_key = Bytes::copy_from_slice(row.get(1));
            self.note(row.get(0), stored_key, NOT_ON_LEDGER).await?;
        }
        Ok(())
    }

    /// Counts a difference, unless the ledger cannot tell what the row should be.
    async fn note(&mut self, key: &str, stored_key: Bytes, how: &'static str) -> Result<(), Halt> {
        let height = self.checked.height;
        let query = Query::Get(stored_key, Some(Moment::Height(height)));
        if self.is_behind && query.to_bytes().is_ok() {
            let mut page = self.plan.ledger.page(&query, State::Since(height)).await?;
            if let Some(entry) = page.answer.entries.pop()
                && entry
                    .version
                    .is_none_or(|version| version.height == height || version.is_forgotten)
            {
                return Ok(());
            }
        }

        self.checked.differs(key, how);
        Ok(())
    }
}
