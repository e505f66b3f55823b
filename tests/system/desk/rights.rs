//! Tests the limits of a caller with few rights.

use std::io::{Read, Write};
use std::net::TcpStream;

use reqwest::Method;
use serde_json::json;

use super::world::{Caller, World, checked, pack, problem, put, set, text};
use crate::support::{Dev, Running, err};

/// Sends only the head of a program's request, whose body will have `length` bytes.
fn begin_post(program: &Caller, path: &str, length: usize) -> TcpStream {
    let mut stream = TcpStream::connect(program.url.trim_start_matches("http://")).unwrap();
    let token = program.headers["authorization"].to_str().unwrap();
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: desk\r\nauthorization: {token}\r\nidempotency-key: slow\r\n\
         expect: 100-continue\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    stream
}

/// Waits until the desk has admitted the request, and asks for its body.
fn await_admission(stream: &mut TcpStream) {
    let mut response = [0; 25];
    stream.read_exact(&mut response).unwrap();
    assert_eq!(&response, b"HTTP/1.1 100 Continue\r\n\r\n");
}

fn finish_post(mut stream: TcpStream, body: &str) -> String {
    stream.write_all(body.as_bytes()).unwrap();
    std::io::read_to_string(stream).unwrap()
}

#[tokio::test]
async fn rights_bound_all_that_a_caller_reads_tries_and_signs() {
    let world = World::new();
    let desk = world.desk("alice", "");
    let all = desk.program("all --write * --approve *");
    let packer = desk.program("packer --write packs,replies --read salaries");
    let start = packer.get("/v1/changes").await.unwrap()["cursor"].take();

    let note = put("notes", "takeover", 0, json!({"text": "secret plan"}));
    let salary = put("salaries", "dispatcher", 0, json!({"cents": 1}));
    all.write(&[note, pack("1"), salary]).await.unwrap();
    let hand_over = set("packs", &["1"], json!({"holder": "bob"}));
    let terms = [hand_over.clone(), put("notes", "2", 0, json!({"text": ""}))];
    let mixed = all.propose("bob", &terms).await.unwrap()["id"].take();

    let rulebook = packer.get("/v1/rulebook").await.unwrap();
    let spaces = rulebook["spaces"].as_array().unwrap().iter();
    let rights = Vec::from_iter(spaces.map(|space| json!([space["name"], space["may_write"]])));
    assert_eq!(
        json!(rights),
        json!([["replies", true], ["salaries", false], ["packs", true]])
    );

    let paths = [
        "/v1/spaces/notes/records?search=secret&group_by=text".to_owned(),
        "/v1/spaces/notes/record?key=takeover".into(),
        "/v1/spaces/notes/history?key=takeover".into(),
        "/v1/spaces/notes/proof?key=takeover".into(),
        "/v1/spaces/deliveries/document?key=1&sha256=00".into(),
        "/v1/changes?space=notes".into(),
        format!("/v1/agreements/{}", text(&mixed)),
        format!("/v1/agreements/{}/documents/0", text(&mixed)),
    ];
    for path in paths {
        assert_eq!(problem(packer.get(&path).await), "not_found", "{path}");
        assert_eq!(
            problem(desk.stranger().get(&path).await),
            "unauthenticated",
            "{path}"
        );
    }
    assert_eq!(packer.get("/v1/inbox").await.unwrap()["sent"], json!([]));
    assert_eq!(all.get("/v1/inbox").await.unwrap()["sent"][0]["id"], mixed);

    let feed = format!("/v1/changes?after={}&wait_s=30", text(&start));
    let feed = packer.get(&feed).await.unwrap().to_string();
    assert!(feed.contains("packs") && !feed.contains("notes"), "{feed}");

    // A reference needs no right to read its record.
    let reply = put("replies", "1", 0, json!({"note": "takeover"}));
    packer.write(&[reply]).await.unwrap();

    let refused = [
        (put("notes", "3", 0, json!({"text": ""})), "not_found"),
        (
            set("salaries", &["dispatcher"], json!({"cents": 2})),
            "forbidden",
        ),
    ];
    for (change, code) in refused {
        let changes = [pack("2"), change];
        assert_eq!(problem(packer.try_out(&changes).await), code);
        assert_eq!(problem(packer.write(&changes).await), code);
        assert_eq!(problem(packer.propose("bob", &changes).await), code);
    }
    for route in ["documents", "import-previews"] {
        let path = format!("/v1/spaces/salaries/{route}?name=a");
        assert_eq!(
            problem(packer.upload(&path, "key,cents\nada,2").await),
            "forbidden"
        );
    }
    let export = r#"{"key": "notes/3", "value": "{\"text\":\"\"}", "version": 1}"#;
    let preview = packer
        .upload("/v1/spaces/packs/import-previews?name=a", export)
        .await;
    assert!(preview.is_err() || preview.unwrap()["created"] == 0);

    // No proof has the records next to its own, and a narrow one does not even name them.
    let proof_for = async |caller: &Caller| {
        let request = caller.request(Method::GET, "/v1/spaces/packs/proof?key=1");
        request.send().await.unwrap().text().await.unwrap()
    };
    let secret = hex::encode("secret plan");
    let full = proof_for(&all).await;
    assert!(full.contains(&hex::encode("packs/1")) && !full.contains(&secret));
    let listed = "listed --read notes,replies,salaries,packs,deliveries,visits,people";
    assert!(!proof_for(&desk.program(listed)).await.contains(&secret));
    let narrow = proof_for(&packer).await;
    assert!(!narrow.contains(&secret) && !narrow.contains(&hex::encode("takeover")));
    world.place.write("narrow.proof", narrow);
    let verify = "verify --genesis ledger/genesis.json --proof narrow.proof";
    assert!(world.place.done(verify).contains("packs/1"));
    assert_eq!(
        problem(packer.get("/v1/spaces/salaries/proof?key=dispatcher").await),
        "forbidden"
    );

    let missing = packer.get("/v1/spaces/packs/proof?key=!").await;
    assert_eq!(problem(missing), "forbidden");

    // A person and a program never share a name on the ledger.
    desk.link_code("Clerk --group clerks --public-name staff-1");
    for line in [
        "link Clerk --group clerks --public-name packer",
        "token add staff-1",
    ] {
        let output = world.command("alice", &format!("desk {line}")).output();
        assert!(err(&output.unwrap()).contains("has had the name"), "{line}");
    }

    // Without the right to approve, a proposal does not get the company's signature.
    let draft = packer.propose("bob", &[hand_over]).await.unwrap();
    assert_eq!(draft["state"], "draft");
    assert_eq!(
        problem(packer.decide(&draft["id"], "accept").await),
        "forbidden"
    );
    assert_eq!(
        packer.decide(&draft["id"], "reject").await.unwrap()["state"],
        "rejected"
    );
    assert_eq!(problem(all.decide(&draft["id"], "accept").await), "closed");

    // Withdrawing a signed offer takes a signature too.
    let writer = desk.program("writer --write *");
    assert_eq!(problem(writer.decide(&mixed, "reject").await), "forbidden");

    // A caller whose uploads have stalled leaves room for others, and can still continue.
    let preview = "/v1/spaces/packs/import-previews";
    let sheet = "serial,holder\n7,alice\n";
    let mut first = begin_post(&writer, preview, sheet.len());
    await_admission(&mut first);
    let further = [(); 3].map(|()| begin_post(&writer, preview, sheet.len()));
    all.upload(preview, sheet).await.unwrap();
    assert!(finish_post(first, sheet).starts_with("HTTP/1.1 200"));
    drop(further);

    // Only its own caller can follow and cancel an import.
    let shown = writer.upload(preview, sheet).await.unwrap();
    let import = format!("/v1/spaces/packs/imports?digest={}", text(&shown["digest"]));
    let mut running = begin_post(&writer, &import, sheet.len());
    await_admission(&mut running);
    assert_eq!(writer.get(&import).await.unwrap()["written"], 0);
    assert_eq!(problem(all.get(&import).await), "not_found");
    let cancel = writer.request(reqwest::Method::DELETE, &import);
    assert_eq!(checked(cancel).await.unwrap()["is_cancelled"], true);
    assert!(finish_post(running, sheet).contains(r#""code":"cancelled""#));
    assert_eq!(all.upload(preview, sheet).await.unwrap()["created"], 1);

    // Only an administrator sees what needs the identity key.
    let text = include_str!("rulebook.toml").replace("is not negative", "is at least 0");
    world.place.write("next.toml", text);
    world.run("bob", "rulebook propose next.toml --as bob");
    let administrator = desk.person("Dispatcher --group administrators").await;
    administrator
        .until("/v1/inbox", "/tasks/0/kind", "rulebook".into())
        .await;
    assert_eq!(all.get("/v1/inbox").await.unwrap()["tasks"], json!([]));

    world.run("alice", "rulebook approve next.toml --as alice");
    let pointer = "/spaces/0/rules/0/message";
    all.until("/v1/rulebook", pointer, "an amount is at least 0".into())
        .await;

    // A request that was admitted before a revocation gets neither a response nor a signature.
    let body = json!({"changes": [pack("late")]}).to_string();
    let mut running =
        ["/v1/dry-runs", "/v1/writes"].map(|path| begin_post(&packer, path, body.len()));
    running.iter_mut().for_each(await_admission);
    world.run("alice", "desk token remove packer");
    for stream in running {
        assert!(finish_post(stream, &body).starts_with("HTTP/1.1 503"));
    }
    let late = all.get("/v1/spaces/packs/record?key=late").await.unwrap();
    assert_eq!(late["state"], "absent");

    assert_eq!(problem(packer.get("/v1/me").await), "unauthenticated");
    let expired = desk.program("brief --read * --for 0s");
    assert_eq!(problem(expired.get("/v1/me").await), "unauthenticated");
}

#[tokio::test]
#[ignore = "long: variations of the health check"]
async fn a_desk_that_does_not_fit_the_rulebook_says_so() {
    let world = World::new();
    world.run("alice", "client readers --remove desk --as alice");
    let settings = "two_people = ['pakcs']\n[groups.few]\nwrite = ['*']\nhide = ['notes.amount']";
    let desk = world.desk("alice", settings);

    let erp = desk.program("erp --write * --approve *");
    erp.write(&[pack("1")]).await.unwrap();
    let hand_over = [set("packs", &["1"], json!({"holder": "bob"}))];
    let refused = erp.propose("bob", &hand_over).await.unwrap_err();
    assert!(text(&refused["message"]).contains("'pakcs'"), "{refused}");

    let log = world.place.path("alice/desk.log");
    let warns = || {
        std::fs::read_to_string(&log)
            .ok()?
            .find("also read 'notes.amount'")
    };
    world.place.until("a warning about the group", warns);
    let response = erp.request(Method::GET, "/health").send().await.unwrap();
    let health: serde_json::Value = response.json().await.unwrap();
    assert_eq!(health["problems"], json!(["settings", "reader"]));

    let misspelt = world
        .command("alice", "desk token add erp --read packs,ntoes")
        .output();
    let warning = err(&misspelt.unwrap());
    assert!(
        warning.contains("'ntoes'") && !warning.contains("'packs'"),
        "{warning}"
    );

    // The advice for a desk that is no reader leads to an agreement that it can accept.
    let delivery = r#"{"sender":"bob","receiver":"alice","price":1}"#;
    let propose = format!("agreement propose --as bob --with alice put deliveries/1 {delivery}");
    let path = format!("/v1/agreements/{}", world.run("bob", &propose));
    let shown = erp.until(&path, "/may_decide", false.into()).await;
    assert!(
        text(&shown["obstacle"]).contains("desk setup --client desk"),
        "{shown}"
    );
    world.run("alice", "desk setup --client desk --as alice");
    erp.until(&path, "/may_decide", true.into()).await;

    drop(desk);
    a_desk_waits_for_its_members(world);
}

fn a_desk_waits_for_its_members(world: World) {
    let mut start = world.command("alice", "desk start --key desk");
    let World { place, dev } = world;
    dev.0.end("TERM");

    let log = place.path("waiting.log");
    start.stderr(std::fs::File::create(&log).unwrap());
    let _desk = Running(start.spawn().unwrap());
    let find = |words: &str| std::fs::read_to_string(&log).ok()?.find(words);
    place.until("the desk to wait", || find("waiting for the ledger"));

    let _dev = Dev::start(&place, &[]);
    place.until("the desk's address", || find(" is at "));
}
