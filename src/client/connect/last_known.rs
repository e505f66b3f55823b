//! Asks a member for what it last knew, which works without a quorum.

use std::time::Duration;

use consortium_api::{Membership, Signers};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::member_api::parse;
use crate::error::malformed;
use crate::{Api, AskError};

/// The status with which a member sends an answer that no quorum has confirmed.
const NON_AUTHORITATIVE: u16 = 203;

/// One member's answer that may be out of date, and that has no proof.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct LastKnown<T> {
    /// The answer. Later writes may have replaced it.
    pub stale: T,
}

/// These calls are for a caller that has got `not_current`, and can use an old answer.
impl Api {
    /// Like [`Api::membership`], from the newest state that this member has.
    pub async fn last_known_membership(
        &self,
        history: bool,
        limit: Duration,
    ) -> Result<LastKnown<Membership>, AskError> {
        let path = format!("/v1/membership?history={history}&stale=true");
        self.last_known(&path, limit).await
    }

    /// Like [`Api::signers`], from the newest state that this member has.
    pub async fn last_known_signers(
        &self,
        limit: Duration,
    ) -> Result<LastKnown<Signers>, AskError> {
        self.last_known("/v1/signers?stale=true", limit).await
    }

    async fn last_known<T: DeserializeOwned>(
        &self,
        path: &str,
        limit: Duration,
    ) -> Result<LastKnown<T>, AskError> {
        let (status, body) = self.fetch(path, limit).await?;
        if status == NON_AUTHORITATIVE {
            return serde_json::from_slice(&body).map_err(malformed);
        }
        parse(status, &body)
    }
}
