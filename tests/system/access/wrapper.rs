//! Runs `examples/checklist.rs`, an application that wraps `records` under another name.

use std::path::Path;
use std::process::{Command, Stdio};

use super::*;
use crate::forgetting::holding;

fn checklist(place: &Place, line: &str) -> Command {
    let program = Path::new(env!("CARGO_BIN_EXE_consortium")).with_file_name("examples/checklist");
    assert!(program.exists(), "run: cargo build --example checklist");
    place.other(&program, line)
}

fn done(place: &Place, line: &str) -> String {
    let output = checklist(place, line).output().expect("the program runs");
    assert_eq!(code(&output), 0, "{line}: {}", err(&output));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[test]
fn an_application_that_wraps_records_keeps_lists_erasure_and_prefix_tokens() {
    let place = &Place::new();
    let run = |line: &str| done(place, &format!("{line} --dir {DIR}"));
    done(
        place,
        "dev --no-start --names alice --application checklist --dir ledger",
    );
    let mut start = checklist(place, &format!("start --dir {DIR}"));
    let log = fs::File::create(place.log_file(DIR)).expect("a log file");
    let _member = Running(
        start
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("a member"),
    );
    place.until("a member that is ready", || {
        let response = stranger(place).try_send("GET", "/readyz", "", &[]).ok()?;
        (response.status == 200).then_some(())
    });
    run("client add shop");
    run("space create todo/ --writers everybody");
    run("submit put other/1 open");
    run("submit put todo/1 open");
    assert!(run("list todo/ --proof list.proof").contains("todo/1"));
    done(
        place,
        "verify --genesis ledger/genesis.json --proof list.proof",
    );

    run("space create people/ --writers everybody --forgettable");
    run("submit put people/1 erased-value");
    run("submit put people/2 retained-value");
    assert_eq!(run("get people/1"), "erased-value");
    let is_stored = |dir, value: &str| !holding(&place.path(dir), value.as_bytes()).is_empty();
    assert!(is_stored(DIR, "erased-value"));
    run("forget people/1 --as alice");
    place.until("the erasure", || {
        (!is_stored(DIR, "erased-value")).then_some(())
    });
    run("archive archive");
    done(
        place,
        "restore --genesis ledger/genesis.json --archive archive --dir successor",
    );
    assert!(is_stored("successor", "retained-value"));

    let secret = run("token add shop --may read:todo/,sign-as:shop");
    let mut shop = stranger(place).with_token(&secret);
    let ticked = shop.operate(json!({"tick": "todo/1"})).ok();
    assert_eq!(ticked["result"]["code"], 0);
    let outside = shop.operate(json!({"tick": "other/1"}));
    outside.is(403, "forbidden", "read:PREFIX");
    for (key, reason) in [
        ("people/3", "is forgettable"),
        ("_private/a", "does not sign"),
    ] {
        let refused = shop.operate(json!({"put": {"key": key, "value": "plain"}}));
        refused.is(422, "invalid", reason);
    }
    let list = shop.get("/v1/list?prefix=todo/").ok();
    assert_eq!(list["entries"][0]["value"], "done");
    assert!(shop.get("/v1/kv/todo/1?certified=true").ok()["proof"].is_object());
    shop.get("/v1/events").ok();
    let events = shop.stream_until("tick");
    assert_eq!(events.matches("data: ").count(), 3, "{events}");
}
