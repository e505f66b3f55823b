//! The `key` and `init` commands, which prepare a member's files before it runs.
//!
//! Each founder creates its keys on its own machine and shares only a public file, which `init`
//! combines with the others. Existing keys and genesis files are never overwritten, and no secret
//! is printed.

mod protection;

use std::path::{Path, PathBuf};

use consortium_admin::LedgerOptions;
use consortium_datadir::Config;
use consortium_datadir::config::Settings;
use consortium_datadir::member_dir::{self, read_text};
use consortium_datadir::shell_quoting::word;
use consortium_procedures::founders::{self, InvalidGenesis, new_genesis, public};
use consortium_util::fs::create_file;
use serde::Serialize;

use crate::blocks::{Clients, Founder, Genesis, Parameters};
use crate::cli::args::{Common, InitArgs, KeyAction, KeyArgs, Tables};
use crate::cli::commands::{member, plugins};
use crate::cli::shared::membership::small;
use crate::cli::shell::documents::{self, Document};
use crate::cli::shell::failure::Failure;
use crate::cli::shell::output::{Output, pairs, say};
use crate::cli::shell::packaged;
use crate::committee::{Height, MemberId};
use crate::crypto::{Digest, PublicKey};
use crate::membership::register::Register;

pub(crate) fn key(common: &Common, args: &KeyArgs) -> Result<(), Failure> {
    let next = match args.action {
        KeyAction::Protect | KeyAction::Unprotect => {
            let protect = args.action == KeyAction::Protect;
            return protection::run(common, args.key.as_deref(), protect);
        }
        _ if args.key.is_some() => {
            let what = "--key applies only to `key protect` and `key unprotect`";
            return Err(Failure::usage(what, "remove --key"));
        }
        KeyAction::Generate => "add --dir, as in `consortium key generate --dir alpha`",
        KeyAction::Show => "add --dir, as in `consortium key show --dir alpha`",
        KeyAction::Rotate => "add --dir, as in `consortium key rotate --dir ledger/member-0`",
    };

    let dir = common.need_dir("'key' needs the member's directory", next)?;
    let name = match &args.name {
        Some(name) => name.clone(),
        None => member_dir::member_name(dir)?,
    };
    if args.api_port.is_some() && member_dir::has_settings(dir) {
        say(
            "note: --api-port has no effect, because member.toml already exists. Set listen_api \
             and api_ledger_keys there",
        );
    }

    let founder = match args.action {
        // Existing keys are not an error. With `key generate > FILE`, the shell has already
        // truncated FILE, so the public keys must be printed again to restore it.
        KeyAction::Generate if member_dir::has_keys(dir) && !member_dir::is_from_backup(dir) => {
            say(
                "note: this member already has keys, so no new keys were generated. Its existing \
                 public keys are printed again",
            );
            public(dir, &name, &args.address)?
        }
        KeyAction::Generate
            if common.is_packaged && (args.name.is_none() || args.address.is_empty()) =>
        {
            return Err(Failure::usage(
                "the other members need this member's name and address",
                "add both, as in --name alice --address ledger.alice.example:7100",
            ));
        }
        KeyAction::Generate => {
            let usual = common
                .is_packaged
                .then(|| Config::default().listen_api.port());
            generate_serving(dir, &name, &args.address, args.api_port.or(usual))?
        }
        KeyAction::Rotate => return crate::cli::on_runtime(member::renew(common)),
        KeyAction::Protect | KeyAction::Unprotect => unreachable!("they were handled above"),
        KeyAction::Show => {
            member_dir::check_dir(dir)?;
            public(dir, &name, &args.address)?
        }
    };

    // The public file is JSON regardless of `--output`, because `init` reads it.
    let text = serde_json::to_string_pretty(&founder);
    let text = text.expect("a founder's public file should serialize to JSON");
    Output::new(common).lines(&text)
}

/// Creates a member's keys, and a `member.toml` with the given address if that file is missing.
/// With an `api_port`, the member serves the keys that the ledger knows there.
pub(crate) fn generate_serving(
    dir: &Path,
    name: &str,
    given: &str,
    api_port: Option<u16>,
) -> Result<Founder, Failure> {
    let report = &mut |event| print_event(dir, event);
    Ok(founders::generate(dir, name, given, api_port, report)?)
}

/// Prints a note on the new member in `dir`.
pub(crate) fn print_event(dir: &Path, event: founders::Event) {
    match event {
        founders::Event::KeptIdentity => {
            say("note: this member keeps its identity key, and gets a new consensus key");
        }
        founders::Event::Created { founder, settings } => announce(dir, &founder, &settings),
    }
}

impl From<founders::Error> for Failure {
    fn from(error: founders::Error) -> Self {
        use founders::Error;
        match error {
            Error::SamePort { .. } => {
                Self::usage(error, "use port 7100 in --address, or another --api-port")
            }
            Error::Settings(error) => error.into(),
            Error::Address(error) => error.into(),
            Error::Key(error) => error.into(),
            Error::Dir(error) => error.into(),
            Error::File(error) => error.into(),
            Error::Rights(error) => error.into(),
        }
    }
}

impl From<InvalidGenesis> for Failure {
    fn from(error: InvalidGenesis) -> Self {
        let next =
            "ask that founder for a corrected public file, or omit that file from the command";
        Self::refused(error, next)
    }
}

/// Tells the operator who can reach the new member.
fn announce(dir: &Path, founder: &Founder, settings: &Settings) {
    let Founder { name, address, .. } = founder;
    let config = &settings.config;
    let scheme = if settings.api_ledger_keys {
        "https"
    } else {
        "http"
    };
    let api = format!("{scheme}://{}", config.listen_api);

    say(format!(
        "created member {name} with the address {address} and the HTTP API at {api}. Its \
         settings are in {}/member.toml",
        dir.display()
    ));
    if config.listen_p2p.ip().is_loopback() {
        say(
            "note: only members on this machine can reach that address. For a real deployment, use \
             --address HOST:PORT",
        );
    } else if !settings.api_ledger_keys {
        say(
            "note: only this machine can reach the HTTP API. Before you change listen_api, run \
             `consortium certificate create` and `consortium token add`",
        );
    }
}

/// The output of `init`.
#[derive(Serialize)]
struct Created {
    genesis: PathBuf,
    chain: Digest,
    name: String,
    members: Vec<CreatedMember>,
}

#[derive(Serialize)]
pub(crate) struct CreatedMember {
    id: MemberId,
    pub(crate) name: String,
    address: String,
}

/// Returns the founders for display.
pub(crate) fn created_members(genesis: &Genesis) -> Vec<CreatedMember> {
    let founders = genesis.founders.iter();
    let made = founders.map(|founder| CreatedMember {
        id: MemberId::of(&founder.identity),
        name: founder.name.clone(),
        address: founder.address.clone(),
    });
    made.collect()
}

pub(crate) fn init(common: &Common, args: &InitArgs) -> Result<(), Failure> {
    let founding = args.founding.founding()?;
    let count = args.founding.members(args.members)?;
    let mut parameters = Parameters {
        application: args.founding.application()?,
        views: plugins::view_rules(&args.views)?,
        checkpoints: args.checkpoints.rules()?,
        clients: args
            .founding
            .clients(args.clients, clients(&args.client)?)?,
        ..Parameters::of_new_ledgers()
    };
    let members = count.map_or(args.founder.len(), usize::from);
    args.engines.apply_to(&mut parameters, members.max(1))?;

    let (path, genesis) = match (count, args.founder.as_slice()) {
        (Some(members), []) => {
            let what = "--members needs a directory to create the members in";
            let next = "add --dir, as in `consortium init --members 4 --dir ledger`";
            let dir = common.need_dir(what, next)?;
            let mut options = LedgerOptions {
                name: args.name.clone(),
                parameters,
                founding,
                ..LedgerOptions::new(members, Tables::default().name())
            };
            options.config.signs_operations = false;
            if let Some(overlay) = &args.overlay {
                options.config.neighbours.overlay = plugins::known_overlay(overlay)?;
            }
            (dir.join("genesis.json"), options.create(dir)?)
        }
        (None, []) => {
            return Err(Failure::usage(
                "no founders were given",
                "add --founder FILE…, where each file holds one founder's output of `consortium \
                 key generate`, or create a test ledger with --members N --dir DIR",
            ));
        }
        (_, files) => {
            let genesis = Genesis {
                version: founding.version,
                ..new_genesis(founders(files)?, &args.name, parameters)?
            };
            write_new(&args.out, genesis.to_json().as_bytes())?;
            (args.out.clone(), genesis)
        }
    };

    note_numbered(&genesis);
    small::warn(genesis.founders.len());
    if genesis.parameters.clients == Clients::Open {
        say(
            "note: any key may submit transactions to this ledger, so anyone who can reach a \
             member's API can write. To accept only the members and their clients, create the \
             ledger with --clients members, or list keys with --client KEY. To protect a member's \
             API, use `consortium token add`",
        );
    }

    let made = Created {
        chain: genesis.chain(),
        name: genesis.name.clone(),
        members: created_members(&genesis),
        genesis: path,
    };
    Output::new(common).document(&made, |made| {
        let members: Vec<&str> = made
            .members
            .iter()
            .map(|member| member.name.as_str())
            .collect();
        pairs(&[
            ("genesis", made.genesis.display().to_string()),
            ("chain", made.chain.to_string()),
            ("name", made.name.clone()),
            ("members", members.join(" ")),
        ])
    })?;

    say(match (&common.dir, count) {
        (Some(dir), Some(_)) => {
            let whole = word(dir);
            let first = word(&member_dir::first_member_dir(dir));
            format!(
                "next: start all members with `consortium dev --dir {whole}`, or each one \
                 separately, as in `consortium start --dir {first}`"
            )
        }
        _ => "next: send the file to every founder, who runs `consortium member join --genesis \
              FILE` and compares the chain id"
            .to_owned(),
    });
    Ok(())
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

/// Reads the founders' public files.
pub(crate) fn founders(files: &[PathBuf]) -> Result<Vec<Founder>, Failure> {
    let mut founders = Vec::new();
    for path in files {
        let text = read_text(path)?;
        let mut founder: Founder = serde_json::from_str(&text).map_err(|error| {
            let line = text.lines().nth(error.line().saturating_sub(1));
            let line = line.unwrap_or_default().trim();
            let what = documents::explain(Document::Founder, &text, format!("{error}: {line}"));
            Failure::refused(
                format!("{}: {what}", path.display()),
                "ask that founder for the output of `consortium key show --dir MEMBER_DIR`",
            )
        })?;

        // Surrounding spaces are accidental, and settings that refer to the name would not match.
        founder.name = founder.name.trim().to_owned();
        founders.push(founder);
    }
    Ok(founders)
}

fn clients(keys: &[String]) -> Result<Clients, Failure> {
    if keys.is_empty() {
        return Ok(Clients::Open);
    }

    let keys = keys.iter().map(|key| {
        let key: Result<PublicKey, _> = key.parse();
        key.map_err(|error| {
            Failure::usage(error, "give --client a public key of 64 hexadecimal digits")
        })
    });
    Ok(Clients::Listed(keys.collect::<Result<_, _>>()?))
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
            what,
            "choose a different --out, or delete the file if no ledger uses it",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_adds_api_hosts_to_new_settings_but_not_to_those_of_an_earlier_release() {
        for earlier in [None, Some("name = \"erin\"")] {
            let dir = tempfile::tempdir().expect("a directory");
            let (dir, address) = (dir.path(), "127.0.0.1:7100");
            consortium_datadir::keys::generate(dir, "erin", address).expect("keys");
            let path = dir.join("member.toml");
            if let Some(text) = earlier {
                std::fs::write(&path, text).expect("written");
            }
            member_dir::prepare_to_join(dir, None).expect("prepared");
            let text = std::fs::read_to_string(path).expect("settings");
            assert_eq!(
                text.contains("\napi_hosts = []"),
                earlier.is_none(),
                "{text}"
            );
        }
    }
}
