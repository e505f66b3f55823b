//! A ledger is safe without any option if `init` founds it, and only `dev` founds a scratch pad.

use crate::support::{Dev, Place, err};

fn assert_in_no_block(place: &Place, dir: &str, text: &str) {
    let events = place.done(&format!("tail --from 0 -o json --dir {dir}"));
    let is_published = events.contains(text) || events.contains(&hex::encode(text));
    assert!(!is_published, "{events}");
}

#[test]
fn a_new_member_serves_nothing_without_a_credential() {
    let place = Place::new();
    let done = |line: &str| place.done(line);
    place.write("alice.json", done("key generate --dir alice"));
    done("init --founder alice.json --out alice/genesis.json");
    let _member = place.start("alice");
    done("space create people/ --writers alice --forgettable --dir alice");
    done("submit put people/17 Ada --as alice --dir alice");
    assert_eq!(done("get people/17 --dir alice"), "Ada\n");

    let api = format!("--api https://{}", place.api_address("alice"));
    for command in ["list people/ --reveal", "submit del people/graffiti"] {
        let line = format!("{command} {api} --ca alice/api-auto.crt");
        place.fails(&line, 1, "unauthenticated");
    }
    assert_in_no_block(&place, "alice", "graffiti");
}

#[test]
fn a_ledger_from_init_takes_only_named_keys_and_only_values_in_spaces() {
    let place = Place::new();
    let run = |line: &str| place.run(&format!("{line} --dir ledger"));
    let done = |line: &str| place.done(&format!("{line} --dir ledger"));
    let fails = |line: &str, expected: &str| {
        place.fails(&format!("{line} --dir ledger"), 1, expected);
    };
    assert!(!err(&run("init --names alice")).contains("scratch pad"));
    let _dev = Dev::start(&place, &[]);

    place.write("invoices.csv", "number,total\n1,98765.43\n");
    let import = "import invoices.csv --prefix invoices/ --key-column number --as alice \
                  --types total=number";
    fails(import, "undeclared");
    fails(
        "submit --as alice put invoices/1 98765.43",
        "undeclared: space create",
    );
    assert_in_no_block(&place, "ledger", "98765.43");

    // Even a space that everybody may write admits no key without a name.
    done("space create invoices/ --writers everybody");
    done("submit --as alice put invoices/1 due");
    fails("submit put invoices/1 void", "not_listed: --as*client add");
    assert_in_no_block(&place, "ledger", "void");
    done("client add default");
    done("submit put invoices/1 paid");

    place.write("rulebook.toml", done("rulebook export"));
    done("rulebook propose rulebook.toml");
    for line in [
        "space create orders/ --writers alice",
        "space change invoices/ --add-writers alice",
        "space change invoices/ --once --vote",
        "space remove invoices/ --vote",
    ] {
        fails(line, "denied: rulebook propose");
    }
}

#[test]
fn a_scratch_pad_says_so_and_takes_any_key_until_it_has_a_protected_space() {
    let place = Place::new();
    let founded = place.run("dev --no-start --names alice --dir ledger");
    assert!(err(&founded).contains("scratch pad"), "{}", err(&founded));
    assert!(!place.path("ledger/alice/data").exists());

    let _dev = Dev::start(&place, &[]);
    let put = "submit put greeting hello --dir ledger";
    place.done(put);
    place.done("space create people/ --writers alice --forgettable --dir ledger");
    place.fails(put, 1, "undeclared");
}

#[test]
fn a_write_to_an_old_format_names_the_command_that_upgrades_it() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice --format 5");
    for line in ["submit put a 1", "space create a/ --writers alice"] {
        let line = format!("{line} --dir ledger");
        place.fails(&line, 1, "needs_upgrade: upgrade consent");
    }
}
