//! One engine instance, in which the members of a list agree on the next list.
//!
//! A member submits at most one proposal per round. It saves that proposal first, so this also
//! holds across restarts.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_committee::{MemberId, Sizes};
use consortium_consensus::{
    Engine, EngineChoice, EngineInput, EngineOutput, EngineSetup, Mark, Participant,
};
use consortium_crypto::{Digest, Verifier, sha256};
use consortium_machine::{Time, To};

use super::proposal::Basis;
use super::{Entry, ListOutput, SharedListError, SharedListSetup};
use crate::List;

pub(super) struct Round {
    pub(super) basis: Arc<Basis>,
    pub(super) engine: Box<dyn Engine>,
    /// The first valid proposal that this member made or received.
    pub(super) proposal: Option<Bytes>,
    /// The digest of the result that each member has reported.
    claims: BTreeMap<MemberId, Digest>,
    pub(super) agreed: Option<Bytes>,
    me: MemberId,
    timers: BTreeMap<u64, Time>,
}

impl Round {
    pub(super) fn new(
        setup: &SharedListSetup,
        list: List,
        saved: Vec<Entry>,
    ) -> Result<Self, SharedListError> {
        let basis = Arc::new(Basis::new(&setup.group, list, Arc::clone(&setup.rule)));

        let mut journal = Vec::new();
        let mut proposal = None;
        let mut agreed = None;
        for entry in saved {
            match entry {
                Entry::Open(held) => proposal = held,
                Entry::Engine(record) => journal.push(record),
                Entry::Agreed(held) => agreed = Some(held),
            }
        }

        let me = MemberId::of(&setup.identity.public());
        let is_listed = basis.list.get(&me).is_some();
        let participant = |(id, key)| Participant { id, key: Some(key) };
        let participants = basis.list.identities().into_iter().map(participant);
        let mut engine = EngineChoice::parse(&setup.engine)?.make(EngineSetup {
            chain: basis.digest,
            participants: participants.collect(),
            me: is_listed.then_some(me),
            secret: is_listed.then(|| setup.identity.clone()),
            verifier: Verifier::ed25519(),
            seed: sha256(&[&setup.seed, basis.digest.as_bytes()]).0,
            emitted: Mark {
                place: basis.list.height().0,
                digest: basis.digest,
            },
            journal,
        })?;

        let judge = Arc::clone(&basis);
        engine.judge_by(Arc::new(move |item| {
            *item == judge.item(item.payload.clone()) && judge.apply(&item.payload).is_ok()
        }));

        Ok(Self {
            basis,
            engine,
            proposal,
            claims: BTreeMap::new(),
            agreed,
            me,
            timers: BTreeMap::new(),
        })
    }

    pub(super) fn start(&mut self, now: Time, out: &mut Vec<ListOutput>) {
        self.handle(now, EngineInput::Start, out);
        if let Some(proposal) = self.proposal.clone() {
            self.handle(now, EngineInput::Submit(self.basis.item(proposal)), out);
        }
    }

    /// Saves, announces and submits a proposal that has been validated.
    pub(super) fn submit(&mut self, now: Time, proposal: Bytes, out: &mut Vec<ListOutput>) {
        assert!(
            self.proposal.is_none(),
            "a member must submit at most one proposal per round"
        );

        self.proposal = Some(proposal.clone());
        let entry = Entry::Open(self.proposal.clone());
        out.push(entry.save(self.basis.place()));
        self.send(To::Members, &entry, out);
        self.handle(now, EngineInput::Submit(self.basis.item(proposal)), out);
    }

    /// Records that the member `from` reports `proposal` as the agreed result. The result is
    /// accepted after f + 1 matching reports, because at least one of them comes from a correct
    /// member.
    pub(super) fn count_claim(&mut self, from: MemberId, proposal: Bytes) {
        let digest = sha256(&[&proposal]);
        self.claims.insert(from, digest);

        let equal = self.claims.values().filter(|claim| **claim == digest);
        let faulty = Sizes::of(self.basis.list.members().len()).f;
        if equal.count() > faulty && self.basis.apply(&proposal).is_ok() {
            self.agreed.get_or_insert(proposal);
        }
    }

    pub(super) fn run_timers(&mut self, now: Time, out: &mut Vec<ListOutput>) {
        let due: Vec<_> = self.timers.extract_if(.., |_, at| *at <= now).collect();
        for (timer, _) in due {
            self.handle(now, EngineInput::Timer(timer), out);
        }
    }

    pub(super) fn handle(&mut self, now: Time, input: EngineInput, out: &mut Vec<ListOutput>) {
        if self.basis.list.get(&self.me).is_none() {
            return; // An unlisted member learns the result from the listed members' reports.
        }

        let mut outputs = Vec::new();
        self.engine.handle(now, input, &mut outputs);
        for output in outputs {
            match output {
                EngineOutput::Save(record) => {
                    out.push(Entry::Engine(record.bytes).save(self.basis.place()))
                }
                EngineOutput::Send { to, bytes } => self.send(to, &Entry::Engine(bytes), out),
                EngineOutput::Arm { timer, after } => _ = self.timers.insert(timer, now + after),
                EngineOutput::Cancel(timer) => _ = self.timers.remove(&timer),
                EngineOutput::Emit(agreed) => _ = self.agreed.get_or_insert(agreed.item.payload),
                EngineOutput::Fault(fault) => out.push(ListOutput::Fault(fault)),
            }
        }
    }

    pub(super) fn send(&self, to: To<MemberId>, entry: &Entry, out: &mut Vec<ListOutput>) {
        let bytes = entry.encode(self.basis.place());
        let send = |to| ListOutput::Send {
            to,
            bytes: bytes.clone(),
        };
        match to {
            To::One(id) => out.push(send(id)),
            To::Committee | To::Members => {
                let ids = self.basis.list.members().iter().map(|member| member.id);
                out.extend(ids.filter(|id| *id != self.me).map(send));
            }
        }
    }
}
