//! The `keyring` commands, which manage the shared keys that encrypt datagrams.
//!
//! They edit the keyring file in the member's directory, so no secret is sent over HTTP. Unless
//! `--force` is given, a change is rejected if it would lock out a peer that the running member
//! knows. See `docs/operate/overlay.md`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use consortium_api::{OverlayMember, OverlayStatus};
use consortium_datadir::NodeError;
use consortium_datadir::keys::{self, keyring_file};
use consortium_engine_client::Api;
use consortium_net::keyring::{Key, KeyId, Keyring, KeyringError};
use consortium_util::text_file;
use serde::Serialize;
use zeroize::Zeroizing;

use crate::commands::overlay::folders;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_member};
use crate::shell::options::Common;
use crate::shell::output::{Output, or_dash, say, table, yes_or_no};
use crate::shell::target::Targets;
use crate::shell::terminal::printable;

/// How long to wait for other members to reload their keyrings and gossip the result.
const REPORTED_WITHIN: Duration = Duration::from_secs(8);
/// How often the member is polled during that wait.
const ASK_EVERY: Duration = Duration::from_millis(200);
/// The limit on a key that is read from standard input.
const INPUT_BYTES_MAX: u64 = 256;

#[derive(Debug, Subcommand)]
pub(crate) enum KeyringCommand {
    /// Print a new random key without installing it.
    #[command(after_help = "Example:  consortium keyring generate >new.key")]
    Generate,
    /// Install a key for decryption. The first key is also used for encryption.
    #[command(after_help = "Example:  consortium keyring install - --dir alice <new.key")]
    Install {
        /// The key, or - to read it from standard input, which hides it from other users.
        key: String,
    },
    /// Encrypt with an installed key, provided that every other member has it.
    #[command(after_help = "Example:  consortium keyring use ID --dir alice")]
    Use(ChangeArgs),
    /// Remove a key, provided that no member encrypts with it.
    #[command(after_help = "Example:  consortium keyring remove ID --dir alice")]
    Remove(ChangeArgs),
    /// List the installed keys, how many members have each, and how often it was used.
    #[command(after_help = "Example:  consortium keyring list --dir alice")]
    List,
}

#[derive(Debug, Args)]
pub(crate) struct ChangeArgs {
    /// The id that `keyring list` shows, or the key itself.
    id: String,
    /// Proceed even if this locks out other members, whose messages then fall back to TCP.
    #[arg(long)]
    force: bool,
}

/// The output of `keyring generate`.
#[derive(Serialize)]
struct Generated<'a> {
    id: String,
    key: &'a str,
}

/// The output of the other `keyring` commands.
#[derive(Serialize)]
struct Listed {
    keys: Vec<Row>,
}

/// One key in the keyring. The member counts are present only if the local member is running and
/// has loaded this key.
#[derive(Serialize)]
struct Row {
    id: String,
    encrypts: bool,
    /// How many members have the key, out of those that have reported their keys.
    members: Option<(usize, usize)>,
    encrypted: Option<u64>,
    decrypted: Option<u64>,
}

pub(super) async fn run(common: &Common, command: &KeyringCommand) -> Result<(), Failure> {
    let keyrings = match command {
        KeyringCommand::Generate => return generate(common),
        KeyringCommand::List => return list(common, status(common).await),
        KeyringCommand::Install { key } => {
            let key = given(key)?;
            changed(common, &|keyring| keyring.with(key.clone()))?
        }
        KeyringCommand::Use(args) => {
            let id: KeyId = args.id.parse().map_err(refusal)?;
            let keyrings = changed(common, &|keyring| keyring.using(id))?;

            let lacks = |keys: &[String]| !keys.contains(&id.to_string());
            let next = "install the key on those members first with `consortium keyring install`, \
                        or add --force";
            let what = format!("key {id} is not installed on");
            check_lockout(common, args, &lacks, &what, next).await?;
            keyrings
        }
        KeyringCommand::Remove(args) => {
            let id: KeyId = args.id.parse().map_err(refusal)?;
            let keyrings = changed(common, &|keyring| keyring.without(id))?;

            let uses = |keys: &[String]| keys.first() == Some(&id.to_string());
            let next = "switch those members to another key first with `consortium keyring use`, \
                        or add --force";
            let what = format!("key {id} is still used for encryption by");
            check_lockout(common, args, &uses, &what, next).await?;
            keyrings
        }
    };

    for (dir, keyring) in &keyrings {
        keyring_file::write(dir, keyring).map_err(NodeError::from)?;
    }

    list(common, None)
}

fn generate(common: &Common) -> Result<(), Failure> {
    let key = Key(keys::entropy().map_err(Failure::no_randomness)?.into());
    let generated = Generated {
        id: key.id().to_string(),
        key: &key.reveal(),
    };
    Output::new(common).document(&generated, |generated| generated.key.into())
}

/// Parses the key in `text`, or reads it from standard input if `text` is `-`.
fn given(text: &str) -> Result<Key, Failure> {
    if text != "-" {
        return text.parse().map_err(refusal);
    }

    let text = text_file::read_from(std::io::stdin(), INPUT_BYTES_MAX).map(Zeroizing::new);
    let text = text.map_err(|_| refusal(KeyringError::NoKey))?;

    text.trim().parse().map_err(refusal)
}

/// Returns what each member's keyring would be after applying the function `change`. Nothing is
/// written yet, so all keyrings stay unchanged if the change is rejected for one keyring.
fn changed(
    common: &Common,
    change: &dyn Fn(&Keyring) -> Result<Keyring, KeyringError>,
) -> Result<Vec<(PathBuf, Keyring)>, Failure> {
    let change_in = |dir: PathBuf| {
        let keyring = keyring_file::read(&dir).map_err(NodeError::from)?;
        Ok((dir, change(&keyring).map_err(refusal)?))
    };
    folders(common)?.into_iter().map(change_in).collect()
}

/// Checks that every other member can still exchange encrypted datagrams after a keyring change.
/// The `is_locked_out` callback takes a member's key ids, and returns true if that member could
/// not. This function waits briefly for the members to report their keys. If some members would
/// still be locked out, it fails with the message `what` followed by their names.
async fn check_lockout(
    common: &Common,
    args: &ChangeArgs,
    is_locked_out: &dyn Fn(&[String]) -> bool,
    what: &str,
    next: &str,
) -> Result<(), Failure> {
    if args.force {
        return Ok(());
    }

    let start = Instant::now();
    loop {
        let Some(status) = status(common).await else {
            say(
                "warning: this member does not respond to status requests, so the other members' \
                 keys were not checked",
            );
            break;
        };

        let others = status
            .members
            .iter()
            .filter(|member| member.id != status.member);
        let is_affected =
            |member: &&OverlayMember| member.keys.as_deref().is_some_and(is_locked_out);
        let names: Vec<&str> = others
            .filter(is_affected)
            .map(|member| &member.name[..])
            .collect();
        if names.is_empty() {
            break;
        }

        if start.elapsed().as_secs_f64() >= common.timeout.min(REPORTED_WITHIN.as_secs_f64()) {
            let what = printable(&format!("{what} {}", names.join(", ")));
            return Err(Failure::refused(ErrorName::KeyringUnsafe, what, next));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }

    Ok(())
}

/// Fetches the overlay status from the first member that responds.
async fn status(common: &Common) -> Option<OverlayStatus> {
    let ask = async |api: Api, limit: Duration| api.overlay(limit).await;
    Targets::find(common).ok()?.first(ask).await.ok()
}

fn list(common: &Common, status: Option<OverlayStatus>) -> Result<(), Failure> {
    let keyring = keyring_file::read(&folders(common)?[0]).map_err(NodeError::from)?;

    let row = |(place, id): (usize, KeyId)| {
        let id = id.to_string();
        let mut counted = status.iter().flat_map(|status| &status.keys);
        let counted = counted.find(|key| key.id == id);
        let members = status.iter().flat_map(|status| &status.members);
        let reported: Vec<_> = members.filter_map(|member| member.keys.as_ref()).collect();
        let holders = reported.iter().filter(|keys| keys.contains(&id)).count();

        Row {
            encrypts: place == 0,
            members: (!reported.is_empty()).then_some((holders, reported.len())),
            encrypted: counted.map(|key| key.encrypted),
            decrypted: counted.map(|key| key.decrypted),
            id,
        }
    };

    let keys = keyring.ids().into_iter().enumerate().map(row).collect();
    Output::new(common).document(&Listed { keys }, shown)
}

fn shown(listed: &Listed) -> String {
    if listed.keys.is_empty() {
        return "no keyring is installed, so datagrams are encrypted only with each connection's \
                secret"
            .into();
    }

    let cells = |row: &Row| {
        vec![
            row.id.clone(),
            yes_or_no(row.encrypts),
            or_dash(row.members.map(|(some, all)| format!("{some} of {all}"))),
            or_dash(row.encrypted),
            or_dash(row.decrypted),
        ]
    };

    let heads = ["id", "encrypts", "members", "encrypted", "decrypted"];
    table(&heads, &listed.keys.iter().map(cells).collect::<Vec<_>>())
}

fn refusal(error: KeyringError) -> Failure {
    match error {
        KeyringError::NoKey | KeyringError::Empty => Failure::usage(
            ErrorName::InvalidGossipKey,
            error,
            next![
                "`consortium keyring generate` creates a key, and ",
                on_member("keyring list"),
                " shows the ids of the installed ones"
            ],
        ),
        KeyringError::Full => Failure::refused(
            ErrorName::KeyringFull,
            error,
            next!["remove an old key with ", on_member("keyring remove ID")],
        ),
        KeyringError::Absent { .. } => Failure::refused(
            ErrorName::GossipKeyNotInstalled,
            error,
            next!["list the installed keys with ", on_member("keyring list")],
        ),
        KeyringError::InUse { .. } => Failure::refused(
            ErrorName::GossipKeyInUse,
            error,
            next![
                "switch to another key first with ",
                on_member("keyring use ID")
            ],
        ),
    }
}
