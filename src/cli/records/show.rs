//! Pages of `records` as tables for people.
//!
//! In: a query and its answer. Out: text. Holds: nothing that a user wrote can move the cursor,
//! begin a row or turn the text around. Elsewhere: the same as JSON (`application::records`).

use std::time::Duration;

use super::super::output::{short, table};
use crate::application::records::{Answer, Difference, Entry, Keep, Query, Space, Version};
use crate::blocks::time;

/// Characters of a value in a table, at most; JSON and `get` have all.
const VALUE_MAX: usize = 60;

/// Whether a terminal shows `text` as it is, on one line.
pub(super) fn is_plain(text: &str) -> bool {
    let is_shown = |c: char| matches!(c, '"' | '\'' | '\\') || c.escape_debug().len() == 1;
    text.chars().all(is_shown)
}

/// `bytes` as they are; in quotes with escapes where that would not show them; else as `hex:…`.
pub(crate) fn text(bytes: &[u8]) -> String {
    let is_odd = |text: &str| text.is_empty() || text.starts_with('"') || text.starts_with("hex:");
    match str::from_utf8(bytes) {
        Ok(text) if !is_odd(text) && text.trim() == text && is_plain(text) => text.to_owned(),
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("hex:{}", hex::encode(bytes)),
    }
}

/// What a state of the time `time_us` was asked, in words.
pub(crate) fn question(query: &Query, time_us: u64) -> String {
    match query.looks_beyond(time_us) {
        true => format!(
            "{}, as far as known at {}",
            words(query),
            time::write(time_us)
        ),
        false => words(query),
    }
}

fn words(query: &Query) -> String {
    let at = |word, at: &Option<_>| {
        at.iter()
            .map(|at| format!(" {word} {at}"))
            .collect::<String>()
    };
    let (words, range) = match query {
        Query::Get(key, then) => return format!("get {}{}", text(key), at("at", then)),
        Query::History { key, from, .. } => {
            let from = from.map(|number| format!(" from version {number}"));
            return format!("history {}{}", text(key), from.unwrap_or_default());
        }
        Query::List(range, then) => (format!("list{}", at("at", then)), range),
        Query::Diff(range, since, until) => (format!("diff {since}{}", at("to", until)), range),
        Query::Spaces(range) => ("spaces".to_owned(), range),
    };
    let from = (!range.from.is_empty()).then(|| format!(", from {}", text(&range.from)));
    let prefix = text(&range.prefix);
    format!("{words}, prefix {prefix}{}", from.unwrap_or_default())
}

/// The items of `answer`, a row each.
pub(crate) fn page(query: &Query, answer: &Answer) -> String {
    let entries = answer.entries.iter();
    match query {
        Query::History { .. } => {
            let rows: Vec<_> = entries.map(|entry| row(entry)[1..].to_vec()).collect();
            table(&ENTRY[1..], &rows)
        }
        Query::Get(..) | Query::List(..) => table(&ENTRY, &entries.map(row).collect::<Vec<_>>()),
        Query::Diff(..) => {
            let rows: Vec<_> = answer.differences.iter().map(difference).collect();
            table(&["key", "time", "signer", "before", "after"], &rows)
        }
        Query::Spaces(_) => spaces(&answer.spaces),
    }
}

const ENTRY: [&str; 6] = ["key", "version", "height", "time", "signer", "value"];

fn row(entry: &Entry) -> Vec<String> {
    let cell = |of: fn(&Version) -> String| entry.version.as_ref().map_or("-".into(), of);
    vec![
        text(&entry.key),
        cell(|version| version.number.to_string()),
        cell(|version| version.height.to_string()),
        cell(|version| time::write(version.time_us)),
        cell(signer),
        value(Some(entry)),
    ]
}

fn difference(difference: &Difference) -> Vec<String> {
    let after = difference.after.as_ref();
    let version = after.and_then(|entry| entry.version.as_ref());
    vec![
        text(&difference.key),
        version.map_or("-".into(), |version| time::write(version.time_us)),
        version.map_or("-".into(), signer),
        value(difference.before.as_ref()),
        value(after),
    ]
}

fn signer(version: &Version) -> String {
    let name = version.signer.as_ref().map(|name| text(name.as_bytes()));
    name.unwrap_or_else(|| format!("(key {})", short(version.client)))
}

fn value(entry: Option<&Entry>) -> String {
    let Some(entry) = entry else {
        return "(absent)".into();
    };
    let version = entry.version.as_ref().filter(|it| !it.is_forgotten);
    let Some(value) = version.and_then(|version| version.value.as_ref()) else {
        return format!("({})", entry.state().replace('_', " "));
    };
    // In quotes where it could be taken for one of the words above.
    let shown = match text(value) {
        shown if shown.starts_with('(') => format!("{shown:?}"),
        shown => shown,
    };
    match shown.char_indices().nth(VALUE_MAX) {
        Some((end, _)) => format!("{}… ({} bytes)", &shown[..end], value.len()),
        None => shown,
    }
}

pub(super) fn spaces(spaces: &[Space]) -> String {
    let row = |space: &Space| {
        let rules = &space.rules;
        let writers: Vec<_> = rules.writers.iter().map(ToString::to_string).collect();
        vec![
            text(&space.prefix),
            text(space.owner.to_string().as_bytes()),
            text(writers.join(",").as_bytes()),
            rules.mode.name().into(),
            keep(rules.keep),
            if rules.is_forgettable { "yes" } else { "no" }.into(),
        ]
    };
    let heads = [
        "prefix",
        "owner",
        "writers",
        "mode",
        "history",
        "forgettable",
    ];
    table(&heads, &spaces.iter().map(row).collect::<Vec<_>>())
}

fn keep(keep: Keep) -> String {
    let age = humantime::format_duration(Duration::from_secs(keep.seconds.into()));
    match (keep.versions, keep.seconds) {
        (0, 0) => "for ever".into(),
        (0, _) => age.to_string(),
        (versions, 0) => format!("{versions} versions"),
        (versions, _) => format!("{versions} versions, {age}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_users_wrote_stays_text() {
        for (bytes, want) in [
            (&b"it's \"paid\""[..], r#"it's "paid""#),
            ("Grüße 世界".as_bytes(), "Grüße 世界"),
            (b"", r#""""#),
            (b" a", r#"" a""#),
            (b"a\nb\x1b[2J", r#""a\nb\u{1b}[2J""#),
            ("a\u{202e}b".as_bytes(), r#""a\u{202e}b""#),
            (b"\xff\x00", "hex:ff00"),
            (b"hex:ff00", r#""hex:ff00""#),
        ] {
            assert_eq!(text(bytes), want);
        }
    }
}
