//! Turns the ledger's verified events into an application's operations and results.

use std::marker::PhantomData;

use consortium_api::{Event, EventFilter};
use consortium_application::kv::UNFIT;
use consortium_application::typed::{self, Interface};
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_engine_client::{ClientError, Tail};
use serde_json::Value;

use crate::Error;
use crate::client::{Verdict, decode, verdict};

/// An operation that the application `A` has executed.
#[non_exhaustive]
pub struct Applied<A: Interface> {
    /// The operation.
    pub operation: A::Operation,
    /// The application's reply or its error.
    pub result: Verdict<A>,
    /// The key that has signed the operation.
    pub key: PublicKey,
    /// The name that the key had, such as `alice` or `alice/billing`.
    pub signer: Option<String>,
    /// The height of the operation's block.
    pub height: Height,
}

/// The operations of all clients in the ledger's order. See [`crate::Client::follow`].
///
/// Each one is verified, so a member can neither invent, change nor omit one. Queries and the
/// ledger's own transactions are skipped. The latter include ballots, even one that makes the
/// application execute an operation.
pub struct Follower<A> {
    tail: Tail,
    application: PhantomData<fn() -> A>,
}

impl<A: Interface> Follower<A> {
    pub(crate) fn new(tail: Tail) -> Self {
        // A proof covers the bytes of an operation, even if this program cannot display them.
        let mut all = EventFilter::default();
        all.has_hex_operations = true;
        Self {
            tail: tail.only(all),
            application: PhantomData,
        }
    }

    /// Returns the position from which a later follower continues after the operations that this
    /// one has returned.
    pub fn position(&self) -> u64 {
        self.tail.position()
    }

    /// Waits for the next operation, indefinitely if the ledger is idle. It is safe to cancel.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Follow`] if no member supplies it, for example because they have pruned its
    /// block. Another call then tries again. Other errors mean that the operation or its result
    /// cannot be decoded, and another call continues after it.
    pub async fn next(&mut self) -> Result<Applied<A>, Error> {
        loop {
            if let Some(applied) = applied(self.tail.next().await?)? {
                return Ok(applied);
            }
        }
    }
}

/// Decodes `event`, or returns `None` if the application has not executed an operation in it.
fn applied<A: Interface>(event: Event) -> Result<Option<Applied<A>>, Error> {
    let outcome = decode(&event.result).ok_or_else(|| ClientError::Unproved {
        reason: "the result is not in the stated encoding".into(),
    })?;
    if outcome.code >= UNFIT && A::decode(&outcome).is_none() {
        return Ok(None);
    }

    let Some(operation) = operation_in::<A>(&event.operation)? else {
        return Ok(None);
    };
    Ok(Some(Applied {
        operation,
        result: verdict::<A>(&outcome)?,
        key: event.client,
        signer: event.signer,
        height: event.height,
    }))
}

/// Decodes an event's operation, or returns `None` for a query or one of the ledger's own.
fn operation_in<A: Interface>(json: &Value) -> serde_json::Result<Option<A::Operation>> {
    if let Some(Ok(bytes)) = json.as_str().map(hex::decode) {
        if typed::as_query(&bytes).is_some() {
            return Ok(None);
        }
        return serde_json::from_slice(&bytes).map(Some);
    }
    if typed::query_from_json(json).is_some() {
        return Ok(None);
    }

    // A member may ignore the request for hex. The ledger's own operations have the field `ledger`,
    // but so can those of an application.
    let operation = serde_json::from_value::<A::Operation>(json.clone());
    if json.get("ledger").is_none() {
        return operation.map(Some);
    }
    let has_field = |operation: &A::Operation| {
        serde_json::to_value(operation).is_ok_and(|fields| fields.get("ledger").is_some())
    };
    Ok(operation.ok().filter(has_field))
}
