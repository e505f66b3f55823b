//! Checks that the desk can do its work, and counts what it has done.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::slice::from_ref;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use consortium_health::{Limits, Reading, Task};
use consortium_records::{Query, RULEBOOK};
use tokio::time::{Instant, sleep};

use crate::desk::Desk;
use crate::review::{doubts, replaced_identities, unknown_name, unreadable};

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// A review asks for the readers of each confidential space, so it is rarer.
const REVIEW_INTERVAL: Duration = Duration::from_secs(30);
/// A check fails after this time without success, which outlasts a change of the leader.
const PATIENCE: Duration = Duration::from_secs(30);

/// A failing check's name and explanation.
pub(crate) type Failure = (&'static str, &'static str);

const LEDGER: Failure = (
    "ledger",
    "too few members respond, so the desk has no current data",
);
const LAG: Failure = (
    "lag",
    "the desk is behind the ledger, so it has no current lists",
);
const WRITES: Failure = ("writes", "the desk's writes do not reach the ledger");
const KEY: Failure = ("key", "the desk's key has lost its name, so it cannot sign");
const BOOKS: Failure = (
    "books",
    "no member serves some closed records, so open ones that need them have no values or tasks",
);
const MEMORY: Failure = (
    "memory",
    "a space is too large for the desk, so it lacks the records of the largest writers",
);
const DISK: Failure = (
    "disk",
    "the desk cannot write to its disk, so it cannot sign",
);
const PROVIDER: Failure = (
    "provider",
    "signing in or out through the provider does not work",
);
const CERTIFICATE: Failure = ("certificate", "the desk's certificate expires soon");
const SETTINGS: Failure = (
    "settings",
    "the settings name a missing space or field, so some requests are refused",
);
const READER: Failure = (
    "reader",
    "the desk's key cannot read all that the company may read",
);
/// [`Health::explain`] adds the companies.
const PARTNER: Failure = (
    "partner",
    "some private fields cannot be written until the desk's operator accepts the new key of",
);
const CLOCK: Failure = ("clock", "the desk's clock differs from the ledger's");
const MAIL: Failure = (
    "mail",
    "the desk cannot send email, so check your inbox here",
);
const CHECKS: &[Failure] = &[
    LEDGER,
    LAG,
    WRITES,
    KEY,
    MEMORY,
    DISK,
    SETTINGS,
    READER,
    PARTNER,
    BOOKS,
    CLOCK,
    PROVIDER,
    CERTIFICATE,
    MAIL,
];

pub(crate) struct Health(Mutex<Readings>);

pub(crate) struct Readings {
    pub(crate) height: u64,
    started_at: Instant,
    copy: consortium_health::Health,
    lag_transactions: u64,
    has_name: bool,
    is_reader: bool,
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
        Self(Mutex::new(Readings {
            height: 0,
            started_at: Instant::now(),
            copy: consortium_health::Health::new(Limits {
                stall: PATIENCE,
                lag: PATIENCE,
            }),
            lag_transactions: 0,
            has_name: true,
            is_reader: true,
            lacks_book: false,
            unknown_partners: Vec::new(),
            is_provider_down: false,
            is_mail_failing: false,
            mail_sent: 0,
            mail_refused: 0,
            certificate_renewal: None,
            responses: BTreeMap::new(),
        }))
    }

    pub(crate) fn readings(&self) -> MutexGuard<'_, Readings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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
            let page = desk.client.query(Query::Get(RULEBOOK.into(), None)).await;
            let names = desk.ledger.signers_named(from_ref(&desk.signer)).await;
            let applied = desk.mirror.last_known().next_sequence;
            let is_loaded = desk.mirror.is_loaded();

            {
                let mut readings = self.readings();
                if is_loaded {
                    readings
                        .copy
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
                    readings.copy.record(Task::Copy, Reading::Source(seen));
                }
                if let Ok(names) = names {
                    readings.has_name = names.key_of(&desk.signer) == Some(desk.client.public());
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
            let book = desk.mirror.book();
            let mut findings = doubts(&desk.config, &book);
            if let Err(error) = desk.files.save_spaces(&book) {
                findings.insert(format!("cannot save the names of the spaces: {error}"));
            }
            let spaces = Vec::from_iter(book.spaces());
            if let Ok(mut unreadable) = Box::pin(unreadable(desk, &spaces)).await {
                self.readings().is_reader = unreadable.is_empty();
                findings.append(&mut unreadable);
            }
            if let Ok(replaced) = Box::pin(replaced_identities(desk, &book)).await {
                self.readings().unknown_partners = replaced.keys().cloned().collect();
                findings.extend(replaced.into_values());
            }
            let mut missing_books = desk.mirror.last_known().missing_books();
            self.readings().lacks_book = !missing_books.is_empty();
            findings.append(&mut missing_books);

            // A failure has been logged, and shows in the check of the disk.
            desk.remember_two_people(&book).await.ok();

            for finding in findings.difference(&logged) {
                tracing::warn!("{finding}");
            }
            logged = findings;
            sleep(REVIEW_INTERVAL).await;
        }
    }

    pub(crate) fn failures(&self, desk: &Desk) -> Vec<Failure> {
        let book = desk.mirror.book();
        let is_cut = desk
            .mirror
            .last_known()
            .tables
            .values()
            .any(|table| table.is_cut());
        let readings = self.readings();
        let renewal = readings.certificate_renewal;

        let copy = readings.copy.assess();
        let unmeasured_for = copy
            .measured_ago
            .unwrap_or_else(|| readings.started_at.elapsed());
        let is_cut_off = unmeasured_for > PATIENCE;
        // The check of the ledger covers the lists unless they are known to lack something.
        let is_explained = is_cut_off && copy.has_connected && readings.lag_transactions == 0;

        let checks = [
            (LEDGER, is_cut_off),
            (LAG, copy.warning.is_some() && !is_explained),
            (WRITES, desk.unconfirmed.age() > PATIENCE),
            (KEY, !readings.has_name),
            (MEMORY, is_cut),
            (DISK, desk.has_disk_failed()),
            (SETTINGS, unknown_name(&desk.config, &book).is_some()),
            (READER, !readings.is_reader),
            (PARTNER, !readings.unknown_partners.is_empty()),
            (BOOKS, readings.lacks_book),
            (CLOCK, desk.store.is_clock_wrong()),
            (PROVIDER, readings.is_provider_down),
            (
                CERTIFICATE,
                renewal.is_some_and(|due| due < SystemTime::now()),
            ),
            (MAIL, readings.is_mail_failing),
        ];
        let failing = checks.into_iter().filter(|(_, is_failing)| *is_failing);
        failing.map(|(check, _)| check).collect()
    }

    /// Returns the explanation of `failure` for a person who has signed in.
    pub(crate) fn explain(&self, failure: Failure) -> String {
        let (_, explanation) = failure;
        if failure != PARTNER {
            return explanation.to_owned();
        }
        let companies = self.readings().unknown_partners.join(", ");
        format!("{explanation} {companies}")
    }

    /// Returns the metrics in the text format of Prometheus.
    pub(crate) fn metrics(&self, desk: &Desk) -> String {
        let failures = self.failures(desk);
        let rows: usize = desk
            .mirror
            .last_known()
            .tables
            .values()
            .map(|table| table.len())
            .sum();
        let readings = self.readings();

        let mut text = String::new();
        let mut add = |name: &str, help: &str, samples: Vec<(String, f64)>| {
            let kind = if name.ends_with("_total") {
                "counter"
            } else {
                "gauge"
            };
            let name = format!("consortium_desk_{name}");
            writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}").ok();
            for (labels, value) in samples {
                writeln!(text, "{name}{labels} {value}").ok();
            }
        };
        let single = |value: u64| vec![(String::new(), value as f64)];
        let by_status = |value: fn(&(u64, Duration)) -> f64| {
            let all = readings.responses.iter();
            Vec::from_iter(all.map(|(code, sums)| (format!("{{status=\"{code}\"}}"), value(sums))))
        };

        let problems = CHECKS.iter().map(|check| {
            let labels = format!("{{check=\"{}\"}}", check.0);
            (labels, f64::from(failures.contains(check)))
        });
        add(
            "problem",
            "Whether a health check fails.",
            problems.collect(),
        );
        add(
            "height",
            "The latest verified height.",
            single(readings.height),
        );
        let lag = single(readings.lag_transactions);
        add(
            "lag_transactions",
            "The transactions that the lists lack.",
            lag,
        );
        add("rows", "The records in memory.", single(rows as u64));
        add(
            "mail_sent_total",
            "The emails sent.",
            single(readings.mail_sent),
        );
        add(
            "mail_refused_addresses",
            "The people whose last email was refused.",
            single(readings.mail_refused),
        );
        let counts = by_status(|(count, _)| *count as f64);
        add("responses_total", "The responses to requests.", counts);
        let seconds = by_status(|(_, total)| total.as_secs_f64());
        add(
            "response_seconds_total",
            "The time that they took.",
            seconds,
        );
        text
    }
}
