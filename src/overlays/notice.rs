//! Notices, tags and parameters. These are optional inputs that a program can give to an overlay.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_crypto::PublicKey;
use serde::{Deserialize, Serialize};

/// The maximum total size of the names and values of one member's tags.
pub const TAGS_BYTES_MAX: usize = 512;
/// The maximum number of tags per member.
pub const TAGS_MAX: usize = 16;

/// An optional input, which an overlay may ignore. Any notice may arrive before the first list.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// The state that [`super::Overlay::take_kept`] last returned before a restart. It arrives
    /// once, before the first list. The bytes may be corrupt or come from a different overlay.
    Kept(Bytes),
    /// The observers, which are configured nodes that are not on the certified membership list.
    /// This notice is sent whenever they change. Observers receive and relay broadcasts, but their
    /// messages never affect who is suspected. If this node is not on the membership list, it acts
    /// as an observer too.
    Observers(Vec<(MemberId, PublicKey)>),
    /// This member's tags, sent on every change.
    Tags(Tags),
    /// This member is shutting down. The overlay should announce that immediately, because its
    /// timers may never fire again.
    Leave,
    /// The peers to which the host keeps links for the overlay, or `None` if it keeps links to all.
    /// While there is such a limit, a missing link does not mean that a peer has failed.
    Candidates(Option<BTreeSet<MemberId>>),
}

/// Key-value pairs that a member publishes about itself, for example `zone=north`. Construction and
/// deserialization both enforce the limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct Tags(BTreeMap<String, String>);

impl Tags {
    /// Returns the tags, sorted by name.
    pub fn as_map(&self) -> &BTreeMap<String, String> {
        &self.0
    }
}

impl TryFrom<BTreeMap<String, String>> for Tags {
    type Error = TagsError;

    fn try_from(tags: BTreeMap<String, String>) -> Result<Self, TagsError> {
        let count = tags.len();
        let bytes = tags
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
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

/// An invalid set of tags.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TagsError {
    /// There are too many tags, or they are too long.
    #[error("{count} tags of {bytes} bytes: the limit is {TAGS_MAX} tags, {TAGS_BYTES_MAX} bytes")]
    TooLarge {
        /// The number of tags.
        count: usize,
        /// The total size of all names and values.
        bytes: usize,
    },
    /// A name is empty or contains a character that is not allowed.
    #[error("{name:?} is not a valid tag name: use letters, digits, '-', '_' and '.'")]
    Name {
        /// The invalid name.
        name: String,
    },
    /// A value contains a control character.
    #[error("the value of tag '{name}' must not contain a control character")]
    Value {
        /// The name of the tag.
        name: String,
    },
}

/// The description of a numeric overlay parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverlayParameter {
    /// The parameter's name, ending in its unit, for example `period_ms`.
    pub name: &'static str,
    /// A one-line description for users.
    pub about: &'static str,
    /// The value used if the parameter is not set.
    pub default: u64,
    /// The allowed values. A switch has the range `0..=1`.
    pub range: RangeInclusive<u64>,
}
