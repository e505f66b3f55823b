//! Opens every connection to an HTTP or mail server.
//!
//! A company's network can require a proxy, a private root certificate or a short TLS handshake.
//! These settings come from the environment, and a failure names those that were used.

mod connector;
mod errors;
mod exemption;
mod http;
mod proxy;

pub use self::connector::Connector;
pub use self::errors::{cause, root_cause};
pub use self::http::{Client, RequestError};
pub use self::proxy::Proxying;

/// Checks the variables for the proxies, the roots and the key exchange, and returns a warning for
/// each value that is ignored.
///
/// # Errors
///
/// Returns a message that names the invalid variable.
pub fn check_settings() -> Result<Vec<String>, String> {
    let proxies = proxy::Proxies::from_environment()?;
    consortium_keyfiles::trust::extra_roots()?;
    consortium_tls::is_hybrid()?;
    Ok(proxies.warnings)
}
