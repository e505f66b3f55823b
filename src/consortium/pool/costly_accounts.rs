//! Makes an account rest after its operations were costly to execute, so that others get a turn.
//!
//! The other parts of the pool judge a transaction by its size. A short write can still keep the
//! application busy for long, for example with the rules of a space. After each block, the
//! application therefore reports how much such work each *account* caused. An account is a member
//! with its named clients, or all keys without a name.
//!
//! A *costly* account takes turns. While its block executes, and then for as long again as its work
//! took, the leader proposes only other accounts' batches. The account then gets all its batches
//! into one block. This is a local policy, which changes only the order of transactions.
//!
//! Invariants:
//! - An account rests only while another one is active and is not resting itself. Enforced by
//!   `choose_resting`.
//! - A rest ends before any member would suspect the leader (see `replica::blocks`). Enforced by
//!   `choose_resting`.
//! - We never put a costly account's transactions into a batch with those of another account.
//!   Enforced by `next`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use consortium_blocks::CheckedBatch;
use consortium_crypto::{Digest, PublicKey};
use consortium_machine::{Span, Time};
use consortium_membership::register::Register;

use super::Pool;

/// An account is costly if its work in one block takes this long. Less work is hardly noticeable
/// beside the fixed cost of a block.
const COSTLY: Span = Span::from_ms(10);
/// The longest rest. The quotas of `records` keep a block well below this, even on a slow machine.
const REST_MAX: Span = Span::from_ms(2_000);
/// How long an account counts as costly after its rest, and as active after its last batch.
const MEMORY: Span = Span::from_ms(1_000);

/// The serial number of a member, or `None` for all keys without a name.
pub(super) type Account = Option<u32>;

/// The accounts that have recently used the ledger.
#[derive(Clone, Debug, Default)]
pub(super) struct CostlyAccounts {
    /// The names as of the last applied block.
    register: Option<Arc<Register>>,
    /// The accounts that have signed each batch in the pool.
    batches: BTreeMap<Digest, BTreeSet<Account>>,
    /// When a batch of each active account last arrived or executed.
    active: BTreeMap<Account, Time>,
    /// When the rest of each costly account ends.
    costly: BTreeMap<Account, Time>,
    /// The accounts whose batches are left out of the next proposal.
    resting: BTreeSet<Account>,
}

impl CostlyAccounts {
    fn account_of(&self, key: &PublicKey) -> Account {
        self.register.as_ref()?.account_of(key)
    }

    /// Returns the account of `key` if that account is costly.
    pub(super) fn costly_account_of(&self, key: &PublicKey) -> Option<Account> {
        if self.costly.is_empty() {
            return None;
        }

        let account = self.account_of(key);
        self.costly.contains_key(&account).then_some(account)
    }

    /// Records a batch that enters the pool.
    pub(super) fn add(&mut self, batch: &CheckedBatch, now: Time) {
        let mut accounts = BTreeSet::new();
        for group in &batch.groups {
            accounts.insert(self.account_of(&group.client));
        }

        for account in &accounts {
            self.active.insert(*account, now);
        }
        self.batches.insert(batch.digest, accounts);
    }

    /// Forgets a batch that leaves the pool.
    pub(super) fn remove(&mut self, digest: &Digest) {
        self.batches.remove(digest);
    }

    /// Returns whether a resting account has signed a part of this batch.
    pub(super) fn holds_back(&self, digest: &Digest) -> bool {
        let accounts = self.batches.get(digest);
        accounts.is_some_and(|accounts| !accounts.is_disjoint(&self.resting))
    }
}

impl Pool {
    /// Sets the names by which keys are assigned to accounts.
    pub(crate) fn use_names(&mut self, register: &Arc<Register>) {
        self.accounts.register = Some(Arc::clone(register));
    }

    /// Records that a block with these `batches` has executed `during` a period. `work` has a key
    /// of each account that caused extra work, with an estimate of it. Call this before
    /// [`Pool::commit`].
    pub(crate) fn charge(
        &mut self,
        during: Range<Time>,
        batches: &[Digest],
        work: &[(PublicKey, Span)],
    ) {
        let all = &mut self.accounts;
        let now = during.end;
        all.costly.retain(|_, until| now - *until < MEMORY);

        // Machines differ in speed, so the estimates only divide the time that the block took.
        let took_us = u128::from((now - during.start).min(REST_MAX).0);
        let total_us: u128 = work.iter().map(|(_, time)| u128::from(time.0)).sum();
        for (key, time) in work.iter().filter(|(_, time)| *time >= COSTLY) {
            let rest = Span((took_us * u128::from(time.0) / total_us) as u64);
            let until = all.costly.entry(all.account_of(key)).or_insert(now);
            *until = (now.max(*until) + rest).min(now + REST_MAX);
        }

        let served = batches.iter().filter_map(|digest| all.batches.get(digest));
        all.active
            .extend(served.flatten().map(|account| (*account, now)));
        if !all.costly.is_empty() {
            // Accounts that have waited for a slow block are active too.
            let waiting = all.batches.values().flatten();
            all.active.extend(waiting.map(|account| (*account, now)));
        }
        all.active.retain(|_, at| now - *at < MEMORY);
    }

    /// Decides which accounts are left out of the next proposal. None is if `may_rest` is false.
    /// If some are, returns the longest time after which the decision must be made again.
    ///
    /// `is_backlog_old` ends the rests if several accounts are costly. The turn of a single account
    /// clears the backlog, but alternating ones could keep it up, and make the leader look slow.
    pub(crate) fn choose_resting(
        &mut self,
        now: Time,
        may_rest: bool,
        is_backlog_old: bool,
    ) -> Option<Span> {
        let all = &mut self.accounts;
        all.resting.clear();
        let must_clear_backlog = is_backlog_old && all.costly.len() > 1;
        if !may_rest || all.costly.is_empty() || must_clear_backlog {
            return None;
        }

        // A costly account is left out during its rest, and while a block with its batches is open.
        let resting = all.costly.iter().filter(|(_, until)| now < **until);
        let rest = resting.clone().map(|(_, until)| *until - now).min();
        all.resting.extend(resting.map(|(account, _)| *account));
        let executing = self
            .open_proposals
            .digests()
            .filter_map(|digest| all.batches.get(digest))
            .flatten()
            .filter(|account| all.costly.contains_key(account));
        all.resting.extend(executing);

        // Pausing a costly account helps only if another account is active.
        let is_other_active = all
            .active
            .iter()
            .any(|(account, at)| now - *at < MEMORY && !all.resting.contains(account));
        if !is_other_active {
            all.resting.clear();
        }

        if all.resting.is_empty() {
            return None;
        }
        Some(rest.unwrap_or(REST_MAX))
    }
}
