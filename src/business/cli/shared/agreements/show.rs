//! Formats agreements and their events.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_api::Event;
use consortium_blocks::time;
use consortium_business_procedures::terms::Group;
use consortium_cli::shell::output::{or_dash, pairs, table};
use consortium_cli::shell::terminal;
use consortium_client::{AgreementEvent, AgreementStep};
use consortium_crypto::Digest;
use consortium_records::{Agreement, Condition, Operation, Stamp, Who, is_for_fields};
use serde::Serialize;
use serde_json::{Value, json};

/// `accept` names each record that shares its prefix with fewer others than this.
const LISTED_KEYS_MAX: usize = 10;

/// One line in the list of open agreements.
#[derive(Serialize)]
pub(crate) struct Summary {
    id: Digest,
    /// The height of the proposal.
    pub(crate) height: u64,
    /// The time of the proposal. Unlike heights, times can be compared across a restore.
    #[serde(skip)]
    pub(crate) proposed_us: u64,
    proposer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    title: Option<String>,
    waiting_for: Vec<String>,
    /// The reason why the agreement cannot execute, in which case no party needs to act.
    #[serde(skip_serializing_if = "Option::is_none")]
    obstacle: Option<String>,
    deadline: String,
    /// The first key that the transaction changes, as a table shows it. It is empty for an update.
    key: String,
    changes: usize,
}

impl Summary {
    pub(crate) fn of(agreement: &Agreement, missing: &[&Who], obstacle: Option<String>) -> Self {
        let waiting_for = match obstacle {
            Some(_) => Vec::new(),
            None => missing.iter().map(ToString::to_string).collect(),
        };
        let changes = agreement.transaction.changes.iter();
        let (parts, others): (Vec<_>, Vec<_>) = changes.partition(|(key, _)| is_for_fields(key));
        let key = match others.first() {
            Some((key, _)) if !agreement.lacks_update() => terminal::bytes(key),
            Some(_) | None => String::new(),
        };

        Self {
            id: agreement.id,
            height: agreement.proposer.height,
            proposed_us: agreement.proposer.time_us,
            proposer: agreement.proposer.signer.clone(),
            title: agreement.title().map(str::to_owned),
            waiting_for,
            obstacle,
            deadline: time::write(agreement.deadline_us),
            key,
            changes: agreement.changes_count().saturating_sub(parts.len()),
        }
    }
}

pub(crate) fn summaries(summaries: &[Summary]) -> String {
    let has_titles = summaries.iter().any(|summary| summary.title.is_some());
    let row = |summary: &Summary| {
        let keys = match summary.changes {
            count if summary.key.is_empty() => format!("(keys to change: {count})"),
            0 | 1 => summary.key.clone(),
            count => format!("{} and {} more", summary.key, count - 1),
        };
        let mut cells = vec![
            summary.id.to_string(),
            name(summary.proposer.as_deref().unwrap_or_default()),
            match &summary.obstacle {
                Some(why) => format!("nobody, because {why}"),
                None => name(&summary.waiting_for.join(",")),
            },
            summary.deadline.clone(),
            keys,
        ];
        if has_titles {
            cells.push(or_dash(summary.title.as_deref().map(terminal::quoted)));
        }
        cells
    };

    let mut headings = vec!["id", "proposer", "waiting for", "deadline", "keys"];
    if has_titles {
        headings.push("title");
    }
    table(&headings, &Vec::from_iter(summaries.iter().map(row)))
}

/// Returns the agreement as JSON, with the state that it has at the block time `time_us`.
pub(crate) fn document(agreement: &Agreement, time_us: u64) -> Value {
    let mut document = agreement.to_json();
    document["state"] = agreement.state_at(time_us).name().into();
    document
}

/// Formats what a party agrees to. Only the keys of many records with one prefix are abbreviated.
pub(crate) fn terms(agreement: &Agreement, groups: &[Group]) -> String {
    let mut lines = term_lines(agreement);
    lines.extend(group_lines(groups, LISTED_KEYS_MAX));
    pairs(&lines)
}

/// Formats all terms, and the state that the agreement has at the block time `time_us`.
pub(crate) fn details(agreement: &Agreement, groups: &[Group], time_us: u64) -> String {
    let state = agreement.state_at(time_us).name().to_owned();
    let mut lines = vec![("id", agreement.id.to_string()), ("state", state)];
    if let Some(closed_by) = &agreement.closed_by {
        lines.push(("closed by", stamp(closed_by)));
    }
    lines.extend(term_lines(agreement));
    lines.extend(group_lines(groups, usize::MAX));
    pairs(&lines)
}

/// Returns the keys and the summary of each group. The summary comes last, so that it stays on the
/// screen. More than `listed_max` keys with the same text up to their last `/` take only one line.
fn group_lines(groups: &[Group], listed_max: usize) -> Vec<(&'static str, String)> {
    let mut lines = Vec::new();
    for group in groups {
        let Group { changes, line, .. } = group;

        let present = group.present_values.iter();
        let present = present.map(|values| ("at present", values.clone()));

        // Each put has been shown in full already.
        if changes.is_put {
            lines.push(("in short", line.clone()));
            lines.extend(present);
            continue;
        }

        let mut by_prefix: BTreeMap<&[u8], Vec<&Bytes>> = BTreeMap::new();
        for key in &changes.keys {
            let end = key.iter().rposition(|byte| *byte == b'/');
            let prefix = &key[..end.map_or(0, |slash| slash + 1)];
            by_prefix.entry(prefix).or_default().push(key);
        }

        for keys in by_prefix.values() {
            match keys[..] {
                [first, .., last] if keys.len() > listed_max => {
                    let range = format!("from {} to {}", quoted(first), quoted(last));
                    let count = keys.len();
                    lines.push((
                        "records",
                        format!("{count} {range}, which `agreement show` lists"),
                    ));
                }
                _ => lines.extend(keys.iter().map(|key| ("record", quoted(key)))),
            }
        }
        lines.push(("set", line.clone()));
        lines.extend(present);
    }
    lines
}

fn term_lines(agreement: &Agreement) -> Vec<(&'static str, String)> {
    let mut lines = vec![
        ("proposer", stamp(&agreement.proposer)),
        ("deadline", time::write(agreement.deadline_us)),
    ];

    if let Some(title) = agreement.title() {
        lines.insert(0, ("title", terminal::quoted(title)));
    }

    for party in &agreement.parties {
        let answer = match &party.acceptance {
            Some(acceptance) => format!("accepted by {}", stamp(acceptance)),
            None => "has not accepted".to_owned(),
        };
        let who = name(&party.who.to_string());
        lines.push(("party", format!("{who}: {answer}")));
    }

    let ordinary = agreement.ordinary_terms().clone().without_title();
    let ordinary = ordinary.without_people();
    for (key, condition) in &ordinary.conditions {
        let condition = match condition {
            Condition::Absent => "does not exist".to_owned(),
            Condition::Value(value) => format!("is {}", quoted(value)),
            Condition::Version(number) => format!("has version {number}"),
            other => format!("{other:?}"),
        };
        lines.push(("only if", format!("{} {condition}", quoted(key))));
    }

    for (key, value) in &ordinary.changes {
        lines.push(match value {
            Some(value) => ("put", format!("{} {}", quoted(key), quoted(value))),
            None => ("delete", quoted(key)),
        });
    }

    lines
}

/// Returns what `event` did to an agreement, for the JSON output of `tail`.
pub(crate) fn step(event: &Event) -> Option<Value> {
    let AgreementEvent {
        id, step, title, ..
    } = AgreementEvent::of(event)?;
    let transact = |transaction| Operation::Transact(transaction).to_json()["transact"].take();

    let mut line = match step {
        AgreementStep::Proposed(proposal) => {
            let mut line = json!({
                "id": id,
                "step": "proposed",
                "waiting_for": proposal.parties,
                "transact": transact(proposal.transaction),
            });
            if let Some(update) = proposal.update {
                line["update"] = Operation::Update(update).to_json()["update"].take();
            }
            line
        }
        AgreementStep::Accepted { waiting_for, .. } => {
            json!({"id": id, "step": "accepted", "waiting_for": waiting_for})
        }
        AgreementStep::Executed {
            signers,
            transaction,
            ..
        } => json!({
            "id": id,
            "step": "executed",
            "signers": signers,
            "transact": transact(transaction),
        }),
        AgreementStep::Rejected => json!({"id": id, "step": "rejected"}),
        _ => return None,
    };

    if let Some(title) = title {
        line["title"] = title.into();
    }
    Some(line)
}

fn stamp(stamp: &Stamp) -> String {
    let signer = name(&stamp.signer_with_person().unwrap_or_default());
    let height = stamp.height;
    let time = time::write(stamp.time_us);
    format!("{signer} in block {height}, at {time}")
}

fn name(name: &str) -> String {
    terminal::bytes(name.as_bytes())
}

/// Formats a key or a value so that a proposer cannot make it look like a part of its neighbour.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| terminal::bytes(bytes), terminal::quoted)
}
