//! The outbox, which executes each committed request exactly once. This module settles requests,
//! and `sender` signs them.
//!
//! A record of what was signed would not survive a failover or a restore, so nothing relies on one.
//! The ledger executes a key's sequence number at most once until its expiry, and never later.
//!
//! Invariants:
//! - A request's sequence number follows from its id and content, so every attempt has the same.
//!   Tested by `a_restored_database_repeats_nothing_although_a_member_kept_the_signed_bytes`.
//! - Only a verified event settles a request, in the commit that also saves the position.
//!   Tested by `a_lie_about_a_rejection_cannot_make_the_outcome_false`.
//! - An attempt expires at the first end of a [window](window) above the saved height, which is
//!   read in the same snapshot as the pending request. Enforced by `step` and `Window`.
//!
//! Two attempts therefore either have the same expiry, so that the ledger executes only one, or the
//! later was signed after the earlier had expired without an event. That holds for any processes
//! and any copies of the database. If events have been pruned, pending requests become `unknown`.
//!
//! The ledger does not recognise a duplicate that another key has signed. After a change of keys,
//! all requests therefore wait behind a *fence*, which is the last expiry of the old key. That
//! includes later requests, because they may repeat one that a failover has lost. A restored
//! database may not know of a change, so nothing is signed until it has caught up with the ledger.
//! The [announcement] of each later key then makes it a former one, and raises the fence.

mod announcement;
mod erasures;
mod holds;
mod request;
mod sender;
mod terms;
mod window;

use std::collections::BTreeMap;
use std::mem;

use consortium_api::{Encoding, Event, Wait};
use consortium_application::{Application, kv};
use consortium_client::blocks::Genesis;
use consortium_client::confidential::Keyring;
use consortium_client::entries::Entries;
use consortium_client::unstable::has_lost_race;
use consortium_client::{Keystore, Page};
use consortium_records::{Operation, Records, Update};
use tokio_postgres::Client;

use self::announcement::Identity;
pub(super) use self::erasures::check_erasures;
use self::request::{created_key, empty_operation, erased_record};
pub(super) use self::sender::send;
use self::window::Window;
use super::state::Saved;
use crate::Halt;
use crate::apply::history::Restore;
use crate::apply::state::has_table;
use crate::apply::{Plan, migrate};
use crate::halt::plain;
use crate::statements::{Statements, Values};

/// The lowest bits of a sequence number, which count how often the request was prepared again.
const ATTEMPT_MASK: u64 = 3;
/// The number of outcomes at which they are committed without waiting for more.
const OUTCOMES_MAX: usize = 8192;

const SETTLE: &str = "
    INSERT INTO consortium.requests AS r (sequence, number, state, attempt, code, message, height,
        expiry, executed, settled_at)
    SELECT sequence, 0, state, attempt, code, message, height, expiry, executed,
        CASE WHEN state <> 'pending' THEN now() END
    FROM unnest($1, $2, $3, $4, $5, $6, $7, $8)
        u(sequence, state, attempt, code, message, height, expiry, executed)
    ON CONFLICT (sequence) DO UPDATE SET state = excluded.state, attempt = excluded.attempt,
        code = CASE WHEN excluded.code = 'refused'
                THEN coalesce(nullif(r.code, 'waiting'), excluded.code)
            WHEN excluded.code = 'unmet' AND r.operation = 'cas' THEN 'mismatch'
            ELSE excluded.code END,
        message = CASE WHEN excluded.code = 'refused' AND r.code <> 'waiting' THEN r.message
            ELSE excluded.message END,
        height = excluded.height, expiry = excluded.expiry, executed = excluded.executed,
        settled_at = excluded.settled_at,
        key = CASE WHEN excluded.settled_at IS NULL THEN r.key ELSE consortium.kept_key(r.key) END,
        value = CASE WHEN excluded.settled_at IS NULL THEN r.value END,
        arguments = CASE WHEN excluded.settled_at IS NULL THEN r.arguments END,
        seed = CASE WHEN excluded.settled_at IS NULL THEN r.seed END";
const DOUBT: &str = "UPDATE consortium.requests SET state = 'unknown', code = NULL, message = $1,
        expiry = $2
    WHERE state = 'pending' AND settled_at IS NULL AND id IS NOT NULL AND executed IS NULL
        AND ($3 IS NULL OR sequence = ANY ($3))";
/// Marks the requests that executed above the height `$2`, from which the ledger `$1` was restored.
/// Those of still earlier ledgers have no expiry. The rows keep `settled_at` until the application
/// repeats the request, because they have lost their content and cannot be sent.
const LOSE: &str = "UPDATE consortium.requests SET state = 'unknown', code = 'lost', height = NULL,
        message = 'the ledger was restored from a state before this request'
    WHERE (SELECT chain FROM consortium.outbox) <> $1 AND state = 'executed' AND height > $2
        AND expiry > 0";
const PRUNED: &str = "the blocks that would show the outcome are no longer available";
const OTHER_KEY: &str = "a key that this database does not know has used the request's number";

/// What an event says about a request.
struct Outcome {
    state: &'static str,
    attempt: u64,
    code: Option<String>,
    message: Option<String>,
    height: u64,
    /// The operation, if it is an erasure that must still be checked.
    executed: Option<Vec<u8>>,
    /// The key of the new record.
    created_key: Option<String>,
}

/// The position of the outbox, with the outcomes that have not been written yet.
pub(super) struct Outbox {
    next: u64,
    /// All events of the blocks up to this height have been processed.
    height: u64,
    saved_height: u64,
    /// The number of events that the ledger had when the outbox was opened.
    opened_at: u64,
    /// The height of the ledger then.
    opened_height: u64,
    window: Window,
    identity: Identity,
    key: Vec<u8>,
    former_keys: Vec<Vec<u8>>,
    former_until: u64,
    /// Whether an announcement has changed these two since they were written.
    has_new_fence: bool,
    /// The member to which our key belongs.
    member: Option<String>,
    outcomes: BTreeMap<i64, Outcome>,
    /// The requests that another key of our member has signed.
    doubtful: Vec<i64>,
    has_gap: bool,
    has_erasures: bool,
}

impl Outbox {
    /// Creates or loads the outbox. Returns `None` if it does not exist and is not wanted.
    pub(super) async fn open(
        plan: &Plan<'_>,
        client: &Client,
        now: &Page,
        member: Option<String>,
        saved: &Saved,
    ) -> Result<Option<Self>, Halt> {
        let keyring = match &plan.ledger.keyring {
            Some(keyring) if plan.sql.has_outbox => Some(keyring),
            _ => None,
        };
        let exists = has_table(client, "outbox").await?;
        let genesis = genesis(plan)?;
        let window = Window::of(genesis.parameters.expiry_blocks_max);
        let chain = plan.chain();

        if !exists {
            let Some(keyring) = keyring else {
                return Ok(None);
            };
            create(client, keyring, &chain, now, window).await?;
        }
        migrate::outbox(client).await?;
        if plan.sql.has_outbox && !set_prefixes(plan, client, saved, !exists).await? {
            plan.report.warning(
                "this outbox accepts requests for any key, even with a mistyped prefix. To refuse \
                 them, name the prefixes that it may write with --writes-under",
            );
        }
        let mut outbox = Self::load(client, now, member).await?;

        if let Some(restore) = Restore::of(plan) {
            client.run(LOSE, &[&chain, &restore.height]).await?;
        }

        // A request that was signed for another ledger cannot execute here, but may have executed
        // there.
        let adopt = "WITH changed AS (
                UPDATE consortium.outbox SET chain = $1, window_blocks = $2, fence = 0,
                    former_until = 0 WHERE chain <> $1 RETURNING 1),
            freed AS (UPDATE consortium.requests SET expiry = 0,
                height = CASE WHEN executed IS NULL THEN height ELSE 0 END
                WHERE EXISTS (TABLE changed))
            TABLE changed";
        if client.run(adopt, &[&chain, &window.0]).await? > 0 {
            outbox.window = window;
            outbox.former_until = 0;
            outbox.skip_to(now);
            outbox.write(client).await?;
        }

        if let Some(keyring) = keyring
            && keyring.client().public().as_bytes()[..] != outbox.key
        {
            outbox.change_key(client, keyring).await?;
        }

        Ok(Some(outbox))
    }

    async fn load(client: &Client, now: &Page, member: Option<String>) -> Result<Self, Halt> {
        let open = "UPDATE consortium.outbox SET opened_at = $1
            RETURNING next, height, window_blocks, uuid_send(identity), former_until, key,
                former_keys";
        let row = client.row(open, &[&now.sequence]).await?;

        let number = |index: usize| row.get::<_, i64>(index).cast_unsigned();
        Ok(Self {
            next: number(0),
            height: number(1),
            saved_height: number(1),
            opened_at: now.sequence,
            opened_height: now.height.0,
            window: Window(number(2)),
            identity: Identity(row.get(3)),
            former_until: number(4),
            key: row.get(5),
            former_keys: row.get(6),
            has_new_fence: false,
            member,
            outcomes: BTreeMap::new(),
            doubtful: Vec::new(),
            has_gap: false,
            has_erasures: false,
        })
    }

    async fn change_key(&mut self, client: &Client, keyring: &Keyring) -> Result<(), Halt> {
        // The old key has signed nothing since we took the lock, so it saw no later height.
        let end = self.window.end_after(make_block(keyring).await?);
        let key = keyring.client().public().as_bytes().to_vec();
        let former = mem::replace(&mut self.key, key);
        self.add_former_key(former, end);
        self.write_keys(client).await
    }

    /// Lets the events of `key` settle requests up to the height `end`, and waits for that.
    fn add_former_key(&mut self, key: Vec<u8>, end: u64) {
        if self.height >= self.former_until {
            self.former_keys.clear();
        }
        if !self.former_keys.contains(&key) {
            self.former_keys.push(key);
        }
        self.former_until = self.former_until.max(end);
    }

    async fn write_keys(&self, client: &Client) -> Result<(), Halt> {
        let update = "UPDATE consortium.outbox SET key = $1, former_keys = $2, former_until = $3,
            fence = $3";
        client
            .run(update, &[&self.key, &self.former_keys, &self.former_until])
            .await?;
        Ok(())
    }

    pub(super) fn next(&self) -> u64 {
        self.next
    }

    pub(super) fn is_full(&self) -> bool {
        self.outcomes.len() + self.doubtful.len() >= OUTCOMES_MAX
    }

    /// Returns whether an erasure has begun to wait for its check since the last call.
    pub(super) fn take_erasures(&mut self) -> bool {
        mem::take(&mut self.has_erasures)
    }

    /// Continues with the first event after the state of `now`.
    pub(super) fn skip_to(&mut self, now: &Page) {
        self.next = now.sequence;
        self.height = now.height.0;
        self.has_gap = true;
    }

    /// Takes an event, and returns whether the sender or an application waits for its commit.
    pub(super) fn take(&mut self, event: &Event) -> bool {
        if event.sequence < self.next {
            return false;
        }

        let height = event.height.0;
        self.next = event.sequence + 1;
        self.height = self.height.max(height.saturating_sub(1));

        let is_awaited =
            height >= self.window.end_after(self.saved_height) || self.next == self.opened_at;
        if !self.identity.has_tagged(event.client_sequence) {
            return is_awaited;
        }

        let signer = &event.client.as_bytes()[..];
        if event.client_sequence == self.identity.announcement_of(&event.client) {
            if signer == self.key {
                return is_awaited;
            }

            // That key may have signed requests until this process took over.
            let end = self.window.end_after(height.max(self.opened_height));
            self.add_former_key(signer.to_vec(), end);
            self.has_new_fence = true;
            return true;
        }

        let sequence = (event.client_sequence & !ATTEMPT_MASK).cast_signed();
        let is_former =
            height <= self.former_until && self.former_keys.iter().any(|key| key == signer);
        let member = event
            .signer
            .as_deref()
            .and_then(|name| name.split('/').next());

        if signer == self.key || is_former {
            let outcome = Outcome::of(event);
            self.has_erasures |= outcome.executed.is_some();
            self.outcomes.insert(sequence, outcome);
        } else if member.is_some() && member == self.member.as_deref() {
            // An earlier release may have changed to this key without announcing it. A name has no
            // proof, so the event cannot settle the request.
            self.doubtful.push(sequence);
        } else {
            return is_awaited;
        }
        true
    }

    /// Writes the outcomes and the position, and returns whether a request has changed.
    pub(super) async fn write(&mut self, client: &Client) -> Result<bool, Halt> {
        if mem::take(&mut self.has_new_fence) {
            self.write_keys(client).await?;
        }

        let mut has_changed = !self.outcomes.is_empty();
        if has_changed {
            settle(client, &mem::take(&mut self.outcomes), self.window).await?;
        }

        let doubtful = mem::take(&mut self.doubtful);
        let doubts = [
            (!doubtful.is_empty()).then_some((OTHER_KEY, Some(doubtful))),
            mem::take(&mut self.has_gap).then_some((PRUNED, None)),
        ];
        let expiry = self.window.end_after(self.height).cast_signed();
        for (why, sequences) in doubts.into_iter().flatten() {
            has_changed |= client.run(DOUBT, &[&why, &expiry, &sequences]).await? > 0;
        }

        let save = "UPDATE consortium.outbox SET next = $1, height = $2";
        client.run(save, &[&self.next, &self.height]).await?;

        self.saved_height = self.height;
        Ok(has_changed)
    }
}

impl Outcome {
    fn of(event: &Event) -> Self {
        let json = &event.operation;
        let operation = match json.get("bytes").unwrap_or(json).as_str() {
            Some(digits) => Encoding::Hex.read(digits),
            None => Records::new().operation_from_json(json).ok(),
        };
        let operation = operation.unwrap_or_default();
        let code = event.result.code;
        let is_agreement = Operation::has_agreement_tag(&operation);
        let may_repeat = has_lost_race(&operation, &event.result);
        let result = event.result.encoding.read(&event.result.value);
        let result = result.unwrap_or_default();
        let text = plain(&String::from_utf8_lossy(Update::without_values(&result)));

        let mut outcome = Self {
            state: "rejected",
            attempt: event.client_sequence & ATTEMPT_MASK,
            code: None,
            message: None,
            height: event.height.0,
            executed: None,
            created_key: None,
        };

        if operation == empty_operation() {
            outcome.code = Some("refused".into());
            // The random sequence number of `make_block` can look like that of a request.
            let message = "apply has sent an empty transaction, either in place of a request that \
                           it refused, or only to advance the ledger";
            outcome.message = Some(message.into());
        } else if code == 0 && erased_record(&operation).is_some() {
            outcome.state = "pending";
            outcome.code = Some("erasing".into());
            outcome.executed = Some(operation);
        } else if code == 0 {
            outcome.state = "executed";
            outcome.created_key = created_key(&operation, &result);
            outcome.message = (is_agreement && !text.is_empty()).then_some(text);
        } else if may_repeat && outcome.attempt < ATTEMPT_MASK {
            outcome.state = "pending";
            outcome.attempt += 1;
        } else {
            // Only the JSON of a result names the ledger's own codes as well.
            let named = serde_json::to_value(&event.result).unwrap_or_default();
            let name = named["code_name"].as_str();
            outcome.code = Some(name.map_or_else(|| code.to_string(), str::to_owned));
            outcome.message = Some(match kv::Code::try_from(code) {
                Ok(kv::Code::Absent) => "the key does not exist".into(),
                Ok(kv::Code::Mismatch) => "the key does not have the expected value".into(),
                _ if name == Some("limited") => "the key of apply may not write this".into(),
                Ok(_) | Err(_) => text,
            });
        }

        outcome
    }
}

/// Gives the requests whose key was only a prefix the keys that their records have got.
async fn complete_keys(client: &Client, created: Vec<(i64, String)>) -> Result<(), Halt> {
    if created.is_empty() {
        return Ok(());
    }

    let update = "UPDATE consortium.requests r SET key = c.key FROM unnest($1, $2) c(sequence, key)
        WHERE r.sequence = c.sequence AND r.key <> c.key AND starts_with(c.key, r.key)";
    let (sequences, keys): (Vec<_>, Vec<_>) = created.into_iter().unzip();
    client.run(update, &[&sequences, &keys]).await?;
    Ok(())
}

async fn settle(
    client: &Client,
    outcomes: &BTreeMap<i64, Outcome>,
    window: Window,
) -> Result<(), Halt> {
    let all = || outcomes.values();
    let sequences = Vec::from_iter(outcomes.keys());
    let states = Vec::from_iter(all().map(|outcome| outcome.state));
    let attempts = Vec::from_iter(all().map(|outcome| outcome.attempt.cast_signed()));
    let codes = Vec::from_iter(all().map(|outcome| &outcome.code));
    let messages = Vec::from_iter(all().map(|outcome| &outcome.message));
    let heights = Vec::from_iter(all().map(|outcome| outcome.height.cast_signed()));
    let expiries = all().map(|outcome| window.end_after(outcome.height.saturating_sub(1)));
    let expiries = Vec::from_iter(expiries.map(u64::cast_signed));
    let executed = Vec::from_iter(all().map(|outcome| &outcome.executed));

    let values: Values<'_> = &[
        &sequences, &states, &attempts, &codes, &messages, &heights, &expiries, &executed,
    ];
    client.run(SETTLE, values).await?;

    let mut created = Vec::new();
    for (sequence, outcome) in outcomes {
        created.extend(outcome.created_key.clone().map(|key| (*sequence, key)));
    }
    complete_keys(client, created).await
}

/// Creates the outbox at the state of `now`. Its identity is new, so no earlier event concerns it.
async fn create(
    client: &Client,
    keyring: &Keyring,
    chain: &str,
    now: &Page,
    window: Window,
) -> Result<(), Halt> {
    client.batch_execute(include_str!("setup.sql")).await?;

    let insert = "INSERT INTO consortium.outbox (chain, next, height, window_blocks, key)
        VALUES ($1, $2, $3, $4, $5)";
    let key = keyring.client().public().as_bytes().to_vec();
    let values: Values<'_> = &[&chain, &now.sequence, &now.height.0, &window.0, &key];
    client.run(insert, values).await?;
    Ok(())
}

/// Tells the functions under which prefixes they may write, and returns whether they refuse others.
/// An outbox that has accepted any key only warns of the others, until the operator names prefixes
/// with `--writes-under`. If the options name none at all, the earlier prefixes remain, except
/// those that the rulebook no longer declares, because their records may be confidential now.
pub(super) async fn set_prefixes(
    plan: &Plan<'_>,
    client: &Client,
    saved: &Saved,
    is_new: bool,
) -> Result<bool, Halt> {
    let options = &plan.sql;
    let mut prefixes = saved.writable();
    prefixes.extend_from_slice(&options.writes_under);
    let becomes_strict = is_new && (options.has_rulebook || !prefixes.is_empty())
        || !options.writes_under.is_empty();
    let keeps_earlier = !options.has_rulebook && !options.names_prefixes() || prefixes.is_empty();

    // The last prefixes must stay, because an outbox without any accepts every key.
    let mut dropped = saved.undeclared();
    if prefixes.is_empty() {
        dropped.clear();
    }

    let update = "UPDATE consortium.outbox SET is_strict = is_strict OR $2,
            prefixes = ARRAY(SELECT unnest($1)
                UNION SELECT earlier FROM unnest(prefixes) earlier WHERE $3 AND earlier <> ALL ($4)
                ORDER BY 1)
        RETURNING is_strict";
    let values: Values<'_> = &[&prefixes, &becomes_strict, &keeps_earlier, &dropped];
    Ok(client.value(update, values).await?)
}

/// Returns entries that sign with the key of the outbox, and that have forgettable values.
fn entries(plan: &Plan<'_>, keyring: &Keyring) -> Entries {
    let keystore = Keystore::at(&plan.sql.keystore);
    keyring.client().entries().with_keystore(keystore)
}

fn genesis<'a>(plan: &'a Plan<'_>) -> Result<&'a Genesis, Halt> {
    let none = || {
        Halt::stop(
            "the outbox needs the genesis file",
            "name it with --genesis",
        )
    };
    plan.ledger.rules.genesis().ok_or_else(none)
}

/// Executes an empty transaction, and returns its height. No member can have lowered that, and the
/// keyring's later reads include it.
async fn make_block(keyring: &Keyring) -> Result<u64, Halt> {
    let submitted = keyring.client().submit(empty_operation(), Wait::Durable);
    let height = submitted.await?.height;
    keyring.include(height);
    Ok(height.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A function's body is parsed in the session that calls it, with that session's settings.
    #[test]
    fn no_function_depends_on_standard_conforming_strings() {
        let others = [include_str!("setup.sql"), include_str!("../columns.sql")];
        for line in migrate::OUTBOX_FUNCTIONS
            .into_iter()
            .chain(others)
            .flat_map(str::lines)
        {
            let has_escape_string = line.contains("E'");
            assert!(has_escape_string || !line.contains('\\'), "{line}");
        }
    }
}
