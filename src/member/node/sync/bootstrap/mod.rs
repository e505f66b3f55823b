//! Runs `host::bootstrap` with a real network and disk, to fetch a checkpoint.
//!
//! This happens during startup, before the replica exists. The view chain, the segments and the
//! checkpoint's proof go to the snapshot store. Meanwhile the member serves other new members.
//!
//! The directory `bootstrap/` has three main files. `wanted` contains our own height and exists
//! until the bootstrap is complete. `target` describes the snapshot being fetched. `anchor`
//! identifies the recent block that our chain must reach.

mod files;
mod pack_flusher;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use consortium_blocks::Genesis;
use consortium_blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium_bootstrap::{
    Ask, Bootstrap, Contact, Event, HeldError, Options, Pin, Quota, snapshot_source,
};
use consortium_committee::{Height, MemberId, ViewId};
use consortium_crypto::{PublicKey, SecretKey, Verifier};
use consortium_datadir::config::{Neighbours, Resources};
use consortium_datadir::contacts::Contacts;
use consortium_datadir::error::{NodeError, RootError};
use consortium_datadir::store::BOOTSTRAP;
use consortium_datadir::store::snapshot_store::{self, SnapshotStore};
use consortium_host::bootstrap::{Action, Bootstrapping, SyncError, Timer, Write};
use consortium_host::snapshots::Server;
use consortium_net::{self as net, Inbound, Net};
use consortium_overlays::Notice;
use consortium_replica::newcomer_overlay::{Command, NewcomerOverlay};
use consortium_replica::{Message, PrefetchedBlocks};
use consortium_storage::write_sealed;

use self::files::{ANCHOR, TARGET, WANTED, forget_steps, forget_target, held, page_name};
pub(crate) use self::files::{anchor, forget_anchor, want, wanted};
use self::pack_flusher::PackFlusher;
use super::sync_server::quota;
use crate::clock::Clock;
use crate::clock::timers::Timers;
use crate::overlay::Prepared;
use crate::peers::outbound::{send, send_overlay};
use crate::peers::removal::frames::Frame as RemovalFrame;
use crate::peers::{member_peer, observer_peers};
use crate::status::progress::Progress;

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
    pub(crate) contacts: Option<Contacts>,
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

    let options = net::Options {
        identity: setup.identity.clone(),
        chain: setup.genesis.chain(),
        listen: setup.listen,
        peers: Vec::new(),
        limits: net::Limits::default(),
        seed: u64::from_le_bytes(setup.seed.as_chunks().0[0]),
    };
    let (overlay, prepared) = setup.overlay;
    let net = Net::start(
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
    let folder = setup.data.join(BOOTSTRAP);
    let machine = machine(options, &snapshot_store, &folder, setup.progress)?;

    let ended = thread::scope(|scope| {
        let mut driver = Driver {
            flusher: Some(PackFlusher::start(scope, snapshot_store.packs())),
            bootstrap: Bootstrapping::new(machine, overlay, local, Verifier::ed25519()),
            timers: Timers::new(),
            clock: Clock::start(),
            net: &net,
            snapshot_store: &snapshot_store,
            folder,
            me,
            saved_contacts: setup.contacts,
            neighbours: setup.neighbours,
            genesis: setup.genesis,
            progress: setup.progress,
            quota: Quota::new(quota(setup.resources)),
            logged_at: Instant::now(),
            logged_bytes: 0,
            refusing: BTreeSet::new(),
            is_over: false,
        };

        let ended = driver.run(prepared.notices, &received);
        driver.stop_flusher().and(ended)?;
        Ok(driver.bootstrap.into_prefetched())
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
    snapshot_store: &SnapshotStore,
    folder: &Path,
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
            forget_target(folder)?;
            forget_steps(ViewId(0), view, snapshot_store)?;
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
struct Driver<'a> {
    /// The background sync thread, until all segments have arrived.
    flusher: Option<PackFlusher<'a>>,
    bootstrap: Bootstrapping,
    timers: Timers<Timer>,
    clock: Clock,
    net: &'a Net,
    snapshot_store: &'a SnapshotStore,
    folder: PathBuf,
    me: MemberId,
    saved_contacts: Option<Contacts>,
    neighbours: &'a Neighbours,
    genesis: &'a Genesis,
    progress: &'a Progress,
    /// The bandwidth limit for serving other new members.
    quota: Quota,
    /// The time of the last progress line.
    logged_at: Instant,
    /// The number of bytes that had been received at the last progress line.
    logged_bytes: u64,
    /// The peers that have told us that we were removed from the ledger.
    refusing: BTreeSet<MemberId>,
    is_over: bool,
}

impl Driver<'_> {
    fn run(&mut self, notices: Vec<Notice>, received: &Receiver<Arrival>) -> Result<(), NodeError> {
        tracing::info!("fetching a checkpoint from the other members");
        self.report_progress();

        for notice in notices {
            self.bootstrap
                .tell_overlay(self.clock.now(), Command::Notice(notice));
        }
        self.bootstrap.start(self.clock.now());

        loop {
            let now = self.clock.now();
            self.carry_out()?;
            while let Some(timer) = self.timers.due(now) {
                self.bootstrap.on_timer(self.clock.now(), timer);
                self.carry_out()?;
            }

            self.report_progress();
            if self.is_over {
                return Ok(());
            }
            self.progress.ensure_running()?;

            let wait = self
                .timers
                .next()
                .map_or(LOOK_EVERY, |at| self.clock.until(at));
            match received.recv_timeout(wait.min(LOOK_EVERY)) {
                Ok(Arrival::Link(net::Event::Up(peer))) => {
                    self.check_overlay(MemberId(peer));
                    self.bootstrap
                        .on_link(self.clock.now(), MemberId(peer), true);
                }
                Ok(Arrival::Link(net::Event::Down(peer))) => {
                    self.bootstrap
                        .on_link(self.clock.now(), MemberId(peer), false);
                }
                Ok(Arrival::Frame(frame)) => self.on_frame(&frame),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
    }

    fn on_frame(&mut self, frame: &Inbound) {
        let from = MemberId(frame.from);
        if let Some(RemovalFrame::Notice(removal)) = RemovalFrame::from_bytes(&frame.payload) {
            if self.refusing.insert(from) {
                tracing::warn!(
                    %from,
                    "a peer will not serve a checkpoint, because this member was {removal}"
                );
            }
        } else if let Ok(message) = codec::decode(&frame.payload, ENCODED_BYTES_MAX)
            && (!matches!(message, Message::Overlay(_)) || self.check_overlay(from))
        {
            self.bootstrap.on_message(self.clock.now(), from, message);
        }
    }

    /// Returns whether `member` runs the same gossip protocol (overlay) as we do, and also tells
    /// our overlay.
    fn check_overlay(&mut self, member: MemberId) -> bool {
        let shares = self.net.shares_overlay(&member.0);
        self.bootstrap
            .tell_overlay(self.clock.now(), Command::Shares(member, shares));
        shares
    }

    /// Carries out all actions that are due.
    fn carry_out(&mut self) -> Result<(), NodeError> {
        let failed = |error| match error {
            SyncError::Storage(error) => NodeError::from(error),
            SyncError::OwnLog { view } => RootError::OwnLog { view }.into(),
            SyncError::MissingStep { .. } => NodeError::Snapshot {
                reason: error.to_string(),
            },
        };

        let now = self.clock.now();
        let stock = self.snapshot_store;
        while let Some(action) = self.bootstrap.next_action(now, stock).map_err(failed)? {
            match action {
                Action::Write(write) => self.write(write)?,
                Action::Send(to, message) => drop(self.send(to, &message)),
                Action::Arm(timer, after) => self.timers.arm(now, timer, after),
                Action::Cancel(timer) => self.timers.cancel(&timer),
                Action::Event(event) => self.on_event(event)?,
                Action::InvalidBlocks(from, error) => {
                    tracing::warn!(%from, %error, "a member sent invalid blocks");
                }
            }
        }
        Ok(())
    }

    fn write(&mut self, write: Write) -> Result<(), NodeError> {
        let store = self.snapshot_store;
        let folder = &self.folder;
        match write {
            Write::Step(step) => snapshot_store::add_step(store, &step)?,
            Write::ForgetSteps(view) => forget_steps(view, view, store)?,
            Write::Target(target) => write_sealed(folder, TARGET, &codec::encode(&*target))?,
            Write::Page(page) => {
                write_sealed(
                    folder,
                    &page_name(page.page as usize),
                    &codec::encode(&*page),
                )?;
            }
            Write::ForgetTarget => forget_target(folder)?,
            Write::Snapshot(taken, manifest) => {
                self.stop_flusher()?;
                store.list(*taken, Arc::unwrap_or_clone(manifest))?;
            }
            Write::Proof(proof) => {
                snapshot_store::certify(store, &proof)?;
                let height = proof.body.height;
                let bytes = proof.body.bytes;
                let tally = self.bootstrap.machine().tally();
                tracing::info!(%height, bytes, ?tally, "fetched the checkpoint");
            }
            Write::Anchor(block_ref) => write_sealed(folder, ANCHOR, &codec::encode(&block_ref))?,
            Write::Finish => {
                let path = folder.join(WANTED);
                fs::remove_file(&path).map_err(|source| NodeError::System {
                    what: format!("cannot remove {}", path.display()),
                    source,
                })?;
                self.is_over = true;
            }
        }
        Ok(())
    }

    /// Serves another new member from the data that we already have, within its quota.
    fn serve(&mut self, who: MemberId, ask: &Ask) {
        if self.quota.admit(self.clock.now(), who).is_err() {
            return; // It will ask again.
        }

        let server = Server {
            stock: self.snapshot_store,
            catalog: &self.snapshot_store.catalog(),
            download: self.bootstrap.machine().gathering(),
            genesis: self.genesis,
        };
        let answers = snapshot_source::answer(&server, ask).into_iter();
        let sent = answers.map(|answer| self.send(who, &Message::Bootstrap(Box::new(answer))));
        let bytes = sent.sum();
        self.quota.spend(&who, ask.things(), bytes);
    }

    /// Sends a message, and returns the number of bytes that count towards the receiver's quota.
    fn send(&self, to: MemberId, message: &Message) -> usize {
        if matches!(message, Message::Overlay(_))
            && let Some(overlay) = self.bootstrap.overlay()
        {
            send_overlay(
                self.net,
                to,
                message,
                message.may_be_datagram(overlay.overlay()),
            );
            return 0;
        }

        let frame = message.to_bytes();
        let bytes = frame.len();
        send(self.net, &[to], message, frame);
        bytes
    }

    fn on_event(&mut self, event: Event) -> Result<(), NodeError> {
        match event {
            Event::Members(contacts) => self.net.set_peers(self.peers(&contacts), Vec::new()),
            Event::Stage(stage) => {
                tracing::info!(stage = stage.name(), "bootstrap");
                self.progress.entered(stage);
            }
            Event::Segment(_, leaf, bytes) => {
                self.snapshot_store.packs().append(&leaf.digest, &bytes)?;
                let flusher = self.flusher.as_mut();
                if flusher.is_some_and(|flusher| !flusher.stored(leaf.bytes.into())) {
                    self.stop_flusher()?;
                }
            }
            Event::Banned(who, misdeed) => {
                tracing::warn!(
                    %who, %misdeed, "a member sent invalid data and will not be asked again"
                );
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
            }
            Event::Assembled(_) => {}
        }
        Ok(())
    }

    /// Stops the background sync thread, and returns its error if it failed.
    fn stop_flusher(&mut self) -> Result<(), NodeError> {
        let flusher = self.flusher.take();
        flusher.map_or(Ok(()), |flusher| Ok(flusher.settle()?))
    }

    fn peers(&self, contacts: &[Contact]) -> Vec<net::Peer> {
        let mut peers = BTreeMap::new();

        // The saved list is used until we have verified a view that began after it was made.
        let opening = self.bootstrap.machine().views().newest().view.opening();
        let saved = self
            .saved_contacts
            .iter()
            .filter(|saved| saved.height >= opening.height);
        let saved = saved
            .flat_map(|saved| &saved.members)
            .map(|contact| (contact.identity, &contact.name, &contact.address));
        let verified = contacts
            .iter()
            .map(|contact| (contact.identity, &contact.name, &contact.address));

        for (key, name, address) in verified.chain(saved) {
            let peer = member_peer(self.neighbours, key, name, address);
            peers.insert(peer.id, peer);
        }
        for peer in observer_peers(self.neighbours) {
            peers.entry(peer.id).or_insert(peer);
        }

        peers.remove(&self.me.0);
        peers.into_values().collect()
    }

    /// Updates the progress, and logs it periodically.
    fn report_progress(&mut self) {
        let view = self.bootstrap.machine().views().newest().view.id();
        self.progress.note(|told| told.view = Some(view));

        let Some(assembler) = self.bootstrap.machine().gathering() else {
            return;
        };
        self.progress.gathered(assembler);
        if self.logged_at.elapsed() < PROGRESS_EVERY || self.progress.is_shown() {
            return;
        }

        let tally = assembler.tally();
        let seconds = self.logged_at.elapsed().as_secs_f64();
        let rate = gained(self.logged_bytes, tally.bytes_received) as f64 / seconds / 1e6;
        self.logged_at = Instant::now();
        self.logged_bytes = tally.bytes_received;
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
