//! Says in words what a valid proof file proves.
//!
//! A statement contains only what follows from the file and the genesis file. The proof of a
//! transaction has the signer's key but not its name, and a header that may be later than the
//! transaction's block.

use consortium_blocks::proof::Proved;
use consortium_blocks::{Genesis, Header, Step, time};
use consortium_committee::MemberId;
use consortium_crypto::PublicKey;

use crate::shared::wording;
use crate::shell::terminal;

/// A statement abbreviates longer keys and values. The lines below it show them in full.
pub const CHARS_MAX: usize = 80;

/// Returns the name of the founder whose identity key is `key`. The founder must still be a member
/// after the committee changes in `steps`. Returns `None` for a member that joined later, because
/// such a member could have copied another member's name, and the proof would not show that.
pub(crate) fn founder_of(key: &PublicKey, genesis: &Genesis, steps: &[Step]) -> Option<String> {
    let founders = || genesis.founders.iter();
    let name = &founders().find(|founder| founder.identity == *key)?.name;
    let alike = founders().filter(|founder| founder.name.eq_ignore_ascii_case(name));
    (alike.count() == 1 && is_listed(key, steps)).then(|| name.clone())
}

/// Returns whether the last of `steps`, if there is one, lists a member with this identity `key`.
fn is_listed(key: &PublicKey, steps: &[Step]) -> bool {
    let lists = |step: &Step| {
        step.body
            .members
            .iter()
            .any(|member| member.identity == *key)
    };
    steps.last().is_none_or(lists)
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
    let (signer, caveat) = match (founder_of(key, genesis, steps), listed_as) {
        (Some(name), _) => (format!("The member {}", self::name(&name)), ""),
        (None, Some(name)) if !is_listed(key, steps) => (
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

/// Returns the words that begin a statement about the state after `header`.
pub fn moment(header: &Header) -> String {
    format!(
        "After block {} ({})",
        header.height,
        time::write(header.timestamp_us)
    )
}

/// Formats a name that its owner chose, so that it cannot be mistaken for a part of the sentence,
/// or for a name that looks the same in another alphabet.
pub fn name(name: &str) -> String {
    let shown = terminal::word(name.as_bytes());
    if name.is_ascii() {
        return shown;
    }
    format!("{shown} (spelled {})", name.escape_default())
}

/// Formats a key or a value so that it cannot pass for a part of the sentence.
pub fn quoted(bytes: &[u8]) -> String {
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

/// Describes a stored value.
pub fn described(value: &[u8]) -> String {
    let shown = quoted(value);
    match wording::find(|wording| (wording.remark)(value)) {
        Some(remark) => format!("the value {shown}, {remark}"),
        None => format!("the value {shown}"),
    }
}
