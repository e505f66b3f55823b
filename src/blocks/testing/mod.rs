//! Keys, a genesis document and sample values for the tests of this crate and of others.

#![allow(missing_docs, reason = "the fixtures are not part of the API")]

mod view_chain;

use bytes::Bytes;
use consortium_committee::*;
use consortium_crypto::{Digest, PublicKey, SecretKey, Signature};

pub use self::view_chain::{Builder, certify_by, fresh};
use crate::BlockRef;
use crate::body::{Assemble, Beacon, Checkpoint, Freeze, Listed, NextSeat, Reconfiguration};
use crate::proof::{StateProof, TransactionProof};
use crate::receipts::{MemoryNodes, Receipt, ReceiptTree, leaf_hash};
use crate::*;

pub fn identity(n: u8) -> SecretKey {
    SecretKey::from_seed([0x10 + n; 32])
}

pub fn consensus(n: u8) -> SecretKey {
    SecretKey::from_seed([0x20 + n; 32])
}

pub fn client() -> SecretKey {
    SecretKey::from_seed([0x30; 32])
}

pub fn fill(byte: u8) -> Digest {
    Digest([byte; 32])
}

/// Returns the proof of the consensus key that founder `n` has in view 0.
fn first_key(chain: &Digest, n: u8) -> KeyProof {
    KeyProof::make(chain, ViewId(0), &Digest::ZERO, &identity(n), &consensus(n))
}

pub fn genesis() -> Genesis {
    let founders = (0..4).map(|n| Founder {
        name: format!("member-{n}"),
        identity: identity(n).public(),
        consensus: (n != 3).then(|| first_key(&Digest::ZERO, n)),
        address: format!("127.0.0.1:710{n}"),
    });
    Genesis {
        version: FORMAT_VERSION,
        name: "golden".into(),
        founded_us: 1_700_000_000_000_000,
        parameters: Parameters {
            clients: Clients::Listed(vec![client().public()]),
            ..Parameters::default()
        },
        founders: founders.collect(),
        successor_of: None,
    }
}

/// The same founders, all of them with a key.
pub fn full_genesis() -> Genesis {
    let mut genesis = genesis();
    genesis.founders[3].consensus = Some(first_key(&Digest::ZERO, 3));
    genesis
}

pub fn certify(view: &View, height: Height, header: Digest) -> Certificate {
    certify_with(view, &[0, 1, 2, 3].map(consensus), height, header)
}

fn certify_with(view: &View, keys: &[SecretKey], height: Height, header: Digest) -> Certificate {
    let voters = keys.iter().filter_map(|key| Voter::new(view, key.clone()));
    let votes: Vec<_> = voters
        .map(|mut voter| voter.persist(height, header).expect("a first vote").1)
        .collect();
    Certificate::assemble(view, &votes)
        .expect("a quorum")
        .into_inner()
}

pub fn transactions() -> Vec<Transaction> {
    [(7, &b"put a 1"[..]), (9, b"put b 2")]
        .map(|(sequence, operation)| Transaction {
            sequence,
            expiry: Height(100),
            operation: Bytes::from(operation),
        })
        .to_vec()
}

pub fn group(chain: &Digest) -> SignedGroup {
    SignedGroup::sign(chain, &client(), &transactions())
}

pub fn key_proof(byte: u8) -> KeyProof {
    KeyProof {
        key: PublicKey(fill(byte)),
        possession: Signature([byte + 1; 64]),
        certified: Signature([byte + 2; 64]),
    }
}

/// One body of each kind, with every optional part present once and absent once.
pub fn bodies() -> Vec<(&'static str, Body)> {
    let assemble = |beacon| Assemble {
        next: ViewId(1),
        beacon,
        seed: fill(0x52),
        committee: vec![MemberId(fill(0x53)), MemberId(fill(0x54))],
    };
    let seat = |member, fresh| NextSeat {
        member: MemberId(fill(member)),
        fresh,
    };
    let reconfiguration = Reconfiguration {
        next: ViewId(1),
        assemble: (Height(12), fill(0x61)),
        members: vec![Listed {
            identity: PublicKey(fill(0x62)),
            name: "ann".into(),
            address: "a:1".into(),
            weight: 3,
            admitted: key_proof(0x63),
        }],
        seats: vec![seat(0x66, Some(key_proof(0x67))), seat(0x6a, None)],
        threshold: Some(Bytes::from_static(b"threshold")),
    };
    let checkpoint = Checkpoint {
        height: Height(20),
        header: fill(0x71),
        manifest: fill(0x72),
        state: fill(0x73),
        bytes: 1000,
        segments: 2,
        signers: [Seat(0), Seat(9)].into_iter().collect(),
        votes: vec![Signature([0x74; 64]), Signature([0x75; 64])],
        compact: None,
    };
    let batches = vec![
        BatchRef::Named(fill(0x81)),
        BatchRef::Inline(Bytes::from_static(b"inline batch")),
    ];
    vec![
        ("genesis", Body::Genesis(fill(0x41))),
        (
            "freeze",
            Body::Freeze(Freeze {
                next: ViewId(1),
                list: fill(0x42),
            }),
        ),
        ("assemble", Body::Assemble(assemble(None))),
        (
            "assemble-freeze",
            Body::Assemble(assemble(Some(Beacon {
                freeze: BlockRef {
                    height: Height(5),
                    digest: fill(0x51),
                },
                signature: Bytes::from_static(&[0x55; 96]),
            }))),
        ),
        ("reconfiguration", Body::Reconfiguration(reconfiguration)),
        ("checkpoint", Body::Checkpoint(checkpoint)),
        ("transactions", Body::Transactions(batches)),
        ("empty", Body::Transactions(vec![])),
    ]
}

pub fn proposal(view: &View, carried: Option<Certificate>) -> Proposal {
    let (_, body) = bodies().remove(6);
    Proposal {
        version: FORMAT_VERSION,
        chain: *view.chain(),
        view: view.id(),
        height: Height(9),
        timestamp_us: 1_700_000_000_000_009,
        is_sealed: true,
        body,
        carried,
    }
}

pub fn header(chain: Digest) -> Header {
    Header {
        version: FORMAT_VERSION,
        chain,
        height: Height(9),
        view: ViewId(0),
        previous: fill(0x91),
        body: fill(0x92),
        receipts: ReceiptRoot {
            size: 5,
            root: fill(0x93),
        },
        state: Some(fill(0x94)),
        timestamp_us: 1_700_000_000_000_010,
        checkpoint: BlockRef {
            height: Height(3),
            digest: fill(0x95),
        },
        reconfiguration: BlockRef {
            height: Height(0),
            digest: fill(0x96),
        },
    }
}

pub fn receipt(group: &SignedGroup, outcome: &Outcome) -> Receipt {
    Receipt {
        sequence: 3,
        height: 8,
        client: group.client,
        client_sequence: 9,
        group: group.digest(),
        index: 1,
        outcome: outcome.digest(),
    }
}

/// A proof of the second transaction of a group, as leaf 3 of 6, certified one height later.
pub fn transaction_proof(genesis: &Genesis) -> TransactionProof {
    proof_of_group(genesis, group(&genesis.chain()), 1)
}

/// Like [`transaction_proof`], but the transaction is the third of five that share a signature.
pub fn shared_signature_proof(genesis: &Genesis) -> TransactionProof {
    let mut five = vec![transactions().remove(0); 5];
    five[2] = transactions().remove(1);
    let mut groups = SignedGroup::sign_together(&genesis.chain(), &client(), &five, &[7; 32]);
    proof_of_group(genesis, groups.remove(2), 0)
}

fn proof_of_group(genesis: &Genesis, group: SignedGroup, index: u32) -> TransactionProof {
    let view = genesis.view().expect("founders make a view");
    let outcome = Outcome {
        code: 0,
        bytes: Bytes::from_static(b"done"),
    };
    let receipt = Receipt {
        index,
        ..receipt(&group, &outcome)
    };
    let mut tree = ReceiptTree::<MemoryNodes>::default();
    for n in 0u8..6 {
        let other = leaf_hash(&[n]);
        tree.append(if n == 3 { receipt.leaf() } else { other });
    }
    let mut header = header(*view.chain());
    header.receipts = ReceiptRoot {
        size: 6,
        root: tree.frontier().root(),
    };
    TransactionProof {
        certificate: certify(&view, header.height, header.digest()),
        views: Vec::new(),
        header,
        receipt: Bytes::copy_from_slice(&receipt.to_bytes()),
        path: tree.inclusion_proof(3, 6).expect("a leaf of the tree"),
        group,
        outcome,
    }
}

pub fn state_proof(genesis: &Genesis) -> StateProof {
    let view = genesis.view().expect("founders make a view");
    let header = header(*view.chain());
    StateProof {
        certificate: certify(&view, header.height, header.digest()),
        views: Vec::new(),
        header,
        key: Bytes::from_static(b"a"),
        map: Bytes::from_static(b"path"),
    }
}
