//! Turns events into changes of the tables of spaces.
//!
//! Changes are collected in memory and written at the next commit. Votes, evictions and grants
//! change a space in ways that no event lists, so they mark its table as stale instead, and
//! `schedule` reloads it.
//!
//! Invariants:
//! - Nothing that a partner writes makes a call fail.
//!   Tested by `no_bytes_stop_the_copy_and_a_check_finds_what_was_changed_locally`.
//! - A `forget` always reaches the history, whatever the state of the table.
//!   Tested by `forget_reaches_the_table_and_its_history_even_across_pruned_events`.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::Event;
use consortium_client::Page;
use consortium_client::feed::{Change, Kind};
use consortium_client::unstable::{Meaning, News, Reload, meaning};
use consortium_records::Operation;
use consortium_tables::{Part, Stamp};
use tokio_postgres::Client;

use super::action::{Action, write_actions};
use super::agreements::{self, Step};
use super::figures::FigureViews;
use super::history;
use super::orphans;
use super::private::Afterwards;
use super::row::{LEFT_OUT, RowMaker, Stored};
use super::rulebook::Declarations;
use super::schedule::Schedule;
use super::state::{self, Condition, Saved, Space};
use super::table::{Erased, Table};
use crate::Halt;
use crate::apply::fault::Trouble;
use crate::apply::history::Restore;
use crate::apply::rows::BATCH_BYTES_MAX;
use crate::apply::{Plan, migrate};
use crate::compare::State;
use crate::halt::plain;

/// The most records that wait to be opened together. Each keeps its transaction in memory.
const UNOPENED_MAX: usize = 128;

/// The tables of spaces and agreements.
pub(super) struct Copies<'a> {
    plan: &'a Plan<'a>,
    pub(super) saved: Saved,
    actions: BTreeMap<String, Vec<Action>>,
    /// For each table, the records with private fields whose actions have no real row yet, each
    /// with the index of its action.
    unopened: BTreeMap<String, Vec<(usize, Change)>>,
    steps: Vec<Step>,
    queued_bytes: usize,
    /// The time of the last event before the queued changes.
    written_until_us: u64,
    schedule: Schedule<'a>,
    declarations: Declarations<'a>,
    figures: FigureViews<'a>,
    /// Whether a version of the rulebook has taken effect since the last commit.
    has_new_rulebook: bool,
}

impl<'a> Copies<'a> {
    /// Resumes from `saved`, and takes account of new options. `now` shows the newest state.
    pub(super) async fn open(
        plan: &'a Plan<'a>,
        client: &Client,
        saved: Option<Saved>,
        now: &Page,
        member: Option<String>,
    ) -> Result<Self, Halt> {
        let is_new = saved.is_none();
        let mut copies = Self {
            plan,
            saved: saved.unwrap_or_default(),
            actions: BTreeMap::new(),
            unopened: BTreeMap::new(),
            steps: Vec::new(),
            queued_bytes: 0,
            written_until_us: 0,
            schedule: Schedule::new(plan),
            declarations: Declarations::open(plan, now.height.0).await?,
            figures: FigureViews::new(plan),
            has_new_rulebook: false,
        };
        if is_new {
            state::set_up(client).await?;
        }
        migrate::spaces(client).await?;
        copies.saved.note_whole_tables();
        migrate::space_tables(plan, client, &mut copies.saved).await?;

        let restore = Restore::of(plan);
        // A new history begins with the oldest event, unless the ledger has inherited entries.
        let replays = is_new && plan.has_history && restore.is_none();
        let chain = plan.chain();
        if mem::replace(&mut copies.saved.chain, chain.clone()) != chain && !replays {
            copies.skip_to(now);
            for space in copies.saved.tables.values_mut() {
                space.from = 0;
                space.height = 0;
                space.first = None;
                space.backfill = None;
                space.miss_from(0);
            }
            if let Some(restore) = restore {
                history::mark_lost(client, restore).await?;
            }
        }

        copies.review_options(member);
        let reviewed = copies.review_tables(client).await;
        reviewed.map_err(Trouble::into_halt)?;
        let saved = &mut copies.saved;
        copies.declarations.add_tables(client, saved).await?;
        copies.review_fronts(client).await?;
        copies.written_until_us = copies.saved.time_us;
        copies.saved.has_forgettable = plan.sql.has_forgettable;
        copies.saved.save(client).await?;
        Ok(copies)
    }

    fn review_options(&mut self, member: Option<String>) {
        let plan = self.plan;
        let saved = &mut self.saved;
        let reader = plan.reader_text();
        let has_changed = saved.member != member
            || saved.reader != reader
            || saved.has_history != plan.has_history
            || saved.has_forgettable != plan.sql.has_forgettable;

        saved.member = member;
        saved.reader = reader;
        saved.has_history = plan.has_history;
        if has_changed || plan.is_again.get() {
            saved.miss_from(0);
        }
    }

    /// Creates the tables that are missing, and stops following those that are no longer named.
    async fn review_tables(&mut self, client: &Client) -> Result<(), Trouble> {
        let options = &self.plan.sql;
        let is_again = self.plan.is_again.get();
        let mut earlier = mem::take(&mut self.saved.tables);
        let names = BTreeSet::from_iter(earlier.keys().chain(options.spaces.keys()).cloned());
        for name in &names {
            let known = earlier.remove(name);
            let mut space = known.clone().unwrap_or_default();
            let table = Table {
                client,
                name,
                space: &space,
            };
            let exists = known.is_some() && table.exists().await?;
            let prefix = match options.spaces.get(name) {
                None if exists && self.declarations.keeps(name, &space) => Some(&space.prefix),
                named => named,
            };
            let prefix = prefix.cloned();

            // Values that we stop following would be out of the reach of `forget`.
            let drops_values = space.condition != Condition::Excluded && prefix.is_none()
                || self.saved.has_forgettable && !options.has_forgettable
                || !exists && known.is_some();
            if space.is_forgettable && drops_values {
                table.erase_history(Erased::All, LEFT_OUT).await?;
            }
            if space.is_forgettable && exists && (drops_values || is_again) {
                table.erase(Erased::All, LEFT_OUT).await?;
            }
            if drops_values {
                table.withhold_history(None, Afterwards::StayOut).await?;
            }
            if space.marks.is_some() && exists && (drops_values || is_again) {
                // The application may have dropped them.
                table.add_marks().await?;
                table.withhold(None, Afterwards::StayOut).await?;
            }

            match &prefix {
                None if !exists => continue,
                None => {
                    space.condition = Condition::Excluded;
                    space.is_stale = false;
                    space.fault = None;
                    space.left_out = None;
                    space.columns_fault = None;
                    self.plan.report.warning(&why_excluded(name, &space));
                }
                Some(prefix) if !exists => {
                    let orphan = orphans::adopt(client, name, prefix).await?;
                    if orphan.is_none() {
                        table.create().await?;
                    }
                    space = orphan.unwrap_or_else(|| Space::loading(prefix));
                }
                Some(prefix) if *prefix != space.prefix => {
                    let what = format!("the table ledger.{name} has the space {}", space.prefix);
                    let next = format!("drop that table, or choose another with NAME={prefix}");
                    return Err(Halt::stop(plain(&what), next).into());
                }
                Some(_) if space.condition == Condition::Removed && is_again => {
                    space.condition = Condition::Loading;
                    space.first = None;
                }
                Some(_) if space.condition == Condition::Excluded => {
                    space.condition = Condition::Loading;
                    space.is_stale = true;
                }
                Some(_) => {}
            }

            space.set_history(self.plan.has_history && prefix.is_some());
            self.saved.tables.insert(name.clone(), space);
        }
        Ok(())
    }

    /// Restores the fronts that the application has dropped, and adds its new columns to them.
    async fn review_fronts(&mut self, client: &Client) -> Result<(), Halt> {
        for (name, space) in &mut self.saved.tables {
            let table = Table {
                client,
                name,
                space,
            };
            // The reload tries again, and reports the fault.
            if table.isolate(table.review_front()).await?.is_err() {
                space.mark_stale();
            }
        }
        Ok(())
    }

    /// Continues with the first event after the state of `now`.
    pub(super) fn skip_to(&mut self, now: &Page) {
        self.declarations.mark_stale();
        self.figures.mark_stale();
        let saved = &mut self.saved;
        saved.miss_from(saved.time_us);
        saved.skipped_after_us.get_or_insert(saved.time_us);

        saved.next = now.sequence;
        saved.height = now.height.0;
        saved.time_us = now.time_us;
    }

    /// Takes an event, and returns whether it has changed anything.
    pub(super) async fn take(&mut self, event: &Event) -> Result<bool, Halt> {
        if event.sequence < self.saved.next {
            return Ok(false);
        }

        self.saved.note_whole_tables();

        let ledger = &self.plan.ledger;
        let changes = Change::all_of(event, self.plan.reader())?;

        let mut has_changed = false;
        if changes.iter().all(|change| change.kind == Kind::Reload) {
            has_changed = self.on_space_operation(event);
        }
        for change in &changes {
            has_changed |= match meaning(News::Change(change)) {
                Meaning::Store => self.on_write(change).await?,
                Meaning::EraseRecord => self.on_erasure(&change.stored_key, |stored_key, space| {
                    let in_table = change.sequence >= space.from;
                    Action::Forget {
                        stored_key,
                        in_table,
                    }
                }),
                // Without that option, no table has erasable fields.
                Meaning::EraseFields if !self.plan.sql.has_forgettable => false,
                Meaning::EraseFields => {
                    self.on_erasure(&change.key, |stored_key, _| Action::Withhold { stored_key })
                }
                Meaning::Reload(reload) => self.on_reload(change, &reload),
                Meaning::NewRulebook => {
                    self.declarations.mark_stale();
                    self.has_new_rulebook = true;
                    true
                }
                Meaning::Agreement => {
                    let member = self.saved.member.as_deref();
                    let step = Box::pin(Step::of(&ledger.entries, member, event, change)).await?;
                    self.queued_bytes += step.as_ref().map_or(0, Step::bytes);
                    let has_step = step.is_some();
                    self.steps.extend(step);
                    has_step
                }
                Meaning::Closed | Meaning::Nothing => false,
            };
        }

        let saved = &mut self.saved;
        if event.height.0 != saved.height {
            saved.height = event.height.0;
            saved.time_us = Stamp::of(event).time_us;
        }
        saved.next = event.sequence + 1;

        // The commit shows that a table is no longer ahead.
        Ok(has_changed || saved.tables.values().any(|space| space.from == saved.next))
    }

    async fn on_write(&mut self, change: &Change) -> Result<bool, Halt> {
        let rulebook = self.declarations.rulebook();
        let value = change.value.as_deref();
        self.figures.on_write(rulebook, &change.stored_key, value);

        let plan = self.plan;
        let mut has_changed = false;
        for (name, space) in &self.saved.tables {
            let is_inside = change.stored_key.starts_with(space.prefix.as_bytes());
            if !is_inside || space.condition == Condition::Excluded {
                continue;
            }

            let is_new = change.sequence >= space.from;
            let in_table = is_new && !space.is_stale;
            // No event shows which rulebook has created the space, so one from before the first
            // load may be a stranger's write to the free prefix. The backfill adds the versions.
            let is_early = space.declared_as.is_some() && space.first > Some(change.sequence);
            let in_history = plan.has_history && space.is_followed() && !is_early;
            if !in_table && !in_history {
                continue;
            }

            let mut stored = Stored::of_change(change);
            if !space.is_followed() {
                stored.value = None;
            }

            let actions = self.actions.entry(name.clone()).or_default();
            if space.has_private_fields && stored.value.take().is_some() {
                let unopened = self.unopened.entry(name.clone()).or_default();
                unopened.push((actions.len(), change.clone()));
            }

            let maker = RowMaker::new(plan, space);
            let row = Box::new(maker.row(&stored, None).await?.detached());
            self.queued_bytes += row.bytes();

            let action = Action::Write {
                row,
                in_table,
                in_history,
            };
            actions.push(action);
            has_changed = true;
        }

        if self.unopened.values().map(Vec::len).sum::<usize>() >= UNOPENED_MAX {
            self.open_records().await?;
        }
        Ok(has_changed)
    }

    /// Opens the `unopened` records together, and builds their rows. Opening them one at a time
    /// would cost a round trip for every record that needs a request.
    async fn open_records(&mut self) -> Result<(), Halt> {
        for (name, records) in mem::take(&mut self.unopened) {
            let maker = RowMaker::new(self.plan, &self.saved.tables[&name]);
            let (indices, changes): (Vec<_>, Vec<_>) = records.into_iter().unzip();
            let rows = maker.changed_rows(&changes).await?;

            let actions = self.actions.entry(name).or_default();
            for (index, opened) in indices.into_iter().zip(rows) {
                let Action::Write { row, .. } = &mut actions[index] else {
                    unreachable!("the action of a record is a write");
                };
                self.queued_bytes += opened.bytes();
                **row = opened.detached();
            }
        }
        Ok(())
    }

    /// Queues an `action` for each table that may have `record_key`.
    fn on_erasure(&mut self, record_key: &[u8], action: impl Fn(Bytes, &Space) -> Action) -> bool {
        let mut has_changed = false;
        for (name, space) in &self.saved.tables {
            if record_key.starts_with(space.prefix.as_bytes())
                && space.condition != Condition::Excluded
            {
                let stored_key = Bytes::copy_from_slice(record_key);
                self.queued_bytes += size_of::<Action>() + stored_key.len();
                let actions = self.actions.entry(name.clone()).or_default();
                actions.push(action(stored_key, space));
                has_changed = true;
            }
        }
        has_changed
    }

    fn on_reload(&mut self, change: &Change, reload: &Reload) -> bool {
        if reload.may_change_rulebook {
            self.declarations.mark_stale();
        }

        self.figures.on_reload(self.declarations.rulebook(), reload);
        self.saved.are_agreements_stale = true;
        for space in self.saved.tables.values_mut() {
            let prefix = space.prefix.as_bytes();
            if reload.within(prefix, space.has_private_fields).is_none() {
                continue;
            }

            let time_us = if reload.opens_history {
                0
            } else {
                change.time_us
            };
            if change.sequence >= space.from {
                space.miss_from(time_us);
                self.schedule.is_urgent |= space.condition == Condition::Missing;
            } else {
                space.miss_versions_from(time_us);
            }
        }
        true
    }

    /// Reloads a table at once if a rulebook has given its space the first private fields, because
    /// the next event may need its marks.
    async fn notice_private_fields(&mut self) -> Result<(), Halt> {
        let state = State::Since(self.saved.height);
        for space in self.saved.tables.values_mut() {
            let is_plain = !space.is_confidential && !space.is_forgettable;
            if space.has_private_fields || !is_plain || !space.is_followed() {
                continue;
            }

            let page = self.plan.first_space(&space.prefix, state).await?;
            if let Some(found) = page.answer.spaces.first()
                && found.prefix == space.prefix
                && found.rules.has_private_fields()
            {
                space.has_private_fields = true;
                space.mark_stale();
                self.schedule.is_urgent = true;
            }
        }
        Ok(())
    }

    /// Reloads the empty tables at once, because a rulebook may have created their spaces or
    /// changed how they store values.
    async fn reload_empty_tables(&mut self, client: &Client) -> Result<(), Halt> {
        for (name, space) in &mut self.saved.tables {
            if matches!(space.condition, Condition::Excluded | Condition::Removed) {
                continue;
            }

            let table = Table {
                client,
                name,
                space,
            };
            if table.isolate(table.is_empty()).await? != Ok(false) {
                space.mark_stale();
                self.schedule.is_urgent = true;
            }
        }
        Ok(())
    }

    /// Notices that one of the spaces is created or removed without a vote.
    fn on_space_operation(&mut self, event: &Event) -> bool {
        let (prefix, is_creation) = match Part::operation_of(event) {
            Some(Operation::CreateSpaceWith(new)) => (new.prefix, true),
            Some(Operation::CreateSpace(prefix, _) | Operation::ClaimSpace(prefix, _)) => {
                (prefix, true)
            }
            Some(Operation::RemoveSpace(prefix)) => (prefix, false),
            _ => return false,
        };

        let sequence = event.sequence;
        let mut has_changed = false;
        let tables = self.saved.tables.iter_mut();
        for (name, space) in tables.filter(|(_, space)| space.prefix.as_bytes() == prefix) {
            has_changed = true;
            let was_loaded = space.first.is_some_and(|first| first <= sequence);
            if is_creation && was_loaded && space.condition != Condition::Excluded {
                // Our space must have been removed, even if no reload has found its prefix free.
                space.condition = Condition::Removed;
                space.is_stale = true;
                let actions = self.actions.entry(name.clone()).or_default();
                actions.push(Action::DeleteSince {
                    height: event.height.0,
                    time_us: Stamp::of(event).time_us,
                });
            } else if sequence >= space.from {
                space.mark_stale();
                self.schedule.is_urgent |= space.condition == Condition::Missing;
            } else if space.first > Some(sequence) {
                let actions = self.actions.entry(name.clone()).or_default();
                actions.push(Action::ClearHistory);
            }
        }
        has_changed
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.schedule.is_urgent || self.has_new_rulebook || self.queued_bytes > BATCH_BYTES_MAX
    }

    /// Returns the time until [`Copies::write`] has work to do even without an event.
    pub(super) fn until_due(&self) -> Option<Duration> {
        let tables = self.schedule.until_due(&self.saved);
        let columns = self.declarations.until_due(&self.saved);
        let figures = self.figures.until_due();
        tables.into_iter().chain(columns).chain(figures).min()
    }

    /// Writes the changes, the reloads that are due and the position. Returns the changed tables.
    pub(super) async fn write(&mut self, client: &Client) -> Result<BTreeSet<String>, Halt> {
        self.open_records().await?;

        let mut changed = BTreeSet::new();
        for (name, actions) in mem::take(&mut self.actions) {
            let table = Table {
                client,
                name: &name,
                space: &self.saved.tables[&name],
            };
            let outcome = write_actions(table, &actions).await?;
            if let Some(space) = self.saved.tables.get_mut(&name) {
                space.on_written(outcome, self.written_until_us);
            }
            changed.insert(name);
        }

        for step in mem::take(&mut self.steps) {
            if step.write(client).await? {
                changed.insert("agreements".into());
            }
        }
        if changed.contains("agreements") {
            // An agreement may have executed during events that were skipped.
            let followed_until_us = self.saved.skipped_after_us.unwrap_or(self.saved.time_us);
            agreements::expire(client, followed_until_us).await?;
        }
        self.queued_bytes = 0;
        self.written_until_us = self.saved.time_us;

        if mem::take(&mut self.has_new_rulebook) {
            self.reload_empty_tables(client).await?;
            self.notice_private_fields().await?;
        }

        let saved = &mut self.saved;
        let declared = self.declarations.run(client, saved, &mut changed);
        if Box::pin(declared).await? {
            self.schedule.is_urgent = true;
            self.figures.mark_stale();
        }
        self.schedule.run(client, saved, &mut changed).await?;

        let rulebook = self.declarations.rulebook();
        Box::pin(self.figures.run(client, rulebook, saved.next, &mut changed)).await?;
        saved.save(client).await?;
        Ok(changed)
    }
}

/// Returns the warning for a table that the options no longer ask for.
fn why_excluded(name: &str, space: &Space) -> String {
    let prefix = &space.prefix;
    let why = if space.declared_as.is_some() {
        "apply does not follow the rulebook. Add --rulebook".into()
    } else {
        format!("--spaces does not name it. Add {name}={prefix} to that option")
    };
    plain(&format!(
        "ledger.{name} is no longer updated, because {why}, or drop the table of its rows if you \
         do not need it"
    ))
}
