//! Advice for the errors of a member's directory and of a test ledger's directory.

use consortium_admin::{AdminError, LOG_FILE};
use consortium_datadir::member_dir::{DirError, FileError, first_member_dir};
use consortium_datadir::shell_quoting::word;
use consortium_offline::process_on;

use crate::shell::advice::{REJOIN, REPLACE_DATA};
use crate::shell::documents::{self, Document};
use crate::shell::failure::{ErrorName, Exit, Failure};
use crate::shell::next_step::{next, on_ledger, on_member};

impl From<FileError> for Failure {
    fn from(error: FileError) -> Self {
        Self::file(&error.path, &error.source)
    }
}

impl From<DirError> for Failure {
    fn from(error: DirError) -> Self {
        let (name, next) = match error {
            DirError::Node(error) => return error.into(),
            DirError::File(error) => return error.into(),
            DirError::Genesis { path, text, source } => {
                let what = documents::explain(Document::Genesis, &text, source);
                let next = "get the ledger's genesis.json from a member that you trust";
                return Self::refused(
                    ErrorName::InvalidGenesis,
                    format!("{}: {what}", path.display()),
                    next,
                );
            }
            DirError::WholeLedger { ref dir } => {
                let next = format!(
                    "choose one member, as in --dir {}, or start all of them with `consortium dev \
                     --dir {}`",
                    word(&first_member_dir(dir)),
                    word(dir)
                );
                return Self::usage(ErrorName::WholeLedger, error, next);
            }
            DirError::NotADirectory { .. } => (
                ErrorName::NotADirectory,
                next!["give --dir the directory that contains the member's member.toml"],
            ),
            DirError::OtherChain { .. } => (
                ErrorName::OtherLedger,
                next![
                    "set --api to the addresses of members that are in the same ledger as this one"
                ],
            ),
            DirError::FounderAsObserver { .. } => (
                ErrorName::ObserverHasSeat,
                next!["remove 'observer = true' from member.toml"],
            ),
            DirError::NotAFounder { .. } => (
                ErrorName::NotAFounder,
                next![
                    "include its public file in `consortium init --founder`, run `consortium \
                     member join`, or set 'observer = true' in member.toml to follow the ledger \
                     without voting"
                ],
            ),
            DirError::Damaged { ref dir, .. } => (
                ErrorName::DataDamaged,
                next![
                    "move it aside and download it again from the other members with ",
                    REPLACE_DATA
                ]
                .about(dir),
            ),
            DirError::Intact { .. } => (
                ErrorName::DataIntact,
                next![
                    "start it normally with ",
                    on_member("start"),
                    ". If it then reports 'wiped', or if data/ is an older copy, repeat this \
                     command with --replace-key. If its data is damaged or differs from the other \
                     members', use --replace-data"
                ],
            ),
            DirError::InUse { data } => {
                let what = format!("{} is using {}", process_on(&data), data.display());
                return Self::refused(
                    ErrorName::MemberRunning,
                    what,
                    "stop this member before you replace its data",
                );
            }
            DirError::CannotMove { .. } => (
                ErrorName::FileError,
                next![
                    "if it is a mount point, move its contents elsewhere, then run ",
                    REJOIN
                ],
            ),
            DirError::TimeoutTooShort { .. } => (
                ErrorName::InvalidConfig,
                next![
                    "set progress_timeout_least_ms to the value above, or remove it from the file"
                ],
            ),
        };

        Self::refused(name, error, next)
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        let read_logs = |dir| {
            next![format!(
                "read the members' logs with `tail {}/*/{LOG_FILE}`",
                word(dir)
            )]
        };

        let (name, next) = match error {
            AdminError::Dir(error) => return error.into(),
            AdminError::File(error) => return error.into(),
            AdminError::Client(error) => return error.into(),
            AdminError::NotReady { ref dir, .. } => {
                return Self::new(Exit::TimedOut, ErrorName::TimedOut, &error, read_logs(dir));
            }
            AdminError::NoQuorum { ref dir, .. } => (ErrorName::MembersDown, read_logs(dir)),
            AdminError::Random(error) => return Self::no_randomness(error),
            AdminError::ClusterFile { ref dir, .. } => (
                ErrorName::InvalidConfig,
                next![format!(
                    "delete the file, then start the ledger again with `consortium dev --dir {}`",
                    word(dir)
                )],
            ),
            AdminError::NotEmpty { .. } => (
                ErrorName::DirectoryNotEmpty,
                next!["choose a new or empty directory with --dir"],
            ),
            AdminError::NoPorts { .. } => (
                ErrorName::CannotListen,
                next!["stop other programs, or use fewer members"],
            ),
            AdminError::AddressInUse { .. } => (
                ErrorName::CannotListen,
                next![
                    "check whether this ledger is already running with ",
                    on_ledger("status")
                ],
            ),
            AdminError::NoExecutable(_) => (
                ErrorName::FileNotFound,
                next!["check that it was not moved or deleted"],
            ),
            AdminError::Spawn { .. } => (
                ErrorName::SystemError,
                next!["raise the limit on processes (`ulimit -u`), or use fewer members"],
            ),
        };

        Self::refused(name, error, next)
    }
}
