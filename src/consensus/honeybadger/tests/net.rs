//! Engines with journals, on links that reorder and lose; no host carries a laggard.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consortium_crypto::internal::{simulated_key, simulated_verifier};
use consortium_machine::To;

use super::*;

pub(super) fn id(index: usize) -> MemberId {
    MemberId(Digest([index as u8; 32]))
}

pub(super) fn setup(n: usize, me: usize) -> EngineSetup {
    let key = |index: usize| simulated_key([index as u8; 32], Digest::ZERO);
    let participant = |index| Participant {
        id: id(index),
        key: Some(key(index).public()),
    };
    EngineSetup {
        chain: CHAIN,
        me: Some(id(me)),
        secret: Some(key(me)),
        verifier: simulated_verifier(Digest::ZERO),
        ..crate::choice::watcher_setup((0..n).map(participant).collect())
    }
}

#[derive(Default)]
pub(super) struct Host {
    pub(super) engine: Option<Box<dyn Engine>>,
    pub(super) journal: Vec<JournalRecord>,
    pub(super) emitted: Vec<Item>,
    pub(super) faults: Vec<EngineFault>,
    is_armed: bool,
    /// All that it ever said, to hold it to that after a restart.
    said: BTreeMap<(Slot, Topic, usize), Bytes>,
}

type Make = fn(EngineSetup) -> Result<Box<dyn Engine>, MakeError>;

pub(super) struct Net {
    pub(super) hosts: Vec<Host>,
    pub(super) flying: Vec<(usize, usize, Bytes)>,
    /// One of each kind and length of message.
    pub(super) samples: BTreeMap<usize, Bytes>,
    pub(super) loss: f64,
    pub(super) dice: StdRng,
    make: Make,
    now: Time,
}

impl Net {
    /// Nobody has started.
    pub(super) fn new(make: Make, n: usize, seed: u64) -> Self {
        Self {
            hosts: (0..n).map(|_| Host::default()).collect(),
            flying: Vec::new(),
            samples: BTreeMap::new(),
            loss: 0.0,
            dice: StdRng::seed_from_u64(seed),
            make,
            now: Time(0),
        }
    }

    /// Starts new engines, with no more of their journals than hosts must keep.
    pub(super) fn start(&mut self, members: Range<usize>, parameters: &[(&str, &str)]) {
        for me in members {
            let mut setup = setup(self.hosts.len(), me);
            let host = &mut self.hosts[me];
            if let Some(&Item { place, digest, .. }) = host.emitted.last() {
                setup.emitted = Mark { place, digest };
                host.journal.retain(|record| record.place > place);
            }
            setup.journal = host.journal.iter().map(|it| it.bytes.clone()).collect();
            assert_eq!(
                BTreeSet::from_iter(&setup.journal).len(),
                host.journal.len()
            );
            let mut engine = (self.make)(setup).unwrap();
            engine.configure(parameters).unwrap();
            engine.judge_by(Arc::new(|item| item.digest.0[0] != FORGED));
            (host.engine, host.is_armed) = (Some(engine), false);
            self.tell(me, EngineInput::Start);
        }
    }

    pub(super) fn submit(&mut self, members: Range<usize>, item: &Item) {
        members.for_each(|me| self.tell(me, EngineInput::Submit(item.clone())));
    }

    pub(super) fn deliver(&mut self, from: usize, to: usize, bytes: Bytes) {
        let from = id(from);
        self.tell(to, EngineInput::Message { from, bytes });
    }

    /// Delivers a message or, where none flies, runs the timers out. False once all is quiet.
    pub(super) fn step(&mut self) -> bool {
        if self.flying.is_empty() {
            self.now.0 += 1_000_000;
            for me in 0..self.hosts.len() {
                if std::mem::take(&mut self.hosts[me].is_armed) {
                    self.tell(me, EngineInput::Timer(0));
                }
            }
            return !self.flying.is_empty();
        }
        let at = self.dice.gen_range(0, self.flying.len());
        let (from, to, bytes) = self.flying.swap_remove(at);
        if !self.dice.gen_bool(self.loss) {
            self.deliver(from, to, bytes);
        }
        true
    }

    pub(super) fn settle(&mut self) {
        assert!((0..200_000).any(|_| !self.step()), "it never gets quiet");
    }

    /// What each of `members` emitted.
    pub(super) fn agreed(&self, members: Range<usize>) -> &[Item] {
        let hosts = &self.hosts[members];
        for host in hosts {
            assert_eq!(host.emitted, hosts[0].emitted);
        }
        &hosts[0].emitted
    }

    pub(super) fn assert_faultless(&self) {
        for host in &self.hosts {
            assert_eq!(host.faults, []);
        }
    }

    fn tell(&mut self, me: usize, input: EngineInput) {
        let (n, mut out) = (self.hosts.len(), Vec::new());
        let host = &mut self.hosts[me];
        if let Some(engine) = &mut host.engine {
            engine.handle(self.now, input, &mut out);
        }
        for output in out {
            match output {
                EngineOutput::Save(record) => host.journal.push(record),
                EngineOutput::Send { to, bytes } => {
                    let is_meant = |peer: &usize| [To::Members, To::One(id(*peer))].contains(&to);
                    for peer in (0..n).filter(|peer| *peer != me).filter(is_meant) {
                        host.hold_to(peer, &bytes);
                        self.flying.push((me, peer, bytes.clone()));
                    }
                    self.samples.insert(bytes.len(), bytes);
                }
                EngineOutput::Arm { .. } => host.is_armed = true,
                EngineOutput::Cancel(_) => host.is_armed = false,
                EngineOutput::Emit(agreed) => {
                    let last = host.emitted.last().map_or(0, |item| item.place);
                    assert_eq!(agreed.from, last + 1);
                    host.emitted.push(agreed.item);
                }
                EngineOutput::Fault(fault) => host.faults.push(fault),
            }
        }
    }
}

impl Host {
    fn hold_to(&mut self, peer: usize, bytes: &[u8]) {
        let (head, body) = wire::split(bytes).unwrap();
        if let Body::Says(messages) = wire::decode(body).unwrap() {
            for message in messages {
                let about = (head.slot, Topic::of(&message, usize::MAX).unwrap(), peer);
                let first = self.said.entry(about).or_insert_with(|| message.clone());
                assert_eq!(*first, message, "it contradicts itself on {about:?}");
            }
        }
    }
}
