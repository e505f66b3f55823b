//! Fuzzes the objects of an archive (extents, their proofs and the tail) and what they contain.
//!
//! The first byte selects how the rest is used. A digest protects each object, and headers bind
//! bodies, so plain mutation would rarely get far. The target therefore recomputes these digests,
//! as anyone who can write to the archive could.

use bytes::Bytes;
use consortium::blocks::{BatchRef, Body, CheckedBatch, Header, codec};
use consortium::committee::{Height, ViewId};
use consortium::crypto::{Digest, Domain};

use self::extent::{CLOSING_BYTES, Extent, Opening, Writer, seal};
use self::proof::{Proof, decode_tail, tail_opening};
use crate::budget::{Budget, Cost};
use crate::fixture::{self, GENESIS};
use crate::{Run, Target, input};

// These two files are private to their crate, but use only its public types.
#[path = "../../src/offline/archive/extent.rs"]
#[allow(dead_code, reason = "only the parser is fuzzed")]
mod extent;
#[path = "../../src/offline/archive/proof.rs"]
#[allow(dead_code, reason = "only the parser is fuzzed")]
mod proof;

/// Extents, proofs and tails of an archive.
pub const ARCHIVES: Target = Target {
    name: "archives",
    budget: Budget {
        // A body may claim a list of any length, for which serde reserves up to 1 MiB.
        fixed: Cost {
            peak_bytes: 4 << 20,
            allocated_bytes: 8 << 20,
            ..Budget::PARSER.fixed
        },
        ..Budget::PARSER
    },
    seeds,
    body,
};

/// An extent without its closing digest.
const EXTENT: u8 = 0;
/// A proof without its closing digest.
const PROOF: u8 = 1;
/// A whole tail.
const TAIL: u8 = 2;
/// Items from which the target builds an extent with correct headers.
const BLOCKS: u8 = 3;

/// The tags of those items: an encoded body, or a batch that gets a block of its own.
const BODY: u8 = 0;
const BATCH: u8 = 1;

fn body(input: &[u8]) -> Run {
    match input {
        [EXTENT, content @ ..] => Run::accepted_if(check_extent(&seal(content.to_vec()))),
        [PROOF, content @ ..] => Run::accepted_if(check_proof(&seal(content.to_vec()))),
        [TAIL, tail @ ..] => Run::accepted_if(check_tail(&Bytes::copy_from_slice(tail))),
        [BLOCKS, items @ ..] => {
            let extent = build_extent(items);
            let mut run = Run::accepted_if(check_extent(&extent));
            run.allowance.generated_bytes = extent.len() as u64;
            run
        }
        _ => Run::default(),
    }
}

/// Decodes an extent, and makes the checks that `verify` makes before it executes the blocks.
fn check_extent(bytes: &Bytes) -> bool {
    let Ok(extent) = Extent::decode(bytes) else {
        return false;
    };
    assert_eq!(extent.last().0.height, extent.opening.last);
    assert_eq!(extent.sizes.last(), Some(&(bytes.len() as u64)));
    let view = GENESIS.view().expect("a valid document");
    for (block, _) in &extent.blocks {
        let is_present = |batch: &BatchRef| extent.batches.contains_key(&batch.digest());
        assert!(block.body.batches().all(is_present));
        let _ = block.body.check();
        if let Body::Checkpoint(body) = &block.body {
            let _ = body.checks(&view);
        }
        if let Body::Reconfiguration(body) = &block.body {
            let _ = body.checks(&view);
        }
    }
    for batch in extent.batches.into_values() {
        let _ = CheckedBatch::decode(batch, view.chain(), &GENESIS.parameters.bounds());
    }
    true
}

fn check_proof(bytes: &Bytes) -> bool {
    let Ok(proof) = Proof::decode(bytes) else {
        return false;
    };
    assert_eq!(proof.encode(), bytes, "a proof has one encoding");
    let (view, header) = (GENESIS.view().expect("a valid document"), GENESIS.header());
    let _ = proof.covers(&header, header.digest());
    let _ = proof.certificate.checks(&view);
    true
}

fn check_tail(bytes: &Bytes) -> bool {
    let opening = tail_opening(bytes);
    let Ok((extent, proof)) = decode_tail(bytes) else {
        return false;
    };
    assert_eq!(opening, Some(extent.opening));
    let (last, digest) = extent.last();
    let _ = proof.covers(last, digest);
    true
}

fn build_extent(items: &[u8]) -> Bytes {
    let mut header = GENESIS.header();
    let block = |item: input::Item<'_>| {
        if item.tag == BATCH {
            let named = BatchRef::Named(Digest::of(Domain::Batch, item.payload));
            Some((Body::Transactions(vec![named]), Some(item.payload.to_vec())))
        } else {
            Some((codec::decode(item.payload, usize::MAX).ok()?, None))
        }
    };
    let blocks: Vec<(Body, Option<Vec<u8>>)> = input::items(items).map_while(block).collect();
    let opening = Opening {
        chain: header.chain,
        view: ViewId(0),
        first: Height(1),
        last: Height(blocks.len() as u64),
        previous: header.digest(),
    };
    let mut writer = Writer::new(&opening, 0);
    for (body, batch) in &blocks {
        header = Header {
            height: header.height.next(),
            previous: header.digest(),
            body: body.root(),
            timestamp_us: header.timestamp_us + 1,
            ..header
        };
        let batches = usize::from(batch.is_some());
        writer.block(&codec::encode(&header), &codec::encode(body), batches);
        if let Some(batch) = batch {
            writer.part(batch);
        }
    }
    writer.finish()
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (name, bytes) in vectors(include_str!("../../tests/golden/archive.txt")) {
        let content = &bytes[..bytes.len() - CLOSING_BYTES as usize];
        seeds.push(match name {
            "extent" => [&[EXTENT], content].concat(),
            "proof" => [&[PROOF], content].concat(),
            _ => [&[TAIL], &bytes[..]].concat(),
        });
    }
    for (name, body) in vectors(include_str!("../../tests/golden/vectors.txt")) {
        // The golden body of transactions has an inline batch, which an archive never contains.
        if name.starts_with("encoded.body.") && !name.ends_with("transactions") {
            let mut seed = vec![BLOCKS];
            input::push(&mut seed, BATCH, &fixture::batch(&GENESIS.chain(), 1));
            input::push(&mut seed, BODY, &body);
            seeds.push(seed);
        }
    }
    seeds
}

/// Returns the names and values in a golden file.
pub(crate) fn vectors(file: &str) -> impl Iterator<Item = (&str, Vec<u8>)> {
    let lines = file.lines().filter_map(|line| line.split_once(' '));
    lines.map(|(name, digits)| (name, hex::decode(digits).expect("a golden value is hex")))
}
