//! Lets an administrator manage the package's member with plain `sudo consortium COMMAND`.
//!
//! The service's user cannot reach the administrator's files, such as `--rules` or `--proof`, and
//! the service cannot use files that root creates. Commands that act as a client therefore stay
//! root. Commands that write the service's files become its user, and keep only the right to read.
//!
//! Invariants:
//! - The package's member is selected only if nothing else selects a ledger.
//! - A command that has changed its user can write nothing that the service could not, so a link
//!   that a compromised member leaves in its directory does not lead to root's files.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io, process};

use consortium_admin::CLUSTER_FILE;
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};

use super::args::{Cli, Command, KeyAction};
use super::failure::Failure;
use super::tables::TablesCommand;
use crate::client::Keystore;
use crate::node::member_dir::{genesis_file, has_keys, has_settings};

/// The directory that the package creates. Its owner is the service's user.
const SERVICE_HOME: &str = "/var/lib/consortium";
/// The directory of the member that the systemd units run.
const MEMBER_DIR: &str = "/var/lib/consortium/member";

/// Whether this process has become the service's user. `$HOME` then still names root's directory.
static HAS_CHANGED_USER: AtomicBool = AtomicBool::new(false);

/// Returns the keystore of the user as whom the command runs.
pub(super) fn keystore() -> Result<Keystore, Failure> {
    if HAS_CHANGED_USER.load(Ordering::Relaxed) {
        return Ok(Keystore::at(Path::new(SERVICE_HOME).join(".consortium")));
    }
    Ok(Keystore::from_environment()?)
}

/// Selects the package's member if the command needs a member and the user has selected none.
pub(super) fn select(mut cli: Cli) -> Cli {
    let (common, dir) = (&mut cli.common, Path::new(MEMBER_DIR));
    let is_in_ledger = Path::new(CLUSTER_FILE).exists() || has_settings(Path::new("."));
    if common.dir.is_some() || is_in_ledger || enter_service_home().is_err() {
        return cli;
    }
    #[expect(clippy::wildcard_enum_match_arm, reason = "most commands are clients")]
    let is_selected = match &cli.command {
        // For these commands, --dir changes what they do.
        Command::Dev(_) | Command::Init(_) | Command::Restore(_) => false,
        #[cfg(feature = "lab")]
        Command::Bench(_) | Command::Simulate(_) | Command::Lab(_) => false,
        Command::Verify(_) => {
            if common.genesis.is_none() && has_keys(dir) {
                common.genesis = genesis_file(dir).ok();
            }
            false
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

/// Adds the advice to use `sudo` to `next`, if the package is installed but closed to this user.
pub(super) fn or_sudo(next: &str) -> String {
    if enter_service_home().is_err_and(|it| it.kind() == io::ErrorKind::PermissionDenied) {
        format!("{next}. To use the member in {MEMBER_DIR}, run the command with sudo")
    } else {
        next.into()
    }
}

fn enter_service_home() -> io::Result<()> {
    fs::read_dir(SERVICE_HOME).map(drop)
}

/// Becomes the service's user if root runs a command that writes the service's files.
///
/// Linux keeps credentials for each thread, so call this before the command starts any.
pub(super) fn assume_service_user(cli: &Cli) -> Result<(), Failure> {
    let dir = cli.common.dir.as_deref().map(std::path::absolute);
    let is_services = matches!(dir, Some(Ok(dir)) if dir.starts_with(SERVICE_HOME));
    if is_services
        && geteuid().is_root()
        && let Some(kept) = kept_capabilities(cli)
        && let Ok(home) = fs::metadata(SERVICE_HOME)
        && home.uid() != 0
    {
        let changed = change_user(Uid::from_raw(home.uid()), Gid::from_raw(home.gid()), kept);
        changed.map_err(|error| {
            Failure::refused(
                format!("cannot become the user that owns {SERVICE_HOME}: {error}"),
                "run the command as that user, with `sudo -u consortium`",
            )
        })?;
        HAS_CHANGED_USER.store(true, Ordering::Relaxed);
    }
    Ok(())
}

/// Returns the privileges that a command keeps as the service's user, or `None` if it stays root.
#[expect(clippy::wildcard_enum_match_arm, reason = "most commands are clients")]
fn kept_capabilities(cli: &Cli) -> Option<CapabilitySet> {
    let (nothing, reading) = (CapabilitySet::empty(), CapabilitySet::DAC_READ_SEARCH);
    // Existing scripts give --dir and rely on root, for example to write an archive anywhere.
    let is_packaged = cli.common.is_packaged;
    match &cli.command {
        Command::Key(args) => args.key.is_none().then_some(reading),
        Command::Member(_) | Command::Rejoin(_) => Some(reading),
        Command::Tables(TablesCommand::Row(_)) => None,
        Command::Archive(_) | Command::Tables(_) => is_packaged.then_some(reading),
        // `config check` must find the files that the service cannot read.
        Command::Start(_) | Command::Config(_) => is_packaged.then_some(nothing),
        _ => None,
    }
}

/// Returns the groups that systemd would give `user`, which may need them to reach an HSM. They can
/// come from a directory service, so reading `/etc/group` would not be enough.
fn groups_of(user: Uid) -> Vec<Gid> {
    let mut id = process::Command::new("/usr/bin/id");
    let output = id.args(["-G", &user.as_raw().to_string()]).output();
    let output = output.map(|it| it.stdout).unwrap_or_default();
    let text = String::from_utf8_lossy(&output);
    let groups = text.split_whitespace().filter_map(|it| it.parse().ok());
    groups.map(Gid::from_raw).collect()
}

fn change_user(user: Uid, group: Gid, kept: CapabilitySet) -> rustix::io::Result<()> {
    // In a container, even root lacks some capabilities.
    let kept = kept & thread::capabilities(None)?.permitted;
    thread::set_keep_capabilities(true)?;
    thread::set_thread_groups(&groups_of(user))?;
    thread::set_thread_res_gid(group, group, group)?;
    thread::set_thread_res_uid(user, user, user)?;
    let sets = CapabilitySets {
        effective: kept,
        permitted: kept,
        inheritable: CapabilitySet::empty(),
    };
    thread::set_capabilities(None, sets)
}
