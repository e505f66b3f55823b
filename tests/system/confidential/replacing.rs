//! Replacing and revoking keys, and repairing the spaces and agreements that depend on them.

use super::*;

const OWN: &str = "_private/bob/orders/";

impl Ledger {
    /// Returns the shell of the operator of `member`, once all members have the same blocks.
    fn at(&self, member: &str) -> Shell<'_> {
        self.place.agree("--dir ledger", 4);
        Shell {
            place: &self.place,
            options: format!("--dir ledger/{member}"),
        }
    }

    fn is_warned(&self, member: &str) -> bool {
        let (_, printed, _) = self.at(member).run("status --check", "");
        printed.contains("consortium space repair")
    }

    fn pending(&self, member: &str) -> Value {
        self.at(member).column("member pending", "kind")
    }
}

impl Shell<'_> {
    /// Returns the command that repairs the spaces and trusts the current key of `reader`.
    fn repair_for(&self, reader: &str) -> String {
        let listed = self.json("client list");
        let mut signers = listed["signers"].as_array().expect("a list").iter();
        let named = signers.find(|it| it["name"] == reader).expect("a key");
        let key = named["key"].as_str().expect("text");
        format!("space repair --trust {key}")
    }
}

#[test]
#[ignore = "long: the next two tests also replace and revoke keys"]
fn spaces_and_agreements_follow_their_keys() {
    let four = Ledger::start(FOUR);
    for line in [
        OPEN_SPACE.to_owned(),
        "client add shop --may read,submit --as bob".to_owned(),
        format!("space create {OWN} --readers alice --writers bob --hide-keys --key shop"),
        format!("submit put {OWN}1 first --key shop"),
        format!("space change {OWN} --new-epoch --key shop"),
        format!("space create {DEALS} --readers carol,dave --writers alice --as alice"),
        format!("submit put {DEALS}1 early --as alice"),
        format!("space change {DEALS} --add-readers bob/shop --from-now --as alice"),
        format!("submit put {DEALS}2 late --as alice"),
        "agreement propose --with carol put open/a 1 --key shop".to_owned(),
        format!("agreement propose --with carol put {DEAL} 1 --as alice"),
    ] {
        four.shell().done(&line);
    }
    a_replacement_that_cannot_work_changes_nothing(&four);
    a_new_key_keeps_its_name_scopes_and_spaces(&four);
    a_partner_confirms_the_new_key(&four);
    a_new_identity_keeps_its_spaces(&four);
    a_revoked_reader_is_removed(&four);
    // The last command comes after the removal, like one that is repeated after an interruption.
    for voter in ["alice", "bob", "carol", "carol"] {
        let shell = Shell {
            place: &four.place,
            options: format!("--dir ledger/{voter}"),
        };
        let (_, _, said) = shell.run("member remove dave", "");
        assert!(said.contains(DEALS) && !said.contains(OWN), "{said}");
    }
}

fn a_replacement_that_cannot_work_changes_nothing(four: &Ledger) {
    let bob = four.at("bob");
    let before = bob.done("client list");
    let [wrong, remote] =
        ["bob/other", "bob/shop"].map(|name| bob.done(&format!("client consent {name} remote")));
    fs::remove_file(four.place.path("home/remote.key")).expect("the key exists");
    bob.fails(&format!("client replace shop {wrong}"), "no_consent");
    bob.fails(&format!("client replace shop {remote}"), "needs_both_keys");
    bob.fails(
        "client replace shoq",
        "no_client: there is no client bob/shoq",
    );
    assert_eq!(bob.done("client list"), before);
}

fn a_new_key_keeps_its_name_scopes_and_spaces(four: &Ledger) {
    let (bob, place) = (four.at("bob"), &four.place);
    fs::copy(place.path("home/shop.key"), place.path("home/leaked.key")).expect("the key exists");
    assert_eq!(four.pending("carol"), json!(["agreement", "agreement"]));

    // Without its pins, the old key cannot pass on its space. It is revoked nevertheless.
    let (pins, aside) = (place.path("home/confidential"), place.path("pins"));
    fs::rename(&pins, &aside).expect("a writable keystore");
    fs::write(&pins, "").expect("a writable keystore");
    bob.fails(
        "client replace shop",
        "keystore_error: the old key is revoked",
    );
    assert!(!bob.done("client list").contains("bob/shop"));
    fs::remove_file(&pins).expect("a writable keystore");
    fs::rename(&aside, &pins).expect("a writable keystore");

    // The key may have been stolen, so only the operator gives it its name back.
    bob.fails("client replace shop", "key_revoked: client add shop");
    assert!(!bob.done("client list").contains("bob/shop"));
    bob.done("client add shop");

    // A directory in the way of the old key's file interrupts the command after the revocation.
    let old = bob.done("client consent bob/shop");
    let obstacle = place.path(&format!("home/revoked-{old:.12}.key"));
    fs::create_dir(&obstacle).expect("a writable keystore");
    bob.fails(
        "client replace shop",
        "file_error: the replacement is unfinished",
    );
    fs::remove_dir(&obstacle).expect("a writable keystore");
    let remains = bob.json("client replace shop")["remains"].to_string();
    assert!(
        remains.contains(DEALS) && !remains.contains(OWN),
        "{remains}"
    );

    let listed = bob.done("client list");
    assert!(
        listed.contains("submit") && !listed.contains("next-"),
        "{listed}"
    );
    assert_eq!(bob.done(&format!("get {OWN}1 --key shop")), "first\n");
    bob.done(&format!("submit put {OWN}2 second --key shop"));
    bob.fails(&format!("get {OWN}2 --key leaked"), "not_a_reader");
    bob.fails(&format!("get {OWN}1 --as bob"), "not_a_reader");
    bob.fails("space create b/ --writers bob --key leaked", "key_revoked");
    assert_eq!(bob.json("agreement list bob")["agreements"], json!([]));
    assert!(!four.is_warned("bob"));
}

fn a_partner_confirms_the_new_key(four: &Ledger) {
    assert!(four.is_warned("alice"));
    assert_eq!(four.pending("alice"), json!(["space"]));
    let alice = four.at("alice");
    let repair = alice.repair_for("bob/shop");
    // The confirmation is for one key, not for whichever key has the name.
    alice.fails(
        &alice.repair_for("carol"),
        &format!("repair_unfinished: {repair}"),
    );
    assert_eq!(alice.json(&repair)["repaired"], json!([DEALS]));
    assert!(!four.is_warned("alice"));
    assert_eq!(alice.done(&format!("get {DEALS}2 --key shop")), "late\n");
    alice.fails(
        &format!("get {DEALS}1 --key shop"),
        "no_grant: no grant for epoch 1",
    );
    assert_eq!(four.pending("carol"), json!([]));
    assert!(
        alice
            .done("agreement list carol")
            .contains("an earlier epoch")
    );
}

fn a_new_identity_keeps_its_spaces(four: &Ledger) {
    let alice = four.at("alice");
    let remains = alice.json("member identity")["remains"].to_string();
    assert!(
        remains.contains(OWN) && !remains.contains(DEALS),
        "{remains}"
    );
    assert_eq!(alice.done(&format!("get {DEALS}1 --as alice")), "early\n");
    let bob = four.at("bob");
    bob.done(&bob.repair_for("alice"));
    assert_eq!(
        four.at("alice").done(&format!("get {OWN}2 --as alice")),
        "second\n"
    );
}

fn a_revoked_reader_is_removed(four: &Ledger) {
    four.at("alice")
        .done("agreement propose --with bob/shop,carol put open/a 2");
    let bob = four.at("bob");
    let remains = bob.json("client revoke shop")["remains"].to_string();
    assert!(
        remains.contains(DEALS) && remains.contains("--owner READER"),
        "{remains}"
    );
    let repeated = bob.json("client revoke shop");
    assert_eq!(repeated["remains"].to_string(), remains);
    assert_eq!(four.pending("carol"), json!([]));
    bob.done(&format!("space change {OWN} --owner alice"));
    let alice = four.at("alice");
    assert_eq!(alice.json("space repair")["repaired"], json!([DEALS, OWN]));
    alice.done(&format!("submit put {DEAL} again --as alice"));
    let log = alice.done("member log --member bob");
    // The old key is named twice because its first replacement failed, and the new key once.
    for change in ["named", "revoked"] {
        assert_eq!(
            log.matches(&format!("\"bob/shop\" is {change}")).count(),
            3,
            "{log}"
        );
    }
    for member in ["alice", "bob", "carol"] {
        four.at(member).done("member client admit members");
    }
    four.at("bob").fails(
        "submit put open/a 3 --key shop",
        "not_listed: this key of bob/shop was revoked",
    );
}

#[test]
fn a_new_key_from_another_machine_is_confirmed_and_an_interrupted_repair_continues() {
    let one = Ledger::start("--names alice");
    let (alice, front) = (one.shell(), Front::new(&one.api("alice")));
    let without_shop = alice.json("client list")["signers"].clone();
    for line in [
        "client add shop --as alice",
        "reading-key announce --key shop",
        &format!("space create {DEALS} --readers alice --writers alice --as alice"),
        &format!("submit put {DEALS}1 early --as alice"),
        &format!("space change {DEALS} --add-readers alice/shop --from-now --as alice"),
        &format!("submit put {DEALS}2 late --as alice"),
        "client revoke shop --as alice",
        "client add shop remote --as alice",
        "reading-key announce --key remote",
    ] {
        alice.done(line);
    }

    // A repeated `client add` reads the names just before the first one's transaction executes.
    let mut stale = Some(without_shop);
    front.rewrite(
        move |path, text| match stale.take_if(|_| path.starts_with("/v1/signers")) {
            Some(signers) => {
                let mut list: Value = serde_json::from_str(&text).unwrap();
                list["signers"] = signers;
                list.to_string()
            }
            None => text,
        },
    );
    one.through(&[&front])
        .done("client add shop remote --as alice");

    let (here, away) = (one.place.path("home/remote.key"), one.place.path("away"));
    fs::rename(&here, &away).unwrap();
    let repair = alice.repair_for("alice/shop");
    alice.fails(
        "space repair --as alice",
        &format!("repair_unfinished: {repair}"),
    );
    // Nor is a key trusted that this machine keeps only because it was replaced.
    let replaced = one.place.path("home/revoked-1.key");
    fs::copy(&away, &replaced).unwrap();
    alice.fails(
        "space repair --as alice",
        &format!("repair_unfinished: {repair}"),
    );
    fs::remove_file(replaced).unwrap();

    // The swap executes, but the command gets no further response.
    let mut is_cut = false;
    front.rewrite(move |path, text| {
        is_cut |= path.starts_with("/v1/transactions");
        if is_cut { String::new() } else { text }
    });
    let repair = &format!("{repair} --as alice");
    one.through(&[&front]).fails(
        &format!("{repair} --timeout 5"),
        "repair_unfinished: cannot repair",
    );
    assert_eq!(alice.json(repair)["repaired"], json!([DEALS]));
    fs::rename(&away, &here).unwrap();
    assert_eq!(alice.done(&format!("get {DEALS}2 --key remote")), "late\n");
    alice.fails(
        &format!("get {DEALS}1 --key remote"),
        "no_grant: no grant for epoch 1",
    );
    alice.done(&format!("submit put {DEAL} again --as alice"));
}

#[test]
fn a_repeated_revocation_spares_what_the_key_proposes_under_another_name() {
    let two = Ledger::start("--names alice,bob");
    let shell = two.shell();
    for line in [
        "client add till --as alice",
        "client revoke till --as alice",
        "client add cashier till --as alice",
        "agreement propose --with bob put open/a 1 --key till",
        "client revoke till --as alice",
    ] {
        shell.done(line);
    }
    assert_eq!(
        shell.column("member pending bob", "kind"),
        json!(["agreement"])
    );
}
