//! Admits the ledger's keys, and proves this member's identity to their holders.
//!
//! The member tells the gate which keys have which scopes. A caller shows that it holds such a key
//! with a token that it has signed for this member. From then on it is treated like the holder of
//! any other credential.
//!
//! Invariants:
//! - No key is admitted while the member catches up after its start, or after it was removed,
//!   because it may not know of a revocation. Enforced by `key_host`.
//! - A request without a valid token costs at most one signature operation, and leaves no state.
//!   Enforced by `identify_key`.

use std::collections::HashMap;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use consortium_committee::ViewId;
use consortium_crypto::{Digest, PublicKey, SecretKey};

use super::grant::Grant;
use super::rate::Rate;
use super::{Credential, Gate, Grants, Identity, Pass, lock, token_digest};
use crate::statements::{Greeting, Statement, Unverified};
use crate::{Problem, Scopes};

/// The member on whose behalf a gate admits keys.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct KeyHost {
    /// Its identity key.
    pub identity: SecretKey,
    /// Its ledger.
    pub chain: Digest,
    /// Its newest view.
    pub view: ViewId,
    /// The URL of its API.
    pub url: String,
}

impl KeyHost {
    /// Describes a member as of its newest view.
    pub fn new(identity: SecretKey, chain: Digest, view: ViewId, url: String) -> Self {
        Self {
            identity,
            chain,
            view,
            url,
        }
    }
}

/// A key that the ledger knows.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LedgerKey {
    /// The public key.
    pub key: PublicKey,
    /// Its name, as `MEMBER` or `MEMBER/CLIENT`.
    pub name: String,
    /// The number of its member. All keys of one member share a rate limit.
    pub company: u32,
    /// Its scopes, or `None` if its member has given it none.
    pub scopes: Option<Scopes>,
}

impl LedgerKey {
    /// Describes a key of a member or of one of its clients.
    pub fn new(key: PublicKey, name: String, company: u32, scopes: Option<Scopes>) -> Self {
        Self {
            key,
            name,
            company,
            scopes,
        }
    }
}

/// The part of a gate's state that concerns the ledger's keys.
#[derive(Default)]
pub(super) struct KeyState {
    /// The certificates for greetings, or `None` if the operator has not allowed keys.
    certificates: Option<Vec<String>>,
    host: Option<Arc<KeyHost>>,
    rates: HashMap<u32, Arc<Rate>>,
}

impl Gate {
    /// Allows the ledger's keys, and sets the certificates that callers will see in a handshake.
    pub fn vouch_for<'a>(&self, certificates: impl IntoIterator<Item = &'a [u8]>) {
        let certificates = certificates.into_iter();
        let encoded = certificates.map(|der| BASE64_STANDARD.encode(der));
        lock(&self.keys).certificates = Some(encoded.collect());
    }

    /// Like [`Gate::vouch_for`], with the certificate that this server presents.
    pub fn vouch_for_own(&self) {
        if let Some(tls) = self.tls() {
            self.vouch_for([&tls.leaf[..]]);
        }
    }

    /// Admits exactly `keys` from now on, with `rate` as the limit for each company.
    pub fn admit_keys(&self, host: KeyHost, keys: Vec<LedgerKey>, rate: Option<NonZeroU32>) {
        // A company keeps the state of its rate limit when the list of keys changes.
        let old_rates = std::mem::take(&mut lock(&self.keys).rates);
        let mut rates = HashMap::new();
        let grants = keys.into_iter().map(|key| {
            let shared = rate.map(|rate| {
                let old = old_rates.get(&key.company).cloned();
                let new = || old.unwrap_or_else(|| Arc::new(Rate::per_second(rate)));
                Arc::clone(rates.entry(key.company).or_insert_with(new))
            });

            let is_revoked = key.scopes.is_none();
            let scopes = key.scopes.unwrap_or_default();
            let mut grant = Grant::new(Credential {
                rate,
                is_revoked,
                company: Some(key.company),
                ..Credential::new(key.name, Identity::Key(key.key), scopes)
            });
            grant.rate = shared;
            grant
        });
        self.replace(Identity::is_key, grants);

        let mut state = lock(&self.keys);
        state.host = Some(Arc::new(host));
        state.rates = rates;
    }

    /// Admits no key until the next call of [`Gate::admit_keys`].
    pub fn suspend_keys(&self) {
        lock(&self.keys).host = None;
        self.replace(Identity::is_key, []);
    }

    /// Returns the URL at which this member currently admits keys.
    pub fn key_url(&self) -> Option<String> {
        lock(&self.keys).host.as_ref().map(|host| host.url.clone())
    }

    pub(super) fn key_host(&self) -> Result<Arc<KeyHost>, Problem> {
        let state = lock(&self.keys);
        if state.certificates.is_none() {
            return Err(Problem::keys_disabled());
        }

        state.host.clone().ok_or_else(Problem::keys_suspended)
    }

    /// Returns a signed greeting that answers the challenge `nonce`.
    pub(in crate::server) fn greet(&self, nonce: Digest) -> Result<String, Problem> {
        let host = self.key_host()?;
        let greeting = Greeting {
            nonce,
            url: host.url.clone(),
            certificates: lock(&self.keys).certificates.clone().unwrap_or_default(),
            iat: now_seconds(),
            view: host.view,
        };
        Ok(greeting.sign(&host.identity, &host.chain))
    }

    /// Checks a token that is not one of this member's own secrets.
    pub(super) fn identify_key(
        &self,
        grants: &Grants,
        secret: &[u8],
        from: IpAddr,
    ) -> Result<Pass, Problem> {
        // A JWT has three parts, and even a truncated one usually starts with the encoding of `{"`.
        let text = match str::from_utf8(secret) {
            Ok(text) if text.starts_with("eyJ") || text.split('.').count() == 3 => text,
            _ => return Err(Problem::unknown_token()),
        };
        let host = match self.key_host() {
            Ok(host) => host,
            Err(problem) if problem.passes() => return Err(problem),
            Err(_) => return Err(Problem::unknown_token()),
        };

        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let token = Unverified::parse_token(text, &host.chain, &host.identity.public(), now);
        let token = token.map_err(Problem::bad_key_token)?;
        let expires = SystemTime::UNIX_EPOCH + Duration::from_secs(token.claims.exp);

        let grant = grants.get(&Identity::Key(token.issuer));
        let digest = token_digest(secret);
        let is_known = grant.is_some_and(|grant| grant.has_verified(&digest));
        if !is_known {
            // This comes first, so that only its holder can learn whether a key is named.
            token.verify().map_err(Problem::bad_key_token)?;
        }

        let grant = grant.ok_or_else(|| Problem::unknown_key(&token.issuer))?;
        if !is_known {
            grant.note_verified(digest);
        }

        Ok(Pass::new(Some(Arc::clone(grant)), from).until(expires))
    }
}

fn now_seconds() -> u64 {
    let since_epoch = SystemTime::UNIX_EPOCH.elapsed();
    since_epoch.unwrap_or_default().as_secs()
}
