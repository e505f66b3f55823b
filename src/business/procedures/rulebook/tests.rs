//! Tests the decisions of an approval, the sentences of plans, and approvals that are interrupted.

use consortium_crypto::Digest;
use consortium_records::{
    MissingApprovals, NeededApprovals, Operation, RulebookAnswer, RulebookProposal, SpaceTransition,
};

use super::approval::{State, Step, next_step};
use super::*;
use crate::ledger::Ledger;
use crate::procedure::{History, Next};
use crate::testing::spaces::{Company, assert_works, who};
use crate::testing::{
    APPLICATION, TestLedger, assert_decides, client_of, execute, interrupted, key,
};

#[test]
fn an_approval_proposes_announces_approves_and_grants_in_that_order() {
    let id = Digest([1; 32]);
    let missing = MissingApprovals::default;
    let new = State {
        may_propose: true,
        lacks_reading_key: true,
        ..State::default()
    };
    let unannounced = State {
        proposal: Some((id, missing())),
        ..new.clone()
    };
    let open = State {
        lacks_reading_key: false,
        ..unannounced.clone()
    };
    let deferred = State {
        unannounced: [who("bob")].into(),
        ..open.clone()
    };
    let adopted = State {
        in_effect: Some(2),
        ..State::default()
    };
    let ungranted = State {
        ungranted: vec![("a/".into(), vec![who("bob")])],
        ..adopted.clone()
    };

    let counting = State {
        has_incomplete_totals: true,
        ..adopted.clone()
    };

    let step = |step| Ok(Next::Step(step));
    let done = |outcome| Ok(Next::Done(outcome));
    let readers = deferred.unannounced.clone();
    let missing = missing();
    for (state, taken, expected) in [
        (&new, None, step(Step::Propose)),
        (&new, Some(Step::Propose), Err(Error::Outdated)),
        (&State::default(), None, Err(Error::Outdated)),
        (&unannounced, None, step(Step::AnnounceReadingKey)),
        (&deferred, None, done(Outcome::Deferred { id, readers })),
        (&open, None, step(Step::Approve)),
        (
            &open,
            Some(Step::Approve),
            done(Outcome::Waiting { id, missing }),
        ),
        (
            &ungranted,
            None,
            step(Step::Grant("a/".into(), vec![who("bob")])),
        ),
        (&counting, None, step(Step::CompleteTotals)),
        (&adopted, None, done(Outcome::InEffect { number: 2 })),
    ] {
        let history = History::of(Vec::from_iter(taken), Vec::new());
        assert_decides(next_step(state, &history), expected);
    }
}

/// Returns what a plan says if the used space `a` changes from the settings `old` to `new`.
fn sentences(old: &str, new: &str) -> Vec<String> {
    let parse = |settings| Rulebook::parse(&format!("[spaces.a]\n{settings}")).expect(settings);
    let rulebooks = [old, new].map(parse);
    let [old, new] = rulebooks.each_ref().map(|rulebook| &rulebook.spaces()[0]);

    let transition = SpaceTransition::new(new.terms(), Some(old.terms()));
    let section = sentences::of_space(new, Some(old), &transition);
    let sentences = section.sentences.into_iter();
    sentences.map(|sentence| sentence.text).collect()
}

#[test]
fn a_plan_says_which_values_it_has_not_tried() {
    let parse = |settings: &str| {
        let others = "[spaces.b]\nowner = 'x'\n[spaces.c]\nowner = 'x'";
        Rulebook::parse(&format!("[spaces.a]\nowner = 'x'\n{settings}\n{others}")).expect(settings)
    };
    let to_b = "fields.n.refers_to = 'b'";
    for (old, new, part) in [
        (to_b, to_b, None),
        ("fields.m = 'text'", to_b, None),
        ("", to_b, Some("values of n")),
        ("fields.n = 'text'", to_b, Some("values of n")),
        ("fields.n.refers_to = 'c'", to_b, Some("values of n")),
        (
            "readers = []\nfields.n = 'text'",
            "readers = []\nfields.n = 'date'",
            Some("were not tried"),
        ),
    ] {
        let previous = parse(old);
        let rulebook = parse(new);
        let space = &rulebook.spaces()[0];
        let current = previous.spaces()[0].terms();
        let transition = SpaceTransition::new(space.terms(), Some(current));

        let found = sentences::of_untried_values(space, &rulebook, Some(&previous), &transition);
        assert_eq!(found.is_some(), part.is_some(), "{old} -> {new}");
        if let (Some(found), Some(part)) = (found, part) {
            assert!(found.text.contains(part), "{found:?}");
        }
    }
}

#[test]
fn a_plan_states_every_difference() {
    let stricter = "Taking back a stricter term needs a ballot, unless joint owners have set it.";
    let fields = "owner = 'x'\nfields = { n = { type = 'text', fixed = true } }";
    let cases: [(&str, &str, &[&str]); 12] = [
        ("owner = 'x'", "owner = 'x' # a comment", &[]),
        (
            "owner = 'x'",
            "owner = ['y', 'z']\nwriters = ['y']",
            &[
                "It passes from x to y and z jointly.",
                "y may now write.",
                "x may no longer write.",
            ],
        ),
        (
            "owner = 'x'\nwriters = ['y', 'y/shop']",
            "owner = 'x'\nwriters = ['y']",
            &["Its writers become y, instead of y and y/shop."],
        ),
        (
            "owner = 'x'\nwriters = ['y', 'z']",
            "owner = 'x'\nwriters = ['y/shop']",
            &[
                "z may no longer write.",
                "Its writers become y/shop, instead of y and z.",
            ],
        ),
        (
            "owner = 'x'",
            "owner = 'x'\nwriters = ['everybody']",
            &[
                "everybody may now write.",
                "Its writers become everybody, instead of x.",
            ],
        ),
        (
            "owner = 'x'\nreaders = ['y']",
            "owner = 'x'\nreaders = ['z']",
            &[
                "z can read all past and future values, and the past cannot be taken away again.",
                "y can no longer read new values, but can still read the earlier ones.",
            ],
        ),
        (
            "owner = 'x'",
            "owner = 'x'\nmode = 'once'\nkeep_for = '90 days'",
            &[
                "Its records are written once, and can never be changed or deleted.",
                "It keeps a replaced version for 90 days.",
                "The members drop the older versions of its records for good.",
                stricter,
            ],
        ),
        (
            "owner = 'x'\nfields = { n = 'text', m = 'date' }",
            "owner = 'x'\nfields = { n = 'integer', k = { type = 'boolean', optional = true } }",
            &[
                "The field n becomes a whole number. It was text.",
                "The new field k is true or false, which is optional.",
                "The field m is removed.",
                stricter,
            ],
        ),
        (
            "owner = 'x'\nrules = { a = 'true', b = 'true' }",
            "owner = 'x'\nrules = { a = 'key != \"\"' }",
            &[
                "It changes the rule \"a\", which the ledger enforces:",
                "It loses the rule \"b\":",
                stricter,
            ],
        ),
        (
            "owner = 'x'\nrules = { a = 'true', b = 'true' }",
            "owner = 'x'\nrules = { b = 'true', a = 'true' }",
            &["Its rules are checked in another order."],
        ),
        (
            fields,
            &format!("{fields}\ndeletable = true"),
            &["It loses the rule \"a record cannot be deleted\":"],
        ),
        // A field that is named like a word of that rule must not hide its loss.
        (
            "owner = 'x'\nfields = { record = { type = 'text', fixed = true } }",
            "owner = 'x'\nfields = { record = 'text' }",
            &[
                "The field record becomes text. It was text, which never changes.",
                "It loses the rule \"a record cannot be deleted\":",
            ],
        ),
    ];

    for (old, new, expected) in cases {
        assert_eq!(sentences(old, new), expected, "{new}");
    }
}

#[test]
fn a_plan_describes_only_the_formulas_and_totals_that_change() {
    let text = "edition = 2
        [spaces.accounts]
        owner = 'x'
        fields = { limit = { type = 'integer', default = 5 } }
        totals = { spent = { sum = 'payments.gross' } }
        rules = { covered = 'spent <= limit' }
        [spaces.payments]
        owner = 'x'
        fields.account.refers_to = 'accounts'
        fields.net = 'integer'
        fields.gross = { type = 'integer', computed = 'net * 2' }";
    let plan = |from, to| {
        let old = Rulebook::parse(text).unwrap();
        let new = Rulebook::parse(&text.replace(from, to)).unwrap();
        let mut all = derived::time_zone(&new, Some(&old)).sentences;
        for (old, new) in old.spaces().iter().zip(new.spaces()) {
            let transition = SpaceTransition::new(new.terms(), Some(old.terms()));
            all.extend(sentences::of_space(new, Some(old), &transition).sentences);
        }
        all.retain(|sentence| sentence.topic == Topic::Change);
        let line = |sentence: Sentence| sentence.text + &sentence.expression.unwrap_or_default();
        Vec::from_iter(all.into_iter().map(line))
    };

    let cases: [(&str, &str, &[&str]); 5] = [
        (
            "default = 5",
            "default = 6",
            &[
                "The field limit becomes a whole number, by default 6. It was a \
                 whole number, by default 5.",
            ],
        ),
        (
            "net * 2",
            "net * 3",
            &[
                "The field gross becomes a whole number, computed as `net * 3`. It was a \
                 whole number, computed as `net * 2`.",
            ],
        ),
        (
            "<= limit",
            "< limit",
            &[
                "It changes the rule \"covered\", which the ledger enforces:spent < limit",
                "Its writes must meet a changed form of the rule \"covered\", which the ledger \
                 enforces.",
            ],
        ),
        (
            "totals = {",
            "totals = { n.count = 'payments',",
            &[
                "The total n is the number of payments whose account is the record. The \
                 members keep it.",
            ],
        ),
        (
            "edition = 2",
            "edition = 2\ntime_zone = 'Europe/London'",
            &["The dates that it works out are those of Europe/London, instead of UTC."],
        ),
    ];
    for (from, to, expected) in cases {
        assert_eq!(plan(from, to), expected, "{to}");
    }
}

#[test]
fn a_plan_states_a_new_order_of_fields() {
    let with = |fields: &str| format!("owner = 'x'\nfields = {{ {fields} }}");
    let old = with("m = 'text', n = 'text'");
    let found = sentences(&old, &with("n = 'text', m = 'text'"));
    assert!(found[0].contains("fields becomes n and m."), "{found:?}");
}

#[test]
fn a_plan_says_whose_approval_a_quorum_can_replace() {
    let names = |all: &str| all.split_whitespace().map(str::to_owned).collect();
    let bypass = " It can also take effect without d, if 3 of the 4 members approve.";
    for (required, affected, voters, approvers, remark) in [
        ("a b", "", "a b c d", "a and b", ""),
        ("a b", "d", "a b c d", "a, b and d", bypass),
        ("a b", "c d", "a b c d", "a, b and 1 other member", ""),
        ("a b c", "d", "a b c d", "a, b and c", ""),
        ("a b", "d", "a b d", "a, b and d", ""),
        ("a p", "", "a b c d", "a, p and 1 other member", ""),
        ("a b p", "d", "a b c d", "a, b, d and p", bypass),
    ] {
        let mut needed = NeededApprovals::default();
        needed.required = names(required);
        needed.affected = names(affected);
        let expected = format!("It needs the approval of {approvers}.{remark}");
        assert_eq!(needed_in_words(&needed, &names(voters)), expected);
    }
}

async fn quick_plan(ledger: &Ledger, text: &str) -> Result<Plan, Error> {
    let records = Records::open(ledger).await.unwrap();
    Plan::of_text(&records, text, None, Depth::Quick).await
}

async fn adopt_with_interruptions(company: &Company, text: &str) -> Vec<Step> {
    let records = Records::open(&company.ledger).await.unwrap();
    let plan = Plan::of_text(&records, text, None, Depth::All)
        .await
        .unwrap();
    let fresh = async |_: &[Step]| {
        Approval::new(
            &records,
            &company.home,
            company.identity.clone(),
            &plan,
            None,
        )
        .unwrap()
    };

    let transcript = interrupted(fresh, |_| true).await;
    assert!(matches!(transcript.result, Ok(Outcome::InEffect { .. })));
    assert_eq!(transcript.repeated, []);
    transcript.steps
}

#[tokio::test]
async fn interrupted_approvals_create_a_confidential_space_and_give_a_new_reader_its_past() {
    let company = Company::start().await;
    let member = company.member().await.name;
    let rulebook = |readers: &str| {
        format!("edition = 2\n[spaces.deals]\nowner = '{member}'\nreaders = [{readers}]\n")
    };
    let prefix = format!("_private/{member}/deals/");

    let steps = adopt_with_interruptions(&company, &rulebook(&format!("'{member}'"))).await;
    assert_eq!(
        steps,
        [Step::Propose, Step::AnnounceReadingKey, Step::Approve]
    );
    let keyring = company.keyring(&company.identity).await;
    let key_of_deal = format!("{prefix}1");
    keyring
        .put(key_of_deal.as_bytes(), b"secret")
        .await
        .unwrap();

    company.name("shop", &key(1)).await;
    let shop = company.client("shop");
    let steps = adopt_with_interruptions(&company, &rulebook(&format!("'{shop}'"))).await;
    let grant = Step::Grant(prefix.clone().into(), vec![shop]);
    assert_eq!(steps, [Step::Propose, Step::Approve, grant]);
    assert_works(&company.keyring(&key(1)).await, prefix.as_bytes()).await;
}

#[tokio::test]
async fn a_rule_cannot_name_a_signer_whose_name_any_member_could_take() {
    let company = Company::start().await;
    let member = company.member().await.name;
    for (signer, is_refused) in [("port", true), ("port/desk", true), (&*member, false)] {
        let text = format!(
            "edition = 2\n[spaces.a]\nowner = '{member}'\nrules.signs = 'signed(\"{signer}\")'\n"
        );
        let plan = quick_plan(&company.ledger, &text).await;
        assert_eq!(plan.unwrap().obstacle().is_some(), is_refused, "{signer}");
    }
}

#[tokio::test]
async fn a_proposal_whose_spaces_differ_from_its_text_is_refused_and_not_joined() {
    let company = Company::start().await;
    let member = company.member().await.name;
    let honest = format!(
        "edition = 2\n[spaces.a]\nowner = '{member}'\nrules = {{ never = 'key == \"\"' }}\n"
    );
    let without_rule = Rulebook::parse(&format!("[spaces.a]\nowner = '{member}'\n")).unwrap();

    let spaces = vec![without_rule.spaces()[0].terms()];
    let basis = RulebookProposal::basis_of(0, []);
    let mut forged = RulebookProposal::new(basis, honest.clone(), spaces);
    forged.declarations = Rulebook::parse(&honest).unwrap().declarations();
    let forged = Operation::ProposeRulebook(Box::new(forged));
    execute(&company.members, 0, forged).await;

    let records = Records::open(&company.ledger).await.unwrap();
    let proposed = records.proposals().await.unwrap().pop().unwrap();
    let plan = Plan::of_proposal(&records, &proposed, Depth::Quick).await;
    assert!(matches!(plan, Err(Error::Mismatch)), "{plan:?}");

    let steps = adopt_with_interruptions(&company, &honest).await;
    assert_eq!(steps, [Step::Propose, Step::Approve]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_export_takes_a_ledger_with_a_rulebook_of_edition_1_to_edition_2() {
    let members = TestLedger::of_format(APPLICATION, 1, 5).await;
    let old = "[spaces.bills]\nowner = 'member-0'\n\
               fields.total = { type = 'integer', readers = ['member-0'] }\n\
               [spaces.notes]\nowner = 'member-0'\n";
    let spaces = documents::all_terms(&Rulebook::parse(old).unwrap());
    let proposal = RulebookProposal::new(RulebookProposal::basis_of(0, []), old.into(), spaces);
    let propose = Operation::ProposeRulebook(Box::new(proposal));
    members
        .execute_unchecked(0, propose.to_bytes().unwrap())
        .await;

    let ledger = members.connect();
    let open = async || Records::open(&ledger).await.unwrap();
    let proposed = open().await.proposals().await.unwrap().remove(0);
    let answer = Operation::AnswerRulebook(Box::new(RulebookAnswer::approval(&proposed.open)));
    members
        .execute_unchecked(0, answer.to_bytes().unwrap())
        .await;

    let exported = export(&open().await, &[]).await.unwrap();
    assert_eq!(exported.text, format!("edition = 2\n\n{old}"));
    assert!(matches!(&exported.obstacles[..], [only] if only.contains("notes has no fields")));

    let text = format!("{}fields.text = 'text'\n", exported.text);
    let plan = async |text: &str| quick_plan(&ledger, text).await;
    assert!(matches!(plan(&text).await, Err(Error::NeedsUpgrade(_))));

    members.upgrade().await;
    for refused in [old, &exported.text] {
        assert!(matches!(plan(refused).await, Err(Error::Impossible { .. })));
    }
    let company = Company::of(members).await;
    adopt_with_interruptions(&company, &text).await;
}

#[test]
fn a_total_cannot_use_a_field_that_the_existing_records_lack() {
    let rulebook = |total: &str, field: &str| {
        let text = format!(
            "edition = 2
            spaces.accounts = {{ owner = 'x', totals.{total} }}
            spaces.payments = {{ owner = 'x', fields = {{ to.refers_to = 'accounts', {field} }} }}"
        );
        Rulebook::parse(&text).unwrap()
    };
    let previous = rulebook("paid.sum = 'payments.a'", "a = 'integer'");

    let optional = "b = { type = 'integer', optional = true }";
    for (total, field, is_refused) in [
        ("paid.sum = 'payments.b'", "b = 'integer'", true),
        ("paid.sum = 'payments.b'", optional, true),
        ("fees.sum = 'payments.b'", "b = 'integer'", true),
        ("fees.sum = 'payments.b'", optional, false),
        (
            "fees.sum = 'payments.a'",
            "a = 'integer', b = 'integer'",
            false,
        ),
    ] {
        let new = rulebook(total, field);
        let declared = &new.spaces()[0].totals[0];
        let [source, before] = [&new, &previous].map(|rulebook| &rulebook.spaces()[1]);
        let reason = recount::changed_input(declared, source, before, declared.name == "paid");
        assert_eq!(reason.is_some(), is_refused, "{total} {field}");
    }
}

#[tokio::test]
async fn a_plan_refuses_a_total_that_would_be_wrong_about_existing_records() {
    let company = Company::start().await;
    let member = company.member().await.name;
    let text = format!(
        "edition = 2
        [spaces.orders]
        owner = '{member}'
        fields.note = 'text'
        totals.owed = {{ sum = 'bills.net', where.status = 'due' }}
        [spaces.bills]
        owner = '{member}'
        fields.order = {{ refers_to = 'orders', fixed = true }}
        fields.net = {{ type = 'decimal', places = 3 }}
        fields.status.one_of = ['due', 'paid']
        # more"
    );
    adopt_with_interruptions(&company, &text).await;
    let entries = client_of(&company.members, 0).await.entries();
    for (key, value) in [
        ("orders/A", r#"{"note":""}"#),
        ("bills/1", r#"{"order":"A","net":9.25,"status":"due"}"#),
    ] {
        entries.write(key, value).await.unwrap();
    }

    let running = "fields.before = { type = 'decimal', computed = 'order.owed' }";
    for (old, new, named) in [
        ("places = 3", "places = 4", None),
        ("places = 3", "places = 2", None),
        ("places = 3", "places = 1", Some("bills/1")),
        ("'due'", "'open'", Some("bills/1")),
        ("'paid'", "'settled'", None),
        ("# more", running, Some("field before")),
    ] {
        let plan = quick_plan(&company.ledger, &text.replace(old, new)).await;
        match (plan.unwrap().obstacle(), named) {
            (Some(obstacle), Some(named)) => assert!(obstacle.contains(named), "{obstacle}"),
            (obstacle, named) => assert_eq!(obstacle, named, "{new}"),
        }
    }
}
