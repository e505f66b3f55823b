//! Reads from members that are stale, slow, frozen or down, on a paused clock.

use std::future::{pending, ready};

use consortium_api::Problem;
use tokio::time::timeout;

use super::*;
use crate::error::malformed;

#[derive(Debug)]
struct Answer {
    proof: Proof,
    is_stale: bool,
}

impl Proved for Answer {
    fn proof(&self) -> &Proof {
        &self.proof
    }

    fn set_stale_for(&mut self, _: Duration) {
        self.is_stale = true;
    }
}

#[derive(Clone, Copy, Debug)]
enum Member {
    /// Proves this height at once.
    At(u64),
    /// Proves this height after two seconds.
    Slow(u64),
    Frozen,
    Down,
    Forges,
    Refuses,
    Withholds,
}
use Member::{At, Down, Forges, Frozen, Refuses, Slow, Withholds};

async fn answer(member: Member) -> Result<Answer, AskError> {
    let height = match member {
        At(height) => height,
        Slow(height) => {
            let late = timeout(Duration::from_secs(2), pending()).await;
            late.unwrap_or(height)
        }
        Frozen => pending().await,
        Down => return Err(AskError::Broken("down".into())),
        Withholds => {
            let problem = Problem::new(403, "proof_withheld", "no", "");
            return Err(AskError::Problem(problem));
        }
        Forges => return Err(malformed("forged")),
        Refuses => return Err(AskError::Problem(Problem::new(422, "invalid", "no", ""))),
    };
    let proof = Proof::from_json(include_str!("../../../../tests/golden/state.proof.json"));
    let Ok(Proof::State(mut proof)) = proof else {
        panic!("the file is a state proof");
    };
    proof.header.height = Height(height);
    Ok(Answer {
        proof: Proof::State(proof),
        is_stale: false,
    })
}

/// Reads from a ledger with f = 1.
async fn read_from(members: &[Member], known: u64, contact: bool) -> Result<Answer, Vec<AskError>> {
    let how = Read {
        hedge: &Hedge::new(members.len()),
        limit: Duration::from_secs(30),
        faults: 1,
        state: State::Newest(Height(known)),
    };
    read(how, |at, _| answer(members[at]), |_| ready(contact)).await
}

#[tokio::test(start_paused = true)]
async fn one_faulty_member_cannot_make_a_read_stale() {
    let cases: [&[Member]; 8] = [
        &[At(1), At(9), At(9), At(9)],
        &[At(9), At(1), At(9), At(9)],
        &[At(1), Slow(9), Slow(9), Slow(9)],
        &[At(1), Frozen, Down, At(9)],
        &[Forges, At(9), At(9), At(9)],
        &[Refuses, Slow(9), Slow(9), Slow(9)],
        &[Frozen, At(9), At(9), At(9)],
        &[At(1), At(9)],
    ];
    for members in cases {
        let found = read_from(members, 0, false).await.expect("an answer");
        assert_eq!(found.header().height, Height(9), "{members:?}");
        assert!(!found.is_stale, "{members:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn all_members_are_asked_for_a_height_that_the_client_has_seen() {
    let found = read_from(&[At(8), At(8), At(8), At(9)], 9, true).await;
    assert_eq!(found.expect("an answer").header().height, Height(9));
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_answer_is_stale_unless_a_lone_member_reaches_a_quorum() {
    let cases: [(&[Member], bool, bool); 5] = [
        (&[At(1)], true, false),
        (&[At(1)], false, true),
        (&[At(1), Frozen], true, true),
        (&[At(1), Down, Down, Down], true, true),
        (&[At(1), Frozen, Frozen, Frozen], true, true),
    ];
    for (members, contact, is_stale) in cases {
        let found = read_from(members, 0, contact).await.expect("an answer");
        assert_eq!(found.is_stale, is_stale, "{members:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_answer_confirms_nothing_even_if_the_committee_tolerates_no_fault() {
    let cases: [(&[Member], bool, bool); 4] = [
        (&[At(1)], true, false),
        (&[At(1)], false, true),
        (&[At(1), Down, Down], true, true),
        (&[At(1), Down, At(1)], false, false),
    ];
    for (members, contact, is_stale) in cases {
        let how = Read {
            hedge: &Hedge::new(members.len()),
            limit: Duration::from_secs(30),
            faults: 0,
            state: State::Newest(Height(0)),
        };
        let found = read(how, |at, _| answer(members[at]), |_| ready(contact)).await;
        assert_eq!(found.expect("an answer").is_stale, is_stale, "{members:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_proof_is_reported_before_other_errors() {
    let errors = read_from(&[Down, Refuses, Forges, Down], 0, true).await;
    let errors = errors.expect_err("nothing is proved");
    assert_eq!(errors[0], malformed("forged"));
}

#[tokio::test(start_paused = true)]
async fn one_member_cannot_decide_that_the_proof_of_a_pinned_state_is_withheld() {
    let cases: [(&[Member], bool); 3] = [
        (&[Withholds, Frozen, Frozen, Frozen], false),
        (&[Withholds, Withholds, Frozen, Frozen], true),
        (&[Withholds], true),
    ];
    for (members, is_withheld) in cases {
        let how = Read {
            hedge: &Hedge::new(members.len()),
            limit: Duration::from_secs(30),
            faults: 1,
            state: State::Pinned,
        };
        let found = read(how, |at, _| answer(members[at]), |_| ready(true)).await;
        let errors = found.expect_err("no member proves it");
        assert_eq!(errors[0].is_proof_withheld(), is_withheld, "{members:?}");
    }
}
