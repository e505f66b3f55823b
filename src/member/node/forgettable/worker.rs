//! The thread `forgettable`, which settles uploads, erases forgotten values, fetches missing ones
//! and serves them to other members.
//!
//! Other clients' writes must not be able to delay an erasure. Each step therefore first erases the
//! forgotten values of all changed keys, which reads no history. Work that grows with the number of
//! a key's versions (looking for obsolete or missing values, serving a request) gets a limited time
//! in each step.
//!
//! Invariants:
//! - All keys are checked after a start and after a queue overflowed. Enforced by `sweep_on`.
//! - A member that lags requests no value of a version, because it may not know what was forgotten.
//!   Enforced by `ask`.
//! - A peer that has used up its share of bytes and time is not served again in the same second.
//!   Enforced by `serve`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_api::Condition;
use consortium_application::forgettable::Prefixes;
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_datadir::forgettable::files::{Files, Salted};
use consortium_net::{Lane, Net, PeerId};

use super::departure::{Departure, Handover};
use super::fetcher::{Fetcher, Lacking, SOUGHT_MAX};
use super::frame::{Claim, Frame, Offer};
use super::holdings::{Found, Holdings};
use super::inbox::KeyQueue;
use super::released::ReleaseScan;
use super::strays::Strays;
use super::successor;
use super::waiting::Uploader;
use crate::peers::removal::frames::Mailbox;
use crate::status::SharedStatus;

/// The longest wait for work before the thread checks its timers and whether to stop.
const TICK: Duration = Duration::from_millis(100);
/// The interval between attempts to fetch the values that no peer had. It is also that between
/// scans of all forgettable keys, while the disk is failing or too many values are missing to list.
const SWEEP_EVERY: Duration = Duration::from_secs(300);
/// The number of bytes per second that one peer is served. Further requests are ignored.
const SERVED_BYTES_MAX: usize = 16 << 20;
/// Each response counts against the peer's rate limit with its size plus at least this many bytes.
/// Without this overhead, a peer could request a very large number of small responses.
const ANSWER_CHARGE_BYTES: usize = 8 << 10;
/// Time spent on a peer's request also counts against its rate limit, at this many bytes per
/// microsecond. A quarter of a second of work therefore uses up the peer's allowance for one
/// second.
const CHARGE_BYTES_PER_US: usize = SERVED_BYTES_MAX / 250_000;
/// How long the thread may search changed application keys for obsolete or missing values in one
/// step. The limit keeps this slow search from delaying the erasure of values that their owners
/// have just asked to forget.
const SETTLE_SLICE: Duration = Duration::from_millis(50);
/// The interval between checks whether the ledger works, and whether values are missing.
const REVIEW_EVERY: Duration = Duration::from_secs(2);
/// The ledger does not count as working while transactions have waited this long for a block.
const WORKING_WAIT_MAX: Duration = Duration::from_secs(10);

const HANDING_OVER: &str = "this former member still has forgettable values, and no longer learns \
    of erasures. Keep it running, because it deletes each value once enough members have \
    confirmed a copy. If this warning stays, ask the others to restart their members with this \
    release, which lets it connect again";

/// The dependencies of the `forgettable` thread.
pub(crate) struct Worker {
    pub(crate) me: MemberId,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) holdings: Arc<Holdings>,
    pub(crate) net: Arc<Net>,
    pub(crate) shared_status: Arc<SharedStatus>,
    /// The values inherited from a predecessor ledger, which `restore` left next to the genesis
    /// file.
    pub(crate) carried: Option<Files>,
    pub(crate) strays: Strays,
}

/// A scan of all forgettable keys that is in progress.
struct Sweep {
    prefixes: Box<dyn Prefixes>,
    from: Bytes,
    /// Whether this scan may find values that must be erased. If so, it continues even while there
    /// is no room to schedule more missing values for fetching.
    is_urgent: bool,
}

struct Running {
    worker: Worker,
    fetcher: Fetcher,
    /// The changed keys that still need a full check for obsolete or missing values. Values that
    /// their owners asked to forget have already been erased.
    unsettled: KeyQueue,
    sweep: Option<Sweep>,
    release_scan: Option<ReleaseScan>,
    /// Present for as long as this is a former member.
    handover: Option<Handover>,
    /// When the last scan of all keys ended, or `None` if the next one may start immediately.
    swept: Option<Instant>,
    /// When the values that no peer had were last sought again.
    resumed: Instant,
    /// Whether changed keys may have been missed. All keys must then be scanned immediately.
    has_lost_keys: bool,
    /// Whether a disk operation has failed since the last scan of all keys started.
    has_failed: bool,

    /// The peers that are connected, or were until neither end needed the link any more.
    met: BTreeSet<PeerId>,
    /// The bytes charged to each peer in the second that started at `served_since`.
    served_bytes: BTreeMap<PeerId, usize>,
    served_since: Instant,
    reviewed: Instant,
    /// Whether further uploads may be due.
    has_due_uploads: bool,
}

impl Worker {
    /// Runs until the member shuts down.
    pub(crate) fn run(self) {
        if let Some(carried) = &self.carried
            && let Err(error) = successor::take_over(carried, &self.holdings)
        {
            let folder = carried.0.display();
            let action = format!(
                "import the forgettable values of the previous ledger, so `forget` will not erase \
                 the copies in {folder}"
            );
            let findings = &self.shared_status.findings;
            findings.set_failure("forgettable_import", &action, Some(error));
        }

        let mut running = Running {
            worker: self,
            fetcher: Fetcher::default(),
            unsettled: KeyQueue::default(),
            sweep: None,
            release_scan: None,
            handover: None,
            swept: None,
            resumed: Instant::now(),
            has_lost_keys: true,
            has_failed: false,

            met: BTreeSet::new(),
            served_bytes: BTreeMap::new(),
            served_since: Instant::now(),
            reviewed: Instant::now(),
            has_due_uploads: false,
        };

        while !running.worker.shared_status.is_ending() {
            running.hand_over();
            running.step();
        }
    }
}

impl Running {
    /// Offers further values to the remaining members, if this member has left the ledger.
    fn hand_over(&mut self) {
        let worker = &self.worker;
        let Some(departure) = Departure::of(worker.me, &worker.shared_status) else {
            // A member that has been admitted again must fetch what it has deleted.
            self.has_lost_keys |= self.handover.take().is_some();
            let removal = worker.shared_status.removal();
            let is_staying = removal.is_some_and(|removal| removal.is_new_identity());
            worker.mailbox.set_handed_over(is_staying);
            return;
        };

        // The uploads that have been committed are handed over too, and the others are erased.
        if self.handover.is_none() {
            worker.holdings.uploads.waiting().end_all();
            while self.settle_next_upload() {}
        }

        let worker = &self.worker;
        let handover = self.handover.get_or_insert_with(|| {
            let own = worker.holdings.files().clone();
            let directories = worker.strays.directories().chain([own]);
            Handover::new(departure, directories.collect())
        });
        if handover.is_complete() {
            return;
        }

        let advanced = handover.advance(Instant::now(), &worker.holdings);
        let is_complete = handover.is_complete();
        worker.mailbox.set_handed_over(is_complete);
        for (peer, frame) in self.unless_failed(advanced).unwrap_or_default() {
            self.worker.net.send(peer, Lane::Bulk, frame.to_bytes());
        }

        if !self.has_failed {
            let warning = (!is_complete).then(|| HANDING_OVER.into());
            let findings = &self.worker.shared_status.findings;
            findings.set("forgettable", warning);
        }
    }

    fn step(&mut self) {
        let is_releasing = self.release_on();
        let is_busy =
            self.sweep_on() || is_releasing || self.has_due_uploads || !self.unsettled.is_empty();
        let limit = if is_busy { Duration::ZERO } else { TICK };
        let mut mail = self.worker.holdings.inbox.next(limit);

        self.has_lost_keys |= mail.has_lost_keys;
        while let Some(key) = mail.keys.pop() {
            let erased = self.worker.holdings.erase_forgotten(&key);
            self.unless_failed(erased);
            self.has_lost_keys |= !self.unsettled.push(key);
        }

        if self.served_since.elapsed() >= Duration::from_secs(1) {
            self.served_bytes.clear();
            self.served_since = Instant::now();
        }
        for (from, frames) in mail.frames {
            for frame in frames {
                self.on_frame(from, frame);
            }
        }

        self.settle_some();
        self.ask();
        self.review();
        let Worker {
            strays,
            holdings,
            net,
            ..
        } = &mut self.worker;
        let swept = strays.step(holdings, net);
        self.unless_failed(swept);
    }

    /// Settles uploads and changed keys. It stops early for a peer, behind which a write may wait.
    fn settle_some(&mut self) {
        let began = Instant::now();
        loop {
            self.has_due_uploads = self.settle_next_upload();
            if let Some(key) = self.unsettled.pop() {
                self.seek(&key, self.worker.holdings.settle_changes(&key));
            } else if !self.has_due_uploads {
                return;
            }

            if began.elapsed() >= SETTLE_SLICE || self.worker.holdings.inbox.has_frames() {
                return;
            }
        }
    }

    /// Returns false if no upload was due.
    fn settle_next_upload(&mut self) -> bool {
        let settled = self.worker.holdings.settle_next_upload();
        self.unless_failed(settled) != Some(false)
    }

    /// Lets the uploads age, and warns of the values that no peer provides.
    fn review(&mut self) {
        let now = Instant::now();
        if now - self.reviewed < REVIEW_EVERY {
            return;
        }
        self.reviewed = now;

        // A process that was suspended has yet to catch up, so a longer gap does not count.
        let status = &self.worker.shared_status;
        let holdings = &self.worker.holdings;
        if status.condition().0 == Condition::Live
            && status.behind().is_none()
            && status.halted().is_none()
            && status.symptoms().waiting_for(now) < WORKING_WAIT_MAX
        {
            holdings.age_uploads(REVIEW_EVERY);
        }

        let overdue = self.fetcher.overdue();
        let count = overdue.filter(|value| is_lacking(holdings, value)).count();
        let warning = (count > 0 && self.handover.is_none()).then(|| {
            format!(
                "this member lacks at least {count} of the forgettable values that it should hold, \
                 and no connected member has them. Start the members that are down. If that does \
                 not help, find the keys with `consortium list PREFIX --reveal` or `consortium \
                 history KEY --reveal`, and have their owner forget them and write them again"
            )
        });
        status.findings.set("forgettable_missing", warning);
    }

    /// Looks for the values of dropped keys in a few more files. Returns whether it made progress.
    fn release_on(&mut self) -> bool {
        let Some(scan) = &mut self.release_scan else {
            return false;
        };

        let advanced = scan.advance(&self.worker.holdings);
        if self.unless_failed(advanced) == Some(false) {
            self.release_scan = None;
        }
        true
    }

    /// Starts a scan of all keys if one is needed, and checks the next few keys for obsolete or
    /// missing values. Returns whether it made progress.
    fn sweep_on(&mut self) -> bool {
        let is_late = self.swept.is_none_or(|at| at.elapsed() >= SWEEP_EVERY);
        let is_urgent = self.has_lost_keys || self.has_failed && is_late;
        let begins = match &self.sweep {
            Some(sweep) => is_urgent && !sweep.is_urgent,
            None => is_urgent || self.fetcher.has_left_out && is_late,
        };

        let holdings = &self.worker.holdings;
        if begins && is_urgent {
            self.release_scan = ReleaseScan::start(holdings);
        }
        if begins {
            self.has_lost_keys = false;
            self.has_failed = false;
            self.fetcher.has_left_out = false;
            self.sweep = Some(Sweep {
                prefixes: holdings.wanted.prefixes(&*holdings.state()),
                from: Bytes::new(),
                is_urgent,
            });
        }

        let has_room = self.fetcher.count() < SOUGHT_MAX / 2;
        let Some(sweep) = self
            .sweep
            .as_mut()
            .filter(|sweep| sweep.is_urgent || has_room)
        else {
            return false;
        };

        let keys = sweep.prefixes.keys(&*holdings.state(), &sweep.from);
        if keys.is_empty() {
            // A scan for values to erase does not pause when the fetch queue is full, so it may
            // have skipped missing values. In that case, immediately start a normal scan, which
            // does pause.
            let goes_on = sweep.is_urgent && self.fetcher.has_left_out && !self.has_failed;
            self.sweep = None;
            self.swept = if goes_on { None } else { Some(Instant::now()) };
            if !self.has_failed && self.handover.as_ref().is_none_or(Handover::is_complete) {
                self.worker.shared_status.findings.set("forgettable", None);
            }
        }

        let began = Instant::now();
        for key in keys {
            self.seek(&key, self.worker.holdings.settle(&key));
            if let Some(sweep) = &mut self.sweep {
                sweep.from = [&key, &[0][..]].concat().into();
            }
            if began.elapsed() >= SETTLE_SLICE {
                break;
            }
        }
        true
    }

    /// Starts fetching the values that were found missing when `key` was settled.
    fn seek(&mut self, key: &Bytes, settled: io::Result<Vec<(u64, Digest)>>) {
        let now = Instant::now();
        for (number, digest) in self.unless_failed(settled).unwrap_or_default() {
            let settled = self.worker.holdings.settle_upload(&digest);
            self.unless_failed(settled);
            if self.worker.holdings.has(key, number, digest) {
                continue;
            }

            let lacking = Lacking {
                key: key.clone(),
                number,
                digest,
            };
            self.fetcher.seek(now, lacking);
        }
    }

    fn on_frame(&mut self, from: PeerId, frame: Frame) {
        // A former member cannot know whether a value has been erased since, so it serves none.
        if self.worker.shared_status.removal().is_some() {
            return self.on_frame_as_former_member(from, frame);
        }

        let now = Instant::now();
        match frame {
            Frame::Want(digest, key) => self.serve(from, Frame::Lack(digest), |holdings| {
                Ok(match holdings.read_any(&key, &digest)? {
                    Found::Held(salted) => Some(Frame::Have(salted)),
                    Found::Lacking | Found::Forgotten | Found::Absent | Found::TooLong => None,
                })
            }),
            Frame::Offer(Offer { height, .. })
                if self.worker.holdings.state().height() < height.0 => {}
            Frame::Offer(Offer { digest, key, .. }) => {
                self.serve(from, Frame::Lack(digest), |holdings| {
                    let found = holdings.read_any(&key, &digest)?;
                    let is_needed = matches!(found, Found::Lacking | Found::TooLong);
                    Ok((!is_needed).then_some(Frame::Confirm(digest)))
                });
            }
            Frame::Claim(claim) => self.on_claim(from, &claim, None),
            Frame::Deposit(claim, salted) => self.on_claim(from, &claim, Some(salted)),
            Frame::Give(salted) => {
                let taken = self.worker.holdings.take_any(&salted);
                self.unless_failed(taken);
            }
            Frame::Confirm(_) => {}
            Frame::Have(salted) => {
                // We compute the digest from the received value. If the peer sent a wrong value,
                // the state does not want that digest, and the value is ignored.
                let digest = salted.digest();
                let taken = self.worker.holdings.take_any(&salted);
                if self.unless_failed(taken).is_some() {
                    let answers = &self.worker.holdings.inbox.answers;
                    answers.deliver(from, digest, true);
                }
                if self.fetcher.answered(now, &from, &digest) {
                    self.fetcher.found(now, &digest);
                }
            }
            Frame::Lack(digest) => {
                self.fetcher.answered(now, &from, &digest);
            }
        }
    }

    /// Vouches for the value of `claim` if we have it, or if `peer` has sent it along.
    fn on_claim(&mut self, peer: PeerId, claim: &Claim, deposit: Option<Salted>) {
        // A halted member would never learn that the value must be kept or erased.
        if self.worker.shared_status.halted().is_some() {
            return;
        }

        // The peer's share of uploads bounds this. Its time would soon use up the rate of `serve`.
        let holdings = &self.worker.holdings;
        let stored = holdings.upload(
            &Uploader::Peer(peer),
            Some(claim.signer),
            deposit.as_slice(),
        );
        self.unless_failed(stored);

        let name = claim.name();
        self.serve(peer, Frame::Lack(name), |holdings| {
            let is_vouched = matches!(holdings.hold_for(claim)?, Found::Held(_) | Found::Forgotten);
            Ok(is_vouched.then_some(Frame::Confirm(name)))
        });
    }

    fn on_frame_as_former_member(&mut self, from: PeerId, frame: Frame) {
        let Some(handover) = &mut self.handover else {
            return;
        };

        match frame {
            Frame::Lack(digest) => {
                for frame in handover.on_lack(from, &digest) {
                    self.worker.net.send(from, Lane::Bulk, frame.to_bytes());
                }
            }
            Frame::Confirm(digest) => {
                let counted = handover.on_confirmation(from, &digest, &self.worker.holdings);
                self.unless_failed(counted);
            }
            Frame::Want(..)
            | Frame::Have(_)
            | Frame::Offer(_)
            | Frame::Give(_)
            | Frame::Claim(_)
            | Frame::Deposit(..) => {}
        }
    }

    /// Sends `peer` the result of `answer`, unless that peer has used up its share. It gets the
    /// `denial` if there is no result, or if the disk has failed.
    fn serve(
        &mut self,
        peer: PeerId,
        denial: Frame,
        answer: impl FnOnce(&Holdings) -> io::Result<Option<Frame>>,
    ) {
        if self.served_bytes.get(&peer) >= Some(&SERVED_BYTES_MAX) {
            return;
        }

        let began = Instant::now();
        let answer = answer(&self.worker.holdings);
        let answer = self.unless_failed(answer).flatten().unwrap_or(denial);
        let bytes = answer.to_bytes();

        let time_charge = began.elapsed().as_micros() as usize * CHARGE_BYTES_PER_US;
        let charge = bytes.len() + time_charge.max(ANSWER_CHARGE_BYTES);
        *self.served_bytes.entry(peer).or_default() += charge;

        // The peer may have been removed since it asked, and must then get no value.
        if let Frame::Have(_) = answer {
            self.worker.net.send(peer, Lane::Bulk, bytes);
        } else {
            self.worker.net.send_to_restricted(peer, Lane::Bulk, bytes);
        }
    }

    fn ask(&mut self) {
        let Worker { holdings, net, .. } = &self.worker;
        if self.fetcher.is_idle() || self.handover.is_some() {
            return;
        }

        let peers = net.connected();
        // A new peer may have values that the others lacked.
        let has_new_peer = peers.iter().any(|peer| !self.met.contains(peer));
        if has_new_peer {
            self.swept = None;
        }
        if has_new_peer || self.resumed.elapsed() >= SWEEP_EVERY {
            self.resumed = Instant::now();
            self.fetcher.resume(self.resumed);
        }

        self.met = &self.met & &net.unlinked();
        self.met.extend(&peers);

        if self.worker.shared_status.behind().is_some() {
            return;
        }

        let is_needed = |lacking: &Lacking| is_lacking(holdings, lacking);
        let now = Instant::now();
        for (peer, lacking) in self.fetcher.questions(now, &peers, is_needed) {
            let frame = Frame::Want(lacking.digest, lacking.key);
            net.send(peer, Lane::Bulk, frame.to_bytes());
        }
    }

    fn unless_failed<T>(&mut self, done: io::Result<T>) -> Option<T> {
        if let Err(error) = &done
            && !std::mem::replace(&mut self.has_failed, true)
        {
            let action = "store or erase forgettable values in data/forgettable";
            let findings = &self.worker.shared_status.findings;
            findings.set_failure("forgettable", action, Some(error));
        }
        done.ok()
    }
}

/// Returns whether a value that was found missing is still missing and still wanted.
fn is_lacking(holdings: &Holdings, lacking: &Lacking) -> bool {
    if holdings.has(&lacking.key, lacking.number, lacking.digest) {
        return false;
    }

    let state = holdings.state();
    let stand_ins = holdings.wanted.stand_ins(&*state, &lacking.key);
    stand_ins.is_some_and(|stand_ins| lacking.number >= stand_ins.floor())
}
