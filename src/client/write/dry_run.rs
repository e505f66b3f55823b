//! Asks the members whether a write would pass now, without submitting it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{DryRun, DryRunRequest, Problem};
use hyper::Method;

use super::dry_runs::common;
use crate::connect::denial::is_denial;
use crate::connect::member_api::json_body;
use crate::read::withheld::since;
use crate::{Api, AskError, Client, ClientError, Shared};

impl Api {
    /// Returns the result that a write would have in this member's newest state
    /// (`POST /v1/dry-run`).
    pub async fn dry_run(
        &self,
        request: &DryRunRequest,
        limit: Duration,
    ) -> Result<DryRun, AskError> {
        self.upload(Method::POST, "/v1/dry-run", json_body(request), limit)
            .await
    }
}

impl Client {
    /// Returns the result that `operation` would have if this client submitted it now. Nothing is
    /// signed or stored.
    ///
    /// The result has no proof, so f + 1 members must give it, or all if the client knows fewer.
    /// Another write can change it at any time.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the client would not sign the operation, if the application
    /// cannot try it, or if the client's token may not read a key on which the result depends.
    /// Otherwise fails like [`Client::get`].
    pub async fn dry_run(&self, operation: &[u8]) -> Result<DryRun, ClientError> {
        // The members see the operation, so it must be as free of secrets as one that is signed.
        self.begin_plain_write(operation)?;
        self.check(&Bytes::copy_from_slice(operation)).await?;
        self.shared.dry_run_unchecked(operation).await
    }
}

impl Shared {
    /// Tries an operation that contains no secret.
    pub async fn dry_run_unchecked(
        self: &Arc<Self>,
        operation: &[u8],
    ) -> Result<DryRun, ClientError> {
        let alone = Box::pin(self.dry_run_alone(operation));
        self.dry_run_in_batch(operation, alone).await
    }

    #[crate::compiled_once]
    async fn dry_run_alone(&self, operation: &[u8]) -> Result<DryRun, ClientError> {
        let request = &DryRunRequest::new(self.secret.public(), operation);
        let members = self.members()?;
        let known = self.known_height();
        let limit = self.options.limit;

        let ask = |api: Api| async move {
            match since(known, || api.dry_run(request, limit), |tried| tried.height).await {
                Err(AskError::Problem(problem)) if !problem.passes() && !is_denial(&problem) => {
                    Ok(Err(problem))
                }
                answer => answer.map(Ok),
            }
        };
        let agreed = members.agreed(self.rules.faults(), ask, is_same_verdict);
        let verdicts = agreed.await.map_err(|error| self.failed(error))?;

        let answers: Result<Vec<_>, _> = verdicts.into_iter().collect();
        let answers = answers.map_err(|problem| self.failed(AskError::Problem(problem)))?;
        common(answers).ok_or_else(|| self.failed(AskError::Silent))
    }
}

/// The failed key is not part of the verdict, because it is only advice.
fn is_same_verdict(one: &Result<DryRun, Problem>, other: &Result<DryRun, Problem>) -> bool {
    match (one, other) {
        (Ok(one), Ok(other)) => one.result == other.result,
        (Err(one), Err(other)) => one.code == other.code,
        (Ok(_), Err(_)) | (Err(_), Ok(_)) => false,
    }
}
