//! The threads that serve stored data to new members and to members that lag.
//!
//! The two kinds of peer have separate threads and queues. A lagging member may be needed for a
//! quorum, so its requests must not wait behind a snapshot download. Bandwidth is limited per peer
//! and in total. If a peer exceeds its share, its requests are delayed but not dropped. A snapshot
//! that a new member is fetching is protected from pruning by a temporary reservation (a *lease*).

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consortium_blocks::{Genesis, Step};
use consortium_bootstrap::{Ask, Leases, Message, Quota, QuotaOptions, snapshot_source};
use consortium_checkpoint::Leaf;
use consortium_committee::{Height, MemberId, Taken, ViewId};
use consortium_datadir::config::Resources;
use consortium_datadir::store::index::Index;
use consortium_datadir::store::proofs::LookupError;
use consortium_datadir::store::view_chain::{self, Opened, newest_view};
use consortium_host::snapshots::{self, Catalog, Server, Stock};
use consortium_machine::Time;
use consortium_net::Net;
use consortium_replica::{Block, Message as Frame, Standing, Wanted, serve};

use super::request_queue::RequestQueue;
use crate::clock::Clock;
use crate::peers::outbound::{lane, send};
use crate::peers::removal::frames::Mailbox;
use crate::peers::removal::serve::Truncated;
use crate::status::SharedStatus;
use crate::threads::lock;
use crate::threads::messages::SyncRequest;

/// The leases, which keep a snapshot from being deleted while a joining member downloads it. The
/// sync servers grant them, and the checkpointer respects them.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedLeases(Arc<Mutex<Leases>>);

impl SharedLeases {
    /// Returns the height of the oldest snapshot that is reserved for a joining member.
    pub(crate) fn floor(&self, now: Time) -> Option<Height> {
        lock(&self.0).floor(now)
    }

    /// Reserves a snapshot for the joining member `who`, or renews the reservation, so that the
    /// snapshot is not deleted.
    pub(crate) fn hold(&self, now: Time, who: MemberId, taken: &Taken) {
        lock(&self.0).hold(now, who, (taken.height, taken.bytes));
    }
}

impl SyncRequest {
    /// Returns whether this request belongs to a bootstrap, which is served at low priority.
    pub(crate) fn is_from_newcomer(&self) -> bool {
        matches!(self, Self::Wanted(Wanted::Bootstrap(_)) | Self::Anchor(_))
    }

    /// Returns whether this request starts a new bootstrap, which makes the sender's earlier
    /// requests obsolete.
    pub(crate) fn begins_anew(&self) -> bool {
        matches!(self, Self::Wanted(Wanted::Bootstrap(Ask::Steps(..))))
    }

    /// Returns the number of lookups that this request needs, which count towards the sender's
    /// quota.
    fn things(&self) -> usize {
        match self {
            Self::Wanted(Wanted::Batches(digests)) => digests.len(),
            Self::Wanted(Wanted::Bootstrap(ask)) => ask.things(),
            Self::Wanted(Wanted::Blocks(_) | Wanted::End(..) | Wanted::Final(_))
            | Self::Anchor(_)
            | Self::LastCertificate => 1,
        }
    }
}

/// Returns the quota for serving new members.
pub(crate) fn quota(resources: &Resources) -> QuotaOptions {
    QuotaOptions {
        total_bytes_per_second: u64::from(resources.serve_mib_per_second) << 20,
        ..QuotaOptions::default()
    }
}

/// The state of a sync server thread.
pub(crate) struct SyncServer {
    pub(crate) index: Arc<Index>,
    pub(crate) net: Arc<Net>,
    pub(crate) shared_status: Arc<SharedStatus>,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) genesis: Genesis,
    pub(crate) shared_leases: SharedLeases,
    pub(crate) clock: Clock,
    /// The bandwidth limits of this server.
    pub(crate) quota: QuotaOptions,
}

impl SyncServer {
    /// Serves requests until the queue's sender has been dropped.
    pub(crate) fn run(self, mut request_queue: RequestQueue) {
        let mut quota = Quota::new(self.quota);
        while let Some((member, sync_request)) = request_queue.next(|member| {
            let admitted = quota.admit(self.clock.now(), member);
            admitted.map_err(|wait| Duration::from_micros(wait.0))
        }) {
            let now = self.clock.now();
            let things = sync_request.things();

            // Check for a removal when the request is served, and not when it is queued, because
            // the member may be removed while its request waits.
            if let Some(removed_at) = self.mailbox.removed_at(&member) {
                let bytes = self.serve_former(member, removed_at, &sync_request);
                quota.spend(&member, things, bytes);
                continue;
            }

            let messages = match sync_request {
                SyncRequest::Wanted(Wanted::Bootstrap(ask)) => {
                    self.answer_newcomer(now, member, &ask)
                }
                SyncRequest::Wanted(wanted) => serve::answer(&*self.index, &wanted),
                SyncRequest::Anchor(standing) => self.answer_anchor(*standing),
                // The removed sender has since rejoined.
                SyncRequest::LastCertificate => Vec::new(),
            };
            let frames = messages.iter().map(|message| self.send(member, message));
            quota.spend(&member, things, frames.sum());
        }
    }

    /// Responds to a former member and returns the number of bytes sent.
    fn serve_former(&self, member: MemberId, removed_at: Height, request: &SyncRequest) -> usize {
        let seal_every = self.genesis.parameters.seal_every;
        let archive = Truncated::new(&self.index, removed_at, seal_every);
        let messages = match request {
            SyncRequest::Wanted(wanted) => archive.answer(wanted),
            SyncRequest::LastCertificate => archive.last_certificate().into_iter().collect(),
            SyncRequest::Anchor(_) => Vec::new(),
        };

        let mut bytes = 0;
        for message in messages {
            let frame = message.to_bytes();
            bytes += frame.len();
            self.net.send_to_restricted(member.0, lane(&message), frame);
        }
        bytes
    }

    /// Responds to a joining member. If it asks whether we have a snapshot, that snapshot is
    /// reserved so that it is not deleted during the download.
    fn answer_newcomer(&self, now: Time, member: MemberId, ask: &Ask) -> Vec<Frame> {
        let catalog = self.index.snapshot_store().catalog();
        if let Some(taken) = snapshots::leased_by(ask, &catalog) {
            self.shared_leases.hold(now, member, &taken);
        }

        if let Some(wanted) = serve::above(ask) {
            return serve::answer(&*self.index, &wanted);
        }
        let answers = snapshot_source::answer(&self.server(&catalog), ask).into_iter();
        answers.map(framed).collect()
    }

    fn answer_anchor(&self, standing: Standing) -> Vec<Frame> {
        let Standing { vote, certificate } = standing;
        let catalog = self.index.snapshot_store().catalog();
        let anchor = snapshot_source::anchor(&self.server(&catalog), vote, certificate);
        anchor.into_iter().map(framed).collect()
    }

    fn send(&self, member: MemberId, message: &Frame) -> usize {
        let frame = message.to_bytes();
        let bytes = frame.len();
        send(&self.net, &[member], message, frame);
        bytes
    }

    fn server<'a>(&'a self, catalog: &'a Catalog) -> Server<'a, Self> {
        Server {
            stock: self,
            catalog,
            download: None,
            genesis: &self.genesis,
        }
    }

    /// Returns the newest view that our certificates prove.
    fn last(&self) -> Opened {
        let first = Opened {
            view: ViewId(0),
            at: Height(0),
        };
        let certified = self.shared_status.newest_certified();
        let opened = certified.and_then(|held| newest_view(&self.index, &held).ok());
        opened.unwrap_or(first)
    }
}

fn framed(message: Message) -> Frame {
    Frame::Bootstrap(Box::new(message))
}

impl Stock for SyncServer {
    type Error = LookupError;

    fn newest_view(&self) -> ViewId {
        self.last().view
    }

    fn step(&self, view: ViewId) -> Result<Option<Step>, LookupError> {
        Ok(view_chain::steps(&self.index, view, self.last(), (1, usize::MAX))?.pop())
    }

    fn block(&self, height: Height) -> Option<Block> {
        self.index.block_at(height).ok()?
    }

    fn segment(&self, leaf: &Leaf) -> Option<Bytes> {
        self.index.snapshot_store().segment(leaf).ok()
    }
}
