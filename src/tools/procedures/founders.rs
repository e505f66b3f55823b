//! Creates the keys and settings of a new member, and the genesis file of its founders.
//!
//! Existing keys are never overwritten, and only their public parts are returned.

use std::net::SocketAddr;
use std::path::Path;

use consortium_blocks::{Founder, GENESIS_VERSION, Genesis, Parameters};
use consortium_datadir::config::{CONFIG_FILE, Config};
use consortium_datadir::init::now_us;
use consortium_datadir::keys::{self, KeyError};
use consortium_datadir::member_dir::{self, DirError, FileError};
use consortium_util::fs::create_file;

use crate::address::{AddressError, reachable, reachable_from};
use crate::procedure::Reporter;
use crate::rights::{SwitchError, as_owner};
use crate::setup::{SettingsError, new_settings};

#[derive(Debug)]
pub enum Event {
    /// The directory holds a saved identity, which gets a new consensus key.
    KeptIdentity,
    Created {
        founder: Box<Founder>,
        settings: Box<Config>,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the API and --address cannot both use port {port}")]
    SamePort { port: u16 },
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Dir(#[from] DirError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Rights(#[from] SwitchError),
}

/// The founders do not make a valid genesis file.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct InvalidGenesis {
    reason: String,
}

impl InvalidGenesis {
    pub(crate) fn because(reason: impl std::fmt::Display) -> Self {
        let reason = reason.to_string();
        Self { reason }
    }
}

/// Returns the public file (name, address and public keys) of the member in `dir`. If `address` is
/// empty, the member's `listen_p2p` setting is used.
pub fn public(dir: &Path, name: &str, address: &str) -> Result<Founder, Error> {
    let address = match address {
        "" => member_dir::p2p_address(dir)?,
        given => reachable(given)?,
    };
    Ok(keys::show(dir, name, &address)?)
}

/// Creates a member's keys, and a `member.toml` with the `given` address if that file is missing.
/// With an `api_port`, the member serves the keys that the ledger knows there.
pub fn generate(
    dir: &Path,
    name: &str,
    given: &str,
    api_port: Option<u16>,
    report: Reporter<'_, Event>,
) -> Result<Founder, Error> {
    let mut settings = new_settings(dir, name, given)?;
    // Other users of the machine can reach even a loopback address.
    settings.api_ledger_keys = true;

    if let Some(port) = api_port {
        let p2p = settings.listen_p2p;
        if port == p2p.port() {
            return Err(Error::SamePort { port });
        }
        settings.listen_api = SocketAddr::new(p2p.ip(), port);
    }

    let address = match given {
        "" => settings.listen_p2p.to_string(),
        given => given.to_owned(),
    };
    let founder = if member_dir::is_from_backup(dir) {
        report(Event::KeptIdentity);
        keys::rotate(dir, None)?;
        if member_dir::has_settings(dir) {
            return public(dir, name, given);
        }
        keys::show(dir, name, &address)?
    } else {
        keys::generate(dir, name, &address)?
    };

    if !member_dir::has_settings(dir) {
        let path = dir.join(CONFIG_FILE);
        let created = as_owner(&path, || create_file(&path, settings.to_toml().as_bytes()))?;
        created.map_err(FileError::at(&path))?;
    }
    if settings.listen_p2p.ip().is_unspecified() {
        member_dir::save_address(dir, &address)?;
    }

    report(Event::Created {
        founder: Box::new(founder.clone()),
        settings: Box::new(settings),
    });
    Ok(founder)
}

/// Builds and validates the genesis file for `founders`.
pub fn new_genesis(
    founders: Vec<Founder>,
    name: &str,
    parameters: Parameters,
) -> Result<Genesis, InvalidGenesis> {
    let genesis = Genesis {
        version: GENESIS_VERSION,
        name: name.into(),
        founded_us: now_us(),
        parameters,
        founders,
        successor_of: None,
    };

    let checked = genesis.check().and_then(|()| genesis.check_addresses());
    checked.map_err(InvalidGenesis::because)?;

    for Founder { name, address, .. } in &genesis.founders {
        if address.is_empty() {
            continue;
        }
        let addresses = genesis
            .founders
            .iter()
            .map(|founder| founder.address.as_str());
        let others: Vec<_> = addresses.filter(|other| other != address).collect();
        reachable_from(address, &others)
            .map_err(|error| InvalidGenesis::because(format!("{name:?}: {error}")))?;
    }

    Ok(genesis)
}
