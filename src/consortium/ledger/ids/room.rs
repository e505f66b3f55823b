//! Divides the table of ids between the members, so that none can crowd out another.
//!
//! An id stays charged to the account under which it was signed, so changing keys frees nothing. If
//! the members vote for a share of the remembered transactions, the account gets the same fraction
//! of the ids. Room returns slowly, and from format 7 never, so keys without a name cannot take the
//! last half of the common room, as with storage.

use std::collections::BTreeMap;

use consortium_blocks::quota::{Division, Resource, Shares, UNNAMED};
use consortium_blocks::{Feature, LedgerRules, Parameters};
use consortium_crypto::PublicKey;

use super::chunk::{Account, UNNAMED_ACCOUNT};
use super::table::{IdTable, Retention};
use crate::ledger::Ledger;
use crate::ledger::memory_shares::FORMER;

/// The limit before format 7 on a ledger with the default parameters. It allows 267 ids a second.
const IDS_MAX: u64 = 24_000_000;
/// A ledger that was founded for small machines has this many ids for each remembered transaction.
const IDS_PER_REMEMBERED: u64 = 12;
/// The limit is this much larger from format 7. There is then room for about as many ids as keys.
const MANY_IDS_FACTOR: u64 = 16;

/// Returns the limit before format 7. From then on it applies to the named writes that are
/// remembered with their operations, because those stay in memory.
pub(super) fn small_limit(parameters: &Parameters) -> u64 {
    (IDS_PER_REMEMBERED * u64::from(parameters.remembered_max)).min(IDS_MAX)
}

/// Returns the number of ids that is divided between the accounts.
pub fn ids_limit(parameters: &Parameters, rules: LedgerRules) -> u64 {
    if rules.has(Feature::ManyIds) {
        MANY_IDS_FACTOR * small_limit(parameters)
    } else {
        small_limit(parameters)
    }
}

/// Returns the shares of ids that follow from the `voted` shares. They are listed under
/// [`Resource::Transactions`].
pub fn id_shares(parameters: &Parameters, rules: LedgerRules, voted: &Shares) -> Shares {
    let limit = u128::from(ids_limit(parameters, rules));
    let mut shares = Shares::default();
    for (resource, account, share) in voted.iter() {
        if resource != Resource::Transactions {
            continue;
        }

        let scaled = u128::from(share) * limit / u128::from(parameters.remembered_max.max(1));
        let scaled = scaled.try_into().unwrap_or(u64::MAX);
        shares.set(resource, account, Some(scaled));
    }
    shares
}

/// The room for ids while the transactions of one block are judged.
pub(in crate::ledger) struct IdRoom {
    /// How many more ids the table takes whatever the shares are. This bounds the ids that are due
    /// and free of charge, which exist only before format 7.
    left: u64,
    /// The unused part of the common room.
    free: u64,
    /// The part of the common room that keys without a name must leave.
    held_back: u64,
    /// The unused part of each account's share. It is empty if the whole block fits into the common
    /// room.
    unused: BTreeMap<Account, u64>,
}

impl IdRoom {
    /// Measures the room for the next block, which has `transactions` transactions.
    pub(in crate::ledger) fn new(ledger: &Ledger, transactions: usize) -> Self {
        let rules = ledger.rules_in_effect();
        let table = match &ledger.ids.local {
            Some(local) if !rules.has(Feature::LastingIds) => local,
            _ => &ledger.ids.agreed,
        };

        let limit = ids_limit(&ledger.parameters, rules);
        let shares = id_shares(&ledger.parameters, rules, &ledger.shares);
        let division = Division::new(limit, &ledger.voters).voted(&shares, Resource::Transactions);

        let retention = ledger.id_retention();
        let mut room = Self {
            left: match retention {
                Retention::Day => (2 * limit).saturating_sub(table.len()),
                Retention::Always => u64::MAX,
            },
            free: division
                .common()
                .saturating_sub(table.accounts(retention).values().sum()),
            held_back: Resource::StoredBytes.held_back(UNNAMED, division.common()),
            unused: BTreeMap::new(),
        };

        // Thousands of keys could add a named write with every id. Those take memory, so too many
        // of them close the common room.
        let has_too_many_writes =
            rules.has(Feature::ManyIds) && table.writes() >= 2 * small_limit(&ledger.parameters);

        // Naming the accounts visits every member, so it is skipped while there is ample room.
        if has_too_many_writes || room.free < room.held_back + transactions as u64 {
            let used = ledger.ids_in(table);
            room.free = if has_too_many_writes {
                0
            } else {
                division.free(used.values().copied())
            };
            let unused = |(name, used): (&str, u64)| division.share(name).saturating_sub(used);
            room.unused = used
                .into_iter()
                .map(|(account, usage)| (account, unused(usage)))
                .collect();
        }
        room
    }

    /// Takes the room for an id of `client`, and returns the account that pays, if it had room.
    pub(in crate::ledger) fn take(&mut self, ledger: &Ledger, client: &PublicKey) -> Option<u32> {
        let account = ledger
            .register
            .account_of(client)
            .unwrap_or(UNNAMED_ACCOUNT);
        let own = self.unused.get_mut(&account).filter(|own| **own > 0);
        if own.is_none() && account == UNNAMED_ACCOUNT && self.free <= self.held_back {
            return None;
        }

        // Nothing is taken unless both the account and the whole table have room.
        let room = own.unwrap_or(&mut self.free);
        if *room == 0 || self.left == 0 {
            return None;
        }
        *room -= 1;
        self.left -= 1;
        Some(account)
    }
}

impl Ledger {
    /// Returns the number of agreed ids of each account that has any. Those of removed members
    /// and of a predecessor ledger count for `former#keys`.
    pub fn ids_by_account(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        let used = self.ids_in(&self.ids.agreed).into_values();
        for (name, count) in used.filter(|(_, count)| *count > 0) {
            *counts.entry(name.to_owned()).or_default() += count;
        }
        counts
    }

    /// Returns the name of each present or former account, and its number of ids in `table`.
    fn ids_in(&self, table: &IdTable) -> BTreeMap<Account, (&str, u64)> {
        let named = self.register.member_accounts();
        let named = named.map(|(number, name)| (number, (name, 0)));
        let mut used: BTreeMap<_, _> = named.chain([(UNNAMED_ACCOUNT, (UNNAMED, 0))]).collect();

        for (account, count) in table.accounts(self.id_retention()) {
            let (_, ids) = used.entry(*account).or_insert((FORMER, 0));
            *ids = *count;
        }
        used
    }
}
