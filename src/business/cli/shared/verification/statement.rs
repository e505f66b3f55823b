//! Says in words what the proof of a query shows.
//!
//! A statement contains only what follows from the file and the genesis file, which includes the
//! names and times that the application stored.

pub(crate) use consortium_cli::shared::verification::statement::{
    CHARS_MAX, described, moment, name, quoted,
};

use consortium_blocks::{Header, time};
use consortium_cli::shell::terminal;
use consortium_crypto::PublicKey;
use consortium_records::unstable::is_erasure_count;
use consortium_records::{Answer, Entry, Query};

use crate::shared::page_tables;
use crate::shared::text::{counted, joined};
use crate::shared::verification::terms;

/// The limit of every statement about the keys of the past.
pub(crate) const REMOVED_KEYS: &str =
    "A key that a ballot or a retention limit has removed entirely would not appear.";

/// States the answer to a query. Also returns its items, which follow the report.
pub(crate) fn page(query: &Query, answer: &Answer, header: &Header) -> (String, String) {
    let (fact, items) = terms::page(query, answer, header.timestamp_us).unwrap_or_else(|| {
        (
            listing(query, answer, header),
            page_tables::page(query, answer),
        )
    });
    let limit = later_time(query, header);
    (format!("{}, {fact}{limit}", moment(header)), items)
}

/// Returns a warning if `query` asks about a time after the block of `header`, because later
/// blocks can change the answer. Otherwise the text is empty.
pub(crate) fn later_time(query: &Query, header: &Header) -> &'static str {
    if query.looks_beyond(header.timestamp_us) {
        " This file shows nothing about the requested time, which is after its block."
    } else {
        ""
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "`terms` describes the other queries"
)]
fn listing(query: &Query, answer: &Answer, header: &Header) -> String {
    let rest = completeness(query, answer.next.is_some());
    let question = question(query, header.timestamp_us);
    let items = |count: usize, noun: &str| {
        let count = counted(count, noun);
        format!("the query '{question}' had the {count} below. {rest}")
    };

    let newest = answer.entries.first();
    match query {
        Query::Get(key, at) => {
            let key = quoted(key);
            let at = match at {
                Some(at) if !query.looks_beyond(header.timestamp_us) => format!(" at {at}"),
                _ => String::new(),
            };
            match newest {
                Some(entry) => format!(
                    "the ledger showed for the key {key}{at}: {}.",
                    change(entry)
                ),
                None => format!("the ledger retained no version of the key {key}{at}."),
            }
        }
        Query::History { .. } => {
            let first = newest.map(|entry| format!(" The newest one shown: {}.", change(entry)));
            items(answer.entries.len(), "retained version") + &first.unwrap_or_default()
        }
        Query::Histories { .. } => {
            let versions = answer.versions();
            items(versions.count(), "retained version")
        }
        Query::List(..) => {
            let known = answer.versions();
            let mut text = items(answer.entries.len(), "key");
            if known.count() < answer.entries.len() {
                text += " A key marked (not kept) may have had no value at that time.";
            }
            text
        }
        Query::Diff(..) => items(answer.differences.len(), "changed key"),
        Query::Spaces(_) => items(answer.spaces.len(), "space"),
        _ => format!("the query '{question}' had the answer below. {rest}"),
    }
}

/// Says which items a page of `query` may leave out. `has_more` is set if another page follows.
fn completeness(query: &Query, has_more: bool) -> String {
    let extent = match (query.has_start(), has_more) {
        (false, false) => "It had no others.",
        (false, true) => {
            "None is left out between them, but more follow that this file does not show."
        }
        (true, false) => {
            "None follows them, but this file does not show those before the start of the query."
        }
        (true, true) => {
            "None is left out between them, but this file shows neither those before the start of \
             the query nor those that follow."
        }
    };

    let is_about_past = matches!(
        query,
        Query::List(_, Some(_)) | Query::Diff(..) | Query::Histories { .. }
    );
    if is_about_past {
        return format!("{extent} {REMOVED_KEYS}");
    }
    extent.to_owned()
}

/// Describes `query` in words. Keys are quoted if necessary, because the proof's author chose them
/// and could otherwise make them look like a part of our own sentence.
pub(crate) fn question(query: &Query, time_us: u64) -> String {
    page_tables::question(query, time_us, terminal::word)
}

/// Describes the change that created the version in `entry`.
pub(crate) fn change(entry: &Entry) -> String {
    let Some(version) = &entry.version else {
        return "that version is no longer retained".into();
    };

    let number = version.number;
    let height = version.height;
    let time = time::write(version.time_us);
    if is_erasure_count(&entry.key) {
        return format!(
            "the ledger counted erasure {number} of a record in block {height}, at {time}"
        );
    }

    let what = match &version.value {
        Some(_) if version.is_forgotten => "wrote a value that has since been forgotten".into(),
        Some(value) => format!("wrote {}", described(value)),
        None => "deleted the key".into(),
    };
    format!(
        "{} {what} as version {number} in block {height}, at {time}",
        signer(version.signer.as_deref(), &version.client)
    )
}

/// Describes a signer. An agreement has several `names`, of which the first is its proposer.
pub(crate) fn signer(names: Option<&str>, key: &PublicKey) -> String {
    let shown = |names: &str| joined(names.split(',').map(name), ",");
    match names.map(|names| names.split_once(',').ok_or(names)) {
        Some(Err(only)) => shown(only),
        Some(Ok((proposer, others))) => {
            format!("{}, in agreement with {},", shown(proposer), shown(others))
        }
        None if key.as_bytes() == &[0; 32] => "a ballot of the members".into(),
        None => format!("the unnamed key {key}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consortium_crypto::SecretKey;
    use consortium_records::Range;

    #[test]
    fn a_signers_name_cannot_pass_for_other_words_or_another_name() {
        let key = SecretKey::from_seed([1; 32]).public();
        for (names, want) in [
            ("alice/billing", "alice/billing"),
            ("a ballot of the members", r#""a ballot of the members""#),
            ("\u{430}lice", "\"\u{430}lice\" (spelled \\u{430}lice)"),
            ("eve,bob and al", r#"eve, in agreement with "bob and al","#),
        ] {
            assert_eq!(signer(Some(names), &key), want);
        }
    }

    #[test]
    fn only_a_page_without_a_start_or_a_successor_claims_to_be_complete() {
        let history = |from| Query::History {
            key: "k".into(),
            from,
            limit: 10,
        };
        let mut later = Range::of("a/");
        later.from = "a/5".into();

        for (query, has_more, is_complete) in [
            (history(None), false, true),
            (history(None), true, false),
            (history(Some(4)), false, false),
            (history(Some(4)), true, false),
            (Query::List(Range::of("a/"), None), false, true),
            (Query::List(later, None), false, false),
        ] {
            let said = completeness(&query, has_more);
            assert_eq!(said.contains("no others"), is_complete, "{query:?}: {said}");
        }
    }

    #[test]
    fn the_proof_of_an_odd_prefix_does_not_read_like_that_of_another_query() {
        let asked = |prefix: &str| {
            let query = Query::List(Range::of(prefix.as_bytes().to_vec()), None);
            question(&query, 0)
        };
        assert_eq!(asked("invoices/"), "list, prefix invoices/");
        assert_eq!(asked("a/, from a/"), r#"list, prefix "a/, from a/""#);
    }
}
