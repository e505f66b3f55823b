//! Packs remembered transactions into *runs*.
//!
//! The transactions that a client signs together normally execute one after the other and expire
//! together. A run stores their client, height, expiry and first position once, so that each
//! transaction needs only 48 bytes of its own. Client keys and outcomes are stored in
//! [`InternedValues`], where runs can share them. Packing loses nothing except that a result is
//! truncated to [`OUTCOME_BYTES_MAX`].

use std::slice;

use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};

use super::shared::Shared;
use super::slab::Number;
use crate::OUTCOME_BYTES_MAX;
use crate::contract::{Executed, Outcome};
use crate::ledger::{Name, result_bytes};

/// The maximum number of transactions in a run. An offset in a run must fit into one byte.
pub(super) const RUN_ITEMS_MAX: usize = 256;

/// The size of a packed outcome's prefix: the result code and the digest of the untruncated result.
const HEAD: usize = 2 + 32;

/// Transactions of one client that executed consecutively in one block and have the same expiry.
#[derive(Clone, Debug)]
pub(super) struct Run {
    /// The last height at which the transactions are remembered.
    pub(super) expiry: Height,
    /// The first transaction's index in the receipt log.
    pub(super) receipt_index: u64,
    height: Height,
    /// The first transaction's index among the block's executed transactions.
    index: u32,
    pub(super) client: Number,
    /// The next run in the same expiry list.
    pub(super) next: Option<Number>,
    items: Items,
}

/// The part of a remembered transaction that it does not share with its run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Item {
    /// The digest of its operation.
    pub(super) operation: Digest,
    /// The sequence number that the client chose.
    pub(super) sequence: u64,
    outcome: Number,
    /// Whether the transaction has moved to a run of its own, so that this item is only a gap.
    has_moved: bool,
}

/// The items of a run. A transaction that was signed alone needs no allocation.
#[derive(Clone, Debug)]
enum Items {
    One(Item),
    Many(Vec<Item>),
}

impl Run {
    /// Returns all items, including the gaps.
    pub(super) fn items(&self) -> &[Item] {
        match &self.items {
            Items::One(item) => slice::from_ref(item),
            Items::Many(items) => items,
        }
    }

    /// Returns the offset and the item of each transaction that is still in this run.
    pub(super) fn present(&self) -> impl Iterator<Item = (u8, &Item)> {
        let all = (0..=u8::MAX).zip(self.items());
        all.filter(|(_, item)| !item.has_moved)
    }

    /// Moves the transaction at `offset` into a run of its own, and leaves a gap.
    pub(super) fn take(&mut self, offset: u8) -> Self {
        let Items::Many(items) = &mut self.items else {
            unreachable!("a transaction that is alone in its run must not be moved");
        };
        let item = &mut items[usize::from(offset)];
        assert!(!item.has_moved, "a transaction must leave a run only once");

        let items = Items::One(*item);
        item.has_moved = true;

        Self {
            receipt_index: self.receipt_index + u64::from(offset),
            index: self.index + u32::from(offset),
            next: None,
            items,
            ..*self
        }
    }

    /// Frees the capacity that was reserved for further transactions.
    pub(super) fn close(&mut self) {
        if let Items::Many(items) = &mut self.items {
            items.shrink_to_fit();
        }
    }
}

/// The reference-counted client keys and outcomes to which runs refer. Each transaction counts as
/// one reference to its client and one to its outcome.
#[derive(Clone, Debug, Default)]
pub(super) struct InternedValues {
    clients: Shared<PublicKey>,
    /// The outcomes, each as its code, the digest of the whole result, and the truncated result.
    outcomes: Shared<Vec<u8>>,
    /// The outcome that was stored last. Most transactions have the same result as the previous
    /// one, and then need no lookup.
    last_outcome: Option<Number>,
    /// The highest expiry among each client's transactions, indexed by the client's number. They
    /// are removed in order of expiry, so it never has to be lowered while the client has any.
    last_expiries: Vec<Height>,
}

impl InternedValues {
    /// Returns the number of a client, or `None` if it has no remembered transaction.
    pub(super) fn client(&self, client: &PublicKey) -> Option<Number> {
        self.clients.find(client)
    }

    /// Starts a run with one transaction. The run must later be passed to [`Self::release`].
    pub(super) fn start(&mut self, name: &Name, executed: &Executed) -> Run {
        let (client, sequence) = name;
        let run = Run {
            expiry: executed.expiry,
            receipt_index: executed.sequence,
            height: executed.height,
            index: executed.index,
            client: self.clients.hold(client),
            next: None,
            items: Items::One(self.item(*sequence, executed)),
        };
        self.note_expiry(&run);
        run
    }

    /// Appends a transaction to `run` if it continues that run, and returns its offset. `following`
    /// is the number of transactions that are expected after it.
    pub(super) fn append(
        &mut self,
        run: &mut Run,
        name: &Name,
        executed: &Executed,
        following: usize,
    ) -> Option<u8> {
        let offset = u8::try_from(run.items().len()).ok()?;
        let continues = run.receipt_index.checked_add(offset.into()) == Some(executed.sequence)
            && run.index.checked_add(offset.into()) == Some(executed.index)
            && run.height == executed.height
            && run.expiry == executed.expiry
            && *self.clients.get(run.client) == name.0;
        if !continues {
            return None;
        }

        self.clients.hold_again(run.client);
        let item = self.item(name.1, executed);
        match &mut run.items {
            Items::Many(items) => items.push(item),
            Items::One(first) => {
                let mut items = Vec::with_capacity(RUN_ITEMS_MAX.min(2 + following));
                items.extend([*first, item]);
                run.items = Items::Many(items);
            }
        }
        Some(offset)
    }

    fn item(&mut self, sequence: u64, executed: &Executed) -> Item {
        Item {
            operation: executed.operation,
            sequence,
            outcome: self.hold_outcome(executed),
            has_moved: false,
        }
    }

    fn hold_outcome(&mut self, executed: &Executed) -> Number {
        let Outcome { code, bytes } = &executed.outcome;
        let bytes = &bytes[..bytes.len().min(OUTCOME_BYTES_MAX)];
        let fields = (*code, executed.outcome_digest, bytes);

        if let Some(last) = self.last_outcome
            && unpack(self.outcomes.get(last)) == fields
        {
            self.outcomes.hold_again(last);
            return last;
        }

        let mut room = [0; HEAD + OUTCOME_BYTES_MAX];
        let packed = &mut room[..HEAD + bytes.len()];
        packed[..2].copy_from_slice(&code.to_le_bytes());
        packed[2..HEAD].copy_from_slice(executed.outcome_digest.as_bytes());
        packed[HEAD..].copy_from_slice(bytes);

        *self.last_outcome.insert(self.outcomes.hold(&*packed))
    }

    /// Records the expiry of a run that was just started or extended.
    pub(super) fn note_expiry(&mut self, run: &Run) {
        let index = run.client.index();
        if self.last_expiries.len() <= index {
            self.last_expiries.resize(index + 1, Height(0));
        }

        let last = &mut self.last_expiries[index];
        if self.clients.count(run.client) == 1 || *last < run.expiry {
            *last = run.expiry;
        }
    }

    /// Returns the number of a client's transactions, and the highest of their expiry heights.
    pub(super) fn of_client(&self, client: &PublicKey) -> (u64, Height) {
        let Some(number) = self.clients.find(client) else {
            return (0, Height(0));
        };
        let count = self.clients.count(number);
        (count.into(), self.last_expiries[number.index()])
    }

    /// Iterates over the keys that have remembered transactions.
    pub(super) fn clients(&self) -> impl Iterator<Item = &PublicKey> {
        self.clients.values()
    }

    /// Releases the references of a run's transactions to their client and their outcomes.
    pub(super) fn release(&mut self, run: &Run) {
        self.last_outcome = None;
        for (_, item) in run.present() {
            self.clients.release::<PublicKey>(run.client);
            self.outcomes.release::<[u8]>(item.outcome);
        }
    }

    /// Returns the client and sequence number of the transaction at `offset` in `run`.
    pub(super) fn name(&self, run: &Run, offset: u8) -> Name {
        let item = &run.items()[usize::from(offset)];
        (*self.clients.get(run.client), item.sequence)
    }

    /// Unpacks the transaction at `offset` in `run`.
    pub(super) fn executed(&self, run: &Run, offset: u8) -> Executed {
        let item = &run.items()[usize::from(offset)];
        let (code, outcome_digest, bytes) = unpack(self.outcomes.get(item.outcome));
        let bytes = result_bytes(bytes);

        Executed {
            sequence: run.receipt_index + u64::from(offset),
            height: run.height,
            index: run.index + u32::from(offset),
            operation: item.operation,
            expiry: run.expiry,
            outcome: Outcome { code, bytes },
            outcome_digest,
        }
    }
}

fn unpack(packed: &[u8]) -> (u16, Digest, &[u8]) {
    let head = "an encoded transaction result must begin with its code and its digest";
    let (code, rest) = packed.split_first_chunk().expect(head);
    let (digest, bytes) = rest.split_first_chunk().expect(head);
    (u16::from_le_bytes(*code), Digest(*digest), bytes)
}
