//! Holds back the replica's outputs until all earlier log records are durable.
//!
//! This implements the rule in `machine` that puts every vote on disk before it reaches the
//! network. Records are written to the log in numbered groups. When the log reports that a group of
//! records is durable, the outputs that were waiting for it are released.
//!
//! Invariants:
//! - Messages and events are released in their original order, after all earlier records are
//!   durable. Tested by `nothing_after_a_save_leaves_before_it_is_durable`.
//! - Messages with bulk data may be sent ahead of waiting outputs. Tested by
//!   `bulk_overtakes_and_votes_do_not`.
//! - A PROPOSE waits only for the earlier records of votes and the earlier messages of the ordering
//!   protocol. Tested by `a_proposal_waits_for_votes_but_not_for_data`.
//! - Groups of records become durable in the order in which they were passed to the log. Asserted
//!   in `durable`.

use std::collections::VecDeque;

use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_machine::mutants::{self, Mutant};
use consortium_machine::{Span, Time, To};
use consortium_replica::log_records::{self, Name};
use consortium_replica::{Answer, Event, Lane, Message, Record};

/// The maximum number of groups of records that the log is writing at once. Further records are
/// buffered.
pub const GROUPS_MAX: usize = 8;

/// How long log records may stay buffered if no output is waiting for them. The delay lets one disk
/// sync cover these records and later ones.
pub const LINGER: Span = Span::from_ms(10);

/// Once this many records are buffered, they are passed to the log even if no output is waiting for
/// them.
const BUFFERED_MAX: usize = 256;

/// The number of held outputs at which the driver stops accepting external inputs. Peers and
/// clients then wait in their own bounded queues until the log catches up.
pub const HELD_MAX: usize = 65_536;

/// An output that no longer has to wait for a log write. `P` is a record's position in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Released<P> {
    /// A message to send.
    Send(To<MemberId>, Message),
    /// An event for the other threads.
    Emit(Event),
    /// The cached results for a client's resubmitted transactions. The digest identifies the
    /// submitted group of transactions.
    Recalled(Digest, Vec<Answer>),
    /// The log record with this identifier is durable at this position.
    Saved(Name, P),
}

/// A group of records for the log. Its number must later be passed to [`SaveBarrier::durable`].
#[derive(Debug, PartialEq, Eq)]
pub struct Group {
    /// The number of this group of log records. The first group has number 1.
    pub number: u64,
    /// The records, in the order in which they must be appended.
    pub records: Vec<Record>,
}

/// The queue of outputs that wait for saves.
#[derive(Debug)]
pub struct SaveBarrier<P> {
    held: VecDeque<Waiting<P>>,
    buffered: Vec<Record>,
    /// The deadline for writing the buffered records, even if no output is waiting for them.
    lingers_until: Option<Time>,
    /// Whether an output is waiting for the buffered log records to become durable.
    is_awaited: bool,
    /// The number that the next group of log records will have.
    group: u64,
    /// The number of the newest group of log records that is durable.
    durable: u64,
    positions: VecDeque<P>,
}

#[derive(Debug)]
enum Waiting<P> {
    Save {
        group: u64,
        name: Name,
        is_vote: bool,
    },
    Output(Released<P>),
}

impl<P> Waiting<P> {
    /// Returns whether a later PROPOSE must wait for this entry. It can carry one of our votes in a
    /// certificate, and a follower drops it if it arrives before the start of its leader's term.
    fn holds_proposal(&self) -> bool {
        match self {
            Waiting::Save { is_vote, .. } => *is_vote,
            Waiting::Output(output) => matches!(output, Released::Send(_, Message::Order(_))),
        }
    }
}

impl<P> Default for SaveBarrier<P> {
    fn default() -> Self {
        Self {
            held: VecDeque::new(),
            buffered: Vec::new(),
            lingers_until: None,
            is_awaited: false,
            group: 1,
            durable: 0,
            positions: VecDeque::new(),
        }
    }
}

impl<P> SaveBarrier<P> {
    /// Buffers a log record. Later outputs wait until it is durable.
    pub fn save(&mut self, record: Record) {
        self.save_named(log_records::name(&record), record);
    }

    /// Like [`Self::save`], for a record whose index key is already known.
    pub fn save_named(&mut self, name: Name, record: Record) {
        self.held.push_back(Waiting::Save {
            group: self.group,
            name,
            is_vote: matches!(record, Record::Voter(..)),
        });
        self.buffered.push(record);
    }

    /// Adds an outgoing message. It is released immediately if it is bulk data, or if nothing is
    /// waiting for a log sync.
    pub fn send(&mut self, to: To<MemberId>, message: Message, out: &mut Vec<Released<P>>) {
        let overtakes = message.lane() == Lane::Bulk || mutants::is(Mutant::SendOvertakesSave);
        if message.is_proposal() && !overtakes {
            return self.propose(Released::Send(to, message), out);
        }

        // Gossip is not worth a sync of its own, so it waits for the next one.
        if matches!(message, Message::Overlay(_)) && !overtakes && !self.held.is_empty() {
            let waiting = Waiting::Output(Released::Send(to, message));
            return self.held.push_back(waiting);
        }
        self.pass(Released::Send(to, message), overtakes, out);
    }

    /// Adds a PROPOSE, which need not wait for data such as the previous block's certificate.
    fn propose(&mut self, proposal: Released<P>, out: &mut Vec<Released<P>>) {
        let Some(last) = self.held.iter().rposition(Waiting::holds_proposal) else {
            return out.push(proposal);
        };

        self.is_awaited |= !self.buffered.is_empty();
        self.held.insert(last + 1, Waiting::Output(proposal));
    }

    /// Adds an event. It is released immediately if nothing is waiting for a log sync.
    pub fn emit(&mut self, event: Event, out: &mut Vec<Released<P>>) {
        self.pass(Released::Emit(event), false, out);
    }

    /// Adds the cached results for a client's resubmitted transactions. Like events, the results
    /// are held until earlier log records are durable, so that the client does not receive a result
    /// before its block is on disk.
    pub fn recall(&mut self, group: Digest, answers: Vec<Answer>, out: &mut Vec<Released<P>>) {
        self.pass(Released::Recalled(group, answers), false, out);
    }

    fn pass(&mut self, output: Released<P>, overtakes: bool, out: &mut Vec<Released<P>>) {
        if overtakes || self.held.is_empty() {
            out.push(output);
        } else {
            self.is_awaited |= !self.buffered.is_empty();
            self.held.push_back(Waiting::Output(output));
        }
    }

    /// Returns the buffered records as one group to write to the log. Returns `None` if there are
    /// none, or if the log is already writing [`GROUPS_MAX`] groups.
    ///
    /// If no output is waiting for the records, they stay buffered until [`Self::deadline`] or
    /// until many have accumulated. This lets them share a sync with later records.
    pub fn take_group(&mut self, now: Time) -> Option<Group> {
        if self.buffered.is_empty() {
            return None;
        }

        let is_late = now >= *self.lingers_until.get_or_insert(now + LINGER);
        let is_due = self.is_awaited || is_late || self.buffered.len() >= BUFFERED_MAX;
        if is_due && self.has_room() {
            self.take_last()
        } else {
            None
        }
    }

    /// Returns when [`Self::take_group`] must be called again for records that it left buffered.
    /// There is no deadline while the log is busy with [`GROUPS_MAX`] groups, because the next
    /// completed write wakes the caller anyway.
    pub fn deadline(&self) -> Option<Time> {
        if self.has_room() {
            self.lingers_until
        } else {
            None
        }
    }

    /// Returns how many groups of records the log is writing.
    pub fn writing(&self) -> u64 {
        self.group - 1 - self.durable
    }

    fn has_room(&self) -> bool {
        self.writing() < GROUPS_MAX as u64
    }

    /// Returns the buffered records even if the log is already writing the maximum number of
    /// groups. This is needed at shutdown.
    pub fn take_last(&mut self) -> Option<Group> {
        if self.buffered.is_empty() {
            return None;
        }

        self.is_awaited = false;
        self.lingers_until = None;

        let number = self.group;
        self.group += 1;
        let records = std::mem::take(&mut self.buffered);
        Some(Group { number, records })
    }

    /// Records that the log has durably written the group of records with this `number`, at
    /// `positions`. Releases the outputs that were waiting for these records.
    pub fn durable(&mut self, number: u64, positions: Vec<P>, out: &mut Vec<Released<P>>) {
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
                Waiting::Save { group, .. } if group > self.durable => {
                    self.held.push_front(first);
                    return;
                }
                Waiting::Save { name, .. } => {
                    let position = self.positions.pop_front();
                    let position = position.expect("the log must return one position per record");
                    out.push(Released::Saved(name, position));
                }
                Waiting::Output(output) => out.push(output),
            }
        }

        assert!(
            self.positions.is_empty(),
            "the log must not return more positions than records"
        );
    }

    /// Returns the number of log records and outputs that are waiting for a sync.
    pub fn held(&self) -> usize {
        self.held.len()
    }

    /// Returns whether the driver should stop accepting external inputs.
    pub fn is_full(&self) -> bool {
        self.held.len() >= HELD_MAX
    }
}
