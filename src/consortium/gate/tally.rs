//! What members say is agreed or final, and the headers that tell which block lies below which.
//!
//! In: words of members, headers. Out: who stands behind a block.
//! Holds: a word counts for a lower block only where headers link the two; little is kept of each
//! member. Elsewhere: how many it takes (`finality`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::iter::successors;

use crate::blocks::Header;
use crate::committee::{Height, MemberId};
use crate::consortium::forks::BlockId;

/// Headers that are kept, at most; the lowest give way. All of them fit a frame.
pub(crate) const HEADERS_MAX: usize = 2 << 10;
/// Blocks that one member called final, at most; the oldest word gives way.
const FINALS_MAX: usize = 32;

/// Of one view; bounded by those to whom links may stand.
#[derive(Debug, Default)]
pub(super) struct Tally {
    headers: BTreeMap<BlockId, Header>,
    /// The highest block that each participant called agreed.
    pub(super) agreed: BTreeMap<MemberId, BlockId>,
    finals: BTreeMap<MemberId, VecDeque<BlockId>>,
    /// The lowest height that each member still has.
    pub(super) pruned: BTreeMap<MemberId, Height>,
}

impl Tally {
    /// Keeps `headers` as far as they lead down from `top`.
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

    /// The headers from `top` downwards, as far as they are here.
    pub(super) fn below(&self, top: BlockId) -> impl Iterator<Item = &Header> {
        successors(self.headers.get(&top), |one| self.headers.get(&parent(one)))
    }

    /// Whether `top` is `block` or follows it; none where it is lower or headers are missing.
    pub(super) fn extends(&self, top: BlockId, block: BlockId) -> Option<bool> {
        let mut chain = [top].into_iter().chain(self.below(top).map(parent));
        let there = chain.find(|(height, _)| *height <= block.0)?;
        (there.0 == block.0).then_some(there == block)
    }

    pub(super) fn hear_agreed(&mut self, who: MemberId, block: BlockId) {
        let held = self.agreed.entry(who).or_insert(block);
        *held = block.max(*held);
    }

    pub(super) fn hear_final(&mut self, who: MemberId, block: BlockId) {
        let said = self.finals.entry(who).or_default();
        said.retain(|other| *other != block);
        said.push_front(block);
        said.truncate(FINALS_MAX);
    }

    /// Whether `who` has not come as far as `block`, or called another one final there.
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

    /// Who called `block` final.
    pub(super) fn vouchers(&self, block: BlockId) -> BTreeSet<MemberId> {
        let all = self.finals.iter().filter(|(_, said)| said.contains(&block));
        all.map(|(who, _)| *who).collect()
    }

    /// Who called `block` final or agreed, or one that follows it agreed.
    pub(super) fn supporters(&self, block: BlockId) -> BTreeSet<MemberId> {
        let all = self.agreed.iter();
        let behind = all.filter(|(_, top)| self.extends(**top, block) == Some(true));
        behind
            .map(|(who, _)| *who)
            .chain(self.vouchers(block))
            .collect()
    }
}

fn parent(header: &Header) -> BlockId {
    (header.height.minus(1), header.previous)
}
