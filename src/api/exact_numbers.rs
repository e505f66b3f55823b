//! Writes a 64-bit number to JSON twice: as the number `NAME` and as the string `NAME_text`.
//!
//! JSON parsers may round numbers above 2^53 (RFC 8259, section 6), and JavaScript does. Clients
//! can choose sequence numbers that large, so such parsers need the string. Our own parser is exact
//! and reads only the number.

/// For each field name, defines a module to use with `#[serde(flatten, with = …)]`.
macro_rules! digits {
    ($($name:ident, $text:ident;)*) => {
        $(
        /// Serializes the field of this name.
        pub mod $name {
            use serde::{Deserialize, Deserializer, Serialize, Serializer};

            #[derive(Serialize)]
            struct Written {
                $name: u64,
                $text: String,
            }

            #[derive(Deserialize)]
            struct Read {
                $name: u64,
            }

            /// Writes `number` both as a number and as a string.
            pub fn serialize<S: Serializer>(number: &u64, to: S) -> Result<S::Ok, S::Error> {
                let written = Written {
                    $name: *number,
                    $text: number.to_string(),
                };
                written.serialize(to)
            }

            pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
                Ok(Read::deserialize(from)?.$name)
            }
        })*
    };
}

digits! {
    sequence, sequence_text;
    client_sequence, client_sequence_text;
}
