//! Finds the separator and the header of a table, and checks that rows fit the header.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::amount::is_amount;
use crate::declared;
use crate::error::{Error, Problem, shown};
use crate::export::{FIELD, is_export};
use crate::layout::{ColumnLayout, invalid};
use crate::options::Options;
use crate::row::{Row, Rows, field_name};
use crate::splitter::Splitter;
use crate::text::{Decoding, Text};

const SEPARATORS: [u8; 4] = *b",;\t|";
/// How many rows are searched for the header.
const HEADER_ROWS_MAX: usize = 50;
/// A line above the header has at most a label and a value.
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
    pub(crate) line: u64,
    pub(crate) cells: Vec<String>,
    /// The number of rows above it that are not empty.
    pub(crate) skipped: usize,
}

/// The most likely header under one separator.
struct Candidate {
    header: Header,
    /// The number of its cells that are not empty.
    width: usize,
    /// The first line that names the key's columns, which can be a title above the header.
    key_line: Option<u64>,
    /// The line of a row that is the header if this one is a wide title.
    rival_line: Option<u64>,
    /// A line above the header that has as many cells, and a number.
    data_line: Option<u64>,
}

/// Returns whether `row` has the layout's headings, or else names the columns that identify a row.
fn names_key(row: &Row, options: &Options) -> bool {
    let layout = &options.layout;
    if !layout.columns.is_empty() {
        let mut columns = layout.columns.iter().enumerate();
        return columns.all(|(index, column)| is_same_heading(row.cell(index), &column.heading));
    }

    let names = Vec::from_iter(row.cells().map(field_name));
    let has_column = |field: &str| declared::has_column(&names, field, options);
    if layout.lines.is_some() {
        let mut fields = options.row_fields().iter();
        return fields.all(|field| field.is_optional || has_column(&field.name));
    }
    if let Some(template) = options.template() {
        let is_given = |field: &str| {
            options.is_derived(field) || layout.constants.contains_key(field) || has_column(field)
        };
        return is_export(&names) || template.fields().all(is_given);
    }

    let exists = |name: &str| {
        names.contains(&field_name(name)) || names.contains(&field_name(&format!("{FIELD}{name}")))
    };
    options.key_names(exists).into_iter().all(exists)
}

/// Returns whether `row` is like `--,----`, which database clients print below the header.
fn is_dashes(row: &Row) -> bool {
    let is_dash = |c: char| matches!(c, '-' | '+' | ' ');
    row.cells().all(|cell| cell.chars().all(is_dash)) && row.cells().any(|cell| cell.contains("--"))
}

/// Compares headings without their case and spaces. It does not allocate, as it sees every cell.
fn is_same_heading(left: &str, right: &str) -> bool {
    fn letters(text: &str) -> impl Iterator<Item = char> {
        let visible = text.chars().filter(|c| !c.is_whitespace());
        visible.flat_map(char::to_lowercase)
    }
    letters(left).eq(letters(right))
}

impl Candidate {
    /// Returns the first of the widest rows that name the key's columns, or of all if none does.
    fn find(rows: &mut impl Rows, separator: Option<u8>, options: &Options) -> Option<Self> {
        let mut row = Row::default();
        let mut best: Option<Header> = None;
        let mut best_rank = (false, 0);
        let mut key_line = None;
        let mut rival_line = None;
        let mut first_data_lines = BTreeMap::new();

        // A sample can end within a row, so errors are left to the pass over the whole file.
        let stated_line = options.layout.header_row;
        for skipped in 0..stated_line.map_or(HEADER_ROWS_MAX, |line| line as usize) {
            if !rows.advance(&mut row).unwrap_or(false) {
                break;
            }
            if stated_line.is_some_and(|line| line != row.line) {
                continue;
            }

            let has_key = names_key(&row, options);
            if has_key && key_line.is_none() {
                key_line = Some(row.line);
            }
            let width = row.cells().filter(|cell| !cell.trim().is_empty()).count();
            let may_be_data = width > TITLE_CELLS_MAX || options.layout.lines.is_some();
            if may_be_data && row.cells().any(|cell| is_amount(cell.trim())) {
                first_data_lines.entry(width).or_insert(row.line);
            }

            // A row of data can be wider than the header, and have the key column's name in a cell.
            let is_settled = best_rank > (true, TITLE_CELLS_MAX);
            if (has_key, width) > best_rank && !is_settled {
                best_rank = (has_key, width);
                best = Some(Header {
                    separator,
                    line: row.line,
                    cells: row.cells().map(str::to_owned).collect(),
                    skipped,
                });
            } else if has_key
                && is_settled
                && let Some(header) = &best
                && skipped == header.skipped + 1
                && row.line > header.line + 1
                && !row.cells().eq(&header.cells)
            {
                rival_line = Some(row.line);
            }
        }

        let header = best?;
        let (_, width) = best_rank;
        Some(Self {
            data_line: first_data_lines
                .remove(&width)
                .filter(|line| *line < header.line),
            header,
            width,
            key_line,
            rival_line,
        })
    }

    fn into_header(self) -> Result<Header, Error> {
        let mut header = self.header;

        // Excel can add thousands of empty columns.
        let named = header
            .cells
            .iter()
            .rposition(|cell| !cell.trim().is_empty());
        header.cells.truncate(named.map_or(0, |last| last + 1));

        if let Some(other_line) = self.rival_line {
            return Err(Problem::TwoHeaders { other_line }.at(header.line));
        }
        if let Some(line) = self.data_line
            && self.key_line.is_some()
        {
            return Err(invalid(format!(
                "line {line} looks like data, but is above the header on line {}. Move it, or \
                 state the header row to skip it",
                header.line
            )));
        }
        let is_long = |cell: &String| cell.len() > HEADING_BYTES_MAX;
        if header.cells.len() > COLUMNS_MAX || header.cells.iter().any(is_long) {
            return Err(Problem::LargeHeader.at(header.line));
        }
        Ok(header)
    }
}

fn no_header(options: &Options) -> Error {
    match options.layout.header_row {
        Some(line) => invalid(format!("line {line} has no header")),
        None => Problem::Empty.into(),
    }
}

impl Header {
    /// Tries every separator on the start of a file, and returns the row that names the key.
    ///
    /// The separator that finds that name first is the right one. A wrong one ignores quotes, so it
    /// could find a wider table that somebody has hidden in a cell.
    pub(crate) fn of_text(sample: &str, options: &Options) -> Result<Self, Error> {
        let candidates = SEPARATORS.into_iter().filter_map(|separator| {
            let text = Text::new(sample.as_bytes(), Decoding::PLAIN);
            Candidate::find(
                &mut Splitter::new(text, separator),
                Some(separator),
                options,
            )
        });
        let best = candidates.min_by_key(|candidate| {
            (
                candidate.key_line.unwrap_or(u64::MAX),
                Reverse(candidate.width),
            )
        });

        // An open quote in the first row hides all rows.
        match best {
            Some(candidate) => candidate.into_header(),
            None if sample.contains('"') && options.layout.header_row.is_none() => {
                Err(Problem::OpenQuote.at(1))
            }
            None => Err(no_header(options)),
        }
    }

    /// Returns the row of a workbook's sheet that names the key.
    pub(crate) fn of_sheet(rows: &mut impl Rows, options: &Options) -> Result<Self, Error> {
        let candidate = Candidate::find(rows, None, options);
        candidate.ok_or_else(|| no_header(options))?.into_header()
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

    /// Reads the next row, and skips the header, its underline, its repetitions and the rows above.
    pub(crate) fn advance_below(&self, rows: &mut dyn Rows, row: &mut Row) -> Result<bool, Error> {
        while rows.advance(row)? {
            if let Some((first_line, last_line)) = row.misplaced_quotes
                && row.line >= self.line
            {
                return Err(Problem::MisplacedQuote { last_line }.at(first_line));
            }

            let is_underline = row.line == self.line + 1 && is_dashes(row);
            if row.line <= self.line || is_underline || self.is_repeated_in(row) {
                continue;
            }
            if self.is_changed_in(row) {
                let first_line = self.line;
                return Err(Problem::ChangedHeader { first_line }.at(row.line));
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// Returns whether `row` starts with the same headings in the same order.
    fn is_repeated_in(&self, row: &Row) -> bool {
        let width = self.cells.len();
        let mut pairs = row.cells().zip(&self.cells);
        width > 1
            && row.cell_count() >= width
            && pairs.all(|(cell, heading)| is_same_heading(cell, heading))
    }

    /// Returns whether `row` is a header with moved, added or missing columns. It must have the
    /// first heading, because others such as `2026` can also be data.
    fn is_changed_in(&self, row: &Row) -> bool {
        let is_filled = |cell: &&str| !cell.trim().is_empty();
        let Some(first) = self.cells.iter().map(String::as_str).find(is_filled) else {
            return false;
        };
        if !row.cells().any(|cell| is_same_heading(cell, first)) {
            return false;
        }

        let headings = self.cells.iter().map(String::as_str).filter(is_filled);
        let names: BTreeSet<String> = headings.map(field_name).collect();
        let cells = Vec::from_iter(row.cells().filter(is_filled).map(field_name));
        let shared: BTreeSet<&String> = cells.iter().filter(|cell| names.contains(*cell)).collect();
        shared.len() > 1 && shared.len() >= SHARED_HEADINGS_MIN.min(names.len()).min(cells.len())
    }

    /// Returns the problem that no column is called `name`.
    pub(crate) fn lacks(&self, name: &str) -> Problem {
        Problem::NoColumn {
            name: name.to_owned(),
            found: self.listed(),
        }
    }

    /// Returns the problem that no column has the field `name`, which the rulebook requires.
    pub(crate) fn lacks_field(&self, name: &str) -> Problem {
        Problem::MissingField {
            name: name.to_owned(),
            found: self.listed(),
        }
    }

    fn listed(&self) -> String {
        let found = self.cells.iter().take(20).map(|cell| shown(cell.trim()));
        Vec::from_iter(found).join(", ")
    }

    /// Fails if `row` lacks a column, or has text outside the named columns and those that only
    /// the layout describes, which are `numbered`.
    pub(crate) fn check_width(&self, row: &Row, numbered: &[usize]) -> Result<(), Problem> {
        let is_named = |index| {
            self.cells
                .get(index)
                .is_some_and(|heading: &String| !heading.trim().is_empty())
        };

        for (index, cell) in row.cells().enumerate() {
            if !is_named(index) && !cell.trim().is_empty() && !numbered.contains(&index) {
                let number = index + 1;
                let cell = cell.to_owned();
                let is_in_workbook = self.separator.is_none();
                return Err(Problem::UnnamedColumn {
                    number,
                    cell,
                    is_in_workbook,
                });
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
