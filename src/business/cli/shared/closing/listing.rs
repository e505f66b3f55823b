//! Finds closings and the requests for them, and shows them as tables.

use consortium_blocks::time;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::output::table;
use consortium_cli::shell::terminal;
use consortium_client::AskError;
use consortium_records::{Answer, Closing, ClosingRequest, LIMIT_MAX, Query, Range};

use crate::shared::closing::subject;
use crate::shared::quota;
use crate::shared::reads::source::ReadSource;

/// Returns the closings that overlap `range`.
pub(crate) async fn closings(source: &ReadSource, range: Range) -> Result<Vec<Closing>, Failure> {
    all(source, Query::Closings(range), |answer| answer.closings).await
}

/// Returns the requests for closings that overlap `range`.
pub(crate) async fn requests(
    source: &ReadSource,
    range: Range,
) -> Result<Vec<ClosingRequest>, Failure> {
    // A book knows only its own closing.
    if matches!(source, ReadSource::Book(_)) {
        return Ok(Vec::new());
    }

    let query = Query::ClosingRequests(range);
    all(source, query, |answer| answer.closing_requests).await
}

async fn all<T>(
    source: &ReadSource,
    query: Query,
    items: fn(Answer) -> Vec<T>,
) -> Result<Vec<T>, Failure> {
    let query = query.limited(LIMIT_MAX);
    let mut next = None;
    if let ReadSource::Members(reader) = source {
        match reader.query(query.clone()).await {
            // A narrow token may not use this route.
            Err(AskError::Problem(problem)) if problem.status == 403 => {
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
        all.extend(items(page.answer));
    }
    Ok(all)
}

pub(crate) fn requests_table(requests: &[ClosingRequest]) -> String {
    let rows = requests.iter().map(|request| {
        vec![
            subject::of(&request.prefix),
            terminal::printable(request.requested_by.signer.as_deref().unwrap_or_default()),
            time::write(request.expires_us),
            terminal::printable(&request.agreed.join(",")),
            terminal::printable(&request.awaited.join(",")),
        ]
    });

    let heads = [
        "prefix to close",
        "by",
        "expires",
        "consented",
        "waiting_for",
    ];
    table(&heads, &Vec::from_iter(rows))
}

/// Formats closings as a table, with one more row for each further member that has agreed.
pub(crate) fn closings_table(closings: &[Closing]) -> String {
    let mut rows = Vec::new();
    for closing in closings {
        let facts = [
            subject::of(&closing.prefix),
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
        &[
            "closed prefix",
            "phase",
            "since",
            "size",
            "confirmed",
            "copy",
        ],
        &rows,
    )
}
