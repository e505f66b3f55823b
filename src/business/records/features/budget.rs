//! Enforces the quotas of format 3 while a block executes: the accounts' shares of the storage, and
//! the bounds on the work of an operation and of a block.
//!
//! Work is counted in bytes, from the sizes of pages and before they are read. It never depends on
//! which pages are in memory, so all members count the same. A block's work is divided between the
//! accounts like any other resource, so costly operations cannot delay those of other accounts. An
//! operation that does not fit into the block is [postponed](Outcome::postponed), never rejected.
//!
//! A partner has no share. Its work and its storage count for its sponsor.
//!
//! An update may need more than its account's share, but never more than the share and the common
//! room together. It therefore always fits into a block that has no other costly operation, and the
//! bounds of a block are the same with and without updates.
//!
//! The constants and the rejection texts are part of certified results, so they must not change.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use consortium_application::kv::{self, STATE_BYTES_MAX};
use consortium_application::{Outcome, ResourceUse, Signer, Signers, Usage};
use consortium_blocks::Feature;
use consortium_blocks::quota::{Division, Resource, UNNAMED, beyond_share};
use consortium_crypto::{Digest, PublicKey};
use consortium_rules::{OPERATION_STEPS_MAX, Scratch};

use crate::encoding::code::{Code, refused};
use crate::encoding::transaction::KEYS_MAX;
use crate::merkle::tree::{LEAF_BYTES_MAX, Place};
use crate::state::counters::Tally;
use crate::state::draft::{Draft, ROWS_BYTES_MAX};
use crate::state::spaces::SPACES_MAX;

/// The work that any operation may do. Every operation on a single key needs less.
pub const OPERATION_WORK: u64 = 4 << 20;
/// The work that an operation may do in addition for each of its bytes.
pub const WORK_PER_BYTE: u64 = 8;
/// The work for each key that an operation names, in addition to the pages that it touches.
const KEY_WORK: u64 = 1 << 10;
/// The number of keys that the operations of a block may name. A full block of the shortest puts
/// names about this many, so transactions with many keys cannot make a block slower than such puts
/// do.
const BLOCK_KEYS: u64 = 64 << 10;
/// The bytes of results and of oversized pages that a block may use beyond what its operations'
/// own sizes allow.
const BLOCK_LONG_BYTES: u64 = 32 << 20;
/// The bytes of ordinary pages that a block may touch beyond what its operations' own sizes allow.
const BLOCK_PAGE_BYTES: u64 = 32 << 20;
/// The bytes of ordinary pages that never count towards [`BLOCK_PAGE_BYTES`]. A put touches three
/// pages: those of its entry, of the version that it replaces, and of the one that it drops.
const PUT_PAGE_BYTES: u64 = 3 * LEAF_BYTES_MAX as u64;
/// Each account has at least this much of both bounds on bytes, which is enough for any operation.
const SHARE_BYTES_MIN: u64 = OPERATION_WORK;
/// The steps that rules may take in a block, beyond one for each byte of their operation. The
/// slowest known kind of step takes about 80 ns, so these take at most a third of a second.
const BLOCK_STEPS: u64 = 4 << 20;
/// The bytes of a result that never count towards [`BLOCK_LONG_BYTES`].
const SHORT_RESULT_BYTES: u64 = 256;

/// The work that an update may do on pages and results, in place of [`OPERATION_WORK`]. The common
/// room is at least three quarters of a block's bound.
const UPDATE_WORK: u64 = SHARE_BYTES_MIN + BLOCK_PAGE_BYTES / 4 * 3;
/// The keys that an update may name or read, so that the rules of each record can read a few more.
const UPDATE_KEYS: usize = BLOCK_KEYS as usize / 2;
/// The steps of an update's rules. Its share of the block then covers reading the records as JSON.
const UPDATE_STEPS: u64 = BLOCK_STEPS / 4 * 3;

/// Estimates of the time for one step of a rule, and for one byte of a page or a result. Unlike the
/// other constants, they affect only the leader's choice of transactions, and may change.
const STEP_NS: u64 = 80;
const BYTE_NS: u64 = 1;
/// The same for a key of an update, which can take only four of the operation's bytes.
const UPDATE_KEY_NS: u64 = 3_000;

/// The limits from format 5, which have room for 565 million keys of 24 bytes.
const LARGE_KEY_BYTES: u64 = 80 << 30;
const LARGE_STORED_BYTES: u64 = 1 << 40;

/// How much of each resource the ledger has. Only tests use other limits than the default ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits(pub(crate) [(Resource, u64); 3]);

impl Default for Limits {
    fn default() -> Self {
        Self::new(STATE_BYTES_MAX, ROWS_BYTES_MAX, SPACES_MAX as u64)
    }
}

impl Limits {
    pub(crate) fn new(key_bytes: u64, stored_bytes: u64, spaces: u64) -> Self {
        Self([
            (Resource::KeyBytes, key_bytes),
            (Resource::StoredBytes, stored_bytes),
            (Resource::Spaces, spaces),
        ])
    }

    /// Returns the limits that replace these from format 5. Those of a test stay the same.
    pub(crate) fn large(self) -> Self {
        if self != Self::default() {
            return self;
        }
        Self::new(LARGE_KEY_BYTES, LARGE_STORED_BYTES, SPACES_MAX as u64)
    }
}

/// The counters from which a reader reports the usage. Few readers are asked for that report, and
/// it takes longer the more accounts there are, so it is made on demand.
pub(crate) struct UsageCounters {
    pub(crate) limits: Limits,
    pub(crate) tallies: [Tally; 3],
    pub(crate) removals: usize,
}

impl UsageCounters {
    pub(crate) fn report(&self) -> Usage {
        let limits = self.limits.0.into_iter().zip(self.limits.large().0);
        let resources =
            limits
                .zip(&self.tallies)
                .map(|(((resource, limit), (_, large_limit)), tally)| {
                    ResourceUse::new(resource, limit, large_limit, tally.to_map())
                });
        Usage::new(resources.collect(), self.removals)
    }
}

/// A resource with the part of its common room that is still free. Room that an operation releases
/// becomes free in the next block.
struct Room<'a> {
    division: Division<'a>,
    common: u64,
    free: u64,
}

impl<'a> Room<'a> {
    fn new(division: Division<'a>, used: &Tally, signers: &Signers) -> Self {
        let common = division.common();

        // Adding up by sponsor visits every partner. While there is ample room, everything counts
        // as taken from the common room instead.
        let free = if signers.sponsors().is_empty() {
            division.free(used.iter())
        } else if used.total() <= common / 4 {
            common - used.total()
        } else {
            division.free(signers.sponsors().by_payer(used.iter()))
        };
        Self {
            division,
            common,
            free,
        }
    }

    /// Returns how much of the common room `payer` needs in order to use `more`, or `None` if there
    /// is not enough.
    fn need(
        &self,
        resource: Resource,
        payer: &str,
        used: &Tally,
        more: u64,
        signers: &Signers,
    ) -> Option<u64> {
        let available = self
            .free
            .saturating_sub(resource.held_back(payer, self.common));

        // The next block measures the room again, so taking too much of it now is harmless.
        let mut partners = signers.sponsors().partners_of(payer).peekable();
        if partners.peek().is_some() && more <= available / 2 {
            return Some(more);
        }

        let used = partners
            .chain([payer])
            .map(|account| used.of(account))
            .sum();
        let beyond = beyond_share(used, self.division.share(payer), more);
        (beyond <= available).then_some(beyond)
    }
}

/// One kind of work that the accounts divide within a block.
struct BlockWork<'a> {
    signers: &'a Signers,
    division: Division<'a>,
    share_min: u64,
    free: u64,
    used: Tally,
}

impl<'a> BlockWork<'a> {
    fn new(limit: u64, share_min: u64, signers: &'a Signers) -> Self {
        let division = Division::new(limit, signers.members());
        Self {
            signers,
            division,
            share_min,
            free: division.common(),
            used: Tally::default(),
        }
    }

    /// Returns how much the account of `signer` can still take.
    fn available(&self, signer: &Signer) -> u64 {
        if *signer == Signer::Vote {
            return u64::MAX;
        }

        let account = self.signers.payer(signer.account());
        let share = self.division.share(account).max(self.share_min);
        share.saturating_sub(self.used.of(account)) + self.free
    }

    fn take(&mut self, signer: &Signer, amount: u64) -> Result<(), Outcome> {
        if amount == 0 || *signer == Signer::Vote {
            return Ok(());
        }

        let account = self.signers.payer(signer.account());
        let share = self.division.share(account).max(self.share_min);
        let beyond = beyond_share(self.used.of(account), share, amount);

        self.free = self
            .free
            .checked_sub(beyond)
            .ok_or_else(Outcome::postponed)?;
        self.used.add(account, amount);
        Ok(())
    }
}

/// What happens to the writes that follow a change of their space's rules in the same block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LaterWrites {
    Postponed,
    Rejected,
}

/// The state that all rule checks in one block share.
#[derive(Default)]
pub(crate) struct BlockChecks {
    /// The prefixes whose rules have changed in this block.
    pub(crate) changed: BTreeMap<Bytes, LaterWrites>,
    /// In a dry run, the keys that rules have read.
    pub(crate) reads: Option<Vec<Bytes>>,
    pub(crate) scratch: Scratch,
}

impl BlockChecks {
    pub(crate) fn is_dry_run(&self) -> bool {
        self.reads.is_some()
    }
}

/// A page, with the value of [`Draft::applications`] at the time when it was counted.
#[derive(Clone, Copy, PartialEq, Eq)]
struct PaidPage {
    applications: u64,
    digest: Digest,
}

/// Every put hashes one to three of these. Eight bytes of a digest are enough, because nobody can
/// find many pages that share them.
impl Hash for PaidPage {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let start = self.digest.0.as_chunks().0[0];
        state.write_u64(u64::from_le_bytes(start) ^ self.applications);
    }
}

/// The storage and the work that remain available to the operations of one block.
pub(crate) struct Budget<'a> {
    signers: &'a Signers,
    rooms: BTreeMap<Resource, Room<'a>>,
    keys: BlockWork<'a>,
    long_bytes: BlockWork<'a>,
    page_bytes: BlockWork<'a>,
    steps: BlockWork<'a>,
    /// The part of `keys` that updates have used.
    update_keys: Tally,
    /// The accounts whose rules have taken more steps than the block had left for them.
    out_of_steps: BTreeSet<String>,
    pub(crate) checks: BlockChecks,
    /// The pages that this block has already counted: ordinary pages that were touched, and
    /// oversized pages that were rewritten.
    paid: HashSet<PaidPage>,
    /// The keys that had an operation postponed. Their later operations must not overtake it.
    postponed: BTreeSet<PublicKey>,
    /// The work that has been counted for all operations.
    pub(crate) work: u64,
}

/// The parts of a [`Budget`] that the rehearsal of a change must leave as they were.
pub(crate) struct Savepoint {
    free_rooms: Vec<u64>,
    changed: BTreeMap<Bytes, LaterWrites>,
}

impl<'a> Budget<'a> {
    /// Creates the budget for a block. `used` has the use of each resource in `limits`.
    pub(crate) fn new(limits: Limits, used: [&Tally; 3], signers: &'a Signers) -> Self {
        let limits = if signers.rules().has(Feature::LargeStates) {
            limits.large()
        } else {
            limits
        };

        let resources = limits.0.into_iter().zip(used);
        let rooms = resources.map(|((resource, limit), used)| {
            let division = signers.division(resource, limit);
            (resource, Room::new(division, used, signers))
        });

        Self {
            signers,
            rooms: rooms.collect(),
            keys: BlockWork::new(BLOCK_KEYS, KEYS_MAX as u64, signers),
            long_bytes: BlockWork::new(BLOCK_LONG_BYTES, SHARE_BYTES_MIN, signers),
            page_bytes: BlockWork::new(BLOCK_PAGE_BYTES, SHARE_BYTES_MIN, signers),
            steps: BlockWork::new(BLOCK_STEPS, OPERATION_STEPS_MAX, signers),
            update_keys: Tally::default(),
            out_of_steps: BTreeSet::new(),
            checks: BlockChecks::default(),
            paid: HashSet::new(),
            postponed: BTreeSet::new(),
            work: 0,
        }
    }

    pub(crate) fn savepoint(&self) -> Savepoint {
        Savepoint {
            free_rooms: self.rooms.values().map(|room| room.free).collect(),
            changed: self.checks.changed.clone(),
        }
    }

    /// Gives back the room that was taken since `savepoint`. The work stays charged.
    pub(crate) fn restore(&mut self, savepoint: Savepoint) {
        for (room, free) in self.rooms.values_mut().zip(savepoint.free_rooms) {
            room.free = free;
        }
        self.checks.changed = savepoint.changed;
    }

    /// Estimates the time that each account has used beyond what its operations' sizes allow.
    pub(crate) fn extra_work_us(&self) -> Vec<(String, u64)> {
        let mut work_us = Tally::default();
        for (work, unit_ns) in [
            (&self.steps.used, STEP_NS),
            (&self.long_bytes.used, BYTE_NS),
            (&self.page_bytes.used, BYTE_NS),
            (&self.update_keys, UPDATE_KEY_NS),
        ] {
            for (account, used) in work.iter() {
                work_us.add(account, used * unit_ns / 1_000);
            }
        }

        let accounts = work_us.iter();
        accounts.map(|(name, us)| (name.to_owned(), us)).collect()
    }

    /// Takes room for `account`, either for all `needs` or for none. Each need is a resource, the
    /// accounts' use of it, and the amount to add.
    pub(crate) fn take<const N: usize>(
        &mut self,
        account: &str,
        needs: [(Resource, &Tally, u64); N],
    ) -> Result<(), Outcome> {
        let payer = self.signers.payer(account);
        let mut taken = [0; N];
        for ((resource, used, more), taken) in needs.iter().zip(&mut taken) {
            let room = &self.rooms[resource];
            let need = room.need(*resource, payer, used, *more, self.signers);
            *taken = need.ok_or_else(|| full(payer, *resource, room.division.share(payer)))?;
        }

        for ((resource, ..), taken) in needs.iter().zip(taken) {
            self.rooms
                .entry(*resource)
                .and_modify(|room| room.free -= taken);
        }

        Ok(())
    }
}

fn full(account: &str, resource: Resource, share: u64) -> Outcome {
    let name = resource.name();
    let why = if account == UNNAMED {
        format!(
            "keys without a name have used their share of {name} ({share}) and their part of the \
             common room: sign as a member or as a named client"
        )
    } else {
        format!(
            "{account} has used its share of {name} ({share}) and the common room is full: free \
             some, or ask the members to vote for a larger share"
        )
    };
    kv::outcome(kv::Code::Full, why.into())
}

/// Returns the rejection of an operation that would do too much work.
pub(crate) fn costly() -> Outcome {
    let why =
        "the operation touches too many keys or too much stored data: split it into smaller ones";
    refused(Code::Costly, why)
}

/// The steps that the rules of an operation may take, beyond one for each of its bytes.
#[derive(Clone, Copy)]
pub(crate) struct StepAllowance {
    pub(crate) steps: u64,
    /// Whether the operation would have more in a block with less other work.
    pub(crate) is_reduced: bool,
}

/// Counts the work of one operation. Below format 3 it has no budget, and allows everything.
pub(crate) struct Meter<'a, 'b> {
    pub(crate) budget: Option<&'a mut Budget<'b>>,
    signer: &'a Signer,
    /// The size of the encoded operation.
    pub(crate) operation_bytes: usize,
    /// The work that the operation may still do.
    left: u64,
    /// How many more keys the operation may name or read. Without this limit, an operation could
    /// need more than its account's share of a block, and other accounts could keep postponing it.
    keys_left: usize,
    /// The bytes of results and oversized pages that the operation's own size still allows.
    prepaid: u64,
    /// The same for ordinary pages.
    prepaid_pages: u64,
    /// The ordinary pages that have been counted.
    pages: BTreeSet<Digest>,
    /// The page that was counted last. It joins `pages` only when another follows, so that an
    /// operation on one page allocates nothing.
    last_page: Option<Digest>,
    /// Whether the operation has the larger bounds of an update.
    is_update: bool,
}

impl<'a, 'b> Meter<'a, 'b> {
    /// Starts to count an operation of `bytes` bytes.
    pub(crate) fn new(
        budget: Option<&'a mut Budget<'b>>,
        signer: &'a Signer,
        bytes: usize,
    ) -> Self {
        let by_size = WORK_PER_BYTE * bytes as u64;
        Self {
            budget,
            signer,
            operation_bytes: bytes,
            left: OPERATION_WORK + by_size,
            keys_left: KEYS_MAX,
            prepaid: SHORT_RESULT_BYTES + by_size,
            prepaid_pages: PUT_PAGE_BYTES + by_size,
            pages: BTreeSet::new(),
            last_page: None,
            is_update: false,
        }
    }

    /// Gives the operation the bounds of an update. Nothing may have been counted yet.
    pub(crate) fn allow_update(&mut self) {
        self.is_update = true;
        self.keys_left = UPDATE_KEYS;
        self.left = UPDATE_WORK + WORK_PER_BYTE * self.operation_bytes as u64;
    }

    /// Returns a meter for the rest of the operation. Its work is charged to the same signer.
    pub(crate) fn rest(&mut self) -> Meter<'_, 'b> {
        Meter {
            budget: self.budget.as_deref_mut(),
            pages: std::mem::take(&mut self.pages),
            ..*self
        }
    }

    /// Returns whether an earlier operation of the signer's key was postponed in this block.
    pub(crate) fn must_wait(&self) -> bool {
        match (&self.budget, self.signer.key()) {
            (Some(budget), Some(key)) => budget.postponed.contains(key),
            _ => false,
        }
    }

    /// Records the outcome of an operation that did not succeed.
    pub(crate) fn note_refusal(&mut self, refusal: &Outcome) {
        if refusal.is_postponed()
            && let Some(budget) = &mut self.budget
        {
            budget.postponed.extend(self.signer.key());
        }
    }

    /// Counts `count` keys that the operation names or finds.
    pub(crate) fn keys(&mut self, count: usize) -> Result<(), Outcome> {
        // Only `keys_left` bounds the keys of an update, so that all its work is left for pages.
        if self.is_update {
            self.left += KEY_WORK * count as u64;
        }
        self.spend(KEY_WORK * count as u64)?;
        let Some(budget) = &mut self.budget else {
            return Ok(());
        };

        self.keys_left = self.keys_left.checked_sub(count).ok_or_else(costly)?;
        budget.keys.take(self.signer, count as u64)?;
        if self.is_update && *self.signer != Signer::Vote {
            let payer = budget.signers.payer(self.signer.account());
            budget.update_keys.add(payer, count as u64);
        }
        Ok(())
    }

    /// Counts reading `row`, and also changing it if `is_written` is set.
    pub(crate) fn touch(
        &mut self,
        draft: &Draft,
        row: &[u8],
        is_written: bool,
    ) -> Result<(), Outcome> {
        if self.budget.is_none() {
            return Ok(());
        }

        let place = draft.state.tree.place_of(row);
        let buffered = draft.buffered_bytes(row);
        self.touch_at(draft.applications, place, buffered, is_written)
    }

    /// Like [`Meter::touch`], for a row whose leaf and buffered size have been looked up.
    pub(crate) fn touch_at(
        &mut self,
        applications: u64,
        place: Place,
        buffered: Option<u64>,
        is_written: bool,
    ) -> Result<(), Outcome> {
        let Some(budget) = &self.budget else {
            return Ok(());
        };

        let page = PaidPage {
            applications,
            digest: place.hash,
        };
        let read = match buffered {
            Some(bytes) if bytes > LEAF_BYTES_MAX as u64 => bytes,
            None if place.is_long_row => place.bytes,
            Some(_) | None => 0,
        };

        // Putting a row next to a long row also rewrites the long row's page, but only once for all
        // such puts.
        let rewrites = is_written && place.is_long && !budget.paid.contains(&page);
        self.long(read.max(if rewrites { place.bytes } else { 0 }))?;
        if rewrites && let Some(budget) = &mut self.budget {
            budget.paid.insert(page);
        }

        if !place.is_long && self.is_new_page(place.hash) {
            self.spend(place.bytes)?;
            if let Some(budget) = &mut self.budget
                && !budget.paid.contains(&page)
            {
                let unpaid = place.bytes.saturating_sub(self.prepaid_pages);
                self.prepaid_pages -= place.bytes - unpaid;
                budget.page_bytes.take(self.signer, unpaid)?;
                budget.paid.insert(page);
            }
        }

        Ok(())
    }

    /// Returns whether the operation touches the ordinary page `hash` for the first time.
    fn is_new_page(&mut self, hash: Digest) -> bool {
        if self.last_page == Some(hash) || self.pages.contains(&hash) {
            return false;
        }

        self.pages.extend(self.last_page.replace(hash));
        true
    }

    /// Counts `bytes` of results, of oversized pages or of a scan.
    pub(crate) fn long(&mut self, bytes: u64) -> Result<(), Outcome> {
        self.spend(bytes)?;

        let unpaid = bytes.saturating_sub(self.prepaid);
        self.prepaid -= bytes - unpaid;
        match &mut self.budget {
            Some(budget) => budget.long_bytes.take(self.signer, unpaid),
            None => Ok(()),
        }
    }

    /// Postpones the operation if the signer's account has run out of steps in this block. Rules
    /// must not be evaluated then, because their work could no longer be charged.
    pub(crate) fn check_steps_left(&self) -> Result<(), Outcome> {
        if let Some(budget) = &self.budget
            && *self.signer != Signer::Vote
            && budget
                .out_of_steps
                .contains(budget.signers.payer(self.signer.account()))
        {
            return Err(Outcome::postponed());
        }

        Ok(())
    }

    /// Returns the steps that the operation's rules may take. Steps are charged afterwards, so the
    /// many steps of an update are limited to what the block still has for its account.
    pub(crate) fn step_allowance(&self) -> StepAllowance {
        let (true, Some(budget)) = (self.is_update, &self.budget) else {
            return StepAllowance {
                steps: OPERATION_STEPS_MAX,
                is_reduced: false,
            };
        };

        let available = budget.steps.available(self.signer);
        StepAllowance {
            steps: available.min(UPDATE_STEPS),
            is_reduced: available < UPDATE_STEPS,
        }
    }

    /// Records that the signer's account has no steps left, and returns the postponement.
    pub(crate) fn run_out_of_steps(&mut self) -> Outcome {
        if let Some(budget) = &mut self.budget {
            let payer = budget.signers.payer(self.signer.account());
            budget.out_of_steps.insert(payer.to_owned());
        }
        Outcome::postponed()
    }

    /// Counts the steps of work on JSON or on keys that is about to be done.
    pub(crate) fn parsing(&mut self, steps: u64) -> Result<(), Outcome> {
        match &mut self.budget {
            Some(budget) => budget.steps.take(self.signer, steps),
            None => Ok(()),
        }
    }

    /// Counts all the steps that the operation takes to evaluate or compile rules.
    pub(crate) fn steps(&mut self, steps: u64) -> Result<(), Outcome> {
        let Some(budget) = &mut self.budget else {
            return Ok(());
        };

        let unpaid = steps.saturating_sub(self.operation_bytes as u64);
        let taken = budget.steps.take(self.signer, unpaid);
        if taken.is_err() {
            let payer = budget.signers.payer(self.signer.account());
            budget.out_of_steps.insert(payer.to_owned());
        }
        taken
    }

    fn spend(&mut self, work: u64) -> Result<(), Outcome> {
        if let Some(budget) = &mut self.budget {
            self.left = self.left.checked_sub(work).ok_or_else(costly)?;
            budget.work += work;
        }
        Ok(())
    }
}
