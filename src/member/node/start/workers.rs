//! Starts the threads that work for the replica.
//!
//! Each method creates one thread with its queue, and returns the sender of that queue. A thread
//! ends when all senders of its queue have been dropped. `messages` describes the threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::{SyncSender, sync_channel};

use bytes::Bytes;
use consortium_application::Application;
use consortium_bootstrap::QuotaOptions;
use consortium_datadir::error::NodeError;
use consortium_datadir::forgettable::files::Files;
use consortium_datadir::forgettable::successor_folder;
use consortium_datadir::keys::seat_keys::SeatKeys;
use consortium_datadir::store::evictor::Evictor;
use consortium_datadir::store::table_writer::TableWriter;
use consortium_host::anchor::Anchor;
use consortium_host::snapshots::CheckpointWatch;
use consortium_replica::PrefetchedBlocks;
use consortium_replica::hosted::Job;
use consortium_storage::CommitHelper;

use super::shared::{Senders, Shared};
use super::spawner::Spawner;
use crate::clock::Clock;
use crate::forgettable::{self, Watch};
use crate::overlay::keeper::Keeper;
use crate::replica::checkpointer::{Checkpointer, retention};
use crate::replica::executor::Executor;
use crate::replica::idle_blocks::IdleBlocks;
use crate::replica::key_worker::KeyWorker;
use crate::replica::next_identity::NextIdentity;
use crate::replica::notifier::Notifier;
use crate::replica::notifier_port::NotifierPort;
use crate::replica::own_transaction::OwnTransaction;
use crate::replica::recent_blocks::RecentBlocks;
use crate::replica::rotation::Rotator;
use crate::replica::scrubber::Scrubber;
use crate::replica::write_behind::WriteBehind;
use crate::sync::prefetched_blocks::PrefetchedServer;
use crate::sync::request_queue::{RequestSender, sync_queue};
use crate::sync::sync_server::{SyncServer, quota};
use crate::threads::messages::{
    APPLICATION_WORK_MAX, ApplicationWork, BLOCK_REQUESTS_MAX, BlockRequest, CHECKPOINT_WORK_MAX,
    CheckpointWork, InboxItem, JOBS_MAX, KEY_WORK_MAX, KeyWork, OVERLAY_STATES_MAX,
    TABLE_NOTES_MAX, TableNote, ToReplica,
};
use crate::threads::wakeup::WakingSender;

type Started<T> = Result<SyncSender<T>, NodeError>;

/// Everything that the workers have in common.
pub(super) struct Workers<'a> {
    pub(super) shared: &'a Shared,
    pub(super) senders: &'a Senders,
    pub(super) threads: &'a mut Spawner,
}

/// The queues of the two threads that write to the data directory.
pub(super) struct Writers {
    notes: SyncSender<Vec<TableNote>>,
    checkpointer: SyncSender<CheckpointWork>,
}

impl Workers<'_> {
    /// Starts the threads `evictor`, `write-behind` and `checkpointer`.
    pub(super) fn writers(
        &mut self,
        table_writer: TableWriter,
        evictor: &Evictor,
    ) -> Result<Writers, NodeError> {
        let shared = self.shared;
        let senders = self.senders;
        let (connection, evictions) = evictor.connect();
        let work = move || evictions.iter().for_each(|eviction| eviction());
        self.threads.start("evictor", work)?;

        let (notes, queue) = sync_channel(TABLE_NOTES_MAX);
        let write_behind = WriteBehind::new(table_writer, senders.to_replica.clone());
        let status = Arc::clone(&shared.status);
        let work = move || {
            write_behind.serve(&queue, &status);
            drop(connection);
        };
        self.threads.start("write-behind", work)?;

        let parameters = &shared.who.genesis.parameters;
        let requests = OwnTransaction::new(&shared.who, senders.submissions.clone(), 1);
        let worker = Checkpointer {
            index: Arc::clone(&shared.index),
            shared_status: Arc::clone(&shared.status),
            to_replica: senders.to_replica.clone(),
            notes: notes.clone(),
            rules: parameters.checkpoints,
            span: parameters.expiry_blocks_max.into(),
            retention: retention(&shared.config.resources),
            recent_blocks: RecentBlocks::new(
                &shared.config,
                shared.dir.clone(),
                shared.data.clone(),
            ),
            shared_leases: shared.leases.clone(),
            clock: shared.clock,
            scrubber: Scrubber::new(requests),
            last: None,
        };

        let (checkpointer, queue) = sync_channel(CHECKPOINT_WORK_MAX);
        let history = Arc::clone(&shared.usage_history);
        let state = Arc::clone(&shared.latest);
        let observe = move || history.observe(Clock::wall().0, &*state.get());
        let work = move || worker.run(&queue, observe);
        self.threads.start_background("checkpointer", work)?;

        Ok(Writers {
            notes,
            checkpointer,
        })
    }

    fn sync_server(&self, quota: QuotaOptions) -> SyncServer {
        SyncServer {
            index: Arc::clone(&self.shared.index),
            net: Arc::clone(&self.senders.net),
            shared_status: Arc::clone(&self.shared.status),
            mailbox: Arc::clone(&self.shared.mailbox),
            genesis: self.shared.who.genesis.clone(),
            shared_leases: self.shared.leases.clone(),
            clock: self.shared.clock,
            quota,
        }
    }

    /// `missed` counts the requests that are dropped.
    pub(super) fn sync_members(
        &mut self,
        missed: &Arc<AtomicU64>,
    ) -> Result<RequestSender, NodeError> {
        let (sender, queue) = sync_queue(Arc::clone(missed));
        let server = self.sync_server(QuotaOptions::default());
        let work = move || server.run(queue);
        self.threads.start("sync-members", work)?;
        Ok(sender)
    }

    /// `missed` counts the requests that are dropped.
    pub(super) fn sync_newcomer(
        &mut self,
        missed: &Arc<AtomicU64>,
    ) -> Result<RequestSender, NodeError> {
        let (sender, queue) = sync_queue(Arc::clone(missed));
        let server = self.sync_server(quota(&self.shared.config.resources));
        let work = move || server.run(queue);
        self.threads.start_background("sync-newcomer", work)?;
        Ok(sender)
    }

    /// Starts no thread if the application has no forgettable values.
    pub(super) fn forgettable(&mut self) -> Result<(), NodeError> {
        let shared = self.shared;
        let Some(holdings) = &shared.holdings else {
            shared.mailbox.set_handed_over(true);
            return Ok(());
        };

        holdings
            .load_uploads()
            .map_err(|source| NodeError::System {
                what: "cannot read the forgettable values in data/uploads".into(),
                source,
            })?;

        let carried = successor_folder(&shared.dir.join(&shared.config.genesis));
        let worker = forgettable::Worker {
            me: shared.who.me,
            mailbox: Arc::clone(&shared.mailbox),
            holdings: Arc::clone(holdings),
            net: Arc::clone(&self.senders.net),
            shared_status: Arc::clone(&shared.status),
            carried: shared.who.genesis.successor_of.map(|_| Files(carried)),
            strays: forgettable::Strays::of(
                &shared.dir.join(&shared.config.data),
                shared.who.genesis.successor_of.is_some(),
            ),
        };
        self.threads.start("forgettable", move || worker.run())
    }

    pub(super) fn directory(&mut self) -> Result<(), NodeError> {
        let directory = Arc::clone(&self.shared.directory);
        let net = Arc::clone(&self.senders.net);
        self.threads.start("directory", move || directory.run(&net))
    }

    pub(super) fn attest(&mut self) -> Result<(), NodeError> {
        let current_reads = Arc::clone(&self.shared.current_reads);
        let net = Arc::clone(&self.senders.net);
        let to_replica = self.senders.to_replica.clone();
        self.threads
            .start("attest", move || current_reads.run(&net, &to_replica))
    }

    /// Without a `keeper`, no thread starts and the queue is closed.
    pub(super) fn overlay(&mut self, keeper: Option<Keeper>) -> Started<Bytes> {
        let (sender, queue) = sync_channel(OVERLAY_STATES_MAX);
        if let Some(keeper) = keeper {
            let shared = self.shared;
            let senders = self.senders;
            let net = Arc::clone(&senders.net);
            let to_replica = senders.to_replica.clone();
            let board = Arc::clone(&shared.board);
            let status = Arc::clone(&shared.status);
            let work = move || keeper.run(&queue, &net, &board, &to_replica, &status);
            self.threads.start("overlay", work)?;
        }
        Ok(sender)
    }

    pub(super) fn executor(
        &mut self,
        application: Box<dyn Application>,
        log: CommitHelper,
        writers: &Writers,
    ) -> Started<ApplicationWork> {
        let parameters = &self.shared.who.genesis.parameters;
        let executor = Executor {
            application,
            name: parameters.application_name().to_owned(),
            to_replica: self.senders.to_replica.clone(),
            log,
            write_behind: writers.notes.clone(),
            checkpointer: writers.checkpointer.clone(),
            segment_bytes: parameters.checkpoints.segment_bytes as usize,
            latest: Arc::clone(&self.shared.latest),
            forgettable: self.shared.holdings.clone().map(Watch::new),
        };

        let (sender, queue) = sync_channel(APPLICATION_WORK_MAX);
        let work = move || executor.run(&queue);
        self.threads.start("executor", work)?;
        Ok(sender)
    }

    pub(super) fn engine(&mut self) -> Started<Job> {
        let (sender, jobs) = sync_channel::<Job>(JOBS_MAX);
        let to_replica = self.senders.to_replica.clone();
        self.threads.start("engine", move || {
            for mut job in jobs {
                job.run();
                // The replica may already have stopped during shutdown.
                to_replica.send(ToReplica::Computed(job)).ok();
            }
        })?;
        Ok(sender)
    }

    /// Also returns the flag that says whether a request for a new key is in the queue.
    pub(super) fn keys(
        &mut self,
        keys: SeatKeys,
        next_identity: NextIdentity,
    ) -> Result<(SyncSender<KeyWork>, Arc<AtomicBool>), NodeError> {
        let shared = self.shared;
        let senders = self.senders;
        let checks = Arc::clone(&shared.checks);
        let submissions = senders.submissions.clone();
        let who = &shared.who;
        let index = Arc::clone(&shared.index);
        let rotator = Rotator::new(
            who,
            shared.config.key_rotation_hours,
            index,
            shared.clock,
            submissions.clone(),
        );
        let idle_blocks = IdleBlocks::new(who, Arc::clone(&shared.latest), submissions.clone());
        let worker = KeyWorker::new(
            keys,
            next_identity,
            rotator,
            idle_blocks,
            who,
            checks,
            submissions,
        );
        let is_woken = Arc::clone(&worker.is_woken);

        let to_replica = senders.to_replica.clone();
        let status = Arc::clone(&shared.status);
        let (sender, queue) = sync_channel(KEY_WORK_MAX);
        let work = move || worker.run(&queue, &to_replica, &status);
        self.threads.start("keys", work)?;
        Ok((sender, is_woken))
    }

    /// `keys` and `is_woken` are the results of [`Workers::keys`].
    pub(super) fn notifier(
        &mut self,
        anchor: Anchor,
        writers: Writers,
        keys: SyncSender<KeyWork>,
        is_woken: Arc<AtomicBool>,
    ) -> Result<NotifierPort, NodeError> {
        let shared = self.shared;
        // Skipping blocks to catch up faster would leave a gap in the member's archive.
        let has_archive = crate::jobs::archives(&shared.dir).next().is_some();
        let mut retention = retention(&shared.config.resources);
        if has_archive {
            retention.blocks = None;
        }

        // The newest certificate covers the transactions from before the restart. Without it, a
        // client that resubmits one of them to an idle ledger would wait forever for a certificate.
        if let Some(newest) = shared.status.newest_certified() {
            shared.pending_replies.certified(&newest.certificate);
        }

        let height = shared.status.tip().header.height;
        let notifier = Notifier {
            anchor,
            index: Arc::clone(&shared.index),
            pending_replies: Arc::clone(&shared.pending_replies),
            shared_status: Arc::clone(&shared.status),
            write_behind: writers.notes,
            notes: Vec::new(),
            checked: height,
            keys,
            checkpointer: writers.checkpointer,
            is_woken,
            checkpoint_watch: CheckpointWatch::new(height),
            data: shared.data.clone(),
            retention,
        };

        let (port, work) = NotifierPort::new(notifier);
        self.threads.start("notifier", work)?;
        Ok(port)
    }

    /// Serves the `blocks` that were fetched with a checkpoint to the replica's `inbox`.
    pub(super) fn prefetched(
        &mut self,
        blocks: PrefetchedBlocks,
        inbox: WakingSender<InboxItem>,
    ) -> Started<BlockRequest> {
        let server = PrefetchedServer {
            deferred: blocks,
            checks: Arc::clone(&self.shared.checks),
            inbox,
            net: Arc::clone(&self.senders.net),
            shared_status: Arc::clone(&self.shared.status),
        };

        let (sender, queue) = sync_channel(BLOCK_REQUESTS_MAX);
        let work = move || server.run(&queue);
        self.threads.start("prefetched", work)?;
        Ok(sender)
    }
}
