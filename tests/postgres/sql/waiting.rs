//! A request waits while a person can still make it possible.

use super::solo;
use crate::assert_says;
use crate::postgres::run;

#[test]
fn a_request_waits_for_a_blocked_space_and_holds_back_only_its_own_keys() {
    let Some(mut rig) = solo() else {
        return;
    };
    rig.cli("space create _private/bob/s/ --writers bob --readers bob/shop");

    // Like the packaged service, `apply` has a keystore of its own.
    let url = rig.bob.url("bob");
    let keystore = format!("CONSORTIUM_HOME={}", rig.path("service").display());
    let mut apply = rig.command(&["apply", &url, "--dir=bob", "--outbox"]);
    apply.env("CONSORTIUM_HOME", rig.path("service"));
    rig.start_command("apply", apply);
    rig.arrives("NOT EXISTS (SELECT FROM ledger.outbox)");
    rig.local("SELECT ledger.put('a', '_private/bob/s/1', 'first')");
    assert_eq!(rig.settled(), "a|executed|");

    rig.cli("client replace shop");
    rig.local(
        r#"SELECT ledger.transact('b', '{"do": [{"put": {"key": "t/b", "value": 1}},
            {"put": {"key": "_private/bob/s/1", "value": "second"}}]}');
        SELECT ledger.put('c', 't/b', '2'), ledger.put('d', 't/d', '1');
        SELECT ledger.put('e', '_private/bob/s/2', 'unwanted')"#,
    );
    let all = "SELECT id, state, code FROM ledger.outbox WHERE id > 'a' ORDER BY number";
    let waiting = "b|pending|waiting\nc|pending|waiting\nd|executed|\ne|pending|waiting";
    rig.shows(all, waiting);
    rig.local("SELECT ledger.resolve('e', 'rejected')");

    // The remedy in the health check works as it is printed.
    rig.warns("space trust");
    let message = rig.local("SELECT message FROM ledger.outbox WHERE id = 'b'");
    assert_says(&message, &keystore);
    let (_, arguments) = message.rsplit_once(" consortium ").expect("a command");
    let arguments = Vec::from_iter(arguments.trim_end_matches('`').split(' '));
    let mut trust = rig.command(&arguments);
    run(trust.env("CONSORTIUM_HOME", rig.path("service"))).expect("the space is trusted");

    rig.shows(
        all,
        "b|executed|\nc|executed|\nd|executed|\ne|rejected|cancelled",
    );
    assert_eq!(rig.cli("get t/b").trim(), "2");
}
