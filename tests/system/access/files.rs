//! How a member treats its certificate, its token file and the setting `api_open`.

use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::time::{Duration, SystemTime};

use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use rustls::version::{TLS12, TLS13};

use super::*;

#[test]
fn a_certificate_gives_a_member_without_settings_the_safe_ones() {
    let place = Place::new();
    found_alice(&place);
    fs::remove_file(place.path(DIR).join("member.toml")).expect("the settings");

    run(&place, "certificate create");
    let settings = read(&place, "member.toml");
    for line in ["api_open = false", "api_hosts = []", "\"api.key\""] {
        assert!(settings.contains(line), "{settings}");
    }
}

#[test]
fn bad_input_is_rejected_with_its_cause() {
    let place = Place::new();
    found_alice(&place);
    for (line, exit, cause) in [
        (
            "token add a --may write",
            2,
            "invalid_scope: \"write\" is not a scope",
        ),
        (
            "token add a --may read --for soon",
            2,
            "invalid_arguments: 90days",
        ),
        ("token add operator --may read", 2, "invalid_name: reserved"),
        ("token revoke a", 1, "access_config: no token called 'a'"),
        ("certificate create --host https://a", 2, "invalid_host"),
    ] {
        fails(&place, line, exit, cause);
    }
    assert!(!place.path(DIR).join("tokens.toml").exists());

    // This port is taken, so a member that got past the check could not listen on it.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let exposed = format!(
        "0.0.0.0:{}",
        taken.local_addr().expect("it is bound").port()
    );
    let settings = read(&place, "member.toml");
    let local = stranger(&place).address;
    write(&place, "member.toml", &settings.replace(&local, &exposed));
    fails(
        &place,
        "start",
        1,
        "access_config: has no TLS and requires no credentials",
    );
    write(&place, "other", "unchanged");
    symlink("other", place.path(DIR).join("member.toml.tmp")).expect("a link");
    run(&place, "certificate create");
    assert_eq!(read(&place, "other"), "unchanged");
    fails(&place, "certificate create", 1, "file_exists: --replace");
    let key = place.path(DIR).join("api.key");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).expect("changed");
    run(&place, "certificate create --replace");
    assert_eq!(fs::metadata(&key).expect("a key").mode() & 0o777, 0o640);
    fails(
        &place,
        "config check",
        1,
        "access_config: but it requires no credentials",
    );
    // `config check` also tries the address, so from here on it must be one of this machine.
    let protected = read(&place, "member.toml").replace(&exposed, "0.0.0.0:0");
    write(
        &place,
        "member.toml",
        &protected.replace("api_open = false", ""),
    );
    assert!(run(&place, "config check").contains("other machines can reach the API"));
    let outside = protected.replace("\"api.key\"", "\"../api.key\"");
    write(&place, "member.toml", &outside);
    fails(
        &place,
        "certificate create --replace",
        1,
        "foreign_certificate",
    );
    write(&place, "member.toml", &protected);
    run(&place, "token add a --may read");
    fails(
        &place,
        "token add a --may submit",
        1,
        "access_config: already a token called 'a'",
    );
    let exposure = &place.json(&format!("config check --dir {DIR}"))["exposure"];
    assert_eq!(
        exposure["tls"]["hosts"],
        json!(["localhost", "127.0.0.1", "::1"])
    );
    assert_eq!(
        (&exposure["is_local"], &exposure["valid_tokens"]),
        (&json!(false), &json!(1))
    );

    let (_, other_key) = Authority::new("old").issue("localhost", 2020);
    for (file, text, cause) in [
        (
            "api.crt",
            "text",
            "access_config: api.crt: it does not contain a valid certificate",
        ),
        (
            "api.key",
            &*other_key,
            "access_config: api.key: the private key does not match",
        ),
        (
            "api.key",
            "text",
            "access_config: api.key: it does not contain",
        ),
        (
            "tokens.toml",
            "[[token",
            "access_config: tokens.toml: line 1",
        ),
    ] {
        let before = read(&place, file);
        write(&place, file, text);
        fails(&place, "start", 1, cause);
        write(&place, file, &before);
    }
    // Unlike a file without permissions, a directory is unreadable for root too.
    let tokens = place.path(DIR).join("tokens.toml");
    fs::remove_file(&tokens).expect("removed");
    fs::create_dir(&tokens).expect("created");
    fails(
        &place,
        "start",
        1,
        "access_config: tokens.toml: the file cannot be read",
    );
}

#[test]
fn a_running_member_reloads_its_files_and_keeps_the_old_ones_if_that_fails() {
    let place = Place::new();
    found_alice(&place);
    run(
        &place,
        "certificate create --host localhost --host *.alice.example",
    );
    let authority = Authority::new("clients");
    authority.install(&place);
    let secret = run(&place, "token add reader --may read");
    let reader = || stranger(&place).with_token(&secret);
    let member = start(&place);
    handshakes(&place, &secret);
    client_certificates(&place, &authority);

    let first = stranger(&place).tls;
    run(&place, "certificate create --replace");
    place.until("the new certificate", || {
        reader().try_send("GET", "/livez", "", &[]).ok()
    });
    let mut outdated = Caller::new(&reader().address, first);
    assert!(outdated.try_send("GET", "/livez", "", &[]).is_err());

    write(&place, "api.key", "text");
    logged(
        &place,
        &["api.key: it does not contain", "previous certificate"],
    );
    write(&place, "tokens.toml", "[[token");
    logged(&place, &["tokens.toml: line 1", "previous tokens"]);
    let warned = || {
        let status = reader().get("/v1/status").ok();
        (status["warnings"].as_array()?.len() == 2).then_some(())
    };
    place.until("both warnings in the status", warned);
    fs::remove_file(place.path(DIR).join("tokens.toml")).expect("removed");
    logged(&place, &["tokens.toml is missing"]);
    fails(
        &place,
        "token revoke reader",
        1,
        "access_config: still accepts the tokens",
    );
    reader().get("/v1/status").ok();
    stranger(&place)
        .get("/v1/status")
        .is(401, "unauthenticated", "");
    assert_eq!(
        log(&place).matches("api.key: it does not contain").count(),
        1
    );

    // Not even a restart without the client CA opens a member whose token file is lost.
    assert_eq!(member.end("INT"), Some(0));
    run(&place, "certificate create --replace");
    let settings = read(&place, "member.toml").replace("api_client_ca", "# api_client_ca");
    write(&place, "member.toml", &settings);
    let _member = start(&place);
    stranger(&place)
        .get("/v1/status")
        .is(401, "unauthenticated", "");
    let mut old = operator(&place);
    old.get("/v1/status").ok();
    fs::remove_file(place.path(DIR).join("operator.token")).expect("removed");
    place.until("a new secret", || {
        (old.get("/v1/status").status == 401).then_some(())
    });
    operator(&place).get("/v1/status").ok();
}

/// A clock that stands still.
#[derive(Debug)]
struct Stopped(SystemTime);

impl TimeProvider for Stopped {
    fn current_time(&self) -> Option<UnixTime> {
        let since_epoch = self.0.duration_since(SystemTime::UNIX_EPOCH).ok();
        since_epoch.map(UnixTime::since_unix_epoch)
    }
}

#[test]
fn an_expired_certificate_is_reported_but_does_not_keep_a_member_from_starting() {
    let place = Place::new();
    found_alice(&place);
    run(&place, "certificate create --for 1ms");
    let cause = "api.crt: the certificate expired at";
    fails(
        &place,
        "config check",
        1,
        &format!("access_config: {cause}"),
    );
    let _member = place.launch(DIR, &[]);
    // The certificate was backdated, so a client whose clock is behind accepts it.
    let mut late = stranger(&place);
    let clock = Stopped(SystemTime::now() - Duration::from_secs(1_800));
    Arc::make_mut(late.tls.as_mut().expect("TLS")).time_provider = Arc::new(clock);
    place.until("a member that is ready", || {
        let ready = late.try_send("GET", "/readyz", "", &[]).ok()?;
        (ready.status == 200).then_some(())
    });
    logged(&place, &["WARN", cause]);
    place.until("the warning in the status", || {
        late.get("/v1/status").text.contains(cause).then_some(())
    });
    let status = place.run(&format!("status --dir {DIR}"));
    let table = String::from_utf8_lossy(&status.stdout);
    assert!(table.contains(cause), "{table}{}", err(&status));

    // The member has been open so far. Its first token file closes it, even if that is damaged.
    write(&place, "tokens.toml", "");
    logged(&place, &["the file is empty", "Only the operator's token"]);
    late.get("/v1/status").is(401, "unauthenticated", "");

    run(&place, "certificate create --replace");
    let renewed = || operator(&place).try_send("GET", "/v1/status", "", &[]).ok();
    place.until("the new certificate", renewed).ok();
}

fn handshakes(place: &Place, secret: &str) {
    let address = stranger(place).address;
    // A client that never starts its handshake delays nobody.
    let _silent = TcpStream::connect(&address).expect("connected");
    for version in [&TLS12, &TLS13] {
        let tls = trusting(&read(place, "api.crt"), &[version], None);
        let mut caller = Caller::new(&address, Some(tls)).with_token(secret);
        caller.host = "api.alice.example:7200";
        caller.get("/v1/status").ok();
        caller.host = "a.b.alice.example";
        caller
            .get("/v1/status")
            .is(403, "not_allowed", "not a name");
        logged(place, &["rejected a request", "not a name", "token=reader"]);
    }
    let plain = Caller::new(&address, None).get("/v1/status");
    plain.is(400, "tls_required", "HTTPS");
}

fn client_certificates(place: &Place, authority: &Authority) {
    run(
        place,
        "token add audit --may read --client-certificate audit",
    );
    let presenting = |own| stranger(place).with_certificate(place, &own);
    let foreign = Authority::new("foreign");
    for (own, cause) in [
        (authority.issue("audit", 2020), "expired"),
        (foreign.issue("audit", 4000), "UnknownIssuer"),
    ] {
        assert!(presenting(own).try_send("GET", "/livez", "", &[]).is_err());
        logged(place, &["rejected a TLS handshake", cause]);
    }
    let mut stream = presenting(authority.issue("audit", 4000));
    stream.get("/v1/events").ok();
    write(place, "clients.crt", &foreign.pem());
    stream.stream_until("never");
    logged(place, &["no longer trusted"]);
    presenting(foreign.issue("audit", 4000))
        .get("/v1/status")
        .ok();
}
