//! Confidential spaces with the built program, as `docs/use/confidential.md` describes them.
//!
//! Secrecy is judged by searching every byte that a non-reader stores, logs or exchanges over HTTP.

use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde_json::{Value, json};

use self::front::Front;
use crate::support::{Dev, Place, assert_error, code, err, signal, with_input};

mod accepting;
mod erasing;
mod front;
mod hostile;
mod names;
mod replacing;
mod unlisted;

const DEALS: &str = "_private/alice/deals/";
const DEAL: &str = "_private/alice/deals/17";
const BIDS: &str = "_private/alice/bids/";
/// The values and hidden names that only readers may see.
const SECRETS: [&str; 8] = [
    "price 120",
    "price 135",
    "wrong guess",
    "margin 4.25",
    "margin 7.50",
    "never sent",
    "zeppelin",
    "submarine",
];
/// A plain value, which shows that the search looks in the right places.
const CONTROL: &str = "in the open";

const OPEN_SPACE: &str = "space create open/ --writers everybody --as alice";
const FOUR: &str = "--names alice,bob,carol,dave";

/// A `dev` ledger.
struct Ledger {
    place: Place,
    _dev: Dev,
}

impl Ledger {
    fn start(options: &str) -> Self {
        let place = Place::new();
        let _dev = Dev::start(&place, options);
        Self { place, _dev }
    }

    fn api(&self, name: &str) -> String {
        self.place.url(&format!("ledger/{name}"))
    }

    /// Returns a shell that reaches all members directly.
    fn shell(&self) -> Shell<'_> {
        Shell {
            place: &self.place,
            options: "--dir ledger".to_owned(),
        }
    }

    /// Returns a shell that reaches the ledger only through `fronts`.
    fn through(&self, fronts: &[&Front]) -> Shell<'_> {
        let urls = Vec::from_iter(fronts.iter().map(|front| &front.url[..])).join(",");
        Shell {
            place: &self.place,
            options: format!("--dir ledger --genesis ledger/genesis.json --api {urls}"),
        }
    }
}

/// Runs command lines with the same global options.
struct Shell<'a> {
    place: &'a Place,
    options: String,
}

impl Shell<'_> {
    /// Returns the exit code, standard output and standard error.
    fn run(&self, line: &str, input: &str) -> (i32, String, String) {
        let words = shlex::split(&format!("{line} {}", self.options)).expect("closed quotes");
        let mut command = self
            .place
            .program(&Vec::from_iter(words.iter().map(String::as_str)));
        let output = with_input(&mut command, input);
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        (code(&output), printed, err(&output))
    }

    #[track_caller]
    fn done(&self, line: &str) -> String {
        let (code, printed, said) = self.run(line, "");
        assert_eq!(code, 0, "{line}: {said}");
        printed
    }

    #[track_caller]
    fn fails(&self, line: &str, why: &str) {
        let (code, _, said) = self.run(line, "");
        assert_ne!(code, 0, "{line}: {said}");
        assert_error(&said, why);
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.done(&format!("{line} -o json"))).expect("a document")
    }

    /// Returns one field of each entry that a `list` or `history` prints.
    #[track_caller]
    fn column(&self, line: &str, field: &str) -> Value {
        let document = self.json(line);
        let mut lists = document.as_object().expect("an object").values();
        let entries = lists.find_map(Value::as_array).expect("a list");
        entries.iter().map(|entry| entry[field].clone()).collect()
    }
}

/// Returns the ways in which `text` can appear: plain, in hex, in a URL, and within base64.
fn encodings(text: &str) -> Vec<String> {
    let in_base64 = (0..3).map(|skipped| {
        let whole = (text.len() - skipped) / 3 * 3;
        STANDARD_NO_PAD.encode(&text[skipped..skipped + whole])
    });
    let others = [
        text.to_owned(),
        hex::encode(text),
        hex::encode_upper(text),
        text.replace(' ', "+"),
        text.replace(' ', "%20"),
    ];
    others.into_iter().chain(in_base64).collect()
}

/// Returns the names and contents of all files at or below `path`.
fn every_byte(path: &Path) -> Vec<u8> {
    let mut all = path.as_os_str().as_encoded_bytes().to_vec();
    match fs::read_dir(path) {
        Ok(entries) => all.extend(entries.flatten().flat_map(|it| every_byte(&it.path()))),
        // Logs are allocated in advance, and the zeros at their end contain nothing.
        Err(_) => {
            let bytes = fs::read(path).unwrap_or_default();
            let pages = bytes
                .chunks(4096)
                .filter(|it| **it != [0; 4096][..it.len()]);
            pages.for_each(|page| all.extend_from_slice(page));
        }
    }
    all
}

fn contains(bytes: &[u8], text: &str) -> bool {
    let is_found = |form: &String| memchr::memmem::find(bytes, form.as_bytes()).is_some();
    encodings(text).iter().any(is_found)
}

#[test]
fn only_readers_see_values_and_hidden_names_and_a_lost_disk_loses_none() {
    let four = Ledger::start(FOUR);
    // Every command goes through carol, who is not a reader and records all requests and responses.
    let carol = Front::new(&four.api("carol"));
    let (shell, place) = (four.through(&[&carol]), &four.place);
    shell.done(OPEN_SPACE);
    shell.done(&format!("submit put open/control '{CONTROL}'"));
    visible_names(&shell);
    hidden_names(&shell);
    plain_values_are_refused(&shell);

    place.done("archive archive --dir ledger/carol");
    let archive = "--archive archive --genesis ledger/genesis.json";
    let direct = four.shell();
    assert_eq!(
        direct.done(&format!("get {DEAL} --as bob {archive}")),
        "price 135\n"
    );
    assert!(
        direct
            .done(&format!("tail --from 0 --as bob {archive}"))
            .contains("zeppelin")
    );
    direct.fails(&format!("get {DEAL} --as carol {archive}"), "not_a_reader");
    for line in [
        "list",
        "tail --from 0",
        "tail --from 0 --as carol",
        "diff 0",
    ] {
        let printed = shell.done(&format!("{line} -o json --partial"));
        assert!(printed.contains(CONTROL), "{line}: {printed}");
    }
    let height = shell.json("get open/control")["height"]
        .as_u64()
        .expect("a height");
    (1..=height).for_each(|height| carol.get(&format!("/v1/blocks/{height}")));
    // A checkpoint lets the member delete its blocks, so they are read first.
    let directory = every_byte(&place.path("ledger/carol"));
    place.done("checkpoint now --dir ledger/carol");
    let snapshot = place.until("carol's snapshot", || {
        let bytes = every_byte(&place.path("ledger/carol/data/snapshots"));
        [CONTROL, DEAL, BIDS]
            .iter()
            .all(|text| contains(&bytes, text))
            .then_some(bytes)
    });
    let searched = [
        ("directory and log", directory),
        ("snapshot", snapshot),
        ("archive", every_byte(&place.path("archive"))),
        ("HTTP traffic", carol.traffic()),
    ];
    for (what, bytes) in &searched {
        assert!(
            contains(bytes, CONTROL),
            "the {what} lacks the control value"
        );
        for secret in SECRETS {
            assert!(!contains(bytes, secret), "the {what} has '{secret}'");
        }
    }
    assert!(place.path("ledger/carol/member.log").is_file());

    // Bob loses everything but his identity key and the public genesis file.
    signal("KILL", Dev::members(place)[1]);
    fs::create_dir(place.path("bob")).expect("a directory");
    for (from, to) in [
        ("bob/identity.key", "identity.key"),
        ("genesis.json", "genesis.json"),
    ] {
        let from = place.path("ledger").join(from);
        fs::copy(from, place.path("bob").join(to)).expect("a copy");
    }
    fs::remove_dir_all(place.path("home")).expect("the clients' directory");
    place.done(&["rejoin", "--dir", "bob", "--api", &four.api("alice")]);
    let _bob = place.start("bob");
    let name = format!("{BIDS}zeppelin/1");
    for (key, value) in [(DEAL, "price 135\n"), (&name, "margin 7.50\n")] {
        place.until("the value at bob's new member", || {
            let output = place.run(&format!("get {key} --dir bob --as bob"));
            (output.stdout == value.as_bytes()).then_some(())
        });
    }
}

fn visible_names(shell: &Shell<'_>) {
    shell.done(&format!(
        "space create {DEALS} --readers alice,bob --writers alice,bob --as alice"
    ));
    shell.done(&format!("submit --as alice put {DEAL} \"price 120\""));
    assert_eq!(shell.done(&format!("get --as bob {DEAL}")), "price 120\n");
    let refusal = "not_a_reader: error: carol is not a reader of this space\n";
    shell.fails(&format!("get --as carol {DEAL}"), refusal);
    shell.fails(&format!("disclose {DEAL} --proof p --as carol"), refusal);
    shell.fails(&format!("get {DEAL}"), "not_a_reader: no reader was named");

    let cas = |old: &str| format!("submit --as bob cas {DEAL} '{old}' 'price 135'");
    let differs = "mismatch: mismatch (the key has a different value)";
    shell.fails(&format!("{} --proof failed", cas("wrong guess")), differs);
    assert!(shell.place.path("failed").is_file());
    let absent = format!("submit --as bob cas {DEALS}none 'wrong guess' x");
    shell.fails(&absent, "mismatch: mismatch (the key does not exist)");
    let once = format!("{} --id raise", cas("price 120"));
    assert_eq!(shell.json(&once)["height"], shell.json(&once)["height"]);
    shell.fails(
        &format!("submit --as bob put {DEAL} x --id raise"),
        "conflict",
    );
    let history = shell.column(&format!("history {DEAL} --as alice"), "value");
    assert_eq!(history, json!(["price 135", "price 120"]));
    assert!(
        shell
            .done(&format!("list {DEALS}"))
            .contains("(encrypted, 149 bytes)")
    );

    shell.done(&format!("disclose {DEAL} --version 1 --proof p --as bob"));
    let verify = "verify --genesis ledger/genesis.json --proof p";
    let said = shell.place.done(verify);
    assert!(
        said.contains("alice wrote the value \"price 120\" as version 1"),
        "{said}"
    );
    let file = shell.place.read("p");
    assert!(!contains(file.as_bytes(), "price 135"));

    let forged = file.replace(&hex::encode("price 120"), &hex::encode("price 100"));
    shell.place.write("p", forged);
    assert_eq!(code(&shell.place.run(verify)), 4);
}

fn hidden_names(shell: &Shell<'_>) {
    shell.done(&format!(
        "space create {BIDS} --readers bob --hide-keys --writers alice --as alice"
    ));
    let [one, two, other] =
        ["zeppelin/1", "zeppelin/2", "submarine"].map(|it| BIDS.to_owned() + it);
    let both = json!({"transact": {
        "if": [{"value": {"key": one, "value": "margin 4.25"}}],
        "do": [
            {"put": {"key": one, "value": "margin 7.50"}},
            {"put": {"key": "open/k", "value": ""}},
        ],
    }});
    let lines = format!("put {two} b\nput {one} margin 4.25\nput {other} c\n{both}\ndel {other}\n");
    let (code, _, said) = shell.run("submit --as alice -", &lines);
    assert_eq!(code, 0, "{said}");
    shell.fails(
        &format!("submit --as bob put {one} x"),
        "denied: only alice may write",
    );
    shell.fails(&format!("get {one}"), "not_a_reader: no reader was named");

    let list = format!("list {BIDS}zeppelin/ --as bob");
    assert_eq!(shell.column(&list, "key"), json!([one, two]));
    assert_eq!(shell.json(&format!("{list} --limit 1"))["next"], two);
    assert_eq!(
        shell.column(&format!("{list} --from {two}"), "value"),
        json!(["b"])
    );
    let diff = format!("diff 0 --prefix {BIDS} --as bob");
    assert_eq!(shell.column(&diff, "key"), json!([other, one, two]));
    let events = shell.done(&format!("tail --from 0 --prefix {other} --as bob"));
    let events = Vec::from_iter(events.lines());
    assert!(
        events.len() == 2 && events.iter().all(|it| it.contains(&other)),
        "{events:?}"
    );

    shell.done(&format!("disclose {one} --proof q --as bob"));
    let verify = "verify --genesis ledger/genesis.json --proof q";
    let shown = &shell.place.json(verify)["proof"]["disclosure"];
    let facts = ["key", "value", "signer"].map(|field| shown[field].clone());
    assert_eq!(json!(facts), json!([one, "margin 7.50", "alice"]));
}

fn plain_values_are_refused(shell: &Shell<'_>) {
    let mistyped = "_private/alice/deal/submarine";
    let put = format!("submit --as alice put {mistyped} 'never sent'");
    shell.fails(&put, "no_confidential_space");
    shell.fails(
        &format!("submit --as carol put {DEAL} 'never sent'"),
        "not_a_reader",
    );
    let plain = format!("space create {mistyped} --writers alice --as alice");
    shell.fails(
        &plain.replace("submarine", ""),
        "confidential: must have readers",
    );
    // A caller that asks a member to sign has shown the value to that member, but to no other.
    let operation = json!({"operation": {"put": {"key": DEAL, "value": "never sent"}}});
    let (status, answer) = shell.place.post("ledger/dave", &operation);
    assert!(
        status == 422 && answer.to_string().contains("_private/"),
        "{answer}"
    );
}
