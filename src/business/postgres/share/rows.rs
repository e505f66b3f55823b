//! Converts the text of source rows into rows of the ledger, within the ledger's size limits.

use std::borrow::Cow;

use consortium_tables::{LargeRow, PIECES_MAX, ROW_BYTES_MAX, Row, Schema};

use super::obstacles::Obstacle;
use super::table::SourceColumn;

/// An upper bound for the bytes that a large row needs for each column, besides its value.
const COLUMN_OVERHEAD_BYTES: usize = 96;
/// The number of characters with which an overlong key is named in messages.
const KEY_SHOWN_CHARS: usize = 40;

/// A hash of a row's values.
pub(super) type Digest = [u8; 16];

/// How the rows of one table are shared.
pub(super) struct Shape {
    /// The table's name on the ledger.
    pub(super) name: String,
    pub(super) schema: Schema,
    pub(super) key_places: Vec<usize>,
    /// See [`SourceColumn::money_scale`].
    money_scales: Vec<Option<usize>>,
}

/// The limits on the size of a row.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) piece_bytes: usize,
    /// The bytes that a ledger key has for the table's name and the row's key together.
    pub(super) key_bytes: usize,
    /// Whether a row that is too large is shared without its longest values.
    pub(super) leaves_out: bool,
}

impl Shape {
    pub(super) fn new(name: &str, schema: &Schema, columns: &[SourceColumn]) -> Self {
        Self {
            name: name.into(),
            schema: schema.clone(),
            key_places: schema.key_places(),
            money_scales: columns.iter().map(|column| column.money_scale).collect(),
        }
    }

    pub(super) fn is_keyless(&self) -> bool {
        self.key_places.is_empty()
    }

    pub(super) fn row<'a>(&'a self, values: impl IntoIterator<Item = Option<&'a str>>) -> Row<'a> {
        let mut row = Row::new(&self.schema, values);
        for (value, scale) in row.values.iter_mut().zip(&self.money_scales) {
            if let Some(text) = value
                && let Some(scale) = scale
            {
                *text = Cow::Owned(money_as_numeric(text, *scale));
            }
        }
        row
    }
}

impl Limits {
    /// Returns whether the ledger can have a row of `table` with this key.
    pub(super) fn accepts_key(self, table: &str, key: &str) -> bool {
        table.len() + key.len() <= self.key_bytes
    }

    /// Checks that the ledger can store `row`, after leaving out values if that is needed and
    /// allowed. Returns the row's key, or `None` if the table has no key.
    pub(super) fn admit(
        self,
        shape: &Shape,
        row: &mut Row<'_>,
    ) -> Result<Option<String>, Obstacle> {
        let key = row.key(&shape.key_places);
        match &key {
            None if !shape.is_keyless() => return Err(Obstacle::NullKey),
            Some(key) if !self.accepts_key(&shape.name, key) => {
                return Err(Obstacle::LongKey {
                    start: key.chars().take(KEY_SHOWN_CHARS).collect(),
                    bytes_max: self.key_bytes.saturating_sub(shape.name.len()),
                });
            }
            Some(_) | None => {}
        }

        let bytes_max = ROW_BYTES_MAX.min(self.piece_bytes * PIECES_MAX as usize);
        let is_small = |row: &Row<'_>| {
            let text_bytes: usize = row.values.iter().flatten().map(|text| text.len()).sum();
            text_bytes + row.values.len() * COLUMN_OVERHEAD_BYTES <= bytes_max
        };
        while !is_small(row) && LargeRow::split(row, 0, self.piece_bytes).is_none() {
            if !self.leaves_out || !row.leave_out_longest() {
                return Err(Obstacle::LargeRow { key, bytes_max });
            }
        }
        Ok(key)
    }
}

pub(super) fn digest(row: &Row<'_>) -> Digest {
    let mut hasher = blake3::Hasher::new();
    for value in &row.values {
        let length = value.as_ref().map_or(u64::MAX, |text| text.len() as u64);
        hasher.update(&length.to_le_bytes());
        hasher.update(value.as_deref().unwrap_or_default().as_bytes());
    }

    let mut digest = Digest::default();
    hasher.finalize_xof().fill(&mut digest);
    digest
}

/// Converts `money` as the locale `C` prints it to the amount in a currency with `scale` decimal
/// places. For example, `-$1,234.56` is -123456 yen.
fn money_as_numeric(text: &str, scale: usize) -> String {
    let digits: String = text.chars().filter(char::is_ascii_digit).collect();
    let digits = format!("{:0>1$}", digits.trim_start_matches('0'), scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);

    let sign = if text.starts_with('-') { "-" } else { "" };
    let point = if scale > 0 { "." } else { "" };
    format!("{sign}{whole}{point}{fraction}")
}

#[cfg(test)]
mod tests {
    use super::money_as_numeric;

    #[test]
    fn money_keeps_its_amount_in_a_currency_without_two_decimal_places() {
        for (text, scale, want) in [
            ("-$1,234.56", 0, "-123456"),
            ("$0.00", 0, "0"),
            ("$0.05", 3, "0.005"),
            ("$12.34", 3, "1.234"),
        ] {
            assert_eq!(money_as_numeric(text, scale), want);
        }
    }
}
