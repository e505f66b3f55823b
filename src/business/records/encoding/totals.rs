//! The definitions of totals, the entries that hold them, and what one record adds to each.
//!
//! A total has one entry for each *group* of records, such as the transfers from one account.
//! Members and readers of private fields use the same functions, so both reach the same figure.
//! Certified results depend on them, and `docs/reference/records-state.md` specifies them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::read::{Cursor, unknown};
use consortium_crypto::sha256;

use super::amounts::{Amounts, units_of};
use super::cells::{ALL_YEARS, CELL_SEPARATOR, Cells, Shares};
use super::declared_fields::count;
use super::fields::{Field, fields_of, string_in};
use super::form::{FormError, copy, read_flag, read_name, require, write_name};
use super::references::Reference;
use super::space::PREFIX;
use super::total_keys::{GROUP_BYTES_MAX, ID_BYTES, TOTAL_PREFIX_BYTES, TOTALS};

/// The start of the keys that [`incomplete_key_of`] returns.
pub const INCOMPLETE_TOTALS: &str = "_tables/total,incomplete,";
/// The value that rules see for a total that has no entry.
pub const ZERO_TOTAL: &[u8] = br#"{"total":0}"#;
/// The most totals that a rulebook can declare.
pub const TOTALS_MAX: usize = 64;

/// The most decimal places of a field.
const PLACES_MAX: u8 = 12;

/// A figure over the records of one space.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Total {
    /// The prefix of the records' space.
    pub source: Bytes,
    /// The quantity that is added up.
    pub measure: Measure,
}

/// The quantity of a [`Total`]. `reference` is the field whose text is a record's group, and
/// `condition` is a field with the string that it must have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Measure {
    /// The sum of `field`, which has at most `places` decimal places.
    Sum {
        reference: String,
        field: String,
        places: u8,
        condition: Option<(String, String)>,
    },
    /// The number of records.
    Count {
        reference: String,
        condition: Option<(String, String)>,
    },
    /// Rises by one with every write, deletion or removal of a record that is or was in the group.
    /// It begins at zero when it is declared, and never falls.
    Writes { reference: String },
    /// The highest number that a written or proposed key has ended with. The group is the key after
    /// the source, without those digits. It never falls.
    Highest,
    /// A sum or a count over lines, or with several cells in each group. It needs format 7.
    Cells(Cells),
    /// The number of records that refer to a record, without those that had been closed when it
    /// was declared. It needs format 7.
    References(Reference),
}

/// Returns whether `key` belongs to a total.
pub fn is_total_key(key: &[u8]) -> bool {
    key.starts_with(TOTALS.as_bytes())
}

/// The remaining work for an incomplete total.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Its entries are being removed, because a rulebook has dropped it.
    Clearing,
    /// The records from the key `next` on have not been counted.
    Counting { next: Bytes },
}

impl Progress {
    pub(crate) fn to_value(&self) -> Vec<u8> {
        match self {
            Self::Clearing => b"clearing".to_vec(),
            Self::Counting { next } => [&b"counting "[..], next].concat(),
        }
    }

    pub(crate) fn read(value: &[u8]) -> Option<Self> {
        if value == b"clearing" {
            return Some(Self::Clearing);
        }
        let next = Bytes::copy_from_slice(value.strip_prefix(b"counting ")?);
        Some(Self::Counting { next })
    }
}

/// Returns the key with the [`Progress`] of the total at `prefix`.
pub(crate) fn progress_key(prefix: &[u8]) -> Bytes {
    let id = &prefix[TOTALS.len()..TOTAL_PREFIX_BYTES - 1];
    [INCOMPLETE_TOTALS.as_bytes(), id].concat().into()
}

/// Reverses [`progress_key`].
pub(crate) fn total_prefix(progress_key: &[u8]) -> Bytes {
    let id = &progress_key[INCOMPLETE_TOTALS.len()..];
    [TOTALS.as_bytes(), id, b","].concat().into()
}

/// Returns the key that has a value while the total with the entry `key` is incomplete. The entry
/// means nothing until then. Returns `None` if `key` is no such entry.
pub fn incomplete_key_of(key: &[u8]) -> Option<Bytes> {
    let is_entry = is_total_key(key) && !key.starts_with(INCOMPLETE_TOTALS.as_bytes());
    (is_entry && key.len() >= TOTAL_PREFIX_BYTES).then(|| progress_key(key))
}

impl Total {
    /// Returns the start of the total's keys, which the group follows. It contains a digest of the
    /// definition, so a changed definition is a new total.
    pub fn key_prefix(&self) -> String {
        // A definition that is too large cannot be declared, so its prefix names no entries.
        let mut encoded = Vec::new();
        if self.write(&mut encoded).is_err() {
            encoded = format!("{self:?}").into_bytes();
        }

        let digest = sha256(&[b"total\0", &encoded]);
        format!("{TOTALS}{},", hex::encode(&digest.as_bytes()[..ID_BYTES]))
    }

    /// Returns the group of the `record` at `key`, and the amount that it contributes in smallest
    /// units. A summed field that is missing or has another type contributes 0. Returns `None` if
    /// the record is in no group or does not meet the condition. A total of [`Measure::Cells`] can
    /// have several groups for one record, so it needs [`Total::recount`].
    pub fn contribution(&self, key: &[u8], record: &[u8]) -> Option<(Bytes, i128)> {
        let fields = fields_of(record).unwrap_or_default();
        let (group, units) = self.measure_record(key, &fields)?;
        Some((group.into_owned().into(), units))
    }

    /// Like [`Total::contribution`], for a record that has been parsed.
    pub(crate) fn measure_record<'a>(
        &self,
        key: &'a [u8],
        fields: &[Field<'a>],
    ) -> Option<(Cow<'a, [u8]>, i128)> {
        let rest = key.strip_prefix(&self.source[..])?;
        let value_of = |name: &str| Some(fields.iter().find(|field| field.name == name)?.value);
        let bounded = |group: Cow<'a, [u8]>, units: i64| {
            (group.len() <= GROUP_BYTES_MAX).then_some((group, units.into()))
        };

        let (reference, condition) = match &self.measure {
            Measure::Sum {
                reference,
                condition,
                ..
            }
            | Measure::Count {
                reference,
                condition,
            } => (reference, condition.as_ref()),
            Measure::Writes { reference } => (reference, None),
            Measure::Cells(_) | Measure::References(_) => return None,
            Measure::Highest => {
                let digits = rest.iter().rev().take_while(|byte| byte.is_ascii_digit());
                let (group, digits) = rest.split_at(rest.len() - digits.count());
                return bounded(group.into(), str::from_utf8(digits).ok()?.parse().ok()?);
            }
        };

        if let Some((name, wanted)) = condition
            && string_in(value_of(name)?)? != *wanted
        {
            return None;
        }
        let group = match string_in(value_of(reference)?)? {
            Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
            Cow::Owned(text) => Cow::Owned(text.into_bytes()),
        };

        let Measure::Sum { field, places, .. } = &self.measure else {
            return bounded(group, 1);
        };
        // With amounts of 64 bits, no number of records can overflow the sum.
        let units = value_of(field).and_then(|number| units_of(number, *places)?.try_into().ok());
        bounded(group, units.unwrap_or(0))
    }

    /// Returns the entries that the total has if `records`, each with its key, are all that have
    /// ever been written.
    pub fn recount<'a>(
        &self,
        records: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
    ) -> BTreeMap<String, Bytes> {
        let mut shares = Shares::new();
        for (key, record) in records {
            if !key.starts_with(&self.source) {
                continue;
            }

            let fields = fields_of(record).unwrap_or_default();
            if let Measure::Cells(cells) = &self.measure {
                cells.add_record(&fields, 1, &mut shares);
            } else if let Some((group, units)) = self.measure_record(key, &fields) {
                let group = String::from_utf8_lossy(&group).into_owned();
                self.combine(shares.entry(group).or_default(), &Amounts::of(units));
            }
        }

        let prefix = self.key_prefix();
        shares.retain(|_, amounts| !amounts.is_zero());
        let entries = shares.iter();
        entries
            .map(|(key, amounts)| (format!("{prefix}{key}"), self.encode(amounts)))
            .collect()
    }

    /// Combines the `amounts` of an entry with those of further records.
    pub(crate) fn combine(&self, amounts: &mut Amounts, further: &Amounts) {
        if self.measure == Measure::Highest {
            amounts.total = amounts.total.max(further.total);
        } else {
            amounts.add(further);
        }
    }

    /// Returns the definition of the cells, unless each group has a single entry.
    pub fn cells(&self) -> Option<&Cells> {
        let Measure::Cells(cells) = &self.measure else {
            return None;
        };
        cells.is_divided().then_some(cells)
    }

    /// Returns the key of the entry with the months of `year` in one cell of `group`, or without a
    /// year that of the entry with the whole figure and the years.
    pub fn cell_key(&self, group: &str, values: &[&str], year: Option<&str>) -> String {
        let period = year.unwrap_or(ALL_YEARS);
        let cell = [&[group], values].concat().join(CELL_SEPARATOR);
        format!("{}{period},{cell}", self.key_prefix())
    }

    /// Returns the decimal places of the figures.
    pub fn places(&self) -> u8 {
        match &self.measure {
            Measure::Sum { places, .. } => *places,
            Measure::Cells(cells) => cells.places,
            Measure::Count { .. }
            | Measure::Writes { .. }
            | Measure::Highest
            | Measure::References(_) => 0,
        }
    }

    /// Returns the value of an entry, such as `{"total":12.50}` for 1,250 hundredths.
    pub fn to_value(&self, units: i128) -> Bytes {
        self.encode(&Amounts::of(units))
    }

    /// Returns the whole figure in the `value` of an entry, which can be [`ZERO_TOTAL`].
    pub fn from_value(&self, value: &[u8]) -> Option<i128> {
        Some(self.decode(value)?.total)
    }

    /// Returns the figure of each year or month in the `value` of an entry, unless it is zero.
    pub fn parts_of(&self, value: &[u8]) -> Option<BTreeMap<String, i128>> {
        Some(self.decode(value)?.parts)
    }

    pub(crate) fn encode(&self, amounts: &Amounts) -> Bytes {
        let mut value = String::from(r#"{"total":"#);
        self.push_number(amounts.total, &mut value);
        for (period, units) in &amounts.parts {
            value.extend([",\"", period.as_str(), "\":"]);
            self.push_number(*units, &mut value);
        }
        value.push('}');
        value.into()
    }

    fn push_number(&self, units: i128, out: &mut String) {
        let places = usize::from(self.places());
        let digits = format!("{:0width$}", units.unsigned_abs(), width = places + 1);
        let (whole, fraction) = digits.split_at(digits.len() - places);

        let sign = if units < 0 { "-" } else { "" };
        let point = if places > 0 { "." } else { "" };
        out.extend([sign, whole, point, fraction]);
    }

    pub(crate) fn decode(&self, value: &[u8]) -> Option<Amounts> {
        let fields = value.strip_prefix(br#"{"total":"#)?.strip_suffix(b"}")?;
        let mut fields = str::from_utf8(fields).ok()?.split(",\"");

        let mut amounts = Amounts::of(units_of(fields.next()?, self.places())?);
        for field in fields {
            let (period, number) = field.split_once("\":")?;
            let units = units_of(number, self.places())?;
            amounts.parts.insert(period.to_owned(), units);
        }
        Some(amounts)
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        require(self.places() <= PLACES_MAX, "a total has too many places")?;
        PREFIX.write(&self.source, out)?;

        let (kind, mut names, condition) = match &self.measure {
            Measure::Sum {
                reference,
                field,
                condition,
                ..
            } => (0, vec![reference, field], condition),
            Measure::Count {
                reference,
                condition,
            } => (1, vec![reference], condition),
            Measure::Writes { reference } => (2, vec![reference], &None),
            Measure::Highest => (3, Vec::new(), &None),
            Measure::Cells(cells) => {
                out.extend([4, cells.places, cells.condition.is_some().into()]);
                return cells.write(out);
            }
            Measure::References(reference) => {
                out.extend([5, 0, 0]);
                return reference.write(out);
            }
        };
        out.extend([kind, self.places(), condition.is_some().into()]);

        if let Some((name, wanted)) = condition {
            names.extend([name, wanted]);
        }
        for name in names {
            count(name.len())?;
            write_name(name, out);
        }
        Ok(())
    }

    pub(super) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let source = copy(cursor, PREFIX)?;
        let kind = cursor.u8()?;
        let places = cursor.u8()?;
        let has_condition = read_flag(cursor)?;

        let mut name = || read_name(cursor).map(str::to_owned);
        let mut measure = match (kind, places, has_condition) {
            (0, ..=PLACES_MAX, _) => Measure::Sum {
                reference: name()?,
                field: name()?,
                places,
                condition: None,
            },
            (1, 0, _) => Measure::Count {
                reference: name()?,
                condition: None,
            },
            (2, 0, false) => Measure::Writes { reference: name()? },
            (3, 0, false) => Measure::Highest,
            (4, ..=PLACES_MAX, _) => {
                let measure = Measure::Cells(Cells::read(cursor, places, has_condition)?);
                return Ok(Self { source, measure });
            }
            (5, 0, false) => {
                let measure = Measure::References(Reference::read(cursor)?);
                return Ok(Self { source, measure });
            }
            _ => return Err(unknown("kind of total", kind).into()),
        };

        if let Measure::Sum { condition, .. } | Measure::Count { condition, .. } = &mut measure
            && has_condition
        {
            *condition = Some((name()?, name()?));
        }
        Ok(Self { source, measure })
    }
}
