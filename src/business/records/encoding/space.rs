//! Spaces, which give a key prefix an owner and rules for its entries.
//!
//! This module defines the types and their canonical encoding, which `docs/reference/records.md`
//! specifies. `rights` enforces the rules.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use consortium_application::map::KEY;
use consortium_application::read::{Bound, Cursor, ReadError, check_end, cursor_over, unknown};
use consortium_blocks::quota::UNNAMED;
use consortium_blocks::{Signer, is_name};
use consortium_crypto::PublicKey;
use serde::{Deserialize, Serialize};

use super::form::{FormError, read_flag, require};

/// The maximum number of writers of one space.
pub const WRITERS_MAX: usize = 32;

/// A writer with this name marks a space whose records have private fields. Nobody can have it.
pub const PRIVATE_FIELDS_MARK: &str = "#private-fields";

const TOO_MANY: &str = "a space can have at most 32 writers";

pub(crate) const PREFIX: Bound = Bound {
    field: "prefix",
    ..KEY
};

const WHO: Bound = Bound {
    field: "name",
    min: 1,
    max: 129,
};

/// A principal that can write to or own a space.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub enum Who {
    /// Any key that may submit transactions. It is written as `everybody`.
    Everybody,
    /// A member, written as `alice`. If the member is a writer, its identity key and all its
    /// registered clients may write. If the member is the owner, only its identity key has the
    /// owner's rights.
    ///
    /// From format 3, an owner can also be several members, written as `alice,bob` in sorted order
    /// and in at most 64 bytes. This form lets older verifiers read such a space.
    Member(String),
    /// A member's named client, written as `alice/billing`. It matches whichever key is currently
    /// registered under that name.
    Client(String, String),
    /// One specific key, written as 64 hex digits.
    Key(PublicKey),
}

/// The text is not a valid [`Who`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid name '{0}': use MEMBER, MEMBER/CLIENT, a key of 64 hex digits, or everybody")]
pub struct WhoError(String);

impl Who {
    /// Returns the name of the member, for a member or one of its clients.
    pub fn member(&self) -> Option<&str> {
        match self {
            Self::Member(member) | Self::Client(member, _) => Some(member),
            Self::Everybody | Self::Key(_) => None,
        }
    }

    /// Returns the accounts that own a space with this owner. There are several if it is joint.
    pub fn accounts(&self) -> impl Iterator<Item = &str> {
        self.member().unwrap_or(UNNAMED).split(',')
    }

    /// Returns whether this names several members, who own a space jointly.
    pub fn is_joint(&self) -> bool {
        matches!(self, Self::Member(members) if members.contains(','))
    }

    /// Returns whether this is the [`PRIVATE_FIELDS_MARK`] instead of a real writer.
    pub fn is_private_fields_mark(&self) -> bool {
        matches!(self, Self::Member(name) if name == PRIVATE_FIELDS_MARK)
    }

    /// Returns whether the two are the same, or one is a member and the other is its client.
    pub fn overlaps(&self, other: &Self) -> bool {
        let has_member = matches!(self, Self::Member(_)) || matches!(other, Self::Member(_));
        self == other || has_member && self.member() == other.member()
    }

    /// Returns the joint owners other than `account`, or `None` if the owner is not joint.
    pub(crate) fn without(&self, account: &str) -> Option<Self> {
        let others: Vec<&str> = self.accounts().filter(|name| *name != account).collect();
        self.is_joint().then(|| Self::Member(others.join(",")))
    }

    /// Returns whether `signer` matches this principal as a writer.
    pub(crate) fn writes_as(&self, signer: &Signer) -> bool {
        match (self, signer) {
            (Self::Everybody, _) => true,
            (Self::Key(key), _) => signer.key() == Some(key),
            (Self::Member(member), _) => signer.member() == Some(member),
            (Self::Client(ours, client), Signer::Client { member, name, .. }) => {
                **member == *ours && **name == *client
            }
            (Self::Client(..), _) => false,
        }
    }

    /// Returns whether `signer` has the owner's rights, given that `self` is the owner.
    ///
    /// An operation that the members approved by vote always has these rights. If the owner is a
    /// client, the member that registered the client has them too, because that member could
    /// register its own key under the client's name anyway.
    pub(crate) fn owns_as(&self, signer: &Signer) -> bool {
        match (self, signer) {
            (_, Signer::Vote) => true,
            (Self::Member(_) | Self::Client(..), Signer::Member { member, .. }) => {
                self.accounts().any(|ours| ours == &**member)
            }
            (Self::Everybody | Self::Member(_), _) => false,
            (Self::Client(..) | Self::Key(_), _) => self.writes_as(signer),
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), ReadError> {
        WHO.write(self.to_string().as_bytes(), out)
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let bytes = WHO.read(cursor)?;
        if let Ok(text) = str::from_utf8(bytes)
            && let Ok(who) = text.parse::<Self>()
            && who.to_string() == text
        {
            return Ok(who);
        }

        Err(FormError::Rule("a writer or owner has an invalid name"))
    }

    /// Writes the count (u8) and then each principal, sorted by their text.
    pub(crate) fn write_all(all: &BTreeSet<Self>, out: &mut Vec<u8>) -> Result<(), FormError> {
        require(all.len() <= WRITERS_MAX, TOO_MANY)?;
        out.push(all.len() as u8);

        let mut all: Vec<&Self> = all.iter().collect();
        all.sort_by_cached_key(ToString::to_string);
        Ok(all.into_iter().try_for_each(|who| who.write(out))?)
    }

    pub(crate) fn read_all(cursor: &mut Cursor<'_>) -> Result<BTreeSet<Self>, FormError> {
        let count = usize::from(cursor.u8()?);
        require(count <= WRITERS_MAX, TOO_MANY)?;

        let all = (0..count).map(|_| Self::read(cursor));
        let all = all.collect::<Result<Vec<_>, _>>()?;

        let ascend = all.is_sorted_by(|one, next| one.to_string() < next.to_string());
        require(ascend, "writers must be sorted and must not be repeated")?;
        Ok(all.into_iter().collect())
    }
}

impl FromStr for Who {
    type Err = WhoError;

    fn from_str(text: &str) -> Result<Self, WhoError> {
        if text == "everybody" {
            return Ok(Self::Everybody);
        }

        match (text.parse(), text.split_once('/')) {
            (Ok(key), _) => Ok(Self::Key(key)),
            (_, None) if is_name(text) => Ok(Self::Member(text.into())),
            (_, Some((member, client))) if is_name(member) && is_name(client) => {
                Ok(Self::Client(member.into(), client.into()))
            }
            _ => Err(WhoError(text.escape_debug().take(80).collect())),
        }
    }
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Everybody => f.write_str("everybody"),
            Self::Member(member) => f.write_str(member),
            Self::Client(member, client) => write!(f, "{member}/{client}"),
            Self::Key(key) => key.fmt(f),
        }
    }
}

impl TryFrom<String> for Who {
    type Error = WhoError;

    fn try_from(text: String) -> Result<Self, WhoError> {
        text.parse()
    }
}

impl From<Who> for String {
    fn from(who: Who) -> Self {
        who.to_string()
    }
}

/// How the entries of a space may change. Each mode is stricter than the previous one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// Entries can be changed and deleted.
    #[default]
    Change,
    /// Entries are append-only: each new value must start with the previous one.
    Grow,
    /// Entries are write-once, and cannot be changed or deleted.
    Once,
}

impl Mode {
    /// Returns the mode's name as it appears in output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Change => "change",
            Self::Grow => "grow",
            Self::Once => "once",
        }
    }

    /// Returns whether an entry may change from `old` to `new`.
    pub(crate) fn allows(self, old: Option<&[u8]>, new: Option<&[u8]>) -> bool {
        match (self, old) {
            (Self::Change, _) | (_, None) => true,
            (Self::Grow, Some(old)) => new.is_some_and(|new| new.starts_with(old)),
            (Self::Once, Some(_)) => false,
        }
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, ReadError> {
        let value = cursor.u8()?;
        let all = [Self::Change, Self::Grow, Self::Once];
        let known = all.get(usize::from(value)).copied();
        known.ok_or(unknown("mode", value))
    }
}

/// Limits on how many earlier versions of a key are retained, and for how long. A field with the
/// value 0 sets no limit. The newest version is always retained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keep {
    /// The number of versions to retain, including the current one.
    pub versions: u32,
    /// How many seconds a version is retained after it has been replaced.
    pub seconds: u32,
}

impl Keep {
    /// The retention rules for keys that lie outside every space (owned key prefix). After such a
    /// key is deleted and the retention time has passed, the key is removed with its history.
    pub const OUTSIDE: Self = Self {
        versions: 10,
        seconds: 30 * 86_400,
    };

    /// Returns whether these retention rules keep every version that the rules `other` would keep.
    pub(crate) fn covers(self, other: Self) -> bool {
        // Subtracting one with wraparound turns 0, which means no limit, into the highest value.
        let covers = |ours: u32, theirs: u32| ours.wrapping_sub(1) >= theirs.wrapping_sub(1);
        covers(self.versions, other.versions) && covers(self.seconds, other.seconds)
    }
}

/// The rules for the entries of a space.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Who may put and delete entries. There must be at least one writer.
    pub writers: BTreeSet<Who>,
    /// How existing entries may change.
    pub mode: Mode,
    /// How long earlier versions are retained.
    pub keep: Keep,
    /// Whether the ledger stores only salted digests of the values, so that the values themselves
    /// can be erased. This cannot be changed later.
    pub is_forgettable: bool,
}

impl Rules {
    /// Returns whether the records of the space have private fields.
    pub fn has_private_fields(&self) -> bool {
        self.writers.iter().any(Who::is_private_fields_mark)
    }

    /// Returns whether clients must encrypt or salt some values before they send them.
    pub(crate) fn restricts_plain_text(&self) -> bool {
        self.is_forgettable || self.has_private_fields()
    }

    /// Returns the writers without the [`PRIVATE_FIELDS_MARK`].
    pub fn actual_writers(&self) -> impl Iterator<Item = &Who> {
        let writers = self.writers.iter();
        writers.filter(|who| !who.is_private_fields_mark())
    }

    /// Returns whether entries can change in more ways, or keep less history, than under `earlier`.
    /// Losing the mark of private fields counts too, because clients would then publish them.
    pub(crate) fn is_looser_than(&self, earlier: &Self) -> bool {
        self.mode < earlier.mode
            || !self.keep.covers(earlier.keep)
            || earlier.has_private_fields() && !self.has_private_fields()
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        Who::write_all(&self.writers, out)?;
        out.push(self.mode as u8);
        out.extend_from_slice(&self.keep.versions.to_le_bytes());
        out.extend_from_slice(&self.keep.seconds.to_le_bytes());
        out.push(self.is_forgettable.into());
        Ok(())
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        Ok(Self {
            writers: Who::read_all(cursor)?,
            mode: Mode::read(cursor)?,
            keep: Keep {
                versions: cursor.u32()?,
                seconds: cursor.u32()?,
            },
            is_forgettable: read_flag(cursor)?,
        })
    }
}

/// A key prefix with an owner and rules. Spaces do not overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Space {
    /// The prefix, of 1 to 1024 bytes.
    pub prefix: Bytes,
    /// Who may change the rules and have values erased.
    pub owner: Who,
    /// The rules for the entries under the prefix.
    pub rules: Rules,
}

impl Space {
    /// Encodes the owner and the rules as a row body.
    pub(crate) fn to_body(&self) -> Bytes {
        let mut out = Vec::new();
        let written = self.owner.write(&mut out).map_err(FormError::from);
        let written = written.and(self.rules.write(&mut out));
        written.expect("an accepted space must be within the size limits");
        out.into()
    }

    pub(crate) fn from_body(prefix: &[u8], body: &[u8]) -> Result<Self, FormError> {
        let mut cursor = cursor_over(body);
        let space = Self {
            prefix: Bytes::copy_from_slice(prefix),
            owner: Who::read(&mut cursor)?,
            rules: Rules::read(&mut cursor)?,
        };
        check_end(cursor.rest())?;
        Ok(space)
    }

    /// Returns the account of the owner, or of the first of the joint owners.
    pub(crate) fn first_account(&self) -> &str {
        self.owner.accounts().next().unwrap_or(UNNAMED)
    }
}
