//! Forges a view change that installs the adversary's own committee.
//!
//! This is the attack that erasing old keys prevents (SmartChain, Bessani et al., 2020). A forged
//! reconfiguration block is correct except for its signers, so it would be accepted if the
//! adversary had the keys of a quorum. The module `sync_liars` sends such blocks. The tests in
//! `tests::forgotten` check that the keys that were not erased are never enough for a forgery.

use std::collections::BTreeMap;

use consortium_blocks::Header;
use consortium_blocks::body::{Listed, NextSeat, Reconfiguration};
use consortium_committee::{
    Ballot, Certificate, KeyProof, Kind, MemberId, Regency, Seat, View, ViewId, Voter,
};
use consortium_crypto::{Digest, SecretKey, Signature};

use crate::setting::Setting;

/// How to fill in the signatures of committee members whose key the adversary lacks.
pub(crate) enum Pads<'a> {
    Nothing,
    /// Copy the signatures of another certificate.
    Stored(&'a Certificate),
    /// Repeat one valid signature.
    Repeated,
}

impl Pads<'_> {
    fn iter(&self, view: &View, one: Option<Signature>) -> Vec<(Seat, Signature)> {
        let seats = view.seats().iter();
        let seats = seats.filter_map(|seat| view.seat_of(&seat.member));
        match self {
            Pads::Nothing => Vec::new(),
            Pads::Stored(held) => held.signers.iter().zip(held.signatures.clone()).collect(),
            Pads::Repeated => match one {
                Some(signature) => seats.map(|seat| (seat, signature)).collect(),
                None => Vec::new(),
            },
        }
    }
}

/// Returns a reconfiguration that replaces `view` with a committee of the adversary's keys.
pub(crate) fn usurpers(setting: &Setting, view: &View) -> Reconfiguration {
    let chain = *view.chain();
    let assemble = (view.opening().height.next(), Digest([9; 32]));
    let key = |kind: u64, n: usize| setting.admission_key(100 + n, kind);
    let next = view.id().next();
    let proof = |n: usize, view: ViewId, assemble: &Digest, kind: u64| {
        KeyProof::make(&chain, view, assemble, &key(1, n), &key(kind, n))
    };

    let listed = (0..4).map(|n| Listed {
        identity: key(1, n).public(),
        name: format!("usurper-{n}"),
        address: String::new(),
        weight: 1,
        admitted: proof(n, ViewId(0), &Digest::ZERO, 2),
    });
    let seats = (0..4).map(|n| NextSeat {
        member: MemberId::of(&key(1, n).public()),
        fresh: Some(proof(n, next, &assemble.1, 3)),
    });

    Reconfiguration {
        next,
        assemble,
        members: listed.collect(),
        seats: seats.collect(),
        threshold: None,
    }
}

/// Returns a certificate for `header`, signed with the given secret keys and padded as requested.
pub(crate) fn certify(
    view: &View,
    header: &Header,
    secrets: &[SecretKey],
    pads: &Pads<'_>,
) -> Certificate {
    let height = header.height;
    let digest = header.digest();
    let mut signed: BTreeMap<_, Signature> = BTreeMap::new();
    for secret in secrets {
        if let Some(mut voter) = Voter::new(view, secret.clone()) {
            let (_, vote) = voter
                .persist(height, digest)
                .expect("a voter that has not voted yet must not refuse to sign");
            signed.insert(vote.seat, vote.signature);
        }
    }

    let one = signed.values().next().copied();
    for (seat, signature) in pads.iter(view, one) {
        signed.entry(seat).or_insert(signature);
    }

    Certificate {
        ballot: Ballot {
            kind: Kind::Persist,
            view: view.id(),
            regency: Regency(0),
            height,
            digest,
        },
        signers: signed.keys().copied().collect(),
        signatures: signed.into_values().collect(),
    }
}
