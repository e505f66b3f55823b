//! Splits an expression that is known to compile into its tokens.

use std::ops::Range;

const PAIRS: [&str; 6] = ["&&", "||", "==", "!=", "<=", ">="];

/// Returns the position of each token, or `None` if the text is not understood.
pub(crate) fn tokens(source: &str) -> Option<Vec<Range<usize>>> {
    let mut tokens = Vec::new();
    let mut rest = source.trim_start();
    while !rest.is_empty() {
        if rest.starts_with("//") {
            rest = rest.split_once('\n').map_or("", |(_, next)| next);
        } else {
            let start = source.len() - rest.len();
            let length = token_length(rest)?;
            tokens.push(start..start + length);
            rest = rest.get(length..)?;
        }
        rest = rest.trim_start();
    }
    Some(tokens)
}

pub(crate) fn is_string(text: &str) -> bool {
    let text = text.strip_prefix(['r', 'R']).unwrap_or(text);
    text.starts_with(['"', '\''])
}

pub(crate) fn is_number(text: &str) -> bool {
    let text = text.strip_prefix('.').unwrap_or(text);
    text.starts_with(|first: char| first.is_ascii_digit())
}

pub(crate) fn is_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// Returns the value of a string token, if it has the simple form without escapes.
pub(super) fn plain_string(token: &str) -> Option<&str> {
    let inner = token.strip_prefix(['"', '\''])?.strip_suffix(['"', '\''])?;
    (!inner.contains(['"', '\'', '\\'])).then_some(inner)
}

fn token_length(text: &str) -> Option<usize> {
    if is_string(text) {
        string_length(text.as_bytes())
    } else if is_number(text) {
        Some(number_length(text))
    } else if text.starts_with(is_word) {
        Some(text.len() - text.trim_start_matches(is_word).len())
    } else if PAIRS.iter().any(|pair| text.starts_with(pair)) {
        Some(2)
    } else {
        Some(1)
    }
}

fn string_length(text: &[u8]) -> Option<usize> {
    let is_raw = text[0].is_ascii_alphabetic();
    let start = usize::from(is_raw);
    let triple = [text[start]; 3];
    let is_triple = text[start..].starts_with(&triple);
    let quote = if is_triple { &triple[..] } else { &triple[..1] };

    let mut end = start + quote.len();
    while !text.get(end..)?.starts_with(quote) {
        let is_escape = !is_raw && text.get(end) == Some(&b'\\');
        end += 1 + usize::from(is_escape);
    }
    Some(end + quote.len())
}

fn number_length(text: &str) -> usize {
    let is_hex = text.starts_with("0x") || text.starts_with("0X");
    let ends_here = |(offset, next): &(usize, char)| match next {
        '.' => !is_number(&text[*offset..]),
        '+' | '-' => is_hex || !text[..*offset].ends_with(['e', 'E']),
        _ => !is_word(*next),
    };
    let end = text.char_indices().find(ends_here);
    end.map_or(text.len(), |(offset, _)| offset)
}
