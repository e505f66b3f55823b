//! What members and clients must agree on about reads of closed keys.

use bytes::Bytes;
use consortium_records::Query;

use crate::{Problem, ProblemCode};

impl Problem {
    /// Returns the error for a closed key. `message` names its prefix and the archives.
    pub fn closed(message: String) -> Self {
        let help = "Read the key from one of those archives with --archive URL, or use GET \
                    /v1/record at a member that has the setting closed_books.";
        Self::new(410, ProblemCode::Closed, message, help)
    }
}

/// Returns the first key whose entry `query` reads. A query fails only if that key is closed,
/// because a page ends early when it reaches a closed prefix.
pub fn first_key(query: &Query) -> Option<&Bytes> {
    if let Query::List(range, _) | Query::Diff(range, ..) | Query::Histories { range, .. } = query {
        // A start after the prefix selects nothing, and may be outside the caller's scope.
        let start = Ord::max(&range.prefix, &range.from);
        start.starts_with(&range.prefix).then_some(start)
    } else if let Query::Get(key, _) | Query::History { key, .. } | Query::Provenance { key, .. } =
        query
    {
        Some(key)
    } else {
        None
    }
}
