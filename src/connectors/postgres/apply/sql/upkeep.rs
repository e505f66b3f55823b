//! The session beside the writer that fetches and uploads forgettable values, deletes old rows, and
//! tells the member what needs the operator.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use consortium_util::Backoff;
use tokio::time::{Instant, sleep};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::state::{self, Condition};
use super::{Signals, fetch, outbox, rights};
use crate::Halt;
use crate::apply::Plan;
use crate::apply::state::has_table;
use crate::connect::{Access, session};
use crate::halt::plain;
use crate::lag::LOOK_EVERY;

/// The pauses before a task beside the writer starts again after an error.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));
/// The longest interval between two clean-ups, each of which reads all requests.
const CLEAN_EVERY: Duration = Duration::from_secs(3600);
/// The interval between two reviews of the roles' rights, each of which reads several catalogs.
const REVIEW_EVERY: Duration = Duration::from_secs(3);
/// How long the session may be unable to work before that is a problem itself. The member gives a
/// whole job the same time.
const STALL_MAX: Duration = Duration::from_secs(120);

/// The problems that `watch` has found, and whether the session is still able to find any.
struct Findings {
    problems: Vec<String>,
    /// When the session last got through a check and the pause after it.
    worked_at: Instant,
    /// The session's last error since then.
    error: Option<String>,
}

impl Findings {
    fn new(now: Instant) -> Self {
        Self {
            problems: Vec::new(),
            worked_at: now,
            error: None,
        }
    }

    fn worked(&mut self, now: Instant) {
        self.worked_at = now;
        self.error = None;
    }

    fn is_stalled(&self, now: Instant) -> bool {
        now.duration_since(self.worked_at) > STALL_MAX
    }

    /// Returns the problems to report, the last of which is a stall.
    fn all(&self, now: Instant) -> Vec<String> {
        let mut all = self.problems.clone();
        if self.is_stalled(now) {
            let lock = "a query is waiting, probably for a lock. Look for it in pg_stat_activity";
            let why = self.error.as_deref().unwrap_or(lock);
            all.push(format!(
                "the schema ledger has not been checked for over two minutes, so its tables and \
                 its outbox may have stopped: {why}"
            ));
        }
        all
    }
}

/// Runs `round` again after every error, which it passes to `on_error`.
pub(super) async fn repeat(
    mut round: impl AsyncFnMut() -> Result<Infallible, Halt>,
    on_error: impl Fn(String),
) -> Infallible {
    let mut backoff = RETRY;
    loop {
        let start = Instant::now();
        let Err(halt) = round().await;
        on_error(halt.into_text());

        if start.elapsed() > Duration::from_secs(60) {
            backoff.reset();
        }
        sleep(backoff.next_delay()).await;
    }
}

pub(super) async fn run(plan: &Plan<'_>, signals: &Signals) -> Infallible {
    let findings = RefCell::new(Findings::new(Instant::now()));
    let round = async || {
        let client = session(&plan.address, Access::Write).await?;
        let settings = "SET consortium.applies = on; SET synchronous_commit = off";
        client.batch_execute(settings).await?;
        let has_outbox = has_table(&client, "outbox").await?;

        tokio::select! {
            result = watch(plan, signals, &client, has_outbox, &findings) => result,
            result = clean(plan, &client, has_outbox) => result,
            result = fetch::run(plan, signals, &client), if plan.sql.has_forgettable => result,
            result = outbox::upload(plan, signals, &client), if plan.sql.has_outbox => result,
        }
    };
    let on_error = |why: String| {
        plan.report.note(&why);
        findings.borrow_mut().error = Some(why);
    };

    tokio::select! {
        never = repeat(round, on_error) => never,
        never = report_stalls(plan, &findings) => never,
    }
}

/// Reports a session that keeps failing or is blocked, because `watch` then reports nothing.
async fn report_stalls(plan: &Plan<'_>, findings: &RefCell<Findings>) -> Infallible {
    loop {
        sleep(LOOK_EVERY).await;

        let now = Instant::now();
        if findings.borrow().is_stalled(now) {
            plan.report.problems(findings.borrow().all(now));
        }
    }
}

/// Reports the tables that are not copied, the rights that cannot be revoked, and the requests that
/// are stuck, waiting, unknown or undelivered.
async fn watch(
    plan: &Plan<'_>,
    signals: &Signals,
    client: &Client,
    has_outbox: bool,
    findings: &RefCell<Findings>,
) -> Result<Infallible, Halt> {
    let first = |state| {
        format!(
            "(SELECT requested_at FROM consortium.requests WHERE state = '{state}'
                AND settled_at IS NULL AND id IS NOT NULL AND code IS DISTINCT FROM 'waiting'
                ORDER BY number LIMIT 1)"
        )
    };
    let pending = first("pending");
    let unknown = first("unknown");
    let ask = format!(
        "SELECT {pending} < now() - interval '5 minutes', {unknown} IS NOT NULL
                OR EXISTS (SELECT FROM consortium.requests WHERE code = 'lost' AND id IS NOT NULL),
            EXISTS (SELECT FROM consortium.requests WHERE code = 'undelivered'),
            (SELECT format('the request %L in ledger.outbox waits, because %s', id, message)
                FROM consortium.requests WHERE code = 'waiting' ORDER BY number LIMIT 1)"
    );

    let mut review_at = Instant::now();
    let mut rights_problems = Vec::new();
    loop {
        if Instant::now() >= review_at {
            let reviewed = rights::review(client, plan.report, has_outbox).await;
            rights_problems = reviewed.unwrap_or_else(|halt| {
                let why = halt.into_text();
                vec![format!("the rights of the roles cannot be checked: {why}")]
            });
            review_at = Instant::now() + REVIEW_EVERY;
        }

        let saved = state::load(client).await?.unwrap_or_default();
        let mut problems = Vec::from_iter(saved.rulebook_problem);
        for (name, space) in saved.tables {
            let why = match space.condition {
                Condition::Missing => {
                    "no space has exactly that prefix. Look it up with `consortium space show`"
                }
                Condition::Removed if space.declared_as.is_some() => {
                    "that space was removed. Drop the table once the rulebook has left it out, or \
                     restart with --again if you trust a new space there"
                }
                Condition::Removed => {
                    "that space was removed. Take it out of --spaces, or restart with --again if \
                     you trust a new space there"
                }
                Condition::Loading
                | Condition::Current
                | Condition::Incomplete
                | Condition::Paused
                | Condition::Excluded => continue,
            };
            let prefix = space.prefix;
            problems.push(plain(&format!(
                "ledger.{name} does not follow {prefix}, because {why}"
            )));
        }

        problems.extend_from_slice(&rights_problems);
        problems.extend(state::problems(client).await?);

        if has_outbox {
            let found = client.query_typed_one(&ask, &[]).await?;
            if found.get::<_, Option<bool>>(0) == Some(true) {
                let why = if plan.sql.has_outbox {
                    signals.trouble.borrow().clone()
                } else {
                    Some("apply runs without --outbox".into())
                };
                let why = why.map(|why| format!(" ({why})")).unwrap_or_default();
                problems.push(format!(
                    "a request in ledger.outbox has been pending for over five minutes{why}"
                ));
            }
            if found.get(1) {
                problems.push(
                    "ledger.outbox has requests whose outcome is unknown, and which wait for \
                     ledger.resolve"
                        .into(),
                );
            }
            if found.get(2) {
                problems.push(
                    "ledger.outbox has requests with the code undelivered, whose forgettable \
                     values must be written again if they are missing"
                        .into(),
                );
            }
            if let Some(waiting) = found.get(3) {
                problems.push(plain(waiting));
            }
        }

        findings.borrow_mut().problems = problems;
        plan.report.problems(findings.borrow().all(Instant::now()));

        // A session in which another task fails at once does not outlive this pause.
        sleep(LOOK_EVERY).await;
        findings.borrow_mut().worked(Instant::now());
    }
}

/// Deletes old requests, and the agreements that came to nothing, of which a partner can make any
/// number.
async fn clean(plan: &Plan<'_>, client: &Client, has_outbox: bool) -> Result<Infallible, Halt> {
    let agreements = "DELETE FROM consortium.agreements WHERE state <> 'executed'
        AND CASE WHEN state = 'rejected' THEN time ELSE deadline END < now() - interval '30 days'";
    // The ledger would take a request with a reused id for a duplicate until the expiry.
    let requests = "DELETE FROM consortium.requests WHERE sequence = ANY (ARRAY(
        SELECT sequence FROM consortium.requests
        WHERE now() - coalesce(settled_at, CASE WHEN id IS NULL THEN requested_at END)
                > interval '1 second' * $1
            AND expiry <= (SELECT height FROM consortium.outbox) LIMIT 10000))";
    let kept_for = plan.sql.requests_kept_for;
    let seconds = kept_for.as_secs_f64();

    loop {
        client.batch_execute(agreements).await?;
        let values = [(&seconds as _, Type::FLOAT8)];
        while has_outbox && client.execute_typed(requests, &values).await? > 0 {}
        sleep((kept_for / 2).clamp(LOOK_EVERY, CLEAN_EVERY)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_that_is_blocked_or_keeps_failing_is_a_problem_until_it_works_again() {
        let start = Instant::now();
        let late = start + STALL_MAX + LOOK_EVERY;
        let mut findings = Findings::new(start);
        findings.problems.push("a table is paused".into());
        assert_eq!(findings.all(start + STALL_MAX), ["a table is paused"]);

        assert!(findings.all(late)[1].contains("probably for a lock"));
        findings.error = Some("permission denied".into());
        assert!(findings.all(late)[1].ends_with("permission denied"));

        findings.worked(late);
        assert_eq!(findings.all(late), ["a table is paused"]);
        assert!(findings.all(late + STALL_MAX * 2)[1].contains("probably for a lock"));
    }
}
