//! Reaches a member whose directory is on this machine, with the credentials in that directory.
//!
//! Whoever can read the directory has the member's keys anyway, so a command that is given the
//! directory needs no token or certificate of its own.

use std::path::{Path, PathBuf};

use consortium_client::{ClientError, Credentials, Roots};
use consortium_node::access::tokens::OPERATOR_FILE;
use consortium_node::config::Settings;

/// How to reach the API of a member on this machine.
#[derive(Clone, Debug)]
pub struct LocalAccess {
    /// The address, which uses `https` if the member has a certificate.
    pub url: String,
    certificate: Option<PathBuf>,
    token: PathBuf,
}

impl LocalAccess {
    /// Describes the member in `dir`, which listens at `address`. Any scheme in it is ignored.
    pub fn new(dir: &Path, address: &str) -> Self {
        // Settings that cannot be read are reported by the commands that depend on them.
        let settings = Settings::load(dir).ok();
        let certificate = settings.map(|settings| settings.api_certificate);
        let certificate = certificate.filter(|file| !file.as_os_str().is_empty());
        let certificate = certificate.map(|file| dir.join(file));
        let scheme = if certificate.is_some() {
            "https"
        } else {
            "http"
        };
        Self {
            url: format!("{scheme}://{}", without_scheme(address)),
            certificate,
            token: dir.join(OPERATOR_FILE),
        }
    }

    /// Returns credentials that trust exactly the member's certificate, and have no token.
    pub fn trust(&self) -> Result<Credentials, ClientError> {
        Ok(match &self.certificate {
            Some(file) => Credentials::default().with_roots(Roots::pinned(file)?),
            None => Credentials::default(),
        })
    }

    /// Returns the credentials of the member's operator.
    pub fn credentials(&self) -> Result<Credentials, ClientError> {
        self.trust()?.with_optional_token_file(&self.token)
    }
}

pub(crate) fn without_scheme(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, rest)| rest)
}
