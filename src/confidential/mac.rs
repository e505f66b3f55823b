//! The one function from which every key and check is derived: HMAC-SHA-256 over labelled fields.

use ring::hmac;
use zeroize::Zeroizing;

/// A secret that is erased when it is dropped.
pub(crate) type Secret = Zeroizing<[u8; 32]>;

const DOMAIN: &[u8] = b"consortium confidential 1";

/// Passes the domain, the label and the fields to `write`, each after its length (u32).
pub(crate) fn encode(label: &str, fields: &[&[u8]], mut write: impl FnMut(&[u8])) {
    for field in [DOMAIN, label.as_bytes()].iter().chain(fields) {
        let length = u32::try_from(field.len()).expect("a field must be shorter than 4 GiB");
        write(&length.to_le_bytes());
        write(field);
    }
}

/// Returns M(key, label, fields). The key has a fixed length, because HMAC treats some keys of
/// different lengths as equal, and commitments rely on the absence of such collisions.
pub(crate) fn mac(key: &[u8; 32], label: &str, fields: &[&[u8]]) -> [u8; 32] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    encode(label, fields, |bytes| context.update(bytes));
    context
        .sign()
        .as_ref()
        .try_into()
        .expect("SHA-256 must give 32 bytes")
}
