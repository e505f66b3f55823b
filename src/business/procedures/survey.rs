//! Finds the confidential spaces that reject writes because a reader's key has lost its name.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_api::{SignerEntry, Signers};
use consortium_client::confidential::PRIVATE;
use consortium_committee::MemberId;
use consortium_crypto::PublicKey;
use consortium_records::{ConfidentialSpace, FieldSpace, Query, Space, Who, is_for_fields};

use crate::ledger::{Ledger, RequestError, Scan};

/// A confidential space with its owner.
#[derive(Clone, Debug)]
pub struct Owned {
    pub owner: Who,
    pub(crate) prefix: Bytes,
    pub(crate) id: [u8; 32],
    pub(crate) revision: u32,
    pub(crate) writers: BTreeSet<Who>,
    pub(crate) readers: BTreeMap<PublicKey, Reader>,
}

#[derive(Clone, Debug)]
pub(crate) struct Reader {
    pub(crate) who: Who,
    /// The first epoch that it can read, or 0 if it has no grant.
    pub(crate) first_epoch: u32,
}

/// A reader whose key has lost its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lost {
    pub who: Who,
    pub old: PublicKey,
    /// The key that has the name now, according to the members.
    pub new: Option<PublicKey>,
}

/// A space that rejects writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    pub prefix: Bytes,
    pub owner: Who,
    pub lost: Vec<Lost>,
    pub remedy: Remedy,
}

/// What makes a blocked space accept writes again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The owner can change the readers.
    Repair,
    /// The space must first be handed to another reader, by a vote if an owner has left.
    HandOver { needs_vote: bool },
    /// No reader is left, so only a revoked key could help.
    Nothing,
}

/// Returns the confidential spaces that belong to one of `members` or its clients, or else all.
pub async fn spaces(ledger: &Ledger, members: Option<&[&str]>) -> Result<Vec<Owned>, RequestError> {
    spaces_where(ledger, members, |_| true).await
}

/// Like [`spaces`], without the lists of the keys that read private fields. A key that has lost its
/// name blocks nothing there, because writers ignore it.
pub(crate) async fn users_spaces(
    ledger: &Ledger,
    members: Option<&[&str]>,
) -> Result<Vec<Owned>, RequestError> {
    spaces_where(ledger, members, |prefix| !is_for_fields(prefix)).await
}

async fn spaces_where(
    ledger: &Ledger,
    members: Option<&[&str]>,
    is_selected: fn(&[u8]) -> bool,
) -> Result<Vec<Owned>, RequestError> {
    let scan = Scan::start(ledger).await?;
    let mut listed = scan.spaces(PRIVATE).await?;

    // Field spaces have no pins, and their writers correct the readers by themselves.
    listed.retain(|space| FieldSpace::of(&space.prefix).is_none());

    let mut found = Vec::new();
    for space in listed {
        let is_wanted = |members: &[&str]| space.owner.accounts().any(|own| members.contains(&own));
        if members.is_none_or(is_wanted) && is_selected(&space.prefix) {
            let readers = containing(&scan, space.prefix.clone()).await?;
            found.extend(readers.map(|readers| Owned::new(space, readers)));
        }
    }

    Ok(found)
}

/// Returns the existing confidential space that contains the stored `key`.
pub async fn containing(
    scan: &Scan<'_>,
    key: Bytes,
) -> Result<Option<ConfidentialSpace>, RequestError> {
    let query = Query::confidential(key);
    let space = scan.answer(query).await?.confidential;
    Ok(space.filter(|space| !space.is_removed))
}

pub(crate) async fn has_reading_key(ledger: &Ledger, key: PublicKey) -> Result<bool, RequestError> {
    let scan = Scan::start(ledger).await?;
    let answer = scan.answer(Query::ReadingKeys(vec![key])).await?;
    Ok(!answer.reading_keys.is_empty())
}

/// Returns the blocked spaces of which `key` is a reader.
pub async fn blocked_by(ledger: &Ledger, key: &PublicKey) -> Result<Vec<Blocked>, RequestError> {
    let spaces = users_spaces(ledger, None).await?;
    let names = ledger.signers().await?;

    let read = spaces
        .iter()
        .filter(|owned| owned.readers.contains_key(key));
    Ok(read.filter_map(|owned| owned.blocked(&names)).collect())
}

/// The spaces that are blocked without a member and its clients.
pub struct Departure {
    /// Whether the member has already lost its name. `blocked` then covers all former members.
    pub has_left: bool,
    pub blocked: Vec<Blocked>,
}

pub async fn departure(ledger: &Ledger, id: MemberId) -> Result<Departure, RequestError> {
    let mut names = ledger.signers().await?;
    let mut signers = names.signers.iter();
    let leaving = signers.find(|signer| MemberId::of(&signer.key) == id);
    let leaving = leaving.map(|signer| signer.member.clone());
    names
        .signers
        .retain(|signer| Some(&signer.member) != leaving.as_ref());

    let is_meant = |member: &str| match &leaving {
        Some(leaving) => member == leaving,
        None => names.key_of(member).is_none(),
    };
    let mut spaces = users_spaces(ledger, None).await?;
    spaces.retain(|owned| {
        let mut readers = owned.readers.values();
        readers.any(|reader| reader.who.member().is_some_and(is_meant))
    });

    Ok(Departure {
        has_left: leaving.is_none(),
        blocked: Vec::from_iter(spaces.iter().filter_map(|owned| owned.blocked(&names))),
    })
}

impl Owned {
    fn new(space: Space, confidential: ConfidentialSpace) -> Self {
        let readers = confidential.readers.into_iter().map(|(key, reader)| {
            let who = reader.who;
            let first_epoch = reader.first_epoch;
            (key, Reader { who, first_epoch })
        });

        Self {
            owner: space.owner,
            prefix: confidential.prefix,
            id: confidential.id,
            revision: confidential.revision,
            writers: space.rules.writers,
            readers: readers.collect(),
        }
    }

    pub(crate) fn lost(&self, names: &Signers) -> Vec<Lost> {
        let readers = self.readers.iter().map(|(key, reader)| Lost {
            who: reader.who.clone(),
            old: *key,
            new: names.key_of(&reader.who.to_string()),
        });
        readers.filter(|lost| lost.new != Some(lost.old)).collect()
    }

    /// Returns whether `signer` answers for the space. A member also answers for its clients.
    pub(crate) fn belongs_to(&self, signer: &SignerEntry) -> bool {
        match signer.client {
            Some(_) => self.owner.to_string() == signer.name,
            None => self.owner.accounts().any(|own| own == signer.member),
        }
    }

    /// Returns whether the ledger lets `key` change the readers, as an owner that is a reader.
    pub(crate) fn is_managed_by(&self, key: &PublicKey, names: &Signers) -> bool {
        let is_its = |name: &str| names.key_of(name) == Some(*key);
        self.readers.contains_key(key)
            && (is_its(&self.owner.to_string()) || self.owner.accounts().any(is_its))
    }

    /// Returns the first epoch that `key` can read, or `u32::MAX` if it can read none.
    pub(crate) fn first_epoch(&self, key: &PublicKey) -> u32 {
        let reader = self.readers.get(key);
        let reader = reader.filter(|reader| reader.first_epoch > 0);
        reader.map_or(u32::MAX, |reader| reader.first_epoch)
    }

    /// Returns the members that encrypt for the space, as owners or as writers.
    pub(crate) fn encrypting_members(&self) -> impl Iterator<Item = &str> {
        let writing = self.readers.iter().filter(|(key, reader)| {
            self.writers.iter().any(|writer| match writer {
                Who::Everybody => true,
                Who::Key(writer) => writer == *key,
                Who::Member(member) => reader.who.member() == Some(member),
                Who::Client(..) | _ => reader.who == *writer,
            })
        });
        let writing = writing.filter_map(|(_, reader)| reader.who.member());
        self.owner.accounts().chain(writing)
    }

    /// If the space is blocked, returns why, and what helps.
    pub fn blocked(&self, names: &Signers) -> Option<Blocked> {
        let lost = self.lost(names);
        if lost.is_empty() {
            return None;
        }

        // Every joint owner needs a key that can change the readers.
        let readers = self.readers.keys();
        let managers = readers.filter(|key| self.is_managed_by(key, names));
        let remedy = if managers.count() >= self.owner.accounts().count() {
            Remedy::Repair
        } else if lost.len() == self.readers.len() {
            Remedy::Nothing
        } else {
            let needs_vote = self.owner.accounts().any(|own| names.key_of(own).is_none());
            Remedy::HandOver { needs_vote }
        };

        Some(Blocked {
            prefix: self.prefix.clone(),
            owner: self.owner.clone(),
            lost,
            remedy,
        })
    }
}
