//! Runs `archive` as the keeper of closed books, with a directory and with the cloud emulators.
//! The decisions and the rarer cases are tested in `consortium_business_procedures::keeping`.

use std::fs;
use std::process::{Output, Stdio};

use serde_json::{Value, json};

use crate::forgetting::holding;
use crate::stores::{Settings, Store};
use crate::support::{Dev, Place, Running, assert_messages, code, err};

const MEMBER: &str = "--dir ledger/member-0";

struct Scene<'a> {
    place: Place,
    settings: &'a Settings,
}

impl<'a> Scene<'a> {
    /// Starts a ledger of one member, with two forgettable values under `p/`.
    fn start(settings: &'a Settings) -> (Self, Dev) {
        let place = Place::new();

        // The member serves the books, so it needs the settings of their store too.
        let mut dev = place.program("dev --dir ledger --members 1");
        dev.envs(settings.iter().cloned());
        let dev = Dev::run(dev);
        let scene = Self { place, settings };

        scene.done(&format!(
            "space create p/ --writers everybody --forgettable {MEMBER}"
        ));
        for name in ["Ada", "Bea"] {
            scene.done(&format!("submit put p/{name} {name}-Example {MEMBER}"));
        }
        (scene, dev)
    }

    fn run(&self, line: &str) -> Output {
        let mut program = self.place.program(line);
        let output = program.envs(self.settings.iter().cloned()).output();
        output.expect("the program runs")
    }

    #[track_caller]
    fn done(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(code(&output), 0, "{line}: {}", err(&output));
        String::from_utf8(output.stdout).expect("text")
    }

    /// Runs a command that must exit with `status`, and say `why`.
    #[track_caller]
    fn ends(&self, line: &str, status: i32, why: &str) {
        let output = self.run(line);
        assert_eq!(code(&output), status, "{line}: {}", err(&output));
        assert_messages(&err(&output), status, why);
    }

    /// Returns whether the member's status mentions `text`.
    fn status_says(&self, text: &str) -> bool {
        let output = self.run(&format!("status {MEMBER} -o json"));
        String::from_utf8_lossy(&output.stdout).contains(text)
    }
}

fn get(name: &str, archive: &str) -> String {
    format!("get p/{name} --archive {archive} --genesis ledger/genesis.json")
}

/// Damages a book with `empty`, lets `archive` repair it from the blocks, and erases a value.
fn walk_through_loss_repair_and_erasure(
    url: &str,
    settings: &Settings,
    empty: impl Fn(&Place, &str),
) {
    let (scene, _dev) = Scene::start(settings);
    let archive = &format!("archive {url} {MEMBER}");
    scene.done(archive);
    let closing = scene.done(&format!("space close p/ --archive {url} {MEMBER} -o json"));
    let closing: Value = serde_json::from_str(&closing).expect("a document");
    let content = closing["content"].as_str().expect("a digest");
    scene.done(archive);

    empty(&scene.place, &format!("books/{content}/index"));
    scene.ends(&get("Ada", url), 4, "invalid_archive: it is damaged");
    scene.ends(archive, 0, "has been repaired");
    assert_eq!(scene.done(&get("Ada", url)), "Ada-Example\n");

    // A damaged claim is not that of another ledger.
    empty(&scene.place, &format!("books/{content}/chain"));
    scene.done(&format!("forget p/Ada --as member-0 {MEMBER}"));
    scene.ends(archive, 0, "its claim was damaged");
    scene.ends(&get("Ada", url), 1, "forgotten");
    assert_eq!(scene.done(&get("Bea", url)), "Bea-Example\n");
}

#[test]
fn a_book_in_a_directory_is_repaired_and_erased() {
    let empty = |place: &Place, name: &str| fs::write(place.path("kept").join(name), "").unwrap();
    walk_through_loss_repair_and_erasure("kept", &[], empty);
}

#[test]
#[ignore = "long: the previous test takes these steps with a directory"]
fn a_book_in_s3_is_repaired_and_erased() {
    if let Some(store) = Store::s3_without_versions() {
        walk_through_loss_repair_and_erasure(store.url, &store.settings, |_, it| store.empty(it));
    }
}

/// Permanently deletes the old versions whose names contain `part`, as a lifecycle rule would.
fn delete_versions(store: &Store, part: &str) {
    let listing = store.ask_s3("GET", "/kept?versions&max-keys=1000");
    for entry in listing.split("<Key>").skip(1) {
        let (key, rest) = entry.split_once("</Key>").expect("a key");
        let (_, version) = rest.split_once("<VersionId>").expect("a version");
        let (version, _) = version.split_once('<').expect("its end");
        if key.contains(part) && rest.contains("<IsLatest>false") {
            store.ask_s3("DELETE", &format!("/kept/{key}?versionId={version}"));
        }
    }
}

/// Deletes the objects of `bucket` whose names contain `part`.
fn delete_objects(store: &Store, bucket: &str, part: &str) {
    let listing = store.ask_s3("GET", &format!("/{bucket}?max-keys=1000"));
    for entry in listing.split("<Key>").skip(1) {
        let (key, _) = entry.split_once('<').expect("a key");
        if key.contains(part) {
            store.ask_s3("DELETE", &format!("/{bucket}/{key}"));
        }
    }
}

#[test]
#[ignore = "long: the next test also has a bucket with versions"]
fn old_versions_and_a_deleted_bucket_are_reported_and_a_book_moves_between_buckets() {
    let (Some(store), Some(other_server)) = (Store::s3(), Store::s3()) else {
        return;
    };
    let (scene, _dev) = Scene::start(&store.settings);
    let place = &scene.place;
    let archive = &format!("archive {} {MEMBER}", store.url);
    scene.done(archive);
    scene.done(&format!("forget p/Bea --as member-0 {MEMBER}"));
    place.until("a warning about a value among the blocks", || {
        err(&scene.run(archive))
            .contains("retains old versions")
            .then_some(())
    });

    scene.done(&format!("submit put p/Cyd Cyd-Example {MEMBER}"));
    scene.done(&format!("space close p/ --archive {} {MEMBER}", store.url));
    place.until("members without the values", || {
        let is_dropped = holding(&place.path("ledger"), b"-Example").is_empty();
        is_dropped.then_some(())
    });
    scene.done(&format!("forget p/Ada --as member-0 {MEMBER}"));
    for _ in 0..2 {
        scene.ends(
            archive,
            1,
            "books_not_kept: of a closed book remains as an old version",
        );
    }
    place.until("a warning", || {
        scene.status_says("old version").then_some(())
    });
    delete_versions(&store, "/forgettable/");
    scene.done(archive);
    place.until("no warning", || {
        (!scene.status_says("old version")).then_some(())
    });

    // A second archive needs a job before it can get a book.
    let second = &format!("archive s3://second/a {MEMBER}");
    let move_to_second = || {
        scene.done(second);
        scene.done(&format!("space close p/ --archive s3://second/a {MEMBER}"));
        assert_eq!(scene.done(&get("Cyd", "s3://second/a")), "Cyd-Example\n");
    };
    store.ask_s3("PUT", "/second");
    move_to_second();
    scene.done(archive);

    // Another server lacks this bucket too, which says nothing about the copy.
    let mut misled = place.program(archive);
    let misled = misled.envs(other_server.settings.iter().cloned()).output();
    let said = err(&misled.expect("the program runs"));
    assert!(said.contains("cannot be checked"), "{said}");
    assert!(!said.contains("no longer claims"), "{said}");
    assert!(!said.contains("ReadWritePaths"), "{said}");

    // The first archive still has the book, so its copy takes the place of the lost one.
    delete_objects(&store, "second", "");
    store.ask_s3("DELETE", "/second");
    scene.ends(
        archive,
        0,
        "no longer claims to have its own copy*confirmed the copy of p/ at s3://kept/",
    );

    // After a complete move, the second bucket has the only copy.
    store.ask_s3("PUT", "/second");
    move_to_second();
    delete_objects(&store, "kept", "/books/");
    fs::remove_file(place.path("ledger/member-0/books.json")).unwrap();
    scene.done(second);
    delete_objects(&store, "second", "");
    store.ask_s3("DELETE", "/second");
    for is_first_run in [true, false] {
        let output = scene.run(second);
        let said = err(&output);
        assert_ne!(code(&output), 0, "{said}");
        assert!(said.contains("its bucket is gone"), "{said}");
        assert_eq!(said.contains("no longer claims"), is_first_run, "{said}");
    }
}

#[test]
fn an_erased_value_that_is_older_than_the_versioning_of_its_bucket_is_reported() {
    let Some(store) = Store::s3_without_versions() else {
        return;
    };
    let (scene, _dev) = Scene::start(&store.settings);
    let archive = &format!("archive {} {MEMBER}", store.url);
    let warns = || err(&scene.run(archive)).contains("retains old versions");
    scene.place.until("both values in the bucket", || {
        scene.done(archive);
        let listing = store.ask_s3("GET", "/kept?max-keys=1000");
        (listing.matches("/forgettable/").count() >= 2).then_some(())
    });

    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    store.send_to_s3("PUT", "/kept?versioning", enabled);
    scene.done(&format!("forget p/Bea --as member-0 {MEMBER}"));
    scene.place.until("a warning", || warns().then_some(()));

    delete_versions(&store, "/forgettable/");
    assert!(!warns());
}

#[test]
fn a_book_in_azure_is_repaired_and_erased() {
    if let Some(store) = Store::azure() {
        walk_through_loss_repair_and_erasure(store.url, &store.settings, |_, it| store.empty(it));
    }
}

#[test]
fn a_following_job_finishes_a_closing_and_a_lost_value_is_reported_until_it_is_back() {
    let (scene, _dev) = Scene::start(&[]);
    let place = &scene.place;
    let archive = &format!("archive kept {MEMBER}");
    let follow = format!("{archive} --follow");
    let mut job = place.program(&follow);
    let job = Running(job.stdout(Stdio::null()).spawn().expect("it starts"));

    scene.done(&format!("space close p/ {MEMBER}"));
    place.until("members without the values", || {
        let is_dropped = holding(&place.path("ledger"), b"-Example").is_empty();
        is_dropped.then_some(())
    });
    scene.done(&format!("forget p/Ada --as member-0 {MEMBER}"));
    place.until("an archive without the value", || {
        let is_erased = err(&scene.run(&get("Ada", "kept"))).contains("was forgotten");
        is_erased.then_some(())
    });
    job.kill();
    scene.done(archive);
    assert!(holding(&place.path("kept"), b"Ada-Example").is_empty());

    // No other source has this value once its copy among the blocks is gone too.
    let files = holding(&place.path("kept"), b"Bea-Example");
    let bytes = fs::read(&files[0]).expect("a value");
    files.iter().for_each(|it| fs::remove_file(it).unwrap());
    scene.ends(
        archive,
        1,
        "books_not_kept: no longer claims to have its own copy",
    );
    scene.ends(archive, 1, "books_not_kept: copy of a closed book is lost");
    place.until("a warning", || scene.status_says("is lost").then_some(()));

    files.iter().for_each(|it| fs::write(it, &bytes).unwrap());
    scene.ends(archive, 0, "confirmed the copy of p/");
    place.until("no warning", || {
        (!scene.status_says("is lost")).then_some(())
    });
}

#[test]
fn a_successor_erases_its_own_copy_and_not_that_of_its_predecessor() {
    let (scene, _dev) = Scene::start(&[]);
    let place = &scene.place;
    scene.done(&format!("space create up/ --writers everybody {MEMBER}"));
    scene.done(&format!("space close p/ --archive kept {MEMBER}"));
    scene.done(&format!("archive kept {MEMBER}"));

    let mut private = fs::DirBuilder::new();
    std::os::unix::fs::DirBuilderExt::mode(&mut private, 0o700);
    private.create(place.path("new")).expect("a directory");
    let key = place.path("ledger/member-0/identity.key");
    fs::copy(key, place.path("new/identity.key")).expect("a key");
    scene.done("restore --archive kept --genesis ledger/genesis.json --dir new");
    let _successor = place.start("new");
    place.until("a successor that works", || {
        (code(&scene.run("submit put up/1 yes --as member-0 --dir new")) == 0).then_some(())
    });

    let inherited = |name: &str| format!("get p/{name} --archive kept --genesis new/genesis.json");
    scene.done("archive kept --dir new");
    assert_eq!(scene.done(&inherited("Ada")), "Ada-Example\n");

    scene.done("forget p/Ada --as member-0 --dir new");
    scene.ends("archive kept --dir new", 0, "another ledger's copy");
    scene.ends(&inherited("Ada"), 1, "forgotten");
    assert_eq!(scene.done(&get("Ada", "kept")), "Ada-Example\n");

    // What the predecessor forgets is not served by its successor either.
    scene.done(&format!("forget p/Bea --as member-0 {MEMBER}"));
    scene.ends(
        &format!("archive kept {MEMBER}"),
        0,
        "another ledger's copy",
    );
    scene.ends(&inherited("Bea"), 1, "forgotten");
    scene.done("archive kept --dir new");
    assert!(holding(&place.path("kept/books"), b"Bea-Example").is_empty());
}

#[test]
#[ignore = "long: the tests of the procedure discard a book too"]
fn cancelled_books_are_discarded_after_another_closing_and_the_last_keeper_is_named() {
    let place = Place::new();
    let scene = Scene {
        place,
        settings: &[],
    };
    let place = &scene.place;
    let _dev = Dev::with_members(place, 2, &[]);
    let partner = "--dir ledger/member-1";
    let done = |line: &str| scene.done(&format!("{line} {MEMBER}"));
    let ends = |line: &str, status, why| scene.ends(&format!("{line} {MEMBER}"), status, why);

    done("space create p/ --writers member-0 --forgettable --as member-0");
    for archive in ["anchored", "interrupted"] {
        done(&format!("archive {archive}"));
    }
    for (name, archive) in [("Ada", "anchored"), ("Bea", "interrupted")] {
        done(&format!("submit put p/{name} {name}-Example --as member-0"));
        done(&format!("space close p/ --archive {archive}"));
        ends("space close p/ --cancel", 0, "jobs remove them");
    }

    // Each of these books can be found in only one way.
    fs::remove_dir_all(place.path("anchored/books/begun")).expect("notes");
    fs::remove_dir_all(place.path("interrupted/books/anchors")).expect("anchors");
    done("submit put p/Cyd Cyd-Example --as member-0");
    done("space close p/");

    // The write needed only one member to store its value, and the other fetches it afterwards.
    place.until("a partner with the newest value", || {
        let files = holding(&place.path("ledger/member-1"), b"Cyd-Example");
        (!files.is_empty()).then_some(())
    });
    scene.done(&format!("space close p/ --archive theirs {partner}"));

    // The owner lets the records go without a copy, as a job does that shares its archive.
    let shown = place.json("space show --dir ledger/member-1");
    let confirm =
        json!({"confirm_closing": {"prefix": "p/", "content": shown["closings"][0]["content"]}});
    done(&format!("submit {confirm} --as member-0"));

    let leave = format!("member leave {partner}");
    scene.ends(&leave, 1, "last_copy");
    scene.done(&format!("{leave} --force"));

    // A former member may still serve its book for a while, so the values are put out of its reach.
    let values = holding(&place.path("theirs"), b"-Example");
    values.iter().for_each(|it| fs::remove_file(it).unwrap());
    place.until("members without the values", || {
        let is_dropped = holding(&place.path("ledger"), b"-Example").is_empty();
        is_dropped.then_some(())
    });
    let former = "the former member member-1 has confirmed a copy";
    ends("archive kept", 0, former);
    for archive in ["anchored", "interrupted"] {
        assert!(holding(&place.path(archive), b"-Example").is_empty());
    }
}
