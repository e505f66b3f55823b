//! Signs people in at the company's OpenID Connect provider, with the code flow and PKCE.
//!
//! The provider's description and keys are fetched again after a minute, so that the desk starts
//! while the provider is down, and follows a change of its keys.

mod claims;
mod tokens;
pub(crate) mod transport;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use consortium_util::text_file;
use hyper::header::{ACCEPT, AUTHORIZATION};
use hyper::{Request, StatusCode};
use openidconnect::core::{
    CoreAuthPrompt, CoreAuthenticationFlow, CoreClient, CoreClientAuthMethod,
};
use openidconnect::{
    ClientId, CsrfToken, HttpResponse, IssuerUrl, Nonce, PkceCodeChallenge,
    ProviderMetadataWithLogout, RedirectUrl, Scope,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use url::{Url, form_urlencoded};

use self::claims::Claims;
pub(crate) use self::tokens::Logout;
use self::tokens::{Invalid, Verifier};
use self::transport::{RESPONSE_TIME_MAX, Transport, causes, refusal};
use super::files::Files;
use crate::config::{ProviderConfig, is_protected};
use crate::store::now_s;

/// How long a person may take to sign in at the provider.
pub(crate) const ATTEMPT_LIFETIME: Duration = Duration::from_secs(10 * 60);

const SECRET_BYTES_MAX: u64 = 4096;
const METADATA_AGE_MAX: Duration = Duration::from_secs(60);
/// A logout token may have a new key. Anybody can send one, so the keys are still cached briefly.
const LOGOUT_METADATA_AGE_MAX: Duration = Duration::from_secs(5);

/// The secrets of a sign-in that has begun. The browser keeps them in an encrypted cookie, so
/// that strangers cannot fill the desk's memory.
#[derive(Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub(crate) state: String,
    nonce: String,
    verifier: String,
}

/// The provider's account of a person who has signed in.
pub(crate) struct Account {
    pub(crate) subject: String,
    pub(crate) name: String,
    pub(crate) public_name: Option<String>,
    pub(crate) groups: Vec<String>,
    pub(crate) session: ProviderSession,
}

/// The session at the provider from which a session at the desk has begun.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ProviderSession {
    pub(crate) id: Option<String>,
    /// When the ID token was issued, by the provider's clock.
    pub(crate) issued_s: u64,
    pub(crate) sign_out_url: Option<String>,
}

#[derive(Deserialize)]
struct Tokens {
    access_token: String,
    id_token: String,
}

/// Why the provider has not exchanged a code for tokens.
struct ExchangeError {
    reason: String,
    /// Whether it has rejected the desk's client id or secret.
    is_client_refused: bool,
    /// Whether the error suggests that it would exchange no other code either.
    is_general: bool,
}

pub(crate) struct Provider {
    config: ProviderConfig,
    callback: String,
    /// How the subjects of this provider's people begin.
    subject_start: String,
    transport: Transport,
    metadata: Mutex<Option<(Instant, ProviderMetadataWithLogout)>>,
    is_client_refused: AtomicBool,
    /// Whether an exchange has failed in a way that [`Self::check`] must look into.
    is_exchange_in_doubt: AtomicBool,
    refusals: Mutex<Refusals>,
}

/// The provider's own tokens that the desk has refused. Only a valid one shows that this is over.
#[derive(Default)]
struct Refusals {
    sign_in: Option<String>,
    logout: Option<String>,
    /// When the newest valid logout token was issued. An expired one from before may be a replay.
    logout_issued_s: u64,
}

impl Provider {
    /// Checks that the client's secret is readable, without contacting the provider.
    pub(crate) fn new(config: ProviderConfig, callback: String, files: &Files) -> io::Result<Self> {
        let provider = Self {
            subject_start: files.subject_start(&config.issuer)?,
            config,
            callback,
            transport: Transport::new(),
            metadata: Mutex::default(),
            is_client_refused: AtomicBool::new(false),
            is_exchange_in_doubt: AtomicBool::new(false),
            refusals: Mutex::default(),
        };
        provider.secret()?;
        Ok(provider)
    }

    /// Fails if people cannot sign in or be signed out, as far as the desk can tell.
    pub(crate) async fn check(&self) -> Result<(), String> {
        if self.is_client_refused.load(Ordering::Relaxed) {
            return Err("it refused the desk's client id or secret at the last sign-in".into());
        }
        let refusals = self.refusals.lock().await;
        if let Some(reason) = refusals.sign_in.as_ref().or(refusals.logout.as_ref()) {
            return Err(reason.clone());
        }
        drop(refusals);

        self.secret().map_err(causes)?;
        let (_, attempt) = self.begin(false).await?;
        if !self.is_exchange_in_doubt.load(Ordering::Relaxed) {
            return Ok(());
        }

        // A stranger can cause a failure with a malformed code, so only a failure with a code of
        // our own counts. A provider that works rejects it as an invalid grant.
        let code = CsrfToken::new_random().into_secret();
        if let Err(error) = self.exchange(&attempt, &code).await
            && error.is_general
        {
            return Err(format!("it issues no tokens: {}", error.reason));
        }
        self.is_exchange_in_doubt.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the address to which the browser must go. With `asks_again`, the provider does not
    /// rely on its session with this browser, however recent that is.
    pub(crate) async fn begin(&self, asks_again: bool) -> Result<(Url, Attempt), String> {
        let metadata = self.metadata(METADATA_AGE_MAX).await?;
        let id = ClientId::new(self.config.client_id.clone());
        let callback = RedirectUrl::new(self.callback.clone()).map_err(causes)?;
        let party =
            CoreClient::from_provider_metadata(metadata, id, None).set_redirect_uri(callback);

        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let flow = CoreAuthenticationFlow::AuthorizationCode;
        let mut request = party
            .authorize_url(flow, CsrfToken::new_random, Nonce::new_random)
            .add_scopes(self.config.scopes.iter().cloned().map(Scope::new))
            .set_max_age(Duration::from_secs(self.config.max_age_s.into()))
            .set_pkce_challenge(challenge);
        if asks_again {
            request = request.add_prompt(CoreAuthPrompt::Login);
        }
        let (url, state, nonce) = request.url();
        if !is_protected(&url) {
            return Err("its page for signing in does not use HTTPS".into());
        }

        let attempt = Attempt {
            state: state.into_secret(),
            nonce: nonce.secret().clone(),
            verifier: verifier.into_secret(),
        };
        Ok((url, attempt))
    }

    /// Exchanges the `code` that the browser has brought back, and verifies the provider's token.
    pub(crate) async fn finish(&self, attempt: Attempt, code: String) -> Result<Account, String> {
        let tokens = self.exchange(&attempt, &code).await;
        let is_refused = tokens.as_ref().is_err_and(|error| error.is_client_refused);
        self.is_client_refused.store(is_refused, Ordering::Relaxed);
        if tokens.is_ok() {
            self.is_exchange_in_doubt.store(false, Ordering::Relaxed);
        } else if tokens.as_ref().is_err_and(|error| error.is_general) {
            self.is_exchange_in_doubt.store(true, Ordering::Relaxed);
        }
        let tokens = tokens.map_err(|error| error.reason)?;

        // The provider may have begun to sign with a new key.
        let mut verifier = self.verifier(METADATA_AGE_MAX).await?;
        if verifier.claims(&tokens.id_token) == Err(Invalid::Signature) {
            verifier = self.verifier(Duration::ZERO).await?;
        }
        let age_max_s = u64::from(self.config.max_age_s) + ATTEMPT_LIFETIME.as_secs();
        let token = verifier.id_token(&tokens.id_token, &attempt.nonce, age_max_s);
        match &token {
            Ok(_) => self.refusals.lock().await.sign_in = None,
            Err(fault) if fault.is_general() => {
                self.refusals.lock().await.sign_in = Some(fault.to_string());
            }
            Err(_) => {}
        }
        let token = token.map_err(causes)?;

        let session = ProviderSession {
            id: tokens::text(&token.claims, "sid"),
            issued_s: token.issued_s,
            sign_out_url: self.sign_out_url(&verifier.metadata, &tokens.id_token),
        };
        let claims = self.complete(token.claims, &tokens, &verifier).await?;
        let names = ["name", "preferred_username", "email"];
        let name = names.into_iter().find_map(|name| claims.text(name));
        let public_name_claim = self.config.public_name_claim.as_ref();
        Ok(Account {
            subject: format!("{}{}", self.subject_start, token.subject),
            name: name.unwrap_or(token.subject),
            public_name: public_name_claim.and_then(|name| claims.text(name)),
            groups: claims.groups(&self.config.groups_claim),
            session,
        })
    }

    /// Verifies a logout token, and returns its request with the desk's form of the subject.
    pub(crate) async fn verify_logout(&self, token: &str) -> Result<Logout, String> {
        let verifier = self.verifier(LOGOUT_METADATA_AGE_MAX).await?;
        let logout = verifier.logout_token(token);

        let mut refusals = self.refusals.lock().await;
        if let Some(issued_s) = verifier.genuine_logout_time(token) {
            match &logout {
                Ok(_) => {
                    refusals.logout = None;
                    refusals.logout_issued_s = issued_s.max(refusals.logout_issued_s);
                }
                Err(Invalid::Time) if issued_s <= refusals.logout_issued_s => {}
                Err(fault) => refusals.logout = Some(format!("it cannot sign people out: {fault}")),
            }
        }
        drop(refusals);

        let mut logout = logout.map_err(causes)?;
        if let Some(subject) = &mut logout.subject {
            subject.insert_str(0, &self.subject_start);
        }
        Ok(logout)
    }

    /// The address names no page to return to, because the provider refuses an unregistered one.
    fn sign_out_url(
        &self,
        metadata: &ProviderMetadataWithLogout,
        id_token: &str,
    ) -> Option<String> {
        let endpoint = metadata.additional_metadata().end_session_endpoint.as_ref();
        let mut url = endpoint?.url().clone();
        url.query_pairs_mut()
            .append_pair("id_token_hint", id_token)
            .append_pair("client_id", &self.config.client_id);
        is_protected(&url).then(|| url.into())
    }

    /// Adds the provider's user information if the ID token lacks a claim that the desk uses.
    async fn complete(
        &self,
        in_token: Value,
        tokens: &Tokens,
        verifier: &Verifier,
    ) -> Result<Claims, String> {
        let groups_claim = &self.config.groups_claim;
        if in_token["_claim_names"].get(groups_claim).is_some() {
            tracing::warn!(
                "the provider has left out the person's groups, as Entra ID does if there are too \
                 many (group overage). Assign application roles, and set groups_claim = \"roles\""
            );
        }

        let mut claims = Claims {
            in_token,
            in_details: Value::Null,
        };
        let lacks = |name: &String| claims.get(name).is_none();
        let lacks_groups = lacks(groups_claim);
        if !lacks_groups && !self.config.public_name_claim.iter().any(lacks) {
            return Ok(claims);
        }

        let subject = &claims.in_token["sub"];
        match self.details(subject, tokens, verifier).await {
            Ok(details) => claims.in_details = details,
            Err(reason) if lacks_groups => return Err(reason),
            Err(reason) => tracing::warn!(reason, "cannot ask the provider for a public name"),
        }
        Ok(claims)
    }

    async fn details(
        &self,
        subject: &Value,
        tokens: &Tokens,
        verifier: &Verifier,
    ) -> Result<Value, String> {
        let Some(endpoint) = verifier.metadata.userinfo_endpoint() else {
            return Ok(Value::Null);
        };
        let request = Request::get(endpoint.as_str())
            .header(ACCEPT, "application/json")
            .header(AUTHORIZATION, format!("Bearer {}", tokens.access_token))
            .body(Vec::new())
            .map_err(causes)?;
        let response = self.transport.send(request).await.map_err(causes)?;
        if response.status() != StatusCode::OK {
            return Err(refusal(&response, &[&tokens.access_token]));
        }

        // The response is either plain JSON or a signed token.
        let text = String::from_utf8_lossy(response.body());
        let details = serde_json::from_str(&text).or_else(|_| verifier.claims(&text));
        let details = details.map_err(causes)?;
        if details["sub"] != *subject {
            return Err("its user information is about another person".into());
        }
        Ok(details)
    }

    async fn exchange(&self, attempt: &Attempt, code: &str) -> Result<Tokens, ExchangeError> {
        let general = |reason| ExchangeError {
            reason,
            is_client_refused: false,
            is_general: true,
        };
        let response = self.request_tokens(attempt, code).await.map_err(general)?;
        let status = response.status();
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if status == StatusCode::OK {
            let tokens = serde_json::from_value(body);
            return tokens.map_err(|_| general("it has sent no ID token".into()));
        }

        let is_general = match body["error"].as_str() {
            Some("invalid_client" | "unauthorized_client") => true,
            Some("invalid_grant") => false,
            // Only the status tells that Auth0 has refused the secret.
            _ => status == StatusCode::UNAUTHORIZED || status.is_server_error(),
        };
        let secret = self.secret().ok().flatten().unwrap_or_default();
        let header = basic_credentials(&self.config.client_id, &secret);
        Err(ExchangeError {
            reason: refusal(&response, &[&header, &secret]),
            is_client_refused: body["error"] == "invalid_client",
            is_general,
        })
    }

    /// The library's own request would parse the ID token, which [`tokens`] must do instead.
    async fn request_tokens(&self, attempt: &Attempt, code: &str) -> Result<HttpResponse, String> {
        let metadata = self.metadata(METADATA_AGE_MAX).await?;
        let endpoint = metadata
            .token_endpoint()
            .ok_or("it has no token endpoint")?;
        let methods = metadata.token_endpoint_auth_methods_supported();
        let wants_secret_in_body = methods.is_some_and(|methods| {
            methods.contains(&CoreClientAuthMethod::ClientSecretPost)
                && !methods.contains(&CoreClientAuthMethod::ClientSecretBasic)
        });

        let mut request = Request::post(endpoint.as_str());
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", &attempt.verifier),
            ("redirect_uri", &self.callback),
        ];

        let id = self.config.client_id.as_str();
        let secret = self.secret().map_err(causes)?;
        match secret.as_deref() {
            None => form.push(("client_id", id)),
            Some(secret) if wants_secret_in_body => {
                form.extend([("client_id", id), ("client_secret", secret)]);
            }
            Some(secret) => request = request.header(AUTHORIZATION, basic_credentials(id, secret)),
        }

        self.transport.send_form(request, &form).await
    }

    async fn verifier(&self, age_max: Duration) -> Result<Verifier, String> {
        Ok(Verifier {
            metadata: self.metadata(age_max).await?,
            client_id: self.config.client_id.clone(),
            secret: self.secret().map_err(causes)?,
            now_s: now_s(),
        })
    }

    async fn metadata(&self, age_max: Duration) -> Result<ProviderMetadataWithLogout, String> {
        // Callers take turns, so that strangers cannot make the desk flood the provider. The limit
        // includes that wait, because a provider that hangs would delay each caller in turn.
        let lookup = async {
            let mut cached = self.metadata.lock().await;
            if let Some((fetched, metadata)) = &*cached
                && fetched.elapsed() < age_max
            {
                return Ok(metadata.clone());
            }

            let issuer = IssuerUrl::new(self.config.issuer.clone()).map_err(causes)?;
            let discovery = ProviderMetadataWithLogout::discover_async(issuer, &self.transport);
            let metadata = discovery.await.map_err(causes)?;
            *cached = Some((Instant::now(), metadata.clone()));
            Ok(metadata)
        };

        let outcome = timeout(RESPONSE_TIME_MAX, lookup).await;
        outcome.unwrap_or_else(|_| Err("it does not respond".into()))
    }

    /// Reads the secret for each sign-in, so that it can be replaced without a restart.
    fn secret(&self) -> io::Result<Option<String>> {
        let Some(path) = &self.config.client_secret_file else {
            return Ok(None);
        };
        let text = text_file::read(path, SECRET_BYTES_MAX).map_err(io::Error::other)?;
        Ok(Some(text.trim().to_owned()))
    }
}

/// Unlike ordinary Basic authentication, OAuth escapes both parts first (RFC 6749, section 2.3.1).
fn basic_credentials(id: &str, secret: &str) -> String {
    let escape = |text: &str| String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
    let pair = format!("{}:{}", escape(id), escape(secret));
    format!("Basic {}", BASE64_STANDARD.encode(pair))
}
