//! Looks through all rows of a table, to propose the forms of its columns and the rows to skip.
//!
//! No guess reaches a value except through the layout. If the user's layout has columns, their
//! forms stay as they are, and the rows are only searched for reasons to refuse them.

use std::collections::BTreeSet;

use crate::column::Kind;
use crate::columns::Columns;
use crate::error::{Error, Problem, shown};
use crate::header::Header;
use crate::layout::invalid;
use crate::options::{Options, Totals};
use crate::row::{Row, Rows, tidy};
use crate::skip::{Patterns, pattern_of};
use crate::splitter::check_swallowed;
use crate::survey::Survey;
use crate::totals::{Detector, Verdict};

/// Bounds the memory for the lines and the patterns of totals.
const TOTALS_MAX: usize = 1 << 20;
/// How many skipped rows the notes show.
const LISTED_LINES_MAX: usize = 200;
/// This is enough to recognise a column by one of its cells.
const EXAMPLE_CHARS_MAX: usize = 60;

/// What one pass over the rows has found.
#[derive(Default)]
pub(crate) struct Findings {
    surveys: Vec<Survey>,
    /// The first cell of each column that is not empty.
    pub(crate) examples: Vec<String>,
    /// The lines that look like totals and that the layout does not skip, in ascending order.
    pub(crate) total_lines: Vec<u64>,
    /// The patterns of the further rows that the user has asked to skip.
    pub(crate) patterns: BTreeSet<Vec<String>>,
    skipped_notes: Vec<String>,
    skipped_count: usize,
}

impl Findings {
    pub(crate) fn of(
        rows: &mut dyn Rows,
        header: &Header,
        options: &Options,
    ) -> Result<Self, Error> {
        let Columns { all, keys, .. } = Columns::new(options);
        let skipped = Patterns::new(&options.layout.skip)?;
        let mut wanted_lines = BTreeSet::from_iter(&options.skip_like);
        let is_key_confirmed = keys.iter().all(|index| all[*index].is_confirmed);
        let mut detector = Detector::new(all.len(), keys.clone(), is_key_confirmed);
        let mut found = Self {
            surveys: all
                .iter()
                .map(|column| Survey::new(column.is_stated.then_some(column.kind)))
                .collect(),
            examples: vec![String::new(); all.len()],
            ..Self::default()
        };

        // The detector must know which row is the last, so this reads one row ahead.
        let mut row = Row::default();
        let mut next = Row::default();
        let mut has_next = header.advance_below(rows, &mut next)?;
        while has_next {
            std::mem::swap(&mut row, &mut next);
            if let Some(separator) = header.separator {
                // If the rulebook gives the whole key, the first column stands in for it.
                check_swallowed(&row, separator, keys.first().copied().unwrap_or(0))?;
            }
            has_next = header.advance_below(rows, &mut next)?;

            let is_wanted = wanted_lines.remove(&row.line);
            if skipped.matches(&row) {
                detector.end_section();
                found.skipped_count += 1;
                if found.skipped_count <= LISTED_LINES_MAX {
                    let cells = row.cells().filter(|cell| !cell.is_empty());
                    let text = shown(&Vec::from_iter(cells).join(" | "));
                    found
                        .skipped_notes
                        .push(format!("line {} is skipped: {text}", row.line));
                }
            } else if is_wanted {
                detector.end_section();
                found.patterns.insert(pattern_of(&row, &all));
            } else if !options.layout.keep_totals
                && let verdict @ (Verdict::Doubtful | Verdict::Total) =
                    detector.judge(&row, !has_next)
            {
                if found.total_lines.len() == TOTALS_MAX {
                    return Err(Problem::Totals.at(row.line));
                }
                found.total_lines.push(row.line);
                if options.totals == Some(Totals::Skip) && verdict == Verdict::Total {
                    found.patterns.insert(pattern_of(&row, &all));
                }
            } else {
                found.add(&row);
            }
        }

        match wanted_lines.first() {
            Some(line) => Err(invalid(format!("line {line} has no row to skip"))),
            None => Ok(found),
        }
    }

    fn add(&mut self, row: &Row) {
        for (index, survey) in self.surveys.iter_mut().enumerate() {
            let cell = tidy(row.cell(index));
            if !cell.is_empty() {
                survey.add(row.line, &cell, row.origin(index));
            }
            if row.origin(index).is_number() && cell != "0" {
                survey.add_label(row.labels.get(&index));
            }
            if self.examples[index].is_empty() {
                self.examples[index] = cell.chars().take(EXAMPLE_CHARS_MAX).collect();
            }
        }
    }

    /// Writes the type and the form that each column seems to have into the layout of `options`.
    pub(crate) fn propose(&self, header: &Header, options: &mut Options, notes: &mut Vec<String>) {
        // Some programs put commas between cells even in a locale with a decimal comma.
        let may_have_commas =
            header.separator != Some(b',') || self.surveys.iter().any(Survey::has_decimal_commas);
        let is_typed = options.typed_space().is_some();

        for (column, survey) in Columns::new(options).all.iter().zip(&self.surveys) {
            let is_open = !column.is_stated && !column.is_key;
            let kind = if is_open { survey.kind() } else { column.kind };
            let proposed = &mut options.layout.columns[column.index];
            if is_open || kind != Kind::Text {
                proposed.unit.clone_from(&survey.unit);
                proposed.needs_unit = survey.needs_unit;
            }
            if is_open && !is_typed && kind != Kind::Text {
                proposed.kind = Some(kind);
                proposed.plain = true;
            }

            if kind == Kind::Date {
                proposed.has_times = survey.has_local_time;
                if column.layout.order.is_none() {
                    proposed.order = survey.order();
                }
            } else if matches!(kind, Kind::Number | Kind::Integer)
                && column.layout.decimal.is_none()
            {
                // Programs write plain numbers with three decimal places, but `1.250 €` is
                // formatted for people, and `1.000` is an unlikely way to write the integer 1.
                let may_be_integer = kind == Kind::Integer || is_open && is_typed;
                proposed.decimal =
                    survey.decimal(may_have_commas || survey.unit.is_some() || may_be_integer);
                if proposed.decimal.is_some() && column.is_field() {
                    notes.extend(describe_decimal(&column.name, survey, options));
                }
            }
        }
    }

    /// Fails if all keys are like `101.0`. Only the user knows whether the fraction belongs to
    /// them.
    pub(crate) fn check_keys(&self, columns: &Columns) -> Result<(), Error> {
        for (column, survey) in columns.all.iter().zip(&self.surveys) {
            if column.is_key
                && !column.is_confirmed
                && column.kind == Kind::Text
                && let Some((line, cell)) = survey.float_id()
            {
                let column = column.name.clone();
                return Err(Problem::FloatKey { column, cell }.at(line));
            }
        }
        Ok(())
    }

    /// Adds what the layout does to this file, for the user to check.
    pub(crate) fn describe(&self, columns: &Columns, options: &Options, notes: &mut Vec<String>) {
        let surveys = &self.surveys;
        let has_date = |test: fn(&Survey) -> bool| {
            let mut pairs = columns.all.iter().zip(surveys);
            pairs.any(|(column, survey)| {
                column.is_field() && column.kind == Kind::Date && test(survey)
            })
        };
        if options.typed_space().is_none() {
            let fields = columns.all.iter().filter(|column| column.is_field());
            let types =
                Vec::from_iter(fields.map(|column| format!("{}={}", column.name, column.kind)));
            notes.push(format!("the types are {}", types.join(",")));
        }
        if options.offset().is_some() && has_date(|survey| survey.has_local_time) {
            let note = match (&options.utc_offset, options.has_no_flags) {
                (None, false) => {
                    Some("times are read as UTC. If they are local times, add --utc-offset")
                }
                (None, true) => Some("times are read as UTC"),
                (Some(_), true) => Some("times are read in your time zone"),
                (Some(_), false) => None,
            };
            notes.extend(note.map(str::to_owned));
        }
        if has_date(|survey| survey.has_short_year) {
            notes.push("years of two digits are read as 1970 to 2049".into());
        }

        notes.extend_from_slice(&self.skipped_notes);
        if let Some(others @ 1..) = self.skipped_count.checked_sub(LISTED_LINES_MAX) {
            notes.push(format!("{others} more lines are skipped"));
        }
    }
}

/// Returns a note if the proposed decimal sign rests on little evidence.
fn describe_decimal(column: &str, survey: &Survey, options: &Options) -> Option<String> {
    if let Some((_, cell)) = survey.unconfirmed_thousands() {
        return Some(format!(
            "{} in the column {} is read with a separator of thousands, because other cells have \
             the other decimal sign",
            shown(cell),
            shown(column)
        ));
    }

    let cell = survey.unexplained_point()?;
    let advice = if options.has_no_flags {
        ""
    } else {
        ". A file in which points separate thousands needs a locale, such as --locale de-DE"
    };
    Some(format!(
        "the point in {} in the column {} is read as a decimal point{advice}",
        shown(cell),
        shown(column)
    ))
}
