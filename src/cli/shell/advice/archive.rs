//! Advice for the errors of archives and object stores.

use consortium_offline::ArchiveError;
use consortium_storage::ObjectsError;

use crate::shell::failure::{ErrorName, Failure};

impl From<ObjectsError> for Failure {
    fn from(error: ObjectsError) -> Self {
        let next = for_objects(&error).to_owned();
        match error {
            ObjectsError::Address { .. } => Self::usage(ErrorName::InvalidAddress, error, next),
            ObjectsError::Folder { .. }
            | ObjectsError::Missing { .. }
            | ObjectsError::TooLong { .. }
            | ObjectsError::Failed { .. }
            | ObjectsError::Refused { .. } => {
                Self::refused(ErrorName::ArchiveUnavailable, error, next)
            }
        }
    }
}

fn for_objects(error: &ObjectsError) -> &str {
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
        let next = match error {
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
            ArchiveError::Objects(error) => return error.into(),
        };

        Self::refused(ErrorName::CannotArchive, error, next)
    }
}
