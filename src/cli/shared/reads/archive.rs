//! Executes the blocks of an archive for the option `--archive`, and shows the progress.

use std::sync::Arc;

use consortium_offline::{ArchiveQueryError, ArchiveReader, ArchivedTransaction, ReadArchiveError};
use tokio::task::block_in_place;

use crate::api::{Ballots, Event, EventFilter, Membership, Outcome};
use crate::application::{ordered_json, ordered_keys};
use crate::blocks::proof::Proof;
use crate::blocks::{Chance, Genesis, Header, time};
use crate::cli::shared::error_probability;
use crate::cli::shared::reads::source::{self, ReadSource};
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::Common;
use crate::cli::shell::output::{Meter, say};
use crate::client::check_proof;
use crate::membership::register::describe::{operation_json, operation_keys};
use consortium_records::{self as records, Query};

/// An archive that is being read.
pub(crate) struct Archive {
    pub(crate) genesis: Genesis,
    archive: Arc<consortium_offline::Archive>,
    /// It is `None` only while this is dropped or turned into a source.
    reader: Option<ArchiveReader>,
    meter: Option<Meter>,
}

/// The object store has its own runtime, which must not be used or dropped in asynchronous code.
impl Drop for Archive {
    fn drop(&mut self) {
        block_in_place(|| drop(self.reader.take()));
    }
}

fn failure(error: ReadArchiveError) -> Failure {
    ArchiveQueryError::from(error).into()
}

fn incomplete() -> Failure {
    ArchiveQueryError::Uncertified.into()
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
        let archive = source::open_archive(common, url)?;
        let reader = block_in_place(|| {
            let mut reader = archive.blocks()?;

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
            genesis: archive.genesis().clone(),
            archive: Arc::new(archive),
        })
    }

    /// Opens the archive at `url`, and executes the blocks after its newest checkpoint.
    pub(crate) fn at_end(common: &Common, url: &str) -> Result<Self, Failure> {
        let mut archive = Self::before(common, url, |_| u64::MAX)?;
        while archive.advance()? {}
        archive.hide_progress();

        let header = &archive.reader().state().ok_or_else(incomplete)?.header;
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

    /// Returns the source that answers queries from the newest certified state so far.
    pub(crate) fn into_source(mut self) -> ReadSource {
        let chance = self.chance();
        if let Some(reader) = self.reader.take() {
            self.archive.answer_from(reader);
        }
        ReadSource::Archive(Arc::clone(&self.archive), chance)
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
        self.reader()
            .state()
            .is_some_and(|state| state.header == *self.header())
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
            .query(&source::encode(query)?);
        let proof = proof.map_err(ArchiveQueryError::from)?;
        let answer = records::check_answer(&root, &proof.into());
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
    ) -> Option<Event> {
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
            time: None,
            signer: transaction.signer.clone(),
            subject: None,
        };
        Some(event.described(header.timestamp_us, &keys))
    }

    /// Returns the verified proof of a transaction of the last block.
    pub(crate) fn prove(&mut self, transaction: &ArchivedTransaction) -> Result<Proof, Failure> {
        let proof = block_in_place(|| self.reader_mut().prove(transaction));
        let proof = proof.map_err(failure)?.ok_or_else(incomplete)?;
        check_proof(&proof, &self.genesis)?;
        Ok(proof)
    }
}
