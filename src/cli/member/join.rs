//! `member invite` and `member join`, with which a company becomes a member.
//!
//! `member join` looks at how far the member has come, and takes the next step. It also saves the
//! current members each time, so it helps a member whose partners all moved while it was down.

use std::path::{Path, PathBuf};

use clap::Args;
use consortium_datadir::shell_quoting::word;
use consortium_datadir::{Config, member_dir};

use super::effect::{
    address_of, entry, has_vote, is_in_service, remember, unless_overtaken, until, until_listed,
};
use super::relocation::{checked, note_listener};
use super::submit_operation::{OperationResult, propose, submit};
use super::{PinOption, folders, membership, own_folder};
use crate::api::Membership;
use crate::blocks::Clients;
use crate::cli::address::reachable_from;
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::output::say;
use crate::cli::target::{QUICK, Targets};
use crate::cli::{keys, packaged, signing, upgrade};
use crate::committee::MemberId;
use crate::crypto::PublicKey;
use crate::membership::register::{Act, Invitation, Motion, Operation, Request};
use crate::storage::Store;

#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// The member's name [default: from member.toml, or the name of its directory].
    #[arg(long)]
    name: Option<String>,
    /// HOST:PORT at which other members reach it [default: as given to `key generate`].
    #[arg(long)]
    address: Option<String>,
    /// Descriptive tags, separated by commas.
    #[arg(long, value_delimiter = ',')]
    #[arg(value_parser = crate::cli::lists::item::<String>)]
    tags: Vec<String>,
    #[command(flatten)]
    root: PinOption,
}

pub(super) async fn run(common: &Common, args: &JoinArgs) -> Result<(), Failure> {
    let dir = &own_folder(common)?;
    let name = match &args.name {
        Some(name) => name.clone(),
        None => member_dir::member_name(dir)?,
    };

    if !member_dir::has_keys(dir) {
        check_before_creating(common, args)?;
        let address = args.address.as_deref().unwrap_or_default();
        let api_port = common
            .is_packaged
            .then(|| Config::default().listen_api.port());
        keys::generate_serving(dir, &name, address, api_port)?;
        packaged::install_genesis(common, dir)?;
    }

    let key = signing::identity(dir)?.public();
    let me = MemberId::of(&key);
    let installed = member_dir::read_genesis(&member_dir::genesis_file(dir)?).ok();
    let genesis = packaged::given_genesis(common)?.or(installed);
    let is_closed = genesis.is_some_and(|genesis| genesis.parameters.clients != Clients::Open);
    let is_stranger = is_closed && !member_dir::has_started(dir);
    let advise = |failure| advise_invitation(failure, is_stranger, &key, &name);

    let targets = &Targets::find(common).map_err(advise)?;
    let list = membership(targets, false).await.map_err(advise)?;
    if member_dir::genesis_file(dir)?.exists() {
        member_dir::check_ledger(dir, targets.rules().await?.chain())?;
    }

    args.root.save(dir)?;
    remember(targets, dir, &list).await?;

    let result = match entry(&list, me).filter(|member| has_vote(member)) {
        Some(_) if member_dir::is_from_backup(dir) => {
            return Err(Failure::refused(
                "this identity is already a member, but its data and its consensus key are missing",
                format!("run `consortium rejoin --dir {} --api URL`", word(dir)),
            ));
        }
        Some(own) => {
            check_unchanged(args, address_of(own))?;
            packaged::install_genesis(common, dir)?;
            OperationResult::in_effect("join", list.height)
        }
        None => {
            packaged::install_genesis(common, dir)?;
            member_dir::prepare_to_join(dir, None)?;
            ask(targets, dir, &list, args, &name).await?
        }
    };

    // A member is usually started only after it has joined.
    let is_running = entry(&list, me).is_some_and(has_vote) && is_running(dir).await;
    finish(targets, dir, me, is_running, result)
        .await?
        .print(common)
}

/// Returns whether the member in `dir` runs. It waits briefly for a service that was just started.
pub(super) async fn is_running(dir: &Path) -> bool {
    let is_owned =
        async || Config::load(dir).is_ok_and(|config| Store::is_owned(&dir.join(config.data)));
    until(QUICK, is_owned).await
}

/// Rejects the options from which unusable settings would be created.
fn check_before_creating(common: &Common, args: &JoinArgs) -> Result<(), Failure> {
    if !common.lists_members() {
        let what = "a new member must send its request to a current member";
        return Err(Failure::usage(what, "add --api URL"));
    }

    let genesis = packaged::given_genesis(common)?;
    let founders = genesis.iter().flat_map(|genesis| &genesis.founders);
    let others: Vec<&str> = founders.map(|founder| founder.address.as_str()).collect();
    if args.address.is_none() && reachable_from("localhost:7100", &others).is_err() {
        let what = "the other members need the address of this machine";
        return Err(Failure::usage(what, "add --address HOST:PORT"));
    }
    Ok(())
}

fn check_unchanged(args: &JoinArgs, listed: &str) -> Result<(), Failure> {
    match args.address.as_deref().filter(|given| *given != listed) {
        None => Ok(()),
        Some(given) => Err(Failure::refused(
            format!("this member has already joined with the address {listed:?}"),
            format!("change it with `consortium member address {given}`"),
        )),
    }
}

async fn ask(
    targets: &Targets,
    dir: &Path,
    list: &Membership,
    args: &JoinArgs,
    name: &str,
) -> Result<OperationResult, Failure> {
    let key = signing::identity(dir)?.public();
    let me = MemberId::of(&key);
    let address = match &args.address {
        Some(address) => checked(address, list, me)?,
        None => checked(&member_dir::p2p_address(dir)?, list, me)
            .map_err(|failure| Failure::usage(failure.what, "add --address HOST:PORT"))?,
    };

    let mut tags = args.tags.clone();
    tags.sort_unstable();
    tags.dedup();
    let request = Request {
        name: name.into(),
        address: address.clone(),
        tags,
        key: member_dir::admission(dir, targets.rules().await?.chain())?,
    };

    let is_stranger = list.clients_count.is_some() && entry(list, me).is_none();
    let result = submit(targets, &[dir.into()], &Operation::Join(request)).await;
    let result = result.map_err(|failure| advise_invitation(failure, is_stranger, &key, name))?;
    note_listener(dir, &address)?;
    Ok(result)
}

fn advise_invitation(failure: Failure, is_needed: bool, key: &PublicKey, name: &str) -> Failure {
    if !is_needed {
        return failure;
    }

    let next = format!(
        "this ledger is closed, so its members must first run `consortium member invite {key} \
         --name {}`. If they have done that, {}",
        word(Path::new(name)),
        failure.next
    );
    Failure::new(failure.exit, failure.what, next)
}

/// Waits until a running member is in service, or adds the remaining steps to `result`.
async fn finish(
    targets: &Targets,
    dir: &Path,
    me: MemberId,
    is_running: bool,
    mut result: OperationResult,
) -> Result<OperationResult, Failure> {
    let genesis = member_dir::genesis_file(dir)?;
    if !genesis.exists() {
        result = result.remaining(format!("copy the genesis file to {}", genesis.display()));
    }

    if !is_running {
        return Ok(result.remaining(start_step(dir)));
    }
    if result.is_accepted() && !until_listed(targets, |list| is_in_service(list, me)).await {
        result = result.remaining(format!(
            "this member has no seat yet. Watch it catch up with `consortium status --dir {}`. If \
             it makes no progress, restart it and check the firewalls in both directions",
            word(dir)
        ));
    }
    Ok(result)
}

pub(super) fn start_step(dir: &Path) -> String {
    format!(
        "start this member's service, or run `consortium start --dir {}`. It gets its seat when it \
         has caught up",
        word(dir)
    )
}

/// Votes to admit the `newcomer`, which is an identity key or a public file. `old` is the member
/// that it replaces.
pub(super) async fn invite(
    common: &Common,
    targets: &Targets,
    newcomer: &str,
    name: Option<String>,
    old: Option<MemberId>,
) -> Result<(), Failure> {
    let list = membership(targets, false).await?;
    let (key, name, address) = match newcomer.parse() {
        Ok(key) => (key, name, None),
        Err(_) => {
            let (key, chosen, address) = read_public_file(newcomer, &list)?;
            (key, name.or(Some(chosen)), Some(address))
        }
    };

    let operation = Operation::Move(match old {
        Some(old) => Motion::Replace(old, key),
        None => Motion::Invite(key),
    });
    let is_invited = |list: &Membership| {
        let listed = entry(list, MemberId::of(&key))
            .filter(|member| has_vote(member) || member.status == "invited");
        old.is_none()
            && listed.is_some_and(|member| name.as_ref().is_none_or(|name| *name == member.name))
    };
    if is_invited(&list) {
        return OperationResult::in_effect(operation.name(), list.height).print(common);
    }

    let mut bytes = operation.to_bytes();
    if let Some(name) = name.clone() {
        let what = format!("a member cannot have the name {name:?}");
        let mut invitation = Invitation::new(key, name, old);
        bytes = Act::MoveInvitation(invitation.clone()).to_bytes();
        let next = "choose a name of 1 to 64 bytes without '/', ',' and '#'";
        Act::from_bytes(&bytes).map_err(|_| Failure::usage(what, next))?;

        upgrade::require_format(targets, 3, "an invitation with --name").await?;
        if address.is_some() && upgrade::format(targets).await? >= 4 {
            invitation.address = address;
            bytes = Act::MoveInvitation(invitation).to_bytes();
        }
    }

    let vote = propose(targets, &folders(common)?, &operation, &bytes).await;
    unless_overtaken(targets, &operation, vote, is_invited)
        .await?
        .print(common)
}

/// Returns the key, the name and the address in a newcomer's public file, and shows them.
fn read_public_file(path: &str, list: &Membership) -> Result<(PublicKey, String, String), Failure> {
    if Path::new(path).try_exists().is_ok_and(|exists| !exists) {
        return Err(Failure::usage(
            format!("'{path}' is neither an identity key nor a file"),
            "give the file that the newcomer's `key generate` printed, or the 64 digits of its key",
        ));
    }

    let file = packaged::reading([path], || keys::founders(&[PathBuf::from(path)]))?.remove(0);
    let next = "ask the newcomer for the output of `consortium key show --address HOST:PORT`";
    let address = checked(&file.address, list, MemberId::of(&file.identity))
        .map_err(|failure| Failure::refused(failure.what, next))?;

    say(format!(
        "note: voting to admit {:?}, which will listen at {address:?}",
        file.name
    ));
    Ok((file.identity, file.name, address))
}
