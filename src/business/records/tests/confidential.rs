//! What members check in confidential spaces. They hold no secret, so these tests need none either.

use consortium_confidential::{Names, ReadingKey};

use super::rulebooks::who;
use super::*;

const DEALS: &str = "_private/alice/deals/";
const DEAL: &str = "_private/alice/deals/17";

fn announce(generation: u32) -> Operation {
    let bytes = [&[1][..], &generation.to_le_bytes(), &[9; 32]].concat();
    Operation::AnnounceReadingKey(ReadingKey::from_bytes(&bytes).expect("a valid point"))
}

fn grants(readers: &[&str], epoch: u32) -> Vec<Grant> {
    let grant = |name: &&str| Grant::new(key_of(name), 0, epoch, [epoch as u8; 112]);
    readers.iter().map(grant).collect()
}

pub(super) fn named(readers: &[&str]) -> BTreeMap<PublicKey, Who> {
    readers.iter().map(|it| (key_of(it), who(it))).collect()
}

/// Returns a space for `readers` in which everybody may write, as changed by `edit`.
fn new_space(prefix: &'static str, readers: &[&str], edit: impl Fn(&mut NewSpace)) -> Operation {
    let rules = Rules {
        writers: [Who::Everybody].into(),
        ..Rules::default()
    };
    let mut space = NewSpace::new(prefix, rules);
    space.confidential = Some(NewConfidential {
        origin: [1; 32],
        names: Names::Visible,
        id: Digest::of(Domain::Operation, prefix.as_bytes()).0,
        check: [1; 32],
        readers: named(readers),
        grants: grants(readers, 1),
        signature: None,
    });
    edit(&mut space);
    Operation::CreateSpaceWith(Box::new(space))
}

fn secret_part(space: &mut NewSpace) -> &mut NewConfidential {
    space.confidential.as_mut().expect("readers")
}

fn envelope(names: Names, epoch: u32) -> Vec<u8> {
    [&[names as u8][..], &epoch.to_le_bytes(), &[7; 64 + 64 + 16]].concat()
}

fn write(key: &str, value: Vec<u8>) -> Operation {
    Operation::Transact(Transaction::default().put(key.to_owned(), value))
}

fn sealed(epoch: u32) -> Operation {
    write(DEAL, envelope(Names::Visible, epoch))
}

/// Returns a ledger on which alice and bob read `DEALS`, and bob/shop has a reading key.
fn deals(records: Records) -> Ledger {
    let mut ledger = Ledger::of(3, records);
    for name in ["alice", "bob", "bob/shop"] {
        assert_eq!(ledger.tries(name, &announce(0)), "done");
    }
    let space = new_space(DEALS, &["alice", "bob"], |_| {});
    assert_eq!(ledger.tries("alice", &space), "done");
    ledger
}

#[test]
fn grants_are_read_without_an_archive_after_closing_and_are_part_of_the_anchor() {
    let mut ledger = deals(Records::new());
    ledger.format = 4;
    for _ in 0..2 {
        assert_eq!(ledger.tries("bob", &sealed(1)), "done");
    }
    // The grants of one reader are the last rows before the dropped earlier versions.
    let queries = ["alice", "bob"].map(|reader| Query::Confidential {
        key: DEAL.into(),
        reader: Some(key_of(reader)),
        from: 0,
        limit: LIMIT,
    });
    let before = queries.clone().map(|query| ledger.ask(query));
    ledger.close_and_confirm(DEALS);
    assert!(ledger.source().is_dropped(DEAL.as_bytes()));
    for (query, before) in queries.into_iter().zip(before) {
        assert_eq!(before.grants.len(), 1);
        let anchored = ledger.anchor(DEALS.as_bytes()).answer(&query, &|_| None);
        assert_eq!(anchored.as_ref(), Ok(&before));
        assert_eq!(ledger.ask(query), before);
    }
}

impl Ledger {
    fn outcome_of(&mut self, who: &str, operation: &Operation) -> Outcome {
        let (before, bytes) = (self.root(), operation.to_bytes().expect("within bounds"));
        let outcome = self.block(&[(who, bytes)]).remove(0);
        assert!(outcome.code == 0 || self.root() == before, "{operation:?}");
        outcome
    }

    fn tries(&mut self, who: &str, operation: &Operation) -> &'static str {
        code_name(self.outcome_of(who, operation).code).expect("a known code")
    }

    /// Returns `DEALS` with the grants of `reader`.
    fn deals_of(&self, reader: &str) -> (ConfidentialSpace, Vec<StoredGrant>) {
        let answer = self.ask(Query::Confidential {
            key: DEAL.into(),
            reader: Some(key_of(reader)),
            from: 1,
            limit: 100,
        });
        (answer.confidential.expect("the space"), answer.grants)
    }

    fn reader_change(&self, edit: impl Fn(&mut ReaderChange)) -> Operation {
        let mut change = ReaderChange::new(self.deals_of("alice").0.revision);
        edit(&mut change);
        Operation::ChangeReaders(DEALS.into(), change)
    }

    fn changes_readers(&mut self, who: &str, edit: impl Fn(&mut ReaderChange)) -> &'static str {
        self.tries(who, &self.reader_change(edit))
    }
}

/// Removes bob, and starts the second epoch for alice.
fn without_bob(change: &mut ReaderChange) {
    change.remove.insert(key_of("bob"));
    (change.check, change.grants) = (Some([2; 32]), grants(&["alice"], 2));
}

#[test]
fn a_space_is_created_only_under_its_members_prefix_with_a_grant_for_each_announced_reader() {
    const NEW: &str = "_private/alice/new/";
    type Edit = fn(&mut NewSpace);
    let mut ledger = deals(Records::new());
    let both = ["alice", "bob"];
    let cases: [(&str, Edit); 10] = [
        ("confidential", |it| it.prefix = "_private/bob/x/".into()),
        ("confidential", |it| it.prefix = "public/".into()),
        ("confidential", |it| it.prefix = NEW.repeat(51).into()),
        ("bad_rules", |it| it.rules.mode = Mode::Grow),
        ("bad_rules", |it| it.rules.is_forgettable = true),
        ("confidential", |it| secret_part(it).grants.truncate(1)),
        ("confidential", |it| {
            secret_part(it).grants[0].generation = 1
        }),
        ("confidential", |it| {
            secret_part(it).grants.extend(grants(&["bob/shop"], 1));
        }),
        ("confidential", |it| {
            secret_part(it)
                .readers
                .insert(key_of("bob"), who("bob/shop"));
        }),
        ("confidential", |it| {
            secret_part(it).id = Digest::of(Domain::Operation, DEALS.as_bytes()).0;
        }),
    ];
    for (number, (want, edit)) in cases.into_iter().enumerate() {
        let said = ledger.tries("alice", &new_space(NEW, &both, edit));
        assert_eq!(said, want, "case {number}");
    }
    for readers in [&["bob"][..], &["alice", "alice/shop"]] {
        let said = ledger.tries("alice", &new_space(NEW, readers, |_| {}));
        assert_eq!(said, "confidential", "{readers:?}");
    }
    for prefix in [NEW, "_private/bob/"] {
        assert_eq!(ledger.says("alice", space(prefix, &both)), "confidential");
    }
    assert_eq!(
        ledger.tries("alice", &new_space(NEW, &both, |_| {})),
        "done"
    );
    ledger.reloaded();
}

#[test]
fn a_reading_key_needs_a_name_and_a_higher_generation() {
    let mut ledger = deals(Records::new());
    assert_eq!(ledger.tries("stranger", &announce(0)), "denied");
    assert_eq!(ledger.tries("vote", &announce(0)), "denied");
    assert_eq!(ledger.tries("bob", &announce(0)), "confidential");
    assert_eq!(ledger.tries("bob", &announce(1)), "done");
    let next = |generation| {
        move |it: &mut ReaderChange| {
            (it.check, it.grants) = (Some([2; 32]), grants(&["alice", "bob"], 2));
            it.grants[1].generation = generation;
        }
    };
    assert_eq!(ledger.changes_readers("alice", next(0)), "confidential");
    assert_eq!(ledger.changes_readers("alice", next(1)), "done");
}

#[test]
fn only_a_reader_writes_and_only_an_envelope_of_the_current_epoch() {
    let mut ledger = deals(Records::new());
    let hidden = new_space("_private/alice/bids/", &["alice"], |it| {
        secret_part(it).names = Names::Hidden;
    });
    assert_eq!(ledger.tries("alice", &hidden), "done");
    let tag = format!("_private/alice/bids/{}", "a".repeat(64));
    let of = |names| envelope(names, 1);
    for (signer, operation, want) in [
        ("bob", sealed(1), "done"),
        ("bob", sealed(2), "stale_epoch"),
        ("bob/shop", sealed(1), "confidential"),
        ("vote", sealed(1), "confidential"),
        ("bob", write(DEAL, b"price 120".into()), "confidential"),
        ("bob", write(DEAL, of(Names::Hidden)), "confidential"),
        (
            "bob",
            write("_private/x", of(Names::Visible)),
            "confidential",
        ),
        ("alice", write(&tag, of(Names::Hidden)), "done"),
        (
            "alice",
            write(&tag[..70], of(Names::Hidden)),
            "confidential",
        ),
    ] {
        assert_eq!(ledger.tries(signer, &operation), want, "{operation:?}");
    }
    assert_eq!(ledger.says("stranger", del(DEAL)), "confidential");
    assert_eq!(ledger.reloaded().says("alice", del(DEAL)), "done");
}

#[test]
fn a_plain_value_under_private_is_not_admitted_from_format_3_but_an_old_one_can_be_deleted() {
    let compare = Transaction::default().only_if(DEAL, Condition::Value("price 120".into()));
    let plain = Transaction::default().put(DEAL, "price 120");
    let proposal = Proposal::new([who("bob")].into(), 60, plain.clone());
    let cas = json!({"cas": {"key": DEAL, "old": "price 120", "new": "price 130"}});
    let (records, format_3) = (Records::new(), LedgerRules::new(3, 0));
    for operation in [
        bytes(&put(DEAL, "price 120")),
        bytes(&cas),
        encoded(&Operation::Transact(compare)),
        encoded(&Operation::Propose(proposal)),
        encoded(&Operation::Accept(Digest::ZERO, plain)),
    ] {
        assert_eq!(plain_private_key(&operation), Some(DEAL.into()));
        assert!(records.check_under(format_3, &operation).is_err());
        assert!(needs_reader(format_3, &operation));
        assert!(wanted::plain_keys(&operation).contains(&DEAL.into()));
    }
    assert_eq!(records.check_under(format_3, &encoded(&sealed(1))), Ok(()));
    assert!(needs_reader(format_3, &encoded(&announce(0))));
    assert!(!needs_reader(format_3, &bytes(&del(DEAL))));
    let format_2 = LedgerRules::new(2, 0);
    assert!(!needs_reader(format_2, &bytes(&put(DEAL, "old"))));

    let mut ledger = Ledger::new();
    assert_eq!(records.check(&bytes(&put(DEAL, "old"))), Ok(()));
    ledger.succeeds("bob", put(DEAL, "old"));
    ledger.format = 3;
    assert_eq!(ledger.says("bob", put(DEAL, "new")), "confidential");
    ledger.succeeds("alice", del(DEAL));
}

#[test]
fn removing_a_reader_starts_an_epoch_and_only_an_owner_that_reads_can_do_it() {
    let mut ledger = deals(Records::new());
    assert_eq!(ledger.changes_readers("bob", without_bob), "denied");
    assert_eq!(ledger.changes_readers("vote", without_bob), "confidential");
    let flaws: [fn(&mut ReaderChange); 6] = [
        |it| (it.check, it.grants) = (None, Vec::new()),
        |it| it.grants.clear(),
        |it| it.grants.extend(grants(&["bob"], 2)),
        |it| it.grants.extend(grants(&["alice"], 3)),
        |it| it.revision += 1,
        |it| (it.remove, it.grants) = ([key_of("alice")].into(), grants(&["bob"], 2)),
    ];
    for (number, flaw) in flaws.into_iter().enumerate() {
        let said = ledger.changes_readers("alice", |it| {
            without_bob(it);
            flaw(it);
        });
        assert_eq!(said, "confidential", "flaw {number}");
    }
    assert_eq!(ledger.changes_readers("alice", without_bob), "done");
    let mut ledger = ledger.reloaded();
    assert_eq!(ledger.tries("alice", &sealed(1)), "stale_epoch");
    assert_eq!(ledger.tries("alice", &sealed(2)), "done");
    assert_eq!(ledger.tries("bob", &sealed(2)), "confidential");
    assert_eq!(ledger.deals_of("bob").1.len(), 1, "bob keeps the past");
}

#[test]
fn a_reader_is_added_first_and_granted_later_and_a_grant_is_never_replaced() {
    let mut ledger = deals(Records::new());
    let grant = |it: &mut ReaderChange| it.grants = grants(&["bob/shop"], 1);
    assert_eq!(ledger.changes_readers("alice", grant), "confidential");
    assert_eq!(ledger.changes_readers("alice", without_bob), "done");
    let wrong_key = |it: &mut ReaderChange| it.add = [(key_of("bob"), who("bob/shop"))].into();
    assert_eq!(ledger.changes_readers("alice", wrong_key), "confidential");
    let add = |it: &mut ReaderChange| it.add = named(&["bob/shop"]);
    assert_eq!(ledger.changes_readers("alice", add), "done");
    assert_eq!(ledger.changes_readers("alice", grant), "done");
    let spoil = |it: &mut ReaderChange| {
        grant(it);
        it.grants[0].bytes = [0; 112];
    };
    assert_eq!(ledger.changes_readers("alice", spoil), "done");
    let (space, stored) = ledger.deals_of("bob/shop");
    assert_eq!(space.readers[&key_of("bob/shop")].first_epoch, 1);
    assert_eq!(
        (stored[0].check, stored[0].grant.bytes),
        ([1; 32], [1; 112])
    );
}

#[test]
fn writes_stop_while_a_readers_key_has_lost_its_name() {
    let mut ledger = deals(Records::new());
    assert_eq!(ledger.tries("alice", &sealed(1)), "done");
    ledger.revoked("bob");
    assert_eq!(ledger.tries("alice", &sealed(1)), "stale_epoch");
    let keep_bob = |it: &mut ReaderChange| {
        (it.check, it.grants) = (Some([2; 32]), grants(&["alice", "bob"], 2));
    };
    assert_eq!(ledger.changes_readers("alice", keep_bob), "confidential");
    assert_eq!(ledger.changes_readers("alice", without_bob), "done");
    assert_eq!(ledger.tries("alice", &sealed(2)), "done");
}

#[test]
fn owners_must_be_readers_and_joint_owners_agree_on_names_but_not_on_random_bytes() {
    let mut ledger = deals(Records::new());
    for signer in ["alice", "vote"] {
        let handover = change(DEALS, json!({"owner": "bob/shop"}));
        assert_eq!(ledger.says(signer, handover), "confidential");
    }
    let grow = change(DEALS, json!({"mode": "grow"}));
    assert_eq!(ledger.says("alice", grow), "bad_rules");
    let joint = change(DEALS, json!({"owner": "alice,bob"}));
    ledger.succeeds("alice", joint);
    for (signer, check, want) in [("alice", 2, "waiting for bob"), ("bob", 3, "")] {
        let operation = ledger.reader_change(|it| {
            it.add = named(&["bob/shop"]);
            (it.check, it.grants) = (Some([check; 32]), grants(&["alice", "bob"], 2));
        });
        let outcome = ledger.outcome_of(signer, &operation);
        assert_eq!((outcome.code, outcome.bytes), (0, want.into()));
    }
    let (space, _) = ledger.deals_of("bob");
    assert_eq!((space.readers.len(), space.check), (3, [3; 32]));
}

#[test]
fn an_owner_without_room_can_remove_a_reader_but_cannot_add_one() {
    let mut ledger = deals(Records::with_limits(360_000, 90_000, 36));
    for size in [4_000, 200, 0] {
        let fill = |number| put(&format!("{size}/{number}"), &"x".repeat(size));
        let full = (0..200).find(|number| ledger.says("alice", fill(*number)) == "full");
        assert!(full.is_some(), "{size}");
    }
    let next = |it: &mut ReaderChange| {
        (it.check, it.grants) = (Some([2; 32]), grants(&["alice", "bob"], 2));
    };
    assert_eq!(ledger.changes_readers("alice", next), "full");
    assert_eq!(ledger.changes_readers("alice", without_bob), "done");
    let add = |it: &mut ReaderChange| it.add = named(&["bob"]);
    assert_eq!(ledger.changes_readers("alice", add), "full");
    ledger.reloaded();
}

#[test]
fn a_removed_space_stays_readable_until_its_payer_is_removed() {
    let mut ledger = deals(Records::new());
    assert_eq!(ledger.tries("alice", &sealed(1)), "done");
    let mut handed_over = ledger.reloaded();
    assert_eq!(
        ledger.tries("vote", &Operation::RemoveSpace(DEALS.into())),
        "done"
    );
    let mut ledger = ledger.reloaded();
    let (space, stored) = ledger.deals_of("bob");
    assert!(space.is_removed && stored.len() == 1);
    assert_eq!(ledger.tries("alice", &sealed(1)), "confidential");
    let remove_alice = Operation::RemoveAccount("alice".into());
    assert_eq!(ledger.tries("vote", &remove_alice), "done");
    assert_eq!(ledger.reloaded().used(Resource::StoredBytes, "alice"), 0);

    let to_bob = change(DEALS, json!({"owner": "bob"}));
    handed_over.succeeds("vote", to_bob);
    assert_eq!(handed_over.tries("vote", &remove_alice), "done");
    assert_eq!(handed_over.reloaded().deals_of("bob").1.len(), 1);
}

#[test]
fn confidential_tables_are_written_only_by_transactions_which_report_their_effects() {
    const TABLE: &str = "_private/alice/_tables/bob/";
    let mut ledger = deals(Records::new());
    let space = new_space(TABLE, &["alice", "bob"], |_| {});
    assert_eq!(ledger.tries("alice", &space), "done");
    let key = format!("{TABLE}row");
    let outcome = ledger.outcome_of("alice", &write(&key, envelope(Names::Visible, 1)));
    assert_eq!(outcome.bytes, "c1");
    assert_eq!(ledger.says("alice", del(&key)), "denied");
}
