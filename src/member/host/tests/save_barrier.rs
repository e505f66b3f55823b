//! No output that follows a save leaves before that save is durable.

use bytes::Bytes;
use consortium_committee::{Ballot, Height, Kind, Regency, Seat, ViewId, Vote, VoterRecord};
use consortium_crypto::{Digest, PublicKey, Signature};
use consortium_fsm as fsm;
use consortium_machine::{Time, To};
use consortium_replica::log_records::{self, Name};
use consortium_replica::{Event, Message, Record};

use crate::save_barrier::{GROUPS_MAX, HELD_MAX, LINGER, Released, SaveBarrier};

const NOW: Time = Time(0);

fn record(text: &'static str) -> Record {
    Record::Batch(Bytes::from_static(text.as_bytes()))
}

fn vote(height: u64) -> Message {
    Message::Request(Height(height))
}

fn bulk() -> Message {
    Message::Batch(Bytes::from_static(b"bulk"))
}

fn event(byte: u8) -> Event {
    Event::Submitted(Digest([byte; 32]), PublicKey(Digest::ZERO), Ok(()))
}

fn saved(text: &'static str, offset: u32) -> Released<u32> {
    Released::Saved(log_records::name(&record(text)), offset)
}

fn sent(message: Message) -> Released<u32> {
    Released::Send(To::Committee, message)
}

#[test]
fn without_a_save_everything_leaves_at_once() {
    let (mut barrier, mut out) = (SaveBarrier::<u32>::default(), Vec::new());
    barrier.send(To::Committee, vote(1), &mut out);
    barrier.emit(event(1), &mut out);
    assert_eq!(out, [sent(vote(1)), Released::Emit(event(1))]);
    assert_eq!(barrier.take_group(NOW), None);
}

#[test]
fn nothing_after_a_save_leaves_before_it_is_durable() {
    let (mut barrier, mut out) = (SaveBarrier::<u32>::default(), Vec::new());
    barrier.save(record("a"));
    barrier.send(To::Committee, vote(1), &mut out);
    barrier.emit(event(1), &mut out);
    let group = barrier.take_group(NOW).expect("a record waits");
    assert_eq!(group.records.len(), 1);
    assert_eq!(out, [], "taken by the log is not durable");
    barrier.durable(group.number, vec![1], &mut out);
    let all = [saved("a", 1), sent(vote(1)), Released::Emit(event(1))];
    assert_eq!(out, all);
    assert_eq!(barrier.held(), 0);
}

#[test]
fn bulk_overtakes_and_votes_do_not() {
    let (mut barrier, mut out) = (SaveBarrier::<u32>::default(), Vec::new());
    barrier.save(record("a"));
    barrier.send(To::Committee, vote(1), &mut out);
    barrier.send(To::Committee, bulk(), &mut out);
    assert_eq!(out, [sent(bulk())]);
}

fn proposal(height: u64) -> Message {
    let vote = Vote {
        ballot: Ballot {
            kind: Kind::Propose,
            view: ViewId(0),
            regency: Regency(0),
            height: Height(height),
            digest: Digest::ZERO,
        },
        seat: Seat(0),
        signature: Signature([0; 64]),
    };
    let payload = fsm::Payload {
        digest: Digest::ZERO,
        bytes: Bytes::new(),
    };
    Message::Order(fsm::Message::Propose(vote, payload))
}

#[test]
fn a_proposal_waits_for_votes_but_not_for_data() {
    let (mut barrier, mut out) = (SaveBarrier::<u32>::default(), Vec::new());
    barrier.save(record("a"));
    barrier.emit(event(1), &mut out);
    barrier.send(To::Committee, proposal(1), &mut out);
    assert_eq!(std::mem::take(&mut out), [sent(proposal(1))]);

    let persisted = VoterRecord::Persisted(Height(1), Digest::ZERO);
    barrier.save(Record::Voter(ViewId(0), persisted));
    barrier.send(To::Committee, proposal(2), &mut out);
    let group = barrier.take_group(NOW).expect("the proposal waits");
    barrier.save(record("b"));
    barrier.send(To::Committee, proposal(3), &mut out);
    assert_eq!(out, []);

    barrier.durable(group.number, vec![1, 2], &mut out);
    assert_eq!(out[3..], [sent(proposal(2)), sent(proposal(3))]);
}

#[test]
fn an_output_between_two_saves_waits_only_for_the_first() {
    let (mut barrier, mut out) = (SaveBarrier::<u32>::default(), Vec::new());
    barrier.save(record("a"));
    barrier.send(To::Committee, vote(1), &mut out);
    let first = barrier.take_group(NOW).expect("a record waits");
    barrier.save(record("b"));
    barrier.save(record("c"));
    barrier.send(To::Committee, vote(2), &mut out);
    let second = barrier.take_group(NOW).expect("two records wait");
    assert_eq!(second.records.len(), 2, "one sync serves both");
    barrier.durable(first.number, vec![1], &mut out);
    assert_eq!(out, [saved("a", 1), sent(vote(1))]);
    out.clear();
    barrier.durable(second.number, vec![2, 3], &mut out);
    assert_eq!(out, [saved("b", 2), saved("c", 3), sent(vote(2))]);
}

#[test]
fn records_are_buffered_while_the_log_writes_the_maximum_number_of_groups() {
    let (mut barrier, mut out) = (SaveBarrier::<u32>::default(), Vec::new());
    for _ in 0..GROUPS_MAX {
        barrier.save(record("a"));
        barrier.emit(event(1), &mut out);
        assert!(barrier.take_group(NOW).is_some());
    }
    barrier.save(record("b"));
    barrier.save(record("c"));
    barrier.emit(event(2), &mut out);
    assert_eq!(barrier.take_group(NOW), None);
    assert_eq!(barrier.deadline(), None, "the log wakes the caller");
    barrier.durable(1, vec![1], &mut out);
    let gathered = barrier.take_group(NOW).expect("there is room again");
    assert_eq!(gathered.records.len(), 2);
}

#[test]
fn a_record_that_nothing_waits_for_goes_with_the_next_one_or_late() {
    let (mut barrier, mut out) = (SaveBarrier::<u32>::default(), Vec::new());
    barrier.save(record("a"));
    barrier.send(To::Committee, bulk(), &mut out);
    assert_eq!(barrier.take_group(NOW), None, "bulk waits for nothing");
    barrier.save(record("b"));
    barrier.send(To::Committee, vote(1), &mut out);
    let both = barrier.take_group(NOW).expect("a vote waits");
    assert_eq!(both.records.len(), 2, "one sync serves both");
    barrier.save(record("c"));
    assert_eq!(
        barrier.take_group(NOW),
        None,
        "the vote waits for the first"
    );
    assert_eq!(barrier.deadline(), Some(NOW + LINGER));
    assert!(barrier.take_group(NOW + LINGER).is_some());
    assert_eq!(barrier.deadline(), None);
}

#[test]
fn gossip_waits_for_a_save_but_does_not_hurry_it() {
    let (mut barrier, mut out) = (SaveBarrier::<u32>::default(), Vec::new());
    let gossip = Message::Overlay(Bytes::from_static(b"gossip"));
    barrier.save(record("a"));
    barrier.send(To::Committee, gossip.clone(), &mut out);
    assert_eq!(barrier.take_group(NOW), None);
    assert_eq!(out, []);

    let group = barrier.take_group(NOW + LINGER).expect("it is late");
    barrier.durable(group.number, vec![1], &mut out);
    assert_eq!(out, [saved("a", 1), sent(gossip)]);
}

#[test]
fn a_log_that_stalls_fills_the_barrier_up_to_its_bound_and_one_sync_empties_it() {
    let (mut barrier, mut out) = (SaveBarrier::<u32>::default(), Vec::new());
    barrier.save(record("a"));
    for height in 2..=HELD_MAX as u64 {
        assert!(!barrier.is_full());
        barrier.send(To::Committee, vote(height), &mut out);
    }
    assert!(barrier.is_full());
    let group = barrier.take_group(NOW).expect("a record waits");
    barrier.durable(group.number, vec![1], &mut out);
    assert!(!barrier.is_full());
    assert_eq!(out.len(), HELD_MAX);
}

#[test]
fn records_read_back_equal() {
    let batch = record("a batch");
    let (kind, bytes) = log_records::encode(batch.clone());
    assert_eq!(log_records::decode(kind, &bytes), Ok(batch.clone()));
    assert!(matches!(log_records::name(&batch), Name::Batch(_)));
    assert!(log_records::decode(200, &bytes).is_err());
}
