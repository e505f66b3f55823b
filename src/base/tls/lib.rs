//! The cryptography of all TLS connections: between members, to their APIs, and to databases,
//! object stores and webhooks.
//!
//! Somebody who records traffic today could decrypt it once a large quantum computer exists, if its
//! keys came from X25519 alone. We therefore prefer the hybrid group X25519MLKEM768, which is
//! secure if either of its halves is. Everything else is the `ring` provider of rustls.

mod hybrid;

use rustls::NamedGroup;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{CryptoProvider, ring};

/// The environment variable that turns the hybrid group off, because some firewalls drop a first
/// message that exceeds one packet.
pub const KEY_EXCHANGE_VARIABLE: &str = "CONSORTIUM_KEY_EXCHANGE";

/// Returns whether this process uses the hybrid group.
///
/// # Errors
///
/// Fails if [`KEY_EXCHANGE_VARIABLE`] has an unknown value.
pub fn is_hybrid() -> Result<bool, String> {
    let value = std::env::var_os(KEY_EXCHANGE_VARIABLE).unwrap_or_default();
    match value.to_str() {
        Some("" | "hybrid") => Ok(true),
        Some("classical") => Ok(false),
        _ => Err(format!(
            "{KEY_EXCHANGE_VARIABLE} must be 'hybrid' or 'classical'"
        )),
    }
}

/// Returns the `ring` provider, without a post-quantum key exchange.
#[expect(
    deprecated,
    reason = "`provider` adds the post-quantum group that it lacks"
)]
pub fn classical_provider() -> CryptoProvider {
    CryptoProvider {
        // The default begins with P-384, which is slower.
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..ring::default_provider()
    }
}

/// Returns the provider from which every TLS configuration must be built.
///
/// A peer that lacks the hybrid group gets X25519 without another round trip, because the first
/// message offers a key for both.
pub fn provider() -> CryptoProvider {
    let mut provider = classical_provider();
    if is_hybrid().unwrap_or(true) {
        provider.kx_groups.insert(0, &hybrid::X25519MlKem768);
    }
    provider
}

/// Returns the provider for our servers and for the links between members.
///
/// It lacks P-384, because a server of rustls would prefer that group to X25519, and would ask
/// most classical clients for another key. Every client of TLS 1.3 must support P-256.
pub fn server_provider() -> CryptoProvider {
    let mut provider = provider();
    provider
        .kx_groups
        .retain(|group| group.name() != NamedGroup::secp384r1);
    provider
}
