//! Looks through all rows of a table before any becomes an entry.

use std::collections::BTreeSet;
use std::io::{Read, Seek};

use crate::column::{Column, Kind};
use crate::columns::Columns;
use crate::delimited::swallows_rows;
use crate::error::{Doubt, Error, Problem};
use crate::evidence::Evidence;
use crate::header::Header;
use crate::layout::invalid;
use crate::options::{Options, Subtotals};
use crate::row::Row;
use crate::skip::{Patterns, Skipped, pattern_of};
use crate::subtotals::{Detector, Verdict};
use crate::table::Table;

/// The evidence from all rows, and the rows that the user has decided to skip.
pub(crate) struct Findings {
    pub(crate) evidence: Vec<Evidence>,
    subtotals: Detector,
    /// The first line and column in which a stray quote may have made one cell of several rows.
    stray_quote: Option<(u64, usize)>,
    /// The fewest cells that a row has.
    narrowest: usize,
    patterns: Patterns,
    lines: BTreeSet<u64>,
}

impl Findings {
    /// Reads `table`, completes the layout of `options`, and returns the table from its start.
    pub(crate) fn of<R: Read + Seek>(
        table: Table<R>,
        is_new_layout: bool,
        options: &mut Options,
    ) -> Result<(Self, Table<R>), Error> {
        let columns = Columns::new(options).all;
        let lines = BTreeSet::from_iter(options.skip_like.iter().copied());
        let mut table = add_patterns(table, lines, &columns, &mut options.layout.skip)?;

        let mut found = Self {
            evidence: columns.iter().map(Evidence::new).collect(),
            subtotals: Detector::new(&columns),
            stray_quote: None,
            narrowest: usize::MAX,
            patterns: Patterns::new(&options.layout.skip)?,
            lines: options.layout.skip_lines.iter().copied().collect(),
        };
        found.read(&mut table, &columns, options)?;

        let is_typed = options.typed_space().is_some();
        for (column, evidence) in columns.iter().zip(&found.evidence) {
            let layout = &mut options.layout.columns[column.index];
            if !is_typed && is_open(column) {
                layout.kind = evidence.stored_kind();
                layout.plain = layout.kind.is_some();
            }
            evidence.settle(column, is_new_layout, layout);
        }

        // The next file can have its subtotals on other lines, so the layout gets their patterns.
        let mut lines = BTreeSet::new();
        if options.totals == Some(Subtotals::Skip) {
            lines.extend(found.subtotals.clear_lines());
        }
        let table = add_patterns(table.rewound()?, lines, &columns, &mut options.layout.skip)?;
        Ok((found, table))
    }

    fn read(
        &mut self,
        table: &mut Table<impl Read>,
        columns: &[Column],
        options: &Options,
    ) -> Result<(), Error> {
        let mut unseen_lines = self.lines.clone();
        let skipped = &mut Skipped::default();

        // The detector must know which row is the last, so this reads one row ahead.
        let mut row = Row::default();
        let mut next = Row::default();
        let mut has_next = table.advance(&mut next, skipped)?;
        while has_next {
            std::mem::swap(&mut row, &mut next);
            self.stray_quote = self
                .stray_quote
                .or_else(|| stray_quote(&row, &table.header, columns));
            has_next = table.advance(&mut next, skipped)?;

            if unseen_lines.remove(&row.line) || self.patterns.matches(&row) {
                self.subtotals.end_section();
                continue;
            }
            self.narrowest = self.narrowest.min(row.cell_count());
            for (column, evidence) in columns.iter().zip(&mut self.evidence) {
                evidence.add(column, &row);
            }
            if !options.layout.keep_totals {
                self.subtotals.add(&row, !has_next);
            }
        }

        self.subtotals.finish();
        unseen_lines
            .first()
            .map_or(Ok(()), |line| Err(no_row(*line)))
    }

    /// Fails if the table could be read in two ways, and only the user knows which is meant.
    pub(crate) fn check(&self, columns: &Columns) -> Result<(), Error> {
        if let Some((line, index)) = self.stray_quote {
            let column = columns.all[index].name.clone();
            return Err(Problem::SwallowedRows { column }.at(line));
        }

        let mut types = Vec::new();
        let mut example = None;
        for (column, evidence) in columns.all.iter().zip(&self.evidence) {
            let is_text = column.kind == Kind::Text && !column.is_confirmed;
            if column.is_key && is_text && evidence.has_float_ids() {
                return Err(Doubt::FloatKey
                    .about(&column.name, &evidence.example)
                    .into());
            }
            if is_open(column)
                && let Some(kind) = evidence.other_kind()
            {
                types.push(format!("{}={kind}", column.name));
                example = example.or(Some(evidence.example.clone()));
            }
        }

        let types = types.join(",");
        example.map_or(Ok(()), |cell| {
            Err(Problem::UnknownTypes { cell, types }.into())
        })
    }

    /// Fails if a separator within a cell may have pushed an empty cell beyond the `header`. Some
    /// programs end every row with a separator.
    pub(crate) fn check_end(&self, row: &Row, header: &Header) -> Result<(), Problem> {
        let cells = row.cell_count();
        let columns = header.width;
        let is_wide = header.separator.is_some() && cells > columns.max(self.narrowest);
        if is_wide && row.cell(cells - 1).trim().is_empty() {
            return Err(Problem::WideRow { cells, columns });
        }
        Ok(())
    }

    /// Returns why `row` is skipped, if it is.
    ///
    /// # Errors
    ///
    /// Fails if it may be a subtotal, and the user has not said how to treat it.
    pub(crate) fn reason_to_skip(
        &self,
        row: &Row,
        options: &Options,
    ) -> Result<Option<&'static str>, Problem> {
        if self.lines.contains(&row.line) || self.patterns.matches(row) {
            return Ok(Some("on request"));
        }
        let Some(verdict) = self.subtotals.verdict(row) else {
            return Ok(None);
        };
        let is_clear = verdict == Verdict::Clear;
        if is_clear && options.totals == Some(Subtotals::Skip) {
            return Ok(Some("as a subtotal"));
        }
        Err(Problem::Subtotal { is_clear })
    }
}

/// Returns whether neither the rulebook nor the layout gives the type of a field's `column`.
fn is_open(column: &Column) -> bool {
    column.is_field() && !column.is_key && !column.is_stated
}

/// A stated type confirms a cell with several lines.
fn stray_quote(row: &Row, header: &Header, columns: &[Column]) -> Option<(u64, usize)> {
    let has_break = |column: &Column| !column.is_confirmed && row.cell(column.index).contains('\n');
    let index = columns.iter().position(has_break)?;
    swallows_rows(row, header.separator?, header.cells.len()).then_some((row.line, index))
}

/// Adds the patterns of the rows on these `lines`, and returns the table from its start.
fn add_patterns<R: Read + Seek>(
    mut table: Table<R>,
    mut lines: BTreeSet<u64>,
    columns: &[Column],
    patterns: &mut Vec<Vec<String>>,
) -> Result<Table<R>, Error> {
    let mut added = BTreeSet::new();
    let mut row = Row::default();
    while let Some(&line) = lines.first() {
        if !table.advance(&mut row, &mut Skipped::default())? {
            return Err(no_row(line));
        }
        if lines.remove(&row.line) {
            added.insert(pattern_of(&row, columns));
        }
    }

    patterns.retain(|pattern| !added.contains(pattern));
    patterns.extend(added);
    Ok(table.rewound()?)
}

fn no_row(line: u64) -> Error {
    invalid(format!("line {line} has no row to skip"))
}
