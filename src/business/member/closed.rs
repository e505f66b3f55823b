//! Serves the keys of closed prefixes, and the pages from which members make their copies.
//!
//! A member that has dropped a key reads its pages from its own archives. If it has no usable copy,
//! it reports the request as malformed, as the application does. The server then asks for the
//! `problem`, because [`Refusal`] has no variant for it.
//!
//! The warnings at the end name no prefixes, because a caller may read the status without being
//! allowed to list the spaces.

use bytes::Bytes;
use consortium_api::{Holding, Problem, ProblemCode, RecordsQuery, Refusal};
use consortium_application::Reader;
use consortium_books::{BATCH_BYTES, BookError, Books, Lineage};
use consortium_crypto::Digest;
use consortium_datadir::forgettable::Salted;
use consortium_node::jobs;
use consortium_node::services::{ClosedKeys, Member, Page};
use consortium_records::closed::{ClosedError, Fetch, Source};
use consortium_records::{CLOSING_WAIT_SECONDS, Closing, FieldSpace, Phase, Query, Range};
use serde_json::Map;

use crate::RecordsServices;
use crate::book_copies::BookCopies;
use crate::served_books::{ServedBooks, is_damage};

/// The number of copies that a response names.
const LOCATIONS_MAX: usize = 8;

impl ClosedKeys for RecordsServices {
    fn problem(&self, member: Member<'_>, key: &[u8]) -> Option<Problem> {
        Some(Dropped::at(member, &self.books, &*member.state(), key)?.problem())
    }

    fn value(&self, member: Member<'_>, key: &[u8]) -> Option<Result<Option<Vec<u8>>, Refusal>> {
        Some(Dropped::at(member, &self.books, &*member.state(), key)?.value(key))
    }

    fn forgettable(
        &self,
        member: Member<'_>,
        key: &Bytes,
        digest: &Digest,
    ) -> Option<Result<Holding<Salted>, Refusal>> {
        Some(Dropped::at(member, &self.books, &*member.state(), key)?.forgettable(key, digest))
    }
}

/// A closing whose rows are leaving or have left a state.
pub(super) struct Dropped<'a> {
    member: Member<'a>,
    books: &'a ServedBooks,
    source: Source,
    closing: Closing,
}

impl<'a> Dropped<'a> {
    /// Returns the closing that covers `key`, if the members have begun to drop it.
    pub(super) fn at(
        member: Member<'a>,
        books: &'a ServedBooks,
        reader: &dyn Reader,
        key: &[u8],
    ) -> Option<Self> {
        let source = Source::of(reader)?;
        let closing = source.closing_of(key)?;
        (closing.phase >= Phase::Dropping).then_some(Self {
            member,
            books,
            source,
            closing,
        })
    }

    /// Returns the proof of `query`.
    pub(super) fn prove(&self, query: &Query) -> Result<Vec<u8>, Refusal> {
        self.read(|fetch| self.source.prove(query, fetch))
    }

    /// Returns the value of `key`.
    fn value(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
        let query = Query::Get(Bytes::copy_from_slice(key), None);
        let mut answer = self.read(|fetch| self.source.answer(&query, fetch))?;
        let value = answer.entries.pop().and_then(|entry| entry.version?.value);
        Ok(value.map(Vec::from))
    }

    /// Returns a forgettable value. The state decides what is forgotten, because the archive may
    /// not have been told yet. The caller knows the digest, so it already has the key's page.
    fn forgettable(&self, key: &Bytes, digest: &Digest) -> Result<Holding<Salted>, Refusal> {
        if !self.closing.is_forgettable {
            return Ok(Holding::Absent);
        }

        let answer = |query: Query| self.source.answer(&query.limited(1), &|_| None);
        let erasures = answer(Query::Erasures(Range::of(key.clone()))).map_err(malformed)?;
        let spaces = answer(Query::Spaces(Range::of(key.clone()))).map_err(malformed)?;
        if spaces.spaces.is_empty() || erasures.erasures.iter().any(|erasure| erasure.key == key) {
            return Ok(Holding::Forgotten);
        }

        let value = |books: &Books, content: &Digest| {
            let lineage = Lineage::of(self.member.genesis());
            let folder = books.folder(content, &self.closing.prefix, lineage)?;
            let value = books.readable_value(&folder, key, digest)?;
            value.ok_or(BookError::Absent)
        };
        let value = self.in_archive(value)?;
        value
            .map(Holding::Held)
            .ok_or_else(|| malformed("this key is closed"))
    }

    /// Returns the response for a read that this member cannot serve.
    fn problem(&self) -> Problem {
        let closing = &self.closing;
        let copies = closing.confirmations.iter();
        let copies = copies.filter_map(|confirmation| confirmation.location.as_deref());
        let copies = Vec::from_iter(copies.take(LOCATIONS_MAX));

        let (subject, prefix) = match FieldSpace::of(&closing.prefix) {
            Some((_, records)) => ("private fields of the records", records),
            None => ("keys", &closing.prefix[..]),
        };
        let message = format!(
            "the {subject} under {:?} are closed, and have moved to archives: {}",
            String::from_utf8_lossy(prefix),
            copies.join(", ")
        );
        let help = "This member has no usable copy of the book in its own archive. Its operator \
                    makes one with `consortium archive URL --dir MEMBER_DIR`. Until then, ask \
                    another member with --api, or read one of those archives with --archive URL.";
        Problem::new(410, ProblemCode::Closed, message, help)
    }

    /// Calls `read` with the archive's pages if there are any, and otherwise with none.
    fn read<T>(&self, read: impl Fn(Fetch<'_>) -> Result<T, ClosedError>) -> Result<T, Refusal> {
        let found = self.in_archive(|books, content| books.read(content, &read))?;
        found.map_or_else(|| read(&|_| None).map_err(malformed), Ok)
    }

    /// Returns `None` if this member has no usable copy, so that the client asks another member.
    fn in_archive<T>(
        &self,
        read: impl Fn(&Books, &Digest) -> Result<T, BookError>,
    ) -> Result<Option<T>, Refusal> {
        let Some(content) = &self.closing.content else {
            return Ok(None);
        };

        let busy = || Refusal::NotReady {
            state: "waiting for its archive of closed books".into(),
        };
        let turn = self.books.turn().ok_or_else(busy)?;
        let found = turn.read(|books| read(books, content));

        match &found {
            Ok(_) => self.member.set_warning("closed_books", None),
            Err(error) if is_damage(error) => {
                let warning = format!(
                    "cannot read the closed books in this member's archive: {error}. For a bucket, \
                     the member needs credentials too. Check the archive with: consortium verify \
                     --genesis FILE --archive URL"
                );
                self.member.set_warning("closed_books", Some(warning));
            }
            Err(_) => {}
        }
        Ok(found.ok())
    }
}

pub(super) fn malformed(reason: impl ToString) -> Refusal {
    let reason = reason.to_string();
    Refusal::Malformed { reason }
}

/// Responds to `GET /v1/book` with a batch of a closing's pages, or with its anchor.
pub(super) fn book(
    member: Member<'_>,
    books: &ServedBooks,
    asked: &RecordsQuery,
) -> Result<Page, Refusal> {
    let state = member.certified_state(asked.state)?;
    let mut parameters = asked.parameters.clone();
    let mut take = |name: &str| {
        let bytes = parameters.remove(name).map(hex::decode).transpose();
        bytes.map_err(|why| malformed(format!("{name}: {why}")))
    };
    let prefix = take("prefix")?.unwrap_or_default();
    let from = take("from")?;
    if let Some(name) = parameters.keys().next() {
        return Err(malformed(format!("unknown parameter {name:?}")));
    }

    let unsealed = || Refusal::Invalid {
        reason: "no closing with this prefix is ready to be copied".into(),
    };
    let source = Source::of(&*state.reader).ok_or_else(unsealed)?;
    let closing = source.closing_of(&prefix);
    let closing = closing.filter(|closing| closing.prefix == prefix && closing.content.is_some());
    let closing = closing.ok_or_else(unsealed)?;

    let mut page = Map::new();
    if let Some(from) = from {
        let pages = |fetch: Fetch<'_>| source.pages(&prefix, &from, BATCH_BYTES, fetch);
        let batch = match Dropped::at(member, books, &*state.reader, &prefix) {
            Some(dropped) => dropped.read(pages)?,
            None => pages(&|_| None).map_err(malformed)?,
        };
        let pages = batch
            .pages
            .iter()
            .map(|page| const_hex::encode(&page.bytes));
        page.insert("pages".into(), pages.collect());
    }

    let anchor = asked.is_certified.then(|| source.anchor(&closing.prefix));
    let anchor = anchor.transpose().map_err(malformed)?;
    Ok(Page {
        state,
        items: page,
        proof: anchor,
        has_next: false,
    })
}

/// Returns the name under which this member confirms closings, unless it is only an observer.
pub(super) fn own_name(member: Member<'_>) -> Option<String> {
    let (height, register) = member.register();
    let own = register.get(&member.id())?;
    let signer = register.signer(&own.identity, height.next());
    signer.member().map(str::to_owned)
}

/// Returns a warning if closings wait for this member.
pub(super) fn warnings(member: Member<'_>) -> Option<String> {
    let unfinished = Source::of(&*member.state()).map(|source| source.unfinished());
    let name = own_name(member)?;

    let now_us = member.tip().timestamp_us;
    let is_waiting = |closing: &&Closing| {
        let mut confirmations = closing.confirmations.iter();
        // The warning expires, because a member may object on purpose. It stays once `ready_us` is
        // set, because only then can the entries be dropped.
        let age_seconds = now_us.saturating_sub(closing.closed_by.time_us) / 1_000_000;
        closing.phase <= Phase::Copying
            && (age_seconds < CLOSING_WAIT_SECONDS || closing.ready_us.is_some())
            && confirmations.all(|confirmation| confirmation.member != name)
    };

    let prefixes = match unfinished.iter().flatten().filter(is_waiting).count() {
        0 => return None,
        1 => "1 closed prefix waits".to_owned(),
        count => format!("{count} closed prefixes wait"),
    };
    Some(format!(
        "{prefixes} for this member's copy, and may be dropped without it after 14 days. Check \
         the member's `archive` job, and see: consortium member pending --dir MEMBER_DIR"
    ))
}

/// Returns a warning if requests for closings wait for this member's agreement.
pub(super) fn awaited_agreements(member: Member<'_>) -> Option<String> {
    let (source, name) = Source::of(&*member.state()).zip(own_name(member))?;

    let mut requests = source.requests();
    requests.retain(|request| request.awaited.contains(&name));
    let requests = match requests.len() {
        0 => return None,
        1 => "1 request to close a prefix waits".to_owned(),
        count => format!("{count} requests to close a prefix wait"),
    };
    Some(format!(
        "{requests} for this member's agreement, because it has entries there. See how to agree \
         or refuse with: consortium member pending --dir MEMBER_DIR"
    ))
}

/// Returns a warning if closings lack copies, and this member has agreed but will never make one.
pub(super) fn needed_copies(member: Member<'_>) -> Option<String> {
    let (source, name) = Source::of(&*member.state()).zip(own_name(member))?;

    let mut closings = source.unfinished();
    closings.retain(|closing| {
        let mut confirmations = closing.confirmations.iter();
        closing.phase == Phase::Copying
            && confirmations.any(|copy| copy.member == name && copy.location.is_none())
    });

    // A job that has stopped or cannot make its copy has a warning of its own.
    if closings.is_empty() || !jobs::archive_names(member.dir()).is_empty() {
        return None;
    }

    let voters = member.register().1.voters_names();
    let consents = closings.iter().map(|closing| closing.consent(&voters));
    let lacking = consents.filter(|consent| consent.copies < consent.copies_needed);
    let closings = match lacking.count() {
        0 => return None,
        1 => "1 closing to which this member has agreed needs".to_owned(),
        count => format!("{count} closings to which this member has agreed need"),
    };
    Some(format!(
        "{closings} more copies, but this member has no archive job. Start one with: consortium \
         archive URL --follow --dir MEMBER_DIR"
    ))
}

/// Returns a warning if fewer than f + 1 current members hold a book that the members have begun
/// to drop, or else if this member cannot serve one.
pub(super) fn short_books(member: Member<'_>, copies: &BookCopies) -> Option<String> {
    let voters = member.register().1.voters_names();
    let name = own_name(member).filter(|name| voters.contains(name.as_str()))?;

    let state = member.state();
    let shortage = copies.shortage(&*state, voters, &name);
    let books = match shortage.books {
        0 => return unserved_books(member, shortage.only_elsewhere),
        1 => "1 closed book has".to_owned(),
        count => format!("{count} closed books have"),
    };

    let needed = shortage.copies_needed;
    let what = match shortage.without_copy {
        0 => format!("{books} fewer than {needed} copies among the current members"),
        lost if lost == shortage.books => format!("{books} no copy among the current members"),
        lost => format!(
            "{books} fewer than {needed} copies among the current members, and {lost} of them none"
        ),
    };
    let next = if shortage.not_held > 0 {
        "Make this member's copy with `consortium archive URL --dir MEMBER_DIR`"
    } else {
        "This member has its copy, so ask the others to run `consortium archive`"
    };
    Some(format!(
        "{what}. {next}. `consortium space show` lists the keepers"
    ))
}

/// Returns a warning if this member has not copied `missing` books, and has no job that would.
fn unserved_books(member: Member<'_>, missing: usize) -> Option<String> {
    if missing == 0 {
        return None;
    }

    // A job that has stopped or cannot make its copy has a warning of its own.
    if !jobs::archive_names(member.dir()).is_empty() {
        return None;
    }

    let books = match missing {
        1 => "1 closed book".to_owned(),
        count => format!("{count} closed books"),
    };
    Some(format!(
        "this member cannot serve {books}, because it has no copy and no archive job. Start one \
         with: consortium archive URL --follow --dir MEMBER_DIR"
    ))
}
