//! Transcripts of one binary agreement, at the points where the bare crate leaves others waiting.

use super::*;
use crate::honeybadger::epoch::{Epoch, Node};
use crate::honeybadger::keys::Keys;
use crate::honeybadger::topic::{Broadcast, Proof};

struct One {
    group: Group,
    epoch: Epoch,
}

impl One {
    fn new() -> Self {
        let group = Group::of(setup(4, 0), Rule::Gate(None)).unwrap();
        let epoch = Epoch::new(&group, Keys::public(&group), Slot::at(1), Bytes::new());
        Self { group, epoch }
    }

    fn on_message(&mut self, senders: &[u16], message: &Bytes) {
        for from in senders {
            let outcome = self.epoch.on_message(&self.group, *from, message);
            assert_eq!(outcome, Ok(true));
        }
    }

    /// Two others stand for `value` in `round`.
    fn round(&mut self, round: u64, value: bool) {
        self.on_message(&[1, 2], &bval(round, value));
        self.on_message(&[1, 2], &vote(round, Vote::Estimate(Estimate::Aux(value))));
    }

    fn said(&self, kind: Kind, round: u64) -> Option<Bytes> {
        self.epoch.said_to(1).find(|message| {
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
    one.on_message(&[3], &bval(0, true));
    assert!(one.said(Kind::BVal(true), 0).is_none());
    one.on_message(&[2], &bval(0, true));
    assert!(one.said(Kind::BVal(true), 0).is_some());
}

#[test]
fn a_decision_of_a_later_round_ends_an_earlier_one() {
    let (mut ahead, mut behind) = (One::new(), One::new());
    ahead.round(0, false);
    ahead.round(1, false);
    let term = ahead.said(Kind::Term, 0).unwrap();
    behind.on_message(&[1, 2], &term);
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
    ahead.on_message(&[1, 2], &ahead.said(Kind::Conf, 2).unwrap());
    // All shares of the public coin are the same.
    behind.on_message(&[1, 2], &ahead.said(Kind::Coin, 2).unwrap());
    behind.round(2, true);
    assert!(behind.said(Kind::Conf, 2).is_some());
    let next = behind.said(Kind::BVal(true), 3);
    assert!(next.or(behind.said(Kind::Term, 0)).is_some());
}

#[test]
fn a_second_word_on_one_topic_is_a_fault() {
    let mut one = One::new();
    let aux = |value| vote(0, Vote::Estimate(Estimate::Aux(value)));
    one.on_message(&[1], &aux(true));
    assert_eq!(one.epoch.on_message(&one.group, 1, &aux(true)), Ok(false));
    let fault = EngineFaultKind::Equivocation;
    assert_eq!(one.epoch.on_message(&one.group, 1, &aux(false)), Err(fault));
}

#[test]
fn a_contribution_with_a_vote_is_unreadable() {
    use hbbft::dynamic_honey_badger::{DynamicHoneyBadger, InternalContrib, Message};
    let mut voter = DynamicHoneyBadger::<u8, _>::builder().build(Keys::public(&One::new().group));
    let step = voter.vote_to_remove(&Node(1)).unwrap();
    let Message::SignedVote(vote) = &step.messages[0].message else {
        panic!("it votes");
    };
    let bytes = wire::bytes_of(&(7u8, Vec::<u8>::new(), vec![vote]));
    assert!(wire::decode::<InternalContrib<u8, u16>>(&bytes).is_some());
    assert!(wire::decode::<InternalContrib<u8, Node>>(&bytes).is_none());
}

#[test]
fn a_conf_counts_once_a_late_estimate_bears_it_out() {
    for is_put_aside in [false, true] {
        let mut one = One::new();
        one.round(0, false);
        if !is_put_aside {
            one.round(1, true);
        }
        one.round(2, true);
        one.on_message(&[1, 2], &vote(2, Vote::Conf(3)));
        assert!(one.said(Kind::Coin, 2).is_none());
        one.on_message(&[1, 3], &bval(2, false));
        if is_put_aside {
            one.round(1, true);
        }
        assert!(one.said(Kind::Coin, 2).is_some(), "{is_put_aside}");
        assert!(one.epoch.culprits.is_empty());
    }
}

/// The crate's hash, which it does not export: of two shards, the second's is the first's path.
fn hash(bytes: &[u8]) -> [u64; 4] {
    let keys = Keys::public(&Group::of(setup(2, 1), Rule::Gate(None)).unwrap());
    let mut pair = hbbft::broadcast::Broadcast::new(keys.into(), Node(1)).unwrap();
    let step = pair.broadcast([&bytes[size_of::<u32>()..], bytes].concat());
    let first = wire::bytes_of(&step.unwrap().messages[0].message);
    let Some(Broadcast::Value(proof)) = wire::decode(&first) else {
        panic!("the value comes first");
    };
    proof.path[0]
}

#[test]
fn only_a_root_over_a_codeword_gets_our_vote() {
    let zeros: &[u8] = &[0; 8];
    let join = |left, right| hash(&wire::bytes_of(&[left, right]));
    let message = |step: Broadcast| wire::bytes_of(&Message::Subset(1, Step::Broadcast(step)));
    for last in [zeros, &[1; 8], &[0; 9]] {
        let shards = [zeros, zeros, zeros, last];
        let leaves = shards.map(hash);
        let halves = [join(leaves[0], leaves[1]), join(leaves[2], leaves[3])];
        let root = join(halves[0], halves[1]);
        let proof = |at: usize| Proof {
            shard: shards[at],
            index: at as u64,
            path: vec![leaves[at ^ 1], halves[1 - at / 2]],
            root,
        };
        for echoes in [[2, 3], [3, 2]] {
            let mut one = One::new();
            // A shard without a proof must not fix the codeword.
            let forged = Proof {
                shard: &[7; 8],
                ..proof(1)
            };
            one.on_message(&[1], &message(Broadcast::Echo(forged)));
            one.on_message(&[1], &message(Broadcast::Value(proof(0))));
            for from in echoes {
                one.on_message(&[from], &message(Broadcast::Echo(proof(from.into()))));
            }
            one.on_message(&[1, 2], &message(Broadcast::Ready(root)));
            assert_eq!(one.said(Kind::BVal(true), 0).is_some(), last == zeros);
        }
    }
}
