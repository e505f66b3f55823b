//! The `rejoin` command, which brings back a member that lost its data or its consensus key.
//!
//! A member that has forgotten its votes must not use the same consensus key again, because it
//! could contradict them. The command therefore creates a new key and asks the ledger to use it in
//! the next committee. See `docs/operate/recover.md`.
//!
//! Invariants:
//! - A usable key or data is discarded only if the ledger can continue without it. Enforced by
//!   `check_quorum_remains`.
//! - If the command is interrupted, running it again continues where it stopped. Tested by
//!   `a_second_run_succeeds_if_the_request_of_the_first_executes_meanwhile`.

use std::path::Path;

use clap::Args;
use consortium_datadir::Config;
use consortium_datadir::config::{CONFIG_FILE, Settings};
use consortium_datadir::keys::{member, succession};
use consortium_datadir::member_dir::{self, LockedData};

use super::effect::{address_of, entry, has_vote, remember};
use super::join::start_step;
use super::relocation::note_listener;
use super::submit_operation::{OperationResult, submit};
use super::{PinOption, membership, own_folder};
use crate::api::{Condition, MemberEntry, Membership, Order, Status, ViewStatus};
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::next_step::{next, on_ledger};
use crate::cli::output::say;
use crate::cli::start::{self, StartArgs};
use crate::cli::status::representative;
use crate::cli::target::Targets;
use crate::cli::{keys, on_runtime};
use crate::committee::MemberId;
use crate::membership::register::Operation;

#[derive(Debug, Args)]
pub(crate) struct RejoinArgs {
    /// Replace the consensus key even though its data exists, for example an older copy of data/.
    #[arg(long)]
    pub(crate) replace_key: bool,
    /// Move a damaged data/ aside to data.replaced-N, and replace the consensus key.
    #[arg(long)]
    pub(crate) replace_data: bool,
    /// Start the member once the ledger has accepted the request.
    #[arg(long)]
    pub(crate) start: bool,
    #[command(flatten)]
    pub(crate) root: PinOption,
}

/// Replaces the consensus key if necessary, and asks the ledger to use the new key in the next
/// committee. With `--start`, it then runs the member.
pub(crate) fn run(common: &Common, args: &RejoinArgs) -> Result<(), Failure> {
    on_runtime(ask(common, args))?;
    if !args.start {
        return Ok(());
    }

    // Any `--pin` option has already been saved in member.toml.
    let start = StartArgs {
        pin: None,
        until_input_ends: false,
    };
    start::run(common, &start)
}

async fn ask(common: &Common, args: &RejoinArgs) -> Result<(), Failure> {
    let folder = own_folder(common)?;
    member_dir::check_dir(&folder)?;
    let targets = if common.lists_members() {
        Targets::find(common)?
    } else {
        Targets::siblings(common, &folder)?
    };

    let rules = targets.rules().await?;
    let list = membership(&targets, false).await?;
    crate::cli::packaged::install_genesis(common, &folder)?;
    member_dir::check_ledger(&folder, rules.chain())?;

    let own = own_entry(&folder, &list)?;
    let me = member(&folder)?;
    let status = ledger_status(&targets).await?;
    if !member_dir::has_started(&folder) {
        check_others_can_decide(&status, me)?;
    } else if args.replace_key && !args.replace_data {
        check_quorum_remains(&status.order, &status.views, me)?;
    }

    // Keep the data locked until the key is replaced, so that the member cannot start in between.
    let _data = if args.replace_data {
        replace(&status, &folder, args.replace_key)?
    } else {
        None
    };
    let key = member_dir::fresh_admission(&folder, rules.chain(), args.replace_key)?;

    remember(&targets, &folder, &list).await?;
    if let Some(own) = own {
        restore_settings(&targets, &folder, own).await?;
    }
    args.root.save(&folder)?;

    let operation = Operation::Rejoin(key);
    let result = match own {
        Some(own) if own.consensus != Some(key.key) => {
            match submit(&targets, std::slice::from_ref(&folder), &operation).await {
                Ok(result) => result,
                // The request of an interrupted run may have executed since `list` was read.
                Err(failure) => {
                    let now = membership(&targets, false).await.ok();
                    let has_key = |member: &MemberEntry| member.consensus == Some(key.key);
                    let now = now.filter(|list| entry(list, me).is_some_and(has_key));
                    OperationResult::in_effect(operation.name(), now.ok_or(failure)?.height)
                }
            }
        }
        Some(_) => OperationResult::in_effect(operation.name(), list.height),
        None => {
            say("note: no request was needed, because this member is an observer. Start it again");
            return Ok(());
        }
    };

    let step = if args.start {
        "keep this member running. It gets its seat when it has caught up".into()
    } else {
        start_step(&folder)
    };
    result.remaining(step).print(common)
}

/// Returns the entry of the member in `folder`, or `None` for an observer. Completes the switch to
/// a new identity key if the member failed in the middle of it.
fn own_entry<'a>(folder: &Path, list: &'a Membership) -> Result<Option<&'a MemberEntry>, Failure> {
    let next = succession::next(folder)?.map(|key| MemberId::of(&key.public()));
    if next.is_some_and(|id| entry(list, id).is_some()) && entry(list, member(folder)?).is_none() {
        let _stopped = LockedData::lock(folder)?;
        succession::switch(folder)?;
    }

    let me = member(folder)?;
    let own = entry(list, me).filter(|member| has_vote(member));
    if own.is_some() || Config::load(folder)?.observer {
        return Ok(own);
    }

    Err(Failure::refused(
        format!("nothing was changed, because {me} is not a member of the ledger"),
        "if the member has replaced its identity key, restore the newer identity.key. If it has \
         left or was removed, apply again with `consortium member join`",
    ))
}

/// Writes a new `member.toml` if it was lost with the disk. An existing file is never changed.
async fn restore_settings(
    targets: &Targets,
    folder: &Path,
    own: &MemberEntry,
) -> Result<(), Failure> {
    if member_dir::has_settings(folder) {
        return note_listener(folder, address_of(own));
    }

    let mut settings = Settings::from(keys::new_settings(folder, &own.name, address_of(own))?);
    let mut clients = "clients";
    if let Some(port) = published_port(targets, own).await {
        settings.config.listen_api = (settings.config.listen_p2p.ip(), port).into();
        settings.api_ledger_keys = true;
        clients = "the ledger's keys (api_ledger_keys)";
    }
    keys::write_new(&folder.join(CONFIG_FILE), settings.to_toml().as_bytes())?;

    say(format!(
        "created {}/member.toml: this member listens for members at {} and for {clients} at {}; \
         all other settings have their defaults",
        folder.display(),
        settings.config.listen_p2p,
        settings.config.listen_api
    ));
    note_listener(folder, address_of(own))
}

/// Returns the port on which the member served the ledger's keys before it lost its settings.
/// Another host or a privileged port indicates a proxy, whose set-up cannot be guessed.
async fn published_port(targets: &Targets, own: &MemberEntry) -> Option<u16> {
    let members = super::scopes::directory(targets).await.ok()??.members;
    let url = members
        .into_iter()
        .find(|member| member.identity == own.identity)?
        .url?;

    let (host, _) = address_of(own).rsplit_once(':')?;
    let port = url.strip_prefix(&format!("https://{host}:"))?;
    port.parse().ok().filter(|port| *port > 1023)
}

/// Asks several members whether the ledger can commit, because a single one may be partitioned.
async fn ledger_status(targets: &Targets) -> Result<Status, Failure> {
    let statuses = targets.every(async |api, limit| api.status(limit).await);
    let statuses = targets.responses(statuses.await)?;
    Ok(representative(statuses.iter())
        .expect("a member must have responded")
        .clone())
}

/// Returns how many other seats must vote for the ledger to continue without `me`. Replacing a
/// leader needs all but f seats, which can be more than a quorum.
fn seats_needed(order: &Order, views: &ViewStatus, me: MemberId) -> u64 {
    let for_new_leader = (views.committee.len() as u64).saturating_sub(order.faults_tolerated);
    if order.leader == Some(me) {
        for_new_leader.max(order.quorum)
    } else {
        order.quorum
    }
}

/// Fails if the committee is too small to readmit the member `me`, which has lost its data.
fn check_others_can_decide(status: &Status, me: MemberId) -> Result<(), Failure> {
    let others = status
        .views
        .committee
        .iter()
        .filter(|seat| seat.id != me)
        .count() as u64;
    let needed = seats_needed(&status.order, &status.views, me);
    if others >= needed {
        return Ok(());
    }

    Err(Failure::refused(
        format!(
            "the ledger cannot continue without this member's lost data, because {needed} members \
             would have to readmit it, and the rest of the committee has only {others}"
        ),
        "create a successor ledger from a partner's data with `consortium restore`",
    ))
}

/// Moves the member's data in `folder` aside and returns the lock on the data directory. An earlier
/// `rejoin` may already have begun to download new data for the current consensus key. Such data
/// stays in place unless the `moves_all` flag is set.
fn replace(status: &Status, folder: &Path, moves_all: bool) -> Result<Option<LockedData>, Failure> {
    let data = LockedData::lock(folder)?;
    if data.belongs_to_unused_key(folder)? && !moves_all {
        say(
            "note: data/ was kept, because an earlier attempt to rejoin created it with the new \
             key. To move it aside and start again, add --replace-key",
        );
        return Ok(None);
    }

    if data.exists() {
        check_quorum_remains(&status.order, &status.views, member(folder)?)?;
    }
    if let Some(place) = data.set_aside()? {
        say(format!(
            "note: the old data was moved to {}. Delete it when you no longer need it",
            place.display()
        ));
    }
    Ok(Some(data))
}

/// Fails if the ledger cannot commit a rejoin request now, or would lose its quorum once the
/// rejoining member (`me`) discards its consensus key.
fn check_quorum_remains(order: &Order, views: &ViewStatus, me: MemberId) -> Result<(), Failure> {
    if views.condition != Condition::Live {
        let reason = views.reason.as_deref().unwrap_or("no quorum");
        return Err(Failure::refused(
            format!(
                "nothing was changed, because the ledger cannot commit transactions at the moment: \
                 {reason}"
            ),
            next![
                "first start the members that ",
                on_ledger("status"),
                " shows as unreachable"
            ],
        ));
    }

    let seats = &views.committee;
    let others = seats.iter().filter(|seat| seat.id != me && !seat.lost);
    let others = others.count() as u64;
    let quorum = seats_needed(order, views, me);
    if seats.iter().any(|seat| seat.id == me) && others < quorum {
        return Err(Failure::refused(
            format!(
                "nothing was changed, because the ledger would stop permanently without this \
                 member's key: only {others} other seats of view {} have a key, and {quorum} are \
                 needed (a seat is a place on the voting committee)",
                order.view
            ),
            next![
                "wait until ",
                on_ledger("status"),
                " shows a new view (epoch) in which the other committee members have consensus \
                 keys"
            ],
        ));
    }

    Ok(())
}

#[cfg(test)]
mod tests;
