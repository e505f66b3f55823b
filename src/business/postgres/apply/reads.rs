//! The reads of the ledger that several parts of `apply` need.

use bytes::Bytes;
use consortium_client::Page;
use consortium_crypto::PublicKey;
use consortium_records::{ConfidentialSpace, Query, Range};
use consortium_tables::{Place, Position, Stamp};

use super::Plan;
use crate::Halt;
use crate::compare::State;

impl Plan<'_> {
    pub(super) fn chain(&self) -> String {
        self.ledger.rules.chain().to_string()
    }

    /// Returns the key that decrypts, if there is one.
    pub(super) fn reader(&self) -> Option<PublicKey> {
        Some(self.ledger.keyring.as_ref()?.client().public())
    }

    /// Returns that key as the state stores it.
    pub(super) fn reader_text(&self) -> Option<String> {
        Some(self.reader()?.to_string())
    }

    /// Returns how much of its database `owner` has shared, if it has a valid position.
    pub(super) async fn position(
        &self,
        owner: &str,
        state: State,
    ) -> Result<Option<Position>, Halt> {
        let json = self.ledger.get(Place::Position.key(owner), state).await?;
        Ok(json.and_then(|json| serde_json::from_slice(&json).ok()))
    }

    /// Returns a page with the first space that overlaps `prefix`.
    pub(super) async fn first_space(&self, prefix: &str, state: State) -> Result<Page, Halt> {
        let query = Query::Spaces(Range::of(prefix.to_owned())).limited(1);
        self.ledger.page(&query, state).await
    }

    /// Returns the confidential space that contains `key`.
    pub(super) async fn confidential_space(
        &self,
        key: Bytes,
        state: State,
    ) -> Result<Option<ConfidentialSpace>, Halt> {
        let query = Query::confidential(key);
        Ok(self.ledger.page(&query, state).await?.answer.confidential)
    }
}

/// Returns the stamp of a change that only the state of `page` shows, so that it has no signer.
pub(super) fn stamp_of(page: &Page) -> Stamp {
    Stamp {
        height: page.height.0,
        time_us: page.time_us,
        signer: String::new(),
    }
}
