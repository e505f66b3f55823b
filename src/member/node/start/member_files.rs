//! Opens and checks a member's genesis file, keys and data directory.
//!
//! A consensus key is used only with the data directory (the *store*) for which it was created. If
//! that directory was swapped or emptied, it has no record of what the key has signed, so the
//! member could contradict its own votes.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use consortium_application::{Plugin, Registry, newest_rules};
use consortium_blocks::Genesis;
use consortium_committee::{MemberId, View};
use consortium_crypto::Verifier;
use consortium_datadir::config::Config;
use consortium_datadir::contacts::has_joined;
use consortium_datadir::error::{NodeError, Unusable};
use consortium_datadir::keys::seat_keys::SeatKeys;
use consortium_datadir::keys::{self, KeyError};
use consortium_datadir::member_dir::folder_access::{self, Purpose};
use consortium_datadir::member_dir::upgrade_files::Fence;
use consortium_datadir::predecessor_state::{PredecessorState, note_checked};
use consortium_datadir::read_genesis;
use consortium_datadir::store::page_store::CacheOptions;
use consortium_replica::newcomer_overlay::NewcomerOverlay;
use consortium_replica::{Options as ReplicaOptions, Record, check_committee_engine, log_records};
use consortium_storage::{Follower, Store, StoreError, StoreId, check_engine};

use super::open_files::make_room;
use crate::handle::services::Providers;
use crate::overlay;
use crate::recovery::{self, Opening, Recovered};
use crate::status::progress::Progress;
use crate::threads::identity::{MemberIdentity, client_key};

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

/// The result of every check that needs no lock and changes no file. `start` and `config check`
/// share it, so that they reject the same directories.
pub(crate) struct Validated {
    who: MemberIdentity,
    carried: Option<PredecessorState>,
    view: View,
    plugin: &'static Plugin,
    providers: Providers,
    /// The id that the data directory must have.
    store: StoreId,
    has_voted: bool,
}

impl Validated {
    pub(crate) fn read(options: &Options) -> Result<Self, NodeError> {
        let dir = &options.dir;
        let genesis = read_genesis(dir, &options.config)?;
        let plugin = Registry::standard()?.get(genesis.parameters.application_name())?;
        let providers = Providers::of(&*(plugin.make)())?;
        let document = dir.join(&options.config.genesis);
        let carried = PredecessorState::load(&genesis, &document, plugin.make)?;

        let identity = keys::identity(dir)?;
        let signs = options.config.signs_operations;
        let client = signs.then(|| client_key(dir, &identity)).transpose()?;
        let held = keys::read_held(dir)?;

        let me = MemberId::of(&identity.public());
        let view = genesis.view();
        let view = view.expect("a validated genesis file must define the first view");
        let is_founder = view.seat_of(&me).is_some();
        let has_joined = !is_founder && has_joined(dir, &genesis.chain());
        if is_founder == options.config.observer && !has_joined {
            let dir = dir.clone();
            let chain = genesis.chain();
            let member = me;
            return Err(if is_founder {
                Unusable::Seated { dir, member }
            } else {
                Unusable::Stranger { dir, member, chain }
            }
            .into());
        }

        // Check permissions first, because unreadable data would look like lost data.
        folder_access::check_data(dir, &options.config, Purpose::Run)?;
        let data = dir.join(&options.config.data);
        let has_voted = held.iter().any(|key| key.is_bound);
        if has_voted && is_empty_dir(&data.join("log")) {
            return Err(Unusable::Wiped { dir: data }.into());
        }

        let store = match held.first() {
            Some(key) => key.store,
            // The consensus key normally tells us the data directory's id. A member that has left
            // the committee has no such key, so read the id from the directory itself.
            None => Store::read_id(&data).map_err(|_| KeyError::Missing {
                path: dir.join(keys::CONSENSUS_FILE),
            })?,
        };

        let who = MemberIdentity {
            chain: genesis.chain(),
            name: name_of(&genesis, &me, &options.config),
            genesis,
            identity,
            me,
            client,
        };
        let valid = Self {
            who,
            carried,
            view,
            plugin,
            providers,
            store,
            has_voted,
        };

        match Store::read_id(&data) {
            Err(StoreError::Missing { .. }) => {}
            found => drop(valid.check_store(&data, found?)?),
        }
        valid.check_chain(&data)?;
        valid.check_settings(options)?;
        Ok(valid)
    }

    /// Checks that the directory `data`, whose id is `found`, suits our keys and this program.
    fn check_store(&self, data: &Path, found: StoreId) -> Result<Fence, NodeError> {
        if found != self.store {
            let dir = data.into();
            let expected = self.store;
            return Err(Unusable::OtherStore {
                dir,
                found,
                expected,
            }
            .into());
        }

        let supported = newest_rules(&*(self.plugin.make)());
        Fence::open(data, self.who.genesis.rules(), supported)
    }

    /// Checks that the first block in the log belongs to the chain of the genesis file.
    fn check_chain(&self, data: &Path) -> Result<(), Unusable> {
        let mut chain = None;
        let read = Follower::read_only(&data.join("log"), self.store).advance(&mut |record| {
            if let Ok(Record::Block(block)) = log_records::decode(record.kind, record.payload) {
                chain = Some(block.header.chain);
            }
            chain.is_none()
        });
        read.ok(); // Only recovery knows whether the member still needs an unreadable file.

        let dir = data.into();
        let expected = self.who.chain;
        match chain.filter(|found| *found != expected) {
            Some(found) => Err(Unusable::OtherChain {
                dir,
                found,
                expected,
            }),
            None => Ok(()),
        }
    }

    /// Checks the settings that depend on this build, the ledger or the process's limits.
    fn check_settings(&self, options: &Options) -> Result<(), NodeError> {
        let config = &options.config;
        check_engine(
            &options.dir.join(&config.data).join("tables"),
            &config.tables,
        )?;
        let committee_engine = &self.who.genesis.parameters.committee_engine;
        check_committee_engine(committee_engine).map_err(NodeError::Plug)?;

        let replica = unseeded_replica(&self.who, config);
        if let Some(made) = NewcomerOverlay::new(&replica).map_err(NodeError::Plug)? {
            overlay::prepare(&options.dir, config, made.overlay())?;
        }

        let founders = self.who.genesis.founders.len();
        // Reserve descriptors for observers if possible, but start without them otherwise.
        make_room(founders + config.neighbours.observers.len()).or_else(|_| make_room(founders))
    }
}

/// Returns whether `folder` is empty or missing.
pub(crate) fn is_empty_dir(folder: &Path) -> bool {
    !fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some())
}

/// Returns the replica's options with a fixed seed, which is enough to check its plug-ins.
fn unseeded_replica(who: &MemberIdentity, config: &Config) -> ReplicaOptions {
    ReplicaOptions {
        me: who.me,
        genesis: who.genesis.clone(),
        verifier: Verifier::ed25519(),
        identity: who.identity.clone(),
        overlay: config.neighbours.overlay.clone(),
        seed: [0; 32],
        first_counter: 0,
        pace: config.timing.pace(),
        resend: config.timing.resend(),
        makes_keys: true,
    }
}

/// The checked files from which a member starts.
pub(crate) struct MemberFiles {
    pub(crate) who: MemberIdentity,
    /// The inherited initial state, if this ledger continues an earlier one.
    pub(super) carried: Option<PredecessorState>,
    view: View,
    pub(super) plugin: &'static Plugin,
    pub(super) providers: Providers,

    pub(super) store: Store,
    pub(super) fence: Fence,
    pub(crate) keys: SeatKeys,
    /// Whether one of our consensus keys may have voted.
    pub(super) has_voted: bool,
}

impl MemberFiles {
    pub(crate) fn open(options: &Options) -> Result<Self, NodeError> {
        let valid = Validated::read(options)?;
        let dir = &options.dir;
        let data = options.dir.join(&options.config.data);
        if let Err(error) = folder_access::check_keys(dir) {
            tracing::warn!(
                "this member will not be able to create a key for the next view: {error}"
            );
        }

        let store = Store::open(&data, valid.store)?;
        if let Some(carried) = &valid.carried {
            note_checked(carried);
        }

        Ok(Self {
            // Another process may have changed the directory before we locked it.
            fence: valid.check_store(&data, store.id())?,
            keys: SeatKeys::open(dir, valid.who.me, store.id())?,
            who: valid.who,
            carried: valid.carried,
            view: valid.view,
            plugin: valid.plugin,
            providers: valid.providers,

            store,
            has_voted: valid.has_voted,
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
            seed,
            first_counter,
            ..unseeded_replica(&self.who, config)
        }
    }

    /// Opens the log and the local database, and replays the log up to its last block.
    pub(crate) fn recover(
        &self,
        options: &Options,
        progress: &Progress,
    ) -> Result<Recovered, NodeError> {
        let config = &options.config;
        let cache_bytes = config.state_cache_bytes();
        tracing::info!(state_cache_mib = cache_bytes >> 20, "opening the state");

        let opening = Opening {
            store: &self.store,
            genesis: &self.who.genesis,
            view: &self.view,
            tables: (
                &config.tables,
                u64::from(config.resources.tables_cache_mib) << 20,
            ),
            cache: CacheOptions {
                bytes: Some(cache_bytes),
                ..CacheOptions::default()
            },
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
