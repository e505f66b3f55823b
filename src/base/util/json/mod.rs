//! The strict reader of JSON (RFC 8259), which rules, imports, SQL and the API share.
//!
//! A value means the same to all partners only if their parsers read it in the same way. This
//! reader therefore rejects everything on which common parsers disagree: repeated fields, unpaired
//! surrogates, invalid UTF-8, a byte order mark and trailing text. Numbers stay text, so each
//! caller can add the limits of its destination, such as those of PostgreSQL.
//!
//! Invariants:
//! - [`check`] accepts the same documents as a rule, except for `null`. Tested by
//!   `rules_accept_the_same_json_as_the_other_readers`.

use std::collections::BTreeSet;

mod reader;

pub use self::reader::{Reader, Token};

/// The most arrays and objects that can be nested in a value that rules read. It is frozen.
pub const VALUE_DEPTH_MAX: usize = 32;

/// Why a document is not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The document is not JSON in UTF-8.
    Malformed,
    /// An object has two fields with this name.
    RepeatedField(String),
    /// Arrays and objects are nested too deeply.
    TooDeep,
    /// The caller of [`check_with`] has rejected a string or a number, for this reason.
    Unwanted(&'static str),
}

/// A problem with its place in the document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The reason for the error.
    pub problem: Problem,
    /// The number of bytes that had been read when the problem was found.
    pub offset: usize,
}

/// A part of a document that the caller of [`check_with`] can reject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scalar<'a> {
    /// A string or the name of a field, with its escapes decoded.
    String(&'a str),
    /// A number as it is written.
    Number(&'a str),
}

/// Checks a whole document in which at most `depth_max` arrays and objects may be nested.
pub fn check(input: &[u8], depth_max: usize) -> Result<(), Error> {
    check_with(input, depth_max, |_| Ok(()))
}

/// Like [`check`], but also fails if `inspect` rejects a string, a name or a number.
pub fn check_with(
    input: &[u8],
    depth_max: usize,
    inspect: fn(Scalar<'_>) -> Result<(), &'static str>,
) -> Result<(), Error> {
    let reader = &mut Reader::new(input, depth_max)?;
    Checker { reader, inspect }.value()?;
    reader.end()
}

/// Like [`check`], for only the next value of `reader`.
pub fn check_value(reader: &mut Reader<'_>) -> Result<(), Error> {
    let inspect = |_: Scalar<'_>| Ok(());
    Checker { reader, inspect }.value()
}

struct Checker<'r, 'a> {
    reader: &'r mut Reader<'a>,
    inspect: fn(Scalar<'_>) -> Result<(), &'static str>,
}

impl Checker<'_, '_> {
    fn value(&mut self) -> Result<(), Error> {
        match self.reader.value()? {
            Token::Null | Token::Bool(_) => Ok(()),
            Token::Number(text) => self.scalar(Scalar::Number(text)),
            Token::String => {
                let text = self.reader.string()?;
                self.scalar(Scalar::String(&text))
            }
            Token::Array => {
                while self.reader.has_item()? {
                    self.value()?;
                }
                Ok(())
            }
            Token::Object => self.object(),
        }
    }

    fn object(&mut self) -> Result<(), Error> {
        let mut names = BTreeSet::new();
        while self.reader.has_field()? {
            self.reader.begin_name()?;
            let name = self.reader.string()?;
            self.scalar(Scalar::String(&name))?;
            if let Some(name) = names.replace(name) {
                return Err(self.reader.fail(Problem::RepeatedField(name.into_owned())));
            }

            self.reader.colon()?;
            self.value()?;
        }
        Ok(())
    }

    fn scalar(&self, scalar: Scalar<'_>) -> Result<(), Error> {
        (self.inspect)(scalar).map_err(|reason| self.reader.fail(Problem::Unwanted(reason)))
    }
}
