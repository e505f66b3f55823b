//! Sends concurrent writes that have an id as one *bundle*, which shares a request and a proof.
//!
//! Each write keeps a signature of its own. The proof of a transaction shows everything that was
//! signed with it, so a shared signature would put one caller's write into another caller's proofs.
//! A retry must also be able to send its own bytes again without those of other writes.

use std::sync::Arc;
use std::time::Duration;

use consortium_api::{Submitted, Wait};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::preparation::forget_answers;
use crate::connect::batcher::{Answers, BATCH_MAX, Batcher};
use crate::{ClientError, Kept, Shared};

/// A write waits this long for the others that are under way. That is enough for a commit between
/// near members even under load, and less than one between distant members.
pub(super) const PATIENCE: Duration = Duration::from_millis(100);
/// The bytes of a signed group that are not its transactions: a key, a length and a signature.
pub(super) const GROUP_FRAME_BYTES: usize = 32 + 8 + 64;

/// The writes that are waiting to be sent, each with the start of its timeout.
pub(super) type Bundles = Arc<Batcher<(Kept, Instant), Result<Submitted, ClientError>>>;

impl Shared {
    /// Sends `kept` with other writes and waits until it is durable, or else runs `alone`.
    pub(super) async fn send_in_bundle(
        self: &Arc<Self>,
        kept: &Kept,
        start: Instant,
        alone: BoxFuture<'_, Result<Submitted, ClientError>>,
    ) -> Result<Submitted, ClientError> {
        // A custom transport expects one group in each request.
        let bytes = GROUP_FRAME_BYTES + kept.group.bytes.len();
        let is_small = bytes <= self.bounds.group_bytes_max() / BATCH_MAX;
        if !is_small || self.link().transport.doors().is_empty() {
            return alone.await;
        }

        let shared = Arc::clone(self);
        let together = move |writes| shared.send_bundle(writes).boxed();
        let write = (kept.clone(), start);
        let result = self.bundles.ask(write, Box::new(together), alone).await;
        forget_answers();
        result
    }

    async fn send_bundle(
        self: Arc<Self>,
        writes: Vec<(Kept, Instant)>,
    ) -> Answers<Result<Submitted, ClientError>> {
        let starts = writes.iter().map(|(_, start)| *start);
        let start = starts.min().unwrap_or_else(Instant::now);
        let groups = Vec::from_iter(writes.iter().map(|(kept, _)| kept.group.clone()));
        let mut submission = self.bundle(groups, Wait::Durable, start);
        submission.id_expiry = writes.iter().map(|(kept, _)| kept.expiry).max();

        let sequences = Vec::from_iter(writes.iter().map(|(kept, _)| kept.sequence));
        let results = self.send(&submission, sequences).await;
        let answers = results.into_iter().map(|result| match result {
            // The refusal may concern the bundle, or another write in it.
            Err(ClientError::Refused { .. }) => None,
            result => Some(result.map(|submitted| *submitted)),
        });
        Answers {
            each: answers.collect(),
            lacks_route: false,
        }
    }
}
