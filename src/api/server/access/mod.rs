//! Authenticates callers and decides what they may do.
//!
//! The [`Gate`] holds the current credentials and the TLS configuration. It never touches a file:
//! the member loads both and replaces them when their files change. Each request presents its
//! credential to the gate and gets a `Pass`, which the handlers then consult.
//!
//! Invariants:
//! - Once a gate requires credentials, it never stops requiring them. Enforced by `replace`.
//! - Every request is checked against the current credentials, so a kept-alive connection gains
//!   nothing from an earlier request. Enforced by `permit`.
//! - Secrets are only hashed. They are never stored, compared or logged. Enforced by `Identity`.

mod audit;
mod errors;
mod expiry;
mod grant;
mod keys;
mod pass;
mod rate;
mod tls;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use consortium_crypto::{Digest, PublicKey, sha256};
use tokio::sync::watch;
use tokio::time::timeout;

use self::audit::Audit;
pub(super) use self::errors::{Rejection, is_rejection};
use self::grant::Grant;
pub use self::grant::{Credential, Identity};
use self::keys::KeyState;
pub use self::keys::{KeyHost, LedgerKey};
pub(super) use self::pass::{Need, Pass};
pub(super) use self::tls::ClientCertificate;
pub use self::tls::{CertificateInfo, Tls, TlsError};
use super::lock;
use crate::Problem;
use crate::statements::host_of;

/// The longest time for which a timer waits for an expiry. Timers do not follow changes of the wall
/// clock, so a long wait could end much too late.
const EXPIRY_CHECK_MAX: Duration = Duration::from_secs(60);

/// Returns the digest under which a token's secret is stored. A secret has 256 random bits, so it
/// needs neither a salt nor a slow hash.
pub fn token_digest(secret: &[u8]) -> Digest {
    sha256(&[secret])
}

/// The other end of a connection.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) address: IpAddr,
    /// The verified certificate that the client presented.
    pub(super) certificate: Option<ClientCertificate>,
}

type Grants = HashMap<Identity, Arc<Grant>>;

/// The credentials and the TLS configuration of a server. The default admits everybody over plain
/// HTTP.
#[derive(Default)]
pub struct Gate {
    /// `None` while no credentials are required.
    grants: watch::Sender<Option<Grants>>,
    tls: watch::Sender<Option<Arc<Tls>>>,
    /// The problems with certificates and tokens, each with its kind.
    warnings: Mutex<Vec<(&'static str, String)>>,
    keys: Mutex<KeyState>,
    audit: Audit,
}

impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gate").finish_non_exhaustive()
    }
}

impl Gate {
    /// Requires one of `credentials` from now on. An unchanged credential keeps its open streams
    /// and the state of its rate limit.
    pub fn require(&self, credentials: Vec<Credential>) {
        self.replace(
            |identity| !identity.is_key(),
            credentials.into_iter().map(Grant::new),
        );
    }

    /// Replaces the grants whose identities satisfy `is_replaced` with `grants`.
    fn replace(
        &self,
        is_replaced: impl Fn(&Identity) -> bool,
        grants: impl IntoIterator<Item = Grant>,
    ) {
        self.grants.send_modify(|all| {
            let all = all.get_or_insert_default();
            let old: Grants = all
                .extract_if(|identity, _| is_replaced(identity))
                .collect();

            for grant in grants {
                let identity = grant.credential.identity.clone();
                let grant = match old.get(&identity) {
                    Some(held) if held.credential.is_same(&grant.credential) => Arc::clone(held),
                    Some(_) | None => Arc::new(grant),
                };
                all.insert(identity, grant);
            }
        });
    }

    /// Uses `tls` for all new connections.
    pub fn set_tls(&self, tls: Tls) {
        self.tls.send_replace(Some(Arc::new(tls)));
    }

    /// Sets the problems with certificates and tokens, each with its kind.
    pub fn set_warnings(&self, warnings: Vec<(&'static str, String)>) {
        *lock(&self.warnings) = warnings;
    }

    /// Returns the problems with certificates and tokens, each with its kind.
    pub fn warnings(&self) -> Vec<(&'static str, String)> {
        lock(&self.warnings).clone()
    }

    /// Logs the writes since the previous call. Call it several times per second.
    pub fn flush_log(&self) {
        self.audit.flush();
    }

    pub(super) fn requires_credentials(&self) -> bool {
        self.grants.borrow().is_some()
    }

    pub(super) fn tls(&self) -> Option<Arc<Tls>> {
        self.tls.borrow().clone()
    }

    /// Returns whether the member's certificate or its published URL has the host `name`.
    pub(super) fn certifies(&self, name: &str) -> bool {
        let is_host =
            |url: String| host_of(&url).is_some_and(|host| host.eq_ignore_ascii_case(name));
        self.tls().is_some_and(|tls| tls.info().covers(name)) || self.key_url().is_some_and(is_host)
    }

    /// Finds the credential of a request. It may be revoked or expired, which [`Pass::check`]
    /// reports. A token takes precedence over a client certificate.
    pub(super) fn identify(&self, headers: &HeaderMap, peer: &Peer) -> Result<Pass, Problem> {
        let grants = self.grants.borrow();
        let Some(grants) = &*grants else {
            return Ok(Pass::new(None, peer.address));
        };

        let grant = match (headers.get(AUTHORIZATION), &peer.certificate) {
            (Some(header), _) => {
                let secret = bearer(header.as_bytes()).ok_or_else(Problem::not_bearer)?;
                match grants.get(&Identity::Token(token_digest(secret))) {
                    Some(grant) => grant,
                    None => return self.identify_key(grants, secret, peer.address),
                }
            }
            (None, Some(certificate)) => {
                let identities = certificate.identities();
                let known = identities
                    .iter()
                    .filter_map(|identity| grants.get(identity));
                // Of several names, prefer one whose credential is still valid.
                let grant = known.min_by_key(|grant| grant.check_valid().is_err());
                let grant = grant.ok_or_else(|| Problem::unknown_certificate(identities))?;
                lock(&grant.overdue_certificate).clone_from(&certificate.overdue);
                grant
            }
            (None, None) => return Err(Problem::no_credential()),
        };

        Ok(Pass::new(Some(Arc::clone(grant)), peer.address))
    }

    /// Fails if the credential of `pass` has been withdrawn or changed since it was identified.
    pub(super) fn confirm(&self, pass: &Pass) -> Result<(), Problem> {
        if let Some(expiry) = pass.token_expiry()
            && expiry <= SystemTime::now()
        {
            return Err(Problem::key_token_ended());
        }

        let grants = self.grants.borrow();
        let Some(grants) = &*grants else {
            return Ok(());
        };
        let Some(held) = pass.grant() else {
            return Err(Problem::no_credential());
        };

        let identity = &held.credential.identity;
        let Some(current) = grants.get(identity) else {
            let Identity::Key(key) = identity else {
                return Err(Problem::unknown_token());
            };
            // All keys are missing while the member admits none, which has its own error.
            self.key_host()?;
            return Err(Problem::unknown_key(key));
        };

        current.check_valid()?;
        if !Arc::ptr_eq(current, held) {
            return Err(Problem::changed_token(current));
        }
        Ok(())
    }

    /// Completes with the reason when `pass` is no longer valid.
    pub(super) async fn withdrawn(&self, pass: &Pass) -> Problem {
        let mut grants = self.grants.subscribe();
        loop {
            grants.mark_unchanged();
            if let Err(problem) = self.confirm(pass) {
                // The holder of a key resumes its stream with a new token as a matter of course.
                let is_routine = problem.passes() && pass.token_expiry().is_some();
                if !is_routine {
                    self.log_rejection(
                        Some(pass),
                        pass.address(),
                        "an open stream",
                        &problem.message,
                    );
                }
                return problem;
            }

            let expires = pass.grant().and_then(|grant| grant.credential.expires);
            let expires = expires.or(pass.token_expiry());
            timeout(time_until(expires), grants.changed()).await.ok();
        }
    }

    /// Completes when the certificate of `peer` has expired or its CA is no longer trusted.
    pub(super) async fn distrusted(&self, peer: &Peer) {
        let Some(certificate) = &peer.certificate else {
            return std::future::pending().await;
        };

        let mut tls = self.tls.subscribe();
        loop {
            let current = tls.borrow_and_update().clone();
            if !current.is_some_and(|current| current.trusts(certificate)) {
                return;
            }

            let wait = time_until(Some(certificate.expires()));
            // Validity is checked in whole seconds, so do not check more often than that.
            let wait = wait.max(Duration::from_secs(1));
            timeout(wait, tls.changed()).await.ok();
        }
    }

    /// Records that the caller with `pass` sent the transactions `sequences` of `client`.
    pub(super) fn log_transactions(
        &self,
        pass: &Pass,
        client: PublicKey,
        sequences: impl Iterator<Item = u64>,
    ) {
        if let Some(grant) = pass.grant() {
            let name = &grant.name;
            self.audit
                .submitted(name, pass.address(), client, sequences);
        }
    }

    /// Logs a write that is not a transaction.
    pub(super) fn log_write(&self, pass: &Pass, what: &str) {
        if let Some(grant) = pass.grant() {
            audit::wrote(&grant.name, pass.address(), what);
        }
    }

    /// Logs that a request or a handshake was rejected. `pass` is the caller's, if it has one.
    pub(super) fn log_rejection(&self, pass: Option<&Pass>, from: IpAddr, what: &str, why: &str) {
        let grant = pass.and_then(Pass::grant).map(Arc::as_ref);
        self.audit.rejected(grant, from, what, why);
    }
}

/// Returns the secret in an `Authorization` header of the scheme `Bearer`.
fn bearer(header: &[u8]) -> Option<&[u8]> {
    let (scheme, secret) = header.split_at_checked("Bearer ".len())?;
    let is_bearer = scheme.eq_ignore_ascii_case(b"Bearer ");
    is_bearer.then_some(secret.trim_ascii())
}

/// Returns how long to wait before checking again whether the time `expires` has come.
fn time_until(expires: Option<SystemTime>) -> Duration {
    let Some(expires) = expires else {
        return EXPIRY_CHECK_MAX;
    };
    let left = expires
        .duration_since(SystemTime::now())
        .unwrap_or_default();
    left.min(EXPIRY_CHECK_MAX)
}

/// Formats a time for a message, in whole seconds.
pub fn show_time(time: SystemTime) -> String {
    let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH);
    let seconds = since_epoch.unwrap_or_default().as_secs();
    consortium_blocks::time::write(seconds.saturating_mul(1_000_000)).replace(".000000Z", "Z")
}
