//! Advice for the errors of a member's directory and of a test ledger's directory.

use consortium_admin::{AdminError, LOG_FILE};
use consortium_datadir::member_dir::{DirError, FileError, first_member_dir};
use consortium_datadir::shell_quoting::word;
use consortium_offline::process_on;

use crate::cli::shell::advice::{REJOIN, REPLACE_DATA};
use crate::cli::shell::documents::{self, Document};
use crate::cli::shell::failure::{Exit, Failure};
use crate::cli::shell::next_step::{next, on_ledger, on_member};

impl From<FileError> for Failure {
    fn from(error: FileError) -> Self {
        Self::file(&error.path, &error.source)
    }
}

impl From<DirError> for Failure {
    fn from(error: DirError) -> Self {
        let next = match error {
            DirError::Node(error) => return error.into(),
            DirError::File(error) => return error.into(),
            DirError::Genesis { path, text, source } => {
                let what = documents::explain(Document::Genesis, &text, source);
                let next = "get the ledger's genesis.json from a member that you trust";
                return Self::refused(format!("{}: {what}", path.display()), next);
            }
            DirError::WholeLedger { ref dir } => {
                let next = format!(
                    "choose one member, as in --dir {}, or start all of them with `consortium dev \
                     --dir {}`",
                    word(&first_member_dir(dir)),
                    word(dir)
                );
                return Self::usage(error, next);
            }
            DirError::NotADirectory { .. } => {
                next!["give --dir the directory that contains the member's member.toml"]
            }
            DirError::OtherChain { .. } => next![
                "set --api to the addresses of members that are in the same ledger as this one"
            ],
            DirError::FounderAsObserver { .. } => {
                next!["remove 'observer = true' from member.toml"]
            }
            DirError::NotAFounder { .. } => next![
                "include its public file in `consortium init --founder`, run `consortium member \
                 join`, or set 'observer = true' in member.toml to follow the ledger without voting"
            ],
            DirError::Damaged { ref dir, .. } => next![
                "move it aside and download it again from the other members with ",
                REPLACE_DATA
            ]
            .about(dir),
            DirError::Intact { .. } => next![
                "start it normally with ",
                on_member("start"),
                ". If it then reports 'wiped', or if data/ is an older copy, repeat this command \
                 with --replace-key. If its data is damaged or differs from the other members', \
                 use --replace-data"
            ],
            DirError::InUse { data } => {
                let what = format!("{} is using {}", process_on(&data), data.display());
                return Self::refused(what, "stop this member before you replace its data");
            }
            DirError::CannotMove { .. } => next![
                "if it is a mount point, move its contents elsewhere, then run ",
                REJOIN
            ],
            DirError::TimeoutTooShort { .. } => next![
                "set progress_timeout_least_ms to the value above, or remove it from the file"
            ],
        };

        Self::refused(error, next)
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

        let next = match error {
            AdminError::Dir(error) => return error.into(),
            AdminError::File(error) => return error.into(),
            AdminError::Client(error) => return error.into(),
            AdminError::OtherSize { .. } => {
                let next = "omit --members, or create a new ledger in a different --dir";
                return Self::usage(error, next);
            }
            AdminError::NotReady { ref dir, .. } => {
                return Self::new(Exit::TimedOut, &error, read_logs(dir));
            }
            AdminError::NoQuorum { ref dir, .. } => read_logs(dir),
            AdminError::Random(error) => return Self::no_randomness(error),
            AdminError::ClusterFile { ref dir, .. } => next![format!(
                "delete the file, then start the ledger again with `consortium dev --dir {}`",
                word(dir)
            )],
            AdminError::NotEmpty { .. } => next!["choose a new or empty directory with --dir"],
            AdminError::NoPorts { .. } => next!["stop other programs, or use fewer members"],
            AdminError::AddressInUse { .. } => next![
                "check whether this ledger is already running with ",
                on_ledger("status")
            ],
            AdminError::NoExecutable(_) => next!["check that it was not moved or deleted"],
            AdminError::Spawn { .. } => {
                next!["raise the limit on processes (`ulimit -u`), or use fewer members"]
            }
        };

        Self::refused(error, next)
    }
}
