//! Compares the closings in an archive's replayed state with the books that the archive has.
//!
//! A member may keep its books apart from its blocks, so an absent book need not be a lost one. It
//! is lost if the ledger says that a member has confirmed it at this location, or if some of its
//! objects remain. The second test also works after the archive was moved, or on another machine.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::{Genesis, NAME_BYTES_MAX};
use consortium_crypto::Digest;
use consortium_offline::ArchiveAudit;
use consortium_records::closed::Source as ClosedSource;
use consortium_records::{Closing, Confirmation, LOCATION_BYTES_MAX, Phase};
use consortium_storage::{Objects, in_parallel};

use crate::{BATCH_BYTES, BookError, Books};

/// A confirmed location of at least this length may have been cut off.
const CUT_LOCATION_BYTES: usize = LOCATION_BYTES_MAX - NAME_BYTES_MAX - 8;

/// The closings and the voting members after an archive's last block.
#[derive(Clone, Debug)]
pub struct ReplayedClosings {
    source: ClosedSource,
    voters: BTreeSet<Arc<str>>,
}

/// A closing whose book cannot be read from an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbsentBook {
    /// The closed prefix.
    pub prefix: Bytes,
    /// The folder in which the archive would have the book.
    pub folder: String,
    /// What is known about the absence.
    pub absence: Absence,
    /// The copies that voting members have confirmed.
    pub keepers: Vec<Confirmation>,
}

/// Why an archive lacks a book.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// A member has confirmed a copy at this location, which is gone or incomplete.
    Confirmed,
    /// Only a part of the book is there.
    Incomplete,
    /// All pages are there, but a successor ledger has not added its anchor yet.
    Inherited,
    /// Nothing shows that the book was ever there.
    Elsewhere,
}

impl ReplayedClosings {
    /// Returns the closings that `audit` has found. Returns `None` if a fault has stopped its
    /// replay, or if the ledger does not run `records`.
    pub fn of(audit: &ArchiveAudit) -> Option<Self> {
        Some(Self {
            source: ClosedSource::of(audit.state.as_deref()?)?,
            voters: audit.voters.clone(),
        })
    }

    /// Returns the books that the archive lacks. `objects` and `books` must be that archive. A book
    /// that has its anchor counts as present, so the caller must verify those.
    ///
    /// # Errors
    ///
    /// Fails only if the archive cannot be read.
    pub fn absent_books(
        &self,
        objects: &Objects,
        books: &Books,
        genesis: &Genesis,
    ) -> Result<Vec<AbsentBook>, BookError> {
        let comparison = Comparison {
            replayed: self,
            objects,
            books,
            genesis,
            location: objects.location(),
        };

        let closings = self.source.closings();
        let absent = in_parallel(&closings, |closing| comparison.absent(closing))?;
        Ok(absent.into_iter().flatten().collect())
    }
}

struct Comparison<'a> {
    replayed: &'a ReplayedClosings,
    objects: &'a Objects,
    books: &'a Books,
    genesis: &'a Genesis,
    location: String,
}

impl Comparison<'_> {
    fn absent(&self, closing: &Closing) -> Result<Option<AbsentBook>, BookError> {
        let Some(content) = &closing.content else {
            return Ok(None);
        };

        // While the members have the entries, a copy may be unfinished or not even begun.
        let mut confirmations = closing.confirmations.iter();
        let is_confirmed = confirmations.any(|copy| is_at(copy, &self.location));
        if (closing.phase < Phase::Dropping && !is_confirmed) || self.has_anchor(closing)? {
            return Ok(None);
        }

        // Cloud consoles create empty objects to represent directories.
        let folder = format!("books/{content}");
        let listed = self.objects.list(&folder)?;

        // A job claims a book before it finds out whether anybody can supply it.
        let is_claim = |name: &str| name.ends_with("/chain") || name.ends_with("/keeper");
        let mut traces = listed.iter().filter(|object| !is_claim(&object.name));
        let has_traces = traces.any(|object| object.bytes > 0);

        let is_successor = self.genesis.successor_of.is_some();
        let absence = if is_successor && has_traces && self.has_pages(closing, content)? {
            Absence::Inherited
        } else if is_confirmed {
            Absence::Confirmed
        } else if has_traces {
            Absence::Incomplete
        } else {
            Absence::Elsewhere
        };

        let voters = &self.replayed.voters;
        let mut keepers = closing.confirmations.clone();
        keepers.retain(|copy| copy.location.is_some() && voters.contains(copy.member.as_str()));
        Ok(Some(AbsentBook {
            prefix: closing.prefix.clone(),
            folder,
            absence,
            keepers,
        }))
    }

    /// Returns whether the archive has an anchor for `closing`, and not only one for a cancelled
    /// closing of its prefix. An invalid anchor counts, because it is reported as a fault anyway.
    fn has_anchor(&self, closing: &Closing) -> Result<bool, BookError> {
        let name = Books::anchor_name(&self.genesis.chain(), &closing.prefix);
        let anchor = match self.books.anchor(&name) {
            Ok((_, anchor)) => anchor,
            Err(BookError::Absent) => return Ok(false),
            Err(BookError::Invalid { .. } | BookError::Unanswered(_)) => return Ok(true),
            Err(error) => return Err(error),
        };

        let root = anchor.header.state.unwrap_or_default();
        let source = ClosedSource::from_anchor(&root, &anchor.map).ok();
        let Some(anchored) = source.and_then(|source| source.closing_of(&closing.prefix)) else {
            return Ok(true);
        };

        // If the archived blocks end early, the cancelled closing is the one in their state.
        let is_newer = anchored.closed_by.time_us > closing.closed_by.time_us;
        Ok(anchored.content == closing.content || is_newer)
    }

    fn has_pages(&self, closing: &Closing, content: &Digest) -> Result<bool, BookError> {
        let source = &self.replayed.source;
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let batch = self.books.read(content, |fetch| {
                source.pages(&closing.prefix, &from, BATCH_BYTES, fetch)
            });
            next = match batch {
                Ok(batch) => batch.next,
                Err(error @ BookError::Objects(_)) => return Err(error),
                Err(_) => return Ok(false),
            };
        }
        Ok(true)
    }
}

/// Returns whether `copy` was confirmed at `location`. The confirmed text may end with its keeper's
/// name in brackets.
fn is_at(copy: &Confirmation, location: &str) -> bool {
    let text = copy.location.as_deref();
    text.is_some_and(|text| names_location(text, &copy.member, location))
}

fn names_location(text: &str, member: &str, location: &str) -> bool {
    let text = text.strip_suffix(&format!(" ({member})")).unwrap_or(text);

    // A long location is cut, and may then end with dots and a digest.
    let start = text.rsplit_once("...").map_or(text, |(start, _)| start);
    text == location || (text.len() >= CUT_LOCATION_BYTES && location.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_names_a_location_with_or_without_its_keeper() {
        let long = format!("host:/{}", "a".repeat(300));
        for (text, location, want) in [
            ("host:/books", "host:/books", true),
            ("host:/books (alice)", "host:/books", true),
            ("host:/books (bob)", "host:/books", false),
            ("other:/books (alice)", "host:/books", false),
            ("host:/books (alice)", "host:/books/2", false),
            (&long[..CUT_LOCATION_BYTES + 5], long.as_str(), true),
            (&format!("{}...0a1b2c3d", &long[..177]), long.as_str(), true),
        ] {
            assert_eq!(names_location(text, "alice", location), want, "{text}");
        }
    }
}
