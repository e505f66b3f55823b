//! The Rust client and the command line with tokens, certificates and members that reject them.
//!
//! The certificates in `credentials/` are self-signed with `test.key`, which protects nothing.
//! `server.pem` and `expired.pem` are for `localhost`, and are marked as authorities, as `openssl
//! req -x509` does. `client.pem` is for `billing`.

pub(crate) mod front;
mod scopes;

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use consortium::api::Wait;
use consortium::application::kv::Operation;
use consortium::blocks::Genesis;
use consortium::client::entries::Content;
use consortium::client::{
    Api, Client, ClientError, Credentials, HttpTransport, Keystore, Members, Options, TrustRoot,
};
use consortium::crypto::SecretKey;
use hyper::Method;
use rustls::version::{TLS12, TLS13};
use tokio::runtime::Runtime;

use self::front::{Front, page, problem, tls};
use crate::support::{Dev, Place, assert_error, code, err};

/// A timeout that no test could wait for, so that an error can only come from failing at once.
const FOREVER: Duration = Duration::from_secs(100_000);

fn file(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/credentials");
    folder.join(name).display().to_string()
}

/// Returns the arguments in `line`, in which `@NAME` stands for a file in `credentials/`.
fn words(line: &str) -> Vec<String> {
    let word = |word: &str| word.strip_prefix('@').map_or_else(|| word.to_owned(), file);
    line.split_whitespace().map(word).collect()
}

/// Runs a command that must succeed, and returns its output.
fn done(place: &Place, line: &str) -> String {
    place.done(&words(line).iter().map(String::as_str).collect::<Vec<_>>())
}

/// Runs a command that must fail at once with `exit`, the `expected` error and a next step.
fn fails(place: &Place, line: &str, exit: i32, expected: &str) -> String {
    let words = words(&format!("--timeout {} {line}", FOREVER.as_secs()));
    let (ended, said) = place.ends(&words.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(ended, Some(exit), "{line}: {said}");
    assert_error(&said, expected);
    assert!(said.contains("\n  next: "), "{line}: {said}");
    said
}

fn client(genesis: &Genesis, apis: Vec<Api>) -> Client {
    let options = Options {
        limit: FOREVER,
        ..Options::default()
    };
    let (rules, key) = (TrustRoot::of(genesis), SecretKey::from_seed([7; 32]));
    let (doors, rules) = (Arc::new(HttpTransport(apis)), rules.expect("valid rules"));
    Client::new(doors, rules, &genesis.parameters, key, options)
}

fn put(key: &[u8]) -> bytes::Bytes {
    let operation = Operation::Put { key, value: b"v" }.to_bytes();
    operation.expect("it is short").into()
}

#[test]
fn clients_name_what_is_wrong_with_a_server_and_use_the_members_that_accept_them() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &[]);
    done(&place, "--dir ledger submit put k v");
    let urls = place.urls();
    let url = |number: usize| urls[number].as_str();
    place.until("the member that is read has the value", || {
        (place.run(&["get", "k", "--api", url(0)]).stdout == b"v\n").then_some(())
    });
    let runtime = Runtime::new().expect("a runtime");
    certificates_are_checked(&place, &runtime, url(0));
    let fronts = [0, 1, 2, 3].map(|number| runtime.block_on(Front::start(url(number), None)));
    tokens_reach_only_their_member(&place, &fronts);
    runtime.block_on(async {
        one_member_that_accepts_the_client_is_enough(&place, &fronts).await;
        a_denial_after_a_possible_acceptance_is_not_a_rejection(&place, &fronts[0]).await;
        a_rate_limit_delays_requests(&place, &fronts[0]).await;
        one_member_cannot_call_a_value_forgotten(&place, &fronts).await;
    });
}

async fn one_member_cannot_call_a_value_forgotten(place: &Place, fronts: &[Front; 4]) {
    done(
        place,
        "--dir ledger space create people/ --forgettable --writers everybody",
    );
    fronts.iter().for_each(|front| front.set(|_| None));
    let api = |front: &Front| Api::new(&front.url).expect("an address");
    let entries = client(&place.genesis(), fronts.iter().map(api).collect()).entries();
    entries
        .write("people/1", "Ann")
        .await
        .expect("it is written");

    let answer_downloads = |front: &Front, status: u16, code: &'static str| {
        front.set(move |head| match head.uri.path() {
            "/v1/forgettable" => problem(status, code, code),
            _ => None,
        });
    };
    answer_downloads(&fronts[0], 410, "forgotten");
    for front in &fronts[1..] {
        answer_downloads(front, 503, "busy");
    }
    let error = entries
        .read("people/1")
        .await
        .expect_err("only one says so");
    assert!(error.to_string().contains("busy"), "{error}");

    answer_downloads(&fronts[1], 410, "forgotten");
    let entry = entries.read("people/1").await.expect("f + 1 members agree");
    assert_eq!(entry.content, Content::Forgotten);
}

fn certificates_are_checked(place: &Place, runtime: &Runtime, member: &str) {
    for version in [&TLS12, &TLS13] {
        let start = |name, wants_client| {
            let front = Front::start(member, tls(name, version, wants_client));
            runtime.block_on(front).url
        };
        let (good, strict) = (start("server.pem", false), start("server.pem", true));
        let trust = "--ca @server.pem";
        let identity = "--client-key @test.key --client-cert";
        for options in [
            format!("{good} {trust}"),
            format!("{strict} {trust} {identity} @client.pem"),
        ] {
            assert_eq!(done(place, &format!("get k --api {options}")), "v\n");
        }
        let stranger = "--client-key @../http/front.key --client-cert @../http/front.pem";
        for (url, options, cause) in [
            (good.clone(), "", "unknown issuer"),
            (good.replace("localhost", "127.0.0.1"), trust, "wrong name"),
            (start("expired.pem", false), "--ca @expired.pem", "expired"),
            (strict.clone(), trust, "requires a client certificate"),
            (strict, &format!("{trust} {stranger}"), "refused the client"),
            (good.replace("https", "http"), "", "not speak plain HTTP"),
            (member.replace("http", "https"), "", "does not use TLS"),
        ] {
            let line = format!("submit put k w --api {url} {options}");
            fails(place, &line, 1, &format!("tls_failed: {url}: *{cause}"));
        }
    }
    let line = format!("status --api {member} --client-cert @client.pem");
    fails(place, &line, 2, "missing_argument: --client-key");
    let line = format!("{line} --client-key @../http/front.key");
    fails(place, &line, 2, "invalid_credentials: front.key*client.pem");
}

fn tokens_reach_only_their_member(place: &Place, fronts: &[Front; 4]) {
    let mut entries = Vec::new();
    for (number, front) in fronts.iter().enumerate() {
        let own = format!("Bearer s3cret-{number}");
        front.set(move |head| match head.headers.get("authorization") {
            Some(given) if given == &own => None,
            given => problem(401, "unauthenticated", &format!("{given:?}\n is unknown")),
        });
        entries.push(serde_json::json!({"url": front.url, "token": format!("s3cret-{number}")}));
    }
    let document = serde_json::json!({ "members": entries }).to_string();
    place.write("all.json", &document);
    // `status` gives a member less than half a second, which a busy machine can exceed.
    place.until("every member accepts its token", || {
        let output = place.run("status --credentials all.json -o json");
        let status: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
        let is_reachable = |number: usize| status["members"][number]["reachable"] == true;
        (0..4).all(is_reachable).then_some(())
    });
    let one_wrong = document.replace("s3cret-2", "s3cret+2");
    place.write("one.json", one_wrong);
    place.until("the status names the rejection", || {
        let output = place.run("status --credentials one.json");
        let table = String::from_utf8_lossy(&output.stdout);
        (table.matches("no access").count() == 1 && table.contains("is unknown")).then_some(())
    });

    place.write("wrong.json", document.replace("s3cret-", "s3cret+"));
    let urls = fronts.each_ref().map(|front| front.url.as_str());
    let expected = format!("unauthenticated: is unknown*{}", urls.join("*"));
    for command in [
        "get k",
        "list",
        "block 1",
        "tail --follow",
        "submit put k w",
        "member list",
        "checkpoint list",
        "checkpoint verify",
        "verify --views",
        "bench",
    ] {
        let line = format!("{command} --credentials wrong.json --genesis ledger/genesis.json");
        let said = fails(place, &line, 1, &expected);
        assert!(!said.contains("s3cret"), "{said}");
    }

    let (first, second) = (&fronts[0].url, &fronts[1].url);
    let mut get = place.program(&["get", "k", "--api", first]);
    let output = get
        .env("CONSORTIUM_TOKEN", "s3cret-0")
        .output()
        .expect("it runs");
    assert_eq!(code(&output), 0, "{}", err(&output));
    place.write("token", "\u{feff}s3cret-0\r\n");
    let with_token = format!("get k --token-file token --api {first}");
    assert_eq!(done(place, &with_token), "v\n");
    fails(
        place,
        &format!("{with_token} {second}"),
        2,
        "token_for_one_member",
    );
    let missing = format!("get k --token-file missing --api {first}");
    fails(place, &missing, 2, "invalid_credentials: missing: ");
    let elsewhere = format!("{second}/v1/kv/6b");
    fronts[0].set(move |_| page(307, ("location", &elsewhere)));
    fails(place, &with_token, 1, "unreachable: redirects to");
}

async fn one_member_that_accepts_the_client_is_enough(place: &Place, fronts: &[Front; 4]) {
    let genesis = place.genesis();
    let rules = TrustRoot::of(&genesis).expect("valid rules");
    let token = Credentials::default().with_token("t").expect("a token");
    let api = |front: &Front| Api::with_credentials(&front.url, &token).expect("an address");
    let apis: Vec<Api> = fronts.iter().map(api).collect();
    let client = client(&genesis, apis.clone());
    let members = Members::new(apis, FOREVER);
    fronts[0].set(|_| problem(401, "unauthenticated", "revoked"));
    fronts[1].set(|_| problem(403, "forbidden", "no scope"));
    fronts[2].set(|_| page(403, ("server", "proxy")));
    fronts[3].set(|_| None);
    for wait in [Wait::Ordered, Wait::Executed, Wait::Durable] {
        client.submit(put(b"k"), wait).await.expect("one accepts");
    }
    let read = client.get(b"k").await;
    read.expect("one member proves it, and relays the attestations");
    let event = members.events(0).verified(&rules).next().await;
    assert_eq!(event.expect("one member streams").sequence, 0);
    let submitted = client.put(b"k", b"v").await.expect("one accepts");

    fronts[3].set(|_| page(401, ("server", "proxy")));
    let streamed = members.events(0).next().await.expect_err("all deny");
    assert!(streamed.is_access_denied(), "{streamed}");
    for error in [
        client.submit(put(b"k"), Wait::Durable).await.err(),
        client.get(b"k").await.err(),
        client.prove(&submitted, None, FOREVER).await.err(),
    ] {
        let error = error.expect("all deny");
        assert!(error.is_access_denied(), "{error}");
        let text = error.to_string();
        assert!(fronts.iter().all(|it| text.contains(&it.url)), "{text}");
    }

    // A body limit ends a write at once, unless another member has none.
    let limit = |front: &Front| {
        front.set(|head| match head.method {
            Method::POST => page(413, ("server", "proxy")),
            _ => None,
        });
    };
    fronts.iter().for_each(limit);
    let large = client.submit(put(b"k"), Wait::Durable).await;
    let error = large.expect_err("all proxies refuse it");
    assert!(error.is_access_denied(), "{error}");
    assert!(error.to_string().contains("too large"), "{error}");
    fronts[3].set(|_| None);
    client.put(b"k", b"v").await.expect("one has no limit");

    // One member cannot make the client do without a proof.
    fronts[0].set(|_| problem(403, "proof_withheld", "no proof"));
    fronts[1..].iter().for_each(|front| front.set(|_| None));
    let absent = client.get(b"absent").await.expect("the others prove it");
    assert_eq!(absent.value, None);
}

async fn a_denial_after_a_possible_acceptance_is_not_a_rejection(place: &Place, front: &Front) {
    let client = client(&place.genesis(), vec![Api::new(&front.url).expect("a URL")]);
    let mut posts = 0;
    front.set(move |head| {
        posts += usize::from(head.method == Method::POST);
        match (head.method == Method::POST, posts) {
            (false, _) => None,
            (true, 1) => page(504, ("server", "proxy")),
            (true, _) => problem(401, "unauthenticated", "revoked"),
        }
    });
    let keystore = Keystore::at(place.path("keystore"));
    // The second call repeats a transaction whose fate is still unknown.
    for _ in 0..2 {
        let submitted = client.submit_named(&keystore, "id", put(b"k"), Wait::Durable);
        let error = submitted.await.expect_err("it is denied");
        assert!(matches!(error, ClientError::TimedOut { .. }), "{error}");
        assert!(error.to_string().contains("revoked"), "{error}");
    }
    let fresh = client.submit(put(b"k"), Wait::Durable).await;
    assert!(fresh.expect_err("it is denied").is_access_denied());
}

async fn a_rate_limit_delays_requests(place: &Place, front: &Front) {
    let (genesis, api) = (place.genesis(), Api::new(&front.url).expect("a URL"));
    let limited = Arc::new(AtomicUsize::new(0));
    let (counter, mut seen) = (Arc::clone(&limited), Vec::new());
    front.set(move |head| {
        let path = head.uri.path().to_owned();
        if seen.contains(&path) {
            return None;
        }
        seen.push(path);
        counter.fetch_add(1, Ordering::Relaxed);
        page(429, ("retry-after", "0"))
    });
    let client = client(&genesis, vec![api.clone()]);
    client.put(b"k", b"late").await.expect("it is repeated");
    let read = client.get(b"k").await.expect("it is repeated");
    assert!(read.value.is_some());
    api.events(0).await.expect("it is repeated");
    assert!(limited.load(Ordering::Relaxed) >= 4);
    front.set(|_| page(429, ("retry-after", "3600")));
    let error = api
        .status(Duration::from_secs(60))
        .await
        .expect_err("too long");
    assert!(error.to_string().contains("429"), "{error}");
}
