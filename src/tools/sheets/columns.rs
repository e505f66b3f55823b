//! Applies the user's options to the columns of an ordinary table, and converts its rows to keys
//! and JSON objects.

use std::collections::BTreeSet;

use crate::column::{Column, Kind};
use crate::declared;
use crate::error::{Error, Problem, shown};
use crate::header::{COLUMNS_MAX, Header};
use crate::json;
use crate::options::{Options, Totals};
use crate::row::{Row, Rows, field_name, tidy};
use crate::splitter::check_swallowed;
use crate::survey::Survey;
use crate::totals::Detector;

/// Bounds the memory for the lines of skipped totals.
const TOTALS_MAX: usize = 1 << 20;
/// How many of those lines a note lists.
const LISTED_TOTALS_MAX: usize = 20;

/// The columns of a table.
pub(crate) struct Columns {
    /// All columns, in the order of the file.
    all: Vec<Column>,
    /// The indices of those that become fields, sorted by name.
    fields: Vec<usize>,
    keys: Vec<usize>,
    /// The indices of those that an option gives by their number.
    pub(crate) numbered: Vec<usize>,
    /// The lines of the rows of totals, in ascending order.
    total_lines: Vec<u64>,
    /// Whether release 0.4.0 stored other values for the same file and options.
    has_former_values: bool,
}

impl Columns {
    /// Reads all `rows` to choose what `options` do not state. Assumptions are added to `notes`.
    pub(crate) fn survey(
        rows: &mut impl Rows,
        header: &Header,
        options: &Options,
        notes: &mut Vec<String>,
    ) -> Result<Self, Error> {
        let mut columns = Self::named(header, options)?;
        let surveys = columns.read_all(rows, header, options)?;

        // Some programs put commas between cells even in a locale with a decimal comma.
        let may_have_commas =
            header.separator != Some(b',') || surveys.iter().any(Survey::has_decimal_commas);
        for (column, survey) in columns.all.iter_mut().zip(&surveys) {
            let is_key = column.is_key;
            if !is_key && !columns.fields.contains(&column.index) {
                continue;
            }

            if !column.is_stated && !is_key {
                column.kind = survey.kind();
                column.was_text = survey.was_text();
            } else if is_key
                && !column.is_confirmed
                && column.kind == Kind::Text
                && let Some((line, cell)) = survey.float_id()
            {
                // Dropping the fraction unasked would give other keys than earlier imports did.
                let column = column.name.clone();
                return Err(Problem::FloatKey { column, cell }.at(line));
            }
            column.choose_format(survey, may_have_commas)?;

            if column.kind == Kind::Number
                && options.locale.is_none()
                && let Some(cell) = survey.unexplained_point()
            {
                notes.push(describe_point(&column.name, cell, options));
            }
            if matches!(column.kind, Kind::Number | Kind::Integer)
                && options.locale.is_none()
                && let Some((_, cell)) = survey.unconfirmed_thousands()
            {
                notes.push(format!(
                    "{} in the column {} is read with a separator of thousands, because other \
                     cells have the other decimal sign",
                    shown(cell),
                    shown(&column.name)
                ));
            }
        }

        let has_date = |test: fn(&Survey) -> bool| {
            let mut pairs = columns.all.iter().zip(&surveys);
            pairs.any(|(column, survey)| column.kind == Kind::Date && test(survey))
        };
        if options.typed_space().is_none() {
            notes.push(format!("the types are {}", columns.describe()));
        }
        if has_date(|survey| survey.has_local_time) {
            let note = match (options.utc_offset, options.has_no_flags) {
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
        if options.totals == Totals::Skip && !columns.total_lines.is_empty() {
            notes.push(columns.describe_totals());
        }

        let is_former_command = header.separator.is_some()
            && options.typed_space().is_none()
            && columns.keys.len() == 1
            && options.utc_offset.is_none()
            && options.renamed.is_empty()
            && options.omitted.is_empty();
        let has_new_forms =
            has_date(|survey| survey.has_time) || columns.all.iter().any(|column| column.was_text);
        columns.has_former_values = is_former_command && has_new_forms;
        Ok(columns)
    }

    fn named(header: &Header, options: &Options) -> Result<Self, Error> {
        let headings = Vec::from_iter(header.cells.iter().map(|heading| field_name(heading)));
        let all_named = |name: &str| {
            let wanted = field_name(name);
            Vec::from_iter((0..headings.len()).filter(|index| headings[*index] == wanted))
        };

        // A column without a name of its own can be given by its number.
        let by_number = |name: &str| match name.parse::<usize>() {
            Ok(number @ 1..=COLUMNS_MAX) if all_named(name).is_empty() => Some(number - 1),
            Ok(_) | Err(_) => None,
        };
        let old_names = options.renamed.iter().map(|(name, _)| name);
        let given = old_names.chain(&options.omitted);
        let numbered = Vec::from_iter(given.filter_map(|name| by_number(name)));

        // A name that several columns share means those that are not given by their number.
        let meant_by = |name: &str| {
            let mut indices = all_named(name);
            if indices.iter().any(|index| !numbered.contains(index)) {
                indices.retain(|index| !numbered.contains(index));
            }
            indices
        };
        let index_of = |name: &str| match meant_by(name)[..] {
            [] => Err(Error::from(header.lacks(name))),
            [index] => Ok(index),
            _ => {
                let name = field_name(name);
                Err(Problem::RepeatedColumn { name }.at(header.line))
            }
        };

        let mut renamed = Vec::new();
        for (name, new_name) in &options.renamed {
            let index = by_number(name).map_or_else(|| index_of(name), Ok)?;
            renamed.push((index, new_name));
        }
        let mut omitted = Vec::new();
        for name in &options.omitted {
            let indices = by_number(name).map_or_else(|| meant_by(name), |index| vec![index]);
            if indices.is_empty() {
                return Err(header.lacks(name).into());
            }
            omitted.extend(indices);
        }

        let numbers = numbered.iter().map(|index| index + 1);
        let width = numbers.fold(headings.len(), usize::max);
        let mut all = Vec::from_iter((0..width).map(|index| {
            let name = headings.get(index).cloned().unwrap_or_default();
            Column::new(index, name, options)
        }));

        // The note about the types shows the new names, so `--types` accepts those first.
        for (name, kind) in &options.types {
            let by_new_name = renamed.iter().find(|(_, new_name)| *new_name == name);
            let index = match by_new_name {
                Some((index, _)) => *index,
                None => index_of(name)?,
            };
            let column = &mut all[index];
            column.name = name.clone();
            column.state(*kind);
            column.is_confirmed = true;
        }
        for (index, new_name) in renamed {
            all[index].name = new_name.clone();
        }

        let is_field = |index: &usize| !omitted.contains(index) && !all[*index].name.is_empty();
        let mut fields = Vec::from_iter((0..width).filter(is_field));

        let mut keys = Vec::new();
        if options.template().is_none() {
            for name in options.key_names(|name| !all_named(name).is_empty()) {
                keys.push(index_of(name)?);
            }
        }
        declared::apply(&mut all, &mut fields, &mut keys, header, options)?;
        for index in &keys {
            all[*index].is_key = true;
        }

        fields.sort_by_key(|index| &all[*index].name);
        let mut names = BTreeSet::new();
        for index in &fields {
            let name = all[*index].name.clone();
            if !names.insert(name.to_lowercase()) {
                return Err(Problem::RepeatedColumn { name }.at(header.line));
            }
        }

        Ok(Self {
            all,
            fields,
            keys,
            numbered,
            total_lines: Vec::new(),
            has_former_values: false,
        })
    }

    /// Finds the rows of totals, and returns a survey of the other rows for each column.
    fn read_all(
        &mut self,
        rows: &mut impl Rows,
        header: &Header,
        options: &Options,
    ) -> Result<Vec<Survey>, Error> {
        let mut surveys = Vec::from_iter(self.all.iter().map(Column::start_survey));
        let is_key_confirmed = self.keys.iter().all(|index| self.all[*index].is_confirmed);
        let mut detector = Detector::new(self.all.len(), self.keys.clone(), is_key_confirmed);

        // The detector must know which row is the last, so this reads one row ahead.
        let mut row = Row::default();
        let mut next = Row::default();
        let mut has_next = header.advance_below(rows, &mut next)?;
        while has_next {
            std::mem::swap(&mut row, &mut next);
            if let Some(separator) = header.separator {
                // If the rulebook gives the whole key, the first column stands in for it.
                check_swallowed(&row, separator, self.keys.first().copied().unwrap_or(0))?;
            }
            has_next = header.advance_below(rows, &mut next)?;

            if options.totals != Totals::Keep && detector.is_total(&row, !has_next) {
                if self.total_lines.len() == TOTALS_MAX {
                    return Err(Problem::Totals.at(row.line));
                }
                self.total_lines.push(row.line);
                continue;
            }

            for (index, survey) in surveys.iter_mut().enumerate() {
                let cell = tidy(row.cell(index));
                if !cell.is_empty() {
                    survey.add(row.line, &cell, row.origin(index));
                }
                if row.origin(index).is_number() {
                    survey.add_label(row.line, &cell, row.labels.get(&index));
                }
            }
        }
        Ok(surveys)
    }

    /// Lists the fields with their types, in the form that `--types` accepts.
    fn describe(&self) -> String {
        let columns = self.all.iter();
        let fields = columns.filter(|column| self.fields.contains(&column.index));
        let pairs = fields.map(|column| format!("{}={}", column.name, column.kind));
        Vec::from_iter(pairs).join(",")
    }

    fn describe_totals(&self) -> String {
        let listed = self.total_lines.iter().take(LISTED_TOTALS_MAX);
        let mut lines = Vec::from_iter(listed.map(u64::to_string)).join(", ");
        if let Some(others @ 1..) = self.total_lines.len().checked_sub(LISTED_TOTALS_MAX) {
            lines += &format!(" and {others} more");
        }
        format!("these lines are skipped as totals: {lines}")
    }

    pub(crate) fn is_total(&self, row: &Row) -> bool {
        self.total_lines.binary_search(&row.line).is_ok()
    }

    /// Returns the names of the columns that give the key.
    pub(crate) fn key_names(&self) -> impl Iterator<Item = &str> {
        self.keys.iter().map(|index| self.all[*index].name.as_str())
    }

    /// Returns the parts of the row's key, each after the name of its column.
    pub(crate) fn key_parts(&self, row: &Row) -> Result<Vec<(&str, String)>, Problem> {
        let mut parts = Vec::new();
        for index in &self.keys {
            let column = &self.all[*index];
            let cell = column.cell(row)?;
            let origin = row.origin(*index);

            // A date that is the whole key stays as it is written, as in earlier imports.
            let part = if cell.is_empty() {
                String::new()
            } else if column.kind == Kind::Integer {
                column.number(&cell, origin)?
            } else if column.kind == Kind::Date && self.keys.len() > 1 {
                column.date_text(&cell, origin)?
            } else {
                cell.into_owned()
            };
            parts.push((column.name.as_str(), part));
        }
        Ok(parts)
    }

    /// Returns the row's `key` with its parts as the file spells them, if [`tidy`] has changed more
    /// than the spaces around them.
    pub(crate) fn written_key(&self, row: &Row, key: &[u8], prefix: &str) -> Option<Vec<u8>> {
        let mut written: Option<String> = None;
        for index in &self.keys {
            let cell = row.cell(*index).trim();
            let tidied = tidy(cell);
            if tidied == cell {
                continue;
            }

            let whole = written.as_deref().or(str::from_utf8(key).ok())?;
            let (before, after) = whole.rsplit_once(&*tidied)?;
            written = Some(format!("{before}{cell}{after}"));
        }
        let written = written.filter(|written| written.starts_with(prefix));
        written.map(String::into_bytes)
    }

    /// Returns `row` as an object. An empty cell has no field.
    pub(crate) fn value(&self, row: &Row) -> Result<Vec<u8>, Problem> {
        self.object(row, |column, cell, out| {
            column.push(cell, row.origin(column.index), out)
        })
    }

    /// Returns the object that release 0.4.0 stored for `row`, if that can be another one.
    pub(crate) fn former_value(&self, row: &Row) -> Option<Vec<u8>> {
        if !self.has_former_values {
            return None;
        }
        self.object(row, Column::push_former).ok()
    }

    fn object(
        &self,
        row: &Row,
        push: impl Fn(&Column, &str, &mut Vec<u8>) -> Result<(), Problem>,
    ) -> Result<Vec<u8>, Problem> {
        let mut out = Vec::with_capacity(128);
        for index in &self.fields {
            let column = &self.all[*index];
            let cell = column.cell(row)?;
            if !cell.is_empty() {
                json::push_name(&column.name, &mut out);
                push(column, &cell, &mut out)?;
            }
        }

        if out.is_empty() {
            out.push(b'{');
        }
        out.push(b'}');
        Ok(out)
    }
}

/// Returns the note that the point in `cell`, such as `1.250`, is assumed to be a decimal point.
fn describe_point(column: &str, cell: &str, options: &Options) -> String {
    let advice = if options.has_no_flags {
        ""
    } else {
        ". A file in which points separate thousands needs a locale, such as --locale de-DE"
    };
    format!(
        "the point in {} in the column {} is read as a decimal point{advice}",
        shown(cell),
        shown(column)
    )
}
