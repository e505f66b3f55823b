//! Tries a write on a temporary copy of the state, with the code that executes real ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_blocks::Feature;

use crate::records::encoding::operation::Operation;
use crate::records::features::budget::{Budget, Limits, Meter};
use crate::records::features::step::Step;
use crate::records::state::counters::{Counters, Tally};
use crate::records::state::draft::{Draft, State};
use crate::records::state::removals::Removals;
use crate::records::state::spaces::Spaces;
use crate::tree::Cache;
use crate::{Block, Signers, Tried, kv};

/// What a write depends on besides the rows. Taking this copy needs constant time.
pub(crate) struct Derived {
    pub(super) spaces: Spaces,
    removals: Removals,
    limits: Limits,
    key_bytes: Tally,
    stored_bytes: Tally,
}

impl Derived {
    pub(crate) fn of(
        counters: &Counters,
        spaces: &Spaces,
        removals: &Removals,
        limits: Limits,
    ) -> Self {
        Self {
            spaces: spaces.clone(),
            removals: removals.clone(),
            limits,
            key_bytes: counters.key_bytes.clone(),
            stored_bytes: counters.stored_bytes.clone(),
        }
    }

    /// See `Reader::try_write`.
    pub(crate) fn dry_run(
        &self,
        state: &State,
        block: &Block<'_>,
        signers: &Signers,
    ) -> Option<Tried> {
        let bytes = *block.operations.first()?;
        let signer = signers.of(0);
        let mut keys = named_keys(bytes)?;

        let mut draft = Draft::new(state.clone(), Cache::default(), Counters::default());
        draft.begin_block(signers);
        draft.counters.key_bytes = self.key_bytes.clone();
        draft.counters.stored_bytes = self.stored_bytes.clone();

        let used = [&self.key_bytes, &self.stored_bytes, &self.spaces.counts];
        let mut budget = Budget::new(self.limits, used, signers);
        budget.checks.reads = Some(Vec::new());
        let in_effect = signers.rules().has(Feature::Quotas).then_some(&mut budget);

        let mut failed_key = None;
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
            failed_key: &mut failed_key,
        };
        let outcome = step.run(bytes);

        if outcome.code != 0 && keys.len() == 1 {
            failed_key = keys.first().cloned();
        }
        keys.extend(budget.checks.reads.into_iter().flatten());
        Some(Tried {
            outcome,
            keys,
            failed_key,
        })
    }
}

/// Returns the keys in the conditions and changes of `operation`, or `None` if it is not a write.
fn named_keys(operation: &[u8]) -> Option<Vec<Bytes>> {
    use kv::Operation::{CompareAndSet, Delete, Get, Put, Raw};
    if let Ok(Operation::Transact(mut all)) = Operation::from_bytes(operation) {
        all.take_declaration();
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
