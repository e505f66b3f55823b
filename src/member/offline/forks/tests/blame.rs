//! Tests that evidence which can be built against a correct member never counts as a proof.

use consortium_blocks::evidence::{Evidence, EvidenceError};
use consortium_blocks::testing::{consensus, identity, proposal};
use consortium_blocks::{BlockRef, Body, Proposal};
use consortium_committee::{Opening, Regency, Voter};

use super::*;

fn voter(builder: &Builder, member: usize) -> Voter {
    Voter::new(&builder.view, builder.keys[member].clone()).expect("a seat")
}

fn judge(builder: &Builder, evidence: &Evidence) -> Result<Accused, InvalidEvidence> {
    let genesis = full_genesis();
    let mut committees = Committees::of(&genesis);
    committees.extend(&builder.steps).expect("valid steps");
    committees.judge(evidence)
}

fn assumptions(builder: &Builder, evidence: &Evidence) -> Vec<Assumption> {
    let accused = judge(builder, evidence).expect("valid evidence");
    accused.assumptions
}

fn two_votes(builder: &Builder, member: usize) -> Evidence {
    let [one, other] = [1, 2].map(|body| {
        let vote = voter(builder, member).persist(Height(99), fill(body));
        vote.expect("a first vote").1.into_inner()
    });
    Evidence::Votes(one, other)
}

#[test]
fn a_header_that_differs_from_a_certificate_proves_a_fault_only_of_its_signers() {
    let builder = Builder::rotated(&full_genesis(), 1);
    let certified = header(&builder, 5, 1);
    let certificate = certify(&builder, LEFT, &certified);
    let against = |builder: &Builder, member| {
        let vote = voter(builder, member).persist(certified.height, fill(2));
        let vote = vote.expect("a first vote").1.into_inner();
        Evidence::Header(vote, certificate.clone())
    };

    assert_eq!(assumptions(&builder, &against(&builder, 2)), []);
    let outsider = against(&builder, 3);
    assert_eq!(assumptions(&builder, &outsider), [Assumption::NoFork]);

    let later = Builder::rotated(&full_genesis(), 2);
    let other_view = EvidenceError::OtherView.into();
    assert_eq!(judge(&later, &against(&later, 2)), Err(other_view));
}

#[test]
fn two_votes_prove_a_fault_with_a_founding_a_fresh_or_a_kept_key() {
    for views in 0..3 {
        let builder = Builder::rotated(&full_genesis(), views);
        let accused = judge(&builder, &two_votes(&builder, 3));
        let want = Accused {
            identity: identity(3).public(),
            name: "member-3".into(),
            is_name_claimed: false,
            key: builder.keys[3].public(),
            assumptions: Vec::new(),
        };
        assert_eq!(accused, Ok(want));
    }
}

#[test]
fn a_forged_view_cannot_give_its_own_key_or_guilt_to_a_correct_member() {
    let mut builder = Builder::rotated(&full_genesis(), 1);

    // The forgers claim that member 3 keeps a key which is really theirs, and take its name.
    let (mut body, mut keys) = builder.body();
    keys[3] = consensus(9);
    body.members[3].admitted.key = keys[3].public();
    body.members[3].name = "member-0".into();
    body.members[0].name = "member-3".into();
    let step = builder.over(body, |_| {});

    let (height, digest) = (step.header.height, step.header.digest());
    let opening = Opening { height, digest };
    let view = step.body.view(builder.view.chain(), opening);
    builder.view = view.expect("four seats");
    builder.opened = BlockRef { height, digest };
    builder.keys = keys;
    builder.steps.push(step);

    let framed = two_votes(&builder, 3);
    assert_eq!(assumptions(&builder, &framed), [Assumption::TrueViews]);
    let renamed = judge(&builder, &two_votes(&builder, 0)).expect("valid evidence");
    assert!(renamed.is_name_claimed);
    assert_eq!(renamed.identity, identity(0).public());
}

#[test]
fn a_valid_proposal_is_not_proved_invalid_by_a_forged_view_with_the_same_id() {
    let mut real = Builder::new(&full_genesis());
    let mut forged = real.clone();
    end_view(&mut real, LEFT, 8, 1);
    end_view(&mut forged, RIGHT, 8, 2);

    let proposal = Proposal {
        body: Body::Transactions(Vec::new()),
        ..proposal(&real.view, Some(real.steps[0].certificate.clone()))
    };
    let vote = voter(&real, 0).propose(Regency(0), proposal.height, proposal.digest());
    let vote = vote.expect("a first vote").1.into_inner();
    let evidence = Evidence::Proposal(vote, proposal.to_bytes());

    assert_eq!(judge(&real, &evidence), Err(EvidenceError::Innocent.into()));
    assert_eq!(assumptions(&forged, &evidence), [Assumption::TrueViews]);
}
