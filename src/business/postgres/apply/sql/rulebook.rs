//! Keeps a table for each space of the ledger's rulebook, with the columns of its fields.
//!
//! The partners change the rulebook without asking the applications that read these tables, so a
//! new version only ever adds to them. If it renames a space or leaves one out, the earlier table
//! is still updated until the operator drops it, but the outbox no longer writes under a prefix
//! that has been left out. If columns cannot be changed, the table continues with those that it
//! has, and the change is tried again.
//!
//! Invariants:
//! - A table never moves to another prefix, whatever a later version calls by its name.
//!   Tested by `a_table_keeps_its_space_when_the_rulebook_renames_or_replaces_it`.
//! - Changing columns takes at most half of the time. Enforced by `review_columns`.

use std::collections::BTreeSet;
use std::time::Duration;

use consortium_records::Query;
use consortium_rulebook::Rulebook;
use tokio::time::Instant;
use tokio_postgres::Client;

use super::columns::Column;
use super::names::candidates;
use super::orphans;
use super::row::as_text;
use super::schedule::{DELAY_FACTOR, FAULT_DELAY};
use super::state::{self, Condition, Saved, Space};
use super::table::Table;
use crate::Halt;
use crate::apply::Plan;
use crate::apply::copy::rows_table;
use crate::apply::fault::Trouble;
use crate::compare::State;
use crate::halt::plain;
use crate::statements::Statements;

/// The most tables that rulebooks can add to one database. Each version can rename every space,
/// and every commit saves the state of all tables.
const TABLES_MAX: usize = 512;

/// The newest rulebook that has been read.
pub(super) struct Declarations<'a> {
    plan: &'a Plan<'a>,
    /// It is `None` if the ledger has none, if it cannot be parsed, or if it is not followed.
    rulebook: Option<Rulebook>,
    /// The text of the rulebook.
    text: Option<Vec<u8>>,
    /// Why that text cannot be parsed.
    problem: Option<String>,
    /// Whether the ledger may have a newer version.
    is_stale: bool,
    /// The earliest time for the next change of columns.
    columns_at: Instant,
}

impl<'a> Declarations<'a> {
    /// Reads the rulebook from a state of at least the height `floor`, if the options ask for it.
    pub(super) async fn open(plan: &'a Plan<'a>, floor: u64) -> Result<Self, Halt> {
        let mut declarations = Self {
            plan,
            rulebook: None,
            text: None,
            problem: None,
            is_stale: false,
            columns_at: Instant::now(),
        };
        if plan.sql.follows_rulebook() {
            declarations.read(floor).await?;
        }
        Ok(declarations)
    }

    /// Reads the rulebook, and returns whether it has changed.
    async fn read(&mut self, floor: u64) -> Result<bool, Halt> {
        let query = Query::rulebook();
        let mut page = self.plan.ledger.page(&query, State::Since(floor)).await?;
        let version = page.answer.entries.pop().and_then(|entry| entry.version);
        let text = version.and_then(|version| version.value).map(Vec::from);
        self.is_stale = false;
        if text == self.text {
            return Ok(false);
        }

        (self.rulebook, self.problem) = match text.as_deref().map(parse) {
            None => (None, None),
            Some(Ok(rulebook)) => (Some(rulebook), None),
            Some(Err(why)) => {
                let problem = plain(&format!(
                    "apply cannot read the ledger's rulebook, so it adds no tables or columns. \
                     Upgrade apply if a newer release has written it ({why})"
                ));
                self.plan.report.warning(&problem);
                (None, Some(problem))
            }
        };
        self.text = text;
        Ok(true)
    }

    pub(super) fn mark_stale(&mut self) {
        self.is_stale = self.plan.sql.follows_rulebook();
    }

    pub(super) fn rulebook(&self) -> Option<&Rulebook> {
        self.rulebook.as_ref()
    }

    fn spaces(&self) -> &[consortium_rulebook::Space] {
        self.rulebook.as_ref().map_or(&[], Rulebook::spaces)
    }

    /// Returns whether the existing table `name` is followed although `--spaces` does not name it.
    pub(super) fn keeps(&self, name: &str, space: &Space) -> bool {
        let mut declared = self.spaces().iter();
        self.plan.sql.follows_rulebook() && space.declared_as.is_some()
            || declared.any(|declared| is_table_of(declared, name, space))
    }

    /// Returns the time until [`Declarations::run`] has work to do.
    pub(super) fn until_due(&self, saved: &Saved) -> Option<Duration> {
        if self.is_stale {
            return Some(Duration::ZERO);
        }

        let spaces = saved.tables.values();
        let due_at = spaces.filter_map(|space| space.columns_due_at).min()?;
        let due_at = due_at.max(self.columns_at);
        Some(due_at.saturating_duration_since(Instant::now()))
    }

    /// Does the work that is due, and adds the tables that it changes to `changed`. Returns whether
    /// there is a new version, whose tables must be loaded before the next event is taken.
    pub(super) async fn run(
        &mut self,
        client: &Client,
        saved: &mut Saved,
        changed: &mut BTreeSet<String>,
    ) -> Result<bool, Halt> {
        let is_new = self.is_stale && self.read(saved.height).await?;
        if is_new {
            self.add_tables(client, saved).await?;
        }

        self.review_columns(client, saved, changed).await?;
        Ok(is_new)
    }

    /// Creates the tables that are missing, and plans a review of the columns of all tables.
    pub(super) async fn add_tables(&self, client: &Client, saved: &mut Saved) -> Result<(), Halt> {
        saved.rulebook_problem = self.problem.clone();
        for declared in self.spaces() {
            let mut tables = saved.tables.iter_mut();
            let found = tables.find(|(name, space)| is_table_of(declared, name, space));
            if let Some((_, space)) = found {
                space.declared_as = Some(declared.name.clone());
                if space.condition == Condition::Excluded {
                    space.condition = Condition::Loading;
                    space.is_stale = true;
                    space.set_history(self.plan.has_history);
                }
            } else if let Some(why) = self.add_table(client, saved, declared).await? {
                let name = &declared.name;
                let problem = format!("the rulebook's space '{name}' has no table, because {why}");
                saved.rulebook_problem = Some(plain(&problem));
            }
        }

        for space in saved.tables.values_mut() {
            if space.condition != Condition::Excluded {
                space.is_typed |= self.plan.sql.has_rulebook;
                space.columns_due_at = space.is_typed.then(Instant::now);
            }
        }

        self.mark_undeclared(saved);
        Ok(())
    }

    /// Sets the `problem` of each table whose prefix the rulebook no longer declares.
    fn mark_undeclared(&self, saved: &mut Saved) {
        let mut problems = Vec::new();
        for (name, space) in &saved.tables {
            problems.push(self.undeclared_problem(saved, name, space));
        }

        for ((name, space), problem) in saved.tables.iter_mut().zip(problems) {
            if let Some(why) = &problem
                && problem != space.undeclared_problem
            {
                let warning = plain(&format!("ledger.{name} is outdated, because {why}"));
                self.plan.report.warning(&warning);
            }
            space.undeclared_problem = problem;
        }
    }

    fn undeclared_problem(&self, saved: &Saved, name: &str, space: &Space) -> Option<String> {
        let declared_as = space.declared_as.as_ref()?;
        if space.condition == Condition::Excluded || self.plan.sql.spaces.contains_key(name) {
            return None;
        }
        // A rulebook that cannot be parsed changes nothing.
        if self.rulebook.is_none() {
            return space.undeclared_problem.clone();
        }

        let prefix = &space.prefix;
        let spaces = self.spaces();
        if spaces
            .iter()
            .any(|declared| declared.prefix == prefix.as_bytes())
        {
            return None;
        }

        let namesake = spaces.iter().find(|declared| declared.name == *declared_as);
        let successor = namesake.and_then(|declared| {
            let mut tables = saved.tables.iter();
            tables.find(|(table, other)| is_table_of(declared, table, other))
        });
        Some(plain(&match successor {
            Some((table, other)) => format!(
                "the rulebook has replaced {prefix} with {}, whose table is ledger.{table}",
                other.prefix
            ),
            None => format!("the rulebook no longer declares {prefix}"),
        }))
    }

    /// Logs each new column of the table `name` that could not be named after its field, because
    /// another database may have given it another name.
    fn note_column_names(&self, name: &str, before: &[Column], after: &[Column]) {
        for column in after {
            let is_new = before.iter().all(|earlier| earlier.name != column.name);
            if is_new && column.name != column.field.to_lowercase() {
                self.plan.note(&format!(
                    "puts the field {} into the column {} of ledger.{name}",
                    column.field, column.name
                ));
            }
        }
    }

    /// Creates the table for `declared`, or returns why it cannot have one.
    async fn add_table(
        &self,
        client: &Client,
        saved: &mut Saved,
        declared: &consortium_rulebook::Space,
    ) -> Result<Option<String>, Halt> {
        let Some(prefix) = as_text(&declared.prefix).filter(|text| state::is_prefix(text)) else {
            return Ok(Some("its prefix is not ordinary text".into()));
        };
        let tables = saved.tables.values();
        if tables.filter(|space| space.declared_as.is_some()).count() >= TABLES_MAX {
            return Ok(Some(format!(
                "rulebooks have already added {TABLES_MAX} tables. Drop those that you do not \
                 need, and restart apply"
            )));
        }

        let name = free_name(client, saved, &declared.name).await?;
        let taken = candidates(&declared.name).take_while(|taken| *taken != name);
        for taken in Vec::from_iter(taken) {
            if state::RESERVED.contains(&&taken[..]) || saved.tables.contains_key(&taken) {
                continue;
            }
            let orphan = orphans::adopt(client, &taken, prefix).await;
            let Some(mut space) = orphan.map_err(Trouble::into_halt)? else {
                continue;
            };

            space.declared_as = Some(declared.name.clone());
            space.is_typed = true;
            space.set_history(self.plan.has_history);
            let note = format!("reloads the space {prefix} into the existing table ledger.{taken}");
            self.plan.note(&note);
            saved.tables.insert(taken, space);
            return Ok(None);
        }

        let mut space = Space::loading(prefix);
        space.declared_as = Some(declared.name.clone());
        space.is_typed = true;
        space.set_history(self.plan.has_history);

        let table = Table {
            client,
            name: &name,
            space: &space,
        };
        table.create().await?;
        let columns = table.set_fields(Some(declared)).await;
        let columns = columns.map_err(Trouble::into_halt)?;
        if declared.has_private_fields() {
            // If the history is locked now, the first load adds the marks.
            space.marks = table.isolate(table.add_marks()).await?.ok();
            space.has_private_fields = true;
        }
        space.columns = columns;

        let note = format!("keeps the space {prefix} in the new table ledger.{name}");
        self.plan.note(&note);
        self.note_column_names(&name, &[], &space.columns);
        saved.tables.insert(name, space);
        Ok(None)
    }

    /// Makes the columns of the tables that are due fit the fields of their spaces.
    async fn review_columns(
        &mut self,
        client: &Client,
        saved: &mut Saved,
        changed: &mut BTreeSet<String>,
    ) -> Result<(), Halt> {
        let start = Instant::now();
        if start < self.columns_at {
            return Ok(());
        }

        for (name, space) in &mut saved.tables {
            if space.columns_due_at.take_if(|at| *at <= start).is_none() {
                continue;
            }

            let mut declared = self.spaces().iter();
            let declared = declared.find(|declared| declared.prefix == space.prefix.as_bytes());
            let table = Table {
                client,
                name,
                space,
            };

            let attempt = Instant::now();
            match table.isolate(table.set_fields(declared)).await? {
                Ok(columns) => {
                    if columns != space.columns {
                        changed.insert(name.clone());
                    }
                    self.note_column_names(name, &space.columns, &columns);
                    space.columns = columns;
                    space.columns_fault = None;
                }
                Err(fault) => {
                    let delay = FAULT_DELAY.max(attempt.elapsed() * DELAY_FACTOR);
                    space.columns_due_at = Some(Instant::now() + delay);
                    space.columns_fault = Some(format!(
                        "its columns cannot be changed as the rulebook requires: {fault}"
                    ));
                }
            }
            self.columns_at = Instant::now() + start.elapsed();
        }
        Ok(())
    }
}

fn parse(text: &[u8]) -> Result<Rulebook, String> {
    let text = str::from_utf8(text).map_err(|error| error.to_string())?;
    Rulebook::parse(text).map_err(|error| error.to_string())
}

/// Returns whether the table `name` serves for the space `declared`. It may be from `--spaces`.
fn is_table_of(declared: &consortium_rulebook::Space, name: &str, space: &Space) -> bool {
    let name = space.declared_as.as_deref().unwrap_or(name);
    declared.name == name && declared.prefix == space.prefix.as_bytes()
}

/// Returns the first name for a table that neither `apply` nor the application uses.
async fn free_name(client: &Client, saved: &Saved, wanted: &str) -> Result<String, Halt> {
    // PostgreSQL renames an array type that is in the way, but no other type.
    let ask = "SELECT FROM pg_class
        WHERE relnamespace = 'ledger'::regnamespace AND relname IN ($1, $2)
        UNION ALL SELECT FROM pg_type
        WHERE typnamespace = 'ledger'::regnamespace AND typname = $1 AND typarray <> 0";

    for name in candidates(wanted) {
        let table = rows_table(&name);
        if !state::RESERVED.contains(&&name[..])
            && !saved.tables.contains_key(&name)
            && !client.finds(ask, &[&name, &table]).await?
        {
            return Ok(name);
        }
    }
    unreachable!("the candidates never end")
}
