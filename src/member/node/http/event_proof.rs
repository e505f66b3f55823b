//! Builds the response to `GET /v1/receipts` from stored blocks, results and the receipt log.
//!
//! A short request can name events all over the ledger, so a proof covers only as many of them as
//! the bounds below allow. The client asks again for the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{EventProof, Refusal};
use consortium_blocks::receipts::Receipt;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::store::index::receipt_of;
use consortium_datadir::store::proofs::{self, LookupError};
use consortium_util::Backoff;
use tokio::time::{Instant, sleep};

use super::block_readers::EVENTS;
use super::group_proof::header;
use super::retention;
use crate::handle::{Handle, Parts};

/// How long to wait for the certificate of an executed event. It is shorter than the HTTP server's
/// timeout for reads.
const CERTIFICATE_WAIT: Duration = Duration::from_secs(5);
/// The initial pause between checks for whether an event is certified.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// The longest pause between checks for whether an event is certified.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// The most blocks between the first and the last event of a proof. Each of them adds a header to
/// the proof.
const SPAN_BLOCKS_MAX: u64 = 128;
/// The maximum number of headers in a proof, including the headers between the last event and the
/// next certified block.
const HEADERS_MAX: u64 = 4096;
/// The maximum number of gaps in the list of sequence numbers that one proof covers. For example,
/// the list 1, 2, 5 has one gap. Each gap lengthens the Merkle path, and the receipt log is locked
/// while that path is computed.
const GAPS_MAX: usize = 32;
/// No further block is read for a proof once this many bytes of transactions have been read.
const READ_BYTES_MAX: usize = 2 << 20;

/// Builds a proof for the events with the given sequence numbers, which must ascend. If the events
/// do not all fit into one proof, the later ones are left out. Waits until the first is certified.
pub(super) async fn prove(handle: &Handle, mut sequences: Vec<u64>) -> Result<EventProof, Refusal> {
    let status = &handle.parts.shared_status;
    let first = *sequences.first().ok_or_else(|| Refusal::Malformed {
        reason: "no sequence was given".into(),
    })?;

    let deadline = Instant::now() + CERTIFICATE_WAIT;
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let certified = loop {
        let newest = status.newest_certified();
        let certified = newest.map_or(0, |newest| newest.header.receipts.size);
        if certified > first {
            break certified;
        }
        if status.tip().header.receipts.size <= first || Instant::now() >= deadline {
            let what = format!("a certificate for event {first}");
            return Err(Refusal::NotFound { what });
        }
        sleep(backoff.next_delay()).await;
    };

    sequences.retain(|sequence| *sequence < certified);
    let mut gaps = (1..sequences.len()).filter(|at| sequences[*at] != sequences[*at - 1] + 1);
    let count = gaps.nth(GAPS_MAX).unwrap_or(sequences.len());
    sequences.truncate(count);

    let look = move |parts: &Parts| {
        build(parts, &sequences).map_err(|error| retention::missing_event(parts, first, error))
    };
    handle.read_in_turn(&EVENTS, look).await
}

fn build(parts: &Parts, sequences: &[u64]) -> Result<EventProof, LookupError> {
    let index = &parts.index;
    let Collected { receipts, groups } = collect(parts, sequences)?;
    let Some((first, last)) = receipts.first().zip(receipts.last()) else {
        return Err(proofs::absent("the receipt of that event"));
    };

    let certificate = index.certificate_from(Height(last.height))?;
    let certificate = certificate
        .filter(|certificate| {
            certificate.ballot.height.0.saturating_sub(first.height) < HEADERS_MAX
        })
        .ok_or_else(|| {
            proofs::absent("a certificate for a block at or shortly after that event")
        })?;
    let top = certificate.ballot.height;

    let mut headers = match header(parts, Height(first.height).minus(1)) {
        Ok(parent) => vec![parent],
        Err(LookupError::Absent { .. }) => Vec::new(),
        Err(error @ LookupError::Index(_)) => return Err(error),
    };
    for height in first.height..=top.0 {
        headers.push(header(parts, Height(height))?);
    }

    let size = headers.last().map_or(0, |header| header.receipts.size);
    let proved = &sequences[..receipts.len()];
    let path = index
        .receipt_log()
        .read(index, top, |tree| tree.inclusion_of(proved, size))?
        .map_err(|error| proofs::absent(format!("the Merkle path of that event ({error})")))?;

    let receipts = receipts
        .iter()
        .map(|receipt| receipt.to_bytes().to_vec().into());
    let groups = groups.into_values();
    Ok(EventProof::new(
        headers,
        certificate,
        receipts,
        path,
        groups,
    ))
}

/// The receipts of the events to prove, and the transactions that produced them. The transactions
/// are kept in the groups in which their clients signed them.
#[derive(Default)]
struct Collected {
    receipts: Vec<Receipt>,
    groups: BTreeMap<Digest, Bytes>,
}

fn collect(parts: &Parts, sequences: &[u64]) -> Result<Collected, LookupError> {
    let index = &parts.index;
    let mut found = Collected::default();
    let mut read_bytes = 0;
    while let Some(next) = sequences.get(found.receipts.len()) {
        let missing = || proofs::absent(format!("event {next}"));
        let height = index.height_of(*next)?.ok_or_else(missing)?;
        let is_far = |first: &Receipt| height.0.saturating_sub(first.height) > SPAN_BLOCKS_MAX;
        if found.receipts.first().is_some_and(is_far) || read_bytes > READ_BYTES_MAX {
            break;
        }

        let mut named = BTreeSet::new();
        for receipt in index.results(height)?.iter().filter_map(receipt_of) {
            if sequences.get(found.receipts.len()) == Some(&receipt.sequence) {
                named.insert(receipt.group);
                found.receipts.push(receipt);
            }
        }
        if named.is_empty() {
            return Err(missing());
        }

        let block = index.block_at(height)?.ok_or_else(missing)?;
        for group in proofs::groups(index, &block)? {
            read_bytes += group.bytes.len();
            let digest = group.digest();
            if named.contains(&digest) {
                found.groups.insert(digest, group.bytes);
            }
        }
    }

    Ok(found)
}
