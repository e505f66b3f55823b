//! The `init` command, which creates a genesis file, or the directories of all founders.
//!
//! The ledger has the newest format, and admits only its members, the clients that they name, and
//! the keys in `--client`.

use std::path::{Path, PathBuf};

use clap::Args;
use consortium_admin::LedgerOptions;
use consortium_blocks::{Clients, Founder, GENESIS_VERSION, Genesis};
use consortium_committee::Height;
use consortium_membership::register::Register;
use consortium_procedures::founders::new_genesis;
use consortium_util::fs::create_file;

use crate::shared::founders::{founders, print_created, say_how_to_start};
use crate::shared::founding::{ClientPolicy, FoundingArgs, Tables};
use crate::shared::membership::small;
use crate::shared::plugins;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::say;
use crate::shell::packaged;

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Public files of the founders, as printed by `key generate`.
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with_all = ["members", "names"])]
    pub(crate) founder: Vec<PathBuf>,
    /// Where to write the genesis file.
    #[arg(long, value_name = "FILE", default_value = "genesis.json")]
    pub(crate) out: PathBuf,
    /// Instead of --founder, create this many members on this machine, in --dir.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=128))]
    pub(crate) members: Option<u16>,
    /// Overlay for the members in --dir [default: full-gossip].
    #[arg(long, value_name = "NAME", conflicts_with = "founder")]
    pub(crate) overlay: Option<String>,
    /// Name of the ledger.
    #[arg(long, default_value = "consortium")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) founding: FoundingArgs,
    /// Also admit this public key, besides the members and their clients (repeatable).
    #[arg(long, value_name = "KEY")]
    pub(crate) client: Vec<String>,
    /// Who may submit. This is always the members and the clients that they name.
    #[arg(long, value_enum, value_name = "POLICY")]
    pub(crate) clients: Option<ClientPolicy>,
}

pub(crate) fn init(common: &Common, args: &InitArgs) -> Result<(), Failure> {
    let names = args.founding.checked_names()?;
    let count = args.founding.members(args.members)?;
    if count.is_none() && args.founder.is_empty() {
        return Err(Failure::usage(
            ErrorName::MissingArgument,
            "no founders were given",
            "add --founder FILE…, where each file holds one founder's output of `consortium key \
             generate`, or create all members on this machine with --members N --dir DIR",
        ));
    }

    let size = count.map_or(args.founder.len(), usize::from);
    let mut parameters = args.founding.parameters(common, GENESIS_VERSION, size)?;
    parameters.clients = clients(&args.client)?;

    let Some(count) = count else {
        let genesis = new_genesis(founders(&args.founder)?, &args.name, parameters)?;
        write_new(&args.out, genesis.to_json().as_bytes())?;
        report(common, &genesis, &args.out)?;
        say(
            "next: send the file to every founder, who runs `consortium member join --genesis \
             FILE` and compares the chain id",
        );
        return Ok(());
    };

    let what = "--members needs a directory to create the members in";
    let next = "add --dir, as in `consortium init --members 4 --dir ledger`";
    let dir = common.need_dir(what, next)?;
    let mut options = LedgerOptions {
        name: args.name.clone(),
        parameters,
        ..LedgerOptions::new(count, Tables::default().name())
    };
    options.founding.names = names;
    options.founding.requires_credentials = true;
    options.config.signs_operations = false;
    if let Some(overlay) = &args.overlay {
        options.config.neighbours.overlay = plugins::known_overlay(overlay)?;
    }

    report(common, &options.create(dir)?, &dir.join("genesis.json"))?;
    say_how_to_start(dir);
    Ok(())
}

fn report(common: &Common, genesis: &Genesis, path: &Path) -> Result<(), Failure> {
    note_numbered(genesis);
    small::warn(genesis.founders.len());
    print_created(common, genesis, path)
}

/// Warns if the ledger will rename a founder because its name is taken or ambiguous. The name is
/// easy to correct only before the ledger starts.
fn note_numbered(genesis: &Genesis) {
    let register = Register::genesis(genesis);
    for Founder { name, identity, .. } in &genesis.founders {
        let called = register.signer(identity, Height(0)).name();
        if let Some(called) = called.filter(|called| called != name) {
            say(format!(
                "note: the name {name:?} is taken or ambiguous, so that founder will be known as \
                 {called}. To rename it, get a new public file from `consortium key show --name \
                 NAME --dir MEMBER_DIR` and repeat this command"
            ));
        }
    }
}

/// Returns the policy that admits the members, their named clients, and `keys`.
fn clients(keys: &[String]) -> Result<Clients, Failure> {
    let mut admitted = vec![Clients::MEMBERS];
    for key in keys {
        let next = "give --client a public key of 64 hexadecimal digits";
        let invalid = |error| Failure::usage(ErrorName::InvalidValue, error, next);
        admitted.push(key.parse().map_err(invalid)?);
    }
    Ok(Clients::Listed(admitted))
}

/// Creates a file durably, and fails if it already exists.
fn write_new(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    packaged::as_owner(path, || create_file(path, bytes))?.map_err(|error| {
        if error.kind() != std::io::ErrorKind::AlreadyExists {
            return Failure::file(path, &error);
        }
        let what = format!(
            "{} already exists and will not be overwritten",
            path.display()
        );
        Failure::refused(
            ErrorName::FileExists,
            what,
            "choose a different --out, or delete the file if no ledger uses it",
        )
    })
}
