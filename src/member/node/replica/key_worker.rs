//! The `keys` thread, which creates, activates and erases this member's consensus keys.
//!
//! It also submits our contributions to threshold keys and the application's idle operations, and
//! requests a new view when the keys are too old. A view starts only after the previous secret key
//! has been erased. If that fails, the member stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};

use consortium_blocks::Call;
use consortium_committee::{Height, MemberId};
use consortium_crypto::{Digest, SecretKey};
use consortium_datadir::error::NodeError;
use consortium_datadir::keys::seat_keys::SeatKeys;
use consortium_membership::register::{Register, Stage};
use consortium_net::Peer;
use consortium_replica::Command;

use super::idle_blocks::IdleBlocks;
use super::next_identity::NextIdentity;
use super::own_transaction::OwnTransaction;
use super::rotation::Rotator;
use crate::intake::submissions::SubmissionQueue;
use crate::intake::verifier::Checks;
use crate::status::SharedStatus;
use crate::threads::identity::MemberIdentity;
use crate::threads::messages::{KeyWork, ToReplica};
use crate::threads::wakeup::WakingSender;

/// The state of the `keys` thread.
pub(crate) struct KeyWorker {
    keys: SeatKeys,
    identity: SecretKey,
    next_identity: NextIdentity,
    rotator: Rotator,
    idle_blocks: IdleBlocks,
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
        next_identity: NextIdentity,
        rotator: Rotator,
        idle_blocks: IdleBlocks,
        who: &MemberIdentity,
        checks: Arc<Checks>,
        submission_queue: SubmissionQueue,
    ) -> Self {
        Self {
            keys,
            next_identity,
            rotator,
            idle_blocks,
            identity: who.identity.clone(),
            chain: who.chain,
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
        loop {
            self.next_identity.tend(shared_status);
            if let Some(next) = self.next_identity.id() {
                self.keys.keep_for(next);
            }
            self.rotator.tend(shared_status);
            let pause = self.idle_blocks.tend(shared_status);

            let pause = pause.unwrap_or_else(|| self.next_identity.pause());
            let work = match works.recv_timeout(pause) {
                Ok(work) => work,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => return,
            };

            let command = match work {
                KeyWork::Answer(call, register) => self.answer(call, &register, shared_status),
                KeyWork::AnswerAsNext {
                    call,
                    next,
                    committee,
                } => {
                    let failure = self.answer_as_next(call, next, committee).err();
                    let action = "create a key for the new identity";
                    shared_status
                        .findings
                        .set_failure("next_key", action, failure.as_ref());
                    None
                }
                KeyWork::Enter(view) => match self.keys.enter(&view) {
                    Ok(command) => {
                        self.next_identity.on_view();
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
        let Some(secret) = self.keys.called(&generation.call()) else {
            return;
        };
        if is_said {
            return;
        }

        // Only one of our identities can be on the next committee.
        let identities = self
            .next_identity
            .secret()
            .into_iter()
            .chain([&self.identity]);
        for identity in identities {
            let member = MemberId::of(&identity.public());
            if let Some(operation) = generation.owed(&member, &secret, next) {
                self.said = Some(step);
                self.own_transaction.sign_with(identity);
                self.own_transaction.submit(height, &operation);
            }
        }
    }

    /// Creates the consensus key of the identity `next` and sends it to the `committee`, unless
    /// that identity runs in another process.
    fn answer_as_next(
        &mut self,
        call: Call,
        next: MemberId,
        committee: Vec<Peer>,
    ) -> Result<(), NodeError> {
        if self.next_identity.id() == Some(next)
            && let Some(identity) = self.next_identity.secret()
            && let Command::Key(key) = self.keys.answer(&self.chain, identity, call)?
        {
            self.next_identity.deliver(self.chain, key, committee)?;
        }
        Ok(())
    }

    /// Creates our consensus key for the next view. A failure is not fatal, because a member that
    /// provides no new key keeps its current key.
    fn answer(
        &mut self,
        call: Call,
        register: &Register,
        status: &SharedStatus,
    ) -> Option<Command> {
        if !self.keys.may_answer(register) {
            return None;
        }

        let answered = self.keys.answer(&self.chain, &self.identity, call);
        let action = "create a key for the next view";
        status
            .findings
            .set_failure("next_key", action, answered.as_ref().err());
        answered.ok()
    }
}
