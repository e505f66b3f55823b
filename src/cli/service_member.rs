//! Lets an administrator manage the package's member with plain `sudo consortium COMMAND`.
//!
//! The service's user cannot reach the administrator's files, such as `--rules` or `--proof`, and
//! the service cannot use files that root creates. Commands that act as a client therefore stay
//! root, and commands that write the service's files become its user.
//!
//! Commands that stay root still become that user for the steps that use its files, see
//! `consortium_procedures::rights`.
//!
//! Invariants:
//! - The package's member is never selected if `--dir` or the working directory selects a ledger.
//!   If the options list members, it is selected only for commands that act for it, such as
//!   `member` and `key`. Enforced by `select`.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::{env, process};

use consortium_admin::CLUSTER_FILE;
use consortium_datadir::member_dir::{genesis_file, has_keys, has_settings};
use consortium_procedures::rights::{SERVICE_HOME, ServiceUser, SwitchError};

use crate::args::{Cli, Command};
use crate::commands::access::TokenCommand;
use crate::commands::checkpoint::CheckpointCommand;
use crate::commands::key::KeyAction;
use crate::commands::member::MemberCommand;
use crate::extension::{Extension, Service};
use crate::shell::failure::Failure;
use crate::shell::packaged::{MEMBER_DIR, enter_service_home};

/// Selects the package's member if the command needs a member and the user has selected none.
pub(crate) fn select<E: Extension>(mut cli: Cli<E>) -> Cli<E> {
    let common = &mut cli.common;
    let dir = Path::new(MEMBER_DIR);
    let is_in_ledger = Path::new(CLUSTER_FILE).exists() || has_settings(Path::new("."));
    if common.dir.is_some() || is_in_ledger || enter_service_home().is_err() {
        return cli;
    }

    let is_selected = match &cli.command {
        // For these commands, --dir changes what they do.
        Command::Dev(_) | Command::Init(_) | Command::Restore(_) => false,
        Command::Own(command) if E::conduct(command).has_own_user => false,
        #[cfg(feature = "lab")]
        Command::Bench(_) | Command::Lab(_) => false,
        #[cfg(feature = "simulator")]
        Command::Simulate(_) => false,
        Command::Verify(_) => {
            if common.genesis.is_none() && has_keys(dir) {
                common.genesis = genesis_file(dir).ok();
            }
            false
        }
        Command::Checkpoint(CheckpointCommand::Verify)
            if has_keys(dir) && !common.lists_members() =>
        {
            common.genesis = common.genesis.take().or_else(|| genesis_file(dir).ok());
            true
        }
        Command::Key(args) => args.action == KeyAction::Generate || has_keys(dir),
        // These act for the member, even if they go through a partner's API.
        Command::Member(_) | Command::Ballot(_) | Command::Upgrade(_) | Command::Rejoin(_) => {
            has_keys(dir)
        }
        _ => has_keys(dir) && !common.lists_members(),
    };

    common.dir = is_selected.then(|| dir.into());
    common.is_packaged = is_selected;
    cli
}

/// How a command runs if root starts it for the service's member.
#[derive(PartialEq, Eq)]
enum Role {
    Root,
    /// It becomes the service's user, but can read the files that the administrator names.
    Writer,
    /// It has exactly the rights and the home directory that it has under systemd.
    Service,
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other commands act as clients"
)]
fn role<E: Extension>(cli: &Cli<E>) -> Role {
    use MemberCommand::{List, Log, Pending};
    match &cli.command {
        Command::Member(List { .. } | Log { .. } | Pending { .. })
        | Command::Token(TokenCommand::Sign(_)) => Role::Root,
        Command::Key(args) if args.key.is_none() => Role::Writer,
        Command::Init(args) if args.founder.is_empty() => Role::Writer,
        Command::Status(args) if args.retire.is_some() => Role::Writer,
        Command::Certificate(_)
        | Command::Member(_)
        | Command::Overlay(_)
        | Command::Rejoin(_)
        | Command::Token(_)
        | Command::Upgrade(_) => Role::Writer,
        Command::Config(_) | Command::Dev(_) | Command::Start(_) => Role::Service,
        // With --dir, the command stays root, so that it can write an archive anywhere.
        Command::Archive(_) if cli.common.is_packaged || owner_of_archive(cli).is_some() => {
            Role::Service
        }
        // The `archive` job must be able to change what the command writes to its archive.
        Command::Own(_) if owner_of_archive(cli).is_some() => Role::Writer,
        Command::Own(command) => match E::conduct(command).service {
            Service::Always => Role::Service,
            Service::IfPackaged if cli.common.is_packaged => Role::Service,
            Service::IfPackaged | Service::Never => Role::Root,
        },
        _ => Role::Root,
    }
}

/// Returns the service's user if the command writes an archive to a directory that it controls.
fn owner_of_archive<E: Extension>(cli: &Cli<E>) -> Option<ServiceUser> {
    let url = if let Command::Archive(args) = &cli.command {
        args.url.as_str()
    } else {
        cli.conduct().written_archive?
    };
    let path = url.strip_prefix("file://").unwrap_or(url);
    if path.contains("://") {
        return None;
    }

    ServiceUser::controlling(Path::new(path))
}

/// Becomes the service's user if root runs a command that writes the service's files. Call this
/// before the command starts a thread.
pub(crate) fn assume_service_user<E: Extension>(cli: &Cli<E>) -> Result<(), Failure> {
    let role = role(cli);
    if role == Role::Root {
        return Ok(());
    }
    let dir = cli.common.dir_or_current();
    let Some(service) = ServiceUser::controlling(dir).or_else(|| owner_of_archive(cli)) else {
        return Ok(());
    };

    service.assume().map_err(SwitchError::from)?;

    if role == Role::Service {
        // Executing a program drops the remaining capability.
        let mut again = process::Command::new(env::current_exe().map_err(SwitchError::from)?);
        again.args(env::args_os().skip(1)).env("HOME", SERVICE_HOME);
        return Err(SwitchError::from(again.exec()).into());
    }
    Ok(())
}
