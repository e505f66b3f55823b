//! Formats agreements and their events.

use serde::Serialize;
use serde_json::{Value, json};

use crate::api::Event;
use crate::application::records::{Agreement, Condition, Operation, Stamp, Who};
use crate::blocks::time;
use crate::cli::shell::output::{pairs, table};
use crate::cli::shell::terminal;
use crate::client::{AgreementEvent, AgreementStep};
use crate::crypto::Digest;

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
    waiting_for: Vec<String>,
    /// The reason why the agreement cannot execute, in which case no party needs to act.
    #[serde(skip_serializing_if = "Option::is_none")]
    obstacle: Option<String>,
    deadline: String,
    /// The first key that the transaction changes, as a table shows it.
    key: String,
    changes: usize,
}

impl Summary {
    pub(crate) fn of(agreement: &Agreement, missing: &[&Who], obstacle: Option<String>) -> Self {
        let waiting_for = match obstacle {
            Some(_) => Vec::new(),
            None => missing.iter().map(ToString::to_string).collect(),
        };
        let changes = &agreement.transaction.changes;
        let key = changes.first().map(|(key, _)| terminal::bytes(key));

        Self {
            id: agreement.id,
            height: agreement.proposer.height,
            proposed_us: agreement.proposer.time_us,
            proposer: agreement.proposer.signer.clone(),
            waiting_for,
            obstacle,
            deadline: time::write(agreement.deadline_us),
            key: key.unwrap_or_default(),
            changes: changes.len(),
        }
    }
}

pub(crate) fn summaries(summaries: &[Summary]) -> String {
    let row = |summary: &Summary| {
        let more = (summary.changes > 1).then(|| format!(" and {} more", summary.changes - 1));
        vec![
            summary.id.to_string(),
            name(summary.proposer.as_deref().unwrap_or_default()),
            match &summary.obstacle {
                Some(why) => format!("nobody, because {why}"),
                None => name(&summary.waiting_for.join(",")),
            },
            summary.deadline.clone(),
            summary.key.clone() + &more.unwrap_or_default(),
        ]
    };

    let headings = ["id", "proposer", "waiting for", "deadline", "keys"];
    table(&headings, &Vec::from_iter(summaries.iter().map(row)))
}

/// Returns the agreement as JSON, with the state that it has at the block time `time_us`.
pub(crate) fn document(agreement: &Agreement, time_us: u64) -> Value {
    let mut document = agreement.to_json();
    document["state"] = agreement.state_at(time_us).name().into();
    document
}

/// Formats what a party agrees to. Nothing is abbreviated.
pub(crate) fn terms(agreement: &Agreement) -> String {
    pairs(&term_lines(agreement))
}

/// Formats the terms and the state that the agreement has at the block time `time_us`.
pub(crate) fn details(agreement: &Agreement, time_us: u64) -> String {
    let state = agreement.state_at(time_us).name().to_owned();
    let mut lines = vec![("id", agreement.id.to_string()), ("state", state)];
    if let Some(closed_by) = &agreement.closed_by {
        lines.push(("closed by", stamp(closed_by)));
    }
    lines.extend(term_lines(agreement));
    pairs(&lines)
}

fn term_lines(agreement: &Agreement) -> Vec<(&'static str, String)> {
    let mut lines = vec![
        ("proposer", stamp(&agreement.proposer)),
        ("deadline", time::write(agreement.deadline_us)),
    ];

    for party in &agreement.parties {
        let answer = match &party.acceptance {
            Some(acceptance) => format!("accepted by {}", stamp(acceptance)),
            None => "has not accepted".to_owned(),
        };
        let who = name(&party.who.to_string());
        lines.push(("party", format!("{who}: {answer}")));
    }

    for (key, condition) in &agreement.transaction.conditions {
        let condition = match condition {
            Condition::Absent => "does not exist".to_owned(),
            Condition::Value(value) => format!("is {}", quoted(value)),
            Condition::Version(number) => format!("has version {number}"),
            other => format!("{other:?}"),
        };
        lines.push(("only if", format!("{} {condition}", quoted(key))));
    }

    for (key, value) in &agreement.transaction.changes {
        lines.push(match value {
            Some(value) => ("put", format!("{} {}", quoted(key), quoted(value))),
            None => ("delete", quoted(key)),
        });
    }

    lines
}

/// Returns what `event` did to an agreement, for the JSON output of `tail`.
pub(crate) fn step(event: &Event) -> Option<Value> {
    let AgreementEvent { id, step, .. } = AgreementEvent::of(event)?;
    let transact = |transaction| Operation::Transact(transaction).to_json()["transact"].take();

    Some(match step {
        AgreementStep::Proposed(proposal) => json!({
            "id": id,
            "step": "proposed",
            "waiting_for": proposal.parties,
            "transact": transact(proposal.transaction),
        }),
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
    })
}

fn stamp(stamp: &Stamp) -> String {
    let signer = name(stamp.signer.as_deref().unwrap_or_default());
    let height = stamp.height;
    let time = time::write(stamp.time_us);
    format!("{signer} in block {height}, at {time}")
}

fn name(name: &str) -> String {
    terminal::bytes(name.as_bytes())
}

/// Formats a key or a value so that a proposer cannot make it look like a part of its neighbour.
fn quoted(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| terminal::bytes(bytes), terminal::quoted)
}
