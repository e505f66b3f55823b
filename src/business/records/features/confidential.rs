//! Enforces the rules of confidential spaces, as `docs/reference/confidential.md` specifies.
//!
//! A member has no secret, so it checks only forms, names and numbers: that a value looks like an
//! envelope of the current epoch, and that a grant is addressed to a reader's announced key.
//! Whether either of them opens, or a signature is valid, is for the readers to find out.
//!
//! Invariants:
//! - From format 3, a new space lies under `_private/` exactly if it is confidential. Enforced by
//!   `check_private_prefix`.
//! - A space's owner is among its readers when it is created, handed over or changes its readers.
//!   Enforced by `check_reader` and `check_confidential_change`.
//! - Removing a reader starts an epoch in the same operation. Enforced by `change_readers`.
//! - A grant is replaced only by its reader's own company in a field space, so an owner cannot take
//!   the past away from a reader. Tested by
//!   `a_reader_is_added_first_and_granted_later_and_a_grant_is_never_replaced`.
//! - The rejection texts are part of certified results, so they must not change. Tested by
//!   `a_ledger_of_format_3_has_every_operation_and_code_and_replays_identically`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::{Outcome, Signer, Signers};
use consortium_blocks::Feature;
use consortium_confidential::{self as encryption, Header, PRIVATE, ReadingKey};
use consortium_crypto::{PublicKey, Signature};

use super::step::Step;
use crate::encoding::code::{Code, refused};
use crate::encoding::erasable::{epoch_in, without_epoch};
use crate::encoding::operation::Operation;
use crate::encoding::paid::Paid;
use crate::encoding::reader_operations::{Grant, NewConfidential, READERS_MAX, ReaderChange};
use crate::encoding::reader_rows::{
    AnnouncedKey, ConfidentialSpace, Signed, SpaceReader, StoredGrant, StoredSignature,
};
use crate::encoding::rows::{self, CONFIDENTIAL, GRANT, READING_KEY, SIGNATURE};
use crate::encoding::space::{Mode, Space, Who};
use crate::state::draft::Draft;
use crate::state::spaces::Spaces;

/// Returns whether the removal of the paying account may drop this row. The rows of a space that
/// exists stay, because the account has handed that space over to someone else.
pub(crate) fn may_drop(spaces: &Spaces, paid: &Paid) -> bool {
    let existing = &spaces.confidential;
    match &paid.row[..] {
        [CONFIDENTIAL, prefix @ ..] => existing.at(prefix).is_none(),
        [GRANT, rest @ ..] => rest
            .first_chunk::<32>()
            .is_none_or(|id| !existing.has_id(id)),
        [SIGNATURE, kind, id @ ..] if *kind == Signed::Readers as u8 => {
            id.first_chunk::<32>().is_none_or(|id| !existing.has_id(id))
        }
        _ => true,
    }
}

/// Returns whether the state has any signature, which is impossible before format 4.
pub(crate) fn has_signatures(draft: &mut Draft) -> bool {
    let mut is_found = false;
    draft.rows_of(&rows::row(SIGNATURE, &[]), |_, _| {
        is_found = true;
        false
    });
    is_found
}

/// Returns whether `who` is the name that `key` has now.
pub(super) fn is_named(signers: &Signers, key: &PublicKey, who: &Who) -> bool {
    match (who, signers.name_of(key)) {
        (Who::Member(name), Signer::Member { member, .. }) => *name == *member,
        (Who::Client(..), client) => who.writes_as(&client),
        _ => false,
    }
}

fn invalid(why: impl AsRef<str>) -> Outcome {
    refused(Code::Confidential, why.as_ref().to_owned())
}

/// Checks that the rules of `space` make sense for encrypted values.
fn check_terms(space: &Space, may_be_forgettable: bool) -> Result<(), Outcome> {
    if space.rules.mode == Mode::Grow && space.rules.is_forgettable && may_be_forgettable {
        let why = "a confidential space cannot be append-only";
        return Err(refused(Code::BadRules, why));
    }
    if space.rules.is_forgettable && !may_be_forgettable || space.rules.mode == Mode::Grow {
        let why = "a confidential space cannot be append-only or forgettable";
        return Err(refused(Code::BadRules, why));
    }

    Ok(())
}

impl Step<'_, '_> {
    /// Checks that a new space lies under `_private/` exactly if it is confidential.
    pub(crate) fn check_private_prefix(
        &self,
        prefix: &[u8],
        is_confidential: bool,
    ) -> Result<(), Outcome> {
        let private = PRIVATE.as_bytes();
        let is_allowed = if is_confidential {
            let own = format!("{PRIVATE}{}/", self.signer.account());
            prefix.starts_with(own.as_bytes())
        } else {
            !prefix.starts_with(private) && !private.starts_with(prefix)
        };
        if is_allowed {
            return Ok(());
        }

        Err(invalid(
            "a space under _private/ must have readers, and a space with readers must lie under \
             _private/MEMBER/, where MEMBER is the signer's member",
        ))
    }

    /// Checks that a confidential space keeps suitable rules, and an owner that can read it.
    pub(crate) fn check_confidential_change(
        &self,
        before: &Space,
        after: &Space,
    ) -> Result<(), Outcome> {
        let Some(space) = self.spaces.confidential.at(&after.prefix) else {
            return Ok(());
        };
        check_terms(after, before.rules.is_forgettable)?;

        let reads = |who: &Who| space.readers.values().any(|reader| reader.who == *who);
        let member = |name: &str| Who::Member(name.to_owned());
        let is_read = reads(&after.owner)
            || after.owner.is_joint() && after.owner.accounts().all(|name| reads(&member(name)));
        if after.owner != before.owner && !is_read {
            let why = "every owner must be one of its readers";
            return Err(before.refused(Code::Confidential, why));
        }

        Ok(())
    }

    /// Checks the readers of a new space, and returns the rows to store.
    pub(crate) fn first_readers(
        &mut self,
        space: &Space,
        new: &NewConfidential,
    ) -> Result<Vec<Paid>, Outcome> {
        // A client that does not sign does not know how to keep envelopes out of the blocks.
        check_terms(space, new.signature.is_some())?;
        if encryption::Space::new(new.origin, &space.prefix, new.names, new.id).is_err() {
            return Err(invalid(
                "the prefix of a confidential space can have at most 960 bytes",
            ));
        }

        // Grants are stored by id, so a second space with this id could block those of the first.
        let grants = rows::row(GRANT, &new.id);
        let mut is_used = false;
        self.touch(&grants, false)?;
        self.draft.rows_of(&grants, |_, _| {
            is_used = true;
            false
        });
        if is_used {
            return Err(invalid("another space has had this id"));
        }

        let mut created = ConfidentialSpace {
            prefix: space.prefix.clone(),
            origin: new.origin,
            names: new.names,
            id: new.id,
            created_us: self.block.timestamp_us,
            is_removed: false,
            revision: 0,
            epoch: 1,
            check: new.check,
            readers: BTreeMap::new(),
        };
        self.add_readers(&mut created, &new.readers)?;
        check_everyone_is_granted(&created, new.readers.keys(), &new.grants)?;

        let mut rows = self.rows_with_grants(created, &new.grants)?;
        rows.extend(self.signature_row(Signed::Readers, &new.id, new.signature));
        Ok(rows)
    }

    fn signature_row(
        &self,
        kind: Signed,
        subject: &[u8; 32],
        signature: Option<Signature>,
    ) -> Option<Paid> {
        let content = StoredSignature::content(self.signer.key()?, &signature?);
        Some(Paid::new(kind.row(subject), self.signer, content))
    }

    pub(crate) fn announce_reading_key(
        &mut self,
        key: ReadingKey,
        signature: Option<Signature>,
    ) -> Result<(), Outcome> {
        let Some(own) = self.signer.member().and(self.signer.key()) else {
            let why = "only a member or one of its named clients can announce a reading key";
            return Err(refused(Code::Denied, why));
        };
        self.check_not_removed(None)?;

        let earlier = self.reading_key(own)?;
        let is_only_signed = signature.is_some() && earlier == Some(key);
        if !is_only_signed
            && earlier.is_some_and(|earlier| earlier.generation() >= key.generation())
        {
            return Err(invalid(
                "the signer has already announced a reading key of this or a higher generation",
            ));
        }

        let mut rows = Vec::new();
        if !is_only_signed {
            let stamp = self.stamp();
            let announced = AnnouncedKey { stamp, key };
            rows.push(Paid::new(
                announced.row(),
                self.signer,
                announced.to_content(),
            ));
        }
        rows.extend(self.signature_row(Signed::ReadingKey, own.as_bytes(), signature));

        self.take_paid(&rows)?;
        self.store_paid(rows);
        Ok(())
    }

    /// Changes the readers of a space, starts an epoch, or adds grants.
    pub(crate) fn change_readers(
        &mut self,
        prefix: &Bytes,
        change: &ReaderChange,
    ) -> Result<Bytes, Outcome> {
        let space = match self.field_space_to_change(prefix, change) {
            Some(space) => space.clone(),
            None => self.spaces.owned(prefix, self.signer)?.clone(),
        };
        self.check_not_removed(Some(&space))?;
        let Some(before) = self.spaces.confidential.at(prefix) else {
            return Err(space.refused(Code::Confidential, "it is not confidential"));
        };

        let mut after = before.clone();
        // A key that has only taken over the owner's name knows no secret of the space.
        self.check_reader(&after)?;
        if change.revision != after.revision {
            return Err(invalid(
                "the readers have changed in the meantime: look at them, and then try again",
            ));
        }

        for key in &change.remove {
            if after.readers.remove(key).is_none() {
                return Err(invalid(format!("the key {key} is not a reader")));
            }
        }

        let staying = Vec::from_iter(after.readers.keys().copied());
        self.add_readers(&mut after, &change.add)?;

        if let Some(check) = change.check {
            let next = after.epoch.checked_add(1);
            after.epoch = next.ok_or_else(|| invalid("the space has used up its epochs"))?;
            after.check = check;
            check_everyone_is_granted(&after, staying.iter(), &change.grants)?;
        } else if !change.remove.is_empty() {
            return Err(invalid("removing a reader must start a new epoch"));
        }

        let changes_readers = !change.remove.is_empty() || !change.add.is_empty();
        if changes_readers || change.check.is_some() {
            after.revision = after.revision.wrapping_add(1);
        }

        // An owner that has run out of room can still lock a reader out. It cannot repeat that
        // without end, because adding a reader needs room.
        let is_removal = !change.remove.is_empty()
            && change.add.is_empty()
            && change.grants.iter().all(|grant| grant.epoch == after.epoch);

        let signature = self.signature_row(Signed::Readers, &after.id, change.signature);
        let mut rows = self.rows_with_grants(after, &change.grants)?;
        rows.extend(signature);

        if changes_readers
            && let Some(waiting) = self.wait_for_owners(&space, &intent(prefix, change))
        {
            return Ok(waiting);
        }

        if is_removal {
            self.paid_growth(&rows)?;
        } else {
            self.take_paid(&rows)?;
        }
        self.store_paid(rows);
        Ok(Bytes::new())
    }

    /// Returns what the state keeps of the `value` that an operation has for `key`.
    pub(crate) fn as_stored<'v>(&self, key: &[u8], value: &'v [u8]) -> &'v [u8] {
        if key.starts_with(PRIVATE.as_bytes()) && self.has(Feature::ErasableSecrets) {
            without_epoch(value)
        } else {
            value
        }
    }

    /// Checks a write to a key under `_private/`.
    pub(crate) fn check_envelope(&mut self, key: &[u8], new: Option<&[u8]>) -> Result<(), Outcome> {
        let all = &self.spaces.confidential;
        let space = self.spaces.of(key);
        let found = space.and_then(|space| Some((space, all.at(&space.prefix)?)));
        let Some((space, confidential)) = found else {
            // Entries from before format 3, and those of a removed space, can still be deleted.
            return match new {
                Some(_) => Err(invalid(
                    "a value under _private/ must be in a confidential space",
                )),
                None => Ok(()),
            };
        };

        let signer = self.signer.key();
        if !signer.is_some_and(|key| confidential.readers.contains_key(key)) {
            let why = "the signer is not one of its readers";
            return Err(space.refused(Code::Confidential, why));
        }

        let Some(value) = new else {
            return Ok(());
        };
        self.check_part(key, space)?;

        let prefix = &space.prefix;
        let names = confidential.names;
        let used = if space.rules.is_forgettable {
            epoch_in(value)
        } else {
            match Header::read(value) {
                Ok(header) if header.names == names => Some(header.epoch),
                _ => None,
            }
        };
        let used = match used {
            Some(epoch) if encryption::Space::has_stored_form(prefix, names, key) => epoch,
            _ => {
                let why = "the value or the name of its key is not encrypted for this space";
                return Err(space.refused(Code::Confidential, why));
            }
        };

        if used != confidential.epoch {
            let current = confidential.epoch;
            let why = format!("the value is for epoch {used}, but the current one is {current}");
            return Err(space.refused(Code::StaleEpoch, &why));
        }

        let id = confidential.id;
        let height = self.block.height;
        if all.are_readers_named(&id, height) {
            return Ok(());
        }

        let mut readers = confidential.readers.iter();
        if let Some((_, lost)) =
            readers.find(|(key, reader)| !is_named(self.signers, key, &reader.who))
        {
            let who = &lost.who;
            let why =
                format!("the key of {who} has lost its name: an owner must remove that reader");
            return Err(space.refused(Code::StaleEpoch, &why));
        }

        self.spaces.confidential.note_readers_named(id, height);
        Ok(())
    }

    fn check_reader(&self, space: &ConfidentialSpace) -> Result<PublicKey, Outcome> {
        match self.signer.key() {
            Some(key) if space.readers.contains_key(key) => Ok(*key),
            _ => Err(invalid(
                "the signer must be a reader of the space, and must remain one",
            )),
        }
    }

    fn reading_key(&mut self, key: &PublicKey) -> Result<Option<ReadingKey>, Outcome> {
        let row = rows::row(READING_KEY, key.as_bytes());
        self.meter.keys(1)?;
        self.touch(&row, false)?;

        let read = |paid: Paid| AnnouncedKey::read(&row, &paid.content);
        let announced = self.draft.paid(&row).map(read).transpose();
        let announced = announced.expect("a stored reading key must decode");
        Ok(announced.map(|announced| announced.key))
    }

    /// Returns the generation of the reading key of `who`, whose key must be `key`.
    fn generation(&mut self, key: &PublicKey, who: &Who) -> Result<u32, Outcome> {
        if !is_named(self.signers, key, who) {
            return Err(invalid(format!(
                "the key {key} does not have the name {who}"
            )));
        }

        let none = || invalid(format!("{who} has not announced a reading key"));
        Ok(self.reading_key(key)?.ok_or_else(none)?.generation())
    }

    fn add_readers(
        &mut self,
        space: &mut ConfidentialSpace,
        added: &BTreeMap<PublicKey, Who>,
    ) -> Result<(), Outcome> {
        for (key, who) in added {
            self.generation(key, who)?;

            let mut readers = space.readers.iter();
            let clash = readers.find(|(other, reader)| (*other == key) != (reader.who == *who));
            if let Some((other, SpaceReader { who, .. })) = clash {
                return Err(invalid(format!(
                    "{who} is a reader with the key {other}: remove that reader first"
                )));
            }

            space.readers.entry(*key).or_insert_with(|| SpaceReader {
                who: who.clone(),
                first_epoch: 0,
            });
            self.check_field_reader(space, who)?;
        }

        if space.readers.len() > READERS_MAX {
            return Err(invalid("a space can have at most 32 readers"));
        }
        Ok(())
    }

    /// Checks `grants` against the changed `space`, and returns their rows and that of the space.
    fn rows_with_grants(
        &mut self,
        mut space: ConfidentialSpace,
        grants: &[Grant],
    ) -> Result<Vec<Paid>, Outcome> {
        let granter = self.check_reader(&space)?;
        let mut rows = Vec::new();
        for same in grants.chunk_by(|one, next| one.reader == next.reader) {
            let key = &same[0].reader;
            let Some(reader) = space.readers.get(key) else {
                return Err(invalid(format!("the key {key} is not a reader")));
            };

            let who = &reader.who;
            let mut first_epoch = reader.first_epoch;
            let generation = self.generation(key, who)?;
            for grant in same {
                if grant.generation != generation {
                    let why = format!("a grant is not for the current reading key of {who}");
                    return Err(invalid(why));
                }

                let stored = StoredGrant {
                    grant: grant.clone(),
                    check: self.check_of(&space, &granter, grant.epoch)?,
                    granter,
                };

                let row = stored.row(&space.id);
                self.meter.keys(1)?;
                self.touch(&row, false)?;
                if self.draft.row(&row).is_none() || self.may_replace_grant(&space, who) {
                    rows.push(Paid::new(row, self.signer, stored.to_content()));
                }

                if first_epoch == 0 || grant.epoch < first_epoch {
                    first_epoch = grant.epoch;
                }
            }

            let entry = space.readers.entry(*key);
            entry.and_modify(|reader| reader.first_epoch = first_epoch);
        }

        rows.push(Paid::new(space.row(), self.signer, space.to_content()));
        Ok(rows)
    }

    /// Returns the check of `epoch`. That of a past epoch is taken from the granter's own grant, so
    /// all readers of an epoch get the same check.
    fn check_of(
        &mut self,
        space: &ConfidentialSpace,
        granter: &PublicKey,
        epoch: u32,
    ) -> Result<[u8; 32], Outcome> {
        if epoch == space.epoch {
            return Ok(space.check);
        }

        let row = rows::grant(&space.id, granter, epoch);
        self.touch(&row, false)?;
        let none = || {
            invalid(format!(
                "the signer has no grant for epoch {epoch} to pass on"
            ))
        };
        let own = self.draft.paid(&row).ok_or_else(none)?;
        let own = StoredGrant::read(&row, &own.content);
        Ok(own.expect("a stored grant must decode").check)
    }
}

/// Checks that each of `readers` gets a grant for the current epoch of `space`.
fn check_everyone_is_granted<'a>(
    space: &ConfidentialSpace,
    mut readers: impl Iterator<Item = &'a PublicKey>,
    grants: &[Grant],
) -> Result<(), Outcome> {
    let current = grants.iter().filter(|grant| grant.epoch == space.epoch);
    let granted = BTreeSet::from_iter(current.map(|grant| grant.reader));
    match readers.find(|key| !granted.contains(key)) {
        Some(key) => Err(invalid(format!(
            "the reader {} has no grant for the new epoch",
            space.readers[key].who
        ))),
        None => Ok(()),
    }
}

/// Encodes what joint owners must agree on. It omits the random bytes, which differ between them.
fn intent(prefix: &Bytes, change: &ReaderChange) -> Vec<u8> {
    let intent = ReaderChange {
        revision: change.revision,
        check: change.check.map(|_| [0; 32]),
        remove: change.remove.clone(),
        add: change.add.clone(),
        grants: Vec::new(),
        signature: None,
    };
    let bytes = Operation::ChangeReaders(prefix.clone(), intent).to_bytes();
    bytes.expect("a part of a decoded operation must encode")
}
