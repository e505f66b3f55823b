//! A register for tests, with the secrets of its founders. It uses simulated signatures, and its
//! marked blocks have made-up digests.

use consortium_blocks::body::{Body, NextSeat, Reconfiguration};
use consortium_blocks::{BlockRef, Founder, Parameters};
use consortium_crypto::internal::{simulated_key, simulated_verifier};
use consortium_crypto::{Domain, Hasher, SecretKey};

use super::super::*;

pub(super) const WORLD: Digest = Digest([0xee; 32]);

/// The key of that number; founders' identities are 0 to 9, their consensus keys 10 to 19.
pub(super) fn secret(number: u16) -> SecretKey {
    let mut seed = [0; 32];
    seed[..2].copy_from_slice(&number.to_le_bytes());
    simulated_key(seed, WORLD)
}

pub(super) fn open(ballot: Digest, approvals: u32, needed: u32) -> Done {
    Done::Open {
        ballot,
        approvals,
        needed,
    }
}

/// The header digest that the marked block of `height` has.
pub(super) fn digest_at(height: u64) -> Digest {
    Digest([height as u8; 32])
}

pub(super) fn digest(register: &Register) -> Digest {
    let mut hasher = Hasher::new(Domain::State);
    register.hash_into(&mut hasher);
    hasher.finish()
}

/// Encodes the register as rows and decodes it again.
pub(super) fn reread(register: &Register) -> Result<Register, RowsError> {
    let rows = register.to_rows();
    Register::from_rows(register.chain(), rows.each_ref().map(Vec::as_slice))
}

/// Returns a public key that has no secret key.
pub(super) fn made_up_key(domain: Domain, number: u32) -> PublicKey {
    PublicKey(Digest::of(domain, &number.to_le_bytes()))
}

pub(super) struct Land {
    pub(super) register: Register,
    pub(super) height: Height,
    pub(super) marks: Marks,
    bounds: Bounds,
    verifier: Verifier,
    fresh: u16,
    time_us: u64,
}

impl Land {
    pub(super) fn of(founders: u16) -> Self {
        Self::with(founders, Clients::Open, 1)
    }

    pub(super) fn listed(founders: u16) -> Self {
        Self::with(founders, Clients::Listed(Vec::new()), 1)
    }

    /// Of a ledger of version 2.
    pub(super) fn second(founders: u16) -> Self {
        Self::with(founders, Clients::Open, 2)
    }

    /// A ledger of format 3.
    pub(super) fn third(founders: u16) -> Self {
        Self::with(founders, Clients::Open, 3)
    }

    /// A ledger of format 4.
    pub(super) fn fourth(founders: u16) -> Self {
        Self::with(founders, Clients::Open, 4)
    }

    /// A ledger of format 7 on which only named keys may submit.
    pub(super) fn seventh(founders: u16) -> Self {
        Self::with(founders, Clients::Listed(vec![Clients::MEMBERS]), 7)
    }

    /// Applies a block with the time `time_us` and one operation, in the same steps as the ledger.
    pub(super) fn block(&mut self, time_us: u64, signer: &SecretKey, bytes: &[u8]) -> Outcome {
        self.height = self.height.next();
        let previous_us = std::mem::replace(&mut self.time_us, time_us);
        if let Some(next) = self
            .register
            .before_block(self.height, previous_us, time_us)
        {
            self.register = next;
        }
        let mut draft = Draft::new(&self.register, self.height, &self.verifier);
        let course = draft.take(&signer.public(), &Bytes::copy_from_slice(bytes));
        if let Some(drafted) = draft.finish() {
            self.register.install(drafted);
        }
        let place = Place {
            height: self.height,
            marks: &self.marks,
            bounds: &self.bounds,
            ahead_max: 32,
            verifier: &self.verifier,
        };
        let outcome = match course {
            Course::Application(..) => Outcome::default(),
            Course::Settled(outcome) => outcome,
            Course::Register => {
                (self.register).execute_at(time_us, usize::MAX, &place, &signer.public(), bytes)
            }
        };
        self.register.note_times(time_us);
        outcome
    }

    fn with(founders: u16, clients: Clients, version: u8) -> Self {
        let zero = Digest::ZERO;
        let founder = |n: u16| Founder {
            name: format!("founder-{n}"),
            identity: secret(n).public(),
            consensus: Some(KeyProof::make(
                &zero,
                ViewId(0),
                &zero,
                &secret(n),
                &secret(10 + n),
            )),
            address: format!("a:{n}"),
        };
        let genesis = Genesis {
            version,
            name: "land".into(),
            founded_us: 1,
            parameters: Parameters {
                clients,
                ..Parameters::default()
            },
            founders: (0..founders).map(founder).collect(),
            successor_of: None,
        };
        let mut marks = Marks::default();
        for height in (0..=800).step_by(8) {
            marks.push(BlockRef {
                height: Height(height),
                digest: digest_at(height),
            });
        }
        Self {
            register: Register::genesis(&genesis),
            height: Height(801),
            marks,
            bounds: genesis.parameters.bounds(),
            verifier: simulated_verifier(WORLD),
            fresh: 1_000,
            time_us: 0,
        }
    }

    pub(super) fn id(&self, n: usize) -> MemberId {
        MemberId::of(&secret(n as u16).public())
    }

    pub(super) fn member(&self, of: &SecretKey) -> Option<&Member> {
        self.register.get(&MemberId::of(&of.public()))
    }

    pub(super) fn status(&self, of: &SecretKey) -> Option<Status> {
        self.member(of).map(|member| member.status)
    }

    pub(super) fn status_of(&self, n: usize) -> Option<Status> {
        self.register.get(&self.id(n)).map(|member| member.status)
    }

    /// Carries out an operation; one that is refused must change nothing.
    pub(super) fn act(&mut self, signer: &SecretKey, what: Operation) -> Result<Done, Refusal> {
        self.act_bytes(signer, &what.to_bytes())
    }

    pub(super) fn act_bytes(&mut self, signer: &SecretKey, bytes: &[u8]) -> Result<Done, Refusal> {
        let before = self.register.clone();
        let place = Place {
            height: self.height,
            marks: &self.marks,
            bounds: &self.bounds,
            ahead_max: 32,
            verifier: &self.verifier,
        };
        let outcome = self.register.execute(&place, &signer.public(), bytes);
        if outcome.code == 0 {
            let done = Done::from_bytes(&outcome.bytes);
            return Ok(done.expect("an outcome says what was done"));
        }
        assert!(outcome.bytes.is_empty(), "a refusal has no bytes");
        assert!(self.register == before, "a refusal changes nothing");
        Err(Refusal::of(outcome.code).expect("every code is known"))
    }

    pub(super) fn founder_does(&mut self, n: u16, what: Operation) -> Result<Done, Refusal> {
        self.act(&secret(n), what)
    }

    pub(super) fn moves(&mut self, n: u16, motion: Motion) -> Result<Done, Refusal> {
        self.founder_does(n, Operation::Move(motion))
    }

    pub(super) fn approve(&mut self, n: u16, ballot: Digest) -> Result<Done, Refusal> {
        self.founder_does(n, Operation::Approve(ballot))
    }

    pub(super) fn leave(&mut self, n: u16) -> Result<Done, Refusal> {
        self.founder_does(n, Operation::Leave)
    }

    pub(super) fn invite(&mut self, n: u16, who: &SecretKey) -> Result<Done, Refusal> {
        self.moves(n, Motion::Invite(who.public()))
    }

    pub(super) fn ballot_of(&self, newcomer: &SecretKey) -> Digest {
        Motion::Invite(newcomer.public()).ballot()
    }

    /// Founders approve a motion one after another until it passes.
    pub(super) fn pass(&mut self, motion: Motion) {
        for n in 0..10 {
            if self.moves(n, motion.clone()) == Ok(Done::Effective) {
                return;
            }
        }
        panic!("{motion:?} did not pass");
    }

    pub(super) fn proof(&self, identity: &SecretKey, consensus: u16) -> KeyProof {
        let chain = self.register.chain();
        let key = secret(consensus);
        KeyProof::make(chain, ViewId(0), &Digest::ZERO, identity, &key)
    }

    pub(super) fn request(&self, who: &SecretKey, consensus: u16) -> Request {
        Request {
            name: "newcomer".into(),
            address: "n:1".into(),
            tags: vec!["eu".into(), "region=de".into()],
            key: self.proof(who, consensus),
        }
    }

    pub(super) fn join(&mut self, who: &SecretKey, consensus: u16) -> Result<Done, Refusal> {
        let request = self.request(who, consensus);
        self.act(who, Operation::Join(request))
    }

    pub(super) fn rejoin(&mut self, n: u16, consensus: u16) -> Result<Done, Refusal> {
        let proof = self.proof(&secret(n), consensus);
        self.founder_does(n, Operation::Rejoin(proof))
    }

    pub(super) fn rename(
        &mut self,
        n: u16,
        to: &SecretKey,
        consensus: u16,
    ) -> Result<Done, Refusal> {
        let proof = self.proof(to, consensus);
        self.founder_does(n, Operation::Identity(to.public(), proof))
    }

    pub(super) fn catch_up(&mut self, who: &SecretKey) -> Result<Done, Refusal> {
        self.act(who, Operation::CaughtUp(Height(800), digest_at(800)))
    }

    /// As if that founder's document had no consensus key.
    pub(super) fn without_key(&mut self, n: usize) {
        let id = self.id(n);
        let member = self.register.members.get_mut(&id).expect("a founder");
        member.key = None;
        self.register.seats[n].key = None;
        self.register.base = self.register.footing();
    }

    /// Freezes the list and makes the view that follows from it.
    pub(super) fn reconfigure(&mut self) -> Reconfiguration {
        self.register.freeze(self.height);
        self.reconfigure_frozen()
    }

    /// Makes the view of the frozen list: everybody has a fresh key.
    pub(super) fn reconfigure_frozen(&mut self) -> Reconfiguration {
        let slate = self.register.frozen().expect("the list is frozen");
        let committee = slate.footing.committee(&Digest([7; 32]));
        let committee = committee.expect("somebody can always be drawn");
        let next = self.register.view().0 + 1;
        let seats = committee.into_iter().map(|member| {
            self.fresh += 1;
            let key = secret(self.fresh);
            let chain = self.register.chain();
            let identity = secret(0); // who certifies it is not looked at here
            let fresh = KeyProof::make(chain, ViewId(next), &Digest([8; 32]), &identity, &key);
            NextSeat {
                member,
                fresh: Some(fresh),
            }
        });
        let body = Reconfiguration {
            next: ViewId(next),
            assemble: (self.height, Digest([8; 32])),
            seats: seats.collect(),
            members: slate.listed.clone(),
            threshold: None,
        };
        assert_eq!(Body::Reconfiguration(body.clone()).check(), Ok(()));
        self.height = self.height.next();
        self.register.reconfigured(self.height, &body, None);
        body
    }
}
