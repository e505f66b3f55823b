//! Fetches a checkpoint from the other members (a bootstrap), before the replica exists.
//!
//! [`Bootstrapping`] combines three parts: the bootstrap state machine, the gossip overlay, which
//! suggests peers to download from, and the prefetching of the blocks above the snapshot. The
//! caller passes in an input, and then calls [`Bootstrapping::next_action`] until no action is
//! left. It must finish each action before it asks for the next one.
//!
//! Invariants:
//! - The member may crash between any two actions, and then resumes from the data on disk. Tested
//!   by `newcomers_that_go_down_at_every_step_resume`.
//! - A snapshot is verified first, then added to the catalog, and only then given its proof.
//!   Enforced by `on_event`.
//! - The marker that requests a bootstrap is deleted last, when everything else is durable.
//!   Enforced by `finish`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use consortium_blocks::{BlockRef, Step};
use consortium_bootstrap::{
    self as bootstrap, Assembled, Bootstrap, Command, Event, Record, Target,
};
use consortium_checkpoint::{Manifest, Page};
use consortium_committee::{Height, MemberId, Taken, ViewId};
use consortium_crypto::Verifier;
use consortium_machine::{Input, Machine, Outbox, Output, Span, Time, To};
use consortium_replica::newcomer_overlay::{self, NewcomerOverlay};
use consortium_replica::{HearError, Message, PrefetchedBlocks};

use crate::snapshots::{Proof, Stock};

/// A timer of the bootstrap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// A timer of the bootstrap state machine.
    Bootstrap(bootstrap::Timer),
    /// A timer of the gossip overlay.
    Overlay(newcomer_overlay::Timer),
}

/// Something that the caller must do.
#[derive(Debug)]
pub enum Action {
    /// Change the data on disk.
    Write(Write),
    /// Send a message to one peer.
    Send(MemberId, Message),
    /// Start a timer, replacing its earlier deadline.
    Arm(Timer, Span),
    /// Cancel a timer.
    Cancel(Timer),
    /// Handle an event of the bootstrap state machine. [`Event::Assembled`] and [`Event::Replay`]
    /// are only informative, because the writes that they require follow as actions.
    Event(Event),
    /// Report that a peer sent invalid blocks. It is not asked for blocks again.
    InvalidBlocks(MemberId, HearError),
}

/// A change to the data on disk.
#[derive(Debug)]
pub enum Write {
    /// Store a reconfiguration block with its certificate.
    Step(Box<Step>),
    /// Delete the reconfiguration blocks that start this view and all later views.
    ForgetSteps(ViewId),
    /// Record which snapshot has been chosen for download.
    Target(Box<Target>),
    /// Store a page of the chosen snapshot's manifest.
    Page(Box<Page>),
    /// Forget which snapshot was chosen and delete its manifest pages, but keep its segments.
    ForgetTarget,
    /// Sync the downloaded segments to disk, and then add the snapshot to the catalog.
    Snapshot(Box<Taken>, Arc<Manifest>),
    /// Store the proof of the snapshot that was just added to the catalog.
    Proof(Box<Proof>),
    /// Store the recent block that our chain must reach (see [`crate::anchor`]).
    Anchor(BlockRef),
    /// Delete the marker that says that a checkpoint must be fetched. This completes the bootstrap.
    Finish,
}

/// The reason why the bootstrap cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum SyncError<E> {
    /// A stored reconfiguration block could not be read.
    #[error(transparent)]
    Storage(E),
    /// Our own log belongs to a chain that conflicts with the view that the operator has pinned.
    #[error("our own log has a different block that starts view {view}")]
    OwnLog {
        /// The first view in which the chains differ.
        view: ViewId,
    },
    /// The block that started the newest view is not stored.
    #[error("the block at height {height} is missing from the stored history of committee changes")]
    MissingStep {
        /// The height of the block.
        height: Height,
    },
}

/// A bootstrap in progress.
pub struct Bootstrapping {
    machine: Bootstrap,
    overlay: Option<NewcomerOverlay>,
    /// The height of our own ledger.
    local: Height,
    verifier: Verifier,
    /// The connected peers from which we may prefetch blocks.
    linked: BTreeSet<MemberId>,
    /// The blocks above the snapshot, once the snapshot has been chosen.
    prefetched: Option<PrefetchedBlocks>,
    /// The outputs of the bootstrap machine that are not converted to actions yet. They are
    /// converted one at a time, because an output's actions can depend on earlier actions' writes.
    outputs: VecDeque<Output<Bootstrap>>,
    actions: VecDeque<Action>,
}

impl Bootstrapping {
    /// Prepares to run a bootstrap machine, which must have been created with the same ledger
    /// height (`local`) and verifier. `overlay` is `None` if the member uses plain broadcast.
    pub fn new(
        machine: Bootstrap,
        overlay: Option<NewcomerOverlay>,
        local: Height,
        verifier: Verifier,
    ) -> Self {
        Self {
            machine,
            overlay,
            local,
            verifier,
            linked: BTreeSet::new(),
            prefetched: None,
            outputs: VecDeque::new(),
            actions: VecDeque::new(),
        }
    }

    /// Returns the bootstrap state machine, which reports the progress.
    pub fn machine(&self) -> &Bootstrap {
        &self.machine
    }

    /// Returns the gossip overlay, if there is one.
    pub fn overlay(&self) -> Option<&NewcomerOverlay> {
        self.overlay.as_ref()
    }

    /// Returns the blocks that have been fetched above the snapshot.
    pub fn prefetched(&self) -> Option<&PrefetchedBlocks> {
        self.prefetched.as_ref()
    }

    /// Ends the bootstrap, and returns the blocks that were fetched above the snapshot.
    pub fn into_prefetched(self) -> Option<PrefetchedBlocks> {
        self.prefetched
    }

    /// Starts or resumes the download.
    pub fn start(&mut self, now: Time) {
        self.drive(now, Input::Command(Command::Start));
    }

    /// Handles a connection to `peer` that went up or down.
    pub fn on_link(&mut self, now: Time, peer: MemberId, is_up: bool) {
        let command = if is_up {
            if !self.machine.is_banned(&peer) {
                self.linked.insert(peer);
            }
            Command::Connected(peer)
        } else {
            self.linked.remove(&peer);
            Command::Disconnected(peer)
        };

        self.tell_overlay(now, newcomer_overlay::Command::Link(peer, is_up));
        self.drive(now, Input::Command(command));
    }

    /// Handles a message from a peer. The caller does not need to verify it first.
    pub fn on_message(&mut self, now: Time, from: MemberId, message: Message) {
        if let Message::Bootstrap(message) = message {
            let message = *message;
            self.drive(now, Input::Message { from, message });
        } else if let Message::Overlay(message) = message {
            self.drive_overlay(now, Input::Message { from, message });
        } else if let Message::Certificate(certificate) = message {
            let seen = Command::Seen(from, certificate.ballot.height);
            self.drive(now, Input::Command(seen));
        } else if let Some(prefetched) = &mut self.prefetched
            // Peers also send us ordinary protocol messages, which include the blocks that we are
            // prefetching.
            && let Err(error) = prefetched.hear(now, from, &message)
        {
            self.linked.remove(&from);
            self.actions.push_back(Action::InvalidBlocks(from, error));
        }
    }

    /// Handles an expired timer.
    pub fn on_timer(&mut self, now: Time, timer: Timer) {
        match timer {
            Timer::Bootstrap(timer) => self.drive(now, Input::Timer(timer)),
            Timer::Overlay(timer) => self.drive_overlay(now, Input::Timer(timer)),
        }
    }

    /// Passes a command to the gossip overlay, if there is one.
    pub fn tell_overlay(&mut self, now: Time, command: newcomer_overlay::Command) {
        self.drive_overlay(now, Input::Command(command));
    }

    /// Returns the next action, or `None` if nothing is left to do until the next input. It may
    /// also be called without a new input, to repeat a request for blocks that has timed out.
    ///
    /// # Errors
    ///
    /// After an error, the bootstrap must be abandoned. The data fetched so far stays on disk.
    pub fn next_action<S: Stock>(
        &mut self,
        now: Time,
        stock: &S,
    ) -> Result<Option<Action>, SyncError<S::Error>> {
        while self.actions.is_empty() {
            match self.outputs.pop_front() {
                Some(Output::Save(record)) => self.save(record, stock)?,
                Some(Output::Send { to, message }) => {
                    self.send(to, Message::Bootstrap(message.into()))
                }
                Some(Output::Arm { timer, after }) => {
                    return Ok(Some(Action::Arm(Timer::Bootstrap(timer), after)));
                }
                Some(Output::Cancel(timer)) => {
                    return Ok(Some(Action::Cancel(Timer::Bootstrap(timer))));
                }
                Some(Output::Emit(event)) => self.on_event(now, event, stock)?,
                None => return Ok(self.prefetch(now)),
            }
        }

        Ok(self.actions.pop_front())
    }

    fn drive(&mut self, now: Time, input: Input<Bootstrap>) {
        let mut out = Outbox::new();
        self.machine.handle(now, input, &mut out);
        self.outputs.extend(out.drain());
    }

    fn drive_overlay(&mut self, now: Time, input: Input<NewcomerOverlay>) {
        let Some(overlay) = &mut self.overlay else {
            return;
        };

        let mut out = Outbox::new();
        overlay.handle(now, input, &mut out);

        let mut hinted = Outbox::new();
        for output in out.drain() {
            match output {
                Output::Send { to, message } => self.send(to, message),
                Output::Arm { timer, after } => {
                    self.actions
                        .push_back(Action::Arm(Timer::Overlay(timer), after));
                }
                Output::Cancel(timer) => self
                    .actions
                    .push_back(Action::Cancel(Timer::Overlay(timer))),
                Output::Emit(hint) => self.machine.hint(now, hint, &mut hinted),
            }
        }
        self.outputs.extend(hinted.drain());
    }

    fn send(&mut self, to: To<MemberId>, message: Message) {
        // The bootstrap state machine and the overlay only ever send to single peers.
        if let To::One(peer) = to {
            self.actions.push_back(Action::Send(peer, message));
        }
    }

    fn write(&mut self, writes: impl IntoIterator<Item = Write>) {
        self.actions.extend(writes.into_iter().map(Action::Write));
    }

    fn save<S: Stock>(&mut self, record: Record, stock: &S) -> Result<(), SyncError<S::Error>> {
        match record {
            Record::Step(bytes) => {
                let step = Step::from_bytes(&bytes);
                let step = step.expect("a verified reconfiguration block must decode");
                let view = step.body.next;
                let stored = stock.step(view).map_err(SyncError::Storage)?;

                // If we have stored a different block for this view, that block belongs to a chain
                // that conflicts with the view that the operator has pinned as trusted.
                if stored.is_some_and(|stored| stored.header != step.header) {
                    if self.local > Height(0) {
                        return Err(SyncError::OwnLog { view });
                    }
                    self.write([Write::ForgetTarget, Write::ForgetSteps(view)]);
                }

                self.write([Write::Step(Box::new(step))]);
            }
            Record::Target(target) => self.write([Write::ForgetTarget, Write::Target(target)]),
            Record::Page(page) => self.write([Write::Page(page)]),
        }
        Ok(())
    }

    fn on_event<S: Stock>(
        &mut self,
        now: Time,
        event: Event,
        stock: &S,
    ) -> Result<(), SyncError<S::Error>> {
        match &event {
            Event::Members(contacts) => {
                self.tell_overlay(now, newcomer_overlay::Command::Members(contacts.clone()));
            }
            Event::Banned(who, _) => {
                self.linked.remove(who);
            }
            Event::Replay(anchor) => self.finish(anchor),
            Event::Assembled(assembled) => {
                let Assembled { target, manifest } = &**assembled;
                let proof = proof(target, stock)?;
                self.write([
                    Write::Snapshot(Box::new(target.taken()), Arc::clone(manifest)),
                    Write::Proof(Box::new(proof)),
                ]);
                self.finish(&target.anchor);
            }
            Event::Stage(_) | Event::Segment(..) | Event::Serve(..) | Event::Gone(_) => {}
            Event::NotFresh { .. } | Event::Forked { .. } | Event::Void(..) => {}
        }

        // The caller sees an event before the actions that result from it.
        self.actions.push_front(Action::Event(event));
        Ok(())
    }

    fn finish(&mut self, anchor: &bootstrap::Fresh) {
        if anchor.header.height > Height(0) {
            let block_ref = BlockRef {
                height: anchor.header.height,
                digest: anchor.header.digest(),
            };
            self.write([Write::Anchor(block_ref)]);
        }

        self.write([Write::ForgetTarget, Write::Finish]);
    }

    /// Returns the next request for the blocks above the snapshot, if one is due.
    fn prefetch(&mut self, now: Time) -> Option<Action> {
        let snapshot = self.machine.gathering()?.taken().height;
        self.prefetched
            .take_if(|blocks| blocks.snapshot() != snapshot);
        let prefetched = self.prefetched.get_or_insert_with(|| {
            PrefetchedBlocks::above(snapshot, self.machine.views().clone(), self.verifier)
        });

        let (peer, ask) = prefetched.ask(now, &self.linked)?;
        let message = Message::Bootstrap(Box::new(bootstrap::Message::Ask(ask)));
        Some(Action::Send(peer, message))
    }
}

/// Builds the proof of the downloaded snapshot from the recent block that refers to it.
fn proof<S: Stock>(target: &Target, stock: &S) -> Result<Proof, SyncError<S::Error>> {
    let anchor = &target.anchor;
    let certificate = match &anchor.certificate {
        Some(certificate) => certificate.clone(),
        // The recent block is the one that started the view, so its certificate is stored with it.
        None => {
            let step = stock.step(anchor.view).map_err(SyncError::Storage)?;
            let step = step.filter(|step| step.header == anchor.header);
            let height = anchor.header.height;
            step.ok_or(SyncError::MissingStep { height })?.certificate
        }
    };

    let mut headers = vec![target.checkpoint.clone(), anchor.header.clone()];
    headers.dedup();
    Ok(Proof {
        headers,
        body: target.body.clone(),
        certificate,
    })
}
