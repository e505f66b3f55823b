//! The clients against members that use TLS and require tokens.

use consortium::api::{EventFilter, Problem};
use consortium::application::records::{Code, Condition, Transaction};
use consortium::client::CredentialsFile;
use consortium::client::entries::{Entries, Error};
use consortium_testing::until_async;
use serde_json::json;

use super::*;
use crate::support::connect;

const MEMBERS: [&str; 4] = [
    "ledger/member-0",
    "ledger/member-1",
    "ledger/member-2",
    "ledger/member-3",
];
const VERIFIED: &str = "--genesis ledger/genesis.json --credentials";

/// Adds the token `name` to every member, and writes its secrets to the files `FILE.token`.
fn issue(place: &Place, name: &str, scopes: &str, file: &str) {
    for dir in MEMBERS {
        let line = format!("token add {name} --may {scopes} --for 1day --dir {dir}");
        let path = place.path(&format!("{dir}-{file}.token"));
        fs::write(path, done(place, &line)).expect("written");
    }
}

fn revoke(place: &Place, name: &str) {
    for dir in MEMBERS {
        done(place, &format!("token revoke {name} --dir {dir}"));
    }
}

fn apis(place: &Place, name: &str) -> Vec<Api> {
    let file = CredentialsFile::read(place.path(name));
    file.and_then(|file| file.apis()).expect("a valid file")
}

#[test]
fn clients_do_what_their_tokens_permit_and_say_what_needs_more() {
    let place = Place::new();
    place.found("--members 4");
    for dir in MEMBERS {
        done(
            &place,
            &format!("certificate create --host localhost --dir {dir}"),
        );
    }
    issue(&place, "billing", "read:bills/,submit", "billing");
    issue(&place, "audit", "read", "audit");
    let _dev = Dev::start(&place, &[]);

    // The certificates do not name 127.0.0.1, so this works only because they are pinned.
    for prefix in ["wages/", "bills/open/", "bills/scans/"] {
        let line = format!("--dir ledger space create {prefix} --writers everybody");
        done(&place, &line);
    }
    done(&place, "--dir ledger submit put wages/1 secret");
    done(
        &place,
        "--dir ledger space create bills/private/ --forgettable --writers everybody",
    );
    assert_eq!(
        done(&place, "--dir ledger/member-1 get wages/1"),
        "secret\n"
    );
    done(&place, "--dir ledger/member-2 member list");
    let urls = place.urls();
    for name in ["billing", "audit"] {
        let entry = |(number, dir): (usize, &&str)| {
            let url = &urls[number];
            let (token, ca) = (format!("{dir}-{name}.token"), format!("{dir}/api.crt"));
            json!({"url": url.replace("127.0.0.1", "localhost"), "token_file": token, "ca": ca})
        };
        let members: Vec<_> = MEMBERS.iter().enumerate().map(entry).collect();
        let document = json!({ "members": members }).to_string();
        place.write(&format!("{name}.json"), document);
    }
    let url = apis(&place, "audit.json")[0].base().to_owned();
    let line = format!("get wages/1 --api {url} --ca ledger/member-0/api.crt");
    fails(
        &place,
        &line,
        1,
        &format!("unauthenticated: {url}*no token was sent"),
    );
    fails(
        &place,
        &line.replace("https", "http"),
        1,
        "tls_failed: requires TLS",
    );
    let line = format!("{VERIFIED} audit.json submit put wages/2 b");
    fails(&place, &line, 1, &format!("forbidden: {url}*submit"));

    a_prefix_token_works_on_the_command_line(&place);
    a_prefix_token_lists_imports_and_agrees(&place);
    let runtime = Runtime::new().expect("a runtime");
    runtime.block_on(a_prefix_token_works_in_rust(&place));
    a_prefix_token_reads_the_closed_keys_that_enough_members_serve(&place, &runtime);
    runtime.block_on(a_prefix_token_reads_and_forgets_closed_entries(&place));
    runtime.block_on(a_prefix_token_writes_plain_and_forgettable_entries(&place));
    runtime.block_on(a_stream_survives_a_new_token_and_ends_with_a_revoked_one(
        &place,
    ));
    a_prefix_token_reads_a_document(&place);
}

fn a_prefix_token_reads_a_document(place: &Place) {
    let billing = |line: &str| format!("{VERIFIED} billing.json {line}");
    place.write("scan.pdf", "scanned");

    // This is the prefix's last key, so the proof of a query would show a foreign one.
    done(place, "--dir ledger file put bills/scans/1 scan.pdf");
    let shown = done(place, &billing("file get bills/scans/1"));
    assert!(shown.contains("scan.pdf"), "{shown}");
}

fn a_prefix_token_works_on_the_command_line(place: &Place) {
    let billing = |line: &str| format!("{VERIFIED} billing.json {line}");
    done(
        place,
        &billing("submit --proof proof put bills/open/1 open"),
    );
    done(place, &billing("submit cas bills/open/1 open paid"));
    assert_eq!(
        done(place, &billing("get bills/open/1 --certified")),
        "paid\n"
    );
    done(place, &billing("submit put bills/private/1 erasable"));
    assert_eq!(done(place, &billing("get bills/private/1")), "erasable\n");
    let events = done(place, &billing("tail --from 0 --prefix bills/ -o json"));
    assert!(events.contains("paid"), "{events}");
    assert!(
        !events.contains("erasable") && !events.contains("wages"),
        "{events}"
    );
    for (line, cause) in [
        ("get bills/open/2", "absent"),
        ("get bills/open/2 --certified", "proof_withheld"),
        ("get wages/1", "forbidden: scope"),
        ("list bills/ --certified", "proof_withheld"),
        ("list bills/ --proof list.proof", "proof_withheld"),
        ("list wages/", "forbidden: scope"),
        ("history bills/none", "no_version: list PREFIX"),
        ("block 1", "forbidden: scope"),
        ("tail --from 0 --follow", "forbidden: --prefix"),
    ] {
        fails(place, &billing(line), 1, cause);
    }
}

fn a_prefix_token_lists_imports_and_agrees(place: &Place) {
    let billing = |line: &str| done(place, &format!("{VERIFIED} billing.json {line}"));
    place.write("rows.csv", "id,item\na,gears\nb,bolts\n");
    for _ in 0..2 {
        billing("import rows.csv --prefix bills/open/rows/ --key-column id");
    }

    for name in ["buyer", "seller"] {
        done(place, &format!("client add {name} --dir {}", MEMBERS[0]));
    }
    let id = billing("agreement propose --with member-0/seller --key buyer put bills/open/deal 7");
    let id = id.trim();
    assert!(billing("agreement list member-0").contains(id));
    assert!(billing(&format!("agreement accept {id} --key seller")).contains("executed"));

    for line in [
        "list bills/",
        "list bills/open/rows/ --from bills/open/x",
        "history bills/open/1",
        &format!("agreement show {id}"),
    ] {
        let proved = done(place, &format!("{VERIFIED} audit.json {line}"));
        assert_eq!(billing(line), proved, "{line}");
    }
    assert!(billing("list bills/ -o json --partial").contains(r#""certified": false"#));

    let propose = "agreement propose --with member-0/seller --key buyer put wages/2 7";
    let id = done(place, &format!("--dir ledger {propose}"));
    let show = format!("agreement show {}", id.trim());
    let line = format!("{VERIFIED} billing.json {show}");
    fails(place, &line, 1, "no_agreement: covers all of its keys");

    done(
        place,
        &format!("client allow seller --writes bills/ --dir {}", MEMBERS[0]),
    );
    let line = format!("--dir {} {show}", MEMBERS[0]);
    let shown = place.run(&line);
    let notes = String::from_utf8_lossy(&shown.stderr);
    assert!(notes.contains("member-0/seller may not write"), "{notes}");
}

fn a_prefix_token_reads_the_closed_keys_that_enough_members_serve(
    place: &Place,
    runtime: &Runtime,
) {
    for line in [
        "space create bills/old/ --writers everybody --as member-0",
        "submit put bills/old/a/1 paid",
        "submit put bills/private/old/1 erasable",
        "space close bills/old/a/ --archive books",
        "space close bills/private/old/ --archive books",
    ] {
        done(place, &format!("--dir ledger {line}"));
    }

    // The members that still serve closed keys are the last ones that a client asks.
    for dir in &MEMBERS[..2] {
        fs::remove_file(place.path(&format!("{dir}/books.json"))).expect("a list of archives");
    }

    let billing = |line: &str| format!("{VERIFIED} billing.json {line}");
    assert_eq!(done(place, &billing("get bills/old/a/1")), "paid\n");
    let erasable = done(place, &billing("get bills/private/old/1"));
    assert_eq!(erasable, "erasable\n");
    for (line, cause) in [
        ("get bills/old/a/2", "absent"),
        ("get bills/old/a/1 --certified", "closed: gets no proof"),
    ] {
        fails(place, &billing(line), 1, cause);
    }

    runtime.block_on(async {
        let all = apis(place, "billing.json");
        let read = async |apis: &[Api]| {
            let client = client(&place.genesis(), apis.to_vec());
            client.get_value(b"bills/old/a/1").await
        };
        assert_eq!(read(&all).await, Ok(Some("paid".into())));

        // The word of one member is not enough, even if the client lists no other.
        for too_few in [&all[..3], &all[3..]] {
            let error = read(too_few).await.expect_err("only one serves it");
            assert!(error.is_closed_key(), "{error}");
        }
    });
}

/// Returns the entries that the owner of the spaces reaches through `apis`.
fn entries_of_owner(place: &Place, apis: &[Api]) -> Entries {
    let client = connect(&place.genesis(), apis.to_vec(), place.identity("member-0"));
    let keystore = Keystore::at(place.path("ids"));
    client.entries().with_keystore(keystore)
}

async fn content(entries: &Entries, key: &str) -> Content {
    entries.read(key).await.expect("an answer").content
}

/// Without a proof of the erasure, a member that lags can still serve the value for a moment.
async fn until_forgotten(entries: &Entries, key: &str) {
    let poll = async || (content(entries, key).await == Content::Forgotten).then_some(());
    until_async("every member has erased the value", poll).await;
}

async fn a_prefix_token_reads_and_forgets_closed_entries(place: &Place) {
    const ERASABLE: &str = "bills/private/old/1";
    let all = apis(place, "billing.json");
    let entries = entries_of_owner(place, &all);
    for (key, expected) in [
        ("bills/old/a/1", Content::Value("paid".into())),
        ("bills/old/a/2", Content::Absent),
        (ERASABLE, Content::Value("erasable".into())),
    ] {
        assert_eq!(content(&entries, key).await, expected, "{key}");
    }
    let withheld = content(&entries.withholding(), ERASABLE).await;
    assert_eq!(withheld, Content::Withheld);

    for too_few in [&all[..3], &all[3..]] {
        let entries = entries_of_owner(place, too_few);
        assert_eq!(content(&entries, "bills/old/a/1").await, Content::Closed);
    }

    let mistyped = entries.forget("bills/private/old/2").await;
    assert!(mistyped.expect("any closed key passes").is_key_unchecked);
    let erased = entries.forget(ERASABLE).await;
    assert!(!erased.expect("the owner may").is_key_unchecked);
    until_forgotten(&entries, ERASABLE).await;
}

async fn a_prefix_token_writes_plain_and_forgettable_entries(place: &Place) {
    const ERASABLE: &str = "bills/private/5";
    let entries = entries_of_owner(place, &apis(place, "billing.json"));
    for key in ["bills/open/5", ERASABLE] {
        let write = entries.write(key, "open").with_id(key);
        write.await.expect("it is written");

        let pay = || {
            let is_open = Condition::Value("open".into());
            entries.transact(
                Transaction::default()
                    .only_if(key, is_open)
                    .put(key, "paid"),
            )
        };
        pay().await.expect("the condition holds");
        assert_eq!(content(&entries, key).await, Content::Value("paid".into()));

        let error = pay().await.expect_err("it is no longer open");
        let is_unmet = matches!(error, Error::Rejected { code, .. } if code == Code::Unmet as u16);
        assert!(is_unmet, "{error}");
    }

    let erased = entries.forget(ERASABLE).await.expect("the owner may");
    assert!(!erased.is_key_unchecked);
    until_forgotten(&entries, ERASABLE).await;

    // The retry must not bring the erased value back.
    let retry = entries.write(ERASABLE, "open").with_id(ERASABLE);
    retry.await.expect("it has executed");
    assert_eq!(content(&entries, ERASABLE).await, Content::Forgotten);

    entries.delete("bills/open/5").await.expect("it exists");
    assert_eq!(content(&entries, "bills/open/5").await, Content::Absent);
}

async fn a_prefix_token_works_in_rust(place: &Place) {
    let genesis = place.genesis();
    let all = apis(place, "billing.json");
    for (key, apis) in [
        (b"bills/open/3", all.clone()),
        (b"bills/open/4", all[..1].to_vec()),
    ] {
        let client = client(&genesis, apis.clone());
        assert_eq!(client.get_value(key).await, Ok(None));
        let withheld = client.get(key).await.expect_err("absence has no proof");
        let ClientError::Refused {
            problem: Problem { code, .. },
        } = withheld
        else {
            panic!("{withheld}");
        };
        assert_eq!(code.to_string(), "proof_withheld");
        let status = apis[0].status(FOREVER).await.expect("any token may ask");
        client
            .put(b"wages/other", b"v")
            .await
            .expect("it may write anywhere");
        let written = client.cas(key, None, b"new").await.expect("it may read it");
        assert_eq!(written.result.map(|result| result.code), Some(0));
        let mut filter = EventFilter::default();
        filter.prefix = key.to_vec().into();
        let events = Members::new(apis, FOREVER).events(status.tip.sequence);
        let rules = TrustRoot::of(&genesis).expect("valid rules");
        let event = events.only(filter).verified(&rules).next().await;
        assert_eq!(event.expect("it is proved").height, written.height);
        assert_eq!(client.get_value(key).await, Ok(Some("new".into())));
        let plain = client.put(b"bills/private/2", b"plain").await;
        let plain = plain.expect_err("it could never be erased").to_string();
        assert!(plain.contains("forgettable space"), "{plain}");
    }
}

async fn a_stream_survives_a_new_token_and_ends_with_a_revoked_one(place: &Place) {
    let rules = TrustRoot::of(&place.genesis()).expect("valid rules");
    let members = Members::new(apis(place, "audit.json"), FOREVER);
    let mut events = members.events(0).verified(&rules);
    events.next().await.expect("the first event");
    issue(place, "audit-2", "read", "audit");
    revoke(place, "audit");
    done(place, "--dir ledger submit put wages/last renewed");
    loop {
        let event = events.next().await.expect("the new token is used");
        if event.operation.to_string().contains("renewed") {
            break;
        }
    }
    revoke(place, "audit-2");
    let error = events.next().await.expect_err("the token is revoked");
    assert!(error.is_access_denied(), "{error}");
    assert_eq!(
        error.to_string().matches("https://localhost").count(),
        4,
        "{error}"
    );
}
