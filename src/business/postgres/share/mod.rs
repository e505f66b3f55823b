//! The `share` command, which copies tables to the ledger and then follows their changes.
//!
//! `share` keeps no local state. At startup and after every transient error, it reads its position
//! and its tables from the ledger and continues from there. Three activities run side by side, so
//! that neither the database nor the ledger can make the other wait:
//!
//! ```text
//! watch   polls the catalog, maintains the publications --- definitions ---+
//! scan    reads tables in short chunks -------------------- chunks --------+--> follow --> outbox
//!         the replication slot ---------------------------- transactions --+
//! ```
//!
//! Only `follow` writes to the ledger. Definitions and chunks carry a WAL position, and `follow`
//! handles them between two transactions once the stream has reached that position. The initial
//! copy of a table, the repair after a migration and the background check are all the same
//! comparison (see `tally`).
//!
//! `allowlist` holds back the tables and columns that appear later, until the operator confirms
//! them.
//!
//! With `--for`, the tables go to an *audience*. `restriction` and `screen` then select its rows
//! and columns, and `audience` encrypts them. Each audience has its own process, slot and position.

mod allowlist;
mod arrivals;
mod audience;
mod catalog;
mod changes;
mod check;
mod comparisons;
mod entry;
mod filter;
mod follow;
mod hosting;
mod leftovers;
mod meaning;
mod migrate;
mod naming;
mod obstacles;
mod operations;
mod outbox;
mod reconcile;
mod recovery;
mod restriction;
mod rows;
mod scan;
mod screen;
mod selection;
mod sizes;
mod source;
mod standbys;
mod start;
mod table;
mod tally;
mod visibility;
mod watch;
mod widening;
mod window;
mod witness;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use consortium_client::Client;
use consortium_records::Who;
use consortium_tables::split_owner;
use futures_util::future::LocalBoxFuture;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

pub use self::check::{Checked, check};
use self::outbox::{Backlog, Outbox};
pub use self::restriction::Restriction;
use self::source::SourceSession;
use self::watch::Poll;
use super::compare::LedgerReader;
use super::halt::persist;
use super::{Address, Halt, Report};

/// How long `--end` waits for the ledger, which it needs only for its notes.
const END_LEDGER_WITHIN: Duration = Duration::from_secs(5);
/// How often an idle process reads its position back from the ledger.
const READ_BACK_EVERY: Duration = Duration::from_secs(2);

/// Selects the tables to share.
#[derive(Clone, Debug)]
pub enum Choice {
    /// Tables for which `share` maintains its own publications.
    Own {
        /// The names of tables, which are resolved as in `psql`.
        tables: Vec<String>,
        /// The names of schemas whose tables are all shared.
        schemas: Vec<String>,
        /// Whether the tables of all schemas are shared.
        has_all_tables: bool,
        /// The rows and columns to share, if the tables are for an audience.
        restriction: Option<Restriction>,
    },
    /// The tables of a publication that the database's owner manages.
    Publication(String),
}

/// The options of `share`.
pub struct Plan<'a> {
    /// The source database.
    pub address: Address,
    /// The tables to share.
    pub choice: Choice,
    /// The name of the member that owns the tables, or `MEMBER/AUDIENCE`.
    pub owner: String,
    /// The readers of the audience (`--for`), if there is one.
    pub readers: Vec<Who>,
    /// The members to read from, and the rules for verifying their responses.
    pub ledger: LedgerReader,
    /// The ledger client, which signs as the owner or as one of the owner's clients. It sends one
    /// signed group of transactions at a time, so that the operations stay in order.
    pub client: Client,
    /// The size limit of one ledger operation.
    pub operation_bytes_max: usize,
    /// Whether an oversized row is shared without its longest values (`--leave-out`).
    pub leaves_out: bool,
    /// The maximum amount of WAL that the slot may retain before it is dropped (`--keep-mib`).
    pub kept_bytes_max: u64,
    /// The pause between two background comparisons of all tables, or zero to run none.
    pub compare_every: Duration,
    /// Whether to start with a new slot and compare all rows (`--again`).
    pub is_again: Cell<bool>,
    /// The codes with which the operator confirms that hidden data is shared (`--widen`).
    pub widening_codes: Vec<String>,
    /// The codes of the tables and columns that are held back without a warning (`--withhold`).
    pub withheld_codes: Vec<String>,
    /// Receives progress and warnings.
    pub report: &'a dyn Report,
}

/// The state that `watch` and `follow` share, and that outlives their connections.
#[derive(Default)]
struct Exchange {
    /// The latest result of polling the catalog.
    polls: tokio::sync::watch::Sender<Option<Rc<Poll>>>,
    /// Makes `watch` poll at once.
    poll_now: Notify,
    /// Whether the slot and the publications exist, so that `watch` may publish tables.
    is_started: Cell<bool>,
    /// Whether the chosen tables have been accepted. After that, none of them can end the process.
    is_choice_accepted: Cell<bool>,
    /// Whether the operator has confirmed a wider selection, which is not on the ledger yet.
    is_widening: Cell<bool>,
    /// Whether the slot serves an unfinished copy, which can start again without it.
    is_slot_disposable: Cell<bool>,
    arrivals: arrivals::Arrivals,
    allowlist: RefCell<allowlist::Allowlist>,
    backlog: Cell<Backlog>,
    /// Every change below this WAL position is durable on the ledger.
    shared_lsn: Cell<u64>,
    /// The same, if `follow` has had nothing to send since the ledger was last asked.
    idle_lsn: Cell<Option<u64>>,
    /// When the next background comparison starts.
    sweep_at: Cell<Option<Instant>>,
    /// The number of rows that background comparisons have repaired.
    repaired_rows: Cell<u64>,
}

impl Plan<'_> {
    fn is_for_audience(&self) -> bool {
        split_owner(&self.owner).is_some()
    }
}

impl Choice {
    /// Returns the entries of `--tables`.
    fn selectors(&self) -> &[String] {
        match self {
            Self::Own { tables, .. } => tables,
            Self::Publication(_) => &[],
        }
    }

    fn publication(&self) -> Option<&str> {
        match self {
            Self::Own { .. } => None,
            Self::Publication(name) => Some(name),
        }
    }
}

/// Shares the tables until an error needs the operator, and returns that error.
pub fn run<'a>(plan: &'a Plan<'a>) -> LocalBoxFuture<'a, Halt> {
    // Boxing compiles the loop in this crate, which is optimised more than the command line.
    Box::pin(async move {
        let exchange = Exchange::default();
        tokio::select! {
            halt = persist(plan.report, async || round(plan, &exchange).await) => halt,
            never = read_back(plan, &exchange) => match never {},
        }
    })
}

/// Confirms the position while there is nothing to send. A write would cost the ledger a block.
async fn read_back(plan: &Plan<'_>, exchange: &Exchange) -> ! {
    loop {
        sleep(READ_BACK_EVERY).await;
        if let Some(idle_lsn) = exchange.idle_lsn.take()
            && let Ok(Some((stored, _))) = Outbox::position_of(plan).await
        {
            outbox::confirm(plan, idle_lsn.max(stored.lsn), stored.totals.rows);
        }
    }
}

/// Drops the slot and the publications that `share` created. Returns whether any of them existed.
pub async fn end(
    address: &Address,
    ledger: &LedgerReader,
    owner: &str,
    report: &dyn Report,
) -> Result<bool, Halt> {
    let source = SourceSession::open(address, ledger.rules.chain(), owner).await?;
    source.claim().await?;
    let existed = source.drop_slot().await? | source.drop_publications().await?;

    let audiences = timeout(END_LEDGER_WITHIN, leftovers::audiences(ledger, owner)).await;
    let audiences = audiences.ok().and_then(Result::ok);
    for note in leftovers::notes(&source, owner, audiences.as_deref()).await? {
        report.note(&note);
    }
    Ok(existed)
}

/// Shares the tables for as long as the database is available.
///
/// If the database shuts down, `watch` fails and ends the round. That closes the replication
/// connection, for which the server would otherwise wait, even if `follow` is blocked on the
/// ledger.
async fn round(plan: &Plan<'_>, exchange: &Exchange) -> Result<!, Halt> {
    let source = SourceSession::of(plan).await?;
    source.check_proxy().await?;
    source.claim().await?;
    for advice in source.check_server().await? {
        plan.report.note(&advice);
    }

    exchange.is_started.set(false);

    // If the server takes no further session, the next round looks for the primary again.
    let (lose, mut lost) = tokio::sync::mpsc::channel(1);
    let share = async || {
        let session = source.another().await;
        let session = session.inspect_err(|halt| _ = lose.try_send(halt.clone()))?;
        start::share(plan, session, exchange).await
    };

    let halt = tokio::select! {
        halt = persist(plan.report, share) => halt,
        Some(halt) = lost.recv() => halt,
        watched = watch::watch(plan, &source, exchange) => match watched {
            Ok(kept_bytes) => watch::give_up(&source, kept_bytes).await,
            Err(halt) => halt,
        },
    };

    if matches!(halt, Halt::Stop(..)) && exchange.is_slot_disposable.get() {
        // The watcher may have been interrupted in the middle of a transaction.
        let _fails_again_below = source.client.batch_execute("ROLLBACK").await;
        let dropped = source.drop_slot().await.and(source.unpublish().await);
        plan.report.note(match dropped {
            Ok(_) => "the replication slot was dropped, because the copy did not finish",
            Err(_) => "the replication slot remains. To drop it, run `consortium share URL --end`",
        });
    }
    Err(halt)
}
