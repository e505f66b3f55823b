//! Configures mutual TLS 1.3 with raw Ed25519 public keys (RFC 7250 and RFC 8410).
//!
//! There is no certificate authority. A handshake succeeds only if each end expects the other's
//! identity key and both belong to the same chain. Sessions are never resumed, because a resumed
//! session would not present its key.
//!
//! The ALPN protocol name (RFC 7301) contains the chain id and the lane, so a member of another
//! chain is rejected at its first message. Optional features are negotiated by offering longer
//! names. Their suffixes announce, in this order, the overlay's name, support for datagrams, and
//! the closing of unneeded links. The longest name that both ends offer is selected.

use std::sync::Arc;

use consortium_crypto::{Digest, PublicKey, SecretKey};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName,
    Error, ServerConfig, SignatureScheme,
};
use zeroize::Zeroizing;

use super::{Lane, NetError, Refusal};

/// The version of the framing protocol. Peers with different versions cannot connect.
const WIRE_VERSION: u8 = 1;

/// An overlay's name is truncated to this length, because an ALPN name has at most 255 bytes.
const NAME_CHARS_MAX: usize = 128;

/// The DER bytes that precede an Ed25519 seed in a version 1 PKCS#8 document (RFC 8410).
const PKCS8_PREFIX: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];
/// The DER bytes that precede an Ed25519 key in a SubjectPublicKeyInfo.
const SPKI_PREFIX: [u8; 12] = [
    0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00,
];

/// The lane (class of traffic) and the optional features that a handshake negotiated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Negotiated {
    /// The lane (class of traffic) that the connection carries.
    pub(super) lane: Lane,
    /// Whether both ends offered the same overlay.
    pub(super) shares_overlay: bool,
    /// Whether both ends support datagrams.
    pub(super) has_datagrams: bool,
    /// Whether both ends close links that neither of them needs.
    pub(super) closes_unneeded: bool,
}

/// Our identity key and chain id, from which TLS configurations are built.
pub(super) struct Identity {
    public: PublicKey,
    chain: Digest,
    certified: Arc<CertifiedKey>,
    provider: Arc<CryptoProvider>,
    /// The optional ALPN suffixes. Each can be negotiated only together with all earlier ones.
    offers: Vec<String>,
    /// Whether the last of `offers` is the offer to close unneeded links.
    closes_unneeded: bool,
}

impl Identity {
    /// Loads our secret identity key into the TLS library. Fails if it is not an Ed25519 key.
    pub(super) fn new(secret: &SecretKey, chain: Digest) -> Result<Self, NetError> {
        let refused = |error: Error| NetError::Identity {
            reason: error.to_string(),
        };

        let mut document = Zeroizing::new([0; 48]);
        document[..16].copy_from_slice(&PKCS8_PREFIX);
        document[16..].copy_from_slice(secret.seed());
        let signer =
            rustls::crypto::ring::sign::any_eddsa_type(&PrivatePkcs8KeyDer::from(&document[..]))
                .map_err(refused)?;

        let public = secret.public();
        // This rejects the simulator's keys, whose public keys are not derived as in Ed25519.
        let ours = spki(&public);
        if signer.public_key().is_none_or(|key| key.as_ref() != ours) {
            return Err(NetError::Identity {
                reason: "it is not an Ed25519 key".into(),
            });
        }

        let certified = CertifiedKey::new(vec![ours.into()], signer);
        Ok(Self {
            public,
            chain,
            certified: Arc::new(certified),
            provider: Arc::new(consortium_tls::server_provider()),
            offers: Vec::new(),
            closes_unneeded: false,
        })
    }

    /// Replaces the cryptography, to act as a member without the hybrid key exchange.
    #[cfg(test)]
    pub(super) fn with_provider(mut self, provider: CryptoProvider) -> Self {
        self.provider = Arc::new(provider);
        self
    }

    /// Adds the name of `overlay` to the features that we announce in handshakes. Also announces
    /// support for datagrams if `has_datagrams` is true.
    pub(super) fn offering(mut self, overlay: Option<&str>, has_datagrams: bool) -> Self {
        if let Some(name) = overlay {
            self.offers
                .push(name.chars().take(NAME_CHARS_MAX).collect());
            if has_datagrams {
                self.offers.push("datagrams".into());
            }
        }
        self
    }

    /// Adds the offer to close links that neither end needs, if `is_offered` is true. It must be
    /// the last offer.
    pub(super) fn closing_unneeded(mut self, is_offered: bool) -> Self {
        if is_offered {
            self.offers.push("on-demand".into());
        }
        self.closes_unneeded = is_offered;
        self
    }

    pub(super) fn public(&self) -> PublicKey {
        self.public
    }

    /// Returns the ALPN names that we offer for `lane`, most preferred first.
    pub(super) fn protocols(&self, lane: Lane) -> Vec<Vec<u8>> {
        self.choices(lane)
            .into_iter()
            .map(|(name, _)| name)
            .collect()
    }

    /// Decodes the negotiated ALPN name. Returns `None` if it is missing or is not one of ours.
    pub(super) fn negotiated(&self, protocol: Option<&[u8]>) -> Option<Negotiated> {
        let mut choices = Lane::ALL.into_iter().flat_map(|lane| self.choices(lane));
        let chosen = choices.find(|(name, _)| protocol == Some(name.as_slice()));
        chosen.map(|(_, negotiated)| negotiated)
    }

    /// Returns the ALPN names for `lane` with their meanings, most preferred first.
    fn choices(&self, lane: Lane) -> Vec<(Vec<u8>, Negotiated)> {
        // The suffixes `+reports` and `tells` are part of every name of this wire version.
        let reports = if lane == Lane::Votes { "+reports" } else { "" };
        let chain = self.chain;
        let lane_name = lane.name();

        let choice = |count: usize| {
            let mut name = format!("consortium/{WIRE_VERSION}/{chain}/{lane_name}{reports}/tells");
            for offer in &self.offers[..count] {
                name = format!("{name}/{offer}");
            }

            let closes_unneeded = self.closes_unneeded && count == self.offers.len();
            let count = count - usize::from(closes_unneeded);
            let negotiated = Negotiated {
                lane,
                closes_unneeded,
                shares_overlay: count > 0,
                has_datagrams: count > 1,
            };
            (name.into_bytes(), negotiated)
        };

        (0..=self.offers.len()).rev().map(choice).collect()
    }

    /// Returns the TLS configuration for dialing the peer whose identity key is `key`.
    pub(super) fn client(&self, key: PublicKey, lane: Lane) -> Arc<ClientConfig> {
        let verifier = Arc::new(Expected {
            allowed: Box::new(move |shown| *shown == key),
            provider: self.provider.clone(),
        });
        let mut config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&TLS13])
            .expect("the ring provider must support TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
                self.certified.clone(),
            )));

        config.alpn_protocols = self.protocols(lane);
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        Arc::new(config)
    }

    /// Returns the TLS configuration for accepting peers whose keys pass the predicate `allowed`.
    pub(super) fn server(
        &self,
        allowed: impl Fn(&PublicKey) -> bool + Send + Sync + 'static,
    ) -> Arc<ServerConfig> {
        let verifier = Arc::new(Expected {
            allowed: Box::new(allowed),
            provider: self.provider.clone(),
        });
        let mut config = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&TLS13])
            .expect("the ring provider must support TLS 1.3")
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(
                self.certified.clone(),
            )));

        config.alpn_protocols = Lane::ALL.map(|lane| self.protocols(lane)).concat();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Arc::new(config)
    }
}

/// Returns a placeholder for the server name that rustls requires. It is neither sent nor checked,
/// because keys are pinned.
pub(super) fn any_name() -> ServerName<'static> {
    ServerName::try_from("member").expect("the placeholder must be a valid DNS name")
}

/// Returns the key that the other end presented, if it is a single Ed25519 key.
pub(super) fn presented_key(shown: Option<&[CertificateDer<'_>]>) -> Option<PublicKey> {
    let [one] = shown? else { return None };
    let key = one.as_ref().strip_prefix(SPKI_PREFIX.as_slice())?;
    Some(PublicKey(Digest(key.try_into().ok()?)))
}

/// Classifies the error of a failed handshake.
pub(super) fn reason(error: &std::io::Error) -> Refusal {
    let inner = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<Error>());
    // An error that is not from the TLS library comes from the socket.
    let Some(inner) = inner else {
        return Refusal::HungUp;
    };

    let stranger = CertificateError::ApplicationVerificationFailure;
    if *inner == Error::InvalidCertificate(stranger) {
        return Refusal::StrangerKey;
    }

    let chain = AlertDescription::NoApplicationProtocol;
    if matches!(inner, Error::NoApplicationProtocol) || *inner == Error::AlertReceived(chain) {
        return Refusal::WrongChain;
    }

    if *inner == Error::AlertReceived(AlertDescription::AccessDenied) {
        return Refusal::Denied;
    }

    Refusal::Malformed
}

fn spki(key: &PublicKey) -> Vec<u8> {
    [SPKI_PREFIX.as_slice(), key.as_bytes()].concat()
}

/// A certificate verifier that accepts only the allowed raw keys.
struct Expected {
    allowed: Box<dyn Fn(&PublicKey) -> bool + Send + Sync>,
    provider: Arc<CryptoProvider>,
}

impl std::fmt::Debug for Expected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("pinned keys")
    }
}

impl Expected {
    fn check(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        if !others.is_empty() {
            return Err(CertificateError::BadEncoding.into());
        }

        let key = presented_key(Some(std::slice::from_ref(shown)));
        let key = key.ok_or(CertificateError::BadEncoding)?;
        if (self.allowed)(&key) {
            Ok(())
        } else {
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
    }

    fn verify(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &SubjectPublicKeyInfoDer::from(shown.as_ref()),
            signature,
            &self.provider.signature_verification_algorithms,
        )
    }
}

/// Rejects TLS 1.2, which only the HTTP API and its clients accept.
fn refuse_old() -> Result<HandshakeSignatureValid, Error> {
    Err(Error::General("TLS 1.2 is not supported".into()))
}

impl ServerCertVerifier for Expected {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(shown, others)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _shown: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        refuse_old()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify(message, shown, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for Expected {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(shown, others)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _shown: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        refuse_old()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify(message, shown, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
