//! Limits the time and memory that a fuzz input may use, in proportion to its length.
//!
//! A small request that makes a member allocate or compute a lot is as harmful as a crash.
//! libFuzzer's own limits do not depend on the input's length, so they miss such requests.
//!
//! Three costs are measured on the current thread. The first is the peak heap usage. The second is
//! the sum of all allocations, which exposes repeated copying and is the same on every run. The
//! third is processor time, which exposes repeated hashing and searching. Unlike wall-clock time,
//! it does not grow when the machine is busy.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// An amount of each measured resource.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    pub(crate) peak_bytes: u64,
    pub(crate) allocated_bytes: u64,
    pub(crate) time_ns: u64,
}

/// The memory and time that a fuzz target may use on one input. The time limits are set for the
/// instrumented build, which is 10 to 100 times slower than a release build.
pub(crate) struct Budget {
    /// The amount that every input may use, for the target's own setup and for fixed-size buffers.
    pub(crate) fixed: Cost,
    pub(crate) per_byte: Cost,
}

/// Extra budget for work that an input is known to cause out of proportion to its length.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Allowance {
    /// Bytes that the target generated from the input, for example by repeating an operation. A
    /// sender would have to transmit them, so they are budgeted like input bytes.
    pub(crate) generated_bytes: u64,
    /// The total size of the stored values that the input's operations may copy or hash. A short
    /// operation can read a large value, so these bytes raise the limits on time and on the sum of
    /// allocations, but not the limit on peak memory.
    pub(crate) reread_bytes: u64,
}

/// The maximum number of times that a stored value is copied when an operation reads and rewrites
/// it. Each layer of code between the B+ tree and the operation may make one copy.
const COPIES_PER_REREAD_BYTE: u64 = 16;

/// The time to copy and hash one byte of a stored value.
const TIME_PER_REREAD_BYTE_NS: u64 = 200;

impl Budget {
    /// The budget of a parser that keeps no state and checks no signatures. The memory allowed per
    /// input byte is what `serde_json::Value` needs in its worst case, an array of one-entry
    /// objects.
    pub(crate) const PARSER: Self = Self {
        fixed: Cost {
            peak_bytes: 64 << 10,
            allocated_bytes: 256 << 10,
            time_ns: 100_000_000,
        },
        per_byte: Cost {
            peak_bytes: 256,
            allocated_bytes: 1024,
            time_ns: 4_000,
        },
    };

    pub(crate) fn limit(&self, input_bytes: usize, allowance: Allowance) -> Cost {
        let Self { fixed, per_byte } = self;
        let bytes = input_bytes as u64 + allowance.generated_bytes;
        Cost {
            peak_bytes: fixed.peak_bytes + per_byte.peak_bytes * bytes,
            allocated_bytes: fixed.allocated_bytes
                + per_byte.allocated_bytes * bytes
                + COPIES_PER_REREAD_BYTE * allowance.reread_bytes,
            time_ns: fixed.time_ns
                + per_byte.time_ns * bytes
                + TIME_PER_REREAD_BYTE_NS * allowance.reread_bytes,
        }
    }
}

impl Cost {
    pub(crate) fn assert_memory_within(&self, limit: &Self, target: &str) {
        assert!(
            self.peak_bytes <= limit.peak_bytes,
            "{target} used too much memory at its peak: {self:?}, but the limit is {limit:?}"
        );
        assert!(
            self.allocated_bytes <= limit.allocated_bytes,
            "{target} allocated too much in total: {self:?}, but the limit is {limit:?}"
        );
    }

    pub(crate) fn assert_time_within(&self, limit: &Self, target: &str) {
        assert!(
            self.time_ns <= limit.time_ns,
            "{target} used too much processor time: {self:?}, but the limit is {limit:?}"
        );
    }
}

/// Runs `work`, and returns its result together with the memory and processor time that it used.
pub(crate) fn measure<T>(work: impl FnOnce() -> T) -> (T, Cost) {
    let mut result = None;
    let start = thread_time();
    let memory = allocation_counter::measure(|| result = Some(work()));
    let cost = Cost {
        peak_bytes: memory.bytes_max,
        allocated_bytes: memory.bytes_total,
        time_ns: u64::try_from((thread_time() - start).as_nanos()).unwrap_or(u64::MAX),
    };
    (result.expect("`measure` calls its closure"), cost)
}

fn thread_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::try_from(time).expect("processor time is not negative")
}
