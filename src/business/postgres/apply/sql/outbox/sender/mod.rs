//! Signs and sends the pending requests in order, one group at a time.
//!
//! The members' responses only tell the sender when to resume. It forgets them at any error,
//! because sending a request again is harmless.
//!
//! The ledger keeps the order within a group, and a group follows only once all earlier requests
//! have a proved result. Only a request that must be prepared again can be overtaken. If it is
//! encrypted, its group therefore has no later request for any of its keys, and if it relies on a
//! total, none whose order could matter. `InFlight` decides that, and also ends a group before a
//! request that is planned from what the group can change. A request that waits for a person is
//! skipped, as `holds` describes.
//!
//! A request that cannot be sent is not simply marked as rejected, because a faulty member may hold
//! an earlier attempt. An empty operation is sent under its number instead.

mod prepare;
mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::ProblemCode;
use consortium_client::ClientError;
use consortium_client::blocks::{GROUP_TRANSACTIONS_MAX, Transaction};
use consortium_client::committee::Height;
use consortium_client::confidential::{Keyring, PreparedWrite, private_keys};
use consortium_client::entries::Entries;
use consortium_client::unstable::has_lost_race;
use consortium_health::{Reading, Task};
use tokio::time::sleep;

use self::prepare::Prepared;
use super::announcement::Identity;
use super::holds::Holds;
use super::request::{COLUMNS, Request, Status, UnsentReason, empty_operation};
use super::window::Window;
use super::{ATTEMPT_MASK, entries, genesis, make_block};
use crate::Halt;
use crate::apply::Plan;
use crate::apply::rows::BATCH_BYTES_MAX;
use crate::apply::sql::{Signals, present, upkeep};
use crate::connect::{Access, Session, session};
use crate::halt::plain;
use crate::statements::Statements;

/// The table of requests grows and empties faster than its statistics follow, so the planner
/// must be kept to the indexes. For the same reason, `state || ''` makes it use the primary key.
const SETTINGS: &str = "SET synchronous_commit = off; SET enable_seqscan = off;
    SET enable_bitmapscan = off; LISTEN consortium_outbox";
/// How many requests may be sent before the first of them is settled.
const UNSETTLED_MAX: usize = 16_384;
/// How many requests are read at once.
const BATCH_MAX: usize = 4096;
/// The interval at which the outbox is read without a notification.
const POLL: Duration = Duration::from_secs(1);
/// The interval at which a slow response is compared with the outbox, which may know the outcome.
const RECHECK: Duration = Duration::from_millis(250);
/// What a group's encoding adds to each operation, with room for the group's own count.
const TRANSACTION_BYTES: usize = 32;

/// What the sender waits for before it reads the outbox again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Nothing,
    Requests,
    Events,
}

struct Sender<'a> {
    plan: &'a Plan<'a>,
    keyring: &'a Keyring,
    /// Unlike those of the plan, these entries have forgettable values.
    entries: Entries,
    client: Session,
    group_bytes_max: usize,
    /// The lowest height at which records and agreements are read.
    floor: u64,
    expiry: u64,
    /// A certified height and the number of events up to it, which the outbox may not have reached.
    tip: Option<(u64, u64)>,
    /// The attempts that have executed, but are not settled yet.
    executed: BTreeSet<i64>,
    /// The attempts in a group that the members have refused, which are now sent one by one, with
    /// the reason once it is known to concern the attempt itself.
    suspects: BTreeMap<i64, Option<UnsentReason>>,
    /// Whether the keyring has seen a block that was made after the current requests were read.
    is_fresh: bool,
    has_announced_key: bool,
    holds: Holds,
}

/// Transactions that will share one signature.
#[derive(Default)]
struct Group {
    transactions: Vec<Transaction>,
    /// The same operations, with the forgettable values that must be uploaded first.
    writes: Vec<PreparedWrite>,
    bytes: usize,
    /// All keys of the requests that may have to be encrypted again.
    confidential_keys: BTreeSet<Bytes>,
}

/// Sends requests for ever.
pub(in crate::apply::sql) async fn send(plan: &Plan<'_>, signals: &Signals) -> ! {
    let round = async || {
        let mut sender = Sender::open(plan).await?;
        sender.pass_fence().await?;
        loop {
            let next = sender.step().await?;
            if next == Next::Requests {
                plan.report.record(Task::Send, Reading::Drained);
            }
            if next != Next::Nothing {
                tokio::select! {
                    () = sender.client.notified(), if next == Next::Requests => {}
                    () = signals.sender.notified(), if next == Next::Events => {}
                    () = sleep(POLL) => {}
                }
            }
        }
    };

    let on_error = |why: String| {
        plan.report.note(&format!("the outbox waits: {why}"));
        plan.report.record(Task::Send, Reading::Failed(why));
    };
    upkeep::repeat(round, on_error).await
}

impl<'a> Sender<'a> {
    async fn open(plan: &'a Plan<'a>) -> Result<Self, Halt> {
        let client = session(&plan.address, Access::Write).await?;
        client.batch_execute(SETTINGS).await?;

        let keyring = plan.ledger.keyring()?;
        Ok(Self {
            plan,
            keyring,
            entries: entries(plan, keyring),
            client,
            group_bytes_max: genesis(plan)?.parameters.bounds().group_bytes_max(),
            floor: 0,
            expiry: 0,
            tip: None,
            executed: BTreeSet::new(),
            suspects: BTreeMap::new(),
            is_fresh: false,
            has_announced_key: false,
            holds: Holds::default(),
        })
    }

    /// Makes blocks until the signatures of the previous key have expired, if there are any.
    async fn pass_fence(&self) -> Result<(), Halt> {
        let ask = "SELECT fence FROM consortium.outbox WHERE height < fence AND chain = $1";
        let chain = self.plan.chain();
        let Some(row) = self.client.optional_row(ask, &[&chain]).await? else {
            return Ok(());
        };

        let fence = row.get::<_, i64>(0).cast_unsigned();
        self.plan.report.note(&format!(
            "the outbox waits until the signatures of its previous key have expired, and makes \
             blocks up to height {fence}"
        ));
        while make_block(self.keyring).await? <= fence {
            self.plan.report.record(Task::Send, Reading::Settled);
        }
        Ok(())
    }

    async fn step(&mut self) -> Result<Next, Halt> {
        if self.holds.release_if_due() {
            self.keyring.expire();
            self.entries.expire_spaces();
        }

        let (sequences, is_waiting) = self.choose().await?;
        if sequences.is_empty() {
            let is_full = self.executed.len() + self.holds.len() >= UNSETTLED_MAX;
            return Ok(if is_full {
                Next::Events
            } else {
                Next::Requests
            });
        }

        // One statement has one snapshot, on which the choice of the expiry relies.
        let ask = format!(
            "SELECT {COLUMNS}, next, o.height, window_blocks, fence, opened_at, chain,
                o.key AS signer, uuid_send(o.identity) AS outbox_identity,
                cardinality(former_keys) > 0 AS has_had_other_key
            FROM consortium.requests r, consortium.outbox o
            WHERE is_one AND sequence = ANY ($1) AND state || '' IN ('pending', 'unknown')
                AND executed IS NULL
            ORDER BY number"
        );
        let rows = self.client.rows(&ask, &[&sequences]).await?;
        let Some(first) = rows.first() else {
            return Ok(Next::Nothing);
        };

        // After a failover, this session can reach a database that the writer has not opened yet.
        if first.get::<_, &[u8]>("signer") != self.keyring.client().public().as_bytes()
            || first.get::<_, &str>("chain") != self.plan.chain()
        {
            return Err(Halt::passing("the outbox has another key or ledger"));
        }

        let number = |name: &str| first.get::<_, i64>(name).cast_unsigned();
        if number("next") < number("opened_at") {
            return Ok(Next::Events);
        }

        let passed = self.tip.filter(|(_, events)| *events <= number("next"));
        let height = number("height").max(passed.map_or(0, |(height, _)| height));
        let window = Window(number("window_blocks"));
        let expiry = window.end_after(height);
        self.floor = self.floor.max(height);
        if mem::replace(&mut self.expiry, expiry) != expiry && !self.executed.is_empty() {
            self.executed.clear();
            return Ok(Next::Nothing);
        }

        let requests = Vec::from_iter(rows.iter().map(Request::of));
        let is_unknown = |request: &Request| request.status == Status::Unknown;
        if height < number("fence") && !requests.iter().all(is_unknown) {
            self.pass_fence().await?;
            return Ok(Next::Events);
        }

        if self.tip.is_some_and(|(height, _)| height >= expiry) {
            return Ok(Next::Events);
        }

        if !self.has_announced_key && first.get::<_, bool>("has_had_other_key") {
            let identity = Identity(first.get("outbox_identity"));
            self.announce_key(&identity, window).await?;
            return Ok(Next::Nothing);
        }

        self.send(&requests, is_waiting).await
    }

    /// Tells every copy of the database that the outbox signs with this key.
    async fn announce_key(&mut self, identity: &Identity, window: Window) -> Result<(), Halt> {
        // The saved height can lag, and the announcement must outlast the next block.
        let height = make_block(self.keyring).await?;
        let announcement = Transaction {
            sequence: identity.announcement_of(&self.keyring.client().public()),
            expiry: Height(window.end_after(height + 1)),
            operation: empty_operation(),
        };

        for result in self.keyring.submit_prepared(&[announcement]).await {
            result?;
        }
        self.has_announced_key = true;
        Ok(())
    }

    /// Returns the oldest requests that have neither executed nor been held back, and whether
    /// others have executed but are still unsettled.
    async fn choose(&mut self) -> Result<(Vec<i64>, bool), Halt> {
        let ask = "SELECT r.* FROM unnest(ARRAY['pending', 'unknown']) wanted, LATERAL (
                SELECT sequence | attempt, executed IS NOT NULL,
                    coalesce(octet_length(value), 0) + coalesce(octet_length(arguments::text), 0),
                    number
                FROM consortium.requests WHERE state = wanted AND settled_at IS NULL
                    AND id IS NOT NULL ORDER BY number LIMIT $1
            ) r ORDER BY number LIMIT $1";
        let skipped = self.executed.len() + self.holds.len();
        let limit = UNSETTLED_MAX.min(skipped + BATCH_MAX) as i64;
        let rows = self.client.rows(ask, &[&limit]).await?;

        let before = mem::take(&mut self.executed);
        let mut chosen = Vec::new();
        let mut bytes = 0;
        for row in &rows {
            let name = row.get(0);
            let has_room = chosen.len() < BATCH_MAX && bytes < BATCH_BYTES_MAX;
            if row.get(1) || before.contains(&name) {
                self.executed.insert(name);
            } else if has_room && !self.holds.contains(name) {
                bytes += row.get::<_, i32>(2) as usize;
                chosen.push(name & !ATTEMPT_MASK.cast_signed());
            }
        }

        if rows.is_empty() {
            self.suspects.clear();
        }
        Ok((chosen, !self.executed.is_empty()))
    }

    async fn send(&mut self, requests: &[Request], mut is_waiting: bool) -> Result<Next, Halt> {
        self.keyring.client().expire_spaces();
        if requests.iter().any(|request| request.attempt > 0) {
            self.keyring.expire();
        }
        self.is_fresh = false;

        let mut group = Group::default();
        let mut round = Box::pin(self.begin_round(requests)).await;
        for request in requests {
            let write = match self.prepare(request, is_waiting, &mut round).await? {
                Prepared::Send(write) => write,
                Prepared::Held => continue,
                Prepared::AfterEarlier => {
                    let next = self.submit(group).await?;
                    return Ok(next.unwrap_or(Next::Events));
                }
            };

            let operation = write.operation.clone();
            let mut keys = private_keys(&operation);
            let is_confidential = !keys.is_empty();
            if is_confidential || !group.confidential_keys.is_empty() {
                // A key that is only a space's prefix stands for a new record.
                let named = request.keys().into_iter();
                keys.extend(named.filter(|key| !key.ends_with(b"/")));
            }

            let bytes = TRANSACTION_BYTES + operation.len();
            let is_suspect = |name: i64| self.suspects.contains_key(&name);
            let last = group.transactions.last();
            let needs_new_group = group.transactions.len() == GROUP_TRANSACTIONS_MAX
                || group.bytes + bytes > self.group_bytes_max
                || keys.iter().any(|key| group.confidential_keys.contains(key))
                || is_suspect(request.name())
                || last.is_some_and(|last| is_suspect(last.sequence.cast_signed()));
            if needs_new_group && let Some(next) = self.submit(mem::take(&mut group)).await? {
                return Ok(next);
            }

            group.bytes += bytes;
            if is_confidential {
                group.confidential_keys.extend(keys);
            }
            group.transactions.push(Transaction {
                sequence: request.name().cast_unsigned(),
                expiry: Height(self.expiry),
                operation,
            });
            group.writes.push(write);
            is_waiting = true;
        }

        Ok(self.submit(group).await?.unwrap_or(Next::Nothing))
    }

    /// Makes later reads show a state from after the current requests were committed.
    async fn refresh(&mut self) -> Result<(), Halt> {
        self.floor = make_block(self.keyring).await?;
        self.keyring.expire();
        self.entries.expire_spaces();
        self.keyring.client().expire_spaces();
        self.is_fresh = true;
        Ok(())
    }

    /// Sends `group`. Returns `None` if all of it has executed, so that the next one may follow.
    async fn submit(&mut self, group: Group) -> Result<Option<Next>, Halt> {
        let names = group
            .transactions
            .iter()
            .map(|transaction| transaction.sequence.cast_signed());
        let names = Vec::from_iter(names);
        if names.is_empty() {
            return Ok(None);
        }

        // Each attempt uploads again, because an upload expires if its transaction does not arrive.
        self.keyring.store_prepared(&group.writes).await?;
        let results = tokio::select! {
            results = self.keyring.submit_prepared(&group.transactions) => results,
            settled = self.until_settled(&names) => {
                return settled.map(|()| Some(Next::Nothing));
            }
        };

        let mut next = None;
        let mut is_refused = false;
        let mut is_expired = false;
        for ((name, sent), result) in names.iter().zip(&group.transactions).zip(results) {
            let problem = match result {
                Ok(outcome)
                    if outcome
                        .result
                        .as_ref()
                        .is_some_and(|result| !has_lost_race(&sent.operation, result)) =>
                {
                    self.floor = self.floor.max(outcome.height.0);
                    self.executed.insert(*name);
                    self.suspects.remove(name);
                    self.plan.report.record(Task::Send, Reading::Settled);
                    continue;
                }
                // The event will show what to do, or which other attempt has executed.
                Ok(_) | Err(ClientError::Conflict) => None,
                // A denial, such as a proxy's body limit, is no verdict on the request, so it must
                // wait. A group is split first, because its requests may pass one by one.
                Err(error) if names.len() == 1 && error.is_access_denied() => {
                    return Err(error.into());
                }
                Err(ClientError::Refused { problem }) => Some(problem),
                Err(error) => return Err(error.into()),
            };

            next = Some(Next::Events);
            match problem {
                Some(problem) if problem.code == ProblemCode::Expired => is_expired = true,
                // This is no verdict on the request, which can execute after the upgrade.
                Some(problem) if problem.code == ProblemCode::NeedsUpgrade => {
                    return Err(ClientError::Refused { problem }.into());
                }
                Some(problem) if matches!(problem.status, 400 | 403 | 413 | 422) => {
                    is_refused = true;
                    let is_alone = names.len() == 1 && self.suspects.contains_key(name);
                    let code = plain(&problem.code.to_string());
                    let message = plain(&problem.message);
                    let refusal = is_alone.then_some(UnsentReason { code, message });
                    self.suspects.insert(*name, refusal);
                }
                Some(problem) => return Err(ClientError::Refused { problem }.into()),
                None => {}
            }
        }

        if is_expired {
            // No event shows that a window has ended if its last block is the newest one.
            let tip = present(self.plan, 0).await?;
            let known = self.tip.replace((tip.height.0, tip.sequence));
            if known != self.tip {
                next = Some(Next::Nothing);
            }
        } else if is_refused {
            // This fails if the members refuse our key as such, which must not reject a request.
            self.refresh().await?;
            next = Some(Next::Nothing);
        }
        Ok(next)
    }

    /// Returns once none of the attempts `names` is pending any more. Members can be slow to prove
    /// the result of a transaction that was first sent in another group.
    async fn until_settled(&self, names: &[i64]) -> Result<(), Halt> {
        let ask = "SELECT FROM consortium.requests r, unnest($1) name
            WHERE sequence = name & ~3 AND attempt = name & 3 AND state || '' = 'pending'
                AND executed IS NULL LIMIT 1";
        loop {
            sleep(RECHECK).await;
            if !self.client.finds(ask, &[&names]).await? {
                self.plan.report.record(Task::Send, Reading::Settled);
                return Ok(());
            }
        }
    }
}
