//! Converts the replica's [`Record`]s to and from log entries, each of which is a kind byte and a
//! payload.
//!
//! Framing and checksums belong to `storage`.

use bytes::Bytes;
use consortium_blocks::BatchRef;
use consortium_blocks::codec::{self, DecodeError, ENCODED_BYTES_MAX};
use consortium_committee::{Certificate, Height, ViewId, VoterRecord};
use consortium_crypto::{Digest, Domain};
use consortium_fsm as fsm;
use serde::Serialize;

use super::{Block, Fault, Record};

const VOTER: u8 = 1;
const PAYLOAD: u8 = 2;
const BATCH: u8 = 3;
const BLOCK: u8 = 4;
const CERTIFICATE: u8 = 5;
const DECISION: u8 = 6;
const ENGINE: u8 = 7;
const FAULT: u8 = 8;

/// Room for a header or for a small committee's certificate.
const FIELDS_BYTES: usize = 512;

/// A log record cannot be decoded. Either the disk is corrupt, or a newer release wrote the record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The kind byte is unknown.
    #[error("unknown record kind {kind}: a newer release may have written this log")]
    Kind {
        /// The kind that the record states.
        kind: u8,
    },
    /// The payload is invalid for its kind.
    #[error("malformed log record: {0}")]
    Decode(#[from] DecodeError),
}

/// The key under which a record is indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Name {
    /// A batch, by its digest.
    Batch(Digest),
    /// An applied block, by its height.
    Block(Height),
    /// A block certificate, by its height.
    Certificate(Height),
    /// The record is not indexed, because it is only read at startup.
    Nameless,
}

/// Returns the index key of `record`.
pub fn name(record: &Record) -> Name {
    match record {
        Record::Batch(bytes) => Name::Batch(Digest::of(Domain::Batch, bytes)),
        Record::Block(block) => Name::Block(block.header.height),
        Record::Certificate(certificate) => Name::Certificate(certificate.ballot.height),
        Record::Voter(..) | Record::Payload(..) => Name::Nameless,
        Record::Decision(_) | Record::Engine(..) | Record::Fault(_) => Name::Nameless,
    }
}

/// Encodes `record` as a kind and a payload. A batch's bytes are not copied.
pub fn encode(record: Record) -> (u8, Bytes) {
    match record {
        Record::Voter(view, promise) => (VOTER, encoded(&(view, promise), 0)),
        Record::Payload(height, payload) => {
            let data_bytes = payload.bytes.len();
            (PAYLOAD, encoded(&(height, payload), data_bytes))
        }
        Record::Batch(bytes) => (BATCH, bytes),
        Record::Block(block) => {
            let inline_bytes = block.body.batches().map(|batch| match batch {
                BatchRef::Inline(bytes) => bytes.len(),
                BatchRef::Named(_) => 0,
            });
            (BLOCK, encoded(&block, inline_bytes.sum()))
        }
        Record::Certificate(certificate) => (CERTIFICATE, encoded(&certificate, 0)),
        Record::Decision(certificate) => (DECISION, encoded(&certificate, 0)),
        Record::Fault(fault) => (FAULT, encoded(&fault, 0)),
        Record::Engine(place, bytes) => (ENGINE, encoded(&(place, bytes), 0)),
    }
}

/// Encodes `value`, which contains `data_bytes` of transactions, usually with one allocation.
fn encoded(value: &impl Serialize, data_bytes: usize) -> Bytes {
    codec::encode_sized(value, FIELDS_BYTES + data_bytes).into()
}

/// Decodes a record from its kind and payload.
pub fn decode(kind: u8, bytes: &[u8]) -> Result<Record, RecordError> {
    let most = ENCODED_BYTES_MAX;
    Ok(match kind {
        VOTER => {
            let (view, promise): (ViewId, VoterRecord) = codec::decode(bytes, most)?;
            Record::Voter(view, promise)
        }
        PAYLOAD => {
            let (height, payload): (Height, fsm::Payload) = codec::decode(bytes, most)?;
            Record::Payload(height, payload)
        }
        BATCH => Record::Batch(Bytes::copy_from_slice(bytes)),
        BLOCK => Record::Block(codec::decode::<Block>(bytes, most)?),
        CERTIFICATE => Record::Certificate(codec::decode::<Certificate>(bytes, most)?),
        DECISION => Record::Decision(codec::decode::<Certificate>(bytes, most)?),
        ENGINE => {
            let (place, bytes): (u64, Bytes) = codec::decode(bytes, most)?;
            Record::Engine(place, bytes)
        }
        FAULT => Record::Fault(codec::decode::<Fault>(bytes, most)?),
        kind => return Err(RecordError::Kind { kind }),
    })
}

/// Returns whether records of this `kind` are part of the chain: batches, blocks and certificates.
pub fn is_of_the_chain(kind: u8) -> bool {
    kind == BATCH || kind == BLOCK || kind == CERTIFICATE
}

/// Returns whether a restart can skip records of this `kind`, provided that the local database has
/// already indexed them.
pub fn is_indexed(kind: u8) -> bool {
    kind == BATCH || kind == BLOCK
}
