//! Creates the directories of a test ledger, with keys, a genesis file and settings for each
//! member.
//!
//! Existing files are never overwritten. If the members sign operations on behalf of HTTP callers,
//! they all get the same client key, so that a caller can retry a transaction at any member. Real
//! organisations do not use this module, and generate their own keys with `key generate`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use consortium_blocks::{GENESIS_VERSION, Genesis, Parameters};
use consortium_util::fs::create_file;

use crate::config::{CONFIG_FILE, Config, Neighbours, Observer};
use crate::error::NodeError;
use crate::keys;

/// The name of the genesis file in a member's directory.
pub const GENESIS_FILE: &str = "genesis.json";

/// The description of a test ledger.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The ledger's name.
    pub name: String,
    /// The peer address and the HTTP address of each member.
    pub addresses: Vec<(SocketAddr, SocketAddr)>,
    /// The peer address and the HTTP address of each observer.
    pub observers: Vec<(SocketAddr, SocketAddr)>,
    /// The parameters in the genesis file.
    pub parameters: Parameters,
    /// The settings on which each member's settings are based.
    pub config: Config,
}

/// Further options for creating a test ledger, in addition to [`Cluster`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Founding {
    /// The format version of the genesis file.
    pub version: u8,
    /// The names of the members, in order. A name is also used for the member's directory, so it
    /// must be a single path component. If the list is too short, the remaining members are named
    /// by their number, as in `member-0`.
    pub names: Vec<String>,
    /// Whether the members serve HTTPS and require a credential (the setting `api_ledger_keys`).
    pub requires_credentials: bool,
}

impl Default for Founding {
    fn default() -> Self {
        Self {
            version: GENESIS_VERSION,
            names: Vec::new(),
            requires_credentials: false,
        }
    }
}

impl Founding {
    fn name(&self, number: usize) -> String {
        let given = self.names.get(number).cloned();
        given.unwrap_or_else(|| format!("member-{number}"))
    }
}

/// Returns the default directory of member `number` in `dir`.
pub fn member_dir(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("member-{number}"))
}

/// Returns the directory of observer `number` in `dir`.
pub fn observer_dir(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("observer-{number}"))
}

/// Returns the time of this machine's clock, in microseconds since the Unix epoch.
pub fn now_us() -> u64 {
    let since_epoch = UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX)
}

/// Creates `dir/genesis.json` and a directory in `dir` for each member of `cluster`.
///
/// # Errors
///
/// Returns [`NodeError::Key`] if a member already has keys, [`NodeError::Genesis`] if the
/// parameters are invalid, and [`NodeError::System`] if a file cannot be written.
pub fn found(dir: &Path, cluster: &Cluster, founding: &Founding) -> Result<Genesis, NodeError> {
    let member_dir = |number| dir.join(founding.name(number));

    let mut founders = Vec::new();
    for (number, (p2p, _)) in cluster.addresses.iter().enumerate() {
        let name = founding.name(number);
        let made = keys::generate(&member_dir(number), &name, &p2p.to_string())?;
        founders.push(made);
    }

    let genesis = Genesis {
        version: founding.version,
        name: cluster.name.clone(),
        founded_us: now_us(),
        parameters: cluster.parameters.clone(),
        founders,
        successor_of: None,
    };

    let path = dir.join(GENESIS_FILE);
    genesis
        .check()
        .map_err(|source| crate::error::GenesisFile::Wrong {
            path: path.clone(),
            source,
        })?;
    write(&path, &genesis.to_json())?;

    let observers = observers(dir, cluster)?;
    for (number, &(p2p, api)) in cluster.addresses.iter().enumerate() {
        let config = Config {
            neighbours: Neighbours {
                observers: observers.clone(),
                ..cluster.config.neighbours.clone()
            },
            name: founding.name(number),
            ..cluster.config.clone()
        };
        write_files(&member_dir(number), &genesis, founding, config, p2p, api)?;
    }

    for (number, &(p2p, api)) in cluster.observers.iter().enumerate() {
        let mut neighbours = cluster.config.neighbours.clone();
        // With any overlay except the default, observers forward blocks to each other.
        if neighbours.overlay != Neighbours::default().overlay {
            neighbours.observers.clone_from(&observers);
            neighbours.observers.remove(number);
        }

        let config = Config {
            neighbours,
            observer: true,
            name: format!("observer-{number}"),
            ..cluster.config.clone()
        };
        write_files(
            &observer_dir(dir, number),
            &genesis,
            founding,
            config,
            p2p,
            api,
        )?;
    }

    if cluster.config.signs_operations {
        let members = (0..cluster.addresses.len()).map(member_dir);
        let observers = (0..cluster.observers.len()).map(|number| observer_dir(dir, number));
        keys::share_client(&members.chain(observers).collect::<Vec<_>>())?;
    }

    Ok(genesis)
}

/// Generates the observers' keys, and returns their entries for the members' settings.
fn observers(dir: &Path, cluster: &Cluster) -> Result<Vec<Observer>, NodeError> {
    let mut observers = Vec::new();
    for (number, (p2p, _)) in cluster.observers.iter().enumerate() {
        let name = format!("observer-{number}");
        let address = p2p.to_string();
        let made = keys::generate(&observer_dir(dir, number), &name, &address)?;
        observers.push(Observer {
            key: made.identity,
            name,
            address,
        });
    }

    Ok(observers)
}

fn write_files(
    dir: &Path,
    genesis: &Genesis,
    founding: &Founding,
    config: Config,
    listen_p2p: SocketAddr,
    listen_api: SocketAddr,
) -> Result<(), NodeError> {
    write(&dir.join(GENESIS_FILE), &genesis.to_json())?;

    // Without credentials, a caller that chose another address wants the API open.
    let is_open = !founding.requires_credentials && !listen_api.ip().is_loopback();
    let config = Config {
        api_ledger_keys: founding.requires_credentials,
        api_open: Some(is_open),
        listen_p2p,
        listen_api,
        ..config
    };
    write(&dir.join(CONFIG_FILE), &config.to_toml())
}

fn write(path: &Path, text: &str) -> Result<(), NodeError> {
    create_file(path, text.as_bytes()).map_err(|source| NodeError::System {
        what: path.display().to_string(),
        source,
    })
}
