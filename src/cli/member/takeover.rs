//! `member identity NEW_DIR`, which continues a member under a new key in a second process.
//!
//! The command only prepares the directory. `start` moves the seat, once the new process has
//! checked its files and opened its ports. Until then, the old member keeps voting.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use consortium_admin::ports;
use consortium_datadir::config::{CONFIG_FILE, Settings};
use consortium_datadir::keys::succession;
use consortium_datadir::shell_quoting::word;
use consortium_datadir::{Config, keys, member_dir};
use consortium_node::Options;
use consortium_util::fs::replace_file;
use serde::{Deserialize, Serialize};

use super::effect::{address_of, entry, remember};
use super::identity::check;
use super::relocation::checked;
use super::submit_operation::{OperationResult, outcome, submit, submit_bytes};
use super::{membership, own_folder};
use crate::cli::args::Common;
use crate::cli::confidential::handover;
use crate::cli::failure::Failure;
use crate::cli::keys::new_settings;
use crate::cli::output::say;
use crate::cli::signing::identity;
use crate::cli::target::Targets;
use crate::committee::MemberId;
use crate::membership::register::Operation;

/// The file in the new directory that exists until the seat has moved.
const FILE: &str = "takeover.json";
/// The files with fixed names that the new member inherits, apart from its settings.
const INHERITED: [&str; 6] = [
    "tokens.toml",
    "api-auto.crt",
    "api-auto.key",
    "client.key",
    "clients",
    "keyring.key",
];

#[derive(Serialize, Deserialize)]
struct Takeover {
    /// The old member's directory, which says how to reach its API.
    from: PathBuf,
    address: String,
}

/// Prepares `dir` to take over from the member in `--dir`.
pub(super) async fn prepare(
    common: &Common,
    targets: &Targets,
    dir: &Path,
    given: &str,
) -> Result<(), Failure> {
    let from = own_folder(common)?;
    let from = from
        .canonicalize()
        .map_err(|error| Failure::file(&from, &error))?;

    let old = keys::member(&from)?;
    let list = membership(targets, false).await?;
    if keys::member(dir).is_ok_and(|id| entry(&list, id).is_some()) {
        return Err(Failure::refused(
            format!("the identity in {} is already a member", dir.display()),
            format!(
                "to replace its key or finish doing so, run `consortium member identity --dir {}`",
                word(dir)
            ),
        ));
    }
    let name = &check(targets, &list, old).await?.name;

    let has_settings = member_dir::has_settings(dir);
    let config = if has_settings {
        Config::load(dir)?
    } else {
        new_settings(dir, name, given)?
    };
    let address = match given {
        "" if has_settings => member_dir::p2p_address(dir)?,
        "" => config.listen_p2p.to_string(),
        given => given.to_owned(),
    };
    let next = "add --address HOST:PORT, or omit NEW_DIR to replace the key in place";
    checked(&address, &list, old).map_err(|failure| Failure::usage(failure.what, next))?;

    if !member_dir::has_keys(dir) {
        keys::generate(dir, name, &address)?;
    }
    if !has_settings {
        inherit_settings(&from, dir, name, config.listen_p2p)?;
        say("note: the settings, the certificate and the tokens were copied, with new ports");
    }
    member_dir::prepare_to_join(dir, Some(&member_dir::genesis_file(&from)?))?;
    succession::inherit(dir, &from)?;
    remember(targets, dir, &list).await?;

    let path = dir.join(FILE);
    let text = serde_json::to_vec(&Takeover { from, address }).map_err(std::io::Error::from);
    text.and_then(|text| replace_file(&path, &text))
        .map_err(|error| Failure::file(&path, &error))?;

    let dir = word(dir);
    OperationResult::accepted("identity", list.height)
        .remaining(format!(
            "run `consortium start --dir {dir}`, which moves the seat. On another machine, add \
             --api URL"
        ))
        .remaining(format!(
            "run `consortium member identity --dir {dir}`, which waits for the seat and moves the \
             confidential spaces. Then stop the old member"
        ))
        .print(common)
}

/// Copies the settings and credentials in `from` to `dir`, with ports and data of its own.
fn inherit_settings(
    from: &Path,
    dir: &Path,
    name: &str,
    listen_p2p: SocketAddr,
) -> Result<(), Failure> {
    let mut settings = Settings::load(from)?;
    for (path, name) in [
        (&mut settings.api_certificate, "api.crt"),
        (&mut settings.api_key, "api.key"),
        (&mut settings.api_client_ca, "api-client-ca.crt"),
    ] {
        if path.is_relative() && !path.as_os_str().is_empty() {
            copy(&from.join(&*path), &dir.join(name))?;
            *path = name.into();
        }
    }
    for name in INHERITED.iter().filter(|name| from.join(name).exists()) {
        copy(&from.join(name), &dir.join(name))?;
    }

    settings.api_url.clear();
    settings.api_proxy_certificate.clear();
    let config = &mut settings.config;
    let defaults = Config::default();

    let (first, second) = ports::free_pairs(1, &ports::of_siblings(dir))?[0];
    let free = if second.port() == listen_p2p.port() {
        first
    } else {
        second
    };
    config.listen_api.set_port(free.port());
    config.name = name.into();
    config.listen_p2p = listen_p2p;
    config.observer = false;
    config.data = defaults.data;
    config.genesis = defaults.genesis;

    let path = dir.join(CONFIG_FILE);
    replace_file(&path, settings.to_toml().as_bytes()).map_err(|error| Failure::file(&path, &error))
}

/// Copies a file, or a directory of files, with its permissions.
fn copy(from: &Path, to: &Path) -> Result<(), Failure> {
    let copied = || {
        if !from.is_dir() {
            return fs::copy(from, to).map(drop);
        }

        fs::create_dir_all(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            fs::copy(from.join(&name), to.join(&name))?;
        }
        fs::set_permissions(to, fs::metadata(from)?.permissions())
    };
    copied().map_err(|error| Failure::file(from, &error))
}

/// Moves the seat to the member that is starting with `options`, if it was prepared for that.
pub(crate) async fn claim(common: &Common, options: &Options) -> Result<(), Failure> {
    let dir = &options.dir;
    let path = options.dir.join(FILE);
    if !path.exists() {
        return Ok(());
    }

    consortium_node::check_member(options)?;
    let takeover = serde_json::from_str(&member_dir::read_text(&path)?).ok();
    let Some((Takeover { from, address }, old)) = takeover.zip(succession::previous(dir)?) else {
        let what = format!("{} is not completely prepared", dir.display());
        return Err(Failure::refused(
            what,
            "repeat `consortium member identity NEW_DIR`",
        ));
    };

    let targets = &Targets::find(&Common {
        dir: Some(from),
        ..common.clone()
    })?;
    let list = membership(targets, false).await?;
    let key = identity(dir)?.public();
    remember(targets, dir, &list).await?;

    let own = entry(&list, MemberId::of(&key));
    let listed = own.or(entry(&list, MemberId::of(&old.public())));
    if own.is_none() {
        super::scopes::hand_over(targets, &old, dir).await?;
        handover::prepare(targets, &old, &old, &identity(dir)?).await?;
        let proof = member_dir::admission(dir, targets.rules().await?.chain())?;
        let operation = Operation::Identity(key, proof).to_bytes();
        let next = "keep the old member running, and check its entry with `consortium member list`";
        outcome(&submit_bytes(targets, old, operation).await?)?
            .map_err(|refusal| Failure::refused(refusal, next))?;
    }

    if listed.is_none_or(|member| address_of(member) != address) {
        submit(
            targets,
            std::slice::from_ref(dir),
            &Operation::Address(address),
        )
        .await?;
    }

    fs::remove_file(&path).map_err(|error| Failure::file(&path, &error))
}
