//! The server side of bootstrap: builds responses from a member's stored data.
//!
//! For each request ([`Ask`]), the driver checks the requester's [`Quota`](super::Quota) and sends
//! the result of [`answer`]. If an [`Ask::Holding`] names a snapshot that this member has, the
//! driver also records a [lease](super::Leases), which protects the snapshot from pruning. A
//! request for this member's latest block needs the replica's signature, and [`anchor`] builds the
//! response from that signature.
//!
//! Responses stay within their size limits for any request.

use bytes::Bytes;
use consortium_blocks::Header;
use consortium_blocks::body::Checkpoint;
use consortium_checkpoint::assembler::ASK_SEGMENTS_MAX;
use consortium_checkpoint::{Holding, Page};
use consortium_committee::{AnchorVote, Certificate, Height, ViewId};
use consortium_crypto::Digest;

use super::message::{ANSWER_STEPS_BYTES, ANSWER_STEPS_MAX, Anchor, Answer, Ask, Lacking, Message};

/// No more segments are read for a request once the response has reached this size.
pub const ANSWER_SEGMENTS_BYTES: usize = 2 << 20;
/// If a joining member is on another fork, we send it at most this many of our earlier
/// reconfiguration blocks per response.
const EARLIER_STEPS: u64 = 32;

/// Read access to the data that a member serves to joining members.
pub trait SnapshotSource {
    /// Returns the newest view whose reconfiguration block is stored, or view 0 if there is none.
    fn newest(&self) -> ViewId;

    /// Returns the header digest of the block that started `view`, which is genesis for view 0.
    fn opened(&self, view: ViewId) -> Option<Digest>;

    /// Returns the encoded reconfiguration block that started `view`.
    fn step(&self, view: ViewId) -> Option<Bytes>;

    /// Returns the header at `height`.
    fn header(&self, height: Height) -> Option<Header>;

    /// Returns the checkpoint block at `height`.
    fn checkpoint(&self, height: Height) -> Option<(Header, Checkpoint)>;

    /// Returns which segments of the snapshot with this manifest are stored.
    fn holding(&self, manifest: &Digest) -> Holding;

    /// Returns the page at index `page` of this manifest.
    fn page(&self, manifest: &Digest, page: u32) -> Option<Page>;

    /// Returns the segment at `index` of the snapshot with this manifest.
    fn segment(&self, manifest: &Digest, index: u32) -> Option<Bytes>;
}

/// Returns the responses to a joining member's request. There may be none.
pub fn answer(source: &dyn SnapshotSource, ask: &Ask) -> Vec<Message> {
    let answers = match ask {
        Ask::Steps(view, opened) => vec![steps_for(source, *view, opened)],
        // The requester asks for our latest block in a view (epoch) that has already ended. Respond
        // with the reconfiguration blocks that lead to the current view. Include the block that
        // started the ended view, so that the requester can detect a fork. Requests for the current
        // view are answered by the replica.
        Ask::Anchor(view, _) if *view < source.newest() => {
            vec![steps(source, ViewId(view.0.max(1)), source.newest())]
        }
        Ask::Anchor(..) => Vec::new(),
        Ask::Checkpoint(block_ref) => match source.checkpoint(block_ref.height) {
            Some(block) if block.0.digest() == block_ref.digest => {
                vec![Answer::Checkpoint(Box::new(block))]
            }
            _ => Vec::new(),
        },
        Ask::Holding(manifest) => vec![Answer::Holding(*manifest, source.holding(manifest))],
        Ask::Page(manifest, page) => vec![match source.page(manifest, *page) {
            Some(found) => Answer::Page(*manifest, Box::new(found)),
            None => Answer::Lacks(*manifest, Lacking::Page(*page)),
        }],
        Ask::Segments(manifest, wanted) => segments(source, manifest, wanted),
        // `consortium::serve` answers these like ordinary catch-up requests.
        Ask::Blocks(_) | Ask::Batches(_) => Vec::new(),
    };

    answers.into_iter().map(Message::Answer).collect()
}

/// Builds the response to a request for our latest block ([`Ask::Anchor`]). `vote` is our signed
/// report of that block. Returns `None` if the block's header is not stored.
pub fn anchor(
    source: &dyn SnapshotSource,
    vote: AnchorVote,
    certificate: Option<Certificate>,
) -> Option<Message> {
    let header = source.header(vote.height)?;
    if header.digest() != vote.digest {
        return None;
    }

    Some(Message::Answer(Answer::Anchor(Box::new(Anchor {
        vote,
        header,
        certificate,
    }))))
}

/// Returns the reconfiguration blocks that follow `view`. `opened` is the digest of the block that
/// started the view on the requester's chain. If a different block started the view on our chain,
/// returns our blocks up to that view instead, so that the requester can find the fork.
fn steps_for(source: &dyn SnapshotSource, view: ViewId, opened: &Digest) -> Answer {
    if source.opened(view) == Some(*opened) {
        return steps(source, view.next(), source.newest());
    }

    let last = view.min(source.newest());
    let first = last.0.saturating_sub(EARLIER_STEPS - 1).max(1);
    steps(source, ViewId(first), last)
}

fn steps(source: &dyn SnapshotSource, first: ViewId, last: ViewId) -> Answer {
    let mut found = Vec::new();
    let mut bytes = 0;
    for view in (first.0..=last.0).take(ANSWER_STEPS_MAX) {
        let Some(step) = source.step(ViewId(view)) else {
            break;
        };
        bytes += step.len();
        found.push(step);
        if bytes >= ANSWER_STEPS_BYTES {
            break;
        }
    }

    Answer::Steps(found)
}

fn segments(source: &dyn SnapshotSource, manifest: &Digest, wanted: &[u32]) -> Vec<Answer> {
    let mut answers = Vec::new();
    let mut lacking = Vec::new();
    let mut bytes = 0;
    for index in wanted.iter().take(ASK_SEGMENTS_MAX).copied() {
        // Limit the reads for one request, because consensus depends on the same disk.
        let segment = if bytes < ANSWER_SEGMENTS_BYTES {
            source.segment(manifest, index)
        } else {
            None
        };
        match segment {
            Some(segment) => {
                bytes += segment.len();
                answers.push(Answer::Segment(*manifest, index, segment));
            }
            None => lacking.push(index),
        }
    }

    if !lacking.is_empty() {
        answers.push(Answer::Lacks(*manifest, Lacking::Segments(lacking)));
    }
    answers
}
