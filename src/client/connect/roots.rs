//! The root certificates that the client trusts for `https://` addresses.
//!
//! TLS only protects the connection. What a response proves about the ledger depends on the genesis
//! file alone (see `trust_root`).

use std::path::{Path, PathBuf};

use consortium_crypto::sha256;
use consortium_keyfiles::pem;
use consortium_keyfiles::trust::{ServerCheck, Trust};
use consortium_util::text_file;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use crate::ClientError;
use crate::error::{bad_file, invalid};

/// The certificate authorities that are trusted for a member's address or its reverse proxy.
///
/// Their files are read again when they change.
#[derive(Clone, Debug)]
pub struct Roots {
    trust: Trust,
    pinned: Option<Pinned>,
}

/// The sources of the certificate of a member on this machine.
#[derive(Clone, Debug)]
struct Pinned {
    path: PathBuf,
    /// The certificate that was in `path` at first.
    first: Option<CertificateDer<'static>>,
    /// The file in which the member lists the fingerprints of the certificates that it presents.
    served: Option<PathBuf>,
}

impl Pinned {
    fn accepts(&self, leaf: &CertificateDer<'_>) -> bool {
        let fingerprint = sha256(&[leaf]).to_string();
        let is_served = |path: &PathBuf| {
            text_file::read(path, text_file::BYTES_MAX)
                .is_ok_and(|text| text.contains(&fingerprint))
        };

        self.first.as_ref() == Some(leaf)
            || read_certificates(&self.path).is_ok_and(|renewed| renewed[0] == *leaf)
            || self.served.as_ref().is_some_and(is_served)
    }
}

impl Roots {
    /// Returns the system's root certificates, or those in `SSL_CERT_FILE` if that is set, and
    /// those in `CONSORTIUM_EXTRA_ROOTS`.
    pub fn system() -> Self {
        Self {
            trust: Trust::system(),
            ..Self::none()
        }
    }

    /// Returns only the certificates in a file, such as a member's self-signed certificate.
    ///
    /// # Errors
    ///
    /// Fails like [`Roots::and_file`].
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, ClientError> {
        Self::none().and_file(path.as_ref())
    }

    /// Like [`Roots::from_file`], for certificates that the program has in memory.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if `content` contains no valid certificate.
    pub fn from_pem(content: &[u8]) -> Result<Self, ClientError> {
        Ok(Self {
            trust: Trust::from_pem(content).map_err(invalid)?,
            pinned: None,
        })
    }

    /// Trusts exactly the first certificate in the file of a member on this machine, whatever its
    /// names and dates. The file is read again if the member presents another certificate, because
    /// a renewal must not stop a command that runs for months.
    pub fn pinned(path: &Path) -> Result<Self, ClientError> {
        Ok(Self {
            pinned: Some(Pinned {
                path: path.to_owned(),
                first: Some(read_certificates(path)?.swap_remove(0)),
                served: None,
            }),
            ..Self::none()
        })
    }

    /// Like [`Roots::pinned`], but also trusts the certificates whose SHA-256 digests are listed in
    /// the file `served`. Neither file has to exist yet.
    pub fn pinned_or_served(path: &Path, served: &Path) -> Self {
        Self {
            pinned: Some(Pinned {
                path: path.to_owned(),
                first: read_certificates(path)
                    .ok()
                    .map(|mut chain| chain.swap_remove(0)),
                served: Some(served.to_owned()),
            }),
            ..Self::none()
        }
    }

    /// Returns an empty set, for addresses without TLS.
    pub(crate) fn none() -> Self {
        Self {
            trust: Trust::default(),
            pinned: None,
        }
    }

    /// Adds the certificates in a file, for example those of a private certificate authority. The
    /// file may contain any number of certificates in PEM. A certificate that is marked `CA:FALSE`
    /// is trusted only for the server that presents it.
    ///
    /// # Errors
    ///
    /// [`ClientError::Home`] if the file cannot be read or contains no valid certificate.
    pub fn and_file(mut self, path: &Path) -> Result<Self, ClientError> {
        let added = self.trust.add_file(path);
        added.map_err(|reason| bad_file(path, reason))?;
        Ok(self)
    }

    /// Returns whether these roots are for a member on this machine.
    pub(crate) fn is_pinned(&self) -> bool {
        self.pinned.is_some()
    }
}

impl ServerCheck for Roots {
    fn describe(&self) -> String {
        match &self.pinned {
            Some(pinned) => pinned.path.display().to_string(),
            None => self.trust.describe(),
        }
    }

    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let Some(pinned) = &self.pinned else {
            return self.trust.check(leaf, intermediates, name, now);
        };
        if pinned.accepts(leaf) {
            return Ok(());
        }
        Err(CertificateError::ApplicationVerificationFailure.into())
    }
}

/// Returns the certificates in a file, of which there is at least one.
pub(crate) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, ClientError> {
    let bytes = pem::read_file(path).map_err(|error| bad_file(path, error))?;
    pem::certificates(&bytes).map_err(|error| bad_file(path, error))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    #[test]
    fn a_members_certificate_vouches_only_for_itself() {
        let key = KeyPair::generate().expect("a key");
        let params = |name: &str| {
            let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = IsCa::ExplicitNoCa;
            params
        };
        let mut expired = params("old.example");
        expired.not_after = rcgen::date_time_ymd(2000, 1, 1);
        let expired = expired.self_signed(&key).expect("signed");
        let bob = params("bob.example").self_signed(&key).expect("signed");
        let issuer = Issuer::new(params("bob.example"), &key);
        let forged = params("alice.example").signed_by(&key, &issuer);
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("members.pem");
        std::fs::write(&path, bob.pem() + &expired.pem()).expect("written");
        let roots = Roots::from_file(&path).expect("two certificates");
        for (leaf, name, is_valid) in [
            (&bob, "bob.example", true),
            (&bob, "alice.example", false),
            (&expired, "old.example", false),
            (&forged.expect("signed"), "alice.example", false),
        ] {
            let server = ServerName::try_from(name).expect("a name");
            let (chain, now) = ([bob.der().clone()], UnixTime::now());
            let verified = roots.check(leaf.der(), &chain, &server, now);
            assert_eq!(verified.is_ok(), is_valid, "{name}: {verified:?}");
        }
    }
}
