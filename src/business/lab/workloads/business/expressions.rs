//! Random rules, and random values for them to judge.
//!
//! Most rules accept most values, so that writes both pass and fail. The rest are false, overflow,
//! divide by zero, miss a field or run out of steps.

use consortium_rules::RuleSet;
use consortium_sim::Rng;

use super::{KEYS, prefix};

/// Returns `rules` with one more random rule. `members` are the names that it may ask for.
pub(super) fn with_another(rules: &RuleSet, members: &[String], rng: &mut Rng) -> RuleSet {
    let first = condition(2, members, rng);
    let second = condition(1, members, rng);
    let expression = match rng.below(3) {
        0 => format!("old == null || {first}"),
        1 => format!("new == null || {first} || {second}"),
        _ => format!("{first} || !({second})"),
    };

    let mut rules = rules.clone();
    let message = format!("rule {}", rules.rules().len());
    let added = rules.add(&message, &expression);
    added.expect("a generated rule must compile");
    rules
}

fn condition(depth: u8, members: &[String], rng: &mut Rng) -> String {
    if depth > 0 && rng.per_mille(400) {
        let one = condition(depth - 1, members, rng);
        let other = condition(depth - 1, members, rng);
        return format!("({one} {} {other})", ["&&", "||"][rng.index(2)]);
    }

    match rng.below(8) {
        0 => format!("signed('{}')", members[rng.index(members.len())]),
        1 => format!("{} != null", other_key(rng)),
        2 => format!("new.tags.exists(tag, tag >= {})", number(rng)),
        3 => "new.tags.all(a, new.tags.all(b, new.tags.all(c, a + b + c >= 0)))".into(),
        _ => {
            let comparison = ["<=", ">=", "!="][rng.index(3)];
            format!("{} {comparison} {}", number(rng), number(rng))
        }
    }
}

fn number(rng: &mut Rng) -> String {
    match rng.below(9) {
        0 => "old.n".into(),
        1 => format!("{}.n", other_key(rng)),
        2 => "height % 8".into(),
        3 => "now % 8".into(),
        4 => "8 / new.n".into(),
        5 => "new.n * new.n".into(),
        6 => rng.below(8).to_string(),
        _ => "new.n".into(),
    }
}

fn other_key(rng: &mut Rng) -> String {
    let function = ["get", "after"][rng.index(2)];
    let prefix = prefix(rng.index(2));
    format!("{function}('{prefix}' + string(new.n % {KEYS}))")
}

/// Returns a value for a space with rules.
pub(super) fn value(rng: &mut Rng) -> String {
    let (n, tags) = match rng.below(20) {
        0 => return "not JSON".into(),
        1 => return "{}".into(),
        2 => (u64::MAX / 2, 1),
        // A rule with three nested loops runs out of steps on this many tags.
        3 => (1, 20),
        _ => (rng.below(8), rng.below(4)),
    };

    let tags = Vec::from_iter((0..tags).map(|_| rng.below(8)));
    format!(r#"{{"n": {n}, "tags": {tags:?}}}"#)
}
