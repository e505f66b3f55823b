//! A bounds-checked reader for hand-written binary formats.
//!
//! The input may come from an attacker, so no method panics or allocates. A length that is read
//! from the input is checked against the remaining input before it is used.

/// The error of a parser that does not report why it rejected its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

impl Malformed {
    /// Fails unless `is_valid` is true.
    #[inline]
    pub fn unless(is_valid: bool) -> Result<(), Self> {
        if is_valid { Ok(()) } else { Err(Self) }
    }
}

/// Reads fields from the front of a byte slice.
///
/// Every read fails with the error `E` if the input ends too early. Numbers are little-endian
/// unless the method's name ends in `_be`.
#[derive(Clone, Debug)]
pub struct Reader<'a, E = Malformed> {
    rest: &'a [u8],
    truncated: E,
}

impl<'a> Reader<'a> {
    /// Returns a reader that fails with [`Malformed`].
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self::with_error(bytes, Malformed)
    }
}

impl<'a, E: Clone> Reader<'a, E> {
    /// Returns a reader that fails with the error `truncated` if the input ends too early.
    pub fn with_error(bytes: &'a [u8], truncated: E) -> Self {
        Self {
            rest: bytes,
            truncated,
        }
    }

    /// Returns the input that has not been read yet, without consuming it.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Returns whether all of the input has been read.
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads the next `count` bytes.
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], E> {
        let taken = self.rest.split_off(..count);
        taken.ok_or_else(|| self.truncated.clone())
    }

    /// Reads a `u32` length, and then that many bytes.
    pub fn prefixed(&mut self) -> Result<&'a [u8], E> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    /// Reads the next `N` bytes.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], E> {
        let split = self.rest.split_first_chunk();
        let (taken, rest) = split.ok_or_else(|| self.truncated.clone())?;
        self.rest = rest;
        Ok(*taken)
    }

    /// Reads one byte.
    pub fn u8(&mut self) -> Result<u8, E> {
        self.array().map(u8::from_le_bytes)
    }

    /// Reads a little-endian `u16`.
    pub fn u16(&mut self) -> Result<u16, E> {
        self.array().map(u16::from_le_bytes)
    }

    /// Reads a little-endian `u32`.
    pub fn u32(&mut self) -> Result<u32, E> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a little-endian `u64`.
    pub fn u64(&mut self) -> Result<u64, E> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a big-endian `u16`.
    pub fn u16_be(&mut self) -> Result<u16, E> {
        self.array().map(u16::from_be_bytes)
    }

    /// Reads a big-endian `u32`.
    pub fn u32_be(&mut self) -> Result<u32, E> {
        self.array().map(u32::from_be_bytes)
    }

    /// Reads a big-endian `u64`.
    pub fn u64_be(&mut self) -> Result<u64, E> {
        self.array().map(u64::from_be_bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    type TestReader<'a> = Reader<'a, &'static str>;

    /// A value, together with the method that reads it.
    #[derive(Clone, Debug)]
    enum Field {
        U8(u8),
        U16(u16),
        U32(u32),
        U64(u64),
        U16Be(u16),
        U32Be(u32),
        U64Be(u64),
        Array([u8; 5]),
        Take(Vec<u8>),
        Prefixed(Vec<u8>),
    }

    impl Field {
        fn encode(&self) -> Vec<u8> {
            match self {
                Self::U8(value) => vec![*value],
                Self::U16(value) => value.to_le_bytes().into(),
                Self::U32(value) => value.to_le_bytes().into(),
                Self::U64(value) => value.to_le_bytes().into(),
                Self::U16Be(value) => value.to_be_bytes().into(),
                Self::U32Be(value) => value.to_be_bytes().into(),
                Self::U64Be(value) => value.to_be_bytes().into(),
                Self::Array(bytes) => bytes.into(),
                Self::Take(bytes) => bytes.clone(),
                Self::Prefixed(bytes) => [&(bytes.len() as u32).to_le_bytes(), &bytes[..]].concat(),
            }
        }

        /// Reads a field of the same kind, and encodes it again.
        fn reread(&self, reader: &mut TestReader<'_>) -> Result<Vec<u8>, &'static str> {
            let read = match self {
                Self::U8(_) => Self::U8(reader.u8()?),
                Self::U16(_) => Self::U16(reader.u16()?),
                Self::U32(_) => Self::U32(reader.u32()?),
                Self::U64(_) => Self::U64(reader.u64()?),
                Self::U16Be(_) => Self::U16Be(reader.u16_be()?),
                Self::U32Be(_) => Self::U32Be(reader.u32_be()?),
                Self::U64Be(_) => Self::U64Be(reader.u64_be()?),
                Self::Array(_) => Self::Array(reader.array()?),
                Self::Take(bytes) => Self::Take(reader.take(bytes.len())?.into()),
                Self::Prefixed(_) => Self::Prefixed(reader.prefixed()?.into()),
            };
            Ok(read.encode())
        }
    }

    fn fields() -> impl Strategy<Value = Vec<Field>> {
        let field = prop_oneof![
            any::<u8>().prop_map(Field::U8),
            any::<u16>().prop_map(Field::U16),
            any::<u32>().prop_map(Field::U32),
            any::<u64>().prop_map(Field::U64),
            any::<u16>().prop_map(Field::U16Be),
            any::<u32>().prop_map(Field::U32Be),
            any::<u64>().prop_map(Field::U64Be),
            any::<[u8; 5]>().prop_map(Field::Array),
            vec(any::<u8>(), 0..9).prop_map(Field::Take),
            vec(any::<u8>(), 0..9).prop_map(Field::Prefixed),
        ];
        vec(field, 0..8)
    }

    proptest! {
        #![proptest_config(Config {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..Config::default()
        })]

        #[test]
        fn every_prefix_of_an_encoding_yields_exactly_its_complete_fields(fields in fields()) {
            let bytes: Vec<u8> = fields.iter().flat_map(Field::encode).collect();
            for cut in 0..=bytes.len() {
                let mut reader = Reader::with_error(&bytes[..cut], "truncated");
                let mut end = 0;
                for field in &fields {
                    end += field.encode().len();
                    if end > cut {
                        prop_assert_eq!(field.reread(&mut reader), Err("truncated"));
                        break;
                    }
                    prop_assert_eq!(field.reread(&mut reader), Ok(field.encode()));
                    prop_assert_eq!(reader.rest(), &bytes[end..cut]);
                    prop_assert_eq!(reader.is_empty(), end == cut);
                }
            }
        }
    }

    #[test]
    fn the_largest_lengths_are_rejected() {
        assert_eq!(Reader::new(&[0xff; 8]).prefixed(), Err(Malformed));
        assert_eq!(Reader::new(&[0xff; 8]).take(usize::MAX), Err(Malformed));
    }
}
