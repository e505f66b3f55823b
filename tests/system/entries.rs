//! Reads every kind of space from every source of entries: members, an archive and closed books.
//! `client/behaviours/entries.rs` tests the other calls of `docs/use/entries.md`.

use std::path::PathBuf;

use consortium::application::records::{Moment, stand_in};
use consortium::client::confidential::ConfidentialError;
use consortium::client::entries::{Change, Content, Entries, Error, Follower, Listing, Unreadable};
use consortium::client::{Bytes, Keystore, Members, Options, TrustRoot};
use consortium::crypto::SecretKey;
use consortium::node::archive_entries;
use serde_json::{Value, json};

use crate::forgetting::holding;
use crate::support::{Dev, Place, apis, code, err};

/// A space, with the word that marks its values.
struct Space {
    prefix: &'static str,
    options: &'static str,
    word: &'static str,
}

const SPACES: [Space; 5] = [
    Space {
        prefix: "plain/",
        options: "",
        word: "public",
    },
    Space {
        prefix: "people/",
        options: "--forgettable",
        word: "erasable",
    },
    Space {
        prefix: "_private/member-0/deals/",
        options: "--readers member-0",
        word: "hush",
    },
    Space {
        prefix: "_private/member-0/claims/",
        options: "--readers member-0 --forgettable",
        word: "hush",
    },
    Space {
        prefix: "_private/member-0/files/",
        options: "--readers member-0 --forgettable --hide-keys",
        word: "hush",
    },
];

impl Space {
    fn is_forgettable(&self) -> bool {
        self.options.contains("--forgettable")
    }

    fn hides_names(&self) -> bool {
        self.options.contains("--hide-keys")
    }

    fn key(&self, number: u8) -> String {
        let name = if self.hides_names() { "hush-name-" } else { "" };
        format!("{}{name}{number}", self.prefix)
    }

    /// Returns a value, which is also a JSON string.
    fn value(&self, number: u8) -> String {
        format!("\"{}-value-{number}\"", self.word)
    }

    fn content(&self, number: u8) -> Content {
        Content::Value(self.value(number).into())
    }
}

fn run(place: &Place, line: &str) -> String {
    place.done(&format!("{line} --dir ledger"))
}

fn settle(place: &Place) {
    place.agree("--dir ledger", consortium_testing::members());
}

/// Returns the entries of a client with the first member's key.
fn connect(place: &Place) -> Entries {
    let entries = place.client_of("member-0").entries();
    entries.with_keystore(Keystore::at(place.path("ids")))
}

async fn read(entries: &Entries, key: impl AsRef<[u8]>) -> Content {
    entries.read(key).await.expect("an answer").content
}

async fn all(listing: Result<Listing, Error>) -> Vec<(Bytes, Content)> {
    let mut listing = listing.expect("a first page");
    let mut all = Vec::new();
    while let Some(entry) = listing.next().await.expect("a page") {
        all.push((entry.key, entry.content));
    }
    all
}

async fn contents(listing: Result<Listing, Error>) -> Vec<Content> {
    let all = all(listing).await.into_iter();
    all.map(|(_, content)| content).collect()
}

async fn next(follower: &mut Follower) -> (Bytes, Content) {
    let change = follower.next().await.expect("a change");
    let Change::Entry(entry) = change else {
        panic!("{change:?} is not an entry");
    };
    (entry.key, entry.content)
}

/// Proves `key`, and returns what `consortium verify` says about the file.
async fn verified(place: &Place, entries: &Entries, key: &str) -> String {
    let proof = entries.prove(key).await.expect("a proof");
    place.write("entry.proof", proof.file);
    place.done("verify --genesis ledger/genesis.json --proof entry.proof")
}

/// Leaves the value 2 under the key 1, deletes the key 2, and forgets the key 3 if the space allows
/// that.
async fn write_and_read_the_past(entries: &Entries, space: &Space) {
    let [one, two, three] = [1, 2, 3].map(|number| space.key(number));
    let first = entries
        .write(&one, space.value(1))
        .with_id(space.prefix)
        .await;
    let height = first.expect("it is written").height.expect("a height");
    for (key, number) in [(&one, 2), (&two, 3)] {
        entries
            .write(key, space.value(number))
            .await
            .expect("it is written");
    }
    entries.delete(&two).await.expect("it is deleted");

    let past = entries.at(Moment::Height(height.0));
    assert_eq!(read(&past, &one).await, space.content(1));
    assert_eq!(contents(past.history(&one).await).await, [space.content(1)]);

    if space.is_forgettable() {
        entries
            .write(&three, space.value(4))
            .await
            .expect("it is written");
        let forgotten = entries.forget(&three).await.expect("it is forgotten");
        assert!(!forgotten.is_key_unchecked);
    }
}

/// Checks what has been written, in any source.
async fn read_and_prove(place: &Place, entries: &Entries, space: &Space) {
    let [one, two, three, never] = [1, 2, 3, 4].map(|number| space.key(number));
    assert_eq!(read(entries, &one).await, space.content(2));
    assert_eq!(read(entries, &two).await, Content::Absent);
    assert_eq!(read(entries, &never).await, Content::Absent);
    assert_eq!(
        contents(entries.history(&two).await).await,
        [Content::Absent, space.content(3)]
    );
    assert_eq!(
        all(entries.list(&one).await).await,
        [(one.clone().into(), space.content(2))]
    );

    let mut listed = contents(entries.list(space.prefix).await).await;
    if space.is_forgettable() {
        assert_eq!(read(entries, &three).await, Content::Forgotten);
        let forgotten = listed
            .iter()
            .position(|content| *content == Content::Forgotten);
        listed.remove(forgotten.expect("the forgotten key is listed"));
    }
    assert_eq!(listed, [space.content(2)]);

    let shown = verified(place, entries, &one).await;
    assert!(
        shown.contains(&format!("{}-value-2", space.word)),
        "{shown}"
    );
    let shown = verified(place, entries, &never).await;
    assert!(!shown.contains("-value-"), "{shown}");
}

async fn others_cannot_decrypt(place: &Place) {
    let members = Members::new(apis(&place.urls()), Options::default().limit);
    let anyone = members.entries(&TrustRoot::of(&place.genesis()).expect("a valid genesis file"));
    let stranger = anyone.read_as(SecretKey::from_seed([9; 32]));

    for space in &SPACES[2..] {
        let no_reader = Content::Unreadable(Unreadable::NoReader);
        assert_eq!(read(&anyone, space.key(1)).await, no_reader);

        let prefix = space.prefix.into();
        let error = Box::new(ConfidentialError::NotReader { prefix });
        let not_reader = Content::Unreadable(Unreadable::Encrypted(error));
        assert_eq!(read(&stranger, space.key(1)).await, not_reader);
        assert!(
            contents(stranger.list(space.prefix).await)
                .await
                .contains(&not_reader)
        );
    }
}

fn commands_reveal_only_on_request(place: &Place) {
    for line in [
        "list people/",
        "history people/1",
        "tail --changes --prefix people/",
    ] {
        let shown = run(place, line);
        assert!(
            shown.contains("forgettable:") && !shown.contains("-value-"),
            "{shown}"
        );
        let shown = run(place, &format!("{line} --reveal"));
        assert!(
            shown.contains("erasable-value-2") && !shown.contains("forgettable:"),
            "{shown}"
        );
    }
}

fn a_digest_that_cannot_be_revealed_is_reported(place: &Place) {
    let key = SPACES[3].key(1);
    for command in ["list", "history"] {
        let line = format!("{command} {key} --reveal --dir ledger");
        place.fails(&format!("{line} -o csv"), 1, "incomplete: private");
        let page = place.json(&format!("{line} --partial"));
        assert_eq!(page["unreadable"][0]["key"], key, "{page}");
    }
}

fn a_listing_does_not_send_a_hidden_name_as_its_start(place: &Place) {
    let space = &SPACES[4];
    let options = format!("--from {} --as member-0", space.key(1));
    let shown = run(place, &format!("list {} {options}", space.prefix));
    assert!(shown.contains("hush-value-2"), "{shown}");

    place.fails(
        &format!("list _private/ {options} --dir ledger"),
        1,
        "hidden_name",
    );
}

fn advice_fits_an_archive(place: &Place) {
    for (line, advice) in [
        ("get people/typo", "absent: recent enough"),
        ("get plain/1", "not_archived: only closed books"),
    ] {
        place.fails(&format!("{line} --archive books --dir ledger"), 1, advice);
    }
}

#[test]
fn the_help_warns_that_removing_a_forgettable_space_erases_it() {
    let help = Place::new().done("space remove --help");
    let help = Vec::from_iter(help.split_whitespace()).join(" ");
    assert!(help.contains("always loses its records"), "{help}");
}

fn no_file_has_a_secret(place: &Place) {
    assert!(!holding(&place.path("ledger"), b"public-value").is_empty());
    for below in ["ledger", "home", "ids", "archive"] {
        assert_eq!(holding(&place.path(below), b"hush-"), [] as [PathBuf; 0]);

        let files = holding(&place.path(below), b"erasable-value");
        let is_value = |file: &PathBuf| file.to_string_lossy().contains("/forgettable/");
        assert!(files.iter().all(is_value), "{files:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_calls_work_in_every_kind_of_space_and_source() {
    let place = &Place::new();
    let _dev = Dev::start(place, &[]);
    for Space {
        prefix, options, ..
    } in &SPACES
    {
        run(
            place,
            &format!("space create {prefix} {options} --writers member-0 --as member-0"),
        );
    }
    settle(place);

    let entries = &connect(place);
    for space in &SPACES {
        write_and_read_the_past(entries, space).await;
        read_and_prove(place, entries, space).await;
    }

    settle(place);
    others_cannot_decrypt(place).await;
    commands_reveal_only_on_request(place);
    a_digest_that_cannot_be_revealed_is_reported(place);
    a_listing_does_not_send_a_hidden_name_as_its_start(place);

    let open = async |name: &str| {
        let url = place.path(name).display().to_string();
        let archived = archive_entries(&url, place.path("ledger/genesis.json")).await;
        archived
            .expect("an archive")
            .read_as(place.identity("member-0"))
    };

    // A member may fetch a forgettable value from the others only after the write has returned.
    for key in [SPACES[1].key(2), SPACES[3].key(2), SPACES[4].key(2)] {
        let history = format!("history {key} --reveal --as member-0 --dir ledger/member-0");
        place.until("the values at the first member", || {
            place.done(&history).contains("-value-3").then_some(())
        });
    }
    place.done("archive archive --dir ledger/member-0");
    let archived = &open("archive").await;
    for space in &SPACES {
        read_and_prove(place, archived, space).await;
    }
    no_file_has_a_secret(place);

    // The archive `books` has no blocks, so only its books can answer.
    place.forget_archives();
    let closed = [&SPACES[1], &SPACES[4]];
    for space in closed {
        run(
            place,
            &format!("space close {} --archive books", space.prefix),
        );
    }
    place.forget_archives();
    settle(place);
    let books = &open("books").await;
    for space in closed {
        read_and_prove(place, books, space).await;
        assert_eq!(read(entries, space.key(1)).await, Content::Closed);
        assert_eq!(
            contents(entries.history(space.key(1)).await).await,
            [Content::Closed]
        );
    }
    let around = [
        ("people/".into(), Content::Closed),
        ("plain/1".into(), SPACES[0].content(2)),
    ];
    assert_eq!(all(entries.list("p").await).await, around);

    advice_fits_an_archive(place);

    // Either directory supplies the genesis file.
    for dir in ["ledger", "ledger/member-0"] {
        for line in [
            "get people/1 --archive books",
            "list plain/ --archive archive",
        ] {
            let shown = place.done(&format!("{line} --dir {dir}"));
            assert!(shown.contains("-value-2"), "{shown}");
        }
    }

    // No member has the book, so a mistyped key cannot be told from a real one.
    let forgotten = entries.forget("people/1").await.expect("it is recorded");
    assert!(forgotten.is_key_unchecked);
    let output = place.run("forget people/typo --as member-0 --dir ledger");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(code(&output), 0, "{}", err(&output));
    assert!(
        printed.contains("not checked") && !printed.contains("done"),
        "{printed}"
    );
    assert!(err(&output).contains("people/typo is closed"));
}

#[test]
fn a_mistyped_closed_key_is_not_forgotten_if_a_member_serves_its_book() {
    let place = &Place::new();
    place.found("--members 1");
    let _member = place.start("ledger/member-0");

    let at_member = |line: &str| format!("{line} --dir ledger/member-0");
    let done = |line: &str| place.done(&at_member(line));
    done("space create people/ --forgettable --writers everybody");
    done("submit put people/1 Ada");
    place.give_archive("ledger/member-0", "books");
    done("space close people/ --archive books");

    let sequence = || place.json(&at_member("space show"))["sequence"].clone();
    let before: Value = sequence();
    place.fails(
        &at_member("forget people/typo --as member-0"),
        1,
        "absent: has never had a value",
    );
    assert_eq!(sequence(), before);

    assert!(done("forget people/1 --as member-0").contains("done"));
}

#[tokio::test(flavor = "multi_thread")]
async fn before_format_3_a_value_that_only_looks_hidden_is_a_value() {
    let place = &Place::new();
    let _dev = Dev::with_members(place, 1, "--format 2");
    let entries = &connect(place);

    let mut follower = entries.follow("", 0).expect("a follower").reveal();
    for (key, value) in [
        ("lookalike", stand_in(b"", &[0; 32], b"")),
        ("_private/notes/1", "plain".into()),
    ] {
        // No client writes a value on this format, but a member still signs one for its caller.
        let text = str::from_utf8(&value).expect("text");
        let put = json!({ "operation": { "put": { "key": key, "value": text } } });
        assert_eq!(place.post("ledger/member-0", &put).0, 200);

        let expected = (Bytes::from(key), Content::Value(value));
        assert_eq!(read(entries, key).await, expected.1);
        assert_eq!(next(&mut follower).await, expected);
        assert_eq!(all(entries.list(key).await).await, [expected]);
    }
    assert_eq!(read(entries, "_private/notes/never").await, Content::Absent);

    // The ledger may have been upgraded, so the key may be a hidden name with a mistyped prefix.
    let refused = entries.prove("_private/notes/never").await;
    let has_no_space = matches!(
        refused,
        Err(Error::Confidential(ConfidentialError::NoSpace { .. }))
    );
    assert!(has_no_space, "{refused:?}");

    let deleted = entries.delete("_private/notes/1").await;
    deleted.expect("a deletion needs no upgrade");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ledger_of_kv_has_entries_without_lists() {
    let place = &Place::new();
    let _dev = Dev::with_members(place, 1, "--application kv");
    let entries = &connect(place);

    let value = json!({"paid": true});
    entries
        .write_json("order", &value)
        .await
        .expect("it is written");
    let entry = entries.read("order").await.expect("an answer");
    assert_eq!(entry.json().expect("JSON"), Some(value));
    assert!(verified(place, entries, "order").await.contains("paid"));

    entries.delete("order").await.expect("it is deleted");
    assert_eq!(read(entries, "order").await, Content::Absent);
    let again = entries.delete("order").await;
    assert!(matches!(again, Err(Error::Rejected { .. })), "{again:?}");

    let mut follower = entries.follow("", 0).expect("a follower");
    assert_eq!(next(&mut follower).await.1, entry.content);
    assert_eq!(next(&mut follower).await.1, Content::Absent);
    assert!(matches!(
        entries.list("").await,
        Err(Error::Unsupported { .. })
    ));
}
