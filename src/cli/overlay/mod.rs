//! The verbs of a member's overlay: `event`, `keyring`, `tags`, and its part of `member list`.
//!
//! Source: `docs/operate/overlay.md`. In: members' folders. Out: their files, or what they say.
//! Holds: none of it is ordered by the ledger. Elsewhere: each verb (its file).

mod event;
mod keyring;
pub(super) mod members;
mod tags;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Subcommand;

use self::event::EventVerb;
use self::keyring::KeyringVerb;
use self::tags::TagsArgs;
use super::args::Common;
use super::failure::Failure;
use super::node_access;
use super::target::Cluster;

/// Verbs about what members tell each other beside the ledger.
#[derive(Debug, Subcommand)]
pub(crate) enum OverlayVerb {
    /// Tells every member that something happened, beside the ledger, or shows what was told.
    #[command(
        subcommand,
        after_help = "Example:  consortium event send deploy v2 --dir ledger/alice"
    )]
    Event(EventVerb),
    /// Changes the keys under which a member's datagrams are encrypted, also while it runs.
    #[command(subcommand, after_help = KEYRING_HELP)]
    Keyring(KeyringVerb),
    /// Sets, deletes and prints what a member tells others of itself, also while it runs.
    #[command(after_help = "Example:  consortium tags zone=north --delete rack --dir alice")]
    Tags(TagsArgs),
}

const KEYRING_HELP: &str = "\
If --dir is a `dev` directory, the keyring of every member is changed.

Example of a key rotation. Run each line on every member before you run the next one:
  consortium keyring install - --dir alice <new.key
  consortium keyring use NEW_ID --dir alice
  consortium keyring remove OLD_ID --dir alice";

pub(crate) async fn run(common: &Common, verb: &OverlayVerb) -> Result<ExitCode, Failure> {
    match verb {
        OverlayVerb::Event(verb) => event::run(common, verb).await,
        OverlayVerb::Keyring(verb) => keyring::run(common, verb).await,
        OverlayVerb::Tags(args) => tags::run(common, args),
    }?;
    Ok(ExitCode::SUCCESS)
}

/// The folder of one member, or those of everybody in a folder of `dev`; at least one.
fn folders(common: &Common) -> Result<Vec<PathBuf>, Failure> {
    let dir = common.dir.as_deref().unwrap_or(Path::new("."));
    let folders: Vec<PathBuf> = match Cluster::read(dir)? {
        Some(cluster) => cluster.all().map(|member| member.dir.clone()).collect(),
        None => vec![dir.to_owned()],
    };
    match folders
        .first()
        .is_some_and(|dir| node_access::has_keys(dir))
    {
        true => Ok(folders),
        false => Err(Failure::usage(
            format!("'{}' is not a member's directory", dir.display()),
            "name the directory that contains identity.key with --dir",
        )),
    }
}

/// What others wrote, such that a terminal shows it as text; a dash for nothing.
fn printable(text: &str) -> String {
    match text {
        "" => "-".into(),
        _ => super::records::show::text(text.as_bytes()),
    }
}
