//! Turns events into changes of the tables of spaces, and decides when a table is reloaded.
//!
//! Changes are collected in memory and written at the next commit. Votes, evictions and grants
//! change a space in ways that no event lists, so they mark its table as stale instead.
//!
//! Invariants:
//! - Nothing that a partner writes makes a call fail.
//!   Tested by `no_bytes_stop_the_copy_and_a_check_finds_what_was_changed_locally`.
//! - A `forget` always reaches the history, whatever the state of the table.
//!   Tested by `forget_reaches_the_table_and_its_history_even_across_pruned_events`.
//! - Reloads take at most half of the time, because the owner of a space can cause them at will.
//!   The exception is an event that may have created a missing space, which causes a reload at
//!   once. Enforced by `until_reload`.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::DetailedEvent;
use consortium_application::records::Operation;
use consortium_client::Page;
use consortium_client::committee::Height;
use consortium_client::feed::{Change, Kind};
use consortium_tables::{Part, Stamp};
use tokio::time::Instant;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::action::{Action, write_actions};
use super::agreements::{self, Step};
use super::reload::Reload;
use super::row::{LEFT_OUT, RowMaker, Stored};
use super::state::{self, Condition, Saved, Space};
use super::table::{Erased, Table};
use crate::Halt;
use crate::apply::Plan;
use crate::apply::rows::BATCH_BYTES_MAX;
use crate::halt::plain;

/// The interval at which the members are asked whether a removal has ended.
const REMOVAL_POLL: Duration = Duration::from_secs(2);

/// The tables of spaces and agreements.
pub(super) struct Copies<'a> {
    plan: &'a Plan<'a>,
    pub(super) saved: Saved,
    actions: BTreeMap<String, Vec<Action>>,
    steps: Vec<Step>,
    queued_bytes: usize,
    /// The height and time after which events have been skipped.
    gap: Option<(u64, u64)>,
    /// Whether a missing space may have appeared, whose events cannot be read before a reload.
    is_reload_urgent: bool,
    reload_at: Instant,
    removal_poll_at: Instant,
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
            steps: Vec::new(),
            queued_bytes: 0,
            gap: None,
            is_reload_urgent: false,
            reload_at: Instant::now(),
            removal_poll_at: Instant::now(),
        };
        if is_new {
            state::set_up(client).await?;
        }

        let rules = &plan.ledger.rules;
        let is_successor = rules
            .genesis()
            .is_some_and(|genesis| genesis.successor_of.is_some());
        // A new history begins with the oldest event, unless the ledger has inherited entries.
        let replays = is_new && plan.has_history && !is_successor;
        let chain = rules.chain().to_string();
        if mem::replace(&mut copies.saved.chain, chain.clone()) != chain && !replays {
            copies.skip_to(now);
            for space in copies.saved.tables.values_mut() {
                space.from = 0;
                space.height = 0;
                space.first = None;
            }
        }

        copies.review_options(member);
        copies.review_tables(client).await?;
        copies.record_gap(client).await?;
        copies.saved.has_forgettable = plan.sql.has_forgettable;
        copies.saved.save(client).await?;
        Ok(copies)
    }

    fn review_options(&mut self, member: Option<String>) {
        let plan = self.plan;
        let saved = &mut self.saved;
        let keyring = plan.ledger.keyring.as_ref();
        let reader = keyring.map(|keyring| keyring.client().public().to_string());
        let has_changed = saved.member != member
            || saved.reader != reader
            || saved.has_history != plan.has_history
            || saved.has_forgettable != plan.sql.has_forgettable;

        saved.member = member;
        saved.reader = reader;
        saved.has_history = plan.has_history;
        if has_changed || plan.is_again.get() {
            self.mark_all_stale();
        }
    }

    /// Creates the tables that are missing, and stops following those that are no longer named.
    async fn review_tables(&mut self, client: &Client) -> Result<(), Halt> {
        let options = &self.plan.sql;
        let is_again = self.plan.is_again.get();
        let mut earlier = mem::take(&mut self.saved.tables);
        let names = BTreeSet::from_iter(earlier.keys().chain(options.spaces.keys()).cloned());
        for name in &names {
            let known = earlier.remove(name);
            let prefix = options.spaces.get(name);
            let mut space = known.clone().unwrap_or_default();
            let table = Table {
                client,
                report: self.plan.report,
                name,
                space: &space,
            };
            let exists = known.is_some() && table.exists().await?;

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

            match prefix {
                None if !exists => continue,
                None => {
                    space.condition = Condition::Excluded;
                    space.is_stale = false;
                    self.plan.report.warning(&plain(&format!(
                        "ledger.{name} is no longer updated, because --spaces does not name it. \
                         Add {name}={} to that option, or drop the table if you do not need it",
                        space.prefix
                    )));
                }
                Some(prefix) if !exists => {
                    table.create().await?;
                    space = Space::default();
                    space.prefix = prefix.clone();
                    space.is_stale = true;
                }
                Some(prefix) if *prefix != space.prefix => {
                    let what = format!("the table ledger.{name} has the space {}", space.prefix);
                    let next = format!("drop that table, or choose another with NAME={prefix}");
                    return Err(Halt::stop(plain(&what), next));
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
            self.saved.tables.insert(name.clone(), space);
        }
        Ok(())
    }

    fn mark_all_stale(&mut self) {
        self.saved.are_agreements_stale = true;
        self.saved.tables.values_mut().for_each(Space::mark_stale);
    }

    /// Continues with the first event after the state of `now`.
    pub(super) fn skip_to(&mut self, now: &Page) {
        let saved = &mut self.saved;
        self.gap.get_or_insert((saved.height, saved.time_us));
        saved.skipped_after_us.get_or_insert(saved.time_us);

        saved.next = now.sequence;
        saved.height = now.height.0;
        saved.time_us = now.time_us;
        self.mark_all_stale();
    }

    /// Takes an event, and returns whether it has changed anything.
    pub(super) async fn take(&mut self, event: &DetailedEvent) -> Result<bool, Halt> {
        if event.event.sequence < self.saved.next {
            return Ok(false);
        }

        let ledger = &self.plan.ledger;
        let keyring = ledger.keyring.as_ref();
        let changes = Change::all_of(event, keyring.map(|keyring| keyring.client().public()))?;

        let mut has_changed = false;
        if changes.iter().all(|change| change.kind == Kind::Reload) {
            has_changed = self.on_space_operation(event);
        }
        for change in &changes {
            has_changed |= match change.kind {
                Kind::Put | Kind::Delete | Kind::Forget => self.on_write(change).await?,
                Kind::Reload => self.on_reload(change),
                Kind::Proposed | Kind::Accepted | Kind::Executed | Kind::Rejected => {
                    let member = self.saved.member.as_deref();
                    let step = Box::pin(Step::of(&ledger.entries, member, event, change)).await?;
                    self.queued_bytes += step.as_ref().map_or(0, Step::bytes);
                    let has_step = step.is_some();
                    self.steps.extend(step);
                    has_step
                }
                Kind::Unreadable | _ => false,
            };
        }

        let saved = &mut self.saved;
        if event.event.height.0 != saved.height {
            saved.height = event.event.height.0;
            saved.time_us = Stamp::of(event).time_us;
        }
        saved.next = event.event.sequence + 1;

        // The commit shows that a table is no longer ahead.
        Ok(has_changed || saved.tables.values().any(|space| space.from == saved.next))
    }

    async fn on_write(&mut self, change: &Change) -> Result<bool, Halt> {
        let plan = self.plan;
        let mut has_changed = false;
        for (name, space) in &self.saved.tables {
            let is_inside = change.stored_key.starts_with(space.prefix.as_bytes());
            if !is_inside || space.condition == Condition::Excluded {
                continue;
            }

            let is_new = change.sequence >= space.from;
            let in_table = is_new && !space.is_stale;
            let in_history = plan.has_history && space.is_followed();
            let action = if change.kind == Kind::Forget {
                self.queued_bytes += size_of::<Action>() + change.stored_key.len();
                Action::Forget {
                    stored_key: change.stored_key.clone(),
                    in_table: is_new,
                }
            } else if in_table || in_history {
                let mut stored = Stored::of_change(change);
                if !space.is_followed() {
                    stored.value = None;
                }
                let maker = RowMaker {
                    entries: &plan.ledger.entries,
                    space,
                    has_forgettable: plan.sql.has_forgettable,
                };
                let mut row = maker.row(stored).await?;

                // A slice would keep its whole transaction in memory.
                row.stored_key = Bytes::copy_from_slice(&row.stored_key);
                row.raw = row.raw.as_deref().map(Bytes::copy_from_slice);
                self.queued_bytes += row.bytes();
                Action::Write {
                    row,
                    in_table,
                    in_history,
                }
            } else {
                continue;
            };

            self.actions.entry(name.clone()).or_default().push(action);
            has_changed = true;
        }
        Ok(has_changed)
    }

    fn on_reload(&mut self, change: &Change) -> bool {
        self.saved.are_agreements_stale = true;
        for space in self.saved.tables.values_mut() {
            let prefix = space.prefix.as_bytes();
            let overlaps = prefix.starts_with(&change.key) || change.key.starts_with(prefix);
            if overlaps && change.sequence >= space.from {
                space.mark_stale();
                self.is_reload_urgent |= space.condition == Condition::Missing;
            }
        }
        true
    }

    /// Notices that one of the spaces is created or removed without a vote.
    fn on_space_operation(&mut self, event: &DetailedEvent) -> bool {
        let (prefix, is_creation) = match Part::operation_of(event) {
            Some(Operation::CreateSpaceWith(new)) => (new.prefix, true),
            Some(Operation::CreateSpace(prefix, _) | Operation::ClaimSpace(prefix, _)) => {
                (prefix, true)
            }
            Some(Operation::RemoveSpace(prefix)) => (prefix, false),
            _ => return false,
        };

        let sequence = event.event.sequence;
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
                actions.push(Action::DeleteSince(event.event.height.0));
            } else if sequence >= space.from {
                space.mark_stale();
                self.is_reload_urgent |= space.condition == Condition::Missing;
            } else if space.first > Some(sequence) {
                let actions = self.actions.entry(name.clone()).or_default();
                actions.push(Action::ClearHistory);
            }
        }
        has_changed
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.is_reload_urgent || self.queued_bytes > BATCH_BYTES_MAX
    }

    /// Returns the time until [`Copies::write`] reloads a table or asks about a removal.
    pub(super) fn until_reload(&self) -> Option<Duration> {
        let saved = &self.saved;
        let is_stale =
            saved.are_agreements_stale || saved.tables.values().any(|space| space.is_stale);
        let due_at = if is_stale {
            self.reload_at
        } else if saved.is_removing {
            self.removal_poll_at
        } else {
            return None;
        };
        Some(due_at.saturating_duration_since(Instant::now()))
    }

    /// Writes the changes, the reloads that are due and the position. Returns the changed tables.
    pub(super) async fn write(&mut self, client: &Client) -> Result<BTreeSet<String>, Halt> {
        let mut changed = BTreeSet::new();
        for (name, actions) in mem::take(&mut self.actions) {
            let table = Table {
                client,
                report: self.plan.report,
                name: &name,
                space: &self.saved.tables[&name],
            };
            write_actions(table, &actions).await?;
            changed.insert(name);
        }

        for step in mem::take(&mut self.steps) {
            if step.write(client).await? {
                changed.insert("agreements".into());
            }
        }
        self.queued_bytes = 0;

        self.record_gap(client).await?;
        if mem::take(&mut self.is_reload_urgent) || self.until_reload() == Some(Duration::ZERO) {
            let start = Instant::now();
            Box::pin(self.reload(client, &mut changed)).await?;
            self.reload_at = Instant::now() + start.elapsed();
            self.removal_poll_at = self.reload_at + REMOVAL_POLL;
        }

        self.saved.save(client).await?;
        Ok(changed)
    }

    async fn reload(
        &mut self,
        client: &Client,
        changed: &mut BTreeSet<String>,
    ) -> Result<(), Halt> {
        let plan = self.plan;
        let ledger = &self.plan.ledger;
        let floor = Height(self.saved.height);
        let (is_removing, height) = ledger.members.is_removing(floor, &ledger.rules).await?;
        if mem::replace(&mut self.saved.is_removing, is_removing) && !is_removing {
            self.mark_all_stale();
        }

        let floor = floor.max(height);
        ledger.include(floor);
        ledger.expire_spaces();

        let saved = &mut self.saved;
        let reload = Reload {
            plan,
            client,
            floor: floor.0,
            next: saved.next,
            time_us: saved.time_us,
        };
        for (name, space) in saved.tables.iter_mut().filter(|(_, space)| space.is_stale) {
            reload.run(name, space).await?;
            changed.insert(name.clone());
        }

        if mem::take(&mut saved.are_agreements_stale)
            && let Some(member) = &saved.member
        {
            let followed_until_us = saved.skipped_after_us.take().unwrap_or(saved.time_us);
            agreements::expire(client, followed_until_us).await?;
            agreements::reload(ledger, client, member, floor.0).await?;
            changed.insert("agreements".into());
        }
        Ok(())
    }

    async fn record_gap(&mut self, client: &Client) -> Result<(), Halt> {
        let Some((height, time_us)) = self.gap.take() else {
            return Ok(());
        };
        if !self.plan.has_history {
            return Ok(());
        }

        let insert = "INSERT INTO consortium.gaps VALUES ('ledger.history',
            int8range(least($1, $2), $2),
            tstzrange(to_timestamp(least($3, $4) / 1e6), to_timestamp($4 / 1e6)))
            ON CONFLICT DO NOTHING";
        let numbers = [height, self.saved.height, time_us, self.saved.time_us];
        let numbers = numbers.map(u64::cast_signed);
        let values = numbers.each_ref().map(|number| (number as _, Type::INT8));
        client.execute_typed(insert, &values).await?;
        Ok(())
    }
}
