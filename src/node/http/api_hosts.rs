//! The `api_hosts` setting: the host names under which clients may reach a member.
//!
//! Omitting this setting is not the same as giving an empty list. New member directories get
//! `api_hosts = []`, so a `member.toml` without the key was written by an earlier release. Such a
//! member may be behind a proxy whose host name is not in any list. It therefore serves requests
//! for unlisted host names, and only logs a warning.

use std::net::Ipv6Addr;
use std::path::Path;

use consortium_api::AllowedHosts;
use serde::{Deserialize, Serialize};

use crate::config::{ConfigError, merged, settled, text_in};

const KEY: &str = "api_hosts";
/// The environment variable that overrides the setting. It contains host names separated by commas.
const VARIABLE: &str = "CONSORTIUM_API_HOSTS";

/// The `api_hosts` setting. The default is the value that a new member directory gets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct ApiHosts {
    api_hosts: Option<Vec<String>>,
}

impl Default for ApiHosts {
    fn default() -> Self {
        let api_hosts = Some(Vec::new());
        Self { api_hosts }
    }
}

impl ApiHosts {
    /// Reads the setting of the member in `dir` from its file and the environment.
    pub fn load(dir: &Path) -> Result<Self, ConfigError> {
        let (place, text) = text_in(dir)?;
        Self::parse(&place, &text, |name| std::env::var(name).ok())
    }

    /// Reads the setting from `text`, which came from the file `place`, and from `variable`.
    pub(crate) fn parse(
        place: &str,
        text: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        if let Some(list) = variable(VARIABLE).filter(|list| !list.is_empty()) {
            let api_hosts = Some(list.split(',').map(|name| name.trim().into()).collect());
            return Self { api_hosts }.checked(VARIABLE);
        }
        let setting: Self = settled(place, &merged(place, text, variable)?)?;
        if toml::from_str::<toml::Table>(text).is_ok_and(|given| given.contains_key(KEY)) {
            setting.checked(place)
        } else {
            Ok(Self { api_hosts: None })
        }
    }

    fn checked(self, place: &str) -> Result<Self, ConfigError> {
        let mut names = self.api_hosts.iter().flatten();
        let Some(name) = names.find(|name| !is_host_name(name)) else {
            return Ok(self);
        };
        Err(ConfigError::Refused {
            place: place.into(),
            reason: format!(
                "{KEY} contains {name:?}, which is not a host name; write it like \
                 \"ledger.example\", without a scheme, port or wildcard"
            ),
        })
    }

    /// Returns the text of a `member.toml` that contains this setting, followed by the text in
    /// `others`.
    pub fn and(&self, others: &str) -> String {
        let Some(names) = &self.api_hosts else {
            return format!(
                "# Until you set {KEY}, requests for unknown host names are accepted and \
                 logged.\n{others}"
            );
        };
        format!(
            "# Host names under which clients reach this member, such as that of a proxy.\n\
             # IP addresses and names without a dot are always accepted.\n\
             {KEY} = {}\n{others}",
            toml::Value::from(names.clone())
        )
    }

    /// Returns the setting for a new `member.toml`, which always contains the key.
    pub fn for_new_file(self) -> Self {
        let api_hosts = Some(self.api_hosts.unwrap_or_default());
        Self { api_hosts }
    }

    /// Returns the list against which the HTTP server checks the host name of each request.
    pub(crate) fn allowed(self) -> AllowedHosts {
        AllowedHosts::new(self.api_hosts)
    }
}

fn is_host_name(name: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let is_label = |label: &str| !label.is_empty() && label.chars().all(is_letter);
    let bracketed = name.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    name.split('.').all(is_label) || bracketed.is_some_and(|it| it.parse::<Ipv6Addr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn names(text: &str, list: &str) -> Option<Vec<String>> {
        let variable = |name: &str| (name == VARIABLE).then(|| list.to_owned());
        let setting = ApiHosts::parse("member.toml", text, variable).expect(text);
        let printed = setting.and(&Config::default().to_toml());
        let again = ApiHosts::parse("member.toml", &printed, |_| None);
        assert_eq!(again.expect("it reads back"), setting);
        setting.api_hosts
    }

    #[test]
    fn the_setting_is_absent_in_old_files_and_the_environment_overrides_it() {
        assert_eq!(names("name = \"alice\"", ""), None);
        assert_eq!(names("api_hosts = []", ""), Some(vec![]));
        let file = "api_hosts = [\"a.example\"]";
        assert_eq!(names(file, "").expect("set"), ["a.example"]);
        let overridden = names(file, "b.example, c.example").expect("set");
        assert_eq!(overridden, ["b.example", "c.example"]);
    }

    #[test]
    fn an_entry_that_could_never_match_is_rejected() {
        for entry in [
            "'https://a.example'",
            "'a.example:443'",
            "'*.example'",
            "''",
            "7",
        ] {
            let text = format!("api_hosts = [{entry}]");
            let error = Config::parse("member.toml", &text, |_| None).expect_err(entry);
            assert!(error.to_string().contains(KEY), "{error}");
        }
    }
}
