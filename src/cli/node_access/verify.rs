//! Runs the checks of `offline` on a member's directory, with a progress bar and advice.
//!
//! Nothing is written. A file that cannot be read is an error of the command, not a fault in the
//! data.

use std::path::Path;

use crate::blocks::Genesis;
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::output::{Meter, say};
use crate::cli::system_errors;
use crate::cli::verify::{Found, Report};
use crate::committee::Height;
use crate::node::folder_access::{self, Purpose};
use crate::node::{self, VerifyError};

/// Verifies all data of the member in `dir` against `genesis`.
pub(crate) fn verify_dir(
    common: &Common,
    dir: &Path,
    genesis: &Genesis,
) -> Result<Report, Failure> {
    look(common, LOG, dir, genesis, node::verify_group).map(report_with_group)
}

/// Verifies only the snapshots of the member in `dir` against `genesis`.
pub(crate) fn verify_snapshots(
    common: &Common,
    dir: &Path,
    genesis: &Genesis,
) -> Result<node::SnapshotsVerdict, Failure> {
    look(
        common,
        "bytes of snapshots",
        dir,
        genesis,
        node::verify_snapshots,
    )
}

/// Like [`verify_dir`], but also returns the final state, from which `restore` starts a new ledger.
pub(crate) fn verify_legacy(
    common: &Common,
    dir: &Path,
    genesis: &Genesis,
) -> Result<(Report, node::Legacy), Failure> {
    let (verdict, legacy) = look(common, LOG, dir, genesis, node::verify_legacy)?;
    Ok((report(verdict), legacy))
}

/// The label of the progress bar.
const LOG: &str = "bytes of the log";

/// Runs `verify` on a member's directory while showing its progress.
fn look<T>(
    common: &Common,
    what: &'static str,
    dir: &Path,
    genesis: &Genesis,
    verify: impl FnOnce(node::VerifyDir<'_>) -> Result<T, VerifyError>,
) -> Result<T, Failure> {
    super::check_folder(dir)?;
    folder_access::check_data(dir, &super::load(dir)?, Purpose::Read)?;
    let mut meter: Option<Meter> = None;
    let mut progress = |done: u64, total: u64| {
        let meter = meter.get_or_insert_with(|| Meter::new(common, what, total));
        meter.set(done);
    };
    let options = node::VerifyDir {
        dir: dir.to_owned(),
        genesis: genesis.clone(),
        progress: &mut progress,
    };
    let looked = verify(options).map_err(|error| {
        let next = system_errors::of(&error).unwrap_or_else(|| next_of_look(&error).into());
        Failure::refused(error, next)
    });
    if let Some(meter) = meter {
        meter.finish();
    }
    looked
}

/// Returns advice for an error that prevented the verification.
fn next_of_look(error: &VerifyError) -> &'static str {
    match error {
        VerifyError::Carried(_) => {
            "put the .state file that 'restore' wrote next to the genesis file"
        }
        VerifyError::Config(_) => {
            "correct member.toml; `consortium config print` lists every setting with its default"
        }
        VerifyError::Running { .. } => "try again, or stop that member first",
        VerifyError::Genesis(_) | VerifyError::Application(_) => {
            "check that --genesis belongs to this member's ledger"
        }
        VerifyError::Log(_) | VerifyError::Tables(_) | VerifyError::Io { .. } => {
            "check `dmesg` for disk errors. Nothing was changed"
        }
        VerifyError::NoData { .. }
        | VerifyError::Objects(_)
        | VerifyError::NothingArchived { .. } => {
            "give --dir the directory that contains the member's member.toml and data/"
        }
    }
}

/// Like [`report`], but adds the member count and the verified rounds of the finality protocol.
pub(super) fn report_with_group((verdict, group): (node::Verdict, node::GroupSeen)) -> Report {
    Report {
        members: Some(group.members),
        finished_rounds: Some(group.finished_rounds).filter(|rounds| *rounds > 0),
        ..report(verdict)
    }
}

/// Prints the notes of `verdict` and converts it to the output of `verify`.
pub(crate) fn report(verdict: node::Verdict) -> Report {
    verdict.notes.iter().for_each(say);
    let found = |fault: node::Fault| Found {
        file: fault.file,
        height: Some(Height(fault.height)),
        what: fault.what,
    };
    Report {
        ok: verdict.ok,
        finality: verdict.finality.into(),
        height: verdict.height,
        digest: verdict.digest,
        state_digest: Some(verdict.state_digest),
        blocks: verdict.blocks,
        views: verdict.views,
        checkpoints: verdict.checkpoints,
        signatures: verdict.signatures,
        seconds: verdict.seconds,
        faults: verdict.faults.into_iter().map(found).collect(),
        ..Report::default()
    }
}
