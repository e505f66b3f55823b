//! Lets a bootstrapping member fetch the blocks above its snapshot while it downloads the snapshot.
//!
//! The blocks are stored in a [`PrefetchedBlocks`] queue, as in `node::sync`. When the replica
//! later requests them, they are delivered again as frames from their original senders. The oracle
//! `bound` checks the size of the queue.

use std::collections::BTreeSet;

use consortium_bootstrap as bootstrap;
use consortium_committee::{Height, MemberId};
use consortium_machine::To;
use consortium_replica::{Message, PREFETCHED_BYTES_MAX, PrefetchedBlocks, Wanted};

use super::member::Leaving;
use crate::world::World;

/// A bootstrapping member's state for prefetching.
#[derive(Default)]
pub(crate) struct Beside {
    /// The members that it is connected to.
    pub(crate) linked: BTreeSet<MemberId>,
    pub(crate) deferred: Option<PrefetchedBlocks>,
}

impl World {
    /// Requests the next blocks above the snapshot that a bootstrapping member is downloading.
    pub(crate) fn defer(&mut self, index: usize) {
        let member = &mut self.members[index];
        let now = member.clock.read(self.now);
        let Some(state_sync) = &mut member.state_sync else {
            return;
        };
        let Some(snapshot) = state_sync.gathers() else {
            return;
        };
        let beside = &mut state_sync.beside;
        let deferred = beside.deferred.take();
        let deferred = deferred.filter(|deferred| deferred.snapshot() == snapshot);
        let deferred = deferred.unwrap_or_else(|| {
            let views = state_sync.machine.views().clone();
            PrefetchedBlocks::above(snapshot, views, self.ground.verifier)
        });
        let asked = { beside.deferred.insert(deferred) }.ask(now, &beside.linked);
        if let Some((who, ask)) = asked {
            let message = Message::Bootstrap(Box::new(bootstrap::Message::Ask(ask)));
            self.send_plain(index, To::One(who), message);
        }
    }

    /// Passes a message to the queue of prefetched blocks. This is called for messages that arrive
    /// while the member is still downloading its snapshot.
    pub(crate) fn keep_deferred(&mut self, index: usize, from: MemberId, message: &Message) {
        let member = &mut self.members[index];
        let now = member.clock.read(self.now);
        let Some(state_sync) = &mut member.state_sync else {
            return;
        };
        let Some(deferred) = &mut state_sync.beside.deferred else {
            return;
        };
        let heard = deferred.hear(now, from, message);
        if deferred.bytes() > PREFETCHED_BYTES_MAX {
            let what = format!("newcomer {index} prefetched too many blocks");
            self.oracle.breaks("bound", what);
        }
        if let Err(error) = heard {
            state_sync.beside.linked.remove(&from);
            let sender = self.ground.by_id.get(&from);
            if sender.is_some_and(|sender| self.oracle.is_faulty(*sender)) {
                self.count("invented blocks refused")
            } else {
                let what = format!("newcomer {index} rejected blocks from {from}: {error}");
                self.oracle.breaks("faultless", what);
            }
        }
    }

    /// Responds to a bootstrapping member's request for blocks. A Byzantine member sends altered
    /// blocks to half of the bootstrapping members.
    pub(crate) fn answer_above(&mut self, index: usize, who: MemberId, wanted: &Wanted) {
        let mut answers: Vec<Message> = self.serve(index, who, wanted).collect();
        let is_liar = self.oracle.is_faulty(index) && usize::from(who.0.0[0]) % 2 == index % 2;
        for answer in answers.iter_mut().filter(|_| is_liar) {
            if let Message::Extent(extent) = answer {
                let header = extent.blocks.last_mut().map(|block| &mut block.header);
                header
                    .into_iter()
                    .for_each(|header| header.timestamp_us ^= 1);
                self.count("lies: invented blocks");
            }
        }
        let answers = answers.into_iter();
        let leaving = answers.map(|answer| Leaving::Send(To::One(who), answer));
        self.leave(index, leaving.collect());
    }

    /// Answers a replica's request for blocks or batches from the prefetched ones. Returns the part
    /// of the request that must still be sent to a peer.
    pub(crate) fn recall(&mut self, index: usize, asked: Message) -> Option<Message> {
        let Some(deferred) = &mut self.members[index].deferred else {
            return Some(asked);
        };
        let (found, rest) = deferred.answer(asked);
        for (from, frame) in found {
            self.count("deferred frames heard");
            self.hear_again(index, from, frame);
        }
        rest
    }

    /// Drops the prefetched blocks up to `height`, which the replica has applied.
    pub(crate) fn forget_deferred(&mut self, index: usize, height: Height) {
        let member = &mut self.members[index];
        if let Some(deferred) = &mut member.deferred {
            deferred.applied(height);
        }
        member.deferred.take_if(|deferred| deferred.is_empty());
    }
}
