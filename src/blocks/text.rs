//! A serde adapter (`#[serde(with = ...)]`) that encodes bytes as lower-case hex in human-readable
//! formats and as raw bytes in binary formats.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Serializes `bytes` as hex or raw bytes, depending on the format.
pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() {
        serializer.serialize_str(&const_hex::encode(bytes))
    } else {
        bytes.serialize(serializer)
    }
}

/// Deserializes the output of [`serialize`].
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    if !deserializer.is_human_readable() {
        return Bytes::deserialize(deserializer);
    }

    // The hex library skips a `0x` prefix, but we must reject it. We therefore size the buffer from
    // the whole text. Prefixed text then yields one byte too few for the buffer, and decoding
    // fails.
    let text = String::deserialize(deserializer)?;
    let mut bytes = vec![0; text.len() / 2];
    const_hex::decode_to_slice(&text, &mut bytes).map_err(serde::de::Error::custom)?;
    Ok(Bytes::from(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_pairs_of_hex_digits_and_nothing_else() {
        let read = |text: &str| deserialize(serde_json::Value::from(text)).ok();
        assert_eq!(read("00aB").as_deref(), Some(&[0, 0xab][..]));
        assert_eq!(read("").as_deref(), Some(&[][..]));
        for text in ["0x", "0x00", "0X00", "0", "abc", "0g", " 00 "] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
