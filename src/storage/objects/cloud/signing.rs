//! Amends and re-signs the S3 requests that `object_store` has built.
//!
//! A `Content-MD5` header is added to writes, and requests are redirected if the bucket is in
//! another region than the configured one. Both changes require a new signature.

use std::sync::Mutex;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http_body_util::BodyExt;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Method, Uri};
use md5::{Digest, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest};

/// The suffix that follows the region in an AWS host name.
const AWS: &str = ".amazonaws.com";

/// The signing state for one bucket.
#[derive(Debug)]
pub(super) struct Signing {
    credentials: AwsCredentialProvider,
    /// The configured region, for which `object_store` signs.
    region: String,
    /// The bucket's actual region, if the store has reported a different one.
    told: Mutex<Option<String>>,
}

impl Signing {
    pub(super) fn new(credentials: AwsCredentialProvider, region: String) -> Self {
        Self {
            credentials,
            region,
            told: Mutex::default(),
        }
    }

    /// Records the region that the store reported, and returns whether it is valid and new.
    pub(super) fn set_region(&self, region: &str) -> bool {
        let is_name = |character: char| character.is_ascii_alphanumeric() || character == '-';
        let mut told = self
            .told
            .lock()
            .expect("the region lock should not be poisoned");

        let known = told.as_ref().unwrap_or(&self.region);
        let is_new = known != region && region.chars().all(is_name);
        if is_new {
            *told = Some(region.to_owned());
        }
        is_new
    }

    /// Directs a request to the bucket's region and adds `Content-MD5` to a write. All
    /// S3-compatible stores accept that header, and buckets with Object Lock require it.
    pub(super) async fn prepare(&self, mut request: HttpRequest) -> Result<HttpRequest, HttpError> {
        let unknown = |error| HttpError::new(HttpErrorKind::Unknown, error);

        let told = self
            .told
            .lock()
            .expect("the region lock should not be poisoned")
            .clone();
        if let Some(told) = &told {
            *request.uri_mut() = with_region(request.uri(), &self.region, told);
        }

        let is_write = request.method() == Method::PUT;
        if is_write {
            let body = request.body().clone().collect().await?.to_bytes();
            let checksum = BASE64_STANDARD.encode(Md5::digest(&body));
            let checksum =
                HeaderValue::from_str(&checksum).expect("base64 text must be a valid header value");
            request.headers_mut().insert("content-md5", checksum);
        }

        let is_unchanged = !is_write && told.is_none();
        if is_unchanged || !request.headers().contains_key(AUTHORIZATION) {
            return Ok(request);
        }

        let credential = self.credentials.get_credential().await.map_err(unknown)?;
        let signed = request.headers().get("x-amz-content-sha256");
        // A value that is not hex, such as `UNSIGNED-PAYLOAD`, means that the body is not signed.
        let signed = signed.and_then(|signed| hex::decode(signed).ok());
        AwsAuthorizer::new(&credential, "s3", told.as_ref().unwrap_or(&self.region))
            .with_sign_payload(signed.is_some())
            .try_authorize(&mut request, signed.as_deref())
            .map_err(unknown)?;
        Ok(request)
    }
}

/// Replaces the region in an AWS host name. Other hosts are left unchanged.
fn with_region(uri: &Uri, from: &str, to: &str) -> Uri {
    let mut parts = uri.clone().into_parts();
    if let Some(authority) = parts.authority.take() {
        let moved = authority
            .as_str()
            .replace(&format!(".{from}{AWS}"), &format!(".{to}{AWS}"));
        parts.authority = Some(moved.parse().unwrap_or(authority));
    }
    Uri::from_parts(parts).expect("the URI must remain valid after its host is replaced")
}

#[cfg(test)]
mod tests {
    //! Checks that the region is replaced only in AWS host names.

    use super::*;

    #[test]
    fn a_bucket_is_looked_for_in_its_region() {
        for (from, to) in [
            (
                "https://s3.us-east-1.amazonaws.com/kept/a.us-east-1.b",
                "https://s3.eu-west-3.amazonaws.com/kept/a.us-east-1.b",
            ),
            (
                "https://kept.s3.us-east-1.amazonaws.com/?list-type=2",
                "https://kept.s3.eu-west-3.amazonaws.com/?list-type=2",
            ),
            (
                "http://s3.us-east-1.example:9000/kept",
                "http://s3.us-east-1.example:9000/kept",
            ),
        ] {
            let moved = with_region(&from.parse().expect("an address"), "us-east-1", "eu-west-3");
            assert_eq!(moved.to_string(), to);
        }
    }
}
