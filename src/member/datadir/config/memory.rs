//! Chooses the default size of the state's cache from the memory that the process may use.
//!
//! On Linux, a container or a systemd unit limits memory through a control group (cgroup), and the
//! kernel kills a process that exceeds the limit of its own group or of any group above it. The
//! limits of `ulimit -d` and `ulimit -v` make an allocation fail instead, which also ends it.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// The cache takes this fraction of the memory. The rest is for the state's index, which is always
/// in memory, for pending blocks, and for the operating system's own cache.
const MEMORY_PARTS: u64 = 8;
const CACHE_BYTES_MIN: u64 = 8 << 20;
/// A larger cache gains little over the operating system's, and can hold more unwritten pages than
/// a stopping member has time to write.
const CACHE_BYTES_MAX: u64 = 4 << 30;
/// The memory that is assumed if the system does not report any.
const UNKNOWN_MEMORY_BYTES: u64 = 1 << 30;
/// The caches of all members on one machine together take at most this fraction of the memory.
const SHARED_MEMORY_PARTS: u64 = 2;

/// Returns the default size of the cache for each of this many `members` on one machine.
pub fn default_cache_bytes(members: usize) -> u64 {
    let limits = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
    cache_bytes(
        memory_limit_bytes(),
        limits.into_iter().flatten().min(),
        members,
    )
}

/// The members share `memory_bytes`, whereas `ulimit_bytes` applies to each process separately.
fn cache_bytes(memory_bytes: Option<u64>, ulimit_bytes: Option<u64>, members: usize) -> u64 {
    let parts = MEMORY_PARTS.max(SHARED_MEMORY_PARTS * members as u64);
    let of_memory = memory_bytes.unwrap_or(UNKNOWN_MEMORY_BYTES) / parts;
    let of_ulimit = ulimit_bytes.unwrap_or(u64::MAX) / MEMORY_PARTS;
    of_memory
        .min(of_ulimit)
        .clamp(CACHE_BYTES_MIN, CACHE_BYTES_MAX)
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
        cache_bytes(limit_under(root.path()), None, 1) >> 20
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
        assert_eq!(cache_mib(&[]), 128);
        assert_eq!(cache_mib(&container), 32);
        assert_eq!(cache_mib(&unit), 64);
        assert_eq!(cache_mib(&[version_1, (limit_1, "134217728")]), 16);
        assert_eq!(cache_mib(&[version_1, (limit_1, "4096")]), 8);
        assert_eq!(cache_mib(&unlimited_1), 96);
    }

    #[test]
    fn the_cache_grows_with_the_machine_unless_a_ulimit_or_other_members_need_the_memory() {
        for (memory_gib, ulimit_bytes, members, mib) in [
            (16, None, 1, 2048),
            (256, None, 1, 4096),
            (16, Some(512 << 20), 1, 64),
            (16, None, 4, 2048),
            (16, Some(4 << 30), 64, 128),
        ] {
            let bytes = cache_bytes(Some(memory_gib << 30), ulimit_bytes, members);
            assert_eq!(bytes >> 20, mib);
        }
    }
}
