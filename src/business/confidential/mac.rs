//! The one function from which every key and check is derived: HMAC-SHA-256 over labelled fields.

use ring::hmac;
use zeroize::Zeroizing;

/// A secret that is erased when it is dropped.
pub(crate) type Secret = Zeroizing<[u8; 32]>;

const DOMAIN: &[u8] = b"consortium confidential 1";
/// Fields are gathered in a buffer of this size, because hashing many short pieces costs more than
/// the hash function itself. It holds all inputs for a typical row of a table.
const GATHERED_BYTES: usize = 512;

/// Passes the domain, the label and the fields to `write`, each after its length (u32).
pub(crate) fn encode(label: &str, fields: &[&[u8]], mut write: impl FnMut(&[u8])) {
    for field in [DOMAIN, label.as_bytes()].iter().chain(fields) {
        let length = u32::try_from(field.len()).expect("a field must be shorter than 4 GiB");
        write(&length.to_le_bytes());
        write(field);
    }
}

/// A secret that is prepared for HMAC, which saves two blocks of SHA-256 for each further use. It
/// cannot be erased, so it should last only for one call.
pub(crate) struct MacKey(hmac::Key);

impl MacKey {
    /// The secret has a fixed length, because HMAC treats some keys of different lengths as equal,
    /// and commitments rely on the absence of such collisions.
    pub(crate) fn new(secret: &[u8; 32]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    /// Returns M(key, label, fields).
    pub(crate) fn mac(&self, label: &str, fields: &[&[u8]]) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.0);
        let mut gathered = [0; GATHERED_BYTES];
        let mut used = 0;
        encode(label, fields, |bytes| {
            if let Some(room) = gathered.get_mut(used..used + bytes.len()) {
                room.copy_from_slice(bytes);
                used += bytes.len();
            } else {
                context.update(&gathered[..used]);
                context.update(bytes);
                used = 0;
            }
        });
        context.update(&gathered[..used]);

        let digest = context.sign().as_ref().try_into();
        digest.expect("SHA-256 must give 32 bytes")
    }
}

/// Returns M(key, label, fields).
pub(crate) fn mac(key: &[u8; 32], label: &str, fields: &[&[u8]]) -> [u8; 32] {
    MacKey::new(key).mac(label, fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gathering_fields_does_not_change_the_result() {
        let (secret, long) = ([7; 32], [9; 2 * GATHERED_BYTES]);
        for length in 0..=long.len() {
            let fields: [&[u8]; 3] = [b"before", &long[..length], b"after"];
            let mut message = Vec::new();
            encode("label", &fields, |bytes| message.extend_from_slice(bytes));
            let expected = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), &message);
            assert_eq!(mac(&secret, "label", &fields), expected.as_ref());
        }
    }
}
