//! The JSON types of `/v1/checkpoints` and `/v1/checkpoints/{height}`.
//!
//! They report which snapshots a member has and how much of the ledger it retains. A snapshot can
//! have many segments, so they are listed in pages.

use consortium_committee::Height;
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

/// The maximum number of segments in one page of a snapshot.
pub const PAGE_SEGMENTS_MAX: u32 = 4096;

/// How much of the ledger a member retains after pruning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retained {
    /// The height of the member's newest certified snapshot, or 0 if it has none.
    pub checkpoint_height: Height,
    /// The disk space that the log, snapshots and local database use, as `du` would report it.
    pub retained_bytes: u64,
    /// The height of the oldest retained block, or of the next block if none is retained.
    pub first_block: Height,
    /// The sequence number of the oldest retained transaction. If no transaction is retained, it is
    /// the number that the next one will get.
    pub first_sequence: u64,
}

/// The response to `GET /v1/checkpoints`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoints {
    /// The member's snapshots in order of height, including those that are not certified yet.
    pub checkpoints: Vec<CheckpointEntry>,
    /// How much of the ledger the member retains.
    #[serde(flatten)]
    pub retained: Retained,
    /// When the next snapshot is due.
    pub next: NextSnapshot,
}

/// A summary of one snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CheckpointEntry {
    /// The height of the last block that the snapshot includes.
    pub height: Height,
    /// The digest of the header at that height.
    pub digest: Digest,
    /// The root hash of the snapshot's manifest.
    pub manifest: Digest,
    /// The digest of the whole state.
    pub state_digest: Digest,
    /// The total size of the segments.
    pub bytes: u64,
    /// The number of segments.
    pub segments: u32,
    /// Whether a certified checkpoint block refers to the snapshot.
    pub certified: bool,
    /// The height of that checkpoint block.
    pub block: Option<Height>,
}

/// The conditions under which the next snapshot becomes due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextSnapshot {
    /// The latest height at which the next snapshot will be taken, or `None` if the number of
    /// blocks does not trigger snapshots.
    pub height: Option<Height>,
    /// How many more bytes of operations will trigger the next snapshot, or `None` if the byte
    /// count does not trigger snapshots.
    pub bytes: Option<u64>,
    /// Whether a member has requested a snapshot.
    pub asked: bool,
    /// The height of the snapshot that the members are currently voting to certify, if any.
    pub open: Option<Height>,
}

/// The response to `GET /v1/checkpoints/{height}`: a snapshot with one page of its segments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The summary of the snapshot.
    #[serde(flatten)]
    pub entry: CheckpointEntry,
    /// The proof that a quorum certified the snapshot, or `None` if it is not certified yet.
    pub proof: Option<SnapshotProof>,
    /// One page of the segments, in order.
    pub page: Vec<SegmentEntry>,
}

/// The proof that a quorum certified a snapshot. Every field is a canonical encoding in hex.
///
/// To verify it, a client needs the keys of the committee that signed the certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotProof {
    /// The chain of headers from the checkpoint block up to the block that the certificate is for.
    /// If the last header's `checkpoint` field names the checkpoint block, the headers between the
    /// two may be omitted.
    pub headers: Vec<String>,
    /// The body of the checkpoint block.
    pub body: String,
    /// The certificate of the last header.
    pub certificate: String,
}

/// One segment of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentEntry {
    /// The position of the segment in the snapshot, starting at 0.
    pub index: u32,
    /// The part of the state that the segment contains.
    pub section: SectionName,
    /// The size of the segment.
    pub bytes: u32,
    /// The digest of the segment.
    pub digest: Digest,
}

/// The part of the state that a snapshot segment contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SectionName {
    /// The ledger's own state: its position in the chain, its committees and its members.
    Ledger,
    /// The recent transactions that the ledger remembers in order to detect duplicates.
    Memory,
    /// The application's state.
    Application,
}
