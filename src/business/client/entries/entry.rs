//! What a read, a listing, a history and a follower return for one key.

use std::fmt;

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_records::Version;
use serde::de::DeserializeOwned;

use super::Error;
use crate::confidential::ConfidentialError;
use crate::feed::Change;

/// A key with its content, and the facts about the write that gave it that content.
///
/// Those facts are missing if no write is known. They are also missing if a read can prove only
/// the value, which is so with the application `kv` and with a token that may read only a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key as its writer gave it. If that is a hidden name which could not be decrypted, this
    /// is the stored key.
    pub key: Bytes,
    /// The key as the ledger stores it, which differs in a space that hides names.
    pub stored_key: Bytes,
    /// The value, or the reason why there is none.
    pub content: Content,
    /// The version number for a [`Condition`](consortium_records::Condition), which is
    /// 0 if the key has never been written. A follower does not learn it.
    pub version: Option<u64>,
    /// The height of the write's block.
    pub height: Option<Height>,
    /// The time of that block, in microseconds since the Unix epoch.
    pub time_us: Option<u64>,
    /// The key that signed the write, which is the proposer's if an agreement made it.
    pub client: Option<PublicKey>,
    /// The names of all who signed the write. A key without a name is not listed.
    pub signers: Vec<String>,
    /// For each of `signers`, the person for whom it says that it has acted. A follower does not
    /// learn them.
    pub people: Vec<Option<String>>,
    /// The private fields of the record that are missing from its value, sorted by name.
    pub hidden_fields: Vec<HiddenField>,
    /// The details if the content is [`Unreadable::Breach`].
    pub breach: Option<Breach>,
    pub(super) has_erasable_value: bool,
}

/// Returns whether an erasure can remove the value of `entry` or one of its readable fields. The
/// present rulebook cannot tell, because the value may be older.
pub fn has_erasable_value(entry: &Entry) -> bool {
    entry.has_erasable_value
}

/// A private field that the reader cannot see.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HiddenField {
    /// The field's name.
    pub name: String,
    /// Why it is hidden.
    pub reason: Hidden,
}

impl HiddenField {
    /// Describes the field called `name`.
    pub fn new(name: &str, reason: Hidden) -> Self {
        let name = name.to_owned();
        Self { name, reason }
    }
}

/// Shows the name and the reason, as in `total (not_party)`.
impl fmt::Display for HiddenField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.reason.name())
    }
}

/// The reason why a private field is hidden.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Hidden {
    /// The record does not name the reader's company, or there is no reader's key.
    #[error("it is for other companies")]
    NotParty,
    /// The field is for the reader's company, which has not declared this key.
    #[error("this key does not read private fields for its company")]
    NoKey,
    /// A party has erased it.
    #[error("it was erased")]
    Forgotten,
    /// It is erasable, and was deliberately not fetched.
    #[error("it is erasable, and was not fetched")]
    Withheld,
    /// Its upload is missing, or it is in a closed book that this source lacks.
    #[error("its encrypted value is not available")]
    Unavailable,
    /// It does not decrypt, which is its writer's fault.
    #[error("it does not decrypt")]
    Unreadable,
}

impl Hidden {
    /// Returns the word for this reason in JSON, CSV and SQL, such as `not_party`.
    pub fn name(self) -> &'static str {
        match self {
            Self::NotParty => "not_party",
            Self::NoKey => "no_key",
            Self::Forgotten => "forgotten",
            Self::Withheld => "withheld",
            Self::Unavailable => "unavailable",
            Self::Unreadable => "unreadable",
        }
    }
}

/// A version of a record breaks a private rule, has a private field that does not decrypt, or
/// cannot be checked. The ledger cannot notice that, so each reader refuses the record's value
/// until a correction replaces it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Breach {
    /// The number of that version, if it is known. It can be an earlier one than the entry's.
    pub version: Option<u64>,
    /// The fault, such as `rule "total cannot change" is not met`. It contains no value.
    pub message: String,
    /// Whether the rule may also be met, because it needs a value that is closed, erased or
    /// otherwise out of reach. The message then begins with `not checked: `.
    pub is_unchecked: bool,
    /// The names of all who signed that version.
    pub signers: Vec<String>,
    /// The time of that version, in microseconds since the Unix epoch.
    pub time_us: Option<u64>,
    /// The entry's own record, as far as the reader can open it. It serves only to show the fault
    /// and to prepare a correction, so never act on it.
    pub disputed: Option<Bytes>,
}

impl Breach {
    /// The beginning of the message if the breach [`is_unchecked`](Self::is_unchecked).
    pub const NOT_CHECKED: &str = "not checked: ";

    /// Describes a breach by the version with this number.
    pub fn new(version: Option<u64>, message: String) -> Self {
        Self {
            version,
            message,
            is_unchecked: false,
            signers: Vec::new(),
            time_us: None,
            disputed: None,
        }
    }

    /// Describes a breach by the write of `entry`.
    pub(super) fn by(entry: &Entry, message: String) -> Self {
        Self {
            signers: entry.signers.clone(),
            time_us: entry.time_us,
            ..Self::new(entry.version, message)
        }
    }

    /// Describes why the write of `entry` cannot be checked.
    pub(super) fn unchecked(entry: &Entry, why: &str) -> Self {
        Self {
            is_unchecked: true,
            ..Self::by(entry, format!("{}{why}", Self::NOT_CHECKED))
        }
    }
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.version {
            Some(version) => write!(f, "version {version}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

/// What a key holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Content {
    /// The plain value. It is never ciphertext or a salted digest.
    Value(Bytes),
    /// The key has no value, because it was deleted or has never been written.
    Absent,
    /// The value was erased at its owner's request.
    Forgotten,
    /// The key has a value that cannot be read.
    Unreadable(Unreadable),
    /// The key lies in a closed prefix, and the members or the archive do not have its book. In a
    /// listing, one such entry stands for all keys that begin with its key.
    Closed,
    /// The key has a forgettable value, which was deliberately not fetched.
    Withheld,
}

/// The reason why a value cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unreadable {
    /// The value is encrypted, and there is no key to try. Call
    /// [`Entries::read_as`](super::Entries::read_as).
    #[error("it is confidential, and no reader was named")]
    NoReader,
    /// The value is encrypted, and does not open with the reader's key.
    #[error(transparent)]
    Encrypted(Box<ConfidentialError>),
    /// The ledger has the salted digest of a forgettable value, but the source does not have the
    /// value. An archive may lack it, and before format 7 a writer could stop before its upload.
    #[error("it is forgettable, and no copy of it was found")]
    Unavailable,
    /// The space no longer retains the version that the key had at that height or time.
    #[error("its version is no longer retained")]
    NotRetained,
    /// The record breaks a private rule, or cannot be checked. See [`Entry::breach`].
    #[error("it breaks a private rule or cannot be checked, and needs a correction")]
    Breach,
}

impl Entry {
    /// Returns an entry about whose write nothing is known.
    pub(super) fn new(stored_key: Bytes, content: Content) -> Self {
        Self {
            key: stored_key.clone(),
            stored_key,
            content,
            version: None,
            height: None,
            time_us: None,
            client: None,
            signers: Vec::new(),
            people: Vec::new(),
            hidden_fields: Vec::new(),
            breach: None,
            has_erasable_value: false,
        }
    }

    /// Adds the facts about the transaction of `change`.
    pub(super) fn set_write(&mut self, change: &Change) {
        self.height = Some(change.height);
        self.time_us = Some(change.time_us);
        self.client = change.client;
        self.signers.clone_from(&change.signers);
    }

    /// Adds the facts about the write of `version`.
    pub(super) fn written_as(self, version: &Version) -> Self {
        Self {
            version: Some(version.number),
            height: Some(Height(version.height)),
            time_us: Some(version.time_us),
            client: Some(version.client),
            signers: version.signers().map(str::to_owned).collect(),
            people: version
                .signers_with_people()
                .map(|(_, person)| person.map(str::to_owned))
                .collect(),
            ..self
        }
    }

    /// Returns the value, or `None` if the key is absent.
    ///
    /// # Errors
    ///
    /// [`Error::NoValue`] for any other content, so that a value which cannot be read is never
    /// mistaken for a missing one.
    pub fn value(&self) -> Result<Option<&Bytes>, Error> {
        match &self.content {
            Content::Value(value) => Ok(Some(value)),
            Content::Absent => Ok(None),
            Content::Forgotten | Content::Unreadable(_) | Content::Closed | Content::Withheld => {
                Err(self.no_value())
            }
        }
    }

    /// Parses the value as JSON, or returns `None` if the key is absent.
    ///
    /// # Errors
    ///
    /// Fails like [`Entry::value`], and with [`Error::Json`] if the value is not a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        let Some(value) = self.value()? else {
            return Ok(None);
        };

        serde_json::from_slice(value).map(Some).map_err(|source| {
            let key = self.key.clone();
            Error::Json { key, source }
        })
    }

    pub(super) fn no_value(&self) -> Error {
        Error::NoValue {
            key: self.key.clone(),
            content: self.content.clone(),
        }
    }
}

/// Says in words what the key holds, without showing a value.
impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(value) => write!(f, "a value of {} bytes", value.len()),
            Self::Absent => f.write_str("absent"),
            Self::Forgotten => f.write_str("forgotten"),
            Self::Unreadable(why) => write!(f, "unreadable: {why}"),
            Self::Closed => f.write_str("closed"),
            Self::Withheld => f.write_str("withheld"),
        }
    }
}

impl Content {
    /// Returns the content of an encrypted value that does not open because of `error`.
    pub(super) fn unopened(error: ConfidentialError) -> Self {
        if matches!(error, ConfidentialError::Forgotten { .. }) {
            Self::Forgotten
        } else if matches!(error, ConfidentialError::Unavailable { .. }) {
            Self::Unreadable(Unreadable::Unavailable)
        } else {
            Self::Unreadable(Unreadable::Encrypted(Box::new(error)))
        }
    }
}
