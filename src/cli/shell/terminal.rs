//! Escapes text that other people wrote, so that a terminal shows it instead of obeying it.
//!
//! Values, names, tags, results and error responses all come from other parties. A line break in
//! one of them could forge a table row, an escape sequence could rewrite the screen, and a
//! bidirectional control could reorder a line. `output` passes everything that it prints through
//! this module, and `EscapedFields` does the same for log lines.
//!
//! The escapes are those of JSON (`\n`, `\u001b`). Escaping a JSON document therefore does not
//! change its value, and one function serves both output formats.

use std::fmt;

use consortium_engine_client::is_invisible;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

/// The invisible characters that ordinary text needs: line breaks, tabs, the joiners and selectors
/// of Persian, Indic scripts and emoji, and non-breaking and ideographic spaces.
const TYPOGRAPHY: [char; 9] = [
    '\n', '\t', '\u{200c}', '\u{200d}', '\u{fe0e}', '\u{fe0f}', '\u{a0}', '\u{202f}', '\u{3000}',
];

/// Returns whether a terminal shows `text` unchanged and on one line.
pub fn is_plain(text: &str) -> bool {
    !text.contains(is_invisible)
}

fn escape(text: &str, allowed: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            _ if !is_invisible(c) || allowed.contains(&c) => escaped.push(c),
            '\n' => escaped += "\\n",
            '\r' => escaped += "\\r",
            '\t' => escaped += "\\t",
            _ => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    escaped += &format!("\\u{unit:04x}");
                }
            }
        }
    }
    escaped
}

/// Escapes `text` so that it stays on one line.
pub fn line(text: &str) -> String {
    escape(text, &[])
}

/// Escapes `text`, but keeps its line breaks and tabs.
pub fn block(text: &str) -> String {
    escape(text, &['\n', '\t'])
}

/// Like [`block`], but keeps [`TYPOGRAPHY`]. It is for a value that is printed on its own, and
/// never for a key, a name or the terms of an agreement.
pub(crate) fn prose(text: &str) -> String {
    escape(text, &TYPOGRAPHY)
}

/// Escapes a message and indents its continuation lines, so that none of them can pass for the
/// start of another message.
pub(crate) fn message(text: &str) -> String {
    block(text.trim_ascii_end()).replace('\n', "\n        ")
}

/// Returns `text` as a JSON string, with its quotes.
pub fn quoted(text: &str) -> String {
    line(&serde_json::Value::from(text).to_string())
}

/// Formats a key or a value so that different bytes never look the same in a table.
///
/// Plain text is unchanged, other text is [`quoted`], and binary data is `hex:` and its digits.
pub fn bytes(bytes: &[u8]) -> String {
    let Ok(text) = str::from_utf8(bytes) else {
        return format!("hex:{}", hex::encode(bytes));
    };

    let is_ambiguous =
        text.is_empty() || text.starts_with('"') || text.starts_with("hex:") || text.trim() != text;
    if is_ambiguous || !is_plain(text) {
        quoted(text)
    } else {
        text.to_owned()
    }
}

/// Like [`bytes()`], but also quotes text that could pass for a remark such as `(absent)`.
pub fn value(value: &[u8]) -> String {
    match bytes(value) {
        shown if shown.starts_with('(') => quoted(&shown),
        shown => shown,
    }
}

/// Like [`bytes()`], for a word of a sentence. It quotes text that could pass for several words.
pub fn word(word: &[u8]) -> String {
    let is_simple = |c: char| c.is_ascii_alphanumeric() || "-_./#".contains(c);
    match str::from_utf8(word) {
        Ok(text) if !text.chars().all(is_simple) => quoted(text),
        Ok(_) | Err(_) => bytes(word),
    }
}

/// Formats the fields of a log line in the usual way and then escapes them.
#[derive(Debug)]
pub(crate) struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&line(&text))
    }
}

/// Formats untrusted text for a table, with a dash for empty text.
pub fn printable(text: &str) -> String {
    match text {
        "" => "-".into(),
        _ => bytes(text.as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Seek};
    use std::sync::Arc;

    use super::*;

    const HOSTILE: &str = "a\nb\r\x1b[2J\x7f\u{9b}\u{202e}\u{2028}\u{e0041}";
    const ESCAPED: &str = r"a\nb\r\u001b[2J\u007f\u009b\u202e\u2028\udb40\udc41";

    #[test]
    fn controls_are_escaped_and_every_script_is_kept() {
        assert_eq!(line(HOSTILE), ESCAPED);
        assert_eq!(block("a\n\tb\x1b"), "a\n\tb\\u001b");
        for text in [
            "Grüße 世界",
            "हिन्दी",
            "שלום",
            "می\u{200c}خواهم",
            "👩\u{200d}🔧",
        ] {
            assert_eq!(prose(text), text);
        }
        assert_eq!(line("हिन्दी\u{200d} a\u{a0}b"), r"हिन्दी\u200d a\u00a0b");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let document = serde_json::json!({ HOSTILE: [HOSTILE, "\\\u{202e}"] });
        let printed = block(&format!("{document:#}"));
        assert!(printed.is_ascii(), "{printed}");
        let read: serde_json::Value = serde_json::from_str(&printed).expect("JSON");
        assert_eq!(read, document);
    }

    #[test]
    fn a_message_cannot_start_another_message() {
        assert_eq!(message("a\nerror: b\n"), "a\n        error: b");
    }

    #[test]
    fn different_values_look_different() {
        for (given, want) in [
            (&b"it's \"paid\""[..], r#"it's "paid""#),
            (b"", r#""""#),
            (b" a", r#"" a""#),
            (b"a\nb", r#""a\nb""#),
            (b"a\\nb", r"a\nb"),
            ("a\u{202e}b".as_bytes(), r#""a\u202eb""#),
            (b"\xff\x00", "hex:ff00"),
            (b"hex:ff00", r#""hex:ff00""#),
            (b"(absent)", r#""(absent)""#),
        ] {
            assert_eq!(value(given), want);
        }
    }

    #[test]
    fn a_log_line_stays_one_line() {
        let file = Arc::new(tempfile::tempfile().expect("a file"));
        let log = tracing_subscriber::fmt()
            .fmt_fields(EscapedFields)
            .with_writer(Arc::clone(&file))
            .with_ansi(false)
            .finish();
        tracing::subscriber::with_default(log, || {
            tracing::warn!(name = %HOSTILE, "from a\nb");
        });
        let mut logged = String::new();
        (&*file).rewind().expect("a file");
        (&*file).read_to_string(&mut logged).expect("text");
        let want = format!("from a\\nb name={ESCAPED}\n");
        assert!(logged.ends_with(&want), "{logged}");
    }
}
