//! Divides the table of remembered transactions between the members, from format 3.
//!
//! A transaction counts for the account under whose name its key signs *now*. The counts therefore
//! follow from the table and the register, and are the same however a member reached a height.
//! Three things do not follow from the table, so the register stores them as *charges*:
//!
//! - When a key changes its account, its transactions continue to use up the old account's share
//!   until they expire. Otherwise a member could fill its share, revoke the client, and start
//!   again.
//! - A key that has lost its name counts for [`FORMER`] until its transactions have expired.
//!   Otherwise revoking a client or voting out a member would move its flood to the keys without a
//!   name. The register bounds the number of such keys for each member.
//! - A member that has no room left can still execute [`RESERVE`] of the ledger's own operations,
//!   such as votes. Each member has its own reserve, so a member that fills its reserve with junk
//!   harms only itself.
//!
//! Invariants:
//! - Below [`ordinary_ceiling`], an account that is within its share is not rejected because of
//!   other accounts. Tested by `one_account_gets_the_common_room_and_every_other_keeps_its_share`.
//! - The table never has more than [`remembered_ceiling`] entries. Asserted in `finish`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consortium_blocks::quota::{Division, Resource, UNNAMED};
use consortium_blocks::{Feature, Parameters};
use consortium_committee::{Height, MEMBERS_MAX, MemberId};
use consortium_crypto::PublicKey;
use consortium_membership::register::{Charge, Register, UNSPONSORED, is_own};

use super::Ledger;

/// The number of governance transactions that a member can have remembered beyond its room.
pub const RESERVE: u64 = 256;
/// The account of all keys that have lost their name. It has no share, and no member can have this
/// name.
pub(super) const FORMER: &str = "former#keys";
/// The serial number that stands for [`FORMER`]. Partners without a sponsor count for it too.
const FORMER_NUMBER: u32 = UNSPONSORED;
/// Charges for transactions end at multiples of the longest expiry divided by this number. Rounding
/// bounds the number of charges that the register stores for one member.
const ENDS_PER_EXPIRY: u64 = 8;

/// Returns the size at which the table accepts only governance transactions, whatever the shares
/// are. A ledger gets there only if the members vote for shares that far exceed the limit.
fn ordinary_ceiling(parameters: &Parameters) -> usize {
    2 * parameters.remembered_max as usize
}

/// Returns the size that the table never exceeds.
fn remembered_ceiling(parameters: &Parameters) -> usize {
    ordinary_ceiling(parameters) + RESERVE as usize * MEMBERS_MAX
}

/// One account's use of the table of remembered transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Remembered {
    /// The member's name, [`UNNAMED`], or `former#keys` for the keys that have lost their name.
    pub account: String,
    /// The number of remembered transactions of the account's keys.
    pub count: u64,
    /// The number of transactions that use up the account's share although their keys have left it.
    pub departed: u64,
}

/// The room in the table while the transactions of one block are judged.
pub(super) struct MemoryRoom<'a> {
    ledger: &'a Ledger,
    /// The size of the table, including the transactions that have been accepted so far.
    held: usize,
    /// The unused part of the common room.
    free: u64,
    /// The unused part of each account's share, by the member's serial number. It is empty if the
    /// whole block fits into the common room.
    unused: BTreeMap<Option<u32>, u64>,
    /// The expiry heights of the transactions that use each member's reserve.
    pub(super) reserved: BTreeMap<u32, Vec<Height>>,
}

impl<'a> MemoryRoom<'a> {
    /// Measures the room for the next block, which has `transactions` transactions.
    pub(super) fn new(ledger: &'a Ledger, transactions: usize) -> Self {
        let division = ledger.memory_division();
        let held = ledger.memory.len();
        let mut room = Self {
            ledger,
            held,
            free: division.common().saturating_sub(held as u64),
            unused: BTreeMap::new(),
            reserved: BTreeMap::new(),
        };

        // Counting by account visits every active key, so it is skipped while there is ample room.
        if room.free < transactions as u64 {
            let accounts = ledger.remembered_by_number();
            let counts = accounts
                .values()
                .map(|usage| (&*usage.account, usage.count));
            room.free = division.free(counts);
            for (number, usage) in accounts {
                let used = usage.count.saturating_add(usage.departed);
                let unused = division.share(&usage.account).saturating_sub(used);
                room.unused.insert(number, unused);
            }
        }
        room
    }

    /// Takes the room for a new transaction, and returns whether there was any.
    pub(super) fn take(&mut self, client: &PublicKey, operation: &[u8], expiry: Height) -> bool {
        let is_taken =
            self.take_ordinary(client) || (is_own(operation) && self.reserve(client, expiry));
        if is_taken {
            self.held += 1;
        }
        is_taken
    }

    /// Returns whether a remembered transaction of `client` may get a later expiry. In an overfull
    /// table this needs room like a new transaction, because the transactions of a revoked client
    /// could otherwise be kept alive after the charge for them has ended.
    pub(super) fn extend(&mut self, client: &PublicKey) -> bool {
        self.held <= self.ledger.parameters.remembered_max as usize || self.take_ordinary(client)
    }

    fn take_ordinary(&mut self, client: &PublicKey) -> bool {
        if self.held >= ordinary_ceiling(&self.ledger.parameters) {
            return false;
        }

        // An account uses its own share first, and then the common room.
        if !self.unused.is_empty()
            && let Some(own) = self.unused.get_mut(&self.ledger.memory_account(client))
            && *own > 0
        {
            *own -= 1;
            return true;
        }
        if self.free == 0 {
            return false;
        }

        self.free -= 1;
        true
    }

    /// Uses the reserve of the member whose identity key is `client`. Members without a vote have
    /// one too, because an invited member must be able to join.
    fn reserve(&mut self, client: &PublicKey, expiry: Height) -> bool {
        let Ledger {
            register,
            parameters,
            ..
        } = self.ledger;
        let Some(member) = register.get(&MemberId::of(client)) else {
            return false;
        };

        let charged = register.charged(Charge::Reserve(member.number), self.ledger.height().next());
        let taken = self.reserved.entry(member.number).or_default();
        let has_room =
            charged + (taken.len() as u64) < RESERVE && self.held < remembered_ceiling(parameters);
        if has_room {
            taken.push(expiry);
        }
        has_room
    }
}

impl Ledger {
    /// Returns each account's use of the table of remembered transactions, with [`UNNAMED`] first.
    pub fn remembered_by_account(&self) -> Vec<Remembered> {
        self.remembered_by_number().into_values().collect()
    }

    fn remembered_by_number(&self) -> BTreeMap<Option<u32>, Remembered> {
        let of = |number: Option<u32>, account: &str| Remembered {
            account: account.to_owned(),
            count: 0,
            departed: self
                .register
                .charged(Charge::Departed(number), self.height().next()),
        };

        // Every transaction counts for the unnamed keys until it is assigned to another account.
        let mut accounts = BTreeMap::new();
        let mut unnamed = of(None, UNNAMED);
        unnamed.count = self.memory.len() as u64;

        for (number, name) in self.register.member_accounts() {
            accounts.insert(Some(number), of(Some(number), name));
        }

        // Either set of keys can have thousands, so go through the smaller one.
        let keys = match self.memory.clients(self.register.named_count()) {
            Some(active) => active,
            None => self.register.accounts().map(|(key, ..)| key).collect(),
        };
        for key in keys {
            if let Some(number) = self.register.account_of(key) {
                let (count, _) = self.memory.of_client(key);
                let account = accounts.entry(Some(number));
                account.or_insert_with(|| of(Some(number), FORMER)).count += count;
                unnamed.count -= count;
            }
        }

        let former = self.register.former_keys(self.height().next());
        for key in former.filter(|key| self.register.account_of(key).is_none()) {
            let (count, _) = self.memory.of_client(key);
            let account = accounts.entry(Some(FORMER_NUMBER));
            account
                .or_insert_with(|| of(Some(FORMER_NUMBER), FORMER))
                .count += count;
            unnamed.count -= count;
        }

        accounts.insert(None, unnamed);
        accounts
    }

    /// Returns the serial number of the account for which the transactions of `key` count.
    fn memory_account(&self, key: &PublicKey) -> Option<u32> {
        if let Some(number) = self.register.account_of(key) {
            return Some(number);
        }

        let charged = self
            .register
            .charged(Charge::Former(*key), self.height().next());
        (charged > 0).then_some(FORMER_NUMBER)
    }

    fn memory_division(&self) -> Division<'_> {
        let division = Division::new(self.parameters.remembered_max.into(), &self.voters);
        division.voted(&self.shares, Resource::Transactions)
    }

    /// Records the charges that arose in the block at `height`. `before` is the register at the
    /// start of that block, and `reserved` comes from its [`MemoryRoom`].
    pub(super) fn charge_memory(
        &mut self,
        before: &Arc<Register>,
        reserved: &BTreeMap<u32, Vec<Height>>,
        height: Height,
    ) {
        let step = u64::from(self.parameters.expiry_blocks_max).div_ceil(ENDS_PER_EXPIRY);
        let mut charges: BTreeMap<(Charge, Height), u64> = BTreeMap::new();
        let mut add = |charge, count, until: Height| {
            let until = match charge {
                Charge::Departed(_) | Charge::Reserve(_) => {
                    Height(until.0.next_multiple_of(step.max(1)))
                }
                // The register limits the number of these marks, so they need no rounding.
                Charge::Former(_) | Charge::Retired(_) | Charge::RetiredByPartners(_) => until,
            };
            *charges.entry((charge, until)).or_default() += count;
        };

        for (member, expiries) in reserved {
            if expiries.is_empty() {
                continue;
            }

            // A later copy in the block can raise a transaction's expiry, so the charge lasts as
            // long as any transaction of the member's keys. A member that is changing its identity
            // has more than one key.
            let keys = before
                .members()
                .filter(|(_, listed)| listed.number == *member);
            let last = keys.map(|(_, listed)| self.memory.of_client(&listed.identity).1);
            let until = expiries.iter().copied().chain(last).max().unwrap_or(height);
            add(Charge::Reserve(*member), expiries.len() as u64, until);
        }

        // Charge for the remembered transactions of each key that has changed its account.
        if before.rules_in_effect().has(Feature::Quotas)
            && !before.shares_names_with(&self.register)
        {
            let after = &self.register;
            let named = before.accounts().map(|(key, number)| (key, Some(number)));
            let unnamed = after.accounts().map(|(key, ..)| (key, None));
            let unnamed = unnamed.filter(|(key, _)| {
                before.account_of(key).is_none()
                    && before.charged(Charge::Former(**key), height) == 0
            });
            let staying: BTreeSet<u32> = after.accounts().map(|(_, number)| number).collect();

            for (key, old) in named.chain(unnamed) {
                let new = after.account_of(key);
                if new == old {
                    continue;
                }
                let (count, last) = self.memory.of_client(key);
                if count == 0 {
                    continue;
                }

                if old.is_none_or(|member| staying.contains(&member)) {
                    add(Charge::Departed(old), count, last);
                }
                if new.is_none()
                    && let Some(retirement) = before.retirement_of(key)
                {
                    add(Charge::Former(*key), 1, last);
                    add(retirement, 1, last);
                }
            }
        }

        for ((charge, until), count) in charges {
            Arc::make_mut(&mut self.register).charge(charge, count, until, height);
        }
    }
}

/// Returns the most transactions that a ledger with this register can remember.
pub(super) fn remembered_most(parameters: &Parameters, register: &Register) -> usize {
    if register.rules_in_effect().has(Feature::Quotas) {
        remembered_ceiling(parameters)
    } else {
        parameters.remembered_max as usize
    }
}
