//! Decides whether a token comes from an authority that the verifier trusts.
//!
//! Certificates are judged at the token's own time, so a token outlives them. Any key in the chain
//! could backdate a token once it has expired and leaked, so the caller learns the earliest expiry,
//! and must check that the token was renewed by then. Revocation lists are not consulted.
//!
//! Invariants:
//! - Only the given roots are trusted, and never those of the system or of the token. Tested by
//!   `a_token_is_trusted_only_under_its_own_root`.
//! - A chain leads to a root without any certificate that expires before the reported time. Tested
//!   by `a_token_expires_with_the_weakest_certificate_of_its_best_chain`.

use std::sync::{Arc, Mutex, PoisonError};

use rustls::pki_types::CertificateDer;

use crate::certificate::Certificate;
use crate::{Token, TokenError, openssl};

/// The certificates that vouch for time-stamping authorities.
#[derive(Clone, Debug)]
pub struct Roots {
    certificates: Vec<Certificate>,
    /// The last token whose chain lasts as long as its signer's certificate. An archive has
    /// thousands of later ones with the same chain, which need no further process.
    known: Arc<Mutex<Option<Token>>>,
}

/// What [`Roots::verify`] has found out about a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Trusted {
    /// The earliest expiry in its chain, including the root's, in seconds since the Unix epoch.
    pub expiry_seconds: u64,
}

impl Roots {
    /// Trusts every authority that has one of these certificates in its chain. Returns `None` if
    /// one is damaged.
    pub fn new(encoded: Vec<CertificateDer<'static>>) -> Option<Self> {
        let mut certificates = Vec::new();
        for der in encoded {
            certificates.push(Certificate::read(der).ok()?);
        }
        Some(Self {
            certificates,
            known: Arc::default(),
        })
    }

    /// Trusts whoever has signed `token`. This shows that it can be verified, but not who made it.
    pub fn of_signer(token: &Token) -> Self {
        let certificates = vec![token.signer.certificate.clone()];
        Self {
            certificates,
            known: Arc::default(),
        }
    }

    /// Verifies that a trusted authority signed `token`. If several chains lead to a root, the one
    /// that lasts longest counts.
    ///
    /// # Errors
    ///
    /// Fails if no chain of certificates that was valid at the token's time leads to a root.
    pub fn verify(&self, token: &Token) -> Result<Trusted, TokenError> {
        // Usually the signer's own certificate is the first to expire.
        let expiry_seconds = token.signer.certificate.expiry_seconds;
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known
            .as_ref()
            .is_some_and(|known| shares_chain(token, known))
        {
            return Ok(Trusted { expiry_seconds });
        }
        if self.verify_chain(token, expiry_seconds).is_ok() {
            *known = Some(token.clone());
            return Ok(Trusted { expiry_seconds });
        }
        self.verify_chain(token, 0)?;

        // OpenSSL stops at the first chain that it finds, which may lead through an old copy of a
        // renewed certificate. We therefore withhold as many from it as we can.
        let all = token.signer.included.iter().chain(&self.certificates);
        let mut expiries = Vec::from_iter(all.map(|certificate| certificate.expiry_seconds));
        expiries.retain(|seconds| (token.time_seconds()..expiry_seconds).contains(seconds));
        expiries.sort_unstable();
        let count = expiries.partition_point(|seconds| self.verify_chain(token, *seconds).is_ok());

        let Some(&expiry_seconds) = expiries[..count].last() else {
            let why = "one of its certificates was not valid at the time of the stamp".into();
            return Err(TokenError::Untrusted { why });
        };
        Ok(Trusted { expiry_seconds })
    }

    /// Looks for a chain among the certificates that do not expire before `until_seconds`.
    fn verify_chain(&self, token: &Token, until_seconds: u64) -> Result<(), TokenError> {
        let issuers = lasting(&token.signer.included, until_seconds);
        openssl::verify_chain(token, &issuers, &lasting(&self.certificates, until_seconds))
    }
}

/// Returns whether `token` has the certificates of `known`, and was made after it but before the
/// signer's certificate expired.
fn shares_chain(token: &Token, known: &Token) -> bool {
    let period = known.time_seconds()..known.signer.certificate.expiry_seconds;
    token.signer == known.signer && period.contains(&token.time_seconds())
}

fn lasting(certificates: &[Certificate], until_seconds: u64) -> Vec<CertificateDer<'_>> {
    certificates
        .iter()
        .filter(|certificate| certificate.expiry_seconds >= until_seconds)
        .map(|certificate| certificate.der.as_ref().into())
        .collect()
}
