//! Decrypts the changes that one transaction makes to the tables of audiences.
//!
//! The client's [`Entries`] decide how a value is read. This module adds what is particular to an
//! audience: every value must be encrypted, and the entry [`DELETED`] names the deleted rows.
//!
//! Invariants:
//! - Nothing that an audience's owner writes causes an error. Only a failed request does. Enforced
//!   by `Unopened`.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use consortium_api::Event;
use consortium_client::AskError;
use consortium_client::confidential::ConfidentialError;
use consortium_client::entries::{self, Content, Entries, StoredForm, Unreadable};
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_records::Transaction;

use super::audience::{DELETED, audience_of};
use super::part::Part;
use super::place::space_of;

/// The reason why one confidential value cannot be read. Asking again would not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unopened {
    /// There is no key to try.
    #[error("it is confidential, and no reader was named")]
    NoReader,
    /// The value is forgettable, and the entries withhold it.
    #[error("it is forgettable, and `forget` could not reach a copy")]
    Withheld,
    /// The decrypted key is not UTF-8.
    #[error("its name is not text")]
    BinaryName,
    /// The value does not open with the reader's key.
    #[error(transparent)]
    Encrypted(ConfidentialError),
}

impl Unopened {
    /// Separates content that cannot be read from a failed request, which is worth repeating.
    pub fn of(error: entries::Error) -> Result<Self, AskError> {
        use entries::Error;

        match error {
            Error::Confidential(error) => Ok(Self::Encrypted(error)),
            Error::NoValue { key, content, .. } => Ok(Self::of_content(key, content)),
            Error::Read(error) => Err(error),
            Error::Client(_) | _ => Err(AskError::Broken(error.to_string())),
        }
    }

    fn of_content(key: Bytes, content: Content) -> Self {
        match content {
            Content::Withheld => Self::Withheld,
            Content::Unreadable(Unreadable::NoReader) => Self::NoReader,
            Content::Unreadable(Unreadable::Encrypted(error)) => Self::Encrypted(*error),
            Content::Forgotten => Self::Encrypted(ConfidentialError::Forgotten { key }),
            Content::Unreadable(_) | _ => Self::Encrypted(ConfidentialError::Unavailable { key }),
        }
    }
}

/// Returns the plain key and value of what `signer` has written to a confidential space. `height`
/// is that of the verified event or page, or 0 if `entries` already include it. Never pass the
/// height of a version, because a successor's inherited versions have those of its predecessor.
pub async fn decrypt(
    entries: &Entries,
    stored_key: &Bytes,
    value: &Bytes,
    signer: PublicKey,
    height: Height,
) -> Result<Result<(Bytes, Bytes), Unopened>, AskError> {
    // Members cannot check the upload of a forgettable value, so it may be no envelope at all.
    if StoredForm::of(stored_key, value) == StoredForm::Plain {
        let key = stored_key.clone();
        let error = ConfidentialError::Unreadable { key, signer };
        return Ok(Err(Unopened::Encrypted(error)));
    }

    // An older state could lack the value's space or epoch.
    entries.include(height);
    let entry = match entries.open(stored_key, value, Some(signer), height).await {
        Ok(entry) => entry,
        Err(error) => return Unopened::of(error).map(Err),
    };

    if let Content::Value(plain) = entry.content {
        return Ok(Ok((entry.key, plain)));
    }
    Ok(Err(Unopened::of_content(entry.stored_key, entry.content)))
}

/// Returns the stored form of a plain `key`, or `None` if the reader cannot compute it.
pub async fn stored_key_of(entries: &Entries, key: &[u8]) -> Result<Option<Bytes>, AskError> {
    match entries.stored_key(key).await {
        Ok(stored_key) => Ok(stored_key),
        Err(error) => Unopened::of(error).map(|_| None),
    }
}

/// The encrypted changes of one transaction to one audience.
#[derive(Debug)]
pub struct SealedPart<'a> {
    /// The audience, as `MEMBER/AUDIENCE`.
    pub owner: String,
    event: &'a Event,
    changes: Vec<SealedChange<'a>>,
}

#[derive(Debug)]
struct SealedChange<'a> {
    stored_key: &'a Bytes,
    /// `None` for a deletion.
    value: Option<&'a Bytes>,
    /// The word that the transaction's result has for this change.
    effect: &'a str,
}

/// The changes of a [`SealedPart`] that could be decrypted.
#[derive(Debug)]
pub struct OpenedPart {
    /// The changes.
    pub part: Part,
    /// Whether none is missing.
    pub is_whole: bool,
}

impl<'a> SealedPart<'a> {
    /// Groups the changes of `transaction`, which the verified `event` has executed, by audience.
    pub fn all_of(event: &'a Event, transaction: &'a Transaction) -> Vec<Self> {
        let mut by_owner = BTreeMap::<String, Vec<_>>::new();
        let mut effects = event.result.value.split(' ');
        let mut all = transaction
            .changes
            .iter()
            .map(|(stored_key, value)| SealedChange {
                stored_key,
                value: value.as_ref(),
                effect: effects.next().unwrap_or_default(),
            })
            .peekable();

        while let Some(first) = all.next() {
            let Some(owner) = audience_of(first.stored_key) else {
                continue;
            };

            // Neighbouring changes usually have the same audience, which saves parsing their keys.
            let prefix = space_of(&owner);
            let is_inside =
                |next: &SealedChange<'_>| next.stored_key.starts_with(prefix.as_bytes());
            let changes = by_owner.entry(owner).or_default();
            changes.push(first);
            while let Some(next) = all.next_if(is_inside) {
                changes.push(next);
            }
        }

        let part = |(owner, changes)| Self {
            owner,
            event,
            changes,
        };
        by_owner.into_iter().map(part).collect()
    }

    /// Decrypts the changes. `on_unopened` decides whether to go on after one that cannot be read,
    /// and the result is `None` if it does not.
    pub async fn open(
        &self,
        entries: &Entries,
        on_unopened: impl Fn(&Unopened) -> ControlFlow<()>,
    ) -> Result<Option<OpenedPart>, AskError> {
        let prefix = space_of(&self.owner);
        let mut part = Part::default();
        let mut is_whole = true;
        let mut deleted = BTreeMap::new();
        let mut names = Bytes::new();

        entries.include(self.event.height);
        for change in &self.changes {
            let Some(value) = change.value else {
                if change.effect != "-" {
                    deleted.insert(change.stored_key, change.effect);
                }
                continue;
            };

            let event = self.event;
            let opened = decrypt(
                entries,
                change.stored_key,
                value,
                event.client,
                event.height,
            );
            let (key, value) = match opened.await?.and_then(with_text_key) {
                Ok(opened) => opened,
                Err(why) if on_unopened(&why).is_break() => return Ok(None),
                Err(_) => {
                    is_whole = false;
                    continue;
                }
            };

            match key.strip_prefix(&prefix) {
                Some(DELETED) => names = value,
                Some(name) => part.add_change(&self.owner, name, Some(value), change.effect),
                None => is_whole = false,
            }
        }

        // The owner chooses the list, so a name counts only if its stored key was really deleted.
        let names = str::from_utf8(&names).unwrap_or_default();
        for name in names.split_terminator('\0').take(self.changes.len()) {
            let key = [&prefix, name].concat();
            if let Some(stored_key) = stored_key_of(entries, key.as_bytes()).await?
                && let Some(effect) = deleted.remove(&stored_key)
            {
                part.add_change(&self.owner, name, None, effect);
            }
        }

        is_whole &= deleted.is_empty();
        Ok(Some(OpenedPart { part, is_whole }))
    }
}

/// Converts the key of a decrypted entry to text, which every key of an audience is.
pub fn with_text_key((key, value): (Bytes, Bytes)) -> Result<(String, Bytes), Unopened> {
    let key = String::from_utf8(key.into()).map_err(|_| Unopened::BinaryName)?;
    Ok((key, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_request_is_never_taken_for_unreadable_content() {
        let failed = Unopened::of(entries::Error::Read(AskError::Silent));
        assert!(matches!(failed, Err(AskError::Silent)));
        let failed = Unopened::of(entries::Error::NeedsGenesis);
        assert!(matches!(failed, Err(AskError::Broken(_))));

        let reason = "the name is too long".into();
        let invalid = ConfidentialError::Invalid { reason };
        let unopened = Unopened::of(entries::Error::Confidential(invalid.clone()));
        assert_eq!(unopened.ok(), Some(Unopened::Encrypted(invalid)));
    }
}
