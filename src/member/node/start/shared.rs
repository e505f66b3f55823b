//! Creates the state that several of a member's threads share.

use std::path::PathBuf;
use std::sync::Arc;

use consortium_application::Application;
use consortium_committee::MemberId;
use consortium_datadir::config::{Config, Observer};
use consortium_datadir::forgettable::Journal;
use consortium_datadir::forgettable::files::{FOLDER, Files};
use consortium_datadir::store::index::Index;
use consortium_net::Net;
use consortium_replica::Consortium;

use super::member_files::{MemberFiles, Options};
use crate::clock::Clock;
use crate::current::CurrentReads;
use crate::directory::Directory;
use crate::forgettable::Holdings;
use crate::handle::services::Services;
use crate::handle::{Counts, Handle, Parts};
use crate::intake::pending_replies::PendingReplies;
use crate::intake::requests::Requests;
use crate::intake::submissions::SubmissionQueue;
use crate::intake::verifier::{Checks, DroppedFrames};
use crate::overlay::board::{Board, OverlayState};
use crate::peers::removal::frames::Mailbox;
use crate::status::SharedStatus;
use crate::status::latest::Latest;
use crate::status::usage_history::UsageHistory;
use crate::sync::sync_server::SharedLeases;
use crate::threads::identity::MemberIdentity;
use crate::threads::messages::ToReplica;
use crate::threads::wakeup::{Wakeup, WakingSender};

/// The settings and the shared state, which exist before any thread starts.
pub(super) struct Shared {
    pub(super) who: MemberIdentity,
    pub(super) config: Config,
    /// The member's directory.
    pub(super) dir: PathBuf,
    /// The data directory.
    pub(super) data: PathBuf,
    pub(super) clock: Clock,
    /// Wakes the replica's thread.
    pub(super) wakeup: Arc<Wakeup>,
    pub(super) index: Arc<Index>,
    pub(super) status: Arc<SharedStatus>,
    pub(super) latest: Arc<Latest>,
    pub(super) pending_replies: Arc<PendingReplies>,
    pub(super) leases: SharedLeases,
    pub(super) checks: Arc<Checks>,
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) directory: Arc<Directory>,
    pub(super) current_reads: Arc<CurrentReads>,
    pub(super) board: Arc<Board>,
    pub(super) usage_history: Arc<UsageHistory>,
    /// `None` if the application has no forgettable values.
    pub(super) holdings: Option<Arc<Holdings>>,
    services: Option<Box<dyn Services>>,
    dropped: Arc<DroppedFrames>,
    make_application: fn() -> Box<dyn Application>,
}

/// The ways in which a thread reaches the replica and the other members.
pub(super) struct Senders {
    pub(super) net: Arc<Net>,
    pub(super) to_replica: WakingSender<ToReplica>,
    pub(super) submissions: SubmissionQueue,
    pub(super) requests: Arc<Requests>,
}

impl Shared {
    pub(super) fn new(
        files: &MemberFiles,
        options: &Options,
        replica: &Consortium,
        status: Arc<SharedStatus>,
        latest: Arc<Latest>,
        index: Arc<Index>,
        clock: Clock,
    ) -> Self {
        let who = files.who.clone();
        let data = files.store.dir().to_path_buf();

        let validator = (files.plugin.make)();
        let holdings = files.providers.forgettable.map(|wanted| {
            let files = Files(data.join(FOLDER));
            let latest = Arc::clone(&latest);
            let holdings = Holdings::new(wanted, files, Box::new(move || latest.get()));
            Arc::new(holdings.with_journal(Journal::of(&options.dir)))
        });

        let wakeup = Arc::<Wakeup>::default();
        let dropped = Arc::<DroppedFrames>::default();
        let checks = Checks::new(replica.frame_checker(), validator, Arc::clone(&dropped));
        let checks = Arc::new(checks.with_state(Arc::clone(&latest)));
        checks.use_rules(replica.ledger().rules_in_effect());

        let start = files.providers.start;
        let services = start.map(|start| start(&options.dir, &options.config, &who.genesis));

        let published = OverlayState::at(replica.hosted_overlay(), [].iter());
        Self {
            directory: Directory::open(&options.dir, &who, &status),
            current_reads: CurrentReads::new(&who, &status),
            mailbox: Arc::new(Mailbox::new(Arc::clone(&wakeup))),
            board: Arc::new(Board::new(published, Clock::wall())),
            usage_history: Arc::new(UsageHistory::open(&options.dir)),
            pending_replies: Arc::default(),
            leases: SharedLeases::default(),
            config: options.config.clone(),
            dir: options.dir.clone(),
            make_application: files.plugin.make,
            who,
            data,
            clock,
            wakeup,
            index,
            status,
            latest,
            checks,
            holdings,
            services,
            dropped,
        }
    }

    /// Returns the handle through which the HTTP API and other callers use this state.
    pub(super) fn into_handle(self, senders: &Senders, counts: Counts) -> Handle {
        let name = |observer: &Observer| (MemberId::of(&observer.key), observer.name.clone());
        Handle::new(Parts {
            who: self.who,
            data: self.data,
            dir: self.dir,
            disk_free_min_mib: self.config.disk_free_min_mib,
            requests: Arc::clone(&senders.requests),
            to_replica: senders.to_replica.clone(),
            index: self.index,
            latest: self.latest,
            pending_replies: self.pending_replies,
            dropped: self.dropped,
            net: Arc::downgrade(&senders.net),
            shared_status: self.status,
            application: (self.make_application)(),
            held_states: Default::default(),
            usage_history: self.usage_history,
            forgettable: self.holdings,
            services: self.services,
            directory: self.directory,
            current_reads: self.current_reads,
            counts,
            overlay: self.board,
            observers: self.config.neighbours.observers.iter().map(name).collect(),
        })
    }
}
