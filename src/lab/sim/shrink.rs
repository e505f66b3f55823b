//! Reduces a failing run to a smaller one that violates the same oracle.
//!
//! This is a greedy form of delta debugging (Zeller and Hildebrandt, 2002). A reduction is accepted
//! only after the reduced run has been tried and has failed.

use super::{Options, Report, run};

/// The fault intensities to try, in percent.
const STRENGTHS: [u64; 4] = [10, 25, 50, 75];

/// Returns the smallest options found that still violate `oracle`. It tries fewer kinds of fault,
/// then weaker faults, then fewer steps, and calls `progress` after every attempt.
pub fn shrink(options: &Options, oracle: &str, progress: &mut dyn FnMut(&Report)) -> Options {
    let mut least = options.clone();
    let mut breaks = |options: &Options| {
        let report = run(options);
        progress(&report);
        let found = report
            .violations
            .first()
            .is_some_and(|first| first.oracle == oracle);
        found.then_some(report.steps)
    };

    // With a fault removed, the violation may come later. The reduced runs therefore get twice as
    // many steps as the original needed.
    if let Some(taken) = breaks(&least) {
        least.steps = least.steps.min(taken.saturating_mul(2));
    }

    for fault in options.faults.iter() {
        let faults = least.faults.without(fault);
        let lesser = Options {
            faults,
            ..least.clone()
        };
        if breaks(&lesser).is_some() {
            least = lesser;
        }
    }

    for strength in STRENGTHS {
        let lesser = Options {
            strength,
            ..least.clone()
        };
        if strength < least.strength && breaks(&lesser).is_some() {
            least = lesser;
            break;
        }
    }

    fewer_steps(&mut least, &mut breaks);
    least
}

/// Reduces the number of steps as long as the violation remains. It first tries to remove half of
/// them, and then ever smaller shares.
fn fewer_steps(least: &mut Options, breaks: &mut dyn FnMut(&Options) -> Option<u64>) {
    if let Some(taken) = breaks(least) {
        least.steps = least.steps.min(taken);
    }

    let mut part = least.steps / 2;
    while part > least.steps / 50 {
        let steps = least.steps - part;
        let lesser = Options {
            steps,
            ..least.clone()
        };
        if breaks(&lesser).is_some() {
            *least = lesser;
            part = part.min(least.steps / 2);
        } else {
            part /= 2;
        }
    }
}
