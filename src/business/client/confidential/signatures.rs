//! Signs and checks reading keys and lists of readers, so that a proof alone is not enough for
//! either of them. A quorum of members can certify any state, but cannot sign for a reader.
//!
//! A list or a key from before format 4 has no signature. It is
//! compared with what this client remembers, and is accepted only with a warning.
//!
//! Invariants:
//! - Values are sealed, and readers are changed, only for a space that [`Keyring::checked`] or
//!   [`Keyring::field_space`] gave. A
//!   retry uses the epoch of its earlier attempt without that check, but it sends only the same
//!   envelopes as that attempt. Enforced by `sealer`, `seal_all`, `change_readers` and
//!   `replace_readers`. The exception is a space that a restore has rolled back: see `restored`.
//! - A grant is made only for a key that [`Keyring::reading_keys`] gave. Enforced by
//!   `create_space`, `first_step`, `grant_all`, `replacement` and `repeat_lost_changes`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::Feature;
use consortium_confidential::{ReadingKey, ReadingSecret};
use consortium_crypto::{Digest, PublicKey, SecretKey, SignBytes, Signature, Verifier, sha256};
use consortium_records::{
    ConfidentialSpace, FieldSpace, Query, READERS_MAX, ReaderChange, StoredSignature, Who,
};

use super::opener::Seen;
use super::pins::KnownKey;
use super::{ConfidentialError, Keyring};
use crate::ClientError;

pub(super) type Readers = BTreeMap<PublicKey, Who>;
pub(super) type ReadingKeys = BTreeMap<PublicKey, ReadingKey>;

/// How often a space is read if its readers keep changing while they are checked.
const READS_MAX: usize = 4;

/// The readers and the current epoch of a space, as its owner signs them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct List {
    pub(super) prefix: Bytes,
    pub(super) id: Digest,
    pub(super) revision: u32,
    pub(super) epoch: u32,
    pub(super) check: Digest,
    pub(super) readers: Readers,
}

impl List {
    pub(super) fn of(space: &ConfidentialSpace) -> Self {
        let readers = space.readers.iter();
        Self {
            prefix: space.prefix.clone(),
            id: Digest(space.id),
            revision: space.revision,
            epoch: space.epoch,
            check: Digest(space.check),
            readers: readers
                .map(|(key, reader)| (*key, reader.who.clone()))
                .collect(),
        }
    }

    /// Returns the list that the ledger has after it has applied `change`.
    pub(super) fn after(mut self, change: &ReaderChange) -> Self {
        self.readers.retain(|key, _| !change.remove.contains(key));
        self.readers.extend(change.add.clone());

        if let Some(check) = change.check {
            self.epoch = self.epoch.saturating_add(1);
            self.check = Digest(check);
        }
        if change.check.is_some() || !change.remove.is_empty() || !change.add.is_empty() {
            self.revision = self.revision.wrapping_add(1);
        }
        self
    }

    /// Returns whether this is the list of a field space. Such a list has no pin, because
    /// `field_spaces` compares it with the companies' own lists before every use.
    pub(super) fn is_for_fields(&self) -> bool {
        FieldSpace::of(&self.prefix).is_some()
    }

    pub(super) fn statement(&self) -> SignBytes {
        let start = SignBytes::of_readers(&self.id).u8(1).u32(self.revision);
        let start = start.u32(self.epoch).digest(&self.check);
        self.readers.iter().fold(start, |all, (key, who)| {
            all.digest(&key.0).bytes(who.to_string().as_bytes())
        })
    }

    pub(super) fn digest(&self) -> Digest {
        sha256(&[self.statement().as_slice()])
    }

    /// Returns the reader that has signed this list, if one has.
    fn signer(&self, stored: &[StoredSignature]) -> Option<PublicKey> {
        let mut signers = self.readers.keys().copied();
        let statement = self.statement();
        signers.find(|signer| has_signed(stored, signer, &statement))
    }
}

/// Returns a digest of the id, the epoch's secret and the readers of `space`, with which two
/// parties can check that they see the same.
pub fn fingerprint(space: &ConfidentialSpace) -> Digest {
    List::of(space).digest()
}

/// Returns whether `stored` has a reader's signature of the current readers and epoch of `space`.
pub fn is_signed(space: &ConfidentialSpace, stored: &[StoredSignature]) -> bool {
    List::of(space).signer(stored).is_some()
}

/// Returns the first reading key of `holder` with its signature, without contacting a member.
pub fn first_announcement(holder: &SecretKey) -> (ReadingKey, Signature) {
    let key = ReadingSecret::derive(holder.seed(), 0).public();
    (key, holder.sign(&key_statement(&holder.public(), &key)))
}

pub(super) fn key_statement(holder: &PublicKey, key: &ReadingKey) -> SignBytes {
    SignBytes::of_readers(&holder.0)
        .u8(0)
        .bytes(&key.to_bytes())
}

fn has_signed(stored: &[StoredSignature], signer: &PublicKey, statement: &SignBytes) -> bool {
    let mut own = stored.iter().filter(|stored| stored.signer == *signer);
    own.any(|stored| Verifier::ed25519().is_valid(signer, statement, &stored.signature))
}

impl Keyring {
    /// Returns whether the ledger has never had a time without signatures. Only the genesis file
    /// can show that, because the members could deny an upgrade.
    fn is_strict(&self) -> bool {
        let genesis = self.client().shared.rules.genesis();
        genesis.is_some_and(|genesis| {
            genesis.rules().has(Feature::SignedReaders) && genesis.successor_of.is_none()
        })
    }

    pub(super) fn signature(&self, statement: &SignBytes) -> Signature {
        self.client().shared.secret.sign(statement)
    }

    /// Returns our signature of `list`, after announcing and signing our reading key if necessary.
    pub(super) async fn sign_list(&self, list: &List) -> Result<Signature, ConfidentialError> {
        self.announce().await?;
        Ok(self.signature(&list.statement()))
    }

    #[crate::compiled_once]
    async fn signatures(
        &self,
        subjects: Vec<Digest>,
    ) -> Result<Vec<StoredSignature>, ConfidentialError> {
        let page = self.0.opener.first(Query::Signatures(subjects)).await?;
        Ok(page.answer.signatures)
    }

    pub(super) async fn signer_of(
        &self,
        seen: &Seen,
    ) -> Result<Option<PublicKey>, ConfidentialError> {
        self.include(seen.height);
        let list = List::of(&seen.space);
        Ok(list.signer(&self.signatures(vec![list.id]).await?))
    }

    /// Returns whether the ledger has our signature of `key`.
    pub(super) async fn is_own_key_signed(
        &self,
        key: &ReadingKey,
    ) -> Result<bool, ConfidentialError> {
        let own = self.client().public();
        let stored = self.signatures(vec![own.0]).await?;
        Ok(has_signed(&stored, &own, &key_statement(&own, key)))
    }

    /// Like [`Keyring::current`], but fails unless the space follows from what we remember.
    pub(super) async fn checked(&self, key: &[u8]) -> Result<Arc<Seen>, ConfidentialError> {
        let mut seen = self.current(key).await?;
        for _ in 1..READS_MAX {
            let error = match self.check_list(&seen, key).await {
                Err(error @ ConfidentialError::Changed { .. }) => error,
                Err(error) => return Err(error),
                Ok(()) => return Ok(seen),
            };

            // The signature or the pin may be newer than the list that was read.
            let again = self.current(key).await?;
            if again.space.revision == seen.space.revision {
                return Err(error);
            }
            seen = again;
        }

        self.check_list(&seen, key).await?;
        Ok(seen)
    }

    async fn check_list(&self, seen: &Seen, key: &[u8]) -> Result<(), ConfidentialError> {
        let pins = &self.0.pins;
        let list = List::of(&seen.space);
        if list.is_for_fields() {
            return Ok(());
        }

        pins.predecessors(&seen.space)?.check(key)?;
        if pins.has(&list, &self.client().public())? {
            return Ok(());
        }

        let signer = self.signer_of(seen).await?;
        pins.advance(&list, signer, &self.client().public(), self.is_strict())?;
        if signer.is_none() {
            self.warn_of_unsigned(&list);
        }
        Ok(())
    }

    fn warn_of_unsigned(&self, list: &List) {
        self.client().shared.warn(&format!(
            "the readers of {} are not signed, so this client relies on the members for them. The \
             owner can sign them with `consortium space change --new-epoch`",
            list.prefix.escape_ascii()
        ));
    }

    /// Accepts and returns the space at `prefix` as it is now, after
    /// [`ConfidentialError::Changed`]. Ask its owner first whether the change was intended.
    pub async fn trust(&self, prefix: &[u8]) -> Result<ConfidentialSpace, ConfidentialError> {
        let seen = self.current(prefix).await?;
        let list = List::of(&seen.space);
        let signer = self.signer_of(&seen).await?;
        self.0.pins.trust(&list, signer.is_some(), signer)?;
        if signer.is_none() {
            self.warn_of_unsigned(&list);
        }

        let found = self.announced_keys(&list.readers).await?;
        for (holder, now) in self.unknown_keys(&found).await? {
            // The user has not seen the reading keys, so this must not undo a signature.
            let known = self
                .0
                .pins
                .reading_key(&holder)?
                .filter(|known| known.signed);
            let is_acceptable = match known {
                Some(known) => now.signed && now.generation >= known.generation,
                None => now.signed || !self.is_strict(),
            };
            if is_acceptable {
                self.remember_key(&holder, &list.readers[&holder], &now)?;
            }
        }

        self.expire();
        Ok(seen.space.clone())
    }

    /// Returns the reading key of each of `readers`, to which the secrets of `list` may be granted.
    pub(super) async fn reading_keys(
        &self,
        list: &List,
        readers: &Readers,
    ) -> Result<ReadingKeys, ConfidentialError> {
        let found = self.announced_keys(readers).await?;
        if let Some((_, who)) = readers.iter().find(|(key, _)| !found.contains_key(key)) {
            return Err(ConfidentialError::NoReadingKey { who: who.clone() });
        }

        for (holder, now) in self.unknown_keys(&found).await? {
            let who = &readers[&holder];
            let known = self.0.pins.reading_key(&holder)?;
            let other = known.filter(|known| known.key != now.key);

            let must_be_signed = self.is_strict()
                || holder == self.client().public()
                || other.as_ref().is_some_and(|known| known.signed);
            if must_be_signed && !now.signed {
                return Err(ConfidentialError::UnsignedReadingKey { who: who.clone() });
            }

            if let Some(known) = &other
                && known.signed
                && now.generation < known.generation
            {
                return Err(ConfidentialError::invalid(format!(
                    "the members show an older reading key of {who} than this client has seen. If \
                     the ledger was restored, {who} must replace its reading key again"
                )));
            }

            if other.is_some() && !now.signed {
                let prefix = list.prefix.clone();
                let key = &now.key;
                let what = format!("{who} now has the unsigned reading key {key}");
                if list.readers.contains_key(&holder) {
                    return Err(ConfidentialError::Changed { prefix, what });
                }
                return Err(ConfidentialError::invalid(format!(
                    "{what}. If {who} confirms that, trust a space that it reads, or delete the \
                     file key-{holder}.json under $CONSORTIUM_HOME/confidential"
                )));
            }

            self.remember_key(&holder, who, &now)?;
        }

        Ok(found)
    }

    #[crate::compiled_once]
    async fn announced_keys(&self, readers: &Readers) -> Result<ReadingKeys, ConfidentialError> {
        if readers.len() > READERS_MAX {
            let reason = format!("a space can have at most {READERS_MAX} readers");
            return Err(ConfidentialError::Invalid { reason });
        }
        if readers.is_empty() {
            return Ok(ReadingKeys::new());
        }

        let query = Query::ReadingKeys(readers.keys().copied().collect());
        let page = self.0.opener.first(query).await?;
        self.include(page.height);

        let announced = page.answer.reading_keys.iter();
        Ok(announced
            .map(|announced| (announced.stamp.client, announced.key))
            .collect())
    }

    /// Returns those of `found` that are neither our own nor remembered exactly as they are.
    #[crate::compiled_once]
    async fn unknown_keys(
        &self,
        found: &ReadingKeys,
    ) -> Result<Vec<(PublicKey, KnownKey)>, ConfidentialError> {
        let secret = &self.client().shared.secret;
        let mut open = Vec::new();
        for (holder, key) in found {
            let is_own = *holder == secret.public()
                && ReadingSecret::derive(secret.seed(), key.generation()).public() == *key;
            let known = self.0.pins.reading_key(holder)?;
            if !is_own && known != Some(KnownKey::new(key, true)) {
                open.push((*holder, key, known));
            }
        }
        if open.is_empty() {
            return Ok(Vec::new());
        }

        let holders = open.iter().map(|(holder, ..)| holder.0).collect();
        let stored = self.signatures(holders).await?;
        let unknown = open.into_iter().filter_map(|(holder, key, known)| {
            let is_signed = has_signed(&stored, &holder, &key_statement(&holder, key));
            let now = KnownKey::new(key, is_signed);
            (known.as_ref() != Some(&now)).then_some((holder, now))
        });
        Ok(unknown.collect())
    }

    fn remember_key(
        &self,
        holder: &PublicKey,
        who: &Who,
        key: &KnownKey,
    ) -> Result<(), ClientError> {
        if !key.signed {
            self.client().shared.warn(&format!(
                "{who} has not signed its reading key {}, so this client relies on the members \
                 for it. {who} can sign it with `consortium reading-key announce`",
                key.key
            ));
        }
        self.0.pins.remember_reading_key(holder, key)
    }
}
