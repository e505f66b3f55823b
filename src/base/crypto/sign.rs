//! The canonical encoding of signed statements.
//!
//! Statements are written field by field instead of with a serialization library, so that a library
//! upgrade cannot change what a signature means. A statement consists of a 16-byte domain tag, a
//! version byte, the 32-byte chain ID and then its fields. The tag and chain ID prevent a signature
//! from being reused for another purpose or on another ledger.
//!
//! Integers are little-endian. A variable-length field is written either as its digest or with a
//! `u32` length prefix.

use super::Digest;

/// The version byte of every signed statement.
pub const SIGN_VERSION: u8 = 1;

/// The purpose of a signature. Statements with different tags never have the same bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Tag {
    /// A leader's PROPOSE.
    Propose,
    /// A WRITE vote for a proposal that the signer has validated.
    Write,
    /// An ACCEPT vote, backed by a WRITE certificate.
    Accept,
    /// A PERSIST vote for a block that the signer has executed and stored.
    Persist,
    /// A STOP-DATA, which reports a member's locks and decisions in a leader change.
    StopData,
    /// Reserved for STOP (a request for a leader change), which is currently authenticated only by
    /// the connection.
    Stop,
    /// Reserved for SYNC (the message that starts a leader's term), which currently needs no
    /// signature of its own.
    Sync,
    /// A client's group of transactions.
    Group,
    /// A member's response about an executed transaction.
    Reply,
    /// A consensus key's proof of possession.
    Possession,
    /// An identity key's endorsement of a consensus key.
    Certify,
    /// A certificate for a TLS connection between members.
    Transport,
    /// A vote for a checkpoint.
    Checkpoint,
    /// A member's report of its latest block to a bootstrapping member.
    Anchor,
    /// A message of an overlay protocol.
    Overlay,
    /// The genesis document, as it is hashed into the chain ID.
    Genesis,
    /// The random beacon from which the next committee is drawn. The beacon is the current
    /// committee's signature over the block that fixed the list of candidates.
    Beacon,
}

impl Tag {
    /// All tags, in declaration order.
    pub const ALL: [Tag; 17] = [
        Tag::Propose,
        Tag::Write,
        Tag::Accept,
        Tag::Persist,
        Tag::StopData,
        Tag::Stop,
        Tag::Sync,
        Tag::Group,
        Tag::Reply,
        Tag::Possession,
        Tag::Certify,
        Tag::Transport,
        Tag::Checkpoint,
        Tag::Anchor,
        Tag::Overlay,
        Tag::Genesis,
        Tag::Beacon,
    ];

    /// Returns the 16 bytes with which a statement starts. They are part of the ledger format and
    /// must never change.
    pub const fn bytes(self) -> &'static [u8; 16] {
        match self {
            Tag::Propose => b"consort/propose\0",
            Tag::Write => b"consort/write\0\0\0",
            Tag::Accept => b"consort/accept\0\0",
            Tag::Persist => b"consort/persist\0",
            Tag::StopData => b"consort/stopdata",
            Tag::Stop => b"consort/stop\0\0\0\0",
            Tag::Sync => b"consort/sync\0\0\0\0",
            Tag::Group => b"consort/group\0\0\0",
            Tag::Reply => b"consort/reply\0\0\0",
            Tag::Possession => b"consort/possess\0",
            Tag::Certify => b"consort/certify\0",
            Tag::Transport => b"consort/transpor",
            Tag::Checkpoint => b"consort/checkpt\0",
            Tag::Anchor => b"consort/anchor\0\0",
            Tag::Overlay => b"consort/overlay\0",
            Tag::Genesis => b"consort/genesis\0",
            Tag::Beacon => b"consort/beacon\0\0",
        }
    }
}

/// A builder for the bytes of one signed statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignBytes(Vec<u8>);

impl SignBytes {
    /// Starts a statement with `tag` for the ledger `chain`.
    pub fn new(tag: Tag, chain: &Digest) -> Self {
        Self::open(tag.bytes(), chain)
    }

    /// Starts a statement to be signed by the consensus engine named `engine`, on the ledger
    /// `chain`.
    ///
    /// Engine statements have their own domain tag, and their first field is the engine's name.
    /// They therefore cannot be mistaken for statements of the ledger or of another engine.
    pub fn of_engine(engine: &str, chain: &Digest) -> Self {
        Self::open(b"consort/engine\0\0", chain).bytes(engine.as_bytes())
    }

    /// Starts a statement by which a client agrees that the ledger may register a name for its key.
    /// This statement has its own domain tag.
    pub fn of_client(chain: &Digest) -> Self {
        Self::open(b"consort/client\0\0", chain)
    }

    /// Starts a statement by which a member consents to an upgrade of the ledger's rules.
    pub fn of_upgrade(chain: &Digest) -> Self {
        Self::open(b"consort/upgrade\0", chain)
    }

    /// Starts the report of a job, such as `share`, to its own member.
    pub fn of_job(chain: &Digest) -> Self {
        Self::open(b"consort/job\0\0\0\0\0", chain)
    }

    /// Starts a statement about the reading key of the signing key `subject`, or about the readers
    /// of the confidential space with that id. It names no chain, so that a successor ledger can
    /// inherit it.
    pub fn of_readers(subject: &Digest) -> Self {
        Self::open(b"consort/readers\0", subject)
    }

    fn open(tag: &[u8; 16], chain: &Digest) -> Self {
        let mut bytes = Vec::with_capacity(160);
        bytes.extend_from_slice(tag);
        bytes.push(SIGN_VERSION);
        bytes.extend_from_slice(chain.as_bytes());
        Self(bytes)
    }

    /// Wraps arbitrary bytes, for use with published test vectors.
    #[cfg(test)]
    pub(super) fn raw(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }

    /// Appends one byte.
    pub fn u8(mut self, value: u8) -> Self {
        self.0.push(value);
        self
    }

    /// Appends a little-endian `u32`.
    pub fn u32(mut self, value: u32) -> Self {
        self.0.extend_from_slice(&value.to_le_bytes());
        self
    }

    /// Appends a little-endian `u64`.
    pub fn u64(mut self, value: u64) -> Self {
        self.0.extend_from_slice(&value.to_le_bytes());
        self
    }

    /// Appends a 32-byte digest or key.
    pub fn digest(mut self, value: &Digest) -> Self {
        self.0.extend_from_slice(value.as_bytes());
        self
    }

    /// Appends a presence byte and then the digest, or 32 zeros if it is absent.
    pub fn optional(self, value: Option<&Digest>) -> Self {
        self.u8(value.is_some().into())
            .digest(value.unwrap_or(&Digest::ZERO))
    }

    /// Appends a `u32` length and then `value`.
    ///
    /// # Panics
    ///
    /// Panics if `value` is 4 GiB or larger.
    pub fn bytes(self, value: &[u8]) -> Self {
        let length = u32::try_from(value.len()).expect("a length must fit in a u32");
        let mut this = self.u32(length);
        this.0.extend_from_slice(value);
        this
    }

    /// Returns the bytes to sign.
    pub fn as_slice(&self) -> &[u8] {
        &self.0
    }
}
