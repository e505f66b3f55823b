//! Tests that a desk loads its lists, and resumes them from the saved copy.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use consortium_testing::until_async;
use serde_json::{Value, json};

use super::world::{Caller, Desk, World, pack, problem, put, set, text};
use crate::client::liar::Liar;

const FILE: &str = "alice/desk/lists.cache";

/// Returns the first list of `space` that is current. No response may contain one of `ended`.
async fn list(erp: &Caller, space: &str, ended: &[&str]) -> Value {
    let poll = async || {
        let list = erp
            .get(&format!("/v1/spaces/{space}/partial-records"))
            .await;
        let list = list.unwrap();
        for text in ended {
            assert!(!list.to_string().contains(text), "{text} is in {list}");
        }
        (list["gaps"][0]["reason"] != "not_current").then_some(list)
    };
    until_async(&format!("a current list of {space}"), poll).await
}

fn restart(desk: &mut Desk<'_>, erp: &mut Caller) {
    desk.restart();
    erp.url.clone_from(&desk.url);
}

/// Stops the desk with a file that has all records so far.
async fn save_and_stop(world: &World, desk: &mut Desk<'_>, erp: &mut Caller) {
    desk.kill();
    fs::remove_file(world.place.path(FILE)).ok();
    restart(desk, erp);
    let is_saved = async || world.place.path(FILE).exists().then_some(());
    until_async("the saved copy", is_saved).await;
    desk.kill();
}

/// Returns the spaces in which the desk has started with saved rows.
fn resumed_spaces(world: &World) -> Vec<String> {
    let log = world.place.read("alice/desk.log");
    let lines = log.lines().filter(|line| line.contains("saved rows"));
    let names = lines.map(|line| line.split('"').nth(1).expect(line).to_owned());
    let mut names = Vec::from_iter(names);
    names.sort();
    names
}

fn edit_rulebook(world: &World, old: &str, new: &str) {
    let path = world.place.path("rulebook.toml");
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains(old));
    world.revise(&text.replace(old, new));
}

#[tokio::test]
async fn a_restarted_desk_shows_nothing_that_has_ended_meanwhile() {
    let world = World::new();
    let mut desk = world.desk("alice", "");
    let mut erp = desk.program("erp --write *");
    let note = |key, text| put("notes", key, 0, json!({"text": text, "amount": "5"}));
    let visit = |key, guest| put("visits", key, 0, json!({"host": "alice", "guest": guest}));
    let delivery = json!({"sender": "alice", "receiver": "alice", "price": "12.50"});
    for changes in [
        vec![note("2025/1", "Closed"), note("2026/1", "Kept")],
        vec![note("2026/2", "Deleted"), pack("1")],
        vec![visit("1", "Erased"), visit("2", "Ada")],
        vec![put("people", "1", 0, json!({"name": "Erased"}))],
        vec![put("deliveries", "1", 0, delivery)],
    ] {
        erp.write(&changes).await.unwrap();
    }

    // Only the parts' own names tell now that the guests can be erased.
    edit_rulebook(&world, "erasable = true, ", "");
    save_and_stop(&world, &mut desk, &mut erp).await;
    let old_file = fs::read(world.place.path(FILE)).unwrap();
    assert!(crate::forgetting::holding(&world.place.path(FILE), b"Kept").is_empty());

    for line in [
        "forget visits/1",
        "forget people/1",
        "submit del notes/2026/2",
        "submit set notes/2026/1 amount:=7",
        "space close notes/2025/ --archive books",
    ] {
        world.run("alice", &format!("{line} --as alice"));
    }
    world.place.forget_archives();
    let serial = r#"fields = { serial = "text","#;
    let with_colour = format!("{serial} colour = {{ type = 'text', optional = true }},");
    edit_rulebook(&world, serial, &with_colour);

    // The second start has the same file, as if it came from a backup.
    for _ in 0..2 {
        desk.kill();
        world.place.write(FILE, &old_file);
        restart(&mut desk, &mut erp);

        let ended = ["Erased", "Deleted", "Closed"];
        let (notes, visits, people) = tokio::join!(
            list(&erp, "notes", &ended),
            list(&erp, "visits", &ended),
            list(&erp, "people", &ended),
        );
        assert_eq!(notes["known_totals"]["amount"]["known"], "7");
        assert_eq!(notes["gaps"][0]["prefix"], "2025/");
        assert_eq!(visits["known_records"][1]["fields"]["guest"], "Ada");
        assert_eq!(people["known_records"][0]["state"], "forgotten");
        assert_eq!(list(&erp, "packs", &[]).await["known_count"], 1);

        let deliveries = list(&erp, "deliveries", &[]).await;
        assert_eq!(
            deliveries["known_totals"],
            json!({"price": {"known": "12.5"}})
        );
        assert_eq!(resumed_spaces(&world), ["deliveries", "notes"]);
    }

    let mut damaged = old_file;
    damaged.pop();
    desk.kill();
    world.place.write(FILE, damaged);
    restart(&mut desk, &mut erp);
    assert_eq!(list(&erp, "notes", &[]).await["known_count"], 1);
    assert_eq!(resumed_spaces(&world), [""; 0]);
}

#[tokio::test]
#[ignore = "long: a variation of loading the lists"]
async fn a_new_rulebook_reloads_only_the_spaces_that_it_changes() {
    let world = World::new();
    let desk = world.desk("alice", "");
    let erp = desk.program("erp --write *");
    let is_listed = async |space| {
        // A listing has the person behind each write, which a follower does not learn.
        let list = list(&erp, space, &[]).await;
        list["known_records"][0]["signers"][0]["person"] == "erp"
    };
    assert!(!is_listed("notes").await && !is_listed("packs").await);

    let note = put("notes", "1", 0, json!({"text": "old"}));
    erp.write(&[note, pack("1")]).await.unwrap();
    edit_rulebook(
        &world,
        "[spaces.notes.fields]",
        "[spaces.notes.fields]\nday = { type = 'date', optional = true }",
    );

    // The desk has passed the rulebook when it lists a later write.
    let person = put("people", "1", 0, json!({"name": "Ada"}));
    erp.write(&[person]).await.unwrap();
    erp.until("/v1/spaces/people/records", "/count", 1.into())
        .await;
    assert!(is_listed("notes").await);
    assert!(!is_listed("packs").await);

    let change = set("notes", &["1"], json!({"day": "2027-01-31"}));
    erp.write(&[change]).await.unwrap();
    let found = "/v1/spaces/notes/records?filter=day:eq:2027-01-31";
    erp.until(found, "/count", 1.into()).await;
}

#[tokio::test]
#[ignore = "long: a variation of loading the lists"]
async fn a_space_that_is_being_listed_does_not_hold_up_the_others() {
    let world = World::new();
    let is_blocked = Arc::new(AtomicBool::new(true));
    let fronts = world.member_urls().map(|url| {
        let is_blocked = Arc::clone(&is_blocked);
        let ask = move |path: &str| {
            let lists_notes = path.starts_with("/v1/list") && path.contains(&hex::encode("notes/"));
            if lists_notes && is_blocked.load(Ordering::Relaxed) {
                return "/v1/unknown".to_owned();
            }
            path.to_owned()
        };
        Liar::new(&url, ask, |_, line| line.to_owned())
    });
    let mut desk = world.desk("alice", "");
    desk.kill();
    fs::remove_file(world.place.path(FILE)).ok();
    desk.restart_behind(&fronts);
    let erp = desk.program("erp --write *");

    let packs = "/v1/spaces/packs/records";
    let note = put("notes", "1", 0, json!({"text": "new"}));
    erp.write(&[note, pack("1")]).await.unwrap();
    erp.until(packs, "/count", 1.into()).await;
    let notes = erp.get("/v1/spaces/notes/records").await;
    assert_eq!(problem(notes), "not_current");

    is_blocked.store(false, Ordering::Relaxed);
    let notes = list(&erp, "notes", &[]).await;
    assert_eq!(notes["known_count"], 1);

    is_blocked.store(true, Ordering::Relaxed);
    edit_rulebook(
        &world,
        "[spaces.notes.fields]",
        "[spaces.notes.fields]\nday = { type = 'date', optional = true }",
    );
    erp.write(&[pack("2")]).await.unwrap();
    erp.until(packs, "/count", 2.into()).await;

    // A caller learns of the reload only when it can list the result.
    let feed = |space| format!("/v1/changes?after={}&space={space}", text(&notes["cursor"]));
    erp.until(&feed("packs"), "/changes/1/record/key", "2".into())
        .await;
    let held = erp.get(&feed("notes")).await.unwrap();
    assert_eq!(
        [&held["changes"], &held["has_more"]],
        [&json!([]), &json!(true)]
    );
    is_blocked.store(false, Ordering::Relaxed);
    erp.until(&feed("notes"), "/changes/0/kind", "reload".into())
        .await;
    let notes = erp.get("/v1/spaces/notes/records").await.unwrap();
    assert_eq!(notes["count"], 1);
}
