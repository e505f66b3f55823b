//! Compares the source, the ledger and the copies after a seed's last step.
//!
//! A slow machine must not look like a difference. We therefore wait for as long as any copy makes
//! progress. If the copies still differ after that, we send a row through the whole chain, and
//! report a difference only if that row arrives and `share` claims to have finished.

use std::any::Any;
use std::thread::park_timeout;
use std::time::Duration;

use super::site::{COPIES, Site};
use super::statements::{TABLES, columns};
use crate::postgres::run;

const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The number of looks without progress after which we stop waiting. It is far above the ten
/// seconds that `share` can take to notice an update that is not streamed.
const IDLE_LOOKS_MAX: u32 = 300;
/// The number of looks after which we stop waiting despite progress, which must be a loop by then.
const LOOKS_MAX: u32 = 3000;
/// How often `--check` is run before its result counts. It fails during a comparison.
const CHECKS_MAX: u32 = 30;
const CHECK_EVERY: Duration = Duration::from_secs(2);

pub(super) const CREATE_PROBE: &str = "CREATE TABLE probe (id int PRIMARY KEY)";
const UNSETTLED: &str = "SELECT name, state, detail FROM consortium.tables
    WHERE state NOT IN ('current', 'no longer shared')";

/// Why a seed failed, with the details.
pub(super) enum Failure {
    /// Everything claims to be up to date, but the rows differ.
    Difference(String),
    /// A program has ended or paused, so that it needs an operator.
    Stop(String),
    /// Nothing makes progress, but nothing claims to have finished.
    Timeout(String),
    /// The campaign itself has failed.
    Error(String),
}

impl Failure {
    pub(super) fn of_panic(panic: &(dyn Any + Send)) -> Self {
        Self::Error(panic.downcast_ref::<String>().cloned().unwrap_or_default())
    }

    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Difference(_) => "difference",
            Self::Stop(_) => "stop",
            Self::Timeout(_) => "timeout",
            Self::Error(_) => "error",
        }
    }

    pub(super) fn details(&self) -> &str {
        match self {
            Self::Difference(it) | Self::Stop(it) | Self::Timeout(it) | Self::Error(it) => it,
        }
    }
}

/// A query on a copy, and the result that it must have.
struct Expectation {
    /// The index in `COPIES`.
    copy: usize,
    query: String,
    result: String,
}

impl Expectation {
    /// Describes how the copy differs, if it does.
    fn mismatch(&self, site: &Site) -> Option<String> {
        let Self { query, result, .. } = self;
        let found = site.copies[self.copy].try_run(query);
        let is_met = found.as_ref() == Ok(result);
        let database = COPIES[self.copy];
        (!is_met).then(|| format!("{database}: {query}\n  is {found:?}, not {result:?}\n"))
    }
}

fn expectations(site: &Site) -> Vec<Expectation> {
    let mut all = Vec::new();
    for table in TABLES.into_iter().chain(["parted"]) {
        let names = Vec::from_iter(columns(&site.source, table).into_iter().map(|it| it.name));
        let digest = |from: &str| {
            format!(
                "SELECT count(*), md5(string_agg(t::text, '' ORDER BY t::text))
                FROM (SELECT {} FROM {from}) t",
                names.join(", ")
            )
        };
        let state = format!(
            "SELECT state, (SELECT count(*) FROM jsonb_object_keys(fields))
            FROM consortium.tables WHERE name = '{table}' AND state <> 'no longer shared'"
        );
        let rows = (!names.is_empty()).then(|| site.source.run(&digest(table)));
        for (copy, database) in COPIES.into_iter().enumerate() {
            let mut expect = |query: String, result: &str| {
                let result = result.into();
                all.push(Expectation {
                    copy,
                    query,
                    result,
                });
            };
            let Some(rows) = &rows else {
                expect(state.clone(), "");
                continue;
            };
            expect(state.clone(), &format!("current|{}", names.len()));
            expect(digest(&format!("alice.{table}")), rows);
            if database != "fill" {
                let as_of = format!("consortium.as_of(null::alice.{table}, 'infinity'::date)");
                expect(digest(&as_of), rows);
            }
        }
    }
    all
}

/// Waits until all copies equal the source, and then runs `share --check` and `apply --check`.
pub(super) fn compare(site: &mut Site) -> Result<(), Failure> {
    let mut expectations = expectations(site);
    let mut compared_at = None;
    let equal = wait_for(site, "equal copies", |site| {
        let now = Some(progress(site));
        if std::mem::replace(&mut compared_at, now.clone()) == now {
            return false;
        }
        // Start with the same mismatch next time, which saves most of the queries.
        let first = expectations
            .iter()
            .position(|it| it.mismatch(site).is_some());
        expectations.rotate_left(first.unwrap_or(0));
        first.is_none()
    });
    if let Err(Failure::Timeout(_)) = equal {
        judge_idle_copies(site, &expectations)?;
    } else {
        equal?;
    }
    let source = site.rig.alice.url("alice");
    check(site, &["share", &source, "--dir", "alice", "--check"])?;
    let [copy, api, genesis] = &site.rig.apply_without_member("bob");
    check(site, &["apply", copy, api, genesis, "--check"])?;
    check_running(site)
}

/// Decides why copies that make no more progress differ from the source.
fn judge_idle_copies(site: &mut Site, expectations: &[Expectation]) -> Result<(), Failure> {
    site.source.run("INSERT INTO probe VALUES (1)");
    let probed = wait_for(site, "a new row in every copy", |site| {
        let mut rows = site.copies.iter().map(|it| it.try_run("TABLE alice.probe"));
        rows.all(|rows| rows.is_ok_and(|rows| rows == "1"))
    });
    let mismatches: String = expectations
        .iter()
        .filter_map(|it| it.mismatch(site))
        .collect();
    let states = site.copies.iter().map(|it| it.try_run(UNSETTLED));
    let states: String = states.map(|it| it.unwrap_or_else(|why| why)).collect();
    let details = format!("{mismatches}{states}\n");
    if states.contains("|paused|") {
        return Err(Failure::Stop(details));
    }
    match probed {
        Err(Failure::Timeout(why)) => Err(Failure::Timeout(format!("{why}\n{details}"))),
        Err(failure) => Err(failure),
        Ok(()) if !states.is_empty() => Err(Failure::Timeout(details)),
        Ok(()) if mismatches.is_empty() => Err(Failure::Timeout(
            "the copies became equal only after a new row".into(),
        )),
        Ok(()) => Err(Failure::Difference(details)),
    }
}

fn check(site: &mut Site, arguments: &[&str]) -> Result<(), Failure> {
    for _ in 1..CHECKS_MAX {
        if run(&mut site.rig.command(arguments)).is_ok() {
            return Ok(());
        }
        check_running(site)?;
        park_timeout(CHECK_EVERY);
    }
    let output = site.rig.command(arguments).output().expect("it runs");
    let text = [output.stdout, output.stderr].concat();
    let details = format!("{arguments:?}\n{}", String::from_utf8_lossy(&text));
    match output.status.code() {
        Some(0) => Ok(()),
        Some(4) => Err(Failure::Difference(details)),
        Some(_) | None => Err(Failure::Timeout(details)),
    }
}

/// Returns a text that changes whenever an `apply` commits new events or applies its backlog.
fn progress(site: &Site) -> [String; 3] {
    let ask = "SELECT next, (SELECT string_agg(concat(name, state, height), '' ORDER BY name)
        FROM consortium.tables) FROM consortium.position";
    let copies = site.copies.each_ref();
    copies.map(|copy| copy.try_run(ask).unwrap_or_default())
}

/// Waits until `is_reached` holds, for as long as the copies make progress.
pub(super) fn wait_for(
    site: &mut Site,
    what: &str,
    mut is_reached: impl FnMut(&Site) -> bool,
) -> Result<(), Failure> {
    let (mut last, mut idle_looks) = (None, 0);
    for look in 0..LOOKS_MAX {
        if is_reached(site) {
            return Ok(());
        }
        check_running(site)?;
        idle_looks += 1;
        // Progress needs to be noticed only now and then.
        if look % 25 == 24 && last.replace(progress(site)) != last {
            idle_looks = 0;
        }
        if idle_looks > IDLE_LOOKS_MAX {
            break;
        }
        park_timeout(LOOK_EVERY);
    }
    Err(Failure::Timeout(format!("waited in vain for {what}")))
}

pub(super) fn check_running(site: &mut Site) -> Result<(), Failure> {
    site.rig.ended().map_or(Ok(()), |name| {
        let said = site.rig.log(&name);
        Err(Failure::Stop(format!("{name} has ended:\n{said}")))
    })
}
