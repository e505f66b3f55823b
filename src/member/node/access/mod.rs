//! Loads the files that protect the HTTP API: the TLS certificate, the clients' CA and the tokens.
//!
//! `tokens` reads and changes the token file, `watcher` passes the files to the server whenever
//! they change, and this module decides whether a member may listen where it is told to. The
//! operator's view is in `docs/operate/access.md`.

pub mod self_signed;
pub mod tokens;
mod vouched;
mod watcher;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use consortium_api::access::{CertificateInfo, Tls, TlsError, show_time};
use consortium_api::statements::host_of;
use consortium_committee::MemberId;
use consortium_datadir::access::{AccessError, OPERATOR_FILE, access_error, unreadable_file};
use consortium_datadir::config::{CONFIG_FILE, Config};
use consortium_datadir::shell_quoting::word;
use consortium_keyfiles::pem;

use self::tokens::{TOKENS_FILE, Token};
use self::vouched::Vouched;
pub use self::watcher::start;
pub use crate::directory::{STATEMENTS_FILE, fuzz_statement_frame};

/// The paths of the TLS files.
#[derive(Clone, Debug)]
struct TlsFiles {
    certificate: PathBuf,
    key: PathBuf,
    client_ca: Option<PathBuf>,
    /// Whether the member creates the certificate itself.
    is_automatic: bool,
}

impl TlsFiles {
    /// Returns `None` if the member serves plain HTTP.
    fn of(dir: &Path, settings: &Config) -> Option<Self> {
        let given = |path: &PathBuf| (!path.as_os_str().is_empty()).then(|| dir.join(path));
        let [certificate, key] = settings.api_tls_files()?.map(|path| dir.join(path));

        Some(Self {
            certificate,
            key,
            is_automatic: settings.has_automatic_certificate(),
            client_ca: given(&settings.api_client_ca),
        })
    }

    fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.certificate, &self.key]
            .into_iter()
            .chain(&self.client_ca)
    }

    fn load(&self) -> Result<Tls, AccessError> {
        let read = |path: &Path| pem::read_file(path).map_err(|why| unreadable_file(path, why));
        let chain = read(&self.certificate)?;
        let key = read(&self.key)?;
        let client_ca = self.client_ca.as_deref().map(read).transpose()?;

        let client_ca = client_ca.as_ref().map(|file| file.as_slice());
        Tls::from_pem(&chain, &key, client_ca).map_err(|error| self.explain(&error))
    }

    /// Names the file that caused `error`, and adds a next step.
    fn explain(&self, error: &TlsError) -> AccessError {
        let renew = "get a new certificate from your CA. If it is self-signed, run `consortium \
                     certificate create --replace` with the member's --dir and --host";
        let (path, help) = match error {
            TlsError::Key => (&self.key, "set api_key to the certificate's key".into()),
            TlsError::UnsupportedKey { .. } => (&self.key, "replace the file".into()),
            TlsError::Mismatch => {
                let certificate = self.certificate.display();
                (&self.key, format!("use the key of {certificate}"))
            }
            TlsError::ClientCa { .. } => (
                self.client_ca.as_ref().unwrap_or(&self.certificate),
                "set api_client_ca to the certificate of the clients' CA".into(),
            ),
            TlsError::Early { .. } => (&self.certificate, "check this machine's clock".into()),
            TlsError::Expired { .. } | TlsError::Certificate { .. } | _ => {
                (&self.certificate, renew.into())
            }
        };

        access_error(path, error, help)
    }

    /// Fails if clients would reject the certificate now.
    fn check_usable(&self, info: &CertificateInfo) -> Result<(), AccessError> {
        info.check().map_err(|error| self.explain(&error))
    }

    /// Returns a warning if clients would reject the certificate, or if it will expire soon.
    fn warning(&self, info: &CertificateInfo) -> Option<String> {
        if let Err(error) = self.check_usable(info) {
            let help = &error.help;
            return Some(format!("{error}, so clients cannot use the API; {help}"));
        }

        let path = self.certificate.display();
        let at = show_time(info.expires);
        (info.renewal_time() <= SystemTime::now())
            .then(|| format!("the certificate in {path} expires at {at}. Renew it before then"))
    }
}

/// Returns the API's host as far as it is known before the member has read the ledger.
fn first_host(dir: &Path, settings: &Config) -> Option<String> {
    let genesis = consortium_datadir::read_genesis(dir, settings).ok()?;
    let me = consortium_datadir::keys::member(dir).ok()?;

    let founder = genesis
        .founders
        .iter()
        .find(|founder| MemberId::of(&founder.identity) == me);

    let url = settings.api_url_for(founder.map_or("", |founder| &founder.address));
    host_of(&url).map(str::to_owned)
}

/// Returns whether the member in `dir` requires credentials.
///
/// The operator's token counts too. A member writes it as soon as it requires credentials, so
/// losing the token file does not open the member, even after a restart.
fn requires_credentials(dir: &Path, tls: Option<&TlsFiles>) -> bool {
    // If it is unknown whether a file exists, assume that it does.
    let is_absent = |name| {
        let found = fs::symlink_metadata(dir.join(name));
        found.is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
    };

    tls.is_some_and(|tls| tls.client_ca.is_some())
        || !is_absent(TOKENS_FILE)
        || !is_absent(OPERATOR_FILE)
}

/// Who can reach a member's API, and what protects it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Exposure {
    /// The address of the API.
    pub address: SocketAddr,
    /// The certificate, if the API uses TLS.
    pub certificate: Option<CertificateInfo>,
    /// Whether callers may authenticate with client certificates.
    pub accepts_client_certificates: bool,
    /// Whether callers may authenticate with the keys of members and named clients.
    pub accepts_ledger_keys: bool,
    /// Whether callers need a credential.
    pub requires_credentials: bool,
    /// The entries of the token file, including revoked and expired ones.
    pub tokens: Vec<Token>,
    /// What the operator should know about this configuration.
    pub warnings: Vec<String>,
}

impl Exposure {
    /// Checks the files of the member in `dir` for `config check`, without changing them.
    ///
    /// # Errors
    ///
    /// Fails like [`Exposure::at_start`], and also if clients would reject the certificate.
    pub fn check(dir: &Path, settings: &Config) -> Result<Self, AccessError> {
        let exposure = Self::at_start(dir, settings)?;
        if let (Some(files), Some(info)) = (TlsFiles::of(dir, settings), &exposure.certificate) {
            files.check_usable(info)?;
        }

        Ok(exposure)
    }

    /// Checks whether the member in `dir` may start. A certificate that is not valid now is only a
    /// warning, because time alone causes that, and the others still need this member's votes.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be used, or if `api_open = false` and the API would be reachable from
    /// other machines without both TLS and credentials.
    pub fn at_start(dir: &Path, settings: &Config) -> Result<Self, AccessError> {
        let files = TlsFiles::of(dir, settings);
        let describe = |files: &TlsFiles| {
            if files.is_automatic {
                files.preview(first_host(dir, settings).as_deref())
            } else {
                files.load().map(|tls| tls.info().clone())
            }
        };

        let accepts_ledger_keys = Vouched::of(dir, settings)?.is_some();
        let mut exposure = Self {
            address: settings.listen_api,
            certificate: files.as_ref().map(describe).transpose()?,
            accepts_ledger_keys,
            accepts_client_certificates: files
                .as_ref()
                .is_some_and(|files| files.client_ca.is_some()),
            requires_credentials: accepts_ledger_keys || requires_credentials(dir, files.as_ref()),
            tokens: tokens::list(dir)?,
            warnings: Vec::new(),
        };

        let mut warnings = Vec::from_iter(exposure.check_protection(dir, settings.api_open)?);
        if !exposure.requires_credentials {
            warnings.extend(settings.exposure());
        }
        if let Some((files, info)) = files.zip(exposure.certificate.as_ref()) {
            warnings.extend(files.warning(info));
        }

        let keys = exposure.tokens.iter().map(|token| token.signer(dir));
        warnings.extend(keys.filter_map(Result::err));

        exposure.warnings = warnings;
        Ok(exposure)
    }

    /// Returns whether only this machine can reach the API.
    pub fn is_local(&self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }

    /// Returns the API's address as a URL.
    pub fn url(&self) -> String {
        let scheme = self.certificate.as_ref().map_or("http", |_| "https");
        format!("{scheme}://{}", self.address)
    }

    /// Applies the setting `api_open`. If it is absent, an exposed API gives only a warning.
    fn check_protection(
        &self,
        dir: &Path,
        api_open: Option<bool>,
    ) -> Result<Option<String>, AccessError> {
        let quoted = word(dir);
        let certificate = format!("`consortium certificate create --dir {quoted} --host NAME`");
        let token = format!("`consortium token add NAME --may SCOPES --dir {quoted}`");

        let (lack, commands) = match (self.certificate.is_some(), self.requires_credentials) {
            _ if self.is_local() || api_open == Some(true) => return Ok(None),
            (true, true) => return Ok(None),
            (true, false) => ("requires no credentials", token),
            (false, true) => ("has no TLS", certificate),
            (false, false) => (
                "has no TLS and requires no credentials",
                format!("{certificate} and {token}"),
            ),
        };

        let reason = format!(
            "other machines can reach the API at listen_api = \"{}\", but it {lack}",
            self.address
        );
        let help = format!(
            "run {commands}. If a proxy or a private network protects the API, set api_open = true"
        );

        match api_open {
            None => Ok(Some(format!("{reason}. To protect it, {help}"))),
            Some(_) => Err(access_error(&dir.join(CONFIG_FILE), reason, help)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_directory_refuses_to_be_open_to_other_machines() {
        let dir = tempfile::tempdir().expect("a directory");
        for (address, api_open, warnings) in [
            ("127.0.0.1:7200", Some(false), Some(0)),
            ("[::ffff:127.0.0.1]:7200", Some(false), Some(0)),
            ("0.0.0.0:7200", Some(false), None),
            ("[::]:7200", Some(false), None),
            ("0.0.0.0:7200", Some(true), Some(0)),
            ("0.0.0.0:7200", None, Some(1)),
        ] {
            let settings = Config {
                api_open,
                listen_api: address.parse().expect("an address"),
                ..Config::default()
            };
            let checked = Exposure::check(dir.path(), &settings);
            let found = checked.ok().map(|exposure| exposure.warnings.len());
            assert_eq!(found, warnings, "{address} with {api_open:?}");
        }
    }
}
