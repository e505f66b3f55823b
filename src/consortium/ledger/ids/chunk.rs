//! The chunks in which the records of ids are stored, hashed and forgotten.
//!
//! `src/consortium/FORMATS.md` specifies the bytes.

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_blocks::{NAME_BYTES_MAX, is_name};
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain, Hasher, PublicKey};
use consortium_util::Reader;

use super::records::{CHUNK_RECORDS, Fingerprint, IdFile, IdRecord, RECORD_BYTES, Records};
use super::signers::{IDS_PER_SIGNER, IdSigner, SIGNER_BYTES};
use crate::ledger::Name;

const WRITE_BYTES: usize = 12;
/// The size of the longest chunk without named writes, in which every record has its own account.
const CHUNK_BYTES_MAX: usize = 28 + CHUNK_RECORDS * (8 + RECORD_BYTES);

/// The bit in a chunk's count of named writes that says that signers follow them.
const HAS_SIGNERS: u16 = 1 << 15;

/// The most inherited keys in a chunk.
pub(super) const CHUNK_KEYS: usize = 128;
const _: () = assert!(32 + CHUNK_KEYS * (40 + 2 * NAME_BYTES_MAX) <= CHUNK_BYTES_MAX);

/// The value of [`IdChunk::due`] while a chunk is held back from its grace period.
pub(super) const HELD: Height = Height(u64::MAX);

/// The serial number of the member that pays for an id, or one of the two values below.
pub(super) type Account = u32;
/// The account of the keys without a name.
pub(super) const UNNAMED_ACCOUNT: Account = u32::MAX;
/// The account of the ids that were inherited from a predecessor ledger.
const INHERITED_ACCOUNT: Account = u32::MAX - 1;

/// Returns a bound on the size of each of `chunks`, which stays the same while they fill.
pub(crate) fn chunk_bytes_max(chunks: &[Arc<IdChunk>]) -> usize {
    if chunks.iter().any(|chunk| !chunk.signers.is_empty()) {
        return CHUNK_BYTES_MAX + 2 + CHUNK_RECORDS * (WRITE_BYTES + SIGNER_BYTES);
    }
    if chunks.iter().all(|chunk| chunk.writes.is_empty()) {
        return CHUNK_BYTES_MAX;
    }
    CHUNK_BYTES_MAX + CHUNK_RECORDS * WRITE_BYTES
}

/// Returns the fingerprint of a client's key and sequence number.
pub(super) fn fingerprint((client, sequence): &Name) -> Fingerprint {
    let mut hasher = Hasher::new(Domain::Operation);
    hasher.update(b"name\0").update(client.as_bytes());
    prefix(&hasher.update(&sequence.to_le_bytes()).finish().0)
}

/// Returns the fingerprint of the full name of a member, a partner or a client.
pub(in crate::ledger) fn owner_fingerprint(name: &str) -> Fingerprint {
    let mut hasher = Hasher::new(Domain::Operation);
    hasher.update(b"owner\0").update(name.as_bytes());
    prefix(&hasher.finish().0)
}

fn prefix<const N: usize>(bytes: &[u8]) -> [u8; N] {
    *bytes.first_chunk().expect("the prefix must fit")
}

/// A successful write with an id, as it is remembered under its signer's name from format 6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) struct NamedWrite {
    /// A hash of the operation and the name. A collision only makes a signer confirm its write.
    pub(super) content: [u8; 8],
    /// A hash of the key, which is compared only with the other keys of the same name.
    pub(super) key: [u8; 4],
}

impl NamedWrite {
    pub(super) fn new(name: &str, key: &PublicKey, operation: &Digest) -> Self {
        let mut content = Hasher::new(Domain::Operation);
        content.update(b"write\0").update(operation.as_bytes());
        content.update(name.as_bytes());

        let mut signer = Hasher::new(Domain::Operation);
        signer.update(b"key\0").update(key.as_bytes());

        Self {
            content: prefix(&content.finish().0),
            key: prefix(&signer.finish().0),
        }
    }

    /// Returns the write that stands for every operation of `key`. No operation has this digest.
    pub(super) fn of_any_operation(name: &str, key: &PublicKey) -> Self {
        Self::new(name, key, &Digest::ZERO)
    }
}

/// A key that had a name on a predecessor ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InheritedKey {
    pub(super) key: PublicKey,
    pub(super) member: String,
    /// The client's name, or `None` for the member's own identity key.
    pub(super) client: Option<String>,
}

impl InheritedKey {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self.key.as_bytes());
        for name in [&self.member, self.client.as_deref().unwrap_or_default()] {
            bytes.extend_from_slice(&(name.len() as u32).to_le_bytes());
            bytes.extend_from_slice(name.as_bytes());
        }
    }

    fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let key = PublicKey(Digest(reader.array().ok()?));
        let member = str::from_utf8(reader.prefixed().ok()?).ok()?;
        let client = str::from_utf8(reader.prefixed().ok()?).ok()?;

        let is_valid = is_name(member) && (client.is_empty() || is_name(client));
        is_valid.then(|| Self {
            key,
            member: member.to_owned(),
            client: (!client.is_empty()).then(|| client.to_owned()),
        })
    }
}

/// Up to 1,024 consecutive records of ids, or some of the keys that a successor ledger has
/// inherited with such records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdChunk {
    pub(super) number: u64,
    /// The time of the block that added the last record, or a later one if the chunk was held.
    pub(super) last_us: u64,
    /// The block in which the lifetime of the last record was found to be over, or [`HELD`].
    pub(super) due: Option<Height>,
    /// The number of records for which each account pays.
    pub(super) accounts: BTreeMap<Account, u32>,
    pub(super) records: Records,
    /// There is at most one for each record.
    pub(super) writes: Vec<NamedWrite>,
    /// The keys whose first id under a name is in this chunk. They stay for good.
    pub(super) signers: Vec<IdSigner>,
    /// A chunk has either records or keys.
    pub(super) keys: Vec<InheritedKey>,
}

impl IdChunk {
    pub(super) fn new(number: u64) -> Self {
        Self {
            number,
            last_us: 0,
            due: None,
            accounts: BTreeMap::new(),
            records: Records::InMemory(Vec::new()),
            writes: Vec::new(),
            signers: Vec::new(),
            keys: Vec::new(),
        }
    }

    /// Returns whether its grace period has yet to begin.
    pub(super) fn is_promised(&self) -> bool {
        self.due.is_none_or(|due| due == HELD)
    }

    /// Iterates over the numbers of ids that accounts pay for. An account can appear repeatedly.
    pub(super) fn charges(&self) -> impl Iterator<Item = (Account, u64)> {
        let accounts = self.accounts.iter();
        let for_records = accounts.map(|(account, count)| (*account, u64::from(*count)));
        let signers = self.signers.iter();
        for_records.chain(signers.map(|signer| (signer.account, IDS_PER_SIGNER)))
    }

    /// Returns the chunk as a successor ledger inherits it. Heights and members' numbers have no
    /// meaning there.
    pub(super) fn inherited(&self) -> Self {
        let mut chunk = self.clone();
        if !self.is_promised() {
            chunk.due = Some(Height(1));
            chunk.writes = Vec::new();
        }
        if self.records.is_empty() {
            return chunk;
        }

        for signer in &mut chunk.signers {
            signer.account = INHERITED_ACCOUNT;
        }
        let records = self.records.read();
        let records = records.iter().map(|record| record.without_height());
        Self {
            accounts: [(INHERITED_ACCOUNT, self.records.len() as u32)].into(),
            records: Records::InMemory(records.collect()),
            ..chunk
        }
    }

    /// Moves the records of a full chunk from memory to `file`. A caller that reads many chunks
    /// should do so with each before it reads the next.
    pub fn move_to(&mut self, file: &dyn IdFile) {
        self.records.move_to(file);
    }

    /// Returns the chunk's number. The chunks of a table have consecutive numbers.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns the encoding, which is also what a state digest covers.
    pub fn to_bytes(&self) -> Vec<u8> {
        let size = 28 + 8 * self.accounts.len() + RECORD_BYTES * self.records.len();
        let mut bytes = Vec::with_capacity(size + WRITE_BYTES * self.writes.len());

        for number in [self.number, self.last_us, self.due.unwrap_or_default().0] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }

        let mut writes = self.writes.len() as u16;
        if !self.signers.is_empty() {
            writes |= HAS_SIGNERS;
        }
        bytes.extend_from_slice(&(self.accounts.len() as u16).to_le_bytes());
        bytes.extend_from_slice(&writes.to_le_bytes());
        for (account, count) in &self.accounts {
            bytes.extend_from_slice(&account.to_le_bytes());
            bytes.extend_from_slice(&count.to_le_bytes());
        }

        self.records.write(&mut bytes);
        for write in &self.writes {
            bytes.extend_from_slice(&write.content);
            bytes.extend_from_slice(&write.key);
        }

        if !self.signers.is_empty() {
            bytes.extend_from_slice(&(self.signers.len() as u16).to_le_bytes());
            for signer in &self.signers {
                signer.write(&mut bytes);
            }
        }

        if self.records.is_empty() {
            bytes.extend_from_slice(&(self.keys.len() as u32).to_le_bytes());
            for key in &self.keys {
                key.write(&mut bytes);
            }
        }
        bytes
    }

    /// Decodes one chunk, or returns `None` if `bytes` is not a canonical encoding.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let chunk = Self::read(&mut reader)?;
        reader.is_empty().then_some(chunk)
    }

    /// Like [`IdChunk::from_bytes`], but other bytes may follow.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let mut chunk = Self::new(reader.u64().ok()?);
        chunk.last_us = reader.u64().ok()?;
        chunk.due = Some(Height(reader.u64().ok()?)).filter(|due| due.0 > 0);

        let accounts = u16::from_le_bytes(reader.array().ok()?);
        let writes = u16::from_le_bytes(reader.array().ok()?);
        let has_signers = writes & HAS_SIGNERS != 0;
        let writes = usize::from(writes & !HAS_SIGNERS);

        let mut total = 0;
        for _ in 0..accounts {
            let account = reader.u32().ok()?;
            let count = reader.u32().ok()?;
            let is_sorted = chunk.accounts.keys().next_back() < Some(&account);
            if !is_sorted || !(1..=CHUNK_RECORDS - total).contains(&(count as usize)) {
                return None;
            }

            total += count as usize;
            chunk.accounts.insert(account, count);
        }

        let mut records = Vec::with_capacity(total);
        for _ in 0..total {
            records.push(IdRecord(reader.array().ok()?));
        }
        chunk.records = Records::InMemory(records);

        if writes > total {
            return None;
        }
        chunk.writes.reserve_exact(writes);
        for _ in 0..writes {
            chunk.writes.push(NamedWrite {
                content: reader.array().ok()?,
                key: reader.array().ok()?,
            });
        }

        if has_signers {
            let count = usize::from(u16::from_le_bytes(reader.array().ok()?));
            if !(1..=total).contains(&count) {
                return None;
            }
            for _ in 0..count {
                chunk.signers.push(IdSigner::read(reader)?);
            }
        }

        if total == 0 {
            let count = reader.u32().ok()? as usize;
            if !(1..=CHUNK_KEYS).contains(&count) {
                return None;
            }
            for _ in 0..count {
                chunk.keys.push(InheritedKey::read(reader)?);
            }
        }
        Some(chunk)
    }
}
