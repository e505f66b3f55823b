//! The directory of a partner, which is a company that runs no member.
//!
//! It has the company's identity key and the genesis file, like the directory of a member. In place
//! of a member's settings, it has a small file that says where the members are.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::member_dir::{FileError, read_text, write_file};

/// The name of the file in the partner's directory.
pub const PARTNER_FILE: &str = "partner.toml";

/// The settings of a partner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartnerSettings {
    /// The company's name on the ledger.
    pub name: String,
    /// The HTTP addresses of the members that its commands contact unless they are given others.
    pub api: Vec<String>,
}

impl PartnerSettings {
    /// Reads the settings in `dir`, or returns `None` if it has none.
    pub fn load(dir: &Path) -> Result<Option<Self>, FileError> {
        let path = dir.join(PARTNER_FILE);
        if !path.exists() {
            return Ok(None);
        }

        let text = read_text(&path)?;
        let settings = toml::from_str(&text).map_err(io::Error::other);
        settings.map(Some).map_err(FileError::at(&path))
    }

    /// Writes the settings to `dir`.
    pub fn save(&self, dir: &Path) -> Result<(), FileError> {
        let text = toml::to_string(self).expect("texts must be valid TOML");
        write_file(&dir.join(PARTNER_FILE), text.as_bytes())
    }
}
