//! Reads the JSON file that lists members with their credentials, which all clients share.
//!
//! The fields are checked by hand, because the errors of a derived parser quote the offending
//! value, which may be a secret.

use std::fmt;
use std::path::Path;

use serde_json::Value;

use super::{Credentials, read_text};
use crate::connect::http::parse_address;
use crate::error::bad_file;
use crate::{Api, ClientError, Roots};

const FIELDS: [&str; 6] = ["url", "token", "token_file", "ca", "certificate", "key"];
/// An unknown field with a longer name is not quoted, because it may be a misplaced token.
const QUOTED_BYTES_MAX: usize = 20;

/// A list of members with the [`Credentials`] for each, read from a file such as this one:
///
/// ```json
/// {"members": [
///   {"url": "https://alice.example:7200", "token_file": "alice.token", "ca": "alice.crt"},
///   {"url": "https://bob.example:7200", "certificate": "me.crt", "key": "me.key"}
/// ]}
/// ```
///
/// Only `url` is required. `token` gives the secret itself, in place of `token_file`. Paths are
/// relative to the file.
#[derive(Clone)]
pub struct CredentialsFile {
    members: Vec<Entry>,
}

#[derive(Clone)]
struct Entry {
    /// The address as it was written, which may contain a password.
    url: String,
    /// The address in the form of [`Api::base`].
    base: String,
    credentials: Credentials,
}

impl CredentialsFile {
    /// Reads the file at `path`, and the files that it names.
    ///
    /// # Errors
    ///
    /// [`ClientError::Home`] if one of the files cannot be read or is invalid.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, ClientError> {
        let path = path.as_ref();
        let document = serde_json::from_str::<Value>(&read_text(path, "credentials")?);
        let document =
            document.map_err(|error| bad_file(path, format!("invalid JSON: {error}")))?;

        let only_field = document.as_object().filter(|fields| fields.len() == 1);
        let listed = only_field.and_then(|fields| fields.get("members")?.as_array());
        let expected = r#"expected {"members": [{"url": …}, …]} and no other field"#;
        let listed = listed.filter(|listed| !listed.is_empty());
        let listed = listed.ok_or_else(|| bad_file(path, expected))?;

        let mut members: Vec<Entry> = Vec::new();
        for (number, entry) in (1..).zip(listed) {
            let bad = |reason: String| bad_file(path, format!("member {number}: {reason}"));
            let entry = Entry::read(entry, path.parent().unwrap_or(Path::new(""))).map_err(bad)?;
            if members.iter().any(|other| other.base == entry.base) {
                return Err(bad(format!("{} is listed twice", entry.base)));
            }
            members.push(entry);
        }

        Ok(Self { members })
    }

    /// Returns a client for each member, in the order of the file.
    ///
    /// # Errors
    ///
    /// Fails like [`Api::with_credentials`].
    pub fn apis(&self) -> Result<Vec<Api>, ClientError> {
        let api = |entry: &Entry| Api::with_credentials(&entry.url, &entry.credentials);
        self.members.iter().map(api).collect()
    }

    /// Returns the credentials for the member with the same scheme, host, port and path as `url`.
    pub fn get(&self, url: &str) -> Option<&Credentials> {
        let (_, base) = parse_address(url).ok()?;
        let entry = self.members.iter().find(|entry| entry.base == base)?;
        Some(&entry.credentials)
    }

    /// Returns the members' addresses, including any passwords in them.
    pub fn urls(&self) -> Vec<String> {
        self.members.iter().map(|entry| entry.url.clone()).collect()
    }
}

impl fmt::Debug for CredentialsFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self
            .members
            .iter()
            .map(|entry| (&entry.base, &entry.credentials));
        f.debug_map().entries(entries).finish()
    }
}

impl Entry {
    fn read(entry: &Value, folder: &Path) -> Result<Self, String> {
        let fields = entry.as_object().ok_or("expected an object with a url")?;
        for (name, value) in fields {
            if !FIELDS.contains(&name.as_str()) {
                let is_short = name.len() <= QUOTED_BYTES_MAX;
                let name = if is_short { name } else { "…" };
                let known = FIELDS.join(", ");
                return Err(format!("unknown field {name:?} (the fields are {known})"));
            }
            if !value.is_string() {
                return Err(format!("{name} must be a string"));
            }
        }

        let text = |name: &str| fields.get(name).and_then(Value::as_str);
        let path = |name: &str| text(name).map(|file| folder.join(file));
        let url = text("url").ok_or("url is missing")?;
        let (_, base) = parse_address(url).map_err(|reason| format!("invalid url: {reason}"))?;

        let none = Credentials::default();
        let mut credentials = match (text("token"), path("token_file")) {
            (Some(_), Some(_)) => return Err("give either token or token_file, not both".into()),
            (Some(secret), None) => Ok(none.with(super::bearer(secret)?, None)),
            (None, Some(file)) => none.with_token_file(file),
            (None, None) => Ok(none),
        };

        if let Some(file) = path("ca") {
            credentials =
                credentials.and_then(|given| Ok(given.with_roots(Roots::from_file(file)?)));
        }
        let credentials = match (path("certificate"), path("key")) {
            (Some(certificate), Some(key)) => {
                credentials.and_then(|given| given.with_client_certificate(certificate, key))
            }
            (None, None) => credentials,
            (Some(_), None) | (None, Some(_)) => {
                return Err("certificate and key must be given together".into());
            }
        };

        Ok(Self {
            url: url.to_owned(),
            base,
            credentials: credentials.map_err(|error| error.to_string())?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<CredentialsFile, ClientError> {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("a.token"), "s3cret\n").unwrap();
        let path = folder.path().join("credentials.json");
        std::fs::write(&path, text.replace('\'', "\"")).unwrap();
        CredentialsFile::read(path)
    }

    #[test]
    fn an_entry_applies_only_to_its_own_address() {
        let file = read(
            "\u{feff}{'members': [{'url': 'https://A.example/one/', 'token_file': 'a.token'}, \
             {'url': 'https://user:s3cret@b.example'}]}",
        );
        let file = file.unwrap();
        assert!(
            file.get("https://a.example:443/one")
                .unwrap()
                .token
                .is_some()
        );
        assert!(file.get("https://b.example").unwrap().token.is_none());
        for other in [
            "https://a.example/two",
            "https://a.example:444/one",
            "http://a.example/one",
        ] {
            assert!(file.get(other).is_none(), "{other}");
        }
        assert!(!format!("{file:?}").contains("s3cret"));
    }

    #[test]
    fn a_mistake_is_named_without_quoting_a_secret() {
        let entry = |fields: &str| format!("{{'members': [{{'url': 'https://a', {fields}}}]}}");
        for (text, cause) in [
            ("s3cret".to_owned(), "invalid JSON"),
            ("'s3cret'".into(), "expected {"),
            ("{'members': []}".into(), "expected {"),
            ("{'members': [{}], 'token': 's3cret'}".into(), "no other"),
            ("{'members': ['s3cret']}".into(), "member 1: expected an"),
            (
                "{'members': [{'token': 's3cret'}]}".into(),
                "url is missing",
            ),
            ("{'members': [{'url': 's3cret'}]}".into(), "invalid url"),
            (entry("'tokn': 's3cret'"), "unknown field \"tokn\""),
            (entry("'s3cret-s3cret-s3cret-s3cret': ''"), "unknown field"),
            (entry("'token': ['s3cret']"), "token must be a string"),
            (entry("'token': 's3cret s3cret'"), "single word"),
            (entry("'token': 's3cret', 'token_file': 'a'"), "not both"),
            (entry("'token_file': 'b'"), "/b: cannot read the token"),
            (entry("'ca': 'a.token'"), "no certificate"),
            (entry("'key': 'a.token'"), "together"),
            (entry("'token': 'a'}, {'url': 'https://a/'"), "listed twice"),
        ] {
            let error = read(&text).unwrap_err().to_string();
            assert!(error.contains(cause), "{text}: {error}");
            assert!(!error.contains("s3cret"), "{text}: {error}");
        }
    }
}
