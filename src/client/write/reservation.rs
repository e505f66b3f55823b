//! Keeps plain values out of `_private/`, unless the ledger is proved not to reserve that prefix.
//!
//! Before format 3, `_private/` is an ordinary prefix, and programs may write there. A ledger that
//! was founded with such a format may have been upgraded since, which a member that lies or lags
//! would deny. So the client asks no member. It submits a *probe*, a transaction that changes
//! nothing and that executes only before format 3. A proof that this new transaction has executed
//! shows that no confidential space existed when the caller made its request.
//!
//! Invariants:
//! - Without a genesis file, or with one of format 3 or later, the key alone decides. Enforced by
//!   `may_be_unreserved`.
//! - A probe counts only for the requests that were made before it was signed. Enforced by
//!   `unreserved`.

use std::iter::once;
use std::sync::LazyLock;

use bytes::Bytes;
use consortium_api::Wait;
use consortium_application::records::{
    Code, Condition, Operation, Transaction, plain_private_key, private_key_with_value,
};
use consortium_blocks::{Feature, LedgerRules, SignedGroup};
use consortium_confidential::PRIVATE;
use memchr::memmem::Finder;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::invalid;
use crate::keystore::random_bytes;
use crate::private_prefix::is_possible;
use crate::{Client, ClientError};

/// When the last probe began, and whether it executed. The lock is fair, so concurrent writes share
/// a probe, and continue in the order in which they started.
pub(crate) type LastProbe = Mutex<Option<(Instant, Result<bool, ClientError>)>>;

type Find = fn(&[u8]) -> Option<Bytes>;

impl Client {
    /// Returns whether the genesis file allows that `_private/` is an ordinary prefix for
    /// `operation`.
    #[doc(hidden)]
    pub fn may_be_unreserved(&self, operation: &[u8]) -> bool {
        let format = self.shared.rules.genesis().map(|genesis| genesis.version);
        format.is_some_and(|format| !LedgerRules::new(format, 0).has(Feature::ConfidentialSpaces))
            && !Operation::has_later_tag(operation)
    }

    /// Returns a client that treats `_private/` as an ordinary prefix, if a probe shows that it is
    /// one. Use that client for `operation` only.
    #[doc(hidden)]
    pub async fn unreserved(&self, operation: &[u8]) -> Result<Option<Self>, ClientError> {
        if !self.may_be_unreserved(operation) {
            return Ok(None);
        }

        let asked = Instant::now();
        let mut last = self.shared.last_probe.lock().await;
        let has_executed = match &*last {
            Some((began, result)) if *began > asked => result.clone(),
            Some(_) | None => {
                let began = Instant::now();
                // The box keeps this rare path from enlarging the future of every submission.
                let result = Box::pin(self.probe()).await;
                last.insert((began, result)).1.clone()
            }
        };

        if has_executed == Ok(true) && private_key_with_value(operation).is_some() {
            self.shared.warn(
                "values under _private/ are not encrypted on this ledger, and every member can \
                 read them. Confidential spaces need format 3",
            );
        }

        if !has_executed? {
            return Ok(None);
        }
        Ok(Some(Self {
            is_unreserved: true,
            ..self.clone()
        }))
    }

    /// Fails if `operation` has a value under [`PRIVATE`] that is not an envelope. The ledger would
    /// reject it too, but a faulty member could still put it into a block.
    pub(crate) async fn refuse_unsealed(&self, operation: &[u8]) -> Result<(), ClientError> {
        if self.has_private(operation, plain_private_key) {
            // This rare step has a large future, which would make every submission copy it.
            let client = Box::pin(self.unreserved(operation)).await?;
            client.ok_or_else(refusal)?;
        }
        Ok(())
    }

    /// Returns the client with which to send `operation`, or fails if it has any value under
    /// [`PRIVATE`]. This is for methods that take plain values, which can have the form of an
    /// envelope by accident.
    pub(crate) async fn for_plain_values(&self, operation: &[u8]) -> Result<Self, ClientError> {
        if self.has_private(operation, private_key_with_value) {
            self.unreserved(operation).await?.ok_or_else(refusal)
        } else {
            Ok(self.clone())
        }
    }

    /// Like [`Client::refuse_unsealed`], for a caller that must not submit a probe.
    pub(crate) fn refuse_unsealed_by_key(&self, operation: &[u8]) -> Result<(), ClientError> {
        if self.has_private(operation, plain_private_key) {
            return Err(refusal());
        }
        Ok(())
    }

    fn has_private(&self, operation: &[u8], find: Find) -> bool {
        // The search is much cheaper than decoding a transaction. The keys of an update omit their
        // shared bytes, so the search could miss them.
        static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(PRIVATE));

        (Operation::has_update_tag(operation) || FINDER.find(operation).is_some())
            && !self.is_unreserved
            && is_possible(self.shared.rules.genesis())
            && find(operation).is_some()
    }

    /// Submits a condition on a plain value under [`PRIVATE`], which is invalid from format 3, and
    /// returns whether it has executed.
    #[crate::compiled_once]
    async fn probe(&self) -> Result<bool, ClientError> {
        let shared = &self.shared;
        let start = Instant::now();
        let probe = Transaction::default().only_if(PRIVATE, Condition::Value(Bytes::new()));
        let probe = Operation::Transact(probe).to_bytes().map_err(invalid)?;
        let sequence = u64::from_le_bytes(random_bytes()?);

        shared.refresh_height().await?;
        let transaction = consortium_blocks::Transaction {
            sequence,
            expiry: shared.expiry_without_id(),
            operation: probe.into(),
        };
        let group = SignedGroup::sign(shared.rules.chain(), &shared.secret, &[transaction]);

        let submission = shared.submission(group, Wait::Durable, start);
        let mut results = shared.send(&submission, once(sequence)).await;
        let submitted = match results.pop().ok_or(ClientError::Closed)? {
            Err(ClientError::Refused { problem }) if problem.code == "invalid" => return Ok(false),
            result => result?,
        };

        // Signed replies are not enough, because the committee that this client knows may be an
        // earlier one. A custom transport may have nothing better, so replies count there, unless
        // one member alone could give them.
        if !shared.link().transport.doors().is_empty() || shared.rules.faults() == 0 {
            self.short_proof(&submitted, shared.options.limit).await?;
        }

        let code = submitted.result.map(|result| result.code);
        Ok(code == Some(0) || code == Some(Code::Unmet as u16))
    }
}

fn refusal() -> ClientError {
    invalid(
        "the operation has a plain value under _private/, so nothing was sent; write it with a \
         Keyring, which encrypts it. A plain value there needs a ledger of format 1 or 2, and a \
         client that has its genesis file",
    )
}
