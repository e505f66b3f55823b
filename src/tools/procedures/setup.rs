//! Prepares the files of a member that enters a ledger, for the first time or again.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use consortium_admin::{AdminError, ports};
use consortium_api::Membership;
use consortium_crypto::Digest;
use consortium_datadir::config::ConfigError;
use consortium_datadir::contacts::{CONTACTS_FILE, Contacts};
use consortium_datadir::member_dir::{self, DirError, FileError};
use consortium_datadir::{Config, PredecessorState};
use consortium_storage::Store;

use crate::address::{AddressError, is_loopback, reachable};
use crate::rights::reading;

/// The reason why the settings of a new member cannot be chosen.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Ports(#[from] AdminError),
}

/// Returns the settings of a new member in `dir` that others reach at `address`. If `address` is
/// empty, the member listens on free loopback ports.
pub fn new_settings(dir: &Path, name: &str, address: &str) -> Result<Config, SettingsError> {
    let free = || ports::free_pairs(1, &ports::of_siblings(dir)).map(|pairs| pairs[0]);
    let mut config = Config {
        name: name.into(),
        ..Config::default()
    };

    if address.is_empty() {
        (config.listen_p2p, config.listen_api) = free()?;
        return Ok(config);
    }

    let given = reachable(address)?;
    let port = given.rsplit_once(':').map(|(_, port)| port.parse());
    let port = port.and_then(Result::ok).unwrap_or_default();
    config.listen_p2p = match given.parse::<SocketAddr>() {
        Ok(here) if here.ip().is_loopback() => {
            // Several members may share this machine, so the HTTP port must be a free one.
            (_, config.listen_api) = free()?;
            here
        }
        // The address may belong to a NAT gateway, so listen on all interfaces.
        Ok(SocketAddr::V6(_)) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)),
        Ok(SocketAddr::V4(_)) | Err(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)),
    };
    Ok(config)
}

/// Copies the genesis `file` that the user has named to the member in `dir`, if it has none.
pub fn install_genesis(dir: &Path, file: Option<&Path>) -> Result<(), DirError> {
    // The files of a restored ledger are copied from beside it.
    let copied = |file: &Path| {
        [
            file.to_owned(),
            PredecessorState::path(file),
            PredecessorState::clients_path(file),
        ]
    };

    reading(file.into_iter().flat_map(copied), || {
        member_dir::install_genesis(dir, file)
    })
}

/// Saves `list` in `dir`, so that the member finds the others when it starts.
pub(crate) fn save_contacts(dir: &Path, chain: Digest, list: &Membership) -> Result<(), FileError> {
    let saved = Contacts::reported(chain, list).save(dir);
    saved.map_err(FileError::at(&dir.join(CONTACTS_FILE)))
}

/// Returns whether a process runs the member in `dir`.
pub(crate) fn is_running(dir: &Path) -> bool {
    Config::load(dir).is_ok_and(|config| Store::is_owned(&dir.join(config.data)))
}

/// A member does not listen at its address on the ledger. That is not an error, because the port
/// may be forwarded, for example by NAT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherListener {
    pub listed: String,
    pub listens: SocketAddr,
}

/// Compares the settings of the member in `dir` with the address that is `listed` for it.
pub(crate) fn other_listener(
    dir: &Path,
    listed: &str,
) -> Result<Option<OtherListener>, ConfigError> {
    let listens = Config::load(dir)?.listen_p2p;
    let is_hidden = listens.ip().is_loopback() && !is_loopback(listed);
    if !is_hidden && listed.ends_with(&format!(":{}", listens.port())) {
        return Ok(None);
    }

    let listed = listed.into();
    Ok(Some(OtherListener { listed, listens }))
}
