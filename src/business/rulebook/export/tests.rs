//! Tests that an export describes any spaces exactly, and keeps the previous text.

use std::collections::BTreeSet;

use consortium_records::{Keep, Mode, Rules, Who};
use consortium_rules::Revision;
use consortium_testing::tiered;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::tests::{EVERYTHING, PACKS, parse};

fn who(name: &str) -> Who {
    name.parse().unwrap()
}

/// Returns the spaces of a ledger on which `text` is in effect.
fn ledger_of(text: &str) -> Vec<SpaceTerms> {
    parse(text).spaces().iter().map(Space::terms).collect()
}

/// Exports `spaces`, and checks that the result has edition 2 and declares each of them.
#[track_caller]
fn exported(previous: &str, spaces: &[SpaceTerms]) -> String {
    let text = export(previous, spaces).unwrap_or_else(|error| panic!("{error}: {spaces:?}"));
    assert_eq!(parse(&text).edition(), Edition::Second, "{text}");
    let declared = ledger_of(&text);
    for expected in spaces {
        assert!(declared.contains(expected), "{expected:?}\n{text}");
    }
    text
}

fn random_text(rng: &mut ChaCha8Rng, count_max: usize) -> String {
    let pieces = [
        "a",
        "B",
        "7",
        " ",
        "_",
        ".",
        "é",
        "'",
        "'''",
        "\\",
        "#",
        "{",
        "\u{200d}",
        "\u{e0041}",
    ];
    let count = rng.random_range(1..=count_max);
    String::from_iter((0..count).map(|_| *pieces.choose(rng).unwrap()))
}

fn random_who(rng: &mut ChaCha8Rng) -> Who {
    match rng.random_range(0..5) {
        0 => who(&hex::encode(rng.random::<[u8; 32]>())),
        1 => who(&format!("bob/{}\"\u{202e}", random_text(rng, 3))),
        2 => who(&random_text(rng, 3)),
        _ => who(["alice", "bob", "seller", "buyer"].choose(rng).unwrap()),
    }
}

fn random_rules(rng: &mut ChaCha8Rng) -> RuleSet {
    let revision = *[Revision::First, Revision::Second].choose(rng).unwrap();
    let mut set = RuleSet::new(revision);
    for _ in 0..rng.random_range(0..4) {
        let generated = ["a record cannot be deleted", "year must be a whole number"];
        let message = match generated.get(rng.random_range(0..5)) {
            Some(message) => (*message).to_owned(),
            None => random_text(rng, 5),
        };
        let comment = random_text(rng, 4);
        let expression = match rng.random_range(0..4) {
            0 => "new != null".into(),
            1 => "key != 'a'".into(),
            2 => format!("true // {comment}"),
            _ => format!("key != \"\\r\" // {comment}\n\t|| [1].all(signers, signers > 0)"),
        };

        // A repeated message leaves the set unchanged.
        set.add(&message, &expression).ok();
    }
    set
}

/// Returns a space whose prefix overlaps none with another `number`.
fn random_space(rng: &mut ChaCha8Rng, number: u8) -> SpaceTerms {
    let is_confidential = rng.random_bool(0.3);
    let mut prefix = Vec::new();
    if is_confidential || rng.random_bool(0.1) {
        prefix.extend(b"_private/bob/");
    }
    prefix.extend([b"!$%&"[usize::from(number)]]);
    match rng.random_range(0..4) {
        0 => prefix.extend(rng.random::<[u8; 3]>()),
        1 => prefix.extend(random_text(rng, 60).bytes()),
        _ => prefix.extend(b"orders/"),
    }

    let owner = match rng.random_range(0..4) {
        0 => who("Zoe,alice,bob"),
        _ => random_who(rng),
    };
    let mut writers = BTreeSet::from_iter((0..rng.random_range(0..4)).map(|_| random_who(rng)));
    writers.extend(rng.random_bool(0.2).then_some(Who::Everybody));
    let readers = BTreeSet::from_iter((0..rng.random_range(0..3)).map(|_| random_who(rng)));

    let is_forgettable = rng.random_bool(0.3);
    let mode_count = if is_forgettable || is_confidential {
        2
    } else {
        3
    };
    let limits = [0, 1, 60, 86_400, 31_557_600, u32::MAX, rng.random()];
    let settings = Rules {
        writers,
        mode: [Mode::Change, Mode::Once, Mode::Grow][rng.random_range(0..mode_count)],
        keep: Keep {
            versions: *limits.choose(rng).unwrap(),
            seconds: *limits.choose(rng).unwrap(),
        },
        is_forgettable,
    };

    let mut terms = SpaceTerms::new(prefix.into(), owner, settings);
    terms.rule_set = random_rules(rng).to_bytes().into();
    terms.readers = is_confidential.then(|| &readers | &owners(&terms.owner));
    terms.hides_keys = is_confidential && rng.random();
    terms
}

#[test]
fn any_spaces_are_exported_exactly() {
    let inline = "# Kept\nspaces = { a = { owner = 'alice', fields = { m = 'member' } }, \
                  b.owner = 'bob', b.rules = { r = 'true' }, b.fields.a.refers_to = 'a' }";
    for seed in 0..tiered(100, 10_000) {
        println!("seed {seed}");
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let previous = ["", "", "", PACKS, inline][seed as usize % 5];
        let spaces = Vec::from_iter((0..rng.random_range(0..=4)).map(|n| random_space(rng, n)));

        let text = exported(previous, &spaces);
        let count = parse(previous).spaces().len() + spaces.len();
        assert_eq!(parse(&text).spaces().len(), count, "{text}");
        assert!(text.contains(previous.lines().next().unwrap_or_default()));
        assert_eq!(exported(&text, &spaces), text);
    }
}

#[test]
fn a_first_export_reads_like_a_written_rulebook() {
    let written = "edition = 2\n\n\
                   [spaces.invoices]\nowner = [\"alice\", \"bob\"]\nwriters = [\"bob\"]\n\
                   mode = \"once\"\nkeep_for = \"90 days\"\n\n\
                   [spaces.invoices.rules]\n\"it is due\" = 'new.status == \"due\"'\n\n\
                   [spaces.deals]\nowner = \"bob\"\nwriters = [\"bob\"]\nreaders = [\"bob\"]\n";
    assert_eq!(exported("", &ledger_of(written)), written);
}

#[test]
fn a_text_of_edition_1_changes_only_its_edition() {
    let text = exported(EVERYTHING, &ledger_of(EVERYTHING));
    assert_eq!(text, format!("edition = 2\n\n{EVERYTHING}"));

    let stated = "edition = 1 # old\nspaces.s.owner = 'a'\n";
    assert_eq!(exported(stated, &[]), stated.replace('1', "2"));
}

#[test]
fn a_setting_that_edition_2_refuses_is_left_to_the_authors() {
    let previous = "[spaces.s]\nowner = 'a'\n\
                    fields.f = { type = 'text', readers = ['a'], fixed = true, erasable = true }\n";
    let text = export(previous, &[]).unwrap();
    assert_eq!(Rulebook::parse(&text).unwrap_err().line, 5);

    let result = export("", &ledger_of(previous));
    assert!(matches!(result, Err(ExportError::PrivateFields { .. })));
}

#[test]
fn spaces_beyond_the_limits_of_a_rulebook_are_an_error() {
    let space = |number| ledger_of(&format!("spaces.s{number}.owner = 'a'")).remove(0);
    let error = export("", &Vec::from_iter((0..65).map(space))).unwrap_err();
    assert!(error.to_string().contains("at most 64 spaces"), "{error}");

    let previous = format!("#{}\n", "x".repeat(65_530));
    let error = export(&previous, &[space(0)]).unwrap_err();
    assert!(error.to_string().contains("65,536 bytes"), "{error}");
}
