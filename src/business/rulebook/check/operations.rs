//! The types that the operators and functions of the rules take and return.

use crate::field::Field;
use crate::kind::Form;

/// The type of an expression whenever it has a value other than `null`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Type<'a> {
    Unknown,
    Bool,
    Number,
    Text,
    Timestamp,
    Duration,
    /// A list, with the fields of its lines if they are known.
    List(&'a [Field]),
    /// A map, with its fields if they are known.
    Map(&'a [Field]),
}

impl<'a> Type<'a> {
    pub(super) fn field(self, name: &str) -> Option<&'a Field> {
        let Self::Map(fields) = self else {
            return None;
        };
        fields.iter().find(|field| field.name == name)
    }

    pub(super) fn of(field: &'a Field) -> Self {
        match Form::of(&field.kind) {
            Form::Integer | Form::Decimal(_) => Self::Number,
            Form::Boolean => Self::Bool,
            Form::Document => Self::Map(&[]),
            Form::Lines(fields) => Self::List(fields),
            Form::Text | Form::Choice(_) | Form::Date | Form::Time => Self::Text,
        }
    }

    /// Returns the type of the variable of a loop over this value.
    pub(super) fn element(self) -> Self {
        if let Self::List(fields) = self
            && !fields.is_empty()
        {
            return Self::Map(fields);
        }
        Self::Unknown
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Unknown => "a value",
            Self::Bool => "a boolean",
            Self::Number => "a number",
            Self::Text => "a string",
            Self::Timestamp => "a timestamp",
            Self::Duration => "a duration",
            Self::List(_) => "a list",
            Self::Map(_) => "a map",
        }
    }

    fn fits(self, wanted: Self) -> bool {
        self == Self::Unknown
            || wanted == Self::Unknown
            || std::mem::discriminant(&self) == std::mem::discriminant(&wanted)
    }
}

/// The types of the operands, beginning with the receiver of a method, and that of the result.
type Signature = (&'static [Type<'static>], Type<'static>);

/// Returns every form of an operation, or none if it is not known here.
fn signatures(operation: &str) -> &'static [Signature] {
    use Type::{Bool, Duration, Number, Text, Timestamp, Unknown};
    const LIST: Type<'static> = Type::List(&[]);
    const MAP: Type<'static> = Type::Map(&[]);

    match operation {
        "<" | "<=" | ">" | ">=" => &[
            (&[Number, Number], Bool),
            (&[Text, Text], Bool),
            (&[Bool, Bool], Bool),
            (&[Timestamp, Timestamp], Bool),
            (&[Duration, Duration], Bool),
        ],
        "in" => &[(&[Unknown, LIST], Bool), (&[Unknown, MAP], Bool)],
        "+" => &[
            (&[Number, Number], Number),
            (&[Text, Text], Text),
            (&[LIST, LIST], LIST),
            (&[Timestamp, Duration], Timestamp),
            (&[Duration, Timestamp], Timestamp),
            (&[Duration, Duration], Duration),
        ],
        "-" => &[
            (&[Number], Number),
            (&[Number, Number], Number),
            (&[Timestamp, Duration], Timestamp),
            (&[Timestamp, Timestamp], Duration),
            (&[Duration, Duration], Duration),
        ],
        "*" | "/" | "%" => &[(&[Number, Number], Number)],
        "!" => &[(&[Bool], Bool)],
        "[]" => &[(&[LIST, Number], Unknown), (&[MAP, Unknown], Unknown)],
        "size" => &[(&[Text], Number), (&[LIST], Number), (&[MAP], Number)],
        "startsWith" | "endsWith" | "contains" | "matches" => &[(&[Text, Text], Bool)],
        "split" => &[(&[Text, Text], LIST)],
        "substring" => &[(&[Text, Number], Text), (&[Text, Number, Number], Text)],
        "sum" => &[(&[LIST], Number)],
        "distinct" => &[(&[LIST], LIST)],
        "all" | "exists" | "exists_one" => &[(&[LIST], Bool), (&[MAP], Bool)],
        "filter" | "map" => &[(&[LIST], LIST), (&[MAP], LIST)],
        "timestamp" => &[
            (&[Text], Timestamp),
            (&[Number], Timestamp),
            (&[Timestamp], Timestamp),
        ],
        "duration" => &[(&[Text], Duration), (&[Duration], Duration)],
        "getFullYear" | "getMonth" | "getDate" | "getDayOfWeek" => &[(&[Timestamp], Number)],
        "getHours" => &[(&[Timestamp], Number), (&[Duration], Number)],
        "int" => &[
            (&[Text], Number),
            (&[Number], Number),
            (&[Timestamp], Number),
        ],
        "string" => &[
            (&[Text], Text),
            (&[Number], Text),
            (&[Bool], Text),
            (&[Timestamp], Text),
            (&[Duration], Text),
        ],
        "decimal" => &[(&[Text, Number], Number), (&[Number, Number], Number)],
        "signed" => &[(&[Text], Bool)],
        "get" | "after" => &[(&[Text], Unknown)],
        _ => &[],
    }
}

/// Returns the type of an operation's result, or `None` if it always fails for these operands.
pub(super) fn result(operation: &str, operands: &[Type<'_>]) -> Option<Type<'static>> {
    let signatures = signatures(operation);
    if signatures.is_empty() {
        return Some(Type::Unknown);
    }

    let applies = |(wanted, _): &&Signature| {
        let mut pairs = operands.iter().zip(*wanted);
        wanted.len() == operands.len() && pairs.all(|(found, wanted)| found.fits(*wanted))
    };
    let results = signatures.iter().filter(applies).map(|(_, result)| *result);
    results.reduce(|a, b| if a == b { a } else { Type::Unknown })
}
