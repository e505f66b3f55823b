//! The operations that create a space with business rules or readers and that change its readers,
//! with their canonical encoding.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::read::{Cursor, ReadError, unknown};
use consortium_confidential::{GRANT_BYTES, Names, READING_KEY_BYTES, ReadingKey};
use consortium_crypto::{PublicKey, Signature};

use super::form::{FormError, copy, read_key, read_some, require, write_some};
use super::rule_rows::RULE_SET;
use super::space::{PREFIX, Rules, Who};

/// The maximum number of readers of a confidential space.
pub const READERS_MAX: usize = 32;
/// The maximum number of grants in one operation.
pub const GRANTS_MAX: usize = 256;

const TOO_MANY_READERS: &str = "a space can have at most 32 readers";
const TOO_MANY_GRANTS: &str = "an operation can have at most 256 grants";
const PLAIN_SPACE: &str = "this operation needs business rules or readers";

/// A new space that has business rules, is confidential, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewSpace {
    /// The prefix, of 1 to 1024 bytes.
    pub prefix: Bytes,
    /// Who may write, and how entries change and are retained.
    pub rules: Rules,
    /// The business rules, in the form of [`RuleSet::to_bytes`](consortium_rules::RuleSet).
    pub rule_set: Option<Bytes>,
    /// The readers and the first epoch, if the space is confidential.
    pub confidential: Option<NewConfidential>,
}

/// The public part of a new confidential space. See `docs/reference/confidential.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewConfidential {
    /// The chain id of the ledger.
    pub origin: [u8; 32],
    /// Whether the names of keys are hidden.
    pub names: Names,
    /// The commitment to the space's name key.
    pub id: [u8; 32],
    /// The commitment to the secret of epoch 1.
    pub check: [u8; 32],
    /// The readers' signing keys, with their names.
    pub readers: BTreeMap<PublicKey, Who>,
    /// A grant of epoch 1 for each reader, in any order.
    pub grants: Vec<Grant>,
    /// The creator's signature of the list of readers. It requires format 4.
    pub signature: Option<Signature>,
}

/// Returns the client name under which an owner's next `key` gets the secrets of its spaces, before
/// it takes over the owner's name. It differs for each key, because writers stop when a reader's
/// name comes back with another key.
pub fn successor_name(key: &PublicKey) -> String {
    format!("next-{:.12}", key.to_string())
}

/// A change to the readers of a confidential space.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReaderChange {
    /// The revision that the space must have, so that concurrent changes cannot undo each other.
    pub revision: u32,
    /// The commitment to the secret of a new epoch, if the change starts one.
    pub check: Option<[u8; 32]>,
    /// The signing keys of the readers to remove.
    pub remove: BTreeSet<PublicKey>,
    /// The signing keys of the readers to add, with their names.
    pub add: BTreeMap<PublicKey, Who>,
    /// The grants to store, in any order.
    pub grants: Vec<Grant>,
    /// The owner's signature of the resulting list of readers. It requires format 4.
    pub signature: Option<Signature>,
}

/// The secrets of one epoch, encrypted for one reader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Grant {
    /// The reader's signing key.
    pub reader: PublicKey,
    /// The generation of the reading key to which the grant is encrypted.
    pub generation: u32,
    /// The epoch's number.
    pub epoch: u32,
    /// The ciphertext.
    pub bytes: [u8; GRANT_BYTES],
}

impl NewSpace {
    /// Describes a space without business rules or readers. Set at least one of them afterwards.
    pub fn new(prefix: impl Into<Bytes>, rules: Rules) -> Self {
        Self {
            prefix: prefix.into(),
            rules,
            rule_set: None,
            confidential: None,
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        PREFIX.write(&self.prefix, out)?;
        self.rules.write(out)?;
        write_some(self.rule_set.as_ref(), out, |set, out| {
            RULE_SET.write(set, out)
        })?;

        out.push(self.confidential.is_some().into());
        match &self.confidential {
            Some(confidential) => confidential.write(out),
            None => require(self.rule_set.is_some(), PLAIN_SPACE),
        }
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let space = Self {
            prefix: copy(cursor, PREFIX)?,
            rules: Rules::read(cursor)?,
            rule_set: read_some(cursor, |cursor| copy(cursor, RULE_SET))?,
            confidential: read_some(cursor, NewConfidential::read)?,
        };

        let has_either = space.rule_set.is_some() || space.confidential.is_some();
        require(has_either, PLAIN_SPACE)?;
        Ok(space)
    }

    /// Reads a confidential space and the signature that follows it.
    pub(crate) fn read_signed(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let mut space = Self::read(cursor)?;
        let confidential = space.confidential.as_mut();
        let confidential = confidential.ok_or(FormError::Rule("this operation needs readers"))?;
        confidential.signature = Some(Signature(cursor.array()?));
        Ok(space)
    }
}

impl NewConfidential {
    /// Describes `space` with the check of its first epoch, and as yet without readers.
    pub fn new(space: &consortium_confidential::Space, check: [u8; 32]) -> Self {
        Self {
            origin: space.origin,
            names: space.names,
            id: space.id,
            check,
            readers: BTreeMap::new(),
            grants: Vec::new(),
            signature: None,
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        out.extend_from_slice(&self.origin);
        out.push(self.names as u8);
        out.extend_from_slice(&self.id);
        out.extend_from_slice(&self.check);
        write_readers(&self.readers, out)?;
        write_grants(&self.grants, out)
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        Ok(Self {
            origin: cursor.array()?,
            names: read_names(cursor)?,
            id: cursor.array()?,
            check: cursor.array()?,
            readers: read_readers(cursor)?,
            grants: read_grants(cursor)?,
            signature: None,
        })
    }
}

impl ReaderChange {
    /// Returns a change that does nothing yet, for a space that has `revision`.
    pub fn new(revision: u32) -> Self {
        Self {
            revision,
            check: None,
            remove: BTreeSet::new(),
            add: BTreeMap::new(),
            grants: Vec::new(),
            signature: None,
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        out.extend_from_slice(&self.revision.to_le_bytes());
        out.push(self.check.is_some().into());
        out.extend(self.check.iter().flatten());

        require(self.remove.len() <= READERS_MAX, TOO_MANY_READERS)?;
        out.push(self.remove.len() as u8);
        out.extend(self.remove.iter().flat_map(PublicKey::as_bytes));

        write_readers(&self.add, out)?;
        write_grants(&self.grants, out)
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let revision = cursor.u32()?;
        let check = read_some(cursor, Cursor::array)?;
        let remove = read_by_key(cursor, |cursor| Ok((read_key(cursor)?, ())))?;

        Ok(Self {
            revision,
            check,
            remove: remove.into_keys().collect(),
            add: read_readers(cursor)?,
            grants: read_grants(cursor)?,
            signature: None,
        })
    }

    /// Reads a change and the signature that follows it.
    pub(crate) fn read_signed(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let mut change = Self::read(cursor)?;
        change.signature = Some(Signature(cursor.array()?));
        Ok(change)
    }
}

impl Grant {
    /// Describes a grant that [`EpochKeys`](consortium_confidential::EpochKeys) has made.
    pub fn new(reader: PublicKey, generation: u32, epoch: u32, bytes: [u8; GRANT_BYTES]) -> Self {
        Self {
            reader,
            generation,
            epoch,
            bytes,
        }
    }

    fn place(&self) -> (PublicKey, u32) {
        (self.reader, self.epoch)
    }
}

pub(crate) fn read_names(cursor: &mut Cursor<'_>) -> Result<Names, ReadError> {
    let value = cursor.u8()?;
    Names::from_byte(value).ok_or(unknown("kind of names", value))
}

pub(crate) fn read_reading_key(cursor: &mut Cursor<'_>) -> Result<ReadingKey, FormError> {
    let key = ReadingKey::from_bytes(cursor.take(READING_KEY_BYTES)?);
    key.or(Err(FormError::Rule("the reading key is invalid")))
}

/// Reads a count (u8) and that many items, which must be sorted by their readers' keys.
pub(crate) fn read_by_key<T>(
    cursor: &mut Cursor<'_>,
    read: impl Fn(&mut Cursor<'_>) -> Result<(PublicKey, T), FormError>,
) -> Result<BTreeMap<PublicKey, T>, FormError> {
    let count = usize::from(cursor.u8()?);
    require(count <= READERS_MAX, TOO_MANY_READERS)?;

    let all = (0..count).map(|_| read(cursor));
    let all = all.collect::<Result<Vec<_>, _>>()?;

    let ascend = all.is_sorted_by(|(one, _), (next, _)| one < next);
    require(ascend, "readers must be sorted and must not be repeated")?;
    Ok(all.into_iter().collect())
}

fn read_readers(cursor: &mut Cursor<'_>) -> Result<BTreeMap<PublicKey, Who>, FormError> {
    read_by_key(cursor, |cursor| {
        let who = Who::read(cursor)?;
        Ok((read_key(cursor)?, who))
    })
}

fn write_readers(readers: &BTreeMap<PublicKey, Who>, out: &mut Vec<u8>) -> Result<(), FormError> {
    require(readers.len() <= READERS_MAX, TOO_MANY_READERS)?;

    out.push(readers.len() as u8);
    for (key, who) in readers {
        who.write(out)?;
        out.extend_from_slice(key.as_bytes());
    }

    Ok(())
}

fn check_grants(grants: &[Grant]) -> Result<(), FormError> {
    let ascend = grants.is_sorted_by(|one, next| one.place() < next.place());
    require(ascend, "grants must be sorted and must not be repeated")
}

fn read_grants(cursor: &mut Cursor<'_>) -> Result<Vec<Grant>, FormError> {
    let count = usize::from(cursor.u16()?);
    require(count <= GRANTS_MAX, TOO_MANY_GRANTS)?;

    let mut grants = Vec::new();
    for _ in 0..count {
        grants.push(Grant {
            reader: read_key(cursor)?,
            generation: cursor.u32()?,
            epoch: cursor.u32()?,
            bytes: cursor.array()?,
        });
    }

    check_grants(&grants)?;
    Ok(grants)
}

fn write_grants(grants: &[Grant], out: &mut Vec<u8>) -> Result<(), FormError> {
    require(grants.len() <= GRANTS_MAX, TOO_MANY_GRANTS)?;
    let mut grants = grants.to_vec();
    grants.sort_by_key(Grant::place);

    out.extend_from_slice(&(grants.len() as u16).to_le_bytes());
    for grant in &grants {
        out.extend_from_slice(grant.reader.as_bytes());
        out.extend_from_slice(&grant.generation.to_le_bytes());
        out.extend_from_slice(&grant.epoch.to_le_bytes());
        out.extend_from_slice(&grant.bytes);
    }

    check_grants(&grants)
}
