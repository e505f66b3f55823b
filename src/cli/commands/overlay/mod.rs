//! The commands that use the overlay (the gossip layer between members): `event`, `keyring` and
//! `tags`.
//!
//! None of them creates a transaction. See `docs/operate/overlay.md`.

mod event;
mod keyring;
mod tags;

use std::path::PathBuf;

use clap::Subcommand;
use consortium_admin::Cluster;
use consortium_datadir::member_dir;

use self::event::EventCommand;
use self::keyring::KeyringCommand;
use self::tags::TagsArgs;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;

#[derive(Debug, Subcommand)]
pub(crate) enum OverlayCommand {
    /// Broadcast an event to all members outside the ledger, or list received events.
    #[command(
        subcommand,
        after_help = "Example:  consortium event send deploy v2 --dir ledger/alice"
    )]
    Event(EventCommand),
    /// Manage the shared keys that encrypt datagrams between members.
    #[command(subcommand, after_help = KEYRING_HELP)]
    Keyring(KeyringCommand),
    /// Set, delete or print the tags that a member advertises.
    #[command(after_help = "Example:  consortium tags zone=north --delete rack --dir alice")]
    Tags(TagsArgs),
}

impl OverlayCommand {
    pub(crate) fn lists_events(&self) -> bool {
        matches!(self, Self::Event(EventCommand::List { .. }))
    }
}

const KEYRING_HELP: &str = "\
If --dir is a `dev` directory, the keyring of every member is changed.

Example of a key rotation. Run each line on every member before you run the next one:
  consortium keyring install - --dir alice <new.key
  consortium keyring use NEW_ID --dir alice
  consortium keyring remove OLD_ID --dir alice";

pub(crate) async fn run(common: &Common, command: &OverlayCommand) -> Result<(), Failure> {
    match command {
        OverlayCommand::Event(command) => event::run(common, command).await,
        OverlayCommand::Keyring(command) => keyring::run(common, command).await,
        OverlayCommand::Tags(args) => tags::run(common, args),
    }
}

/// Returns the member directory in `--dir`, or all of them in a `dev` ledger. The list is never
/// empty.
fn folders(common: &Common) -> Result<Vec<PathBuf>, Failure> {
    let dir = common.dir_or_current();
    let folders: Vec<PathBuf> = match Cluster::read(dir)? {
        Some(cluster) => cluster.all().map(|member| member.dir.clone()).collect(),
        None => vec![dir.to_owned()],
    };

    if folders.first().is_some_and(|dir| member_dir::has_keys(dir)) {
        Ok(folders)
    } else {
        Err(Failure::usage(
            ErrorName::NotAMemberDir,
            format!("'{}' is not a member's directory", dir.display()),
            "name the directory that contains identity.key with --dir",
        ))
    }
}
