//! The decisions that a member's process makes around its replica, without any I/O.
//!
//! The replica orders and executes blocks. The process that hosts it decides when a message may be
//! sent, how to recover after a crash, which snapshots to delete, and how to fetch a checkpoint. A
//! mistake in these decisions can lose data, just like a mistake in consensus. They are therefore
//! in this crate, which both `node` and `sim` use, so that the simulator tests the production code.
//!
//! This crate uses no clock, file, socket or thread. The time comes in as a value, and stored data
//! is read through small traits such as [`StoredChain`], which `node` and `sim` each implement. The
//! crate is internal to the project, and is not part of its public API.

pub mod anchor;
pub mod bootstrap;
pub mod caught_up;
pub mod current_reads;
pub mod links;
pub mod recovery;
pub mod rotation;
pub mod save_barrier;
pub mod snapshots;
pub mod upgrade;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use consortium_application::{Application, Reach};
use consortium_blocks::{Feature, Signers};
use consortium_committee::{Certificate, Height};
use consortium_crypto::{Digest, PublicKey};
use consortium_machine::Span;
use consortium_membership::register::{LimitRefusal, Refusal};
use consortium_replica::{Block, Execute, Execution, Outcome};

/// Read access to the blocks, certificates and batches that a member has stored.
pub trait StoredChain {
    /// The reason why a read failed. Data that is absent or has been pruned is not an error.
    type Error;

    /// Returns the applied block at `height`.
    fn block_at(&self, height: Height) -> Result<Option<Block>, Self::Error>;

    /// Returns the first certificate at or above `height`.
    fn certificate_from(&self, height: Height) -> Result<Option<Certificate>, Self::Error>;

    /// Returns the encoded batch with this digest.
    fn batch_of(&self, digest: &Digest) -> Result<Option<Bytes>, Self::Error>;

    /// Returns the height of the lowest block in the log, or `None` if it has no blocks.
    fn first_block(&self) -> Result<Option<Height>, Self::Error>;
}

/// Executes `block` on `application`.
///
/// From format 3, members order operations without checking them, because they cannot know which
/// rules will apply. An invalid operation therefore fails here, and the application never sees it.
/// The same goes for an operation that exceeds its signer's limit, or whose signer has no sponsor.
pub fn execute(application: &mut dyn Application, block: &Execute) -> Execution {
    let rules = block.signers.rules();
    let rejection = |(index, operation): (usize, &Bytes)| {
        if rules.has(Feature::InvalidOperationResults)
            && application.check_under(rules, operation).is_err()
        {
            Some(Refusal::Malformed.code())
        } else if block.signers.lacks_sponsor(block.signers.of(index))
            && application.reach_under(rules, operation) != Reach::Nothing
            && !application.is_withdrawal(operation)
        {
            Some(Refusal::NoSponsor.code())
        } else {
            let is_limited = exceeds_limit(application, &block.signers, index, operation);
            is_limited.then_some(LimitRefusal::Limited.code())
        }
    };
    let rejections = Vec::from_iter(block.operations.iter().enumerate().map(rejection));

    let kept = (0..rejections.len()).filter(|index| rejections[*index].is_none());
    let operations: Vec<&[u8]> = kept.clone().map(|at| &block.operations[at][..]).collect();
    let is_any_rejected = operations.len() < rejections.len();
    let kept_signers = is_any_rejected.then(|| block.signers.only(kept));

    let asked = consortium_application::Block {
        height: block.height.0,
        timestamp_us: block.timestamp_us,
        operations: &operations,
        sealed: block.is_sealed,
    };
    let signers = kept_signers.as_ref().unwrap_or(&block.signers);
    let executed = application.execute_signed(&asked, signers);
    assert_eq!(
        executed.results.len(),
        operations.len(),
        "the application must return one result per operation"
    );

    let mut results = executed.results.into_iter();
    let outcomes = rejections
        .into_iter()
        .filter_map(|rejection| match rejection {
            Some(code) => Some(Outcome {
                code,
                bytes: Bytes::new(),
            }),
            None => results.next(),
        });
    Execution {
        height: block.height,
        outcomes: outcomes.collect(),
        state: executed.state_root,
    }
}

/// Returns the argument for [`consortium_replica::Consortium::charge`], after `application` has
/// executed `block`.
pub fn extra_work(application: &dyn Application, block: &Execute) -> Vec<(PublicKey, Span)> {
    let key_of = |account: &str| {
        let signers = (0..block.operations.len()).map(|index| block.signers.of(index));
        let mut signers = signers.filter(|signer| block.signers.payer(signer.account()) == account);
        signers.find_map(|signer| signer.key().copied())
    };

    let work = application.extra_work_us().iter();
    work.filter_map(|(account, us)| Some((key_of(account)?, Span(*us))))
        .collect()
}

/// Returns whether the signer at `index` is a client whose limit does not permit `operation`.
pub fn exceeds_limit(
    application: &dyn Application,
    signers: &Signers,
    index: usize,
    operation: &[u8],
) -> bool {
    let limit = signers.limit_of(signers.of(index));
    let reach = || application.reach_under(signers.rules(), operation);
    limit.is_some_and(|limit| !reach().is_within(limit))
}
