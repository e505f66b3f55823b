//! Lets the requests that precede a write share one round trip.
//!
//! A write needs the spaces or an epoch, the height and, if it has an id, the former keys of its
//! signer. None of these depends on another, but they are used by consecutive steps. The outermost
//! call therefore requests the height and the former keys at its start. The later steps still ask
//! for them, and then get those answers, so no check depends on this module.
//!
//! The dry run, the plan and the checks also share one read of the spaces and of the rulebook.

use std::future::pending;
use std::time::Duration;

use futures_util::future::join;
use tokio::time::Instant;

use super::client::HEIGHT_AGE;
use crate::Client;

/// A write that takes longer than this reads its facts again, so that it notices a new rulebook.
const FACTS_AGE: Duration = Duration::from_secs(1);

tokio::task_local! {
    /// When the caller began the write that is being polled.
    static BEGAN_AT: Instant;
}

impl Client {
    /// Runs `write`, which checks and submits one operation, and meanwhile asks the members for
    /// what signing it will need.
    #[doc(hidden)]
    pub async fn preparing<T>(&self, has_id: bool, write: impl Future<Output = T> + Unpin) -> T {
        if BEGAN_AT.try_with(|_| ()).is_ok() {
            return write.await;
        }

        // A failure is reported by the step that needs the answer.
        let shared = &self.shared;
        let began_at = Instant::now();
        let ask_ahead = async {
            if has_id {
                let _asked = join(shared.ask_height_since(began_at), shared.listed_keys()).await;
            } else {
                let _asked = shared.refresh_height().await;
            }
            pending().await
        };

        tokio::select! {
            biased;
            result = BEGAN_AT.scope(began_at, write) => result,
            never = ask_ahead => never,
        }
    }
}

/// Returns the time after which the height for the current write must have been requested.
pub(super) fn height_needed_since() -> Instant {
    start_within(HEIGHT_AGE)
}

/// Like [`height_needed_since`], for the spaces and the rulebook.
pub(crate) fn facts_needed_since() -> Instant {
    start_within(FACTS_AGE)
}

/// Lets the `steps` of a write that is not submitted yet share their facts.
#[cfg(feature = "confidential")]
pub(crate) async fn sharing_facts<T>(steps: impl Future<Output = T> + Unpin) -> T {
    BEGAN_AT.scope(facts_needed_since(), steps).await
}

fn start_within(age: Duration) -> Instant {
    match BEGAN_AT.try_with(|began_at| *began_at) {
        Ok(began_at) if began_at.elapsed() < age => began_at,
        Ok(_) | Err(_) => Instant::now(),
    }
}
