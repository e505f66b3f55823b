//! Starts a member from its directory, and shuts it down.
//!
//! A start checks the member's files and timeouts, fetches a checkpoint if necessary, recovers the
//! state from disk, and then starts the threads.
//!
//! Invariants:
//! - No vote is sent before the consensus key is bound to its log. Enforced by
//!   `start_with_progress`.
//! - The state is recovered and checked before the threads of the running member start. Enforced by
//!   `start_with_progress`.

pub(crate) mod launch;
pub(crate) mod member_files;
mod network;
mod open_files;
mod shared;
pub(crate) mod signals;
mod spawner;
mod threads;
mod workers;

use std::net::SocketAddr;
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use consortium_bootstrap::Pin;
use consortium_committee::Height;
use consortium_crypto::threshold;
use consortium_datadir::contacts::Contacts;
use consortium_datadir::error::{NodeError, RootError, UNFIT, no_entropy};
use consortium_datadir::member_dir::{DirError, MemberInfo, identify_with, selftest};
use consortium_datadir::store::index::Index;
use consortium_datadir::store::proofs::Certified;
use consortium_datadir::store::view_chain::{self, Opened};
use consortium_datadir::{Tip, keys};
use consortium_net::{self as net, Net};
use consortium_replica::newcomer_overlay::NewcomerOverlay;
use consortium_replica::serve::Archive;
use consortium_replica::{Consortium, PrefetchedBlocks, Restored};
use consortium_storage::Store;

use self::member_files::{MemberFiles, Options, Validated, is_empty_dir};
use self::signals::signalled;
use super::clock::Clock;
use super::handle::Handle;
use super::http::peer_warnings;
use super::overlay::prepare;
use super::recovery::Recovered;
use super::replica::checkpointer::fits_checkpoints;
use super::status::SharedStatus;
use super::sync::bootstrap::{self, Setup};
use crate::status::progress::Progress;
use crate::threads::messages::ToReplica;

/// How long shutdown waits for the overlay to announce that this member is leaving.
const FAREWELL_MAX: Duration = Duration::from_secs(2);

/// A running member.
pub struct Node {
    pub(crate) handle: Handle,
    pub(crate) net: Arc<Net>,

    /// This channel closes once the gossip message that announces our shutdown has been queued. It
    /// is `None` if the gossip protocol sends no such message.
    farewell: Option<Mutex<Receiver<()>>>,
    threads: Vec<JoinHandle<()>>,
    pub(crate) shared_status: Arc<SharedStatus>,
    // Keeps the data directory locked until everything else has been dropped.
    _store: Store,
}

impl Node {
    /// Starts the member in `options.dir`, and returns once it has recovered its state and is
    /// running.
    ///
    /// # Errors
    ///
    /// Fails if the member's files are invalid or damaged, or if it cannot get the resources that
    /// it needs. No vote has been sent in that case.
    pub fn start(options: Options) -> Result<Self, NodeError> {
        Self::start_with_progress(options, &Progress::default())
    }

    /// Like [`Node::start`], but reports to `progress`. Returns [`NodeError::Ended`] if it is
    /// cancelled through `progress`.
    pub(crate) fn start_with_progress(
        options: Options,
        progress: &Progress,
    ) -> Result<Self, NodeError> {
        consortium_replica::set_hash_secret(keys::entropy().map_err(no_entropy)?);

        let mut files = MemberFiles::open(&options)?;
        selftest::try_timing(
            &options.dir,
            &options.config,
            &files.who.genesis,
            &files.who.me,
        )?;
        progress.ensure_running()?;

        let prefetched = catch_up(&files, &options, progress)?;
        let recovered = files.recover(&options, progress)?;
        files.carried = None; // The local database now contains this state.
        files.keys.resume(&recovered.restored.view)?;

        check_build(&recovered)?;
        check_pin(options.config.pin, &recovered)?;
        fits_checkpoints(&recovered.index, recovered.restored.ledger.tip())?;
        progress.ensure_running()?;

        threads::start(files, recovered, prefetched, options)
    }

    /// Makes the first start of a new member download the latest checkpoint, even if the others
    /// still have all blocks. It has no effect on a member that has run before.
    ///
    /// # Errors
    ///
    /// Fails if the member's files are invalid or in use.
    pub fn prefer_checkpoint(options: &Options) -> Result<(), NodeError> {
        let files = MemberFiles::open(options)?;
        if is_new(&files) {
            bootstrap::want(files.store.dir(), Height(0))?;
        }
        Ok(())
    }

    /// Returns whether the member must be started again after shutdown, for example to fetch a
    /// checkpoint.
    pub fn restarts(&self) -> bool {
        self.shared_status.restarts()
    }

    /// Returns a handle for querying the member and submitting transactions from any thread.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Returns the address on which the member accepts connections from other members.
    pub fn p2p_addr(&self) -> SocketAddr {
        self.net.local_addr()
    }

    /// Waits until the process receives SIGTERM or SIGINT, or the member stops by itself.
    pub async fn wait(&self) {
        self.wait_until(signalled()).await;
    }

    /// Waits until `stop` completes, or the member stops by itself. It handles no signals.
    pub async fn wait_until(&self, stop: impl Future<Output = ()>) {
        let mut ending = self.shared_status.ending();
        tokio::select! {
            () = stop => {}
            // An error means that the sender is gone, which also counts as stopping.
            _ended = ending.wait_for(|ends| *ends) => {}
            () = peer_warnings::log_changes(&self.net, &self.shared_status) => {}
        }
        self.shared_status.end();
    }

    /// Stops all threads, after the accepted inputs have been written to disk.
    ///
    /// # Errors
    ///
    /// Returns [`NodeError::Failed`] if the member stopped because of a failure, or
    /// [`NodeError::Program`] if that was a panic of the application.
    pub fn shutdown(self) -> Result<(), NodeError> {
        self.shared_status.end();
        let to_replica = &self.handle.parts.to_replica;
        to_replica.send(ToReplica::End).ok(); // the replica may already have stopped

        if let Some(Ok(farewell)) = self.farewell.map(Mutex::into_inner) {
            farewell.recv_timeout(FAREWELL_MAX).ok(); // otherwise peers think that we crashed
        }

        self.net.shutdown();
        for thread in self.threads {
            // A thread that panicked has already reported it to the shared status.
            thread.join().ok();
        }

        match self.shared_status.failure() {
            Some(reason) if self.shared_status.has_application_failed() => {
                Err(NodeError::Program { reason })
            }
            Some(reason) => Err(NodeError::Failed { reason }),
            None => Ok(()),
        }
    }
}

/// Runs the validation with which [`Node::start`] begins, and identifies the member. It changes no
/// file, so the member may be running.
///
/// # Errors
///
/// Fails if the member could not start with its settings, keys, genesis file and data directory.
pub fn check_member(options: &Options) -> Result<MemberInfo, DirError> {
    Validated::read(options)?;
    identify_with(&options.dir, options.config.clone())
}

/// Fails if the ledger chooses its committees at random and this build lacks the threshold
/// cryptography for that. Such a build would compute different blocks than the other members.
fn check_build(recovered: &Recovered) -> Result<(), NodeError> {
    let register = recovered.restored.ledger.register();
    if !threshold::IS_BUILT && register.needs_threshold() {
        let reason = UNFIT.into();
        return Err(NodeError::Failed { reason });
    }
    Ok(())
}

/// Fails if the log conflicts with the trusted block in the `pin` setting. If the log has not
/// reached that block's view yet, [`SharedStatus::enter`] checks it later.
fn check_pin(pin: Option<Pin>, recovered: &Recovered) -> Result<(), NodeError> {
    let Some(pin) = pin else {
        return Ok(());
    };

    let view = &recovered.restored.view;
    let newest = Opened {
        view: view.id(),
        at: view.opening().height,
    };
    match view_chain::opened(&recovered.index, newest, pin.view) {
        Ok(Some(opened)) if opened != pin.digest => {
            Err(RootError::OwnLog { view: pin.view }.into())
        }
        Ok(Some(_) | None) => Ok(()),
        Err(error) => {
            let reason = format!("the history of committee changes cannot be read: {error}");
            Err(NodeError::Failed { reason })
        }
    }
}

/// Returns whether the member has neither voted nor stored a block.
fn is_new(files: &MemberFiles) -> bool {
    !files.has_voted && is_empty_dir(&files.store.log_dir())
}

/// Fetches a checkpoint if this member needs one, and returns the blocks that were fetched with it.
fn catch_up(
    files: &MemberFiles,
    options: &Options,
    progress: &Progress,
) -> Result<Option<PrefetchedBlocks>, NodeError> {
    let data = files.store.dir();
    if bootstrap::wanted(data)?.is_none() {
        if options.config.pin.is_none() || !is_new(files) {
            return Ok(None);
        }

        // A new member with a trusted block in its `pin` setting must bootstrap, which first
        // verifies the committee changes from genesis up to that block. If the member simply
        // fetched blocks in order, it could follow a forged chain and notice only when it reached
        // the pinned view.
        bootstrap::want(data, Height(0))?;
    }

    let listen = match &options.p2p {
        Some(socket) => {
            let shared = socket.try_clone();
            net::Listen::Bound(shared.map_err(|source| NodeError::System {
                what: "cannot duplicate the socket for connections from members".into(),
                source,
            })?)
        }
        None => net::Listen::Address(options.config.listen_p2p),
    };

    let overlay = NewcomerOverlay::new(&replica_options(files, options, Clock::start())?);
    let overlay = overlay.map_err(NodeError::Plug)?;
    let prepare =
        |newcomer: &NewcomerOverlay| prepare(&options.dir, &options.config, newcomer.overlay());
    let prepared = overlay.as_ref().map(prepare).transpose()?;

    bootstrap::run(Setup {
        data,
        genesis: &files.who.genesis,
        identity: &files.who.identity,
        own: files.keys.publics(),
        contacts: Contacts::load(&options.dir, &files.who.chain),
        neighbours: &options.config.neighbours,
        resources: &options.config.resources,
        pin: options.config.pin,
        listen,
        overlay: (overlay, prepared.unwrap_or_default()),
        progress,
        seed: keys::entropy().map_err(no_entropy)?,
    })
}

/// Returns the replica's options, with a random seed. The initial counter for overlay messages is
/// derived from the clock, so that it exceeds the values used before a restart.
fn replica_options(
    files: &MemberFiles,
    options: &Options,
    clock: Clock,
) -> Result<consortium_replica::Options, NodeError> {
    let rng_seed = keys::entropy().map_err(no_entropy)?;
    let first_counter = (clock.now().0 / 1_000) << 20;
    Ok(files.replica(&options.config, rng_seed, first_counter))
}

/// Creates the replica and the shared status from the recovered state.
///
/// Fails if a plug-in or the operating system's random number generator is unavailable.
fn resume(
    files: &MemberFiles,
    options: &Options,
    index: &Index,
    restored: Restored,
    clock: Clock,
) -> Result<(Consortium, Arc<SharedStatus>), NodeError> {
    let certified = certified(index, &restored);
    let last = certified
        .as_ref()
        .map_or(Height(0), |newest| newest.header.height);
    let open = restored.recent.iter().filter(|(height, ..)| *height > last);
    let open = open.filter_map(|(height, ..)| Some(index.block(*height)?.header));
    let open = open.collect();

    let tip = Tip {
        header: restored.ledger.tip().clone(),
        digest: restored.ledger.tip_digest(),
    };

    let replica = replica_options(files, options, clock)?;
    let faults = restored.faults.clone();
    let replica = Consortium::new(replica, restored, clock.now()).map_err(NodeError::Plug)?;

    let register = Arc::clone(replica.ledger().register());
    let view = replica.view().clone();
    let shared_status = Arc::new(SharedStatus::new(
        tip,
        register,
        view,
        certified,
        replica.overview(),
    ));

    shared_status.pin(options.config.pin);
    shared_status.set_dir(&options.dir);
    shared_status.restore(faults, open);
    Ok((replica, shared_status))
}

/// Returns the newest certified header on disk, with its certificate.
fn certified(index: &Index, restored: &Restored) -> Option<Certified> {
    let certificate = restored.certificate.as_ref().or(restored.opened.as_ref())?;
    let block = index.block(certificate.ballot.height)?;
    Some(Certified {
        header: block.header,
        certificate: certificate.clone(),
    })
}
