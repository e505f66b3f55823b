//! Tests what `check` refuses, what it warns of, and how it runs test cases.

use consortium_rules::{Example, Scratch};
use consortium_testing::tiered;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{EVERYTHING, PACKS, checked, parse, with_space};
use crate::{Finding, Report};

const FIELDS: &str = "fields = { status.one_of = ['due', 'paid'], n = 'integer', due = 'date', \
                      items.lines.n = 'integer', who = { type = 'member', optional = true } }";
const TIMES: &str = "fields = { at = 'time', stops.lines.at = 'time' }";
const OTHER_SPACES: &str = "[spaces.secret]\nowner = 'alice'\nforgettable = true\n\
                            [spaces.open]\nowner = 'alice'\nwriters = ['everybody']";

fn check(rest: &str) -> Report {
    checked(&with_space(rest))
}

/// Checks a space with `settings` on line 3 and one rule on line 4.
fn check_rule(settings: &str, rule: &str) -> Report {
    check(&format!(
        "{settings}\nrules.r = '''{rule}'''\n{OTHER_SPACES}"
    ))
}

#[track_caller]
fn assert_finds(findings: &[Finding], line: usize, part: &str) {
    let is_expected = |found: &Finding| found.line == line && found.message.contains(part);
    assert!(findings.iter().any(is_expected), "{part}: {findings:?}");
}

#[test]
fn a_rule_that_no_write_could_meet_is_refused() {
    let hidden = "members cannot read";
    for (settings, rule, part) in [
        ("", "false", "never true"),
        ("", "1 + 1 == 3 && signed('alice')", "never true"),
        ("", "now > 1 / 0", "never true"),
        ("", "'yes'", "never true"),
        ("", "new.n == old.n", "begin it with old == null ||"),
        ("", "size(old) > 0", "every new entry"),
        ("", "signed('everybody')", "which nobody can be"),
        ("", "get('secret/' + key).n == 1", hidden),
        ("readers = []", "old == null || new.n > 0", hidden),
        ("forgettable = true", "new == 'x'", hidden),
        ("forgettable = true", "changes.all(c, c.new.n > 0)", hidden),
        (FIELDS, "old == null || new.stauts == 'due'", "'status'?"),
        (FIELDS, "old == null || old['m'] == 1", "'m', which is not"),
        (FIELDS, "new.items.all(l, l.m > 0)", "'m', which is not"),
        (FIELDS, "get('s/1') == null || get('s/1').m", "'m', which"),
        (FIELDS, "new.status == 'payed'", "did you mean 'paid'?"),
        (FIELDS, "new.status in ['open']", "not one of its values"),
        (TIMES, "old == null || new.at > old.at", "'at' as text"),
        (TIMES, "new.stops.all(s, '2027' < s.at)", "'at' as text"),
        (FIELDS, "new.status != 'payed'", "did you mean 'paid'?"),
        (FIELDS, "new.who != 'bob'", "not one of its values"),
        (FIELDS, "new.n == '1'", "another type"),
        (FIELDS, "new.due > now", "timestamp("),
        (FIELDS, "0 < new.n < 10", "a < b && b < c"),
        ("", "0 < new.n < 10", "a < b && b < c"),
    ] {
        let report = check_rule(settings, rule);
        assert_finds(&report.problems, 4, part);
        assert!(!report.is_ok());
    }
}

/// Returns whether the evaluator accepts a typical new entry under `rule`.
fn accepts_an_entry(rule: &str) -> bool {
    let rulebook = parse(&with_space(&format!("{FIELDS}\nrules.r = '''{rule}'''")));
    let mut write = Example::default();
    write.key = "s/2".into();
    write.new = Some(r#"{"status":"due","n":2,"due":"2028-02-29","items":[]}"#.into());

    let mut steps = write.steps();
    let rules = &rulebook.spaces()[0].rule_set;
    let checked = rules.check(&mut write, &mut steps, &mut Scratch::default());
    checked.is_ok()
}

#[test]
fn a_calculation_that_never_succeeds_is_refused_unless_the_rule_can_do_without_it() {
    for (rule, part) in [
        ("timestamp(new.due) > now", "timestamp("),
        ("timestamp(new.due) == now", "never equals"),
        ("get('s/' + new.n) != null", "string(...)"),
        ("size(new.n) > 0", "'size' to a number"),
        ("new.due.getFullYear() > 2000", "to a string"),
        (
            "timestamp(new.due) + 30 > timestamp(now)",
            "'+' to a timestamp",
        ),
        ("key.startsWith('x/')", "begins with \"s/\""),
        ("(key == 'x/1')", "begins with \"s/\""),
        ("new.due == \"31.01.2027\"", "not a date"),
        ("new.due in ['2027-02-29']", "not a date"),
    ] {
        assert!(!accepts_an_entry(rule), "{rule}");
        assert_finds(&check_rule(FIELDS, rule).problems, 4, part);

        let report = check_rule(FIELDS, &format!("old == null || {rule}"));
        assert_eq!(report.problems, [], "{rule}");
        assert_finds(&report.warnings, 4, part);
    }
}

#[test]
fn a_calculation_that_can_succeed_is_not_reported() {
    for rule in [
        "timestamp(new.due) - duration('1d') > timestamp(now)",
        "get('s/' + string(new.n)) == null",
        "key.startsWith('s') && key.startsWith('s/2') && key.startsWith('\\x73/')",
        "new.due == '2028-02-29' && new.due > '2028'",
        "[1].all(key, key + 1 > 0) && ['x/'].all(key, key.startsWith('x/'))",
        "size(new.n > 0 ? 'a' : 1) == 1 // size(new.n)",
        "new.n * 5e-1 + .5 > 0xe-14 && r'\\' + \"size(new.n)\" != key",
    ] {
        assert!(accepts_an_entry(rule), "{rule}");
        let report = check_rule(FIELDS, rule);
        assert_eq!(report.problems, [], "{rule}");
        assert_eq!(report.warnings, [], "{rule}");
    }
}

#[test]
fn a_division_that_drops_its_remainder_unasked_is_read_but_refused() {
    let total = "totals.all.sum = 'lines.n'\n\
                 [spaces.lines]\nowner = 'alice'\nfields = { s.refers_to = 's', n = 'integer' }";
    let in_rule = |term: &str| format!("rules.r = '{term} < 9'\n{total}");
    let in_formula =
        |term: &str| format!("fields.x = {{ type = 'decimal', computed = '{term}' }}\n{total}");

    for (text, is_refused) in [
        (in_rule("new.n / 2"), true),
        (in_rule("100 / n"), true),
        (in_rule("all / 2"), true),
        (in_rule("round(n / 2, 2)"), false),
        (in_rule("int(n) / int(2)"), false),
        (in_formula("n / 2"), true),
        (in_formula("100 / n"), true),
        (in_formula("round(100 / n, 2)"), false),
    ] {
        let problems = check(&format!("fields.n = 'integer'\n{text}")).problems;
        let is_named = |found: &Finding| found.message.contains("round(a / b, 2)");
        assert!(problems.iter().all(is_named), "{text}: {problems:?}");
        assert_eq!(!problems.is_empty(), is_refused, "{text}");
    }
}

#[test]
fn edition_1_and_a_space_without_fields_beside_a_private_field_are_read_but_refused() {
    let private = "fields.total = { type = 'decimal', readers = ['alice'] }";
    let with_notes = |rest: &str| {
        with_space(&format!(
            "{private}\n[spaces.notes]\nowner = 'alice'\n{rest}"
        ))
    };

    for text in [
        with_space(private),
        format!("edition = 1\n{}", with_space("")),
    ] {
        assert_finds(&parse(&text).check().problems, 1, "edition = 2");
    }
    for rest in ["", "forgettable = true"] {
        let problems = checked(&with_notes(rest)).problems;
        assert_finds(&problems, 4, "notes has no fields");
    }
    for rest in ["fields.scan = 'document'", "readers = []"] {
        assert_eq!(checked(&with_notes(rest)).problems, [], "{rest}");
    }
}

#[test]
fn a_file_without_spaces_gets_a_warning() {
    let report = parse("edition = 2").check();
    assert!(report.is_ok());
    assert_finds(&report.warnings, 1, "no spaces");
}

#[test]
fn a_doubtful_rule_gets_a_warning_and_a_proper_one_gets_none() {
    for (settings, rule, part) in [
        (FIELDS, "old == null || old.status != 'payed'", "'paid'?"),
        (FIELDS, "new.due < '31.12.2027'", "not a date"),
        (FIELDS, "old == null || !has(old.m) || old.m > 0", "'m'"),
        ("", "signed('bob')", "nowhere else"),
        ("", "signed('alice') || signed('')", "nobody can be"),
        ("", "get('open/1') != null", "everybody may write"),
        ("", "get('other/1') != null", "no single space"),
        ("", "onForget(false)", "needs a forgettable space"),
        (FIELDS, "new.n < 9 || has(new.who)", "also true for null"),
        (TIMES, "timestamp(new.at) > timestamp(now)", ""),
        (FIELDS, "has(new.who) && new.who != null", ""),
        (FIELDS, "new.n < 9 || !has(new.who)", ""),
        (FIELDS, "old == null || new.n >= old.n", ""),
        (FIELDS, "timestamp(new.due) > timestamp(now)", ""),
        ("", "signed('alice/erp') && get('secret/1') != null", ""),
        ("forgettable = true", "old == null && new != null", ""),
        ("forgettable = true", "onForget(false)", ""),
    ] {
        let report = check_rule(settings, rule);
        assert_eq!(report.problems, [], "{rule}");
        if part.is_empty() {
            assert_eq!(report.warnings, [], "{rule}");
        } else {
            assert_finds(&report.warnings, 4, part);
        }
    }

    let report = check("readers = []\nhide_keys = true\nrules.r = 'key.endsWith(\"1\")'");
    assert_finds(&report.warnings, 5, "only a hash");
}

#[test]
fn settings_that_cannot_work_are_refused_and_doubtful_ones_get_a_warning() {
    for (rest, part) in [
        ("writers = []", "at least one writer"),
        ("writers = ['alice/a#b']", "nobody can be"),
        ("prefix = '_private/alice/x/'", "add readers"),
        ("readers = []\nwriters = ['bob']", "also a reader"),
        ("readers = []\nprefix = '_private/alice/_tables/'", "tables"),
    ] {
        assert_finds(&check(rest).problems, 1, part);
    }

    for (rest, part) in [
        ("writers = ['bob']\nprefix = 'bob/x'", "reserved for bob"),
        ("writers = ['bob']\nprefix = 'b'", "reserved for bob"),
        ("readers = []\nprefix = '_private/bob/'", "reserved for bob"),
        ("readers = []\nwriters = ['alice', 'bob']", "not a reader"),
        ("readers = []\nfields.a = 'text'", "do not enforce"),
        ("prefix = 'ord'", "does not end in a separator"),
        ("key = 's/{n}'\nfields.n = 'integer'", "keys are s/s/{n}"),
        ("mode = 'append-only'\nfields.a = 'text'", "be extended"),
    ] {
        let report = check(rest);
        assert!(report.is_ok(), "{rest}");
        assert_finds(&report.warnings, 1, part);
    }
}

#[test]
fn the_cases_of_the_examples_pass() {
    for (text, uncovered) in [(PACKS, 0), (EVERYTHING, 1)] {
        let report = checked(text);
        assert!(report.is_ok(), "{report:?}");
        assert_eq!((report.passed, report.uncovered.len()), (2, uncovered));
    }
}

#[test]
fn a_case_fails_with_its_line_unless_it_has_the_stated_outcome() {
    let space = "fields.n = 'decimal'\nmode = 'once'\n\
                 rules.big = 'new.n > 0.3 && (get(\"s/x\") == null || after(\"s/x\").n == 1)'";
    for (case, failure) in [
        ("new.n = 0.30000000000000000001\naccepted = true", ""),
        ("new.n = 0.3\nrejected = 'big'", ""),
        ("new.n = 'a'\nrejected = 'n must be a number'", ""),
        ("new = {}\nrejected = 'n must be a number'", ""),
        ("new.n = 1\nstate.s.x.n = 2\nrejected = 'big'", ""),
        (
            "new.n = 1\nstate.s.x.n = 1\ndeletes.s = ['x']\nrejected = 'big'\nerror = true",
            "",
        ),
        ("new.n = 0\naccepted = true", "\"big\" is not met"),
        ("new.n = 1\nrejected = 'big'", "the write is accepted"),
        ("old.n = 1\nrejected = 'big'", "\"big\" failed"),
        ("new.n = 1\nsigned = ['bob']\naccepted = true", "a writer"),
        ("old.n = 1\nset.n = 2\naccepted = true", "only once"),
    ] {
        let report = check(&format!("{space}\n[[spaces.s.cases]]\nname = 'a'\n{case}"));
        assert_eq!(report.uncovered.is_empty(), case.contains("'big'"));
        if failure.is_empty() {
            assert_eq!((report.passed, report.failures), (1, Vec::new()), "{case}");
        } else {
            assert_finds(&report.failures, 6, failure);
        }
    }
}

/// Returns a random expression that uses only declared fields. `$` stands for an operand.
fn expression(rng: &mut ChaCha8Rng, depth: usize) -> String {
    let leaves = "old new old.n new.n new.status new.who new.items new.due null true false 0 1 \
                  'due' 'x' 'alice' key now changes signers get('s/1') after(key) has(new.who) [] \
                  's/' '2027-01-31' timestamp(now) duration('1h')";
    let forms = "($ == $);($ != $);($ < $);($ in $);($ && $);($ || $);(!$);($ ? $ : $);($ + $);\
                 [$, $];{'k': $};{'k': $}.k;($)[0];size($);dyn($);string($);signed($);get($);\
                 ($).all(x, $);($).exists(x, x == $);($).map(x, x);($ - $);($ * $);(-$);\
                 timestamp(dyn($));int($);($).startsWith($);($).getHours();($).sum();($).split($)";
    if depth == 0 || rng.random_bool(0.15) {
        let leaves = Vec::from_iter(leaves.split(' '));
        return (*leaves.choose(rng).unwrap()).into();
    }

    let forms = Vec::from_iter(forms.split(';'));
    let mut parts = forms.choose(rng).unwrap().split('$');
    let start = parts.next().unwrap().to_owned();
    parts.fold(start, |text, part| {
        text + &expression(rng, depth - 1) + part
    })
}

#[test]
fn a_rule_that_accepts_a_new_entry_is_never_refused() {
    let values = [
        r#"{"status":"due","n":0,"due":"2027-01-31","items":[]}"#,
        r#"{"status":"paid","n":1,"due":"2027-01-31","items":[{"n":1}],"who":"alice"}"#,
        r#"{"status":"paid","n":-1,"due":"2027-01-31","items":[],"who":null}"#,
    ];
    let mut accepting_count = 0;
    let mut refused_count = 0;
    for seed in 0..tiered(1000, 50_000) {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let shape = ["$ == $", "$ != $", "$ || $", "$ && $"][seed as usize % 4];
        let operands = shape.replacen('$', &expression(rng, 2), 1);
        let rule = operands.replacen('$', &expression(rng, 2), 1);
        let space = with_space(&format!("{FIELDS}\nrules.r = \"{rule}\""));
        let rulebook = parse(&format!("edition = 2\n{space}"));

        let accepts = |(index, value): (usize, &&str)| {
            let mut write = Example::default();
            write.key = "s/2".into();
            write.new = Some((*value).into());
            write.signers = vec!["alice".into(); index % 2];
            write
                .state
                .extend((index > 0).then(|| ("s/1".into(), values[1].into())));
            let mut steps = write.steps();
            let rules = &rulebook.spaces()[0].rule_set;
            let checked = rules.check(&mut write, &mut steps, &mut Scratch::default());
            checked.is_ok()
        };
        let problems = rulebook.check().problems;
        refused_count += problems.len();
        if values.iter().enumerate().any(accepts) {
            accepting_count += 1;
            assert_eq!(problems, [], "seed {seed}: {rule}");
        }
    }
    assert!(accepting_count > 25, "{accepting_count}");
    assert!(refused_count > 25, "{refused_count}");
}

#[test]
fn a_writer_that_can_change_the_records_of_others_is_pointed_out() {
    let warns = |settings: &str, rule: &str| {
        let fields = "fields = { payer = 'member', payee = 'member', n = 'integer' }";
        let report = check(&format!("{settings}\n{fields}\nrules.r = '''{rule}'''"));
        let advice = r#"writers = ["payer", "payee"]"#;
        let mut warnings = report.warnings.iter();
        warnings.any(|found| found.message.contains(advice))
    };

    let three = "writers = ['alice', 'bob', 'carol']";
    for (settings, rule, is_expected) in [
        (three, "new.n > 0", true),
        (three, "old != null || signed(new.payer)", true),
        (
            three,
            "old == null || new.n == old.n || signed('bob')",
            true,
        ),
        ("writers = ['everybody']", "new.n > 0", true),
        (three, "old == null || signed(old.payer)", false),
        (three, "old == null || signed('carol')", false),
        (three, "[new.payer, new.payee].exists(c, signed(c))", false),
        (three, "new.payer in signers", false),
        (three, "old == null", false),
        (&format!("{three}\nmode = 'once'"), "new.n > 0", false),
        ("writers = ['alice', 'bob', 'bob/shop']", "new.n > 0", false),
    ] {
        assert_eq!(warns(settings, rule), is_expected, "{settings}: {rule}");
    }
}

#[test]
fn the_examples_let_no_stranger_change_a_record() {
    for text in [
        include_str!("../../../../examples/construction/rulebook.toml"),
        include_str!("../../../../examples/recall/rulebook.toml"),
        include_str!("../../../../examples/supply-chain/rulebook.toml"),
    ] {
        for warning in parse(text).check().warnings {
            assert!(!warning.message.contains("its party"), "{warning}");
        }
    }
}
