//! Uses the files of the package's member with the rights of the service's user.

use std::path::Path;
use std::{fs, io};

use consortium_blocks::Genesis;
use consortium_datadir::member_dir::{self, DirError};
use consortium_engine_client::Keystore;
use consortium_procedures::rights::{self, SERVICE_HOME, SwitchError};

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;

pub(crate) use consortium_procedures::rights::reading;

/// The directory of the member that the systemd units run.
pub(crate) const MEMBER_DIR: &str = "/var/lib/consortium/member";

/// Returns the keystore of the user as whom the command runs.
pub fn keystore() -> Result<Keystore, Failure> {
    Ok(consortium_procedures::home::own_keystore()?)
}

/// Adds the advice to use `sudo` to `next`, if the package is installed but closed to this user.
pub(crate) fn or_sudo(next: &str) -> String {
    if enter_service_home().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        format!("{next}. To use the member in {MEMBER_DIR}, run the command with sudo")
    } else {
        next.into()
    }
}

impl Common {
    /// Returns `--dir`, or a usage error with the message `what` and the advice `next`.
    pub(crate) fn need_dir(&self, what: &str, next: &str) -> Result<&Path, Failure> {
        self.dir
            .as_deref()
            .ok_or_else(|| Failure::usage(ErrorName::NeedsMemberDir, what, or_sudo(next)))
    }
}

pub(crate) fn enter_service_home() -> io::Result<()> {
    fs::read_dir(SERVICE_HOME).map(drop)
}

impl From<SwitchError> for Failure {
    fn from(error: SwitchError) -> Self {
        let next = "run the command as that user, with `sudo -u consortium`";
        Self::refused(ErrorName::PermissionDenied, error, next)
    }
}

/// Calls `act`, which uses the files at `path`, as the service's user if that user controls them.
pub(crate) fn as_owner<T>(path: &Path, act: impl FnOnce() -> T) -> Result<T, Failure> {
    Ok(rights::as_owner(path, act)?)
}

/// Creates or overwrites a file that the user has named, such as that of `--proof`.
pub fn write_file(path: &Path, bytes: impl AsRef<[u8]>) -> Result<(), Failure> {
    as_owner(path, || fs::write(path, bytes))?.map_err(|error| Failure::file(path, &error))
}

/// Like [`write_file`], for private or confidential values, which only the owner may read.
pub fn write_secret_file(path: &Path, bytes: impl AsRef<[u8]>) -> Result<(), Failure> {
    let written = as_owner(path, || rights::write_secret(path, bytes.as_ref()))?;
    written.map_err(|error| Failure::file(path, &error))
}

/// Reads the file in `--genesis`, if that option was given.
pub(crate) fn given_genesis(common: &Common) -> Result<Option<Genesis>, DirError> {
    let file = common.genesis.as_deref();
    reading(file, || file.map(member_dir::read_genesis).transpose())
}
