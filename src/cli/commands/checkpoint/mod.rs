//! The `checkpoint` commands, which list, request and verify snapshots.
//!
//! Members are queried in parallel, and one that does not respond is still listed. The `compare`
//! module checks the snapshots of several members against each other. The `offline::verify` module
//! checks the snapshots in one member's directory. See `docs/operate/checkpoints.md`.

mod compare;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use consortium_admin::Cluster;
use consortium_api::{CheckpointEntry, Checkpoints, NextSnapshot, Retained};
use consortium_committee::{Height, MemberId};
use consortium_datadir::member_dir::read_genesis;
use consortium_engine_client::{Api, AskError};
use consortium_membership::register::Operation;
use consortium_offline::{SnapshotFault, SnapshotsVerdict, verify_snapshots};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::shared::membership::submit_operation;
use crate::shared::verification::stored::{self, StoredLedger};
use crate::shared::verification::trusted_genesis;
use crate::shell::failure::{ErrorName, Exit, Failure};
use crate::shell::next_step::{next, on_ledger};
use crate::shell::options::Common;
use crate::shell::output::{Output, or_dash, pairs, say, short, table, yes_or_no};
use crate::shell::runtime::on_runtime;
use crate::shell::target::{QUICK, Target, Targets};

/// How often `checkpoint now` polls for the requested snapshot.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Subcommand)]
pub(crate) enum CheckpointCommand {
    /// List the snapshots and the range of blocks that each member stores.
    #[command(after_help = "Example:  consortium checkpoint list --dir ledger -o json")]
    List,
    /// Request a snapshot as the member in --dir, and wait until it is certified.
    #[command(after_help = "Example:  consortium checkpoint now --dir ledger/member-0")]
    Now,
    /// Verify the snapshots in one member's directory, or compare those of several members.
    #[command(
        after_help = "Examples:\n  consortium checkpoint verify --genesis genesis.json \
        --dir ledger/member-0\n  consortium checkpoint verify --api http://a:7200 http://b:7200"
    )]
    Verify,
}

pub(crate) fn run(common: &Common, command: &CheckpointCommand) -> Result<(), Failure> {
    match command {
        CheckpointCommand::List => on_runtime(list(common)),
        CheckpointCommand::Now => on_runtime(now(common)),
        CheckpointCommand::Verify => match &common.dir {
            Some(dir) if !common.lists_members() && Cluster::read(dir)?.is_none() => {
                verify_folder(common, dir)
            }
            Some(_) | None => on_runtime(compare::run(common)),
        },
    }
}

/// The output of `checkpoint list`.
#[derive(Serialize)]
struct List {
    checkpoints: Vec<Listed>,
    members: Vec<Holder>,
}

/// A snapshot and the members that store it.
#[derive(Serialize)]
struct Listed {
    #[serde(flatten)]
    entry: CheckpointEntry,
    members: Vec<String>,
}

/// The blocks that one member retains, and when its next snapshot is due.
#[derive(Serialize)]
struct Holder {
    id: Option<MemberId>,
    name: String,
    api: String,
    reachable: bool,
    /// Why the member is unreachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(flatten)]
    retained: Option<Retained>,
    next: Option<NextSnapshot>,
}

/// Returns the member's name, or its address if the name is unknown.
fn name_of(target: &Target) -> String {
    let known = target.known.as_ref();
    known.map_or_else(|| target.api.base().to_owned(), |known| known.name.clone())
}

async fn list(common: &Common) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let held = async |api: Api, limit: Duration| api.checkpoints(limit.min(QUICK)).await;
    let answers = targets.every(held).await;
    let list = List::of(&targets, &answers);

    if list.members.iter().all(|member| !member.reachable) {
        let errors = answers.into_iter().filter_map(Result::err);
        return Err(targets.request_failed(&AskError::of_all(errors)));
    }

    Output::new(common).document(&list, List::table)
}

impl List {
    fn of(targets: &Targets, answers: &[Result<Checkpoints, AskError>]) -> Self {
        let mut checkpoints: Vec<Listed> = Vec::new();
        let mut members = Vec::new();

        for (target, answer) in targets.members.iter().zip(answers) {
            let name = name_of(target);
            let held = answer.as_ref().ok();

            for entry in held.iter().flat_map(|held| &held.checkpoints) {
                let is_same = |listed: &&mut Listed| {
                    let identity = |entry: &CheckpointEntry| {
                        (
                            entry.height,
                            entry.digest,
                            entry.manifest,
                            entry.state_digest,
                        )
                    };
                    identity(&listed.entry) == identity(entry)
                };
                match checkpoints.iter_mut().find(is_same) {
                    Some(listed) => {
                        // A member that lags may not know yet that the snapshot is certified.
                        listed.entry = listed.entry.max(*entry);
                        listed.members.push(name.clone());
                    }
                    None => checkpoints.push(Listed {
                        entry: *entry,
                        members: vec![name.clone()],
                    }),
                }
            }

            members.push(Holder {
                id: target.known.as_ref().map(|known| known.id),
                name,
                api: target.api.base().to_owned(),
                reachable: held.is_some(),
                error: answer.as_ref().err().map(ToString::to_string),
                retained: held.map(|held| held.retained),
                next: held.map(|held| held.next),
            });
        }

        checkpoints.sort_by_key(|listed| listed.entry);
        Self {
            checkpoints,
            members,
        }
    }

    fn table(&self) -> String {
        let rows: Vec<Vec<String>> = self
            .checkpoints
            .iter()
            .map(|Listed { entry, members }| {
                vec![
                    entry.height.to_string(),
                    short(entry.digest),
                    entry.bytes.to_string(),
                    entry.segments.to_string(),
                    short(entry.manifest),
                    short(entry.state_digest),
                    block(entry),
                    members.join(" "),
                ]
            })
            .collect();
        let heads = [
            "height", "digest", "bytes", "segments", "manifest", "state", "block", "members",
        ];
        let mut text = table(&heads, &rows);

        let rows: Vec<Vec<String>> = self.members.iter().map(Holder::cells).collect();
        let heads = ["name", "first block", "retained bytes", "next", "api"];
        text += "\n\n";
        text += &table(&heads, &rows);
        text
    }
}

/// Formats the height of the block that certifies the snapshot.
fn block(entry: &CheckpointEntry) -> String {
    match entry.block {
        Some(block) => block.to_string(),
        None => "not certified".into(),
    }
}

impl Holder {
    fn cells(&self) -> Vec<String> {
        let next = self.error.clone().or_else(|| self.next.as_ref().map(due));
        vec![
            self.name.clone(),
            or_dash(self.retained.map(|retained| retained.first_block)),
            or_dash(self.retained.map(|retained| retained.retained_bytes)),
            or_dash(next),
            self.api.clone(),
        ]
    }
}

/// Formats when the next snapshot is due.
fn due(next: &NextSnapshot) -> String {
    let mut parts = Vec::new();
    parts.extend(next.open.map(|open| format!("collecting votes for {open}")));
    parts.extend(next.height.map(|height| format!("at {height}")));
    parts.extend(next.bytes.map(|bytes| format!("in {bytes} bytes")));

    if parts.is_empty() {
        "on request".into()
    } else {
        parts.join(", ")
    }
}

/// Returns the directory of the member that signs the snapshot request. In a `dev` ledger, that is
/// the first member.
fn signer(common: &Common) -> Result<PathBuf, Failure> {
    let cluster = Cluster::read(common.dir_or_current())?;
    let first = cluster.and_then(|cluster| cluster.members.into_iter().next());

    match (first, &common.dir) {
        (Some(member), _) => Ok(member.dir),
        (None, Some(dir)) => Ok(dir.clone()),
        (None, None) => Err(Failure::usage(
            ErrorName::NeedsMemberDir,
            "'checkpoint now' must be signed by a member",
            "add --dir MEMBER_DIR",
        )),
    }
}

/// The output of `checkpoint now`.
#[derive(Serialize)]
struct Made {
    #[serde(flatten)]
    entry: CheckpointEntry,
    /// The height of the block that contains the request.
    asked: Height,
}

async fn now(common: &Common) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let folder = signer(common)?;
    let result = submit_operation::submit(&targets, &[folder], &Operation::Snapshot).await?;
    let asked = result.height;
    let entry = await_certified(&targets, asked).await?;

    Output::new(common).document(&Made { entry, asked }, |made| {
        let entry = &made.entry;
        pairs(&[
            ("height", entry.height.to_string()),
            ("digest", entry.digest.to_string()),
            ("bytes", entry.bytes.to_string()),
            ("segments", entry.segments.to_string()),
            ("manifest", entry.manifest.to_string()),
            ("state_digest", entry.state_digest.to_string()),
            ("block", block(entry)),
            ("asked", made.asked.to_string()),
        ])
    })
}

/// Waits until some member has a certified snapshot at or above the request's height (`asked`).
async fn await_certified(targets: &Targets, asked: Height) -> Result<CheckpointEntry, Failure> {
    let start = Instant::now();
    let mut has_warned = false;
    loop {
        let held = async |api: Api, limit| api.checkpoints(limit).await;
        let held = targets.responses(targets.every(held).await)?;
        let mut entries = held.iter().flat_map(|held| &held.checkpoints);
        let is_wanted = |entry: &&CheckpointEntry| entry.certified && entry.height >= asked;
        if let Some(entry) = entries.find(is_wanted) {
            return Ok(*entry);
        }

        let due = held.iter().map(|held| held.next).find(|next| next.asked);
        if let Some(next) = due
            && !has_warned
        {
            has_warned = true;
            let when = next.height.unwrap_or_default();
            say(format!(
                "note: the previous snapshot is too recent, so this one will be taken after block \
                 {when} at the latest. An idle ledger creates no blocks, so submit some \
                 transactions if this keeps waiting"
            ));
        }

        if start.elapsed() > targets.limit {
            return Err(Failure::new(
                Exit::TimedOut,
                ErrorName::SnapshotNotCertified,
                format!("the snapshot requested in block {asked} is not certified yet"),
                next![
                    "the request remains valid, so look for the snapshot later with ",
                    on_ledger("checkpoint list")
                ],
            ));
        }

        sleep(POLL_INTERVAL).await;
    }
}

/// Verifies only the snapshots in a member's directory.
fn verify_folder(common: &Common, dir: &Path) -> Result<(), Failure> {
    let genesis = read_genesis(trusted_genesis(common)?)?;
    let verdict = stored::check_dir(
        common,
        "bytes of snapshots",
        dir,
        &genesis,
        verify_snapshots,
    )?;

    verdict.notes.iter().for_each(say);
    Output::new(common).document(&verdict, folder_table)?;

    let Some(first) = verdict.faults.first() else {
        return Ok(());
    };
    let next = if verdict.suspects_program {
        stored::OTHER_RULES.into()
    } else {
        StoredLedger::Member(dir).advice(&genesis)
    };
    Err(Failure::violation(
        ErrorName::VerificationFailed,
        describe_fault(first),
        next,
    ))
}

fn describe_fault(fault: &SnapshotFault) -> String {
    let mut place = fault.file.clone();
    place.extend(fault.height.map(|height| format!(", snapshot {height}")));
    place.extend(fault.segment.map(|segment| format!(", segment {segment}")));
    format!("{place}: {}", fault.what)
}

fn folder_table(verdict: &SnapshotsVerdict) -> String {
    let rows: Vec<Vec<String>> = verdict
        .checkpoints
        .iter()
        .map(|checkpoint| {
            vec![
                checkpoint.height.to_string(),
                short(checkpoint.digest),
                checkpoint.bytes.to_string(),
                checkpoint.segments.to_string(),
                short(checkpoint.state_digest),
                yes_or_no(checkpoint.certified),
                yes_or_no(checkpoint.ok),
            ]
        })
        .collect();
    let heads = [
        "height",
        "digest",
        "bytes",
        "segments",
        "state",
        "certified",
        "ok",
    ];

    let mut text = table(&heads, &rows);
    text += &format!(
        "\n{} signatures, {:.3} seconds",
        verdict.signatures, verdict.seconds
    );

    for fault in &verdict.faults {
        text += &format!("\nfault  {}", describe_fault(fault));
    }
    text
}
