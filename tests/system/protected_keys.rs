//! Protects key files with a key that cannot leave SoftHSM, using the manual's key command.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

use crate::support::{Place, Running, assert_error, err};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const IDENTITY: &str = "ledger/member-0/identity.key";

fn shell(place: &Place, script: &str) -> Command {
    let mut shell = place.other("sh".as_ref(), &["-ec", script]);
    shell
        .env("PROGRAM", env!("CARGO_BIN_EXE_consortium"))
        .env("ROOT", ROOT)
        .env("CONSORTIUM_DIR", "ledger/member-0")
        .env("CONSORTIUM_KEY_COMMAND", place.path("kms"))
        .env("CONSORTIUM_JSON_ERRORS", "1")
        .env("SOFTHSM2_CONF", place.path("hsm.conf"))
        .env("HSM_PIN", "1234");
    shell
}

fn run(place: &Place, script: &str) -> Output {
    shell(place, script).output().expect("a shell")
}

fn done(place: &Place, script: &str) -> String {
    let output = run(place, script);
    assert!(output.status.success(), "{script}: {}", err(&output));
    String::from_utf8_lossy(&output.stdout).trim().into()
}

fn install(place: &Place, name: &str, script: &str) {
    place.write(name, format!("#!/bin/sh\n{script}"));
    fs::set_permissions(place.path(name), fs::Permissions::from_mode(0o700)).expect("changed");
}

#[test]
fn a_member_and_all_clients_use_keys_that_an_hsm_protects() {
    if Command::new("softhsm2-util")
        .arg("--version")
        .output()
        .is_err()
    {
        return consortium_testing::skip("SoftHSM is not installed");
    }
    let place = Place::new();
    let page = include_str!("../../docs/operate/keys-and-ports.md");
    let (_, script) = page.split_once("#!/bin/sh\n").expect("the key command");
    install(&place, "kms", script.split_once("```").expect("its end").0);
    done(
        &place,
        "mkdir hsm; echo directories.tokendir = $PWD/hsm >hsm.conf
         softhsm2-util --init-token --free --label consortium --pin 1234 --so-pin 5678
         pkcs11-tool --module /usr/lib/softhsm/libsofthsm2.so --token-label consortium --pin 1234 \
             --keypairgen --key-type rsa:2048 --id 01",
    );
    place.done("dev --no-start --members 1 --dir ledger");
    let read = || place.read(IDENTITY);
    let plain = read();

    for (script, cause) in [
        ("exit 3", "exit status: 3"),
        ("cat", "without encrypting"),
        ("printf %064d 0", "original value"),
        ("yes", "more than 8192 bytes"),
    ] {
        install(&place, "faulty", script);
        let failed = run(
            &place,
            "CONSORTIUM_KEY_COMMAND=./faulty $PROGRAM key protect",
        );
        assert!(err(&failed).contains(cause), "{}", err(&failed));
        assert_eq!(read(), plain);
    }

    done(&place, "$PROGRAM key protect");
    let secret = plain.split_whitespace().last().expect("a secret");
    assert_eq!(
        run(&place, &format!("grep -r {secret} .")).status.code(),
        Some(1)
    );
    let (exit, said) = place.ends("start --dir ledger/member-0");
    assert_eq!(exit, Some(1));
    assert_error(&said, "key_unavailable: CONSORTIUM_KEY_COMMAND is not set");

    a_wrong_pin_ends_the_member_for_good_but_an_outage_does_not(&place);
    the_files_move_to_a_new_key_of_the_hsm(&place);

    let member = shell(&place, "exec $PROGRAM start")
        .stderr(Stdio::null())
        .spawn();
    let _member = Running(member.expect("a member"));
    place.until("a write", || {
        run(&place, "$PROGRAM submit put a 1")
            .status
            .success()
            .then_some(())
    });

    // That write created a client key, which was protected from the start.
    let public = done(
        &place,
        "sed -n 's/^public //p' $CONSORTIUM_HOME/default.key",
    );
    assert_eq!(public.len(), 64);
    let python = "PYTHONPATH=$ROOT/clients/python $ROOT/target/servers/python/bin/python -B -c \
                  'from consortium import Key; Key.named(\"erp\"); print(Key.named().public)'";
    let node = "node -e \"import('$ROOT/clients/javascript/node.js').then(async (it) => \
                console.log((await it.loadKey('$CONSORTIUM_HOME/default.key')).public))\"";
    for client in [python, node] {
        assert_eq!(done(&place, client), public);
        let failed = run(&place, &format!("HSM_PIN=wrong {client}"));
        assert!(err(&failed).contains("cannot decrypt"), "{}", err(&failed));
    }
    let of_member = node.replace("$CONSORTIUM_HOME/default.key", IDENTITY);
    assert!(read().contains(&format!("\npublic {}\n", done(&place, &of_member))));
    done(
        &place,
        "grep ^protected $CONSORTIUM_HOME/erp.key; $PROGRAM key unprotect --key erp
         grep ^secret $CONSORTIUM_HOME/erp.key; $PROGRAM key unprotect",
    );
    assert_eq!(read(), plain);
}

fn a_wrong_pin_ends_the_member_for_good_but_an_outage_does_not(place: &Place) {
    install(place, "counting", "echo $1 >>calls; exec ./kms $1");
    let wrong = run(
        place,
        "HSM_PIN=4321 CONSORTIUM_KEY_COMMAND=./counting $PROGRAM start",
    );
    assert_eq!(wrong.status.code(), Some(2), "{}", err(&wrong));
    assert_error(&err(&wrong), "pin_rejected: CKR_PIN_INCORRECT");
    assert_eq!(done(place, "cat calls"), "decrypt");

    let down = run(place, "CONSORTIUM_KEY_COMMAND=false $PROGRAM start");
    assert_eq!(down.status.code(), Some(1), "{}", err(&down));
    assert_error(&err(&down), "key_unavailable: exit status: 1");
}

/// The rest of the test runs without the old key.
fn the_files_move_to_a_new_key_of_the_hsm(place: &Place) {
    done(
        place,
        "hsm='pkcs11-tool --module /usr/lib/softhsm/libsofthsm2.so --token-label consortium'
         $hsm --pin 1234 --keypairgen --key-type rsa:2048 --id 02
         sed -i 's/--id 01/--id 02/' kms
         $PROGRAM key protect
         $hsm --pin 1234 --delete-object --type privkey --id 01",
    );
}
