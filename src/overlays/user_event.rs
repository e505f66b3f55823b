//! Operator-defined events that a member broadcasts over the overlay, like Serf's user events.
//!
//! Events bypass the ledger. They share the overlay with block certificates, and are distinguished
//! by a first byte with which no certificate starts.

use bytes::Bytes;
use consortium_blocks::codec;

/// The maximum length of an event's name.
const NAME_BYTES_MAX: usize = 64;
/// The maximum length of an event's text.
const TEXT_BYTES_MAX: usize = 512;
/// The first byte of an encoded event.
const MARK: u8 = 0xfe;

/// A best-effort notification to all members. Events are neither ordered nor stored on disk, so a
/// member that is offline misses them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserEvent {
    time_us: u64,
    name: String,
    text: String,
}

impl UserEvent {
    /// Creates an event. `time_us` is in microseconds since the Unix epoch.
    ///
    /// # Errors
    ///
    /// Returns a [`UserEventError`] if the name or text is invalid.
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

    /// Returns the time at which the sender claims to have sent the event.
    pub fn time_us(&self) -> u64 {
        self.time_us
    }

    /// Returns the event's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the event's text, which may be empty.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Encodes the event as the content of a broadcast.
    pub fn to_bytes(&self) -> Bytes {
        codec::encode(&(MARK, self.time_us, &self.name, &self.text)).into()
    }

    /// Decodes a broadcast. Returns `None` if it is not a valid event.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        if bytes.first() != Some(&MARK) {
            return None;
        }

        let most = 1 + 3 * 8 + NAME_BYTES_MAX + TEXT_BYTES_MAX;
        let (_, time_us, name, text): (u8, _, _, _) = codec::decode(bytes, most).ok()?;
        Self::new(time_us, name, text).ok()
    }
}

/// An invalid user event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UserEventError {
    /// The name is empty, too long, or contains a character that is not allowed.
    #[error("an event name must be 1 to {NAME_BYTES_MAX} letters, digits or any of - _ . : /")]
    Name,
    /// The text is too long or contains a control character.
    #[error("the text of an event must be one line of at most {TEXT_BYTES_MAX} bytes")]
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
