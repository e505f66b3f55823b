//! A fair queue of the transaction groups that wait to be put into a batch.
//!
//! Clients are served by start-time fair queueing (Goyal, Vin and Cheng, 1996), weighted by the
//! estimated work of their transactions. While two clients both have transactions queued, neither
//! gets ahead of the other by more than about one submission. A client that submits little
//! therefore waits little, however much the others have queued.
//!
//! Keys are free to create, so one flooding client could pose as many clients. We therefore put
//! clients without a recently executed transaction in a separate class, and serve the two classes
//! equally. A flood from fresh keys can then take at most half of the throughput. A third
//! class has the groups that were admitted into the members' reserved lanes.

use std::collections::BTreeMap;

use consortium_blocks::{Group, SignedGroup};
use consortium_crypto::PublicKey;

use super::weight::{Weight, cost};

/// The class in which a client is queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// The client had a transaction executed recently.
    Known,
    /// Any other client. Its key may have been created a moment ago.
    New,
    /// The group was admitted into a reserved lane.
    Reserved,
}

impl Class {
    /// All classes, in the order in which they are served if they have had equal turns.
    const ALL: [Self; 3] = [Self::Reserved, Self::Known, Self::New];
}

/// A queued group of transactions, in its signed and its decoded form.
#[derive(Clone, Debug)]
pub(super) struct Queued {
    pub(super) signed: SignedGroup,
    pub(super) group: Group,
}

impl Queued {
    pub(super) fn weight(&self) -> Weight {
        Weight::of_group(&self.signed, &self.group)
    }
}

/// Limits how many idle clients keep their position in the fair queue. The limit is this number
/// plus the number of queued transaction groups. When it is exceeded, the positions of all idle
/// clients are discarded.
const RESTING_MAX: usize = 1_024;

/// The totals for one client's queued transaction groups.
#[derive(Clone, Copy, Debug, Default)]
struct Turn {
    groups: usize,
    cost: u64,
    /// The virtual finish time of the client's last transaction group.
    end: u64,
}

/// The queue for one class of clients.
#[derive(Clone, Debug, Default)]
struct Flow {
    /// The transaction groups, ordered by virtual start time and then by arrival.
    waiting: BTreeMap<(u64, u64), Queued>,
    /// Each client's position in virtual time. A client with nothing queued keeps its position
    /// until the whole queue is empty. Otherwise it could jump the queue by making one submission
    /// at a time.
    clients: BTreeMap<PublicKey, Turn>,
    /// The number of clients that have transactions queued.
    busy: usize,
    /// The current virtual time. It is the virtual start time of the transaction group that was
    /// dequeued last.
    now: u64,
    /// The total work that has been dequeued for this class of clients. The class with the lower
    /// total is served next.
    served: u64,
    cost: u64,
}

impl Flow {
    fn push(&mut self, arrival: u64, queued: Queued) {
        let cost = cost(queued.weight());
        if self.clients.len() - self.busy > self.waiting.len() + RESTING_MAX {
            self.clients.retain(|_, turn| turn.groups > 0);
        }

        let turn = self.clients.entry(queued.group.client).or_default();
        self.busy += usize::from(turn.groups == 0);
        let start = turn.end.max(self.now);
        turn.end = start.saturating_add(cost);
        turn.groups += 1;
        turn.cost += cost;

        self.cost += cost;
        self.waiting.insert((start, arrival), queued);
    }

    fn pop(&mut self) -> Option<Queued> {
        let ((start, _), queued) = self.waiting.pop_first()?;
        let client = queued.group.client;
        let cost = cost(queued.weight());

        self.now = start;
        self.served = self.served.saturating_add(cost);
        self.cost -= cost;

        let turn = self.clients.get_mut(&client);
        let turn = turn.expect("a client with queued transactions must have an entry in the queue");
        turn.groups -= 1;
        turn.cost -= cost;
        self.busy -= usize::from(turn.groups == 0);

        if self.waiting.is_empty() {
            self.clients.clear();
        }
        Some(queued)
    }

    /// Estimates how much work must be dequeued to finish a new submission from `client`. The
    /// result includes `cost`, the work for that submission. Because the queue is fair, each other
    /// active client adds at most as much work as `client` has queued, including this submission.
    fn before(&self, client: &PublicKey, cost: u64) -> u64 {
        let turn = self.clients.get(client).filter(|turn| turn.groups > 0);
        let other_clients = self.busy - usize::from(turn.is_some());

        let own = turn.map_or(0, |turn| turn.cost) + cost;
        let others = own.saturating_mul(other_clients as u64);
        own.saturating_add(others).min(self.cost + cost)
    }
}

/// The queues for all classes of clients.
#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    /// One queue for each [`Class`].
    flows: [Flow; Class::ALL.len()],
    arrivals: u64,
    weight: Weight,
}

impl Queue {
    fn flow(&self, class: Class) -> &Flow {
        &self.flows[class as usize]
    }

    /// Queues a transaction group behind the earlier ones from the same client.
    pub(super) fn push(&mut self, class: Class, queued: Queued) {
        let served = self.flows.iter().map(|flow| flow.served);
        let latest = served.max().unwrap_or_default();
        let current = self.turn().map_or(latest, |turn| self.flow(turn).served);

        let flow = &mut self.flows[class as usize];
        if flow.waiting.is_empty() {
            // A class of clients earns no credit for the time in which its queue was empty.
            flow.served = flow.served.max(current);
        }

        self.weight.add(queued.weight());
        flow.push(self.arrivals, queued);
        self.arrivals += 1;
    }

    /// Returns the class that is served next, unless nothing is queued.
    fn turn(&self) -> Option<Class> {
        let classes = Class::ALL.into_iter();
        let waiting = classes.filter(|class| !self.flow(*class).waiting.is_empty());
        waiting.min_by_key(|class| self.flow(*class).served)
    }

    /// Returns the transaction group that is served next.
    pub(super) fn first(&self) -> Option<&Queued> {
        let flow = self.flow(self.turn()?);
        flow.waiting.first_key_value().map(|(_, queued)| queued)
    }

    /// Removes and returns the transaction group that is served next.
    pub(super) fn pop(&mut self) -> Option<Queued> {
        let queued = self.flows[self.turn()? as usize].pop()?;
        self.weight.subtract(queued.weight());
        Some(queued)
    }

    /// Estimates how much work must be dequeued to finish a new submission from `client`. The
    /// estimate covers the queues of all classes. `cost` is the work for the
    /// submission itself.
    pub(super) fn before(&self, class: Class, client: &PublicKey, cost: u64) -> u64 {
        let own = self.flow(class).before(client, cost);
        let others = Class::ALL.into_iter().filter(|other| *other != class);
        let others = others.map(|other| own.min(self.flow(other).cost));
        others.fold(own, u64::saturating_add)
    }

    /// Returns the number of queued groups of this class.
    pub(super) fn count(&self, class: Class) -> usize {
        self.flow(class).waiting.len()
    }

    /// Returns the total size and number of the queued transactions.
    pub(super) fn weight(&self) -> Weight {
        self.weight
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turn().is_none()
    }
}
