//! Finds confidential spaces and a reader's grants in verified state, and caches them.
//!
//! The state comes from any source of [`Pages`], so that members and archives are read alike.
//! `place` explains how the space of a caller's key is found without revealing a hidden name.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::ProblemCode;
use consortium_committee::Height;
use consortium_confidential::{Disclosure, EpochKeys, Header, Names, Opened, PRIVATE, Space};
use consortium_crypto::{Digest, PublicKey, SecretKey};
use consortium_engine_client::unstable::lock;
use consortium_records::{
    ConfidentialSpace, ENVELOPE_SALT, LIMIT_MAX, Query, Range, StoredGrant, digest_in,
    sealed_epoch, stand_in, without_epoch,
};
use tokio::time::{Instant, sleep};

use super::{ConfidentialError, is_private};
use crate::{AskError, Members, Page, Proved, TrustRoot};

/// How long what was read of a space is used. This bounds how long a writer can miss a new epoch.
pub(super) const SPACE_AGE: Duration = Duration::from_secs(5);
/// The number of grants that one request fetches, because neighbouring epochs are often needed.
const GRANTS_PER_REQUEST: u16 = 32;
/// The number of cached spaces, and of one space's cached epochs, at which the cache starts over.
const CACHED_MAX: usize = 1024;
/// How long a reader waits for a missing envelope. Release 0.6.0 stores one only after its
/// transaction, and its members do not ask their peers when a reader needs one.
const DELIVERY_WAIT: Duration = Duration::from_secs(3);
const DELIVERY_RETRY: Duration = Duration::from_millis(50);
/// How long a reader does not wait again after it has waited in vain, so that a writer that uploads
/// nothing cannot slow it down much.
const IMPATIENT_FOR: Duration = Duration::from_secs(30);

/// The pause before a state that was too old is requested again.
const STATE_RETRY: Duration = Duration::from_millis(20);

pub(super) type Failed<P> = ConfidentialError<<P as Pages>::Error>;

/// A source of verified answers to queries.
pub trait Pages {
    /// The error of a failed request.
    type Error;

    /// Returns the first page of the answer to `query`, from the newest state.
    fn first(&self, query: Query) -> impl Future<Output = Result<Page, Self::Error>>;

    /// Returns the page after `page`, or `None` after the last one.
    fn next(&self, page: &Page) -> impl Future<Output = Result<Option<Page>, Self::Error>>;

    /// Looks for the envelope of a forgettable value. `stand_in` is what the state has for it.
    fn envelope(
        &self,
        stored_key: &[u8],
        stand_in: &[u8],
    ) -> impl Future<Output = Result<Fetched, Self::Error>>;

    /// Returns whether this process computes the answers itself, as it does from an archive. Nobody
    /// else then sees a query, and waiting cannot bring a missing envelope.
    fn is_local(&self) -> bool {
        false
    }
}

/// The result of looking for the envelope of a forgettable value.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Fetched {
    /// The envelope, which has not been compared with its stand-in.
    Envelope(Bytes),
    /// It was erased.
    Forgotten,
    /// The ledger wants it, but the source does not have it.
    Lacking,
    /// No retained version and no open agreement has it.
    Absent,
}

impl Fetched {
    /// Asks `members`.
    pub async fn ask(members: &Members, key: &[u8], stand_in: &[u8]) -> Result<Self, AskError> {
        Self::of(members.forgettable(key, stand_in).await)
    }

    /// Like [`Fetched::ask`], but believes only f + 1 members that the envelope is gone.
    pub(super) async fn confirmed(
        members: &Members,
        key: &[u8],
        stand_in: &[u8],
        rules: &TrustRoot,
    ) -> Result<Self, AskError> {
        let found = members
            .confirmed_forgettable(key, stand_in, rules.faults())
            .await;
        Self::of(found.map(|salted| salted.map(|(_, envelope)| envelope)))
    }

    fn of(found: Result<Option<Bytes>, AskError>) -> Result<Self, AskError> {
        match found {
            Ok(envelope) => Ok(envelope.map_or(Self::Forgotten, Self::Envelope)),
            Err(error) if error.has_code(ProblemCode::NotFound) => Ok(Self::Lacking),
            Err(error) if error.has_code(ProblemCode::Absent) => Ok(Self::Absent),
            Err(error) => Err(error),
        }
    }
}

/// The members as a source of pages, for a reader that has no [`Client`](crate::Client).
#[derive(Clone, Debug)]
pub struct Verified {
    pub(crate) members: Members,
    pub(crate) rules: TrustRoot,
    /// The lowest height that a state may have. An older one could lack a write, a space or an
    /// epoch that the reader already knows of.
    floor: Arc<AtomicU64>,
}

impl Verified {
    /// Creates the source. `rules` must come from a genesis file.
    pub fn new(members: Members, rules: TrustRoot) -> Self {
        Self {
            members,
            rules,
            floor: Arc::default(),
        }
    }

    pub(crate) fn floor(&self) -> Height {
        Height(self.floor.load(Ordering::Relaxed))
    }

    /// Makes all later states include the block at the verified `height`.
    pub(crate) fn include(&self, height: Height) {
        self.floor.fetch_max(height.0, Ordering::Relaxed);
    }

    /// Repeats `read` until its state is recent enough. `read` receives the height that it needs.
    pub(crate) async fn recent<T, F>(&self, read: impl Fn(Height) -> F) -> Result<T, AskError>
    where
        T: Proved,
        F: Future<Output = Result<T, AskError>>,
    {
        let floor = self.floor();
        let start = Instant::now();
        loop {
            let found = read(floor).await?;
            if found.header().height >= floor {
                return Ok(found);
            }
            if start.elapsed() >= self.members.limit() {
                return Err(AskError::Silent);
            }

            sleep(STATE_RETRY.max(start.elapsed() / 4)).await;
        }
    }
}

impl Pages for Verified {
    type Error = AskError;

    async fn first(&self, query: Query) -> Result<Page, AskError> {
        self.recent(|floor| self.members.query_since(floor, query.clone(), &self.rules))
            .await
    }

    async fn next(&self, page: &Page) -> Result<Option<Page>, AskError> {
        self.members.next_page(page, &self.rules).await
    }

    async fn envelope(&self, key: &[u8], stand_in: &[u8]) -> Result<Fetched, AskError> {
        Fetched::confirmed(&self.members, key, stand_in, &self.rules).await
    }
}

/// A space as one state showed it.
#[derive(Debug)]
pub(crate) struct Seen {
    pub(crate) space: ConfidentialSpace,
    /// When the request was sent.
    pub(super) at: Instant,
    pub(super) height: Height,
    pub(super) time_us: u64,
    is_of_other_ledger: bool,
    /// Saves a keyring from reading its pins for every key.
    pub(super) predecessors: std::sync::OnceLock<super::pins::Predecessors>,
}

/// A space with the reader's grants that have been fetched.
struct Cached {
    seen: Arc<Seen>,
    grants: BTreeMap<u32, StoredGrant>,
    keys: BTreeMap<u32, Arc<EpochKeys>>,
    /// The epochs for which the state in `seen` has no grant.
    missing: BTreeSet<u32>,
    is_expired: bool,
}

impl Cached {
    fn is_recent(&self) -> bool {
        !self.is_expired && self.seen.at.elapsed() < SPACE_AGE
    }
}

/// Decrypts what one reader may read. Without a key, it only recognises confidential spaces.
pub struct Opener<P> {
    pub(crate) pages: P,
    chain: Digest,
    secret: Option<SecretKey>,
    cache: Mutex<BTreeMap<Bytes, Cached>>,
    /// When a wait for an envelope last ended in vain.
    gave_up: Mutex<Option<Instant>>,
}

impl<P: Pages> Opener<P> {
    /// Creates an opener for the ledger `chain`, and for the reader that signs with `secret`.
    pub fn new(pages: P, chain: Digest, secret: Option<SecretKey>) -> Self {
        Self {
            pages,
            chain,
            secret,
            cache: Mutex::default(),
            gave_up: Mutex::default(),
        }
    }

    /// Returns the key under which the ledger stores `key`. A key that is in no confidential space
    /// is stored as it is.
    pub async fn stored_key(&self, key: &[u8]) -> Result<Bytes, Failed<P>> {
        let Some(seen) = self.find(key).await? else {
            return Ok(Bytes::copy_from_slice(key));
        };
        self.stored_key_in(&seen, key).await
    }

    pub(crate) async fn stored_key_in(&self, seen: &Seen, key: &[u8]) -> Result<Bytes, Failed<P>> {
        let ConfidentialSpace { prefix, names, .. } = &seen.space;
        // Someone who is not a reader can only mean the stored key.
        let is_stored = self.secret.is_none() && Space::has_stored_form(prefix, *names, key);
        if *names == Names::Visible || is_stored {
            return Ok(Bytes::copy_from_slice(key));
        }

        let stored = self.any_keys(seen).await?.stored_key(key);
        Ok(stored.map_err(ConfidentialError::invalid)?.into())
    }

    /// Decrypts the envelope that `signer` wrote to `stored_key`. In a forgettable space, pass its
    /// stand-in.
    pub async fn open(
        &self,
        stored_key: &[u8],
        signer: &PublicKey,
        envelope: &[u8],
    ) -> Result<Opened, Failed<P>> {
        let fetched = self.behind(stored_key, signer, envelope).await?;
        let envelope = fetched.as_deref().unwrap_or(envelope);
        let open = |keys: &EpochKeys| keys.open(stored_key, signer.as_bytes(), envelope).ok();
        self.with_keys(stored_key, signer, envelope, open).await
    }

    /// Returns the envelope behind `held`, or `None` if that is not a stand-in.
    pub(super) async fn behind(
        &self,
        stored_key: &[u8],
        signer: &PublicKey,
        held: &[u8],
    ) -> Result<Option<Bytes>, Failed<P>> {
        let Some(digest) = digest_in(without_epoch(held)) else {
            return Ok(None);
        };

        let key = Bytes::copy_from_slice(stored_key);
        // Someone who cannot open the envelope need not fetch it.
        let seen = self
            .of_stored(stored_key, sealed_epoch(held).unwrap_or(1))
            .await?;
        let seen = seen.ok_or_else(|| ConfidentialError::no_space(&key))?;
        self.any_keys(&seen).await?;

        let envelope = match Box::pin(self.fetch(stored_key, held)).await? {
            Fetched::Envelope(envelope) => envelope,
            Fetched::Forgotten => return Err(ConfidentialError::Forgotten { key }),
            Fetched::Lacking | Fetched::Absent => {
                return Err(ConfidentialError::Unavailable { key });
            }
        };

        if digest_in(&stand_in(&key, &ENVELOPE_SALT, &envelope)) != Some(digest) {
            let signer = *signer;
            return Err(ConfidentialError::Unreadable { key, signer });
        }
        Ok(Some(envelope))
    }

    /// Looks for what the stand-in `held` stands for, and waits briefly if that is missing.
    pub(crate) async fn fetch(&self, key: &[u8], held: &[u8]) -> Result<Fetched, Failed<P>> {
        let stored = without_epoch(held);
        let start = Instant::now();
        let is_patient = !self.pages.is_local()
            && lock(&self.gave_up).is_none_or(|at| at.elapsed() > IMPATIENT_FOR);

        loop {
            let fetched = self.pages.envelope(key, stored).await;
            let fetched = fetched.map_err(ConfidentialError::Client)?;
            if !is_patient || matches!(fetched, Fetched::Envelope(_) | Fetched::Forgotten) {
                return Ok(fetched);
            }
            if start.elapsed() >= DELIVERY_WAIT {
                *lock(&self.gave_up) = Some(Instant::now());
                return Ok(fetched);
            }

            sleep(DELIVERY_RETRY.max(start.elapsed() / 4)).await;
        }
    }

    /// Like [`Opener::open`], but returns what an outsider needs to verify the content.
    pub(super) async fn opening(
        &self,
        stored_key: &[u8],
        signer: &PublicKey,
        envelope: &[u8],
    ) -> Result<Disclosure, Failed<P>> {
        let open = |keys: &EpochKeys| keys.disclose(stored_key, signer.as_bytes(), envelope).ok();
        self.with_keys(stored_key, signer, envelope, open).await
    }

    /// Calls `open` with the keys of the envelope's epoch.
    async fn with_keys<T>(
        &self,
        stored_key: &[u8],
        signer: &PublicKey,
        envelope: &[u8],
        open: impl Fn(&EpochKeys) -> Option<T>,
    ) -> Result<T, Failed<P>> {
        let unreadable = || ConfidentialError::Unreadable {
            key: Bytes::copy_from_slice(stored_key),
            signer: *signer,
        };
        let epoch = Header::read(envelope).map_err(|_| unreadable())?.epoch;

        let cached = self.cached(stored_key, |cached| cached.keys.get(&epoch).cloned());
        if let Some(opened) = cached.and_then(|keys| open(&keys)) {
            return Ok(opened);
        }

        let began_at = Instant::now();
        let mut found = self.of_stored(stored_key, epoch).await?;
        loop {
            let seen = found.ok_or_else(|| ConfidentialError::no_space(stored_key))?;
            if (1..=seen.space.epoch).contains(&epoch)
                && let Some(opened) = open(&*self.keys(&seen, epoch).await?)
            {
                return Ok(opened);
            }

            // A cached space may have been removed and created again, with other keys. Only a state
            // that was read for this envelope can show that its writer is to blame.
            if seen.at >= began_at {
                return Err(unreadable());
            }
            found = self.load(stored_key, epoch).await?;
        }
    }

    pub(crate) fn public(&self) -> Option<PublicKey> {
        self.secret.as_ref().map(SecretKey::public)
    }

    pub(super) fn is_reader(&self, space: &ConfidentialSpace) -> bool {
        let public = self.public();
        public.is_some_and(|key| space.readers.contains_key(&key))
    }

    /// Returns the prefix of the space of `stored_key`, if a cached state of at least `height`
    /// shows that the reader is not in that space and has no grant for any of its epochs.
    pub(crate) fn known_to_exclude(&self, stored_key: &[u8], height: Height) -> Option<Bytes> {
        self.cached(stored_key, |cached| {
            let seen = &cached.seen;
            let is_usable = cached.is_recent() && seen.height >= height && !seen.is_of_other_ledger;
            let has_no_grant = cached.grants.is_empty() && cached.missing.contains(&1);
            let is_outsider = self.secret.is_some() && !self.is_reader(&seen.space);
            (is_usable && has_no_grant && is_outsider).then(|| seen.space.prefix.clone())
        })
    }

    /// Makes the next use of each space read it again.
    pub fn expire(&self) {
        let mut cache = lock(&self.cache);
        for cached in cache.values_mut() {
            cached.is_expired = true;
        }
    }

    /// Makes the next use of the space of `key` read it again, if it was read below `height`.
    pub(crate) fn expire_below(&self, key: &[u8], height: Height) {
        let old = self.cached(key, |cached| {
            (cached.seen.height < height).then(|| cached.seen.clone())
        });
        if let Some(seen) = old
            && let Some(cached) = lock(&self.cache).get_mut(&seen.space.prefix)
        {
            cached.is_expired = true;
        }
    }

    fn cached<T>(&self, key: &[u8], get: impl FnOnce(&Cached) -> Option<T>) -> Option<T> {
        get(covering(&lock(&self.cache), key)?)
    }

    /// Returns the space of a stored key, from a state that has `epoch` if there is one.
    pub(crate) async fn of_stored(
        &self,
        stored_key: &[u8],
        epoch: u32,
    ) -> Result<Option<Arc<Seen>>, Failed<P>> {
        let is_usable = |cached: &Cached| cached.is_recent() && epoch <= cached.seen.space.epoch;
        match self.cached(stored_key, |cached| {
            is_usable(cached).then(|| cached.seen.clone())
        }) {
            Some(seen) => Ok(Some(seen)),
            None => self.load(stored_key, epoch).await,
        }
    }

    /// Returns the cached space that contains `key`, however long ago it was read.
    pub(super) fn known(&self, key: &[u8]) -> Option<Arc<Seen>> {
        self.cached(key, |cached| Some(cached.seen.clone()))
    }

    /// Returns the cached space that contains `key`, if it need not be read again.
    pub(super) fn recently_seen(&self, key: &[u8]) -> Option<Arc<Seen>> {
        self.cached(key, |cached| {
            cached.is_recent().then(|| cached.seen.clone())
        })
    }

    /// Returns the prefixes of the spaces under `_private/` that overlap the public `prefix`.
    pub(super) async fn prefixes(&self, prefix: &[u8]) -> Result<Vec<Bytes>, Failed<P>> {
        let is_above = PRIVATE.as_bytes().starts_with(prefix);
        let prefix = if is_above { PRIVATE.as_bytes() } else { prefix };
        let query = Query::Spaces(Range::of(Bytes::copy_from_slice(prefix))).limited(LIMIT_MAX);
        let mut next = Some(self.first(query).await?);
        let mut prefixes = Vec::new();
        while let Some(page) = next {
            next = self.next(&page).await?;
            prefixes.extend(page.answer.spaces.into_iter().map(|space| space.prefix));
        }

        prefixes.retain(|prefix| prefix.len() > PRIVATE.len() && is_private(prefix));
        Ok(prefixes)
    }

    /// Reads the space that covers the public `key`, with the reader's grants from epoch `from`.
    pub(super) async fn load(&self, key: &[u8], from: u32) -> Result<Option<Arc<Seen>>, Failed<P>> {
        let at = Instant::now();
        let query = Query::Confidential {
            key: Bytes::copy_from_slice(key),
            reader: self.public(),
            from,
            limit: GRANTS_PER_REQUEST,
        };
        let page = self.first(query).await?;
        let Some(space) = page.answer.confidential else {
            return Ok(None);
        };

        let is_inherited = Some(space.created_us) < page.answer.succeeded_us;
        let seen = Arc::new(Seen {
            is_of_other_ledger: space.origin != self.chain.0 && !is_inherited,
            space,
            at,
            height: page.height,
            time_us: page.time_us,
            predecessors: Default::default(),
        });

        let mut cache = lock(&self.cache);
        let prefix = &seen.space.prefix;
        let id = seen.space.id;
        let is_kept =
            |cached: &Cached| cached.seen.space.id == id && cached.grants.len() < CACHED_MAX;
        let earlier = cache.remove(prefix).filter(is_kept);
        let (mut grants, keys) = earlier
            .map(|cached| (cached.grants, cached.keys))
            .unwrap_or_default();
        let fetched = page.answer.grants.into_iter();
        grants.extend(fetched.map(|stored| (stored.grant.epoch, stored)));

        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        // Spaces that overlap this one have been removed, or this one has.
        cache.retain(|other, _| !other.starts_with(prefix) && !prefix.starts_with(other));

        let cached = Cached {
            seen: seen.clone(),
            missing: BTreeSet::from_iter((!grants.contains_key(&from)).then_some(from)),
            grants,
            keys,
            is_expired: false,
        };
        cache.insert(prefix.clone(), cached);
        Ok(Some(seen))
    }

    /// Calls `get` with the cached state of exactly this space.
    fn of<T>(&self, seen: &Seen, get: impl FnOnce(&mut Cached) -> Option<T>) -> Option<T> {
        let mut cache = lock(&self.cache);
        let cached = cache.get_mut(&seen.space.prefix);
        get(cached.filter(|cached| cached.seen.space.id == seen.space.id)?)
    }

    /// Returns the reader's keys for `epoch`.
    pub(super) async fn keys(&self, seen: &Seen, epoch: u32) -> Result<Arc<EpochKeys>, Failed<P>> {
        let space = &seen.space;
        let prefix = seen.space.prefix.clone();
        if seen.is_of_other_ledger {
            return Err(ConfidentialError::OtherLedger { prefix });
        }
        let Some(secret) = &self.secret else {
            return Err(ConfidentialError::NotReader { prefix });
        };
        if let Some(keys) = self.of(seen, |cached| cached.keys.get(&epoch).cloned()) {
            return Ok(keys);
        }

        let Some(stored) = self.grant(seen, epoch).await? else {
            return Err(self.without_grant(space, epoch));
        };

        let opened = open_grant(secret, space, &stored);
        let keys = Arc::new(opened.ok_or(ConfidentialError::BadGrant {
            prefix,
            epoch,
            granter: stored.granter,
        })?);

        self.of(seen, |cached| cached.keys.insert(epoch, keys.clone()));
        Ok(keys)
    }

    pub(super) async fn grant(
        &self,
        seen: &Seen,
        epoch: u32,
    ) -> Result<Option<StoredGrant>, Failed<P>> {
        let stored = |cached: &mut Cached| cached.grants.get(&epoch).cloned();
        if let Some(stored) = self.of(seen, stored) {
            return Ok(Some(stored));
        }

        let missing = self.of(seen, |cached| {
            cached.is_recent().then(|| cached.missing.clone())
        });
        let mut missing = missing.unwrap_or_default();
        if missing.contains(&epoch) {
            return Ok(None);
        }

        self.load(&seen.space.prefix, epoch).await?;
        // A list can alternate between epochs for which the reader has no grant.
        Ok(self.of(seen, |cached| {
            if missing.len() < CACHED_MAX {
                cached.missing.append(&mut missing);
            }
            stored(cached)
        }))
    }

    /// Returns the keys of any epoch, which is enough to compute stored keys or start an epoch.
    pub(crate) async fn any_keys(&self, seen: &Seen) -> Result<Arc<EpochKeys>, Failed<P>> {
        if let Some(keys) = self.of(seen, |cached| cached.keys.values().next().cloned()) {
            return Ok(keys);
        }

        let error = match self.keys(seen, seen.space.epoch).await {
            Err(error) if error.is_about_content() && self.secret.is_some() => error,
            done => return done,
        };

        self.load(&seen.space.prefix, 1).await?;
        let epochs = self.of(seen, |cached| {
            Some(Vec::from_iter(cached.grants.keys().copied()))
        });
        for epoch in epochs.unwrap_or_default() {
            if let Ok(keys) = self.keys(seen, epoch).await {
                return Ok(keys);
            }
        }

        Err(error)
    }

    fn without_grant(&self, space: &ConfidentialSpace, epoch: u32) -> Failed<P> {
        let prefix = space.prefix.clone();
        if self.is_reader(space) {
            ConfidentialError::NoGrant { prefix, epoch }
        } else {
            ConfidentialError::NotReader { prefix }
        }
    }

    pub(super) async fn first(&self, query: Query) -> Result<Page, Failed<P>> {
        query.to_bytes().map_err(ConfidentialError::invalid)?;
        let page = self.pages.first(query).await;
        page.map_err(ConfidentialError::Client)
    }

    pub(super) async fn next(&self, page: &Page) -> Result<Option<Page>, Failed<P>> {
        let next = self.pages.next(page).await;
        next.map_err(ConfidentialError::Client)
    }
}

/// Returns the keys of the epoch of `stored`, if that grant opens for the holder of `secret`.
fn open_grant(
    secret: &SecretKey,
    space: &ConfidentialSpace,
    stored: &StoredGrant,
) -> Option<EpochKeys> {
    use consortium_confidential::{Epoch, ReadingSecret};

    // The current epoch's check comes from the space, on which all its readers agree.
    let grant = &stored.grant;
    let check = if grant.epoch == space.epoch {
        space.check
    } else {
        stored.check
    };

    let public = Space::new(space.origin, &space.prefix, space.names, space.id).ok()?;
    let epoch = Epoch::new(grant.epoch, check);
    let reading = ReadingSecret::derive(secret.seed(), grant.generation);
    let opened = reading.open_grant(&public, epoch, secret.public().as_bytes(), &grant.bytes);
    opened.ok()
}

/// Returns the item whose prefix covers `key`. The prefixes must not overlap.
pub(super) fn covering<'a, T>(by_prefix: &'a BTreeMap<Bytes, T>, key: &[u8]) -> Option<&'a T> {
    let mut below = by_prefix.range::<[u8], _>((Unbounded, Included(key)));
    let (prefix, item) = below.next_back()?;
    key.starts_with(prefix).then_some(item)
}
