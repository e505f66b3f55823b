//! Reads environment variables as the cloud providers' tools do, which treat an empty variable as
//! unset.

use std::collections::BTreeMap;
use std::str::FromStr;

/// The environment variables that have a non-empty value.
#[derive(Clone, Default)]
pub(in crate::objects) struct Environment(BTreeMap<String, String>);

impl Environment {
    /// Reads the environment of this process.
    pub(in crate::objects) fn read() -> Self {
        let variables = std::env::vars_os();
        let text = variables.filter_map(|(name, value)| {
            let name = name.into_string().ok()?;
            let value = value.into_string().ok()?;
            Some((name, value))
        });
        text.collect()
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns whether the variable is `1`, `true`, `yes` or `on`, in any case.
    pub(super) fn is_on(&self, name: &str) -> bool {
        let value = self.get(name).unwrap_or_default();
        ["1", "true", "yes", "on"].contains(&value.to_ascii_lowercase().as_str())
    }

    /// Returns the key, name and value of each variable that starts with `prefix` and that
    /// `object_store` recognizes. Trailing slashes are removed from URLs, because the crate adds
    /// its own.
    pub(super) fn known<K: FromStr>(&self, prefix: &str) -> impl Iterator<Item = (K, &str, &str)> {
        let matching = self
            .0
            .iter()
            .filter(move |(name, _)| name.starts_with(prefix));

        matching.filter_map(|(name, value)| {
            let key = name.to_ascii_lowercase().parse().ok()?;
            let is_address = value.contains("://");
            let value = if is_address {
                value.trim_end_matches('/')
            } else {
                value
            };
            Some((key, name.as_str(), value))
        })
    }
}

impl FromIterator<(String, String)> for Environment {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(variables: I) -> Self {
        let set = variables.into_iter().filter(|(_, value)| !value.is_empty());
        Self(set.collect())
    }
}
