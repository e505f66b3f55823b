//! Tools that read a member's data from outside the running member.
//!
//! [`verify_group`] and [`audit_archive`] check a member's directory or an archive by executing its
//! blocks again, and an [`Archiver`] copies the chain to a directory or an object store. None of
//! them writes to the member's directory. An [`ArchiveReader`] reads the transactions and states
//! in an archive.
//!
//! [`forks`] compares proofs and archives, and judges the evidence against members.

mod archive;
pub mod forgettable_successor;
pub mod forks;
mod log_files;
mod stored_values;
mod verify;

pub use self::archive::stamps;
pub use self::archive::{ArchiveError, Archiver, Round, Tail, expects_blocks};
pub use self::archive::{Contents, MissingBlocks};
pub use self::stored_values::missing_proposed_values;
pub use self::verify::{ArchiveAudit, audit_archive};
pub use self::verify::{
    ArchiveReader, ArchivedTransaction, CertifiedState, GroupSeen, ReadArchiveError, newest_legacy,
    process_on, verify_group,
};
pub use self::verify::{
    FAULTS_MAX, Fault, Legacy, SnapshotFault, SnapshotVerdict, SnapshotsVerdict, Verdict,
    VerifyArchive, VerifyDir, VerifyError, archive_legacy, verify_legacy, verify_snapshots,
};

/// Finds and reads the erasable (forgettable) values in an archive.
pub mod archived_values {
    pub use crate::archive::forgettable::{fetch, parse};
}
