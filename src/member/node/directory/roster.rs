//! The part of the membership register that decides which keys may use the API.

use std::collections::BTreeMap;

use consortium_api::statements::ClientGrant;
use consortium_blocks::{Signer, WriteLimit};
use consortium_committee::{Height, MemberId};
use consortium_crypto::PublicKey;
use consortium_membership::register::{Register, Status};

/// A voting or invited member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Company {
    pub(super) name: String,
    pub(super) number: u32,
    pub(super) has_vote: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NamedClient {
    pub(super) name: String,
    /// The identity key of its member, which is in [`Roster::members`].
    pub(super) member: PublicKey,
    pub(super) since: Height,
    pub(super) writes: Option<WriteLimit>,
}

/// The members and their clients after the block at `height`.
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
            if let Signer::Member { key, member } = &named.signer
                && let Some(entry) = register.get(&MemberId::of(key))
            {
                identities.insert(member.clone(), *key);
                let number = entry.number;
                let has_vote = true;
                members.insert(
                    *key,
                    Company {
                        name,
                        number,
                        has_vote,
                    },
                );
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
            members.insert(invited.identity, company);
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
