//! The parts of the feed for a follower that reads the events and decrypts the values itself, as
//! `apply` does for all of its tables at once.

use bytes::Bytes;
use consortium_api::{Event, Usage};
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_engine_client::unstable::since;

use super::Change;
use super::effects::Interest;
use crate::{Api, AskError, Members, TrustRoot};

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
    /// Returns whether a removal is in progress at a height from `floor` on, and that height. No
    /// proof shows this, so f + 1 members must agree.
    #[crate::compiled_once]
    pub async fn is_removing(
        &self,
        floor: Height,
        rules: &TrustRoot,
    ) -> Result<(bool, Height), AskError> {
        let limit = self.limit();
        let ask = |api: Api| async move {
            let usage = since(floor, || api.usage(limit), |usage: &Usage| usage.height).await?;
            Ok((usage.removals > 0, usage.height))
        };
        let agreed = self.agreed(rules.faults(), ask, |one, other| one.0 == other.0);
        agreed.await?.into_iter().min().ok_or(AskError::Silent)
    }
}
