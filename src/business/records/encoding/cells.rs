//! Totals that add up lines, or that have a *cell* for each value of some fields and each month.
//!
//! A cell is created by the first record that adds to it. If a total has months, a cell has one
//! entry with the figure of each year, and one entry for each year with the figure of each month.
//! A line therefore changes two entries whatever its date is, and the sum up to any month needs
//! only two entries. Certified results depend on this module.
//!
//! Invariants:
//! - Two cells never share a key. The period has a fixed place in it, and no value contains the
//!   separator. Enforced by `cell_of`.
//! - An entry has a bounded size, because it has at most 200 years or 12 months. Enforced by
//!   `month_of`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use consortium_application::kv::KEY_BYTES_MAX;
use consortium_application::read::Cursor;

use super::amounts::{Amounts, units_of};
use super::declared_fields::count;
use super::fields::{Field, fields_of, items_of, string_in};
use super::form::{FormError, read_flag, read_name, require, write_name};
use super::total_keys::TOTAL_PREFIX_BYTES;

/// The character before each value in the key of a cell.
pub const CELL_SEPARATOR: &str = "\u{1f}";
/// The period of the entry that has the whole figure of a cell.
pub const ALL_YEARS: &str = "all";
/// The years that a total with months can count.
pub const CELL_YEARS: RangeInclusive<u16> = 1950..=2149;
/// The most fields, besides the month, that choose a cell.
pub const CELL_FIELDS_MAX: usize = 2;
/// The most characters of a group or a value for which a cell is sure to have a valid key.
pub const CELL_VALUE_CHARS_MAX: usize = 80;
/// The most lines of a record whose lines are added up.
pub const TOTAL_LINES_MAX: usize = 256;

const _: () = assert!(
    TOTAL_PREFIX_BYTES + "2027,".len() + (CELL_FIELDS_MAX + 1) * (4 * CELL_VALUE_CHARS_MAX + 1)
        <= KEY_BYTES_MAX
);

/// The definition of a total of lines or with cells. A name such as `lines.kind` is a field of each
/// line, and any other name is a field of the record.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cells {
    /// The field whose text is the group.
    pub reference: String,
    /// The field that is added up, or `None` for a count.
    pub summed: Option<String>,
    /// The most decimal places of that field.
    pub places: u8,
    /// A field with the string that it must have.
    pub condition: Option<(String, String)>,
    /// The list whose elements are added up in place of the record.
    pub lines: Option<String>,
    /// The fields whose texts choose the cell.
    pub per: Vec<String>,
    /// The date whose month divides each cell further.
    pub month: Option<String>,
}

/// Amounts by the keys of their entries, without the total's prefix.
pub(crate) type Shares = BTreeMap<String, Amounts>;

/// A record, with one of its lines if the total adds those up.
struct Item<'i, 'a> {
    record: &'i [Field<'a>],
    line: &'i [Field<'a>],
}

impl<'a> Item<'_, 'a> {
    fn value(&self, name: &str) -> Option<&'a str> {
        let (fields, name) = match name.split_once('.') {
            Some((_, name)) => (self.line, name),
            None => (self.record, name),
        };
        Some(fields.iter().find(|field| field.name == name)?.value)
    }

    fn text(&self, name: &str) -> Option<Cow<'a, str>> {
        string_in(self.value(name)?)
    }
}

impl Cells {
    /// Returns whether a group has several cells, instead of one entry as in any other total.
    pub fn is_divided(&self) -> bool {
        !self.per.is_empty() || self.month.is_some()
    }

    /// Returns the most entries to which `record` can add, without parsing it.
    pub(crate) fn entries_max(&self, record: &[u8]) -> usize {
        let items = match self.lines {
            Some(_) => memchr::memchr_iter(b'{', record)
                .take(TOTAL_LINES_MAX)
                .count(),
            None => 1,
        };
        items * (1 + usize::from(self.month.is_some()))
    }

    /// Adds the amounts of `record`, multiplied by `sign`, to `shares`.
    pub(crate) fn add_record(&self, record: &[Field<'_>], sign: i128, shares: &mut Shares) {
        let whole = Item { record, line: &[] };
        let Some(name) = &self.lines else {
            self.add_item(&whole, sign, shares);
            return;
        };

        let lines = whole.value(name).and_then(items_of).unwrap_or_default();
        if lines.len() > TOTAL_LINES_MAX {
            return;
        }
        for line in lines.iter().filter_map(|line| fields_of(line.as_bytes())) {
            let item = Item {
                record,
                line: &line,
            };
            self.add_item(&item, sign, shares);
        }
    }

    fn add_item(&self, item: &Item<'_, '_>, sign: i128, shares: &mut Shares) {
        let Some((cell, month)) = self.cell_of(item) else {
            return;
        };
        let units = sign * i128::from(self.units_of(item));

        let mut add = |key: String, part: Option<&str>| {
            let amounts = shares.entry(key).or_default();
            amounts.total += units;
            if let Some(part) = part {
                amounts.add_part(part, units);
            }
        };
        if let Some(month) = &month {
            let year = &month[.."2027".len()];
            add(format!("{ALL_YEARS},{cell}"), Some(year));
            add(format!("{year},{cell}"), Some(month));
        } else if self.is_divided() {
            add(format!("{ALL_YEARS},{cell}"), None);
        } else {
            add(cell, None);
        }
    }

    /// Returns the group with the values, and the month, or `None` if `item` is in no cell.
    fn cell_of(&self, item: &Item<'_, '_>) -> Option<(String, Option<String>)> {
        if let Some((name, wanted)) = &self.condition
            && item.text(name)? != *wanted
        {
            return None;
        }

        let mut texts = Vec::new();
        for name in std::iter::once(&self.reference).chain(&self.per) {
            let text = item.text(name)?;
            if text.chars().nth(CELL_VALUE_CHARS_MAX).is_some() || text.contains(CELL_SEPARATOR) {
                return None;
            }
            texts.push(text);
        }

        let month = match &self.month {
            Some(name) => Some(month_of(&item.text(name)?)?.to_owned()),
            None => None,
        };
        Some((texts.join(CELL_SEPARATOR), month))
    }

    /// A summed field that is missing or has another type adds 0.
    fn units_of(&self, item: &Item<'_, '_>) -> i64 {
        let Some(name) = &self.summed else {
            return 1;
        };
        let units = item
            .value(name)
            .and_then(|number| units_of(number, self.places));
        units.and_then(|units| units.try_into().ok()).unwrap_or(0)
    }

    /// Writes what follows the source, the kind, the places and the flag of the condition.
    pub(super) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        self.check()?;

        let condition = self.condition.iter().flat_map(|(name, text)| [name, text]);
        write_names(std::iter::once(&self.reference).chain(condition), out)?;
        for optional in [&self.summed, &self.lines, &self.month] {
            out.push(optional.is_some().into());
            write_names(optional, out)?;
        }
        out.push(self.per.len() as u8);
        write_names(&self.per, out)
    }

    pub(super) fn read(
        cursor: &mut Cursor<'_>,
        places: u8,
        has_condition: bool,
    ) -> Result<Self, FormError> {
        let mut cells = Self {
            reference: read_name(cursor)?.to_owned(),
            places,
            ..Self::default()
        };
        if has_condition {
            let name = read_name(cursor)?.to_owned();
            cells.condition = Some((name, read_name(cursor)?.to_owned()));
        }
        for optional in [&mut cells.summed, &mut cells.lines, &mut cells.month] {
            if read_flag(cursor)? {
                *optional = Some(read_name(cursor)?.to_owned());
            }
        }
        for _ in 0..cursor.u8()? {
            cells.per.push(read_name(cursor)?.to_owned());
        }

        cells.check()?;
        Ok(cells)
    }

    fn check(&self) -> Result<(), FormError> {
        let is_few = self.per.len() <= CELL_FIELDS_MAX;
        require(is_few, "a total can be kept per at most two fields")?;
        let is_whole = self.summed.is_some() || self.places == 0;
        require(is_whole, "a count has no decimal places")
    }
}

fn write_names<'a>(
    names: impl IntoIterator<Item = &'a String>,
    out: &mut Vec<u8>,
) -> Result<(), FormError> {
    for name in names {
        count(name.len())?;
        write_name(name, out);
    }
    Ok(())
}

/// Returns the month with which `date` begins, such as `2027-01`, if its year is counted.
fn month_of(date: &str) -> Option<&str> {
    let text = date.get(.."2027-01".len())?;
    let (year, month) = text.split_once('-')?;
    let mut digits = year.bytes().chain(month.bytes());
    let is_valid = digits.all(|byte| byte.is_ascii_digit())
        && month.len() == 2
        && CELL_YEARS.contains(&year.parse::<u16>().ok()?)
        && (1..=12).contains(&month.parse::<u8>().ok()?);
    is_valid.then_some(text)
}
