//! Signs the jobs of one request, and saves those that have an id before anything is sent.
//!
//! Invariants:
//! - Transactions share a proof only if the caller has asked for groups, because that proof shows
//!   all of them. Tested by `concurrent_puts_share_a_proof_only_on_request`.
//! - A transaction with an id is sent only after it has been saved. Tested by
//!   `nothing_is_sent_until_its_bundle_is_saved`.

use consortium_blocks::{SignedGroup, Transaction};
use rand::rngs::ChaCha12Rng;
use rand::{Rng, SeedableRng};

use super::queue::Job;
use crate::keystore::random_bytes;
use crate::{ClientError, Kept, Keystore, Shared, sequence_of};

/// Signs `jobs` that have no id, in groups of at most `group_size`. Also returns the sequence
/// number of each job.
pub(super) fn sign_without_ids(
    shared: &Shared,
    jobs: &[Job],
    group_size: usize,
) -> Result<(Vec<SignedGroup>, Vec<u64>), ClientError> {
    let expiry = shared.expiry_without_id();

    // The numbers are random, so that several processes can sign with one key without coordinating
    // their numbers.
    let mut random = ChaCha12Rng::from_seed(random_bytes()?);
    let transaction = |job: &Job| Transaction {
        sequence: random.next_u64(),
        expiry,
        operation: job.operation.clone(),
    };
    let transactions = Vec::from_iter(jobs.iter().map(transaction));
    let sequences = Vec::from_iter(transactions.iter().map(|transaction| transaction.sequence));

    if group_size <= 1 {
        return Ok((shared.sign_each(&transactions)?, sequences));
    }
    let groups = transactions
        .chunks(group_size)
        .map(|group| SignedGroup::sign(shared.rules.chain(), &shared.secret, group));
    Ok((groups.collect(), sequences))
}

/// Signs `jobs`, which all have an id, and saves them in `keystore`. Returns what is saved for each
/// job, which is the transaction of another process if that was faster.
pub(super) async fn sign_and_save(
    shared: &Shared,
    keystore: &Keystore,
    jobs: &[Job],
) -> Result<Vec<Kept>, ClientError> {
    let client = shared.secret.public();
    let expiry = shared.expiry_with_id();

    let mut ids = Vec::new();
    let mut transactions = Vec::new();
    for job in jobs {
        let id = &job.id.as_ref().expect("the job must have an id").id;
        ids.push(id);
        transactions.push(Transaction {
            sequence: sequence_of(&client, id),
            expiry,
            operation: job.operation.clone(),
        });
    }

    let mut fresh = Vec::new();
    for (index, group) in shared.sign_each(&transactions)?.into_iter().enumerate() {
        fresh.push(Kept::new(ids[index], &transactions[index], group));
    }
    let chain = shared.rules.chain();
    let height = shared.known_height();
    keystore.save_all(chain, &client, fresh, height).await
}
