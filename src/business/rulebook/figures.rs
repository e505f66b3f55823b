//! Works out the figures of a record: its totals, and the formulas over them.
//!
//! The members store only sums and counts. A reader collects those of a record in a [`Tally`],
//! whether it has read them from the ledger, from a proof, or by counting the records of a past
//! time. [`Space::figures_of`] then gives every interface the same names and digits.
//!
//! Invariants:
//! - A figure that lacks an input has no value. Enforced by `values_for`.
//! - A formula has the value that a rule finds under its name. Tested by
//!   `a_rule_sees_the_figure_that_a_reader_gets`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_rules::unstable::Scalar;

use crate::derive::{Fields, SpaceTotal};
use crate::field::{Field, Kind, title_of};
use crate::private::{PrivateRule, PrivateWrite, View};
use crate::rulebook::Rulebook;
use crate::space::Space;
use crate::tally::{Month, Tally};

/// The most cells of one figure that become columns. Those of a larger one are shown only if they
/// have an amount.
const COLUMNS_MAX: usize = 64;

/// The name and the digits of each figure of a record. A figure has no digits if it is not known.
/// A formula that has no result, for example because it divides by zero, is left out.
pub type Figures = Vec<(String, Option<String>)>;

/// A total, or a formula over the totals of its record.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Figure {
    /// The name, which no field of the space has.
    pub name: String,
    /// The name for people, if the rulebook states one.
    pub label: Option<String>,
    /// The unit, which a formula inherits if it only adds and subtracts figures of one unit.
    pub unit: Option<String>,
    /// The decimal places, unless a formula can give any number of them.
    pub places: Option<u8>,
    /// For each field that chooses one of its cells, the values that the rulebook lists.
    pub choices: Vec<Vec<String>>,
    /// Whether it can be read up to a month, because its totals have months and its fields stay.
    pub has_months: bool,
    /// The names of the sums and counts that it uses.
    pub totals: BTreeSet<String>,
    /// The names of the record's own fields that it uses.
    pub fields: BTreeSet<String>,
    pub(crate) formula: Option<FigureFormula>,
}

#[derive(Clone, Debug)]
pub(crate) struct FigureFormula {
    /// The text as its author wrote it.
    pub(crate) source: String,
    /// The text, in which the formulas that it uses have been replaced with their own.
    pub(crate) pieces: Vec<Piece>,
    /// The expression, which finds each name as a field of `new`.
    pub(crate) value: PrivateRule,
}

#[derive(Clone, Debug)]
pub(crate) enum Piece {
    Text(String),
    /// A sum, a count or a field.
    Name(String),
}

/// Joins `pieces`, and replaces each name with the result of `meaning`.
pub(crate) fn join(
    pieces: &[Piece],
    mut meaning: impl FnMut(&str) -> Result<String, String>,
) -> Result<String, String> {
    let mut joined = String::new();
    for piece in pieces {
        match piece {
            Piece::Text(text) => joined += text,
            Piece::Name(name) => joined += &meaning(name)?,
        }
    }
    Ok(joined)
}

impl Figure {
    /// Returns the formula as its author wrote it, unless this is a sum or a count.
    pub fn source(&self) -> Option<&str> {
        Some(&self.formula.as_ref()?.source)
    }

    /// Returns the formula in parentheses, with the result of `meaning` in place of each name.
    pub(crate) fn substitute(
        &self,
        meaning: impl FnMut(&str) -> Result<String, String>,
    ) -> Result<String, String> {
        let formula = self.formula.as_ref();
        join(&formula.expect("only a formula has names").pieces, meaning)
    }

    /// Returns a field for each column that every record has, such as `balance` or `balance.eur`.
    pub fn columns(&self) -> Vec<Field> {
        let kind = match self.places {
            Some(0) => Kind::Integer,
            places => Kind::Decimal { places },
        };

        let mut columns = Vec::new();
        for cell in self.listed_cells() {
            let mut column = Field::new(&self.name_of(&cell), kind.clone());
            column.unit.clone_from(&self.unit);
            column.label.clone_from(&self.label);
            if !cell.is_empty() {
                let title = title_of(&self.name, self.label.as_deref());
                column.label = Some(format!("{title}: {}", cell.join(", ")));
            }
            columns.push(column);
        }
        columns
    }

    /// Returns the figure's digits for these `values` of its names, unless its formula fails.
    fn digits_for(&self, values: &Fields) -> Option<String> {
        let Some(formula) = &self.formula else {
            return values.get(&self.name).map(str::to_owned);
        };
        let Some(Scalar::Number(digits)) = formula.evaluate(values) else {
            return None;
        };
        Some(padded(digits, self.places.unwrap_or(0)))
    }

    /// Returns the cells that follow from the rulebook alone.
    fn listed_cells(&self) -> Vec<Vec<String>> {
        if self.choices.iter().map(Vec::len).product::<usize>() > COLUMNS_MAX {
            return Vec::new();
        }

        let mut cells = vec![Vec::new()];
        for choices in &self.choices {
            let mut longer = Vec::new();
            for cell in &cells {
                for choice in choices {
                    longer.push([cell.clone(), vec![choice.clone()]].concat());
                }
            }
            cells = longer;
        }
        cells
    }

    /// Any value but a plain word is quoted, so that two cells never have the same name.
    fn name_of(&self, cell: &[String]) -> String {
        let is_plain = |letter: char| letter.is_alphanumeric() || matches!(letter, '_' | '-');
        let mut name = self.name.clone();
        for value in cell {
            name.push('.');
            if !value.is_empty() && value.chars().all(is_plain) {
                name += value;
            } else {
                // The desk's parameters separate names with these two characters.
                let quoted = serde_json::Value::from(value.as_str()).to_string();
                name += &quoted.replace(':', "\\u003a").replace(',', "\\u002c");
            }
        }
        name
    }
}

/// What the figures of one record are computed from.
struct Inputs<'a> {
    space: &'a Space,
    /// The fields that the reader can see.
    fields: Fields,
    tally: &'a Tally,
    month: Option<Month>,
}

impl Inputs<'_> {
    /// Returns the value of each name that `figure` uses in one cell, if all are known.
    fn values_for(&self, figure: &Figure, cell: &[String]) -> Option<Fields> {
        let mut values = Fields::parse(b"{}");
        for name in &figure.totals {
            values.set(name, &self.total(name, cell)?);
        }
        for name in &figure.fields {
            values.set(name, self.fields.filled(name)?);
        }
        Some(values)
    }

    fn total(&self, name: &str, cell: &[String]) -> Option<String> {
        let declared = self.space.total(name)?;
        let units = self.tally.units_of(declared, cell, self.month)?;
        let entry = Fields::parse(&declared.total.to_value(units));
        entry.get("total").map(str::to_owned)
    }
}

impl FigureFormula {
    /// Returns `None` if the formula fails, for example because it divides by zero.
    pub(crate) fn evaluate(&self, values: &Fields) -> Option<Scalar> {
        let write = PrivateWrite {
            new: View::Value {
                json: values.to_json(),
                hidden: BTreeSet::new(),
            },
            ..PrivateWrite::default()
        };
        self.value.value(&write).ok()?.ok()
    }
}

/// Adds zeros to a number that has fewer than `places` decimals.
pub(crate) fn padded(digits: String, places: u8) -> String {
    if places == 0 || digits.contains(['e', 'E']) {
        return digits;
    }
    let (whole, fraction) = digits.split_once('.').unwrap_or((&digits, ""));
    format!("{whole}.{fraction:0<width$}", width = usize::from(places))
}

impl Space {
    /// Returns the figures of `record` in the order of the rulebook, with one for each cell. With a
    /// `month`, it returns only those that have months, as they are at the end of that month.
    pub fn figures_of(&self, record: &View, tally: &Tally, month: Option<Month>) -> Figures {
        let json = match record {
            View::Value { json, .. } => &json[..],
            View::Absent | View::Unknown => &[],
        };
        let inputs = Inputs {
            space: self,
            fields: Fields::parse(json),
            tally,
            month,
        };

        let mut figures = Figures::new();
        for figure in &self.figures {
            if month.is_some() && !figure.has_months {
                continue;
            }

            let mut cells = figure.listed_cells();
            let mut further = BTreeSet::new();
            for name in &figure.totals {
                further.extend(tally.cells_of(name));
            }
            further.retain(|cell| cell.len() == figure.choices.len() && !cells.contains(cell));
            cells.extend(further.into_iter().cloned());

            // Without this, a figure whose cells are not known would look as if it had none.
            if cells.is_empty() && figure.totals.iter().any(|name| tally.lacks(name)) {
                figures.push((figure.name.clone(), None));
            }
            for cell in cells {
                let name = figure.name_of(&cell);
                let Some(values) = inputs.values_for(figure, &cell) else {
                    figures.push((name, None));
                    continue;
                };
                if let Some(digits) = figure.digits_for(&values) {
                    figures.push((name, Some(digits)));
                }
            }
        }
        figures
    }

    /// Returns the total or the formula to which the figure or the column `name` belongs.
    pub fn figure(&self, name: &str) -> Option<&Figure> {
        let name = name.split('.').next()?;
        self.figures.iter().find(|figure| figure.name == name)
    }

    /// Returns the formula over totals that has this name.
    pub(crate) fn formula_total(&self, name: &str) -> Option<&Figure> {
        self.figure(name).filter(|figure| figure.formula.is_some())
    }

    /// Returns the sums and the counts that `figure` uses.
    pub fn totals_in<'a>(&'a self, figure: &'a Figure) -> impl Iterator<Item = &'a SpaceTotal> {
        figure.totals.iter().filter_map(|name| self.total(name))
    }
}

impl Rulebook {
    /// Returns the keys in `space` whose figures a write of `key` can change. `record` is the new
    /// value, if there is one. Returns `None` if the figures of any record may have changed.
    pub fn figures_changed_by(
        &self,
        space: &Space,
        key: &[u8],
        record: Option<&[u8]>,
    ) -> Option<BTreeSet<Bytes>> {
        let mut keys = BTreeSet::new();
        if key.starts_with(&space.prefix) {
            keys.insert(Bytes::copy_from_slice(key));
        }

        let mut references = BTreeMap::new();
        for declared in &space.totals {
            if key.starts_with(&declared.total.source) {
                references.insert(&declared.reference, self.space(&declared.source));
            }
        }
        for (reference, source) in references {
            // The write does not show to which record the old version has referred.
            if !source.keeps(reference) {
                return None;
            }
            let fields = Fields::parse(record?);
            let group: String = serde_json::from_str(fields.get(reference)?).ok()?;
            keys.insert([&space.prefix, group.as_bytes()].concat().into());
        }
        Some(keys)
    }
}
