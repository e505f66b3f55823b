//! The inputs, outputs and errors of the snapshot assembler.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::STRAYS_MAX;
use crate::manifest::{Leaf, ManifestError};

/// The segments of a snapshot that a server claims to have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holding {
    /// No segments. The server may have pruned the snapshot.
    Nothing,
    /// The segments in this bitmap, which has one bit for each segment, least significant bit
    /// first.
    Some(Bytes),
    /// The complete snapshot.
    All,
}

/// A request to send to a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Want {
    /// The manifest page with this index.
    Page(u32),
    /// The segments with these indexes, at most [`super::ASK_SEGMENTS_MAX`].
    Segments(Vec<u32>),
}

/// A verified segment that the caller should store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The index of the segment in the manifest.
    pub index: u32,
    /// The segment's manifest entry.
    pub leaf: Leaf,
    /// The contents of the segment.
    pub bytes: Bytes,
}

/// The reason why a server's response was discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The sender is not a connected server, or has been banned.
    #[error("the sender is not one of the connected peers that serve this snapshot")]
    Unknown,
    /// The response was not requested. The sender is banned only if this happens often.
    #[error("the peer sent a response that was not requested")]
    Unasked,
    /// The response is invalid, and the sender has been banned.
    #[error("{0}")]
    Lie(#[from] Lie),
    /// The pages match the certified root but do not form a valid manifest. A quorum has signed an
    /// invalid checkpoint, so the download cannot succeed.
    #[error("the checkpoint has an invalid manifest: {0}")]
    Void(ManifestError),
}

/// Behaviour that shows that a server is faulty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Lie {
    /// A segment has the right size but the wrong digest.
    #[error("segment {segment} does not match the manifest")]
    Wrong {
        /// The index of the segment.
        segment: u32,
    },
    /// A segment is too short.
    #[error("segment {segment} has {got} of {want} bytes")]
    Truncated {
        /// The index of the segment.
        segment: u32,
        /// The received size in bytes.
        got: u32,
        /// The size in the manifest.
        want: u32,
    },
    /// A segment is too long.
    #[error("segment {segment} has {got} bytes, not {want}")]
    Oversized {
        /// The index of the segment.
        segment: u32,
        /// The received size in bytes.
        got: u32,
        /// The size in the manifest.
        want: u32,
    },
    /// The segment or page does not exist.
    #[error("the peer sent segment or manifest page {number}, which this snapshot does not have")]
    Bounds {
        /// The index that the server sent.
        number: u32,
    },
    /// A page is malformed or does not lead to the root.
    #[error("{0}")]
    Page(ManifestError),
    /// The bitmap of held segments does not fit the snapshot.
    #[error(
        "the peer's bitmap of available segments does not match the number of segments in this \
         snapshot"
    )]
    Bitmap,
    /// The server has sent too many unsolicited responses.
    #[error("more than {STRAYS_MAX} unsolicited responses")]
    Flood,
}

/// The progress counters of a download.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The number of segments in the snapshot, or 0 until the manifest is complete.
    pub segments: u32,
    /// The number of those segments that are held.
    pub segments_held: u32,
    /// The total size of the segments that were missing at the start.
    pub bytes_needed: u64,
    /// The total size of all received segments, whether useful or not.
    pub bytes_received: u64,
    /// The total size of the invalid, unsolicited and duplicate segments.
    pub bytes_wasted: u64,
    /// The number of duplicate segments, which result from asking a second server.
    pub duplicates: u64,
    /// The number of times that requests to a server timed out.
    pub expired: u64,
}
