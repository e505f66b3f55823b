//! The operations that `records` adds to those of `kv`, their canonical encoding, and their
//! rejection codes.
//!
//! The encoding is specified in `docs/reference/records.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_confidential::ReadingKey;
use consortium_crypto::Digest;

use super::super::kv;
use super::super::map::{KEY, VALUE};
use super::super::read::{Bound, Cursor, check_end, cursor_over};
use super::agreement::{Proposal, read_agreed, write_agreed};
use super::form::{FormError, copy, read_some, require, unknown, write_some};
use super::reader_operations::{NewSpace, ReaderChange, read_reading_key};
use super::rule_rows::RULE_SET;
use super::space::{Mode, Rules, Who};

/// The lowest tag of a `records` operation. The tags of `kv` are all below it.
pub(super) const TRANSACT: u8 = 0x10;
const CREATE_SPACE: u8 = 0x11;
const CHANGE_SPACE: u8 = 0x12;
const FORGET: u8 = 0x13;
const REMOVE_SPACE: u8 = 0x14;
const CLAIM_SPACE: u8 = 0x15;
const CLEAR_SPACE: u8 = 0x16;
const REMOVE_ACCOUNT: u8 = 0x17;
const CREATE_SPACE_WITH: u8 = 0x18;
const SET_RULES: u8 = 0x19;
const ANNOUNCE_READING_KEY: u8 = 0x1a;
const CHANGE_READERS: u8 = 0x1b;
const PROPOSE: u8 = 0x1c;
const ACCEPT: u8 = 0x1d;
const REJECT: u8 = 0x1e;

pub(super) const PREFIX: Bound = Bound {
    field: "prefix",
    ..KEY
};
const ACCOUNT: Bound = Bound {
    field: "account",
    min: 0,
    max: consortium_blocks::NAME_BYTES_MAX,
};

/// An operation of `records`, in addition to those of [`kv::Operation`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Applies several changes atomically.
    Transact(Transaction),
    /// Creates a space, which is a key prefix with an owner and access rules. The prefix must not
    /// have any entries yet. The signer must be a member or one of its registered clients, and
    /// becomes the owner.
    CreateSpace(Bytes, Rules),
    /// Changes the owner or rules of the space (owned key prefix) with this prefix. The owner may
    /// do this alone, but a change that loosens the rules requires a vote of the members.
    ChangeSpace(Bytes, SpaceChange),
    /// Erases all past and current values of a key. The key must be in a space (owned key prefix)
    /// that allows erasure, and the signer must own that space.
    Forget(Bytes),
    /// Removes the space (owned key prefix) with this prefix. The owner alone may remove an empty
    /// space. Removing a non-empty space requires a vote of the members, and leaves its entries
    /// writable by anyone. A space with erasable values can be removed only if it is empty,
    /// except that from format 3 a vote removes it like [`Operation::ClearSpace`].
    RemoveSpace(Bytes),
    /// Like [`Operation::CreateSpace`], but first removes the deleted keys under the prefix and the
    /// entries that unnamed keys wrote there. This can take several blocks. If the prefix has a
    /// member's entry, it removes nothing and creates no space. It requires format 3.
    ClaimSpace(Bytes, Rules),
    /// Removes a space together with all its entries, which can take several blocks. It requires a
    /// vote of the members and format 3.
    ClearSpace(Bytes),
    /// Removes the spaces and entries of the member with this name, or those of the unnamed keys if
    /// it is empty. This can take many blocks. It requires a vote of the members and format 3.
    RemoveAccount(String),
    /// Like [`Operation::CreateSpace`], for a space with business rules or readers. This and all
    /// the following operations require format 3.
    CreateSpaceWith(Box<NewSpace>),
    /// Replaces the business rules of a space.
    SetRules {
        /// The space's prefix.
        prefix: Bytes,
        /// The number of the prefix's newest rule set, or 0 if it never had one.
        replaces: u32,
        /// The rules, in the form of [`RuleSet::to_bytes`](consortium_rules::RuleSet::to_bytes).
        rule_set: Bytes,
    },
    /// Publishes the key to which the signer's grants are to be encrypted.
    AnnounceReadingKey(ReadingKey),
    /// Changes the readers, the grants or the epoch of the confidential space with this prefix.
    ChangeReaders(Bytes, ReaderChange),
    /// Proposes an agreement. The result is its id in hex.
    Propose(Proposal),
    /// Accepts the agreement with this id, and repeats its transaction. The signer thus signs what
    /// it accepts, and followers see the changes in the operation that makes them.
    Accept(Digest, Transaction),
    /// Rejects or withdraws the open agreement with this id.
    Reject(Digest),
}

/// A set of changes that is applied atomically. It takes effect only if all its conditions hold and
/// the signer is allowed to make every change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// The conditions on the state before the transaction, each with its key.
    pub conditions: Vec<(Bytes, Condition)>,
    /// The new value of each key, or `None` to delete it. A key may appear only once.
    pub changes: Vec<(Bytes, Option<Bytes>)>,
}

/// A condition on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// The key has no value.
    Absent,
    /// The key has this value.
    Value(Bytes),
    /// The key's newest version has this number. A deletion also counts as a version. Use 0 for a
    /// key without any version.
    Version(u64),
}

/// The changes to make to a space. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpaceChange {
    /// The new owner.
    pub owner: Option<Who>,
    /// The writers to add.
    pub add_writers: BTreeSet<Who>,
    /// The writers to remove.
    pub remove_writers: BTreeSet<Who>,
    /// The new mode, which says how entries may change.
    pub mode: Option<Mode>,
    /// The new limit on the number of versions. See [`Keep`](super::Keep).
    pub keep_versions: Option<u32>,
    /// The new limit on the age of versions. See [`Keep`](super::Keep).
    pub keep_seconds: Option<u32>,
}

impl Transaction {
    /// Adds a change that sets `key` to `value`.
    pub fn put(mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        self.changes.push((key.into(), Some(value.into())));
        self
    }

    /// Adds a change that deletes `key`.
    pub fn delete(mut self, key: impl Into<Bytes>) -> Self {
        self.changes.push((key.into(), None));
        self
    }

    /// Adds a condition on `key`.
    pub fn only_if(mut self, key: impl Into<Bytes>, condition: Condition) -> Self {
        self.conditions.push((key.into(), condition));
        self
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        write_count(self.conditions.len(), out)?;
        for (key, condition) in &self.conditions {
            KEY.write(key, out)?;
            match condition {
                Condition::Absent => out.push(0),
                Condition::Value(value) => {
                    out.push(1);
                    VALUE.write(value, out)?;
                }
                Condition::Version(number) => {
                    out.push(2);
                    out.extend_from_slice(&number.to_le_bytes());
                }
            }
        }
        write_count(self.changes.len(), out)?;
        for (key, value) in &self.changes {
            KEY.write(key, out)?;
            write_some(value.as_ref(), out, |value, out| VALUE.write(value, out))?;
        }
        self.check_keys()
    }

    pub(super) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let mut transaction = Self::default();
        for _ in 0..cursor.u16()? {
            let key = copy(cursor, KEY)?;
            let condition = match cursor.u8()? {
                0 => Condition::Absent,
                1 => Condition::Value(copy(cursor, VALUE)?),
                2 => Condition::Version(cursor.u64()?),
                value => return Err(unknown("condition", value).into()),
            };
            transaction.conditions.push((key, condition));
        }
        // The changes share one copy of the input, instead of needing two allocations each.
        let count = cursor.u16()?;
        let (length, shared) = (cursor.rest().len(), Bytes::copy_from_slice(cursor.rest()));
        let field = |cursor: &mut Cursor<'_>, bound: Bound| {
            let (bytes, end) = (bound.read(cursor)?.len(), length - cursor.rest().len());
            Ok::<_, FormError>(shared.slice(end - bytes..end))
        };
        for _ in 0..count {
            let key = field(cursor, KEY)?;
            let value = read_some(cursor, |cursor| field(cursor, VALUE))?;
            transaction.changes.push((key, value));
        }
        transaction.check_keys().map(|()| transaction)
    }

    fn check_keys(&self) -> Result<(), FormError> {
        let mut keys = BTreeSet::new();
        let is_ascending = self.changes.is_sorted_by(|(one, _), (next, _)| one < next);
        let is_each_once = is_ascending || self.changes.iter().all(|(key, _)| keys.insert(key));
        require(is_each_once, "the transaction changes a key twice")
    }
}

impl SpaceChange {
    fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        write_some(self.owner.as_ref(), out, Who::write)?;
        Who::write_all(&self.add_writers, out)?;
        Who::write_all(&self.remove_writers, out)?;
        out.push(self.mode.is_some().into());
        out.extend(self.mode.map(|mode| mode as u8));
        for bound in [self.keep_versions, self.keep_seconds] {
            out.push(bound.is_some().into());
            out.extend(bound.into_iter().flat_map(u32::to_le_bytes));
        }
        Ok(())
    }

    fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        Ok(Self {
            owner: read_some(cursor, Who::read)?,
            add_writers: Who::read_all(cursor)?,
            remove_writers: Who::read_all(cursor)?,
            mode: read_some(cursor, Mode::read)?,
            keep_versions: read_some(cursor, Cursor::u32)?,
            keep_seconds: read_some(cursor, Cursor::u32)?,
        })
    }
}

impl Operation {
    /// Returns whether `bytes` has the tag of a `records` operation, as opposed to a `kv`
    /// operation.
    pub(super) fn has_records_tag(bytes: &[u8]) -> bool {
        bytes.first() >= Some(&TRANSACT)
    }

    /// Returns whether `bytes` has the tag of an operation that format 3 added.
    pub(super) fn has_format_3_tag(bytes: &[u8]) -> bool {
        matches!(bytes.first(), Some(CLAIM_SPACE..=REJECT))
    }

    /// Returns whether `bytes` has the tag of a proposal, an acceptance or a rejection.
    #[doc(hidden)]
    pub fn has_agreement_tag(bytes: &[u8]) -> bool {
        matches!(bytes.first(), Some(PROPOSE..=REJECT))
    }

    /// Returns whether `bytes` starts like a transaction with at least one condition.
    pub(super) fn has_conditions(bytes: &[u8]) -> bool {
        matches!(bytes, [TRANSACT, low, high, ..] if [*low, *high] != [0, 0])
    }

    /// Returns the number of conditions and changes, if `bytes` is a transaction. Unlike decoding
    /// it, this allocates nothing.
    pub(super) fn count_keys(bytes: &[u8]) -> Option<usize> {
        let cursor = &mut cursor_over(bytes.strip_prefix(&[TRANSACT])?);
        let conditions = usize::from(cursor.u16().ok()?);
        if conditions > super::KEYS_MAX {
            return Some(conditions);
        }
        for _ in 0..conditions {
            KEY.read(cursor).ok()?;
            match cursor.u8().ok()? {
                1 => VALUE.read(cursor).ok()?,
                2 => cursor.take(size_of::<u64>()).ok()?,
                _ => continue,
            };
        }
        Some(conditions + usize::from(cursor.u16().ok()?))
    }

    /// Returns the transaction that the operation executes, proposes or accepts.
    pub fn transaction(&self) -> Option<&Transaction> {
        if let Self::Transact(transaction)
        | Self::Propose(Proposal { transaction, .. })
        | Self::Accept(_, transaction) = self
        {
            Some(transaction)
        } else {
            None
        }
    }

    /// Returns the keys or the prefix that the operation changes, or that its agreement would.
    pub fn keys(&self) -> Vec<Bytes> {
        match self {
            Self::Transact(all)
            | Self::Propose(Proposal {
                transaction: all, ..
            })
            | Self::Accept(_, all) => all.changes.iter().map(|(key, _)| key.clone()).collect(),
            Self::CreateSpaceWith(space) => vec![space.prefix.clone()],
            Self::CreateSpace(key, _)
            | Self::ChangeSpace(key, _)
            | Self::Forget(key)
            | Self::RemoveSpace(key)
            | Self::ClaimSpace(key, _)
            | Self::ClearSpace(key)
            | Self::SetRules { prefix: key, .. }
            | Self::ChangeReaders(key, _) => vec![key.clone()],
            Self::RemoveAccount(_) | Self::AnnounceReadingKey(_) | Self::Reject(_) => Vec::new(),
        }
    }

    /// Encodes the operation.
    ///
    /// # Errors
    ///
    /// Returns [`FormError`] if a field exceeds its limit, or if a transaction changes a key twice.
    pub fn to_bytes(&self) -> Result<Vec<u8>, FormError> {
        let mut out = Vec::new();
        match self {
            Self::Transact(transaction) => {
                out.push(TRANSACT);
                transaction.write(&mut out)?;
            }
            Self::CreateSpace(prefix, rules) => {
                out.push(CREATE_SPACE);
                PREFIX.write(prefix, &mut out)?;
                rules.write(&mut out)?;
            }
            Self::ChangeSpace(prefix, change) => {
                out.push(CHANGE_SPACE);
                PREFIX.write(prefix, &mut out)?;
                change.write(&mut out)?;
            }
            Self::RemoveSpace(prefix) => {
                out.push(REMOVE_SPACE);
                PREFIX.write(prefix, &mut out)?;
            }
            Self::ClaimSpace(prefix, rules) => {
                out.push(CLAIM_SPACE);
                PREFIX.write(prefix, &mut out)?;
                rules.write(&mut out)?;
            }
            Self::ClearSpace(prefix) => {
                out.push(CLEAR_SPACE);
                PREFIX.write(prefix, &mut out)?;
            }
            Self::RemoveAccount(account) => {
                out.push(REMOVE_ACCOUNT);
                ACCOUNT.write(account.as_bytes(), &mut out)?;
            }
            Self::Forget(key) => {
                out.push(FORGET);
                KEY.write(key, &mut out)?;
            }
            Self::CreateSpaceWith(space) => {
                out.push(CREATE_SPACE_WITH);
                space.write(&mut out)?;
            }
            Self::SetRules {
                prefix,
                replaces,
                rule_set,
            } => {
                out.push(SET_RULES);
                PREFIX.write(prefix, &mut out)?;
                out.extend_from_slice(&replaces.to_le_bytes());
                RULE_SET.write(rule_set, &mut out)?;
            }
            Self::AnnounceReadingKey(key) => {
                out.push(ANNOUNCE_READING_KEY);
                out.extend_from_slice(&key.to_bytes());
            }
            Self::ChangeReaders(prefix, change) => {
                out.push(CHANGE_READERS);
                PREFIX.write(prefix, &mut out)?;
                change.write(&mut out)?;
            }
            Self::Propose(proposal) => {
                out.push(PROPOSE);
                proposal.write(&mut out)?;
            }
            Self::Accept(id, transaction) => {
                out.push(ACCEPT);
                out.extend_from_slice(id.as_bytes());
                write_agreed(transaction, &mut out)?;
            }
            Self::Reject(id) => {
                out.push(REJECT);
                out.extend_from_slice(id.as_bytes());
            }
        }
        Ok(out)
    }

    /// Decodes an operation.
    ///
    /// # Errors
    ///
    /// Returns [`FormError`] if `bytes` is not a valid encoding.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, FormError> {
        let cursor = &mut cursor_over(bytes);
        let operation = match cursor.u8()? {
            TRANSACT => Self::Transact(Transaction::read(cursor)?),
            CREATE_SPACE => Self::CreateSpace(copy(cursor, PREFIX)?, Rules::read(cursor)?),
            CHANGE_SPACE => Self::ChangeSpace(copy(cursor, PREFIX)?, SpaceChange::read(cursor)?),
            REMOVE_SPACE => Self::RemoveSpace(copy(cursor, PREFIX)?),
            FORGET => Self::Forget(copy(cursor, KEY)?),
            CLAIM_SPACE => Self::ClaimSpace(copy(cursor, PREFIX)?, Rules::read(cursor)?),
            CLEAR_SPACE => Self::ClearSpace(copy(cursor, PREFIX)?),
            REMOVE_ACCOUNT => {
                let name = str::from_utf8(ACCOUNT.read(cursor)?).ok();
                let name = name.filter(|it| it.is_empty() || consortium_blocks::is_name(it));
                Self::RemoveAccount(
                    name.ok_or(FormError::Rule("the account has an invalid name"))?
                        .to_owned(),
                )
            }
            CREATE_SPACE_WITH => Self::CreateSpaceWith(Box::new(NewSpace::read(cursor)?)),
            SET_RULES => Self::SetRules {
                prefix: copy(cursor, PREFIX)?,
                replaces: cursor.u32()?,
                rule_set: copy(cursor, RULE_SET)?,
            },
            ANNOUNCE_READING_KEY => Self::AnnounceReadingKey(read_reading_key(cursor)?),
            CHANGE_READERS => {
                Self::ChangeReaders(copy(cursor, PREFIX)?, ReaderChange::read(cursor)?)
            }
            PROPOSE => Self::Propose(Proposal::read(cursor)?),
            ACCEPT => Self::Accept(Digest(cursor.array()?), read_agreed(cursor)?),
            REJECT => Self::Reject(Digest(cursor.array()?)),
            value => return Err(unknown("operation", value).into()),
        };
        check_end(cursor.rest())?;
        Ok(operation)
    }
}

fn write_count(count: usize, out: &mut Vec<u8>) -> Result<(), FormError> {
    let rule =
        FormError::Rule("a transaction can have at most 65,535 conditions and 65,535 changes");
    out.extend_from_slice(&u16::try_from(count).or(Err(rule))?.to_le_bytes());
    Ok(())
}

/// The rejection codes that `records` adds to [`kv::Code`]. The result bytes give the reason as
/// text. If the key is in a space (an owned key prefix), the text also names the space and its
/// owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u16)]
#[non_exhaustive]
pub enum Code {
    /// The signer is not permitted to do this.
    Denied = 6,
    /// The entry already exists, and its key prefix is write-once or append-only, which forbids
    /// this change.
    Fixed = 7,
    /// A condition of the transaction does not hold.
    Unmet = 8,
    /// A space (owned key prefix) cannot be created, because its prefix overlaps another space or
    /// already has entries.
    Occupied = 9,
    /// The change loosens the space's rules, so it requires a vote of the members.
    NeedsVote = 10,
    /// The rules are invalid, for example because they leave no writer or name an unknown member.
    BadRules = 11,
    /// No space (owned key prefix) has this prefix, or the key to erase is not in a space that
    /// allows erasure.
    NoSpace = 12,
    /// The operation writes a plain value under a key prefix whose values must be erasable. Such a
    /// prefix accepts only salted digests of values.
    Forgettable = 13,
    /// The operation touches too many keys or too much stored data. It has to be split.
    Costly = 14,
    /// The ledger reserves the prefix, the signing key or the form of the value for another use, or
    /// a removal in progress holds it. The text says what to do instead.
    Reserved = 15,
    /// A business rule of the space is not satisfied. The text has the rule's message.
    Rule = 16,
    /// The operation breaks a rule of confidential spaces, for example by writing a plain value.
    Confidential = 17,
    /// The value is not encrypted for the confidential space's current epoch.
    StaleEpoch = 18,
    /// The agreement is invalid, does not exist, or is no longer open.
    Agreement = 19,
}

const CODES: [(Code, &str); 14] = [
    (Code::Denied, "denied"),
    (Code::Fixed, "fixed"),
    (Code::Unmet, "unmet"),
    (Code::Occupied, "occupied"),
    (Code::NeedsVote, "needs_vote"),
    (Code::BadRules, "bad_rules"),
    (Code::NoSpace, "no_space"),
    (Code::Forgettable, "forgettable"),
    (Code::Costly, "costly"),
    (Code::Reserved, "reserved"),
    (Code::Rule, "rule"),
    (Code::Confidential, "confidential"),
    (Code::StaleEpoch, "stale_epoch"),
    (Code::Agreement, "agreement"),
];

impl TryFrom<u16> for Code {
    type Error = u16;
    fn try_from(code: u16) -> Result<Self, u16> {
        let found = CODES.iter().find(|(known, _)| *known as u16 == code);
        found.map(|(known, _)| *known).ok_or(code)
    }
}

/// Returns the name of a result code of `records` or `kv`, in snake case.
pub fn code_name(code: u16) -> Option<&'static str> {
    let found = CODES.iter().find(|(known, _)| *known as u16 == code);
    let of_kv = || kv::Code::try_from(code).ok().map(kv::Code::name);
    found.map(|(_, name)| *name).or_else(of_kv)
}
