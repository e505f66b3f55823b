//! Decides where one chain keeps its own part of a book.
//!
//! The pages of a book never change, so all chains share them. Its keeper, its forgettable values
//! and its erasures differ between a ledger and its successors, and a successor may be a rehearsal
//! that runs beside the real ledger. Each chain therefore claims a *folder* for them. The first one
//! gets the book's own folder, and each later one gets one below it.
//!
//! Invariants:
//! - A chain writes and erases only in its own folder, and only its predecessor's erasures concern
//!   it. Tested by `a_successor_changes_nothing_of_another_chain_and_respects_its_predecessor`.

use bytes::Bytes;
use consortium_blocks::{Genesis, NAME_BYTES_MAX};
use consortium_crypto::Digest;

use super::{BookError, Books, invalid};

/// The length of a chain id in hexadecimal, and of the line feed that an editor adds.
const CLAIM_BYTES_MAX: u64 = 65;

/// What the object says that reserves a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    Absent,
    Of(Digest),
    /// It is not a chain id.
    Damaged,
}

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
    /// Whether that record is damaged, although the rest of the archive proves what it said.
    pub(super) has_damaged_claim: bool,
    /// The folder of the chain's predecessor, which is only read.
    pub(super) inherited: Option<String>,
}

impl Folder {
    /// Returns the name of the object that says whose copy this is.
    pub fn keeper_name(&self) -> String {
        format!("{}/keeper", self.path)
    }

    /// Fails if the chain's claim is damaged. [`Books::claim_folder`] repairs that.
    pub fn check_claim(&self) -> Result<(), BookError> {
        if self.has_damaged_claim {
            return Err(invalid(&claim_name(&self.path), "it is damaged"));
        }
        Ok(())
    }

    /// Returns whether this is the book's own folder, which the first chain gets.
    pub(super) fn is_first(&self) -> bool {
        self.path == first_path(&self.content)
    }
}

impl Books {
    /// Returns the folder that a chain has, or would get, in the book `content` of `prefix`. It
    /// fails with [`BookError::Invalid`] if a claim is damaged, and its chain is unknown.
    pub fn folder(
        &self,
        content: &Digest,
        prefix: &[u8],
        lineage: Lineage,
    ) -> Result<Folder, BookError> {
        let first = first_path(content);
        let later = later_path(content, &lineage.chain);
        let first_claim = self.claim_in(&first)?;
        let owner = match first_claim {
            Claim::Absent => None,
            Claim::Of(chain) => Some(chain),
            Claim::Damaged => Some(self.first_owner(content, prefix)?),
        };

        // A later folder has the chain id in its name, so any claim there is that chain's.
        let owns_first = owner == Some(lineage.chain);
        let own_claim = if owns_first {
            first_claim
        } else {
            self.claim_in(&later)?
        };
        let has_later = !owns_first && own_claim != Claim::Absent;
        let may_take_first =
            owner.is_none() && !has_later && self.may_take_first(content, prefix, lineage)?;
        let is_first = owns_first || may_take_first;

        let mut inherited = None;
        if let Some(predecessor) = &lineage.predecessor {
            let theirs = later_path(content, predecessor);
            if self.claim_in(&theirs)? != Claim::Absent {
                inherited = Some(theirs);
            } else if !is_first && owner.is_none_or(|owner| owner == *predecessor) {
                inherited = Some(first.clone());
            }
        }

        Ok(Folder {
            content: *content,
            lineage,
            path: if is_first { first } else { later },
            is_claimed: owns_first || has_later,
            has_damaged_claim: own_claim == Claim::Damaged,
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
            let name = claim_name(&folder.path);
            if folder.has_damaged_claim {
                self.put(&name, &claim_of(&lineage.chain))?;
            } else if folder.is_claimed {
                return Ok(folder);
            } else {
                self.objects().create(&name, claim_of(&lineage.chain))?;
            }
        }

        let name = claim_name(&first_path(content));
        Err(invalid(&name, "the store does not keep it"))
    }

    /// Returns the chain of the first folder, whose claim is damaged.
    fn first_owner(&self, content: &Digest, prefix: &[u8]) -> Result<Digest, BookError> {
        if let [chain] = self.users_of_first(content, prefix)?[..] {
            return Ok(chain);
        }

        let what = "it is not a chain id, and nothing shows which ledger has claimed the book";
        Err(invalid(&claim_name(&first_path(content)), what))
    }

    /// Returns the chains that have an anchor for `prefix`, but no later folder.
    pub(super) fn users_of_first(
        &self,
        content: &Digest,
        prefix: &[u8],
    ) -> Result<Vec<Digest>, BookError> {
        let mut users = Vec::new();
        for chain in self.chains()? {
            if self.exists(&Self::anchor_name(&chain, prefix))?
                && self.claim_in(&later_path(content, &chain))? == Claim::Absent
            {
                users.push(chain);
            }
        }
        Ok(users)
    }

    fn claim_in(&self, path: &str) -> Result<Claim, BookError> {
        match self.get(&claim_name(path), CLAIM_BYTES_MAX) {
            Ok(None) => Ok(Claim::Absent),
            Ok(Some(text)) => {
                let chain = String::from_utf8_lossy(&text).trim_end().parse();
                Ok(chain.map_or(Claim::Damaged, Claim::Of))
            }
            Err(BookError::Invalid { .. }) => Ok(Claim::Damaged),
            Err(error) => Err(error),
        }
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
