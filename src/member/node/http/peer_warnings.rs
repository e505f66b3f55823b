//! Warns the operator about problems that other members observe about this machine.
//!
//! Peers report their clocks, and whether a second machine is using our identity. A report is
//! believed only if more than a third of the peers agree, so faulty members alone cannot cause a
//! warning. The module also warns about peers whose host names do not resolve.
//!
//! Each problem is logged once when it appears, rather than at every check.

use std::collections::BTreeSet;
use std::time::Duration;

use consortium_api::Clocks;
use consortium_net::Net;
use consortium_replica::SKEW_MAX;

use crate::status::SharedStatus;

/// The interval between checks for new problems.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The clock offset at which we log a warning. Proposals are rejected only at the much larger
/// offset [`SKEW_MAX`], so the operator has time to react.
pub(super) const OFF_MS: i64 = 60_000;

/// A problem that the operator should fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Remark {
    /// This many members are connected to another process that has our identity.
    Twin(usize),
    /// Our clock is this many milliseconds ahead of the other members' clocks. A negative value
    /// means that our clock is behind.
    Clock(i64),
}

impl std::fmt::Display for Remark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Remark::Twin(members) => write!(
                f,
                "another machine is running with this member's identity (reported by \
                 {members} of the other members), for example because its disk was cloned. \
                 Conflicting votes from the two machines will count as proof that this member \
                 is faulty, so stop one of them permanently. If the remaining one has stopped \
                 voting, stop it and run: consortium rejoin --dir MEMBER_DIR --api URL \
                 --replace-key --start"
            ),
            Remark::Clock(ahead_ms) => {
                let seconds = ahead_ms.unsigned_abs() / 1_000;
                let limit = SKEW_MAX.as_ms() / 1_000;
                let side = if *ahead_ms > 0 { "ahead of" } else { "behind" };
                write!(
                    f,
                    "the clock of this machine is {seconds} s {side} those of the other members. \
                     At a difference of {limit} s or more, this member and the others reject each \
                     other's proposals. Correct the clock (for example with timedatectl) and \
                     enable NTP"
                )
            }
        }
    }
}

/// Compares our clock with those of our peers. Returns `None` if no peer has reported its clock.
pub(crate) fn clocks(net: &Net) -> Option<Clocks> {
    compare(net.clocks().into_values().collect())
}

fn compare(mut others_us: Vec<i64>) -> Option<Clocks> {
    others_us.sort_unstable();
    let first = *others_us.first()?;
    let last = *others_us.last()?;
    let middle = others_us[others_us.len() / 2];

    Some(Clocks {
        ahead_ms: middle.saturating_neg() / 1_000,
        apart_ms: last.max(0).abs_diff(first.min(0)) / 1_000,
        members: u32::try_from(others_us.len()).unwrap_or(u32::MAX),
    })
}

/// Returns whether enough peers report a problem for us to believe it. The number of reporting
/// peers (`reporters`) must exceed a third of all peers (`others`), so that at least one of them is
/// correct.
fn is_credible(reporters: usize, others: usize) -> bool {
    reporters * 3 > others
}

/// Returns the problems that enough peers report, the most serious first.
pub(crate) fn remarks(net: &Net) -> Vec<Remark> {
    let twins = net.twins().len();
    let peers = net.stats().peers.len();
    let others = peers.saturating_sub(net.unlinked().len());

    let twin = is_credible(twins, others).then_some(Remark::Twin(twins));
    let offsets: Vec<i64> = net.clocks().into_values().collect();
    let clock = is_off(&offsets, others).map(Remark::Clock);
    twin.into_iter().chain(clock).collect()
}

/// Returns how far our clock differs from the peers' clocks, in milliseconds. Returns `None` unless
/// our clock is at least [`OFF_MS`] away from the median of their clocks, and also from the clocks
/// of more than a third of the peers.
fn is_off(others_us: &[i64], others: usize) -> Option<i64> {
    let ahead_ms = compare(others_us.to_vec())?.ahead_ms;
    let agrees = |us: &&i64| us.saturating_neg() / 1_000 * ahead_ms.signum() >= OFF_MS;
    let agreeing = others_us.iter().filter(agrees).count();

    // With only two clocks, there is no way to tell which one is wrong.
    let is_off = others_us.len() > 1 && ahead_ms.abs() >= OFF_MS && is_credible(agreeing, others);
    is_off.then_some(ahead_ms)
}

/// Logs new problems until the future is dropped. The member's directory, which suggested commands
/// mention, is taken from the shared status.
pub(crate) async fn log_changes(net: &Net, shared_status: &SharedStatus) {
    let mut logged = Vec::new();
    let mut lost = BTreeSet::new();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;

        let now = remarks(net);
        let kinds: Vec<_> = now.iter().map(std::mem::discriminant).collect();
        for (remark, kind) in now.iter().zip(&kinds) {
            if !logged.contains(kind) {
                tracing::error!("{}", shared_status.with_dir(&remark.to_string()));
            }
        }
        if kinds.is_empty() && !logged.is_empty() {
            tracing::info!(
                "the other members no longer report a problem with this machine's clock or identity"
            );
        }
        logged = kinds;

        let unknown = net.unknown_names();
        for (address, error) in &unknown {
            if !lost.contains(address) {
                tracing::warn!(
                    %address, %error,
                    "cannot resolve a member's host name. Check the name and this machine's DNS \
                     settings, or set another address in `peers` in member.toml"
                );
            }
        }
        lost = unknown.into_keys().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_member_alone_has_a_clock_set_or_a_machine_stopped() {
        assert!(!is_credible(0, 3) && !is_credible(1, 3) && is_credible(2, 3));
        assert!(!is_credible(2, 6) && is_credible(3, 6) && is_credible(1, 1));
        let hour = 3_600_000_000;
        assert_eq!(is_off(&[0, hour], 3), None);
        assert_eq!(is_off(&[hour], 3), None);
        assert_eq!(is_off(&[hour, hour + 1], 3), Some(-3_600_000));
        assert_eq!(is_off(&[-hour, -hour, 0], 3), Some(3_600_000));
    }

    #[test]
    fn clocks_are_compared_with_the_one_in_the_middle() {
        let of = |ahead_ms, apart_ms, members| {
            Some(Clocks {
                ahead_ms,
                apart_ms,
                members,
            })
        };
        for (others_ms, compared) in [
            (vec![], None),
            (vec![-5], of(5, 5, 1)),
            // One liar moves nothing but the distance.
            (vec![900_000, 2, 1], of(-2, 900_000, 3)),
            (vec![-700_000, -700_010, -699_990], of(700_000, 700_010, 3)),
        ] {
            let others = others_ms.iter().map(|ms| ms * 1_000).collect();
            assert_eq!(compare(others), compared, "{others_ms:?}");
        }
    }
}
