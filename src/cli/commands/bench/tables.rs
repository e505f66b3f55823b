//! Formats the results of `bench` as text.

use consortium_bench::report::{
    COMPARED, Compared, Delay, Figures, Latency, PerTransaction, Report, ThreadUsage, ratio,
};

use crate::shell::output::{or_dash, pairs, table};

/// Threads that use less than this share of the processor time are merged into one row.
const SHARE_MIN: f64 = 0.01;

/// The figures that a comparison shows in addition to [`COMPARED`].
const ALSO_COMPARED: [Compared; 2] = [
    ("worst_second_ratio", |figures| figures.worst_second_ratio),
    ("disk_written_per_tx", |figures| {
        figures.disk_written_bytes_per_tx
    }),
];

/// Formats the whole report as text.
pub(crate) fn text(report: &Report) -> String {
    let mut text = format!("{}\n\n{}", summary(report), costs(&report.per_tx));

    if let Some(baseline) = &report.baseline {
        let theirs = &baseline.report;
        let summary = summary(theirs);
        let costs = costs(&theirs.per_tx);
        text += &format!("\n\nbaseline {}:\n{summary}\n\n{costs}", baseline.program);
        text += &comparison(report, "baseline", &theirs.figures);
    }

    if let Some(beside) = &report.beside {
        let name = format!("{} of {}", beside.name, beside.members);
        text += &comparison(report, &name, &beside.figures);
        if let Some(delay) = &beside.delay {
            text += &format!("\n{} message_delays: {}", beside.name, delays(delay));
        }
        if let Some(failure) = &beside.figures.first_failure {
            let failed = beside.figures.failed;
            text += &format!("\n{} failed: {failed}, the first: {failure}", beside.name);
        }
    }

    text
}

/// Formats the figures of `report` beside those of the system `name`, after an empty line.
fn comparison(report: &Report, name: &str, theirs: &Figures) -> String {
    let rows = COMPARED
        .iter()
        .chain(&ALSO_COMPARED)
        .map(|&(name, figure)| {
            let ours = figure(&report.figures);
            let theirs = figure(theirs);
            let ratio = number(ratio(ours, theirs));
            vec![name.to_owned(), number(ours), number(theirs), ratio]
        });
    let rows = Vec::from_iter(rows);

    let ours = format!("ledger of {}", report.members);
    format!("\n\n{}", table(&["beside", &ours, name, "ratio"], &rows))
}

fn delays(delay: &Delay) -> String {
    let p50 = delay.p50_message_delays;
    let p99 = delay.p99_message_delays;
    format!("p50 {p50:.1}  p99 {p99:.1}")
}

fn summary(report: &Report) -> String {
    let number = |value| fixed(value, 1);
    let count = |value| fixed(value, 0);
    let latency = |latency: &Latency| {
        format!(
            "p50 {:.1}  p95 {:.1}  p99 {:.1}  max {:.1}",
            latency.p50, latency.p95, latency.p99, latency.max
        )
    };

    let figures = &report.figures;
    let worst_second = match (figures.worst_second, figures.worst_second_ratio) {
        (Some(count), Some(ratio)) => format!("{count} ({ratio:.2} of the mean)"),
        (None, _) | (_, None) => "-".into(),
    };

    let mut rows = vec![
        ("mode", report.mode.to_owned()),
        ("members", report.members.to_string()),
        ("size_bytes", report.size_bytes.to_string()),
        ("keys", report.keys.to_owned()),
        ("seconds", format!("{:.1}", figures.seconds)),
        ("submitted", figures.submitted.to_string()),
        ("committed", figures.committed.to_string()),
        (
            "committed_per_second",
            format!("{:.0}", figures.committed_per_second),
        ),
        ("worst_second", worst_second),
        ("latency_ms", latency(&figures.latency_ms)),
        (
            "cpu_us_per_tx members",
            number(figures.cpu_us_per_tx.members),
        ),
        (
            "cpu_us_per_tx clients",
            number(figures.cpu_us_per_tx.clients),
        ),
        ("rss_max_mib", number(figures.rss_max_mib)),
        ("log_bytes_per_tx", number(report.log_bytes_per_tx)),
        ("table_bytes_per_tx", number(report.table_bytes_per_tx)),
        (
            "disk_written_per_tx",
            count(figures.disk_written_bytes_per_tx),
        ),
        ("disk_read_per_tx", count(figures.disk_read_bytes_per_tx)),
        ("write_amplification", number(report.write_amplification)),
        ("fsyncs_per_second", number(report.fsyncs_per_second)),
        ("lost", report.lost.to_string()),
        ("duplicated", report.duplicated.to_string()),
        ("unchecked", report.unchecked.to_string()),
        ("refusals", count(report.refusals)),
        ("leader_changes", count(report.leader_changes)),
        ("checkpoints", report.checkpoints.to_string()),
        ("failed", figures.failed.to_string()),
    ];

    if let Some(seconds) = report.fill_seconds {
        rows.push((
            "fill",
            format!("{} keys in {seconds:.1} s", report.fill_keys),
        ));
    }
    if let Some(delay) = &report.delay {
        let trips = delay.p50_round_trips;
        let ms = delay.round_trip_ms;
        rows.push(("p50_round_trips", format!("{trips:.2} of {ms} ms")));
        rows.push(("message_delays", delays(delay)));
    }
    if let Some(sustained) = &figures.sustained {
        let text = format!(
            "{:.2} of the {:.0} per second in the first {} s",
            sustained.ratio, sustained.first_per_second, sustained.first_seconds
        );
        rows.push(("sustained", text));
    }
    if let Some(thread) = &report.per_tx.busiest_thread {
        let text = format!("{}, {:.1} us per transaction", thread.name, thread.cpu_us);
        rows.push(("busiest_thread", text));
    }
    if let Some(flooded) = &report.flooded {
        let clients = flooded.flood_clients;
        let rate = flooded.flood_per_second;
        rows.extend([
            ("flood", format!("{clients} clients, {rate:.0} per second")),
            ("flooded latency_ms", latency(&flooded.latency_ms)),
            ("flooded p99_ratio", fixed(flooded.latency_p99_ratio, 2)),
            ("flooded failed", flooded.failed.to_string()),
        ]);
    }
    if let Some(transfers) = &report.transfers {
        let figures = &transfers.figures;
        let rate = figures.committed_per_second;
        rows.extend([
            ("transfers per_second", format!("{rate:.0}")),
            ("transfers ratio", fixed(transfers.ratio, 2)),
            ("transfers conflicts", transfers.conflicts.to_string()),
            ("transfers failed", figures.failed.to_string()),
            ("transfers latency_ms", latency(&figures.latency_ms)),
            (
                "transfers cpu_us members",
                number(figures.cpu_us_per_tx.members),
            ),
        ]);
        let failure = figures.first_failure.clone();
        rows.extend(failure.map(|failure| ("transfers first_failure", failure)));
    }
    if let Some(failure) = &figures.first_failure {
        rows.push(("first_failure", failure.clone()));
    }

    pairs(&rows)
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

    let ledger = |name: String, report: &Report| {
        let per_tx = &report.per_tx;
        let more = [
            per_tx.wake_ups,
            per_tx.syncs,
            per_tx.vote_bytes,
            per_tx.log_bytes,
        ];
        row(name, &report.figures, more)
    };

    let ours = reports.iter().flat_map(|report| {
        let baseline = report.baseline.as_ref();
        let baseline = baseline
            .map(|baseline| ledger(format!("baseline of {}", report.members), &baseline.report));
        [ledger(report.members.to_string(), report)]
            .into_iter()
            .chain(baseline)
    });

    let beside = reports.last().and_then(|report| report.beside.as_ref());
    let theirs = beside.map(|beside| {
        let name = format!("{} of {}", beside.name, beside.members);
        row(name, &beside.figures, [None; 4])
    });

    let rows: Vec<Vec<String>> = ours.chain(theirs).collect();
    table(&[&heads[..], &more].concat(), &rows)
}

fn costs(per_tx: &PerTransaction) -> String {
    let costs = [
        ("blocks", per_tx.blocks),
        ("syncs", per_tx.syncs),
        ("hashed_bytes", per_tx.hashed_bytes),
        ("frames", per_tx.frames),
        ("vote_frames", per_tx.vote_frames),
        ("vote_bytes", per_tx.vote_bytes),
        ("bulk_bytes", per_tx.bulk_bytes),
        ("log_bytes", per_tx.log_bytes),
        ("table_bytes", per_tx.table_bytes),
    ];
    let cells = costs.map(|(_, cost)| number(cost));
    let costs = table(&costs.map(|(name, _)| name), &[cells.to_vec()]);

    let all = sum("all", &per_tx.threads);
    let (shown, rest): (Vec<ThreadUsage>, Vec<ThreadUsage>) = per_tx
        .threads
        .iter()
        .cloned()
        .partition(|thread| thread.cpu_us >= all.cpu_us * SHARE_MIN);
    let rows = shown.into_iter().chain([sum("others", &rest), all]);
    let rows = rows.map(|thread| {
        let cpu = number(Some(thread.cpu_us));
        let wake_ups = number(Some(thread.wake_ups));
        vec![thread.name, cpu, wake_ups]
    });
    let rows: Vec<Vec<String>> = rows.collect();
    let threads = table(&["threads", "cpu_us", "wake_ups"], &rows);

    format!("per transaction, all members together:\n{threads}\n\n{costs}")
}

fn sum(name: &str, threads: &[ThreadUsage]) -> ThreadUsage {
    ThreadUsage {
        name: name.into(),
        cpu_us: threads.iter().map(|thread| thread.cpu_us).sum(),
        wake_ups: threads.iter().map(|thread| thread.wake_ups).sum(),
    }
}

/// Formats a number with about three significant digits.
fn number(value: Option<f64>) -> String {
    match value {
        Some(number) if number.abs() >= 100.0 => fixed(value, 0),
        Some(number) if number.abs() >= 10.0 => fixed(value, 1),
        Some(_) | None => fixed(value, 2),
    }
}

fn fixed(value: Option<f64>, decimals: usize) -> String {
    or_dash(value.map(|value| format!("{value:.decimals$}")))
}

#[cfg(test)]
mod tests {
    use consortium_bench::report::{Beside, Cpu, Ratios};

    use super::*;

    fn figures(per_second: f64, cpu_us: f64) -> Figures {
        Figures {
            committed_per_second: per_second,
            latency_ms: Latency {
                p50: 2.0,
                p95: 3.0,
                p99: 3.0,
                max: 3.0,
            },
            cpu_us_per_tx: Cpu {
                members: Some(cpu_us),
                clients: None,
            },
            rss_max_mib: Some(50.0),
            worst_second_ratio: Some(0.8),
            ..Figures::default()
        }
    }

    fn report(members: usize) -> Report {
        let (ours, theirs) = (figures(500.0, 300.0), figures(1_000.0, 200.0));
        Report {
            members,
            beside: Some(Beside {
                name: "etcd",
                version: "3".into(),
                members: 3,
                ratios: Ratios::of(&ours, &theirs),
                delay: None,
                figures: theirs,
            }),
            figures: ours,
            ..Report::default()
        }
    }

    #[test]
    fn the_comparison_with_etcd_shows_ratios() {
        let text = text(&report(4));
        let lines: Vec<&str> = text.lines().collect();
        let beside = &lines[lines.len() - 8..];
        let expected = [
            "BESIDE                LEDGER OF 4  ETCD OF 3  RATIO",
            "committed_per_second  500          1000       0.50",
            "p50_ms                2.00         2.00       1.00",
            "p99_ms                3.00         3.00       1.00",
            "cpu_us_per_tx         300          200        1.50",
            "rss_max_mib           50.0         50.0       1.00",
            "worst_second_ratio    0.80         0.80       1.00",
            "disk_written_per_tx   -            -          -",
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
}
