//! The body of `POST /v1/forgettable`, which uploads several erasable values at once.
//!
//! Each value is encoded as the length of its key (u16), the length of the value (u32), the key, 32
//! bytes of salt and the value. Both lengths are little-endian.

use bytes::{Buf, Bytes};

/// An erasable (forgettable) value, with the key to which it will be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    key: Bytes,
    salt: [u8; 32],
    value: Bytes,
}

impl Upload {
    /// The maximum size of a key, which is the same as in `records`.
    pub const KEY_BYTES_MAX: usize = 1024;
    /// The maximum size of a value, which is the same as in `records`.
    pub const VALUE_BYTES_MAX: usize = 128 << 10;
    /// The maximum number of values in one request.
    pub const COUNT_MAX: usize = 64;
    /// The maximum size of a request's body. It is below the 1 MiB that proxies commonly allow.
    pub const BODY_BYTES_MAX: usize = 768 << 10;

    /// Returns `None` if the key is empty, or if the key or the value is too long.
    pub fn new(key: Bytes, salt: [u8; 32], value: Bytes) -> Option<Self> {
        let fits =
            (1..=Self::KEY_BYTES_MAX).contains(&key.len()) && value.len() <= Self::VALUE_BYTES_MAX;
        fits.then_some(Self { key, salt, value })
    }

    /// Returns the key, the salt and the value.
    pub fn into_parts(self) -> (Bytes, [u8; 32], Bytes) {
        (self.key, self.salt, self.value)
    }

    /// Returns the bytes that this value takes in a body.
    pub fn to_bytes(&self) -> Vec<u8> {
        let key_bytes = (self.key.len() as u16).to_le_bytes();
        let value_bytes = (self.value.len() as u32).to_le_bytes();
        [
            &key_bytes[..],
            &value_bytes,
            &self.key,
            &self.salt,
            &self.value,
        ]
        .concat()
    }

    /// Decodes a body. Returns `None` unless it has 1 to [`Upload::COUNT_MAX`] valid values.
    pub fn read_all(mut body: Bytes) -> Option<Vec<Self>> {
        let mut all = Vec::new();
        while all.len() < Self::COUNT_MAX {
            let key_bytes = usize::from(body.try_get_u16_le().ok()?);
            let value_bytes = body.try_get_u32_le().ok()? as usize;
            if body.len().checked_sub(key_bytes + 32)? < value_bytes {
                return None;
            }

            let key = body.split_to(key_bytes);
            let salt = *body.split_to(32).first_chunk()?;
            all.push(Self::new(key, salt, body.split_to(value_bytes))?);
            if body.is_empty() {
                return Some(all);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_read_only_if_it_is_whole_and_within_the_limits() {
        let upload = Upload::new("k".into(), [7; 32], "abc".into()).unwrap();
        let one = [&[1, 0, 3, 0, 0, 0, b'k'][..], &[7; 32], b"abc"].concat();
        assert_eq!(upload.to_bytes(), one);

        let read = |body: &[u8]| Upload::read_all(Bytes::copy_from_slice(body));
        let full = Some(vec![upload; Upload::COUNT_MAX]);
        assert_eq!(read(&one.repeat(Upload::COUNT_MAX)), full);
        assert_eq!(read(&one.repeat(Upload::COUNT_MAX + 1)), None);
        for length in 0..one.len() {
            assert_eq!(read(&one[..length]), None, "{length} bytes");
        }
        assert_eq!(read(&[0; 38]), None, "the key is empty");
    }
}
