//! What members store for a space that is confidential and forgettable, and when they erase it.

use std::process::Command;

use super::*;
use crate::forgetting::holding;
use crate::support::exchange;

const CLAIMS: &str = "_private/alice/claims/";

impl Ledger {
    /// Sends a request for the forgettable value of `key` to dave, and returns the response.
    fn ask_dave(&self, method: &str, key: &str, rest: &str, body: &[u8]) -> String {
        let request = format!("{method} /v1/forgettable?key={key}{rest}");
        let length = body.len();
        let headers =
            format!("content-type: application/octet-stream\r\ncontent-length: {length}\r\n");
        exchange(
            &self.place.api_address("ledger/dave"),
            &request,
            &headers,
            body,
        )
    }

    /// Waits until dave has the envelope for the stand-in in `shown`, and returns it.
    fn envelope_at_dave(&self, key: &str, shown: &str) -> Vec<u8> {
        let (_, rest) = shown.split_once("forgettable:").expect("a stand-in");
        self.place.until("an envelope at dave", || {
            let response = self.ask_dave("GET", key, &format!("&digest={}", &rest[..64]), &[]);
            let body: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
            hex::decode(body["value"].as_str()?).ok()
        })
    }
}

pub(super) fn erasure_reaches_proposals_a_stopped_member_and_its_old_data(four: &Ledger) {
    let (shell, place) = (four.shell(), &four.place);
    shell.done(&format!(
        "space create {CLAIMS} --readers bob --writers alice --forgettable --as alice"
    ));
    // Only alice's member gets the uploads, so the others have to fetch the values.
    let front = Front::new(&four.api("alice"));
    let through_alice = four.through(&[&front]);
    let [kept, erased] = ["kept", "erased"].map(|name| {
        let key = format!("{CLAIMS}{name}");
        through_alice.done(&format!("submit --as alice put {key} {name}"));
        four.envelope_at_dave(
            &key,
            &shell.done(&format!("history {key} -o json --partial")),
        )
    });
    let [(rejected_id, rejected), (agreed_id, agreed)] = ["rejected", "agreed"].map(|name| {
        let key = format!("{CLAIMS}{name}");
        let proposal = format!("agreement propose --with bob put {key} {name} --as alice");
        let id = through_alice.done(&proposal).trim().to_owned();
        let shown = shell.done(&format!("agreement show {id} -o json"));
        (id, four.envelope_at_dave(&key, &shown))
    });
    let plain = four.ask_dave("PUT", &format!("{CLAIMS}kept"), "", &[0; 200]);
    assert!(
        plain.contains(" 422 ") && plain.contains("only envelopes"),
        "{plain}"
    );

    signal("KILL", Dev::members(place)[3]);
    let (data, aside) = (
        place.path("ledger/dave/data"),
        place.path("ledger/dave/data.replaced-1"),
    );
    fs::create_dir(&aside).expect("a directory");
    let stores = ["forgettable", "proposed"].map(|name| data.join(name));
    let copied = Command::new("cp")
        .arg("-R")
        .args(stores)
        .arg(&aside)
        .status();
    assert!(copied.expect("cp is installed").success());
    for envelope in [&kept, &erased, &rejected, &agreed] {
        assert_eq!(holding(&aside, envelope).len(), 1);
    }
    shell.done(&format!("agreement reject {rejected_id} --as bob"));
    let terms = shell.done(&format!("agreement accept {agreed_id} --as bob"));
    assert!(terms.matches("agreed").count() >= 2, "{terms}");
    assert_eq!(
        shell.done(&format!("get {CLAIMS}agreed --as bob")),
        "agreed\n"
    );
    for name in ["erased", "agreed"] {
        shell.done(&format!("forget {CLAIMS}{name} --as alice"));
    }

    let _dave = place.start("ledger/dave");
    place.until("no copy of an erased envelope", || {
        let is_gone = |envelope: &&Vec<u8>| holding(&place.path("ledger"), envelope).is_empty();
        let are_gone = [&erased, &rejected, &agreed].iter().all(is_gone);
        (are_gone && holding(&aside, &kept).is_empty()).then_some(())
    });
    assert_eq!(holding(&data, &kept).len(), 1);
    shell.done(&format!(
        "agreement show {agreed_id} --proof agreed.proof --as bob"
    ));

    // A proposed set has a copy of the whole record, which must not outlast an erasure.
    let key = format!("{CLAIMS}copied");
    shell.done(&format!(
        r#"submit --as alice put {key} '{{"name":"Ada"}}'"#
    ));
    let id = shell.done(&format!(
        "agreement propose --as alice --with bob set {key} city=Oslo"
    ));
    let id = id.trim();
    let (code, _, said) = shell.run(&format!("forget {key} --as alice"), "");
    assert!(code == 0 && said.contains(id), "{said}");
    let shown = shell.done(&format!("agreement show {id} --as bob"));
    assert!(!shown.contains("city"), "{shown}");
    shell.fails(
        &format!("agreement accept {id} --as bob"),
        "invalid_record: has been erased",
    );
}
