//! Reads an archive in place of the members, for the option `--archive`.
//!
//! `offline::ArchiveReader` executes the archived blocks. Results of queries are computed from
//! proofs, like a member's responses, so both sources share the code that verifies and prints them.

use std::sync::Arc;

use bytes::Bytes;
use consortium_datadir::books::Books;
use consortium_datadir::member_dir::read_genesis;
use consortium_offline::{ArchiveReader, ArchivedTransaction, CertifiedState, ReadArchiveError};
use tokio::task::block_in_place;

use crate::api::{Ballots, DetailedEvent, Event, EventFilter, Membership, Outcome, first_key};
use crate::application::records::closed::Source;
use crate::application::records::{self, Phase, Query, Range, digest_in};
use crate::application::{QueryError, Service, offers, ordered_json, ordered_keys};
use crate::blocks::Feature;
use crate::blocks::proof::Proof;
use crate::blocks::{Chance, Genesis, Header, time};
use crate::cli::args::Common;
use crate::cli::closing::book;
use crate::cli::error_probability;
use crate::cli::failure::Failure;
use crate::cli::output::{Meter, say};
use crate::cli::records::show;
use crate::cli::verify::{stored, trusted_genesis};
use crate::client::{Page, Rules, Shown};
use crate::membership::register::describe::{operation_json, operation_keys};
use crate::storage::{Access, Objects};

/// An archive that is being read.
pub(crate) struct Archive {
    pub(crate) genesis: Genesis,
    rules: Rules,
    /// It is `None` only while this is dropped.
    reader: Option<ArchiveReader>,
    books: Arc<Books>,
    meter: Option<Meter>,
}

/// The object store has its own runtime, which must not be used or dropped in asynchronous code.
impl Drop for Archive {
    fn drop(&mut self) {
        block_in_place(|| drop(self.reader.take()));
    }
}

fn failure(error: ReadArchiveError) -> Failure {
    match error {
        ReadArchiveError::Unreadable(error) => stored::archive_failure(error),
        ReadArchiveError::Invalid { .. } => Failure::violation(
            format!("the archive is invalid: {error}"),
            "list all of its faults with `consortium verify --genesis FILE --archive URL`",
        ),
    }
}

fn incomplete() -> Failure {
    Failure::refused(
        "the archive ends before a certificate that can prove this",
        "add the newest blocks with `consortium archive URL --dir MEMBER_DIR`",
    )
}

impl Archive {
    /// Opens the archive at `url`, before its first block.
    pub(crate) fn open(common: &Common, url: &str) -> Result<Self, Failure> {
        Self::before(common, url, |_| 0)
    }

    /// Opens the archive at the nearest checkpoint before the transaction that `sequence` chooses.
    pub(crate) fn before(
        common: &Common,
        url: &str,
        sequence: impl FnOnce(&ArchiveReader) -> u64,
    ) -> Result<Self, Failure> {
        let file = trusted_genesis(common)?;
        let genesis = read_genesis(file)?;
        let rules = Rules::of(&genesis)?;

        let reader = block_in_place(|| {
            let objects = Objects::open(url, Access::Read)?;
            let reader = ArchiveReader::open(objects, genesis.clone(), file);
            let mut reader = reader.map_err(stored::archive_failure)?;
            let mut meter = None;

            let moved = reader.seek(sequence(&reader), &mut |done, total| {
                let start = || Meter::on_terminal(common, "bytes of the state", total);
                if let Some(meter) = meter.get_or_insert_with(start) {
                    meter.set(done);
                }
            });
            moved.map(|()| reader).map_err(failure)
        })?;

        Ok(Self {
            meter: Meter::on_terminal(common, "bytes of the archive", reader.progress().1),
            reader: Some(reader),
            books: book::open(url, Access::Read)?,
            genesis,
            rules,
        })
    }

    /// Opens the archive at `url`, and executes the blocks after its newest checkpoint.
    pub(crate) fn at_end(common: &Common, url: &str) -> Result<Self, Failure> {
        let mut archive = Self::before(common, url, |_| u64::MAX)?;
        while archive.advance()? {}
        archive.hide_progress();

        let header = &archive.state()?.header;
        let height = header.height;
        let time = time::write(header.timestamp_us);
        say(format!(
            "note: this is the archived state at block {height} ({time})"
        ));

        Ok(archive)
    }

    fn reader(&self) -> &ArchiveReader {
        self.reader
            .as_ref()
            .expect("the reader must exist until it is dropped")
    }

    fn reader_mut(&mut self) -> &mut ArchiveReader {
        self.reader
            .as_mut()
            .expect("the reader must exist until it is dropped")
    }

    fn state(&self) -> Result<&CertifiedState, Failure> {
        self.reader().state().ok_or_else(incomplete)
    }

    /// Executes the next block, and returns whether there was one.
    pub(crate) fn advance(&mut self) -> Result<bool, Failure> {
        let is_more = block_in_place(|| self.reader_mut().advance()).map_err(failure)?;
        self.reader_mut().take_warnings().into_iter().for_each(say);

        let (done, _) = self.reader().progress();
        if let Some(meter) = &mut self.meter {
            meter.set(done);
        }
        Ok(is_more)
    }

    /// Executes all remaining blocks, and returns the members and their whole audit trail.
    pub(crate) fn audit_log(mut self) -> Result<(Membership, Ballots), Failure> {
        let mut log = consortium_node::AuditLog::default();
        while self.advance()? {
            let reader = self.reader();
            log.add(
                &self.genesis,
                reader.application(),
                reader.header(),
                reader.register(),
            );
        }

        self.hide_progress();
        self.note_end();

        let reader = self.reader();
        Ok(log.finish(
            reader.application(),
            reader.header().height,
            reader.register(),
        ))
    }

    /// Returns the header of the last executed block.
    pub(crate) fn header(&self) -> &Header {
        self.reader().header()
    }

    /// Returns whether the last executed block has its own certificate.
    pub(crate) fn is_certified(&self) -> bool {
        self.state()
            .is_ok_and(|state| state.header == *self.header())
    }

    /// Runs a query of `records` after the last executed block, if its header has a state root.
    pub(crate) fn peek(&self, query: &Query) -> Result<Option<records::Answer>, Failure> {
        let Some(root) = self.header().state else {
            return Ok(None);
        };

        let proof = self
            .reader()
            .application()
            .reader()
            .query(&super::source::encode(query)?);
        let answer = records::check_answer(&root, &proof.map_err(unanswered)?.into());
        let (_, answer) = answer.expect("our own proof must match the header that we computed");
        Ok(Some(answer))
    }

    /// Says where the archive ends, because nothing in it shows whether its end has been cut off.
    pub(crate) fn note_end(&self) {
        let header = self.reader().header();
        let height = header.height;
        let time = time::write(header.timestamp_us);
        say(format!("note: the archive ends at block {height} ({time})"));

        if let Some(earlier) = &self.genesis.successor_of {
            say(format!(
                "note: this ledger continues the ledger {}, whose transactions are not shown",
                earlier.chain
            ));
        }
    }

    /// Removes the progress bar, so that it does not mix with the output.
    pub(crate) fn hide_progress(&mut self) {
        self.meter = None;
    }

    /// Returns the number of transactions that have been executed so far.
    pub(crate) fn executed(&self) -> u64 {
        self.reader().header().receipts.size
    }

    /// Returns the error probability of finality, if it is probabilistic.
    pub(crate) fn chance(&self) -> Option<Chance> {
        error_probability::for_members(&self.genesis, self.reader().members_count()).ok()?
    }

    /// Returns the transactions of the last block.
    pub(crate) fn transactions(&self) -> Result<Vec<ArchivedTransaction>, Failure> {
        self.reader().transactions().map_err(failure)
    }

    /// Returns the event for a transaction of the last block, if it matches `filter`.
    pub(crate) fn event(
        &self,
        transaction: &ArchivedTransaction,
        filter: &EventFilter,
    ) -> Option<DetailedEvent> {
        let application = self.reader().application();
        let header = self.reader().header();
        let keys = operation_keys(&transaction.operation, |bytes| {
            ordered_keys(application, bytes)
        });
        let name = transaction.signer.as_deref();
        if !filter.takes(&keys, &transaction.receipt.client, name)
            || !filter.takes_agreement(&transaction.operation, name)
        {
            return None;
        }

        let event = Event {
            sequence: transaction.receipt.sequence,
            height: header.height,
            index: transaction.index,
            client: transaction.receipt.client,
            client_sequence: transaction.receipt.client_sequence,
            operation: operation_json(&transaction.operation, |bytes| {
                ordered_json(application, bytes)
            }),
            result: Outcome::new(transaction.outcome.code, &transaction.outcome.bytes),
        };
        Some(DetailedEvent::new(
            event,
            header.timestamp_us,
            transaction.signer.clone(),
            &keys,
        ))
    }

    /// Returns the verified proof of a transaction of the last block.
    pub(crate) fn prove(&mut self, transaction: &ArchivedTransaction) -> Result<Proof, Failure> {
        let proof = block_in_place(|| self.reader_mut().prove(transaction));
        let proof = proof.map_err(failure)?.ok_or_else(incomplete)?;
        self.rules.check_proof(&proof)?;
        Ok(proof)
    }

    /// Returns the map's proof of `key` and its value. Returns `None` if the key may be closed, so
    /// that only a query can tell.
    pub(crate) fn value(&self, key: &[u8]) -> Result<Option<(Proof, Option<Bytes>)>, Failure> {
        let state = self.state()?;
        let source = Source::of(&*state.reader);
        if source.as_ref().is_some_and(|source| source.is_dropped(key)) {
            return Ok(None);
        }

        let root = state.header.state.ok_or(QueryError::Uncertified);
        let map = root.and_then(|root| state.reader.prove(key, &root));
        let proof = self
            .reader()
            .state_proof(state, key, map.map_err(unanswered)?);
        let Shown::State { value, .. } = self.rules.check_proof(&proof)? else {
            unreachable!("the proof of a value must show a state");
        };

        // Older verifiers expect the map's proof of an absence.
        let is_enough =
            value.is_some() || source.is_none() || !self.genesis.rules().has(Feature::Closings);
        Ok(is_enough.then_some((proof, value)))
    }

    /// Runs a query of `records`, and returns one page.
    pub(crate) fn page(&self, query: &Query) -> Result<Page, Failure> {
        let state = self.state()?;
        let name = self.genesis.parameters.application_name();
        if !offers(name, Service::Queries) {
            return Err(Failure::refused(
                format!("this ledger runs the application {name}, which has no lists and history"),
                "read its transactions with `consortium tail --genesis FILE --archive URL`",
            ));
        }

        let newest = state.header.height;
        if let Some(height) = query.height().filter(|height| *height > newest.0) {
            return Err(Failure::refused(
                format!("height {height} is above the archive's newest certified height, {newest}"),
                "add the newest blocks with `consortium archive URL --dir MEMBER_DIR`",
            ));
        }

        let request = super::source::encode(query)?;
        let closed = Source::of(&*state.reader).and_then(|source| {
            let content = source.closing_of(first_key(query)?)?.content?;
            Some((source, content))
        });
        let map = match closed {
            Some((source, content)) => block_in_place(|| {
                self.books
                    .read(&content, |fetch| source.prove(query, fetch))
            })?,
            None => state.reader.query(&request).map_err(unanswered)?,
        };

        let proof = self.reader().state_proof(state, &[], map);
        Ok(Page::of(proof, &self.rules)?)
    }

    /// Returns the archive's copy of the forgettable value behind `stand_in`, if it has one.
    pub(crate) fn forgettable(
        &self,
        key: &[u8],
        stand_in: &[u8],
    ) -> Result<Option<Bytes>, Failure> {
        let Some(digest) = digest_in(stand_in) else {
            return Ok(None);
        };
        block_in_place(|| self.reader().forgettable(key, digest)).map_err(failure)
    }

    /// Returns the closed prefix that contains `key`, if its values can be erased. They are read
    /// only from its book, which also records the later erasures.
    fn forgettable_closing(&self, key: &[u8]) -> Result<Option<Bytes>, Failure> {
        let closing = Source::of(&*self.state()?.reader).and_then(|source| source.closing_of(key));
        let closing =
            closing.filter(|closing| closing.is_forgettable && closing.phase >= Phase::Dropping);
        Ok(closing.map(|closing| closing.prefix))
    }

    /// Returns the actual value of `key`, given the bytes `held` that the ledger stores. The two
    /// differ only in a forgettable space.
    pub(crate) fn reveal(&self, key: &[u8], held: Bytes) -> Result<Bytes, Failure> {
        let name = self.genesis.parameters.application_name();
        if !offers(name, Service::ForgettableValues) {
            return Ok(held);
        }
        let Some(digest) = digest_in(&held) else {
            return Ok(held);
        };

        if let Some(closing) = self.forgettable_closing(key)? {
            let what = format!("the values under {} are closed", show::text(&closing));
            let next = "use an archive that `consortium space close` has written for this ledger";
            return Err(Failure::refused(what, next));
        }

        let spaces = self
            .page(&Query::Spaces(Range::of(key.to_vec())))?
            .answer
            .spaces;
        if !spaces
            .iter()
            .any(|space| space.rules.is_forgettable && key.starts_with(&space.prefix))
        {
            return Ok(held);
        }

        // The archive may still hold a forgotten value, if it was copied before it was erased.
        let history = Query::History {
            key: Bytes::copy_from_slice(key),
            from: None,
            limit: records::LIMIT_MAX,
        };
        let mut next = Some(history);
        let mut is_forgotten = false;
        while let Some(query) = next {
            let answer = self.page(&query)?.answer;
            let mut versions = answer
                .entries
                .iter()
                .filter_map(|entry| entry.version.as_ref());
            let version = versions.find(|version| version.value.as_ref() == Some(&held));
            if let Some(version) = version {
                is_forgotten = version.is_forgotten;
                break;
            }
            next = query.after(&answer);
        }

        let shown = show::text(key);
        if is_forgotten {
            return Err(Failure::refused(
                format!("the value of {shown} was forgotten"),
                "the command 'history' still shows who wrote the key and when",
            ));
        }

        let found = block_in_place(|| self.reader().forgettable(key, digest));
        found.map_err(failure)?.ok_or_else(|| {
            Failure::refused(
                format!("the archive does not have the forgettable value of {shown}"),
                "add the newest values with `consortium archive URL --dir MEMBER_DIR`",
            )
        })
    }
}

fn unanswered(error: QueryError) -> Failure {
    match error {
        QueryError::Malformed { .. } => Failure::usage(error, "a key must have 1 to 1024 bytes"),
        QueryError::Root { .. } | QueryError::Uncertified => Failure::refused(
            error,
            "read its transactions with `consortium tail --genesis FILE --archive URL`",
        ),
    }
}
