//! Rows that are not versions of a key, but still count towards an account's `stored_bytes`.
//!
//! The body of such a row begins with the paying account and the amount. A member can therefore
//! recount these rows, and remove those of an account, without knowing what they contain.
//!
//! Invariant: a paid row is changed only through [`Draft::set_paid`] and [`Draft::remove_paid`].

use bytes::Bytes;
use consortium_blocks::quota::Resource;
use consortium_crypto::{Digest, PublicKey};

use super::super::read::{Cursor, ReadError, cursor_over};
use super::super::{Block, Outcome, Signer};
use super::draft::Draft;
use super::execute::Step;
use super::form::{read_name, write_name};
use super::rows::{AGREEMENT, CONFIDENTIAL, GRANT, READING_KEY, RULE_SET};

/// The first bytes of the keys of paid rows, in ascending order.
pub(super) const PAID_KINDS: [u8; 5] = [AGREEMENT, GRANT, READING_KEY, CONFIDENTIAL, RULE_SET];

/// The charge for a row in addition to its key and content. Results depend on it.
const ROW_BYTES: u64 = 128;

/// A row with the account that pays for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Paid {
    pub(super) row: Bytes,
    pub(super) account: String,
    pub(super) amount: u64,
    pub(super) content: Bytes,
}

impl Paid {
    /// Creates a row that `payer` pays for. A row that a vote writes is free.
    pub(super) fn new(row: Bytes, payer: &Signer, content: Bytes) -> Self {
        let bytes = (row.len() + content.len()) as u64 + ROW_BYTES;
        Self {
            row,
            account: payer.account().to_owned(),
            amount: if *payer == Signer::Vote { 0 } else { bytes },
            content,
        }
    }

    pub(super) fn read(row: &Bytes, body: &Bytes) -> Result<Self, ReadError> {
        let mut cursor = cursor_over(body);
        Ok(Self {
            row: row.clone(),
            account: read_name(&mut cursor)?.to_owned(),
            amount: cursor.u64()?,
            content: body.slice_ref(cursor.rest()),
        })
    }

    fn to_body(&self) -> Bytes {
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
}

impl Stamp {
    pub(super) fn new(block: &Block<'_>, signer: &Signer) -> Self {
        Self {
            height: block.height,
            time_us: block.timestamp_us,
            client: *signer.key().unwrap_or(&PublicKey(Digest::ZERO)),
            signer: signer.name(),
        }
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.height.to_le_bytes());
        out.extend_from_slice(&self.time_us.to_le_bytes());
        out.extend_from_slice(self.client.as_bytes());
        write_name(self.signer.as_deref().unwrap_or_default(), out);
    }

    pub(super) fn read(cursor: &mut Cursor<'_>) -> Result<Self, ReadError> {
        let (height, time_us) = (cursor.u64()?, cursor.u64()?);
        let client = PublicKey(Digest(cursor.array()?));
        let name = read_name(cursor)?;
        Ok(Self {
            height,
            time_us,
            client,
            signer: (!name.is_empty()).then(|| name.to_owned()),
        })
    }
}

impl Draft {
    /// Returns the paid row with the key `row`, including buffered changes.
    pub(super) fn paid(&self, row: &Bytes) -> Option<Paid> {
        let body = self.row(row)?;
        Some(Paid::read(row, &body).expect("a stored paid row must decode"))
    }

    /// Adds or replaces a paid row.
    pub(super) fn set_paid(&mut self, paid: &Paid) {
        self.refund(&paid.row);
        self.counters.stored_bytes.add(&paid.account, paid.amount);
        self.set(paid.row.clone(), Some(paid.to_body()));
    }

    pub(super) fn remove_paid(&mut self, row: &Bytes) {
        self.refund(row);
        self.set(row.clone(), None);
    }

    fn refund(&mut self, row: &Bytes) {
        if let Some(old) = self.paid(row) {
            let used = &mut self.counters.stored_bytes;
            used.subtract(&old.account, old.amount);
        }
    }
}

impl Step<'_, '_> {
    pub(super) fn stamp(&self) -> Stamp {
        Stamp::new(self.block, self.signer)
    }

    /// Counts the work of writing `rows`, and returns how much more the signer's account will pay.
    pub(super) fn paid_growth(&mut self, rows: &[Paid]) -> Result<u64, Outcome> {
        self.meter.keys(rows.len())?;
        let is_own = |paid: &Paid| paid.account == self.signer.account();
        let (mut added, mut refunded) = (0_u64, 0);
        for paid in rows {
            self.meter.touch(self.draft, &paid.row, true)?;
            added += if is_own(paid) { paid.amount } else { 0 };
            let old = self.draft.paid(&paid.row).filter(is_own);
            refunded += old.map_or(0, |old| old.amount);
        }
        Ok(added.saturating_sub(refunded))
    }

    /// Takes the room that `rows` need. This must be the last check of an operation.
    pub(super) fn take_paid(&mut self, rows: &[Paid]) -> Result<(), Outcome> {
        let growth = self.paid_growth(rows)?;
        let need = (
            Resource::StoredBytes,
            &self.draft.counters.stored_bytes,
            growth,
        );
        match self.meter.budget.as_mut() {
            Some(budget) if *self.signer != Signer::Vote => {
                budget.take(self.signer.account(), [need])
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Writes `rows`, and updates what is derived from them in memory.
    pub(super) fn store_paid(&mut self, rows: Vec<Paid>) {
        for paid in rows {
            self.draft.set_paid(&paid);
            let loaded = self.spaces.load_paid(&paid);
            loaded.expect("a row that was just encoded must decode");
        }
    }
}
