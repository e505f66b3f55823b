//! Settings of the overlay's host: keys of `member.toml` beside those of
//! [`Config`](crate::node::Config).
//!
//! In: the same file and environment. Out: [`OverlaySettings`].
//! Holds: a key that is known here is known there, so a file is read by both or by none.
//! Elsewhere: how files are read (`config`), the overlay's own parameters (`membership`).

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::node::config::{ConfigError, merged, settled, text_in};

/// How a member carries and watches its overlay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OverlaySettings {
    /// Whether small messages may travel over UDP.
    pub(crate) datagrams: bool,
    /// Of a hundred datagrams that it sends so many are lost on purpose.
    pub(crate) datagram_loss_percent: u8,
    /// Between two lines of statistics; 0 for none.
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
    /// Those of the member in `dir`, as [`Config::load`](crate::node::Config::load) reads them.
    ///
    /// Errors: [`ConfigError`].
    pub(crate) fn load(dir: &Path) -> Result<Self, ConfigError> {
        let (place, text) = text_in(dir)?;
        let table = merged(&place, &text, |name| std::env::var(name).ok())?;
        Self::of(&place, &table)
    }

    /// Those among all settings of a file that came from `place`.
    pub(crate) fn of(place: &str, table: &toml::Table) -> Result<Self, ConfigError> {
        let settings: Self = settled(place, table)?;
        match settings.datagram_loss_percent {
            0..=100 => Ok(settings),
            percent => Err(ConfigError::Refused {
                place: place.into(),
                reason: format!("datagram_loss_percent = {percent}: 0 to 100 works"),
            }),
        }
    }

    /// The whole file: these keys, and `others` as they stand.
    pub(crate) fn and(&self, others: &str) -> String {
        toml::to_string(self).expect("settings of numbers have a TOML form") + others
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Config;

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
