//! Keeps the tasks of one action in step with the desk's copy, without any I/O.
//!
//! A table replaces a section when one of its rows changes. Comparing the replaced sections with
//! their successors gives the changed rows, and those give the changed totals. Each record
//! remembers the keys that its decision has read, so only the records that depend on a change are
//! decided again.
//!
//! Invariants:
//! - The tasks equal those of a new scan of the same rows. Tested by
//!   `the_tasks_follow_every_change`.
//! - One write costs the same work however many records it does not concern. Tested by
//!   `the_work_after_one_write_does_not_grow_with_the_records`.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use consortium_crypto::{Digest, sha256};
use consortium_rulebook::unstable::share_in;
use consortium_rulebook::{Action, Availability, Deadline, SpaceTotal};

use super::facts::{Facts, only_fields};
use crate::mirror::row::Row;
use crate::mirror::section::SectionRows;
use crate::spaces::{ActiveRulebook, is_under};

/// An action can depend on the date, which changes at a full quarter of an hour in every zone.
const PERIOD_S: u64 = 900;
/// The most tasks of one action on the records of one company, so that none crowds out another's.
const TASKS_MAX: usize = 200;

/// An open action. It has no field's value, because that could be erased later.
pub(crate) struct Task {
    pub(crate) key: Bytes,
    pub(crate) deadline: Option<Deadline>,
    pub(crate) written_us: Option<u64>,
    /// The company that has written the record.
    pub(super) writer: String,
    /// A digest of the facts, if records may be missing from them.
    pub(super) doubt: Option<Digest>,
}

/// A task's deadline, the time of its record, and its key.
type Rank = (i64, Option<u64>, Bytes);

impl Task {
    fn rank(&self) -> Rank {
        let due_s = self.deadline.as_ref().map_or(i64::MAX, |due| due.time_s);
        (due_s, self.written_us, self.key.clone())
    }
}

/// What decides the tasks of one action, as it was at one moment.
pub(super) struct Snapshot<'a> {
    pub(super) rulebook: &'a ActiveRulebook,
    pub(super) action: &'a Action,
    /// The name of the action's space.
    pub(super) space: &'a str,
    pub(super) company: &'a str,
    pub(super) now_s: u64,
    /// The sections that have rows, of that space and of those in which the action looks things up.
    pub(super) tables: BTreeMap<&'a str, Vec<Arc<SectionRows>>>,
    /// Those of the spaces whose tables lack closed records, or some that do not fit.
    pub(super) partial: BTreeSet<String>,
    /// The prefixes of all closings, whose records can no longer change.
    pub(super) frozen: BTreeSet<Bytes>,
}

impl Snapshot<'_> {
    fn row(&self, key: &[u8]) -> Option<&Row> {
        let sections = self.tables.get(self.rulebook.name_for(key))?;
        let after = sections.partition_point(|section| section.rows[0].key[..] <= *key);
        let rows = &sections[after.checked_sub(1)?].rows;
        let index = rows.binary_search_by(|row| row.key[..].cmp(key)).ok()?;
        Some(&rows[index])
    }

    /// Returns the totals that the action may read, each with the start of its keys.
    fn totals(&self) -> Vec<(&SpaceTotal, String)> {
        let mut used = Vec::new();
        for declared in self
            .rulebook
            .spaces()
            .iter()
            .flat_map(|space| &space.totals)
        {
            if self.action.looks_up.contains(&declared.source) && !declared.has_lines_or_cells() {
                used.push((declared, declared.total.key_prefix()));
            }
        }
        used
    }
}

/// A row that has been counted. The weak reference keeps its address from being reused, but keeps
/// none of its values.
struct Counted {
    row: Weak<Row>,
    key: Bytes,
    /// What it adds to each total's key, in smallest units, unless the desk cannot read that.
    shares: Vec<(Bytes, Option<i128>)>,
}

#[derive(Default)]
struct Sum {
    units: i128,
    rows_count: usize,
    unreadable_count: usize,
}

/// What is known about the action on one record.
struct Decision {
    task: Option<Arc<Task>>,
    /// The keys of the other records and of the totals on which that depends.
    read: Vec<Bytes>,
}

/// The tasks of one action under one rulebook.
#[derive(Default)]
pub(super) struct OpenTasks {
    /// The rows of each section, by its address.
    sections: HashMap<usize, (Weak<SectionRows>, Vec<Counted>)>,
    sums: HashMap<Bytes, Sum>,
    decisions: HashMap<Bytes, Decision>,
    /// For each key that a decision has read, the keys of the records whose decisions have.
    readers: HashMap<Bytes, HashSet<Bytes>>,
    /// The tasks by the company that has written their records.
    tasks: BTreeMap<String, BTreeMap<Rank, Arc<Task>>>,
    /// Those of them that have a doubt, by their keys.
    doubtful: HashMap<Bytes, Arc<Task>>,
    /// The records of the action's space whose rules could not be checked.
    unchecked: HashSet<Bytes>,
    period: u64,
    partial: BTreeSet<String>,
    frozen: BTreeSet<Bytes>,
}

impl OpenTasks {
    /// Returns the tasks that rest on a total which the copy may not have whole.
    pub(super) fn doubtful(&self) -> Vec<Arc<Task>> {
        self.doubtful.values().cloned().collect()
    }

    /// Returns the most urgent tasks on each company's records, and the number of the others. The
    /// `refuted` keys must be those of tasks, which then do not count.
    pub(super) fn most_urgent(&self, refuted: &HashSet<Bytes>) -> (Vec<Arc<Task>>, usize) {
        let mut urgent = Vec::new();
        let mut count = 0;
        for tasks in self.tasks.values() {
            let open = tasks.values().filter(|task| !refuted.contains(&task.key));
            urgent.extend(open.take(TASKS_MAX).cloned());
            count += tasks.len();
        }

        let others_count = count - refuted.len() - urgent.len();
        (urgent, others_count)
    }

    pub(super) fn has_unchecked_rows(&self) -> bool {
        !self.unchecked.is_empty()
    }

    /// Brings the tasks up to `snapshot`. Returns how many sections and rows it has looked at.
    pub(super) fn update(&mut self, snapshot: &Snapshot<'_>) -> usize {
        let totals = snapshot.totals();
        let mut changed = HashSet::new();
        let visited_count = self.count_changes(snapshot, &totals, &mut changed);

        let mut due = HashSet::new();
        for key in changed {
            due.extend(self.readers.get(&key).into_iter().flatten().cloned());
            if snapshot.rulebook.name_for(&key) == snapshot.space {
                due.insert(key);
            }
        }

        let period = snapshot.now_s / PERIOD_S;
        if self.period != period
            || self.partial != snapshot.partial
            || self.frozen != snapshot.frozen
        {
            due.extend(self.decisions.keys().cloned());
            self.period = period;
            self.partial.clone_from(&snapshot.partial);
            self.frozen.clone_from(&snapshot.frozen);
        }

        for key in &due {
            self.forget(key);
            if let Some(row) = snapshot.row(key) {
                let decision = self.decide(row, snapshot, &totals);
                self.remember(row, decision);
            }
        }
        visited_count + due.len()
    }

    /// Updates the sums, and adds the keys of the records and totals that differ to `changed`.
    /// Returns how many sections and rows it has looked at.
    fn count_changes(
        &mut self,
        snapshot: &Snapshot<'_>,
        totals: &[(&SpaceTotal, String)],
        changed: &mut HashSet<Bytes>,
    ) -> usize {
        let mut replaced = std::mem::take(&mut self.sections);
        let mut new = Vec::new();
        for section in snapshot.tables.values().flatten() {
            let address = Arc::as_ptr(section).addr();
            match replaced.remove(&address) {
                Some(known) => _ = self.sections.insert(address, known),
                None => new.push(section),
            }
        }
        let mut visited_count = self.sections.len();

        let mut earlier = HashMap::new();
        for counted in replaced.into_values().flat_map(|(_, rows)| rows) {
            earlier.insert(counted.row.as_ptr().addr(), counted);
        }

        // A write that leaves a total as it is, such as a new remark, must not concern its readers.
        let mut before = HashMap::new();
        for section in new {
            let mut rows = Vec::new();
            for row in &section.rows {
                let counted = earlier.remove(&Arc::as_ptr(row).addr()).unwrap_or_else(|| {
                    let counted = Counted::of(row, totals);
                    self.add(&counted, 1, &mut before);
                    changed.insert(row.key.clone());
                    counted
                });
                rows.push(counted);
            }

            visited_count += rows.len();
            let address = Arc::as_ptr(section).addr();
            self.sections
                .insert(address, (Arc::downgrade(section), rows));
        }
        for counted in earlier.into_values() {
            self.add(&counted, -1, &mut before);
            changed.insert(counted.key);
        }

        before.retain(|key, units| self.units_of(key) != *units);
        changed.extend(before.into_keys());
        visited_count
    }

    /// Adds the shares of a row, or removes them if `sign` is -1. It notes in `before` what each
    /// total was before its first change.
    fn add(&mut self, counted: &Counted, sign: isize, before: &mut HashMap<Bytes, Option<i128>>) {
        for (key, share) in &counted.shares {
            let units = self.units_of(key);
            before.entry(key.clone()).or_insert(units);

            let sum = self.sums.entry(key.clone()).or_default();
            sum.rows_count = sum.rows_count.strict_add_signed(sign);
            match share {
                Some(units) => sum.units += units * sign as i128,
                None => sum.unreadable_count = sum.unreadable_count.strict_add_signed(sign),
            }
            if sum.rows_count == 0 {
                self.sums.remove(key);
            }
        }
    }

    /// Returns the total under `key`, or `None` if the desk cannot read all its records.
    fn units_of(&self, key: &Bytes) -> Option<i128> {
        match self.sums.get(key) {
            Some(sum) => (sum.unreadable_count == 0).then_some(sum.units),
            None => Some(0),
        }
    }

    fn decide(
        &self,
        row: &Row,
        snapshot: &Snapshot<'_>,
        totals: &[(&SpaceTotal, String)],
    ) -> Decision {
        let mut decision = Decision {
            task: None,
            read: Vec::new(),
        };
        if is_under(&snapshot.frozen, &row.key) {
            return decision;
        }

        let action = snapshot.action;
        let Some(mut facts) = Facts::of(action, row, snapshot.rulebook, snapshot.now_s) else {
            return decision;
        };

        let mut is_doubtful = false;
        let deadline = loop {
            let key = match action.availability(snapshot.company, &facts.known) {
                Ok(Availability::Open(deadline)) => break deadline,
                Ok(_) => return decision,
                Err(key) => key,
            };

            decision.read.push(key.clone());
            let total = totals
                .iter()
                .find(|(_, prefix)| key.starts_with(prefix.as_bytes()));
            if let Some((declared, _)) = total {
                is_doubtful |= snapshot.partial.contains(&declared.source);
                let value = self
                    .units_of(&key)
                    .map(|units| declared.total.to_value(units));
                facts.add_total(key, value);
            } else {
                let other = snapshot.row(&key);
                facts.add_record(key, other);
            }
        };

        // A verdict lasts until the facts change, and not only for this second.
        facts.known.now = 0;
        decision.task = Some(Arc::new(Task {
            key: row.key.clone(),
            deadline,
            written_us: row.time_us,
            writer: row.writer().into(),
            doubt: is_doubtful.then(|| sha256(&[format!("{:?}", facts.known).as_bytes()])),
        }));
        decision
    }

    fn remember(&mut self, row: &Row, decision: Decision) {
        for read in &decision.read {
            let readers = self.readers.entry(read.clone()).or_default();
            readers.insert(row.key.clone());
        }
        if let Some(task) = &decision.task {
            let tasks = self.tasks.entry(task.writer.clone()).or_default();
            tasks.insert(task.rank(), Arc::clone(task));
            if task.doubt.is_some() {
                self.doubtful.insert(task.key.clone(), Arc::clone(task));
            }
        }
        if row.is_unchecked {
            self.unchecked.insert(row.key.clone());
        }
        self.decisions.insert(row.key.clone(), decision);
    }

    fn forget(&mut self, key: &Bytes) {
        let Some(decision) = self.decisions.remove(key) else {
            return;
        };

        for read in &decision.read {
            if let Some(readers) = self.readers.get_mut(read) {
                readers.remove(key);
                if readers.is_empty() {
                    self.readers.remove(read);
                }
            }
        }
        if let Some(task) = decision.task
            && let Some(tasks) = self.tasks.get_mut(&task.writer)
        {
            tasks.remove(&task.rank());
        }
        self.doubtful.remove(key);
        self.unchecked.remove(key);
    }
}

impl Counted {
    fn of(row: &Arc<Row>, totals: &[(&SpaceTotal, String)]) -> Self {
        let mut shares = Vec::new();
        for (declared, prefix) in totals {
            if !row.key.starts_with(&declared.total.source) {
                continue;
            }
            let outline = row.outline();
            let group = outline.and_then(|fields| fields.get(&declared.reference)?.text());
            let Some(group) = group else {
                continue;
            };

            let mut inputs = declared.inputs.iter();
            let mut share = None;
            if !row.is_in_breach() && inputs.all(|name| row.lack_of(name).is_none()) {
                let record = only_fields(row, &declared.inputs);
                share = share_in(declared, &row.key, record.as_bytes());
            }
            shares.push((format!("{prefix}{group}").into(), share));
        }

        Self {
            row: Arc::downgrade(row),
            key: row.key.clone(),
            shares,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirror::table::{KeyRange, Table};

    const RULEBOOK: &str = r#"
        edition = 2
        [spaces.orders]
        owner = "alice"
        fields.limit = "integer"
        totals.billed = { sum = "bills.net" }
        totals.left = "limit - billed"
        [spaces.bills]
        owner = "alice"
        fields.order = { refers_to = "orders" }
        fields.net = "integer"
        fields.status = { one_of = ["due", "paid"] }
        [spaces.bills.actions.pay]
        by = ["alice"]
        when = 'status == "due" && order.left >= 0'
        sets.status = "paid"
    "#;

    struct Office {
        rulebook: ActiveRulebook,
        tables: BTreeMap<&'static str, Table>,
        frozen: BTreeSet<Bytes>,
        open: OpenTasks,
    }

    impl Office {
        /// Has orders with a limit of 10, each of which has ten bills of 1.
        fn with_bills(count: usize) -> Self {
            let mut office = Self {
                rulebook: ActiveRulebook::parse(RULEBOOK).unwrap(),
                tables: ["orders", "bills"]
                    .map(|name| (name, Table::default()))
                    .into(),
                frozen: BTreeSet::new(),
                open: OpenTasks::default(),
            };
            for number in 0..count {
                office.write_order(number / 10, 10);
                office.write_bill(number, number / 10, 1, "due");
            }
            office
        }

        fn write(&mut self, space: &str, number: usize, json: &str) {
            let row = Row::with_fields(format!("{space}/{number}"), json);
            let table = self.tables.get_mut(space).unwrap();
            table.insert(Arc::new(row), usize::MAX);
        }

        fn write_order(&mut self, number: usize, limit: usize) {
            self.write("orders", number, &format!(r#"{{"limit":{limit}}}"#));
        }

        fn write_bill(&mut self, number: usize, order: usize, net: usize, status: &str) {
            let json = format!(r#"{{"order":"{order}","net":{net},"status":"{status}"}}"#);
            self.write("bills", number, &json);
        }

        /// Returns the work of an update.
        fn update(&mut self) -> usize {
            let mut tables = BTreeMap::new();
            for (name, table) in &self.tables {
                let mut sections = table.sections(&KeyRange::default());
                sections.retain(|section| !section.rows.is_empty());
                tables.insert(*name, sections);
            }

            self.open.update(&Snapshot {
                rulebook: &self.rulebook,
                action: &self.rulebook.named("bills").unwrap().actions[0],
                space: "bills",
                company: "alice",
                now_s: 0,
                tables,
                partial: BTreeSet::new(),
                frozen: self.frozen.clone(),
            })
        }

        fn tasks_count(&mut self) -> usize {
            self.update();
            let keys = |open: &OpenTasks| Vec::from_iter(open.tasks[""].keys().cloned());
            let followed = std::mem::take(&mut self.open);

            self.update();
            assert_eq!(keys(&followed), keys(&self.open));
            self.open = followed;

            let (urgent, others_count) = self.open.most_urgent(&HashSet::new());
            assert_eq!(urgent.len(), TASKS_MAX);
            TASKS_MAX + others_count
        }
    }

    #[test]
    fn the_tasks_follow_every_change() {
        let mut office = Office::with_bills(600);
        assert_eq!(office.tasks_count(), 600);

        office.write_bill(3, 0, 1, "paid");
        assert_eq!(office.tasks_count(), 599);

        // The bill leaves the order 1, and takes the order 2 past its limit.
        office.write_bill(15, 2, 1, "due");
        assert_eq!(office.tasks_count(), 588);
        office.write_order(2, 11);
        assert_eq!(office.tasks_count(), 599);

        office.write_bill(595, 59, 2, "due");
        assert_eq!(office.tasks_count(), 589);
        office.tables.get_mut("bills").unwrap().remove(b"bills/595");
        assert_eq!(office.tasks_count(), 598);

        let mut disputed = Row::in_breach("bills/40", r#"{"order":"4"}"#);
        disputed.is_unchecked = true;
        let bills = office.tables.get_mut("bills").unwrap();
        bills.insert(Arc::new(disputed), usize::MAX);
        assert_eq!(office.tasks_count(), 588);
        assert!(office.open.has_unchecked_rows());

        office.write_bill(40, 4, 1, "due");
        assert_eq!(office.tasks_count(), 598);
        assert!(!office.open.has_unchecked_rows());

        office.frozen.insert("bills/10".into());
        assert_eq!(office.tasks_count(), 587);
    }

    #[test]
    fn the_work_after_one_write_does_not_grow_with_the_records() {
        // Sections differ in length, so this adds up the work of writes all over the table.
        let work_with = |count: usize| {
            let mut office = Office::with_bills(count);
            assert!(office.update() > 2 * count);

            let mut work = 0;
            for number in (0..count).step_by(count / 50) {
                office.write_bill(number, number / 10, 2, "due");
                work += office.update();
            }
            assert_eq!(office.open.tasks[""].len(), count - 500);
            work
        };

        let small = work_with(1_000);
        let large = work_with(10_000);
        assert!(2 * large <= 3 * small, "{large} steps instead of {small}");
    }
}
