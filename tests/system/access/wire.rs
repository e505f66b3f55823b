//! A small HTTP client that keeps one connection, and a CA for client certificates.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion};

use super::*;

/// A read that takes longer than this fails the test instead of hanging it.
const READ_LIMIT: Duration = Duration::from_secs(60);

/// A certificate and its key, in PEM format.
pub(super) type Pems = (String, String);

/// Returns a TLS configuration that trusts only `ca` and presents the certificate `own`.
pub(super) fn trusting(
    ca: &str,
    versions: &[&'static SupportedProtocolVersion],
    own: Option<&Pems>,
) -> Arc<ClientConfig> {
    let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM");
    let mut roots = RootCertStore::empty();
    roots.add(der(ca)).expect("a certificate");
    let provider = Arc::new(consortium_tls::classical_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(versions);
    let builder = builder.expect("versions").with_root_certificates(roots);
    Arc::new(match own {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("PEM");
            let config = builder.with_client_auth_cert(vec![der(certificate)], key);
            config.expect("a certificate with its key")
        }
    })
}

pub(super) struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub(super) fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        Self(CertifiedIssuer::self_signed(params, key).expect("a certificate"))
    }

    pub(super) fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate with the common name `name`, which is valid until `year` begins.
    pub(super) fn issue(&self, name: &str, year: i32) -> Pems {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.0).expect("a certificate");
        (certificate.pem(), key.serialize_pem())
    }

    /// Trusts this CA for client certificates of the member in `place`.
    pub(super) fn install(&self, place: &Place) {
        write(place, "clients.crt", &self.pem());
        set(place, "api_client_ca = \"clients.crt\"");
    }
}

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    /// The header lines, in lower case.
    pub(super) headers: String,
    /// The body, which is empty for a stream.
    pub(super) text: String,
}

impl Response {
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }

    #[track_caller]
    pub(super) fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.text);
        self.json()
    }

    /// Asserts that this is an error with the given code, whose message contains `cause`.
    #[track_caller]
    pub(super) fn is(&self, status: u16, code: &str, cause: &str) {
        let problem = self.json();
        let found = (self.status, problem["code"].as_str());
        assert_eq!(found, (status, Some(code)), "{}", self.text);
        let message = problem["message"].as_str().expect("a message");
        assert!(message.contains(cause), "{message}");
    }
}

trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

pub(super) struct Caller {
    pub(super) address: String,
    pub(super) host: &'static str,
    pub(super) tls: Option<Arc<ClientConfig>>,
    pub(super) secret: Option<String>,
    connection: Option<BufReader<Box<dyn Stream>>>,
    /// Whether the connection can carry another request.
    is_reusable: bool,
}

impl Caller {
    pub(super) fn new(address: &str, tls: Option<Arc<ClientConfig>>) -> Self {
        Self {
            address: address.into(),
            host: "localhost",
            tls,
            secret: None,
            connection: None,
            is_reusable: false,
        }
    }

    pub(super) fn with_token(mut self, secret: &str) -> Self {
        self.secret = Some(secret.into());
        self
    }

    pub(super) fn with_certificate(mut self, place: &Place, own: &Pems) -> Self {
        let ca = read(place, "api.crt");
        self.tls = Some(trusting(&ca, rustls::ALL_VERSIONS, Some(own)));
        self
    }

    pub(super) fn get(&mut self, path: &str) -> Response {
        self.try_send("GET", path, "", &[]).expect(path)
    }

    pub(super) fn submit(&mut self, group: &[u8]) -> Response {
        let sent = self.try_send(
            "POST",
            "/v1/transactions",
            "application/octet-stream",
            group,
        );
        sent.expect("a response")
    }

    pub(super) fn operate(&mut self, operation: Value) -> Response {
        let body = json!({ "operation": operation }).to_string();
        let sent = self.try_send(
            "POST",
            "/v1/transactions",
            "application/json",
            body.as_bytes(),
        );
        sent.expect("a response")
    }

    /// Reads an open stream until it has delivered `text` or has ended, and returns what arrived.
    pub(super) fn stream_until(&mut self, text: &str) -> String {
        let (connection, mut arrived) = (self.connection.as_mut().expect("open"), String::new());
        while !arrived.contains(text) && !arrived.ends_with("\r\n0\r\n") {
            match connection.read_line(&mut arrived) {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => panic!("{arrived}"),
                Err(_) => break,
            }
        }
        arrived
    }

    fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let socket = TcpStream::connect(&self.address)?;
        socket.set_read_timeout(Some(READ_LIMIT))?;
        socket.set_nodelay(true)?;
        let Some(tls) = self.tls.clone() else {
            return Ok(Box::new(socket));
        };
        let tls = ClientConnection::new(tls, "localhost".try_into().expect("a name"));
        Ok(Box::new(StreamOwned::new(tls.expect("TLS"), socket)))
    }

    pub(super) fn try_send(
        &mut self,
        method: &str,
        path: &str,
        media: &str,
        body: &[u8],
    ) -> io::Result<Response> {
        if !std::mem::take(&mut self.is_reusable) {
            self.connection = Some(BufReader::new(self.connect()?));
        }
        let connection = self.connection.as_mut().expect("connected");
        let secret = self.secret.iter();
        let token: String = secret
            .map(|it| format!("authorization: Bearer {it}\r\n"))
            .collect();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: {}\r\n{token}content-type: {media}\r\n\
             content-length: {}\r\n\r\n",
            self.host,
            body.len()
        );
        connection
            .get_mut()
            .write_all(&[head.as_bytes(), body].concat())?;
        let mut headers = String::new();
        while !headers.ends_with("\r\n\r\n") {
            if connection.read_line(&mut headers)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let headers = headers.to_lowercase();
        let mut lines = headers.lines();
        let length = lines.find_map(|line| line.strip_prefix("content-length: "));
        let length = length.filter(|_| method != "HEAD");
        let mut text = vec![0; length.map_or(0, |it| it.parse().expect("a length"))];
        connection.read_exact(&mut text)?;
        let status = headers[9..12].parse().expect("a status");
        // A member may close the connection after it has rejected a body without reading it.
        self.is_reusable = length.is_some() && (body.is_empty() || status == 200);
        let text = String::from_utf8(text).expect("text");
        Ok(Response {
            status,
            headers,
            text,
        })
    }
}
