//! Two members move a ledger to a new format, and then to a new revision of their own application.

use bytes::Bytes;
use consortium_application::{
    Application, CheckError, Handled, Handler, LedgerRules, Outcome, State, newest_rules,
    ordered_json,
};
use consortium_machine::Time;
use consortium_replica::Ledger;

use super::{execute_all, found, secret};
use crate::upgrade::Upgrader;

/// Returns its operation, a number, and the name of its signer. Revision 1 doubles the number, and
/// is the first to accept negative ones.
struct Numbers;

impl Handler for Numbers {
    type Operation = i32;

    fn revision(&self) -> u32 {
        1
    }

    fn check(&self, number: &i32) -> Result<(), CheckError> {
        let reason = "it is negative".to_owned();
        (*number >= 0).then_some(()).ok_or(CheckError { reason })
    }

    fn check_under(&self, rules: LedgerRules, number: &i32) -> Result<(), CheckError> {
        match rules.revision() {
            1.. if *number > i32::MIN => Ok(()),
            _ => self.check(number),
        }
    }

    fn apply(&self, number: i32, state: &mut State<'_>) -> Result<Bytes, Outcome> {
        let factor = if state.rules().revision() >= 1 { 2 } else { 1 };
        let signer = state.signer().name().unwrap_or_default();
        Ok(format!("{} {signer}", factor * number).into())
    }
}

struct Chain {
    ledger: Ledger,
    application: Box<dyn Application>,
    upgraders: [Upgrader; 2],
    seconds: u64,
}

impl Chain {
    fn of_format_2() -> Self {
        let application = Box::new(Handled::new(Numbers));
        Self {
            ledger: found(2, &["m0", "m1"]).supporting(newest_rules(&*application)),
            application,
            upgraders: [0, 1].map(|member| Upgrader::new(secret(member))),
            seconds: 0,
        }
    }

    /// Applies a block in which each member signs its operation, and returns the results.
    fn apply(&mut self, signed: Vec<(u8, Bytes)>) -> Vec<String> {
        let outcomes = execute_all(&mut self.ledger, &mut *self.application, signed);
        let results = outcomes.into_iter().map(|outcome| match outcome.code {
            0 => String::from_utf8_lossy(&outcome.bytes).into_owned(),
            code => format!("code {code}"),
        });
        results.collect()
    }

    /// Runs for a minute in which the operators want these rules. Returns how many transactions
    /// the members submitted.
    fn run(&mut self, wanted: [LedgerRules; 2]) -> usize {
        let mut count = 0;
        for _ in 0..60 {
            self.seconds += 1;
            for member in [0, 1] {
                let (now, index) = (Time(self.seconds * 1_000_000), usize::from(member));
                if let Some(upgrade) = Upgrader::step(&self.ledger, wanted[index])
                    && let Some(operation) = self.upgraders[index].poll(now, &self.ledger, upgrade)
                {
                    count += 1;
                    self.apply(vec![(member, operation.to_bytes().into())]);
                }
            }
        }
        count
    }
}

#[test]
fn an_application_changes_its_results_only_once_the_members_have_consented() {
    let mut chain = Chain::of_format_2();
    let [second, third, revised] = [(2, 0), (3, 0), (3, 1)].map(|(a, b)| LedgerRules::new(a, b));
    let numbers = || vec![(0, "-4".into()), (0, "garbage".into()), (1, "4".into())];

    assert_eq!(chain.run([revised, second]), 1, "one consent, sent once");
    chain.upgraders[0].on_connected();
    assert_eq!(chain.run([revised, second]), 1, "a peer may have missed it");
    assert_eq!(chain.ledger.rules_in_effect(), second);

    assert_eq!(chain.run([revised, third]), 3, "a switch and two consents");
    assert_eq!(chain.ledger.rules_in_effect(), third);
    assert_eq!(chain.apply(numbers()), ["code 256", "code 256", "4 m1"]);

    chain.run([revised, revised]);
    assert_eq!(chain.apply(numbers()), ["-8 m0", "code 256", "8 m1"]);
    let unknown = LedgerRules::new(3, 2);
    assert_eq!(chain.run([unknown; 2]), 0, "the program lacks these rules");
}

#[test]
fn an_operation_that_no_revision_accepts_is_described_without_the_application() {
    let (application, invalid) = (Handled::new(Numbers), i32::MIN.to_string());
    assert_eq!(ordered_json(&application, b"-4"), -4);
    let shown = ordered_json(&application, invalid.as_bytes());
    assert_eq!(shown, "2d32313437343833363438");
}

#[test]
fn the_switch_follows_the_last_consent_without_a_rest() {
    let mut chain = Chain::of_format_2();
    let third = LedgerRules::new(3, 0);
    let upgrade = Upgrader::step(&chain.ledger, third).expect("the next format");
    // Both members consent at the same instant, and the one whose turn is first then switches.
    for member in [0, 1, 0, 1] {
        let upgrader = &mut chain.upgraders[usize::from(member)];
        if let Some(operation) = upgrader.poll(Time(0), &chain.ledger, upgrade) {
            chain.apply(vec![(member, operation.to_bytes().into())]);
        }
    }
    assert_eq!(chain.ledger.rules_in_effect(), third);
}
