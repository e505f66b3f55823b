//! Decides whether a partner's bytes may become a `jsonb` value.
//!
//! PostgreSQL rejects some valid JSON, such as `\u0000` and `1e999999`. It also changes some: it
//! keeps the last of two equal fields, and prints `1e131071` with all its zeros. Like the reader of
//! the ledger's rules, this one accepts only what every parser reads in the same way.

use std::borrow::Cow;

/// The most arrays and objects that can be nested, as in rules.
const DEPTH_MAX: usize = 32;
/// The most characters of a number, and its greatest exponent. Every `double` is within both.
const NUMBER_MAX: usize = 400;

const MALFORMED: &str = "the value is not JSON";

type Checked<T = ()> = Result<T, &'static str>;

/// Returns `bytes` as text if they are acceptable JSON, or else a sentence that says why not.
pub(super) fn check(bytes: &[u8]) -> Checked<&str> {
    let text = str::from_utf8(bytes).map_err(|_| MALFORMED)?;
    let mut reader = Reader { rest: text };
    reader.value(0)?;
    reader.skip_space();

    if !reader.rest.is_empty() {
        return Err(MALFORMED);
    }
    Ok(text)
}

struct Reader<'a> {
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn skip_space(&mut self) {
        self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\r']);
    }

    fn eat(&mut self, text: &str) -> bool {
        let rest = self.rest.strip_prefix(text);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn eat_token(&mut self, token: &str) -> bool {
        self.skip_space();
        self.eat(token)
    }

    fn expect_token(&mut self, token: &str) -> Checked {
        if self.eat_token(token) {
            Ok(())
        } else {
            Err(MALFORMED)
        }
    }

    fn value(&mut self, depth: usize) -> Checked {
        self.skip_space();
        match self.rest.as_bytes().first() {
            Some(b'"') => self.string().map(drop),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b'[' | b'{') if depth == DEPTH_MAX => {
                Err("the value is nested more than 32 levels deep")
            }
            _ if self.eat("[") => self.items("]", |reader| reader.value(depth + 1)),
            _ if self.eat("{") => self.object(depth + 1),
            _ if self.eat("true") || self.eat("false") || self.eat("null") => Ok(()),
            _ => Err(MALFORMED),
        }
    }

    fn items(&mut self, end: &str, mut item: impl FnMut(&mut Self) -> Checked) -> Checked {
        if self.eat_token(end) {
            return Ok(());
        }

        item(self)?;
        while self.eat_token(",") {
            item(self)?;
        }
        self.expect_token(end)
    }

    fn object(&mut self, depth: usize) -> Checked {
        let mut names = Vec::new();
        self.items("}", |reader| {
            reader.skip_space();
            names.push(reader.string()?);
            reader.expect_token(":")?;
            reader.value(depth)
        })?;

        names.sort_unstable();
        if names.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err("the value has the same field twice");
        }
        Ok(())
    }

    fn string(&mut self) -> Checked<Cow<'a, str>> {
        let bytes = self.rest.as_bytes();
        if bytes.first() != Some(&b'"') {
            return Err(MALFORMED);
        }

        let mut end = 1;
        let mut has_escapes = false;
        loop {
            match bytes.get(end) {
                Some(b'"') => break,
                Some(b'\\') => {
                    end += 2;
                    has_escapes = true;
                }
                Some(0x20..) => end += 1,
                Some(_) | None => return Err(MALFORMED),
            }
        }

        let (quoted, rest) = self.rest.split_at(end + 1);
        self.rest = rest;
        if !has_escapes {
            return Ok(quoted[1..end].into());
        }

        let text: String = serde_json::from_str(quoted).map_err(|_| MALFORMED)?;
        if text.contains('\0') {
            return Err("the value has the character U+0000, which PostgreSQL cannot store");
        }
        Ok(text.into())
    }

    fn number(&mut self) -> Checked {
        let before = self.rest.len();
        self.eat("-");
        if !self.eat("0") {
            self.digits()?;
        }
        if self.eat(".") {
            self.digits()?;
        }
        let mut exponent = Ok(0);
        if self.eat("e") || self.eat("E") {
            let _has_sign = self.eat("+") || self.eat("-");
            exponent = self.digits()?.parse::<usize>();
        }

        if before - self.rest.len() > NUMBER_MAX
            || !exponent.is_ok_and(|exponent| exponent <= NUMBER_MAX)
        {
            return Err("the value has a number with too many digits");
        }
        Ok(())
    }

    fn digits(&mut self) -> Checked<&'a str> {
        let count = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        if count == 0 {
            return Err(MALFORMED);
        }

        let (digits, rest) = self.rest.split_at(count);
        self.rest = rest;
        Ok(digits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_json_that_every_parser_reads_alike_is_accepted() {
        let deep = |depth| "[".repeat(depth) + &"]".repeat(depth);
        for (text, problem) in [
            (r#" {"a": [1, -0.5e+10, "\u00e9\"", null], "é": {}} "#, None),
            (&deep(32), None),
            (&deep(33), Some("nested")),
            (r#"{"a": 1, "\u0061": 2}"#, Some("twice")),
            (r#""\u0000""#, Some("U+0000")),
            ("1e401", Some("digits")),
            ("1e-99999999999999999999999", Some("digits")),
            (&"9".repeat(401), Some("digits")),
            (r#""\ud800""#, Some("not JSON")),
            ("\"\\é", Some("not JSON")),
            ("[1,]", Some("not JSON")),
            ("01", Some("not JSON")),
            ("", Some("not JSON")),
        ] {
            match (check(text.as_bytes()), problem) {
                (Ok(_), None) => {}
                (Err(why), Some(problem)) if why.contains(problem) => {}
                (got, _) => panic!("{text}: {got:?}"),
            }
        }
    }
}
