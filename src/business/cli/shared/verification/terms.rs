//! Says in words what a proof about rules, agreements or confidential spaces proves.
//!
//! Each function returns a sentence that continues "After block N (time), ", and the lines that
//! follow the report.

use std::collections::BTreeMap;

use consortium_application::words;
use consortium_blocks::time;
use consortium_cli::shell::output::pairs;
use consortium_cli::shell::terminal;
use consortium_records::{
    self as records, Agreement, AgreementState, Answer, Operation, Query, RuleVersion, Stamp,
    Transaction,
};

use crate::shared::page_tables::remembered;
use crate::shared::verification::statement::{self, change, name, quoted, signer};

type Lines = Vec<(&'static str, String)>;

/// Returns the sentence and the details for `answer`, or `None` for another kind of query.
/// `time_us` is the time of the state that was read.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "`statement` describes the other queries"
)]
pub(crate) fn page(query: &Query, answer: &Answer, time_us: u64) -> Option<(String, String)> {
    let (sentence, lines) = match query {
        Query::Rules(prefix, at) => {
            let at = match at {
                Some(at) if !query.looks_beyond(time_us) => format!(" at {at}"),
                _ => String::new(),
            };
            let sentence = format!("the space {}{at} had {}.", quoted(prefix), rules(answer));
            (sentence, rule_lines(answer.rules.as_ref()))
        }
        Query::Provenance { key, version } => provenance(key, *version, answer),
        Query::Agreement(id) | Query::AgreementTerms(id) => match answer.agreements.first() {
            Some(found) => (agreement(found, time_us), agreement_lines(found, time_us)),
            None => (
                format!("the ledger retained no agreement with the id {id}."),
                Vec::new(),
            ),
        },
        Query::Agreements { member, from, .. } => {
            let member = terminal::quoted(member);
            let count = answer.agreements.len();
            let is_whole = from.is_empty() && answer.next.is_none();
            let rest = if is_whole {
                "There were no others."
            } else {
                "This is one page of them."
            };

            let lines = answer
                .agreements
                .iter()
                .flat_map(|agreement| agreement_lines(agreement, time_us));
            let sentence =
                format!("the ledger listed {count} agreements as open for {member}. {rest}");
            (sentence, lines.collect())
        }
        Query::Confidential { key, .. } => confidential(key, answer),
        Query::ReadingKeys(keys) => {
            let found = answer.reading_keys.len();
            let asked = keys.len();
            let lines = answer.reading_keys.iter().map(|announced| {
                let key = announced.stamp.client;
                let generation = announced.key.generation();
                (
                    "announced",
                    format!(
                        "generation {generation} for {key}, by {}",
                        stamp(&announced.stamp)
                    ),
                )
            });
            let sentence =
                format!("{found} of the {asked} keys in the query had announced a reading key.");
            (sentence, lines.collect())
        }
        Query::Signatures(_) => {
            let all = answer.signatures.iter();
            let lines = all.map(|signature| {
                (
                    "signature",
                    format!("for {}, by {}", signature.subject, signature.signer),
                )
            });
            let sentence = format!(
                "the ledger held {} signatures of reading keys or lists of readers for this \
                 query. The proof does not show that they are valid.",
                answer.signatures.len()
            );
            (sentence, lines.collect())
        }
        _ => return None,
    };
    Some((sentence, pairs(&lines)))
}

fn stamp(stamp: &Stamp) -> String {
    let height = stamp.height;
    let time = time::write(stamp.time_us);
    format!(
        "{} in block {height}, at {time}",
        signer(stamp.signer_with_person().as_deref(), &stamp.client)
    )
}

/// Names the rule set in `answer`.
fn rules(answer: &Answer) -> String {
    match &answer.rules {
        Some(found) if found.compile().is_some_and(|set| set.rules().is_empty()) => {
            "no rules".into()
        }
        Some(found) => format!(
            "the rules below (set {}, from {})",
            found.number,
            stamp(&found.stamp)
        ),
        None if answer.are_rules_dropped => "rules that are no longer retained".into(),
        None => "no rules".into(),
    }
}

fn rule_lines(found: Option<&RuleVersion>) -> Lines {
    let json = found.map(RuleVersion::to_json).unwrap_or_default();
    let rules = json["rules"].as_array().into_iter().flatten();
    rules
        .map(|rule| {
            (
                "rule",
                format!(
                    "{}: {}",
                    rule["message"],
                    rule["expression"].as_str().unwrap_or_default()
                ),
            )
        })
        .collect()
}

fn provenance(key: &[u8], number: Option<u64>, answer: &Answer) -> (String, Lines) {
    let Some(entry) = answer.entries.first() else {
        let number = number
            .map(|number| format!(" {number}"))
            .unwrap_or_default();
        return (
            format!(
                "the ledger had no version{number} of the key {}.",
                quoted(key)
            ),
            Vec::new(),
        );
    };

    let mut sentence = format!(
        "the ledger showed for the key {}: {}.",
        quoted(key),
        change(entry)
    );
    if let Some(space) = answer.spaces.first() {
        sentence += &format!(
            " At that time, its space {} had {}.",
            quoted(&space.prefix),
            rules(answer)
        );
    }

    let mut lines = vec![("key", terminal::bytes(key))];
    if let Some(value) = remembered(entry) {
        lines.push(("value", terminal::value(value)));
    }
    lines.extend(rule_lines(answer.rules.as_ref()));
    (sentence, lines)
}

fn transaction(agreement: &Agreement, chars_max: usize) -> String {
    if agreement.lacks_update() {
        let count = agreement.changes_count();
        return format!("make {count} changes that this proof does not show");
    }

    let ordinary = agreement.ordinary_terms().clone().without_title();
    let ordinary = ordinary.without_people();
    let mut parts = Vec::new();
    for group in agreement.equal_changes(&BTreeMap::new()) {
        if !group.is_put {
            parts.push(format!(
                "set {}",
                terminal::line(&group.describe("records"))
            ));
        }
    }
    if parts.is_empty() || ordinary != Transaction::default() {
        let json = Operation::Transact(ordinary).to_json();
        parts.push(words::describe(records::PLUGIN.name, &json, chars_max));
    }
    parts.join(", and ")
}

fn agreement(agreement: &Agreement, time_us: u64) -> String {
    let deadline = time::write(agreement.deadline_us);
    let by = agreement
        .closed_by
        .as_ref()
        .map(|closed_by| format!(" by {}", stamp(closed_by)))
        .unwrap_or_default();
    let state = match agreement.state_at(time_us) {
        AgreementState::Open => format!("was still open until {deadline}, and had not executed"),
        AgreementState::Executed => format!("had executed with the last acceptance,{by}"),
        AgreementState::Rejected => format!("had been rejected{by}, and never executed"),
        AgreementState::Expired => format!("had expired at {deadline} without executing"),
        other => format!("was {}", other.name()),
    };

    let id = agreement.id;
    let proposer = stamp(&agreement.proposer);
    let what = transaction(agreement, statement::CHARS_MAX);
    format!(
        "the agreement {id} {state}. It was proposed by {proposer}, and its transaction is \
         to {what}."
    )
}

fn agreement_lines(agreement: &Agreement, time_us: u64) -> Lines {
    let state = agreement.state_at(time_us).name();
    let mut lines = vec![
        ("agreement", format!("{} ({state})", agreement.id)),
        ("proposed_by", stamp(&agreement.proposer)),
    ];
    for party in &agreement.parties {
        let accepted = party
            .acceptance
            .as_ref()
            .map(|acceptance| format!("accepted by {}", stamp(acceptance)));
        let accepted = accepted.as_deref().unwrap_or("has not accepted");
        let who = name(&party.who.to_string());
        lines.push(("party", format!("{who}: {accepted}")));
    }
    if let Some(title) = agreement.title() {
        lines.push(("title", terminal::quoted(title)));
    }
    lines.push(("transaction", transaction(agreement, usize::MAX)));
    for (index, set) in agreement.sets().enumerate() {
        let keys = Vec::from_iter(set.keys.iter().map(|key| quoted(key)));
        lines.push((
            "records",
            format!("of set {}: {}", index + 1, keys.join(" ")),
        ));
    }
    lines
}

fn confidential(key: &[u8], answer: &Answer) -> (String, Lines) {
    let Some(space) = &answer.confidential else {
        return (
            format!("no confidential space contained {}.", quoted(key)),
            Vec::new(),
        );
    };

    let prefix = quoted(&space.prefix);
    let epoch = space.epoch;
    let state = if space.is_removed {
        "had been removed. It was"
    } else {
        "was"
    };
    let readers = space.readers.iter().map(|(key, reader)| {
        (
            "reader",
            format!(
                "{}, with the key {key}, from epoch {}",
                name(&reader.who.to_string()),
                reader.first_epoch
            ),
        )
    });

    let sentence = format!(
        "the confidential space {prefix} {state} in epoch {epoch}, with the readers below."
    );
    (sentence, readers.collect())
}
