//! Creates a view's finality engine and keeps its journal. With this engine (also called the
//! group engine), all members agree that a block is final.
//!
//! Invariants:
//! - Only members that take part in the protocol run an engine. Enforced by `make_engine`.
//! - Only those members' messages reach the engine. Enforced by `on_gate_frame`.
//! - An engine starts from a certificate that has been saved. Enforced by `certify_up_to`.
//! - If the engine outputs anything other than a valid certificate of the view, the member halts.
//!   Enforced by `on_emission`.

use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_committee::{Certificate, Height, MemberId, View};
use consortium_consensus::{
    ChoiceError, EngineChoice, EngineSetup, Item, ItemJudge, JournalRecord, Mark,
    PAYLOAD_BYTES_MAX, Participant,
};
use consortium_crypto::{Domain, Hasher, PublicKey};
use consortium_machine::To;

use super::{Context, Gate, Say, engine_chain};
use crate::blocks::plugins::item_of;
use crate::forks::{BlockId, block_of};
use crate::hosted::Hosted;
use crate::message::FrameChecker;
use crate::replica::{Options, Out};

/// Returns the participants in a view's finality protocol, sorted by ID. `listed` contains the
/// identity keys from the block that started the view.
pub fn participants(listed: impl IntoIterator<Item = PublicKey>) -> Vec<Participant> {
    let all = listed.into_iter().map(|identity| Participant {
        id: MemberId::of(&identity),
        key: Some(identity),
    });
    let mut all: Vec<Participant> = all.collect();

    all.sort_by_key(|participant| participant.id);
    all.dedup();
    all
}

impl Gate {
    /// Returns whether the ledger's finality engine runs an agreement protocol. If it does, the
    /// replica needs a [`Gate`] to drive it. Only an engine instance can answer this question, so
    /// we create a temporary one.
    pub(super) fn is_wanted(&self, options: &Options, view: &View) -> bool {
        let keys = self
            .participants
            .iter()
            .filter_map(|participant| participant.key);
        let setup = EngineSetup {
            participants: participants(keys.chain([options.identity.public()])),
            journal: Vec::new(),
            ..self.setup(options, view)
        };

        let Ok(choice) = EngineChoice::parse(&options.genesis.parameters.group_engine) else {
            return false;
        };
        (choice.plugin.make)(setup).is_ok_and(|engine| engine.agrees())
    }

    /// Replaces the engine with a new one that starts at the last certified block. Leaves no engine
    /// if we are not a participant.
    pub(crate) fn make_engine(
        &mut self,
        options: &Options,
        view: &View,
    ) -> Result<(), ChoiceError> {
        self.engine.replace(None);
        self.newest.emitted = self.newest.certified;
        self.ticks.outrun = 0;

        let choice = EngineChoice::parse(&options.genesis.parameters.group_engine)?;
        self.finality = choice.finality(self.participants.len())?;

        if self.takes_part(&options.me) {
            let mut engine = choice.make(self.setup(options, view))?;
            engine.judge_by(judge(options.frame_checker(view)));
            self.engine.replace(Some(engine));
        }
        Ok(())
    }

    pub(crate) fn engine(&mut self) -> &mut Hosted {
        &mut self.engine
    }

    /// Returns our most recently submitted certificate as an input for the engine, unless the
    /// engine has already output a block at that height.
    pub(crate) fn submission(&self, context: &Context<'_>) -> Option<Item> {
        if self.newest.submitted.0 <= self.newest.emitted.0 {
            return None;
        }
        context.witnessed.get(self.newest.submitted).map(item_of)
    }

    pub(crate) fn save(&mut self, record: JournalRecord, out: &mut Out) {
        out.save(self.journal.append(record));
    }

    /// Sends one of the engine's messages. A broadcast goes only to the participants.
    pub(crate) fn send(&self, to: To<MemberId>, bytes: Bytes, out: &mut Out) {
        let message = Say::Engine(bytes).in_view(self.view);
        match to {
            To::One(_) | To::Committee => out.send(to, message),
            To::Members => self.send_to_participants(&message, out),
        }
    }

    /// Records that our engine has output `block`.
    pub(crate) fn on_emitted(&mut self, block: BlockId) {
        self.newest.emitted = block;
        self.ticks.outrun = 0;
        self.mark_dirty();
    }

    fn setup(&self, options: &Options, view: &View) -> EngineSetup {
        let (Height(place), digest) = self.newest.certified;
        let mut seed = Hasher::new(Domain::Ring);
        seed.update(&options.seed).update(digest.as_bytes());
        seed.update(&options.first_counter.to_le_bytes());

        EngineSetup {
            chain: engine_chain(view.chain(), view.id()),
            participants: self.participants.clone(),
            me: Some(options.me),
            secret: Some(options.identity.clone()),
            verifier: options.verifier,
            seed: seed.finish().0,
            emitted: Mark { place, digest },
            journal: self.journal.contents(),
        }
    }
}

/// Returns the callback with which the engine validates an item. An item is valid if its payload is
/// a valid certificate of this view, and the certificate matches the item's height and digest.
fn judge(checker: FrameChecker) -> ItemJudge {
    Arc::new(move |item: &Item| {
        let Ok(shown) = codec::decode::<Certificate>(&item.payload, PAYLOAD_BYTES_MAX) else {
            return false;
        };
        block_of(&shown) == (Height(item.place), item.digest) && checker.certificate(shown).is_ok()
    })
}
