//! Limits the time and memory that an input may cost for each of its bytes.
//!
//! A small request that makes a member allocate or compute a lot is as harmful as a crash, and
//! libFuzzer's own limits are absolute, so they miss it on short inputs. Three costs are measured
//! on the current thread: the peak of live heap memory, the sum of all allocations (which exposes
//! repeated copying and is the same on every run), and processor time (which exposes repeated
//! hashing and searching, and unlike clock time does not grow when the machine is busy).

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// An amount of each measured resource.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    pub(crate) peak_bytes: u64,
    pub(crate) allocated_bytes: u64,
    pub(crate) time_ns: u64,
}

/// What a target may spend. The times are for the instrumented build, which is 10 to 100 times
/// slower than a release build.
pub(crate) struct Budget {
    /// Covers the target's own setup, and buffers of a fixed size.
    pub(crate) fixed: Cost,
    pub(crate) per_byte: Cost,
}

/// Costs that an input is known to cause beyond its length.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Allowance {
    /// Bytes that the target generated from the input, for example by repeating an operation. A
    /// sender would have to transmit them, so they are budgeted like input bytes.
    pub(crate) generated_bytes: u64,
    /// Bytes of stored values that operations may copy or hash without paying for them. They raise
    /// the limits on time and on the sum of allocations, but not the limit on the peak.
    pub(crate) reread_bytes: u64,
}

/// A stored value is copied at most this often when it is read and written again: once for each
/// layer between the tree's page and the operation.
const COPIES_PER_REREAD_BYTE: u64 = 16;

/// The time to copy and hash one byte of a stored value.
const TIME_PER_REREAD_BYTE_NS: u64 = 200;

impl Budget {
    /// The budget of a parser that keeps no state and checks no signatures. The memory per byte is
    /// what a `serde_json::Value` needs for its densest input, an array of one-entry objects.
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

/// Runs `work`, and returns its result with what it cost.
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
