//! Runs programs with a clock that is ahead or behind.
//!
//! It preloads libfaketime, and does not use the program `faketime`. That one leaves a semaphore
//! behind when it is killed, and then cannot start again with the same process id.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

pub(crate) struct WrongClock {
    library: PathBuf,
    offset: String,
}

impl WrongClock {
    /// Returns `None` if libfaketime is not installed. An example of `offset` is `-8d`.
    pub(crate) fn new(offset: &str) -> Option<Self> {
        let folders = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
        let mut paths = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
        let library = paths.find(|path| path.exists())?;
        let offset = offset.to_owned();
        Some(Self { library, offset })
    }

    pub(crate) fn environment(&self) -> [(&str, String); 3] {
        [
            ("LD_PRELOAD", self.library.display().to_string()),
            ("FAKETIME", self.offset.clone()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
        ]
    }

    pub(crate) fn apply(&self, command: &mut Command) {
        command.envs(self.environment());
    }
}
