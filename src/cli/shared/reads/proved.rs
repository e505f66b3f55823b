//! Shared code for the commands that read state with a proof: waiting for a recent state, and
//! reporting errors and stale results.
//!
//! A member can prove a state only after the block that produced it is certified, which happens
//! shortly after the block executes. `get` should still see a write that `submit` has just
//! reported. A read therefore first asks how far the members have executed, and waits briefly for a
//! proof of that state.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::blocks::Genesis;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::output::say;
use crate::cli::shell::target::Targets;
use crate::client::{AskError, Proved, other_ledger};
use crate::committee::Height;

/// How long to wait for the certificate of a block that the members have executed.
const CERTIFIED_WITHIN: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(10);

/// How far the members report that they have executed the chain.
pub(crate) struct Progress {
    /// At least one correct member has executed this many transactions.
    pub(crate) executed: u64,
    /// At least one correct member has reached this height.
    pub(crate) height: Height,
    /// True if a majority of the members responded and none of them has a block after genesis.
    /// It is never true for a successor, whose state is not empty at genesis.
    pub(crate) is_at_genesis: bool,
}

impl Progress {
    /// Asks the members how many transactions they have executed. Fails if no running member of
    /// this ledger responds.
    pub(crate) async fn ask(targets: &Targets) -> Result<Self, Failure> {
        let chain = targets.genesis.as_ref().map(Genesis::chain);
        let answers = targets.asks().ask_most(|api, limit| async move {
            let status = api.status(limit).await?;
            if chain.is_some_and(|chain| chain != status.member.chain) {
                return Err(other_ledger());
            }
            Ok(status)
        });
        let statuses = targets.responses(answers.await)?;

        let executed = statuses.iter().map(|status| status.tip.sequence);
        let has_majority = 2 * statuses.len() > targets.members.len();
        let is_successor = targets
            .genesis
            .iter()
            .any(|genesis| genesis.successor_of.is_some());
        let heights = statuses.iter().map(|status| status.tip.height);

        Ok(Self {
            height: targets
                .asks()
                .newest(heights, |height| *height)
                .unwrap_or_default(),
            executed: targets
                .asks()
                .newest(executed, |count| *count)
                .unwrap_or_default(),
            is_at_genesis: has_majority
                && !is_successor
                && statuses.iter().all(|status| status.tip.height == Height(0)),
        })
    }

    /// Repeats the request `read` until the proved state includes all the transactions that
    /// `self.executed` counts. After the timeout `CERTIFIED_WITHIN`, an older state is accepted.
    pub(crate) async fn read<T: Proved>(
        &self,
        targets: &Targets,
        read: impl AsyncFn() -> Result<T, AskError>,
    ) -> Result<T, Failure> {
        let found = self.try_read(read).await;
        found.map_err(|error| failure(targets, &error))
    }

    /// Like [`Progress::read`], for a caller that handles some errors itself.
    pub(crate) async fn try_read<T: Proved>(
        &self,
        read: impl AsyncFn() -> Result<T, AskError>,
    ) -> Result<T, AskError> {
        let deadline = Instant::now() + CERTIFIED_WITHIN;
        loop {
            let found = read().await?;
            if found.header().receipts.size >= self.executed || Instant::now() >= deadline {
                return Ok(found);
            }
            sleep(RETRY).await;
        }
    }
}

/// Converts the error of a verified read into a failure. If a proof was invalid, the exit code
/// is 4.
pub(crate) fn failure(targets: &Targets, error: &AskError) -> Failure {
    match error {
        AskError::Malformed(reason) if targets.genesis.is_some() => Failure::violation(
            format!("verification failed: {reason}"),
            "list more members with --api, and check that --genesis belongs to this ledger",
        ),
        AskError::Malformed(_) | AskError::Broken(_) | AskError::Silent | AskError::Problem(_) => {
            targets.request_failed(error)
        }
    }
}

/// Prints a warning with the age of block `height` if a result from that block may be out of date.
pub(crate) fn note_stale(targets: &Targets, height: Height, stale_for: Option<Duration>) {
    let Some(age) = stale_for else {
        return;
    };

    let age = humantime::format_duration(Duration::from_secs(age.as_secs()));
    let why = if targets.members.len() == 1 {
        "the member has lost contact with a quorum or is catching up"
    } else {
        "too few members responded to confirm it"
    };
    say(format!(
        "note: this answer may be out of date: it is from block {height}, made {age} ago, and {why}"
    ));
}
