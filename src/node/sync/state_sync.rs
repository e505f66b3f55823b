//! Drives the bootstrap state machine with a real network and disk, to fetch a checkpoint.
//!
//! This runs during startup, before the replica exists. It stores the view chain, the segments and
//! the checkpoint's proof in the snapshot store, unless it turns out that replaying blocks is
//! enough. Meanwhile it prefetches the blocks above the snapshot, runs the overlay, and serves
//! other new members.
//!
//! The directory `bootstrap/` contains `wanted` (our own height) until the bootstrap is complete,
//! the description of the snapshot being fetched, and `anchor`, which is the recent block that our
//! chain must reach.
//!
//! Invariants:
//! - An interrupted bootstrap resumes from the data on disk.
//! - A snapshot is listed only after it has been verified and is completely durable.

mod files;
mod overlay;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use consortium_blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium_blocks::{Genesis, Header, Link, Step};
use consortium_bootstrap::{
    Ask, Assembled, Bootstrap, Command, Contact, Event, Fresh, HeldError, Message, Options, Pin,
    Quota, Record, Target, Timer, snapshot_source as answers,
};
use consortium_committee::{Certificate, Height, MemberId, ViewId};
use consortium_crypto::{PublicKey, SecretKey, Verifier};
use consortium_machine::{Input, Machine, Outbox, Output, Time, To};
use consortium_membership::Notice;
use consortium_net::{self as net, Inbound, Net};
use consortium_replica::newcomer_overlay::{self, NewcomerOverlay};
use consortium_replica::{Message as Frame, PrefetchedBlocks};
use consortium_storage::write_sealed;

use self::files::{ANCHOR, TARGET, WANTED, forget_from, forget_target, held, page_name};
pub(crate) use self::files::{FOLDER, anchor, forget_anchor, want, wanted};
use super::partial_snapshot::PartialSnapshot;
use super::sync_server::quota;
use crate::clock::Clock;
use crate::config::{Neighbours, Resources};
use crate::error::{NodeError, RootError};
use crate::outbound::send;
use crate::overlay::Prepared;
use crate::progress::Progress;
use crate::removal::frames::Frame as RemovalFrame;
use crate::store::pack_flusher::PackFlusher;
use crate::store::snapshot_store::{Proof, SnapshotStore};
use crate::timers::Timers;

/// The capacity of the input queue. If it is full, the network waits.
const INPUTS_MAX: usize = 1024;
/// The interval for checking whether the start has been cancelled.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The interval between progress lines in the log output.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// The inputs of a bootstrap.
pub(crate) struct Setup<'a> {
    pub(crate) data: &'a Path,
    pub(crate) genesis: &'a Genesis,
    pub(crate) identity: &'a SecretKey,
    /// See [`Options::own`].
    pub(crate) own: BTreeSet<PublicKey>,
    pub(crate) neighbours: &'a Neighbours,
    pub(crate) resources: &'a Resources,
    /// See [`Options::pin`].
    pub(crate) pin: Option<Pin>,
    pub(crate) listen: net::Listen,
    /// The gossip protocol (overlay) and its saved data. The protocol is `None` if the member uses
    /// plain broadcast.
    pub(crate) overlay: (Option<NewcomerOverlay>, Prepared),
    pub(crate) progress: &'a Progress,
    pub(crate) seed: [u8; 32],
}

/// Fetches a checkpoint, and returns the blocks that were prefetched above it.
///
/// It returns when the snapshot is stored, or when replaying blocks turns out to be enough. After
/// an error or a cancellation, the data fetched so far stays on disk.
pub(crate) fn run(setup: Setup<'_>) -> Result<Option<PrefetchedBlocks>, NodeError> {
    let local = wanted(setup.data)?.unwrap_or_default();
    setup.progress.note(|told| told.height = Some(local));
    let snapshot_store = SnapshotStore::open(setup.data, &|| !setup.progress.is_ended())?;
    let (inputs, received) = sync_channel(INPUTS_MAX);
    let links = inputs.clone();
    let [a, b, c, d, e, f, g, h, ..] = setup.seed;
    let options = net::Options {
        identity: setup.identity.clone(),
        chain: setup.genesis.chain(),
        listen: setup.listen,
        peers: Vec::new(),
        limits: net::Limits::default(),
        seed: u64::from_le_bytes([a, b, c, d, e, f, g, h]),
    };
    let (overlay, prepared) = setup.overlay;
    let net = Net::start_for(
        prepared.network,
        options,
        move |frame| drop(inputs.send(Arrival::Frame(frame))), // fails only during shutdown
        move |event| drop(links.send(Arrival::Link(event))),
    )?;
    let me = MemberId::of(&setup.identity.public());
    let options = Options {
        me,
        genesis: setup.genesis.clone(),
        pin: setup.pin,
        verifier: Verifier::ed25519(),
        seed: setup.seed,
        local,
        own: setup.own,
    };
    let folder = setup.data.join(FOLDER);
    let machine = machine(options, (&snapshot_store, &folder), setup.progress)?;
    let ended = thread::scope(|scope| {
        let mut state_sync = StateSync {
            flusher: Some(PackFlusher::start(scope, snapshot_store.packs())),
            machine,
            outbox: Outbox::new(),
            timers: Timers::new(),
            overlay,
            overlay_timers: Timers::new(),
            clock: Clock::start(),
            net: &net,
            snapshot_store: &snapshot_store,
            folder,
            local,
            me,
            neighbours: setup.neighbours,
            genesis: setup.genesis,
            progress: setup.progress,
            quota: Quota::new(quota(setup.resources)),
            told: Instant::now(),
            before: 0,
            linked: BTreeSet::new(),
            refusing: BTreeSet::new(),
            deferred: None,
            is_over: false,
        };
        let ended = state_sync.run(prepared.notices, &received);
        state_sync.settle().and(ended).map(|()| state_sync.deferred)
    });
    drop(received); // Unblock any network thread that is waiting for room.
    net.shutdown();
    ended
}

/// Creates the bootstrap state machine from the data on disk. The stored reconfiguration blocks are
/// discarded if they conflict with the trusted block in the `pin` setting. Snapshot segments are
/// always kept, because each segment is checked against its digest before it is used.
fn machine(
    options: Options,
    (snapshot_store, folder): (&SnapshotStore, &Path),
    progress: &Progress,
) -> Result<Bootstrap, NodeError> {
    let unusable = |error: HeldError| NodeError::Snapshot {
        reason: error.to_string(),
    };
    match Bootstrap::new(options.clone(), held(snapshot_store, folder, progress)?) {
        Ok(machine) => Ok(machine),
        Err(HeldError::OtherRoot { view }) if options.local > Height(0) => {
            Err(RootError::OwnLog { view }.into())
        }
        Err(HeldError::OtherRoot { view }) => {
            forget_from(ViewId(0), view, snapshot_store, folder)?;
            Bootstrap::new(options, held(snapshot_store, folder, progress)?).map_err(unusable)
        }
        Err(error @ (HeldError::Genesis(_) | HeldError::Steps(_))) => Err(unusable(error)),
    }
}

enum Arrival {
    Frame(Inbound),
    Link(net::Event),
}

/// A bootstrap in progress.
struct StateSync<'a> {
    /// The background sync thread, until all segments have arrived.
    flusher: Option<PackFlusher<'a>>,
    machine: Bootstrap,
    outbox: Outbox<Bootstrap>,
    timers: Timers<Timer>,
    overlay: Option<NewcomerOverlay>,
    overlay_timers: Timers<newcomer_overlay::Timer>,
    clock: Clock,
    net: &'a Net,
    snapshot_store: &'a SnapshotStore,
    folder: PathBuf,
    /// The height of our own ledger.
    local: Height,
    me: MemberId,
    neighbours: &'a Neighbours,
    genesis: &'a Genesis,
    progress: &'a Progress,
    /// The bandwidth limit for serving other new members.
    quota: Quota,
    told: Instant,
    /// The number of bytes that had been received at the last progress line.
    before: u64,
    /// The connected peers from which we may prefetch blocks.
    linked: BTreeSet<MemberId>,
    /// The peers that have told us that we were removed from the ledger.
    refusing: BTreeSet<MemberId>,
    /// The blocks above the snapshot, once the snapshot has been chosen.
    deferred: Option<PrefetchedBlocks>,
    is_over: bool,
}

impl StateSync<'_> {
    fn run(&mut self, notices: Vec<Notice>, received: &Receiver<Arrival>) -> Result<(), NodeError> {
        tracing::info!("fetching a checkpoint from the other members");
        self.tell();
        for notice in notices {
            self.tell_overlay(Input::Command(newcomer_overlay::Command::Notice(notice)))?;
        }
        self.handle(Input::Command(Command::Start))?;
        while !self.is_over {
            self.progress.go_on()?;
            let now = self.clock.now();
            while let Some(timer) = self.timers.due(now) {
                self.handle(Input::Timer(timer))?;
            }
            while let Some(timer) = self.overlay_timers.due(now) {
                self.tell_overlay(Input::Timer(timer))?;
            }
            if self.is_over {
                break;
            }
            let next = self
                .timers
                .next()
                .into_iter()
                .chain(self.overlay_timers.next());
            let wait = next.min().map_or(LOOK_EVERY, |at| self.clock.until(at));
            match received.recv_timeout(wait.min(LOOK_EVERY)) {
                Ok(arrival) => self.take(arrival)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            self.defer();
            self.tell();
        }
        Ok(())
    }

    fn take(&mut self, arrival: Arrival) -> Result<(), NodeError> {
        let input = match arrival {
            Arrival::Link(net::Event::Up(peer)) => {
                if !self.machine.is_banned(&MemberId(peer)) {
                    self.linked.insert(MemberId(peer));
                }
                self.link_overlay(MemberId(peer), true)?;
                Input::Command(Command::Connected(MemberId(peer)))
            }
            Arrival::Link(net::Event::Down(peer)) => {
                self.linked.remove(&MemberId(peer));
                self.link_overlay(MemberId(peer), false)?;
                Input::Command(Command::Disconnected(MemberId(peer)))
            }
            Arrival::Frame(frame) => {
                let from = MemberId(frame.from);
                if let Some(RemovalFrame::Notice(removal)) =
                    RemovalFrame::from_bytes(&frame.payload)
                {
                    if self.refusing.insert(from) {
                        tracing::warn!(
                            %from,
                            "a peer will not serve a checkpoint, because this member was {removal}"
                        );
                    }
                    return Ok(());
                }
                match codec::decode(&frame.payload, ENCODED_BYTES_MAX) {
                    Ok(Frame::Bootstrap(message)) => Input::Message {
                        from,
                        message: *message,
                    },
                    Ok(Frame::Overlay(bytes)) => return self.hear_overlay(from, bytes),
                    Ok(Frame::Certificate(certificate)) => {
                        Input::Command(Command::Seen(from, certificate.ballot.height))
                    }
                    // This is not a bootstrap message. Peers also send us ordinary protocol
                    // messages, which include the blocks that we are prefetching.
                    Ok(message) => {
                        self.keep(from, &message);
                        return Ok(());
                    }
                    Err(_) => return Ok(()),
                }
            }
        };
        self.handle(input)
    }

    fn handle(&mut self, input: Input<Bootstrap>) -> Result<(), NodeError> {
        let now = self.clock.now();
        self.machine.handle(now, input, &mut self.outbox);
        self.obey(now)
    }

    /// Executes the state machine's outputs.
    fn obey(&mut self, now: Time) -> Result<(), NodeError> {
        let outputs: Vec<_> = self.outbox.drain().collect();
        for output in outputs {
            match output {
                Output::Save(record) => self.save(record)?,
                Output::Send { to, message } => {
                    self.send(to, message);
                }
                Output::Arm { timer, after } => self.timers.arm(now, timer, after),
                Output::Cancel(timer) => self.timers.cancel(&timer),
                Output::Emit(event) => self.on_event(event)?,
            }
        }
        Ok(())
    }

    fn save(&mut self, record: Record) -> Result<(), NodeError> {
        match record {
            Record::Step(bytes) => {
                // Decoding cannot fail, because the state machine has already verified this
                // reconfiguration block.
                if let Ok(step) = Step::from_bytes(&bytes) {
                    self.add_step(&step)?;
                }
            }
            Record::Target(target) => {
                forget_target(&self.folder)?;
                write_sealed(&self.folder, TARGET, &codec::encode(&*target))?;
            }
            Record::Page(page) => {
                let name = page_name(page.page as usize);
                write_sealed(&self.folder, &name, &codec::encode(&*page))?;
            }
        }
        Ok(())
    }

    /// Stores a reconfiguration block with its certificate. A different block may already be stored
    /// for the same view. That block comes from a chain that conflicts with the `pin` setting, so
    /// it is discarded. Fails if our own log belongs to the conflicting chain.
    fn add_step(&self, step: &Step) -> Result<(), NodeError> {
        let view = step.body.next;
        let held = self.snapshot_store.steps().into_iter();
        let held = held.filter(|(_, made)| *made == view).map(|(at, _)| at);
        for height in held {
            let held = self.snapshot_store.step(height)?;
            if held.is_none_or(|held| held.header == step.header) {
                continue;
            }
            if self.local > Height(0) {
                return Err(RootError::OwnLog { view }.into());
            }
            forget_from(view, view, self.snapshot_store, &self.folder)?;
        }
        Ok(self.snapshot_store.add_step(step)?)
    }

    /// Prefetches the blocks above the snapshot while its segments are being fetched.
    fn defer(&mut self) {
        let Some(gathering) = self.machine.gathering() else {
            return;
        };
        let snapshot = gathering.taken().height;
        let deferred = self.deferred.take();
        let deferred = deferred.filter(|deferred| deferred.snapshot() == snapshot);
        let deferred = deferred.unwrap_or_else(|| {
            let views = self.machine.views().clone();
            PrefetchedBlocks::above(snapshot, views, Verifier::ed25519())
        });
        let asked = { self.deferred.insert(deferred) }.ask(self.clock.now(), &self.linked);
        if let Some((member, ask)) = asked {
            self.send(To::One(member), Message::Ask(ask));
        }
    }

    /// Stores the prefetched blocks that `message` contains. A peer that sends invalid ones is not
    /// asked again.
    fn keep(&mut self, from: MemberId, message: &Frame) {
        let now = self.clock.now();
        let heard = { self.deferred.as_mut() }.map_or(Ok(()), |one| one.hear(now, from, message));
        if let Err(error) = heard {
            tracing::warn!(
                %from, %error, "a member sent invalid blocks"
            );
            self.linked.remove(&from);
        }
    }

    /// Serves another new member from the data that we already have, within its quota.
    fn serve(&mut self, who: MemberId, ask: &Ask) {
        if self.quota.admit(self.clock.now(), who).is_err() {
            return; // It will ask again.
        }
        let partial = PartialSnapshot {
            snapshot_store: self.snapshot_store,
            gathering: self.machine.gathering(),
            genesis: self.genesis,
        };
        let answers = answers::answer(&partial, ask).into_iter();
        let sent = answers.map(|message| self.send(To::One(who), message));
        let bytes = sent.sum();
        self.quota.spend(&who, ask.things(), bytes);
    }

    /// Sends a message, and returns its size.
    fn send(&self, to: To<MemberId>, message: Message) -> usize {
        let message = Frame::Bootstrap(Box::new(message));
        let frame = message.to_bytes();
        let bytes = frame.len();
        if let To::One(member) = to {
            send(self.net, &[member], &message, frame);
        }
        bytes
    }

    fn on_event(&mut self, event: Event) -> Result<(), NodeError> {
        match event {
            Event::Members(contacts) => {
                self.net.set_peers(self.peers(&contacts));
                self.tell_overlay(Input::Command(newcomer_overlay::Command::Members(contacts)))?;
            }
            Event::Stage(stage) => {
                tracing::info!(stage = stage.name(), "bootstrap");
                self.progress.entered(stage);
            }
            Event::Segment(_, leaf, bytes) => {
                self.snapshot_store.packs().append(&leaf.digest, &bytes)?;
                let flusher = self.flusher.as_mut();
                if flusher.is_some_and(|flusher| !flusher.stored(leaf.bytes.into())) {
                    self.settle()?;
                }
            }
            Event::Banned(who, misdeed) => {
                tracing::warn!(
                    %who, %misdeed, "a member sent invalid data and will not be asked again"
                );
                self.linked.remove(&who);
            }
            Event::Serve(who, ask) => self.serve(who, &ask),
            Event::NotFresh { view, have, need } => tracing::warn!(
                %view,
                have,
                need,
                "too few committee members have confirmed a recent block; still fetching the \
                 history of committee changes"
            ),
            Event::Gone(taken) => {
                let height = taken.height;
                tracing::warn!(
                    %height,
                    "no member has this checkpoint any more"
                );
            }
            Event::Forked {
                view, ours, theirs, ..
            } => return Err(RootError::Forked { view, ours, theirs }.into()),
            Event::Void(taken, error) => {
                let height = taken.height;
                let reason =
                    format!("the certified checkpoint at height {height} is invalid: {error}");
                return Err(NodeError::Failed { reason });
            }
            Event::Replay(fresh) => {
                tracing::info!(
                    height = %fresh.header.height, "no checkpoint is needed; fetching blocks \
                        instead"
                );
                self.finish(&fresh)?;
            }
            Event::Assembled(assembled) => self.assembled(*assembled)?,
        }
        Ok(())
    }

    /// Records the complete snapshot and its proof in the snapshot store, and finishes the
    /// bootstrap.
    fn assembled(&mut self, assembled: Assembled) -> Result<(), NodeError> {
        let Assembled { target, manifest } = assembled;
        let taken = target.taken();
        let Target {
            anchor,
            checkpoint,
            body,
        } = target;
        let certificate = match &anchor.certificate {
            Some(certificate) => certificate.clone(),
            None => self.opening_certificate(&anchor.header)?,
        };
        let mut headers = vec![checkpoint];
        if headers[0] != anchor.header {
            headers.push(anchor.header.clone());
        }
        self.settle()?;
        self.snapshot_store
            .list(taken, Arc::unwrap_or_clone(manifest))?;
        self.snapshot_store.certify(Proof {
            headers,
            body,
            certificate,
        })?;
        let (height, bytes) = (taken.height, taken.bytes);
        let tally = self.machine.tally();
        tracing::info!(%height, bytes, ?tally, "fetched the checkpoint");
        self.finish(&anchor)
    }

    /// Stops the background sync thread, and returns its error if it failed.
    fn settle(&mut self) -> Result<(), NodeError> {
        let flusher = self.flusher.take();
        flusher.map_or(Ok(()), |flusher| Ok(flusher.settle()?))
    }

    /// Returns the certificate of `header`, which is the block that started the newest view.
    fn opening_certificate(&self, header: &Header) -> Result<Certificate, NodeError> {
        let step = self.snapshot_store.step(header.height)?;
        let step = step.filter(|step| step.header == *header);
        step.map(|step| step.certificate)
            .ok_or_else(|| NodeError::Snapshot {
                reason: format!(
                    "the block at height {} is missing from the stored history of committee \
                     changes",
                    header.height
                ),
            })
    }

    /// Finishes the bootstrap. `fresh` is the recent block that a quorum signed for us. It is
    /// stored, so that we can check later that our chain contains it.
    fn finish(&mut self, fresh: &Fresh) -> Result<(), NodeError> {
        let link = Link {
            height: fresh.header.height,
            digest: fresh.header.digest(),
        };
        if link.height > Height(0) {
            write_sealed(&self.folder, ANCHOR, &codec::encode(&link))?;
        }
        forget_target(&self.folder)?;
        let path = self.folder.join(WANTED);
        let removed = fs::remove_file(&path);
        removed.map_err(|source| NodeError::System {
            what: format!("cannot remove {}", path.display()),
            source,
        })?;
        self.is_over = true;
        Ok(())
    }

    fn peers(&self, contacts: &[Contact]) -> Vec<net::Peer> {
        let mut peers = BTreeMap::new();
        for contact in contacts {
            let id = contact.member();
            let (name, address) = (&contact.name, &contact.address);
            let address = self.neighbours.address_of(&id, name, address).to_owned();
            let (key, id) = (contact.identity, id.0);
            peers.insert(id, net::Peer { id, key, address });
        }
        for observer in &self.neighbours.observers {
            let (id, key) = (MemberId::of(&observer.key).0, observer.key);
            let address = observer.address.clone();
            peers.entry(id).or_insert(net::Peer { id, key, address });
        }
        peers.remove(&self.me.0);
        peers.into_values().collect()
    }

    /// Updates the progress, and logs it periodically.
    fn tell(&mut self) {
        let view = self.machine.views().newest().view.id();
        self.progress.note(|told| told.view = Some(view));
        let Some(assembler) = self.machine.gathering() else {
            return;
        };
        self.progress.gathered(assembler);
        if self.told.elapsed() < PROGRESS_EVERY || self.progress.is_shown() {
            return;
        }
        let tally = assembler.tally();
        let seconds = self.told.elapsed().as_secs_f64();
        let rate = gained(self.before, tally.bytes_received) as f64 / seconds / 1e6;
        (self.told, self.before) = (Instant::now(), tally.bytes_received);
        tracing::info!(
            segments = tally.segments_held,
            of = tally.segments,
            megabytes_per_second = %format!("{rate:.1}"),
            "fetching segments"
        );
    }
}

/// Returns the bytes received since the byte counter showed `before`. The counter restarts at zero
/// if we switch to another snapshot.
fn gained(before: u64, received: u64) -> u64 {
    received.checked_sub(before).unwrap_or(received)
}

#[cfg(test)]
mod tests {
    use super::gained;

    #[test]
    fn another_snapshot_is_counted_from_nothing() {
        assert_eq!(gained(0, 5), 5);
        assert_eq!(gained(5, 7), 2);
        assert_eq!(gained(7, 0), 0);
        assert_eq!(gained(7, 3), 3);
    }
}
