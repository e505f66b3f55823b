//! Errors that mean that the client has no access to a member.
//!
//! A *denial* is a rejected token, a TLS handshake that failed because of a certificate, or a
//! request that a proxy does not pass on, for example because it is too large.
//!
//! Repeating the request cannot help, so an operation does not ask that member again. But a denial
//! says nothing about the request or about the other members, and a faulty member can send one at
//! will. It therefore neither counts as a rejection nor shortens the wait for other members. An
//! operation fails with a denial only when every member has denied it. The exception is a read
//! that the caller can do without, for which see [`exceeds_scopes`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use consortium_api::{Problem, ProblemCode};
use consortium_committee::Sizes;
use rustls::{AlertDescription, CertificateError, InvalidMessage};

use crate::{AskError, ClientError};

/// The status of a [`ProblemCode::TlsFailed`] problem, for which no response exists. nginx logs the
/// same number for a certificate error.
const TLS_STATUS: u16 = 495;
/// The most characters that are quoted from one member's explanation.
const QUOTED_MAX: usize = 400;

impl AskError {
    /// Returns whether the member rejected the client's credentials, or TLS failed in a way that a
    /// retry cannot fix. The error is then a [`Problem`] that names the member and the cause. Its
    /// code is `unauthenticated`, `forbidden`, `proxy_unauthorized`, `proxy_forbidden` or
    /// `tls_failed`. A request that exceeds a proxy's body limit is also denied, with the code
    /// `proxy_too_large`.
    pub fn is_access_denied(&self) -> bool {
        matches!(self, Self::Problem(problem) if is_denial(problem))
    }

    /// Returns whether this is a rejection, as opposed to a temporary failure or a denial of
    /// access. A lagging member may wrongly reject a request for something that it does not have.
    pub fn is_rejection(&self) -> bool {
        matches!(self, Self::Problem(problem) if problem.status >= 400 && !problem.passes())
            && !self.is_access_denied()
    }

    /// Returns whether enough members withheld a proof because the token may not read every key.
    pub fn is_proof_withheld(&self) -> bool {
        self.has_code(ProblemCode::ProofWithheld)
    }

    /// Returns whether enough members refused a query or its proof because of the token's scopes.
    pub fn is_beyond_scopes(&self) -> bool {
        self.is_proof_withheld()
            || self.has_code(ProblemCode::Forbidden)
            || self.has_code(ProblemCode::MostlyForbidden)
    }

    /// Returns the error of a request that all members failed, given one error for each member.
    pub fn of_all(errors: impl IntoIterator<Item = Self>) -> Self {
        let mut denials = Denials::default();
        let mut count = 0;
        let mut other = None;
        for error in errors {
            count += 1;
            // An error response says more about the cause than a failed connection does.
            if !denials.note(&error) && !matches!(other, Some(Self::Problem(_))) {
                other = Some(error);
            }
        }

        denials.conclude(count, other)
    }
}

impl ClientError {
    /// Returns whether every member denied access, see [`AskError::is_access_denied`].
    pub fn is_access_denied(&self) -> bool {
        matches!(self, Self::Refused { problem } if is_denial(problem))
    }
}

pub(crate) fn is_denial(problem: &Problem) -> bool {
    let codes = [
        ProblemCode::Unauthenticated,
        ProblemCode::Forbidden,
        ProblemCode::ProxyUnauthorized,
        ProblemCode::ProxyForbidden,
        ProblemCode::ProxyTooLarge,
        ProblemCode::TlsFailed,
    ];
    codes.contains(&problem.code)
}

/// Returns whether the only ones of the `listed` members that have not forbidden a read could all
/// be faulty. A write with a narrow token then continues without that read, such as that of the
/// rulebook, because one member that is down could otherwise stop it.
pub(crate) fn exceeds_scopes(errors: &[AskError], listed: usize) -> bool {
    let forbidden = errors
        .iter()
        .filter(|error| error.has_code(ProblemCode::Forbidden));
    forbidden.count() + Sizes::of(listed.max(1)).f >= listed
}

/// Marks the `error` of a read that [`exceeds_scopes`]. It stays temporary, because the token of a
/// missing member may have wider scopes.
pub(crate) fn mostly_forbidden(error: &AskError) -> AskError {
    let help = "use credentials with wider scopes, or wait for the members that are missing";
    AskError::Problem(Problem::new(
        503,
        ProblemCode::MostlyForbidden,
        error.to_string(),
        help,
    ))
}

/// The denials that one operation has received, at most one from each member.
#[derive(Debug, Default)]
pub(crate) struct Denials(Vec<Problem>);

impl Denials {
    /// Records `error` if it is a denial, and returns whether it is.
    pub(crate) fn note(&mut self, error: &AskError) -> bool {
        if let AskError::Problem(problem) = error
            && is_denial(problem)
        {
            self.0.push(problem.clone());
            return true;
        }
        false
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns one problem that names each member and cause, once `listed` members have denied.
    pub(crate) fn of_all(&self, listed: usize) -> Option<Problem> {
        if self.0.len() < listed {
            return None;
        }
        let first = self.0.first()?;

        let mut helps: Vec<&str> = Vec::new();
        for problem in &self.0 {
            if !helps.contains(&&*problem.help) {
                helps.push(&problem.help);
            }
        }

        Some(Problem {
            message: self.causes(),
            help: Cow::Owned(helps.join(". Also ")),
            ..first.clone()
        })
    }

    /// Appends the denials, if there are any, to the `reason` why the other members failed.
    pub(crate) fn after(&self, reason: &str) -> String {
        if self.0.is_empty() {
            return reason.to_owned();
        }
        format!("{reason}; {}", self.causes())
    }

    /// Returns the error of a request that none of the `listed` members served. `other` is the most
    /// informative error that is not a denial.
    pub(crate) fn conclude(&self, listed: usize, other: Option<AskError>) -> AskError {
        if let Some(problem) = self.of_all(listed) {
            return AskError::Problem(problem);
        }

        match other.unwrap_or(AskError::Silent) {
            error @ (AskError::Broken(_) | AskError::Silent) if !self.0.is_empty() => {
                AskError::Broken(self.after(&error.to_string()))
            }
            error @ (AskError::Broken(_)
            | AskError::Silent
            | AskError::Problem(_)
            | AskError::Malformed(_)) => error,
        }
    }

    /// Lists each cause once, after the addresses of the members that gave it.
    fn causes(&self) -> String {
        let mut causes: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for Problem { message, .. } in &self.0 {
            // An address contains no space. A custom transport may not name the member.
            let (member, cause) = message.split_once(": ").unwrap_or(("a member", message));
            causes.entry(cause).or_default().insert(member);
        }

        let lines = causes
            .into_iter()
            .map(|(cause, members)| format!("{}: {cause}", Vec::from_iter(members).join(", ")));
        Vec::from_iter(lines).join("; ")
    }
}

/// Returns the denial for a response from the member at `base`, or `None` if the response is not
/// one. `said` is the response's JSON error, and `token` is the secret that the request carried.
pub(crate) fn of_response(
    base: &str,
    status: u16,
    said: Option<&Problem>,
    token: Option<&str>,
) -> Option<Problem> {
    let (code, cause, help) = match said {
        Some(said) if said.code == ProblemCode::TlsRequired => {
            let help = "use https:// in the address";
            return Some(tls_failed(base, "this port requires TLS", help));
        }
        Some(said) if !is_denial(said) => return None,
        Some(said) if status == 403 => (
            ProblemCode::Forbidden,
            quoted(&said.message, token),
            "ask the member's operator for a token with that scope (`consortium token add`)",
        ),
        Some(said) => (
            ProblemCode::Unauthenticated,
            quoted(&said.message, token),
            if token.is_some() {
                "check that the token was issued by this member, or ask its operator for a new \
                 one (`consortium token add`)"
            } else {
                "no token was sent, so get one from the member's operator (`consortium token \
                 add`) and give it with --token-file or --credentials"
            },
        ),
        None if status == 401 && token.is_some() => (
            ProblemCode::ProxyUnauthorized,
            "the proxy in front of the member rejected the token (HTTP 401)".into(),
            "ask the member's operator which credentials the proxy requires",
        ),
        None if status == 401 => (
            ProblemCode::ProxyUnauthorized,
            "the proxy in front of the member requires a valid user name and password (HTTP 401)"
                .into(),
            "give them in the address, as in https://NAME:PASSWORD@HOST",
        ),
        None if status == 403 => (
            ProblemCode::ProxyForbidden,
            "the proxy in front of the member forbids this request (HTTP 403)".into(),
            "ask the member's operator which credentials the proxy requires",
        ),
        None if status == 413 => (
            ProblemCode::ProxyTooLarge,
            "the request is too large for the proxy in front of the member (HTTP 413)".into(),
            "ask the member's operator to allow bodies of 4 MiB (client_max_body_size in nginx)",
        ),
        None => return None,
    };

    Some(Problem::new(status, code, format!("{base}: {cause}"), help))
}

/// Returns the error for a proof that the member at `base` withheld, as it `said`.
pub(crate) fn withheld(base: &str, said: &Problem, token: Option<&str>) -> Problem {
    let message = format!("{base}: {}", quoted(&said.message, token));
    let help = "ask the member's operator for a token with the scope read, without a prefix \
                (`consortium token add`)";
    Problem::new(403, ProblemCode::ProofWithheld, message, help)
}

/// Returns the denial for the member at `base`, which left an event out of an unfiltered stream.
pub(crate) fn skipped(base: &str, sequence: u64) -> Problem {
    let message = format!(
        "{base}: the member left out event {sequence}, as it does if the token lacks the scope read"
    );
    let help = "ask the member's operator for the scope read, without a prefix. If the command has \
                the option --prefix, it can instead follow a prefix that the token may read";
    Problem::new(403, ProblemCode::Forbidden, message, help)
}

/// Returns a member's explanation as one short line, without the token in case it was echoed.
fn quoted(message: &str, token: Option<&str>) -> String {
    let message = token.map_or_else(|| message.to_owned(), |token| message.replace(token, "…"));
    let visible = |letter: char| if letter.is_control() { ' ' } else { letter };
    message.chars().take(QUOTED_MAX).map(visible).collect()
}

/// Returns the denial for a TLS error with the member at `base`, or `None` if a retry may succeed.
pub(crate) fn of_tls(base: &str, error: &rustls::Error) -> Option<Problem> {
    let (cause, help) = if let rustls::Error::InvalidCertificate(error) = error {
        of_certificate(error)
    } else if let rustls::Error::AlertReceived(alert) = error {
        of_alert(*alert)?
    } else if let rustls::Error::PeerIncompatible(_) = error {
        of_alert(AlertDescription::ProtocolVersion)?
    } else if *error == InvalidMessage::InvalidContentType.into() {
        (
            "this port does not use TLS".into(),
            "use http:// in the address, or set api_certificate in the member's member.toml",
        )
    } else {
        return None;
    };

    Some(tls_failed(base, &cause, help))
}

/// Returns the denial for a certificate that is not in the greeting of the member at `base`.
pub(crate) fn unsigned_certificate(base: &str) -> Problem {
    let cause = "its TLS certificate is not one that the member's identity has signed";
    let help = "if the member is behind a proxy, its operator must set api_proxy_certificate, \
                and reload the proxy after renewing that certificate. \
                Otherwise something on the network intercepts TLS";
    tls_failed(base, cause, help)
}

/// Replaces the advice about tokens in `denied` with advice for one of the ledger's keys.
pub(crate) fn advise_key(denied: &mut Problem) {
    if [
        ProblemCode::Unauthenticated,
        ProblemCode::Forbidden,
        ProblemCode::ProofWithheld,
    ]
    .contains(&denied.code)
    {
        let help = "check --key. A key's own member names it with `consortium client add`, and \
                    sets its scopes with `consortium client allow`. A new company needs \
                    `consortium member invite`";
        denied.help = help.into();
    }
}

/// Returns whether a new greeting and a new token may avoid `error`.
pub(crate) fn needs_new_session(error: &AskError) -> bool {
    error.has_code(ProblemCode::Unauthenticated) || error.has_code(ProblemCode::TlsFailed)
}

/// Describes `error` in one short line.
pub(crate) fn cause(error: &AskError) -> String {
    quoted(&error.to_string(), None)
}

/// Returns the denial for an `http` address whose response is not HTTP, as from a TLS server.
pub(crate) fn not_plain_http(base: &str) -> Problem {
    let help = "use https:// in the address if the member has a certificate, and check that the \
                port is its listen_api";
    tls_failed(base, "this port does not speak plain HTTP", help)
}

fn tls_failed(base: &str, cause: &str, help: &'static str) -> Problem {
    let message = format!("{base}: {}", quoted(cause, None));
    Problem::new(TLS_STATUS, ProblemCode::TlsFailed, message, help)
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "rustls has many rare errors"
)]
fn of_certificate(error: &CertificateError) -> (String, &'static str) {
    let renew =
        "check this machine's clock, and ask the member's operator to renew the certificate";
    let (cause, help) = match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            ("has expired".into(), renew)
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            ("is not valid yet".into(), renew)
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => (
            format!("has the wrong name ({error})"),
            "use a host name that the certificate lists, or ask the member's operator for a \
             certificate with this name",
        ),
        // The signature is bad if a trusted certificate only has the same name as the issuer.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => (
            "has an unknown issuer".into(),
            "get the issuer's certificate from the member's operator, and trust it with --ca FILE \
             or with \"ca\" in the credentials file",
        ),
        CertificateError::ApplicationVerificationFailure => (
            "is not the one that api_certificate in member.toml names".into(),
            "check that this member is the one that runs at the address, and look in its log \
             output for a certificate that it could not load",
        ),
        // An untrusted certificate from `openssl req -x509` ends up here too.
        _ => (
            format!("has an unknown issuer or is invalid ({error})"),
            "if it is self-signed, trust it with --ca FILE. Otherwise ask the member's operator \
             to replace it",
        ),
    };

    (format!("its TLS certificate {cause}"), help)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "TLS has many rare alerts")]
fn of_alert(alert: AlertDescription) -> Option<(String, &'static str)> {
    let present = "give a client certificate that the member accepts with --client-cert and \
                   --client-key, or in the credentials file";
    let (cause, help) = match alert {
        AlertDescription::CertificateRequired => ("it requires a client certificate", present),
        AlertDescription::CertificateExpired => (
            "it refused the client certificate, which has expired or is not valid yet",
            present,
        ),
        AlertDescription::UnknownCA => (
            "it refused the client certificate, whose issuer it does not trust",
            present,
        ),
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError
        | AlertDescription::AccessDenied => ("it refused the client certificate", present),
        // OpenSSL sends this alert for a missing client certificate in TLS 1.2.
        AlertDescription::HandshakeFailure => (
            "it refused the TLS handshake",
            "ask the member's operator whether it requires a client certificate, and whether it \
             offers ECDHE with AES-GCM or ChaCha20. A server with a P-521 key is not supported",
        ),
        AlertDescription::ProtocolVersion => (
            "it supports neither TLS 1.2 nor TLS 1.3 with a modern cipher",
            "enable them on the server; in nginx, set ssl_protocols TLSv1.2 TLSv1.3",
        ),
        _ => return None,
    };

    Some((cause.into(), help))
}
