//! The view from which a ledger has unanimous decisions, and the evidence that comes with them.

use consortium_committee::{Claim, ClaimKind, Lock, View, Voter};

use super::land::reread;
use super::*;

fn upgrade(land: &mut Land, format: u8, revision: u32) {
    let rules = LedgerRules::new(format, revision);
    land.register.switch_to(rules, land.height.next());
}

fn allowed_views(register: &Register) -> [bool; 3] {
    [0, 1, 2].map(|view| register.allows_unanimity(ViewId(view)))
}

#[test]
fn the_switch_to_format_7_makes_a_view_due_that_has_unanimous_decisions() {
    let mut land = Land::fourth(4);
    upgrade(&mut land, 6, 0);
    assert!(!land.register.is_changed());

    // Older programs execute the switch too, so it adds nothing to the state.
    let length = land.register.to_rows()[1].len();
    upgrade(&mut land, 7, 0);
    assert_eq!(land.register.to_rows()[1].len(), length);
    assert_eq!(allowed_views(&land.register), [false; 3]);
    assert!(land.register.is_changed());

    // Neither later upgrades nor later views change the answer for a view.
    land.reconfigure();
    upgrade(&mut land, 7, 1);
    assert!(!land.register.is_changed());
    land.reconfigure();
    let stored = reread(&land.register).expect("valid rows");
    assert_eq!(allowed_views(&stored), [false, true, true]);
}

#[test]
fn evidence_with_a_reported_write_is_invalid_below_format_7() {
    let mut land = Land::fourth(4);
    upgrade(&mut land, 6, 0);

    let chain = *land.register.chain();
    let view = View::new(ViewId(0), chain, land.register.seats().to_vec(), &chain);
    let view = view.expect("a view");
    let report = |digest: u8| {
        let claim = Claim {
            height: Height(1),
            kind: ClaimKind::Written,
            lock: Lock {
                regency: Regency(0),
                digest: Digest([digest; 32]),
            },
        };
        let mut voter = Voter::new(&view, secret(13)).expect("a seat");
        let base = (Height(0), Digest::ZERO);
        let signed = voter.stop(Regency(1), base, 0, vec![claim], Vec::new());
        signed.expect("a report").1
    };
    let accusation = Operation::Convict(Evidence::Claims(report(1), report(2)).to_bytes());

    let outcome = land.founder_does(0, accusation.clone());
    assert_eq!(outcome, Err(Refusal::BadEvidence));
    upgrade(&mut land, 7, 0);
    assert_eq!(land.founder_does(0, accusation), Ok(Done::Effective));
}
