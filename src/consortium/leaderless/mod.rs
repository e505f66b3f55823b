//! Orders blocks without a leader, using HoneyBadger.
//!
//! For each height, every committee member submits a *contribution*, which lists the batches that
//! it wants ordered. The engine agrees on n − f of the contributions. The `contribution` module
//! turns them into a proposal, which is then executed and certified like any other. The state
//! machines in `fsm` order nothing in this mode, but still track the member's role and check for a
//! rolled-back log.
//!
//! Invariants:
//! - No decision depends on a timer. Enforced by `decide`.
//! - A member contributes to a height only after the previous height is certified. A member that
//!   falls behind can therefore always fetch the blocks that it missed. Enforced by
//!   `order_without_leader`.

mod contribution;

use bytes::Bytes;
use consortium_blocks::codec::ENCODED_BYTES_MAX;
use consortium_blocks::{Body, FORMAT_VERSION, Proposal, codec};
use consortium_committee::{Height, MemberId, View};
use consortium_consensus::{
    Engine, EngineChoice, EngineSetup, Item, JournalRecord, MakeError, Mark, Participant,
};
use consortium_crypto::{Digest, Domain, Hasher, PublicKey, Verifier};
use consortium_machine::To;

use self::contribution::{BATCHES_MAX, Contribution};
use crate::blocks::chain::{Chain, named};
use crate::blocks::plugins::PlugError;
use crate::catchup::FETCH_BYTES;
use crate::contract::{Change, Event};
use crate::gate::participants;
use crate::hosted::Hosted;
use crate::journal::{Journal, Owner};
use crate::ledger::Ledger;
use crate::message::Message;
use crate::pool::Pool;
use crate::replica::{Options, Out, Restored};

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
    engine: Hosted,
    journal: Journal,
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
        let Some(&subsets) = ENGINES.iter().find(|engine| engine.name == name) else {
            return Ok(None);
        };

        if let Some(most) = options.genesis.parameters.members_max()
            && options.genesis.founders.len() > most
        {
            return Err(PlugError::new(format!(
                "a ledger without a leader can have at most {most} members"
            )));
        }

        let view = &restored.view;
        let founders = options
            .genesis
            .founders
            .iter()
            .map(|founder| founder.identity);
        let leaderless = Self {
            subsets,
            seats: seats(view, founders.chain(restored.listed.iter().copied())),
            engine: Hosted::new(Owner::Committee),
            journal: Journal::new(Owner::Committee, view.id(), &restored.journal),
            emitted: None,
            agreed: None,
            contributed: Height(0),
            begun: Height(0),
        };

        // Create an engine only to check that this is possible. `follow` creates the one that runs.
        leaderless.make(options, view, view.opening().height)?;
        Ok(Some(leaderless))
    }

    /// Discards the engine and its journal at the start of a new view.
    pub(crate) fn enter(&mut self, view: &View, listed: &[PublicKey]) {
        self.seats = seats(view, listed.iter().copied());
        self.engine.replace(None);
        self.journal = Journal::new(Owner::Committee, view.id(), &[]);
        self.emitted = None;
        self.agreed = None;
        self.begun = Height(0);
    }

    pub(crate) fn engine(&mut self) -> &mut Hosted {
        &mut self.engine
    }

    /// Removes the engine while this member cannot vote.
    pub(crate) fn stop(&mut self) {
        self.emitted = None;
        self.engine.replace(None);
    }

    /// Drops the journal up to the `certified` height, and replaces the engine if it is missing or
    /// behind that height. Returns whether the caller must start the engine.
    pub(crate) fn follow(
        &mut self,
        certified: Height,
        options: &Options,
        view: &View,
        out: &mut Out,
    ) -> bool {
        self.journal.settle(certified);
        if self.emitted >= Some(certified) {
            return false;
        }

        self.emitted = Some(certified);
        self.contributed = certified;
        match self.make(options, view, certified) {
            Ok(engine) => self.engine.replace(Some(engine)),
            Err(error) => out.emit(Event::Changed(Change::EngineRefused(error.to_string()))),
        }
        true
    }

    /// Notes the height that a member's message is about, unless it is far above the certified one.
    pub(crate) fn note_message(&mut self, bytes: &[u8], certified: Height) {
        if let Some(height) = (self.subsets.height_of)(bytes).map(Height)
            && height <= certified.plus(2)
        {
            self.begun = self.begun.max(height);
        }
    }

    pub(crate) fn save(&mut self, record: JournalRecord, out: &mut Out) {
        out.save(self.journal.append(record));
    }

    /// Writes the journal to the log again, so that old log files can be deleted.
    pub(crate) fn save_again(&self, out: &mut Out) {
        for record in self.journal.records() {
            out.save(record);
        }
    }

    /// Keeps the engine's output until [`Self::decide`] can use it.
    pub(crate) fn on_agreed(&mut self, item: Item) {
        self.emitted = Some(Height(item.place));
        self.agreed = Some(item);
    }

    /// Returns whether to contribute to the block after the height `certified`. We do so once, if
    /// another member has started on that block or if the callback `has_work` returns true.
    pub(crate) fn is_due(&self, certified: Height, has_work: impl Fn() -> bool) -> bool {
        self.contributed <= certified && (self.begun > certified || has_work())
    }

    /// Builds our contribution to the block at `height`: a control block if given, or else batches.
    pub(crate) fn contribute(
        &mut self,
        height: Height,
        timestamp_us: u64,
        control: Option<Body>,
        chain: &Chain,
        pool: &mut Pool,
    ) -> Item {
        let contribution = Contribution {
            timestamp_us,
            batches: pool.in_turn(if control.is_some() { 0 } else { BATCHES_MAX }),
            control,
        };

        if height > chain.reach() {
            // Mark the batches as proposed, so that the pool keeps them.
            let digests: Vec<Digest> = contribution
                .batches
                .iter()
                .map(|(digest, _)| *digest)
                .collect();
            pool.mark_proposed(height, &digests);
        }

        self.contributed = height;
        let payload = Bytes::from(codec::encode(&contribution));
        Item {
            place: height.0,
            digest: Digest::of(Domain::Proposal, &payload),
            payload,
        }
    }

    /// Builds the next block from its agreed contributions. This waits until the previous block is
    /// applied, because a proposed control block, such as a reconfiguration, is checked against the
    /// ledger's state. `has_ended` says whether the view's last block is applied.
    pub(crate) fn decide(
        &mut self,
        chain: &mut Chain,
        pool: &mut Pool,
        view: &View,
        has_ended: bool,
        verifier: &Verifier,
        out: &mut Out,
    ) {
        let height = chain.height().next();
        let Some(item) = self.agreed.take_if(|item| item.place <= height.0) else {
            return;
        };
        if item.place < height.0 || chain.reach() >= height || has_ended {
            return; // We have already fetched the block, or the view has ended.
        }

        let all: Result<Vec<(MemberId, Bytes)>, _> =
            codec::decode(&item.payload, ENCODED_BYTES_MAX);
        let all = all.expect("the agreed contributions must decode within the size limit");
        let all: Vec<_> = all
            .iter()
            .map(|(_, bytes)| Contribution::read(bytes))
            .collect();

        // Members may have contributed different valid control blocks, such as reconfigurations.
        // The member whose block we try first rotates with the height.
        let in_turn = all
            .iter()
            .cycle()
            .skip(height.0 as usize % all.len())
            .take(all.len());
        let control = in_turn
            .filter_map(|contribution| contribution.control.as_ref())
            .find(|body| has_effect(body, chain.ledger(), view, verifier));
        let body = match control {
            Some(control) => control.clone(),
            None => Body::Transactions(contribution::batches(&all, view.sizes().f)),
        };

        pool.mark_proposed(height, &named(&body));
        if body == Body::Transactions(Vec::new()) {
            resend_ready_batches(pool, out);
        }

        let proposal = Proposal {
            version: FORMAT_VERSION,
            chain: *view.chain(),
            view: view.id(),
            height,
            timestamp_us: contribution::timestamp_us(&all),
            is_sealed: true,
            body,
            carried: None,
        };
        chain.queue_agreed(proposal);
    }

    fn make(
        &self,
        options: &Options,
        view: &View,
        above: Height,
    ) -> Result<Box<dyn Engine>, PlugError> {
        let mut hasher = Hasher::new(Domain::Chain);
        hasher
            .update(b"committee engine")
            .update(view.chain().as_bytes());
        let chain = hasher.update(&view.id().0.to_le_bytes()).finish();
        hasher.update(&options.seed).update(&above.0.to_le_bytes());

        let setup = EngineSetup {
            chain,
            participants: self.seats.clone(),
            me: view.seat_of(&options.me).map(|_| options.me),
            secret: Some(options.identity.clone()),
            verifier: options.verifier,
            seed: hasher.finish().0,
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

/// Returns whether `body` is a valid body for a control block, such as a reconfiguration, and
/// would take effect. Choosing one that has no effect would waste a block.
fn has_effect(body: &Body, ledger: &Ledger, view: &View, verifier: &Verifier) -> bool {
    let height = ledger.height().next();
    let holds = |checks: Vec<_>| verifier.all_valid(&checks);
    body.is_control()
        && body.check().is_ok()
        && Proposal::control_checks(body, view, height).is_ok_and(holds)
        && ledger.effective(body.clone()).is_control()
}

/// After an empty block, retransmits the batches that a quorum has acknowledged. This is needed
/// because faulty members may have acknowledged a batch without storing it. Without the
/// retransmission, too few members might propose that batch for it to be included, and every
/// later block would be empty too.
fn resend_ready_batches(pool: &Pool, out: &mut Out) {
    for digest in named(&Body::Transactions(pool.pick(FETCH_BYTES, usize::MAX))) {
        if let Some(batch) = pool.get(&digest) {
            out.send(To::Committee, Message::Batch(batch.bytes.clone()));
        }
    }
}
