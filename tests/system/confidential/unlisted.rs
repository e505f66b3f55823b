//! Keys under `_private/` that no listed space contains, because of a typo or a removal.

use super::*;

#[test]
fn a_key_in_no_listed_space_shows_neither_its_name_nor_ciphertext() {
    let ledger = Ledger::start("--names alice");
    let front = Front::new(&ledger.api("alice"));
    let (direct, shell) = (ledger.shell(), ledger.through(&[&front]));

    // These prefixes do not end at a slash, so only their entries show where they end.
    let (visible, hidden) = ("_private/alice/seen-", "_private/alice/old-");
    let keys = [format!("{visible}17"), format!("{hidden}zeppelin/1")];
    for (prefix, option) in [
        (visible, ""),
        (hidden, "--hide-keys"),
        (BIDS, "--hide-keys"),
    ] {
        direct.done(&format!(
            "space create {prefix} --readers alice --writers alice {option} --as alice"
        ));
    }
    for key in keys.iter().chain([&format!("{BIDS}zeppelin/1")]) {
        direct.done(&format!("submit put {key} 'price 120' --as alice"));
    }
    for prefix in [visible, hidden] {
        direct.done(&format!("space remove {prefix} --vote"));
    }
    ledger.place.done("archive archive --dir ledger/alice");

    let height = direct.json("space show")["height"].clone();
    for key in &keys {
        for options in ["", &format!("--at {height}")] {
            let get = format!("get {key} {options}");
            let archived = format!("{get} --archive archive");
            assert_eq!(shell.done(&format!("{get} --as alice")), "price 120\n");
            assert_eq!(
                direct.done(&format!("{archived} --as alice")),
                "price 120\n"
            );
            shell.fails(&format!("{get} --key stranger"), "not_a_reader");
            shell.fails(&get, "not_a_reader: no reader was named");
        }
    }

    let typo = "_private/alice/bid/zeppelin/1";
    for reader in ["--as alice", ""] {
        shell.fails(&format!("get {typo} {reader}"), "absent");
        shell.fails(
            &format!("get {typo} --proof p {reader}"),
            "no_confidential_space",
        );
        shell.fails(&format!("history {typo} {reader}"), "no_version");
        assert_eq!(
            shell.column(&format!("list {typo} {reader}"), "key"),
            json!([])
        );
        assert_eq!(
            shell.done(&format!("tail --from 0 --prefix {typo} {reader}")),
            ""
        );
    }
    shell.fails(
        &format!("submit del {typo} --as alice"),
        "no_confidential_space",
    );
    shell.fails(
        &format!("forget {typo} --as alice"),
        "no_space: not in a forgettable space",
    );

    let traffic = front.traffic();
    assert!(contains(&traffic, BIDS));
    assert!(!contains(&traffic, "zeppel"));
}
