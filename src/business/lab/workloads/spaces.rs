//! Generates the operations for simulation runs that use `records`: writes to spaces (key prefixes
//! with an owner), registrations of client names, and votes.
//!
//! It uses very few prefixes, names and proposals, so that operations collide. Keys are
//! overwritten, names move between clients, and ballots both pass and fail.

use bytes::Bytes;
use consortium_application::kv;
use consortium_blocks::Genesis;
use consortium_crypto::{Digest, SecretKey};
use consortium_membership::register::{self, Act, NameRequest};
use consortium_records::{Condition, Keep, Mode, Operation, Rules, SpaceChange, Transaction, Who};
use consortium_sim::Rng;

use super::business::Business;

/// The number of spaces (key prefixes with an owner) that the generator creates.
const SPACES: u8 = 4;
/// The number of keys in each space.
const KEYS: u64 = 6;
/// The names that members give their clients.
const NAMES: [&str; 2] = ["billing", "audit"];
/// How many of a thousand operations come from [`Business`].
const BUSINESS_PER_MILLE: u64 = 500;

/// The generator's state.
pub(crate) struct Spaces {
    chain: Digest,
    /// The founders' names.
    members: Vec<String>,
    /// The client keys that members may register under a name.
    clients: Vec<SecretKey>,
    /// The number of spaces (owned key prefixes) that the generator has tried to create so far. It
    /// writes only under these prefixes, because a prefix that already has entries cannot become a
    /// space.
    asked: u8,
    /// The generator of rules, agreements and confidential writes.
    pub(crate) business: Business,
}

impl Spaces {
    pub(crate) fn new(genesis: &Genesis, clients: Vec<SecretKey>) -> Self {
        Self {
            chain: genesis.chain(),
            members: genesis
                .founders
                .iter()
                .map(|founder| founder.name.clone())
                .collect(),
            clients,
            asked: 0,
            business: Business::new(genesis),
        }
    }

    /// Returns an operation for signer number `who`. The clients have the lowest numbers, and the
    /// founders follow. Returns `None` if the caller should use a plain `kv` operation instead.
    pub(crate) fn operation(&mut self, who: usize, rng: &mut Rng) -> Option<Bytes> {
        let founder = who.checked_sub(self.clients.len());
        if founder.is_some() && self.asked < SPACES {
            self.asked += 1;
            return Some(self.create(self.asked - 1, rng));
        }

        if rng.per_mille(BUSINESS_PER_MILLE)
            && let Some(operation) = self.business.operation(founder, rng)
        {
            return Some(operation);
        }

        match (founder, rng.below(4)) {
            (Some(founder), 1..) => Some(self.govern(founder, rng)),
            (None, 0) => None,
            (Some(_) | None, _) => (self.asked > 0).then(|| self.write(rng)),
        }
    }

    fn create(&self, space: u8, rng: &mut Rng) -> Bytes {
        let rules = Rules {
            writers: (0..3).map(|_| self.somebody(rng)).collect(),
            mode: [Mode::Change, Mode::Once][usize::from(space % 2)],
            keep: Keep {
                versions: [0, 2, 5][rng.index(3)],
                seconds: [0, 5, 60][rng.index(3)],
            },
            is_forgettable: false,
        };
        bytes_of(&Operation::CreateSpace(prefix(space), rules))
    }

    fn somebody(&self, rng: &mut Rng) -> Who {
        let member = self.members[rng.index(self.members.len())].clone();
        match rng.below(4) {
            0 => Who::Client(member, NAMES[rng.index(NAMES.len())].into()),
            1 => Who::Key(self.clients[rng.index(self.clients.len())].public()),
            _ => Who::Member(member),
        }
    }

    /// Returns an operation that only a member may perform.
    fn govern(&self, founder: usize, rng: &mut Rng) -> Bytes {
        let name = NAMES[rng.index(NAMES.len())];
        let space = self.space(rng);
        let change = |change| bytes_of(&Operation::ChangeSpace(prefix(space), change));
        let mode = |mode| SpaceChange {
            mode: Some(mode),
            ..SpaceChange::default()
        };
        let loosening = Act::MoveApplication(change(mode(Mode::Change)));

        let own = match rng.below(12) {
            0 => return self.create(space, rng),
            1 => return change(mode([Mode::Change, Mode::Grow][rng.index(2)])),
            2 => {
                return change(SpaceChange {
                    add_writers: [self.somebody(rng)].into(),
                    ..SpaceChange::default()
                });
            }
            3..=5 => {
                let client = &self.clients[rng.index(self.clients.len())];
                let name_request =
                    NameRequest::make(&self.chain, &self.members[founder], name, client);
                Act::ListClient(name.into(), name_request).to_bytes()
            }
            6 => Act::StrikeClient(name.into()).to_bytes(),
            7 => register::Operation::Reject(
                loosening
                    .ballot()
                    .expect("a proposal that members vote on must have a ballot"),
            )
            .to_bytes(),
            _ => loosening.to_bytes(),
        };
        own.into()
    }

    fn write(&self, rng: &mut Rng) -> Bytes {
        let space = self.space(rng);
        let mut draw_key = || Bytes::from(format!("s{space}/{}", rng.below(KEYS)));
        let key = draw_key();
        let other = draw_key();
        let value = rng.below(1_000).to_string();

        let plain = match rng.below(6) {
            0 if key != other => {
                let condition = Condition::Version(rng.below(3));
                let both = Transaction::default().only_if(key.clone(), condition);
                return bytes_of(&Operation::Transact(both.put(key, value).delete(other)));
            }
            1 => kv::Operation::Delete { key: &key },
            _ => kv::Operation::Put {
                key: &key,
                value: value.as_bytes(),
            },
        };
        plain
            .to_bytes()
            .expect("the operation must be within the size limits")
            .into()
    }

    fn space(&self, rng: &mut Rng) -> u8 {
        u8::try_from(rng.below(self.asked.into())).expect("the index of a key space must fit in u8")
    }
}

fn prefix(space: u8) -> Bytes {
    format!("s{space}/").into()
}

pub(super) fn bytes_of(operation: &Operation) -> Bytes {
    operation
        .to_bytes()
        .expect("the operation must be within the size limits")
        .into()
}
