//! Transcripts of one participant of four, and the check of what it keeps.

use super::*;
use crate::voting::tests::{Bench, id, words};

fn bench() -> Bench {
    Bench::new("quorum-broadcast", 4)
}

fn echo(bench: &mut Bench, voter: usize, id: ItemId) -> String {
    words(&bench.vote(voter, Vote::first(id, Round::Echo)))
}

fn ready(bench: &mut Bench, voter: usize, id: ItemId) -> String {
    let signature = bench.secrets[voter].sign(&ready_statement(&bench.setup.chain, id));
    words(&bench.vote(voter, Vote::first(id, Round::Ready(signature))))
}

fn finished() -> Bench {
    let (mut bench, a) = (bench(), id(5, 1));
    assert_eq!(words(&bench.submit(a)), "send");
    assert_eq!(echo(&mut bench, 1, a), "");
    assert_eq!(echo(&mut bench, 1, a), "", "a voter counts once");
    assert_eq!(echo(&mut bench, 2, a), "send");
    assert_eq!(ready(&mut bench, 1, a), "");
    assert_eq!(ready(&mut bench, 2, a), "save emit-5");
    bench
}

#[test]
fn after_a_round_only_a_repeat_is_answered() {
    let mut bench = finished();
    assert_eq!(bench.time_out(), []);
    assert_eq!(echo(&mut bench, 3, id(5, 1)), "");
    assert_eq!(
        words(&bench.vote(3, Vote::repeat(id(5, 1), Round::Echo))),
        "send"
    );
}

#[test]
fn a_saved_round_is_emitted_again_without_the_others() {
    let mut bench = finished();
    bench.restart();
    assert_eq!(words(&bench.submit(id(5, 1))), "send emit-5");
}

#[test]
fn readies_carry_along_a_member_whose_host_lacks_the_item() {
    let (mut bench, a) = (bench(), id(5, 1));
    assert_eq!(ready(&mut bench, 1, a), "");
    assert_eq!(ready(&mut bench, 2, a), "send");
    assert_eq!(words(&bench.time_out()), "send send");
    assert_eq!(words(&bench.show(a)), "save emit-5");
}

#[test]
fn a_second_echo_and_a_bad_signature_are_faults() {
    let mut bench = bench();
    assert_eq!(echo(&mut bench, 1, id(5, 1)), "");
    assert_eq!(echo(&mut bench, 1, id(5, 2)), "Equivocation");
    bench.secrets.swap(1, 2);
    assert_eq!(ready(&mut bench, 1, id(5, 1)), "BadMessage");
}

#[test]
fn a_finished_round_verifies_and_no_altered_one_does() {
    let EngineSetup {
        chain,
        participants,
        verifier,
        journal,
        ..
    } = finished().setup;
    let holds = |round: &FinishedRound| round.verify(&chain, &participants, &verifier);
    let mut round = FinishedRound::from_bytes(&journal[0]).unwrap();
    assert!(holds(&round));
    assert!(!round.verify(&Digest::ZERO, &participants, &verifier));
    assert!(!round.verify(&chain, &[], &verifier));
    round.signatures.pop();
    assert!(!holds(&round), "too few");
    round.signatures.push(round.signatures[1]);
    assert!(!holds(&round), "one of them twice");
    for at in 0..journal[0].len() {
        let mut bytes = journal[0].to_vec();
        assert!(FinishedRound::from_bytes(&bytes[..at]).is_err());
        bytes[at] ^= 1 << (at % 8);
        assert!(
            !FinishedRound::from_bytes(&bytes).is_ok_and(|it| holds(&it)),
            "byte {at}"
        );
    }
}

#[test]
fn what_a_ready_signs_is_frozen() {
    let expected: [&[u8]; 5] = [
        b"consort/engine\0\0\x01",
        &[9; 32],
        b"\x10\0\0\0quorum-broadcast",
        &5u64.to_le_bytes(),
        &[1; 32],
    ];
    assert_eq!(
        ready_statement(&Digest([9; 32]), id(5, 1)).as_slice(),
        expected.concat()
    );
}
