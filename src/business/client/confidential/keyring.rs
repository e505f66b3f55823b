//! The keyring, and how it makes sure that it knows the current state of a space.
//!
//! Every member keeps a rejected envelope, so a writer must not rely on the ledger to reject an old
//! epoch: a removed reader could open the attempt. A proof shows only that a state once existed.
//! The keyring therefore uses a state only if the read is current, or if the state includes a
//! transaction that the keyring has just submitted. A client that lists too few members for a
//! current read also accepts a recent block, and warns.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use consortium_api::{Signers, Submitted, Wait};
use consortium_committee::Height;
use consortium_confidential::EpochKeys;
use consortium_crypto::PublicKey;
use consortium_engine_client::unstable::{Answers, Batcher, lock, timed_out};
use consortium_records::{Answer, ConfidentialSpace, Operation, Query, Transaction, Version, Who};
use futures_util::FutureExt;
use futures_util::future::join;
use tokio::time::{Instant, sleep};

use super::memory::Memory;
use super::opener::{Fetched, Opener, Pages, SPACE_AGE, Seen};
use super::pins::Pins;
use super::{ConfidentialError, OpenedAnswer, Sealer, Unreadable, is_private};
use crate::{Client, ClientError, Keystore, Members, Page};

/// How long a read waits for the certificate of a block that the members have executed.
const CERTIFIED_WITHIN: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(10);

/// Reads and writes confidential spaces with the key of a [`Client`], which must have a genesis
/// file.
///
/// Its methods take and return plain keys and values, and leave those outside `_private/` as they
/// are. Clones share one cache of spaces and secrets.
///
/// ```no_run
/// # use consortium_client::application::records::{NewSpace, Rules, Who};
/// # use consortium_client::confidential::{Keyring, Names};
/// # use consortium_client::{Client, Keystore};
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let keyring = Keyring::new(&client, Some(Keystore::from_environment()?));
/// let partners: [Who; 2] = ["alice".parse()?, "bob".parse()?];
/// let rules = Rules { writers: partners.clone().into(), ..Rules::default() };
/// let space = NewSpace::new("_private/alice/deals/", rules);
/// keyring.create_space(space, &partners, Names::Visible).await?;
/// keyring.put(b"_private/alice/deals/17", b"price 120").await?;
/// let deal = keyring.get(b"_private/alice/deals/17").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Keyring(pub(super) Arc<Inner>);

pub(super) struct Inner {
    pub(super) opener: Opener<ClientPages>,
    pub(super) pins: Pins,
    /// The sealers by prefix, each with the time at which its epoch was current.
    pub(super) sealers: Mutex<BTreeMap<Bytes, (Instant, Sealer)>>,
    /// Lets many concurrent writes share one request for the current epoch. Each field space has a
    /// lock under its prefix, so that no partner waits for another. All others share the empty one.
    pub(super) refreshing: Mutex<BTreeMap<Bytes, Arc<tokio::sync::Mutex<()>>>>,
}

/// The members, as a source of states that include the keyring's own transactions.
///
/// A field space is checked against the lists of all its companies at once, and again every few
/// seconds. Those calls share their requests.
pub(super) struct ClientPages {
    client: Client,
    /// The height of the keyring's newest transaction.
    floor: AtomicU64,
    statuses: Arc<Batcher<(), u64>>,
    signers: Arc<Batcher<Vec<String>, Vec<Signers>>>,
}

async fn ask_executed(members: Members) -> u64 {
    let statuses = members.ask_most(|api, limit| async move { api.status(limit).await });
    let executed = statuses.await.into_iter().flatten();
    let newest = members.newest(executed.map(|status| status.tip.sequence), |sequence| {
        *sequence
    });
    newest.unwrap_or_default()
}

async fn ask_signers(members: Members, names: Vec<String>) -> Vec<Signers> {
    let names = &names;
    let lists = members.ask_most(|api, limit| async move { api.signers_named(names, limit).await });
    lists.await.into_iter().flatten().collect()
}

/// Returns the result of a batch in which all `count` calls have the same answer.
fn same_for_all<A: Clone>(answer: A, count: usize) -> Answers<A> {
    Answers {
        each: vec![Some(answer); count],
        lacks_route: false,
    }
}

impl ClientPages {
    /// Returns a number of transactions that at least one correct member has executed.
    async fn executed(&self) -> u64 {
        let Ok(members) = self.client.members() else {
            return 0;
        };

        let alone = ask_executed(members.clone()).boxed();
        let together = move |calls: Vec<()>| {
            let executed = ask_executed(members);
            async move { same_for_all(executed.await, calls.len()) }.boxed()
        };
        self.statuses.ask((), Box::new(together), alone).await
    }

    #[crate::compiled_once]
    async fn query(&self, query: Query) -> Result<Page, ClientError> {
        let shared = &self.client.shared;
        let is_shared = matches!(query, Query::Confidential { .. } | Query::Signatures(_))
            && shared.rules.genesis().is_some();
        let members = match self.client.members() {
            Ok(members) if is_shared => members,
            Ok(_) | Err(_) => return self.client.query(query).await,
        };

        let known = shared.known_height();
        let page = shared
            .queries
            .query_since(&members, known, query, &shared.rules);
        page.await.map_err(|error| self.client.failed(error))
    }
}

impl Pages for ClientPages {
    type Error = ClientError;

    async fn first(&self, query: Query) -> Result<Page, ClientError> {
        let floor = self.floor.load(Ordering::Relaxed);
        let limit = self.client.shared.options.limit;
        let read = || self.query(query.clone());
        let (executed, page) = join(self.executed(), read()).await;
        let mut page = page?;

        let start = Instant::now();
        loop {
            let is_recent = page.sequence >= executed || start.elapsed() >= CERTIFIED_WITHIN;
            if page.height.0 >= floor && is_recent {
                return Ok(page);
            }
            if page.height.0 < floor && start.elapsed() >= limit {
                let shown = page.height;
                return Err(timed_out(
                    limit,
                    format!("the members prove only height {shown}, but {floor} is certified"),
                ));
            }

            sleep(RETRY.max(start.elapsed() / 4)).await;
            page = read().await?;
        }
    }

    async fn next(&self, page: &Page) -> Result<Option<Page>, ClientError> {
        self.client.next_page(page).await
    }

    async fn envelope(&self, key: &[u8], stand_in: &[u8]) -> Result<Fetched, ClientError> {
        let members = self.client.members()?;
        let fetched = Fetched::confirmed(&members, key, stand_in, &self.client.shared.rules).await;
        fetched.map_err(|error| self.client.failed(error))
    }
}

impl Keyring {
    /// Creates a keyring for the key of `client`.
    ///
    /// The keyring remembers each space that it writes to, in order to notice a takeover or an old
    /// epoch. With a `keystore`, that memory outlasts the process.
    pub fn new(client: &Client, keystore: Option<Keystore>) -> Self {
        let chain = *client.shared.rules.chain();
        let secret = client.shared.secret.clone();
        let genesis = client.shared.rules.genesis();
        let predecessor = genesis.and_then(|genesis| Some(genesis.successor_of?.chain));
        let pages = ClientPages {
            client: client.clone(),
            floor: AtomicU64::new(0),
            statuses: Batcher::new(),
            signers: Batcher::new(),
        };

        Self(Arc::new(Inner {
            opener: Opener::new(pages, chain, Some(secret)),
            pins: Pins(Memory::new(keystore, chain, predecessor)),
            sealers: Mutex::default(),
            refreshing: Mutex::default(),
        }))
    }

    /// Returns the client that signs for this keyring.
    pub fn client(&self) -> &Client {
        &self.0.opener.pages.client
    }

    /// Makes the next use of each space read it again. Call this after the result code
    /// `stale_epoch` if you submit sealed operations yourself.
    pub fn expire(&self) {
        lock(&self.0.sealers).clear();
        self.0.opener.expire();
    }

    /// Returns the confidential space that contains `key`, which may have been removed. The answer
    /// can be up to five seconds old.
    pub async fn space(&self, key: &[u8]) -> Result<Option<ConfidentialSpace>, ConfidentialError> {
        let seen = self.0.opener.find(key).await?;
        Ok(seen.map(|seen| seen.space.clone()))
    }

    /// Returns the confidential spaces that overlap `prefix`, which is sent to the members.
    pub async fn spaces(&self, prefix: &[u8]) -> Result<Vec<ConfidentialSpace>, ConfidentialError> {
        let mut spaces = Vec::new();
        for prefix in self.0.opener.prefixes(prefix).await? {
            let seen = self.0.opener.load(&prefix, 1).await?;
            let seen = seen.filter(|seen| !seen.space.is_removed);
            spaces.extend(seen.map(|seen| seen.space.clone()));
        }
        Ok(spaces)
    }

    /// Returns the key under which the ledger stores `key`.
    pub async fn stored_key(&self, key: &[u8]) -> Result<Bytes, ConfidentialError> {
        self.0.opener.stored_key(key).await
    }

    /// Returns the newest version of `key` with its decrypted value, or `None` if it has no value.
    /// A confidential value that was erased gives [`ConfidentialError::Forgotten`].
    pub async fn get(&self, key: &[u8]) -> Result<Option<Version>, ConfidentialError> {
        let query = Query::Get(Bytes::copy_from_slice(key), None);
        let mut opened = self.query(query).await?;
        if let Some(unreadable) = opened.unreadable.pop() {
            return Err(unreadable.error);
        }

        let version = opened.answer.entries.pop().and_then(|entry| entry.version);
        let version = version.filter(|version| version.value.is_some());
        if version.as_ref().is_some_and(|version| version.is_forgotten) && is_private(key) {
            let key = Bytes::copy_from_slice(key);
            return Err(ConfidentialError::Forgotten { key });
        }
        Ok(version)
    }

    /// Reads and decrypts all pages of a get, list, history or diff query. In a space with hidden
    /// names, a list or a diff reads the whole space and selects the range itself.
    pub async fn query(&self, query: Query) -> Result<OpenedAnswer, ConfidentialError> {
        self.0.opener.query(query).await
    }

    /// Returns `query` as the members may see it, for reading page by page with
    /// [`Client::query`] and [`Keyring::open_answer`].
    pub async fn stored_query(&self, query: Query) -> Result<Query, ConfidentialError> {
        let place = self.0.opener.place_of(&query).await?;
        self.0.opener.stored_query_at(&place, query).await
    }

    /// Decrypts the keys and values in `answer`, and returns the versions that do not open.
    pub async fn open_answer(
        &self,
        answer: &mut Answer,
    ) -> Result<Vec<Unreadable>, ConfidentialError> {
        self.0.opener.open_answer(answer).await
    }

    /// Returns the secrets of one epoch of the space that contains the public `key`.
    pub async fn epoch_keys(
        &self,
        key: &[u8],
        epoch: u32,
    ) -> Result<Arc<EpochKeys>, ConfidentialError> {
        let seen = self.0.opener.of_stored(key, epoch).await?;
        let seen = seen.ok_or_else(|| <ConfidentialError>::no_space(key))?;
        self.0.opener.keys(&seen, epoch).await
    }

    /// Decrypts a transaction that `signer` sealed, and fails if any envelope or hidden name does
    /// not open. Call this before you accept an agreement.
    pub async fn open_transaction(
        &self,
        sealed: &Transaction,
        signer: &PublicKey,
    ) -> Result<Transaction, ConfidentialError> {
        self.0.opener.open_transaction(sealed, signer).await
    }

    /// Decrypts the operation of an event, which `signer` sealed. For the acceptance of an
    /// agreement, that is the proposer.
    pub async fn open_operation(
        &self,
        operation: &[u8],
        signer: &PublicKey,
    ) -> Result<Bytes, ConfidentialError> {
        let (opened, errors) = self.0.opener.open_partly(operation, signer).await?;
        errors.into_iter().next().map_or(Ok(opened), Err)
    }

    /// Returns the current state of the space that contains `key`.
    #[crate::compiled_once]
    pub(super) async fn current(&self, key: &[u8]) -> Result<Arc<Seen>, ConfidentialError> {
        let none = || ConfidentialError::no_space(key);
        let seen = self.0.opener.existing(key).await?.ok_or_else(none)?;

        if !self.0.pins.is_ahead_of(&seen.space) && self.accepts(&seen) {
            return Ok(seen);
        }

        self.execute(&Operation::Transact(Transaction::default()))
            .await?;
        self.0.opener.existing(key).await?.ok_or_else(none)
    }

    /// Returns whether `seen` can be relied on without a write that confirms it.
    fn accepts(&self, seen: &Seen) -> bool {
        let shared = &self.client().shared;
        let sizes = shared.rules.sizes();
        let listed = shared.known_members().transport.members_count();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let is_recent = now.abs_diff(Duration::from_micros(seen.time_us)) < SPACE_AGE;

        // A single member could show a state from a time when it was a quorum by itself.
        sizes.q > 1 || listed > 1 || is_recent
    }

    /// Submits an operation that needs no sealing, and waits until it is durable.
    pub(super) async fn execute(
        &self,
        operation: &Operation,
    ) -> Result<Submitted, ConfidentialError> {
        let bytes = operation.to_bytes().map_err(<ConfidentialError>::invalid)?;
        let submitted = self.client().submit(bytes.into(), Wait::Durable).await?;
        self.note(&submitted);
        Ok(submitted)
    }

    /// Returns the key that this client has seen or accepted for `who`.
    pub fn remembered_key(&self, who: &Who) -> Result<Option<PublicKey>, ClientError> {
        self.0.pins.key_of(who)
    }

    /// Makes later reads include `submitted`. Its height is verified only if it has a result.
    pub(super) fn note(&self, submitted: &Submitted) {
        if submitted.result.is_some() {
            self.include(submitted.height);
        }
    }

    /// Makes later reads include the verified `height`.
    pub fn include(&self, height: Height) {
        let floor = &self.0.opener.pages.floor;
        floor.fetch_max(height.0, Ordering::Relaxed);
    }

    /// Returns what each member says about the `wanted` names or keys, and possibly about others.
    /// It comes without a proof.
    pub(super) async fn signers(&self, wanted: &[impl ToString]) -> Vec<Signers> {
        let names = Vec::from_iter(wanted.iter().map(ToString::to_string));
        let Ok(members) = self.client().members() else {
            return Vec::new();
        };

        let alone = ask_signers(members.clone(), names.clone()).boxed();
        let together = move |calls: Vec<Vec<String>>| {
            let mut all = calls.concat();
            all.sort();
            all.dedup();
            let lists = ask_signers(members, all);
            async move { same_for_all(lists.await, calls.len()) }.boxed()
        };
        let signers = &self.0.opener.pages.signers;
        signers.ask(names, Box::new(together), alone).await
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Change, Verified};
    use super::*;

    /// This only has to compile: a program must be able to use a keyring in a spawned task.
    fn _futures_are_send(keyring: &Keyring, opener: &Opener<Verified>, query: &Query) {
        fn is_send(_: impl Send) {}
        is_send(keyring.put(b"", b""));
        is_send(keyring.change_readers(b"", &Change::default()));
        is_send(keyring.query(query.clone()));
        is_send(keyring.open_operation(b"", &keyring.client().public()));
        is_send(keyring.forget(b""));
        is_send(opener.disclose(b"", None));
        is_send(opener.query(query.clone()));
    }
}
