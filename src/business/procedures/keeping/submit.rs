//! Submits a keeper's operations, including the empty ones that advance closings.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_crypto::SecretKey;
use consortium_datadir::keys;
use consortium_records::{Closing, Operation};
use tokio::task::block_in_place;

use super::decision::block_pause;
use super::report::{Kind, Problem};
use crate::ledger::{Clients, Ledger, empty_operation};
use crate::votes;

/// How long nothing is submitted after a failure. Each book would otherwise wait for a timeout, or
/// call the program that protects the key.
const MUTED_FOR: Duration = Duration::from_secs(30);

/// Signs with the member's identity key.
#[derive(Default)]
pub(super) struct Submitter {
    dir: PathBuf,
    /// The key is read when it is first needed, so that a protected one is decrypted only once.
    secret: Option<SecretKey>,
    failure: Option<(String, Instant)>,
    /// Whether something was submitted since the keeper last read the ledger.
    pub(super) has_submitted: bool,
}

impl Submitter {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            ..Self::default()
        }
    }

    /// Confirms a copy of the sealed `closing` at `location`, or withdraws it.
    pub(super) async fn confirm(
        &mut self,
        ledger: &Ledger,
        closing: &Closing,
        location: Option<String>,
    ) -> Result<(), Problem> {
        let operation = Operation::ConfirmClosing {
            prefix: closing.prefix.clone(),
            content: closing.content.expect("only a sealed closing has a book"),
            location,
        };
        self.send(ledger, &operation).await
    }

    pub(super) async fn send(
        &mut self,
        ledger: &Ledger,
        operation: &Operation,
    ) -> Result<(), Problem> {
        let bytes = operation.to_bytes().map_err(not_submitted)?;
        self.submit(ledger, bytes.into()).await
    }

    /// Makes the ledger produce a block.
    pub(super) async fn make_block(&mut self, ledger: &Ledger) -> Result<(), Problem> {
        self.submit(ledger, empty_operation()).await
    }

    async fn submit(&mut self, ledger: &Ledger, operation: Bytes) -> Result<(), Problem> {
        if let Some((reason, since)) = &self.failure
            && since.elapsed() < MUTED_FOR
        {
            return Err(not_submitted(reason));
        }

        let submitted = match self.secret() {
            Ok(secret) => {
                let submitted = ledger.records_submit(secret, operation).await;
                submitted.map_err(|error| error.to_string())
            }
            Err(error) => Err(error.to_string()),
        };
        let submitted = submitted.map_err(|reason| {
            self.failure = Some((reason.clone(), Instant::now()));
            not_submitted(reason)
        })?;

        self.has_submitted = true;
        match submitted.result {
            Some(result) if result.code != 0 => Err(not_submitted(result.value)),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the identity key, and reads it again if it has been replaced.
    fn secret(&mut self) -> Result<SecretKey, votes::VoteError> {
        let id = keys::member(&self.dir).ok();
        if let Some(secret) = &self.secret
            && Some(MemberId::of(&secret.public())) == id
        {
            return Ok(secret.clone());
        }

        let secret = block_in_place(|| votes::identity(&self.dir))?;
        Ok(self.secret.insert(secret).clone())
    }
}

fn not_submitted(reason: impl ToString) -> Problem {
    Problem::new(Kind::NotSubmitted, reason)
}

/// Counts the blocks that have changed none of the closings that need them.
#[derive(Default)]
pub(super) struct Blocks {
    closings: Vec<Closing>,
    fruitless: u32,
    last_at: Option<Instant>,
}

impl Blocks {
    /// Returns whether to request a block for `closings`, and counts it if so. Only a job that
    /// `follows` the ledger tries again after a pause.
    pub(super) fn take_turn(&mut self, closings: Vec<Closing>, follows: bool) -> bool {
        if closings != self.closings {
            *self = Self {
                closings,
                ..Self::default()
            };
        }

        let pause = block_pause(self.fruitless);
        let has_rested = follows && self.last_at.is_none_or(|at| at.elapsed() >= pause);
        if self.closings.is_empty() || !pause.is_zero() && !has_rested {
            return false;
        }

        self.fruitless += 1;
        self.last_at = Some(Instant::now());
        true
    }
}
