//! Finds the header of a table, and checks that rows fit it.
//!
//! The header is the row with the most known headings. Those are the names and labels of the
//! rulebook's fields, the columns that the options name, or the headings of a saved layout. The
//! separator of a CSV file is the one that finds this row.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::amount::is_amount;
use crate::delimited::Csv;
use crate::error::{Error, Problem, shown};
use crate::export::is_export;
use crate::layout::{ColumnLayout, invalid};
use crate::notation::find_field;
use crate::options::Options;
use crate::row::{Row, Rows, field_name};
use crate::text::{Encoding, Text};

/// The earlier one wins a tie, because commas are the most common inside cells.
const SEPARATORS: [u8; 4] = *b"\t;|,";
/// How many rows are searched for the header.
const HEADER_ROWS_MAX: usize = 50;
/// A line above the header usually has at most a label and a value.
const TITLE_CELLS_MAX: usize = 2;
/// A row of data can have a heading or two in its cells, but hardly this many.
const SHARED_HEADINGS_MIN: usize = 3;
pub(crate) const COLUMNS_MAX: usize = 1000;
/// Every value repeats the names of its fields, so a long name would multiply the size of a file.
pub(crate) const HEADING_BYTES_MAX: usize = 512;

/// The row that names the columns.
pub(crate) struct Header {
    /// `None` in a workbook.
    pub(crate) separator: Option<u8>,
    /// It is 0 in a file without headings, whose `cells` are all empty.
    pub(crate) line: u64,
    pub(crate) cells: Vec<String>,
    /// The number of its cells, with the empty ones at its end.
    pub(crate) width: usize,
    /// Whether the user has stated its line, or it has known headings and no figures.
    pub(crate) is_certain: bool,
}

/// A row that may be the header.
struct Candidate {
    row: Row,
    /// The number of its cells that are known headings, and of those that are not empty.
    known: usize,
    filled: usize,
    has_figure: bool,
}

/// Returns the first rows. A sample can end within a row, so only an error in the first one counts.
fn candidates(rows: &mut impl Rows, options: &Options) -> Result<Vec<Candidate>, Error> {
    let is_figure = |cell: &str| {
        is_amount(cell) || cell.contains(char::is_numeric) && !cell.contains(char::is_alphabetic)
    };
    let stated_line = options.layout.header_row.filter(|line| *line > 0);

    let mut found = Vec::new();
    let mut row = Row::default();
    while found.len() < HEADER_ROWS_MAX {
        match rows.advance(&mut row) {
            Ok(true) if stated_line > Some(row.line) => {}
            Ok(true) if stated_line.is_none_or(|line| line == row.line) => {
                let has_figure = row.filled().any(is_figure);
                let filled = row.filled().count();
                found.push(Candidate {
                    known: count_known(&row, options),
                    filled,
                    has_figure,
                    row: std::mem::take(&mut row),
                });
            }
            Err(error) if found.is_empty() => return Err(error),
            Ok(_) | Err(_) => break,
        }
    }
    Ok(found)
}

fn best_of(rows: &[Candidate]) -> Option<&Candidate> {
    rows.iter().min_by_key(|row| {
        // A row of data can be wider than the header, and have a heading in one of its cells.
        let width = match row.known {
            0 => row.filled,
            _ => row.filled.min(TITLE_CELLS_MAX + 1),
        };
        let is_title = row.known == 0 && row.filled == 1;
        Reverse((row.known, !row.has_figure && !is_title, width))
    })
}

/// Says how well the separator that gives these `rows` fits. A wrong one ignores quotes, so it
/// could find a table that somebody has hidden in a cell, but not above the real header.
fn rank(rows: &[Candidate], options: &Options) -> Option<(usize, Reverse<u64>, usize)> {
    let best = best_of(rows)?;
    if best.known == 0 || options.layout.header_row == Some(0) {
        let split_rows = rows.iter().filter(|row| row.filled > 1);
        return Some((0, Reverse(0), split_rows.count()));
    }
    let first = rows.iter().find(|other| other.known == best.known)?;
    Some((best.known, Reverse(first.row.line), best.filled))
}

fn width_of(rows: &[Candidate]) -> usize {
    let widths = rows.iter().map(|candidate| candidate.row.cell_count());
    widths.fold(0, usize::max)
}

fn count_known(row: &Row, options: &Options) -> usize {
    let columns = &options.layout.columns;
    if !columns.is_empty() {
        let pairs = row.cells().zip(columns);
        let same = pairs.filter(|(cell, column)| is_same_heading(cell, &column.heading));
        return same.filter(|(cell, _)| !cell.trim().is_empty()).count();
    }

    let names = Vec::from_iter(row.filled().take(COLUMNS_MAX).map(field_name));
    if is_export(&names) {
        return names.len();
    }

    let mut stated = Vec::from_iter(options.key_column.split(','));
    stated.push(&options.key_column);
    stated.extend(options.renamed.iter().map(|(name, _)| name.as_str()));
    stated.extend(options.types.iter().map(|(name, _)| name.as_str()));
    stated.extend(options.omitted.iter().map(String::as_str));
    // A column's number would also match a cell of data.
    stated.retain(|name| name.parse::<usize>().is_err());

    let is_known = |name: &&String| {
        let is_stated = stated.iter().any(|other| is_same_heading(name, other));
        is_stated
            || name.len() <= HEADING_BYTES_MAX && find_field(options.row_fields(), name).is_some()
    };
    BTreeSet::from_iter(names.iter().filter(is_known)).len()
}

/// Compares headings without their case and spaces. It does not allocate, as it sees every row.
fn is_same_heading(left: &str, right: &str) -> bool {
    fn letters(text: &str) -> impl Iterator<Item = char> {
        let visible = text.chars().filter(|c| !c.is_whitespace());
        visible.flat_map(char::to_lowercase)
    }
    letters(left).eq(letters(right))
}

impl Header {
    /// Returns the header of a CSV file that starts with `sample`.
    pub(crate) fn of_text(sample: &str, options: &Options) -> Result<Self, Error> {
        let starts = SEPARATORS.into_iter().map(|separator| {
            let text = Text::new(sample.as_bytes(), Encoding::default());
            (
                separator,
                candidates(&mut Csv::new(text, separator), options),
            )
        });

        // A single column fits every separator, and then the layout's or the usual one applies.
        let usual = options.layout.separator.unwrap_or(',');
        let best = starts.min_by_key(|(separator, found)| {
            let found = found.as_deref().unwrap_or_default();
            let is_usual = width_of(found) == 1 && char::from(*separator) == usual;
            Reverse((rank(found, options), is_usual))
        });
        let (separator, found) = best.expect("there are separators");
        Self::among(&found?, Some(separator), options)
    }

    pub(crate) fn of_sheet(rows: &mut impl Rows, options: &Options) -> Result<Self, Error> {
        Self::among(&candidates(rows, options)?, None, options)
    }

    fn among(rows: &[Candidate], separator: Option<u8>, options: &Options) -> Result<Self, Error> {
        let stated_line = options.layout.header_row;
        let best = best_of(rows).ok_or_else(|| match stated_line {
            Some(line @ 1..) => invalid(format!("line {line} has no header")),
            Some(0) | None => Problem::Empty.into(),
        })?;
        let line = stated_line.unwrap_or(best.row.line);

        // Excel can add thousands of empty columns.
        let mut cells = Vec::from_iter(best.row.cells().map(str::to_owned));
        while cells.pop_if(|cell| cell.trim().is_empty()).is_some() {}
        if line == 0 {
            cells = vec![String::new(); width_of(rows)];
        }
        if cells.len() > COLUMNS_MAX || cells.iter().any(|cell| cell.len() > HEADING_BYTES_MAX) {
            return Err(Problem::LargeHeader.at(best.row.line));
        }

        if stated_line.is_none() && best.known == 0 && best.has_figure {
            return Err(Problem::NoHeader.at(rows[0].row.line));
        }
        let can_be_title = best.filled <= TITLE_CELLS_MAX && options.layout.lines.is_none();
        let mut above = rows.iter().take_while(|other| other.row.line < line);
        if !can_be_title
            && let Some(data) = above.find(|other| other.has_figure && other.filled == best.filled)
        {
            return Err(Problem::DataAboveHeader { header_line: line }.at(data.row.line));
        }

        Ok(Self {
            separator,
            line,
            width: cells.len().max(best.row.cell_count()),
            cells,
            is_certain: stated_line.is_some() || best.known > 0 && !best.has_figure,
        })
    }

    /// Fails unless the headings are those of `columns`, in the same order.
    pub(crate) fn check_headings(&self, columns: &[ColumnLayout]) -> Result<(), Error> {
        for index in 0..columns.len().max(self.cells.len()) {
            let found = self.cells.get(index).map_or("", String::as_str);
            let expected = columns.get(index).map_or("", |column| &column.heading);
            if field_name(found) != field_name(expected) {
                let reason = format!(
                    "it has the heading {}, but the file has {}",
                    shown(expected),
                    shown(found)
                );
                return Err(Error {
                    line: Some(self.line),
                    column: Some(index),
                    ..invalid(reason)
                });
            }
        }
        Ok(())
    }

    /// Returns why `row`, which is not the header itself, has no data.
    pub(crate) fn reason_to_skip(&self, row: &Row) -> Option<&'static str> {
        if row.line < self.line {
            return Some("as a title");
        }

        // Database clients print a row like `--,----` below the header.
        let is_dashes = |cell: &str| cell.chars().all(|c| matches!(c, '-' | '+' | ' '));
        if row.line == self.line + 1
            && row.cells().all(is_dashes)
            && row.cells().any(|cell| cell.contains("--"))
        {
            return Some("as an underline");
        }

        let width = self.cells.len();
        let mut pairs = row.cells().zip(&self.cells);
        let is_repeated = width > 1
            && row.cell_count() >= width
            && pairs.all(|(cell, heading)| is_same_heading(cell, heading));
        is_repeated.then_some("as a repeated header")
    }

    /// Returns whether `row` is a header with moved, added or missing columns. It must have the
    /// first heading, because others such as `2026` can also be data.
    pub(crate) fn is_changed_in(&self, row: &Row) -> bool {
        let headings = self.cells.iter().filter(|cell| !cell.trim().is_empty());
        let first = headings.clone().next();
        if !first.is_some_and(|first| row.cells().any(|cell| is_same_heading(cell, first))) {
            return false;
        }

        let names = BTreeSet::from_iter(headings.map(|heading| field_name(heading)));
        let cells = Vec::from_iter(row.filled().map(field_name));
        let shared = BTreeSet::from_iter(cells.iter().filter(|cell| names.contains(*cell)));
        shared.len() > 1 && shared.len() >= SHARED_HEADINGS_MIN.min(names.len()).min(cells.len())
    }

    /// Returns the problem that no column is called `name`.
    pub(crate) fn lacks(&self, name: &str) -> Problem {
        Problem::NoColumn {
            name: name.to_owned(),
            found: self.listed(),
        }
    }

    /// Returns the first headings, for a message.
    pub(crate) fn listed(&self) -> String {
        let found = self.cells.iter().take(20).map(|cell| shown(cell.trim()));
        Vec::from_iter(found).join(", ")
    }

    /// Fails if `row` lacks a column, or has text outside the named columns and those that only
    /// the layout describes, which are `numbered`.
    pub(crate) fn check_width(&self, row: &Row, numbered: &[usize]) -> Result<(), Problem> {
        let is_named = |index| {
            let heading: Option<&String> = self.cells.get(index);
            heading.is_some_and(|heading| !heading.trim().is_empty()) || numbered.contains(&index)
        };

        for (index, cell) in row.cells().enumerate() {
            if !is_named(index) && !cell.trim().is_empty() {
                let number = index + 1;
                let cell = cell.to_owned();
                return Err(Problem::UnnamedColumn { number, cell });
            }
        }

        // A workbook does not store the empty cells at the end of a row.
        let cells = row.cell_count();
        let columns = self.cells.len();
        if self.separator.is_some() && (cells..columns).any(is_named) {
            return Err(Problem::ShortRow { cells, columns });
        }
        Ok(())
    }
}
