//! Decides where one chain keeps its own part of a book.
//!
//! The pages of a book never change, so all chains share them. Its keeper, its forgettable values
//! and its erasures differ between a ledger and its successors, and a successor may be a rehearsal
//! that runs beside the real ledger. Each chain therefore claims a *folder* for them. The first one
//! gets the book's own folder, where release 0.4.0 looks, and each later one gets one below it.
//!
//! Invariants:
//! - A chain writes and erases only in its own folder, and only its predecessor's erasures concern
//!   it. Tested by `a_successor_changes_nothing_of_another_chain_and_respects_its_predecessor`.

use bytes::Bytes;
use consortium_blocks::{Genesis, NAME_BYTES_MAX};
use consortium_crypto::Digest;

use super::{BookError, Books, index_name, values};

/// The length of a chain id in hexadecimal.
const CLAIM_BYTES: u64 = 64;

/// A chain, and the chain whose state it has inherited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lineage {
    /// The chain id.
    pub chain: Digest,
    /// The chain id of its predecessor.
    pub predecessor: Option<Digest>,
}

impl Lineage {
    /// Returns the lineage of the ledger of `genesis`.
    pub fn of(genesis: &Genesis) -> Self {
        Self {
            chain: genesis.chain(),
            predecessor: genesis.successor_of.map(|link| link.chain),
        }
    }
}

/// One chain's part of a book in one archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folder {
    pub(super) content: Digest,
    pub(super) lineage: Lineage,
    pub(super) path: String,
    /// Whether the archive records that this folder is the chain's.
    pub(super) is_claimed: bool,
    /// The folder of the chain's predecessor, which is only read.
    pub(super) inherited: Option<String>,
}

impl Folder {
    /// Returns the name of the object that says whose copy this is.
    pub fn keeper_name(&self) -> String {
        format!("{}/keeper", self.path)
    }

    /// Returns whether this is the folder that release 0.4.0 uses for every chain.
    pub(super) fn is_first(&self) -> bool {
        self.path == first_path(&self.content)
    }
}

impl Books {
    /// Returns the folder that a chain has, or would get, in the book `content` of `prefix`.
    pub fn folder(
        &self,
        content: &Digest,
        prefix: &[u8],
        lineage: Lineage,
    ) -> Result<Folder, BookError> {
        let first = first_path(content);
        let later = later_path(content, &lineage.chain);
        let owner = self.claim_in(&first)?;

        let owns_first = owner.as_ref() == Some(&claim_of(&lineage.chain));
        let has_later = !owns_first && self.claim_in(&later)?.is_some();
        let may_take_first =
            owner.is_none() && !has_later && self.may_take_first(content, prefix, lineage)?;
        let is_first = owns_first || may_take_first;

        let mut inherited = None;
        if let Some(predecessor) = &lineage.predecessor {
            let theirs = later_path(content, predecessor);
            if self.claim_in(&theirs)?.is_some() {
                inherited = Some(theirs);
            } else if !is_first && owner.is_none_or(|owner| owner == claim_of(predecessor)) {
                inherited = Some(first.clone());
            }
        }

        Ok(Folder {
            content: *content,
            lineage,
            path: if is_first { first } else { later },
            is_claimed: owns_first || has_later,
            inherited,
        })
    }

    /// Like [`Books::folder`], but also reserves the folder, so that the chain may write to it.
    pub fn claim_folder(
        &self,
        content: &Digest,
        prefix: &[u8],
        lineage: Lineage,
    ) -> Result<Folder, BookError> {
        // This ends, because a chain can lose the race only for the first folder.
        for _ in 0..3 {
            let folder = self.folder(content, prefix, lineage)?;
            if folder.is_claimed {
                return Ok(folder);
            }

            let name = claim_name(&folder.path);
            self.objects().create(&name, claim_of(&lineage.chain))?;
        }

        let name = claim_name(&first_path(content));
        Err(super::invalid(&name, "the store does not keep it"))
    }

    /// Returns whether a chain may take the first folder, which no chain has claimed.
    fn may_take_first(
        &self,
        content: &Digest,
        prefix: &[u8],
        lineage: Lineage,
    ) -> Result<bool, BookError> {
        if lineage.predecessor.is_none() {
            return Ok(true);
        }

        let keeper = format!("{}/keeper", first_path(content));
        let is_used = self.exists(&index_name(content))?
            || self.exists(&keeper)?
            || self.exists(&values::announcement(content))?;
        if !is_used {
            return Ok(true);
        }

        // Release 0.4.0 has written this book. It is a successor's only if no other chain uses it.
        if !self.exists(&Self::anchor_name(&lineage.chain, prefix))? {
            return Ok(false);
        }
        for other in self.chains()? {
            if other != lineage.chain
                && self.exists(&Self::anchor_name(&other, prefix))?
                && self.claim_in(&later_path(content, &other))?.is_none()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn claim_in(&self, path: &str) -> Result<Option<Bytes>, BookError> {
        self.get(&claim_name(path), CLAIM_BYTES)
    }

    /// Returns the name of the member whose copy this is, if one has claimed it.
    pub fn keeper(&self, folder: &Folder) -> Result<Option<String>, BookError> {
        let name = self.get(&folder.keeper_name(), NAME_BYTES_MAX as u64)?;
        Ok(name.map(|name| String::from_utf8_lossy(&name).into_owned()))
    }

    /// Marks the copy as that of `member`, unless it is another's. Returns whose it is.
    pub fn claim(&self, folder: &Folder, member: &str) -> Result<String, BookError> {
        if let Some(keeper) = self.keeper(folder)? {
            return Ok(keeper);
        }

        let name = folder.keeper_name();
        self.objects().create(&name, member.to_owned().into())?;
        self.keeper(folder)?.ok_or(BookError::Absent)
    }

    /// Marks the copy as that of `member`, if it is still that of the `former` member.
    pub fn take_over(&self, folder: &Folder, former: &str, member: &str) -> Result<(), BookError> {
        let name = folder.keeper_name();
        let objects = self.objects();
        let is_former = || Ok(objects.get(&name, NAME_BYTES_MAX as u64)? == former.as_bytes());
        objects.advance(&name, &member.to_owned().into(), is_former)?;
        Ok(())
    }
}

pub(super) fn first_path(content: &Digest) -> String {
    format!("books/{content}")
}

pub(super) fn later_path(content: &Digest, chain: &Digest) -> String {
    format!("books/{content}/chains/{chain}")
}

fn claim_name(path: &str) -> String {
    format!("{path}/chain")
}

fn claim_of(chain: &Digest) -> Bytes {
    chain.to_string().into()
}
