//! Fills the directory of the process that takes over a member's seat.
//!
//! This changes nothing on the ledger, and keeps the files that exist, so it can be repeated.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use consortium_admin::ports;
use consortium_committee::Height;
use consortium_datadir::Config;
use consortium_datadir::config::{CONFIG_FILE, ConfigError};
use consortium_datadir::keys::{self, KeyError, succession};
use consortium_datadir::member_dir::{self, DirError, FileError};
use consortium_util::fs::replace_file;
use serde::{Deserialize, Serialize};

use crate::address::{AddressError, reachable_in};
use crate::identity::{Hindrance, check};
use crate::ledger::{Ledger, RequestError};
use crate::members::{entry, obstacle};
use crate::procedure::Reporter;
use crate::setup::{self, SettingsError};

/// The file in the new directory that exists until the seat has moved.
pub(super) const PLAN_FILE: &str = "takeover.json";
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
pub(super) struct Plan {
    /// The old member's directory.
    pub(super) from: PathBuf,
    pub(super) address: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The settings, the certificate and the tokens were copied, with new ports.
    SettingsCopied,
}

#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    #[error("the identity in {dir} is already a member")]
    AlreadyMember { dir: PathBuf },
    #[error(transparent)]
    Hindered(#[from] Hindrance),
    /// The other members could not reach the new process.
    #[error(transparent)]
    Unreachable(#[from] AddressError),
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Dir(#[from] DirError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// Prepares `dir` to take over from the member in `from`, at the address `given` unless that is
/// empty. Returns the height of the membership list that it has saved.
pub async fn prepare(
    ledger: &Ledger,
    from: &Path,
    dir: &Path,
    given: &str,
    report: Reporter<'_, Event>,
) -> Result<Height, PrepareError> {
    let from = from.canonicalize().map_err(FileError::at(from))?;
    let old = keys::member(&from)?;
    let list = ledger.membership(false).await?;
    if keys::member(dir).is_ok_and(|id| entry(&list, id).is_some()) {
        return Err(PrepareError::AlreadyMember { dir: dir.into() });
    }
    let name = &check(&list, old, obstacle(ledger, None).await)?.name;

    let has_settings = member_dir::has_settings(dir);
    let config = if has_settings {
        Config::load(dir)?
    } else {
        setup::new_settings(dir, name, given)?
    };
    let address = match given {
        "" if has_settings => member_dir::p2p_address(dir)?,
        "" => config.listen_p2p.to_string(),
        given => given.to_owned(),
    };
    reachable_in(&address, &list, old)?;

    if !member_dir::has_keys(dir) {
        keys::generate(dir, name, &address)?;
    }
    if !has_settings {
        inherit_settings(&from, dir, name, config.listen_p2p)?;
        report(Event::SettingsCopied);
    }
    member_dir::prepare_to_join(dir, Some(&member_dir::genesis_file(&from)?))?;
    succession::inherit(dir, &from)?;
    setup::save_contacts(dir, ledger.chain().await?, &list)?;

    let path = dir.join(PLAN_FILE);
    let text = serde_json::to_vec(&Plan { from, address }).map_err(std::io::Error::from);
    text.and_then(|text| replace_file(&path, &text))
        .map_err(FileError::at(&path))?;
    Ok(list.height)
}

/// Copies the settings and credentials in `from` to `dir`, with ports and data of its own.
fn inherit_settings(
    from: &Path,
    dir: &Path,
    name: &str,
    listen_p2p: SocketAddr,
) -> Result<(), PrepareError> {
    let mut settings = Config::load(from)?;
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
    let defaults = Config::default();

    let pairs = ports::free_pairs(1, &ports::of_siblings(dir));
    let (first, second) = pairs.map_err(SettingsError::from)?[0];
    let free = if second.port() == listen_p2p.port() {
        first
    } else {
        second
    };
    settings.listen_api.set_port(free.port());
    settings.name = name.into();
    settings.listen_p2p = listen_p2p;
    settings.observer = false;
    settings.data = defaults.data;
    settings.genesis = defaults.genesis;

    member_dir::write_file(&dir.join(CONFIG_FILE), settings.to_toml().as_bytes())?;
    Ok(())
}

/// Copies a file, or a directory of files, with its permissions.
fn copy(from: &Path, to: &Path) -> Result<(), FileError> {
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
    copied().map_err(FileError::at(from))
}
