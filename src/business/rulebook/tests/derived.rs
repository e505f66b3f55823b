//! Computed fields, defaults, totals and the test cases that have several steps.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{assert_passes, assert_refused, parse};
use crate::{Incomplete, PrivateWrite, Rulebook, View};

pub(super) const CONSTRUCTION: &str =
    include_str!("../../../../examples/construction/rulebook.toml");

/// Orders with a private price, and the start of a space `s` that refers to them.
const ORDERS: &str = "edition = 2
members = ['a', 'b', 'c']
[spaces.orders]
owner = 'a'
fields.payer = { type = 'member', fixed = true }
fields.holder = 'member'
fields.note = { type = 'integer', readers = ['payer'], erasable = true, optional = true }
fields.price = { type = 'integer', readers = ['payer', 'b'] }
fields.bid = { type = 'integer', readers = ['holder'] }
[spaces.s]
owner = 'a'
fields.order = { refers_to = 'orders' }
";

fn with_orders(rest: &str) -> String {
    format!("{ORDERS}{rest}\n")
}

#[test]
fn the_building_project_passes_its_check_and_a_certificate_has_two_inputs() {
    let rulebook = parse(CONSTRUCTION);
    let report = rulebook.check();
    assert!(report.is_ok() && report.passed == 2, "{report:#?}");
    assert_eq!(report.warnings, []);

    let certificates = rulebook.space("certificates");
    let inputs = certificates
        .fields
        .iter()
        .filter(|field| field.derivation.is_none());
    let names = Vec::from_iter(inputs.map(|field| field.name.as_str()));
    assert_eq!(names, ["application", "gross"]);

    for name in ["increase", "retention", "net_due"] {
        assert_eq!(
            certificates.field(name).unwrap().readers,
            ["payee", "payer"]
        );
    }
    assert!(!certificates.field("final_date").unwrap().is_private());

    let totals = rulebook.space("orders").totals.iter();
    let public = Vec::from_iter(totals.filter(|total| !total.is_private));
    let names = Vec::from_iter(public.iter().map(|total| total.name.as_str()));
    assert_eq!(names, ["answered", "open_defects"]);
}

#[test]
fn the_pallet_pool_passes_its_check() {
    let report = assert_passes(include_str!("../../../../examples/pallets/rulebook.toml"));
    assert_eq!(report.warnings, []);
}

#[test]
fn a_computed_field_has_only_the_readers_of_all_its_inputs() {
    for (rest, readers) in [
        (
            "fields.x = { type = 'member', computed = 'order.payer' }",
            &[][..],
        ),
        (
            "fields.x = { type = 'integer', computed = 'order.price' }",
            &["b"],
        ),
        (
            "writers = ['order.payer']\nfields.x = { type = 'integer', computed = 'order.price' }",
            &["b", "payer"],
        ),
        (
            "fields.payer = 'member'\nfields.x = { type = 'integer', computed = 'order.price' }",
            &["b"],
        ),
        (
            "fields.x = { type = 'integer', computed = 'y + z' }
            fields.y = { type = 'integer', computed = 'order.price' }
            fields.z = { type = 'integer', readers = ['a', 'b'] }",
            &["b"],
        ),
    ] {
        let rulebook = parse(&with_orders(rest));
        assert_eq!(
            rulebook.space("s").field("x").unwrap().readers,
            readers,
            "{rest}"
        );
    }
}

#[test]
fn further_readers_must_be_stated_and_get_a_warning() {
    for stated in ["readers = ['c']", "public = true"] {
        let rulebook = parse(&with_orders(&format!(
            "fields.own = {{ type = 'integer', readers = ['b'] }}
            fields.x = {{ type = 'integer', computed = 'order.price', {stated} }}"
        )));
        let mut warnings = rulebook.check().warnings.into_iter();
        assert!(
            warnings.any(|found| found.message.contains("from order.price")),
            "{stated}"
        );
    }
}

#[test]
fn a_missing_round_and_a_dropped_reader_get_a_warning() {
    for (formula, warning) in [
        ("net * rate", Some("round(..., 2)")),
        ("net + (net - 1) * 0.2", Some("round(..., 2)")),
        ("round(net * rate, 3)", Some("round(..., 2)")),
        ("rows.map(r, r.kilos * net).sum()", Some("round(..., 2)")),
        ("rows.map(r, round(r.kilos * net, 2)).sum()", None),
        ("net + round(net * rate / 100, 2) - rate * rate", None),
        ("net * rate > 1 ? net * 2.0 : net * rate * 10", None),
        ("order.price", Some("only b can read x")),
    ] {
        let rulebook = parse(&with_orders(&format!(
            "fields.net = {{ type = 'decimal', places = 2 }}
            fields.rate = {{ type = 'decimal', places = 1 }}
            fields.rows.lines.kilos = {{ type = 'decimal', places = 3 }}
            fields.x = {{ type = 'decimal', places = 2, computed = '{formula}' }}"
        )));
        let warnings = rulebook.check().warnings;
        assert_eq!(warnings.len(), usize::from(warning.is_some()), "{formula}");
        if let Some(part) = warning {
            assert!(warnings[0].message.contains(part), "{warnings:?}");
        }
    }
}

#[test]
fn a_stated_reference_settles_only_the_copies_of_fixed_fields() {
    let rulebook = parse(&with_orders("writers = ['order.payer', 'order.holder']"));
    let space = rulebook.space("s");
    assert!(space.settled_fields(|_| false).is_empty());
    let settled = space.settled_fields(|name| name == "order");
    assert_eq!(Vec::from_iter(settled), ["order", "payer"]);
}

#[test]
fn a_definition_that_cannot_work_or_would_leak_is_refused() {
    let computed = |formula| format!("fields.x = {{ type = 'integer', computed = '{formula}' }}");
    let private_total = |source: &str| {
        format!(
            "{source}
            fields.n = 'integer'
            [spaces.orders.totals]
            t = {{ sum = 's.x' }}"
        )
    };
    let followed = "fields.x = { type = 'integer', readers = ['order.payer'] }";
    let counted = "[spaces.orders.totals]\nt = { count = 's' }";

    for (rest, part) in [
        (computed("x + 1"), "circular"),
        (
            computed("y") + "\nfields.y = { type = 'integer', computed = 'x' }",
            "x, y are circular",
        ),
        (computed("order.prize"), "did you mean 'price'?"),
        (computed("order.note"), "erasable"),
        (computed("now"), "cannot use now"),
        (
            computed("s.s.s.s.s.x") + "\nfields.s.refers_to = 's'",
            "at most four references",
        ),
        (
            computed(&["order.price"; 1000].join("+")),
            "over 16,384 bytes",
        ),
        (computed("get(order).price"), "cannot use get()"),
        // The holder can change, so its copy may name a company that cannot read the bid.
        (
            computed("order.bid") + "\nwriters = ['order.holder']",
            "would leak order.bid",
        ),
        (
            computed("order.price") + "\nkey = '{x}'",
            "every member sees the key",
        ),
        (
            "fields.x = { type = 'integer', default = 'one' }".into(),
            "must be a whole number",
        ),
        (
            "fields.x = { type = 'integer', default = 'next' }".into(),
            "needs a key",
        ),
        (
            "fields.payer = 'text'\nwriters = ['order.payer']".into(),
            "another field has",
        ),
        (
            "fields.height = 'integer'\nrules.r = 'height > 0'".into(),
            "write new.height",
        ),
        (private_total(followed), "begins with its reference"),
        (
            private_total(&format!("key = '{{order}}/{{n}}'\n{followed}")),
            "deletable = false",
        ),
        (
            private_total("fields.x = { type = 'integer', readers = ['order.holder'] }"),
            "nobody",
        ),
        (private_total("fields.x = 'decimal'"), "decimal with places"),
        (
            format!("fields.o = {{ refers_to = 'orders' }}\n{counted}"),
            "by = \"order\"",
        ),
        (
            format!("{counted}\n[spaces.orders.rules]\nr = 't < 5 || signed(\"a\")'"),
            "signed()",
        ),
        (
            format!("{counted}\n[spaces.orders.rules]\nr = 't < price'"),
            "public total t",
        ),
        (
            format!("{}\n{counted}", computed("order.t")),
            "give order fixed = true",
        ),
    ] {
        assert_refused(&with_orders(&rest), part);
    }
}

#[test]
fn edition_1_has_none_of_this() {
    for text in [
        "spaces.s = { owner = 'a', fields.x = { type = 'integer', default = 1 } }",
        "spaces.s = { owner = 'a', totals.t.count = 's' }",
        "spaces.s = { owner = 'a', fields.x = 'integer', rules.r = 'x > 0' }",
        "spaces.s = { owner = 'a', rules.r = 'round(1, 0) == 1' }",
    ] {
        assert!(Rulebook::parse(text).is_err(), "{text}");
    }
}

#[test]
fn a_computed_field_changes_only_with_its_own_inputs() {
    assert_passes(
        "edition = 2
        spaces.rates = { owner = 'a', fields.points = 'integer' }
        [spaces.bills]
        owner = 'a'
        key = '{number}'
        fields.number = { type = 'integer', default = 'next' }
        fields.rate = { refers_to = 'rates' }
        fields.net = 'integer'
        fields.tax = { type = 'decimal', computed = 'round(net * rate.points / 100, 2)' }
        fields.status = { one_of = ['due', 'paid'], default = 'due' }
        [[spaces.bills.cases]]
        name = 'the rate rises'
        state.rates.vat.points = 20
        steps = [
          { new = { rate = 'vat', net = 11 }, expect.bills.1 = { tax = 2.2, status = 'due' } },
          { space = 'rates', key = 'vat', set.points = 25 },
          { key = '1', set.status = 'paid', expect.bills.1.tax = 2.2 },
          { key = '1', set.tax = 3, rejected = 'tax must equal round(net * rate.points / 100, 2)' },
          { key = '1', new = { rate = 'vat', net = 11.0 }, expect.bills.1.tax = 2.2 },
          { key = '1', new = { rate = 'vat', net = 11 }, expect.bills.1.status = 'paid' },
          { key = '1', set.net = 12, expect.bills.1.tax = 3 },
          { key = '9', new = { rate = 'vat', net = 1 }, expect.bills.9.number = 9 },
          { new = { rate = 'vat', net = 2 }, expect.bills.10.tax = 0.5 },
        ]",
    );
}

#[test]
fn a_record_from_an_earlier_rulebook_keeps_its_figures_and_gets_new_ones() {
    assert_passes(
        "edition = 2
        [spaces.s]
        owner = 'a'
        fields.volume = 'integer'
        fields.amount = { type = 'integer', computed = 'volume * 6' }
        fields.mass = { type = 'integer', computed = 'volume * 2', optional = true }
        [[spaces.s.cases]]
        name = 'litres has become volume'
        old = { litres = 10, amount = 40 }
        new = { volume = 10 }
        expect.s.example = { amount = 40, mass = 20 }
        accepted = true",
    );
}

#[test]
fn a_record_moves_only_to_where_its_signers_could_have_created_it() {
    let rejected = "rejected = 'only its seller can write a record'";
    assert_passes(&format!(
        "edition = 2
        members = ['a', 'b', 'c']
        spaces.orders = {{ owner = 'a', fields.seller = 'member' }}
        [spaces.bills]
        owner = 'a'
        writers = ['order.seller']
        fields.order = {{ refers_to = 'orders' }}
        [[spaces.bills.cases]]
        name = 'moving'
        state.orders = {{ B1.seller = 'b', B2.seller = 'b', C1.seller = 'c' }}
        steps = [
          {{ key = '1', new.order = 'B1', signed = ['b'] }},
          {{ key = '1', set.order = 'B2', signed = ['b'] }},
          {{ key = '1', new.order = 'C1', signed = ['b'], {rejected} }},
          {{ key = '1', new.order = 'C1', signed = ['c'], {rejected} }},
          {{ key = '1', new.order = 'C1', signed = ['b', 'c'] }},
          {{ key = '1', signed = ['c'] }},
        ]"
    ));
}

#[test]
fn a_record_from_before_its_reference_can_join_a_total_with_a_limit() {
    assert_passes(
        "edition = 2
        [spaces.lorries]
        owner = 'a'
        fields.capacity = 'integer'
        totals.load = { sum = 'crates.weight' }
        rules.fits = 'load <= capacity'
        [spaces.crates]
        owner = 'a'
        fields = { lorry.refers_to = 'lorries', weight = 'integer' }
        [[spaces.crates.cases]]
        name = 'the crate gets a lorry'
        state.lorries.a.capacity = 10
        old = { weight = 6 }
        new = { lorry = 'a', weight = 6 }
        accepted = true",
    );
}

#[test]
fn an_amount_that_does_not_fit_is_unknown_instead_of_zero() {
    for (is_optional, fields, expected) in [
        (false, r#""x":9.5"#, Some(95)),
        (false, r#""x":0.000"#, Some(0)),
        (false, r#""x":9.55"#, None),
        (false, r#""x":"9""#, None),
        (false, r#""y":9"#, None),
        (true, r#""y":9"#, Some(0)),
        (true, r#""x":null"#, Some(0)),
        (true, r#""x":1e30"#, None),
    ] {
        let rulebook = parse(&with_orders(&format!(
            "fields.x = {{ type = 'decimal', places = 1, optional = {is_optional} }}
            [spaces.orders.totals]
            t.sum = 's.x'"
        )));
        let total = &rulebook.space("orders").totals[0];
        let record = format!(r#"{{"order":"A",{fields}}}"#);
        let share = crate::unstable::share_in(total, b"s/1", record.as_bytes());
        assert_eq!(share, expected, "{record}");
    }
}

#[test]
fn check_refuses_a_formula_whose_lookups_depend_on_a_private_value() {
    for (formula, is_refused) in [
        ("secret * order.price", false),
        ("plain > 0 ? order.price : secret", false),
        ("order.price * (secret > 0 ? 1 : 0)", false),
        ("secret > 0 ? order.price : 2 * order.price", false),
        ("secret > 0 ? order.price : 0", true),
        ("secret > 0 ? order.price : other.price", true),
        ("order.price > 0 ? other.price : 0", true),
        ("secret > 0 && order.price > 0 ? 1 : 0", true),
        ("lines.map(line, line.n * order.price).sum()", true),
        ("order.billed > 0 ? other.price : 0", true),
    ] {
        let text = with_orders(&format!(
            "fields.other = {{ refers_to = 'orders' }}
            fields.plain = 'integer'
            fields.secret = {{ type = 'integer', readers = ['b'] }}
            fields.lines = {{ lines = {{ n = 'integer' }}, readers = ['b'] }}
            fields.due = {{ type = 'integer', computed = '{formula}' }}
            [spaces.bills]
            owner = 'a'
            key = '{{order}}/{{number}}'
            deletable = false
            fields.order = {{ refers_to = 'orders' }}
            fields.number = 'integer'
            fields.net = {{ type = 'integer', readers = ['b'] }}
            [spaces.orders.totals]
            billed.sum = 'bills.net'"
        ));

        // A ledger that already has such a rulebook must still be able to read it.
        let problems = parse(&text).check().problems;
        let mut messages = problems.iter().map(|found| &found.message);
        let is_found = messages.any(|message| message.contains("only for some private values"));
        assert_eq!(is_found, is_refused, "{formula}: {problems:?}");
    }
}

#[test]
fn check_refuses_a_formula_that_always_fails() {
    let rest = "fields.day = 'date'\nfields.due = { type = 'date', computed = 'day + 14' }";
    let problems = parse(&with_orders(rest)).check().problems;
    assert!(
        problems[0].message.starts_with("due can never"),
        "{problems:?}"
    );
}

#[test]
fn a_limit_holds_whichever_record_changes() {
    assert_passes(
        "edition = 2
        [spaces.lorries]
        owner = 'a'
        fields.capacity = 'integer'
        totals.load = { sum = 'crates.weight', where = { state = 'loaded' } }
        totals.crates = { count = 'crates' }
        rules.fits = 'load <= capacity && load >= 0 // in kilograms'
        [spaces.crates]
        owner = 'a'
        fields.lorry = { refers_to = 'lorries', optional = true }
        fields.weight = 'integer'
        fields.state = { one_of = ['loaded', 'delivered'], default = 'loaded' }
        [[spaces.crates.cases]]
        name = 'loading'
        state.lorries = { a.capacity = 10, b.capacity = 4 }
        steps = [
          { key = '1', new = { lorry = 'a', weight = 6 } },
          { key = '2', new = { lorry = 'a', weight = 5 }, rejected = 'fits' },
          { key = '2', new = { weight = 5 } },
          { key = '1', set.lorry = 'b', rejected = 'fits' },
          { space = 'lorries', key = 'a', set.capacity = 5, rejected = 'fits' },
          { key = '3', new = { lorry = 'a', weight = -2 }, expect.lorries.a.load = 4 },
          { key = '2', set.lorry = 'a', expect.lorries.a = { load = 9, crates = 3 } },
          { key = '3', rejected = 'fits' },
          { key = '3', set.lorry = 'b', rejected = 'fits' },
          { key = '1', set.state = 'delivered', expect.lorries.a = { load = 3, crates = 3 } },
        ]",
    );
}

#[test]
fn a_failed_step_or_expectation_fails_its_case() {
    for (old, new, part) in [
        (
            "net_due = 7544.44",
            "net_due = 7544.45",
            "but it is 7544.44",
        ),
        ("owed = 8730", "owed = 0", "but it is 8730"),
        ("amount = -3000", "amount = -2000", "step 3: "),
        // That is still the fifth day in London.
        ("2027-06-06T23:30:00Z", "2027-06-06T22:30:00Z", "step 5: "),
    ] {
        let failures = parse(&CONSTRUCTION.replace(old, new)).check().failures;
        assert!(failures[0].message.contains(part), "{failures:?}");
    }
}

/// The expected figure is worked out in whole pence, without the evaluator.
#[test]
fn every_completed_record_meets_its_rules() {
    let rulebook = parse(
        "edition = 2
        [spaces.s]
        owner = 'a'
        fields.gross = { type = 'decimal', places = 2 }
        fields.percent = { type = 'decimal', places = 1 }
        [spaces.s.fields.held]
        type = 'decimal'
        places = 2
        computed = 'round(gross * percent / 100, 2)'",
    );
    let space = rulebook.space("s");
    let view = |json: String| View::Value {
        json: json.into(),
        hidden: [].into(),
    };

    for seed in 0..consortium_testing::tiered(200, 20_000) {
        let mut rng = StdRng::seed_from_u64(seed);
        let pence: i64 = rng.random_range(-1_000_000..1_000_000);
        let tenths: i64 = rng.random_range(0..1000);
        let held = pence.signum() * ((pence.abs() * tenths + 500) / 1000);

        let inputs = format!(r#""gross":{pence}e-2,"percent":{tenths}e-1"#);
        let mut write = PrivateWrite {
            key: "s/1".into(),
            old: View::Absent,
            new: view(format!("{{{inputs}}}")),
            ..PrivateWrite::default()
        };
        let sign = if held < 0 { "-" } else { "" };
        let expected = format!("{sign}{}.{:02}", held.abs() / 100, held.abs() % 100);
        let record = format!(r#"{{{inputs},"held":{expected}}}"#);
        assert_eq!(space.complete(&write).unwrap().json, record, "seed {seed}");

        let wrong = format!(r#"{{{inputs},"held":{}e-2}}"#, held + 1);
        for (json, is_met) in [(record, true), (wrong.clone(), false)] {
            let mut example = consortium_rules::Example::default();
            example.new = Some(json);
            let results = space.rule_set.try_example(&example).results;
            assert_eq!(results.iter().all(Result::is_ok), is_met, "seed {seed}");
        }

        write.new = view(wrong);
        let field = "held".into();
        assert_eq!(
            space.complete(&write),
            Err(Incomplete::Wrong { field, expected })
        );
    }
}
