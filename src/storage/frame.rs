//! The on-disk format of a log file, and how a torn write is distinguished from corruption.
//!
//! A file consists of a 64-byte header, frames aligned to 8 bytes, and zeros. A frame has a 16-byte
//! header, the payload and zero padding. The header contains the payload length, the durable mark,
//! the record kind, a 24-bit checksum of the header and a CRC32C of header and payload. Both
//! checksums also cover the store ID, file number and offset, so a stale or misplaced frame is not
//! mistaken for a record.
//!
//! After a crash, an unreadable frame is either a write that was never synced, which can be
//! discarded, or damage to acknowledged data, which must be reported. The *durable mark* tells them
//! apart. It is the offset up to which the file had been synced when the frame was written, so
//! unreadable bytes below a later frame's mark are damage. To protect the last records too, each
//! sync is followed by an empty *mark frame*. That frame is not synced, and the next record
//! overwrites it.

use crc32c::crc32c_append;

use super::store::StoreId;

/// The size of a log file's header.
pub(super) const FILE_HEADER_BYTES: u32 = 64;
/// The size of a frame's header.
pub(super) const FRAME_HEADER_BYTES: u32 = 16;
/// The format version that this code writes. Files with a higher version are rejected.
pub(super) const FORMAT_VERSION: u32 = 1;

const ALIGN: u32 = 8;
const MAGIC: [u8; 8] = *b"CNSRTLOG";
/// The bit in the length field that identifies a mark frame (an empty frame that records how far
/// the file has been synced).
const MARK_BIT: u32 = 1 << 31;

/// The header of a log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileHeader {
    /// The format version.
    pub(super) version: u32,
    /// The preallocated size of the file in bytes.
    pub(super) capacity: u32,
    /// The data directory to which the file belongs.
    pub(super) store: StoreId,
    /// The number of the file.
    pub(super) file: u64,
    /// The offset at which the records of the previous file end, or 0 for the first file.
    pub(super) previous_end: u32,
}

impl FileHeader {
    /// Encodes the header, including its checksum.
    pub(super) fn encode(&self) -> [u8; FILE_HEADER_BYTES as usize] {
        let mut bytes = [0; FILE_HEADER_BYTES as usize];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&self.version.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.capacity.to_le_bytes());
        bytes[16..32].copy_from_slice(&self.store.0);
        bytes[32..40].copy_from_slice(&self.file.to_le_bytes());
        bytes[40..44].copy_from_slice(&self.previous_end.to_le_bytes());

        let crc = crc32c::crc32c(&bytes[..60]);
        bytes[60..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes a header, or returns `None` if the magic number or checksum is wrong.
    pub(super) fn decode(bytes: &[u8; FILE_HEADER_BYTES as usize]) -> Option<Self> {
        let crc = u32_at(bytes, 60);
        if bytes[..8] != MAGIC || crc32c::crc32c(&bytes[..60]) != crc {
            return None;
        }

        let mut store = [0; 16];
        store.copy_from_slice(&bytes[16..32]);
        Some(Self {
            version: u32_at(bytes, 8),
            capacity: u32_at(bytes, 12),
            store: StoreId(store),
            file: u64::from(u32_at(bytes, 32)) | u64::from(u32_at(bytes, 36)) << 32,
            previous_end: u32_at(bytes, 40),
        })
    }
}

/// A checksum seed that ties a frame to its store and file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Salt(u32);

impl Salt {
    /// Derives the salt for file number `file` of `store`.
    pub(super) fn new(store: StoreId, file: u64) -> Self {
        Self(crc32c_append(crc32c::crc32c(&store.0), &file.to_le_bytes()))
    }
}

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    /// The size of the payload in bytes.
    pub(super) length: u32,
    /// The durable mark: the offset up to which the file was synced when this frame was written.
    pub(super) durable: u32,
    /// The record type, which the caller defines.
    pub(super) kind: u8,
    /// Whether this is a mark frame, which contains no record and only states how far the file has
    /// been synced.
    pub(super) is_mark: bool,
    crc: u32,
}

impl FrameHeader {
    fn fields(&self) -> [u8; 9] {
        let mut fields = [0; 9];
        let length = self.length | if self.is_mark { MARK_BIT } else { 0 };
        fields[..4].copy_from_slice(&length.to_le_bytes());
        fields[4..8].copy_from_slice(&self.durable.to_le_bytes());
        fields[8] = self.kind;
        fields
    }

    fn encode(&self, salt: Salt, offset: u32) -> [u8; FRAME_HEADER_BYTES as usize] {
        let mut bytes = [0; FRAME_HEADER_BYTES as usize];
        let fields = self.fields();
        bytes[..9].copy_from_slice(&fields);
        bytes[9..12].copy_from_slice(&check(salt, offset, &fields).to_le_bytes()[..3]);
        bytes[12..].copy_from_slice(&self.crc.to_le_bytes());
        bytes
    }

    /// Decodes the frame header at `offset`, or returns `None` if it is corrupt or was written for
    /// another position.
    pub(super) fn decode(salt: Salt, offset: u32, bytes: &[u8]) -> Option<Self> {
        let length = u32_at(bytes, 0);
        let header = Self {
            length: length & !MARK_BIT,
            durable: u32_at(bytes, 4),
            kind: bytes[8],
            is_mark: length & MARK_BIT != 0,
            crc: u32_at(bytes, 12),
        };

        let expected = check(salt, offset, &header.fields()).to_le_bytes();
        let is_well_formed = !header.is_mark || (header.length == 0 && header.durable == offset);
        let is_valid = bytes[9..12] == expected[..3] && is_well_formed && header.durable <= offset;
        is_valid.then_some(header)
    }

    /// Returns whether `payload` matches the checksum in this header.
    pub(super) fn covers(&self, salt: Salt, offset: u32, payload: &[u8]) -> bool {
        self.crc == checksum(salt, offset, &self.fields(), payload)
    }

    /// Returns the size of the frame, including header and padding.
    pub(super) fn frame_bytes(&self) -> u64 {
        frame_bytes(self.length as usize)
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

/// Computes the 24-bit header checksum. It detects a corrupt length before the payload is read,
/// which makes searching for frames fast.
fn check(salt: Salt, offset: u32, fields: &[u8; 9]) -> u32 {
    let mut bytes = [0; 13];
    bytes[..4].copy_from_slice(&offset.to_le_bytes());
    bytes[4..].copy_from_slice(fields);
    crc32c_append(salt.0, &bytes) & 0x00ff_ffff
}

fn checksum(salt: Salt, offset: u32, fields: &[u8; 9], payload: &[u8]) -> u32 {
    let start = crc32c_append(!salt.0, &offset.to_le_bytes());
    crc32c_append(crc32c_append(start, fields), payload)
}

/// Returns the size of a frame with `length` payload bytes, including header and padding.
pub(super) fn frame_bytes(length: usize) -> u64 {
    (length as u64 + u64::from(FRAME_HEADER_BYTES)).next_multiple_of(u64::from(ALIGN))
}

/// Appends to `out` the frame for a record that will be written at `offset`.
pub(super) fn encode(
    salt: Salt,
    offset: u32,
    durable: u32,
    kind: u8,
    payload: &[u8],
    out: &mut Vec<u8>,
) {
    let length = u32::try_from(payload.len()).expect("a record's length must fit in a u32");
    assert!(length < MARK_BIT, "a record must be shorter than 2 GiB");
    assert!(
        durable <= offset,
        "a frame must not be written below the synced offset"
    );

    let mut header = FrameHeader {
        length,
        durable,
        kind,
        is_mark: false,
        crc: 0,
    };
    header.crc = checksum(salt, offset, &header.fields(), payload);

    let start = out.len() as u64;
    out.extend_from_slice(&header.encode(salt, offset));
    out.extend_from_slice(payload);
    out.resize((start + header.frame_bytes()) as usize, 0);
}

/// Encodes a mark frame, which records that everything below `offset` is durable.
pub(super) fn encode_mark(salt: Salt, offset: u32) -> [u8; FRAME_HEADER_BYTES as usize] {
    let mut header = FrameHeader {
        length: 0,
        durable: offset,
        kind: 0,
        is_mark: true,
        crc: 0,
    };
    header.crc = checksum(salt, offset, &header.fields(), &[]);
    header.encode(salt, offset)
}

/// Why a place in a log file cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameDamage {
    /// There are bytes after the last record.
    TrailingBytes,
    /// The header of a record is invalid.
    Header,
    /// A record is longer than its file.
    Length,
    /// A record does not match its checksum.
    Checksum,
    /// The padding after a record is not zero.
    Padding,
}

impl FrameDamage {
    /// Returns the description for error messages.
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::TrailingBytes => "bytes after the end",
            Self::Header => "invalid record header",
            Self::Length => "found a record longer than its file",
            Self::Checksum => "found a record that does not match its checksum",
            Self::Padding => "found padding that is not zero",
        }
    }
}

/// The result of parsing one offset of a file.
enum Item<'a> {
    Record(FrameHeader, &'a [u8]),
    Mark,
    Nothing,
    Unreadable(FrameDamage),
}

fn item<'a>(salt: Salt, data: &'a [u8], offset: u32) -> Item<'a> {
    let rest = &data[offset as usize..];
    if rest.len() < FRAME_HEADER_BYTES as usize {
        return if is_zero(rest) {
            Item::Nothing
        } else {
            Item::Unreadable(FrameDamage::TrailingBytes)
        };
    }

    let (head, body) = rest.split_at(FRAME_HEADER_BYTES as usize);
    if is_zero(head) {
        return Item::Nothing;
    }
    let Some(header) = FrameHeader::decode(salt, offset, head) else {
        return Item::Unreadable(FrameDamage::Header);
    };

    let padded = (header.frame_bytes() - u64::from(FRAME_HEADER_BYTES)) as usize;
    if padded > body.len() {
        return Item::Unreadable(FrameDamage::Length);
    }
    let (payload, padding) = body[..padded].split_at(header.length as usize);
    if !header.covers(salt, offset, payload) {
        return Item::Unreadable(FrameDamage::Checksum);
    }
    if !is_zero(padding) {
        return Item::Unreadable(FrameDamage::Padding);
    }

    if header.is_mark {
        Item::Mark
    } else {
        Item::Record(header, payload)
    }
}

/// An unreadable part of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Flaw {
    /// The offset at which it starts.
    pub(super) offset: u32,
    /// A description of the problem.
    pub(super) what: FrameDamage,
    /// Whether a later frame proves that these bytes had been synced, which makes them damage
    /// rather than a torn write.
    pub(super) was_durable: bool,
    /// The offset of the next readable record in the file.
    pub(super) resume: Option<u32>,
}

/// The result of scanning one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Scan {
    /// The end of the last record before any unreadable bytes.
    pub(super) end: u32,
    /// The highest offset that any frame states to have been synced.
    pub(super) proven: u32,
    /// Whether the last record is followed by a mark frame, the empty frame that is written after
    /// each sync. If it is, no synced record can be missing from the end of the file.
    pub(super) is_marked: bool,
    /// The first unreadable part.
    pub(super) flaw: Option<Flaw>,
}

/// Scans the file contents `data` from `start`, passes the offset, kind and payload of each record
/// to `visit`, and classifies whatever follows the last record.
pub(super) fn scan(
    salt: Salt,
    data: &[u8],
    start: u32,
    visit: &mut dyn FnMut(u32, u8, &[u8]),
) -> Scan {
    let mut scan = Scan {
        end: start,
        proven: FILE_HEADER_BYTES,
        is_marked: false,
        flaw: None,
    };

    let (rest, what) = loop {
        match item(salt, data, scan.end) {
            Item::Record(header, payload) => {
                visit(scan.end, header.kind, payload);
                scan.proven = scan.proven.max(header.durable);
                scan.end += header.frame_bytes() as u32;
            }
            Item::Mark => {
                scan.proven = scan.end;
                scan.is_marked = true;
                break (scan.end + FRAME_HEADER_BYTES, FrameDamage::TrailingBytes);
            }
            Item::Nothing => break (scan.end, FrameDamage::TrailingBytes),
            Item::Unreadable(what) => break (scan.end, what),
        }
    };

    if let Some(at) = first_non_zero(&data[rest as usize..]) {
        let unreadable = what != FrameDamage::TrailingBytes;
        let offset = if unreadable {
            scan.end
        } else {
            rest + at as u32
        };
        let (was_durable, resume) = search(salt, data, scan.end);
        scan.flaw = Some(Flaw {
            offset,
            what,
            was_durable,
            resume,
        });
    }

    scan
}

/// Searches for valid frames after the offset `from`. Returns whether any of them shows that the
/// file had been synced beyond `from`, and the offset of the first record found.
fn search(salt: Salt, data: &[u8], from: u32) -> (bool, Option<u32>) {
    let mut was_durable = false;
    let mut resume = None;
    let mut offset = from + ALIGN;

    while offset + FRAME_HEADER_BYTES <= data.len() as u32 && !was_durable {
        offset = match item(salt, data, offset) {
            Item::Record(header, _) => {
                resume = resume.or(Some(offset));
                was_durable = header.durable > from;
                offset + header.frame_bytes() as u32
            }
            Item::Mark => {
                was_durable = true;
                offset + FRAME_HEADER_BYTES
            }
            Item::Nothing | Item::Unreadable(_) => offset + ALIGN,
        };
    }

    (was_durable, resume)
}

/// Returns the index of the first byte that is not zero.
pub(super) fn first_non_zero(bytes: &[u8]) -> Option<usize> {
    // The unused part of a file has megabytes of zeros, which this check passes much faster.
    if is_zero(bytes) {
        return None;
    }
    bytes.iter().position(|byte| *byte != 0)
}

/// Returns the index of the last byte that is not zero.
pub(super) fn last_non_zero(bytes: &[u8]) -> Option<usize> {
    // Comparing a page at a time is much faster than looking at each byte.
    const PAGE_BYTES: usize = 4096;
    let mut pages = bytes.chunks(PAGE_BYTES).enumerate();
    let (number, page) = pages.rfind(|(_, page)| !is_zero(page))?;
    let offset = page.iter().rposition(|byte| *byte != 0)?;
    Some(number * PAGE_BYTES + offset)
}

/// Returns whether all bytes are zero.
pub(super) fn is_zero(bytes: &[u8]) -> bool {
    let (chunks, rest) = bytes.as_chunks::<64>();
    chunks.iter().all(|chunk| *chunk == [0; 64]) && rest.iter().all(|byte| *byte == 0)
}
