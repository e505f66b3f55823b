//! Collects the sums and counts of records, from the ledger's entries or from a recount.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use consortium_records::unstable::{CELL_SEPARATOR, CELL_YEARS};

use crate::derive::SpaceTotal;

/// A month of the calendar, which is written as `2027-12`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Month {
    year: u16,
    month: u8,
}

/// The text is not a month that a total can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a month from 1950 to 2149, such as 2027-12")]
pub struct MonthError;

impl Month {
    /// Returns the year.
    pub fn year(self) -> u16 {
        self.year
    }
}

impl FromStr for Month {
    type Err = MonthError;

    fn from_str(text: &str) -> Result<Self, MonthError> {
        let (year, month) = text.split_once('-').ok_or(MonthError)?;
        let parsed = Self {
            year: year.parse().or(Err(MonthError))?,
            month: month.parse().or(Err(MonthError))?,
        };

        let is_valid = CELL_YEARS.contains(&parsed.year)
            && (1..=12).contains(&parsed.month)
            && parsed.to_string() == text;
        is_valid.then_some(parsed).ok_or(MonthError)
    }
}

impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:02}", self.year, self.month)
    }
}

/// The amounts of one cell, in smallest units. A total without cells has a single one.
#[derive(Clone, Debug, Default)]
struct Cell {
    whole: i128,
    years: BTreeMap<u16, i128>,
    months: BTreeMap<Month, i128>,
}

impl Cell {
    fn up_to(&self, last: Month) -> i128 {
        let first = Month { month: 1, ..last };
        let years = self.years.range(..last.year).map(|(_, units)| units);
        let months = self.months.range(first..=last).map(|(_, units)| units);
        years.chain(months).sum()
    }

    fn is_zero(&self) -> bool {
        let mut parts = self.years.values().chain(self.months.values());
        self.whole == 0 && parts.all(|units| *units == 0)
    }
}

/// The sums and counts of one record. A total of which it has no entry is zero.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// The cells by the names of their totals, and by the values that choose them.
    cells: BTreeMap<String, BTreeMap<Vec<String>, Cell>>,
    unknown: BTreeSet<String>,
}

impl Tally {
    /// Returns whether all totals are known.
    pub fn is_whole(&self) -> bool {
        self.unknown.is_empty()
    }

    /// Returns the months in which any total has an amount, as far as they have been read.
    pub fn months(&self) -> BTreeSet<Month> {
        let cells = self.cells.values().flat_map(BTreeMap::values);
        cells.flat_map(|cell| cell.months.keys().copied()).collect()
    }

    pub(crate) fn lacks(&self, name: &str) -> bool {
        self.unknown.contains(name)
    }

    /// Returns the cells of the total `name` that have an amount.
    pub(crate) fn cells_of(&self, name: &str) -> Vec<&Vec<String>> {
        let cells = self.cells.get(name).into_iter().flatten();
        let used = cells.filter(|(_, cell)| !cell.is_zero());
        used.map(|(values, _)| values).collect()
    }

    /// Returns the amount of one cell. A total without cells ignores the `values`, so that a
    /// formula can add it to each cell.
    pub(crate) fn units_of(
        &self,
        declared: &SpaceTotal,
        values: &[String],
        month: Option<Month>,
    ) -> Option<i128> {
        if self.lacks(&declared.name) {
            return None;
        }

        let values = values.get(..declared.per.len())?;
        let cells = self.cells.get(&declared.name);
        let Some(cell) = cells.and_then(|cells| cells.get(values)) else {
            return Some(0);
        };
        match month {
            Some(month) => Some(cell.up_to(month)),
            None => Some(cell.whole),
        }
    }
}

/// The tallies of the records of one space, by their keys without the space's prefix.
#[derive(Debug, Default)]
pub struct Tallies {
    by_group: BTreeMap<String, Tally>,
    /// The totals that are not known for any record.
    unknown: BTreeSet<String>,
}

impl Tallies {
    /// Adds an entry of the ledger, unless its `key` belongs to another total than `declared`.
    pub fn add_entry(&mut self, declared: &SpaceTotal, key: &[u8], value: &[u8]) {
        let rest = key.strip_prefix(declared.total.key_prefix().as_bytes());
        if let Some(rest) = rest
            && self.add_amounts(declared, rest, value).is_none()
        {
            self.add_doubt(declared, None);
        }
    }

    /// Returns `None` if the entry is malformed.
    fn add_amounts(&mut self, declared: &SpaceTotal, rest: &[u8], value: &[u8]) -> Option<()> {
        let mut group = str::from_utf8(rest).ok()?;
        let mut values = Vec::new();
        let mut is_of_year = false;
        if declared.total.cells().is_some() {
            let (period, cell) = group.split_once(',')?;
            let mut texts = cell.split(CELL_SEPARATOR);
            group = texts.next()?;
            values.extend(texts.map(str::to_owned));
            is_of_year = period.parse::<u16>().is_ok();
        }

        let tally = self.by_group.entry(group.to_owned()).or_default();
        let cells = tally.cells.entry(declared.name.clone()).or_default();
        let cell = cells.entry(values).or_default();
        for (period, units) in declared.total.parts_of(value)? {
            if is_of_year {
                *cell.months.entry(period.parse().ok()?).or_default() += units;
            } else {
                *cell.years.entry(period.parse().ok()?).or_default() += units;
            }
        }
        if !is_of_year {
            cell.whole += declared.total.from_value(value)?;
        }
        Some(())
    }

    /// Adds what the `record` at `key` contributes to `declared`.
    pub fn add_record(&mut self, declared: &SpaceTotal, key: &[u8], record: &[u8]) {
        for (entry_key, value) in declared.total.recount([(key, record)]) {
            self.add_entry(declared, entry_key.as_bytes(), &value);
        }
    }

    /// Notes that `declared` is not known for `group`, or else for any record.
    pub fn add_doubt(&mut self, declared: &SpaceTotal, group: Option<&str>) {
        let unknown = match group {
            Some(group) => &mut self.by_group.entry(group.to_owned()).or_default().unknown,
            None => &mut self.unknown,
        };
        unknown.insert(declared.name.clone());
    }

    /// Removes and returns the tally of the record whose key is `group` after the space's prefix.
    pub fn take(&mut self, group: &[u8]) -> Tally {
        let group = str::from_utf8(group).ok();
        let found = group.and_then(|group| self.by_group.remove(group));
        let mut tally = found.unwrap_or_default();
        tally.unknown.extend(self.unknown.iter().cloned());
        tally
    }
}
