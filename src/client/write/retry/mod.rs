//! Decides what a write gets if its id may have been used before.
//!
//! The ledger recognises a retry only if the same key signs the same bytes again. The client does
//! the rest. It gathers what is left of the id (`trace`), which can need the `former_keys` of its
//! name and a `probe`, and then takes a `decision` without any I/O.
//!
//! The steps here serve operations that are signed as the caller gives them. The client of an
//! application that builds its operations compares them itself, and then asks for the same
//! decision.

pub(crate) mod decision;
pub(crate) mod former_keys;
pub(crate) mod probe;
pub(crate) mod trace;
pub(crate) mod unused;

use std::sync::Arc;

use bytes::Bytes;
use consortium_api::Submitted;
use tokio::time::Instant;

use self::decision::{Likeness, Verdict, decide, depends_on_state, in_doubt, is_taken};
use self::probe::Recalled;
use self::trace::Trace;
use crate::{ClientError, Keystore, Shared};

impl Shared {
    /// Returns the first result of a write that must not be signed, because a former key has used
    /// its id. It normally makes no request.
    pub(super) async fn result_of_former_key(
        self: &Arc<Self>,
        id: &str,
        operation: &Bytes,
        start: Instant,
    ) -> Result<Option<Submitted>, ClientError> {
        let error = match self.attempt_of_former_key(id, start).await {
            Ok(None) => return Ok(None),
            Ok(Some(former)) if former.operation == *operation => {
                return Ok(Some(former.submitted));
            }
            Ok(Some(_)) => ClientError::Conflict,
            Err(error) if is_taken(&error) => error,
            Err(error) => return Err(error),
        };
        let first = Box::pin(self.recalled_or(error, id, operation.clone())).await?;
        Ok(Some(first))
    }

    /// Answers a write that the members have refused, because a former key has executed the same
    /// operation and the ledger cannot see with which id. Returns `None` if the id is new.
    pub(super) async fn answer_twin(
        self: &Arc<Self>,
        id: &str,
        operation: &Bytes,
        refusal: ClientError,
        start: Instant,
    ) -> Result<Option<Submitted>, ClientError> {
        let is_complete = self.refresh_former_keys(start).await?;
        let first = self.result_of_former_key(id, operation, start).await?;
        if first.is_none() && !is_complete {
            return Err(refusal);
        }
        Ok(first)
    }

    /// Answers a write that the safeguard has refused. That can be the retry of one that it has
    /// passed before, for example under another rulebook. `operation` is never sent.
    pub(super) async fn answer_refused(
        self: &Arc<Self>,
        keystore: &Keystore,
        id: &str,
        operation: &Bytes,
        refusal: ClientError,
    ) -> Result<Submitted, ClientError> {
        if !depends_on_state(&refusal) {
            return Err(refusal);
        }

        let trace = self.trace(keystore, id, Vec::new()).await?;
        let fate = trace.fate();
        let (likeness, outcome) = match trace {
            Trace::Found(attempt) if attempt.operation == *operation => {
                (Likeness::Same, attempt.outcome)
            }
            Trace::Found(_) | Trace::Unused | Trace::Forgotten | Trace::Taken { .. } => {
                (Likeness::Unknown, None)
            }
        };

        match decide(fate, likeness) {
            Verdict::AsNew => Err(refusal),
            Verdict::Repeat => outcome.expect("an attempt that has executed must have an outcome"),
            // The saved bytes are those that the safeguard refuses.
            Verdict::Resend => Err(in_doubt()),
            Verdict::Refuse(error) => Err(error),
        }
    }

    /// Asks whether `operation` has executed with `id`, without letting it execute. Fails with
    /// `error` if the members do not know the id.
    pub(super) async fn recalled_or(
        self: &Arc<Self>,
        error: ClientError,
        id: &str,
        operation: Bytes,
    ) -> Result<Submitted, ClientError> {
        let own = self.secret.public();
        let mut recalled = self.probe(&own, id, operation.clone()).await?;
        if matches!(recalled, Recalled::Unknown)
            && let Some((_, former)) = self.recall_of_former_key(id, &operation).await?
        {
            recalled = former;
        }

        match recalled {
            Recalled::Same(outcome) => *outcome,
            Recalled::Other => Err(ClientError::Conflict),
            Recalled::Unknown => Err(error),
        }
    }
}
