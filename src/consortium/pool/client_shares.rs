//! Divides this member's admission capacity between clients, so that one client cannot lock out the
//! others.
//!
//! Clients fall into two classes. *Known* clients had a transaction executed recently, and all
//! others are *new*. A client's *fair share* is 1/[`FAIR_SHARE`] of the capacity, divided by the
//! number of active clients in its class. A client may exceed its fair share only while the pool is
//! less than [`CROWDED`] (5/8) full.
//!
//! The last 3/8 of the capacity is thus reserved for fair shares, and is always enough for them.
//! When the k-th client of a class becomes active, its share is 1/k of the first client's share.
//! The shares of one class therefore form a harmonic series. Its sum stays below 3/16 of the
//! capacity, so both classes together need less than 3/8.
//!
//! Invariants:
//! - A submission is admitted only if the total then stays within the capacity. Reserved lanes and
//!   batches that are restored from the log are exempt. Asserted in `admit`.
//! - A client within its fair share is never rejected because of other clients. Tested by
//!   `nobody_within_its_fair_share_is_refused_for_what_others_have`.
//! - Each submission is counted once, from its admission until it is released. Asserted in
//!   `account`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use consortium_blocks::{CheckedBatch, Group, SignedGroup};
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};

use super::costly_accounts::CostlyAccounts;
use super::fair_queue::{Class, Queue, Queued};
use super::known_clients::KnownClients;
use super::open_batch::OpenBatch;
use super::reserved_lanes::Lane;
use super::weight::{GROUP_EXTRA_BYTES, Weight, cost};
use super::{BATCH_BYTES_TARGET, CLIENT_SHARE, CROWDED, FAIR_SHARE, NEW_SHARE};

/// The maximum number of uncommitted groups that have skipped the fair queue and flow control. It
/// bounds what a client gains by posing as many light signers.
const EXPRESS_GROUPS_MAX: usize = 8;

/// Returns the last height at which any of these transactions can execute.
pub(super) fn expiry(group: &Group) -> Height {
    let expiries = group
        .transactions
        .iter()
        .map(|transaction| transaction.expiry);
    expiries.max().unwrap_or_default()
}

/// Identifies a signed group of transactions. The identifier includes the client, because two
/// clients can sign the same bytes.
pub(super) type GroupName = (PublicKey, Digest);

/// Returns the identifier of a transaction group.
pub(super) fn name(group: &Group) -> GroupName {
    (group.client, group.digest)
}

/// The load that we have admitted from one class of clients (known or new), per client and in
/// total.
#[derive(Clone, Debug, Default)]
struct Tally {
    clients: BTreeMap<PublicKey, Weight>,
    total: Weight,
}

/// The accounting entry for an admitted group of transactions.
#[derive(Clone, Copy, Debug)]
struct Account {
    class: Class,
    /// The reserved lane that the group uses, if its class is [`Class::Reserved`].
    lane: Option<Lane>,
    weight: Weight,
    /// Whether these transactions are still in the queue, and not in a batch yet.
    waits: bool,
    /// Whether the group skips the fair queue.
    is_express: bool,
}

/// The groups of transactions that we have admitted and not yet seen committed. While a group is
/// queued, it is stored here in full. Once it is in a batch, only its size and transaction count
/// are kept here.
#[derive(Clone, Debug)]
pub(super) struct Admitted {
    bound: Weight,
    groups: BTreeMap<GroupName, Account>,
    known: Tally,
    new: Tally,
    reserved: Tally,
    /// The load in each reserved lane that is in use.
    lanes: BTreeMap<Lane, Weight>,
    queue: Queue,
    /// The groups of light signers that skip `queue`, and go into a batch of their own at once.
    express: VecDeque<Queued>,
    /// The number of such groups that are not committed yet.
    express_count: usize,
    known_clients: KnownClients,
    /// The maximum size of a batch. A batch may be larger only if it consists of a single
    /// transaction group.
    batch_bytes: usize,
}

impl Admitted {
    /// Creates an empty set with the capacity `bound`.
    pub(super) fn new(bound: Weight, batch_bytes_max: usize) -> Self {
        Self {
            bound,
            groups: BTreeMap::new(),
            known: Tally::default(),
            new: Tally::default(),
            reserved: Tally::default(),
            lanes: BTreeMap::new(),
            queue: Queue::default(),
            express: VecDeque::new(),
            express_count: 0,
            known_clients: KnownClients::default(),
            batch_bytes: batch_bytes_max.min(BATCH_BYTES_TARGET),
        }
    }

    pub(super) fn total(&self) -> Weight {
        self.known
            .total
            .plus(self.new.total)
            .plus(self.reserved.total)
    }

    pub(super) fn contains(&self, group: &Group) -> bool {
        self.groups.contains_key(&name(group))
    }

    /// Returns whether any transactions are waiting to be put into a batch.
    pub(super) fn waits(&self) -> bool {
        !self.queue.is_empty() || self.has_express()
    }

    /// Returns whether a light signer's group is waiting to be put into a batch.
    pub(super) fn has_express(&self) -> bool {
        !self.express.is_empty()
    }

    /// Returns the size and number of the queued transactions.
    pub(super) fn unsent(&self) -> Weight {
        let express = self.express.iter().map(Queued::weight);
        express.fold(self.queue.weight(), Weight::plus)
    }

    /// Returns the estimated work of ordering and executing the queued transactions.
    pub(super) fn waiting(&self) -> u64 {
        cost(self.unsent())
    }

    /// Returns the estimated work for our clients' transactions that are in batches but not
    /// committed yet.
    pub(super) fn sent(&self) -> u64 {
        cost(self.total()).saturating_sub(self.waiting())
    }

    /// Returns whether the queued transactions would fill a batch. `cost_max` is the most work that
    /// one batch may contain.
    pub(super) fn is_full(&self, cost_max: u64) -> bool {
        self.waiting() >= cost_max.min(self.batch_bytes as u64)
    }

    fn class(&self, client: &PublicKey) -> Class {
        if self.known_clients.knows(client) {
            Class::Known
        } else {
            Class::New
        }
    }

    fn tally(&self, class: Class) -> &Tally {
        match class {
            Class::Known => &self.known,
            Class::New => &self.new,
            Class::Reserved => &self.reserved,
        }
    }

    fn tally_mut(&mut self, class: Class) -> &mut Tally {
        match class {
            Class::Known => &mut self.known,
            Class::New => &mut self.new,
            Class::Reserved => &mut self.reserved,
        }
    }

    /// Estimates how much of our own clients' work must commit before the transactions in `group`
    /// have all committed. The result includes the work for `group` itself.
    pub(super) fn before(&self, signed: &SignedGroup, group: &Group) -> u64 {
        let class = self.class(&group.client);
        let cost = cost(Weight::of_group(signed, group));
        self.sent() + self.queue.before(class, &group.client, cost)
    }

    /// Returns whether this client may add transactions of the given weight to the pool.
    fn has_room(&self, class: Class, client: &PublicKey, weight: Weight) -> bool {
        let tally = self.tally(class);
        let used = tally.clients.get(client).copied();
        let with = used.unwrap_or_default().plus(weight);
        let clients = tally.clients.len() + usize::from(used.is_none());
        let total = self.known.total.plus(self.new.total).plus(weight);

        if with.fits(&self.bound.share(1, FAIR_SHARE * clients)) {
            return total.fits(&self.bound);
        }

        // Exempt a client's first transaction group from the per-client limit, however large the
        // group is.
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

    /// Queues a transaction group, which must not have been admitted already. Gives the group back
    /// if there is no room for it. The group skips the fair queue if its signer `is_light`, is
    /// known and has no other admitted transactions.
    pub(super) fn admit(
        &mut self,
        queued: Queued,
        read_bytes: usize,
        is_light: bool,
    ) -> Option<Queued> {
        let class = self.class(&queued.group.client);
        let mut weight = queued.weight();

        // The bytes that the transactions are expected to read count against the pool's capacity.
        // Cap that amount, so that an empty pool has room for any submission.
        let charge_max = self.bound.share(1, NEW_SHARE).bytes;
        weight.read_bytes = read_bytes.min(charge_max.saturating_sub(weight.bytes));

        // Check the queue's size as well as the admitted total, because the queue can hold more.
        // Transactions that were committed through another member no longer count as admitted, but
        // stay in the queue until they reach its front.
        let has_place = self.unsent().plus(weight).fits(&self.bound);
        if !has_place || !self.has_room(class, &queued.group.client, weight) {
            return Some(queued);
        }

        let is_express = is_light
            && class == Class::Known
            && !self.is_served(&queued.group.client)
            && self.express_count.max(self.express.len()) < EXPRESS_GROUPS_MAX;
        let account = Account {
            class,
            lane: None,
            weight,
            waits: true,
            is_express,
        };
        self.enqueue(queued, account);

        let total = self.known.total.plus(self.new.total);
        assert!(
            total.fits(&self.bound),
            "admission must stay within the capacity"
        );
        None
    }

    /// Queues a transaction group in `lane`, and returns whether there was room. `members` is the
    /// number of members that have lanes.
    pub(super) fn admit_reserved(
        &mut self,
        queued: Queued,
        read_bytes: usize,
        lane: Lane,
        members: usize,
    ) -> bool {
        let client = &queued.group.client;
        let mut weight = queued.weight();
        weight.read_bytes = read_bytes.min(self.bound.bytes);

        // A client that already has admitted transactions is being served, and its new ones must
        // not overtake them. Only governance operations are exempt.
        let is_served = self.is_served(client);
        let used = self.lanes.get(&lane).copied().unwrap_or_default();
        let has_room = used.plus(weight).fits(&Lane::size(self.bound, members))
            && (!is_served || matches!(lane, Lane::Governance(_)))
            && self.queue.count(Class::Reserved) < self.bound.transactions;
        if !has_room {
            return false;
        }

        self.lanes.insert(lane, used.plus(weight));
        let account = Account {
            class: Class::Reserved,
            lane: Some(lane),
            weight,
            waits: true,
            is_express: false,
        };
        self.enqueue(queued, account);
        true
    }

    /// Returns whether `client` has any admitted transactions.
    fn is_served(&self, client: &PublicKey) -> bool {
        let tallies = [&self.known, &self.new, &self.reserved];
        tallies
            .iter()
            .any(|tally| tally.clients.contains_key(client))
    }

    fn enqueue(&mut self, queued: Queued, account: Account) {
        self.account(name(&queued.group), account);
        if account.is_express {
            self.express.push_back(queued);
        } else {
            self.queue.push(account.class, queued);
        }
    }

    fn account(&mut self, name: GroupName, held: Account) {
        let before = self.groups.insert(name, held);
        assert!(before.is_none(), "a submission must not be counted twice");

        self.express_count += usize::from(held.is_express);
        let tally = self.tally_mut(held.class);
        tally.clients.entry(name.0).or_default().add(held.weight);
        tally.total.add(held.weight);
    }

    /// Counts the transactions of a batch as admitted, after the batch was restored from the log.
    pub(super) fn restore(&mut self, batch: &CheckedBatch) {
        for group in &batch.groups {
            if self.contains(group) {
                continue;
            }

            // Only the decoded group is available here, so compute the size of its encoding.
            let operations = group
                .transactions
                .iter()
                .map(|transaction| transaction.operation.len() + 24);
            let weight = Weight {
                bytes: 8 + operations.sum::<usize>() + GROUP_EXTRA_BYTES,
                transactions: group.transactions.len(),
                read_bytes: 0,
            };
            let held = Account {
                class: self.class(&group.client),
                lane: None,
                weight,
                waits: false,
                is_express: false,
            };
            self.account(name(group), held);
        }
    }

    /// Frees the capacity that committed transaction groups used. Also records that their clients
    /// have had a transaction executed, even if another member admitted it.
    pub(super) fn committed(&mut self, groups: &[Group]) {
        let mut last = None;
        for client in groups.iter().map(|group| group.client) {
            if last.replace(client) != Some(client) {
                self.known_clients.note(client);
            }
        }

        self.release(groups);
    }

    /// Frees the capacity that these transaction groups used. Any that we did not admit are
    /// ignored.
    pub(super) fn release(&mut self, groups: &[Group]) {
        for group in groups {
            let Some(Account {
                class,
                lane,
                weight,
                is_express,
                ..
            }) = self.groups.remove(&name(group))
            else {
                continue;
            };

            self.express_count -= usize::from(is_express);
            if let Some(lane) = lane
                && let Entry::Occupied(mut used) = self.lanes.entry(lane)
            {
                used.get_mut().subtract(weight);
                if *used.get() == Weight::default() {
                    used.remove();
                }
            }

            let tally = self.tally_mut(class);
            tally.total.subtract(weight);
            let used = tally.clients.get_mut(&group.client);
            let used = used.expect("admitted transactions must be counted in their client's usage");
            used.subtract(weight);
            if *used == Weight::default() {
                tally.clients.remove(&group.client);
            }
        }
    }

    /// Dequeues the next transaction group in fair order, if adding it to the batch `open` would
    /// not exceed `cost_max`. An empty batch accepts a group of any size. The transactions still
    /// count against the pool's capacity until they are released. If `is_express` is set, only the
    /// groups that skip the fair queue are dequeued. A costly account gets batches of its own.
    pub(super) fn next(
        &mut self,
        open: &OpenBatch,
        cost_max: u64,
        is_express: bool,
        accounts: &CostlyAccounts,
    ) -> Option<Queued> {
        let costly = |group: &Group| accounts.costly_account_of(&group.client);
        loop {
            let first = if is_express {
                self.express.front()?
            } else {
                self.queue.first()?
            };

            let with = open.weight().plus(first.weight());
            let is_alike = open.first().and_then(costly) == costly(&first.group);
            let fits = with.bytes <= self.batch_bytes && cost(with) <= cost_max && is_alike;
            if !open.is_empty() && !fits {
                return None;
            }

            let queued = if is_express {
                self.express.pop_front()?
            } else {
                self.queue.pop()?
            };

            // Skip transactions that were committed through another member while they were in our
            // queue.
            if let Some(held) = self.groups.get_mut(&name(&queued.group))
                && held.waits
            {
                held.waits = false;
                return Some(queued);
            }
        }
    }
}
