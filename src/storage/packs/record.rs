//! The on-disk format of a pack file.
//!
//! A pack has a 32-byte header (magic string, pack number and checksum), followed by records. A
//! record has a 48-byte header (digest, length, checksum of the segment and checksum of the
//! header), followed by the segment. The header's checksum also covers the pack number and offset,
//! so a record is valid only where it was written.

use consortium_crypto::Digest;

const MAGIC: &[u8; 16] = b"consortium pack1";
pub(super) const HEAD_BYTES: u64 = 32;
pub(super) const RECORD_HEAD_BYTES: usize = 48;
/// The maximum size of a segment.
pub(super) const SEGMENT_BYTES_MAX: u32 = 1 << 20;

pub(super) fn record_bytes(segment: u32) -> u64 {
    RECORD_HEAD_BYTES as u64 + u64::from(segment)
}

pub(super) fn pack_head(number: u64) -> [u8; HEAD_BYTES as usize] {
    let mut head = [0; HEAD_BYTES as usize];
    head[..16].copy_from_slice(MAGIC);
    head[16..24].copy_from_slice(&number.to_le_bytes());
    let crc = crc32c::crc32c(&head[..24]);
    head[24..28].copy_from_slice(&crc.to_le_bytes());
    head
}

pub(super) fn record_head(
    pack: u64,
    offset: u64,
    digest: &Digest,
    segment: &[u8],
) -> [u8; RECORD_HEAD_BYTES] {
    let mut head = [0; RECORD_HEAD_BYTES];
    head[..32].copy_from_slice(digest.as_bytes());
    let length = u32::try_from(segment.len()).unwrap_or(u32::MAX);
    head[32..36].copy_from_slice(&length.to_le_bytes());
    head[36..40].copy_from_slice(&crc32c::crc32c(segment).to_le_bytes());

    let crc = head_crc(pack, offset, &head);
    head[40..44].copy_from_slice(&crc.to_le_bytes());
    head
}

fn head_crc(pack: u64, offset: u64, head: &[u8; RECORD_HEAD_BYTES]) -> u32 {
    let place = crc32c::crc32c(&[pack.to_le_bytes(), offset.to_le_bytes()].concat());
    crc32c::crc32c_append(place, &head[..40])
}

/// Returns the digest and length in a record header, or `None` if it is corrupt or was written for
/// another position.
pub(super) fn parse_head(
    pack: u64,
    offset: u64,
    head: &[u8; RECORD_HEAD_BYTES],
) -> Option<(Digest, u32)> {
    let word = |at: usize| {
        let bytes = head.get(at..at + 4)?.try_into().ok()?;
        Some(u32::from_le_bytes(bytes))
    };

    let is_good = word(40)? == head_crc(pack, offset, head) && word(44)? == 0;
    let digest = Digest(head[..32].try_into().ok()?);
    let length = word(32)?;
    (is_good && length <= SEGMENT_BYTES_MAX).then_some((digest, length))
}
