//! Checks the lines of `submit -` before they are signed, without a request for each line.
//!
//! Invariants:
//! - A line is checked against spaces that were looked up after it was read. Enforced by
//!   `LineCheck`.
//! - That lookup also follows the execution of every earlier line that creates or removes a space.
//!   Enforced by `LineCheck`.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::time::sleep;

use super::confidential::LineOrder;
use super::failure::Failure;
use super::forgettable::expects_value;
use crate::application::records::Operation;
use crate::client::{Client, ClientError, ForgettableSpace};

/// While lines are in flight, new input is collected for this long between two lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(20);
/// How long a lookup is retried, so that a brief outage does not abort a long input.
const RETRY_LIMIT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A line that may be signed.
pub(super) struct Checked {
    /// The forgettable spaces for which the line has values.
    pub(super) spaces: Vec<ForgettableSpace>,
    /// Whether the line must wait for all earlier ones, and later lines for its result.
    pub(super) is_alone: bool,
}

#[derive(Default)]
pub(super) struct LineCheck {
    /// When the cached spaces were last discarded.
    expired_at: Option<Instant>,
    follows_space_change: bool,
    order: LineOrder,
}

impl LineCheck {
    /// Checks the next line. `is_busy` says whether earlier lines are in flight.
    pub(super) async fn line(
        &mut self,
        client: &Client,
        operation: &Bytes,
        read_at: Option<Instant>,
        is_busy: bool,
    ) -> Result<Checked, Failure> {
        let is_first = self.expired_at.is_none();
        if self.follows_space_change || read_at >= self.expired_at {
            let is_recent = |last: &Instant| is_busy && last.elapsed() < LOOKUP_INTERVAL;
            if let Some(last) = self.expired_at.filter(is_recent) {
                sleep(LOOKUP_INTERVAL.saturating_sub(last.elapsed())).await;
            }
            self.expired_at = Some(Instant::now());
            client.expire_spaces();
        }

        let start = Instant::now();
        let spaces = loop {
            match client.inspect(operation).await {
                Err(error) if !is_first && may_recover(&error) && start.elapsed() < RETRY_LIMIT => {
                    sleep(RETRY_PAUSE).await;
                }
                inspected => break inspected?,
            }
        };

        self.follows_space_change = matches!(
            Operation::from_bytes(operation),
            Ok(Operation::CreateSpace(..)
                | Operation::CreateSpaceWith(_)
                | Operation::ClaimSpace(..)
                | Operation::RemoveSpace(_))
        );
        // For a condition on a forgettable value, the client must first read the current one.
        let is_alone = self.order.must_be_alone(operation)
            || self.follows_space_change
            || !spaces.is_empty() && expects_value(operation);
        Ok(Checked { spaces, is_alone })
    }
}

/// Returns false if the check has refused the line, or the members have refused the credentials.
fn may_recover(error: &ClientError) -> bool {
    let is_invalid = matches!(error, ClientError::Refused { problem } if problem.status == 422);
    !is_invalid && !error.is_access_denied()
}
