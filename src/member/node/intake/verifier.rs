//! Validates the frames that peers send and the transactions that clients submit, and verifies
//! their signatures.
//!
//! The work is spread over several threads, which verify signatures in batches. There is one
//! exception: a short frame is checked directly on the network's thread, because passing it to
//! another thread would cost more than checking it. While the ledger is quiet, votes are left to
//! the driver, which knows whether a quorum still needs them.
//!
//! Invariants:
//! - Only verified inputs reach the replica. Enforced by `check_frames`. Enforced by
//!   `verify_groups`.
//! - One peer's frames on one connection stay in order. Enforced by `on_frame`.
//! - Every queue is bounded. If a queue is full, a peer has to wait. Enforced by
//!   `IntakeThreads`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::thread;

use bytes::Bytes;
use consortium_application::Application;
use consortium_blocks::{
    BatchRef, CheckedBatch, Feature, Group, LedgerRules, Proposal, SignedGroup,
};
use consortium_committee::{MemberId, View, Vote};
use consortium_crypto::internal::vouch;
use consortium_crypto::{Check, UnpackedKeys};
use consortium_fsm as fsm;
use consortium_machine::Input;
use consortium_membership::register::{self, Act};
use consortium_net::{Inbound, Lane};
use consortium_replica::{Command, Denied, FrameChecker, HearError, Heard, Opened};

use super::pending_replies::Refused;
use super::signature_cache::SignatureCache;
use crate::status::latest::Latest;
use crate::threads::lock;
use crate::threads::messages::{CheckedGroup, FRAMES_MAX, InboxItem, Inputs};
use crate::threads::unverified_vote::UnverifiedVote;
use crate::threads::wakeup::WakingSender;

/// The maximum number of frames that are verified and passed to the replica together.
const FRAMES_AT_ONCE: usize = 64;
/// Frames up to this size, such as votes and small proposals, are verified on the network's thread.
/// Under load, this applies only to urgent frames.
const SHORT_BYTES_MAX: usize = 2048;

/// The number of invalid frames from each peer. The map is bounded, because only known members and
/// observers can connect.
#[derive(Debug, Default)]
pub(crate) struct DroppedFrames(Mutex<BTreeMap<MemberId, u64>>);

impl DroppedFrames {
    fn count(&self, from: &MemberId) {
        let mut counts = lock(&self.0);
        *counts.entry(*from).or_default() += 1;
    }

    /// Returns the count for each peer that has sent an invalid frame.
    pub(crate) fn read(&self) -> BTreeMap<MemberId, u64> {
        lock(&self.0).clone()
    }
}

/// The source from which this member received an operation.
#[derive(Clone, Copy)]
enum Origin {
    Peer,
    Client,
}

/// Everything that is needed to validate frames and clients' transactions.
pub(crate) struct Checks {
    /// Checks that a frame is well formed and within the size limits, and that its signatures are
    /// valid in the current view.
    frame_checker: RwLock<Arc<FrameChecker>>,
    /// The current committee's keys, decompressed for faster verification.
    seat_keys: RwLock<UnpackedKeys>,
    /// An instance of the application that is used only to validate operations.
    application: Box<dyn Application>,
    /// The counts of invalid frames.
    dropped: Arc<DroppedFrames>,
    /// The signatures that have already been verified.
    signature_cache: SignatureCache,
    /// The rules in effect after the newest executed block.
    rules: RwLock<LedgerRules>,
    /// The newest state, which is used to estimate how many bytes submitted transactions will read.
    state: Option<Arc<Latest>>,
}

impl Checks {
    /// Creates the checks. They start in the view for which the frame checker was built.
    pub(crate) fn new(
        frame_checker: FrameChecker,
        application: Box<dyn Application>,
        dropped: Arc<DroppedFrames>,
    ) -> Self {
        Self {
            seat_keys: RwLock::new(seat_keys(&frame_checker.view)),
            frame_checker: RwLock::new(Arc::new(frame_checker)),
            application,
            dropped,
            signature_cache: SignatureCache::default(),
            rules: RwLock::new(LedgerRules::new(1, 0)),
            state: None,
        }
    }

    /// Sets the rules in effect. Call this only after the block that introduced them has executed,
    /// so that no earlier block can contain an operation that a member without these rules rejects.
    pub(crate) fn use_rules(&self, rules: LedgerRules) {
        *self.rules.write().unwrap_or_else(PoisonError::into_inner) = rules;
    }

    fn rules(&self) -> LedgerRules {
        *self.rules.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Supplies the newest state, from which we estimate how many bytes a submitted transaction
    /// will read. Those bytes count towards the limits on admitting transactions.
    pub(crate) fn with_state(self, state: Arc<Latest>) -> Self {
        let state = Some(state);
        Self { state, ..self }
    }

    fn read_bytes(&self, group: &Group) -> usize {
        let Some(state) = self.state.as_ref().map(|latest| latest.get()) else {
            return 0;
        };

        let sizes = group
            .transactions
            .iter()
            .map(|one| state.read_bytes(&one.operation));
        sizes.fold(0, usize::saturating_add)
    }

    /// Switches to `view`.
    pub(crate) fn enter(&self, view: View) {
        *self
            .seat_keys
            .write()
            .unwrap_or_else(PoisonError::into_inner) = seat_keys(&view);

        let frame_checker = FrameChecker {
            view,
            ..FrameChecker::clone(&self.frame_checker())
        };
        *self
            .frame_checker
            .write()
            .unwrap_or_else(PoisonError::into_inner) = Arc::new(frame_checker);
    }

    fn frame_checker(&self) -> Arc<FrameChecker> {
        Arc::clone(
            &self
                .frame_checker
                .read()
                .unwrap_or_else(PoisonError::into_inner),
        )
    }

    /// Validates a frame, and returns it with the signatures that still have to be verified.
    fn open(
        &self,
        frame_checker: &FrameChecker,
        from: &MemberId,
        frame: &Bytes,
    ) -> Result<Opened, HearError> {
        let opened = frame_checker.open_shared(from, frame)?;

        let claim = opened.claim();
        let is_good = if let Heard::Batch(batch) = claim {
            self.admits(batch)
        } else if let Heard::Order(order) = claim {
            self.admits_inline(frame_checker, order)?
        } else {
            true
        };
        if !is_good {
            return Err(HearError::Malformed { what: "operation" });
        }
        Ok(opened)
    }

    /// Adds the signature of our own vote to the cache of verified signatures, so that we need not
    /// verify it when it comes back in a certificate.
    pub(crate) fn note_own(&self, vote: &Vote) {
        let check = vote.check(&self.frame_checker().view);
        self.signature_cache.note(check.iter().map(Check::name));
    }

    /// Verifies frames, each given with its sender, and returns the resulting inputs for the
    /// replica.
    pub(crate) fn check_frames(
        &self,
        frames: impl IntoIterator<Item = (MemberId, Bytes)>,
    ) -> Inputs {
        let frame_checker = self.frame_checker();

        let mut senders = Vec::new();
        let mut opened = Vec::new();
        let mut refused: Vec<Command> = Vec::new();
        for (from, frame) in frames {
            match self.open(&frame_checker, &from, &frame) {
                Ok(one) => {
                    senders.push((from, frame));
                    opened.push(one);
                }
                Err(error) => refused.extend(refuse(self, &frame_checker, &from, &frame, error)),
            }
        }

        let mut inputs = Vec::with_capacity(opened.len() + refused.len());
        for ((from, frame), judged) in senders.into_iter().zip(self.judge(&frame_checker, opened)) {
            match judged {
                Ok(message) => inputs.push(Input::Message { from, message }),
                Err(error) => refused.extend(refuse(self, &frame_checker, &from, &frame, error)),
            }
        }

        inputs.extend(refused.into_iter().map(Input::Command));
        inputs
    }

    /// Verifies the signatures of frames that are otherwise valid.
    fn judge(
        &self,
        frame_checker: &FrameChecker,
        mut opened: Vec<Opened>,
    ) -> Vec<Result<Heard, HearError>> {
        let sift = |one: &mut Opened| {
            if !may_repeat(one) {
                return Vec::new();
            }
            self.signature_cache.sift(one)
        };
        let names: Vec<_> = opened.iter_mut().map(sift).collect();

        let seat_keys = self
            .seat_keys
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        for one in &mut opened {
            one.skip(|check| seat_keys.verdict(check) == Some(true));
        }
        drop(seat_keys);

        let judged = frame_checker.judge(opened);
        let sound = names.into_iter().zip(&judged);
        let sound = sound.filter(|(_, heard)| heard.is_ok());
        self.signature_cache
            .note(sound.flat_map(|(names, _)| names));
        judged
    }

    /// Returns whether a peer's batch may be ordered. From format 3 it may have any operation,
    /// because the rules can change before it executes. Execution then rejects the invalid ones.
    fn admits(&self, batch: &CheckedBatch) -> bool {
        // A member that supports only an earlier format could not decode such a batch.
        let rules = self.rules();
        if !rules.has(Feature::SharedSignatures) && batch.has_shared_signature() {
            return false;
        }

        let mut transactions = batch.groups.iter().flat_map(|group| &group.transactions);
        rules.has(Feature::InvalidOperationResults)
            || transactions.all(|one| self.check(&one.operation, rules, Origin::Peer).is_ok())
    }

    /// Checks that `operation` is a valid operation of the ledger or of the application.
    fn check(&self, operation: &[u8], rules: LedgerRules, origin: Origin) -> Result<(), String> {
        if register::is_own(operation) {
            match Act::from_bytes(operation) {
                Ok(act) if rules.format() < act.first_format() => {
                    return Err(format!(
                        "a ledger of {rules} does not support this operation"
                    ));
                }
                // An application operation that is put to a vote must pass the same checks as one
                // that is submitted directly.
                Ok(Act::MoveApplication(moved)) => return self.check(&moved, rules, origin),
                Ok(_) => return Ok(()),
                Err(_) => {}
            }

            let read = register::Operation::from_bytes(operation);
            return read.map(|_| ()).map_err(|error| error.to_string());
        }

        let application = &self.application;
        let checked = match origin {
            Origin::Peer => application.check(operation),
            Origin::Client if rules.format() < 3 => application.check_submitted(operation),
            // The stricter check knows only the operations that `check` accepts.
            Origin::Client => application.check_under(rules, operation).and_then(|()| {
                let strict = application.check_submitted(operation);
                match strict {
                    Ok(()) => Ok(()),
                    Err(_) if application.check(operation).is_err() => Ok(()),
                    Err(error) => Err(error),
                }
            }),
        };
        checked.map_err(|error| error.reason)
    }

    /// Validates the batches that are embedded in a proposal. They must pass the same checks as
    /// batches that are sent separately.
    fn admits_inline(
        &self,
        frame_checker: &FrameChecker,
        order: &fsm::Message,
    ) -> Result<bool, HearError> {
        if self.rules().has(Feature::SharedSignatures) {
            return Ok(true); // `admits` would accept any batch, so none need be decoded again.
        }
        let (fsm::Message::Propose(_, payload)
        | fsm::Message::Decision(_, payload)
        | fsm::Message::Payload(_, payload)) = order
        else {
            return Ok(true);
        };

        let proposal = Proposal::from_bytes(&payload.bytes)?;
        for batch in proposal.body.batches() {
            if let BatchRef::Inline(bytes) = batch {
                let chain = frame_checker.view.chain();
                let bounds = &frame_checker.bounds;
                let (batch, _) = CheckedBatch::decode(bytes.clone(), chain, bounds)?;
                if !self.admits(&batch) {
                    return Ok(false);
                }
            }
        }

        Ok(true)
    }

    /// Validates clients' groups of transactions, and verifies their signatures together.
    pub(super) fn verify_groups<'a>(
        &self,
        groups: impl Iterator<Item = &'a SignedGroup>,
    ) -> Vec<Result<CheckedGroup, Refused>> {
        let mut opened = Vec::new();
        let mut signatures: Vec<Check> = Vec::new();
        for signed in groups {
            opened.push(self.open_group(signed).map(|(group, check)| {
                // The groups of a bundle follow each other, and may share their signature.
                let is_same = |last: &Check| {
                    last.signature == check.signature && last.statement == check.statement
                };
                if !signatures.last().is_some_and(is_same) {
                    signatures.push(check);
                }
                (signed.clone(), group, signatures.len() - 1)
            }));
        }

        let verifier = &self.frame_checker().verifier;
        let all = verifier.all_valid(&signatures);

        let verify = |opened: Result<(SignedGroup, Group, usize), Refused>| {
            let (signed, group, position) = opened?;
            let check = &signatures[position];
            if !all && !verifier.is_valid(&check.key, &check.statement, &check.signature) {
                return Err(Refused::BadSignature);
            }

            // We will see the signature again in the proposal that orders these transactions.
            self.signature_cache.note([check.name()].into_iter());
            Ok(CheckedGroup {
                read_bytes: self.read_bytes(&group),
                group: vouch((signed, group)),
            })
        };
        opened.into_iter().map(verify).collect()
    }

    /// Decodes and validates a client's group of transactions, and returns it with its unverified
    /// signature.
    fn open_group(&self, signed: &SignedGroup) -> Result<(Group, Check), Refused> {
        let frame_checker = self.frame_checker();
        let (group, check) = signed.open(frame_checker.view.chain(), &frame_checker.bounds)?;

        let rules = self.rules();
        if signed.shares_signature() && !rules.has(Feature::SharedSignatures) {
            // This member may be just behind the switch, so the refusal must not be final.
            let state = "not yet on a format with shared signatures";
            return Err(Denied::NotReady { state }.into());
        }

        for one in &group.transactions {
            let checked = self.check(&one.operation, rules, Origin::Client);
            checked.map_err(|reason| Refused::Operation {
                sequence: one.sequence,
                reason,
            })?;
        }

        Ok((group, check))
    }
}

/// Returns whether a frame's signatures are worth caching. WRITE and ACCEPT votes are seen again
/// only after a fault.
fn may_repeat(opened: &Opened) -> bool {
    !matches!(opened.claim(), Heard::Order(order) if matches!(**order, fsm::Message::Vote(_)))
}

fn seat_keys(view: &View) -> UnpackedKeys {
    UnpackedKeys::new(view.seats().iter().filter_map(|seat| seat.key))
}

/// The queue of one thread that verifies frames.
struct FrameQueue {
    frames: SyncSender<Inbound>,
    /// The number of frames that were queued here and have not reached the replica's inbox yet.
    open: Arc<AtomicUsize>,
}

/// The queues of the verifier threads.
pub(crate) struct IntakeThreads {
    checks: Arc<Checks>,
    inbox: WakingSender<InboxItem>,
    votes: Vec<FrameQueue>,
    bulk: Vec<FrameQueue>,
}

impl IntakeThreads {
    /// Starts two sets of `threads` threads, for urgent frames and for bulk frames. A thread stops
    /// when its queue's senders are dropped or the replica has stopped.
    pub(crate) fn start(
        checks: &Arc<Checks>,
        inbox: &WakingSender<InboxItem>,
        threads: usize,
    ) -> std::io::Result<Self> {
        let mut lanes = [Vec::new(), Vec::new()];
        for (lane, senders) in ["votes", "bulk"].into_iter().zip(&mut lanes) {
            for number in 0..threads {
                let (sender, frames) = sync_channel(FRAMES_MAX);
                let checks = Arc::clone(checks);
                let inbox = inbox.clone();
                let name = format!("verify-{lane}-{number}");
                let open = Arc::<AtomicUsize>::default();
                senders.push(FrameQueue {
                    frames: sender,
                    open: Arc::clone(&open),
                });

                let listen = move || listen(&checks, &frames, &open, &inbox);
                thread::Builder::new().name(name).spawn(listen)?;
            }
        }

        let [votes, bulk] = lanes;
        Ok(Self {
            checks: Arc::clone(checks),
            inbox: inbox.clone(),
            votes,
            bulk,
        })
    }

    /// Accepts a frame from a network thread. Blocks while the queue for its sender is full.
    pub(crate) fn on_frame(&self, frame: Inbound) {
        let threads = match frame.lane {
            Lane::Votes => &self.votes,
            Lane::Bulk => &self.bulk,
        };
        // One peer's frames on one connection always go to the same thread, which keeps them in
        // order.
        let queue = &threads[usize::from(frame.from.as_bytes()[0]) % threads.len()];

        let is_quiet = self.inbox.is_quiet();
        let is_short = frame.payload.len() <= SHORT_BYTES_MAX;
        let is_urgent = frame.lane == Lane::Votes || is_quiet;
        if is_short && is_urgent && queue.open.load(Ordering::Acquire) == 0 {
            let from = MemberId(frame.from);
            let payload = &frame.payload;
            let vote = if is_quiet {
                UnverifiedVote::parse(from, payload)
            } else {
                None
            };
            let item = match vote {
                Some(vote) => InboxItem::Vote(vote),
                None => match self.checks.check_frames([(from, payload.clone())]) {
                    inputs if inputs.is_empty() => return,
                    inputs => InboxItem::Inputs(inputs),
                },
            };

            // The network thread must not wait for the replica. If the replica's inbox is full,
            // pass the frame to the verifier thread, which can wait.
            if self.inbox.try_enqueue(item).is_ok() {
                return self.inbox.help();
            }
        }

        queue.open.fetch_add(1, Ordering::AcqRel);
        // This fails only during shutdown, and the protocols tolerate a lost frame.
        queue.frames.send(frame).ok();
    }
}

fn listen(
    checks: &Checks,
    frames: &Receiver<Inbound>,
    open: &AtomicUsize,
    inbox: &WakingSender<InboxItem>,
) {
    while let Ok(first) = frames.recv() {
        let more = frames.try_iter().take(FRAMES_AT_ONCE - 1);
        let mut count = 0;
        let frames = std::iter::once(first).chain(more).inspect(|_| count += 1);
        let inputs = checks.check_frames(frames.map(|frame| (MemberId(frame.from), frame.payload)));

        if !inputs.is_empty() && inbox.enqueue(InboxItem::Inputs(inputs)).is_err() {
            return;
        }

        open.fetch_sub(count, Ordering::AcqRel);
        inbox.help();
    }
}

/// Drops an invalid frame. Returns a command for the replica if the frame proves a fault, or shows
/// that its sender is in another view.
fn refuse(
    checks: &Checks,
    frame_checker: &FrameChecker,
    from: &MemberId,
    frame: &[u8],
    error: HearError,
) -> Option<Command> {
    tracing::debug!(%from, %error, "a frame was dropped");
    if let HearError::OtherView { got } = error {
        return Some(Command::Elsewhere(*from, got));
    }
    if error.is_innocent() {
        return None;
    }

    checks.dropped.count(from);
    frame_checker.convict(frame, &error).map(Command::Accuse)
}
