//! The layout of the rows that `records` stores in the ordered tree, as
//! `docs/reference/records-state.md` specifies.
//!
//! The first byte of a row's key gives its kind. Current entries sort by key, and the earlier
//! versions of a key are adjacent and sort newest first.

use bytes::Bytes;
use consortium_application::Block;
use consortium_application::map::{KEY, VALUE};
use consortium_application::read::{ReadError, check_end, cursor_over, unknown};
use consortium_blocks::NAME_BYTES_MAX;
use consortium_blocks::quota::UNNAMED;
use consortium_crypto::{Digest, PublicKey};

use super::form::read_flag;
use super::person;

/// The key of an empty row that exists if the state has no map. It sorts before all other rows, so
/// a member that loads a snapshot knows in time whether to build one.
pub(crate) const WITHOUT_MAP: &[u8] = b"#";
/// The first byte of the row for a key's newest version. The key follows, and the body is its
/// [`Head`].
pub(crate) const ENTRY: u8 = b'e';
/// The first byte of the row that names the account to which a space is charged, if the space's
/// owner has not accepted it. The space's prefix follows.
pub(crate) const PAYER: u8 = b'c';
/// The first byte of the row for a key that a vote removed from a forgettable space. The key
/// follows, and the body is its last version number (u64). Members erase the values up to it.
pub(crate) const ERASED: u8 = b'f';
/// The first byte of the row for a closing. Its prefix follows.
pub(crate) const CLOSING: u8 = b'z';
/// The first byte of the row for a closing that waits for the other writers. Its prefix follows.
pub(crate) const CLOSING_REQUEST: u8 = b'b';
/// The first byte of the paid row that erases the values of a frozen key. The key follows.
pub(crate) const ERASURE: u8 = b'q';
/// The first byte of the paid row with the time (u64) at which a dropped key was last written. The
/// key follows.
pub(crate) const WRITE_TIME: u8 = b'i';
/// The first byte of the row for a removal in progress. See `removals`.
pub(crate) const REMOVAL: u8 = b'j';
/// The first byte of the row with the changes that the joint owners of a space have asked for. The
/// space's prefix follows.
pub(crate) const APPROVALS: u8 = b'p';
/// The first byte of the row for an earlier version. It is followed by the key's length (u16), the
/// key, and the bitwise inverse of the version number (u64), with big-endian integers. The body is
/// the version. The first closing also writes an empty row whose key is only this byte.
pub(crate) const EARLIER: u8 = b'h';
/// The key of a row that stores the time of this ledger's first block. The row exists only if this
/// ledger was restored from an earlier ledger. In versions written before that time, block heights
/// refer to the earlier ledger.
pub(crate) const SUCCEEDED: &[u8] = b"m";
/// The first byte of the row for a space. The space's key prefix follows, and the body is its owner
/// and rules.
pub(crate) const SPACE: u8 = b's';
/// The first byte of a row that schedules the removal of a key's expired versions. The scheduled
/// time (big-endian u64) and the key follow, and the row's body is empty.
pub(crate) const DUE: u8 = b'x';
/// The time in a [`DUE`] row that has been set aside because its key is frozen.
pub(crate) const SUSPENDED_US: u64 = u64::MAX;
/// The first byte of a row that charges an account for [`DUE`] rows whose keys have been purged.
/// The time at which the charge ends (big-endian u64) and the account follow, and the body is the
/// amount (u64).
pub(crate) const CHARGE: u8 = b'y';
/// The first byte of the paid row for an agreement. Its id follows.
pub(crate) const AGREEMENT: u8 = b'a';
/// The first byte of an empty row that schedules the expiry or the removal of an agreement.
pub(crate) const DEADLINE: u8 = b'd';
/// The first byte of an empty row that puts an open agreement into a member's list.
pub(crate) const OPEN_AGREEMENT: u8 = b'w';
/// The first byte of the paid row for a grant.
pub(crate) const GRANT: u8 = b'g';
/// The first byte of the paid row for a reading key. The signing key follows.
pub(crate) const READING_KEY: u8 = b'k';
/// The first byte of the paid row for the signature of a reading key or of a list of readers.
pub(crate) const SIGNATURE: u8 = b'l';
/// The first byte of a row for a value that an open agreement would write to a confidential and
/// forgettable space. The value's salted digest, the SHA-256 of its key and the agreement's id
/// follow, and the body is the key.
pub(crate) const PROPOSED: u8 = b'o';
/// The first byte of the paid row for a confidential space's readers. The prefix follows.
pub(crate) const CONFIDENTIAL: u8 = b'n';
/// The first byte of the paid row for a set of business rules.
pub(crate) const RULE_SET: u8 = b'r';
/// The first byte of an empty row that exists while the current rules of a space have the second
/// revision of their language. The space's prefix follows.
pub(crate) const RULE_REVISION: u8 = b'u';
/// The first byte of the row for a range of removed keys. The range's last key follows, and the
/// body is a version number (u64) and the range's first key. See `retired`.
pub(crate) const RETIRED: u8 = b'v';
/// The key of the row that counts the spaces that were created under format 4 (u64).
pub(crate) const SPACES_CREATED: &[u8] = b"t";
/// The start of the row for what an open agreement has seen of the spaces. Its id follows.
pub(crate) const AGREED_SPACES: &[u8] = b"ta";
/// The start of the row with the update of an agreement, whose own row pays for it. The agreement's
/// id follows.
pub(crate) const AGREED_UPDATE: &[u8] = b"tu";
/// The start of the rows with the size classes of forgettable values. See [`size_class`].
pub(crate) const SIZE_CLASSES: &[u8] = b"tc";
/// The start of an empty row that exists while a closing can be cancelled without looking at its
/// keys, because its suspended [`DUE`] rows are all that they have missed. The prefix follows.
pub(crate) const RESUMABLE: &[u8] = b"tr";
/// The start of an empty row that exists while a space from format 5 has lost no key. The prefix
/// follows.
pub(crate) const INTACT: &[u8] = b"ti";
/// The start of the row with the serial number of a space (u64). The prefix follows.
pub(crate) const SERIAL: &[u8] = b"ts";
/// The key of the row with the highest version number (u64) of a total's entry that has been
/// removed. Every new entry of a total begins above it.
pub(crate) const TOTAL_NUMBER: &[u8] = b"tn";
/// The start of the row for a space from before format 4 that has been removed since. The
/// [end](end_of) of its prefix follows, and the body is the prefix.
pub(crate) const FORMER_SPACE: &[u8] = b"tx";

/// Returns the key of a row whose kind has several bytes.
pub(crate) fn row_under(start: &[u8], rest: &[u8]) -> Bytes {
    [start, rest].concat().into()
}

/// Returns the first key after all keys that start with `prefix`.
pub(super) fn after_prefix(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat().into())
}

/// Returns the lowest bound that is above all keys with this prefix.
pub(crate) fn end_of(prefix: &[u8]) -> Bytes {
    static ABOVE_ALL_KEYS: [u8; KEY.max + 1] = [u8::MAX; KEY.max + 1];
    after_prefix(prefix).unwrap_or(Bytes::from_static(&ABOVE_ALL_KEYS))
}

/// Returns the key of the row with the size class of a version.
pub(crate) fn size_class(key: &[u8], number: u64) -> Bytes {
    [SIZE_CLASSES, key, &number.to_be_bytes()].concat().into()
}

/// Parses the output of [`size_class`].
pub(crate) fn read_size_class(row: &[u8]) -> Option<(&[u8], u64)> {
    let (key, number) = row.strip_prefix(SIZE_CLASSES)?.split_last_chunk()?;
    Some((key, u64::from_be_bytes(*number)))
}

/// Returns the key of a row, which is the byte `kind` followed by the entry's key.
pub(crate) fn row(kind: u8, key: &[u8]) -> Bytes {
    [&[kind], key].concat().into()
}

/// Returns the row key for an earlier version of `key`, given its version number.
pub(crate) fn earlier(key: &[u8], number: u64) -> Bytes {
    let length = u16::try_from(key.len()).expect("a key's length must fit in u16");
    let parts = [
        &[EARLIER],
        &length.to_be_bytes()[..],
        key,
        &(!number).to_be_bytes(),
    ];
    parts.concat().into()
}

/// Returns the entry's key in the key of an [`EARLIER`] row.
pub(crate) fn key_in_earlier(row: &[u8]) -> Option<&[u8]> {
    row.get(3..row.len().checked_sub(size_of::<u64>())?)
}

/// Parses the body of an [`ERASED`] row.
pub(crate) fn read_erased(body: &[u8]) -> Option<u64> {
    body.try_into().ok().map(u64::from_le_bytes)
}

/// Returns the key of the row that schedules the removal of the expired versions of `key` at
/// `time_us`.
pub(crate) fn due(time_us: u64, key: &[u8]) -> Bytes {
    [&[DUE], &time_us.to_be_bytes()[..], key].concat().into()
}

/// Parses the key of a [`DUE`] row into its time and key.
pub(crate) fn read_due(row: &[u8]) -> Option<(u64, &[u8])> {
    let (time, key) = row.strip_prefix(&[DUE])?.split_first_chunk()?;
    KEY.check(key.len()).ok()?;
    Some((u64::from_be_bytes(*time), key))
}

/// Returns the key of the [`CHARGE`] row of `account` that ends at `time_us`.
pub(crate) fn charge(time_us: u64, account: &str) -> Bytes {
    [&[CHARGE], &time_us.to_be_bytes()[..], account.as_bytes()]
        .concat()
        .into()
}

/// Parses a [`CHARGE`] row into its time, account and amount.
pub(crate) fn read_charge<'a>(row: &'a [u8], body: &[u8]) -> Option<(u64, &'a str, u64)> {
    let (time, account) = row.strip_prefix(&[CHARGE])?.split_first_chunk()?;
    let amount = u64::from_le_bytes(body.try_into().ok()?);
    Some((
        u64::from_be_bytes(*time),
        str::from_utf8(account).ok()?,
        amount,
    ))
}

/// Returns the common start of the row keys for the rule sets of `prefix`.
pub(crate) fn rule_sets(prefix: &[u8]) -> Bytes {
    let length = u16::try_from(prefix.len()).expect("a prefix's length must fit in u16");
    [&[RULE_SET], &length.to_be_bytes()[..], prefix]
        .concat()
        .into()
}

/// Returns the row key for a rule set of `prefix`. The sets of a prefix sort newest first.
pub(crate) fn rule_set(prefix: &[u8], number: u32) -> Bytes {
    [&rule_sets(prefix), &(!number).to_be_bytes()[..]]
        .concat()
        .into()
}

/// Returns the row key for a reader's grant in the confidential space `id`.
pub(crate) fn grant(id: &[u8; 32], reader: &PublicKey, epoch: u32) -> Bytes {
    let parts: [&[u8]; 4] = [&[GRANT], id, reader.as_bytes(), &epoch.to_be_bytes()];
    parts.concat().into()
}

/// Returns the common start of the row keys for the open agreements in the list of `member` that
/// `account` has proposed.
pub(crate) fn open_agreements(member: &str, account: &str) -> Bytes {
    row(OPEN_AGREEMENT, format!("{member}/{account}/").as_bytes())
}

/// Returns the row key for an open agreement in the list of `member`. It is text, because a query
/// returns it as the start of its next page.
pub(crate) fn open_agreement(member: &str, account: &str, id: &Digest) -> Bytes {
    [&open_agreements(member, account), id.to_string().as_bytes()]
        .concat()
        .into()
}

/// Returns the key of the row that has the agreement `id` expired or removed at `time_us`.
pub(crate) fn deadline(time_us: u64, id: &Digest) -> Bytes {
    [&[DEADLINE], &time_us.to_be_bytes()[..], id.as_bytes()]
        .concat()
        .into()
}

/// Parses the key of a [`DEADLINE`] row into its time and the agreement's id.
pub(crate) fn read_deadline(row: &[u8]) -> Option<(u64, Digest)> {
    let (time, id) = row.strip_prefix(&[DEADLINE])?.split_first_chunk()?;
    Some((u64::from_be_bytes(*time), Digest(id.try_into().ok()?)))
}

/// Returns the member in a signer's name, or that of the proposer in the names of an agreement's
/// signers.
pub(crate) fn member_of(name: &str) -> &str {
    let end = name.bytes().position(|byte| matches!(byte, b'/' | b','));
    end.map_or(name, |end| &name[..end])
}

/// The result of one change to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Version {
    /// The version number, which counts the key's changes. It begins at 1, unless a key that has
    /// been removed may have used that number.
    pub number: u64,
    /// The height of the block that made the change.
    pub height: u64,
    /// That block's time in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The key that signed the change, or all zeros for a vote of the members.
    pub client: PublicKey,
    /// The signer's name at that time, such as `alice` or `alice/billing`. If an agreement made the
    /// change, this has the names of all its signers, and `client` is the proposer's key. From
    /// format 5, a person can follow a client's name, as in `alice/desk/clerk`. See
    /// [`Version::signers`] and [`Version::signers_with_people`].
    pub signer: Option<String>,
    /// The value, or `None` if the key was deleted.
    pub value: Option<Bytes>,
    /// Whether the original value has been erased at the owner's request. `value` contains only the
    /// salted digest of the original.
    pub is_forgotten: bool,
}

impl Version {
    /// Returns a deletion that the members make in `block`, which has no number yet.
    pub(crate) fn voted(block: &Block<'_>) -> Self {
        Self {
            number: 0,
            height: block.height,
            time_us: block.timestamp_us,
            client: PublicKey(Digest::ZERO),
            signer: None,
            value: None,
            is_forgotten: false,
        }
    }

    /// Returns the names of the signers. There are several if an agreement made the change, and the
    /// first is then its proposer.
    pub fn signers(&self) -> impl Iterator<Item = &str> {
        self.signers_with_people().map(|(name, _)| name)
    }

    /// Like [`Version::signers`], with the person for whom each one says that it has acted.
    pub fn signers_with_people(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let recorded = self.signer.iter().flat_map(|names| names.split(','));
        recorded.map(person::split)
    }

    /// Returns the account of this version's signer.
    pub(crate) fn account(&self) -> &str {
        member_of(self.signer.as_deref().unwrap_or(UNNAMED))
    }

    /// Returns whether the members made this change by vote, in which case no account pays for it.
    /// Below format 3, a change that was signed with the all-zero key looks the same.
    pub(crate) fn is_voted(&self) -> bool {
        self.signer.is_none() && self.client.0 == Digest::ZERO
    }

    /// Returns whether `account` wrote this version.
    pub(crate) fn is_by(&self, account: &str) -> bool {
        !self.is_voted() && self.account() == account
    }

    /// Appends all of the version's encoding except for the value, which follows it. That is the
    /// number, height, time and client, the signer's name with a u8 length prefix, and then `00`
    /// for a deletion or `01` for a value. The tree's `digests::split_body` knows this layout.
    pub(crate) fn write_metadata(&self, out: &mut Vec<u8>) {
        for number in [self.number, self.height, self.time_us] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(self.client.as_bytes());

        let name = self.signer.as_deref().unwrap_or_default();
        out.push(u8::try_from(name.len()).expect("a signer's name must be shorter than 256 bytes"));
        out.extend_from_slice(name.as_bytes());
        out.push(self.value.is_some().into());
    }

    /// Decodes a version. The key's values have been erased up to and including version number
    /// `forgotten`. If this version is in that range and is not a deletion, it is marked as erased.
    pub(crate) fn read(body: &Bytes, forgotten: u64) -> Result<Self, ReadError> {
        let mut cursor = cursor_over(body);
        let number = cursor.u64()?;
        let height = cursor.u64()?;
        let time_us = cursor.u64()?;
        let client = PublicKey(Digest(cursor.array()?));

        let length = cursor.u8()?;
        let name = str::from_utf8(cursor.take(length.into())?);
        let name = name.map_err(|_| unknown("signer's name of length", length))?;

        let value = read_flag(&mut cursor)?.then(|| body.slice_ref(cursor.rest()));
        match &value {
            Some(value) => VALUE.check(value.len())?,
            None => check_end(cursor.rest())?,
        }

        Ok(Self {
            number,
            height,
            time_us,
            client,
            signer: (!name.is_empty()).then(|| name.to_owned()),
            is_forgotten: number <= forgotten && value.is_some(),
            value,
        })
    }
}

/// The newest version of a key, with metadata about its history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    /// The lowest retained version number. All later versions are retained too.
    pub(crate) oldest: u64,
    /// The values of the versions up to this number have been erased.
    pub(crate) forgotten: u64,
    /// Whether a [`DUE`] row schedules the removal of this key's expired versions.
    pub(crate) is_due: bool,
    pub(crate) version: Version,
}

impl Head {
    /// Appends all of the row's body that precedes the value. The body is `oldest`, `forgotten`,
    /// `is_due` (u8) and the version.
    pub(crate) fn write_metadata(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.oldest.to_le_bytes());
        out.extend_from_slice(&self.forgotten.to_le_bytes());
        out.push(self.is_due.into());
        self.version.write_metadata(out);
    }

    pub(crate) fn from_body(body: &Bytes) -> Result<Self, ReadError> {
        let mut cursor = cursor_over(body);
        let oldest = cursor.u64()?;
        let forgotten = cursor.u64()?;
        let is_due = read_flag(&mut cursor)?;
        let version = Version::read(&body.slice_ref(cursor.rest()), forgotten)?;

        if !(1..=version.number).contains(&oldest) {
            return Err(unknown(
                "entry whose oldest version has the low byte",
                oldest as u8,
            ));
        }

        Ok(Self {
            oldest,
            forgotten,
            is_due,
            version,
        })
    }
}

/// Returns the text before the first `/` of `key`, if it is short enough to be a member's name.
pub(crate) fn first_segment(key: &[u8]) -> Option<&str> {
    let end = key
        .iter()
        .take(NAME_BYTES_MAX + 1)
        .position(|byte| *byte == b'/')?;
    str::from_utf8(&key[..end]).ok()
}
