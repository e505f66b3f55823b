//! `member identity`, which replaces the identity key of a running member.
//!
//! The member keeps its directory, and so its settings, certificate, tokens and data. The files of
//! `keys::succession` record the progress, so a repeated command continues an unfinished
//! replacement instead of starting another.

use std::path::Path;
use std::time::Duration;

use consortium_datadir::config::{CONFIG_FILE, Settings};
use consortium_datadir::keys::{self, IDENTITY_FILE, KeyError, succession};
use consortium_datadir::{Config, member_dir};
use consortium_util::fs::replace_file;

use super::effect::{entry, has_vote, is_in_service, obstacle, until, until_listed};
use super::join::is_running;
use super::submit_operation::{OperationResult, submit};
use super::{membership, own_folder};
use crate::api::{MemberEntry, Membership};
use crate::cli::agreements::prospects::withdraw_orphans;
use crate::cli::args::Common;
use crate::cli::confidential::handover;
use crate::cli::failure::Failure;
use crate::cli::next_step::{next, on_ledger, on_member};
use crate::cli::output::say;
use crate::cli::signing::identity;
use crate::cli::target::{QUICK, Targets};
use crate::committee::{Height, KeyProof, MemberId, ViewId};
use crate::crypto::{Digest, SecretKey};
use crate::membership::register::{Deed, Operation};

/// How long the member may take to load the new key, which may involve a key management service.
const ACCEPT_MAX: Duration = Duration::from_secs(15);

pub(super) async fn run(common: &Common, address: &str) -> Result<(), Failure> {
    if !address.is_empty() {
        let what = "without NEW_DIR, the member keeps its address";
        return Err(Failure::usage(
            what,
            "omit --address, and move with `consortium member address`",
        ));
    }

    let dir = &own_folder(common)?;
    // The member may switch at any moment, so look for its previous key last.
    let current = identity(dir)?;
    let next = succession::next(dir)?;
    if !is_running(dir).await {
        return Err(Failure::refused(
            "this member is not running, so it could not take over its seat with a new key",
            next![
                "start its service or run ",
                on_member("start"),
                ", and repeat this command"
            ],
        ));
    }

    let previous = succession::previous(dir)?;
    if previous.is_some() || next.is_some() {
        say("note: finishing an earlier replacement. For another key, repeat this command");
    }
    let (old, new, height) = match previous {
        Some(old) => (old, next.map_or_else(|| identity(dir), Ok)?, None),
        None => {
            let (new, height) = announce(&Targets::find(common)?, dir, next).await?;
            (current, new, Some(height))
        }
    };

    let id = MemberId::of(&new.public());
    let limit = Targets::find(common)?.limit;
    if !until(limit, async || serves_as(common, dir, id).await).await {
        let result = OperationResult::accepted("identity", height.unwrap_or_default());
        let step = "the member switches to its new key when the next view (epoch) starts. Keep it \
                    running, start any member that is down, and repeat this command";
        return result.remaining(step).print(common);
    }

    let targets = &Targets::find(common)?;
    let list = membership(targets, false).await?;
    let result = OperationResult::accepted("identity", height.unwrap_or(list.height));
    renew_inherited_key(targets, dir, id).await?;
    withdraw_orphans(targets, &new, &old.public()).await?;
    let steps = handover::finish(targets, &new, &old.public(), Some(&new)).await?;
    let result = steps
        .iter()
        .fold(result, |result, step| result.remaining(step.as_str()));

    let retired = succession::retire(dir, &MemberId::of(&old.public()))?;
    say(format!(
        "note: this member now runs as {id}. Back up {}, because the key in your earlier backups \
         no longer works. The old key is in {}. If it was stolen, review the clients and their \
         scopes with `consortium client list`",
        dir.join(IDENTITY_FILE).display(),
        retired.display()
    ));
    say(crate::cli::submit_retry::REPLACED_KEY_WARNING);
    result.print(common)
}

/// Hands a new key to the member, and then puts it on the ledger. `next` is the key of an earlier
/// attempt. Returns the key, and a height at which the ledger has it.
async fn announce(
    targets: &Targets,
    dir: &Path,
    next: Option<SecretKey>,
) -> Result<(SecretKey, Height), Failure> {
    let list = membership(targets, false).await?;
    if let Some(next) = next
        && entry(&list, MemberId::of(&next.public())).is_some()
    {
        return Ok((next, list.height));
    }

    check(targets, &list, keys::member(dir)?).await?;
    keep_name(dir)?;

    let new = succession::offer(dir)?;
    if !until(ACCEPT_MAX, async || !succession::is_offered(dir)).await {
        succession::withdraw(dir)?;
        return Err(Failure::refused(
            "nothing was changed, because the running member did not load the new key",
            "run this command as the member's user, and look for the reason in its log output. If \
             it still runs an earlier release, restart it with this one",
        ));
    }

    let old = identity(dir)?;
    handover::prepare(targets, &old, &old, &new).await?;

    // The new identity inherits the consensus key, so it can vote even if it misses the request for
    // a fresh one. A member outside the committee may have none, and creates one when it is drawn.
    let consensus = match keys::consensus(dir) {
        Err(KeyError::Missing { .. }) => {
            SecretKey::from_seed(keys::entropy().map_err(Failure::no_randomness)?)
        }
        held => held?.secret,
    };

    let rules = targets.rules().await?;
    let proof = KeyProof::make(rules.chain(), ViewId(0), &Digest::ZERO, &new, &consensus);
    let result = submit(
        targets,
        &[dir.into()],
        &Operation::Identity(new.public(), proof),
    )
    .await?;
    Ok((new, result.height))
}

/// Checks that the identity of the member `me` can be replaced now, and returns its entry.
pub(super) async fn check<'a>(
    targets: &Targets,
    list: &'a Membership,
    me: MemberId,
) -> Result<&'a MemberEntry, Failure> {
    let own = entry(list, me)
        .filter(|member| has_vote(member))
        .ok_or_else(|| {
            Failure::refused(
                format!("nothing was changed, because {me} is not a member of the ledger"),
                next!["see what became of it with ", on_ledger("member log")],
            )
        })?;

    match obstacle(targets, None).await {
        None => Ok(own),
        Some(why) => Err(Failure::refused(
            format!("nothing was changed, because {why}"),
            next![
                "first start the members that ",
                on_ledger("status"),
                " shows as unreachable"
            ],
        )),
    }
}

/// Saves a founder's name in its settings, because the genesis file does not list the new key.
fn keep_name(dir: &Path) -> Result<(), Failure> {
    let name = member_dir::identify(dir)?.name;
    if Config::load(dir)?.name == name {
        return Ok(());
    }

    let path = dir.join(CONFIG_FILE);
    let text = Settings::text_with(dir, &[("name", &name)])?;
    replace_file(&path, text.as_bytes()).map_err(|error| Failure::file(&path, &error))
}

/// Returns whether the member in `dir` runs as `id`, and does its part.
async fn serves_as(common: &Common, dir: &Path, id: MemberId) -> bool {
    let own = Common {
        api: Vec::new(),
        credentials: None,
        token_file: None,
        ca: None,
        dir: Some(dir.into()),
        ..common.clone()
    };

    // The member renews the operator's token when it restarts, so connect again each time.
    let Ok(targets) = Targets::find(if common.lists_members() { &own } else { common }) else {
        return false;
    };

    let health = targets.first(async |api, _| api.health(QUICK).await).await;
    health.is_ok_and(|health| health.member == id && health.ready)
        && membership(&targets, false)
            .await
            .is_ok_and(|list| is_in_service(&list, id))
}

/// Replaces the consensus key if the new identity still votes with that of the old one, because a
/// thief of the identity key probably has this key too.
async fn renew_inherited_key(targets: &Targets, dir: &Path, id: MemberId) -> Result<(), Failure> {
    let list = membership(targets, true).await?;
    let key_of = |list: &Membership| entry(list, id).filter(|member| member.seated)?.consensus;
    let Some(key) = key_of(&list) else {
        return Ok(());
    };

    let announced = Deed::Key(key).to_string();
    if !list.history.iter().any(|record| record.what == announced) {
        return Ok(());
    }

    if !list.changed {
        let renewed = submit(targets, &[dir.into()], &Operation::Renew).await;
        renewed.inspect_err(|_| {
            say("note: the identity was replaced, and only `consortium key rotate` remains");
        })?;
    }
    if !until_listed(targets, |list| key_of(list) != Some(key)).await {
        say("note: this member gets a new consensus key when the next view (epoch) starts");
    }
    Ok(())
}
