//! The output of `bench`: throughput, latency, costs per transaction, and a comparison with etcd.
//!
//! A figure that cannot be observed from outside the members is `null`.

use std::time::Duration;

use serde::Serialize;

use super::load::Outcome;
use super::resource_usage::Reading;
use super::threads;
use crate::cli::output::{pairs, table};

/// Threads that use less than this share of the processor time are merged into one row.
const SHARE_MIN: f64 = 0.01;

/// The results for one ledger.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) mode: &'static str,
    pub(crate) members: usize,
    pub(crate) size_bytes: usize,
    #[serde(flatten)]
    pub(crate) figures: Figures,
    pub(crate) log_bytes_per_tx: Option<f64>,
    pub(crate) table_bytes_per_tx: Option<f64>,
    pub(crate) fsyncs_per_second: Option<f64>,
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    /// The number of 4xx responses, which under load are mostly `busy`.
    pub(crate) refusals: Option<f64>,
    pub(crate) leader_changes: Option<f64>,
    pub(crate) per_tx: PerTransaction,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) beside: Option<Beside>,
}

/// The figures that can be measured for both the ledger and etcd.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Figures {
    pub(crate) seconds: f64,
    pub(crate) submitted: u64,
    pub(crate) committed: u64,
    pub(crate) committed_per_second: f64,
    pub(crate) latency_ms: Latency,
    pub(crate) cpu_us_per_tx: Cpu,
    pub(crate) rss_max_mib: Option<f64>,
    /// The number of submissions that were rejected or timed out.
    pub(crate) failed: u64,
    /// The error of the first failed submission.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first_failure: Option<String>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Latency {
    p50: f64,
    p95: f64,
    p99: f64,
    max: f64,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Cpu {
    members: Option<f64>,
    clients: Option<f64>,
}

/// The cost of one committed transaction, summed over all members.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PerTransaction {
    pub(crate) wake_ups: Option<f64>,
    blocks: Option<f64>,
    syncs: Option<f64>,
    hashed_bytes: Option<f64>,
    vote_frames: Option<f64>,
    vote_bytes: Option<f64>,
    bulk_bytes: Option<f64>,
    pub(crate) log_bytes: Option<f64>,
    pub(crate) table_bytes: Option<f64>,
    /// The usage by thread name, sorted by processor time with the highest first.
    threads: Vec<Stage>,
}

/// The usage of all threads that have the same name.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct Stage {
    name: String,
    cpu_us: f64,
    wake_ups: f64,
}

/// The results of the same load on another system.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Beside {
    pub(crate) name: &'static str,
    pub(crate) version: String,
    pub(crate) members: usize,
    #[serde(flatten)]
    pub(crate) figures: Figures,
    pub(crate) ratios: Ratios,
}

/// The ledger's figures divided by those of the other system.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Ratios {
    committed_per_second: Option<f64>,
    latency_p50: Option<f64>,
    latency_p99: Option<f64>,
    cpu_us_per_tx: Option<f64>,
    rss_max_mib: Option<f64>,
}

impl Figures {
    pub(crate) fn of<T>(
        outcome: &Outcome<T>,
        (before, after): (&Reading, &Reading),
        took: Duration,
    ) -> Self {
        let committed = outcome.committed.len() as u64;
        let per_tx = |from, to| per_tx(committed, from, to);
        Self {
            seconds: took.as_secs_f64(),
            submitted: outcome.submitted,
            committed,
            committed_per_second: committed as f64 / took.as_secs_f64(),
            latency_ms: Latency::of(&outcome.latencies_us),
            cpu_us_per_tx: Cpu {
                members: per_tx(before.members_us, after.members_us),
                clients: per_tx(before.own_us, after.own_us),
            },
            rss_max_mib: after.rss_max_mib,
            failed: outcome.failed,
            first_failure: outcome.first_failure.clone(),
        }
    }
}

impl Latency {
    fn of(sorted_us: &[u64]) -> Self {
        let at = |share: f64| percentile(sorted_us, share) as f64 / 1_000.0;
        Self {
            p50: at(0.50),
            p95: at(0.95),
            p99: at(0.99),
            max: at(1.0),
        }
    }
}

/// Returns the nearest-rank percentile, or 0 if `sorted` is empty.
fn percentile(sorted: &[u64], share: f64) -> u64 {
    let rank = (share * sorted.len() as f64).ceil() as usize;
    let index = rank.clamp(1, sorted.len().max(1)) - 1;
    sorted.get(index).copied().unwrap_or(0)
}

fn per_tx(committed: u64, from: Option<f64>, to: Option<f64>) -> Option<f64> {
    let grown = grown(from, to)?;
    (committed > 0).then(|| grown / committed as f64)
}

/// Returns the increase of a counter between two readings.
pub(crate) fn grown(from: Option<f64>, to: Option<f64>) -> Option<f64> {
    Some(to? - from?)
}

impl PerTransaction {
    pub(crate) fn of(committed: u64, (before, after): (&Reading, &Reading)) -> Self {
        let used = threads::used(&before.threads, &after.threads);
        let share = |sum: f64| sum / committed.max(1) as f64;
        let stages = used.into_iter().map(|(name, used)| Stage {
            name,
            cpu_us: share(used.processor_us),
            wake_ups: share(used.wake_ups),
        });
        let mut threads: Vec<Stage> = stages
            .filter(|stage| committed > 0 && stage.cpu_us + stage.wake_ups > 0.0)
            .collect();
        threads.sort_by(|a, b| b.cpu_us.total_cmp(&a.cpu_us));
        let per_tx = |of: fn(&Reading) -> Option<f64>| per_tx(committed, of(before), of(after));
        Self {
            wake_ups: (!threads.is_empty()).then(|| threads.iter().map(|t| t.wake_ups).sum()),
            blocks: per_tx(|reading| reading.height),
            syncs: per_tx(|reading| reading.syncs),
            hashed_bytes: per_tx(|reading| reading.hashed_bytes),
            vote_frames: per_tx(|reading| reading.vote_frames),
            vote_bytes: per_tx(|reading| reading.vote_bytes),
            bulk_bytes: per_tx(|reading| reading.bulk_bytes),
            log_bytes: per_tx(|reading| reading.log_bytes),
            table_bytes: per_tx(|reading| reading.table_bytes),
            threads,
        }
    }

    fn text(&self) -> String {
        let costs = [
            ("blocks", self.blocks),
            ("syncs", self.syncs),
            ("hashed_bytes", self.hashed_bytes),
            ("vote_frames", self.vote_frames),
            ("vote_bytes", self.vote_bytes),
            ("bulk_bytes", self.bulk_bytes),
            ("log_bytes", self.log_bytes),
            ("table_bytes", self.table_bytes),
        ];
        let cells = costs.map(|(_, cost)| number(cost));
        let costs = table(&costs.map(|(name, _)| name), &[cells.to_vec()]);
        let all = Stage::sum("all", &self.threads);
        let (shown, rest): (Vec<Stage>, Vec<Stage>) = { self.threads.iter().cloned() }
            .partition(|stage| stage.cpu_us >= all.cpu_us * SHARE_MIN);
        let rows = shown.into_iter().chain([Stage::sum("others", &rest), all]);
        let rows = rows.map(|stage| {
            let (cpu, wake_ups) = (number(Some(stage.cpu_us)), number(Some(stage.wake_ups)));
            vec![stage.name, cpu, wake_ups]
        });
        let rows: Vec<Vec<String>> = rows.collect();
        let threads = table(&["threads", "cpu_us", "wake_ups"], &rows);
        format!("per transaction, all members together:\n{threads}\n\n{costs}")
    }
}

impl Stage {
    fn sum(name: &str, stages: &[Stage]) -> Self {
        Self {
            name: name.into(),
            cpu_us: stages.iter().map(|stage| stage.cpu_us).sum(),
            wake_ups: stages.iter().map(|stage| stage.wake_ups).sum(),
        }
    }
}

/// Formats a number with about three significant digits.
fn number(value: Option<f64>) -> String {
    match value {
        None => "-".into(),
        Some(value) if value.abs() >= 100.0 => format!("{value:.0}"),
        Some(value) if value.abs() >= 10.0 => format!("{value:.1}"),
        Some(value) => format!("{value:.2}"),
    }
}

/// The name of a compared figure, and a function that extracts its value.
type Compared = (&'static str, fn(&Figures) -> Option<f64>);
const COMPARED: [Compared; 5] = [
    ("committed_per_second", |f| Some(f.committed_per_second)),
    ("p50_ms", |f| Some(f.latency_ms.p50)),
    ("p99_ms", |f| Some(f.latency_ms.p99)),
    ("cpu_us_per_tx", |f| f.cpu_us_per_tx.members),
    ("rss_max_mib", |f| f.rss_max_mib),
];

impl Ratios {
    pub(crate) fn of(ours: &Figures, theirs: &Figures) -> Self {
        let [
            committed_per_second,
            latency_p50,
            latency_p99,
            cpu_us_per_tx,
            rss_max_mib,
        ] = COMPARED.map(|(_, figure)| ratio(figure(ours), figure(theirs)));
        Self {
            committed_per_second,
            latency_p50,
            latency_p99,
            cpu_us_per_tx,
            rss_max_mib,
        }
    }
}

fn ratio(ours: Option<f64>, theirs: Option<f64>) -> Option<f64> {
    let (ours, theirs) = (ours?, theirs?);
    (theirs > 0.0).then(|| ours / theirs)
}

impl Report {
    /// Formats the whole report as text.
    pub(crate) fn text(&self) -> String {
        let mut text = format!("{}\n\n{}", self.pairs(), self.per_tx.text());
        if let Some(beside) = &self.beside {
            let rows = COMPARED.map(|(name, figure)| {
                let (ours, theirs) = (figure(&self.figures), figure(&beside.figures));
                let ratio = number(ratio(ours, theirs));
                vec![name.to_owned(), number(ours), number(theirs), ratio]
            });
            let [ours, theirs] = [
                format!("ledger of {}", self.members),
                format!("{} of {}", beside.name, beside.members),
            ];
            let heads = ["beside", &ours, &theirs, "ratio"];
            text += &format!("\n\n{}", table(&heads, &rows));
            if let Some(failure) = &beside.figures.first_failure {
                let failed = beside.figures.failed;
                text += &format!("\n{} failed: {failed}, the first: {failure}", beside.name);
            }
        }
        text
    }

    fn pairs(&self) -> String {
        let number = |value: Option<f64>| value.map_or_else(|| "-".into(), |v| format!("{v:.1}"));
        let count = |value: Option<f64>| value.map_or_else(|| "-".into(), |v| format!("{v:.0}"));
        let (f, l) = (&self.figures, &self.figures.latency_ms);
        let latency = format!(
            "p50 {:.1}  p95 {:.1}  p99 {:.1}  max {:.1}",
            l.p50, l.p95, l.p99, l.max
        );
        let mut rows = vec![
            ("mode", self.mode.to_owned()),
            ("members", self.members.to_string()),
            ("size_bytes", self.size_bytes.to_string()),
            ("seconds", format!("{:.1}", f.seconds)),
            ("submitted", f.submitted.to_string()),
            ("committed", f.committed.to_string()),
            (
                "committed_per_second",
                format!("{:.0}", f.committed_per_second),
            ),
            ("latency_ms", latency),
            ("cpu_us_per_tx members", number(f.cpu_us_per_tx.members)),
            ("cpu_us_per_tx clients", number(f.cpu_us_per_tx.clients)),
            ("rss_max_mib", number(f.rss_max_mib)),
            ("log_bytes_per_tx", number(self.log_bytes_per_tx)),
            ("table_bytes_per_tx", number(self.table_bytes_per_tx)),
            ("fsyncs_per_second", number(self.fsyncs_per_second)),
            ("lost", self.lost.to_string()),
            ("duplicated", self.duplicated.to_string()),
            ("refusals", count(self.refusals)),
            ("leader_changes", count(self.leader_changes)),
            ("failed", f.failed.to_string()),
        ];
        if let Some(failure) = &f.first_failure {
            rows.push(("first_failure", failure.clone()));
        }
        pairs(&rows)
    }
}

/// Formats one row per ledger size, and one for the compared system.
pub(crate) fn by_members(reports: &[Report]) -> String {
    let heads = [
        "members",
        "committed/s",
        "p50_ms",
        "p99_ms",
        "cpu_us/tx",
        "rss_max_mib",
    ];
    let more = [
        "wake_ups/tx",
        "syncs/tx",
        "vote_bytes/tx",
        "log_bytes/tx",
        "failed",
    ];
    let row = |name: String, figures: &Figures, more: [Option<f64>; 4]| {
        let figure = |(_, figure): &Compared| number(figure(figures));
        let more = more.map(number);
        let failed = figures.failed.to_string();
        let cells = [name].into_iter().chain(COMPARED.iter().map(figure));
        cells.chain(more).chain([failed]).collect::<Vec<_>>()
    };
    let ours = reports.iter().map(|report| {
        let t = &report.per_tx;
        let more = [t.wake_ups, t.syncs, t.vote_bytes, t.log_bytes];
        row(report.members.to_string(), &report.figures, more)
    });
    let beside = reports.last().and_then(|report| report.beside.as_ref());
    let theirs = beside.map(|beside| {
        let name = format!("{} of {}", beside.name, beside.members);
        row(name, &beside.figures, [None; 4])
    });
    let rows: Vec<Vec<String>> = ours.chain(theirs).collect();
    table(&[&heads[..], &more].concat(), &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(per_second: f64, cpu_us: f64) -> Figures {
        Figures {
            seconds: 1.0,
            submitted: 100,
            committed: 100,
            committed_per_second: per_second,
            latency_ms: Latency::of(&[1_000, 2_000, 3_000]),
            cpu_us_per_tx: Cpu {
                members: Some(cpu_us),
                clients: None,
            },
            rss_max_mib: Some(50.0),
            failed: 0,
            first_failure: None,
        }
    }

    fn report(members: usize) -> Report {
        let (ours, theirs) = (figures(500.0, 300.0), figures(1_000.0, 200.0));
        let none = Reading::default();
        Report {
            mode: "R",
            members,
            size_bytes: 512,
            log_bytes_per_tx: None,
            table_bytes_per_tx: None,
            fsyncs_per_second: None,
            lost: 0,
            duplicated: 0,
            refusals: Some(0.0),
            leader_changes: None,
            per_tx: PerTransaction::of(100, (&none, &none)),
            beside: Some(Beside {
                name: "etcd",
                version: "3".into(),
                members: 3,
                ratios: Ratios::of(&ours, &theirs),
                figures: theirs,
            }),
            figures: ours,
        }
    }

    #[test]
    fn a_store_beside_the_ledger_stands_there_with_ratios() {
        let text = report(4).text();
        let lines: Vec<&str> = text.lines().collect();
        let beside = &lines[lines.len() - 6..];
        let expected = [
            "BESIDE                LEDGER OF 4  ETCD OF 3  RATIO",
            "committed_per_second  500          1000       0.50",
            "p50_ms                2.00         2.00       1.00",
            "p99_ms                3.00         3.00       1.00",
            "cpu_us_per_tx         300          200        1.50",
            "rss_max_mib           50.0         50.0       1.00",
        ];
        assert_eq!(beside, expected, "{text}");
    }

    #[test]
    fn several_numbers_of_members_are_rows() {
        let text = by_members(&[report(4), report(7)]);
        let lines = text
            .lines()
            .map(|line| line.split_whitespace().take(2).collect());
        let starts: Vec<Vec<&str>> = lines.collect();
        let expected = [
            ["MEMBERS", "COMMITTED/S"],
            ["4", "500"],
            ["7", "500"],
            ["etcd", "of"],
        ];
        assert_eq!(starts, expected, "{text}");
    }

    #[test]
    fn percentiles_are_values_that_were_there() {
        let sorted: Vec<u64> = (1..=100).collect();
        assert_eq!(
            [0.5, 0.99, 1.0].map(|share| percentile(&sorted, share)),
            [50, 99, 100]
        );
        assert_eq!(percentile(&[], 0.5), 0);
    }
}
