//! Compares the processor time of TLS with a token to that of plain HTTP (`bench --compare-tls`).
//!
//! Each round measures two new ledgers under the same load. The speed of a machine drifts, so the
//! ratio is taken within a round, the two kinds take turns going first, and the result is the
//! median over the rounds.

use consortium_bench::report::Report;
use serde::Serialize;

use crate::commands::bench::{Bench, check_report};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::output::{Output, table};
use crate::shell::signals::Signals;

/// How the clients reach a new ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Plain,
    TlsWithToken,
}

#[derive(Serialize)]
struct Comparison {
    rounds: Vec<Round>,
    median_ratio: f64,
}

#[derive(Serialize)]
struct Round {
    /// The processor time per transaction of the members and the clients together.
    plain_cpu_us_per_tx: f64,
    tls_cpu_us_per_tx: f64,
    ratio: f64,
    plain: Report,
    tls: Report,
}

impl Bench<'_> {
    pub(super) async fn compare_tls(
        &self,
        rounds_count: u16,
        signals: &mut Signals,
    ) -> Result<(), Failure> {
        let mut measure = async |transport| {
            let program = self.args.program.as_deref();
            let members = self.args.members[0];
            let report = self
                .new_ledger(program, members, transport, signals)
                .await?;
            check_report(&report).map(|()| report)
        };

        let mut rounds = Vec::new();
        for number in 0..rounds_count {
            let (plain, tls) = if number % 2 == 0 {
                (
                    measure(Transport::Plain).await?,
                    measure(Transport::TlsWithToken).await?,
                )
            } else {
                let tls = measure(Transport::TlsWithToken).await?;
                (measure(Transport::Plain).await?, tls)
            };

            let plain_cpu_us_per_tx = cpu_us(&plain)?;
            let tls_cpu_us_per_tx = cpu_us(&tls)?;
            rounds.push(Round {
                ratio: tls_cpu_us_per_tx / plain_cpu_us_per_tx,
                plain_cpu_us_per_tx,
                tls_cpu_us_per_tx,
                plain,
                tls,
            });
        }

        let mut ratios: Vec<f64> = rounds.iter().map(|round| round.ratio).collect();
        ratios.sort_by(f64::total_cmp);
        let median_ratio = ratios[(ratios.len() - 1) / 2].midpoint(ratios[ratios.len() / 2]);

        let comparison = Comparison {
            rounds,
            median_ratio,
        };
        Output::new(self.common).document(&comparison, Comparison::text)
    }
}

fn cpu_us(report: &Report) -> Result<f64, Failure> {
    let cpu = report.figures.cpu_us_per_tx;
    let (Some(members), Some(clients)) = (cpu.members, cpu.clients) else {
        let next = "run the comparison on Linux, with /proc mounted";
        return Err(Failure::refused(
            ErrorName::SystemError,
            "the processor time of the members cannot be read",
            next,
        ));
    };

    Ok(members + clients)
}

impl Comparison {
    fn text(&self) -> String {
        let heads = [
            "round",
            "plain_cpu_us/tx",
            "tls_cpu_us/tx",
            "ratio",
            "plain_tx/s",
            "tls_tx/s",
        ];
        let row = |(number, round): (u16, &Round)| {
            vec![
                number.to_string(),
                format!("{:.1}", round.plain_cpu_us_per_tx),
                format!("{:.1}", round.tls_cpu_us_per_tx),
                format!("{:.3}", round.ratio),
                format!("{:.0}", round.plain.figures.committed_per_second),
                format!("{:.0}", round.tls.figures.committed_per_second),
            ]
        };

        let rows: Vec<_> = (1..).zip(&self.rounds).map(row).collect();
        format!(
            "{}\nmedian ratio {:.3}",
            table(&heads, &rows),
            self.median_ratio
        )
    }
}
