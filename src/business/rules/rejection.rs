//! Why a write is rejected. These texts become part of certified results, so they must not change.

use std::fmt::{self, Write};

use crate::json::JsonProblem;
use crate::value::{Heap, Value};

/// The most characters of a field's name that a reason quotes.
const QUOTED_CHARACTERS_MAX: usize = 64;

/// A write does not satisfy a rule.
///
/// It is displayed as `rule "MESSAGE" is not met`, or as `rule "MESSAGE" failed: REASON`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// The position of the rule in its set, counted from 0.
    pub index: usize,
    /// The rule's message.
    pub message: String,
    /// Why the rule is not true.
    pub reason: Reason,
}

/// Where a value came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Origin {
    /// The variable `old`.
    Old,
    /// The variable `new`.
    New,
    /// The function `get` or `after`.
    OtherKey,
}

/// Why a rule is not true.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The rule evaluated to `false`.
    False,
    /// A stored value is not acceptable JSON.
    NotJson {
        /// Which value it is.
        origin: Origin,
        /// What is wrong with it.
        problem: JsonProblem,
        /// The number of bytes that had been read when the problem was found.
        offset: u32,
    },
    /// A map lacks a field.
    NoField {
        /// The field as a literal in printable ASCII, shortened if it is long.
        field: String,
    },
    /// An operator or function was given a value of the wrong type.
    WrongType {
        /// The operator or function.
        operation: &'static str,
        /// The type that it was given.
        found: &'static str,
    },
    /// An operator or function of the second revision cannot use its operands.
    WrongValue {
        /// What is wrong. It names the operands as the rule does, but not their contents.
        description: String,
    },
    /// A rule of the first revision used a number that is not a 64-bit integer.
    NotInteger,
    /// The rule used the content of a confidential or forgettable value.
    Hidden,
    /// A result does not fit into a 64-bit integer.
    Overflow,
    /// The rule divided by zero.
    DivisionByZero,
    /// An index is outside its list.
    OutOfRange,
    /// A map literal has the same key twice.
    RepeatedKey,
    /// `int` or `decimal` cannot convert its argument exactly.
    BadNumber,
    /// The rule used `key`, which is not valid UTF-8.
    KeyNotText,
    /// The operation has used up its [`Steps`](crate::Steps).
    OutOfSteps,
    /// The values of this check exceed the limit on memory.
    OutOfMemory,
    /// The [`Context`](crate::Context) ended the check.
    Stopped,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.reason == Reason::False {
            write!(f, "rule \"{}\" is not met", self.message)
        } else {
            write!(f, "rule \"{}\" failed: {}", self.message, self.reason)
        }
    }
}

impl std::error::Error for Rejection {}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotJson {
                origin,
                problem,
                offset,
            } => {
                let value = match origin {
                    Origin::Old => "the old value",
                    Origin::New => "the new value",
                    Origin::OtherKey => "the value of another key",
                };
                return write!(f, "{value} {problem} (at byte {offset})");
            }
            Self::NoField { field } => return write!(f, "the field {field} is missing"),
            Self::WrongType { operation, found } => {
                return write!(f, "{operation} cannot be applied to {found}");
            }
            Self::WrongValue { description } => description,
            Self::False => "the result is false",
            Self::NotInteger => "a number is not a 64-bit integer",
            Self::Hidden => "the content of a confidential or forgettable value cannot be read",
            Self::Overflow => "a result does not fit into a 64-bit integer",
            Self::DivisionByZero => "a number is divided by zero",
            Self::OutOfRange => "an index is outside its list",
            Self::RepeatedKey => "a map has the same key twice",
            Self::BadNumber => "a value cannot be converted to an integer exactly",
            Self::KeyNotText => "the key is not valid UTF-8",
            Self::OutOfSteps => "the operation has used up its steps",
            Self::OutOfMemory => "the values need too much memory",
            Self::Stopped => "the ledger refused to read another key",
        })
    }
}

impl std::error::Error for Reason {}

/// A [`Reason`] that owns nothing, so that an error which `||` discards costs no allocation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Failure {
    NotJson(Origin, JsonProblem, u32),
    NoField(Value),
    WrongType(&'static &'static str, Value),
    /// A string is not a valid value of this kind.
    Invalid(&'static &'static str),
    /// A failure with this description.
    Stated(&'static &'static str),
    TooManyDigits,
    TimeRange,
    NotInteger,
    Hidden,
    Overflow,
    DivisionByZero,
    OutOfRange,
    RepeatedKey,
    BadNumber,
    KeyNotText,
    OutOfSteps,
    OutOfMemory,
    Stopped,
}

impl Failure {
    /// Returns the failure of `operation` on a value that it cannot take. The name is passed by a
    /// thin reference to keep every result of the evaluator small.
    pub(crate) fn unfit(operation: &'static &'static str, value: Value) -> Self {
        if matches!(value, Value::Hidden) {
            Self::Hidden
        } else {
            Self::WrongType(operation, value)
        }
    }

    /// Returns whether the failure ends the check, even inside `&&`, `||`, `all` or `exists`.
    pub(crate) fn is_fatal(self) -> bool {
        matches!(self, Self::OutOfSteps | Self::OutOfMemory | Self::Stopped)
    }

    pub(crate) fn explain(self, heap: &Heap) -> Reason {
        let stated = |text: &str| Reason::WrongValue {
            description: text.to_owned(),
        };
        match self {
            Self::NotJson(origin, problem, offset) => Reason::NotJson {
                origin,
                problem,
                offset,
            },
            Self::NoField(key) => {
                let mut field = String::new();
                heap.show(key, QUOTED_CHARACTERS_MAX, &mut field);
                Reason::NoField { field }
            }
            Self::Invalid(kind) => stated(&format!("a string is not a valid {kind}")),
            Self::Stated(text) => stated(text),
            Self::TooManyDigits => stated("a calculation needs more than 38 digits"),
            Self::TimeRange => stated("a timestamp or duration is out of range"),
            Self::WrongType(_, Value::Number(_)) => Reason::NotInteger,
            Self::WrongType(operation, value) => Reason::WrongType {
                operation,
                found: value.type_name(),
            },
            Self::NotInteger => Reason::NotInteger,
            Self::Hidden => Reason::Hidden,
            Self::Overflow => Reason::Overflow,
            Self::DivisionByZero => Reason::DivisionByZero,
            Self::OutOfRange => Reason::OutOfRange,
            Self::RepeatedKey => Reason::RepeatedKey,
            Self::BadNumber => Reason::BadNumber,
            Self::KeyNotText => Reason::KeyNotText,
            Self::OutOfSteps => Reason::OutOfSteps,
            Self::OutOfMemory => Reason::OutOfMemory,
            Self::Stopped => Reason::Stopped,
        }
    }
}

/// Appends `text` as a string literal in printable ASCII, cut after `characters_max` characters.
pub(crate) fn quote(text: &str, characters_max: usize, out: &mut String) {
    let mut characters = text.chars();
    out.push('"');
    for character in characters.by_ref().take(characters_max) {
        let written = match character {
            '"' | '\\' => write!(out, "\\{character}"),
            ' '..='~' => write!(out, "{character}"),
            '\0'..='\u{ffff}' => write!(out, "\\u{:04x}", u32::from(character)),
            _ => write!(out, "\\U{:08x}", u32::from(character)),
        };
        written.expect("writing to a String must not fail");
    }
    out.push('"');

    if characters.next().is_some() {
        out.push_str("...");
    }
}
