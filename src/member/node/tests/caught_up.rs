//! A joining member reports that it has caught up although no further block arrives.

use std::sync::mpsc::{Receiver, sync_channel};

use consortium_machine::Time;
use consortium_membership::register::Operation;

use super::register::{Members, id, key};
use crate::Refused;
use crate::intake::submissions::{Submission, SubmissionQueue};
use crate::replica::caught_up::CaughtUpReporter;
use crate::threads::identity::MemberIdentity;

/// Member 3, which has asked for a seat with consensus key 21.
struct Rejoining {
    members: Members,
    notice: CaughtUpReporter,
    submitted: Receiver<Submission>,
}

impl Rejoining {
    fn new() -> Self {
        let members = Members::new();
        let who = MemberIdentity {
            genesis: members.genesis.clone(),
            chain: members.genesis.chain(),
            identity: key(3),
            me: id(3),
            name: String::new(),
            client: None,
        };
        let (queue, submitted) = sync_channel(8);
        let notice = CaughtUpReporter::new(&who, Some(key(21).public()), SubmissionQueue(queue));
        Self {
            members,
            notice,
            submitted,
        }
    }

    fn apply_rejoin(&mut self, consensus: u8) {
        let proof = self.members.proof(3, consensus);
        self.members.execute(3, &Operation::Rejoin(proof));
    }

    fn attempt_at(&mut self, ms: u64) -> Option<Submission> {
        let (now, members) = (Time(ms * 1_000), &self.members);
        self.notice
            .tend(now, members.height, &members.register, &members.marks);
        self.submitted.try_recv().ok()
    }
}

#[test]
fn a_rejected_attempt_is_repeated_without_a_further_block() {
    let mut member = Rejoining::new();
    member.apply_rejoin(21);
    let first = member.attempt_at(0).expect("the first attempt");
    assert!(member.attempt_at(5_000).is_none(), "one attempt at a time");
    first.reply.send(Err(Refused::BUSY)).ok();
    let second = member.attempt_at(5_000).expect("the second attempt");
    second.reply.send(Err(Refused::BUSY)).ok();
    assert!(member.attempt_at(5_999).is_none(), "attempts are spaced");
    assert!(member.attempt_at(6_000).is_some());
}

#[test]
fn an_earlier_admission_that_is_replayed_causes_no_attempt() {
    let mut member = Rejoining::new();
    assert!(member.attempt_at(0).is_none());
    member.apply_rejoin(20);
    assert!(member.attempt_at(0).is_none());
    member.apply_rejoin(21);
    assert!(member.attempt_at(0).is_some());
}
