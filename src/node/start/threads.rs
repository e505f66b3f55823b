//! Creates the queues between a member's threads, and starts the threads.
//!
//! `messages` describes each thread and its queue. The replica's thread starts last, so that every
//! thread that it sends to is already running.

use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex};

use consortium_application::Service;
use consortium_bootstrap::QuotaOptions;
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_host::snapshots::CheckpointWatch;
use consortium_net::{self as net, Net};
use consortium_replica::hosted::Job;
use consortium_replica::{Command, PrefetchedBlocks};
use consortium_storage::{GroupCommit, GroupOptions};

use super::{Node, resume};
use crate::clock::Clock;
use crate::config::{Config, Observer, Settings};
use crate::contacts::ContactBook;
use crate::directory::Directory;
use crate::error::NodeError;
use crate::forgettable::files::Files;
use crate::forgettable::{self, Holdings, Watch, successor};
use crate::handle::{Counts, Handle, Parts};
use crate::intake::pending_replies::PendingReplies;
use crate::intake::verifier::{Checks, DroppedFrames, IntakeThreads};
use crate::links::Links;
use crate::member_files::{MemberFiles, Options};
use crate::messages::{
    APPLICATION_WORK_MAX, BLOCK_REQUESTS_MAX, CHECKPOINT_WORK_MAX, INBOX_MAX, JOBS_MAX,
    KEY_WORK_MAX, NEWS_MAX, OVERLAY_STATES_MAX, TABLE_NOTES_MAX, TO_REPLICA_MAX, ToReplica,
};
use crate::overlay::board::{Board, OverlayState};
use crate::peers::Peers;
use crate::recovery::Recovered;
use crate::removal::frames::Mailbox;
use crate::removal::own::OwnRemoval;
use crate::replica::caught_up::CaughtUpReporter;
use crate::replica::checkpointer::{Checkpointer, retention};
use crate::replica::driver::{Driver, OverlayPorts, Sources, SparseLinks};
use crate::replica::executor::Executor;
use crate::replica::key_worker::KeyWorker;
use crate::replica::log_port::LogPort;
use crate::replica::membership::Membership;
use crate::replica::next_identity::NextIdentity;
use crate::replica::notifier::{self, Notifier};
use crate::replica::outputs::OutputPorts;
use crate::replica::own_transaction::OwnTransaction;
use crate::replica::recent_blocks::RecentBlocks;
use crate::replica::scrubber::Scrubber;
use crate::replica::upgrade::UpgradeReporter;
use crate::replica::write_behind::WriteBehind;
use crate::spawner::{Spawner, no_thread};
use crate::status::SharedStatus;
use crate::status::latest::Latest;
use crate::sync::prefetched_blocks::PrefetchedServer;
use crate::sync::request_queue::{Missed, sync_queue};
use crate::sync::sync_server::{SharedLeases, SyncServer, quota};
use crate::trusted_time::TrustedTime;
use crate::wakeup::{Wakeup, WakingSender, waking_queue};
use crate::{keys, overlay};

/// The maximum number of network threads. A member starts one thread for every two processors,
/// because more threads would spend their time waking each other.
const NET_THREADS_MAX: usize = 4;

/// Starts all threads of a member. `prefetched` contains the blocks that were fetched with a
/// checkpoint. If this fails, no vote has been sent.
pub(super) fn start(
    files: MemberFiles,
    recovered: Recovered,
    prefetched: Option<PrefetchedBlocks>,
    options: Options,
) -> Result<Node, NodeError> {
    let (config, member_dir) = (options.config.clone(), options.dir.clone());
    let parameters = files.genesis.parameters.clone();
    let (data, who) = (files.store.dir().to_path_buf(), files.who(&config));
    let (index, clock) = (recovered.index, Clock::start());
    let recent_blocks =
        RecentBlocks::new(&Settings::load_beside_config(&member_dir)?, data.clone());
    // Skipping blocks to catch up faster would leave a gap in the member's archive.
    let mut for_catching_up = retention(&config.resources);
    for_catching_up
        .blocks
        .take_if(|_| crate::jobs::archives(&member_dir).next().is_some());
    let anchor = notifier::awaited(&data, &index)?;
    let (replica, shared_status) = resume(&files, &options, &index, recovered.restored, clock)?;
    let prepared = overlay::prepare(&options.dir, &config, replica.hosted_overlay())?;

    let links_target = prepared
        .links_target
        .filter(|_| !replica.has_group_engine());
    let links_seed = Digest(keys::entropy().map_err(NodeError::no_entropy)?);
    let sparse = links_target.map(|target| SparseLinks::new(Links::new(target, links_seed)));

    // The queues. Each sender is named after the thread that receives from it.
    let wakeup = Arc::<Wakeup>::default();
    let (inbox, inputs) = waking_queue(&wakeup, INBOX_MAX);
    let (to_replica, from_threads) = waking_queue(&wakeup, TO_REPLICA_MAX);
    let (to_executor, application_work) = sync_channel(APPLICATION_WORK_MAX);
    let (to_engine, jobs) = sync_channel::<Job>(JOBS_MAX);
    let (to_notifier, news) = sync_channel(NEWS_MAX);
    let (to_write_behind, notes) = sync_channel(TABLE_NOTES_MAX);
    let (to_checkpointer, checkpoint_work) = sync_channel(CHECKPOINT_WORK_MAX);
    let (to_keys, key_work) = sync_channel(KEY_WORK_MAX);
    let (to_keeper, kept) = sync_channel(OVERLAY_STATES_MAX);
    let (says_farewell, farewell) = sync_channel(0);
    let missed = Missed::default();
    let (to_sync_members, member_requests) = sync_queue(Arc::clone(&missed.members));
    let (to_sync_newcomer, newcomer_requests) = sync_queue(Arc::clone(&missed.newcomers));

    // The state that several threads share.
    let latest = Arc::new(Latest::new(&*recovered.application));
    let pending_replies = Arc::<PendingReplies>::default();
    let shared_leases = SharedLeases::default();
    let dropped = Arc::<DroppedFrames>::default();
    let validator = (files.plugin.make)();
    let has_forgettable_values = validator.offers(Service::ForgettableValues);
    let checks = Checks::new(replica.frame_checker(), validator, Arc::clone(&dropped));
    let checks = Arc::new(checks.with_state(Arc::clone(&latest)));
    checks.use_rules(replica.ledger().rules_in_effect());
    let (dir, fence) = (options.dir.clone(), files.fence.clone());
    let register = replica.ledger().register();
    let mut peers = Peers::new(files.me, config.neighbours.clone(), register);
    peers.restore(
        &files.genesis,
        replica.ledger(),
        &*index,
        replica.certified(),
    );
    let contacts = ContactBook::open(&dir, &files.genesis, register, replica.ledger().height());
    peers.set_contacts(contacts.ahead(), register);
    let next_identity = NextIdentity::open(&dir, files.me)?;
    let seal_every = files.genesis.parameters.seal_every;
    let mut own_removal = OwnRemoval::load(&options.dir, files.me, register, seal_every);
    own_removal.on_height(replica.ledger().height());
    shared_status.set_removal(own_removal.current());
    let mailbox = Arc::new(Mailbox::new(Arc::clone(&wakeup)));
    let observers = peers.observers();
    let published = OverlayState::at(replica.hosted_overlay(), [].iter());
    let board = Arc::new(Board::new(published, Clock::wall()));
    let holdings = has_forgettable_values.then(|| {
        let (files, latest) = (Files(data.join(forgettable::FOLDER)), Arc::clone(&latest));
        Arc::new(Holdings::new(files, Box::new(move || latest.get())))
    });
    let carried = successor::folder(&options.dir.join(&config.genesis));

    // These components start their own threads: the verifiers, the network and the log.
    let verifier = IntakeThreads::start(&checks, &pending_replies, &inbox, config.verify_threads());
    let verifier = Arc::new(verifier.map_err(no_thread)?);
    let submission_queue = verifier.submissions();
    let directory = Directory::open(&member_dir, &who, &shared_status);
    let router = FrameRouter {
        directory: Arc::clone(&directory),
        mailbox: Arc::clone(&mailbox),
        holdings: holdings.clone(),
        shared_status: Arc::clone(&shared_status),
        verifier,
    };
    let net = Arc::new(network(
        &files,
        options,
        prepared.network,
        sparse.is_some(),
        &peers,
        router,
        &to_replica,
    )?);
    let status = Arc::clone(&shared_status);
    net.report_with(move || status.report().to_bytes());
    let membership = Membership {
        net: Arc::clone(&net),
        shared_status: Arc::clone(&shared_status),
        mailbox: Arc::clone(&mailbox),
        peers,
        contacts,
        examined_call: None,
        own_removal,
        caught_up: CaughtUpReporter::new(&who, files.keys.admission(), submission_queue.clone()),
        upgrade: UpgradeReporter::new(&who, dir, fence, submission_queue.clone()),
    };
    membership.update_links();
    let log = GroupCommit::start(recovered.log, GroupOptions::default())?;
    let counts = Counts::new(log.counts(), missed);

    let mut threads = Spawner::new(Arc::clone(&shared_status), files.store.tables_dir());

    let write_behind = WriteBehind::new(recovered.table_writer, to_replica.clone());
    let status = Arc::clone(&shared_status);
    threads.start("write-behind", move || write_behind.serve(&notes, &status))?;

    let checkpointer = Checkpointer {
        index: Arc::clone(&index),
        shared_status: Arc::clone(&shared_status),
        to_replica: to_replica.clone(),
        notes: to_write_behind.clone(),
        rules: parameters.checkpoints,
        span: parameters.expiry_blocks_max.into(),
        retention: retention(&config.resources),
        recent_blocks,
        shared_leases: shared_leases.clone(),
        clock,
        scrubber: Scrubber::new(OwnTransaction::new(&who, submission_queue.clone(), 1)),
        last: None,
    };
    threads.start_background("checkpointer", move || checkpointer.run(&checkpoint_work))?;

    let sync_server = |quota: QuotaOptions| SyncServer {
        index: Arc::clone(&index),
        net: Arc::clone(&net),
        shared_status: Arc::clone(&shared_status),
        mailbox: Arc::clone(&mailbox),
        genesis: files.genesis.clone(),
        shared_leases: shared_leases.clone(),
        clock,
        quota,
    };
    let members = sync_server(QuotaOptions::default());
    threads.start("sync-members", move || members.run(member_requests))?;
    let newcomers = sync_server(quota(&config.resources));
    threads.start_background("sync-newcomer", move || newcomers.run(newcomer_requests))?;

    if let Some(holdings) = &holdings {
        let worker = forgettable::Worker {
            holdings: Arc::clone(holdings),
            net: Arc::clone(&net),
            shared_status: Arc::clone(&shared_status),
            me: files.me,
            carried: files.genesis.successor_of.map(|_| Files(carried)),
        };
        threads.start("forgettable", move || worker.run())?;
    }

    let (statements, links) = (Arc::clone(&directory), Arc::clone(&net));
    threads.start("directory", move || statements.run(&links))?;

    let farewell = prepared.keeper.is_some().then(|| Mutex::new(farewell));
    match prepared.keeper {
        Some(keeper) => {
            let (net, board, to_replica) =
                (Arc::clone(&net), Arc::clone(&board), to_replica.clone());
            let status = Arc::clone(&shared_status);
            threads.start("overlay", move || {
                keeper.run(&kept, &net, &board, &to_replica, &status)
            })?;
        }
        None => drop(kept),
    }

    let executor = Executor {
        application: recovered.application,
        to_replica: to_replica.clone(),
        write_behind: to_write_behind.clone(),
        checkpointer: to_checkpointer.clone(),
        segment_bytes: parameters.checkpoints.segment_bytes as usize,
        latest: Arc::clone(&latest),
        forgettable: holdings.clone().map(Watch::new),
    };
    threads.start("executor", move || executor.run(&application_work))?;

    let computed = to_replica.clone();
    threads.start("engine", move || {
        for mut job in jobs {
            job.run();
            // The replica may already have stopped during shutdown.
            computed.send(ToReplica::Computed(job)).ok();
        }
    })?;

    let submissions = submission_queue.clone();
    let key_worker = KeyWorker::new(
        files.keys,
        next_identity,
        &who,
        Arc::clone(&checks),
        submissions,
    );
    let is_woken = Arc::clone(&key_worker.is_woken);
    let (replica_queue, status) = (to_replica.clone(), Arc::clone(&shared_status));
    threads.start("keys", move || {
        key_worker.run(&key_work, &replica_queue, &status)
    })?;

    let tip = shared_status.tip().header.height;
    let notifier = Notifier {
        anchor,
        index: Arc::clone(&index),
        pending_replies: Arc::clone(&pending_replies),
        shared_status: Arc::clone(&shared_status),
        notes: to_write_behind,
        keys: to_keys.clone(),
        checkpointer: to_checkpointer,
        is_woken,
        checkpoint_watch: CheckpointWatch::new(tip),
        data,
        retention: for_catching_up,
    };
    threads.start("notifier", move || notifier.run(&news))?;

    let mut to_prefetched = None;
    if let Some(blocks) = prefetched.filter(|blocks| !blocks.is_empty()) {
        let (sender, requests) = sync_channel(BLOCK_REQUESTS_MAX);
        to_prefetched = Some(sender);
        let server = PrefetchedServer {
            deferred: blocks,
            checks: Arc::clone(&checks),
            inbox,
            net: Arc::clone(&net),
            shared_status: Arc::clone(&shared_status),
        };
        threads.start("prefetched", move || server.run(&requests))?;
    }

    let ports = OutputPorts {
        net: Arc::clone(&net),
        checks,
        log: LogPort::new(log, to_replica.clone()),
        work: to_executor,
        jobs: to_engine,
        members: to_sync_members,
        newcomers: to_sync_newcomer,
        news: to_notifier,
        keys: to_keys,
        membership,
        trusted_time: TrustedTime::open(member_dir.clone(), clock.now(), Clock::wall()),
        prefetched: to_prefetched,
        pending_replies: Arc::clone(&pending_replies),
        unflushed: Vec::new(),
        is_quiet: false,
    };
    let overlay = OverlayPorts::new(
        Arc::clone(&board),
        prepared.notices,
        to_keeper,
        says_farewell,
        clock.now(),
    );
    let driver = Driver::new(
        replica,
        observers,
        ports,
        overlay,
        sparse,
        Arc::clone(&shared_status),
        clock,
    );
    let sources = Sources {
        inbox: inputs,
        to_replica: from_threads,
    };
    let status = Arc::clone(&shared_status);
    threads.start("replica", move || {
        if let Err(error) = driver.run(sources, &wakeup) {
            status.fail(error);
        }
        status.end();
    })?;

    let name = |observer: &Observer| (MemberId::of(&observer.key), observer.name.clone());
    let handle = Handle::new(Parts {
        who,
        data: files.store.dir().to_path_buf(),
        dir: member_dir,
        submission_queue,
        to_replica: to_replica.clone(),
        index,
        latest,
        pending_replies,
        dropped,
        net: Arc::downgrade(&net),
        shared_status: Arc::clone(&shared_status),
        application: (files.plugin.make)(),
        held_states: Default::default(),
        forgettable: holdings,
        directory,
        counts,
        overlay: board,
        observers: config.neighbours.observers.iter().map(name).collect(),
    });
    Ok(Node {
        handle,
        net,
        to_replica,
        farewell,
        threads: threads.threads(),
        shared_status,
        _store: files.store,
    })
}

/// Passes each incoming frame to the component that handles it.
struct FrameRouter {
    directory: Arc<Directory>,
    mailbox: Arc<Mailbox>,
    holdings: Option<Arc<Holdings>>,
    shared_status: Arc<SharedStatus>,
    verifier: Arc<IntakeThreads>,
}

impl FrameRouter {
    fn route(&self, frame: net::Inbound) {
        if self.mailbox.intercept(MemberId(frame.from), &frame.payload) {
            return;
        }
        if self.directory.on_frame(frame.from, &frame.payload) {
            return;
        }
        if let Some(holdings) = &self.holdings
            && frame.payload.starts_with(&forgettable::MARK)
        {
            // A removed member must not send erasable (forgettable) values to other members. It no
            // longer receives new blocks, so it cannot know whether a value has since been erased.
            let is_removed = self.shared_status.removal().is_some();
            if is_removed || holdings.inbox.on_frame(frame.from, &frame.payload) {
                return;
            }
        }
        self.verifier.on_frame(frame);
    }
}

/// Starts the network. Frames go to `router`, and connection events go to the replica.
fn network(
    files: &MemberFiles,
    options: Options,
    overlay: net::OverlayOptions,
    is_on_demand: bool,
    peers: &Peers,
    router: FrameRouter,
    to_replica: &WakingSender<ToReplica>,
) -> Result<Net, NodeError> {
    let Config { listen_p2p, .. } = options.config;
    let listen = { options.p2p }.map_or(net::Listen::Address(listen_p2p), net::Listen::Bound);
    let [a, b, c, d, e, f, g, h, ..] = keys::entropy().map_err(NodeError::no_entropy)?;
    let processors = std::thread::available_parallelism().map_or(2, usize::from);
    let options = net::Options {
        identity: files.identity.clone(),
        chain: files.genesis.chain(),
        listen,
        peers: peers.full(),
        limits: net::Limits {
            threads: (processors / 2).clamp(1, NET_THREADS_MAX),
            ..net::Limits::default()
        },
        seed: u64::from_le_bytes([a, b, c, d, e, f, g, h]),
    };
    let to_replica = to_replica.clone();
    let on_event = move |event| {
        let command = match event {
            net::Event::Up(peer) => Command::Connected(MemberId(peer)),
            net::Event::Down(peer) => Command::Disconnected(MemberId(peer)),
        };
        // The replica may already have stopped during shutdown.
        to_replica.send(ToReplica::Command(command)).ok();
    };
    let on_frame = move |frame| router.route(frame);
    if is_on_demand {
        return Ok(Net::start_on_demand(overlay, options, on_frame, on_event)?);
    }
    Ok(Net::start_for(overlay, options, on_frame, on_event)?)
}
