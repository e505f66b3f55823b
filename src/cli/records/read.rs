//! The commands `list`, `history`, `diff` and `get --at`.
//!
//! They fetch pages from one consistent state, and print each page before they fetch the next.
//! Members respond with proofs, and the client extracts each page from its proof. The proof is
//! verified if a genesis file is available.

use std::io::{self, IsTerminal};

use bytes::Bytes;
use consortium_sheets::{Fields, Locale};
use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;

use super::super::args::{Common, GetArgs, Progress};
use super::super::closing::listing::skip;
use super::super::confidential::reading::{Decrypter, ReadAs};
use super::super::failure::{Exit, Failure};
use super::super::next_step::{next, on_ledger};
use super::super::output::{Output, say, warn};
use super::super::reads::listing::Listing;
use super::super::reads::source::{self, ReadSource};
use super::super::reads::{Lookup, proved};
use super::super::target::Targets;
use super::{Reading, key_of, show};
use crate::application::records::{Answer, Entry, Moment, Next, Query, digest_in};
use crate::client::confidential::is_private;
use crate::client::{Page, Rules};

/// How many forgettable values an export fetches at once.
const FETCHES_MAX: usize = 8;

/// The members to query, and the rules that their proofs are verified against.
pub(crate) struct Reader {
    pub(crate) targets: Targets,
    pub(crate) rules: Rules,
}

impl Reader {
    pub(crate) async fn find(common: &Common, is_certified: bool) -> Result<Self, Failure> {
        let targets = Targets::find(common)?;
        if is_certified {
            targets.need_genesis()?;
        }

        let rules = targets.rules().await?;
        Ok(Self { targets, rules })
    }

    /// Requests the first page with a proof from f + 1 members, and returns the one with the newest
    /// state.
    pub(crate) async fn first(&self, query: Query) -> Result<Page, Failure> {
        source::encode(&query)?;

        let targets = &self.targets;
        let progress = proved::Progress::ask(targets).await?;
        let read = async || targets.asks().query(query.clone(), &self.rules).await;
        let page = progress.read(targets, read).await?;

        proved::note_stale(targets, page.height, page.stale_for);
        source::note_future(&page);
        Ok(page)
    }
}

/// Prints the pages of `query` up to the `--limit` in `how`, and returns the number of items.
async fn print_all(
    common: &Common,
    source: &ReadSource,
    pages: &Decrypter<'_>,
    query: Query,
    how: &Reading,
) -> Result<usize, Failure> {
    let first = pages.first(query, how.limit).await?;
    if let Some(path) = &how.proof {
        source.write_proof(path, &first.proof).await?;
    }

    let output = Output::new(common);
    let is_certified = source.genesis().is_some();
    let mut listing = Listing::new(output, how.locale(), &first, is_certified);

    if how.fields && output.is_csv() {
        // The headings come first, so the same state is read twice instead of being kept in memory.
        let mut fields = Fields::default();
        let learn = |page: &Page| {
            let versions = page.answer.entries.iter().flat_map(|entry| &entry.version);
            for value in versions.flat_map(|version| &version.value) {
                fields.learn(value);
            }
            Ok(())
        };
        walk(common, source, pages, first.clone(), how, learn).await?;
        listing.spread(fields);
    } else if how.fields {
        say("note: --fields has no effect without -o csv");
    }

    let print = |page: &Page| listing.page(page);
    let Walked {
        items,
        skipped,
        next,
    } = walk(common, source, pages, first, how, print).await?;

    if !skipped.is_empty() {
        listing.add_field("closed", skipped.into());
    }
    let unreadable = pages.unreadable();
    if !unreadable.is_empty() {
        listing.add_field("unreadable", unreadable.into());
    }
    listing.finish(source.chance().await)?;

    match &next {
        Some(Next::Version(number)) => say(format!(
            "note: there are more versions; continue with --from {number}"
        )),
        Some(Next::Key(key)) => say(format!(
            "note: there are more entries; continue with {}",
            from(key, how.hex)
        )),
        None => {}
    }
    Ok(items)
}

/// What [`walk`] has read.
struct Walked {
    items: usize,
    /// The closed prefixes that were left out.
    skipped: Vec<serde_json::Value>,
    /// Where to continue, if `--limit` or `--proof` has ended the walk.
    next: Option<Next>,
}

/// Passes `page` and the pages after it to `visit`.
async fn walk(
    common: &Common,
    source: &ReadSource,
    pages: &Decrypter<'_>,
    mut page: Page,
    how: &Reading,
    mut visit: impl FnMut(&Page) -> Result<(), Failure>,
) -> Result<Walked, Failure> {
    let bar = if common.progress == Progress::Auto && !io::stdout().is_terminal() {
        ProgressBar::new_spinner()
    } else {
        ProgressBar::hidden()
    };

    let mut items = 0;
    let mut skipped = Vec::new();
    loop {
        if how.fields && Output::new(common).is_csv() {
            reveal(source, &mut page).await?;
        }
        visit(&page)?;
        items += count(&page.answer);

        if how.proof.is_some() || how.page_limit(items) == 0 {
            break;
        }

        page.query = page.query.limited(how.page_limit(items));
        let mut next = pages.next(&page).await;
        if next.is_err()
            && let Some((closing, before)) = skip(source, &page).await
        {
            skipped.push(closing.to_json());
            page = before;
            next = pages.next(&page).await;
        }
        let Some(next) = next? else {
            break;
        };

        page = next;
        bar.set_message(format!("{items} read"));
        bar.tick();
    }

    bar.finish_and_clear();
    Ok(Walked {
        items,
        skipped,
        next: page.answer.next,
    })
}

/// Replaces the salted digests in `page` with their forgettable values. A digest stays if its value
/// is missing, because one writer must not be able to block the export of a whole space.
async fn reveal(source: &ReadSource, page: &mut Page) -> Result<(), Failure> {
    let height = page.height;
    let reveal = async |Entry { key, version, .. }: &mut Entry| {
        let version = version
            .as_mut()
            .filter(|version| !version.is_forgotten && !is_private(key));
        let held = version.and_then(|version| version.value.as_mut());
        if let Some(held) = held.filter(|held| digest_in(held).is_some()) {
            match source.reveal(key, height, held.clone()).await {
                Ok(value) => *held = value,
                Err(failure) if failure.exit == Exit::Refused => warn(&failure.what),
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    };

    let revealed = stream::iter(&mut page.answer.entries).map(reveal);
    revealed.buffer_unordered(FETCHES_MAX).try_collect().await
}

fn count(answer: &Answer) -> usize {
    answer.entries.len() + answer.differences.len() + answer.spaces.len()
}

/// Returns the option that continues a listing at `key`.
fn from(key: &[u8], is_hex: bool) -> String {
    let text = str::from_utf8(key).ok().filter(|text| show::is_plain(text));
    match text.and_then(|text| shlex::try_quote(text).ok()) {
        _ if is_hex => format!("--from {}", hex::encode(key)),
        Some(text) => format!("--from={text}"),
        None => format!("--hex --from {}, with the prefix in hex", hex::encode(key)),
    }
}

/// Runs `query` and prints all of its pages.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only some queries have a prefix"
)]
pub(super) async fn print(
    common: &Common,
    query: Query,
    how: &Reading,
    reader: &ReadAs,
) -> Result<(), Failure> {
    let prefix = match &query {
        Query::List(range, _) | Query::Diff(range, ..) => &range.prefix[..],
        _ => &[],
    };

    let source = how.source(common, prefix).await?;
    let pages = reader.of(common, &source, prefix)?;
    print_all(common, &source, &pages, query, how).await?;
    Ok(())
}

/// Prints the versions of `key`. The list starts at version number `from`, or at the version that
/// was current at the block height or time `at`.
pub(super) async fn history(
    common: &Common,
    key: Bytes,
    mut from: Option<u64>,
    at: Option<Moment>,
    how: &Reading,
    reader: &ReadAs,
) -> Result<(), Failure> {
    let source = how.source(common, &key).await?;
    let pages = reader.of(common, &source, &key)?;

    if at.is_some() {
        let then = pages.first(Query::Get(key.clone(), at), None).await?;
        pages.unreadable();
        let version = then
            .answer
            .entries
            .first()
            .and_then(|entry| entry.version.as_ref());
        from = Some(version.map_or(0, |version| version.number));
    }

    let shown = show::text(&key);
    let limit = how.page_limit(0);
    let query = Query::History { key, from, limit };
    match print_all(common, &source, &pages, query, how).await? {
        0 => Err(Failure::refused(
            format!("{shown} has no retained version in that range"),
            next![
                on_ledger("list"),
                " shows the existing keys, and ",
                on_ledger("space show"),
                " shows how long versions are retained"
            ],
        )),
        _ => Ok(()),
    }
}

/// Prints the value that a key had at an earlier block height or time, which `at` gives.
pub(crate) async fn get_at(common: &Common, args: &GetArgs, at: Moment) -> Result<Lookup, Failure> {
    let key = key_of(&args.key, args.hex)?;
    let is_certified = args.certified || args.proof.is_some();
    let source = ReadSource::of_keys(common, &args.source, is_certified, &key).await?;
    let pages = args.reader.of(common, &source, &key)?;
    let page = pages.only(Query::Get(key.clone(), Some(at))).await?;
    if let Some(path) = &args.proof {
        source.write_proof(path, &page.proof).await?;
    }

    let output = Output::new(common);
    let entry = page.answer.entries.first();
    let value = entry.and_then(|entry| entry.version.as_ref()?.value.as_ref());
    if output.is_json() {
        let is_certified = source.genesis().is_some();
        let mut listing = Listing::new(output, Locale::COMMAS, &page, is_certified);
        listing.page(&page)?;
        listing.finish(source.chance().await)?;
    } else if let Some(value) = value {
        // A decrypted value may look like a stand-in, and its key may be a hidden name.
        if pages.is_confidential(&key).await? {
            output.value(value)?;
        } else {
            output.value(&source.reveal(&key, page.height, value.clone()).await?)?;
        }
    }

    let key = show::text(&key);
    let next = next!["list the retained versions with ", on_ledger("history KEY")];
    if entry.is_some_and(|entry| entry.version.is_none()) {
        let what = format!("the version of {key} at {at} is no longer retained");
        return Err(Failure::refused(what, next));
    }
    if value.is_none() {
        let what = format!("{key} was absent at {at}");
        return Ok(Lookup::Absent(Failure::refused(what, next)));
    }
    Ok(Lookup::Found)
}
