//! The `honeybadger` engine: asynchronous BFT consensus, which makes no timing assumptions.
//!
//! It wraps the hbbft crate's implementation of Miller et al., "The Honey Badger of BFT Protocols"
//! (2016), and adds retransmission, crash recovery and key generation. Every protocol message that
//! it sends can be reproduced from its journal. No type of the crate is visible outside this
//! module. See `src/consensus/honeybadger/README.md`.

mod backing;
mod epoch;
mod group;
mod journal;
mod keys;
mod outcome;
mod peers;
mod rule;
mod sequence;
mod shards;
mod topic;
mod wire;

use consortium_machine::Time;

use self::group::Group;
use self::journal::Saved;
use self::rule::Rule;
use self::sequence::Sequence;
use self::wire::{Body, Want};
use super::{
    Engine, EngineInput, EngineOutput, EnginePlugin, EngineProfile, EngineRoles, EngineSetup,
    Finality, ItemJudge, MakeError, PAYLOAD_BYTES_MAX,
};

/// The maximum number of participants. With more, a participant's key generation data would not fit
/// in one proposal.
const PARTICIPANTS_MAX: usize = consortium_blocks::genesis::HONEYBADGER_MEMBERS_MAX;

/// The largest `bytes_max` that [`subsets_of`] accepts, because a contribution must fit in one
/// message.
pub const CONTRIBUTION_BYTES_MAX: usize = 512 << 10;

/// This engine's entry in the registry.
pub static PLUGIN: EnginePlugin = EnginePlugin {
    name: "honeybadger",
    about: "asynchronous BFT consensus, which needs no bound on network delays",
    roles: EngineRoles {
        gates_group: true,
        orders_committee: true,
    },
    finality: |_| Finality::Certificate,
    make: |setup| make(setup, Rule::Gate(None)),
};

/// Calls [`subsets_of`] with a limit of [`PAYLOAD_BYTES_MAX`].
///
/// # Errors
///
/// The same as for [`subsets_of`].
pub fn subsets(setup: EngineSetup) -> Result<Box<dyn Engine>, MakeError> {
    subsets_of(setup, PAYLOAD_BYTES_MAX)
}

/// Creates an engine that emits, at each height, the contributions of at least n − f participants
/// (an asynchronous common subset).
///
/// Each correct replica must submit a contribution of at most `bytes_max` bytes for every height
/// that is [open](open_place). Only its first contribution counts. The emitted payload is an
/// encoded `Vec<(MemberId, Bytes)>`, sorted by member. A contribution that is too long or
/// unreadable appears as empty.
///
/// # Errors
///
/// Returns a [`MakeError`] if `bytes_max` is too large or the setup is invalid.
pub fn subsets_of(setup: EngineSetup, bytes_max: usize) -> Result<Box<dyn Engine>, MakeError> {
    if bytes_max > CONTRIBUTION_BYTES_MAX {
        return Err(needs("contributions of at most 512 KiB"));
    }
    make(setup, Rule::Subsets { bytes_max })
}

/// Returns the height that the sender of `message` claims to be working on. Returns `None` for a
/// key generation message. Also returns `None` if the sender has proposed nothing and only asks
/// whether it has fallen behind.
pub fn open_place(message: &[u8]) -> Option<u64> {
    let (head, body) = wire::split(message)?;
    let is_idle = wire::bytes_of(&Body::Ask(Want::Backings)) == body;
    (head.slot.place > 0 && !is_idle).then_some(head.slot.place)
}

fn make(setup: EngineSetup, rule: Rule) -> Result<Box<dyn Engine>, MakeError> {
    if !setup.participants.is_sorted_by(|a, b| a.id < b.id) {
        return Err(MakeError::Participants);
    }
    if setup.participants.len() > PARTICIPANTS_MAX {
        return Err(needs("at most 128 participants"));
    }

    let saved = Saved::read(&setup.chain, &setup.journal)?;
    let mark = setup.emitted;
    Ok(Box::new(HoneyBadger {
        sequence: Group::of(setup, rule).map(|group| Sequence::new(group, mark, saved)),
        ignored: 0,
    }))
}

fn needs(what: &'static str) -> MakeError {
    let name = PLUGIN.name;
    MakeError::Missing { name, what }
}

/// Adapts the protocol to the [`Engine`] trait.
struct HoneyBadger {
    /// The protocol state, or `None` if this member only observes. An observer learns the results
    /// from other members.
    sequence: Option<Sequence>,
    ignored: u64,
}

impl Engine for HoneyBadger {
    fn name(&self) -> &'static str {
        PLUGIN.name
    }

    fn finality(&self) -> Finality {
        Finality::Certificate
    }

    fn is_heavy(&self) -> bool {
        true
    }

    fn handle(&mut self, now: Time, input: EngineInput, out: &mut Vec<EngineOutput>) {
        let is_used = match &mut self.sequence {
            Some(sequence) => sequence.handle(now, input, out),
            None => false,
        };
        self.ignored += u64::from(!is_used);
    }

    fn ignored(&self) -> u64 {
        self.ignored
    }

    fn judge_by(&mut self, judge: ItemJudge) {
        if let Some(sequence) = &mut self.sequence
            && let Rule::Gate(held) = &mut sequence.group.rule
        {
            *held = Some(judge);
        }
    }

    fn agrees(&self) -> bool {
        true
    }

    fn configure(&mut self, parameters: &[(&str, &str)]) -> Result<(), String> {
        let mut encrypts = false;
        let mut is_coin_public = false;
        for parameter in parameters {
            match *parameter {
                ("encrypt", value @ ("true" | "false")) => encrypts = value == "true",
                ("coin", value @ ("secret" | "public")) => is_coin_public = value == "public",
                ("encrypt", _) => return Err("'encrypt' must be true or false".into()),
                ("coin", _) => return Err("'coin' must be secret or public".into()),
                (name, _) => {
                    return Err(format!("unknown parameter '{name}'; use encrypt or coin"));
                }
            }
        }

        if encrypts && is_coin_public {
            return Err(
                "'encrypt' requires secret keys, so remove 'coin=public', which runs without \
                 them"
                    .into(),
            );
        }

        if let Some(sequence) = &mut self.sequence {
            sequence.group.encrypts = encrypts;
            sequence.group.is_coin_public = is_coin_public;
        }
        Ok(())
    }

    fn profile(&self) -> Option<EngineProfile> {
        Some(EngineProfile {
            needs: "fewer than a third of the members faulty; no bound on delays",
            gives: "at a fork, all correct members execute the same block",
            costs: "about 5n³ messages in 7 or more steps; for up to about 16 members",
        })
    }

    fn held_bytes(&self) -> usize {
        self.sequence.as_ref().map_or(0, Sequence::held_bytes)
    }
}

#[cfg(test)]
mod tests;
