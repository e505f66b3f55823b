//! Signatures are verified once and in batches, and a bad one only discards its own frame.

use std::sync::Arc;
use std::thread;

use consortium_blocks::Parameters;
use consortium_committee::{
    Ballot, Height, Kind, MemberId, Regency, Seat, SeatKey, View, ViewId, Vote,
};
use consortium_crypto::{Digest, SecretKey, Verifier};
use consortium_replica::{FrameChecker, HearError, Heard, Message, Opened};

use crate::intake::signature_cache::SignatureCache;
use crate::threads::wakeup::{self, Wakeup};

pub(super) const CHAIN: Digest = Digest([7; 32]);

fn member(number: u8) -> MemberId {
    MemberId(Digest([number; 32]))
}

pub(super) fn secret(number: u8) -> SecretKey {
    SecretKey::from_seed([number + 1; 32])
}

pub(super) fn frame_checker() -> FrameChecker {
    let seats = (0..4).map(|number| SeatKey {
        member: member(number),
        key: Some(secret(number).public()),
    });
    let view = View::new(ViewId(0), CHAIN, seats.collect(), &Digest::ZERO);
    FrameChecker {
        view: view.expect("seats are distinct"),
        bounds: Parameters::default().bounds(),
        ahead_max: 8,
        verifier: Verifier::ed25519(),
    }
}

/// A PERSIST of `number` for `height`, signed by `signer`.
fn frame(frame_checker: &FrameChecker, number: u8, height: u64, signer: u8) -> Opened {
    let ballot = Ballot {
        kind: Kind::Persist,
        view: ViewId(0),
        regency: Regency(0),
        height: Height(height),
        digest: Digest::ZERO,
    };
    let seat = frame_checker
        .view
        .seat_of(&member(number))
        .expect("it has a seat");
    let vote = Vote {
        ballot,
        seat,
        signature: secret(signer).sign(&ballot.sign_bytes(&CHAIN)),
    };
    let bytes = Message::Persist(vote).to_bytes();
    frame_checker
        .open(&member(number), &bytes)
        .expect("the format is right")
}

fn seat_of(heard: &Result<Heard, HearError>) -> Option<Seat> {
    match heard {
        Ok(Heard::Persist(vote)) => Some(vote.seat),
        _ => None,
    }
}

#[test]
fn a_bad_signature_among_many_frames_costs_its_own_alone() {
    let frame_checker = frame_checker();
    let frames = vec![
        frame(&frame_checker, 0, 1, 0),
        frame(&frame_checker, 1, 1, 2),
        frame(&frame_checker, 2, 1, 2),
    ];
    let judged = frame_checker.judge(frames);
    assert!(seat_of(&judged[0]).is_some());
    assert_eq!(judged[1], Err(HearError::BadSignature));
    assert!(seat_of(&judged[2]).is_some());
}

#[test]
fn a_signature_that_held_is_not_checked_again_and_another_is() {
    let (frame_checker, signature_cache) = (frame_checker(), SignatureCache::default());
    let first = frame(&frame_checker, 0, 1, 0);
    signature_cache.note(first.checks().iter().map(consortium_crypto::Check::name));
    let mut again = first;
    signature_cache.sift(&mut again);
    assert!(again.checks().is_empty());
    for mut other in [
        frame(&frame_checker, 0, 2, 0),
        frame(&frame_checker, 0, 1, 1),
    ] {
        signature_cache.sift(&mut other);
        assert_eq!(
            other.checks().len(),
            1,
            "height and signature are in the name"
        );
    }
}

#[test]
fn who_puts_something_in_wakes_the_reader() {
    let wakeup = Arc::new(Wakeup::default());
    let (queue, values) = wakeup::waking_queue(&wakeup, 1);
    let owner = thread::spawn(move || {
        wakeup.own();
        loop {
            match values.try_recv() {
                Ok(value) => return value,
                // Only a wakeup ends the test.
                Err(_) => thread::park(),
            }
        }
    });
    queue.send(5).expect("the owner listens");
    assert_eq!(owner.join().expect("the owner ends well"), 5);
}

#[test]
fn a_batch_with_an_unknown_operation_is_dropped_until_format_3_is_in_effect() {
    use consortium_blocks::{Batch, LedgerRules, SignedGroup, Transaction, codec};

    use crate::intake::verifier::Checks;

    let application = Box::new(consortium_application::kv::Kv::new());
    let checks = Checks::new(frame_checker(), application, Arc::default());
    for operation in [&b"\xff"[..], b"\x00\xff"] {
        let transaction = Transaction {
            sequence: 1,
            expiry: Height(9),
            operation: operation.into(),
        };
        let groups = vec![SignedGroup::sign(&CHAIN, &secret(9), &[transaction])];
        let frame = Message::Batch(codec::encode(&Batch { groups }).into()).to_bytes();
        for (format, inputs) in [(2, 0), (3, 1)] {
            checks.use_rules(LedgerRules::new(format, 0));
            let checked = checks.check_frames([(member(1), frame.clone())]);
            assert_eq!(checked.len(), inputs, "format {format}");
        }
    }
}
