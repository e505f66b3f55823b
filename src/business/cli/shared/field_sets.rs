//! Reads the operation `set` of `submit` and `agreement propose`.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::output::say;
use consortium_cli::shell::terminal;
use consortium_client::entries::Content;
use consortium_records::{FieldError, FieldSet, UPDATE_RECORDS_MAX, Update};
use consortium_util::json::{self, VALUE_DEPTH_MAX};
use consortium_util::text_file;
use serde_json::Value;

use crate::shared::writer::Writer;

/// The longest file of keys, which has room for all that an update can name.
const KEYS_FILE_BYTES_MAX: u64 = 2 << 20;

const FORMS: &str = "use set KEY NAME=TEXT, with NAME:=JSON for a number or another value that is \
                     not text. For many records, replace KEY with --under or --keys-file";

/// The advice for an update that cannot be encoded.
pub(crate) const UPDATE_LIMITS: &str = "one operation can set fields of 8,192 records if their \
     keys fit into 127 KiB, or of 100 confidential or forgettable records, so split it";

/// The options of the operation `set`.
#[derive(Debug, Args)]
pub(crate) struct SetOptions {
    /// With set: change every record that has this prefix now, in place of KEY.
    #[arg(long, value_name = "PREFIX")]
    under: Option<String>,
    /// With set: read one key from each line of FILE, or of standard input if FILE is -.
    #[arg(long, value_name = "FILE", conflicts_with = "under")]
    keys_file: Option<PathBuf>,
    /// With set: require every record to have this value. Can be repeated.
    #[arg(long = "if", id = "if", value_name = "NAME=TEXT")]
    expected: Vec<String>,
}

/// A `set` whose prefix, if it has one, has not been listed yet.
pub(crate) struct RequestedSet {
    set: FieldSet,
    under: Option<String>,
}

impl SetOptions {
    /// Returns the result of the write with `id`. With `--under`, a conflict does not show that the
    /// id belongs to another write, because the prefix may have had other records then.
    pub(crate) async fn unless_keys_changed<T>(
        &self,
        writer: &Writer,
        id: Option<&str>,
        written: Result<T, Failure>,
    ) -> Result<T, Failure> {
        let is_conflict = |failure: &Failure| *failure.name == ErrorName::Conflict;
        if self.under.is_some() && written.as_ref().is_err_and(is_conflict) {
            return writer.unless_executed(id, written).await;
        }
        written
    }

    /// Returns the set in `words`, or `None` if they are another operation. With
    /// `has_attachments`, the words need no field.
    pub(crate) fn read(
        &self,
        words: &[String],
        is_hex: bool,
        has_attachments: bool,
    ) -> Result<Option<RequestedSet>, Failure> {
        let has_many = self.under.is_some() || self.keys_file.is_some();
        let words = match words.split_first() {
            Some((first, rest)) if first == "set" => rest,
            _ if has_many || !self.expected.is_empty() => {
                let what = "--under, --keys-file and --if apply only to 'set', so nothing was sent";
                return Err(Failure::usage(ErrorName::ConflictingOptions, what, FORMS));
            }
            _ => return Ok(None),
        };
        if is_hex {
            let next = "submit an 'update' in JSON, with \"encoding\": \"hex\" for its keys";
            return Err(Failure::usage(
                ErrorName::ConflictingOptions,
                "--hex cannot be used with 'set'",
                next,
            ));
        }

        let (keys, fields) = match (&self.keys_file, words) {
            (Some(path), _) => (keys_in(path)?, words),
            (None, [key, fields @ ..]) if !has_many => (vec![key.clone()], fields),
            (None, _) => (Vec::new(), words),
        };
        let set = FieldSet::new(keys, object_of(fields)?).only_if(object_of(&self.expected)?);
        let gets_fields_later = has_attachments && fields.is_empty();
        if !gets_fields_later && let Err(FieldError::Invalid(why)) = set.apply(None) {
            return Err(Failure::usage(ErrorName::InvalidOperation, why, FORMS));
        }

        let under = self.under.clone();
        Ok(Some(RequestedSet { set, under }))
    }
}

impl RequestedSet {
    /// Returns the set with the keys that its prefix has now, for the write with `id`.
    pub(crate) async fn with_keys(
        self,
        writer: &Writer,
        id: Option<&str>,
    ) -> Result<FieldSet, Failure> {
        let listed = self.list_keys(writer).await;
        writer.unless_executed(id, listed).await
    }

    async fn list_keys(self, writer: &Writer) -> Result<FieldSet, Failure> {
        let Self { mut set, under } = self;
        let Some(prefix) = under else {
            return Ok(set);
        };

        let shown = terminal::quoted(&prefix);
        let mut listing = writer.explain(writer.entries.withholding().list(&prefix).await)?;
        while let Some(entry) = listing
            .next()
            .await
            .map_err(|error| writer.failure(error))?
        {
            if matches!(entry.content, Content::Closed) {
                let closed = terminal::bytes(&entry.key);
                say(format!(
                    "note: {closed} is closed, so its records stay as they are"
                ));
                continue;
            }

            set.keys.insert(Bytes::copy_from_slice(&entry.key));
            if set.keys.len() > UPDATE_RECORDS_MAX {
                let what = format!("there are too many records under {shown}, so nothing was sent");
                return Err(Failure::refused(ErrorName::TooLarge, what, UPDATE_LIMITS));
            }
        }

        if set.keys.is_empty() {
            let what = format!("there is no record under {shown}, so nothing was sent");
            return Err(Failure::refused(
                ErrorName::NoRecords,
                what,
                "check the prefix with `consortium list`",
            ));
        }
        Ok(set)
    }
}

/// Suggests `:=` if `update` sets a field to a text that reads as a number, `true` or `false`.
pub(crate) fn advice_on_text(update: &Update) -> Option<String> {
    for set in &update.sets {
        let Ok(Value::Object(fields)) = serde_json::from_str::<Value>(&set.fields) else {
            continue;
        };

        for (name, value) in &fields {
            if let Some(text) = value.as_str()
                && let Ok(Value::Number(_) | Value::Bool(_)) = serde_json::from_str::<Value>(text)
            {
                return Some(terminal::line(&format!(
                    "if {name} is not a text field, write {name}:={text}"
                )));
            }
        }
    }
    None
}

/// Returns the JSON object for words of the form `NAME=TEXT` and `NAME:=JSON`, or for one word that
/// is an object already.
fn object_of(words: &[String]) -> Result<String, Failure> {
    if let [object] = words
        && object.starts_with('{')
    {
        return Ok(object.clone());
    }

    let mut fields = Vec::new();
    for word in words {
        let invalid = |why: &str| {
            Failure::usage(
                ErrorName::InvalidField,
                format!("{} {why}", terminal::quoted(word)),
                FORMS,
            )
        };
        let (name, value) = match word.split_once('=') {
            Some(("" | ":", _)) | None => return Err(invalid("is not a field with a value")),
            Some(pair) => pair,
        };

        fields.push(match name.strip_suffix(':') {
            Some(name) => {
                // This keeps one value from adding further fields.
                let checked = json::check(value.as_bytes(), VALUE_DEPTH_MAX);
                checked.map_err(|_| invalid("has no valid JSON after :="))?;
                format!("{}:{value}", Value::from(name))
            }
            None => format!("{}:{}", Value::from(name), Value::from(value)),
        });
    }
    Ok(format!("{{{}}}", fields.join(",")))
}

fn keys_in(path: &Path) -> Result<Vec<String>, Failure> {
    let text = if path == Path::new("-") {
        text_file::read_from(io::stdin(), KEYS_FILE_BYTES_MAX)
    } else {
        text_file::read(path, KEYS_FILE_BYTES_MAX).map_err(|error| error.cause)
    };

    let text = text.map_err(|error| Failure::file(path, &error))?;
    let keys = Vec::from_iter(
        text.lines()
            .filter(|line| !line.is_empty())
            .map(str::to_owned),
    );
    if keys.is_empty() {
        let what = format!("{} has no key, so nothing was sent", path.display());
        return Err(Failure::usage(
            ErrorName::NoRecords,
            what,
            "write one key on each line",
        ));
    }
    Ok(keys)
}
