//! Restores the replica from its log, answers queries about its state, and saves that state again
//! so that old log files can be deleted.

use std::sync::Arc;

use consortium_blocks::body::Reconfiguration;
use consortium_blocks::{CheckedBatch, Genesis, Header};
use consortium_committee::{Certificate, Height, MemberId, Opening, Seat, View, Voter};
use consortium_consensus::Finality;
use consortium_crypto::{Digest, PublicKey, SecretKey, Verified, Verifier};
use consortium_fsm::{self as fsm, Ordering, PaceOptions, Resumed};
use consortium_machine::{Span, Time};
use consortium_membership::{List, Roster};

use super::time_limits::TimeLimits;
use super::{Consortium, Out};
use crate::blocks::chain::Chain;
use crate::blocks::pacing::Pacing;
use crate::blocks::plugins::{DirectEngine, PlugError, check_committee_engine};
use crate::blocks::seals::Seals;
use crate::blocks::spread::Spreading;
use crate::catchup::anchor_votes::AnchorVotes;
use crate::catchup::machine::CatchUp;
use crate::checkpoints::Checkpoints;
use crate::contract::{Event, Fault, Record};
use crate::faults::Faults;
use crate::forks::Witnessed;
use crate::gate::Gate;
use crate::hosted_overlay::HostedOverlay;
use crate::leaderless::Leaderless;
use crate::ledger::Ledger;
use crate::log_replay::held_by;
use crate::message::FrameChecker;
use crate::own_delays::OwnDelays;
use crate::pool::Pool;
use crate::pool::dissemination::Dissemination;
use crate::views::Handover;
use crate::views::lost_seats::Vacancies;
use crate::views::peers_ahead::PeersAhead;
use crate::wall_clock::WallClock;
use crate::{MemoryUse, Overview, RoundCounts, Untimely, pool};

/// The configuration of a replica.
#[derive(Clone, Debug)]
pub struct Options {
    /// This member's ID.
    pub me: MemberId,
    /// The ledger's genesis file.
    pub genesis: Genesis,
    /// The signature scheme.
    pub verifier: Verifier,
    /// This member's identity key, which signs the messages of the overlay and the engines.
    pub identity: SecretKey,
    /// The name of the overlay.
    pub overlay: String,
    /// The seed for all of the replica's randomness.
    pub seed: [u8; 32],
    /// See [`consortium_overlays::OverlaySetup::first_counter`].
    pub first_counter: u64,
    /// The timing parameters that decide when a leader is suspected, such as the limits of the
    /// progress timeout.
    pub pace: PaceOptions,
    /// See [`fsm::Options::resend`].
    pub resend: Span,
    /// Whether the driver can create keys for later views. If not, the replica proposes no control
    /// blocks, such as reconfigurations.
    pub makes_keys: bool,
}

impl Options {
    /// Returns the checker for frames that are received in `view`.
    pub(crate) fn frame_checker(&self, view: &View) -> FrameChecker {
        FrameChecker {
            view: view.clone(),
            bounds: self.genesis.parameters.bounds(),
            ahead_max: self.genesis.parameters.ahead_max,
            verifier: self.verifier,
        }
    }

    /// Returns the options of the consensus state machines, which are the same in every view.
    pub(crate) fn ordering(&self) -> fsm::Options {
        let parameters = &self.genesis.parameters;
        fsm::Options {
            window: parameters.window.into(),
            ahead_max: parameters.ahead_max.into(),
            resend: self.resend,
            pace: self.pace,
        }
    }
}

/// Returns `view` with the rules of ordering that `ledger` had when the view began.
pub(super) fn with_ordering_rules(view: &View, ledger: &Ledger) -> View {
    let is_allowed = ledger.register().allows_unanimity(view.id());
    view.clone().unanimous(is_allowed)
}

/// The state that was recovered from disk, from which a replica starts.
#[derive(Debug)]
pub struct Restored {
    /// The ledger after the last block in the log.
    pub ledger: Ledger,
    /// The current view. Each view after the first starts with a reconfiguration block, and becomes
    /// current once that block's certificate is durable.
    pub view: View,
    /// The certificate that opened the view, or `None` in view 0.
    pub opened: Option<Certificate>,
    /// The members' identity keys in the block that opened the view. It is empty in view 0.
    pub listed: Vec<PublicKey>,
    /// The last block of the view, if it is applied but its certificate is not durable yet.
    pub ending: Option<(Opening, Box<Reconfiguration>)>,
    /// Our vote signer, with its earlier votes restored. It is `None` if we are not on the
    /// committee or lack our consensus key.
    pub voter: Option<Voter>,
    /// The newest block certificate of the view.
    pub certificate: Option<Certificate>,
    /// For each applied block at or above the certificate's height: its height, its header digest,
    /// and whether it is sealed (the committee signs its header).
    pub recent: Vec<(Height, Digest, bool)>,
    /// The headers of the applied blocks above the certificate.
    pub headers: Vec<Header>,
    /// The saved proposals for heights above the certificate.
    pub payloads: Vec<(Height, fsm::Payload)>,
    /// The saved decisions for heights above the certificate.
    pub decisions: Vec<Certificate>,
    /// The engines' journal records, in order.
    pub journal: Vec<bytes::Bytes>,
    /// The saved faults of other members.
    pub faults: Vec<Fault>,
    /// The saved batches that are not in any applied block.
    pub batches: Vec<Verified<CheckedBatch>>,
    /// The digests of recently committed batches, so that they are not ordered again.
    pub committed: Vec<Digest>,
}

/// The maximum total size of the batches that are rewritten to the log before old log files are
/// deleted. It is limited because outgoing votes must wait for these writes.
const RESAVED_BYTES: usize = 8 << 20;

impl Consortium {
    /// Creates a replica from the recovered state. It is inactive until it receives
    /// `Command::Start`.
    ///
    /// # Errors
    ///
    /// Returns [`PlugError`] if an engine or the overlay is unknown or cannot be created.
    pub fn new(options: Options, restored: Restored, now: Time) -> Result<Self, PlugError> {
        let gate = Gate::restore(&options, &restored)?;
        let leaderless = Leaderless::restore(&options, &restored)?;
        let view = restored.view;
        let newest = restored.certificate.as_ref().or(restored.opened.as_ref());
        check_committee_engine(&options.genesis.parameters.committee_engine)?;
        let overlay = HostedOverlay::make(&options)?;
        let direct_engine = match gate {
            Some(_) => None,
            None => Some(DirectEngine::new(&options, newest, restored.journal)?),
        };

        let mut witnessed = Witnessed::default();
        if let Some(certificate) = &restored.certificate {
            witnessed.keep(certificate, certificate.ballot.height);
        }

        let parameters = &options.genesis.parameters;
        let ordering = options.ordering();
        let has_key = restored.voter.is_some();
        let ordering_view = with_ordering_rules(&view, &restored.ledger);
        let resumed = Resumed {
            voter: restored.voter,
            certificate: restored.certificate,
            applied: restored.ledger.height(),
            payloads: restored.payloads,
            decisions: restored.decisions,
            is_fresh: false,
        };

        let pool_options = pool::Options {
            me: options.me,
            members_count: options.genesis.founders.len(),
            batch_bytes_max: parameters.batch_bytes_max as usize,
            window: parameters.window.into(),
        };
        let ledger = restored.ledger.with_verifier(options.verifier);
        let list = List::of(ledger.register(), ledger.height()).map_err(PlugError::new)?;
        let mut pool = Pool::new(pool_options, &view);
        pool.use_names(ledger.register());
        pool.remember(restored.committed);

        // Keep every batch that an unapplied proposal refers to, even if executing the batch would
        // have no effect. The proposal may still be decided, and if we are the only committee
        // member, no peer could send us the batch again.
        let open = held_by(&resumed.payloads).split_off(&ledger.height().next());
        for (height, digests) in open {
            pool.mark_proposed(height, &digests);
        }
        for batch in restored.batches {
            // If the committee is leaderless, keep all batches. The consensus engine's journal may
            // refer to any of them, and only the engine can read that journal.
            if leaderless.is_some() || !ledger.has_settled(&batch) {
                pool.restore(batch, now);
            } else {
                pool.add_settled(options.me, &batch, now);
            }
        }

        Ok(Self {
            ordering: Ordering::new(ordering_view, ordering, resumed).led(leaderless.is_none()),
            chain: Chain::new(ledger, restored.recent),
            seals: Seals::default(),
            pacing: Pacing::new(options.genesis.parameters.window),
            own_delays: OwnDelays::default(),
            extra_work: Vec::new(),
            began_at: now,
            applied_at: now,
            catchup: CatchUp::in_view(options.me, &view, has_key),
            overlay,
            direct_engine,
            spreading: Spreading::default(),
            gate,
            leaderless,
            witnessed,
            roster: Roster::new(list),
            pool,
            view,
            options,
            faults: Faults::restore(&restored.faults),
            handover: Handover::new(restored.opened, restored.ending),
            vacancies: Vacancies::default(),
            peers_ahead: PeersAhead::default(),
            checkpoints: Checkpoints::default(),
            anchors: AnchorVotes::default(),
            wall: WallClock::default(),
            time_limits: TimeLimits::default(),
            dissemination: Dissemination::default(),
            reported_work: fsm::Work::default(),
            decisions: Vec::new(),
            rounds: RoundCounts::default(),
        })
    }

    /// Writes the records that are still needed to the log again, because old log files are about
    /// to be deleted.
    pub(super) fn resave(&mut self, number: u64, out: &mut Out) {
        self.save_again(out);

        // Rewrite the oldest batches first, because they are in the oldest log files, which are
        // next to be deleted. A file cannot be deleted while it holds the only saved copy of a
        // batch that is still in the pool.
        let held: Vec<Digest> = self.pool.held().collect();
        let mut bytes = 0;
        for batch in held.iter().filter_map(|digest| self.pool.get(digest)) {
            bytes += batch.bytes.len();
            if bytes > RESAVED_BYTES {
                break;
            }
            out.save(Record::Batch(batch.bytes.clone()));
        }

        out.emit(Event::Resaved(number, held));
    }

    /// Writes every record that a restart needs to the log again, except for blocks and batches.
    pub(super) fn save_again(&self, out: &mut Out) {
        let view = self.view.id();
        let certificates = [self.handover.opened(), self.ordering.certificate()];
        for certificate in certificates.into_iter().flatten() {
            out.save(Record::Certificate(certificate.clone()));
        }

        for record in self.ordering.holdings() {
            out.save(match record {
                fsm::Record::Voter(record) => Record::Voter(view, record),
                fsm::Record::Payload(height, payload) => Record::Payload(height, payload),
                fsm::Record::Decision(certificate) => Record::Decision(certificate),
            });
        }

        for fault in self.faults.durable() {
            out.save(Record::Fault(fault.clone()));
        }

        if let Some(engine) = &self.direct_engine {
            engine.save_again(out);
        }
        if let Some(leaderless) = &self.leaderless {
            leaderless.save_again(out);
        }
        if let Some(gate) = &self.gate {
            gate.save_again(out);
        }
    }

    /// Returns the ledger as of the last applied block.
    pub fn ledger(&self) -> &Ledger {
        self.chain.ledger()
    }

    /// Returns this member's ID.
    pub fn me(&self) -> MemberId {
        self.options.me
    }

    /// Returns the current view.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the roster, which provides the ledger's membership list and its changes.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Returns the checker for frames that are received in the current view.
    pub fn frame_checker(&self) -> FrameChecker {
        self.options.frame_checker(&self.view)
    }

    /// Returns the newest block certificate. At the start of a view, that is the one that opened
    /// it.
    pub fn certificate(&self) -> Option<&Certificate> {
        self.ordering.certificate().or(self.handover.opened())
    }

    /// Returns the newest height that is both certified and applied.
    pub fn certified(&self) -> Height {
        let opening = self.view.opening().height;
        self.certificate()
            .map_or(opening, |held| held.ballot.height)
    }

    /// Returns a height above which we have signed no header, in this view or an earlier one. It is
    /// that of our highest PERSIST vote, or the certified height if that is higher.
    ///
    /// Returns `None` unless we vote, because only then has a quorum confirmed that our log is
    /// complete.
    pub fn signed_height(&self) -> Option<Height> {
        let voter = self.ordering.voter()?;
        if !self.ordering.normal_state().votes() || self.handover.is_between() {
            return None;
        }

        // The voter forgets only those votes that a certificate covers.
        let highest = voter.seals().map(|(height, _)| height).max();
        Some(highest.unwrap_or_default().max(self.certified()))
    }

    /// Returns whether we vote, or may do so as soon as a quorum has responded or the next view has
    /// begun.
    pub fn expects_to_vote(&self) -> bool {
        if self.chain.has_halted() || self.is_paused() {
            return false;
        }

        let is_wiped = matches!(self.ordering.normal_state(), fsm::NormalState::Wiped {});
        self.handover.is_between() || (self.ordering.has_voter() && !is_wiped)
    }

    /// Returns our index in the committee, if we are on it.
    pub(super) fn seat(&self) -> Option<Seat> {
        self.view.seat_of(&self.options.me)
    }

    /// Returns the leader of the current term.
    pub fn leader(&self) -> Option<MemberId> {
        self.view.member(self.ordering.regency().1)
    }

    /// Records the wall clock time (`wall`) that corresponds to the monotonic time `now`. Until
    /// this is called, the two clocks are assumed to be equal.
    pub fn set_wall(&mut self, now: Time, wall: Time) {
        self.wall.set(now, wall);
    }

    /// Records the latest time that is known to have been reached. Until this is called, every
    /// reading of the wall clock counts as plausible.
    pub fn set_trusted_time(&mut self, trusted: Time) {
        self.wall.set_trusted(trusted);
    }

    /// Records that the log has begun its next write, or has none left. If a write stalls, we give
    /// the leader that much longer.
    pub fn on_log(&mut self, now: Time, is_writing: bool) {
        self.own_delays.on_log(now, is_writing);
    }

    /// Returns the leader and its clock skew, if the last new proposal was rejected for its
    /// timestamp.
    pub fn untimely(&self) -> Option<Untimely> {
        self.wall.untimely()
    }

    /// Returns a summary of the replica's state.
    pub fn overview(&self) -> Overview {
        let role = match self.seat() {
            None => "observer",
            Some(_) if self.ordering.is_leading() => "leader",
            Some(_) => "follower",
        };

        let direct = self.direct_engine.as_ref();
        let direct = direct.map_or(Finality::Certificate, DirectEngine::finality);
        let (finality, participants) = match &self.gate {
            Some(gate) => (gate.finality(), gate.sizes().n),
            None => (direct, self.options.genesis.founders.len()),
        };

        let leader = match self.leaderless {
            Some(_) => None,
            None => self.leader(),
        };
        let announced = match &self.ledger().views().announced {
            Some(announced) => announced.committee.clone(),
            None => Vec::new(),
        };

        Overview {
            finality,
            participants,
            role,
            state: self.state_name(),
            regency_state: self.ordering.regency_state(),
            height: self.chain.height(),
            certified: self.certified(),
            view: self.view.id().0,
            regency: self.ordering.regency().0,
            leader,
            view_state: self.ordering.view_state().0,
            connected: self.ordering.view_state().1,
            keys: self.ordering.next_keys(),
            losses: self.vacancies.losses().clone(),
            faults: self.faults.counts().clone(),
            pool: self.pool.overview(),
            snapshots: self.chain.ledger().snapshots(),
            consents: Arc::clone(self.ledger().consents()),
            announced,
            rounds: self.rounds,
        }
    }

    /// Returns the current counts.
    pub fn memory_use(&self) -> MemoryUse {
        MemoryUse {
            heights: self.ordering.open_heights(),
            seals: self.seals.heights(),
            certificates: self.seals.kept(),
            waiting: self.catchup.waiting().count(),
            snapshots: self.checkpoints.kept(),
            anchors: self.anchors.kept(),
        }
    }
}
