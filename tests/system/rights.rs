//! Folders that their user may not use whole: the program says so, never calls it damage, and goes
//! on once it may.
//!
//! Source: `docs/operate/keys-and-ports.md`, 'Files and rights'.
//! In: folders with rights taken away. Out: exit 1, and a remedy that costs nothing.
//! Holds: the program under test never runs as root.
//! Damaged directories are tested in `refusals/`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use crate::support::{Place, code, err};

const MEMBER: &str = "my ledger/member-0";
/// Whom the program runs as where these tests run as root, who may read everything.
const NOBODY: u32 = 65_534;

/// A member that voted and has ended, and the program for a user that owns all of it.
struct Owned {
    place: Place,
    program: PathBuf,
    is_root: bool,
}

impl Owned {
    fn new() -> Self {
        let place = Place::new();
        place.done(&["dev", "--no-start", "--members", "1", "--dir", "my ledger"]);
        let member = place.start(MEMBER);
        place.done(&["submit", "--dir", MEMBER, "put", "key", "value"]);
        assert_eq!(member.end("INT"), Some(0));
        let program = place.path("consortium");
        // The folder that it was built in may be closed to others.
        fs::copy(env!("CARGO_BIN_EXE_consortium"), &program).expect("copied");
        let is_root = fs::metadata(place.path("")).expect("ours").uid() == 0;
        if is_root {
            give(&place.path(""));
        }
        Self {
            place,
            program,
            is_root,
        }
    }

    /// What the owner is told by the exit code and on standard error.
    fn run(&self, words: &[&str]) -> (i32, String) {
        let mut command = self.place.other(&self.program, words);
        if self.is_root {
            command.uid(NOBODY).gid(NOBODY);
        }
        let output = command.output().expect("the program runs");
        (code(&output), err(&output))
    }

    /// Runs `words` while `name` of the member has the rights `mode`.
    fn with(&self, name: &str, mode: u32, words: &[&str]) -> String {
        let path = self.place.path(MEMBER).join(name);
        let before = fs::metadata(&path).expect("is there").permissions();
        fs::set_permissions(&path, Permissions::from_mode(mode)).expect("ours");
        let (code, told) = self.run(&[words, &["--dir", MEMBER]].concat());
        fs::set_permissions(&path, before).expect("ours");
        assert_eq!(code, 1, "{name}: {told}");
        told
    }
}

fn give(path: &Path) {
    chown(path, Some(NOBODY), Some(NOBODY)).expect("we are root");
    if path.is_dir() {
        let below = fs::read_dir(path).expect("a folder");
        below.for_each(|entry| give(&entry.expect("an entry").path()));
    }
}

#[test]
fn what_a_user_may_not_use_is_no_damage() {
    let owned = Owned::new();
    for name in [
        "data",
        "data/log",
        "data/log/00000001.log",
        "data/tables",
        "data/STORE",
    ] {
        for words in [
            &["start"][..],
            &["config", "check"],
            &["verify", "--genesis", "my ledger/genesis.json"],
        ] {
            let told = owned.with(name, 0, words);
            assert!(told.contains("mode 0000"), "{words:?}, {name}: {told}");
            assert!(told.contains("chown -R"), "{words:?}, {name}: {told}");
            assert!(told.contains(" 'my ledger/member-0'"), "one word: {told}");
            for wrong in ["rejoin", "must not vote", "damaged"] {
                assert!(!told.contains(wrong), "{words:?}, {name}: {told}");
            }
        }
    }
    let told = owned.with("", 0o500, &["config", "check"]);
    assert!(told.contains("cannot write"), "{told}");
    let _member = owned.place.start(MEMBER);
    let value = owned.place.done(&["get", "--dir", MEMBER, "key"]);
    assert_eq!(value, "value\n");
}
