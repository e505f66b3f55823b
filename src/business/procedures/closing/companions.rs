//! Finds the further closings that belong to a closing of records, and says whose turn each is.
//!
//! The pieces of the records' documents and the parts with their private fields lie under other
//! prefixes, and each company owns the parts that it has written. A run joins those closings that
//! have begun, and begins those that its members own. The `archive` jobs do so too.
//!
//! Invariants:
//! - Documents and parts are closed only once their records are dropped, because until then the
//!   records' closing can be cancelled. The ledger checks that for parts. It does not know whose
//!   documents a space holds, so [`open_records`] checks it for them. Tested by
//!   `a_companion_waits_for_its_records_and_its_owner`.
//! - No run begins to close erasable parts. Their keys are random, so erasing them afterwards needs
//!   a book, which a desk or an application may be unable to reach. Tested by
//!   `a_companion_waits_for_its_records_and_its_owner`.

use bytes::Bytes;
use consortium_client::confidential::PRIVATE;
use consortium_records::{FieldSpace, Phase, Query, Range, Who};
use consortium_rulebook::Rulebook;

use super::{AccessError, Options, Outcome, rulebook};
use crate::ledger::{Ledger, RequestError, Scan};

/// What the rulebook says about a prefix of records.
#[derive(Clone, Debug, Default)]
pub struct Companions {
    /// The prefix of the pieces of their documents.
    pub pieces: Option<Bytes>,
    /// A record outside the prefix whose pieces and parts lie among theirs, as `a/1` does for
    /// `a/1/`. It stays open, so none of them can be closed.
    pub open_record: Option<Bytes>,
    has_private_fields: bool,
}

/// A prefix that is closed together with the records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Companion {
    pub prefix: Bytes,
    /// The member that can begin its closing, or several, separated by commas.
    pub owner: String,
    pub contents: Contents,
    pub has_begun: bool,
    pub turn: Turn,
}

/// When a run takes its steps in the closing of a [`Companion`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    Now,
    /// The closing of the records has not come far enough.
    AfterRecords,
    /// Another company has yet to begin this closing.
    AfterOwner,
    /// The owner has left the ledger, so only a vote can begin this closing.
    AfterVote,
    /// The prefix must be named itself, because it has erasable parts or cannot be cancelled along
    /// with the records.
    OnRequest,
}

/// What a [`Companion`] holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contents {
    Pieces,
    LastingParts,
    ErasableParts,
}

impl Outcome {
    fn is_dropped(&self) -> bool {
        matches!(self, Self::Done(_))
    }
}

impl Companions {
    pub async fn of(ledger: &Ledger, prefix: &[u8]) -> Result<Self, AccessError> {
        let mut found = Self::default();
        let rulebook = rulebook(ledger).await?;
        let Some(space) = rulebook
            .as_ref()
            .and_then(|rulebook| rulebook.space_of(prefix))
        else {
            return Ok(found);
        };

        found.pieces = pieces_of(space, prefix);
        found.has_private_fields = space.has_private_fields();
        if found.pieces.is_some() || found.has_private_fields {
            let scan = Scan::start(ledger).await?;
            found.open_record = open_record_above(&scan, &space.prefix, prefix).await?;
        }
        Ok(found)
    }

    /// Returns the documents' closing, after a run with `options` has had the outcome `records`.
    /// For a cancellation, that is a closing which has begun.
    pub async fn documents(
        &self,
        ledger: &Ledger,
        options: &Options,
        records: &Outcome,
    ) -> Result<Option<Companion>, RequestError> {
        let Some(mut prefix) = self.pieces.clone() else {
            return Ok(None);
        };
        if (self.open_record.is_some() || options.is_by_vote) && !options.is_cancellation {
            return Ok(None);
        }

        let scan = Scan::start(ledger).await?;
        let mut spaces = scan.spaces(prefix.clone()).await?.into_iter();
        let space = spaces.find(|space| prefix.starts_with(&space.prefix));
        let owner = space.map(|space| space.owner);
        let owner = owner.as_ref().and_then(Who::member).unwrap_or_default();

        // If the owner or the run has no member, only the ledger can tell whether the key will do.
        let is_own = owner.is_empty() || options.members.is_empty() || has_member(options, owner);
        let begun = begun_under(&scan, &prefix).await?.pop();
        let has_begun = begun.is_some();
        if !has_begun && !has_entries(&scan, &prefix).await? {
            return Ok(None);
        }

        let turn = if options.is_cancellation {
            let Some(begun) = begun else {
                return Ok(None);
            };

            // A vote concerns one prefix.
            if begun == prefix && !options.is_by_vote {
                Turn::Now
            } else {
                prefix = begun;
                Turn::OnRequest
            }
        } else if options.is_dry_run {
            Turn::Now
        } else {
            let turn = turn_of(Contents::Pieces, records.is_dropped(), has_begun, is_own);
            unless_owner_left(ledger, turn, owner).await?
        };

        let owner = owner.to_owned();
        Ok(Some(Companion {
            prefix,
            owner,
            contents: Contents::Pieces,
            has_begun,
            turn,
        }))
    }

    /// Returns the closings of the parts that any company has written for the records.
    pub async fn parts(
        &self,
        ledger: &Ledger,
        options: &Options,
        records: &Outcome,
    ) -> Result<Vec<Companion>, RequestError> {
        // A vote concerns one prefix, and parts are closed only when it is too late to cancel.
        if !self.has_private_fields || options.is_by_vote || options.is_cancellation {
            return Ok(Vec::new());
        }

        let scan = Scan::start(ledger).await?;
        let begun = begun_under(&scan, PRIVATE.as_bytes()).await?;
        let mut companions = Vec::new();
        for space in scan.spaces(PRIVATE).await? {
            let Some((space, _)) = FieldSpace::of(&space.prefix) else {
                continue;
            };

            let prefix = Bytes::from([&space.prefix()[..], &options.prefix[..]].concat());
            let has_begun = begun.contains(&prefix);
            let is_own = has_member(options, &space.writer);
            if !has_begun {
                if self.open_record.is_some() {
                    continue;
                }

                // Whether another company closes its erasable parts is that company's decision.
                let is_left = space.is_erasable && !is_own;
                let overlaps =
                    |other: &Bytes| other.starts_with(&prefix) || prefix.starts_with(other);
                if is_left || begun.iter().any(overlaps) || !has_entries(&scan, &prefix).await? {
                    continue;
                }
            }

            let contents = contents_of(&space);
            let turn = turn_of(contents, records.is_dropped(), has_begun, is_own);
            let turn = unless_owner_left(ledger, turn, &space.writer).await?;
            companions.push(Companion {
                prefix,
                owner: space.writer,
                contents,
                has_begun,
                turn,
            });
        }
        Ok(companions)
    }
}

fn contents_of(space: &FieldSpace) -> Contents {
    if space.is_erasable {
        Contents::ErasableParts
    } else {
        Contents::LastingParts
    }
}

/// If `prefix` is a companion, returns what it holds and the prefix of its records.
pub(crate) fn records_of(rulebook: Option<&Rulebook>, prefix: &[u8]) -> Option<(Contents, Bytes)> {
    if let Some((space, records)) = FieldSpace::of(prefix) {
        return Some((contents_of(&space), Bytes::copy_from_slice(records)));
    }

    let space = rulebook?.space_with_documents_at(prefix)?;
    let name = &prefix[space.documents_prefix()?.len()..];
    Some((Contents::Pieces, [&space.prefix[..], name].concat().into()))
}

fn turn_of(contents: Contents, are_records_dropped: bool, has_begun: bool, is_own: bool) -> Turn {
    if contents == Contents::ErasableParts && !has_begun {
        return Turn::OnRequest;
    }

    if !are_records_dropped {
        Turn::AfterRecords
    } else if has_begun || is_own {
        Turn::Now
    } else {
        Turn::AfterOwner
    }
}

/// Returns `turn`, or [`Turn::AfterVote`] if it would wait for `owners` who have all left.
async fn unless_owner_left(
    ledger: &Ledger,
    turn: Turn,
    owners: &str,
) -> Result<Turn, RequestError> {
    if turn != Turn::AfterOwner {
        return Ok(turn);
    }

    let signers = ledger.signers().await?.signers;
    let is_member = |owner: &str| signers.iter().any(|signer| signer.member == owner);
    if owners.split(',').any(is_member) {
        return Ok(turn);
    }
    Ok(Turn::AfterVote)
}

/// Returns the prefix or the key of records that are not dropped, if their documents lie under
/// `prefix`.
pub(crate) async fn open_records(
    ledger: &Ledger,
    prefix: &[u8],
) -> Result<Option<Bytes>, AccessError> {
    if prefix.split(|byte| *byte == b'/').nth(1) != Some(&b"_documents"[..]) {
        return Ok(None);
    }

    let rulebook = rulebook(ledger).await?;
    let space = rulebook
        .as_ref()
        .and_then(|rulebook| rulebook.space_with_documents_at(prefix));
    let (Some(space), Some((_, records))) = (space, records_of(rulebook.as_deref(), prefix)) else {
        return Ok(None);
    };

    let scan = Scan::start(ledger).await?;
    if !is_dropped(&scan, &records).await? {
        return Ok(Some(records));
    }
    Ok(open_record_above(&scan, &space.prefix, &records).await?)
}

/// Returns the key that ends before the last slash of `prefix`, if it is an open record in `space`.
async fn open_record_above(
    scan: &Scan<'_>,
    space: &[u8],
    prefix: &[u8],
) -> Result<Option<Bytes>, RequestError> {
    let slash = prefix.iter().rposition(|byte| *byte == b'/');
    let Some(slash) = slash.filter(|slash| *slash > space.len()) else {
        return Ok(None);
    };

    let key = Bytes::copy_from_slice(&prefix[..slash]);
    if is_dropped(scan, &key).await? {
        return Ok(None);
    }

    let exists = !scan
        .answer(Query::Get(key.clone(), None))
        .await?
        .entries
        .is_empty();
    Ok(exists.then_some(key))
}

/// Returns whether the members have begun to drop all keys that start with `prefix`.
async fn is_dropped(scan: &Scan<'_>, prefix: &Bytes) -> Result<bool, RequestError> {
    let closing = scan.closing(prefix).await?;
    Ok(closing
        .is_some_and(|found| prefix.starts_with(&found.prefix) && found.phase >= Phase::Dropping))
}

/// Returns the prefix of the pieces of the documents that the records under `prefix` have.
fn pieces_of(space: &consortium_rulebook::Space, prefix: &[u8]) -> Option<Bytes> {
    let name = prefix.strip_prefix(&space.prefix[..])?;
    if space.hides_keys && !name.is_empty() {
        return None;
    }
    Some([space.documents_prefix()?.as_bytes(), name].concat().into())
}

/// Returns whether the run acts for one of `owners`, which are separated by commas.
fn has_member(options: &Options, owners: &str) -> bool {
    let mut members = options.members.iter();
    members.any(|member| owners.split(',').any(|owner| owner == member.name))
}

/// Returns the prefixes of the requests and the closings that overlap `prefix`.
async fn begun_under(scan: &Scan<'_>, prefix: &[u8]) -> Result<Vec<Bytes>, RequestError> {
    let range = Range::of(prefix.to_vec());
    let mut found = Vec::new();

    // A request turns into a closing, so in the other order we could miss both.
    for query in [
        Query::ClosingRequests(range.clone()),
        Query::Closings(range),
    ] {
        scan.each_page(query, |page| {
            let requests = page.answer.closing_requests.iter();
            found.extend(requests.map(|request| request.prefix.clone()));
            let closings = page.answer.closings.iter();
            found.extend(closings.map(|closing| closing.prefix.clone()));
        })
        .await?;
    }
    Ok(found)
}

async fn has_entries(scan: &Scan<'_>, prefix: &Bytes) -> Result<bool, RequestError> {
    let query = Query::List(Range::of(prefix.clone()), None).limited(1);
    Ok(!scan.answer(query).await?.entries.is_empty())
}

#[cfg(test)]
mod tests {
    use super::Contents::{ErasableParts, LastingParts, Pieces};
    use super::{Turn, turn_of};

    #[test]
    fn a_companion_waits_for_its_records_and_its_owner() {
        for (kind, is_dropped, has_begun, is_own, expected) in [
            (Pieces, false, true, true, Turn::AfterRecords),
            (Pieces, true, false, true, Turn::Now),
            (Pieces, true, false, false, Turn::AfterOwner),
            (Pieces, true, true, false, Turn::Now),
            (LastingParts, false, false, true, Turn::AfterRecords),
            (LastingParts, true, false, true, Turn::Now),
            (LastingParts, true, false, false, Turn::AfterOwner),
            (LastingParts, true, true, false, Turn::Now),
            (ErasableParts, true, false, true, Turn::OnRequest),
            (ErasableParts, true, true, false, Turn::Now),
        ] {
            let turn = turn_of(kind, is_dropped, has_begun, is_own);
            assert_eq!(turn, expected, "{kind:?} {is_dropped} {has_begun} {is_own}");
        }
    }
}
