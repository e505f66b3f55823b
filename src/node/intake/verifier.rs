//! Checks signatures: of short frames where they are read, of other frames and of clients' groups
//! on threads of their own.
//!
//! In: frames in order per member and lane; submissions.
//! Out: checked inputs for the replica, many at a time.
//! Holds: nothing unchecked reaches the replica; what one member sends on one lane keeps its order;
//! every queue has a bound and makes its source wait or gives the work back.
//! Elsewhere: what is checked (`consortium::FrameChecker`, `blocks`), sockets (`net`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::thread;

use bytes::Bytes;

use super::pending_replies::{PendingReplies, Refused};
use super::signature_cache::SignatureCache;
use crate::application::{Application, CheckError};
use crate::blocks::{BatchRef, CheckedBatch, Genesis, Group, Proposal, SignedGroup};
use crate::committee::{MemberId, View, Vote};
use crate::consortium::{Command, FrameChecker, HearError, Heard, Opened};
use crate::crypto::{Check, UnpackedKeys, Verified};
use crate::fsm;
use crate::machine::Input;
use crate::membership::register::{self, Act};
use crate::net::{Inbound, Lane};
use crate::node::messages::{FRAMES_MAX, Inputs, SUBMISSIONS_MAX, Submission};
use crate::node::replica::executor::Latest;
use crate::node::replica::wakeup::WakingSender;

/// What filters of the log call this module, wherever it stands.
const LOG_TARGET: &str = "consortium::node::ears";

/// Frames that are checked before the replica is told.
const FRAMES_AT_ONCE: usize = 64;
/// A frame of the votes' lane up to this length is checked where it is read: a vote, or a proposal
/// of little. Waking a thread for it costs more.
const SHORT_BYTES_MAX: usize = 2048;
/// Signatures that are checked together.
const SIGNATURES_AT_ONCE: usize = 256;

/// Frames that were dropped, by sender: those whom the network lets in.
#[derive(Debug, Default)]
pub(crate) struct DroppedFrames(Mutex<BTreeMap<MemberId, u64>>);

impl DroppedFrames {
    fn count(&self, from: &MemberId) {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.entry(*from).or_default() += 1;
    }

    /// Frames dropped, by sender; who never sent a bad one is left out.
    pub(crate) fn read(&self) -> BTreeMap<MemberId, u64> {
        let counts = self.0.lock();
        counts.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// What frames and groups are checked against.
pub(crate) struct Checks {
    /// Formats, bounds and signatures, in the present view.
    frame_checker: RwLock<Arc<FrameChecker>>,
    /// The keys of its seats.
    seat_keys: RwLock<UnpackedKeys>,
    /// Operations, by their bytes.
    application: Box<dyn Application>,
    /// Frames that were dropped.
    dropped: Arc<DroppedFrames>,
    /// Signatures that were found to hold.
    signature_cache: SignatureCache,
    /// Whether the ledger is of version 2.
    knows_acts: bool,
    /// The state in which the reads of submitted groups are estimated.
    state: Option<Arc<Latest>>,
}

impl Checks {
    /// Checks with `frame_checker` until another view begins.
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
            knows_acts: false,
            state: None,
        }
    }

    /// The same for the ledger of `genesis`, which may know more operations than version 1.
    pub(crate) fn of_ledger(self, genesis: &Genesis) -> Self {
        let knows_acts = genesis.knows_acts();
        Self { knows_acts, ..self }
    }

    /// Estimates what submitted groups read in the newest state, so that admission counts it.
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

    /// From here on frames are those of `view`.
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

    /// Checks a frame but for the signatures that no earlier frame brought.
    fn open(
        &self,
        frame_checker: &FrameChecker,
        from: &MemberId,
        frame: &[u8],
    ) -> Result<Opened, HearError> {
        let mut opened = frame_checker.open(from, frame)?;
        let refused = HearError::Malformed { what: "operation" };
        let claim = opened.claim();
        let is_good = if let Heard::Batch(batch) = claim {
            self.admits(batch)
        } else if let Heard::Order(order) = claim {
            self.admits_inline(frame_checker, order)?
        } else {
            true
        };
        if !is_good {
            return Err(refused);
        }
        self.signature_cache.sift(&mut opened);
        Ok(opened)
    }

    /// Our own vote comes back in certificates: it was signed here, so it holds.
    pub(crate) fn note_own(&self, vote: &Vote) {
        let check = vote.check(&self.frame_checker().view);
        self.signature_cache.note(check.iter().map(Check::name));
    }

    /// Checks frames, of whom each came: what the replica hears of them.
    pub(crate) fn hear(&self, frames: impl IntoIterator<Item = (MemberId, Bytes)>) -> Inputs {
        let frame_checker = self.frame_checker();
        let (mut senders, mut opened) = (Vec::new(), Vec::new());
        let mut refused: Vec<Command> = Vec::new();
        for (from, frame) in frames {
            match self.open(&frame_checker, &from, &frame) {
                Ok(one) => {
                    senders.push((from, frame));
                    opened.push(one);
                }
                Err(error) => refused.extend(refuse(self, &frame_checker, (&from, &frame), error)),
            }
        }
        let mut inputs = Vec::with_capacity(opened.len() + refused.len());
        for ((from, frame), judged) in senders.into_iter().zip(self.judge(&frame_checker, opened)) {
            match judged {
                Ok(message) => inputs.push(Input::Message { from, message }),
                Err(error) => refused.extend(refuse(self, &frame_checker, (&from, &frame), error)),
            }
        }
        inputs.extend(refused.into_iter().map(Input::Command));
        inputs
    }

    /// Checks the signatures of frames that are otherwise sound.
    fn judge(
        &self,
        frame_checker: &FrameChecker,
        mut opened: Vec<Opened>,
    ) -> Vec<Result<Heard, HearError>> {
        let names = opened.iter().map(|one| SignatureCache::names(one.checks()));
        let names: Vec<_> = names.collect();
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

    fn admits(&self, batch: &CheckedBatch) -> bool {
        batch.groups.iter().all(|group| self.admits_group(group))
    }

    fn admits_group(&self, group: &Group) -> bool {
        let mut transactions = group.transactions.iter();
        transactions.all(|one| self.check(&one.operation, Application::check).is_ok())
    }

    /// Whether the bytes are an operation of the ledger itself or of the application.
    fn check(
        &self,
        operation: &[u8],
        by_application: fn(&(dyn Application + 'static), &[u8]) -> Result<(), CheckError>,
    ) -> Result<(), String> {
        if register::is_own(operation) {
            match Act::from_bytes(operation) {
                Ok(_) if !self.knows_acts => {
                    return Err("a ledger of format 1 does not know this operation".into());
                }
                // No vote hands the application what it would not let into a block.
                Ok(Act::MoveApplication(moved)) => return self.check(&moved, by_application),
                Ok(Act::ListClient(..) | Act::StrikeClient(_) | Act::MoveAbsence(_)) => {
                    return Ok(());
                }
                Err(_) => {}
            }
            let read = register::Operation::from_bytes(operation);
            return read.map(|_| ()).map_err(|error| error.to_string());
        }
        by_application(&*self.application, operation).map_err(|error| error.reason)
    }

    /// Batches that ride in a proposal are checked as those that travel alone.
    fn admits_inline(
        &self,
        frame_checker: &FrameChecker,
        order: &fsm::Message,
    ) -> Result<bool, HearError> {
        let (fsm::Message::Propose(_, payload)
        | fsm::Message::Decision(_, payload)
        | fsm::Message::Payload(_, payload)) = order
        else {
            return Ok(true);
        };
        let proposal = Proposal::from_bytes(&payload.bytes)?;
        for batch in proposal.body.batches() {
            if let BatchRef::Inline(bytes) = batch {
                let (chain, bounds) = (frame_checker.view.chain(), &frame_checker.bounds);
                let (batch, _) = CheckedBatch::decode(bytes.clone(), chain, bounds)?;
                if !self.admits(&batch) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Decodes a group and checks everything but its signature.
    fn open_group(&self, signed: &SignedGroup) -> Result<(Group, Check), Refused> {
        let frame_checker = self.frame_checker();
        let (group, check) = signed.open(frame_checker.view.chain(), &frame_checker.bounds)?;
        for one in &group.transactions {
            let checked = self.check(&one.operation, Application::check_submitted);
            checked.map_err(|reason| Refused::Operation {
                sequence: one.sequence,
                reason,
            })?;
        }
        Ok((group, check))
    }
}

fn seat_keys(view: &View) -> UnpackedKeys {
    UnpackedKeys::new(view.seats().iter().filter_map(|seat| seat.key))
}

/// The way to one thread that checks frames.
struct FrameQueue {
    frames: SyncSender<Inbound>,
    /// Frames that went in and have not reached the replica's queue.
    open: Arc<AtomicUsize>,
}

/// Where frames and submissions go in.
pub(crate) struct IntakeThreads {
    checks: Arc<Checks>,
    inbox: WakingSender<Inputs>,
    votes: Vec<FrameQueue>,
    bulk: Vec<FrameQueue>,
    submissions: SyncSender<Submission>,
}

impl IntakeThreads {
    /// Starts `threads` threads for each of votes, bulk and submissions. They end when this and
    /// every sender of submissions are dropped, or the replica is gone.
    ///
    /// Errors: the system gave no thread.
    pub(crate) fn start(
        checks: &Arc<Checks>,
        pending_replies: &Arc<PendingReplies>,
        inbox: &WakingSender<Inputs>,
        threads: usize,
    ) -> std::io::Result<Self> {
        let mut lanes = [Vec::new(), Vec::new()];
        for (lane, senders) in ["votes", "bulk"].into_iter().zip(&mut lanes) {
            for number in 0..threads {
                let (sender, frames) = sync_channel(FRAMES_MAX);
                let (checks, inbox) = (Arc::clone(checks), inbox.clone());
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
        let (submissions, waiting) = sync_channel(SUBMISSIONS_MAX);
        let waiting = Arc::new(Mutex::new(waiting));
        for number in 0..threads {
            let (checks, inbox) = (Arc::clone(checks), inbox.clone());
            let (pending_replies, waiting) = (Arc::clone(pending_replies), Arc::clone(&waiting));
            let name = format!("verify-client-{number}");
            let admit = move || admit(&checks, &waiting, &pending_replies, &inbox);
            thread::Builder::new().name(name).spawn(admit)?;
        }
        let [votes, bulk] = lanes;
        Ok(Self {
            checks: Arc::clone(checks),
            inbox: inbox.clone(),
            votes,
            bulk,
            submissions,
        })
    }

    /// Takes a frame in; waits while the member's queue is full. For the network's threads.
    pub(crate) fn hear(&self, frame: Inbound) {
        let threads = match frame.lane {
            Lane::Votes => &self.votes,
            Lane::Bulk => &self.bulk,
        };
        // One member's frames of one lane always meet the same thread, so they keep their order.
        let queue = &threads[usize::from(frame.from.as_bytes()[0]) % threads.len()];
        let is_short = frame.lane == Lane::Votes && frame.payload.len() <= SHORT_BYTES_MAX;
        if is_short && queue.open.load(Ordering::Acquire) == 0 {
            let inputs = self
                .checks
                .hear([(MemberId(frame.from), frame.payload.clone())]);
            // The network does not wait for the replica: where that has no room, the thread does.
            if inputs.is_empty() || self.inbox.try_send(inputs).is_ok() {
                return;
            }
        }
        queue.open.fetch_add(1, Ordering::AcqRel);
        // At the end of the process nobody listens, and a frame is a loss that protocols bear.
        queue.frames.send(frame).ok();
    }

    /// Where submissions go in.
    pub(crate) fn submissions(&self) -> SubmissionQueue {
        SubmissionQueue(self.submissions.clone())
    }
}

/// Where clients' groups go in.
#[derive(Clone)]
pub(crate) struct SubmissionQueue(pub(crate) SyncSender<Submission>);

impl SubmissionQueue {
    /// Takes a group in, or answers that there is no room.
    pub(crate) fn submit(&self, submission: Submission) {
        if let Err(refused) = self.0.try_send(submission) {
            let (submission, why) = match refused {
                TrySendError::Full(submission) => (submission, Refused::BUSY),
                TrySendError::Disconnected(submission) => (submission, Refused::Ending),
            };
            submission.reply.send(Err(why)).ok();
        }
    }
}

fn listen(
    checks: &Checks,
    frames: &Receiver<Inbound>,
    open: &AtomicUsize,
    inbox: &WakingSender<Inputs>,
) {
    while let Ok(first) = frames.recv() {
        let more = frames.try_iter().take(FRAMES_AT_ONCE - 1);
        let mut count = 0;
        let frames = std::iter::once(first).chain(more).inspect(|_| count += 1);
        let inputs = checks.hear(frames.map(|frame| (MemberId(frame.from), frame.payload)));
        if !inputs.is_empty() && inbox.send(inputs).is_err() {
            return;
        }
        open.fetch_sub(count, Ordering::AcqRel);
    }
}

/// Drops a frame; gives what the replica learns from it: whom it convicts, or who stands in another
/// view than we.
fn refuse(
    checks: &Checks,
    frame_checker: &FrameChecker,
    (from, frame): (&MemberId, &[u8]),
    error: HearError,
) -> Option<Command> {
    tracing::debug!(target: LOG_TARGET, %from, %error, "a frame was dropped");
    if let HearError::OtherView { got } = error {
        return Some(Command::Elsewhere(*from, got));
    }
    if error.is_innocent() {
        return None;
    }
    checks.dropped.count(from);
    frame_checker.convict(frame, &error).map(Command::Accuse)
}

fn admit(
    checks: &Checks,
    waiting: &Mutex<Receiver<Submission>>,
    pending_replies: &PendingReplies,
    inbox: &WakingSender<Inputs>,
) {
    while let Some(submissions) = next_submissions(waiting) {
        let mut opened = Vec::new();
        let mut signatures = Vec::new();
        for submission in submissions {
            match checks.open_group(&submission.group) {
                Ok((group, check)) => {
                    opened.push((submission, group));
                    signatures.push(check);
                }
                Err(refused) => {
                    submission.reply.send(Err(refused)).ok();
                }
            }
        }
        let frame_checker = checks.frame_checker();
        let verifier = &frame_checker.verifier;
        let all = verifier.all_valid(&signatures);
        let mut inputs: Inputs = Vec::with_capacity(opened.len());
        for ((submission, group), check) in opened.into_iter().zip(&signatures) {
            if !all && !verifier.is_valid(&check.key, &check.statement, &check.signature) {
                submission.reply.send(Err(Refused::BadSignature)).ok();
                continue;
            }
            // It comes back inside the proposal that orders it.
            checks.signature_cache.note([check.name()].into_iter());
            let (signed, promise) = (submission.group, submission.promise);
            if pending_replies.wait(&group, promise, submission.reply) {
                let read_bytes = checks.read_bytes(&group);
                let checked = Verified::vouch((signed, group));
                inputs.push(Input::Command(Command::SubmitReading(checked, read_bytes)));
            }
        }
        if !inputs.is_empty() && inbox.send(inputs).is_err() {
            return;
        }
    }
}

/// Waits for submissions and takes what is there; whoever waits holds the others up, who would
/// find nothing. Nothing at the end.
fn next_submissions(waiting: &Mutex<Receiver<Submission>>) -> Option<Vec<Submission>> {
    let waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
    let first = waiting.recv().ok()?;
    let more = waiting.try_iter().take(SIGNATURES_AT_ONCE - 1);
    Some(std::iter::once(first).chain(more).collect())
}
