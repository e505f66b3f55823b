//! Encodes the results of a block's transactions as rows of the local database.
//!
//! Consecutive transactions usually come from the same client, were signed together as one group,
//! and have the same result. Each transaction is therefore encoded relative to the previous one,
//! and then takes about 41 bytes. Every row can be decoded on its own, and rows in the old format
//! can still be read.
//!
//! Numbers are little-endian. A row starts with `SECOND`, the height and the highest expiry in
//! the row, each in 8 bytes. A transaction consists of a byte of flags, the client's sequence
//! number, the operation's digest, and the fields that the flags do not imply.

use bytes::Bytes;
use consortium_blocks::Outcome;
use consortium_blocks::receipts::outcome_digest;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};
use consortium_replica::Executed;
use consortium_storage::Row;
use consortium_util::{Malformed, Reader};

use super::index::{IndexError, StoredResult, damaged};

/// The maximum size of a row. A block with more results uses several rows. The size is estimated
/// with the old, less compact encoding, so real rows are smaller.
const ROW_BYTES: usize = 128 << 10;
/// The marker at the start of a row. A row in the old format starts with its number of transactions
/// instead.
const SECOND: u64 = u64::MAX;
/// The size of a row's header.
const HEAD_BYTES: usize = 24;

/// Flag: the client is the same as in the previous transaction.
const CLIENT: u8 = 1;
/// Flag: the transaction executed in this block, directly after the previous one.
const NEXT: u8 = 2;
/// Flag: the transaction is not a duplicate. The row then records which client-signed group of
/// transactions it came from, and its index in that group.
const PLACED: u8 = 4;
/// Flag: the client signed this transaction and the previous one together, and this transaction has
/// the next index in that group of transactions.
const GROUP: u8 = 8;
/// Flag: the expiry is the same as in the previous transaction.
const EXPIRY: u8 = 16;
/// Flag: the result and its digest are the same as in the previous transaction.
const OUTCOME: u8 = 32;
/// Flag: the result's digest is omitted, because it can be computed from the result. This flag is
/// not set if the stored result is truncated.
const WHOLE: u8 = 64;

/// Encodes the results of the block at `height` as database rows, including the results of
/// duplicate transactions.
pub fn result_rows(height: Height, kept: &[StoredResult]) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut piece: u32 = 0;
    let mut rest = kept;
    while !rest.is_empty() {
        // A row takes at least one result, however long it is.
        let mut count = 0;
        let mut bytes = 0;
        for result in rest {
            bytes += 256 + result.executed.outcome.bytes.len();
            if count > 0 && bytes > ROW_BYTES {
                break;
            }
            count += 1;
        }

        let (now, later) = rest.split_at(count);
        let mut key = height.0.to_be_bytes().to_vec();
        key.extend_from_slice(&piece.to_be_bytes());
        rows.push((key, encode(height, now)));

        piece += 1;
        rest = later;
    }

    rows
}

/// Returns a dummy predecessor for the first transaction of a row. It is needed because each
/// transaction is encoded relative to the previous one.
fn none(height: Height) -> StoredResult {
    let outcome = Outcome {
        code: 0,
        bytes: Bytes::new(),
    };
    StoredResult {
        client: PublicKey(Digest::ZERO),
        client_sequence: 0,
        executed: Executed {
            sequence: 0,
            height,
            index: 0,
            operation: Digest::ZERO,
            expiry: height,
            outcome,
            outcome_digest: Digest::ZERO,
        },
        place: None,
    }
}

pub(super) fn encode(height: Height, kept: &[StoredResult]) -> Vec<u8> {
    let expiry = kept.iter().map(|result| result.executed.expiry).max();
    let mut row = Vec::with_capacity(HEAD_BYTES + 64 * kept.len());
    for number in [SECOND, height.0, expiry.unwrap_or_default().0] {
        row.extend_from_slice(&number.to_le_bytes());
    }

    let none = none(height);
    let mut before = &none;
    for result in kept {
        put(height, before, result, &mut row);
        before = result;
    }

    row
}

fn put(height: Height, before: &StoredResult, result: &StoredResult, row: &mut Vec<u8>) {
    // The flags precede the result's fields, but are known only after those have been written.
    let at = row.len();
    row.push(0);
    let mut same = 0;

    row.extend_from_slice(&result.client_sequence.to_le_bytes());
    let now = &result.executed;
    let last = &before.executed;
    row.extend_from_slice(now.operation.as_bytes());

    if result.client == before.client {
        same |= CLIENT;
    } else {
        row.extend_from_slice(result.client.as_bytes());
    }

    if is_next(now, last, height) {
        same |= NEXT;
    } else {
        row.extend_from_slice(&now.sequence.to_le_bytes());
        row.extend_from_slice(&now.height.0.to_le_bytes());
        row.extend_from_slice(&now.index.to_le_bytes());
    }

    if let Some((group, index)) = result.place {
        same |= PLACED;
        if before.place.and_then(next_in_group) == result.place {
            same |= GROUP;
        } else {
            row.extend_from_slice(group.as_bytes());
            row.extend_from_slice(&index.to_le_bytes());
        }
    }

    if now.expiry == last.expiry {
        same |= EXPIRY;
    } else {
        row.extend_from_slice(&now.expiry.0.to_le_bytes());
    }

    let Outcome { code, bytes } = &now.outcome;
    if now.outcome == last.outcome && now.outcome_digest == last.outcome_digest {
        same |= OUTCOME;
    } else {
        let length = u32::try_from(bytes.len()).expect("a result's length must fit into 32 bits");
        row.extend_from_slice(&code.to_le_bytes());
        row.extend_from_slice(&length.to_le_bytes());
        row.extend_from_slice(bytes);
        if now.outcome_digest == outcome_digest(*code, bytes) {
            same |= WHOLE;
        } else {
            row.extend_from_slice(now.outcome_digest.as_bytes());
        }
    }

    row[at] = same;
}

/// Returns whether transaction `now` executed at `height`, directly after transaction `last`.
fn is_next(now: &Executed, last: &Executed, height: Height) -> bool {
    let is_behind = last.sequence.checked_add(1) == Some(now.sequence);
    is_behind && last.index.checked_add(1) == Some(now.index) && now.height == height
}

fn next_in_group(place: (Digest, u32)) -> Option<(Digest, u32)> {
    let (group, index) = place;
    Some((group, index.checked_add(1)?))
}

/// Returns the highest expiry in a row, or `None` if the row is in the old format.
pub fn expiry(row: &[u8]) -> Option<Height> {
    let mut reader = Reader::new(row);
    let marker = reader.u64().ok()?;
    let _height = reader.u64().ok()?;
    let expiry = reader.u64().ok()?;
    (marker == SECOND).then_some(Height(expiry))
}

/// Decodes a row in either format.
pub fn decode_results(row: &[u8]) -> Result<Vec<StoredResult>, IndexError> {
    if expiry(row).is_none() {
        return super::migrate::decode_old_results(row);
    }

    let none = none(Height(Reader::new(&row[8..]).u64().unwrap_or_default()));
    let mut reader = Reader::new(&row[HEAD_BYTES..]);
    let mut kept = Vec::new();
    while !reader.is_empty() {
        let before = kept.last().unwrap_or(&none);
        let result = take(&none.executed.height, before, &mut reader)
            .map_err(|Malformed| damaged("a row of results".into(), "it is malformed"))?;
        kept.push(result);
    }

    Ok(kept)
}

/// Decodes one transaction's result. `before` is the previous result in the row.
fn take(
    height: &Height,
    before: &StoredResult,
    reader: &mut Reader<'_>,
) -> Result<StoredResult, Malformed> {
    let same = reader.u8()?;
    let is_same = |what: u8| same & what != 0;

    let client_sequence = reader.u64()?;
    let operation = Digest(reader.array()?);
    let client = if is_same(CLIENT) {
        before.client
    } else {
        PublicKey(Digest(reader.array()?))
    };

    let last = &before.executed;
    let (sequence, height, index) = if is_same(NEXT) {
        (
            last.sequence.checked_add(1).ok_or(Malformed)?,
            *height,
            last.index.checked_add(1).ok_or(Malformed)?,
        )
    } else {
        (reader.u64()?, Height(reader.u64()?), reader.u32()?)
    };

    let place = match (is_same(PLACED), is_same(GROUP)) {
        (false, _) => None,
        (true, true) => Some(before.place.and_then(next_in_group).ok_or(Malformed)?),
        (true, false) => Some((Digest(reader.array()?), reader.u32()?)),
    };

    let expiry = if is_same(EXPIRY) {
        last.expiry
    } else {
        Height(reader.u64()?)
    };

    let (outcome, outcome_digest) = if is_same(OUTCOME) {
        (last.outcome.clone(), last.outcome_digest)
    } else {
        take_outcome(is_same(WHOLE), reader)?
    };

    Ok(StoredResult {
        client,
        client_sequence,
        executed: Executed {
            sequence,
            height,
            index,
            operation,
            expiry,
            outcome,
            outcome_digest,
        },
        place,
    })
}

/// Decodes a result and its digest. The digest is computed if `is_whole`, and otherwise read.
fn take_outcome(is_whole: bool, reader: &mut Reader<'_>) -> Result<(Outcome, Digest), Malformed> {
    let code = reader.u16()?;
    let bytes = reader.prefixed()?;
    let digest = if is_whole {
        outcome_digest(code, bytes)
    } else {
        Digest(reader.array()?)
    };

    let bytes = Bytes::copy_from_slice(bytes);
    Ok((Outcome { code, bytes }, digest))
}

#[cfg(test)]
mod tests;
