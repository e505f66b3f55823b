//! Adds the next stamp to a member's chain of stamps.
//!
//! The writer keeps no state. It continues from its newest stamp in the archive, so a restart buys
//! no extra stamp, and a single run behaves like one round of a continuous one.
//!
//! It reads the blocks back from the archive, from the newest to the oldest. New blocks therefore
//! never wait for a backlog, and the hash links show whether the archive has the member's own
//! history or something that another writer has put there. A statement lists the blocks that are
//! still unstamped, so they are stamped when a gap has been filled.

use std::path::Path;
use std::time::Duration;

use consortium_blocks::{BlockRef, Genesis};
use consortium_committee::Height;
use consortium_datadir::{Config, read_genesis};
use consortium_storage::Objects;

use super::blocks::{Blocks, digest_of};
use super::statement::{
    RANGE_BLOCKS_MAX, Range, STATEMENT_BYTES_MAX, Span, StampId, Statement, WRITER_BYTES_MAX,
    is_plain,
};
use super::stored::{Stamp, Stamps};
use super::{Authority, StampError, renewal};
use crate::archive::{ArchiveError, Archiver};

/// The time between two stamps. An idle ledger is stamped too, so that its stamps are renewed.
pub const STAMP_INTERVAL: Duration = Duration::from_hours(1);
/// The time that an operator gets to find another authority before all stamps lapse.
const RENEWAL_TIME: Duration = Duration::from_hours(14 * 24);
/// The most extents that are read for one stamp, which is about 2 GiB. More are a backlog.
const EXTENTS_MAX: usize = 256;
/// How many of its newest stamps a writer reads to find one that it can continue from.
const SEARCHED_STAMPS_MAX: usize = 64;

/// Stamps an archive for one member.
pub struct Stamper {
    objects: Objects,
    genesis: Genesis,
    writer: String,
    authority: Authority,
    is_continuous: bool,
    /// The member's newest certified block.
    tip: BlockRef,
    pub(super) extents_max: usize,
}

/// A member's newest stamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newest {
    /// The name of its statement in the archive.
    pub object: String,
    /// The member's height in that statement.
    pub height: Height,
    /// The time in its token, in seconds since the Unix epoch.
    pub time_seconds: u64,
    /// When the first certificate of its chain expires, in the same unit.
    pub expiry_seconds: u64,
    /// Whether older blocks are waiting for the next stamp, which should follow at once.
    pub has_backlog: bool,
    /// Whether it has just been made in place of a stamp that is incomplete or damaged.
    pub is_replacement: bool,
}

impl Newest {
    /// Returns the time by which a stamp with newer certificates should exist.
    pub fn renewal_seconds(&self) -> u64 {
        self.expiry_seconds.saturating_sub(RENEWAL_TIME.as_secs())
    }
}

/// The blocks for one statement.
#[derive(Default)]
struct Selection {
    blocks: Vec<Range>,
    unstamped: Vec<Span>,
    has_backlog: bool,
}

impl Stamper {
    /// Prepares to stamp the archive `objects` for the member in `dir`. Unless `is_continuous`, new
    /// blocks are stamped at once, because nobody knows when the next run will be.
    ///
    /// # Errors
    ///
    /// Fails if the member's settings or genesis file cannot be read.
    pub fn open(
        dir: &Path,
        objects: Objects,
        authority: Authority,
        is_continuous: bool,
    ) -> Result<Self, ArchiveError> {
        let config = Config::load(dir)?;
        let genesis = read_genesis(dir, &config)?;
        let name = config.name.replace(|character| !is_plain(character), "_");
        let writer = format!("{name:_<1.WRITER_BYTES_MAX$}");

        Ok(Self {
            tip: BlockRef {
                height: Height(0),
                digest: genesis.header().digest(),
            },
            objects,
            genesis,
            writer,
            authority,
            is_continuous,
            extents_max: EXTENTS_MAX,
        })
    }

    /// Takes note of the blocks that `archiver` has archived in its last round.
    pub fn follow(&mut self, archiver: &Archiver) {
        self.tip = archiver.certified();
    }

    /// Stores a stamp if one is due, and returns the newest one. Set `has_backlog` if the previous
    /// call reported one.
    ///
    /// # Errors
    ///
    /// Fails if the authority or the archive cannot be used. The call can be repeated.
    pub fn stamp(&self, now_seconds: u64, has_backlog: bool) -> Result<Newest, StampError> {
        let stamps = Stamps::list(&self.objects, self.genesis.chain())?;
        let previous = self.previous(&stamps)?;

        // Under a new root, all blocks are stamped again, since a verifier may trust only that one.
        let trusted = previous.as_ref().filter(|stamp| self.is_trusted(stamp));
        let mut wanted = Vec::new();
        let mut first = 1;
        if let Some(stamp) = trusted {
            let height = Height(stamp.statement.height);
            let age_seconds = now_seconds.saturating_sub(stamp.token.time_seconds());
            let is_wanted_now = has_backlog || !self.is_continuous && height < self.tip.height;
            if age_seconds < STAMP_INTERVAL.as_secs() && !is_wanted_now {
                return Ok(self.newest(&stamps, stamp, false));
            }
            if height > self.tip.height {
                let object = stamps.object(&stamp.id);
                return Err(StampError::Ahead { object, height });
            }

            wanted.clone_from(&stamp.statement.unstamped);
            first = height.0 + 1;
        }

        let last = self.tip.height.0;
        if first <= last {
            wanted.push(Span { first, last });
        }
        let selection = self.select(wanted)?;

        let statement = Statement {
            chain: self.genesis.chain(),
            height: last,
            header: self.tip.digest,
            blocks: selection.blocks,
            unstamped: selection.unstamped,
            renews: renewal::to_renew(&stamps, &self.writer, previous.as_ref())?,
        };
        let id = StampId {
            writer: self.writer.clone(),
            number: self.next_number(&stamps, previous.as_ref()),
            heights: statement.heights(),
        };

        let text = statement.to_string();
        if text.len() as u64 > STATEMENT_BYTES_MAX || StampId::parse(&id.to_string()).is_none() {
            return Err(StampError::Full);
        }
        let stamp = Stamp {
            token: self.authority.stamp(text.as_bytes())?,
            id,
            statement,
        };
        stamps.write(&stamp)?;

        let previous_number = previous.map_or(0, |previous| previous.id.number);
        Ok(Newest {
            is_replacement: stamp.id.number > previous_number + 1,
            ..self.newest(&stamps, &stamp, selection.has_backlog)
        })
    }

    fn newest(&self, stamps: &Stamps<'_>, stamp: &Stamp, has_backlog: bool) -> Newest {
        let trusted = self.authority.check(&stamp.token);
        Newest {
            object: stamps.object(&stamp.id),
            height: Height(stamp.statement.height),
            time_seconds: stamp.token.time_seconds(),
            expiry_seconds: trusted.map_or(0, |trusted| trusted.expiry_seconds),
            has_backlog,
            is_replacement: false,
        }
    }

    fn is_trusted(&self, stamp: &Stamp) -> bool {
        self.authority.check(&stamp.token).is_ok()
    }

    /// Returns our newest trusted stamp, and so skips what is damaged or another writer has
    /// invented. If none is trusted, the authority has changed, and the newest valid one is used.
    fn previous(&self, stamps: &Stamps<'_>) -> Result<Option<Stamp>, StampError> {
        let ours = stamps.ids.iter().filter(|id| id.writer == self.writer);
        let mut untrusted = None;
        for id in ours.rev().take(SEARCHED_STAMPS_MAX) {
            match stamps.read(id)? {
                Ok(stamp) if self.is_trusted(&stamp) => return Ok(Some(stamp)),
                Ok(stamp) => untrusted = untrusted.or(Some(stamp)),
                Err(_) => {}
            }
        }
        Ok(untrusted)
    }

    /// Returns the first unused number after `previous`.
    fn next_number(&self, stamps: &Stamps<'_>, previous: Option<&Stamp>) -> u64 {
        let all = stamps.ids.iter().chain(&stamps.unfinished);
        let ours = all.filter(|id| id.writer == self.writer);
        let mut used = Vec::from_iter(ours.map(|id| id.number));
        used.sort_unstable();

        let mut number = previous.map_or(0, |stamp| stamp.id.number) + 1;
        while used.binary_search(&number).is_ok() {
            number += 1;
        }
        number
    }

    /// Reads as many of the `wanted` blocks as the archive has and one statement can take.
    fn select(&self, mut wanted: Vec<Span>) -> Result<Selection, StampError> {
        let mut selection = Selection::default();
        if wanted.is_empty() {
            return Ok(selection);
        }

        let mut blocks = Blocks::open(&self.objects, &self.genesis)?;
        let mut expected = self.tip;
        while selection.blocks.len() < self.extents_max
            && let Some(span) = wanted.pop()
        {
            let heights = newest_part(&blocks, span);
            if heights.first > span.first {
                let last = heights.first - 1;
                wanted.push(Span { last, ..span });
            }

            let Some(found) = blocks.all(heights)? else {
                if heights.last == self.tip.height.0 {
                    let height = self.tip.height;
                    return Err(StampError::Differs { height });
                }
                selection.unstamped.push(heights);
                continue;
            };

            // Below a gap, there is nothing to compare the first block with.
            for block in found.iter().rev() {
                let height = Height(block.height);
                if height == expected.height && block.header != expected.digest {
                    return Err(StampError::Differs { height });
                }
                expected = BlockRef {
                    height: height.minus(1),
                    digest: block.previous,
                };
            }

            let sha256 = digest_of(&found);
            selection.blocks.push(Range { heights, sha256 });
        }

        selection.has_backlog = !wanted.is_empty();
        selection.unstamped.extend(wanted);
        selection.unstamped.sort_unstable();
        selection.blocks.reverse();
        Ok(selection)
    }
}

/// Returns the end of `span` that is either in one object of the archive, or in none.
fn newest_part(blocks: &Blocks<'_>, span: Span) -> Span {
    let start = match blocks.span_below(span.last) {
        Some(object) if object.contains(span.last) => {
            let lowest = span.last.saturating_sub(RANGE_BLOCKS_MAX - 1);
            object.first.max(lowest)
        }
        Some(object) => object.last + 1,
        None => span.first,
    };

    let first = span.first.max(start);
    Span { first, ..span }
}
