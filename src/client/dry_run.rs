//! Asks the members whether a write would pass now, without submitting it.

use std::time::Duration;

use consortium_api::{DryRun, DryRunRequest};
use hyper::Method;

use super::member_api::parse;
use super::{Api, AskError, Client, ClientError};

impl Api {
    /// Returns the result that a write would have in this member's newest state
    /// (`POST /v1/dry-run`).
    pub async fn dry_run(
        &self,
        request: &DryRunRequest,
        limit: Duration,
    ) -> Result<DryRun, AskError> {
        let body = serde_json::to_vec(request).expect("a request should serialize to JSON");
        let sent = self.exchange(Method::POST, "/v1/dry-run", body.into(), limit, limit);
        let (status, body) = sent.await?;
        parse(status, &body)
    }
}

impl Client {
    /// Returns the result that an encoded `put`, `del`, `cas` or `transact` of `records` would have
    /// if this client submitted it now. Nothing is signed or stored.
    ///
    /// The result is one member's advice, without a proof, and another write can change it at any
    /// time. Forgettable values are replaced with salted digests, as they would be in a write. An
    /// operation on a confidential space must first be sealed with a `Keyring`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the operation is invalid or of another kind, or if the client's
    /// token may not read a key on which the result depends. Otherwise fails like [`Client::get`].
    pub async fn dry_run(&self, operation: &[u8]) -> Result<DryRun, ClientError> {
        self.refuse_unsealed_by_key(operation)?;
        self.expire_spaces();
        let operation = self.with_stand_ins(operation).await?;
        self.dry_run_unchecked(&operation).await
    }

    /// Tries an operation that contains no secret.
    pub(super) async fn dry_run_unchecked(&self, operation: &[u8]) -> Result<DryRun, ClientError> {
        let request = &DryRunRequest::new(self.public(), operation);
        // Ask most members, because a single one may not have executed this client's last write.
        let members = self.members()?;
        let ask = |api: Api, limit| async move { api.dry_run(request, limit).await };
        let answers = members.ask_most(ask).await;
        if let Some(newest) = members.newest(answers.iter().flatten(), |it| it.height) {
            return Ok(newest.clone());
        }
        let errors = answers.into_iter().filter_map(Result::err);
        let error = errors.min_by_key(|error| !error.is_rejection());
        Err(self.failed(error.unwrap_or(AskError::Silent)))
    }
}
