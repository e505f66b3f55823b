//! Schedules and verifies the download of a snapshot from many untrusted servers.
//!
//! The assembler first fetches the pages of the manifest and then the segments. Like BitTorrent
//! (Cohen, 2003), it prefers the rarest segments, and near the end it requests overdue segments
//! from a second server.
//!
//! Each server has a congestion window that grows while it responds quickly (see `server`). Among
//! the servers with room, the one that has supplied the least is asked first. Requests also shrink
//! as the download nears completion, so equally fast servers supply equal shares. A request that
//! times out is sent to another server, and any resulting duplicate is not a fault.
//!
//! The assembler only decides what to request. `bootstrap` sends the messages, and the driver
//! stores the segments.
//!
//! Invariants:
//! - A page is accepted only if it leads to the certified root, and a segment only if it matches
//!   the manifest. Enforced by `restore_page`. Enforced by `segment`.
//! - A segment that is already held is never requested. Asserted in `choose`.
//! - A server that sends invalid data is banned. Enforced by `convict`.
//! - The requests and bytes outstanding at each server are bounded. Enforced by `room`. Asserted in
//!   `ask`.

mod bits;
mod contract;
mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_committee::{MEMBERS_MAX, MemberId, Taken};
use consortium_crypto::Digest;
use consortium_machine::mutants::{self, Mutant};
use consortium_machine::{Span, Time};
use rand::rngs::ChaCha12Rng;
use rand::{RngExt as _, SeedableRng as _};

pub use self::bits::Bits;
pub use self::contract::{Holding, Lie, Refused, Segment, Tally, Want};
pub use self::server::{ASKS_MAX, LATE_MAX, WINDOW_BYTES_MAX};
use self::server::{Holds, Server};
use super::manifest::{Leaf, MANIFEST_LEAVES_MAX, Manifest, ManifestError, Page, pages};

/// The maximum number of segments in one request.
pub const ASK_SEGMENTS_MAX: usize = 256;
/// The maximum total size of the segments in one request. A request always has at least one
/// segment.
pub const ASK_BYTES_MAX: u64 = 1 << 20;
/// The maximum number of servers in use. Further ones are ignored.
pub const SERVERS_MAX: usize = 256;
/// A server is banned when its unrequested responses outnumber its requested ones by more than this
/// limit.
pub const STRAYS_MAX: u32 = 64;
/// The number of candidate segments that are scanned to find the rarest ones for a request.
const SCAN_MAX: usize = 1024;
/// A request asks for at most `remaining_bytes / (CUTS * servers)` bytes. Requests therefore shrink
/// towards the end of a download.
const CUTS: u64 = 4;
/// The timeout for a page request.
const PAGE_PATIENCE: Span = Span::from_ms(1_500);

/// The state of one snapshot download.
pub struct Assembler {
    taken: Taken,
    /// The digests of all locally stored segments, including those of other snapshots.
    held: BTreeSet<Digest>,
    /// The pages received so far. Emptied when the manifest is complete.
    pages: BTreeMap<u32, Page>,
    manifest: Option<Arc<Manifest>>,
    /// The segments that are still needed.
    missing: Bits,
    /// The missing segments that have no outstanding request.
    todo: Bits,
    /// For each segment, the number of servers that have it, which is used to request the rarest
    /// segments first. Servers with the complete snapshot are not counted, because they would add
    /// one to every count and not change the order.
    rarity: Vec<u16>,
    servers: BTreeMap<MemberId, Server>,
    /// Disconnected servers, whose responses may still arrive after they reconnect.
    away: BTreeMap<MemberId, Server>,
    banned: BTreeSet<MemberId>,
    rng: ChaCha12Rng,
    tally: Tally,
}

impl Assembler {
    /// Starts downloading the snapshot with the description `taken`. `held` contains the digests of
    /// the segments that are already stored, which are skipped. `seed` randomizes the first segment
    /// requested from each server, so that concurrent downloads request different segments.
    ///
    /// # Errors
    ///
    /// Returns [`ManifestError::Count`] if the number of segments is out of range.
    pub fn new(
        taken: Taken,
        seed: [u8; 32],
        held: BTreeSet<Digest>,
    ) -> Result<Self, ManifestError> {
        if !(1..=MANIFEST_LEAVES_MAX).contains(&taken.segments) {
            let count = taken.segments.into();
            return Err(ManifestError::Count { count });
        }

        Ok(Self {
            taken,
            held,
            pages: BTreeMap::new(),
            manifest: None,
            missing: Bits::none(taken.segments),
            todo: Bits::none(taken.segments),
            rarity: vec![0; taken.segments as usize],
            servers: BTreeMap::new(),
            away: BTreeMap::new(),
            banned: BTreeSet::new(),
            rng: ChaCha12Rng::from_seed(seed),
            tally: Tally::default(),
        })
    }

    /// Returns the description of the snapshot.
    pub fn taken(&self) -> &Taken {
        &self.taken
    }

    /// Returns the manifest once all of its pages have arrived.
    pub fn manifest(&self) -> Option<&Arc<Manifest>> {
        self.manifest.as_ref()
    }

    /// Returns whether all segments are held.
    pub fn is_complete(&self) -> bool {
        self.manifest.is_some() && self.missing.is_empty()
    }

    /// Returns the digests of all held segments, so that another download can reuse them.
    pub fn into_held(self) -> BTreeSet<Digest> {
        self.held
    }

    /// Returns the progress counters.
    pub fn tally(&self) -> Tally {
        let segments = if self.manifest.is_some() {
            self.taken.segments
        } else {
            0
        };
        Tally {
            segments,
            segments_held: segments - self.missing.count(),
            ..self.tally
        }
    }

    /// Returns the number of useful bytes that each connected server has supplied.
    pub fn shares(&self) -> impl Iterator<Item = (MemberId, u64)> + '_ {
        self.servers.iter().map(|(who, server)| (*who, server.gave))
    }

    /// Returns which segments we hold, for advertising to other bootstrapping members.
    pub fn holding(&self) -> Holding {
        let Some(manifest) = &self.manifest else {
            return Holding::Nothing;
        };
        if self.missing.is_empty() {
            return Holding::All;
        }

        let mut held = Bits::all(manifest.segments());
        for at in self.missing.around(0) {
            held.remove(at);
        }
        Holding::Some(held.to_bytes().into())
    }

    /// Returns the number of connected servers that may be able to supply segments. These are the
    /// servers that claim to have segments, and those that have not reported yet.
    pub fn hopeful(&self) -> usize {
        self.servers.keys().filter(|who| self.may_give(who)).count()
    }

    /// Returns whether the server `who` is connected and may be able to supply segments.
    pub fn may_give(&self, who: &MemberId) -> bool {
        let may = |server: &Server| server.is_useful() || server.holds == Holds::Unknown;
        self.servers.get(who).is_some_and(may)
    }

    /// Returns the servers that have not reported a complete snapshot, and so should be polled
    /// again.
    pub fn unsettled(&self) -> impl Iterator<Item = MemberId> + '_ {
        let servers = self.servers.iter();
        servers
            .filter(|(_, server)| server.holds != Holds::All)
            .map(|(who, _)| *who)
    }

    /// Adds a connected server, unless it is banned or the limit has been reached.
    pub fn join(&mut self, who: MemberId) {
        let is_full = self.servers.len() >= SERVERS_MAX;
        if is_full || self.banned.contains(&who) || self.servers.contains_key(&who) {
            return;
        }

        // A server that reconnects gets its old state back, so that its late responses do not count
        // as unsolicited.
        let cursor = self.rng.random_range(0..self.taken.segments);
        let server = self.away.remove(&who);
        let server = server.unwrap_or_else(|| Server::new(cursor));
        self.servers.insert(who, server);
    }

    /// Removes a disconnected server and makes its outstanding segments available to others.
    pub fn leave(&mut self, who: &MemberId) {
        let Some(mut server) = self.servers.remove(who) else {
            return;
        };

        self.count(&server.holds, false);
        let open: Vec<u32> = server.all_open().collect();
        self.reopen(&open);

        server.close();
        self.away.insert(*who, server);
        if self.away.len() > SERVERS_MAX {
            self.away.pop_first();
        }
    }

    /// Removes the server `who` and prevents it from joining again.
    pub fn ban(&mut self, who: MemberId) {
        self.leave(&who);
        if self.banned.len() < MEMBERS_MAX {
            self.banned.insert(who);
        }
    }

    /// Records which segments a server reports that it has.
    ///
    /// # Errors
    ///
    /// Fails if the server is unknown. If the bitmap is malformed, the server is banned with
    /// [`Lie::Bitmap`].
    pub fn holds(&mut self, who: MemberId, holding: &Holding) -> Result<(), Refused> {
        if !self.servers.contains_key(&who) {
            return Err(Refused::Unknown);
        }

        let holds = match holding {
            Holding::Nothing => Holds::Nothing,
            Holding::All => Holds::All,
            Holding::Some(bytes) => match Bits::from_bytes(self.taken.segments, bytes) {
                Some(bits) => Holds::Some(bits),
                None => return Err(self.convict(who, Lie::Bitmap)),
            },
        };

        let server = self.servers.get_mut(&who).ok_or(Refused::Unknown)?;
        let before = std::mem::replace(&mut server.holds, holds.clone());
        self.count(&before, false);
        self.count(&holds, true);
        Ok(())
    }

    /// Records that a server cannot supply a requested page or segments. It gets no more requests
    /// until it reports again what it holds.
    pub fn lacks(&mut self, now: Time, who: &MemberId, page: Option<u32>, segments: &[u32]) {
        let Some(server) = self.servers.get_mut(who) else {
            return;
        };

        if page.is_some() && server.page.map(|(page, _)| page) == page {
            server.give_up_page();
        }

        let before = std::mem::replace(&mut server.holds, Holds::Unknown);
        let mut open = Vec::new();
        for segment in segments.iter().take(ASK_SEGMENTS_MAX).copied() {
            if server.is_asked(segment) {
                let bytes = self
                    .manifest
                    .as_ref()
                    .map_or(0, |whole| bytes_of(whole, segment));
                server.spare(now, segment, bytes);
                open.push(segment);
            }
        }

        self.count(&before, false);
        self.reopen(&open);
    }

    /// Verifies a page from a server, and returns whether the manifest is now complete.
    ///
    /// # Errors
    ///
    /// Fails if the page was not requested or is invalid. An invalid page gets its sender banned.
    pub fn page(&mut self, who: MemberId, page: &Page) -> Result<bool, Refused> {
        let server = self.servers.get_mut(&who).ok_or(Refused::Unknown)?;
        if !server.was_asked_page(page.page) {
            return Err(self.stray(who, 0));
        }

        let Taken {
            manifest,
            segments,
            bytes,
            ..
        } = &self.taken;
        match page.check(manifest, *segments, *bytes) {
            Ok(()) => self.restore_page(page).map_err(Refused::Void),
            Err(wrong) => Err(self.convict(who, Lie::Page(wrong))),
        }
    }

    /// Verifies and adds a page, for example one saved before a restart. Returns whether the
    /// manifest is now complete.
    ///
    /// # Errors
    ///
    /// Fails if the page does not lead to the root, or the completed manifest is invalid.
    pub fn restore_page(&mut self, page: &Page) -> Result<bool, ManifestError> {
        let Taken {
            manifest,
            segments,
            bytes,
            ..
        } = &self.taken;

        if self.manifest.is_some() {
            return Ok(true);
        }

        page.check(manifest, *segments, *bytes)?;
        self.pages.insert(page.page, page.clone());

        if self.pages.len() < pages(*segments) as usize {
            return Ok(false);
        }

        let pages = std::mem::take(&mut self.pages).into_values();
        let leaves = pages.flat_map(|page| page.leaves).collect();
        // Every page leads to the certified root, so an error here means that a quorum signed an
        // invalid manifest.
        let whole = Manifest::new(leaves)?;
        assert_eq!(
            whole.segments(),
            self.taken.segments,
            "the verified manifest pages must list every segment"
        );

        self.begin(whole);
        Ok(true)
    }

    /// Determines the missing segments from the complete manifest. Identical segments are fetched
    /// only once.
    fn begin(&mut self, whole: Manifest) {
        let mut seen = BTreeSet::new();
        for (index, leaf) in (0_u32..).zip(whole.leaves()) {
            if !self.held.contains(&leaf.digest) && seen.insert(leaf.digest) {
                self.missing.insert(index);
                self.tally.bytes_needed += u64::from(leaf.bytes);
            }
        }

        self.todo = self.missing.clone();
        self.manifest = Some(Arc::new(whole));
    }

    /// Verifies a segment from a server. Returns it for storage, or `None` if it is a duplicate.
    ///
    /// # Errors
    ///
    /// Fails if the segment was not requested or is invalid. An invalid segment gets its sender
    /// banned.
    pub fn segment(
        &mut self,
        now: Time,
        who: MemberId,
        index: u32,
        bytes: Bytes,
    ) -> Result<Option<Segment>, Refused> {
        let got = bytes.len() as u64;
        self.tally.bytes_received += got;

        let leaf = self.manifest.as_ref().and_then(|whole| {
            let leaf = whole.leaves().get(index as usize);
            leaf.copied()
        });

        let Some(server) = self.servers.get_mut(&who) else {
            self.tally.bytes_wasted += got;
            return Err(Refused::Unknown);
        };
        let Some(leaf) = leaf else {
            self.tally.bytes_wasted += got;
            return Err(self.convict(who, Lie::Bounds { number: index }));
        };
        if !server.was_asked(index) {
            return Err(self.stray(who, got));
        }

        if let Some(lie) = lie(index, &leaf, &bytes)
            && !mutants::is(Mutant::AnySegment)
        {
            self.tally.bytes_wasted += got;
            return Err(self.convict(who, lie));
        }

        server.given = server.given.saturating_add(1);
        server.settle(now, index, got);
        if !self.missing.contains(index) {
            self.tally.bytes_wasted += got;
            self.tally.duplicates += 1;
            return Ok(None);
        }

        server.gave += got;
        self.missing.remove(index);
        self.todo.remove(index);
        self.held.insert(leaf.digest);

        // The same segment may be outstanding at a second server.
        for other in self.servers.values_mut() {
            other.spare(now, index, got);
        }
        Ok(Some(Segment { index, leaf, bytes }))
    }

    /// Abandons the requests that have timed out, so that they can be sent again.
    pub fn expire(&mut self, now: Time) {
        let mut open = Vec::new();
        for server in self.servers.values_mut() {
            let expired = server.expire(now);
            self.tally.expired += u64::from(!expired.is_empty());
            open.extend(expired);
            if server.page.is_some_and(|(_, until)| until <= now) {
                server.give_up_page();
            }
        }

        self.reopen(&open);
    }

    /// Returns the requests to send now, and records them as outstanding.
    pub fn wants(&mut self, now: Time) -> Vec<(MemberId, Want)> {
        self.wants_but(now, BTreeSet::new())
    }

    /// Like [`Assembler::wants`], but sends no requests to the servers in the set `idle`.
    pub fn wants_but(&mut self, now: Time, idle: BTreeSet<MemberId>) -> Vec<(MemberId, Want)> {
        match self.manifest.clone() {
            None => self.want_pages(now, &idle),
            Some(whole) => self.want_segments(now, &whole, idle),
        }
    }

    /// Assigns each missing page to one server, preferring those with the fewest failed page
    /// requests.
    fn want_pages(&mut self, now: Time, idle: &BTreeSet<MemberId>) -> Vec<(MemberId, Want)> {
        let asked: BTreeSet<u32> = self
            .servers
            .values()
            .filter_map(|server| Some(server.page?.0))
            .collect();
        let open = (0..pages(self.taken.segments)).filter(|page| !self.pages.contains_key(page));
        let mut open = open.filter(|page| !asked.contains(page));

        let mut free: Vec<(u32, u32, MemberId)> = Vec::new();
        for (who, server) in &self.servers {
            if server.page.is_none() && server.is_useful() && !idle.contains(who) {
                free.push((server.refused_pages, self.rng.random(), *who));
            }
        }
        free.sort_unstable();

        let mut wants = Vec::new();
        for (_, _, who) in free {
            let Some(page) = open.next() else { break };
            if let Some(server) = self.servers.get_mut(&who) {
                server.page = Some((page, now + PAGE_PATIENCE));
                wants.push((who, Want::Page(page)));
            }
        }
        wants
    }

    fn want_segments(
        &mut self,
        now: Time,
        whole: &Manifest,
        mut idle: BTreeSet<MemberId>,
    ) -> Vec<(MemberId, Want)> {
        let mut wants = Vec::new();
        let useful = self.servers.values().filter(|server| server.is_useful());
        let cuts = CUTS * useful.count().max(1) as u64;

        loop {
            let free = self.servers.iter().filter(|(who, server)| {
                server.is_useful() && server.room() > 0 && !idle.contains(*who)
            });
            let least = free.min_by_key(|(who, server)| {
                let share = server.gave + server.outstanding();
                (share, *who)
            });
            let Some(who) = least.map(|(who, _)| *who) else {
                break;
            };

            // The remaining size is estimated from the average size of a segment.
            let left =
                u64::from(self.missing.count()) * self.taken.bytes / u64::from(self.taken.segments);
            let most = (left / cuts).min(ASK_BYTES_MAX);
            match self.choose(now, &who, whole, most) {
                Some(segments) => wants.push((who, Want::Segments(segments))),
                None => {
                    idle.insert(who);
                }
            }
        }
        wants
    }

    /// Chooses which segments to request from the server `who`. The chosen segments total at most
    /// `most` bytes, except that a single segment may be larger. The search starts at that server's
    /// cursor and prefers the rarest segments. If `who` is idle and every missing segment is
    /// already requested, the function chooses a segment that another server is late in delivering.
    fn choose(
        &mut self,
        now: Time,
        who: &MemberId,
        whole: &Manifest,
        most: u64,
    ) -> Option<Vec<u32>> {
        let server = self.servers.get(who)?;
        let most = most.min(server.room());
        let is_able = |segment: &u32| server.has(*segment) && !server.is_late(*segment, now);
        let open = self.todo.around(server.cursor).filter(is_able);
        let mut chosen: Vec<u32> = open.take(SCAN_MAX).collect();
        let is_second = chosen.is_empty();
        if is_second && server.open.is_empty() {
            chosen = self.slow(now, who).into_iter().filter(is_able).collect();
        }

        chosen.sort_by_key(|segment| self.rarity[*segment as usize]);

        // A second request for an overdue segment may be wasted, so it asks for only one segment.
        let mut bytes = 0;
        let mut count = 0;
        for segment in chosen.iter().take(ASK_SEGMENTS_MAX) {
            let next = bytes + bytes_of(whole, *segment);
            if count > 0 && (next > most || is_second) {
                break;
            }
            bytes = next;
            count += 1;
        }
        chosen.truncate(count);

        for segment in &chosen {
            assert!(
                self.missing.contains(*segment),
                "only a missing segment may be requested"
            );
            self.todo.remove(*segment);
        }

        let server = self.servers.get_mut(who)?;
        server.cursor = *chosen.last()?;
        server.ask(now, &chosen, bytes);
        chosen.sort_unstable();
        Some(chosen)
    }

    /// Returns the segments that are overdue at another server and could also be requested from the
    /// server `who`. Segments that were already requested from two servers are left out.
    fn slow(&self, now: Time, who: &MemberId) -> Vec<u32> {
        let others = self.servers.iter().filter(|(other, _)| *other != who);
        let mut asked: BTreeMap<u32, u32> = BTreeMap::new();
        for segment in others.clone().flat_map(|(_, server)| server.all_open()) {
            *asked.entry(segment).or_default() += 1;
        }

        let old = others.flat_map(|(_, server)| server.overdue(now));
        old.filter(|segment| asked.get(segment) == Some(&1))
            .collect()
    }

    /// Puts segments whose requests were abandoned back on the list of segments to request. A
    /// segment is skipped if another server still has a request for it.
    fn reopen(&mut self, segments: &[u32]) {
        for segment in segments {
            let mut others = self.servers.values();
            let is_asked = others.any(|other| other.is_asked(*segment));
            if self.missing.contains(*segment) && !is_asked {
                self.todo.insert(*segment);
            }
        }
    }

    /// Adds a server's segments to the rarity counts, or subtracts them if `is_in` is false.
    fn count(&mut self, holds: &Holds, is_in: bool) {
        let Holds::Some(bits) = holds else { return };
        for segment in bits.around(0) {
            let rarity = &mut self.rarity[segment as usize];
            *rarity = if is_in {
                rarity.saturating_add(1)
            } else {
                rarity.saturating_sub(1)
            };
        }
    }

    /// Counts an unsolicited response, and bans its sender if there have been too many.
    fn stray(&mut self, who: MemberId, bytes: u64) -> Refused {
        self.tally.bytes_wasted += bytes;
        let Some(server) = self.servers.get_mut(&who) else {
            return Refused::Unknown;
        };

        server.strays = server.strays.saturating_add(1);
        if server.strays > server.given.saturating_add(STRAYS_MAX) {
            self.convict(who, Lie::Flood)
        } else {
            Refused::Unasked
        }
    }

    fn convict(&mut self, who: MemberId, lie: Lie) -> Refused {
        self.ban(who);
        Refused::Lie(lie)
    }
}

fn bytes_of(whole: &Manifest, segment: u32) -> u64 {
    let leaf = whole.leaves().get(segment as usize);
    leaf.map_or(0, |leaf| leaf.bytes.into())
}

/// Returns how a segment differs from its manifest entry, if it does.
fn lie(segment: u32, leaf: &Leaf, bytes: &[u8]) -> Option<Lie> {
    let got = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    let want = leaf.bytes;
    if got < want {
        return Some(Lie::Truncated { segment, got, want });
    }
    if got > want {
        return Some(Lie::Oversized { segment, got, want });
    }

    if !leaf.is_of(bytes) {
        return Some(Lie::Wrong { segment });
    }
    None
}
