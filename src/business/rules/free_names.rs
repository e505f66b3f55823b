//! Finds the names that an expression uses without declaring them, so that a rulebook can replace
//! its short names before the expression is compiled.

use std::ops::Range;

use crate::lexer::{Token, tokens};
use crate::revision::Revision;
use crate::source::SourceError;

/// The methods whose first argument declares a variable.
const LOOPS: [&str; 5] = ["all", "exists", "exists_one", "filter", "map"];

/// A use of a function, or of a name that is not the variable of a loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FreeName<'a> {
    /// A name with the fields that are selected from it, such as `order.payer`.
    Path {
        /// Its offset in the source.
        start: usize,
        /// Each word with the offset of its end.
        words: Vec<(&'a str, usize)>,
    },
    /// A call of a function.
    Call {
        /// The function's name.
        function: &'a str,
        /// The offset of the closing parenthesis.
        end: usize,
        /// Whether it has more than one argument.
        has_several_arguments: bool,
    },
}

impl FreeName<'_> {
    /// Returns the offset of the name, or that of the parenthesis which ends the call.
    pub fn offset(&self) -> usize {
        match *self {
            Self::Path { start, .. } => start,
            Self::Call { end, .. } => end,
        }
    }
}

/// An index such as `[kind]`, or the call of a method such as `.inMonth(day)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selector<'a> {
    /// The method's name, or `None` for an index.
    pub method: Option<&'a str>,
    /// The place of the text between the brackets. The closing bracket follows it.
    pub argument: Range<usize>,
}

/// Returns the selector that begins at the offset `start` of `source`, if there is one.
pub fn selector_at(source: &str, start: usize) -> Option<Selector<'_>> {
    let tokens = tokens(&source[start..], Revision::NEWEST).ok()?;
    let (method, opening) = match tokens[..] {
        [(_, Token::Symbol("[")), ..] => (None, 0),
        [
            (_, Token::Symbol(".")),
            (_, Token::Name(method)),
            (_, Token::Symbol("(")),
            ..,
        ] => (Some(method), 2),
        _ => return None,
    };

    let mut depth = 0;
    for (offset, token) in &tokens[opening..] {
        if matches!(token, Token::Symbol("(" | "[" | "{")) {
            depth += 1;
        } else if matches!(token, Token::Symbol(")" | "]" | "}")) {
            depth -= 1;
        }
        if depth == 0 {
            let argument = start + tokens[opening].0 + 1..start + offset;
            return Some(Selector { method, argument });
        }
    }
    None
}

/// A bracket that has not been closed yet.
#[derive(Default)]
struct Open<'a> {
    function: Option<&'a str>,
    variable: Option<&'a str>,
    has_comma: bool,
}

/// Returns the free names of `source`, in the order in which they end.
///
/// # Errors
///
/// Returns [`SourceError`] if the source has an invalid token. Its grammar is not checked.
pub fn free_names(source: &str) -> Result<Vec<FreeName<'_>>, SourceError> {
    let tokens = tokens(source, Revision::NEWEST).map_err(|problem| problem.locate(source))?;
    let is_symbol = |index: usize, symbol| tokens[index].1 == Token::Symbol(symbol);
    let name_at = |index: usize| match tokens[index].1 {
        Token::Name(name) => Some(name),
        Token::Symbol(_)
        | Token::Magnitude(_)
        | Token::Fraction(_)
        | Token::String(_)
        | Token::End => None,
    };
    let is_selected = |index: usize| index > 0 && is_symbol(index - 1, ".");

    let mut found = Vec::new();
    let mut open: Vec<Open<'_>> = Vec::new();
    for (index, (offset, token)) in tokens.iter().enumerate() {
        match *token {
            Token::Symbol("(") => {
                let mut bracket = Open::default();
                let called = index.checked_sub(1).and_then(name_at);
                match called {
                    Some(function) if !is_selected(index - 1) => bracket.function = Some(function),
                    Some(method) if LOOPS.contains(&method) => {
                        bracket.variable = name_at(index + 1);
                    }
                    Some(_) | None => {}
                }
                open.push(bracket);
            }
            Token::Symbol("[" | "{") => open.push(Open::default()),
            Token::Symbol(",") => {
                if let Some(innermost) = open.last_mut() {
                    innermost.has_comma = true;
                }
            }
            Token::Symbol(")" | "]" | "}") => {
                let closed = open.pop().unwrap_or_default();
                found.extend(closed.function.map(|function| FreeName::Call {
                    function,
                    end: *offset,
                    has_several_arguments: closed.has_comma,
                }));
            }
            Token::Name(name) => {
                let is_variable = open.iter().any(|bracket| bracket.variable == Some(name));
                if is_variable || is_selected(index) || is_symbol(index + 1, "(") {
                    continue;
                }

                let mut words = vec![(name, offset + name.len())];
                let mut last = index;
                while is_symbol(last + 1, ".")
                    && let Some(field) = name_at(last + 2)
                    && !is_symbol(last + 3, "(")
                {
                    last += 2;
                    words.push((field, tokens[last].0 + field.len()));
                }
                found.push(FreeName::Path {
                    start: *offset,
                    words,
                });
            }
            Token::Symbol(_)
            | Token::Magnitude(_)
            | Token::Fraction(_)
            | Token::String(_)
            | Token::End => {}
        }
    }
    Ok(found)
}
