//! Tests files that a member and a command, or two commands, use at the same time.

use std::io::Write;
use std::path::Path;
use std::{fs, thread};

use crate::access::files::replace_private;
use crate::keys::{self, CONSENSUS_FILE};
use crate::predecessor_state::write_durably;

/// Lets several threads replace one file with `write`, and checks that each version is complete.
fn assert_writers_take_turns(write: impl Fn(&Path, &str) + Sync) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = &dir.path().join("file");
    let versions = &["a".repeat(1_000), "b".repeat(2_000), "c".repeat(3_000)];
    let write = &write;

    thread::scope(|scope| {
        for version in versions {
            scope.spawn(move || {
                for _ in 0..20 {
                    write(path, version);
                    let stored = fs::read_to_string(path).expect("it is readable");
                    assert!(versions.contains(&stored), "{stored:?}");
                }
            });
        }
    });

    assert_eq!(fs::read_dir(dir.path()).expect("it exists").count(), 1);
}

#[test]
fn writers_of_a_private_file_take_turns() {
    assert_writers_take_turns(|path, text| {
        replace_private(path, text).expect("every write succeeds");
    });
}

#[test]
fn writers_of_a_state_file_take_turns() {
    assert_writers_take_turns(|path, text| {
        write_durably(path, |out| out.write_all(text.as_bytes())).expect("every write succeeds");
    });
}

#[test]
fn a_key_can_be_read_while_the_member_erases_it() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    for round in 0..20 {
        let dir = &folder.path().join(round.to_string());
        keys::generate(dir, "ada", "localhost:1").expect("keys are made");
        let path = &dir.join(CONSENSUS_FILE);

        thread::scope(|scope| {
            let member = scope.spawn(|| keys::erase(path).expect("the member erases its key"));
            while !member.is_finished() {
                keys::read_held(dir).expect("an erased key is not damaged");
                keys::held(dir).expect("an erased key is not damaged");
            }
        });

        assert!(!path.exists());
    }
}
