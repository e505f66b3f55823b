//! Chooses a type for each column of an ordinary CSV file, and converts rows to JSON objects.
//!
//! A type belongs to a whole column, so that a field has the same type in every entry. It is chosen
//! from all the cells. If most of them are numbers or dates, the others are reported as mistakes,
//! because one stray word must not silently turn a column of amounts into text.

use std::fmt;
use std::io::Read;
use std::str::FromStr;

use crate::date::{self, Order};
use crate::error::{Error, Problem};
use crate::reader::Options;
use crate::rows::{Header, Rows, field_name, tidy};
use crate::{json, number};

/// The keys that suggest a row of totals.
const TOTALS: [&str; 7] = [
    "total",
    "totals",
    "grand total",
    "sum",
    "summe",
    "gesamt",
    "totaal",
];

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A JSON string.
    Text,
    /// A JSON number with the digits of the cell.
    Number,
    /// A JSON string such as `2026-12-31`.
    Date,
    /// `true` or `false`.
    Boolean,
    /// Any JSON value.
    Json,
}

const KINDS: [(Kind, &str); 5] = [
    (Kind::Text, "text"),
    (Kind::Number, "number"),
    (Kind::Date, "date"),
    (Kind::Boolean, "boolean"),
    (Kind::Json, "json"),
];

impl FromStr for Kind {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = KINDS
            .iter()
            .find(|(_, name)| name.eq_ignore_ascii_case(text));
        let kind = found.map(|(kind, _)| *kind);
        kind.ok_or("a type is text, number, date, boolean or json")
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = KINDS.iter().find(|(kind, _)| kind == self);
        f.write_str(found.expect("every type has a name").1)
    }
}

pub(crate) fn boolean(cell: &str) -> Option<&'static str> {
    let mut words = ["true", "false"].into_iter();
    words.find(|word| word.eq_ignore_ascii_case(cell))
}

/// A cell and its line, for a message.
type Example = Option<(u64, String)>;

/// What the cells of one column look like.
#[derive(Default)]
struct Survey {
    filled: u64,
    numbers: u64,
    dates: u64,
    booleans: u64,
    has_code: bool,
    /// The numbers whose decimal sign is certainly a point, and certainly a comma.
    points: u64,
    commas: u64,
    /// The first number like `1.234`, and the first like `1,234` or `1 234`.
    unclear_point: Example,
    unclear_groups: Example,
    /// The dates that certainly start with the day, and certainly with the month.
    days_first: u64,
    months_first: u64,
    unclear_date: Example,
}

impl Survey {
    fn add(&mut self, line: u64, cell: &str) {
        self.filled += 1;
        if number::is_numeric(cell) {
            self.add_number(line, cell);
        } else if boolean(cell).is_some() {
            self.booleans += 1;
        } else {
            self.add_date(line, cell);
        }
    }

    fn add_number(&mut self, line: u64, cell: &str) {
        self.numbers += 1;
        self.has_code |= number::is_code(cell);
        if number::is_digits(cell) {
            return;
        }

        let example = || (line, cell.to_owned());
        match (number::parse(cell, '.'), number::parse(cell, ',')) {
            (Some(point), None) if point.has_fraction => self.points += 1,
            (None, Some(comma)) if comma.has_fraction => self.commas += 1,
            (Some(point), _) if point.has_fraction => {
                self.unclear_point.get_or_insert_with(example);
            }
            (Some(number), _) | (None, Some(number)) if number.is_grouped => {
                self.unclear_groups.get_or_insert_with(example);
            }
            _ => {}
        }
    }

    fn add_date(&mut self, line: u64, cell: &str) {
        match [Order::DayFirst, Order::MonthFirst].map(|order| date::parse(cell, order)) {
            [None, None] if !date::has_short_year(cell) => return,
            [Some(_), None] => self.days_first += 1,
            [None, Some(_)] => self.months_first += 1,
            [one, other] if one != other => {
                self.unclear_date.get_or_insert_with(|| (line, cell.into()));
            }
            _ => {}
        }

        self.dates += 1;
    }

    fn kind(&self) -> Kind {
        let is_most = |count: u64| 2 * count > self.filled;
        if is_most(self.numbers) && !self.has_code {
            Kind::Number
        } else if is_most(self.dates) {
            Kind::Date
        } else if is_most(self.booleans) {
            Kind::Boolean
        } else {
            Kind::Text
        }
    }

    /// Returns the decimal sign, or a cell that leaves it open.
    fn decimal(&self, may_have_commas: bool) -> Result<char, (u64, String)> {
        if self.commas > self.points {
            return Ok(',');
        }

        let unclear = match &self.unclear_groups {
            Some(example) => Some(example),
            None if may_have_commas => self.unclear_point.as_ref(),
            None => None,
        };
        match unclear {
            Some(example) if self.points == 0 => Err(example.clone()),
            Some(_) | None => Ok('.'),
        }
    }

    /// Returns the order of day and month, or a cell that leaves it open.
    fn order(&self) -> Result<Order, (u64, String)> {
        if self.months_first > self.days_first {
            return Ok(Order::MonthFirst);
        }

        match &self.unclear_date {
            Some(example) if self.days_first == 0 => Err(example.clone()),
            Some(_) | None => Ok(Order::DayFirst),
        }
    }
}

struct Column {
    index: usize,
    /// The name of its field.
    name: String,
    kind: Kind,
    is_stated: bool,
    decimal: char,
    order: Order,
}

/// The named columns of a file, sorted by name.
pub(crate) struct Columns {
    all: Vec<Column>,
    pub(crate) key_index: usize,
}

impl Columns {
    /// Reads all `rows` to choose the types that `options` do not state.
    pub(crate) fn survey(
        mut rows: Rows<impl Read>,
        header: &Header,
        options: &Options,
    ) -> Result<Self, Error> {
        let mut columns = Self::named(header, options)?;

        let mut surveys = Vec::from_iter(header.cells.iter().map(|_| Survey::default()));
        let mut totals_line = None;
        while rows.advance_below(header)? {
            if rows.has_swallowed_row(header.separator) {
                return Err(Problem::OpenQuote.at(rows.line));
            }

            for (survey, cell) in surveys.iter_mut().zip(rows.cells()) {
                if !cell.trim().is_empty() {
                    survey.add(rows.line, &tidy(cell));
                }
            }

            let key = rows.cell(columns.key_index).trim().trim_end_matches(':');
            let is_total = TOTALS.iter().any(|word| word.eq_ignore_ascii_case(key));
            totals_line = is_total.then_some(rows.line);
        }

        // Stating the type of the key column confirms that its cells are meant as they are.
        let key_column = columns
            .all
            .iter()
            .find(|column| column.index == columns.key_index);
        let is_confirmed = key_column.is_some_and(|column| column.is_stated);
        if let Some(line) = totals_line
            && !is_confirmed
        {
            return Err(Problem::Totals.at(line));
        }

        // Some programs put commas between cells even in a locale with a decimal comma.
        let may_have_commas =
            header.separator != b',' || surveys.iter().any(|survey| survey.commas > survey.points);
        for column in &mut columns.all {
            let survey = &surveys[column.index];
            if !column.is_stated && column.index != columns.key_index {
                column.kind = survey.kind();
            }
            column.choose_format(survey, may_have_commas, options)?;
        }
        Ok(columns)
    }

    fn named(header: &Header, options: &Options) -> Result<Self, Error> {
        let column = |(index, heading): (usize, &String)| Column {
            index,
            name: field_name(heading),
            kind: Kind::Text,
            is_stated: false,
            decimal: '.',
            order: Order::DayFirst,
        };
        let mut all = Vec::from_iter(header.cells.iter().enumerate().map(column));
        let index_of = |name: &str| {
            let wanted = field_name(name);
            let index = header
                .cells
                .iter()
                .position(|heading| field_name(heading) == wanted);
            index.ok_or_else(|| header.lacks(name))
        };

        let mut names = std::collections::BTreeSet::new();
        for column in &all {
            if !column.name.is_empty() && !names.insert(&column.name) {
                let name = column.name.clone();
                return Err(Problem::RepeatedColumn { name }.at(header.line));
            }
        }

        for (name, kind) in &options.types {
            let column = &mut all[index_of(name)?];
            column.name = name.clone();
            column.kind = *kind;
            column.is_stated = true;
        }

        all.retain(|column| !column.name.is_empty());
        all.sort_by(|one, other| one.name.cmp(&other.name));
        let key_index = index_of(&options.key_column)?;
        Ok(Self { all, key_index })
    }

    /// Lists the fields with their types, in the form that `--types` accepts.
    pub(crate) fn describe(&self) -> String {
        let mut columns = Vec::from_iter(&self.all);
        columns.sort_by_key(|column| column.index);
        let pairs = columns
            .iter()
            .map(|column| format!("{}={}", column.name, column.kind));
        Vec::from_iter(pairs).join(",")
    }

    /// Returns the current row as an object. An empty cell has no field.
    pub(crate) fn value(&self, rows: &Rows<impl Read>) -> Result<Vec<u8>, Problem> {
        let mut out = Vec::with_capacity(128);
        for column in &self.all {
            let cell = tidy(rows.cell(column.index));
            if !cell.is_empty() {
                json::push_name(&column.name, &mut out);
                column.push(&cell, &mut out)?;
            }
        }

        out.push(b'}');
        Ok(out)
    }
}

impl Column {
    fn choose_format(
        &mut self,
        survey: &Survey,
        may_have_commas: bool,
        options: &Options,
    ) -> Result<(), Error> {
        let column = self.name.clone();
        if self.kind == Kind::Number {
            self.decimal = match options.locale {
                Some(locale) => locale.decimal,
                None => survey
                    .decimal(may_have_commas)
                    .map_err(|(line, cell)| Problem::AmbiguousNumber { column, cell }.at(line))?,
            };
        } else if self.kind == Kind::Date {
            self.order = match options.locale.and_then(|locale| locale.order) {
                Some(order) => order,
                None => survey
                    .order()
                    .map_err(|(line, cell)| Problem::AmbiguousDate { column, cell }.at(line))?,
            };
        }
        Ok(())
    }

    fn push(&self, cell: &str, out: &mut Vec<u8>) -> Result<(), Problem> {
        let wrong = |expected| Problem::WrongType {
            column: self.name.clone(),
            cell: cell.to_owned(),
            expected,
        };

        if cell.contains('\0') {
            let column = self.name.clone();
            return Err(Problem::Control { column });
        }

        let is_stated_number = self.is_stated && self.kind == Kind::Number;
        if !is_stated_number && number::is_rounded(cell) {
            let column = self.name.clone();
            let cell = cell.to_owned();
            return Err(Problem::Rounded { column, cell });
        }

        match self.kind {
            Kind::Text => json::push_string(cell, out),
            Kind::Number => {
                let number = number::parse(cell, self.decimal);
                let number = number.ok_or_else(|| wrong(number::example(self.decimal)))?;
                out.extend_from_slice(number.json.as_bytes());
            }
            Kind::Date => {
                let expected = match self.order {
                    Order::DayFirst => "a date such as 2026-12-31 or 31/12/2026",
                    Order::MonthFirst => "a date such as 2026-12-31 or 12/31/2026",
                };
                let date = date::parse(cell, self.order).ok_or_else(|| wrong(expected))?;
                json::push_string(&date, out);
            }
            Kind::Boolean => {
                let word = boolean(cell).ok_or_else(|| wrong("true or false"))?;
                out.extend_from_slice(word.as_bytes());
            }
            Kind::Json => json::push_value(cell, out).map_err(|_| wrong("valid JSON"))?,
        }
        Ok(())
    }
}
