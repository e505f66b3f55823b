//! Stores the limits that members put on their clients, from format 4.
//!
//! Like a permission, a limit belongs to a name and not to a key. It can be set before the name has
//! a key, and stays when the key is replaced or revoked, so no key is ever briefly without it.

use std::collections::BTreeSet;

use consortium_blocks::{Feature, LedgerRules, NAME_BYTES_MAX, WriteLimit, WriteLimits};
use consortium_crypto::PublicKey;
use consortium_util::{Malformed, Reader};

use super::names::{CLIENTS_PER_MEMBER_MAX, FIRST_CLIENTS_MAX, Holder};
use super::operation::{Writer, read_text};
use super::partners::{FIRST_PARTNER_NUMBER, PARTNER_CLIENTS_MAX};
use super::roster::Roster;
use super::{Refusal, Register};

/// The maximum number of limits of all members together. Each has an equal share of them.
pub(super) const LIMITS_MAX: usize = 8192;
/// The same below format 5.
const EARLIER_LIMITS_MAX: usize = 2048;

pub(super) fn write<'a>(limit: Option<&WriteLimit>, out: &'a mut Writer) -> &'a mut Writer {
    match limit {
        Some(limit) => out.bytes(limit.prefixes().join(",").as_bytes()),
        None => out,
    }
}

pub(super) fn read(reader: &mut Reader<'_>) -> Result<Option<WriteLimit>, Malformed> {
    if reader.is_empty() {
        return Ok(None);
    }

    // `WriteLimit` allows less, so this bound only limits the work of parsing.
    let text = read_text(reader, 8 * NAME_BYTES_MAX, |_| true)?;
    let prefixes = Vec::from_iter(text.split_terminator(',').map(str::to_owned));
    let limit = WriteLimit::try_from(prefixes).or(Err(Malformed))?;
    Malformed::unless(limit.prefixes().join(",") == text)?;
    Ok(Some(limit))
}

impl Roster {
    pub(super) fn limit_of(&self, holder: &Holder) -> Option<&WriteLimit> {
        let name = (holder.number, holder.client.clone()?);
        self.times_and_limits.limits.get(&name)
    }

    /// Sets or lifts the limit of a client of `company`. A partner uses its sponsor's share.
    pub(super) fn set_limit(
        &mut self,
        company: &Holder,
        client: String,
        limit: Option<WriteLimit>,
        rules: LedgerRules,
    ) -> Result<(), Refusal> {
        let name = (company.number, client);
        if self.times_and_limits.limits.get(&name) == limit.as_ref() {
            return Err(Refusal::NoChange);
        }

        let Some(limit) = limit else {
            self.times_and_limits_mut().limits.remove(&name);
            return Ok(());
        };

        let (own_max, all_max) = if rules.has(Feature::ManyClients) {
            (CLIENTS_PER_MEMBER_MAX, LIMITS_MAX)
        } else {
            (FIRST_CLIENTS_MAX, EARLIER_LIMITS_MAX)
        };
        let members = BTreeSet::from_iter(self.names.present.members().map(|holder| holder.number));
        let share = (all_max / members.len().max(1)).clamp(1, own_max);

        let payer = self.names.partners.sponsors.payer(&company.member);
        let sponsored = self.names.partners_of(payer).map(|partner| partner.number);
        let sharers = BTreeSet::from_iter(sponsored.chain([self.names.account(company)]));

        // The limits of members that have gone do not count, and are dropped. Those of a partner
        // are dropped when it is removed.
        let stays = |number: &u32| members.contains(number) || *number >= FIRST_PARTNER_NUMBER;
        let limits = &self.times_and_limits.limits;
        let count = |counts: &dyn Fn(&u32) -> bool| {
            limits.keys().filter(|(number, _)| counts(number)).count()
        };
        let is_full = count(&|number| sharers.contains(number)) >= share
            || count(&stays) >= all_max
            || company.is_of_partner()
                && count(&|number| *number == company.number) >= PARTNER_CLIENTS_MAX;
        if is_full && !limits.contains_key(&name) {
            return Err(Refusal::Full);
        }

        let limits = &mut self.times_and_limits_mut().limits;
        limits.retain(|(number, _), _| stays(number));
        limits.insert(name, limit);
        Ok(())
    }
}

impl Register {
    /// Returns the limit of the named client with this key, if it has one.
    pub fn write_limit(&self, key: &PublicKey) -> Option<&WriteLimit> {
        let roster = self.roster.as_ref()?;
        roster.limit_of(roster.names.present.get(key)?)
    }

    /// Returns the limits of the current companies' client names.
    pub fn write_limits(&self) -> WriteLimits {
        let Some(times_and_limits) = self.times_and_limits() else {
            return WriteLimits::new();
        };
        if times_and_limits.limits.is_empty() {
            return WriteLimits::new();
        }

        let has_partners = times_and_limits
            .limits
            .keys()
            .next_back()
            .is_some_and(|(number, _)| *number >= FIRST_PARTNER_NUMBER);
        let members = self.roster.iter().flat_map(|roster| {
            let partners = has_partners.then(|| roster.names.all_partners());
            roster
                .names
                .present
                .members()
                .chain(partners.into_iter().flatten())
        });
        let members = members.map(|member| {
            let later = times_and_limits
                .limits
                .range((member.number, String::new())..);
            let own = later.take_while(|((number, _), _)| *number == member.number);
            let own = own.map(|((_, client), limit)| (client.clone(), limit.clone()));
            (member.member.clone(), own.collect())
        });
        members.collect()
    }
}
