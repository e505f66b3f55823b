//! Access control: who may create, change and write to spaces, as `docs/reference/records.md`
//! specifies.
//!
//! The rejection texts in this file are part of certified results. Changing one would make members
//! compute different headers.
//!
//! Invariants:
//! - Spaces do not overlap. Enforced by `created`.
//! - Every space has an owner and at least one writer. Enforced by `invalid_reason`.

use bytes::Bytes;
use consortium_application::{Outcome, Signer, Signers, kv};
use consortium_blocks::{Feature, is_signer_name};
use consortium_crypto::{Digest, PublicKey};

use super::write_limits::check_not_read_only;
use crate::encoding::code::{Code, refused};
use crate::encoding::forgettable::digest_in;
use crate::encoding::operation::SpaceChange;
use crate::encoding::space::{Mode, Rules, Space, WRITERS_MAX, Who};
use crate::state::spaces::{SPACES_MAX, Spaces};

impl Spaces {
    /// Validates and returns the space that `signer` wants to create. The caller must check that
    /// the prefix has no entries.
    pub(crate) fn created(
        &self,
        prefix: Bytes,
        rules: Rules,
        signer: &Signer,
        signers: &Signers,
    ) -> Result<Space, Outcome> {
        // Anonymous keys may not create spaces, because anyone could then claim all short prefixes.
        let owner = match signer {
            Signer::Member { member, .. } => Who::Member(member.to_string()),
            Signer::Client { member, name, .. } => {
                Who::Client(member.to_string(), name.to_string())
            }
            Signer::Key(_) | Signer::Vote | _ => {
                let why = "only a member, or a client that it lists, makes a space";
                return Err(refused(Code::Denied, why));
            }
        };

        if let Some(other) = self.overlapping(&prefix) {
            return Err(other.refused(Code::Occupied, "spaces do not overlap"));
        }
        if !signers.rules().has(Feature::Quotas) && self.len() >= SPACES_MAX {
            return Err(kv::outcome(kv::Code::Full, Bytes::new()));
        }

        let space = Space {
            prefix,
            owner,
            rules,
        };
        match invalid_reason(&space, &space.rules.writers, signers) {
            Some(why) => Err(refused(Code::BadRules, why)),
            None => Ok(space),
        }
    }

    /// Validates the change that `signer` wants to make to a space, and returns the changed space.
    /// The caller must check whether it needs a vote.
    pub(crate) fn changed(
        &self,
        prefix: &[u8],
        change: &SpaceChange,
        signer: &Signer,
        signers: &Signers,
    ) -> Result<Space, Outcome> {
        let before = self.owned(prefix, signer)?;

        let mut space = before.clone();
        let Space { owner, rules, .. } = &mut space;
        *owner = change.owner.as_ref().unwrap_or(owner).clone();
        let mut removed = change.remove_writers.iter();
        if let Some(who) = removed.find(|who| !rules.writers.remove(who)) {
            return Err(before.refused(Code::BadRules, &format!("{who} is no writer")));
        }
        rules.writers.extend(change.add_writers.iter().cloned());
        rules.mode = change.mode.unwrap_or(rules.mode);
        rules.keep.versions = change.keep_versions.unwrap_or(rules.keep.versions);
        rules.keep.seconds = change.keep_seconds.unwrap_or(rules.keep.seconds);

        let mut owners = Vec::from_iter(change.owner.clone());
        if let Some(joint) =
            owners.pop_if(|owner| owner.is_joint() && signers.rules().has(Feature::JointOwners))
        {
            if !joint.accounts().is_sorted_by(|one, next| one < next) {
                let why = "joint owners must be sorted and must not be repeated";
                return Err(before.refused(Code::BadRules, why));
            }
            owners.extend(joint.accounts().map(|name| Who::Member(name.to_owned())));
        }

        for owner in &owners {
            check_not_read_only(signers, owner)?;
        }
        let named = change.add_writers.iter().chain(&owners);
        if let Some(why) = invalid_reason(&space, named, signers) {
            return Err(before.refused(Code::BadRules, &why));
        }

        Ok(space)
    }

    /// Checks that `signer` may remove the space (owned key prefix) at `prefix` and leave its
    /// entries. `was_written` is true if the space contains entries.
    pub(crate) fn check_remove(
        &self,
        prefix: &[u8],
        was_written: bool,
        signer: &Signer,
    ) -> Result<(), Outcome> {
        let space = self.owned(prefix, signer)?;
        if was_written && space.rules.is_forgettable {
            return Err(space.refused(Code::Occupied, "nobody could have its values erased"));
        }
        if was_written && *signer != Signer::Vote {
            return Err(space.refused(Code::NeedsVote, "loosening takes the members' vote"));
        }

        Ok(())
    }

    /// Returns the space (owned key prefix) with this `prefix`, if `signer` may act as its owner.
    pub(crate) fn owned(&self, prefix: &[u8], signer: &Signer) -> Result<&Space, Outcome> {
        let none = || refused(Code::NoSpace, "no space has this prefix");
        let space = self.at(prefix).ok_or_else(none)?;
        space.check_owner(signer)?;
        Ok(space)
    }

    /// Checks that `signer` may erase `key`. The key must be in a space (owned key prefix) that
    /// allows erasure, and `signer` must be able to act as its owner.
    pub(crate) fn check_forget(&self, key: &[u8], signer: &Signer) -> Result<(), Outcome> {
        match self.of(key) {
            Some(space) if space.rules.is_forgettable => space.check_owner(signer),
            _ => Err(refused(Code::NoSpace, "the key is in no forgettable space")),
        }
    }
}

/// Returns the reason why `space` is invalid, or `None` if it is valid. The argument `named` lists
/// the writers and the owner that are being added to the space.
fn invalid_reason<'a>(
    space: &Space,
    named: impl IntoIterator<Item = &'a Who>,
    signers: &Signers,
) -> Option<String> {
    let allows_mark = signers.rules().has(Feature::PrivateFields);
    for who in named {
        if allows_mark && who.is_private_fields_mark() && *who != space.owner {
            continue;
        }

        if let Some(name) = who.member()
            && !signers.is_company(name)
        {
            return Some(format!("no member is called {name}"));
        }

        // Reject a client name that contains `/`, `,` or `#`, because no client can have such a
        // name. Also reject the all-zero key, because anyone can sign for it.
        let has_separator = matches!(who, Who::Client(_, name) if name.contains(['/', ',', '#']));
        let is_impossible =
            has_separator || (signers.rules().has(Feature::ReservedNames) && !can_exist(who));
        if is_impossible || *who == Who::Key(PublicKey(Digest::ZERO)) {
            return Some(format!("nobody can be {who}"));
        }
    }

    let rules = &space.rules;
    let exists = |who: &Who| who.member().is_none_or(|name| signers.is_company(name));
    let flaws = [
        (!rules.writers.iter().any(exists), "nobody could write"),
        (rules.writers.len() > WRITERS_MAX, "more than 32 writers"),
        (space.owner == Who::Everybody, "everybody cannot own"),
        (
            rules.is_forgettable && rules.mode == Mode::Grow,
            "a salted digest cannot grow",
        ),
    ];
    let found = flaws.into_iter().find(|(applies, _)| *applies);
    found.map(|(_, why)| why.to_owned())
}

/// Returns whether a client or a key with this name can exist. Format 3 added this check.
fn can_exist(who: &Who) -> bool {
    match who {
        Who::Client(_, name) => is_signer_name(name),
        Who::Key(key) => key.can_be_held(),
        Who::Everybody | Who::Member(_) => true,
    }
}

impl Space {
    /// Checks that `signer` may write in this space.
    pub(crate) fn check_writer(&self, signer: &Signer) -> Result<(), Outcome> {
        if self.rules.writers.iter().any(|who| who.writes_as(signer)) {
            Ok(())
        } else {
            Err(self.refused(Code::Denied, "the signer is none of its writers"))
        }
    }

    /// Checks that the space's rules allow a value to change from `old` to `new`.
    pub(crate) fn check_change(
        &self,
        old: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<(), Outcome> {
        if self.rules.is_forgettable && new.is_some_and(|new| digest_in(new).is_none()) {
            return Err(self.refused(Code::Forgettable, "it takes salted digests, no values"));
        }

        match self.rules.mode {
            mode if mode.allows(old, new) => Ok(()),
            Mode::Grow => Err(self.refused(Code::Fixed, "its entries only grow")),
            Mode::Once | Mode::Change => Err(self.refused(Code::Fixed, "its entries never change")),
        }
    }

    fn check_owner(&self, signer: &Signer) -> Result<(), Outcome> {
        if self.owner.owns_as(signer) {
            Ok(())
        } else {
            Err(self.refused(Code::Denied, "the signer is not its owner"))
        }
    }
}
