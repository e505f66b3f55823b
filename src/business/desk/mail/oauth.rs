//! Authenticates at the mail server with an OAuth access token (XOAUTH2).
//!
//! Microsoft 365 issues the token for the client's credentials, and Google for a refresh token.
//! Both expect the client's secret in the request's body.

use std::path::Path;
use std::time::Duration;

use consortium_util::text_file;
use hyper::Request;
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::AsyncSmtpConnection;
use lettre::transport::smtp::commands::Auth;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::settings::OauthConfig;
use super::smtp::Failure;
use crate::access::provider::transport::{Transport, refusal, without_secrets};

/// A token is renewed halfway through its lifetime, and at least this often.
const USE_TIME_MAX: Duration = Duration::from_hours(1);
/// The code of a response that asks for more input (RFC 4954).
const CHALLENGE: u16 = 334;

pub(super) struct Oauth<'a> {
    config: &'a OauthConfig,
    transport: Transport,
    /// The token that the mail server has last accepted.
    token: Mutex<Option<Token>>,
}

/// The reason names the way to the provider, which can differ from that to the mail server.
#[derive(Debug, thiserror::Error)]
#[error("cannot get a token from {url}: {reason}")]
pub(super) struct NoToken {
    url: String,
    reason: String,
}

struct Token {
    secret: String,
    renewal: Instant,
}

impl<'a> Oauth<'a> {
    pub(super) fn new(config: &'a OauthConfig) -> Self {
        Self {
            config,
            transport: Transport::new(),
            token: Mutex::default(),
        }
    }

    pub(super) async fn authenticate(
        &self,
        smtp: &mut AsyncSmtpConnection,
        user: &str,
    ) -> Result<(), Failure> {
        let mut accepted = self.token.lock().await;
        let token = match accepted.take() {
            Some(token) if Instant::now() < token.renewal => token,
            Some(_) | None => self.request_token().await.map_err(|reason| NoToken {
                url: self.config.token_url.to_string(),
                reason,
            })?,
        };

        let login = Credentials::new(user.to_owned(), token.secret.clone());
        let command = Auth::new(Mechanism::Xoauth2, login, None)?;
        let line = command.to_string();
        let encoded = line.split_whitespace().last().unwrap_or_default();
        let hide = |error: SmtpError| without_secrets(error.to_string(), &[encoded, &token.secret]);
        if smtp
            .command(command)
            .await
            .map_err(hide)?
            .has_code(CHALLENGE)
        {
            // Google refuses a token with a challenge, and gives the reason after an empty line.
            smtp.command("\r\n").await.map_err(hide)?;
            return Err("the server has not accepted the token".into());
        }
        *accepted = Some(token);
        Ok(())
    }

    async fn request_token(&self) -> Result<Token, String> {
        let config = self.config;
        let client_secret = read_secret(&config.client_secret_file)?;
        let mut refresh_token = String::new();
        let mut form = vec![
            ("client_id", config.client_id.as_str()),
            ("client_secret", &client_secret),
        ];
        form.extend(config.scope.as_deref().map(|scope| ("scope", scope)));
        if let Some(file) = &config.refresh_token_file {
            refresh_token = read_secret(file)?;
            form.push(("grant_type", "refresh_token"));
            form.push(("refresh_token", &refresh_token));
        } else {
            form.push(("grant_type", "client_credentials"));
        }

        let request = Request::post(config.token_url.as_str());
        let response = self.transport.send_form(request, &form).await?;
        if !response.status().is_success() {
            return Err(refusal(&response, &[&client_secret, &refresh_token]));
        }

        // No error may quote this body.
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let secret = body["access_token"].as_str().ok_or("it has sent none")?;
        let lifetime = Duration::from_secs(body["expires_in"].as_u64().unwrap_or_default());
        Ok(Token {
            secret: secret.to_owned(),
            renewal: Instant::now() + USE_TIME_MAX.min(lifetime / 2),
        })
    }
}

/// Reads the file each time, so that the operator can replace a secret without a restart.
pub(super) fn read_secret(path: &Path) -> Result<String, String> {
    let text = text_file::read(path, text_file::BYTES_MAX).map_err(|error| error.to_string())?;
    Ok(text.trim().to_owned())
}
