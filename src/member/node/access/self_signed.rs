//! Creates self-signed certificates, for `certificate create` and for a member that has no other.
//!
//! A member's automatic certificate does not expire. Holders of the ledger's keys trust it only
//! while the member's identity vouches for it, so a date would add nothing but a way to fail.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use consortium_api::access::CertificateInfo;
use consortium_crypto::sha256;
use consortium_datadir::access::files::{replace_private, replace_with_mode};
use consortium_datadir::access::{AccessError, access_error};
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use zeroize::Zeroizing;

use super::TlsFiles;

/// The end of the year 9999, which means "no expiry" in RFC 5280.
const NO_EXPIRY: Duration = Duration::from_secs(253_402_300_799);
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Returns a certificate and its key in PEM format.
///
/// The certificate is not a CA's, so a client that trusts it trusts these hosts and nothing else.
///
/// # Errors
///
/// Fails if a host is not a valid name.
pub fn create(
    hosts: &[String],
    starts: SystemTime,
    expires: SystemTime,
) -> Result<(String, Zeroizing<String>), String> {
    let date = |time: SystemTime| {
        let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH);
        rcgen::date_time_ymd(1970, 1, 1) + since_epoch.unwrap_or_default()
    };

    let create = || {
        // A handshake with P-384, which is the library's default, takes several times as long.
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;

        let mut params = CertificateParams::new(hosts)?;
        // Clients look up a trusted certificate by its subject, so members must not share one.
        let unique = sha256(&[key.public_key_raw()]);
        let subject = format!("consortium member {}", hex::encode(&unique.0[..8]));
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, subject);

        params.is_ca = IsCa::ExplicitNoCa;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        params.not_before = date(starts);
        params.not_after = date(expires);

        let certificate = params.self_signed(&key)?;
        Ok((certificate.pem(), Zeroizing::new(key.serialize_pem())))
    };

    create().map_err(|error: rcgen::Error| format!("cannot create the certificate: {error}"))
}

/// Returns the hosts of a new automatic certificate, or `None` if the `current` one covers `host`.
pub(super) fn needed_hosts(
    current: Option<&CertificateInfo>,
    host: Option<&str>,
) -> Option<Vec<String>> {
    let mut hosts = BTreeSet::new();
    if let Some(info) = current {
        hosts.extend(info.names.iter().cloned());
        hosts.extend(info.addresses.iter().map(IpAddr::to_string));
    }

    let count = hosts.len();
    hosts.extend(LOCAL_HOSTS.into_iter().chain(host).map(|host| {
        let ip = host.parse::<IpAddr>();
        ip.map_or_else(
            |_| host.trim_end_matches('.').to_ascii_lowercase(),
            |ip| ip.to_string(),
        )
    }));

    (hosts.len() > count).then(|| Vec::from_iter(hosts))
}

impl TlsFiles {
    /// Returns a new automatic certificate and its key, without saving them.
    pub(super) fn generate(
        &self,
        hosts: &[String],
    ) -> Result<(String, Zeroizing<String>), AccessError> {
        let created = create(
            hosts,
            SystemTime::UNIX_EPOCH,
            SystemTime::UNIX_EPOCH + NO_EXPIRY,
        );
        created.map_err(|why| access_error(&self.certificate, why, "check api_url"))
    }

    /// Replaces the automatic certificate if it is missing or damaged, or does not cover `host`.
    pub(super) fn renew(&self, host: Option<&str>) -> Result<(), AccessError> {
        let current = self.current();
        if let Some(hosts) = needed_hosts(current.as_ref(), host) {
            let (certificate, key) = self.generate(&hosts)?;
            replace_private(&self.key, &key)?;
            replace_with_mode(&self.certificate, &certificate, 0o644)?;
        }

        Ok(())
    }

    /// Describes the automatic certificate that the member will use, without changing a file.
    pub(super) fn preview(&self, host: Option<&str>) -> Result<CertificateInfo, AccessError> {
        if let Some(current) = self.current() {
            return Ok(current);
        }

        let (certificate, key) = self.generate(&needed_hosts(None, host).unwrap_or_default())?;
        let tls = super::Tls::from_pem(certificate.as_bytes(), key.as_bytes(), None);
        Ok(tls.map_err(|error| self.explain(&error))?.info().clone())
    }

    fn current(&self) -> Option<CertificateInfo> {
        self.load().ok().map(|tls| tls.info().clone())
    }
}
