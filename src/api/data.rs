//! The JSON types of the main requests and responses, shared by the server and the Rust client.
//!
//! `src/api/openapi.json` describes the same types for other languages. They follow these
//! conventions:
//!
//! - Field names are in snake_case, and digests and public keys are in lower-case hex.
//! - User data is written as text if it is printable UTF-8, and as hex otherwise. An [`Encoding`]
//!   field says which.
//! - A number that may exceed 2^53 is also written as a string (see `exact_numbers`).

use consortium_blocks::Bounds;
use consortium_blocks::Header;
use consortium_blocks::proof::Proof;
use consortium_blocks::receipts::GroupProof;
use consortium_committee::{Certificate, Height, MemberId, Regency, ViewId};
use consortium_crypto::{Digest, PublicKey, SignBytes, Signature, Tag};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::checkpoints::Retained;
use super::problem::Problem;

/// The stage that a submitted transaction must reach before the member responds.
///
/// Each stage guarantees more than the previous one.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Wait {
    /// A quorum has voted to commit (ACCEPT) the transaction's block and all earlier blocks. Its
    /// position in the order survives even if all members lose power.
    Ordered,
    /// This member has executed the transaction and signs a [`Reply`]. Matching replies from f + 1
    /// members prove the result.
    Executed,
    /// A quorum has signed a header that covers the transaction, so a single member's response can
    /// prove the result to anyone.
    #[default]
    Durable,
}

/// Facts about a member that do not change while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct About {
    /// The chain ID.
    pub chain: Digest,
    /// The size limits from the genesis file, which determine the maximum size of a request body.
    pub bounds: Bounds,
    /// Whether the member accepts operations as JSON and signs them with its own client key, as the
    /// members of `consortium dev` do.
    pub signs_operations: bool,
}

/// How bytes are represented in a JSON string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Encoding {
    /// The string is the bytes themselves.
    #[default]
    Utf8,
    /// The string contains two hex digits for each byte.
    Hex,
}

impl Encoding {
    /// Converts `bytes` to a string, and returns it with the encoding that was used.
    ///
    /// Valid UTF-8 is kept as it is, unless it contains control characters other than line feeds
    /// and tabs. Everything else is written as hex.
    pub fn write(bytes: &[u8]) -> (String, Encoding) {
        let is_unprintable = |letter: char| letter.is_control() && letter != '\n' && letter != '\t';
        match std::str::from_utf8(bytes) {
            Ok(text) if !text.chars().any(is_unprintable) => (text.to_owned(), Encoding::Utf8),
            Ok(_) | Err(_) => (hex::encode(bytes), Encoding::Hex),
        }
    }

    /// Decodes `text`. Returns `None` if the encoding is hex and `text` is not valid hex.
    pub fn read(self, text: &str) -> Option<Vec<u8>> {
        match self {
            Encoding::Utf8 => Some(text.as_bytes().to_vec()),
            Encoding::Hex => hex::decode(text).ok(),
        }
    }
}

/// The result of executing a transaction.
///
/// In JSON it also has a field `code_name` if the member knows a name for the code.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Outcome {
    /// The result code. Zero means success, and the application documents the other codes.
    pub code: u16,
    /// The data that the operation returned.
    pub value: String,
    /// The encoding of `value`.
    pub encoding: Encoding,
}

impl Outcome {
    /// Creates a result, and chooses a suitable encoding for `bytes`.
    pub fn new(code: u16, bytes: &[u8]) -> Self {
        let (value, encoding) = Encoding::write(bytes);
        Self {
            code,
            value,
            encoding,
        }
    }
}

/// An operation in JSON, which the member signs on the caller's behalf.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operation {
    /// An idempotency key of at most 128 bytes. A retry with the same id executes only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The operation in the application's JSON form, for example
    /// `{"put": {"key": "…", "value": "…"}}`.
    pub operation: Json,
}

/// The progress and result of a submitted transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submitted {
    /// The key that signed the transaction.
    pub client: PublicKey,
    /// The number that the client chose to identify the transaction.
    #[serde(flatten, with = "super::exact_numbers::sequence")]
    pub sequence: u64,
    /// The height of the block that contains the transaction.
    pub height: Height,
    /// The transaction's position among those that its block executed, or `None` until it has
    /// executed.
    pub index: Option<u32>,
    /// The digest of the block's header, or `None` until the transaction has executed.
    pub block: Option<Digest>,
    /// The transaction's result, or `None` until it has executed.
    pub result: Option<Outcome>,
    /// The stage that the transaction has reached: ordered, executed or durable.
    pub persistence: Wait,
    /// The certificate of the transaction's block or of a later block, or `None` until the
    /// transaction is durable. In a response to several transactions, this field is always `None`,
    /// and they all share the one certificate in [`Answers::certificate`].
    pub certificate: Option<Certificate>,
    /// The member's signature over the result, or `None` until the transaction has executed.
    pub reply: Option<Reply>,
}

/// A member's signed statement of a transaction's result.
///
/// Matching replies from f + 1 members prove the result, because at least one of those members is
/// not faulty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// The member that signed.
    pub member: MemberId,
    /// The digest of the complete result. The copy of the result in [`Submitted::result`] may be
    /// truncated.
    pub outcome: Digest,
    /// The signature of the member's identity key over [`reply_statement`].
    pub signature: Signature,
}

/// Returns the bytes that a [`Reply`] signs. `transaction` is the client and its sequence number,
/// `position` is the height and the index in that block, and `outcome` is the digest of the result.
pub fn reply_statement(
    chain: &Digest,
    transaction: (&PublicKey, u64),
    position: (Height, u32),
    outcome: &Digest,
) -> SignBytes {
    let (client, sequence) = transaction;
    let (height, index) = position;
    SignBytes::new(Tag::Reply, chain)
        .digest(&client.0)
        .u64(sequence)
        .u64(height.0)
        .u32(index)
        .digest(outcome)
}

/// A submitted transaction that was rejected and did not execute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    /// The key that signed the transaction.
    pub client: PublicKey,
    /// The number that the client chose to identify the transaction.
    #[serde(flatten, with = "super::exact_numbers::sequence")]
    pub sequence: u64,
    /// The reason for the rejection.
    pub error: Problem,
}

/// The response for one of the transactions that were submitted together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Settled {
    /// The transaction reached the requested stage.
    Done(Box<Submitted>),
    /// The transaction was rejected. The error says whether a retry can succeed.
    Refused(Refused),
}

/// The response to a transaction group, which is a list of transactions under one client signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answers {
    /// A block certificate that covers all executed transactions in this response, once they are
    /// durable.
    pub certificate: Option<Certificate>,
    /// One entry for each submitted transaction, in order.
    pub transactions: Vec<Settled>,
    /// A Merkle proof that links the results to the certificate, if the member can provide one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<GroupProof>,
}

/// The current state of a running member, from `GET /v1/status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The member's identity.
    #[serde(flatten)]
    pub member: MemberName,
    /// The newest block of its chain.
    #[serde(flatten)]
    pub tip: Tip,
    /// Its role in consensus, and the current leader.
    #[serde(flatten)]
    pub order: Order,
    /// The state of the current view (epoch) and the progress towards the next one.
    pub views: ViewStatus,
    /// The height of the latest checkpoint block.
    pub last_checkpoint: Height,
    /// How much of the ledger it retains.
    #[serde(flatten)]
    pub retained: Retained,
    /// The number of protocol violations by other members that this member has seen since it
    /// started.
    pub faults_seen: u64,
    /// The reason why the member is not taking part in consensus, or `None` if it takes part.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The version of the program that the member runs.
    pub version: String,
}

/// How a member's wall clock compares with the clocks of the members that it is connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clocks {
    /// How far this member's clock is ahead of the median of the others, in milliseconds. The value
    /// is negative if the clock is behind.
    pub ahead_ms: i64,
    /// The difference between the earliest and the latest of all clocks, in milliseconds.
    pub apart_ms: u64,
    /// The number of other members in the comparison.
    pub members: u32,
}

/// Identifies a member and its ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberName {
    /// The member's ID.
    pub id: MemberId,
    /// The member's display name.
    pub name: String,
    /// The chain ID of the ledger that the member serves.
    pub chain: Digest,
}

/// The newest block that a member has applied, and the state after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tip {
    /// The height of the newest applied block.
    pub height: Height,
    /// The height of the newest block that the full membership has finalized. The committee decides
    /// a block first, and the full membership finalizes it afterwards.
    pub group_height: Height,
    /// The digest of the header at `height`.
    pub digest: Digest,
    /// The digest of the application's state at `height`.
    pub state_digest: Digest,
    /// The number of transactions executed since genesis. The next event gets this sequence number.
    pub sequence: u64,
}

/// A member's role in consensus.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// Whether the member leads, follows or observes.
    pub role: Role,
    /// The state of the member's consensus state machine, for example `follower` or
    /// `synchronising`.
    pub state: String,
    /// The current view (epoch).
    pub view: ViewId,
    /// The number of the current leader term.
    pub regency: Regency,
    /// The leader of the current term.
    pub leader: Option<MemberId>,
    /// The number of signatures that a decision needs.
    pub quorum: u64,
    /// The number of faulty members that the view tolerates (f).
    pub faults_tolerated: u64,
}

/// The state of the current view (epoch) and the progress towards the next one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewStatus {
    /// The state of the view state machine: `forming`, `serving`, `assembling`, `ready`, `ending`
    /// or `over`.
    pub state: String,
    /// The number of blocks until the scheduled view change, or `None` if none is scheduled.
    pub rotation_in: Option<u64>,
    /// Whether a new view (epoch) should start now, either on schedule or because the membership
    /// changed.
    pub due: bool,
    /// The number of new consensus keys that this member has received for the next view.
    pub keys: u32,
    /// The number of new consensus keys that were requested from the next committee.
    pub keys_named: u32,
    /// Whether this member is on the committee.
    pub seated: bool,
    /// Whether this member has the consensus key that it needs to vote on the current committee.
    pub has_key: bool,
    /// The number of committee members that have a consensus key and are reachable, including this
    /// member.
    pub reachable: u32,
    /// The members of the committee, ordered by their index in it.
    pub committee: Vec<SeatEntry>,
    /// Whether the view can order blocks, as far as this member knows.
    pub condition: Condition,
    /// The reason why the view is stalled or dead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A member of the current committee.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeatEntry {
    /// The member's ID.
    pub id: MemberId,
    /// The member's display name.
    pub name: String,
    /// Whether the member's consensus key is known to be lost.
    pub lost: bool,
}

/// Whether the current committee can order blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// No problem is known.
    #[default]
    Live,
    /// Too few committee members have been reachable for some time. Ordering resumes if they
    /// return.
    Stalled,
    /// The committee can never order blocks again, because fewer than a quorum of its consensus
    /// keys remain, or there is evidence against more than f of its members.
    Dead,
}

/// A member's role in ordering blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Proposes blocks and votes on them.
    Leader,
    /// Votes on the leader's proposals.
    Follower,
    /// Follows the chain without being on the committee.
    Observer,
}

/// Selects one page of a list, such as the transactions of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Page {
    /// The position of the first item, starting at 0.
    pub first: u32,
    /// The maximum number of items. For a block, this is at most [`PAGE_TRANSACTIONS_MAX`].
    pub limit: u32,
}

/// The maximum number of transactions in one page of a block.
pub const PAGE_TRANSACTIONS_MAX: u32 = 1_000;

/// The kind of body that a block has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlockKind {
    /// The first block, at height 0.
    Genesis,
    /// Fixes the list of members from which the next committee is drawn.
    Freeze,
    /// Announces the next committee, whose members then send new consensus keys.
    Assemble,
    /// Ends the current view and starts the next one.
    Reconfiguration,
    /// Certifies a snapshot.
    Checkpoint,
    /// Contains transactions.
    Transactions,
}

/// A block with one page of its transactions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The header. In JSON, its fields appear directly in the block.
    #[serde(flatten)]
    pub header: Header,
    /// The time of the block in ISO 8601 format (UTC).
    pub time: String,
    /// The kind of the block's body.
    pub kind: BlockKind,
    /// The digest of the header.
    pub digest: Digest,
    /// The signers of the certificate that covers the block. Empty until the block is certified.
    pub signers: Vec<MemberId>,
    /// The total number of transactions in the block.
    pub transactions_count: u32,
    /// The requested page of transactions.
    pub transactions: Vec<BlockTransaction>,
}

/// A transaction in a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockTransaction {
    /// The key that signed the transaction.
    pub client: PublicKey,
    /// The number that the client chose to identify the transaction.
    #[serde(flatten, with = "super::exact_numbers::sequence")]
    pub sequence: u64,
    /// The digest of the operation.
    pub digest: Digest,
    /// The operation in the application's JSON form.
    pub operation: Json,
    /// The result, or `None` if the transaction did not execute in this block, for example because
    /// it is a duplicate.
    pub result: Option<Outcome>,
    /// The name of the signer, as in [`Event::signer`](crate::Event::signer).
    pub signer: Option<String>,
}

/// The response to `GET /v1/transactions/{client}/{sequence}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The same fields as in the response to a submission.
    #[serde(flatten)]
    pub submitted: Submitted,
    /// The offline proof, if it was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
}

/// The value of a key in the application's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Value {
    /// The key that was read.
    pub key: String,
    /// The value, or `None` if the key does not exist.
    pub value: Option<String>,
    /// The encoding of `value`.
    pub encoding: Encoding,
    /// The height of the state that was read.
    pub height: Height,
    /// The root of the state's Merkle tree at that height. It is `None` unless the read is
    /// certified.
    pub state_root: Option<Digest>,
    /// Whether the response includes a proof of the value.
    pub certified: bool,
    /// The offline proof of the value or of its absence, if it was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
}

/// A forgettable value with its salt, from which a client can recompute the digest on the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgettableValue {
    /// The salt, 32 bytes in hex.
    pub salt: String,
    /// The value that was uploaded.
    pub value: String,
    /// The encoding of `value`.
    pub encoding: Encoding,
}

/// One of the checks behind `GET /readyz`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadyCheck {
    /// The name of the check.
    pub name: String,
    /// Whether the check passed.
    pub ok: bool,
    /// A human-readable explanation of the result.
    pub detail: String,
}
