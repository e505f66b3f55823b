//! The errors for callers who lack a credential or a right. None of them repeats a secret or a key.

use std::time::{Duration, SystemTime};

use consortium_crypto::PublicKey;

use super::grant::{Grant, Identity};
use super::show_time;
use crate::{Problem, ProblemCode};

const ASK_FOR_TOKEN: &str = "Ask this member's operator for a token from `consortium token add`, \
    and send it as `Authorization: Bearer SECRET`. A token is valid at one member only.";
const ASK_FOR_SCOPES: &str = "Ask the operator of the key's own member to run `consortium client \
    allow NAME --reads PREFIXES --writes PREFIXES`.";

/// Marks a response as a rejection that must be logged, and gives the reason.
#[derive(Clone)]
pub(in crate::server) struct Rejection(pub(in crate::server) String);

/// Returns whether `problem` rejects a credential or a signature, or denies a right. A withheld
/// proof does not count, because clients ask for one routinely before they write.
pub(in crate::server) fn is_rejection(problem: &Problem) -> bool {
    let code = &problem.code;
    *code == ProblemCode::RateLimited
        || (matches!(problem.status, 401 | 403) && *code != ProblemCode::ProofWithheld)
}

impl Problem {
    fn unauthenticated(message: impl Into<String>) -> Self {
        Self::new(401, ProblemCode::Unauthenticated, message, ASK_FOR_TOKEN)
    }

    pub(super) fn no_credential() -> Self {
        Self::unauthenticated("this member requires a token or a client certificate")
    }

    pub(super) fn not_bearer() -> Self {
        Self::unauthenticated("the Authorization header does not contain a Bearer token")
    }

    pub(super) fn unknown_token() -> Self {
        Self::unauthenticated("the token is unknown to this member")
    }

    pub(super) fn unknown_key(key: &PublicKey) -> Self {
        let message = format!(
            "the key {key} has no name on the ledger: it was never added, it was revoked, or its \
             company is not a member"
        );
        let help = "A member names a client with `consortium client add NAME --reads all`, and \
                    the members admit a company with `consortium member invite`.";
        Self::new(401, ProblemCode::Unauthenticated, message, help)
    }

    /// `flaw` completes the sentence "the token …".
    pub(super) fn bad_key_token(flaw: impl std::fmt::Display) -> Self {
        let help = "Create a token for this member with `consortium token sign`.";
        Self::new(
            401,
            ProblemCode::Unauthenticated,
            format!("the token {flaw}"),
            help,
        )
    }

    /// Ends a stream or an upload, which the holder of the key can start again.
    pub(super) fn key_token_ended() -> Self {
        let help = "Sign a new token. Resume a stream with Last-Event-ID or ?from=.";
        Self::new(503, ProblemCode::Closing, "the token has expired", help)
    }

    pub(super) fn keys_disabled() -> Self {
        let message = "this member does not accept the ledger's keys";
        let help = "Ask its operator to set api_ledger_keys = true, or for a token.";
        Self::new(404, ProblemCode::NotFound, message, help)
    }

    pub(super) fn keys_suspended() -> Self {
        let message = "this server accepts no keys now: it is catching up, or is not a member";
        let help = "Use the address of another member, or try again later.";
        Self::new(503, ProblemCode::NotReady, message, help).retry_after(1_000)
    }

    pub(super) fn unknown_certificate(identities: &[Identity]) -> Self {
        let name = match identities.first() {
            Some(Identity::Certificate(name)) => name,
            Some(Identity::Token(_) | Identity::Key(_)) | None => "",
        };
        let name: String = name.chars().take(80).collect();
        let message = format!("the client certificate's name {name:?} is unknown to this member");
        let help = "Ask this member's operator to run `consortium token add NAME --may SCOPES \
                    --client-certificate CERTIFICATE_NAME`.";
        Self::new(401, ProblemCode::Unauthenticated, message, help)
    }

    pub(super) fn revoked_token(grant: &Grant) -> Self {
        if grant.credential.identity.is_key() {
            let message = format!("the key of '{}' has no scopes", grant.name);
            return Self::new(401, ProblemCode::Unauthenticated, message, ASK_FOR_SCOPES);
        }

        Self::unauthenticated(format!("the token '{}' was revoked", grant.name))
    }

    pub(super) fn expired_token(grant: &Grant, at: SystemTime) -> Self {
        let name = &grant.name;
        let at = show_time(at);
        Self::unauthenticated(format!("the token '{name}' expired at {at}"))
    }

    /// Ends a stream or an upload whose rights may have changed. The client can start it again.
    pub(super) fn changed_token(grant: &Grant) -> Self {
        let message = format!("the rights of the token '{}' have changed", grant.name);
        let help = "Send the request again. Resume a stream with Last-Event-ID or ?from=.";
        Self::new(503, ProblemCode::Closing, message, help).retry_after(1_000)
    }

    /// `needed` completes the sentence "this request needs …".
    pub(super) fn forbidden(grant: &Grant, needed: &str) -> Self {
        let name = &grant.name;
        let scopes = &grant.credential.scopes;
        if grant.credential.identity.is_key() {
            let message = format!("this request needs {needed}, but '{name}' has only {scopes}");
            return Self::new(403, ProblemCode::Forbidden, message, ASK_FOR_SCOPES);
        }

        let message =
            format!("this request needs {needed}, but the token '{name}' has only {scopes}");
        let help = "Ask this member's operator for a token with that scope.";
        Self::new(403, ProblemCode::Forbidden, message, help)
    }

    pub(super) fn no_signer(name: &str) -> Self {
        let message = format!("this member cannot read the key for sign-as:{name}");
        let help = "Ask this member's operator to check its log output.";
        Self::new(403, ProblemCode::Forbidden, message, help)
    }

    pub(in crate::server) fn unregistered_signer(name: &str) -> Self {
        let message = format!(
            "the key for sign-as:{name} is not registered as this member's client '{name}'"
        );
        let help = "Ask this member's operator to run `consortium client add NAME`, and then to \
                    create the token again.";
        Self::new(403, ProblemCode::Forbidden, message, help)
    }

    /// `proof` names the proof, as the subject of a sentence.
    pub(in crate::server) fn proof_withheld(proof: &str) -> Self {
        let message = format!("{proof} would show other keys, so it needs the scope read");
        let help = "Repeat the request without asking for a proof and compare the answers of \
                    several members, or ask the operator for a token with the scope read.";
        Self::new(403, ProblemCode::ProofWithheld, message, help)
    }

    pub(in crate::server) fn not_certified_yet() -> Self {
        let message = "this member cannot show the transaction until it is durable";
        let help = "Do not submit the operation again. Repeat this request shortly.";
        Self::new(503, ProblemCode::NotReady, message, help).retry_after(1_000)
    }

    pub(super) fn rate_limited(grant: &Grant, wait: Duration) -> Self {
        let name = &grant.name;
        let rate = grant.credential.rate.map_or(0, u32::from);
        let holder = if grant.credential.identity.is_key() {
            "the company of"
        } else {
            "the token"
        };

        let message =
            format!("{holder} '{name}' is limited to {rate} requests or transactions per second");
        let help = "The request had no effect. Send it again after the time in Retry-After.";
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        Self::new(429, ProblemCode::RateLimited, message, help)
            .retry_after(wait_ms.saturating_add(1))
    }

    pub(in crate::server) fn tls_required() -> Self {
        let message = "this port expects HTTPS, but the request was plain HTTP";
        let help = "Use an address that starts with https://. If the request contained a token, \
                    that token was sent unencrypted.";
        Self::new(400, ProblemCode::TlsRequired, message, help)
    }
}
