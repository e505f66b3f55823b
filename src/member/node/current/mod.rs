//! Makes reads current: waits for this member's own certificates, signs attestations, and collects
//! those of the committee for a client that cannot reach a quorum itself.
//!
//! `consortium_host::current_reads` decides what may be attested. A client's read waits and signs
//! in its HTTP task, and `relay` adds the peers' attestations. The peers' own requests wait in
//! `requests`, and the thread `attest` signs for them. Neither runs on the replica's thread, which
//! only publishes a [`Position`]. For all other reads, the thread `attest` collects and counts the
//! attestations itself, in `rounds`.
//!
//! A member that replaces its identity key restarts, so one key signs for the life of the process.
//!
//! Invariants:
//! - When a read returns, this member's certified state covers every attestation in the result.
//!   Tested by `a_relayed_read_at_any_member_covers_the_last_acknowledged_write`.
//! - A member that has signed a header attests nothing until it has the certificate, even after a
//!   restart. Tested by `a_member_that_has_signed_attests_only_once_it_has_the_certificate`.

pub(crate) mod frame;
mod relay;
mod requests;
mod rounds;
mod tally;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use consortium_api::CurrentRead;
use consortium_api::statements::{Attestation, StatementSigner};
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_host::current_reads::{Attested, Attesting, Decision, Signed, WAIT_MAX};
use consortium_net::{Lane, Net};
use tokio::sync::Notify;
use tokio::time::sleep_until;

use self::frame::{Frame, MARK};
use self::relay::{Inboxes, Relay};
use self::requests::Requests;
use self::tally::Outlook;
use crate::status::SharedStatus;
use crate::status::confirmation::Confirmation;
use crate::status::position::Position;
use crate::threads::identity::MemberIdentity;
use crate::threads::messages::ToReplica;
use crate::threads::wakeup::WakingSender;
use crate::threads::{lock, no_thread};

/// The longest time for which a read or a peer's request waits.
const WAIT: Duration = Duration::from_micros(WAIT_MAX.0);
/// How often a member without a seat tells the driver that it still needs its links to the
/// committee. This is well below the time after which an unused link closes.
const LINKS_RENEWAL: Duration = Duration::from_millis(500);

/// The numbers of reads of one kind.
#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    /// The reads that got what they asked for.
    pub(crate) complete: AtomicU64,
    pub(crate) incomplete: AtomicU64,
}

impl Outcomes {
    fn count(&self, is_complete: bool) {
        let counter = if is_complete {
            &self.complete
        } else {
            &self.incomplete
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

/// The counters for the metrics.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) direct: Outcomes,
    pub(crate) relayed: Outcomes,
    /// The member's own rounds, each of which serves any number of reads.
    pub(crate) shared: Outcomes,
    /// The attestations that this member has signed for clients and peers.
    pub(crate) attestations: AtomicU64,
}

/// The current reads of one member.
pub(crate) struct CurrentReads {
    me: MemberId,
    signer: StatementSigner,
    status: Arc<SharedStatus>,
    inboxes: Inboxes,
    requests: Mutex<Requests>,
    requested: Notify,
    /// The time after which a round must begin to serve every read that has asked for one.
    round_wanted_since: Mutex<Option<Instant>>,
    round_requested: Notify,
    /// When the driver must next be asked for links to the committee.
    links_due: Mutex<Instant>,
    pub(crate) counts: Counts,
}

impl CurrentReads {
    pub(crate) fn new(who: &MemberIdentity, status: &Arc<SharedStatus>) -> Arc<Self> {
        Arc::new(Self {
            me: who.me,
            signer: StatementSigner::new(&who.identity, &who.chain),
            status: Arc::clone(status),
            inboxes: Inboxes::default(),
            requests: Mutex::default(),
            requested: Notify::new(),
            round_wanted_since: Mutex::default(),
            round_requested: Notify::new(),
            links_due: Mutex::new(Instant::now()),
            counts: Counts::default(),
        })
    }

    /// Waits until this member's newest certified state is as current as `read` asks for, and
    /// returns the attestations that it covers. `net` is `None` after shutdown.
    pub(crate) async fn read(
        &self,
        read: CurrentRead,
        net: Option<Arc<Net>>,
        to_replica: &WakingSender<ToReplica>,
    ) -> Vec<String> {
        let deadline = Instant::now() + if read.may_wait { WAIT } else { Duration::ZERO };
        let mut positions = self.status.position();

        // The others ignore the requests of a removed member.
        let asks_peers = read.is_relayed && read.may_wait && self.status.removal().is_none();
        let mut relay = match net {
            Some(net) if asks_peers => Some(self.open_relay(read.nonce, net, to_replica)),
            Some(_) | None => None,
        };

        let mut attesting = Attesting::default();
        let mut own = Decision::Wait;
        let (position, outlook) = loop {
            let position = *positions.borrow_and_update();
            if own == Decision::Wait {
                own = attesting.poll(position.signed);
            }
            let outlook = relay
                .as_mut()
                .map(|relay| relay.advance(&self.status, &position, own));
            if is_finished(&position, own, outlook) || Instant::now() >= deadline {
                break (position, outlook);
            }

            let relay_changed = async {
                match &mut relay {
                    Some(relay) => relay.changed().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Ok(()) = positions.changed() => {}
                () = relay_changed => {}
                () = sleep_until(deadline.into()) => {}
            }
        };

        let own = provable(own, &position);
        if read.is_relayed {
            self.counts.relayed.count(outlook == Some(Outlook::Quorum));
        } else {
            self.counts.direct.count(own.is_some());
        }

        let mut attestations = Vec::from_iter(own.map(|own| self.attest(read.nonce, own)));
        if let Some(relay) = relay {
            attestations.extend(relay.finish(&position));
        }
        attestations
    }

    fn open_relay(
        &self,
        nonce: Digest,
        net: Arc<Net>,
        to_replica: &WakingSender<ToReplica>,
    ) -> Relay<'_> {
        let view = self.status.view();
        if view.seat_of(&self.me).is_none() {
            let now = Instant::now();
            let mut due = lock(&self.links_due);
            if now >= *due && to_replica.try_send(ToReplica::LinkCommittee).is_ok() {
                *due = now + LINKS_RENEWAL;
            }
        }

        Relay::open(&self.inboxes, net, view, self.me, nonce)
    }

    fn attest(&self, nonce: Digest, attested: Attested) -> String {
        self.counts.attestations.fetch_add(1, Ordering::Relaxed);
        let claims = Attestation::new(nonce, attested.view, attested.height);
        self.signer.sign(&claims)
    }

    /// Returns whether `frame` belongs to this module, and passes it on if so. This runs on the
    /// network's threads, so it neither signs nor verifies.
    pub(crate) fn on_frame(&self, from: MemberId, frame: &[u8]) -> bool {
        if !frame.starts_with(&MARK) {
            return false;
        }

        match Frame::from_bytes(frame) {
            Some(Frame::Request(id)) => {
                lock(&self.requests).push(Instant::now(), from, id);
                self.requested.notify_one();
            }
            Some(Frame::Response(id, text)) => self.inboxes.deliver(from, id, text),
            None => {}
        }
        true
    }

    /// Responds to the peers' requests and runs our own rounds, until the member stops.
    pub(crate) fn run(&self, net: &Arc<Net>, to_replica: &WakingSender<ToReplica>) {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = match builder.enable_time().build() {
            Ok(runtime) => runtime,
            Err(error) => return self.status.fail(no_thread(error)),
        };

        let mut ending = self.status.ending();
        runtime.block_on(async {
            tokio::select! {
                _ended = ending.wait_for(|ends| *ends) => {}
                () = self.respond(net) => {}
                () = self.run_rounds(net, to_replica) => {}
            }
        });

        let reason = "it is shutting down".into();
        self.status
            .set_confirmation(Confirmation::Failed { reason });
    }

    async fn respond(&self, net: &Net) {
        let mut positions = self.status.position();
        loop {
            // The position is read under the lock, so that it is newer than every request.
            let (responses, deadline) = {
                let mut requests = lock(&self.requests);
                let signed = positions.borrow_and_update().signed;
                let responses = requests.take_due(Instant::now(), signed);
                (responses, requests.deadline())
            };

            for response in responses {
                let attest = |attested| self.attest(response.id.nonce, attested);
                let frame = Frame::Response(response.id, response.attested.map(attest));
                net.send(response.to.0, Lane::Votes, frame.to_bytes());
            }

            // While no request is waiting, new blocks need not wake this thread.
            let Some(deadline) = deadline else {
                self.requested.notified().await;
                continue;
            };
            tokio::select! {
                () = self.requested.notified() => {}
                Ok(()) = positions.changed() => {}
                () = sleep_until(deadline.into()) => {}
            }
        }
    }
}

/// Returns what we may attest, if our readers already see a state that covers it.
fn provable(own: Decision, position: &Position) -> Option<Attested> {
    match own {
        Decision::Attest(attested) if attested.height <= position.certified => Some(attested),
        Decision::Attest(_) | Decision::Wait | Decision::Decline => None,
    }
}

/// Returns whether a read has nothing more to wait for. `outlook` is `None` unless it is relayed.
fn is_finished(position: &Position, own: Decision, outlook: Option<Outlook>) -> bool {
    let is_decided = own == Decision::Decline || provable(own, position).is_some();
    match outlook {
        None => is_decided,
        Some(Outlook::Quorum) => true,
        Some(Outlook::Possible) => false,
        // Without a quorum, nobody will confirm our log either.
        Some(Outlook::Impossible) => is_decided || position.signed == Signed::Unconfirmed,
    }
}
