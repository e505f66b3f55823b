//! Finds closings, and shows them as a table.

use crate::application::records::{Closing, LIMIT_MAX, Query, Range};
use crate::blocks::time;
use crate::cli::shared::quota;
use crate::cli::shared::reads::source::ReadSource;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::output::table;
use crate::cli::shell::terminal;
use crate::client::AskError;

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
            terminal::bytes(&closing.prefix),
            closing.phase.name().to_owned(),
            time::write(closing.closed_by.time_us),
            quota::amount(closing.bytes, true),
        ];

        let mut copies = Vec::from_iter(closing.confirmations.iter().map(|confirmation| {
            let location = confirmation.location.as_deref().map(terminal::line);
            [
                terminal::bytes(confirmation.member.as_bytes()),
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
