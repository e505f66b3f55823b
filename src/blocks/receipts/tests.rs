//! The receipt tree agrees with the published vectors and with the RFC's recursive definition.

use consortium_committee::Height;
use proptest::prelude::*;

use super::tree::split;
use super::*;
use crate::testing::{fill, header};
use crate::{Header, ReceiptRoot};

const LEAVES: [&str; 8] = [
    "",
    "00",
    "10",
    "2021",
    "3031",
    "40414243",
    "5051525354555657",
    "606162636465666768696a6b6c6d6e6f",
];

const ROOTS: [&str; 9] = [
    "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
    "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
    "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125",
    "aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77",
    "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7",
    "4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4",
    "76e67dadbcdf1e10e1b74ddc608abd2f98dfb16fbce75277b5232a127f2087ef",
    "ddb89be403809e325750d3d263cd78929c2942b7942a34b77e122c9594a74c8c",
    "5dc9da79a70659a9ad559cb701ded9a2ab9d823aad2f4960cfe370eff4604328",
];

fn digest(text: &str) -> Digest {
    text.parse().expect("a test vector is hex")
}

fn leaves(count: u64) -> Vec<Digest> {
    (0..count).map(|i| leaf_hash(&i.to_le_bytes())).collect()
}

fn tree(leaves: &[Digest]) -> ReceiptTree<MemoryNodes> {
    let mut tree = ReceiptTree::default();
    for leaf in leaves {
        tree.append(*leaf);
    }
    tree
}

/// RFC 6962 §2.1, word by word.
fn naive(leaves: &[Digest]) -> Digest {
    match leaves {
        [] => empty_root(),
        [leaf] => *leaf,
        _ => {
            let (left, right) = leaves.split_at(split(leaves.len() as u64) as usize);
            node_hash(&naive(left), &naive(right))
        }
    }
}

fn naive_path(index: usize, leaves: &[Digest]) -> Vec<Digest> {
    if leaves.len() < 2 {
        return Vec::new();
    }
    let middle = split(leaves.len() as u64) as usize;
    let (left, right) = leaves.split_at(middle);
    let (mut path, sibling) = if index < middle {
        (naive_path(index, left), naive(right))
    } else {
        (naive_path(index - middle, right), naive(left))
    };
    path.push(sibling);
    path
}

/// Every proof that differs from `path` in one bit of one byte, or in length by one digest.
fn alterations(path: &[Digest]) -> impl Iterator<Item = Vec<Digest>> + '_ {
    let flipped = (0..path.len() * 32).map(|place| {
        let mut altered = path.to_vec();
        altered[place / 32].0[place % 32] ^= 1 << (place % 8);
        altered
    });
    let longer = [Digest::ZERO, empty_root()]
        .map(|extra| [path, &[extra]].concat())
        .into_iter();
    let shorter = path.split_last().map(|(_, rest)| rest.to_vec());
    flipped.chain(longer).chain(shorter)
}

#[test]
fn roots_are_the_published_ones() {
    let mut tree = tree(&[]);
    assert_eq!(tree.frontier().root(), digest(ROOTS[0]));
    for (leaf, root) in LEAVES.iter().zip(&ROOTS[1..]) {
        tree.append(leaf_hash(&hex::decode(leaf).expect("a test vector is hex")));
        assert_eq!(tree.frontier().root(), digest(root));
    }
    for (size, root) in ROOTS.iter().enumerate() {
        assert_eq!(tree.root_at(size as u64), Ok(digest(root)));
    }
}

#[test]
fn proofs_are_the_published_ones() {
    let hashes = LEAVES.map(|leaf| leaf_hash(&hex::decode(leaf).expect("a test vector is hex")));
    let tree = tree(&hashes);
    let inclusion = [
        "96a296d224f285c67bee93c30f8a309157f0daa35dc5b87e410b78630a09cfc7",
        "5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e",
        "6b47aaf29ee3c2af9af889bc1fb9254dabd31177f16232dd6aab035ca39bf6e4",
    ];
    assert_eq!(
        tree.inclusion_proof(0, 8),
        Ok(inclusion.map(digest).to_vec())
    );
}

#[test]
fn every_tree_up_to_seventy_leaves_agrees_with_the_definition() {
    let leaves = leaves(70);
    let full = tree(&leaves);
    for size in 0..=70u64 {
        let part = &leaves[..size as usize];
        let root = naive(part);
        assert_eq!(tree(part).frontier().root(), root);
        assert_eq!(full.root_at(size), Ok(root));
        for (index, leaf) in (0..).zip(part) {
            let path = full.inclusion_proof(index, size).expect("in range");
            assert_eq!(path, naive_path(index as usize, part));
            assert!(path.len() <= INCLUSION_PATH_MAX);
            assert!(verify_inclusion(&root, size, index, leaf, &path));
        }
    }
}

#[test]
fn any_altered_byte_of_a_proof_fails() {
    let leaves = leaves(21);
    let full = tree(&leaves);
    for size in 1..=21u64 {
        let root = full.root_at(size).expect("in range");
        for index in 0..size {
            let path = full.inclusion_proof(index, size).expect("in range");
            let leaf = &leaves[index as usize];
            for altered in alterations(&path) {
                assert!(!verify_inclusion(&root, size, index, leaf, &altered));
            }
            for other in (0..size).filter(|other| *other != index) {
                assert!(!verify_inclusion(&root, size, other, leaf, &path));
            }
        }
    }
}

#[test]
fn the_empty_tree_proves_no_leaf() {
    assert!(!verify_inclusion(&empty_root(), 0, 0, &empty_root(), &[]));
}

#[test]
fn what_is_beyond_the_tree_is_an_error() {
    let full = tree(&leaves(3));
    let range = |asked, size| ReceiptError::Range { asked, size };
    assert_eq!(full.root_at(4), Err(range(4, 3)));
    assert_eq!(full.inclusion_proof(2, 2), Err(range(2, 2)));
}

#[test]
fn a_tree_resumed_from_its_frontier_proves_what_came_later() {
    let leaves = leaves(40);
    for cut in 0..40u64 {
        let mut frontier = Frontier::new();
        leaves[..cut as usize]
            .iter()
            .for_each(|leaf| frontier.append(*leaf));
        let mut resumed = ReceiptTree::resume(frontier, MemoryNodes::default());
        leaves[cut as usize..].iter().for_each(|leaf| {
            resumed.append(*leaf);
        });
        let root = resumed.frontier().root();
        assert_eq!(root, naive(&leaves));
        for index in cut..40 {
            let path = resumed
                .inclusion_proof(index, 40)
                .expect("the edge was kept");
            assert!(verify_inclusion(
                &root,
                40,
                index,
                &leaves[index as usize],
                &path
            ));
        }
        if cut > 1 {
            let path = resumed.inclusion_proof(0, 40);
            assert!(
                matches!(path, Err(ReceiptError::Missing { .. })),
                "cut {cut}"
            );
        }
    }
}

#[test]
fn a_tree_is_filled_from_its_edge_down_by_true_nodes_alone() {
    let full = tree(&leaves(37));
    let mut part = ReceiptTree::resume(full.frontier().clone(), MemoryNodes::default());
    for level in (1..=5u8).rev() {
        for index in 0..37 >> level {
            let child = |side| {
                full.nodes()
                    .get(level - 1, index * 2 + side)
                    .expect("complete")
            };
            let (left, right) = (child(0), child(1));
            let refused = part.fill((level, index), [right, left]);
            assert_eq!(refused, Err(ReceiptError::Children { level, index }));
            assert_eq!(part.fill((level, index), [left, right]), Ok(()));
        }
    }
    for index in 0..37 {
        assert_eq!(
            part.inclusion_proof(index, 37),
            full.inclusion_proof(index, 37)
        );
    }
    let refused = part.fill((0, 0), [Digest::ZERO; 2]);
    assert_eq!(refused, Err(ReceiptError::Missing { level: 0, index: 0 }));
    let refused = part.fill((200, u64::MAX), [Digest::ZERO; 2]);
    assert_eq!(
        refused,
        Err(ReceiptError::Missing {
            level: 200,
            index: u64::MAX
        })
    );
}

#[test]
fn a_frontier_reads_back_only_with_one_node_per_set_bit() {
    let full = tree(&leaves(13));
    let (size, nodes) = full.frontier().clone().into();
    assert_eq!(
        Frontier::try_from((size, nodes.clone())).as_ref(),
        Ok(full.frontier())
    );
    let wrong = Frontier::try_from((12, nodes));
    assert_eq!(
        wrong,
        Err(ReceiptError::Edge {
            size: 12,
            have: 3,
            need: 2
        })
    );
}

#[test]
fn a_receipt_has_these_bytes() {
    let receipt = Receipt {
        sequence: 1,
        height: 2,
        client: PublicKey(Digest([3; 32])),
        client_sequence: 4,
        group: Digest([5; 32]),
        index: 6,
        outcome: outcome_digest(0, b"\x01"),
    };
    let bytes = receipt.to_bytes();
    assert_eq!(Receipt::from_bytes(&bytes), Ok(receipt.clone()));
    let expected = format!(
        "01{:0<16}{:0<16}{}{:0<16}{}{:0<8}{}",
        "01",
        "02",
        "03".repeat(32),
        "04",
        "05".repeat(32),
        "06",
        receipt.outcome
    );
    assert_eq!(hex::encode(bytes), expected);
    assert_eq!(
        Receipt::from_bytes(&bytes[1..]),
        Err(ReceiptError::Length { got: 124 })
    );
    let mut other = bytes;
    other[0] = 2;
    assert_eq!(
        Receipt::from_bytes(&other),
        Err(ReceiptError::Version { got: 2 })
    );
}

#[test]
fn a_multiproof_rejects_a_repeated_index_and_one_beyond_the_tree() {
    let all = leaves(4);
    let root = naive(&all);
    let path = tree(&all).inclusion_of(&[3], 4).expect("in range");
    let is_proved = |leaves: &[(u64, Digest)]| verify_several(&root, 4, leaves, &path);

    assert!(is_proved(&[(3, all[3])]));
    assert!(!is_proved(&[(3, all[3]), (3, fill(1))]));
    assert!(!is_proved(&[(4, all[3])]));
}

const CLIENT: PublicKey = PublicKey(Digest([3; 32]));
const GROUP: Digest = Digest([5; 32]);

/// Returns a proof with `headers_count` headers from height 0 on, and the report that it proves.
/// The only transaction is in block 1.
fn group_proof(headers_count: usize) -> (GroupProof, Told) {
    let told = Told {
        place: 0,
        sequence: 7,
        height: Height(1),
        index: 0,
        outcome: fill(6),
    };
    let receipt = Receipt {
        sequence: 0,
        height: told.height.0,
        client: CLIENT,
        client_sequence: told.sequence,
        group: GROUP,
        index: told.place,
        outcome: told.outcome,
    };

    let mut headers = vec![Header {
        height: Height(0),
        receipts: ReceiptRoot {
            size: 0,
            root: empty_root(),
        },
        ..header(fill(1))
    }];
    while headers.len() < headers_count {
        let parent = headers.last().expect("a first header");
        headers.push(Header {
            height: parent.height.next(),
            previous: parent.digest(),
            receipts: ReceiptRoot {
                size: 1,
                root: receipt.leaf(),
            },
            ..header(fill(1))
        });
    }

    let proof = GroupProof {
        headers,
        others: Vec::new(),
        path: Vec::new(),
    };
    (proof, told)
}

/// Checks `proof` as if its last header were certified.
fn check_group(proof: &GroupProof, told: Told) -> Result<Vec<Digest>, GroupProofError> {
    let certified = proof.headers.last().expect("a header").digest();
    proof.check((&CLIENT, &GROUP), &[told], &certified)
}

#[test]
fn a_group_proof_names_the_block_if_it_has_an_allowed_number_of_headers() {
    for count in [2, GROUP_HEADERS_MAX] {
        let (proof, told) = group_proof(count);
        let block = proof.headers[1].digest();
        assert_eq!(check_group(&proof, told), Ok(vec![block]));
    }
    for count in [1, GROUP_HEADERS_MAX + 1] {
        let (proof, told) = group_proof(count);
        assert_eq!(check_group(&proof, told), Err(GroupProofError::Headers));
    }
}

#[test]
fn the_headers_of_a_group_proof_must_lead_to_the_certified_one() {
    let (mut proof, told) = group_proof(3);
    let uncertified = proof.check((&CLIENT, &GROUP), &[told], &fill(9));
    assert_eq!(uncertified, Err(GroupProofError::Headers));

    proof.headers[1].timestamp_us += 1;
    assert_eq!(check_group(&proof, told), Err(GroupProofError::Headers));
}

#[test]
fn a_group_proof_rejects_another_place_or_result() {
    let (proof, told) = group_proof(3);
    for (height, index) in [(0, 0), (1, 1), (2, 0), (3, 0)] {
        let height = Height(height);
        let moved = Told {
            height,
            index,
            ..told
        };
        let expected = GroupProofError::Place { height, index };
        assert_eq!(check_group(&proof, moved), Err(expected));
    }

    let changed = Told {
        outcome: fill(9),
        ..told
    };
    assert_eq!(check_group(&proof, changed), Err(GroupProofError::NotInLog));
}

proptest! {
    #[test]
    fn every_receipt_reads_back(bytes in proptest::collection::vec(any::<u8>(), RECEIPT_BYTES)) {
        let mut bytes = bytes;
        bytes[0] = RECEIPT_VERSION;
        let receipt = Receipt::from_bytes(&bytes).expect("version and length are right");
        prop_assert_eq!(&receipt.to_bytes()[..], &bytes[..]);
    }

    #[test]
    fn one_path_proves_any_set_of_leaves_and_nothing_else(
        size in 1u64..70,
        picks in proptest::collection::btree_set(0u64..70, 1..20),
        at: prop::sample::Index,
        bit in 0usize..256,
    ) {
        let all = leaves(size);
        let tree = tree(&all);
        let root = tree.frontier().root();
        let mut places: Vec<u64> = picks.iter().map(|pick| pick % size).collect();
        places.sort_unstable();
        places.dedup();
        let leaf = |place: &u64| (*place, all[*place as usize]);
        let mut named: Vec<_> = places.iter().map(leaf).collect();
        let path = tree.inclusion_of(&places, size).expect("in range");
        prop_assert!(verify_several(&root, size, &named, &path));
        if let [place] = places[..] {
            let alone = tree.inclusion_proof(place, size).expect("in range");
            prop_assert_eq!(alone.len(), path.len());
        }
        let longer = [&path[..], &[Digest::ZERO]].concat();
        prop_assert!(!verify_several(&root, size, &named, &longer));
        if !path.is_empty() {
            prop_assert!(!verify_several(&root, size, &named, &path[1..]));
            let mut other = path.clone();
            other[at.index(path.len())].0[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(!verify_several(&root, size, &named, &other));
        }
        let changed = at.index(named.len());
        named[changed].1.0[bit / 8] ^= 1 << (bit % 8);
        prop_assert!(!verify_several(&root, size, &named, &path));
        named.push(named[changed]);
        prop_assert!(!verify_several(&root, size, &named, &path));
        prop_assert!(!verify_several(&root, size, &[], &path));
    }

    #[test]
    fn no_path_of_a_peer_costs_more_than_its_leaves(
        size: u64,
        named in proptest::collection::btree_map(any::<u64>(), any::<[u8; 32]>(), 0..9),
        path in proptest::collection::vec(any::<[u8; 32]>(), 0..99),
    ) {
        let named: Vec<_> = named.into_iter().map(|(at, leaf)| (at, Digest(leaf))).collect();
        let path: Vec<_> = path.into_iter().map(Digest).collect();
        prop_assert!(!verify_several(&Digest::ZERO, size, &named, &path));
    }

    #[test]
    fn a_tree_that_adopts_nodes_is_the_one_that_hashes_them(
        counts in proptest::collection::vec(0usize..40, 1..8),
    ) {
        let all = leaves(counts.iter().sum::<usize>() as u64);
        let (mut frontier, mut rest) = (Frontier::new(), &all[..]);
        let mut adopting = ReceiptTree::<MemoryNodes>::default();
        for count in counts {
            let (block, later) = rest.split_at(count);
            let mut completed = Vec::new();
            block.iter().for_each(|leaf| frontier.append_into(*leaf, &mut completed));
            adopting.adopt(&completed);
            rest = later;
        }
        let hashing = tree(&all);
        prop_assert_eq!(adopting.frontier(), hashing.frontier());
        for place in 0..all.len() as u64 {
            let proof = adopting.inclusion_proof(place, all.len() as u64);
            prop_assert_eq!(proof, hashing.inclusion_proof(place, all.len() as u64));
        }
    }
}
