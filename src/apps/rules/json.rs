//! A strict reader of JSON (RFC 8259).
//!
//! A rule protects a value only if the rule and the partners' applications read it in the same way.
//! This reader therefore rejects everything on which common parsers disagree: repeated fields,
//! unpaired surrogates, invalid UTF-8, a byte order mark and trailing text. It also rejects the
//! document `null`, which a rule could not tell from a key without a value.

use std::fmt;

use crate::number;
use crate::rejection::{Failure, Origin};
use crate::revision::Revision;
use crate::steps::{MAP_ENTRY, Steps};
use crate::value::{Heap, Span, Value};

/// The most arrays and objects that can be nested.
const DEPTH_MAX: usize = 32;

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
    if let Err(error) = str::from_utf8(input) {
        let offset = error.valid_up_to() as u32;
        return Err(Failure::NotJson(origin, JsonProblem::Malformed, offset));
    }

    let mut reader = Reader {
        input,
        at: 0,
        copy,
        origin,
        heap,
        steps,
    };
    let value = reader.value(0)?;

    if reader.peek_token().is_some() {
        return Err(reader.malformed());
    }
    if matches!(value, Value::Null) {
        return Err(reader.fail(JsonProblem::Null));
    }
    Ok(value)
}

struct Reader<'a> {
    input: &'a [u8],
    at: usize,
    /// Where the heap's copy of the input starts. A string without escapes points into that copy.
    copy: usize,
    origin: Origin,
    heap: &'a mut Heap,
    steps: &'a mut Steps,
}

impl Reader<'_> {
    fn fail(&self, problem: JsonProblem) -> Failure {
        Failure::NotJson(self.origin, problem, self.at as u32)
    }

    fn malformed(&self) -> Failure {
        self.fail(JsonProblem::Malformed)
    }

    fn peek(&self) -> Option<u8> {
        self.input.get(self.at).copied()
    }

    fn skip_while(&mut self, test: impl Fn(u8) -> bool) -> usize {
        let count = self.input[self.at..]
            .iter()
            .take_while(|byte| test(**byte))
            .count();
        self.at += count;
        count
    }

    fn peek_token(&mut self) -> Option<u8> {
        self.skip_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        self.peek()
    }

    fn eat(&mut self, text: &[u8]) -> bool {
        let is_next = self.input[self.at..].starts_with(text);
        if is_next {
            self.at += text.len();
        }
        is_next
    }

    fn eat_token(&mut self, byte: u8) -> bool {
        let is_next = self.peek_token() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn expect_token(&mut self, byte: u8) -> Result<(), Failure> {
        if !self.eat_token(byte) {
            return Err(self.malformed());
        }
        Ok(())
    }

    fn value(&mut self, depth: usize) -> Result<Value, Failure> {
        self.steps.spend(1)?;
        match self.peek_token() {
            Some(b'"') => self.string(),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b'[' | b'{') if depth == DEPTH_MAX => Err(self.fail(JsonProblem::TooDeep)),
            Some(b'[') => self.array(depth + 1),
            Some(b'{') => self.object(depth + 1),
            _ if self.eat(b"true") => Ok(Value::Bool(true)),
            _ if self.eat(b"false") => Ok(Value::Bool(false)),
            _ if self.eat(b"null") => Ok(Value::Null),
            _ => Err(self.malformed()),
        }
    }

    fn array(&mut self, depth: usize) -> Result<Value, Failure> {
        self.at += 1;
        let first = self.heap.pending.len();
        while !self.eat_token(b']') {
            if self.heap.pending.len() > first {
                self.expect_token(b',')?;
            }
            let item = self.value(depth)?;
            self.heap.pending.push(item);
        }

        Ok(Value::List(self.heap.finish_items(first)?))
    }

    fn object(&mut self, depth: usize) -> Result<Value, Failure> {
        self.at += 1;
        let first = self.heap.pending.len();
        while !self.eat_token(b'}') {
            if self.heap.pending.len() > first {
                self.expect_token(b',')?;
            }
            self.steps.spend(1 + MAP_ENTRY)?;
            let key = self.string()?;
            self.expect_token(b':')?;
            let value = self.value(depth)?;
            self.heap.pending.extend([key, value]);
        }

        let map = self.heap.finish_map(first)?;
        map.ok_or_else(|| self.fail(JsonProblem::RepeatedField))
    }

    fn number(&mut self) -> Result<Value, Failure> {
        let start = self.at;
        let is_negative = self.eat(b"-");
        let digits_start = self.at;
        if !self.eat(b"0") {
            self.digits()?;
        }
        let digits = &self.input[digits_start..self.at];
        let integer_end = self.at;

        if self.eat(b".") {
            self.digits()?;
        }
        if self.eat(b"e") || self.eat(b"E") {
            self.at += usize::from(matches!(self.peek(), Some(b'+' | b'-')));
            self.digits()?;
        }

        if self.at == integer_end
            && let Some(integer) = integer_of(is_negative, digits.iter())
        {
            return Ok(Value::Int(integer));
        }

        let text = Span::new(self.copy + start, self.at - start);
        if self.heap.revision >= Revision::Second {
            number::spend(text.len(), self.steps)?;
            return Ok(number::value_of(&self.input[start..self.at], text));
        }
        Ok(Value::Number(text))
    }

    fn digits(&mut self) -> Result<(), Failure> {
        let count = self.skip_while(|byte| byte.is_ascii_digit());
        if count == 0 {
            return Err(self.malformed());
        }
        Ok(())
    }

    fn string(&mut self) -> Result<Value, Failure> {
        let is_literal = |byte| !matches!(byte, b'"' | b'\\' | 0..0x20);
        self.expect_token(b'"')?;
        let mut run = self.at;
        let length = self.skip_while(is_literal);
        if self.eat(b"\"") {
            return Ok(Value::String(Span::new(self.copy + run, length)));
        }

        let start = self.heap.text.len();
        loop {
            self.heap.text.extend_from_slice(&self.input[run..self.at]);
            if self.eat(b"\"") {
                self.heap.check_room(0, 0)?;
                let length = self.heap.text.len() - start;
                return Ok(Value::String(Span::new(start, length)));
            }

            self.steps.spend(1)?;
            let character = self.escape().ok_or_else(|| self.malformed())?;
            self.heap
                .text
                .extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());

            run = self.at;
            self.skip_while(is_literal);
        }
    }

    fn escape(&mut self) -> Option<char> {
        let character = match self.input[self.at..].strip_prefix(b"\\")?.first()? {
            b'u' => return self.unicode_escape(),
            byte @ (b'"' | b'\\' | b'/') => char::from(*byte),
            b'b' => '\x08',
            b'f' => '\x0c',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            _ => return None,
        };
        self.at += 2;
        Some(character)
    }

    fn unicode_escape(&mut self) -> Option<char> {
        let first = self.code_unit()?;
        if let Some(character) = char::from_u32(first.into()) {
            return Some(character);
        }
        char::decode_utf16([first, self.code_unit()?]).next()?.ok()
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self.input[self.at..].strip_prefix(b"\\u")?.get(..4)?;
        let add = |sum: u32, digit: &u8| Some(sum * 16 + char::from(*digit).to_digit(16)?);
        let unit = digits.iter().try_fold(0, add)?;
        self.at += 6;
        Some(unit as u16)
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
