//! The files through which commands on a member's machine get access to its HTTP API.
//!
//! A running member (`node::access`) checks credentials and serves the certificate. This module
//! has what the member and those commands must agree on: the names of the files, the form of a
//! secret, and the way in which such a file is written.

pub mod files;

use std::path::{Path, PathBuf};
use std::{fmt, io};

use zeroize::Zeroizing;

use crate::config::ConfigError;
use crate::keys;

/// The file that contains the secret with which commands on the member's machine authenticate.
pub const OPERATOR_FILE: &str = "operator.token";
/// The file with the fingerprints of the certificate in use and of the one before it. Commands on
/// this machine need it because the settings may name a certificate that is not loaded yet.
pub const SERVED_FILE: &str = "api-served.txt";
/// The file with the statements about API access, such as the scopes that members have granted.
pub const STATEMENTS_FILE: &str = "access.json";
/// Every secret starts with this text, so that scanners can recognise a leaked one.
pub const SECRET_PREFIX: &str = "consortium_";

/// A file that protects the API cannot be used or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {reason}", path.display())]
#[non_exhaustive]
pub struct AccessError {
    /// The file.
    pub path: PathBuf,
    /// The problem with it.
    pub reason: String,
    /// The next step for the operator.
    pub help: String,
}

/// Returns an error that says what is wrong with the file at `path`, and what to do about it.
pub fn access_error(
    path: &Path,
    reason: impl fmt::Display,
    help: impl Into<String>,
) -> AccessError {
    AccessError {
        path: path.into(),
        reason: reason.to_string(),
        help: help.into(),
    }
}

/// Returns the error for a file that cannot be read.
pub fn unreadable_file(path: &Path, error: impl fmt::Display) -> AccessError {
    let help = "check that the file exists and that the member's user may read it";
    access_error(path, format!("the file cannot be read: {error}"), help)
}

impl From<AccessError> for ConfigError {
    fn from(error: AccessError) -> Self {
        Self::Refused {
            place: error.path.display().to_string(),
            reason: format!("{}; {}", error.reason, error.help),
        }
    }
}

/// Returns a new secret for a token.
///
/// # Errors
///
/// Fails if the operating system's random number generator does.
pub fn random_secret() -> io::Result<Zeroizing<String>> {
    let digits = Zeroizing::new(hex::encode(keys::entropy()?));
    Ok(Zeroizing::new([SECRET_PREFIX, &digits].concat()))
}
