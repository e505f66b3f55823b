//! Derives the parameters, keys and network conditions of a simulation run from its seed.
//!
//! Each seed chooses its own intensity for every fault, and switches some faults off. This finds
//! more bugs, because one kind of fault can mask a bug (swarm testing, Groce et al., 2012). One
//! seed in ten uses real signatures, encoded frames and the real log. The other seeds use cheaper
//! substitutes.

use std::collections::BTreeMap;

use consortium_application::kv;
use consortium_blocks::{
    Call, CheckpointRules, Clients, Founder, GENESIS_VERSION, Genesis, Parameters, ViewRules,
};
use consortium_committee::{EVERYONE_BELOW, KeyProof, MemberId, SEATS_MAX, View, ViewId};
use consortium_crypto::internal::simulated_key;
use consortium_crypto::internal::simulated_verifier;
use consortium_crypto::{Digest, Domain, SecretKey, Verifier};
use consortium_fsm::PaceOptions;
use consortium_machine::Span;

use super::actors::member::{Fate, Member};
use super::actors::membership_plan::NEWCOMERS_MAX;
use super::actors::{checkpoint_hints, membership_plan, newcomers, threshold_keys};
use super::disks::keyring::Keyring;
use super::disks::log::Disk;
use super::faults::Fault;
use super::faults::clock_skew::Clock;
use super::links::{Latecomer, Spread, Weather};
use super::rng::Rng;
use super::villain::{self, VillainKind};
use super::world::BEGINNING_US;
use super::{Options, Subject};

/// The maximum drift of a clock in parts per million (1%).
const DRIFT_MAX: u64 = 10_000;
/// The delays of a member that is always late. They lie on both sides of the times for which the
/// others wait for its WRITE.
const LATE_US: [u64; 5] = [300, 1_000, 3_000, 9_000, 12_000];
/// The formats of the runs with `kv`. Most have the newest, and the others have the previous or the
/// first one, which ledgers still use.
const FORMATS: [u8; 5] = [
    GENESIS_VERSION,
    GENESIS_VERSION,
    GENESIS_VERSION,
    GENESIS_VERSION - 1,
    1,
];

/// The parameters that were drawn for one simulation run.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    seed: u64,
    /// The secret of the simulated signature scheme, or `None` if the keys are real.
    world: Option<Digest>,
    /// Whether frames are encoded, signed and checked exactly as in a real member.
    pub(crate) is_complete: bool,
    pub(crate) weather: Weather,
    /// The Byzantine members by index, with their kinds.
    villains: BTreeMap<usize, VillainKind>,
    /// The number of machines that may become members.
    pub(crate) newcomers: usize,
    /// The number of machines that only follow the ledger.
    observers: usize,
    /// The number of machines that start late. Several start together after the log is first
    /// pruned, and one starts at the end of the run.
    later: usize,
    founders: usize,
    pub(crate) sync_us: u64,
    pub(crate) execute_us: u64,
    /// The execution time that each operation adds to `execute_us`.
    pub(crate) execute_each_us: u64,
    pub(crate) client_us: u64,
    pace: PaceOptions,
    /// The length of the phase with faults.
    pub(crate) lasts_us: u64,
    /// The drift of fast and slow clocks in parts per million.
    drift: i64,
    pub(crate) resend_us: u64,
    /// How many of a thousand operations carry a large value.
    pub(crate) large: u64,
    /// How members retain blocks below their newest checkpoint, or `None` if they retain none.
    pub(crate) history: Option<checkpoint_hints::HistorySettings>,
    parameters: Parameters,
}

/// Draws how many of a thousand values are large. In some runs with checkpoints all are, so that
/// the state becomes large enough to delay its snapshots.
fn large_values(rng: &mut Rng, options: &Options) -> u64 {
    let drawn = [0, 5, 40, 400][rng.index(4)];
    if options.checkpoint_blocks > 0 && options.seed % 13 == 10 {
        1_000
    } else {
        drawn
    }
}

/// Draws the member that is always late, which a third of the runs have.
fn latecomer(options: &Options) -> Option<Latecomer> {
    let mut rng = Rng::new(options.seed, 24);
    let is_on = rng.index(3) == 0 && options.faults.has(Fault::Late);
    is_on.then(|| Latecomer {
        member: rng.index(options.members),
        delay_us: rng.pick(&LATE_US) * options.strength / 100,
    })
}

/// Returns the format with which the ledger is founded.
fn format(options: &Options) -> u8 {
    if let Some(format) = options.format {
        return format;
    }

    if options.upgrade {
        [2, 3, GENESIS_VERSION - 1][(options.seed % 3) as usize]
    } else if options.application.is_some() {
        GENESIS_VERSION
    } else {
        Rng::new(options.seed, 25).pick(&FORMATS)
    }
}

impl Setting {
    /// Returns the extra work that the first signer of the block at `height` is said to have
    /// caused. In a quarter of the runs, this makes accounts rest again and again.
    pub(crate) fn pretended_work(&self, height: u64) -> Option<Span> {
        let is_costly = self.seed % 4 == 3 && height.is_multiple_of(5);
        is_costly.then(|| Span::from_ms(20))
    }

    pub(crate) fn draw(options: &Options) -> Self {
        let mut rng = Rng::new(options.seed, 1);
        // The strategy that lies to clients needs real keys, because the simulated clients can
        // verify only real signatures. They say nothing about a user's application, and are very
        // slow in an unoptimised build.
        let is_drawn = options.seed % 10 == 9 && !options.has_users_application();
        let is_complete = is_drawn || options.villain == Some(VillainKind::LIAR);
        let world = Digest::of(Domain::Audit, &options.seed.to_le_bytes());

        let delay_us = [200, 2_000, 20_000, 80_000][rng.index(4)];
        let spread = Spread::ALL[rng.index(4)];

        // Each seed has its own intensity of each fault, which is often zero. The numbers are drawn
        // even for a disabled fault, so that disabling it changes no other choice.
        let mut strength = |fault: Fault, most: u64| {
            let is_on = rng.per_mille(600);
            let drawn = rng.within(1, most);
            let is_on = is_on && options.faults.has(fault);
            if is_on {
                drawn * options.strength / 100
            } else {
                0
            }
        };
        let weather = Weather {
            delay_us,
            spread,
            loss: strength(Fault::Loss, 100),
            duplicate: strength(Fault::Duplicate, 100),
            reorder: strength(Fault::Reorder, 100) > 0,
            latecomer: latecomer(options),
        };

        let (_, newcomers) = membership_plan::draw(options);
        let (crowd, is_one_late) = newcomers::draw(options);
        let mut villains = villain::draw(options);
        villains.extend(villain::draw_newcomers(options, newcomers));

        let drift = i64::try_from(strength(Fault::Drift, DRIFT_MAX))
            .expect("the clock drift must fit in i64");
        let observers = rng.index(2);

        Self {
            seed: options.seed,
            world: (!is_complete).then_some(world),
            is_complete,
            weather,
            villains,
            newcomers,
            observers: options.observers.map_or(observers, |given| given as usize),
            later: crowd + usize::from(is_one_late),
            founders: options.members,
            sync_us: [100, 1_000, 10_000][rng.index(3)],
            execute_us: [50, 500, 5_000][rng.index(3)],
            execute_each_us: 0,
            client_us: [300_000, 600_000, 1_200_000][rng.index(3)],
            lasts_us: rng.within(240_000_000, 600_000_000),
            drift,
            // The leader timeout normally covers several round trips and syncs. In one run of five
            // it starts too short, so that members have to adapt it.
            pace: pace(match rng.below(5) {
                0 => (delay_us * 2).max(10_000),
                patience => (delay_us * 10).max(200_000) * patience,
            }),
            resend_us: (delay_us * 4).max(50_000),
            large: large_values(&mut rng, options),
            history: checkpoint_hints::HistorySettings::draw(options),
            parameters: parameters(&mut rng, options),
        }
    }

    /// Returns a setting with only the founders, the default ledger parameters and no checkpoints.
    pub(crate) fn standard(options: &Options, pace: PaceOptions, resend: Span) -> Self {
        let checkpoints = CheckpointRules {
            every_blocks: 0,
            every_bytes: 0,
            ..CheckpointRules::default()
        };
        Self {
            newcomers: 0,
            observers: 0,
            later: 0,
            pace,
            resend_us: resend.0,
            parameters: Parameters {
                checkpoints,
                ..Parameters::default()
            },
            ..Self::draw(options)
        }
    }

    /// Returns the bounds of the progress timeout.
    pub(crate) fn pace(&self) -> PaceOptions {
        self.pace
    }

    /// Returns whether member `n` has the Byzantine strategy of never proposing control blocks,
    /// such as reconfigurations, even when they are due.
    pub(crate) fn dodges(&self, n: usize) -> bool {
        self.villains.get(&n).is_some_and(|kind| kind.dodges())
    }

    /// Returns the first member that is Byzantine with the strategy `kind`.
    pub(crate) fn member_with(&self, kind: VillainKind) -> Option<usize> {
        let found = self.villains.iter().find(|(_, other)| **other == kind);
        found.map(|(member, _)| *member)
    }

    /// Returns the client key of the Byzantine member that submits malformed and expensive
    /// operations.
    pub(crate) fn abuser_secret(&self) -> SecretKey {
        self.secret_of(&format!("{} abuser", self.seed))
    }

    /// Derives secret key number `n` of `kind` (0 is identity, 1 is consensus and 2 is client).
    fn secret(&self, kind: u8, n: usize) -> SecretKey {
        self.secret_of(&format!("{} {kind} {n}", self.seed))
    }

    /// Derives the consensus key that member `n` generates when `call` requests keys for the next
    /// view. It is different after every restart.
    pub(crate) fn key_for(&self, n: usize, life: u64, call: &Call) -> SecretKey {
        self.secret_of(&format!("{} {n} {life} {}", self.seed, call.assemble))
    }

    /// Derives the consensus key with which member `n` applies for admission.
    pub(crate) fn admission_key(&self, n: usize, number: u64) -> SecretKey {
        self.secret_of(&format!("{} {n} admission {number}", self.seed))
    }

    fn secret_of(&self, text: &str) -> SecretKey {
        let seed = Digest::of(Domain::Audit, text.as_bytes()).0;
        match self.world {
            Some(world) => simulated_key(seed, world),
            None => SecretKey::from_seed(seed),
        }
    }

    pub(crate) fn client_secrets(&self) -> Vec<SecretKey> {
        (0..5).map(|n| self.client_secret(n)).collect()
    }

    /// Returns the founders' identity keys.
    pub(crate) fn identities(&self) -> Vec<SecretKey> {
        (0..self.founders).map(|n| self.secret(0, n)).collect()
    }

    /// Returns the identity key of machine `n`.
    pub(crate) fn identity(&self, n: usize) -> SecretKey {
        self.secret(0, n)
    }

    pub(crate) fn client_secret(&self, n: usize) -> SecretKey {
        self.secret(2, n)
    }

    /// Returns the genesis document, its first view and the signature verifier.
    pub(crate) fn found(&self, options: &Options) -> (Genesis, View, Verifier) {
        let founders = (0..options.members).map(|n| {
            let identity = self.secret(0, n);
            let consensus = self.secret(1, n);
            let zero = Digest::ZERO;
            Founder {
                name: format!("member-{n}"),
                identity: identity.public(),
                consensus: Some(KeyProof::make(
                    &zero,
                    ViewId(0),
                    &zero,
                    &identity,
                    &consensus,
                )),
                address: String::new(),
            }
        });

        let genesis = Genesis {
            version: format(options),
            name: "simulated".into(),
            founded_us: 1_600_000_000_000_000,
            parameters: self.parameters.clone(),
            founders: founders.collect(),
            successor_of: None,
        };

        let view = genesis
            .view()
            .expect("the founders must have distinct keys");
        let verifier = self.world.map_or(Verifier::ed25519(), simulated_verifier);
        (genesis, view, verifier)
    }

    /// Creates every machine of the simulation, starting with the founders.
    pub(crate) fn members(&self, genesis: &Genesis) -> Vec<Member> {
        let mut rng = Rng::new(self.seed, 5);
        let mut clock = || {
            let ahead =
                i64::try_from(rng.below(2_000_000)).expect("a clock offset must fit in i64");
            let drift = match rng.index(3) {
                0 => self.drift,
                1 => -self.drift,
                _ => 0,
            };
            Clock::new(ahead, drift, BEGINNING_US)
        };

        let member = |n: usize| Member {
            id: match genesis.founders.get(n) {
                Some(founder) => MemberId::of(&founder.identity),
                None => MemberId::of(&self.secret(0, n).public()),
            },
            identity: self.secret(0, n),
            keys: if n < self.founders {
                Keyring::of(self.secret(1, n))
            } else {
                Keyring::default()
            },
            disk: {
                let disk = if self.is_complete {
                    Disk::stored(n)
                } else {
                    Disk::default()
                };
                disk.with_history(self.history.map(|history| history.of(n)))
            },
            ended: ViewId(0),
            is_wiped: false,
            part: None,
            villain: self
                .villains
                .get(&n)
                .map(|kind| villain::cast(*kind, self.seed, n)),
            running: None,
            bootstrap: None,
            prefetched: None,
            served: 0,
            life: 0,
            forgot: 0,
            clock: clock(),
            paused: None,
            slow_disk: 1,
            fate: Fate::Open,
            regency: 0,
            changes: 0,
        };

        let count = self.founders + self.newcomers + self.observers + self.later;
        (0..count).map(member).collect()
    }
}

fn pace(timeout_us: u64) -> PaceOptions {
    PaceOptions {
        first: Span(timeout_us),
        least: Span(timeout_us / 4),
        most: Span::from_ms(30_000),
    }
}

fn parameters(rng: &mut Rng, options: &Options) -> Parameters {
    let views = ViewRules {
        rotation_blocks: options.rotation_blocks,
        assemble_blocks: 16,
        // Raise the member count at which the committee becomes a random sample. Without this,
        // simulations with many members would use sampling, which needs a threshold key that is
        // expensive to generate.
        everyone_below: if options.members as u64 + NEWCOMERS_MAX < EVERYONE_BELOW.into() {
            EVERYONE_BELOW
        } else {
            u32::try_from(SEATS_MAX).expect("the maximum committee size must fit in u32")
        },
        ..ViewRules::default()
    };

    let window = [1, 2, 8, 16][rng.index(4)];
    let seal_every = [1, 3, 8, 16][rng.index(4)];
    let committee_engine = options.committee_engine.clone();
    let group_engine = options.group_engine.clone();
    let subject = options.application.as_ref();
    let application = subject.map_or(kv::PLUGIN.name, Subject::name);

    Parameters {
        application: application.into(),
        clients: Clients::Open,
        committee_engine: committee_engine.unwrap_or(Parameters::default().committee_engine),
        group_engine: group_engine.unwrap_or(Parameters::default().group_engine),
        seal_every,
        window,
        ahead_max: window + seal_every + [0, 0, 16][rng.index(3)],
        expiry_blocks_max: [64, 1_000, 100_000][rng.index(3)],
        remembered_max: [1_024, 2_000_000][rng.index(2)],
        checkpoints: CheckpointRules {
            every_blocks: options.checkpoint_blocks,
            every_bytes: 0,
            segment_bytes: 1 << 10,
        },
        views: if options.sample {
            threshold_keys::rules(views)
        } else {
            views
        },
        ..Parameters::default()
    }
}
