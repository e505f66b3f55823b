//! Fetches the latest checkpoint block during bootstrap.
//!
//! The previous stage obtained a recent certified header, which contains the digest of that
//! checkpoint block. The block can therefore come from any peer and needs no certificate of its
//! own.

use std::collections::BTreeSet;

use consortium_blocks::body::Checkpoint;
use consortium_blocks::{BlockRef, Body, Header};
use consortium_committee::{Height, MemberId};
use consortium_machine::{Span, Time};
use rand::RngExt as _;

use super::contract::{Event, Fresh, Misdeed, Target};
use super::machine::{Bootstrap, Out, State};
use super::message::Ask;

/// The number of peers that are asked at once.
const WIDTH: usize = 2;
/// The delay before further peers are asked.
const AGAIN: Span = Span::from_ms(400);
/// How long to search for the checkpoint block. After that, the bootstrap starts over and looks for
/// newer committees.
const PATIENCE: Span = Span::from_ms(10_000);
/// How many earlier requests for checkpoint blocks are remembered. Without this record, a late
/// response to an earlier request would look like a peer sending the wrong block.
const SOUGHT_MAX: usize = 8;

/// The search for one checkpoint block.
#[derive(Debug)]
pub(super) struct Find {
    anchor: Fresh,
    /// The peers that have been asked. The set is cleared once every peer has been asked.
    asked: BTreeSet<MemberId>,
    again: Time,
    until: Time,
}

impl Find {
    fn block_ref(&self) -> BlockRef {
        self.anchor.header.checkpoint
    }
}

impl Bootstrap {
    pub(super) fn begin_find(&mut self, now: Time, anchor: Fresh, out: &mut Out) {
        let block_ref = anchor.header.checkpoint;
        if block_ref.height == Height(0) || block_ref.height <= self.options.local {
            self.replay(anchor, out);
            return;
        }

        self.sought.push_back(block_ref.digest);
        if self.sought.len() > SOUGHT_MAX {
            self.sought.pop_front();
        }

        let find = Find {
            anchor,
            asked: BTreeSet::new(),
            again: now,
            until: now + PATIENCE,
        };
        self.enter(State::Checkpoint(Box::new(find)), out);
        self.find_on(now, out);
    }

    fn replay(&mut self, anchor: Fresh, out: &mut Out) {
        self.enter(State::Done, out);
        out.emit(Event::Replay(Box::new(anchor)));
    }

    /// Asks further randomly chosen peers, or gives up after the timeout.
    pub(super) fn find_on(&mut self, now: Time, out: &mut Out) {
        let State::Checkpoint(find) = &mut self.state else {
            return;
        };
        if now >= find.until {
            self.begin_walk(now, out);
            return;
        }
        if now < find.again {
            return;
        }

        let block_ref = find.block_ref();
        let mut open: Vec<MemberId> = self
            .peers
            .keys()
            .filter(|who| !find.asked.contains(who))
            .copied()
            .collect();
        if open.is_empty() {
            find.asked.clear();
            open = self.peers.keys().copied().collect();
        }
        if open.is_empty() {
            return; // This is called again when a peer connects.
        }

        find.again = now + AGAIN;
        for _ in 0..WIDTH.min(open.len()) {
            let who = open.swap_remove(self.rng.random_range(0..open.len()));
            if let State::Checkpoint(find) = &mut self.state {
                find.asked.insert(who);
            }
            self.ask(who, Ask::Checkpoint(block_ref), out);
        }
    }

    /// Verifies a checkpoint block, and chooses between replaying blocks and downloading its
    /// snapshot.
    pub(super) fn on_checkpoint(
        &mut self,
        now: Time,
        from: MemberId,
        header: Header,
        body: Checkpoint,
        out: &mut Out,
    ) {
        let State::Checkpoint(find) = &self.state else {
            return; // Another peer has already responded.
        };

        let block_ref = find.block_ref();
        let is_named = header.height == block_ref.height && header.digest() == block_ref.digest;
        if !is_named {
            // A late response to an earlier request is not a fault.
            let is_earlier = self.sought.contains(&header.digest());
            if find.asked.contains(&from) && !is_earlier {
                self.ban(now, from, Misdeed::Checkpoint(block_ref), out);
            } else {
                self.stray(now, from, out);
            }
            return;
        }

        let body = Body::Checkpoint(body);
        if body.root() != header.body {
            self.ban(now, from, Misdeed::Checkpoint(block_ref), out);
            return;
        }
        let Body::Checkpoint(body) = body else {
            unreachable!("the body must be the checkpoint that was constructed above");
        };

        let anchor = find.anchor.clone();
        if body.height <= self.options.local {
            self.replay(anchor, out);
            return;
        }

        let target = Target {
            anchor,
            checkpoint: header,
            body,
        };
        self.begin_gather(now, Box::new(target), out);
    }
}
