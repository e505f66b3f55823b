//! The parts of the feed for a follower that reads the events and decrypts the values itself, as
//! `apply` does for all of its tables at once.

use bytes::Bytes;
use consortium_api::Event;
use consortium_blocks::time;
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_engine_client::unstable::malformed;

use super::effects::Interest;
use super::{Change, Kind, removals};
use crate::{AskError, Members, TrustRoot};

impl Change {
    /// Returns all changes of a verified event, with keys and values as its operation has them.
    /// Grants cause a reload only if they are for `reader`.
    pub fn all_of(event: &Event, reader: Option<PublicKey>) -> Result<Vec<Self>, AskError> {
        let time_us = event.time.as_deref().and_then(time::read);
        let time_us = time_us.ok_or_else(|| malformed("an event has no time"))?;
        let base = Self {
            client: Some(event.client),
            signers: Vec::from_iter(event.signer.clone()),
            ..Self::new(Kind::Put, event.sequence, event.height, time_us)
        };

        let interest = Interest {
            prefix: Bytes::new(),
            reader,
        };
        Ok(interest.effects(event, &base))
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
