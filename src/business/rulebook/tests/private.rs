//! Declaring private fields, dividing the rules, and what each side of that division enforces.

use std::collections::BTreeSet;
use std::fmt::Write;

use consortium_rules::Example;

use super::*;
use crate::{PrivateWrite, Space, Verdict, View};

const ID: &str = "000102030405060708090a0b0c0d0e0f";
const NEXT_ID: &str = "ffffffffffffffffffffffffffffffff";
const PARTIES: &str = "seller = 'member'\nbuyer = 'member'";
const TOTAL: &str = "total = { type = 'decimal', readers = ['seller', 'buyer'] }";
const UNBOUND: &str = "total must be encrypted for their readers";
const NO_READER: &str = "only a reader of total can change them or their readers";

fn text(fields: &str, rest: &str) -> String {
    let writers = "writers = ['alice', 'bob', 'carol']";
    with_space(&format!(
        "{writers}\n[spaces.s.fields]\n{PARTIES}\n{fields}\n{rest}"
    ))
}

fn space(fields: &str, rest: &str) -> Space {
    parse(&text(fields, rest)).spaces()[0].clone()
}

fn record(buyer: &str, reference: &str) -> String {
    let parts = format!(r#""_private":{{"buyer,seller":"{reference}"}}"#);
    format!(r#"{{"seller":"alice","buyer":"{buyer}",{parts}}}"#)
}

/// Returns the message of the first rule with which the ledger rejects the write of `s/1`.
fn rejection(old: Option<&str>, new: Option<&str>, signer: &str, part: Option<&str>) -> String {
    let mut example = Example::default();
    example.key = "s/1".into();
    example.old = old.map(str::to_owned);
    example.new = new.map(str::to_owned);
    example.signers = vec![signer.into()];

    let key = |rest: &str| format!("_private/{rest}");
    let existing = format!("alice/_fields/lasting/alice,bob/s/1/{ID}");
    if old.is_some() {
        example.state.insert(key(&existing), "{}".into());
    }
    example
        .changes
        .extend(part.map(|part| (key(part), Some("{}".into()))));

    let rules = space(TOTAL, "").rule_set;
    let results = rules.try_example(&example).results;
    let broken = results.iter().position(Result::is_err);
    broken.map_or_else(String::new, |index| rules.rules()[index].message().into())
}

#[test]
fn a_reference_must_be_for_the_parties_and_come_with_its_part() {
    let first = record("bob", &format!("alice/alice,bob/{ID}"));
    let part = format!("alice/_fields/lasting/alice,bob/s/1/{ID}");
    assert_eq!(rejection(None, Some(&first), "alice", Some(&part)), "");
    assert_eq!(rejection(None, Some(&first), "alice", None), UNBOUND);

    let of_other_record = part.replace("s/1/", "s/2/");
    assert_eq!(
        rejection(None, Some(&first), "alice", Some(&of_other_record)),
        UNBOUND
    );
    let of_longer_key = record("bob", &format!("alice/alice,bob/x/{ID}"));
    let its_part = part.replace("s/1/", "s/1/x/");
    assert_eq!(
        rejection(None, Some(&of_longer_key), "alice", Some(&its_part)),
        UNBOUND
    );

    for parties in ["alice", "alice,bob,carol", "alice,carol"] {
        let wrong = record("bob", &format!("alice/{parties}/{ID}"));
        let part = part.replace("alice,bob", parties);
        assert_eq!(rejection(None, Some(&wrong), "alice", Some(&part)), UNBOUND);
    }

    let plain = r#"{"seller":"alice","buyer":"bob","total":7}"#;
    assert!(rejection(None, Some(plain), "alice", None).contains("plain text"));
}

#[test]
fn only_a_party_changes_the_private_fields_or_their_readers() {
    let old = record("bob", &format!("alice/alice,bob/{ID}"));
    assert_eq!(rejection(Some(&old), Some(&old), "carol", None), "");
    assert_eq!(rejection(Some(&old), None, "carol", None), NO_READER);
    assert_eq!(rejection(Some(&old), None, "bob/erp", None), "");

    let renamed = record("carol", &format!("alice/alice,bob/{ID}"));
    assert_eq!(
        rejection(Some(&old), Some(&renamed), "alice", None),
        UNBOUND
    );

    let taken = record("carol", &format!("carol/alice,carol/{NEXT_ID}"));
    let part = format!("carol/_fields/lasting/alice,carol/s/1/{NEXT_ID}");
    assert_eq!(
        rejection(Some(&old), Some(&taken), "carol", Some(&part)),
        NO_READER
    );
    assert_eq!(rejection(Some(&old), Some(&taken), "bob", Some(&part)), "");

    let former = old.replace(r#"{"buyer,"#, &format!(r#"{{"x":"bob/bob/{ID}","buyer,"#));
    let must_stay = "former private fields must be kept";
    assert_eq!(rejection(Some(&old), Some(&former), "bob", None), must_stay);
    assert_eq!(
        rejection(Some(&former), Some(&old), "alice", None),
        must_stay
    );
    assert_eq!(rejection(Some(&former), Some(&old), "bob", None), "");

    // The part of an earlier version cannot come back.
    assert_eq!(rejection(Some(&taken), Some(&old), "alice", None), UNBOUND);
}

#[test]
fn a_rule_is_private_exactly_if_it_can_use_a_private_field() {
    let others = "[spaces.orders]\nowner = 'alice'\nfields = { total = 'decimal' }";
    for (expression, is_private) in [
        ("new.total > 0", true),
        (r#"new["total"] > 0"#, true),
        ("old == null || has(old.total)", true),
        ("[new].all(r, r.total > 0)", true),
        (r#"["total"].all(f, new[f] > 0)"#, true),
        (r#"get("s/1") == null || get("s/1").total > 0"#, true),
        ("new.buyer != new.seller", false),
        (r#"get("orders/1").total > 0"#, false),
        (r#"get("s/1") != null || new.buyer != "total""#, false),
    ] {
        let space = space(
            TOTAL,
            &format!("[spaces.s.rules]\nr = '{expression}'\n{others}"),
        );
        let on_ledger = space
            .rule_set
            .rules()
            .iter()
            .any(|rule| rule.message() == "r");
        let at_readers = space.private_rules.iter().any(|rule| rule.message == "r");
        assert_eq!(
            (on_ledger, at_readers),
            (!is_private, is_private),
            "{expression}"
        );
    }
}

#[test]
fn a_reader_skips_only_the_rules_whose_fields_it_cannot_see() {
    let rule = "[spaces.s.rules]\nfalls = 'old == null || new.total <= old.total'";
    let space = space(TOTAL, rule);
    let view = |json: &'static str, hidden: &[&str]| View::Value {
        json: json.into(),
        hidden: BTreeSet::from_iter(hidden.iter().map(|name| name.to_string())),
    };
    let verdict = |old: View, new: View| {
        let write = PrivateWrite {
            old,
            new,
            ..PrivateWrite::default()
        };
        match space.check_private(&write) {
            Verdict::Broken(mismatch) => mismatch.message,
            Verdict::Met | Verdict::Needs(_) => String::new(),
        }
    };

    let nine = || view(r#"{"total":9}"#, &[]);
    assert_eq!(verdict(View::Absent, nine()), "");
    assert_eq!(verdict(view(r#"{"total":8}"#, &[]), nine()), "falls");
    assert_eq!(verdict(view("{}", &["total"]), nine()), "");
    assert_eq!(verdict(View::Unknown, nine()), "");
    assert_eq!(
        verdict(View::Unknown, view(r#"{"total":"9"}"#, &[])),
        "total must be a number"
    );
}

#[test]
fn declarations_that_could_not_work_are_refused() {
    let reads_total = "[spaces.t]\nowner = 'bob'\nrules = { r = 'get(\"s/1\").total > 0' }";
    for (fields, rest, why) in [
        ("a = { type = 'text', readers = ['byer'] }", "", "buyer"),
        (
            "a = { type = 'text', readers = ['a'] }",
            "",
            "public field of the type member",
        ),
        ("a = { type = 'text', readers = [] }", "", "one to four"),
        (
            "a = { type = 'text', erasable = true }",
            "",
            "only a private field",
        ),
        (
            "a = { refers_to = 's', readers = ['buyer'] }",
            "",
            "cannot be a reference",
        ),
        (
            "a = { lines = { b = { type = 'text', readers = ['buyer'] } } }",
            "",
            "to the list",
        ),
        (TOTAL, reads_total, "cannot enforce it"),
        (
            TOTAL,
            "[spaces.s.rules]\nr = 'changes.all(c, c.new.total > 0)'",
            "cannot use changes",
        ),
    ] {
        let error = Rulebook::parse(&text(fields, rest))
            .expect_err(why)
            .to_string();
        assert!(error.contains(why), "{error}");
    }

    let private = "fields = { a = { type = 'text', readers = ['alice'] } }";
    for (setting, why) in [
        ("key = '{a}'", "every member sees the key"),
        ("forgettable = true", "cannot have private fields"),
        ("keep_versions = 3", "must keep all versions"),
    ] {
        let text = with_space(&format!("{setting}\n{private}"));
        let error = Rulebook::parse(&text).expect_err(why).to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn fifty_companies_and_eighteen_spaces_fit_into_one_rulebook() {
    let names = Vec::from_iter((0..50).map(|number| format!("'wholesaler-{number}'")));
    let mut text = format!("members = [{}]\n", names.join(", "));
    for number in 0..18 {
        let space = format!(
            "[spaces.invoices_{number}]\nowner = 'wholesaler-0'\nwriters = ['everybody']\n\
             [spaces.invoices_{number}.fields]\n\
             seller = {{ type = 'member', fixed = true }}\n\
             buyer = {{ type = 'member', fixed = true }}\n\
             status = {{ one_of = ['due', 'paid'] }}\n{TOTAL}\n\
             scan = {{ type = 'document', readers = ['seller', 'buyer'] }}\n\
             [spaces.invoices_{number}.rules]\n\
             'a party signs' = 'signed(new.seller) || signed(new.buyer)'"
        );
        writeln!(text, "{space}").expect("writing to a String must not fail");
    }

    let rulebook = parse(&text);
    assert_eq!(rulebook.spaces().len(), 18);
    assert_eq!(super::checked(&text).problems, []);
}

#[test]
fn the_rules_of_a_group_are_frozen() {
    let rules = space(TOTAL, "").rule_set;
    let unchanged = "(new._private == old._private \
        || new._private[\"buyer,seller\"] == old._private[\"buyer,seller\"]) \
        && [new.seller, new.buyer] == [old.seller, old.buyer]";
    let kept = r#"g in ["buyer,seller"] || new._private[g] == old._private[g]"#;
    let expected = [
        r#"new == null || new.all(f, f in ["seller", "buyer", "_private"])"#.to_owned(),
        r#"new == null || [new.seller, new.buyer].all(m, m in ["alice", "bob", "carol"])"#.into(),
        format!(
            "new == null || {unchanged} || [new._private[\"buyer,seller\"].split(\"/\")].all(p, \
             size(p) == 3 && [[new.seller, new.buyer]].all(a, a.all(c, c in p[1].split(\",\")) \
             && p[1].split(\",\").all(c, c in a)) && [\"_private/\" + p[0] + \"/_fields/lasting/\" \
             + p[1] + \"/\" + key + \"/\" + p[2]].all(k, get(k) == null && after(k) != null))"
        ),
        format!(
            "old == null || {unchanged} || ([old.seller, old.buyer]).exists(c, signed(c)) \
             || !has(old._private) && !has(new._private) || !has(old.seller) || !has(old.buyer)"
        ),
        format!(
            "(new == null || !has(new._private) || new._private.all(g, {kept})) \
             && (old == null || !has(old._private) || old._private.all(g, {kept} \
             || old._private[g].split(\"/\")[1].split(\",\").exists(c, signed(c))))"
        ),
    ];
    assert_eq!(
        Vec::from_iter(rules.rules().iter().map(|rule| rule.expression())),
        expected
    );
}

#[test]
fn a_rule_whose_fields_have_no_common_reader_is_refused() {
    for (readers, is_refused) in [("['bob']", true), ("['bob', 'holder']", false)] {
        let text = format!(
            "[spaces.packs]
            owner = 'alice'
            writers = ['alice', 'bob']
            fields.holder = 'member'
            fields.price = {{ type = 'integer', readers = ['holder'] }}
            fields.cap = {{ type = 'integer', readers = {readers} }}
            rules.capped = 'new.price <= new.cap'"
        );
        let report = super::checked(&text);

        let mut messages = report.problems.iter().map(|found| &found.message);
        let is_found = messages.any(|message| message.contains("no reader in common"));
        assert_eq!(is_found, is_refused, "{report:?}");
    }
}

#[test]
fn a_rule_that_readers_cannot_always_check_is_refused() {
    for (rule, problem) in [
        ("new.price <= ORDER.cap", None),
        ("old == null || new.price <= old.price", None),
        ("new == null || new.price > 0", None),
        ("new.price > 0 || has(new.contact)", Some("erasable field")),
        ("new.price > 0 || has(ORDER.clerk)", Some("erasable field")),
        ("new.price <= ORDER.budget", Some("no reader in common")),
        ("new != null || old.price == 0", Some("deletions")),
        ("new.price > 0 && new.price <= ORDER.cap", None),
        ("ORDER.cap > 9 || new.price < ORDER.cap", None),
        ("new.price < 9 || ORDER.cap > 9", Some("only for some")),
        (
            "(new.price < 9 ? 0 : ORDER.cap) < 99",
            Some("only for some"),
        ),
        ("(new.price < 9 ? ORDER.cap : ORDER.cap + 1) < 99", None),
        (
            "new.order == \"A\" && ORDER.cap > 9 || new.price < 9 || ORDER.cap > 5",
            Some("only for some"),
        ),
        ("new.price < 9 || new.count < 9", Some("the total items")),
        (
            "new.price <= get(\"rates/\" + new.order).most",
            Some("drops earlier versions"),
        ),
    ] {
        let rule = rule.replace("ORDER", "get(\"orders/\" + new.order)");
        let report = super::checked(&format!(
            "[spaces.rates]
            owner = 'alice'
            keep_versions = 3
            fields.most = 'integer'
            [spaces.orders]
            owner = 'alice'
            writers = ['alice', 'bob', 'carol']
            fields.cap = {{ type = 'integer', readers = ['alice', 'bob'] }}
            fields.budget = {{ type = 'integer', readers = ['carol'] }}
            totals.items.sum = 'packs.count'
            fields.clerk = {{ type = 'text', readers = ['alice'], erasable = true }}
            [spaces.packs]
            owner = 'alice'
            fields.order.refers_to = 'orders'
            fields.count = 'integer'
            fields.price = {{ type = 'integer', readers = ['alice'] }}
            fields.contact = {{ type = 'text', readers = ['alice'], erasable = true }}
            rules.checked = '{rule}'"
        ));

        let messages = Vec::from_iter(report.problems.iter().map(|found| &found.message));
        match (problem, &messages[..]) {
            (None, []) => {}
            (Some(expected), [message]) if message.contains(expected) => {}
            _ => panic!("{rule}: {messages:?}"),
        }
    }
}

#[test]
fn a_rule_that_builds_a_key_from_a_private_value_is_refused() {
    for (rule, is_refused) in [
        ("new.cents <= TARIFF(new.kind).cents", false),
        ("new.illness != \"\" && TARIFF(new.kind) != null", false),
        ("TARIFF((old == null ? new.kind : old.kind)) != null", false),
        ("TARIFF(TARIFF(new.kind).next) != null", false),
        ("[new.kind].all(name, TARIFF(name) != null)", false),
        ("new.cents <= TARIFF(new.illness).cents", true),
        ("old == null || TARIFF(old.illness) != null", true),
        (
            "TARIFF((new.illness == \"flu\" ? \"a\" : \"b\")) != null",
            true,
        ),
        ("TARIFF(new[new.kind]) != null", true),
        ("written(\"tariffs/\" + new.illness) != null", true),
        ("TARIFF(TARIFF(new.kind).code) != null", true),
        ("[new.illness].all(name, TARIFF(name) != null)", true),
    ] {
        let rule = rule.replace("TARIFF(", "get(\"tariffs/\" + ");
        let report = super::checked(&format!(
            "[spaces.tariffs]
            owner = 'alice'
            fields.cents = 'integer'
            fields.next = 'text'
            fields.code = {{ type = 'text', readers = ['alice'] }}
            [spaces.claims]
            owner = 'alice'
            fields.cents = 'integer'
            fields.kind = 'text'
            fields.illness = {{ type = 'text', readers = ['alice'] }}
            rules.covered = '{rule}'"
        ));

        let mut messages = report.problems.iter().map(|found| &found.message);
        let is_found = messages.any(|message| message.contains("builds a key"));
        assert_eq!(is_found, is_refused, "{rule}: {report:?}");
    }
}
