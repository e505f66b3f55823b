//! Holds back the replica's outputs until all earlier log records are durable.
//!
//! This implements the rule in `machine` that puts every vote on disk before it reaches the
//! network. Records are written to the log in numbered groups. When the log reports that a group of
//! records is durable, the outputs that were waiting for it are released.
//!
//! Invariants:
//! - Messages and events are released in their original order, after all earlier records are
//!   durable.
//! - Only messages with bulk data may be sent ahead of waiting outputs.
//! - Groups of records become durable in the order in which they were passed to the log.

use std::collections::VecDeque;

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_machine::To;
use consortium_replica::log_records::{self, Name};
use consortium_replica::{Answer, Event, Lane, Message, Record};
use consortium_storage::Position;

use crate::messages::GROUPS_MAX;

/// Once this many records are buffered, they are passed to the log even if no output is waiting for
/// them.
const GATHERED_MAX: usize = 256;

/// The number of held outputs at which the driver stops accepting external inputs. Peers and
/// clients then wait in their own bounded queues until the log catches up.
pub(crate) const HELD_MAX: usize = 65_536;

/// An output that the barrier has released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Leaving {
    /// A message to send.
    Send(To<MemberId>, Message),
    /// An event for the other threads.
    Emit(Event),
    /// The cached results for a client's resubmitted transactions. The digest identifies the
    /// submitted group of transactions.
    Recalled(Digest, Vec<Answer>),
    /// The log record with this identifier is durable at this position.
    Saved(Name, Position),
}

/// A group of records for the log. Its number must later be passed to [`SaveBarrier::durable`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Group {
    /// The number of this group of log records. The first group has number 1.
    pub(crate) number: u64,
    /// The kind and payload of each record.
    pub(crate) records: Vec<(u8, Bytes)>,
}

/// The queue of outputs that wait for saves.
#[derive(Debug, Default)]
pub(crate) struct SaveBarrier {
    held: VecDeque<Held>,
    gathered: Vec<(u8, Bytes)>,
    /// Whether an output is waiting for the buffered log records to become durable.
    is_awaited: bool,
    /// The number that the next group of log records will have.
    group: u64,
    /// The number of the newest group of log records that is durable.
    durable: u64,
    positions: VecDeque<Position>,
}

#[derive(Debug)]
enum Held {
    Save(u64, Name),
    Other(Leaving),
}

impl SaveBarrier {
    /// Creates an empty barrier.
    pub(crate) fn new() -> Self {
        Self {
            group: 1,
            ..Self::default()
        }
    }

    /// Buffers a log record. Later outputs wait until it is durable.
    pub(crate) fn save(&mut self, record: Record) {
        let name = log_records::name(&record);
        self.gathered.push(log_records::encode(record));
        self.held.push_back(Held::Save(self.group, name));
    }

    /// Adds an outgoing message. It is released immediately if it is bulk data, or if nothing is
    /// waiting for a log sync.
    pub(crate) fn send(&mut self, to: To<MemberId>, message: Message, out: &mut Vec<Leaving>) {
        let overtakes = message.lane() == Lane::Bulk;
        self.pass(Leaving::Send(to, message), overtakes, out);
    }

    /// Adds an event. It is released immediately if nothing is waiting for a log sync.
    pub(crate) fn emit(&mut self, event: Event, out: &mut Vec<Leaving>) {
        self.pass(Leaving::Emit(event), false, out);
    }

    /// Adds the cached results for a client's resubmitted transactions. Like events, the results
    /// are held until earlier log records are durable, so that the client does not receive a result
    /// before its block is on disk.
    pub(crate) fn recall(&mut self, group: Digest, answers: Vec<Answer>, out: &mut Vec<Leaving>) {
        self.pass(Leaving::Recalled(group, answers), false, out);
    }

    fn pass(&mut self, leaving: Leaving, overtakes: bool, out: &mut Vec<Leaving>) {
        if overtakes || self.held.is_empty() {
            out.push(leaving);
        } else {
            self.is_awaited |= !self.gathered.is_empty();
            self.held.push_back(Held::Other(leaving));
        }
    }

    /// Returns the buffered records as one group to write to the log. Returns `None` if there are
    /// none, or if the log is already writing [`GROUPS_MAX`] groups.
    ///
    /// If no output is waiting for the records, they stay buffered until `is_late` is set or many
    /// have accumulated. This lets them share a sync with later records.
    pub(crate) fn take_group(&mut self, is_late: bool) -> Option<Group> {
        let is_due = self.is_awaited || is_late || self.gathered.len() >= GATHERED_MAX;
        if is_due && self.has_room() {
            self.take_last()
        } else {
            None
        }
    }

    /// Returns whether the log can accept another group of records.
    pub(crate) fn has_room(&self) -> bool {
        self.group - 1 - self.durable < GROUPS_MAX as u64
    }

    /// Returns the buffered records even if the log is already writing the maximum number of
    /// groups. This is needed at shutdown.
    pub(crate) fn take_last(&mut self) -> Option<Group> {
        if self.gathered.is_empty() {
            return None;
        }
        self.is_awaited = false;
        let number = self.group;
        self.group += 1;
        let records = std::mem::take(&mut self.gathered);
        Some(Group { number, records })
    }

    /// Records that the log has durably written the group of records with this `number`, at
    /// `positions`. Releases the outputs that were waiting for these records.
    pub(crate) fn durable(
        &mut self,
        number: u64,
        positions: Vec<Position>,
        out: &mut Vec<Leaving>,
    ) {
        assert_eq!(
            number,
            self.durable + 1,
            "log writes must complete in order"
        );
        assert!(
            number < self.group,
            "only records that were passed to the log can become durable"
        );
        self.durable = number;
        self.positions.extend(positions);
        while let Some(first) = self.held.pop_front() {
            match first {
                Held::Save(group, _) if group > self.durable => {
                    self.held.push_front(first);
                    return;
                }
                Held::Save(_, name) => {
                    let position = self.positions.pop_front();
                    let position = position.expect("the log must return one position per record");
                    out.push(Leaving::Saved(name, position));
                }
                Held::Other(leaving) => out.push(leaving),
            }
        }
        assert!(
            self.positions.is_empty(),
            "the log must not return more positions than records"
        );
    }

    /// Returns whether there are buffered records that have not been passed to the log.
    pub(crate) fn gathers(&self) -> bool {
        !self.gathered.is_empty()
    }

    /// Returns the number of log records and outputs that are waiting for a sync.
    pub(crate) fn held(&self) -> usize {
        self.held.len()
    }

    /// Returns whether the driver should stop accepting external inputs.
    pub(crate) fn is_full(&self) -> bool {
        self.held.len() >= HELD_MAX
    }
}
