//! What members and clients must agree on about reads of closed keys.

use crate::{Problem, ProblemCode};

impl Problem {
    /// Returns the error for a closed key. `message` names its prefix and the archives.
    pub fn closed(message: String) -> Self {
        let help = "Read the key from one of those archives with --archive URL, or use GET \
                    /v1/record at a member that has the book.";
        Self::new(410, ProblemCode::Closed, message, help)
    }
}
