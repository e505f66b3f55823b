//! What the HTTP server asks of the member behind it.
//!
//! Source: `src/api/openapi.json`. In: decoded requests. Out: plain data, or a [`Refusal`].
//! Holds: the server decides nothing: it decodes, bounds, asks, and writes the answer down.
//! Elsewhere: who answers (`node`), the shapes that are answered (`data`), statuses (`problem`).

use std::pin::Pin;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};

use super::checkpoints::{Checkpoints, Snapshot};
use super::clocks::Clocks;
use super::data::{
    About, Answers, Block, Event, Faults, Membership, Operation, Page, ReadyCheck, Status,
    Transaction, Value, Views, Wait,
};
use super::deferred::DeferredAnswers;
use super::detailed::{Chosen, DetailedBlock, EventFilter};
use super::problem::Refusal;
use super::proofs::StateProofs;
use super::proved::ProvedAnswers;
use super::records::{Records, RecordsQuery};
use crate::blocks::proof::Proof;
use crate::blocks::{Chance, Genesis, SignedGroup};
use crate::committee::{Height, ViewId};
use crate::crypto::PublicKey;

/// A future of an answer. It may be dropped at any await: a submission that is under way goes on.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, Refusal>> + Send + 'a>>;

/// Executed transactions in the order of the ledger, without a gap.
///
/// The door pulls: it asks for the next event only when the reader took the one before, so a host
/// reads from its index and buffers at most a bounded stretch. A refusal is the last item; it tells
/// the reader why, and the reader resumes behind the last sequence that it saw.
pub type Events = Pin<Box<dyn Stream<Item = Result<Event, Refusal>> + Send>>;

/// As [`Events`], with time and signer; in place of those that the reader does not want stands how
/// far they go, at least once for each bounded stretch that was read.
pub type ChosenEvents = Pin<Box<dyn Stream<Item = Result<Chosen, Refusal>> + Send>>;

/// A member, as its HTTP door sees it.
///
/// The door itself bounds time: every future is dropped when its request runs out of it. Futures
/// must not block their thread.
pub trait Host: Send + Sync + 'static {
    /// What never changes while the member runs.
    fn about(&self) -> About;

    /// The document of the chain, where the host gives it out.
    fn genesis(&self) -> Option<&Genesis> {
        None
    }

    /// Admits a client's group and answers when each of its transactions is as far as `wait`.
    ///
    /// The door has read the frame only: the host checks the group's bytes, bounds and signature.
    /// Errors: what concerns the whole group; what concerns one transaction stands in its answer.
    fn submit(&self, group: SignedGroup, wait: Wait) -> Answer<'_, Answers>;

    /// As [`Host::submit`], with what binds the results to the certificate where the host can.
    fn submit_proved(&self, group: SignedGroup, wait: Wait) -> Answer<'_, ProvedAnswers> {
        let answer = self.submit(group, wait);
        Box::pin(async move { answer.await.map(ProvedAnswers::from) })
    }

    /// Like [`Host::submit_proved`], but long results may be loaded while the response is sent.
    fn submit_deferred(&self, group: SignedGroup, wait: Wait) -> Answer<'_, DeferredAnswers> {
        let answer = self.submit_proved(group, wait);
        Box::pin(async move { answer.await.map(DeferredAnswers::from) })
    }

    /// Signs `operation` with the member's own client key and submits it as a group of one.
    ///
    /// Called only where [`About::signs_operations`] says so.
    fn submit_operation(&self, operation: Operation, wait: Wait) -> Answer<'_, Answers>;

    /// The member now; must answer from memory.
    fn status(&self) -> Answer<'_, Status>;

    /// How far the members' clocks are apart, where the host knows; must answer from memory.
    fn clocks(&self) -> Option<Clocks> {
        None
    }

    /// The chance in the present view, where finality is probabilistic; must answer from memory.
    fn chance(&self) -> Option<Chance> {
        None
    }

    /// What an operator should mend at this member, in sentences with their remedy, whether it
    /// takes part or not; must answer from memory.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// The block at `height` with one page of its transactions.
    ///
    /// Errors: [`Refusal::Pruned`] where it was given up.
    fn block(&self, height: Height, page: Page) -> Answer<'_, Block>;

    /// As [`Host::block`], with its time, and the signers' names where the host knows them.
    fn detailed_block(&self, height: Height, page: Page) -> Answer<'_, DetailedBlock> {
        let block = self.block(height, page);
        Box::pin(async move { Ok(DetailedBlock::new(block.await?, |_| None)) })
    }

    /// What became of (client, sequence); with its offline proof where `with_proof`.
    ///
    /// Errors: [`Refusal::NotFound`] where it is unknown or still waits, [`Refusal::Expired`] where
    /// its memory ended, [`Refusal::Pruned`] where a proof needs a block that was given up.
    fn transaction(
        &self,
        client: PublicKey,
        sequence: u64,
        with_proof: bool,
    ) -> Answer<'_, Transaction>;

    /// The value of `key`; where `is_certified` at a certified height and with a proof, also of
    /// absence. An absent key is an answer, not a refusal.
    fn value(&self, key: Bytes, is_certified: bool) -> Answer<'_, Value>;

    /// Proofs of `keys`, of which there is at least one, in one certified state: of as many as
    /// fit one answer, from the first on.
    fn proofs(&self, keys: Vec<Bytes>) -> Answer<'_, StateProofs> {
        Box::pin(async move {
            let first = keys.into_iter().next().unwrap_or_default();
            match self.value(first, true).await?.proof {
                Some(Proof::State(proof)) => Ok(StateProofs::new(proof, [])),
                Some(Proof::Transaction(_)) | None => Err(Refusal::NotFound {
                    what: "a certified state".into(),
                }),
            }
        })
    }

    /// The keys that have a name before the application.
    fn signers(&self) -> Answer<'_, super::Signers> {
        let what = "a list of signers".into();
        Box::pin(std::future::ready(Err(Refusal::NotFound { what })))
    }

    /// What the overlay knows; must answer from memory.
    fn overlay(&self) -> Answer<'_, super::OverlayStatus> {
        let what = "an overlay".into();
        Box::pin(std::future::ready(Err(Refusal::NotFound { what })))
    }

    /// The user events that are kept from number `from` on; must answer from memory.
    fn user_events(&self, _from: u64) -> super::UserEvents {
        super::UserEvents::default()
    }

    /// Has the overlay spread a user event; must not wait.
    ///
    /// Errors: [`Refusal::BadSignature`], [`Refusal::Invalid`], [`Refusal::Busy`].
    fn send_user_event(&self, _order: &super::UserEventOrder) -> Result<(), Refusal> {
        let reason = "this member sends no user events".into();
        Err(Refusal::Invalid { reason })
    }

    /// One page of the application `records`.
    ///
    /// Errors: [`Refusal::Invalid`] where the ledger runs another one, [`Refusal::Pruned`] where
    /// the state that is asked for is held no longer.
    fn records(&self, query: RecordsQuery) -> Answer<'_, Records> {
        let reason = format!("this ledger has no {}", query.name);
        Box::pin(std::future::ready(Err(Refusal::Invalid { reason })))
    }

    /// Who keeps the bytes of forgettable values, where the host does.
    fn forgettable(&self) -> Option<&dyn super::ForgettableHost> {
        None
    }

    /// Every executed transaction from ledger sequence `from` on, past and to come.
    ///
    /// Errors: [`Refusal::Pruned`] where `from` is older than what the member keeps.
    fn events(&self, from: u64) -> Answer<'_, Events>;

    /// The events from ledger sequence `from` on that `filter` takes.
    ///
    /// Errors: as [`Host::events`]; [`Refusal::Invalid`] where the host does not choose.
    fn chosen_events(&self, from: u64, filter: EventFilter) -> Answer<'_, ChosenEvents> {
        Box::pin(async move {
            if !filter.takes_all() {
                let reason = "this member gives all events or none".into();
                return Err(Refusal::Invalid { reason });
            }
            let events = self.events(from).await?;
            let events = events.map_ok(|event| Chosen::Event(Box::new(event.into())));
            Ok(Box::pin(events) as ChosenEvents)
        })
    }

    /// Why the present state here is not the one that the others have; none where it is. Then
    /// [`Host::value`] is not asked for what has no certificate, and what [`Host::transaction`]
    /// does not know is not called absent. Must answer from memory.
    fn behind(&self) -> Option<String> {
        None
    }

    /// Proves a non-empty prefix of the events with the given sequences, which ascend.
    ///
    /// # Errors
    ///
    /// [`Refusal::NotFound`] if the first event is not certified, and [`Refusal::Pruned`] if its
    /// block was pruned.
    fn event_proof(&self, _sequences: Vec<u64>) -> Answer<'_, super::EventProof> {
        let what = "a proof of events".into();
        Box::pin(std::future::ready(Err(Refusal::NotFound { what })))
    }

    /// The membership list of the chain, with the audit trail if that is asked for.
    fn membership(&self, history: bool) -> Answer<'_, Membership>;

    /// The steps of the view chain from view `from` on, at most `limit`. A page may be shorter than
    /// asked for, and holds at least one while there are more.
    fn views(&self, from: ViewId, limit: u32) -> Answer<'_, Views>;

    /// The snapshots that are here, and how much else is.
    fn checkpoints(&self) -> Answer<'_, Checkpoints>;

    /// The snapshot of `height` with one page of its segments.
    fn checkpoint(&self, height: Height, page: Page) -> Answer<'_, Snapshot>;

    /// One page of the faults of others that are kept; must answer from memory. A page may be
    /// shorter than asked for, and holds at least one while there are more.
    fn faults(&self, page: Page) -> Answer<'_, Faults>;

    /// A request was answered with this status, whatever it asked for. Called for every request;
    /// must be quick.
    fn answered(&self, status: u16);

    /// Every metric in the OpenMetrics text format.
    fn metrics(&self) -> String;

    /// The checks that make the member ready, by name, in a fixed order; must answer from memory.
    fn ready(&self) -> Answer<'_, Vec<ReadyCheck>>;
}
