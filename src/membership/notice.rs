//! What a host may tell an overlay beyond its inputs: notices, tags and parameters.
//!
//! In: settings, and acts of the operator. Out: checked values. Holds: tags are within their
//! bounds however they were made or decoded. Elsewhere: what an overlay answers (`report`).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::committee::MemberId;
use crate::crypto::PublicKey;

/// Bytes of all names and values of one member's tags, at most.
pub const TAGS_BYTES_MAX: usize = 512;
/// Tags of one member, at most.
pub const TAGS_MAX: usize = 16;

/// What an overlay may ignore. Each may come before the first list.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// What [`super::Overlay::take_kept`] gave last in an earlier life. It comes once, before the
    /// first list. The bytes may be damaged or of another overlay.
    Kept(Bytes),
    /// Those whom the settings name and the chain does not list, as often as they change. They
    /// receive and pass on; nothing that they say changes whom anybody suspects. A member that
    /// is not in the list is an observer itself.
    Observers(Vec<(MemberId, PublicKey)>),
    /// The tags of this member, as often as they change.
    Tags(Tags),
    /// This member stops on purpose: say so now. No later timer need run.
    Leave,
}

/// What a member says of itself, as names with values: `zone=north`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct Tags(BTreeMap<String, String>);

impl Tags {
    /// Names and values, in the order of names.
    pub fn as_map(&self) -> &BTreeMap<String, String> {
        &self.0
    }
}

impl TryFrom<BTreeMap<String, String>> for Tags {
    type Error = TagsError;

    fn try_from(tags: BTreeMap<String, String>) -> Result<Self, TagsError> {
        let bytes = tags.iter().map(|(name, value)| name.len() + value.len());
        let (count, bytes) = (tags.len(), bytes.sum());
        if count > TAGS_MAX || bytes > TAGS_BYTES_MAX {
            return Err(TagsError::TooLarge { count, bytes });
        }
        let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        for (name, value) in &tags {
            if name.is_empty() || !name.chars().all(fits) {
                return Err(TagsError::Name { name: name.clone() });
            }
            if value.chars().any(char::is_control) {
                return Err(TagsError::Value { name: name.clone() });
            }
        }
        Ok(Self(tags))
    }
}

/// Why these are no tags. Whoever wrote them is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TagsError {
    /// Too many, or too long.
    #[error("{count} tags of {bytes} bytes: keep to {TAGS_MAX} tags and {TAGS_BYTES_MAX} bytes")]
    TooLarge {
        /// How many there are.
        count: usize,
        /// Bytes of all names and values.
        bytes: usize,
    },
    /// A name is empty or has other characters.
    #[error("{name:?} is no name of a tag: use letters, digits, '-', '_' and '.'")]
    Name {
        /// The name.
        name: String,
    },
    /// A value has a control character.
    #[error("the value of the tag '{name}' has a control character: take it out")]
    Value {
        /// The name.
        name: String,
    },
}

/// A number of an overlay that the settings may give.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverlayParameter {
    /// Its name, with its unit last: `period_ms`.
    pub name: &'static str,
    /// One line for people.
    pub about: &'static str,
    /// What it is unless it is set.
    pub default: u64,
    /// What it may be; a switch is `0..=1`.
    pub range: RangeInclusive<u64>,
}
