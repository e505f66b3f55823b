//! What `records` adds to the commands `member`, `ballot` and `status`.

mod pending;

use std::collections::BTreeSet;
use std::time::Duration;

use consortium_api::{BallotEntry, Health};
use consortium_business_procedures::book_copies::{ShortBook, short_without};
use consortium_cli::commands::member::governance::{Departure, Governance};
use consortium_cli::commands::member::pending::Pending;
use consortium_cli::shared::membership::vote::Preview;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{confirm, say};
use consortium_cli::shell::target::Targets;
use consortium_client::Api;
use consortium_committee::MemberId;
use tokio::time::timeout;

use crate::shared::closing::subject;
use crate::shared::confidential::blocked::warn_of_departure;
use crate::shared::{Business, application_ballot};

/// The number of closed books that a warning names.
const NAMED_BOOKS_MAX: usize = 10;

impl Governance for Business {
    async fn on_departure(
        targets: &Targets,
        member: MemberId,
        step: Departure,
    ) -> Result<(), Failure> {
        warn_of_departure(targets, member).await;
        if step == Departure::Decided {
            return Ok(());
        }

        let short = warn_of_books(targets, member).await;
        match step {
            Departure::Leaving { is_forced: true } => return Ok(()),
            Departure::Leaving { is_forced: false } => check_last_copies(&short)?,
            Departure::Removal | Departure::Decided => {}
        }
        ask_without_copies(&short)
    }

    async fn approve(
        common: &Common,
        targets: &Targets,
        ballot: &BallotEntry,
        preview: Preview,
    ) -> Result<(), Failure> {
        application_ballot::approve(common, targets, ballot, preview).await
    }

    async fn pending(targets: &Targets, own: &BTreeSet<MemberId>) -> Result<Pending, Failure> {
        pending::collect(targets, own).await
    }

    async fn count_agreements(api: &Api, health: &Health, limit: Duration) -> Option<usize> {
        pending::count_agreements(api, health, limit).await
    }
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
