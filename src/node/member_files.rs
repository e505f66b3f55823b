//! Opens and checks a member's genesis file, keys and data directory.
//!
//! A consensus key is used only with the data directory (the *store*) for which it was created. If
//! that directory was swapped or emptied, it has no record of what the key has signed, so the
//! member could contradict its own votes.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use consortium_application::{Plugin, Registry, newest_rules};
use consortium_blocks::{Genesis, saved_text};
use consortium_committee::{MemberId, View};
use consortium_crypto::{SecretKey, Verifier};
use consortium_replica::Options as ReplicaOptions;
use consortium_storage::Store;

use super::config::Config;
use super::error::{GenesisFile, NodeError, Unusable};
use super::folder_access::{self, Purpose};
use super::identity::{MemberIdentity, client_key};
use super::keys;
use super::keys::seat_keys::SeatKeys;
use super::predecessor_state::PredecessorState;
use super::progress::Progress;
use super::recovery::{self, Opening, Recovered};
use super::upgrade_files::Fence;

/// The options for starting a [`Node`](crate::Node).
#[derive(Debug)]
pub struct Options {
    /// The member's directory.
    pub dir: PathBuf,
    /// The member's settings.
    pub config: Config,
    /// An already bound socket for connections from members. If it is `None`, `listen_p2p` is
    /// bound.
    pub p2p: Option<TcpListener>,
}

impl Options {
    /// Loads the settings of the member in `dir` from its file and the environment.
    ///
    /// # Errors
    ///
    /// Returns [`NodeError::Config`] if the settings cannot be read or are invalid.
    pub fn load(dir: &Path) -> Result<Self, NodeError> {
        Ok(Self {
            dir: dir.into(),
            config: Config::load(dir)?,
            p2p: None,
        })
    }
}

/// Reads the genesis file that `config` specifies for the member in `dir`.
///
/// # Errors
///
/// Fails if the file cannot be read or is invalid.
pub fn read_genesis(dir: &Path, config: &Config) -> Result<Genesis, GenesisFile> {
    let path = dir.join(&config.genesis);
    let text = fs::read(&path).and_then(|bytes| Ok(saved_text(&bytes)?));
    let text = match text {
        Ok(text) => text,
        Err(source) => return Err(GenesisFile::Read { path, source }),
    };
    Genesis::from_json(&text).map_err(|source| GenesisFile::Wrong { path, source })
}

/// The checked files from which a member starts.
pub(crate) struct MemberFiles {
    pub(crate) genesis: Genesis,
    /// The inherited initial state, if this ledger continues an earlier one.
    pub(super) carried: Option<PredecessorState>,
    view: View,
    pub(super) plugin: &'static Plugin,
    pub(crate) identity: SecretKey,
    /// The key that signs callers' operations, if `signs_operations` is set.
    client: Option<SecretKey>,
    pub(crate) me: MemberId,
    pub(super) store: Store,
    pub(super) fence: Fence,
    pub(crate) keys: SeatKeys,
    /// Whether one of our consensus keys may have voted.
    pub(super) has_voted: bool,
}

impl MemberFiles {
    pub(crate) fn open(options: &Options) -> Result<Self, NodeError> {
        let dir = &options.dir;
        let genesis = read_genesis(dir, &options.config)?;
        let plugin = Registry::standard()?.get(genesis.parameters.application_name())?;
        let document = dir.join(&options.config.genesis);
        let carried = PredecessorState::load(&genesis, &document, plugin.make)?;
        let identity = keys::identity(dir)?;
        let signs = options.config.signs_operations;
        let client = signs.then(|| client_key(dir, &identity)).transpose()?;
        let held = keys::held(dir)?;
        let me = MemberId::of(&identity.public());
        let view = genesis.view();
        let view = view.expect("a validated genesis file must define the first view");
        let is_founder = view.seat_of(&me).is_some();
        if is_founder == options.config.observer {
            let (dir, chain, member) = (dir.clone(), genesis.chain(), me);
            return Err(if is_founder {
                Unusable::Seated { dir, member }
            } else {
                Unusable::Stranger { dir, member, chain }
            }
            .into());
        }
        // Check permissions first, because unreadable data would look like lost data.
        folder_access::check_data(dir, &options.config, Purpose::Run)?;
        if let Err(error) = folder_access::check_keys(dir) {
            tracing::warn!(
                "this member will not be able to create a key for the next view: {error}"
            );
        }
        let data = dir.join(&options.config.data);
        let has_voted = held.iter().flatten().any(|key| key.is_bound);
        if has_voted && !data.join("log").is_dir() {
            return Err(Unusable::Wiped { dir: data }.into());
        }
        let expected = match held.iter().flatten().next() {
            Some(key) => key.store,
            // The consensus key normally tells us the data directory's id. A member that has left
            // the committee has no such key, so read the id from the directory itself.
            None => Store::read_id(&data).or_else(|_| keys::consensus(dir).map(|key| key.store))?,
        };
        let store = Store::open(&data, expected)?;
        if store.id() != expected {
            let found = store.id();
            return Err(Unusable::OtherStore {
                dir: data,
                found,
                expected,
            }
            .into());
        }
        let supported = newest_rules(&*(plugin.make)());
        Ok(Self {
            fence: Fence::open(&data, genesis.rules(), supported)?,
            genesis,
            carried,
            view,
            plugin,
            identity,
            client,
            me,
            keys: SeatKeys::open(dir, me, store.id())?,
            store,
            has_voted,
        })
    }

    /// Returns the replica's options, with the given random seed and the initial value of the
    /// counter for overlay messages.
    pub(crate) fn replica(
        &self,
        config: &Config,
        seed: [u8; 32],
        first_counter: u64,
    ) -> ReplicaOptions {
        ReplicaOptions {
            me: self.me,
            genesis: self.genesis.clone(),
            verifier: Verifier::ed25519(),
            identity: self.identity.clone(),
            overlay: config.neighbours.overlay.clone(),
            seed,
            first_counter,
            pace: config.timing.pace(),
            resend: config.timing.resend(),
            makes_keys: true,
        }
    }

    /// Opens the log and the local database, and replays the log up to its last block.
    pub(crate) fn recover(
        &self,
        config: &Config,
        progress: &Progress,
    ) -> Result<Recovered, NodeError> {
        let opening = Opening {
            store: &self.store,
            genesis: &self.genesis,
            view: &self.view,
            tables: (
                &config.tables,
                u64::from(config.resources.tables_cache_mib) << 20,
            ),
            log_file_bytes: config.resources.log_file_mib << 20,
            keeps_history: !config.resources.prune,
            make: self.plugin.make,
            carried: self.carried.as_ref(),
            progress,
        };
        let recovered = recovery::recover(&opening, &|view| self.keys.secret(view))?;
        if self.has_voted && recovered.is_new {
            let dir = self.store.dir().into();
            return Err(Unusable::Wiped { dir }.into());
        }
        Ok(recovered)
    }

    /// Returns the identity that the member's handles use.
    pub(crate) fn who(&self, config: &Config) -> MemberIdentity {
        MemberIdentity {
            genesis: self.genesis.clone(),
            identity: self.identity.clone(),
            me: self.me,
            name: name_of(&self.genesis, &self.me, config),
            client: self.client.clone(),
        }
    }
}

/// Returns this member's name from the settings, or else from the genesis file.
pub(crate) fn name_of(genesis: &Genesis, me: &MemberId, config: &Config) -> String {
    let mut founders = genesis.founders.iter();
    let found = founders.find(|founder| MemberId::of(&founder.identity) == *me);
    match (config.name.is_empty(), found) {
        (true, Some(founder)) => founder.name.clone(),
        (true, None) | (false, _) => config.name.clone(),
    }
}
