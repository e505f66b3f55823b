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

use consortium_api::{Chosen, Event, EventFilter, Host, Refusal};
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
