//! Proposing and approving rulebooks, and correcting spaces that have never had an entry.

use consortium_confidential::{Names, ReadingKey};
use consortium_crypto::Signature;
use consortium_rules::{Revision, RuleSet};

use super::*;

const DAY: u64 = 86_400 * SECOND;
pub(super) const DEALS: &str = "_private/alice/deals/";
const OUTDATED: &str =
    "unmet: the plan is outdated, because the rulebook, a space or the members have changed";

type Edit = fn(&mut SpaceTerms);

pub(super) fn who(name: &str) -> Who {
    name.parse().expect("a name")
}

pub(super) fn terms(prefix: &'static str, owner: &str, writers: &[&str]) -> SpaceTerms {
    let settings = Rules {
        writers: writers.iter().map(|name| who(name)).collect(),
        ..Rules::default()
    };
    SpaceTerms::new(prefix.into(), who(owner), settings)
}

pub(super) fn ruled(mut terms: SpaceTerms, expressions: &[&str]) -> SpaceTerms {
    let mut set = RuleSet::large(Revision::Second);
    for expression in expressions {
        set.add(expression, expression).expect("a valid rule");
    }
    terms.rule_set = set.to_bytes().into();
    terms
}

pub(super) fn deals(readers: &[&str]) -> SpaceTerms {
    let mut terms = terms(DEALS, "alice", &["alice"]);
    terms.readers = Some(readers.iter().map(|name| who(name)).collect());
    terms
}

pub(super) fn grants(readers: &[&str], epoch: u32) -> Vec<Grant> {
    let grant = |name: &&str| Grant::new(key_of(name), 0, epoch, [7; 112]);
    let mut grants = Vec::from_iter(readers.iter().map(grant));
    grants.sort_by_key(|grant| grant.reader);
    grants
}

pub(super) fn new_secrets(readers: &[&str]) -> ReaderSecrets {
    let named = readers.iter().map(|name| (key_of(name), who(name)));
    ReaderSecrets::New(NewConfidential {
        origin: [1; 32],
        names: Names::Visible,
        id: [2; 32],
        check: [3; 32],
        readers: named.collect(),
        grants: grants(readers, 1),
        signature: Some(Signature([4; 64])),
    })
}

/// Returns a ledger with four members, each of which has a reading key.
pub(super) fn four() -> Ledger {
    let mut ledger = Ledger::of(5, Records::new());
    ledger.members = ["alice", "bob", "carol", "dave"].map(Arc::from).into();

    let bytes = [&[1, 0, 0, 0, 0][..], &[9; 32]].concat();
    let key = ReadingKey::from_bytes(&bytes).expect("a valid point");
    for member in ["alice", "bob", "carol", "dave"] {
        let announced = ledger.result(member, &Operation::AnnounceReadingKey(key));
        assert_eq!(announced, "done: ");
    }
    ledger
}

impl Ledger {
    /// Executes one operation, and checks that a rejection changes nothing and that a restart
    /// derives the same state.
    pub(super) fn result(&mut self, signer: &str, operation: &Operation) -> String {
        let mut idle = self.reloaded();
        let bytes = operation.to_bytes().expect("within bounds");
        assert_eq!(Operation::from_bytes(&bytes).as_ref(), Ok(operation));

        let outcome = self.block(&[(signer, bytes)]).remove(0);
        if outcome.code != 0 {
            // Even an empty block continues a removal, or the counting of a total.
            idle.block(&[]);
            assert_eq!(self.root(), idle.root(), "{operation:?}");
        }
        self.reloaded();

        let code = word(&outcome);
        format!("{code}: {}", outcome.bytes.escape_ascii())
    }

    pub(super) fn newest(&self, key: &str) -> Option<Version> {
        let query = Query::Get(key.to_owned().into(), None);
        self.ask(query).entries.pop()?.version
    }

    fn stored_terms(&self, prefix: &Bytes) -> Option<SpaceTerms> {
        let spaces = &self.records.spaces;
        let rules = self.ask(Query::Rules(prefix.clone(), None)).rules;
        let rule_set = rules.map(|rules| rules.rule_set);
        let confidential = spaces.confidential.at(prefix);
        Some(SpaceTerms::of(spaces.at(prefix)?, rule_set, confidential))
    }

    pub(super) fn proposal(&self, spaces: &[SpaceTerms]) -> Operation {
        let number = self.newest(RULEBOOK).map_or(0, |version| version.number);
        let text = format!("the text after version {number}");
        let mut proposal = RulebookProposal::new(Digest::ZERO, text, spaces.to_vec());

        let prefixes = proposal.spaces.iter().map(|space| &space.prefix);
        let existing = Vec::from_iter(prefixes.filter_map(|prefix| self.stored_terms(prefix)));
        proposal.basis = RulebookProposal::basis_of(number, &existing);
        Operation::ProposeRulebook(Box::new(proposal))
    }

    pub(super) fn declaring(&self, spaces: &[SpaceTerms], declarations: Declarations) -> Operation {
        let Operation::ProposeRulebook(mut proposal) = self.proposal(spaces) else {
            unreachable!("it is a proposal");
        };
        proposal.declarations = Some(declarations);
        Operation::ProposeRulebook(proposal)
    }

    fn propose_spaces(&mut self, proposer: &str, spaces: &[SpaceTerms]) -> OpenRulebook {
        self.open_proposal(proposer, &self.proposal(spaces))
    }

    pub(super) fn open_proposal(&mut self, proposer: &str, proposal: &Operation) -> OpenRulebook {
        let result = self.result(proposer, proposal);
        let stored = self.newest(&format!("{RULEBOOK_PROPOSALS}{proposer}"));
        let stored = stored.unwrap_or_else(|| panic!("{result}"));

        let open = OpenRulebook::from_version(&stored).expect("it decodes");
        let open = open.unwrap_or_else(|| panic!("{result}"));
        assert_eq!(result, format!("done: {}", open.id));
        open
    }

    pub(super) fn answer(&mut self, member: &str, answer: RulebookAnswer) -> String {
        self.result(member, &Operation::AnswerRulebook(Box::new(answer)))
    }

    pub(super) fn approve(&mut self, member: &str, open: &OpenRulebook) -> String {
        self.answer(member, RulebookAnswer::approval(open))
    }

    pub(super) fn approve_with(&mut self, open: &OpenRulebook, secrets: ReaderSecrets) -> String {
        let mut answer = RulebookAnswer::approval(open);
        answer.secrets.insert(DEALS.into(), secrets);
        self.answer("alice", answer)
    }

    /// Has the first of `members` propose `spaces`, and checks that the approval of the last one
    /// puts them into effect.
    pub(super) fn adopt(&mut self, members: &[&str], spaces: &[SpaceTerms]) {
        let open = self.propose_spaces(members[0], spaces);
        let (last, others) = members.split_last().expect("a member");
        for member in others {
            let result = self.approve(member, &open);
            assert!(result.starts_with("done: waiting for "), "{result}");
        }

        let result = self.approve(last, &open);
        assert!(result.starts_with("done: in effect as "), "{result}");
        for space in spaces {
            assert_eq!(self.stored_terms(&space.prefix).as_ref(), Some(space));
        }
    }
}

#[test]
fn a_rulebook_takes_effect_with_the_approval_of_the_last_member_that_it_names() {
    let mut ledger = four();
    let orders = ruled(terms("orders/", "bob", &["carol/shop"]), &["old == null"]);
    let spaces = [orders, terms("notes/", "alice", &["everybody"])];

    let open = ledger.propose_spaces("alice", &spaces);
    assert_eq!(
        ledger.approve("alice", &open),
        "done: waiting for bob,carol"
    );
    assert_eq!(ledger.approve("dave", &open), "done: waiting for bob,carol");
    assert_eq!(ledger.approve("bob", &open), "done: waiting for carol");
    assert_eq!(ledger.records.spaces.len(), 0);
    assert_eq!(
        ledger.approve("carol", &open),
        "done: in effect as version 1"
    );

    for space in &spaces {
        assert_eq!(ledger.stored_terms(&space.prefix).as_ref(), Some(space));
    }
    assert_eq!(ledger.used(Resource::Spaces, "bob"), 1);
    ledger.succeeds("carol/shop", put("orders/1", "1"));
    assert_eq!(ledger.says("carol/shop", put("orders/1", "2")), "rule");

    let text = ledger.newest(RULEBOOK).expect("a version");
    assert_eq!(text.value.as_deref(), Some(open.proposal.text.as_bytes()));
    assert_eq!(text.signer.as_deref(), Some("alice"));
    let parties = ledger.newest(RULEBOOK_PARTIES).expect("a version").value;
    let expected = r#"{"approved":["alice","bob","carol","dave"],"bound":["alice","bob","carol"]}"#;
    assert_eq!(parties.as_deref(), Some(expected.as_bytes()));

    let again = ledger.approve("carol", &open);
    assert_eq!(again, "agreement: no open rulebook has this id");
}

#[test]
fn only_identity_keys_take_part_and_nobody_writes_the_entries_directly() {
    let mut ledger = four();
    let spaces = [terms("a/", "alice", &["alice"])];
    let open = ledger.propose_spaces("alice", &spaces);

    for signer in ["alice/shop", "stranger", "vote"] {
        let proposed = ledger.result(signer, &ledger.proposal(&spaces));
        assert!(proposed.starts_with("denied: "), "{signer}: {proposed}");
        let approved = ledger.approve(signer, &open);
        assert!(approved.starts_with("denied: "), "{signer}: {approved}");
    }

    for signer in ["alice", "vote"] {
        let transact = transact([put(RULEBOOK, "forged")]);
        assert_eq!(ledger.says(signer, put(RULEBOOK, "forged")), "denied");
        assert_eq!(ledger.says(signer, transact), "denied");
    }
    assert_eq!(ledger.says("alice", space(RULEBOOK, &["alice"])), "denied");

    ledger.format = 4;
    assert_eq!(ledger.approve("alice", &open), "malformed: ");
}

#[test]
fn one_member_of_four_cannot_put_a_rulebook_into_effect() {
    let mut ledger = four();
    let open = ledger.propose_spaces("dave", &[terms("d/", "dave", &["dave"])]);
    for _ in 0..2 {
        assert_eq!(ledger.approve("dave", &open), "done: waiting for 1 more");
    }
    assert_eq!(ledger.approve("bob", &open), "done: in effect as version 1");
}

#[test]
fn members_that_are_known_by_their_numbers_propose_and_approve() {
    let mut ledger = Ledger::of(5, Records::new());
    let members = ["alice", "member#1", "member#2", "member#3"];
    ledger.members = members.map(Arc::from).into();

    let strict = ruled(terms("a/", "alice", &["alice"]), &["new > 0"]);
    ledger.adopt(&members[..2], &[strict]);
    ledger.succeeds("alice", put("a/1", "5"));

    // Removing the rule takes three of the four.
    let relaxed = terms("a/", "alice", &["alice"]);
    ledger.adopt(&["member#3", "alice", "member#2"], &[relaxed]);
}

#[test]
fn ten_years_of_expired_proposals_are_charged_like_one() {
    let mut ledger = four();
    let spaces = [terms("a/", "alice", &["bob", "carol"])];

    let mut charges = BTreeSet::new();
    for _ in 0..20 {
        let open = ledger.propose_spaces("alice", &spaces);
        ledger.approve("alice", &open);
        ledger.approve("bob", &open);
        ledger.time_us += 183 * DAY;
        ledger.block(&[]);

        let stored = ["alice", "bob"].map(|member| ledger.used(Resource::StoredBytes, member));
        charges.insert((stored, ledger.used(Resource::KeyBytes, "alice")));
    }
    assert_eq!(charges.len(), 1, "{charges:?}");
}

#[test]
fn a_rulebook_that_overfills_the_buffer_changes_no_page_before_its_last_check() {
    let mut ledger = four();
    let prefixes = ["a/", "b/", "c/", "d/", "e/", "f/"];

    // Purging these keys removes 9 MB of rows, which would fill the buffer twice.
    for prefix in prefixes {
        let keys = Vec::from_iter((0..750).map(|number| format!("{prefix}{number:0998}")));
        let puts = keys.iter().map(|key| put(key, "x"));
        let deletions = keys.iter().map(|key| del(key));
        ledger.all_succeed("bob", puts.chain(deletions));
    }

    let spaces = prefixes.map(|prefix| terms(prefix, "alice", &["bob"]));
    let open = ledger.propose_spaces("alice", &spaces);
    ledger.approve("alice", &open);

    // The rows are applied after the last space, and at the end of the block.
    let before = ledger.records.draft.applications;
    assert_eq!(ledger.approve("bob", &open), "done: in effect as version 1");
    assert_eq!(ledger.records.draft.applications, before + 2);
}

#[test]
fn a_quorum_replaces_a_rulebook_without_a_member_that_it_leaves_out() {
    let mut ledger = four();
    ledger.adopt(&["dave", "bob"], &[terms("d/", "dave", &["dave"])]);

    // Taking over the space overrules its owner, as a vote can today.
    let open = ledger.propose_spaces("alice", &[terms("d/", "alice", &["alice"])]);
    assert_eq!(ledger.approve("alice", &open), "done: waiting for dave");
    assert_eq!(
        ledger.answer("dave", RulebookAnswer::rejection(&open)),
        "done: "
    );
    assert_eq!(ledger.approve("bob", &open), "done: waiting for dave");
    assert_eq!(
        ledger.approve("carol", &open),
        "done: in effect as version 2"
    );

    assert_eq!(ledger.says("dave", put("d/1", "x")), "denied");
    assert_eq!(ledger.used(Resource::Spaces, "dave"), 0);
}

#[test]
fn loosening_a_used_space_takes_the_vote_that_it_takes_without_a_rulebook() {
    let strict = || {
        let mut strict = ruled(terms("a/", "alice", &["alice", "bob"]), &["new > 0"]);
        strict.settings.mode = Mode::Grow;
        strict
    };
    let edits: [(Edit, bool); 5] = [
        (|terms| terms.settings.mode = Mode::Change, true),
        (|terms| terms.settings.keep.versions = 5, true),
        (|terms| *terms = ruled(terms.clone(), &["new > 1"]), true),
        (|terms| terms.settings.mode = Mode::Once, false),
        (
            |terms| *terms = ruled(terms.clone(), &["new < 9", "new > 0"]),
            false,
        ),
    ];

    for (edit, needs_vote) in edits {
        let mut ledger = four();
        ledger.adopt(&["alice", "bob"], &[strict()]);
        ledger.succeeds("bob", put("a/1", "5"));

        let mut changed = strict();
        edit(&mut changed);
        let members = ["alice", "bob", "carol"];
        ledger.adopt(&members[..2 + usize::from(needs_vote)], &[changed]);
    }
}

#[test]
fn joint_owners_get_the_right_to_weaken_the_first_rules_of_their_space() {
    let mut ledger = four();
    let joint = terms("bob/j/", "alice,bob", &["alice"]);
    ledger.adopt(&["alice", "bob"], &[ruled(joint.clone(), &["new > 0"])]);
    ledger.succeeds("alice", put("bob/j/1", "5"));

    ledger.adopt(&["alice", "bob"], &[ruled(joint, &["new > 1"])]);
    ledger.adopt(&["alice", "bob"], &[terms("bob/j/", "alice", &["alice"])]);
}

#[test]
fn a_rulebook_that_fails_at_its_last_space_changes_nothing() {
    let mut ledger = four();
    let spaces = [
        ruled(terms("a/", "alice", &["bob"]), &["true"]),
        terms("z/", "bob", &["bob"]),
    ];
    let open = ledger.propose_spaces("alice", &spaces);
    ledger.approve("alice", &open);

    ledger.succeeds("stranger", put("z/1", "in the way"));
    let expected = "occupied: at z/: the prefix has entries, or too many deleted ones";
    assert_eq!(ledger.approve("bob", &open), expected);
    assert_eq!(ledger.result("bob", &ledger.proposal(&spaces)), expected);
    assert_eq!(ledger.records.spaces.len(), 0);

    // The proposal stays open, and succeeds once the entry is gone.
    ledger.succeeds("stranger", del("z/1"));
    assert_eq!(ledger.approve("bob", &open), "done: in effect as version 1");
}

#[test]
fn a_rehearsal_takes_no_room_from_the_real_changes() {
    let mut ledger = Ledger::of(5, Records::with_limits(1 << 30, 1 << 30, 4));
    let spaces = ["a/", "b/", "c/"].map(|prefix| terms(prefix, "alice", &["bob"]));
    ledger.adopt(&["alice", "bob"], &spaces);

    let mut more = spaces.to_vec();
    more.push(terms("d/", "alice", &["bob"]));
    let result = ledger.result("alice", &ledger.proposal(&more));
    assert!(
        result.starts_with("full: at d/: alice has used"),
        "{result}"
    );
}

#[test]
fn a_plan_is_outdated_by_a_change_of_its_spaces_the_rulebook_or_its_needed_approvals() {
    let before = ruled(terms("a/", "alice", &["alice", "bob"]), &["new > 0"]);
    let after = terms("a/", "alice", &["alice", "bob"]);
    let events: [fn(&mut Ledger); 4] = [
        |ledger| _ = ledger.does("alice", change("a/", json!({"add_writers": ["dave"]}))),
        |ledger| ledger.adopt(&["bob", "alice"], &[]),
        // The empty space could be corrected without a vote, but now it cannot.
        |ledger| _ = ledger.does("bob", put("a/1", "5")),
        |ledger| _ = ledger.members.remove("alice"),
    ];

    for event in events {
        let mut ledger = four();
        ledger.adopt(&["alice", "bob"], std::slice::from_ref(&before));
        let open = ledger.propose_spaces("alice", std::slice::from_ref(&after));
        ledger.approve("alice", &open);

        event(&mut ledger);
        assert_eq!(ledger.approve("bob", &open), OUTDATED);
    }

    let mut ledger = four();
    let planned = ledger.proposal(&[after]);
    ledger.succeeds("alice", space("a/", &["dave"]));
    assert_eq!(ledger.result("alice", &planned), OUTDATED);
}

#[test]
fn approvals_end_with_a_rejection_a_replaced_key_a_new_proposal_and_the_deadline() {
    let mut ledger = four();
    let spaces = [terms("a/", "alice", &["bob", "carol"])];
    let first = ledger.propose_spaces("alice", &spaces);
    ledger.approve("bob", &first);
    assert_eq!(ledger.approve("alice", &first), "done: waiting for carol");

    ledger.answer("bob", RulebookAnswer::rejection(&first));
    assert_eq!(ledger.approve("carol", &first), "done: waiting for bob");
    ledger.revoked("carol");
    assert_eq!(ledger.approve("bob", &first), "done: waiting for carol");

    let second = ledger.propose_spaces("alice", &spaces);
    assert!(ledger.approve("carol", &first).starts_with("agreement: "));
    assert_eq!(
        ledger.approve("carol", &second),
        "done: waiting for alice,bob"
    );

    ledger.time_us += 14 * DAY;
    ledger.block(&[]);
    let late = ledger.approve("bob", &second);
    assert_eq!(late, "agreement: the proposal has expired");

    let used = ledger.used(Resource::StoredBytes, "alice");
    assert_eq!(
        ledger.answer("alice", RulebookAnswer::rejection(&second)),
        "done: "
    );
    assert!(ledger.used(Resource::StoredBytes, "alice") < used);
}

#[test]
fn a_confidential_space_gets_exactly_the_declared_readers() {
    let mut ledger = four();
    let both = ["alice", "bob"];
    let open = ledger.propose_spaces("alice", &[ruled(deals(&both), &["true"])]);

    let without = ledger.approve("alice", &open);
    assert!(
        without.starts_with("confidential: an approval must have"),
        "{without}"
    );
    let with_spy = ledger.approve_with(&open, new_secrets(&["alice", "bob", "dave"]));
    assert!(
        with_spy.ends_with("not for the declared readers"),
        "{with_spy}"
    );
    assert_eq!(
        ledger.approve_with(&open, new_secrets(&both)),
        "done: waiting for bob"
    );
    assert_eq!(ledger.approve("bob", &open), "done: in effect as version 1");

    let declared = ruled(deals(&["alice", "carol"]), &["true"]);
    let open = ledger.propose_spaces("carol", std::slice::from_ref(&declared));
    let mut change = ReaderChange::new(0);
    change.remove.insert(key_of("bob"));
    change.add.insert(key_of("carol"), who("carol"));
    change.check = Some([5; 32]);
    change.grants = grants(&["alice"], 2);
    change.signature = Some(Signature([6; 64]));

    // A quorum cannot change the readers without the owner.
    let first = ledger.approve("carol", &open);
    assert_eq!(first, "done: waiting for alice,bob");
    for member in ["bob", "dave"] {
        assert_eq!(ledger.approve(member, &open), "done: waiting for alice");
    }
    let approved = ledger.approve_with(&open, ReaderSecrets::Change(change));
    assert_eq!(approved, "done: in effect as version 2");
    assert_eq!(ledger.stored_terms(&declared.prefix), Some(declared));
}

#[test]
fn writes_after_a_new_rulebook_wait_for_the_next_block() {
    let mut ledger = four();
    let spaces = [terms("a/", "alice", &["alice", "bob"])];
    ledger.adopt(&["alice", "bob"], &spaces);
    let open = ledger.propose_spaces("alice", &spaces);
    ledger.approve("alice", &open);

    let approval = Operation::AnswerRulebook(Box::new(RulebookAnswer::approval(&open)));
    let results = ledger.block(&[
        ("alice/shop", bytes(&put("a/1", "before"))),
        ("bob", approval.to_bytes().expect("within bounds")),
        ("alice", bytes(&put("outside", "after"))),
        ("bob/shop", bytes(&put("a/2", "after"))),
    ]);
    let waits = Vec::from_iter(results.iter().map(Outcome::is_postponed));
    assert_eq!(waits, [false, false, false, true]);
    assert_eq!(results[1].bytes, "in effect as version 2");
}

#[test]
fn every_version_outlasts_the_years_and_the_removal_of_its_proposer() {
    let mut ledger = four();
    for _ in 0..12 {
        ledger.adopt(&["dave", "alice"], &[]);
    }

    let removal = Operation::RemoveAccount("dave".into());
    assert_eq!(ledger.result("vote", &removal), "done: ");
    ledger.time_us += 3653 * DAY;
    for _ in 0..3 {
        ledger.block(&[]);
    }

    assert_eq!(ledger.records.removals.len(), 0);
    assert_eq!(ledger.history(RULEBOOK).len(), 12);
    assert_eq!(ledger.history(RULEBOOK_PARTIES).len(), 12);
    assert_eq!(ledger.newest(&format!("{RULEBOOK_PROPOSALS}dave")), None);
}

#[test]
fn a_vote_cannot_make_clients_publish_what_the_rulebook_protects() {
    let mut ledger = four();
    let mark = Who::Member(PRIVATE_FIELDS_MARK.into());
    let mut marked = terms("packs/", "alice", &["alice"]);
    marked.settings.writers.insert(mark.clone());
    let mut erasable = terms("people/", "alice", &["alice"]);
    erasable.settings.is_forgettable = true;
    let spaces = [marked, erasable, terms("notes/", "alice", &["alice"])];
    ledger.adopt(&["bob", "alice"], &spaces);

    let unmarking = SpaceChange {
        remove_writers: [mark].into(),
        ..SpaceChange::default()
    };
    for (signer, operation) in [
        ("vote", Operation::ChangeSpace("packs/".into(), unmarking)),
        ("vote", Operation::RemoveSpace("packs/".into())),
        ("vote", Operation::ClearSpace("packs/".into())),
        ("vote", Operation::RemoveSpace("people/".into())),
        ("alice", Operation::RemoveSpace("people/".into())),
    ] {
        let result = ledger.result(signer, &operation);
        assert!(result.contains("the rulebook declares it"), "{result}");
    }

    let removal = Operation::RemoveAccount("alice".into());
    assert_eq!(ledger.result("vote", &removal), "done: ");
    for _ in 0..3 {
        ledger.block(&[]);
    }
    assert_eq!(ledger.records.removals.len(), 0);
    assert_eq!(ledger.records.spaces.len(), 2);
    for space in &spaces[..2] {
        assert_eq!(ledger.stored_terms(&space.prefix).as_ref(), Some(space));
    }

    ledger.adopt(&["bob", "alice"], &[]);
    let removal = Operation::RemoveSpace("packs/".into());
    assert_eq!(ledger.result("vote", &removal), "done: ");
}

#[test]
fn a_protected_space_keeps_its_closed_books_and_their_erasures_when_its_owner_is_removed() {
    let mut ledger = Ledger::of(5, Records::new());
    let mut erasable = terms("people/", "alice", &["alice"]);
    erasable.settings.is_forgettable = true;
    ledger.adopt(&["bob", "alice"], &[erasable]);

    let value = format!("forgettable:{}", "a".repeat(64));
    for key in ["people/old/1", "people/old/2", "people/new"] {
        ledger.succeeds("alice", put(key, &value));
    }
    ledger.close_and_confirm("people/old/");
    let forget = |key: &'static str| Operation::Forget(key.into());
    assert_eq!(ledger.result("alice", &forget("people/old/1")), "done: ");

    let removal = Operation::RemoveAccount("alice".into());
    assert_eq!(ledger.result("vote", &removal), "done: ");
    for _ in 0..3 {
        ledger.block(&[]);
    }
    assert_eq!(ledger.records.removals.len(), 0);
    assert_eq!(ledger.newest("people/new"), None);
    assert_eq!(ledger.records.spaces.len(), 1);

    assert_eq!(ledger.result("vote", &forget("people/old/2")), "done: ");
    let erasures = ledger.ask(Query::Erasures(Range::of("people/"))).erasures;
    assert_eq!(erasures.len(), 2);
}

#[test]
fn only_a_rulebook_can_set_more_than_4096_bytes_of_rules() {
    let mut ledger = four();
    let expressions = Vec::from_iter((0..128).map(|number| format!("new != {number}{:40}+ 0", "")));
    let expressions = Vec::from_iter(expressions.iter().map(String::as_str));
    let large = ruled(terms("a/", "alice", &["bob"]), &expressions);

    let operation = Operation::SetRules {
        prefix: large.prefix.clone(),
        replaces: 0,
        rule_set: large.rule_set.clone(),
    };
    assert!(matches!(operation.to_bytes(), Err(FormError::Read(_))));

    ledger.adopt(&["alice", "bob"], &[large]);
    assert_eq!(ledger.says("bob", put("a/1", "127")), "rule");
    ledger.succeeds("bob", put("a/1", "128"));
}

#[test]
fn a_space_changes_how_it_stores_values_only_while_it_is_unused() {
    let mut ledger = four();
    let plain = ruled(terms("a/", "alice", &["bob"]), &["key != ''"]);
    let mut forgettable = plain.clone();
    forgettable.settings.is_forgettable = true;

    ledger.adopt(&["alice", "bob"], std::slice::from_ref(&forgettable));
    ledger.adopt(&["alice", "bob"], &[plain]);
    ledger.succeeds("bob", put("a/1", "x"));

    let result = ledger.result("alice", &ledger.proposal(&[forgettable]));
    let why = "a space that has had entries cannot change how it stores them";
    assert_eq!(result, format!("bad_rules: at a/: {why}"));
}

#[test]
fn the_history_of_an_unused_space_is_limited_only_without_its_rule_about_erasure() {
    let mut ledger = four();
    let mut retained = ruled(terms("a/", "alice", &["bob"]), &["onForget(false)"]);
    retained.settings.is_forgettable = true;
    ledger.adopt(&["alice", "bob"], std::slice::from_ref(&retained));

    let limit = change("a/", json!({"keep_versions": 1}));
    assert_eq!(ledger.says("alice", limit), "bad_rules");

    let mut limited = retained;
    limited.settings.keep.versions = 1;
    let result = ledger.result("alice", &ledger.proposal(std::slice::from_ref(&limited)));
    let why = "a rule about erasure needs a forgettable space that keeps all versions";
    assert_eq!(result, format!("bad_rules: at a/: {why}"));

    ledger.adopt(&["alice", "bob"], &[ruled(limited, &[])]);
}

#[test]
fn an_owner_corrects_a_space_alone_until_its_first_entry_even_if_that_has_expired() {
    let rules = json!([{"message": "never", "expression": "key == 'a/1'"}]);
    let settings = json!({"rules": rules, "keep_seconds": 10});
    let corrections = [
        json!({"set_rules": {"prefix": "a/", "replaces": 1, "rules": []}}),
        change("a/", json!({"keep_seconds": 5})),
        json!({"remove_space": {"prefix": "a/"}}),
    ];

    // The columns are the formats of the creation and of the correction, and whether it was used.
    for (created, corrected, is_used, expected) in [
        (5, 5, false, "done"),
        (4, 5, false, "done"),
        (4, 4, false, "needs_vote"),
        (5, 5, true, "needs_vote"),
        (4, 5, true, "needs_vote"),
    ] {
        for correction in &corrections {
            let mut ledger = Ledger::of(created, Records::new());
            let creation = create("a/", &["alice"], settings.clone());
            ledger.succeeds("alice", creation);

            if is_used {
                ledger.succeeds("alice", put("a/1", "x"));
                ledger.succeeds("alice", del("a/1"));
                for _ in 0..3 {
                    ledger.time_us += DAY;
                    ledger.block(&[]);
                }
                assert_eq!(ledger.newest("a/1"), None);
            }

            ledger.format = corrected;
            let result = ledger.says("alice", correction.clone());
            assert_eq!(result, expected, "{created} {corrected} {correction}");
        }
    }
}

#[test]
fn keys_that_were_removed_before_a_space_existed_do_not_count_as_its_entries() {
    let mut ledger = four();
    ledger.succeeds("bob", put("a/1", "x"));
    ledger.succeeds("bob", del("a/1"));

    let once = create("a/", &["alice"], json!({"mode": "once"}));
    ledger.succeeds("alice", once);
    let loosen = change("a/", json!({"mode": "change"}));
    ledger.succeeds("alice", loosen);
}
