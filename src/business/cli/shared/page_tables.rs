//! Formats the results of `records` queries as tables.

use bytes::Bytes;
use consortium_blocks::time;
use consortium_cli::shell::output::{short, table};
use consortium_cli::shell::terminal::{self, bytes as text};
use consortium_client::entries::StoredForm;
use consortium_records::{Answer, Difference, Entry, Keep, Query, Space, Version, Who};
use consortium_rulebook::Rulebook;

use crate::shared::closing::listing::closings_table;
use crate::shared::rule_text;
use crate::shared::rules::warnings::writer_fields;
use crate::shared::text::{counted, joined};

/// Longer values are truncated in tables. `get` and JSON output show them in full.
const VALUE_MAX: usize = 60;

/// Describes `query` in words. `time_us` is the time of the state that was read. If the query asks
/// about a later time, the text says that the answer is known only up to `time_us`. `text` formats
/// the keys and names.
pub(crate) fn question(query: &Query, time_us: u64, text: fn(&[u8]) -> String) -> String {
    let described = describe(query, text);
    if query.looks_beyond(time_us) {
        format!("{described}, as far as known at {}", time::write(time_us))
    } else {
        described
    }
}

fn describe(query: &Query, text: fn(&[u8]) -> String) -> String {
    let at = |preposition, at: &Option<_>| {
        at.iter()
            .map(|at| format!(" {preposition} {at}"))
            .collect::<String>()
    };

    let (subject, range) = match query {
        Query::Get(key, then) => return format!("get {}{}", text(key), at("at", then)),
        Query::History { key, from, .. } => {
            let from = from.map(|number| format!(" from version {number}"));
            return format!("history {}{}", text(key), from.unwrap_or_default());
        }
        Query::Rules(prefix, then) => return format!("rules {}{}", text(prefix), at("at", then)),
        Query::Provenance { key, version } => {
            let number = version.map(|number| format!(", version {number}"));
            return format!("provenance {}{}", text(key), number.unwrap_or_default());
        }
        Query::Agreement(id) | Query::AgreementTerms(id) => return format!("agreement {id}"),
        Query::Agreements { member, from, .. } => {
            let from = (!from.is_empty()).then(|| format!(", from {}", text(from)));
            let member = text(member.as_bytes());
            return format!("agreements of {member}{}", from.unwrap_or_default());
        }
        Query::Confidential { key, .. } => return format!("confidential space of {}", text(key)),
        Query::ReadingKeys(keys) => return format!("reading keys of {} signers", keys.len()),
        Query::Signatures(all) => return format!("signatures for {} keys or spaces", all.len()),
        Query::List(range, then) => (format!("list{}", at("at", then)), range),
        Query::Histories {
            range,
            version,
            at: then,
        } => {
            let start = version.map(|number| format!(" from version {number}"));
            let subject = format!("history{}{}", at("up to", then), start.unwrap_or_default());
            (subject, range)
        }
        Query::Diff(range, since, until) => (format!("diff {since}{}", at("to", until)), range),
        Query::Spaces(range) => ("spaces".to_owned(), range),
        Query::Closings(range) => ("closings".to_owned(), range),
        Query::ClosingRequests(range) => ("closing requests".to_owned(), range),
        Query::Erasures(range) => ("erasures".to_owned(), range),
        _ => return format!("{query:?}"),
    };

    let from = (!range.from.is_empty()).then(|| format!(", from {}", text(&range.from)));
    let prefix = text(&range.prefix);
    format!("{subject}, prefix {prefix}{}", from.unwrap_or_default())
}

/// Formats the answer to a query as a table with one row per item.
pub(crate) fn page(query: &Query, answer: &Answer) -> String {
    if let Query::Rules(..) = query {
        return rule_text::describe(query, answer);
    }
    if let Query::Closings(_) = query {
        return closings_table(&answer.closings);
    }
    if let Query::ClosingRequests(_) = query {
        let rows = answer.closing_requests.iter().map(|request| {
            let awaited = text(request.awaited.join(",").as_bytes());
            let expires = time::write(request.expires_us);
            vec![text(&request.prefix), awaited, expires]
        });
        return table(&["prefix", "waits for", "expires"], &Vec::from_iter(rows));
    }
    if let Query::Erasures(_) = query {
        let rows = answer.erasures.iter();
        let rows = rows.map(|erasure| vec![text(&erasure.key), time::write(erasure.stamp.time_us)]);
        return table(&["key", "forgotten"], &Vec::from_iter(rows));
    }
    if let Query::Provenance { .. } = query {
        let version = table(&ENTRY, &Vec::from_iter(answer.entries.iter().map(row)));
        return format!("{version}\n\n{}", rule_text::describe(query, answer));
    }

    match rows(query, answer) {
        Some((heads, rows)) => table(heads, &rows),
        None => spaces(&answer.spaces, None),
    }
}

/// The headings and the rows of a table.
type Rows = (&'static [&'static str], Vec<Vec<String>>);

/// Returns the table for one page of a query about entries, or `None` for any other query.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other queries have no rows of values"
)]
pub(crate) fn rows(query: &Query, answer: &Answer) -> Option<Rows> {
    let entries = answer.entries.iter();
    Some(match query {
        Query::Get(..) | Query::List(..) | Query::Histories { .. } => {
            (&ENTRY, entries.map(row).collect())
        }
        Query::History { .. } => (
            &ENTRY[1..],
            entries.map(|entry| row(entry)[1..].to_vec()).collect(),
        ),
        Query::Diff(..) => (
            &["key", "time", "signer", "before", "after"],
            answer.differences.iter().map(difference).collect(),
        ),
        _ => return None,
    })
}

static ENTRY: [&str; 6] = ["key", "version", "height", "time", "signer", "value"];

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

/// Returns whether `entry` has a confidential value that has not been decrypted.
pub(crate) fn is_encrypted(entry: &Entry) -> bool {
    stored(entry).is_some_and(|value| StoredForm::of(&entry.key, value) == StoredForm::Envelope)
}

/// Returns the value of `entry`, or the digest that is left of it if it has been forgotten.
pub(crate) fn stored(entry: &Entry) -> Option<&Bytes> {
    entry.version.as_ref()?.value.as_ref()
}

/// Returns the value of `entry`, unless it has been forgotten.
pub(crate) fn remembered(entry: &Entry) -> Option<&Bytes> {
    let version = entry.version.as_ref()?;
    if version.is_forgotten {
        return None;
    }
    version.value.as_ref()
}

fn value(entry: Option<&Entry>) -> String {
    let Some(entry) = entry else {
        return "(absent)".into();
    };
    let Some(value) = remembered(entry) else {
        return format!("({})", entry.state().replace('_', " "));
    };
    if is_encrypted(entry) {
        return format!("(encrypted, {} bytes)", value.len());
    }

    let shown = terminal::value(value);
    match shown.char_indices().nth(VALUE_MAX) {
        Some((end, _)) => format!("{}… ({} bytes)", &shown[..end], value.len()),
        None => shown,
    }
}

pub(crate) fn spaces(spaces: &[Space], rulebook: Option<&Rulebook>) -> String {
    let row = |space: &Space| {
        let rules = &space.rules;
        let fields = writer_fields(rulebook, &space.prefix);
        let writers = if rules.writers.contains(&Who::Everybody) && !fields.is_empty() {
            format!("limited by the fields {}", fields.join(","))
        } else {
            joined(rules.actual_writers(), ",")
        };

        vec![
            text(&space.prefix),
            text(space.owner.to_string().as_bytes()),
            text(writers.as_bytes()),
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
    let age = duration(keep.seconds);
    match (keep.versions, keep.seconds) {
        (0, 0) => "forever".into(),
        (0, _) => age,
        (versions, 0) => format!("{versions} versions"),
        (versions, _) => format!("{versions} versions, {age}"),
    }
}

/// Formats a duration in the units that the user probably typed. The result is a valid value for
/// `--keep-for`.
fn duration(seconds: u32) -> String {
    const DAY: u32 = 86_400;
    // `humantime` reads a year as 365.25 days and a month as 30.44 days. Use these units only if
    // they fit the duration exactly, so that 90 days do not become "2 months 29 days …".
    const CALENDAR: [(u32, &str); 2] = [(31_557_600, "year"), (2_630_016, "month")];
    const FIXED: [(u32, &str); 4] = [(DAY, "day"), (3_600, "hour"), (60, "minute"), (1, "second")];

    let exact = CALENDAR.into_iter();
    let exact = exact.filter(|(size, _)| seconds.is_multiple_of(*size));
    let mut left = seconds;
    let mut parts = Vec::new();
    for (size, unit) in exact.chain(FIXED) {
        if left >= size {
            parts.push(counted(left / size, unit));
        }
        left %= size;
    }
    parts.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_shown_as_it_was_typed_and_reads_back() {
        for (typed, want) in [
            ("90days", "90 days"),
            ("6m", "6 minutes"),
            ("6months", "6 months"),
            ("1y", "1 year"),
            ("365d", "365 days"),
            ("36h 1s", "1 day 12 hours 1 second"),
        ] {
            let age = humantime::parse_duration(typed).expect(typed);
            let shown = duration(age.as_secs().try_into().expect(typed));
            assert_eq!(shown, want);
            assert_eq!(humantime::parse_duration(&shown), Ok(age));
        }
    }
}
