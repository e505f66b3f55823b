//! Advice for each error that stops a member from starting or running.
//!
//! The advice follows `docs/operate/recover.md`. It never discards data that is not damaged, and it
//! never suggests restoring a consensus key or an older copy of `data/`, because a member that has
//! forgotten its votes could contradict them.

mod archive;
mod directories;

use std::io;
use std::path::Path;

use consortium_datadir::config::ConfigError;
use consortium_datadir::keys::{CONSENSUS_FILE, IDENTITY_FILE, KeyError, NEXT_FILE};
use consortium_datadir::{NodeError, ReplayError, RootError, Unusable};
use consortium_keyfiles::protected::CommandError;
use consortium_storage::{LogError, StoreError, TableError};

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{NextStep, Piece, next, on_ledger, on_member};
use crate::shell::system_errors;

/// The suggested `rejoin` command that moves the member's data aside and downloads it again.
pub(crate) const REPLACE_DATA: Piece = Piece::Rejoin("--replace-data --start");
/// The suggested `rejoin` command that brings the member back with a new consensus key.
const REJOIN: Piece = Piece::Rejoin("--start");
const NEWER_PROGRAM: &str = "use the version of the program that wrote this data, or a later one";

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Self {
        // The usual advice for "permission denied" is to check who owns the directory. That advice
        // is wrong if the error came from binding a network port.
        let is_denied = |cause: &io::Error| cause.kind() == io::ErrorKind::PermissionDenied;
        let is_port_denied = matches!(error, NodeError::Net(_))
            && system_errors::cause(&error).is_some_and(is_denied);

        let next = match system_errors::of(&error) {
            Some(next) if !is_port_denied => next,
            Some(_) | None => for_node(&error),
        };
        Self::refused(name_of(&error), error, next)
    }
}

impl From<KeyError> for Failure {
    fn from(error: KeyError) -> Self {
        NodeError::from(error).into()
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        NodeError::from(error).into()
    }
}

fn name_of(error: &NodeError) -> ErrorName {
    match error {
        NodeError::Config(_) => ErrorName::InvalidConfig,
        NodeError::Carried(_) => ErrorName::PredecessorState,
        NodeError::Genesis(_) => ErrorName::InvalidGenesis,
        NodeError::Net(_) => ErrorName::CannotListen,
        NodeError::Plug(_) | NodeError::Application(_) | NodeError::Service(_) => {
            ErrorName::InvalidPlugin
        }
        NodeError::Key(KeyError::Missing { .. }) => ErrorName::KeyNotFound,
        NodeError::Key(KeyError::Damaged { .. }) => ErrorName::KeyDamaged,
        NodeError::Key(KeyError::Exists { .. }) => ErrorName::FileExists,
        NodeError::Key(KeyError::Permissions { .. }) => ErrorName::KeyExposed,
        NodeError::Key(KeyError::Io { .. }) => ErrorName::KeyUnavailable,
        NodeError::Unusable(Unusable::Stranger { .. }) => ErrorName::NotAFounder,
        NodeError::Unusable(Unusable::Seated { .. }) => ErrorName::ObserverHasSeat,
        NodeError::Unusable(Unusable::OtherChain { .. }) => ErrorName::OtherLedger,
        NodeError::Unusable(Unusable::OtherStore { .. } | Unusable::Wiped { .. }) => {
            ErrorName::DataLost
        }
        NodeError::Root(RootError::Forked { .. }) => ErrorName::Forked,
        NodeError::Root(RootError::OwnLog { .. }) => ErrorName::PinMismatch,
        NodeError::Store(StoreError::OtherFormat { .. })
        | NodeError::Log(LogError::Newer { .. })
        | NodeError::Tables(TableError::Newer { .. }) => ErrorName::NeedsNewerProgram,
        NodeError::Store(StoreError::Damaged { .. } | StoreError::Missing { .. })
        | NodeError::Log(LogError::Damaged { .. } | LogError::Missing { .. })
        | NodeError::Snapshot { .. }
        | NodeError::Replay(_) => ErrorName::DataDamaged,
        NodeError::Store(StoreError::InUse { .. }) => ErrorName::MemberRunning,
        NodeError::Store(StoreError::Io { .. }) => ErrorName::FileError,
        NodeError::Log(_) => ErrorName::LogError,
        NodeError::Tables(_) => ErrorName::DatabaseError,
        NodeError::System { source, .. } if source.kind() == io::ErrorKind::Unsupported => {
            ErrorName::NeedsNewerProgram
        }
        NodeError::System { .. } => ErrorName::SystemError,
        NodeError::Failed { .. } | NodeError::Program { .. } => ErrorName::MemberFailed,
        NodeError::Ended => ErrorName::Interrupted,
    }
}

fn for_node(error: &NodeError) -> NextStep {
    match error {
        NodeError::Config(_) => {
            "correct member.toml or the variable; `consortium config print` lists every setting \
             with its default"
                .into()
        }
        NodeError::Key(error) => for_key(error),
        NodeError::Carried(_) => {
            "`consortium restore` wrote a .state file; put a copy of it next to this member's \
             genesis file"
                .into()
        }
        NodeError::Genesis(_) => {
            "copy the ledger's genesis.json into the member's directory, or to the path that \
             'genesis' in member.toml names"
                .into()
        }
        NodeError::Unusable(error) => for_unusable(error),
        NodeError::Plug(_) => {
            "`consortium engines` and `consortium overlays` list the available names".into()
        }
        NodeError::Root(RootError::Forked { .. }) => next![
            "ask the operators of several other members which block started that view. Then add \
             the matching pin to member.toml, or run ",
            on_member("start --pin VIEW:DIGEST"),
        ],
        NodeError::Root(RootError::OwnLog { .. }) => next![
            "ask the operators of several other members whether the pin is correct. If it is \
             wrong, remove it. If it is correct, switch to the pinned chain with ",
            REPLACE_DATA,
        ],
        NodeError::Ended => next!["resume with ", on_member("start")],
        NodeError::Snapshot { .. } => next![
            Piece::Verifying("checkpoint verify"),
            " shows what is damaged. To download the data again from the other members, run ",
            REPLACE_DATA,
        ],
        NodeError::Store(error) => for_store(error),
        NodeError::Log(error) => for_log(error),
        NodeError::Tables(error) => for_tables(error),
        NodeError::Replay(ReplayError::Differs { .. }) => next![
            "start the member with the same program and version as the other members. If the error \
             remains, run ",
            REPLACE_DATA,
        ],
        NodeError::Replay(
            ReplayError::Record { .. }
            | ReplayError::Batch { .. }
            | ReplayError::Block { .. }
            | ReplayError::Gap { .. },
        ) => for_damage(),
        NodeError::Program { .. } => {
            "the member's data is not damaged, so remove nothing. Fix the application or go back \
             to its previous build, then start the member again. See \"Changing the rules\" in \
             docs/use/write-an-application.md"
                .into()
        }
        NodeError::Application(_) | NodeError::Service(_) => {
            "use a program that was built with the application that genesis.json names".into()
        }
        NodeError::Net(_) => {
            "check that listen_p2p and listen_api in member.toml are free addresses of this \
             machine, with ports above 1023"
                .into()
        }
        NodeError::System { source, .. } if source.kind() == io::ErrorKind::Unsupported => {
            "install a release that supports the ledger's format and revision, then start the \
             member again. Its data is not damaged"
                .into()
        }
        NodeError::System { .. } => {
            "fix the problem above, then start the member again. Its data is not damaged".into()
        }
        NodeError::Failed { .. } => next![
            "read the log output above and check the disk space with `df -h ",
            Piece::Path,
            "`, then start the member again. No acknowledged transaction was lost",
        ],
    }
}

fn for_damage() -> NextStep {
    next![
        Piece::Verifying("verify"),
        " shows what is damaged. If a file was moved, put it back. Otherwise download the data \
         again from the other members with ",
        REPLACE_DATA,
    ]
}

fn for_full_disk() -> NextStep {
    next![
        "check the disk space with `df -h ",
        Piece::Path,
        "`, then start the member again. No acknowledged transaction was lost",
    ]
}

fn for_log(error: &LogError) -> NextStep {
    match error {
        LogError::Full { .. } => for_full_disk(),
        LogError::Damaged { .. } | LogError::Missing { .. } => for_damage(),
        LogError::Foreign { .. } => {
            "put back the log files that belong to this data directory".into()
        }
        LogError::Newer { .. } => NEWER_PROGRAM.into(),
        LogError::TooLarge { .. } => "raise log_file_mib in member.toml".into(),
        LogError::Io { .. }
        | LogError::Poisoned { .. }
        | LogError::NotWritten { .. }
        | LogError::Pruned { .. }
        | LogError::Ended
        | LogError::Closed => {
            "check `dmesg` for disk errors, then start the member again. No acknowledged \
             transaction was lost"
                .into()
        }
    }
}

fn for_tables(error: &TableError) -> NextStep {
    match error {
        TableError::Engine { .. } | TableError::Poisoned { .. } => for_full_disk(),
        TableError::NoEngine { .. } => "correct 'tables' in member.toml".into(),
        TableError::OtherEngine { .. } => {
            "set 'tables' in member.toml to the storage engine that created this data".into()
        }
        TableError::Newer { .. } => NEWER_PROGRAM.into(),
        TableError::Damaged { .. } | TableError::NoTable { .. } | TableError::TooLarge { .. } => {
            next![
                "run ",
                on_member("start"),
                ", which rebuilds the tables of the member's local database from the log"
            ]
        }
    }
}

fn for_key(error: &KeyError) -> NextStep {
    let is_consensus = |path: &Path| path.ends_with(CONSENSUS_FILE) || path.ends_with(NEXT_FILE);
    // The key may belong to another member than the one in `--dir`.
    let about_owner = |path: &Path, next: NextStep| match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => next.about(dir),
        Some(_) | None => next,
    };

    match error {
        KeyError::Missing { path } if path.ends_with(IDENTITY_FILE) => {
            "check --dir, or restore the file from your backup. Without it, you must join as a new \
             member (see `consortium member join --help`)"
                .into()
        }
        KeyError::Missing { path } if is_consensus(path) => {
            let text = "do not restore a consensus key from a backup. Get a new one with ";
            about_owner(path, next![text, REJOIN])
        }
        KeyError::Missing { .. } => {
            "check the path; docs/operate/keys-and-ports.md explains how to replace each key".into()
        }
        KeyError::Damaged { path, .. } if is_consensus(path) => {
            let text = "do not restore a consensus key from a backup. Delete the file and get a \
                        new key with ";
            about_owner(path, next![text, REJOIN])
        }
        KeyError::Damaged { path, .. } if path.ends_with(IDENTITY_FILE) => {
            "restore the file from your backup".into()
        }
        KeyError::Damaged { .. } => {
            "delete the file; docs/operate/keys-and-ports.md explains how to replace each key"
                .into()
        }
        KeyError::Exists { .. } => {
            next![
                "print the existing public keys with ",
                on_member("key show")
            ]
        }
        KeyError::Permissions { .. } => {
            "run the chmod command above. If other users may have read the key, replace it".into()
        }
        KeyError::Io { source, .. }
            if source
                .get_ref()
                .is_some_and(|inner| inner.is::<CommandError>()) =>
        {
            "set CONSORTIUM_KEY_COMMAND to a program that can reach your HSM or KMS, as \
             docs/operate/keys-and-ports.md describes"
                .into()
        }
        KeyError::Io { .. } => {
            "check that this user can read the file, and check `dmesg` for disk errors".into()
        }
    }
}

fn for_unusable(error: &Unusable) -> NextStep {
    match error {
        Unusable::Stranger { .. } => {
            "check that genesis.json belongs to this member's ledger by comparing the chain id \
             with the other members"
                .into()
        }
        Unusable::Seated { .. } => "remove 'observer = true' from member.toml".into(),
        Unusable::OtherChain { .. } => {
            "put back the genesis.json that this directory was created with".into()
        }
        Unusable::OtherStore { .. } | Unusable::Wiped { .. } => next![
            "if this member's data/ was only moved, move it back, but never restore an older copy. \
             Otherwise get a new consensus key with ",
            REJOIN,
        ],
    }
}

fn for_store(error: &StoreError) -> NextStep {
    match error {
        StoreError::InUse { .. } => {
            next!["this member is already running; see ", on_ledger("status")]
        }
        StoreError::Damaged { .. } | StoreError::Missing { .. } => next![
            "if the file or data/ was only moved, move it back. Otherwise download the data again \
             from the other members with ",
            REPLACE_DATA,
        ],
        StoreError::OtherFormat { .. } => NEWER_PROGRAM.into(),
        StoreError::Io { .. } => next![
            "check that this user can write there, and check the disk space with `df -h ",
            Piece::Path,
            "`",
        ],
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustix::io::Errno;

    use super::*;
    use consortium_net::NetError;

    /// Returns each kind of error that can wrap the operating system error `errno`.
    fn errors_caused_by(errno: i32) -> Vec<NodeError> {
        let source = || io::Error::from_raw_os_error(errno);
        vec![
            NodeError::Log(LogError::Io {
                file: "00000001.log".into(),
                act: "open",
                source: Arc::new(source()),
            }),
            StoreError::Io {
                path: "data/STORE".into(),
                source: source(),
            }
            .into(),
            KeyError::Io {
                path: "identity.key".into(),
                source: source(),
            }
            .into(),
            NodeError::System {
                what: "data/log".into(),
                source: source(),
            },
        ]
    }

    #[test]
    fn what_the_system_would_not_do_has_its_remedy_and_costs_no_data() {
        for (errno, remedy) in [
            (Errno::ACCESS, "chown -R"),
            (Errno::ROFS, "mount"),
            (Errno::NOSPC, "df -h DIR"),
            (Errno::MFILE, "LimitNOFILE"),
        ] {
            for error in errors_caused_by(errno.raw_os_error()) {
                let failure = Failure::from(error);
                assert!(failure.next.to_string().contains(remedy), "{failure}");
                assert!(!failure.to_string().contains("rejoin"), "{failure}");
            }
        }
    }

    #[test]
    fn an_address_wants_room_and_files_but_no_rights_to_a_folder() {
        let next = |errno: Errno| {
            let error = NodeError::Net(NetError::Listen {
                address: "127.0.0.1:1".into(),
                source: errno.into(),
            });
            Failure::from(error).next.to_string()
        };
        assert!(next(Errno::MFILE).contains("LimitNOFILE"));
        assert!(next(Errno::NOSPC).contains("df -h DIR"));
        assert!(next(Errno::ACCESS).contains("listen_p2p"));
    }

    #[test]
    fn data_that_is_in_use_is_reported_with_its_process() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(dir.path().join("data")).expect("created");
        let lock = || consortium_datadir::member_dir::LockedData::lock(dir.path());
        let _locked = lock().expect("it is not in use yet");
        let failure = Failure::from(lock().err().expect("it is in use"));
        let process = format!("process {} is using", std::process::id());
        assert!(failure.what.starts_with(&process), "{failure}");
    }

    #[test]
    fn only_a_lost_consensus_key_makes_its_own_member_rejoin() {
        let next = |path: &str| {
            let failure = Failure::from(KeyError::Missing { path: path.into() });
            failure.about(Path::new("healthy")).next.to_string()
        };

        let consensus = next("heir/consensus.key");
        assert!(consensus.contains("rejoin --dir heir "), "{consensus}");
        for other in ["heir/identity.key", "heir/clients/shop.key"] {
            assert!(!next(other).contains("rejoin"), "{other}");
        }
    }

    #[test]
    fn damage_is_fetched_from_the_others() {
        let damaged = Failure::from(NodeError::Log(LogError::Missing { file: 7 }));
        assert!(
            damaged.next.to_string().contains("--replace-data"),
            "{damaged}"
        );
    }
}
