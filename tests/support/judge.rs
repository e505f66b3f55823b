//! The final check of a run with real members: they must agree, the clients' history must be
//! consistent with their order, and every member's directory must verify.

use std::collections::BTreeSet;

use super::history::{History, check};
use super::members::{Members, log_tail};

/// The result of a run.
#[derive(Clone, Debug, serde::Serialize)]
pub(crate) struct Verdict {
    pub(crate) sent: usize,
    pub(crate) acknowledged: usize,
    /// The number of transactions that each member executed.
    pub(crate) executed: u64,
    pub(crate) reads: usize,
    /// Inconsistencies in the history, unclean exits, and directories that failed verification.
    pub(crate) violations: Vec<String>,
}

/// Waits until the running `members` agree, checks `history` against them, and stops them.
pub(crate) fn judge(members: &mut Members, history: &History) -> Verdict {
    let executed = members.settle();
    let numbers = 0..members.count();
    let orders = { numbers.clone() }.map(|number| members.order(number, executed));
    let found = check(history, &orders.collect::<Vec<_>>());
    let mut violations: Vec<String> = found.iter().map(ToString::to_string).collect();
    for (number, ended) in members.end().into_iter().enumerate() {
        if ended != Some(0) {
            let log = log_tail(&members.at(number).dir);
            violations.push(format!("member {number} exited with {ended:?}: {log}"));
        }
    }
    let mut digests = BTreeSet::new();
    for number in numbers {
        match members.verify(number) {
            Ok(digest) => drop(digests.insert(digest)),
            Err(text) => violations.push(format!("directory of member {number}: {text}")),
        }
    }
    if digests.len() > 1 {
        violations.push(format!("directories differ: {digests:?}"));
    }
    let acknowledged = history.puts.iter().filter(|put| put.acknowledged.is_some());
    Verdict {
        sent: history.puts.len(),
        acknowledged: acknowledged.count(),
        executed,
        reads: history.reads.len(),
        violations,
    }
}
