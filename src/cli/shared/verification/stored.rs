//! Verifies a member's directory or an archive, with a progress bar and advice for errors.
//!
//! Nothing is written. A file that cannot be read is an error of the command, not a fault in the
//! data.

use std::fmt;
use std::path::Path;

use consortium_blocks::Genesis;
use consortium_committee::Height;
use consortium_datadir::Config;
use consortium_datadir::member_dir;
use consortium_datadir::member_dir::folder_access::{self, Purpose};
use consortium_offline::{
    ArchiveAudit, Legacy, VerifyArchive, VerifyDir, VerifyError, audit_archive, newest_legacy,
};
use consortium_storage::{Access, Objects, without_secrets};

use crate::shared::verification::{Found, Report};
use crate::shell::advice::REPLACE_DATA;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{NextStep, next};
use crate::shell::options::Common;
use crate::shell::output::{progress, say};
use crate::shell::system_errors;

/// The label of the progress bar for a member's directory.
const LOG: &str = "bytes of the log";

/// The advice if executing the blocks fails. The data may be somebody's only good backup.
pub(crate) const OTHER_RULES: &str = "keep the data as it is, because the application in this \
    program probably has other rules than the one that the members ran. Repeat this command with \
    their program, and see \"Changing the rules\" in docs/use/write-an-application.md. The data is \
    damaged only if their program finds the same fault";

/// A stored copy of a ledger.
#[derive(Clone, Copy)]
pub enum StoredLedger<'a> {
    /// A member's directory.
    Member(&'a Path),
    /// An archive. The initial state of a restored ledger is read from next to `genesis_file`.
    Archive {
        /// Its address.
        url: &'a str,
        /// The trusted genesis file.
        genesis_file: &'a Path,
    },
}

impl StoredLedger<'_> {
    /// Verifies all stored data against `genesis`.
    pub fn verify(self, common: &Common, genesis: &Genesis) -> Result<Report, Failure> {
        self.audit(common, genesis, |_| {})
    }

    /// Like [`Self::verify`], but also passes all findings in an archive to `inspect`.
    pub fn audit(
        self,
        common: &Common,
        genesis: &Genesis,
        inspect: impl FnOnce(&ArchiveAudit),
    ) -> Result<Report, Failure> {
        let advice = self.advice(genesis);
        let (verified, group) = match self {
            Self::Member(dir) => {
                let (verdict, group) =
                    check_dir(common, LOG, dir, genesis, consortium_offline::verify_group)?;
                (report(verdict, &advice), group)
            }
            Self::Archive { url, genesis_file } => {
                let audit = check_archive(common, url, genesis, genesis_file, audit_archive)?;
                inspect(&audit);
                let verified = Report {
                    gaps: Some(audit.gaps),
                    missing_values: Some(audit.missing_values).filter(|count| *count > 0),
                    ..report(audit.verdict, &advice)
                };
                (verified, audit.group)
            }
        };

        Ok(Report {
            members: Some(group.members),
            finished_rounds: Some(group.finished_rounds).filter(|rounds| *rounds > 0),
            ..verified
        })
    }

    /// Like [`Self::verify`], but also returns the final state, from which a new ledger can start.
    pub(crate) fn final_state(
        self,
        common: &Common,
        genesis: &Genesis,
    ) -> Result<(Report, Legacy), Failure> {
        let (verdict, legacy) = match self {
            Self::Member(dir) => {
                check_dir(common, LOG, dir, genesis, consortium_offline::verify_legacy)?
            }
            Self::Archive { url, genesis_file } => check_archive(
                common,
                url,
                genesis,
                genesis_file,
                consortium_offline::archive_legacy,
            )?,
        };
        Ok((report(verdict, &self.advice(genesis)), legacy))
    }

    /// Like [`Self::final_state`], but reads an archive only from its newest checkpoint.
    pub(crate) fn newest_state(
        self,
        common: &Common,
        genesis: &Genesis,
    ) -> Result<(Report, Legacy), Failure> {
        let Self::Archive { url, genesis_file } = self else {
            return self.final_state(common, genesis);
        };
        let (verdict, legacy) = check_archive(common, url, genesis, genesis_file, newest_legacy)?;
        Ok((report(verdict, &self.advice(genesis)), legacy))
    }

    /// Returns the advice for a fault that a check against `genesis` has found in this copy.
    pub fn advice(self, genesis: &Genesis) -> NextStep {
        let Self::Member(dir) = self else {
            return "remove the archive objects named above, then archive again from a member that \
                    has those blocks, with `consortium archive URL --dir MEMBER_DIR`"
                .into();
        };

        // Healthy data fails every check against the genesis file of another ledger.
        let own = member_dir::genesis_file(dir).and_then(|path| member_dir::read_genesis(&path));
        match own {
            Ok(own) if own.chain() == genesis.chain() => next![
                "remove any file that does not belong to the member. If its own files are damaged, \
                 stop it and download the data again with ",
                REPLACE_DATA,
            ]
            .about(dir),
            Ok(_) => {
                "this member belongs to another ledger than --genesis, so check both options".into()
            }
            Err(_) => "this member's own genesis file cannot be read, so --genesis may belong to \
                       another ledger. Put that file back, and repeat this command"
                .into(),
        }
    }
}

impl fmt::Display for StoredLedger<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(dir) => dir.display().fmt(f),
            Self::Archive { url, .. } => f.write_str(&without_secrets(url)),
        }
    }
}

/// Runs the `verify` callback on a member's directory, under a progress bar titled `label`.
pub(crate) fn check_dir<T>(
    common: &Common,
    label: &'static str,
    dir: &Path,
    genesis: &Genesis,
    verify: impl FnOnce(VerifyDir<'_>) -> Result<T, VerifyError>,
) -> Result<T, Failure> {
    member_dir::check_dir(dir)?;
    folder_access::check_data(dir, &Config::load(dir)?, Purpose::Read)
        .map_err(|error| Failure::from(error).about(dir))?;

    let options = VerifyDir {
        dir: dir.to_owned(),
        genesis: genesis.clone(),
        progress: &mut progress(common, label),
    };
    verify(options).map_err(|error| {
        let next = system_errors::of(&error).unwrap_or_else(|| advice_for_dir(&error).into());
        let name = if matches!(error, VerifyError::Carried(_)) {
            ErrorName::PredecessorState
        } else {
            ErrorName::CannotVerify
        };
        Failure::refused(name, error, next).about(dir)
    })
}

fn check_archive<T>(
    common: &Common,
    url: &str,
    genesis: &Genesis,
    genesis_file: &Path,
    verify: impl FnOnce(VerifyArchive<'_>) -> Result<T, VerifyError>,
) -> Result<T, Failure> {
    let options = VerifyArchive {
        objects: &Objects::open(url, Access::Read)?,
        genesis: genesis.clone(),
        document: genesis_file,
        progress: &mut progress(common, "bytes of the archive"),
    };
    verify(options).map_err(archive_failure)
}

/// Returns whether the archive at `url` has blocks of this ledger, or has lost them.
pub fn expects_blocks(url: &str, genesis: &Genesis) -> Result<bool, Failure> {
    let objects = Objects::open(url, Access::Read)?;
    Ok(consortium_offline::expects_blocks(
        &objects,
        &genesis.chain(),
    )?)
}

/// Adds advice to an error that prevented an archive from being read.
pub(crate) fn archive_failure(error: VerifyError) -> Failure {
    match error {
        VerifyError::Objects(error) => error.into(),
        VerifyError::Carried(_) => {
            Failure::refused(ErrorName::PredecessorState, &error, advice_for_dir(&error))
        }
        _ if needs_newer_program(&error) => {
            Failure::refused(ErrorName::NeedsNewerProgram, &error, advice_for_dir(&error))
        }
        VerifyError::NothingArchived { .. } => Failure::refused(
            ErrorName::NotArchived,
            error,
            "check the address, and that --genesis belongs to the archived ledger. To create the \
             archive, run `consortium archive URL --dir MEMBER_DIR`. If it has only closed books, \
             read a key or a prefix that is closed. After a restore, repeat `space close` first",
        ),
        VerifyError::Config(_)
        | VerifyError::NoData { .. }
        | VerifyError::Genesis(_)
        | VerifyError::Application(_)
        | VerifyError::Running { .. }
        | VerifyError::Log(_)
        | VerifyError::Tables(_) => Failure::refused(
            ErrorName::CannotVerify,
            error,
            "check that --genesis belongs to the archived ledger",
        ),
        VerifyError::Io { .. } => Failure::refused(
            ErrorName::FileError,
            error,
            "set TMPDIR to a writable directory with free space",
        ),
    }
}

fn needs_newer_program(error: &VerifyError) -> bool {
    let unsupported = std::io::ErrorKind::Unsupported;
    matches!(error, VerifyError::Io { source, .. } if source.kind() == unsupported)
}

/// Returns advice for an error that prevented the verification.
fn advice_for_dir(error: &VerifyError) -> &'static str {
    match error {
        _ if needs_newer_program(error) => "repeat this command with a newer release",
        VerifyError::Carried(_) => {
            "put the .state file that 'restore' wrote next to the genesis file"
        }
        VerifyError::Config(_) => {
            "correct member.toml or the variable; `consortium config print` lists every setting \
             with its default"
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

/// Prints the notes in a verification result, and converts the result to the command's output.
/// `next` is the advice for its faults.
fn report(verdict: consortium_offline::Verdict, next: &NextStep) -> Report {
    verdict.notes.iter().for_each(say);

    let next: NextStep = if verdict.suspects_program {
        OTHER_RULES.into()
    } else {
        next.clone()
    };
    let found = |fault: consortium_offline::Fault| Found {
        file: fault.file,
        height: Some(Height(fault.height)),
        what: fault.what,
        next: next.clone(),
    };
    Report {
        ok: verdict.ok,
        suspects_program: verdict.suspects_program,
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
