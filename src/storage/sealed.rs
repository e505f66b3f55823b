//! Small checksummed files that are replaced atomically.
//!
//! After a power loss, such a file has either its previous state or its complete new contents.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use consortium_util::fs::replace_file;

/// The size of the trailer: a CRC32C of the contents and the magic string.
const TAIL_BYTES: usize = 12;
const MAGIC: &[u8; 8] = b"sealed 1";

/// An error from reading or writing a checksummed file.
#[derive(Debug, thiserror::Error)]
pub enum SealedError {
    /// The file does not match its checksum.
    #[error("{path} is damaged: it does not match its checksum")]
    Damaged {
        /// The path of the file.
        path: PathBuf,
    },
    /// An I/O operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The path of the file.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
}

/// Atomically and durably writes the file `name` in `dir`, creating `dir` if necessary.
///
/// # Errors
///
/// Returns [`SealedError::Io`] if the file cannot be written.
pub fn write_sealed(dir: &Path, name: &str, bytes: &[u8]) -> Result<(), SealedError> {
    let mut sealed = bytes.to_vec();
    sealed.extend_from_slice(&crc32c::crc32c(bytes).to_le_bytes());
    sealed.extend_from_slice(MAGIC);

    let written = fs::create_dir_all(dir).and_then(|()| replace_file(&dir.join(name), &sealed));
    let path = dir.join(name);
    written.map_err(|source| SealedError::Io { path, source })
}

/// Reads the file `name` in `dir`, or returns `None` if it does not exist.
///
/// # Errors
///
/// Fails if the file cannot be read or does not match its checksum.
pub fn read_sealed(dir: &Path, name: &str) -> Result<Option<Vec<u8>>, SealedError> {
    let path = dir.join(name);
    let mut bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(SealedError::Io { path, source }),
    };

    let Some(body_bytes) = bytes.len().checked_sub(TAIL_BYTES) else {
        return Err(SealedError::Damaged { path });
    };
    let (body, tail) = bytes.split_at(body_bytes);
    if tail[..4] != crc32c::crc32c(body).to_le_bytes() || tail[4..] != MAGIC[..] {
        return Err(SealedError::Damaged { path });
    }

    bytes.truncate(body_bytes);
    Ok(Some(bytes))
}
