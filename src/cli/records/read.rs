//! The commands `list`, `history`, `diff` and `get --at`.
//!
//! They fetch pages from one consistent state and print them as one document. Members respond with
//! proofs, and the client extracts each page from its proof. The proof is verified if a genesis
//! file is available.

use bytes::Bytes;
use indicatif::ProgressBar;
use serde_json::Value;

use super::super::args::{Common, GetArgs, Progress};
use super::super::error_probability;
use super::super::failure::Failure;
use super::super::next_step::{next, on_ledger};
use super::super::output::{Output, say};
use super::super::reads::{Lookup, proved};
use super::super::target::Targets;
use super::{Reading, key_of, show};
use crate::application::records::{Answer, Moment, Next, Query};
use crate::blocks::time;
use crate::client::{Page, Rules};

/// The members to query, and the rules that their proofs are verified against.
pub(super) struct Reader {
    pub(super) targets: Targets,
    rules: Rules,
}

impl Reader {
    pub(super) async fn find(common: &Common, is_certified: bool) -> Result<Self, Failure> {
        let targets = Targets::find(common)?;
        if is_certified {
            targets.need_genesis()?;
        }
        let rules = targets.rules().await?;
        Ok(Self { targets, rules })
    }

    /// Requests the first page with a proof from f + 1 members, and returns the one with the newest
    /// state.
    pub(super) async fn first(&self, query: Query) -> Result<Page, Failure> {
        let wrong = |why| {
            Failure::usage(
                why,
                "a key must have 1 to 1024 bytes, and a prefix at most 1024 bytes",
            )
        };
        query.to_bytes().map_err(wrong)?;
        let targets = &self.targets;
        let progress = proved::Progress::ask(targets).await?;
        let read = async || targets.asks().query(query.clone(), &self.rules).await;
        let page = progress.read(targets, read).await?;
        proved::note_stale(targets, page.height, page.stale_for);
        if page.query.looks_beyond(page.time_us) {
            let (height, time) = (page.height, time::write(page.time_us));
            say(format!(
                "note: the requested point in history is after the newest block, so this shows \
                 the state at block {height} ({time})"
            ));
        }
        Ok(page)
    }

    /// Appends further pages to the page `first`, up to the `--limit` in the read options `how`.
    async fn gather(&self, first: Page, how: &Reading, bar: &ProgressBar) -> Result<Page, Failure> {
        let (mut all, mut page) = (first.clone(), first);
        while how.proof.is_none() && how.page_limit(count(&all.answer)) > 0 {
            page.query = page
                .query
                .clone()
                .limited(how.page_limit(count(&all.answer)));
            let next = self.targets.asks().next_page(&page, &self.rules).await;
            let Some(next) = next.map_err(|error| proved::failure(&self.targets, &error))? else {
                break;
            };
            page = next;
            let (all, more) = (&mut all.answer, &mut page.answer);
            all.entries.append(&mut more.entries);
            all.differences.append(&mut more.differences);
            all.spaces.append(&mut more.spaces);
            all.next.clone_from(&more.next);
            bar.set_message(format!("{} read", count(all)));
            bar.tick();
        }
        Ok(all)
    }

    /// Prints `page` as JSON, or else prints `text`.
    async fn print(&self, common: &Common, page: &Page, text: String) -> Result<(), Failure> {
        let mut document = page.answer.to_json(&page.query);
        document.insert("height".into(), page.height.0.into());
        document.insert("time".into(), time::write(page.time_us).into());
        document.insert("sequence".into(), page.sequence.into());
        document.insert("certified".into(), self.rules.is_checked().into());
        if let Some(age) = page.stale_for {
            document.insert("stale_seconds".into(), age.as_secs().into());
        }
        let chance = error_probability::current(&self.targets).await;
        error_probability::print(common, Value::from(document), chance, || text)
    }

    async fn print_all(
        &self,
        common: &Common,
        query: Query,
        how: &Reading,
    ) -> Result<usize, Failure> {
        let first = self.first(query).await?;
        if let Some(path) = &how.proof {
            error_probability::write_proof(path, &first.proof, &self.targets)?;
        }
        let bar = match common.progress {
            Progress::Auto => ProgressBar::new_spinner(),
            Progress::Json | Progress::None => ProgressBar::hidden(),
        };
        let all = self.gather(first, how, &bar).await;
        bar.finish_and_clear();
        let all = all?;
        let text = if Output::new(common).is_json() {
            String::new()
        } else {
            show::page(&all.query, &all.answer)
        };
        self.print(common, &all, text).await?;
        match &all.answer.next {
            Some(Next::Version(number)) => say(format!(
                "note: there are more versions; continue with --from {number}"
            )),
            Some(Next::Key(key)) => say(format!(
                "note: there are more entries; continue with {}",
                from(key, how.hex)
            )),
            None => {}
        }
        Ok(count(&all.answer))
    }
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
pub(super) async fn print(common: &Common, query: Query, how: &Reading) -> Result<(), Failure> {
    let reader = Reader::find(common, how.certified || how.proof.is_some()).await?;
    reader.print_all(common, query, how).await?;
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
) -> Result<(), Failure> {
    let reader = Reader::find(common, how.certified || how.proof.is_some()).await?;
    if at.is_some() {
        let then = reader.first(Query::Get(key.clone(), at)).await?;
        let version = then
            .answer
            .entries
            .first()
            .and_then(|it| it.version.as_ref());
        from = Some(version.map_or(0, |version| version.number));
    }
    let (shown, limit) = (show::text(&key), how.page_limit(0));
    let query = Query::History { key, from, limit };
    match reader.print_all(common, query, how).await? {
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
    let reader = Reader::find(common, args.certified || args.proof.is_some()).await?;
    let key = key_of(&args.key, args.hex)?;
    let page = reader.first(Query::Get(key.clone(), Some(at))).await?;
    if let Some(path) = &args.proof {
        error_probability::write_proof(path, &page.proof, &reader.targets)?;
    }
    let (output, entry) = (Output::new(common), page.answer.entries.first());
    let value = entry.and_then(|entry| entry.version.as_ref()?.value.as_ref());
    if output.is_json() {
        reader.print(common, &page, String::new()).await?;
    } else if let Some(value) = value {
        let (targets, held) = (&reader.targets, value.clone());
        output
            .value(&crate::cli::forgettable::bytes_of(targets, &key, page.height, held).await?)?;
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
