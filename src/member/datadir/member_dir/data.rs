//! Locks a stopped member's data directory and moves it aside, for `rejoin --replace-data`.
//!
//! Nothing is deleted, and the lock keeps the member from starting while its data is moved.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use consortium_storage::{Store, StoreError};

use super::{DirError, folder_access};
use crate::config::Config;
use crate::keys;

/// A member's data directory, locked until this value is dropped.
pub struct LockedData {
    path: PathBuf,
    _lock: Option<File>,
}

impl LockedData {
    /// Locks the data of the member in `dir`, even if it is damaged.
    pub fn lock(dir: &Path) -> Result<Self, DirError> {
        let path = dir.join(&Config::load(dir)?.data);
        folder_access::check_keys(dir)?;

        if !path.is_dir() {
            return Ok(Self { path, _lock: None });
        }

        match Store::hold(&path) {
            Ok(lock) => Ok(Self {
                path,
                _lock: Some(lock),
            }),
            Err(StoreError::InUse { .. }) => Err(DirError::InUse { data: path }),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns whether the data directory exists.
    pub fn exists(&self) -> bool {
        self.path.is_dir()
    }

    /// Returns whether the data belongs to the member's current consensus key, and that key has
    /// never voted.
    pub fn belongs_to_unused_key(&self, dir: &Path) -> Result<bool, DirError> {
        let [key, _] = keys::held(dir)?;
        let store = Store::read_id(&self.path).ok();
        Ok(key.is_some_and(|key| !key.is_bound && Some(key.store) == store))
    }

    /// Durably renames the data directory to an unused name. Returns the new path, or `None` if
    /// there is no data.
    pub fn set_aside(&self) -> Result<Option<PathBuf>, DirError> {
        self.rename().map_err(|source| DirError::CannotMove {
            data: self.path.clone(),
            source,
        })
    }

    fn rename(&self) -> io::Result<Option<PathBuf>> {
        // If the path is a symbolic link, move and recreate its target, so that the data stays on
        // that disk.
        let link = fs::read_link(&self.path).ok();
        let parent = self.path.parent().unwrap_or(Path::new("."));
        let place = match &link {
            Some(to) => parent.join(to),
            None => self.path.clone(),
        };

        let aside = if place.is_dir() {
            super::set_aside(&place)?
        } else {
            None
        };

        if link.is_some() {
            fs::create_dir_all(&place)?;
            if let Some(aside) = &aside {
                fs::set_permissions(&place, fs::metadata(aside)?.permissions())?;
            }
        }

        // The rename must be durable before the key changes, because the new key does not match the
        // old data.
        if aside.is_some()
            && let Some(folder) = place.parent()
        {
            consortium_util::fs::sync_dir(folder)?;
        }

        Ok(aside)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A member's folder whose settings say where its data is.
    fn member(data: &str) -> tempfile::TempDir {
        let dir = tempfile::tempdir().expect("a folder");
        let settings = format!("data = \"{data}\"\n");
        fs::write(dir.path().join("member.toml"), settings).expect("written");
        dir
    }

    fn set_aside(dir: &Path) -> Option<PathBuf> {
        let data = LockedData::lock(dir).expect("nobody has it");
        data.set_aside().expect("it can be moved")
    }

    #[test]
    fn data_is_moved_to_the_first_unused_name() {
        let dir = member("disk/state");
        let data = dir.path().join("disk/state");
        assert_eq!(set_aside(dir.path()), None, "there is none yet");
        for number in 1..=2 {
            fs::create_dir_all(&data).expect("made");
            fs::write(data.join("STORE"), format!("damaged {number}")).expect("written");
            let aside = dir.path().join(format!("disk/state.replaced-{number}"));
            assert_eq!(set_aside(dir.path()), Some(aside.clone()));
            let held = fs::read_to_string(aside.join("STORE")).expect("it is there");
            assert_eq!(held, format!("damaged {number}"));
            assert!(!data.exists());
        }
        assert_eq!(set_aside(dir.path()), None, "the second time it goes on");
    }

    #[test]
    fn symlinked_data_stays_on_its_disk() {
        let (dir, disk) = (member("data"), tempfile::tempdir().expect("a folder"));
        let place = disk.path().join("ledger");
        fs::create_dir(&place).expect("made");
        std::os::unix::fs::symlink(&place, dir.path().join("data")).expect("linked");
        let aside = disk.path().join("ledger.replaced-1");
        assert_eq!(set_aside(dir.path()), Some(aside.clone()));
        assert!(aside.join("LOCK").exists() && place.is_dir());
        // The power went between the two steps.
        fs::remove_dir(&place).expect("ours");
        assert_eq!(set_aside(dir.path()), None);
        assert!(place.is_dir(), "the link leads somewhere again");
    }

    #[test]
    fn data_that_is_in_use_cannot_be_locked() {
        let dir = member("data");
        fs::create_dir(dir.path().join("data")).expect("made");
        let _runs = LockedData::lock(dir.path()).expect("nobody has it");
        let refused = LockedData::lock(dir.path()).err().expect("it is in use");
        assert!(matches!(refused, DirError::InUse { .. }), "{refused}");
    }
}
