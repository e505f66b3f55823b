//! Turns the ledger's verified events into an application's operations and results.

use std::collections::VecDeque;
use std::marker::PhantomData;

use bytes::Bytes;
use consortium_api::{Event, EventFilter};
use consortium_application::kv::UNFIT;
use consortium_application::typed::{self, Interface};
use consortium_blocks::Outcome;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};
use consortium_engine_client::{ClientError, Tail};
use consortium_membership::register::{self, Act, Done, is_own};
use serde_json::Value;

use crate::Error;
use crate::client::{Verdict, decode, verdict};

/// The number of ballots that are remembered, which is several times as many as can be open.
const BALLOTS_MAX: usize = 1024;

/// An operation that the application `A` has executed.
#[non_exhaustive]
pub struct Applied<A: Interface> {
    /// The operation.
    pub operation: A::Operation,
    /// The application's reply or its error.
    pub result: Verdict<A>,
    /// The key that has signed the operation, or `None` if the members have approved it by ballot.
    pub key: Option<PublicKey>,
    /// The name that the key had, such as `alice` or `alice/billing`.
    pub signer: Option<String>,
    /// The height of the operation's block.
    pub height: Height,
}

/// The operations of all clients in the ledger's order. See [`crate::Client::follow`].
///
/// Each one is verified, so a member can neither invent, change nor omit one. Queries and the
/// ledger's own transactions are skipped.
pub struct Follower<A> {
    tail: Tail,
    ballots: Ballots,
    application: PhantomData<fn() -> A>,
}

impl<A: Interface> Follower<A> {
    pub(crate) fn new(tail: Tail) -> Self {
        // A proof covers the bytes of an operation, even if this program cannot display them.
        let mut all = EventFilter::default();
        all.has_hex_operations = true;
        Self {
            tail: tail.only(all),
            ballots: Ballots::default(),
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
    /// is unknown or cannot be decoded, and another call continues after it.
    pub async fn next(&mut self) -> Result<Applied<A>, Error> {
        loop {
            let event = self.tail.next().await?;
            if let Some(applied) = self.applied(event)? {
                return Ok(applied);
            }
        }
    }

    /// Decodes `event`, or returns `None` if the application has not executed an operation in it.
    fn applied(&mut self, event: Event) -> Result<Option<Applied<A>>, Error> {
        let outcome = decode(&event.result).ok_or_else(|| ClientError::Unproved {
            reason: "the result is not in the stated encoding".into(),
        })?;
        if outcome.code >= UNFIT && A::decode(&outcome).is_none() {
            return Ok(None);
        }

        let mut bytes = bytes_of(&event.operation)?;
        let mut key = Some(event.client);
        let mut signer = event.signer;
        if is_own(&bytes) {
            let Some(approved) = self.ballots.approved(&bytes, &outcome, event.sequence)? else {
                return Ok(None);
            };
            bytes = approved.into();
            key = None;
            signer = None;
        }
        if typed::as_query(&bytes).is_some() {
            return Ok(None);
        }

        Ok(Some(Applied {
            operation: serde_json::from_slice(&bytes)?,
            result: verdict::<A>(&outcome)?,
            key,
            signer,
            height: event.height,
        }))
    }
}

/// Returns the bytes of an event's operation.
fn bytes_of(operation: &Value) -> serde_json::Result<Vec<u8>> {
    let in_hex = |digits: &Value| hex::decode(digits.as_str()?).ok();
    if let Some(bytes) = in_hex(operation) {
        return Ok(bytes);
    }
    if operation.get("ledger").is_some()
        && let Some(bytes) = in_hex(&operation["bytes"])
        && is_own(&bytes)
    {
        return Ok(bytes);
    }

    // A member may ignore the request for hex.
    match typed::query_from_json(operation) {
        Some(query) => typed::encode_query(query),
        None => typed::encode_operation(operation),
    }
}

/// The newest ballots on the application's operations. The deciding vote executes the operation and
/// returns the application's result, but it contains only the ballot's id.
#[derive(Default)]
struct Ballots(VecDeque<(Digest, Bytes)>);

impl Ballots {
    /// Returns the application's operation that the ledger's `own` one has executed, if any.
    fn approved(
        &mut self,
        own: &[u8],
        outcome: &Outcome,
        position: u64,
    ) -> Result<Option<Bytes>, Error> {
        let id = if let Ok(register::Operation::Approve(id)) = register::Operation::from_bytes(own)
        {
            id
        } else if let Ok(act) = Act::from_bytes(own)
            && let Some(id) = act.ballot()
            && let Act::MoveApplication(operation) = act
        {
            self.0.retain(|(known, _)| *known != id);
            self.0.push_front((id, operation));
            self.0.truncate(BALLOTS_MAX);
            id
        } else {
            return Ok(None);
        };

        let done = if outcome.code == 0 {
            Done::from_bytes(&outcome.bytes)
        } else {
            None
        };
        match (self.0.iter().find(|(known, _)| *known == id), done) {
            (_, Some(Done::Open { ballot, .. })) if ballot == id => Ok(None),
            (Some((_, operation)), _) => Ok(Some(operation.clone())),
            // The ballot was about the membership.
            (None, Some(_)) => Ok(None),
            (None, None) => Err(Error::UnknownBallot { position }),
        }
    }
}
