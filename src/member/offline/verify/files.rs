//! Checks the names and small files in a data directory, and finds the process that is using it.
//!
//! Symbolic links are followed, as the member does, so that a part may be on another disk.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use consortium_datadir::forgettable;
use consortium_datadir::member_dir::folder_access::FOLDERS;
use consortium_storage::{
    PAGE_FILE, Store, StoreError, StoreId, TEMPORARY_PAGE_FILE, unless_absent,
};

use super::findings::{Findings, Place};
use super::{VerifyError, keys};

const STORE: &str = "STORE";
const LOCK: &str = "LOCK";
/// The files that `tables/` may contain. The list does not include the files inside a storage
/// engine's subdirectory, whose names are not checked.
const TABLES: [&str; 6] = [
    "DAMAGED",
    "ENGINE",
    "REMADE",
    "SEAL",
    PAGE_FILE,
    "tables.redb",
];
/// The number of names to try for the temporary directory.
const SCRATCH_TRIES: u32 = 1000;

/// A data directory to check.
pub(super) struct Folder<'a> {
    /// The member's directory.
    pub(super) dir: &'a Path,
    /// The data directory.
    pub(super) data: &'a Path,
    /// Whether a member is running on it.
    pub(super) is_running: bool,
}

impl Folder<'_> {
    /// Checks the file names and the small files in the data directory, and returns the directory's
    /// ID. If the ID file is damaged, the ID is read from the consensus key file instead.
    pub(super) fn look(&self, findings: &mut Findings) -> Result<Option<StoreId>, VerifyError> {
        for name in ["", "log", "tables"] {
            self.names(name, findings)?;
        }

        let has_log = self.data.join("log").is_dir();
        if !has_log && self.is_running {
            findings.note("the member is starting and has no log yet. Run this again in a moment");
        } else if !has_log {
            findings.add("log", Place::Tip, "the directory is missing");
        }

        let lock = self.data.join(LOCK);
        if fs::metadata(&lock).is_ok_and(|found| found.len() > 0) {
            findings.add(
                LOCK,
                Place::Tip,
                "byte 0: this lock file is not empty, but it must be empty",
            );
        }

        self.store(findings)
    }

    fn names(&self, folder: &str, findings: &mut Findings) -> Result<(), VerifyError> {
        let path = self.data.join(folder);
        let failed = |source| VerifyError::Io {
            path: path.clone(),
            source,
        };
        let entries = unless_absent(fs::read_dir(&path)).map_err(failed)?;

        for entry in entries.into_iter().flatten() {
            let entry = entry.map_err(failed)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let kind = match fs::metadata(entry.path()) {
                Ok(target) => target.file_type(),
                // A link that leads nowhere is reported below.
                Err(_) => entry.file_type().map_err(failed)?,
            };
            let file = Path::new(folder).join(&name).display().to_string();

            let is_known = match folder {
                // The file system creates this if the directory is a mount point.
                _ if kind.is_dir() && name == "lost+found" => true,
                "" if kind.is_dir() => {
                    FOLDERS.contains(&&name[..])
                        || [forgettable::FOLDER, forgettable::PROPOSED_FOLDER].contains(&&name[..])
                        || name == forgettable::uploads::UPLOADS_FOLDER
                }
                "" => [STORE, LOCK].contains(&&name[..]),
                "log" => is_log_name(&name) && kind.is_file(),
                _ if kind.is_dir() => is_sled_name(&name),
                _ => TABLES.contains(&&name[..]),
            };
            if is_known && !kind.is_symlink() {
                continue;
            }

            let is_half_made = name.strip_suffix(".tmp").is_some_and(|whole| {
                let is_trial = folder.is_empty()
                    && (whole.starts_with("selftest.") || name == TEMPORARY_PAGE_FILE);
                is_trial || whole == STORE || (folder == "tables" && TABLES.contains(&whole))
            });
            if is_half_made && kind.is_file() {
                findings.note(format!(
                    "{file} is left over from an interrupted write, and is not used"
                ));
            } else if !self.is_running || folder != "log" {
                findings.add(file, Place::Tip, "unexpected file");
            }
        }
        Ok(())
    }

    fn store(&self, findings: &mut Findings) -> Result<Option<StoreId>, VerifyError> {
        let bound = keys::consensus(self.dir).map(|key| key.store);
        if let Err(error) = &bound {
            findings.note(format!(
                "the store id was not compared with the consensus key: {error}"
            ));
        }

        match Store::read_id(self.data) {
            Ok(store) => {
                if let Ok(bound) = bound
                    && bound != store
                {
                    let what = format!(
                        "it has store id {store}, but the consensus key belongs to store \
                             {bound}"
                    );
                    findings.add(STORE, Place::Tip, what);
                }
                Ok(Some(store))
            }
            Err(StoreError::Io { path, source }) => Err(VerifyError::Io { path, source }),
            Err(StoreError::Missing { .. }) => {
                findings.add(STORE, Place::Tip, "the file is missing");
                Ok(bound.ok())
            }
            Err(
                StoreError::Damaged { .. }
                | StoreError::OtherFormat { .. }
                | StoreError::InUse { .. },
            ) => {
                let what = "byte 0: it does not contain a store id with a valid checksum";
                findings.add(STORE, Place::Tip, what);
                Ok(bound.ok())
            }
        }
    }
}

fn is_log_name(name: &str) -> bool {
    let is_number = |stem: &str| stem.len() >= 8 && stem.bytes().all(|byte| byte.is_ascii_digit());
    let spare = |stem: &str| stem.strip_prefix("spare-").is_some_and(is_number);
    match name.rsplit_once('.') {
        Some((stem, "log")) => is_number(stem),
        Some((stem, "ready" | "stale")) => spare(stem),
        _ => false,
    }
}

/// Returns whether `name` is a sled directory: `sled`, or `sled-1` and so on after compaction.
fn is_sled_name(name: &str) -> bool {
    let is_number = |number: &str| {
        number.bytes().all(|byte| byte.is_ascii_digit())
            && !number.is_empty()
            && !number.starts_with('0')
    };
    name == "sled" || name.strip_prefix("sled-").is_some_and(is_number)
}

/// Describes the process that holds the lock on the data directory.
pub fn owner(data: &Path) -> String {
    let found = fs::metadata(data.join(LOCK)).and_then(|lock| {
        let locks = fs::read_to_string("/proc/locks")?;
        Ok(pid_of(&locks, lock.ino()))
    });
    match found {
        Ok(Some(pid)) => format!("process {pid}"),
        Ok(None) | Err(_) => "another process".into(),
    }
}

/// Finds the process that locks `inode` in lines such as
/// `1: FLOCK  ADVISORY  WRITE 42 fd:00:1234 0 EOF`.
fn pid_of(locks: &str, inode: u64) -> Option<u32> {
    let end = format!(":{inode}");
    locks.lines().find_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let locks_inode = words.get(1) == Some(&"FLOCK") && words.get(5)?.ends_with(&end);
        if !locks_inode {
            return None;
        }
        words.get(4)?.parse().ok()
    })
}

/// A temporary directory for copies, which is removed when it is dropped.
pub(super) struct Scratch(PathBuf);

impl Scratch {
    /// Creates a private directory in `TMPDIR`. Without that variable, `/var/tmp` is preferred,
    /// because many systems keep `/tmp` in memory.
    pub(super) fn new() -> Result<Self, VerifyError> {
        if std::env::var_os("TMPDIR").is_none()
            && let Ok(on_disk) = Self::below(Path::new("/var/tmp"))
        {
            return Ok(on_disk);
        }
        Self::below(&std::env::temp_dir())
    }

    fn below(below: &Path) -> Result<Self, VerifyError> {
        let mut tries = 0;
        loop {
            let name = format!("consortium-verify-{}-{tries}", std::process::id());
            let path = below.join(name);
            match DirBuilder::new().mode(0o700).create(&path) {
                Ok(()) => return Ok(Self(path)),
                Err(error)
                    if error.kind() == io::ErrorKind::AlreadyExists && tries < SCRATCH_TRIES =>
                {
                    tries += 1;
                }
                Err(source) => return Err(VerifyError::Io { path, source }),
            }
        }
    }

    /// Returns the path of a subdirectory, without creating it.
    pub(super) fn folder(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // If this fails, the files merely stay in the temporary directory.
        fs::remove_dir_all(&self.0).ok();
    }
}

/// Returns the total size of the files directly in `dir`.
pub(super) fn bytes_in(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .flat_map(|entry| entry.metadata())
        .map(|metadata| metadata.len())
        .sum()
}
