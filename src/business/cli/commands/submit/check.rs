//! Checks the lines of `submit -` before they are signed, without a request for each line.
//!
//! Invariants:
//! - A line is checked against spaces that were looked up after it was read. Enforced by
//!   `LineCheck`.
//! - That lookup also follows the execution of every earlier line that creates or removes a space.
//!   Enforced by `LineCheck`.

use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_api::{Outcome, Submitted, Wait};
use consortium_application::kv;
use consortium_cli::commands::submit::Answer;
use consortium_cli::commands::submit::lines::{Prepared, Sender, Unchecked, keys_in_kv};
use consortium_cli::shell::failure::Failure;
use consortium_client::entries::{Checked, Error};
use consortium_client::unstable::{InFlight, WriteKind};
use consortium_client::{Client, ClientError, Keystore};
use consortium_records::{Condition, Operation};
use tokio::time::sleep;

use crate::shared::rejection::{at_key, rejection};
use crate::shared::writer::Writer;

/// While lines are in flight, new input is collected for this long between two lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(20);
/// How long a lookup is retried, so that a brief outage does not abort a long input.
const RETRY_LIMIT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Checks and submits lines with the guards of `records`.
pub(super) struct LineWriter {
    pub(super) client: Client,
    pub(super) writer: Writer,
}

impl Sender for LineWriter {
    type Checked = Bytes;
    type Memory = LineCheck;

    async fn check(
        &self,
        memory: &mut LineCheck,
        line: Unchecked<'_>,
    ) -> Result<Prepared<Bytes>, Failure> {
        let checked = memory.line(
            &self.client,
            &self.writer,
            line.operation,
            line.read_at,
            line.is_busy,
        );
        let (needs_keys, is_alone) = match checked.await {
            // `InFlight` has compared its keys, including those that a template gives.
            Ok((checked, is_alone)) if checked.needs_plan() => (false, is_alone),
            // A line with a secret value can be overtaken while it is uploaded or sealed again.
            Ok((checked, is_alone)) => (has_secrets(&checked) || line.id.is_some(), is_alone),
            // The line may be a retry, which only its submission can tell.
            Err(_) if line.id.is_some() => (false, true),
            Err(failure) => return Err(failure),
        };

        let mut keys = Vec::new();
        if needs_keys {
            keys = keys_of(line.operation);
        }
        Ok(Prepared {
            checked: line.operation.clone(),
            keys,
            is_alone,
        })
    }

    async fn send(
        &self,
        operation: &Bytes,
        named: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<Answer, Failure> {
        self.writer.submit(operation, named, wait).await
    }

    async fn explain(&self, operation: &[u8], outcome: &Outcome) -> Failure {
        rejection(&self.client, operation, outcome).await
    }

    async fn locate(&self, failure: Failure, operation: &[u8], submitted: &Submitted) -> Failure {
        at_key(failure, self.client.failed_key(operation, submitted).await)
    }
}

#[derive(Default)]
pub(super) struct LineCheck {
    /// When the cached spaces were last discarded.
    expired_at: Option<Instant>,
    follows_space_change: bool,
    was_confidential: bool,
    was_forgettable: bool,
    in_flight: InFlight,
}

impl LineCheck {
    /// Checks the next line. `is_busy` says whether earlier lines are in flight. Also returns
    /// whether the line must wait for all earlier ones, and later lines for its result.
    pub(crate) async fn line(
        &mut self,
        client: &Client,
        writer: &Writer,
        operation: &Bytes,
        read_at: Option<Instant>,
        is_busy: bool,
    ) -> Result<(Checked, bool), Failure> {
        if !is_busy {
            self.in_flight = InFlight::default();
        }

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
        let checked = loop {
            match writer.entries.check(operation.clone()).await {
                Err(error) if !is_first && may_recover(&error) && start.elapsed() < RETRY_LIMIT => {
                    sleep(RETRY_PAUSE).await;
                }
                checked => break writer.explain(checked)?,
            }
        };

        self.follows_space_change = matches!(
            Operation::from_bytes(operation),
            Ok(Operation::CreateSpace(..)
                | Operation::CreateSpaceWith(_)
                | Operation::ClaimSpace(..)
                | Operation::RemoveSpace(_))
        );
        // A confidential line may have to wait for keys, so it must not travel with other lines.
        let confidential = checked.confidential_keys();
        let is_confidential = !confidential.is_empty();
        let was_confidential = std::mem::replace(&mut self.was_confidential, is_confidential);
        let is_mixed = is_confidential != was_confidential
            || is_confidential && confidential != keys_of(operation);

        // A line without an upload would overtake the earlier ones that have one.
        let is_forgettable = !checked.forgettable_spaces().is_empty();
        let was_forgettable = std::mem::replace(&mut self.was_forgettable, is_forgettable);
        let is_mixed = is_mixed || was_forgettable && !is_forgettable;

        // For a condition on a secret value, the client must first read the current one.
        let needs_value = has_secrets(&checked) && expects_value(operation);

        // Concurrent records with private or derived fields are sent as soon as each is planned.
        let kind = if checked.needs_plan() {
            WriteKind::Unordered
        } else {
            WriteKind::Plain
        };
        let is_held_up = self.in_flight.holds_up(&writer.entries, operation, kind);
        let is_held_up = is_held_up.await;
        self.in_flight.add(operation.clone(), kind);

        let is_alone = is_mixed || self.follows_space_change || needs_value || is_held_up;
        Ok((checked, is_alone))
    }
}

fn has_secrets(checked: &Checked) -> bool {
    !checked.confidential_keys().is_empty() || !checked.forgettable_spaces().is_empty()
}

/// Returns false if the check has refused the line, or the members have refused the credentials.
fn may_recover(error: &Error) -> bool {
    let Error::Client(error) = error else {
        return false;
    };

    let is_invalid = matches!(error, ClientError::Refused { problem } if problem.status == 422);
    !is_invalid && !error.is_access_denied()
}

/// Returns the keys that an operation of `kv` or `records` reads or writes.
pub(crate) fn keys_of(operation: &[u8]) -> Vec<Bytes> {
    let all = match Operation::from_bytes(operation) {
        Ok(Operation::Transact(all)) => all,
        Ok(Operation::Update(update)) => update.outline(),
        Ok(other) => return other.keys(),
        Err(_) => return keys_in_kv(operation),
    };
    all.keys().cloned().collect()
}

fn expects_value(operation: &[u8]) -> bool {
    let decoded = Operation::from_bytes(operation).ok();
    if let Some(transaction) = decoded.as_ref().and_then(Operation::outline) {
        let mut conditions = transaction.conditions.iter();
        return conditions.any(|(_, condition)| matches!(condition, Condition::Value(_)));
    }

    let read = kv::Operation::from_bytes(operation);
    matches!(read, Ok(kv::Operation::CompareAndSet { old: Some(_), .. }))
}
