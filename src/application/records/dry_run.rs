//! Tries a write on a temporary copy of the state, with the code that executes real ones.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::super::tree::Cache;
use super::super::{Block, Outcome, Signers, kv};
use super::Records;
use super::budget::{Budget, Limits, Meter};
use super::counters::{Counters, Tally};
use super::draft::{Draft, State};
use super::execute::Step;
use super::operation::Operation;
use super::removals::Removals;
use super::rights::Spaces;

/// What a write depends on besides the rows. Taking this copy needs constant time.
pub(super) struct Derived {
    spaces: Spaces,
    removals: Removals,
    limits: Limits,
    key_bytes: Tally,
    stored_bytes: Tally,
}

impl Derived {
    pub(super) fn of(records: &Records) -> Self {
        let counters = &records.draft.counters;
        Self {
            spaces: records.spaces.clone(),
            removals: records.removals.clone(),
            limits: records.limits,
            key_bytes: counters.key_bytes.clone(),
            stored_bytes: counters.stored_bytes.clone(),
        }
    }

    /// See `Reader::dry_run`.
    pub(super) fn dry_run(
        &self,
        state: &State,
        block: &Block<'_>,
        signers: &Signers,
    ) -> Option<(Outcome, Vec<Bytes>)> {
        let (bytes, signer) = (*block.operations.first()?, signers.of(0));
        let mut keys = named_keys(bytes)?;
        let mut draft = Draft::new(state.clone(), Cache::full(), Counters::default());
        draft.counters.key_bytes = self.key_bytes.clone();
        draft.counters.stored_bytes = self.stored_bytes.clone();
        let used = [&self.key_bytes, &self.stored_bytes, &self.spaces.counts];
        let mut budget = Budget::new(self.limits, used, signers);
        budget.checks.reads = Some(Vec::new());
        let in_effect = signers.rules().has_quotas().then_some(&mut budget);
        let step = Step {
            draft: &mut draft,
            spaces: &mut self.spaces.clone(),
            removals: &mut self.removals.clone(),
            meter: Meter::new(in_effect, signer, bytes.len()),
            block,
            signer,
            cosigners: &[],
            signers,
            returned: &mut BTreeMap::new(),
        };
        let outcome = step.run(bytes);
        keys.extend(budget.checks.reads.into_iter().flatten());
        Some((outcome, keys))
    }
}

/// Returns the keys in the conditions and changes of `operation`, or `None` if it is not a write.
fn named_keys(operation: &[u8]) -> Option<Vec<Bytes>> {
    use kv::Operation::{CompareAndSet, Delete, Get, Put, Raw};
    if let Ok(Operation::Transact(all)) = Operation::from_bytes(operation) {
        let conditions = all.conditions.into_iter().map(|(key, _)| key);
        let changes = all.changes.into_iter().map(|(key, _)| key);
        return Some(conditions.chain(changes).collect());
    }
    match kv::Operation::from_bytes(operation).ok()? {
        Put { key, .. } | Delete { key } | CompareAndSet { key, .. } => {
            Some(vec![Bytes::copy_from_slice(key)])
        }
        Get { .. } | Raw { .. } => None,
    }
}
