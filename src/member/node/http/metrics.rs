//! Renders the member's metrics in the OpenMetrics text format.
//!
//! Each scrape builds a new registry from the current counters. The number of series depends only
//! on the members and on fixed sets of labels, so peers cannot make it grow. The metrics are listed
//! in `docs/operate/monitor.md`.

use std::sync::atomic::{AtomicU64, Ordering};

use consortium_api::{Bootstrap, BootstrapStage};
use consortium_membership::Liveness;
use consortium_replica::FaultKind;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::{health_metrics, peer_warnings, retention};
use crate::handle::Handle;
use crate::sync::request_queue::Missed;

pub(super) type Labels = Vec<(&'static str, String)>;
type Counters = Family<Labels, Counter>;

/// Returns the metrics of a running member.
pub(crate) fn scrape(handle: &Handle) -> String {
    let mut registry = Registry::with_prefix("consortium");
    chain(handle, &mut registry);
    kept(handle, &mut registry);
    super::usage::register_metrics(&handle.parts, &mut registry);
    super::jobs::register_metrics(&handle.parts, &mut registry);
    misbehaviour(handle, &mut registry);
    counted(handle, &mut registry);
    super::current_read_metrics::register(&handle.parts.current_reads.counts, &mut registry);
    network(handle, &mut registry);
    overlay(handle, &mut registry);
    datagrams(handle, &mut registry);
    clocks(handle, &mut registry);
    health_metrics::register(handle, &mut registry);
    bootstrapping(&mut registry, false);
    written(&registry)
}

/// Returns the metrics of a member that is still starting.
pub(crate) fn of_start(progress: &Bootstrap) -> String {
    let mut registry = Registry::with_prefix("consortium");
    bootstrapping(&mut registry, true);
    health_metrics::register_basics(&mut registry, false);

    let stages = Family::<Labels, Gauge>::default();
    for stage in BootstrapStage::ALL {
        let labels = vec![("stage", stage.name().to_owned())];
        stages
            .get_or_create(&labels)
            .set((stage == progress.stage).into());
    }
    registry.register(
        "bootstrap_stage",
        "1 for the startup stage that this member is currently in",
        stages,
    );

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
        gauge(&mut registry, name, help, value);
    }

    written(&registry)
}

fn bootstrapping(registry: &mut Registry, is_starting: bool) {
    let help = "1 while this member is starting and cannot serve requests yet";
    gauge(registry, "bootstrapping", help, is_starting.into());
}

fn written(registry: &Registry) -> String {
    let mut text = String::new();
    // Writing to a string fails only if a metric's encoder fails, which ours never do.
    if let Err(error) = crate::encode_with_process(&mut text, registry) {
        tracing::warn!(%error, "cannot encode the metrics");
    }
    text
}

pub(super) fn gauge(registry: &mut Registry, name: &str, help: &str, value: u64) {
    let gauge = Gauge::<u64, AtomicU64>::default();
    gauge.set(value);
    registry.register(name, help, gauge);
}

fn chain(handle: &Handle, registry: &mut Registry) {
    let parts = &handle.parts;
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
        gauge(registry, name, help, value);
    }
}

/// Registers the metrics on snapshots and disk usage.
fn kept(handle: &Handle, registry: &mut Registry) {
    let parts = &handle.parts;
    let seconds = Gauge::<f64, AtomicU64>::default();
    seconds.set(parts.shared_status.snapshot_seconds());
    let help = "how long the last snapshot took";
    registry.register("snapshot_seconds", help, seconds);

    let held = parts.index.snapshot_store().held();
    let bytes = held.last().map_or(0, |held| held.taken.bytes);
    let help = "size of the last snapshot in bytes";
    gauge(registry, "snapshot_bytes", help, bytes);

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
        gauge(registry, name, help, value);
    }
}

fn counted(handle: &Handle, registry: &mut Registry) {
    let counts = &handle.parts.counts;
    let rounds = handle.overview().rounds;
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
            handle.parts.pending_replies.copies(),
        ),
    ];
    for (name, help, value) in totals {
        let counter = Counter::<u64>::default();
        counter.inc_by(value);
        registry.register(name, help, counter);
    }

    let requests = Counters::default();
    for (class, count) in (1..).zip(&counts.answered) {
        let labels = vec![("status", format!("{class}xx"))];
        let counter = requests.get_or_create(&labels);
        counter.inc_by(count.load(Ordering::Relaxed));
    }
    let help = "HTTP requests, by class of status code";
    registry.register("api_requests", help, requests);

    desks(&counts.missed, registry);
}

/// Registers the counts of peers' requests that were dropped because a queue was full.
fn desks(missed: &Missed, registry: &mut Registry) {
    let dropped = Counters::default();
    for (sync_queue, count) in [
        ("librarian", &missed.members),
        ("teacher", &missed.newcomers),
    ] {
        let labels = vec![("desk", sync_queue.to_owned())];
        let counter = dropped.get_or_create(&labels);
        counter.inc_by(count.load(Ordering::Relaxed));
    }

    let help =
        "peers' requests for stored data that were dropped because a queue was full, by queue";
    registry.register("servings_dropped", help, dropped);
}

fn misbehaviour(handle: &Handle, registry: &mut Registry) {
    let parts = &handle.parts;
    let faults = Counters::default();
    for kind in FaultKind::ALL {
        // Create every series up front, because an alert needs it to exist before the first fault.
        let labels = vec![("kind", kind.name().to_owned())];
        faults.get_or_create(&labels).inc_by(0);
    }
    for (kind, count) in parts.shared_status.overview().0.faults {
        let labels = vec![("kind", kind.name().to_owned())];
        faults.get_or_create(&labels).inc_by(count);
    }
    registry.register(
        "faults",
        "observed faults of other members, by kind",
        faults,
    );

    let dropped = Counters::default();
    for (member, count) in parts.dropped.read() {
        let labels = vec![("member", member.to_string())];
        dropped.get_or_create(&labels).inc_by(count);
    }
    let help = "frames that were malformed or had an invalid signature, by sender";
    registry.register("frames_dropped", help, dropped);
}

/// Registers the offsets between the other members' clocks and ours.
fn clocks(handle: &Handle, registry: &mut Registry) {
    let Some(net) = handle.parts.net.upgrade() else {
        return;
    };

    let ahead = Family::<Labels, Gauge<f64, AtomicU64>>::default();
    for (member, ahead_us) in net.clocks() {
        let labels = vec![("member", member.to_string())];
        ahead.get_or_create(&labels).set(ahead_us as f64 / 1e6);
    }
    let help = "how far the member's clock is ahead of ours, in seconds";
    registry.register("clock_ahead_seconds", help, ahead);

    let apart = Gauge::<f64, AtomicU64>::default();
    let apart_ms = peer_warnings::clocks(&net).map_or(0, |clocks| clocks.apart_ms);
    apart.set(apart_ms as f64 / 1e3);
    let help = "difference between the earliest and the latest clock of all members, in seconds";
    registry.register("clocks_apart_seconds", help, apart);
}

fn network(handle: &Handle, registry: &mut Registry) {
    let Some(stats) = handle.net_stats() else {
        return;
    };

    let up = Family::<Labels, Gauge>::default();
    let names = [
        "sent_frames",
        "sent_bytes",
        "received_bytes",
        "frames_lost",
        "connects",
    ];
    let counters = names.map(|_| Counters::default());

    for (peer, stats) in &stats.peers {
        let member = ("member", peer.to_string());
        up.get_or_create(&vec![member.clone()]).set(stats.up.into());
        for (lane, stats) in [("votes", &stats.votes), ("bulk", &stats.bulk)] {
            let labels = vec![member.clone(), ("lane", lane.to_owned())];
            let values = [
                stats.sent,
                stats.sent_bytes,
                stats.received_bytes,
                stats.dropped,
                stats.connects,
            ];
            for (counter, value) in counters.iter().zip(values) {
                counter.get_or_create(&labels).inc_by(value);
            }
        }
    }

    registry.register("peer_up", "1 while the member is connected", up);
    for (name, counter) in names.into_iter().zip(counters) {
        let help = format!("{} by member and lane", name.replace('_', " "));
        registry.register(name, help, counter);
    }

    let refused = Counters::default();
    for (reason, count) in &stats.refused {
        let labels = vec![("reason", format!("{reason:?}").to_lowercase())];
        refused.get_or_create(&labels).inc_by(*count);
    }
    let help = "failed incoming peer connections, by reason";
    registry.register("connections_refused", help, refused);
}

/// Registers the metrics that the overlay reports.
fn overlay(handle: &Handle, registry: &mut Registry) {
    let published = handle.parts.overlay.published();
    let gauges = |label: &'static str, numbers: &[(&str, u64)]| {
        let family = Family::<Labels, Gauge<u64, AtomicU64>>::default();
        for (name, number) in numbers {
            let labels = vec![(label, (*name).to_owned())];
            family.get_or_create(&labels).set(*number);
        }
        family
    };

    let members = super::overlay::status(&handle.parts).members;
    let count = |state: &Liveness| {
        let in_state = members.iter().filter(|member| member.state == state.name());
        (state.name(), in_state.count() as u64)
    };
    let states: Vec<_> = Liveness::ALL.iter().map(count).collect();
    let help = "members and observers, by their state in the overlay";
    registry.register("overlay_members", help, gauges("state", &states));

    let help = "overlay messages, by outcome";
    registry.register(
        "overlay_messages",
        help,
        counters("what", &published.messages()),
    );

    let help = "counters that are specific to the overlay";
    registry.register(
        "overlay_counts",
        help,
        counters("name", &published.report.counters),
    );

    let help = "gauges that are specific to the overlay";
    registry.register(
        "overlay_values",
        help,
        gauges("name", &published.report.gauges),
    );
}

/// Registers the counts of datagrams, by outcome and by encryption key.
fn datagrams(handle: &Handle, registry: &mut Registry) {
    let net = handle.parts.net.upgrade();
    let Some(stats) = net.and_then(|net| net.datagram_stats()) else {
        return;
    };

    let fates = stats
        .fates
        .iter()
        .map(|(fate, count)| (fate.name(), *count));
    let help = "datagrams, by outcome";
    registry.register(
        "datagrams",
        help,
        counters("what", &fates.collect::<Vec<_>>()),
    );

    let operations = Counters::default();
    for (key, encrypted, decrypted) in stats.keys {
        for (what, count) in [("encrypted", encrypted), ("decrypted", decrypted)] {
            let labels = vec![("key", key.to_string()), ("what", what.to_owned())];
            operations.get_or_create(&labels).inc_by(count);
        }
    }
    let help = "datagrams encrypted and decrypted with each key of the keyring";
    registry.register("keyring_operations", help, operations);
}

/// Returns a counter family with one series for each (name, count) pair in `numbers`. Each series
/// has one label, whose key is `label` and whose value is the name from the pair.
fn counters(label: &'static str, numbers: &[(&str, u64)]) -> Counters {
    let family = Counters::default();
    for (name, number) in numbers {
        let labels = vec![(label, (*name).to_owned())];
        family.get_or_create(&labels).inc_by(*number);
    }
    family
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_finds_no_room_is_told_by_desk() {
        let missed = Missed::default();
        missed.newcomers.store(3, Ordering::Relaxed);
        let mut registry = Registry::with_prefix("consortium");
        desks(&missed, &mut registry);
        let text = written(&registry);
        for line in [
            "consortium_servings_dropped_total{desk=\"librarian\"} 0\n",
            "consortium_servings_dropped_total{desk=\"teacher\"} 3\n",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }
}
