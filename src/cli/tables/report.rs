//! Reports the progress of `share` and `apply` on standard error, as metrics, and in a file for
//! `status`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::super::args::Common;
use super::super::failure::Failure;
use super::super::output::{Meter, say};
use super::standing::Standing;
use crate::node::replication::FOLDER;
use crate::postgres::{Applying, Lag, Report, Sharing};

const WRITE_EVERY: Duration = Duration::from_secs(1);
/// The number of notes that are remembered in order not to repeat them. Other members can cause any
/// number of different notes.
const NOTES_MAX: usize = 4096;
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Receives the reports of one `share` or `apply` process, and prints each note only once.
pub(super) struct Reporter<'a> {
    common: &'a Common,
    /// The file that `status` reads, or `None` if there is no member directory.
    path: Option<PathBuf>,
    standing: watch::Sender<Standing>,
    meter: RefCell<Option<Meter>>,
    said: RefCell<BTreeSet<String>>,
}

impl<'a> Reporter<'a> {
    pub(super) fn new(common: &'a Common, dir: Option<&Path>, verb: &str, database: &str) -> Self {
        let name = utf8_percent_encode(database, NON_ALPHANUMERIC);
        let standing = Standing {
            verb: verb.into(),
            database: database.into(),
            running: true,
            ..Standing::default()
        };
        Self {
            common,
            path: dir.map(|dir| dir.join(FOLDER).join(format!("{verb}-{name}.json"))),
            standing: watch::Sender::new(standing),
            meter: RefCell::default(),
            said: RefCell::default(),
        }
    }

    /// Starts serving `GET /metrics` on `address`.
    pub(super) async fn serve(&self, address: SocketAddr) -> Result<(), Failure> {
        let listener = TcpListener::bind(address).await.map_err(|error| {
            Failure::refused(format!("{address}: {error}"), "give --metrics a free port")
        })?;
        say(format!(
            "metrics at http://{}/metrics",
            listener.local_addr()?
        ));
        let standing = self.standing.subscribe();
        let scrape = async move || ([(CONTENT_TYPE, OPENMETRICS)], metrics(&standing.borrow()));
        let routes = Router::new().route("/metrics", get(scrape));
        tokio::spawn(axum::serve(listener, routes).into_future());
        Ok(())
    }

    /// Rewrites the status file periodically.
    pub(super) async fn keep_file(&self) -> Infallible {
        loop {
            self.write();
            tokio::time::sleep(WRITE_EVERY).await;
        }
    }

    /// Records that the process is stopping, with the error if there is one.
    pub(super) fn close(&self, trouble: Option<String>) {
        self.end();
        let close = |it: &mut Standing| (it.running, it.trouble) = (false, trouble);
        self.standing.send_modify(close);
        self.write();
    }

    /// Removes the status file, so that `status` no longer lists this process.
    pub(super) fn remove_file(&self) {
        let _was_not_there = self.path.as_ref().map(fs::remove_file);
    }

    fn write(&self) {
        let Some(path) = &self.path else {
            return;
        };
        let json = serde_json::to_vec(&*self.standing.borrow());
        let draft = path.with_extension(std::process::id().to_string());
        let written = fs::create_dir_all(path.parent().unwrap_or(path))
            .and_then(|()| fs::write(&draft, json?))
            .and_then(|()| fs::rename(&draft, path));
        if let Err(error) = written {
            self.note(&format!(
                "`consortium status` will not show this process, because {} cannot be written: \
                 {error}",
                path.display()
            ));
        }
    }
}

impl Report for Reporter<'_> {
    fn note(&self, text: &str) {
        let mut said = self.said.borrow_mut();
        if said.len() >= NOTES_MAX {
            said.clear();
        }
        if said.insert(text.into()) {
            say(format!("note: {text}"));
        }
    }

    fn waits(&self, why: Option<&str>) {
        self.end();
        let before = self.standing.borrow().trouble.clone();
        match why {
            _ if why == before.as_deref() => {}
            Some(why) => say(format!("waiting: {why}")),
            None => say("resumed"),
        }
        let why = why.map(str::to_owned);
        self.standing.send_modify(|it| it.trouble = why);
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

    fn lag(&self, lag: Lag) {
        self.standing.send_modify(|it| {
            (it.lag_rows, it.lag_bytes, it.lag_seconds) = (lag.rows, lag.bytes, lag.seconds);
        });
    }

    fn sharing(&self, sharing: Sharing) {
        self.standing.send_modify(|it| {
            it.problems = sharing.problems;
            it.comparing_tables = sharing.comparing_tables;
            it.repaired_rows = sharing.repaired_rows;
        });
    }

    fn applying(&self, applying: Applying) {
        self.standing.send_modify(|it| {
            for (owner, why) in &applying.paused {
                if it.paused.remove(owner).as_ref() != Some(why) {
                    say(format!("the tables of {owner} are paused: {why}"));
                }
            }
            for owner in it.paused.keys() {
                say(format!("the tables of {owner} have resumed"));
            }
            it.paused = applying.paused;
            it.comparing_tables = applying.comparing_tables;
            it.ended_tables = applying.ended_tables;
        });
    }
}

fn metrics(standing: &Standing) -> String {
    let mut registry = Registry::with_prefix(format!("consortium_{}", standing.verb));
    let waits = u8::from(standing.trouble.is_some());
    for (name, help, value) in [
        (
            "lag_rows",
            "Row changes that have not been processed yet",
            standing.lag_rows as f64,
        ),
        (
            "lag_bytes",
            "Bytes that have not been processed yet",
            standing.lag_bytes as f64,
        ),
        (
            "lag_seconds",
            "Age of the oldest unprocessed change",
            standing.lag_seconds,
        ),
        (
            "waits",
            "1 while the database or the ledger is unavailable, otherwise 0",
            waits.into(),
        ),
    ] {
        let gauge = Gauge::<f64, AtomicU64>::default();
        gauge.set(value);
        registry.register(name, help, gauge);
    }
    if standing.verb == "share" {
        register_share_metrics(&mut registry, standing);
    } else {
        register_apply_metrics(&mut registry, standing);
    }
    let mut text = String::new();
    encode(&mut text, &registry).expect("encoding the metrics as text should not fail");
    text
}

fn register_gauge(registry: &mut Registry, name: &str, help: &str, value: u64) {
    let gauge = Gauge::<u64, AtomicU64>::default();
    gauge.set(value);
    registry.register(name, help, gauge);
}

fn register_apply_metrics(registry: &mut Registry, standing: &Standing) {
    for (name, help, value) in [
        (
            "paused_members",
            "Members whose changes cannot be applied",
            standing.paused.len() as u64,
        ),
        (
            "comparing_tables",
            "Copies that may be out of date until their owner has finished a comparison",
            standing.comparing_tables,
        ),
        (
            "ended_tables",
            "Copies whose table is no longer shared",
            standing.ended_tables,
        ),
    ] {
        register_gauge(registry, name, help, value);
    }
}

fn register_share_metrics(registry: &mut Registry, standing: &Standing) {
    for (name, help, value) in [
        (
            "table_problems",
            "Selected tables that are not shared, or not in full",
            standing.problems.len() as u64,
        ),
        (
            "comparing_tables",
            "Tables that may be out of date until a comparison has finished",
            standing.comparing_tables,
        ),
    ] {
        register_gauge(registry, name, help, value);
    }
    let repaired = Counter::<u64>::default();
    repaired.inc_by(standing.repaired_rows);
    let help = "Rows that background comparisons have repaired";
    registry.register("repaired_rows", help, repaired);
}
