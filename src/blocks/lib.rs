//! The data structures of the chain: transactions, proposals, blocks and proofs.
//!
//! A client signs a group of transactions ([`SignedGroup`]), and a member collects groups into a
//! [`Batch`]. The leader puts batches or a control body (such as a reconfiguration) into a
//! [`Proposal`], on which the committee votes. Executing the decided proposals in order determines
//! each [`Header`], and a quorum of signatures over a header is a block certificate. A
//! [`proof::Proof`] connects a result to a certificate and, through the [`ViewChain`], to the
//! [`Genesis`] document.
//!
//! This module contains only values and stateless checks. The encodings are specified in
//! `docs/reference/formats.md`.

pub mod body;
mod chance;
mod checkpoint;
mod checkpoint_rules;
pub mod codec;
pub mod evidence;
mod feature;
pub mod genesis;
mod genesis_file;
mod header;
pub mod json;
mod ledger_rules;
mod outcome;
mod predecessor;
pub mod proof;
mod proposal;
pub mod quota;
pub mod receipts;
mod reconfiguration;
mod shared_signature;
mod signer;
mod sponsors;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod text;
pub mod time;
mod transaction;
mod view_chain;
mod view_rules;
mod write_limit;

#[cfg(test)]
mod tests;

pub use body::{BLOCK_BATCHES_MAX, BatchRef, Body, BodyError, MEMBERS_MAX, THRESHOLD_BYTES_MAX};
pub use chance::Chance;
pub use chance::WithChance;
pub use checkpoint::CheckpointError;
pub use checkpoint_rules::{CheckpointRules, SEGMENT_BYTES_MAX};
pub use consortium_util::{EncodingError, lookalike, saved_text};
pub use feature::Feature;
pub use genesis::{
    ADDRESS_BYTES_MAX, Bounds, Clients, Founder, GENESIS_VERSION, Genesis, GenesisError,
    LISTED_CLIENTS_MAX, NAME_BYTES_MAX, Parameters, is_address, is_name, is_signer_name,
};
pub use header::{BlockRef, Header, HeaderChainError, ReceiptRoot};
pub use ledger_rules::LedgerRules;
pub use outcome::{OUTCOME_BYTES_MAX, Outcome};
pub use predecessor::Predecessor;
pub use proposal::{FORMAT_VERSION, INLINE_BYTES_MAX, PROPOSAL_BYTES_MAX, Proposal, ProposalError};
pub use reconfiguration::{Call, NextKey, ReconfigurationError};
pub use shared_signature::{SHARED_SIGNATURE_BYTES_MAX, encoded_transactions};
pub use signer::{Signer, Signers};
pub use sponsors::Sponsors;
pub use transaction::{
    Batch, CheckedBatch, GROUP_TRANSACTIONS_MAX, Group, GroupError, SignedGroup, Transaction,
};
pub use view_chain::{
    STEP_BYTES_MAX, STEPS_MAX, Seated, Step, StepError, ViewChain, ViewChainError,
};
pub use view_rules::{ROTATION_BLOCKS_MIN, VIEW_BLOCKS_MAX, ViewRules, ViewRulesError};
pub use write_limit::{WriteLimit, WriteLimitError, WriteLimits};
