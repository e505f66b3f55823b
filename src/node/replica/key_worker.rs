//! The `keys` thread, which creates, activates and erases this member's consensus keys.
//!
//! It also submits our contributions to threshold keys. A view starts only after the previous
//! secret key has been erased. If that fails, the member stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;

use consortium_blocks::Call;
use consortium_committee::{Height, MemberId};
use consortium_crypto::{Digest, SecretKey};
use consortium_membership::register::{Register, Stage};
use consortium_replica::Command;

use super::own_transaction::OwnTransaction;
use crate::identity::MemberIdentity;
use crate::intake::verifier::{Checks, SubmissionQueue};
use crate::keys::seat_keys::SeatKeys;
use crate::messages::{KeyWork, ToReplica};
use crate::status::SharedStatus;
use crate::wakeup::WakingSender;

/// The state of the `keys` thread.
pub(crate) struct KeyWorker {
    keys: SeatKeys,
    identity: SecretKey,
    chain: Digest,
    checks: Arc<Checks>,
    /// Submits our contributions to a threshold key.
    own_transaction: OwnTransaction,
    /// Identifies our last contribution to a threshold key. The pair contains the run of the key
    /// generation protocol and the stage within that run.
    said: Option<(Call, Stage)>,
    /// Whether a `KeyWork::Generate` message is already in the queue.
    pub(crate) is_woken: Arc<AtomicBool>,
}

impl KeyWorker {
    /// Creates the worker that manages this member's consensus keys.
    pub(crate) fn new(
        keys: SeatKeys,
        who: &MemberIdentity,
        checks: Arc<Checks>,
        submission_queue: SubmissionQueue,
    ) -> Self {
        Self {
            keys,
            identity: who.identity.clone(),
            chain: who.genesis.chain(),
            checks,
            // A long expiry is harmless, because the ledger simply rejects a contribution that
            // arrives too late.
            own_transaction: OwnTransaction::new(who, submission_queue, 1),
            said: None,
            is_woken: Arc::default(),
        }
    }

    /// Processes work until the replica has stopped. If the key files cannot be updated for a new
    /// view, it stops the member.
    pub(crate) fn run(
        mut self,
        works: &Receiver<KeyWork>,
        to_replica: &WakingSender<ToReplica>,
        shared_status: &SharedStatus,
    ) {
        while let Ok(work) = works.recv() {
            let command = match work {
                KeyWork::Answer(call, register) => self.answer(call, &register),
                KeyWork::Enter(view) => match self.keys.enter(&view) {
                    Ok(command) => {
                        shared_status.enter((*view).clone());
                        self.checks.enter(*view);
                        Some(command)
                    }
                    Err(error) => return shared_status.fail(error),
                },
                KeyWork::Generate => {
                    self.is_woken.store(false, Ordering::Release);
                    let (height, register) = shared_status.register();
                    self.generate(height, &register);
                    None
                }
            };
            if let Some(command) = command {
                to_replica.send(ToReplica::Command(command)).ok(); // fails only during shutdown
            }
        }
    }

    /// Submits our contribution to the threshold key that is being generated, if the protocol's
    /// current stage needs one. The secrets for the contribution are derived from our consensus key
    /// for the next view.
    fn generate(&mut self, height: Height, register: &Register) {
        let Some(generation) = register.generation() else {
            return;
        };
        let next = height.next();
        let step = (generation.call(), generation.stage(next));
        let is_said = self.said == Some(step) && self.own_transaction.attempts().must_wait(height);
        let secret = self.keys.called(&generation.call());
        if let Some(secret) = secret.filter(|_| !is_said) {
            let me = MemberId::of(&self.identity.public());
            if let Some(operation) = generation.owed(&me, &secret, next) {
                self.said = Some(step);
                self.own_transaction.submit(height, &operation);
            }
        }
    }

    /// Creates our consensus key for the next view. A failure is not fatal, because a member that
    /// provides no new key keeps its current key.
    fn answer(&mut self, call: Call, register: &Register) -> Option<Command> {
        if !self.keys.may_answer(register) {
            return None;
        }
        let answered = self.keys.answer(&self.chain, &self.identity, call);
        answered
            .inspect_err(|error| tracing::warn!(%error, "cannot create a key for the next view"))
            .ok()
    }
}
