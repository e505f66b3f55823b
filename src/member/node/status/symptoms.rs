//! Remembers when the replica's counters changed, for the problems that depend on a duration.

use std::time::{Duration, Instant};

use consortium_committee::Height;
use consortium_replica::Overview;

/// What a single [`Overview`] cannot show.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Symptoms {
    certified: Height,
    /// The time since which the pool has had transactions, and no block has been certified.
    waiting_since: Option<Instant>,
    faults: u64,
    last_fault_at: Option<Instant>,
}

impl Symptoms {
    pub(crate) fn new(overview: &Overview) -> Self {
        Self {
            certified: overview.certified,
            waiting_since: None,
            faults: overview.faults.values().sum(),
            last_fault_at: None,
        }
    }

    pub(crate) fn update(&mut self, now: Instant, overview: &Overview) {
        if overview.pool.transactions == 0 || overview.certified != self.certified {
            self.waiting_since = None;
        } else {
            self.waiting_since.get_or_insert(now);
        }
        self.certified = overview.certified;

        let faults = overview.faults.values().sum();
        if faults > self.faults {
            self.last_fault_at = Some(now);
        }
        self.faults = faults;
    }

    /// Returns how long transactions have been waiting without any block being certified.
    pub(crate) fn waiting_for(&self, now: Instant) -> Duration {
        self.waiting_since
            .map_or(Duration::ZERO, |since| now.duration_since(since))
    }

    /// Returns how long ago this process last observed a fault of another member.
    pub(crate) fn fault_age(&self, now: Instant) -> Option<Duration> {
        self.last_fault_at.map(|at| now.duration_since(at))
    }
}

#[cfg(test)]
mod tests {
    use consortium_replica::FaultKind;

    use super::*;
    use crate::status::view_health::tests::overview;

    #[test]
    fn waiting_ends_with_a_certificate_and_only_new_faults_count() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut overview = overview(&[], 4);
        overview.faults.insert(FaultKind::BadProposal, 1);
        let mut symptoms = Symptoms::new(&overview);

        overview.pool.transactions = 1;
        symptoms.update(at(10), &overview);
        symptoms.update(at(20), &overview);
        assert_eq!(symptoms.waiting_for(at(30)), Duration::from_secs(20));
        assert_eq!(symptoms.fault_age(at(30)), None);

        overview.certified = overview.certified.next();
        overview.faults.insert(FaultKind::BadProposal, 2);
        symptoms.update(at(40), &overview);
        assert_eq!(symptoms.waiting_for(at(50)), Duration::ZERO);
        assert_eq!(symptoms.fault_age(at(50)), Some(Duration::from_secs(10)));
    }
}
