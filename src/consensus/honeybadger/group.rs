//! The participants and parameters that stay fixed for the lifetime of an engine.
//!
//! All randomness is derived from this participant's secret key, so a restart reproduces it and the
//! journal never contains a seed.

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_crypto::{Digest, Domain, Hasher, SecretKey, SignBytes, Signature, Verifier};
use consortium_machine::To;
use hbbft_rand::SeedableRng;
use hbbft_rand::rngs::StdRng;

use super::rule::Rule;
use super::wire::{self, Body, Slot};
use crate::{EngineFault, EngineFaultKind, EngineOutput, EngineSetup, Participant};

/// A participant's position in the list.
pub(super) type Index = u16;

/// The engine's participants, key and configuration.
pub(super) struct Group {
    pub(super) chain: Digest,
    pub(super) participants: Vec<Participant>,
    pub(super) me: Index,
    pub(super) secret: SecretKey,
    pub(super) verifier: Verifier,
    pub(super) rule: Rule,
    pub(super) encrypts: bool,
    pub(super) is_coin_public: bool,
}

impl Group {
    /// Returns `None` if the setup has no participating member or no key, in which case the engine
    /// only observes and does not vote.
    pub(super) fn of(setup: EngineSetup, rule: Rule) -> Option<Self> {
        Some(Self {
            me: index_of(&setup.participants, setup.me?)?,
            chain: setup.chain,
            participants: setup.participants,
            secret: setup.secret?,
            verifier: setup.verifier,
            rule,
            encrypts: false,
            is_coin_public: false,
        })
    }

    pub(super) fn n(&self) -> usize {
        self.participants.len()
    }

    pub(super) fn f(&self) -> usize {
        (self.n() - 1) / 3
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Index> + use<> {
        (0..).take(self.n())
    }

    pub(super) fn others(&self) -> impl Iterator<Item = Index> + use<> {
        let me = self.me;
        self.all().filter(move |index| *index != me)
    }

    /// Returns the index of a participant other than this one.
    pub(super) fn other(&self, id: MemberId) -> Option<Index> {
        index_of(&self.participants, id).filter(|index| *index != self.me)
    }

    pub(super) fn id(&self, index: Index) -> MemberId {
        self.participants[usize::from(index)].id
    }

    /// Returns a secret random number generator that yields the same values after every restart.
    pub(super) fn rng(&self, purpose: &str, about: &[u8]) -> StdRng {
        let mut hasher = Hasher::new(Domain::Threshold);
        hasher.update(b"honeybadger").update(self.secret.seed());
        hasher.update(self.chain.as_bytes());
        hasher.update(purpose.as_bytes()).update(&[0]).update(about);
        StdRng::from_seed(hasher.finish().0)
    }

    /// Returns the prefix of a signed statement of the given `kind`.
    pub(super) fn statement(&self, kind: &str) -> SignBytes {
        SignBytes::of_engine(super::PLUGIN.name, &self.chain).bytes(kind.as_bytes())
    }

    pub(super) fn has_signed(&self, by: Index, what: &SignBytes, signature: &Signature) -> bool {
        let signer = self.participants.get(usize::from(by));
        let key = signer.and_then(|signer| signer.key);
        key.is_some_and(|key| self.verifier.is_valid(&key, what, signature))
    }

    /// Builds a message to one participant, or to all others if `to` is `None`.
    pub(super) fn send(&self, to: Option<Index>, slot: Slot, body: &Body) -> EngineOutput {
        EngineOutput::Send {
            to: to.map_or(To::Members, |index| To::One(self.id(index))),
            bytes: wire::encode(&self.chain, slot, body),
        }
    }

    /// Builds a fault report. It has no evidence, because messages are not signed.
    pub(super) fn fault(&self, who: Index, what: EngineFaultKind) -> EngineOutput {
        EngineOutput::Fault(EngineFault {
            who: Some(self.id(who)),
            what,
            evidence: Bytes::new(),
        })
    }
}

fn index_of(participants: &[Participant], id: MemberId) -> Option<Index> {
    let position = participants.binary_search_by_key(&id, |participant| participant.id);
    position.ok()?.try_into().ok()
}
