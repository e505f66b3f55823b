//! The queue of the `forgettable` thread, which manages erasable values. The queue holds the keys
//! that have changed and the frames that peers have sent.
//!
//! Senders never block. If too many keys are queued, the thread scans all keys instead. Each peer
//! has its own limit on queued frames, so one peer cannot crowd out the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use consortium_application::Change;
use consortium_application::forgettable::Prefixes;
use consortium_net::PeerId;
use consortium_replica::{Execute, Execution};

use super::answers::Answers;
use super::frame::{Claim, Frame, MARK};
use super::holdings::Holdings;
use crate::threads::lock;
use crate::threads::messages::{FORGETTABLE_FRAMES_OF_ONE_MAX, FORGETTABLE_KEYS_MAX};

/// A bounded queue in which each key appears at most once.
#[derive(Debug, Default)]
pub(super) struct KeyQueue {
    order: VecDeque<Bytes>,
    queued: BTreeSet<Bytes>,
}

impl KeyQueue {
    /// Appends `key` unless it is already queued. Returns `false` if there is no room for it.
    pub(super) fn push(&mut self, key: Bytes) -> bool {
        if self.order.len() >= FORGETTABLE_KEYS_MAX {
            return self.queued.contains(&key);
        }

        if self.queued.insert(key.clone()) {
            self.order.push_back(key);
        }
        true
    }

    pub(super) fn pop(&mut self) -> Option<Bytes> {
        let key = self.order.pop_front()?;
        self.queued.remove(&key);
        Some(key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

/// The queued work.
#[derive(Debug, Default)]
pub(super) struct Mail {
    pub(super) keys: KeyQueue,
    /// Whether a key was dropped because the queue was full.
    pub(super) has_lost_keys: bool,
    pub(super) frames: BTreeMap<PeerId, Vec<Frame>>,
}

/// The worker's queue.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    mail: Mutex<Mail>,
    arrived: Condvar,
    /// The answers that HTTP requests wait for, which need not pass through the queue.
    pub(crate) answers: Answers,
}

impl Inbox {
    /// Returns whether `payload` is a valid frame about forgettable values, and queues it if there
    /// is room.
    pub(crate) fn on_frame(&self, from: PeerId, payload: &Bytes) -> bool {
        if !payload.starts_with(&MARK) {
            return false;
        }
        let Some(frame) = Frame::from_bytes(payload) else {
            return false; // The caller then treats the frame as malformed.
        };

        if let Frame::Confirm(subject) | Frame::Lack(subject) = frame {
            let has_value = matches!(frame, Frame::Confirm(_));
            if self.answers.deliver(from, subject, has_value) {
                return true;
            }
        }

        let mut mail = lock(&self.mail);
        let frames = mail.frames.entry(from).or_default();
        if frames.len() < FORGETTABLE_FRAMES_OF_ONE_MAX {
            frames.push(frame);
            self.arrived.notify_one();
        }
        true
    }

    /// Queues `keys`, so that the worker erases their obsolete values and fetches their missing
    /// ones.
    pub(super) fn touch(&self, keys: impl IntoIterator<Item = Bytes>) {
        let mut mail = lock(&self.mail);
        for key in keys {
            mail.has_lost_keys |= !mail.keys.push(key);
        }
        self.arrived.notify_one();
    }

    /// Returns whether a peer waits for the worker.
    pub(super) fn has_frames(&self) -> bool {
        !lock(&self.mail).frames.is_empty()
    }

    /// Takes everything that is queued, and waits up to `limit` if there is nothing.
    pub(super) fn next(&self, limit: Duration) -> Mail {
        let is_empty = |mail: &mut Mail| mail.keys.is_empty() && mail.frames.is_empty();
        let waited = self
            .arrived
            .wait_timeout_while(lock(&self.mail), limit, is_empty);
        let (mut mail, _) = waited.unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *mail)
    }
}

/// Watches the executor's state changes for keys whose values are forgettable (erasable).
pub struct Watch {
    prefixes: Box<dyn Prefixes>,
    holdings: Arc<Holdings>,
}

impl Watch {
    /// Starts watching from the application's current state.
    pub fn new(holdings: Arc<Holdings>) -> Self {
        let prefixes = holdings.wanted.prefixes(&*holdings.state());
        Self { prefixes, holdings }
    }

    /// Tells the uploads that their transactions in `block` have a result. Call this only after the
    /// block's changes have become visible to readers of the state.
    pub fn executed(&self, block: &Execute, execution: &Execution) {
        let uploads = &self.holdings.uploads;
        if uploads.waiting().is_empty() {
            return;
        }

        let outcomes = block.operations.iter().zip(&execution.outcomes);
        for (index, (operation, outcome)) in outcomes.enumerate() {
            let written = self.holdings.wanted.written(operation);
            if !written.is_empty()
                && !outcome.is_postponed()
                && let Some(signer) = block.signers.of(index).key()
            {
                let operation = Claim::digest_of(operation);
                let mut waiting = uploads.waiting();
                for value in written {
                    waiting.on_executed(&value.digest, signer, &operation);
                }
            }
        }
    }

    /// Queues the changed keys whose values are forgettable (erasable). Call this only after
    /// `changes` have become visible to readers of the state.
    pub fn changed(&mut self, changes: &[Change]) {
        let keys = self.prefixes.touched(changes);
        if !keys.is_empty() {
            self.holdings.inbox.touch(keys);
        }
    }
}
