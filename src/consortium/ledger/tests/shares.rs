//! From format 3, no account can use up the table of remembered transactions.

use consortium_blocks::LedgerRules;
use consortium_blocks::quota::Resource;
use consortium_committee::{KeyProof, MemberId};
use consortium_crypto::internal::simulated_verifier;
use consortium_membership::register::{
    Act, Charge, Motion, NameRequest, Operation, Refusal, ShareChange,
};

use super::own::{WORLD, founded, of, secret};
use super::*;
use crate::ledger::memory_shares::FORMER;

/// With four members, this limit gives shares of 80 and 20, and a common room of 1,020.
const LIMIT: u32 = 1_360;
const MALLORY: u8 = 3;
const STRANGER: u8 = 99;

struct Run {
    genesis: Genesis,
    ledger: Ledger,
    sequence: u64,
    /// How many blocks ahead new transactions expire.
    ahead: u64,
}

impl Run {
    fn new(version: u8) -> Self {
        let mut genesis = founded(Clients::Open);
        genesis.version = version;
        genesis.parameters.remembered_max = LIMIT;
        genesis.parameters.expiry_blocks_max = 400;
        Self {
            ledger: of(&genesis),
            genesis,
            sequence: 0,
            ahead: 400,
        }
    }

    fn group(&mut self, who: u8, operation: &[u8], count: u64) -> Group {
        let first = self.sequence;
        self.sequence += count;
        let transaction = |sequence| Transaction {
            sequence,
            expiry: self.ledger.height().plus(self.ahead),
            operation: Bytes::copy_from_slice(operation),
        };
        Group {
            client: secret(who).public(),
            digest: Digest::of(Domain::Group, &first.to_le_bytes()),
            transactions: (first..self.sequence).map(transaction).collect(),
        }
    }

    /// Orders `count` copies of `operation` in one block, and returns how many executed.
    fn send(&mut self, who: u8, operation: &[u8], count: u64) -> usize {
        let group = self.group(who, operation, count);
        apply(&mut self.ledger, vec![group]).receipts.len()
    }

    fn code(&mut self, who: u8, operation: &[u8]) -> u16 {
        let group = self.group(who, operation, 1);
        told(&apply(&mut self.ledger, vec![group]).answers[0])
            .outcome
            .code
    }

    fn listing(&self, member: u8, client: u8) -> Vec<u8> {
        let (chain, name) = (self.ledger.tip().chain, format!("c{client}"));
        let name_request =
            NameRequest::make(&chain, &format!("member-{member}"), &name, &secret(client));
        Act::ListClient(name, name_request).to_bytes()
    }

    fn upgrade(&mut self) {
        let since = self.ledger.height().next();
        Arc::make_mut(&mut self.ledger.register).switch_to(LedgerRules::new(3, 0), since);
    }

    /// Returns the ledger of a member that starts from the stored form of this one.
    fn restarted(&self) -> Ledger {
        let (ledger, rows) = (&self.ledger, self.ledger.register.to_rows());
        let register = Register::from_rows(&ledger.tip().chain, rows.each_ref().map(Vec::as_slice));
        let register = Some(register.expect("the rows decode"));
        let parts = ledger.parts().clone();
        let restored = Ledger::restore(&self.genesis, parts, register, ledger.all_executed());
        restored
            .and_then(|it| it.with_ids(IdScope::Agreed, ledger.id_chunks()))
            .expect("the state is consistent")
            .with_verifier(simulated_verifier(WORLD))
    }
}

fn striking(client: u8) -> Vec<u8> {
    Act::StrikeClient(format!("c{client}")).to_bytes()
}

fn shares(account: &str, share: Option<u64>) -> Vec<u8> {
    let shares = [(Resource::Transactions, share)].into();
    Act::MoveShares(ShareChange::new(account.into(), shares)).to_bytes()
}

#[test]
fn one_account_gets_the_common_room_and_every_other_keeps_its_share() {
    let mut run = Run::new(3);
    assert_eq!(run.send(STRANGER, b"x", 2_000), 1_020 + 20);
    assert_eq!(
        run.send(STRANGER + 1, b"x", 1),
        0,
        "unnamed keys have one account"
    );
    assert_eq!(
        [0, 1, 2, 3].map(|member| run.send(member, b"x", 100)),
        [80; 4]
    );
    assert_eq!(run.ledger.remembered(), LIMIT as usize);
    advance(&mut run.ledger, 410);
    assert_eq!(run.send(0, b"x", 2_000), 1_020 + 80);
}

#[test]
fn a_table_that_was_full_before_the_upgrade_lets_the_others_write_and_vote() {
    let mut run = Run::new(2);
    assert_eq!(run.send(MALLORY, b"x", 2_000), LIMIT as usize);
    assert_eq!(run.send(0, b"x", 1), 0);
    run.upgrade();
    assert_eq!(run.send(MALLORY, b"x", 1), 0);
    // Junk that looks like governance uses up only its signer's reserve, and strangers have none.
    assert_eq!(run.send(MALLORY, &[0, 99], 1_000), RESERVE as usize);
    assert_eq!(run.send(STRANGER, &[0, 99], 1_000), 20);
    run.ledger = run.restarted();
    assert_eq!(run.send(MALLORY, &[0, 99], 1), 0);
    let mallory = MemberId::of(&secret(MALLORY).public());
    for member in 0..3 {
        assert_eq!(run.send(member, b"x", 100), 80);
        let exclusion = Operation::Move(Motion::Exclude(mallory)).to_bytes();
        assert_eq!(run.code(member, &exclusion), 0);
    }
    assert!(!run.ledger.voters.contains("member-3"));
}

#[test]
fn naming_and_revoking_clients_makes_no_new_room() {
    let mut run = Run::new(3);
    run.send(STRANGER, b"x", 2_000);
    let mut executed = 0;
    for client in 50..60 {
        executed += run.send(client, b"x", 100);
        assert_eq!(run.code(MALLORY, &run.listing(MALLORY, client)), 0);
        executed += run.send(client, b"x", 100);
        assert_eq!(run.code(MALLORY, &striking(client)), 0);
    }
    assert_eq!(executed, 79, "one share, less the first naming");

    // Moving the flood into a member's account does not give the unnamed keys a new share.
    assert_eq!(run.code(MALLORY, &run.listing(MALLORY, STRANGER)), 0);
    assert_eq!(run.send(STRANGER + 1, b"x", 100), 0);
    advance(&mut run.ledger, 500);
    let accounts = run.ledger.remembered_by_account();
    assert!(
        accounts.iter().all(|it| it.count + it.departed == 0),
        "{accounts:?}"
    );
}

#[test]
fn the_flood_of_a_member_that_is_voted_out_leaves_the_unnamed_keys_their_share() {
    let mut run = Run::new(3);
    assert_eq!(run.code(MALLORY, &run.listing(MALLORY, 50)), 0);
    assert_eq!(run.send(50, b"x", 500), 500);
    assert_eq!(run.send(MALLORY, b"x", 2_000), 1_020 + 80 - 501);
    let mallory = MemberId::of(&secret(MALLORY).public());
    let exclusion = Operation::Move(Motion::Exclude(mallory)).to_bytes();
    assert_eq!([0, 1, 2].map(|member| run.code(member, &exclusion)), [0; 3]);
    run.ledger = run.restarted();
    assert_eq!([MALLORY, 50].map(|key| run.send(key, b"x", 100)), [0, 0]);
    assert_eq!(run.send(STRANGER, b"x", 100), 26, "a share among three");
    advance(&mut run.ledger, 500);
    assert_eq!(run.ledger.remembered_by_account().len(), 4);
}

#[test]
fn the_flood_of_a_revoked_client_leaves_the_unnamed_keys_their_share() {
    let mut run = Run::new(3);
    assert_eq!(run.code(MALLORY, &run.listing(MALLORY, 50)), 0);
    assert_eq!(run.send(50, b"x", 2_000), 1_020 + 80 - 1);
    assert_eq!(run.code(MALLORY, &striking(50)), 0);
    run.ledger = run.restarted();
    assert_eq!(run.send(50, b"x", 100), 0);
    assert_eq!(run.send(STRANGER, b"x", 10), 10);
    let accounts = run.ledger.remembered_by_account();
    let former = accounts.iter().find(|it| it.count == 1_099);
    let former = former.expect("one account has the flood");
    assert!(!former.account.is_empty() && !consortium_blocks::is_signer_name(&former.account));

    // Naming the key again does not charge the unnamed keys for its transactions either.
    assert_eq!(run.code(MALLORY, &run.listing(MALLORY, 50)), 0);
    assert_eq!(run.send(STRANGER, b"x", 10), 10);
}

/// Returns a ledger on which `MALLORY` has revoked 256 clients that had transactions.
fn after_many_revocations() -> Run {
    let mut run = Run::new(3);
    for _ in 0..4 {
        for step in 0..3 {
            let groups = (100..164).map(|client| match step {
                0 => run.group(MALLORY, &run.listing(MALLORY, client), 1),
                1 => run.group(client, b"x", 1),
                _ => run.group(MALLORY, &striking(client), 1),
            });
            let groups = groups.collect();
            let applied = apply(&mut run.ledger, groups);
            assert_eq!(super::signers::codes(&applied), [0; 64]);
        }
    }
    run
}

#[test]
fn a_member_that_has_revoked_many_busy_clients_can_still_change_its_identity() {
    let mut run = after_many_revocations();
    let (chain, identity) = (run.ledger.tip().chain, secret(60));
    let proof = KeyProof::make(&chain, ViewId(0), &Digest::ZERO, &identity, &secret(30));
    let change = Operation::Identity(identity.public(), proof).to_bytes();
    assert_eq!(run.code(MALLORY, &change), 0);
}

#[test]
fn the_wait_to_name_a_client_ends_when_the_revoked_clients_transactions_expire() {
    let mut run = after_many_revocations();
    // The first 64 revoked clients wrote in block 2, with the expiry height 401.
    while run.ledger.height() < Height(400) {
        apply(&mut run.ledger, Vec::new());
    }
    let listing = run.listing(MALLORY, 50);
    assert_eq!(run.code(MALLORY, &listing), Refusal::Full.code());
    assert_eq!(run.code(MALLORY, &listing), 0);
}

#[test]
fn a_member_that_has_revoked_many_busy_clients_must_wait_to_name_another() {
    let mut run = after_many_revocations();
    let listing = run.listing(MALLORY, 50);
    assert_eq!(run.code(MALLORY, &listing), Refusal::Full.code());
    assert_eq!(run.code(0, &run.listing(0, 51)), 0);
    advance(&mut run.ledger, 500);
    assert_eq!(run.code(MALLORY, &listing), 0);
}

#[test]
fn the_reserve_is_charged_for_the_new_key_after_a_change_of_identity() {
    let mut run = Run::new(3);
    // The register must list the old key before the new one.
    let id = |number: u8| MemberId::of(&secret(number).public());
    let old = (0..4).min_by_key(|it| id(*it)).expect("four members");
    let new = (60..=255).find(|it| id(*it) > id(old)).expect("a key");
    let (chain, identity) = (run.ledger.tip().chain, secret(new));
    let proof = KeyProof::make(&chain, ViewId(0), &Digest::ZERO, &identity, &secret(30));
    run.ahead = 1;
    let change = Operation::Identity(identity.public(), proof).to_bytes();
    assert_eq!(run.code(old, &change), 0);
    advance(&mut run.ledger, 60);
    run.ahead = 400;
    assert_eq!(run.send(new, b"x", 2_000), 1_020 + 80);
    let groups = [1, 400].map(|ahead| {
        (run.ahead, run.sequence) = (ahead, 10_000);
        run.group(new, &[0, 99], RESERVE)
    });
    let applied = apply(&mut run.ledger, groups.into());
    assert_eq!(applied.receipts.len(), RESERVE as usize);
    advance(&mut run.ledger, 200);
    assert_eq!(run.send(new, &[0, 99], 1), 0);
}

#[test]
fn a_reserved_transaction_is_charged_until_its_latest_copy_expires() {
    let mut run = Run::new(3);
    run.send(MALLORY, b"x", 2_000);
    let groups = [1, 400].map(|ahead| {
        (run.ahead, run.sequence) = (ahead, 10_000);
        run.group(MALLORY, &[0, 99], RESERVE)
    });
    let applied = apply(&mut run.ledger, groups.into());
    assert_eq!(applied.receipts.len(), RESERVE as usize);
    advance(&mut run.ledger, 100);
    assert_eq!(run.send(MALLORY, &[0, 99], 1), 0);
}

#[test]
fn a_postponed_transaction_is_busy_from_format_3_and_executes_when_it_is_sent_again() {
    for (version, first, second) in [
        (3, ["executed", "busy", "repeated", "busy"], "executed"),
        (
            2,
            ["executed", "executed", "repeated", "repeated"],
            "repeated",
        ),
    ] {
        let mut run = Run::new(version);
        let group = run.group(0, b"x", 2);
        let block = decided(&run.ledger, vec![group.clone(); 2]);
        let mut execution = execute(&run.ledger.begin(block));
        execution.outcomes[1] = Outcome::postponed();
        let applied = run.ledger.finish(execution).expect("two outcomes");
        assert_eq!(kinds(&applied), first);
        let again = apply(&mut run.ledger, vec![group]);
        assert_eq!(kinds(&again), ["repeated", second]);
        assert_eq!(run.ledger.tip().receipts.size, 2);
    }
}

#[test]
fn only_an_overfull_table_refuses_to_remember_a_transaction_for_longer() {
    for (version, want) in [(3, "repeated"), (2, "busy")] {
        let mut run = Run::new(version);
        run.send(MALLORY, b"x", 2_000);
        run.upgrade();
        run.send(0, b"x", 1);
        run.sequence = 0;
        let again = run.group(MALLORY, b"x", 1);
        assert_eq!(kinds(&apply(&mut run.ledger, vec![again])), [want]);
    }
}

#[test]
fn a_vote_changes_a_share_from_format_3_on() {
    let mut run = Run::new(2);
    let raise = shares("member-0", Some(1_000));
    assert_eq!(run.code(0, &raise), Refusal::Malformed.code());
    run.upgrade();
    assert_eq!(
        run.code(0, &shares("nobody", Some(1))),
        Refusal::NoMember.code()
    );
    assert_eq!(
        run.code(0, &shares("member-0", None)),
        Refusal::NoChange.code()
    );
    assert_eq!(run.code(STRANGER, &raise), Refusal::NotListed.code());
    assert_eq!([0, 1].map(|member| run.code(member, &raise)), [0, 0]);
    assert_eq!(run.ledger.register.shares().iter().count(), 0);
    assert_eq!(run.code(2, &raise), 0);
    run.ledger = run.restarted();
    assert_eq!(run.send(MALLORY, b"x", 2_000), 100 + 80);
    assert_eq!(run.send(0, b"x", 2_000), 1_000 - 4);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3))]

    #[test]
    fn the_counts_equal_a_recount_and_a_restarted_member_judges_alike(
        steps in prop::collection::vec((0..8_u8, 0..4_u8, 50..53_u8, 1..500_u64, 1..12_u64), 30),
        upgraded_at in 0..10_usize,
    ) {
        let mut run = Run::new(2);
        for (index, (kind, member, client, count, ahead)) in steps.into_iter().enumerate() {
            if index == upgraded_at {
                run.upgrade();
            }
            run.ahead = ahead;
            let group = match kind {
                0 | 1 => run.group(member, &run.listing(member, client), 1),
                2 => run.group(member, &striking(client), 1),
                3 => run.group(member, &[0, 99], count),
                4 => run.group(member, b"x", count),
                _ => run.group(client, b"x", count),
            };
            let mut restarted = run.restarted();
            let applied = apply(&mut run.ledger, vec![group.clone()]);
            prop_assert_eq!(apply(&mut restarted, vec![group]).answers, applied.answers);
            prop_assert_eq!(restarted.digest(), run.ledger.digest());

            let (ledger, mut recount) = (&run.ledger, BTreeMap::new());
            for ((key, _), _) in ledger.all_executed() {
                let signer = ledger.register.signer(&key, ledger.height().next());
                let marks = ledger.register.charged(Charge::Former(key), ledger.height().next());
                let is_former = marks > 0 && signer.member().is_none();
                let account = if is_former { FORMER } else { signer.account() };
                *recount.entry(account.to_owned()).or_insert(0) += 1;
            }
            let counted = ledger.remembered_by_account().into_iter().filter(|it| it.count > 0);
            let counted: BTreeMap<_, _> = counted.map(|it| (it.account, it.count)).collect();
            prop_assert_eq!(counted, recount);
        }
    }
}
