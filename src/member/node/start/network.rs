//! Starts a member's network, and routes the frames that arrive.

use std::sync::Arc;

use consortium_committee::MemberId;
use consortium_datadir::error::{NodeError, no_entropy};
use consortium_datadir::keys;
use consortium_net::{self as net, Net};
use consortium_replica::Command;

use super::member_files::Options;
use super::shared::Shared;
use crate::current::CurrentReads;
use crate::directory::Directory;
use crate::forgettable::{self, Holdings};
use crate::intake::verifier::IntakeThreads;
use crate::peers::Peers;
use crate::peers::removal::frames::Mailbox;
use crate::threads::identity::MemberIdentity;
use crate::threads::messages::ToReplica;
use crate::threads::wakeup::WakingSender;

/// The maximum number of network threads. A member starts one thread for every two processors,
/// because more threads would spend their time waking each other.
const NET_THREADS_MAX: usize = 4;

/// Passes each incoming frame to the component that handles it.
pub(super) struct FrameRouter {
    current_reads: Arc<CurrentReads>,
    directory: Arc<Directory>,
    mailbox: Arc<Mailbox>,
    holdings: Option<Arc<Holdings>>,
    verifier: IntakeThreads,
}

impl FrameRouter {
    pub(super) fn new(shared: &Shared, verifier: IntakeThreads) -> Self {
        Self {
            current_reads: Arc::clone(&shared.current_reads),
            directory: Arc::clone(&shared.directory),
            mailbox: Arc::clone(&shared.mailbox),
            holdings: shared.holdings.clone(),
            verifier,
        }
    }

    fn route(&self, frame: net::Inbound) {
        let from = MemberId(frame.from);
        let payload = &frame.payload;
        if forgettable::is_handover(payload) {
            self.mailbox.note_handover(from);
        } else if self.mailbox.intercept(from, payload) {
            return;
        }

        if self.directory.on_frame(frame.from, payload)
            || self.current_reads.on_frame(from, payload)
        {
            return;
        }
        if let Some(holdings) = &self.holdings
            && holdings.inbox.on_frame(frame.from, payload)
        {
            return;
        }

        self.verifier.on_frame(frame);
    }
}

/// Starts the network. Frames go to `router`, and connection events go to the replica.
pub(super) fn start(
    who: &MemberIdentity,
    options: Options,
    overlay: net::OverlayOptions,
    peers: &Peers,
    router: FrameRouter,
    to_replica: &WakingSender<ToReplica>,
) -> Result<Net, NodeError> {
    let listen_p2p = options.config.listen_p2p;
    let listen = options
        .p2p
        .map_or(net::Listen::Address(listen_p2p), net::Listen::Bound);
    let random = keys::entropy().map_err(no_entropy)?;
    let processors = std::thread::available_parallelism().map_or(2, usize::from);
    let options = net::Options {
        identity: who.identity.clone(),
        chain: who.chain,
        listen,
        peers: peers.full(),
        limits: net::Limits {
            threads: (processors / 2).clamp(1, NET_THREADS_MAX),
            ..net::Limits::default()
        },
        seed: u64::from_le_bytes(random.as_chunks().0[0]),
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

    Ok(Net::start(overlay, options, on_frame, on_event)?)
}
