//! Generates rules, agreements and confidential writes for simulation runs that use `records`.
//!
//! Many of these operations must name something that the ledger has chosen, such as the id of an
//! agreement or the number of a set of rules. Like a real client, the generator learns these from
//! the results of its earlier operations. It is often behind, so conflicts occur too.

mod expressions;
mod private;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::{Outcome, kv};
use consortium_blocks::Genesis;
use consortium_crypto::{Digest, Domain};
use consortium_membership::register::Act;
use consortium_records::{NewSpace, Operation, Proposal, Rules, Transaction, Who, code_name};
use consortium_rules::RuleSet;
use consortium_sim::Rng;

use self::private::PrivateSpace;
use super::spaces::bytes_of;

/// The number of spaces with rules.
const SPACES: usize = 2;
/// The number of keys in each space.
const KEYS: u64 = 6;
/// A space with this many rules gets no more, because it would soon reject every write.
const RULES_MAX: usize = 3;
/// The number of agreements that the parties still try to accept or reject.
const AGREEMENTS_MAX: usize = 12;

/// What the generator wanted to achieve with an operation.
#[derive(Clone)]
enum Intent {
    /// Gives the space with this index its rules.
    SetRules(usize, RuledSpace),
    Write,
    Propose(Proposal),
    Accept(Digest),
    Reject(Digest),
    /// Advances the confidential space to this stage.
    Private(u32),
    WritePrivate,
}

/// What the generator knows about a space with rules.
#[derive(Clone)]
struct RuledSpace {
    owner: usize,
    number: u32,
    rules: RuleSet,
}

/// The generator's state.
pub(crate) struct Business {
    /// The founders' names.
    members: Vec<String>,
    spaces: [Option<RuledSpace>; SPACES],
    /// The agreements that are believed to be open, oldest first.
    agreements: Vec<(Digest, Proposal)>,
    private: PrivateSpace,
    /// The generated operations by their digests.
    intents: BTreeMap<Digest, Intent>,
    /// How often each kind of operation has had each result, such as `("write", "rule")`.
    pub(crate) results: BTreeMap<(&'static str, &'static str), u64>,
}

impl Business {
    pub(crate) fn new(genesis: &Genesis) -> Self {
        Self {
            members: genesis
                .founders
                .iter()
                .map(|founder| founder.name.clone())
                .collect(),
            spaces: Default::default(),
            agreements: Vec::new(),
            private: PrivateSpace::new(genesis),
            intents: BTreeMap::new(),
            results: BTreeMap::new(),
        }
    }

    /// Returns an operation for the founder with this index, or for a client if it is `None`.
    /// Returns `None` if the signer has nothing to do.
    pub(crate) fn operation(&mut self, founder: Option<usize>, rng: &mut Rng) -> Option<Bytes> {
        let space = rng.index(SPACES);
        let (operation, intent) = match (founder, &self.spaces[space], rng.below(10)) {
            (None, None, _) => return None,
            (None, Some(_), _) | (Some(_), Some(_), 0) => (write(space, rng), Intent::Write),
            (Some(0), _, 5..) => self.private.operation(rng),
            (Some(founder), None, _) => self.create(founder, space, rng),
            (Some(founder), Some(known), 1 | 2) => self.change(founder, space, known, rng),
            (Some(founder), Some(_), _) => {
                let answer = self.answer(founder, rng);
                answer.unwrap_or_else(|| self.propose(founder, space, rng))
            }
        };

        let digest = Digest::of(Domain::Operation, &operation);
        self.intents.insert(digest, intent);
        Some(operation)
    }

    /// Learns from the `outcome` of the operation with this digest, if it is one of ours.
    pub(crate) fn observe(&mut self, operation: &Digest, outcome: &Outcome) {
        let Some(intent) = self.intents.get(operation).cloned() else {
            return;
        };

        let is_done = outcome.code == 0;
        let text = &outcome.bytes[..];
        let mut result = code_name(outcome.code).unwrap_or("refused");
        let kind = match intent {
            Intent::SetRules(space, next) => {
                // Only a vote that leaves its ballot open has a text.
                if is_done && text.is_empty() {
                    self.spaces[space] = Some(next);
                } else if is_done {
                    result = "voted";
                }
                "set rules"
            }
            Intent::Write => "write",
            Intent::Propose(proposal) => {
                let id = str::from_utf8(text).ok().and_then(|id| id.parse().ok());
                if let Some(id) = id {
                    self.agreements.push((id, proposal));
                }
                if self.agreements.len() > AGREEMENTS_MAX {
                    self.agreements.remove(0);
                }
                "propose"
            }
            Intent::Accept(id) => {
                if text.starts_with(b"waiting") {
                    result = "waiting";
                } else {
                    self.agreements.retain(|(open, _)| *open != id);
                }
                "accept"
            }
            Intent::Reject(id) => {
                self.agreements.retain(|(open, _)| *open != id);
                "reject"
            }
            Intent::Private(stage) => {
                if is_done {
                    self.private.reach(stage);
                }
                "set readers"
            }
            Intent::WritePrivate => "write privately",
        };

        *self.results.entry((kind, result)).or_default() += 1;
    }

    fn create(&self, owner: usize, space: usize, rng: &mut Rng) -> (Bytes, Intent) {
        let rules = expressions::with_another(&RuleSet::default(), &self.members, rng);
        let access = Rules {
            writers: [Who::Everybody].into(),
            ..Rules::default()
        };
        let mut new = NewSpace::new(prefix(space), access);
        new.rule_set = Some(rules.to_bytes().into());

        let number = 1;
        let created = RuledSpace {
            owner,
            number,
            rules,
        };
        let operation = bytes_of(&Operation::CreateSpaceWith(Box::new(new)));
        (operation, Intent::SetRules(space, created))
    }

    /// Lets the owner add a rule or try to drop some. The others vote for dropping all of them.
    fn change(
        &self,
        founder: usize,
        space: usize,
        known: &RuledSpace,
        rng: &mut Rng,
    ) -> (Bytes, Intent) {
        let count = known.rules.rules().len();
        let is_vote = founder != known.owner && count > 1;
        let rules = if is_vote || count == RULES_MAX || rng.per_mille(200) {
            RuleSet::default()
        } else {
            expressions::with_another(&known.rules, &self.members, rng)
        };

        let mut operation = bytes_of(&Operation::SetRules {
            prefix: prefix(space).into(),
            replaces: known.number,
            rule_set: rules.to_bytes().into(),
        });
        if is_vote {
            operation = Act::MoveApplication(operation).to_bytes().into();
        }

        let next = RuledSpace {
            owner: known.owner,
            number: known.number + 1,
            rules,
        };
        (operation, Intent::SetRules(space, next))
    }

    /// Proposes a write to the next founder, and sometimes also to the one after it.
    fn propose(&self, founder: usize, space: usize, rng: &mut Rng) -> (Bytes, Intent) {
        let others = self.members.iter().cycle().skip(founder + 1);
        let others = others.take(1 + usize::from(rng.per_mille(300)));
        let parties: BTreeSet<Who> = others.cloned().map(Who::Member).collect();

        let seconds = [1, 600, 600][rng.index(3)];
        let proposal = Proposal::new(parties, seconds, transaction(space, rng));
        let operation = bytes_of(&Operation::Propose(proposal.clone()));
        (operation, Intent::Propose(proposal))
    }

    /// Accepts or rejects an agreement in which the founder is a party.
    fn answer(&self, founder: usize, rng: &mut Rng) -> Option<(Bytes, Intent)> {
        let party = Who::Member(self.members[founder].clone());
        let open = self.agreements.iter();
        let open = Vec::from_iter(open.filter(|(_, proposal)| proposal.parties.contains(&party)));
        if open.is_empty() || rng.per_mille(200) {
            return None;
        }

        let (id, proposal) = open[rng.index(open.len())];
        if rng.per_mille(150) {
            return Some((bytes_of(&Operation::Reject(*id)), Intent::Reject(*id)));
        }
        let accept = Operation::Accept(*id, proposal.transaction.clone());
        Some((bytes_of(&accept), Intent::Accept(*id)))
    }
}

fn prefix(space: usize) -> String {
    format!("r{space}/")
}

/// Returns a put to `space`, and sometimes a deletion of another key in it.
fn transaction(space: usize, rng: &mut Rng) -> Transaction {
    let first = rng.below(KEYS);
    let key = |offset: u64| format!("{}{}", prefix(space), (first + offset) % KEYS);
    let put = Transaction::default().put(key(0), expressions::value(rng));
    if rng.per_mille(200) {
        put.delete(key(1))
    } else {
        put
    }
}

fn write(space: usize, rng: &mut Rng) -> Bytes {
    let transaction = transaction(space, rng);
    match &transaction.changes[..] {
        [(key, Some(value))] => put(key, value),
        _ => bytes_of(&Operation::Transact(transaction)),
    }
}

fn put(key: &[u8], value: &[u8]) -> Bytes {
    let bytes = kv::Operation::Put { key, value }.to_bytes();
    Bytes::from(bytes.expect("the operation must be within the size limits"))
}
