//! The gossip overlay's settings in `member.toml` that are not part of
//! [`Config`](crate::Config).
//!
//! These settings and `Config` are parsed from the same TOML table, so both parsers accept and
//! reject the same files.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::config::{ConfigError, merged, settled, text_in};

/// The settings for the overlay's transport and statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OverlaySettings {
    /// Whether small messages may be sent over UDP.
    pub(crate) datagrams: bool,
    /// The percentage of outgoing datagrams to drop deliberately, for testing.
    pub(crate) datagram_loss_percent: u8,
    /// The interval between log lines with statistics, or 0 for none.
    pub(crate) statistics_seconds: u32,
}

impl Default for OverlaySettings {
    fn default() -> Self {
        Self {
            datagrams: true,
            datagram_loss_percent: 0,
            statistics_seconds: 60,
        }
    }
}

impl OverlaySettings {
    /// Loads the settings of the member in `dir`, in the same way as
    /// [`Config::load`](crate::Config::load).
    pub fn load(dir: &Path) -> Result<Self, ConfigError> {
        let (place, text) = text_in(dir)?;
        let table = merged(&place, &text, |name| std::env::var(name).ok())?;
        Self::of(&place, &table)
    }

    /// Extracts and checks these settings from `table`. `place` names its source in errors.
    pub(crate) fn of(place: &str, table: &toml::Table) -> Result<Self, ConfigError> {
        let settings: Self = settled(place, table)?;
        match settings.datagram_loss_percent {
            0..=100 => Ok(settings),
            percent => Err(ConfigError::Refused {
                place: place.into(),
                reason: format!("datagram_loss_percent = {percent}: it must be between 0 and 100"),
            }),
        }
    }

    /// Returns these settings as TOML, followed by the text in `others`.
    pub fn and(&self, others: &str) -> String {
        toml::to_string(self).expect("the settings must be serializable as TOML") + others
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    #[test]
    fn both_read_one_file_and_refuse_what_does_not_work() {
        let settings = OverlaySettings {
            datagrams: false,
            datagram_loss_percent: 100,
            statistics_seconds: 0,
        };
        let text = settings.and(&Config::default().explained());
        let table = merged("member.toml", &text, |_| None).expect("settings");
        assert_eq!(OverlaySettings::of("", &table).expect("settings"), settings);
        let parse = |text| Config::parse("member.toml", text, |_| None);
        assert_eq!(parse(&text).expect("settings"), Config::default());
        for text in [
            "datagram_loss_percent = 101",
            "datagram_loss_percent = 1000",
            "statistics_seconds = -1",
        ] {
            let refused = parse(text).expect_err(text).to_string();
            assert!(refused.contains(text), "{refused}");
        }
    }
}
