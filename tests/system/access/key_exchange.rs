//! The hybrid key exchange, against older peers and against OpenSSL.

use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

use consortium::client::{Api, Credentials, Roots};
use consortium_testing::until;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConnection, HandshakeKind, NamedGroup, RootCertStore};

use super::*;

/// Connects to the API of the member in `place`, and returns the group that was negotiated.
fn negotiate(place: &Place, provider: CryptoProvider) -> NamedGroup {
    let certificate =
        CertificateDer::from_pem_slice(read(place, "api.crt").as_bytes()).expect("PEM");
    let mut roots = RootCertStore::empty();
    roots.add(certificate).expect("a certificate");
    let config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();

    let name = "localhost".try_into().expect("a name");
    let mut connection = ClientConnection::new(Arc::new(config), name).expect("TLS");
    let mut socket = TcpStream::connect(stranger(place).address).expect("a connection");
    connection.complete_io(&mut socket).expect("a handshake");

    // Any other kind would have cost a second round trip.
    assert_eq!(connection.handshake_kind(), Some(HandshakeKind::Full));
    connection
        .negotiated_key_exchange_group()
        .expect("a group")
        .name()
}

fn member_with_tls() -> (Place, Running) {
    let place = Place::new();
    found_alice(&place);
    run(&place, "certificate create");
    let member = start(&place);
    (place, member)
}

#[test]
fn the_api_prefers_the_hybrid_group_and_serves_older_clients() {
    let (place, _member) = member_with_tls();

    let current = negotiate(&place, consortium_tls::provider());
    assert_eq!(current, NamedGroup::X25519MLKEM768);
    let older = negotiate(&place, consortium_tls::classical_provider());
    assert_eq!(older, NamedGroup::X25519);
}

#[test]
fn a_dropped_handshake_names_the_setting_that_shortens_it() {
    const ML_KEM_KEY_BYTES: u16 = 1184;
    let place = Place::new();
    for (setting, is_long) in [("hybrid", true), ("classical", false)] {
        let firewall = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("https://{}", firewall.local_addr().expect("an address"));
        let (sender, lengths) = std::sync::mpsc::sync_channel(1);
        std::thread::spawn(move || {
            for mut socket in firewall.incoming().map_while(Result::ok) {
                let mut head = [0; 5];
                if std::io::Read::read_exact(&mut socket, &mut head).is_ok() {
                    sender.try_send(u16::from_be_bytes([head[3], head[4]])).ok();
                }
            }
        });

        let mut command = place.program(&format!("status --api {url}"));
        command.env("CONSORTIUM_KEY_EXCHANGE", setting);
        let message = err(&command.output().expect("the program runs"));
        assert!(message.contains("without a proxy"), "{message}");
        assert_eq!(message.contains("=classical"), is_long, "{message}");
        assert_eq!(
            lengths.try_recv().expect("a handshake") > ML_KEM_KEY_BYTES,
            is_long
        );
    }
}

#[test]
fn an_invalid_setting_for_connections_stops_a_command_at_its_start() {
    let place = Place::new();
    for name in ["CONSORTIUM_EXTRA_ROOTS", "CONSORTIUM_KEY_EXCHANGE"] {
        let output = place.program("engines").env(name, "not valid").output();
        let output = output.expect("the program runs");
        assert_error(&err(&output), &format!("invalid_config: {name}"));
    }
}

#[test]
fn an_unusable_proxy_stops_only_the_requests_that_need_it() {
    let place = Place::new();
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = server.local_addr().expect("an address");
    let run = |words: &[&str]| {
        let mut program = place.program(words);
        program.envs([("HTTPS_PROXY", ""), ("https_proxy", "")]);
        program.env("ALL_PROXY", format!("socks://me:hush@{address}"));
        program.output().expect("the program runs")
    };

    assert!(run(&["engines"]).status.success());
    let message = err(&run(&["status", "--api", &format!("https://{address}")]));
    assert!(
        message.contains("ALL_PROXY must have the form"),
        "{message}"
    );
    assert!(!message.contains("hush"), "{message}");
    server.set_nonblocking(true).expect("a socket");
    assert!(server.accept().is_err(), "the proxy was bypassed");
}

/// Returns a command of OpenSSL 3.5 or later that allows only the hybrid group.
fn openssl(command: &str) -> Command {
    let program = std::env::var_os("TEST_OPENSSL").unwrap_or_else(|| "openssl".into());
    let mut openssl = Command::new(program);
    openssl.args([command, "-tls1_3", "-groups", "X25519MLKEM768"]);
    openssl
}

#[test]
#[ignore = "needs OpenSSL 3.5 or later"]
fn the_hybrid_group_agrees_with_openssl_in_both_directions() {
    let (place, _member) = member_with_tls();
    let certificate = place.path(DIR).join("api.crt");

    let client = openssl("s_client")
        .args(["-brief", "-connect", &stranger(&place).address])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&client.stderr);
    assert!(report.contains("CONNECTION ESTABLISHED"), "{report}");
    assert!(report.contains("X25519MLKEM768"), "{report}");

    // This server prints what it decrypts, and ends after one connection or when its input closes.
    let address = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let log = place.path("server.log");
    let mut server = openssl("s_server")
        .args(["-naccept", "1", "-accept", &address.to_string(), "-cert"])
        .arg(&certificate)
        .arg("-key")
        .arg(place.path(DIR).join("api.key"))
        .stdin(Stdio::piped())
        .stdout(fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    let find_in_log = |text| fs::read_to_string(&log).unwrap().find(text);
    until("OpenSSL listens", || find_in_log("ACCEPT"));

    let roots = Roots::from_file(certificate).unwrap();
    let credentials = Credentials::default().with_roots(roots);
    let api = Api::with_credentials(&format!("https://{address}"), &credentials).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.spawn(async move { api.status(std::time::Duration::from_secs(60)).await });
    until("OpenSSL decrypts the request", || {
        find_in_log("GET /v1/status")
    });

    server.kill().unwrap();
    server.wait().unwrap();
}
