//! The thread that makes, takes over and erases the keys of this member's seats.
//!
//! In: calls for keys, views that begin. Out: keys for the replica, our part in a threshold key.
//! Holds: a view begins only once the old secret is erased; where that fails the process ends.
//! Elsewhere: the key files (`seat_keys`), when a committee is called (`consortium`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;

use super::seat_keys::SeatKeys;
use crate::blocks::Call;
use crate::committee::{Height, MemberId};
use crate::consortium::Command;
use crate::crypto::{Digest, SecretKey};
use crate::membership::register::{Register, Stage};
use crate::node::handle::Who;
use crate::node::intake::verifier::{Checks, SubmissionQueue};
use crate::node::messages::{KeyWork, ToReplica};
use crate::node::replica::own_transaction::OwnTransaction;
use crate::node::replica::wakeup::WakingSender;
use crate::node::status::SharedStatus;

/// What filters of the log call this module, wherever it stands.
const LOG_TARGET: &str = "consortium::node::outlets";

/// Makes and erases the keys of seats.
pub(crate) struct KeyWorker {
    keys: SeatKeys,
    identity: SecretKey,
    chain: Digest,
    checks: Arc<Checks>,
    /// Says our part in a threshold key.
    own_transaction: OwnTransaction,
    /// The step for which it said it last.
    said: Option<(Call, Stage)>,
    /// Whether the notifier's word waits in the queue.
    pub(crate) is_woken: Arc<AtomicBool>,
}

impl KeyWorker {
    /// Works on the keys of `who`.
    pub(crate) fn new(
        keys: SeatKeys,
        who: &Who,
        checks: Arc<Checks>,
        submission_queue: SubmissionQueue,
    ) -> Self {
        Self {
            keys,
            identity: who.identity.clone(),
            chain: who.genesis.chain(),
            checks,
            // A part that is late is refused and harms nobody.
            own_transaction: OwnTransaction::new(who, submission_queue, 512, 1),
            said: None,
            is_woken: Arc::default(),
        }
    }

    /// Makes, takes over and erases keys until the replica is gone, or until a file cannot be
    /// written: then no view may begin, and the process ends.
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
                to_replica.send(ToReplica::Command(command)).ok(); // at the end nobody listens
            }
        }
    }

    /// Says what we owe to the threshold key under way: its secrets follow from our fresh key's.
    fn generate(&mut self, height: Height, register: &Register) {
        let Some(generation) = register.generation() else {
            return;
        };
        let next = height.next();
        let step = (generation.call(), generation.stage(next));
        let is_said = self.said == Some(step) && self.own_transaction.waits(height);
        let secret = self.keys.called(&generation.call());
        if let Some(secret) = secret.filter(|_| !is_said) {
            let me = MemberId::of(&self.identity.public());
            if let Some(operation) = generation.owed(&me, &secret, next) {
                self.said = Some(step);
                self.own_transaction.say(height, &operation);
            }
        }
    }

    /// A member that gives no key carries the one over that it has, so this ends nothing.
    fn answer(&mut self, call: Call, register: &Register) -> Option<Command> {
        if !self.keys.may_answer(register) {
            return None;
        }
        let answered = self.keys.answer(&self.chain, &self.identity, call);
        answered
            .inspect_err(
                |error| tracing::warn!(target: LOG_TARGET, %error, "no key for the next view"),
            )
            .ok()
    }
}
