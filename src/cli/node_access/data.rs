//! Locks a stopped member's data directory and moves it aside, for `rejoin --replace-data`.
//!
//! Nothing is deleted, and the lock keeps the member from starting while its data is moved.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::cli::failure::Failure;
use crate::cli::next_step::{Piece, next};
use crate::node::{NodeError, folder_access, keys, process_on};
use crate::storage::{Store, StoreError};

/// A member's data directory, locked until this value is dropped.
pub(crate) struct Data {
    path: PathBuf,
    _lock: Option<File>,
}

impl Data {
    /// Locks the data of the member in `dir`, even if it is damaged.
    pub(crate) fn hold(dir: &Path) -> Result<Self, Failure> {
        let path = dir.join(&super::load(dir)?.data);
        folder_access::check_keys(dir)?;
        let lock = path.is_dir().then(|| Store::hold(&path)).transpose();
        let lock = lock.map_err(|error| {
            if matches!(error, StoreError::InUse { .. }) {
                Failure::refused(
                    format!("{} is using {}", process_on(&path), path.display()),
                    "stop this member before you replace its data",
                )
            } else {
                NodeError::from(error).into()
            }
        })?;
        Ok(Self { path, _lock: lock })
    }

    /// Returns whether the data directory exists.
    pub(crate) fn is_there(&self) -> bool {
        self.path.is_dir()
    }

    /// Returns whether the data belongs to the member's current consensus key, and that key has
    /// never voted.
    pub(crate) fn is_begun(&self, dir: &Path) -> Result<bool, Failure> {
        let [key, _] = keys::held(dir).map_err(NodeError::from)?;
        let store = Store::read_id(&self.path).ok();
        Ok(key.is_some_and(|key| !key.is_bound && Some(key.store) == store))
    }

    /// Durably renames the data directory to an unused name. Returns the new path, or `None` if
    /// there is no data.
    pub(crate) fn set_aside(&self) -> Result<Option<PathBuf>, Failure> {
        self.shift().map_err(|error| {
            Failure::refused(
                format!("{} cannot be moved aside: {error}", self.path.display()),
                next![
                    "if it is a mount point, move its contents elsewhere, then run ",
                    Piece::Rejoin("--start")
                ],
            )
        })
    }

    fn shift(&self) -> io::Result<Option<PathBuf>> {
        // If the path is a symbolic link, move and recreate its target, so that the data stays on
        // that disk.
        let link = fs::read_link(&self.path).ok();
        let beside = self.path.parent().unwrap_or(Path::new("."));
        let place = match &link {
            Some(to) => beside.join(to),
            None => self.path.clone(),
        };
        let aside = if place.is_dir() {
            Some(free_name(&place)?)
        } else {
            None
        };
        if let Some(aside) = &aside {
            fs::rename(&place, aside)?;
        }
        if link.is_some() {
            fs::create_dir_all(&place)?;
        }
        if let (Some(aside), Some(_)) = (&aside, &link) {
            fs::set_permissions(&place, fs::metadata(aside)?.permissions())?;
        }
        // The rename must be durable before the key changes, because the new key does not match the
        // old data.
        if let Some(folder) = place.parent().filter(|_| aside.is_some()) {
            File::open(folder)?.sync_all()?;
        }
        Ok(aside)
    }
}

/// Returns the first unused name of the form `data.replaced-N`.
fn free_name(place: &Path) -> io::Result<PathBuf> {
    let name = place.file_name();
    let name = name.ok_or_else(|| io::Error::other("it has no name"))?;
    let mut number = 1_u32;
    loop {
        let mut other = name.to_owned();
        other.push(format!(".replaced-{number}"));
        let path = place.with_file_name(other);
        if fs::symlink_metadata(&path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            return Ok(path);
        }
        number += 1;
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
        let data = Data::hold(dir).expect("nobody has it");
        data.set_aside().expect("it can be moved")
    }

    #[test]
    fn data_goes_to_the_first_free_name_beside_it_and_what_is_there_stays() {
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
    fn data_behind_a_link_stays_on_its_disk() {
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
    fn data_of_a_member_that_runs_is_refused_with_its_process() {
        let dir = member("data");
        fs::create_dir(dir.path().join("data")).expect("made");
        let _runs = Data::hold(dir.path()).expect("nobody has it");
        let refused = Data::hold(dir.path()).err().expect("it is in use");
        let process = format!("process {} is using", std::process::id());
        assert!(refused.what.starts_with(&process), "{}", refused.what);
    }
}
