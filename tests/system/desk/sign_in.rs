//! Sessions, the provider, and what protects a browser.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use consortium_testing::until_async;
use reqwest::header::{CONTENT_TYPE, COOKIE, LOCATION, SET_COOKIE};
use reqwest::{Method, Response, Url};
use serde_json::json;

use super::events::await_failure;
use super::world::{Caller, Desk, World, pack, problem, set, text};
use crate::node::has_node;
use crate::support::{Running, err};

/// Keeps cookies and follows redirects, as a browser does.
struct Browser {
    caller: Caller,
    cookies: BTreeMap<String, String>,
}

impl Browser {
    fn at(desk: &Desk<'_>) -> Self {
        Self {
            caller: desk.stranger(),
            cookies: BTreeMap::new(),
        }
    }

    fn caller(&self) -> Caller {
        let pairs = self
            .cookies
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        self.caller
            .with(COOKIE.as_str(), &Vec::from_iter(pairs).join("; "))
    }

    async fn send(&mut self, url: &Url, form: Option<String>) -> Response {
        let http = &self.caller.http;
        let request = match form {
            Some(form) => {
                let request = http.post(url.clone()).body(form);
                request.header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            }
            None => http.get(url.clone()),
        };

        let response = request.headers(self.caller().headers).send().await.unwrap();
        self.keep_cookies(&response);
        response
    }

    fn keep_cookies(&mut self, response: &Response) {
        for cookie in response.headers().get_all(SET_COOKIE) {
            let pair = cookie.to_str().unwrap().split(';').next().unwrap();
            let (name, value) = pair.split_once('=').unwrap();
            self.cookies.insert(name.into(), value.into());
        }
    }

    /// Returns the address to which `url` redirects.
    async fn follow(&mut self, url: &Url) -> Url {
        let response = self.send(url, None).await;
        url.join(response.headers()[LOCATION].to_str().unwrap())
            .unwrap()
    }

    /// Fills in the provider's forms, and returns the callback without visiting it.
    async fn authorise(&mut self, name: &str, next: &str) -> Url {
        let mut url = Url::parse(&format!("{}/sign-in?next={next}", self.caller.url)).unwrap();
        let mut forms = [format!("login&login={name}&password=x"), "consent".into()].into_iter();
        while url.path() != "/sign-in/callback" {
            let mut form = None;
            if url.path().starts_with("/interaction/") {
                form = Some(format!("prompt={}", forms.next().unwrap()));
            }

            let response = self.send(&url, form).await;
            let location = response
                .headers()
                .get(LOCATION)
                .unwrap_or_else(|| panic!("{url} does not redirect"));
            url = url.join(location.to_str().unwrap()).unwrap();
        }
        url
    }

    /// Signs in at the provider, and returns a caller with the new session.
    async fn sign_in(&mut self, name: &str) -> Caller {
        let callback = self.authorise(name, "").await;
        self.follow(&callback).await;
        let me = self.caller().get("/v1/me").await.unwrap();
        self.caller().with("x-csrf-token", text(&me["csrf_token"]))
    }

    /// Sends one of the commands that `provider.mjs` describes.
    async fn tell_provider(&mut self, path: &str) {
        let sign_in = Url::parse(&format!("{}/sign-in", self.caller.url)).unwrap();
        let url = self.follow(&sign_in).await.join(path).unwrap();
        assert!(self.send(&url, None).await.status().is_success());
    }
}

/// Starts a provider, and returns its address. It waits for the desk's callback on its input.
pub(super) fn start_provider(mode: &str) -> (Running, String) {
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/system/desk/provider.mjs"
    );
    let mut node = Command::new("node");
    node.args([script, mode])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut provider = Running(node.spawn().unwrap());

    let mut issuer = String::new();
    let mut output = BufReader::new(provider.0.stdout.as_mut().unwrap());
    output.read_line(&mut issuer).unwrap();
    assert!(issuer.starts_with("http"), "./test installs oidc-provider");
    (provider, issuer.trim().to_owned())
}

/// Starts a provider, and a desk that uses it.
fn with_provider<'w>(
    world: &'w World,
    mode: &str,
    settings: &str,
    claims: &str,
) -> (Running, Desk<'w>) {
    let (mut provider, issuer) = start_provider(mode);
    world.place.write("client.secret", "the secret\n");
    let desk = world.desk(
        "alice",
        &format!(
            "{settings}\n[provider]\nissuer = '{issuer}'\nclient_id = 'desk'\n\
             scopes = ['profile', 'groups']\nclient_secret_file = '../../client.secret'\n{claims}"
        ),
    );
    writeln!(
        provider.0.stdin.as_mut().unwrap(),
        "{}/sign-in/callback",
        desk.url
    )
    .unwrap();
    (provider, desk)
}

#[tokio::test]
async fn people_sign_in_at_a_real_provider_and_get_their_groups_rights() {
    if !has_node("signing in at a provider") {
        return;
    }
    let world = World::new();
    let (provider, desk) = with_provider(&world, "in-details", "", "");
    let page = |fragment: &str| format!("{}/#{fragment}", desk.url);

    // The address after signing in stays on the desk, whatever the link says.
    let mut dispatcher = Browser::at(&desk);
    let callback = dispatcher
        .authorise("dispatcher", "//evil.example/%0d%0aX:1")
        .await;
    let mut replay = Browser::at(&desk);
    replay.cookies = dispatcher.cookies.clone();
    assert_eq!(
        dispatcher.follow(&callback).await.as_str(),
        page("//evil.example/%0D%0AX:1")
    );
    let me = dispatcher.caller().get("/v1/me").await.unwrap();
    assert_eq!(
        json!([me["name"], me["groups"]]),
        json!(["The dispatcher", ["approvers"]])
    );
    assert!(text(&me["person"]).starts_with("p-"));
    let signed_in = dispatcher
        .caller()
        .with("x-csrf-token", text(&me["csrf_token"]));
    signed_in.write(&[pack("1")]).await.unwrap();

    // A code works once, and only in the browser that has asked for it.
    assert_eq!(
        replay.follow(&callback).await.as_str(),
        page("sign-in-failed=provider")
    );
    let mut pharmacist = Browser::at(&desk);
    let pharmacists_callback = pharmacist.authorise("pharmacist", "").await;
    let mut victim = Browser::at(&desk);
    assert_eq!(
        victim.follow(&pharmacists_callback).await.as_str(),
        page("sign-in-failed=expired")
    );
    let mut own_callback = victim.authorise("dispatcher", "").await;
    assert_eq!(
        victim.follow(&pharmacists_callback).await.as_str(),
        page("sign-in-failed=expired")
    );

    // The other code does not become valid with the victim's own state either.
    let is_state = |(name, _): &(_, _)| name == "state";
    let mut pairs = Vec::from_iter(own_callback.query_pairs().into_owned().filter(is_state));
    pairs.extend(
        pharmacists_callback
            .query_pairs()
            .into_owned()
            .filter(|pair| !is_state(pair)),
    );
    own_callback.query_pairs_mut().clear().extend_pairs(pairs);
    assert_eq!(
        victim.follow(&own_callback).await.as_str(),
        page("sign-in-failed=provider")
    );
    for refused in [replay, victim] {
        assert_eq!(
            problem(refused.caller().get("/v1/me").await),
            "unauthenticated"
        );
    }

    let mut cook = Browser::at(&desk);
    let callback = cook.authorise("cook", "").await;
    assert_eq!(
        cook.follow(&callback).await.as_str(),
        page("sign-in-failed=no_rights")
    );

    for (name, words) in [
        ("visitor", "issued to another client"),
        ("auditor", "with ES512, which the desk cannot verify"),
    ] {
        let mut browser = Browser::at(&desk);
        let callback = browser.authorise(name, "").await;
        let reached = browser.follow(&callback).await;
        assert_eq!(reached.as_str(), page("sign-in-failed=provider"));
        let log = world.place.path("alice/desk.log");
        let find = || fs::read_to_string(&log).ok()?.find(words);
        world.place.until(words, find);
    }
    drop((provider, desk));

    let (_provider, desk) = with_provider(&world, "in-token", "", "public_name_claim = 'nickname'");
    let mut pharmacist = Browser::at(&desk);

    // Abandoned attempts make room for new ones, and two tabs can sign in at the same time.
    let abandoned = format!("{}/sign-in?next={}", desk.url, "x".repeat(1000));
    for _ in 0..3 {
        pharmacist.follow(&Url::parse(&abandoned).unwrap()).await;
    }
    assert!(pharmacist.cookies.values().all(|value| value.len() <= 4000));
    let first = pharmacist.authorise("pharmacist", "/inbox").await;
    let second = pharmacist.authorise("pharmacist", "/about").await;
    for (callback, next) in [(first, "/inbox"), (second, "/about")] {
        assert_eq!(pharmacist.follow(&callback).await.fragment(), Some(next));
    }
    let me = pharmacist.caller().get("/v1/me").await.unwrap();
    assert_eq!(me["person"], "pharmacist");
    let reader = pharmacist
        .caller()
        .with("x-csrf-token", text(&me["csrf_token"]));
    assert_eq!(problem(reader.write(&[pack("2")]).await), "forbidden");

    // A sign-out at the provider reaches the desk, and ends only the session of that browser.
    let elsewhere = Browser::at(&desk).sign_in("pharmacist").await;
    let url = Url::parse(text(&me["sign_out_url"])).unwrap();
    let question = pharmacist.send(&url, None).await.text().await.unwrap();
    let (_, rest) = question.split_once(r#"name="xsrf" value=""#).unwrap();
    let form = format!("logout=yes&xsrf={}", rest.split('"').next().unwrap());
    let confirmation = url.join("/session/end/confirm").unwrap();
    pharmacist.send(&confirmation, Some(form)).await;
    assert_eq!(problem(reader.get("/v1/me").await), "unauthenticated");

    // A logout that the desk refuses fails its health check, until one succeeds.
    let log_out = async |token: String| {
        let request = desk
            .stranger()
            .request(Method::POST, "/sign-out/back-channel");
        let response = request.body(format!("logout_token={token}")).send().await;
        response.unwrap().status()
    };
    let mut token_of_type = async |name: &str| {
        let url = url.join(&format!("/logout/{name}")).unwrap();
        pharmacist.send(&url, None).await.text().await.unwrap()
    };
    assert_eq!(log_out(token_of_type("secevent+jwt").await).await, 400);
    let log = world.place.path("alice/desk.log");
    let find = || {
        fs::read_to_string(&log)
            .ok()?
            .find("it cannot sign people out")
    };
    world.place.until("the reason in the log", find);
    await_failure(&desk.stranger(), "provider").await;
    assert_eq!(log_out(token_of_type("JWT").await).await, 200);

    // A logout without the provider's signature ends nothing, and fails no check.
    let now_s = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let header = json!({"alg": "RS256", "kid": "RS256", "typ": "logout+jwt"});
    let claims = json!({
        "iss": url.origin().ascii_serialization(),
        "aud": "desk",
        "sub": "pharmacist",
        "iat": now_s,
        "events": {"http://schemas.openid.net/event/backchannel-logout": {}},
    });
    let parts = [header, claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()));
    for signature in [String::new(), BASE64_URL_SAFE_NO_PAD.encode([1; 256])] {
        assert_eq!(
            log_out(format!("{}.{signature}", parts.join("."))).await,
            400
        );
    }
    elsewhere.get("/v1/me").await.unwrap();
    let is_healthy = async || {
        let response = elsewhere.request(Method::GET, "/health").send().await;
        response.ok()?.status().is_success().then_some(())
    };
    until_async("a healthy desk", is_healthy).await;

    // A link on another site leads only to the desk's page, where the person decides.
    let linked = desk.stranger().with("sec-fetch-site", "cross-site");
    let response = linked.request(Method::GET, "/sign-in").send().await;
    assert_eq!(
        response.unwrap().headers()[LOCATION],
        format!("{}/#", desk.url)
    );
}

#[tokio::test]
#[ignore = "long: a variation of signing in"]
async fn a_provider_does_not_let_one_person_pass_for_another() {
    if !has_node("signing in at a provider") {
        return;
    }
    let world = World::new();
    let claims = "groups_claim = 'realm.roles'\npublic_name_claim = 'staff_number'";
    let settings = "two_people = ['packs']\n\
                    provider_groups = { approvers = ['approvers'], office = ['clerks'] }";
    let (_provider, desk) = with_provider(&world, "in-details", settings, claims);
    let mut browser = Browser::at(&desk);
    let callback = browser.authorise("dispatcher", "").await;
    browser.follow(&callback).await;

    // A proxy's own header does not hide the session.
    let proxied = browser.caller().with("authorization", "Basic YTpi");
    let me = proxied.get("/v1/me").await.unwrap();
    assert_eq!(me["person"], "4711");
    let dispatcher = proxied.with("x-csrf-token", text(&me["csrf_token"]));

    // The link could be the dispatcher's own, so only a second link completes the approvals.
    dispatcher.write(&[pack("1")]).await.unwrap();
    let hand_over = [set("packs", &["1"], json!({"holder": "bob"}))];
    let draft = dispatcher.propose("bob", &hand_over).await.unwrap();
    let with_link = desk.person("Dispatcher --group approvers").await;
    let path = "/v1/spaces/packs/records";
    with_link.until(path, "/count", 1.into()).await;
    let decided = with_link.decide(&draft["id"], "accept").await.unwrap();
    assert_eq!(decided["approvals_missing"], 1);
    let director = desk.person("Director --group approvers").await;
    let decided = director.decide(&draft["id"], "accept").await.unwrap();
    assert_eq!(decided["state"], "open");

    // A sign-in with fewer groups also takes the right from older sessions and approvals.
    let draft = dispatcher.propose("bob", &hand_over).await.unwrap();
    let path = format!("/v1/agreements/{}", text(&draft["id"]));
    director
        .until(&path, "/approved_by/0", "The dispatcher".into())
        .await;
    browser.tell_provider("/move/dispatcher/office").await;
    let moved = Browser::at(&desk).sign_in("dispatcher").await;
    assert_eq!(director.get(&path).await.unwrap()["approved_by"], json!([]));
    let refused = dispatcher.decide(&draft["id"], "accept").await;
    assert_eq!(problem(refused), "forbidden");

    // After a sign-out, the provider must not rely on its own session with the browser.
    let sign_in = Url::parse(&format!("{}/sign-in", desk.url)).unwrap();
    let asks_again = |url: Url| url.query().unwrap().contains("prompt=login");
    let usual = browser.follow(&sign_in).await;
    assert!(usual.query().unwrap().contains("max_age=300"));
    assert!(!asks_again(usual));
    let request = dispatcher.request(Method::DELETE, "/v1/session");
    browser.keep_cookies(&request.send().await.unwrap());
    assert!(asks_again(browser.follow(&sign_in).await));

    // The desk has a group of this name, but the mapping does not.
    browser.tell_provider("/move/dispatcher/readers").await;
    let callback = browser.authorise("dispatcher", "").await;
    let reached = browser.follow(&callback).await;
    assert_eq!(reached.fragment(), Some("sign-in-failed=no_rights"));
    assert_eq!(problem(moved.get("/v1/me").await), "unauthenticated");

    a_provider_that_issues_no_tokens_fails_the_health_check(&world, &desk).await;
}

/// The provider's metadata and its forms still work, so only an exchange shows the outage.
async fn a_provider_that_issues_no_tokens_fails_the_health_check(world: &World, desk: &Desk<'_>) {
    let mut browser = Browser::at(desk);
    browser.tell_provider("/outage").await;

    let callback = browser.authorise("dispatcher", "").await;
    let reached = browser.follow(&callback).await;
    assert_eq!(reached.fragment(), Some("sign-in-failed=provider"));

    await_failure(&desk.stranger(), "provider").await;
    let log = world.place.path("alice/desk.log");
    let find = || fs::read_to_string(&log).ok()?.find("it issues no tokens");
    world.place.until("the reason in the log", find);
}

#[tokio::test]
async fn sessions_resist_forgery_and_framing_and_end_when_they_should() {
    let world = World::new();
    let desk = world.desk("alice", "");
    let stranger = desk.stranger();

    let link = desk.link_code("Dispatcher --group clerks");
    let foreign = stranger.with("origin", "http://127.0.0.1:1");
    assert_eq!(problem(foreign.post("/v1/session", &link).await), "forgery");
    assert_eq!(
        problem(stranger.upload("/v1/session", &link.to_string()).await),
        "invalid"
    );
    let request = stranger.request(Method::POST, "/v1/session").json(&link);
    let response = request.send().await.unwrap();
    let cookie = response.headers()[SET_COOKIE].to_str().unwrap();
    assert!(
        cookie.ends_with("; Path=/; HttpOnly; SameSite=Strict"),
        "{cookie}"
    );
    for link in [link, desk.link_code("Dispatcher --group clerks --for 0s")] {
        assert_eq!(
            problem(stranger.post("/v1/session", &link).await),
            "unauthenticated"
        );
    }

    let dispatcher = desk.person("Dispatcher --group clerks").await;
    let pharmacist = desk.person("Pharmacist --group clerks").await;
    let forged = [
        dispatcher.with("x-csrf-token", ""),
        dispatcher.with(
            "x-csrf-token",
            pharmacist.headers["x-csrf-token"].to_str().unwrap(),
        ),
        dispatcher.with("origin", "http://127.0.0.1:1"),
        dispatcher.with("origin", "null"),
        dispatcher.with("sec-fetch-site", "same-site"),
    ];
    for caller in &forged {
        assert_eq!(problem(caller.write(&[pack("1")]).await), "forgery");
    }
    assert_eq!(problem(forged[4].get("/v1/me").await), "forgery");
    let own = dispatcher
        .with("origin", &desk.url)
        .with("sec-fetch-site", "same-origin");
    own.write(&[pack("1")]).await.unwrap();

    for path in [
        "/",
        "/page/page.css",
        "/v1/me",
        "/page/../desk.toml",
        "/openapi.json",
    ] {
        let response = dispatcher.request(Method::GET, path).send().await.unwrap();
        let header = |name: &str| response.headers()[name].to_str().unwrap();
        let policy = header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"));
        assert!(policy.contains("frame-ancestors 'none'"), "{path}");
        assert_eq!(
            [header("x-frame-options"), header("cache-control")],
            ["DENY", "no-store"]
        );
        assert!(
            !response
                .headers()
                .contains_key("access-control-allow-origin")
        );
    }

    // People see and end only their own sessions.
    let phone = desk.person("Pharmacist --group clerks").await;
    let listed = pharmacist.get("/v1/sessions").await.unwrap();
    let sessions = listed["sessions"].as_array().unwrap();
    assert_eq!(sessions.len(), 2);
    let other = sessions
        .iter()
        .find(|session| session["is_current"] == false);
    let path = format!("/v1/sessions/{}", text(&other.unwrap()["id"]));
    for (caller, status) in [(&dispatcher, 404), (&pharmacist, 204)] {
        let response = caller.request(Method::DELETE, &path).send().await;
        assert_eq!(response.unwrap().status(), status);
    }
    assert_eq!(problem(phone.get("/v1/me").await), "unauthenticated");

    let request = dispatcher.request(Method::DELETE, "/v1/session");
    assert_eq!(request.send().await.unwrap().status(), 204);
    assert_eq!(problem(dispatcher.get("/v1/me").await), "unauthenticated");
    pharmacist.get("/v1/me").await.unwrap();
    world.run("alice", "desk sign-out Pharmacist");
    assert_eq!(problem(pharmacist.get("/v1/me").await), "unauthenticated");

    // Erasing a person signs them out for good, and their name on the ledger stays theirs.
    let leaver = "Leaver --group clerks --public-name staff-9";
    let erased = desk.person(leaver).await;
    let unused = [desk.link_code(leaver), desk.link_code(leaver)];
    fs::remove_file(world.place.path("alice/desk/people/staff-9.json")).unwrap();
    for line in [
        "link Newcomer --group clerks --public-name staff-9",
        "token add staff-9",
    ] {
        let output = world.command("alice", &format!("desk {line}")).output();
        assert!(err(&output.unwrap()).contains("has had the name"), "{line}");
    }
    for link in &unused {
        assert_eq!(problem(erased.get("/v1/me").await), "unauthenticated");
        let refused = stranger.post("/v1/session", link).await;
        assert_eq!(problem(refused), "unauthenticated");

        let returned = desk.person(leaver).await;
        assert_eq!(returned.get("/v1/me").await.unwrap()["person"], "staff-9");
    }

    // A second process would keep a second journal, and a member's key must not be online here.
    let start = |company, key| {
        let output = world
            .command(company, &format!("desk start --key {key}"))
            .output();
        err(&output.unwrap())
    };
    assert!(start("alice", "desk").contains("another desk uses"));
    assert!(start("bob", "unnamed").contains("is not a named client"));
}

#[tokio::test]
async fn a_desk_with_tls_has_secure_cookies() {
    let world = World::new();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    world.place.write("desk.crt", made.cert.pem());
    world
        .place
        .write("desk.key", made.signing_key.serialize_pem());

    let free = consortium_admin::ports::free_pairs(1, &Default::default());
    let port = free.unwrap()[0].1.port();
    let desk = world.desk(
        "alice",
        &format!(
            "listen = '127.0.0.1:{port}'\nurl = 'https://localhost:{port}'\n\
             tls = {{ certificate = '../../desk.crt', key = '../../desk.key' }}"
        ),
    );

    let mut curl = Command::new("curl");
    curl.args(["-sSi", "--noproxy", "*", "--cacert"])
        .arg(world.place.path("desk.crt"));
    curl.args([
        "--json",
        &desk.link_code("Dispatcher --group clerks").to_string(),
    ]);
    let output = curl
        .arg(format!("{}/v1/session", desk.url))
        .output()
        .unwrap();
    let response = String::from_utf8_lossy(&output.stdout);
    for expected in [
        "set-cookie: __Host-desk-",
        "; Secure",
        "strict-transport-security: ",
    ] {
        assert!(response.contains(expected), "{response}{}", err(&output));
    }
}
