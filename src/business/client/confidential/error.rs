//! The errors of reading and writing confidential spaces. They never contain a value or a secret.

use bytes::Bytes;
use consortium_crypto::PublicKey;
use consortium_records::Who;

use crate::ClientError;

/// The reason why a confidential space could not be read, written or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfidentialError<E = ClientError> {
    /// A request to the ledger failed.
    #[error("{0}")]
    Client(E),
    /// The key is under `_private/`, but in no confidential space.
    #[error("no confidential space contains {}", key.escape_ascii())]
    NoSpace {
        /// The key.
        key: Bytes,
    },
    /// The client's key is not one of the space's readers.
    #[error("this key is not a reader of the space {}", prefix.escape_ascii())]
    NotReader {
        /// The space's prefix.
        prefix: Bytes,
    },
    /// The client is a reader, but was not given this epoch. It was added without the past, or the
    /// owner has not finished adding it.
    #[error("this reader has no grant for epoch {epoch} of the space {}", prefix.escape_ascii())]
    NoGrant {
        /// The space's prefix.
        prefix: Bytes,
        /// The number of the epoch.
        epoch: u32,
    },
    /// The reader's grant does not contain the epoch's secrets.
    #[error(
        "the grant for epoch {epoch} of the space {}, which the key {granter} made, does not open",
        prefix.escape_ascii()
    )]
    BadGrant {
        /// The space's prefix.
        prefix: Bytes,
        /// The number of the epoch.
        epoch: u32,
        /// The key that signed the grant.
        granter: PublicKey,
    },
    /// The space's secrets were made for another ledger, from which someone has copied them.
    #[error("the space {} was copied from another ledger", prefix.escape_ascii())]
    OtherLedger {
        /// The space's prefix.
        prefix: Bytes,
    },
    /// The envelope does not open with the keys of its epoch, which is its signer's fault.
    #[error("the value that the key {signer} wrote to {} does not open", key.escape_ascii())]
    Unreadable {
        /// The stored key.
        key: Bytes,
        /// The key that signed the envelope.
        signer: PublicKey,
    },
    /// A condition or deletion in a space with hidden names has a stored key whose name the reader
    /// cannot establish, and which could be mistaken for a name.
    #[error(
        "the key {signer} signed a condition or deletion for {}, whose hidden name does not open",
        key.escape_ascii()
    )]
    Unnamed {
        /// The stored key.
        key: Bytes,
        /// The key that signed the transaction.
        signer: PublicKey,
    },
    /// No member or named client has this name.
    #[error("{who} cannot be a reader, because no member or named client has that name")]
    UnknownName {
        /// The name.
        who: Who,
    },
    /// A reader has not announced a reading key.
    #[error("{who} has not announced a reading key")]
    NoReadingKey {
        /// The reader.
        who: Who,
    },
    /// The members show a reading key that its holder has not signed, although it should have.
    #[error("the members show a reading key for {who} that {who} has not signed")]
    UnsignedReadingKey {
        /// The reader.
        who: Who,
    },
    /// The members show another key for a name than the one to which the client has granted before.
    /// If that key is right, name the reader by it.
    #[error("the members show the key {key} for {who}, but this client knows another one")]
    OtherKey {
        /// The name.
        who: Who,
        /// The key that the members show.
        key: PublicKey,
    },
    /// The value was erased.
    #[error("the value of {} was forgotten", key.escape_ascii())]
    Forgotten {
        /// The key.
        key: Bytes,
    },
    /// The ledger has the salted digest of an encrypted value, but the value cannot be found.
    #[error("no copy of the encrypted value of {} was found", key.escape_ascii())]
    Unavailable {
        /// The stored key.
        key: Bytes,
    },
    /// A reader's key has been revoked or replaced, so the owner must remove it.
    #[error("the key of {who}, a reader of the space {}, has lost its name", prefix.escape_ascii())]
    RevokedReader {
        /// The space's prefix.
        prefix: Bytes,
        /// The reader.
        who: Who,
    },
    /// The space differs from what the client remembers of it. See `Keyring::trust`.
    #[error("the space {} has changed unexpectedly: {what}", prefix.escape_ascii())]
    Changed {
        /// The space's prefix.
        prefix: Bytes,
        /// The difference.
        what: String,
    },
    /// A restore has lost a change of the readers. See `Keyring::repeat_lost_changes`.
    #[error(
        "a restore has lost a change to the readers of the space {}, so its owner must repair it",
        prefix.escape_ascii()
    )]
    RolledBack {
        /// The space's prefix.
        prefix: Bytes,
    },
    /// The client's key is not among those that read private fields for its company.
    #[error("this key does not read private fields for {company}, so it cannot write them")]
    NotDeclared {
        /// The company.
        company: String,
    },
    /// The company has a new identity key, which is not a reader of its own private fields yet.
    #[error(
        "{company} has a new identity key, which cannot use the private fields in {} yet",
        prefix.escape_ascii()
    )]
    NotAdmitted {
        /// The company.
        company: String,
        /// The prefix of the space that holds those fields.
        prefix: Bytes,
    },
    /// The key has no such version with a value.
    #[error("{} has no such value", key.escape_ascii())]
    Absent {
        /// The key.
        key: Bytes,
    },
    /// The request is invalid, so nothing was sent.
    #[error("{reason}")]
    Invalid {
        /// What is wrong with it.
        reason: String,
    },
}

impl<E> ConfidentialError<E> {
    /// Returns whether the error concerns one entry or space, so that others can still be read.
    pub fn is_about_content(&self) -> bool {
        matches!(
            self,
            Self::NoSpace { .. }
                | Self::NotReader { .. }
                | Self::NoGrant { .. }
                | Self::BadGrant { .. }
                | Self::OtherLedger { .. }
                | Self::Unreadable { .. }
                | Self::Unnamed { .. }
                | Self::Forgotten { .. }
                | Self::Unavailable { .. }
        )
    }

    /// Returns the error of the request that failed, or else this error for any kind of source.
    pub(crate) fn without_request<F>(self) -> Result<ConfidentialError<F>, E> {
        use ConfidentialError as Same;

        Ok(match self {
            Self::Client(error) => return Err(error),
            Self::NoSpace { key } => Same::NoSpace { key },
            Self::NotReader { prefix } => Same::NotReader { prefix },
            Self::NoGrant { prefix, epoch } => Same::NoGrant { prefix, epoch },
            Self::BadGrant {
                prefix,
                epoch,
                granter,
            } => Same::BadGrant {
                prefix,
                epoch,
                granter,
            },
            Self::OtherLedger { prefix } => Same::OtherLedger { prefix },
            Self::Unreadable { key, signer } => Same::Unreadable { key, signer },
            Self::Unnamed { key, signer } => Same::Unnamed { key, signer },
            Self::UnknownName { who } => Same::UnknownName { who },
            Self::NoReadingKey { who } => Same::NoReadingKey { who },
            Self::UnsignedReadingKey { who } => Same::UnsignedReadingKey { who },
            Self::OtherKey { who, key } => Same::OtherKey { who, key },
            Self::Forgotten { key } => Same::Forgotten { key },
            Self::Unavailable { key } => Same::Unavailable { key },
            Self::RevokedReader { prefix, who } => Same::RevokedReader { prefix, who },
            Self::Changed { prefix, what } => Same::Changed { prefix, what },
            Self::RolledBack { prefix } => Same::RolledBack { prefix },
            Self::NotDeclared { company } => Same::NotDeclared { company },
            Self::NotAdmitted { company, prefix } => Same::NotAdmitted { company, prefix },
            Self::Absent { key } => Same::Absent { key },
            Self::Invalid { reason } => Same::Invalid { reason },
        })
    }

    pub(crate) fn invalid(reason: impl ToString) -> Self {
        let reason = reason.to_string();
        Self::Invalid { reason }
    }

    pub(crate) fn no_space(key: &[u8]) -> Self {
        let key = Bytes::copy_from_slice(key);
        Self::NoSpace { key }
    }
}

impl From<ClientError> for ConfidentialError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

/// A version in an answer that could not be decrypted. The answer still has its envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unreadable<E = ClientError> {
    /// The key that the version has in the answer.
    pub key: Bytes,
    /// The version's number.
    pub version: u64,
    /// The key that signed the version.
    pub client: PublicKey,
    /// The signer's name at that time.
    pub signer: Option<String>,
    /// Why the version could not be decrypted.
    pub error: ConfidentialError<E>,
}
