//! The types of fields, and everything that distinguishes one from another.
//!
//! To add a type, give it a variant, a name in [`NAMED_KINDS`], a [`Form`] and a [`Definition`].
//! The checker, the desk, SQL and spreadsheets go by the form, so they need no change unless the
//! values are written in a new way.

use std::collections::BTreeSet;
use std::fmt;

use crate::compile::list;
use crate::field::Field;

/// The types that a rulebook names with one word.
pub(crate) const NAMED_KINDS: [(&str, Kind); 8] = [
    ("text", Kind::Text),
    ("integer", Kind::Integer),
    ("decimal", Kind::Decimal { places: None }),
    ("boolean", Kind::Boolean),
    ("date", Kind::Date),
    ("time", Kind::Time),
    ("member", Kind::Member),
    ("document", Kind::Document),
];

/// The type of a [`Field`]. It is displayed in plain words, such as `a whole number`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// A string without the character U+0000.
    Text,
    /// A whole number that fits into 64 bits with a sign. It can be written as `5.0` or `5e2`.
    Integer,
    /// A number with at most 38 digits.
    Decimal {
        /// The most decimal places, not counting zeros at the end.
        places: Option<u8>,
    },
    /// `true` or `false`.
    Boolean,
    /// A string such as `2027-01-31`.
    Date,
    /// A string such as `2027-01-31T12:00:00Z` or `2027-01-31T13:00:00.5+01:00`.
    Time,
    /// One of these strings.
    Choice(Vec<String>),
    /// The name of one of the field's [`Companies`](crate::Companies).
    Member,
    /// The key of an entry in another space, without that space's prefix.
    Reference {
        /// The name of that space.
        space: String,
    },
    /// The JSON object that describes a file.
    Document,
    /// A list of objects with these fields.
    Lines(Vec<Field>),
}

/// The JSON form of the values of a [`Kind`]. Several kinds can have the same form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form<'a> {
    /// Any string.
    Text,
    /// One of these strings.
    Choice(&'a [String]),
    /// A whole number.
    Integer,
    /// A number with at most this many decimal places.
    Decimal(Option<u8>),
    /// `true` or `false`.
    Boolean,
    /// A string with a date.
    Date,
    /// A string with a date and a time.
    Time,
    /// An object that describes a file.
    Document,
    /// A list of objects with these fields.
    Lines(&'a [Field]),
}

impl<'a> Form<'a> {
    /// Returns the form of the values of `kind`.
    pub fn of(kind: &'a Kind) -> Self {
        match kind {
            Kind::Text | Kind::Member | Kind::Reference { .. } => Self::Text,
            Kind::Choice(choices) => Self::Choice(choices),
            Kind::Integer => Self::Integer,
            Kind::Decimal { places } => Self::Decimal(*places),
            Kind::Boolean => Self::Boolean,
            Kind::Date => Self::Date,
            Kind::Time => Self::Time,
            Kind::Document => Self::Document,
            Kind::Lines(fields) => Self::Lines(fields),
        }
    }

    /// Returns whether the values are numbers.
    pub fn is_number(self) -> bool {
        matches!(self, Self::Integer | Self::Decimal(_))
    }

    /// Returns whether a key can contain such a value. The others can be written in several ways,
    /// which would give one record several keys.
    pub(crate) fn can_be_in_key(self) -> bool {
        matches!(
            self,
            Self::Text | Self::Choice(_) | Self::Integer | Self::Date
        )
    }
}

/// The generated rule that enforces a [`Kind`]. Every byte of it is frozen, whereas the display
/// form of a kind may improve.
pub(crate) struct Definition {
    /// Continues the message "FIELD must be".
    pub(crate) expected: String,
    /// The condition that a value has the type.
    pub(crate) test: String,
}

impl Definition {
    /// Returns the rule for the expression `x`. `members` are the values of the type `member`, if
    /// the rulebook limits them.
    pub(crate) fn of(kind: &Kind, x: &str, members: Option<&BTreeSet<String>>) -> Self {
        let row = |expected: &str, test| Self {
            expected: expected.into(),
            test,
        };
        // PostgreSQL cannot store U+0000 in text.
        let is_text = format!("!{x}.contains(\"\\x00\")");

        match kind {
            Kind::Text => row("text", is_text),
            Kind::Integer => row("a whole number", format!("int({x}) == {x}")),
            // Arithmetic fails for anything but a number of up to 38 digits.
            Kind::Decimal { places: None } => row("a number", format!("{x} * 0 == 0")),
            Kind::Decimal {
                places: Some(places),
            } => {
                let scaled = format!("{x} * 1{}", "0".repeat(usize::from(*places)));
                let noun = if *places == 1 { "place" } else { "places" };
                row(
                    &format!("a number with at most {places} decimal {noun}"),
                    format!("int({scaled}) == {scaled}"),
                )
            }
            Kind::Boolean => row("true or false", format!("{x} in [true, false]")),
            Kind::Date => row(
                "a date such as 2027-01-31",
                format!("size({x}) == 10 && timestamp({x}) != null"),
            ),
            // PostgreSQL refuses an offset of 16 hours or more.
            Kind::Time => row(
                "a time such as 2027-01-31T12:00:00Z",
                format!(
                    "size({x}) > 10 && timestamp({x}) != null \
                     && ({x}.endsWith(\"Z\") || {x}.substring(size({x}) - 5) < \"16\")"
                ),
            ),
            Kind::Choice(choices) => row(
                &format!("one of {}", choices.join(", ")),
                format!("{x} in {}", list(choices)),
            ),
            Kind::Member => match members {
                Some(names) => Self::of(&Kind::Choice(names.iter().cloned().collect()), x, None),
                None => row(
                    "the name of a company",
                    format!("{x} != \"\" && !{x}.contains(\"/\") && {is_text}"),
                ),
            },
            Kind::Reference { space } => {
                row(&format!("text that names a record of {space}"), is_text)
            }
            Kind::Document => row(
                "a document with a name, a size and a sha256",
                format!(
                    "!{x}.name.contains(\"\\x00\") \
                     && int({x}.size) == {x}.size && {x}.size >= 0 && {x}.size <= 1099511627776 \
                     && {x}.sha256.matches(\"^[0-9a-f]{{64}}$\") \
                     && (!has({x}.id) && !has({x}.secret) \
                     || {x}.id.matches(\"^[0-9a-f]{{32}}$\") \
                     && {x}.secret.matches(\"^[0-9a-f]{{64}}$\"))"
                ),
            ),
            // Only a list can be joined with a list.
            Kind::Lines(_) => row("a list of lines", format!("{x} + [] != null")),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Date => f.write_str("a date"),
            Self::Time => f.write_str("a date and time"),
            Self::Member => f.write_str("a member"),
            Self::Reference { space } => write!(f, "a reference to {space}"),
            Self::Document => f.write_str("a document"),
            Self::Lines(fields) => {
                let names = Vec::from_iter(fields.iter().map(|field| field.name.as_str()));
                write!(f, "a list of lines with {}", names.join(", "))
            }
            Self::Text | Self::Integer | Self::Decimal { .. } | Self::Boolean | Self::Choice(_) => {
                f.write_str(&Definition::of(self, "", None).expected)
            }
        }
    }
}

/// Returns whether the kind of `field`, or of a field of its lines, passes `test`.
pub fn has_kind(field: &Field, test: &impl Fn(&Kind) -> bool) -> bool {
    test(&field.kind) || field.columns().iter().any(|column| has_kind(column, test))
}
