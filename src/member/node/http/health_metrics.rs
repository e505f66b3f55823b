//! The metrics on which the alert rules in `deploy/monitoring` are based.
//!
//! A peer's version is not a label, because the peer could change it at will and thereby create
//! any number of series.

use std::fmt;

use consortium_api::{LatencyHistogram, MemberHealth, MemberState};
use consortium_blocks::time;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::metrics::Metrics;
use super::{health, problems};
use crate::handle::Parts;

/// Registers the metrics that a member also has while it starts.
pub(super) fn register_basics(metrics: &mut Metrics, is_ready: bool) {
    let help = "1 if this member passes all readiness checks";
    metrics.gauge("ready", help, u64::from(is_ready));

    let labels = [("version", env!("CARGO_PKG_VERSION"))];
    metrics.gauge_by("build_info", "1, with this member's version", &labels, 1);
}

/// Registers the metrics of a running member.
pub(super) fn register(parts: &Parts, metrics: &mut Metrics) {
    let health = problems::register_metrics(parts, metrics);
    register_basics(metrics, health.ready);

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
        metrics.gauge(name, help, value);
    }

    for member in &health.members {
        register_member(member, metrics);
    }
    disk(parts, metrics);

    let help = "time from receiving a submission until it reached the requested stage";
    let latency = Latency(health.counters.commit_latency);
    metrics
        .registry
        .register("commit_latency_seconds", help, latency);
}

fn register_member(member: &MemberHealth, metrics: &mut Metrics) {
    let id = member.id.to_string();
    let labels = [("member", id.as_str()), ("name", member.name.as_str())];
    metrics.gauge_by(
        "member_info",
        "1, with the member's ID and name",
        &labels,
        1,
    );

    let with_state = [labels[0], labels[1], ("state", member.state.name())];
    let help = "1 for the member's current state";
    metrics.gauge_by("member_state", help, &with_state, 1);

    let is_off = problems::clock_difference_seconds(member).is_some();
    let help = "1 if the member's clock differs too much from ours";
    metrics.gauge_by("member_clock_off", help, &labels, is_off.into());

    if let Some(since_us) = member.unreachable_since.as_deref().and_then(time::read) {
        let name = "member_unreachable_since_timestamp_seconds";
        let help = "when the member became unreachable";
        metrics.gauge_by(name, help, &labels, since_us / 1_000_000);
    }
    if let Some(blocks) = member.lag
        && member.state != MemberState::Unreachable
    {
        let help = "how far the height that the member claims is below the newest certified height";
        metrics.gauge_by("member_lag_blocks", help, &labels, blocks);
    }
}

fn disk(parts: &Parts, metrics: &mut Metrics) {
    let disk = match problems::Disk::measure(&parts.data) {
        Ok(disk) => disk,
        Err(error) => return tracing::warn!(%error, "cannot measure the free disk space"),
    };

    let help = "space that this member can still use on the file system of its data";
    metrics.gauge("disk_free_bytes", help, disk.free_bytes);
    let help = "size of the file system of this member's data";
    metrics.gauge("disk_size_bytes", help, disk.size_bytes);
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
