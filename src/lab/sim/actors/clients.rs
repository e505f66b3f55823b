//! Simulated clients, which generate the transactions that members order. A client signs several
//! transactions at once, as a *transaction group*.
//!
//! Most transaction groups are new. Others repeat earlier transactions, reuse sequence numbers for
//! different operations, or have an expiry that is out of range. The clients record which member
//! admitted each transaction group, so that the liveness oracle can require those transactions to
//! commit.
//!
//! A transaction whose expiry happens to mark it as having an id is signed again after it has
//! expired, if the ledger was founded with format 4 or later. It must still execute at most once.
//!
//! On a ledger that was founded with format 7 or later, every other lone transaction shares its
//! signature with one that is never sent. Its repetitions therefore come in both forms.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::kv::Operation;
use consortium_blocks::{Feature, Genesis, Group, INLINE_BYTES_MAX, SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, SecretKey, Verified};
use consortium_membership::register::is_own;
use consortium_replica::ledger::id_step_blocks;

use super::member::Member;
use crate::Workload;
use crate::oracles::ledger::Name;
use crate::rng::Rng;

/// The number of earlier groups of transactions that a client remembers for resubmission.
const PAST_MAX: usize = 8;
/// A value of this size is too large to be inlined in a proposal, so its batch is sent separately.
const LARGE_BYTES: u64 = INLINE_BYTES_MAX as u64;
/// The number of distinct keys that operations use.
const KEYS: u64 = 64;

/// A signed group of transactions, as a member receives it after verification.
pub(crate) type Submission = Verified<(SignedGroup, Group)>;

/// One client's key, its next sequence number, and the transactions that it submitted earlier.
struct Client {
    secret: SecretKey,
    next: u64,
    past: Vec<Vec<Transaction>>,
    /// The transactions whose ids the ledger must remember.
    ids: Vec<Transaction>,
}

/// A signed group of transactions that a member admitted to its pool.
#[derive(Clone, Debug)]
pub(crate) struct Admitted {
    /// The transactions in the group.
    pub(crate) names: Vec<Name>,
    /// The latest expiry height among the transactions.
    pub(crate) expiry: Height,
    /// The member that admitted the transactions. The liveness check requires them to commit unless
    /// that member has restarted since.
    pub(crate) member: usize,
    /// How often that member had been started when it admitted the transactions.
    pub(crate) life: u64,
}

/// Returns a random key from the small set that plain `kv` operations use.
pub(crate) fn key(rng: &mut Rng) -> [u8; 2] {
    [
        b'k',
        u8::try_from(rng.below(KEYS)).expect("the index of a key must fit in u8"),
    ]
}

/// Returns a group of `transactions`, signed with `secret`.
pub(crate) fn signed(
    chain: &Digest,
    secret: &SecretKey,
    transactions: Vec<Transaction>,
) -> Submission {
    let signed = SignedGroup::sign(chain, secret, &transactions);
    let group = Group {
        client: signed.client,
        digest: signed.digest(),
        transactions,
    };
    vouch((signed, group))
}

/// Like [`signed`] for one transaction, whose signature also covers another that is never sent.
fn signed_with_another(
    chain: &Digest,
    secret: &SecretKey,
    transactions: Vec<Transaction>,
) -> Submission {
    let unsent = Transaction {
        sequence: u64::MAX,
        ..transactions[0].clone()
    };
    let both = [unsent, transactions[0].clone()];
    let signed = SignedGroup::sign_together(chain, secret, &both, &[0; 32]).remove(1);

    let group = Group {
        client: signed.client,
        digest: signed.digest(),
        transactions,
    };
    vouch((signed, group))
}

/// All clients of a simulation run.
pub(crate) struct Clients {
    clients: Vec<Client>,
    genesis: Genesis,
    chain: Digest,
    rng: Rng,
    /// How many of a thousand operations carry a large value.
    large: u64,
    /// The application's own operations and oracles, or `None` if it is `kv`.
    pub(crate) workload: Option<Box<dyn Workload>>,
    /// The last sequence number with which a machine has acted for the workload. It is far above
    /// those that the founders use as clients.
    act_sequence: u64,
    /// For each submitted group of transactions, the identifiers of its transactions and the latest
    /// of their expiry heights.
    sent: BTreeMap<Digest, (Vec<Name>, Height)>,
    /// The names that were used in a larger group or for a ledger operation, so that they may have
    /// executed without recording an id.
    unmarked: BTreeSet<Name>,
    pub(crate) admitted: Vec<Admitted>,
    pub(crate) submitted: u64,
    pub(crate) denied: u64,
}

impl Clients {
    pub(crate) fn new(genesis: &Genesis, secrets: Vec<SecretKey>, large: u64, rng: Rng) -> Self {
        let clients = secrets.into_iter().map(|secret| Client {
            secret,
            next: 0,
            past: Vec::new(),
            ids: Vec::new(),
        });
        Self {
            clients: clients.collect(),
            chain: genesis.chain(),
            genesis: genesis.clone(),
            rng,
            large,
            workload: None,
            act_sequence: 1 << 40,
            sent: BTreeMap::new(),
            unmarked: BTreeSet::new(),
            admitted: Vec::new(),
            submitted: 0,
            denied: 0,
        }
    }

    /// Takes operations from `workload`, and adds the founders as clients with their `identities`.
    pub(crate) fn use_workload(&mut self, workload: Box<dyn Workload>, identities: Vec<SecretKey>) {
        self.workload = Some(workload);

        let founders = identities.into_iter().map(|secret| Client {
            secret,
            next: 0,
            past: Vec::new(),
            ids: Vec::new(),
        });
        self.clients.extend(founders);
    }

    /// Returns the next signed group of transactions to submit while the chain is at `height`.
    pub(crate) fn submit(&mut self, height: Height) -> Submission {
        self.submitted += 1;
        let who = self.rng.index(self.clients.len());
        let has_past = !self.clients[who].past.is_empty();

        let transactions = match self.rng.below(20) {
            // Resubmit an earlier group of transactions unchanged: either a random one or the
            // oldest.
            0..=2 if has_past => self.past(who),
            3 | 4 if has_past => {
                if let Some(retry) = self.late_retry(who, height) {
                    return self.send(who, vec![retry]);
                }
                self.clients[who].past[0].clone()
            }
            // Resubmit earlier transactions, but grouped under a new signature.
            5 if has_past => {
                let mut again = self.past(who);
                again.extend(self.fresh(who, height));
                again
            }
            // Reuse sequence numbers for different operations.
            6 if has_past => {
                let mut other = self.past(who);
                for transaction in &mut other {
                    transaction.operation = self.operation(who);
                }
                other
            }
            // Use an expiry that has passed, is imminent or is too far ahead.
            7 => {
                let mut late = self.fresh(who, height);
                for transaction in &mut late {
                    transaction.expiry = match self.rng.below(3) {
                        0 => height.minus(1),
                        1 => height.plus(2),
                        _ => height.plus(1 << 40),
                    };
                }
                late
            }
            _ => self.fresh(who, height),
        };

        self.sign(who, transactions, height)
    }

    /// Lets the workload act as one of `machines`. Returns its index and its signed transaction.
    pub(crate) fn act(
        &mut self,
        machines: &[Member],
        height: Height,
    ) -> Option<(usize, Submission)> {
        let workload = self.workload.as_mut()?;
        let states = machines
            .iter()
            .map(|machine| Some(&*machine.running.as_ref()?.app));
        let (index, operation) = workload.act(&Vec::from_iter(states))?;

        self.act_sequence += 1;
        let blocks = u64::from(self.genesis.parameters.expiry_blocks_max) / 2;
        let transaction = Transaction {
            sequence: self.act_sequence,
            expiry: height.plus(blocks),
            operation,
        };
        let submission = signed(&self.chain, &machines[index].identity, vec![transaction]);
        Some((index, submission))
    }

    /// Returns a signed group of new, valid transactions for a chain at `height`.
    pub(crate) fn probe(&mut self, height: Height) -> Submission {
        let who = self.rng.index(self.clients.len());
        let transactions = self.fresh(who, height);
        self.sign(who, transactions, height)
    }

    /// Returns one of the client's expired transactions with an id, with a new expiry.
    fn late_retry(&self, who: usize, height: Height) -> Option<Transaction> {
        let parameters = &self.genesis.parameters;
        let ids = &self.clients[who].ids;
        let key = self.clients[who].secret.public();
        let is_late = |transaction: &&Transaction| {
            transaction.expiry <= height && !self.unmarked.contains(&(key, transaction.sequence))
        };
        let late = Vec::from_iter(ids.iter().filter(is_late));
        let first = late.get(self.submitted as usize % late.len().max(1))?;

        let last = height.plus(u64::from(parameters.expiry_blocks_max) / 2).0;
        Some(Transaction {
            expiry: Height(last.next_multiple_of(id_step_blocks(parameters))),
            ..(*first).clone()
        })
    }

    fn past(&mut self, who: usize) -> Vec<Transaction> {
        let index = self.rng.index(self.clients[who].past.len());
        self.clients[who].past[index].clone()
    }

    fn fresh(&mut self, who: usize, height: Height) -> Vec<Transaction> {
        let count = if self.rng.per_mille(700) {
            1
        } else {
            self.rng.within(2, 12)
        };
        let ahead = u64::from(self.genesis.parameters.expiry_blocks_max);

        let mut transactions = Vec::new();
        for _ in 0..count {
            let operation = self.operation(who);
            let expiry = height.plus(self.rng.within(ahead / 2, ahead - ahead / 8));
            let client = &mut self.clients[who];
            transactions.push(Transaction {
                sequence: client.next,
                expiry,
                operation,
            });
            client.next += 1;
        }

        transactions
    }

    fn operation(&mut self, who: usize) -> Bytes {
        if let Some(workload) = &mut self.workload
            && let Some(operation) = workload.operation(who, &mut self.rng)
        {
            return operation;
        }

        let key = &key(&mut self.rng)[..];
        let length = if self.rng.per_mille(self.large) {
            self.rng.within(LARGE_BYTES, LARGE_BYTES + 4_000)
        } else {
            self.rng.within(0, 40)
        };
        let byte = u8::try_from(self.rng.below(256)).expect("a number below 256 must fit in u8");
        let value =
            vec![byte; usize::try_from(length).expect("a value's length must fit in usize")];

        let operation = match self.rng.below(8) {
            0 => Operation::Get { key },
            1 => Operation::Delete { key },
            2 => Operation::CompareAndSet {
                key,
                old: None,
                new: &value,
            },
            3 => Operation::Raw { bytes: &value },
            _ => Operation::Put { key, value: &value },
        };
        operation
            .to_bytes()
            .expect("the operation must be within the size limits")
            .into()
    }

    fn sign(&mut self, who: usize, transactions: Vec<Transaction>, height: Height) -> Submission {
        let client = &mut self.clients[who];
        if !client.past.contains(&transactions) {
            // Keep the oldest group of transactions until it expires, so that very late
            // resubmissions are tested.
            let is_over = |past: &Vec<Transaction>| {
                past.iter().all(|transaction| transaction.expiry <= height)
            };
            let index = usize::from(!client.past.first().is_some_and(is_over));
            if client.past.len() == PAST_MAX {
                client.past.remove(index);
            }
            client.past.push(transactions.clone());

            if let [only] = &transactions[..]
                && self.genesis.rules().has(Feature::LastingIds)
                && only
                    .expiry
                    .0
                    .is_multiple_of(id_step_blocks(&self.genesis.parameters))
            {
                client.ids.push(only.clone());
            }
        }

        self.send(who, transactions)
    }

    fn send(&mut self, who: usize, transactions: Vec<Transaction>) -> Submission {
        let secret = &self.clients[who].secret;
        let shares_signature = transactions.len() == 1
            && self.submitted.is_multiple_of(2)
            && self.genesis.rules().has(Feature::SharedSignatures);
        let submission = if shares_signature {
            signed_with_another(&self.chain, secret, transactions)
        } else {
            signed(&self.chain, secret, transactions)
        };
        let group = &submission.1;
        let names = group
            .transactions
            .iter()
            .map(|transaction| (group.client, transaction.sequence));
        let expiry = group
            .transactions
            .iter()
            .map(|transaction| transaction.expiry)
            .max()
            .unwrap_or_default();

        if group.transactions.len() > 1 || is_own(&group.transactions[0].operation) {
            self.unmarked.extend(names.clone());
        }
        self.sent.insert(group.digest, (names.collect(), expiry));
        submission
    }

    /// Records whether `member` admitted a group of transactions to its pool.
    pub(crate) fn on_admission(
        &mut self,
        group: &Digest,
        is_admitted: bool,
        member: usize,
        life: u64,
    ) {
        if !is_admitted {
            self.denied += 1;
        } else if let Some((names, expiry)) = self.sent.get(group) {
            self.admitted.push(Admitted {
                names: names.clone(),
                expiry: *expiry,
                member,
                life,
            });
        }
    }
}
