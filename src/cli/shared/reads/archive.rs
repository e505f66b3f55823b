//! Executes the blocks of an archive for the option `--archive`, and shows the progress.

use std::path::PathBuf;

use clap::Args;
use consortium_admin::Cluster;
use consortium_api::{Ballots, Event, EventFilter, Membership, Outcome};
use consortium_application::{ordered_json, ordered_keys};
use consortium_blocks::proof::Proof;
use consortium_blocks::{Chance, Genesis, Header, time};
use consortium_datadir::member_dir::{genesis_file, has_settings, read_genesis};
use consortium_engine_client::check_proof;
use consortium_membership::register::describe::{operation_json, operation_keys};
use consortium_offline::{ArchiveReader, ArchivedTransaction, ReadArchiveError};
use consortium_storage::{Access, Objects};
use tokio::task::block_in_place;

use crate::shared::error_probability;
use crate::shared::verification::stored;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Meter, say};

/// The advice for an archive that ends too early.
pub const ADD_BLOCKS: &str = "add the newest blocks with `consortium archive URL --dir MEMBER_DIR`";

/// The option with which a command reads an archive.
#[derive(Clone, Debug, Default, Args)]
pub struct ArchiveOption {
    /// Read this archive instead of asking the members. Needs --genesis or --dir.
    // `CONSORTIUM_ARCHIVE` is often set for `verify` and `restore`, and must not make reads stale.
    #[arg(long, value_name = "URL", env = "CONSORTIUM_READ_ARCHIVE")]
    pub archive: Option<String>,
}

/// An archive that is being read.
pub struct Archive {
    /// The genesis file against which it is verified.
    pub genesis: Genesis,
    /// It is `None` only while this is dropped or turned into its reader.
    reader: Option<ArchiveReader>,
    meter: Option<Meter>,
}

/// The object store has its own runtime, which must not be used or dropped in asynchronous code.
impl Drop for Archive {
    fn drop(&mut self) {
        block_in_place(|| drop(self.reader.take()));
    }
}

impl From<ReadArchiveError> for Failure {
    fn from(error: ReadArchiveError) -> Self {
        match error {
            ReadArchiveError::Unreadable(error) => stored::archive_failure(error),
            ReadArchiveError::Invalid { .. } => Self::violation(
                ErrorName::InvalidArchive,
                format!("the archive is invalid: {error}"),
                "list all of its faults with `consortium verify --genesis FILE --archive URL`",
            ),
        }
    }
}

fn dated(header: &Header) -> String {
    format!(
        "block {} ({})",
        header.height,
        time::write(header.timestamp_us)
    )
}

fn incomplete() -> Failure {
    let what = "the archive ends before a certificate that can prove this";
    Failure::refused(ErrorName::AboveArchive, what, ADD_BLOCKS)
}

impl Archive {
    /// Opens the archive at `url`, before its first block.
    pub fn open(common: &Common, url: &str) -> Result<Self, Failure> {
        Self::before(common, url, |_| 0)
    }

    /// Opens the archive at the nearest checkpoint before the transaction that `sequence` chooses.
    pub fn before(
        common: &Common,
        url: &str,
        sequence: impl FnOnce(&ArchiveReader) -> u64,
    ) -> Result<Self, Failure> {
        let file = genesis_for_archive(common)?;
        let genesis = read_genesis(&file)?;
        let reader = block_in_place(|| {
            let objects = Objects::open(url, Access::Read)?;
            let reader = ArchiveReader::open(objects, genesis.clone(), &file);
            let mut reader = reader.map_err(stored::archive_failure)?;

            let mut meter = None;

            let moved = reader.seek(sequence(&reader), &mut |done, total| {
                let start = || Meter::on_terminal(common, "bytes of the state", total);
                if let Some(meter) = meter.get_or_insert_with(start) {
                    meter.set(done);
                }
            });
            moved.map(|()| reader).map_err(Failure::from)
        })?;

        Ok(Self {
            meter: Meter::on_terminal(common, "bytes of the archive", reader.progress().1),
            reader: Some(reader),
            genesis,
        })
    }

    /// Opens the archive at `url`, and executes the blocks after its newest checkpoint.
    pub fn at_end(common: &Common, url: &str) -> Result<Self, Failure> {
        let mut archive = Self::before(common, url, |_| u64::MAX)?;
        while archive.advance()? {}
        archive.hide_progress();

        let block = dated(&archive.reader().state().ok_or_else(incomplete)?.header);
        say(format!("note: this is the archived state at {block}"));

        Ok(archive)
    }

    /// Returns the reader, which is after the last executed block.
    pub fn reader(&self) -> &ArchiveReader {
        self.reader
            .as_ref()
            .expect("the reader must exist until it is dropped")
    }

    fn reader_mut(&mut self) -> &mut ArchiveReader {
        self.reader
            .as_mut()
            .expect("the reader must exist until it is dropped")
    }

    /// Returns the reader, which must not be dropped in asynchronous code.
    pub fn into_reader(mut self) -> ArchiveReader {
        self.reader
            .take()
            .expect("the reader must exist until it is dropped")
    }

    /// Executes the next block, and returns whether there was one.
    pub fn advance(&mut self) -> Result<bool, Failure> {
        let is_more = block_in_place(|| self.reader_mut().advance())?;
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
    pub fn header(&self) -> &Header {
        self.reader().header()
    }

    /// Returns whether the last executed block has its own certificate.
    pub fn is_certified(&self) -> bool {
        self.reader()
            .state()
            .is_some_and(|state| state.header == *self.header())
    }

    /// Says where the archive ends, because nothing in it shows whether its end has been cut off.
    pub(crate) fn note_end(&self) {
        say(format!(
            "note: the archive ends at {}",
            dated(self.header())
        ));

        if let Some(earlier) = &self.genesis.successor_of {
            say(format!(
                "note: this ledger continues the ledger {}, whose transactions are not shown",
                earlier.chain
            ));
        }
    }

    /// Removes the progress bar, so that it does not mix with the output.
    pub fn hide_progress(&mut self) {
        self.meter = None;
    }

    /// Returns the number of transactions that have been executed so far.
    pub fn executed(&self) -> u64 {
        self.reader().header().receipts.size
    }

    /// Returns the error probability of finality, if it is probabilistic.
    pub fn chance(&self) -> Option<Chance> {
        error_probability::for_members(&self.genesis, self.reader().members_count()).ok()?
    }

    /// Returns the transactions of the last block.
    pub fn transactions(&self) -> Result<Vec<ArchivedTransaction>, Failure> {
        Ok(self.reader().transactions()?)
    }

    /// Returns the event for a transaction of the last block, if it matches `filter`.
    pub fn event(&self, transaction: &ArchivedTransaction, filter: &EventFilter) -> Option<Event> {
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
    pub fn prove(&mut self, transaction: &ArchivedTransaction) -> Result<Proof, Failure> {
        let proof = block_in_place(|| self.reader_mut().prove(transaction));
        let proof = proof?.ok_or_else(incomplete)?;
        check_proof(&proof, &self.genesis)?;
        Ok(proof)
    }
}

/// Returns the genesis file against which an archive is read. It is the one that the command would
/// use with the members, because the archive's own copy cannot be trusted.
pub fn genesis_for_archive(common: &Common) -> Result<PathBuf, Failure> {
    if let Some(file) = &common.genesis {
        return Ok(file.clone());
    }

    let dir = common.dir_or_current();
    let beside = dir.join("genesis.json");
    match Cluster::read(dir)? {
        Some(cluster) if cluster.genesis.exists() => Ok(cluster.genesis),
        // The path in `cluster.json` is stale if the directory was moved.
        Some(_) => Ok(beside),
        None if has_settings(dir) => Ok(genesis_file(dir)?),
        None if common.dir.is_some() && beside.exists() => Ok(beside),
        None => Err(Failure::usage(
            ErrorName::NeedsGenesis,
            "--genesis is required, because it is the root of trust",
            "add --genesis FILE with a copy of the ledger's genesis.json that you trust, or --dir \
             with the directory of one of its members",
        )),
    }
}
