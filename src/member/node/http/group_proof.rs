//! Proves to a client that the results of its transactions are covered by a block certificate.
//!
//! A client signs and submits several transactions together, as a *group*. From this group and the
//! results, it rebuilds the receipt of each transaction (see `docs/reference/formats.md`). A
//! [`GroupProof`] then shows that these receipts are in the receipt log, a Merkle tree whose root
//! is in a certified header.
//!
//! The proof covers a transaction only if the client can rebuild its exact leaf in that tree. For
//! example, a transaction that executed earlier as part of another group has a different leaf. The
//! proof lists such transactions in `others`.

use consortium_blocks::Header;
use consortium_blocks::receipts::{GROUP_HEADERS_MAX, GroupProof, Nodes, Receipt};
use consortium_committee::{Certificate, Height};
use consortium_crypto::Digest;
use consortium_datadir::store::proofs::{self, LookupError};
use consortium_replica::{Executed, Verdict};

use crate::handle::Parts;
use crate::intake::pending_replies::{Settled, Settlement};

/// The results that one proof covers may be at most this many blocks apart. This is half the number
/// of headers that a proof may contain. The other half is reserved for the headers between the last
/// result and the next certified block.
const NEAR: u64 = GROUP_HEADERS_MAX as u64 / 2;

/// Where the client has signed a submitted transaction.
pub(crate) struct Origin {
    /// The digest of its group.
    pub(crate) group: Digest,
    /// Its position in that group.
    pub(crate) index: u32,
}

/// A leaf of the receipt log, as the client will rebuild it.
struct Leaf {
    /// The transaction's position in the client's submission.
    at: u32,
    height: Height,
    sequence: u64,
    hash: Digest,
}

/// Returns a proof for the results of a submission, or `None` if none of them can be proved.
/// `origins` has an entry for each transaction of `settlement`.
///
/// On success, the certificate in the response `settlement` is replaced with the one for the proof.
pub(crate) fn bind(
    parts: &Parts,
    origins: &[Origin],
    settlement: &mut Settlement,
) -> Option<GroupProof> {
    let held = settlement.certificate.as_ref()?;
    let mut leaves = leaves(parts, origins, settlement);
    let highest = leaves.iter().map(|leaf| leaf.height).max()?;
    let certificate = near(parts, held, highest)?;
    leaves.retain(|leaf| leaf.height.0 + NEAR > highest.0);

    match prove(parts, &certificate, leaves) {
        Ok(None) => None,
        Ok(Some((bound, headers, path))) => {
            let places = (0..).zip(&settlement.transactions);
            let executed = places.filter(|(_, (_, settled))| executed(settled).is_some());
            let others = executed
                .map(|(at, _)| at)
                .filter(|at| bound.binary_search(at).is_err());
            let others = others.collect();

            settlement.certificate = Some(certificate);
            Some(GroupProof {
                headers,
                others,
                path,
            })
        }
        // Respond without a proof. The client can then request a separate proof for each
        // transaction, or ask other members.
        Err(error) => {
            tracing::debug!(%error, "responding without a group proof");
            None
        }
    }
}

fn leaves(parts: &Parts, origins: &[Origin], settlement: &Settlement) -> Vec<Leaf> {
    let client = settlement.client;
    let places = (0..).zip(&settlement.transactions);
    let leaf = |(at, (client_sequence, settled)): (u32, &(u64, Settled))| {
        let executed = executed(settled)?;
        // The client cannot rebuild the receipt if this member knows only part of the result.
        if !parts.index.has_whole_result(executed).ok()? {
            return None;
        }

        let origin = origins.get(at as usize)?;
        let receipt = Receipt {
            sequence: executed.sequence,
            height: executed.height.0,
            client,
            client_sequence: *client_sequence,
            group: origin.group,
            index: origin.index,
            outcome: executed.outcome_digest,
        };
        Some(Leaf {
            at,
            height: executed.height,
            sequence: executed.sequence,
            hash: receipt.leaf(),
        })
    };

    let mut leaves = Vec::with_capacity(settlement.transactions.len());
    leaves.extend(places.filter_map(leaf));
    leaves
}

/// Returns the result in `settled`, if its transaction has executed now or earlier.
pub(super) fn executed(settled: &Settled) -> Option<&Executed> {
    match settled {
        Settled::Answered(Verdict::Executed(executed) | Verdict::Repeated(executed), _) => {
            Some(executed)
        }
        Settled::Answered(..) | Settled::Ordered(_) => None,
    }
}

/// Returns a certificate for a block at or shortly above `height`. Uses `held`, the certificate
/// that we already have, if it is close enough.
fn near(parts: &Parts, held: &Certificate, height: Height) -> Option<Certificate> {
    if held.ballot.height.0 <= height.0 + NEAR / 2 {
        return Some(held.clone());
    }
    parts.index.certificate_from(height).ok().flatten()
}

/// The parts of a proof: the ascending positions of the proved transactions in the submission, the
/// headers up to the certified block, and the Merkle path.
type Proved = (Vec<u32>, Vec<Header>, Vec<Digest>);

fn prove(
    parts: &Parts,
    certificate: &Certificate,
    leaves: Vec<Leaf>,
) -> Result<Option<Proved>, LookupError> {
    let index = &parts.index;
    let log = parts.index.receipt_log();
    let top = certificate.ballot.height;
    let certified = header(parts, top)?;
    let size = certified.receipts.size;

    let found = log.read(index, top, |tree| {
        let is_there = |leaf: &Leaf| tree.nodes().get(0, leaf.sequence) == Some(leaf.hash);
        let mut bound: Vec<Leaf> = leaves.into_iter().filter(is_there).collect();
        bound.sort_unstable_by_key(|leaf| leaf.sequence);
        let places: Vec<u64> = bound.iter().map(|leaf| leaf.sequence).collect();
        (!places.is_empty()).then(|| (bound, tree.inclusion_of(&places, size)))
    })?;
    let Some((bound, path)) = found else {
        return Ok(None);
    };

    let path =
        path.map_err(|error| proofs::absent(format!("the Merkle path of the receipts ({error})")))?;

    let lowest = bound.iter().map(|leaf| leaf.height).min();
    let below = lowest.unwrap_or(top).minus(1);
    if top.0 - below.0 >= GROUP_HEADERS_MAX as u64 {
        return Err(proofs::absent(
            "a certificate for a block at or shortly after these transactions",
        ));
    }

    let between = (below.0..top.0).map(|height| header(parts, Height(height)));
    let mut headers = between.collect::<Result<Vec<_>, _>>()?;
    headers.push(certified);

    let mut places: Vec<u32> = bound.iter().map(|leaf| leaf.at).collect();
    places.sort_unstable();
    Ok(Some((places, headers, path)))
}

/// Returns the header at `height`, from memory if it is recent.
pub(super) fn header(parts: &Parts, height: Height) -> Result<Header, LookupError> {
    if height == Height(0) {
        return Ok(parts.who.genesis.header());
    }
    if let Some(header) = parts.index.receipt_log().header(height) {
        return Ok(header);
    }

    let block = parts.index.block_at(height)?;
    let block = block.ok_or_else(|| proofs::absent(format!("block {height}")))?;
    Ok(block.header)
}
