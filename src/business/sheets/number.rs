//! Converts numbers as people write them to JSON. It works on their digits, so nothing is rounded.

/// Spreadsheets and most JSON parsers round a number with more digits.
pub(crate) const DIGITS_MAX: usize = 15;
/// Excel shows a whole number with more digits in scientific notation, and saves it that way.
pub(crate) const WHOLE_DIGITS_MAX: usize = 11;
/// Bounds the zeros that an exponent can add.
const EXPONENT_MAX: u32 = 30;
/// The characters that can separate thousands.
pub(crate) const GROUPING: [char; 7] = ['.', ',', ' ', '\u{a0}', '\u{202f}', '\'', '’'];

/// One way to read a cell.
pub(crate) struct Number {
    pub(crate) json: String,
    /// Whether it is like `1.250`, whose sign could also start a fraction.
    pub(crate) is_grouped_whole: bool,
}

pub(crate) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Reads `cell` as a number whose decimal sign is `decimal`.
pub(crate) fn parse(cell: &str, decimal: char) -> Option<Number> {
    let unsigned = cell.strip_prefix(['-', '−']).unwrap_or(cell);
    if !unsigned.starts_with(|c: char| c.is_ascii_digit() || c == decimal) {
        return None;
    }

    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        // `12E3` is more likely a code than a number.
        Some((left, right)) if left.contains(decimal) || right.starts_with(['+', '-']) => {
            (left, right.parse::<i32>().ok()?)
        }
        Some(_) => return None,
        None => (unsigned, 0),
    };

    let (whole, fraction) = match mantissa.split_once(decimal) {
        Some((whole, fraction)) if is_digits(fraction) => (whole, fraction),
        Some(_) => return None,
        None => (mantissa, ""),
    };

    let grouping = whole.chars().find(|c| !c.is_ascii_digit());
    if exponent.unsigned_abs() > EXPONENT_MAX
        || grouping.is_some_and(|separator| !has_groups(whole, separator))
    {
        return None;
    }

    let mut digits: String = whole.chars().filter(char::is_ascii_digit).collect();
    let point = digits.len() as isize + exponent as isize;
    digits.push_str(fraction);
    let sign = if unsigned == cell { "" } else { "-" };
    Some(Number {
        json: with_point(sign, digits, point),
        is_grouped_whole: grouping.is_some() && fraction.is_empty(),
    })
}

/// Writes the JSON number `json` without an exponent, and with at least `places` decimals.
pub(crate) fn written_out(json: &str, places: u8) -> Option<String> {
    let (mantissa, exponent) = json.split_once(['e', 'E']).unwrap_or((json, "0"));
    let exponent: i8 = exponent.parse().ok()?;
    let unsigned = mantissa.strip_prefix('-').unwrap_or(mantissa);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let mut digits = [whole, fraction].concat();
    if !is_digits(&digits) {
        return None;
    }

    let point = whole.len() as isize + isize::from(exponent);
    let missing = point + isize::from(places) - digits.len() as isize;
    digits.extend(std::iter::repeat_n('0', missing.max(0).unsigned_abs()));
    let sign = if unsigned == mantissa { "" } else { "-" };
    Some(with_point(sign, digits, point))
}

/// Returns whether `whole` has groups of three digits, or India's as in `12,34,567`.
fn has_groups(whole: &str, grouping: char) -> bool {
    let groups = Vec::from_iter(whole.split(grouping));
    let [first, middle @ .., last] = &groups[..] else {
        return false;
    };
    let has_size =
        |size: usize| first.len() <= size && middle.iter().all(|group| group.len() == size);
    GROUPING.contains(&grouping)
        && groups.iter().all(|group| is_digits(group))
        && !first.starts_with('0')
        && last.len() == 3
        && (has_size(3) || (grouping == ',' && has_size(2)))
}

/// Puts the decimal point after `point` of the digits, and adds zeros if that is outside them.
fn with_point(sign: &str, mut digits: String, point: isize) -> String {
    if point < 0 {
        digits.insert_str(0, &"0".repeat(point.unsigned_abs()));
    }
    let point = point.max(0).unsigned_abs();
    digits.extend(std::iter::repeat_n('0', point.saturating_sub(digits.len())));

    let (whole, fraction) = digits.split_at(point);
    let whole = whole.trim_start_matches('0');
    let whole = if whole.is_empty() { "0" } else { whole };
    let point = if fraction.is_empty() { "" } else { "." };
    [sign, whole, point, fraction].concat()
}

/// Returns whether `cell` is a number in some locale, also with a currency or an accountant's sign.
pub(crate) fn is_numeric(cell: &str) -> bool {
    let bare = cell.trim_matches(|c: char| "$€£¥()-− \u{a0}".contains(c));
    parse(bare, '.').is_some() || parse(bare, ',').is_some()
}

/// Returns whether `cell` has digits that a number would lose, like a postcode or a card number.
pub(crate) fn is_code(cell: &str) -> bool {
    let is_long = cell.len() > DIGITS_MAX && is_digits(cell.trim_start_matches('-'));
    is_long || (has_leading_zero(cell) && is_numeric(cell))
}

pub(crate) fn has_leading_zero(text: &str) -> bool {
    matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..])
}

/// Returns whether `cell` is what Excel saves in place of a long number, such as `4.00638E+12`.
pub(crate) fn is_rounded(cell: &str) -> bool {
    let [
        b'1'..=b'9',
        ..,
        b'E',
        b'+',
        tens @ b'0'..=b'9',
        ones @ b'0'..=b'9',
    ] = cell.as_bytes()
    else {
        return false;
    };

    let exponent = usize::from(tens - b'0') * 10 + usize::from(ones - b'0');
    let fraction_digits = cell.len().saturating_sub("1.E+00".len());
    exponent >= WHOLE_DIGITS_MAX && exponent > fraction_digits && is_numeric(cell)
}

/// Returns the whole number that `text` is, if it has no fraction or only zeros after its point.
pub(crate) fn without_zero_fraction(text: &str) -> Option<&str> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_whole = is_digits(whole.strip_prefix('-').unwrap_or(whole));
    (is_whole && fraction.bytes().all(|digit| digit == b'0')).then_some(whole)
}

/// Returns whether `text` is like `101.0`, which pandas writes for an id in a column with gaps.
pub(crate) fn is_float_id(text: &str) -> bool {
    text.strip_suffix(".0").is_some_and(is_digits)
}

/// Counts the digits of a whole number, without the zeros at its end.
pub(crate) fn significant_digits(text: &str) -> usize {
    text.trim_start_matches('-').trim_end_matches('0').len()
}

/// Says in a message what kind of number was expected.
pub(crate) fn example(decimal: char) -> &'static str {
    if decimal == ',' {
        "a number such as -1234,50"
    } else {
        "a number such as -1234.50"
    }
}
