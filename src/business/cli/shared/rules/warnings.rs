//! Warns about rules that compile, but probably do not protect what their author thinks they do.
//!
//! The ledger accepts such rules, because it cannot know what is intended, and because the spaces
//! that they read can change later.

use consortium_business_procedures::effects::is_part_lookup;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::output::say;
use consortium_cli::shell::terminal;
use consortium_confidential::PRIVATE;
use consortium_records::unstable::is_total_key;
use consortium_records::{self as records, Who};
use consortium_rulebook::Rulebook;
use consortium_rules::warnings::{self, Protection};
use consortium_rules::{Read, RuleSet};

/// A space that exists or is about to be created: its prefix and its access rules.
#[derive(Clone, Copy)]
pub(crate) struct Access<'a> {
    pub(crate) prefix: &'a [u8],
    pub(crate) rules: &'a records::Rules,
}

impl Access<'_> {
    pub(crate) fn hides_values(&self) -> bool {
        self.rules.is_forgettable || self.prefix.starts_with(PRIVATE.as_bytes())
    }

    /// Returns whether everybody may write, unless a rule forbids it.
    pub(crate) fn admits_everybody(&self) -> bool {
        self.rules.writers.contains(&Who::Everybody)
    }
}

/// Prints the warnings that need no ledger. `is_hidden` says whether the values are hidden.
pub(crate) fn offline(rules: &RuleSet, is_hidden: bool) {
    for rule in rules.rules().iter().filter(|rule| rule.divides_amount()) {
        say(format!("warning: {}", warnings::division(rule)));
    }
    if is_hidden {
        of_hidden_values(rules);
    }

    // With any prefix for the rules' own space, only reads that can reach any key have none.
    for read in rules
        .reads(b"/")
        .iter()
        .filter(|read| read.prefix.is_empty())
    {
        of_read(rules, read, None, None).into_iter().for_each(say);
    }
}

/// Fails if a rule would silently drop the cents of an amount such as `13.00`.
pub(crate) fn refuse_divisions(rules: &RuleSet) -> Result<(), Failure> {
    let Some(rule) = rules.rules().iter().find(|rule| rule.divides_amount()) else {
        return Ok(());
    };
    let what = warnings::division(rule);
    Err(Failure::usage(
        ErrorName::InvalidRules,
        what,
        "correct the rule",
    ))
}

/// Prints a warning for each rule that cannot work in a space whose values are hidden.
pub(crate) fn of_hidden_values(rules: &RuleSet) {
    for rule in rules.rules().iter().filter(|rule| rule.uses_contents()) {
        say(format!("warning: {}", warnings::hidden_contents(rule)));
    }
}

/// Returns the warning about a `read` of one of `rules`. `space` is the space that contains all the
/// keys that it can reach, if there is one. The `rulebook` may limit the writers of that space.
pub(crate) fn of_read(
    rules: &RuleSet,
    read: &Read,
    space: Option<Access<'_>>,
    rulebook: Option<&Rulebook>,
) -> Option<String> {
    // The generated rules for private fields look up keys that only their writer can create, and
    // nobody can write a total.
    if is_part_lookup(rules, read) || is_total_key(&read.prefix) {
        return None;
    }

    let rule = &rules.rules()[read.rule];
    let protection = space.map(|space| Protection {
        is_open: space.admits_everybody() && writer_fields(rulebook, space.prefix).is_empty(),
        hides_values: space.hides_values(),
    });

    let prefix = terminal::bytes(&read.prefix);
    let warning = warnings::read(rule, read, &prefix, protection)?;
    Some(format!("warning: {warning}"))
}

/// Returns the fields to whose companies `rulebook` limits the writers of the space at `prefix`.
pub(crate) fn writer_fields<'a>(rulebook: Option<&'a Rulebook>, prefix: &[u8]) -> &'a [String] {
    match rulebook.and_then(|rulebook| rulebook.space_of(prefix)) {
        Some(space) => &space.writer_fields,
        None => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_is_safe_only_in_one_space_with_known_writers() {
        let access = |writer: &str, is_forgettable| records::Rules {
            writers: [writer.parse().expect("a name")].into(),
            is_forgettable,
            ..records::Rules::default()
        };
        let (open, closed) = (access("everybody", false), access("bob", false));
        let hidden = access("bob", true);
        for (source, space, expected) in [
            ("get(new.order) != null", None, Some("reads any key")),
            ("get('o/1') != null", None, Some("the key o/1, which no")),
            ("get('o/' + key) == 1", Some(&open), Some("everybody may")),
            ("get('o/' + key) == 1", Some(&hidden), Some("cannot read")),
            ("get('o/' + key) == null", Some(&hidden), None),
            ("get('o/' + key) == 1", Some(&closed), None),
        ] {
            let mut set = RuleSet::default();
            set.add("a", source).expect("a valid rule");
            let prefix = b"o/";
            let space = space.map(|rules| Access { prefix, rules });
            let warning = of_read(&set, &set.reads(b"i/")[0], space, None);
            assert_eq!(warning.is_some(), expected.is_some(), "{source}");
            let warning = warning.unwrap_or_default();
            assert!(warning.contains(expected.unwrap_or_default()), "{warning}");
        }

        // The ledger lists everybody as a writer, but a generated rule admits only the seller.
        let text = "edition = 2\nmembers = ['bob']\n[spaces.orders]\nowner = 'bob'\n\
                    writers = ['seller']\nfields = { seller = 'member' }";
        let rulebook = Rulebook::parse(text).expect("a valid rulebook");
        let mut set = RuleSet::default();
        set.add("a", "get('orders/' + key) == 1")
            .expect("a valid rule");
        let space = Access {
            prefix: b"orders/",
            rules: &open,
        };
        let warning = of_read(&set, &set.reads(b"i/")[0], Some(space), Some(&rulebook));
        assert_eq!(warning, None);
    }
}
