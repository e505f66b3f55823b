//! Translates the error responses of S3, Azure Blob Storage and Google Cloud Storage into a retry
//! policy and advice for the operator.
//!
//! Responses that `object_store` handles itself are not translated. These are a missing object, a
//! failed precondition and an overloaded store.

use std::io;

use consortium_outbound::cause;
use hyper::{HeaderMap, StatusCode};

use self::Retry::{Later, Never, Now};
use crate::objects::advice::{LOCKED, NO_BUCKET, PLAIN, RIGHTS};

/// When a failed request may succeed if it is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    /// Immediately.
    Now,
    /// After some time, without intervention.
    Later,
    /// Only after an operator has changed something.
    Never,
}

/// A rejected request or an unusable configuration, with advice.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{what}")]
pub(super) struct StoreRefusal {
    /// When a retry may succeed.
    pub(super) retry: Retry,
    /// The error message.
    pub(super) what: String,
    /// Advice for the operator.
    pub(super) next: String,
    /// The bucket's actual region, if the request went to the wrong one.
    pub(super) region: Option<String>,
}

const KEY: &str = "check the key, its expiry date and this machine's clock";
const REGION: &str = "AWS_REGION must be the region of the bucket";
const COLD: &str = "the object was moved to cold storage; restore it, and exclude the archive \
                    from such lifecycle rules";
const LEASED: &str = "another client holds a lease on the object; end the lease";
const BUSY: &str = "the store is busy with another operation; try again in a minute";

/// The error codes for a request that was sent to the wrong region.
const WRONG_REGION_CODES: &[&str] = &[
    "AuthorizationHeaderMalformed",
    "IllegalLocationConstraintException",
    "PermanentRedirect",
];

/// Known error codes, with their retry policy and advice.
const KNOWN: [(&[&str], Retry, &str); 11] = [
    (
        &[
            "BadDigest",
            "ConditionalRequestConflict",
            "IncompleteBody",
            "Md5Mismatch",
            "OperationAborted",
            "RequestTimeout",
        ],
        Now,
        "several attempts failed; check the network connection to the store",
    ),
    (
        &["RequestTimeTooSkewed", "RequestExpired"],
        Later,
        "set this machine's clock",
    ),
    (
        &[
            "AuthenticationFailed",
            "ExpiredToken",
            "InvalidAccessKeyId",
            "InvalidAuthenticationInfo",
            "InvalidToken",
            "SignatureDoesNotMatch",
            "TokenRefreshRequired",
        ],
        Never,
        KEY,
    ),
    (&["ContainerNotFound", "NoSuchBucket"], Never, NO_BUCKET),
    (WRONG_REGION_CODES, Never, REGION),
    (
        &["BlobArchived", "BlobBeingRehydrated", "InvalidObjectState"],
        Never,
        COLD,
    ),
    (
        &[
            "BlobImmutableDueToLegalHold",
            "BlobImmutableDueToPolicy",
            "ObjectLocked",
            "ObjectUnderActiveHold",
            "RetentionPolicyNotMet",
        ],
        Never,
        LOCKED,
    ),
    (
        &["LeaseIdMissing", "LeaseIdMismatchWithBlobOperation"],
        Later,
        LEASED,
    ),
    (&["ContainerBeingDeleted", "TemporaryRedirect"], Later, BUSY),
    (&["NotImplemented"], Never, PLAIN),
    (
        &["KeyTooLongError", "InvalidBucketName", "InvalidUri"],
        Never,
        "check the address",
    ),
];

impl StoreRefusal {
    /// Creates a refusal that retrying will not resolve.
    pub(super) fn permanent(what: impl Into<String>, next: impl Into<String>) -> Self {
        Self {
            retry: Never,
            what: what.into(),
            next: next.into(),
            region: None,
        }
    }

    /// Creates the refusal for missing credentials. `places` lists the sources that were tried.
    pub(super) fn no_credentials(why: &str, places: &str) -> Self {
        let what = format!("no credentials were found: {why}");
        let next = format!("provide credentials in one of these ways: {places}");
        Self::permanent(what, next)
    }

    /// Interprets an error response, or returns `None` if `object_store` should handle it.
    pub(super) fn read(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Option<Self> {
        let body = String::from_utf8_lossy(body);
        let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let code = header("x-ms-error-code").or_else(|| element(&body, "Code"));
        let code = code.unwrap_or_default();
        let known = KNOWN
            .iter()
            .find(|(codes, ..)| codes.iter().any(|known| known.eq_ignore_ascii_case(code)));
        let region = header("x-amz-bucket-region").or_else(|| element(&body, "Region"));

        let (retry, next) = match (known, status) {
            (Some((_, retry, next)), _) => (*retry, *next),
            (None, StatusCode::CONFLICT) if code.is_empty() || code == "BlobAlreadyExists" => {
                return None;
            }
            (None, StatusCode::CONFLICT) => (Later, BUSY),
            (None, StatusCode::UNAUTHORIZED) => (Never, KEY),
            (None, StatusCode::FORBIDDEN) => (Never, RIGHTS),
            (None, StatusCode::BAD_REQUEST) => {
                (Never, "check the settings in docs/operate/archive.md")
            }
            (None, StatusCode::NOT_IMPLEMENTED) => (Never, PLAIN),
            (None, StatusCode::NOT_MODIFIED) => return None,
            (None, status) if status.is_redirection() => match region {
                Some(_) => (Never, REGION),
                None => (Never, "check the endpoint, which responded with a redirect"),
            },
            (None, _) => return None,
        };

        let is_wrong_region = match known {
            Some((codes, ..)) => *codes == WRONG_REGION_CODES,
            None => status.is_redirection(),
        };
        let region = match region {
            Some(region) if is_wrong_region => Some(region.to_owned()),
            _ => None,
        };
        let next = match &region {
            Some(region) => format!("set AWS_REGION={region}"),
            None => next.to_owned(),
        };

        let parts = [
            Some(code).filter(|code| !code.is_empty()),
            element(&body, "Message").and_then(|message| message.lines().next()),
            element(&body, "AuthenticationErrorDetail"),
        ];
        let parts: Vec<&str> = parts.into_iter().flatten().collect();
        let what = if parts.is_empty() {
            format!("the store responded with {status}")
        } else {
            parts.join(": ")
        };

        Some(Self {
            retry,
            what,
            next,
            region,
        })
    }

    /// Extracts or derives a refusal from an error of `object_store`.
    pub(super) fn of(error: &object_store::Error) -> Option<Self> {
        if let Some(refusal) = cause::<Self>(error) {
            return Some(refusal.clone());
        }
        if let object_store::Error::InvalidPath { source } = error {
            let next = "this name does not belong in an archive; remove or move the object";
            return Some(Self::permanent(source.to_string(), next));
        }

        let denied = [
            io::ErrorKind::PermissionDenied,
            io::ErrorKind::ReadOnlyFilesystem,
        ];
        if !denied.contains(&cause::<io::Error>(error)?.kind()) {
            return None;
        }
        Some(Self::permanent(
            super::error_text(error),
            "check the directory's owner and mode",
        ))
    }
}

/// Returns the text of the first XML element called `name`.
fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    rest.split_once("</").map(|(value, _)| value.trim())
}
