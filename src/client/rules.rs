//! What makes an answer believable: the genesis document where it is given, and the views that
//! follow from it.
//!
//! Source: `docs/reference/formats.md`. In: answers, proofs. Out: whether they hold.
//! Holds: with a genesis document nothing is believed that it does not lead to, and signed words
//! count only from members of the newest view that is proved; without one, what f + 1 members say.
//! Elsewhere: counting over a group (`result_quorum`), how views are learned (`views`).

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use super::checked::Checked;
use super::route::Parcel;
use super::{ClientError, Page};
use crate::api::{Outcome, Submitted, Wait, reply_statement};
use crate::application::{Registry, records};
use crate::blocks::proof::{Proof, ProofError, Proved, StateProof, TransactionProof};
use crate::blocks::receipts::{Receipt, outcome_digest, verify_inclusion};
use crate::blocks::{Genesis, ViewChain, codec};
use crate::committee::{Certificate, Height, Kind, MemberId, Sizes, ViewId};
use crate::consortium::OUTCOME_BYTES_MAX;
use crate::crypto::{Digest, Domain, Verifier};

/// The trust root of a client and what follows from it. Clones share what is learned.
#[derive(Clone, Debug)]
pub struct Rules {
    chain: Digest,
    trust: Trust,
    genesis: Option<Arc<Genesis>>,
    checked: Checked,
}

/// What is behind rules.
#[derive(Clone, Debug)]
enum Trust {
    /// The genesis document, and every view that was walked from there.
    Proved(Arc<Mutex<ViewChain>>),
    /// So many faulty members that are borne.
    Unchecked(usize),
}

impl Rules {
    /// Everything is checked against `genesis`.
    ///
    /// Errors: [`ClientError::Unproved`] where it makes no view.
    pub fn of(genesis: &Genesis) -> Result<Self, ClientError> {
        let views = ViewChain::of(genesis).map_err(unproved)?;
        Ok(Self {
            chain: *views.chain(),
            trust: Trust::Proved(Arc::new(Mutex::new(views))),
            genesis: Some(Arc::new(genesis.clone())),
            checked: Checked::default(),
        })
    }

    /// Nothing but the chain's name is known; answers are as good as the members asked.
    pub fn unchecked(chain: Digest, members_count: usize) -> Self {
        Self {
            chain,
            trust: Trust::Unchecked(Sizes::of(members_count.max(1)).f),
            genesis: None,
            checked: Checked::default(),
        }
    }

    /// The chain.
    pub fn chain(&self) -> &Digest {
        &self.chain
    }

    /// Faulty members that are borne in the newest view that is proved: what one more than these
    /// say, a correct one says.
    pub fn faults(&self) -> usize {
        match &self.trust {
            Trust::Proved(views) => locked(views).newest().view.sizes().f,
            Trust::Unchecked(faults) => *faults,
        }
    }

    /// Whether there is a genesis document behind this.
    pub fn is_checked(&self) -> bool {
        matches!(self.trust, Trust::Proved(_))
    }

    /// The document that everything is checked against.
    pub(crate) fn genesis(&self) -> Option<&Genesis> {
        self.genesis.as_deref()
    }

    /// Every view that is proved; nothing without a genesis document.
    pub fn proved(&self) -> Option<ViewChain> {
        match &self.trust {
            Trust::Proved(views) => Some(locked(views).clone()),
            Trust::Unchecked(_) => None,
        }
    }

    /// Takes over a chain that was walked further than ours; walks start from ours, so it goes on
    /// from there.
    pub(crate) fn learn(&self, walked: ViewChain) {
        if let Trust::Proved(views) = &self.trust {
            let mut views = locked(views);
            if walked.newest().view.id() > views.newest().view.id() {
                *views = walked;
            }
        }
    }

    /// Whether `view` is later than what is proved.
    pub(super) fn is_behind(&self, view: ViewId) -> bool {
        match &self.trust {
            Trust::Proved(views) => locked(views).newest().view.id() < view,
            Trust::Unchecked(_) => false,
        }
    }

    /// Whether `member` has a seat in the newest view, so that its word counts.
    pub(super) fn sits(&self, member: &MemberId) -> bool {
        match &self.trust {
            Trust::Proved(views) => locked(views).newest().view.seat_of(member).is_some(),
            Trust::Unchecked(_) => true,
        }
    }

    /// Whether `certificate` makes everything up to `height` durable.
    pub(crate) fn certifies(
        &self,
        certificate: &Certificate,
        height: Height,
    ) -> Result<(), ClientError> {
        let ballot = &certificate.ballot;
        if ballot.kind != Kind::Persist || ballot.height < height {
            return Err(unproved("its certificate is not of this height or above"));
        }
        let Trust::Proved(views) = &self.trust else {
            return Ok(());
        };
        let checks = {
            let views = locked(views);
            if ballot.view > views.newest().view.id() {
                let view = ballot.view;
                return Err(unproved(format!("view {view} is not proved to follow")));
            }
            let certifier = views.certifier(ballot.view, ballot.height);
            let other = || unproved("its certificate is of a height that its view did not certify");
            let view = &certifier.ok_or_else(other)?.view;
            certificate.checks(view).map_err(unproved)?
        };
        self.checked.once(certificate.digest(), || {
            match Verifier::ed25519().all_valid(&checks) {
                true => Ok(()),
                false => Err(unproved("a signature of its certificate does not hold")),
            }
        })
    }

    /// As [`check_proof`], and cheaper for many proofs of one state: its certificate is checked
    /// once.
    ///
    /// Errors: [`ClientError::Unproved`], also without a genesis document.
    pub fn check_proof(&self, proof: &Proof) -> Result<Shown, ClientError> {
        let none = || unproved("a proof is checked against the genesis document: take Rules::of");
        shown(proof, self.genesis().ok_or_else(none)?, &self.checked)
    }

    /// The state root in `proof`, once its certificate holds.
    pub(super) fn certified_root(&self, proof: &StateProof) -> Result<Digest, ClientError> {
        let genesis = self
            .genesis()
            .ok_or_else(|| unproved("no genesis document"))?;
        certified_root(proof, genesis, &self.checked)
    }

    /// What `proof` shows of the transaction that `parcel` holds and `told` is about.
    ///
    /// Errors: [`ClientError::Unproved`] where it shows another one, or nothing.
    pub(crate) fn shows(
        &self,
        proof: &TransactionProof,
        parcel: &Parcel,
        told: &Submitted,
    ) -> Result<Submitted, ClientError> {
        let (header, certificate) = (&proof.header, &proof.certificate);
        let block = header.digest();
        if certificate.ballot.digest != block || certificate.ballot.height != header.height {
            return Err(unproved(
                "its certificate is of another header than its proof",
            ));
        }
        self.certifies(certificate, told.height)?;
        let receipt = Receipt::from_bytes(&proof.receipt).map_err(unproved)?;
        let (log, leaf) = (&header.receipts, receipt.leaf());
        if !verify_inclusion(&log.root, log.size, receipt.sequence, &leaf, &proof.path) {
            return Err(unproved("its receipt is not in the certified log"));
        }
        let theirs = proof.group.transactions(&parcel.bounds).map_err(unproved)?;
        let ours = parcel
            .group
            .transactions(&parcel.bounds)
            .map_err(unproved)?;
        let index = usize::try_from(receipt.index).unwrap_or(usize::MAX);
        let ours = ours.iter().find(|one| one.sequence == told.sequence);
        // Another group may have had it before, with another expiry; the operation is the same.
        let is_ours = theirs.get(index).zip(ours).is_some_and(|(theirs, ours)| {
            theirs.sequence == ours.sequence && theirs.operation == ours.operation
        });
        let names = (receipt.client, receipt.client_sequence, receipt.height);
        if !is_ours
            || names != (parcel.group.client, told.sequence, told.height.0)
            || receipt.group != proof.group.digest()
            || receipt.outcome != proof.outcome.digest()
        {
            return Err(unproved("its proof is of something else"));
        }
        Ok(Submitted {
            // Of a block below the certified one the proof does not name the digest.
            block: match told.height == header.height {
                true => Some(block),
                false => told.block,
            },
            result: Some(Outcome::new(proof.outcome.code, &proof.outcome.bytes)),
            persistence: Wait::Durable,
            certificate: Some(certificate.clone()),
            ..told.clone()
        })
    }

    /// The member that stands behind `submitted`, asked at door `door`: by its signature, or, where
    /// a certificate covers the result and members sign nothing more, by the door alone.
    pub(crate) fn replier(
        &self,
        submitted: &Submitted,
        door: usize,
        is_covered: bool,
    ) -> Result<Voice, ClientError> {
        let unsigned = || unproved("its reply is not signed");
        let index = submitted.index.ok_or_else(unsigned)?;
        let shown = submitted.result.as_ref().and_then(shown_digest);
        let reply = submitted.reply.as_ref();
        let signed = reply.map(|reply| reply.outcome);
        let outcome = signed.or(shown).ok_or_else(unsigned)?;
        let is_whole = shown == Some(outcome);
        let is_cut = submitted.result.as_ref().is_some_and(is_cut);
        if shown.is_some() && !is_whole && !is_cut {
            return Err(unproved("its result is not the one that it signed"));
        }
        let says = (submitted.height, index, outcome);
        let voice = |who, is_signed| Voice {
            who,
            is_signed,
            says,
            is_whole,
        };
        let by_door = MemberId(Digest::of(Domain::Member, &door.to_le_bytes()));
        let Trust::Proved(views) = &self.trust else {
            return Ok(voice(by_door, false));
        };
        let Some(reply) = reply else {
            return match is_covered {
                true => Ok(voice(by_door, false)),
                false => Err(unsigned()),
            };
        };
        let identity = {
            let views = locked(views);
            let view = views.newest().view.id();
            let none = || unproved(format!("its signer has no seat in view {view}"));
            let identity = views.newest().identity(&reply.member);
            identity.ok_or_else(none)?
        };
        let named = (&submitted.client, submitted.sequence);
        let place = (submitted.height, index);
        let statement = reply_statement(&self.chain, named, place, &outcome);
        if !Verifier::ed25519().is_valid(&identity, &statement, &reply.signature) {
            return Err(unproved("the signature of its reply does not hold"));
        }
        Ok(voice(reply.member, true))
    }
}

/// Who says what about a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Voice {
    pub(crate) who: MemberId,
    /// Whether `who` signed it; else it is named after the door.
    pub(crate) is_signed: bool,
    /// Height, index, digest of the result.
    pub(crate) says: (Height, u32, Digest),
    /// Whether the result beside it is the one with that digest.
    pub(crate) is_whole: bool,
}

/// The digest of a result as it is shown; nothing where its form is not the one it names.
pub(crate) fn shown_digest(outcome: &Outcome) -> Option<Digest> {
    let bytes = outcome.encoding.read(&outcome.value)?;
    Some(outcome_digest(outcome.code, &bytes))
}

/// Whether it may be the beginning of a longer one, as members remember it.
fn is_cut(outcome: &Outcome) -> bool {
    let bytes = outcome.encoding.read(&outcome.value);
    bytes.is_some_and(|bytes| bytes.len() == OUTCOME_BYTES_MAX)
}

fn locked(views: &Mutex<ViewChain>) -> MutexGuard<'_, ViewChain> {
    views.lock().expect("no holder of this lock panics")
}

pub(crate) fn unproved(reason: impl ToString) -> ClientError {
    ClientError::Unproved {
        reason: reason.to_string(),
    }
}

/// What a proof file shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shown {
    /// What happened to a transaction, and where.
    Transaction(Proved),
    /// What the state held under a key at a certified height.
    State {
        /// The key.
        key: Bytes,
        /// Its value; none where it was absent.
        value: Option<Bytes>,
        /// The certified height.
        height: Height,
        /// The certified header's digest.
        header: Digest,
        /// The root of the map there.
        root: Digest,
    },
}

/// What `proof` shows under `genesis`; needs nothing else.
///
/// Errors: [`ClientError::Unproved`] where it shows nothing.
pub fn check_proof(proof: &Proof, genesis: &Genesis) -> Result<Shown, ClientError> {
    shown(proof, genesis, &Checked::default())
}

fn shown(proof: &Proof, genesis: &Genesis, checked: &Checked) -> Result<Shown, ClientError> {
    match proof {
        Proof::Transaction(proof) => {
            let verifier = Verifier::ed25519();
            let proved = proof.verify(genesis, &verifier).map_err(unproved)?;
            Ok(Shown::Transaction(proved.into_inner()))
        }
        Proof::State(proof) => {
            let (header, root) = (&proof.header, certified_root(proof, genesis, checked)?);
            let registry = Registry::standard().map_err(unproved)?;
            let plugin = registry.get(&genesis.parameters.application);
            let plugin = plugin.map_err(unproved)?;
            let application = (plugin.make)();
            let value = application
                .verify(&root, &proof.key, &proof.map)
                .map_err(unproved)?;
            if plugin.name == records::PLUGIN.name && proof.key.is_empty() {
                // The application knows no heights; the certificate was checked above.
                let rules = Rules::unchecked(header.chain, 1);
                Page::of(Proof::State(proof.clone()), &rules)?;
            }
            Ok(Shown::State {
                key: proof.key.clone(),
                value,
                height: header.height,
                header: header.digest(),
                root,
            })
        }
    }
}

fn certified_root(
    proof: &StateProof,
    genesis: &Genesis,
    checked: &Checked,
) -> Result<Digest, ClientError> {
    let name = codec::encode(&(&proof.header, &proof.certificate, &proof.views));
    let verify = || proof.verify(genesis, &Verifier::ed25519()).map(drop);
    let verified = checked.once(Digest::of(Domain::Audit, &name), verify);
    verified.map_err(unproved)?;
    let root = proof.header.state;
    root.ok_or_else(|| unproved(ProofError::NoState))
}
