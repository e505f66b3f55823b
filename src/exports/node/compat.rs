//! Types that exist only to keep existing programs compiling.
//!
//! Earlier releases made the index and the table writer public, with a few of their methods. A
//! running member calls many more from its own crate, so these wrappers keep the rest internal.

use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::Step;
use consortium_committee::{Certificate, Height, ViewId};
use consortium_crypto::Digest;
use consortium_datadir::store::index::{self, StoredResult};
use consortium_datadir::store::proofs::LookupError;
use consortium_datadir::store::table_writer::{self, Files, Pruning};
use consortium_datadir::store::view_chain::{self, Opened};
use consortium_replica::ledger::Parts;
use consortium_replica::log_records::Name;
use consortium_replica::serve::Archive;
use consortium_replica::{Applied, Block};
use consortium_storage::{Position, TableError};

/// The index of a member's log. See [`index::Index`].
pub struct Index(Arc<index::Index>);

impl Archive for Index {
    fn block(&self, height: Height) -> Option<Block> {
        self.0.block(height)
    }

    fn certificate_at_or_after(&self, height: Height) -> Option<Certificate> {
        self.0.certificate_at_or_after(height)
    }

    fn batch(&self, digest: &Digest) -> Option<Bytes> {
        self.0.batch(digest)
    }

    fn first(&self) -> Height {
        self.0.first()
    }

    fn shorter(&self, from: Height) -> Option<Height> {
        self.0.shorter(from)
    }
}

/// See [`view_chain::steps`].
pub fn steps(
    index: &Index,
    first: ViewId,
    last: Opened,
    most: (usize, usize),
) -> Result<Vec<Step>, LookupError> {
    view_chain::steps(&index.0, first, last, most)
}

/// The writer of a member's local database. See [`table_writer::TableWriter`].
pub struct TableWriter(table_writer::TableWriter);

impl TableWriter {
    /// See [`table_writer::TableWriter::new`].
    pub fn new(
        index: Arc<Index>,
        span: u64,
        parts: Parts,
        saved: Position,
        files: Files,
    ) -> Result<Self, TableError> {
        table_writer::TableWriter::new(Arc::clone(&index.0), span, parts, saved, files).map(Self)
    }

    /// See [`table_writer::TableWriter::saved`].
    pub fn saved(&mut self, name: Name, position: Position) {
        self.0.saved(name, position);
    }

    /// See [`table_writer::TableWriter::settle`].
    pub fn settle(&mut self, file: u64) {
        self.0.settle(file);
    }

    /// See [`table_writer::TableWriter::settled`].
    pub fn settled(&self) -> u64 {
        self.0.settled()
    }

    /// See [`table_writer::TableWriter::applied`].
    pub fn applied(&mut self, applied: &Applied, kept: Arc<Vec<StoredResult>>) {
        self.0.applied(applied, kept);
    }

    /// See [`table_writer::TableWriter::commit`].
    pub fn commit(&mut self) -> Result<Option<Height>, TableError> {
        self.0.commit()
    }

    /// See [`table_writer::TableWriter::flush`].
    pub fn flush(&mut self) -> Result<(), TableError> {
        self.0.flush()
    }

    /// See [`table_writer::TableWriter::prune`].
    pub fn prune(&mut self, pruning: &Pruning) -> Result<Option<u64>, TableError> {
        self.0.prune(pruning)
    }
}
