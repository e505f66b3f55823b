//! One signature covers many groups, each of which is valid alone and shows nothing of the others.

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::{Verifier, sha256};

use crate::proof::Proof;
use crate::testing::{client, fill, shared_signature_proof, transactions};
use crate::{
    Batch, Bounds, CheckedBatch, Genesis, GroupError, SHARED_SIGNATURE_BYTES_MAX, SignedGroup,
    Transaction, codec,
};

const BOUNDS: Bounds = Bounds {
    transaction_bytes_max: 1 << 10,
    batch_bytes_max: 1 << 20,
};

fn transaction(sequence: u64) -> Transaction {
    Transaction {
        sequence,
        expiry: Height(1_000),
        operation: Bytes::from(format!("secret of caller {sequence:03}")),
    }
}

fn signed(count: u64, seed: u8) -> Vec<SignedGroup> {
    let transactions = Vec::from_iter((0..count).map(transaction));
    SignedGroup::sign_together(&fill(1), &client(), &transactions, &[seed; 32])
}

fn is_valid(signed: &SignedGroup) -> bool {
    let opened = signed.open(&fill(1), &BOUNDS);
    opened.is_ok_and(|(_, check)| Verifier::ed25519().all_valid(&[check]))
}

fn batch(groups: Vec<SignedGroup>) -> Bytes {
    codec::encode(&Batch { groups }).into()
}

#[test]
fn each_group_is_valid_alone_and_a_batch_of_them_needs_one_check() {
    for count in [2, 3, 5, 32, 255, 256] {
        let groups = signed(count, 7);
        for (sequence, group) in (0..).zip(&groups) {
            assert_eq!(group.transactions(&BOUNDS), Ok(vec![transaction(sequence)]));
            let alone = SignedGroup::sign(&fill(1), &client(), &[transaction(sequence)]);
            assert!(group.bytes.len() <= alone.bytes.len() + SHARED_SIGNATURE_BYTES_MAX);
            assert!(!alone.shares_signature());
        }
        assert!(groups.last().is_some_and(is_valid), "{count}");

        let (decoded, checks) = CheckedBatch::decode(batch(groups), &fill(1), &BOUNDS).unwrap();
        assert_eq!((decoded.groups.len() as u64, checks.len()), (count, 1));
        assert!(decoded.has_shared_signature());
        assert!(Verifier::ed25519().all_valid(&checks), "{count}");
    }
}

#[test]
fn a_group_has_the_specified_bytes() {
    let salted = |sequence: u8| {
        let list = codec::encode(&vec![transaction(sequence.into())]);
        [&list[..], &sha256(&[&[7; 32], &[sequence]]).0[..16]].concat()
    };
    let leaf = |sequence| sha256(&[&[0], &salted(sequence)]).0;
    let left = sha256(&[&[1], &leaf(0), &leaf(1)]).0;
    let right = sha256(&[&[1], &leaf(2), &[0; 32]]).0;
    let root = sha256(&[&[1], &left, &right]).0;

    let third = &signed(3, 7)[2];
    let expected = [&salted(2)[..], &[2], &[0; 32], &left].concat();
    assert_eq!(third.bytes, expected);

    let key = client().public();
    let head = b"consort/group\0\0\0\x01";
    let expected = [&head[..], &fill(1).0, key.as_bytes(), &root, &[1]].concat();
    assert_eq!(third.check(&fill(1)).statement.as_slice(), expected);
}

#[test]
fn the_proof_file_is_frozen_and_holds() {
    let genesis = Genesis::from_json(include_str!("../../../tests/golden/proof-genesis.json"));
    let genesis = genesis.unwrap();
    let proof = shared_signature_proof(&genesis);
    let proved = proof.verify(&genesis, &Verifier::ed25519()).unwrap();
    assert_eq!(proved.transaction, transactions()[1]);

    let frozen = include_str!("../../../tests/golden/shared-signature.proof.json");
    assert_eq!(Proof::Transaction(proof).to_json(), frozen);
}

#[test]
fn no_byte_of_a_group_with_a_shared_signature_can_change() {
    let group = signed(3, 7).remove(1);
    let with_bytes = |bytes: Vec<u8>| SignedGroup {
        bytes: bytes.into(),
        ..group.clone()
    };

    for at in 0..group.bytes.len() {
        assert!(!is_valid(&with_bytes(group.bytes[..at].to_vec())), "{at}");
        for bit in [1, 0x80] {
            let mut bytes = group.bytes.to_vec();
            bytes[at] ^= bit;
            assert!(!is_valid(&with_bytes(bytes)), "{at}");
        }
    }
    for extra in [1, 32, 32 * 8] {
        let bytes = [&group.bytes[..], &vec![0; extra]].concat();
        assert!(!is_valid(&with_bytes(bytes)), "{extra}");
    }
}

#[test]
fn a_forged_group_cannot_hide_behind_a_signature_that_is_checked_once() {
    let mut groups = signed(4, 7);
    let mut bytes = groups[2].bytes.to_vec();
    bytes[32] ^= 1;
    groups[2].bytes = bytes.into();

    let verified = CheckedBatch::verify(batch(groups), &fill(1), &BOUNDS, &Verifier::ed25519());
    assert_eq!(verified.err(), Some(GroupError::BadSignature));
}

#[test]
fn a_path_does_not_confirm_a_guess_of_another_transaction() {
    let [first, second] = [7, 8].map(|seed| signed(2, seed));
    let sibling = |group: &SignedGroup| *group.bytes.last_chunk::<32>().unwrap();
    assert_ne!(sibling(&first[0]), sibling(&second[0]));

    let other = transaction(1).operation;
    let mut windows = first[0].bytes.windows(other.len());
    assert!(!windows.any(|window| window == &other[..]));
}
