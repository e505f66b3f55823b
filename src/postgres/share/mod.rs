//! `share`: tables of a database go on the ledger, and then every transaction that changes them.
//!
//! Source: `docs/use/postgres.md`. In: a [`Plan`]. Out: operations, until something stops it.
//! Holds: all that it remembers is on the ledger, and each round begins by reading that.
//! Elsewhere: slot and publication (`source`), what goes into one operation (`outbox`).
//!
//! ```text
//!            a table is new, or its definition changed
//!          +-------------------------------------------+
//!          v                                           |
//!  take a snapshot -> follow up to it -> compare and mend -> follow
//! ```

mod copy;
mod follow;
mod outbox;
mod source;
mod watch;

use std::cell::Cell;
use std::convert::Infallible;

use self::outbox::{Backlog, Outbox};
use self::source::Source;
use super::compare::Ledger;
use super::halt::persist;
use super::{Address, Halt, Report};
use crate::client::Client;
use crate::crypto::Digest;

/// Which tables are shared.
#[derive(Clone, Debug)]
pub(crate) enum Choice {
    /// These, as `psql` would name them.
    Tables(Vec<String>),
    /// Those of a publication that the database's owner keeps.
    Publication(String),
}

/// What is to be shared, and by whom.
pub(crate) struct Plan<'a> {
    pub(crate) address: Address,
    pub(crate) choice: Choice,
    /// The member whose tables they are.
    pub(crate) owner: String,
    pub(crate) ledger: Ledger,
    /// Signs as the owner, or as one of its clients; has one group under way.
    pub(crate) client: Client,
    pub(crate) operation_bytes_max: usize,
    /// Whether a row above the bound goes without its longest values.
    pub(crate) leaves_out: bool,
    /// Of the log that the slot keeps; beyond it the slot is given up.
    pub(crate) kept_bytes_max: u64,
    /// Whether to begin with a new slot and compare all rows.
    pub(crate) is_again: Cell<bool>,
    pub(crate) report: &'a dyn Report,
}

/// Shares until something needs a person.
pub(crate) async fn run(plan: &Plan<'_>) -> Halt {
    let backlog = Cell::default();
    let beyond = tokio::select! {
        halt = persist(plan.report, async || round(plan, &backlog).await) => return halt,
        beyond = watch::watch(plan, &backlog) => beyond,
    };
    watch::give_up(plan, beyond).await
}

/// Removes what sharing made in the database; gives whether there was anything.
pub(crate) async fn end(
    address: &Address,
    (chain, owner): (&Digest, &str),
    report: &dyn Report,
) -> Result<bool, Halt> {
    let source = Source::open(address, chain, owner).await?;
    source.claim().await?;
    source
        .other_slots()
        .await?
        .iter()
        .for_each(|advice| report.note(advice));
    Ok(source.drop_slot().await? | source.drop_publication().await?)
}

async fn round(plan: &Plan<'_>, backlog: &Cell<Backlog>) -> Result<Infallible, Halt> {
    let mut source = Source::open(&plan.address, plan.ledger.rules.chain(), &plan.owner).await?;
    source.claim().await?;
    let advice = source.check_server().await?;
    let before = Outbox::position_of(plan).await?;
    let is_again = plan.is_again.get();
    if let Some((position, _)) = before.as_ref().filter(|_| !is_again) {
        source.check_continues(position, &plan.choice).await?;
    }
    let is_open = !is_again && before.as_ref().is_some_and(|(it, _)| it.is_open());
    source.publish(&plan.choice, is_open).await?;
    let mut outbox = Outbox::claim(plan, (&source.identity, before), backlog).await?;
    plan.is_again.set(false);
    plan.report.waits(None);
    advice.iter().for_each(|advice| plan.report.note(advice));
    let Err(halt) = share(plan, &mut source, &mut outbox).await;
    if let Halt::Stop(..) = halt {
        // What came before is whole, and need not wait for a person.
        let _shared_later = outbox.drain().await;
    }
    Err(halt)
}

async fn share(
    plan: &Plan<'_>,
    source: &mut Source,
    outbox: &mut Outbox<'_>,
) -> Result<Infallible, Halt> {
    loop {
        let tables = source.tables().await?;
        outbox.demand_room(&tables)?;
        copy::catch_up(plan, source, &tables, outbox).await?;
        if tables.iter().any(|table| !outbox.has(table)) {
            continue;
        }
        let names: Vec<&str> = tables.iter().map(|table| &table.name[..]).collect();
        let names = names.join(", ");
        plan.report.note(&format!("{} shares: {names}", plan.owner));
        follow::follow(plan, source, &tables, outbox, None).await?;
        // A name may stand for another table now.
        source.publish(&plan.choice, false).await?;
    }
}
