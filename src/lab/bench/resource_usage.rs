//! Reads the processor time, memory and disk usage of the servers from `/proc` and `/metrics`.
//!
//! A value that cannot be read is `None`, so that it is not mistaken for zero.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use consortium_engine_client::Api;
use futures_util::future::join_all;

use super::threads::{self, Threads};
use crate::LedgerTarget;

/// The length of a clock tick in `/proc`. Linux always reports 100 ticks per second to user space.
pub(crate) const TICK_US: f64 = 10_000.0;

/// The positions of two counters in a block device's `stat` file, and their unit on every device.
const READ_SECTORS_FIELD: usize = 2;
const WRITTEN_SECTORS_FIELD: usize = 6;
const SECTOR_BYTES: f64 = 512.0;

/// The processes, directories and HTTP addresses to read from.
#[derive(Default)]
pub(crate) struct Gauge {
    pub(crate) pids: Vec<u32>,
    pub(crate) dirs: Vec<PathBuf>,
    pub(crate) apis: Vec<Api>,
}

/// The counters of all servers at one instant, summed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reading {
    pub(crate) members_us: Option<f64>,
    /// The processor time of the calling thread, on which the clients run.
    pub(crate) own_us: Option<f64>,
    pub(crate) rss_max_mib: Option<f64>,
    /// The bytes that the servers' disk has written and read.
    pub(crate) disk_written_bytes: Option<f64>,
    pub(crate) disk_read_bytes: Option<f64>,
    pub(crate) log_bytes: Option<f64>,
    pub(crate) table_bytes: Option<f64>,
    pub(crate) syncs: Option<f64>,
    pub(crate) hashed_bytes: Option<f64>,
    /// All frames between members, counted once per recipient.
    pub(crate) frames: Option<f64>,
    /// Proposals, votes and acknowledgements, counted once per recipient.
    pub(crate) vote_frames: Option<f64>,
    /// Bytes sent on the peer connections that carry votes.
    pub(crate) vote_bytes: Option<f64>,
    pub(crate) bulk_bytes: Option<f64>,
    /// Responses with a 4xx status.
    pub(crate) refusals: Option<f64>,
    /// The highest block height that any member reports.
    pub(crate) height: Option<f64>,
    pub(crate) regency: Option<f64>,
    pub(crate) threads: Threads,
}

impl Gauge {
    pub(crate) fn of(ledger: &LedgerTarget<'_>) -> Self {
        let known = ledger.local.iter();
        // A recorded process id may be stale, so check that it still belongs to a `start` command.
        let runs = |pid: &u32| {
            let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line.contains("start")
        };

        Self {
            pids: known
                .clone()
                .filter_map(|member| member.pid)
                .filter(runs)
                .collect(),
            dirs: known.map(|member| member.dir.clone()).collect(),
            apis: ledger.apis.clone(),
        }
    }

    pub(crate) async fn read(&self) -> Reading {
        let bytes = |part: fn(&Path) -> bool| {
            let sums = self
                .dirs
                .iter()
                .map(|dir| disk_bytes(&dir.join("data"), part));
            (!self.dirs.is_empty()).then(|| sums.sum::<u64>() as f64)
        };

        let members: Option<Vec<f64>> = self
            .pids
            .iter()
            .map(|pid| processor_us(&format!("/proc/{pid}/stat")))
            .collect();
        let rss = self.pids.iter().filter_map(|pid| rss_max_mib(*pid));
        let texts = self.metrics().await;

        Reading {
            members_us: members
                .filter(|all| !all.is_empty())
                .map(|all| all.iter().sum()),
            own_us: processor_us("/proc/thread-self/stat"),
            rss_max_mib: rss.max_by(f64::total_cmp),
            disk_written_bytes: self.device_bytes(WRITTEN_SECTORS_FIELD),
            disk_read_bytes: self.device_bytes(READ_SECTORS_FIELD),
            log_bytes: sum(&texts, "log_appended_bytes", ""),
            table_bytes: bytes(|path| !is_log(path)),
            syncs: sum(&texts, "fsync", ""),
            hashed_bytes: sum(&texts, "hashed_bytes", ""),
            frames: sum(&texts, "sent_frames", ""),
            vote_frames: sum(&texts, "sent_frames", r#"lane="votes""#),
            vote_bytes: sum(&texts, "sent_bytes", r#"lane="votes""#),
            bulk_bytes: sum(&texts, "sent_bytes", r#"lane="bulk""#),
            refusals: sum(&texts, "api_requests", r#"status="4xx""#),
            height: highest(&texts, "consortium_height"),
            regency: highest(&texts, "consortium_regency"),
            threads: threads::read(&self.pids),
        }
    }

    /// Returns a count of sectors, in bytes, for the device that holds the first server's data.
    ///
    /// This includes other programs. `/proc/PID/io` would not, but it counts the whole cached
    /// region (folio) that a write touches, which can be fifty times what reaches the disk.
    fn device_bytes(&self, field: usize) -> Option<f64> {
        let device = rustix::fs::stat(self.dirs.first()?.as_path()).ok()?.st_dev;
        let major = rustix::fs::major(device);
        let minor = rustix::fs::minor(device);

        let text = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
        let sectors: f64 = text.split_whitespace().nth(field)?.parse().ok()?;
        Some(sectors * SECTOR_BYTES)
    }

    async fn metrics(&self) -> Vec<String> {
        let limit = Duration::from_secs(2);
        let asks = self.apis.iter().map(|api| api.metrics(limit));
        join_all(asks).await.into_iter().flatten().collect()
    }
}

/// Sums a counter over the metrics of all members that responded.
fn sum(texts: &[String], part: &str, label: &str) -> Option<f64> {
    if texts.is_empty() {
        return None;
    }
    texts.iter().map(|text| counted(text, part, label)).sum()
}

/// Returns the highest value of the gauge `name` among the members.
fn highest(texts: &[String], name: &str) -> Option<f64> {
    let lines = texts.iter().flat_map(|text| text.lines());
    let values = lines.filter_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    values.max_by(f64::total_cmp)
}

fn is_log(path: &Path) -> bool {
    path.components().any(|part| part.as_os_str() == "log")
}

/// Returns the user and system time in the `stat` file at `path`.
fn processor_us(path: &str) -> Option<f64> {
    ticks(&fs::read_to_string(path).ok()?).map(|ticks| ticks * TICK_US)
}

/// Returns `utime + stime` from a `stat` line. The process name in parentheses can contain any
/// character.
pub(crate) fn ticks(stat: &str) -> Option<f64> {
    let (_, fields) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let user: f64 = fields.get(11)?.parse().ok()?;
    let system: f64 = fields.get(12)?.parse().ok()?;
    Some(user + system)
}

fn rss_max_mib(pid: u32) -> Option<f64> {
    proc_number(pid, "status", "VmHWM:").map(|kib| kib / 1_024.0)
}

/// Returns the number that follows `name` in the file `/proc/PID/FILE`.
fn proc_number(pid: u32, file: &str, name: &str) -> Option<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Returns the disk space that is allocated to the files under `dir` for which `part` is true.
fn disk_bytes(dir: &Path, part: fn(&Path) -> bool) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let Ok(entries) = fs::read_dir(dir) else {
        return 0;
    };

    let sizes = entries.flatten().map(|entry| {
        let path = entry.path();
        match entry.metadata() {
            Ok(found) if found.is_dir() => disk_bytes(&path, part),
            Ok(found) if part(&path) => found.blocks() * 512,
            // The file may have been deleted since it was listed.
            Ok(_) | Err(_) => 0,
        }
    });
    sizes.sum()
}

/// Sums the matching counters in `text`, which is in the Prometheus format. A counter matches if
/// its name contains `part` and its labels contain `label`.
fn counted(text: &str, part: &str, label: &str) -> Option<f64> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let found = lines.filter_map(|line| {
        let (series, value) = line.rsplit_once(' ')?;
        let name = series.split('{').next()?;
        let is_wanted = name.contains(part) && name.ends_with("_total") && series.contains(label);
        if !is_wanted {
            return None;
        }
        value.parse::<f64>().ok()
    });

    let values: Vec<f64> = found.collect();
    (!values.is_empty()).then(|| values.iter().sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_summed_by_name_and_label() {
        let text = "# TYPE a_sent_bytes counter\n\
            a_sent_bytes_total{member=\"x\",lane=\"votes\"} 3\n\
            a_sent_bytes_total{member=\"y\",lane=\"votes\"} 4\n\
            a_sent_bytes_total{member=\"x\",lane=\"bulk\"} 100\na_height 7\na_height_most 9\n";
        assert_eq!(counted(text, "sent_bytes", r#"lane="votes""#), Some(7.0));
        assert_eq!(counted(text, "sent_bytes", ""), Some(107.0));
        assert_eq!(counted(text, "fsync", ""), None);
        assert_eq!(highest(&[text.to_owned()], "a_height"), Some(7.0));
    }
}
