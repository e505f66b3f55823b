//! Fuzzes the language of rules. The input is a rule file or a stored set of rules, optionally
//! followed by `ff` and a new value, and by `ff` and an old value. UTF-8 never contains that byte.

use consortium_rules::{Example, Reason, Revision, RuleSet, Scratch, read_cases};

use crate::budget::{Allowance, Budget};
use crate::{Run, Target};

/// The fuzz target that compiles rules, and evaluates them on arbitrary values.
pub const RULES: Target = Target {
    name: "rules",
    budget: Budget::PARSER,
    seeds,
    body,
};

/// The `toml` crate allocates a B-tree node of about 1.1 KiB for each table, which is the budget of
/// five input bytes. Only the command line reads TOML, and it limits the number of tables.
const BYTES_PER_TABLE: u64 = 5;

/// Each group around a counted repetition copies a program of up to 16 KiB, and this target
/// compiles each pattern several times. On a ledger, the steps for compiling cover that work.
const BYTES_PER_PATTERN_GROUP: u64 = 256;

fn body(input: &[u8]) -> Run {
    let mut run = compile_and_check(input);
    // In a dotted key, each dot opens a table.
    let source = input.iter().take_while(|byte| **byte != 0xff);
    let groups = source.clone().filter(|byte| **byte == b'(').count();
    if input.windows(7).any(|it| it == b"matches") {
        run.allowance.generated_bytes += BYTES_PER_PATTERN_GROUP * groups as u64;
    }
    let tables = source.filter(|byte| matches!(byte, b'.' | b'{')).count();
    run.allowance.generated_bytes += BYTES_PER_TABLE * tables as u64;
    run
}

fn compile_and_check(input: &[u8]) -> Run {
    let mut parts = input.splitn(3, |byte| *byte == 0xff);
    let source = parts.next().unwrap_or_default();
    let text = String::from_utf8_lossy(source);
    let is_cases = read_cases(&text, 0, 0).is_ok();
    let rules = RuleSet::from_bytes(source, Revision::NEWEST)
        .or_else(|| RuleSet::from_file(&text, Revision::NEWEST).ok());
    let Some(rules) = rules.filter(|rules| !rules.rules().is_empty()) else {
        return Run::accepted_if(is_cases);
    };
    assert_eq!(
        RuleSet::from_bytes(&rules.to_bytes(), Revision::NEWEST).as_ref(),
        Some(&rules)
    );
    assert_eq!(
        RuleSet::from_file(&rules.to_file(), Revision::NEWEST).as_ref(),
        Ok(&rules)
    );
    rules.reads(b"a/");
    rules.revealed(b"a/");

    let mut example = Example::default();
    let mut values = parts.map(|value| String::from_utf8_lossy(value).into_owned());
    (example.key, example.new, example.old) = ("a/1".to_owned(), values.next(), values.next());
    example.forgetting = rules.rules()[0].is_for_forget().then_some(0);
    let scratch = &mut Scratch::default();
    let [first, second] = [(); 2].map(|()| {
        let mut steps = example.steps();
        (rules.check(&mut example, &mut steps, scratch), steps)
    });
    assert_eq!(
        first, second,
        "a result must not depend on an earlier check"
    );
    let mut steps = first.1.used();
    if let Some(earlier) = RuleSet::from_bytes(&rules.to_bytes(), Revision::First) {
        let (before, now) = (earlier.try_example(&example), rules.try_example(&example));
        steps += before.steps.used() + now.steps.used();
        for (before, now) in before.results.iter().zip(&now.results) {
            let has_value = matches!(before, Ok(()) | Err(Reason::False));
            // The rules share their budget, and a rule that no longer fails can use all of it.
            let has_run_out = matches!(now, Err(Reason::OutOfSteps | Reason::OutOfMemory));
            assert!(
                !has_value || has_run_out || before == now,
                "the second revision must keep the results of the first"
            );
        }
    }
    Run {
        is_accepted: first.0.is_ok(),
        // Rules may do work in proportion to their steps, however short they are.
        allowance: Allowance {
            generated_bytes: first.1.used() + steps,
            ..Allowance::default()
        },
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let value = br#"{"s": "due\u00e9\n", "n": -12, "p": 1.50, "l": [1, {"a": null}, true],
        "t": "2024-02-29T23:59:59.25-01:30", "d": "30d1h2m3.5s4ms"}"#;
    let expressions = [
        r#"old == null || new.s == old.s && !signed("bank") && has(new.n)"#,
        r#"new.l.exists(x, x in [1] + [0x2]) && new.all(k, size(k) < 2) // comment"#,
        r#"decimal(new.p, 2) * 2 / 3 % 7 - int("1") >= -new.n ? false : now <= height"#,
        r#"after("a/" + string(1)).l[1] == {"a": null} && get(key) != null"#,
        r#"key.startsWith(r"a") && key.endsWith("""\x31""") && dyn(key).contains("\057")"#,
        r#"new.p * 1.5e-2 + .5 - [new.p, new.n].sum() > 0 && string(-new.p) != string(int(1e3))"#,
        r#"new.s.matches(r"^(?:d|[^a-c\d-]u?){1,3}\w*.+?\s$") || key.matches("(a*)*\\.|")"#,
        r#"timestamp(new.t) - timestamp("2024-02-29") < duration(new.d) + duration("-1d0.5s")"#,
        r#"string(timestamp(new.t) + duration(new.d)) != string(timestamp(now).getDate())"#,
        r#"key.split("/").map(x, x != "", x.substring(0, 1)).distinct().exists_one(x, x == "a")"#,
        r#"changes.filter(c, c.old == c.new && !(c.key in signers)) != []"#,
        r#"onForget(written.getDayOfWeek() == 4)"#,
    ];
    let files = expressions.map(|expression| format!("\"a rule\" = '{expression}'"));
    let stored = RuleSet::from_file(&files[0], Revision::First)
        .expect("the seed compiles")
        .to_bytes();
    let sources = files.map(String::into_bytes).into_iter().chain([stored]);
    let cases =
        b"[[case]]\nname = 'a'\nnew = '1'\nsigned = ['bank']\nnow = 2027-01-31\naccepted = true"
            .to_vec();
    let checks = sources.map(|source| [&source[..], value, value].join(&0xff));
    checks.chain([cases]).collect()
}
