//! Remembers what a client has seen of each confidential space, so that it notices a takeover.
//!
//! A vote can remove a space or give a reader's name to another key, and a faulty member can serve
//! an old epoch. A client compares each space with its *pin* before it encrypts anything for it.
//! A replacement can have a longer or shorter prefix, so the pins of all prefixes of a key count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::{fs, io};

use bytes::Bytes;
use consortium_application::records::{ConfidentialSpace, Who};
use consortium_crypto::{Digest, PublicKey, sha256};
use consortium_util::fs::{FileMode, write_then_rename};
use serde::{Deserialize, Serialize};

use super::{ConfidentialError, PRIVATE};
use crate::error::bad_file;
use crate::keystore::random_bytes;
use crate::{ClientError, Keystore, lock};

/// The number of names in a pin above which those of former readers are dropped.
const NAMES_MAX: usize = 256;
const RECREATED: &str = "it was removed and created again";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Pin {
    id: Digest,
    epoch: u32,
    readers: BTreeMap<Who, PublicKey>,
    /// Whether the user has created or trusted the space, so that it supersedes overlapping pins.
    #[serde(default)]
    trusted: bool,
}

/// The remembered spaces that one space may have replaced without the user's consent.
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
        let what = match prefixes.find(|it| self.digests.contains(&sha256(&[it]))) {
            Some(earlier) if self.prefix == earlier => RECREATED.to_owned(),
            Some(earlier) => format!("it has replaced the space {}", earlier.escape_ascii()),
            None => return Ok(()),
        };
        let prefix = self.prefix.clone();
        Err(ConfidentialError::Changed { prefix, what })
    }
}

impl Pin {
    fn of(space: &ConfidentialSpace) -> Self {
        let readers = space.readers.iter();
        Self {
            id: Digest(space.id),
            epoch: space.epoch,
            readers: readers.map(|(key, it)| (it.who.clone(), *key)).collect(),
            trusted: false,
        }
    }

    /// Describes how `now` contradicts this pin, if it does.
    fn contradiction(&self, now: &Self) -> Option<String> {
        if now.id != self.id {
            return Some(RECREATED.to_owned());
        }
        if now.epoch < self.epoch {
            let (seen, shown) = (self.epoch, now.epoch);
            return Some(format!(
                "the members show epoch {shown}, but this client has seen epoch {seen}"
            ));
        }
        let mut readers = now.readers.iter();
        let (who, key) =
            readers.find(|(who, key)| self.readers.get(who).is_some_and(|it| it != *key))?;
        Some(format!("the reader {who} now has the key {key}"))
    }

    /// Adds the former readers in `earlier`, so that a name cannot return with another key.
    fn keeping(mut self, earlier: Self) -> Self {
        self.trusted = earlier.trusted;
        for (who, key) in earlier.readers {
            if self.readers.len() < NAMES_MAX {
                self.readers.entry(who).or_insert(key);
            }
        }
        self
    }
}

/// The pins of one ledger, in a keystore if there is one and otherwise in memory.
#[derive(Debug)]
pub(super) struct Pins {
    keystore: Option<Keystore>,
    chain: Digest,
    in_memory: Mutex<BTreeMap<Bytes, Pin>>,
}

impl Pins {
    pub(super) fn new(keystore: Option<Keystore>, chain: Digest) -> Self {
        Self {
            keystore,
            chain,
            in_memory: Mutex::default(),
        }
    }

    /// Fails if `space` contradicts its pin, and otherwise brings the pin up to date.
    pub(super) fn check(&self, space: &ConfidentialSpace) -> Result<(), ConfidentialError> {
        let now = Pin::of(space);
        let Some(earlier) = self.read(&space.prefix)? else {
            return Ok(self.write(&space.prefix, now)?);
        };
        if let Some(what) = earlier.contradiction(&now) {
            let prefix = space.prefix.clone();
            return Err(ConfidentialError::Changed { prefix, what });
        }
        let now = now.keeping(earlier.clone());
        if now != earlier {
            self.write(&space.prefix, now)?;
        }
        Ok(())
    }

    /// Returns whether the client has seen a later epoch of `space`.
    pub(super) fn is_ahead_of(&self, space: &ConfidentialSpace) -> bool {
        let pin = self.read(&space.prefix).unwrap_or_default();
        pin.is_some_and(|pin| pin.id.0 == space.id && pin.epoch > space.epoch)
    }

    /// Returns the remembered spaces other than `space`, unless the user has trusted that one.
    pub(super) fn predecessors(
        &self,
        space: &ConfidentialSpace,
    ) -> Result<Predecessors, ClientError> {
        let own = self.read(&space.prefix)?;
        let mut digests = BTreeSet::new();
        if !own
            .as_ref()
            .is_some_and(|it| it.id.0 == space.id && it.trusted)
        {
            digests = self.digests()?;
        }
        if own.is_none_or(|it| it.id.0 == space.id) {
            digests.remove(&sha256(&[&space.prefix]));
        }
        Ok(Predecessors {
            prefix: space.prefix.clone(),
            digests: Arc::new(digests),
        })
    }

    /// Replaces the pin of `space` with what it is now, and lets it supersede overlapping pins.
    pub(super) fn trust(&self, space: &ConfidentialSpace) -> Result<(), ClientError> {
        let mut pin = self.updated(space);
        pin.trusted = true;
        self.write(&space.prefix, pin)
    }

    /// Remembers a change that the client has made to `space`.
    pub(super) fn update(&self, space: &ConfidentialSpace) -> Result<(), ClientError> {
        self.write(&space.prefix, self.updated(space))
    }

    fn updated(&self, space: &ConfidentialSpace) -> Pin {
        // A damaged file is replaced too.
        let earlier = self.read(&space.prefix).unwrap_or_default();
        match earlier.filter(|it| it.id.0 == space.id) {
            Some(earlier) => Pin::of(space).keeping(earlier),
            None => Pin::of(space),
        }
    }

    fn digests(&self) -> Result<BTreeSet<Digest>, ClientError> {
        let Some(keystore) = &self.keystore else {
            let pins = lock(&self.in_memory);
            return Ok(pins.keys().map(|prefix| sha256(&[prefix])).collect());
        };
        let directory = keystore.directory("confidential", &self.chain)?;
        let files = fs::read_dir(&directory).and_then(Iterator::collect);
        let files: Vec<_> = files.map_err(|error| bad_file(&directory, error))?;
        let digest = |file: &fs::DirEntry| {
            file.file_name()
                .to_str()?
                .strip_suffix(".json")?
                .parse()
                .ok()
        };
        Ok(files.iter().filter_map(digest).collect())
    }

    fn path(&self, prefix: &[u8]) -> Result<Option<PathBuf>, ClientError> {
        let path = |keystore: &Keystore| {
            let directory = keystore.directory("confidential", &self.chain)?;
            Ok(directory.join(format!("{}.json", sha256(&[prefix]))))
        };
        self.keystore.as_ref().map(path).transpose()
    }

    fn read(&self, prefix: &[u8]) -> Result<Option<Pin>, ClientError> {
        let Some(path) = self.path(prefix)? else {
            return Ok(lock(&self.in_memory).get(prefix).cloned());
        };
        match fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text)
                .map(Some)
                .map_err(|error| bad_file(&path, format!("the file is damaged: {error}"))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(bad_file(&path, error)),
        }
    }

    fn write(&self, prefix: &Bytes, pin: Pin) -> Result<(), ClientError> {
        let Some(path) = self.path(prefix)? else {
            lock(&self.in_memory).insert(prefix.clone(), pin);
            return Ok(());
        };
        let text = serde_json::to_string_pretty(&pin).expect("a pin should serialize to JSON");
        // Several processes can write at once, so each needs a draft of its own.
        let draft = path.with_extension(format!("{}.draft", hex::encode(random_bytes::<8>()?)));
        write_then_rename(&draft, &path, (text + "\n").as_bytes(), FileMode::OwnerOnly)
            .map_err(|error| bad_file(&path, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pin(id: u8, epoch: u32, readers: &[(&str, u8)]) -> Pin {
        let reader =
            |(who, key): &(&str, u8)| (who.parse().unwrap(), PublicKey(Digest([*key; 32])));
        Pin {
            id: Digest([id; 32]),
            epoch,
            readers: readers.iter().map(reader).collect(),
            trusted: false,
        }
    }

    #[test]
    fn only_new_epochs_and_new_names_pass_a_pin() {
        let pinned = pin(1, 2, &[("alice", 1)]).keeping(pin(1, 1, &[("bob", 2)]));
        for (now, passes) in [
            (pin(1, 2, &[("alice", 1)]), true),
            (pin(1, 3, &[("alice", 1), ("bob", 2), ("carol", 3)]), true),
            (pin(2, 2, &[("alice", 1)]), false),
            (pin(1, 1, &[("alice", 1)]), false),
            (pin(1, 2, &[("alice", 9)]), false),
            (pin(1, 3, &[("alice", 1), ("bob", 9)]), false),
        ] {
            assert_eq!(pinned.contradiction(&now).is_none(), passes, "{now:?}");
        }
    }
}
