//! The view chain: steps that follow each other are walked, and nothing else is.

use consortium_committee::*;
use consortium_crypto::Verifier;

use super::proofs::{every_change_of_a_state_proof_is_refused, root_of};
use crate::body::{BodyError, Listed, Reconfiguration};
use crate::codec::DecodeError;
use crate::proof::{Proof, ProofError, StateProof};
use crate::testing::*;
use crate::*;

fn walk(genesis: &Genesis, steps: &[Step]) -> Result<ViewChain, ViewChainError> {
    let mut chain = ViewChain::of(genesis).expect("founders make a view");
    let walked = chain.walk(steps, &Verifier::ed25519());
    if walked.is_err() {
        assert_eq!(
            Ok(chain.clone()),
            ViewChain::of(genesis),
            "a refused walk changes nothing"
        );
    }
    walked.map(|()| chain)
}

#[test]
fn a_chain_of_several_views_is_walked_whole_or_in_stretches() {
    let genesis = full_genesis();
    let builder = Builder::rotated(&genesis, 5);
    let whole = walk(&genesis, &builder.steps).expect("it holds");
    assert_eq!(whole.newest().view, builder.view);
    // Three votes a step; four fresh keys with two proofs each, or three.
    assert_eq!(whole.signatures(), 5 * 3 + 3 * 8 + 2 * 6);
    let mut chain = ViewChain::of(&genesis).expect("a view");
    for stretch in builder.steps.chunks(2) {
        let walked = chain.walk(stretch, &Verifier::ed25519());
        assert_eq!(walked, Ok(()));
    }
    assert_eq!(chain, whole);
    let member = MemberId::of(&identity(2).public());
    assert_eq!(whole.newest().identity(&member), Some(identity(2).public()));
    let seat = whole.newest().view.seat_of(&member).expect("a seat");
    assert_eq!(
        whole.newest().at(seat),
        Some((identity(2).public(), "member-2"))
    );
}

#[test]
fn a_step_is_read_back_from_its_bytes_and_from_no_others() {
    let genesis = full_genesis();
    let step = Builder::rotated(&genesis, 1).steps.remove(0);
    let bytes = step.to_bytes();
    assert_eq!(Step::from_bytes(&bytes), Ok(step));
    assert!(Step::from_bytes(&[&bytes[..], &[0]].concat()).is_err());
    assert!(Step::from_bytes(&bytes[1..]).is_err());
}

#[test]
fn a_view_certifies_what_lies_between_its_first_and_its_last_block() {
    let genesis = full_genesis();
    let chain = walk(&genesis, &Builder::rotated(&genesis, 2).steps).expect("it holds");
    for (view, height, may) in [
        (0, 0, false),
        (0, 1, true),
        (0, 10, true),
        (0, 11, false),
        (1, 10, false),
        (1, 11, true),
        (1, 20, true),
        (1, 21, false),
        (2, 20, false),
        (2, 21, true),
        (2, 9_000, true),
        (3, 9_000, false),
    ] {
        let found = chain.certifier(ViewId(view), Height(height));
        assert_eq!(found.is_some(), may, "view {view} height {height}");
    }
}

/// What is done to the last of three steps, or to all of them.
type Change = fn(&Builder, &mut Vec<Step>);

type Case = (&'static str, Change, u64, StepError);

fn cases() -> Vec<Case> {
    let bad_signature = StepError::Certificate(CertificateError::BadSignature);
    vec![
        // Steps that are out of place.
        (
            "a step is missing",
            |_, steps| drop(steps.remove(1)),
            2,
            StepError::OtherView { got: ViewId(2) },
        ),
        (
            "two steps are swapped",
            |_, steps| steps.swap(0, 1),
            1,
            StepError::OtherView { got: ViewId(1) },
        ),
        (
            "a step stands twice",
            |_, steps| steps.push(steps[2].clone()),
            4,
            StepError::OtherView { got: ViewId(2) },
        ),
        (
            "another chain",
            |_, steps| steps[2].header.chain = fill(1),
            3,
            StepError::OtherChain,
        ),
        (
            "another version",
            |_, steps| steps[1].header.version = 2,
            2,
            StepError::OtherChain,
        ),
        // Blocks that do not follow the previous step.
        (
            "another opening",
            |b, steps| {
                let body = steps[2].body.clone();
                steps[2] = b.over(body, |header| header.reconfiguration.digest = fill(7));
            },
            3,
            StepError::OtherOpening,
        ),
        (
            "the reference to genesis",
            |b, steps| {
                let (body, block_ref) = (steps[2].body.clone(), steps[0].header.reconfiguration);
                steps[2] = b.over(body, |header| header.reconfiguration = block_ref);
            },
            3,
            StepError::OtherOpening,
        ),
        (
            "a block below the opening",
            |b, steps| {
                let (body, opened) = (steps[2].body.clone(), steps[1].header.height);
                steps[2] = b.over(body, |header| header.height = opened);
            },
            3,
            StepError::OtherOpening,
        ),
        (
            "another body",
            |_, steps| steps[2].body.members[0].weight += 1,
            3,
            StepError::OtherBody,
        ),
        // Invalid certificates.
        (
            "a certificate of another block",
            |_, steps| steps[2].certificate = steps[1].certificate.clone(),
            3,
            StepError::OtherHeader,
        ),
        (
            "votes of another kind",
            |_, steps| steps[0].certificate.ballot.kind = Kind::Accept,
            1,
            StepError::OtherHeader,
        ),
        (
            "a certificate of another view",
            |_, steps| steps[2].certificate.ballot.view = ViewId(1),
            3,
            StepError::Certificate(CertificateError::OtherView {
                got: ViewId(1),
                want: ViewId(2),
            }),
        ),
        (
            "a signature of another member",
            |_, steps| steps[1].certificate.signatures.swap(0, 1),
            2,
            bad_signature.clone(),
        ),
        (
            "fewer than a quorum",
            |_, steps| {
                steps[2].certificate.signatures.pop();
                steps[2].certificate.signers = [0, 1].map(Seat).into_iter().collect();
            },
            3,
            StepError::Certificate(CertificateError::NoQuorum { have: 2, need: 3 }),
        ),
        (
            "the first fault is named, whatever comes behind it",
            |_, steps| {
                steps[0].certificate.signatures.swap(0, 1);
                steps[2].header.chain = fill(1);
            },
            1,
            bad_signature,
        ),
    ]
}

#[test]
fn every_kind_of_tampering_is_refused_and_the_view_named() {
    let genesis = full_genesis();
    let mut builder = Builder::rotated(&genesis, 2);
    let before = builder.clone();
    builder.step();
    for (name, change, view, why) in cases() {
        let mut steps = builder.steps.clone();
        change(&before, &mut steps);
        let view = ViewId(view);
        let refused = Err(ViewChainError { view, why });
        assert_eq!(walk(&genesis, &steps), refused, "{name}");
    }
}

#[test]
fn votes_with_keys_of_an_old_view_count_for_nothing() {
    let genesis = full_genesis();
    let mut builder = Builder::rotated(&genesis, 1);
    // The founders' old keys sign as if they sat in view 1 with them.
    let seats = builder.view.seats().iter().zip(0..4);
    let seats = seats.map(|(seat, n)| SeatKey {
        member: seat.member,
        key: Some(consensus(n).public()),
    });
    let chain = *builder.view.chain();
    let forged = View::new(ViewId(1), chain, seats.collect(), &fill(9)).expect("a view");
    (builder.view, builder.keys) = (forged, [0, 1, 2, 3].map(consensus));
    builder.step();
    let why = StepError::Certificate(CertificateError::BadSignature);
    let view = ViewId(2);
    assert_eq!(
        walk(&genesis, &builder.steps),
        Err(ViewChainError { view, why })
    );
}

#[test]
fn a_body_that_nobody_may_vote_for_makes_no_view_though_it_is_certified() {
    type Change = fn(&mut Reconfiguration);
    let cases: Vec<(&str, Change, StepError)> = vec![
        (
            "too few fresh keys",
            |body| body.seats[0].fresh = None,
            StepError::Reconfiguration(ReconfigurationError::TooFewFresh { have: 2, need: 3 }),
        ),
        (
            "another view",
            |body| body.next = ViewId(3),
            StepError::Reconfiguration(ReconfigurationError::OtherView {
                got: ViewId(3),
                want: ViewId(2),
            }),
        ),
        (
            "a seat of nobody on the list",
            |body| drop(body.members.remove(2)),
            StepError::Reconfiguration(ReconfigurationError::Unlisted {
                member: MemberId::of(&identity(2).public()),
            }),
        ),
        (
            "a seat twice",
            |body| body.seats[1] = body.seats[0].clone(),
            StepError::Body(BodyError::Repeated { field: "seat" }),
        ),
        (
            "a key that its member did not certify",
            |body| {
                let proof = body.seats[0].fresh.as_mut().expect("fresh");
                proof.certified.0[0] ^= 1;
            },
            StepError::KeyProof,
        ),
        (
            "a key for another call",
            |body| body.assemble.1 = fill(0x77),
            StepError::KeyProof,
        ),
    ];
    let genesis = full_genesis();
    let builder = Builder::rotated(&genesis, 1);
    for (name, change, why) in cases {
        let (mut body, _) = builder.body();
        change(&mut body);
        let mut steps = builder.steps.clone();
        steps.push(builder.over(body, |_| {}));
        let view = ViewId(2);
        assert_eq!(
            walk(&genesis, &steps),
            Err(ViewChainError { view, why }),
            "{name}"
        );
    }
}

#[test]
fn a_proof_of_a_later_view_holds_with_its_steps_and_with_no_others() {
    let genesis = full_genesis();
    let builder = Builder::rotated(&genesis, 3);
    let proof = builder.proof(&genesis);
    let verify = |proof: &StateProof| proof.verify(&genesis, &Verifier::ed25519()).map(|_| ());
    assert_eq!(verify(&proof), Ok(()));
    let text = Proof::State(proof.clone()).to_json();
    assert_eq!(Proof::from_json(&text), Ok(Proof::State(proof.clone())));
    let mut short = proof.clone();
    short.views.pop();
    let (view, shown) = (ViewId(3), ViewId(2));
    assert_eq!(verify(&short), Err(ProofError::OtherView { view, shown }));
    let mut longer = builder.clone();
    longer.step();
    let mut long = proof.clone();
    long.views = longer.steps;
    let shown = ViewId(4);
    assert_eq!(verify(&long), Err(ProofError::OtherView { view, shown }));
    // Steps that do not belong there are refused in view 0 as well.
    let mut founders = state_proof(&genesis);
    founders.views = proof.views.clone();
    assert!(verify(&founders).is_err());
    let mut swapped = proof;
    swapped.views.swap(0, 1);
    assert!(matches!(verify(&swapped), Err(ProofError::ViewChain(_))));
}

#[test]
fn a_change_of_any_byte_of_a_proof_with_a_step_is_refused() {
    let genesis = full_genesis();
    let builder = Builder::rotated(&genesis, 1);
    let mut proof = builder.proof(&genesis);
    proof.header.state = Some(root_of(&proof));
    proof.certificate = certify_by(&builder.view, &builder.keys, &proof.header);
    every_change_of_a_state_proof_is_refused(proof, &genesis, 2);
}

#[test]
fn a_step_has_at_most_one_mebibyte() {
    let most = 1 << 20;
    let got = most + 1;
    let read = Step::from_bytes(&vec![0; got]);
    assert_eq!(read, Err(DecodeError::TooLong { got, most }));
}

#[test]
fn a_walk_takes_at_most_the_maximum_number_of_steps() {
    let genesis = full_genesis();
    let mut step = Builder::rotated(&genesis, 1).steps.remove(0);
    step.header.chain = fill(1);

    let steps = vec![step; STEPS_MAX + 1];
    let reason = |steps: &[Step]| walk(&genesis, steps).err().map(|error| error.why);
    assert_eq!(reason(&steps), Some(StepError::TooMany));
    assert_eq!(reason(&steps[1..]), Some(StepError::OtherChain));
}

/// Returns a step that ends view 0 and lists a fifth member, who is not on the committee.
fn step_with_a_fifth_member(genesis: &Genesis) -> Step {
    let builder = Builder::new(genesis);
    let (mut body, _) = builder.body();
    body.members.push(Listed {
        identity: identity(4).public(),
        name: "member-4".into(),
        address: "127.0.0.1:7104".into(),
        weight: 1,
        admitted: key_proof(4),
    });
    builder.over(body, |_| {})
}

#[test]
fn members_outside_the_committee_are_counted() {
    let genesis = full_genesis();
    let steps = vec![step_with_a_fifth_member(&genesis)];
    let chain = walk(&genesis, &steps).expect("a valid step");
    assert_eq!(chain.members_count(), 5);

    let mut proof = Proof::State(state_proof(&genesis));
    assert_eq!(proof.members_count(&genesis), 4);
    *proof.views_mut() = steps;
    assert_eq!(proof.members_count(&genesis), 5);
}

#[test]
fn a_resumed_chain_knows_only_the_view_that_its_step_starts() {
    let genesis = full_genesis();
    let step = step_with_a_fifth_member(&genesis);
    let resumed = ViewChain::resume(&genesis, &step).expect("an intact step");
    let walked = walk(&genesis, &[step]).expect("a valid step");

    assert_eq!(resumed.newest(), walked.newest());
    assert_eq!(resumed.members_count(), 5);
    assert_eq!(resumed.get(ViewId(0)), None);
}

#[test]
fn a_chain_is_not_resumed_from_a_damaged_or_foreign_step() {
    let genesis = full_genesis();
    let builder = Builder::new(&genesis);
    let (body, _) = builder.body();

    let other_chain = builder.over(body.clone(), |header| header.chain = fill(1));
    let other_body = builder.over(body.clone(), |header| header.body = fill(1));
    let mut other_header = builder.over(body, |_| {});
    other_header.header.timestamp_us += 1;

    assert_eq!(ViewChain::resume(&genesis, &other_chain), None);
    assert_eq!(ViewChain::resume(&genesis, &other_body), None);
    assert_eq!(ViewChain::resume(&genesis, &other_header), None);
}

#[test]
fn a_rival_step_shows_a_fork_only_if_its_committee_signed_it() {
    let genesis = full_genesis();
    let chain = walk(&genesis, &Builder::rotated(&genesis, 1).steps).expect("a valid step");
    let mut rival = step_with_a_fifth_member(&genesis);
    assert_eq!(chain.examine(&rival, &Verifier::ed25519()), Ok(()));

    rival.certificate.signatures.swap(0, 1);
    let expected = ViewChainError {
        view: ViewId(1),
        why: StepError::Certificate(CertificateError::BadSignature),
    };
    assert_eq!(chain.examine(&rival, &Verifier::ed25519()), Err(expected));
}

#[test]
fn a_chain_names_the_block_that_started_each_verified_view() {
    let genesis = full_genesis();
    let builder = Builder::rotated(&genesis, 1);
    let chain = walk(&genesis, &builder.steps).expect("a valid step");

    assert_eq!(chain.opened(ViewId(0)), Some(Builder::new(&genesis).opened));
    assert_eq!(chain.opened(ViewId(1)), Some(builder.opened));
    assert_eq!(chain.opened(ViewId(2)), None);
}

#[test]
fn only_a_committee_member_without_a_fresh_key_carries_its_old_one() {
    let (mut body, _) = Builder::new(&full_genesis()).body();
    body.seats[3].fresh = None;

    let carries = |n| body.carries(&MemberId::of(&identity(n).public()));
    assert!(carries(3));
    assert!(!carries(0), "it has a fresh key");
    assert!(!carries(4), "it is not on the committee");
}
