//! Sets up a member's log output.
//!
//! The target of a log line is the path of its module, such as `consortium_net::dial`.

use std::io::{self, IsTerminal, Write};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::util::SubscriberInitExt;

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::terminal::EscapedFields;

/// The terminal sequence that clears the current line.
const CLEAR_LINE: &[u8] = b"\r\x1b[2K";

/// The name by which the manual filters the access log.
const ACCESS_LOG: &str = "consortium::api::access";
/// The module that writes the access log.
const ACCESS_MODULE: &str = "consortium_api::server::access::audit";

/// Sends log lines to standard error, filtered by the `log_level` setting.
pub fn init(log_level: &str) -> Result<(), Failure> {
    let filter = filter(log_level).map_err(|error| {
        Failure::refused(
            ErrorName::InvalidConfig,
            format!("log_level '{log_level}': {error}"),
            "set log_level to info, debug, or a filter such as consortium=debug",
        )
    })?;

    let is_terminal = io::stderr().is_terminal();
    let writer = move || {
        let mut stderr = io::stderr();
        if is_terminal {
            stderr.write_all(CLEAR_LINE).ok(); // removes a progress bar
        }
        stderr
    };

    let subscriber = tracing_subscriber::fmt()
        .with_ansi(is_terminal)
        // Do not report a failure to write a log line. If standard error is closed, the report
        // would go there too, and that would panic.
        .log_internal_errors(false)
        .fmt_fields(EscapedFields)
        .with_env_filter(filter)
        .with_writer(writer)
        .finish();

    // Only tests initialize logging twice, and the first subscriber then stays.
    subscriber.try_init().ok();
    Ok(())
}

fn filter(log_level: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::try_new(log_level.replace(ACCESS_LOG, ACCESS_MODULE))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_access_log_can_be_filtered_by_its_documented_name() {
        let parsed = filter("info,consortium::api::access=warn").expect("a valid filter");
        let directive = format!("{ACCESS_MODULE}=warn");
        assert!(parsed.to_string().contains(&directive), "{parsed}");

        let module = ACCESS_MODULE
            .replace("consortium_", "../")
            .replace("::", "/");
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(module + ".rs");
        assert!(file.is_file(), "{ACCESS_MODULE} has moved");
    }
}
