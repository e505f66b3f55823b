//! Shows closings, and lets a listing continue after a closed prefix.

use crate::application::records::{Closing, LIMIT_MAX, Query, Range};
use crate::blocks::time;
use crate::cli::failure::Failure;
use crate::cli::output::{say, table};
use crate::cli::reads::source::ReadSource;
use crate::cli::records::{quota, show};
use crate::cli::terminal;
use crate::client::{AskError, Page, closing_query, dropped_at};

/// Returns the closings that overlap `range`.
pub(crate) async fn closings(source: &ReadSource, range: Range) -> Result<Vec<Closing>, Failure> {
    let query = Query::Closings(range).limited(LIMIT_MAX);
    let mut next = None;
    if let ReadSource::Members(reader) = source {
        let asked = reader
            .targets
            .asks()
            .query(query.clone(), &reader.rules)
            .await;
        match asked {
            // Members of earlier releases lack this route, and a narrow token may not use it.
            Err(AskError::Problem(problem)) if matches!(problem.status, 403 | 404) => {
                return Ok(Vec::new());
            }
            found => next = found.ok(),
        }
    }
    if next.is_none() {
        next = Some(source.first(query).await?);
    }

    let mut all = Vec::new();
    while let Some(page) = next {
        next = source.next(&page).await?;
        all.extend(page.answer.closings);
    }
    Ok(all)
}

/// Formats closings as a table, with one more row for each further member that has agreed.
pub(crate) fn closings_table(closings: &[Closing]) -> String {
    let mut rows = Vec::new();
    for closing in closings {
        let facts = [
            show::text(&closing.prefix),
            closing.phase.name().to_owned(),
            time::write(closing.closed_by.time_us),
            quota::amount(closing.bytes, true),
        ];

        let mut copies = Vec::from_iter(closing.confirmations.iter().map(|confirmation| {
            let location = confirmation.location.as_deref().map(terminal::line);
            [
                show::text(confirmation.member.as_bytes()),
                location.unwrap_or_else(|| "(none)".into()),
            ]
        }));
        if copies.is_empty() {
            copies.push(["-".into(), "-".into()]);
        }

        let facts = [facts]
            .into_iter()
            .chain(std::iter::repeat(Default::default()));
        rows.extend(
            facts
                .zip(copies)
                .map(|(facts, copy)| [&facts[..], &copy].concat()),
        );
    }

    table(
        &["closed prefix", "phase", "since", "size", "agreed", "copy"],
        &rows,
    )
}

/// Looks at the listing after `page`, which could not be read. If it is proved to begin in a closed
/// prefix within the listed one, returns that closing, and a page from which to continue after it.
pub(crate) async fn skip(source: &ReadSource, page: &Page) -> Option<(Closing, Page)> {
    let next = page.query.after(&page.answer)?;
    let (Query::List(range, _) | Query::Diff(range, ..)) = &next else {
        return None;
    };

    let closings = source.first(closing_query(&next)?).await.ok()?;
    let closing = dropped_at(&next, &closings)
        .filter(|closing| !range.prefix.starts_with(&closing.prefix))?;

    say(format!(
        "warning: the keys under {} are left out, because they are closed. List them with \
         --archive URL, which `consortium space show` names",
        show::text(&closing.prefix)
    ));
    Some((closing.clone(), page.skipping(closing)?))
}
