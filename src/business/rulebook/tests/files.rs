//! Tests the syntax of the file, its errors, its limits and its JSON Schema.

use consortium_records::{Keep, Mode, Who};
use consortium_testing::tiered;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::{EVERYTHING, PACKS, assert_passes, assert_refused, parse, with_space};
use crate::{Rulebook, TEXT_BYTES_MAX};

type TextOfSize<'a> = &'a dyn Fn(usize) -> String;

/// Mistakes in a space that the schema also finds, each with its line and a part of its message.
const MALFORMED: [(&str, usize, &str); 25] = [
    ("writer = ['bob']", 3, "did you mean 'writers'?"),
    ("colour = 1", 3, "use one of description, owner"),
    ("writers = 'bob'", 3, "writers must be a list"),
    ("writers = ['a',\n'a']", 4, "has a twice"),
    ("writers = ['a,b']", 3, "as a list"),
    ("readers = ['everybody']", 3, "leave it out"),
    ("hide_keys = true", 3, "add readers"),
    ("mode = 'apend-only'", 3, "did you mean 'append-only'?"),
    ("forgettable = 'yes'", 3, "true or false"),
    ("keep_versions = 0", 3, "from 1 to"),
    ("keep_for = '3 months'", 3, "\"90 days\""),
    ("prefix = ''", 3, "1 to 1,024"),
    ("prefix_hex = 'f'", 3, "pairs of hex digits"),
    ("prefix = 'a'\nprefix_hex = 'ff'", 4, "either"),
    ("key = '{a}'", 3, "declares none"),
    ("fields = {}", 3, "at least one field"),
    ("fields.a = 'text!'", 3, "did you mean 'text'?"),
    ("fields.'a b' = 'text'", 3, "cannot name a field"),
    ("fields.in = 'text'", 3, "cannot name a field"),
    ("fields.a = { optional = true }", 3, "exactly one of"),
    ("fields.a = { type = 'text', places = 2 }", 3, "only the"),
    ("fields.a.lines.b.lines.c = 'text'", 3, "contain lines"),
    ("[spaces.Big]\nowner = 'a'", 3, "SQL table"),
    ("[spaces.t]", 3, "needs owner"),
    ("[[spaces.s.cases]]\nname = 'a'\nnew = 1", 3, "accepted"),
];

/// Mistakes that only the parser finds.
const INCONSISTENT: [(&str, usize, &str); 19] = [
    ("[spaces.t]\nowner = ['a', 'b/c']", 4, "must be members"),
    ("[spaces.t]\nowner = 'a'\nprefix = 's'", 3, "overlaps 's/'"),
    ("prefix = '_tables/alice/'", 3, "shared tables"),
    ("readers = []\nprefix = 'secret/'", 4, "_private/OWNER/"),
    ("readers = []\nmode = 'append-only'", 4, "cannot be append"),
    ("keep_for = '137 years'", 3, "136 years"),
    ("description = \"a\\u202eb\"", 3, "control characters"),
    ("fields = { a = 'text', A = 'text' }", 3, "letter case"),
    ("fields.a.refers_to = 'z'", 3, "no space 'z'"),
    (
        "readers = []\nhide_keys = true\nfields.a.refers_to = 's'",
        5,
        "hides its keys",
    ),
    ("fields.ab = 'text'\nkey = '{ac}'", 4, "mean 'ab'?"),
    ("fields.a = 'time'\nkey = '{a}'", 4, "can contain only"),
    (
        "fields.a = { type = 'text', optional = true }\nkey = '{a}'",
        4,
        "cannot be optional",
    ),
    (
        "fields = { a = 'text', b = 'text' }\nkey = '{a}{b}'",
        4,
        "same key",
    ),
    (
        "fields = { a.one_of = ['x-y'], b = 'text' }\nkey = '{a}-{b}'",
        4,
        "another separator",
    ),
    (
        "rules.a = '''\ntrue &&\n  nwe.x'''",
        5,
        "unknown name 'nwe'",
    ),
    (
        "fields.a = 'text'\nrules.'a must be text' = 'true'",
        4,
        "two rules have this message",
    ),
    (
        "[[spaces.s.cases]]\nname = 'a'\nnew = {}\naccepted = true\nstate.z.k = 1",
        7,
        "no space 'z'",
    ),
    ("rules.a = 'true'\nrules.a = 'true'", 4, "duplicate"),
];

#[test]
fn the_settings_have_their_defaults_and_their_meanings() {
    let rulebook = parse(EVERYTHING);
    let who = |name: &str| name.parse::<Who>().unwrap();
    let [orders, invoices, prices, log] = rulebook.spaces() else {
        panic!("four spaces");
    };

    assert_eq!(rulebook.title(), Some("Every setting and every type"));
    assert_eq!(
        Vec::from_iter(rulebook.members()),
        ["auditor", "buyer", "seller"]
    );
    assert_eq!(
        rulebook.space_of(b"seller/invoices/1").unwrap().name,
        "invoices"
    );
    assert!(rulebook.space_of(b"seller/").is_none());

    assert_eq!(orders.owner, who("buyer,seller"));
    assert_eq!(
        orders.settings.writers,
        [who("buyer"), who("seller")].into()
    );
    let keep = Keep {
        versions: 10,
        seconds: 7 * 36_525 * 864,
    };
    assert_eq!(orders.settings.keep, keep);
    assert!(orders.fields.iter().all(|field| field.is_fixed));

    assert!(invoices.is_enforced() && invoices.readers.is_none());
    assert_eq!(invoices.written_rules.len(), 1);

    assert_eq!(prices.prefix, "_private/seller/prices/");
    let readers = [who("buyer"), who("seller/sales")].into();
    assert_eq!(prices.readers, Some(readers));
    assert!(prices.hides_keys && prices.settings.is_forgettable && !prices.is_enforced());

    assert_eq!(log.prefix, &b"\xff\0"[..]);
    assert_eq!(log.settings.mode, Mode::Grow);
}

#[test]
fn an_error_names_its_line_and_what_to_do() {
    for (rest, line, part) in MALFORMED.into_iter().chain(INCONSISTENT) {
        let error = Rulebook::parse(&with_space(rest)).expect_err(rest);
        assert_eq!(error.line, line, "{rest}: {error}");
        assert!(error.message.contains(part), "{rest}: {error}");
    }
}

#[test]
fn a_file_saved_on_windows_gives_the_same_rulebook() {
    let text = EVERYTHING.replace("\"due\" || ", "\"due\"\n  || ");
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    assert_eq!(
        format!("{:?}", parse(&windows)),
        format!("{:?}", parse(&text))
    );
}

#[test]
fn an_invisible_character_is_refused_even_in_a_comment() {
    for character in "\r\0\u{ad}\u{200b}\u{200d}\u{202e}\u{2066}\u{feff}\u{e0041}".chars() {
        let error = Rulebook::parse(&with_space(&format!("# é{character}."))).unwrap_err();
        assert_eq!((error.line, error.column), (3, 4), "{error}");
        assert!(error.message.contains("invisible"), "{error}");
    }
}

#[test]
fn each_limit_admits_its_value_and_no_more() {
    let repeated = |count, line: &dyn Fn(usize) -> String| String::from_iter((0..count).map(line));
    let spaces = |count| repeated(count, &|n| format!("spaces.s{n}.owner = 'a'\n"));
    let rules = |count| with_space(&repeated(count, &|n| format!("rules.r{n} = 'true'\n")));
    let case = "[[spaces.s.cases]]\nname = 'a'\nnew = 1\naccepted = true\n";
    let cases = |count| with_space(&case.repeat(count));

    // The stored form adds 2 bytes for the set, and 3 for a rule. The rule has 10 and its filler.
    let sized = |name: &str, bytes: usize| {
        let filler = "x".repeat(bytes - 15);
        format!("[spaces.{name}]\nowner = 'a'\nrules.r = 'key != \"{filler}\"'\n")
    };
    let one_space = |bytes| sized("s", bytes);
    let all_spaces = |bytes| {
        let parts = [
            ("a", 16_000),
            ("b", 16_000),
            ("c", 16_000),
            ("d", bytes - 48_000),
        ];
        String::from_iter(parts.map(|(name, bytes)| sized(name, bytes)))
    };

    let limits: [(TextOfSize<'_>, usize, &str); 6] = [
        (&|bytes| "#".repeat(bytes), TEXT_BYTES_MAX, "65,536 bytes"),
        (&spaces, 64, "64 spaces"),
        (&rules, 128, "128 rules"),
        (&cases, 256, "256 test cases"),
        (&one_space, 16_384, "16,384 bytes"),
        (&all_spaces, 61_440, "61,440 bytes"),
    ];
    for (text, limit, part) in limits {
        parse(&text(limit));
        assert_refused(&text(limit + 1), part);
    }
}

#[test]
fn a_damaged_file_is_checked_or_rejected_at_one_of_its_lines() {
    let whole = format!("edition = 2\n{EVERYTHING}");
    let words = Vec::from_iter(whole.split_inclusive([' ', '\n', '"', '.']));
    for seed in 0..tiered(200, 20_000) {
        println!("seed {seed}");
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut damaged = words.clone();
        let index = rng.random_range(0..words.len());
        damaged[index] = words[rng.random_range(0..words.len())];

        let text = damaged.concat();
        match Rulebook::parse(&text) {
            Ok(rulebook) => drop(rulebook.check()),
            Err(error) => assert!(error.line <= text.split('\n').count(), "{error}"),
        }
    }
}

/// Converts TOML as editors do, for which a date is a string.
fn as_json(value: toml::Value) -> Value {
    if let toml::Value::Table(table) = value {
        let fields = table.into_iter();
        return fields.map(|(name, field)| (name, as_json(field))).collect();
    }
    if let toml::Value::Array(items) = value {
        return items.into_iter().map(as_json).collect();
    }
    match value.as_datetime() {
        Some(time) => time.to_string().into(),
        None => serde_json::to_value(value).unwrap(),
    }
}

#[test]
fn the_schema_accepts_what_the_parser_does_and_finds_malformed_settings() {
    let schema = include_str!("../../../../docs/reference/rulebook.schema.json");
    let mut schemas = boon::Schemas::new();
    let mut compiler = boon::Compiler::new();
    let schema = serde_json::from_str(schema).unwrap();
    compiler.add_resource("urn:rulebook", schema).unwrap();
    let index = compiler.compile("urn:rulebook", &mut schemas).unwrap();
    let validate = |text: &str| {
        let json = as_json(toml::Value::Table(text.parse().unwrap()));
        let result = schemas.validate(&json, index);
        result.map_err(|error| format!("{error:#}"))
    };

    let second = |text: &str| format!("edition = 2\n{text}");
    for text in ["", PACKS, EVERYTHING] {
        assert!(validate(text).is_err());
        assert_eq!(validate(&second(text)), Ok(()));
    }
    for text in [super::derived::CONSTRUCTION, manual_example()] {
        assert_eq!(validate(text), Ok(()));
    }
    for (rest, ..) in MALFORMED {
        assert!(validate(&second(&with_space(rest))).is_err(), "{rest}");
    }
}

fn manual_example() -> &'static str {
    let manual = include_str!("../../../../docs/reference/rulebook.md");
    let (_, rest) = manual.split_once("```toml\n").unwrap();
    rest.split_once("```").unwrap().0
}

#[test]
fn the_example_of_the_manual_passes_its_check() {
    let report = assert_passes(manual_example());
    assert_eq!(report.warnings, []);
}
