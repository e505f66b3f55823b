//! The small files in which a keyring remembers things about one ledger. Without a keystore, they
//! last only as long as the keyring.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use std::{fs, io};

use consortium_crypto::Digest;
use consortium_engine_client::unstable::{bad_file, lock, random_bytes};
use consortium_util::fs::{FileMode, lock_at, write_then_rename};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{ClientError, Keystore};

const DIRECTORY: &str = "confidential";
const LOCK_FILE: &str = "lock";

#[derive(Debug)]
pub(super) struct Memory {
    keystore: Option<Keystore>,
    chain: Digest,
    /// The ledger that this one succeeds. Its files count until this ledger has its own.
    predecessor: Option<Digest>,
    in_memory: Mutex<BTreeMap<String, String>>,
    writer: Mutex<()>,
}

/// Keeps other threads and processes waiting in [`Memory::lock`] until it is dropped.
pub(super) struct Exclusive<'a> {
    _processes: Option<File>,
    _threads: MutexGuard<'a, ()>,
}

impl Memory {
    pub(super) fn new(
        keystore: Option<Keystore>,
        chain: Digest,
        predecessor: Option<Digest>,
    ) -> Self {
        Self {
            keystore,
            chain,
            predecessor,
            in_memory: Mutex::default(),
            writer: Mutex::default(),
        }
    }

    /// Waits for the right to change a file on the basis of what it contains. Reading needs no
    /// lock, because a file is replaced atomically.
    pub(super) fn lock(&self) -> Result<Exclusive<'_>, ClientError> {
        let _threads = lock(&self.writer);
        let Some(keystore) = &self.keystore else {
            return Ok(Exclusive {
                _processes: None,
                _threads,
            });
        };

        let path = keystore.directory(DIRECTORY, &self.chain)?.join(LOCK_FILE);
        let failed = |error: io::Error| bad_file(&path, error);
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).mode(0o600);
        loop {
            let file = options.open(&path).map_err(failed)?;
            if lock_at(&file, &path).map_err(failed)? {
                return Ok(Exclusive {
                    _processes: Some(file),
                    _threads,
                });
            }
        }
    }

    fn directories(&self, keystore: &Keystore) -> Result<Vec<PathBuf>, ClientError> {
        let chains = [self.chain].into_iter().chain(self.predecessor);
        chains
            .map(|chain| keystore.directory(DIRECTORY, &chain))
            .collect()
    }

    pub(super) fn names(&self) -> Result<Vec<String>, ClientError> {
        let Some(keystore) = &self.keystore else {
            return Ok(lock(&self.in_memory).keys().cloned().collect());
        };

        let mut names = Vec::new();
        for directory in self.directories(keystore)? {
            let files = fs::read_dir(&directory).and_then(Iterator::collect);
            let files: Vec<fs::DirEntry> = files.map_err(|error| bad_file(&directory, error))?;
            names.extend(
                files
                    .iter()
                    .filter_map(|file| file.file_name().into_string().ok()),
            );
        }
        Ok(names)
    }

    pub(super) fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, ClientError> {
        let Some(keystore) = &self.keystore else {
            let files = lock(&self.in_memory);
            return Ok(files
                .get(name)
                .and_then(|text| serde_json::from_str(text).ok()));
        };

        for directory in self.directories(keystore)? {
            if let Some(content) = read_file(&directory.join(name))? {
                return Ok(Some(content));
            }
        }
        Ok(None)
    }

    /// Reads the predecessor's file, even if this ledger has its own.
    pub(super) fn read_inherited<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<T>, ClientError> {
        let (Some(keystore), Some(chain)) = (&self.keystore, &self.predecessor) else {
            return Ok(None);
        };
        read_file(&keystore.directory(DIRECTORY, chain)?.join(name))
    }

    pub(super) fn write(&self, name: &str, content: &impl Serialize) -> Result<(), ClientError> {
        let text = serde_json::to_string_pretty(content).expect("a pin should serialize to JSON");
        let Some(keystore) = &self.keystore else {
            lock(&self.in_memory).insert(name.to_owned(), text);
            return Ok(());
        };

        let path = keystore.directory(DIRECTORY, &self.chain)?.join(name);
        // Several processes can write at once, so each needs a draft of its own.
        let draft = path.with_extension(format!("{}.draft", hex::encode(random_bytes::<8>()?)));
        write_then_rename(&draft, &path, (text + "\n").as_bytes(), FileMode::OwnerOnly)
            .map_err(|error| bad_file(&path, error))
    }

    /// Removes the files whose names begin with `start` and that are older than `age`.
    pub(super) fn expire(&self, start: &str, age: Duration) -> Result<(), ClientError> {
        let Some(keystore) = &self.keystore else {
            return Ok(());
        };

        let directories = self.directories(keystore)?;
        for name in self.names()?.iter().filter(|name| name.starts_with(start)) {
            let is_old = |directory: &PathBuf| {
                let written =
                    fs::metadata(directory.join(name)).and_then(|metadata| metadata.modified());
                written.is_ok_and(|time| time.elapsed().is_ok_and(|elapsed| elapsed > age))
            };
            if directories.iter().any(is_old) {
                self.remove(name)?;
            }
        }
        Ok(())
    }

    /// Removes a file, and the predecessor's, which would otherwise count in its place.
    pub(super) fn remove(&self, name: &str) -> Result<(), ClientError> {
        let Some(keystore) = &self.keystore else {
            lock(&self.in_memory).remove(name);
            return Ok(());
        };

        for directory in self.directories(keystore)? {
            let path = directory.join(name);
            if let Err(error) = fs::remove_file(&path)
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(bad_file(&path, error));
            }
        }
        Ok(())
    }
}

fn read_file<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, ClientError> {
    match fs::read(path) {
        Ok(text) => {
            let damaged = |error| bad_file(path, format!("the file is damaged: {error}"));
            serde_json::from_slice(&text).map(Some).map_err(damaged)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(bad_file(path, error)),
    }
}
