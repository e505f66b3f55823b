//! The parts of the feed for a follower that reads the events and decrypts the values itself, as
//! `apply` does for all of its tables at once.

use bytes::Bytes;
use consortium_api::Event;
use consortium_committee::Height;
use consortium_crypto::PublicKey;

use super::effects::Interest;
use super::{Change, removals};
use crate::{AskError, Members, TrustRoot};

impl Change {
    /// Returns all changes of a verified event, with keys and values as its operation has them.
    /// Grants cause a reload only if they are for `reader`.
    pub fn all_of(event: &Event, reader: Option<PublicKey>) -> Result<Vec<Self>, AskError> {
        let interest = Interest {
            prefix: Bytes::new(),
            reader,
        };
        Ok(interest.effects(event, &Self::base(event)?))
    }
}

impl Members {
    /// Returns whether a removal is in progress at a height from `floor` on, and that height.
    pub async fn is_removing(
        &self,
        floor: Height,
        rules: &TrustRoot,
    ) -> Result<(bool, Height), AskError> {
        removals(self, rules, floor).await
    }
}
