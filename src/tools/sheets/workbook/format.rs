//! Finds the leading zeros and the currency in a number format of an `.xlsx` workbook.
//!
//! A format has sections between semicolons. In a section, `[…]` is a condition, a colour or a
//! currency, and `_` and `*` turn the next character into padding.

use crate::amount::is_currency;
use crate::number::is_digits;

/// No format for an id, and no section for an amount, is longer.
const FORMAT_BYTES_MAX: usize = 128;

/// The symbols that stand for different currencies in different countries.
const SHARED_SYMBOLS: [&str; 10] = ["$", "C$", "£", "¥", "kr", "Rs", "₩", "K", "L", "R"];
/// The common currencies with those symbols. A format names a locale by its Windows id or its tag.
const LOCAL_CURRENCIES: [(&str, &str, &str); 15] = [
    ("$", "USD", "409 540A EN-US ES-US"),
    ("$", "CAD", "1009 C0C EN-CA FR-CA"),
    ("$", "AUD", "C09 EN-AU"),
    ("$", "NZD", "1409 EN-NZ"),
    ("$", "SGD", "1004 4809 EN-SG ZH-SG"),
    ("$", "MXN", "80A ES-MX"),
    ("£", "GBP", "809 452 491 EN-GB CY-GB GD-GB"),
    ("¥", "JPY", "411 JA-JP"),
    ("¥", "CNY", "804 ZH-CN"),
    ("kr", "DKK", "406 DA-DK"),
    ("kr", "ISK", "40F IS-IS"),
    ("kr", "NOK", "414 814 NB-NO NN-NO"),
    ("kr", "SEK", "41D SV-SE"),
    ("₩", "KRW", "412 KO-KR"),
    ("R", "ZAR", "1C09 436 EN-ZA AF-ZA"),
];

/// Returns a name for what `symbol` means in `locale`, which no other currency has.
fn currency_in(symbol: &str, locale: &str) -> String {
    let plain = symbol.trim_end_matches('.').replace('￥', "¥");
    let locale = locale.trim_start_matches('0').to_ascii_uppercase();
    if locale.is_empty() || !SHARED_SYMBOLS.contains(&plain.as_str()) {
        return symbol.to_owned();
    }

    for (shared, code, locales) in LOCAL_CURRENCIES {
        if shared == plain && locales.split(' ').any(|known| known == locale) {
            return code.to_owned();
        }
    }
    format!("{symbol}-{locale}")
}

/// Returns the currency that `format` shows, as `[$€-407]0.00` and `0.00 "CHF"` do.
pub(super) fn currency(format: &str) -> Option<String> {
    let mut literal = String::new();
    let mut chars = format.chars().take(FORMAT_BYTES_MAX);
    while let Some(c) = chars.next() {
        match c {
            ';' => break,
            '[' => {
                let inside = String::from_iter(chars.by_ref().take_while(|c| *c != ']'));
                if let Some(tag) = inside.strip_prefix('$')
                    && let (symbol, locale) = tag.split_once('-').unwrap_or((tag, ""))
                    && !symbol.is_empty()
                {
                    return Some(currency_in(symbol.trim(), locale));
                }
            }
            '_' | '*' => _ = chars.next(),
            '\\' => literal.extend(chars.next()),
            '"' => literal.extend(chars.by_ref().take_while(|c| *c != '"')),
            '0' | '#' | '?' | '.' | ',' => {}
            _ => literal.push(c),
        }
    }

    let word = literal.trim_matches(|c: char| c.is_whitespace() || "+-()".contains(c));
    is_currency(word).then(|| word.to_owned())
}

/// Returns whether `section` has no condition such as `[<=99999]`, or one that `value` meets.
fn applies(section: &str, value: f64) -> bool {
    let mut brackets = section.split('[').skip(1);
    brackets.all(|rest| {
        let inside = rest.split(']').next().unwrap_or_default();
        let limit = inside.trim_start_matches(['<', '=', '>']);
        let operator = &inside[..inside.len() - limit.len()];
        match limit.trim().parse::<f64>() {
            Ok(limit) if value < limit => operator.contains('<'),
            Ok(limit) if value > limit => operator.contains('>'),
            Ok(_) => operator.contains('='),
            Err(_) => true,
        }
    })
}

/// Returns `digits` as they are shown, if `format` pads them with zeros like `00000` or `"R-"0000`.
pub(super) fn padded(digits: &str, format: &str) -> Option<String> {
    if !is_digits(digits) || format.len() > FORMAT_BYTES_MAX {
        return None;
    }

    let value = digits.parse().ok()?;
    let section = format.split(';').find(|section| applies(section, value))?;
    if section.contains("[$") && currency(section).is_some() {
        return None;
    }

    // `None` is the place of a digit.
    let mut pattern = Vec::new();
    let mut has_zero_place = false;
    let mut chars = section.chars();
    while let Some(c) = chars.next() {
        match c {
            '0' => {
                pattern.push(None);
                has_zero_place = true;
            }
            '#' if pattern.is_empty() => {}
            // Phone numbers have formats such as `0#########` and `"0"#`.
            '#' if has_zero_place => pattern.push(None),
            '#' if pattern[0] == Some('0') => {
                // The first run of these takes as many digits as there are, so it is one place.
                let first_place = pattern.iter().position(Option::is_none);
                if first_place != Some(pattern.len() - 1) {
                    pattern.push(None);
                }
            }
            '-' | ' ' | '(' | ')' => pattern.push(Some(c)),
            '_' | '*' => _ = chars.next(),
            '[' => _ = chars.find(|c| *c == ']'),
            '\\' => pattern.push(Some(chars.next()?)),
            '"' => pattern.extend(chars.by_ref().take_while(|c| *c != '"').map(Some)),
            _ => return None,
        }
    }

    let places = pattern.iter().filter(|place| place.is_none()).count();
    let has_literal_zero = pattern.first() == Some(&Some('0'));
    if places == 0 || (places == 1 && !has_literal_zero) {
        return None;
    }

    // The first place takes all digits for which the others have no room.
    let digits = format!("{digits:0>places$}");
    let mut rest = digits.as_str();
    let mut count = digits.len() - places + 1;
    let mut text = String::new();
    for place in pattern {
        if let Some(literal) = place {
            text.push(literal);
        } else {
            text.push_str(&rest[..count]);
            rest = &rest[count..];
            count = 1;
        }
    }
    Some(text)
}
