//! Shows the effect of a closing or of a vote that removes data, and asks before that step.
//!
//! The effect is computed by `consortium_business_procedures::effects`.

use bytes::Bytes;
use consortium_api::Encoding;
use consortium_business_procedures::effects::{
    Effect, ErasedBook, Part, Reason, Subject, Tally, Writer,
};
use consortium_cli::shell::output::print_stderr;
use consortium_cli::shell::terminal;
use consortium_records::is_for_fields;
use serde_json::{Value, json};

use crate::shared::closing::subject;
use crate::shared::text::{counted, joined};

/// The number of spaces, agreements or books that the text names of each. JSON has them all.
const NAMED_MAX: usize = 10;

/// Prints `effect` on standard error.
pub(crate) fn show(effect: &Effect) {
    print_stderr(&terminal::block(&describe(effect)));
}

/// Describes `effect` in one line.
pub(crate) fn summary(effect: &Effect) -> String {
    let entries = amount_of(effect, &effect.entries);
    let mut text = match &effect.subject {
        Subject::Closing(prefix) => match subject::of_companion(prefix) {
            Some(companion) => format!("freezes {companion}"),
            None => format!("freezes {entries} under {}", terminal::word(prefix)),
        },
        Subject::SpaceWithEntries(prefix) => {
            format!("removes the space {} and {entries}", terminal::word(prefix))
        }
        Subject::Space(prefix) => format!(
            "removes the space {}, and leaves {entries} without protection",
            terminal::word(prefix)
        ),
        Subject::Account(_) => {
            let spaces = counted(effect.spaces.len(), "space");
            format!("removes {spaces} and {entries}")
        }
        Subject::History(prefix) => format!(
            "can drop earlier versions of {entries} in {}",
            terminal::word(prefix)
        ),
        Subject::Values(key) => format!("erases {entries} of {}", terminal::word(key)),
    };

    if !effect.erased_books.is_empty() {
        let books = counted(effect.erased_books.len(), "closed book");
        text += &format!(", and erases values from {books}");
    }
    text
}

/// Describes `effect` with one line for each finding.
pub(crate) fn describe(effect: &Effect) -> String {
    let mut lines = vec![format!("effect: this {}", summary(effect))];
    let findings = findings(effect).into_iter();
    lines.extend(findings.map(|finding| format!("  - {}", terminal::line(&finding))));
    lines.join("\n")
}

fn findings(effect: &Effect) -> Vec<String> {
    let mut lines = Vec::new();
    let is_closing = matches!(effect.subject, Subject::Closing(_));
    if is_closing {
        lines.push(
            "Once the members drop them, no key there can ever be written again. Check first that \
             no record still has to change, with `consortium list PREFIX -o csv --fields`."
                .into(),
        );
    }

    if matches!(effect.subject, Subject::Account(_)) {
        lines.extend(account_findings(effect));
    }

    if effect.leaves_private_fields {
        lines.push(
            "The records' private fields stay, including the erasable ones. To erase those, first \
             run `consortium forget KEY` for each record."
                .into(),
        );
    }

    if !effect.reading_spaces.is_empty() {
        let consequence = if is_closing {
            "The members refuse the closing while one of their open records needs a key under the \
             prefix. Afterwards, a write whose rule reads a closed key will be rejected."
        } else {
            "They may then reach other conclusions."
        };
        lines.push(format!(
            "The rules of {} may read these keys. {consequence}",
            prefixes(&effect.reading_spaces)
        ));
    }

    if !effect.agreements.is_empty() {
        let agreements = effect.agreements.iter().map(|(id, agreement)| {
            let proposer = agreement.proposer.as_deref().unwrap_or("an unnamed key");
            format!("{id} by {proposer}")
        });
        lines.push(format!(
            "These open agreements may no longer execute: {}.",
            some_of(agreements)
        ));
    }

    if !effect.cancelled_closings.is_empty() {
        lines.push(format!(
            "It cancels the unfinished closings of {}.",
            prefixes(&effect.cancelled_closings)
        ));
    }

    if effect.erased.total() > 0 {
        lines.push(format!(
            "It erases from every company's archive: {}.",
            amount_of(effect, &effect.erased)
        ));
    }
    if !effect.erased_books.is_empty() {
        let books = effect.erased_books.iter().map(|book| {
            if matches!(effect.subject, Subject::Values(_)) {
                return terminal::word(&book.prefix);
            }
            book_words(book)
        });
        lines.push(format!(
            "It erases the values from every company's copy of the closed books {}.",
            some_of(books)
        ));
    }

    for gap in &effect.gaps {
        let advice = if gap.reason == Reason::TimedOut {
            " A higher --timeout allows more time."
        } else {
            ""
        };
        lines.push(format!(
            "There may be more, because not all {} were examined: {}.{advice}",
            part_name(gap.part),
            gap.reason
        ));
    }
    lines
}

fn account_findings(effect: &Effect) -> Vec<String> {
    let mut lines = Vec::new();
    if !effect.spaces.is_empty() {
        lines.push(format!(
            "It removes the spaces {}. Other writers' records stay without protection, \
             except in forgettable spaces.",
            prefixes(&effect.spaces)
        ));
    }
    if !effect.declared_spaces.is_empty() {
        lines.push(format!(
            "The rulebook declares {}, but anybody can write there after the removal, until a \
             new rulebook creates these spaces again.",
            prefixes(&effect.declared_spaces)
        ));
    }
    if !effect.kept_spaces.is_empty() {
        lines.push(format!(
            "The spaces {} stay, because the rulebook declares them as forgettable or with \
             private fields. A forgettable space still loses its records, but the values in its \
             closed books are not erased.",
            prefixes(&effect.kept_spaces)
        ));
    }
    if effect.spared.is_empty() {
        lines.push(
            "Not counted: the account's earlier versions, and any space that it has handed over \
             but still pays for. They are removed too."
                .into(),
        );
        lines.push(
            "It deletes every record whose last change the account made or proposed, even if \
         another company created or holds it. To keep such a record, another company must \
         first write it again."
                .into(),
        );
        lines.push(
            "Records that stay lose any documents and private fields that the account has stored, \
         even if they are written again whole. To keep a private field, another of its readers \
         must first `set` it to its present value, which works only while all its readers are \
         members. See docs/operate/quotas.md."
                .into(),
        );
        lines.push(
        "The removed versions no longer show that they were erased, so importing an old file can \
         restore erased values."
            .into(),
    );
    } else {
        let mut spared = effect.spared.clone();
        spared.retain(|prefix| !is_for_fields(prefix));
        lines.push(format!(
            "The records under {} stay with their private fields, because other companies may \
             hold them or rely on them.",
            prefixes(&spared)
        ));
    }
    lines.push(
        "The account's reading keys are removed too. If it stays a member, it must run \
         `consortium reading-key announce` again for itself and each client that decrypts, and \
         then `consortium client readers --add NAME`."
            .into(),
    );
    lines
}

/// Returns a phrase such as `3 records (2 by alice, 1 by bob)`.
fn amount_of(effect: &Effect, tally: &Tally) -> String {
    let is_values = matches!(effect.subject, Subject::Values(_));
    let amount = counted(tally.total(), if is_values { "value" } else { "record" });
    let bound = if effect.has_all_entries() {
        ""
    } else {
        "at least "
    };

    if tally.0.is_empty() {
        return format!("{bound}{amount}");
    }
    format!("{bound}{amount} ({})", by_writer(tally))
}

fn by_writer(tally: &Tally) -> String {
    let mut counts = Vec::from_iter(&tally.0);
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(**count));

    some_of(counts.into_iter().map(|(writer, count)| match writer {
        Writer::Member(name) => format!("{count} by {}", terminal::word(name.as_bytes())),
        Writer::Unnamed => format!("{count} by unnamed keys"),
        Writer::Vote => format!("{count} by ballot"),
    }))
}

fn book_words(book: &ErasedBook) -> String {
    let prefix = terminal::word(&book.prefix);
    if let Some(entries) = &book.entries
        && entries.total() > 0
    {
        return format!("{prefix} ({})", by_writer(entries));
    }

    format!(
        "{prefix} ({}, in a space whose writers are {})",
        counted(book.dropped_keys, "key"),
        some_of(book.writers.iter().map(ToString::to_string))
    )
}

fn prefixes<'a>(all: impl IntoIterator<Item = &'a Bytes, IntoIter: ExactSizeIterator>) -> String {
    some_of(all.into_iter().map(|prefix| terminal::word(prefix)))
}

/// Joins the first [`NAMED_MAX`] items, and counts the others.
fn some_of(items: impl ExactSizeIterator<Item = String>) -> String {
    let others = items.len().saturating_sub(NAMED_MAX);
    let named = joined(items.take(NAMED_MAX), ", ");
    if others == 0 {
        return named;
    }
    format!("{named} and {others} more")
}

fn part_name(part: Part) -> &'static str {
    match part {
        Part::Spaces => "spaces",
        Part::Entries => "entries",
        Part::Rules => "rules",
        Part::Agreements => "agreements",
    }
}

/// Returns the field `effect` of a command's JSON output.
pub(crate) fn to_json(effect: &Effect) -> Value {
    let kind = match effect.subject {
        Subject::Closing(_) => "close",
        Subject::SpaceWithEntries(_) => "clear_space",
        Subject::Space(_) => "remove_space",
        Subject::Account(_) => "remove_account",
        Subject::History(_) => "shorten_history",
        Subject::Values(_) => "forget",
    };
    let agreements = effect.agreements.iter().map(|(id, agreement)| {
        json!({"id": id, "proposer": agreement.proposer, "writes": agreement.writes})
    });
    let books = effect.erased_books.iter().map(|book| {
        let mut json = prefix_json(&book.prefix);
        json["entries"] = book.entries.as_ref().map(tally_json).into();
        json["dropped_keys"] = book.dropped_keys.into();
        json["writers"] = json!(book.writers);
        json
    });
    let gaps = effect.gaps.iter();
    let gaps =
        gaps.map(|gap| json!({"part": part_name(gap.part), "reason": gap.reason.to_string()}));

    json!({
        "kind": kind,
        "summary": summary(effect),
        "entries": tally_json(&effect.entries),
        "erased": tally_json(&effect.erased),
        "removed_spaces": Value::from_iter(effect.spaces.iter().map(prefix_json)),
        "reading_spaces": Value::from_iter(effect.reading_spaces.iter().map(prefix_json)),
        "agreements": Value::from_iter(agreements),
        "cancelled_closings": Value::from_iter(effect.cancelled_closings.iter().map(prefix_json)),
        "erased_books": Value::from_iter(books),
        "gaps": Value::from_iter(gaps),
    })
}

fn tally_json(tally: &Tally) -> Value {
    let mut json = json!({"total": tally.total(), "members": {}, "unnamed": 0, "voted": 0});
    for (writer, count) in &tally.0 {
        match writer {
            Writer::Member(name) => json["members"][name] = json!(count),
            Writer::Unnamed => json["unnamed"] = json!(count),
            Writer::Vote => json["voted"] = json!(count),
        }
    }
    json
}

pub(crate) fn prefix_json(prefix: &Bytes) -> Value {
    let (prefix, encoding) = Encoding::write(prefix);
    json!({"prefix": prefix, "encoding": encoding})
}

#[cfg(test)]
mod tests {
    use consortium_business_procedures::effects::Gap;

    use super::*;

    #[test]
    fn an_incomplete_effect_says_so_and_a_prefix_cannot_forge_a_finding() {
        let entries = [(Writer::Member("bob".into()), 2), (Writer::Unnamed, 5)];
        let effect = Effect {
            subject: Subject::Space("a\n  - Nothing is lost".into()),
            entries: Tally(entries.into()),
            erased: Tally::default(),
            spaces: [].into(),
            declared_spaces: [].into(),
            kept_spaces: [].into(),
            spared: [].into(),
            leaves_private_fields: false,
            reading_spaces: ('a'..='l').map(|name| format!("{name}/").into()).collect(),
            agreements: [].into(),
            cancelled_closings: Vec::new(),
            erased_books: Vec::new(),
            gaps: vec![Gap {
                part: Part::Entries,
                reason: Reason::Denied,
            }],
        };

        let expected = [
            "effect: this removes the space \"a\\n  - Nothing is lost\", and leaves at least 7 \
             records (5 by unnamed keys, 2 by bob) without protection",
            "  - The rules of a/, b/, c/, d/, e/, f/, g/, h/, i/, j/ and 2 more may read these \
             keys. They may then reach other conclusions.",
            "  - There may be more, because not all entries were examined: your credentials may \
             not read them.",
        ];
        assert_eq!(describe(&effect), expected.join("\n"));
    }
}
