//! What this member admitted from clients and has not seen committed.
//!
//! In: checked groups. Out: batches to spread. Holds: what is admitted stays within its bound in
//! sum; a client that has no more than its fair share is never refused for what the others have;
//! a group is taken in once. Elsewhere: batches once they are closed (`pool`), whose turn it is
//! (`fair_queue`), whether a group may execute (`ledger`).
//!
//! The fair share is one part of [`FAIR_SHARE`] of the bound, divided by the clients of the same
//! class that have something here. A client that has more is admitted only while [`CROWDED`] is not
//! reached. The k-th client that keeps to its share thus has at most 1/k of that part, all of them
//! together less than twelve parts, as many as are free beyond [`CROWDED`] for each class: there is
//! always room for the next.

use std::collections::BTreeMap;

use super::fair_queue::{Class, Queue, Queued};
use super::known_clients::KnownClients;
use super::open_batch::OpenBatch;
use super::weight::{GROUP_EXTRA_BYTES, Weight, cost};
use super::{BATCH_BYTES_TARGET, CLIENT_SHARE, CROWDED, FAIR_SHARE, NEW_SHARE, RETRY_AFTER_MS};
use crate::blocks::{CheckedBatch, Group, SignedGroup};
use crate::committee::Height;
use crate::consortium::Denied;
use crate::crypto::{Digest, PublicKey, Verified};

/// The last height at which a transaction of `group` may execute.
pub(super) fn expiry(group: &Group) -> Height {
    let expiries = group.transactions.iter().map(|t| t.expiry);
    expiries.max().unwrap_or_default()
}

/// What names a group: equal bytes of two clients are two groups.
pub(super) type GroupName = (PublicKey, Digest);

/// See [`GroupName`].
pub(super) fn name(group: &Group) -> GroupName {
    (group.client, group.digest)
}

/// What the clients of one class have here.
#[derive(Clone, Debug, Default)]
struct Tally {
    clients: BTreeMap<PublicKey, Weight>,
    total: Weight,
}

/// An admitted group.
#[derive(Clone, Copy, Debug)]
struct Held {
    class: Class,
    weight: Weight,
    /// Whether it is in no batch yet.
    waits: bool,
}

/// Admitted groups: those that wait whole, those in batches by weight.
#[derive(Clone, Debug)]
pub(super) struct Admitted {
    bound: Weight,
    groups: BTreeMap<GroupName, Held>,
    known: Tally,
    new: Tally,
    queue: Queue,
    known_clients: KnownClients,
    /// Bytes at which a batch is closed.
    batch_bytes: usize,
}

impl Admitted {
    /// Nothing admitted.
    pub(super) fn new(bound: Weight, batch_bytes_max: usize) -> Self {
        Self {
            bound,
            groups: BTreeMap::new(),
            known: Tally::default(),
            new: Tally::default(),
            queue: Queue::default(),
            known_clients: KnownClients::default(),
            batch_bytes: batch_bytes_max.min(BATCH_BYTES_TARGET),
        }
    }

    pub(super) fn total(&self) -> Weight {
        self.known.total.plus(self.new.total)
    }

    pub(super) fn contains(&self, group: &Group) -> bool {
        self.groups.contains_key(&name(group))
    }

    /// Whether something waits for its batch.
    pub(super) fn waits(&self) -> bool {
        !self.queue.is_empty()
    }

    /// The groups that wait for their batch.
    pub(super) fn unsent(&self) -> Weight {
        self.queue.weight()
    }

    /// What they cost.
    pub(super) fn waiting(&self) -> u64 {
        cost(self.unsent())
    }

    /// What admitted groups cost that are in batches.
    pub(super) fn sent(&self) -> u64 {
        cost(self.total()).saturating_sub(self.waiting())
    }

    /// Whether enough waits for a batch that costs so much at most.
    pub(super) fn is_full(&self, cost_max: u64) -> bool {
        self.waiting() >= cost_max.min(self.batch_bytes as u64)
    }

    fn class(&self, client: &PublicKey) -> Class {
        match self.known_clients.knows(client) {
            true => Class::Known,
            false => Class::New,
        }
    }

    fn tally(&self, class: Class) -> &Tally {
        match class {
            Class::Known => &self.known,
            Class::New => &self.new,
        }
    }

    fn tally_mut(&mut self, class: Class) -> &mut Tally {
        match class {
            Class::Known => &mut self.known,
            Class::New => &mut self.new,
        }
    }

    /// What waits here that is served up to the end of `group`, and what is in batches.
    pub(super) fn before(&self, signed: &SignedGroup, group: &Group) -> u64 {
        let (class, cost) = (
            self.class(&group.client),
            cost(Weight::of_group(signed, group)),
        );
        self.sent() + self.queue.before(class, &group.client, cost)
    }

    /// Whether so much more of `client` has a place.
    fn has_room(&self, class: Class, client: &PublicKey, weight: Weight) -> bool {
        let tally = self.tally(class);
        let used = tally.clients.get(client).copied();
        let with = used.unwrap_or_default().plus(weight);
        let clients = tally.clients.len() + usize::from(used.is_none());
        let total = self.total().plus(weight);
        if with.fits(&self.bound.share(1, FAIR_SHARE * clients)) {
            return total.fits(&self.bound);
        }
        // One group of each has a chance, however large it is.
        let is_little = used.is_none() || with.fits(&self.bound.share(1, CLIENT_SHARE));
        let has_class_room = class == Class::Known
            || tally.total == Weight::default()
            || tally
                .total
                .plus(weight)
                .fits(&self.bound.share(1, NEW_SHARE));
        let (parts, of) = CROWDED;
        is_little && has_class_room && total.fits(&self.bound.share(parts, of))
    }

    /// Takes a group that is not in it, to wait for its batch.
    pub(super) fn admit(
        &mut self,
        checked: Verified<(SignedGroup, Group)>,
        read_bytes: usize,
    ) -> Result<(), Denied> {
        let (signed, group) = checked.into_inner();
        let queued = Queued { signed, group };
        let (class, mut weight) = (self.class(&queued.group.client), queued.weight());
        // The charge is capped, so that any group fits into an empty pool.
        let charge_max = self.bound.share(1, NEW_SHARE).bytes;
        weight.read_bytes = read_bytes.min(charge_max.saturating_sub(weight.bytes));
        // What was committed in another way while it waited has its place until its turn.
        let has_place = self.unsent().plus(weight).fits(&self.bound);
        if !has_place || !self.has_room(class, &queued.group.client, weight) {
            return Err(Denied::Busy {
                retry_after_ms: RETRY_AFTER_MS,
            });
        }
        let waits = true;
        self.account(
            name(&queued.group),
            Held {
                class,
                weight,
                waits,
            },
        );
        self.queue.push(class, queued);
        Ok(())
    }

    fn account(&mut self, name: GroupName, held: Held) {
        if self.groups.insert(name, held).is_none() {
            let tally = self.tally_mut(held.class);
            tally.clients.entry(name.0).or_default().add(held.weight);
            tally.total.add(held.weight);
        }
    }

    /// Counts the groups of a batch that was admitted before a restart.
    pub(super) fn restore(&mut self, batch: &CheckedBatch) {
        for group in &batch.groups {
            let operations = group.transactions.iter().map(|t| t.operation.len() + 24);
            let weight = Weight {
                bytes: 8 + operations.sum::<usize>() + GROUP_EXTRA_BYTES,
                transactions: group.transactions.len(),
                read_bytes: 0,
            };
            if !self.contains(group) {
                let held = Held {
                    class: self.class(&group.client),
                    weight,
                    waits: false,
                };
                self.account(name(group), held);
            }
        }
    }

    /// These groups executed, whoever admitted them.
    pub(super) fn committed(&mut self, groups: &[Group]) {
        let mut last = None;
        for client in groups.iter().map(|group| group.client) {
            if last.replace(client) != Some(client) {
                self.known_clients.note(client);
            }
        }
        self.release(groups);
    }

    /// Forgets groups that were committed or can never execute; others are left alone.
    pub(super) fn release(&mut self, groups: &[Group]) {
        for group in groups {
            let Some(Held { class, weight, .. }) = self.groups.remove(&name(group)) else {
                continue;
            };
            let tally = self.tally_mut(class);
            tally.total.subtract(weight);
            let used = tally.clients.get_mut(&group.client);
            let used = used.expect("each admitted group is counted for its client");
            used.subtract(weight);
            if *used == Weight::default() {
                tally.clients.remove(&group.client);
            }
        }
    }

    /// Takes the next group out of what waits, clients in turn, where it fits into a batch that
    /// costs so much at most; it stays counted until it is released.
    pub(super) fn next(&mut self, open: &OpenBatch, cost_max: u64) -> Option<Queued> {
        loop {
            let with = open.weight().plus(self.queue.first()?.weight());
            let fits = with.bytes <= self.batch_bytes && cost(with) <= cost_max;
            if !open.is_empty() && !fits {
                return None;
            }
            let queued = self.queue.pop()?;
            // What was released while it waited came another way.
            let held = self.groups.get_mut(&name(&queued.group));
            if let Some(held) = held.filter(|held| held.waits) {
                held.waits = false;
                return Some(queued);
            }
        }
    }
}
