//! Decides when tables are reloaded and histories are backfilled, and does that work in the
//! writer's transaction.
//!
//! A table that cannot be written is paused. It keeps no backlog, because a reload brings it up to
//! date, and that reload is tried again until the operator has removed the obstacle.
//!
//! Invariants:
//! - Reloads take at most half of the time, because the owner of a space can cause them at will.
//!   The exception is an event that may have created a missing space, which causes a reload at
//!   once. Enforced by `next_reload`.
//! - A backfill runs only after the event stream has passed the last reload.
//!   Enforced by `next_backfill`.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use consortium_client::committee::Height;
use tokio::time::Instant;
use tokio_postgres::Client;

use super::action::Outcome;
use super::agreements;
use super::backfill::Step;
use super::reload::Reload;
use super::state::{Backfill, Saved, Space};
use super::table::Table;
use crate::Halt;
use crate::apply::Plan;
use crate::apply::fault::Trouble;

/// The interval at which the members are asked whether a removal has ended.
const REMOVAL_POLL: Duration = Duration::from_secs(2);
/// The shortest delay before a paused table or a failed backfill is tried again.
pub(super) const FAULT_DELAY: Duration = Duration::from_secs(2);
/// The same for a table that lacks a row. It is longer because that table is still updated.
const LEFT_OUT_DELAY: Duration = Duration::from_secs(10);
/// The delay is at least this many times the duration of the failed attempt, so that a large table
/// that nobody repairs takes little time from the others.
pub(super) const DELAY_FACTOR: u32 = 10;

/// The earliest times for the work that no event asks for.
pub(super) struct Schedule<'a> {
    plan: &'a Plan<'a>,
    /// Whether a missing space may have appeared, whose events cannot be read before a reload.
    pub(super) is_urgent: bool,
    reload_at: Instant,
    removal_poll_at: Instant,
    backfill_at: Instant,
}

impl Space {
    /// Takes account of what could not be written of the events from the time `time_us` on.
    pub(super) fn on_written(&mut self, outcome: Outcome, time_us: u64) {
        if outcome.fault.is_some() || outcome.has_missed_history {
            self.miss_from(time_us);
        }

        if outcome.fault.is_some() || outcome.left_out.is_some() {
            self.whole_until_us = self.whole_until_us.min(time_us);
        }

        // Further events must not postpone an attempt that has been planned.
        if self.fault.is_some() {
            return;
        }
        if let Some(fault) = outcome.fault {
            self.fault = Some(fault.to_string());
            self.retry_at = Some(Instant::now() + FAULT_DELAY);
        } else if self.left_out.is_none() && outcome.left_out.is_some() {
            self.left_out = outcome.left_out;
            self.retry_at = Some(Instant::now() + LEFT_OUT_DELAY);
        }
    }

    /// Returns when the table needs a reload, which is `earliest` unless it is a retry.
    fn reload_at(&self, earliest: Instant) -> Option<Instant> {
        if self.is_stale && self.fault.is_none() {
            return Some(earliest);
        }

        let is_retried = self.fault.is_some() || self.left_out.is_some();
        is_retried.then(|| self.retry_at.unwrap_or(earliest).max(earliest))
    }
}

impl<'a> Schedule<'a> {
    pub(super) fn new(plan: &'a Plan<'a>) -> Self {
        let now = Instant::now();
        Self {
            plan,
            is_urgent: false,
            reload_at: now,
            removal_poll_at: now,
            backfill_at: now,
        }
    }

    /// Returns the time until [`Schedule::run`] has work to do.
    pub(super) fn until_due(&self, saved: &Saved) -> Option<Duration> {
        let spaces = saved.tables.values();
        let backfills = spaces.filter_map(|space| self.next_backfill(space, saved.next));
        let due_at = backfills.chain(self.next_reload(saved)).min()?;
        Some(due_at.saturating_duration_since(Instant::now()))
    }

    /// Returns when to reload a table or the agreements, or to ask about a removal.
    fn next_reload(&self, saved: &Saved) -> Option<Instant> {
        let spaces = saved.tables.values();
        let tables = spaces.filter_map(|space| space.reload_at(self.reload_at));
        let agreements = saved.are_agreements_stale.then_some(self.reload_at);
        let removal = saved.is_removing.then_some(self.removal_poll_at);
        tables.chain(agreements).chain(removal).min()
    }

    /// Returns when to take the next step of a backfill. `next` is the position of the stream.
    fn next_backfill(&self, space: &Space, next: u64) -> Option<Instant> {
        if !space.is_followed() || space.is_stale || space.from > next {
            return None;
        }

        match &space.backfill {
            Some(backfill) => backfill.retry_at.max(Some(self.backfill_at)),
            None => space.missed_after_us.map(|_| self.backfill_at),
        }
    }

    /// Does the work that is due, and adds the tables that it changes to `changed`.
    pub(super) async fn run(
        &mut self,
        client: &Client,
        saved: &mut Saved,
        changed: &mut BTreeSet<String>,
    ) -> Result<(), Halt> {
        let start = Instant::now();
        let is_due = self.next_reload(saved).is_some_and(|at| at <= start);
        if mem::take(&mut self.is_urgent) || is_due {
            Box::pin(self.reload(client, saved, changed)).await?;
            self.reload_at = Instant::now() + start.elapsed();
            self.removal_poll_at = self.reload_at + REMOVAL_POLL;
            // Readers need not wait for a history to see the reloaded rows.
            return Ok(());
        }

        let next = saved.next;
        let is_due = |space: &Space| {
            let due_at = self.next_backfill(space, next);
            due_at.is_some_and(|at| at <= start)
        };
        let due = saved.tables.iter_mut().find(|(_, space)| is_due(space));
        if let Some((name, space)) = due {
            if Box::pin(self.backfill(client, name, space)).await? {
                changed.insert(name.clone());
            }
            self.backfill_at = Instant::now() + start.elapsed();
        }
        Ok(())
    }

    async fn reload(
        &self,
        client: &Client,
        saved: &mut Saved,
        changed: &mut BTreeSet<String>,
    ) -> Result<(), Halt> {
        let plan = self.plan;
        let ledger = &plan.ledger;
        let floor = Height(saved.height);
        let (is_removing, height) = ledger.members.is_removing(floor, &ledger.rules).await?;
        if mem::replace(&mut saved.is_removing, is_removing) && !is_removing {
            saved.are_agreements_stale = true;
            saved.tables.values_mut().for_each(Space::mark_stale);
        }

        let floor = floor.max(height);
        ledger.include(floor);
        ledger.expire_spaces();

        let reload = Reload {
            plan,
            client,
            floor: floor.0,
        };
        for (name, space) in &mut saved.tables {
            let start = Instant::now();
            if space.reload_at(start) != Some(start) {
                continue;
            }

            let table = Table {
                client,
                name,
                space,
            };
            let mut reloaded = space.clone();
            let delay = match table.isolate(reload.run(name, &mut reloaded)).await? {
                Ok(()) => {
                    *space = reloaded;
                    space.fault = None;
                    changed.insert(name.clone());
                    LEFT_OUT_DELAY
                }
                Err(fault) => {
                    space.mark_stale();
                    space.fault = Some(fault.to_string());
                    FAULT_DELAY
                }
            };
            space.retry_at = Some(Instant::now() + delay.max(start.elapsed() * DELAY_FACTOR));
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

    /// Takes one step of a backfill, and returns whether it has added to the history.
    async fn backfill(&self, client: &Client, name: &str, space: &mut Space) -> Result<bool, Halt> {
        // A backfill is never restarted, because frequent reloads would keep it from finishing.
        let is_new = space.backfill.is_none();
        let mut position = match space.backfill.take() {
            Some(position) => position,
            None => Backfill {
                after_us: space.missed_after_us.take().unwrap_or_default(),
                ..Backfill::default()
            },
        };

        let table = Table {
            client,
            name,
            space,
        };
        if is_new && position.after_us == 0 {
            table.reopen_gaps().await.map_err(Trouble::into_halt)?;
        }

        let start = Instant::now();
        let step = Step::new(self.plan, table, position.clone());
        match table.isolate(step.run()).await? {
            Ok(progress) => {
                space.backfill = progress.next;
                Ok(progress.has_recorded)
            }
            Err(fault) => {
                let delay = FAULT_DELAY.max(start.elapsed() * DELAY_FACTOR);
                position.fault = Some(fault.to_string());
                position.retry_at = Some(Instant::now() + delay);
                space.backfill = Some(position);
                Ok(false)
            }
        }
    }
}
