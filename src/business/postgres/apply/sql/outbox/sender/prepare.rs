//! Decides whether a request is signed, held back or refused, and which bytes are signed for it.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_client::committee::Height;
use consortium_client::confidential::{ConfidentialError, PreparedWrite};
use consortium_client::entries::{Content, Entry, Unreadable};
use consortium_client::unstable::{InFlight, WriteKind};
use consortium_records::unstable::is_total_key;
use futures_util::FutureExt;
use futures_util::future::join_all;

use super::Sender;
use crate::Halt;
use crate::apply::sql::json;
use crate::apply::sql::outbox::holds;
use crate::apply::sql::outbox::request::{
    Request, Status, Unsent, UnsentReason, empty_operation, refused, transaction_of,
};
use crate::apply::sql::outbox::terms::read_record;
use crate::statements::Statements;

/// What to do with a request now.
pub(super) enum Prepared {
    Send(PreparedWrite),
    /// The operation depends on earlier requests, which are not settled yet.
    AfterEarlier,
    Held,
}

/// The state of the sender while it prepares one round of requests.
pub(super) struct Round {
    in_flight: InFlight,
    /// The writes that have been planned ahead, by the names of their requests.
    planned: BTreeMap<i64, PreparedWrite>,
}

impl Sender<'_> {
    /// Plans the first of `requests` together, as long as they are puts that need a plan and cannot
    /// affect each other. This only saves round trips. Each still has its turn in `prepare`, which
    /// decides whether its plan is used, and reports any failure.
    pub(super) async fn begin_round(&self, requests: &[Request]) -> Round {
        let mut ahead = InFlight::default();
        let mut writes = Vec::new();
        for request in requests {
            let is_ready = request.status == Status::Ready
                && self.reason_to_hold(request).is_none()
                && !self.suspects.contains_key(&request.name());
            if !is_ready || !request.is_put() {
                break;
            }
            let Ok(plain) = request.operation(self.keyring, self.floor).boxed().await else {
                break;
            };

            let write = request.queued(plain, self.keyring, &self.entries);
            let depends = write.dependencies().boxed().await;
            if !depends.is_ok_and(|depends| depends.is_planned) {
                break;
            }
            let is_held_up = ahead.holds_up(&self.entries, &write.operation, WriteKind::Planned);
            if is_held_up.boxed().await {
                break;
            }
            ahead.add(write.operation.clone(), WriteKind::Planned);
            writes.push((request.name(), write));
        }

        let mut planned = BTreeMap::new();
        if writes.len() > 1 {
            self.entries.include(Height(self.floor));
            let mut plans = Vec::new();
            for (_, write) in &writes {
                plans.push(write.prepare().boxed());
            }
            for ((name, _), plan) in writes.iter().zip(join_all(plans).await) {
                planned.extend(plan.ok().map(|plan| (*name, plan)));
            }
        }
        Round {
            in_flight: InFlight::default(),
            planned,
        }
    }

    /// Decides what to sign for a request, and adds that to the `round`. `is_waiting` says
    /// that earlier requests are not settled.
    pub(super) async fn prepare(
        &mut self,
        request: &Request,
        is_waiting: bool,
        round: &mut Round,
    ) -> Result<Prepared, Halt> {
        match request.status {
            Status::Cancelled => return Ok(send_empty(round)),
            Status::Unknown => return Ok(self.hold(request)),
            Status::Ready | Status::Waiting => {}
        }
        if let Some(reason) = self.reason_to_hold(request) {
            self.note(request, Some(("waiting", &reason))).await?;
            return Ok(self.hold(request));
        }

        let mut refusal = self.suspects.get(&request.name()).cloned().flatten();
        loop {
            if let Some(UnsentReason { code, message }) = &refusal {
                self.note(request, Some((code, message))).await?;
                return Ok(send_empty(round));
            }

            match self.try_to_prepare(request, is_waiting, round).await {
                Ok(Prepared::AfterEarlier) => return Ok(Prepared::AfterEarlier),
                Ok(prepared) => {
                    if request.status == Status::Waiting {
                        self.note(request, None).await?;
                    }
                    return Ok(prepared);
                }
                Err(Unsent::Failed(halt)) => return Err(halt),
                Err(Unsent::Blocked(error)) => return self.on_blocked(request, &error).await,
                Err(Unsent::Refused(why)) if self.is_fresh => refusal = Some(why),
                // The reason may be that a member lags, or shows an old state on purpose.
                Err(Unsent::Refused(_)) => self.refresh().await?,
            }
        }
    }

    fn reason_to_hold(&self, request: &Request) -> Option<String> {
        if self.holds.is_empty() {
            return None;
        }

        // A blocked space still allows erasures.
        let keys = request.keys();
        let of_keys = self.holds.reason_of_keys(&keys);
        if request.is_forget() {
            return of_keys;
        }
        self.holds.reason_of_spaces(&keys).or(of_keys)
    }

    async fn on_blocked(
        &mut self,
        request: &Request,
        error: &ConfidentialError,
    ) -> Result<Prepared, Halt> {
        let reason = holds::explain(error, &self.plan.sql);
        // The proposer has chosen what an acceptance refers to, and must not stop other writes.
        if !request.is_acceptance() {
            self.holds.add_space(error, &reason);
        }

        self.note(request, Some(("waiting", &reason))).await?;
        Ok(self.hold(request))
    }

    fn hold(&mut self, request: &Request) -> Prepared {
        let has_waited = request.status != Status::Ready;
        self.holds
            .add(request.name(), &request.id, request.keys(), has_waited);
        Prepared::Held
    }

    /// Sets or clears the code and the message of a pending request.
    async fn note(&self, request: &Request, note: Option<(&str, &str)>) -> Result<(), Halt> {
        let (code, message) = note.unzip();
        if request.status == Status::Waiting && message == request.message.as_deref() {
            return Ok(());
        }

        let update = "UPDATE consortium.requests SET code = $2, message = $3
            WHERE sequence = $1 AND state || '' = 'pending' AND executed IS NULL
                AND code IS DISTINCT FROM 'cancelled'";
        self.client
            .run(update, &[&request.sequence, &code, &message])
            .await?;
        Ok(())
    }

    /// Returns the bytes to sign, unless they depend on requests that are not settled.
    async fn try_to_prepare(
        &self,
        request: &Request,
        is_waiting: bool,
        round: &mut Round,
    ) -> Result<Prepared, Unsent> {
        let Round { in_flight, planned } = round;

        // These requests read the record, which an earlier one may be about to write.
        let expected = request.expected_json();
        let reads_records = request.sets_confidential_fields();
        if is_waiting
            && (expected.is_some() || reads_records || request.is_forget())
            && self.follows_write(request).await?
        {
            return Ok(Prepared::AfterEarlier);
        }

        if request.is_forget()
            && let Some(erasure) = self.forget_parts(request).await?
        {
            let prepared = self.keyring.prepare(erasure, &request.seed).await?;
            in_flight.add_unknown();
            return Ok(Prepared::Send(prepared));
        }

        let mut has_guards = false;
        let plain = match expected {
            Some(expected) => {
                let old = self.stored_text_of(request, expected).await?;
                Bytes::from(request.cas(Some(old.as_bytes()))?)
            }
            None if request.is_acceptance() => {
                let ledger = &self.plan.ledger;
                let checked = request.acceptance(ledger, self.keyring, &self.entries, self.floor);
                let (operation, is_guarded) = Box::pin(checked).await?;
                has_guards = is_guarded;
                operation
            }
            None => request.operation(self.keyring, self.floor).await?,
        };

        let write = request.queued(plain, self.keyring, &self.entries);
        let depends = write.dependencies().await?;
        let mut kind = if depends.is_planned {
            WriteKind::Planned
        } else {
            WriteKind::Plain
        };
        let is_held_up = in_flight.holds_up(&self.entries, &write.operation, kind);
        if Box::pin(is_held_up).await
            || is_waiting && has_guards
            || is_waiting && depends.reads_versions && self.follows_write(request).await?
        {
            return Ok(Prepared::AfterEarlier);
        }

        let reads_ledger = depends.is_planned || depends.reads_versions;
        if reads_ledger {
            self.entries.include(Height(self.floor));
        }

        let prepared = match planned.remove(&request.name()) {
            Some(prepared) => Ok(prepared),
            None => write.prepare().await.map_err(Unsent::from),
        };
        let may_change = match &prepared {
            // The client itself compares a value that the members cannot see.
            Ok(prepared) => depends.compares_values && prepared.operation != write.operation,
            // A dry run can fail for want of a record that an earlier request writes.
            Err(Unsent::Refused(_)) => depends.compares_values || reads_ledger,
            Err(Unsent::Blocked(_) | Unsent::Failed(_)) => depends.compares_values,
        };
        if is_waiting && may_change {
            return Ok(Prepared::AfterEarlier);
        }
        let prepared = prepared?;

        let conditions = transaction_of(&prepared.operation).conditions;
        let may_lose_race = has_guards || conditions.iter().any(|(key, _)| is_total_key(key));
        if may_lose_race {
            kind = WriteKind::Unordered;
        }
        in_flight.add(write.operation, kind);
        Ok(Prepared::Send(prepared))
    }

    /// Returns whether an earlier request that may write a key of `request` is on its way.
    async fn follows_write(&self, request: &Request) -> Result<bool, Halt> {
        let ask = "SELECT FROM consortium.requests WHERE state = 'pending' AND settled_at IS NULL
            AND id IS NOT NULL AND number < $1 AND (key = $2) IS NOT FALSE
            AND code IS DISTINCT FROM 'waiting' LIMIT 1";
        let key = request.key();
        Ok(self.client.finds(ask, &[&request.number, &key]).await?)
    }

    /// Returns the text that the key of `request` has now if that is the same JSON value as
    /// `expected`, and otherwise `expected`. The ledger compares only bytes.
    async fn stored_text_of(&self, request: &Request, expected: String) -> Result<String, Unsent> {
        self.entries.include(Height(self.floor));
        let key = request.key().unwrap_or_default();
        let Some(Entry { content, .. }) = read_record(&self.entries, key.as_bytes()).await? else {
            return Ok(expected);
        };
        if content == Content::Unreadable(Unreadable::Breach) {
            let why = "the record is in breach, so it has no value. Correct it with ledger.put";
            return Err(refused("invalid_record", why));
        }
        let Content::Value(stored) = content else {
            return Ok(expected);
        };
        let Ok(stored) = json::check(&stored) else {
            return Ok(expected);
        };

        let ask = "SELECT WHERE $1::jsonb = $2::jsonb";
        let is_equal = self.client.finds(ask, &[&stored, &expected]).await;
        let is_equal = is_equal.map_err(Halt::from)?;
        Ok(if is_equal { stored.into() } else { expected })
    }
}

/// Sends an empty operation in place of a request, whose earlier attempt may still execute instead.
fn send_empty(round: &mut Round) -> Prepared {
    round.in_flight.add_unknown();
    Prepared::Send(empty_operation().into())
}
