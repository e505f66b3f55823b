//! The parts of the `space` commands that show, prove and change business rules.
//! See `docs/use/rules.md`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::kv::KEY_BYTES_MAX;
use consortium_business_procedures::ledger::Clients;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{Piece, next, on_ledger};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{self, Output, say};
use consortium_cli::shell::terminal;
use consortium_client::Page;
use consortium_datadir::shell_quoting::word;
use consortium_records::{Closing, ClosingRequest, Query, Range, RuleVersion, Space, first_key};
use consortium_rulebook::Rulebook;
use consortium_rules::RuleSet;

use crate::commands::records::{Reading, read};
use crate::shared::closing::listing::{closings, closings_table, requests, requests_table};
use crate::shared::entry_reader::ReadAs;
use crate::shared::listing::{Listing, PageRemarks};
use crate::shared::private_fields::leave_out_field_spaces;
use crate::shared::reads::source::ReadSource;
use crate::shared::rejection::prefix_argument;
use crate::shared::rule_text::as_file;
use crate::shared::rules::warnings::{self, Access};

/// `space show` prints rules only if it lists at most this many spaces, because each needs a query.
const SHOWN_MAX: usize = 32;

/// Lists the spaces in `range`, followed by their rules.
pub(crate) async fn list(common: &Common, range: Range, how: &Reading) -> Result<(), Failure> {
    let source = how.source(common, &range.prefix).await?;
    let mut page = source.first(Query::Spaces(range.clone())).await?;
    if read::hides_field_spaces(&page.query, how) {
        skip_field_spaces(&source, &mut page, how).await?;
    }

    let spaces = &page.answer.spaces;
    if page.answer.next.is_some() || spaces.len() > SHOWN_MAX {
        read::print(common, page.query, how, &ReadAs::default(), false).await?;
        say("note: to see the rules and the closed prefixes of a space, name its prefix");
        return Ok(());
    }

    let mut sets = Vec::new();
    for space in spaces {
        sets.extend(current(&source, &space.prefix, &page).await?);
    }
    let requests = requests(&source, range.clone()).await?;
    let closings = closings(&source, range).await?;

    let mut rulebook = None;
    if spaces.iter().any(|space| access(space).admits_everybody()) {
        rulebook = rulebook_of(&source).await;
    }

    let mut listing = start(common, &source, &page, how, rulebook).await?;
    listing.add_field("rules", sets.iter().map(RuleVersion::to_json).collect());
    let output = Output::new(common);
    if !closings.is_empty() {
        listing.add_field("closings", closings.iter().map(Closing::to_json).collect());
        if !output.is_json() {
            output.lines(&format!("\n{}", closings_table(&closings)))?;
        }
    }
    if !requests.is_empty() {
        let json = requests.iter().map(ClosingRequest::to_json);
        listing.add_field("closing_requests", json.collect());
        if !output.is_json() {
            output.lines(&format!("\n{}", requests_table(&requests)))?;
        }
    }
    if !output.is_json() {
        for set in &sets {
            output.lines(&format!("\n{}", as_file(set)))?;
        }
    }
    listing.finish(source.chance().await)?;

    if let [space] = &spaces[..]
        && let Some(rules) = sets.first().and_then(RuleVersion::compile)
    {
        warn(&source, &rules, access(space), None).await?;
    }
    Ok(())
}

/// Removes the field spaces from `page`, and fills it from the next pages, unless there is a limit.
async fn skip_field_spaces(
    source: &ReadSource,
    page: &mut Page,
    how: &Reading,
) -> Result<(), Failure> {
    leave_out_field_spaces(&mut page.answer);
    while how.limit.is_none()
        && page.answer.spaces.len() <= SHOWN_MAX
        && let Some(mut next) = source.next(page).await?
    {
        leave_out_field_spaces(&mut next.answer);
        page.answer.spaces.append(&mut next.answer.spaces);
        page.answer.next = next.answer.next;
    }
    Ok(())
}

/// Returns the rules of the space at `prefix`, if it has any, from a state as new as `listed`.
async fn current(
    source: &ReadSource,
    prefix: &Bytes,
    listed: &Page,
) -> Result<Option<RuleVersion>, Failure> {
    let query = Query::Rules(prefix.clone(), None);
    let mut page = None;
    if let ReadSource::Members(reader) = source {
        let found = reader.query(query.clone()).await;
        page = found.ok().filter(|page| page.height >= listed.height);
    }

    let page = match page {
        Some(page) => page,
        None => source.first(query).await?,
    };

    let has_rules = |set: &RuleVersion| set.compile() != Some(RuleSet::default());
    Ok(page.answer.rules.filter(has_rules))
}

/// Prints the rules that a space had at some time, or that a version of a key had to meet.
pub(crate) async fn print_past(
    common: &Common,
    query: Query,
    how: &Reading,
) -> Result<(), Failure> {
    let key = first_key(&query).cloned().unwrap_or_default();
    let source = how.source(common, &key).await?;
    let page = source.first(query).await?;

    if let Query::Provenance { key, .. } = &page.query
        && page
            .answer
            .entries
            .iter()
            .all(|entry| entry.version.is_none())
    {
        return Err(Failure::refused(
            ErrorName::NoVersion,
            format!(
                "{} has no retained version with that number",
                terminal::bytes(key)
            ),
            next!["list the retained versions with ", on_ledger("history KEY")],
        ));
    }

    start(common, &source, &page, how, None)
        .await?
        .finish(source.chance().await)?;
    if page.answer.are_rules_dropped {
        let what = "the rules of that time were removed together with the account that set them";
        return Err(Failure::refused(
            ErrorName::NoVersion,
            what,
            "look for them in an archive",
        ));
    }
    Ok(())
}

/// Prints `page`, and writes its proof if `how` asks for that.
async fn start(
    common: &Common,
    source: &ReadSource,
    page: &Page,
    how: &Reading,
    rulebook: Option<Arc<Rulebook>>,
) -> Result<Listing, Failure> {
    source
        .write_proof(how.proof.as_deref(), &page.proof, how.neighbours)
        .await?;
    let mut listing = Listing::new(Output::new(common), how.locale(), page, source);
    listing.set_rulebook(rulebook);
    listing.add(&page.query, &page.answer, &PageRemarks::new())?;
    Ok(listing)
}

/// Returns the rulebook in effect, unless it cannot be read, for example with a limited token.
async fn rulebook_of(source: &ReadSource) -> Option<Arc<Rulebook>> {
    let entries = source.entries();
    Box::pin(entries.rulebook()).await.ok().flatten()
}

pub(crate) fn access(space: &Space) -> Access<'_> {
    Access {
        prefix: &space.prefix,
        rules: &space.rules,
    }
}

/// Prints the warnings about `rules` in the space `own`, which need not exist yet. If it
/// does not, `hides_names` says whether it will hide the names of its keys.
pub(crate) async fn warn(
    source: &ReadSource,
    rules: &RuleSet,
    own: Access<'_>,
    hides_names: Option<bool>,
) -> Result<(), Failure> {
    if let ReadSource::Members(reader) = source {
        let members = reader.targets.records_asks();
        let found = members.rule_warnings(rules, own.prefix, hides_names, &reader.rules);
        for warning in found.await {
            output::warn(&warning);
        }
    }

    warnings::refuse_divisions(rules)?;
    if own.hides_values() {
        warnings::of_hidden_values(rules);
    }

    let mut overlapping: BTreeMap<Bytes, Vec<Space>> = BTreeMap::new();
    let mut rulebook = None;
    for read in rules.reads(own.prefix) {
        let prefix = Bytes::copy_from_slice(&read.prefix[..read.prefix.len().min(KEY_BYTES_MAX)]);
        let space = if prefix.starts_with(own.prefix) {
            Some(own)
        } else {
            if !overlapping.contains_key(&prefix) {
                let query = Query::Spaces(Range::of(prefix.clone())).limited(1);
                overlapping.insert(prefix.clone(), source.first(query).await?.answer.spaces);
            }
            let mut spaces = overlapping[&prefix].iter();
            spaces
                .find(|space| prefix.starts_with(&space.prefix))
                .map(access)
        };
        if rulebook.is_none() && space.is_some_and(|space| space.admits_everybody()) {
            rulebook = rulebook_of(source).await;
        }
        if let Some(warning) = warnings::of_read(rules, &read, space, rulebook.as_deref()) {
            say(warning);
        }
    }
    Ok(())
}

/// Returns the command that asks the members to vote for the rules in `file`.
pub(crate) fn vote_command(prefix: &[u8], file: &Path) -> Piece {
    let prefix = prefix_argument(prefix);
    let file = word(file);
    on_ledger(format!("space change {prefix} --rules {file} --vote"))
}
