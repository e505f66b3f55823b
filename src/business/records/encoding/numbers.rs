//! Keys whose numbers the members assign, and the results that report those numbers.
//!
//! A writer signs an *open* key such as `invoices/A7/{number}`. The members replace its end with
//! the next number of the sequence `invoices/A7/`, and put that number into the named field. Their
//! result begins with `numbers 0=17;`, which gives each number with the position of its change.
//! Followers repeat the replacement from that text, with the same function as the members.

use bytes::Bytes;

use super::transaction::Transaction;
use super::update::FieldSet;

const START: &str = "numbers ";
const END: u8 = b';';

/// Returns the text before the field and the field's name, if `key` has the form of an open key.
/// It is an ordinary key unless its space is numbered.
pub fn split_open_key(key: &[u8]) -> Option<(&[u8], &str)> {
    let inner = key.strip_suffix(b"}")?;
    let brace = inner.iter().rposition(|byte| *byte == b'{')?;
    let stem = &inner[..brace];
    let field = str::from_utf8(&inner[brace + 1..]).ok()?;

    let is_in_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let is_name = !field.is_empty() && field.bytes().all(is_in_name);
    let follows_digit = stem.last().is_some_and(u8::is_ascii_digit);
    (is_name && !follows_digit).then_some((stem, field))
}

/// Returns the key and the record that an open `key` and its `record` become with `number`.
pub(crate) fn with_number(key: &[u8], record: &[u8], number: u64) -> Option<(Bytes, Bytes)> {
    let (_, field) = split_open_key(key)?;
    let key = key_with(key, number)?;
    let set = FieldSet::new([key.clone()], format!(r#"{{"{field}":{number}}}"#));
    Some((key, set.apply(Some(record)).ok()?))
}

fn key_with(open_key: &[u8], number: u64) -> Option<Bytes> {
    let (stem, _) = split_open_key(open_key)?;
    Some([stem, number.to_string().as_bytes()].concat().into())
}

/// Returns the start of the result of a write with these positions of changes and their `numbers`.
pub(crate) fn numbers_text(numbers: &[(usize, u64)]) -> Vec<u8> {
    let pairs = numbers
        .iter()
        .map(|(index, number)| format!("{index}={number}"));
    let mut text = format!("{START}{}", Vec::from_iter(pairs).join(" ")).into_bytes();
    text.push(END);
    text
}

/// Reverses [`numbers_text`]. Returns `None` if `result` has been cut off within the numbers.
fn numbers_in(result: &[u8]) -> Option<Vec<(usize, u64)>> {
    let Some(rest) = result.strip_prefix(START.as_bytes()) else {
        return Some(Vec::new());
    };
    let end = rest.iter().position(|byte| *byte == END)?;

    let mut numbers = Vec::new();
    for pair in str::from_utf8(&rest[..end]).ok()?.split(' ') {
        let (index, number) = pair.split_once('=')?;
        numbers.push((index.parse().ok()?, number.parse().ok()?));
    }
    Some(numbers)
}

/// Returns the `keys` of a write's changes with the numbers that its successful `result` reports.
pub fn numbered_keys(mut keys: Vec<Bytes>, result: &[u8]) -> Vec<Bytes> {
    for (index, number) in numbers_in(result).unwrap_or_default() {
        if let Some(key) = keys.get_mut(index)
            && let Some(numbered) = key_with(key, number)
        {
            *key = numbered;
        }
    }
    keys
}

impl Transaction {
    /// Returns the changes that were made, given the successful `result` of the operation. They
    /// differ from the signed ones if the members have assigned numbers. Returns `None` if the
    /// result does not fit.
    pub fn numbered(mut self, result: &[u8]) -> Option<Self> {
        for (index, number) in numbers_in(result)? {
            let change = self.changes.get_mut(index)?;
            let (key, record) = with_number(&change.0, change.1.as_deref()?, number)?;
            *change = (key, Some(record));
        }
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_changes_that_a_whole_result_names_get_numbers() {
        let open = r#"{"order":"HQ/1","n":null,"net":1.50}"#;
        let signed = Transaction::default()
            .put("templates/{n}", "text")
            .put("bills/HQ/1/{n}", open);
        let made = Transaction::default()
            .put("templates/{n}", "text")
            .put("bills/HQ/1/17", open.replace("null", "17"));

        assert_eq!(numbers_text(&[(1, 17)]), b"numbers 1=17;");
        for (result, expected) in [
            ("", Some(&signed)),
            ("numbers 1=17;", Some(&made)),
            ("numbers 1=1", None),
            ("numbers 0=17;", None),
            ("numbers 2=17;", None),
        ] {
            let numbered = signed.clone().numbered(result.as_bytes());
            assert_eq!(numbered.as_ref(), expected, "{result}");
        }
    }
}
