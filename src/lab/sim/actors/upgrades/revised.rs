//! An application whose results change with the made-up rules of a simulated upgrade.

use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{
    Application, Block, Change, CheckError, Chunks, Executed, LedgerRules, Reader, RestoreError,
    Signers, Snapshot, TableEntries, VerifyError,
};
use consortium_blocks::GENESIS_VERSION;
use consortium_crypto::Digest;

/// The maximum length of a result that is changed. Longer ones share their buffers.
const CHANGED_BYTES_MAX: usize = 16;

/// Appends the rules in effect to the short results of another application, in the made-up format.
/// Members that disagree on the rules of a block thus get different headers.
pub(crate) struct Revised(pub(crate) Box<dyn Application>);

impl Application for Revised {
    fn execute_signed(&mut self, block: &Block<'_>, signers: &Signers) -> Executed {
        let mut executed = self.0.execute_signed(block, signers);
        let rules = signers.rules();

        let suffix = [rules.format(), rules.revision().to_le_bytes()[0]];
        for result in &mut executed.results {
            if rules.format() > GENESIS_VERSION && result.bytes.len() <= CHANGED_BYTES_MAX {
                result.bytes = [&result.bytes[..], &suffix].concat().into();
            }
        }
        executed
    }

    fn execute(&mut self, block: &Block<'_>) -> Executed {
        self.0.execute(block)
    }

    fn check(&self, operation: &[u8]) -> Result<(), CheckError> {
        self.0.check(operation)
    }

    fn check_under(&self, rules: LedgerRules, operation: &[u8]) -> Result<(), CheckError> {
        self.0.check_under(rules, operation)
    }

    fn height(&self) -> u64 {
        self.0.height()
    }

    fn state_digest(&self) -> Digest {
        self.0.state_digest()
    }

    fn reader(&self) -> Arc<dyn Reader> {
        self.0.reader()
    }

    fn verify(
        &self,
        root: &Digest,
        key: &[u8],
        proof: &[u8],
    ) -> Result<Option<Bytes>, VerifyError> {
        self.0.verify(root, key, proof)
    }

    fn retain(&mut self, height: u64, root: &Digest) -> bool {
        self.0.retain(height, root)
    }

    fn release(&mut self, below: u64) {
        self.0.release(below);
    }

    fn snapshot(&self, piece_bytes: usize) -> Snapshot {
        self.0.snapshot(piece_bytes)
    }

    fn restore(&mut self, chunks: Chunks<'_>) -> Result<(), RestoreError> {
        self.0.restore(chunks)
    }

    fn drain_changes(&mut self) -> Vec<Change> {
        self.0.drain_changes()
    }

    fn entries(&self) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + Send> {
        self.0.entries()
    }

    fn load(&mut self, entries: TableEntries<'_>, height: u64) -> Result<(), RestoreError> {
        self.0.load(entries, height)
    }
}
