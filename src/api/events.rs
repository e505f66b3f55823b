//! Executed transactions as events, and filters for event streams.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::queries::language;
use consortium_blocks::time;
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::data::Outcome;
use super::scopes::Scopes;

/// The maximum length of `MEMBER/CLIENT`: two names of 64 bytes and a slash.
const NAME_BYTES_MAX: usize = 129;

/// An executed transaction, as it appears in the event stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Its position among all executed transactions. Sequences start at 0 and have no gaps.
    #[serde(flatten, with = "super::exact_numbers::sequence")]
    pub sequence: u64,
    /// The height of the block that contains the transaction.
    pub height: Height,
    /// Its position among the block's executed transactions.
    pub index: u32,
    /// The key that signed the transaction.
    pub client: PublicKey,
    /// The number that the client chose to identify the transaction.
    #[serde(flatten, with = "super::exact_numbers::client_sequence")]
    pub client_sequence: u64,
    /// The operation in the application's JSON form.
    pub operation: Json,
    /// The result of the operation.
    pub result: Outcome,
    /// The time of its block in ISO 8601 format (UTC).
    pub time: Option<String>,
    /// The name under which the signing key was registered when the transaction executed, such as
    /// `alice` or `alice/billing`. It is `None` if the key had no registered name.
    pub signer: Option<String>,
    /// The key or key prefix that the operation concerns. It is `None` if the operation concerns
    /// several keys, or if the key is not a line of printable text.
    pub subject: Option<String>,
}

impl Event {
    /// Sets the time and the subject. `timestamp_us` is the time of the event's block, and `keys`
    /// are the keys that its operation concerns.
    #[must_use]
    pub fn described(self, timestamp_us: u64, keys: &[Bytes]) -> Self {
        let subject = match keys {
            [key] => str::from_utf8(key).ok().filter(|text| is_line(text)),
            [] | [_, _, ..] => None,
        };

        Self {
            time: Some(time::write(timestamp_us)),
            subject: subject.map(str::to_owned),
            ..self
        }
    }
}

/// Returns whether `text` is allowed as a CloudEvents 1.0 attribute, which must not be empty or
/// contain control characters or Unicode noncharacters.
pub(super) fn is_line(text: &str) -> bool {
    let is_noncharacter = |code: u32| (0xfdd0..=0xfdef).contains(&code) || code & 0xfffe == 0xfffe;
    let is_barred = |letter: char| letter.is_control() || is_noncharacter(letter.into());
    !text.is_empty() && !text.contains(is_barred)
}

/// Selects the events of a stream. The default selects all events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventFilter {
    /// Selects operations that concern a key with this prefix. The application determines which
    /// keys an operation concerns. An empty prefix selects all operations.
    pub prefix: Bytes,
    /// Selects the transactions of this signer.
    pub signer: Option<Whose>,
    /// Selects the steps of agreements that can concern this member or client. See
    /// [`EventFilter::takes_agreement`].
    pub party: Option<String>,
    /// The scopes of a caller that may not read everything. The host must skip the operations for
    /// which [`Scopes::sees`] is false, and rejected ones unless [`Scopes::sees_rejection`].
    pub scopes: Option<Arc<Scopes>>,
    /// Whether the reader prefers the application's operations as their bytes in hex, which is much
    /// cheaper than JSON for large ones. It must accept both forms, because a host may ignore this.
    pub has_hex_operations: bool,
}

impl EventFilter {
    /// Creates a filter for the events that match both `prefix` and `signer`.
    pub fn new(prefix: impl Into<Bytes>, signer: Option<Whose>) -> Self {
        Self {
            prefix: prefix.into(),
            signer,
            party: None,
            scopes: None,
            has_hex_operations: false,
        }
    }

    /// Restricts the filter to the agreements of `party`.
    #[must_use]
    pub fn for_party(self, party: String) -> Self {
        let party = Some(party);
        Self { party, ..self }
    }

    /// Returns whether an encoded `operation` passes the filter's `party`, if it has one. `name` is
    /// the registered name of the operation's signer.
    /// The application decides, and in a program without agreements no operation passes.
    pub fn takes_agreement(&self, operation: &[u8], name: Option<&str>) -> bool {
        let Some(party) = &self.party else {
            return true;
        };
        language().is_some_and(|language| language.concerns(party, operation, name))
    }

    /// Returns whether the filter selects every event.
    pub fn takes_all(&self) -> bool {
        self.prefix.is_empty()
            && self.signer.is_none()
            && self.party.is_none()
            && self.scopes.is_none()
    }

    /// Returns whether the filter selects an operation. `keys` are the application keys that the
    /// operation concerns, `client` is the public key that signed it, and `name` is that signer's
    /// registered name.
    pub fn takes(&self, keys: &[Bytes], client: &PublicKey, name: Option<&str>) -> bool {
        let member = name.and_then(|name| name.split('/').next());
        let is_signer = match &self.signer {
            None => true,
            Some(Whose::Key(key)) => key == client,
            Some(Whose::Name(wanted)) => [name, member].contains(&Some(wanted.as_str())),
        };

        let is_below = |key: &Bytes| key.starts_with(&self.prefix);
        is_signer && (self.prefix.is_empty() || keys.iter().any(is_below))
    }
}

/// The signer that an [`EventFilter`] selects.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
#[non_exhaustive]
pub enum Whose {
    /// A single key, written as 64 hex digits.
    Key(PublicKey),
    /// A member together with its clients (`alice`), or one of its clients (`alice/billing`).
    Name(String),
}

impl FromStr for Whose {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            Ok(key) => Ok(Self::Key(key)),
            Err(_) if is_line(text) && text.len() <= NAME_BYTES_MAX => Ok(Self::Name(text.into())),
            Err(_) => Err("expected MEMBER, MEMBER/CLIENT, or a key of 64 hex digits"),
        }
    }
}

impl TryFrom<String> for Whose {
    type Error = &'static str;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl fmt::Display for Whose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => key.fmt(f),
            Self::Name(name) => f.write_str(name),
        }
    }
}

/// An item of a filtered event stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Chosen {
    /// The next event, which matches the filter.
    Event(Box<Event>),
    /// A run of events that were skipped because they do not match the filter.
    Passed {
        /// The sequence of the last skipped event.
        last: u64,
    },
}

impl Chosen {
    /// Returns the sequence number of the last event that this item delivers or skips.
    pub fn last(&self) -> u64 {
        match self {
            Self::Event(event) => event.sequence,
            Self::Passed { last } => *last,
        }
    }

    /// Returns an error message if this item is out of order. `due` is the sequence number that the
    /// stream expects next.
    pub fn misplaced(&self, due: u64) -> Option<String> {
        let got = self.last();
        let is_due = match self {
            Self::Event(_) => got == due,
            Self::Passed { .. } => got >= due,
        };

        // `u64::MAX` is rejected because the next sequence would overflow.
        if is_due && got != u64::MAX {
            return None;
        }
        Some(format!("expected event {due}, but received {got}"))
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::SecretKey;

    use super::*;

    #[test]
    fn a_filter_needs_both_its_prefix_and_its_signer_to_match() {
        let [key, other] = [1, 2].map(|seed| SecretKey::from_seed([seed; 32]).public());
        let (ours, theirs) = (key.to_string(), other.to_string());
        let keys = [Bytes::from_static(b"a/1"), Bytes::from_static(b"b/\xff")];
        for (prefix, signer, name, want) in [
            (&b""[..], "", None, true),
            (b"b/\xff", "", None, true),
            (b"a/12", "", None, false),
            (b"a/", ours.as_str(), None, true),
            (b"a/", theirs.as_str(), Some("alice"), false),
            (b"", "alice", Some("alice"), true),
            (b"", "alice", Some("alice/billing"), true),
            (b"", "alice", Some("alice2"), false),
            (b"", "alice", None, false),
            (b"", "alice/billing", Some("alice/billing"), true),
            (b"", "alice/billing", Some("alice"), false),
            (b"", "alice/billing", Some("bob/billing"), false),
            (b"c", "alice", Some("alice"), false),
        ] {
            let filter = EventFilter::new(prefix, signer.parse().ok());
            assert_eq!(
                filter.takes(&keys, &key, name),
                want,
                "{filter:?}: {name:?}"
            );
        }
        assert!(EventFilter::default().takes(&[], &key, None));
        assert!(!EventFilter::new("a", None).takes(&[], &key, None));
    }

    #[test]
    fn a_subject_has_nothing_that_cloudevents_bars() {
        for text in ["a/b", "zürich \"1\"", "\u{1f600}"] {
            assert!(is_line(text), "{text:?}");
        }
        for text in [
            "",
            "a\n",
            "\t",
            "\u{9f}",
            "\u{fdd0}",
            "\u{ffff}",
            "\u{1fffe}",
        ] {
            assert!(!is_line(text), "{text:?}");
        }
    }
}
