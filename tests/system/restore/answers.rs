//! A restore changes no answer, whatever the clocks say, and a rehearsal harms no running ledger.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::business::Shell;
use crate::support::{Dev, Place, Running, code, err};
use crate::wrong_clock::WrongClock;

const CLAIMS: &str = "_private/alice/claims/";
const PLANS: &str = "_private/alice/plans/";
const FROM_ARCHIVE: &str = "restore --archive backup --genesis ledger/genesis.json";

impl WrongClock {
    fn command(&self, shell: &Shell, line: &str) -> Command {
        let mut command = shell.0.program(line);
        self.apply(&mut command);
        command
    }

    /// Runs a command that must succeed and print `warning`.
    fn warns(&self, shell: &Shell, line: &str, warning: &str) {
        let output = self.command(shell, line).output().expect("it runs");
        let said = err(&output);
        assert!(code(&output) == 0 && said.contains(warning), "{said}");
    }
}

/// Returns the contents of all files below `folder`.
fn files_in(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(folder).into_iter().flatten() {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            all.append(&mut files_in(&path));
        } else {
            all.insert(path.clone(), fs::read(path).expect("a file"));
        }
    }
    all
}

/// Returns the paths of the forgettable values below `folder`, without the empty markers.
fn values_in(shell: &Shell, folder: &str) -> Vec<PathBuf> {
    let files = files_in(&shell.0.path(folder)).into_iter();
    let values = files.filter(|(_, bytes)| !bytes.is_empty());
    values.map(|(path, _)| path).collect()
}

/// Returns the kind and the subject of each loss of a restore from the archive to `dir`.
fn losses(shell: &Shell, dir: &str) -> Value {
    let restored = shell.json(&format!(
        "{FROM_ARCHIVE} --dir {dir} --allow-missing-values"
    ));
    let losses = restored["losses"].as_array().expect("a list").iter();
    Value::from_iter(losses.map(|loss| json!([loss["kind"], loss["subject"]])))
}

/// Returns the exit status and the output of each read.
fn answers(shell: &Shell, reads: &[String], dir: &str) -> Vec<(String, i32, String)> {
    let answer = |read: &String| {
        let words = Vec::from_iter(read.split(' ').chain(["--dir", dir]));
        let output = shell.0.run(&words);
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        (read.clone(), code(&output), printed)
    };
    reads.iter().map(answer).collect()
}

/// Starts the successor in `dir`, and waits until it has its forgettable values.
fn start(shell: &Shell, dir: &str) -> Running {
    let member = shell.0.start(dir);
    shell.0.until("imported values", || {
        let carried = shell.0.path(dir).join("genesis.forgettable");
        (!carried.exists()).then_some(())
    });
    member
}

/// Starts the successor in `dir`, and gives the clients their names.
fn resume(shell: &Shell, dir: &str) -> Running {
    let member = start(shell, dir);
    shell.done(&format!("client restore --dir {dir}"));
    member
}

/// Fills the ledger. Returns the id of an open agreement, and the reads whose answers must last.
fn do_business(shell: &Shell) -> (String, Vec<String>) {
    let alice = |line: &str| shell.done(&format!("{line} --dir ledger/alice"));
    let owner = |line: &str| alice(&format!("{line} --as alice"));

    alice("client add clerk");
    alice("reading-key announce --key clerk");
    owner(&format!(
        "space create {CLAIMS} --readers alice,alice/clerk --writers alice --forgettable"
    ));
    for line in [
        &format!("submit put {CLAIMS}16 bruise"),
        "space create people/ --writers alice --forgettable",
        "submit put people/1 Ada",
        "submit put people/2 Grace",
        "submit put people/3 Edsger",
        "forget people/1",
        "space create invoices/ --writers everybody",
        "submit put invoices/17 open",
    ] {
        owner(line);
    }
    let history = shell.json("history invoices/17 --dir ledger/alice");
    let then = history["time"].as_str().expect("a time");
    owner("submit put invoices/17 paid");

    let propose = |rest: &str| owner(&format!("agreement propose --with alice/clerk put {rest}"));
    let open = propose(&format!("{CLAIMS}17 fracture"));
    let rejected = propose(&format!("{CLAIMS}18 sprain"));

    let proposed = format!(
        "backup/{}.v2/proposed",
        shell.0.genesis_in("ledger").chain()
    );
    // A member moves an upload to the proposed values shortly after its transaction.
    shell.0.until("both proposed values are archived", || {
        alice("archive backup");
        (values_in(shell, &proposed).len() == 2).then_some(())
    });
    alice(&format!("agreement reject {rejected} --key clerk"));
    shell.0.until("the rejected value is erased", || {
        alice("archive backup");
        (values_in(shell, &proposed).len() == 1).then_some(())
    });

    let reads = vec![
        "get invoices/17".into(),
        format!("get invoices/17 --at {then}"),
        "get invoices/18".into(),
        "history invoices/17".into(),
        "list invoices/".into(),
        format!("diff {then} --prefix invoices/"),
        "get people/1".into(),
        "get people/2".into(),
        format!("get {CLAIMS}16 --key clerk"),
        format!("agreement show {open} --key clerk"),
    ];
    (open, reads)
}

/// Starts the member in `dir` with a slow clock, and has it make the ledger's first block.
fn start_slowly(shell: &Shell, slow: &WrongClock, dir: &str) {
    let log = File::create(shell.0.log_file(dir)).expect("a file");
    let mut start = slow.command(shell, &format!("start --dir {dir}"));
    let started = start.stdout(Stdio::null()).stderr(log).spawn();
    let member = Running(started.expect("it starts"));

    let run = |line: &str| {
        let mut command = slow.command(shell, &format!("{line} --dir {dir}"));
        command.output().expect("it runs")
    };
    shell.0.until("a first block", || {
        run("client add early --as alice")
            .status
            .success()
            .then_some(())
    });
    shell.0.until("a warning about the clock", || {
        let printed = String::from_utf8(run("status --check").stdout).expect("text");
        printed.contains("is ahead of this machine").then_some(())
    });
    assert_eq!(member.end("TERM"), Some(0));
}

#[test]
#[ignore = "long: a variation of a restore from an archive"]
fn two_restores_with_wrong_clocks_change_no_answer() {
    let Some((slow, fast)) = WrongClock::new("-1d").zip(WrongClock::new("+400d")) else {
        return consortium_testing::skip("libfaketime is not installed");
    };
    let shell = &Shell(Place::new());
    let _dev = Dev::start(&shell.0, "--names alice");
    let (agreement, reads) = do_business(shell);

    let before = answers(shell, &reads, "ledger/alice");
    let failed = before.iter().filter(|(_, status, _)| *status != 0);
    let failed = Vec::from_iter(failed.map(|(read, ..)| read));
    assert_eq!(failed, ["get invoices/18", "get people/1"]);
    assert!(before[reads.len() - 1].2.contains("fracture"), "{before:?}");

    let check = |dir: &str| {
        assert_eq!(answers(shell, &reads, dir), before, "{dir}");
        assert_eq!(
            shell.0.genesis_in(dir).version,
            shell.0.genesis_in("ledger").version
        );

        // The invoice was paid at a greater height, but on an earlier ledger.
        assert_eq!(
            shell.done(&format!("get invoices/17 --at 1 --dir {dir}")),
            "paid"
        );
        shell.0.says(
            &format!("history invoices/17 --dir {dir}"),
            0,
            "were inherited",
        );
    };

    // The first successor is a rehearsal beside the running ledger, and uses the same archive.
    let chain = shell.0.genesis_in("ledger").chain();
    let real_objects = || {
        let folders = [format!("backup/{chain}"), format!("backup/{chain}.v2")];
        folders.map(|folder| files_in(&shell.0.path(&folder)))
    };
    let untouched = real_objects();
    shell.keep_identity("alice", "first");
    slow.warns(
        shell,
        &format!("{FROM_ARCHIVE} --dir first"),
        "clock is behind",
    );
    start_slowly(shell, &slow, "first");
    let first = resume(shell, "first");
    check("first");

    shell.done("forget people/3 --as alice --dir first");
    shell.done("checkpoint now --dir first");
    shell.done("archive backup --keep-checkpoints 1 --dir first");
    assert!(real_objects() == untouched, "the real archive has changed");
    assert_eq!(shell.done("get people/3 --dir ledger/alice"), "Edsger");
    assert_eq!(first.end("TERM"), Some(0));

    // The second is restored from a directory, and the agreement must not expire because of that.
    shell.keep_identity("alice", "second");
    shell.0.write(
        "second.json",
        shell.done("key generate --dir second --name alice"),
    );
    let restore = "restore --dir first --founder second.json --out second/genesis.json";
    fast.warns(shell, restore, "months ahead");
    let _second = resume(shell, "second");
    check("second");

    shell.done(&format!(
        "agreement accept {agreement} --key clerk --dir second"
    ));
    let claim = shell.done(&format!("get {CLAIMS}17 --key clerk --dir second"));
    assert_eq!(claim, "fracture");
    shell.done(
        "verify --genesis second/genesis.json --predecessor first/genesis.json \
         --predecessor-dir first",
    );
}

#[test]
fn a_restore_keeps_the_format_and_names_what_it_cannot_carry() {
    let shell = &Shell(Place::new());
    let _dev = Dev::start(&shell.0, "--names alice --format 6");
    let alice = |line: &str| shell.done(&format!("{line} --dir ledger/alice"));
    alice("space create sales/ --writers alice --as alice");
    alice("submit put sales/2025/1 sold --as alice");
    alice("archive backup");
    shell.keep_identity("alice", "older");
    assert_eq!(losses(shell, "older"), json!([]));
    assert_eq!(shell.0.genesis_in("older").version, 6);

    // Without a rulebook, forgettable values need format 7.
    alice("upgrade consent --format 7");
    alice("submit put sales/upgraded yes --as alice");
    let (agreement, _) = do_business(shell);

    shell.keep_identity("alice", "whole");
    assert_eq!(losses(shell, "whole"), json!([]));
    assert_eq!(shell.0.genesis_in("whole").version, 7);

    // A successor must not be dated before its predecessor's last block.
    let mut early = shell.0.genesis_in("whole");
    early.founded_us = shell.0.genesis_in("ledger").founded_us;
    shell.0.write("early.json", early.to_json());
    let old = "--predecessor ledger/genesis.json --predecessor-archive backup";
    shell.0.says(
        &format!("verify --genesis early.json {old}"),
        4,
        "verification_failed: is dated earlier",
    );

    shell
        .0
        .write("rules.toml", r#""not too early" = 'height > 3'"#);
    alice("space create bids/ --writers alice --rules rules.toml --as alice");
    shell.done("space close sales/2025/ --archive backup --as alice --dir ledger");
    alice("client readers --add clerk");
    let create_plans = format!("space create {PLANS} --writers alice --as alice --readers");
    alice(&format!("{create_plans} alice,alice/clerk"));
    alice("archive backup");
    alice("client readers --remove clerk");
    alice(&format!("space remove {PLANS} --as alice"));
    alice(&format!("{create_plans} alice"));

    let chain = shell.0.genesis_in("ledger").chain();
    let proposed = values_in(shell, &format!("backup/{chain}.v2/proposed"));
    fs::remove_file(&proposed[0]).expect("removed");
    let mut values = values_in(shell, &format!("backup/{chain}/forgettable")).into_iter();
    let has_grace = |path: &PathBuf| fs::read(path).expect("a file").ends_with(b"Grace");
    let damaged = values.find(has_grace).expect("an archived value");
    fs::write(&damaged, "damaged").expect("written");
    let damaged = damaged
        .strip_prefix(shell.0.path("backup"))
        .expect("inside");

    shell.keep_identity("alice", "partial");
    shell
        .0
        .says(&format!("{FROM_ARCHIVE} --dir partial"), 1, "incomplete");
    assert!(!shell.0.path("partial/genesis.json").exists());
    let want = json!([
        ["agreement", agreement],
        ["rule", "bids/"],
        ["value", damaged]
    ]);
    assert_eq!(losses(shell, "partial"), want);
    let _successor = start(shell, "partial");
    let unfinished = format!("repair_unfinished: space trust {PLANS}");
    shell.0.says("client restore --dir partial", 1, &unfinished);
    assert_eq!(shell.done("get people/3 --dir partial"), "Edsger");
    let readers = shell.json("client readers --dir partial")["readers"].take();
    assert_eq!(readers, json!(["alice"]));

    // The space that was created again is back, and its owner decides who stays a reader.
    shell.done(&format!("space trust {PLANS} --as alice --dir partial"));
    shell.done(&format!(
        "space change {PLANS} --remove-readers alice/clerk --as alice --dir partial"
    ));
    shell.done("client restore --dir partial");
    shell.done(&format!(
        "submit put {PLANS}1 merger --as alice --dir partial"
    ));
    let by_clerk = format!("get {PLANS}1 --key clerk --dir partial");
    shell.0.says(&by_clerk, 1, "not_a_reader");
    let repairs = shell.json("space repair --dir partial");
    assert_eq!(repairs["repaired"], json!([]));

    let by_stranger = losses(shell, "stranger");
    let by_stranger = by_stranger.as_array().expect("a list");
    assert!(
        by_stranger.contains(&json!(["book", "sales/2025/"])),
        "{by_stranger:?}"
    );
}
