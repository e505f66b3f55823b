//! Lets an application keep secrets out of the operations that a client signs.
//!
//! A signed operation stays in its block even if the ledger rejects it, so only the client can keep
//! a secret out of the chain. The engine cannot tell which values are secret. The client of such an
//! application therefore installs a [`Safeguard`], which every way of submitting calls.
//!
//! Invariants:
//! - Without a safeguard, a client of such a ledger signs only the ledger's own operations. Tested
//!   by `a_client_without_a_safeguard_signs_nothing_for_records`.
//! - Queued operations are checked by the session's task, so that they keep their order. Enforced
//!   by `screen`.

use std::sync::Arc;

use bytes::Bytes;
use consortium_api::Outcome;
use consortium_application::{Service, offers};
use consortium_blocks::proof::Proved;
use consortium_blocks::{Genesis, Parameters};
use consortium_membership::register::is_own;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::queue::Job;
use crate::error::invalid;
use crate::{Client, ClientError, Shared, TrustRoot};

/// The application of the business ledger. It is known by its name, because a program that lacks
/// its code cannot ask what it offers.
const BUSINESS_APPLICATION: &str = "records";

/// The future of a check, which fails if the operation must not be signed.
pub type Checking<'a> = BoxFuture<'a, Result<(), ClientError>>;

/// The checks that an operation must pass before it is signed.
pub trait Safeguard: Send + Sync {
    /// Prepares the check of an operation whose values the caller has given in plain form. That
    /// check must not rely on facts that were read earlier.
    fn begin_plain_write(&self, operation: &[u8]) -> Result<(), ClientError>;

    /// Checks an operation that is about to be signed outside the queue.
    fn check<'a>(&'a self, operation: &'a Bytes) -> Checking<'a>;

    /// Begins to check an operation for the queue, without sending any request.
    fn begin_check(&self, operation: &[u8]) -> Result<Box<dyn QueuedCheck>, ClientError>;

    /// Returns whether `result` is how the application's client reports `proved` to a caller whose
    /// operation it has rewritten before signing.
    fn reports_as(&self, proved: &Proved, result: &Outcome) -> bool;
}

/// The part of a check that runs when the operation leaves the queue.
pub trait QueuedCheck: Send + Sync {
    /// Returns a future that refreshes the height, and reads the facts for this check during the
    /// same round trip. Returns `None` if the check needs no new facts.
    fn read_ahead(&self, operation: &[u8]) -> Option<Checking<'_>>;

    /// Finishes the check of `operation`, which has left the queue at `asked_at`.
    fn finish<'a>(&'a self, operation: &'a [u8], asked_at: Instant) -> Checking<'a>;
}

/// Returns a clone of `client` whose operations must pass `safeguard`, instead of any earlier one.
pub fn with_safeguard(client: &Client, safeguard: Arc<dyn Safeguard>) -> Client {
    Client {
        safeguard: Some(safeguard),
        ..client.clone()
    }
}

/// Returns whether a ledger with this genesis file can have confidential spaces. Only the file can
/// rule that out, because a member could lie.
pub fn may_have_confidential_spaces(genesis: Option<&Genesis>) -> bool {
    genesis.is_none_or(|genesis| {
        let name = genesis.parameters.application_name();
        offers(name, Service::ConfidentialSpaces)
    })
}

/// Returns whether the application in `parameters`, or in the genesis file of `rules`, has secrets.
pub(super) fn needs_safeguard(rules: &TrustRoot, parameters: &Parameters) -> bool {
    let has_secrets = |parameters: &Parameters| {
        let name = parameters.application_name();
        name == BUSINESS_APPLICATION
            || offers(name, Service::ConfidentialSpaces)
            || offers(name, Service::ForgettableValues)
    };

    let founded_with = rules.genesis().map(|genesis| &genesis.parameters);
    has_secrets(parameters) || founded_with.is_some_and(has_secrets)
}

impl Client {
    pub(super) fn begin_plain_write(&self, operation: &[u8]) -> Result<(), ClientError> {
        match &self.safeguard {
            Some(safeguard) => safeguard.begin_plain_write(operation),
            None => Ok(()),
        }
    }

    pub(super) async fn check(&self, operation: &Bytes) -> Result<(), ClientError> {
        match &self.safeguard {
            Some(safeguard) => safeguard.check(operation).await,
            None => self.allow_unchecked(operation),
        }
    }

    pub(super) fn begin_check(
        &self,
        operation: &[u8],
    ) -> Result<Option<Box<dyn QueuedCheck>>, ClientError> {
        match &self.safeguard {
            Some(safeguard) => safeguard.begin_check(operation).map(Some),
            None => self.allow_unchecked(operation).map(|()| None),
        }
    }

    fn allow_unchecked(&self, operation: &[u8]) -> Result<(), ClientError> {
        if self.shared.needs_safeguard && !is_own(operation) {
            return Err(invalid(
                "this client lacks the checks that keep the secrets of the ledger's application \
                 out of blocks, so nothing was sent; use consortium-client, or build consortium \
                 with the feature `business`",
            ));
        }
        Ok(())
    }
}

/// Returns the jobs that may be signed, and sends the others their errors.
pub(super) async fn screen(shared: &Arc<Shared>, jobs: Vec<Job>) -> Vec<Job> {
    if jobs.iter().all(|job| job.check.is_none()) {
        return jobs;
    }

    let asked_at = Instant::now();
    let mut read_ahead = None;
    if shared.needs_survey() {
        let mut queued = jobs.iter();
        read_ahead = queued.find_map(|job| job.check.as_ref()?.read_ahead(&job.operation));
    }
    let refreshed = read_ahead.unwrap_or_else(|| Box::pin(shared.refresh_height()));
    let refreshed = refreshed.await;

    let mut passed = Vec::with_capacity(jobs.len());
    for job in jobs {
        let checked = match &job.check {
            Some(check) if refreshed.is_ok() => check.finish(&job.operation, asked_at).await,
            Some(_) | None => refreshed.clone(),
        };

        match checked {
            Ok(()) => passed.push(job),
            // The caller may have stopped waiting.
            Err(error) => drop(job.reply.send(Err(error))),
        }
    }

    passed
}
