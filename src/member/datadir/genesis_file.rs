//! Reads the genesis file of a member.

use std::path::Path;

use consortium_blocks::Genesis;
use consortium_util::text_file;

use crate::config::Config;
use crate::error::GenesisFile;

/// Reads the genesis file that `config` specifies for the member in `dir`.
///
/// # Errors
///
/// Fails if the file cannot be read or is invalid.
pub fn read_genesis(dir: &Path, config: &Config) -> Result<Genesis, GenesisFile> {
    let path = dir.join(&config.genesis);
    let text = match text_file::read(&path, text_file::BYTES_MAX).map_err(|error| error.cause) {
        Ok(text) => text,
        Err(source) => return Err(GenesisFile::Read { path, source }),
    };

    Genesis::from_json(&text).map_err(|source| GenesisFile::Wrong { path, source })
}
