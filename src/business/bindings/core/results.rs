//! Converts entries, agreements, changes and events into values.

use consortium_client::api::Event;
use consortium_client::application::records::{Agreement, Condition, Stamp, Transaction, Update};
use consortium_client::confidential::ConfidentialError;
use consortium_client::entries::{Breach, Content, Entry};
use consortium_client::{AgreementEvent, AgreementStep, feed, serde_json};

use crate::error::{Error, code_name, content_name, result_bytes};
use crate::value::{Value, fields, map};

pub(crate) fn entry(entry: &Entry) -> Value {
    let (value, error) = match entry.value() {
        Ok(value) => (value.cloned(), None),
        Err(error) => (None, Some(Error::from(error).into_value())),
    };
    let mut problem = None;
    if let Content::Unreadable(why) = &entry.content {
        problem = Some(why.to_string());
    }
    let hidden_fields = entry.hidden_fields.iter().map(|field| {
        map! { "name": field.name.as_str(), "reason": field.reason.name() }
    });

    map! {
        "key": entry.key.clone(),
        "stored_key": entry.stored_key.clone(),
        "content": content_name(&entry.content),
        "value": value,
        "error": error,
        "problem": problem,
        "version": entry.version,
        "height": entry.height,
        "time_us": entry.time_us,
        "client": entry.client,
        "signers": entry.signers.clone(),
        "hidden_fields": Value::from_iter(hidden_fields),
        "breach": entry.breach.as_ref().map(breach),
    }
}

fn breach(breach: &Breach) -> Value {
    map! {
        "version": breach.version,
        "message": breach.message.as_str(),
        "is_unchecked": breach.is_unchecked,
        "signers": breach.signers.clone(),
    }
}

/// Converts `agreement` as it is at `time_us`. `error` says why its terms are still encrypted.
pub(crate) fn agreement(agreement: &Agreement, time_us: u64, error: Option<Error>) -> Value {
    let parties = agreement.parties.iter().map(|party| {
        map! { "name": party.who.to_string(), "acceptance": party.acceptance.as_ref().map(stamp) }
    });

    map! {
        "id": agreement.id,
        "state": agreement.state_at(time_us).name(),
        "title": agreement.title(),
        "proposer": stamp(&agreement.proposer),
        "deadline_us": agreement.deadline_us,
        "closed_by": agreement.closed_by.as_ref().map(stamp),
        "parties": Value::from_iter(parties),
        "transaction": transaction(&agreement.transaction),
        "update": agreement.update.as_ref().map(update),
        "error": error.map(Error::into_value),
    }
}

fn stamp(stamp: &Stamp) -> Value {
    map! {
        "height": stamp.height,
        "time_us": stamp.time_us,
        "client": stamp.client,
        "signer": stamp.signer.as_deref(),
    }
}

fn transaction(transaction: &Transaction) -> Value {
    let terms = transaction.clone().without_title();
    let conditions = terms.conditions.into_iter().map(|(key, condition)| {
        let mut fields = fields! { "key": key };
        fields.extend(match condition {
            Condition::Absent => fields! { "is_absent": true },
            Condition::Value(value) => fields! { "value": value },
            Condition::Version(version) => fields! { "version": version },
            _ => Vec::new(),
        });
        Value::Map(fields)
    });
    let changes = terms.changes.into_iter();
    let changes = changes.map(|(key, value)| map! { "key": key, "value": value });

    map! { "conditions": Value::from_iter(conditions), "changes": Value::from_iter(changes) }
}

fn update(update: &Update) -> Value {
    let sets = update.sets.iter().map(|set| {
        map! {
            "keys": Value::from_iter(set.keys.iter().cloned()),
            "fields": set.fields.as_str(),
            "expected": set.expected.as_str(),
        }
    });
    map! { "transaction": transaction(&update.transaction), "sets": Value::from_iter(sets) }
}

pub(crate) fn change(change: feed::Change) -> Value {
    let kind = serde_json::json!(change.kind);
    let cause = serde_json::json!(change.cause);

    map! {
        "kind": kind.as_str(),
        "key": change.key,
        "stored_key": change.stored_key,
        "value": change.value,
        "problem": change.problem,
        "cause": cause.as_str(),
        "agreement": change.agreement,
        "title": change.title,
        "waiting_for": change.waiting_for,
        "client": change.client,
        "signers": change.signers,
        "sequence": change.sequence,
        "height": change.height,
        "time_us": change.time_us,
        "is_last": change.is_last,
        "position": change.position.to_string(),
    }
}

/// Converts an event. `step` must have been decoded before the event was decrypted.
pub(crate) fn event(
    event: Event,
    step: Option<AgreementEvent>,
    unreadable: Vec<ConfidentialError>,
) -> Value {
    let unreadable = unreadable.into_iter().map(Error::from);
    let result = map! {
        "code": event.result.code,
        "code_name": code_name(event.result.code),
        "value": result_bytes(&event.result),
    };

    map! {
        "sequence": event.sequence,
        "height": event.height,
        "time": event.time,
        "client": event.client,
        "client_sequence": event.client_sequence,
        "signer": event.signer,
        "operation": event.operation.to_string(),
        "result": result,
        "agreement": step.map(agreement_step),
        "unreadable": Value::from_iter(unreadable.map(Error::into_value)),
    }
}

fn agreement_step(event: AgreementEvent) -> Value {
    let (step, signers, waiting_for) = match event.step {
        AgreementStep::Proposed(_) => ("proposed", Vec::new(), Vec::new()),
        AgreementStep::Accepted { waiting_for, .. } => ("accepted", Vec::new(), waiting_for),
        AgreementStep::Executed { signers, .. } => ("executed", signers, Vec::new()),
        AgreementStep::Rejected => ("rejected", Vec::new(), Vec::new()),
        _ => ("unknown", Vec::new(), Vec::new()),
    };

    map! {
        "id": event.id,
        "step": step,
        "title": event.title,
        "signers": signers,
        "waiting_for": waiting_for,
    }
}
