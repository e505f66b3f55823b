//! Reads the processor time and wake-ups of the members' threads from `/proc/PID/task`.
//!
//! Threads of a pool, whose names differ only by a number, are added up. A thread that exits during
//! the measurement is not counted.

use std::collections::BTreeMap;
use std::fs;

use super::resource_usage::{TICK_US, ticks};

/// The threads at one instant, by process id and thread id.
pub(crate) type Threads = BTreeMap<(u32, u32), Thread>;

/// The usage of one thread since it started.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Thread {
    name: String,
    processor_us: f64,
    wake_ups: f64,
}

/// The usage of all threads that have the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Used {
    pub(crate) processor_us: f64,
    /// The number of voluntary context switches.
    pub(crate) wake_ups: f64,
}

/// Reads every thread of `pids`, skipping those that cannot be read.
pub(crate) fn read(pids: &[u32]) -> Threads {
    let mut threads = Threads::new();
    for &pid in pids {
        let tasks = fs::read_dir(format!("/proc/{pid}/task"));
        for task in tasks.into_iter().flatten().flatten() {
            let file = |name| fs::read_to_string(task.path().join(name)).ok();
            let id = task.file_name().to_str().and_then(|id| id.parse().ok());
            if let Some(id) = id
                && let Some(stat) = file("stat")
                && let Some(status) = file("status")
                && let Some(thread) = Thread::of(&stat, &status)
            {
                threads.insert((pid, id), thread);
            }
        }
    }

    threads
}

/// Returns the usage between two readings, by thread name.
pub(crate) fn used(before: &Threads, after: &Threads) -> BTreeMap<String, Used> {
    let mut by_name: BTreeMap<String, Used> = BTreeMap::new();
    for (id, now) in after {
        let sum = by_name.entry(now.name.clone()).or_default();
        let used = now.since(before.get(id));
        sum.processor_us += used.processor_us;
        sum.wake_ups += used.wake_ups;
    }
    by_name
}

/// Returns the name and usage of the single thread that was busiest between two readings.
pub(crate) fn busiest(before: &Threads, after: &Threads) -> Option<(String, Used)> {
    after
        .iter()
        .map(|(id, now)| (now.name.clone(), now.since(before.get(id))))
        .max_by(|(_, one), (_, other)| one.processor_us.total_cmp(&other.processor_us))
}

impl Thread {
    /// Returns the usage since the reading `then`, which is `None` if the thread is newer.
    fn since(&self, then: Option<&Self>) -> Used {
        Used {
            processor_us: self.processor_us - then.map_or(0.0, |thread| thread.processor_us),
            wake_ups: self.wake_ups - then.map_or(0.0, |thread| thread.wake_ups),
        }
    }

    fn of(stat: &str, status: &str) -> Option<Self> {
        let line = |head| status.lines().find_map(|line| line.strip_prefix(head));
        let name = line("Name:")?.trim();
        let numbered = name.trim_end_matches(|c: char| c.is_ascii_digit());
        let name = numbered.strip_suffix('-').unwrap_or(name);

        Some(Self {
            name: name.to_owned(),
            processor_us: ticks(stat)? * TICK_US,
            wake_ups: line("voluntary_ctxt_switches:")?.trim().parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn thread(name: &str, ticks: u32, switches: u32) -> Thread {
        let stat = format!("7 (a) b) S 1 1 1 0 -1 4194304 0 0 0 0 {ticks} 1 0 0 20 0 9");
        let status = format!(
            "Name:\t{name}\nThreads:\t9\nvoluntary_ctxt_switches:\t{switches}\n\
             nonvoluntary_ctxt_switches:\t99\n"
        );
        Thread::of(&stat, &status).expect("it is whole")
    }

    #[test]
    fn threads_that_share_work_count_as_one() {
        let before = Threads::from([((1, 1), thread("verify-votes-0", 4, 10))]);
        let after = Threads::from([
            ((1, 1), thread("verify-votes-0", 6, 15)),
            ((2, 1), thread("verify-votes-12", 0, 3)),
            ((2, 2), thread("core", 2, 1)),
        ]);
        let used = used(&before, &after);
        let of = |processor_us, wake_ups| Used {
            processor_us,
            wake_ups,
        };
        assert_eq!(used["verify-votes"], of(30_000.0, 8.0));
        assert_eq!(used["core"], of(30_000.0, 1.0));
        assert_eq!(used.len(), 2);
        assert_eq!(
            busiest(&before, &after),
            Some(("core".into(), used["core"]))
        );
    }
}
