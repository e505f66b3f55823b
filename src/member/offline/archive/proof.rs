//! Encodes and decodes the proofs of extents (archived ranges of blocks), and the tail, which holds
//! the newest blocks.
//!
//! An extent's last block need not have its own certificate. A proof therefore consists of a later
//! certificate of the same view, and the headers that lead to it. Members may choose different
//! certificates, which is why the proof is a separate object. The tail is a partial extent together
//! with its proof.

use bytes::Bytes;
use consortium_blocks::Header;
use consortium_blocks::codec;
use consortium_committee::{Certificate, Kind};
use consortium_crypto::Digest;

use super::extent::{
    EXTENT_BLOCKS_MAX, Extent, ExtentError, OPENING_BYTES, Opening, TRUNCATED, after_head,
    put_part, read_opening, seal, sealed,
};

/// The first bytes of a proof.
const HEAD: &[u8; 19] = b"consortium proof 1\n";
/// The first bytes of the tail object, which holds the newest blocks.
const TAIL_HEAD: &[u8; 18] = b"consortium tail 1\n";
/// The maximum size of an encoded certificate.
const CERTIFICATE_BYTES_MAX: usize = 32 << 10;
/// The maximum size of an encoded header.
const HEADER_BYTES_MAX: usize = 512;
/// The maximum size of a proof.
pub(crate) const PROOF_BYTES_MAX: u64 =
    (CERTIFICATE_BYTES_MAX + EXTENT_BLOCKS_MAX * (HEADER_BYTES_MAX + 4) + 64) as u64;

/// Proves an extent (range of blocks) with a certificate, and with the headers that lead from the
/// extent's last block to the certified one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proof {
    /// A quorum of PERSIST votes, which confirm that a block is durable. They sign the last of
    /// `headers`, or the extent's last block if `headers` is empty.
    pub(crate) certificate: Certificate,
    /// The headers after the extent's last block, up to the certified one.
    pub(crate) headers: Vec<Header>,
}

impl Proof {
    /// Encodes the proof.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = HEAD.to_vec();
        put_part(&mut out, &codec::encode(&self.certificate));
        for header in &self.headers {
            put_part(&mut out, &codec::encode(header));
        }
        seal(out)
    }

    /// Decodes a proof. The caller must still check [`Proof::covers`] and the signatures.
    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, String> {
        let wrong = |error: codec::DecodeError| error.to_string();
        let (content, is_whole) = sealed(bytes).ok_or(TRUNCATED)?;
        let mut reader = after_head(&content, HEAD)?;
        let certificate = reader.prefixed()?;
        let certificate = codec::decode(certificate, CERTIFICATE_BYTES_MAX).map_err(wrong)?;

        let mut headers = Vec::new();
        while !reader.is_empty() {
            if headers.len() == EXTENT_BLOCKS_MAX {
                return Err("the proof has more block headers than the format allows".into());
            }
            let header = reader.prefixed()?;
            headers.push(codec::decode(header, HEADER_BYTES_MAX).map_err(wrong)?);
        }

        if !is_whole {
            return Err("its contents do not match its checksum".into());
        }
        Ok(Self {
            certificate,
            headers,
        })
    }

    /// Checks that the certificate is for the header `last` or for a later block of the same chain
    /// and view. `digest` is the digest of `last`. The signatures are not verified.
    pub(crate) fn covers(&self, last: &Header, digest: Digest) -> Result<(), String> {
        let mut tip = last;
        let mut named = digest;
        for header in &self.headers {
            let linked = header.follows(tip, &named);
            linked.map_err(|error| error.to_string())?;
            if header.view != last.view {
                return Err(format!(
                    "block {} belongs to a different view",
                    header.height
                ));
            }
            tip = header;
            named = header.digest();
        }

        let ballot = &self.certificate.ballot;
        if ballot.kind != Kind::Persist || ballot.view != last.view {
            let view = last.view;
            return Err(format!("it is not a block certificate of view {view}"));
        }
        if (ballot.height, ballot.digest) != (tip.height, named) {
            return Err(format!(
                "it certifies header {} at height {}, but the archived blocks lead to {named} at \
                 height {}",
                ballot.digest, ballot.height, tip.height
            ));
        }
        Ok(())
    }
}

/// Encodes the tail object from the newest blocks, which do not fill an extent yet, and their
/// proof.
pub(crate) fn encode_tail(extent: &Bytes, proof: &Proof) -> Bytes {
    let mut out = TAIL_HEAD.to_vec();
    out.extend_from_slice(&(extent.len() as u64).to_le_bytes());
    out.extend_from_slice(extent);
    out.extend_from_slice(&proof.encode());
    out.into()
}

/// How many bytes of the tail object must be read to learn its first and last height.
pub(crate) const TAIL_OPENING_BYTES: u64 = TAIL_HEAD.len() as u64 + 8 + OPENING_BYTES;

/// Parses the chain id and the heights from the first bytes of the tail object, without verifying
/// them.
pub(crate) fn tail_opening(bytes: &Bytes) -> Option<Opening> {
    let mut reader = after_head(bytes, TAIL_HEAD).ok()?;
    let _extent_bytes = reader.u64().ok()?;
    read_opening(reader.rest()).ok().map(|(opening, _)| opening)
}

/// Splits the tail object into its encoded extent and its encoded proof.
pub(super) fn split_tail(bytes: &Bytes) -> Result<(Bytes, Bytes), &'static str> {
    let mut reader = after_head(bytes, TAIL_HEAD)?;
    let length = usize::try_from(reader.u64()?).unwrap_or(usize::MAX);
    let extent = bytes.slice_ref(reader.take(length)?);
    Ok((extent, bytes.slice_ref(reader.rest())))
}

/// Decodes the tail object into the newest blocks and their proof.
pub(crate) fn decode_tail(bytes: &Bytes) -> Result<(Extent, Proof), ExtentError> {
    let (extent, proof) = split_tail(bytes)?;

    let extent = Extent::decode(&extent)?;
    let proof = Proof::decode(&proof).map_err(|what| ExtentError {
        height: Some(extent.opening.last),
        what: format!("its certificate: {what}"),
    })?;
    Ok((extent, proof))
}
