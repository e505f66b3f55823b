//! Supports simulation runs whose committee is a random sample, in which members generate a
//! threshold key.
//!
//! As in `node`, each member submits its contributions to the key as transactions. The number of
//! faulty members is limited so that every possible sample tolerates them.

use consortium_blocks::{Call, Transaction, ViewRules};
use consortium_committee::{Height, Risk};
use consortium_membership::register::Stage;
use consortium_replica::{Applied, Command};

use super::clients;
use crate::Options;
use crate::oracles::ledger::faulty_max;
use crate::world::World;

/// With this many members or more, the committee is a sample.
const EVERYONE_BELOW: u32 = 5;
/// The size of a sampled committee. The sampling rules assume that a tenth of the members is
/// faulty. With fewer than ten members, that means at most one faulty member, and a committee of
/// four tolerates one.
const SEATS: usize = 4;
/// The number of blocks after which a transaction that contributes to the threshold key expires.
const EXPIRY_BLOCKS: u64 = 64;
/// The minimum number of blocks between two submissions of the same contribution.
const REST_BLOCKS: u64 = 4;

/// A member's latest contribution to generating a threshold key. The fields are the key generation
/// attempt, the stage within that attempt, and the height at which the contribution was submitted.
pub(crate) type Part = (Call, Stage, Height);

/// Adapts `rules` so that the committee is a sample.
pub(crate) fn rules(rules: ViewRules) -> ViewRules {
    ViewRules {
        rotation_blocks: rules.rotation_blocks.max(8),
        assemble_blocks: 4,
        everyone_below: EVERYONE_BELOW,
        risk: Risk {
            byzantine_ppm: 100_000,
            crashed_ppm: 0,
            ..rules.risk
        },
    }
}

impl Options {
    /// Returns how many members may be faulty at the same time.
    pub(crate) fn bearable(&self) -> usize {
        if self.sample {
            faulty_max(SEATS)
        } else {
            faulty_max(self.members)
        }
    }
}

impl World {
    /// Submits a member's contribution to the threshold key, if the key generation in progress is
    /// waiting for one.
    pub(crate) fn give_part(&mut self, index: usize, applied: &Applied) {
        let height = applied.block.header.height;
        let member = &mut self.members[index];
        let Some(running) = &member.running else {
            return;
        };
        let register = running.replica.ledger().register();
        let Some(generation) = register.generation() else {
            return;
        };

        let call = generation.call();
        let next = height.next();
        let stage = generation.stage(next);
        let is_said = member.part.is_some_and(|(said_call, said_stage, said_at)| {
            said_call == call && said_stage == stage && height < said_at.plus(REST_BLOCKS)
        });
        if is_said {
            return;
        }

        let Some(secret) = member.keys.called(&call) else {
            return;
        };
        let Some(operation) = generation.owed(&member.id, secret, next) else {
            return;
        };
        member.part = Some((call, stage, height));

        let most = self.ground.genesis.parameters.expiry_blocks_max;
        let transaction = Transaction {
            sequence: self.rng.next_u64(),
            expiry: height.plus(EXPIRY_BLOCKS.min(most.into())),
            operation: operation.to_bytes().into(),
        };
        let chain = self.ground.genesis.chain();
        let submission = clients::signed(&chain, &member.identity, vec![transaction]);
        self.command_later(1, index, Command::Submit(submission));
    }
}
