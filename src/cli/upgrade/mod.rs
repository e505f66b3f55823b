//! The `upgrade` commands, which move a running ledger to newer rules.
//!
//! `consent` only records the operator's decision in the member's directory. The running member
//! signs and submits it, which shows that the right program is running. See
//! `docs/operate/upgrade.md`.

mod report;
mod room;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use consortium_datadir::member_dir::upgrade_files::write_consent;
use consortium_datadir::shell_quoting::word;
use tokio::time::{Instant, sleep};

use self::report::Report;
use super::args::Common;
use super::failure::{Exit, Failure};
use super::founding::newest_revision;
use super::member::folders;
use super::member::submit_operation::submit_as;
use super::next_step::{next, on_ledger, on_member};
use super::output::{Output, say};
use super::signing::identity;
use super::target::Targets;
use crate::api::{Submitted, UpgradeStatus};
use crate::blocks::{GENESIS_VERSION, LedgerRules};
use crate::client::AskError;
use crate::committee::MemberId;
use crate::membership::register::upgrade::{Payload, Upgrade};
use crate::membership::register::{Done, Refusal};

/// The interval at which a command checks whether its request has taken effect.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// The advice for a member that cannot consent with the program that it runs.
const INSTALL_FIRST: &str = "install the new release on that member and start it, then repeat this \
                             command. Nothing was changed";

#[derive(Debug, Subcommand)]
pub(crate) enum UpgradeCommand {
    /// Show the rules in effect, and whose consent to an upgrade is missing.
    #[command(after_help = "Example:  consortium upgrade status --dir ledger")]
    Status,
    /// Let the running member in --dir consent to an upgrade. This cannot be withdrawn.
    ///
    /// The ledger switches as soon as all members have consented. From now on, programs that lack
    /// the new rules refuse to start on this member's data.
    #[command(after_help = "Example:  consortium upgrade consent --dir ledger/alice")]
    Consent {
        /// The ledger format to consent to [default: the newest that this program supports].
        #[arg(long, value_name = "VERSION")]
        format: Option<u8>,
        /// The application revision to consent to [default: the newest that this program supports].
        #[arg(long, value_name = "N")]
        revision: Option<u32>,
    },
    /// Switch with the consent of n − f members. The others pause until they are upgraded.
    #[command(after_help = "Example:  consortium upgrade now --dir ledger/alice")]
    Now,
}

pub(crate) async fn run(common: &Common, command: &UpgradeCommand) -> Result<(), Failure> {
    let targets = &Targets::find(common)?;
    let report = match command {
        UpgradeCommand::Status => {
            let report = Report::of(&statuses(targets).await?);
            warn_of_quotas(targets, &report).await;
            report
        }
        UpgradeCommand::Consent { format, revision } => {
            let wanted = LedgerRules::new(
                format.unwrap_or(GENESIS_VERSION),
                revision.unwrap_or_else(|| newest_revision(targets.application())),
            );
            consent(targets, &folders(common)?, wanted).await?
        }
        UpgradeCommand::Now => switch(targets, &folders(common)?).await?,
    };

    Output::new(common).document(&report, Report::table)?;
    report.advice().into_iter().for_each(say);
    Ok(())
}

/// Returns the responses of the members, of which there is at least one.
async fn statuses(targets: &Targets) -> Result<Vec<UpgradeStatus>, Failure> {
    statuses_including(targets, &[]).await
}

/// Like [`statuses`], but asks again until `--timeout` while one of the members `own` is slow.
async fn statuses_including(
    targets: &Targets,
    own: &[MemberId],
) -> Result<Vec<UpgradeStatus>, Failure> {
    let deadline = Instant::now() + targets.limit;
    let answers = loop {
        let answers = targets.every(async |api, limit| api.upgrade(limit).await);
        let answers = answers.await;
        let has_responded = |id| answers.iter().flatten().any(|status| status.member == id);
        let is_any_slow = answers
            .iter()
            .any(|answer| matches!(answer, Err(AskError::Silent)));
        if own.iter().copied().all(has_responded) || !is_any_slow || Instant::now() >= deadline {
            break answers;
        }
        sleep(POLL_EVERY).await;
    };

    let is_old =
        |answer: &Result<_, _>| matches!(answer, Err(AskError::Problem(why)) if why.status == 404);
    if answers.iter().all(Result::is_err) && answers.iter().any(is_old) {
        return Err(Failure::refused(
            "the running program is too old to take part in an upgrade",
            "install this release on the member and restart it, then repeat this command",
        ));
    }
    targets.responses(answers)
}

/// Names the accounts whose writes would stop when the ledger moves from format 2 to format 3.
async fn warn_of_quotas(targets: &Targets, report: &Report) {
    if report.rules.format() != 2 {
        return;
    }

    let usage = targets.first(async |api, limit| api.usage(limit).await);
    let Ok(usage) = usage.await else {
        say("warning: no member reported its usage, so check `consortium quota` yourself");
        return;
    };
    for warning in room::warnings(&usage, &report.voters()) {
        say(warning);
    }
}

/// Fails unless the ledger has at least this format. `what` names the feature that needs it.
pub(super) async fn require_format(
    targets: &Targets,
    format: u8,
    what: &str,
) -> Result<(), Failure> {
    let rules = Report::of(&statuses(targets).await?).rules;
    if rules.format() >= format {
        return Ok(());
    }

    Err(Failure::refused(
        format!("this ledger uses {rules}, but {what} needs format {format}"),
        next!["upgrade it first; see ", on_ledger("upgrade status")],
    ))
}

/// Returns the format that is in effect.
pub(super) async fn format(targets: &Targets) -> Result<u8, Failure> {
    Ok(Report::of(&statuses(targets).await?).rules.format())
}

/// Records the consent of each member in `folders`, and waits until the ledger has seen it.
async fn consent(
    targets: &Targets,
    folders: &[PathBuf],
    wanted: LedgerRules,
) -> Result<Report, Failure> {
    let own = ids(folders)?;
    let found = statuses_including(targets, &own).await?;
    let Some(before) = Report::of_own(&found, &own) else {
        return Err(Failure::refused(
            "the member in --dir is not running, or its program is too old",
            INSTALL_FIRST,
        ));
    };

    if before.rules.covers(wanted) {
        return Ok(before);
    }
    if before.rules.step_towards(wanted).is_none() {
        return Err(Failure::refused(
            format!(
                "a ledger of {} cannot be upgraded to {wanted}",
                before.rules
            ),
            "format 1 has no upgrade, and revisions of the application need format 3",
        ));
    }

    // Check every member first, because a consent cannot be taken back.
    let mut consenting = Vec::new();
    for (folder, id) in folders.iter().zip(own.iter().copied()) {
        if before.counts(&id) {
            check_program(
                folder,
                found.iter().find(|status| status.member == id),
                wanted,
            )?;
            consenting.push((folder, id));
        }
    }
    if consenting.is_empty() {
        return Err(Failure::refused(
            "only a member can consent to an upgrade, and --dir does not belong to one",
            "name the directory of a current member with --dir. An observer needs no consent",
        ));
    }

    warn_of_quotas(targets, &before).await;
    for (folder, _) in &consenting {
        write_consent(folder, wanted)?;
    }
    wait(targets, &own, |report| {
        let is_seen = consenting.iter().all(|(_, id)| report.has_consent_of(id));
        report.rules.covers(wanted) || is_seen && !report.is_about_to_switch()
    })
    .await
}

/// Fails unless the member in `folder` runs a program that supports the rules `wanted`.
fn check_program(
    folder: &Path,
    status: Option<&UpgradeStatus>,
    wanted: LedgerRules,
) -> Result<(), Failure> {
    let folder = word(folder);
    let what = match status {
        Some(status) if status.supported.covers(wanted) => return Ok(()),
        Some(status) => format!(
            "the member in {folder} runs a program that supports only {}, not {wanted}",
            status.supported
        ),
        None => format!("the member in {folder} is not running, or its program is too old"),
    };
    Err(Failure::refused(what, INSTALL_FIRST))
}

/// Submits a switch with the consents that there are, signed by the first member that may.
async fn switch(targets: &Targets, folders: &[PathBuf]) -> Result<Report, Failure> {
    let found = statuses(targets).await?;
    let report = Report::of(&found);
    let decode = |submitted: &Submitted| {
        let code = submitted.result.as_ref().map(|result| result.code);
        Ok(match code {
            Some(0) => Ok(Done::Effective),
            code => Err(code.and_then(Refusal::of).unwrap_or(Refusal::BadEvidence)),
        })
    };

    // A member may report invalid consents, so try each member's list until one is accepted.
    let mut tried = Vec::new();
    for status in &found {
        for step in status.steps.iter().filter(|step| step.enough) {
            let from = status.rules;
            let to = step.to;
            let signatures = step
                .consents
                .iter()
                .map(|consent| (consent.member, consent.signature));
            let signatures = signatures.take(status.consents_max as usize).collect();
            let operation = Payload::Switch(Upgrade { from, to }, signatures).to_operation();
            if tried.contains(&operation) {
                continue;
            }

            let bytes = operation.to_bytes();
            let is_accepted = submit_as(targets, folders, &operation, &bytes, decode).await;
            if is_accepted.is_ok() {
                return wait(targets, &[status.member], |report| report.rules.covers(to)).await;
            }
            tried.push(operation);
        }
    }

    if tried.is_empty() {
        return Err(Failure::refused(
            report.why_not(),
            next![
                "each missing operator installs the release and runs ",
                on_member("upgrade consent")
            ],
        ));
    }
    Err(Failure::refused(
        "the ledger did not accept the switch",
        next![
            "check that --dir is the directory of a voting member. If it is, another switch may \
             have come first or the membership may have changed; see ",
            on_ledger("upgrade status")
        ],
    ))
}

/// Returns the ids of the members in `folders`.
fn ids(folders: &[PathBuf]) -> Result<Vec<MemberId>, Failure> {
    let id = |folder: &PathBuf| Ok(MemberId::of(&identity(folder)?.public()));
    folders.iter().map(id).collect()
}

/// Returns the first report of the members `own` for which `is_done` is true, or fails after
/// `--timeout`.
async fn wait(
    targets: &Targets,
    own: &[MemberId],
    is_done: impl Fn(&Report) -> bool,
) -> Result<Report, Failure> {
    let deadline = Instant::now() + targets.limit;
    loop {
        let report = Report::of_own(&statuses(targets).await?, own);
        if let Some(report) = report.filter(&is_done) {
            return Ok(report);
        }
        if Instant::now() >= deadline {
            return Err(Failure::new(
                Exit::TimedOut,
                "the request is recorded, but the ledger has not completed it yet",
                next![
                    "the member keeps trying. Check that the ledger is ordering with ",
                    on_ledger("status")
                ],
            ));
        }
        sleep(POLL_EVERY).await;
    }
}
