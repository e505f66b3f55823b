//! Checks whether this machine is fast enough for a member's progress timeout.

use std::path::Path;

use serde::Serialize;

use super::selftest::{self, Measured, Verdict};
use super::{DirError, FileError, MemberInfo};
use crate::config::CONFIG_FILE;

/// The maximum number of attempts to measure disk and network latency. The configured timeout is
/// rejected as too short only after all attempts, because one measurement can be slow by chance.
const SELFTESTS_MAX: usize = 3;

/// The measured disk and network latency, and whether `progress_timeout_least_ms` is long enough
/// for it.
#[derive(Clone, Debug, Serialize)]
pub struct CheckedTiming {
    /// The measured latencies.
    pub measured: Measured,
    /// The timeout in the settings.
    pub progress_timeout_least_ms: u64,
    /// The lowest timeout that is accepted.
    pub works_ms: u64,
    /// The lowest timeout that leaves a safety margin.
    pub calm_ms: u64,
    /// Whether that timeout is long enough.
    pub verdict: Verdict,
}

impl CheckedTiming {
    /// Measures this machine and fails if the timeout of the member in `dir` is too short for it.
    pub fn measure(dir: &Path, info: &MemberInfo) -> Result<Self, DirError> {
        let timing = &info.config.timing;
        let measure = || {
            selftest::run(dir, &info.config, &info.genesis, &info.member)
                .map_err(FileError::at(&dir.join(&info.config.data)))
        };

        let mut measured = measure()?;
        for _ in 1..SELFTESTS_MAX {
            if measured.judge(timing) != Verdict::Deadly {
                break;
            }
            measured = std::cmp::min_by_key(measured, measure()?, Measured::works_ms);
        }

        let verdict = measured.judge(timing);
        if verdict == Verdict::Deadly {
            return Err(DirError::TimeoutTooShort {
                path: dir.join(CONFIG_FILE),
                reason: measured.explain(timing, measured.works_ms()),
            });
        }

        Ok(Self {
            progress_timeout_least_ms: timing.progress_timeout_least_ms,
            works_ms: measured.works_ms(),
            calm_ms: measured.calm_ms(),
            verdict,
            measured,
        })
    }
}
