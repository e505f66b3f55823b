//! Tries a write on a temporary copy of the state, with the code that executes real ones.
//!
//! For a proposal, it also tries the terms as if all parties had accepted them.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::{Block, Outcome, Signer, Signers, Tried, kv};
use consortium_blocks::Feature;
use consortium_crypto::{Digest, PublicKey};

use crate::encoding::agreement::Proposal;
use crate::encoding::operation::Operation;
use crate::encoding::space::Who;
use crate::encoding::update::Update;
use crate::features::budget::{Budget, Limits, Meter};
use crate::features::step::Step;
use crate::merkle::tree::Cache;
use crate::state::counters::{Counters, Tally};
use crate::state::draft::Draft;
use crate::state::removals::Removals;
use crate::state::spaces::Spaces;
use crate::state::trees::State;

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
        let mut keys = named_keys(bytes)?;

        let mut tried = self.try_step(state, block, signers, |step| step.run(bytes));
        if tried.outcome.code == 0
            && let Ok(Operation::Propose(proposal)) = Operation::from_bytes(bytes)
        {
            tried = self.try_step(state, block, signers, |step| step.try_terms(proposal));
        }

        if tried.outcome.code != 0 && keys.len() == 1 {
            tried.failed_key = keys.first().cloned();
        }
        keys.append(&mut tried.keys);
        Some(Tried::new(tried.outcome, keys, tried.failed_key))
    }

    /// Calls `run` as the only step of `block`. The result has the keys that rules have read.
    fn try_step(
        &self,
        state: &State,
        block: &Block<'_>,
        signers: &Signers,
        run: impl FnOnce(Step<'_, '_>) -> Outcome,
    ) -> Tried {
        let signer = signers.of(0);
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
            meter: Meter::new(in_effect, signer, block.operations[0].len()),
            block,
            signer,
            cosigners: &[],
            signers,
            returned: &mut BTreeMap::new(),
            failed_key: &mut failed_key,
        };
        let outcome = run(step);

        Tried::new(outcome, budget.checks.reads.unwrap_or_default(), failed_key)
    }
}

impl Step<'_, '_> {
    /// Executes the terms of `proposal` as if all its parties had accepted them.
    fn try_terms(mut self, proposal: Proposal) -> Outcome {
        if proposal.update.is_some() {
            self.meter.allow_update();
        }
        let ordinary = || Update::from(proposal.transaction);
        let terms = proposal.update.unwrap_or_else(ordinary);

        let mut parties = Vec::from_iter(proposal.parties);
        parties.sort_by_cached_key(ToString::to_string);
        let acceptors = Vec::from_iter(parties.into_iter().filter_map(as_signer));

        let proposer = self.signer;
        match self.execute_terms(terms, proposer, &acceptors) {
            Ok(_) => kv::outcome(kv::Code::Done, Bytes::new()),
            Err(refusal) => refusal,
        }
    }
}

/// Returns a signer with the name of `party`. The key with which it will accept is not known.
fn as_signer(party: Who) -> Option<Signer> {
    let key = PublicKey(Digest::ZERO);
    match party {
        Who::Member(member) => Some(Signer::Member {
            key,
            member: member.into(),
        }),
        Who::Client(member, name) => Some(Signer::Client {
            key,
            member: member.into(),
            name: name.into(),
        }),
        Who::Key(_) | Who::Everybody => None,
    }
}

/// Returns the keys in the conditions and changes of `operation`, or `None` if it is not a write.
fn named_keys(operation: &[u8]) -> Option<Vec<Bytes>> {
    use kv::Operation::{CompareAndSet, Delete, Get, Put, Raw};
    if let Ok(decoded @ (Operation::Transact(_) | Operation::Update(_) | Operation::Propose(_))) =
        Operation::from_bytes(operation)
    {
        let mut all = decoded.outline()?.into_owned();
        if matches!(decoded, Operation::Propose(_)) {
            all = all.without_title();
        }
        all.take_declaration();

        return Some(all.keys().cloned().collect());
    }

    match kv::Operation::from_bytes(operation).ok()? {
        Put { key, .. } | Delete { key } | CompareAndSet { key, .. } => {
            Some(vec![Bytes::copy_from_slice(key)])
        }
        Get { .. } | Raw { .. } => None,
    }
}
