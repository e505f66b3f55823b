//! Takes the names and types of columns, and the keys of rows, from the ledger's rulebook.
//!
//! Each entry is then checked against the fields of its space. In a confidential or forgettable
//! space, the members cannot make that check, because they do not see the values.

use consortium_rulebook::{self as rulebook, Field, Form, KeyTemplate, Mismatch, Space};

use crate::column::Kind;
use crate::error::{Doubt, Error, Problem, shown};
use crate::options::Options;
use crate::reader::{Entry, Outcome};
use crate::{Zone, json, number};

impl Options {
    pub(crate) fn space_of(&self, key: &[u8]) -> Option<&Space> {
        self.rulebook.as_ref()?.space_of(key)
    }

    /// Returns the declared fields of the space that contains the prefix.
    pub(crate) fn fields(&self) -> &[Field] {
        self.typed_space().map_or(&[], |space| &space.fields)
    }

    pub(crate) fn field(&self, name: &str) -> Option<&Field> {
        self.typed_space()?.field(name)
    }

    /// Returns the space that contains the prefix, if the rulebook declares its fields.
    pub(crate) fn typed_space(&self) -> Option<&Space> {
        let space = self.space_of(self.prefix.as_bytes());
        space.filter(|space| !space.fields.is_empty())
    }

    /// Returns the zone of times without an offset. UTC is no default if the rulebook has another.
    pub(crate) fn offset(&self) -> Option<Zone> {
        match self
            .rulebook
            .as_ref()
            .and_then(|rulebook| rulebook.time_zone())
        {
            None | Some("UTC") => Some(self.utc_offset.clone().unwrap_or_default()),
            Some(_) => self.utc_offset.clone(),
        }
    }

    /// Returns the template that gives the keys, unless the user has chosen their columns.
    pub(crate) fn template(&self) -> Option<&KeyTemplate> {
        if !self.is_key_column_default || !self.layout.key_columns.is_empty() {
            return None;
        }
        self.typed_space()?.key.as_ref()
    }

    /// Returns the declared fields of a row, which is a record or one of its lines.
    pub(crate) fn row_fields(&self) -> &[Field] {
        match &self.layout.lines {
            Some(name) => self.field(name).map(Field::columns).unwrap_or_default(),
            None => self.fields(),
        }
    }

    /// Returns whether the key template needs the field `name` from the file or the layout.
    pub(crate) fn is_in_key(&self, name: &str) -> bool {
        let mut fields = self.template().into_iter().flat_map(KeyTemplate::fields);
        fields.any(|field| field == name) && !self.is_derived(name)
    }

    /// Returns whether a row can leave out the field `name`, because the rulebook fills it in.
    pub(crate) fn is_derived(&self, name: &str) -> bool {
        self.field(name)
            .is_some_and(|field| field.derivation.is_some())
    }
}

pub(crate) fn is_required(field: &Field) -> bool {
    !field.is_optional && field.derivation.is_none()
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

    let object = json::fields(value);
    let text_of = |field: &str| {
        let written = object.get(field)?.get();
        let whole = number::without_zero_fraction(written).map(str::to_owned);
        whole.or_else(|| serde_json::from_str::<String>(written).ok())
    };

    // A key with a control character could not be typed to read its entry again.
    for field in template.fields() {
        if let Some(text) = text_of(field)
            && text.contains(char::is_control)
        {
            return Err(Doubt::Control.about(field, &text));
        }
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
    if options.allows_partial_rows || entry.edit.is_some() {
        return Ok(entry);
    }

    let Some(space) = options.space_of(&entry.key) else {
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
    let Some(field) = mismatch.field.and_then(|name| space.field(&name)) else {
        return Problem::wrong_row(mismatch.message);
    };

    let object = json::fields(value);
    wrong_field(
        field,
        object.get(&field.name).map(|cell| cell.get()),
        mismatch.message,
    )
}

/// Returns the problem that the JSON which is `written` for `field` is not what is `expected`.
pub(crate) fn wrong_field(field: &Field, written: Option<&str>, mut expected: String) -> Problem {
    let cell = match written {
        None => "the empty cell".into(),
        Some(written) => match serde_json::from_str::<String>(written) {
            Ok(text) => shown(&text),
            Err(_) if written.parse::<f64>().is_ok() => {
                if has_too_many_places(written, field) {
                    expected += ". If the cell has more decimals than it shows, round it with the \
                                 function ROUND";
                }
                format!("the number {}", shown(written))
            }
            Err(_) => format!("the JSON value {}", shown(written)),
        },
    };
    let column = field.name.clone();
    let what = format!("{cell} in the column {}", shown(&column));
    Problem::Mismatch {
        column,
        what,
        expected,
    }
}

pub(crate) fn has_too_many_places(number: &str, field: &Field) -> bool {
    let fraction = number.split_once('.').map_or("", |(_, fraction)| fraction);
    let count = fraction.trim_end_matches('0').len();
    matches!(Form::of(&field.kind), Form::Decimal(Some(places)) if count > usize::from(places))
}
