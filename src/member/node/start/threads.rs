//! Starts a member's threads in order, and connects them to the replica.
//!
//! `messages` describes each thread and its queue. The replica's thread starts last, so that every
//! thread that it sends to is already running.

use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex};

use consortium_crypto::Digest;
use consortium_datadir::contacts::ContactStore;
use consortium_datadir::error::{NodeError, no_entropy};
use consortium_datadir::keys;
use consortium_host::current_reads::Signed;
use consortium_host::links::Links;
use consortium_replica::{Consortium, PrefetchedBlocks};
use consortium_storage::{GroupCommit, GroupOptions};

use super::member_files::{MemberFiles, Options};
use super::network::{self, FrameRouter};
use super::shared::{Senders, Shared};
use super::spawner::Spawner;
use super::workers::Workers;
use super::{Node, resume};
use crate::clock::Clock;
use crate::clock::trusted_time::TrustedTime;
use crate::handle::Counts;
use crate::intake::requests::Requests;
use crate::intake::submissions::SubmissionChecker;
use crate::intake::verifier::IntakeThreads;
use crate::overlay::{self, Prepared};
use crate::peers::Peers;
use crate::peers::removal::own::OwnRemoval;
use crate::recovery::Recovered;
use crate::replica::caught_up::CaughtUpReporter;
use crate::replica::driver::{Driver, OverlayPorts, Sources, SparseLinks};
use crate::replica::log_port::LogPort;
use crate::replica::membership::Membership;
use crate::replica::next_identity::NextIdentity;
use crate::replica::notifier;
use crate::replica::outputs::OutputPorts;
use crate::replica::upgrade::UpgradeReporter;
use crate::status::latest::Latest;
use crate::sync::request_queue::Missed;
use crate::threads::messages::{INBOX_MAX, TO_REPLICA_MAX};
use crate::threads::no_thread;
use crate::threads::wakeup::waking_queue;

/// Starts all threads of a member. `prefetched` contains the blocks that were fetched with a
/// checkpoint. If this fails, no vote has been sent.
pub(super) fn start(
    files: MemberFiles,
    recovered: Recovered,
    prefetched: Option<PrefetchedBlocks>,
    options: Options,
) -> Result<Node, NodeError> {
    let index = recovered.index;
    let clock = Clock::start();
    let anchor = notifier::awaited(files.store.dir(), &index)?;

    let (replica, status) = resume(&files, &options, &index, recovered.restored, clock)?;
    let prepared = overlay::prepare(&options.dir, &options.config, replica.hosted_overlay())?;
    let sparse = sparse_links(&prepared, &replica)?;
    let next_identity = NextIdentity::open(&options.dir, files.who.me)?;
    let latest = Arc::new(Latest::new(&*recovered.application));

    let shared = Shared::new(&files, &options, &replica, status, latest, index, clock);
    let (peers, contacts, own_removal) = load_members(&shared, &replica);
    let observers = peers.observers();

    // These components start their own threads: the verifiers, the network and the log.
    let (inbox, inputs) = waking_queue(&shared.wakeup, INBOX_MAX);
    let (to_replica, from_threads) = waking_queue(&shared.wakeup, TO_REPLICA_MAX);
    let count = shared.config.verify_threads();
    let verifier = IntakeThreads::start(&shared.checks, &inbox, count);
    let verifier = verifier.map_err(no_thread)?;
    let checker = SubmissionChecker {
        checks: Arc::clone(&shared.checks),
        pending_replies: Arc::clone(&shared.pending_replies),
        inbox: inbox.clone(),
    };
    let submissions = checker.start(count).map_err(no_thread)?;

    let overlay = consortium_net::OverlayOptions {
        is_on_demand: sparse.is_some(),
        ..prepared.network
    };
    let net = Arc::new(network::start(
        &shared.who,
        options,
        overlay,
        &peers,
        FrameRouter::new(&shared, verifier),
        &to_replica,
    )?);
    let status = Arc::clone(&shared.status);
    net.report_with(move || status.report().to_bytes());

    let senders = Senders {
        net,
        to_replica,
        requests: Requests::new(checker, submissions.clone()),
        submissions,
    };
    let who = &shared.who;
    let submissions = &senders.submissions;
    let membership = Membership {
        net: Arc::clone(&senders.net),
        shared_status: Arc::clone(&shared.status),
        mailbox: Arc::clone(&shared.mailbox),
        peers,
        contacts,
        examined_call: None,
        own_removal,
        caught_up: CaughtUpReporter::new(who, files.keys.admission(), submissions.clone()),
        upgrade: UpgradeReporter::new(who, shared.dir.clone(), files.fence, submissions.clone()),
    };
    membership.update_links();

    let log = GroupCommit::start(recovered.log, GroupOptions::default())?;
    let missed = Missed::default();
    let counts = Counts::new(log.counts(), missed.clone());

    let mut threads = Spawner::new(Arc::clone(&shared.status), files.store.tables_dir());
    let mut workers = Workers {
        shared: &shared,
        senders: &senders,
        threads: &mut threads,
    };
    let writers = workers.writers(recovered.table_writer, &recovered.evictor)?;
    workers.forgettable()?;
    workers.directory()?;
    workers.attest()?;

    let (says_farewell, farewell) = sync_channel(0);
    let farewell = prepared.keeper.is_some().then(|| Mutex::new(farewell));
    let overlay = OverlayPorts::new(
        Arc::clone(&shared.board),
        prepared.notices,
        workers.overlay(prepared.keeper)?,
        says_farewell,
        clock.now(),
    );

    let (keys, is_woken) = workers.keys(files.keys, next_identity)?;
    let prefetched = prefetched.filter(|blocks| !blocks.is_empty());
    let prefetched = prefetched.map(|blocks| workers.prefetched(blocks, inbox));
    let ports = OutputPorts {
        net: Arc::clone(&senders.net),
        checks: Arc::clone(&shared.checks),
        prefetched: prefetched.transpose()?,
        work: workers.executor(recovered.application, log.helper(), &writers)?,
        log: LogPort::new(log, senders.to_replica.clone()),
        jobs: workers.engine()?,
        members: workers.sync_members(&missed.members)?,
        newcomers: workers.sync_newcomer(&missed.newcomers)?,
        notifier: workers.notifier(anchor, writers, keys.clone(), is_woken)?,
        keys,
        membership,
        trusted_time: TrustedTime::open(shared.dir.clone(), clock.now(), Clock::wall()),
        pending_replies: Arc::clone(&shared.pending_replies),
        unflushed: Vec::new(),
        is_quiet: false,
    };

    let status = Arc::clone(&shared.status);
    let driver = Driver::new(replica, observers, ports, overlay, sparse, status, clock);
    let sources = Sources {
        inbox: inputs,
        to_replica: from_threads,
    };

    let status = Arc::clone(&shared.status);
    let wakeup = Arc::clone(&shared.wakeup);
    threads.start("replica", move || {
        if let Err(error) = driver.run(sources, &wakeup) {
            status.fail(error);
        }
        // A handle can outlive this replica, and would not see the votes of the next one.
        status.set_signed(Signed::Unknown);
        status.end();
    })?;

    Ok(Node {
        shared_status: Arc::clone(&shared.status),
        handle: shared.into_handle(&senders, counts),
        net: senders.net,
        farewell,
        threads: threads.threads(),
        _store: files.store,
    })
}

/// Returns `None` if this member connects to all others.
fn sparse_links(
    prepared: &Prepared,
    replica: &Consortium,
) -> Result<Option<SparseLinks>, NodeError> {
    let seed = Digest(keys::entropy().map_err(no_entropy)?);
    let target = if replica.has_group_engine() {
        None
    } else {
        prepared.links_target
    };
    Ok(target.map(|target| SparseLinks::new(Links::new(target, seed))))
}

/// Loads what is saved about the other members and about this member's own removal. It also
/// publishes the removal, which the network's threads must see from their first frame.
fn load_members(shared: &Shared, replica: &Consortium) -> (Peers, ContactStore, OwnRemoval) {
    let genesis = &shared.who.genesis;
    let me = shared.who.me;
    let ledger = replica.ledger();
    let register = ledger.register();

    let mut peers = Peers::new(me, shared.config.neighbours.clone(), register);
    peers.restore(genesis, ledger, &*shared.index, replica.certified());
    let contacts = ContactStore::open(&shared.dir, genesis, register, ledger.height());
    peers.set_contacts(contacts.ahead(), register);

    let seal_every = genesis.parameters.seal_every;
    let mut own_removal = OwnRemoval::load(&shared.dir, me, register, seal_every);
    own_removal.on_height(ledger.height());
    shared.status.set_removal(own_removal.current());

    (peers, contacts, own_removal)
}
