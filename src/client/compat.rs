//! Old names and superseded methods, which exist only to keep existing programs compiling.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Answers, Block, Wait};

use crate::{Api, AskError, Client, ClientError, ForgettableSpace};
// Unlike a type alias, a re-export also works as a constructor and as a pattern.
pub use crate::{HttpTransport as Doors, TrustRoot as Rules};

/// The old name of [`crate::Keystore`].
#[deprecated(note = "renamed to `Keystore`")]
pub type Home = crate::Keystore;

impl Api {
    /// Like [`Api::detailed_block`], but without the time and the signers' names.
    pub async fn block(&self, height: u64, first: u32, limit: Duration) -> Result<Block, AskError> {
        Ok(self.detailed_block(height, first, limit).await?.into())
    }

    /// Like [`Api::submit_proved`], but without the proof.
    pub async fn submit(
        &self,
        group: Bytes,
        wait: Wait,
        limit: Duration,
    ) -> Result<Answers, AskError> {
        Ok(self.submit_proved(group, wait, limit).await?.into())
    }
}

impl Client {
    /// Returns the forgettable spaces that overlap `prefix`.
    #[doc(hidden)]
    pub async fn forgettable_spaces(
        &self,
        prefix: Bytes,
    ) -> Result<Vec<ForgettableSpace>, ClientError> {
        self.shared.refresh_height().await?;

        let members = self.members()?;
        let known = self.shared.known_height();
        let spaces = members.forgettable_spaces(prefix, known, &self.shared.rules);
        spaces.await.map_err(|error| self.failed(error))
    }
}
