//! Events that an operator has a member tell all others, beside the ledger.
//!
//! Source: the user events of Serf. In: a name and a text. Out: the bytes of a broadcast, and back.
//! Holds: an event is within its bounds however it was made; no certificate begins as one does.
//! Elsewhere: who may have one sent (`envelope`, `node`), how it spreads (each overlay).

use bytes::Bytes;

use crate::blocks::codec;

/// Bytes of the name of an event, at most.
const NAME_BYTES_MAX: usize = 64;
/// Bytes of its text, at most.
const TEXT_BYTES_MAX: usize = 512;
/// The first byte of its broadcast.
const MARK: u8 = 0xfe;

/// Something that happened. It is not ordered and not kept: who is away misses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserEvent {
    time_us: u64,
    name: String,
    text: String,
}

impl UserEvent {
    /// The event `name` of `time_us`, in microseconds since the Unix epoch.
    ///
    /// Errors: [`UserEventError`].
    pub fn new(time_us: u64, name: String, text: String) -> Result<Self, UserEventError> {
        let fits = |c: char| c.is_ascii_alphanumeric() || "-_.:/".contains(c);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(fits) {
            return Err(UserEventError::Name);
        }
        if text.len() > TEXT_BYTES_MAX || text.chars().any(char::is_control) {
            return Err(UserEventError::Text);
        }
        Ok(Self {
            time_us,
            name,
            text,
        })
    }

    /// When it was sent, by its sender's word.
    pub fn time_us(&self) -> u64 {
        self.time_us
    }

    /// What it is called.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// What goes with it; may be empty.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Its broadcast.
    pub fn to_bytes(&self) -> Bytes {
        codec::encode(&(MARK, self.time_us, &self.name, &self.text)).into()
    }

    /// The event of a broadcast; none for any other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.first().filter(|first| **first == MARK)?;
        let most = 1 + 3 * 8 + NAME_BYTES_MAX + TEXT_BYTES_MAX;
        let (_, time_us, name, text): (u8, _, _, _) = codec::decode(bytes, most).ok()?;
        Self::new(time_us, name, text).ok()
    }
}

/// Why this is no event. Whoever wrote it is at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UserEventError {
    /// The name is empty, too long, or has other characters.
    #[error("the name of an event is 1 to {NAME_BYTES_MAX} letters, digits and any of - _ . : /")]
    Name,
    /// The text is too long, or has a control character.
    #[error("the text of an event is one line of at most {TEXT_BYTES_MAX} bytes")]
    Text,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn the_largest_event_reads_back_and_a_larger_one_is_none() {
        let (name, text) = ("n".repeat(64), "é".repeat(256));
        let event = UserEvent::new(u64::MAX, name.clone(), text.clone()).expect("it fits");
        assert_eq!(UserEvent::from_bytes(&event.to_bytes()), Some(event));
        for (name, text, error) in [
            (name + "n", String::new(), UserEventError::Name),
            (String::new(), String::new(), UserEventError::Name),
            ("a b".into(), String::new(), UserEventError::Name),
            ("a".into(), text + "x", UserEventError::Text),
            ("a".into(), "\u{1b}[2J".into(), UserEventError::Text),
        ] {
            let bytes = codec::encode(&(MARK, 0u64, &name, &text));
            assert_eq!(UserEvent::from_bytes(&bytes), None);
            assert_eq!(UserEvent::new(0, name, text), Err(error));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn changed_bytes_are_no_event_or_the_one_form_of_one(at in 0..33usize, byte: u8) {
            let event = UserEvent::new(7, "deploy".into(), "v2".into()).expect("it fits");
            let mut bytes = event.to_bytes().to_vec();
            bytes[at] = byte;
            let read = UserEvent::from_bytes(&bytes);
            prop_assert!(read.is_none_or(|event| event.to_bytes() == bytes));
        }
    }
}
