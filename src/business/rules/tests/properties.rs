//! Properties of random expressions and random JSON. A failure prints its seed.

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;

/// A grammar. An upper-case letter that has an entry is replaced by one of its alternatives, which
/// are separated by `;`. At the depth limit it is replaced by one of the first two.
type Grammar = [(char, &'static str)];

const EXPRESSIONS: &Grammar = &[
    (
        'B',
        "true;false;(B && B);(B || B);!(B);I < I;V == V;V in L;has(new.a);L.all(x, B);\
           L.exists(x, x == V);T.contains(T);signed(T);(B ? B : B);dyn(V)",
    ),
    (
        'I',
        "0;2;-1;9223372036854775807;(I + I);(I * I);(I / I);(I % I);-(I);size(V);int(T);\
           decimal(T, I);new.a",
    ),
    ('T', "'1.5';key;'é';(T + T);string(V);'orders/17'"),
    ('L', "[];[1, 2];[V, V];(L + L);{T: V, I: V};new"),
    ('V', "null;new;old;B;I;T;L;L[I];get(T);after('a/' + T)"),
];

const JSON: &Grammar = &[
    (
        'V',
        r#"1;"a";-0;1.5e3;-12;true;null;T;[];[V];[V, V ,V];{};{T:V};{"a": V, "b": V};[{T: V}]"#,
    ),
    ('T', r#""";"é";"\n\"";"\u00e9\ud83d\ude00";"a\\""#),
];

fn generate(grammar: &Grammar, form: &str, depth: u32, rng: &mut ChaCha8Rng) -> String {
    let mut text = String::new();
    for character in form.chars() {
        let Some((_, forms)) = grammar.iter().find(|(name, _)| *name == character) else {
            text.push(character);
            continue;
        };
        let forms = Vec::from_iter(
            forms
                .split(';')
                .take(if depth == 0 { 2 } else { usize::MAX }),
        );
        text += &generate(
            grammar,
            forms.choose(rng).unwrap(),
            depth.saturating_sub(1),
            rng,
        );
    }
    text
}

/// Inserts, replaces or removes one character.
fn damage(text: &str, rng: &mut ChaCha8Rng) -> String {
    let mut characters = Vec::from_iter(text.chars());
    let at = rng.random_range(0..characters.len());
    let alphabet = Vec::from_iter("\"'\\[]{}(),:.-+!0eu \né".chars());
    let inserted = alphabet
        .choose(rng)
        .copied()
        .filter(|_| rng.random_bool(0.7));
    characters.splice(at..at + rng.random_range(0..2), inserted);
    String::from_iter(characters)
}

fn random_write(rng: &mut ChaCha8Rng) -> Example {
    let [old, new] = ["V", r#"{"a": V}"#].map(|form| generate(JSON, form, 3, rng));
    write(Some(&old), Some(&new), "é")
}

fn for_seeds(count: u64, test: impl Fn(u64, &mut ChaCha8Rng)) {
    for seed in 0..count {
        test(seed, &mut ChaCha8Rng::seed_from_u64(seed));
    }
}

#[test]
fn a_result_does_not_depend_on_earlier_checks_or_on_storing_the_rules() {
    let mut used = Scratch::default();
    let mut accepted = 0;
    for seed in 0..2000 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let rules = compile(&[("a", &generate(EXPRESSIONS, "B", 4, rng))]);
        let stored = RuleSet::from_bytes(&rules.to_bytes(), Revision::First).unwrap();
        let example = random_write(rng);
        let run = |rules: &RuleSet, scratch: &mut Scratch| {
            let mut steps = example.steps();
            (
                rules.check(&mut example.clone(), &mut steps, scratch),
                steps,
            )
        };
        let result = run(&rules, &mut Scratch::default());
        assert_eq!(run(&stored, &mut used), result, "seed {seed}");
        accepted += usize::from(result.0.is_ok());
    }
    assert!(
        (200..1800).contains(&accepted),
        "{accepted} of the writes are accepted"
    );
}

#[test]
fn logic_is_commutative_and_follows_de_morgan_even_with_errors() {
    for_seeds(1000, |seed, rng| {
        let [a, b] = ["(B)"; 2].map(|form| generate(EXPRESSIONS, form, 3, rng));
        let example = random_write(rng);
        let forms = [
            format!("{a} && {b}"),
            format!("{b} && {a}"),
            format!("!(!{a} || !{b})"),
            format!("[0, 1].all(i, i == 0 ? {a} : {b})"),
        ];
        let values = forms.map(|form| evaluate(&form, &example).parse::<bool>().ok());
        assert_eq!(values, [values[0]; 4], "seed {seed}");
    });
}

#[test]
fn a_damaged_expression_is_evaluated_or_rejected_at_a_position_inside_it() {
    for_seeds(3000, |seed, rng| {
        let source = damage(&generate(EXPRESSIONS, "V", 3, rng), rng);
        if let Err(error) = Expression::compile(&source, Revision::First) {
            let line = source.split('\n').nth(error.line - 1).unwrap();
            assert!(error.column <= line.chars().count() + 1, "seed {seed}");
        } else {
            let shown = evaluate(&source, &random_write(rng));
            assert!(
                shown.bytes().all(|byte| matches!(byte, b' '..=b'~')),
                "seed {seed}"
            );
        }
    });
}

/// Rewrites a literal as JSON, which lacks only the escape `\U`.
fn as_json(literal: &str) -> String {
    let mut parts = literal.split("\\U");
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |json, part| {
        let character = char::from_u32(u32::from_str_radix(&part[..8], 16).unwrap()).unwrap();
        format!("{json}{character}{}", &part[8..])
    })
}

#[test]
fn json_means_the_same_as_to_serde_json() {
    for_seeds(5000, |seed, rng| {
        let mut text = generate(JSON, "V", 4, rng);
        if seed % 3 != 0 {
            text = damage(&text, rng);
        }
        let ours = evaluate("new", &write(None, Some(&text), "alice"));
        match serde_json::from_str::<serde_json::Value>(&text) {
            Ok(serde_json::Value::Null) => assert!(ours.contains("is null"), "seed {seed}"),
            Ok(_) if ours.contains("same field twice") => {}
            Ok(theirs) => {
                let json = as_json(&ours);
                let ours: serde_json::Value = serde_json::from_str(&json).unwrap();
                let [ours, theirs] = [ours, theirs].map(|it| it.to_string().replace("-0.0", "0"));
                assert_eq!(ours, theirs, "seed {seed}");
            }
            // We keep such a number as text, and reject only a rule that uses it.
            Err(error) if error.to_string().starts_with("number out of range") => {}
            Err(_) => assert!(
                ours.starts_with("error: the new value"),
                "seed {seed}: {text}"
            ),
        }
    });
}

#[test]
fn a_value_of_the_first_revision_is_the_same_in_the_second() {
    for_seeds(3000, |seed, rng| {
        let name = ["x", "signers", "changes", "written", "onForget"].choose(rng);
        let source = generate(EXPRESSIONS, "V", 4, rng);
        let source = source.replace("(x,", &format!("({},", name.unwrap()));
        let source = source.replace(" x ", &format!(" {} ", name.unwrap()));
        let example = random_write(rng);
        let [first, second] = [Revision::First, Revision::Second].map(|revision| {
            let (expression, mut steps) = (Expression::compile(&source, revision), example.steps());
            let value = expression
                .unwrap()
                .evaluate(&mut example.clone(), &mut steps);
            // The first revision prints a number as it was written.
            let value = value.map(|it| it.replace("1.5e3", "1500"));
            (value, steps.limit() - steps.used())
        });
        assert!(first.0.is_err() || first.0 == second.0, "seed {seed}");
        assert!(second.1 >= first.1, "seed {seed}");
    });
}

#[test]
fn decimals_agree_with_integers_of_thousandths() {
    for_seeds(2000, |seed, rng| {
        let [a, b] = [(); 2].map(|()| rng.random_range(-30..30_i64).pow(rng.random_range(1..5)));
        let mut spell = |it: i64| match rng.random_range(0..3) {
            0 => format!("{it}e-3"),
            1 => format!("{it}.00E-03"),
            _ => format!("{:.4}", it as f64 / 1000.0),
        };
        let new = format!("[{}, {}]", spell(a), spell(b));
        let source = "[new[0] < new[1], new[0] == new[1], (new[0] + new[1]) * 1000, \
                      decimal(new[0] - new[1], 3), new[0] * new[1] * 1e6, int(new.sum())]";
        let (sum, difference, product) = (a + b, a - b, a * b);
        assert_eq!(
            evaluate_in(Revision::Second, source, &write(None, Some(&new), "a")),
            format!(
                "[{}, {}, {sum}, {difference}, {product}, {}]",
                a < b,
                a == b,
                sum / 1000
            ),
            "seed {seed}"
        );
    });
}

#[test]
fn every_day_of_four_centuries_follows_the_previous_one() {
    let mut previous = "1899-12-31T00:00:00Z".to_owned();
    // 1900 began 25,567 days before 1970.
    for day in -25_567..-25_567 + 146_097 {
        let time = time::Timestamp::at(day * 86_400).unwrap();
        let text = time.to_text();
        assert_eq!(time::Timestamp::read(text.as_bytes()), Some(time), "{text}");
        assert!(text > previous, "{text}");
        previous = text;
    }
    assert_eq!(previous, "2299-12-31T00:00:00Z");
}

#[test]
fn a_damaged_pattern_number_or_time_is_evaluated_or_rejected() {
    let texts = [
        r"^(?:a|[^b-d\d-]e?){1,3}\w*.+?$",
        "2024-02-29T23:59:59.25-01:30",
        "-30d1h2m3.5s4ms",
        "-120.050e-12",
    ];
    for_seeds(3000, |seed, rng| {
        let text = damage(&damage(texts[seed as usize % 4], rng), rng);
        let source = match seed % 4 {
            0 => format!("key.matches(r\"\"\"{text}\"\"\")"),
            1 => "timestamp(string(timestamp(new))) == timestamp(new)".to_owned(),
            2 => "duration(string(duration(new))) == duration(new)".to_owned(),
            _ => "new + new - new == new && new <= new".to_owned(),
        };
        let new = if seed % 4 == 3 {
            text
        } else {
            format!("{text:?}")
        };
        if Expression::compile(&source, Revision::Second).is_ok() {
            let value = evaluate_in(Revision::Second, &source, &write(None, Some(&new), "a"));
            assert!(value != "false" || seed % 4 == 0, "seed {seed}");
        }
    });
}
