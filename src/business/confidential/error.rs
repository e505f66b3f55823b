//! The errors of this crate. They never contain a secret, a name or a value.

/// Why something cannot be encrypted, opened or verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The prefix cannot be that of a confidential space.
    #[error("a confidential space needs a prefix of at most 960 bytes that begins with _private/")]
    Prefix,
    /// The key is outside the space, or too long.
    #[error("the key must begin with the prefix of its space and have at most 1,024 bytes")]
    Key,
    /// The value does not fit into an envelope.
    #[error("a confidential value and its hidden name can have at most 130,938 bytes together")]
    TooLong,
    /// The epoch's number is the highest possible one.
    #[error("the space has used up its epochs: create a new space")]
    LastEpoch,
    /// The reading key has an unknown suite, or is a point to which nothing can be encrypted.
    #[error("the reading key is invalid: its holder must announce a new one")]
    ReadingKey,
    /// The grant is damaged, or was made for another reader, space or epoch.
    #[error("the grant does not open with this reading key: ask the owner for a new grant")]
    GrantUnreadable,
    /// The grant opens, but its secrets are not those of the space and epoch.
    #[error("the grant contains the wrong secrets: ask the owner for a new grant")]
    GrantMismatch,
    /// The value does not have the form of an envelope.
    #[error("the value is not an envelope")]
    NotEnvelope,
    /// The envelope needs the keys of another epoch.
    #[error("the envelope was sealed in epoch {epoch}: open it with the grant for that epoch")]
    OtherEpoch {
        /// The envelope's epoch.
        epoch: u32,
    },
    /// The envelope is damaged, or was sealed for another space, key or signer.
    #[error("the envelope does not open: ask its signer to write the value again")]
    EnvelopeUnreadable,
    /// The disclosure does not belong to the envelope, key and signer.
    #[error("the disclosed value is not the one in the envelope")]
    Disclosure,
}
