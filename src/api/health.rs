//! The response of `GET /v1/health`: every member of the ledger, as one member sees it.

use consortium_blocks::LedgerRules;
use consortium_committee::{Height, MemberId};
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

/// The health of the whole ledger, as one member sees it. It comes without a proof.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Health {
    /// The member that responds.
    pub member: MemberId,
    /// That member's name.
    pub name: String,
    /// The time on that member's clock, in ISO 8601 format (UTC).
    pub time: String,
    /// How serious the worst of the problems is.
    pub level: HealthLevel,
    /// One sentence for each problem.
    pub problems: Vec<String>,
    /// The same problems with their kinds and next steps, the most serious first.
    pub findings: Vec<Finding>,
    /// Whether the member passes all checks of `/readyz`.
    pub ready: bool,
    /// The newest height for which the member has verified a certificate. Lags are measured against
    /// it, so no member can make the others look behind by claiming a greater height.
    pub certified_height: Height,
    /// How many committee members have failed, and how many more may.
    pub committee: CommitteeHealth,
    /// All members, sorted by name.
    pub members: Vec<MemberHealth>,
    /// The counters from which throughput and latency can be calculated.
    pub counters: HealthCounters,
    /// The decisions that wait for this member's operator.
    pub waiting: PendingDecisions,
}

impl Health {
    /// Creates a report without members or problems.
    pub fn new(member: MemberId, name: String, time: String) -> Self {
        Self {
            member,
            name,
            time,
            level: HealthLevel::Ok,
            problems: Vec::new(),
            findings: Vec::new(),
            ready: false,
            certified_height: Height(0),
            committee: CommitteeHealth::default(),
            members: Vec::new(),
            counters: HealthCounters::default(),
            waiting: PendingDecisions::default(),
        }
    }

    /// Adds a problem, and raises the report's level to at least `level`.
    pub fn add_problem(&mut self, level: HealthLevel, problem: String) {
        self.level = self.level.max(level);
        self.problems.push(problem);
    }
}

/// A problem that a member has found. `docs/operate/alerts.md` lists the kinds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of problem, such as `disk`. Later releases may add kinds.
    pub kind: String,
    /// How urgently the operator must act.
    pub level: HealthLevel,
    /// A description of the problem, in one sentence.
    pub summary: String,
    /// The operator's next step. `MEMBER_DIR` is a placeholder for the member's directory.
    pub next_step: String,
    /// The check of `/readyz` that fails because of this problem, if it makes the member unready.
    pub failed_check: Option<String>,
}

impl Finding {
    /// Creates a problem that leaves the member ready.
    pub fn new(kind: String, level: HealthLevel, summary: String, next_step: String) -> Self {
        Self {
            kind,
            level,
            summary,
            next_step,
            failed_check: None,
        }
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}. {}", self.summary, self.next_step)
    }
}

/// How urgently an operator must act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HealthLevel {
    /// No problem is known.
    Ok,
    /// Something needs attention, but the ledger works.
    Warning,
    /// The ledger cannot order transactions, or this member has stopped voting.
    Critical,
    /// The health could not be determined. A member never reports this level itself.
    #[serde(other)]
    Unknown,
}

impl HealthLevel {
    /// Returns the level's name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Critical => "critical",
            Self::Unknown => "unknown",
        }
    }

    /// Returns the exit code by which monitoring plug-ins report this level.
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Warning => 1,
            Self::Critical => 2,
            Self::Unknown => 3,
        }
    }
}

/// The failures among the members of the current committee.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CommitteeHealth {
    /// The size of the committee.
    pub seats: u64,
    /// The number of votes that a block needs.
    pub quorum: u64,
    /// How many members may fail if all are healthy.
    pub faults_tolerated: u64,
    /// The number of members whose state is [a failure](MemberState::is_failure).
    pub failed: u64,
    /// The number of members that are `unlinked` or `connecting`. They do not count as failed.
    pub unobserved: u64,
    /// How many more members may fail now.
    pub failures_survivable: u64,
    /// Whether enough members remain that are not known to be unable to vote.
    pub has_quorum: bool,
}

/// One member, as the responding member sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberHealth {
    /// The member's ID.
    pub id: MemberId,
    /// The member's name.
    pub name: String,
    /// Whether this is the responding member.
    pub is_self: bool,
    /// Whether it is on the current committee.
    pub seated: bool,
    /// Whether it is the current leader.
    pub leader: bool,
    /// Its state.
    pub state: MemberState,
    /// Whether it is connected, or `None` if it is `unlinked` or `connecting`.
    pub reachable: Option<bool>,
    /// When it became unreachable, in ISO 8601 format (UTC).
    pub unreachable_since: Option<String>,
    /// If false, `unreachable_since` is when the responding member began to dial it, for example
    /// after a restart. It may have been unreachable for longer.
    pub since_is_exact: bool,
    /// The newest block that it has executed. If it is not connected, this is the last known one.
    pub height: Option<Height>,
    /// How many blocks `height` is below the newest certified height.
    pub lag: Option<u64>,
    /// Whether `height` and `lag` rest on the member's own word, as they do for all other members.
    pub height_is_claimed: bool,
    /// The release that it says it runs.
    pub version: Option<String>,
    /// How far its clock is ahead of the responding member's, according to its own report.
    pub clock_ahead_ms: Option<i64>,
}

impl MemberHealth {
    /// Creates the entry of a member about which nothing is known.
    pub fn new(id: MemberId, name: String) -> Self {
        Self {
            id,
            name,
            is_self: false,
            seated: false,
            leader: false,
            state: MemberState::Unlinked,
            reachable: None,
            unreachable_since: None,
            since_is_exact: true,
            height: None,
            lag: None,
            height_is_claimed: true,
            version: None,
            clock_ahead_ms: None,
        }
    }
}

/// The state of a member, as another member sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MemberState {
    /// It is connected, and no problem is known.
    Up,
    /// It lacks a block that was certified more than ten seconds ago.
    Behind,
    /// It is connected, but is still fetching a checkpoint.
    Starting,
    /// It has halted, or has a place on the committee but not the key for it.
    NotVoting,
    /// The responding member has evidence against it from the current view.
    Faulty,
    /// A link to it is needed, but is not open.
    Unreachable,
    /// The responding member has only just begun to dial it.
    Connecting,
    /// The responding member needs no link to it, which is normal in a large ledger.
    Unlinked,
    /// A state that was added by a later release.
    #[serde(other)]
    Unknown,
}

impl MemberState {
    /// Returns the state's name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Behind => "behind",
            Self::Starting => "starting",
            Self::NotVoting => "not_voting",
            Self::Faulty => "faulty",
            Self::Unreachable => "unreachable",
            Self::Connecting => "connecting",
            Self::Unlinked => "unlinked",
            Self::Unknown => "unknown",
        }
    }

    /// Returns whether a committee member in this state uses up one of the tolerated failures.
    pub const fn is_failure(self) -> bool {
        match self {
            Self::Behind | Self::Starting | Self::NotVoting => true,
            Self::Faulty | Self::Unreachable => true,
            Self::Up | Self::Connecting | Self::Unlinked | Self::Unknown => false,
        }
    }
}

/// Counters of the responding member. Rates follow from the differences between two responses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HealthCounters {
    /// How long the member has been running, by a clock that is never adjusted.
    pub uptime_ms: u64,
    /// The newest executed height.
    pub height: Height,
    /// The number of transactions executed since genesis.
    pub transactions: u64,
    /// The submissions to this member since it started, by how long they took.
    pub commit_latency: LatencyHistogram,
}

/// The times from receiving a submission until it reached the stage that its client waited for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LatencyHistogram {
    /// The number of submissions.
    pub count: u64,
    /// The sum of their times.
    pub sum_us: u64,
    /// The cumulative counts, in ascending order.
    pub buckets: Vec<LatencyBucket>,
}

/// The number of submissions that took at most a given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LatencyBucket {
    /// The upper bound.
    pub le_us: u64,
    /// The number of submissions.
    pub count: u64,
}

impl LatencyBucket {
    /// Creates the bucket with the upper bound `le_us`.
    pub fn new(le_us: u64, count: u64) -> Self {
        Self { le_us, count }
    }
}

/// The decisions that wait for the operator of the responding member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PendingDecisions {
    /// The IDs of the open ballots on which the member may vote and has not.
    pub ballots: Vec<Digest>,
    /// The upgrades to which other members have consented and this one has not.
    pub upgrades: Vec<LedgerRules>,
}
