//! Orders blocks without a leader, using HoneyBadger.
//!
//! For each height, every committee member submits a *contribution*, which lists the batches that
//! it wants ordered. The engine agrees on n − f of the contributions. The `contribution` module
//! turns them into a proposal, which is then executed and certified like any other. The state
//! machines in `fsm` order nothing in this mode, but still track the member's role and check for a
//! rolled-back log.
//!
//! Invariants:
//! - No decision depends on a timer.
//! - A member contributes to a height only after the previous height is certified. A member that
//!   falls behind can therefore always fetch the blocks that it missed.

mod contribution;

use bytes::Bytes;
use consortium_blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium_blocks::{Body, FORMAT_VERSION, Proposal};
use consortium_committee::{Height, MemberId, View};
use consortium_consensus::{
    Engine, EngineChoice, EngineInput, EngineOutput, EngineSetup, Item, MakeError, Mark,
    Participant,
};
use consortium_crypto::{Digest, Domain, Hasher, PublicKey};
use consortium_machine::{Time, To};

use self::contribution::{BATCHES_MAX, Contribution};
use super::blocks::apply::{Source, named};
use super::blocks::plugins::PlugError;
use super::catchup::FETCH_BYTES;
use super::contract::{Change, Event, Timer};
use super::gate::participants;
use super::hosted::Hosted;
use super::journal::{Journal, Owner};
use super::message::Message;
use super::replica::{Consortium, Options, Out, Restored};

/// An engine that agrees on a subset of the committee members' contributions to a block.
#[derive(Clone, Copy)]
struct Subsets {
    name: &'static str,
    make: fn(EngineSetup) -> Result<Box<dyn Engine>, MakeError>,
    /// Returns the height that one of the engine's messages is about.
    height_of: fn(&[u8]) -> Option<u64>,
}

const ENGINES: &[Subsets] = &[
    #[cfg(feature = "hbbft")]
    Subsets {
        name: "honeybadger",
        make: |setup| consortium_consensus::honeybadger::subsets_of(setup, contribution::BYTES_MAX),
        height_of: consortium_consensus::honeybadger::open_place,
    },
];

/// The committee's engine, and its progress in the current view.
pub(crate) struct Leaderless {
    subsets: Subsets,
    /// The committee members with their identity keys. The engine signs with identity keys instead
    /// of consensus keys. A consensus key may be used only by the `Voter`, which guards against
    /// double signing.
    seats: Vec<Participant>,
    pub(crate) engine: Hosted,
    pub(crate) journal: Journal,
    /// The last height that the engine emitted or started from, or `None` if there is no engine.
    emitted: Option<Height>,
    /// The engine's newest output, which is kept until the previous block has executed. Older
    /// outputs can be dropped, because their blocks are certified and can be fetched from another
    /// member.
    agreed: Option<Item>,
    /// The last height to which we contributed.
    contributed: Height,
    /// The last height on which another committee member has started to work.
    begun: Height,
}

impl Leaderless {
    /// Restores the state for a leaderless committee, or returns `None` if the committee has a
    /// leader. Fails if the engine is unknown, there are too many founders, or the journal is
    /// invalid.
    pub(crate) fn restore(
        options: &Options,
        restored: &Restored,
    ) -> Result<Option<Self>, PlugError> {
        let name = choice(options)?.plugin.name;
        let Some(&subsets) = ENGINES.iter().find(|one| one.name == name) else {
            return Ok(None);
        };
        let most = options.genesis.parameters.members_max();
        if let Some(most) = most.filter(|most| options.genesis.founders.len() > *most) {
            return Err(PlugError::new(format!(
                "a ledger without a leader can have at most {most} members"
            )));
        }
        let (view, journal) = (&restored.view, &restored.journal);
        let founders = options.genesis.founders.iter().map(|one| one.identity);
        let restored = Self {
            subsets,
            seats: seats(view, founders.chain(restored.listed.iter().copied())),
            engine: Hosted::new(Owner::Committee),
            journal: Journal::new(Owner::Committee, view.id(), journal),
            emitted: None,
            agreed: None,
            contributed: Height(0),
            begun: Height(0),
        };
        restored.make(options, view, view.opening().height)?;
        Ok(Some(restored))
    }

    /// Discards the engine and its journal at the start of a new view.
    pub(crate) fn enter(&mut self, view: &View, listed: &[PublicKey]) {
        self.seats = seats(view, listed.iter().copied());
        self.engine.replace(None);
        self.journal = Journal::new(Owner::Committee, view.id(), &[]);
        (self.emitted, self.agreed, self.begun) = (None, None, Height(0));
    }

    fn make(
        &self,
        options: &Options,
        view: &View,
        above: Height,
    ) -> Result<Box<dyn Engine>, PlugError> {
        let mut name = Hasher::new(Domain::Chain);
        name.update(b"committee engine")
            .update(view.chain().as_bytes());
        let chain = name.update(&view.id().0.to_le_bytes()).finish();
        name.update(&options.seed).update(&above.0.to_le_bytes());
        let setup = EngineSetup {
            chain,
            participants: self.seats.clone(),
            me: view.seat_of(&options.me).map(|_| options.me),
            secret: Some(options.identity.clone()),
            verifier: options.verifier,
            seed: name.finish().0,
            emitted: Mark {
                place: above.0,
                digest: Digest::ZERO,
            },
            journal: self.journal.contents(),
        };
        let mut engine = (self.subsets.make)(setup).map_err(PlugError::new)?;
        engine
            .configure(&choice(options)?.parameters)
            .map_err(PlugError::new)?;
        Ok(engine)
    }
}

fn seats(view: &View, identities: impl Iterator<Item = PublicKey>) -> Vec<Participant> {
    participants(identities.filter(|key| view.seat_of(&MemberId::of(key)).is_some()))
}

fn choice(options: &Options) -> Result<EngineChoice<'_>, PlugError> {
    EngineChoice::parse(&options.genesis.parameters.committee_engine).map_err(PlugError::new)
}

impl Consortium {
    /// Does whatever the last input has made possible: restarts the engine if it is behind the
    /// certified height, contributes, and applies an agreed block.
    pub(crate) fn order_without_leader(&mut self, now: Time, out: &mut Out) {
        let certified = self.certified();
        let Some(leaderless) = &mut self.leaderless else {
            return;
        };
        if !self.ordering.normal_state().votes() || self.handover.is_between() {
            leaderless.emitted = None;
            return leaderless.engine.replace(None);
        }
        leaderless.journal.settle(certified);
        if leaderless.emitted < Some(certified) {
            (leaderless.emitted, leaderless.contributed) = (Some(certified), certified);
            match leaderless.make(&self.options, &self.view, certified) {
                Ok(engine) => leaderless.engine.replace(Some(engine)),
                Err(error) => out.emit(Event::Changed(Change::EngineRefused(error.to_string()))),
            }
            self.drive_committee(now, EngineInput::Start, out);
        }
        if self.is_contribution_due() {
            self.contribute(now, certified.next(), out);
        }
        self.decide(out);
        self.apply(now, out);
    }

    /// Handles a message from another committee member's engine.
    pub(crate) fn hear_committee(
        &mut self,
        now: Time,
        from: MemberId,
        bytes: Bytes,
        out: &mut Out,
    ) {
        let near = self.certified().plus(2);
        let Some(leaderless) = &mut self.leaderless else {
            return;
        };
        let height = (leaderless.subsets.height_of)(&bytes).map(Height);
        if let Some(height) = height.filter(|height| *height <= near) {
            leaderless.begun = leaderless.begun.max(height);
        }
        self.drive_committee(now, EngineInput::Message { from, bytes }, out);
    }

    /// Passes one input to the engine and executes its outputs.
    pub(crate) fn drive_committee(&mut self, now: Time, input: EngineInput, out: &mut Out) {
        if let Some(leaderless) = &mut self.leaderless {
            let outputs = leaderless.engine.handle(now, input);
            self.obey_committee(now, outputs, out);
        }
    }

    /// Executes the engine's outputs.
    pub(crate) fn obey_committee(&mut self, now: Time, outputs: Vec<EngineOutput>, out: &mut Out) {
        for output in outputs {
            match output {
                EngineOutput::Save(record) => out.save(self.leaderless().journal.append(record)),
                EngineOutput::Send { to, bytes } => {
                    let to = if to == To::Members { To::Committee } else { to };
                    out.send(to, Message::Committee(self.view.id(), bytes));
                }
                EngineOutput::Arm { timer, after } => out.arm(Timer::Committee(timer), after),
                EngineOutput::Cancel(timer) => out.cancel(Timer::Committee(timer)),
                EngineOutput::Emit(agreed) => {
                    self.leaderless().emitted = Some(Height(agreed.item.place));
                    self.leaderless().agreed = Some(agreed.item);
                    self.decide(out);
                }
                EngineOutput::Fault(fault) => self.on_engine_fault(now, &fault, out),
            }
        }
    }

    pub(crate) fn leaderless(&mut self) -> &mut Leaderless {
        self.leaderless
            .as_mut()
            .expect("this method must only be called if the committee is leaderless")
    }

    fn is_contribution_due(&mut self) -> bool {
        let certified = self.certified();
        let Leaderless {
            contributed, begun, ..
        } = *self.leaderless();
        if contributed > certified {
            return false;
        }
        let is_next = self.chain.reach() == certified;
        let has_work = self.pool.has_ready() || self.needs_successor() || self.may_pass();
        begun > certified || is_next && (has_work || self.control_due().is_some())
    }

    fn contribute(&mut self, now: Time, height: Height, out: &mut Out) {
        let control = self.control_due();
        let contribution = Contribution {
            timestamp_us: self.timestamp(now),
            batches: self
                .pool
                .in_turn(if control.is_some() { 0 } else { BATCHES_MAX }),
            control,
        };
        if height > self.chain.reach() {
            // Mark the batches as proposed, so that the pool keeps them.
            let digests: Vec<Digest> = contribution.batches.iter().map(|one| one.0).collect();
            self.pool.mark_proposed(height, &digests);
        }
        self.on_proposed(height, false, false);
        self.leaderless().contributed = height;
        let payload = Bytes::from(codec::encode(&contribution));
        let item = Item {
            place: height.0,
            digest: Digest::of(Domain::Proposal, &payload),
            payload,
        };
        self.drive_committee(now, EngineInput::Submit(item), out);
    }

    /// Builds the next block from its agreed contributions. This waits until the previous block is
    /// applied, because a proposed control block, such as a reconfiguration, is checked against the
    /// ledger's state.
    fn decide(&mut self, out: &mut Out) {
        let height = self.chain.ledger.height().next();
        let Some(item) = self
            .leaderless()
            .agreed
            .take_if(|item| item.place <= height.0)
        else {
            return;
        };
        if item.place < height.0 || self.chain.reach() >= height || self.handover.has_last() {
            return; // We have already fetched the block, or the view has ended.
        }
        let all: Result<Vec<(MemberId, Bytes)>, _> =
            codec::decode(&item.payload, ENCODED_BYTES_MAX);
        let all = all.expect("the agreed contributions must decode within the size limit");
        let all: Vec<_> = all.iter().map(|(_, one)| Contribution::read(one)).collect();
        // Members may have contributed different valid control blocks, such as reconfigurations.
        // The member whose block we try first rotates with the height.
        let in_turn = all
            .iter()
            .cycle()
            .skip(height.0 as usize % all.len())
            .take(all.len());
        let mut controls = in_turn.filter_map(|one| one.control.as_ref());
        let control = controls.find(|body| self.has_effect(body, height)).cloned();
        let batches = || Body::Transactions(contribution::batches(&all, self.view.sizes().f));
        let body = control.unwrap_or_else(batches);
        self.pool.mark_proposed(height, &named(&body));
        if body == Body::Transactions(Vec::new()) {
            self.spread_passed(out);
        }
        let proposal = Proposal {
            version: FORMAT_VERSION,
            chain: *self.view.chain(),
            view: self.view.id(),
            height,
            timestamp_us: contribution::timestamp_us(&all),
            is_sealed: true,
            body,
            carried: None,
        };
        self.chain
            .pending
            .insert(height, Source::Decided(Box::new(proposal)));
    }

    /// Returns whether `body` is a valid body for a control block, such as a reconfiguration, and
    /// would take effect. Choosing one that has no effect would waste a block.
    fn has_effect(&self, body: &Body, height: Height) -> bool {
        let holds = |checks: Vec<_>| self.options.verifier.all_valid(&checks);
        body.is_control()
            && body.check().is_ok()
            && Proposal::control_checks(body, &self.view, height).is_ok_and(holds)
            && self.chain.ledger.effective(body.clone()).is_control()
    }

    /// After an empty block, retransmits the batches that a quorum has acknowledged. This is needed
    /// because faulty members may have acknowledged a batch without storing it. Without the
    /// retransmission, too few members might propose that batch for it to be included, and every
    /// later block would be empty too.
    fn spread_passed(&self, out: &mut Out) {
        for digest in named(&Body::Transactions(self.pool.pick(FETCH_BYTES, usize::MAX))) {
            if let Some(batch) = self.pool.get(&digest) {
                out.send(To::Committee, Message::Batch(batch.bytes.clone()));
            }
        }
    }
}
