//! Clients that reach their member over TLS, below a path, and through a proxy.
//!
//! `front.pem` is the certificate of `localhost` and `ledger.example`, signed by `ca.pem`, which
//! nobody trusts outside of these tests.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use hyper::Response;
use hyper::http::request::Parts;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::credentials::front::{Front, page};

const CA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/http/ca.pem");
/// Where the member stands on the front's site.
const PREFIX: &str = "/consortium";

fn tls() -> TlsAcceptor {
    let certificate = CertificateDer::from_pem_slice(include_bytes!("front.pem"));
    let key = PrivateKeyDer::from_pem_slice(include_bytes!("front.key"));
    let config =
        ServerConfig::builder_with_provider(Arc::new(consortium_tls::classical_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions of ring")
            .with_no_client_auth()
            .with_single_cert(vec![certificate.expect("PEM")], key.expect("PEM"));
    TlsAcceptor::from(Arc::new(config.expect("a key and its certificate")))
}

/// The rule of a web server that has the member below [`PREFIX`].
fn route(head: &mut Parts) -> Option<Response<Body>> {
    let target = head.uri.to_string();

    // This is the same server under another host name.
    let host = head.headers["host"].to_str().expect("text");
    let other_host = format!("https://{}", host.replace("localhost", "127.0.0.1"));
    for (from, to) in [("/moved", PREFIX), ("/away", &other_host)] {
        if let Some(path) = target.strip_prefix(from) {
            return page(308, ("location", &format!("{to}{path}")));
        }
    }

    let guarded = target.strip_prefix("/guarded");
    if guarded.is_some() && !head.headers.contains_key("authorization") {
        return page(401, ("server", "proxy"));
    }
    let Some(path) = guarded.or(target.strip_prefix(PREFIX)) else {
        return page(404, ("server", "proxy"));
    };
    head.uri = path.parse().expect("a path");
    None
}

/// A proxy that tunnels to ports of this machine, whatever the host is called.
async fn tunnel() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut near = BufReader::new(near);
                let (mut first, mut line) = (String::new(), String::new());
                near.read_line(&mut first).await.expect("a request");
                while line != "\r\n" {
                    line.clear();
                    near.read_line(&mut line).await.expect("a head");
                }
                let to = first.strip_prefix("CONNECT ").expect("a tunnel");
                let port = to.split([':', ' ']).nth(1).expect("a port");
                let far = TcpStream::connect(format!("127.0.0.1:{port}")).await;
                let mut far = far.expect("it listens");
                let opened = near.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await;
                opened.expect("it waits for this");
                copy_bidirectional(&mut near, &mut far).await.ok(); // either may go first
            });
        }
    });
    address
}

fn redirections_are_followed_on_one_host(place: &Place, port: &str) {
    let site = format!("https://localhost:{port}");
    let moved = ["--ca", CA, "--api", &format!("{site}/moved")];
    place.done(&[&moved[..], &["submit", "put", "a//b", "led on"]].concat());
    assert_eq!(
        place.done(&[&moved[..], &["get", "a//b"]].concat()),
        "led on\n"
    );
    let away = ["--ca", CA, "--api", &format!("{site}/away"), "get", "a//b"];
    let refused = place.run(&away);
    let told =
        format!("{site}/away redirects to https://127.0.0.1:{port}; use that address instead");
    assert_eq!(code(&refused), 1);
    assert!(err(&refused).contains(&told), "{}", err(&refused));
}

fn a_proxy_that_wants_a_password_gets_that_advice(place: &Place, port: &str) {
    let bare = format!("https://localhost:{port}/guarded");
    let with_password = bare.replace("//", "//name:secret@");
    for line in ["get a//b", "status", "faults", "tail", "submit put c d"] {
        let words = |url| {
            ["--ca", CA, "--api", url]
                .into_iter()
                .chain(line.split(' '))
        };
        // `status` gives a member less than half a second, which a busy machine can exceed.
        let exit = place.until("advice about the password", || {
            let refused = place.run(&words(&bare).collect::<Vec<_>>());
            let is_advised = err(&refused).contains("next: give them in the address");
            is_advised.then(|| code(&refused))
        });
        assert_eq!(exit, 1, "{line}");
        place.until("the password is accepted", || {
            let output = place.run(&words(&with_password).collect::<Vec<_>>());
            output.status.success().then_some(())
        });
    }
}

#[test]
fn a_client_reaches_its_member_over_tls_below_a_path_and_through_a_proxy() {
    let place = Place::new();
    let mut dev = place.program("dev --dir ledger");
    dev.env("CONSORTIUM_API_HOSTS", "ledger.example");
    let _dev = Dev::run(dev);
    let doors = place.urls();
    let runtime = runtime();
    let front = runtime.block_on(Front::start(&doors[0], Some(tls())));
    front.set(route);
    let (_, port) = front.url.rsplit_once(':').expect("a port");
    let url = format!("https://localhost:{port}{PREFIX}/");
    place.done(&[
        "submit", "--api", &url, "--ca", CA, "put", "a//b", "over TLS",
    ]);
    let get = ["--api", &url, "get", "a//b"];
    assert_eq!(
        place.done(&[&get[..], &["--ca", CA]].concat()),
        "over TLS\n"
    );
    let untrusted = place.run(&get);
    assert_eq!(code(&untrusted), 1);
    assert!(err(&untrusted).contains("--ca FILE"), "{}", err(&untrusted));
    assert!(err(&untrusted).contains("without a proxy, trusting "));
    let tail = [
        "--api", &url, "--ca", CA, "tail", "--from", "0", "-o", "json",
    ];
    assert_eq!(place.done(&tail).lines().count(), 1);

    redirections_are_followed_on_one_host(&place, port);
    a_proxy_that_wants_a_password_gets_that_advice(&place, port);

    let with = |words: &[&str], variables: &[(&str, &str)]| {
        let mut program = place.program(words);
        let output = program.envs(variables.iter().copied()).output();
        let output = output.expect("the program runs");
        assert_eq!(
            code(&output),
            0,
            "{words:?} {variables:?}: {}",
            err(&output)
        );
    };
    // This proxy never responds, so a command that used it would fail.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let nowhere = &*format!("http://{}", silent.local_addr().expect("it is bound"));
    let proxy = format!("http://{}", runtime.block_on(tunnel()));
    let named = format!("https://ledger.example:{port}{PREFIX}");
    with(&get, &[("CONSORTIUM_CA", CA)]);
    with(&get, &[("CONSORTIUM_EXTRA_ROOTS", CA)]);
    with(
        &["--api", &named, "get", "a//b"],
        &[("CONSORTIUM_CA", CA), ("HTTPS_PROXY", &proxy)],
    );
    let spared = [
        ("CONSORTIUM_CA", CA),
        ("HTTPS_PROXY", nowhere),
        ("NO_PROXY", "localhost"),
    ];
    with(&get, &spared);
    with(
        &["--api", &doors[0], "get", "a//b"],
        &[("HTTP_PROXY", nowhere), ("ALL_PROXY", nowhere)],
    );

    // The proxy answers for a member that is gone, and another one is asked.
    signal("KILL", Dev::members(&place)[0]);
    let both = ["--ca", CA, "--api", &url, &doors[1]];
    place.done(&[&both[..], &["submit", "put", "k", "v"]].concat());
    assert_eq!(place.done(&[&both[..], &["get", "k"]].concat()), "v\n");
}
