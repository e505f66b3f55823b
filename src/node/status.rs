//! What other threads may look at: the replica's overview, the newest certified block, the end.
//!
//! In: news of the replica's thread and the notifier.
//! Out: copies. Holds: looking never waits for the replica.
//! Elsewhere: what is told over HTTP (`host`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::sync::watch;

use super::error::RootError;
use super::http::view_health::ViewHealth;
use super::removal::Removal;
use super::shell_quoting::word;
use super::sync::lag::Lag;
use crate::api::Condition;
use crate::blocks::Header;
use crate::bootstrap::Pin;
use crate::committee::{Certificate, Height, MemberId, Taken, View};
use crate::consortium::{Change, Fault, Overview, Untimely};
use crate::crypto::Digest;
use crate::membership::register::Register;

/// What filters of the log call this module, wherever it stands.
const LOG_TARGET: &str = "consortium::node::watch";

/// The newest block that everybody can be shown.
#[derive(Clone, Debug)]
pub struct Tip {
    /// Its header.
    pub header: Header,
    /// The header's digest.
    pub digest: Digest,
}

/// A header and the certificate over it.
#[derive(Clone, Debug)]
pub struct Certified {
    /// The header.
    pub header: Header,
    /// PERSIST votes of a quorum over its digest.
    pub certificate: Certificate,
}

#[derive(Debug)]
struct State {
    overview: Overview,
    held: usize,
    tip: Tip,
    register: Arc<Register>,
    view: Arc<View>,
    certified: Option<Certified>,
    /// The newest certified header with a state root.
    provable: Option<Certified>,
    /// Faults that are kept, in the order in which they were noticed; as many as the replica keeps.
    faults: Vec<Arc<Fault>>,
    /// What of ours the others contradict, and what to do.
    halted: Option<String>,
    /// How long the last snapshot took, in seconds.
    snapshot_seconds: f64,
    /// Why nothing is signed any more.
    lapsed: Option<String>,
    /// This member's own removal.
    removal: Option<Removal>,
    /// Whose proposals are refused for their time.
    untimely: Option<Untimely>,
    failure: Option<String>,
    /// Whether the process goes on anew after its end.
    restarts: bool,
    /// The view that people hold for true.
    pin: Option<Pin>,
    /// The member's folder, as a shell reads it.
    folder: Option<String>,
    health: ViewHealth,
    /// Sealed headers that wait for their certificate.
    uncertified: BTreeMap<Height, Header>,
}

impl State {
    /// Seats that evidence of the present view convicts.
    fn count_convicted(&mut self) {
        let view = &self.view;
        let of_view = |fault: &&Arc<Fault>| {
            let evidence = fault.evidence.as_ref();
            evidence.is_some_and(|evidence| evidence.view() == view.id())
        };
        let seats = self.faults.iter().filter(of_view).map(|fault| fault.who);
        let seats: BTreeSet<MemberId> = seats.filter(|who| view.seat_of(who).is_some()).collect();
        self.health.convicted(seats.len());
    }
}

/// What everybody may look at.
#[derive(Debug)]
pub(crate) struct SharedStatus {
    state: Mutex<State>,
    /// How far the others are.
    pub(crate) lag: Lag,
    /// Executed transactions since genesis; marked when it grows.
    executed: watch::Sender<u64>,
    /// Whether the process ends.
    ending: watch::Sender<bool>,
}

/// Headers that wait for a certificate, at most; the oldest are forgotten.
const UNCERTIFIED_MAX: usize = 8192;

impl SharedStatus {
    /// Starts at `tip`.
    pub(crate) fn new(
        tip: Tip,
        (register, view): (Arc<Register>, View),
        certified: Option<Certified>,
        overview: Overview,
    ) -> Self {
        let executed = watch::Sender::new(tip.header.receipts.size);
        let provable = certified.clone().filter(|c| c.header.state.is_some());
        Self {
            state: Mutex::new(State {
                overview,
                held: 0,
                tip,
                register,
                view: Arc::new(view),
                certified,
                provable,
                faults: Vec::new(),
                halted: None,
                snapshot_seconds: 0.0,
                lapsed: None,
                removal: None,
                untimely: None,
                failure: None,
                restarts: false,
                pin: None,
                folder: None,
                health: ViewHealth::default(),
                uncertified: BTreeMap::new(),
            }),
            lag: Lag::new(Instant::now()),
            executed,
            ending: watch::Sender::new(false),
        }
    }

    /// The replica's thread says where it stands.
    pub(crate) fn set(&self, overview: Overview, held: usize) {
        let mut state = self.state();
        (state.overview, state.held) = (overview, held);
        let State {
            overview,
            view,
            health,
            removal,
            ..
        } = &mut *state;
        // A removed member reaches nobody, which says nothing about the view.
        if removal.is_none() {
            health.beat(overview, view);
        }
    }

    /// Records whether this member has been removed, and logs a change.
    pub(crate) fn set_removal(&self, removal: Option<Removal>) {
        let before = std::mem::replace(&mut self.state().removal, removal);
        match removal {
            _ if removal == before => {}
            Some(removal) => tracing::warn!(target: LOG_TARGET, "{}", of_removal(&removal)),
            None => tracing::info!(target: LOG_TARGET, "this member has been admitted again"),
        }
    }

    /// Returns when and why this member was removed, if it was.
    pub(crate) fn removal(&self) -> Option<Removal> {
        self.state().removal
    }

    /// Whether the view can order, and why it is no better.
    pub(crate) fn condition(&self) -> (Condition, Option<String>) {
        let state = self.state();
        if state.removal.is_some() {
            let why = "this member was removed, so it no longer follows the ledger";
            return (Condition::Stalled, Some(why.into()));
        }
        state.health.judge(&state.overview, &state.view)
    }

    /// The view that people hold for true.
    pub(crate) fn pin(&self, pin: Option<Pin>) {
        self.state().pin = pin;
    }

    /// The member's folder is `dir`.
    pub(crate) fn lives_in(&self, dir: &Path) {
        self.state().folder = Some(word(dir));
    }

    /// `text` for the log: with this member's folder in its commands. Whoever asks over HTTP has no
    /// business with paths of this machine, and `consortium status` fills in those that it knows.
    pub(crate) fn typed(&self, text: &str) -> String {
        let state = self.state();
        match &state.folder {
            Some(folder) => text.replace("--dir MEMBER_DIR", &format!("--dir {folder}")),
            None => text.to_owned(),
        }
    }

    /// A view begins. Where another block opened it than the pinned one, this member ends.
    pub(crate) fn enter(&self, view: View) {
        let mut state = self.state();
        let pin = state.pin.filter(|pin| pin.view == view.id());
        if pin.is_some_and(|pin| pin.digest != view.opening().digest) {
            drop(state);
            return self.fail(RootError::OwnLog { view: view.id() });
        }
        state.view = Arc::new(view);
        state.count_convicted();
    }

    /// The present view.
    pub(crate) fn view(&self) -> Arc<View> {
        Arc::clone(&self.state().view)
    }

    /// A block was applied, and changed the register where one is given.
    pub(crate) fn applied(
        &self,
        header: &Header,
        digest: Digest,
        register: Option<&Arc<Register>>,
    ) {
        let mut state = self.state();
        if let Some(register) = register {
            state.register = Arc::clone(register);
        }
        state.tip = Tip {
            header: header.clone(),
            digest,
        };
        state.uncertified.insert(header.height, header.clone());
        while state.uncertified.len() > UNCERTIFIED_MAX {
            state.uncertified.pop_first();
        }
        drop(state);
        self.executed.send_replace(header.receipts.size);
    }

    /// A block has a certificate.
    pub(crate) fn certified(&self, certificate: &Certificate) {
        let mut state = self.state();
        let height = certificate.ballot.height;
        let later = state.uncertified.split_off(&height.next());
        let mut ready = std::mem::replace(&mut state.uncertified, later);
        let header = ready.remove(&height);
        let is_same = |header: &Header| header.digest() == certificate.ballot.digest;
        let Some(header) = header.filter(is_same) else {
            return;
        };
        let certified = Certified {
            header,
            certificate: certificate.clone(),
        };
        if certified.header.state.is_some() {
            state.provable = Some(certified.clone());
        }
        state.certified = Some(certified);
    }

    /// Something that operators see changed.
    pub(crate) fn changed(&self, change: &Change) {
        match change {
            Change::State(name) => tracing::info!(target: LOG_TARGET, state = name, "ordering"),
            Change::View(view) => tracing::info!(target: LOG_TARGET, %view, "the next view begins"),
            Change::Regency(regency, leader) => {
                tracing::info!(target: LOG_TARGET, regency, %leader, "new leader")
            }
            Change::Fault(fault) => {
                let is_proved = fault.evidence.is_some();
                let kind = fault.kind.name();
                tracing::warn!(
                    target: LOG_TARGET,
                    who = %fault.who, kind, is_proved, "a member misbehaves"
                );
                if fault.evidence.is_some() {
                    let mut state = self.state();
                    state.faults.push(Arc::new(fault.clone()));
                    state.count_convicted();
                }
            }
            Change::Diverged { ours, certified } => {
                tracing::error!(
                    target: LOG_TARGET,
                    ?ours,
                    ?certified,
                    "our snapshot is another than the certified one; voting has stopped"
                );
                self.state().halted = Some(of_snapshot(ours, certified));
            }
            Change::Forked { height, culprits } => {
                let why = of_fork(*height, culprits);
                tracing::error!(target: LOG_TARGET, %why, "the view is dead");
                self.halt(why);
            }
            Change::EngineRefused(why) => {
                tracing::error!(target: LOG_TARGET, %why, "no group engine runs here in this view");
            }
            Change::Reached(member, true) => {
                tracing::info!(target: LOG_TARGET, %member, "reached again")
            }
            Change::Reached(member, false) => {
                tracing::warn!(target: LOG_TARGET, %member, "not reached")
            }
            Change::Lapsed(holder, promise) => {
                let why = format!(
                    "the log was rolled back: member {holder} holds {promise} that our log lacks; \
                     rejoin with a fresh key: consortium rejoin --dir MEMBER_DIR --api URL \
                     --replace-key --start"
                );
                let typed = self.typed(&why);
                tracing::error!(
                    target: LOG_TARGET,
                    why = %typed, "this member signs nothing any more"
                );
                self.state().lapsed = Some(why);
            }
            Change::Halted {
                height,
                ours,
                certified,
            } => {
                tracing::error!(
                    target: LOG_TARGET,
                    %height, ours = %ours.digest(), state = ?ours.state, %certified,
                    "our block differs from the certified one; voting has stopped"
                );
                self.halt(of_block(*height, ours, certified));
            }
        }
    }

    /// A seat that executed the loser of a fork has two reasons.
    fn halt(&self, why: String) {
        let halted = &mut self.state().halted;
        *halted = Some(match halted.take() {
            Some(first) => format!("{first}; {why}"),
            None => why,
        });
    }

    /// Whose proposals are refused for their time; tells the log when it is another leader.
    pub(crate) fn refuses(&self, untimely: Option<Untimely>) {
        let before = std::mem::replace(&mut self.state().untimely, untimely);
        let told = before.map(|untimely| untimely.leader);
        let news = untimely.filter(|untimely| told != Some(untimely.leader));
        if let Some(Untimely { leader, ahead }) = news {
            let seconds = ahead.as_ms() / 1_000;
            tracing::warn!(
                target: LOG_TARGET,
                %leader, seconds,
                "what it proposes is refused here: its clock is too far ahead of ours; consortium \
                 status says whose clock is to be set"
            );
        }
    }

    /// Something failed for good: the process ends. The first failure counts.
    pub(crate) fn fail(&self, what: impl ToString) {
        let what = what.to_string();
        tracing::error!(target: LOG_TARGET, %what, "this member ends");
        self.state().failure.get_or_insert(what);
        self.end();
    }

    /// This life of the member ends, and another one begins.
    pub(crate) fn restart(&self) {
        self.state().restarts = true;
        self.end();
    }

    /// Whether another life begins behind this one.
    pub(crate) fn restarts(&self) -> bool {
        self.state().restarts
    }

    /// Whether the process ends.
    pub(crate) fn is_ending(&self) -> bool {
        *self.ending.borrow()
    }

    /// The process ends.
    pub(crate) fn end(&self) {
        self.ending.send_replace(true);
    }

    /// Where the replica stands, and how much waits for the log.
    pub(crate) fn overview(&self) -> (Overview, usize) {
        let state = self.state();
        (state.overview.clone(), state.held)
    }

    /// The newest applied block.
    pub(crate) fn tip(&self) -> Tip {
        self.state().tip.clone()
    }

    /// The newest certified block.
    pub(crate) fn newest_certified(&self) -> Option<Certified> {
        self.state().certified.clone()
    }

    /// The newest certified block with a state root.
    pub(crate) fn provable(&self) -> Option<Certified> {
        self.state().provable.clone()
    }

    /// Faults that are kept.
    pub(crate) fn faults(&self) -> Vec<Arc<Fault>> {
        self.state().faults.clone()
    }

    /// What the log gave back: faults, and applied blocks that had no certificate yet.
    pub(crate) fn restore(&self, faults: Vec<Fault>, uncertified: Vec<Header>) {
        let mut state = self.state();
        let uncertified = uncertified.into_iter();
        state.uncertified = uncertified.map(|header| (header.height, header)).collect();
        // One that was saved again before log files were given up is read twice.
        for fault in faults {
            if !state.faults.iter().any(|held| **held == fault) {
                state.faults.push(Arc::new(fault));
            }
        }
        state.count_convicted();
    }

    /// The register, and the height behind which it stands so.
    pub(crate) fn register(&self) -> (Height, Arc<Register>) {
        let state = self.state();
        (state.tip.header.height, Arc::clone(&state.register))
    }

    /// Why our state is not the ledger's, where it is not: nothing is signed any more.
    pub(crate) fn halted(&self) -> Option<String> {
        self.state().halted.clone()
    }

    /// A snapshot was taken, in so many seconds.
    pub(crate) fn snapshotted(&self, seconds: f64) {
        self.state().snapshot_seconds = seconds;
    }

    /// How long the last snapshot took, in seconds; 0 before the first of this life.
    pub(crate) fn snapshot_seconds(&self) -> f64 {
        self.state().snapshot_seconds
    }

    /// Why nothing is signed any more, where the log was rolled back.
    pub(crate) fn lapsed(&self) -> Option<String> {
        self.state().lapsed.clone()
    }

    /// Why the process ends, when it failed.
    pub(crate) fn failure(&self) -> Option<String> {
        self.state().failure.clone()
    }

    /// Executed transactions, to wait on.
    pub(crate) fn executed(&self) -> watch::Receiver<u64> {
        self.executed.subscribe()
    }

    /// The end, to wait on.
    pub(crate) fn ending(&self) -> watch::Receiver<bool> {
        self.ending.subscribe()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How a member comes back whose state is not the ledger's.
const REPAIR: &str = "nothing is signed any more. Stop this member, and: consortium rejoin \
                      --dir MEMBER_DIR --api URL --replace-data --start fetches the state from \
                      the others";

/// Explains this member's removal to its operator.
pub(crate) fn of_removal(removal: &Removal) -> String {
    format!(
        "this member was {removal}. It receives no further blocks and serves no forgettable \
         values. Stop it, or apply again with `consortium member join`"
    )
}

/// What an operator must know of two certified blocks at one height.
fn of_fork(height: Height, culprits: &[crate::committee::MemberId]) -> String {
    let culprits: Vec<String> = culprits.iter().map(ToString::to_string).collect();
    format!(
        "the committee certified two blocks at height {height}, and {} signed both; the view is \
         dead: found a successor without them",
        culprits.join(", ")
    )
}

/// What an operator must know of a block of ours that the others contradict.
fn of_block(height: Height, ours: &Header, certified: &Digest) -> String {
    let mut what = format!("our state is not the ledger's at height {height}");
    // A later block may stand here by now, and of some contradictions no certificate is at hand.
    if ours.height == height && *certified != Digest::ZERO {
        what += &format!(
            ": our block is {}, the certified one {certified}",
            ours.digest()
        );
    }
    if let Some(root) = ours.state.filter(|_| ours.height == height) {
        what += &format!("; our state root is {root}");
    }
    format!("{what}; {REPAIR}")
}

/// What an operator must know of a snapshot of ours that the others contradict.
fn of_snapshot(ours: &Taken, certified: &Taken) -> String {
    let what = differing(ours, certified);
    format!(
        "{what}; consortium checkpoint verify --api, of all members, names the segment; {REPAIR}"
    )
}

/// What of our snapshot is another than the certified one.
pub(crate) fn differing(ours: &Taken, certified: &Taken) -> String {
    let is_cut = ours.state == certified.state;
    let (what, first) = match ours.header == certified.header {
        false => ("chain", ""),
        true if is_cut => ("cut", "; first install the program that the others run"),
        true => ("state", ""),
    };
    format!(
        "the {what} of our snapshot of height {} is not the certified one (manifest {}, certified \
         {}){first}",
        certified.height, ours.manifest, certified.manifest
    )
}
