//! The metrics of current reads and attestations.

use std::sync::atomic::Ordering;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::metrics::Labels;
use crate::current::Counts;

pub(super) fn register(counts: &Counts, registry: &mut Registry) {
    let reads = Family::<Labels, Counter>::default();
    for (kind, outcome, count) in [
        ("direct", "complete", &counts.direct.complete),
        ("direct", "incomplete", &counts.direct.incomplete),
        ("relayed", "complete", &counts.relayed.complete),
        ("relayed", "incomplete", &counts.relayed.incomplete),
        ("shared", "complete", &counts.shared.complete),
        ("shared", "incomplete", &counts.shared.incomplete),
    ] {
        let labels = vec![("kind", kind.to_owned()), ("outcome", outcome.to_owned())];
        let counter = reads.get_or_create(&labels);
        counter.inc_by(count.load(Ordering::Relaxed));
    }
    let help = "current reads, which are complete if this member could attest, or if a relayed \
                read or a shared round collected a quorum";
    registry.register("current_reads", help, reads);

    let attestations = Counter::<u64>::default();
    attestations.inc_by(counts.attestations.load(Ordering::Relaxed));
    let help = "attestations that this member has signed for clients and peers";
    registry.register("attestations", help, attestations);
}
