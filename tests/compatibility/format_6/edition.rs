//! Pins what a rulebook of edition 2 compiles to, and the limits of its file.
//!
//! Approvers compare the ledger's rules with their own compilation. Private rules never reach the
//! ledger, but every release must find the same breaches with them.

use consortium_crypto::sha256;
use consortium_rulebook::Rulebook;

#[test]
fn a_rulebook_compiles_to_the_same_public_and_private_rules() {
    let rulebook = Rulebook::parse(include_str!("rulebook.toml")).expect("a valid rulebook");

    let mut compiled = String::new();
    for space in rulebook.spaces() {
        compiled += &format!("[{}]\n", space.name);
        for group in &space.groups {
            compiled += &format!("group {}: {}\n", group.name, group.fields.join(", "));
        }
        for rule in space.rule_set.rules() {
            compiled += &format!("public: {}\n  {}\n", rule.message(), rule.expression());
        }
        for rule in &space.private_rules {
            compiled += &format!("private: {}\n  {}\n", rule.message, rule.expression);
        }
    }
    assert!(
        compiled == include_str!("compiled.txt"),
        "this differs from compiled.txt:\n{compiled}"
    );
}

/// If a new release of the time zone database fails this, add the zone to `UNPINNED_RULES`.
#[test]
fn the_named_time_zones_keep_their_rules() {
    let zones = include_str!("../../../src/business/verifier/rules/unpinned-zones.txt");
    let lines = zones.split_inclusive('\n');
    let frozen: String = lines.filter(|line| !line.starts_with('#')).collect();
    assert_eq!(
        sha256(&[frozen.as_bytes()]).to_string(),
        "d965bc270dcb67831224f817dea29d613bdf81782969d8a44273cc8d08714ce1"
    );

    for line in frozen.lines() {
        let (rule, names) = line.split_once(' ').expect("a rule has a zone");
        for name in names.split(' ') {
            let rulebook = Rulebook::parse(&format!("edition = 2\ntime_zone = '{name}'"));
            let rulebook = rulebook.expect(name);
            assert_eq!(rulebook.named_zone().expect(name).rule, rule, "{name}");
        }
    }
}

#[test]
fn a_rulebook_has_its_limits() {
    const SPACE: &str = "edition = 2\n[spaces.s]\nowner = 'alice'\nfields.n = 'integer'\n\
                         fields.up = { refers_to = 's' }\n";
    fn numbered(count: usize, line: &str) -> String {
        (0..count)
            .map(|number| line.replace('#', &number.to_string()))
            .collect()
    }

    type Settings = fn(usize) -> String;
    let limits: [(&str, usize, Settings); 4] = [
        ("references", 4, |n| {
            format!("rules.r = '{}n > 0'", "up.".repeat(n))
        }),
        ("label", 60, |n| format!("label = '{}'", "é".repeat(n))),
        ("actions", 16, |n| {
            numbered(n, "actions.a# = { by = ['alice'], asks = ['n'] }\n")
        }),
        ("totals", 64, |n| {
            numbered(n, "fields.f# = 'integer'\ntotals.t# = { sum = 's.f#' }\n")
        }),
    ];
    for (limit, most, settings) in limits {
        let parse = |count| Rulebook::parse(&format!("{SPACE}{}", settings(count)));
        parse(most).expect(limit);
        assert!(parse(most + 1).is_err(), "{limit}");
    }
}
