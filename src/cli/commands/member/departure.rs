//! `member leave` and `member remove`, which are complete when the member is off the list.

use std::time::Duration;

use consortium_business_procedures::book_copies::{ShortBook, short_without};
use consortium_datadir::keys;
use consortium_procedures::members::{entry, has_vote, obstacle};
use consortium_procedures::votes::{propose, unless_overtaken};
use tokio::time::{sleep, timeout};

use crate::api::Membership;
use crate::cli::commands::member::gone;
use crate::cli::shared::closing::subject;
use crate::cli::shared::confidential::blocked::warn_of_departure;
use crate::cli::shared::effects::confirm;
use crate::cli::shared::membership::submit_operation::{OperationResult, submit};
use crate::cli::shared::membership::{folders, lookup, own_folder, small};
use crate::cli::shell::failure::{ErrorName, Failure};
use crate::cli::shell::next_step::{next, on_ledger};
use crate::cli::shell::options::Common;
use crate::cli::shell::output::say;
use crate::cli::shell::target::Targets;
use crate::cli::shell::terminal;
use crate::committee::MemberId;
use crate::membership::Status;
use crate::membership::register::{Deed, Motion, Operation};

/// The pause between two looks at the list. A view change takes a few times as long.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The number of closed books that a warning names.
const NAMED_BOOKS_MAX: usize = 10;

pub(super) async fn leave(
    common: &Common,
    targets: &Targets,
    is_forced: bool,
) -> Result<(), Failure> {
    let dir = own_folder(common)?;
    let me = keys::member(&dir)?;
    let list = targets.last_known_membership(true).await?;

    let own = entry(&list, me);
    let is_leaving =
        own.is_some_and(|member| !has_vote(member) && member.status != Status::Invited.name());
    let result = if is_leaving || is_former(&list, me) {
        warn_of_departure(targets, me).await;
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
        warn_of_departure(targets, me).await;
        let short = warn_of_books(targets, me).await;
        if !is_forced {
            check_last_copies(&short)?;
            ask_without_copies(&short)?;
        }
        submit(targets, &[dir], &Operation::Leave).await?
    };

    let result = wait(targets, me, result).await;
    if result.remains.is_empty() {
        say("note: this member is no longer part of the ledger, so you can stop it");
    }
    result.print(common)
}

/// Votes to remove the member that `text` names. `is_gone` attaches evidence of its absence.
pub(super) async fn remove(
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
        warn_of_departure(targets, id).await;
        OperationResult::in_effect(operation.name(), list.height)
    } else {
        warn_of_removal(targets, &list, id).await?;
        if is_gone {
            gone::remove(common, targets, id).await?
        } else {
            let voters = folders(common)?;
            let vote = propose(targets, &voters, &operation, &operation.to_bytes()).await;
            let votes = |list: &Membership| entry(list, id).is_some_and(has_vote);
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
pub(super) async fn warn_of_removal(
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
    warn_of_departure(targets, id).await;
    ask_without_copies(&warn_of_books(targets, id).await)
}

/// Names and returns the closed books that would have too few copies without the member `id`. A
/// check that fails is only noted, because a faulty member must not be able to prevent its removal.
async fn warn_of_books(targets: &Targets, id: MemberId) -> Vec<ShortBook> {
    let short = match timeout(targets.limit, short_without(targets, id)).await {
        Ok(short) => short.map_err(|error| Failure::from(error).what),
        Err(_) => Err("the members did not answer in time".into()),
    };
    let short = match short {
        Ok(short) if short.is_empty() => return short,
        Ok(short) => short,
        Err(what) => {
            say(format!("note: cannot check the closed books: {what}"));
            return Vec::new();
        }
    };

    for book in short.iter().take(NAMED_BOOKS_MAX) {
        let copies = match book.copies {
            0 => "no copy".to_owned(),
            count => format!("only {count} of the {} needed copies", book.copies_needed),
        };
        say(format!(
            "warning: without this member, the closed book of {} will have {copies}",
            subject::of(&book.prefix)
        ));
    }
    if short.len() > NAMED_BOOKS_MAX {
        let count = short.len();
        say(format!(
            "warning: {count} books in all will have too few copies"
        ));
    }

    say(
        "note: other members should first make their copies with `consortium archive URL --dir \
         MEMBER_DIR`. Until they have, keep the departing member's archive, because they may need \
         its directory `books`",
    );
    short
}

/// Fails if the member would take the last copy of a book with it.
fn check_last_copies(short: &[ShortBook]) -> Result<(), Failure> {
    let Some(book) = short.iter().find(|book| book.is_last_copy) else {
        return Ok(());
    };

    Err(Failure::refused(
        ErrorName::LastCopy,
        format!(
            "nothing was changed, because this member has the last copy of the closed book of {}",
            subject::of(&book.prefix)
        ),
        "repeat this command when another member has made its copy, or add --force and hand your \
         archive over to them",
    ))
}

/// Fails if a person at the terminal does not want to continue with the `short` books.
fn ask_without_copies(short: &[ShortBook]) -> Result<(), Failure> {
    if short.is_empty() || confirm("Continue without those copies?") {
        return Ok(());
    }
    Err(Failure::refused(
        ErrorName::NotConfirmed,
        "nothing was changed",
        "repeat this command when the other members have made their copies",
    ))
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
