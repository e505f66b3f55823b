//! Encrypts and decrypts datagrams, and detects replays.
//!
//! A datagram consists of a token (8 bytes), a counter (u64, little-endian), the encrypted payload
//! and a tag (16 bytes). The cipher is ChaCha20-Poly1305 (RFC 8439). Its key is derived with
//! HMAC-SHA-256 from two inputs: a key from the members' shared keyring, and a secret that is
//! exported from the TLS connection (RFC 8446, section 7.5). Replays are detected with a sliding
//! window, as in RFC 4303, section 3.4.3.
//!
//! Invariants:
//! - Only the dialer of a connection encrypts with that connection's secret. Knowing the keyring is
//!   therefore not enough to impersonate a member. Tested by `the_keyring_gives_no_authority`.
//! - No nonce is used twice with the same cipher key, however long a keyring key stays in use.
//!   Enforced by `Path`, which owns the secret and its only counter.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use rustls::ConnectionCommon;
use zeroize::Zeroizing;

use super::keyring::Key;

/// The maximum payload size. With the header and tag, it fits into an Ethernet frame even through a
/// tunnel.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 1_320;
/// The size of the token and the counter.
const HEAD_BYTES: usize = 16;
/// The size of the header and the tag.
pub(super) const OVERHEAD_BYTES: usize = HEAD_BYTES + 16;

/// The label with which both ends export the secret from their TLS session.
const EXPORTER_LABEL: &[u8] = b"EXPORTER-consortium-datagrams-1";

/// A random-looking id that tells the receiver which TLS connection a datagram belongs to.
pub(super) type Token = [u8; 8];

/// The datagram secret that both ends of one connection share.
pub(super) struct Secret {
    pub(super) token: Token,
    mixer: hmac::Key,
}

impl Secret {
    /// Derives the secret from a connection that has completed its handshake.
    pub(super) fn of<Side>(connection: &ConnectionCommon<Side>) -> Option<Self> {
        let mut bytes = Zeroizing::new([0; 40]);
        let exported = connection.export_keying_material(&mut bytes[..], EXPORTER_LABEL, None);
        exported.ok()?;
        Some(Self::new(&bytes))
    }

    pub(super) fn new(bytes: &[u8; 40]) -> Self {
        Self {
            token: bytes.as_chunks().0[0],
            mixer: hmac::Key::new(hmac::HMAC_SHA256, &bytes[8..]),
        }
    }

    /// Encrypts `payload` into a datagram. `counter` must never have been used with this secret.
    pub(super) fn seal(&self, key: &Key, counter: u64, payload: &[u8]) -> Vec<u8> {
        let mut datagram = Vec::with_capacity(OVERHEAD_BYTES + payload.len());
        for part in [&self.token, &counter.to_le_bytes(), payload] {
            datagram.extend_from_slice(part);
        }

        let (head, body) = datagram.split_at_mut(HEAD_BYTES);
        let cipher = self.cipher(key);
        let tag = cipher.seal_in_place_separate_tag(nonce(counter), Aad::from(&*head), body);
        let tag = tag.expect("a datagram must be within the cipher's length limit");
        datagram.extend_from_slice(tag.as_ref());
        datagram
    }

    /// Decrypts `datagram`. Returns `None` unless it was encrypted with this secret and `key`.
    pub(super) fn open(&self, key: &Key, datagram: &[u8]) -> Option<Vec<u8>> {
        let (_, counter) = head(datagram)?;
        let (head, body) = datagram.split_at(HEAD_BYTES);

        let cipher = self.cipher(key);
        let mut body = body.to_vec();
        let opened = cipher.open_in_place(nonce(counter), Aad::from(head), &mut body);
        let length = opened.ok()?.len();
        body.truncate(length);
        Some(body)
    }

    fn cipher(&self, key: &Key) -> LessSafeKey {
        let mixed = hmac::sign(&self.mixer, key.0.as_slice());
        let key = UnboundKey::new(&CHACHA20_POLY1305, mixed.as_ref());
        LessSafeKey::new(key.expect("a SHA-256 output must be a valid 32-byte cipher key"))
    }
}

/// Returns the unauthenticated token and counter, or `None` if the datagram's length is invalid.
pub(super) fn head(datagram: &[u8]) -> Option<(Token, u64)> {
    let payload_bytes = datagram.len().checked_sub(OVERHEAD_BYTES)?;
    let (token, rest) = datagram.split_first_chunk()?;
    let counter = u64::from_le_bytes(*rest.first_chunk()?);
    (payload_bytes <= PAYLOAD_BYTES_MAX).then_some((*token, counter))
}

fn nonce(counter: u64) -> Nonce {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&counter.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

/// The replay window, which records which of the latest 128 counters were seen. Older counters are
/// treated as seen.
#[derive(Debug, Default)]
pub(super) struct Window {
    newest: u64,
    /// Bit i is set if counter `newest - i` was seen.
    seen: u128,
}

impl Window {
    pub(super) fn is_fresh(&self, counter: u64) -> bool {
        match self.newest.checked_sub(counter) {
            None => true,
            Some(age) => age < u128::BITS.into() && self.seen >> age & 1 == 0,
        }
    }

    /// Records `counter` as seen. Call this only after the datagram has been authenticated.
    pub(super) fn mark(&mut self, counter: u64) {
        assert!(
            self.is_fresh(counter),
            "a datagram counter must be recorded only once"
        );

        let ahead = u32::try_from(counter.saturating_sub(self.newest)).unwrap_or(u32::MAX);
        self.newest = self.newest.max(counter);
        self.seen = self.seen.checked_shl(ahead).unwrap_or(0) | 1 << (self.newest - counter);
    }
}
