//! Encrypts a file that only the holder of one signing key reads again, such as a cache of sums.
//!
//! The file begins with a random salt, from which its key is derived. Each key therefore encrypts
//! one content, and the nonce of AES-GCM can be constant.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, UnboundKey};

use crate::envelope::zero_nonce;
use crate::mac::{Secret, mac};

/// Encrypts `content` for the holder of `seed`. The `salt` must be random, and used only once.
pub fn seal_own_file(seed: &[u8; 32], salt: &[u8; 32], mut content: Vec<u8>) -> Vec<u8> {
    let cipher = cipher(seed, salt);
    let sealed = cipher.seal_in_place_append_tag(zero_nonce(), Aad::empty(), &mut content);
    sealed.expect("AES-GCM must accept up to 64 GiB");
    [&salt[..], &content].concat()
}

/// Decrypts a file from [`seal_own_file`]. Returns `None` if it is damaged or for another key.
pub fn open_own_file(seed: &[u8; 32], file: &[u8]) -> Option<Vec<u8>> {
    let (salt, ciphertext) = file.split_first_chunk()?;
    let mut buffer = ciphertext.to_vec();
    let content = cipher(seed, salt).open_in_place(zero_nonce(), Aad::empty(), &mut buffer);
    Some(content.ok()?.to_vec())
}

fn cipher(seed: &[u8; 32], salt: &[u8; 32]) -> LessSafeKey {
    let secret = Secret::new(mac(seed, "own file", &[salt]));
    let key = UnboundKey::new(&AES_256_GCM, &*secret);
    LessSafeKey::new(key.expect("an AES-256 key must have 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_opens_only_unchanged_and_for_its_own_key() {
        let mut file = seal_own_file(&[1; 32], &[2; 32], b"a sum".to_vec());
        assert!(!file.windows(5).any(|bytes| bytes == b"a sum"));
        assert_eq!(open_own_file(&[1; 32], &file), Some(b"a sum".to_vec()));
        assert_eq!(open_own_file(&[3; 32], &file), None);

        file[32] ^= 1;
        assert_eq!(open_own_file(&[1; 32], &file), None);
    }
}
