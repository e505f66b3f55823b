//! Runs the conformance cases of the CEL specification, and fails if any gives a different answer.
//!
//! ```text
//! cargo run -p consortium-rules --example conformance -- DIRECTORY [--verbose]
//! ```
//!
//! DIRECTORY has files from `tests/simple/testdata` of the repository `google/cel-spec`. A case is
//! *outside the subset* only if the compiler deliberately refuses it, or if its variable has a
//! value that JSON cannot express. A syntax error counts as a different answer. A different answer
//! is *deliberate* only if the case has a number that binary floating point cannot tell from its
//! neighbours, as `docs/reference/rules.md` explains.

use std::error::Error;
use std::process::ExitCode;
use std::{env, fs};

use consortium_rules::{Example, Expression, Revision, SourceErrorKind};
use serde_json::Value as Json;

use self::textproto::Field;

mod textproto;

/// Floating point represents all integers only below this, which is 2^53.
const FLOAT_EXACT_MAX: f64 = 9_007_199_254_740_992.0;

enum Verdict {
    Passes,
    Outside(String),
    Differs(String),
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let directory = env::args()
        .nth(1)
        .ok_or("usage: conformance DIRECTORY [--verbose]")?;
    let is_verbose = env::args().nth(2).is_some_and(|flag| flag == "--verbose");
    let entries = fs::read_dir(&directory).map_err(|error| format!("{directory}: {error}"))?;
    let mut paths = entries
        .map(|entry| Ok(entry?.path()))
        .collect::<std::io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|it| it == "textproto"));
    paths.sort();
    let (mut passing, mut outside, mut differing) = (0, 0, 0);
    let mut deliberate = 0;
    for path in paths {
        let file = Field::read(&fs::read(&path)?).ok_or(format!("cannot parse {path:?}"))?;
        for case in file.all("section").flat_map(|section| section.all("test")) {
            let source = case.get("expr").ok_or("a case has no expression")?.string();
            match run(&source, case) {
                Verdict::Passes => passing += 1,
                Verdict::Outside(why) => {
                    outside += 1;
                    if is_verbose {
                        println!("outside: {source:?}: {why}");
                    }
                }
                Verdict::Differs(how) if has_rounded_number(&source) => {
                    deliberate += 1;
                    println!("deliberate: {source:?}: {how}");
                }
                Verdict::Differs(how) => {
                    differing += 1;
                    println!("DIFFERS: {source:?}: {how}");
                }
            }
        }
    }
    println!(
        "{passing} cases pass, {outside} are outside the subset, {deliberate} differ deliberately, \
         and {differing} differ otherwise"
    );
    Ok(if passing > 0 && differing == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn has_rounded_number(source: &str) -> bool {
    let words = source.split(|it: char| !it.is_ascii_digit() && it != '.');
    let mut fractions = words.filter(|word| word.contains('.'));
    fractions.any(|word| word.parse().is_ok_and(|it: f64| it > FLOAT_EXACT_MAX))
}

fn run(source: &str, case: &Field) -> Verdict {
    let mut example = Example::default();
    let mut source = source.to_owned();
    // Rules cannot declare variables, so the cases' usual variable `x` becomes `new`.
    if let Some(binding) = case
        .all("bindings")
        .find(|it| it.get("key").is_some_and(|key| key.text == b"x"))
    {
        let Some(value) = binding.get("value").and_then(|it| json(it.get("value")?)) else {
            return Verdict::Outside("JSON cannot express its variable".to_owned());
        };
        example.new = (!value.is_null()).then(|| value.to_string());
        let words = source.split_inclusive(|it: char| !it.is_alphanumeric());
        source = String::from_iter(words.map(|word| match word {
            "x" | "x " | "x." | "x)" => word.replace('x', "new"),
            _ => word.to_owned(),
        }));
    }
    let expression = match Expression::compile(&source, Revision::NEWEST) {
        Ok(expression) => expression,
        Err(error) if error.kind == SourceErrorKind::Syntax => {
            return Verdict::Differs(error.message);
        }
        Err(error) => return Verdict::Outside(error.message),
    };
    let actual = expression.evaluate(&mut example.clone(), &mut example.steps());
    let is_error = case.get("eval_error").is_some();
    // A case without an expectation must evaluate to true.
    let expected = case.get("value").map_or(Some("true".to_owned()), literal);
    let float = case.get("value").and_then(|it| it.get("double_value"));
    let float = float.and_then(|it| it.string().parse::<f64>().ok());
    match actual {
        Ok(value) if float.is_some() && value.parse().ok() == float => Verdict::Passes,
        Err(_) if is_error => Verdict::Passes,
        Ok(value) if !is_error && Some(&value) == expected.as_ref() => Verdict::Passes,
        _ => Verdict::Differs(format!("got {actual:?}")),
    }
}

/// Converts a `cel.expr.Value` to JSON, if it has only the types that rules can read.
fn json(value: &Field) -> Option<Json> {
    let (kind, field) = value.fields.first()?;
    match kind.as_str() {
        "null_value" => Some(Json::Null),
        "bool_value" | "int64_value" | "double_value" => serde_json::from_slice(&field.text).ok(),
        "string_value" => Some(field.string().into()),
        "list_value" => field.all("values").map(json).collect(),
        "map_value" => {
            let entry = |it: &Field| {
                Some((
                    it.get("key")?.get("string_value")?.string(),
                    json(it.get("value")?)?,
                ))
            };
            field.all("entries").map(entry).collect()
        }
        _ => None,
    }
}

/// Writes a `cel.expr.Value` as `Expression::evaluate` does, without using the code under test.
fn literal(value: &Field) -> Option<String> {
    fn write(value: &Json) -> String {
        match value {
            Json::String(text) => {
                let escaped = text.chars().map(|character| match u32::from(character) {
                    0x22 | 0x5c => format!("\\{character}"),
                    0x20..0x7f => character.to_string(),
                    code @ ..0x10000 => format!("\\u{code:04x}"),
                    code => format!("\\U{code:08x}"),
                });
                format!("\"{}\"", String::from_iter(escaped))
            }
            Json::Array(items) => {
                format!("[{}]", Vec::from_iter(items.iter().map(write)).join(", "))
            }
            Json::Object(map) => {
                let entry = |(key, value): (&String, _)| {
                    format!("{}: {}", write(&key.as_str().into()), write(value))
                };
                format!("{{{}}}", Vec::from_iter(map.iter().map(entry)).join(", "))
            }
            Json::Null | Json::Bool(_) | Json::Number(_) => value.to_string(),
        }
    }
    json(value).as_ref().map(write)
}
