//! Which member bears the quota of each *partner*, a company that has no member of its own.

use std::collections::{BTreeMap, BTreeSet};

/// The partners of a ledger with their sponsors, all by name. A sponsor may have left since.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sponsors {
    by_partner: BTreeMap<String, String>,
    by_sponsor: BTreeMap<String, BTreeSet<String>>,
    suspended: BTreeSet<String>,
}

impl Sponsors {
    /// Adds `partner`, or moves it to another sponsor. It is then not suspended.
    pub fn set(&mut self, partner: &str, sponsor: &str) {
        self.remove(partner);
        self.by_partner.insert(partner.into(), sponsor.into());
        let own = self.by_sponsor.entry(sponsor.into()).or_default();
        own.insert(partner.into());
    }

    /// Removes `partner`, if it is one.
    pub fn remove(&mut self, partner: &str) {
        self.suspended.remove(partner);
        if let Some(sponsor) = self.by_partner.remove(partner)
            && let Some(own) = self.by_sponsor.get_mut(&sponsor)
        {
            own.remove(partner);
            if own.is_empty() {
                self.by_sponsor.remove(&sponsor);
            }
        }
    }

    /// Records that the sponsor of `partner` has stopped its writes.
    pub fn suspend(&mut self, partner: &str) {
        self.suspended.insert(partner.into());
    }

    /// Returns whether the sponsor of `partner` has stopped its writes.
    pub fn is_suspended(&self, partner: &str) -> bool {
        self.suspended.contains(partner)
    }

    /// Returns whether the ledger has no partner.
    pub fn is_empty(&self) -> bool {
        self.by_partner.is_empty()
    }

    /// Returns the sponsor of `partner`, or `None` if no partner has this name.
    pub fn sponsor_of(&self, partner: &str) -> Option<&str> {
        self.by_partner.get(partner).map(String::as_str)
    }

    /// Returns the account whose share `account` uses, which is its own unless it is a partner.
    pub fn payer<'a>(&'a self, account: &'a str) -> &'a str {
        self.sponsor_of(account).unwrap_or(account)
    }

    /// Iterates over the partners of `sponsor`.
    pub fn partners_of(&self, sponsor: &str) -> impl Iterator<Item = &str> {
        let own = self.by_sponsor.get(sponsor).into_iter();
        own.flatten().map(String::as_str)
    }

    /// Iterates over the partners in order of name, each with its sponsor.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.by_partner.iter();
        pairs.map(|(partner, sponsor)| (partner.as_str(), sponsor.as_str()))
    }

    /// Adds up the amounts that the accounts use, by their payers.
    pub fn by_payer<'a>(
        &'a self,
        used: impl IntoIterator<Item = (&'a str, u64)>,
    ) -> BTreeMap<&'a str, u64> {
        let mut sums = BTreeMap::<&str, u64>::new();
        for (account, amount) in used {
            let sum = sums.entry(self.payer(account)).or_default();
            *sum = sum.saturating_add(amount);
        }
        sums
    }
}
