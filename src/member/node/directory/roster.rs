//! The part of the membership register that decides which keys may use the API.

use std::collections::BTreeMap;

use consortium_api::statements::ClientGrant;
use consortium_blocks::{Signer, WriteLimit};
use consortium_committee::{Height, MemberId};
use consortium_crypto::PublicKey;
use consortium_membership::register::{Register, Status};

/// The share of the partners whose sponsor has left. No member's number or its complement is this.
const UNSPONSORED_SHARE: u32 = 1 << 31;

/// A member or a partner, which may only be invited so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Company {
    pub(super) name: String,
    /// Companies with the same number share the API's rate limit and connections.
    pub(super) number: u32,
    /// Whether it runs a member, and so has an address.
    pub(super) has_vote: bool,
}

impl Company {
    /// Describes a partner. Those of one sponsor have one share together, so that a member gains
    /// little by admitting many. It is not the sponsor's own, which they could otherwise use up.
    fn partner(name: String, sponsor: &str, register: &Register) -> Self {
        let key = register.key_named(sponsor, None);
        let sponsor = key.and_then(|key| register.get(&MemberId::of(&key)));
        Self {
            name,
            number: sponsor.map_or(UNSPONSORED_SHARE, |sponsor| !sponsor.number),
            has_vote: false,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NamedClient {
    pub(super) name: String,
    /// The identity key of its member, which is in [`Roster::members`].
    pub(super) member: PublicKey,
    pub(super) since: Height,
    pub(super) writes: Option<WriteLimit>,
}

/// The companies and their clients after the block at `height`.
#[derive(Clone, Debug, Default)]
pub(super) struct Roster {
    pub(super) height: Height,
    pub(super) members: BTreeMap<PublicKey, Company>,
    pub(super) clients: BTreeMap<PublicKey, NamedClient>,
}

impl Roster {
    pub(super) fn of(height: Height, register: &Register) -> Self {
        let mut members = BTreeMap::new();
        let mut clients = BTreeMap::new();
        let mut identities = BTreeMap::new();

        // The list has each member before its clients.
        for named in register.named() {
            let name = named.signer.name().unwrap_or_default();
            if let Signer::Member { key, member } = &named.signer {
                let entry = register.get(&MemberId::of(key));
                let entry = entry.filter(|entry| entry.status != Status::Invited);
                let company = match (entry, register.partner(member)) {
                    (Some(entry), _) => Company {
                        name,
                        number: entry.number,
                        has_vote: true,
                    },
                    (None, Some(partner)) => Company::partner(name, partner.sponsor, register),
                    (None, None) => continue,
                };
                identities.insert(member.clone(), *key);
                members.insert(*key, company);
            } else if let Signer::Client { key, member, .. } = &named.signer
                && let Some(&member) = identities.get(member)
            {
                let since = named.since;
                clients.insert(
                    *key,
                    NamedClient {
                        name,
                        member,
                        since,
                        writes: register.write_limit(key).cloned(),
                    },
                );
            }
        }

        for (_, invited) in register
            .members()
            .filter(|(_, member)| member.status == Status::Invited)
        {
            let company = Company {
                name: format!("member#{}", invited.number),
                number: invited.number,
                has_vote: false,
            };
            members.entry(invited.identity).or_insert(company);
        }

        // Any key can be invited, so an invitation must not change the entry of a named one.
        for (key, name, sponsor) in register.invited_partners() {
            if !clients.contains_key(key) {
                let company = || Company::partner(format!("invited#{name}"), sponsor, register);
                members.entry(*key).or_insert_with(company);
            }
        }

        Self {
            height,
            members,
            clients,
        }
    }

    pub(super) fn is_voter(&self, identity: &PublicKey) -> bool {
        self.members
            .get(identity)
            .is_some_and(|member| member.has_vote)
    }

    /// Returns the identity that may sign `grant`, if the naming that it refers to is in force.
    pub(super) fn issuer_of(&self, grant: &ClientGrant) -> Option<PublicKey> {
        let client = self.clients.get(&grant.sub)?;
        (client.since == grant.since).then_some(client.member)
    }
}
