//! The client that reads values, and the oracle `read`.
//!
//! Members decide what they attest with the code of a real member, and the client counts the
//! attestations with the code of the real client. A read stays open for a few turns, because a
//! member may first have to wait for a certificate.

use bytes::Bytes;
use consortium_api::statements::{Attestation, Statement};
use consortium_blocks::proof::{Proof, StateProof};
use consortium_committee::{Height, ViewId};
use consortium_crypto::{Digest, Domain};
use consortium_engine_client::freshness::{Attestations, Proved};
use consortium_engine_client::{AskError, CertifiedValue};
use consortium_host::current_reads::{Attested, Attesting, Decision, Signed};

use super::Readers;
use crate::world::World;

/// The number of turns after which a read that is not current ends with a warning.
const TURNS_MAX: u32 = 3;

/// How a read becomes current. Tests use the wrong rules to show that the oracle notices them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// A quorum attests, after each member has waited for the headers that it has signed.
    Attested,
    /// Wrong: the client trusts the newest of f + 1 answers, although a correct member can lag.
    NewestOfFPlusOne,
    /// Wrong: a quorum attests, but its members do not wait.
    #[cfg(test)]
    AttestedAtOnce,
}

impl Rule {
    /// Returns what a member that has `signed` takes into account.
    fn signed(self, signed: Signed) -> Signed {
        #[cfg(test)]
        if let (Rule::AttestedAtOnce, Signed::UpTo { certified, .. }) = (self, signed) {
            let height = certified.height;
            return Signed::UpTo { height, certified };
        }
        signed
    }
}

/// A read that has begun.
pub(super) struct Read {
    key: Vec<u8>,
    nonce: Digest,
    /// The least height that a linearizable result can have.
    acknowledged: Height,
    attestations: Attestations,
    pending: Vec<Request>,
    /// The responses of correct members.
    honest: Vec<Response>,
    /// The number of responses with a valid proof, including that of the lying member.
    answers: usize,
    newest: Option<CertifiedValue>,
    turns: u32,
}

/// A request to which a correct member has not responded yet.
struct Request {
    member: usize,
    /// The run of the member's process that got the request. A restart loses it.
    life: u64,
    attesting: Attesting,
}

impl Read {
    fn add_answer(&mut self, value: CertifiedValue) {
        self.answers += 1;
        let height = self.newest.as_ref().map(|newest| newest.height);
        if height < Some(value.height) {
            self.newest = Some(value);
        }
    }

    fn add_attestation(&mut self, world: &World, member: usize, attested: Attested) {
        let claims = Attestation::new(self.nonce, attested.view, attested.height);
        let chain = world.ground.genesis.chain();
        let signed = claims.sign(&world.members[member].identity, &chain);
        self.attestations.add(&[signed]);
    }
}

/// A member's response to a read: what it claims, and the proof that it offers.
#[derive(Clone)]
pub(super) struct Response {
    pub(super) value: Option<Bytes>,
    pub(super) proof: StateProof,
}

impl World {
    /// Returns the true response of `member`, or `None` if it cannot prove anything right now.
    pub(super) fn respond(&self, member: usize, key: &[u8]) -> Option<Response> {
        let certified = self.certified_at(member)?;
        let application = &certified.running.app;
        let root = certified.header.state?;
        let map = application.prove(key, &root).ok()?;
        let value = application.verify(&root, key, &map);

        Some(Response {
            value: value.expect("an application must accept its own proofs"),
            proof: StateProof {
                header: certified.header,
                certificate: certified.certificate,
                views: certified.steps,
                key: Bytes::copy_from_slice(key),
                map: map.into(),
            },
        })
    }
}

impl Readers {
    /// Begins to read `key`. The lying member responds at once, and attests the lowest possible
    /// height, so that it helps every outdated answer to look current.
    pub(super) fn begin_read(&mut self, world: &mut World, key: &[u8]) {
        self.begun += 1;
        let nonce = Digest::of(Domain::Audit, &self.begun.to_le_bytes());

        // The members that lag most respond first, which is the worst order for the client.
        let correct = (0..world.members.len()).filter(|member| !world.oracle.is_faulty(*member));
        let mut asked: Vec<usize> = correct.collect();
        asked.sort_by_key(|member| world.members[*member].disk.certified());
        let pending = asked.into_iter().map(|member| Request {
            member,
            life: world.members[member].life,
            attesting: Attesting::default(),
        });

        let mut read = Read {
            key: key.to_vec(),
            nonce,
            acknowledged: world.oracle.certified.max(self.known),
            attestations: Attestations::new(&self.rules, nonce),
            pending: pending.collect(),
            honest: Vec::new(),
            answers: 0,
            newest: None,
            turns: 0,
        };

        let lie = self.liar.any_value(world, key, &mut self.rng);
        if let Some(Ok(value)) = lie.map(|lie| self.verify(&lie, key)) {
            read.add_answer(value);
        }
        let lowest = Attested {
            view: ViewId(0),
            height: Height(0),
        };
        read.add_attestation(world, self.liar.member, lowest);

        self.reads.push(read);
    }

    /// Collects further responses for each open read, and judges the reads that end.
    pub(super) fn continue_reads(&mut self, world: &mut World) {
        for mut read in std::mem::take(&mut self.reads) {
            let is_current = self.collect(world, &mut read);
            read.turns += 1;
            if is_current || read.turns == TURNS_MAX {
                self.end_read(world, read, is_current);
            } else {
                self.reads.push(read);
            }
        }
    }

    /// Takes responses until `read` is current or nobody can respond, and returns whether it is.
    fn collect(&self, world: &mut World, read: &mut Read) -> bool {
        for mut request in std::mem::take(&mut read.pending) {
            let member = &world.members[request.member];
            if member.life != request.life {
                continue;
            }
            let response = world.respond(request.member, &read.key);
            let (Some(running), Some(response)) = (&member.running, response) else {
                read.pending.push(request);
                continue;
            };

            let signed = self.rule.signed(Signed::of(&running.replica));
            match request.attesting.poll(signed) {
                Decision::Attest(attested) => read.add_attestation(world, request.member, attested),
                Decision::Decline => {}
                Decision::Wait => {
                    read.pending.push(request);
                    continue;
                }
            }

            match self.verify(&response, &read.key) {
                Ok(value) => read.add_answer(value),
                Err(error) => {
                    let what = format!("a client rejected a genuine proof: {error}");
                    world.breaks("read", what);
                }
            }
            read.honest.push(response);

            if self.is_current(read) {
                return true;
            }
        }
        false
    }

    fn is_current(&self, read: &mut Read) -> bool {
        let Some(newest) = &read.newest else {
            return false;
        };
        if self.rule == Rule::NewestOfFPlusOne {
            return read.answers > self.rules.faults();
        }
        read.attestations.is_current(newest.header())
    }

    fn verify(&self, response: &Response, key: &[u8]) -> Result<CertifiedValue, AskError> {
        let proof = Some(Proof::State(response.proof.clone()));
        CertifiedValue::of(proof, key, |proof| self.rules.check_proof(proof))
    }

    fn end_read(&mut self, world: &mut World, read: Read, is_current: bool) {
        let Some(value) = read.newest else {
            return;
        };

        let key = &read.key;
        self.judge_read(world, key, value.height, value.value.as_ref(), &read.honest);
        if is_current {
            self.judge_current_read(world, key, value.height, read.acknowledged);
            world.count("current reads");
        }

        self.known = self.known.max(value.height);
        world.count("values read");
    }

    /// Checks that a read without a warning is linearizable (S9). `acknowledged` is the last block
    /// that a correct member had acknowledged as durable, or that had been read, when it began.
    fn judge_current_read(
        &self,
        world: &mut World,
        key: &[u8],
        height: Height,
        acknowledged: Height,
    ) {
        if height >= acknowledged {
            return;
        }

        let is_replaced = self.history.value(key, height) != self.history.value(key, acknowledged);
        let missed = if is_replaced { "write" } else { "block" };
        let what = format!(
            "a read of {key:?} missed an acknowledged {missed} without a warning: it is from \
             height {height}, but began after block {acknowledged} was durable"
        );
        world.breaks("read", what);
    }

    /// Checks any read, also one that comes with a warning.
    ///
    /// The ledger must have had the value at that height. The value must also be at least as new as
    /// every response that the client has from a correct member.
    pub(super) fn judge_read(
        &self,
        world: &mut World,
        key: &[u8],
        height: Height,
        value: Option<&Bytes>,
        honest: &[Response],
    ) {
        if value != self.history.value(key, height) {
            let what = format!("a client accepted a false value of {key:?} at height {height}");
            world.breaks("read", what);
        }

        let heights = honest.iter().map(|response| response.proof.header.height);
        let least = heights.max().unwrap_or_default();
        if height < least {
            let what = format!("a client read from height {height}, but {least} was available");
            world.breaks("read", what);
        }
    }
}
