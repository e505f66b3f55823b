//! The conditions under which a switch changes the rules.

use consortium_committee::{KeyProof, MemberId};
use consortium_membership::register::upgrade::{Payload, Signatures, Upgrade};
use consortium_membership::register::{Motion, Operation, Refusal, Request};

use super::own::{founded, of, secret};
use super::signers::{codes, run, through_a_snapshot};
use super::*;

const REJECTED: u16 = Refusal::BadEvidence.code();
const ALL: [u8; 4] = [0, 1, 2, 3];
/// The secret of a key that no founder has.
const NEWCOMER: u8 = 60;

fn genesis_of(version: u8) -> Genesis {
    Genesis {
        version,
        ..founded(Clients::Open)
    }
}

fn id(number: u8) -> MemberId {
    MemberId::of(&secret(number).public())
}

fn step(ledger: &Ledger, format: u8, revision: u32) -> Upgrade {
    let (from, to) = (ledger.rules_in_effect(), LedgerRules::new(format, revision));
    Upgrade { from, to }
}

fn consents(ledger: &Ledger, upgrade: Upgrade, members: &[u8]) -> Signatures {
    let sign = |number: &u8| {
        let signature = ledger.register().sign_consent(upgrade, &secret(*number));
        (id(*number), signature.expect("its consent counts"))
    };
    members.iter().map(sign).collect()
}

fn encode(upgrade: Upgrade, signatures: Signatures) -> Vec<u8> {
    let payload = Payload::Switch(upgrade, signatures);
    payload.to_operation().to_bytes()
}

fn switch(ledger: &Ledger, upgrade: Upgrade, members: &[u8]) -> Vec<u8> {
    encode(upgrade, consents(ledger, upgrade, members))
}

/// Asserts that `operation` fails as invalid evidence does, and leaves no trace in the register.
fn assert_inert(ledger: &Ledger, signer: u8, operation: &[u8]) {
    let garbage = Operation::Convict(b"no evidence".to_vec()).to_bytes();
    let (mut tried, mut control) = (ledger.clone(), ledger.clone());
    let (work, applied) = run(&mut tried, &[(signer, operation)]);
    let (expected_work, expected) = run(&mut control, &[(signer, &garbage)]);
    assert_eq!(work, expected_work);
    assert_eq!(applied.block.header, expected.block.header);
    assert_eq!(tried.register().to_rows(), ledger.register().to_rows());
}

fn pass(ledger: &mut Ledger, motion: Motion, voters: &[u8]) {
    let bytes = Operation::Move(motion).to_bytes();
    let votes: Vec<_> = voters.iter().map(|voter| (*voter, &bytes[..])).collect();
    assert!(codes(&run(ledger, &votes).1).iter().all(|code| *code == 0));
}

/// Invites the newcomer, and returns the operation with which it joins.
fn invite(ledger: &mut Ledger) -> Vec<u8> {
    let (identity, chain) = (secret(NEWCOMER), ledger.tip().chain);
    pass(ledger, Motion::Invite(identity.public()), &[0, 1, 2]);
    let key = KeyProof::make(&chain, ViewId(0), &Digest::ZERO, &identity, &secret(61));
    let request = Request {
        name: "newcomer".into(),
        address: String::new(),
        tags: Vec::new(),
        key,
    };
    Operation::Join(request).to_bytes()
}

#[test]
fn a_switch_seals_its_block_and_applies_from_the_next_one() {
    let genesis = genesis_of(2);
    let mut ledger = of(&genesis);
    let upgrade = step(&ledger, 3, 0);
    let (switch, join) = (switch(&ledger, upgrade, &ALL), invite(&mut ledger));
    let close = Operation::Move(Motion::Client(Clients::MEMBERS, true)).to_bytes();
    let block: [(u8, &[u8]); 4] = [(NEWCOMER, &join), (0, &switch), (1, &switch), (2, &close)];
    let (work, applied) = run(&mut ledger, &block);
    let only_from_3 = Refusal::ClientsOpen.code();
    assert_eq!(codes(&applied), [0, 0, REJECTED, only_from_3]);
    assert_eq!((work.is_sealed, work.signers.rules()), (true, upgrade.from));
    assert_eq!(applied.register.as_ref(), Some(ledger.register()));
    assert_eq!(ledger.register().rules_since(), ledger.height().next());

    let mut ledger = through_a_snapshot(&genesis, &ledger).with_verifier(ledger.verifier);
    assert_inert(&ledger, 0, &switch);
    let (work, applied) = run(&mut ledger, &[(2, &close)]);
    assert_eq!(
        (codes(&applied), work.signers.rules()),
        (vec![0], upgrade.to)
    );
}

#[test]
fn a_switch_that_breaks_any_condition_is_only_invalid_evidence() {
    let ledger = of(&genesis_of(2));
    let upgrade = step(&ledger, 3, 0);
    let valid = switch(&ledger, upgrade, &ALL);
    let mut elsewhere = genesis_of(2);
    elsewhere.name = "another chain".into();
    let mut forged = consents(&ledger, upgrade, &ALL);
    forged.insert(id(3), forged[&id(2)]);
    let from_3 = Upgrade {
        from: upgrade.to,
        to: LedgerRules::new(4, 0),
    };
    for operation in [
        switch(&ledger, upgrade, &[0, 1, 2]),
        switch(&ledger, step(&ledger, 4, 0), &ALL),
        switch(&ledger, step(&ledger, 3, 1), &ALL),
        switch(&ledger, step(&ledger, 2, 1), &ALL),
        switch(&ledger, step(&ledger, 2, 0), &ALL),
        switch(&ledger, from_3, &ALL),
        switch(&of(&elsewhere), upgrade, &ALL),
        encode(upgrade, consents(&ledger, step(&ledger, 4, 0), &ALL)),
        encode(upgrade, forged),
    ] {
        assert_inert(&ledger, 0, &operation);
    }
    assert_inert(&ledger, NEWCOMER, &valid);
    let first = of(&genesis_of(1));
    assert_inert(&first, 0, &switch(&first, step(&first, 2, 0), &ALL));

    // A signer gets one attempt in each block, which limits the signatures to verify.
    let short = switch(&ledger, upgrade, &[0]);
    let (_, applied) = run(
        &mut ledger.clone(),
        &[(0, &short), (0, &valid), (1, &valid)],
    );
    assert_eq!(codes(&applied), [REJECTED, REJECTED, 0]);
}

#[test]
fn format_2_needs_a_joining_member_and_an_excluded_one_that_still_has_its_seat() {
    let mut ledger = of(&genesis_of(2));
    let (upgrade, join) = (step(&ledger, 3, 0), invite(&mut ledger));
    run(&mut ledger, &[(NEWCOMER, &join)]);
    pass(&mut ledger, Motion::Exclude(id(3)), &ALL);
    assert_inert(&ledger, 0, &switch(&ledger, upgrade, &ALL));
    assert_inert(&ledger, 0, &switch(&ledger, upgrade, &[0, 1, 2, NEWCOMER]));
    let complete = switch(&ledger, upgrade, &[0, 1, 2, 3, NEWCOMER]);
    assert_inert(&ledger, 3, &complete);
    assert_eq!(codes(&run(&mut ledger, &[(0, &complete)]).1), [0]);
}

#[test]
fn a_consent_survives_a_departure_of_another_member_but_not_its_own_readmission() {
    let mut ledger = of(&genesis_of(2));
    let (upgrade, join) = (step(&ledger, 3, 0), invite(&mut ledger));
    run(&mut ledger, &[(NEWCOMER, &join)]);
    let early = switch(&ledger, upgrade, &[0, 1, 2, 3, NEWCOMER]);
    run(&mut ledger, &[(NEWCOMER, &Operation::Leave.to_bytes())]);
    assert_eq!(codes(&run(&mut ledger.clone(), &[(0, &early)]).1), [0]);
    invite(&mut ledger);
    assert_eq!(codes(&run(&mut ledger, &[(NEWCOMER, &join)]).1), [0]);
    assert_inert(&ledger, 0, &early);
}

#[test]
fn from_format_3_all_but_f_suffice_and_an_outdated_program_pauses() {
    for (format, revision) in [(4, 0), (3, 1)] {
        let mut outdated = of(&genesis_of(3)).supporting(LedgerRules::new(3, 0));
        let upgrade = step(&outdated, format, revision);
        assert_inert(&outdated, 0, &switch(&outdated, upgrade, &[0, 1]));
        let mut newer = outdated.clone().supporting(upgrade.to);
        let enough = switch(&outdated, upgrade, &[0, 1, 2]);
        for ledger in [&mut outdated, &mut newer] {
            assert_eq!(codes(&run(ledger, &[(0, &enough)]).1), [0]);
        }
        assert_eq!(outdated.digest(), newer.digest());
        assert_eq!((outdated.is_paused(), newer.is_paused()), (true, false));
        let why = outdated.unsupported().expect("it is paused");
        assert_eq!((why.needed, why.since), (upgrade.to, Height(2)));
    }
}

#[test]
fn from_format_3_the_next_committee_must_consent_too() {
    let ledger = of(&genesis_of(3));
    let signatures = consents(&ledger, step(&ledger, 4, 0), &[0, 1, 2]);
    let register = ledger.register();
    assert!(register.has_enough_consents(&signatures, &ALL.map(id)));
    assert!(!register.has_enough_consents(&signatures, &[2, 3].map(id)));
}

#[test]
fn consents_are_collected_outside_the_state() {
    let mut ledger = of(&genesis_of(2));
    let upgrade = step(&ledger, 3, 0);
    let signatures = consents(&ledger, upgrade, &[0]);
    let consent = Payload::Consent(upgrade, signatures[&id(0)]);
    let consent = consent.to_operation().to_bytes();
    assert_inert(&ledger, 0, &consent);
    run(
        &mut ledger,
        &[(1, &consent), (0, &consent), (NEWCOMER, &consent)],
    );
    let collected = ledger.consents().to(upgrade.to, ledger.register());
    assert_eq!(collected, signatures);
}

#[test]
fn a_member_that_rejoins_has_to_consent_again() {
    let mut ledger = of(&genesis_of(2));
    let (upgrade, chain) = (step(&ledger, 3, 0), ledger.tip().chain);
    let signature = consents(&ledger, upgrade, &[1])[&id(1)];
    let consent = Payload::Consent(upgrade, signature).to_operation();
    let key = KeyProof::make(&chain, ViewId(0), &Digest::ZERO, &secret(1), &secret(61));
    for (operation, count) in [(&consent, 1), (&Operation::Rejoin(key), 0), (&consent, 1)] {
        run(&mut ledger, &[(1, &operation.to_bytes())]);
        let collected = ledger.consents().to(upgrade.to, ledger.register());
        assert_eq!(collected.len(), count, "after {}", operation.name());
    }
}

#[test]
fn the_largest_switch_that_is_said_to_fit_does() {
    let ledger = of(&genesis_of(2));
    let bytes = switch(&ledger, step(&ledger, 3, 0), &ALL).len();
    assert_eq!(bytes, 28 + 4 * 96);
    assert_eq!([bytes - 1, bytes].map(Payload::consents_max), [3, 4]);
}

proptest! {
    #[test]
    fn a_changed_switch_has_one_encoding_and_no_effect(
        place in any::<prop::sample::Index>(),
        flipped in 1..=u8::MAX,
        change in 0..3,
    ) {
        let ledger = of(&genesis_of(2));
        let upgrade = step(&ledger, 3, 0);
        let payload = Payload::Switch(upgrade, consents(&ledger, upgrade, &ALL));
        let Operation::Convict(mut evidence) = payload.to_operation() else {
            unreachable!("a payload travels as evidence");
        };
        let place = place.index(evidence.len());
        match change {
            0 => evidence[place] ^= flipped,
            1 => evidence.truncate(place),
            _ => evidence.insert(place, flipped),
        }
        let operation = Operation::Convict(evidence).to_bytes();
        if let Some(read) = Payload::from_operation(&operation) {
            prop_assert_eq!(&read.to_operation().to_bytes(), &operation);
        }
        assert_inert(&ledger, 0, &operation);
    }
}

/// A member of the previous release still applies that block, and may take a snapshot after it.
#[test]
fn the_block_with_the_switch_to_format_5_keeps_the_old_snapshot_schedule() {
    let mut ledger = of(&genesis_of(4));
    let operation = switch(&ledger, step(&ledger, 5, 0), &ALL);
    run(&mut ledger, &[(0, &operation)]);
    assert_eq!(ledger.snapshots().sizes, None);

    apply(&mut ledger, Vec::new());
    assert!(ledger.snapshots().sizes.is_some());
}
