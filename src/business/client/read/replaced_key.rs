//! Stops a follower whose key has been replaced or revoked, before it passes confidential data.
//!
//! Such a follower would pass records on without the values that it cannot decrypt, and save its
//! position. The new key would continue from there, and never send them again. The stream
//! therefore fails at the first event after the loss that mentions a confidential key, and the new
//! key continues with that event. This includes the grants for the new key, which cause reloads.
//!
//! A key can be a reader without ever having had a name, so the lack of a name is not enough. The
//! members' log of clients must show the revocation, or the stream must have seen the key with a
//! name. No proof shows either, so f + 1 members must agree.

use consortium_api::{Ballots, Event, Problem, ProblemCode, Signers};
use consortium_application::Application;
use consortium_committee::Height;
use consortium_confidential::PRIVATE;
use consortium_crypto::PublicKey;
use consortium_engine_client::unstable::{EventGate, since, with_gate};
use consortium_machine::business_mutants::Bug;
use consortium_membership::register::is_own;
use consortium_records::Records;

use crate::private_prefix::is_possible;
use crate::{Api, AskError, Asked, Members, Tail, TrustRoot};

/// Tracks whether a follower's key still has its name, according to the members.
struct KeyWatch {
    members: Members,
    faults: usize,
    key: PublicKey,
    /// The height of the state on which the members last reported.
    checked_at: Option<Height>,
    was_named: bool,
    /// The height from which the key may lack the name that it had.
    lost_at: Option<Height>,
}

impl Members {
    /// Follows the verified events for a program that decrypts them with the key `reader`. If that
    /// key loses its name, the stream fails at the next event with confidential data, and
    /// [`AskError::is_key_replaced`] is true for the error.
    pub fn events_for(&self, reader: Option<PublicKey>, from: u64, rules: &TrustRoot) -> Tail {
        let tail = self.events(from).verified(rules);
        if let Some(key) = reader
            && is_possible(rules.genesis())
        {
            let watch = KeyWatch {
                members: self.clone(),
                faults: rules.faults(),
                key,
                checked_at: None,
                was_named: false,
                lost_at: None,
            };
            return with_gate(tail, Box::new(watch));
        }
        tail
    }
}

impl EventGate for KeyWatch {
    fn admit<'a>(&'a mut self, event: &'a Event) -> Asked<'a, ()> {
        Box::pin(self.admit_event(event))
    }
}

impl KeyWatch {
    /// Fails if the follower must not pass `event`. It is safe to cancel.
    async fn admit_event(&mut self, event: &Event) -> Result<(), AskError> {
        if event.result.code != 0 || Bug::ReplacedKeyIgnored.is_planted() {
            return Ok(());
        }

        // Only the ledger's own operations change names. A key can also get its name back, so the
        // members are asked again before every failure.
        let is_outdated = self
            .checked_at
            .is_none_or(|height| height < event.height && is_ledger_operation(event));
        if is_outdated || self.blocks(event) {
            Box::pin(self.check(event.height)).await?;
        }
        if !self.blocks(event) {
            return Ok(());
        }

        Err(AskError::Problem(Problem::new(
            409,
            ProblemCode::KeyReplaced,
            "the reader's key has been replaced or revoked, so only its new key can continue",
            "restart the program with the new key, from the same position",
        )))
    }

    fn blocks(&self, event: &Event) -> bool {
        if self.lost_at.is_none_or(|height| event.height < height) {
            return false;
        }

        // A value that merely contains the prefix only makes the follower stop earlier.
        operation_bytes(event).is_none_or(|bytes| {
            let mut windows = bytes.windows(PRIVATE.len());
            windows.any(|window| window == PRIVATE.as_bytes())
        })
    }

    /// Asks the members about a state that includes the block at `floor`.
    async fn check(&mut self, floor: Height) -> Result<(), AskError> {
        let (is_named, height) = self.is_named(floor).await?;
        if is_named {
            self.was_named = true;
            self.lost_at = None;
        } else if self.lost_at.is_none() {
            // The log lacks identity keys, and the oldest changes of clients.
            let revoked_at = self.revoked_at(height).await?;
            self.lost_at = revoked_at.or(self.was_named.then_some(floor));
        }

        self.checked_at = Some(height);
        Ok(())
    }

    /// Returns whether the key has a name at a height from `floor` on, and that height.
    #[crate::compiled_once]
    async fn is_named(&self, floor: Height) -> Result<(bool, Height), AskError> {
        let key = self.key;
        let limit = self.members.limit();
        let ask = |api: Api| async move {
            let keys = [key.to_string()];
            let request = || api.signers_named(&keys, limit);
            let list = since(floor, request, |list: &Signers| list.height).await;
            list.map(|list| (list.entry_of(&key).is_some(), list.height))
        };

        let agreed = self
            .members
            .agreed(self.faults, ask, |one, other| one.0 == other.0);
        agreed.await?.into_iter().min().ok_or(AskError::Silent)
    }

    /// Returns the height of the key's revocation, if the log of a state from `floor` on shows it.
    #[crate::compiled_once]
    async fn revoked_at(&self, floor: Height) -> Result<Option<Height>, AskError> {
        let key = self.key;
        let limit = self.members.limit();
        let ask = |api: Api| async move {
            let request = || api.ballots(true, limit);
            match since(floor, request, |log: &Ballots| log.height).await {
                // A token that may read the events need not have access to the log.
                Err(error) if error.is_access_denied() => Ok(None),
                log => log.map(|log| revocation_in(&log, &key)),
            }
        };

        let agreed = self
            .members
            .agreed(self.faults, ask, |one, other| one == other);
        Ok(agreed.await?.into_iter().next().flatten())
    }
}

fn revocation_in(log: &Ballots, key: &PublicKey) -> Option<Height> {
    if !log.shows_revoked(key) {
        return None;
    }

    let digits = key.to_string();
    let mut entries = log.clients.iter();
    let newest = entries.rfind(|entry| entry.what.split(' ').nth(1) == Some(digits.as_str()));
    newest.map(|entry| entry.height)
}

/// Decodes only the first byte of the operation, because this runs for every event.
fn is_ledger_operation(event: &Event) -> bool {
    let Some(first) = hex_digits(event).and_then(|digits| digits.get(..2)) else {
        return false;
    };
    const_hex::decode(first).is_ok_and(|bytes| is_own(&bytes))
}

/// Returns the operation of an event of `records` or `kv` as it was signed.
pub(crate) fn operation_bytes(event: &Event) -> Option<Vec<u8>> {
    match hex_digits(event) {
        Some(digits) => const_hex::decode(digits).ok(),
        None => Records::new().operation_from_json(&event.operation).ok(),
    }
}

fn hex_digits(event: &Event) -> Option<&str> {
    let json = &event.operation;
    json.get("bytes").unwrap_or(json).as_str()
}
