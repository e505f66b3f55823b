//! Checks that the desk can do its work, and counts what it has done.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::slice::from_ref;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use consortium_client::unstable::lock;
use consortium_health::{Limits, Reading, Task};
use consortium_records::Query;
use tokio::time::{Instant, sleep};

use crate::desk::Desk;
use crate::review::{doubts, replaced_identities, unknown_name, unreadable};

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// A review asks for the readers of each confidential space, so it is rarer.
const REVIEW_INTERVAL: Duration = Duration::from_secs(30);
/// A check fails after this time without success, which outlasts a change of the leader.
const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) struct Check {
    pub(crate) name: &'static str,
    /// What has gone wrong, for a person who has signed in. It is `None` if the check passes.
    pub(crate) failure: Option<String>,
}

pub(crate) struct Health {
    started_at: Instant,
    copy: consortium_health::Health,
    readings: Mutex<Readings>,
}

#[derive(Default)]
pub(crate) struct Readings {
    pub(crate) height: u64,
    lag_transactions: u64,
    lacks_name: bool,
    lacks_reader: bool,
    lacks_book: bool,
    /// The companies whose new identity keys have not been accepted.
    unknown_partners: Vec<String>,
    pub(crate) is_provider_down: bool,
    pub(crate) is_mail_failing: bool,
    pub(crate) mail_sent: u64,
    pub(crate) mail_refused: u64,
    pub(crate) certificate_renewal: Option<SystemTime>,
    /// The count and the total time of the responses, by their status.
    responses: BTreeMap<u16, (u64, Duration)>,
}

impl Health {
    pub(crate) fn new() -> Self {
        Self {
            started_at: Instant::now(),
            copy: consortium_health::Health::new(Limits {
                stall: PATIENCE,
                lag: PATIENCE,
            }),
            readings: Mutex::default(),
        }
    }

    pub(crate) fn readings(&self) -> MutexGuard<'_, Readings> {
        lock(&self.readings)
    }

    pub(crate) fn count(&self, status: u16, elapsed: Duration) {
        let mut readings = self.readings();
        let (count, total) = readings.responses.entry(status).or_default();
        *count += 1;
        *total += elapsed;
    }

    /// Asks the members regularly, because a silent stream looks the same as an idle ledger.
    pub(crate) async fn keep_probing(&self, desk: &Desk) -> ! {
        let mut seen = 0;
        // The ledger's time in the previous current state, and when that state was requested.
        let mut previous: Option<(u64, Instant)> = None;
        loop {
            let asked_at = Instant::now();
            let page = desk.client.query(Query::rulebook()).await;
            let names = desk.ledger.signers_named(from_ref(&desk.signer)).await;
            let applied = desk.mirror.last_known().next_sequence;
            let is_loaded = desk.mirror.is_loaded();

            {
                let mut readings = self.readings();
                if is_loaded {
                    self.copy
                        .record(Task::Copy, Reading::Confirmed(applied.into()));
                }
                if let Ok(page) = page {
                    seen = page.sequence;
                    desk.store.note_ledger_time(page.time_us);
                    if let Some((time_us, absent_at)) = previous.replace((page.time_us, asked_at))
                        && page.time_us > time_us
                    {
                        let absent_at = absent_at.into_std();
                        desk.store.note_new_block(page.time_us, absent_at);
                    }
                    readings.height = page.height.0;
                    self.copy.record(Task::Copy, Reading::Source(seen));
                }
                if let Ok(names) = names {
                    readings.lacks_name = names.key_of(&desk.signer) != Some(desk.client.public());
                }
                readings.lag_transactions = seen.saturating_sub(applied);
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Logs each mismatch between the desk and the rulebook when it appears.
    pub(crate) async fn keep_reviewing(&self, desk: &Desk) -> ! {
        let mut logged = BTreeSet::new();
        loop {
            let rulebook = desk.mirror.rulebook();
            let mut findings = doubts(&desk.config, &rulebook);
            if let Err(error) = desk.files.save_spaces(&rulebook) {
                findings.insert(format!("cannot save the names of the spaces: {error}"));
            }
            let spaces = Vec::from_iter(rulebook.spaces());
            if let Ok(mut unreadable) = Box::pin(unreadable(desk, &spaces)).await {
                self.readings().lacks_reader = !unreadable.is_empty();
                findings.append(&mut unreadable);
            }
            if let Ok(replaced) = Box::pin(replaced_identities(desk, &rulebook)).await {
                self.readings().unknown_partners = replaced.keys().cloned().collect();
                findings.extend(replaced.into_values());
            }
            let mut missing_books = desk.mirror.last_known().missing_books();
            self.readings().lacks_book = !missing_books.is_empty();
            findings.append(&mut missing_books);

            // A failure has been logged, and shows in the check of the disk.
            desk.remember_two_people(&rulebook).await.ok();

            for finding in findings.difference(&logged) {
                tracing::warn!("{finding}");
            }
            logged = findings;
            sleep(REVIEW_INTERVAL).await;
        }
    }

    pub(crate) fn checks(&self, desk: &Desk) -> Vec<Check> {
        let rulebook = desk.mirror.rulebook();
        let is_cut = desk
            .mirror
            .last_known()
            .tables
            .values()
            .any(|table| table.is_cut());
        let readings = self.readings();
        let renewal = readings.certificate_renewal;

        let copy = self.copy.assess();
        let unmeasured_for = copy
            .measured_ago
            .unwrap_or_else(|| self.started_at.elapsed());
        let is_cut_off = unmeasured_for > PATIENCE;
        // The check of the ledger covers the lists unless they are known to lack something.
        let is_explained = is_cut_off && copy.has_connected && readings.lag_transactions == 0;

        let partners = readings.unknown_partners.join(", ");
        let check = |name, is_failing: bool, explanation: &str| Check {
            name,
            failure: is_failing.then(|| explanation.to_owned()),
        };
        vec![
            check(
                "ledger",
                is_cut_off,
                "too few members respond, so the desk has no current data",
            ),
            check(
                "lag",
                copy.warning.is_some() && !is_explained,
                "the desk is behind the ledger, so it has no current lists",
            ),
            check(
                "writes",
                desk.unconfirmed.age() > PATIENCE,
                "the desk's writes do not reach the ledger",
            ),
            check(
                "key",
                readings.lacks_name,
                "the desk's key has lost its name, so it cannot sign",
            ),
            check(
                "memory",
                is_cut,
                "a space is too large for the desk, so it lacks the records of the largest writers",
            ),
            check(
                "disk",
                desk.has_disk_failed(),
                "the desk cannot write to its disk, so it cannot sign",
            ),
            check(
                "settings",
                unknown_name(&desk.config, &rulebook).is_some(),
                "the settings name a missing space or field, so some requests are refused",
            ),
            check(
                "reader",
                readings.lacks_reader,
                "the desk's key cannot read all that the company may read",
            ),
            check(
                "partner",
                !partners.is_empty(),
                &format!(
                    "some private fields cannot be written until the desk's operator accepts the \
                     new key of {partners}"
                ),
            ),
            check(
                "books",
                readings.lacks_book,
                "no member serves some closed records, so open ones that need them have no values \
                 or tasks",
            ),
            check(
                "clock",
                desk.store.is_clock_wrong(),
                "the desk's clock differs from the ledger's",
            ),
            check(
                "provider",
                readings.is_provider_down,
                "signing in or out through the provider does not work",
            ),
            check(
                "certificate",
                renewal.is_some_and(|due| due < SystemTime::now()),
                "the desk's certificate expires soon",
            ),
            check(
                "mail",
                readings.is_mail_failing,
                "the desk cannot send email, so check your inbox here",
            ),
        ]
    }

    /// Returns the metrics in the text format of Prometheus.
    pub(crate) fn metrics(&self, desk: &Desk) -> String {
        let checks = self.checks(desk);
        let rows = desk.mirror.last_known().rows_count();
        let readings = self.readings();

        let mut text = String::new();
        for (name, value, help) in [
            ("height", readings.height, "The latest verified height."),
            (
                "lag_transactions",
                readings.lag_transactions,
                "The transactions that the lists lack.",
            ),
            ("rows", rows as u64, "The records in memory."),
            ("mail_sent_total", readings.mail_sent, "The emails sent."),
            (
                "mail_refused_addresses",
                readings.mail_refused,
                "The people whose last email was refused.",
            ),
        ] {
            let name = begin_metric(&mut text, name, help);
            writeln!(text, "{name} {value}").ok();
        }

        let name = begin_metric(&mut text, "problem", "Whether a health check fails.");
        for check in checks {
            let value = u8::from(check.failure.is_some());
            writeln!(text, "{name}{{check=\"{}\"}} {value}", check.name).ok();
        }

        let name = begin_metric(&mut text, "responses_total", "The responses to requests.");
        for (status, (count, _)) in &readings.responses {
            writeln!(text, "{name}{{status=\"{status}\"}} {count}").ok();
        }
        let name = begin_metric(
            &mut text,
            "response_seconds_total",
            "The time that they took.",
        );
        for (status, (_, time)) in &readings.responses {
            writeln!(text, "{name}{{status=\"{status}\"}} {}", time.as_secs_f64()).ok();
        }
        text
    }
}

/// Describes a metric in `text`, and returns its full name.
fn begin_metric(text: &mut String, name: &str, help: &str) -> String {
    let kind = if name.ends_with("_total") {
        "counter"
    } else {
        "gauge"
    };
    let name = format!("consortium_desk_{name}");
    writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}").ok();
    name
}
