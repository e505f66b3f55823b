//! Transcripts of one binary agreement, at the points where the bare crate leaves others waiting.

use super::*;
use crate::consensus::honeybadger::epoch::{Epoch, Node};
use crate::consensus::honeybadger::keys::Keys;

struct One(Group, Epoch);

impl One {
    fn new() -> Self {
        let group = Group::of(setup(4, 0), Rule::Gate(None)).unwrap();
        let epoch = Epoch::new(&group, Keys::public(&group), Slot::at(1), Bytes::new());
        Self(group, epoch)
    }

    fn hear(&mut self, senders: &[u16], message: &Bytes) {
        for from in senders {
            assert_eq!(self.1.hear(&self.0, *from, message), Ok(true));
        }
    }

    /// Two others stand for `value` in `round`.
    fn round(&mut self, round: u64, value: bool) {
        self.hear(&[1, 2], &bval(round, value));
        self.hear(&[1, 2], &vote(round, Vote::Estimate(Estimate::Aux(value))));
    }

    fn said(&self, kind: Kind, round: u64) -> Option<Bytes> {
        self.1.said_to(1).find(|message| {
            let topic = Topic::of(message, usize::MAX).unwrap();
            (topic.kind, topic.round) == (kind, round)
        })
    }
}

#[test]
fn an_estimate_of_f_plus_1_is_repeated_also_in_a_round_that_is_over() {
    let mut one = One::new();
    one.round(0, false);
    assert!(one.said(Kind::BVal(false), 1).is_some());
    one.hear(&[3], &bval(0, true));
    assert!(one.said(Kind::BVal(true), 0).is_none());
    one.hear(&[2], &bval(0, true));
    assert!(one.said(Kind::BVal(true), 0).is_some());
}

#[test]
fn a_decision_of_a_later_round_ends_an_earlier_one() {
    let (mut ahead, mut behind) = (One::new(), One::new());
    ahead.round(0, false);
    ahead.round(1, false);
    let term = ahead.said(Kind::Term, 0).unwrap();
    behind.hear(&[1, 2], &term);
    assert_eq!(behind.said(Kind::Term, 0), Some(term));
}

#[test]
fn a_coin_that_comes_early_does_not_cost_the_others_our_conf() {
    let (mut ahead, mut behind) = (One::new(), One::new());
    for one in [&mut ahead, &mut behind] {
        one.round(0, false);
        one.round(1, true);
    }
    ahead.round(2, true);
    ahead.hear(&[1, 2], &ahead.said(Kind::Conf, 2).unwrap());
    // All shares of the public coin are the same.
    behind.hear(&[1, 2], &ahead.said(Kind::Coin, 2).unwrap());
    behind.round(2, true);
    assert!(behind.said(Kind::Conf, 2).is_some());
    let next = behind.said(Kind::BVal(true), 3);
    assert!(next.or(behind.said(Kind::Term, 0)).is_some());
}

#[test]
fn a_second_word_on_one_topic_is_a_fault() {
    let mut one = One::new();
    let aux = |value| vote(0, Vote::Estimate(Estimate::Aux(value)));
    one.hear(&[1], &aux(true));
    assert_eq!(one.1.hear(&one.0, 1, &aux(true)), Ok(false));
    let fault = EngineFaultKind::Equivocation;
    assert_eq!(one.1.hear(&one.0, 1, &aux(false)), Err(fault));
}

#[test]
fn a_contribution_with_a_vote_is_unreadable() {
    use hbbft::dynamic_honey_badger::{DynamicHoneyBadger, InternalContrib, Message};
    let mut voter = DynamicHoneyBadger::<u8, _>::builder().build(Keys::public(&One::new().0));
    let step = voter.vote_to_remove(&Node(1)).unwrap();
    let Message::SignedVote(vote) = &step.messages[0].message else {
        panic!("it votes");
    };
    let bytes = wire::bytes_of(&(7u8, Vec::<u8>::new(), vec![vote]));
    assert!(wire::decode::<InternalContrib<u8, u16>>(&bytes).is_some());
    assert!(wire::decode::<InternalContrib<u8, Node>>(&bytes).is_none());
}
