//! Finds the tasks, which are the open actions, in the desk's copy.
//!
//! All callers share one scan of each action. It visits a section of the table again only if that
//! section, or a space in which the action looks something up, has changed. The copy lacks closed
//! records and those that do not fit, so the members confirm each task that rests on a total over
//! such a space.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use consortium_crypto::{Digest, sha256};
use consortium_rulebook::unstable::share_in;
use consortium_rulebook::{Action, Availability, Deadline, Space, SpaceTotal};
use tokio::sync::Mutex;

use super::facts::{Facts, only_fields};
use crate::desk::Desk;
use crate::mirror::current::{Current, not_current};
use crate::mirror::row::Row;
use crate::mirror::section::SectionRows;
use crate::mirror::table::{KeyRange, Table};
use crate::problem::Problem;
use crate::spaces::Book;

/// An action can depend on the date, which changes at a full quarter of an hour in every zone.
const PERIOD_S: u64 = 900;

type Sections = Vec<Arc<SectionRows>>;

/// An open action. It has no field's value, because that could be erased later.
pub(crate) struct Task {
    pub(crate) key: Bytes,
    pub(crate) deadline: Option<Deadline>,
    pub(crate) written_us: Option<u64>,
    /// The company that has written the record.
    pub(crate) writer: String,
    /// A digest of the facts, if records may be missing from them.
    doubt: Option<Digest>,
}

pub(crate) struct Found {
    pub(crate) tasks: Vec<Arc<Task>>,
    /// Says whose tasks may be missing.
    pub(crate) problems: BTreeSet<String>,
}

/// The latest scans, by the names of the space and the action.
#[derive(Default)]
pub(crate) struct Scans(Mutex<BTreeMap<(String, String), Scan>>);

/// A table replaces a section when a row changes. A weak reference shows that, and keeps no rows.
#[derive(Default)]
struct Scan {
    book: Arc<Book>,
    period: u64,
    looked_up: Vec<Weak<SectionRows>>,
    /// The tasks of each section, by its address, which the reference keeps from being reused.
    sections: HashMap<usize, (Weak<SectionRows>, Vec<Arc<Task>>)>,
    /// Whether the members have confirmed each doubtful task.
    verdicts: HashMap<Digest, bool>,
}

/// The rows that one scan needs, as they were at one moment.
struct Snapshot<'b> {
    own: Sections,
    looked_up: Sections,
    totals: Vec<Recount<'b>>,
    /// The companies of which the copy lacks some of these rows.
    cut_writers: BTreeSet<String>,
}

/// A total that is added up from the copy when it is first needed.
struct Recount<'b> {
    declared: &'b SpaceTotal,
    key_prefix: String,
    source: Sections,
    lacks_rows: bool,
    /// The smallest units of each group, or `None` if the desk cannot read all its records.
    groups: OnceCell<HashMap<Vec<u8>, Option<i128>>>,
}

impl Recount<'_> {
    fn value_of(&self, group: &[u8]) -> Option<Bytes> {
        let groups = self.groups.get_or_init(|| self.add_up());
        let units = groups.get(group).copied().unwrap_or(Some(0))?;
        Some(self.declared.total.to_value(units))
    }

    fn add_up(&self) -> HashMap<Vec<u8>, Option<i128>> {
        let SpaceTotal {
            reference, inputs, ..
        } = self.declared;
        let mut groups = HashMap::new();
        for row in self.source.iter().flat_map(|section| &section.rows) {
            let outline = row.outline();
            let Some(group) = outline.and_then(|fields| fields.get(reference)?.text()) else {
                continue;
            };

            let sum = groups.entry(group.as_bytes().to_vec()).or_insert(Some(0));
            let record = only_fields(row, inputs);
            if row.is_in_breach() || inputs.iter().any(|name| row.lack_of(name).is_some()) {
                *sum = None;
            } else if let Some(before) = *sum {
                let share = share_in(self.declared, &row.key, record.as_bytes());
                *sum = share.map(|units| before + units);
            }
        }
        groups
    }
}

impl Desk {
    /// Returns the records of `space` on which `action` is open to our company.
    pub(crate) async fn find_tasks(
        &self,
        current: Current,
        space: &Space,
        action: &Action,
        book: &Arc<Book>,
    ) -> Result<Found, Problem> {
        self.mirror.await_spaces(current, &inputs_of(action)).await;

        // One scan runs at a time, however many people ask.
        let mut scans = self.scans.0.lock().await;
        let mut snapshot = self.snapshot(current, space, action, book)?;
        scans.retain(|_, scan| Arc::ptr_eq(&scan.book, book));
        let scan = scans
            .entry((space.name.clone(), action.name.clone()))
            .or_default();

        let now_s = self.store.corrected_now_s();
        let mut earlier = std::mem::take(&mut scan.sections);
        let looked_up = snapshot.looked_up.iter().map(Arc::as_ptr);
        if scan.period != now_s / PERIOD_S || !looked_up.eq(scan.looked_up.iter().map(Weak::as_ptr))
        {
            earlier.clear();
        }
        scan.book = Arc::clone(book);
        scan.period = now_s / PERIOD_S;
        scan.looked_up = snapshot.looked_up.iter().map(Arc::downgrade).collect();

        let mut all = Vec::new();
        let task_of = |row: &Arc<Row>| self.task_of(action, row, &snapshot, book, now_s);
        for section in &snapshot.own {
            let address = Arc::as_ptr(section).addr();
            let tasks = match earlier.remove(&address) {
                Some((_, tasks)) => tasks,
                None => section.rows.iter().filter_map(task_of).collect(),
            };
            all.extend_from_slice(&tasks);
            scan.sections
                .insert(address, (Arc::downgrade(section), tasks));
        }

        let cut_writers = std::mem::take(&mut snapshot.cut_writers);
        let mut rows = snapshot.own.iter().flat_map(|section| &section.rows);
        let has_unchecked_rows = rows.any(|row| row.is_unchecked);
        drop(snapshot);

        // A partner that floods the desk must not keep it busy with confirmations either.
        all.retain(|task| task.doubt.is_none() || !cut_writers.contains(&task.writer));
        all.retain(|task| !self.mirror.is_frozen(&task.key));
        let problems = cut_writers.iter().map(|writer| {
            format!("tasks may be missing, because the records of {writer} exceed memory_mib")
        });
        let mut problems = BTreeSet::from_iter(problems);
        if has_unchecked_rows {
            problems.insert(format!(
                "tasks may be missing, because some records of {} cannot be checked. If their \
                 rules read closed records, a member must have their book",
                space.name
            ));
        }
        Ok(Found {
            tasks: self.confirm_tasks(all, current, action, scan).await?,
            problems,
        })
    }

    fn snapshot<'b>(
        &self,
        current: Current,
        space: &Space,
        action: &Action,
        book: &'b Book,
    ) -> Result<Snapshot<'b>, Problem> {
        let copy = self.mirror.read_current(current, &inputs_of(action))?;
        if copy.book.text != book.text {
            return Err(not_current("the rulebook has just changed"));
        }

        let tables = action.inputs.keys().map(|name| &copy.tables[name]);
        let cut_writers = tables.flat_map(|table| table.left_out().keys().cloned());
        let lacks_rows = |table: &Table| table.is_cut() || !table.closed_prefixes().is_empty();
        let sections = |name: &String| copy.tables[name].sections(&KeyRange::default());
        let declared = book.spaces().iter().flat_map(|space| &space.totals);
        let used = declared.filter(|total| action.looks_up.contains(&total.source));
        let totals = used.map(|declared| Recount {
            declared,
            key_prefix: declared.total.key_prefix(),
            source: sections(&declared.source),
            lacks_rows: lacks_rows(&copy.tables[&declared.source]),
            groups: OnceCell::new(),
        });
        Ok(Snapshot {
            own: sections(&space.name),
            looked_up: action.looks_up.iter().flat_map(sections).collect(),
            totals: totals.collect(),
            cut_writers: cut_writers.collect(),
        })
    }

    fn task_of(
        &self,
        action: &Action,
        row: &Row,
        snapshot: &Snapshot<'_>,
        book: &Book,
        now_s: u64,
    ) -> Option<Arc<Task>> {
        let mut facts = Facts::of(action, row, book, now_s)?;
        let mut is_doubtful = false;
        let deadline = loop {
            let key = match action.availability(&self.company, &facts.known) {
                Ok(Availability::Open(deadline)) => break deadline,
                Ok(_) => return None,
                Err(key) => key,
            };

            let mut totals = snapshot.totals.iter();
            if let Some(total) = totals.find(|total| key.starts_with(total.key_prefix.as_bytes())) {
                is_doubtful |= total.lacks_rows;
                facts.add_total(key.clone(), total.value_of(&key[total.key_prefix.len()..]));
            } else {
                facts.add_record(key.clone(), self.mirror.last_known_row(&key).as_deref());
            }
        };

        // A verdict lasts until the facts change, and not only for this second.
        facts.known.now = 0;
        Some(Arc::new(Task {
            key: row.key.clone(),
            deadline,
            written_us: row.time_us,
            writer: row.writer().into(),
            doubt: is_doubtful.then(|| sha256(&[format!("{:?}", facts.known).as_bytes()])),
        }))
    }

    /// Leaves out the doubtful tasks that the members do not confirm. If there are too many for one
    /// request, the next one continues.
    async fn confirm_tasks(
        &self,
        mut tasks: Vec<Arc<Task>>,
        current: Current,
        action: &Action,
        scan: &mut Scan,
    ) -> Result<Vec<Arc<Task>>, Problem> {
        let doubts: HashSet<_> = tasks.iter().filter_map(|task| task.doubt).collect();
        scan.verdicts.retain(|doubt, _| doubts.contains(doubt));

        for task in &tasks {
            if let Some(doubt) = task.doubt
                && !scan.verdicts.contains_key(&doubt)
                && let Some(row) = self.mirror.last_known_row(&task.key)
            {
                if current.is_overdue() {
                    return Err(not_current("the desk is still checking its tasks"));
                }
                let found = self.availability(action, &row, &scan.book).await?;
                scan.verdicts
                    .insert(doubt, found != Availability::Unavailable);
            }
        }

        tasks.retain(|task| {
            task.doubt
                .is_none_or(|doubt| scan.verdicts.get(&doubt) == Some(&true))
        });
        Ok(tasks)
    }
}

fn inputs_of(action: &Action) -> Vec<&str> {
    action.inputs.keys().map(String::as_str).collect()
}
