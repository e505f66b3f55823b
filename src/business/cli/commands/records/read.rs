//! The commands `list`, `history` and `diff`.
//!
//! They fetch pages from one consistent state, and print each page before they fetch the next.
//! Members respond with proofs, and the client extracts each page from its proof. The proof is
//! verified if a genesis file is available.
//!
//! A listing that lacks a value ends with an error, unless the user has asked for a partial one. A
//! table is for people, who see the gaps in its cells, so it fails only if it lacks whole keys.

use std::io::{self, IsTerminal};
use std::sync::Arc;

use bytes::Bytes;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::{Common, Progress};
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::{packaged, terminal};
use consortium_client::Page;
use consortium_client::confidential::is_private;
use consortium_client::entries::{self, QueryOptions};
use consortium_records::{
    Answer, Closing, LIMIT_MAX, Moment, Next, Query, is_for_fields, references_in,
};
use consortium_rulebook::Rulebook;
use consortium_sheets::Fields;
use indicatif::ProgressBar;

use super::{HistoryArgs, ListArgs};
use crate::commands::records::Reading;
use crate::shared::entry_reader::{EntryReader, ReadAs};
use crate::shared::figures::Question;
use crate::shared::listing::{Listing, PageRemarks, is_in_breach, remarks_on};
use crate::shared::private_fields::{NOT_OPENED, leave_out_field_spaces};
use crate::shared::reads::gaps::{Gaps, is_export};
use crate::shared::reads::reader::Reader;
use crate::shared::reads::source::ReadSource;

/// Prints the pages of `query` up to the `--limit` in `how`, and returns the number of items.
async fn print_all(
    common: &Common,
    reader: &EntryReader<'_>,
    query: Query,
    how: &Reading,
) -> Result<usize, Failure> {
    let source = reader.source;
    let has_columns = how.fields && Output::new(common).is_csv();
    let mut options = QueryOptions::default();
    options.keeps_digests = !reader.reveals && !has_columns;
    options.is_for_proof = how.proof.is_some();

    let is_plain = options.keeps_digests && !options.is_for_proof && !how.certified;
    let pages = match (reader.query(query.clone(), options).await, source) {
        (Err(failure), ReadSource::Members(members))
            if failure.is_proof_withheld && is_plain && lists_public_entries(&query) =>
        {
            return Box::pin(print_agreed(common, members, query, how)).await;
        }
        (pages, _) => pages?,
    };
    reader.report(&pages);
    source
        .write_proof(how.proof.as_deref(), &pages.page().proof, how.neighbours)
        .await?;

    let output = Output::new(common);
    let mut listing = Listing::new(output, how.locale(), pages.page(), source);
    let hides_fields = hides_field_spaces(&query, how);
    if output.is_csv() {
        let rulebook = rulebook_with_unenforced_fields(reader, &query).await;
        if rulebook.is_some() || !reader.remarks(&pages).is_empty() {
            listing.add_remark_columns(rulebook);
        }
    }

    if has_columns {
        // The headings come first, so the same state is read twice instead of being kept in memory.
        let mut fields = Fields::default();
        let learn = |_: &Query, answer: &Answer, remarks: &PageRemarks| {
            for entry in &answer.entries {
                if let Some(version) = &entry.version
                    && let Some(value) = &version.value
                    && !remarks_on(Some(entry), remarks).is_some_and(is_in_breach)
                {
                    fields.learn(value);
                }
            }
            Ok(())
        };
        walk(common, reader, pages.clone(), how, hides_fields, learn).await?;
        listing.spread(fields);
    } else if how.fields {
        say("note: --fields has no effect without -o csv");
    }

    let print =
        |query: &Query, answer: &Answer, remarks: &PageRemarks| listing.add(query, answer, remarks);
    let Walked {
        items,
        skipped,
        gaps,
        next,
    } = walk(common, reader, pages, how, hides_fields, print).await?;

    if is_export(output) {
        listing.gaps.merge(gaps);
    }
    listing.add_closed(&skipped)?;
    let unreadable = reader.unreadable();
    if !unreadable.is_empty() {
        listing.add_field("unreadable", unreadable.into());
    }
    let verdict = listing.gaps.verdict(how.partial);
    listing.finish(source.chance().await)?;

    note_next(&query, next.as_ref(), how);
    verdict.map(|()| items)
}

/// Returns whether the output leaves out the spaces in which private fields are stored. It shows
/// them to a user who asks for their prefix, or for a proof, which has them in any case.
pub(super) fn hides_field_spaces(query: &Query, how: &Reading) -> bool {
    let is_wide = matches!(query, Query::List(range, _) | Query::Diff(range, ..)
        | Query::Histories { range, .. } | Query::Spaces(range)
        if !is_for_fields(&range.prefix));
    is_wide && how.proof.is_none()
}

/// Returns the rulebook, if the listing of `query` can have fields that the members do not see.
async fn rulebook_with_unenforced_fields(
    reader: &EntryReader<'_>,
    query: &Query,
) -> Option<Arc<Rulebook>> {
    // An archive would have to execute its blocks for the rulebook, even to list a closed book.
    let ReadSource::Members(_) = reader.source else {
        return None;
    };
    let prefix = if let Query::List(range, _) | Query::Histories { range, .. } = query {
        &range.prefix
    } else if let Query::History { key, .. } = query {
        key
    } else {
        return None;
    };
    let rulebook = reader.entries.rulebook().await.ok()??;

    let is_concerned = rulebook.spaces().iter().any(|space| {
        let overlaps = space.prefix.starts_with(prefix) || prefix.starts_with(&space.prefix);
        let has_secret_fields = !space.is_enforced() && !space.fields.is_empty();
        overlaps && (space.has_private_fields() || has_secret_fields)
    });
    is_concerned.then_some(rulebook)
}

fn lists_public_entries(query: &Query) -> bool {
    if let Query::List(range, _) | Query::Histories { range, .. } = query {
        return !is_private(&range.prefix);
    }
    matches!(query, Query::History { key, .. } if !is_private(key))
}

/// Like [`print_all`], for a credential that gets no proofs. Each page can be from a newer state.
async fn print_agreed(
    common: &Common,
    reader: &Reader,
    mut query: Query,
    how: &Reading,
) -> Result<usize, Failure> {
    let mut page = reader.agreed(&query).await?;
    let output = Output::new(common);
    let mut listing = Listing::at(
        output,
        how.locale(),
        page.height.0,
        page.time_us,
        page.sequence,
    );

    let mut items = 0;
    let mut has_parts = false;
    loop {
        let versions = page.answer.versions();
        has_parts |= versions
            .flat_map(|version| &version.value)
            .any(|value| references_in(value).is_some());

        listing.add(&query, &page.answer, &PageRemarks::new())?;
        if is_export(output) {
            listing.gaps.add_stored(&query, &page.answer);
        }
        items += count(&page.answer);

        let limit = how.page_limit(items);
        match query.after(&page.answer) {
            Some(next) if limit > 0 => query = next.limited(limit),
            _ => break,
        }
        page = reader.agreed(&query).await?;
    }

    let verdict = listing.gaps.verdict(how.partial);
    listing.finish(None)?;
    if has_parts {
        say(NOT_OPENED);
    }
    note_next(&query, page.answer.next.as_ref(), how);
    verdict.map(|()| items)
}

/// Says how to continue a listing that has stopped before `next`.
fn note_next(query: &Query, next: Option<&Next>, how: &Reading) {
    match next {
        Some(_) if matches!(query, Query::Histories { .. }) => {
            say("note: there are more versions; raise --limit, or use a longer prefix");
        }
        Some(Next::Version(number)) => say(format!(
            "note: there are more versions; continue with --from {number}"
        )),
        Some(Next::Key(key)) => say(format!(
            "note: there are more records; continue with {}",
            from(key, how.hex)
        )),
        None => {}
    }
}

/// What [`walk`] has read.
struct Walked {
    items: usize,
    /// The closed prefixes that were left out.
    skipped: Vec<Closing>,
    /// The values that the items lack.
    gaps: Gaps,
    /// Where to continue, if `--limit` or `--proof` has ended the walk.
    next: Option<Next>,
}

/// Passes the current page of `pages` and those after it to `visit`.
async fn walk(
    common: &Common,
    reader: &EntryReader<'_>,
    mut pages: entries::Listing,
    how: &Reading,
    hides_fields: bool,
    mut visit: impl FnMut(&Query, &Answer, &PageRemarks) -> Result<(), Failure>,
) -> Result<Walked, Failure> {
    let mut skipped = Vec::new();
    let mut gaps = Gaps::default();
    if !pages.is_sorted() {
        let page = sorted(reader, pages, how.limit, &mut skipped, &mut gaps).await?;
        visit(&page.query, &page.answer, &PageRemarks::new())?;
        return Ok(Walked {
            items: count(&page.answer),
            skipped,
            gaps,
            next: page.answer.next,
        });
    }

    let bar = if common.progress == Progress::Auto && !io::stdout().is_terminal() {
        ProgressBar::new_spinner()
    } else {
        ProgressBar::hidden()
    };

    let mut items = 0;
    loop {
        let mut answer = pages.page().answer.clone();
        if hides_fields {
            leave_out_field_spaces(&mut answer);
        }
        visit(&pages.page().query, &answer, &reader.remarks(&pages))?;
        for entry in pages.page_entries() {
            if !(hides_fields && is_for_fields(&entry.key)) {
                gaps.add_entry(&pages.page().query, entry, reader.is_named());
            }
        }
        items += count(&answer);

        let limit = how.page_limit(items);
        if how.proof.is_some() || limit == 0 {
            break;
        }
        if !advance(reader, &mut pages, limit, &mut skipped).await? {
            break;
        }

        bar.set_message(format!("{items} read"));
        bar.tick();
    }

    bar.finish_and_clear();
    Ok(Walked {
        items,
        skipped,
        gaps,
        next: pages.page().answer.next.clone(),
    })
}

/// Moves to the next page, says what it lacks, and returns whether there was one.
async fn advance(
    reader: &EntryReader<'_>,
    pages: &mut entries::Listing,
    limit: u16,
    skipped: &mut Vec<Closing>,
) -> Result<bool, Failure> {
    let has_next = pages.next_page(limit).await;
    if !reader.explain(has_next)? {
        return Ok(false);
    }

    let Some(closing) = pages.skipped() else {
        reader.report(pages);
        return Ok(true);
    };

    say(format!(
        "warning: the keys under {} are left out, because they are closed. List them with \
         --archive URL, which `consortium space show` names",
        terminal::bytes(&closing.prefix)
    ));
    skipped.push(closing.clone());
    Ok(true)
}

/// Reads all of `pages`, whose hidden names have no order, and returns the first `limit` items in
/// the order of those names as one page.
async fn sorted(
    reader: &EntryReader<'_>,
    mut pages: entries::Listing,
    limit: Option<u64>,
    skipped: &mut Vec<Closing>,
    gaps: &mut Gaps,
) -> Result<Page, Failure> {
    let mut page = pages.page().clone();
    let all = &mut page.answer;
    loop {
        // An entry that cannot be read has no known name, so it may belong anywhere in the order.
        for entry in pages.page_entries() {
            gaps.add_entry(&page.query, entry, reader.is_named());
        }
        if !advance(reader, &mut pages, LIMIT_MAX, skipped).await? {
            break;
        }

        let answer = &pages.page().answer;
        all.entries.extend_from_slice(&answer.entries);
        all.differences.extend_from_slice(&answer.differences);
    }

    all.entries.sort_by(|one, next| one.key.cmp(&next.key));
    all.differences.sort_by(|one, next| one.key.cmp(&next.key));

    let limit = limit.map_or(usize::MAX, |limit| limit as usize);
    let entry = all.entries.get(limit).map(|entry| &entry.key);
    let difference = all.differences.get(limit).map(|difference| &difference.key);
    all.next = entry.or(difference).cloned().map(Next::Key);
    all.entries.truncate(limit);
    all.differences.truncate(limit);
    Ok(page)
}

fn count(answer: &Answer) -> usize {
    answer.entries.len() + answer.differences.len() + answer.spaces.len()
}

/// Returns the option that continues a listing at `key`.
fn from(key: &[u8], is_hex: bool) -> String {
    let text = str::from_utf8(key)
        .ok()
        .filter(|text| terminal::is_plain(text));
    match text.and_then(|text| shlex::try_quote(text).ok()) {
        _ if is_hex => format!("--from {}", hex::encode(key)),
        Some(text) => format!("--from={text}"),
        None => format!("--hex --from {}, with the prefix in hex", hex::encode(key)),
    }
}

/// Runs `query` and prints all of its pages, with the forgettable values if `reveals` is set.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only some queries have a prefix"
)]
pub(crate) async fn print(
    common: &Common,
    query: Query,
    how: &Reading,
    reader: &ReadAs,
    reveals: bool,
) -> Result<(), Failure> {
    let prefix = match &query {
        Query::List(range, _) | Query::Diff(range, ..) => &range.prefix[..],
        _ => &[],
    };

    let source = how.source(common, prefix).await?;
    let mut reader = reader.of(common, &source, prefix).await?;
    reader.reveals = reveals;
    if let Query::List(range, _) | Query::Diff(range, ..) = &query {
        reader.check_start(range).await?;
    }

    print_all(common, &reader, query, how).await?;
    Ok(())
}

/// Prints the figures of the records in `range`.
pub(crate) async fn totals(common: &Common, args: &ListArgs) -> Result<(), Failure> {
    let how = &args.how;
    let range = how.range(&args.prefix, args.from.as_deref())?;
    if !range.from.is_empty() || how.limit.is_some() || how.proof.is_some() {
        return Err(Failure::usage(
            ErrorName::Unsupported,
            "a list of totals takes none of --from, --limit and --proof",
            "use a longer prefix, or prove one record with `consortium get \
             KEY --totals --proof FILE`",
        ));
    }

    // The records that are added up lie in other spaces.
    let source = ReadSource::find(common, &how.source, true).await?;
    let reader = args.reader.of(common, &source, b"").await?;
    let question = Question {
        reader: &reader,
        at: args.at,
        month: args.figures.month,
        partial: how.partial,
    };
    question
        .print_list(common, &range.prefix, how.locale())
        .await
}

/// Prints the versions of `key`. The list starts at version number `from`, or at the version that
/// was current at the block height or time `at`.
pub(crate) async fn history(
    common: &Common,
    key: Bytes,
    args: &HistoryArgs,
) -> Result<(), Failure> {
    let how = &args.how;
    let source = how.source(common, &key).await?;
    let mut reader = args.reader.of(common, &source, &key).await?;
    reader.reveals = args.reveal;

    let mut from = args.from;
    if args.at.is_some() {
        let mut options = QueryOptions::default();
        options.keeps_digests = true;

        let then = reader
            .query(Query::Get(key.clone(), args.at), options)
            .await?;
        let entry = then.page_entries().first();
        from = Some(entry.and_then(|entry| entry.version).unwrap_or(0));
    }

    let shown = terminal::bytes(&key);
    let limit = how.page_limit(0);
    let query = Query::History { key, from, limit };
    match print_all(common, &reader, query, how).await? {
        0 => Err(Failure::refused(
            ErrorName::NoVersion,
            format!("{shown} has no retained version in that range"),
            next![
                "check the key with ",
                on_ledger("list PREFIX"),
                ". Its space may also have a limit on how long versions are retained"
            ],
        )),
        _ => Ok(()),
    }
}

/// Prints the versions of all keys in `range`, up to the block height or time `at`.
pub(crate) async fn histories(common: &Common, args: &HistoryArgs) -> Result<(), Failure> {
    let how = &args.how;
    let range = how.range(args.prefix.as_deref().unwrap_or_default(), None)?;
    let source = how.source(common, &range.prefix).await?;
    let mut reader = args.reader.of(common, &source, &range.prefix).await?;
    reader.reveals = args.reveal;

    let mut at = args.at;
    if let Some(path) = &how.proof {
        let entries = reader
            .entries_at(at)
            .with_neighbours(how.neighbours.choice());
        let file = reader.explain(entries.prove_histories(&range.prefix).await)?;
        packaged::write_file(path, file.to_json())?;

        let public = reader.public_prefix(&range.prefix).await?;
        if public != range.prefix {
            say(format!(
                "note: the proof covers all keys under {}, because the rest of the prefix may be \
                 a hidden name",
                terminal::bytes(&public)
            ));
        }

        // The listing must not show versions that were written after the proved state.
        let header = file.proof().header();
        if at.is_none_or(|at| matches!(at, Moment::Time(time) if time > header.timestamp_us)) {
            at = Some(Moment::Height(header.height.0));
        }
    }

    let mut how = how.clone();
    how.certified |= how.proof.take().is_some();
    let version = None;
    let query = Query::Histories { range, version, at };
    print_all(common, &reader, query, &how).await?;
    Ok(())
}
