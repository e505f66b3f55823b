//! Evidence that a member is gone opens a ballot, and nothing but the vote excludes.

use consortium_crypto::Signature;
use consortium_crypto::internal::simulated_verifier;
use proptest::prelude::*;

use super::*;
use crate::{Accusation, accusation_statement};

fn accusation(chain: Digest, by: u16, accused: MemberId, incarnation: u64) -> Accusation {
    let identity = secret(by);
    let accuser = MemberId::of(&identity.public());
    let statement = accusation_statement(&chain, &accuser, &accused, incarnation);
    Accusation {
        accuser,
        accused,
        incarnation,
        signature: identity.sign(&statement),
    }
}

/// Founder 3 is accused by these.
fn accusations(land: &Land, accusers: [u16; 2]) -> [Accusation; 2] {
    accusers.map(|by| accusation(*land.register.chain(), by, land.id(3), 7))
}

fn moved(accusations: &[Accusation]) -> Act {
    let absence = Absence::of(accusations[0].accused, accusations);
    Act::MoveAbsence(absence.expect("enough accuse"))
}

#[test]
fn evidence_of_two_opens_the_ballot_that_excludes_and_the_vote_decides() {
    let mut land = Land::second(4);
    let act = moved(&accusations(&land, [1, 2]));
    let ballot = Motion::Exclude(land.id(3)).ballot();
    assert_eq!(act.ballot(), Some(ballot));
    let (bytes, verifier) = (act.to_bytes(), simulated_verifier(land::WORLD));
    let mut draft = Draft::new(&land.register, land.height, &verifier);
    let course = draft.take(&secret(0).public(), &bytes.clone().into());
    assert_eq!(course, Course::Register);
    assert_eq!(land.act_bytes(&secret(0), &bytes), Ok(open(ballot, 1, 3)));
    assert_eq!(land.act_bytes(&secret(1), &bytes), Ok(open(ballot, 2, 3)));
    assert_eq!(land.status_of(3), Some(Status::Seated));
    let approval = land.approve(2, ballot);
    assert_eq!(approval, Ok(Done::Effective));
    assert_eq!(land.status_of(3), Some(Status::Excluded));
}

#[test]
fn evidence_is_refused_of_strangers_of_another_chain_altered_or_on_a_ledger_of_version_1() {
    let mut land = Land::second(4);
    let good = accusations(&land, [1, 2]);
    let elsewhere = [good[0], accusation(Digest::ZERO, 2, land.id(3), 7)];
    let later = good.map(|one| Accusation {
        incarnation: 8,
        ..one
    });
    for bad in [accusations(&land, [1, 50]), elsewhere, later] {
        let done = land.act_bytes(&secret(0), &moved(&bad).to_bytes());
        assert_eq!(done, Err(Refusal::BadEvidence));
    }
    let done = land.act_bytes(&secret(50), &moved(&good).to_bytes());
    assert_eq!(done, Err(Refusal::NotListed));
    let mut first = Land::of(4);
    let bytes = moved(&accusations(&first, [1, 2])).to_bytes();
    assert_eq!(first.act_bytes(&secret(0), &bytes), Err(Refusal::Malformed));
}

#[test]
fn one_accuser_is_no_evidence_and_spoils_none() {
    let land = Land::second(4);
    let (chain, gone) = (*land.register.chain(), land.id(3));
    let [one, other] = accusations(&land, [1, 2]);
    let (own, newer) = (accusation(chain, 3, gone, 7), accusation(chain, 0, gone, 8));
    for few in [&[one, one][..], &[one, own], &[one, newer], &[]] {
        assert_eq!(Absence::of(gone, few), None);
    }
    assert_eq!(moved(&[one, newer, other]), moved(&[one, other]));
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(22),
        cases: 64,
        ..ProptestConfig::default()
    })]

    #[test]
    fn evidence_has_one_encoding(count in 2..80u8, at: usize, flip in 1..=u8::MAX) {
        let id = |n| MemberId(Digest([n; 32]));
        let accusation = |by| Accusation {
            accuser: id(by),
            accused: id(200),
            incarnation: 1,
            signature: Signature([by; 64]),
        };
        let act = moved(&(0..count).map(accusation).collect::<Vec<_>>());
        let mut bytes = act.to_bytes();
        prop_assert_eq!(bytes.len(), 2 + 32 + 8 + 1 + 96 * usize::from(count).min(ACCUSERS_MAX));
        prop_assert_eq!(Act::from_bytes(&bytes), Ok(act));
        let at = at % bytes.len();
        prop_assert!(Act::from_bytes(&bytes[..at]).is_err());
        bytes[at] ^= flip;
        if let Ok(other) = Act::from_bytes(&bytes) {
            prop_assert_eq!(other.to_bytes(), bytes);
        }
    }
}
