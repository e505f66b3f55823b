//! What the application is told of who signed, and ballots on its operations.

use consortium_blocks::Signer;
use consortium_checkpoint::Leaf;
use consortium_membership::register::{Act, Done, Motion, NameRequest, Operation, Refusal};

use super::own::{founded, of, secret};
use super::*;
use crate::snapshot::{Reader, Whole};

/// The secret of a key that no founder has.
const CLIENT: u8 = 50;
/// The operation that [`run`] postpones.
const POSTPONED: &[u8] = b"postponed";

fn second(clients: Clients) -> Genesis {
    Genesis {
        version: 2,
        ..founded(clients)
    }
}

fn listing(ledger: &Ledger) -> Vec<u8> {
    let name_request =
        NameRequest::make(&ledger.tip().chain, "member-0", "billing", &secret(CLIENT));
    Act::ListClient("billing".into(), name_request).to_bytes()
}

fn moved() -> (Vec<u8>, Digest) {
    let act = Act::MoveApplication("loosen".into());
    (act.to_bytes(), act.ballot().expect("it opens one"))
}

/// Applies one block, in which each signs its operation.
pub(super) fn run(ledger: &mut Ledger, signed: &[(u8, &[u8])]) -> (Execute, Applied) {
    let first = ledger.height().0 * 100;
    let groups = (first..).zip(signed).map(|(sequence, (who, operation))| {
        let transaction = Transaction {
            sequence,
            expiry: ledger.height().plus(9),
            operation: Bytes::copy_from_slice(operation),
        };
        Group {
            client: secret(*who).public(),
            digest: Digest::of(Domain::Group, &sequence.to_le_bytes()),
            transactions: vec![transaction],
        }
    });
    let (decided, before) = (decided(ledger, groups.collect()), ledger.digest());
    let work = ledger.begin(decided);
    assert_eq!(
        ledger.digest(),
        before,
        "nothing changes before the results"
    );
    let mut execution = execute(&work);
    for (outcome, operation) in execution.outcomes.iter_mut().zip(&work.operations) {
        if operation == POSTPONED {
            *outcome = Outcome::postponed();
        }
    }
    let applied = ledger.finish(execution);
    (work, applied.expect("one outcome per operation"))
}

fn names(work: &Execute) -> Vec<String> {
    let name = |index| work.signers.of(index).name().unwrap_or_default();
    (0..work.operations.len()).map(name).collect()
}

pub(super) fn codes(applied: &Applied) -> Vec<u16> {
    let code = |answer| told(answer).outcome.code;
    applied.answers.iter().map(code).collect()
}

#[test]
fn a_name_holds_from_its_place_in_the_block_and_is_told_so_afterwards() {
    let mut ledger = of(&second(Clients::Open));
    let (list, strike) = (listing(&ledger), Act::StrikeClient("billing".into()));
    let (work, applied) = run(
        &mut ledger,
        &[
            (CLIENT, b"before"),
            (0, &list),
            (CLIENT, b"between"),
            (0, &strike.to_bytes()),
            (CLIENT, b"after"),
            (1, b"a member"),
        ],
    );
    assert_eq!(codes(&applied), [0; 6]);
    assert_eq!(names(&work), ["", "member-0/billing", "", "member-1"]);
    assert!(work.signers.is_member("member-3") && !work.signers.is_member("member-4"));
    assert_eq!(applied.register.as_ref(), Some(ledger.register()));
    advance(&mut ledger, 3);
    let (register, key) = (ledger.register(), secret(CLIENT).public());
    for (place, index) in [0, 2, 4].into_iter().enumerate() {
        let then = register.signer_at(&key, Height(1), index);
        assert_eq!(then, *work.signers.of(place));
    }
    let named = [0, 1, 2].map(|height| register.signer(&key, Height(height)).name().is_some());
    assert_eq!(named, [false, true, false]);
}

#[test]
fn postponed_transactions_do_not_shift_the_place_from_which_a_name_holds() {
    let mut ledger = of(&Genesis {
        version: 3,
        ..founded(Clients::Open)
    });
    let (list, strike) = (listing(&ledger), Act::StrikeClient("billing".into()));
    let (_, applied) = run(
        &mut ledger,
        &[
            (1, POSTPONED),
            (1, POSTPONED),
            (CLIENT, b"before"),
            (0, &list),
            (CLIENT, b"between"),
            (1, POSTPONED),
            (0, &strike.to_bytes()),
            (CLIENT, b"after"),
            (0, &list),
            (CLIENT, b"again"),
            (1, POSTPONED),
        ],
    );
    let key = secret(CLIENT).public();
    let is_named = |answer| {
        let signer = (ledger.register()).signer_at(&key, Height(1), told(answer).index);
        signer.name().is_some()
    };
    let answers = applied.answers.iter().filter(|it| it.client == key);
    let named: Vec<bool> = answers.map(is_named).collect();
    assert_eq!(named, [false, true, false, true]);
}

#[test]
fn the_deciding_vote_has_the_application_execute_what_was_moved_at_its_place() {
    let mut ledger = of(&second(Clients::Open));
    let (motion, ballot) = moved();
    let approval = Operation::Approve(ballot).to_bytes();
    let (work, applied) = run(
        &mut ledger,
        &[(0, &motion), (0, &approval), (CLIENT, &approval)],
    );
    assert!(work.operations.is_empty());
    let refused = [Refusal::AlreadyVoted, Refusal::NotListed].map(Refusal::code);
    assert_eq!(codes(&applied)[1..], refused);
    let open = Done::Open {
        ballot,
        approvals: 1,
        needed: 3,
    };
    assert_eq!(told(&applied.answers[0]).outcome.bytes, open.to_bytes());

    let (work, applied) = run(
        &mut ledger,
        &[
            (1, &motion),
            (CLIENT, b"before"),
            (2, &approval),
            (3, &approval),
            (2, b"after"),
        ],
    );
    assert_eq!(work.operations, ["before", "loosen", "after"]);
    assert_eq!(*work.signers.of(1), Signer::Vote);
    assert_eq!(names(&work), ["", "", "member-2"]);
    assert_eq!(codes(&applied), [0, 0, 0, Refusal::NoBallot.code(), 0]);
    assert!(told(&applied.answers[2]).outcome.bytes.ends_with(b"loosen"));
    assert_eq!(ledger.register().application_ballots().count(), 0);
    let (_, last) = ledger
        .register()
        .audit()
        .entries()
        .next_back()
        .expect("some");
    assert_eq!(last.deed.to_string(), format!("passed {ballot}"));
}

#[test]
fn a_ballot_that_too_many_reject_falls_and_executes_nothing() {
    let mut ledger = of(&second(Clients::Open));
    let (motion, ballot) = moved();
    let no = Operation::Reject(ballot).to_bytes();
    let signed = [(0, &motion[..]), (0, &no), (1, &no), (2, &no)];
    let (work, applied) = run(&mut ledger, &signed);
    assert!(work.operations.is_empty());
    assert_eq!(codes(&applied), [0, Refusal::AlreadyVoted.code(), 0, 0]);
    assert_eq!(
        told(&applied.answers[3]).outcome.bytes,
        Done::Fell.to_bytes()
    );
    assert_eq!(ledger.register().application_ballots().count(), 0);
}

#[test]
fn a_member_that_leaves_signs_until_the_block_ends_and_its_vote_counts_no_more() {
    let mut ledger = of(&second(Clients::Open));
    let ((motion, _), leave) = (moved(), Operation::Leave.to_bytes());
    let list = listing(&ledger);
    let signed = [(0, &leave[..]), (0, &motion), (0, &list), (CLIENT, b"a")];
    let (work, _) = run(&mut ledger, &signed);
    assert_eq!(names(&work), ["member-0/billing"]);
    let signed = [(1, &motion[..]), (2, &motion), (0, b"a"), (CLIENT, b"b")];
    let (work, _) = run(&mut ledger, &signed);
    assert_eq!(names(&work), ["", ""], "three of three are needed");
    assert!(!work.signers.is_member("member-0"));
    let (work, _) = run(&mut ledger, &[(3, &motion)]);
    assert_eq!(work.operations, ["loosen"]);
}

#[test]
fn on_version_1_acts_are_malformed_and_members_have_their_names_after_a_restart() {
    let genesis = founded(Clients::Open);
    let mut ledger = of(&genesis);
    let list = listing(&ledger);
    let (_, applied) = run(&mut ledger, &[(0, &list), (0, &moved().0)]);
    assert_eq!(codes(&applied), [Refusal::Malformed.code(); 2]);
    assert_eq!(applied.register, None);
    let mut restored = through_a_snapshot(&genesis, &ledger);
    let (work, _) = run(&mut restored, &[(0, b"a"), (CLIENT, b"b")]);
    assert_eq!(names(&work), ["member-0", ""]);
}

#[test]
fn where_clients_are_listed_a_member_may_submit_and_its_client_needs_the_vote() {
    let mut ledger = of(&second(Clients::Listed(Vec::new())));
    let list = listing(&ledger);
    run(&mut ledger, &[(0, &list)]);
    let (work, applied) = run(&mut ledger, &[(0, b"a"), (CLIENT, b"b")]);
    assert_eq!(kinds(&applied), ["executed", "not listed"]);
    assert_eq!(names(&work), ["member-0"]);
}

#[test]
fn names_and_open_ballots_pass_through_a_snapshot() {
    let genesis = second(Clients::Open);
    let mut ledger = of(&genesis);
    let (list, (motion, _)) = (listing(&ledger), moved());
    run(&mut ledger, &[(0, &list), (0, &motion), (1, &motion)]);
    let mut restored = through_a_snapshot(&genesis, &ledger);
    let signed = [(CLIENT, &b"a"[..]), (2, &motion)];
    let (work, applied) = run(&mut restored, &signed);
    assert_eq!(work.operations, ["a", "loosen"]);
    assert_eq!(names(&work), ["member-0/billing", ""]);
    assert_eq!(run(&mut ledger, &signed), (work, applied));
}

pub(super) fn through_a_snapshot(genesis: &Genesis, ledger: &Ledger) -> Ledger {
    let mut memory: Vec<_> = ledger.all_executed().collect();
    memory.sort_by_key(|(_, executed)| executed.sequence);
    let whole = Whole {
        base: Base {
            parts: ledger.parts().clone(),
            register: ledger.register().clone(),
            ids: ledger.id_chunks(),
        },
        memory: memory.into_iter(),
        pieces: std::iter::once(Bytes::from_static(b"a piece")),
        application: Digest::ZERO,
    };
    let mut reader = Reader::default();
    let cut = whole.cut(1024, |leaf: &Leaf, segment| {
        reader.take(leaf.section, &segment)
    });
    cut.expect("its own segments");
    let read = reader.finish(&genesis.chain()).expect("its own ledger");
    let restored = Ledger::restore(genesis, read.parts, Some(read.register), read.memory);
    let restored = restored.and_then(|it| it.with_ids(IdScope::Agreed, read.ids));
    let restored = restored.expect("its own parts");
    assert_eq!(restored.digest(), ledger.digest());
    restored
}

#[test]
fn a_closed_ledger_admits_a_client_exactly_while_it_has_a_name() {
    let third = |clients| Genesis {
        version: 3,
        ..founded(clients)
    };
    let close = Operation::Move(Motion::Client(Clients::MEMBERS, true)).to_bytes();
    let mut voted = of(&third(Clients::Open));
    let (_, applied) = run(&mut voted, &[(0, &close), (1, &close), (2, &close)]);
    assert_eq!(codes(&applied), [0, 0, 0]);
    for mut ledger in [of(&third(Clients::members())), voted] {
        let puts: [(u8, &[u8]); 3] = [(0, b"put"), (CLIENT, b"put"), (CLIENT + 1, b"put")];
        let named = listing(&ledger);
        let revoked = Act::StrikeClient("billing".into()).to_bytes();
        for (change, verdict, count) in [(named, "executed", 1), (revoked, "not listed", 0)] {
            run(&mut ledger, &[(0, &change)]);
            let (_, applied) = run(&mut ledger, &puts);
            assert_eq!(kinds(&applied), ["executed", verdict, "not listed"]);
            assert_eq!(ledger.register().clients_count(), Some(count));
        }
    }
    let (_, applied) = run(&mut of(&second(Clients::Open)), &[(0, &close)]);
    assert_eq!(codes(&applied), [Refusal::ClientsOpen.code()]);
}
