//! Reports the progress of `share` and `apply` on standard error, as metrics, and to the member.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use consortium_api::JobReport;
use consortium_cli::shared::job::Job;
use consortium_cli::shared::job::standing::ProcessStatus;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Meter, say};
use consortium_health::{Health, Reading, Task};
use consortium_postgres::{Applying, Lag, Report, Sharing};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::shared::remote_job::Remote;

/// The number of paused members that a report names, which keeps it within the limit on its size.
const PAUSED_NAMES_MAX: usize = 10;
/// The number of problems that a report names, for the same reason. Those of the outbox come last.
const PROBLEMS_MAX: usize = 3;
/// The number of notes that are remembered in order not to repeat them. Other members can cause any
/// number of different notes.
const NOTES_MAX: usize = 4096;
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Receives the reports of one `share` or `apply` process, and prints each note only once.
pub(super) struct Reporter<'a> {
    common: &'a Common,
    job: Job,
    remote: Option<Remote>,
    standing: watch::Sender<ProcessStatus>,
    meter: RefCell<Option<Meter>>,
    said: RefCell<BTreeSet<String>>,
}

impl<'a> Reporter<'a> {
    /// Creates a reporter for the member in `dir`. Without a directory, it uses `remote`.
    pub(super) fn new(
        common: &'a Common,
        dir: Option<&Path>,
        remote: Option<Remote>,
        verb: &str,
        database: &str,
    ) -> Self {
        let standing = ProcessStatus {
            verb: verb.into(),
            database: database.into(),
            running: true,
            ..ProcessStatus::default()
        };
        Self {
            common,
            job: Job::new(dir, verb, database),
            remote: if dir.is_none() { remote } else { None },
            standing: watch::Sender::new(standing),
            meter: RefCell::default(),
            said: RefCell::default(),
        }
    }

    /// Starts serving `GET /metrics` on `address`.
    pub(super) async fn serve(&self, address: SocketAddr) -> Result<(), Failure> {
        let listener = TcpListener::bind(address).await.map_err(|error| {
            Failure::refused(
                ErrorName::CannotListen,
                format!("{address}: {error}"),
                "give --metrics a free port",
            )
        })?;
        say(format!(
            "metrics at http://{}/metrics",
            listener.local_addr()?
        ));

        let standing = self.standing.subscribe();
        let report = self.job.reader();
        let scrape = async move || {
            (
                [(CONTENT_TYPE, OPENMETRICS)],
                metrics(&standing.borrow(), &report()),
            )
        };
        let routes = Router::new().route("/metrics", get(scrape));
        tokio::spawn(axum::serve(listener, routes).into_future());
        Ok(())
    }

    /// Reports to the member periodically.
    pub(super) async fn keep_reporting(&self) -> ! {
        self.update(|_| {});
        self.job.start();
        match &self.remote {
            Some(remote) => remote.keep_reporting(&self.job).await,
            None => std::future::pending().await,
        }
    }

    /// Records that the process is stopping, with the error if there is one.
    pub(super) async fn close(&self, trouble: Option<String>) {
        self.end();
        self.update(|standing| {
            standing.running = false;
            standing.trouble = trouble;
        });
        self.job.stop();
        if let Some(remote) = &self.remote {
            remote.report_end(&self.job).await;
        }
    }

    /// Makes the member forget this job.
    pub(super) async fn retire(&self) {
        self.job.retire();
        self.close(None).await;
    }

    fn update(&self, change: impl FnOnce(&mut ProcessStatus)) {
        self.standing.send_modify(change);

        let standing = self.standing.borrow();
        let job = &self.job;
        job.gauge("lag_rows", standing.lag_rows);
        job.gauge("lag_bytes", standing.lag_bytes);
        job.gauge("waits", standing.trouble.is_some().into());
        if standing.verb == "share" {
            job.gauge("table_problems", standing.problems.len() as u64);
        } else {
            job.gauge("paused_members", standing.paused.len() as u64);
        }
        job.paused(
            standing
                .paused
                .keys()
                .take(PAUSED_NAMES_MAX)
                .cloned()
                .collect(),
        );

        if let Ok(serde_json::Value::Object(details)) = serde_json::to_value(&*standing) {
            job.details(details);
        }
    }

    fn say_once(&self, line: String) {
        let mut said = self.said.borrow_mut();
        if said.len() >= NOTES_MAX {
            said.clear();
        }
        if said.insert(line.clone()) {
            say(line);
        }
    }
}

impl Report for Reporter<'_> {
    fn note(&self, text: &str) {
        self.say_once(format!("note: {text}"));
    }

    fn warning(&self, text: &str) {
        self.say_once(format!("warning: {text}"));
    }

    fn health(&self) -> Health {
        self.job.health()
    }

    fn opened(&self) {
        self.job.remember();
    }

    fn waits(&self, why: &str) {
        self.end();
        if self.standing.borrow().trouble.as_deref() != Some(why) {
            say(format!("waiting: {why}"));
        }
        self.record(Task::Copy, Reading::Failed(why.to_owned()));
        self.update(|standing| standing.trouble = Some(why.to_owned()));
    }

    fn begin(&self, what: &'static str, rows: u64) {
        self.end();
        self.meter
            .replace(Some(Meter::new(self.common, what, rows)));
    }

    fn advance(&self, rows: u64) {
        if let Some(meter) = &mut *self.meter.borrow_mut() {
            meter.set(rows);
        }
    }

    fn end(&self) {
        self.meter.take().into_iter().for_each(Meter::finish);
    }

    fn slot(&self, retained_bytes: u64, bytes_max: u64, problem: Option<String>) {
        self.job.gauge("retained_wal_bytes", retained_bytes);
        self.job.gauge("retained_wal_limit_bytes", bytes_max);
        self.job.problem(problem);
    }

    fn lag(&self, lag: Lag) {
        let is_waiting = self.health().assess().is_waiting;
        self.update(|standing| {
            if !is_waiting && standing.trouble.take().is_some() {
                say("resumed");
            }
            standing.lag_rows = lag.rows;
            standing.lag_bytes = lag.bytes;
            standing.lag_seconds = lag.seconds;
        });
    }

    fn sharing(&self, sharing: Sharing) {
        self.update(|standing| {
            standing.problems = sharing.problems;
            standing.comparing_tables = sharing.comparing_tables;
            standing.repaired_rows = sharing.repaired_rows;
        });
    }

    fn applying(&self, applying: Applying) {
        self.update(|standing| {
            for (owner, why) in &applying.paused {
                if standing.paused.remove(owner).as_ref() != Some(why) {
                    say(format!("the tables of {owner} are paused: {why}"));
                }
            }
            for owner in standing.paused.keys() {
                say(format!("the tables of {owner} have resumed"));
            }

            standing.paused = applying.paused;
            standing.comparing_tables = applying.comparing_tables;
            standing.ended_tables = applying.ended_tables;
        });
    }

    fn problems(&self, problems: Vec<String>) {
        let named = &problems[problems.len().saturating_sub(PROBLEMS_MAX)..];
        self.job
            .problem((!named.is_empty()).then(|| named.join("; ")));
        self.update(|standing| {
            for problem in problems
                .iter()
                .filter(|new| !standing.problems.contains(new))
            {
                say(format!("warning: {problem}"));
            }
            standing.problems = problems;
        });
    }
}

fn metrics(standing: &ProcessStatus, report: &JobReport) -> String {
    let measured = |value: f64, otherwise: f64| if report.is_measured { value } else { otherwise };

    let mut registry = Registry::with_prefix(format!("consortium_{}", standing.verb));
    let waits = u8::from(standing.trouble.is_some());
    for (name, help, value) in [
        (
            "lag_rows",
            "Row changes that have not been processed yet",
            measured(standing.lag_rows as f64, f64::NAN),
        ),
        (
            "lag_bytes",
            "Bytes that have not been processed yet",
            measured(standing.lag_bytes as f64, f64::NAN),
        ),
        (
            "lag_seconds",
            "Age of the oldest unprocessed change",
            measured(standing.lag_seconds, report.lag_seconds as f64),
        ),
        (
            "waits",
            "1 while the database or the ledger is unavailable, otherwise 0",
            waits.into(),
        ),
    ] {
        registry.register(name, help, ConstGauge::new(value));
    }

    let mut register = |name: &str, value: u64, help: &str| {
        registry.register(name, help, ConstGauge::new(value));
    };
    if standing.verb == "share" {
        register(
            "table_problems",
            standing.problems.len() as u64,
            "Selected tables that are not shared, or not in full",
        );
        register(
            "comparing_tables",
            standing.comparing_tables,
            "Tables that may be out of date until a comparison has finished",
        );

        let repaired = ConstCounter::new(standing.repaired_rows);
        let help = "Rows that background comparisons have repaired";
        registry.register("repaired_rows", help, repaired);
    } else {
        register(
            "paused_members",
            standing.paused.len() as u64,
            "Members whose changes cannot be applied",
        );
        register(
            "comparing_tables",
            standing.comparing_tables,
            "Copies that may be out of date until their owner has finished a comparison",
        );
        register(
            "ended_tables",
            standing.ended_tables,
            "Copies whose table is no longer shared",
        );
    }

    let mut text = String::new();
    consortium_node::encode_with_process(&mut text, &registry)
        .expect("encoding the metrics as text should not fail");
    text
}
