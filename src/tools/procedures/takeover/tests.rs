//! Tests which steps a takeover needs, and a takeover whose runs are interrupted.

use super::Step::{
    AnnounceAddress, AnnounceIdentity, PrepareHandover, RemovePlan, SaveContacts, SaveGrants,
};
use super::*;
use crate::handover::NoHandover;
use crate::testing::{APPLICATION, TestLedger, id, interrupted, list};

const ALL: [Step; 6] = [
    SaveContacts,
    SaveGrants,
    PrepareHandover,
    AnnounceIdentity,
    AnnounceAddress,
    RemovePlan,
];

#[test]
fn only_what_the_ledger_lacks_is_announced() {
    let unmoved = [&ALL[..4], &[RemovePlan]].concat();
    for (listed, host, want) in [
        (&[1][..], "elsewhere", &ALL[..]),
        (&[1], "member-1", &unmoved),
        (
            &[1, 2],
            "member-1",
            &[SaveContacts, AnnounceAddress, RemovePlan],
        ),
        (&[2], "member-2", &[SaveContacts, RemovePlan]),
    ] {
        let mut state = State {
            old: id(1),
            new: id(2),
            address: format!("{host}.example:7100"),
            list: list(listed),
            has_plan: true,
        };

        let mut steps = Vec::new();
        while let Next::Step(step) = next_step(&state, &History::of(steps.clone(), Vec::new())) {
            steps.push(step);
            state.has_plan = step != RemovePlan;
        }
        assert_eq!(steps, want, "{listed:?} at {host}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_takeover_moves_the_seat_once() {
    let members = TestLedger::start(APPLICATION, 1).await;
    let ledger = members.connect();
    let dir = members.path("heir");
    prepare(&ledger, &members.dir(0), &dir, "", &mut drop)
        .await
        .unwrap();
    let heir = keys::member(&dir).unwrap();
    let address = member_dir::p2p_address(&dir).unwrap();

    let fresh = async |steps: &[Step]| {
        let shows_steps = |list: &Membership| match entry(list, heir) {
            Some(own) => address_of(own) == address || !steps.contains(&AnnounceAddress),
            None => !steps.contains(&AnnounceIdentity),
        };
        members.until_listed(shows_steps).await;

        let prepared = Prepared::load(&dir).unwrap();
        Claim::new(&ledger, NoHandover, prepared).await.unwrap()
    };
    // After the last step, there is no plan that a run could load.
    let runs = interrupted(fresh, |step| *step != RemovePlan).await;

    runs.result.unwrap();
    assert_eq!(runs.steps, ALL);
    assert_eq!(runs.repeated, [SaveContacts, SaveGrants, PrepareHandover]);
    assert!(!is_pending(&dir));
}
