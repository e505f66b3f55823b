//! Tools that read a member's data from outside the running member.
//!
//! [`verify_group`] and [`audit_archive`] check a member's directory or an archive by executing its
//! blocks again, and an [`Archiver`] copies the chain to a directory or an object store. None of
//! them writes to the member's directory. [`archive_entries`] reads the entries in an archive and
//! in its closed books.
//!
//! [`forks`] compares proofs and archives, and judges the evidence against members.

mod archive;
mod entries;
pub mod forgettable_successor;
pub mod forks;
mod log_files;
mod stored_values;
mod verify;

pub use self::archive::stamps;
pub use self::archive::{ArchiveError, Archiver, Round, Tail, expects_blocks};
pub use self::archive::{Contents, MissingBlocks};
pub use self::entries::{Archive, ArchiveQueryError, Book, StandIn, archive_entries, batch_bytes};
pub use self::entries::{Rebuilt, rebuild_book};
pub use self::stored_values::missing_proposed_values;
pub use self::verify::{Absence, AbsentBook, ArchiveAudit, ReplayedClosings, audit_archive};
pub use self::verify::{
    ArchiveReader, ArchivedTransaction, CertifiedState, GroupSeen, ReadArchiveError, newest_legacy,
    process_on, verify_group,
};
pub use self::verify::{BookVerdict, verify_book};
pub use self::verify::{
    FAULTS_MAX, Fault, Legacy, SnapshotFault, SnapshotVerdict, SnapshotsVerdict, Verdict,
    VerifyArchive, VerifyDir, VerifyError, archive_legacy, verify_legacy, verify_snapshots,
};
