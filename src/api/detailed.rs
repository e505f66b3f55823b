//! Events and blocks with when they happened and who signed, and which events a reader chooses.
//!
//! Source: `src/api/openapi.json`. In: the plain shapes, times and names. Out: JSON, and back.
//! Holds: each shape has every field of the plain one, and reads what a member of an earlier
//! release writes. Elsewhere: the plain shapes (`data`), who a key is (`membership::register`).

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::data::{Block, BlockKind, BlockTransaction, Event};
use crate::blocks::{Header, time};
use crate::committee::MemberId;
use crate::crypto::{Digest, PublicKey};

/// Bytes of a member's name, a slash and a client's name, at most.
const NAME_BYTES_MAX: usize = 129;

/// An executed transaction with its time and its signer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DetailedEvent {
    /// What was done, and where.
    #[serde(flatten)]
    pub event: Event,
    /// The time of its block, in UTC as ISO 8601; none from a member of an earlier release.
    pub time: Option<String>,
    /// Who its key was then: `alice` or `alice/billing`; none where no member listed it.
    pub signer: Option<String>,
    /// The key or prefix that it is about, where that is one alone, and a line of text.
    pub subject: Option<String>,
}

impl From<Event> for DetailedEvent {
    fn from(event: Event) -> Self {
        Self {
            event,
            time: None,
            signer: None,
            subject: None,
        }
    }
}

impl DetailedEvent {
    /// `event` of a block of that time, about `keys`.
    pub fn new(event: Event, timestamp_us: u64, signer: Option<String>, keys: &[Bytes]) -> Self {
        let subject = match keys {
            [key] => str::from_utf8(key).ok().filter(|text| is_line(text)),
            [] | [_, _, ..] => None,
        };
        Self {
            event,
            time: Some(time::write(timestamp_us)),
            signer,
            subject: subject.map(str::to_owned),
        }
    }
}

/// Whether `text` is something, and has no control character and no noncharacter of Unicode: what
/// CloudEvents 1.0 takes as an attribute.
pub(super) fn is_line(text: &str) -> bool {
    let is_noncharacter = |code: u32| (0xfdd0..=0xfdef).contains(&code) || code & 0xfffe == 0xfffe;
    let is_barred = |letter: char| letter.is_control() || is_noncharacter(letter.into());
    !text.is_empty() && !text.contains(is_barred)
}

/// Which events a reader wants; by default all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventFilter {
    /// One of the keys that the application names for the operation begins with it; empty for any
    /// operation.
    pub prefix: Bytes,
    /// Who signed.
    pub signer: Option<Whose>,
}

impl EventFilter {
    /// The events about keys below `prefix` that `signer` signed.
    pub fn new(prefix: impl Into<Bytes>, signer: Option<Whose>) -> Self {
        Self {
            prefix: prefix.into(),
            signer,
        }
    }

    /// Whether no event is passed over.
    pub fn takes_all(&self) -> bool {
        self.prefix.is_empty() && self.signer.is_none()
    }

    /// Whether it takes an operation about `keys` that `client` signed, who is called `name`.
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

/// The signer whose events are wanted.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
#[non_exhaustive]
pub enum Whose {
    /// 64 hex digits: one key.
    Key(PublicKey),
    /// `alice`, a member with its clients, or `alice/billing`, one of them.
    Name(String),
}

impl FromStr for Whose {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            Ok(key) => Ok(Self::Key(key)),
            Err(_) if is_line(text) && text.len() <= NAME_BYTES_MAX => Ok(Self::Name(text.into())),
            Err(_) => Err("write MEMBER, MEMBER/CLIENT, or a key of 64 hex digits"),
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

/// One step of a reader through the events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Chosen {
    /// The next event, which the reader wants.
    Event(Box<DetailedEvent>),
    /// It wants none from the next one up to this sequence.
    Passed {
        /// The last one that is passed over.
        last: u64,
    },
}

impl Chosen {
    /// The last sequence that is behind the reader after this step.
    pub fn last(&self) -> u64 {
        match self {
            Self::Event(detailed) => detailed.event.sequence,
            Self::Passed { last } => *last,
        }
    }

    /// Why it cannot be the step of a reader whose next sequence is `due`; none where it can.
    pub(crate) fn misplaced(&self, due: u64) -> Option<String> {
        let got = self.last();
        let is_due = match self {
            Self::Event(_) => got == due,
            Self::Passed { .. } => got >= due,
        };
        // No sequence could follow the last number.
        (!is_due || got == u64::MAX).then(|| format!("event {got} came where {due} was due"))
    }
}

/// A [`Block`] with its time, and the signer of each transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DetailedBlock {
    /// The header's fields by name.
    #[serde(flatten)]
    pub header: Header,
    /// The header's time, in UTC as ISO 8601.
    #[serde(default)]
    pub time: String,
    /// What the body is.
    pub kind: BlockKind,
    /// The header's digest.
    pub digest: Digest,
    /// Who signed the certificate that covers it; empty while there is none.
    pub signers: Vec<MemberId>,
    /// Transactions in the body.
    pub transactions_count: u32,
    /// One page of them.
    pub transactions: Vec<DetailedTransaction>,
}

/// A transaction in a block, with its signer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DetailedTransaction {
    /// What was asked for, and what it gave.
    #[serde(flatten)]
    pub transaction: BlockTransaction,
    /// As [`DetailedEvent::signer`].
    pub signer: Option<String>,
}

impl DetailedBlock {
    /// `block`, whose signers have the names that `name` gives.
    pub fn new(block: Block, name: impl Fn(&BlockTransaction) -> Option<String>) -> Self {
        let named = |transaction: BlockTransaction| DetailedTransaction {
            signer: name(&transaction),
            transaction,
        };
        Self {
            time: time::write(block.header.timestamp_us),
            header: block.header,
            kind: block.kind,
            digest: block.digest,
            signers: block.signers,
            transactions_count: block.transactions_count,
            transactions: block.transactions.into_iter().map(named).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::SecretKey;

    #[test]
    fn a_filter_takes_what_has_both_its_prefix_and_its_signer() {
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
