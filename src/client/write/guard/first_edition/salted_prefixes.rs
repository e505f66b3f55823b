//! Stops a running writer from publishing its values after their forgettable space is removed.
//!
//! A program that writes entries never says that a value must be erasable, so the client
//! concludes this from its own earlier writes.

use std::collections::VecDeque;

use bytes::Bytes;
use consortium_application::records::wanted::plain_keys;

use crate::error::invalid;
use crate::{ClientError, ForgettableSpace};

/// The most prefixes that a client remembers. Beyond that, it drops the oldest.
const SALTED_PREFIXES_MAX: usize = 1024;

/// The prefixes of the forgettable spaces for which a client's entries have salted a value.
#[derive(Default)]
pub(crate) struct SaltedPrefixes(VecDeque<Bytes>);

impl SaltedPrefixes {
    /// Remembers `spaces`, which the guard has found for `operation`. Fails if the operation has a
    /// value that they do not cover under a remembered prefix.
    pub(crate) fn admit(
        &mut self,
        operation: &[u8],
        spaces: &[ForgettableSpace],
    ) -> Result<(), ClientError> {
        for space in spaces {
            if !self.0.contains(&space.prefix) {
                self.0.push_back(Bytes::copy_from_slice(&space.prefix));
            }
            if self.0.len() > SALTED_PREFIXES_MAX {
                self.0.pop_front();
            }
        }
        if self.0.is_empty() {
            return Ok(());
        }

        for key in plain_keys(operation) {
            if spaces.iter().any(|space| key.starts_with(&space.prefix)) {
                continue;
            }
            if let Some(prefix) = self.0.iter().find(|prefix| key.starts_with(prefix)) {
                return Err(invalid(format!(
                    "the forgettable space '{}' has been removed, and a value there would now be \
                     plain and permanent, so nothing was sent; create the space again, or write \
                     plain values with a new client or a new run of the command",
                    prefix.escape_ascii()
                )));
            }
        }
        Ok(())
    }
}
