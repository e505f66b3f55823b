//! Records which blocks each member has announced as agreed or final.
//!
//! Announcing a block as agreed also counts as a vote for all its ancestors. The tally therefore
//! stores headers, so that it can find those ancestors. The `finality` module defines how many
//! announcements are needed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::iter::successors;

use consortium_blocks::Header;
use consortium_committee::{Height, MemberId};

use crate::forks::BlockId;

/// The maximum number of stored headers, chosen so that they all fit in one frame. The header with
/// the lowest height is evicted first.
pub(crate) const HEADERS_MAX: usize = 2 << 10;
/// How many reports of final blocks are kept per member. The oldest is evicted first.
const FINALS_MAX: usize = 32;

/// The members' announcements of agreed and final blocks in one view. The maps are bounded, because
/// they contain only peers that are allowed to connect.
#[derive(Debug, Default)]
pub(super) struct Tally {
    headers: BTreeMap<BlockId, Header>,
    /// The highest block that each participant has announced as agreed.
    pub(super) agreed: BTreeMap<MemberId, BlockId>,
    finals: BTreeMap<MemberId, VecDeque<BlockId>>,
    /// The lowest height that each member still has, if it has reported pruning.
    pub(super) pruned: BTreeMap<MemberId, Height>,
}

impl Tally {
    /// Stores `headers`, which are in descending order, starting with the header of the block
    /// `top`. Stops at the first header that is not the parent of the previous one.
    pub(super) fn link(&mut self, mut top: BlockId, headers: impl IntoIterator<Item = Header>) {
        for header in headers {
            if (header.height, header.digest()) != top {
                break;
            }
            let block = std::mem::replace(&mut top, parent(&header));
            self.headers.insert(block, header);
        }

        while self.headers.len() > HEADERS_MAX {
            self.headers.pop_first();
        }
    }

    /// Forgets the headers up to `height`.
    pub(super) fn settle(&mut self, height: Height) {
        self.headers.retain(|(at, _), _| *at > height);
    }

    /// Returns the stored headers from the block `top` downwards, until one is missing.
    pub(super) fn below(&self, top: BlockId) -> impl Iterator<Item = &Header> {
        successors(self.headers.get(&top), |header| {
            self.headers.get(&parent(header))
        })
    }

    /// Returns whether the block `top` equals or descends from `block`. Returns `None` if `top` has
    /// the lower height, or if headers are missing.
    pub(super) fn extends(&self, top: BlockId, block: BlockId) -> Option<bool> {
        let mut chain = [top].into_iter().chain(self.below(top).map(parent));
        let ancestor = chain.find(|(height, _)| *height <= block.0)?;
        if ancestor.0 != block.0 {
            return None;
        }
        Some(ancestor == block)
    }

    pub(super) fn on_agreed(&mut self, who: MemberId, block: BlockId) {
        let held = self.agreed.entry(who).or_insert(block);
        *held = block.max(*held);
    }

    pub(super) fn on_final(&mut self, who: MemberId, block: BlockId) {
        let said = self.finals.entry(who).or_default();
        said.retain(|other| *other != block);
        said.push_front(block);
        said.truncate(FINALS_MAX);
    }

    /// Returns whether the member `who` contradicts the claim that `block` is final. It does if it
    /// has reported a different final block at that height. It also does if its own announcements
    /// show that it has not agreed on `block` yet.
    pub(super) fn denies(&self, who: &MemberId, block: BlockId) -> bool {
        let mut finals = self.finals.get(who).into_iter().flatten();
        match finals.find(|said| said.0 == block.0) {
            Some(said) => *said != block,
            None => self
                .agreed
                .get(who)
                .is_some_and(|said| said.0 <= block.0 && *said != block),
        }
    }

    /// Returns the members that have reported `block` as final.
    pub(super) fn vouchers(&self, block: BlockId) -> BTreeSet<MemberId> {
        let all = self.finals.iter().filter(|(_, said)| said.contains(&block));
        all.map(|(who, _)| *who).collect()
    }

    /// Returns the members that have reported `block` as final, or have announced it or a
    /// descendant as agreed.
    pub(super) fn supporters(&self, block: BlockId) -> BTreeSet<MemberId> {
        self.agreed
            .iter()
            .filter(|(_, top)| self.extends(**top, block) == Some(true))
            .map(|(who, _)| *who)
            .chain(self.vouchers(block))
            .collect()
    }
}

fn parent(header: &Header) -> BlockId {
    (header.height.minus(1), header.previous)
}
