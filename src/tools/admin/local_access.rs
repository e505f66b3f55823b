//! Reaches a member whose directory is on this machine, with the credentials in that directory.
//!
//! Whoever can read the directory has the member's keys anyway, so a command that is given the
//! directory needs no token or certificate of its own. The operator's token has every right, so it
//! goes only to the address in the member's own settings, and it lasts only until the next start.

use std::io;
use std::path::{Path, PathBuf};

use consortium_datadir::access::files::replace_private;
use consortium_datadir::access::{OPERATOR_FILE, SERVED_FILE, random_secret};
use consortium_datadir::config::Config;
use consortium_engine_client::{ClientError, Credentials, Roots};

/// How to reach the API of a member on this machine.
#[derive(Clone, Debug)]
pub struct LocalAccess {
    /// The address, which uses `https` if the member has a certificate.
    pub url: String,
    certificate: Option<PathBuf>,
    /// Whether the member creates its certificate when it first starts.
    is_automatic: bool,
    served: PathBuf,
    token: Option<PathBuf>,
}

impl LocalAccess {
    /// Describes the member in `dir`, which listens at `address`. Any scheme in it is ignored.
    pub fn new(dir: &Path, address: &str) -> Self {
        // Settings that cannot be read are reported by the commands that depend on them.
        let settings = Config::load(dir).ok();

        // The address may come from a `cluster.json` that is stale or that another user wrote.
        let is_own = |settings: &Config| without_scheme(address).parse() == Ok(settings.listen_api);
        let is_own = settings.as_ref().is_some_and(is_own);

        let files = settings.as_ref().and_then(Config::api_tls_files);
        let certificate = files.map(|[certificate, _]| dir.join(certificate));
        let scheme = if certificate.is_some() {
            "https"
        } else {
            "http"
        };

        Self {
            url: format!("{scheme}://{}", without_scheme(address)),
            certificate,
            is_automatic: settings.is_some_and(|settings| settings.has_automatic_certificate()),
            served: dir.join(SERVED_FILE),
            token: is_own.then(|| dir.join(OPERATOR_FILE)),
        }
    }

    /// Returns credentials that trust exactly the member's certificate, and have no token.
    pub fn trust(&self) -> Result<Credentials, ClientError> {
        let Some(file) = &self.certificate else {
            return Ok(Credentials::default());
        };
        if !self.is_automatic && !self.served.exists() {
            // There is no other source, so say why this one cannot be read.
            Roots::pinned(file)?;
        }

        Ok(Credentials::default().with_roots(Roots::pinned_or_served(file, &self.served)))
    }

    /// Returns the credentials of the member's operator. They have no token unless the address is
    /// the member's `listen_api`.
    pub fn credentials(&self) -> Result<Credentials, ClientError> {
        match &self.token {
            Some(file) => self.trust()?.with_operator_token_file(file),
            None => self.trust(),
        }
    }

    /// Replaces the operator's token in `dir`, if there is one. A member calls this after binding
    /// its port, because another process may have held the port and received the old token.
    pub fn renew_token(dir: &Path) -> io::Result<()> {
        let path = dir.join(OPERATOR_FILE);
        if !path.exists() {
            return Ok(());
        }

        let mut secret = random_secret()?;
        secret.push('\n');
        replace_private(&path, &secret).map_err(io::Error::other)
    }
}

pub(crate) fn without_scheme(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_operators_token_is_only_for_the_address_in_the_members_settings() {
        let dir = tempfile::tempdir().unwrap();
        for (settings, address, has_token) in [
            (
                "listen_api = '127.0.0.1:7300'",
                "http://127.0.0.1:7300",
                true,
            ),
            ("listen_api = '[::1]:7300'", "[::1]:7300", true),
            (
                "listen_api = '127.0.0.1:7300'",
                "http://127.0.0.1:9999",
                false,
            ),
            ("unreadable", "http://127.0.0.1:7200", false),
        ] {
            fs::write(dir.path().join("member.toml"), settings).unwrap();
            let credentials = LocalAccess::new(dir.path(), address).credentials().unwrap();
            assert_eq!(credentials.has_token(), has_token, "{settings} {address}");
        }
    }

    #[test]
    fn renewing_replaces_a_token_but_creates_none() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(OPERATOR_FILE);
        LocalAccess::renew_token(dir.path()).unwrap();
        assert!(!path.exists());
        fs::write(&path, "old").unwrap();
        LocalAccess::renew_token(dir.path()).unwrap();
        assert!(fs::read_to_string(path).unwrap().starts_with("consortium_"));
    }
}
