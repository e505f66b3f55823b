//! Checks that this process has the permissions that a member's directory needs.
//!
//! The checks run before any data is read, so that an inaccessible file is never mistaken for a
//! missing or damaged one. They use `access(2)`, which also detects a read-only mount, and they
//! change nothing.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::Access;

use crate::config::Config;
use crate::error::NodeError;
use crate::keys;
use crate::store::BOOTSTRAP;
use crate::store::snapshot_store::{SNAPSHOTS, VIEWS};

/// The subdirectories of a data directory.
pub const FOLDERS: [&str; 5] = ["log", TABLES, SNAPSHOTS, VIEWS, BOOTSTRAP];
/// The only subdirectory whose existing files are modified in place.
const TABLES: &str = "tables";

/// What the process is going to do with a member's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Read all of it, as `verify` does.
    Read,
    /// Run the member.
    Run,
}

/// Checks that the next view's keys can be created in `dir`, and that the old ones can be erased.
/// The error names the inaccessible path.
pub fn check_keys(dir: &Path) -> Result<(), NodeError> {
    may(dir, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK)?;
    for name in [keys::CONSENSUS_FILE, keys::NEXT_FILE] {
        may(&dir.join(name), Access::READ_OK | Access::WRITE_OK)?;
    }
    may(&dir.join(keys::IDENTITY_FILE), Access::READ_OK)
}

/// Checks that the data directory allows the intended use. The error names the inaccessible path.
pub fn check_data(dir: &Path, config: &Config, purpose: Purpose) -> Result<(), NodeError> {
    let data = dir.join(&config.data);
    let entered = match purpose {
        Purpose::Read => Access::READ_OK | Access::EXEC_OK,
        Purpose::Run => Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK,
    };

    if let Err(error) = fs::metadata(&data)
        && error.kind() == io::ErrorKind::NotFound
    {
        // The first start creates the data directory, so its parent must be writable.
        return match data.parent() {
            Some(beside) if purpose == Purpose::Run => may(beside, entered),
            Some(_) | None => Ok(()),
        };
    }

    may(&data, entered)?;
    for file in ["STORE", "LOCK"] {
        may(&data.join(file), Access::READ_OK)?;
    }

    FOLDERS.iter().try_for_each(|name| {
        // Only the database's files need write access. Older log files and snapshot files are never
        // modified.
        let file = if *name == TABLES && purpose == Purpose::Run {
            Access::READ_OK | Access::WRITE_OK
        } else {
            Access::READ_OK
        };
        check_below(&data.join(name), entered, file)
    })
}

/// Recursively checks this process's permissions. `entered` is the access mode that it needs for
/// each directory, and `file` is the mode that it needs for each file.
fn check_below(path: &Path, entered: Access, file: Access) -> Result<(), NodeError> {
    let Ok(found) = fs::metadata(path) else {
        return Ok(()); // The path may have just been deleted by a member that is running.
    };
    if !found.is_dir() {
        return may(path, file);
    }

    may(path, entered)?;
    let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.try_for_each(|entry| check_below(&entry.path(), entered, file))
}

/// Fails if `path` exists and this process lacks the `wanted` access to it.
fn may(path: &Path, wanted: Access) -> Result<(), NodeError> {
    let source: io::Error = match rustix::fs::access(path, wanted) {
        Ok(()) | Err(rustix::io::Errno::NOENT) => return Ok(()),
        Err(error) => error.into(),
    };

    let act = if wanted.contains(Access::WRITE_OK) {
        "write"
    } else {
        "read"
    };
    let me = rustix::process::getuid().as_raw();
    let whose = match fs::metadata(path) {
        Ok(found) => {
            let owner = found.uid();
            let mode = found.mode() & 0o7777;
            format!(", which belongs to user {owner} with mode {mode:04o}")
        }
        Err(_) => String::new(),
    };

    let what = format!("user {me} cannot {act} {}{whose}", path.display());
    Err(NodeError::System { what, source })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// What is refused of a member's folder in which `name` has no right at all.
    fn refused(name: &str, check: impl Fn(&Path) -> Result<(), NodeError>) -> Option<String> {
        let dir = tempfile::tempdir().expect("a folder");
        for folder in ["data/log", "data/tables", "data/lost+found"] {
            fs::create_dir_all(dir.path().join(folder)).expect("made");
        }
        for file in ["data/STORE", "data/log/1", "data/tables/a", "identity.key"] {
            fs::write(dir.path().join(file), "x").expect("written");
        }
        check(dir.path()).expect("it is ours");
        let path = dir.path().join(name);
        let set = |mode| fs::set_permissions(&path, fs::Permissions::from_mode(mode));
        set(0).expect("ours");
        let checked = check(dir.path());
        set(0o700).expect("ours");
        checked.err().map(|error| error.to_string())
    }

    #[test]
    fn what_has_no_right_is_named_and_is_no_damage() {
        if rustix::process::getuid().is_root() {
            eprintln!("not judged here: root has every right; tests/system/rights.rs judges it");
            return;
        }
        let run = |dir: &Path| check_data(dir, &Config::default(), Purpose::Run);
        for name in [
            "data",
            "data/log",
            "data/log/1",
            "data/tables/a",
            "data/STORE",
        ] {
            let message = refused(name, run).expect(name);
            assert!(
                message.contains(name) && message.contains("mode 0000"),
                "{message}"
            );
        }
        assert_eq!(refused("data/lost+found", run), None, "the system's own");
        assert!(refused("identity.key", check_keys).is_some());
    }

    #[test]
    fn data_that_is_not_there_yet_is_no_fault() {
        let dir = tempfile::tempdir().expect("a folder");
        for purpose in [Purpose::Read, Purpose::Run] {
            let checked = check_data(dir.path(), &Config::default(), purpose);
            assert!(checked.is_ok(), "{checked:?}");
        }
    }
}
