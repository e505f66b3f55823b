//! Takes the names and types of columns, and the keys of rows, from the ledger's rulebook.
//!
//! A declared type is read like one that `--types` states, so nothing is guessed from the cells,
//! but it turns off no check for mistakes. Each entry is then checked against the fields of its
//! space. In a confidential or forgettable space, the members cannot make that check, because they
//! do not see the values.

use consortium_rulebook::{self as rulebook, Field, Form, KeyTemplate, Mismatch, Space};

use crate::column::{Column, Kind};
use crate::error::{Error, Problem, shown};
use crate::header::Header;
use crate::options::Options;
use crate::reader::{Entry, Outcome};
use crate::row::field_name;
use crate::{json, number};

impl Options {
    /// Returns the space that contains the prefix, if the rulebook declares its fields.
    pub(crate) fn typed_space(&self) -> Option<&Space> {
        let space = self.rulebook.as_ref()?.space_of(self.prefix.as_bytes());
        space.filter(|space| !space.fields.is_empty())
    }

    /// Returns the template that gives the keys, unless the user has chosen their columns.
    pub(crate) fn template(&self) -> Option<&KeyTemplate> {
        if !self.is_key_column_default {
            return None;
        }
        self.typed_space()?.key.as_ref()
    }

    /// Returns whether a row can leave out the field `name`, because the rulebook fills it in.
    pub(crate) fn is_derived(&self, name: &str) -> bool {
        let field = self.typed_space().and_then(|space| space.field(name));
        field.is_some_and(|field| field.derivation.is_some())
    }
}

/// Returns whether `name`, from the column `key` of an export, already lies under the prefix. The
/// row then belongs to that key, even if the entry is older than the space's key template.
pub(crate) fn is_whole_key(name: &[u8], options: &Options) -> bool {
    options.is_key_column_default
        && options.typed_space().is_some()
        && name.starts_with(options.prefix.as_bytes())
}

/// Returns the declared fields for the row of an export whose key, after the prefix, is `name`.
pub(crate) fn fields_of<'a>(name: &[u8], options: &'a Options) -> &'a [Field] {
    let key = [options.prefix.as_bytes(), name].concat();
    let rulebook = options.rulebook.as_ref();
    match rulebook.and_then(|rulebook| rulebook.space_of(&key)) {
        Some(space) => &space.fields,
        None => &[],
    }
}

/// Returns the note that says what the rulebook decides.
pub(crate) fn note(options: &Options) -> Option<String> {
    // Without flags, nothing else could give the fields.
    if options.has_no_flags {
        return None;
    }

    let name = &options.typed_space()?.name;
    Some(match options.template() {
        Some(key) => format!("the fields and the key {key} are those of {name} in the rulebook"),
        None => format!("the fields are those of {name} in the rulebook"),
    })
}

/// Returns whether a heading means a field, so that `Due date` means `due_date` and `dueDate`.
pub fn means(heading: &str, field: &str) -> bool {
    let letters = |name: &str| field_name(name).replace([' ', '_', '-'], "");
    letters(heading) == letters(field)
}

/// Returns whether a header with these `names` has a column for `field`, or may have one that
/// `--rename` gives by its number.
pub(crate) fn has_column(names: &[String], field: &str, options: &Options) -> bool {
    let is_renamed = |(old, new): &(String, String)| {
        means(new, field) && (names.contains(&field_name(old)) || number::is_digits(old))
    };
    names.iter().any(|name| means(name, field)) || options.renamed.iter().any(is_renamed)
}

/// Gives each column among `fields` the name and the type of its declared field. If a template
/// applies, it adds the columns of the key to `keys`.
pub(crate) fn apply(
    columns: &mut [Column],
    fields: &mut Vec<usize>,
    keys: &mut Vec<usize>,
    header: &Header,
    options: &Options,
) -> Result<(), Error> {
    let Some(space) = options.typed_space() else {
        return Ok(());
    };

    // A column that only gives the key does not become a field.
    let declared = |column: &Column| find_field(space, &column.name);
    fields.retain(|index| declared(&columns[*index]).is_some() || !keys.contains(index));

    for index in fields.iter() {
        let column = &mut columns[*index];
        let Some(field) = declared(column) else {
            let names = Vec::from_iter(space.fields.iter().map(|field| field.name.as_str()));
            let name = column.name.clone();
            let fields = names.join(", ");
            return Err(Problem::UndeclaredColumn { name, fields }.at(header.line));
        };

        column.name.clone_from(&field.name);
        if !column.is_stated {
            column.state(column_kind(&field.kind));
        }
        if let form @ (Form::Date | Form::Time) = Form::of(&field.kind) {
            column.needs_time = Some(form == Form::Time);
        }
    }

    let index_of = |name: &str| fields.iter().find(|index| columns[**index].name == name);
    let mut in_key = Vec::from_iter(options.template().into_iter().flat_map(KeyTemplate::fields));
    in_key.retain(|name| !options.is_derived(name));
    let is_missing = |field: &&Field| {
        let is_needed = !options.allows_partial_rows || in_key.contains(&field.name.as_str());
        is_needed
            && !field.is_optional
            && field.derivation.is_none()
            && index_of(&field.name).is_none()
    };
    if let Some(field) = space.fields.iter().find(is_missing) {
        return Err(header.lacks_field(&field.name).at(header.line));
    }

    keys.extend(in_key.into_iter().filter_map(index_of));
    Ok(())
}

/// Returns the field that a heading means. A space can have both `a_b` and `ab`.
fn find_field<'a>(space: &'a Space, heading: &str) -> Option<&'a Field> {
    let exact = heading.replace(' ', "_");
    let mut fields = space.fields.iter();
    let found = fields
        .clone()
        .find(|field| field.name.eq_ignore_ascii_case(&exact));
    found.or_else(|| fields.find(|field| means(heading, &field.name)))
}

pub(crate) fn column_kind(kind: &rulebook::Kind) -> Kind {
    match Form::of(kind) {
        Form::Text | Form::Choice(_) => Kind::Text,
        Form::Integer => Kind::Integer,
        Form::Decimal(_) => Kind::Number,
        Form::Boolean => Kind::Boolean,
        Form::Date | Form::Time => Kind::Date,
        Form::Document | Form::Lines(_) => Kind::Json,
    }
}

/// Returns the key that the template of `options` gives to `value`. It is only the space's prefix
/// if the rulebook has yet to fill in a part of it.
pub(crate) fn key(value: &[u8], options: &Options) -> Result<Vec<u8>, Problem> {
    let space = options.typed_space().expect("a template must have a space");
    let template = space.key.as_ref().expect("a template must apply");

    let object = json::object(str::from_utf8(value).unwrap_or_default()).unwrap_or_default();
    let text_of = |field: &str| {
        let written = object.get(field)?.get();
        let whole = number::without_zero_fraction(written).map(str::to_owned);
        whole.or_else(|| serde_json::from_str::<String>(written).ok())
    };

    // Nobody could type such a key to read its entry again.
    let has_control =
        |field: &&str| text_of(field).is_some_and(|text| text.contains(char::is_control));
    if let Some(field) = template.fields().find(has_control) {
        let column = field.to_owned();
        return Err(Problem::Control { column });
    }

    // If a field of the key is unusable, the check of the value finds it and says what it must be.
    let is_known = |field: &str| text_of(field).is_some() || options.is_derived(field);
    let prefix = template
        .fields()
        .all(is_known)
        .then(|| space.prefix.clone());
    let Some(key) = template.build(text_of).or(prefix) else {
        if !options.allows_partial_rows {
            let checked = space.check_input(&space.prefix, value);
            checked.map_err(|mismatch| problem(mismatch, value, space))?;
        }
        let column = template.to_string();
        return Err(Problem::NoKey { column });
    };

    if !key.starts_with(options.prefix.as_bytes()) {
        let prefix = options.prefix.clone();
        return Err(Problem::OutsidePrefix { prefix });
    }
    Ok(key.into())
}

/// Returns `entry` if it fits the fields of the space that its key lies in.
pub(crate) fn checked(entry: Entry, options: &Options) -> Outcome {
    if options.allows_partial_rows {
        return Ok(entry);
    }

    let rulebook = options.rulebook.as_ref();
    let Some(space) = rulebook.and_then(|rulebook| rulebook.space_of(&entry.key)) else {
        return Ok(entry);
    };

    // An exported entry can be older than the fields. The members check it if it has been edited.
    if space.is_enforced() && entry.exported_version.is_some_and(|version| version > 0) {
        return Ok(entry);
    }

    match space.check_input(&entry.key, &entry.value) {
        Ok(()) => Ok(entry),
        Err(mismatch) => Err(Error {
            key: Some(String::from_utf8_lossy(&entry.key).into_owned()),
            ..problem(mismatch, &entry.value, space).at(entry.line)
        }),
    }
}

fn problem(mismatch: Mismatch, value: &[u8], space: &Space) -> Problem {
    let mut expected = mismatch.message;
    let Some(field) = mismatch.field else {
        let what = "the row".into();
        return Problem::Mismatch { what, expected };
    };

    let object = json::object(str::from_utf8(value).unwrap_or_default()).unwrap_or_default();
    let cell = match object.get(&field).map(|cell| cell.get()) {
        None => "the empty cell".into(),
        Some(written) => match serde_json::from_str::<String>(written) {
            Ok(text) => shown(&text),
            Err(_) if written.parse::<f64>().is_ok() => {
                if has_too_many_places(written, &field, space) {
                    expected += ". If the cell has more decimals than it shows, round it with the \
                                 function ROUND";
                }
                format!("the number {}", shown(written))
            }
            Err(_) => format!("the JSON value {}", shown(written)),
        },
    };
    let what = format!("{cell} in the column {}", shown(&field));
    Problem::Mismatch { what, expected }
}

/// Returns whether the `number` has more decimal places than the field called `name` allows.
fn has_too_many_places(number: &str, name: &str, space: &Space) -> bool {
    let fraction = number.split_once('.').map_or("", |(_, fraction)| fraction);
    let count = fraction.trim_end_matches('0').len();
    let mut fields = space.fields.iter();
    fields.any(|field| {
        field.name == name
            && matches!(
                           Form::of(&field.kind),
            Form::Decimal(Some(places)) if count > usize::from(places)
                       )
    })
}

/// Replaces the advice to read a column as text, if the rulebook declares its type.
pub(crate) fn advised(error: Error, options: &Options) -> Error {
    if options.typed_space().is_none() {
        return error;
    }

    let problem = error.problem;
    let advice = if matches!(*problem, Problem::WrongType { .. }) {
        "correct the cell or --locale"
    } else if matches!(
        *problem,
        Problem::AmbiguousNumber { .. } | Problem::AmbiguousDate { .. }
    ) {
        "say how the file is written, such as --locale en-US or --locale de-DE"
    } else if matches!(*problem, Problem::MergedNumber { .. }) {
        "unmerge the cells"
    } else if matches!(*problem, Problem::TwoUnits { .. }) {
        "correct the cell"
    } else if matches!(*problem, Problem::FloatKey { .. }) {
        "remove the fraction from the cells, or keep it with the type text in --types"
    } else {
        return Error { problem, ..error };
    };
    Error {
        problem: Box::new(Problem::Declared { problem, advice }),
        ..error
    }
}
