//! Finds the tasks, which are the open actions, in the desk's copy.
//!
//! All callers share one scan of each action, which `open` keeps up to date. The copy lacks closed
//! records and those that do not fit, so the members confirm each task that rests on a total over
//! such a space.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_rulebook::{Action, Availability, Space};
use tokio::sync::Mutex;

use super::open::{OpenTasks, Snapshot, Task};
use crate::desk::Desk;
use crate::mirror::current::{Current, not_current};
use crate::mirror::table::KeyRange;
use crate::problem::Problem;
use crate::spaces::ActiveRulebook;

pub(crate) struct Found {
    /// The most urgent tasks on the records of each company.
    pub(crate) tasks: Vec<Arc<Task>>,
    pub(crate) others_count: usize,
    /// Says whose tasks may be missing.
    pub(crate) problems: BTreeSet<String>,
}

/// The latest scans, by the names of the space and the action.
#[derive(Default)]
pub(crate) struct Scans(Mutex<BTreeMap<(String, String), Scan>>);

#[derive(Default)]
struct Scan {
    rulebook: Arc<ActiveRulebook>,
    open: OpenTasks,
    /// Whether the members have confirmed each doubtful task.
    verdicts: HashMap<Digest, bool>,
}

impl Desk {
    /// Returns the records of `space` on which `action` is open to our company.
    pub(crate) async fn find_tasks(
        &self,
        current: Current,
        space: &Space,
        action: &Action,
        rulebook: &Arc<ActiveRulebook>,
    ) -> Result<Found, Problem> {
        self.mirror.await_spaces(current, &inputs_of(action)).await;

        // One scan runs at a time, however many people ask.
        let mut scans = self.scans.0.lock().await;
        let (snapshot, cut_writers) = self.snapshot(current, space, action, rulebook)?;
        scans.retain(|_, scan| Arc::ptr_eq(&scan.rulebook, rulebook));
        let scan = scans
            .entry((space.name.clone(), action.name.clone()))
            .or_default();

        scan.rulebook = Arc::clone(rulebook);
        scan.open.update(&snapshot);
        drop(snapshot);

        let problems = cut_writers.iter().map(|writer| {
            format!("tasks may be missing, because the records of {writer} exceed memory_mib")
        });
        let mut problems = BTreeSet::from_iter(problems);
        if scan.open.has_unchecked_rows() {
            problems.insert(format!(
                "tasks may be missing, because some records of {} cannot be checked. If their \
                 rules read closed records, a member must have their book",
                space.name
            ));
        }

        // A partner that floods the desk must not keep it busy with confirmations either.
        let mut doubtful = scan.open.doubtful();
        let flooded = doubtful.extract_if(.., |task| cut_writers.contains(&task.writer));
        let mut refuted: HashSet<Bytes> = flooded.map(|task| task.key.clone()).collect();
        refuted.extend(self.refuted_tasks(&doubtful, current, action, scan).await?);

        let (tasks, others_count) = scan.open.most_urgent(&refuted);
        Ok(Found {
            tasks,
            others_count,
            problems,
        })
    }

    /// Also returns the companies of which the copy lacks some of the rows.
    fn snapshot<'a>(
        &'a self,
        current: Current,
        space: &'a Space,
        action: &'a Action,
        rulebook: &'a ActiveRulebook,
    ) -> Result<(Snapshot<'a>, BTreeSet<String>), Problem> {
        let copy = self.mirror.read_current(current, &inputs_of(action))?;
        if copy.rulebook.text != rulebook.text {
            return Err(not_current("the rulebook has just changed"));
        }

        let mut snapshot = Snapshot {
            rulebook,
            action,
            space: &space.name,
            company: &self.company,
            now_s: self.store.corrected_now_s(),
            tables: BTreeMap::new(),
            partial: BTreeSet::new(),
            frozen: copy.frozen_prefixes().clone(),
        };
        for name in action.looks_up.iter().chain([&space.name]) {
            let table = &copy.tables[name];
            let mut sections = table.sections(&KeyRange::default());
            sections.retain(|section| !section.rows.is_empty());
            snapshot.tables.insert(name, sections);
            if table.is_cut() || !table.closed_prefixes().is_empty() {
                snapshot.partial.insert(name.clone());
            }
        }

        let tables = action.inputs.keys().map(|name| &copy.tables[name]);
        let cut_writers = tables.flat_map(|table| table.left_out().keys().cloned());
        Ok((snapshot, cut_writers.collect()))
    }

    /// Returns the keys of the doubtful `tasks` that the members do not confirm. If there are too
    /// many for one request, the next one continues.
    async fn refuted_tasks(
        &self,
        tasks: &[Arc<Task>],
        current: Current,
        action: &Action,
        scan: &mut Scan,
    ) -> Result<Vec<Bytes>, Problem> {
        let doubts: HashSet<_> = tasks.iter().filter_map(|task| task.doubt).collect();
        scan.verdicts.retain(|doubt, _| doubts.contains(doubt));

        for task in tasks {
            if let Some(doubt) = task.doubt
                && !scan.verdicts.contains_key(&doubt)
                && let Some(row) = self.mirror.last_known_row(&task.key)
            {
                if current.is_overdue() {
                    return Err(not_current("the desk is still checking its tasks"));
                }
                let found = self.availability(action, &row, &scan.rulebook).await?;
                scan.verdicts
                    .insert(doubt, found != Availability::Unavailable);
            }
        }

        let is_confirmed = |doubt: Digest| scan.verdicts.get(&doubt) == Some(&true);
        let refuted = tasks
            .iter()
            .filter(|task| !task.doubt.is_some_and(is_confirmed));
        Ok(refuted.map(|task| task.key.clone()).collect())
    }
}

fn inputs_of(action: &Action) -> Vec<&str> {
    action.inputs.keys().map(String::as_str).collect()
}
