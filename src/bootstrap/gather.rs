//! The gather stage: downloads the snapshot from all peers in parallel.
//!
//! `checkpoint::Assembler` schedules the requests and verifies the responses. This module exchanges
//! the messages, keeps asking each peer not to prune the snapshot, and decides when to give up.
//!
//! A newer checkpoint does not interrupt the download, because a slow member would then never
//! finish. The snapshot is abandoned only if the download stalls, no peer has it, or at most f
//! committee members still have it.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_checkpoint::{Assembler, Holding, ManifestError, Page, Refused, Want};
use consortium_committee::{MemberId, View};
use consortium_crypto::Digest;
use consortium_machine::{Span, Time};
use rand::RngExt as _;

use super::contract::{Assembled, Event, Misdeed, Record, Target};
use super::machine::{Bootstrap, Out, State};
use super::message::{Ask, Lacking};

/// How often to poll the peers that have not reported a complete snapshot.
const HOLDING: Span = Span::from_ms(1_000);
/// How often to poll all peers. Each poll also renews our request that the peer not prune the
/// snapshot.
const RENEW: Span = Span::from_ms(10_000);
/// How long the snapshot may be unavailable before we look for another one.
const GONE: Span = Span::from_ms(5_000);
/// How long the download may make no progress before we give up, whatever peers claim to have.
const STALLED: Span = Span::from_ms(60_000);
/// If two timer ticks are further apart than this interval, we assume that our own process was
/// paused. The excess time does not count towards the timeouts, because the peers did not cause the
/// delay.
const AWAKE: Span = Span::from_ms(1_000);

/// The state of a snapshot download.
pub(super) struct Gather {
    pub(super) assembler: Assembler,
    target: Box<Target>,
    holding: Time,
    renew: Time,
    /// The last time at which the snapshot still seemed available. It seems available while some
    /// peer claims to have it or has not yet responded.
    hope: Time,
    /// The last time at which we received useful data or had no peer to ask. The stall timeout
    /// counts from here.
    pub(super) progress: Time,
    /// The time of the last tick.
    looked: Time,
    /// The committee members whose latest report said that they have no part of the snapshot. Our
    /// own ID is also in the set.
    bare: BTreeSet<MemberId>,
}

impl Gather {
    /// Shifts the timeouts by any time for which this process was paused.
    fn wake(&mut self, now: Time) {
        let slept = Span((now - self.looked).0.saturating_sub(AWAKE.0));
        self.hope = (self.hope + slept).min(now);
        self.progress = (self.progress + slept).min(now);
        self.looked = now;
    }

    /// Returns whether at most f committee members of `view` still claim to have the snapshot. The
    /// download should then be abandoned, because all of those members may be faulty and could
    /// prolong it indefinitely.
    fn is_stale(&self, view: &View) -> bool {
        let seats = view.seats().iter();
        let bare = seats.filter(|seat| self.bare.contains(&seat.member));
        bare.count() + view.sizes().f >= view.seats().len()
    }
}

impl Bootstrap {
    /// Resumes a download from its saved target and pages.
    pub(super) fn resume(
        &mut self,
        now: Time,
        target: Box<Target>,
        pages: Vec<Page>,
        out: &mut Out,
    ) {
        self.open_gather(now, target, pages, out);
    }

    /// Saves which snapshot was chosen (`target`), and starts downloading that snapshot.
    pub(super) fn begin_gather(&mut self, now: Time, target: Box<Target>, out: &mut Out) {
        out.save(Record::Target(target.clone()));
        self.open_gather(now, target, Vec::new(), out);
    }

    fn open_gather(&mut self, now: Time, target: Box<Target>, pages: Vec<Page>, out: &mut Out) {
        let taken = target.taken();
        let held = std::mem::take(&mut self.held);
        let mut assembler = match Assembler::new(taken, self.rng.random(), held) {
            Ok(assembler) => assembler,
            Err(error) => return self.void(&target, error, out),
        };

        // A saved page that fails verification is simply fetched again.
        for page in pages {
            let _ = assembler.restore_page(&page);
        }
        for who in self.peers.keys() {
            assembler.join(*who);
        }

        let gather = Gather {
            assembler,
            target,
            holding: now,
            renew: now + RENEW,
            hope: now,
            progress: now,
            looked: now,
            bare: BTreeSet::from([self.options.me]),
        };
        self.enter(State::Gather(Box::new(gather)), out);
        self.gather_on(now, out);
    }

    /// Stops the bootstrap because the certified checkpoint is invalid.
    fn void(&mut self, target: &Target, error: ManifestError, out: &mut Out) {
        self.enter(State::Stuck, out);
        out.emit(Event::Void(target.taken(), error));
    }

    /// Adds a newly connected peer to the download and asks what it holds.
    pub(super) fn gather_from(&mut self, now: Time, who: MemberId, out: &mut Out) {
        let State::Gather(gather) = &mut self.state else {
            return;
        };

        gather.assembler.join(who);
        if !gather.is_stale(&self.chain.newest().view) {
            gather.hope = now;
        }

        let manifest = gather.target.body.manifest;
        self.ask(who, Ask::Holding(manifest), out);
    }

    /// Handles timeouts and sends the next requests, or finishes if the snapshot is complete.
    pub(super) fn gather_on(&mut self, now: Time, out: &mut Out) {
        let passed_over = self.passed_over(now);
        let State::Gather(gather) = &mut self.state else {
            return;
        };
        if gather.assembler.is_complete() {
            self.finish(out);
            return;
        }

        gather.wake(now);
        gather.assembler.expire(now);
        let is_stale = gather.is_stale(&self.chain.newest().view);
        if self.peers.is_empty() {
            gather.hope = now;
            gather.progress = now;
        } else if gather.assembler.hopeful() > 0 && !is_stale {
            gather.hope = now;
        }

        if now - gather.hope >= GONE || now - gather.progress >= STALLED {
            self.gone(now, out);
            return;
        }

        let manifest = gather.target.body.manifest;
        let mut polled: Vec<MemberId> = Vec::new();
        if now >= gather.renew {
            polled.extend(self.peers.keys());
            gather.renew = now + RENEW;
            gather.holding = now + HOLDING;
        } else if now >= gather.holding {
            polled.extend(gather.assembler.unsettled());
            gather.holding = now + HOLDING;
        }
        let wants = gather.assembler.wants_but(now, passed_over);

        for who in polled {
            self.ask(who, Ask::Holding(manifest), out);
        }
        for (who, want) in wants {
            let ask = match want {
                Want::Page(page) => Ask::Page(manifest, page),
                Want::Segments(segments) => Ask::Segments(manifest, segments),
            };
            self.ask(who, ask, out);
        }
    }

    fn finish(&mut self, out: &mut Out) {
        let state = std::mem::replace(&mut self.state, State::Done);
        let State::Gather(gather) = state else {
            return;
        };

        self.tally = gather.assembler.tally();
        let manifest = gather.assembler.manifest().cloned();
        let manifest = manifest.expect("a complete snapshot must have a manifest");

        self.enter(State::Done, out);
        out.emit(Event::Assembled(Box::new(Assembled {
            target: *gather.target,
            manifest,
        })));
    }

    /// Abandons an unavailable snapshot and goes back to fetching the view chain, keeping the
    /// downloaded segments.
    fn gone(&mut self, now: Time, out: &mut Out) {
        let state = std::mem::replace(&mut self.state, State::Done);
        if let State::Gather(gather) = state {
            self.tally = gather.assembler.tally();
            self.held = gather.assembler.into_held();
            out.emit(Event::Gone(gather.target.taken()));
        }

        self.begin_walk(now, out);
    }

    /// Returns the assembler if we are downloading the snapshot whose manifest has this digest.
    /// Responses about any other snapshot are late.
    fn gathers(&mut self, manifest: &Digest) -> Option<&mut Assembler> {
        match &mut self.state {
            State::Gather(gather) if gather.target.body.manifest == *manifest => {
                Some(&mut gather.assembler)
            }
            State::Gather(_) | State::Idle | State::Guide(_) | State::Walk(_) => None,
            State::Anchor(_) | State::Checkpoint(_) | State::Done | State::Stuck => None,
        }
    }

    pub(super) fn on_holding(
        &mut self,
        now: Time,
        from: MemberId,
        manifest: &Digest,
        holding: &Holding,
        out: &mut Out,
    ) {
        let Some(assembler) = self.gathers(manifest) else {
            return;
        };

        let verdict = assembler.holds(from, holding);
        self.note_bare(from, holding);
        self.settle(now, from, verdict, out);
    }

    /// Records whether a committee member has no part of the snapshot. Peers outside the committee
    /// are not recorded, so that the set stays bounded.
    fn note_bare(&mut self, from: MemberId, holding: &Holding) {
        let State::Gather(gather) = &mut self.state else {
            return;
        };

        let is_seat = self.chain.newest().view.seat_of(&from).is_some();
        match holding {
            Holding::Nothing if is_seat => {
                gather.bare.insert(from);
            }
            Holding::Nothing => {}
            Holding::Some(_) | Holding::All => {
                gather.bare.remove(&from);
            }
        }
    }

    pub(super) fn on_page(
        &mut self,
        now: Time,
        from: MemberId,
        manifest: &Digest,
        page: Page,
        out: &mut Out,
    ) {
        let Some(assembler) = self.gathers(manifest) else {
            return;
        };

        let verdict = assembler.page(from, &page);
        if verdict.is_ok() {
            out.save(Record::Page(Box::new(page)));
            self.progressed(now, &from);
        }

        self.settle(now, from, verdict, out);
    }

    /// Records that a peer sent useful data. The peer is then no longer treated as unreachable,
    /// even if the failure detector suspected it.
    fn progressed(&mut self, now: Time, from: &MemberId) {
        self.suspected.remove(from);
        if let State::Gather(gather) = &mut self.state {
            gather.progress = now;
        }
    }

    pub(super) fn on_segment(
        &mut self,
        now: Time,
        from: MemberId,
        manifest: &Digest,
        index: u32,
        bytes: Bytes,
        out: &mut Out,
    ) {
        let Some(assembler) = self.gathers(manifest) else {
            return;
        };

        let verdict = assembler.segment(now, from, index, bytes);
        if let Ok(Some(segment)) = &verdict {
            let bytes = segment.bytes.clone();
            out.emit(Event::Segment(*manifest, segment.leaf, bytes));
            self.progressed(now, &from);
        }

        self.settle(now, from, verdict, out);
    }

    pub(super) fn on_lacks(
        &mut self,
        now: Time,
        from: MemberId,
        manifest: &Digest,
        lacking: &Lacking,
        out: &mut Out,
    ) {
        let Some(assembler) = self.gathers(manifest) else {
            return;
        };

        match lacking {
            Lacking::Page(page) => assembler.lacks(now, &from, Some(*page), &[]),
            Lacking::Segments(segments) => assembler.lacks(now, &from, None, segments),
        }
        self.gather_on(now, out);
    }

    /// Acts on the assembler's verdict on a response.
    fn settle<T>(&mut self, now: Time, from: MemberId, verdict: Result<T, Refused>, out: &mut Out) {
        match verdict {
            Ok(_) => self.gather_on(now, out),
            Err(Refused::Lie(lie)) => self.ban(now, from, Misdeed::Segments(lie), out),
            Err(Refused::Void(error)) => {
                let State::Gather(gather) = &self.state else {
                    return;
                };
                let target = gather.target.clone();
                self.void(&target, error, out);
            }
            Err(Refused::Unknown | Refused::Unasked) => {}
        }
    }
}
