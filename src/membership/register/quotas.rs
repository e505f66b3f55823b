//! The part of the register that quotas need: the shares that were set by vote, and the charges
//! that the table of remembered transactions cannot show.
//!
//! `consortium_blocks::quota` explains the shares, and the ledger's `memory_shares` module explains
//! the charges. All of this is empty below format 3, and is stored only if it is not empty.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::NAME_BYTES_MAX;
use consortium_blocks::quota::{Resource, Shares, UNNAMED};
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_util::{Malformed, Reader};
use serde::{Deserialize, Serialize};

use super::names::Names;
use super::operation::{Writer, read_bool, read_text};
use super::rows::Fields;
use super::{Refusal, Register};

/// The maximum number of shares that can be set by vote at one time.
pub const VOTED_SHARES_MAX: usize = 1024;
/// A member cannot add a client while this many of its earlier keys have a [`Charge::Former`].
/// That bounds those marks. Only a key with remembered transactions leaves one.
pub(super) const RETIRED_KEYS_MAX: u64 = 256;
/// The same limit for a change of identity. Revoking clients cannot reach it, so that they never
/// keep a member from replacing a leaked identity key.
pub(super) const RETIRED_KEYS_FOR_IDENTITY_MAX: u64 = 2 * RETIRED_KEYS_MAX;

/// A proposal to change the shares of one account.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareChange {
    /// The member's name, or [`UNNAMED`] for the keys without a name.
    pub account: String,
    /// The new share of each resource, or `None` to restore its default. It must not be empty.
    pub shares: BTreeMap<Resource, Option<u64>>,
}

impl ShareChange {
    /// Creates a proposal to give `account` these shares.
    pub fn new(account: String, shares: BTreeMap<Resource, Option<u64>>) -> Self {
        Self { account, shares }
    }

    pub(super) fn write<'a>(&self, out: &'a mut Writer) -> &'a mut Writer {
        out.bytes(self.account.as_bytes());
        out.u8(self.shares.len() as u8);
        for (resource, share) in &self.shares {
            out.u8(*resource as u8).u8(share.is_some().into());
            if let Some(share) = share {
                out.raw(&share.to_le_bytes());
            }
        }
        out
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let is_account = |text: &str| text == UNNAMED || consortium_blocks::is_name(text);
        let account = read_text(reader, NAME_BYTES_MAX, is_account)?;

        let mut shares = BTreeMap::new();
        for _ in 0..reader.u8()? {
            let resource = Resource::ALL.get(usize::from(reader.u8()?));
            let resource = *resource.ok_or(Malformed)?;
            Malformed::unless(shares.keys().all(|earlier| *earlier < resource))?;
            let share = read_bool(reader)?.then(|| reader.u64()).transpose()?;
            shares.insert(resource, share);
        }

        Malformed::unless(!shares.is_empty())?;
        Ok(Self { account, shares })
    }
}

/// A kind of charge for remembered transactions. Members are identified by their serial numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Charge {
    /// The transactions of keys that have left the account of this member, or of the unnamed keys.
    Departed(Option<u32>),
    /// The transactions that used this member's reserve for governance.
    Reserve(u32),
    /// Marks a key that has lost its name while it has remembered transactions.
    Former(PublicKey),
    /// Counts the [`Charge::Former`] marks on keys that belonged to this member.
    Retired(u32),
    /// The same for the keys of the partners that this account paid for. They are counted apart, so
    /// that a partner cannot keep its sponsor from replacing a key.
    RetiredByPartners(u32),
}

/// The voted shares, and the number of transactions of each charge by the height at which it ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Quotas {
    shares: Shares,
    charges: BTreeMap<(Charge, Height), u64>,
}

impl Quotas {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the shares as they would be after `change`. Former members' shares are dropped.
    pub(super) fn changed(&self, change: &ShareChange, names: &Names) -> Result<Self, Refusal> {
        let exists = |account: &str| account == UNNAMED || names.present.member(account).is_some();
        if !exists(&change.account) {
            return Err(Refusal::NoMember);
        }

        let mut after = self.clone();
        for (resource, share) in &change.shares {
            after.shares.set(*resource, &change.account, *share);
        }
        if after == *self {
            return Err(Refusal::NoChange);
        }

        for (resource, account, _) in self
            .shares
            .iter()
            .filter(|(_, account, _)| !exists(account))
        {
            after.shares.set(resource, account, None);
        }
        if after.shares.iter().count() > VOTED_SHARES_MAX {
            return Err(Refusal::Full);
        }
        Ok(after)
    }

    pub(super) fn hash_into(&self, out: &mut Fields<'_>) {
        out.number(self.shares.iter().count() as u64);
        for (resource, account, share) in self.shares.iter() {
            out.number(resource as u64).text(account).number(share);
        }

        out.number(self.charges.len() as u64);
        for ((charge, until), count) in &self.charges {
            match charge {
                Charge::Departed(member) => {
                    out.number(0).number(member.map_or(u64::MAX, u64::from))
                }
                Charge::Reserve(member) => out.number(1).number(u64::from(*member)),
                Charge::Former(key) => out.number(2).raw(key.as_bytes()),
                Charge::Retired(member) => out.number(3).number(u64::from(*member)),
                Charge::RetiredByPartners(payer) => out.number(4).number(u64::from(*payer)),
            };
            out.number(until.0).number(*count);
        }
    }
}

impl Register {
    /// Returns the shares that the members have set by vote.
    pub fn shares(&self) -> Shares {
        let roster = self.roster.as_ref();
        roster.map_or_else(Shares::default, |roster| roster.quotas.shares.clone())
    }

    /// Iterates over the keys that have a name, each with its [`Register::account_of`].
    pub fn accounts(&self) -> impl Iterator<Item = (&PublicKey, u32)> {
        self.roster.iter().flat_map(|roster| {
            let holders = roster.names.present.iter();
            holders.map(|(key, holder)| (key, roster.names.account(holder)))
        })
    }

    /// Iterates over the serial numbers and names of the members that [`Register::accounts`] has.
    pub fn member_accounts(&self) -> impl Iterator<Item = (u32, &str)> {
        let members = self
            .roster
            .iter()
            .flat_map(|roster| roster.names.present.members());
        members.map(|holder| (holder.number, holder.member.as_str()))
    }

    /// Returns the serial number of the member under whose name `key` signs. For the key of a
    /// partner, it is that of the sponsor, or [`UNSPONSORED`](super::UNSPONSORED).
    pub fn account_of(&self, key: &PublicKey) -> Option<u32> {
        let names = &self.roster.as_ref()?.names;
        Some(names.account(names.present.get(key)?))
    }

    /// Returns the charge that counts the mark on `key` once it has lost its present name.
    pub fn retirement_of(&self, key: &PublicKey) -> Option<Charge> {
        let names = &self.roster.as_ref()?.names;
        Some(names.retirement(names.present.get(key)?))
    }

    /// Returns the number of transactions that `charge` has in the block at `height`.
    pub fn charged(&self, charge: Charge, height: Height) -> u64 {
        let range = (charge, height)..=(charge, Height(u64::MAX));
        let roster = self.roster.iter();
        let charges = roster.flat_map(|roster| roster.quotas.charges.range(range.clone()));
        charges.fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    /// Checks that `marks` counts fewer than `limit` earlier keys.
    pub(super) fn check_retired_keys(
        &self,
        marks: Charge,
        height: Height,
        limit: u64,
    ) -> Result<(), Refusal> {
        if self.charged(marks, height) < limit {
            Ok(())
        } else {
            Err(Refusal::Full)
        }
    }

    /// Returns the number of marked earlier keys that all members have in the block at `height`.
    pub(super) fn retired_keys(&self, height: Height) -> u64 {
        let charges = self.roster.iter().flat_map(|roster| &roster.quotas.charges);
        let marks = charges.filter(|((charge, until), _)| {
            matches!(charge, Charge::Retired(_)) && *until >= height
        });
        marks.fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    /// Iterates over the keys that have a [`Charge::Former`] in the block at `height`.
    pub fn former_keys(&self, height: Height) -> impl Iterator<Item = &PublicKey> {
        let charges = self
            .roster
            .iter()
            .flat_map(|roster| roster.quotas.charges.keys());
        let keys = charges.filter_map(move |(charge, until)| match charge {
            Charge::Former(key) => (*until >= height).then_some(key),
            Charge::Departed(_)
            | Charge::Reserve(_)
            | Charge::Retired(_)
            | Charge::RetiredByPartners(_) => None,
        });
        keys.collect::<BTreeSet<_>>().into_iter()
    }

    /// Adds `count` transactions to `charge` up to the height `until`, and drops the charges that
    /// ended below `height`.
    pub fn charge(&mut self, charge: Charge, count: u64, until: Height, height: Height) {
        if let Some(roster) = self.roster.as_mut().map(std::sync::Arc::make_mut) {
            let charges = &mut roster.quotas.charges;
            charges.retain(|(_, until), _| *until >= height);
            let charged = charges.entry((charge, until)).or_default();
            *charged = charged.saturating_add(count);
        }
    }
}
