//! Rows of results give back what went into them, those of the first format too.

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::*;

const HEIGHT: Height = Height(700);

fn digest(chance: &mut ChaCha8Rng) -> Digest {
    Digest([chance.random_range(0..3); 32])
}

/// Transactions of which any part may be that of the one before.
fn kept(chance: &mut ChaCha8Rng, count: usize) -> Vec<StoredResult> {
    let (mut kept, mut sequence) = (Vec::new(), chance.random());
    for index in 0..count as u32 {
        let is_repeat = chance.random_range(0..8) == 0;
        let bytes = vec![1; chance.random_range(0..3)];
        let code = chance.random_range(0..2);
        let whole = outcome_digest(code, &bytes);
        let was_cut = chance.random_range(0..8) == 0;
        sequence = u64::wrapping_add(sequence, 1);
        kept.push(StoredResult {
            client: PublicKey(digest(chance)),
            client_sequence: chance.random(),
            executed: Executed {
                sequence,
                height: if is_repeat { Height(600) } else { HEIGHT },
                index,
                operation: digest(chance),
                expiry: Height(chance.random_range(800..802)),
                outcome: Outcome {
                    code,
                    bytes: bytes.into(),
                },
                outcome_digest: if was_cut { digest(chance) } else { whole },
            },
            place: (!is_repeat).then(|| (digest(chance), chance.random_range(0..3))),
        });
    }
    kept
}

fn read(rows: &[Row]) -> Vec<StoredResult> {
    let rows = rows.iter().map(|(_, row)| decode_results(row));
    rows.flat_map(|row| row.expect("ours")).collect()
}

#[test]
fn any_transactions_are_read_as_they_were_written() {
    let mut chance = ChaCha8Rng::seed_from_u64(1);
    for count in (0..1_000).step_by(consortium_testing::tiered(7, 1)) {
        let kept = kept(&mut chance, count);
        let rows = result_rows(HEIGHT, &kept);
        assert_eq!(read(&rows), kept);
        for (_, row) in &rows {
            let kept = decode_results(row).expect("ours");
            let highest = kept.iter().map(|one| one.executed.expiry).max();
            assert_eq!(expiry(row), highest);
        }
    }
}

#[test]
fn rows_of_the_first_format_are_read() {
    let kept = kept(&mut ChaCha8Rng::seed_from_u64(2), 50);
    let row = consortium_blocks::codec::encode(&kept);
    assert_eq!(expiry(&row), None);
    assert_eq!(decode_results(&row).expect("the first format"), kept);
}

#[test]
fn a_row_that_ends_early_or_goes_on_is_none() {
    let kept = kept(&mut ChaCha8Rng::seed_from_u64(3), 20);
    let row = encode(HEIGHT, &kept);
    for end in 0..row.len() {
        let is_same = decode_results(&row[..end]).is_ok_and(|found| found == kept);
        assert!(!is_same, "{end}");
    }
    assert!(decode_results(&[&row[..], &[0]].concat()).is_err());
}

/// A group of 32 puts, as most blocks have them.
#[test]
fn a_transaction_of_a_group_takes_41_bytes() {
    let mut kept = kept(&mut ChaCha8Rng::seed_from_u64(4), 1);
    let one = kept.pop().expect("one");
    kept.extend((0..32).map(|index| {
        let mut next = one.clone();
        (next.executed.height, next.place) = (HEIGHT, Some((one.client.0, index)));
        next.executed.sequence = 1_000 + u64::from(index);
        next.executed.index = index;
        next
    }));
    let row = encode(HEIGHT, &kept);
    let first = row.len() - 31 * 41;
    assert!(first < 200, "{} bytes in all", row.len());
}
