//! Renders the member's metrics in the OpenMetrics text format.
//!
//! Each scrape builds a new registry from the current counters. The number of series depends only
//! on the members and on fixed sets of labels, so peers cannot make it grow. The metrics are listed
//! in `docs/operate/monitor.md`.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, Ordering};

use consortium_api::{Bootstrap, BootstrapStage};
use consortium_membership::Liveness;
use consortium_net::Net;
use consortium_replica::FaultKind;
use prometheus_client::encoding::EncodeGaugeValue;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

use super::{health_metrics, peer_warnings, retention};
use crate::handle::Parts;
use crate::sync::request_queue::Missed;

type Labels = Vec<(&'static str, String)>;

/// The metrics of one scrape. A metric with labels is registered with its first series.
pub(super) struct Metrics {
    pub(super) registry: Registry,
    gauges: BTreeMap<String, Family<Labels, Gauge<u64, AtomicU64>>>,
    counters: BTreeMap<String, Family<Labels, Counter>>,
}

impl Metrics {
    fn new() -> Self {
        Self {
            registry: Registry::with_prefix("consortium"),
            gauges: BTreeMap::new(),
            counters: BTreeMap::new(),
        }
    }

    /// Registers a gauge without labels.
    pub(super) fn gauge<T>(&mut self, name: &str, help: &str, value: T)
    where
        T: EncodeGaugeValue + Debug + Send + Sync + 'static,
    {
        self.registry.register(name, help, ConstGauge::new(value));
    }

    /// Adds `value` to the series of the gauge `name` that has these labels.
    pub(super) fn gauge_by(
        &mut self,
        name: &str,
        help: &str,
        labels: &[(&'static str, &str)],
        value: u64,
    ) {
        let family = self.gauges.entry(name.into()).or_insert_with(|| {
            let family = Family::default();
            self.registry.register(name, help, family.clone());
            family
        });
        family.get_or_create(&owned(labels)).inc_by(value);
    }

    /// Adds `value` to the series of the counter `name` that has these labels.
    fn counter_by(&mut self, name: &str, help: &str, labels: &[(&'static str, &str)], value: u64) {
        let family = self.counters.entry(name.into()).or_insert_with(|| {
            let family = Family::default();
            self.registry.register(name, help, family.clone());
            family
        });
        family.get_or_create(&owned(labels)).inc_by(value);
    }

    fn into_text(self) -> String {
        let mut text = String::new();
        // Writing to a string fails only if a metric's encoder fails, which ours never do.
        if let Err(error) = crate::encode_with_process(&mut text, &self.registry) {
            tracing::warn!(%error, "cannot encode the metrics");
        }
        text
    }
}

fn owned(labels: &[(&'static str, &str)]) -> Labels {
    labels
        .iter()
        .map(|&(key, value)| (key, value.into()))
        .collect()
}

/// Returns the metrics of a running member.
pub(crate) fn scrape(parts: &Parts) -> String {
    let mut metrics = Metrics::new();
    chain(parts, &mut metrics);
    kept(parts, &mut metrics);
    super::usage::register_metrics(parts, &mut metrics);
    super::jobs::register_metrics(parts, &mut metrics);
    misbehaviour(parts, &mut metrics);
    counted(parts, &mut metrics);
    current_reads(parts, &mut metrics);
    overlay(parts, &mut metrics);
    if let Some(net) = parts.net.upgrade() {
        network(&net, &mut metrics);
        datagrams(&net, &mut metrics);
        clocks(&net, &mut metrics);
    }
    health_metrics::register(parts, &mut metrics);
    bootstrapping(&mut metrics, false);
    metrics.into_text()
}

/// Returns the metrics of a member that is still starting.
pub(crate) fn of_start(progress: &Bootstrap) -> String {
    let mut metrics = Metrics::new();
    bootstrapping(&mut metrics, true);
    health_metrics::register_basics(&mut metrics, false);

    let help = "1 for the startup stage that this member is currently in";
    for stage in BootstrapStage::ALL {
        let is_current = stage == progress.stage;
        metrics.gauge_by(
            "bootstrap_stage",
            help,
            &[("stage", stage.name())],
            is_current.into(),
        );
    }

    let gauges = [
        (
            "bootstrap_segments",
            "number of segments in the snapshot, or 0 if it is not known yet",
            progress.segments.into(),
        ),
        (
            "bootstrap_segments_held",
            "number of snapshot segments fetched so far",
            progress.segments_held.into(),
        ),
        (
            "bootstrap_bytes",
            "size of the snapshot in bytes, or 0 if none has been chosen yet",
            progress.bytes,
        ),
        (
            "bootstrap_bytes_held",
            "bytes of the snapshot fetched or restored so far",
            progress.bytes_held,
        ),
        (
            "bootstrap_bytes_per_second",
            "transfer rate of the snapshot in bytes per second",
            progress.bytes_per_second.unwrap_or_default(),
        ),
    ];
    for (name, help, value) in gauges {
        metrics.gauge(name, help, value);
    }

    metrics.into_text()
}

fn bootstrapping(metrics: &mut Metrics, is_starting: bool) {
    let help = "1 while this member is starting and cannot serve requests yet";
    metrics.gauge("bootstrapping", help, u64::from(is_starting));
}

fn chain(parts: &Parts, metrics: &mut Metrics) {
    let (overview, held) = parts.shared_status.overview();
    let tip = parts.shared_status.tip();
    let count = |number: usize| number as u64;

    let gauges = [
        ("height", "the newest executed height", overview.height.0),
        (
            "certified_height",
            "the newest certified height",
            overview.certified.0,
        ),
        ("view", "the current view", overview.view),
        (
            "view_age_seconds",
            "time since the current view began, and its consensus keys came into use",
            parts.shared_status.view_age().as_ms() / 1_000,
        ),
        (
            "regency",
            "number of leader changes in the current view",
            overview.regency.0,
        ),
        (
            "leading",
            "1 if this member is the leader",
            (overview.role == "leader").into(),
        ),
        (
            "transactions",
            "executed transactions since genesis",
            tip.header.receipts.size,
        ),
        (
            "outputs_held",
            "messages and notifications that are waiting for the log to be synced",
            count(held),
        ),
        (
            "submissions_waiting",
            "submissions that are waiting for a response",
            count(parts.pending_replies.count()),
        ),
        (
            "pool_transactions",
            "transactions that are waiting to be ordered",
            count(overview.pool.transactions),
        ),
        (
            "pool_bytes",
            "bytes of the batches that are waiting to be ordered",
            count(overview.pool.bytes),
        ),
        (
            "halted",
            "1 if this member has permanently stopped voting",
            parts.shared_status.halted().is_some().into(),
        ),
        (
            "table_bytes",
            "size of the local database in bytes",
            parts.index.tables().size_on_disk().unwrap_or_default(),
        ),
    ];

    for (name, help, value) in gauges {
        metrics.gauge(name, help, value);
    }
}

/// Registers the metrics on snapshots and disk usage.
fn kept(parts: &Parts, metrics: &mut Metrics) {
    let seconds = parts.shared_status.snapshot_seconds();
    let help = "how long the last snapshot took";
    metrics.gauge("snapshot_seconds", help, seconds);

    let held = parts.index.snapshot_store().held();
    let bytes = held.last().map_or(0, |held| held.taken.bytes);
    let help = "size of the last snapshot in bytes";
    metrics.gauge("snapshot_bytes", help, bytes);

    let retained = match retention::retained(parts) {
        Ok(retained) => retained,
        Err(error) => {
            tracing::warn!(%error, "cannot measure the retained data");
            return;
        }
    };

    let gauges = [
        (
            "checkpoint_height",
            "height of this member's newest certified snapshot",
            retained.checkpoint_height.0,
        ),
        (
            "retained_bytes",
            "total size of the log, the snapshots and the local database in bytes",
            retained.retained_bytes,
        ),
        (
            "first_block",
            "height of the oldest retained block",
            retained.first_block.0,
        ),
    ];
    for (name, help, value) in gauges {
        metrics.gauge(name, help, value);
    }
}

fn counted(parts: &Parts, metrics: &mut Metrics) {
    let counts = &parts.counts;
    let attestations = &parts.current_reads.counts.attestations;
    let rounds = parts.shared_status.overview().0.rounds;
    let totals = [
        (
            "decisions",
            "heights that consensus has decided",
            rounds.decisions,
        ),
        (
            "unanimous_decisions",
            "heights that the WRITE votes of all members have decided",
            rounds.unanimous,
        ),
        (
            "accepts",
            "ACCEPT votes that this member has sent",
            rounds.accepts,
        ),
        ("fsync", "syncs of the log", counts.log.syncs()),
        (
            "log_appended_bytes",
            "bytes of records appended to the log",
            counts.log.bytes(),
        ),
        (
            "hashed_bytes",
            "bytes hashed",
            consortium_crypto::hashed_bytes(),
        ),
        (
            "transaction_copies",
            "transactions that appeared in a block again after they had executed",
            parts.pending_replies.copies(),
        ),
        (
            "attestations",
            "attestations that this member has signed for clients and peers",
            attestations.load(Ordering::Relaxed),
        ),
    ];
    for (name, help, value) in totals {
        metrics
            .registry
            .register(name, help, ConstCounter::new(value));
    }

    let help = "HTTP requests, by class of status code";
    for (class, count) in (1..).zip(&counts.answered) {
        let status = format!("{class}xx");
        let count = count.load(Ordering::Relaxed);
        metrics.counter_by("api_requests", help, &[("status", &status)], count);
    }

    desks(&counts.missed, metrics);
}

/// Registers the counts of peers' requests that were dropped because a queue was full.
fn desks(missed: &Missed, metrics: &mut Metrics) {
    let help =
        "peers' requests for stored data that were dropped because a queue was full, by queue";
    for (desk, count) in [
        ("librarian", &missed.members),
        ("teacher", &missed.newcomers),
    ] {
        let count = count.load(Ordering::Relaxed);
        metrics.counter_by("servings_dropped", help, &[("desk", desk)], count);
    }
}

fn current_reads(parts: &Parts, metrics: &mut Metrics) {
    let counts = &parts.current_reads.counts;
    let help = "current reads, which are complete if this member could attest, or if a relayed \
                read or a shared round collected a quorum";
    for (kind, reads) in [
        ("direct", &counts.direct),
        ("relayed", &counts.relayed),
        ("shared", &counts.shared),
    ] {
        for (outcome, count) in [
            ("complete", &reads.complete),
            ("incomplete", &reads.incomplete),
        ] {
            let labels = [("kind", kind), ("outcome", outcome)];
            metrics.counter_by(
                "current_reads",
                help,
                &labels,
                count.load(Ordering::Relaxed),
            );
        }
    }
}

fn misbehaviour(parts: &Parts, metrics: &mut Metrics) {
    // Every kind has a series, because an alert needs it to exist before the first fault.
    let faults = parts.shared_status.overview().0.faults;
    let help = "observed faults of other members, by kind";
    for kind in FaultKind::ALL {
        let count = faults.get(&kind).copied().unwrap_or(0);
        metrics.counter_by("faults", help, &[("kind", kind.name())], count);
    }

    let help = "frames that were malformed or had an invalid signature, by sender";
    for (member, count) in parts.dropped.read() {
        metrics.counter_by(
            "frames_dropped",
            help,
            &[("member", &member.to_string())],
            count,
        );
    }
}

/// Registers the offsets between the other members' clocks and ours.
fn clocks(net: &Net, metrics: &mut Metrics) {
    let ahead = Family::<Labels, Gauge<f64, AtomicU64>>::default();
    for (member, ahead_us) in net.clocks() {
        let labels = vec![("member", member.to_string())];
        ahead.get_or_create(&labels).set(ahead_us as f64 / 1e6);
    }
    let help = "how far the member's clock is ahead of ours, in seconds";
    metrics
        .registry
        .register("clock_ahead_seconds", help, ahead);

    let apart_ms = peer_warnings::clocks(net).map_or(0, |clocks| clocks.apart_ms);
    let help = "difference between the earliest and the latest clock of all members, in seconds";
    metrics.gauge("clocks_apart_seconds", help, apart_ms as f64 / 1e3);
}

fn network(net: &Net, metrics: &mut Metrics) {
    let stats = net.stats();
    for (peer, stats) in stats.peers {
        let id = peer.to_string();
        let member = ("member", id.as_str());
        let help = "1 while the member is connected";
        metrics.gauge_by("peer_up", help, &[member], stats.up.into());

        for (lane, stats) in [("votes", stats.votes), ("bulk", stats.bulk)] {
            for (name, count) in [
                ("sent_frames", stats.sent),
                ("sent_bytes", stats.sent_bytes),
                ("received_bytes", stats.received_bytes),
                ("frames_lost", stats.dropped),
                ("connects", stats.connects),
            ] {
                let help = format!("{} by member and lane", name.replace('_', " "));
                metrics.counter_by(name, &help, &[member, ("lane", lane)], count);
            }
        }
    }

    let help = "failed incoming peer connections, by reason";
    for (reason, count) in stats.refused {
        let reason = format!("{reason:?}").to_lowercase();
        metrics.counter_by("connections_refused", help, &[("reason", &reason)], count);
    }
}

/// Registers the metrics that the overlay reports.
fn overlay(parts: &Parts, metrics: &mut Metrics) {
    let members = super::overlay::status(parts).members;
    let help = "members and observers, by their state in the overlay";
    for state in Liveness::ALL {
        let state = state.name();
        let count = members
            .iter()
            .filter(|member| member.state == state)
            .count();
        metrics.gauge_by("overlay_members", help, &[("state", state)], count as u64);
    }

    let published = parts.overlay.published();
    let help = "overlay messages, by outcome";
    for (what, count) in published.messages() {
        metrics.counter_by("overlay_messages", help, &[("what", what)], count);
    }

    let help = "counters that are specific to the overlay";
    for &(name, count) in &published.report.counters {
        metrics.counter_by("overlay_counts", help, &[("name", name)], count);
    }

    let help = "gauges that are specific to the overlay";
    for &(name, value) in &published.report.gauges {
        metrics.gauge_by("overlay_values", help, &[("name", name)], value);
    }
}

/// Registers the counts of datagrams, by outcome and by encryption key.
fn datagrams(net: &Net, metrics: &mut Metrics) {
    let Some(stats) = net.datagram_stats() else {
        return;
    };

    let help = "datagrams, by outcome";
    for (fate, count) in stats.fates {
        metrics.counter_by("datagrams", help, &[("what", fate.name())], count);
    }

    let help = "datagrams encrypted and decrypted with each key of the keyring";
    for (key, encrypted, decrypted) in stats.keys {
        let key = key.to_string();
        for (what, count) in [("encrypted", encrypted), ("decrypted", decrypted)] {
            metrics.counter_by(
                "keyring_operations",
                help,
                &[("key", &key), ("what", what)],
                count,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_finds_no_room_is_told_by_desk() {
        let missed = Missed::default();
        missed.newcomers.store(3, Ordering::Relaxed);
        let mut metrics = Metrics::new();
        desks(&missed, &mut metrics);
        let text = metrics.into_text();
        for line in [
            "consortium_servings_dropped_total{desk=\"librarian\"} 0\n",
            "consortium_servings_dropped_total{desk=\"teacher\"} 3\n",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }
}
