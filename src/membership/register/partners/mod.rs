//! Partners: the companies that have a name and keys, but no member, from format 7.
//!
//! A partner is not on the list of members, so no view, ballot or upgrade knows of it. Its keys are
//! among the [names](super::names), under a serial number from a range of its own. One member, its
//! *sponsor*, admits it and bears its quota. The sponsor is recorded by name, so a member that
//! replaces it inherits its partners. See `docs/reference/ledger-operations.md`.
//!
//! Invariants:
//! - Only a partner's own key or a ballot can give its name to another key. Tested by
//!   `a_partners_key_changes_only_by_its_own_signature_or_by_a_ballot`.
//! - A partner keeps its name and keys without a sponsor, and gets another only if both agree.
//!   Tested by `a_partner_needs_a_sponsor_but_outlasts_it`.
//! - No member can admit more than its share of partners. Tested by
//!   `one_sponsor_cannot_take_the_room_of_the_others`.

mod act;
mod decision;
mod inheritance;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consortium_blocks::codec::{self, DecodeError, ENCODED_BYTES_MAX};
use consortium_blocks::{LedgerRules, Sponsors};
use consortium_crypto::PublicKey;
use serde::{Deserialize, Serialize};

pub use self::act::PartnerAct;
pub(super) use self::decision::{Change, Context};
pub use self::inheritance::Inheritance;
use super::names::{Holder, Moment, Names};
use super::roster::Roster;
use super::rows::Fields;
use super::{Charge, Register};

/// The number of partners that a ledger can admit in its lifetime. Each voting member can sponsor
/// an equal share of them, but at most a quarter.
pub const PARTNERS_MAX: usize = 8192;
/// The number of keys of all partners and their clients, which is divided in the same way.
pub const PARTNER_KEYS_MAX: usize = 16_384;
/// The number of named clients of one partner.
pub const PARTNER_CLIENTS_MAX: usize = 16;
/// The number of one member's invitations that no partner has accepted yet.
pub const PARTNER_INVITATIONS_MAX: usize = 128;
/// The account of all partners whose sponsor has left or has suspended them. It has no share.
pub const UNSPONSORED: u32 = u32::MAX;
/// The serial number of the first partner. Each member's number takes a ballot, so none gets here.
pub(super) const FIRST_PARTNER_NUMBER: u32 = 1 << 31;
/// A ledger with fewer members leaves room for those that join later.
const SHARES_MIN: usize = 4;

/// The standing of one partner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Partner<'a> {
    /// The name of its last sponsor.
    pub sponsor: &'a str,
    /// Whether it may write, because that sponsor is still a member and has not suspended it.
    pub is_sponsored: bool,
    /// The member that it has asked to become its sponsor.
    pub asked: Option<&'a str>,
}

/// Everything about the partners except their keys. It is stored and hashed only if it is not
/// empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Partners {
    /// The application gets this with each block. [`Partners::encode`] stores it.
    #[serde(skip)]
    pub(super) sponsors: Arc<Sponsors>,
    /// The member that each partner has asked to become its sponsor.
    asked: BTreeMap<String, String>,
    /// The sponsor in each open invitation, by the invited key and name.
    invited: BTreeMap<(PublicKey, String), String>,
    /// Every name that a partner of this ledger has had, in ASCII lower case.
    used: BTreeSet<String>,
    /// On a successor, the other names that companies had on earlier ledgers, in lower case.
    former: BTreeSet<String>,
    /// Whether `former` is complete. It is not if a restore took place below format 7.
    knows_former: bool,
    /// Whether this ledger has received its [`Inheritance`].
    has_inherited: bool,
    /// Whether any operation has changed this since the genesis.
    is_touched: bool,
}

impl Partners {
    pub(super) fn is_empty(&self) -> bool {
        !self.is_touched && !self.has_inherited
    }

    pub(super) fn is_touched(&self) -> bool {
        self.is_touched
    }

    /// Returns whether a partner has or had this name.
    pub(super) fn has_used(&self, name: &str) -> bool {
        self.used.contains(&name.to_ascii_lowercase())
    }

    /// Returns whether a company may have had this name on a predecessor.
    fn may_be_former(&self, name: &str) -> bool {
        !self.knows_former || self.former.contains(&name.to_ascii_lowercase())
    }

    fn remove(&mut self, name: &str) {
        Arc::make_mut(&mut self.sponsors).remove(name);
        self.asked.remove(name);
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let sponsors = self.sponsors.iter();
        let entries = sponsors
            .map(|(partner, sponsor)| (partner, sponsor, self.sponsors.is_suspended(partner)));
        codec::encode(&(self, Vec::from_iter(entries)))
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (mut partners, entries): (Self, Vec<(String, String, bool)>) =
            codec::decode(bytes, ENCODED_BYTES_MAX)?;
        let sponsors = Arc::make_mut(&mut partners.sponsors);
        for (partner, sponsor, is_suspended) in entries {
            sponsors.set(&partner, &sponsor);
            if is_suspended {
                sponsors.suspend(&partner);
            }
        }
        Ok(partners)
    }

    pub(super) fn hash_into(&self, out: &mut Fields<'_>) {
        out.text("partners")
            .number(self.sponsors.iter().count() as u64);
        for (partner, sponsor) in self.sponsors.iter() {
            let asked = self.asked.get(partner).map_or("", String::as_str);
            out.text(partner).text(sponsor).text(asked);
            out.number(self.sponsors.is_suspended(partner).into());
        }

        out.number(self.invited.len() as u64);
        for ((key, name), sponsor) in &self.invited {
            out.raw(key.as_bytes()).text(name).text(sponsor);
        }

        for names in [&self.used, &self.former] {
            out.number(names.len() as u64);
            for name in names {
                out.text(name);
            }
        }
        out.number(self.knows_former.into());
    }
}

impl Names {
    /// Returns the name of the partner whose identity key is `key`.
    pub(super) fn partner_name(&self, key: &PublicKey) -> Option<&str> {
        let holder = self.present.get(key)?;
        (holder.is_of_partner() && holder.client.is_none()).then_some(holder.member.as_str())
    }

    /// Iterates over the entries of the identity keys of all partners.
    pub(super) fn all_partners(&self) -> impl Iterator<Item = &Holder> {
        let names = self.partners.sponsors.iter();
        names.filter_map(|(name, _)| Some(self.present.partner(name)?.1))
    }

    /// Like [`Names::all_partners`], for those of one sponsor.
    pub(super) fn partners_of(&self, sponsor: &str) -> impl Iterator<Item = &Holder> {
        let names = self.partners.sponsors.partners_of(sponsor);
        names.filter_map(|name| Some(self.present.partner(name)?.1))
    }

    /// Returns the serial number of the member that bears the quota of `holder`.
    pub(super) fn account(&self, holder: &Holder) -> u32 {
        if !holder.is_of_partner() {
            return holder.number;
        }
        if self.partners.sponsors.is_suspended(&holder.member) {
            return UNSPONSORED;
        }

        let sponsor = self.partners.sponsors.sponsor_of(&holder.member);
        let sponsor = sponsor.and_then(|name| self.present.get(self.present.member(name)?));
        sponsor.map_or(UNSPONSORED, |sponsor| sponsor.number)
    }

    /// Returns the charge that counts the earlier keys of the company of `holder`.
    pub(super) fn retirement(&self, holder: &Holder) -> Charge {
        if holder.is_of_partner() {
            Charge::RetiredByPartners(self.account(holder))
        } else {
            Charge::Retired(holder.number)
        }
    }

    fn add_partner(&mut self, name: &str, key: PublicKey, sponsor: &str, since: Moment) {
        let partners = &mut self.partners;
        let holder = Holder {
            number: FIRST_PARTNER_NUMBER + partners.used.len() as u32,
            member: name.to_owned(),
            client: None,
            since,
        };

        let is_new = partners.used.insert(name.to_ascii_lowercase());
        assert!(is_new, "a partner's name must be given only once");
        Arc::make_mut(&mut partners.sponsors).set(name, sponsor);
        self.present.insert(key, holder);
    }

    /// Returns the keys of the partner `name` and its clients, and its entry.
    fn keys_of_partner(&self, name: &str) -> (Vec<PublicKey>, Holder) {
        let partner = self.present.partner(name);
        let (identity, holder) =
            partner.expect("the caller must have checked that it is a partner");
        let mut keys = self.present.client_keys(holder.number);
        keys.insert(0, *identity);
        (keys, holder.clone())
    }
}

impl Roster {
    /// Applies `change`, with effect from the position `now`.
    pub(super) fn change_partners(&mut self, change: Change, now: Moment, rules: LedgerRules) {
        let names = Arc::make_mut(&mut self.names);
        let partners = &mut names.partners;
        partners.is_touched = true;

        // The invitations of a member that has gone can no longer be accepted or withdrawn.
        partners
            .invited
            .retain(|_, sponsor| names.present.member(sponsor).is_some());

        match change {
            Change::Invite { name, key, sponsor } => {
                partners.invited.insert((key, name), sponsor);
            }
            Change::Withdraw { name, key } => {
                partners.invited.remove(&(key, name));
            }
            Change::Admit { name, key, sponsor } => {
                partners.invited.retain(|(other_key, other_name), _| {
                    *other_key != key && !other_name.eq_ignore_ascii_case(&name)
                });
                names.add_partner(&name, key, &sponsor, now);
            }
            Change::Ask {
                name,
                sponsor: Some(sponsor),
            } => {
                partners.asked.insert(name, sponsor);
            }
            Change::Ask {
                name,
                sponsor: None,
            } => {
                partners.asked.remove(&name);
            }
            Change::Sponsor { name, sponsor } => {
                // A sponsor that ends a suspension does not cancel a request to another member.
                if partners.asked.get(&name) == Some(&sponsor) {
                    partners.asked.remove(&name);
                }
                Arc::make_mut(&mut partners.sponsors).set(&name, &sponsor);
            }
            Change::Suspend { name } => {
                Arc::make_mut(&mut partners.sponsors).suspend(&name);
            }
            Change::ReplaceKey { name, key } => {
                let (keys, holder) = names.keys_of_partner(&name);
                names.end(&keys[0], now, rules);
                names.end(&key, now, rules);
                names.present.insert(
                    key,
                    Holder {
                        since: now,
                        ..holder
                    },
                );
            }
            Change::Remove { name } => {
                partners.remove(&name);
                let (keys, holder) = names.keys_of_partner(&name);
                for key in &keys {
                    names.end(key, now, rules);
                }
                let limits = &mut self.times_and_limits.limits;
                limits.retain(|(number, _), _| *number != holder.number);
            }
        }
    }
}

impl Register {
    /// Returns the partners with their sponsors. This takes constant time.
    pub fn sponsors(&self) -> Arc<Sponsors> {
        let roster = self.roster.as_ref();
        roster.map_or_else(Arc::default, |roster| {
            Arc::clone(&roster.names.partners.sponsors)
        })
    }

    /// Returns the standing of the partner with this name.
    pub fn partner(&self, name: &str) -> Option<Partner<'_>> {
        let names = &self.roster.as_ref()?.names;
        let (_, holder) = names.present.partner(name)?;
        Some(Partner {
            sponsor: names.partners.sponsors.sponsor_of(name)?,
            is_sponsored: names.account(holder) != UNSPONSORED,
            asked: names.partners.asked.get(name).map(String::as_str),
        })
    }

    /// Returns the name of the partner whose identity key is `key`.
    pub fn partner_name(&self, key: &PublicKey) -> Option<&str> {
        self.roster.as_ref()?.names.partner_name(key)
    }

    /// Iterates over the invitations that partners can accept, as the key, name and sponsor.
    pub fn invited_partners(&self) -> impl Iterator<Item = (&PublicKey, &str, &str)> {
        self.roster.iter().flat_map(|roster| {
            let invited = roster.names.partners.invited.iter();
            let open =
                invited.filter(|(_, sponsor)| roster.names.present.member(sponsor).is_some());
            open.map(|((key, name), sponsor)| (key, name.as_str(), sponsor.as_str()))
        })
    }

    pub(super) fn is_invited_partner(&self, key: &PublicKey) -> bool {
        self.roster.as_ref().is_some_and(|roster| {
            let mut later = roster.names.partners.invited.range((*key, String::new())..);
            later.next().is_some_and(|((invited, _), _)| invited == key)
        })
    }

    /// Gives the name, clients and limits of the partner with the key `identity`, if there is one,
    /// to its member, which has just caught up and has the serial number `number`.
    pub(super) fn promote_partner(&mut self, identity: &PublicKey, number: u32) {
        let Some(name) = self.partner_name(identity).map(str::to_owned) else {
            return;
        };
        let roster = self.roster.as_mut();
        let roster = Arc::make_mut(roster.expect("a ledger with partners must have names"));

        let names = Arc::make_mut(&mut roster.names);
        let (keys, partner) = names.keys_of_partner(&name);
        names.partners.is_touched = true;
        names.partners.remove(&name);
        names.taken.insert(name.to_ascii_lowercase());
        for key in keys {
            if let Some(holder) = names.present.remove(&key) {
                names.present.insert(key, Holder { number, ..holder });
            }
        }

        let limits = &mut roster.times_and_limits.limits;
        let own = Vec::from_iter(limits.extract_if(.., |(owner, _), _| *owner == partner.number));
        limits.extend(
            own.into_iter()
                .map(|((_, client), limit)| ((number, client), limit)),
        );
    }
}
