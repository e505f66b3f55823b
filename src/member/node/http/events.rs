//! Turns stored blocks into a stream of events, in ledger order and without gaps.
//!
//! An event can be thousands of times larger than its transaction, because it contains the whole
//! result. A stream therefore keeps the transactions of a block in their compact stored form, and
//! turns only a few at a time into events.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use consortium_api::{Chosen, Event, EventFilter, Events, Refusal};
use consortium_application::{ordered_json, ordered_keys};
use consortium_datadir::store::index::{StoredResult, client_and_sequence};
use consortium_datadir::store::proofs::{self, LookupError};
use consortium_membership::register::describe::{operation_json, operation_keys};
use consortium_membership::register::is_own;
use futures_util::stream;
use tokio::sync::watch;

use super::block_readers::EVENTS;
use super::responses::outcome;
use super::retention;
use crate::handle::{Handle, Parts};

/// The most transactions of one block that an event stream keeps in memory. If a block has more,
/// the stream reads the block again for the rest.
const TRANSACTIONS_MAX: usize = 8192;
/// A stream prepares events until their operations and results add up to this many bytes.
const READY_BYTES: usize = 256 << 10;
/// The estimated size of an event besides its operation and result, mostly the operation's JSON.
const EVENT_BYTES: usize = 1 << 10;

/// An executed transaction that has not been turned into an event yet.
struct Pending {
    kept: StoredResult,
    operation: Bytes,
    timestamp_us: u64,
}

/// The position of one stream.
struct Cursor {
    /// The sequence number of the first transaction that this stream has not read yet.
    unread: u64,
    filter: EventFilter,
    pending: VecDeque<Pending>,
    ready: VecDeque<Chosen>,
}

/// The state of one event stream.
struct Tail {
    handle: Handle,
    cursor: Cursor,
    executed: watch::Receiver<u64>,
    ending: watch::Receiver<bool>,
}

/// Returns the past and future events that match `filter`, starting at sequence number `from`.
pub(crate) fn events(parts: Arc<Parts>, from: u64, filter: EventFilter) -> Events {
    let tail = Tail {
        cursor: Cursor {
            unread: from,
            filter,
            pending: VecDeque::new(),
            ready: VecDeque::new(),
        },
        executed: parts.shared_status.executed(),
        ending: parts.shared_status.ending(),
        handle: Handle { parts },
    };

    Box::pin(stream::unfold(Some(tail), |tail| async {
        match tail?.next().await? {
            Ok((step, tail)) => Some((Ok(step), Some(tail))),
            // An error is the last item.
            Err(refusal) => Some((Err(refusal), None)),
        }
    }))
}

impl Tail {
    /// Returns the next event or the next report of skipped events, or `None` when the member shuts
    /// down.
    async fn next(mut self) -> Option<Result<(Chosen, Self), Refusal>> {
        loop {
            if let Some(step) = self.cursor.ready.pop_front() {
                return Some(Ok((step, self)));
            }

            let mut cursor = self.cursor;
            let next = cursor.unread - cursor.pending.len() as u64;
            tokio::select! {
                grown = self.executed.wait_for(|count| *count > next) => drop(grown.ok()?),
                _ = self.ending.wait_for(|ends| *ends) => return None,
            }

            let needs_block = cursor.pending.is_empty();
            let advance = move |parts: &Parts| match cursor.advance(parts) {
                Ok(()) => Ok(cursor),
                Err(error) => Err(retention::missing_event(parts, next, error)),
            };
            let advanced = if needs_block {
                self.handle.read_in_turn(&EVENTS, advance)
            } else {
                self.handle.read(advance)
            };
            match advanced.await {
                Ok(cursor) => self.cursor = cursor,
                Err(refusal) => return Some(Err(refusal)),
            }
        }
    }
}

impl Cursor {
    /// Processes one or more transactions from a single block. Each becomes an event, or is
    /// reported as skipped if it does not match the filter.
    fn advance(&mut self, parts: &Parts) -> Result<(), LookupError> {
        if self.pending.is_empty() {
            self.read_block(parts)?;
        }

        let (_, register) = parts.shared_status.register();
        let mut ready_bytes = 0;
        while ready_bytes < READY_BYTES
            && let Some(pending) = self.pending.pop_front()
        {
            let kept = &pending.kept;
            let operation = &pending.operation;
            let executed = &kept.executed;
            let (client, client_sequence) = client_and_sequence(kept);
            let keys = operation_keys(operation, |bytes| ordered_keys(&*parts.application, bytes));
            let signer = register.signer_at(&client, executed.height, executed.index);
            let signer = signer.name();

            let scopes = self.filter.scopes.as_ref();
            let is_hidden = scopes.is_some_and(|scopes| {
                let application = &*parts.application;
                !scopes.sees(application, operation)
                    || executed.outcome.code != 0
                        && !scopes.sees_rejection(application, &*parts.latest.get(), operation)
            });
            if is_hidden
                || !self.filter.takes(&keys, &client, signer.as_deref())
                || !self.filter.takes_agreement(operation, signer.as_deref())
            {
                let last = executed.sequence;
                self.ready
                    .pop_back_if(|step| matches!(step, Chosen::Passed { .. }));
                self.ready.push_back(Chosen::Passed { last });
                continue;
            }

            let result = proofs::whole_result(&parts.index, executed)?;
            ready_bytes += EVENT_BYTES + operation.len() + result.bytes.len();
            let event = Event {
                sequence: executed.sequence,
                height: executed.height,
                index: executed.index,
                client,
                client_sequence,
                operation: if self.filter.has_hex_operations && !is_own(operation) {
                    const_hex::encode(operation).into()
                } else {
                    operation_json(operation, |bytes| ordered_json(&*parts.application, bytes))
                },
                result: outcome(&result),
                time: None,
                signer,
                subject: None,
            };
            let event = event.described(pending.timestamp_us, &keys);
            self.ready.push_back(Chosen::Event(Box::new(event)));
        }

        Ok(())
    }

    /// Reads at least one transaction from the block that contains the first unread one.
    fn read_block(&mut self, parts: &Parts) -> Result<(), LookupError> {
        let from = self.unread;
        let missing = || proofs::absent(format!("event {from}"));
        let height = parts.index.height_of(from)?.ok_or_else(missing)?;
        let block = parts.index.block_at(height)?.ok_or_else(missing)?;

        let bounds = parts.who.genesis.parameters.bounds();
        let mut operations = HashMap::new();
        for group in proofs::groups(&parts.index, &block)? {
            let digest = group.digest();
            let transactions = proofs::transactions(&group, &bounds)?;
            for (index, transaction) in (0u32..).zip(transactions) {
                operations.insert((digest, index), transaction.operation);
            }
        }

        let results = parts.index.results(height)?;
        let unread = results.iter().filter(|kept| kept.executed.sequence >= from);
        let unread = unread.filter_map(|kept| Some((kept, kept.place?)));
        for (kept, place) in unread.take(TRANSACTIONS_MAX) {
            // Fail if a sequence number is missing, because the client would otherwise assume that
            // the filter skipped that event.
            let is_next = kept.executed.sequence == self.unread;
            if !is_next {
                return Err(missing());
            }

            // Several clients may have signed identical transactions, which share one entry.
            let operation = operations.get(&place).cloned();
            self.pending.push_back(Pending {
                kept: kept.clone(),
                operation: operation.ok_or_else(missing)?,
                timestamp_us: block.header.timestamp_us,
            });
            self.unread += 1;
        }

        if self.pending.is_empty() {
            return Err(missing());
        }
        Ok(())
    }
}
