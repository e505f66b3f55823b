//! Adds the blocks that recovery re-executes to the local database, and reports the progress.

use std::sync::Arc;
use std::time::{Duration, Instant};

use consortium_api::BootstrapStage;
use consortium_application::Application;
use consortium_committee::Height;
use consortium_datadir::error::{NodeError, ReplayError, unsupported};
use consortium_datadir::store::index::{Index, IndexError, kept};
use consortium_datadir::store::saved_state::StateChanges;
use consortium_datadir::store::table_writer::TableWriter;
use consortium_host::recovery::{self, Replay, Replayed};

use crate::status::progress::Progress;

/// The interval between progress lines in the log output.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// The number of sorted runs (as in an LSM tree) that replay may add to the database before it
/// starts merging them. Below that number, merging is left until the member is running.
const RUNS_ADDED_MAX: usize = 64;
/// The maximum number of merge steps after each commit.
const TIDIED_AT_ONCE: usize = 32;

/// Re-executes all blocks above the height `first`, at which the replay starts.
pub(super) fn run(
    replay: &mut Replay<'_, Index>,
    first: Height,
    application: &mut dyn Application,
    index: &Index,
    table_writer: &mut TableWriter,
    progress: &Progress,
) -> Result<(), NodeError> {
    let top = replay.top();
    let mut logged_at = Instant::now();
    let runs_max = table_writer.runs() + RUNS_ADDED_MAX;

    progress.enter(BootstrapStage::Replay);
    progress.replayed(first, top)?;

    while let Some(Replayed { applied, is_sealed }) =
        replay.next_block(application).map_err(describe)?
    {
        let height = applied.block.header.height;
        let kept = Arc::new(kept(&applied));
        index.applied(&applied, Arc::clone(&kept));
        table_writer.applied(&applied, kept);
        if is_sealed {
            table_writer.changed(height, StateChanges::drain(application, |_| ()));
        }
        progress.replayed(height, top)?;

        if table_writer.is_full() {
            table_writer.commit()?;
            table_writer.flush()?;
            tidy(table_writer, runs_max, progress)?;
        }

        if logged_at.elapsed() >= PROGRESS_EVERY && !progress.is_shown() {
            logged_at = Instant::now();
            tracing::info!(%height, %top, "replaying the log");
        }
    }

    if top > first {
        tracing::info!(%first, height = %top, "the log was replayed");
    }
    Ok(())
}

/// Merges the database's sorted runs while there are more than `runs_max`, for a bounded number of
/// steps.
fn tidy(
    table_writer: &mut TableWriter,
    runs_max: usize,
    progress: &Progress,
) -> Result<(), NodeError> {
    for _ in 0..TIDIED_AT_ONCE {
        if table_writer.runs() <= runs_max || table_writer.is_tidy() {
            break;
        }
        progress.ensure_running()?;
        table_writer.tidy()?;
    }
    Ok(())
}

/// Converts the failure of a replay to the error that operators see.
pub(super) fn describe(error: recovery::ReplayError<IndexError>) -> NodeError {
    use recovery::ReplayError as Failure;
    NodeError::Replay(match error {
        Failure::Unsupported(why) => return unsupported(why),
        Failure::Storage(error) => error.into(),
        Failure::InvalidBatch(reason) => ReplayError::Record { reason },
        Failure::MissingBatch(height, batch) => ReplayError::Batch { height, batch },
        Failure::MissingBlock(height) => ReplayError::Block { height },
        Failure::Differs {
            height,
            got,
            state,
            want,
        } => ReplayError::Differs {
            height,
            got,
            state,
            want,
        },
    })
}
