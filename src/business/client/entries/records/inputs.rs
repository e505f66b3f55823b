//! Reads the other keys that a private rule or a formula needs. A record in breach has no value.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_engine_client::unstable::lock;
use consortium_records::Mode;
use consortium_records::unstable::is_total_key;
use tokio::sync::OnceCell;

use super::breach::INPUT_DEPTH;
use super::open::Opening;
use super::rules::{Other, Pending, State, Write};
use super::seen::{Seen, UNCHECKED};
use super::versions::Version;
use crate::entries::{Entry, Error};

/// A key that a pending transaction reads, as it is before that transaction.
#[derive(Clone)]
pub(super) struct Input {
    /// The version as the ledger stores it.
    pub(super) entry: Entry,
    value: Seen,
}

/// The inputs that one opening has read, by key. Each round of a write has a new opening.
#[derive(Default)]
pub(super) struct Inputs(Mutex<BTreeMap<Bytes, Arc<OnceCell<Input>>>>);

impl Opening {
    /// Returns the values of `key` before and after the write.
    #[crate::compiled_once]
    pub(super) async fn other(&self, key: &Bytes, write: &Write<'_>) -> Result<Other, Error> {
        let depth = match write.state {
            State::Pending(pending) => return self.pending_other(key, pending).await,
            State::Written { depth } | State::Correction { depth } => depth,
        };
        if let Some(total) = write.rulebook.private_total(key) {
            return self.total_around(&total, write, depth).await;
        }

        let version = self.input_version(key, Some(write.time_us)).await?;
        let after = self.value_of(&version, depth.checked_sub(1)).await?;
        let mut before = after.clone();
        if version.entry.time_us == Some(write.time_us) {
            let earlier_us = write.time_us.saturating_sub(1);
            let earlier = self.input_version(key, Some(earlier_us)).await?;
            before = self.value_of(&earlier, depth.checked_sub(1)).await?;
        }
        Ok(Other {
            before,
            after,
            guard: None,
        })
    }

    /// Returns the present value of `key`, and the one that the `pending` transaction leaves.
    #[crate::compiled_once]
    pub(super) async fn pending_other(
        &self,
        key: &Bytes,
        pending: &Pending<'_>,
    ) -> Result<Other, Error> {
        if let Some(total) = pending.rulebook.private_total(key) {
            return self.pending_total(&total, pending).await;
        }

        // Only a formula reads a public total here, and it does not need the later value.
        if is_total_key(key) {
            let (value, version) = self.kept_total(key).await?;
            return Ok(Other {
                before: Seen::plain(&value),
                after: Seen::Unknown,
                guard: Some((key.clone(), version)),
            });
        }

        let input = self.present_input(key).await?;
        let before = input.value;
        let space = pending.rulebook.space_of(key);
        let can_change = space.is_some_and(|space| space.settings.mode != Mode::Once);
        let guard = match input.entry.version {
            Some(number) if can_change && !pending.changes.contains_key(key) => {
                Some((key.clone(), number))
            }
            Some(_) | None => None,
        };
        Ok(Other {
            after: pending.changes.get(key).unwrap_or(&before).clone(),
            before,
            guard,
        })
    }

    /// Returns `key` as this opening has first read it, so that all formulas and rules of a
    /// transaction see the version that its guard requires.
    #[crate::compiled_once]
    pub(super) async fn present_input(&self, key: &Bytes) -> Result<Input, Error> {
        let cell = Arc::clone(lock(&self.inputs.0).entry(key.clone()).or_default());
        let read = async {
            let version = self.input_version(key, None).await?;
            let value = self.value_of(&version, Some(INPUT_DEPTH)).await?;
            let entry = version.entry;
            Ok::<_, Error>(Input { entry, value })
        };
        let input = cell.get_or_try_init(|| read).await?;
        Ok(input.clone())
    }

    /// Returns the value that `version` gives to a rule. Without a `depth`, it is not checked.
    pub(super) async fn value_of(
        &self,
        version: &Version,
        depth: Option<usize>,
    ) -> Result<Seen, Error> {
        let (Some(depth), Some(_)) = (depth, &version.record) else {
            return Ok(version.seen.clone());
        };

        Ok(match self.dispute_of(version, depth).await? {
            None => version.seen.clone(),
            Some(dispute) if dispute.breach.is_unchecked => Seen::Lost(UNCHECKED),
            Some(_) => Seen::Disputed(version.entry.key.clone()),
        })
    }
}
