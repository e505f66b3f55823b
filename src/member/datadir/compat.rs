//! Public names and types that exist only to keep existing programs compiling.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::config::{ConfigError, Settings, explain, load_beside_config};

/// The old name of [`crate::PredecessorState`].
#[deprecated(note = "renamed to `PredecessorState`")]
pub type Carried = crate::PredecessorState;
/// The old name of [`crate::PredecessorStateError`].
#[deprecated(note = "renamed to `PredecessorStateError`")]
pub type CarriedError = crate::PredecessorStateError;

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
        let api_idle_seconds = Settings::default().api_idle_seconds;
        Self { api_idle_seconds }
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
        let api_idle_seconds = load_beside_config(dir)?.api_idle_seconds;
        Ok(Self { api_idle_seconds })
    }

    /// Returns [`HttpSettings::api_idle_seconds`] as a duration.
    pub fn idle(&self) -> Duration {
        Duration::from_secs(self.api_idle_seconds)
    }

    /// Returns the text of a settings file that contains these settings, followed by `others`.
    pub fn and(&self, others: &str) -> String {
        let line = format!("api_idle_seconds = {}", self.api_idle_seconds);
        explain(&line, |_| true) + others
    }
}
