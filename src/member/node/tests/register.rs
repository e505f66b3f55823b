//! A register of four founders that tests change one operation at a time.

use consortium_blocks::body::{NextSeat, Reconfiguration};
use consortium_blocks::{BlockRef, Founder, GENESIS_VERSION, Genesis, Parameters};
use consortium_committee::{Height, KeyProof, MemberId, ViewId};
use consortium_crypto::internal::simulated_key;
use consortium_crypto::internal::simulated_verifier;
use consortium_crypto::{Digest, SecretKey};
use consortium_membership::register::{Marks, Motion, Operation, Place, Register, Request};

use crate::peers::removal::Cause;

const WORLD: Digest = Digest([0xee; 32]);

/// Returns a key. The founders' identity keys are 0 to 3, and their consensus keys 10 to 13.
pub(crate) fn key(number: u8) -> SecretKey {
    simulated_key([number; 32], WORLD)
}

pub(crate) fn id(number: u8) -> MemberId {
    MemberId::of(&key(number).public())
}

fn proof(chain: &Digest, member: u8, consensus: u8) -> KeyProof {
    let (identity, consensus) = (key(member), key(consensus));
    KeyProof::make(chain, ViewId(0), &Digest::ZERO, &identity, &consensus)
}

pub(crate) struct Members {
    pub(crate) genesis: Genesis,
    pub(crate) register: Register,
    pub(crate) marks: Marks,
    pub(crate) height: Height,
}

impl Members {
    pub(crate) fn new() -> Self {
        let founder = |number| Founder {
            name: format!("founder-{number}"),
            identity: key(number).public(),
            consensus: Some(proof(&Digest::ZERO, number, 10 + number)),
            address: String::new(),
        };
        let genesis = Genesis {
            version: GENESIS_VERSION,
            name: "test".into(),
            founded_us: 1,
            parameters: Parameters::default(),
            founders: (0..4).map(founder).collect(),
            successor_of: None,
        };
        Self {
            register: Register::genesis(&genesis),
            marks: Marks::new(BlockRef {
                height: Height(0),
                digest: genesis.header().digest(),
            }),
            height: Height(0),
            genesis,
        }
    }

    pub(crate) fn proof(&self, member: u8, consensus: u8) -> KeyProof {
        proof(self.register.chain(), member, consensus)
    }

    /// Executes `operation` in a block of its own.
    pub(crate) fn execute(&mut self, signer: u8, operation: &Operation) {
        self.height = self.height.next();
        let parameters = &self.genesis.parameters;
        let place = Place {
            height: self.height,
            marks: &self.marks,
            bounds: &parameters.bounds(),
            ahead_max: parameters.ahead_max,
            verifier: &simulated_verifier(WORLD),
        };
        let signer = key(signer).public();
        let outcome = self
            .register
            .execute(&place, &signer, &operation.to_bytes());
        assert_eq!(outcome.code, 0, "{operation:?}");
    }

    /// Passes `motion` with the votes of three founders, and returns that vote.
    pub(crate) fn pass(&mut self, motion: &Motion) -> Cause {
        for founder in 0..3 {
            self.execute(founder, &Operation::Move(motion.clone()));
        }
        Cause::Vote {
            ballot: motion.ballot(),
            passed: self.height,
        }
    }

    pub(crate) fn join(&mut self, member: u8, consensus: u8) {
        let request = Request {
            name: "newcomer".into(),
            address: "127.0.0.1:1".into(),
            tags: Vec::new(),
            key: self.proof(member, consensus),
        };
        self.execute(member, &Operation::Join(request));
    }

    /// Ends the view, and returns the height of its last block.
    pub(crate) fn reconfigure(&mut self) -> Height {
        self.register.freeze(self.height);
        let committee = self.register.committee(&Digest::ZERO).expect("a committee");
        let fresh = None;
        let seats = committee
            .into_iter()
            .map(|member| NextSeat { member, fresh });
        let body = Reconfiguration {
            next: self.register.view().next(),
            assemble: (self.height, Digest::ZERO),
            seats: seats.collect(),
            members: self.register.listed(),
            threshold: None,
        };
        self.height = self.height.next();
        self.register.reconfigured(self.height, &body, None);
        self.height
    }
}
