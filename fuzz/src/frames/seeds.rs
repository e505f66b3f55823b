//! Builds the initial inputs of the `frames` target. It runs four real replicas, records the frames
//! that one of them receives, and adds the kinds of message that do not occur in such a run.

use consortium::blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium::committee::{Height, Taken, ViewId, Voter};
use consortium::crypto::Digest;
use consortium::machine::To;
use consortium_fsm as fsm;
use consortium_replica::{Message, TimeLimit};

use super::{ENGINES, Member, OVERLAYS, VICTIM, genesis};
use crate::archives::vectors;
use crate::fixture::{self, FOUNDERS, KEYS};
use crate::input;

pub(super) fn all() -> Vec<Vec<u8>> {
    let overlays = 0..OVERLAYS.len();
    let engines = (1..ENGINES.len()).map(|engine| engine * OVERLAYS.len());
    let setups = overlays.chain(engines);
    let mut seeds: Vec<_> = setups.map(|setup| record(setup as u8, None)).collect();
    let byzantine = Member::start(VICTIM, 0).byzantine();
    seeds.push(record(0, Some(byzantine)));
    for message in rare_messages(byzantine) {
        let mut seed = vec![0];
        input::push(&mut seed, byzantine as u8, &message.to_bytes());
        input::push(&mut seed, VICTIM as u8, &[]);
        seeds.push(seed);
    }

    // A request for an attestation, and a response.
    let mut seed = vec![0];
    for (kind, text) in [(0, ""), (1, "a.b.c")] {
        let frame = [&[0xfc; 4][..], &[kind], &[7; 40], text.as_bytes()].concat();
        input::push(&mut seed, byzantine as u8, &frame);
    }
    seeds.push(seed);
    seeds
}

/// Runs four members while they order one batch, and returns the fuzzed member's frames and clock
/// ticks as a fuzz input. If `silent` names the leader, its proposals are dropped, so that the
/// other members replace it.
fn record(setup: u8, silent: Option<usize>) -> Vec<u8> {
    let start = |index| Member::start(index, setup);
    let mut members: Vec<Member> = (0..FOUNDERS).map(start).collect();
    let batch = Message::Batch(fixture::batch(&genesis(setup).chain(), 1));
    for member in &mut members {
        member.sent.push((To::Members, batch.clone()));
    }
    let mut seed = vec![setup];
    for _ in 0..10 {
        while let Some(from) = members.iter().position(|member| !member.sent.is_empty()) {
            let (to, message) = members[from].sent.remove(0);
            let is_proposal = matches!(message, Message::Order(fsm::Message::Propose(..)));
            if is_proposal && silent == Some(from) {
                continue;
            }
            let frame = message.to_bytes();
            for (index, member) in members.iter_mut().enumerate() {
                if index == from || matches!(to, To::One(id) if id != KEYS[index].id()) {
                    continue;
                }
                member.receive(KEYS[from].id(), &frame);
                if index == VICTIM {
                    input::push(&mut seed, from as u8, &frame);
                }
            }
        }
        members.iter_mut().for_each(Member::tick);
        input::push(&mut seed, VICTIM as u8, &[]);
    }
    let certificate = members[VICTIM].replica.certificate();
    assert!(certificate.is_some(), "setup {setup} certifies a block");
    seed
}

/// Returns messages that members send only when they lag, join or take a checkpoint.
fn rare_messages(sender: usize) -> Vec<Message> {
    let view = genesis(0).view().expect("a valid document");
    let voter = Voter::new(&view, KEYS[sender].consensus.clone()).expect("a seat");
    let snapshot = voter.vouch_snapshot(Taken::default()).expect("a voter");
    let mut messages = vec![
        Message::Fetch(vec![Digest::ZERO]),
        Message::Request(Height(1)),
        Message::Pruned(Height(9)),
        Message::Shorter(Height(9)),
        Message::TimeLimit(TimeLimit {
            latest_us: 9,
            is_question: true,
        }),
        Message::Vacant(ViewId(0)),
        Message::Snapshot(snapshot.into_inner()),
        Message::Order(fsm::Message::Fetch(Height(1), Digest::ZERO)),
    ];
    for (_, bytes) in vectors(include_str!("../../../tests/golden/bootstrap.txt")) {
        let message = codec::decode(&bytes, ENCODED_BYTES_MAX).expect("a golden message");
        messages.push(Message::Bootstrap(message));
    }
    messages
}
