//! Remembers what a client has seen of each confidential space, so that it notices a takeover.
//!
//! A vote can remove a space or give a reader's name to another key, and a faulty member can serve
//! an old epoch. A client compares each space with its *pin* before it encrypts anything for it.
//! A replacement can have a longer or shorter prefix, so the pins of all prefixes of a key count.
//!
//! Invariants:
//! - Processes that share the files never put an older pin back or lose an approval, unless the
//!   user trusts an older list. Tested by `a_slower_process_does_not_undo_a_faster_one`.
//! - An accepted key gets exactly the standing of the key that it replaces, and brings no other
//!   change with it. Tested by `an_accepted_key_explains_no_other_change`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_confidential::ReadingKey;
use consortium_crypto::{Digest, PublicKey, sha256};
use consortium_records::{ConfidentialSpace, FieldSpace, Who, is_for_fields};
use serde::{Deserialize, Serialize};

use super::memory::Memory;
use super::signatures::{List, Readers};
use super::{ConfidentialError, PRIVATE};
use crate::ClientError;

/// The number of names in a pin above which those of former readers are dropped.
const NAMES_MAX: usize = 256;
const RECREATED: &str = "it was removed and created again";
const UNSIGNED: &str = "its owner has not signed these readers. Either they date from before \
                        format 4, and the owner can sign them by starting an epoch, or the members \
                        are lying";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Pin {
    id: Digest,
    epoch: u32,
    readers: BTreeMap<Who, PublicKey>,
    /// Whether the user has created or trusted the space, so that it supersedes overlapping pins.
    #[serde(default)]
    trusted: bool,
    /// The newest list of readers. An old file may lack it.
    #[serde(default)]
    list: Option<PinnedList>,
    /// The readers whose replacement the user has accepted since that list, with their successors.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    replaced: BTreeMap<PublicKey, PublicKey>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PinnedList {
    revision: u32,
    digest: Digest,
    signed: bool,
    /// The readers for which the client has more than the members' word. Only these may sign the
    /// next list, or get an epoch from this client.
    approved: BTreeSet<PublicKey>,
    /// The readers that the client knows as owners. Only their signature approves a new reader.
    owners: BTreeSet<PublicKey>,
}

/// The reading key to which the client has last granted something for one holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KnownKey {
    pub(super) key: String,
    pub(super) generation: u32,
    pub(super) signed: bool,
}

impl KnownKey {
    pub(super) fn new(key: &ReadingKey, signed: bool) -> Self {
        Self {
            key: hex::encode(key.to_bytes()),
            generation: key.generation(),
            signed,
        }
    }
}

/// The remembered spaces that one space may have replaced without the user's confirmation.
#[derive(Clone, Debug)]
pub(super) struct Predecessors {
    prefix: Bytes,
    /// The digests of their prefixes, which name the pins' files.
    digests: Arc<BTreeSet<Digest>>,
}

impl Predecessors {
    /// Fails if one of them contained `key`.
    pub(super) fn check(&self, key: &[u8]) -> Result<(), ConfidentialError> {
        if self.digests.is_empty() {
            return Ok(());
        }

        let mut prefixes = (PRIVATE.len()..=key.len()).map(|length| &key[..length]);
        let what = match prefixes.find(|prefix| self.digests.contains(&sha256(&[prefix]))) {
            Some(earlier) if self.prefix == earlier => RECREATED.to_owned(),
            Some(earlier) => format!("it has replaced the space {}", earlier.escape_ascii()),
            None => return Ok(()),
        };

        let prefix = self.prefix.clone();
        Err(ConfidentialError::Changed { prefix, what })
    }
}

impl Pin {
    fn of(list: &List, signed: bool, owner: Option<PublicKey>) -> Self {
        let readers = list.readers.iter();
        Self {
            id: list.id,
            epoch: list.epoch,
            readers: readers.map(|(key, who)| (who.clone(), *key)).collect(),
            trusted: false,
            list: Some(PinnedList {
                revision: list.revision,
                digest: list.digest(),
                signed,
                approved: list.readers.keys().copied().collect(),
                owners: owner.into_iter().collect(),
            }),
            replaced: BTreeMap::new(),
        }
    }

    fn is_of(&self, list: &List) -> bool {
        let pinned = self.list.as_ref();
        pinned.is_some_and(|pinned| pinned.digest == list.digest())
    }

    /// Puts `new` in the place of `old`, which had the name `who`.
    fn replace(&mut self, who: &Who, old: PublicKey, new: PublicKey) {
        self.readers.insert(who.clone(), new);
        self.replaced.remove(&new);
        self.replaced.insert(old, new);

        if let Some(list) = &mut self.list {
            for keys in [&mut list.approved, &mut list.owners] {
                if keys.remove(&old) {
                    keys.insert(new);
                }
            }
        }
    }

    /// Describes how `now` contradicts this pin, if it does. A name may have passed to the client's
    /// `own` key, because that gives no secret to anyone else.
    fn contradiction(&self, now: &List, own: &PublicKey) -> Option<String> {
        if now.id != self.id {
            return Some(RECREATED.to_owned());
        }
        if now.epoch < self.epoch {
            let seen = self.epoch;
            let shown = now.epoch;
            return Some(format!(
                "the members show epoch {shown}, but this client has seen epoch {seen}"
            ));
        }

        let mut readers = now.readers.iter().filter(|(key, _)| *key != own);
        let replaced =
            readers.find(|(key, who)| self.readers.get(who).is_some_and(|known| known != *key));
        if let Some((key, who)) = replaced {
            return Some(format!("the reader {who} now has the key {key}"));
        }

        let pinned = self.list.as_ref()?;
        if now.revision <= pinned.revision && now.digest() != pinned.digest {
            let what = "the members show other or older readers than this client has seen";
            return Some(what.to_owned());
        }
        None
    }

    fn approved(&self) -> BTreeSet<PublicKey> {
        match &self.list {
            Some(list) => list.approved.clone(),
            None => self.readers.values().copied().collect(),
        }
    }

    /// Adds the former readers in `earlier`, so that a name cannot return with another key, and the
    /// owners that are still readers.
    fn keeping(mut self, earlier: Self) -> Self {
        self.trusted = earlier.trusted;
        if let Some((now, earlier)) = self.list.as_mut().zip(earlier.list) {
            now.owners
                .extend(earlier.owners.intersection(&now.approved));
        }

        for (who, key) in earlier.readers {
            if self.readers.len() < NAMES_MAX {
                self.readers.entry(who).or_insert(key);
            }
        }
        self
    }
}

/// The pins of one ledger.
#[derive(Debug)]
pub(super) struct Pins(pub(super) Memory);

impl Pins {
    /// Fails if `list` contradicts its pin, and otherwise returns whether it is the pinned one.
    pub(super) fn has(&self, list: &List, own: &PublicKey) -> Result<bool, ConfidentialError> {
        Ok(self
            .consistent(list, own)?
            .is_some_and(|pin| pin.is_of(list)))
    }

    /// Pins a list that the members show, or fails if no reader that the client knows has vouched
    /// for it. `signer` is the reader that has signed it, and `own` is the client's key.
    pub(super) fn advance(
        &self,
        list: &List,
        signer: Option<PublicKey>,
        own: &PublicKey,
        is_strict: bool,
    ) -> Result<(), ConfidentialError> {
        let _exclusive = self.0.lock()?;
        let earlier = self.consistent(list, own)?;
        // Another process may have pinned the list, and approved further keys since.
        if earlier.as_ref().is_some_and(|pin| pin.is_of(list)) {
            return Ok(());
        }

        let pinned = earlier.as_ref().and_then(|pin| pin.list.as_ref());
        if signer.is_none() && (is_strict || pinned.is_some_and(|pinned| pinned.signed)) {
            return Err(changed(list, UNSIGNED.to_owned()));
        }

        // The first signer that the client sees counts as an owner.
        let owners = pinned
            .map(|pinned| &pinned.owners)
            .filter(|owners| !owners.is_empty());
        let owner =
            signer.filter(|key| key == own || owners.is_none_or(|owners| owners.contains(key)));
        let mut now = Pin::of(list, signer.is_some(), owner);

        if let Some(earlier) = earlier {
            let approved = earlier.approved();
            if let Some(signer) = signer.filter(|signer| !approved.contains(signer)) {
                return Err(changed(
                    list,
                    format!("its readers are signed by {signer}, which this client does not know"),
                ));
            }

            // A reader could otherwise add an accomplice, who would outlast its own removal.
            let added = list.readers.iter().find(|(key, _)| !approved.contains(key));
            if let Some(signer) = signer
                && owner.is_none()
                && let Some((_, who)) = added
            {
                let by = &list.readers[&signer];
                let what = format!("{who} was added by {by}, who is not known as an owner");
                return Err(changed(list, what));
            }

            // A thief of the owner's old key could have added one, too.
            if let Some(signer) = signer
                && signer != *own
                && earlier.replaced.values().any(|new| *new == signer)
                && let Some((_, who)) = added
            {
                let by = &list.readers[&signer];
                let what = format!("besides the new key of {by}, it has the new reader {who}");
                return Err(changed(list, what));
            }

            if let Some(unsigned) = now.list.as_mut().filter(|pinned| !pinned.signed) {
                unsigned.approved.retain(|key| approved.contains(key));
            }
            now = now.keeping(earlier);
        }

        Ok(self.write(&list.prefix, &now)?)
    }

    /// Fails unless each reader of `list` is approved or `is_meant`.
    pub(super) fn check_approved(
        &self,
        list: &List,
        is_meant: impl Fn(&PublicKey) -> bool,
    ) -> Result<(), ConfidentialError> {
        if list.is_for_fields() {
            return Ok(());
        }

        let approved = self.read(&list.prefix)?.map(|pin| pin.approved());
        let approved = approved.unwrap_or_default();

        let mut readers = list.readers.iter();
        match readers.find(|(key, _)| !approved.contains(key) && !is_meant(key)) {
            Some((key, who)) => Err(changed(
                list,
                format!("{who} has become a reader with the key {key}, without a signature"),
            )),
            None => Ok(()),
        }
    }

    /// Approves the readers of `list`, for which the client has asked as one of several owners.
    pub(super) fn approve(&self, list: &List) -> Result<(), ClientError> {
        let _exclusive = self.0.lock()?;
        let Some(mut pin) = self.read(&list.prefix)? else {
            return Ok(());
        };

        if let Some(pinned) = &mut pin.list {
            pinned.approved.extend(list.readers.keys());
        }
        self.write(&list.prefix, &pin)
    }

    /// Expects `key` as the reader `who` of the space at `prefix`, and returns whether that space
    /// has a pin.
    pub(super) fn accept(
        &self,
        prefix: &[u8],
        who: &Who,
        key: PublicKey,
    ) -> Result<bool, ClientError> {
        let _exclusive = self.0.lock()?;
        if self.key_of(who)?.is_some_and(|known| known != key) {
            self.0.write(&name_file(who), &key)?;
        }

        let Some(mut pin) = self.read(prefix)? else {
            return Ok(false);
        };
        if let Some(&old) = pin.readers.get(who)
            && old != key
        {
            pin.replace(who, old, key);
            self.write(prefix, &pin)?;
        }
        Ok(true)
    }

    /// Returns whether the client has seen a later epoch or list of `space`.
    pub(super) fn is_ahead_of(&self, space: &ConfidentialSpace) -> bool {
        let Some(pin) = self.read(&space.prefix).unwrap_or_default() else {
            return false;
        };

        let has_later_list = pin.list.is_some_and(|list| list.revision > space.revision);
        pin.id.0 == space.id && (pin.epoch > space.epoch || has_later_list)
    }

    /// Returns the pin for `prefix` if the client has accepted no list since the last one that it
    /// saw on the predecessor. A company's list of the keys that read private fields does not
    /// count, because it is restored together with its clients.
    fn inherited(&self, prefix: &[u8]) -> Result<Option<Pin>, ClientError> {
        let inherited = self.0.read_inherited::<Pin>(&pin_file(prefix))?;
        let Some(last) = inherited.and_then(|pin| pin.list) else {
            return Ok(None);
        };

        let is_last = |pin: &Pin| {
            pin.list
                .as_ref()
                .is_some_and(|now| now.digest == last.digest)
        };
        let pin = self.read(prefix)?;
        Ok(pin.filter(|pin| is_last(pin) && !is_for_fields(prefix)))
    }

    /// Returns whether `list` is older than the inherited pin of its space.
    pub(super) fn is_rolled_back(&self, list: &List) -> Result<bool, ClientError> {
        let Some(pin) = self.inherited(&list.prefix)? else {
            return Ok(false);
        };

        let last = pin.list.as_ref();
        let is_older =
            last.is_some_and(|last| list.revision <= last.revision) || list.epoch < pin.epoch;
        Ok(pin.id == list.id && !pin.is_of(list) && is_older)
    }

    /// Returns whether the inherited pin for the prefix of `list` is that of another space.
    pub(super) fn inherits_other_space(&self, list: &List) -> Result<bool, ClientError> {
        let pin = self.inherited(&list.prefix)?;
        Ok(pin.is_some_and(|pin| pin.id != list.id))
    }

    /// Copies the pin of a rolled back `list` to this ledger, where a further successor would look
    /// for it. Returns the approved readers.
    pub(super) fn inherit(&self, list: &List) -> Result<Readers, ClientError> {
        let _exclusive = self.0.lock()?;
        let Some(pin) = self.read(&list.prefix)? else {
            return Ok(Readers::new());
        };
        self.write(&list.prefix, &pin)?;

        // The pin has no name yet for a reader that the client has approved with a rulebook.
        let mut readers = list.readers.clone();
        readers.retain(|_, who| !pin.readers.contains_key(who));
        readers.extend(pin.readers.iter().map(|(who, key)| (*key, who.clone())));

        let approved = pin.approved();
        readers.retain(|key, _| approved.contains(key));
        Ok(readers)
    }

    /// Returns the remembered spaces other than `space`, unless the user has trusted that one.
    pub(super) fn predecessors(
        &self,
        space: &ConfidentialSpace,
    ) -> Result<Predecessors, ClientError> {
        let own = self.read(&space.prefix)?;
        let is_trusted = own
            .as_ref()
            .is_some_and(|pin| pin.id.0 == space.id && pin.trusted);

        let mut digests = BTreeSet::new();
        if !is_trusted {
            let digest = |name: &String| name.strip_suffix(".json")?.parse::<Digest>().ok();
            digests.extend(self.0.names()?.iter().filter_map(digest));
        }
        if own.is_none_or(|pin| pin.id.0 == space.id) {
            digests.remove(&sha256(&[&space.prefix]));
        }

        // The key of a part is made for its field space, so it cannot be meant for a narrower one.
        // That usually leaves no digest, which saves hashing every prefix of every part.
        if FieldSpace::of(&space.prefix).is_some() {
            let lengths = PRIVATE.len()..=space.prefix.len();
            let around = lengths.map(|length| sha256(&[&space.prefix[..length]]));
            digests = around.filter(|digest| digests.contains(digest)).collect();
        }

        Ok(Predecessors {
            prefix: space.prefix.clone(),
            digests: Arc::new(digests),
        })
    }

    /// Replaces the pin with `list`, and lets it supersede overlapping pins.
    pub(super) fn trust(
        &self,
        list: &List,
        is_signed: bool,
        owner: Option<PublicKey>,
    ) -> Result<(), ClientError> {
        let _exclusive = self.0.lock()?;
        let mut pin = self.updated(list, is_signed, owner);
        pin.trusted = true;
        self.write(&list.prefix, &pin)?;
        self.remember_names(list)
    }

    /// Remembers a list that the client has made itself.
    pub(super) fn update(
        &self,
        list: &List,
        is_signed: bool,
        own: PublicKey,
    ) -> Result<(), ClientError> {
        let _exclusive = self.0.lock()?;
        // Another process may have seen a later list while this one waited for its result.
        let pin = self.read(&list.prefix).unwrap_or_default();
        let pinned = pin.filter(|pin| pin.id == list.id).and_then(|pin| pin.list);
        let is_overtaken = pinned.is_some_and(|pinned| pinned.revision > list.revision);
        if is_overtaken || self.is_rolled_back(list).unwrap_or_default() {
            return Ok(());
        }

        self.write(&list.prefix, &self.updated(list, is_signed, Some(own)))?;
        self.remember_names(list)
    }

    /// Returns the key that `who` had in the last list that the user has made or trusted.
    pub(super) fn key_of(&self, who: &Who) -> Result<Option<PublicKey>, ClientError> {
        self.0.read(&name_file(who))
    }

    fn remember_names(&self, list: &List) -> Result<(), ClientError> {
        if list.is_for_fields() {
            return Ok(());
        }

        for (key, who) in &list.readers {
            self.remember_name(who, key)?;
        }
        Ok(())
    }

    pub(super) fn remember_name(&self, who: &Who, key: &PublicKey) -> Result<(), ClientError> {
        if self.key_of(who).unwrap_or_default() != Some(*key) {
            self.0.write(&name_file(who), key)?;
        }
        Ok(())
    }

    pub(super) fn reading_key(&self, holder: &PublicKey) -> Result<Option<KnownKey>, ClientError> {
        self.0.read(&format!("key-{holder}.json"))
    }

    /// Remembers `key`, unless another process has just remembered a newer signed one.
    pub(super) fn remember_reading_key(
        &self,
        holder: &PublicKey,
        key: &KnownKey,
    ) -> Result<(), ClientError> {
        let _exclusive = self.0.lock()?;
        if let Some(known) = self.reading_key(holder)?
            && known.signed
            && (!key.signed || key.generation < known.generation)
        {
            return Ok(());
        }

        self.0.write(&format!("key-{holder}.json"), key)
    }

    fn updated(&self, list: &List, is_signed: bool, owner: Option<PublicKey>) -> Pin {
        // A damaged file is replaced too.
        let earlier = self.read(&list.prefix).unwrap_or_default();
        match earlier.filter(|pin| pin.id == list.id) {
            Some(earlier) => Pin::of(list, is_signed, owner).keeping(earlier),
            None => Pin::of(list, is_signed, owner),
        }
    }

    /// Returns the pin for the space of `list`, and fails if they contradict each other.
    fn consistent(&self, list: &List, own: &PublicKey) -> Result<Option<Pin>, ConfidentialError> {
        let Some(pin) = self.read(&list.prefix)? else {
            return Ok(None);
        };
        // The pinned list may have a replaced key, which its owner must still be able to remove.
        if pin.is_of(list) {
            return Ok(Some(pin));
        }

        if self.is_rolled_back(list)? {
            let prefix = list.prefix.clone();
            return Err(ConfidentialError::RolledBack { prefix });
        }

        let mut readers = list.readers.iter();
        if let Some((_, who)) = readers.find(|(key, _)| pin.replaced.contains_key(key))
            && list.id == pin.id
        {
            let prefix = list.prefix.clone();
            let who = who.clone();
            return Err(ConfidentialError::RevokedReader { prefix, who });
        }

        match pin.contradiction(list, own) {
            Some(what) => Err(changed(list, what)),
            None => Ok(Some(pin)),
        }
    }

    fn read(&self, prefix: &[u8]) -> Result<Option<Pin>, ClientError> {
        self.0.read(&pin_file(prefix))
    }

    fn write(&self, prefix: &[u8], pin: &Pin) -> Result<(), ClientError> {
        if FieldSpace::of(prefix).is_some() {
            return Ok(());
        }
        self.0.write(&pin_file(prefix), pin)
    }
}

fn pin_file(prefix: &[u8]) -> String {
    format!("{}.json", sha256(&[prefix]))
}

fn name_file(who: &Who) -> String {
    format!("name-{}.json", sha256(&[who.to_string().as_bytes()]))
}

fn changed(list: &List, what: String) -> ConfidentialError {
    let prefix = list.prefix.clone();
    ConfidentialError::Changed { prefix, what }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALICE: (&str, u8) = ("alice", 1);
    const BOB: (&str, u8) = ("bob", 2);
    const CAROL: (&str, u8) = ("carol", 3);

    fn key(number: u8) -> PublicKey {
        PublicKey(Digest([number; 32]))
    }

    fn list(revision: u32, epoch: u32, readers: &[(&str, u8)]) -> List {
        let reader = |(who, number): &(&str, u8)| (key(*number), who.parse().unwrap());
        List {
            prefix: "_private/alice/deals/".into(),
            id: Digest([1; 32]),
            revision,
            epoch,
            check: Digest([epoch as u8; 32]),
            readers: readers.iter().map(reader).collect(),
        }
    }

    /// Returns pins that have seen alice remove bob.
    fn pins(is_signed: bool) -> Pins {
        let pins = Pins(Memory::new(None, Digest::ZERO, None));
        pins.trust(&list(0, 1, &[ALICE, BOB]), is_signed, Some(key(1)))
            .unwrap();
        pins.update(&list(2, 2, &[ALICE]), is_signed, key(1))
            .unwrap();
        pins
    }

    fn verdict(result: Result<(), ConfidentialError>) -> String {
        result.map_or_else(|error| error.to_string(), |()| "accepted".to_owned())
    }

    #[test]
    fn only_a_later_list_that_a_known_reader_has_signed_passes_a_signed_pin() {
        let other_id = List {
            id: Digest([2; 32]),
            ..list(3, 2, &[ALICE])
        };
        for (now, signer, expected) in [
            (list(3, 3, &[ALICE, BOB, CAROL]), Some(1), "accepted"),
            (other_id, Some(1), "created again"),
            (list(3, 1, &[ALICE]), Some(1), "has seen epoch 2"),
            (list(1, 2, &[ALICE, BOB]), Some(1), "older readers"),
            (list(2, 2, &[ALICE, CAROL]), Some(1), "older readers"),
            (list(3, 2, &[("alice", 9)]), Some(9), "alice now has"),
            (list(3, 3, &[ALICE, ("bob", 9)]), Some(1), "bob now has"),
            (list(3, 3, &[ALICE, BOB]), Some(2), "does not know"),
            (list(3, 2, &[ALICE, CAROL]), Some(3), "does not know"),
            (list(3, 2, &[ALICE, CAROL]), None, "has not signed"),
        ] {
            let verdict = verdict(pins(true).advance(&now, signer.map(key), &key(7), false));
            assert!(verdict.contains(expected), "{now:?}: {verdict}");
        }
    }

    #[test]
    fn a_reader_that_is_not_known_as_an_owner_cannot_add_one() {
        let (pins, bob) = (pins(true), Some(key(2)));
        let advance = |list: List, signer| verdict(pins.advance(&list, signer, &key(1), true));
        assert_eq!(advance(list(3, 2, &[ALICE, BOB]), Some(key(1))), "accepted");
        assert_eq!(advance(list(4, 3, &[ALICE, BOB]), bob), "accepted");
        assert!(advance(list(5, 3, &[ALICE, BOB, CAROL]), bob).contains("carol was added by bob"));
        pins.trust(&list(4, 3, &[ALICE, BOB]), true, bob).unwrap();
        assert_eq!(advance(list(5, 3, &[ALICE, BOB, CAROL]), bob), "accepted");
    }

    #[test]
    fn an_accepted_key_explains_no_other_change() {
        const NEW_ALICE: (&str, u8) = ("alice", 4);
        const NEW_BOB: (&str, u8) = ("bob", 5);
        let next = |readers: &[(&str, u8)]| list(5, 3, readers);
        let recreated = List {
            id: Digest([2; 32]),
            ..next(&[ALICE, NEW_BOB])
        };

        for (accepted, now, signer, expected) in [
            (NEW_BOB, next(&[ALICE, NEW_BOB]), 1, "accepted"),
            (NEW_BOB, next(&[ALICE, NEW_BOB, CAROL]), 1, "accepted"),
            (NEW_BOB, next(&[ALICE, ("bob", 9)]), 1, "bob now has"),
            (NEW_BOB, next(&[NEW_ALICE, NEW_BOB]), 5, "alice now has"),
            (
                NEW_BOB,
                next(&[ALICE, NEW_BOB, CAROL]),
                5,
                "not known as an owner",
            ),
            (NEW_BOB, next(&[ALICE, BOB]), 2, "has lost its name"),
            (NEW_BOB, list(1, 2, &[ALICE, NEW_BOB]), 1, "older readers"),
            (NEW_BOB, recreated, 1, "created again"),
            (NEW_ALICE, next(&[NEW_ALICE, BOB]), 4, "accepted"),
            (
                NEW_ALICE,
                next(&[NEW_ALICE, BOB, CAROL]),
                4,
                "the new reader carol",
            ),
            (
                NEW_ALICE,
                next(&[ALICE, BOB, CAROL]),
                1,
                "has lost its name",
            ),
            (CAROL, next(&[ALICE, BOB, CAROL]), 3, "does not know"),
        ] {
            let pins = pins(true);
            let before = list(3, 2, &[ALICE, BOB]);
            pins.update(&before, true, key(1)).unwrap();
            let who = accepted.0.parse().unwrap();
            assert_eq!(pins.accept(&before.prefix, &who, key(accepted.1)), Ok(true));

            assert_eq!(pins.has(&before, &key(7)), Ok(true));
            let verdict = verdict(pins.advance(&now, Some(key(signer)), &key(7), true));
            assert!(verdict.contains(expected), "{now:?}: {verdict}");
        }
    }

    #[test]
    fn a_client_needs_only_the_owners_signature_for_its_own_new_key() {
        let now = list(3, 3, &[ALICE, ("bob", 9)]);
        let advance = |signer| verdict(pins(true).advance(&now, signer, &key(9), true));
        assert_eq!(advance(Some(key(1))), "accepted");
        assert!(advance(None).contains("has not signed"));
    }

    #[test]
    fn a_slower_process_does_not_undo_a_faster_one() {
        let home = tempfile::tempdir().unwrap();
        let keystore = crate::Keystore::at(home.path().join("home"));
        let process = || Pins(Memory::new(Some(keystore.clone()), Digest::ZERO, None));
        let revision = |number| list(number, 1, &[ALICE]);
        let pins = process();
        pins.trust(&revision(0), true, Some(key(1))).unwrap();

        std::thread::scope(|scope| {
            for number in 1..=8 {
                scope.spawn(move || {
                    let advanced =
                        process().advance(&revision(number), Some(key(1)), &key(7), true);
                    let verdict = verdict(advanced);
                    assert!(verdict == "accepted" || verdict.contains("older readers"));
                });
            }
        });
        pins.update(&revision(7), true, key(1)).unwrap();
        assert_eq!(
            pins.read(&revision(8).prefix)
                .unwrap()
                .map(|pin| pin.is_of(&revision(8))),
            Some(true)
        );

        let asked = list(9, 1, &[ALICE, BOB]);
        pins.approve(&asked).unwrap();
        process()
            .advance(&revision(8), Some(key(1)), &key(7), true)
            .unwrap();
        assert_eq!(pins.check_approved(&asked, |_| false), Ok(()));
    }

    #[test]
    fn only_a_successor_is_rolled_back_and_only_until_it_has_passed_the_pin() {
        let home = tempfile::tempdir().unwrap();
        let keystore = crate::Keystore::at(home.path().join("home"));
        let ledger = |number: u8| {
            let predecessor = number.checked_sub(1).map(|old| Digest([old; 32]));
            let chain = Digest([number; 32]);
            Pins(Memory::new(Some(keystore.clone()), chain, predecessor))
        };
        let archived = list(0, 1, &[ALICE, BOB]);
        let last = list(2, 2, &[ALICE, CAROL]);
        ledger(0).trust(&archived, true, Some(key(1))).unwrap();
        ledger(0).update(&last, true, key(1)).unwrap();
        assert_eq!(ledger(0).is_rolled_back(&archived), Ok(false));
        assert_eq!(ledger(1).is_rolled_back(&last), Ok(false));

        // The ledger is restored again before the repair has finished.
        assert_eq!(ledger(1).inherit(&archived), Ok(last.readers));
        let pins = ledger(2);
        for step in [archived.clone(), list(1, 2, &[ALICE]), list(2, 3, &[ALICE])] {
            pins.update(&step, true, key(1)).unwrap();
            assert_eq!(pins.is_rolled_back(&step), Ok(true), "{step:?}");
        }

        let passed = list(3, 4, &[ALICE]);
        pins.update(&passed, true, key(1)).unwrap();
        assert_eq!(pins.has(&passed, &key(1)), Ok(true));
        assert_eq!(pins.is_rolled_back(&archived), Ok(false));
    }

    #[test]
    fn a_reader_that_appears_without_a_signature_gets_no_epoch_and_cannot_sign() {
        let (pins, shown) = (pins(false), list(3, 2, &[ALICE, CAROL]));
        assert!(verdict(pins.advance(&shown, None, &key(1), true)).contains("has not signed"));
        assert_eq!(pins.advance(&shown, None, &key(1), false), Ok(()));
        assert_eq!(pins.has(&shown, &key(1)), Ok(true));
        assert!(verdict(pins.check_approved(&shown, |_| false)).contains("carol has become"));
        assert_eq!(pins.check_approved(&shown, |it| *it == key(3)), Ok(()));
        let next = list(4, 3, &[ALICE, CAROL]);
        assert!(
            verdict(pins.advance(&next, Some(key(3)), &key(1), false)).contains("does not know")
        );
        pins.trust(&shown, false, None).unwrap();
        assert_eq!(pins.check_approved(&shown, |_| false), Ok(()));
    }
}
