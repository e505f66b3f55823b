//! The progress that a member reports while it is still starting.
//!
//! Replaying the log or downloading a snapshot can take long, so the server starts first. Until the
//! member runs, it serves only the status, health checks, metrics, the OpenAPI description and the
//! web page. All other requests get a 503 with the code `bootstrapping`.

use consortium_committee::{Height, ViewId};
use serde::{Deserialize, Serialize};

use crate::{MemberName, Problem, ProblemCode, Status};

/// The value of [`Starting::state`], and the error code for requests during startup.
pub const BOOTSTRAPPING: &str = "bootstrapping";
/// The retry delay in milliseconds for requests during startup.
const RETRY_MS: u64 = 2_000;

/// The status of a member that is still starting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Starting {
    /// The member's identity.
    #[serde(flatten)]
    pub member: MemberName,
    /// Always [`BOOTSTRAPPING`].
    pub state: String,
    /// The progress of the startup.
    pub bootstrap: Bootstrap,
    /// The version of the program that the member runs.
    pub version: String,
}

/// The progress of a member's startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// The current stage.
    pub stage: BootstrapStage,
    /// The newest view that the member has verified, or `None` if it has not checked yet.
    pub view: Option<ViewId>,
    /// The height that the member has reached, or `None` if that is not known yet.
    pub height: Option<Height>,
    /// The height at which the current stage ends, if it is known.
    pub target_height: Option<Height>,
    /// The number of snapshot segments that the member has.
    pub segments_held: u32,
    /// The total number of segments, or 0 until the snapshot's manifest is known.
    pub segments: u32,
    /// The bytes of the snapshot that have been downloaded or, in the `restore` stage, restored.
    pub bytes_held: u64,
    /// The total size of the snapshot, or 0 until a snapshot has been chosen.
    pub bytes: u64,
    /// The recent transfer rate, or `None` if nothing is being transferred.
    pub bytes_per_second: Option<u64>,
    /// The estimated time until the stage ends, if it can be estimated.
    pub seconds_left: Option<u64>,
}

/// A stage of a member's startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BootstrapStage {
    /// Opening and checking the files, and reading the log.
    #[default]
    Open,
    /// Fetching and verifying the history of committees.
    Walk,
    /// Asking the members of the newest committee to sign their latest certified block together
    /// with a random nonce. The nonce proves that their responses are recent.
    Anchor,
    /// Fetching the checkpoint block.
    Checkpoint,
    /// Downloading the snapshot's segments.
    Gather,
    /// Building the local database from a snapshot.
    Restore,
    /// Executing the blocks in the log again.
    Replay,
}

impl BootstrapStage {
    /// All stages, in order.
    pub const ALL: [Self; 7] = [
        Self::Open,
        Self::Walk,
        Self::Anchor,
        Self::Checkpoint,
        Self::Gather,
        Self::Restore,
        Self::Replay,
    ];

    /// Returns the name that the stage has in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Walk => "walk",
            Self::Anchor => "anchor",
            Self::Checkpoint => "checkpoint",
            Self::Gather => "gather",
            Self::Restore => "restore",
            Self::Replay => "replay",
        }
    }
}

impl Bootstrap {
    /// Returns the completed and the total work of the current stage, in bytes or blocks, if they
    /// are known.
    pub fn measure(&self) -> Option<(u64, u64)> {
        match self.stage {
            BootstrapStage::Gather | BootstrapStage::Restore => {
                (self.bytes > 0).then_some((self.bytes_held, self.bytes))
            }
            BootstrapStage::Replay => Some((self.height?.0, self.target_height?.0)),
            BootstrapStage::Open | BootstrapStage::Walk => None,
            BootstrapStage::Anchor | BootstrapStage::Checkpoint => None,
        }
    }

    /// Returns the stage and its progress for display, for example `gather 40%`.
    pub fn brief(&self) -> String {
        let stage = self.stage.name();
        match self.measure() {
            Some((done, total)) => {
                let percent = u128::from(done.min(total)) * 100 / u128::from(total.max(1));
                format!("{stage} {percent}%")
            }
            None => stage.into(),
        }
    }
}

/// The response to `GET /v1/status`, which depends on whether the member has finished starting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The member is running.
    Serving(Box<Status>),
    /// The member is still starting.
    Starting(Box<Starting>),
}

impl Problem {
    /// Creates the error with which a starting member rejects requests.
    pub fn bootstrapping(bootstrap: &Bootstrap) -> Self {
        let message = format!("this member is bootstrapping: {}", bootstrap.brief());
        let help = "Ask another member, or retry later. GET /v1/status shows the progress.";
        Self::new(503, ProblemCode::Bootstrapping, message, help).retry_after(RETRY_MS)
    }
}
