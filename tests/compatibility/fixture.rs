//! Unpacks a stored ledger, and prepares it to run on this machine.
//!
//! Each tar file in this directory has the members' directories in `ledger`, their `archive`, a
//! client's `home`, and some proofs. These files never change. A release that adds a format adds
//! its own next to them.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::support::Place;

/// The size of a member's log file, for the tar files that leave out the zeros at its end.
const LOG_FILE_MIB: [(&str, u64); 3] = [("redb.tar", 64), ("sled.tar", 64), ("format-2.tar", 1)];

/// Unpacks the tar file called `name` into a temporary directory.
pub(crate) fn unpack(name: &str) -> Place {
    let (place, mut tar) = (Place::new(), Command::new("tar"));
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compatibility");
    tar.args(["--no-same-owner", "-xpmf"])
        .arg(folder.join(name));
    let status = tar.current_dir(place.path("")).status();
    assert!(status.expect("tar runs").success(), "cannot unpack {name}");
    if let Some((_, mib)) = LOG_FILE_MIB.iter().find(|(known, _)| *known == name) {
        for member in founders(&place) {
            let log = fs::read_dir(place.path(&format!("ledger/{member}/data/log")));
            for entry in log.expect("a log").flatten() {
                let file = fs::File::options().write(true).open(entry.path());
                let extended = file.and_then(|file| file.set_len(mib << 20));
                extended.expect("a longer file");
            }
        }
    }
    place
}

/// Reads the file `NAME.json`, which was stored with the ledger.
pub(crate) fn told(place: &Place, name: &str) -> Value {
    let text = fs::read(place.path(&format!("{name}.json"))).expect("a stored file");
    serde_json::from_slice(&text).expect("JSON")
}

pub(crate) fn founders(place: &Place) -> Vec<String> {
    let genesis = told(place, "ledger/genesis");
    let founders = genesis["founders"].as_array().expect("a list").iter();
    let names = founders.map(|founder| founder["name"].as_str().expect("a name").into());
    names.collect()
}

/// Runs `verify` against the genesis file, and returns its JSON output.
pub(crate) fn verify(place: &Place, option: &str, path: &str) -> Value {
    place.json(&["verify", "--genesis", "ledger/genesis.json", option, path])
}

/// Verifies every member's directory, the archive, and the proofs that all stored ledgers have.
/// This executes the blocks again, and compares the results and roots with the certified ones.
pub(crate) fn verifies(place: &Place) {
    for member in founders(place) {
        verify(place, "--dir", &format!("ledger/{member}"));
    }
    // The stored ledgers have forgettable values that their writers never uploaded.
    let archive = "verify --genesis ledger/genesis.json --archive archive --partial";
    place.done(&Vec::from_iter(archive.split(' ')));
    for proof in ["submit.proof", "get.proof", "absent.proof"] {
        verify(place, "--proof", proof);
    }
}

/// Moves the members to free ports. The genesis file has the old addresses, so this overrides them
/// as `docs/operate/configure.md` describes.
pub(crate) fn settle_ports(place: &Place) {
    let members = founders(place);
    place.done(&["init", "--names", &members.join(","), "--dir", "ports"]);
    let settings = |folder: &str, member: &str| {
        let path = place.path(&format!("{folder}/{member}/member.toml"));
        (fs::read_to_string(&path).expect("a member"), path)
    };
    let free = |member: &str| -> toml::Table {
        let (text, _) = settings("ports", member);
        text.parse().expect("settings")
    };
    let peer = |member: &String| format!("{member} = {}\n", free(member)["listen_p2p"]);
    let peers: String = members.iter().map(peer).collect();
    for member in &members {
        let ((text, path), free) = (settings("ledger", member), free(member));
        let lines = text.lines().map(|line| match line.split_once(" = ") {
            Some((key, _)) if key.starts_with("listen_") => format!("{key} = {}\n", free[key]),
            _ => format!("{line}\n"),
        });
        let text: String = lines.collect();
        assert!(text.ends_with("[peers]\n"), "the peers must come last");
        fs::write(path, text + &peers).expect("written");
    }
}
