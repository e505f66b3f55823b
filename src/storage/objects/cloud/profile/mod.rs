//! Reads an AWS profile from `~/.aws/config` and `~/.aws/credentials`.
//!
//! The syntax and precedence follow the AWS CLI (see "Shared config and credentials files" in the
//! AWS SDKs and Tools Reference Guide), so environment variables override the profile. Static keys
//! and web identity tokens are supported. Other kinds of credentials, such as SSO, are detected so
//! that the error can explain how to export them.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use consortium_util::text_file;
use object_store::aws::AmazonS3ConfigKey as Key;

use super::environment::Environment;
use super::refusal::StoreRefusal;

/// Settings for the `object_store` crate.
type Settings = Vec<(Key, String)>;

/// The settings of one section. Nested settings have names such as `s3.endpoint_url`.
type Section = BTreeMap<String, String>;

/// Profile settings that select a kind of credentials that we do not support. They take precedence
/// over all static keys.
const BEFORE_KEYS: [&str; 3] = ["role_arn", "sso_account_id", "sso_role_name"];
/// Profile settings that select a kind of credentials that we do not support. These settings
/// override static keys in the config file, but are overridden by static keys in the credentials
/// file.
const AFTER_KEYS: [&str; 2] = ["login_session", "credential_process"];

/// The profile that `AWS_PROFILE` selects, or the default profile.
pub(super) struct Profile {
    name: String,
    is_named: bool,
    /// The credentials file and the config file, in that order.
    files: [File; 2],
}

/// A parsed credentials file or config file.
struct File {
    path: PathBuf,
    /// The error from reading the file, if the file exists but cannot be read. Such a file is
    /// treated as empty.
    error: Option<io::Error>,
    sections: BTreeMap<String, Section>,
    /// The possible names of the profile's section. The last one takes precedence.
    names: Vec<String>,
}

impl Profile {
    /// Reads both files. Missing files are treated as empty.
    pub(super) fn read(environment: &Environment) -> Self {
        let named = environment.get("AWS_PROFILE");
        let name = named.unwrap_or("default").to_owned();

        let file = |variable, path, names| {
            let path = environment.path(environment.get(variable).unwrap_or(path));
            let read = text_file::read(&path, text_file::BYTES_MAX);
            let (text, error) = match read.map_err(|error| error.cause) {
                Ok(text) => (text, None),
                Err(error) if error.kind() == io::ErrorKind::NotFound => (String::new(), None),
                Err(error) => (String::new(), Some(error)),
            };
            File {
                path,
                error,
                sections: sections(&text),
                names,
            }
        };

        let mut names = vec![format!("profile {name}")];
        if name == "default" {
            names.insert(0, name.clone());
        }

        Self {
            files: [
                file(
                    "AWS_SHARED_CREDENTIALS_FILE",
                    "~/.aws/credentials",
                    vec![name.clone()],
                ),
                file("AWS_CONFIG_FILE", "~/.aws/config", names),
            ],
            is_named: named.is_some(),
            name,
        }
    }

    /// Returns whether the profile or the environment disables the standard AWS endpoint settings.
    pub(super) fn ignores_endpoints(&self, environment: &Environment) -> bool {
        let ignored = self.get("ignore_configured_endpoint_urls");
        ignored.is_some_and(|ignored| ignored.eq_ignore_ascii_case("true"))
            || environment.is_on("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS")
    }

    /// Returns the profile's region and endpoint, unless the environment sets them.
    pub(super) fn region_and_endpoint(&self, environment: &Environment) -> Settings {
        let is_unset = |names: &[&str]| names.iter().all(|name| environment.get(name).is_none());
        let mut settings = Settings::new();

        if is_unset(&["AWS_REGION", "AWS_DEFAULT_REGION"])
            && let Some(region) = self.get("region")
        {
            settings.push((Key::Region, region.to_owned()));
        }

        if is_unset(&["AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"])
            && !self.ignores_endpoints(environment)
            && let Some(endpoint) = self.s3_endpoint().or_else(|| self.get("endpoint_url"))
        {
            settings.push((Key::Endpoint, endpoint.to_owned()));
        }

        settings
    }

    /// Returns the endpoint for S3 in the `services` section to which the profile refers.
    fn s3_endpoint(&self) -> Option<&str> {
        let name = format!("services {}", self.get("services")?);
        let services = self.files[1].sections.get(&name)?;
        services.get("s3.endpoint_url").map(String::as_str)
    }

    /// Returns the profile's credentials, which may be empty. Fails if a requested profile does not
    /// exist or its kind of credentials is unsupported.
    pub(super) fn credentials(&self) -> Result<Settings, StoreRefusal> {
        if self.is_named && self.files.iter().all(|file| !file.has_profile()) {
            let what = format!("there is no profile {}", self.places());
            let next = "check AWS_PROFILE, AWS_SHARED_CREDENTIALS_FILE and AWS_CONFIG_FILE";
            return Err(StoreRefusal::permanent(what, next));
        }
        if let Some(kind) = self.unsupported_setting() {
            return Err(self.refused(kind));
        }

        if self.get("web_identity_token_file").is_some() {
            return Ok(self.taken(&[
                ("web_identity_token_file", Key::WebIdentityTokenFile),
                ("role_arn", Key::RoleArn),
                ("role_session_name", Key::RoleSessionName),
            ]));
        }

        let has_keys = |file: &&File| file.get("aws_access_key_id").is_some();
        let Some(holder) = self.files.iter().find(has_keys) else {
            return Ok(Settings::new());
        };

        let keys = [
            ("aws_access_key_id", Key::AccessKeyId),
            ("aws_secret_access_key", Key::SecretAccessKey),
            ("aws_session_token", Key::Token),
        ];
        let values = keys
            .iter()
            .filter_map(|(name, key)| Some((*key, holder.get(name)?.to_owned())));
        Ok(values.collect())
    }

    /// Returns the setting that selects an unsupported kind of credentials, if there is one.
    fn unsupported_setting(&self) -> Option<&'static str> {
        if self.get("web_identity_token_file").is_some() {
            return None;
        }

        let has_keys = self.files[0].get("aws_access_key_id").is_some();
        let after_keys: &[&str] = if has_keys { &[] } else { &AFTER_KEYS };
        let mut kinds = BEFORE_KEYS.iter().chain(after_keys);
        kinds.find(|name| self.get(name).is_some()).copied()
    }

    /// Describes the profile for a "no credentials" error, with advice if it has credentials of an
    /// unsupported kind.
    pub(super) fn describe_search(&self) -> String {
        let places = self.places();
        match self.unsupported_setting() {
            None => places,
            Some(kind) => format!(
                "{places} (skipped because '{kind}' is not supported; {} puts its credentials into \
                 the environment)",
                self.export()
            ),
        }
    }

    /// Returns a shell command that exports the profile's credentials, of any kind, to the
    /// environment.
    fn export(&self) -> String {
        let name = &self.name;
        format!("eval \"$(aws configure export-credentials --profile '{name}' --format env)\"")
    }

    /// Describes the profile and its files for an error message.
    fn places(&self) -> String {
        let [credentials, config] = self.files.each_ref().map(|file| {
            let path = file.path.display();
            match &file.error {
                Some(error) => format!("{path} ({error})"),
                None => path.to_string(),
            }
        });
        format!("'{}' in {credentials} or {config}", self.name)
    }

    fn refused(&self, kind: &str) -> StoreRefusal {
        let what = format!(
            "the profile {} gets its credentials through '{kind}', which is not supported",
            self.places()
        );
        let next = format!(
            "put keys into the environment: {}; or name another profile in AWS_PROFILE",
            self.export()
        );
        StoreRefusal::permanent(what, next)
    }

    fn taken(&self, settings: &[(&str, Key)]) -> Settings {
        let values = settings
            .iter()
            .map(|(name, key)| Some((*key, self.get(name)?.to_owned())));
        values.flatten().collect()
    }

    /// Looks up a setting of the profile, first in the credentials file and then in the config
    /// file.
    fn get(&self, name: &str) -> Option<&str> {
        self.files.iter().find_map(|file| file.get(name))
    }
}

impl File {
    fn has_profile(&self) -> bool {
        self.names
            .iter()
            .any(|name| self.sections.contains_key(name))
    }

    fn get(&self, name: &str) -> Option<&str> {
        let sections = self
            .names
            .iter()
            .rev()
            .filter_map(|name| self.sections.get(name));
        let mut values = sections.filter_map(|section| section.get(name));
        values
            .next()
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }
}

/// Parses an AWS config file. An ordinary INI parser would mistake its indented, nested settings
/// for top-level ones.
fn sections(text: &str) -> BTreeMap<String, Section> {
    let mut sections = BTreeMap::<String, Section>::new();
    let mut section = None;
    let mut parent = String::new();

    for line in text.lines() {
        let plain = line.trim();
        if plain.is_empty() || plain.starts_with(['#', ';']) {
            continue;
        }

        if let Some(name) = plain.strip_prefix('[') {
            let name = name
                .split(']')
                .next()
                .unwrap_or(name)
                .replace(['"', '\''], "");
            let name = name.split_whitespace().collect::<Vec<_>>().join(" ");
            section = Some(sections.entry(name).or_default());
            parent.clear();
            continue;
        }

        let (Some(section), Some((name, value))) = (&mut section, plain.split_once('=')) else {
            continue;
        };

        let value = value.split(" #").next().unwrap_or(value);
        let value = value.split(" ;").next().unwrap_or(value).trim();

        let mut name = name.trim().to_ascii_lowercase();
        if line.starts_with([' ', '\t']) && !parent.is_empty() {
            name = format!("{parent}.{name}");
        } else {
            parent.clone_from(&name);
        }
        section.insert(name, value.to_owned());
    }
    sections
}

#[cfg(test)]
mod tests;
