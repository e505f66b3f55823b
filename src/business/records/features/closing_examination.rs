//! Examines the records that a closing would take, and the open records that may need them.
//!
//! A prefix can have millions of records, so each operation on its request examines one batch and
//! stores where to continue. The rows are visited in their order: the newest versions under the
//! prefix and in every space whose rules may read it, and then the earlier versions under the
//! prefix. A record *needs* each key that its rules would look up for its next change or erasure.
//!
//! The texts and the constants are part of certified results, so they must not change.
//!
//! Invariants:
//! - What has been examined stays true until dropping begins, because a write that would change it
//!   ends the request or the closing. Enforced by `closings_ended_by`. New rules and a vote that
//!   removes entries end the requests too.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::Outcome;
use consortium_application::map::KEY_BYTES_MAX;
use consortium_blocks::Feature;
use consortium_crypto::{Domain, Hasher};
use consortium_rules::{Context, RuleSet, Steps, Stopped, Stored};

use super::step::Step;
use crate::encoding::closing::{Phase, closed_range, marker};
use crate::encoding::closing_request::{ClosingRequest, Examination};
use crate::encoding::code::{Code, refused};
use crate::encoding::declarations::{is_for_documents, is_for_programs};
use crate::encoding::finished::FinishedWhen;
use crate::encoding::rows::{self, EARLIER, ENTRY, Head, Version, member_of};
use crate::encoding::space::Mode;
use crate::state::removals::Kind;

/// The work after which an operation begins no further record. With the last record and its
/// lookups, it stays below what one operation may do.
const BATCH_WORK: u64 = 1 << 20;
/// The same for the steps of rules.
const BATCH_STEPS: u64 = 512 << 10;
/// The most steps for finding one record's needs, beyond one for each of its first bytes.
const RECORD_STEPS: u64 = 384 << 10;
const RECORD_STEP_BYTES_MAX: usize = 64 << 10;
/// The most work for reading the other records from which one record's rules build keys.
const LOOKUPS_WORK_MAX: u64 = 512 << 10;
/// The size of the rows that are read together.
const READ_BYTES: u64 = 64 << 10;
/// The work of looking at one row, in addition to its size.
const ROW_WORK: u64 = 256;
/// The work of beginning to read a range of rows.
const RANGE_WORK: u64 = 4 << 10;

/// The changes of one operation, by key.
type Changes<'c> = BTreeMap<&'c [u8], Option<&'c [u8]>>;

/// What examining records has cost so far.
#[derive(Default)]
struct Cost {
    work: u64,
    steps: u64,
}

impl Cost {
    fn fills_batch(&self) -> bool {
        self.work >= BATCH_WORK || self.steps >= BATCH_STEPS
    }
}

/// The keys that one record needs.
enum Needs {
    Keys(BTreeSet<Vec<u8>>),
    /// Finding them costs too much, so the record counts as needing all that its rules may read.
    Unknown,
}

impl Step<'_, '_> {
    /// Examines the next batch of rows for `request`, and adds their writers to those it awaits.
    pub(super) fn examine_records(&mut self, request: &mut ClosingRequest) -> Result<(), Outcome> {
        self.meter.check_steps_left()?;
        self.draft.apply();

        let mut cost = Cost::default();
        let examined = self.examine_batch(request, &mut cost);

        // The work is charged even if the request is rejected.
        self.meter.steps(cost.steps)?;
        self.meter.long(cost.work)?;
        examined
    }

    fn examine_batch(
        &mut self,
        request: &mut ClosingRequest,
        cost: &mut Cost,
    ) -> Result<(), Outcome> {
        let examination = request.examination.take();
        let mut found = examination.expect("a request of format 7 must have an examination");

        while !found.cursor.is_empty() && !cost.fills_batch() {
            let Some(start) = self.next_range(request, &found.cursor, cost) else {
                found.cursor = Bytes::new();
                break;
            };

            let (batch, next) = self.read_rows(found.cursor.clone().max(start.clone()), &start);
            cost.work += RANGE_WORK;
            found.cursor = next.unwrap_or_else(|| rows::end_of(&start));
            for (row, body) in batch {
                if cost.fills_batch() {
                    found.cursor = row;
                    break;
                }
                cost.work += ROW_WORK + (row.len() + body.len()) as u64;
                self.examine_row(request, &mut found, &row, &body, cost)?;
            }
        }

        request.examination = Some(found);
        Ok(())
    }

    /// Returns the common start of the next rows to examine, at or after the row `cursor`.
    fn next_range(
        &self,
        request: &ClosingRequest,
        cursor: &[u8],
        cost: &mut Cost,
    ) -> Option<Bytes> {
        let prefix = &request.prefix;
        let is_voted = request.requested_by.is_vote();
        let is_ahead = |start: &Bytes| cursor.starts_with(start) || *cursor < start[..];

        if let [ENTRY, key @ ..] = cursor {
            // A vote needs neither a digest nor the writers.
            let own = Some(rows::row(ENTRY, prefix)).filter(|own| !is_voted && is_ahead(own));
            let reading = self.next_reading_space(prefix, key, own.as_ref(), cost);
            if let Some(start) = reading.or(own) {
                return Some(start);
            }
        }
        if is_voted {
            return None;
        }

        // The earlier versions under a prefix are in one range for each length of key.
        let mut first = None;
        let tree = &self.draft.state.tree;
        tree.scan_from(cursor, &[EARLIER], |row, _| {
            first = row
                .get(1..3)
                .map(|bytes| u16::from_be_bytes([bytes[0], bytes[1]]));
            first.is_none()
        });
        let length = first?.max(prefix.len() as u16);
        let lengths = [length, length.saturating_add(1)].into_iter();
        let lengths = lengths.filter(|length| usize::from(*length) <= KEY_BYTES_MAX);
        lengths
            .map(|length| closed_range(prefix, length).start)
            .find(is_ahead)
    }

    /// Returns the start of the rows of the first space from the key `from` on whose rules may read
    /// under `prefix`, unless that begins after the row `limit`.
    fn next_reading_space(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: Option<&Bytes>,
        cost: &mut Cost,
    ) -> Option<Bytes> {
        // The parts of records are closed only after those records.
        if is_for_programs(prefix) {
            return None;
        }

        for (space, rules) in self.spaces.ruled.starting_at(from) {
            let start = rows::row(ENTRY, space);
            if limit.is_some_and(|limit| start > *limit) {
                return None;
            }

            if follows_records(space) {
                continue;
            }

            // If the batch is full, the caller only moves the cursor to this space.
            cost.work += ROW_WORK + rule_bytes(rules);
            if cost.fills_batch() || may_read(rules, space, prefix) {
                return Some(start);
            }
        }
        None
    }

    /// Returns some rows that begin with `start` from the row `from` on, and the row after them.
    fn read_rows(&self, from: Bytes, start: &[u8]) -> (Vec<(Bytes, Bytes)>, Option<Bytes>) {
        let mut batch = Vec::new();
        let mut next = None;
        let mut bytes = 0;
        self.draft.state.tree.scan_from(&from, start, |row, body| {
            let row = Bytes::copy_from_slice(&row);
            if bytes >= READ_BYTES {
                next = Some(row);
                return false;
            }
            bytes += ROW_WORK + (row.len() + body.len()) as u64;
            batch.push((row, body));
            true
        });
        (batch, next)
    }

    fn examine_row(
        &self,
        request: &mut ClosingRequest,
        found: &mut Examination,
        row: &[u8],
        body: &Bytes,
        cost: &mut Cost,
    ) -> Result<(), Outcome> {
        let [ENTRY, key @ ..] = row else {
            let version = Version::read(body, 0).expect("a stored version must decode");
            self.await_signers(request, &version);
            return Ok(());
        };

        let head = Head::from_body(body).expect("a stored entry must decode");
        let value = head.version.value.as_deref();
        if !key.starts_with(&request.prefix) {
            return value.map_or(Ok(()), |value| {
                self.check_not_needed(&request.prefix, key, value, cost)
            });
        }
        if request.requested_by.is_vote() || head == marker() {
            return Ok(());
        }

        if let Some((value, finished)) = value.zip(self.finished_when(key)) {
            cost.work += finished.work(value.len());
            if !finished.is_met_by(value) {
                let why = [b"record ", key, b" is not finished"].concat();
                return Err(refused(Code::Unmet, why));
            }
        }

        let mut hasher = Hasher::new(Domain::Map);
        hasher.update(b"closing request\0");
        hasher.update(found.digest.as_bytes());
        hasher.update(&(key.len() as u16).to_le_bytes()).update(key);
        hasher.update(&head.version.number.to_le_bytes());
        hasher.update(&[u8::from(value.is_some())]);
        found.digest = hasher.update(value.unwrap_or_default()).finish();

        // A successor ledger inherits versions with the heights of its predecessor.
        if head.version.height <= self.block.height {
            found.written_height = found.written_height.max(head.version.height);
        }
        self.await_signers(request, &head.version);
        value.map_or(Ok(()), |value| {
            self.await_next_signers(request, key, value, cost)
        })
    }

    /// Awaits the companies whose signatures the rules may ask for in the record's next change,
    /// such as a carrier that it names, but that has not written it yet.
    fn await_next_signers(
        &self,
        request: &mut ClosingRequest,
        key: &[u8],
        value: &[u8],
        cost: &mut Cost,
    ) -> Result<(), Outcome> {
        let Some(rules) = self.spaces.ruled.of(key) else {
            return Ok(());
        };
        if follows_records(key) || self.is_final(key, value, cost) {
            return Ok(());
        }

        let find =
            |record: &mut dyn Context, steps: &mut Steps| rules.needed_signers(record, steps);
        let Some(names) = self.search(key, value, &Changes::new(), cost, find) else {
            let why = [b"the rules of record ", key, b" are too costly to examine"].concat();
            return Err(refused(Code::Unmet, why));
        };
        for name in names.iter().filter_map(|name| str::from_utf8(name).ok()) {
            self.await_company(request, member_of(name));
        }
        Ok(())
    }

    fn await_signers(&self, request: &mut ClosingRequest, version: &Version) {
        for company in version.signers().map(member_of) {
            self.await_company(request, company);
        }
    }

    fn await_company(&self, request: &mut ClosingRequest, company: &str) {
        let awaited = &mut request.awaited;
        if let Err(index) = awaited.binary_search_by(|name| name.as_str().cmp(company))
            && self.is_asked(company)
        {
            awaited.insert(index, company.to_owned());
        }
    }

    /// Checks that the open record `value` at `key` needs no key under `prefix`.
    fn check_not_needed(
        &self,
        prefix: &[u8],
        key: &[u8],
        value: &[u8],
        cost: &mut Cost,
    ) -> Result<(), Outcome> {
        let why = match self.needs_of(key, value, &Changes::new(), cost) {
            Needs::Keys(keys) => match keys.iter().find(|needed| needed.starts_with(prefix)) {
                Some(needed) => [b"still needs ", &needed[..]].concat(),
                None => return Ok(()),
            },
            Needs::Unknown if self.may_need(key, prefix) => [b"may need ", prefix].concat(),
            Needs::Unknown => return Ok(()),
        };
        let why = [b"the open record ", key, b" ", &why[..]].concat();
        Err(refused(Code::Unmet, why))
    }

    /// Returns the prefixes of the requests and closings that `changes` would end, and counts that
    /// work. Pass them to [`Step::end_closings`] once the changes are certain.
    pub(super) fn closings_ended_by<'c>(
        &mut self,
        changes: impl Iterator<Item = (&'c [u8], Option<&'c [u8]>)>,
    ) -> Result<BTreeSet<Bytes>, Outcome> {
        let mut ended = BTreeSet::new();
        let is_idle = self.spaces.requests.iter().next().is_none()
            && self.spaces.closings.unfinished().is_empty();
        if is_idle || !self.has(Feature::ExactClosings) {
            return Ok(ended);
        }

        let changes = Changes::from_iter(changes);
        for (key, new) in &changes {
            // The members' vote does not depend on the contents.
            let request = self.spaces.requests.of(key);
            let request = request.filter(|request| !request.requested_by.is_vote());
            ended.extend(request.map(|request| request.prefix.clone()));

            let Some(value) = new else {
                continue;
            };
            let mut cost = Cost::default();
            let needed = match self.needs_of(key, value, &changes, &mut cost) {
                Needs::Keys(keys) => {
                    Vec::from_iter(keys.iter().filter_map(|key| self.undecided_closing_of(key)))
                }
                Needs::Unknown => self.undecided_closings_read_by(key, &mut cost),
            };
            ended.extend(needed.into_iter().filter(|prefix| !key.starts_with(prefix)));

            self.meter.steps(cost.steps)?;
            self.meter.long(cost.work)?;
        }
        Ok(ended)
    }

    /// Ends the requests with these prefixes, and has their closings undone after this block.
    pub(super) fn end_closings(&mut self, prefixes: &BTreeSet<Bytes>) {
        for prefix in prefixes {
            if self.spaces.requests.at(prefix).is_some() {
                self.spaces.requests.remove(self.draft, prefix);
            } else {
                self.removals
                    .set(self.draft, Kind::Reopen, prefix, Some(Bytes::new()));
            }
        }
    }

    /// Ends the requests whose examination the new rules of the space at `space` have outdated.
    pub(super) fn end_requests_read_by(&mut self, space: &[u8]) {
        let Some(rules) = self.spaces.ruled.of(space) else {
            return;
        };

        let reads = rules.reads(space);
        self.spaces.requests.remove_if(self.draft, |request| {
            let mut reads = reads.iter();
            request.examination.is_some()
                && reads.any(|read| covers(&read.prefix, read.is_exact, &request.prefix))
        });
    }

    /// Ends all requests of format 7, because entries or declarations change without a write.
    pub(super) fn end_examined_requests(&mut self) {
        let requests = &mut self.spaces.requests;
        requests.remove_if(self.draft, |request| request.examination.is_some());
    }

    /// Returns the prefix of the request for `key`, or of its closing if dropping has not begun.
    fn undecided_closing_of(&self, key: &[u8]) -> Option<Bytes> {
        let prefix = match self.spaces.closings.of(key) {
            Some((_, phase)) if phase >= Phase::Dropping => return None,
            Some((prefix, _)) => prefix,
            None => &self.spaces.requests.of(key)?.prefix,
        };
        (!is_for_programs(prefix)).then(|| prefix.clone())
    }

    /// Like [`Step::undecided_closing_of`], for all keys that the rules of `key` may read.
    fn undecided_closings_read_by(&self, key: &[u8], cost: &mut Cost) -> Vec<Bytes> {
        let Some((space, rules)) = self.spaces.ruled.with_prefix(key) else {
            return Vec::new();
        };

        let reads = rules.reads(space);
        let requested = self.spaces.requests.iter().map(|request| &request.prefix);
        let mut found = Vec::new();
        for prefix in requested.chain(self.spaces.closings.unfinished().keys()) {
            cost.work += reads.len() as u64;
            let mut reads = reads.iter();
            if reads.any(|read| covers(&read.prefix, read.is_exact, prefix)) {
                found.extend(self.undecided_closing_of(prefix));
            }
        }
        found
    }

    fn may_need(&self, key: &[u8], prefix: &[u8]) -> bool {
        let ruled = self.spaces.ruled.with_prefix(key);
        ruled.is_some_and(|(space, rules)| may_read(rules, space, prefix))
    }

    fn finished_when(&self, key: &[u8]) -> Option<&FinishedWhen> {
        let declarations = self.spaces.declarations.as_ref()?;
        declarations.protection_of(key)?.finished.as_ref()
    }

    fn needs_of(&self, key: &[u8], value: &[u8], changes: &Changes<'_>, cost: &mut Cost) -> Needs {
        let is_exempt = follows_records(key) || self.is_dropped(key);
        let (Some(rules), false) = (self.spaces.ruled.of(key), is_exempt) else {
            return Needs::Keys(BTreeSet::new());
        };

        let is_final = self.is_final(key, value, cost);
        let find = |record: &mut dyn Context, steps: &mut Steps| {
            rules.needed_keys(record, is_final, steps)
        };
        let keys = self.search(key, value, changes, cost, find);
        keys.map_or(Needs::Unknown, Needs::Keys)
    }

    /// Returns whether the record `value` at `key`, which has rules, no longer has to change.
    fn is_final(&self, key: &[u8], value: &[u8], cost: &mut Cost) -> bool {
        let space = self.spaces.of(key).expect("rules must have a space");
        if space.rules.mode == Mode::Once {
            return true;
        }

        let Some(finished) = self.finished_when(key) else {
            return false;
        };
        cost.work += finished.work(value.len());
        finished.is_met_by(value)
    }

    /// Calls `find` with the record `value` at `key` and its steps, and counts what that costs.
    fn search<T>(
        &self,
        key: &[u8],
        value: &[u8],
        changes: &Changes<'_>,
        cost: &mut Cost,
        find: impl FnOnce(&mut dyn Context, &mut Steps) -> T,
    ) -> T {
        let mut record = Record {
            step: self,
            key,
            value,
            changes,
            other: None,
            work: 0,
        };
        let mut steps = Steps::up_to(2 * value.len().min(RECORD_STEP_BYTES_MAX), RECORD_STEPS);
        let found = find(&mut record, &mut steps);
        cost.steps += steps.used();
        cost.work += record.work;
        found
    }
}

/// Returns whether `key` has a part or a document. Those change only together with their record,
/// and are closed after it.
fn follows_records(key: &[u8]) -> bool {
    is_for_programs(key) || is_for_documents(key)
}

/// Returns whether the `rules` of the space at `space` may read a key under `prefix`.
fn may_read(rules: &RuleSet, space: &[u8], prefix: &[u8]) -> bool {
    let reads = rules.reads(space);
    reads
        .iter()
        .any(|read| covers(&read.prefix, read.is_exact, prefix))
}

/// Returns whether a lookup of a key that begins with `start` may lie under `prefix`.
fn covers(start: &[u8], is_exact: bool, prefix: &[u8]) -> bool {
    start.starts_with(prefix) || !is_exact && prefix.starts_with(start)
}

fn rule_bytes(rules: &RuleSet) -> u64 {
    let lengths = rules.rules().iter().map(|rule| rule.expression().len());
    lengths.sum::<usize>() as u64
}

/// The view that rules get of a record that stays as it is.
struct Record<'r, 'a, 'b> {
    step: &'r Step<'a, 'b>,
    key: &'r [u8],
    value: &'r [u8],
    /// The changes that are made together with the record's.
    changes: &'r Changes<'r>,
    /// The value of the other key that was read last.
    other: Option<Bytes>,
    work: u64,
}

impl Context for Record<'_, '_, '_> {
    fn key(&self) -> &[u8] {
        self.key
    }

    fn old_value(&self) -> Stored<'_> {
        self.step.visible(self.key, Some(self.value))
    }

    fn new_value(&self) -> Stored<'_> {
        self.old_value()
    }

    fn now(&self) -> i64 {
        (self.step.block.timestamp_us / 1_000_000) as i64
    }

    fn height(&self) -> i64 {
        i64::try_from(self.step.block.height).unwrap_or(i64::MAX)
    }

    fn signed(&self, _: &str) -> bool {
        true
    }

    fn get(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped> {
        if let Some(new) = self.changes.get(key) {
            return Ok(self.step.visible(key, *new));
        }
        if self.step.is_dropped(key) {
            return Ok(Stored::Absent);
        }

        let work = self.step.draft.row_work(&rows::row(ENTRY, key));
        if self.work + work > LOOKUPS_WORK_MAX {
            return Err(Stopped);
        }
        self.work += work;
        let head = self.step.draft.head(key);
        self.other = head.and_then(|head| head.version.value);
        Ok(self.step.visible(key, self.other.as_deref()))
    }

    fn after(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped> {
        self.get(key)
    }

    fn written(&mut self, _: &[u8]) -> Result<Option<i64>, Stopped> {
        Ok(None)
    }
}
