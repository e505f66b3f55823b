//! The `status` command, which queries all members in parallel and prints one row for each.
//!
//! A member that is unreachable or still starting is listed too. Each member reports whether the
//! ledger is live, stalled or dead. The command shows the worst condition that more than f members
//! report, so that a few lying or partitioned members cannot raise a false alarm. See
//! `docs/operate/monitor.md`.
//!
//! An operator can usually reach only one member. The command therefore also shows what that member
//! knows about the others (`ledger_health`).

mod check;
mod ledger_health;
mod problems;
mod startup;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use consortium_api::{
    Bootstrap, Clocks, Condition, Finding, Health, Role, SeatEntry, Standing, Starting, Status,
    ViewStatus,
};
use consortium_committee::{Height, MemberId, Regency, Sizes, ViewId};
use consortium_crypto::Digest;
use consortium_engine_client::{Api, AskError, StatusDetails};
use consortium_procedures::members::{highest, median, representative};
use futures_util::future::join_all;
use serde::Serialize;
use tokio::time::Instant;

use self::startup::{mebibytes, progress};
use crate::shared::error_probability;
use crate::shared::job::{self, standing};
use crate::shared::pending::Count;
use crate::shell::failure::Failure;
use crate::shell::next_step::fill_member_note;
use crate::shell::options::Common;
use crate::shell::output::{or_dash, short, table};
use crate::shell::target::{Target, Targets};
use crate::shell::terminal;

/// The timeout per member, chosen so that the whole command takes less than half a second.
const STATUS_LIMIT: Duration = Duration::from_millis(450);
/// The timeout for a member with TLS. Such a member is usually far away, and a new connection to it
/// needs up to four round trips for the first response.
const TLS_STATUS_LIMIT: Duration = Duration::from_secs(2);
/// The timeout for `--check`. It is generous because a timeout raises an alarm, but it is below the
/// ten seconds after which monitoring systems usually give up.
const CHECK_LIMIT: Duration = Duration::from_secs(5);
/// The number of members that are asked about the others. Each response lists all members, so
/// asking everybody in a large ledger would take quadratic time.
const HEALTH_REPORTS_MAX: usize = 7;

/// The options of `status`.
#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    /// Print one line, and exit with 0 (OK), 1 (warning), 2 (critical) or 3 (unknown).
    #[arg(long)]
    check: bool,
    /// Stop monitoring a share, apply, archive or deliver that is no longer needed.
    #[arg(long, value_name = "JOB", conflicts_with = "check")]
    pub(crate) retire: Option<String>,
}

#[derive(Serialize)]
struct Report {
    members: Vec<Row>,
    quorum: u64,
    faults_tolerated: u64,
    /// The ledger's condition (live, stalled or dead): the worst that more than f members report.
    condition: Option<Condition>,
    /// Why the ledger is stalled or dead, or `None` if it is live.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// The number of the newest view (epoch).
    view: Option<ViewId>,
    committee: Vec<SeatEntry>,
    /// All members, as one of the queried members sees them.
    health: Option<Health>,
    /// Why `health` is missing, although a member is running.
    #[serde(skip)]
    no_health: Option<String>,
    /// The decisions that wait for the queried members.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pending: Vec<Count>,
}

#[derive(Serialize)]
struct Row {
    id: Option<MemberId>,
    name: String,
    api: String,
    /// Whether the member responded and has finished starting.
    reachable: bool,
    /// Why the member did not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// Whether the error concerns a credential or a certificate, so that the member may be healthy.
    #[serde(skip)]
    is_access_denied: bool,
    /// The member's startup progress, if it is still starting.
    #[serde(skip_serializing_if = "Option::is_none")]
    bootstrap: Option<Bootstrap>,
    #[serde(flatten)]
    position: ChainPosition,
    #[serde(flatten)]
    part: Participation,
}

#[derive(Default, Serialize)]
struct ChainPosition {
    height: Option<Height>,
    group_height: Option<Height>,
    lag: Option<u64>,
    digest: Option<Digest>,
    state_digest: Option<Digest>,
    last_checkpoint: Option<Height>,
    checkpoint_height: Option<Height>,
    retained_bytes: Option<u64>,
    first_block: Option<Height>,
}

/// What a member reports about its current view (epoch). The committee is left out, because the
/// report lists it once for all members.
#[derive(Serialize)]
struct Views {
    state: String,
    seated: bool,
    has_key: bool,
    rotation_in: Option<u64>,
    due: bool,
    keys: u32,
    keys_named: u32,
    reachable: u32,
    condition: Condition,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

impl From<&ViewStatus> for Views {
    fn from(views: &ViewStatus) -> Self {
        Self {
            state: views.state.clone(),
            seated: views.seated,
            has_key: views.has_key,
            rotation_in: views.rotation_in,
            due: views.due,
            keys: views.keys,
            keys_named: views.keys_named,
            reachable: views.reachable,
            condition: views.condition,
            reason: views.reason.clone(),
        }
    }
}

#[derive(Default, Serialize)]
struct Participation {
    #[serde(skip_serializing_if = "Option::is_none")]
    first_block_time: Option<String>,
    role: Option<Role>,
    state: Option<String>,
    view: Option<ViewId>,
    regency: Option<Regency>,
    leader: Option<MemberId>,
    faults_seen: Option<u64>,
    /// The state of the member's current view (epoch), and of the change to the next view.
    views: Option<Views>,
    /// The reason why the member is not participating in consensus, or `None` if it participates.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    /// Problems that the member's operator should fix.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// All problems that the member reports, if it was asked for them. If it is not running, these
    /// are the problems that its directory shows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    findings: Vec<Finding>,
    /// How the member's clock compares with the other members' clocks.
    #[serde(skip_serializing_if = "Option::is_none")]
    clocks: Option<Clocks>,
    version: Option<String>,
    /// The `share` and `apply` processes that use the member's directory. They are known only if
    /// the directory is on this machine.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    databases: Vec<standing::ProcessStatus>,
}

pub(crate) async fn run(
    common: &Common,
    args: &StatusArgs,
    count_agreements: impl AsyncFn(&Api, &Health, Duration) -> Option<usize>,
) -> Result<ExitCode, Failure> {
    if let Some(id) = &args.retire {
        return job::retire(common, id).map(|()| ExitCode::SUCCESS);
    }
    if args.check {
        return check::run(common).await;
    }

    show(common, count_agreements)
        .await
        .map(|()| ExitCode::SUCCESS)
}

async fn show(
    common: &Common,
    count_agreements: impl AsyncFn(&Api, &Health, Duration) -> Option<usize>,
) -> Result<(), Failure> {
    let targets = Targets::find(common)?;

    let health_step = targets.members.len().div_ceil(HEALTH_REPORTS_MAX);
    let numbered = targets.members.iter().enumerate();
    let asks = numbered.map(async |(number, member)| {
        let limit = if member.api.base().starts_with("https:") {
            TLS_STATUS_LIMIT
        } else {
            STATUS_LIMIT
        };

        let details = member.api.status_details(limit);
        let is_asked = number.is_multiple_of(health_step);
        let deadline = Instant::now() + limit;
        let health = async {
            if !is_asked {
                return (None, None);
            }

            let health = member.api.health(limit).await;
            let count = match &health {
                Ok(health) => Count::of(&member.api, health, deadline, &count_agreements).await,
                Err(_) => None,
            };
            (Some(health), count)
        };
        tokio::join!(targets.standing(member, limit), details, health)
    });
    let (answers, details, healths): (Vec<_>, Vec<_>, Vec<_>) =
        join_all(asks).await.into_iter().collect();

    let mut report = Report::of(&targets.members, &answers);
    let (healths, counts): (Vec<_>, Vec<_>) = healths.into_iter().unzip();
    report.add_health(healths);
    report.pending = counts.into_iter().flatten().collect();

    let chances = details
        .iter()
        .flatten()
        .filter_map(|details| details.chance);
    let chance = chances.min_by_key(|chance| chance.error_bits);

    let rows = report.members.iter_mut().zip(&targets.members);
    for ((row, member), details) in rows.zip(details) {
        let details = match details {
            Ok(details) if row.reachable => details,
            _ => StatusDetails::default(),
        };
        if !row.reachable {
            row.part.findings = problems::in_directory(member.dir(common));
        }
        row.part.add_details(member.dir(common), details);
        row.part.databases = member.dir(common).map(standing::read).unwrap_or_default();
    }

    error_probability::print(common, &report, chance, || report.table())?;
    if answers.iter().any(Result::is_ok) {
        return Ok(());
    }
    Err(targets.all_unreachable(answers.iter().filter_map(|answer| answer.as_ref().err())))
}

/// Returns the reason why the ledger is not live. It is taken from `chosen`, the member status that
/// represents the whole ledger. Adds a hint about `restore` if more than f members are down.
fn reason(chosen: &Status, silent_count: usize) -> Option<String> {
    let reason = chosen.views.reason.as_ref()?;

    let tolerated = chosen.order.faults_tolerated;
    let is_stalled = chosen.views.condition == Condition::Stalled;
    if is_stalled && silent_count as u64 > tolerated {
        return Some(format!(
            "{reason}. If more than {tolerated} committee members are permanently lost, see \
             `consortium restore --help`"
        ));
    }
    Some(reason.clone())
}

fn row(target: &Target, answer: &Result<Standing, AskError>, top: Height) -> Row {
    let known = target.known.as_ref();
    let mut row = Row {
        id: known.map(|member| member.id),
        name: known.map_or_else(String::new, |member| member.name.clone()),
        api: target.api.base().to_owned(),
        reachable: false,
        error: None,
        is_access_denied: answer.as_ref().is_err_and(AskError::is_access_denied),
        bootstrap: None,
        position: ChainPosition::default(),
        part: Participation::default(),
    };

    match answer {
        Err(error) => row.error = Some(error.to_string()),
        Ok(Standing::Starting(starting)) => row.starts(starting, top),
        Ok(Standing::Serving(status)) => row.serves(status, top),
    }
    row
}

impl Row {
    /// Fills in the row of a member that is still starting.
    fn starts(&mut self, starting: &Starting, top: Height) {
        let Starting {
            member, bootstrap, ..
        } = starting;
        self.id = Some(member.id);
        self.name = member.name.clone();
        self.bootstrap = Some(*bootstrap);
        self.position.height = bootstrap.height;
        self.position.lag = bootstrap
            .height
            .map(|height| top.0.saturating_sub(height.0));
        self.part.view = bootstrap.view;
        self.part.state = Some(starting.state.clone());
        self.part.version = Some(starting.version.clone());
    }

    /// Fills in the row of a running member.
    fn serves(&mut self, status: &Status, top: Height) {
        self.reachable = true;
        self.id = Some(status.member.id);
        self.name = status.member.name.clone();

        self.position = ChainPosition {
            height: Some(status.tip.height),
            group_height: Some(status.tip.group_height),
            lag: Some(top.0.saturating_sub(status.tip.height.0)),
            digest: Some(status.tip.digest),
            state_digest: Some(status.tip.state_digest),
            last_checkpoint: Some(status.last_checkpoint),
            checkpoint_height: Some(status.retained.checkpoint_height),
            retained_bytes: Some(status.retained.retained_bytes),
            first_block: Some(status.retained.first_block),
        };

        self.part = Participation {
            role: Some(status.order.role),
            state: Some(status.order.state.clone()),
            view: Some(status.order.view),
            regency: Some(status.order.regency),
            leader: status.order.leader,
            faults_seen: Some(status.faults_seen),
            views: Some(Views::from(&status.views)),
            note: status.note.clone(),
            version: Some(status.version.clone()),
            ..Participation::default()
        };
    }
}

impl Participation {
    /// Adds the member's clock offsets and warnings to the row. In any command that a warning or
    /// note suggests, the placeholder for the member's directory is replaced with `dir`.
    fn add_details(&mut self, dir: Option<&Path>, details: StatusDetails) {
        self.clocks = details.clocks;
        self.first_block_time = details.first_block_time;
        let fill = |text: &String| fill_member_note(dir, text);
        self.warnings = details.warnings.iter().map(fill).collect();
        self.note = self.note.as_ref().map(fill);
        for finding in &mut self.findings {
            finding.next_step = fill(&finding.next_step);
        }
    }
}

impl Report {
    /// Builds the report from one response per member, in the same order.
    fn of(members: &[Target], answers: &[Result<Standing, AskError>]) -> Self {
        let serving = answers.iter().filter_map(|answer| match answer {
            Ok(Standing::Serving(status)) => Some(&**status),
            Ok(Standing::Starting(_)) | Err(_) => None,
        });
        // A height that only f members report may be a lie that makes the others look behind.
        let top = highest(serving.clone(), |status| status.tip.height);
        let top = top.map(|status| status.tip.height).unwrap_or_default();

        let sizes = Sizes::of(members.len().max(1));
        let newest = highest(serving.clone(), |status| {
            (status.order.view, status.tip.height)
        });
        let quorum = newest.map(|status| status.order.quorum);
        let tolerated = newest.map(|status| status.order.faults_tolerated);
        let chosen = representative(serving);
        // If possible, take the committee list and the ledger's condition (live, stalled or dead)
        // from the same member's status. Otherwise the output could contradict itself, because the
        // list shows which members have lost their keys, and the condition depends on that.
        let seats = chosen
            .filter(|chosen| newest.is_some_and(|newest| newest.order.view == chosen.order.view));
        let seats = seats.or(newest);

        let silent_count = answers.iter().filter(|answer| answer.is_err()).count();
        let rows = members.iter().zip(answers);
        let mut report = Self {
            condition: chosen.map(|status| status.views.condition),
            reason: chosen.and_then(|status| reason(status, silent_count)),
            view: newest.map(|status| status.order.view),
            committee: seats.map_or_else(Vec::new, |status| status.views.committee.clone()),
            quorum: quorum.unwrap_or(sizes.q as u64),
            faults_tolerated: tolerated.unwrap_or(sizes.f as u64),
            members: rows
                .map(|(target, answer)| row(target, answer, top))
                .collect(),
            health: None,
            no_health: None,
            pending: Vec::new(),
        };

        report.note_dissent();
        report
    }

    /// Adds what the members know about each other, given the response of each row that was asked.
    fn add_health(&mut self, answers: Vec<Option<Result<Health, AskError>>>) {
        let mut reports = Vec::new();
        for (row, answer) in self.members.iter_mut().zip(answers) {
            match answer {
                _ if !row.reachable => {}
                None => {}
                Some(Ok(health)) => {
                    // We see no certificate, so the reported height may affect only this row.
                    let position = &mut row.position;
                    let certified = health.certified_height;
                    let lag = position
                        .height
                        .map(|height| certified.0.saturating_sub(height.0));
                    position.lag = position.lag.max(lag);
                    row.part.findings.clone_from(&health.findings);
                    reports.push(health);
                }
                Some(Err(error)) => {
                    self.no_health = Some(format!("{} {}: {error}", row.name, check::NO_REPORT));
                }
            }
        }

        self.health = ledger_health::representative(reports);
    }

    /// Formats the members that were not queried, if there are any, and the number of further
    /// failures that the ledger survives.
    fn health_text(&self) -> String {
        let Some(health) = &self.health else {
            let line = |why: &String| format!("\n{}", terminal::line(why));
            return self.no_health.as_ref().map(line).unwrap_or_default();
        };

        let margin = ledger_health::margin(&health.committee);
        let has_row = |id| self.members.iter().any(|row| row.id == Some(id));
        if health.members.iter().all(|member| has_row(member.id)) {
            return format!("\n{margin}");
        }

        let name = terminal::line(&health.name);
        let table = ledger_health::members_table(health);
        format!("\n\nThe ledger as {name} sees it:\n{table}\n{margin}")
    }

    /// Adds a note to each member whose reported condition (live, stalled or dead) is worse than
    /// the overall result. Such a report indicates a problem with that member.
    fn note_dissent(&mut self) {
        let condition = self.condition;
        let quorum = self.quorum;
        for part in self.members.iter_mut().map(|row| &mut row.part) {
            let Some(views) = part.views.as_ref() else {
                continue;
            };
            if part.note.is_some() || Some(views.condition) <= condition {
                continue;
            }

            let reached = views.reachable;
            part.note = Some(match views.condition {
                Condition::Live | Condition::Stalled => format!(
                    "partitioned: it reaches only {reached} of the committee members, including \
                     itself, and a quorum is {quorum}. The ledger continues without it, so check \
                     its network"
                ),
                Condition::Dead => {
                    let why = views.reason.as_deref().unwrap_or("the view is dead");
                    format!("only this member reports: {why}")
                }
            });
        }
    }

    fn table(&self) -> String {
        let heads = [
            "name",
            "role",
            "state",
            "height",
            "group_height",
            "lag",
            "view",
            "seat",
            "regency",
            "checkpoint",
            "kept",
            "from",
            "faults",
            "version",
            "api",
            "id",
        ];

        let rows: Vec<Vec<String>> = self.members.iter().map(Row::cells).collect();
        let q = self.quorum;
        let f = self.faults_tolerated;
        let mut lines = vec![format!("quorum {q}, tolerates {f} faulty")];
        lines.extend(self.view.map(|view| self.view_line(view)));
        if let Some(apart_ms) = self.clocks_apart_ms() {
            lines.push(format!("clocks: {apart_ms} ms apart"));
        }
        lines.extend(self.reach_line());
        if let Some(reason) = &self.reason {
            lines.push(format!(
                "{}: {reason}",
                self.condition.map_or("", condition_name)
            ));
        }

        for row in &self.members {
            let notes = problems::lines(self, row).into_iter();
            let databases = row.part.databases.iter().map(ToString::to_string);
            let access_error = if row.is_access_denied {
                row.error.clone()
            } else {
                None
            };
            let remarks = notes
                .chain(access_error)
                .chain(databases)
                .chain(row.bootstrap.iter().map(progress));
            lines.extend(remarks.map(|remark| format!("{}: {remark}", row.name)));
        }
        lines.extend(self.pending.iter().map(Count::line));

        let lines: Vec<String> = lines.iter().map(|line| terminal::line(line)).collect();
        let table = table(&heads, &rows);
        let health = self.health_text();
        format!("{table}\n{}{health}", lines.join("\n"))
    }

    /// Says how far back the members' blocks reach, grouping those with the same minute.
    fn reach_line(&self) -> Option<String> {
        let mut names = std::collections::BTreeMap::<&str, Vec<&str>>::new();
        for row in &self.members {
            if let Some((minute, _)) = row
                .part
                .first_block_time
                .as_ref()
                .and_then(|time| time.rsplit_once(':'))
            {
                names.entry(minute).or_default().push(&row.name);
            }
        }

        if names.is_empty() {
            return None;
        }

        let groups = names
            .iter()
            .map(|(minute, names)| format!("{minute}Z ({})", names.join(" ")));
        Some(format!(
            "blocks and events since {}",
            Vec::from_iter(groups).join(", ")
        ))
    }

    /// Returns the median of the clock differences that the members report.
    fn clocks_apart_ms(&self) -> Option<u64> {
        let clocks = self.members.iter().filter_map(|row| row.part.clocks);
        median(clocks.map(|clocks| clocks.apart_ms))
    }

    /// Formats the view with its committee, and when the next view is due.
    fn view_line(&self, view: ViewId) -> String {
        let seat = |seat: &SeatEntry| {
            if seat.lost {
                format!("{} (lost)", seat.name)
            } else {
                seat.name.clone()
            }
        };
        let seats: Vec<String> = self.committee.iter().map(seat).collect();

        let of_view = |row: &&Row| row.part.view == Some(view);
        let rows = self.members.iter().filter(of_view);
        let mut known = rows.filter_map(|row| row.part.views.as_ref());
        let next = known.next().map_or_else(String::new, Views::next);
        format!(
            "view {view}: {} seats, {}; {next}",
            seats.len(),
            seats.join(" ")
        )
    }
}

fn condition_name(condition: Condition) -> &'static str {
    match condition {
        Condition::Live => "live",
        Condition::Stalled => "stalled",
        Condition::Dead => "dead",
    }
}

impl Views {
    fn seat(&self) -> &'static str {
        match (self.seated, self.has_key) {
            (true, true) => "yes",
            (true, false) => "no key",
            (false, _) => "no",
        }
    }

    /// Describes when the next view starts.
    fn next(&self) -> String {
        match (self.state.as_str(), self.rotation_in, self.due) {
            ("assembling" | "ready", ..) => {
                let keys = self.keys;
                let named = self.keys_named;
                format!(
                    "the next view is {}, with {keys} of {named} keys announced by its members",
                    self.state
                )
            }
            (_, _, true) => "the next view is due now".into(),
            (_, Some(blocks), false) => format!("the next view is due in {blocks} blocks"),
            (_, None, false) => "the next view is due when the list of members changes".into(),
        }
    }
}

impl Row {
    fn cells(&self) -> Vec<String> {
        let role = self.part.role.map(|role| match role {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Observer => "observer",
        });
        let state = match &self.error {
            Some(_) if self.is_access_denied => Some("no access".to_owned()),
            Some(_) => Some("unreachable".to_owned()),
            None => match &self.bootstrap {
                Some(bootstrap) => Some(format!("bootstrapping {}", bootstrap.brief())),
                None => self.part.state.clone(),
            },
        };

        vec![
            self.name.clone(),
            or_dash(role),
            or_dash(state),
            or_dash(self.position.height),
            or_dash(self.position.group_height),
            or_dash(self.position.lag),
            or_dash(self.part.view),
            or_dash(self.part.views.as_ref().map(Views::seat)),
            or_dash(self.part.regency),
            or_dash(self.position.checkpoint_height),
            or_dash(self.position.retained_bytes.map(mebibytes)),
            or_dash(self.position.first_block),
            or_dash(self.part.faults_seen),
            or_dash(self.part.version.clone()),
            self.api.clone(),
            or_dash(self.id.map(short)),
        ]
    }
}

#[cfg(test)]
mod tests;
