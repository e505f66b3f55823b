//! `lab scale`, which predicts the performance of ledgers of several sizes.
//!
//! `sim::scale` runs real replicas and charges simulated time for each signature, frame and sync.
//! The assumed costs are printed with the results. See `src/lab/sim/README.md`.

use std::ops::RangeInclusive;

use clap::Args;
use consortium_committee::SEATS_MAX;
use consortium_datadir::Timing;
use consortium_machine::Span;
use consortium_sim::scale::{Costs, Counts, Experiment, Figures, Load, OPERATION_BYTES};
use serde::Serialize;

use crate::commands::lab::number;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Meter, Output, table};

pub(super) const HELP: &str = "\
Real replicas run in the simulator, each with its own simulated processor and disk.
Example:  consortium lab scale --members 4,31 --clients 1024 --link-us 5000 -o json";

/// The length of the progress bar per simulated member. Larger ledgers get a larger share of the
/// bar, because they take longer to simulate.
const STEPS_PER_MEMBER: usize = 100;

#[derive(Debug, Args)]
#[command(allow_negative_numbers = true)]
pub(crate) struct ScaleArgs {
    /// Ledger sizes, separated by commas. Every member is on the committee.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "4,10,31,100",
        value_parser = clap::value_parser!(u16).range(4..=SEATS_MAX as i64)
    )]
    members: Vec<u16>,
    /// Loads: 1 or 32 clients that sign individually, or 1024 with 32 transactions per signature.
    #[arg(long, value_delimiter = ',', default_value = "1,32,1024", value_parser = load)]
    clients: Vec<Load>,
    /// Simulated seconds to measure for each size and load.
    #[arg(long, default_value_t = 1.0, value_parser = seconds)]
    seconds: f64,
    /// Microseconds of processor time to create a signature.
    #[arg(long, default_value_t = Costs::STANDARD.sign_us, value_parser = price)]
    sign_us: f64,
    /// Microseconds of processor time to verify a signature.
    #[arg(long, default_value_t = Costs::STANDARD.check_us, value_parser = price)]
    check_us: f64,
    /// Microseconds of processor time to send or receive a frame.
    #[arg(long, default_value_t = Costs::STANDARD.frame_us, value_parser = price)]
    frame_us: f64,
    /// Microseconds of processor time per KiB sent, received or logged.
    #[arg(long, default_value_t = Costs::STANDARD.kib_us, value_parser = price)]
    kib_us: f64,
    /// Microseconds of processor time to sync the log.
    #[arg(long, default_value_t = Costs::STANDARD.sync_us, value_parser = price)]
    sync_us: f64,
    /// Microseconds of processor time to execute a transaction.
    #[arg(long, default_value_t = Costs::STANDARD.transaction_us, value_parser = price)]
    transaction_us: f64,
    /// Microseconds that a sync waits for the disk.
    #[arg(long, default_value_t = Costs::STANDARD.sync_wait_us, value_parser = price)]
    sync_wait_us: f64,
    /// One-way network delay in microseconds.
    #[arg(long, default_value_t = Costs::STANDARD.link_us, value_parser = delay)]
    link_us: f64,
}

impl ScaleArgs {
    fn costs(&self) -> Costs {
        Costs {
            sign_us: self.sign_us,
            check_us: self.check_us,
            frame_us: self.frame_us,
            kib_us: self.kib_us,
            sync_us: self.sync_us,
            transaction_us: self.transaction_us,
            sync_wait_us: self.sync_wait_us,
            link_us: self.link_us,
        }
    }

    /// Returns every combination of size and load, with the members' default timeouts.
    fn experiments(&self) -> impl Iterator<Item = Experiment> {
        self.clients.iter().flat_map(move |&load| {
            self.members.iter().map(move |&members| Experiment {
                members: members.into(),
                load,
                costs: self.costs(),
                length: Span((self.seconds * 1e6) as u64),
                pace: Timing::default().pace(),
                resend: Timing::default().resend(),
            })
        })
    }
}

pub(super) fn run(common: &Common, args: &ScaleArgs) -> Result<(), Failure> {
    let members: usize = args
        .experiments()
        .map(|experiment| experiment.members)
        .sum();
    let mut meter = Meter::new(common, "scale", (members * STEPS_PER_MEMBER) as u64);
    let report = Report::measure(args, |done| meter.set(done));
    meter.finish();
    Output::new(common).document(&report?, Report::text)
}

#[derive(Serialize)]
struct Report {
    costs: Costs,
    operation_bytes: usize,
    ledgers: Vec<Figures>,
}

/// The heading of a column, and how to format its cell.
type Column<T> = (&'static str, fn(&T) -> String);

const SPEED: [Column<Figures>; 6] = [
    ("committed/s", |row| number(row.committed_per_second)),
    ("p50_ms", |row| number(row.p50_ms)),
    ("tx/block", |row| number(row.tx_per_block)),
    ("busiest", |row| format!("{:.0} %", row.busiest_percent)),
    ("refusals", |row| row.refusals.to_string()),
    ("leader_changes", |row| row.leader_changes.to_string()),
];

const COUNTS: [Column<Counts>; 8] = [
    ("processor_us", |row| number(row.processor_us)),
    ("frames", |row| number(row.frames)),
    ("votes", |row| number(row.votes)),
    ("sent_bytes", |row| number(row.sent_bytes)),
    ("signed", |row| number(row.signatures_made)),
    ("checked", |row| number(row.signatures_checked)),
    ("syncs", |row| number(row.syncs)),
    ("log_bytes", |row| number(row.log_bytes)),
];

impl Report {
    fn measure(args: &ScaleArgs, mut progress: impl FnMut(u64)) -> Result<Self, Failure> {
        let mut ledgers = Vec::new();
        let mut before = 0.0;
        for experiment in args.experiments() {
            let members = experiment.members;
            let clients = experiment.load.clients;
            let steps = (members * STEPS_PER_MEMBER) as f64;
            let figures = experiment.run(|share| progress((before + share * steps) as u64));
            ledgers.push(figures.map_err(|stalled| {
                let what = format!("at --members {members} --clients {clients}, {stalled}");
                Failure::refused(
                    ErrorName::ExperimentFailed,
                    what,
                    "lower the costs or --members",
                )
            })?);
            before += steps;
        }

        Ok(Self {
            costs: args.costs(),
            operation_bytes: OPERATION_BYTES,
            ledgers,
        })
    }

    fn text(&self) -> String {
        let Costs {
            sign_us,
            check_us,
            frame_us,
            kib_us,
            sync_us,
            transaction_us,
            sync_wait_us,
            link_us,
        } = self.costs;
        format!(
            "Simulated with one processor per member and operations of {OPERATION_BYTES} bytes.\n\
             Processor time in microseconds: {sign_us} to sign, {check_us} to verify, \
             {frame_us} per network frame,\n\
             {kib_us} per KiB, {sync_us} per disk sync, {transaction_us} per transaction.\n\
             Delays in microseconds: {sync_wait_us} per disk sync, {link_us} per link.\n\n{}\n\n\
             For each transaction, all members together\n{}\n\n\
             For each block, all members together\n{}",
            self.table(&SPEED, |ledger| ledger),
            self.table(&COUNTS, |ledger| &ledger.per_tx),
            self.table(&COUNTS, |ledger| &ledger.per_block),
        )
    }

    /// Formats a table with one row per simulated ledger. The function `part` selects which of a
    /// ledger's results to show, and `columns` gives each column's heading and formatter.
    fn table<T>(&self, columns: &[Column<T>], part: fn(&Figures) -> &T) -> String {
        let mut heads = vec!["clients", "members"];
        heads.extend(columns.iter().map(|(head, _)| *head));

        let rows = self.ledgers.iter().map(|ledger| {
            let mut row = vec![ledger.load.clients.to_string(), ledger.members.to_string()];
            row.extend(columns.iter().map(|(_, cell)| cell(part(ledger))));
            row
        });
        table(&heads, &rows.collect::<Vec<_>>())
    }
}

fn load(text: &str) -> Result<Load, &'static str> {
    let mut loads = Load::ALL.into_iter();
    let named = loads.find(|load| text.parse() == Ok(load.clients));
    named.ok_or("the supported numbers of clients are 1, 32 and 1024")
}

fn seconds(text: &str) -> Result<f64, String> {
    within(text, 0.001..=60.0, "seconds")
}

fn price(text: &str) -> Result<f64, String> {
    within(text, 0.0..=1e6, "microseconds")
}

/// Parses a delay. It must be positive so that simulated time advances even if all costs are 0.
fn delay(text: &str) -> Result<f64, String> {
    within(text, 1.0..=1e6, "microseconds")
}

fn within(text: &str, range: RangeInclusive<f64>, unit: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("give {} to {} {unit}", range.start(), range.end()))
}

#[cfg(test)]
mod tests;
