//! Shows the plans of rulebooks, for `rulebook` and `member pending`, and explains errors.

use consortium_business_procedures::rulebook::{
    Error, Plan, Section, Sentence, Topic, needed_in_words,
};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::terminal;
use consortium_procedures::upgrade::NeedsUpgrade;
use consortium_records::Code;
use consortium_rulebook::ExportError;
use serde_json::{Value, json};

use crate::shared::confidential::advice;
use crate::shared::entry_advice;
use crate::shared::explain::Explain;
use crate::shared::text::joined;

pub(crate) fn plan_json(plan: &Plan) -> Value {
    json!({
        "title": plan.rulebook.title(),
        "replaces": plan.replaces.as_ref().map(|old| old.number),
        "changes_spaces": plan.changes_spaces(),
        "changes_private_rules": !plan.with_new_private_rules.is_empty(),
        "sections": plan.sections,
        "required": plan.needed.required,
        "affected": plan.needed.affected,
        "needs_vote": plan.needed.needs_vote,
    })
}

pub(crate) fn plan_text(plan: &Plan) -> String {
    if let Some(number) = plan.already_in_effect() {
        let text = format!("No change: this is version {number}, and the ledger matches it.");
        if plan.sections.is_empty() {
            return text;
        }
        return format!("{text}\n\n{}", sections_text(&plan.sections));
    }

    let mut parts = Vec::new();
    if let Some(title) = plan.rulebook.title() {
        parts.push(unpadded(&format!("Plan for \"{title}\"")));
    }
    if !plan.sections.is_empty() {
        parts.push(sections_text(&plan.sections));
    }

    if !plan.changes_spaces() && plan.sections.is_empty() {
        parts.push("No change to any space. Only the text would be recorded.".to_owned());
    }

    let needed = needed_in_words(&plan.needed, &plan.voters);
    parts.push(terminal::line(&needed));
    parts.join("\n\n")
}

fn sections_text(sections: &[Section]) -> String {
    let each = |section: &Section| {
        let heading = unpadded(&section.heading);
        let sentences = section.sentences.iter().map(sentence_text);
        joined([heading].into_iter().chain(sentences), "\n")
    };
    joined(sections.iter().map(each), "\n\n")
}

fn sentence_text(sentence: &Sentence) -> String {
    let label = match sentence.topic {
        Topic::Change | Topic::Access => "",
        Topic::Permanent => "Permanent: ",
        Topic::Misfit => "Does not fit: ",
        Topic::Warning => "Warning: ",
        Topic::Obstacle => "Impossible: ",
    };
    let mut text = format!("  {label}{}", unpadded(&sentence.text));

    // The bar keeps a line of an expression from passing for a sentence of the plan.
    for line in sentence.expression.iter().flat_map(|all| all.lines()) {
        text += &format!("\n    | {}", unpadded(line.trim_ascii()));
    }
    text
}

/// Escapes a line that quotes the proposer. If the terminal wrapped it within several spaces, the
/// rest could pass for a sentence of the plan.
fn unpadded(text: &str) -> String {
    let mut shown = String::new();
    for letter in terminal::line(text).chars() {
        let is_single_space = letter == ' ' && !shown.ends_with(' ');
        if letter.is_whitespace() && !is_single_space {
            shown.extend(letter.escape_unicode());
        } else {
            shown.push(letter);
        }
    }
    shown
}

impl Explain for NeedsUpgrade {
    fn explain(self) -> Failure {
        let next = next!["each operator runs ", on_ledger("upgrade consent")];
        Failure::refused(ErrorName::NeedsUpgrade, self, next)
    }
}

impl Explain for Error {
    fn explain(self) -> Failure {
        let propose_again = "ask the proposer to run `consortium rulebook propose` again";
        match self {
            Error::Request(error) => error.into(),
            Error::Entries(error) => entry_advice::of_entries(error, None, None),
            Error::Confidential(error) => advice::explain(error, None),
            Error::Rejected(rejection) => {
                let code = rejection.code();
                let mut failure = rejection.explain();
                match code {
                    Some(Code::Unmet | Code::Agreement | Code::NeedsVote) => {
                        failure.next = propose_again.into();
                    }
                    Some(Code::Confidential) => {
                        failure.next = "let the owner of that space approve again, which renews \
                                        its secrets"
                            .into();
                    }
                    Some(Code::Occupied | Code::BadRules | Code::Reserved | Code::Closed) => {
                        failure.next = next![
                            "correct the file or the space. See what is in the way with ",
                            on_ledger("rulebook plan FILE")
                        ];
                    }
                    Some(_) | None => {}
                }
                failure
            }
            Error::File(error) => error.into(),
            Error::Lost { ref record, .. } => {
                let next = format!(
                    "before any writer resumes, adopt that rulebook or a corrected one with \
                     `consortium rulebook propose FILE`, and repeat this command. If it was never \
                     adopted, or `consortium rulebook export` shows all that you need, delete {} \
                     instead",
                    record.display()
                );
                Failure::refused(ErrorName::RepairUnfinished, self, next)
            }
            Error::Outdated => Failure::refused(ErrorName::ProposalOutdated, self, propose_again),
            Error::Mismatch => Failure::violation(
                ErrorName::ProposalMismatch,
                self,
                "do not approve it. Ask the proposer which program has made it, and reject it",
            ),
            Error::Invalid(_) | Error::Unreadable => Failure::refused(
                ErrorName::InvalidRulebook,
                self,
                "if it was made by a newer release, upgrade this program. Otherwise reject it",
            ),
            Error::NotAMember => Failure::refused(
                ErrorName::NotAMember,
                self,
                "sign with --as MEMBER, on the machine that has the member's directory",
            ),
            Error::NoVersion => Failure::refused(
                ErrorName::NoVersion,
                self,
                next!["list the retained versions with ", on_ledger("history KEY")],
            ),
            Error::HiddenName => Failure::usage(
                ErrorName::HiddenName,
                self,
                "give the stored key, which `consortium list` shows if you name no reader",
            ),
            Error::NeedsUpgrade(error) => error.explain(),
            Error::Export(ExportError::PrivateFields { .. }) => Failure::refused(
                ErrorName::CannotExport,
                self,
                next![
                    "edit the newest text that declares these fields instead. List the versions \
                     with ",
                    on_ledger("rulebook show"),
                ],
            ),
            Error::Export(_) => Failure::refused(
                ErrorName::CannotExport,
                self,
                "name the prefixes of fewer spaces. If the text in effect is near a limit, shorten \
                 and edit it by hand instead",
            ),
            Error::Impossible { .. } | Error::Form(_) => {
                Failure::refused(ErrorName::InvalidRulebook, self, "correct the file")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quotation_cannot_be_padded_to_look_like_the_next_line() {
        assert_eq!(unpadded("a b"), "a b");
        assert_eq!(unpadded("a   b"), r"a \u{20} b");
        assert!(!unpadded("a\u{3000}b").contains('\u{3000}'));
    }
}
