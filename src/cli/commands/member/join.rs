//! `member invite` and `member join`, with which a company becomes a member.

use std::path::{Path, PathBuf};

use clap::Args;
use consortium_api::Membership;
use consortium_blocks::Clients;
use consortium_committee::MemberId;
use consortium_crypto::PublicKey;
use consortium_datadir::partner::PartnerSettings;
use consortium_datadir::shell_quoting::word;
use consortium_datadir::{Config, member_dir};
use consortium_procedures::address::{reachable_from, reachable_in};
use consortium_procedures::join::{
    self, Error, Event, InviteError, Join, Newcomer, Options, Progress,
};
use consortium_procedures::setup::install_genesis;

use crate::commands::member::partners;
use crate::shared::keys::Keys;
use crate::shared::membership::submit_operation::OperationResult;
use crate::shared::membership::{PinOption, folders, note_listener, own_folder, start_step};
use crate::shared::{formats, founders};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::say;
use crate::shell::target::Targets;
use crate::shell::{lists, packaged, procedure, signing};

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
    #[arg(value_parser = lists::item::<String>)]
    tags: Vec<String>,
    /// Join as a small partner, which runs no member and has no vote.
    #[arg(long, conflicts_with_all = ["address", "tags", "pin"])]
    partner: bool,
    #[command(flatten)]
    root: PinOption,
}

pub(crate) async fn run<K: Keys>(common: &Common, args: &JoinArgs) -> Result<(), Failure> {
    let dir = &own_folder(common)?;
    let partner = PartnerSettings::load(dir)?;
    let name = match (&args.name, &partner) {
        (Some(name), _) => name.clone(),
        (None, Some(partner)) => partner.name.clone(),
        (None, None) => member_dir::member_name(dir)?,
    };
    if args.partner {
        return partners::join::<K>(common, name).await;
    }

    // A partner that starts a member keeps its identity key, and lacks everything else.
    let is_partner = partner.is_some() && !member_dir::has_settings(dir);
    if is_partner && args.address.is_none() {
        let what = "a partner that starts a member needs an address";
        let next = "add --address HOST:PORT, or --partner to remain a partner";
        return Err(Failure::usage(ErrorName::MissingArgument, what, next));
    }
    if is_partner || !member_dir::has_keys(dir) {
        check_before_creating(common, args)?;
        let address = args.address.as_deref().unwrap_or_default();
        let api_port = common
            .is_packaged
            .then(|| Config::default().listen_api.port());
        founders::generate(dir, &name, address, api_port)?;
        install_genesis(dir, common.genesis.as_deref())?;
    }

    let installed = member_dir::genesis_file(dir)?;
    let key = signing::identity(dir)?.public();
    let genesis = packaged::given_genesis(common)?.or(member_dir::read_genesis(&installed).ok());
    let is_closed = genesis.is_some_and(|genesis| genesis.parameters.clients != Clients::Open);
    let applicant = Applicant {
        dir,
        key,
        name: &name,
        is_stranger: is_closed && !member_dir::has_started(dir),
    };
    let explain = |error| applicant.explain(error);

    let targets = Targets::find(common);
    let targets = targets.map_err(|failure| applicant.advise(failure, applicant.is_stranger))?;
    let options = Options {
        name: name.clone(),
        address: args.address.clone(),
        tags: args.tags.clone(),
        genesis: common.genesis.clone(),
        pin: args.root.pin,
    };
    let join = Join::new(&targets, dir, options).await.map_err(explain)?;

    let mut observer = |Event::OtherListener(other)| note_listener(dir, &other);
    let outcome = consortium_procedures::run(join, &mut observer).await;
    let outcome = outcome.map_err(|error| procedure::failure(error, explain))?;

    let mut result = OperationResult::of_change("join", outcome.change);
    if !installed.exists() {
        result = result.remaining(format!("copy the genesis file to {}", installed.display()));
    }
    match outcome.progress {
        Progress::NotStarted => result.remaining(start_step(dir)),
        Progress::CatchingUp => result.remaining(format!(
            "this member has no seat yet. Watch it catch up with `consortium status --dir {}`. If \
             it makes no progress, restart it and check the firewalls in both directions",
            word(dir)
        )),
        Progress::InService => result,
    }
    .print(common)
}

/// Rejects the options from which unusable settings would be created.
fn check_before_creating(common: &Common, args: &JoinArgs) -> Result<(), Failure> {
    if !common.lists_members() {
        let what = "a new member must send its request to a current member";
        return Err(Failure::usage(
            ErrorName::MissingArgument,
            what,
            "add --api URL",
        ));
    }

    let genesis = packaged::given_genesis(common)?;
    let founders = genesis.iter().flat_map(|genesis| &genesis.founders);
    let others: Vec<&str> = founders.map(|founder| founder.address.as_str()).collect();
    if args.address.is_none() && reachable_from("localhost:7100", &others).is_err() {
        let what = "the other members need the address of this machine";
        return Err(Failure::usage(
            ErrorName::MissingArgument,
            what,
            "add --address HOST:PORT",
        ));
    }
    Ok(())
}

/// The member that the advice is for.
struct Applicant<'a> {
    dir: &'a Path,
    key: PublicKey,
    name: &'a str,
    /// Whether it may need an invitation even to read the membership list.
    is_stranger: bool,
}

impl Applicant<'_> {
    fn explain(&self, error: Error) -> Failure {
        match error {
            Error::NoList { source } => self.advise(source.into(), self.is_stranger),
            Error::NotAccepted {
                source,
                needs_invitation,
            } => self.advise(source.into(), needs_invitation),
            Error::LostData => Failure::refused(
                ErrorName::DataLost,
                error,
                format!("run `consortium rejoin --dir {} --api URL`", word(self.dir)),
            ),
            Error::OtherAddress { ref given, .. } => Failure::refused(
                ErrorName::OtherAddress,
                &error,
                format!("change it with `consortium member address {given}`"),
            ),
            Error::Address { source, is_given } if is_given => source.into(),
            Error::Address { source, .. } => {
                Failure::usage(ErrorName::InvalidAddress, source, "add --address HOST:PORT")
            }
            Error::Request(error) => error.into(),
            Error::Dir(error) => error.into(),
            Error::File(error) => error.into(),
            Error::Key(error) => error.into(),
            Error::Config(error) => error.into(),
        }
    }

    fn advise(&self, failure: Failure, needs_invitation: bool) -> Failure {
        if !needs_invitation {
            return failure;
        }

        let next = format!(
            "this ledger is closed, so its members must first run `consortium member invite {} \
             --name {}`. If they have done that, {}",
            self.key,
            word(Path::new(self.name)),
            failure.next
        );
        failure.with_next(next)
    }
}

/// Votes to admit the `newcomer`, which is an identity key or a public file. `old` is the member
/// that it replaces.
pub(crate) async fn invite(
    common: &Common,
    targets: &Targets,
    newcomer: &str,
    name: Option<String>,
    old: Option<MemberId>,
) -> Result<(), Failure> {
    let list = targets.membership(false).await?;
    let (key, name, address) = match newcomer.parse() {
        Ok(key) => (key, name, None),
        Err(_) => {
            let (key, chosen, address) = read_public_file(newcomer, &list)?;
            (key, name.or(Some(chosen)), Some(address))
        }
    };

    let newcomer = Newcomer {
        key,
        name,
        address,
        replaces: old,
    };
    let change = join::invite(targets, &list, &folders(common)?, &newcomer).await?;
    OperationResult::of_change(newcomer.operation().name(), change).print(common)
}

impl From<InviteError> for Failure {
    fn from(error: InviteError) -> Self {
        match error {
            InviteError::InvalidName { .. } => Self::usage(
                ErrorName::InvalidName,
                error,
                "choose a name of 1 to 64 bytes without '/', ',' and '#'",
            ),
            InviteError::Format(error) => formats::explain(error, "an invitation with --name"),
            InviteError::Vote(error) => error.into(),
        }
    }
}

/// Returns the key, the name and the address in a newcomer's public file, and shows them.
fn read_public_file(path: &str, list: &Membership) -> Result<(PublicKey, String, String), Failure> {
    if Path::new(path).try_exists().is_ok_and(|exists| !exists) {
        return Err(Failure::usage(
            ErrorName::FileNotFound,
            format!("'{path}' is neither an identity key nor a file"),
            "give the file that the newcomer's `key generate` printed, or the 64 digits of its key",
        ));
    }

    let file = packaged::reading([path], || founders::founders(&[PathBuf::from(path)]))?.remove(0);
    let next = "ask the newcomer for the output of `consortium key show --address HOST:PORT`";
    let address = reachable_in(&file.address, list, MemberId::of(&file.identity))
        .map_err(|error| Failure::refused(ErrorName::InvalidAddress, error, next))?;

    say(format!(
        "note: voting to admit {:?}, which will listen at {address:?}",
        file.name
    ));
    Ok((file.identity, file.name, address))
}
