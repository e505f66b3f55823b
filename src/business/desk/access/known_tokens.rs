//! Saves reading a token's file each time that a request's rights are checked.
//!
//! Each check still asks the file system for the file's metadata, so removing or editing the file
//! takes effect at once.

use consortium_client::unstable::lock;
use std::collections::HashMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use super::files::Token;

/// When this many are known, all are forgotten. Only the operator can create tokens.
const TOKENS_MAX: usize = 1024;

/// The metadata that changes when a file is written or replaced.
#[derive(Debug, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    bytes: u64,
    changed_s: i64,
    changed_ns: i64,
}

#[derive(Debug, Default)]
pub(super) struct KnownTokens(Mutex<HashMap<PathBuf, (Stamp, Token)>>);

impl KnownTokens {
    /// Returns the token in the file at `path`, which it has to `read` only if that has changed.
    pub(super) fn get(
        &self,
        path: &Path,
        read: impl FnOnce(&Path) -> io::Result<Option<Token>>,
    ) -> io::Result<Option<Token>> {
        let metadata = match path.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        let stamp = Stamp {
            inode: metadata.ino(),
            bytes: metadata.len(),
            changed_s: metadata.ctime(),
            changed_ns: metadata.ctime_nsec(),
        };

        let mut known = lock(&self.0);
        if let Some((known_stamp, token)) = known.get(path)
            && *known_stamp == stamp
        {
            return Ok(Some(token.clone()));
        }

        let Some(token) = read(path)? else {
            return Ok(None);
        };
        if known.len() >= TOKENS_MAX {
            known.clear();
        }
        known.insert(path.to_owned(), (stamp, token.clone()));
        Ok(Some(token))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::fs;

    use super::*;

    #[test]
    fn a_file_is_read_once_until_it_is_changed_or_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        let known = KnownTokens::default();
        let reads_count = Cell::new(0);
        let name = || {
            let token = known.get(&path, |path| {
                reads_count.set(reads_count.get() + 1);
                Ok(Some(Token {
                    name: fs::read_to_string(path)?,
                    ..Token::default()
                }))
            });
            token.unwrap().map(|token| token.name)
        };

        fs::write(&path, "erp").unwrap();
        assert_eq!(name().unwrap(), "erp");
        assert_eq!(name().unwrap(), "erp");
        assert_eq!(reads_count.get(), 1);

        fs::write(&path, "shop").unwrap();
        assert_eq!(name().unwrap(), "shop");
        fs::remove_file(&path).unwrap();
        assert_eq!(name(), None);
    }
}
