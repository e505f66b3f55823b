//! Pins the limits of format 3 that need too much data or time for a stored ledger.
//!
//! Each test executes blocks on `records` with a simulated clock, and asserts the numbers that the
//! manual gives. It then compares the fingerprint of the chain.

use consortium::application::Application;
use consortium::application::records::{self, Code, Records};
use consortium::blocks::quota::{Division, Resource, UNNAMED};
use consortium::crypto::Digest;
use consortium_rules::{RuleSet, Steps};
use serde_json::json;

use crate::chain::{
    Chain, DAY_US, FORMAT_3, MEMBERS, SECOND_US, change_readers, conditions, create, delete,
    encode, key, members, part, propose, put, readers, requires, set_rules,
};

#[test]
fn each_field_of_an_operation_has_its_limit() {
    type Encode = fn(usize) -> Vec<u8>;
    let limits: [(&str, usize, Encode); 10] = [
        ("key", 1024, |n| put(&"k".repeat(n), 1)),
        ("value", 131_072, |n| put("k", n)),
        ("keys", 4096, |n| conditions(n - 1, Some(1))),
        ("parties", 8, |n| propose(n, 1, conditions(0, Some(1)))),
        ("seconds", 7_776_000, |n| {
            propose(1, n, conditions(0, Some(1)))
        }),
        ("agreed keys", 256, |n| {
            propose(1, 1, conditions(n - 1, Some(1)))
        }),
        ("agreed bytes", 65_536, |n| {
            propose(1, 1, conditions(0, Some(n - 15)))
        }),
        ("rule set", 4096, |n| set_rules(0, vec![0; n])),
        ("readers", 32, |n| change_readers(0, readers(n, 0))),
        ("grants", 256, |n| change_readers(0, readers(0, n))),
    ];
    let is_valid = |bytes: Vec<u8>| Records::new().check_under(FORMAT_3, &bytes).is_ok();
    for (field, most, encode) in limits {
        assert!(is_valid(encode(most)), "{field}");
        assert!(!is_valid(encode(most + 1)), "{field}");
    }
    // Clients rely on this probe: a proof that it has executed shows that the format is below 3.
    let probe = [vec![0x10, 1, 0], part("_private/"), vec![1], part("")];
    let probe = [probe.concat(), vec![0, 0]].concat();
    for plain in [put("_private/a", 1), probe] {
        assert!(Records::new().check(&plain).is_ok(), "format 2 allows it");
        assert!(!is_valid(plain));
    }
    assert_eq!(
        Chain::new(FORMAT_3).run("alice", vec![0x1f]).code,
        4,
        "malformed"
    );
}

#[test]
fn resources_and_rules_have_their_limits() {
    let usage = Records::new().reader().usage();
    let limits = Vec::from_iter(usage.resources.iter().map(|it| it.limit));
    assert_eq!(limits, [4 << 30, 64 << 30, 16_384]);
    // A quarter of the limit is divided into four parts for each member, and one for unnamed keys.
    let members = members();
    let division = Division::new(6800, &members);
    let shares = ["alice", UNNAMED, "former"].map(|account| division.share(account));
    assert_eq!((shares, division.common()), ([400, 100, 0], 5100));
    let held_back = Resource::ALL.iter().map(|it| it.held_back(UNNAMED, 5100));
    assert_eq!(Vec::from_iter(held_back), [2550, 2550, 0, 0]);

    assert_eq!(Steps::for_operation(100).limit(), 10_000 + 4 * 100);
    assert_eq!(Steps::for_operation(1 << 20).limit(), 2 << 20);
    let mut set = RuleSet::default();
    assert!(set.add(&"m".repeat(201), "true").is_err());
    assert!(set.add(&"m".repeat(200), "true").is_ok());
    let added = (0..40).filter(|number| set.add(&number.to_string(), "true").is_ok());
    assert_eq!(1 + added.count(), 32);
    assert_eq!(records::LIMIT_MAX, 1000);
}

#[test]
fn an_account_gets_its_share_and_the_common_room_of_the_work_of_a_block() {
    let mut chain = Chain::new(FORMAT_3);
    // Of 65,536 keys, the common room has 49,153. The least share is 4,096.
    let mut operations = vec![conditions(4096, None); 13];
    operations.extend([conditions(1, None), conditions(1, None)]);
    assert_eq!(chain.fitting(operations), Some(14));

    // Of 32 MiB of long values, an account gets 28 MiB.
    chain.block("alice", [put("long", 128 << 10), create("s/")]);
    let read = requires(&["long".to_owned()], 1, None);
    assert_eq!(chain.fitting(vec![read; 230]), Some(28 * 8));

    // It gets 4,194,308 steps. Compiling takes 16 for each byte, less the operation's 4,111 bytes.
    let fitting = chain.fitting(vec![set_rules(0, [0; 4096]); 70]);
    assert_eq!(fitting, Some(4_194_308 / (16 * 4096 - 4111)));

    // One operation gets 4 MiB, which is enough for 31 of the longest values.
    let keys = Vec::from_iter((10..42).map(|number| format!("long{number}")));
    chain.block("alice", keys.iter().map(|key| put(key, 128 << 10)));
    assert_eq!(chain.run("alice", requires(&keys[1..], 1, None)).code, 0);
    let costly = chain.run("alice", requires(&keys, 1, None));
    assert_eq!(costly.code, Code::Costly as u16);
    chain.has_fingerprint("6e5acd3cf07a83847abea655023cec7d");
}

#[test]
fn pages_removals_and_expiry_are_bounded_in_each_block() {
    let mut chain = Chain::new(FORMAT_3);
    // Each value fills one ordinary page.
    let keys = Vec::from_iter((0..8000).map(|number| format!("p/{number:04}")));
    for keys in keys.chunks(1000) {
        chain.block("stranger", keys.iter().map(|key| put(key, 4000)));
    }
    // Of 32 MiB of pages, an account gets 28 MiB. Each operation needs 1.86 MiB.
    let operations = keys.chunks(500).map(|keys| requires(keys, 1, None));
    assert_eq!(chain.fitting(operations), Some(15));

    let occupied = chain.run("alice", create("p/"));
    assert_eq!(occupied.code, Code::Occupied as u16);
    let claim = json!({"create_space": {"prefix": "p/", "writers": ["alice"], "evict": true}});
    assert_eq!(chain.run("alice", encode(claim)).code, 0);
    chain.finish_removal();
    assert_eq!((chain.rows(b'e'), chain.rows(b's')), (0, 1));

    // 20 MiB of history take more than one block to expire, to shorten, or to remove.
    let fill = |chain: &mut Chain, prefix: &str| {
        for _ in 0..10 {
            let keys = (0..16).map(|number| format!("{prefix}{number}"));
            chain.block("alice", keys.map(|key| put(&key, 128 << 10)));
        }
    };
    fill(&mut chain, "outside");
    chain.wait(chain.time_us, 31 * DAY_US);
    assert!(chain.rows(b'h') > 0);
    for _ in 0..3 {
        chain.block("alice", []);
    }
    assert_eq!(chain.rows(b'h'), 0);
    let shorten = json!({"change_space": {"prefix": "p/", "keep_versions": 1}});
    let remove = json!({"remove_account": {"account": "alice"}});
    for (prefix, operation, entries) in [("p/", shorten, 32), ("outside", remove, 0)] {
        fill(&mut chain, prefix);
        assert_eq!(chain.run("vote", encode(operation)).code, 0);
        chain.finish_removal();
        assert_eq!((chain.rows(b'e'), chain.rows(b'h')), (entries, 0));
    }
    chain.has_fingerprint("3b8fd96012fb83a1a417bbef32a4c2e8");
}

#[test]
fn history_agreements_and_charges_end_on_time() {
    let mut chain = Chain::new(FORMAT_3);
    let stored = |chain: &Chain| chain.used(Resource::StoredBytes, "alice");
    chain.block("alice", vec![put("key", 5); 12]);
    assert_eq!(chain.used(Resource::KeyBytes, "alice"), 128 + 3);
    assert_eq!(stored(&chain), 10 * (128 + 3 + 5));
    let written_us = chain.time_us;
    chain.wait(written_us, 30 * DAY_US - 1);
    assert_eq!(chain.rows(b'h'), 9);
    chain.wait(written_us, 30 * DAY_US + 1);
    assert_eq!((chain.rows(b'h'), stored(&chain)), (0, 128 + 3 + 5));

    let proposals = (0..257).map(|number| propose(1, 60, conditions(0, Some(number))));
    let results = chain.block("alice", proposals);
    assert!(results[..256].iter().all(|result| result.code == 0));
    let flood =
        "alice has 256 open proposals for bob: withdraw some, or wait until they are answered";
    assert_eq!(results[256].bytes, flood);
    let proposed_us = chain.time_us;
    for (later_us, rows) in [
        (60 * SECOND_US - 1, (512, 256)),
        (60 * SECOND_US, (0, 256)),
        (60 * SECOND_US + 30 * DAY_US - 1, (0, 256)),
        (60 * SECOND_US + 30 * DAY_US, (0, 0)),
    ] {
        chain.wait(proposed_us, later_us);
        // Each block does a bounded amount of this work.
        let blocks = if later_us.is_multiple_of(SECOND_US) {
            3
        } else {
            0
        };
        for _ in 0..blocks {
            chain.block("alice", []);
        }
        assert_eq!((chain.rows(b'w'), chain.rows(b'a')), rows, "{later_us}");
    }

    // A new space purges up to 1,024 deleted keys, whose writer pays for them for 30 more days.
    let keys = (0..1025).map(|number| format!("d/{}/{number:04}", number / 1024));
    chain.block("bob", keys.flat_map(|key| [put(&key, 1), delete(&key)]));
    assert_eq!(chain.run("alice", create("d/")).code, Code::Occupied as u16);
    assert_eq!(chain.run("alice", create("d/1/")).code, 0);
    assert_eq!(chain.run("alice", create("d/0/")).code, 0);
    assert_eq!(chain.used(Resource::StoredBytes, "bob"), 1025 * (128 + 8));
    chain.wait(chain.time_us, 31 * DAY_US);
    for _ in 0..1025 / 64 + 1 {
        chain.block("alice", []);
    }
    assert_eq!(chain.used(Resource::StoredBytes, "bob"), 0);

    // A successor ledger notes the time of its first block.
    chain.succeed();
    assert_eq!(chain.rows(b'm'), 1);
    chain.has_fingerprint("3d4988db9ef458687d8d30d770399b01");
}

#[test]
fn rules_that_do_not_fit_hold_no_room() {
    let mut set = RuleSet::default();
    set.add("always", "true").expect("a valid rule");
    let set = set.to_bytes();
    let memory = 32 * set.len() as u64;
    let mut with_rules = [create("t/"), vec![1], part(&set), vec![0]].concat();
    with_rules[0] = 0x18;

    // Alice has no `key_bytes` of her own, and the common room has exactly enough for the rules.
    let mut chain = Chain::new(FORMAT_3);
    chain.block("alice", [create("s/")]);
    for account in MEMBERS.into_iter().chain([UNNAMED]) {
        let share = if account == "bob" {
            (4 << 30) - memory
        } else {
            0
        };
        chain.shares.set(Resource::KeyBytes, account, Some(share));
    }
    // Her `stored_bytes` are enough for one short put, but not for the row of the rules.
    for (account, share) in [("alice", 128 + 2), ("bob", 64 << 30)] {
        chain
            .shares
            .set(Resource::StoredBytes, account, Some(share));
    }
    let results = chain.block("alice", [set_rules(0, &set), with_rules, put("k", 1)]);
    let full = "alice has used its share of stored_bytes (130) and the common room is full: free \
                some, or ask the members to vote for a larger share";
    let texts = Vec::from_iter(results.into_iter().map(|result| result.bytes));
    assert_eq!(texts, [full, full, "\0"]);
    chain.has_fingerprint("8c0d58af57b726baadb2279e26352167");
}

#[test]
fn an_agreement_continues_the_count_of_its_acceptance() {
    let mut chain = Chain::new(FORMAT_3);
    let (mut set, reads) = (RuleSet::default(), ["get('k') == null"; 15].join(" && "));
    set.add("reads", &reads).expect("a valid rule");
    chain.block("alice", [create("s/"), set_rules(0, set.to_bytes())]);

    // 256 changes with 15 reads each are exactly 4,096 keys. The long values pay for the steps.
    let value = "1".repeat(200);
    let changes = (0..256).map(|n| json!({"put": {"key": format!("s/{n}"), "value": value}}));
    let transaction = encode(json!({"transact": {"do": Vec::from_iter(changes)}}));
    let proposed = chain.run("alice", propose(1, 60, transaction.clone()));
    let id = hex::decode(proposed.bytes).expect("an id");
    let accepted = chain.run("bob/0", [vec![0x1d], id, part(&transaction)].concat());
    assert_eq!(accepted.code, Code::Costly as u16);
    assert_eq!(chain.run("alice", transaction).code, 0);
    chain.has_fingerprint("e74030fc9bfa9ac44c8c5e9fa749e99c");
}

#[test]
fn rules_and_readers_have_their_charges_and_limits() {
    let mut chain = Chain::new(FORMAT_3);
    let mut set = RuleSet::default();
    set.add("reads", "get('k') == null").expect("a valid rule");
    let set = set.to_bytes();
    chain.block("alice", [create("s/"), set_rules(0, &set)]);
    assert_eq!(
        chain.used(Resource::KeyBytes, "alice"),
        32 * set.len() as u64
    );
    // A change postpones a write only if the previous change is a minute old.
    for (number, later_us) in [(1, 60 * SECOND_US), (2, 60 * SECOND_US - 1)] {
        chain.time_us += later_us - 1;
        let fitting = chain.fitting([set_rules(number, &set), put("s/1", 1)]);
        assert_eq!(fitting.is_some(), number == 1);
    }
    // The key that the rule reads counts towards the 4,096.
    for (count, code) in [(4094, 0), (4095, Code::Costly as u16)] {
        let conditions = vec![json!({"absent": {"key": "k"}}); count];
        let change = json!({"put": {"key": "s/1", "value": "1"}});
        let transaction = encode(json!({"transact": {"if": conditions, "do": [change]}}));
        assert_eq!(chain.run("alice", transaction).code, code);
    }

    // This is the base point of X25519, with the generation 0.
    let announce = [&[0x1a, 1, 0, 0, 0, 0, 9][..], &[0; 31]].concat();
    let clients = (0..32).map(|number| format!("bob/{number:02}"));
    for who in clients.chain(["alice".to_owned()]) {
        assert_eq!(chain.run(&who, announce.clone()).code, 0);
    }
    let (alice, zeros) = (key("alice"), Digest::ZERO);
    let confidential = json!({
        "origin": zeros, "names": "visible", "id": zeros, "check": zeros,
        "readers": [{"name": "alice", "key": alice}],
        "grants": [{"reader": alice, "generation": 0, "epoch": 1, "grant": "00".repeat(112)}],
    });
    let space =
        json!({"prefix": "_private/alice/", "writers": ["alice"], "confidential": confidential});
    let operations = [
        encode(json!({"create_space": space})),
        change_readers(0, readers(31, 0)),
        change_readers(1, readers(32, 0)),
    ];
    let results = chain.block("alice", operations).into_iter();
    let texts = Vec::from_iter(results.map(|result| result.bytes));
    assert_eq!(texts, ["", "", "a space can have at most 32 readers"]);
    chain.has_fingerprint("39048b0d959b6c02e8df0829c983b670");
}
