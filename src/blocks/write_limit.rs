//! The limits that a member can put on what its named clients change, from format 4.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The maximum number of prefixes in one limit.
const PREFIXES_MAX: usize = 8;
/// The maximum total length of those prefixes, with which all limits fit in the register's rows.
const PREFIX_BYTES_MAX: usize = 256;

/// The limits of all clients that have one, by the member's name and then the client's.
pub type WriteLimits = BTreeMap<String, BTreeMap<String, WriteLimit>>;

/// The key prefixes under which a named client may change something. A client whose limit has no
/// prefix is read-only. In JSON, it is the list of the prefixes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct WriteLimit(Vec<String>);

/// The prefixes do not form a valid [`WriteLimit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a client can be limited to at most {PREFIXES_MAX} prefixes with {PREFIX_BYTES_MAX} bytes in \
     all, and a prefix must not be empty or contain a comma or a control character"
)]
#[non_exhaustive]
pub struct WriteLimitError;

impl WriteLimit {
    /// The limit of a client that may change nothing.
    pub const READ_ONLY: Self = Self(Vec::new());

    /// Returns the prefixes in ascending order.
    pub fn prefixes(&self) -> &[String] {
        &self.0
    }

    /// Returns whether the client may change nothing.
    pub fn is_read_only(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the client may take part in a change of `keys`, which may also be prefixes.
    /// A read-only client never may, even if there are no keys.
    pub fn permits(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> bool {
        let covers = |key: &[u8]| {
            self.0
                .iter()
                .any(|prefix| key.starts_with(prefix.as_bytes()))
        };
        !self.is_read_only() && keys.into_iter().all(|key| covers(key.as_ref()))
    }
}

/// Sorts the prefixes and drops repeated ones.
impl TryFrom<Vec<String>> for WriteLimit {
    type Error = WriteLimitError;

    fn try_from(mut prefixes: Vec<String>) -> Result<Self, WriteLimitError> {
        prefixes.sort_unstable();
        prefixes.dedup();

        let is_barred = |c: char| c == ',' || c.is_ascii_control();
        let is_prefix = |prefix: &String| !prefix.is_empty() && !prefix.contains(is_barred);
        let is_valid = prefixes.len() <= PREFIXES_MAX
            && prefixes.iter().map(String::len).sum::<usize>() <= PREFIX_BYTES_MAX
            && prefixes.iter().all(is_prefix);
        if !is_valid {
            return Err(WriteLimitError);
        }

        Ok(Self(prefixes))
    }
}

impl From<WriteLimit> for Vec<String> {
    fn from(limit: WriteLimit) -> Self {
        limit.0
    }
}

/// Writes `read-only`, or for example `only under invoices/,orders/`.
impl fmt::Display for WriteLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_read_only() {
            f.write_str("read-only")
        } else {
            write!(f, "only under {}", self.0.join(","))
        }
    }
}
