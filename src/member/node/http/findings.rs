//! Collects the problems that need the operator although the member still works.
//!
//! Each one is a warning in `status` and `status --check`, and counts in the metric `warnings`, on
//! which an alert is based. To report a new kind of problem, add a row to [`SOURCES`], or call
//! `SharedStatus::findings` from the thread that notices it.

use consortium_datadir::keys::succession;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::metrics::Labels;
use super::{peer_warnings, usage};
use crate::handle::Parts;

/// Returns one sentence for each current problem. It runs for every status request.
type ProblemCheck = fn(&Parts) -> Vec<String>;

const SOURCES: &[(&str, ProblemCheck)] = &[
    ("access", |parts| parts.directory.warnings()),
    ("identity", of_identity),
    ("machine", of_machine),
    ("job", super::jobs::warnings),
    ("blocked_space", super::blocked_spaces::warnings),
    ("closing", super::closed::warnings),
    ("closing", super::closed::awaited_agreements),
    ("closing", super::closed::needed_copies),
    ("book_copies", super::closed::short_books),
    ("unarchived", super::retention::unarchived),
    ("quota", |parts| usage::usage(parts).warnings),
];

fn of_identity(parts: &Parts) -> Vec<String> {
    let warning = "the replacement of this member's identity key is unfinished. Unless that \
                   command is still running, repeat it: \
                   consortium member identity --dir MEMBER_DIR";
    Vec::from_iter(succession::is_unfinished(&parts.dir).then(|| warning.into()))
}

fn of_machine(parts: &Parts) -> Vec<String> {
    let net = parts.net.upgrade();
    let remarks = net.map_or_else(Vec::new, |net| peer_warnings::remarks(&net));
    remarks.iter().map(ToString::to_string).collect()
}

fn by_kind(parts: &Parts) -> impl Iterator<Item = (&'static str, Vec<String>)> {
    let polled = SOURCES.iter().map(|(kind, source)| (*kind, source(parts)));
    let recorded = parts.shared_status.findings.read().into_iter();
    polled.chain(recorded.map(|(kind, problem)| (kind, Vec::from_iter(problem))))
}

pub(super) fn warnings(parts: &Parts) -> Vec<String> {
    by_kind(parts).flat_map(|(_, problems)| problems).collect()
}

pub(super) fn register_metrics(parts: &Parts, registry: &mut Registry) {
    let counts = Family::<Labels, Gauge>::default();
    for (kind, problems) in by_kind(parts) {
        let count = i64::try_from(problems.len()).unwrap_or(i64::MAX);
        let labels = vec![("kind", kind.to_owned())];
        counts.get_or_create(&labels).inc_by(count);
    }

    registry.register("warnings", "problems that need the operator", counts);
}
