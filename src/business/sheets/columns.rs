//! Converts the rows of a table to keys and JSON objects, as its layout says.

use std::collections::BTreeSet;

use consortium_rulebook::Field;

use crate::column::{Column, Kind};
use crate::declared::is_required;
use crate::error::{Error, Problem, shown};
use crate::header::Header;
use crate::layout::{ColumnLayout, invalid};
use crate::options::Options;
use crate::row::{Row, tidy};
use crate::{json, record};

/// The columns of a table.
pub(crate) struct Columns {
    /// All columns, in the order of the file.
    pub(crate) all: Vec<Column>,
    /// The indices of those that become fields, sorted by name.
    fields: Vec<usize>,
    pub(crate) keys: Vec<usize>,
    /// The indices of those that have no heading, but may have cells.
    pub(crate) numbered: Vec<usize>,
}

impl Columns {
    pub(crate) fn new(options: &Options) -> Self {
        let layout = &options.layout;
        let mut all = Vec::new();
        let mut keys = Vec::from_iter(layout.key_columns.iter().map(|number| number - 1));
        let mut numbered = Vec::new();
        for (index, stated) in layout.columns.iter().enumerate() {
            let is_own =
                |field: &&Field| !stated.omit && stated.field.as_ref() == Some(&field.name);
            let declared = options.row_fields().iter().find(is_own);
            let mut column = Column::new(index, stated.clone(), declared, options);

            if declared.is_some() && layout.lines.is_none() && options.is_in_key(&column.name) {
                keys.push(index);
            }
            column.is_key = keys.contains(&index);
            if stated.heading.is_empty() && (stated.omit || column.is_field()) {
                numbered.push(index);
            }
            all.push(column);
        }

        let mut fields = Vec::from_iter((0..all.len()).filter(|index| all[*index].is_field()));
        fields.sort_by_key(|index| &all[*index].name);
        Self {
            all,
            fields,
            keys,
            numbered,
        }
    }

    /// Fails unless the layout gives a key and each required field, and no field twice.
    pub(crate) fn check(&self, header: &Header, options: &Options) -> Result<(), Error> {
        let layout = &options.layout;
        let declared = options.fields();
        let is_needed =
            |field: &Field| !options.allows_partial_rows || options.is_in_key(&field.name);
        let mut columns = Vec::from_iter(self.fields.iter().map(|index| &self.all[*index].name));
        let mut constants = Vec::from_iter(layout.constants.keys());

        let Some(lines) = &layout.lines else {
            if self.keys.is_empty() && options.template().is_none() {
                return Err(header.lacks(&options.key_column).into());
            }
            columns.extend(constants);
            return check_names(&columns, declared, is_needed, header);
        };

        if options.row_fields().is_empty() {
            return Err(invalid(format!(
                "{} is not a field with lines",
                shown(lines)
            )));
        }
        let has_key = options.template().is_some() || layout.constants.contains_key(record::KEY);
        if !has_key || !self.keys.is_empty() {
            return Err(invalid(
                "the record's key must come from the rulebook or the constant \"key\"",
            ));
        }
        check_names(&columns, options.row_fields(), |_| true, header)?;

        constants.retain(|name| !is_only_key(name, options));
        constants.push(lines);
        check_names(&constants, declared, is_needed, header)
    }

    /// Returns the index of the column that a problem calls `name`.
    pub(crate) fn index_of(&self, name: &str) -> Option<usize> {
        let mut used = self.fields.iter().chain(&self.keys).copied();
        used.find(|index| self.all[*index].name == name)
    }

    /// Returns the names and the headings of the columns that give the key.
    pub(crate) fn key_names(&self) -> impl Iterator<Item = &str> {
        let columns = self.keys.iter().map(|index| &self.all[*index]);
        columns.flat_map(|column| [column.name.as_str(), &column.layout.heading])
    }

    /// Returns the parts of the row's key, each after the name of its column.
    pub(crate) fn key_parts(&self, row: &Row) -> Result<Vec<(&str, String)>, Problem> {
        let mut parts = Vec::new();
        for index in &self.keys {
            let column = &self.all[*index];
            let cell = column.cell(row)?;

            // A date that is the whole key stays as it is written.
            let is_converted =
                column.kind == Kind::Integer || column.kind == Kind::Date && self.keys.len() > 1;
            let part = if is_converted {
                let json = column.read(row)?.unwrap_or_default();
                json.trim_matches('"').to_owned()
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

    /// Returns `row` as an object that starts with the `constants`. An empty cell has no field.
    pub(crate) fn value(&self, row: &Row, constants: &str) -> Result<Vec<u8>, Problem> {
        let mut out = constants.to_owned();
        for index in &self.fields {
            let column = &self.all[*index];
            if let Some(json) = column.read(row)? {
                json::push_field(&column.name, &json, &mut out);
            }
        }
        Ok(json::finish(out))
    }
}

/// Returns an unfinished JSON object with the layout's constants.
pub(crate) fn constants(options: &Options) -> Result<String, Problem> {
    let mut out = String::new();
    for (name, text) in &options.layout.constants {
        let text = tidy(text);
        if text.is_empty() || is_only_key(name, options) {
            continue;
        }

        let layout = ColumnLayout {
            field: Some(name.clone()),
            ..ColumnLayout::default()
        };
        let column = Column::new(0, layout, options.field(name), options);
        json::push_field(name, &column.json(&text, false)?, &mut out);
    }
    Ok(out)
}

/// Returns whether the constant `name` is the key of a record with lines, and not a field.
fn is_only_key(name: &str, options: &Options) -> bool {
    let space = options.typed_space();
    name == record::KEY
        && options.layout.lines.is_some()
        && space.is_some_and(|space| space.key.is_none() && space.field(name).is_none())
}

/// Compares the `names` that an object gets with its `declared` fields, if it has any.
fn check_names(
    names: &[&String],
    declared: &[Field],
    is_needed: impl Fn(&Field) -> bool,
    header: &Header,
) -> Result<(), Error> {
    for field in declared {
        if is_required(field) && is_needed(field) && !names.contains(&&field.name) {
            let name = field.name.clone();
            let found = header.listed();
            return Err(Problem::MissingField { name, found }.at(header.line));
        }
    }

    let fields = Vec::from_iter(declared.iter().map(|field| field.name.as_str()));
    let mut seen = BTreeSet::new();
    for name in names.iter().copied().cloned() {
        if !fields.is_empty() && !fields.contains(&name.as_str()) {
            let fields = fields.join(", ");
            return Err(Problem::UndeclaredColumn { name, fields }.at(header.line));
        }
        if !seen.insert(name.to_lowercase()) {
            return Err(Problem::RepeatedColumn { name }.at(header.line));
        }
    }
    Ok(())
}
