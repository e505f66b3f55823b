//! The `key` command, which creates, shows and rotates a member's keys.

mod protection;

use clap::{Args, ValueEnum};
use consortium_datadir::partner::PartnerSettings;
use consortium_datadir::{Config, member_dir};
use consortium_procedures::founders::public;

use crate::shared::founders::generate;
use crate::shared::membership::submit_operation;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, say};
use crate::shell::runtime::on_runtime;

pub(crate) fn key(common: &Common, args: &KeyArgs) -> Result<(), Failure> {
    let next = match args.action {
        KeyAction::Protect | KeyAction::Unprotect => {
            let protect = args.action == KeyAction::Protect;
            return protection::run(common, args.key.as_deref(), protect);
        }
        _ if args.key.is_some() => {
            let what = "--key applies only to `key protect` and `key unprotect`";
            return Err(Failure::usage(
                ErrorName::ConflictingOptions,
                what,
                "remove --key",
            ));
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
             there",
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
                ErrorName::MissingArgument,
                "the other members need this member's name and address",
                "add both, as in --name alice --address ledger.alice.example:7100",
            ));
        }
        KeyAction::Generate => {
            let usual = common
                .is_packaged
                .then(|| Config::default().listen_api.port());
            generate(dir, &name, &args.address, args.api_port.or(usual))?
        }
        KeyAction::Rotate => return on_runtime(submit_operation::renew(common)),
        KeyAction::Protect | KeyAction::Unprotect => unreachable!("they were handled above"),
        KeyAction::Show => {
            member_dir::check_dir(dir)?;
            if !member_dir::has_settings(dir)
                && let Some(partner) = PartnerSettings::load(dir)?
            {
                let identity = crate::shell::signing::identity(dir)?.public();
                let shown = serde_json::json!({"name": partner.name, "identity": identity});
                return Output::new(common).lines(&format!("{shown:#}"));
            }
            public(dir, &name, &args.address)?
        }
    };

    // The public file is JSON regardless of `--output`, because `init` reads it.
    let text = serde_json::to_string_pretty(&founder);
    let text = text.expect("a founder's public file should serialize to JSON");
    Output::new(common).lines(&text)
}

#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    /// What to do with the keys in --dir.
    #[arg(value_enum)]
    pub(crate) action: KeyAction,
    /// Protect or unprotect this client key instead of a member's keys.
    #[arg(long, value_name = "NAME")]
    pub(crate) key: Option<String>,
    /// The member's name [default: the name of its directory].
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// HOST:PORT at which other members reach it [default: a free loopback port].
    #[arg(long, default_value = "")]
    pub(crate) address: String,
    /// Serve the API to other machines on this port [default: 7200 for the package's member, and
    /// otherwise only this machine can reach the API].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) api_port: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum KeyAction {
    /// Create the identity and consensus keys, and print the public file for `init`.
    Generate,
    /// Print the public file of existing keys.
    Show,
    /// Request a new view, in which every committee member gets a new consensus key.
    Rotate,
    /// Encrypt the identity and client keys with the program in CONSORTIUM_KEY_COMMAND.
    Protect,
    /// Store protected keys in plain text again.
    Unprotect,
}
