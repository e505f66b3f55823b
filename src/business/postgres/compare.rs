//! Reads verified keys and listings from a chosen state of the ledger, so that they can be compared
//! with a database.
//!
//! Callers use plain keys and get plain values, also in the confidential space of an audience.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use consortium_client::committee::Height;
use consortium_client::confidential::Keyring;
use consortium_client::entries::Entries;
use consortium_client::{Members, Page, TrustRoot};
use consortium_crypto::PublicKey;
use consortium_records::{LIMIT_MAX, Moment, Query, Range, Version};
use consortium_tables::{LargeRow, Unopened, audience_of, decrypt, space_of, with_text_key};
use tokio::time::{Instant, sleep};

use super::halt::{Halt, plain};

/// The interval at which a query is retried, for up to `CERTIFIED_WITHIN`. Retrying helps because a
/// member reports a block slightly before it can prove the state after that block.
const AGAIN: Duration = Duration::from_millis(10);
const CERTIFIED_WITHIN: Duration = Duration::from_secs(10);

/// The members to query, and the rules for verifying their responses.
#[derive(Clone)]
pub struct LedgerReader {
    /// The members to read from.
    pub members: Members,
    /// The rules that responses are verified against.
    pub rules: TrustRoot,
    /// Signs and encrypts, if there is a key.
    pub(super) keyring: Option<Keyring>,
    /// Decrypts with the same key. It withholds forgettable values, because `forget` could not
    /// reach a copy. Only `apply --forgettable` fetches them, and tracks each one for erasure.
    pub(super) entries: Entries,
    /// The same entries with erasable fields, which only `apply --forgettable` uses.
    pub(super) revealing: Entries,
}

/// Selects the state of the ledger to read.
#[derive(Clone, Copy, Debug)]
pub(super) enum State {
    /// Any state at or above this height.
    Since(u64),
    /// The state after the block at this height.
    At(u64),
}

/// The plain key and value of an envelope, or a sentence that says why it does not open.
pub(super) type Opened = Result<(String, Bytes), String>;

/// The entries under a key prefix as they are stored, which are fetched one page at a time.
pub(super) struct StoredEntries {
    ledger: LedgerReader,
    state: State,
    next: Option<Query>,
    entries: VecDeque<(Bytes, Version)>,
}

/// The plain entries under a key prefix. Those of an audience come in no particular order, and
/// without the envelopes that do not open.
pub(super) struct Listing {
    stored: Option<StoredEntries>,
    prefix: String,
    is_sealed: bool,
    /// The fetched keys, without the prefix, and their values.
    entries: VecDeque<(String, Bytes)>,
}

impl State {
    fn moment(self) -> Option<Moment> {
        match self {
            Self::Since(_) => None,
            Self::At(height) => Some(Moment::Height(height)),
        }
    }
}

impl LedgerReader {
    /// Creates a reader without a key. `rules` must come from a genesis file.
    pub fn new(members: Members, rules: TrustRoot) -> Self {
        let revealing = members.entries(&rules);
        Self {
            entries: revealing.withholding(),
            revealing,
            members,
            rules,
            keyring: None,
        }
    }

    /// Encrypts and decrypts with the key of `keyring` from now on.
    pub fn set_keyring(&mut self, keyring: Keyring) {
        self.revealing = keyring.client().entries();
        self.entries = self.revealing.withholding();
        self.keyring = Some(keyring);
    }

    /// Makes later lookups of confidential spaces include the verified `height`.
    pub(super) fn include(&self, height: Height) {
        self.entries.include(height);
        if let Some(keyring) = &self.keyring {
            keyring.include(height);
        }
    }

    /// Makes the next use of each confidential space look up its readers and grants again.
    pub(super) fn expire_spaces(&self) {
        self.entries.expire_spaces();
        if let Some(keyring) = &self.keyring {
            keyring.expire();
        }
    }

    /// Runs `query`, retrying until the response is from a state that is recent enough.
    pub(super) async fn page(&self, query: &Query, state: State) -> Result<Page, Halt> {
        let (State::Since(height) | State::At(height)) = state;

        let start = Instant::now();
        while start.elapsed() < CERTIFIED_WITHIN {
            let page = self.members.query(query.clone(), &self.rules).await?;
            if page.height.0 >= height {
                // An older state could lack the grants that open this page.
                self.entries.include(page.height);
                return Ok(page);
            }
            sleep(AGAIN).await;
        }

        Err(Halt::passing(format!(
            "no member can provide a proof for block {height} yet"
        )))
    }

    pub(super) fn keyring(&self) -> Result<&Keyring, Halt> {
        self.keyring.as_ref().ok_or_else(|| {
            Halt::stop(
                "the tables of an audience cannot be read without a reader's key",
                "name a member's directory with --dir, or a client's key with --key",
            )
        })
    }

    /// Decrypts the `version` of `stored_key`. Only an error of the network makes this fail.
    pub(super) async fn open(&self, stored_key: &Bytes, version: &Version) -> Result<Opened, Halt> {
        self.keyring()?;

        let value = version.value.clone().unwrap_or_default();
        // `page` has included the state that has this version.
        let opened = decrypt(&self.entries, stored_key, &value, version.client, Height(0)).await?;
        let describe = |why| describe_unopened(&why, &version.client, version.signer.as_deref());
        Ok(opened.and_then(with_text_key).map_err(describe))
    }

    /// Runs the query that `query` makes from the stored form of `key`. Returns the page, and the
    /// version of its last entry with a plain value. An envelope that does not open reads as an
    /// empty value, which is not a valid position, schema or row.
    async fn read(
        &self,
        key: Bytes,
        query: impl FnOnce(Bytes) -> Query,
        state: State,
    ) -> Result<(Page, Option<Version>), Halt> {
        let Some(owner) = audience_of(&key) else {
            let mut page = self.page(&query(key), state).await?;
            let version = page.answer.entries.pop().and_then(|entry| entry.version);
            return Ok((page, version));
        };

        self.keyring()?;
        let Some(stored_key) = self.entries.stored_key(&key).await? else {
            // The audience has no space. The key would be a hidden name there, so it is not sent.
            let page = self.page(&query(space_of(&owner).into()), state).await?;
            return Ok((page, None));
        };

        let mut page = self.page(&query(stored_key.clone()), state).await?;
        let mut version = page.answer.entries.pop().and_then(|entry| entry.version);
        if let Some(version) = &mut version
            && version.value.is_some()
        {
            let opened = self.open(&stored_key, version).await?;
            let (_, value) = opened.unwrap_or_default();
            version.value = Some(value);
        }
        Ok((page, version))
    }

    /// Returns the state that was read, and the newest version of `key`, which can be a deletion.
    pub(super) async fn version(
        &self,
        key: String,
        state: State,
    ) -> Result<(Page, Option<Version>), Halt> {
        let query = |key| Query::Get(key, state.moment());
        self.read(key.into(), query, state).await
    }

    pub(super) async fn get(&self, key: String, state: State) -> Result<Option<Bytes>, Halt> {
        let (_, version) = self.version(key, state).await?;
        Ok(version.and_then(|version| version.value))
    }

    /// Joins the pieces of a large row of `owner`. Returns `None` if they are missing or invalid.
    pub(super) async fn fetch(&self, owner: &str, head: &LargeRow) -> Result<Option<String>, Halt> {
        let version = |key, from| async move {
            let limit = 1;
            let query = |key| Query::History { key, from, limit };
            Ok(self.read(key, query, State::Since(0)).await?.1)
        };
        head.fetch(owner, version).await
    }

    /// Returns a stored row of `owner` as ordinary JSON, fetching its pieces if it is a large row.
    /// If the pieces are missing or invalid, returns the head, which `Row::read` rejects.
    pub(super) async fn whole(&self, owner: &str, stored: Bytes) -> Result<Bytes, Halt> {
        let Some(head) = LargeRow::of(&stored) else {
            return Ok(stored);
        };
        let joined = self.fetch(owner, &head).await?;
        Ok(joined.map_or(stored, Bytes::from))
    }

    pub(super) fn stored(&self, prefix: &str, state: State) -> StoredEntries {
        let range = Range::of(prefix.to_owned());
        StoredEntries {
            ledger: self.clone(),
            state,
            next: Some(Query::List(range, state.moment()).limited(LIMIT_MAX)),
            entries: VecDeque::new(),
        }
    }

    /// Lists the entries under `prefix`. For an audience, this reads its whole space.
    pub(super) fn list(&self, prefix: String, state: State) -> Listing {
        let space = audience_of(prefix.as_bytes()).map(|owner| space_of(&owner));
        Listing {
            stored: Some(self.stored(space.as_ref().unwrap_or(&prefix), state)),
            prefix,
            is_sealed: space.is_some(),
            entries: VecDeque::new(),
        }
    }
}

/// Says why an entry cannot be read that the key `client`, whose name is `signer`, has written.
pub(super) fn describe_unopened(
    why: &Unopened,
    client: &PublicKey,
    signer: Option<&str>,
) -> String {
    let signer = signer.map_or_else(|| client.to_string(), str::to_owned);
    plain(&format!(
        "an entry that {signer} signed cannot be read ({why})"
    ))
}

impl StoredEntries {
    pub(super) async fn next(&mut self) -> Result<Option<(Bytes, Version)>, Halt> {
        while self.entries.is_empty()
            && let Some(query) = &self.next
        {
            let answer = self.ledger.page(query, self.state).await?.answer;
            self.next = query.after(&answer);
            for entry in answer.entries {
                let version = entry.version.filter(|version| version.value.is_some());
                let gone = || {
                    Halt::passing("cannot compare rows: the ledger no longer retains that state")
                };
                self.entries
                    .push_back((entry.key, version.ok_or_else(gone)?));
            }
        }
        Ok(self.entries.pop_front())
    }
}

impl Listing {
    /// Returns a listing of entries that are already known.
    pub(super) fn of(entries: impl Iterator<Item = (String, Bytes)>) -> Self {
        Self {
            stored: None,
            prefix: String::new(),
            is_sealed: false,
            entries: entries.collect(),
        }
    }

    /// Fetches one more entry, and returns whether there was one.
    async fn fetch(&mut self) -> Result<bool, Halt> {
        while let Some(stored) = &mut self.stored
            && let Some((key, version)) = stored.next().await?
        {
            if !self.is_sealed {
                let key = String::from_utf8_lossy(&key[self.prefix.len()..]).into();
                self.entries
                    .push_back((key, version.value.unwrap_or_default()));
                return Ok(true);
            }

            if let Ok((key, value)) = stored.ledger.open(&key, &version).await?
                && let Some(key) = key.strip_prefix(&self.prefix)
            {
                self.entries.push_back((key.into(), value));
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Makes the entries come in the order of their keys. Those of an audience are all read into
    /// memory for this.
    pub(super) async fn sorted(mut self) -> Result<Self, Halt> {
        if self.is_sealed {
            while self.fetch().await? {}
            self.entries.make_contiguous().sort_unstable();
        }
        Ok(self)
    }

    /// Returns the next entry if its key satisfies `is_due`.
    pub(super) async fn next_if(
        &mut self,
        is_due: impl FnOnce(&str) -> bool,
    ) -> Result<Option<(String, Bytes)>, Halt> {
        if self.entries.is_empty() {
            self.fetch().await?;
        }
        Ok(self.entries.pop_front_if(|(key, _)| is_due(key)))
    }

    pub(super) async fn next(&mut self) -> Result<Option<(String, Bytes)>, Halt> {
        self.next_if(|_| true).await
    }
}
