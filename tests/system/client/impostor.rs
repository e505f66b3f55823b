//! A TLS server that greets clients as a test tells it to, and records the tokens that it gets.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use consortium::api::statements::Greeting;
use consortium::committee::ViewId;
use consortium::crypto::Digest;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;

/// The impostor's clock, which is decades behind.
pub(crate) const CLOCK: u64 = 1_000;

pub(crate) struct Impostor {
    pub(crate) url: String,
    pub(crate) tokens: Mutex<Vec<String>>,
    tls: Arc<ServerConfig>,
    certificate: String,
    sign: Box<dyn Fn(Greeting) -> String + Send + Sync>,
}

impl Impostor {
    /// Starts a server that passes each truthful greeting to `sign`, and lists no other members.
    pub(crate) fn start(sign: impl Fn(Greeting) -> String + Send + Sync + 'static) -> Arc<Self> {
        let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("generated");
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let provider = Arc::new(consortium_tls::classical_provider());
        let tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key);
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let impostor = Arc::new(Self {
            url: format!("https://{}", listener.local_addr().expect("an address")),
            tokens: Mutex::default(),
            tls: Arc::new(tls.expect("a certificate with its key")),
            certificate: BASE64_STANDARD.encode(own.cert.der()),
            sign: Box::new(sign),
        });
        let server = Arc::clone(&impostor);
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let server = Arc::clone(&server);
                thread::spawn(move || server.respond(socket));
            }
        });
        impostor
    }

    fn respond(&self, socket: TcpStream) -> io::Result<()> {
        let tls = ServerConnection::new(Arc::clone(&self.tls)).expect("TLS");
        let mut stream = StreamOwned::new(tls, socket);
        let mut body = json!({ "height": 0, "members": [], "clients": [] });
        let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
        for line in lines.take_while(|line| !line.is_empty()) {
            if let Some((_, token)) = line.split_once(": Bearer ") {
                self.tokens.lock().expect("a lock").push(token.into());
            } else if let Some(rest) = line.strip_prefix("GET /v1/identity?nonce=") {
                body = json!({ "greeting": self.greet(rest[..64].parse().expect("a nonce")) });
            }
        }
        let length = body.to_string().len();
        let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}");
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
        stream.conn.send_close_notify();
        stream.flush()
    }

    fn greet(&self, nonce: Digest) -> String {
        let (url, certificates) = (self.url.clone(), vec![self.certificate.clone()]);
        (self.sign)(Greeting::new(nonce, url, certificates, CLOCK, ViewId(0)))
    }
}
