//! Chooses the default size of the state's cache from the memory that the process may use.
//!
//! On Linux, a container or a systemd unit limits memory through a control group (cgroup), and the
//! kernel kills a process that exceeds the limit of its own group or of any group above it.

use std::fs;
use std::path::Path;

/// The cache takes this fraction of the memory. The rest is for the state's index, which is always
/// in memory, for pending blocks, and for the operating system's own cache.
const MEMORY_PARTS: u64 = 8;
const CACHE_BYTES_MIN: u64 = 8 << 20;
const CACHE_BYTES_MAX: u64 = 128 << 20;

/// Returns the default size of the cache for this process.
pub(super) fn default_cache_bytes() -> u64 {
    cache_bytes_under(Path::new("/"))
}

/// Like [`default_cache_bytes`], with `/proc` and `/sys` below `root`.
fn cache_bytes_under(root: &Path) -> u64 {
    let share = limit_under(root).unwrap_or(u64::MAX) / MEMORY_PARTS;
    share.clamp(CACHE_BYTES_MIN, CACHE_BYTES_MAX)
}

/// Returns the memory that this process may use, if that is known.
pub fn memory_limit_bytes() -> Option<u64> {
    limit_under(Path::new("/"))
}

fn limit_under(root: &Path) -> Option<u64> {
    let limits = group_limits(root).into_iter().chain(machine_bytes(root));
    limits.min()
}

fn machine_bytes(root: &Path) -> Option<u64> {
    let text = fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    kib.checked_mul(1024)
}

/// Returns the memory limits of the process's control groups and of their ancestors.
fn group_limits(root: &Path) -> Vec<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();

    let mut limits = Vec::new();
    for line in groups.lines() {
        let (mount, names, group) = match Vec::from_iter(line.splitn(3, ':'))[..] {
            // Version 2 has a single hierarchy, whose line names no controllers.
            [_, "", group] => ("sys/fs/cgroup", &["memory.max", "memory.high"][..], group),
            [_, controllers, group] if controllers.split(',').any(|name| name == "memory") => {
                let names = &["memory.limit_in_bytes"][..];
                ("sys/fs/cgroup/memory", names, group)
            }
            _ => continue,
        };

        // In a container, the mount may start at our own group although the path is the host's.
        // The last ancestor is the mount itself, so that case is covered too.
        for ancestor in Path::new(group.trim_start_matches('/')).ancestors() {
            let dir = root.join(mount).join(ancestor);
            limits.extend(names.iter().filter_map(|name| read_limit(&dir.join(name))));
        }
    }

    limits
}

/// Returns `None` if the file is missing or says `max`.
fn read_limit(path: &Path) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUPS: &str = "proc/self/cgroup";

    fn cache_mib(files: &[(&str, &str)]) -> u64 {
        let root = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            fs::write(path, format!("{text}\n")).expect("written");
        }
        cache_bytes_under(root.path()) >> 20
    }

    #[test]
    fn the_cache_takes_an_eighth_of_the_lowest_limit() {
        let machine = ("proc/meminfo", "MemTotal:  786432 kB\nMemFree:  1 kB");
        let container = [(GROUPS, "0::/"), ("sys/fs/cgroup/memory.max", "268435456")];
        let unit = [
            (GROUPS, "0::/a.slice/b.service"),
            ("sys/fs/cgroup/a.slice/b.service/memory.max", "max"),
            ("sys/fs/cgroup/a.slice/memory.high", "536870912"),
            machine,
        ];
        let version_1 = (GROUPS, "5:cpu,cpuacct:/other\n4:memory:/docker/abc\n0::/");
        let limit_1 = "sys/fs/cgroup/memory/memory.limit_in_bytes";
        let unlimited_1 = [version_1, (limit_1, "9223372036854771712"), machine];
        assert_eq!(cache_mib(&[]), CACHE_BYTES_MAX >> 20);
        assert_eq!(cache_mib(&container), 32);
        assert_eq!(cache_mib(&unit), 64);
        assert_eq!(cache_mib(&[version_1, (limit_1, "134217728")]), 16);
        assert_eq!(cache_mib(&[version_1, (limit_1, "4096")]), 8);
        assert_eq!(cache_mib(&unlimited_1), 96);
    }
}
