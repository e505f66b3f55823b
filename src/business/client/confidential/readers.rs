//! Announces reading keys, creates confidential spaces, and changes their readers.
//!
//! The members' lists of names come without a proof, and a rejected operation stays in its block.
//! A secret that is in use must therefore never be encrypted to a key that the ledger has not
//! confirmed as a reader. So readers are first added without any grant, and get their grants in a
//! second step. The secrets of a new space or epoch need no such care, because nobody uses them if
//! the operation is rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_api::Submitted;
use consortium_confidential::{EpochKeys, Names, ReadingKey, ReadingSecret};
use consortium_crypto::{Digest, PublicKey};
use consortium_engine_client::unstable::random_bytes;
use consortium_records::{
    GRANTS_MAX, Grant, NewConfidential, NewSpace, Operation, Query, ReaderChange, Rules, Who,
    is_for_fields,
};
use rand::SeedableRng;
use rand::rngs::ChaCha12Rng;

use super::opener::Seen;
use super::signatures::{List, Readers, ReadingKeys, key_statement};
use super::{ConfidentialError, Keyring};
use crate::ClientError;

/// A change to the readers of a confidential space. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    add: BTreeSet<Who>,
    remove: BTreeSet<Who>,
    is_from_now: bool,
    starts_epoch: bool,
}

impl Change {
    /// Adds a reader, who can also read the past unless [`Change::from_now`] is used.
    #[must_use]
    #[expect(clippy::should_implement_trait, reason = "it is not arithmetic")]
    pub fn add(mut self, who: Who) -> Self {
        self.add.insert(who);
        self
    }

    /// Removes a reader, and starts an epoch that it cannot read. Removing and adding the same
    /// name gives its place to the key that has that name now.
    #[must_use]
    pub fn remove(mut self, who: Who) -> Self {
        self.remove.insert(who);
        self
    }

    /// Lets the added readers read only what is written from now on.
    #[must_use]
    pub fn from_now(mut self) -> Self {
        self.is_from_now = true;
        self
    }

    /// Starts an epoch even if no reader is removed, for example for a replaced reading key.
    #[must_use]
    pub fn new_epoch(mut self) -> Self {
        self.starts_epoch = true;
        self
    }
}

impl Keyring {
    /// Announces and signs the reading key of the keyring's client, unless that has been done.
    /// Owners can then make it a reader. Returns whether it had to announce a key.
    ///
    /// # Errors
    ///
    /// Fails if the client's key is neither a member's identity key nor a named client.
    pub async fn announce(&self) -> Result<bool, ConfidentialError> {
        let Some(shown) = self.announced().await? else {
            self.announce_generation(0).await?;
            return Ok(true);
        };

        // The key is derived again, because we must never sign what the members show.
        let key = self.own_reading_key(shown.generation());
        if !self.is_own_key_signed(&key).await? {
            self.announce_key(key).await?;
        }
        Ok(false)
    }

    /// Announces a new reading key, and returns its generation. It protects a space only from that
    /// space's next epoch, and it does not help if the signing key was stolen.
    pub async fn replace_reading_key(&self) -> Result<u32, ConfidentialError> {
        let announced = self.announced().await?;
        let generation = announced.map_or(0, |key| key.generation().saturating_add(1));
        self.announce_generation(generation).await?;
        Ok(generation)
    }

    /// Creates a confidential space that the keyring's client owns. The client and `readers` can
    /// read it, and each of `readers` must have announced a reading key. As with any operation,
    /// check the code in the result.
    pub async fn create_space(
        &self,
        mut space: NewSpace,
        readers: &[Who],
        names: Names,
    ) -> Result<Submitted, ConfidentialError> {
        let (confidential, list) = self
            .first_epoch(&space.prefix, &space.rules, readers, names)
            .await?;

        space.confidential = Some(confidential);
        let submitted = self
            .execute(&Operation::CreateSpaceWith(Box::new(space)))
            .await?;

        if is_applied(&submitted) {
            self.0
                .pins
                .trust(&list, true, Some(self.client().public()))?;
            self.read_own(&list.prefix, list.id.0).await?;
        }
        Ok(submitted)
    }

    /// Makes the secrets of a new space, which the client and `readers` can read.
    #[crate::compiled_once]
    pub(super) async fn first_epoch(
        &self,
        prefix: &Bytes,
        rules: &Rules,
        readers: &[Who],
        names: Names,
    ) -> Result<(NewConfidential, List), ConfidentialError> {
        let origin = self.client().shared.rules.chain().0;
        let rng = &mut rng()?;
        let keys = EpochKeys::create(origin, prefix, names, rng);
        let mut keys = keys.map_err(<ConfidentialError>::invalid)?;
        if rules.is_forgettable {
            keys = keys.into_erasable();
        }

        self.announce().await?;
        let own = Who::Key(self.client().public());
        let readers = self
            .resolve([readers, &[own]].concat(), &BTreeSet::new())
            .await?;

        let mut list = List {
            prefix: prefix.clone(),
            id: Digest(keys.space().id),
            revision: 0,
            epoch: 1,
            check: Digest(keys.epoch().check),
            readers: Readers::new(),
        };

        let mut confidential = NewConfidential::new(keys.space(), keys.epoch().check);
        confidential.grants = grants(&keys, &self.reading_keys(&list, &readers).await?, rng);
        confidential.readers = readers.clone();
        list.readers = readers;
        confidential.signature = Some(self.signature(&list.statement()));
        Ok((confidential, list))
    }

    /// Changes the readers of the space at `prefix`, which the keyring's client must own. The cost
    /// depends on the numbers of readers and epochs, and never on what the space holds.
    ///
    /// If the space has joint owners, the result is `waiting for NAME` until each has made the same
    /// change. If the call is interrupted, repeat it to give the added readers their grants.
    pub async fn change_readers(
        &self,
        prefix: &[u8],
        change: &Change,
    ) -> Result<Submitted, ConfidentialError> {
        let mut seen = self.checked(prefix).await?;
        let space = &seen.space;
        if space.prefix != prefix {
            let whole = space.prefix.escape_ascii();
            let reason = format!("the prefix of this confidential space is {whole}");
            return Err(ConfidentialError::Invalid { reason });
        }

        let added = self
            .resolve(change.add.iter().cloned().collect(), &change.remove)
            .await?;
        let prefix = space.prefix.clone();
        let id = space.id;
        let first = self.first_step(&seen, change, &added).await?;

        let mut last = None;
        if first != ReaderChange::new(space.revision) || added.is_empty() {
            let submitted = self.change_list(List::of(space), first, &added).await?;
            if !is_applied(&submitted) {
                return Ok(submitted);
            }
            seen = self.read_own(&prefix, id).await?;
            last = Some(submitted);
        }

        let oldest = if change.is_from_now {
            seen.space.epoch
        } else {
            1
        };
        let granted = self.grant_all(&seen, &added, oldest).await?;
        granted.or(last).ok_or_else(|| {
            let epoch = seen.space.epoch;
            ConfidentialError::NoGrant { prefix, epoch }
        })
    }

    /// Signs and submits `step`, and remembers its result. The user has asked for the readers in
    /// `meant`, and all others that remain must be approved.
    #[crate::compiled_once]
    pub(super) async fn change_list(
        &self,
        before: List,
        mut step: ReaderChange,
        meant: &Readers,
    ) -> Result<Submitted, ConfidentialError> {
        let pins = &self.0.pins;
        let own = self.client().public();
        let list = before.after(&step);
        pins.check_approved(&list, |key| *key == own || meant.contains_key(key))?;

        step.signature = Some(self.sign_list(&list).await?);
        let submitted = self
            .execute(&Operation::ChangeReaders(list.prefix.clone(), step))
            .await?;

        if is_applied(&submitted) {
            pins.update(&list, true, own)?;
        } else if submitted
            .result
            .as_ref()
            .is_some_and(|result| result.code == 0)
        {
            pins.approve(&list)?;
        }
        Ok(submitted)
    }

    /// Returns the change that removes and adds the readers, and starts an epoch if it must.
    #[crate::compiled_once]
    pub(super) async fn first_step(
        &self,
        seen: &Seen,
        change: &Change,
        added: &Readers,
    ) -> Result<ReaderChange, ConfidentialError> {
        let keys = self.0.opener.any_keys(seen).await?;
        let space = &seen.space;
        let list = List::of(space);
        let mut staying = list.readers.clone();
        let mut step = ReaderChange::new(space.revision);

        for who in &change.remove {
            let mut readers = staying.iter();
            let found = readers.find(|(key, name)| *name == who || Who::Key(**key) == *who);
            let Some((&key, _)) = found else {
                let reason = format!("{who} is not a reader of this space");
                return Err(ConfidentialError::Invalid { reason });
            };
            staying.remove(&key);
            step.remove.insert(key);
        }

        step.add = added.clone();
        step.add.retain(|key, who| staying.get(key) != Some(who));
        self.reading_keys(&list, &step.add).await?;

        // Even a change without an epoch signs the list, which would end the withholding.
        self.check_none_withheld(seen, &staying, added).await?;

        if change.starts_epoch || change.is_from_now || !step.remove.is_empty() {
            let rng = &mut rng()?;
            let next = keys.epoch_after(space.epoch, rng);
            let next = next.map_err(<ConfidentialError>::invalid)?;
            step.check = Some(next.epoch().check);
            let granted = self.reading_keys(&list, &staying).await?;
            step.grants = if self.needs_mark(space) {
                self.marked_grants(&next, &granted)
            } else {
                grants(&next, &granted, rng)
            };
        }
        Ok(step)
    }

    /// Fails if `staying` has a reader from which a repair after a restore has withheld the current
    /// epoch, unless the user has `added` it. This needs no pin.
    #[crate::compiled_once]
    pub(super) async fn check_none_withheld(
        &self,
        seen: &Seen,
        staying: &Readers,
        added: &Readers,
    ) -> Result<(), ConfidentialError> {
        let space = &seen.space;
        if !self.is_inherited(space) || is_for_fields(&space.prefix) {
            return Ok(());
        }

        let is_withheld =
            |key: &PublicKey| space.readers[key].first_epoch == 0 && !added.contains_key(key);
        let Some((_, who)) = staying.iter().find(|(key, _)| is_withheld(key)) else {
            return Ok(());
        };
        if self.signer_of(seen).await?.is_some() {
            return Ok(());
        }

        let prefix = space.prefix.escape_ascii();
        let reason = format!(
            "this change of {prefix} could let {who} read, whose removal a restore may have \
             undone. Adopt a rulebook without it. If it should read, first run `consortium space \
             change {prefix} --add-readers {who}`"
        );
        Err(ConfidentialError::Invalid { reason })
    }

    /// Grants the readers in `added` the epochs from `oldest` on, as far as we can read them.
    /// Returns the result of the last operation, and stops at a rejected one.
    #[crate::compiled_once]
    pub(super) async fn grant_all(
        &self,
        seen: &Seen,
        added: &Readers,
        oldest: u32,
    ) -> Result<Option<Submitted>, ConfidentialError> {
        let space = &seen.space;
        let rng = &mut rng()?;
        let list = List::of(space);
        let mut confirmed = list.readers.clone();
        confirmed.retain(|key, _| added.contains_key(key));
        if confirmed.is_empty() {
            return Ok(None);
        }

        let reading_keys = self.reading_keys(&list, &confirmed).await?;
        let is_marked = self.needs_mark(space) && self.has_mark(seen).await?;

        let own = space.readers.get(&self.client().public());
        let oldest = own.map(|own| own.first_epoch.max(oldest));
        let oldest = oldest.unwrap_or(space.epoch).max(1);

        let mut next = space.epoch;
        let mut last = None;
        // The newest epochs go first, so that the readers can work after the first operation.
        while next >= oldest && last.as_ref().is_none_or(is_applied) {
            let count = (GRANTS_MAX / reading_keys.len()) as u32;
            let lowest = oldest.max(next.saturating_sub(count - 1));
            let mut step = ReaderChange::new(space.revision);
            for epoch in lowest..=next {
                match self.0.opener.keys(seen, epoch).await {
                    Ok(keys) if is_marked && epoch == space.epoch => {
                        step.grants.extend(self.marked_grants(&keys, &reading_keys));
                    }
                    Ok(keys) => step.grants.extend(grants(&keys, &reading_keys, rng)),
                    // The owner can pass on only the past that it can read itself.
                    Err(error) if error.is_about_content() && epoch < space.epoch => {}
                    Err(error) => return Err(error),
                }
            }

            let operation = Operation::ChangeReaders(space.prefix.clone(), step);
            last = Some(self.execute(&operation).await?);
            next = lowest - 1;
        }
        Ok(last)
    }

    /// Reads a space that the keyring has just created or changed.
    pub(super) async fn read_own(
        &self,
        prefix: &Bytes,
        id: [u8; 32],
    ) -> Result<Arc<Seen>, ConfidentialError> {
        self.expire();
        // An older or invented epoch would decide how much of the past a new reader gets.
        let seen = self.checked(prefix).await?;
        if seen.space.id != id {
            return Err(ConfidentialError::no_space(prefix));
        }
        Ok(seen)
    }

    #[crate::compiled_once]
    async fn announced(&self) -> Result<Option<ReadingKey>, ConfidentialError> {
        let query = Query::ReadingKeys(vec![self.client().public()]);
        let page = self.0.opener.first(query).await?;
        Ok(page
            .answer
            .reading_keys
            .first()
            .map(|announced| announced.key))
    }

    pub(super) fn own_reading_key(&self, generation: u32) -> ReadingKey {
        ReadingSecret::derive(self.client().shared.secret.seed(), generation).public()
    }

    async fn announce_key(&self, key: ReadingKey) -> Result<Submitted, ConfidentialError> {
        let signature = self.signature(&key_statement(&self.client().public(), &key));
        self.execute(&Operation::AnnounceSignedKey(key, signature))
            .await
    }

    async fn announce_generation(&self, generation: u32) -> Result<(), ConfidentialError> {
        let key = self.own_reading_key(generation);
        let submitted = self.announce_key(key).await?;

        // Another process with the same key may have announced it a moment earlier.
        if is_applied(&submitted) || self.announced().await? == Some(key) {
            return Ok(());
        }

        let why = submitted
            .result
            .map(|result| result.value)
            .unwrap_or_default();
        let reason = format!("the ledger rejected the reading key: {why}");
        Err(ConfidentialError::Invalid { reason })
    }

    /// Returns the keys and names of `wanted`, which may be given by either. Each is what most
    /// members say, or among equals the most recent one. The ledger checks them again.
    ///
    /// A name must have the key that the client remembers for it, unless it is being `replaced`.
    #[crate::compiled_once]
    pub(super) async fn resolve(
        &self,
        wanted: Vec<Who>,
        replaced: &BTreeSet<Who>,
    ) -> Result<Readers, ConfidentialError> {
        let lists = self.signers(&wanted).await;
        let mut readers = Readers::new();
        for who in wanted {
            let mut votes = BTreeMap::new();
            let name = who.to_string();
            for list in &lists {
                let mut signers = list.signers.iter();
                // A member could give its own key a name that looks like the wanted key.
                let is_key = matches!(who, Who::Key(_));
                let found = signers
                    .find(|signer| Who::Key(signer.key) == who || !is_key && signer.name == name);
                if let Some(signer) = found {
                    let (count, height) = votes.entry((signer.key, &signer.name)).or_insert((0, 0));
                    *count += 1;
                    *height = list.height.0.max(*height);
                }
            }

            let best = votes.into_iter().max_by_key(|(_, votes)| *votes);
            let found = best.and_then(|((key, name), _)| Some((key, name.parse().ok()?)));
            let Some((key, name)) = found else {
                return Err(ConfidentialError::UnknownName { who });
            };

            let is_free = key == self.client().public() || replaced.contains(&who);
            if !is_free && self.0.pins.key_of(&who)?.is_some_and(|known| known != key) {
                return Err(ConfidentialError::OtherKey { who, key });
            }

            readers.insert(key, name);
        }
        Ok(readers)
    }
}

pub(super) fn grants(keys: &EpochKeys, readers: &ReadingKeys, rng: &mut ChaCha12Rng) -> Vec<Grant> {
    let grant = |(reader, key): (&PublicKey, &ReadingKey)| {
        let bytes = keys.grant(reader.as_bytes(), key, rng);
        Grant::new(*reader, key.generation(), keys.epoch().number, bytes)
    };
    readers.iter().map(grant).collect()
}

/// Returns whether an operation has taken effect, as opposed to failing or waiting for an owner.
pub(super) fn is_applied(submitted: &Submitted) -> bool {
    let result = submitted.result.as_ref();
    result.is_some_and(|result| result.code == 0 && result.value.is_empty())
}

pub(super) fn rng() -> Result<ChaCha12Rng, ClientError> {
    random_bytes().map(ChaCha12Rng::from_seed)
}
