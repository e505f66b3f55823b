//! Reads the view chain, which is the sequence of committee changes since genesis, from a member's
//! storage.
//!
//! Each *step* of the chain is a reconfiguration block, certified by the outgoing committee. Every
//! header refers to the block that started its view (committee epoch), so we find the steps by
//! walking backwards, and cache their heights. `blocks::view_chain` verifies steps.

use std::sync::{Mutex, PoisonError};

use consortium_blocks::body::Reconfiguration;
use consortium_blocks::{Body, Header, Step};
use consortium_committee::{Height, MemberId, ViewId};
use consortium_crypto::Digest;
use consortium_replica::Block;

use super::index::{Index, IndexError};
use super::proofs;
use super::proofs::{Certified, LookupError};

/// The cached heights of the blocks that started views 1, 2 and so on.
#[derive(Debug, Default)]
pub(crate) struct Trail(Mutex<Vec<Height>>);

/// A view, and the height of the block that started it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opened {
    /// The view's number.
    pub view: ViewId,
    /// The height of the block that started it.
    pub at: Height,
}

impl Opened {
    /// Returns the view to which `header` belongs.
    pub fn of(header: &Header) -> Self {
        Self {
            view: header.view,
            at: header.reconfiguration.height,
        }
    }
}

/// Returns the newest view that the block `certified` proves to exist. This is the block's own
/// view, or the next view if the block is a reconfiguration.
pub fn newest_view(index: &Index, certified: &Certified) -> Result<Opened, LookupError> {
    let header = &certified.header;
    let block = index.block_at(header.height)?;
    Ok(match block.map(|block| block.body) {
        Some(Body::Reconfiguration(body)) => Opened {
            view: body.next,
            at: header.height,
        },
        Some(_) | None => Opened::of(header),
    })
}

/// Returns the reconfiguration blocks that start the views from `first` to `last`, in order and
/// with their certificates. `most` limits the number of blocks and their total size. The first
/// block is returned even if it exceeds the size limit.
pub fn steps(
    index: &Index,
    first: ViewId,
    last: Opened,
    most: (usize, usize),
) -> Result<Vec<Step>, LookupError> {
    let (most_steps, most_bytes) = most;

    let mut steps = Vec::new();
    let mut bytes = 0;
    for height in heights(index, first, last, most_steps)? {
        let step = step(index, height)?;
        bytes += step.to_bytes().len();
        if bytes > most_bytes && !steps.is_empty() {
            break;
        }
        steps.push(step);
    }

    Ok(steps)
}

/// Returns the digest of the block that started `view`. Returns `None` for view 0, and for a view
/// that is later than the newest known view (`newest`).
pub fn opened(index: &Index, newest: Opened, view: ViewId) -> Result<Option<Digest>, LookupError> {
    if view > newest.view || view == ViewId(0) {
        return Ok(None);
    }

    let Some(height) = heights(index, view, newest, 1)?.pop() else {
        return Ok(None);
    };
    let (header, _) = reconfiguration(index, height)?;
    Ok(Some(header.digest()))
}

/// Returns the committee of a view other than view 0, ordered by each member's index in it.
pub fn committee(index: &Index, opened: Opened) -> Result<Vec<MemberId>, LookupError> {
    let (_, body) = reconfiguration(index, opened.at)?;
    Ok(body.seats.iter().map(|seat| seat.member).collect())
}

/// Returns the heights of the blocks that started the views from `first` to `last`, but at most
/// `count_max` of them.
fn heights(
    index: &Index,
    first: ViewId,
    last: Opened,
    count_max: usize,
) -> Result<Vec<Height>, LookupError> {
    let skipped = usize::try_from(first.0.saturating_sub(1)).unwrap_or(usize::MAX);
    let count = usize::try_from(last.view.0).unwrap_or(usize::MAX);

    let trail = index.trail();
    let mut known = trail.0.lock().unwrap_or_else(PoisonError::into_inner);

    // Each header refers only to the start of its own view, so walk backwards until the cached
    // heights are reached.
    let mut found = Vec::new();
    let mut at = last.at;
    while known.len() + found.len() < count {
        let (header, _) = reconfiguration(index, at)?;
        found.push(at);
        at = header.reconfiguration.height;
    }
    known.extend(found.into_iter().rev());

    let wanted = known[..count].iter().skip(skipped).take(count_max);
    Ok(wanted.copied().collect())
}

/// Returns the reconfiguration block at `height` with its certificate.
pub fn step(index: &Index, height: Height) -> Result<Step, LookupError> {
    let (header, body) = reconfiguration(index, height)?;
    let certificate = index.certificate_from(height)?;
    let certificate = certificate.filter(|held| held.ballot.height == height);
    let missing = || proofs::absent(format!("the certificate of block {height}"));

    Ok(Step {
        header,
        body,
        certificate: certificate.ok_or_else(missing)?,
    })
}

/// Returns the header and body of the reconfiguration block at `height`.
fn reconfiguration(
    index: &Index,
    height: Height,
) -> Result<(Header, Reconfiguration), LookupError> {
    let block = index.block_at(height)?;
    let block = block.ok_or_else(|| proofs::absent(format!("block {height}")))?;
    match block {
        Block {
            header,
            body: Body::Reconfiguration(body),
        } => Ok((header, body)),
        Block { .. } => Err(LookupError::Index(IndexError::Damaged {
            what: format!("block {height}"),
            reason: "a later header says that this block changes the committee, but it is \
             an ordinary block"
                .into(),
        })),
    }
}
