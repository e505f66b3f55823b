//! Email through a real mail server, with both kinds of TLS, a password and OAuth.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::Path;

use consortium_testing::until_async;
use reqwest::Method;
use serde_json::{Value, json};

use super::sign_in::start_provider;
use super::world::{Caller, Desk, World, checked, problem, put, text};
use crate::node::has_node;
use crate::support::Running;

const RULEBOOK: &str = r#"
edition = 2
time_zone = "Australia/Sydney"

[spaces.bills]
owner = "alice"
amount = "price"
fields.status = { one_of = ["due", "paid"] }
fields.price = { type = "integer", readers = ["alice"], unit = "EUR" }

[spaces.bills.actions.pay]
by = ["alice"]
when = 'status == "due"'
due = "date(written)"
sets = { status = "paid" }
"#;
const PYTHON: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/target/servers/mail/bin/python"
);
const SERVER: &str = include_str!("mail_server.py");
const PASSWORD: &str = "password_file = '../../mail.password'\n";
const PRICE: u64 = 73_737_373;
const SETTINGS: &str = "/v1/me/email";

/// `arguments` are those of `mail_server.py`.
fn start_server(world: &World, arguments: &[&str]) -> (Running, String) {
    let file = world.place.path("mail.port");
    fs::write(&file, "").unwrap();
    let mut command = world.place.other(Path::new(PYTHON), &["-c", SERVER]);
    let server = Running(command.args(arguments).spawn().unwrap());

    let port: u16 = world.place.until("the mail server", || {
        fs::read_to_string(&file).ok()?.parse().ok()
    });
    let tls = arguments[0];
    let settings = format!(
        "[mail]\nserver = '127.0.0.1:{port}'\ntls = '{tls}'\n\
         from = 'Alice Works, Ltd <desk@alice.example>'\nuser = 'desk'\n{PASSWORD}"
    );
    (server, settings)
}

async fn subscribe(caller: &Caller, address: &str) -> Result<Value, Value> {
    let choice = json!({"address": address, "interval_minutes": 0});
    checked(caller.request(Method::PUT, SETTINGS).json(&choice)).await
}

fn bill(key: &str) -> [Value; 1] {
    [put(
        "bills",
        key,
        0,
        json!({"status": "due", "price": PRICE}),
    )]
}

async fn until_metric(caller: &Caller, sample: &str) {
    let poll = async || {
        let response = caller.request(Method::GET, "/metrics").send().await.ok()?;
        let metrics = response.text().await.ok()?;
        metrics
            .contains(&format!("consortium_desk_{sample}\n"))
            .then_some(())
    };
    until_async(sample, poll).await;
}

/// Returns the bodies of all messages to `name` as one text.
fn received(world: &World, name: &str) -> String {
    let mut bodies = String::new();
    let lines = fs::read_to_string(world.place.path("mail.jsonl")).unwrap_or_default();
    for message in lines.lines().flat_map(serde_json::from_str::<Value>) {
        assert!(text(&message["headers"]["Content-Type"]).starts_with("text/plain"));
        if message["to"] == json!([format!("{name}@alice.example")]) {
            bodies += text(&message["body"]);
        }
    }
    bodies
}

fn until_received(world: &World, name: &str, words: &str) {
    world.place.until(words, || {
        received(world, name).contains(words).then_some(())
    });
}

fn until_logged(world: &World, words: &str) {
    world.place.until(words, || {
        let log = fs::read_to_string(world.place.path("alice/desk.log")).ok()?;
        log.contains(words).then_some(())
    });
}

async fn subscriber(desk: &Desk<'_>, name: &str, group: &str) -> Caller {
    let person = desk.person(&format!("{name} --group {group}")).await;
    subscribe(&person, &format!("{name}@alice.example"))
        .await
        .unwrap();
    person
}

#[tokio::test]
async fn people_are_told_once_what_they_may_know_through_an_outage_and_a_restart() {
    if !Path::new(PYTHON).exists() {
        return consortium_testing::skip("aiosmtpd is not installed");
    }
    let world = World::with_rulebook(RULEBOOK);
    let save = |name, text: &str| world.place.write(name, text);
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    save("mail.crt", &issued.cert.pem());
    save("mail.key", &issued.signing_key.serialize_pem());
    let (server, settings) = start_server(&world, &["starttls"]);

    // Neither an unknown certificate nor a wrong password gets through.
    save("mail.password", "wrong");
    let mut desk = world.desk("alice", &settings);
    until_logged(&world, "without a proxy, trusting");
    save("roots.pem", &issued.cert.pem());
    desk.restart();
    until_logged(&world, "credentials invalid");

    let erp = desk.program("erp --write *");
    erp.write(&bill("größe-1")).await.unwrap();
    erp.propose("bob", &bill("drafted")).await.unwrap();
    let gone = subscriber(&desk, "gone", "approvers").await;
    let ann = subscriber(&desk, "ann", "approvers").await;
    subscriber(&desk, "demoted", "approvers").await;
    subscriber(&desk, "leaver", "approvers").await;
    assert_eq!(problem(subscribe(&ann, "ann@bob.example").await), "invalid");
    assert_eq!(
        problem(subscribe(&erp, "erp@alice.example").await),
        "forbidden"
    );

    // The rights count as they are when a message can be sent.
    desk.link_code("demoted --group readers");
    world.run("alice", "desk sign-out leaver");
    save("mail.password", "hush\n");
    until_received(&world, "ann", "Due:\r\n- \"Pay\", Bills größe-1, due 2");
    until_received(&world, "ann", " (Australia/Sydney)\r\n");
    until_metric(&erp, "mail_refused_addresses 1").await;
    until_metric(&erp, "problem{check=\"mail\"} 0").await;
    assert!(text(&gone.get(SETTINGS).await.unwrap()["problem"]).contains("550"));
    let bodies = received(&world, "ann");
    assert!(
        bodies.contains("1 item that only the desk shows"),
        "{bodies}"
    );
    assert!(
        !bodies.contains(&PRICE.to_string()) && !bodies.contains("Pallet"),
        "{bodies}"
    );

    drop(server);
    erp.write(&bill("second")).await.unwrap();
    until_metric(&erp, "problem{check=\"mail\"} 1").await;
    subscribe(&gone, "back@alice.example").await.unwrap();
    desk.kill();

    let (_server, settings) = start_server(&world, &["implicit"]);
    let desk = world.desk("alice", &format!("{settings}private_values = true"));
    until_received(&world, "ann", &format!("second, {PRICE} EUR"));
    until_received(&world, "back", "größe-1");
    assert_eq!(received(&world, "ann").matches("größe-1").count(), 1);
    assert_eq!(
        received(&world, "demoted") + &received(&world, "leaver"),
        ""
    );

    let ann = desk.person("ann --group approvers").await;
    assert_eq!(
        ann.get(SETTINGS).await.unwrap()["address"],
        "ann@alice.example"
    );

    // A proposer is told of a partner's rejection, but not of their own withdrawal.
    let withdrawn = ann.propose("bob", &bill("withdrawn")).await.unwrap();
    ann.decide(&withdrawn["id"], "reject").await.unwrap();
    let offer = ann.propose("bob", &bill("offer")).await.unwrap();
    world.run(
        "bob",
        &format!("agreement reject {} --as bob", text(&offer["id"])),
    );
    let line = format!("Bills offer, with bob, {PRICE} EUR, rejected by bob on 2");
    until_received(&world, "ann", &line);
    assert!(!received(&world, "ann").contains("withdrawn by"));

    let stopped = checked(ann.request(Method::PUT, SETTINGS).json(&json!({}))).await;
    assert_eq!(stopped.unwrap().get("address"), None);
}

#[tokio::test]
async fn a_refusing_relay_or_provider_fails_the_health_check_but_a_wrong_address_does_not() {
    if !Path::new(PYTHON).exists() {
        return consortium_testing::skip("aiosmtpd is not installed");
    }
    let world = World::with_rulebook(RULEBOOK);
    let save = |name, text: &str| world.place.write(name, text);
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    save("mail.crt", &issued.cert.pem());
    save("roots.pem", &issued.cert.pem());
    save("mail.key", &issued.signing_key.serialize_pem());
    save("mail.password", "hush");
    let (_server, settings) = start_server(&world, &["starttls"]);

    let mut desk = world.desk("alice", &settings.replace("starttls", "implicit"));
    until_logged(&world, "STARTTLS");
    desk.kill();

    let domains = "domains = ['alice.example', 'branch.example']";
    let desk = world.desk("alice", &format!("{settings}{domains}"));
    let erp = desk.program("erp --write *");
    erp.write(&bill("first")).await.unwrap();
    let ann = subscriber(&desk, "gone", "approvers").await;
    let bo = desk.person("bo --group approvers").await;
    subscribe(&bo, "typo@branch.example").await.unwrap();
    until_metric(&erp, "mail_refused_addresses 2").await;
    until_metric(&erp, "problem{check=\"mail\"} 0").await;

    // Bo's success stays his last attempt, because he gets one message a day.
    let daily = json!({"address": "bo@alice.example", "interval_minutes": 1440});
    checked(bo.request(Method::PUT, SETTINGS).json(&daily))
        .await
        .unwrap();
    until_received(&world, "bo", "first");

    for file in ["refuse.RCPT", "refuse.DATA"] {
        save(file, "");
        subscribe(&ann, &format!("{file}@alice.example"))
            .await
            .unwrap();
        until_metric(&erp, "problem{check=\"mail\"} 1").await;
        assert!(ann.get(SETTINGS).await.unwrap()["problem"].is_null());

        fs::remove_file(world.place.path(file)).unwrap();
        until_received(&world, file, "first");
        until_metric(&erp, "problem{check=\"mail\"} 0").await;
    }

    drop(desk);
    if has_node("OAuth for email") {
        tokens_are_renewed_and_stay_out_of_the_log(&world).await;
    }
}

async fn tokens_are_renewed_and_stay_out_of_the_log(world: &World) {
    let save = |name, text: &str| world.place.write(name, text);
    let read = |name| world.place.read(name);
    let (mut provider, issuer) = start_provider("in-token");
    writeln!(provider.0.stdin.as_mut().unwrap(), "{issuer}/unused").unwrap();
    let (_server, settings) = start_server(world, &["starttls", &issuer]);
    let settings = format!(
        "{}[mail.oauth]\ntoken_url = '{issuer}/token'\nclient_id = 'desk'\n\
         client_secret_file = '../../client.secret'\n",
        settings.replace(PASSWORD, "")
    );

    // The provider refuses a wrong secret, and the server a token without its scope.
    save("client.secret", "a wrong secret");
    let mut desk = world.desk("alice", &settings);
    until_logged(world, "invalid_client");
    subscriber(&desk, "microsoft", "approvers").await;
    save("client.secret", "the secret\n");
    until_logged(world, "credentials invalid");
    let mut log = read("alice/desk.log");
    desk.kill();

    let mut desk = world.desk("alice", &format!("{settings}scope = 'mail'"));
    until_received(world, "microsoft", "first");
    log += &read("alice/desk.log");
    desk.kill();

    // The provider closes an idle connection, so each request gets a new client.
    let ask = |desk: &Desk, path| desk.stranger().http.get(format!("{issuer}/{path}")).send();
    let consent = ask(&desk, "consent").await.unwrap();
    let refresh_token = consent.text().await.unwrap();
    save("refresh.token", &refresh_token);
    let old_tokens = read("mail.tokens");
    save("mail.tokens", "");
    let desk = world.desk(
        "alice",
        &format!("{settings}refresh_token_file = '../../refresh.token'"),
    );
    let erp = desk.program("biller --write *");
    subscriber(&desk, "google", "approvers").await;
    until_received(world, "google", "first");

    // The next round comes after half of the token's lifetime.
    erp.write(&bill("renewed")).await.unwrap();
    until_received(world, "google", "renewed");
    let tokens = read("mail.tokens");
    assert!(BTreeSet::from_iter(tokens.lines()).len() > 1, "{tokens}");

    ask(&desk, "outage").await.unwrap();
    erp.write(&bill("delayed")).await.unwrap();
    until_metric(&erp, "problem{check=\"mail\"} 1").await;

    until_logged(world, "client_secret=***");
    log += &read("alice/desk.log");
    for line in log.lines().filter(|line| line.contains("it has responded")) {
        assert!(!line.contains("without a proxy"), "{line}");
    }
    let secrets = ["a wrong secret", "the secret", "the+secret", &refresh_token];
    for secret in tokens.lines().chain(old_tokens.lines()).chain(secrets) {
        assert!(!log.contains(secret), "{log}");
    }
}
