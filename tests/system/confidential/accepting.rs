//! Replacing a key with one command at its company, and one at each partner.

use super::*;

const ORDERS: &str = "_private/bob/orders/";
const OFFERS: &str = "_private/carol/offers/";

/// A machine with its own `$CONSORTIUM_HOME`, which reaches one member.
struct Machine<'a> {
    ledger: &'a Ledger,
    home: &'a str,
    member: &'a str,
}

impl Machine<'_> {
    /// Returns the exit code, standard output and standard error.
    fn run(&self, line: &str) -> (i32, String, String) {
        let place = &self.ledger.place;
        place.agree("--dir ledger", 3);

        let line = format!("{line} --dir ledger/{}", self.member);
        let mut command = place.program(&line);
        let command = command.env("CONSORTIUM_HOME", place.path(self.home));
        let output = command.output().expect("it runs");
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        (code(&output), printed, err(&output))
    }

    #[track_caller]
    fn done(&self, line: &str) -> String {
        let (code, printed, said) = self.run(line);
        assert_eq!(code, 0, "{}: {line}: {said}", self.home);
        printed
    }

    #[track_caller]
    fn fails(&self, line: &str, why: &str) {
        let (code, _, said) = self.run(line);
        assert_eq!(code, 1, "{line}: {said}");
        assert_error(&said, why);
    }

    /// Runs `client replace`, and returns the command that it asks `partners` to run.
    #[track_caller]
    fn replace(&self, arguments: &str, partners: &[&str]) -> String {
        self.replace_saying(arguments, partners).0
    }

    /// Like `replace`, but also returns the standard error.
    #[track_caller]
    fn replace_saying(&self, arguments: &str, partners: &[&str]) -> (String, String) {
        let (code, printed, said) = self.run(&format!("client replace {arguments} -o json"));
        assert_eq!(code, 0, "{said}");

        let document: Value = serde_json::from_str(&printed).expect("a document");
        assert_eq!(document["accept"]["partners"], json!(partners));
        let command = document["accept"]["command"].as_str().expect("text");
        assert!(said.contains(command), "{said}");
        let command = command.strip_prefix("consortium ").expect("a command");
        (command.into(), said)
    }
}

#[test]
fn a_replacement_takes_one_command_at_each_company() {
    let ledger = &Ledger::start("--names alice,bob,carol");
    let machine = |home, member| Machine {
        ledger,
        home,
        member,
    };
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| machine(name, name));

    for (company, client) in [(&bob, "shop"), (&carol, "erp")] {
        company.done(&format!("client add {client}"));
        company.done(&format!("reading-key announce --key {client}"));
    }
    let everyone = "--readers alice,bob/shop,carol/erp --writers alice,bob,carol";
    let signers = [
        (&alice, "--as alice"),
        (&bob, "--key shop"),
        (&carol, "--key erp"),
    ];
    let spaces = [DEALS, ORDERS, OFFERS];
    for ((company, signer), space) in signers.iter().zip(spaces) {
        company.done(&format!("space create {space} {everyone} {signer}"));
    }
    let write_everywhere = |entry: &str| {
        for (company, signer) in signers {
            for space in spaces {
                company.done(&format!("submit put {space}{entry} {entry} {signer}"));
            }
        }
    };
    write_everywhere("before");

    // Carol accepts the key before Alice has repaired her space, and Alice after Carol.
    let accept = bob.replace("shop", &["alice", "carol"]);
    let put = format!("submit put {ORDERS}early 1 --as alice");
    alice.fails(&put, "readers_changed: client accept READER KEY");
    alice.fails(
        &accept.replace("bob/shop", "bob"),
        "key_mismatch: nothing was changed",
    );
    alice.fails(
        &accept.replace("bob/shop", "bob"),
        "key_mismatch: may be unfinished",
    );
    carol.done(&accept);
    alice.done(&accept);

    write_everywhere("after");
    for space in spaces {
        assert_eq!(
            bob.done(&format!("get {space}before --key shop")),
            "before\n"
        );
    }

    a_key_on_its_own_machine_only_gives_its_name_request(
        &machine("laptop", "carol"),
        &carol,
        &alice,
    );
    a_reader_that_the_old_key_has_added_is_not_accepted(&bob, &alice);
}

fn a_key_on_its_own_machine_only_gives_its_name_request(
    laptop: &Machine<'_>,
    carol: &Machine<'_>,
    alice: &Machine<'_>,
) {
    let consent = |key: &str| laptop.done(&format!("client consent carol/clerk {key}"));
    carol.done(&format!("client add clerk {}", consent("first").trim()));
    alice.done(&format!(
        "space create {BIDS} --readers carol/clerk --writers carol --as alice"
    ));
    laptop.done(&format!("submit put {BIDS}1 before --key first"));

    let arguments = format!("clerk {}", consent("second").trim());
    let (accept, said) = carol.replace_saying(&arguments, &["alice"]);
    assert!(!said.contains("the old key owned"), "{said}");

    // An operator who has lost the output gets the partners' command again.
    let (again, said) = carol.replace_saying(&arguments, &["alice"]);
    assert!(said.contains("already has this key"), "{said}");
    assert_eq!(again, accept);
    alice.done(&accept);

    assert_eq!(
        laptop.done(&format!("get {BIDS}1 --key second")),
        "before\n"
    );
    laptop.done(&format!("submit put {BIDS}2 after --key second"));
    laptop.fails(&format!("get {BIDS}2 --key first"), "not_a_reader");
}

fn a_reader_that_the_old_key_has_added_is_not_accepted(bob: &Machine<'_>, alice: &Machine<'_>) {
    bob.done(&format!(
        "space change {ORDERS} --add-readers carol/clerk --key shop"
    ));
    let (accept, said) = bob.replace_saying("shop", &["alice", "carol"]);
    for text in [
        "could have added readers or writers",
        "The readers are now alice, bob/shop, carol/clerk, carol/erp.",
        "--remove-readers READER --key shop`",
    ] {
        assert!(said.contains(text), "{text}: {said}");
    }

    let why = "it has the new reader carol/clerk";
    alice.fails(&accept, &format!("repair_unfinished: {why}"));
    alice.fails(
        &format!("submit put {ORDERS}late 1 --as alice"),
        &format!("readers_changed: {why}"),
    );
    alice.done(&format!("submit put {DEALS}late 1 --as alice"));
}
