//! Splits an expression into tokens, following the lexis of the CEL language definition.

use crate::revision::Revision;
use crate::source::SourceErrorKind::{Limit, Syntax, Unsupported};
use crate::source::{Problem, is_deceptive};

/// Longer symbols come first, so that `<=` is not read as `<`.
const SYMBOLS: [&str; 24] = [
    "&&", "||", "==", "!=", "<=", ">=", "<", ">", "!", "+", "-", "*", "/", "%", "?", ":", ".", ",",
    "(", ")", "[", "]", "{", "}",
];

pub(crate) const INTEGER_TOO_LARGE: &str = "this number does not fit into a 64-bit integer";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Token<'a> {
    /// An operator, a bracket, or one of the keywords `in`, `true`, `false` and `null`.
    Symbol(&'a str),
    Name(&'a str),
    /// An integer without its sign.
    Magnitude(u64),
    /// A number with a point or an exponent, without its sign.
    Fraction(&'a str),
    String(String),
    End,
}

/// Returns the tokens with their offsets. The last one is [`Token::End`].
pub(crate) fn tokens(source: &str, revision: Revision) -> Result<Vec<(usize, Token<'_>)>, Problem> {
    let is_invisible = |character| is_deceptive(character) && !matches!(character, '\n' | '\t');
    if let Some(offset) = source.find(is_invisible) {
        let message = "invisible characters are not allowed: in a string, use an escape like \\r";
        return Err(Unsupported.at(offset, message));
    }

    let mut lexer = Lexer {
        source,
        revision,
        at: 0,
    };
    let mut tokens = Vec::new();
    loop {
        lexer.take_while(|character| matches!(character, ' ' | '\n' | '\t'));
        if lexer.eat("//") {
            lexer.take_while(|character| character != '\n');
        } else if lexer.rest().is_empty() {
            tokens.push((lexer.at, Token::End));
            return Ok(tokens);
        } else {
            tokens.push((lexer.at, lexer.token()?));
        }
    }
}

struct Lexer<'a> {
    source: &'a str,
    revision: Revision,
    at: usize,
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        &self.source[self.at..]
    }

    fn eat(&mut self, text: &str) -> bool {
        let is_next = self.rest().starts_with(text);
        if is_next {
            self.at += text.len();
        }
        is_next
    }

    fn take_while(&mut self, test: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let length = rest
            .find(|character| !test(character))
            .unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }

    fn next_character(&mut self) -> Option<char> {
        let character = self.rest().chars().next()?;
        self.at += character.len_utf8();
        Some(character)
    }

    fn is_at_fraction(&self) -> bool {
        matches!(self.rest().as_bytes(), [b'.', b'0'..=b'9', ..])
    }

    fn token(&mut self) -> Result<Token<'a>, Problem> {
        let start = self.at;
        let is_at_digit = matches!(self.rest().as_bytes(), [b'0'..=b'9', ..]);
        if is_at_digit || self.is_at_fraction() {
            return self.number();
        }

        let word = self.take_while(is_in_name);
        if self.rest().starts_with(['"', '\'']) {
            match word.to_ascii_lowercase().as_str() {
                "" | "r" => return self.string(start, !word.is_empty()),
                "b" | "br" => return Err(Unsupported.at(start, "rules have no byte strings")),
                _ => {}
            }
        }

        match word {
            "in" | "true" | "false" | "null" => return Ok(Token::Symbol(word)),
            "" => {}
            _ => return Ok(Token::Name(word)),
        }

        if let Some(symbol) = SYMBOLS.into_iter().find(|symbol| self.eat(symbol)) {
            return Ok(Token::Symbol(symbol));
        }

        Err(match self.next_character().unwrap_or_default() {
            '`' => Unsupported.at(start, "rules have no quoted fields: write value[\"field\"]"),
            '=' => Syntax.at(start, "unexpected '=': use == to compare"),
            '&' => Syntax.at(start, "unexpected '&': use && for 'and'"),
            '|' => Syntax.at(start, "unexpected '|': use || for 'or'"),
            other => Syntax.at(start, format!("unexpected character '{other}'")),
        })
    }

    fn number(&mut self) -> Result<Token<'a>, Problem> {
        let start = self.at;
        let radix = if self.eat("0x") { 16 } else { 10 };
        let digits = self.take_while(|character| character.is_digit(radix));

        let is_fraction = self.is_at_fraction() || self.rest().starts_with(['e', 'E']);
        if is_fraction && radix == 10 && self.revision >= Revision::Second {
            return self.fraction(start);
        }
        if is_fraction {
            let message = "rules have no fractions: count in cents, or use decimal(\"1.50\", 2)";
            return Err(Unsupported.at(start, message));
        }

        if self.rest().starts_with(['u', 'U']) {
            return Err(Unsupported.at(start, "rules have no unsigned integers: remove the 'u'"));
        }
        if digits.is_empty() || self.rest().starts_with(is_in_name) {
            return Err(Syntax.at(start, "this is not a valid number"));
        }
        if radix == 10 && digits.len() > 1 && digits.starts_with('0') {
            return Err(Unsupported.at(start, "a number cannot have leading zeros"));
        }

        let magnitude = u64::from_str_radix(digits, radix);
        magnitude
            .map(Token::Magnitude)
            .map_err(|_| Limit.at(start, INTEGER_TOO_LARGE))
    }

    /// Reads the rest of a number that began at `start`, from its point or exponent on.
    fn fraction(&mut self, start: usize) -> Result<Token<'a>, Problem> {
        let mut is_valid = true;
        if self.eat(".") {
            self.take_while(|character| character.is_ascii_digit());
        }
        if self.eat("e") || self.eat("E") {
            self.at += usize::from(self.rest().starts_with(['+', '-']));
            let exponent = self.take_while(|character| character.is_ascii_digit());
            is_valid = !exponent.is_empty();
        }

        if !is_valid || self.rest().starts_with(is_in_name) {
            return Err(Syntax.at(start, "this is not a valid number"));
        }
        Ok(Token::Fraction(&self.source[start..self.at]))
    }

    fn string(&mut self, start: usize, is_raw: bool) -> Result<Token<'a>, Problem> {
        let is_triple = self.rest().starts_with("'''") || self.rest().starts_with("\"\"\"");
        let quotes = &self.rest()[..if is_triple { 3 } else { 1 }];
        self.at += quotes.len();

        let mut text = String::new();
        while !self.eat(quotes) {
            let offset = self.at;
            let character = match self.next_character() {
                Some('\\') if !is_raw => self
                    .escape()
                    .ok_or_else(|| Syntax.at(offset, "this is not a valid escape"))?,
                Some(character) if is_triple || character != '\n' => character,
                _ => return Err(Syntax.at(start, "this string has no closing quote")),
            };
            text.push(character);
        }
        Ok(Token::String(text))
    }

    fn escape(&mut self) -> Option<char> {
        match self.next_character()? {
            character @ ('\\' | '?' | '"' | '\'' | '`') => Some(character),
            'a' => Some('\x07'),
            'b' => Some('\x08'),
            'f' => Some('\x0c'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'v' => Some('\x0b'),
            'x' | 'X' => self.code_point(2, 16),
            'u' => self.code_point(4, 16),
            'U' => self.code_point(8, 16),
            '0'..='3' => {
                self.at -= 1;
                self.code_point(3, 8)
            }
            _ => None,
        }
    }

    fn code_point(&mut self, digits: usize, radix: u32) -> Option<char> {
        let add = |sum: u32, _| Some(sum * radix + self.next_character()?.to_digit(radix)?);
        char::from_u32((0..digits).try_fold(0, add)?)
    }
}

fn is_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}
