//! Authenticates the server at an address by its identity key, and signs a token for it.
//!
//! The greeting is fetched without checking the TLS certificate, so that request carries nothing
//! but a random challenge. The token then goes only to the URL and the certificates that the
//! identity has signed. It is therefore safe to open a session before knowing whether the identity
//! is a member's: a stranger gets a token that is not valid at any other server.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use consortium_api::statements::{
    Greeting, KeyToken, SignedGreeting, Statement, StatementError, Unverified, host_of,
};
use consortium_api::{Problem, ProblemCode};
use consortium_crypto::{Digest, PublicKey, SecretKey};
use consortium_keyfiles::trust::ServerCheck;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::time::Instant;

use crate::connect::http::ConnectionPool;
use crate::error::malformed;
use crate::keystore::random_bytes;
use crate::{Api, AskError, Credentials, Roots, other_ledger};

/// The lifetime of a token. An event stream has to be resumed when its token expires.
const TOKEN_SECONDS: u64 = 900;
/// How long a session is used. Its last request must be able to finish before the token expires.
const SESSION_AGE_MAX: Duration = Duration::from_secs(300);
/// The timeout of a request that a member answers from memory, including the handshake.
pub(super) const REQUEST_LIMIT: Duration = Duration::from_secs(5);

/// An authenticated server, and a client with a token for it.
#[derive(Debug)]
pub(crate) struct Session {
    pub(super) identity: PublicKey,
    pub(super) greeting: Greeting,
    pub(crate) api: Api,
    pub(super) opened: Instant,
}

impl Session {
    #[crate::compiled_once]
    pub(super) async fn open(
        url: &str,
        chain: &Digest,
        key: &SecretKey,
        roots: Option<&Roots>,
    ) -> Result<Self, AskError> {
        let (identity, greeting) = greet(url, chain).await?;
        let token = KeyToken::new(identity, greeting.iat.saturating_add(TOKEN_SECONDS));
        let credentials = Credentials::default().with_token(&token.sign(key, chain));
        let token = credentials.map_err(malformed)?.token;

        let pool = if greeting.certificates.is_empty() {
            let roots = roots.cloned().unwrap_or_else(Roots::system);
            ConnectionPool::for_keys(&greeting.url, roots, token)
        } else {
            let decoded = greeting
                .certificates
                .iter()
                .map(|certificate| BASE64_STANDARD.decode(certificate));
            let signed = decoded.collect::<Result<_, _>>().map_err(malformed)?;
            ConnectionPool::for_keys(&greeting.url, Accept::Signed(signed), token)
        };

        Ok(Self {
            identity,
            greeting,
            api: Api::of_pool(pool.map_err(malformed)?, None),
            opened: Instant::now(),
        })
    }

    pub(super) fn is_fresh(&self) -> bool {
        self.opened.elapsed() < SESSION_AGE_MAX
    }
}

/// Returns a pool that accepts any certificate, and therefore has no credentials.
pub(super) fn anonymous(url: &str) -> Result<ConnectionPool, AskError> {
    ConnectionPool::for_keys(url, Accept::Any, None).map_err(malformed)
}

async fn greet(url: &str, chain: &Digest) -> Result<(PublicKey, Greeting), AskError> {
    let nonce = random_bytes().map(Digest);
    let nonce = nonce.map_err(|_| AskError::Broken("the system provides no randomness".into()))?;

    let api = Api::of_pool(anonymous(url)?, None);
    let path = format!("/v1/identity?nonce={nonce}");
    let SignedGreeting { greeting, .. } = api.get(&path, REQUEST_LIMIT).await?;

    let invalid = |error| {
        if error == StatementError::OtherChain {
            other_ledger()
        } else {
            false_greeting(error)
        }
    };
    let parsed = Unverified::<Greeting>::parse(&greeting, chain).map_err(invalid)?;
    parsed.verify().map_err(invalid)?;

    if parsed.claims.nonce != nonce {
        return Err(false_greeting("answers another challenge"));
    }
    if host_of(&parsed.claims.url).is_none() {
        return Err(false_greeting("has no valid https:// address"));
    }

    Ok((parsed.issuer, parsed.claims))
}

/// `flaw` completes the sentence "the greeting …".
fn false_greeting(flaw: impl std::fmt::Display) -> AskError {
    let help = "check that the address is a member's, and that no proxy caches its responses";
    AskError::Problem(Problem::new(
        421,
        ProblemCode::FalseGreeting,
        format!("the greeting {flaw}"),
        help,
    ))
}

#[derive(Debug)]
enum Accept {
    Any,
    /// Exactly these certificates, whatever their names and dates.
    Signed(Vec<Vec<u8>>),
}

impl ServerCheck for Accept {
    fn describe(&self) -> String {
        "the certificates that the member has signed".into()
    }

    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: UnixTime,
    ) -> Result<(), rustls::Error> {
        match self {
            Self::Signed(all) if all.iter().all(|signed| signed[..] != leaf[..]) => {
                Err(CertificateError::ApplicationVerificationFailure.into())
            }
            Self::Signed(_) | Self::Any => Ok(()),
        }
    }
}
