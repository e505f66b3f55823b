//! The `share` command, which copies tables to the ledger and then follows their changes.
//!
//! `share` keeps no local state. At startup and after every transient error, it reads its position
//! from the ledger and continues from there. `source` manages the slot and the publication, and
//! `outbox` packs changes into ledger operations.
//!
//! ```text
//!            a table is new, or its definition changed
//!          +--------------------------------------------------------+
//!          v                                                        |
//!  take a snapshot -> follow up to it -> share the differences -> follow
//! ```

mod copy;
mod follow;
mod outbox;
mod source;
mod watch;

use std::cell::Cell;
use std::convert::Infallible;

use consortium_client::Client;
use consortium_crypto::Digest;
use futures_util::future::LocalBoxFuture;

use self::outbox::{Backlog, Outbox};
use self::source::Source;
use super::compare::Ledger;
use super::halt::persist;
use super::{Address, Halt, Report};

/// Selects the tables to share.
#[derive(Clone, Debug)]
pub enum Choice {
    /// The tables with these names, which are resolved as in `psql`.
    Tables(Vec<String>),
    /// The tables of a publication that the database's owner manages.
    Publication(String),
}

/// The options of `share`.
pub struct Plan<'a> {
    /// The source database.
    pub address: Address,
    /// The tables to share.
    pub choice: Choice,
    /// The name of the member that owns the tables.
    pub owner: String,
    /// The members to read from, and the rules for verifying their responses.
    pub ledger: Ledger,
    /// The ledger client, which signs as the owner or as one of the owner's clients. It sends one
    /// signed group of transactions at a time, so that the operations stay in order.
    pub client: Client,
    /// The size limit of one ledger operation.
    pub operation_bytes_max: usize,
    /// Whether an oversized row is shared without its longest values (`--leave-out`).
    pub leaves_out: bool,
    /// The maximum amount of WAL that the slot may retain before it is dropped (`--keep-mib`).
    pub kept_bytes_max: u64,
    /// Whether to start with a new slot and compare all rows (`--again`).
    pub is_again: Cell<bool>,
    /// Receives progress and warnings.
    pub report: &'a dyn Report,
}

/// Shares the tables until an error needs the operator, and returns that error.
pub fn run<'a>(plan: &'a Plan<'a>) -> LocalBoxFuture<'a, Halt> {
    // Boxing compiles the loop in this crate, which is optimised more than the command line.
    Box::pin(async move {
        let backlog = Cell::default();
        let beyond = tokio::select! {
            halt = persist(plan.report, async || round(plan, &backlog).await) => return halt,
            beyond = watch::watch(plan, &backlog) => beyond,
        };
        watch::give_up(plan, beyond).await
    })
}

/// Drops the slot and the publication that `share` created. Returns whether either existed.
pub async fn end(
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
        // The operations that were already sent are valid, so let them finish before we exit.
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
        // A name may now refer to a different table, so resolve the names again.
        source.publish(&plan.choice, false).await?;
    }
}
