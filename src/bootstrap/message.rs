//! The requests and responses of the bootstrap protocol.
//!
//! Every variable-length field has a limit, so that a response fits in one network frame. The
//! encoding is in `src/consortium/FORMATS.md`.

use bytes::Bytes;
use consortium_blocks::body::Checkpoint;
use consortium_blocks::{BlockRef, Header, SEGMENT_BYTES_MAX, STEP_BYTES_MAX, Step};
use consortium_checkpoint::assembler::ASK_SEGMENTS_MAX;
use consortium_checkpoint::{Holding, MANIFEST_LEAVES_MAX, PAGE_LEAVES, Page};
use consortium_committee::{AnchorVote, Certificate, Height, Nonce, ViewId};
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

/// The maximum number of reconfiguration blocks in one response.
pub const ANSWER_STEPS_MAX: usize = 64;
/// No more reconfiguration blocks are added to a response once it has reached this size.
pub const ANSWER_STEPS_BYTES: usize = 2 << 20;
/// The maximum number of batches in one request.
pub const ASK_BATCHES_MAX: usize = 256;
/// The maximum length of a page's Merkle path.
pub const PATH_NODES_MAX: usize = (MANIFEST_LEAVES_MAX / PAGE_LEAVES).ilog2() as usize;

/// A message of the bootstrap protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// A request from a joining member.
    Ask(Ask),
    /// A response to a joining member.
    Answer(Answer),
}

/// A request from a joining member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ask {
    /// Requests the reconfiguration blocks that follow this view (epoch). The digest identifies the
    /// block that started the view on the requester's chain. If the peer has a different block
    /// there, it instead sends its blocks up to this view, so that the requester can find the fork.
    Steps(ViewId, Digest),
    /// Asks a committee member of this view to sign its latest certified block together with this
    /// nonce. A peer in a later view instead sends the reconfiguration blocks that lead to its
    /// view.
    Anchor(ViewId, Nonce),
    /// Requests the checkpoint block with this height and digest.
    Checkpoint(BlockRef),
    /// Asks which segments of this manifest the peer has. It also asks the peer not to prune the
    /// snapshot for a while.
    Holding(Digest),
    /// Requests a page of this manifest.
    Page(Digest, u32),
    /// Requests segments of this manifest, by ascending index.
    Segments(Digest, Vec<u32>),
    /// Requests certified blocks from this height on. The response is an ordinary catch-up message.
    Blocks(Height),
    /// Requests the batches with these digests. The response is an ordinary catch-up message.
    Batches(Vec<Digest>),
}

/// A response to a joining member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Encoded reconfiguration blocks, in order. The list is empty if the peer knows of no later
    /// view.
    Steps(Vec<Bytes>),
    /// A committee member's latest certified block.
    Anchor(Box<Anchor>),
    /// The header and body of a checkpoint block.
    Checkpoint(Box<(Header, Checkpoint)>),
    /// The segments of this manifest that the peer has.
    Holding(Digest, Holding),
    /// A page of this manifest.
    Page(Digest, Box<Page>),
    /// A segment of this manifest, with its index.
    Segment(Digest, u32, Bytes),
    /// The peer cannot supply these requested pages or segments of the snapshot with this manifest.
    Lacks(Digest, Lacking),
}

/// The requested manifest page or snapshot segments that a peer cannot supply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lacking {
    /// The page with this index.
    Page(u32),
    /// The segments with these indexes.
    Segments(Vec<u32>),
}

/// A committee member's signed report of its latest block, with the proof that the block is
/// certified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anchor {
    /// The signed report, which includes the nonce.
    pub vote: AnchorVote,
    /// The header of the reported block.
    pub header: Header,
    /// The block's certificate, or `None` for the block that started the view, which the view chain
    /// already proves.
    pub certificate: Option<Certificate>,
}

impl Message {
    /// Returns whether the message is within its size limits.
    pub fn is_bounded(&self) -> bool {
        match self {
            Message::Ask(ask) => ask.is_bounded(),
            Message::Answer(answer) => answer.is_bounded(),
        }
    }
}

impl Ask {
    /// Returns the number of items requested. The bandwidth quota charges a minimum amount for each
    /// item.
    pub fn things(&self) -> usize {
        match self {
            Ask::Segments(_, segments) => segments.len(),
            Ask::Batches(batches) => batches.len(),
            Ask::Steps(..) | Ask::Anchor(..) | Ask::Checkpoint(_) => 1,
            Ask::Holding(_) | Ask::Page(..) | Ask::Blocks(_) => 1,
        }
    }

    fn is_bounded(&self) -> bool {
        match self {
            Ask::Steps(..) | Ask::Anchor(..) | Ask::Checkpoint(_) | Ask::Holding(_) => true,
            Ask::Blocks(_) => true,
            Ask::Batches(batches) => (1..=ASK_BATCHES_MAX).contains(&batches.len()),
            Ask::Page(_, page) => *page < MANIFEST_LEAVES_MAX.div_ceil(PAGE_LEAVES),
            Ask::Segments(_, segments) => are_bounded(segments),
        }
    }
}

impl Answer {
    fn is_bounded(&self) -> bool {
        match self {
            Answer::Steps(steps) => {
                let fits = |step: &Bytes| step.len() <= STEP_BYTES_MAX;
                steps.len() <= ANSWER_STEPS_MAX && steps.iter().all(fits)
            }
            Answer::Anchor(_) | Answer::Checkpoint(_) => true,
            Answer::Holding(_, Holding::Some(bits)) => {
                bits.len() <= MANIFEST_LEAVES_MAX.div_ceil(8) as usize
            }
            Answer::Holding(_, Holding::Nothing | Holding::All) => true,
            Answer::Page(_, page) => {
                page.leaves.len() <= PAGE_LEAVES as usize && page.path.len() <= PATH_NODES_MAX
            }
            Answer::Segment(_, index, bytes) => {
                *index < MANIFEST_LEAVES_MAX && bytes.len() <= SEGMENT_BYTES_MAX
            }
            Answer::Lacks(_, Lacking::Page(_)) => true,
            Answer::Lacks(_, Lacking::Segments(segments)) => are_bounded(segments),
        }
    }

    /// Decodes the reconfiguration blocks in a response, or returns `None` if any is malformed.
    pub(super) fn decode_steps(steps: &[Bytes]) -> Option<Vec<Step>> {
        let steps = steps.iter().map(|bytes| Step::from_bytes(bytes).ok());
        steps.collect()
    }
}

fn are_bounded(segments: &[u32]) -> bool {
    let is_ordered = segments.windows(2).all(|pair| pair[0] < pair[1]);
    (1..=ASK_SEGMENTS_MAX).contains(&segments.len()) && is_ordered
}
