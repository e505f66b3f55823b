//! Signs people in at the company's OpenID Connect provider, with the code flow and PKCE.
//!
//! The provider's description and keys are fetched again after a minute, so that the desk starts
//! while the provider is down, and follows a change of its keys. Redirects are not followed.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::iter::successors;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use consortium_keyfiles::trust::{Trust, client_config};
use consortium_storage::ProxyConnector;
use consortium_util::text_file;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use openidconnect::core::{
    CoreAuthPrompt, CoreAuthenticationFlow, CoreClient, CoreClientAuthMethod,
    CoreErrorResponseType, CoreGenderClaim, CoreJsonWebKey, CoreJweContentEncryptionAlgorithm,
    CoreJwsSigningAlgorithm, CoreProviderMetadata, CoreTokenResponse,
};
use openidconnect::{
    AdditionalClaims, AsyncHttpClient, AuthType, AuthorizationCode, ClaimsVerificationError,
    ClientId, ClientSecret, CsrfToken, EndpointMaybeSet, EndpointNotSet, EndpointSet, HttpRequest,
    HttpResponse, IdToken, IdTokenClaims, IssuerUrl, Nonce, OAuth2TokenResponse, PkceCodeChallenge,
    PkceCodeVerifier, RedirectUrl, RequestTokenError, Scope, TokenResponse, UserInfoClaims,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use url::Url;

use super::caller::provider_subject;
use crate::config::{ProviderConfig, is_protected};

const RESPONSE_TIME_MAX: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const SECRET_BYTES_MAX: u64 = 4096;
const METADATA_AGE_MAX: Duration = Duration::from_secs(60);
const SUPPORTED_ALGORITHMS: &str =
    "RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA, HS256, HS384 and HS512";

type RelyingParty = CoreClient<
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;
type TokenWithAllClaims = IdToken<
    OtherClaims,
    CoreGenderClaim,
    CoreJweContentEncryptionAlgorithm,
    CoreJwsSigningAlgorithm,
>;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct OtherClaims(BTreeMap<String, Value>);

impl AdditionalClaims for OtherClaims {}

/// The secrets of a sign-in that has begun. The browser keeps them in an encrypted cookie, so
/// that strangers cannot fill the desk's memory.
#[derive(Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub(crate) state: String,
    nonce: String,
    verifier: String,
}

/// The provider's claims about a person.
pub(crate) struct Claims {
    pub(crate) subject: String,
    pub(crate) name: String,
    pub(crate) public_name: Option<String>,
    pub(crate) groups: Vec<String>,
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
    http: Client<HttpsConnector<ProxyConnector>, Full<Bytes>>,
    metadata: Mutex<Option<(Instant, CoreProviderMetadata)>>,
    is_client_refused: AtomicBool,
    /// Whether an exchange has failed in a way that [`Self::check`] must look into.
    is_exchange_in_doubt: AtomicBool,
    /// Whether the last ID token had already expired when the provider sent it.
    was_token_expired: AtomicBool,
}

impl Provider {
    /// Checks that the client's secret is readable, without contacting the provider.
    pub(crate) fn new(config: ProviderConfig, callback: String) -> io::Result<Self> {
        let mut sockets = HttpConnector::new();
        sockets.enforce_http(false);
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(client_config(Trust::system(), None))
            .https_or_http()
            .enable_http1()
            .wrap_connector(ProxyConnector::new(sockets));

        let mut builder = Client::builder(TokioExecutor::new());
        let provider = Self {
            config,
            callback,
            http: builder.pool_max_idle_per_host(0).build(connector),
            metadata: Mutex::default(),
            is_client_refused: AtomicBool::new(false),
            is_exchange_in_doubt: AtomicBool::new(false),
            was_token_expired: AtomicBool::new(false),
        };
        provider.secret()?;
        Ok(provider)
    }

    /// Fails if people cannot sign in, as far as the desk can tell without one of them.
    pub(crate) async fn check(&self) -> Result<(), String> {
        if self.is_client_refused.load(Ordering::Relaxed) {
            return Err("it refused the desk's client id or secret at the last sign-in".into());
        }
        if self.was_token_expired.load(Ordering::Relaxed) {
            return Err(
                "its last ID token had expired, so its clock or the desk's is wrong".into(),
            );
        }
        self.begin(false).await?;
        if !self.is_exchange_in_doubt.load(Ordering::Relaxed) {
            return Ok(());
        }

        // A stranger can cause a failure with a malformed code, so only a failure with a code of
        // our own counts. A provider that works rejects it as an invalid grant.
        let party = self.relying_party(METADATA_AGE_MAX).await?;
        let code = CsrfToken::new_random().into_secret();
        let (_, verifier) = PkceCodeChallenge::new_random_sha256();
        if let Err(error) = self.exchange(&party, code, verifier).await
            && error.is_general
        {
            return Err(format!("it issues no tokens: {}", error.reason));
        }
        self.is_exchange_in_doubt.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the address to which the browser must go. With `asks_again`, the provider does not
    /// rely on the session that it may still have with this browser.
    pub(crate) async fn begin(&self, asks_again: bool) -> Result<(Url, Attempt), String> {
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let scopes = self.config.scopes.iter().cloned().map(Scope::new);

        let party = self.relying_party(METADATA_AGE_MAX).await?;
        let flow = CoreAuthenticationFlow::AuthorizationCode;
        let mut request = party
            .authorize_url(flow, CsrfToken::new_random, Nonce::new_random)
            .add_scopes(scopes)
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
    pub(crate) async fn finish(&self, attempt: Attempt, code: String) -> Result<Claims, String> {
        let party = self.relying_party(METADATA_AGE_MAX).await?;

        let verifier = PkceCodeVerifier::new(attempt.verifier);
        let tokens = self.exchange(&party, code, verifier).await;
        let is_refused = tokens.as_ref().is_err_and(|error| error.is_client_refused);
        self.is_client_refused.store(is_refused, Ordering::Relaxed);
        if tokens.is_ok() {
            self.is_exchange_in_doubt.store(false, Ordering::Relaxed);
        } else if tokens.as_ref().is_err_and(|error| error.is_general) {
            self.is_exchange_in_doubt.store(true, Ordering::Relaxed);
        }
        let tokens = tokens.map_err(|error| error.reason)?;

        let token = tokens.id_token().ok_or("it has sent no ID token")?;
        let token = token.to_string().parse::<TokenWithAllClaims>();
        let token = token.map_err(|error| causes(&error))?;

        // Neither this library nor ring implements the curve P-521.
        if let Ok(CoreJwsSigningAlgorithm::EcdsaP521Sha512) = token.signing_alg() {
            return Err(format!(
                "it signs ID tokens with ES512, which the desk cannot verify. Set the provider to \
                 use one of {SUPPORTED_ALGORITHMS} for this client"
            ));
        }

        let nonce = Nonce::new(attempt.nonce);
        let verified = match self.verify(&party, &token, &nonce) {
            Ok(verified) => verified,
            // The provider may have begun to sign with a new key.
            Err(_) => self.verify(&self.relying_party(Duration::ZERO).await?, &token, &nonce)?,
        };
        let subject = verified.subject().clone();
        let mut claims = as_object(verified);

        // Some providers put the person's details only into the response of this endpoint.
        let wanted = [&self.config.groups_claim].into_iter();
        let mut wanted = wanted.chain(&self.config.public_name_claim);
        if wanted.any(|name| claim(&claims, name).is_none())
            && let Ok(request) =
                party.user_info(tokens.access_token().clone(), Some(subject.clone()))
        {
            let details: Result<UserInfoClaims<OtherClaims, CoreGenderClaim>, _> =
                request.request_async(self).await;
            claims.extend(as_object(&details.map_err(|error| causes(&error))?));
        }

        let elsewhere = claims.get("_claim_names");
        if elsewhere.is_some_and(|names| names.get(self.config.groups_claim.as_str()).is_some()) {
            tracing::warn!(
                "the provider has left out the person's groups, as Entra ID does if there are too \
                 many (group overage). Assign application roles, and set groups_claim = \"roles\""
            );
        }

        let text = |name: &str| text_of(claim(&claims, name)?);
        let name = ["name", "preferred_username", "email"]
            .into_iter()
            .find_map(text);
        Ok(Claims {
            subject: provider_subject(&self.config.issuer, &subject),
            name: name.unwrap_or_else(|| subject.to_string()),
            public_name: self.config.public_name_claim.as_deref().and_then(text),
            groups: groups_in(&claims, &self.config.groups_claim),
        })
    }

    async fn exchange(
        &self,
        party: &RelyingParty,
        code: String,
        verifier: PkceCodeVerifier,
    ) -> Result<CoreTokenResponse, ExchangeError> {
        let request = party.exchange_code(AuthorizationCode::new(code));
        let request = request.map_err(|error| ExchangeError {
            reason: causes(&error),
            is_client_refused: false,
            is_general: true,
        })?;

        let request = request.set_pkce_verifier(verifier);
        request.request_async(self).await.map_err(|error| {
            let has_code = |code: CoreErrorResponseType| {
                matches!(&error, RequestTokenError::ServerResponse(response)
                    if *response.error() == code)
            };
            ExchangeError {
                reason: causes(&error),
                is_client_refused: has_code(CoreErrorResponseType::InvalidClient),
                is_general: matches!(&error, RequestTokenError::Request(_))
                    || has_code(CoreErrorResponseType::InvalidClient)
                    || has_code(CoreErrorResponseType::UnauthorizedClient),
            }
        })
    }

    fn verify<'t>(
        &self,
        party: &RelyingParty,
        token: &'t TokenWithAllClaims,
        nonce: &Nonce,
    ) -> Result<&'t IdTokenClaims<OtherClaims, CoreGenderClaim>, String> {
        let verifier = party.id_token_verifier();
        let verifier = verifier.set_other_audience_verifier_fn(|_| true);
        let claims = token.claims::<CoreJsonWebKey, _>(&verifier, nonce);
        let is_expired = matches!(&claims, Err(ClaimsVerificationError::Expired(_)));
        self.was_token_expired.store(is_expired, Ordering::Relaxed);
        let claims = claims.map_err(|error| causes(&error))?;

        // A token may have further audiences, as those of ZITADEL do, if it was issued to us.
        let holder = claims.authorized_party().map(|id| id.as_str());
        if claims.audiences().len() > 1 && holder != Some(&self.config.client_id) {
            return Err("its ID token was issued to another client".into());
        }
        Ok(claims)
    }

    async fn relying_party(&self, age_max: Duration) -> Result<RelyingParty, String> {
        let metadata = self.metadata(age_max).await?;
        let methods = metadata.token_endpoint_auth_methods_supported();
        let wants_secret_in_body = methods.is_some_and(|methods| {
            methods.contains(&CoreClientAuthMethod::ClientSecretPost)
                && !methods.contains(&CoreClientAuthMethod::ClientSecretBasic)
        });

        let id = ClientId::new(self.config.client_id.clone());
        let secret = self.secret().map_err(|error| causes(&error))?;
        let callback = RedirectUrl::new(self.callback.clone()).map_err(|error| causes(&error))?;
        let mut party = CoreClient::from_provider_metadata(metadata, id, secret);
        if wants_secret_in_body {
            party = party.set_auth_type(AuthType::RequestBody);
        }
        Ok(party.set_redirect_uri(callback))
    }

    async fn metadata(&self, age_max: Duration) -> Result<CoreProviderMetadata, String> {
        // Callers take turns, so that strangers cannot make the desk flood the provider. The limit
        // includes that wait, because a provider that hangs would delay each caller in turn.
        let lookup = async {
            let mut cached = self.metadata.lock().await;
            if let Some((fetched, metadata)) = &*cached
                && fetched.elapsed() < age_max
            {
                return Ok(metadata.clone());
            }

            let issuer = IssuerUrl::new(self.config.issuer.clone());
            let issuer = issuer.map_err(|error| causes(&error))?;
            let metadata = CoreProviderMetadata::discover_async(issuer, self).await;
            let metadata = metadata.map_err(|error| causes(&error))?;
            *cached = Some((Instant::now(), metadata.clone()));
            Ok(metadata)
        };

        let outcome = timeout(RESPONSE_TIME_MAX, lookup).await;
        outcome.unwrap_or_else(|_| Err("it does not respond".into()))
    }

    /// Reads the secret for each sign-in, so that it can be replaced without a restart.
    fn secret(&self) -> io::Result<Option<ClientSecret>> {
        let Some(path) = &self.config.client_secret_file else {
            return Ok(None);
        };
        let text = text_file::read(path, SECRET_BYTES_MAX).map_err(io::Error::other)?;
        Ok(Some(ClientSecret::new(text.trim().to_owned())))
    }

    async fn send(&self, request: HttpRequest) -> io::Result<HttpResponse> {
        // The provider's description names the other addresses, which get secrets too.
        if !Url::parse(&request.uri().to_string()).is_ok_and(|url| is_protected(&url)) {
            return Err(io::Error::other("one of its addresses does not use HTTPS"));
        }

        let exchange = async {
            let response = self.http.request(request.map(Full::from)).await;
            let response = response.map_err(|error| io::Error::other(causes(&error)))?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
            let body = body.map_err(io::Error::other)?.to_bytes();
            if head.status.is_server_error() {
                let text = String::from_utf8_lossy(&body);
                let reason = format!("it has responded with {}: {text:.300}", head.status);
                return Err(io::Error::other(reason));
            }
            Ok(HttpResponse::from_parts(head, without_lifetime(&body)))
        };
        timeout(RESPONSE_TIME_MAX, exchange).await?
    }
}

impl<'c> AsyncHttpClient<'c> for Provider {
    type Error = io::Error;
    type Future = BoxFuture<'c, io::Result<HttpResponse>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(self.send(request))
    }
}

/// Removes `expires_in` from a response with tokens. The desk does not need it, and the library
/// would reject the text that Azure AD v1 sends in place of a number.
fn without_lifetime(body: &[u8]) -> Vec<u8> {
    if let Ok(mut fields) = serde_json::from_slice::<Map<String, Value>>(body)
        && fields.remove("expires_in").is_some()
    {
        return Value::Object(fields).to_string().into_bytes();
    }
    body.to_vec()
}

/// Finds a claim by its name, or else by a path such as `realm_access.roles`.
fn claim<'c>(claims: &'c Map<String, Value>, name: &str) -> Option<&'c Value> {
    if let Some(value) = claims.get(name) {
        return Some(value);
    }
    let (outer, rest) = name.split_once('.')?;
    claim(claims.get(outer)?.as_object()?, rest)
}

fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

fn groups_in(claims: &Map<String, Value>, name: &str) -> Vec<String> {
    match claim(claims, name) {
        Some(Value::Array(groups)) => groups.iter().filter_map(text_of).collect(),
        one => Vec::from_iter(one.and_then(text_of)),
    }
}

fn as_object(claims: &impl Serialize) -> Map<String, Value> {
    match serde_json::to_value(claims) {
        Ok(Value::Object(claims)) => claims,
        Ok(_) | Err(_) => Map::new(),
    }
}

fn causes(error: &(dyn Error + 'static)) -> String {
    let chain = successors(Some(error), |error| (*error).source());
    Vec::from_iter(chain.map(ToString::to_string)).join(": ")
}
