//! Splits a JSON document into tokens, which the caller asks for in the order of the grammar.
//!
//! Rules charge for every value and escape while they read, and their rejections are certified with
//! the offset of the error. What this reader accepts, and where it stops, must therefore never
//! change.

use std::borrow::Cow;

use super::{Error, Problem};

/// The start of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token<'a> {
    /// The word `null`.
    Null,
    /// The word `true` or `false`.
    Bool(bool),
    /// A whole number token as it is written. It can have any size.
    Number(&'a str),
    /// An opening quote. Continue with [`Reader::string`] or [`Reader::characters`].
    String,
    /// An opening bracket. Continue with [`Reader::has_item`].
    Array,
    /// An opening brace. Continue with [`Reader::has_field`].
    Object,
}

/// A position in a document. After an error, it must not be used again.
#[derive(Debug)]
pub struct Reader<'a> {
    text: &'a str,
    at: usize,
    /// How many more arrays and objects can be opened inside the current one.
    levels_left: usize,
    /// Whether the current array or object has had no element yet.
    is_empty: bool,
}

impl<'a> Reader<'a> {
    /// Starts to read a document in which at most `depth_max` arrays and objects are nested.
    pub fn new(input: &'a [u8], depth_max: usize) -> Result<Self, Error> {
        let text = str::from_utf8(input).map_err(|error| Error {
            problem: Problem::Malformed,
            offset: error.valid_up_to(),
        })?;

        Ok(Self {
            text,
            at: 0,
            levels_left: depth_max,
            is_empty: false,
        })
    }

    /// Returns the number of bytes that have been read.
    pub fn offset(&self) -> usize {
        self.at
    }

    /// Reads the start of the next value.
    pub fn value(&mut self) -> Result<Token<'a>, Error> {
        match self.peek_token() {
            Some(b'"') => self.expect_token(b'"').map(|()| Token::String),
            Some(b'-' | b'0'..=b'9') => self.number().map(Token::Number),
            Some(b'[') => self.open().map(|()| Token::Array),
            Some(b'{') => self.open().map(|()| Token::Object),
            _ if self.eat(b"true") => Ok(Token::Bool(true)),
            _ if self.eat(b"false") => Ok(Token::Bool(false)),
            _ if self.eat(b"null") => Ok(Token::Null),
            _ => Err(self.malformed()),
        }
    }

    /// Returns whether the current array has another value, or else reads its end.
    pub fn has_item(&mut self) -> Result<bool, Error> {
        self.has_element(b']')
    }

    /// Returns whether the current object has another field, or else reads its end. A field
    /// consists of [`Self::begin_name`], the rest of that string, [`Self::colon`] and a value.
    pub fn has_field(&mut self) -> Result<bool, Error> {
        self.has_element(b'}')
    }

    /// Reads the opening quote of a field's name.
    pub fn begin_name(&mut self) -> Result<(), Error> {
        self.expect_token(b'"')
    }

    /// Reads the colon after a field's name.
    pub fn colon(&mut self) -> Result<(), Error> {
        self.expect_token(b':')
    }

    /// Reads the rest of the current string.
    pub fn string(&mut self) -> Result<Cow<'a, str>, Error> {
        let mut string = Cow::Borrowed(self.characters());
        while !self.ends_string() {
            string.to_mut().push(self.escape()?);
            string.to_mut().push_str(self.characters());
        }
        Ok(string)
    }

    /// Reads the characters of a string that stand for themselves. Unless [`Self::ends_string`]
    /// then returns true, an [escape](Self::escape) must follow.
    pub fn characters(&mut self) -> &'a str {
        let start = self.at;
        self.skip_while(|byte| !matches!(byte, b'"' | b'\\' | 0..0x20));
        &self.text[start..self.at]
    }

    /// Reads the closing quote of a string, and returns whether it was there.
    pub fn ends_string(&mut self) -> bool {
        self.eat(b"\"")
    }

    /// Reads an escape, or the two escapes of a surrogate pair.
    pub fn escape(&mut self) -> Result<char, Error> {
        self.escaped_character().ok_or_else(|| self.malformed())
    }

    /// Checks that only white space follows the document's value.
    pub fn end(&mut self) -> Result<(), Error> {
        if self.peek_token().is_some() {
            return Err(self.malformed());
        }
        Ok(())
    }

    pub(super) fn fail(&self, problem: Problem) -> Error {
        let offset = self.at;
        Error { problem, offset }
    }

    fn malformed(&self) -> Error {
        self.fail(Problem::Malformed)
    }

    fn rest(&self) -> &'a [u8] {
        &self.text.as_bytes()[self.at..]
    }

    fn skip_while(&mut self, test: impl Fn(u8) -> bool) -> usize {
        let count = self.rest().iter().take_while(|byte| test(**byte)).count();
        self.at += count;
        count
    }

    fn peek_token(&mut self) -> Option<u8> {
        self.skip_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        self.rest().first().copied()
    }

    fn eat(&mut self, text: &[u8]) -> bool {
        let is_next = self.rest().starts_with(text);
        if is_next {
            self.at += text.len();
        }
        is_next
    }

    fn expect_token(&mut self, byte: u8) -> Result<(), Error> {
        if self.peek_token() != Some(byte) {
            return Err(self.malformed());
        }
        self.at += 1;
        Ok(())
    }

    fn open(&mut self) -> Result<(), Error> {
        if self.levels_left == 0 {
            return Err(self.fail(Problem::TooDeep));
        }

        self.levels_left -= 1;
        self.at += 1;
        self.is_empty = true;
        Ok(())
    }

    fn has_element(&mut self, closing: u8) -> Result<bool, Error> {
        let is_first = std::mem::take(&mut self.is_empty);
        if self.peek_token() == Some(closing) {
            self.at += 1;
            self.levels_left += 1;
            return Ok(false);
        }

        if !is_first {
            self.expect_token(b',')?;
        }
        Ok(true)
    }

    fn number(&mut self) -> Result<&'a str, Error> {
        let start = self.at;
        self.eat(b"-");
        if !self.eat(b"0") {
            self.digits()?;
        }

        if self.eat(b".") {
            self.digits()?;
        }
        if self.eat(b"e") || self.eat(b"E") {
            self.at += usize::from(matches!(self.rest().first(), Some(b'+' | b'-')));
            self.digits()?;
        }
        Ok(&self.text[start..self.at])
    }

    fn digits(&mut self) -> Result<(), Error> {
        let count = self.skip_while(|byte| byte.is_ascii_digit());
        if count == 0 {
            return Err(self.malformed());
        }
        Ok(())
    }

    fn escaped_character(&mut self) -> Option<char> {
        let character = match self.rest().strip_prefix(b"\\")?.first()? {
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
        let digits = self.rest().strip_prefix(b"\\u")?.get(..4)?;
        let add = |sum: u32, digit: &u8| Some(sum * 16 + char::from(*digit).to_digit(16)?);
        let unit = digits.iter().try_fold(0, add)?;
        self.at += 6;
        Some(unit as u16)
    }
}
