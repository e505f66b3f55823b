//! The settings of the HTTP server.
//!
//! They come from the same `member.toml` and environment variables as
//! [`Config`](crate::Config), but are loaded separately. Each of the two loaders knows all
//! keys, so neither rejects the other's settings as unknown.

use std::path::Path;
use std::time::Duration;

use consortium_api::IDLE;
use serde::{Deserialize, Serialize};

use crate::config::{ConfigError, merged, settled, text_in};

/// The largest allowed idle timeout, which is one day.
const IDLE_SECONDS_MAX: u64 = 86_400;

/// The settings that control how a member serves HTTP clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpSettings {
    /// The number of seconds after which an idle connection is closed. If a proxy is in front of
    /// the member, set this higher than the proxy's idle timeout, so that the proxy does not reuse
    /// a connection that the member is closing.
    pub api_idle_seconds: u64,
}

impl Default for HttpSettings {
    fn default() -> Self {
        Self {
            api_idle_seconds: IDLE.as_secs(),
        }
    }
}

impl HttpSettings {
    /// Loads the settings of the member in `dir`, from the same sources as
    /// [`Config::load`](crate::Config::load).
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the file cannot be read or a setting is invalid.
    pub fn load(dir: &Path) -> Result<Self, ConfigError> {
        let (place, text) = text_in(dir)?;
        let table = merged(&place, &text, |name| std::env::var(name).ok())?;
        Self::of(&place, &table)
    }

    /// Returns [`HttpSettings::api_idle_seconds`] as a duration.
    pub fn idle(&self) -> Duration {
        Duration::from_secs(self.api_idle_seconds)
    }

    /// Extracts and validates the HTTP settings in `table`. `place` names their source in errors.
    pub(crate) fn of(place: &str, table: &toml::Table) -> Result<Self, ConfigError> {
        let door: Self = settled(place, table)?;
        match door.api_idle_seconds {
            1..=IDLE_SECONDS_MAX => Ok(door),
            seconds => Err(ConfigError::Refused {
                place: place.into(),
                reason: format!(
                    "api_idle_seconds = {seconds}: it must be between 1 and {IDLE_SECONDS_MAX}"
                ),
            }),
        }
    }

    /// Returns the text of a settings file that contains these settings, followed by `others`.
    pub fn and(&self, others: &str) -> String {
        format!(
            "# Seconds until an idle client connection is closed. Set it above a proxy's idle \
             timeout.\napi_idle_seconds = {}\n{others}",
            self.api_idle_seconds
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn parse(text: &str) -> Result<HttpSettings, ConfigError> {
        HttpSettings::of("member.toml", &merged("member.toml", text, |_| None)?)
    }

    #[test]
    fn both_read_one_file_and_refuse_what_does_not_work() {
        let door = HttpSettings {
            api_idle_seconds: 620,
        };
        let text = door.and(&Config::default().explained());
        assert_eq!(parse(&text).expect("settings"), door);
        let config = Config::parse("member.toml", &text, |_| None);
        assert_eq!(config.expect("settings"), Config::default());
        assert_eq!(parse("").expect("settings"), HttpSettings::default());
        for text in [
            "api_idle_seconds = 0",
            "api_idle_seconds = 86401",
            "api_idle_seconds = \"1\"",
        ] {
            let refused = parse(text).expect_err(text).to_string();
            assert!(refused.contains("api_idle_seconds"), "{refused}");
            let config = Config::parse("member.toml", text, |_| None);
            config.expect_err("a start reads both");
        }
    }
}
