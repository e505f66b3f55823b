//! Opens and verifies archives for the commands, and gives advice for their errors.

use std::path::Path;

use super::verify::{report, report_with_group};
use crate::blocks::Genesis;
use crate::cli::args::Common;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::Meter;
use crate::cli::verify::Report;
use crate::node::{self, ArchiveError, Archiver, Legacy, VerifyArchive, VerifyError};
use crate::storage::{Access, Objects, ObjectsError};

/// Opens the archive at `address` for the member in `dir`. The result is nested: a `Failure` ends
/// the command, while an `ArchiveError` may be retried with `--follow`.
pub(crate) fn open(dir: &Path, address: &str) -> Result<Result<Archiver, ArchiveError>, Failure> {
    super::check_folder(dir)?;
    if !super::has_settings(dir) {
        return Err(Failure::refused(
            format!("{} does not contain a member.toml", dir.display()),
            "give --dir the directory of one member",
        ));
    }
    let objects = Objects::open(address, Access::Write).map_err(ArchiveError::from);
    Ok(objects.and_then(|objects| Archiver::open(dir, objects)))
}

/// Verifies every object of the archive at `address` against `genesis`, which was read from
/// `document`.
pub(crate) fn verify(
    common: &Common,
    address: &str,
    (genesis, document): (&Genesis, &Path),
) -> Result<Report, Failure> {
    look(common, address, (genesis, document), node::archive_group).map(report_with_group)
}

/// Like [`verify`], but also returns the final state, from which `restore` starts a new ledger.
pub(crate) fn legacy(
    common: &Common,
    address: &str,
    (genesis, document): (&Genesis, &Path),
) -> Result<(Report, Legacy), Failure> {
    let (verdict, legacy) = look(common, address, (genesis, document), node::archive_legacy)?;
    Ok((report(verdict), legacy))
}

fn look<T>(
    common: &Common,
    address: &str,
    (genesis, document): (&Genesis, &Path),
    verify: impl FnOnce(VerifyArchive<'_>) -> Result<T, VerifyError>,
) -> Result<T, Failure> {
    let objects = Objects::open(address, Access::Read)?;
    let mut meter: Option<Meter> = None;
    let mut progress = |done: u64, total: u64| {
        let meter = meter.get_or_insert_with(|| Meter::new(common, "bytes of the archive", total));
        meter.set(done);
    };
    let looked = verify(VerifyArchive {
        objects: &objects,
        genesis: genesis.clone(),
        document,
        progress: &mut progress,
    });
    if let Some(meter) = meter {
        meter.finish();
    }
    looked.map_err(|error| match error {
        VerifyError::Objects(error) => error.into(),
        VerifyError::Carried(_) => Failure::refused(
            error,
            "put the .state file that 'restore' wrote next to the genesis file",
        ),
        VerifyError::NothingArchived { .. } => Failure::refused(
            error,
            "check the address, and that --genesis belongs to the archived ledger. To create the \
             archive, run `consortium archive URL --dir MEMBER_DIR`",
        ),
        VerifyError::Config(_)
        | VerifyError::NoData { .. }
        | VerifyError::Genesis(_)
        | VerifyError::Application(_)
        | VerifyError::Running { .. }
        | VerifyError::Log(_)
        | VerifyError::Tables(_)
        | VerifyError::Io { .. } => {
            Failure::refused(error, "check that --genesis belongs to the archived ledger")
        }
    })
}

impl From<ObjectsError> for Failure {
    fn from(error: ObjectsError) -> Self {
        let next = next_of_objects(&error).to_owned();
        match error {
            ObjectsError::Address { .. } => Self::usage(error, next),
            ObjectsError::Folder { .. }
            | ObjectsError::Missing { .. }
            | ObjectsError::TooLong { .. }
            | ObjectsError::Failed { .. }
            | ObjectsError::Refused { .. } => Self::refused(error, next),
        }
    }
}

fn next_of_objects(error: &ObjectsError) -> &str {
    match error {
        ObjectsError::Address { .. } => {
            "give a directory, file:///…, s3://bucket/prefix, gs://… or az://…, and put \
             credentials in the environment (see `consortium archive --help`)"
        }
        ObjectsError::Folder { .. } => "check the path, its owner and its permissions",
        ObjectsError::Missing { .. } => "check the address (see `consortium archive --help`)",
        ObjectsError::TooLong { .. } => {
            "this object was not written by consortium, so move it out of the archive"
        }
        ObjectsError::Refused { next, .. } => next,
        ObjectsError::Failed { .. } => {
            "check the address, the credentials in the environment, and that the store is \
             reachable. Then repeat the command, which resumes where it stopped"
        }
    }
}

impl From<ArchiveError> for Failure {
    fn from(error: ArchiveError) -> Self {
        let is_usage = matches!(&error, ArchiveError::Objects(ObjectsError::Address { .. }));
        let next = match &error {
            ArchiveError::Gap { .. } => {
                "first run `consortium archive` on a member that still has the missing blocks, \
                 then archive from this member again"
            }
            ArchiveError::Differs { .. } | ArchiveError::Object { .. } => {
                "nothing was overwritten. Check the archive with `consortium verify --genesis FILE \
                 --archive URL`, and the member with `consortium verify --genesis FILE --dir \
                 MEMBER_DIR`"
            }
            ArchiveError::Config(_) | ArchiveError::Genesis(_) | ArchiveError::Store(_) => {
                "give --dir the directory that contains the member's member.toml and data/"
            }
            ArchiveError::Log(_)
            | ArchiveError::Record { .. }
            | ArchiveError::OtherChain { .. }
            | ArchiveError::Unlinked { .. }
            | ArchiveError::Diverges { .. }
            | ArchiveError::Uncovered { .. }
            | ArchiveError::Batch { .. } => {
                "archive from another member, and check this one with `consortium verify --genesis \
                 FILE --dir MEMBER_DIR`"
            }
            ArchiveError::Objects(error) => next_of_objects(error),
        };
        let (exit, next) = if is_usage {
            (Exit::Usage, next.to_owned())
        } else {
            (Exit::Refused, next.to_owned())
        };
        Self::new(exit, error, next)
    }
}
