//! Fuzzes the parsers of a chain archive. An archive has three kinds of object: an *extent* holds a
//! range of blocks, a *proof* holds its certificate, and the *tail* holds the newest blocks.
//!
//! The input's first byte selects the kind of object. Each object ends with a digest of its
//! content, and each header contains the hash of its block's body, so most mutations would fail a
//! hash check. The target therefore recomputes these hashes, as could anyone with write access to
//! the archive.

use bytes::Bytes;
use consortium::application::records::closed::Source;
use consortium::blocks::proof::Proof as AnyProof;
use consortium::blocks::{BatchRef, Body, CheckedBatch, Header, codec};
use consortium::committee::{Height, ViewId};
use consortium::crypto::{Digest, Domain};
use consortium_replica::ledger::IdChunk;
use consortium_timestamps::Token;

use self::extent::{CLOSING_BYTES, Extent, Opening, Writer, seal};
use self::proof::{Proof, decode_tail, tail_opening};
use crate::budget::{Budget, Cost};
use crate::fixture::{self, GENESIS};
use crate::{Run, Target, input};

// These modules are private to `consortium-offline` and `consortium-datadir`, so their source files
// are included directly. This works because they depend only on public types.
#[path = "../../src/business/books/anchor.rs"]
#[allow(dead_code, reason = "only the parser is fuzzed")]
mod anchor;
#[path = "../../src/member/offline/archive/extent.rs"]
#[allow(dead_code, reason = "only the parser is fuzzed")]
mod extent;
#[path = "../../src/member/offline/archive/manifest.rs"]
#[allow(dead_code, reason = "only the parser is fuzzed")]
mod manifest;
#[path = "../../src/business/books/pack.rs"]
#[allow(dead_code, reason = "only the parser is fuzzed")]
mod pack;
#[path = "../../src/member/offline/archive/proof.rs"]
#[allow(dead_code, reason = "only the parser is fuzzed")]
mod proof;
#[path = "../../src/member/datadir/predecessor_state/file.rs"]
mod state_file;
#[path = "../../src/member/offline/archive/stamps/statement.rs"]
#[allow(dead_code, reason = "only the parser is fuzzed")]
mod statement;

/// The fuzz target that parses archived blocks and their certificates.
pub const ARCHIVES: Target = Target {
    name: "archives",
    budget: Budget {
        // A short block body can declare a long list, for which serde reserves up to 1 MiB.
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

/// The input is a range of blocks (an extent). The target appends the trailing digest.
const EXTENT: u8 = 0;
/// The input is a proof object, which holds a certificate. The target appends the trailing digest.
const PROOF: u8 = 1;
/// The input is a complete `tail` object, which holds the archive's newest blocks.
const TAIL: u8 = 2;
/// The input lists block bodies and batches. The target builds a range of blocks with valid headers
/// from them.
const BLOCKS: u8 = 3;
/// The input is the manifest of a checkpoint. The target appends the trailing digest.
const MANIFEST: u8 = 4;
/// The input is the state file that `restore` makes from an archive.
const STATE: u8 = 16;
/// The input is a pack of the pages of a closed prefix.
const PACK: u8 = 17;
/// The input is the anchor of a closed prefix.
const ANCHOR: u8 = 18;
/// The input is a chunk of ids, as in a checkpoint or a state file.
const IDS: u8 = 19;
/// The input is the statement of a time stamp.
const STATEMENT: u8 = 20;
/// The input is an authority's response for the statement [`STAMPED`].
const RESPONSE: u8 = 21;

const STAMPED: &[u8] = include_bytes!("../../tests/golden/stamp.txt");

/// In a [`BLOCKS`] input, each item is tagged as an encoded block body (`BODY`) or as a batch of
/// transactions that gets a block of its own (`BATCH`).
const BODY: u8 = 0;
const BATCH: u8 = 1;

fn body(input: &[u8]) -> Run {
    match input {
        [EXTENT, content @ ..] => Run::accepted_if(check_extent(&seal(content.to_vec()))),
        [PROOF, content @ ..] => Run::accepted_if(check_proof(&seal(content.to_vec()))),
        [MANIFEST, content @ ..] => Run::accepted_if(check_manifest(&seal(content.to_vec()))),
        [TAIL, tail @ ..] => Run::accepted_if(check_tail(&Bytes::copy_from_slice(tail))),
        [STATE, file @ ..] => Run::accepted_if(check_state(file).is_ok()),
        [PACK, bytes @ ..] => Run::accepted_if(check_pack(&Bytes::copy_from_slice(bytes))),
        [ANCHOR, bytes @ ..] => Run::accepted_if(check_anchor(&Bytes::copy_from_slice(bytes))),
        [IDS, bytes @ ..] => {
            let chunk = IdChunk::from_bytes(bytes);
            assert!(chunk.iter().all(|chunk| chunk.to_bytes() == bytes));
            Run::accepted_if(chunk.is_some())
        }
        [STATEMENT, text @ ..] => Run::accepted_if(statement::Statement::parse(text).is_some()),
        [RESPONSE, bytes @ ..] => Run::accepted_if(Token::is_well_formed(bytes, STAMPED)),
        [BLOCKS, items @ ..] => {
            let extent = build_extent(items);
            let mut run = Run::accepted_if(check_extent(&extent));
            run.allowance.generated_bytes = extent.len() as u64;
            run
        }
        _ => Run::default(),
    }
}

/// Decodes an archived range of blocks, and validates the blocks as the `verify` command does
/// before it executes them. Returns whether decoding succeeded.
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

fn check_manifest(bytes: &Bytes) -> bool {
    let Ok(snapshot) = manifest::decode(bytes) else {
        return false;
    };
    assert_eq!(manifest::decode(&manifest::encode(&snapshot)), Ok(snapshot));
    true
}

fn check_pack(bytes: &Bytes) -> bool {
    let Some(pack) = pack::Pack::decode(bytes) else {
        return false;
    };
    let _ = pack.find(&"e1".into(), 0);
    true
}

fn check_anchor(bytes: &Bytes) -> bool {
    let Some((prefix, proof)) = anchor::decode(bytes) else {
        return false;
    };
    assert_eq!(
        anchor::encode(&prefix, &proof),
        bytes,
        "an anchor has one encoding"
    );
    let _ = Source::from_anchor(&proof.header.state.unwrap_or_default(), &proof.map);
    true
}

/// Returns a pack and an anchor.
fn seeds_of_books() -> [Vec<u8>; 2] {
    let mut packer = pack::Packer::new();
    packer.add("e1".into(), 0, b"a page");
    let proof = include_str!("../../tests/golden/state.proof.json");
    let Ok(AnyProof::State(proof)) = AnyProof::from_json(proof) else {
        panic!("the golden file must be a state proof");
    };
    [
        [&[PACK], &packer.finish().1[..]].concat(),
        [&[ANCHOR], &anchor::encode(b"a/", &proof)[..]].concat(),
    ]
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

/// Checks that a state file that can be read is written back unchanged.
fn check_state(file: &[u8]) -> std::io::Result<()> {
    let (names, entries) = state_file::read(file, file.len() as u64)?;
    let mut written = std::io::Cursor::new(Vec::new());
    state_file::write(&mut written, &names, entries)?;
    assert_eq!(written.into_inner(), file);
    Ok(())
}

fn seeds() -> Vec<Vec<u8>> {
    let (one, entry) = (&1u64.to_le_bytes(), b"\x01\0\0\0k\x01\0\0\0v");
    let state: [&[u8]; 6] = [&[STATE], b"consortium state 1\n", one, &[7; 48], one, entry];
    let mut seeds = vec![state.concat()];
    seeds.extend(seeds_of_books());
    seeds.push([&[IDS][..], &[0; 24], &[1, 0, 0, 0].repeat(3), &[7; 24]].concat());
    seeds.push([&[STATEMENT], STAMPED].concat());
    seeds.push(
        [
            &[RESPONSE][..],
            include_bytes!("../../tests/golden/stamp.tsr"),
        ]
        .concat(),
    );
    let objects = vectors(include_str!("../../tests/golden/archive.txt"));
    for (name, bytes) in objects.chain(vectors(include_str!("../../tests/golden/manifest.txt"))) {
        let content = &bytes[..bytes.len() - CLOSING_BYTES as usize];
        seeds.push(match name {
            "extent" => [&[EXTENT], content].concat(),
            "manifest" => [&[MANIFEST], content].concat(),
            "proof" => [&[PROOF], content].concat(),
            _ => [&[TAIL], &bytes[..]].concat(),
        });
    }
    for (name, body) in vectors(include_str!("../../tests/golden/vectors.txt")) {
        // Skip the test vector for a block of transactions. Its body embeds a batch, whereas an
        // archived body refers to batches only by digest.
        if name.starts_with("encoded.body.") && !name.ends_with("transactions") {
            let mut seed = vec![BLOCKS];
            input::push(&mut seed, BATCH, &fixture::batch(&GENESIS.chain(), 2));
            input::push(&mut seed, BODY, &body);
            seeds.push(seed);
        }
    }
    seeds
}

/// Parses a file of test vectors, in which each line is a name and a value in hex.
pub(crate) fn vectors(file: &str) -> impl Iterator<Item = (&str, Vec<u8>)> {
    let lines = file.lines().filter_map(|line| line.split_once(' '));
    lines.map(|(name, digits)| (name, hex::decode(digits).expect("a golden value is hex")))
}
