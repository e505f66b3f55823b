//! One engine on a bench, and what holds of every engine that votes.

use std::sync::Arc;

use consortium_crypto::{Domain, SecretKey};
use consortium_machine::Time;
use rand::rngs::ChaCha12Rng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::choice::watcher_setup;
use crate::{Engine, EngineChoice};

const ENGINES: [&str; 3] = ["quorum-broadcast", "snowball", "snowball:k=2"];

/// The engine of voter 0; the test speaks for the others.
pub(crate) struct Bench {
    pub(crate) engine: Box<dyn Engine>,
    pub(crate) setup: EngineSetup,
    pub(crate) secrets: Vec<SecretKey>,
    choice: EngineChoice<'static>,
}

impl Bench {
    pub(crate) fn new(text: &'static str, members: u8) -> Self {
        let mut secrets: Vec<_> = (0..members)
            .map(|i| SecretKey::from_seed([i; 32]))
            .collect();
        let member = |secret: &SecretKey| MemberId::of(&secret.public());
        secrets.sort_by_key(member);
        let participant = |secret| Participant {
            id: member(secret),
            key: Some(secret.public()),
        };
        let setup = EngineSetup {
            chain: Digest::of(Domain::Chain, b"test"),
            me: secrets.first().map(member),
            secret: secrets.first().cloned(),
            ..watcher_setup(secrets.iter().map(participant).collect())
        };
        let choice = EngineChoice::parse(text).unwrap();
        let engine = choice.make(setup.clone()).unwrap();
        let mut bench = Self {
            engine,
            setup,
            secrets,
            choice,
        };
        assert_eq!(bench.restart(), [], "an idle engine is silent");
        bench
    }

    pub(crate) fn restart(&mut self) -> Out {
        self.engine = self.choice.make(self.setup.clone()).unwrap();
        self.engine.judge_by(Arc::new(|item| {
            item.payload == payload(ItemId::new(item.place, item.digest))
        }));
        self.input(EngineInput::Start)
    }

    pub(crate) fn submit(&mut self, id: ItemId) -> Out {
        self.input(EngineInput::Submit(id.with(payload(id))))
    }

    pub(crate) fn vote(&mut self, voter: usize, vote: impl Serialize) -> Out {
        self.receive(voter, codec::encode(&Message::Vote(vote)))
    }

    pub(crate) fn show(&mut self, id: ItemId) -> Out {
        self.receive(1, codec::encode(&Message::<()>::Show(id, payload(id))))
    }

    pub(crate) fn time_out(&mut self) -> Out {
        self.input(EngineInput::Timer(TIMER))
    }

    fn receive(&mut self, voter: usize, bytes: Vec<u8>) -> Out {
        let (from, bytes) = (self.setup.participants[voter].id, bytes.into());
        self.input(EngineInput::Message { from, bytes })
    }

    fn input(&mut self, input: EngineInput) -> Out {
        let mut out = Vec::new();
        self.engine.handle(Time(0), input, &mut out);
        for output in &out {
            if let EngineOutput::Save(record) = output {
                assert!(
                    !self.setup.journal.contains(&record.bytes),
                    "records differ"
                );
                self.setup.journal.push(record.bytes.clone());
            }
        }
        out
    }
}

pub(crate) fn id(place: u64, branch: u8) -> ItemId {
    ItemId::new(place, Digest([branch; 32]))
}

fn payload(id: ItemId) -> Bytes {
    codec::encode(&id).into()
}

/// The outputs in a word each, timers aside.
pub(crate) fn words(out: &Out) -> String {
    let word = |output: &EngineOutput| match output {
        EngineOutput::Save(_) => Some("save".to_owned()),
        EngineOutput::Send { .. } => Some("send".to_owned()),
        EngineOutput::Emit(agreed) => Some(format!("emit-{}", agreed.item.place)),
        EngineOutput::Fault(fault) => Some(format!("{:?}", fault.what)),
        EngineOutput::Arm { .. } | EngineOutput::Cancel(_) => None,
    };
    out.iter().filter_map(word).collect::<Vec<_>>().join(" ")
}

pub(crate) fn votes<V: Serialize + DeserializeOwned>(out: &Out) -> Vec<V> {
    let vote = |bytes: &Bytes| match codec::decode(bytes, usize::MAX).unwrap() {
        Message::Vote(vote) => Some(vote),
        Message::Want(_) | Message::Show(..) => None,
    };
    sent(out).filter_map(vote).collect()
}

fn sent(out: &Out) -> impl Iterator<Item = &Bytes> {
    out.iter().filter_map(|output| {
        let EngineOutput::Send { bytes, .. } = output else {
            return None;
        };
        Some(bytes)
    })
}

#[test]
fn a_second_item_at_a_place_is_evidence_once_judged_and_for_good() {
    for text in ENGINES {
        let mut bench = Bench::new(text, 4);
        bench.submit(id(5, 1));
        let forged = Message::<()>::Show(id(5, 2), Bytes::from_static(b"forged"));
        assert_eq!(bench.receive(1, codec::encode(&forged)), []);
        assert!(words(&bench.show(id(5, 2))).starts_with("save DeadView send"));
        let conflict = Conflict::from_bytes(&bench.setup.journal[0]).unwrap();
        assert_eq!(conflict.emitted_payload, payload(id(5, 1)));
        assert_eq!(conflict.other_payload, payload(id(5, 2)));
        assert!(words(&bench.restart()).starts_with("DeadView"));
        assert_eq!(bench.submit(id(6, 1)), [], "{text}: nothing above it");
    }
}

#[test]
fn a_watcher_says_nothing() {
    for text in ENGINES {
        for members in [0, 4] {
            let mut bench = Bench::new(text, members);
            (bench.setup.me, bench.setup.secret) = (None, None);
            bench.restart();
            assert_eq!(bench.submit(id(1, 1)), [], "{text}");
        }
    }
}

#[test]
fn a_record_that_does_not_read_back_is_named() {
    for text in ENGINES {
        let mut bench = Bench::new(text, 4);
        bench.setup.journal.push(Bytes::from_static(b"rot"));
        let made = (bench.choice.plugin.make)(bench.setup);
        assert_eq!(made.err(), Some(MakeError::Journal { index: 0 }));
    }
}

#[test]
fn a_flood_of_altered_messages_from_one_member_moves_nothing_and_is_not_kept() {
    let mut rng = ChaCha12Rng::seed_from_u64(1);
    for text in ENGINES {
        let mut model = Bench::new(text, 4);
        let said = [
            model.submit(id(5, 1)),
            model.time_out(),
            model.show(id(5, 2)),
        ]
        .concat();
        let said: Vec<_> = sent(&said).collect();
        let mut bench = Bench::new(text, 4);
        for place in 0..consortium_testing::tiered(4_000, 20_000) {
            let mut bytes = said[rng.random_range(0..said.len())].to_vec();
            for _ in 0..rng.random_range(1..4) {
                let at = rng.random_range(0..bytes.len());
                bytes[at] ^= rng.random_range(1..=255);
            }
            bytes.truncate(rng.random_range(0..8 * bytes.len()));
            let out = [bench.receive(1, bytes), bench.show(id(10 + place, 1))].concat();
            assert!(!words(&out).contains("emit"), "{text}");
        }
        assert!(bench.engine.ignored() > 0);
        assert!(bench.engine.held_bytes() < 24 << 10, "{text}");
    }
}
