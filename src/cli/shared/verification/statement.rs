//! Says in words what a valid proof file proves.
//!
//! A statement contains only what follows from the file and the genesis file. The proof of a
//! transaction has the signer's key but not its name, and a header that may be later than the
//! transaction's block. The proof of a query has the names and times that the application stored.

use crate::blocks::proof::Proved;
use crate::blocks::{Genesis, Header, Step, time};
use crate::cli::shared::page_tables;
use crate::cli::shared::verification::terms;
use crate::cli::shell::terminal;
use crate::client::entries::StoredForm;
use crate::committee::MemberId;
use crate::crypto::PublicKey;
use consortium_records::unstable::is_erasure_count;
use consortium_records::{Answer, Entry, Query};

/// A statement abbreviates longer keys and values. The lines below it show them in full.
pub(crate) const CHARS_MAX: usize = 80;

/// The limit of every statement about the keys of the past.
pub(crate) const REMOVED_KEYS: &str =
    "A key that a ballot or a retention limit has removed entirely would not appear.";

/// Returns the name of the founder whose identity key is `key`. The founder must still be a member
/// after the committee changes in `steps`. Returns `None` for a member that joined later, because
/// such a member could have copied another member's name, and the proof would not show that.
pub(crate) fn founder_of(key: &PublicKey, genesis: &Genesis, steps: &[Step]) -> Option<String> {
    let founders = || genesis.founders.iter();
    let name = &founders().find(|founder| founder.identity == *key)?.name;
    let alike = founders().filter(|founder| founder.name.eq_ignore_ascii_case(name));
    let lists = |step: &Step| {
        step.body
            .members
            .iter()
            .any(|member| member.identity == *key)
    };
    (alike.count() == 1 && steps.last().is_none_or(lists)).then(|| name.clone())
}

/// States that a transaction executed. `operation` and `result` are already in words.
/// `listed_as` is the last name under which the signing key was a member.
pub(crate) fn transaction(
    proved: &Proved,
    header: &Header,
    genesis: &Genesis,
    steps: &[Step],
    listed_as: Option<&str>,
    [operation, result]: [&str; 2],
) -> String {
    let key = &proved.client;
    let is_listed = |step: &Step| {
        step.body
            .members
            .iter()
            .any(|member| member.identity == *key)
    };
    let (signer, caveat) = match (founder_of(key, genesis, steps), listed_as) {
        (Some(name), _) => (format!("The member {}", self::name(&name)), ""),
        (None, Some(name)) if !steps.last().is_none_or(is_listed) => (
            format!("The key {key}, once listed as {},", terminal::quoted(name)),
            " That key has left the list of members, and this file does not show that it signed \
             before it left.",
        ),
        (None, Some(name)) => (
            format!(
                "The key of the member {}, listed as {},",
                MemberId::of(key),
                terminal::quoted(name)
            ),
            " Members choose their own names, so compare the id.",
        ),
        (None, None) => (
            format!("The key {key}"),
            " This file does not prove a name for that key.",
        ),
    };

    let when = if proved.height == header.height {
        "at"
    } else {
        "before"
    };
    let height = proved.height;
    let time = time::write(header.timestamp_us);
    let verdict = if proved.outcome.code == 0 {
        ","
    } else {
        ", but did not succeed,"
    };
    // A result can contain a value, or the message of a rule.
    let result = quoted(result.as_bytes());

    format!(
        "{signer} signed a transaction to {operation}. It was processed in block {height}, {when} \
         {time} by the ledger's clock{verdict} with the result {result}.{caveat}"
    )
}

/// States the value of a key, or its absence.
pub(crate) fn value(key: &[u8], value: Option<&[u8]>, header: &Header) -> String {
    let key = quoted(key);
    let moment = moment(header);
    match value {
        Some(value) => format!("{moment}, the key {key} had {}.", described(value)),
        None => format!("{moment}, the key {key} did not exist."),
    }
}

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
        let plural = if count == 1 { "" } else { "s" };
        format!("the query '{question}' had the {count} {noun}{plural} below. {rest}")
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
            let versions = answer.entries.iter().flat_map(|entry| &entry.version);
            items(versions.count(), "retained version")
        }
        Query::List(..) => {
            let known = answer.entries.iter().flat_map(|entry| &entry.version);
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

pub(crate) fn moment(header: &Header) -> String {
    format!(
        "After block {} ({})",
        header.height,
        time::write(header.timestamp_us)
    )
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
    let shown = |names: &str| Vec::from_iter(names.split(',').map(name)).join(",");
    match names.map(|names| names.split_once(',').ok_or(names)) {
        Some(Err(only)) => shown(only),
        Some(Ok((proposer, others))) => {
            format!("{}, in agreement with {},", shown(proposer), shown(others))
        }
        None if key.as_bytes() == &[0; 32] => "a ballot of the members".into(),
        None => format!("the unnamed key {key}"),
    }
}

/// Formats a name that its owner chose, so that it cannot be mistaken for a part of the sentence,
/// or for a name that looks the same in another alphabet.
pub(crate) fn name(name: &str) -> String {
    let shown = terminal::word(name.as_bytes());
    if name.is_ascii() {
        return shown;
    }
    format!("{shown} (spelled {})", name.escape_default())
}

fn described(value: &[u8]) -> String {
    let shown = quoted(value);
    // The remark is about the form of the value alone, whichever key has it.
    if StoredForm::of(&[], value) == StoredForm::Digest {
        return format!(
            "the value {shown}, which has the form of a forgettable value's salted digest"
        );
    }
    format!("the value {shown}")
}

/// Formats a key or a value so that it cannot pass for a part of the sentence.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    let Ok(text) = str::from_utf8(bytes) else {
        let (start, rest) = bytes.split_at(bytes.len().min(CHARS_MAX / 2));
        return format!(
            "hex:{}{}",
            hex::encode(start),
            if rest.is_empty() { "" } else { "…" }
        );
    };

    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", terminal::quoted(&text[..end])),
        None => terminal::quoted(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::SecretKey;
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
