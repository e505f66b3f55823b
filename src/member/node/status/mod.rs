//! The member's status, as shared between its threads.
//!
//! The replica's thread and the notifier publish their state here, and other threads read copies of
//! it without waiting for the replica. This module also logs the changes that matter to an
//! operator, and signals shutdown to all threads.

pub(crate) mod commit_latency;
pub(crate) mod confirmation;
pub(crate) mod findings;
pub(crate) mod heights;
pub(crate) mod latest;
pub(crate) mod members;
pub(crate) mod position;
pub(crate) mod progress;
pub(crate) mod report;
pub(crate) mod symptoms;
pub(crate) mod usage_history;
pub(crate) mod view_health;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use consortium_api::Condition;
use consortium_blocks::evidence::FaultKind;
use consortium_blocks::{Chance, Header};
use consortium_bootstrap::Pin;
use consortium_committee::{Certificate, Height, MemberId, Taken, View};
use consortium_crypto::Digest;
use consortium_datadir::Tip;
use consortium_datadir::error::RootError;
use consortium_datadir::shell_quoting::word;
use consortium_datadir::store::proofs::Certified;
use consortium_host::current_reads::Signed;
use consortium_machine::{Span, Time};
use consortium_membership::register::Register;
use consortium_replica::ledger::Remembered;
use consortium_replica::{Change, Fault, Ledger, Overview, Untimely};
use tokio::sync::watch;

use self::confirmation::Confirmation;
use self::findings::Findings;
use self::heights::Heights;
use self::position::Position;
use self::report::Report;
use self::symptoms::Symptoms;
use self::view_health::ViewHealth;
use crate::peers::removal::{Cause, Removal};

#[derive(Debug)]
struct State {
    overview: Overview,
    held: usize,
    tip: Tip,
    register: Arc<Register>,
    view: Arc<View>,
    certified: Option<Certified>,
    /// The newest certified header that has a state root.
    provable: Option<Certified>,
    /// The faults with evidence, in the order in which they were detected. The replica limits their
    /// number.
    faults: Vec<Arc<Fault>>,
    /// If voting has stopped because of a divergence or a fork, the explanation and advice.
    halted: Option<String>,
    /// How long it took to write the last snapshot, in seconds.
    snapshot_seconds: f64,
    /// If signing has stopped because the log was rolled back, the explanation and advice.
    lapsed: Option<String>,
    /// This member's own removal.
    removal: Option<Removal>,
    /// The leader whose proposals we reject because of their timestamps.
    untimely: Option<Untimely>,
    /// A recent reading of `clock::trusted_time`.
    trusted_time: Option<Time>,
    view_age: Span,
    failure: Option<String>,
    /// Whether that failure is a panic of the application.
    has_application_failed: bool,
    /// Whether the member should start again after shutdown.
    restarts: bool,
    /// The trusted block in the `pin` setting.
    pin: Option<Pin>,
    /// The member's directory, quoted for a shell.
    dir: Option<String>,
    health: ViewHealth,
    symptoms: Symptoms,
    /// The applied headers that have no certificate yet.
    uncertified: BTreeMap<Height, Header>,
    /// The accounts' use of the table of remembered transactions, and the height at which it was
    /// counted.
    remembered: (Option<Height>, Vec<Remembered>),
    /// The accounts' numbers of ids at the same height.
    ids: BTreeMap<String, u64>,
    /// The cost to which clients should limit their signed groups at the moment.
    group_cost: Option<u64>,
}

impl State {
    /// Returns the committee members against which there is evidence from the current view.
    fn convicted(&self) -> BTreeSet<MemberId> {
        let view = &self.view;
        let of_view = |fault: &&Arc<Fault>| {
            let evidence = fault.evidence.as_ref();
            evidence.is_some_and(|evidence| evidence.view() == view.id())
        };
        let seats = self.faults.iter().filter(of_view).map(|fault| fault.who);
        seats.filter(|who| view.seat_of(who).is_some()).collect()
    }

    fn count_convicted(&mut self) {
        self.health.convicted(self.convicted().len());
    }
}

/// The status that all threads can read.
#[derive(Debug)]
pub(crate) struct SharedStatus {
    state: Mutex<State>,
    confirmation: watch::Sender<Confirmation>,
    /// Tracks the heights that show how far each member is behind.
    pub(crate) heights: Heights,
    pub(crate) findings: Findings,
    /// The number of transactions executed since genesis.
    executed: watch::Sender<u64>,
    position: watch::Sender<Position>,
    /// Becomes true when the member is shutting down.
    ending: watch::Sender<bool>,
}

/// The maximum number of headers that wait for a certificate. Beyond it, the oldest are dropped.
const UNCERTIFIED_MAX: usize = 8192;

impl SharedStatus {
    /// Creates the status of a member whose newest block is `tip`.
    pub(crate) fn new(
        tip: Tip,
        register: Arc<Register>,
        view: View,
        certified: Option<Certified>,
        overview: Overview,
    ) -> Self {
        let executed = watch::Sender::new(tip.header.receipts.size);
        let provable = certified
            .clone()
            .filter(|newest| newest.header.state.is_some());
        let position = Position {
            signed: Signed::Unconfirmed,
            certified: certified
                .as_ref()
                .map_or(Height(0), |newest| newest.header.height),
            view: view.id(),
        };

        let mut health = ViewHealth::default();
        health.set_may_be_over(overview.losses.is_vacant);

        Self {
            state: Mutex::new(State {
                symptoms: Symptoms::new(&overview),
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
                trusted_time: None,
                view_age: Span(0),
                failure: None,
                has_application_failed: false,
                restarts: false,
                pin: None,
                dir: None,
                health,
                uncertified: BTreeMap::new(),
                remembered: Default::default(),
                ids: BTreeMap::new(),
                group_cost: None,
            }),
            confirmation: watch::Sender::new(Confirmation::Failed {
                reason: "it has just started".into(),
            }),
            findings: Findings::default(),
            heights: Heights::default(),
            executed,
            position: watch::Sender::new(position),
            ending: watch::Sender::new(false),
        }
    }

    /// Publishes a summary of the replica's state. `held` is the number of outputs that are waiting
    /// for the log to be synced.
    pub(crate) fn set(&self, overview: Overview, held: usize) {
        let mut state = self.state();
        state.overview = overview;
        state.held = held;

        let State {
            overview,
            view,
            health,
            removal,
            symptoms,
            ..
        } = &mut *state;
        let now = Instant::now();
        symptoms.update(now, overview);

        if overview.losses.is_dead(&view.sizes()) {
            let known = self.heights.read(now);
            let is_uninformed = overview.losses.is_vacant
                && !known.has_heard_a_correct_member(view, overview.height);
            let is_overtaken = known.certified > overview.height || known.has_committee_left(view);
            health.set_may_be_over(is_uninformed || is_overtaken);
        }

        // A removed member cannot reach any peer. That does not mean that the committee is
        // unhealthy, so skip the health assessment.
        if removal.is_none() {
            health.update(overview, view);
        }
    }

    /// Records whether this member has been removed, and logs a change.
    pub(crate) fn set_removal(&self, removal: Option<Removal>) {
        let before = std::mem::replace(&mut self.state().removal, removal);
        match removal {
            _ if removal == before => {}
            Some(removal) => tracing::warn!("{}", of_removal(&removal)),
            None => tracing::info!("this member receives blocks again"),
        }
    }

    /// Returns when and why this member was removed, if it was.
    pub(crate) fn removal(&self) -> Option<Removal> {
        self.state().removal
    }

    /// Returns whether the view can order blocks, and the reason if it is not healthy.
    pub(crate) fn condition(&self) -> (Condition, Option<String>) {
        let state = self.state();
        if state.removal.is_some() {
            let why = "this member was removed, so it no longer follows the ledger";
            return (Condition::Stalled, Some(why.into()));
        }
        state.health.judge(&state.overview, &state.view)
    }

    /// Publishes the result of a round in which a quorum was asked to confirm our state.
    pub(crate) fn set_confirmation(&self, confirmation: Confirmation) {
        self.confirmation.send_replace(confirmation);
    }

    /// Returns a channel for watching the results of the rounds.
    pub(crate) fn confirmation(&self) -> watch::Receiver<Confirmation> {
        self.confirmation.subscribe()
    }

    /// Returns why this member has yet to catch up, for its health report and its background work.
    /// A read must not rely on this, because the last round may be old.
    pub(crate) fn behind(&self) -> Option<String> {
        self.behind_if(self.condition().0)
    }

    /// Like [`SharedStatus::behind`], for a view in the given `condition`. Nobody can confirm a
    /// member that has halted or whose view is not live, so it is then behind only if it knows of
    /// later blocks.
    pub(crate) fn behind_if(&self, condition: Condition) -> Option<String> {
        if let Some(removal) = self.removal() {
            return Some(format!("it was {removal}"));
        }

        let Confirmation::Failed { reason } = self.confirmation.borrow().clone() else {
            return None;
        };
        match self.overtaken() {
            None if condition == Condition::Live && self.halted().is_none() => Some(reason),
            overtaken => overtaken,
        }
    }

    /// Returns whether this member is not confirmed, and knows of blocks that it has not applied.
    pub(crate) fn lacks_blocks(&self) -> bool {
        let has_failed = matches!(*self.confirmation.borrow(), Confirmation::Failed { .. });
        has_failed && self.overtaken().is_some()
    }

    /// Describes what this member knows of blocks that it has not applied. On a busy ledger, even a
    /// healthy member often knows of some.
    pub(crate) fn overtaken(&self) -> Option<String> {
        let known = self.heights.read(Instant::now());
        let view = self.view();
        if known.have_peers_left(&view) {
            let id = view.id();
            return Some(format!(
                "the other members have moved on to a view after view {id}"
            ));
        }

        let applied = self.tip().header.height;
        let top = known.certified;
        let distance = top.0.saturating_sub(applied.0);
        (distance > 0)
            .then(|| format!("{distance} blocks behind the others, at height {applied} of {top}"))
    }

    /// Returns whether there is a reason to ask a quorum again, although no read needs that.
    pub(crate) fn seems_left_behind(&self) -> bool {
        let known = self.heights.read(Instant::now());
        known.due > self.tip().header.height || known.have_peers_left(&self.view())
    }

    /// Returns how long transactions have been waiting, and when a fault was last observed.
    pub(crate) fn symptoms(&self) -> Symptoms {
        self.state().symptoms
    }

    /// Sets the trusted block (the `pin` setting) against which new views are checked.
    pub(crate) fn pin(&self, pin: Option<Pin>) {
        self.state().pin = pin;
    }

    /// Sets the member's directory, for use in log messages.
    pub(crate) fn set_dir(&self, dir: &Path) {
        self.state().dir = Some(word(dir));
    }

    /// Replaces the placeholder `MEMBER_DIR` in `text` with the member's directory.
    ///
    /// This is only for log output. HTTP responses keep the placeholder so that they do not reveal
    /// local paths, and `consortium status` fills it in itself.
    pub(crate) fn with_dir(&self, text: &str) -> String {
        let state = self.state();
        match &state.dir {
            Some(dir) => text.replace("--dir MEMBER_DIR", &format!("--dir {dir}")),
            None => text.to_owned(),
        }
    }

    /// Records the start of a view. Stops the member if the view conflicts with the trusted block
    /// in the `pin` setting.
    pub(crate) fn enter(&self, view: View) {
        let mut state = self.state();
        let pin = state.pin.filter(|pin| pin.view == view.id());
        if pin.is_some_and(|pin| pin.digest != view.opening().digest) {
            drop(state);
            return self.fail(RootError::OwnLog { view: view.id() });
        }

        let id = view.id();
        state.view = Arc::new(view);
        state.count_convicted();
        drop(state);

        self.position.send_modify(|position| position.view = id);
    }

    /// Returns the current view.
    pub(crate) fn view(&self) -> Arc<View> {
        Arc::clone(&self.state().view)
    }

    /// Publishes how long the current view has lasted.
    pub(crate) fn set_view_age(&self, age: Span) {
        self.state().view_age = age;
    }

    /// Returns how long the current view has lasted.
    pub(crate) fn view_age(&self) -> Span {
        self.state().view_age
    }

    /// Publishes the date as far as this member trusts its clock.
    pub(crate) fn set_trusted_time(&self, time: Time) {
        self.state().trusted_time = Some(time);
    }

    /// Returns the trusted date, or `None` if the clock has not been checked yet.
    pub(crate) fn trusted_time(&self) -> Option<Time> {
        self.state().trusted_time
    }

    /// Records an applied block, and the new membership list if the block changed it.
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

    /// Records a block certificate.
    pub(crate) fn certified(&self, certificate: &Certificate) {
        let height = certificate.ballot.height;
        self.heights.on_certified(Instant::now(), height);

        let mut state = self.state();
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
        drop(state);

        self.position
            .send_modify(|position| position.certified = height);
    }

    /// Publishes what the replica has signed.
    pub(crate) fn set_signed(&self, signed: Signed) {
        self.position
            .send_if_modified(|position| std::mem::replace(&mut position.signed, signed) != signed);
    }

    /// Returns a channel for watching how far this member has signed and certified.
    pub(crate) fn position(&self) -> watch::Receiver<Position> {
        self.position.subscribe()
    }

    /// Logs a change that matters to the operator, and updates the status accordingly.
    pub(crate) fn changed(&self, change: &Change) {
        match change {
            Change::State(name) => tracing::info!(state = name, "ordering"),
            Change::View(view) => {
                tracing::info!(%view, "a new view has started")
            }
            Change::Regency(regency, leader) => {
                tracing::info!(regency, %leader, "new leader")
            }
            Change::Upgraded(rules, since) => {
                tracing::info!(%since, "the ledger has been upgraded to {rules}")
            }
            Change::Paused(why) => {
                tracing::error!(%why, "this member has paused");
                self.halt(format!("this member has paused: {why}"));
            }
            Change::Fault(fault) => {
                // These two kinds also fit a correct member on the other side of a fork.
                let has_evidence = fault.evidence.is_some();
                let is_proved = has_evidence
                    && !matches!(fault.kind, FaultKind::WrongHeader | FaultKind::BadProposal);
                let kind = fault.kind.name();
                tracing::warn!(
                    who = %fault.who, kind, has_evidence, is_proved,
                    "a member violated the protocol"
                );
                if has_evidence {
                    let mut state = self.state();
                    state.faults.push(Arc::new(fault.clone()));
                    state.count_convicted();
                }
            }
            Change::Diverged { ours, certified } => {
                tracing::error!(
                    ?ours,
                    ?certified,
                    "our snapshot differs from the certified one; voting has stopped"
                );
                self.state().halted = Some(of_snapshot(ours, certified));
            }
            Change::Forked { height, culprits } => {
                let why = of_fork(*height, culprits);
                tracing::error!(%why, "the view is dead");
                self.halt(why);
            }
            Change::EngineRefused(why) => {
                tracing::error!(
                    %why,
                    "cannot run the group engine (the configured consensus protocol) in this view"
                );
            }
            Change::Reached(member, true) => {
                tracing::info!(%member, "member is reachable again")
            }
            Change::Reached(member, false) => {
                tracing::warn!(%member, "member is unreachable")
            }
            Change::Lapsed(holder, promise) => {
                let why = format!(
                    "the log was rolled back: member {holder} has {promise} that is missing from \
                     our log. Stop this member and rejoin with a fresh key: consortium rejoin \
                     --dir MEMBER_DIR --api URL --replace-key --start"
                );
                tracing::error!(
                    why = %self.with_dir(&why), "this member has stopped signing"
                );
                self.state().lapsed = Some(why);
            }
            Change::Halted {
                height,
                ours,
                certified,
            } => {
                tracing::error!(
                    %height, ours = %ours.digest(), state = ?ours.state, %certified,
                    "our block differs from the certified one; voting has stopped"
                );
                self.halt(of_block(*height, ours, certified));
            }
        }
    }

    /// Adds a reason why this member has stopped voting. Two reasons can apply at once: if the
    /// chain forked and we executed the losing block, our state has also diverged.
    fn halt(&self, why: String) {
        let halted = &mut self.state().halted;
        *halted = Some(match halted.take() {
            Some(first) => format!("{first}; {why}"),
            None => why,
        });
    }

    /// Records the leader whose proposals we reject because of their timestamps. Logs a warning
    /// once for each such leader.
    pub(crate) fn refuses(&self, untimely: Option<Untimely>) {
        let before = std::mem::replace(&mut self.state().untimely, untimely);
        let logged = before.map(|untimely| untimely.leader);
        let news = untimely.filter(|untimely| logged != Some(untimely.leader));
        if let Some(Untimely { leader, ahead }) = news {
            let seconds = ahead.as_ms() / 1_000;
            tracing::warn!(
                %leader, seconds,
                "rejecting the leader's proposals, because its clock is too far ahead of ours. Run \
                 consortium status to see whose clock is wrong"
            );
        }
    }

    /// Stops the member because of a fatal error. Only the first error is kept.
    pub(crate) fn fail(&self, what: impl ToString) {
        let what = what.to_string();
        tracing::error!(%what, "this member is stopping because of an error");
        self.state().failure.get_or_insert(what);
        self.end();
    }

    /// Like [`SharedStatus::fail`], for a panic of the application. It replaces an earlier error,
    /// because other threads may have failed as soon as the executor was gone.
    pub(crate) fn fail_in_application(&self, what: String) {
        let mut state = self.state();
        state.failure = Some(what.clone());
        state.has_application_failed = true;
        drop(state);
        self.fail(what);
    }

    /// Returns whether the member has stopped because the application panicked.
    pub(crate) fn has_application_failed(&self) -> bool {
        self.state().has_application_failed
    }

    /// Stops the member and requests that it be started again.
    pub(crate) fn restart(&self) {
        self.state().restarts = true;
        self.end();
    }

    /// Returns whether a restart was requested.
    pub(crate) fn restarts(&self) -> bool {
        self.state().restarts
    }

    /// Returns whether the member is shutting down.
    pub(crate) fn is_ending(&self) -> bool {
        *self.ending.borrow()
    }

    /// Tells all threads to shut down.
    pub(crate) fn end(&self) {
        self.ending.send_replace(true);
    }

    /// Returns the replica's overview, and the amount of output that is waiting for the log.
    pub(crate) fn overview(&self) -> (Overview, usize) {
        let state = self.state();
        (state.overview.clone(), state.held)
    }

    /// Returns the probability that a final block is wrong, if the group engine has one.
    pub(crate) fn chance(&self) -> Option<Chance> {
        let overview = &self.state().overview;
        overview.finality.chance(overview.participants)
    }

    /// Returns the newest applied block.
    pub(crate) fn tip(&self) -> Tip {
        self.state().tip.clone()
    }

    /// Publishes the accounts' use of the table of remembered transactions, once for each height.
    pub(crate) fn count_remembered(&self, ledger: &Ledger) {
        let height = Some(ledger.height());
        if self.state().remembered.0 != height {
            let counted = ledger.remembered_by_account();
            let ids = ledger.ids_by_account();

            let mut state = self.state();
            state.remembered = (height, counted);
            state.ids = ids;
        }
    }

    /// Publishes the cost to which clients should limit their signed groups, if there is one.
    pub(crate) fn suggest_group_cost(&self, cost: Option<u64>) {
        self.state().group_cost = cost;
    }

    pub(crate) fn suggested_group_cost(&self) -> Option<u64> {
        self.state().group_cost
    }

    /// Returns the number of ids of each account that has any.
    pub(crate) fn ids(&self) -> BTreeMap<String, u64> {
        self.state().ids.clone()
    }

    /// Returns the accounts' use of the table of remembered transactions.
    pub(crate) fn remembered(&self) -> Vec<Remembered> {
        self.state().remembered.1.clone()
    }

    /// Returns the newest certified block.
    pub(crate) fn newest_certified(&self) -> Option<Certified> {
        self.state().certified.clone()
    }

    /// Returns the newest certified block that has a state root.
    pub(crate) fn provable(&self) -> Option<Certified> {
        self.state().provable.clone()
    }

    /// Returns the faults for which there is evidence.
    pub(crate) fn faults(&self) -> Vec<Arc<Fault>> {
        self.state().faults.clone()
    }

    /// Returns the committee members against which there is evidence from the current view.
    pub(crate) fn convicted(&self) -> BTreeSet<MemberId> {
        self.state().convicted()
    }

    /// Returns what this member tells its peers about itself.
    pub(crate) fn report(&self) -> Report {
        let state = self.state();
        Report {
            height: state.tip.header.height,
            is_halted: state.halted.is_some() || state.lapsed.is_some(),
            version: Some(env!("CARGO_PKG_VERSION").into()),
        }
    }

    /// Restores the faults and the uncertified headers that were recovered from the log.
    pub(crate) fn restore(&self, faults: Vec<Fault>, uncertified: Vec<Header>) {
        let mut state = self.state();
        let uncertified = uncertified.into_iter();
        state.uncertified = uncertified.map(|header| (header.height, header)).collect();

        // A fault appears twice in the log if it was copied to a newer file before pruning.
        for fault in faults {
            if !state.faults.iter().any(|held| **held == fault) {
                state.faults.push(Arc::new(fault));
            }
        }
        state.count_convicted();
    }

    /// Returns the height of the newest applied block, and the membership list as of that block.
    pub(crate) fn register(&self) -> (Height, Arc<Register>) {
        let state = self.state();
        (state.tip.header.height, Arc::clone(&state.register))
    }

    /// Returns why this member has stopped voting, if its state diverged or the chain forked.
    pub(crate) fn halted(&self) -> Option<String> {
        self.state().halted.clone()
    }

    /// Records how long it took to write a snapshot.
    pub(crate) fn snapshotted(&self, seconds: f64) {
        self.state().snapshot_seconds = seconds;
    }

    /// Returns the duration of the last snapshot in seconds, or 0 if this process has taken none.
    pub(crate) fn snapshot_seconds(&self) -> f64 {
        self.state().snapshot_seconds
    }

    /// Returns why this member has stopped signing, if its log was rolled back.
    pub(crate) fn lapsed(&self) -> Option<String> {
        self.state().lapsed.clone()
    }

    /// Returns the error that stopped the member, if any.
    pub(crate) fn failure(&self) -> Option<String> {
        self.state().failure.clone()
    }

    /// Returns a channel for watching the number of executed transactions.
    pub(crate) fn executed(&self) -> watch::Receiver<u64> {
        self.executed.subscribe()
    }

    /// Returns a channel that becomes true at shutdown.
    pub(crate) fn ending(&self) -> watch::Receiver<bool> {
        self.ending.subscribe()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The advice for a member whose state has diverged.
const REPAIR: &str = "this member has stopped signing. Stop it, then fetch the state from the \
    others with: consortium rejoin --dir MEMBER_DIR --api URL --replace-data --start";

/// Explains this member's removal to its operator.
pub(crate) fn of_removal(removal: &Removal) -> String {
    if let Cause::NewIdentity(_) = removal.cause {
        return format!(
            "this member was {removal}. If the new key is in its directory, it now restarts with \
             that key. Otherwise stop it"
        );
    }
    format!(
        "this member was {removal}. It receives no further blocks. Keep it running while \
         `consortium status` warns of forgettable values, or if it has been admitted again since. \
         Otherwise stop it. To apply again, run `consortium member join --dir MEMBER_DIR --api \
         URL` with the URL of a current member, and then start it again"
    )
}

/// Explains to the operator that two blocks were certified at one height.
fn of_fork(height: Height, culprits: &[consortium_committee::MemberId]) -> String {
    let culprits: Vec<String> = culprits.iter().map(ToString::to_string).collect();
    format!(
        "the committee certified two blocks at height {height}, and {} signed both. This \
         committee can no longer be trusted, so create a successor ledger without those \
         members",
        culprits.join(", ")
    )
}

/// Explains to the operator that one of our blocks differs from the certified one.
fn of_block(height: Height, ours: &Header, certified: &Digest) -> String {
    let mut what = format!("our state diverged from the ledger at height {height}");

    // Show the two digests only if they are comparable. `ours` may already be the header of a later
    // block, and the certified digest is zero if it is unknown.
    if ours.height == height && *certified != Digest::ZERO {
        what += &format!(
            ": our block is {}, but the certified one is {certified}",
            ours.digest()
        );
    }
    if let Some(root) = ours.state
        && ours.height == height
    {
        what += &format!("; our state root is {root}");
    }

    format!("{what}; {REPAIR}")
}

/// Explains to the operator that one of our snapshots differs from the certified one.
fn of_snapshot(ours: &Taken, certified: &Taken) -> String {
    let what = differing(ours, certified);
    format!(
        "{what}; to find the snapshot segment that differs, run consortium checkpoint verify --api \
         with the URLs of all members; {REPAIR}"
    )
}

/// Describes which aspect of our snapshot differs from the certified one.
pub(crate) fn differing(ours: &Taken, certified: &Taken) -> String {
    let (what, first) = if ours.header != certified.header {
        ("chain", "")
    } else if ours.state == certified.state {
        (
            "cut",
            "; first install the same version that the other members run",
        )
    } else {
        ("state", "")
    };

    format!(
        "the {what} of our snapshot at height {} differs from the certified one (manifest {}, \
         certified {}){first}",
        certified.height, ours.manifest, certified.manifest
    )
}
