//! Signs a batch of writes so that each remains a group of its own.
//!
//! From format 7, the whole batch gets one signature, which the members then check only once.
//! Earlier formats reject that form, so each write is signed separately until the client knows that
//! the ledger has been upgraded.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consortium_blocks::{
    Feature, GROUP_TRANSACTIONS_MAX, SHARED_SIGNATURE_BYTES_MAX, SignedGroup, Transaction,
};
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::keystore::random_bytes;
use crate::{ClientError, Shared, lock};

/// How often a client that signs batches asks whether an older ledger has been upgraded.
const FORMAT_AGE: Duration = Duration::from_secs(300);
/// The bytes of a group of one transaction that are not its operation.
const LONE_GROUP_BYTES: usize = 32;

/// What the members have said about the format of a ledger that was founded before format 7.
#[derive(Default)]
pub(crate) struct Upgrade {
    is_done: Arc<AtomicBool>,
    asked_at: Mutex<Option<Instant>>,
}

impl Shared {
    /// Returns one signed group for each of `transactions`, in order. Each is valid alone, and its
    /// proof shows none of the others.
    pub fn sign_each(&self, transactions: &[Transaction]) -> Result<Vec<SignedGroup>, ClientError> {
        let chain = self.rules.chain();
        let has_room_for_path = |transaction: &Transaction| {
            let bytes = LONE_GROUP_BYTES + transaction.operation.len();
            bytes + SHARED_SIGNATURE_BYTES_MAX <= self.bounds.group_bytes_max()
        };

        let mut groups = Vec::with_capacity(transactions.len());
        for batch in transactions.chunks(GROUP_TRANSACTIONS_MAX) {
            if batch.len() > 1 && batch.iter().all(has_room_for_path) && self.may_share() {
                let seed = random_bytes()?;
                let shared = SignedGroup::sign_together(chain, &self.secret, batch, &seed);
                groups.extend(shared);
            } else {
                let sign = |alone| SignedGroup::sign(chain, &self.secret, alone);
                groups.extend(batch.chunks(1).map(sign));
            }
        }
        Ok(groups)
    }

    /// Returns whether the ledger is known to accept shared signatures. No write waits for that
    /// knowledge, because separate signatures are always valid.
    fn may_share(&self) -> bool {
        let genesis = self.rules.genesis();
        if genesis.is_some_and(|genesis| genesis.rules().has(Feature::SharedSignatures))
            || self.upgrade.is_done.load(Ordering::Relaxed)
        {
            return true;
        }

        let mut asked_at = lock(&self.upgrade.asked_at);
        if asked_at.is_none_or(|asked_at| asked_at.elapsed() > FORMAT_AGE) {
            *asked_at = Some(Instant::now());
            self.ask_for_format();
        }
        false
    }

    fn ask_for_format(&self) {
        let apis = self.known_members().transport.doors().to_vec();
        let limit = self.options.limit;
        let is_done = Arc::clone(&self.upgrade.is_done);

        // One faulty member must not make the client sign what the others reject.
        let faults = self.rules.faults_among(apis.len());
        let needed = (faults + 1).min(apis.len()).max(1);

        tokio::spawn(async move {
            let statuses = join_all(apis.iter().map(|api| api.upgrade(limit))).await;
            let rules = statuses.iter().flatten().map(|status| status.rules);
            let upgraded = rules.filter(|rules| rules.has(Feature::SharedSignatures));
            if upgraded.count() >= needed {
                is_done.store(true, Ordering::Relaxed);
            }
        });
    }
}
