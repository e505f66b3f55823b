//! Runs the `honeybadger` engine with a minimal host.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Write;

use consortium::blocks::codec;
use consortium::committee::MemberId;
use consortium::consensus::honeybadger::{CONTRIBUTION_BYTES_MAX, subsets_of};
use consortium::consensus::{
    Engine, EngineInput, EngineOutput, EngineSetup, Item, Mark, Participant,
};
use consortium::crypto::{Digest, SecretKey, Verifier};
use consortium::machine::{Time, To};

use crate::{MEMBERS, PAYLOAD_BYTES, PAYLOADS, pack, payloads, processor_seconds};

/// Returns the CPU seconds used to order all payloads.
pub(crate) fn run(batch: usize) -> f64 {
    let mut hosts = Hosts {
        engines: (0..MEMBERS).map(engine).collect(),
        inputs: (0..MEMBERS).map(|me| (me, EngineInput::Start)).collect(),
        journal: tempfile::tempfile().expect("there is room for a journal"),
        ordered_bytes: 0,
    };
    hosts.settle();
    let work = Vec::from_iter((0..MEMBERS).map(payloads));
    let start = processor_seconds();
    for (me, payloads) in work.iter().enumerate() {
        for (place, payload) in (1..).zip(pack(payloads, batch)) {
            let item = Item {
                place,
                digest: Digest::ZERO,
                payload,
            };
            hosts.inputs.push_back((me, EngineInput::Submit(item)));
        }
    }
    hosts.settle();
    assert_eq!(hosts.ordered_bytes, MEMBERS * PAYLOADS * PAYLOAD_BYTES);
    processor_seconds() - start
}

fn id(member: usize) -> MemberId {
    MemberId(Digest([member as u8; 32]))
}

fn engine(me: usize) -> Box<dyn Engine> {
    let key = |member: usize| SecretKey::from_seed([member as u8; 32]);
    let participant = |member| Participant {
        id: id(member),
        key: Some(key(member).public()),
    };
    let setup = EngineSetup {
        chain: Digest::ZERO,
        participants: (0..MEMBERS).map(participant).collect(),
        me: Some(id(me)),
        secret: Some(key(me)),
        verifier: Verifier::ed25519(),
        seed: [0; 32],
        emitted: Mark {
            place: 0,
            digest: Digest::ZERO,
        },
        journal: Vec::new(),
    };
    subsets_of(setup, CONTRIBUTION_BYTES_MAX).expect("the setup is sound")
}

struct Hosts {
    engines: Vec<Box<dyn Engine>>,
    inputs: VecDeque<(usize, EngineInput)>,
    journal: File,
    ordered_bytes: usize,
}

impl Hosts {
    fn settle(&mut self) {
        let mut out = Vec::new();
        while let Some((me, input)) = self.inputs.pop_front() {
            self.engines[me].handle(Time(0), input, &mut out);
            out.drain(..).for_each(|output| self.follow(me, output));
        }
    }

    fn follow(&mut self, me: usize, output: EngineOutput) {
        match output {
            EngineOutput::Save(record) => {
                let written = self.journal.write_all(&record.bytes);
                written.expect("there is room for a journal");
            }
            EngineOutput::Send { to, bytes } => {
                let from = id(me);
                let message = EngineInput::Message { from, bytes };
                for peer in (0..MEMBERS).filter(|peer| *peer != me) {
                    if [To::Members, To::One(id(peer))].contains(&to) {
                        self.inputs.push_back((peer, message.clone()));
                    }
                }
            }
            EngineOutput::Emit(agreed) => {
                let subset: Vec<(MemberId, bytes::Bytes)> =
                    codec::decode(&agreed.item.payload, usize::MAX).expect("it is a subset");
                self.ordered_bytes += subset.iter().map(|(_, part)| part.len()).sum::<usize>();
            }
            // No message is lost here, so retransmission timers can be ignored.
            EngineOutput::Arm { .. } | EngineOutput::Cancel(_) => {}
            EngineOutput::Fault(fault) => panic!("all members are correct: {fault:?}"),
        }
    }
}
