//! Decides whether an operation on a partner is allowed, and what it changes.
//!
//! Nothing here modifies the register, so a rejected operation cannot leave a trace.

use consortium_committee::{Height, MemberId};
use consortium_crypto::{PublicKey, Verifier};

use super::act::{KEY_REQUEST, PartnerAct};
use super::{
    PARTNER_CLIENTS_MAX, PARTNER_INVITATIONS_MAX, PARTNER_KEYS_MAX, PARTNERS_MAX, SHARES_MIN,
    UNSPONSORED,
};
use crate::register::draft::Refused;
use crate::register::names::{Holder, Names};
use crate::register::quotas::RETIRED_KEYS_FOR_IDENTITY_MAX;
use crate::register::{ClientRefusal, Deed, Entry, NameRequest, PartnerEvent, Refusal, Register};

/// The effect of an operation that has passed its checks.
pub(in crate::register) enum Change {
    Invite {
        name: String,
        key: PublicKey,
        sponsor: String,
    },
    Withdraw {
        name: String,
        key: PublicKey,
    },
    Admit {
        name: String,
        key: PublicKey,
        sponsor: String,
    },
    Ask {
        name: String,
        sponsor: Option<String>,
    },
    Sponsor {
        name: String,
        sponsor: String,
    },
    Suspend {
        name: String,
    },
    ReplaceKey {
        name: String,
        key: PublicKey,
    },
    Remove {
        name: String,
    },
}

/// What a transaction sees: the members as of the start of its block, and the names as the previous
/// transaction left them.
pub(in crate::register) struct Context<'a> {
    pub(in crate::register) register: &'a Register,
    pub(in crate::register) names: &'a Names,
    pub(in crate::register) verifier: &'a Verifier,
    pub(in crate::register) height: Height,
}

impl<'a> Context<'a> {
    /// Returns the member or partner whose identity key is `key`.
    pub(in crate::register) fn company(&self, key: &PublicKey) -> Result<&'a Holder, Refusal> {
        if self.names.partner_name(key).is_none() {
            self.register.joined(key)?;
        }
        self.names.present.get(key).ok_or(Refusal::NotListed)
    }

    /// Returns the member whose identity key is `key`, if it has a vote.
    pub(in crate::register) fn voter(&self, key: &PublicKey) -> Result<&'a Holder, Refusal> {
        let company = self.company(key)?;
        if company.is_of_partner() {
            return Err(Refusal::NoVote);
        }
        self.register.voter(key)?;
        Ok(company)
    }

    /// Returns whether `act` takes effect only with the approval of n − f members.
    pub(in crate::register) fn needs_ballot(&self, act: &PartnerAct) -> bool {
        // A name has its rights in the inherited state, so one member must not give it away.
        if let PartnerAct::Invite { name, .. } = act {
            return self.register.founders.have_predecessor
                && self.names.partners.may_be_former(name);
        }
        act.is_motion()
    }

    /// Checks that `signer` may propose `act`, if that can be put to a vote.
    pub(in crate::register) fn check_signer(
        &self,
        signer: &PublicKey,
        act: &PartnerAct,
    ) -> Result<(), Refusal> {
        if let PartnerAct::Invite { sponsor, .. } = act
            && self.voter(signer)?.member != *sponsor
        {
            return Err(Refusal::NotInvited);
        }
        if act.is_motion() {
            self.voter(signer)?;
        }
        Ok(())
    }

    /// Returns the effect of `act`. It has no signer if its ballot has passed.
    pub(in crate::register) fn decide(
        &self,
        signer: Option<&PublicKey>,
        act: &PartnerAct,
    ) -> Result<Change, Refused> {
        let signer = || signer.ok_or(Refusal::NotListed);
        let partners = &self.names.partners;

        match act.clone() {
            PartnerAct::Invite { name, key, sponsor } => {
                self.check_invitation(&name, &key, &sponsor)?;
                Ok(Change::Invite { name, key, sponsor })
            }
            PartnerAct::Withdraw { name, key } => {
                let member = &self.voter(signer()?)?.member;
                if partners.invited.get(&(key, name.clone())) != Some(member) {
                    return Err(Refusal::NotInvited.into());
                }
                Ok(Change::Withdraw { name, key })
            }
            PartnerAct::Join { name } => Ok(self.join(signer()?, name)?),
            PartnerAct::AskSponsor { sponsor } => Ok(self.ask(signer()?, sponsor)?),
            PartnerAct::Sponsor { name } => Ok(self.sponsor(signer()?, name)?),
            PartnerAct::Suspend { name } => {
                let member = &self.voter(signer()?)?.member;
                if partners.sponsors.sponsor_of(&name) != Some(member.as_str()) {
                    return Err(Refusal::NoMember.into());
                }
                if partners.sponsors.is_suspended(&name) {
                    return Err(Refusal::NoChange.into());
                }
                Ok(Change::Suspend { name })
            }
            PartnerAct::ReplaceKey { name_request } => {
                let partner = self.partner(signer()?)?;
                let marks = self.names.retirement(partner);
                self.register.check_retired_keys(
                    marks,
                    self.height,
                    RETIRED_KEYS_FOR_IDENTITY_MAX,
                )?;
                self.replace_key(partner.member.clone(), &name_request)
            }
            PartnerAct::MoveKey { name, name_request } => self.replace_key(name, &name_request),
            PartnerAct::MoveRemoval { name } => {
                self.check_only_partner(&name)?;
                Ok(Change::Remove { name })
            }
        }
    }

    /// Returns what the audit trail records about `change`, before that is applied.
    pub(in crate::register) fn audit_entry(&self, change: &Change) -> Option<Entry> {
        let names = self.names;
        let key_of = |name: &str| names.present.partner(name).map(|(key, _)| key);
        let (event, key, sponsor) = match change {
            Change::Admit { key, sponsor, .. } => {
                (PartnerEvent::Admitted, key, Some(sponsor.as_str()))
            }
            Change::Sponsor { name, sponsor } => (
                PartnerEvent::Sponsored,
                key_of(name)?,
                Some(sponsor.as_str()),
            ),
            Change::Suspend { name } => {
                let sponsor = self.names.partners.sponsors.sponsor_of(name);
                (PartnerEvent::Suspended, key_of(name)?, sponsor)
            }
            Change::ReplaceKey { key, .. } => (PartnerEvent::KeyReplaced, key, None),
            Change::Invite { .. }
            | Change::Withdraw { .. }
            | Change::Ask { .. }
            | Change::Remove { .. } => return None,
        };

        let sponsor = sponsor.and_then(|name| self.names.present.member(name));
        Some(Entry {
            height: self.height,
            by: sponsor.map(MemberId::of),
            member: Some(MemberId::of(key)),
            deed: Deed::Partner(event),
        })
    }

    /// Checks that `partner` may name another client.
    pub(in crate::register) fn check_room_for_client(
        &self,
        partner: &Holder,
    ) -> Result<(), Refusal> {
        if self.names.account(partner) == UNSPONSORED {
            return Err(Refusal::NoSponsor);
        }
        if self.names.present.clients_of(partner.number) >= PARTNER_CLIENTS_MAX {
            return Err(Refusal::Full);
        }
        self.check_room_for_key(self.names.partners.sponsors.payer(&partner.member))
    }

    fn partner(&self, key: &PublicKey) -> Result<&'a Holder, Refusal> {
        let company = self.company(key)?;
        if !company.is_of_partner() {
            return Err(Refusal::AlreadyListed);
        }
        Ok(company)
    }

    fn is_voter(&self, name: &str) -> bool {
        let key = self.names.present.member(name);
        key.is_some_and(|key| self.register.voter(key).is_ok())
    }

    fn check_invitation(&self, name: &str, key: &PublicKey, sponsor: &str) -> Result<(), Refusal> {
        let partners = &self.names.partners;
        if !self.is_voter(sponsor) {
            return Err(Refusal::NoMember);
        }
        self.check_unused(name, key)?;

        // Otherwise another member could admit a key of its own under the name that the sponsor
        // has just told everybody about.
        let is_promised = partners.invited.iter().any(|((_, other), by)| {
            other.eq_ignore_ascii_case(name) && by != sponsor && self.is_voter(by)
        });
        if is_promised {
            return Err(Refusal::NameUsed);
        }
        if partners.invited.contains_key(&(*key, name.to_owned())) {
            return Err(Refusal::AlreadyInvited);
        }
        let open = partners.invited.values().filter(|other| *other == sponsor);
        let promised = partners.used.len() + partners.invited.len();
        if open.count() >= PARTNER_INVITATIONS_MAX || promised >= PARTNERS_MAX {
            return Err(Refusal::Full);
        }
        self.check_room_for_partner(sponsor)
    }

    fn join(&self, key: &PublicKey, name: String) -> Result<Change, Refusal> {
        if self.names.partner_name(key) == Some(name.as_str()) {
            return Err(Refusal::NoChange);
        }

        let sponsor = self.names.partners.invited.get(&(*key, name.clone()));
        let sponsor = sponsor.filter(|sponsor| self.is_voter(sponsor));
        let sponsor = sponsor.ok_or(Refusal::NotInvited)?.clone();
        self.check_unused(&name, key)?;
        self.check_room_for_partner(&sponsor)?;

        let key = *key;
        Ok(Change::Admit { name, key, sponsor })
    }

    fn ask(&self, key: &PublicKey, sponsor: String) -> Result<Change, Refusal> {
        let partners = &self.names.partners;
        let name = self.partner(key)?.member.clone();
        if !self.is_voter(&sponsor) {
            return Err(Refusal::NoMember);
        }

        let is_present = partners.sponsors.sponsor_of(&name) == Some(sponsor.as_str());
        let sponsor = (!is_present).then_some(sponsor);
        if partners.asked.get(&name) == sponsor.as_ref() {
            return Err(Refusal::NoChange);
        }
        Ok(Change::Ask { name, sponsor })
    }

    fn sponsor(&self, key: &PublicKey, name: String) -> Result<Change, Refusal> {
        let partners = &self.names.partners;
        let sponsor = self.voter(key)?.member.clone();
        let (_, partner) = self.names.present.partner(&name).ok_or(Refusal::NoMember)?;

        if partners.sponsors.sponsor_of(&name) == Some(sponsor.as_str()) {
            if !partners.sponsors.is_suspended(&name) {
                return Err(Refusal::NoChange);
            }
            return Ok(Change::Sponsor { name, sponsor });
        }
        if partners.asked.get(&name) != Some(&sponsor) {
            return Err(Refusal::NotInvited);
        }

        self.check_share(
            &sponsor,
            1,
            1 + self.names.present.clients_of(partner.number),
        )?;
        Ok(Change::Sponsor { name, sponsor })
    }

    fn replace_key(&self, name: String, name_request: &NameRequest) -> Result<Change, Refused> {
        let key = name_request.key;
        self.check_only_partner(&name)?;

        // The new key receives the partner's private fields as one of its clients.
        let is_foreign = |holder: &Holder| holder.member != name || holder.client.is_none();
        if self.names.present.get(&key).is_some_and(is_foreign) || self.register.uses(&key) {
            return Err(Refusal::KeyUsed.into());
        }

        let statement = NameRequest::statement(&self.register.chain, KEY_REQUEST, &name);
        if !self
            .verifier
            .is_valid(&key, &statement, &name_request.signature)
        {
            return Err(ClientRefusal::NoConsent.into());
        }
        Ok(Change::ReplaceKey { name, key })
    }

    /// Checks that `name` is a partner that is not also invited as a member. Until such a member
    /// has caught up, only the key connects the two.
    fn check_only_partner(&self, name: &str) -> Result<(), Refusal> {
        let (key, _) = self.names.present.partner(name).ok_or(Refusal::NoMember)?;
        if self.register.get(&MemberId::of(key)).is_some() {
            return Err(Refusal::AlreadyListed);
        }
        Ok(())
    }

    /// Checks that no company has the key or the name, and that no ballot is about to give away the
    /// name. Otherwise one member could take it from under the others' votes.
    fn check_unused(&self, name: &str, key: &PublicKey) -> Result<(), Refusal> {
        let register = self.register;
        if self.names.present.contains_key(key) || register.uses(key) {
            return Err(Refusal::KeyUsed);
        }

        let members = register.members.values().map(|member| &member.name);
        let applicants = register.requests.values().map(|asked| &asked.request.name);
        let invited = register
            .roster
            .iter()
            .flat_map(|roster| roster.invitations.values());
        let mut promised = members.chain(applicants).chain(invited);
        if self.names.is_taken(name) || promised.any(|other| other.eq_ignore_ascii_case(name)) {
            return Err(Refusal::NameUsed);
        }
        Ok(())
    }

    fn check_room_for_partner(&self, sponsor: &str) -> Result<(), Refusal> {
        self.check_share(sponsor, 1, 0)?;
        self.check_room_for_key(sponsor)
    }

    fn check_room_for_key(&self, sponsor: &str) -> Result<(), Refusal> {
        if self.names.present.partner_keys() >= PARTNER_KEYS_MAX {
            return Err(Refusal::Full);
        }
        self.check_share(sponsor, 0, 1)
    }

    /// Checks that the share of `sponsor` has room for so many more partners and keys. Suspended
    /// partners count too, so that a sponsor cannot make room for itself.
    fn check_share(
        &self,
        sponsor: &str,
        more_partners: usize,
        more_keys: usize,
    ) -> Result<(), Refusal> {
        let mut partners = more_partners;
        let mut keys = more_keys;
        for partner in self.names.partners_of(sponsor) {
            partners += 1;
            keys += 1 + self.names.present.clients_of(partner.number);
        }

        // A share shrinks when members join, which must not stop a partner from naming a client.
        let shares = self.register.majority().members.max(SHARES_MIN);
        let has_too_many_partners = more_partners > 0 && partners > PARTNERS_MAX / shares;
        if has_too_many_partners || keys > PARTNER_KEYS_MAX / shares {
            return Err(Refusal::Full);
        }
        Ok(())
    }
}
