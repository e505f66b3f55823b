//! Rows that are not versions of a key, but still count towards an account's `stored_bytes`.
//!
//! The body of such a row begins with the paying account and the amount. A member can therefore
//! recount these rows, and remove those of an account, without knowing what they contain.
//!
//! Invariants:
//! - A paid row is changed only through `Draft::set_paid` and `Draft::remove_paid`, so the counters
//!   always equal a recount. Tested by `transcripts_have_their_recorded_output`.

use bytes::Bytes;
use consortium_application::read::{Cursor, ReadError, cursor_over};
use consortium_application::{Block, Signer};
use consortium_crypto::{Digest, PublicKey};

use super::form::{read_name, write_name};
use super::person;
use super::rows::{AGREEMENT, CONFIDENTIAL, GRANT, READING_KEY, RULE_SET, SIGNATURE, WRITE_TIME};

/// The first bytes of the keys of paid rows, in ascending order.
pub(crate) const PAID_KINDS: [u8; 7] = [
    AGREEMENT,
    GRANT,
    WRITE_TIME,
    READING_KEY,
    SIGNATURE,
    CONFIDENTIAL,
    RULE_SET,
];

/// The charge for a row in addition to its key and content. Results depend on it.
const ROW_BYTES: u64 = 128;

/// A row with the account that pays for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Paid {
    pub(crate) row: Bytes,
    pub(crate) account: String,
    pub(crate) amount: u64,
    pub(crate) content: Bytes,
}

impl Paid {
    /// Creates a row that `payer` pays for. A row that a vote writes is free.
    pub(crate) fn new(row: Bytes, payer: &Signer, content: Bytes) -> Self {
        let bytes = (row.len() + content.len()) as u64 + ROW_BYTES;
        Self {
            row,
            account: payer.account().to_owned(),
            amount: if *payer == Signer::Vote { 0 } else { bytes },
            content,
        }
    }

    pub(crate) fn read(row: &Bytes, body: &Bytes) -> Result<Self, ReadError> {
        let mut cursor = cursor_over(body);
        Ok(Self {
            row: row.clone(),
            account: read_name(&mut cursor)?.to_owned(),
            amount: cursor.u64()?,
            content: body.slice_ref(cursor.rest()),
        })
    }

    pub(crate) fn to_body(&self) -> Bytes {
        let mut out = Vec::new();
        write_name(&self.account, &mut out);
        out.extend_from_slice(&self.amount.to_le_bytes());
        out.extend_from_slice(&self.content);
        out.into()
    }
}

/// Who signed an operation, and when it executed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stamp {
    /// The height of the operation's block.
    pub height: u64,
    /// That block's time in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The key that signed the operation, or all zeros for a vote of the members.
    pub client: PublicKey,
    /// The signer's name at that time, such as `alice` or `alice/billing`.
    pub signer: Option<String>,
    /// The [person](super::transaction::Transaction::person) for whom a named client has proposed
    /// or accepted an agreement.
    pub person: Option<String>,
}

impl Stamp {
    pub(crate) fn new(block: &Block<'_>, signer: &Signer) -> Self {
        Self {
            height: block.height,
            time_us: block.timestamp_us,
            client: *signer.key().unwrap_or(&PublicKey(Digest::ZERO)),
            signer: signer.name(),
            person: None,
        }
    }

    /// Returns the signer's name followed by its person, as in `hospital/desk/clerk`.
    pub fn signer_with_person(&self) -> Option<String> {
        Some(person::join(self.signer.clone()?, self.person.as_deref()))
    }

    /// Returns whether the members decided on the operation by vote.
    pub(crate) fn is_vote(&self) -> bool {
        self.signer.is_none() && self.client.0 == Digest::ZERO
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.height.to_le_bytes());
        out.extend_from_slice(&self.time_us.to_le_bytes());
        out.extend_from_slice(self.client.as_bytes());
        write_name(&self.signer_with_person().unwrap_or_default(), out);
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, ReadError> {
        let height = cursor.u64()?;
        let time_us = cursor.u64()?;
        let client = PublicKey(Digest(cursor.array()?));
        let (name, person) = person::split(read_name(cursor)?);

        Ok(Self {
            height,
            time_us,
            client,
            signer: (!name.is_empty()).then(|| name.to_owned()),
            person: person.map(str::to_owned),
        })
    }
}
