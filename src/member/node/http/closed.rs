//! Serves the keys of closed prefixes, and the pages from which members make their copies.
//!
//! A member that has dropped a key reads its pages from the archive in the setting `closed_books`.
//! If that is not possible, it reports the request as malformed, as the application does. The
//! server then asks [`problem`] for the response, because [`Refusal`] has no variant for it.

use bytes::Bytes;
use consortium_api::{self as api, Problem, RecordsQuery, Refusal, first_key};
use consortium_application::Reader;
use consortium_application::records::closed::{ClosedError, Fetch, Source};
use consortium_application::records::{CLOSING_WAIT_SECONDS, Closing, Phase, Query, Range};
use consortium_blocks::proof::Proof;
use consortium_blocks::time;
use consortium_crypto::Digest;
use consortium_datadir::books::{BATCH_BYTES, BookError, Books};
use consortium_datadir::forgettable::Salted;
use consortium_datadir::store::proofs;
use serde_json::Map;

use crate::forgettable::Found;
use crate::handle::Parts;
use crate::handle::held_states::State;

/// The number of copies that a response names.
const LOCATIONS_MAX: usize = 8;

/// A closing whose rows are leaving or have left a state.
pub(super) struct Dropped {
    source: Source,
    closing: Closing,
}

impl Dropped {
    /// Returns the closing that covers `key`, if the members have begun to drop it.
    pub(super) fn at(reader: &dyn Reader, key: &[u8]) -> Option<Self> {
        let source = Source::of(reader)?;
        let closing = source.closing_of(key)?;
        (closing.phase >= Phase::Dropping).then_some(Self { source, closing })
    }

    /// Returns the closing in which `query` starts.
    pub(super) fn of_query(reader: &dyn Reader, query: &Query) -> Option<Self> {
        Self::at(reader, first_key(query)?)
    }

    /// Returns the proof of `query`.
    pub(super) fn prove(&self, parts: &Parts, query: &Query) -> Result<Vec<u8>, Refusal> {
        self.read(parts, |fetch| self.source.prove(query, fetch))
    }

    /// Returns the value of `key`.
    pub(super) fn value(&self, parts: &Parts, key: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
        let query = Query::Get(Bytes::copy_from_slice(key), None);
        let mut answer = self.read(parts, |fetch| self.source.answer(&query, fetch))?;
        let value = answer.entries.pop().and_then(|entry| entry.version?.value);
        Ok(value.map(Vec::from))
    }

    /// Returns a forgettable value. The state decides what is forgotten, because the archive may
    /// not have been told yet.
    pub(super) fn forgettable(
        &self,
        parts: &Parts,
        key: &Bytes,
        digest: &Digest,
    ) -> Result<Found<Salted>, Refusal> {
        if !self.closing.is_forgettable {
            return Ok(Found::Absent);
        }

        let answer = |query: Query| self.source.answer(&query.limited(1), &|_| None);
        let erasures = answer(Query::Erasures(Range::of(key.clone()))).map_err(malformed)?;
        let spaces = answer(Query::Spaces(Range::of(key.clone()))).map_err(malformed)?;
        if spaces.spaces.is_empty() || erasures.erasures.iter().any(|erasure| erasure.key == key) {
            return Ok(Found::Forgotten);
        }

        let value = |books: &Books, content: &Digest| {
            books.value(content, key, digest)?.ok_or(BookError::Absent)
        };
        let value = self.in_archive(parts, value)?;
        value
            .map(Found::Held)
            .ok_or_else(|| malformed("this key is closed"))
    }

    /// Calls `read` with the archive's pages if there are any, and otherwise with none.
    fn read<T>(
        &self,
        parts: &Parts,
        read: impl Fn(Fetch<'_>) -> Result<T, ClosedError>,
    ) -> Result<T, Refusal> {
        let found = self.in_archive(parts, |books, content| books.read(content, &read))?;
        found.map_or_else(|| read(&|_| None).map_err(malformed), Ok)
    }

    /// Returns `None` if this member has no usable copy, so that the client asks another member.
    fn in_archive<T>(
        &self,
        parts: &Parts,
        read: impl FnOnce(&Books, &Digest) -> Result<T, BookError>,
    ) -> Result<Option<T>, Refusal> {
        let Some((served, content)) = parts.books.as_ref().zip(self.closing.content) else {
            return Ok(None);
        };

        let busy = || Refusal::NotReady {
            state: "waiting for its archive of closed books".into(),
        };
        let found = served
            .read(|books| read(books, &content))
            .ok_or_else(busy)?;

        let findings = &parts.shared_status.findings;
        match &found {
            Ok(_) => findings.set("closed_books", None),
            Err(BookError::Absent | BookError::Unanswered(_)) => {}
            Err(error @ (BookError::Objects(_) | BookError::Invalid { .. })) => {
                let warning = format!(
                    "cannot read the archive in the setting closed_books: {error}. Check it with: \
                     consortium verify --genesis FILE --archive URL"
                );
                findings.set("closed_books", Some(warning));
            }
        }
        Ok(found.ok())
    }
}

fn malformed(reason: impl ToString) -> Refusal {
    let reason = reason.to_string();
    Refusal::Malformed { reason }
}

/// Returns the response for a read of `key` that this member cannot serve, if `key` is closed.
pub(super) fn problem(parts: &Parts, key: &[u8]) -> Option<Problem> {
    let Dropped { closing, .. } = Dropped::at(&*parts.latest.get(), key)?;
    let copies = closing.confirmations.iter();
    let copies = copies.filter_map(|confirmation| confirmation.location.as_deref());
    let copies = Vec::from_iter(copies.take(LOCATIONS_MAX));

    let message = format!(
        "the keys under {:?} are closed, and have moved to archives: {}",
        String::from_utf8_lossy(&closing.prefix),
        copies.join(", ")
    );
    Some(Problem::closed(message))
}

/// Responds to `GET /v1/book` with a batch of a closing's pages, or with its anchor.
pub(super) fn book(
    parts: &Parts,
    state: &State,
    asked: &RecordsQuery,
) -> Result<api::Records, Refusal> {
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
        let batch = match Dropped::at(&*state.reader, &prefix) {
            Some(dropped) => dropped.read(parts, pages)?,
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
    let header = &state.certified.header;
    Ok(api::Records {
        height: header.height,
        time: time::write(header.timestamp_us),
        sequence: header.receipts.size,
        page,
        proof: anchor.map(|anchor| Proof::State(proofs::state(&state.certified, &[], anchor))),
    })
}

/// Returns a warning if closings wait for this member. It has no prefixes, because a caller may
/// read the status without being allowed to list the spaces.
pub(super) fn warnings(parts: &Parts) -> Vec<String> {
    let unfinished = Source::of(&*parts.latest.get()).map(|source| source.unfinished());
    let (height, register) = parts.shared_status.register();
    let own = register.get(&parts.who.me);
    let own = own.map(|member| register.signer(&member.identity, height.next()));
    let Some(member) = own.as_ref().and_then(|signer| signer.member()) else {
        return Vec::new();
    };

    let now_us = parts.shared_status.tip().header.timestamp_us;
    let is_waiting = |closing: &&Closing| {
        let mut confirmations = closing.confirmations.iter();
        // The warning expires, because a member may object on purpose. It stays once `ready_us` is
        // set, because only then can the entries be dropped.
        let age_seconds = now_us.saturating_sub(closing.closed_by.time_us) / 1_000_000;
        closing.phase <= Phase::Copying
            && (age_seconds < CLOSING_WAIT_SECONDS || closing.ready_us.is_some())
            && confirmations.all(|confirmation| confirmation.member != member)
    };

    let prefixes = match unfinished.iter().flatten().filter(is_waiting).count() {
        0 => return Vec::new(),
        1 => "1 closed prefix waits".to_owned(),
        count => format!("{count} closed prefixes wait"),
    };
    vec![format!(
        "{prefixes} for this member's copy, and may be dropped without it after 14 days. Find \
         the prefix with `consortium space show`, and run: consortium space close PREFIX \
         --archive URL --dir MEMBER_DIR"
    )]
}
