//! Puts a caller's tasks, agreements, drafts and closings into the order of their urgency.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consortium_blocks::time;
use consortium_crypto::Digest;
use consortium_rulebook::{Action, Field, Kind, Space};
use consortium_sheets::Json;

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::access::view::View;
use crate::actions::open::Task;
use crate::actions::{constants, show_deadline, task_id};
use crate::agreements::inbox::Listing;
use crate::api::{Amount, Inbox, InboxItem, ItemKind, Subject};
use crate::desk::Desk;
use crate::mirror::current::Current;
use crate::problem::Problem;
use crate::spaces::{ActiveRulebook, short_key, whole_key};

/// This is enough for 38 digits. A partner can pad a number with thousands of zeros.
const AMOUNT_BYTES_MAX: usize = 48;

impl Desk {
    pub(crate) async fn inbox(&self, caller: &Caller, current: Current) -> Result<Inbox, Problem> {
        self.await_erasures_in_drafts().await?;
        let rulebook = self.mirror.rulebook();
        let Listing {
            mut inbox,
            proposals,
            authors,
        } = Box::pin(self.list_agreements(caller, &rulebook)).await?;
        inbox.is_complete = true;
        inbox.ended = self.list_ended(caller, authors, &rulebook).await?;
        if let Err(problem) = Box::pin(self.add_closings(&mut inbox, caller, &rulebook)).await {
            inbox.problems.insert(lasting(problem)?);
        }
        if caller.is_administrator() {
            inbox.tasks = self.tasks(caller, &rulebook, &mut inbox.problems).await?;
        }

        for space in rulebook.spaces() {
            for action in space.actions.iter().filter(|action| action.is_task) {
                if caller.see_action(action, &rulebook).is_ok()
                    && let Err(problem) = self
                        .add_tasks(&mut inbox, caller, current, space, action, &rulebook)
                        .await
                {
                    inbox.problems.insert(lasting(problem)?);
                }
            }
        }

        attach_proposals(&mut inbox.items, &proposals);
        inbox
            .items
            .sort_by_cached_key(|item| (item.due_s.unwrap_or(i64::MAX), item.since.clone()));
        Ok(inbox)
    }

    async fn add_tasks(
        &self,
        inbox: &mut Inbox,
        caller: &Caller,
        current: Current,
        space: &Space,
        action: &Action,
        rulebook: &Arc<ActiveRulebook>,
    ) -> Result<(), Problem> {
        let view = caller.view(Right::Read, rulebook, &space.name)?;
        let obstacle = caller.obstacle_to(action, rulebook);
        let mut found = Box::pin(self.find_tasks(current, space, action, rulebook)).await?;
        inbox.problems.append(&mut found.problems);

        inbox.items_left_out += found.others_count;
        for task in &found.tasks {
            let item = self.show_task(task, action, &view, obstacle.clone(), rulebook);
            inbox.items.extend(item);
        }
        Ok(())
    }

    fn show_task(
        &self,
        task: &Task,
        action: &Action,
        view: &View<'_>,
        obstacle: Option<String>,
        rulebook: &ActiveRulebook,
    ) -> Option<InboxItem> {
        let space = view.space();
        let row = self.mirror.last_known_row(&task.key)?;
        if row.is_in_breach() {
            return None;
        }
        let record = view.of(&row);

        let mut parties = BTreeSet::new();
        for field in view
            .fields()
            .filter(|field| field.kind == Kind::Member && !field.is_private())
        {
            let name = record.field(&field.name).and_then(Json::text);
            let company = name.filter(|name| rulebook.can_name(field, name));
            parties.extend(company.map(str::to_owned));
        }
        parties.remove(&self.company);

        let is_private = action.inputs.iter().any(|(name, fields)| {
            rulebook.named(name).is_none_or(|input| {
                !input.is_enforced()
                    || fields
                        .iter()
                        .any(|name| input.field(name).is_some_and(Field::is_private))
            })
        });
        let deadline = task.deadline.as_ref();
        Some(InboxItem {
            id: task_id(action, &task.key),
            kind: ItemKind::Task,
            title: action.label.clone(),
            subject: Subject {
                space: Some(space.name.clone()),
                key: Some(short_key(space, &task.key)),
                more_records: 0,
                parties,
                amount: amount_of(space, |name| record.field(name)),
            },
            action: Some(action.name.clone()),
            proposal: None,
            since: task.written_us.map(time::write),
            due: deadline.map(show_deadline),
            due_date: deadline.and_then(|due| due.date.clone()),
            due_s: deadline.map(|due| due.time_s),
            may_act: obstacle.is_none(),
            obstacle,
            is_private,
        })
    }
}

/// Returns the message of a fault that hides some items for good. One that may pass fails the whole
/// inbox, which would otherwise look as if nothing were waiting.
pub(crate) fn lasting(problem: Problem) -> Result<String, Problem> {
    if problem.code.is_inconclusive() {
        return Err(Problem::of_read(problem));
    }
    Ok(problem.message)
}

/// Points each task to the draft or agreement that would perform it, which becomes as urgent.
fn attach_proposals(items: &mut [InboxItem], proposals: &BTreeMap<Digest, Digest>) {
    let positions = BTreeMap::from_iter(items.iter().map(|item| item.id).zip(0..));
    for index in 0..items.len() {
        items[index].proposal = proposals.get(&items[index].id).copied();
        if let Some(position) = items[index].proposal.and_then(|id| positions.get(&id))
            && let Ok([task, draft]) = items.get_disjoint_mut([index, *position])
            && task.due_s.is_some()
            && task.due_s < draft.due_s
        {
            draft.due.clone_from(&task.due);
            draft.due_date.clone_from(&task.due_date);
            draft.due_s = task.due_s;
        }
    }
}

/// Returns the ids of the tasks that writing `fields` to `key` would perform.
pub(crate) fn tasks_performed_by(
    key: &[u8],
    fields: &Json,
    rulebook: &ActiveRulebook,
) -> Vec<Digest> {
    let target = rulebook.name_for(key);
    let mut ids = Vec::new();
    for space in rulebook.spaces() {
        for action in space
            .actions
            .iter()
            .filter(|action| action.target == target)
        {
            let sets = constants(action);
            if sets
                .fields()
                .iter()
                .any(|(name, value)| fields.get(name) != Some(value))
            {
                continue;
            }

            match &action.reference {
                None => ids.push(task_id(action, key)),
                Some(reference) => {
                    let named = fields.get(reference).and_then(Json::text);
                    ids.extend(named.map(|named| task_id(action, &whole_key(space, named))));
                }
            }
        }
    }
    ids
}

pub(crate) fn amount_of<'a>(
    space: &Space,
    value_of: impl FnOnce(&str) -> Option<&'a Json>,
) -> Option<Amount> {
    let field = space.field(space.amount.as_ref()?)?;
    let Json::Number(digits) = value_of(&field.name)? else {
        return None;
    };
    (digits.len() <= AMOUNT_BYTES_MAX).then(|| Amount {
        value: digits.to_string(),
        unit: field.unit.clone(),
        is_private: field.is_private() || !space.is_enforced(),
    })
}
