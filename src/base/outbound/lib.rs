//! Opens every connection to an HTTP or mail server.
//!
//! A company's network can require a proxy, a private root certificate or a short TLS handshake.
//! These settings come from the environment, and a failure names those that were used.

mod connector;
mod errors;
mod http;
mod proxy;

pub use reqwest::Body;

pub use self::connector::Connector;
pub use self::errors::{cause, root_cause};
pub use self::http::{Client, RequestError, options};
pub use self::proxy::Proxying;

/// Checks the variables for the roots and the key exchange.
///
/// # Errors
///
/// Returns a message that names the invalid variable.
pub fn check_settings() -> Result<(), String> {
    consortium_keyfiles::trust::extra_roots()?;
    consortium_tls::is_hybrid()?;
    Ok(())
}
