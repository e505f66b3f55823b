//! Lets an administrator manage the package's member with plain `sudo consortium COMMAND`.
//!
//! The service's user cannot reach the administrator's files, such as `--rules` or `--proof`, and
//! the service cannot use files that root creates. Commands that act as a client therefore stay
//! root, and commands that write the service's files become its user.
//!
//! A compromised member can leave links in its directory and any path in its settings. A command
//! that followed them with root's rights would change root's files, or copy them to the member.
//!
//! Invariants:
//! - The package's member is selected only if nothing else selects a ledger.
//! - A command that has changed its user can write nothing that the service could not. It can read
//!   more only inside [`reading`], which is for the paths that the administrator has chosen.

use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{self, Path};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{env, fs, io, process};

use consortium_admin::CLUSTER_FILE;
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};

use super::access::TokenCommand;
use super::args::{Cli, Command, Common, KeyAction};
use super::checkpoint::CheckpointCommand;
use super::failure::Failure;
use super::member::MemberCommand;
use super::tables::TablesCommand;
use crate::blocks::Genesis;
use crate::client::Keystore;
use crate::node::member_dir::{self, DirError, genesis_file, has_keys, has_settings};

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

/// How a command runs if root starts it for the service's member.
#[derive(PartialEq, Eq)]
enum Role {
    Root,
    /// It becomes the service's user, but can read the files that the administrator names.
    Writer,
    /// It has exactly the rights and the home directory that it has under systemd.
    Service,
}

fn role(cli: &Cli) -> Role {
    use MemberCommand::{List, Log, Pending};
    match &cli.command {
        Command::Member(List { .. } | Log { .. } | Pending { .. })
        | Command::Tables(TablesCommand::Row(_))
        | Command::Token(TokenCommand::Sign(_)) => Role::Root,
        Command::Key(args) if args.key.is_none() => Role::Writer,
        Command::Status(args) if args.retire.is_some() => Role::Writer,
        Command::Certificate(_)
        | Command::Member(_)
        | Command::Overlay(_)
        | Command::Rejoin(_)
        | Command::Token(_)
        | Command::Upgrade(_) => Role::Writer,
        // Existing scripts give --dir and rely on root, for example to write an archive anywhere.
        #[cfg(feature = "postgres")]
        Command::Tables(_) if cli.common.is_packaged => Role::Service,
        Command::Archive(_) | Command::Config(_) | Command::Start(_) if cli.common.is_packaged => {
            Role::Service
        }
        _ => Role::Root,
    }
}

/// Becomes the service's user if root runs a command that writes the service's files.
///
/// Linux keeps credentials for each thread, so call this before the command starts any.
pub(super) fn assume_service_user(cli: &Cli) -> Result<(), Failure> {
    let (role, dir) = (role(cli), cli.common.dir.as_deref());
    if role != Role::Root
        && geteuid().is_root()
        && let Ok(home) = fs::metadata(SERVICE_HOME)
        && home.uid() != 0
        && leads_through(dir.unwrap_or(Path::new(".")), |it| {
            (it.dev(), it.ino()) == (home.dev(), home.ino())
        })
    {
        let failed = |error: io::Error| {
            Failure::refused(
                format!("cannot run as the user that owns {SERVICE_HOME}: {error}"),
                "run the command as that user, with `sudo -u consortium`",
            )
        };
        change_user(Uid::from_raw(home.uid()), Gid::from_raw(home.gid())).map_err(failed)?;
        if role == Role::Service {
            // Executing a program drops the remaining capability.
            let mut again = process::Command::new(env::current_exe().map_err(failed)?);
            again.args(env::args_os().skip(1)).env("HOME", SERVICE_HOME);
            return Err(failed(again.exec()));
        }
        HAS_CHANGED_USER.store(true, Ordering::Relaxed);
    }
    Ok(())
}

/// Returns whether `path` or one of the directories above it `matches`.
fn leads_through(path: &Path, matches: impl Fn(fs::Metadata) -> bool) -> bool {
    let forms = [path::absolute(path), path.canonicalize()];
    let steps = forms.iter().flatten().flat_map(|it| it.ancestors());
    steps.flat_map(fs::metadata).any(matches)
}

/// Calls `read` with root's right to read, if the command has become the service's user.
///
/// `read` must open only `paths`, which must come from the command line or the environment. It
/// gets no extra right if the service could have replaced one of them with a link.
pub(super) fn reading<T>(
    paths: impl IntoIterator<Item: AsRef<Path>>,
    read: impl FnOnce() -> T,
) -> T {
    if !HAS_CHANGED_USER.load(Ordering::Relaxed) {
        return read();
    }
    let set = |effective| set_capabilities(effective).expect("a thread can use its capabilities");
    let is_services = |it: fs::Metadata| it.uid() == geteuid().as_raw();
    set(CapabilitySet::DAC_READ_SEARCH);
    let mut paths = paths.into_iter();
    if paths.any(|it| leads_through(it.as_ref(), is_services)) {
        set(CapabilitySet::empty());
    }
    let result = read();
    set(CapabilitySet::empty());
    result
}

/// Reads the file in `--genesis`, if that option was given.
pub(super) fn given_genesis(common: &Common) -> Result<Option<Genesis>, DirError> {
    let file = common.genesis.as_deref();
    reading(file, || file.map(member_dir::read_genesis).transpose())
}

/// Copies the file in `--genesis` to the member in `dir` if it has none.
pub(super) fn install_genesis(common: &Common, dir: &Path) -> Result<(), DirError> {
    let file = common.genesis.as_deref();
    reading(file, || member_dir::install_genesis(dir, file))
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

fn change_user(user: Uid, group: Gid) -> io::Result<()> {
    thread::set_keep_capabilities(true)?;
    thread::set_thread_groups(&groups_of(user))?;
    thread::set_thread_res_gid(group, group, group)?;
    thread::set_thread_res_uid(user, user, user)?;
    set_capabilities(CapabilitySet::empty())
}

/// Gives up every capability except the right to read, which is in force if it is in `effective`.
fn set_capabilities(effective: CapabilitySet) -> io::Result<()> {
    // In a container, even root lacks some capabilities.
    let permitted = CapabilitySet::DAC_READ_SEARCH & thread::capabilities(None)?.permitted;
    let sets = CapabilitySets {
        effective: effective & permitted,
        permitted,
        inheritable: CapabilitySet::empty(),
    };
    Ok(thread::set_capabilities(None, sets)?)
}
