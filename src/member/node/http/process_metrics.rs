//! The `process_*` metrics that Prometheus's client libraries export and that dashboards expect.
//!
//! The values come from `/proc` (see proc(5)) and from the resource limits. A value that cannot be
//! read, or a limit that is not set, is omitted.

use std::{fmt, fs};

use prometheus_client::encoding::text::{encode, encode_registry};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

/// Appends the metrics in `registry` and those of this process to `text`, as a complete document.
///
/// # Errors
///
/// Fails if the encoder of a metric fails.
pub fn encode_with_process(text: &mut String, registry: &Registry) -> fmt::Result {
    encode_registry(text, registry)?;
    encode(text, &of_process())
}

/// The fields of `/proc/self/stat` that are exported.
struct Stat {
    cpu_seconds: f64,
    threads: u64,
    started_after_boot_seconds: u64,
    virtual_bytes: u64,
    resident_bytes: u64,
}

impl Stat {
    fn read() -> Option<Self> {
        let text = fs::read_to_string("/proc/self/stat").ok()?;
        // The second field is the program's name in parentheses, which may contain any character.
        let fields: Vec<&str> = text.rsplit_once(") ")?.1.split(' ').collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        let ticks = clock_ticks_per_second();

        Some(Self {
            cpu_seconds: (field(14)? + field(15)?) as f64 / ticks as f64,
            threads: field(20)?,
            started_after_boot_seconds: field(22)?.checked_div(ticks)?,
            virtual_bytes: field(23)?,
            resident_bytes: field(24)? * page_size() as u64,
        })
    }

    fn start_time_seconds(&self) -> Option<u64> {
        let text = fs::read_to_string("/proc/stat").ok()?;
        let boot = text.lines().find_map(|line| line.strip_prefix("btime "))?;
        Some(boot.parse::<u64>().ok()? + self.started_after_boot_seconds)
    }
}

fn of_process() -> Registry {
    let mut registry = Registry::with_prefix("process");
    let Some(stat) = Stat::read() else {
        return registry;
    };

    let help = "processor time in user and system mode, in seconds";
    registry.register("cpu_seconds", help, ConstCounter::new(stat.cpu_seconds));

    let open = fs::read_dir("/proc/self/fd").map(|files| files.count() as u64);
    for (name, help, value) in [
        ("open_fds", "number of open file descriptors", open.ok()),
        (
            "max_fds",
            "limit on open file descriptors",
            getrlimit(Resource::Nofile).current,
        ),
        (
            "resident_memory_bytes",
            "resident memory in bytes",
            Some(stat.resident_bytes),
        ),
        (
            "virtual_memory_bytes",
            "virtual memory in bytes",
            Some(stat.virtual_bytes),
        ),
        (
            "virtual_memory_max_bytes",
            "limit on virtual memory in bytes",
            getrlimit(Resource::As).current,
        ),
        (
            "start_time_seconds",
            "start time of the process, in seconds since 1970",
            stat.start_time_seconds(),
        ),
        ("threads", "number of threads", Some(stat.threads)),
    ] {
        if let Some(value) = value {
            registry.register(name, help, ConstGauge::new(value));
        }
    }
    registry
}
