//! Agreements, with honest and with hostile parties.

use super::*;

const DAY: u64 = 86_400 * SECOND;

fn ledger() -> Ledger {
    Ledger::of(3, Records::new())
}

fn order(key: &str) -> Value {
    json!({"do": [put(key, "10 chairs")]})
}

fn proposal(parties: &[&str], transact: &Value) -> Value {
    json!({"propose": {"parties": parties, "seconds": 3600, "transact": transact}})
}

fn accept(id: &Digest, transact: &Value) -> Value {
    json!({"accept": {"id": id, "transact": transact}})
}

fn reject(id: &Digest) -> Value {
    json!({"reject": {"id": id}})
}

fn text(outcome: &Outcome) -> String {
    let name = word(outcome);
    format!("{name}: {}", String::from_utf8_lossy(&outcome.bytes))
}

impl Ledger {
    fn proposes(&mut self, who: &str, parties: &[&str], transact: &Value) -> Digest {
        let result = text(&self.does(who, proposal(parties, transact)));
        let id = result.strip_prefix("done: ").and_then(|id| id.parse().ok());
        id.unwrap_or_else(|| panic!("{result}"))
    }

    fn agreement(&self, id: &Digest) -> Option<Agreement> {
        self.ask(Query::Agreement(*id)).agreements.pop()
    }

    fn state_of(&self, id: &Digest) -> Option<AgreementState> {
        self.agreement(id).map(|agreement| agreement.state)
    }

    fn open_for(&self, member: &str) -> Vec<Digest> {
        let (member, from, limit) = (member.into(), Bytes::new(), 7);
        let query = Query::Agreements {
            member,
            from,
            limit,
        };
        self.ask(query).agreements.iter().map(|it| it.id).collect()
    }

    #[track_caller]
    fn refuses(&mut self, who: &str, operation: Value, want: &str) {
        let got = text(&self.does(who, operation));
        assert!(got.starts_with(want), "{got}");
    }

    /// Returns the kinds of all rows, without the boundaries of pages.
    fn row_kinds(&self) -> BTreeSet<char> {
        let kinds = self.records.entries().map(|(row, _)| char::from(row[0]));
        kinds.filter(char::is_ascii_alphabetic).collect()
    }
}

#[test]
fn the_last_acceptance_executes_once_and_the_version_names_all_signers() {
    let (mut ledger, order) = (ledger(), order("o/1"));
    ledger.does("alice", space("o/", &["alice"]));
    let id = ledger.proposes("alice", &["alice/shop", "bob"], &order);
    let operation = bytes(&proposal(&["alice/shop", "bob"], &order));
    assert_eq!(id, Agreement::id_of(&key_of("alice"), 2, &operation));
    assert_eq!(
        [ledger.open_for("alice"), ledger.open_for("bob")],
        [[id]; 2]
    );

    for _ in 0..2 {
        let first = ledger.does("bob/shop", accept(&id, &order));
        assert_eq!(text(&first), "done: waiting for alice/shop");
    }
    assert_eq!(ledger.history("o/1"), []);
    let mut ledger = ledger.reloaded();
    let last = ledger.does("alice/shop", accept(&id, &order));
    let signers = "alice,alice/shop,bob/shop";
    let result = format!("done: executed {} {signers}", key_of("alice"));
    assert_eq!(text(&last), result);

    let [version] = &ledger.history("o/1")[..] else {
        panic!("the agreement must write one version");
    };
    assert_eq!(version.client, key_of("alice"));
    assert!(version.signers().eq(signers.split(',')));
    let agreement = ledger.agreement(&id).expect("it is retained");
    assert_eq!(agreement.state, AgreementState::Executed);
    let heights = agreement.parties.iter().flat_map(|it| &it.acceptance);
    assert!(heights.map(|stamp| stamp.height).eq([5, 3]));
    assert_eq!(ledger.open_for("bob"), []);
    assert_eq!(ledger.used(Resource::StoredBytes, "bob"), 0);
    for again in [accept(&id, &order), reject(&id)] {
        ledger.refuses(
            "bob",
            again,
            "agreement: the agreement has already executed",
        );
    }
    ledger.reloaded();
}

#[test]
fn nobody_can_answer_for_a_party_or_accept_something_else() {
    let (mut ledger, wanted) = (ledger(), order("o"));
    let id = ledger.proposes("alice/shop", &["alice", "bob/shop"], &wanted);
    for who in ["alice/shop", "bob", "bob/other", "stranger", "vote"] {
        ledger.refuses(who, accept(&id, &wanted), "denied");
    }
    for who in ["bob", "bob/other", "stranger", "vote"] {
        ledger.refuses(who, reject(&id), "denied");
    }
    let other = accept(&id, &order("p"));
    ledger.refuses("alice", other, "agreement: the agreement has another");
    let unknown = accept(&Digest::ZERO, &wanted);
    ledger.refuses("alice", unknown, "agreement: no agreement");
    assert_eq!(ledger.state_of(&id), Some(AgreementState::Open));
}

#[test]
fn an_invalid_proposal_is_rejected() {
    let mut ledger = ledger();
    ledger.does("bob", space("b/", &["bob"]));
    ledger.does("alice", space("_tables/alice/", &["alice"]));
    let forgettable = create("f/", &["alice"], json!({"forgettable": true}));
    ledger.does("alice", forgettable);
    let long = ["w", "x", "y", "z"].map(|letter| format!("bob/{}", letter.repeat(64)));
    let (long, key) = (long.each_ref().map(|it| &it[..]), key_of("x").to_string());
    for (who, parties, key, want) in [
        ("stranger", &["bob"][..], "o", "denied"),
        ("vote", &["bob"], "o", "denied"),
        ("alice", &["bob"], "b/1", "denied"),
        ("alice", &["bob"], "bob/1", "reserved"),
        ("alice", &["alice"], "o", "agreement: alice is the proposer"),
        ("alice", &["carol"], "o", "agreement: carol is neither"),
        ("alice", &["everybody"], "o", "agreement: everybody is"),
        ("alice", &["alice,bob"], "o", "agreement: alice,bob is"),
        ("alice", &["bob/a,b"], "o", "agreement: bob/a,b is"),
        ("alice", &[&key], "o", "agreement"),
        ("alice", &long, "o", "agreement: the names"),
        ("alice", &["bob"], "f/1", "agreement: space f/"),
        ("alice", &["bob"], "_tables/alice/t", "agreement: an"),
        ("alice", &["bob"], "_private/a/_tables/t", "agreement: an"),
    ] {
        ledger.refuses(who, proposal(parties, &order(key)), want);
    }
    let same = ("alice", bytes(&proposal(&["bob"], &order("o"))));
    let codes = ledger.block(&[same.clone(), same.clone()]);
    assert!(codes.iter().map(|it| it.code).eq([0, 19]));
    let below_format_3 = Ledger::new().block(&[same]);
    assert_eq!(below_format_3[0].code, kv::Code::Malformed as u16);
}

#[test]
fn a_transaction_that_fails_leaves_the_agreement_open() {
    let mut ledger = ledger();
    ledger.does("alice", space("o/", &["alice", "bob"]));
    let order = json!({"if": [{"absent": {"key": "o/1"}}], "do": [put("o/1", "a")]});
    let id = ledger.proposes("alice", &["bob"], &order);
    ledger.does("bob", put("o/1", "b"));
    ledger.refuses("bob", accept(&id, &order), "unmet");
    ledger.does("bob", del("o/1"));
    // The acceptor's rights must not stand in for the proposer's.
    ledger.does("alice", change("o/", json!({"remove_writers": ["alice"]})));
    ledger.refuses("bob", accept(&id, &order), "denied");
    ledger.does("alice", change("o/", json!({"add_writers": ["alice"]})));
    ledger.succeeds("bob", accept(&id, &order));
}

#[test]
fn a_rule_sees_the_proposer_and_the_acceptors() {
    let mut ledger = ledger();
    let both = r#"signed("alice") && signed("bob")"#;
    let rules = json!({"rules": [{"message": "both sign", "expression": both}]});
    ledger.does("alice", create("o/", &["alice"], rules));
    assert_eq!(ledger.says("alice", put("o/1", "alone")), "rule");
    let order = order("o/1");
    let without_bob = ledger.proposes("alice", &["alice/shop"], &order);
    ledger.refuses("alice/shop", accept(&without_bob, &order), "rule");
    let id = ledger.proposes("alice", &["bob"], &order);
    ledger.succeeds("bob", accept(&id, &order));

    let (key, version) = ("o/1".into(), None);
    let proved = ledger.ask(Query::Provenance { key, version });
    assert_eq!(proved.entries[0].to_json()["signer"], "alice,bob");
    let rules = proved.rules.expect("the space has rules").to_json();
    assert_eq!(rules["rules"][0]["expression"], both);
}

#[test]
fn what_a_revoked_key_signed_is_void() {
    let (mut ledger, order) = (ledger(), order("o"));
    let id = ledger.proposes("alice", &["alice/shop", "bob"], &order);
    ledger.does("bob/shop", accept(&id, &order));
    ledger.revoked("bob/shop");
    let void = ledger.does("alice/shop", accept(&id, &order));
    assert_eq!(text(&void), "done: waiting for bob");
    let last = text(&ledger.does("bob", accept(&id, &order)));
    assert!(last.ends_with(" alice,alice/shop,bob"), "{last}");

    let id = ledger.proposes("alice/shop", &["bob"], &order);
    ledger.revoked("alice/shop");
    ledger.refuses("bob", accept(&id, &order), "agreement: the proposer's key");
    ledger.succeeds("alice", reject(&id));
}

#[test]
fn keys_that_were_named_in_this_block_can_agree_in_it() {
    let (mut ledger, order) = (ledger(), order("o"));
    let proposal = bytes(&proposal(&["alice", "bob"], &order));
    let id = Agreement::id_of(&key_of("alice/new"), 1, &proposal);
    let accept = bytes(&accept(&id, &order));
    let block = [
        ("alice/new", proposal),
        ("bob/new", accept.clone()),
        ("alice", accept),
    ];
    let last = text(&ledger.block(&block)[2]);
    assert!(last.ends_with(" alice/new,alice,bob/new"), "{last}");
}

#[test]
fn closed_agreements_are_dropped_after_30_days_and_refunded() {
    let (mut ledger, order) = (ledger(), json!({"do": [del("o")]}));
    let ids = [(); 4].map(|()| ledger.proposes("alice", &["bob"], &order));
    ledger.does("bob", accept(&ids[0], &order));
    ledger.does("bob", reject(&ids[1]));
    ledger.does("alice", reject(&ids[2]));
    let late = accept(&ids[1], &order);
    ledger.refuses("bob", late, "agreement: the agreement was rejected");
    // The next block's time is exactly the last proposal's deadline.
    ledger.time_us = (4 + 3600 - 1) * SECOND;
    let late = ledger.block(&[("bob", bytes(&accept(&ids[3], &order)))]);
    assert_eq!(text(&late[0]), "agreement: the agreement has expired");
    let states = ids.map(|id| ledger.state_of(&id).map(AgreementState::name));
    assert_eq!(
        states,
        ["executed", "rejected", "rejected", "expired"].map(Some)
    );
    assert_eq!(ledger.open_for("bob"), []);

    ledger.time_us = 29 * DAY;
    ledger.block(&[]);
    assert_eq!(ledger.reloaded().row_kinds(), ['a', 'd'].into());
    ledger.time_us = 31 * DAY;
    ledger.block(&[]);
    assert_eq!(ledger.row_kinds(), [].into());
    assert_eq!(ledger.used(Resource::StoredBytes, "alice"), 0);
}

#[test]
fn a_member_cannot_flood_a_list_and_a_vote_removes_its_proposals() {
    let mut ledger = ledger();
    let numbered = |number| bytes(&proposal(&["bob/shop"], &order(&format!("o{number}"))));
    let flood = Vec::from_iter((0..257).map(|number| ("alice", numbered(number))));
    let results = ledger.block(&flood);
    assert!(results[..256].iter().all(|it| it.code == 0));
    assert!(text(&results[256]).starts_with("agreement: alice has 256 open proposals for bob"));
    let more = proposal(&["bob"], &order("p"));
    ledger.refuses("alice/shop", more, "agreement: alice has 256");
    let own = ledger.proposes("bob", &["alice"], &order("p"));
    assert_eq!(ledger.open_for("bob").len(), 257);

    ledger.does("vote", remove_account("alice"));
    while ledger.records.usage().removals > 0 {
        ledger.block(&[]);
    }
    assert_eq!(ledger.open_for("bob"), [own]);
    assert_eq!(ledger.used(Resource::StoredBytes, "alice"), 0);
    ledger.does("bob", reject(&own));
    ledger.time_us += 31 * DAY;
    ledger.block(&[]);
    assert_eq!(ledger.reloaded().row_kinds(), [].into());
}

#[test]
fn the_proposer_pays_for_the_proposal_and_for_its_writes() {
    let mut ledger = Ledger::of(3, Records::with_limits(1 << 20, 200_000, 8));
    let large = json!({"do": [put("o", &"x".repeat(20_000))]});
    let id = ledger.proposes("alice", &["bob"], &large);
    let mut proposals = (0..20).map(|_| ledger.says("alice", proposal(&["bob"], &large)));
    assert!(proposals.any(|code| code == "full"));
    ledger.refuses("bob", accept(&id, &large), "full: alice");
    ledger.succeeds("bob", reject(&id));
    assert_eq!(ledger.used(Resource::StoredBytes, "bob"), 0);
}

#[test]
fn a_list_of_large_agreements_and_their_expiry_take_several_steps() {
    let mut ledger = ledger();
    let large = |number: u8| json!({"do": [put(&format!("o{number}"), &"x".repeat(60_000))]});
    let proposals = (0..80).map(|number| proposal(&["bob"], &large(number)));
    ledger.all_succeed("alice", proposals);
    assert_eq!(BTreeSet::from_iter(ledger.open_for("bob")).len(), 80);
    ledger.time_us += DAY;
    ledger.block(&[]);
    let left = ledger.open_for("bob");
    assert!((1..80).contains(&left.len()), "{}", left.len());
    let waiting = ledger.agreement(&left[0]).expect("it is retained");
    assert_eq!(waiting.state_at(ledger.time_us), AgreementState::Expired);
    ledger.block(&[]);
    assert_eq!(ledger.open_for("bob"), []);
}
