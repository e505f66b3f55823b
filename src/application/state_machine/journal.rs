//! The encoding of the operations that a state machine has applied since its latest snapshot.
//!
//! A record has the block time (u64), the format (u8) and the revision (u32), followed by four
//! fields with a length prefix (u32): the signer's key, its member, its name as a client, and the
//! operation. A field that does not apply to the signer is empty. The record ends with the digest
//! of the operation's outcome. Integers are little-endian.

use std::sync::Arc;

use consortium_crypto::{Digest, PublicKey};

use super::Context;
use crate::read::{Bound, Cursor, ReadError, cursor_over};
use crate::{LedgerRules, Outcome, Signer};

const FIELD: Bound = Bound {
    field: "a field of the journal",
    min: 0,
    max: u32::MAX as usize,
};

/// One operation with its context, and the digest of its outcome.
pub(super) struct Record<'a> {
    timestamp_us: u64,
    rules: LedgerRules,
    signer: Signer,
    pub(super) operation: &'a [u8],
    pub(super) outcome: Digest,
}

impl<'a> Record<'a> {
    /// Appends the record of `operation` to `journal`.
    pub(super) fn write(
        operation: &[u8],
        context: &Context<'_>,
        outcome: &Outcome,
        journal: &mut Vec<u8>,
    ) {
        journal.extend_from_slice(&context.timestamp_us.to_le_bytes());
        journal.push(context.rules.format());
        journal.extend_from_slice(&context.rules.revision().to_le_bytes());

        let signer = context.signer;
        let key = signer.key().map_or(&[][..], |key| key.0.as_bytes());
        let member = signer.member().unwrap_or_default();
        let client: &str = if let Signer::Client { name, .. } = signer {
            name
        } else {
            ""
        };
        for field in [key, member.as_bytes(), client.as_bytes(), operation] {
            FIELD
                .write(field, journal)
                .expect("an operation must be shorter than 4 GiB");
        }
        journal.extend_from_slice(outcome.digest().as_bytes());
    }

    /// Reads the next record.
    pub(super) fn read(journal: &mut Cursor<'a>) -> Result<Self, ReadError> {
        Ok(Self {
            timestamp_us: journal.u64()?,
            rules: LedgerRules::new(journal.u8()?, journal.u32()?),
            signer: read_signer(journal)?,
            operation: FIELD.read(journal)?,
            outcome: Digest(journal.array()?),
        })
    }

    pub(super) fn context(&self) -> Context<'_> {
        Context::new(self.timestamp_us, &self.signer, self.rules)
    }
}

fn read_signer(journal: &mut Cursor<'_>) -> Result<Signer, ReadError> {
    let key = FIELD.read(journal)?;
    let member: Arc<str> = String::from_utf8_lossy(FIELD.read(journal)?).into();
    let name: Arc<str> = String::from_utf8_lossy(FIELD.read(journal)?).into();
    if key.is_empty() {
        return Ok(Signer::Vote);
    }

    let key = PublicKey(Digest(cursor_over(key).array()?));
    Ok(if member.is_empty() {
        Signer::Key(key)
    } else if name.is_empty() {
        Signer::Member { key, member }
    } else {
        Signer::Client { key, member, name }
    })
}
