//! The ledger's keys as credentials, seen from the members. `client::behaviours::keys` tests the
//! clients, and shares the functions that set up a ledger.

use std::time::SystemTime;

use consortium::api::statements::{KeyToken, Statement};
use consortium::client::Keystore;
use consortium::crypto::Digest;

use super::*;

/// Founds a closed ledger whose members, separated by commas, accept its keys.
pub(crate) fn found(names: &str) -> Place {
    let place = Place::new();
    place.done(&format!("init --names {names} --dir ledger"));
    place
}

pub(crate) fn configure(place: &Place, member: &str, lines: &str) {
    let file = format!("../{member}/member.toml");
    write(place, &file, &format!("{lines}\n{}", read(place, &file)));
}

/// Starts the members, and waits until each of them knows the addresses of the others.
pub(crate) fn start_all(place: &Place, names: &str) -> Vec<Running> {
    let names = names.split(',');
    let running = names
        .clone()
        .map(|it| place.start(&format!("ledger/{it}")))
        .collect();
    for name in names.clone() {
        place.until("the members' addresses", || {
            let secret = read(place, &format!("../{name}/operator.token"));
            let mut operator = caller(place, name).with_token(secret.trim());
            let listed = operator.try_send("GET", "/v1/access", "", &[]).ok()?.json();
            let members = listed["members"].as_array()?;
            let is_known = |name| {
                members
                    .iter()
                    .any(|it| it["name"] == name && it["url"].is_string())
            };
            names.clone().all(|it: &str| is_known(it)).then_some(())
        });
    }
    running
}

/// Runs a command on the directory of `member`, and returns its output.
pub(crate) fn command(place: &Place, line: &str, member: &str) -> String {
    place
        .done(&format!("{line} --dir ledger/{member}"))
        .trim()
        .to_owned()
}

pub(crate) fn url(place: &Place, member: &str) -> String {
    format!("https://{}", caller(place, member).address)
}

pub(crate) fn chain(place: &Place) -> Digest {
    place.genesis().chain()
}

fn caller(place: &Place, member: &str) -> Caller {
    let settings: toml::Table = read(place, &format!("../{member}/member.toml"))
        .parse()
        .expect("TOML");
    let certificate = fs::read_to_string(place.path(&format!("ledger/{member}/api-auto.crt")));
    let tls = certificate
        .ok()
        .map(|it| trusting(&it, rustls::ALL_VERSIONS, None));
    Caller::new(settings["listen_api"].as_str().expect("an address"), tls)
}

fn client_key(place: &Place, name: &str) -> SecretKey {
    Keystore::at(place.path("home")).key(name).expect("a key")
}

/// Returns the claims of a token for `member` that expires in `seconds`.
fn claims(place: &Place, member: &str, seconds: u64) -> KeyToken {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("a time");
    KeyToken::new(place.identity(member).public(), now.as_secs() + seconds)
}

fn client_at(place: &Place, client: &str, member: &str) -> Caller {
    let token = claims(place, member, 3_600).sign(&client_key(place, client), &chain(place));
    caller(place, member).with_token(&token)
}

fn until_status(place: &Place, caller: &mut Caller, path: &str, status: u16) {
    let has_status = || (caller.get(path).status == status).then_some(());
    place.until(&format!("status {status} for {path}"), has_status);
}

#[test]
fn members_admit_exactly_the_named_keys_with_their_current_scopes() {
    let place = &found("alice,bob,carol,dave");
    configure(place, "carol", "api_company_rate = 1");
    let mut members = start_all(place, "alice,bob,carol,dave");
    run(place, "space create a/ --writers everybody --as alice");
    run(place, "submit put a/1 one --as alice");
    let consent = place.done("client consent alice/billing --genesis ledger/genesis.json");
    for _ in ["first", "repeated"] {
        run(
            place,
            &format!("client add billing {} --may read,submit", consent.trim()),
        );
    }
    command(place, "client add erp --may read", "dave");
    let added = place.run("client add shop --dir ledger/alice");
    assert!(
        err(&added).contains("no access to the API"),
        "{}",
        err(&added)
    );
    a_token_is_valid_for_one_key_member_ledger_and_time(place);
    a_jwt_library_signs_tokens(place);
    token_sign_serves_curl_and_the_console(place);
    the_keys_of_one_company_share_a_rate(place);
    a_partner_and_its_client_connect_with_their_keys(place);

    // Alice narrows the scopes, and then loses her certificate and restores an older file.
    let backup = read(place, "access.json");
    run(place, "client allow billing --may read:a/");
    assert!(run(place, "client list").contains("read:a/"));
    until_status(
        place,
        &mut client_at(place, "billing", "bob"),
        "/v1/kv/b",
        403,
    );
    members.remove(0);
    write(place, "access.json", &backup);
    write(place, "api-auto.key", "damaged");
    members.extend(start_all(place, "alice"));
    until_status(
        place,
        &mut client_at(place, "billing", "alice"),
        "/v1/kv/b",
        403,
    );
    let denied = client_at(place, "billing", "bob").get("/v1/kv/b");
    denied.is(403, "forbidden", "'alice/billing' has only read:a/");
    let listed = client_at(place, "billing", "bob").get("/v1/access");
    assert_eq!(listed.ok()["clients"], json!([]));
    revocation_and_removal_end_open_streams(place);
}

fn a_partner_and_its_client_connect_with_their_keys(place: &Place) {
    let urls = ["alice", "bob", "dave"].map(|member| url(place, member));
    let options = "--dir haulier --no-discovery";
    let first = format!("--genesis ledger/genesis.json --api {}", urls.join(","));
    let applicant = place.json(&format!("member join --partner {options} {first}"));
    let key = applicant["key"].as_str().expect("a key");
    let as_partner = |line: &str| place.run(&format!("{line} {options}"));
    assert!(!as_partner("get a/1").status.success());

    let invite = format!("member invite {key} --name haulier --partner");
    command(place, &invite, "bob");
    place.until("the invited key's access", || {
        let joined = as_partner("member join --partner");
        joined.status.success().then_some(())
    });

    // The other members learn the scopes, which outlast the partner's identity key.
    for line in ["client add van --may read", "member identity"] {
        let output = as_partner(line);
        assert!(output.status.success(), "{line}: {}", err(&output));
        let mut van = client_at(place, "van", "alice");
        until_status(place, &mut van, "/v1/kv/a/1", 200);
    }
}

fn a_token_is_valid_for_one_key_member_ledger_and_time(place: &Place) {
    let (chain, billing) = (chain(place), client_key(place, "billing"));
    let valid = claims(place, "bob", 3_600);
    let mut forged = valid.sign(&billing, &chain);
    until_status(
        place,
        &mut caller(place, "bob").with_token(&forged),
        "/v1/kv/a/1",
        200,
    );
    forged.replace_range(forged.len() - 40..forged.len() - 30, "AAAAAAAAAA");
    for (token, cause) in [
        (
            claims(place, "alice", 3_600).sign(&billing, &chain),
            "another member",
        ),
        (claims(place, "bob", 0).sign(&billing, &chain), "expired at"),
        (
            claims(place, "bob", 50_000).sign(&billing, &chain),
            "more than 12 hours",
        ),
        (valid.sign(&billing, &Digest::ZERO), "another ledger"),
        (valid.sign(&key(), &chain), "has no name on the ledger"),
        (forged, "invalid signature"),
        ("eyJhbGciOiJub25lIn0.e30.".into(), "malformed"),
    ] {
        let response = caller(place, "bob").with_token(&token).get("/v1/status");
        response.is(401, "unauthenticated", cause);
    }
    caller(place, "bob")
        .get("/v1/views")
        .is(401, "unauthenticated", "requires a token");
    let unscoped = client_at(place, "shop", "alice").get("/v1/status");
    unscoped.is(401, "unauthenticated", "'alice/shop' has no scopes");
    let mut stream = place.until("a stream with a short token", || {
        let token = claims(place, "bob", 2).sign(&billing, &chain);
        let mut stream = caller(place, "bob").with_token(&token);
        (stream.get("/v1/events").status == 200).then_some(stream)
    });
    assert!(stream.stream_until("has expired").contains("closing"));
}

/// Prints a token from PyJWT. Its last argument is a statement that changes the header or claims.
const PYJWT: &str = r#"
import sys, time, jwt
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
seed, issuer, chain, member, change = sys.argv[1:]
now, header = time.time(), {}
claims = {"iss": issuer, "chain": chain, "aud": member, "exp": now + 900}
exec(change)
key = Ed25519PrivateKey.from_private_bytes(bytes.fromhex(seed))
print(jwt.encode(claims, key, "EdDSA", header))
"#;

fn a_jwt_library_signs_tokens(place: &Place) {
    let root = env!("CARGO_MANIFEST_DIR");
    let python = || std::process::Command::new(format!("{root}/target/servers/python/bin/python"));
    let probe = python().args(["-c", "import jwt"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return consortium_testing::skip("PyJWT is not installed");
    }

    let billing = client_key(place, "billing");
    let present = |change: &str| {
        let output = python()
            .args(["-c", PYJWT, &hex::encode(billing.seed())])
            .args([billing.public().to_string(), chain(place).to_string()])
            .args([&place.identity("bob").public().to_string(), change])
            .output()
            .expect("Python");
        assert!(output.status.success(), "{}", err(&output));
        let token = String::from_utf8_lossy(&output.stdout);
        caller(place, "bob")
            .with_token(token.trim())
            .get("/v1/kv/a/1")
    };

    for change in [
        "pass",
        "header.update(typ=None, kid='billing'); \
         claims.update(aud=['gateway', member], nbf=now, iat=now, jti='17', tenant='north')",
    ] {
        assert_eq!(present(change).status, 200, "{change}");
    }
    for (change, field) in [
        ("claims['nbf'] = now + 600", "`nbf`"),
        ("claims['scope'] = 'read'", "`scope`"),
    ] {
        present(change).is(401, "unauthenticated", field);
    }
}

fn token_sign_serves_curl_and_the_console(place: &Place) {
    let sign = format!(
        "token sign --genesis ledger/genesis.json --api {}",
        url(place, "bob")
    );
    let token = place.done(&format!("{sign} --key billing --save-certificate bob.crt"));
    caller(place, "bob")
        .with_token(token.trim())
        .get("/v1/kv/a/1")
        .ok();
    assert_eq!(
        read(place, "../../bob.crt"),
        read(place, "../bob/api-auto.crt")
    );
    let link = run(place, "token sign --link");
    let token = link.strip_prefix(&format!("{}/#token=", url(place, "alice")));
    caller(place, "alice")
        .with_token(token.expect(&link))
        .get("/v1/health")
        .ok();
    let mistyped = place.run(&format!("{sign} --key biling"));
    assert_error(&err(&mistyped), "key_not_found: there is no key 'biling'");
    assert!(!place.path("home/biling.key").exists());
}

fn the_keys_of_one_company_share_a_rate(place: &Place) {
    run(place, "client allow shop --may monitor");
    // A submission counts once for each transaction, whatever becomes of it.
    let group = signed(place, 0, &vec![put("a/2", "two"); 500]);
    let mut billing = client_at(place, "billing", "carol");
    place.until("a submission", || {
        (billing.submit(&group).status != 429).then_some(())
    });
    let limited = client_at(place, "shop", "carol").get("/v1/status");
    limited.is(429, "rate_limited", "the company of 'alice/shop'");
    client_at(place, "erp", "carol").get("/v1/status").ok();
}

fn revocation_and_removal_end_open_streams(place: &Place) {
    let mut streams = ["billing", "erp"].map(|client| client_at(place, client, "bob"));
    for stream in &mut streams {
        assert_eq!(stream.get("/v1/events").status, 200);
    }
    run(place, "client revoke billing");
    for member in ["alice", "bob", "carol"] {
        command(place, "member remove dave", member);
    }
    for stream in &mut streams {
        assert!(
            stream
                .stream_until("has no name")
                .contains("unauthenticated")
        );
    }
    until_status(
        place,
        &mut client_at(place, "shop", "dave"),
        "/v1/status",
        503,
    );
    run(place, "client add billing");
    let renamed = client_at(place, "billing", "alice").get("/v1/status");
    renamed.is(401, "unauthenticated", "has no scopes");
}

#[test]
fn a_member_admits_no_key_until_its_operator_allows_it() {
    let place = &Place::new();
    found_alice(place);
    run(place, "certificate create");
    let _member = start(place);
    run(place, "client add billing --may read");
    let status = format!(
        "status --genesis ledger/genesis.json --api {}",
        url(place, "alice")
    );
    assert_eq!(code(&place.run(&status)), 1, "no CA vouches for it");
    place.done(&format!("{status} --ca {DIR}/api.crt"));
    assert!(!place.path("home/default.key").exists());
    run(place, "token add other --may monitor");
    let token = client_at(place, "billing", "alice")
        .secret
        .expect("a token");
    let response = stranger(place).with_token(&token).get("/v1/status");
    response.is(401, "unauthenticated", "unknown");
}
