//! Builds the values that rules work on from JSON, and charges for that work.
//!
//! A rule protects a value only if the rule and the partners' applications read it in the same way,
//! so the document goes through the strict reader of `consortium_util`. The document `null` is also
//! rejected, because a rule could not tell it from a key without a value.

use std::fmt;

use consortium_util::json::{self, Problem, Reader, Token, VALUE_DEPTH_MAX};

use crate::number;
use crate::rejection::{Failure, Origin};
use crate::revision::Revision;
use crate::steps::{MAP_ENTRY, Steps};
use crate::value::{Heap, Span, Value};

/// Why a value is not acceptable JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JsonProblem {
    /// The value is not JSON in UTF-8.
    Malformed,
    /// An object has the same field twice.
    RepeatedField,
    /// Arrays and objects are nested more than 32 levels deep.
    TooDeep,
    /// The whole value is `null`.
    Null,
}

impl fmt::Display for JsonProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Malformed => "is not valid JSON",
            Self::RepeatedField => "has the same field twice",
            Self::TooDeep => "is nested more than 32 levels deep",
            Self::Null => "is null, which is reserved for a key without a value",
        })
    }
}

/// Reads a whole document into `heap`.
pub(crate) fn read(
    input: &[u8],
    origin: Origin,
    heap: &mut Heap,
    steps: &mut Steps,
) -> Result<Value, Failure> {
    let copy = heap.add_text(input, steps)?.range().start;
    let reader = Reader::new(input, VALUE_DEPTH_MAX).map_err(not_json(origin))?;
    let mut builder = Builder {
        reader,
        copy,
        origin,
        heap,
        steps,
    };

    let value = builder.value()?;
    builder.read(Reader::end)?;
    if matches!(value, Value::Null) {
        return Err(builder.fail(JsonProblem::Null));
    }
    Ok(value)
}

fn not_json(origin: Origin) -> impl Fn(json::Error) -> Failure {
    move |error| {
        let problem = match error.problem {
            Problem::Malformed | Problem::Unwanted(_) => JsonProblem::Malformed,
            Problem::RepeatedField(_) => JsonProblem::RepeatedField,
            Problem::TooDeep => JsonProblem::TooDeep,
        };
        Failure::NotJson(origin, problem, error.offset as u32)
    }
}

struct Builder<'a> {
    reader: Reader<'a>,
    /// Where the heap's copy of the input starts. A string without escapes points into that copy.
    copy: usize,
    origin: Origin,
    heap: &'a mut Heap,
    steps: &'a mut Steps,
}

impl<'a> Builder<'a> {
    fn fail(&self, problem: JsonProblem) -> Failure {
        Failure::NotJson(self.origin, problem, self.reader.offset() as u32)
    }

    fn read<T>(
        &mut self,
        part: impl FnOnce(&mut Reader<'a>) -> Result<T, json::Error>,
    ) -> Result<T, Failure> {
        part(&mut self.reader).map_err(not_json(self.origin))
    }

    /// Returns where the heap's copy has `text`, which has just been read.
    fn span_of(&self, text: &str) -> Span {
        Span::new(self.copy + self.reader.offset() - text.len(), text.len())
    }

    fn value(&mut self) -> Result<Value, Failure> {
        self.steps.spend(1)?;
        match self.read(Reader::value)? {
            Token::Null => Ok(Value::Null),
            Token::Bool(value) => Ok(Value::Bool(value)),
            Token::Number(text) => self.number(text),
            Token::String => self.string(),
            Token::Array => self.array(),
            Token::Object => self.object(),
        }
    }

    fn array(&mut self) -> Result<Value, Failure> {
        let first = self.heap.pending.len();
        while self.read(Reader::has_item)? {
            let item = self.value()?;
            self.heap.pending.push(item);
        }

        Ok(Value::List(self.heap.finish_items(first)?))
    }

    fn object(&mut self) -> Result<Value, Failure> {
        let first = self.heap.pending.len();
        while self.read(Reader::has_field)? {
            self.steps.spend(1 + MAP_ENTRY)?;
            self.read(Reader::begin_name)?;
            let key = self.string()?;
            self.read(Reader::colon)?;
            let value = self.value()?;
            self.heap.pending.extend([key, value]);
        }

        // Sorting the fields reveals a repeated one. Results state the offset of the object's end.
        let map = self.heap.finish_map(first)?;
        map.ok_or_else(|| self.fail(JsonProblem::RepeatedField))
    }

    fn number(&mut self, text: &str) -> Result<Value, Failure> {
        let digits = text.strip_prefix('-').unwrap_or(text).as_bytes();
        if digits.iter().all(u8::is_ascii_digit)
            && let Some(integer) = integer_of(text.starts_with('-'), digits.iter())
        {
            return Ok(Value::Int(integer));
        }

        let span = self.span_of(text);
        if self.heap.revision >= Revision::Second {
            number::spend(span.len(), self.steps)?;
            return Ok(number::value_of(text.as_bytes(), span));
        }
        Ok(Value::Number(span))
    }

    fn string(&mut self) -> Result<Value, Failure> {
        let mut run = self.reader.characters();
        let span = self.span_of(run);
        if self.reader.ends_string() {
            return Ok(Value::String(span));
        }

        let start = self.heap.text.len();
        loop {
            self.heap.text.extend_from_slice(run.as_bytes());
            if self.reader.ends_string() {
                self.heap.check_room(0, 0)?;
                let length = self.heap.text.len() - start;
                return Ok(Value::String(Span::new(start, length)));
            }

            self.steps.spend(1)?;
            let character = self.read(Reader::escape)?;
            self.heap
                .text
                .extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());

            run = self.reader.characters();
        }
    }
}

/// Returns the number with these ASCII digits, if it fits.
pub(crate) fn integer_of<'a>(
    is_negative: bool,
    mut digits: impl Iterator<Item = &'a u8>,
) -> Option<i64> {
    let add = |sum: u64, digit: &u8| sum.checked_mul(10)?.checked_add((digit - b'0').into());
    let magnitude = i128::from(digits.try_fold(0, add)?);
    i64::try_from(if is_negative { -magnitude } else { magnitude }).ok()
}
