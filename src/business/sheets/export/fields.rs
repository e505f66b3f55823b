//! Writes the fields of JSON values into columns, and reads such an export back.
//!
//! Different entries can give a field different types, so each cell shows its own type. Numbers and
//! truth values are bare, text that could pass for one of them has an apostrophe, and everything
//! else is `json:` followed by its JSON. A value that does not fit the columns stays in one cell.
//!
//! People who edit an export do not follow these conventions, so a declared type takes precedence.

use std::collections::{BTreeMap, BTreeSet};

use consortium_rulebook::Field;

use crate::cells::{JSON, TRUNCATED, Writer, recover, unmarked};
use crate::column::Kind;
use crate::declared::column_kind;
use crate::error::{Doubt, Error, Problem};
use crate::header::{HEADING_BYTES_MAX, Header};
use crate::json::{self, Object};
use crate::notation::Notation;
use crate::number::{self, DIGITS_MAX};
use crate::options::Options;
use crate::reader::Entry;
use crate::row::{Origin, Row, field_name};
use crate::words::boolean;

/// The columns of an export before those of the fields.
pub const HEADINGS: [&str; 8] = [
    "key", "version", "height", "time", "signer", "client", "state", "value",
];
/// The same for an export that can have records with private fields.
pub const RECORD_HEADINGS: [&str; 10] = [
    "key",
    "version",
    "height",
    "time",
    "signer",
    "client",
    "state",
    "hidden_fields",
    "breach",
    "value",
];
/// The start of the heading of a field, which keeps a field from posing as the `signer` column.
pub(crate) const FIELD: &str = "value.";
/// Any writer can invent fields, and must not be able to make every row arbitrarily wide.
const FIELDS_MAX: usize = 256;

/// The fields that have a column in an export.
#[derive(Debug, Default)]
pub struct Fields(BTreeSet<String>);

impl Fields {
    /// Adds columns for the fields of `value`, if it is an object and all of them fit.
    pub fn learn(&mut self, value: &[u8]) {
        let Some(object) = object_in(value) else {
            return;
        };

        let new = object.keys().filter(|name| !self.0.contains(*name)).count();
        // Apostrophes can double the length of a heading.
        let is_fit = |name: &String| {
            2 * (FIELD.len() + name.len()) <= HEADING_BYTES_MAX && !name.contains(char::is_control)
        };
        if new > 0 && self.0.len() + new <= FIELDS_MAX && object.keys().all(is_fit) {
            self.0.extend(object.into_keys());
        }
    }

    /// Writes the headings of the fields.
    pub fn write_headings(&self, writer: &mut Writer) {
        for name in &self.0 {
            writer.text(&format!("{FIELD}{name}"), false);
        }
    }

    /// Writes the column `value`, followed by the columns of the fields.
    pub fn write(&self, value: &[u8], writer: &mut Writer) {
        let object = if self.0.is_empty() {
            None
        } else {
            object_in(value)
        };
        let object = object.filter(|object| object.keys().all(|name| self.0.contains(name)));

        writer.cell(if object.is_some() { b"" } else { value });
        for name in &self.0 {
            match object.as_ref().and_then(|object| object.get(name)) {
                Some(field) => writer.json(field.get()),
                None => writer.verbatim(""),
            }
        }
    }
}

/// Returns the fields of `value`, if it has some and an import would accept them.
fn object_in(value: &[u8]) -> Option<Object<'_>> {
    let object = json::fields(value);
    if object.is_empty() || json::of_object(&object).is_err() {
        return None;
    }
    Some(object)
}

impl Writer {
    /// Adds the JSON value `field` so that its type shows. A number gets the locale's decimal sign.
    pub fn json(&mut self, field: &str) {
        let is_control = |c: char| c.is_control() && !matches!(c, '\t' | '\n');
        let digits = || field.bytes().filter(u8::is_ascii_digit).count();

        if field.starts_with('"')
            && let Ok(text) = serde_json::from_str::<String>(field)
            && !text.is_empty()
            && !text.contains(is_control)
            && !text.ends_with(TRUNCATED)
        {
            let is_typed = number::is_numeric(&text) || boolean(&text).is_some();
            self.text(&text, is_typed || text.starts_with(JSON));
        } else if boolean(field).is_some() {
            self.verbatim(field);
        } else if field.bytes().all(|byte| b"-.0123456789".contains(&byte))
            && digits() <= DIGITS_MAX
        {
            let decimal = self.locale.decimal.to_string();
            self.verbatim(field.replace('.', &decimal));
        } else {
            let compact = json::of_value(field).expect("the whole object has been checked");
            self.cell(format!("{JSON}{compact}").as_bytes());
        }
    }
}

/// The columns of such an export that is being imported.
pub(crate) struct Listing {
    notation: Notation,
    separator: u8,
    decimal: char,
    key_index: usize,
    /// The columns `key` and `version`, if the file has both.
    origin: Option<(usize, usize)>,
    state_index: Option<usize>,
    hidden_index: Option<usize>,
    value_index: Option<usize>,
    fields: BTreeMap<String, usize>,
}

impl Listing {
    pub(super) fn new(header: &Header, names: &[String], options: &Options) -> Result<Self, Error> {
        let index_of = |name: &str| names.iter().position(|other| other == name);
        let exists = |name: &str| {
            let name = field_name(name);
            index_of(&name)
                .or(index_of(&format!("{FIELD}{name}")))
                .is_some()
        };
        let has_parts = options.key_names(exists).len() > 1;
        if has_parts || !options.renamed.is_empty() || !options.omitted.is_empty() {
            return Err(Problem::ReshapedExport.into());
        }

        let stated = options.layout.locale.map(|locale| locale.separator);
        let separator = header.separator.or(stated).unwrap_or(b',');
        let mut fields = BTreeMap::new();
        for (index, heading) in header.cells.iter().enumerate() {
            let name = unmarked(heading, separator).into_owned();
            if let Some(field) = name.strip_prefix(FIELD) {
                if fields.insert(field.to_owned(), index).is_some() {
                    return Err(Problem::RepeatedColumn { name }.at(header.line));
                }
            } else if !names[index].is_empty() && !RECORD_HEADINGS.contains(&names[index].as_str())
            {
                return Err(Problem::ForeignColumn { name }.at(header.line));
            } else if !names[index].is_empty() && index_of(&names[index]) != Some(index) {
                return Err(Problem::RepeatedColumn { name }.at(header.line));
            }
        }

        let key_column = field_name(&options.key_column);
        let in_value = if key_column == "key" {
            None
        } else {
            index_of(&format!("{FIELD}{key_column}"))
        };
        let key_index = in_value.or(index_of(&key_column));

        let usual = if separator == b';' { ',' } else { '.' };
        let decimal = options.layout.locale.map_or(usual, |locale| locale.decimal);

        // No note could tell the user that UTC is assumed, because the rows are read only once.
        let zone = options.utc_offset.clone();
        let mut notation = Notation::new(options.layout.locale, zone, options.rulebook.as_ref());
        notation.stated_decimal = options.layout.locale.is_none().then_some(usual);
        Ok(Self {
            notation,
            separator,
            decimal,
            key_index: key_index.ok_or_else(|| header.lacks(&options.key_column))?,
            origin: index_of("key").zip(index_of("version")),
            state_index: index_of("state"),
            hidden_index: index_of("hidden_fields"),
            value_index: index_of("value"),
            fields,
        })
    }

    /// Converts `row`, unless it shows a value that no longer exists.
    pub(super) fn entry(&self, row: &Row, options: &Options) -> Result<Option<Entry>, Error> {
        let state = self.state_index.map(|index| row.cell(index));
        if matches!(state, Some("deleted" | "forgotten")) {
            return Ok(None);
        }

        let cell = row.cell(self.key_index);
        let is_field = self.fields.values().any(|index| *index == self.key_index);
        let name = match cell.strip_prefix(JSON) {
            Some(long) if is_field && number::is_digits(long) => long.into(),
            Some(_) if is_field => Vec::new(),
            Some(_) | None => recover(cell, self.separator),
        };

        let space = options.space_of(&[options.prefix.as_bytes(), &name].concat());
        let fields = space.map_or(&[][..], |space| &space.fields);
        let value = self.value(row, fields);

        // A whole key belongs to its row, even if the entry is older than the space's key template.
        let is_whole_key = options.is_key_column_default
            && options.typed_space().is_some()
            && name.starts_with(options.prefix.as_bytes());
        let mut entry = if is_whole_key {
            let value = value.map_err(|problem| problem.at(row.line))?;
            Entry::new(row.line, name, value)
        } else {
            Entry::of(row.line, Ok(name), value, options)?
        };

        if !fields.is_empty() {
            let exported = self.value(row, &[]).ok();
            entry.untyped_value = exported.filter(|exported| *exported != entry.value);
        }
        entry.exported_version = self.version(row, &entry.key);

        // The cell is like `total (not_party) scan (withheld)`.
        let hidden = unmarked(
            self.hidden_index.map_or("", |index| row.cell(index)),
            self.separator,
        );
        let names = hidden
            .split_whitespace()
            .filter(|word| !word.starts_with('('));
        entry.hidden_fields = names.map(str::to_owned).collect();
        Ok(Some(entry))
    }

    /// Returns the version of `key` that the current row was exported from, or `None` if the row is
    /// being copied to another key. A row without a number, such as an added one, has version 0.
    fn version(&self, row: &Row, key: &[u8]) -> Option<u64> {
        let (key_index, version_index) = self.origin?;
        if recover(row.cell(key_index), self.separator) != key {
            return None;
        }
        Some(row.cell(version_index).trim().parse().unwrap_or(0))
    }

    /// Returns the value of `row`, in which the `declared` fields have their declared types.
    fn value(&self, row: &Row, declared: &[Field]) -> Result<Vec<u8>, Problem> {
        let cell = |index: Option<usize>| index.map_or("", |index| row.cell(index));
        let whole = cell(self.value_index);
        if !matches!(cell(self.state_index), "" | "present")
            || whole.starts_with("forgettable:")
            || row.cells().any(|cell| cell.ends_with(TRUNCATED))
        {
            return Err(Problem::Incomplete);
        }

        check_cell(row, self.key_index, "key")?;
        if let Some(index) = self.value_index {
            check_cell(row, index, "value")?;
        }

        let mut out = String::new();
        for (name, index) in &self.fields {
            let cell = row.cell(*index);
            if cell.is_empty() {
                continue;
            }

            check_cell(row, *index, name)?;
            let json = if let Some(field) = declared.iter().find(|field| field.name == *name)
                && let Some(json) = self.declared(row, *index, field)
            {
                json
            } else if row.origin(*index).is_number() {
                cell.into()
            } else {
                self.undeclared(name, cell)?
            };
            json::push_field(name, &json, &mut out);
        }

        if out.is_empty() {
            return Ok(recover(whole, self.separator));
        }
        if !whole.is_empty() {
            return Err(Problem::TwoValues);
        }
        Ok(json::finish(out))
    }

    /// Returns a cell's JSON with the type of its `field`. Returns `None` if the cell must show its
    /// own type instead, which the rulebook then checks.
    fn declared(&self, row: &Row, index: usize, field: &Field) -> Option<String> {
        let cell = row.cell(index);
        if cell.starts_with(JSON) || number::is_rounded(cell) {
            return None;
        }

        let bytes = recover(cell, self.separator);
        let text = String::from_utf8_lossy(&bytes);
        let kind = column_kind(&field.kind);
        let read = |text: &str| {
            let json = self.notation.read_cell("", kind, Some(field), text, false);
            json.ok()
        };

        // An exported time keeps its spelling.
        let is_exported_time = text.get(10..11) == Some("T")
            && text.get(16..17) == Some(":")
            && text[17..].contains(['Z', 'z', '+', '-']);
        match kind {
            Kind::Text => read(row.labels.get(&index).map_or(&*text, |label| &label.text)),
            Kind::Date if is_exported_time => None,
            Kind::Number | Kind::Integer if number::parse(&text, self.decimal).is_some() => None,
            Kind::Number | Kind::Integer if row.origin(index).is_number() => None,
            Kind::Number | Kind::Integer | Kind::Date | Kind::Boolean => read(text.trim()),
            Kind::Json => None,
        }
    }

    /// Returns the JSON of a cell that shows its own type.
    fn undeclared(&self, name: &str, cell: &str) -> Result<String, Problem> {
        let bytes = recover(cell, self.separator);
        let text = String::from_utf8_lossy(&bytes);
        let column = format!("{FIELD}{name}");
        let is_marked = cell.starts_with('\'');

        if !is_marked && let Some(field) = text.strip_prefix(JSON) {
            json::of_value(field)
        } else if let Some(word) = boolean(cell) {
            Ok(word.into())
        } else if number::is_rounded(cell) {
            Err(Doubt::Rounded.about(&column, cell))
        } else if number::is_numeric(cell) && !number::is_code(cell.trim()) {
            // Exports have no grouping, so `1.234` may come from a locale with the other sign.
            let number = number::parse(cell.trim(), self.decimal);
            let number = number.filter(|number| !number.is_grouped_whole);
            let doubt = Doubt::ExportedNumber(number::example(self.decimal));
            Ok(number.ok_or_else(|| doubt.about(&column, cell))?.json)
        } else {
            Ok(json::string(&text))
        }
    }
}

/// Fails if an export that was saved as a workbook has lost the value of a cell.
fn check_cell(row: &Row, index: usize, column: &str) -> Result<(), Problem> {
    if row.origin(index) == Origin::MergedNumber {
        return Err(Doubt::MergedNumber.about(column, row.cell(index)));
    }
    if row.origin(index) == Origin::LongNumber {
        return Err(Doubt::Rounded.about(column, row.cell(index)));
    }
    row.check_formula(index, column)
}
