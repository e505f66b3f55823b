//! Encodes the state of the ledger and the application as snapshot segments, and decodes the ledger
//! from them.
//!
//! A snapshot has three sections:
//!
//! 1. The ledger's chain state and membership state, split into segments of a fixed length.
//! 2. The executed transactions that the ledger remembers to detect duplicates. Each segment covers
//!    a fixed range of receipt indexes, so an unchanged range gives the same segment in the next
//!    snapshot. From format 4, the table of ids comes first, in fixed ranges of its chunks.
//! 3. The application's state, in segments that the application chooses.
//!
//! The encodings are in `src/consortium/FORMATS.md`.
//!
//! Invariants:
//! - Members that have applied the same blocks produce the same segments. Tested by
//!   `a_snapshot_of_fixed_inputs_is_frozen_and_reads_back`.
//! - The state digest is computed field by field, so it does not depend on the serialisation
//!   library. Enforced by `State`.

use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium_blocks::{LedgerRules, SEGMENT_BYTES_MAX};
use consortium_checkpoint::{Leaf, MANIFEST_LEAVES_MAX, Manifest, ManifestError, Section};
use consortium_committee::{Height, Taken};
use consortium_crypto::{Digest, Domain, Hasher};
use consortium_membership::register::{ROW_KEYS, Register, RowsError};

use crate::contract::Executed;
use crate::ledger::digest::{hash_base, hash_ids, write_entry};
use crate::ledger::{Base, ByPlace, IdChunk, IdFile, Name, Parts, chunk_bytes_max};

/// The version of the segment encoding and the state digest.
const VERSION: u8 = 1;
/// An upper bound on the encoded size of one remembered transaction, including the list's overhead.
const ENTRY_BYTES: usize = 512;
/// The remembered transactions are hashed in chunks of this many bytes, because BLAKE3 is several
/// times faster on long inputs.
const HASHED_AT_ONCE: usize = 128 << 10;

/// The start of a segment of ids. Other segments in their section start with a count, which cannot
/// be this large.
const IDS_HEAD: [u8; 8] = [0xff; 8];

/// The number of length-prefixed fields in the ledger's section of a snapshot. There is one for the
/// chain state ([`Parts`]), and one for each part of the on-chain membership state.
const HEAD_PARTS: usize = 1 + ROW_KEYS.len();

/// The reason why a snapshot could not be split into segments.
#[derive(Debug, thiserror::Error)]
pub enum CutError<E> {
    /// The application returned an empty or oversized piece, or too many pieces.
    #[error("invalid application snapshot: {0}")]
    Manifest(#[from] ManifestError),
    /// The sink failed to store a segment.
    #[error(transparent)]
    Sink(E),
}

/// The complete state that goes into a snapshot.
pub struct Whole<M, P> {
    /// The ledger's chain state and on-chain membership state.
    pub base: Base,
    /// The executed transactions that are remembered to detect duplicates, ordered by their index
    /// in the receipt log.
    pub memory: M,
    /// The application's state, with one piece per segment.
    pub pieces: P,
    /// The digest of the application's state.
    pub application: Digest,
}

/// A segment of a snapshot that is being cut.
#[derive(Clone, Debug)]
pub enum Segment {
    /// The segment's bytes.
    New(Bytes),
    /// The manifest entry of an equal segment that the caller has stored before.
    Stored(Leaf),
}

impl From<Bytes> for Segment {
    fn from(bytes: Bytes) -> Self {
        Self::New(bytes)
    }
}

impl<M, P> Whole<M, P>
where
    M: Iterator<Item = (Name, Executed)>,
    P: Iterator<Item: Into<Segment>>,
{
    /// Splits the state into segments of about `segment_bytes`, and passes the new ones to `sink`.
    /// Returns the manifest and the summary that committee members vote on.
    ///
    /// # Errors
    ///
    /// Returns [`CutError`] if a segment violates the manifest's limits, or if `sink` fails.
    pub fn cut<E>(
        self,
        segment_bytes: usize,
        mut sink: impl FnMut(&Leaf, Bytes) -> Result<(), E>,
    ) -> Result<(Manifest, Taken), CutError<E>> {
        let mut leaves = Vec::new();
        let mut put = |section, segment: Segment| {
            let (leaf, bytes) = match segment {
                Segment::New(bytes) => (Leaf::of(section, &bytes), Some(bytes)),
                Segment::Stored(leaf) => (leaf, None),
            };

            if !(1..=SEGMENT_BYTES_MAX).contains(&(leaf.bytes as usize)) {
                let index = leaves.len() as u32;
                let bytes = leaf.bytes;
                return Err(CutError::Manifest(ManifestError::Size { index, bytes }));
            }
            if leaves.len() >= MANIFEST_LEAVES_MAX as usize {
                let count = leaves.len() as u64 + 1;
                return Err(CutError::Manifest(ManifestError::Count { count }));
            }

            leaves.push(leaf);
            match bytes {
                Some(bytes) => sink(&leaf, bytes).map_err(CutError::Sink),
                None => Ok(()),
            }
        };

        let Base {
            parts,
            register,
            ids,
        } = self.base;
        let encoded = write_head(&parts, &register);
        for start in (0..encoded.len()).step_by(segment_bytes) {
            let end = encoded.len().min(start + segment_bytes);
            put(Section::Ledger, encoded.slice(start..end).into())?;
        }

        // The boundaries of the following segments depend on chunk numbers and receipt indexes, and
        // not on sizes, so that an unchanged range gives the same segment in the next snapshot.
        let span = (segment_bytes / chunk_bytes_max(&ids)).max(1) as u64;
        for chunks in ids.chunk_by(|chunk, next| chunk.number() / span == next.number() / span) {
            let mut segment = IDS_HEAD.to_vec();
            for chunk in chunks {
                segment.extend(chunk.to_bytes());
            }
            put(Section::Memory, Segment::New(segment.into()))?;
        }

        let mut state = State::of(&parts, &register, &ids);
        let run = (segment_bytes / ENTRY_BYTES).max(1) as u64;
        let mut held: Vec<(Name, Executed)> = Vec::new();
        for (name, executed) in self.memory {
            let place = executed.sequence / run;
            let starts_segment = held
                .last()
                .is_some_and(|(_, last)| last.sequence / run != place);
            if starts_segment {
                put(Section::Memory, Segment::New(codec::encode(&held).into()))?;
                held.clear();
            }
            state.entry(&name, &executed);
            held.push((name, executed));
        }
        if !held.is_empty() {
            put(Section::Memory, Segment::New(codec::encode(&held).into()))?;
        }

        for piece in self.pieces {
            put(Section::Application, piece.into())?;
        }

        let manifest = Manifest::new(leaves)?;
        let tip = &parts.tip;
        let taken = Taken {
            height: tip.height,
            header: tip.digest(),
            manifest: manifest.root(),
            state: state.finish(&self.application),
            bytes: manifest.bytes(),
            segments: manifest.segments(),
        };
        Ok((manifest, taken))
    }
}

fn write_head(parts: &Parts, register: &Register) -> Bytes {
    let rows = register.to_rows();
    let mut bytes = vec![VERSION];

    for part in [codec::encode(parts)].iter().chain(&rows) {
        let length = u32::try_from(part.len()).expect("an encoding must be shorter than 4 GiB");
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(part);
    }
    bytes.into()
}

fn read_head(bytes: &[u8]) -> Option<[&[u8]; HEAD_PARTS]> {
    let mut reader = consortium_util::Reader::new(bytes.strip_prefix(&[VERSION])?);
    let mut parts = [&[][..]; HEAD_PARTS];
    for part in &mut parts {
        *part = reader.prefixed().ok()?;
    }
    reader.is_empty().then_some(parts)
}

/// Computes the state digest. It covers the version, the chain state, the membership register, the
/// ids, the remembered transactions in receipt order, their count, and the application's digest.
struct State {
    hasher: Hasher,
    /// The entries that have not been hashed yet.
    entries: Vec<u8>,
    count: u64,
}

impl State {
    fn of(parts: &Parts, register: &Register, ids: &[Arc<IdChunk>]) -> Self {
        let mut hasher = Hasher::new(Domain::State);
        hasher.update(b"snapshot").update(&[VERSION]);
        hash_base(parts, register, &mut hasher);
        hash_ids(ids, &mut hasher);
        Self {
            hasher,
            entries: Vec::new(),
            count: 0,
        }
    }

    fn entry(&mut self, name: &Name, executed: &Executed) {
        self.count += 1;
        write_entry(name, executed, &mut self.entries);
        if self.entries.len() >= HASHED_AT_ONCE {
            self.hasher.update(&self.entries);
            self.entries.clear();
        }
    }

    fn finish(mut self, application: &Digest) -> Digest {
        self.hasher
            .update(&self.entries)
            .update(&self.count.to_le_bytes())
            .update(application.as_bytes());
        self.hasher.finish()
    }
}

/// The error for snapshot segments that do not decode to a valid ledger. A quorum has certified the
/// list of these segments, so the cause is either a bug or more than f faulty committee members.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// A segment cannot be decoded.
    #[error("segment {index}: {what}")]
    Segment {
        /// The index of the segment.
        index: u32,
        /// A description of the problem.
        what: String,
    },
    /// The on-chain membership state cannot be decoded.
    #[error(transparent)]
    Register(#[from] RowsError),
    /// The decoded state does not match the checkpoint.
    #[error("the state digest is {got}, but the checkpoint has {want}")]
    Other {
        /// The digest of the decoded state.
        got: Digest,
        /// The digest in the checkpoint.
        want: Digest,
    },
}

/// The ledger's state, as decoded from a snapshot.
#[derive(Clone, Debug)]
pub struct Content {
    /// The last header and the state derived from the chain.
    pub parts: Parts,
    /// The on-chain membership state: the members, governance proposals and clients.
    pub register: Register,
    /// The executed transactions that are remembered to detect duplicates, ordered by their index
    /// in the receipt log.
    pub memory: ByPlace,
    /// The agreed table of ids.
    pub ids: Vec<Arc<IdChunk>>,
}

/// Decodes a snapshot's segments in order. It skips the application's segments.
#[derive(Debug, Default)]
pub struct Reader {
    head: Vec<u8>,
    ids: Vec<Arc<IdChunk>>,
    id_file: Option<Arc<dyn IdFile>>,
    memory: ByPlace,
    /// The receipt index of the last transaction in `memory`.
    last: Option<u64>,
    index: u32,
}

impl Reader {
    /// Creates a reader that keeps the records of ids in `id_file`, or in memory without one.
    pub fn new(id_file: Option<Arc<dyn IdFile>>) -> Self {
        Self {
            id_file,
            ..Self::default()
        }
    }

    /// Adds the next segment, which the caller must have verified against the manifest.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::Segment`] if the segment is malformed.
    pub fn take(&mut self, section: Section, segment: &[u8]) -> Result<(), ReadError> {
        let index = self.index;
        self.index += 1;

        match section {
            Section::Ledger => self.head.extend_from_slice(segment),
            Section::Application => {}
            Section::Memory if segment.starts_with(&IDS_HEAD) => {
                let mut reader = consortium_util::Reader::new(&segment[IDS_HEAD.len()..]);
                while !reader.is_empty() {
                    let mut chunk =
                        IdChunk::read(&mut reader).ok_or_else(|| ReadError::Segment {
                            index,
                            what: "a chunk of ids is malformed".into(),
                        })?;
                    if let Some(file) = &self.id_file {
                        chunk.move_to(&**file);
                    }
                    self.ids.push(Arc::new(chunk));
                }
            }
            Section::Memory => {
                let run: Vec<(Name, Executed)> = codec::decode(segment, SEGMENT_BYTES_MAX)
                    .map_err(|error| ReadError::Segment {
                        index,
                        what: error.to_string(),
                    })?;

                let first = run.first().map(|(_, executed)| executed.sequence);
                let continues = self.last.is_none() || first > self.last;
                let is_sorted =
                    run.is_sorted_by(|(_, earlier), (_, later)| earlier.sequence < later.sequence);
                if !is_sorted || !continues {
                    let what = "entries out of order".into();
                    return Err(ReadError::Segment { index, what });
                }

                for (name, executed) in &run {
                    self.memory.put(name, executed);
                    self.last = Some(executed.sequence);
                }
            }
        }
        Ok(())
    }

    /// Returns the rules in effect in the snapshot and the first block under them, without decoding
    /// anything that a later format may change.
    pub fn peek_rules(&self) -> Option<(LedgerRules, Height)> {
        let mut reader = consortium_util::Reader::new(self.head.strip_prefix(&[VERSION])?);
        let _parts = reader.prefixed();
        let _core = reader.prefixed();
        let clients = reader.prefixed().ok()?;
        Register::peek_rules(clients)
    }

    /// Returns the decoded state for the ledger with the ID `chain`.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::Segment`] or [`ReadError::Register`] if the ledger's section is
    /// malformed.
    pub fn finish(self, chain: &Digest) -> Result<Content, ReadError> {
        let wrong = |what: String| ReadError::Segment { index: 0, what };

        let head = read_head(&self.head);
        let [parts, rows @ ..] = head.ok_or_else(|| {
            wrong("the snapshot's ledger section is malformed or has an unknown version".into())
        })?;

        let parts = codec::decode(parts, ENCODED_BYTES_MAX);
        Ok(Content {
            parts: parts.map_err(|error| wrong(error.to_string()))?,
            register: Register::from_rows(chain, rows)?,
            memory: self.memory,
            ids: self.ids,
        })
    }
}

impl Content {
    /// Checks that this state and the digest of the application's state (`application`) match the
    /// snapshot description `taken`.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::Other`] if the state digest or the header differs.
    pub fn check(&self, taken: &Taken, application: &Digest) -> Result<(), ReadError> {
        let mut state = State::of(&self.parts, &self.register, &self.ids);
        for (name, executed) in self.memory.iter() {
            state.entry(&name, &executed);
        }

        let got = state.finish(application);
        let want = taken.state;
        if got == want && self.parts.tip.digest() == taken.header {
            Ok(())
        } else {
            Err(ReadError::Other { got, want })
        }
    }
}
