//! JSON whose numbers keep their digits, and its two forms on the ledger and in the desk's API.
//!
//! Records have numbers of up to 38 digits, which `serde_json`, JavaScript and most generated
//! clients would round. The API therefore has them as strings, and the types in the rulebook say
//! which strings of a request are numbers.

use std::collections::BTreeMap;
use std::fmt;

use consortium_rulebook::{Field, Form, Kind};
use consortium_util::json::{self, Reader, Token, VALUE_DEPTH_MAX};
use serde::{Serialize, Serializer, ser};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use serde_with::serde_as;

/// A JSON value. The fields of an object keep their order.
#[serde_as]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(untagged)]
#[expect(missing_docs, reason = "these are the types of JSON")]
pub enum Json {
    #[default]
    Null,
    Bool(bool),
    Number(#[serde(serialize_with = "write_digits")] Box<str>),
    String(Box<str>),
    Array(Vec<Json>),
    Object(#[serde_as(as = "serde_with::Map<_, _>")] Vec<(Box<str>, Json)>),
}

impl Json {
    /// Returns `None` for anything that rules would not read, such as a repeated field.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        json::check(bytes, VALUE_DEPTH_MAX).ok()?;
        Self::parse_own(bytes)
    }

    /// Like [`Json::parse`] without its checks, for text that was written from a `Json`.
    pub fn parse_own(bytes: &[u8]) -> Option<Self> {
        Self::read(&mut Reader::new(bytes, VALUE_DEPTH_MAX).ok()?).ok()
    }

    /// Like [`Json::parse`], but only for an object.
    pub fn parse_object(bytes: &[u8]) -> Option<Self> {
        Self::parse(bytes).filter(|json| matches!(json, Self::Object(_)))
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, json::Error> {
        Ok(match reader.value()? {
            Token::Null => Self::Null,
            Token::Bool(value) => Self::Bool(value),
            Token::Number(digits) => Self::Number(digits.into()),
            Token::String => Self::String(reader.string()?.into()),
            Token::Array => {
                let mut items = Vec::new();
                while reader.has_item()? {
                    items.push(Self::read(reader)?);
                }
                Self::Array(items)
            }
            Token::Object => {
                let mut fields = Vec::new();
                while reader.has_field()? {
                    reader.begin_name()?;
                    let name = reader.string()?.into();
                    reader.colon()?;
                    fields.push((name, Self::read(reader)?));
                }
                fields.shrink_to_fit();
                Self::Object(fields)
            }
        })
    }

    /// Returns the fields of an object, and none for any other value.
    pub fn fields(&self) -> &[(Box<str>, Self)] {
        if let Self::Object(fields) = self {
            return fields;
        }
        &[]
    }

    /// Returns a field of an object.
    pub fn get(&self, name: &str) -> Option<&Self> {
        let found = self.fields().iter().find(|(known, _)| **known == *name);
        found.map(|(_, value)| value)
    }

    /// Returns the first field that is not `declared`. If `may_remove` is set, a field that an
    /// earlier rulebook may have declared can be null.
    pub fn unknown_field(&self, declared: &[Field], may_remove: bool) -> Option<&str> {
        let found = self.fields().iter().find(|(name, value)| {
            let is_ordinary = name.starts_with(|first: char| first.is_ascii_alphabetic());
            let is_removal = may_remove && is_ordinary && *value == Self::Null;
            !is_removal && !declared.iter().any(|field| field.name == **name)
        });
        found.map(|(name, _)| &**name)
    }

    /// Returns the text of a string, a number or a boolean.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Number(text) | Self::String(text) => Some(text),
            Self::Bool(true) => Some("true"),
            Self::Bool(false) => Some("false"),
            Self::Null | Self::Array(_) | Self::Object(_) => None,
        }
    }

    /// Orders the fields of every object by their names.
    pub fn into_sorted(self) -> Self {
        match self {
            Self::Array(items) => Self::Array(items.into_iter().map(Self::into_sorted).collect()),
            Self::Object(fields) => {
                let fields = fields.into_iter();
                let sorted = fields.map(|(name, value)| (name, value.into_sorted()));
                Self::Object(BTreeMap::from_iter(sorted).into_iter().collect())
            }
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) => self,
        }
    }

    /// Removes the zeros at the end of fractions, so that `1.50` becomes `1.5`.
    pub(crate) fn trim(&mut self) {
        match self {
            Self::Number(digits) if digits.contains('.') && !digits.contains(['e', 'E']) => {
                *digits = digits.trim_end_matches('0').trim_end_matches('.').into();
            }
            Self::Array(items) => items.iter_mut().for_each(Self::trim),
            Self::Object(fields) => fields.iter_mut().for_each(|(_, value)| value.trim()),
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) => {}
        }
    }

    /// Calls `visit` with this value and all that it contains.
    pub fn walk<'a>(&'a self, visit: &mut impl FnMut(&'a Self)) {
        visit(self);
        if let Self::Array(items) = self {
            items.iter().for_each(|item| item.walk(visit));
        }
        for (_, value) in self.fields() {
            value.walk(visit);
        }
    }

    /// Returns the form that the API has for an object.
    pub fn to_fields(&self) -> Option<Map<String, Value>> {
        let Value::Object(fields) = self.to_api() else {
            return None;
        };
        Some(fields)
    }

    /// Returns the form that the API has.
    pub fn to_api(&self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(value) => Value::Bool(*value),
            Self::Number(text) | Self::String(text) => Value::from(&**text),
            Self::Array(items) => items.iter().map(Self::to_api).collect(),
            Self::Object(fields) => {
                let pairs = fields.iter();
                let pairs = pairs.map(|(name, value)| (name.to_string(), value.to_api()));
                let mut object = Map::from_iter(pairs);

                // The size of a document is always small enough to stay a number.
                if object.contains_key("sha256")
                    && let Some(Self::Number(digits)) = self.get("size")
                    && let Ok(size) = digits.parse::<u64>()
                    && size < 1 << 53
                {
                    object.insert("size".into(), size.into());
                }
                Value::Object(object)
            }
        }
    }

    /// Turns the strings of a request into numbers where the `declared` fields have numbers. Any
    /// other mistake is left to the rules, which name its field.
    pub fn restore_numbers(&mut self, declared: &[Field]) {
        let Self::Object(fields) = self else {
            return;
        };

        for (name, value) in fields {
            let Some(field) = declared.iter().find(|field| field.name == **name) else {
                continue;
            };
            if is_numeric(field)
                && let Self::String(text) = value
                && let Some(number @ Self::Number(_)) = Self::parse(text.as_bytes())
            {
                *value = number;
            } else if let (Kind::Lines(inner), Self::Array(lines)) = (&field.kind, value) {
                for line in lines {
                    line.restore_numbers(inner);
                }
            }
        }
    }
}

/// Writes the form that the ledger has.
impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

fn write_digits<S: Serializer>(digits: &str, serializer: S) -> Result<S::Ok, S::Error> {
    let number: &RawValue = serde_json::from_str(digits).map_err(ser::Error::custom)?;
    number.serialize(serializer)
}

/// Returns whether the values of `field` are numbers.
pub fn is_numeric(field: &Field) -> bool {
    Form::of(&field.kind).is_number()
}
