//! Puts a member together, runs it, and takes it apart.
//!
//! In: a member's directory. Out: [`Node`].
//! Holds: no vote leaves before the consensus key is bound to its log, and whatever speaks against
//! a start is found before the first thread begins.
//! Elsewhere: its files (`member_files`), its threads (`threads`), signals and the door (`launch`),
//! exit codes (`cli`), the HTTP server (`api`).

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use super::config::Config;
use super::error::{NodeError, RootError, UNFIT};
use super::handle::Handle;
use super::http::peer_warnings;
use super::launch::signalled;
use super::member_files::MemberFiles;
use super::messages::ToReplica;
use super::overlay::prepare;
use super::recovery::Recovered;
use super::recovery::start_progress::Progress;
use super::replica::clock::Clock;
use super::replica::wakeup::WakingSender;
use super::status::{Certified, SharedStatus, Tip};
use super::store::checkpointer::fits_checkpoints;
use super::store::index::Index;
use super::store::view_chain::{self, Opened};
use super::sync::state_sync::{self, Setup};
use super::{keys, open_files, selftest, threads};
use crate::bootstrap::Pin;
use crate::committee::Height;
use crate::consortium::newcomer_overlay::NewcomerOverlay;
use crate::consortium::serve::Archive;
use crate::consortium::{Consortium, PrefetchedBlocks, Restored};
use crate::crypto::threshold;
use crate::net::{self, Net};
use crate::storage::Store;

/// How long the network waits for the overlay's last word.
const FAREWELL_MAX: Duration = Duration::from_secs(2);

/// What a node is started with.
#[derive(Debug)]
pub struct Options {
    /// The member's directory.
    pub dir: PathBuf,
    /// Its settings.
    pub config: Config,
    /// A socket for members that is bound already; else the address in the settings is bound.
    pub p2p: Option<TcpListener>,
}

impl Options {
    /// The member in `dir` with the settings of its file and of the environment.
    ///
    /// Errors: [`NodeError::Config`].
    pub fn load(dir: &Path) -> Result<Self, NodeError> {
        Ok(Self {
            dir: dir.into(),
            config: Config::load(dir)?,
            p2p: None,
        })
    }
}

/// A running member.
pub struct Node {
    pub(super) handle: Handle,
    pub(super) net: Arc<Net>,
    pub(super) to_replica: WakingSender<ToReplica>,
    /// Closed once the overlay's last word is with the network; none where it has none.
    pub(super) farewell: Option<Mutex<Receiver<()>>>,
    pub(super) threads: Vec<JoinHandle<()>>,
    pub(super) shared_status: Arc<SharedStatus>,
    // Held until everything else has ended.
    pub(super) _store: Store,
}

impl Node {
    /// Starts the member in `options.dir`.
    ///
    /// Returns once everything of the disk is read and the member takes part. Errors:
    /// [`NodeError`]; nothing was voted.
    pub fn start(options: Options) -> Result<Self, NodeError> {
        Self::start_under(options, &Progress::default())
    }

    /// As [`Node::start`], which `progress` is told of and may end.
    ///
    /// Errors: [`NodeError::Ended`] beside those of [`Node::start`].
    pub(crate) fn start_under(options: Options, progress: &Progress) -> Result<Self, NodeError> {
        let mut files = MemberFiles::open(&options)?;
        let (founders, observers) = (
            &files.genesis.founders,
            &options.config.neighbours.observers,
        );
        // Observers get room where there is some, and are no reason not to start.
        open_files::make_room(founders.len() + observers.len())
            .or_else(|_| open_files::make_room(founders.len()))?;
        selftest::try_timing(&options.dir, &options.config, (&files.genesis, &files.me))?;
        progress.go_on()?;
        let prefetched = catch_up(&files, &options, progress)?;
        let recovered = files.recover(&options.config, progress)?;
        files.carried = None; // The tables have it from here on.
        files.keys.resume(&recovered.restored.view)?;
        fits_build(&recovered)?;
        fits_pin(options.config.pin, &recovered)?;
        fits_checkpoints(&recovered.index, recovered.restored.ledger.tip())?;
        progress.go_on()?;
        threads::start(files, recovered, prefetched, options)
    }

    /// Whether the member is to be started again once it has ended: it has to fetch a checkpoint
    /// first.
    pub fn restarts(&self) -> bool {
        self.shared_status.restarts()
    }

    /// Asks and submits from any thread.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Where members reach us.
    pub fn p2p_addr(&self) -> SocketAddr {
        self.net.local_addr()
    }

    /// Waits until SIGTERM or SIGINT, or until something fails.
    pub async fn wait(&self) {
        let mut ending = self.shared_status.ending();
        tokio::select! {
            () = signalled() => {}
            // An error says that nobody ends it any more.
            _ended = ending.wait_for(|ends| *ends) => {}
            () = peer_warnings::tell(&self.net, &self.shared_status) => {}
        }
        self.shared_status.end();
    }

    /// Ends every thread, after what was taken in is on the disk.
    ///
    /// Errors: [`NodeError::Failed`] when the member ended because something failed.
    pub fn shutdown(self) -> Result<(), NodeError> {
        self.shared_status.end();
        self.to_replica.send(ToReplica::End).ok(); // a replica that is gone needs no end
        if let Some(Ok(farewell)) = self.farewell.map(Mutex::into_inner) {
            farewell.recv_timeout(FAREWELL_MAX).ok(); // without it others take us for dead
        }
        self.net.shutdown();
        for thread in self.threads {
            // A thread that panicked has told the shared status why.
            thread.join().ok();
        }
        match self.shared_status.failure() {
            Some(reason) => Err(NodeError::Failed { reason }),
            None => Ok(()),
        }
    }
}

/// A build without threshold keys cannot follow a ledger whose committees are samples: it would
/// come to other blocks than the others.
fn fits_build(recovered: &Recovered) -> Result<(), NodeError> {
    let register = recovered.restored.ledger.register();
    if !threshold::IS_BUILT && register.needs_threshold() {
        let reason = UNFIT.into();
        return Err(NodeError::Failed { reason });
    }
    Ok(())
}

/// Refuses a log that follows another chain than the pinned one; one that ends below the pin is
/// watched, see [`SharedStatus::enter`].
fn fits_pin(pin: Option<Pin>, recovered: &Recovered) -> Result<(), NodeError> {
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
            let reason = format!("the view chain cannot be read: {error}");
            Err(NodeError::Failed { reason })
        }
    }
}

/// Fetches a checkpoint first, where this member has to; gives blocks that came with it.
fn catch_up(
    files: &MemberFiles,
    options: &Options,
    progress: &Progress,
) -> Result<Option<PrefetchedBlocks>, NodeError> {
    let data = files.store.dir();
    if state_sync::wanted(data)?.is_none() {
        let is_new = !files.has_voted && is_bare(&files.store.log_dir());
        if options.config.pin.is_none() || !is_new {
            return Ok(None);
        }
        // Blocks one after the other would be believed up to the pin: the view chain leads there.
        state_sync::want(data, Height(0))?;
    }
    let listen = match &options.p2p {
        Some(socket) => {
            let what = || "cannot share the socket for members".into();
            let shared = socket.try_clone();
            net::Listen::Bound(shared.map_err(|source| NodeError::System {
                what: what(),
                source,
            })?)
        }
        None => net::Listen::Address(options.config.listen_p2p),
    };
    let overlay = NewcomerOverlay::new(&files.replica(&options.config, chance(Clock::start())?));
    let overlay = overlay.map_err(NodeError::Plug)?;
    let prepare = |it: &NewcomerOverlay| prepare(&options.dir, &options.config, it.overlay());
    let prepared = overlay.as_ref().map(prepare).transpose()?;
    state_sync::run(Setup {
        data,
        genesis: &files.genesis,
        identity: &files.identity,
        own: files.keys.publics(),
        neighbours: &options.config.neighbours,
        resources: &options.config.resources,
        pin: options.config.pin,
        listen,
        overlay: (overlay, prepared.unwrap_or_default()),
        progress,
        seed: keys::entropy().map_err(NodeError::no_entropy)?,
    })
}

/// A seed, and a first counter for the overlay that is above those of earlier lives.
fn chance(clock: Clock) -> Result<([u8; 32], u64), NodeError> {
    let seed = keys::entropy().map_err(NodeError::no_entropy)?;
    Ok((seed, (clock.now().0 / 1_000) << 20))
}

/// Whether nothing is in `folder`, or it is not there.
fn is_bare(folder: &Path) -> bool {
    !fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some())
}

/// The replica with what the disk had, and what everybody may look at.
///
/// Errors: [`NodeError::Plug`], or the system gives no chance.
pub(super) fn resume(
    files: &MemberFiles,
    options: &Options,
    index: &Index,
    restored: Restored,
    clock: Clock,
) -> Result<(Consortium, Arc<SharedStatus>), NodeError> {
    let certified = certified(index, &restored);
    let last = { certified.as_ref() }.map_or(Height(0), |newest| newest.header.height);
    let open = restored.recent.iter().filter(|(height, ..)| *height > last);
    let open = open.filter_map(|(height, ..)| Some(index.block(*height)?.header));
    let open = open.collect();
    let tip = Tip {
        header: restored.ledger.tip().clone(),
        digest: restored.ledger.tip_digest(),
    };
    let replica = files.replica(&options.config, chance(clock)?);
    let faults = restored.faults.clone();
    let replica = Consortium::new(replica, restored, clock.now()).map_err(NodeError::Plug)?;
    let shown = (
        Arc::clone(replica.ledger().register()),
        replica.view().clone(),
    );
    let shared_status = Arc::new(SharedStatus::new(tip, shown, certified, replica.overview()));
    shared_status.pin(options.config.pin);
    shared_status.lives_in(&options.dir);
    shared_status.restore(faults, open);
    Ok((replica, shared_status))
}

/// The newest certified block of the disk, with its header.
fn certified(index: &Index, restored: &Restored) -> Option<Certified> {
    let certificate = restored.certificate.as_ref().or(restored.opened.as_ref())?;
    let block = index.block(certificate.ballot.height)?;
    Some(Certified {
        header: block.header,
        certificate: certificate.clone(),
    })
}
