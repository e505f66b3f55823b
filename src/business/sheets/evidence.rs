//! Settles how a column is written, if its own cells leave only one way.
//!
//! `01/04/2026` has two readings, but only one in a column that also has `14/03/2026`. Whatever is
//! settled goes into the layout. Otherwise each cell must have only one reading, or is refused.

use std::collections::BTreeSet;

use crate::amount::Amount;
use crate::column::{Column, Kind};
use crate::date::Order;
use crate::layout::ColumnLayout;
use crate::notation::Notation;
use crate::row::{Origin, Row, tidy};
use crate::{number, words};

const DECIMALS: [char; 2] = ['.', ','];
const ORDERS: [Order; 2] = [Order::DayFirst, Order::MonthFirst];
/// This is enough to recognise a column by one of its cells.
const EXAMPLE_CHARS_MAX: usize = 60;

/// The evidence for each of two ways to read the cells.
#[derive(Default)]
struct Ways {
    /// Whether some cell can be read only in the first way, and only in the second.
    is_needed: [bool; 2],
    /// The signs in such cells, and in the cells that have two readings.
    explained: BTreeSet<char>,
    ambiguous: BTreeSet<char>,
}

impl Ways {
    fn add(&mut self, cell: &str, readings: &[Option<String>; 2]) {
        let signs = cell.chars().filter(|c| matches!(c, '.' | ',' | '/'));
        match readings {
            [Some(one), Some(other)] if one != other => self.ambiguous.extend(signs),
            [Some(_), None] | [None, Some(_)] => {
                self.is_needed[usize::from(readings[0].is_none())] = true;
                self.explained.extend(signs);
            }
            [Some(_), Some(_)] | [None, None] => {}
        }
    }

    /// A cell explains only the signs that it has, so a mistyped `2,5` does not make `1.250` a
    /// thousand times larger.
    fn settled<T>(&self, [first, second]: [T; 2]) -> Option<T> {
        match self.is_needed {
            _ if !self.ambiguous.is_subset(&self.explained) => None,
            [true, false] => Some(first),
            [false, true] => Some(second),
            [true, true] | [false, false] => None,
        }
    }
}

/// The evidence from the cells of one column about how to read them.
#[derive(Default)]
pub(crate) struct Evidence {
    /// The first cell that is not empty.
    pub(crate) example: String,
    /// Readers of the column for each of [`ORDERS`], if it can have dates.
    date_readers: Option<[Notation; 2]>,
    decimals: Ways,
    orders: Ways,
    /// The first currency or other unit, and whether a plain number would mean something else.
    unit: Option<(String, bool)>,
    has_times: bool,
    /// Whether a time without an offset is read as UTC.
    pub(crate) assumes_utc: bool,
    /// The number of all cells, of those that a workbook stores as numbers and as dates, of those
    /// that need not be text, and of those like `101.0`.
    filled: u64,
    stored_numbers: u64,
    stored_dates: u64,
    convertible: u64,
    float_ids: u64,
    /// The type that the last convertible cell could have.
    other_kind: Option<Kind>,
    has_code: bool,
}

impl Evidence {
    pub(crate) fn new(column: &Column) -> Self {
        let reader = |order| {
            let mut notation = column.notation.clone();
            notation.order = Some(order);
            notation
        };
        let is_open = !column.is_stated && column.is_field() && !column.is_key;
        Self {
            date_readers: (is_open || column.kind == Kind::Date).then(|| ORDERS.map(reader)),
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, column: &Column, row: &Row) {
        let cell = tidy(row.cell(column.index));
        let origin = row.origin(column.index);
        if cell.is_empty() || matches!(origin, Origin::Failed | Origin::Uncalculated) {
            return;
        }
        if self.filled == 0 {
            self.example = cell.chars().take(EXAMPLE_CHARS_MAX).collect();
        }
        self.filled += 1;
        self.float_ids += u64::from(number::is_float_id(&cell));
        if column.is_stated && matches!(column.kind, Kind::Text | Kind::Json) {
            return;
        }

        let kind = if origin.is_number() {
            let label = row.labels.get(&column.index);
            self.stored_numbers += u64::from(label.is_none_or(|label| label.is_optional));
            if let Some(label) = label.filter(|label| !label.unit.is_empty() && cell != "0") {
                self.unit
                    .get_or_insert_with(|| (label.unit.clone(), !label.is_optional));
            }
            Some(Kind::Number)
        } else if self.add_amount(&cell) {
            Some(Kind::Number)
        } else if self.add_date(column, &cell, origin) {
            Some(Kind::Date)
        } else {
            words::boolean(&cell).map(|_| Kind::Boolean)
        };

        if kind.is_some() && origin != Origin::Text {
            self.convertible += 1;
            self.other_kind = kind;
        }
    }

    /// Returns whether `cell` is an amount.
    fn add_amount(&mut self, cell: &str) -> bool {
        if number::is_digits(cell) {
            self.has_code |= number::is_code(cell);
            return true;
        }
        let Some(amount) = Amount::split(cell) else {
            return false;
        };
        let readings = DECIMALS.map(|decimal| amount.to_json(decimal));
        if readings == [None, None] {
            return false;
        }

        self.decimals.add(amount.digits, &readings);
        self.has_code |= number::is_code(cell);
        if let Some(currency) = amount.currency {
            self.unit.get_or_insert_with(|| (currency.into(), false));
        }
        true
    }

    /// Returns whether `cell` is a date that would be stored in another form than its text.
    fn add_date(&mut self, column: &Column, cell: &str, origin: Origin) -> bool {
        let Some(readers) = &self.date_readers else {
            return false;
        };
        let readings = readers.each_ref().map(|reader| {
            reader
                .read_cell("", Kind::Date, column.field.as_ref(), cell, false)
                .ok()
        });
        self.orders.add(cell, &readings);
        self.stored_dates += u64::from(origin == Origin::Date);
        self.has_times |= origin == Origin::Date && cell.contains('T');

        let Some(date) = readings.iter().flatten().next() else {
            return false;
        };
        let date = date.trim_matches('"');
        self.assumes_utc |= date.ends_with('Z') && !cell.ends_with('Z');
        date != cell
    }

    /// Adds what is settled to `layout`. Only a new layout gets a unit, so that a saved one refuses
    /// a file in another currency.
    pub(crate) fn settle(&self, column: &Column, is_new: bool, layout: &mut ColumnLayout) {
        if is_new && let Some((unit, is_needed)) = &self.unit {
            layout.unit = Some(unit.clone());
            layout.needs_unit = *is_needed;
        }

        let kind = layout.kind.unwrap_or(column.kind);
        if matches!(kind, Kind::Number | Kind::Integer) && column.notation.decimal().is_none() {
            layout.decimal = self.decimals.settled(DECIMALS);
        }
        if kind == Kind::Date && column.notation.order.is_none() {
            layout.order = self.orders.settled(ORDERS);
        }
        layout.has_times |= self.has_times && kind == Kind::Date;
    }

    /// Returns the type with which a workbook stores all cells.
    pub(crate) fn stored_kind(&self) -> Option<Kind> {
        match self.filled {
            0 => None,
            all if all == self.stored_numbers => Some(Kind::Number),
            all => (all == self.stored_dates).then_some(Kind::Date),
        }
    }

    /// Returns the type that most cells could have in place of text.
    pub(crate) fn other_kind(&self) -> Option<Kind> {
        if self.has_code || 2 * self.convertible <= self.filled {
            return None;
        }
        self.other_kind
    }

    /// Returns whether all cells are like `101.0`, which pandas writes for the id 101.
    pub(crate) fn has_float_ids(&self) -> bool {
        self.filled > 0 && self.float_ids == self.filled
    }
}
