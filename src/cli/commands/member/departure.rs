//! `member leave` and `member remove`, which are complete when the member is off the list.

use std::path::Path;
use std::time::Duration;

use consortium_api::Membership;
use consortium_committee::MemberId;
use consortium_datadir::config::Config;
use consortium_datadir::{forgettable, keys};
use consortium_membership::Status;
use consortium_membership::register::{Deed, Motion, Operation};
use consortium_procedures::members::{entry, has_joined, has_vote, obstacle};
use consortium_procedures::votes::{propose, unless_overtaken};
use tokio::time::{sleep, timeout};

use crate::commands::member::gone;
use crate::commands::member::governance::{Departure, Governance};
use crate::shared::membership::submit_operation::{OperationResult, submit};
use crate::shared::membership::{folders, lookup, own_folder, small};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_ledger};
use crate::shell::options::Common;
use crate::shell::output::say;
use crate::shell::target::Targets;
use crate::shell::terminal;

/// The pause between two looks at the list. A view change takes a few times as long.
const POLL_EVERY: Duration = Duration::from_millis(100);

pub(super) async fn leave<G: Governance>(
    common: &Common,
    targets: &Targets,
    is_forced: bool,
) -> Result<(), Failure> {
    let dir = own_folder(common)?;
    let me = keys::member(&dir)?;
    let list = targets.last_known_membership(true).await?;

    let own = entry(&list, me);
    let is_leaving =
        own.is_some_and(|member| !has_joined(member) && member.status != Status::Invited.name());
    let result = if is_leaving || is_former(&list, me) {
        G::on_departure(targets, me, Departure::Decided).await?;
        OperationResult::in_effect(Operation::Leave.name(), list.height)
    } else {
        if let Some(why) = obstacle(targets, Some(me)).await {
            let why = terminal::line(&why.to_string());
            return Err(Failure::refused(
                ErrorName::UnsafeDeparture,
                format!("nothing was changed, because {why}"),
                next![
                    "first start or remove the members that ",
                    on_ledger("status"),
                    " shows as unreachable"
                ],
            ));
        }

        warn_of_size(&list, me);
        G::on_departure(targets, me, Departure::Leaving { is_forced }).await?;
        submit(targets, std::slice::from_ref(&dir), &Operation::Leave).await?
    };

    let mut result = wait(targets, me, result).await;
    if result.remains.is_empty() && timeout(targets.limit, handover(&dir)).await.is_err() {
        result = result.remaining(
            "leave the member running, because it may have the only copies of erasable values. \
             Repeat this command to wait until it has handed them over",
        );
    }

    if result.remains.is_empty() {
        say("note: this member is no longer part of the ledger, so you can stop it");
    }
    result.print(common)
}

/// Waits until the former member in `dir` has handed over and deleted its erasable values.
async fn handover(dir: &Path) {
    // A directory that cannot be read may still have values.
    let is_empty = || {
        let data = dir.join(Config::load(dir).ok()?.data);
        Some(!forgettable::has_values(&data).ok()?)
    };
    while is_empty() != Some(true) {
        sleep(POLL_EVERY).await;
    }
}

/// Votes to remove the member that `text` names. `is_gone` attaches evidence of its absence.
pub(super) async fn remove<G: Governance>(
    common: &Common,
    targets: &Targets,
    text: &str,
    is_gone: bool,
) -> Result<(), Failure> {
    let list = targets.membership(true).await?;
    let id = match lookup::member(targets, text).await {
        Ok(id) => id,
        Err(failure) => {
            let logged = lookup::in_log(text, &list, &targets.ballots(true).await?).ok();
            let logged = logged.filter(|ids| ids.iter().all(|id| entry(&list, *id).is_none()));
            logged
                .into_iter()
                .flatten()
                .find(|id| is_former(&list, *id))
                .ok_or(failure)?
        }
    };

    let operation = Operation::Move(Motion::Exclude(id));
    let is_excluded =
        entry(&list, id).is_some_and(|member| member.status == Status::Excluded.name());
    let result = if is_excluded || is_former(&list, id) {
        G::on_departure(targets, id, Departure::Decided).await?;
        OperationResult::in_effect(operation.name(), list.height)
    } else {
        warn_of_removal::<G>(targets, &list, id).await?;
        if is_gone {
            gone::remove(common, targets, id).await?
        } else {
            let voters = folders(common)?;
            let vote = propose(targets, &voters, &operation, &operation.to_bytes()).await;
            let votes = |list: &Membership| entry(list, id).is_some_and(has_joined);
            let change = unless_overtaken(targets, vote, |now| votes(&list) && !votes(now)).await?;
            OperationResult::of_change(operation.name(), change)
        }
    };

    wait(targets, id, result).await.print(common)
}

/// Returns whether the audit trail shows that the member `id` has left the list. An identity that
/// was replaced does not count, because its member is still there.
fn is_former(list: &Membership, id: MemberId) -> bool {
    let has = |deed: Deed| {
        let what = deed.to_string();
        list.history
            .iter()
            .any(|record| record.member == Some(id) && record.what == what)
    };
    let by_member = list.history.iter().filter(|record| record.by == Some(id));
    let others = by_member.filter_map(|record| record.member);

    entry(list, id).is_none() && has(Deed::Dropped) && !others.map(Deed::Identity).any(has)
}

/// Tells a voter what the removal of the member `id` needs, and what it leaves behind.
pub(super) async fn warn_of_removal<G: Governance>(
    targets: &Targets,
    list: &Membership,
    id: MemberId,
) -> Result<(), Failure> {
    if list.votes_needed == list.voters && entry(list, id).is_some_and(has_vote) {
        say(
            "warning: this ballot needs every vote, including that of the member to be removed. If \
             that member is gone permanently, create a successor ledger with `consortium restore`",
        );
    }

    if let Some(why) = obstacle(targets, Some(id)).await {
        let why = terminal::line(&why.to_string());
        say(format!(
            "warning: the removal cannot take effect yet, because {why}"
        ));
    }

    warn_of_size(list, id);
    G::on_departure(targets, id, Departure::Removal).await
}

fn warn_of_size(list: &Membership, id: MemberId) {
    if entry(list, id).is_some_and(has_vote) {
        small::warn(
            list.members
                .iter()
                .filter(|member| has_vote(member) && member.id != id)
                .count(),
        );
    }
}

/// Waits until the member `id` is off the list, if `result` has decided that.
pub(super) async fn wait(
    targets: &Targets,
    id: MemberId,
    result: OperationResult,
) -> OperationResult {
    let is_gone = |list: Membership| entry(&list, id).is_none();
    let departure = async {
        while !targets
            .last_known_membership(false)
            .await
            .is_ok_and(is_gone)
        {
            sleep(POLL_EVERY).await;
        }
    };
    if !result.is_accepted() || timeout(targets.limit, departure).await.is_ok() {
        return result;
    }

    result.remaining(
        "the member keeps its seat until the next view (epoch) starts, so leave it running if you \
         can. Start any member that is down, and repeat this command to wait for that view",
    )
}
