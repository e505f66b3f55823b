//! Tests that an export describes any spaces exactly, and keeps what it can of the previous text.

use consortium_application::records::{Keep, Mode};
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
fn ledger_of(text: &str) -> Vec<ExistingSpace> {
    let existing = |space: &Space| {
        let space = space.clone();
        ExistingSpace::from_parts(
            space.prefix,
            space.owner,
            space.settings,
            space.rule_set,
            space.readers,
            space.hides_keys,
        )
    };
    parse(text).spaces().iter().map(existing).collect()
}

/// Exports `spaces`, and checks that the result declares exactly them.
#[track_caller]
fn exported(previous: Option<&str>, spaces: &[ExistingSpace]) -> String {
    let text = export(previous, spaces).unwrap_or_else(|error| panic!("{error}: {spaces:?}"));
    let book = parse(&text);
    assert_eq!(book.spaces().len(), spaces.len(), "{text}");
    for expected in spaces {
        let space = book.space_of(&expected.prefix).expect(&text);
        assert_eq!(space.prefix, expected.prefix, "{text}");
        assert_eq!(space.owner, expected.owner, "{text}");
        assert_eq!(space.settings, expected.settings, "{text}");
        assert_eq!(space.readers, expected.readers, "{text}");
        assert_eq!(space.hides_keys, expected.hides_keys, "{text}");
        assert_eq!(space.rule_set.to_bytes(), expected.rule_set.to_bytes());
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
fn random_space(rng: &mut ChaCha8Rng, number: u8) -> ExistingSpace {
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

    let rules = random_rules(rng);
    let readers = is_confidential.then_some(readers);
    let hides_keys = is_confidential && rng.random();
    ExistingSpace::from_parts(prefix.into(), owner, settings, rules, readers, hides_keys)
}

#[test]
fn any_spaces_are_exported_exactly() {
    for seed in 0..tiered(150, 10_000) {
        println!("seed {seed}");
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let spaces = Vec::from_iter((0..rng.random_range(0..=4)).map(|n| random_space(rng, n)));
        let text = exported(None, &spaces);
        assert_eq!(exported(Some(&text), &spaces), text);
    }
}

#[test]
fn any_drift_is_exported_exactly_by_editing_the_previous_text() {
    let inline = "# Kept\nspaces = { a = { owner = 'alice', fields = { m = 'member' } }, \
                  b.owner = 'bob', b.rules = { r = 'true' }, b.fields.a.refers_to = 'a' }";
    for seed in 0..tiered(60, 5000) {
        println!("seed {seed}");
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let previous = [EVERYTHING, PACKS, inline][seed as usize % 3];

        let mut spaces = ledger_of(previous);
        spaces.retain(|_| rng.random_bool(0.8));
        for space in &mut spaces {
            let other = random_space(rng, 0);
            match rng.random_range(0..6) {
                0 => space.rule_set = other.rule_set,
                1 => space.settings.writers = other.settings.writers,
                2 => space.settings.keep = other.settings.keep,
                3 => {
                    space
                        .readers
                        .iter_mut()
                        .for_each(|readers| readers.extend(owners(&other.owner)));
                    space.owner = other.owner;
                }
                _ => {}
            }
        }
        spaces.push(random_space(rng, 1));

        // The export must not have started again from an empty text.
        let text = exported(Some(previous), &spaces);
        assert_eq!(updated(previous, &spaces).as_ref(), Ok(&text));
        assert_eq!(text.lines().next(), previous.lines().next());
    }
}

#[test]
fn a_first_export_reads_like_a_written_rulebook() {
    let written = "[spaces.invoices]\nowner = [\"alice\", \"bob\"]\nwriters = [\"bob\"]\n\
                   mode = \"once\"\nkeep_for = \"90 days\"\n\n\
                   [spaces.invoices.rules]\n\"it is due\" = 'new.status == \"due\"'\n\n\
                   [spaces.deals]\nowner = \"bob\"\nwriters = [\"bob\"]\nreaders = [\"bob\"]\n";
    assert_eq!(exported(None, &ledger_of(written)), written);
    assert_eq!(
        exported(Some("not a rulebook"), &ledger_of(written)),
        written
    );
}

#[test]
fn only_what_has_drifted_is_rewritten() {
    let windows = EVERYTHING.replace('\n', "\r\n");
    assert_eq!(exported(Some(&windows), &ledger_of(EVERYTHING)), windows);

    let last_rule = "signed(\"buyer\")\n'''\n";
    let more_rules = format!("{last_rule}\"added\" = 'true'\n");
    for (from, to) in [
        ("keep_versions = 10", "keep_versions = 20"),
        ("mode = \"append-only\"\n", ""),
        (last_rule, &more_rules),
    ] {
        let expected = EVERYTHING.replace(from, to);
        assert_eq!(exported(Some(EVERYTHING), &ledger_of(&expected)), expected);
    }
}

#[test]
fn types_and_cases_survive_a_change_of_the_members_or_of_other_spaces() {
    let with = |change: &dyn Fn(&mut Vec<ExistingSpace>)| {
        let mut spaces = ledger_of(PACKS);
        change(&mut spaces);
        let text = exported(Some(PACKS), &spaces);
        assert_eq!(parse(&text).check().passed, 2, "{text}");
        text
    };

    let text = with(&|spaces| spaces[1].settings.writers.extend([who("pharmacy")]));
    let choice = r#"holder = { one_of = ["haulier", "hospital", "maker", "wholesaler"] }"#;
    assert!(text.contains(choice), "{text}");
    let comment = "# In the space packs, the export replaced the type \"member\"";
    assert_eq!(text.matches(comment).count(), 1, "{text}");

    let text = with(&|spaces| assert!(spaces[1].settings.writers.remove(&who("hospital"))));
    assert!(text.contains("members = [") && text.contains("type = \"member\""));

    let text = with(&|spaces| spaces[0].rule_set = RuleSet::default());
    assert!(!text.contains("batches.fields") && text.contains("packs.fields"));
    assert!(text.contains("removed the types of the space batches"));
}

#[test]
fn the_type_member_is_kept_unless_a_company_is_new() {
    let with = |writers: &str| {
        format!("[spaces.s]\nowner = 'a'\nwriters = [{writers}]\nfields = {{ m = 'member' }}")
    };
    let previous = with("'a', 'd'");
    for (writers, is_kept) in [
        (["a", "d/erp"], true),
        (["a", "a"], true),
        (["a", "b"], false),
    ] {
        let mut spaces = ledger_of(&previous);
        spaces[0].settings.writers = writers.map(who).into();
        let text = exported(Some(&previous), &spaces);
        assert_eq!(text.contains("m = 'member'"), is_kept, "{text}");
        assert_eq!(text.contains("# In the space s,"), !is_kept, "{text}");
    }
}

#[test]
fn more_spaces_than_a_rulebook_can_have_are_an_error() {
    let space = |number| ledger_of(&format!("spaces.s{number}.owner = 'a'")).remove(0);
    let error = export(None, &Vec::from_iter((0..65).map(space))).unwrap_err();
    assert!(error.to_string().contains("at most 64 spaces"), "{error}");
}

#[test]
fn an_edited_text_that_is_too_long_is_an_error() {
    let start = "[spaces.s]\nowner = 'a'\n#";
    let previous = format!("{start}{}\n", "x".repeat(65_535 - start.len()));
    let mut spaces = ledger_of(&previous);
    spaces[0].settings.writers.insert(who("b"));

    let error = export(Some(&previous), &spaces).unwrap_err();
    assert!(error.to_string().contains("65,536 bytes"), "{error}");
}

#[test]
fn formulas_and_totals_are_kept_or_the_export_fails() {
    let text = "edition = 2
time_zone = 'Europe/London'
[spaces.accounts]
owner = 'alice'
fields = { limit = { type = 'integer', default = 5 } }
totals = { spent = { sum = 'payments.gross' } }
rules = { covered = 'spent <= limit' }
[spaces.payments]
owner = 'alice'
fields.account.refers_to = 'accounts'
fields.net = 'integer'
fields.gross = { type = 'integer', computed = 'net * 2' }
";
    let mut spaces = ledger_of(text);
    spaces[0].settings.writers.insert(who("bob"));
    spaces[0].rule_set.add("added", "true").unwrap();
    let drifted = exported(Some(text), &spaces);
    for kept in [
        "Europe/London",
        "default = 5",
        "'spent <= limit'",
        "net * 2",
    ] {
        assert!(drifted.contains(kept), "{drifted}");
    }

    for index in 0..2 {
        let mut spaces = ledger_of(text);
        spaces[index].rule_set = RuleSet::default();
        assert!(export(Some(text), &spaces).is_err(), "{index}");
    }
}
