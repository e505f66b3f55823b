//! Tests of a member's files, threads and startup. No test sleeps or uses a fixed port.

mod caught_up;
mod checkpointer;
mod checkpoints;
mod cluster;
mod current_reads;
mod damage;
mod halts;
mod ids;
#[cfg(feature = "threshold")]
mod links;
mod lone_write;
mod long_chain;
mod long_results;
mod pruned;
mod recent_blocks;
pub(super) mod register;
mod removal;
mod repeats;
mod requests;
#[cfg(feature = "threshold")]
mod samples;
mod selftest;
mod single_member;
mod slow_disk;
mod surplus_votes;
mod table_writer;
mod values;
mod verifier;
mod views;

use std::path::Path;

use consortium_api::{Chosen, Event, EventFilter, Host, Refusal};
use consortium_blocks::{BatchRef, Body, Founder, Parameters, ViewRules};
use consortium_committee::{MemberId, ViewId};
use consortium_crypto::Digest;
use consortium_datadir::{Config, keys, read_genesis};
use consortium_net::{self as net, Net};
use consortium_replica::{Applied, Decided, Execution, Ledger};
use consortium_storage::{Direction, Range, Row, Tables};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};

/// Streams every event of `host`, starting at the sequence `from`.
async fn all_events(
    host: &dyn Host,
    from: u64,
) -> Result<BoxStream<'static, Result<Event, Refusal>>, Refusal> {
    let steps = host.events(from, EventFilter::default()).await?;
    let events = steps.try_filter_map(async |step| match step {
        Chosen::Event(event) => Ok(Some(*event)),
        Chosen::Passed { .. } => Ok(None),
    });
    Ok(events.boxed())
}

/// Returns the parameters of a ledger whose views last `rotation_blocks` blocks.
fn rotating(rotation_blocks: u32) -> Parameters {
    Parameters {
        views: ViewRules {
            rotation_blocks,
            ..ViewRules::default()
        },
        ..Parameters::default()
    }
}

/// Returns the parameters of a ledger that draws a new sample of its members every eight blocks.
#[cfg(feature = "threshold")]
fn sampling(byzantine_ppm: u32) -> Parameters {
    let mut parameters = rotating(8);
    parameters.views.everyone_below = 5;
    parameters.views.risk.byzantine_ppm = byzantine_ppm;
    parameters.views.risk.crashed_ppm = 0;
    parameters
}

/// Starts only the network of the founder in `dir`, so that the test can play that member.
fn play(
    dir: &Path,
    listen: net::Listen,
    on_frame: impl Fn(net::Inbound) + Send + Sync + 'static,
) -> Net {
    let genesis = read_genesis(dir, &Config::default()).expect("a genesis file");
    let peer = |founder: &Founder| net::Peer {
        id: MemberId::of(&founder.identity).0,
        key: founder.identity,
        address: founder.address.clone(),
    };
    let options = net::Options {
        identity: keys::identity(dir).expect("a key"),
        chain: genesis.chain(),
        listen,
        peers: genesis.founders.iter().map(peer).collect(),
        limits: net::Limits::default(),
        seed: 0,
    };
    Net::start(Default::default(), options, on_frame, |_| {}).expect("it starts")
}

/// Applies the next block, which names the `batches` but executes no operation.
pub(crate) fn empty_block(ledger: &mut Ledger, batches: &[Digest]) -> Applied {
    let height = ledger.height().next();
    ledger.begin(Decided {
        height,
        view: ViewId(0),
        proposed_us: 5,
        is_sealed: true,
        body: Body::Transactions(batches.iter().copied().map(BatchRef::Named).collect()),
        groups: Vec::new(),
    });
    let execution = Execution {
        height,
        outcomes: Vec::new(),
        state: None,
    };
    ledger.finish(execution).expect("no results are awaited")
}

fn rows(tables: &dyn Tables, table: &str) -> Vec<Row> {
    let rows = tables.scan(table, &Range::all(), Direction::Forward, usize::MAX);
    rows.expect("readable")
}

/// Returns the number with which the first key of `table` begins.
fn first_number(tables: &dyn Tables, table: &str) -> u64 {
    let (key, _) = &rows(tables, table)[0];
    u64::from_be_bytes(key.as_chunks().0[0])
}
