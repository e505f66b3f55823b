//! The session beside the writer that fetches forgettable values, checks erasures, deletes old
//! rows, and tells the member what needs the operator.

use std::time::Duration;

use consortium_health::{Reading, Task};
use consortium_util::Backoff;
use tokio::time::{Instant, sleep};
use tokio_postgres::Client;

use super::state::{self, Condition};
use super::{Signals, UPKEEP_TASKS, fetch, outbox, rights};
use crate::Halt;
use crate::apply::Plan;
use crate::apply::state::has_table;
use crate::connect::{Access, session};
use crate::halt::plain;
use crate::lag::LOOK_EVERY;
use crate::statements::Statements;

/// The pauses before a task beside the writer starts again after an error.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));
/// The longest interval between two clean-ups, each of which reads all requests.
const CLEAN_EVERY: Duration = Duration::from_secs(3600);
/// The interval between two reviews of the roles' rights, each of which reads several catalogs.
const REVIEW_EVERY: Duration = Duration::from_secs(3);

/// Runs `round` again after every error, which it passes to `on_error`.
pub(super) async fn repeat(
    mut round: impl AsyncFnMut() -> Result<!, Halt>,
    on_error: impl Fn(String),
) -> ! {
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

pub(super) async fn run(plan: &Plan<'_>, signals: &Signals) -> ! {
    let round = async || {
        let client = session(&plan.address, Access::Write).await?;
        let settings = "SET consortium.applies = on; SET synchronous_commit = off";
        client.batch_execute(settings).await?;
        let has_outbox = has_table(&client, "outbox").await?;
        let sends = plan.sql.has_outbox;

        tokio::select! {
            result = watch(plan, &client, has_outbox) => result,
            result = clean(plan, &client, has_outbox) => result,
            result = fetch::run(plan, signals, &client), if plan.sql.has_forgettable => result,
            result = outbox::check_erasures(plan, signals, &client), if sends => result,
        }
    };
    let on_error = |why: String| {
        plan.report.note(&why);
        for task in UPKEEP_TASKS {
            plan.report.record(task, Reading::Failed(why.clone()));
        }
    };
    repeat(round, on_error).await
}

/// Reports the tables that are not copied, the rights that cannot be revoked, and the requests that
/// are stuck, waiting or unknown.
async fn watch(plan: &Plan<'_>, client: &Client, has_outbox: bool) -> Result<!, Halt> {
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
        "SELECT extract(epoch FROM now() - {pending})::float8, {unknown} IS NOT NULL
                OR EXISTS (SELECT FROM consortium.requests WHERE code = 'lost' AND id IS NOT NULL),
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
            let found = client.row(&ask, &[]).await?;
            record_oldest_request(plan, found.get(0));
            if found.get(1) {
                problems.push(
                    "ledger.outbox has requests whose outcome is unknown, and which wait for \
                     ledger.resolve"
                        .into(),
                );
            }
            if let Some(waiting) = found.get(2) {
                problems.push(plain(waiting));
            }
        }

        plan.report.problems(problems);
        plan.report.record(Task::Check, Reading::Drained);
        sleep(LOOK_EVERY).await;
    }
}

fn record_oldest_request(plan: &Plan<'_>, age_seconds: Option<f64>) {
    let age = age_seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    plan.report.record(Task::Settle, Reading::Oldest(age));
    plan.report.record(Task::Settle, Reading::Drained);
    if !plan.sql.has_outbox {
        let why = "apply runs without --outbox".into();
        plan.report.record(Task::Settle, Reading::Failed(why));
    }
}

/// Deletes old requests, and the agreements that came to nothing, of which a partner can make any
/// number.
async fn clean(plan: &Plan<'_>, client: &Client, has_outbox: bool) -> Result<!, Halt> {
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
        plan.report.record(Task::Clean, Reading::Expected);
        client.batch_execute(agreements).await?;
        while has_outbox && client.run(requests, &[&seconds]).await? > 0 {
            plan.report.record(Task::Clean, Reading::Settled);
        }
        plan.report.record(Task::Clean, Reading::Ended);

        sleep((kept_for / 2).clamp(LOOK_EVERY, CLEAN_EVERY)).await;
    }
}
