//! What all requests share.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};

use consortium_api::BOOTSTRAPPING;
use consortium_business_procedures::ledger::Clients;
use consortium_business_procedures::{Ledger, RequestError};
use consortium_client::confidential::Keyring;
use consortium_client::entries::Entries;
use consortium_client::unstable::{lock, with_id_store};
use consortium_client::{Client, Keystore};
use consortium_crypto::{Digest, PublicKey, SecretKey};
use consortium_records::Query;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;

use crate::access::files::Files;
use crate::actions::scan::Scans;
use crate::agreements::inbox::Gists;
use crate::agreements::obstacles::Obstacles;
use crate::agreements::{closings, two_people};
use crate::config::Config;
use crate::erasure;
use crate::figures::KeptTallies;
use crate::migrate::create_memberships;
use crate::mirror::Mirror;
use crate::problem::Problem;
use crate::store::Store;
use crate::writes::log::WriteLog;
use crate::writes::signed::SignedTransactions;
use crate::writes::unconfirmed::Unconfirmed;

const STORE_FILE: &str = "state.redb";
const LOG_DIR: &str = "journal";
const COPY_FILE: &str = "lists.cache";
/// The most requests that have a thread while they wait for the members. Further ones queue.
const THREADS_MAX: usize = 64;
/// The most writes that are under way, including those whose callers have disconnected.
const WRITES_MAX: usize = 512;
/// The most lists that are computed at once. They have threads of their own, so that they work
/// while the members do not respond.
const SEARCHES_MAX: usize = 4;

/// The names of the errors while members are down, starting, stopping, overloaded or too few.
const TEMPORARY_ERRORS: [&str; 11] = [
    "unreachable",
    "timed_out",
    BOOTSTRAPPING,
    "behind",
    "closing",
    "too_many_connections",
    "not_ready",
    "not_current",
    "busy",
    "rate_limited",
    "unconfirmed",
];

/// Returns whether a desk should wait and start again after the error with this stable name.
pub fn is_temporary(error_name: &str) -> bool {
    TEMPORARY_ERRORS.contains(&error_name)
}

/// The inputs that a desk needs to start.
pub struct Setup {
    /// The directory with its settings and its state.
    pub dir: PathBuf,
    /// The settings.
    pub config: Config,
    /// The members, with the genesis file.
    pub ledger: Ledger,
    /// The key of one of the company's named clients.
    pub key: SecretKey,
    /// Where the client remembers its partners' keys, so that `client accept` can update them.
    pub keystore: Keystore,
}

/// The reason why a desk cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The members cannot be reached.
    #[error(transparent)]
    Ledger(#[from] RequestError),
    /// The rulebook cannot be read.
    #[error("{0}")]
    Rulebook(String),
    /// Only a named client can record people, and a desk must not hold a member's vote.
    #[error("the key {0} is not a named client of a member")]
    NotClient(PublicKey),
    /// Another desk uses the directory.
    #[error("another desk uses {}", .0.display())]
    InUse(PathBuf),
    /// A file cannot be used.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The address is taken, or is not one of this machine.
    #[error("cannot listen on {0}: {1}")]
    Listen(SocketAddr, io::Error),
}

impl StartError {
    pub(crate) fn file(path: impl Into<PathBuf>, error: impl ToString) -> Self {
        Self::File {
            path: path.into(),
            reason: error.to_string(),
        }
    }
}

pub(crate) struct Desk {
    pub(crate) config: Config,
    pub(crate) company: String,
    /// The name of the desk's key, such as `hospital/desk`.
    pub(crate) signer: String,
    pub(crate) chain: Digest,
    pub(crate) ledger: Ledger,
    pub(crate) client: Client,
    pub(crate) entries: Entries,
    pub(crate) keystore: Keystore,
    pub(crate) files: Files,
    pub(crate) store: Arc<Store>,
    pub(crate) log: Arc<WriteLog>,
    pub(crate) mirror: Mirror,
    pub(crate) gists: Gists,
    pub(crate) obstacles: Obstacles,
    pub(crate) scans: Scans,
    pub(crate) tallies: KeptTallies,
    pub(crate) waiting_closings: closings::Cache,
    pub(crate) two_people_prefixes: Mutex<two_people::Prefixes>,
    pub(crate) unconfirmed: Unconfirmed,
    pub(crate) checked_erasures: erasure::Checked,
    locks: Mutex<HashMap<Digest, Weak<Semaphore>>>,
    threads: Arc<Semaphore>,
    writes: Arc<Semaphore>,
    searches: Arc<Semaphore>,
}

impl Desk {
    pub(crate) async fn open(setup: Setup) -> Result<Self, StartError> {
        let Setup {
            dir,
            config,
            ledger,
            key,
            keystore,
        } = setup;

        // The members are asked before the store is locked, so that a start can be repeated until
        // they respond.
        let chain = *ledger.trust()?.chain();
        let names = ledger.signers().await?;
        let own = names.entry_of(&key.public());
        let Some(own) = own.filter(|entry| entry.client.is_some()) else {
            return Err(StartError::NotClient(key.public()));
        };

        let client = ledger.records_client(key.clone()).await?;
        let page = client.query(Query::rulebook()).await;
        let page = page.map_err(RequestError::from)?;

        let files = Files::open(&dir).map_err(|error| StartError::file(&dir, error))?;
        if files.has_pseudonym_key() && !dir.join(STORE_FILE).exists() {
            tracing::warn!(
                "these files come from a desk whose drafts, approvals and results of requests this \
                 one lacks. See docs/operate/backup.md#restore-a-desk"
            );
        }
        let store = match Store::open(&dir.join(STORE_FILE), &key) {
            Ok(store) => Arc::new(store),
            Err(redb::Error::DatabaseAlreadyOpen) => return Err(StartError::InUse(dir)),
            Err(error) => return Err(StartError::file(dir.join(STORE_FILE), error)),
        };

        let log = WriteLog::open(&dir.join(LOG_DIR), &store).await;
        let log = Arc::new(log.map_err(|error| StartError::file(dir.join(LOG_DIR), error))?);
        let keystore = with_id_store(keystore, Arc::new(SignedTransactions::new(&log)));

        let created = files.create_pseudonym_key();
        created.map_err(|error| StartError::file(&dir, error))?;

        let migrated = create_memberships(&config, &files, &store);
        migrated.map_err(|problem| StartError::file(&dir, problem.message))?;

        let prefixes = two_people::remembered(&store, &config);
        let prefixes = prefixes.map_err(|problem| StartError::file(&dir, problem.message))?;

        // Nobody can make the key a reader before it has announced its reading key.
        let keyring = Keyring::new(&client, Some(keystore.clone()));
        if let Err(error) = Box::pin(keyring.announce()).await {
            tracing::warn!(%error, "cannot announce the desk's reading key");
        }

        let bytes_max = config.memory_mib.saturating_mul(1 << 20);
        let mirror = Mirror::new(page, bytes_max, dir.join(COPY_FILE));
        Ok(Self {
            mirror: mirror.map_err(|problem| StartError::Rulebook(problem.message))?,
            entries: client.entries().with_keystore(keystore.clone()),
            company: own.member.clone(),
            signer: own.name.clone(),
            config,
            chain,
            ledger,
            client,
            keystore,
            files,
            store,
            log,
            gists: Gists::default(),
            obstacles: Obstacles::default(),
            scans: Scans::default(),
            tallies: KeptTallies::default(),
            waiting_closings: closings::Cache::default(),
            two_people_prefixes: Mutex::new(prefixes),
            unconfirmed: Unconfirmed::default(),
            checked_erasures: erasure::Checked::default(),
            locks: Mutex::default(),
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
            writes: Arc::new(Semaphore::new(WRITES_MAX)),
            searches: Arc::new(Semaphore::new(SEARCHES_MAX)),
        })
    }

    /// Waits until no other request works on `id`.
    pub(crate) async fn lock(&self, id: Digest) -> OwnedSemaphorePermit {
        self.share(id, 1).await
    }

    /// Waits until fewer than `holders_max` requests work on `id`.
    pub(crate) async fn share(&self, id: Digest, holders_max: usize) -> OwnedSemaphorePermit {
        let lock = {
            let mut locks = lock(&self.locks);
            if locks.len() == locks.capacity() {
                locks.retain(|_, lock| lock.strong_count() > 0);
            }

            let lock = locks.get(&id).and_then(Weak::upgrade);
            let lock = lock.unwrap_or_else(|| Arc::new(Semaphore::new(holders_max)));
            locks.insert(id, Arc::downgrade(&lock));
            lock
        };
        lock.acquire_owned().await.expect("nothing closes a lock")
    }

    /// Runs `write` in a task of its own, so that it finishes even if its caller disconnects.
    pub(crate) async fn spawn_write<T: Send + 'static>(
        &self,
        write: impl Future<Output = Result<T, Problem>> + Send + 'static,
    ) -> Result<T, Problem> {
        let permit = Arc::clone(&self.writes).acquire_owned().await;
        let task = tokio::spawn(async move {
            let _permit = permit;
            write.await
        });
        task.await.map_err(Problem::internal)?
    }

    /// Returns whether the desk cannot save what it must remember.
    pub(crate) fn has_disk_failed(&self) -> bool {
        self.store.has_failed() || self.log.has_failed()
    }

    /// Runs `work` on a thread of its own, because it computes for long or cannot move between
    /// threads. It finishes even if its caller disconnects.
    pub(crate) async fn on_thread<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl AsyncFnOnce(&Self) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        self.run_among(&self.threads, work).await
    }

    /// Like [`Desk::on_thread`], for work that needs only the desk's memory.
    pub(crate) async fn search<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        self.run_among(&self.searches, async move |desk| work(desk))
            .await
    }

    async fn run_among<T: Send + 'static>(
        self: &Arc<Self>,
        threads: &Arc<Semaphore>,
        work: impl AsyncFnOnce(&Self) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let permit = Arc::clone(threads).acquire_owned().await;
        let desk = Arc::clone(self);
        let runtime = Handle::current();
        let thread = spawn_blocking(move || {
            let _permit = permit;
            runtime.block_on(Box::pin(work(&desk)))
        });
        thread.await.map_err(Problem::internal)?
    }
}
