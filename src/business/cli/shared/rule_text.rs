//! Formats a version of a space's rules as a file that is safe to show.

use consortium_blocks::time;
use consortium_cli::shell::terminal;
use consortium_client::is_invisible;
use consortium_records::{Answer, Query, RuleVersion};
use consortium_rules::{Rule, RuleSet};

/// Formats the rules in `answer` as a rule file. `query` is the question that it answers.
pub(crate) fn describe(query: &Query, answer: &Answer) -> String {
    let is_in_no_space = matches!(query, Query::Provenance { .. }) && answer.spaces.is_empty();
    match &answer.rules {
        Some(set) => as_file(set),
        None if answer.are_rules_dropped => "# The rules of that time are not retained.".into(),
        None if is_in_no_space => "# No rules are known, because no space has this version.".into(),
        None => "# There were no rules.".into(),
    }
}

pub(crate) fn as_file(set: &RuleVersion) -> String {
    let stamp = &set.stamp;
    let prefix = terminal::bytes(&set.prefix);
    let signer = match &stamp.signer {
        Some(name) => terminal::bytes(name.as_bytes()),
        None if stamp.client.as_bytes() == &[0; 32] => "a ballot".into(),
        None => format!("the key {}", stamp.client),
    };
    let number = set.number;
    let height = stamp.height;
    let time = time::write(stamp.time_us);

    let file = match set.compile() {
        Some(rules) if rules.rules().is_empty() => "# There are none.".into(),
        Some(rules) if set.joint_owners.is_some() => {
            "# The owners can weaken them together, without a ballot.\n".to_owned()
                + &visible_file(&rules)
        }
        Some(rules) => visible_file(&rules),
        None => "# They cannot be read by this program.".into(),
    };

    format!(
        "# Rules of {prefix} (number {number}), set by {signer} in block {height}, {time}\n{file}"
    )
}

/// Returns a rule file that shows the invisible characters in `rules`. It uses the escapes of TOML,
/// so that the file still compiles to exactly the same rules.
fn visible_file(rules: &RuleSet) -> String {
    let file = rules.to_file();
    if terminal::block(&file) == file {
        return file;
    }

    let escape = |character: char| match character {
        '"' | '\\' | '\n' | '\t' => character.escape_default().to_string(),
        _ if is_invisible(character) => format!("\\U{:08x}", u32::from(character)),
        _ => character.to_string(),
    };
    let quote = |text: &str| format!("\"{}\"", String::from_iter(text.chars().map(escape)));
    let line = |rule: &Rule| quote(rule.message()) + " = " + &quote(rule.expression()) + "\n";
    rules.rules().iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_rules_show_invisible_characters_and_compile_to_the_same_rules() {
        let mut rules = RuleSet::default();
        let expression = "signed('bank\u{200d}')\n|| key == \"\\\\\u{e0041}\"";
        rules.add("a\u{a0}b", expression).expect("a valid rule");
        let file = visible_file(&rules);
        assert!(file.is_ascii(), "{file}");
        assert_eq!(
            RuleSet::from_file(&file, consortium_rules::Revision::First).expect("a valid file"),
            rules
        );
    }
}
