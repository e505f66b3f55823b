//! Finds the rulebook that governed a write, and keeps the ones that it has parsed.
//!
//! Writes are placed by their time and not by their height, because heights start again on a
//! successor ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use consortium_committee::Height;
use consortium_engine_client::unstable::lock;
use consortium_records::{LIMIT_MAX, Moment, Query, RULEBOOK, RULEBOOK_PARTIES, RulebookParties};
use consortium_rulebook::{Group, Rulebook};
use tokio::time::Instant;

use super::erasure::groups_of_all_rulebooks;
use crate::confidential::record_proof::parse_rulebook;
use crate::entries::{Entries, Error};

/// The number of parsed rulebooks at which the cache starts over. Each can take about a megabyte.
const PARSED_MAX: usize = 16;

/// How long [`Entries::recent_rulebook`] relies on the list of rulebooks.
const RECENT: Duration = Duration::from_secs(10);

/// The time and the height of a block.
pub(super) type Block = (u64, u64);

/// Stands for a write that has not happened yet.
pub(super) const FUTURE: Block = (u64::MAX, u64::MAX);

/// The blocks in which a rulebook took effect, each with the companies that approved it.
type Adoptions = BTreeMap<Block, BTreeSet<String>>;

type GroupsByPrefix = Vec<(Bytes, Arc<[Group]>)>;

/// A reader's cache of the ledger's rulebooks.
#[derive(Default)]
pub(crate) struct Rulebooks {
    known: Mutex<Known>,
    /// Held while a caller asks the members. It is separate, because a write consults `known`
    /// several times, and must not wait for another write's round trip each time.
    request: tokio::sync::Mutex<()>,
}

impl Rulebooks {
    fn known(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }
}

/// The result of searching the cache for the newest rulebook before some block.
enum Lookup {
    Found(Option<(Block, Arc<Rulebook>)>),
    NeedsList,
    NeedsText(Block),
}

#[derive(Default)]
struct Known {
    blocks: Adoptions,
    /// When `blocks` was requested, and the time of the state that it came from.
    listed: Option<(Instant, u64)>,
    /// A follower has seen that `blocks` lacks no rulebook from before this time.
    followed_until_us: u64,
    /// `None` stands for a text that this release cannot parse.
    parsed: BTreeMap<Block, Option<Arc<Rulebook>>>,
    /// The groups of private fields by prefix, for every rulebook that has been parsed. They are
    /// small, and opening one record can need those of all rulebooks.
    groups: BTreeMap<Block, GroupsByPrefix>,
}

impl Known {
    /// Returns whether `blocks` has every rulebook from before `block`.
    fn covers(&self, block: Block) -> bool {
        self.listed
            .is_some_and(|(_, time_us)| block.0 < time_us || block.0 <= self.followed_until_us)
    }

    fn look_up(&self, block: Block, asked_at: Instant) -> Lookup {
        if !self.covers(block) && self.listed.is_none_or(|(at, _)| at < asked_at) {
            return Lookup::NeedsList;
        }
        let Some(adopted) = self.newest_before(block) else {
            return Lookup::Found(None);
        };
        match self.parsed.get(&adopted) {
            Some(rulebook) => Lookup::Found(rulebook.clone().map(|rulebook| (adopted, rulebook))),
            None => Lookup::NeedsText(adopted),
        }
    }

    fn groups_before(&self, key: &[u8], block: Block) -> Option<(Block, Arc<[Group]>)> {
        if !self.covers(block) {
            return None;
        }
        let adopted = self.newest_before(block)?;
        Some((adopted, self.groups_of(adopted, key)?))
    }

    fn newest_before(&self, block: Block) -> Option<Block> {
        self.blocks
            .keys()
            .copied()
            .rfind(|adopted| *adopted < block)
    }

    fn newest_approved_by(&self, company: &str) -> Option<Block> {
        let mut blocks = self.blocks.iter();
        let found = blocks.rfind(|(_, approvers)| approvers.contains(company));
        found.map(|(block, _)| *block)
    }

    fn groups_of(&self, adopted: Block, key: &[u8]) -> Option<Arc<[Group]>> {
        let mut spaces = self.groups.get(&adopted)?.iter();
        let found = spaces.find(|(prefix, _)| key.starts_with(prefix));
        Some(found.map_or_else(Arc::default, |(_, groups)| Arc::clone(groups)))
    }

    fn insert(&mut self, adopted: Block, rulebook: Option<Rulebook>) {
        if let Some(rulebook) = &rulebook {
            let spaces = rulebook
                .spaces()
                .iter()
                .filter(|space| space.has_private_fields());
            let groups = spaces.map(|space| (space.prefix.clone(), space.groups.clone().into()));
            self.groups.insert(adopted, groups.collect());
        }

        if self.parsed.len() >= PARSED_MAX {
            self.parsed.clear();
        }
        self.parsed.insert(adopted, rulebook.map(Arc::new));
    }
}

impl Entries {
    /// Returns the rulebook that is in effect now, if there is one that this release can parse.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::list`].
    pub async fn rulebook(&self) -> Result<Option<Arc<Rulebook>>, Error> {
        Ok(self
            .rulebook_before(FUTURE)
            .await?
            .map(|(_, rulebook)| rulebook))
    }

    /// Like [`Entries::rulebook`], for the write of an [`Entry`](crate::entries::Entry) with this
    /// time and height.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::list`].
    pub async fn rulebook_at(
        &self,
        time_us: u64,
        height: Height,
    ) -> Result<Option<Arc<Rulebook>>, Error> {
        let found = self.rulebook_before((time_us, height.0)).await?;
        Ok(found.map(|(_, rulebook)| rulebook))
    }

    /// Like [`Entries::rulebook`], but usually without a request. The result may be outdated, so it
    /// must not decide what is encrypted.
    pub(super) async fn recent_rulebook(&self) -> Result<Option<Arc<Rulebook>>, Error> {
        let listed = self.ledger_reader().rulebooks.known().listed;
        let block = match listed {
            Some((at, time_us)) if at.elapsed() < RECENT => (time_us - 1, u64::MAX),
            Some(_) | None => FUTURE,
        };
        Ok(self
            .rulebook_before(block)
            .await?
            .map(|(_, rulebook)| rulebook))
    }

    /// Returns the earliest time that the next block can have, as far as the last request for the
    /// rulebooks shows.
    pub(super) fn earliest_time_us(&self) -> u64 {
        let listed = self.ledger_reader().rulebooks.known().listed;
        listed.map_or(0, |(_, time_us)| time_us)
    }

    /// Notes that verified events show no new rulebook between the blocks with these times, so that
    /// a list from the first of them or later need not be requested again.
    pub(crate) fn note_same_rulebook(&self, period_us: RangeInclusive<u64>) {
        let mut known = self.ledger_reader().rulebooks.known();
        if known
            .listed
            .is_some_and(|(_, time_us)| *period_us.start() < time_us)
        {
            known.followed_until_us = known.followed_until_us.max(*period_us.end());
        }
    }

    /// Returns the newest rulebook of an earlier block than `block`, with its own block.
    #[crate::compiled_once]
    pub(super) async fn rulebook_before(
        &self,
        block: Block,
    ) -> Result<Option<(Block, Arc<Rulebook>)>, Error> {
        let asked_at = match &self.facts {
            Some(facts) if block == FUTURE => facts.since(),
            Some(_) | None => Instant::now(),
        };
        let reader = self.ledger_reader();
        let rulebooks = &reader.rulebooks;
        if let Lookup::Found(found) = rulebooks.known().look_up(block, asked_at) {
            return Ok(found);
        }

        // Concurrent callers share a request that began after they asked.
        let _turn = rulebooks.request.lock().await;
        loop {
            let lookup = rulebooks.known().look_up(block, asked_at);
            match lookup {
                Lookup::Found(found) => return Ok(found),
                Lookup::NeedsList => {
                    let began_at = Instant::now();
                    let (blocks, time_us) = self.rulebook_blocks().await?;
                    let mut known = rulebooks.known();
                    known.blocks = blocks;
                    known.followed_until_us = 0;
                    known.listed = Some((began_at, time_us.saturating_add(1)));
                }
                Lookup::NeedsText(adopted) => {
                    let query = Query::Get(RULEBOOK.into(), Some(Moment::Time(adopted.0)));
                    let entry = reader.origin().page(query).await?.answer.entries.pop();
                    let text = entry.and_then(|entry| entry.version?.value);
                    let rulebook = parse_rulebook(&text.unwrap_or_default());
                    rulebooks.known().insert(adopted, rulebook);
                }
            }
        }
    }

    /// Like [`Entries::rulebook_before`], but returns only the groups of the space of `key`.
    pub(super) async fn groups_before(
        &self,
        key: &[u8],
        block: Block,
    ) -> Result<Option<(Block, Arc<[Group]>)>, Error> {
        let rulebooks = &self.ledger_reader().rulebooks;
        if let Some(found) = rulebooks.known().groups_before(key, block) {
            return Ok(Some(found));
        }

        let Some((adopted, _)) = self.rulebook_before(block).await? else {
            return Ok(None);
        };
        let groups = rulebooks.known().groups_of(adopted, key);
        Ok(groups.map(|groups| (adopted, groups)))
    }

    /// Returns every field that any rulebook has declared private, with the prefix of its space.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::list`].
    pub async fn fields_ever_private(&self) -> Result<BTreeSet<(Bytes, String)>, Error> {
        // Asking for the groups of any key loads those of all spaces.
        groups_of_all_rulebooks(self, b"").await?;

        let known = self.ledger_reader().rulebooks.known();
        let mut all = BTreeSet::new();
        for (prefix, groups) in known.groups.values().flatten() {
            for field in groups.iter().flat_map(|group| &group.fields) {
                all.insert((prefix.clone(), field.clone()));
            }
        }
        Ok(all)
    }

    /// Returns the prefixes of the spaces to which any rulebook has given erasable fields.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::list`].
    pub async fn prefixes_ever_erasable(&self) -> Result<BTreeSet<Bytes>, Error> {
        groups_of_all_rulebooks(self, b"").await?;

        let known = self.ledger_reader().rulebooks.known();
        let mut all = BTreeSet::new();
        for (prefix, groups) in known.groups.values().flatten() {
            if groups.iter().any(|group| group.is_erasable) {
                all.insert(prefix.clone());
            }
        }
        Ok(all)
    }

    /// Returns the groups of the space of `key` in the newest rulebook that `company` has approved.
    /// It considers only the rulebooks that an earlier call has listed.
    pub(super) async fn approved_groups(
        &self,
        key: &[u8],
        company: &str,
    ) -> Result<Arc<[Group]>, Error> {
        let rulebooks = &self.ledger_reader().rulebooks;
        let newest = rulebooks.known().newest_approved_by(company);
        let Some((time_us, height)) = newest else {
            return Ok(Arc::default());
        };
        let found = self.groups_before(key, (time_us, height + 1)).await?;
        Ok(found.map(|(_, groups)| groups).unwrap_or_default())
    }

    /// Lists the blocks of all rulebooks from their small entries, with the time of that state.
    async fn rulebook_blocks(&self) -> Result<(Adoptions, u64), Error> {
        let origin = self.ledger_reader().origin();
        let query = Query::History {
            key: RULEBOOK_PARTIES.into(),
            from: None,
            limit: LIMIT_MAX,
        };

        // Writes rely on this list too, so it must be current.
        let current = Self {
            state: None,
            ..self.clone()
        };
        let first = current.page_of(origin, query).await?;
        let time_us = first.time_us;

        let mut blocks = Adoptions::new();
        let mut next = Some(first);
        while let Some(page) = next {
            for version in page.answer.versions() {
                let value = version.value.as_deref();
                let parties = value.and_then(RulebookParties::from_value);
                let approvers = parties.map(|parties| parties.approved).unwrap_or_default();
                blocks
                    .entry((version.time_us, version.height))
                    .or_insert(approvers);
            }
            next = origin.page_after(&page).await?;
        }
        Ok((blocks, time_us))
    }
}
