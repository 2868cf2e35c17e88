//! The memory and the processors that this process may use, by its control groups.
//!
//! The files are those of cgroups(7), in versions 1 and 2. A system without them has no known limits.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// What the machine and the control groups of this process allow.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ResourceLimits {
    /// The lowest limit of a control group, or else the memory of the machine.
    pub memory_bytes: Option<u64>,
    /// The lowest quota of processor time, in cores.
    pub cores: Option<f64>,
}

impl ResourceLimits {
    pub fn of_process() -> Self {
        Self::below(Path::new("/"))
    }

    fn below(root: &Path) -> Self {
        let of_groups = groups(root, "memory").into_iter().map(|dir| memory_bytes(&dir));
        // The first line is `MemTotal:`, in KiB.
        let of_machine =
            number(&root.join("proc/meminfo"), 1).map(|kibibytes| kibibytes.saturating_mul(1 << 10));
        Self {
            memory_bytes: of_groups.chain([of_machine]).flatten().min(),
            cores: groups(root, "cpu").iter().filter_map(|dir| cores(dir)).min_by(f64::total_cmp),
        }
    }
}

fn memory_bytes(dir: &Path) -> Option<u64> {
    let own = ["memory.max", "memory.high", "memory.limit_in_bytes"].map(|file| number(&dir.join(file), 0));
    // A container cannot see the groups above its own. Only version 1 reports their limit.
    let statistics = read_to_string(dir.join("memory.stat")).unwrap_or_default();
    let inherited =
        statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok());
    own.into_iter().chain([inherited]).flatten().min()
}

fn cores(dir: &Path) -> Option<f64> {
    let quota = number(&dir.join("cpu.max"), 0).or_else(|| number(&dir.join("cpu.cfs_quota_us"), 0))?;
    let period = number(&dir.join("cpu.max"), 1).or_else(|| number(&dir.join("cpu.cfs_period_us"), 0))?;
    Some(quota as f64 / period as f64)
}

/// One word of a file. `max` and `-1`, which mean no limit, give `None`.
fn number(file: &Path, index: usize) -> Option<u64> {
    read_to_string(file).ok()?.split_whitespace().nth(index)?.parse().ok().filter(|number| *number > 0)
}

/// The directories of the process's group for a controller, and of the groups above it, whose limits apply too.
fn groups(root: &Path, controller: &str) -> Vec<PathBuf> {
    let read =
        |file| String::from_utf8_lossy(&std::fs::read(root.join(file)).unwrap_or_default()).into_owned();
    let memberships = read("proc/self/cgroup");
    let has_controller = |list: &str| list.split(',').any(|name| name == controller);
    let of_mount = |line: &str| {
        // proc_pid_mountinfo(5): the fourth and fifth fields are the mounted directory and its place.
        let (mount, file_system) = line.split_once(" - ")?;
        let [_, _, _, mounted, place, ..] = mount.split(' ').collect::<Vec<_>>()[..] else { return None };
        let is_unified = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => true,
            ["cgroup", _, options] if has_controller(options) => false,
            _ => return None,
        };
        let mut own = memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let (_, group) =
            own.find(|(list, _)| if is_unified { list.is_empty() } else { has_controller(list) })?;
        // The names of systemd's groups can have a backslash, which only the list of mounts escapes.
        let inside = Path::new(group).strip_prefix(mounted.replace(r"\134", r"\")).ok()?;
        let top = root.join(place.trim_start_matches('/'));
        Some(inside.ancestors().map(|group| top.join(group)).collect::<Vec<_>>())
    };
    read("proc/self/mountinfo").lines().filter_map(of_mount).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: (&str, &str) = ("proc/meminfo", "MemTotal:        8388608 kB\nMemFree: 5 kB\n");

    fn limits(files: &[(&str, &str)]) -> (Option<u64>, Option<f64>) {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let limits = ResourceLimits::below(root.path());
        (limits.memory_bytes.map(|bytes| bytes >> 20), limits.cores)
    }

    #[test]
    fn the_lowest_limit_above_the_process_counts_in_version_2() {
        let found = limits(&[
            MACHINE,
            ("proc/self/cgroup", "0::/pod/node\n"),
            ("proc/self/mountinfo", "30 24 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n"),
            ("sys/fs/cgroup/other/memory.max", "1048576\n"),
            ("sys/fs/cgroup/pod/memory.max", "268435456\n"),
            ("sys/fs/cgroup/pod/cpu.max", "max 100000\n"),
            ("sys/fs/cgroup/pod/node/memory.max", "max\n"),
            ("sys/fs/cgroup/pod/node/cpu.max", "20000 100000\n"),
        ]);
        assert_eq!(found, (Some(256), Some(0.2)));
    }

    #[test]
    fn the_limit_of_a_hidden_parent_counts_in_version_1() {
        let found = limits(&[
            MACHINE,
            ("proc/self/cgroup", "4:memory:/task/a\n"),
            ("proc/self/mountinfo", "1 0 0:1 /task/a /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("sys/fs/cgroup/memory/memory.stat", "rss 4096\nhierarchical_memory_limit 268435456\n"),
        ]);
        assert_eq!(found, (Some(256), None));
    }

    #[test]
    fn a_container_of_version_1_has_its_own_group_mounted() {
        let mounts = "1 0 0:1 /docker/a /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n\
                      2 0 0:2 /docker/a /sys/fs/cgroup/cpu,cpuacct ro - cgroup cgroup rw,cpu,cpuacct\n";
        let with = |memory, quota| {
            limits(&[
                MACHINE,
                ("proc/self/cgroup", "5:cpuset:/\n4:memory:/docker/a\n2:cpu,cpuacct:/docker/a\n0::/\n"),
                ("proc/self/mountinfo", mounts),
                ("sys/fs/cgroup/memory/memory.limit_in_bytes", memory),
                ("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us", quota),
                ("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_period_us", "100000\n"),
            ])
        };
        assert_eq!(with("134217728\n", "150000\n"), (Some(128), Some(1.5)));
        assert_eq!(with("9223372036854771712\n", "-1\n"), (Some(8_192), None));
        assert_eq!(limits(&[]), (None, None));
    }
}
