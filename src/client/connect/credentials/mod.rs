//! The token and certificates that a client uses for one member.
//!
//! Each organisation issues its own tokens and certificates, so credentials belong to one address.
//! A member that received another member's token could use it there.
//!
//! Invariants:
//! - A secret appears in no `Debug` output and in no error. Tested by
//!   `a_token_travels_unencrypted_only_within_this_machine_and_is_never_printed` and
//!   `a_mistake_is_named_without_quoting_a_secret`.
//! - A token contains only visible ASCII characters, so it cannot add a header to a request.
//!   Enforced by `bearer`.

mod file;

use std::fmt;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use consortium_keyfiles::pem::{self, PemError};
use consortium_keyfiles::protected;
use consortium_keyfiles::renewed::Renewed;
use consortium_util::text_file;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use rustls::sign::CertifiedKey;
use zeroize::Zeroizing;

pub use self::file::CredentialsFile;
use super::roots::read_certificates;
use crate::error::{bad_file, invalid};
use crate::{ClientError, Roots, lock};

/// The maximum length of a token. Common proxies accept header lines of 8 KiB.
const TOKEN_BYTES_MAX: usize = 8_000;
/// The maximum size of a file with credentials, so that a wrong path cannot exhaust the memory.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The token, the trusted certificates, the client certificate and further headers for one member.
///
/// All are optional. Pass them to [`Api::with_credentials`](crate::Api::with_credentials),
/// or read those of several members from a [`CredentialsFile`].
///
/// ```no_run
/// # use consortium_engine_client::{Api, Credentials, Roots};
/// # fn example() -> Result<(), consortium_engine_client::ClientError> {
/// let credentials = Credentials::default()
///     .with_token_file("alice.token")?
///     .with_roots(Roots::from_file("alice.crt")?);
/// let alice = Api::with_credentials("https://alice.example:7200", &credentials)?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct Credentials {
    pub(crate) token: Option<Arc<Token>>,
    pub(crate) roots: Option<Roots>,
    pub(crate) identity: Option<Arc<Renewed<CertifiedKey>>>,
    pub(crate) headers: HeaderMap,
}

impl Credentials {
    /// Sends `secret`, as `consortium token add` printed it, with every request. White space around
    /// it is ignored.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if `secret` is empty or has a character that no token has.
    pub fn with_token(self, secret: &str) -> Result<Self, ClientError> {
        Ok(self.with(bearer(secret).map_err(invalid)?, None))
    }

    /// Like [`Credentials::with_token`], but reads the token from a file. Whenever the member
    /// rejects the token, the file is read again, so a token can be replaced without a restart.
    ///
    /// # Errors
    ///
    /// [`ClientError::Home`] if the file cannot be read or does not contain exactly one token.
    pub fn with_token_file(self, path: impl AsRef<Path>) -> Result<Self, ClientError> {
        let path = path.as_ref();
        Ok(self.with(read_token(path)?, Some(path)))
    }

    /// Like [`Credentials::with_token_file`], for the token of a member's operator. That token has
    /// every scope, and its file may be created only later.
    pub fn with_operator_token_file(self, path: &Path) -> Result<Self, ClientError> {
        let header = if path.exists() {
            Some(read_operator_token(path)?)
        } else {
            None
        };

        let token = Some(Arc::new(Token {
            header: Mutex::new(header),
            file: Some(path.to_owned()),
            has_every_scope: true,
        }));
        Ok(Self { token, ..self })
    }

    fn with(self, header: HeaderValue, file: Option<&Path>) -> Self {
        let token = Some(Arc::new(Token {
            header: Mutex::new(Some(header)),
            file: file.map(Path::to_owned),
            has_every_scope: false,
        }));
        Self { token, ..self }
    }

    /// Verifies the member's certificate with `roots` instead of the system's root certificates.
    #[must_use]
    pub fn with_roots(self, roots: Roots) -> Self {
        let roots = Some(roots);
        Self { roots, ..self }
    }

    /// Presents a client certificate. `certificate` is a PEM file with that certificate followed by
    /// any intermediate ones, and `key` is a PEM file with its unencrypted private key. Both are
    /// read again when they change, so a renewal needs no restart.
    ///
    /// # Errors
    ///
    /// [`ClientError::Home`] if a file cannot be read, or if the key is not the certificate's.
    pub fn with_client_certificate(
        self,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<Self, ClientError> {
        let certificate = certificate.as_ref().to_owned();
        let key = key.as_ref().to_owned();
        let paths = vec![certificate.clone(), key.clone()];
        let identity = Renewed::new(paths, move || read_identity(&certificate, &key))?;
        let identity = Some(Arc::new(identity));
        Ok(Self { identity, ..self })
    }

    /// Like [`Credentials::with_client_certificate`], with the contents of the two files.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if either is invalid, or if the key is not the certificate's.
    pub fn with_client_certificate_pem(
        self,
        certificate: &[u8],
        key: &[u8],
    ) -> Result<Self, ClientError> {
        let pair = pem::certificates(certificate).and_then(|chain| pem::certified_key(chain, key));
        let pair = pair.map_err(invalid)?;
        let Ok(identity) = Renewed::new(Vec::new(), move || Ok::<_, !>(pair.clone()));
        let identity = Some(Arc::new(identity));
        Ok(Self { identity, ..self })
    }

    /// Sends a header with every request, for example the key for a gateway in front of the member.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the header is invalid, or is `Authorization`.
    pub fn with_header(mut self, name: &str, value: &str) -> Result<Self, ClientError> {
        let (Ok(name), Ok(mut value)) = (HeaderName::try_from(name), HeaderValue::try_from(value))
        else {
            return Err(invalid("a header needs a valid name and one line of text"));
        };
        // Only a token and a password are protected from plain HTTP and from other members.
        if name == AUTHORIZATION {
            return Err(invalid(
                "instead of an Authorization header, give a token or NAME:PASSWORD@ in the URL",
            ));
        }

        value.set_sensitive(true);
        self.headers.insert(name, value);
        Ok(self)
    }

    /// Returns whether a token was given.
    pub fn has_token(&self) -> bool {
        self.token.is_some()
    }

    /// Takes from `defaults` the parts that these credentials lack.
    #[must_use]
    pub fn or(self, defaults: &Self) -> Self {
        let mut headers = defaults.headers.clone();
        headers.extend(self.headers);
        Self {
            headers,
            token: self.token.or_else(|| defaults.token.clone()),
            roots: self.roots.or_else(|| defaults.roots.clone()),
            identity: self.identity.or_else(|| defaults.identity.clone()),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("token", &self.token)
            .field("roots", &self.roots)
            .field("has_client_certificate", &self.identity.is_some())
            .finish()
    }
}

/// A token, and the file from which it can be read again.
pub(crate) struct Token {
    /// The value of the `Authorization` header, or `None` while an optional file is missing.
    header: Mutex<Option<HeaderValue>>,
    file: Option<PathBuf>,
    pub(crate) has_every_scope: bool,
}

impl Token {
    pub(crate) fn header(&self) -> Option<HeaderValue> {
        lock(&self.header).clone()
    }

    /// Reads the file again, if there is one. The current token is kept if that fails.
    pub(crate) fn reload(&self) -> Result<(), ClientError> {
        // A pipe, such as a shell's `<(…)`, can be read only once.
        if let Some(path) = self.file.as_deref().filter(|path| path.is_file()) {
            let header = if self.has_every_scope {
                read_operator_token(path)?
            } else {
                read_token(path)?
            };
            *lock(&self.header) = Some(header);
        }
        Ok(())
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut token = f.debug_struct("Token");
        token.field("file", &self.file).finish_non_exhaustive()
    }
}

/// Returns the `Authorization` header for a token, or the reason why `secret` is not one.
fn bearer(secret: &str) -> Result<HeaderValue, &'static str> {
    let secret = secret.trim_start_matches('\u{feff}').trim();
    if secret.is_empty() {
        return Err("the token is empty");
    }
    if secret.len() > TOKEN_BYTES_MAX || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("a token must be a single word of ASCII characters, as `token add` prints it");
    }

    let header = HeaderValue::try_from(format!("Bearer {secret}"));
    let mut header = header.expect("visible ASCII characters should be valid in a header");
    header.set_sensitive(true);
    Ok(header)
}

fn read_token(path: &Path) -> Result<HeaderValue, ClientError> {
    bearer(&read_text(path, "token")?).map_err(|reason| bad_file(path, reason))
}

/// Follows no link, because a member could otherwise make root send it another file as the token.
fn read_operator_token(path: &Path) -> Result<HeaderValue, ClientError> {
    let text = File::open(path).and_then(|file| {
        let opened = file.metadata()?;
        let named = path.symlink_metadata()?;
        if (opened.dev(), opened.ino()) != (named.dev(), named.ino()) {
            return Err(io::Error::other("the file must not be a symbolic link"));
        }
        protected::read_text(file)
    });
    let text = text.map_err(|why| bad_file(path, format!("cannot read the token: {why}")))?;

    bearer(&text).map_err(|reason| bad_file(path, reason))
}

fn read_identity(certificate: &Path, key: &Path) -> Result<CertifiedKey, ClientError> {
    let chain = read_certificates(certificate)?;
    let secret = pem::read_file(key).map_err(|error| unreadable(key, "private key", &error))?;
    pem::certified_key(chain, &secret).map_err(|error| {
        let shown = certificate.display();
        if error == PemError::Mismatch {
            bad_file(
                key,
                format!("this is not the key of the certificate {shown}"),
            )
        } else if error == PemError::NoCertificate {
            bad_file(certificate, error)
        } else {
            bad_file(key, error)
        }
    })
}

/// Reads a text file in any encoding that an editor may have saved. `what` names its contents.
fn read_text(path: &Path, what: &str) -> Result<Zeroizing<String>, ClientError> {
    let text = text_file::read(path, FILE_BYTES_MAX).map(Zeroizing::new);
    text.map_err(|error| unreadable(path, what, &error.cause))
}

fn unreadable(path: &Path, what: &str, error: &io::Error) -> ClientError {
    // The decoder's message would quote a byte of the secret.
    let why: &dyn fmt::Display = if error.kind() == io::ErrorKind::InvalidData {
        &"this is not a text file"
    } else {
        error
    };
    bad_file(path, format!("cannot read the {what}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Api;
    use crate::connect::http::ConnectionPool;

    #[test]
    fn only_a_token_that_may_be_narrow_excuses_a_missing_proof() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        std::fs::write(&path, "s3cret").unwrap();
        let none = Credentials::default;
        for (credentials, may_be_scoped) in [
            (none(), false),
            (none().with_operator_token_file(&path).unwrap(), false),
            (none().with_token_file(&path).unwrap(), true),
        ] {
            let pool = ConnectionPool::new("http://127.0.0.1:7200", &credentials).unwrap();
            assert_eq!(pool.may_be_scoped(), may_be_scoped, "{credentials:?}");
        }
    }

    #[test]
    fn a_token_file_is_read_however_it_was_saved() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        let wide = "\u{feff}s3cret\r\n".encode_utf16();
        let wide: Vec<u8> = wide.flat_map(u16::to_le_bytes).collect();
        let marked = "\u{feff}s3cret\r\n".as_bytes();
        for bytes in [
            &b"s3cret"[..],
            b"s3cret\n",
            b" s3cret\r\n\r\n",
            marked,
            &wide,
        ] {
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(read_token(&path).unwrap(), "Bearer s3cret", "{bytes:?}");
        }
        for text in ["", "\n", "s3cret\nHost: other", "Bearer s3cret", "s3creté"] {
            std::fs::write(&path, text).unwrap();
            let error = read_token(&path).unwrap_err().to_string();
            assert!(error.starts_with(path.to_str().unwrap()), "{error}");
            assert!(!error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn a_token_travels_unencrypted_only_within_this_machine_and_is_never_printed() {
        let credentials = Credentials::default().with_token("s3cret").unwrap();
        for (address, is_allowed) in [
            ("http://127.0.0.1:7200", true),
            ("http://127.1.2.3:7200", true),
            ("http://[::1]:7200", true),
            ("http://0.0.0.0:7200", true),
            ("http://localhost:7200", true),
            ("https://alice.example", true),
            ("http://alice.example", false),
            ("http://localhost.example", false),
            ("http://192.0.2.1:7200", false),
            ("https://user:password@alice.example", false),
        ] {
            let api = Api::with_credentials(address, &credentials);
            assert_eq!(api.is_ok(), is_allowed, "{address}");
            let shown = format!("{api:?} {credentials:?}");
            assert!(!shown.contains("s3cret"), "{shown}");
        }
    }
}
