//! Checks safety whenever a correct member's engine finalizes a block or reports a fault.
//!
//! The oracle survives crashes and sees all members, so it also detects contradictions across
//! restarts and between members. The simulation in `world` checks liveness.

use std::collections::{BTreeMap, BTreeSet};

use consortium_committee::MemberId;
use consortium_crypto::Digest;

use super::chain::TRUNK;
use super::scenario::Scenario;
use crate::{Agreed, Conflict, EngineFault, EngineFaultKind, Item, Mark};

/// The memory that an engine may use per participant. With four participants, an engine may
/// therefore use four times this amount. The backlog scenario tests the limit by submitting twice
/// that total.
const HELD_BYTES_MAX: usize = 256 << 10;

/// The history of a simulation run. The oracle compares each engine output with this history to
/// detect safety violations.
pub(super) struct Oracle {
    scenario: Scenario,
    pub(super) twins: BTreeSet<MemberId>,
    pub(super) submitted: BTreeSet<Digest>,
    /// The lowest height at which each member reported a conflict.
    pub(super) conflicts: BTreeMap<MemberId, u64>,
    /// The branch of the first block that was finalized after the fork point.
    branch: Option<bool>,
}

impl Oracle {
    pub(super) fn new(scenario: Scenario) -> Self {
        Self {
            scenario,
            twins: BTreeSet::new(),
            submitted: BTreeSet::new(),
            conflicts: BTreeMap::new(),
            branch: None,
        }
    }

    pub(super) fn emission(
        &mut self,
        by: MemberId,
        last: Mark,
        agreed: &Agreed,
    ) -> Result<(), String> {
        let from = agreed.from;
        let place = agreed.item.place;
        if from != last.place + 1 || place < from {
            return Err(format!(
                "the engine emits heights {from} to {place} but was at {}",
                last.place
            ));
        }

        let branch = match self.scenario.branch_of(&agreed.item) {
            Some(branch) if self.submitted.contains(&agreed.item.digest) => branch,
            _ => {
                return Err(format!(
                    "at height {place}, the engine emits an item that no host submitted"
                ));
            }
        };

        if place > TRUNK && *self.branch.get_or_insert(branch) != branch {
            return Err(format!(
                "the engine emits height {place} of one branch after an item of the other \
                 branch of the fork"
            ));
        }

        if self.conflicts.get(&by).is_some_and(|dead| place > *dead) {
            return Err(format!(
                "the engine emits height {place}, although it reported a conflict at a lower \
                 height"
            ));
        }

        Ok(())
    }

    pub(super) fn fault(&mut self, by: MemberId, fault: &EngineFault) -> Result<(), String> {
        match (fault.what, fault.who) {
            (_, Some(who)) if self.scenario.is_hostile || self.twins.contains(&who) => Ok(()),
            (EngineFaultKind::DeadView, _) => {
                let place = self
                    .proved(&fault.evidence)
                    .ok_or("reports a fork without proof")?;
                let lowest = self.conflicts.entry(by).or_insert(place);
                *lowest = place.min(*lowest);
                Ok(())
            }
            _ => Err(format!("blames a correct member: {fault:?}")),
        }
    }

    pub(super) fn memory(held_bytes: usize, participants: usize) -> Result<(), String> {
        let most = HELD_BYTES_MAX * participants.max(4);
        if held_bytes > most {
            return Err(format!(
                "the engine uses {held_bytes} bytes; the limit is {most}"
            ));
        }
        Ok(())
    }

    /// Checks that `evidence` proves a fork, with two certified blocks at one height, and returns
    /// that height.
    fn proved(&self, evidence: &[u8]) -> Option<u64> {
        let Conflict {
            place,
            emitted,
            other: digest,
            other_payload: payload,
            ..
        } = Conflict::from_bytes(evidence).ok()?;

        let is_second = self.scenario.branch_of(&Item {
            place,
            digest,
            payload,
        })?;

        let rival = self.scenario.item(place, !is_second).digest;
        let is_fork = self.scenario.fork.is_some() && emitted == rival && emitted != digest;
        is_fork.then_some(place)
    }
}
