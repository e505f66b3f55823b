//! The `rejoin` command, which brings back a member that lost its data or its consensus key.
//!
//! A member that has forgotten its votes must not use the same consensus key again, because it
//! could contradict them. The command therefore creates a new key and asks the ledger to use it in
//! the next committee. See `docs/operate/recover.md`.
//!
//! Invariants:
//! - Data is moved aside only after the ledger has shown that it can continue without the old key.
//! - If the command is interrupted, running it again continues where it stopped.

use std::path::Path;

use clap::Args;

use super::{PinOption, membership, own_folder, submit_operation};
use crate::api::{Condition, Order, ViewStatus};
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::next_step::{next, on_ledger};
use crate::cli::output::say;
use crate::cli::start::{self, StartArgs};
use crate::cli::status::representative;
use crate::cli::target::Targets;
use crate::cli::{keys, on_runtime};
use crate::committee::MemberId;
use crate::crypto::{Digest, PublicKey};
use crate::membership::register::Operation;
use crate::node::keys::identity;
use crate::node::member_dir::{self, LockedData};
use crate::node::shell_quoting::word;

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
    // Keep the data locked until the key is replaced, so that the member cannot start in between.
    let _data = if args.replace_data {
        replace(&targets, &folder, rules.chain(), args.replace_key).await?
    } else {
        None
    };
    let key = member_dir::fresh_admission(&folder, rules.chain(), args.replace_key)?;
    restore_settings(&targets, &folder).await?;
    args.root.save(&folder)?;
    let next = format!(
        "note: from now on, start this member with `consortium start --dir {}`",
        word(&folder)
    );
    // An observer or a former member cannot rejoin the committee. With `--start`, we simply start
    // the member. Without `--start`, we send the rejoin request anyway, so that the user sees why
    // the ledger rejects it.
    match reason_for_no_request(&targets, &folder, &key.key).await? {
        Some((why, is_done)) if is_done || args.start => {
            say(format!("note: no request was needed, because {why}"));
        }
        Some(_) | None => {
            submit_operation(common, &targets, &[folder], &Operation::Rejoin(key)).await?;
        }
    }
    say(next);
    Ok(())
}

/// Checks that the member in `folder` will listen at the address that the ledger lists for it. If
/// `member.toml` was lost with the disk, this writes a new one. An existing file is never changed,
/// because a different port may be intended, for example behind NAT.
async fn restore_settings(targets: &Targets, folder: &Path) -> Result<(), Failure> {
    let me = MemberId::of(&identity(folder)?.public());
    let found = membership(targets, false).await?;
    let Some(entry) = found.members.iter().find(|member| member.id == me) else {
        return Ok(());
    };
    let listed = entry.addresses.first().map_or("", String::as_str);
    if !member_dir::has_settings(folder) {
        member_dir::write_settings(folder, &keys::new_settings(folder, &entry.name, listed)?)?;
        member_dir::prepare_to_join(folder, None)?;
        let known = member_dir::identify(folder)?;
        say(format!(
            "created {}/member.toml: this member listens for members at {} and for clients at {}; \
             all other settings have their defaults",
            folder.display(),
            known.p2p,
            known.api
        ));
    }
    let listens = member_dir::p2p_address(folder)?;
    if listens.rsplit(':').next() != listed.rsplit(':').next() {
        say(format!(
            "note: the ledger lists this member at {listed:?}, but listen_p2p is {listens}; unless \
             that port is forwarded, change listen_p2p in member.toml or run `consortium member \
             address HOST:PORT --dir {}`",
            word(folder)
        ));
    }
    Ok(())
}

/// Returns `None` if the member must send a rejoin request for its consensus key `key`. Otherwise
/// returns the reason why no request is needed, and a flag that is true if an earlier request has
/// already succeeded.
async fn reason_for_no_request(
    targets: &Targets,
    folder: &Path,
    key: &PublicKey,
) -> Result<Option<(&'static str, bool)>, Failure> {
    let me = MemberId::of(&identity(folder)?.public());
    let found = membership(targets, false).await?;
    let entry = found.members.iter().find(|member| member.id == me);
    Ok(match entry {
        None => Some(("this member is an observer", false)),
        Some(entry) if entry.consensus.as_ref() == Some(key) => {
            Some(("the ledger already has this member's new key", true))
        }
        Some(entry) if matches!(&*entry.status, "leaving" | "excluded") => {
            Some(("this member has left or was removed", false))
        }
        Some(_) => None,
    })
}

/// Moves the member's data in `folder` aside and returns the lock on the data directory. An earlier
/// `rejoin` may already have begun to download new data for the current consensus key. Such data
/// stays in place unless the `moves_all` flag is set.
async fn replace(
    targets: &Targets,
    folder: &Path,
    chain: &Digest,
    moves_all: bool,
) -> Result<Option<LockedData>, Failure> {
    let data = LockedData::lock(folder)?;
    member_dir::check_ledger(folder, chain)?;
    if data.belongs_to_unused_key(folder)? && !moves_all {
        say(
            "note: data/ was kept, because an earlier attempt to rejoin created it with the new \
             key. To move it aside and start again, add --replace-key",
        );
        return Ok(None);
    }
    if data.exists() {
        let statuses = targets.every(async |api, limit| api.status(limit).await);
        let statuses = targets.responses(statuses.await)?;
        // Ask several members whether the ledger can commit, because a single one may be
        // partitioned.
        let status = representative(statuses.iter()).expect(
            "at least one member must have responded to the \
            status request",
        );
        member_dir::check_ledger(folder, &status.member.chain)?;
        let me = MemberId::of(&identity(folder)?.public());
        check_quorum_remains(&status.order, &status.views, me)?;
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
    let (others, quorum) = (others.count() as u64, order.quorum);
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
