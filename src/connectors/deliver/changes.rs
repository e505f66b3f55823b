//! The source that reads the client's feed of changes.

use consortium_application::records::Who;
use consortium_client::entries::{Hidden, HiddenField};
use consortium_client::feed::{Change, Feed, Kind};
use consortium_client::unstable::{Meaning, News, follower_of, meaning, step_opened};

use crate::event::Event;
use crate::source::{Outlet, Step};
use crate::{Plan, Selection};

pub(crate) async fn read(plan: &Plan<'_>, feed: Feed, mut outlet: Outlet<'_>) -> ! {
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
    let mut follower = follower_of(&entries, feed);
    let is_selected = |change: &Change| match &plan.selection {
        Selection::Agreements(party) => concerns(change, party),
        Selection::Changes | Selection::Rows => true,
    };

    loop {
        match step_opened(&mut follower).await {
            Ok(Some(opened)) if is_selected(&opened.change) => {
                let change = &opened.change;
                if let Meaning::Reload(reload) = meaning(News::Change(change))
                    && reload.is_gap
                {
                    outlet.send(Step::Gap(change.sequence)).await;
                }

                if let Some(text) = describe_missing(&change.key, &opened.hidden_fields) {
                    outlet.note(&text);
                }
                let event = Event::of_change(plan, &opened);
                outlet.send(Step::Event(event, change.position)).await;
            }
            Ok(_) => outlet.send(Step::Passed(follower.position())).await,
            Err(error) => outlet.pause(&error).await,
        }
    }
}

/// Describes the private fields of `key` that are for our company, but that the event lacks. They
/// may never open, so waiting for them could stop the delivery for good.
fn describe_missing(key: &[u8], hidden: &[HiddenField]) -> Option<String> {
    let mut missing = Vec::new();
    for field in hidden {
        if matches!(field.reason, Hidden::NoKey | Hidden::Unavailable) {
            missing.push(format!("{} ({})", field.name, field.reason.name()));
        }
    }
    if missing.is_empty() {
        return None;
    }

    Some(format!(
        "delivers {} without the private fields {}. See docs/use/deliver.md",
        key.escape_ascii(),
        missing.join(", ")
    ))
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
