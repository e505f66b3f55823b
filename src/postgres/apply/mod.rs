//! `apply`: the tables that members share stand in a database of one's own, and stay current.
//!
//! Source: `docs/use/postgres.md`. In: a [`Plan`]. Out: commits, until something stops it.
//! Holds: all that it remembers is in the database, and each round begins by reading that; a reader
//! sees whole transactions only, in the order of the ledger.
//! Elsewhere: one commit (`writer`), coming late (`fill`), comparing (`check`).

mod batch;
mod check;
mod copies;
mod fill;
mod state;
mod strays;
mod watch;
mod writer;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, timeout};

pub(crate) use self::check::{Checked, check};
use self::watch::Applied;
use self::writer::Writer;
use super::compare::Ledger;
use super::halt::{persist, plain};
use super::{Address, Halt, Report};
use crate::api::Chosen;
use crate::client::{AskError, Tail};

/// A commit takes what comes without such a pause, for at most so long.
const PAUSE: Duration = Duration::from_millis(1);
const GATHER_MOST: Duration = Duration::from_millis(200);
/// Where no table changes, the position follows the ledger only so often.
const IDLE_EVERY: Duration = Duration::from_secs(5);

/// What is to be applied, and where.
pub(crate) struct Plan<'a> {
    pub(crate) address: Address,
    pub(crate) ledger: Ledger,
    /// Members whose tables are left out.
    pub(crate) excepted: BTreeSet<String>,
    pub(crate) has_history: bool,
    /// Whether to begin by filling the copies anew.
    pub(crate) is_again: Cell<bool>,
    pub(crate) report: &'a dyn Report,
}

/// Applies until something needs a person.
pub(crate) async fn run(plan: &Plan<'_>) -> Halt {
    let applied = RefCell::default();
    tokio::select! {
        halt = persist(plan.report, async || round(plan, &applied).await) => halt,
        never = watch::watch(plan, &applied) => match never {},
    }
}

async fn round(plan: &Plan<'_>, applied: &RefCell<Applied>) -> Result<Infallible, Halt> {
    let (mut writer, mut is_fill_due) = Writer::open(plan, applied).await?;
    loop {
        if is_fill_due {
            fill::fill(plan, &mut writer).await?;
            plan.is_again.set(false);
        }
        plan.report.waits(None);
        let place = plain(plan.address.database());
        plan.report
            .note(&format!("applies the shared tables to {place}"));
        // The stream is unfiltered, because a member could withhold an event from a filtered one.
        let events = plan.ledger.members.events(writer.next);
        let mut events = events.verified(&plan.ledger.rules);
        let Err(error) = follow(&mut events, &mut writer).await?;
        is_fill_due = matches!(&error, AskError::Problem(problem) if problem.code == "pruned");
        if !is_fill_due {
            return Err(error.into());
        }
    }
}

/// Applies events until they end; all that came before is then committed.
async fn follow(
    events: &mut Tail,
    writer: &mut Writer<'_>,
) -> Result<Result<Infallible, AskError>, Halt> {
    let mut first = None;
    loop {
        let patience = match first {
            Some(_) => PAUSE,
            None => IDLE_EVERY,
        };
        let step = match (first, writer.is_saved()) {
            (None, true) => Ok(events.step().await),
            (Some(_), _) | (None, false) => timeout(patience, events.step()).await,
        };
        let is_due = match step {
            Ok(Ok(step)) => {
                if let Chosen::Event(event) = &step
                    && writer.take(event).await?
                {
                    first.get_or_insert_with(Instant::now);
                }
                writer.next = step.last() + 1;
                let waited = first.map(|first| first.elapsed() > GATHER_MOST);
                waited.unwrap_or(writer.saved_at.elapsed() > IDLE_EVERY)
            }
            Ok(Err(error)) => return writer.commit().await.map(|()| Err(error)),
            Err(_silence) => true,
        };
        if is_due {
            writer.commit().await?;
            first = None;
        }
    }
}

/// Stops at something that `owner` shared.
fn stop_at(owner: &str, what: impl std::fmt::Display, mend: &str) -> Halt {
    let owner = plain(owner);
    let word = shlex::try_quote(&owner).unwrap_or_default();
    let next = format!("{mend}\n  or go on without the tables of {owner}: add --except {word}");
    Halt::stop(plain(&what.to_string()), next)
}

/// What mends a copy that is not what the ledger holds.
const FILL_AGAIN: &str = "add --again: it fills the copies anew from the certified state";
