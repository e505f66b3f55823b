//! The structure of a snapshot, and how it is downloaded from untrusted peers.
//!
//! A snapshot is an ordered list of segments. Its [`Manifest`] is a Merkle tree over their
//! sections, sizes and digests, and a checkpoint block certifies the root. Each segment can
//! therefore be verified as soon as it arrives, whoever sent it. The [`Assembler`] uses this to
//! download from many members in parallel.
//!
//! `consortium::ledger` decides when snapshots are taken, and `consortium::checkpoints::snapshot`
//! defines their contents.

pub mod assembler;
mod manifest;

#[cfg(test)]
mod tests;

pub use assembler::{Assembler, Holding, Lie, Refused, Segment, Tally, Want};
pub use manifest::{
    LEAF_BYTES, Leaf, MANIFEST_LEAVES_MAX, Manifest, ManifestError, PAGE_LEAVES, Page, Section,
};
