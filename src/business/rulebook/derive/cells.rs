//! Compiles the totals that add up lines or have cells: how a rule reads a cell, and the rules that
//! give each record one.
//!
//! A cell is read with `get` and the ordinary operations on maps, so members, clients and test
//! cases need no second evaluator. Like all generated text, this must not change.

use std::collections::BTreeSet;

use consortium_records::unstable::{
    ALL_YEARS, CELL_SEPARATOR, CELL_VALUE_CHARS_MAX, CELL_YEARS, Cells, Measure, TOTAL_LINES_MAX,
};

use super::SpaceTotal;
use crate::compile::{Generated, RuleKind, each_line, literal, rule, unless_absent};
use crate::field::Field;
use crate::figures::Figure;
use crate::space::Space;

/// The cell and the months that an expression asks for. Each part is an expanded expression.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    /// The value of each field in `per`.
    pub(crate) values: Vec<String>,
    pub(crate) period: Period,
}

/// The months of a cell that are added up. The argument is a date, or a month such as `2027-01`.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) enum Period {
    #[default]
    All,
    InMonth(String),
    UpToMonth(String),
}

impl Selection {
    /// Returns the expression for the selected figure of the record `name`, as the function
    /// `lookup` sees it, or why the selection does not fit the total.
    pub(crate) fn read(
        &self,
        declared: &SpaceTotal,
        lookup: &str,
        name: &str,
    ) -> Result<String, String> {
        self.check(declared)?;
        let prefix = declared.total.key_prefix();
        if declared.total.cells().is_none() {
            return Ok(format!("{lookup}({} + {name}).total", literal(&prefix)));
        }

        let mut cell = name.to_owned();
        for value in &self.values {
            cell += &format!(" + {} + ({value})", literal(CELL_SEPARATOR));
        }
        let start = literal(&format!("{prefix}{ALL_YEARS},"));
        let years = format!("{lookup}({start} + {cell})");
        let (Period::InMonth(date) | Period::UpToMonth(date)) = &self.period else {
            return Ok(format!("{years}.total"));
        };

        // `addDays` fails for a text that is no month, which could otherwise select any parts.
        let year = format!("({date}).substring(0, 4)");
        let first_day = format!("addDays(({date}).substring(0, 7) + \"-01\", 0)");
        let months = format!("{lookup}({} + {year} + \",\" + {cell})", literal(&prefix));
        if matches!(self.period, Period::InMonth(_)) {
            let is_in_month = format!("{first_day}.startsWith(_part)");
            return Ok(sum_of_parts(&months, &is_in_month));
        }

        // The name `total` is sorted after every year and month.
        Ok(format!(
            "({} + {})",
            sum_of_parts(&years, &format!("_part < {year}")),
            sum_of_parts(&months, &format!("_part <= {first_day}"))
        ))
    }

    /// Checks that this selects one cell of the formula `figure`.
    pub(crate) fn check_figure(&self, figure: &Figure) -> Result<(), String> {
        let name = &figure.name;
        if self.period != Period::All && !figure.has_months {
            return Err(format!(
                "{name} has no months, because it uses a total without them, or a field that is \
                 not fixed"
            ));
        }
        if self.values.len() != figure.choices.len() {
            let indexes = "[VALUE]".repeat(figure.choices.len());
            return Err(format!("read the figure {name} as {name}{indexes}"));
        }
        Ok(())
    }

    /// Returns what this selects from a total in a formula, which may have no cells of its own.
    pub(crate) fn of_input(&self, declared: &SpaceTotal) -> Self {
        let mut selection = self.clone();
        selection.values.truncate(declared.per.len());
        selection
    }

    fn check(&self, declared: &SpaceTotal) -> Result<(), String> {
        let name = &declared.name;
        if self.period != Period::All && declared.month.is_none() {
            return Err(format!("the total {name} is not kept per month"));
        }
        if self.values.len() == declared.per.len() {
            return Ok(());
        }

        let indexes = String::from_iter(declared.per.iter().map(|field| format!("[{field}]")));
        let mut message = format!("read the total {name} as {name}{indexes}");
        if declared.month.is_some() {
            message += ", which .inMonth(DATE) or .upToMonth(DATE) can follow";
        }
        Err(message)
    }
}

fn sum_of_parts(entry: &str, condition: &str) -> String {
    format!("[{entry}].map(_entry, _entry.map(_part, {condition}, _entry[_part]).sum()).sum()")
}

/// Returns the rules without which a record of `space` could escape a total of one of `spaces`,
/// because the members have no cell for it.
pub(crate) fn fitting_rules(spaces: &[Space], space: &Space) -> Vec<Generated> {
    let mut rules = Vec::new();
    for declared in spaces.iter().flat_map(|other| &other.totals) {
        if let Measure::Cells(cells) = &declared.total.measure
            && declared.source == space.name
        {
            add_fitting_rules(cells, space, &mut rules);
        }
    }

    // Totals often share their fields.
    let mut messages = BTreeSet::new();
    rules.retain(|rule| messages.insert(rule.message.clone()));
    rules
}

fn add_fitting_rules(cells: &Cells, space: &Space, rules: &mut Vec<Generated>) {
    if let Some(lines) = &cells.lines {
        let demand = format!("must have at most {TOTAL_LINES_MAX} lines");
        let condition = |value: &str| format!("size({value}) <= {TOTAL_LINES_MAX}");
        rules.push(fitting_rule(space, lines, &demand, condition));
    }

    for path in std::iter::once(&cells.reference).chain(&cells.per) {
        let demand = format!("must have at most {CELL_VALUE_CHARS_MAX} characters, and no U+001F");
        let separator = literal(CELL_SEPARATOR);
        let condition = |value: &str| {
            format!("size({value}) <= {CELL_VALUE_CHARS_MAX} && !{value}.contains({separator})")
        };
        rules.push(fitting_rule(space, path, &demand, condition));
    }

    if let Some(path) = &cells.month {
        let (first, last) = CELL_YEARS.into_inner();
        let demand = format!("must be in the years {first} to {last}");
        let condition =
            |value: &str| format!("{value} >= \"{first}-01-01\" && {value} <= \"{last}-12-31\"");
        rules.push(fitting_rule(space, path, &demand, condition));
    }
}

fn fitting_rule(
    space: &Space,
    path: &str,
    demand: &str,
    condition: impl Fn(&str) -> String,
) -> Generated {
    let (field, column) = space.field_at(path).expect("a total's fields are declared");
    let test = |record: &str, tested: &Field| {
        let value = format!("{record}.{}", tested.name);
        unless_absent(record, tested, &condition(&value))
    };

    let (label, expression) = match column {
        Some(column) => (
            format!("{} in {}", column.name, field.name),
            each_line(field, &test("l", column)),
        ),
        None => (field.name.clone(), test("new", field)),
    };
    let message = format!("{label} {demand}");
    rule(RuleKind::Type, Some(field), message, &expression)
}

impl Space {
    /// Returns the field of the record that `path` names. If the path has the form `lines.kind`,
    /// it also returns that field of the lines.
    pub fn field_at(&self, path: &str) -> Option<(&Field, Option<&Field>)> {
        let Some((lines, name)) = path.split_once('.') else {
            return Some((self.field(path)?, None));
        };

        let field = self.field(lines)?;
        let column = field.columns().iter().find(|column| column.name == name)?;
        Some((field, Some(column)))
    }
}
