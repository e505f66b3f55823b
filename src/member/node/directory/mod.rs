//! Keeps the members' API addresses and their clients' scopes, and tells the API whom to admit.
//!
//! The ledger says which keys have names, so revoking a client or removing a member depends on the
//! ledger alone. Addresses and scopes are statements that each company signs. Every member stores
//! and relays them, so they outlast the disk of the member that signed them. `statement_set`
//! decides which statements count, `gossip` spreads them, and `state` applies them.

mod gossip;
mod roster;
mod state;
mod statement_set;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use consortium_api::{Refusal, statements};
use consortium_net::{Lane, Net, PeerId, Reach};

use self::gossip::Mail;
pub use self::gossip::fuzz_statement_frame;
pub(crate) use self::state::Admission;
pub use self::state::STATEMENTS_FILE;
use self::state::State;
use crate::status::SharedStatus;
use crate::status::report::Report;
use crate::threads::identity::MemberIdentity;
use crate::threads::lock;

/// The pause between two rounds. It bounds the delay of a revocation, and a peer's share of work.
const ROUND: Duration = Duration::from_millis(100);
/// An unchanged summary is repeated after this many rounds, because frames can be lost.
const SUMMARY_ROUNDS: usize = 20;

/// The statements that one member knows.
pub(crate) struct Directory {
    state: Mutex<State>,
    mail: Mutex<BTreeMap<PeerId, Mail>>,
    shared_status: Arc<SharedStatus>,
}

impl Directory {
    /// Loads the statements in the member's directory `dir`.
    pub(crate) fn open(dir: &Path, who: &MemberIdentity, status: &Arc<SharedStatus>) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State::load(dir, who)),
            mail: Mutex::default(),
            shared_status: Arc::clone(status),
        })
    }

    /// Says how the member's API admits keys, or that it does not.
    pub(crate) fn attach(&self, admission: Option<Admission>) {
        let mut state = lock(&self.state);
        state.attach(admission);
        state.update(&self.shared_status);
    }

    /// Returns whether `frame` belongs to this module, and keeps it for the next round if so.
    pub(crate) fn on_frame(&self, from: PeerId, frame: &[u8]) -> bool {
        let is_ours = Mail::accepts(frame);
        if is_ours {
            lock(&self.mail).entry(from).or_default().put(frame);
        }
        is_ours
    }

    /// Returns the response to `GET /v1/access`.
    pub(crate) fn list(&self) -> statements::Directory {
        self.current().list()
    }

    /// Adds a statement, which is in force at this member when the call returns.
    pub(crate) fn add(&self, text: &str) -> Result<(), Refusal> {
        let mut state = self.current();
        let added = state.add(text);
        state.update(&self.shared_status);

        added.map_err(|rejected| Refusal::Invalid {
            reason: rejected.to_string(),
        })
    }

    /// Returns the problems that need the operator.
    pub(crate) fn warnings(&self) -> Vec<String> {
        lock(&self.state).warnings()
    }

    fn current(&self) -> MutexGuard<'_, State> {
        let mut state = lock(&self.state);
        state.update(&self.shared_status);
        state
    }

    /// Follows the ledger and exchanges statements until the member stops.
    pub(crate) fn run(&self, net: &Net) {
        let mut announced = Vec::new();
        let mut informed = BTreeSet::new();
        for round in (0_usize..).take_while(|_| !self.shared_status.is_ending()) {
            let peers = running_peers(net);
            let mut state = self.current();
            let mail = std::mem::take(&mut *lock(&self.mail));
            for received in mail.values() {
                state.receive(received);
            }
            state.update(&self.shared_status);

            for (peer, received) in mail {
                let Some(summary) = received.summary else {
                    continue;
                };
                if let Some(frame) = state.respond(peer, &summary) {
                    net.send(peer, Lane::Bulk, frame);
                }
            }
            state.retain_peers(|peer| net.is_up(peer));

            let summary = state.offer().summary();
            // A ledger on which nobody has published anything needs no traffic.
            let is_due = round % SUMMARY_ROUNDS == 0 && !summary.is_empty();
            if is_due || summary != announced {
                informed.clear();
            }

            let mut due = &peers - &informed;
            due.extend(state.take_differing());
            let frame = state.offer().summary_frame();
            net.broadcast(&Vec::from_iter(due), Lane::Bulk, frame);
            announced = summary;
            informed = peers;

            drop(state);
            std::thread::park_timeout(ROUND);
        }

        lock(&self.state).detach();
    }
}

/// Returns the connected peers that have finished starting.
fn running_peers(net: &Net) -> BTreeSet<PeerId> {
    let peers = net.presence().into_iter().filter(|(_, presence)| {
        let report = presence.report.as_deref().and_then(Report::from_bytes);
        presence.reach == Reach::Up && report.is_some()
    });
    peers.map(|(id, _)| id).collect()
}
