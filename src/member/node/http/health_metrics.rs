//! The metrics on which the alert rules in `deploy/monitoring` are based.
//!
//! A peer's version is not a label, because the peer could change it at will and thereby create
//! any number of series.

use std::fmt;
use std::sync::atomic::AtomicU64;

use consortium_api::{Health, LatencyHistogram, MemberState};
use consortium_blocks::time;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::metrics::{Labels, gauge};
use super::{health, problems};
use crate::handle::{Handle, Parts};

type Gauges = Family<Labels, Gauge<u64, AtomicU64>>;

/// Registers the metrics that a member also has while it starts.
pub(super) fn register_basics(registry: &mut Registry, is_ready: bool) {
    let help = "1 if this member passes all readiness checks";
    gauge(registry, "ready", help, is_ready.into());

    let build = Gauges::default();
    let labels = vec![("version", env!("CARGO_PKG_VERSION").to_owned())];
    build.get_or_create(&labels).set(1);
    registry.register("build_info", "1, with this member's version", build);
}

/// Registers the metrics of a running member.
pub(super) fn register(handle: &Handle, registry: &mut Registry) {
    let parts = &handle.parts;
    let health = problems::register_metrics(parts, registry);
    register_basics(registry, health.ready);

    for (name, help, value) in [
        (
            "failures_survivable",
            "how many more committee members may fail now",
            health.committee.failures_survivable,
        ),
        (
            "committee_failed",
            "committee members that have failed",
            health.committee.failed,
        ),
        (
            "has_quorum",
            "1 unless too many committee members are known to be unable to vote",
            health.committee.has_quorum.into(),
        ),
        (
            "ballots_open",
            "open ballots",
            health::open_ballots(parts).len() as u64,
        ),
        (
            "ballots_waiting",
            "open ballots that wait for this member's vote",
            health.waiting.ballots.len() as u64,
        ),
        (
            "upgrades_waiting",
            "upgrades that wait for this member's consent",
            health.waiting.upgrades.len() as u64,
        ),
        (
            "decisions_supported",
            "waiting ballots and upgrades that more than f members have approved",
            health::supported_decisions(parts) as u64,
        ),
    ] {
        gauge(registry, name, help, value);
    }

    members(&health, registry);
    disk(parts, registry);

    let help = "time from receiving a submission until it reached the requested stage";
    let latency = Latency(health.counters.commit_latency);
    registry.register("commit_latency_seconds", help, latency);
}

fn members(health: &Health, registry: &mut Registry) {
    let info = Gauges::default();
    let state = Gauges::default();
    let since = Gauges::default();
    let lag = Gauges::default();
    let clock_off = Gauges::default();
    for member in &health.members {
        let mut labels = vec![
            ("member", member.id.to_string()),
            ("name", member.name.clone()),
        ];
        info.get_or_create(&labels).set(1);
        let is_off = problems::clock_difference_seconds(member).is_some();
        clock_off.get_or_create(&labels).set(is_off.into());
        if let Some(since_us) = member.unreachable_since.as_deref().and_then(time::read) {
            since.get_or_create(&labels).set(since_us / 1_000_000);
        }
        if let Some(blocks) = member.lag
            && member.state != MemberState::Unreachable
        {
            lag.get_or_create(&labels).set(blocks);
        }
        labels.push(("state", member.state.name().to_owned()));
        state.get_or_create(&labels).set(1);
    }

    for (name, help, family) in [
        ("member_info", "1, with the member's ID and name", info),
        ("member_state", "1 for the member's current state", state),
        (
            "member_unreachable_since_timestamp_seconds",
            "when the member became unreachable",
            since,
        ),
        (
            "member_clock_off",
            "1 if the member's clock differs too much from ours",
            clock_off,
        ),
        (
            "member_lag_blocks",
            "how far the height that the member claims is below the newest certified height",
            lag,
        ),
    ] {
        registry.register(name, help, family);
    }
}

fn disk(parts: &Parts, registry: &mut Registry) {
    let disk = match problems::Disk::measure(&parts.data) {
        Ok(disk) => disk,
        Err(error) => return tracing::warn!(%error, "cannot measure the free disk space"),
    };

    let help = "space that this member can still use on the file system of its data";
    gauge(registry, "disk_free_bytes", help, disk.free_bytes);
    let help = "size of the file system of this member's data";
    gauge(registry, "disk_size_bytes", help, disk.size_bytes);
}

/// Presents the API's histogram as a metric.
#[derive(Debug)]
struct Latency(LatencyHistogram);

impl EncodeMetric for Latency {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let Self(histogram) = self;
        let seconds = |micros: u64| micros as f64 / 1e6;
        let bounded = histogram.buckets.iter();
        let bounded = bounded.map(|bucket| (seconds(bucket.le_us), bucket.count));

        // The encoder expects each bucket's own count, and adds them up itself.
        let mut below = 0;
        let buckets: Vec<(f64, u64)> = bounded
            .chain([(f64::INFINITY, histogram.count)])
            .map(|(bound, total)| (bound, total - std::mem::replace(&mut below, total)))
            .collect();

        let sum = seconds(histogram.sum_us);
        encoder.encode_histogram::<NoLabelSet>(sum, histogram.count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}
