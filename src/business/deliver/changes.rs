//! The source that reads the client's feed of changes.
//!
//! A record is never delivered without a field that is for our company. If our own key is the
//! cause, the delivery waits. Otherwise a partner may have caused it, and must not be able to stop
//! the events of others, so the record is delivered as unreadable and the operator is warned.

use consortium_client::entries::{Follower, Hidden, OpenedChange};
use consortium_client::feed::{Change, Feed, Kind};
use consortium_client::unstable::{Meaning, News, follower_of, meaning, step_opened};
use consortium_records::Who;

use crate::event::Event;
use crate::source::{Outlet, Step};
use crate::{Plan, Selection, reader};

/// How often a record is read again after our key has been declared, because the command that
/// declares it grants access to the earlier records only afterwards. This takes about a minute.
const ATTEMPTS_AFTER_DECLARATION: u32 = 30;
const UNDECLARED: &str = "a record has private fields for this company, but the key of the \
    delivery does not read for it. Add the key with `consortium client readers --add`";

pub(crate) async fn read(plan: &Plan<'_>, feed: Feed, mut outlet: Outlet<'_>) -> ! {
    let mut follower = follow(plan, feed);
    let is_selected = |change: &Change| match &plan.selection {
        Selection::Agreements(party) => concerns(change, party),
        Selection::Changes | Selection::Rows => true,
    };

    let mut attempts_left = 0;
    loop {
        let before = follower.position();
        let opened = match step_opened(&mut follower).await {
            Ok(Some(opened)) if is_selected(&opened.change) => opened,
            Ok(_) => {
                outlet.send(Step::Passed(follower.position())).await;
                continue;
            }
            Err(error) => {
                outlet.pause(&error).await;
                continue;
            }
        };

        let mut hidden = opened.hidden_fields.iter();
        if hidden.any(|field| field.reason == Hidden::NoKey)
            && has_waited_for_key(plan, &mut outlet, &mut attempts_left).await
        {
            let feed = plan
                .members
                .changes(plan.prefix.clone(), before, plan.trust);
            follower = follow(plan, feed.expect("the ledger has had a feed before"));
            continue;
        }
        send(plan, &mut outlet, opened).await;
    }
}

fn follow(plan: &Plan<'_>, feed: Feed) -> Follower {
    let mut feed = feed.without_unrelated_votes();
    let mut entries = plan.members.entries(plan.trust);
    if let Some(secret) = plan.reader.clone() {
        entries = entries.read_as(secret.clone());
        feed = feed.read_as(secret);
    }

    if let Selection::Agreements(_) = plan.selection {
        entries = entries.with_stored_records();
    }

    // It withholds erasable values, because `forget` could not reach the receiver's copy.
    follower_of(&entries, feed)
}

/// Pauses and returns `true` if a record that our key does not open should be read again.
async fn has_waited_for_key(
    plan: &Plan<'_>,
    outlet: &mut Outlet<'_>,
    attempts_left: &mut u32,
) -> bool {
    match reader::is_undeclared(plan).await {
        Ok(true) => {
            *attempts_left = ATTEMPTS_AFTER_DECLARATION;
            outlet.wait_for_operator(UNDECLARED).await;
        }
        Ok(false) if *attempts_left > 0 => {
            *attempts_left -= 1;
            outlet.wait_for_operator(UNDECLARED).await;
        }
        Ok(false) => return false,
        Err(error) => outlet.pause(&error).await,
    }
    true
}

async fn send(plan: &Plan<'_>, outlet: &mut Outlet<'_>, mut opened: OpenedChange) {
    let change = &opened.change;
    if let Meaning::Reload(reload) = meaning(News::Change(change))
        && reload.is_gap
    {
        outlet.send(Step::Gap(change.sequence)).await;
    }

    let missing = describe_missing(&opened);
    if let Some(why) = &missing {
        let change = &mut opened.change;
        let key = change.key.escape_ascii();
        outlet.note(&format!("delivers {key} as unreadable, because {why}"));
        change.kind = Kind::Unreadable;
        change.value = None;
        change.problem.get_or_insert_with(|| why.clone());
    }

    let mut event = Event::of_change(plan, &opened);
    event.lacks_fields = missing.is_some();
    outlet
        .send(Step::Event(event, opened.change.position))
        .await;
}

/// Describes the private fields of a record that are for our company, but have not opened.
fn describe_missing(opened: &OpenedChange) -> Option<String> {
    let mut missing = Vec::new();
    for field in &opened.hidden_fields {
        if matches!(field.reason, Hidden::NoKey | Hidden::Unavailable) {
            missing.push(field.to_string());
        }
    }
    if missing.is_empty() {
        return None;
    }

    let missing = missing.join(", ");
    Some(format!("these private fields do not open: {missing}"))
}

/// Returns whether `change` may be a step of an agreement from or for `party`. Only a proposal and
/// an execution name all who take part, so the other steps pass every filter.
fn concerns(change: &Change, party: &Who) -> bool {
    if matches!(change.kind, Kind::Proposed | Kind::Executed) {
        let names = change.signers.iter().chain(&change.waiting_for);
        let mut named = names.filter_map(|name| name.parse::<Who>().ok());
        return named.any(|other| party.overlaps(&other));
    }

    match meaning(News::Change(change)) {
        Meaning::Agreement => true,
        Meaning::Reload(reload) => reload.may_hide_agreements,
        Meaning::Store
        | Meaning::EraseRecord
        | Meaning::EraseFields
        | Meaning::NewRulebook
        | Meaning::Closed
        | Meaning::Nothing => false,
    }
}
