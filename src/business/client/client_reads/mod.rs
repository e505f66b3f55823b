//! The verified reads of a [`Client`].
//!
//! They differ from those of `Members` in `read` because they share the client's state. They work
//! with any transport, and notice a state that is older than one that the client has seen.

mod records;
mod values;

use std::sync::atomic::Ordering;

use consortium_api::ProblemCode;
use tokio::time::Instant;

use crate::connect::challenge::Attested;
use crate::error::{timed_out, unproved};
use crate::read::freshness::{Proved, Read, State, read};
use crate::read::prover::Request;
use crate::write::link::Link;
use crate::{AskError, Client, ClientError};

impl Client {
    fn newest_state(&self) -> State {
        State::Newest(self.shared.known_height())
    }

    /// Requests a proof from several members, and returns the newest verified answer.
    async fn read_from<T: Proved, F>(
        &self,
        link: &Link,
        state: State,
        prove: impl Fn(Request) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Attested<T>, AskError>>,
    {
        let shared = &self.shared;
        let start = Instant::now();
        if shared.rules.genesis().is_none() {
            return Err(unproved(
                "a verified read needs the genesis file; pass it to TrustRoot::of and create the \
                 client with the result",
            ));
        }

        let options = Read {
            hedge: &link.hedge,
            limit: shared.options.limit,
            rules: &shared.rules,
            state,
        };
        let errors = match read(options, prove).await {
            Ok(found) => {
                // Remember the height, so that later reads can detect an older state.
                shared
                    .height
                    .fetch_max(found.header().height.0, Ordering::Relaxed);
                return Ok(found);
            }
            Err(errors) => errors,
        };

        // A rejection counts only if f + 1 members give the same code.
        for error in &errors {
            if let AskError::Problem(problem) = error {
                let is_same = |other: &&AskError| {
                    other.is_rejection() && other.has_code(problem.code.clone())
                };
                let is_agreed = errors.iter().filter(is_same).count() > shared.rules.faults();
                let is_final = error.is_proof_withheld() || error.has_code(ProblemCode::Closed);
                if is_agreed || error.is_access_denied() || is_final {
                    let problem = problem.clone();
                    return Err(ClientError::Refused { problem });
                }
            }
        }

        let first = errors.into_iter().next().unwrap_or(AskError::Silent);
        if let AskError::Problem(problem) = &first
            && !first.is_not_current()
        {
            return Err(timed_out(start.elapsed(), &problem.message));
        }
        Err(first.into_client_error(start.elapsed()))
    }
}
