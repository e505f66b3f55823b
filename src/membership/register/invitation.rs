//! Invitations that fix the new member's name, from format 3, and its address, from format 4.
//!
//! A member's name decides which key prefix and which spaces are its own, so the voters should see
//! it. An invitation is voted on before there is a request to join, and on a closed ledger it is
//! the usual way to admit a member. A named invitation is an ordinary ballot to admit a key, whose
//! id also covers the name.
//!
//! Invariants:
//! - A key that was invited under a name can join under no other, and likewise for an address.
//!   Tested by `a_key_that_was_invited_under_a_name_joins_under_no_other` and
//!   `a_key_that_was_invited_with_an_address_joins_with_no_other`.
//! - The ballot is independent of the key's requests, and of the other ballots about the key.
//!   Tested by `votes_for_one_name_count_for_no_other_name_and_for_no_request`.

use std::sync::Arc;

use consortium_blocks::{ADDRESS_BYTES_MAX, NAME_BYTES_MAX, Outcome, is_address};
use consortium_committee::MemberId;
use consortium_crypto::{Digest, Domain, PublicKey};
use consortium_util::{Malformed, Reader};

use super::names::is_signer_name;
use super::operation::{Writer, read_member, read_public, read_text};
use super::{Act, Done, LimitRefusal, Motion, Operation, Place, Refusal, Register, Status};

/// A proposal to admit the holder of a key under one name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Invitation {
    /// The new member's identity key.
    pub identity: PublicKey,
    /// The name under which it may join. It must satisfy [`is_signer_name`].
    pub name: String,
    /// The member that it replaces, if any.
    pub replaces: Option<MemberId>,
    /// The only address with which it may join, if any. It must not be empty, and needs format 4.
    pub address: Option<String>,
}

/// What an invitation requires of the request to join. An empty address requires nothing.
#[derive(Clone, Debug)]
pub(super) struct Terms {
    pub(super) name: String,
    pub(super) address: String,
}

impl Invitation {
    /// Creates a proposal to admit `identity` as `name`, in addition to the current members or in
    /// place of the member `replaces`.
    pub fn new(identity: PublicKey, name: String, replaces: Option<MemberId>) -> Self {
        Self {
            identity,
            name,
            replaces,
            address: None,
        }
    }

    /// Returns the same proposal without the name and the address.
    pub const fn motion(&self) -> Motion {
        match self.replaces {
            Some(old) => Motion::Replace(old, self.identity),
            None => Motion::Invite(self.identity),
        }
    }

    pub(super) fn ballot(&self) -> Digest {
        let bytes = Act::MoveInvitation(self.clone()).to_bytes();
        Digest::of(Domain::Operation, &bytes)
    }

    pub(super) fn write<'a>(&self, out: &'a mut Writer) -> &'a mut Writer {
        out.digest(&self.identity.0).bytes(self.name.as_bytes());
        if let Some(address) = &self.address {
            out.bytes(address.as_bytes());
        }
        match self.replaces {
            Some(old) => out.digest(&old.0),
            None => out,
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>, has_address: bool) -> Result<Self, Malformed> {
        let identity = read_public(reader)?;
        let name = read_text(reader, NAME_BYTES_MAX, is_signer_name)?;

        let is_valid = |text: &str| !text.is_empty() && is_address(text);
        let address = if has_address {
            Some(read_text(reader, ADDRESS_BYTES_MAX, is_valid)?)
        } else {
            None
        };
        let replaces = if reader.is_empty() {
            None
        } else {
            Some(read_member(reader)?)
        };

        Ok(Self {
            identity,
            name,
            replaces,
            address,
        })
    }
}

impl Register {
    /// Returns the name under which the ballot `id` would invite a key, if it fixes one.
    pub fn invited_name(&self, id: &Digest) -> Option<&str> {
        Some(self.roster.as_ref()?.invitations.get(id)?)
    }

    /// Returns the address with which the ballot `id` would invite a key, if it fixes one.
    pub fn invited_address(&self, id: &Digest) -> Option<&str> {
        Some(self.times_and_limits()?.addresses.get(id)?)
    }

    pub(super) fn invited_terms(&self, id: &Digest) -> Option<Terms> {
        Some(Terms {
            name: self.invited_name(id)?.into(),
            address: self.invited_address(id).unwrap_or_default().into(),
        })
    }

    /// Returns the rejection of `operation`, if `signer` asks to join with another address than the
    /// one in its invitation.
    pub(super) fn other_address(
        &self,
        signer: &PublicKey,
        operation: &Operation,
    ) -> Option<Outcome> {
        let Operation::Join(request) = operation else {
            return None;
        };

        let member = self.members.get(&MemberId::of(signer))?;
        let is_other = member.status == Status::Invited && !member.may_join_at(&request.address);
        is_other.then(|| LimitRefusal::OtherAddress.with(member.address.clone()))
    }

    /// Opens the ballot on `invitation` if necessary, and records the signer's approval.
    pub(super) fn move_invitation(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        invitation: Invitation,
    ) -> Result<Done, Refusal> {
        let id = invitation.ballot();
        if !self.is_open(&id, place.height) {
            let motion = invitation.motion();
            let name = invitation.name;
            let address = invitation.address.unwrap_or_default();
            let terms = Terms { name, address };
            let by = self.make_room_for_ballot(place, signer, &motion, Some(&terms))?;
            self.open_ballot(place.height, by, id, motion);

            if let Some(roster) = self.roster.as_mut().map(Arc::make_mut) {
                roster.invitations.insert(id, terms.name);
                if !terms.address.is_empty() {
                    roster
                        .times_and_limits_mut()
                        .addresses
                        .insert(id, terms.address);
                }
            }
        }

        self.vote(place, signer, &id, true)
    }

    /// Forgets the names and addresses of the invitations whose ballots have ended.
    pub(super) fn drop_ended_invitations(&mut self) {
        let is_open = |id: &Digest| self.ballots.contains_key(id);
        let Some(roster) = &mut self.roster else {
            return;
        };
        // `Arc::make_mut` copies a shared roster, so it is called only if something has ended.
        if roster.invitations.keys().all(is_open) {
            return;
        }

        let roster = Arc::make_mut(roster);
        roster.invitations.retain(|id, _| is_open(id));
        roster
            .times_and_limits
            .addresses
            .retain(|id, _| is_open(id));
    }
}
