//! A ledger's business continues on a successor whose founders have their saved identity keys.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::Output;

use serde_json::{Value, json};

use crate::support::{Dev, Place, assert_error, code, err, with_changed};

const DEALS: &str = "_private/alice/deals/";
const BILLS: &str = "[spaces.bills]\nowner = 'alice'\nwriters = ['alice']\n\
                     fields.total = { type = 'integer', readers = ['alice'] }";
const OFFLINE: &str = "--genesis ledger/genesis.json --archive backup";
const PROPOSE: &str = "agreement propose --key billing --with bob --id 1 put contracts/1 chairs";

/// Runs commands that are written as lines.
pub(super) struct Shell(pub(super) Place);

impl Shell {
    pub(super) fn done(&self, line: &str) -> String {
        self.0.done(line).trim().into()
    }

    pub(super) fn json(&self, line: &str) -> Value {
        self.0.json(line)
    }

    /// Returns the first entry of `dir` whose path contains `part`.
    fn find(&self, dir: impl Into<PathBuf>, part: &str) -> PathBuf {
        let entries = fs::read_dir(self.0.path("").join(dir.into())).expect("a directory");
        let paths = entries.map(|entry| entry.expect("an entry").path());
        paths
            .filter(|it| it.to_string_lossy().contains(part))
            .min()
            .expect("an entry")
    }

    /// Writes the deal `number` as `alice/billing`, on a machine with a `home` of its own.
    fn write_from(&self, home: &str, number: u32, dir: &str) -> Output {
        let home = self.0.path(home);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&home);
        created.expect("a directory");
        fs::copy(self.0.path("home/billing.key"), home.join("billing.key")).expect("copied");

        let line = format!("submit put {DEALS}{number} secret --key billing --dir {dir}");
        let mut command = self.0.program(&line);
        command
            .env("CONSORTIUM_HOME", home)
            .output()
            .expect("it runs")
    }

    /// Checks that `home` can write a deal which `alice/viewer` cannot decrypt, because of `error`.
    fn assert_writes_in_secret(&self, home: &str, number: u32, dir: &str, error: &str) {
        let written = self.write_from(home, number, dir);
        assert_eq!(code(&written), 0, "{home}: {}", err(&written));

        let get = format!("get {DEALS}{number} --dir {dir} --key");
        assert_eq!(self.done(&format!("{get} billing")), "secret");
        let refused = self.0.run(&format!("{get} viewer"));
        assert_ne!(code(&refused), 0);
        assert_error(&err(&refused), error);
    }

    pub(super) fn keep_identity(&self, name: &str, dir: &str) {
        fs::create_dir(self.0.path(dir)).expect("created");
        let saved = self.0.path(&format!("ledger/{name}/identity.key"));
        fs::copy(saved, self.0.path(dir).join("identity.key")).expect("copied");
    }
}

#[test]
fn saved_identities_and_an_archive_bring_everything_back() {
    let shell = Shell(Place::new());
    let agreement = do_business(&shell);
    damage_the_archive(&shell);
    name_the_losses(&shell, &agreement);
    for name in ["alice", "bob"] {
        shell.keep_identity(name, name);
        let public = shell.done(&format!("key generate --dir {name} --name {name}"));
        shell.0.write(&format!("{name}.json"), &public);
    }
    let founders = "--founder alice.json bob.json --out alice/genesis.json";
    let restored = shell.json(&format!("restore {OFFLINE} {founders}"));
    assert_eq!(restored["losses"], json!([]));
    shell.done("member join --genesis alice/genesis.json --dir bob");
    let members = ["alice", "bob"].map(|name| shell.0.start(name));
    continue_the_business(&shell, &agreement);
    for member in members {
        assert_eq!(member.end("TERM"), Some(0));
    }
    shell.done("verify --genesis bob/genesis.json --dir bob");
    damage_a_database(&shell);
}

#[test]
fn a_reader_that_a_restored_rulebook_names_again_gets_no_new_values() {
    let shell = Shell(Place::new());
    let adopt = |readers: &str, dir: &str| {
        let space = "[spaces.deals]\nowner = 'alice'\nwriters = ['alice']";
        let text = format!("edition = 2\n{space}\nreaders = [{readers}]\n{BILLS}\n");
        shell.0.write("rulebook.toml", &text);
        shell.done(&format!(
            "rulebook propose rulebook.toml --as alice --dir {dir}"
        ));
    };

    let dev = Dev::start(&shell.0, "--names alice");
    shell.done("client add billing --dir ledger/alice");
    shell.done("client add viewer --dir ledger/alice");
    adopt("'alice/billing', 'alice/viewer'", "ledger/alice");
    shell.done(r#"submit put bills/1 {"total":1} --as alice --dir ledger/alice"#);
    shell.done("archive backup --dir ledger/alice");
    shell.done("client readers --add viewer --dir ledger/alice");
    shell.done("client readers --remove viewer --dir ledger/alice");
    adopt("'alice/billing'", "ledger/alice");
    shell.assert_writes_in_secret("informed", 1, "ledger/alice", "not_a_reader");
    dev.0.end("TERM");

    shell.keep_identity("alice", "alice");
    shell.done(&format!("restore {OFFLINE} --dir alice"));
    let _member = shell.0.start("alice");
    let unfinished = "repair_unfinished: rulebook*alice/viewer";
    let said = shell.0.says("client restore --dir alice", 1, unfinished);
    assert!(said.contains("approved version 2"), "{said}");
    shell.0.says("space repair --dir alice", 1, unfinished);
    let pending = shell.done("member pending --dir alice");
    assert!(!pending.contains("alice/viewer"), "{pending}");
    shell.assert_writes_in_secret("fresh", 2, "alice", "no_grant");

    // An owner that remembers nothing must not grant what the repair has withheld either.
    for change in ["--new-epoch", "--add-readers alice/billing"] {
        let line = format!("space change {DEALS} {change} --as alice --dir alice");
        let mut command = shell.0.program(&line);
        command.env("CONSORTIUM_HOME", shell.0.path("fresh"));
        let refused = err(&command.output().expect("it runs"));
        assert_error(&refused, "invalid_operation: alice/viewer");
    }

    let blocked = err(&shell.write_from("informed", 3, "alice"));
    assert_error(&blocked, "readers_changed: space repair");
    assert!(!blocked.contains("space trust"), "{blocked}");

    adopt("'alice/billing'", "alice");
    shell.done("space repair --dir alice");
    shell.done("client restore --dir alice");
    shell.assert_writes_in_secret("fresh", 4, "alice", "not_a_reader");
    shell.assert_writes_in_secret("informed", 5, "alice", "not_a_reader");
    private_fields_leave_the_inherited_epoch_once(&shell);
}

/// The successor does not show that `alice/viewer` has the secret of the first epoch.
fn private_fields_leave_the_inherited_epoch_once(shell: &Shell) {
    let epoch = || {
        let space = shell.json("space readers _private/alice/_fields/lasting/alice/ --dir alice");
        space["epoch"].clone()
    };
    assert_eq!(epoch(), 1);

    shell.done(r#"submit put bills/2 {"total":2} --as alice --dir alice"#);
    assert_eq!(epoch(), 2);

    // Neither another process nor a key that got its grant later starts a further one.
    shell.done("client readers --add billing --dir alice");
    shell.done(r#"submit put bills/3 {"total":3} --key billing --dir alice"#);
    shell.done(r#"submit put bills/4 {"total":4} --as alice --dir alice"#);
    assert_eq!(epoch(), 2);

    for number in 1..=4 {
        let bill = shell.done(&format!("get bills/{number} --key billing --dir alice"));
        assert_eq!(bill, json!({ "total": number }).to_string());
    }
}

/// Fills and archives a ledger, and returns the id of an open agreement.
fn do_business(shell: &Shell) -> String {
    let dev = Dev::start(&shell.0, "--names alice,bob");
    shell
        .0
        .write("rules.toml", r#""bob agrees" = 'signed("bob")'"#);
    let alice = |line: &str| shell.done(&format!("{line} --dir ledger/alice"));
    let readers = "alice/billing,alice/shop,alice/viewer";
    for line in [
        "list", // The member signs a transaction to get its first block.
        "client add billing",
        "client add shop",
        "client add thief",
        "client add viewer",
        "reading-key announce --key billing",
        &format!("space create {DEALS} --readers {readers} --writers alice"),
        &format!("submit put {DEALS}17 120 --key billing"),
        "space create contracts/ --writers alice --rules rules.toml",
        "space create people/ --writers everybody --forgettable",
        "space create notes/ --writers everybody",
        "submit put people/1 Ada",
        "submit put people/2 Grace",
        &format!("submit put notes/letter {}", "x".repeat(1000)),
        r#"submit {"get":{"key":"notes/letter"}}"#,
        "checkpoint now",
        "forget people/1 --as alice",
    ] {
        alice(line);
    }
    let agreement = alice(PROPOSE);
    alice("submit put notes/today done");
    alice("archive backup");

    // The archive lacks these changes, but the company's own record has them.
    alice("client revoke thief");
    alice("client allow shop --writes notes/");
    alice(&format!(
        "space change {DEALS} --remove-readers alice/viewer --as alice"
    ));
    alice(&format!("space change {DEALS} --new-epoch --as alice"));
    shell.assert_writes_in_secret("informed", 19, "ledger/alice", "not_a_reader");
    dev.0.end("TERM");
    agreement
}

/// `verify` reports a damaged checkpoint, and the other commands replay the blocks instead.
fn damage_the_archive(shell: &Shell) {
    let restore = |dir| format!("restore {OFFLINE} --dir {dir}");
    let stray = shell.find("backup", "").join("notes.txt");
    fs::write(&stray, "not ours").expect("written");
    shell
        .0
        .says(&restore("despite"), 0, "ignoring the unexpected object");
    fs::remove_file(stray).expect("removed");
    shell
        .0
        .says(&restore("quick"), 0, "starts from the checkpoint");
    assert_eq!(shell.json(&format!("verify {OFFLINE}"))["gaps"], json!([]));
    let chain = shell.find("backup", ".v2");
    let segment = shell.find(shell.find(chain.join("segments"), ""), "");
    let manifest = shell.find(chain.join("checkpoints"), ".manifest");
    for (path, dir) in [(segment, "slow"), (manifest, "slower")] {
        let name = path.file_name().expect("a name").to_string_lossy();
        with_changed(
            &path,
            |bytes| bytes[0] ^= 1,
            || {
                shell.0.says(
                    &format!("verify {OFFLINE}"),
                    4,
                    &format!("verification_failed: {name}"),
                );
                shell
                    .0
                    .says(&format!("get notes/today {OFFLINE}"), 0, &name);
                shell.0.says(&restore(dir), 0, &name);
            },
        );
        let state = |dir| fs::read(shell.0.path(dir).join("genesis.state")).expect("written");
        assert_eq!(state(dir), state("quick"));
    }
    let all = shell.done(&format!("tail --from 0 {OFFLINE} -o json"));
    let (last, event) = all.lines().enumerate().last().expect("events");
    let from_checkpoint = format!("tail --from {last} {OFFLINE} -o json --proof last.proof");
    assert_eq!(shell.done(&from_checkpoint), event);
}

fn name_the_losses(shell: &Shell, agreement: &str) {
    let losses = |dir: &str| {
        let restored = shell.json(&format!("restore {OFFLINE} --dir {dir}"));
        let losses = restored["losses"].as_array().expect("a list").iter();
        Value::from_iter(losses.map(|it| json!([it["kind"], it["subject"]])))
    };
    shell.keep_identity("alice", "without-bob");
    assert_eq!(losses("without-bob"), json!([["agreement", agreement]]));
    let with_new_keys = json!([
        ["name", "alice"],
        ["agreement", agreement],
        ["reader", DEALS]
    ]);
    assert_eq!(losses("new-keys/alice"), with_new_keys);
    shell.keep_identity("bob", "without-alice");
    let without_alice = json!([
        ["agreement", agreement],
        ["owner", DEALS],
        ["owner", "contracts/"],
        ["owner", "notes/"],
        ["owner", "people/"],
        ["unreadable", DEALS],
    ]);
    assert_eq!(losses("without-alice"), without_alice);
}

fn continue_the_business(shell: &Shell, agreement: &str) {
    let alice = |line: &str| shell.done(&format!("{line} --dir alice"));
    let is_served = |line: &[&str]| shell.0.run(line).status.success().then_some(());
    // Only reads are sent until one succeeds, because no write must be needed for that.
    shell.0.until("a read", || {
        is_served(&["get", "notes/today", "--dir", "alice"])
    });
    assert_eq!(alice(&format!("get {DEALS}17 --as alice")), "120");

    // The inherited proposal waits for nobody while its proposer has no name. It must survive the
    // revocation of another key, because that name is about to come back.
    assert_eq!(shell.json("member pending --dir bob")["pending"], json!([]));
    alice("client add other");
    alice("client revoke other");

    let consent = alice("client consent alice/shop");
    shell.0.write("shop.consent", &consent);
    fs::remove_file(shell.0.path("home/shop.key")).expect("it is on another machine");
    shell
        .0
        .says("client restore --dir alice", 1, "key_not_found: alice/shop");
    shell.0.says(
        "client restore rules.toml --dir alice",
        1,
        "no_consent: not the name request",
    );
    let named = shell.json("client restore shop.consent --may shop=read --dir alice");
    let want = json!({ "restored": ["alice/shop"], "waiting": [], "revoked": ["alice/thief"] });
    assert_eq!(named, want);
    let signers = shell.json("client list --dir alice")["signers"].take();
    assert_eq!(signers[2]["may"], "read");
    assert_eq!(signers[2]["writes"], json!(["notes/"]));
    assert!(!signers.to_string().contains("thief"), "{signers}");

    alice(&format!("submit put {DEALS}18 7 --key billing"));
    assert_eq!(alice(&format!("get {DEALS}18 --as alice")), "7");
    shell.assert_writes_in_secret("fresh", 20, "alice", "not_a_reader");
    shell.assert_writes_in_secret("informed", 21, "alice", "not_a_reader");
    assert_eq!(
        shell.json("space repair --dir alice")["repaired"],
        json!([])
    );
    shell.0.says(
        "submit put contracts/2 alone --as alice --dir alice",
        1,
        "rule: bob agrees",
    );

    // The successor lacks the proposal's result, but a retry still learns what has become of it.
    assert_eq!(alice(PROPOSE), agreement);
    shell.done(&format!("agreement accept {agreement} --as bob --dir bob"));
    shell
        .0
        .says(&format!("{PROPOSE} --dir alice"), 1, "agreement_not_open");
    assert_eq!(shell.done("get contracts/1 --dir bob"), "chairs");
    shell.0.says("get people/1 --dir alice", 1, "forgotten");
    assert_eq!(alice("get people/2"), "Grace");
    alice("forget people/2 --as alice");
    shell.0.says("get people/2 --dir alice", 1, "forgotten");

    alice("client revoke billing");
    assert_eq!(
        shell.json("client restore --dir alice")["restored"],
        json!([])
    );
}

/// A damaged page is reported without a panic, and the rebuilt database verifies.
fn damage_a_database(shell: &Shell) {
    let verify = "verify --genesis ledger/genesis.json --dir ledger/alice";
    let tables = shell.0.path("ledger/alice/data/tables");
    // Without the checksums of a clean shutdown, the damage is found by reading a page.
    fs::remove_file(tables.join("SEAL")).expect("removed");
    let pages = fs::read(tables.join("pages")).expect("a page file");
    fs::write(tables.join("pages"), vec![7; pages.len()]).expect("written");
    let said = shell.0.says(
        verify,
        4,
        "verification_failed: does not match its checksum",
    );
    let member = shell.0.start("ledger/alice");
    shell.0.until("a rebuilt database", || {
        let status = shell.json("status --dir ledger/alice");
        status["members"][0]["digest"].is_string().then_some(())
    });
    assert_eq!(member.end("TERM"), Some(0));
    let log = fs::read_to_string(shell.0.log_file("ledger/alice")).expect("its log output");
    assert!(log.contains("starting from a snapshot"), "{log}");
    assert!(!(said + &log).contains("panicked"), "{log}");
    shell.done(verify);
}
