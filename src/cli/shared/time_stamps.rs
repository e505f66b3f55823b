//! What `archive` and `verify` both need for time stamps.

use std::path::Path;
use std::time::SystemTime;

use consortium_blocks::time;
use consortium_keyfiles::pem;
use consortium_timestamps::Roots;

use crate::shell::failure::{ErrorName, Failure};

/// Reads the file in `--timestamp-ca`.
pub(crate) fn read_roots(path: &Path) -> Result<Roots, Failure> {
    let invalid = |what: String| {
        Failure::usage(
            ErrorName::InvalidCa,
            format!("--timestamp-ca {}: {what}", path.display()),
            "give the root certificate that the time-stamping authority publishes",
        )
    };

    let file = pem::read_file(path).map_err(|error| Failure::file(path, &error))?;
    let certificates = pem::certificates(&file).map_err(|error| invalid(error.to_string()))?;
    Roots::new(certificates).ok_or_else(|| invalid("a certificate is damaged".into()))
}

pub(crate) fn now_seconds() -> u64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs()
}

/// Formats seconds since the Unix epoch like the time of a block.
pub(crate) fn write_time(seconds: u64) -> String {
    time::write(seconds.saturating_mul(1_000_000))
}
