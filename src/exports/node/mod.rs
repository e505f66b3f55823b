//! A member as a process, and the tools that verify and archive its data.
//!
//! [`run`](crate::node::run) runs the member in a directory together with its HTTP API.
//! [`Node::start`](crate::node::Node::start) starts one without HTTP, and a
//! [`Handle`](crate::node::Handle) gives access to it.

mod compat;
#[doc(hidden)]
pub mod store;

#[allow(deprecated)]
pub use consortium_datadir::{Carried, CarriedError};
pub use consortium_datadir::{
    Certified, Config, GenesisFile, HttpSettings, Neighbours, NodeError, Observer,
    PredecessorState, PredecessorStateError, ReplayError, Resources, RootError, Timing, Tip,
    Unusable, read_genesis,
};
#[cfg(feature = "lab")]
pub use consortium_node::order_alone;
pub use consortium_node::{
    Handle, HttpServer, Launch, Node, Options, Progress, Promise, Refused, Settled, Settlement,
    outlive_hangups, run,
};
pub use consortium_offline::{
    ArchiveError, ArchiveReader, ArchivedTransaction, Archiver, CertifiedState, FAULTS_MAX, Fault,
    GroupSeen, Legacy, ReadArchiveError, Round, SnapshotFault, SnapshotVerdict, SnapshotsVerdict,
    Tail, Verdict, VerifyArchive, VerifyDir, VerifyError, archive_entries, archive_group,
    archive_legacy, forgettable_successor, process_on, verify_archive, verify_dir, verify_group,
    verify_legacy, verify_snapshots,
};

/// The settings of one member, which come from `member.toml` and the environment.
///
/// See [`consortium_datadir::config`].
pub mod config {
    pub use consortium_datadir::config::{
        CONFIG_FILE, Config, ConfigError, Neighbours, OBSERVERS_MAX, Observer, Resources, Settings,
        Timing, VARIABLE_PREFIX, is_host_name,
    };
}

/// Creates the directories of a test ledger. See [`consortium_datadir::init`].
pub mod init {
    pub use consortium_datadir::init::{
        Cluster, Founding, GENESIS_FILE, cluster, found, member_dir, observer_dir,
    };
}

/// Creates, reads and erases a member's key files. See [`consortium_datadir::keys`].
pub mod keys {
    pub use consortium_datadir::keys::{
        CONSENSUS_FILE, Consensus, IDENTITY_FILE, KeyError, NEXT_FILE, bind, check_held, consensus,
        entropy, erase, generate, held, identity, make_next, member, rotate, show, take_next,
    };

    #[doc(hidden)]
    pub mod keyring_file {
        pub use consortium_datadir::keys::keyring_file::{read, write};
    }

    #[doc(hidden)]
    pub mod protection {
        pub use consortium_datadir::keys::protection::{convert, member_key_files};
    }

    #[doc(hidden)]
    pub mod succession {
        pub use consortium_datadir::keys::succession::{
            inherit, is_offered, next, offer, previous, retire, switch, withdraw,
        };
    }
}

/// Measures the disk and the network to check that the configured timeouts can work.
///
/// See [`consortium_datadir::member_dir::selftest`].
pub mod selftest {
    pub use consortium_datadir::member_dir::selftest::{Measured, Samples, Verdict, measure, run};
}

#[doc(hidden)]
pub mod access {
    pub use consortium_datadir::access::{AccessError, SERVED_FILE};
    pub use consortium_node::access::{Exposure, STATEMENTS_FILE, fuzz_statement_frame, start};

    pub mod files {
        pub use consortium_datadir::access::files::{replace_private, replace_with_mode};
    }

    pub mod self_signed {
        pub use consortium_node::access::self_signed::create;
    }

    pub mod tokens {
        pub use consortium_datadir::access::OPERATOR_FILE;
        pub use consortium_node::access::tokens::{
            Applied, State, TOKENS_FILE, Token, add, is_token_name, list, missing_file_note,
            new_secret, revoke, signer_path,
        };
    }
}

#[doc(hidden)]
pub mod folder_access {
    pub use consortium_datadir::member_dir::folder_access::{
        FOLDERS, Purpose, check_data, check_keys,
    };
}

#[doc(hidden)]
pub mod forgettable {
    pub use consortium_datadir::forgettable::{FOLDER, Journal, PROPOSED_FOLDER, Salted};

    pub mod files {
        pub use consortium_datadir::forgettable::files::{
            FILE_BYTES_MAX, FOLDER, Files, Name, Place, Salted,
        };
    }

    pub mod successor {
        pub use consortium_datadir::forgettable::successor_folder as folder;
    }
}

#[doc(hidden)]
pub mod member_dir {
    pub use consortium_datadir::member_dir::{
        CheckedTiming, DirError, FileError, LockedData, MemberInfo, admission, check_dir,
        check_ledger, first_member_dir, founder_dirs, fresh_admission, genesis_file, has_keys,
        has_settings, has_started, identify, install_genesis, is_dir_name, is_from_backup,
        member_name, p2p_address, prepare_to_found, prepare_to_join, read_genesis, read_text,
        save_address, write_settings,
    };
}

#[doc(hidden)]
pub mod overlay {
    pub use consortium_node::overlay::{Prepared, prepare};

    pub mod files {
        pub use consortium_node::overlay::files::{read_tags, write_tags};
    }
}

#[doc(hidden)]
pub mod recovery {
    pub use consortium_datadir::store::{TABLES, remembered};
}

#[doc(hidden)]
pub mod replication {
    pub use consortium_node::jobs::replication::{FOLDER, StatusFile, read};
}

#[doc(hidden)]
pub mod shell_quoting {
    pub use consortium_datadir::shell_quoting::word;
}

#[doc(hidden)]
pub mod upgrade_files {
    pub use consortium_datadir::member_dir::upgrade_files::{
        CONSENT_FILE, read_consent, write_consent,
    };
}
