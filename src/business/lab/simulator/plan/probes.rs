//! Adds an ordinary write wherever a change waits for the other companies.
//!
//! Until they answer, the company that asked sees the ledger differently from its partners. Random
//! interruptions rarely come from that very company, and rarely succeed.

use super::{Kind, Number, Record, Step};

/// Returns `steps`, with a put after each request for a new rulebook or key.
pub(super) fn with_probes(steps: Vec<Step>) -> Vec<Step> {
    let mut all = Vec::new();
    for step in steps {
        let probe = probe(&step, &all);
        all.push(step);
        all.extend(probe);
    }
    all
}

/// Returns a put into the space that `change` names, or else the last put of its company.
fn probe(change: &Step, earlier: &[Step]) -> Option<Step> {
    if !matches!(
        change.kind,
        Kind::Revise | Kind::ReplaceKey | Kind::ReplaceIdentity
    ) {
        return None;
    }
    if let Some(space) = change.arguments.space {
        let record = Record {
            space,
            number: Number::One,
        };
        return Some(Step::on(change.company, Kind::Put, record));
    }

    let last = earlier
        .iter()
        .rfind(|step| step.kind == Kind::Put && step.company == change.company)?;
    let mut put = Step::on(change.company, Kind::Put, last.record());
    put.arguments.fields.clone_from(&last.arguments.fields);
    Some(put)
}
