//! Reads as much of the Protocol Buffers text format as the conformance cases use.

/// A field's value. A scalar has only `text`, and a message has only `fields`.
#[derive(Debug, Default)]
pub(crate) struct Field {
    pub(crate) text: Vec<u8>,
    pub(crate) fields: Vec<(String, Field)>,
}

impl Field {
    pub(crate) fn read(mut input: &[u8]) -> Option<Self> {
        message(&mut input).filter(|_| input.is_empty())
    }

    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &Self> {
        self.fields
            .iter()
            .filter(move |(it, _)| it == name)
            .map(|(_, field)| field)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        self.all(name).next()
    }

    pub(crate) fn string(&self) -> String {
        String::from_utf8_lossy(&self.text).into_owned()
    }
}

/// Skips white space, separators and comments, and returns the next byte.
fn peek(input: &mut &[u8]) -> Option<u8> {
    loop {
        match input.first()? {
            b'#' => drop(take_while(input, |byte| byte != b'\n')),
            b' ' | b'\t' | b'\r' | b'\n' | b':' | b',' | b';' => *input = &input[1..],
            byte => return Some(*byte),
        }
    }
}

fn take_while(input: &mut &[u8], mut test: impl FnMut(u8) -> bool) -> Vec<u8> {
    let (taken, rest) = input.split_at(input.iter().take_while(|byte| test(**byte)).count());
    *input = rest;
    taken.to_vec()
}

fn word(input: &mut &[u8]) -> Option<Vec<u8>> {
    let word = take_while(input, |byte| {
        byte.is_ascii_alphanumeric() || b"_+-./[]".contains(&byte)
    });
    (!word.is_empty()).then_some(word)
}

fn message(input: &mut &[u8]) -> Option<Field> {
    let mut message = Field::default();
    while !matches!(peek(input), None | Some(b'}')) {
        let name = String::from_utf8(word(input)?).ok()?;
        let mut field = Field::default();
        match peek(input)? {
            b'{' => {
                *input = &input[1..];
                field = self::message(input)?;
                *input = input.strip_prefix(b"}")?;
            }
            b'"' | b'\'' => {
                while matches!(peek(input), Some(b'"' | b'\'')) {
                    string(input, &mut field.text)?;
                }
            }
            _ => field.text = word(input)?,
        }
        message.fields.push((name, field));
    }
    Some(message)
}

fn string(input: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    let quote = *input.split_off_first()?;
    loop {
        match *input.split_off_first()? {
            byte if byte == quote => return Some(()),
            b'\\' if input.first()?.is_ascii_digit() => out.push(number(input, 3, 8)? as u8),
            b'\\' => match *input.split_off_first()? {
                b'x' => out.push(number(input, 2, 16)? as u8),
                letter @ (b'u' | b'U') => {
                    let code = number(input, if letter == b'u' { 4 } else { 8 }, 16)?;
                    out.extend(char::from_u32(code)?.to_string().bytes());
                }
                letter => {
                    let control = b"abtnvfr".iter().position(|it| *it == letter);
                    out.push(control.map_or(letter, |index| 7 + index as u8));
                }
            },
            byte => out.push(byte),
        }
    }
}

fn number(input: &mut &[u8], digits_max: usize, radix: u32) -> Option<u32> {
    let mut count = 0;
    let digits = take_while(input, |byte| {
        count += 1;
        count <= digits_max && char::from(byte).is_digit(radix)
    });
    u32::from_str_radix(str::from_utf8(&digits).ok()?, radix).ok()
}
