//! The items of a feed.

use bytes::Bytes;
use consortium_api::{Encoding, Event};
use consortium_blocks::time;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};
use consortium_engine_client::unstable::malformed;
use serde::Serialize;
use serde_json::{Value, json};

use super::Position;
use crate::AskError;
use crate::confidential::ConfidentialError;

/// One thing that has happened to a key, to a prefix or to an agreement.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// What has happened.
    pub kind: Kind,
    /// The key, or the prefix to reload. It is empty for the steps of an agreement, and for a
    /// hidden name that could not be decrypted.
    pub key: Bytes,
    /// The key as the ledger stores it, which differs in a space that hides names.
    pub stored_key: Bytes,
    /// The value of a [`Kind::Put`]. In a forgettable space, it is the value's salted digest.
    pub value: Option<Bytes>,
    /// Why the change is [`Kind::Unreadable`].
    pub problem: Option<String>,
    /// The cause of a [`Kind::Reload`].
    pub cause: Option<Cause>,
    /// The agreement that took this step or made this write.
    pub agreement: Option<Digest>,
    /// The title of the agreement that took this step, unless the step is a rejection. It is the
    /// proposer's text.
    pub title: Option<String>,
    /// The parties that have yet to accept the agreement.
    pub waiting_for: Vec<String>,
    /// The key that signed, which is the proposer's if an agreement executed. A reload has none.
    pub client: Option<PublicKey>,
    /// The names of all who signed. A key without a name is not listed.
    pub signers: Vec<String>,
    /// The sequence number of the transaction.
    pub sequence: u64,
    /// The height of its block. After a reload, list a state of at least this height.
    pub height: Height,
    /// The time of its block, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// Whether this is the last change that the feed delivers of its transaction.
    pub is_last: bool,
    /// The position after this change.
    pub position: Position,
    /// The order within the transaction, from 1 and whatever the prefix. If a reload is read again
    /// with a greater height, its rank is greater too.
    pub rank: u64,
    /// Whether `value` has been decrypted, and so is the plain value whatever it looks like.
    pub(crate) is_decrypted: bool,
    /// The error behind `problem`, if a value did not open for the reader.
    pub(crate) error: Option<Box<ConfidentialError>>,
    /// The stored keys and values of the parts that the transaction has written for this record.
    pub(crate) parts: Vec<(Bytes, Bytes)>,
    /// The version that the transaction has required of a record with parts, and so has replaced.
    pub(crate) replaced_version: Option<u64>,
    pub(super) detail: Option<Detail>,
}

/// What narrows a reload. Its [`Cause`] cannot, because the feed keeps that if it widens the reload
/// at the end of a removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detail {
    ErasedFields,
    GrantedFields,
    RulebookPending,
    RulebookInEffect,
}

/// The kind of a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Kind {
    /// The key has a new value.
    Put,
    /// The key has no value now. In a `transact`, it may have had none before either.
    Delete,
    /// All past and current values of the key were erased.
    Forget,
    /// A confidential entry was written or deleted, but this reader cannot decrypt the change.
    Unreadable,
    /// Keys under a prefix may have changed in a way that no transaction shows, so list them again.
    Reload,
    /// An agreement was proposed.
    Proposed,
    /// A party accepted an agreement, but others have not.
    Accepted,
    /// The last party accepted an agreement. Its writes come directly before this item.
    Executed,
    /// An agreement was rejected or withdrawn.
    Rejected,
}

/// The reason for a [`Kind::Reload`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// A ballot has passed, which can remove a space or a member's data, or write any key.
    Vote,
    /// A new space evicts the entries under its prefix.
    Eviction,
    /// A removal that was in progress at an earlier reload has ended.
    Removal,
    /// The reader can now decrypt earlier values.
    Grant,
    /// The members have pruned the next transaction, so the feed has skipped to the present.
    Pruned,
    /// The ledger has executed an operation that this release does not know.
    Unknown,
    /// A rulebook was proposed or answered, which changes only the entries that store it.
    Rulebook,
    /// Private fields of the record with this key were erased.
    Erasure,
}

impl Change {
    /// Returns what all changes of `event` have in common.
    pub(super) fn base(event: &Event) -> Result<Self, AskError> {
        let time_us = event.time.as_deref().and_then(time::read);
        let time_us = time_us.ok_or_else(|| malformed("an event has no time"))?;
        Ok(Self {
            client: Some(event.client),
            signers: Vec::from_iter(event.signer.clone()),
            ..Self::new(Kind::Put, event.sequence, event.height, time_us)
        })
    }

    /// Returns a change without a key, a value or a signer.
    pub(super) fn new(kind: Kind, sequence: u64, height: Height, time_us: u64) -> Self {
        Self {
            kind,
            key: Bytes::new(),
            stored_key: Bytes::new(),
            value: None,
            problem: None,
            cause: None,
            agreement: None,
            title: None,
            waiting_for: Vec::new(),
            client: None,
            signers: Vec::new(),
            sequence,
            height,
            time_us,
            is_last: false,
            position: Position::default(),
            rank: 0,
            is_decrypted: false,
            error: None,
            parts: Vec::new(),
            replaced_version: None,
            detail: None,
        }
    }

    /// Returns a reload of `prefix` in the same transaction.
    pub(super) fn reload(&self, cause: Cause, prefix: &Bytes) -> Self {
        Self {
            key: prefix.clone(),
            cause: Some(cause),
            ..Self::new(Kind::Reload, self.sequence, self.height, self.time_us)
        }
    }

    pub(super) fn with(mut self, detail: Detail) -> Self {
        self.detail = Some(detail);
        self
    }

    /// Returns the line that `tail --changes -o json` prints.
    pub fn to_json(&self) -> Value {
        let (key, key_encoding) = Encoding::write(&self.key);
        let (stored_key, stored_key_encoding) = Encoding::write(&self.stored_key);
        let (value, encoding) = self.value.as_deref().map(Encoding::write).unzip();
        let mut line = json!({
            "kind": self.kind,
            "key": key,
            "key_encoding": key_encoding,
            "stored_key": stored_key,
            "stored_key_encoding": stored_key_encoding,
            "value": value,
            "encoding": encoding.unwrap_or_default(),
            "problem": self.problem,
            "cause": self.cause,
            "agreement": self.agreement,
            "waiting_for": self.waiting_for,
            "client": self.client,
            "signers": self.signers,
            "sequence": self.sequence,
            "height": self.height,
            "time": time::write(self.time_us),
            "is_last": self.is_last,
            "position": self.position.to_string(),
        });
        if let Some(title) = &self.title {
            line["title"] = title.as_str().into();
        }
        line
    }
}
