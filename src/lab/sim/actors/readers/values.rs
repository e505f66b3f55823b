//! The client that reads values, and the oracle `read`.

use bytes::Bytes;
use consortium_blocks::proof::{Proof, StateProof};
use consortium_client::CertifiedValue;
use consortium_client::freshness::{Freshest, Need};
use consortium_committee::Height;

use super::Readers;
use crate::world::World;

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
    /// Reads `key` from the founding members. The lying member is always the first to respond.
    pub(super) fn read(&mut self, world: &mut World, key: &[u8]) {
        let listed = world.ground.options.members;
        let first = self.rng.index(listed);
        let others = (0..listed).map(|turn| (first + turn) % listed);
        let others = others.filter(|member| !world.oracle.is_faulty(*member));
        let honest: Vec<Response> = others
            .filter_map(|member| world.respond(member, key))
            .collect();
        let lie = self.liar.any_value(world, key, &mut self.rng);

        let verify = |response: &Response| {
            let proof = Some(Proof::State(response.proof.clone()));
            CertifiedValue::of(proof, key, |proof| self.rules.check_proof(proof))
        };
        let mut freshest = Freshest::new(listed, self.rules.faults(), self.known);
        if let Some(Ok(value)) = lie.as_ref().map(verify) {
            freshest.add(value);
        }
        for response in &honest {
            if freshest.need() == Need::Nothing {
                break;
            }
            match verify(response) {
                Ok(value) => drop(freshest.add(value)),
                Err(error) => world.breaks(
                    "read",
                    format!("a client rejected a genuine proof: {error}"),
                ),
            }
        }

        if let Some(read) = freshest.into_newest() {
            self.judge_read(world, key, read.height, read.value.as_ref(), &honest);
            self.known = self.known.max(read.height);
            world.count("values read");
        }
    }

    /// Checks that the client did not accept an outdated value.
    ///
    /// The value must be at least as new as the oldest response of a correct member, because the
    /// client must not rely on the lying member alone. The value must also be at least as new as
    /// the client's earlier reads, provided that some correct member has reached the height of
    /// those reads.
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
        let oldest = heights.clone().min().unwrap_or_default();
        let least = oldest.max(self.known.min(heights.max().unwrap_or_default()));
        if height < least {
            let what = format!("a client read from height {height}, but {least} was available");
            world.breaks("read", what);
        }
    }
}
