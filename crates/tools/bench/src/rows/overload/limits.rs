//! The limits of a container, by control groups of either version.
//!
//! The files are described in Linux's `Documentation`: `admin-guide/cgroup-v2.rst`, `admin-guide/cgroup-v1/memory.rst`
//! and `scheduler/sched-bwc.rst`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// The kernel's default, which Docker and Kubernetes keep.
const PERIOD_MICROS: f64 = 100_000.0;

/// The control groups of one node. Its processes must have ended before this is dropped.
pub(super) struct Container {
    cpu: Group,
    memory: Group,
}

impl Container {
    pub(super) fn new(node: u16) -> anyhow::Result<Self> {
        let name = format!("klamm-bench-{}-{node}", std::process::id());
        Self::below(Path::new("/sys/fs/cgroup"), &fs::read_to_string("/proc/self/cgroup")?, &name)
    }

    fn below(root: &Path, own_groups: &str, name: &str) -> anyhow::Result<Self> {
        let group = |controller| Group::create(root, own_groups, controller, name);
        Ok(Self { cpu: group("cpu")?, memory: group("memory")? })
    }

    /// The files to which the id of a process is written to move it here.
    pub(super) fn process_lists(&self) -> [PathBuf; 2] {
        [&self.cpu, &self.memory].map(|group| group.path.join("cgroup.procs"))
    }

    pub(super) fn limit_cores(&self, cores: Option<f64>) -> anyhow::Result<()> {
        let quota = cores.map(|cores| format!("{:.0}", cores * PERIOD_MICROS));
        let (file, unlimited) = if self.cpu.is_v2 { ("cpu.max", "max") } else { ("cpu.cfs_quota_us", "-1") };
        self.cpu.write(file, quota.as_deref().unwrap_or(unlimited))
    }

    pub(super) fn limit_memory(&self, mib: u64) -> anyhow::Result<()> {
        let (limit, swap) = match self.memory.is_v2 {
            true => ("memory.max", "memory.swap.max"),
            false => ("memory.limit_in_bytes", "memory.swappiness"),
        };
        if self.memory.path.join(swap).exists() {
            self.memory.write(swap, "0")?;
        }
        self.memory.write(limit, &(mib << 20).to_string())
    }

    pub(super) fn kills_for_memory(&self) -> anyhow::Result<u32> {
        let file = if self.memory.is_v2 { "memory.events" } else { "memory.oom_control" };
        let text = fs::read_to_string(self.memory.path.join(file)).context(file)?;
        let count = text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok());
        count.with_context(|| format!("{file} has no oom_kill"))
    }
}

struct Group {
    path: PathBuf,
    is_v2: bool,
}

impl Group {
    fn create(root: &Path, own_groups: &str, controller: &str, name: &str) -> anyhow::Result<Self> {
        let own = |wanted: &str| {
            let mut groups = own_groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
            groups.find(|(names, _)| names.split(',').any(|name| name == wanted)).map(|(_, path)| path)
        };
        let group = if let Some(own) = own(controller) {
            Self { path: root.join(controller).join(own).join(name), is_v2: false }
        } else {
            // In version 2, a group with processes cannot pass controllers on, and a process has only one group.
            let passes_both_on = |group: &&Path| {
                let passed = fs::read_to_string(group.join("cgroup.subtree_control")).unwrap_or_default();
                passed.split_whitespace().filter(|name| matches!(*name, "cpu" | "memory")).count() == 2
            };
            let own = root.join(own("").context("this process is in no control group")?);
            let parent = own.ancestors().find(passes_both_on);
            let parent =
                parent.context("no control group has cpu and memory in its cgroup.subtree_control")?;
            Self { path: parent.join(name), is_v2: true }
        };
        fs::create_dir_all(&group.path).with_context(|| format!("create {}", group.path.display()))?;
        Ok(group)
    }

    fn write(&self, file: &str, value: &str) -> anyhow::Result<()> {
        fs::write(self.path.join(file), value).with_context(|| format!("write {value} to {file}"))
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // In version 2, both controllers have the same directory, so the second call fails.
        drop(fs::remove_dir(&self.path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_go_to_the_files_of_each_version() {
        let v1 = ["cpu/node/cpu.cfs_quota_us", "memory/a/b/node/memory.limit_in_bytes"];
        let v2 = ["a/node/cpu.max", "a/node/memory.max"];
        for (own, files) in [("3:cpuset:/x\n2:memory:/a/b\n1:cpu,cpuacct:/\n0::/\n", v1), ("0::/a/b/c\n", v2)]
        {
            let root = tempfile::tempdir().unwrap();
            fs::create_dir_all(root.path().join("a/b/c")).unwrap();
            fs::write(root.path().join("a/cgroup.subtree_control"), "cpu memory pids\n").unwrap();
            fs::write(root.path().join("a/b/cgroup.subtree_control"), "cpuset memory\n").unwrap();
            let container = Container::below(root.path(), own, "node").unwrap();
            container.limit_cores(Some(0.2)).unwrap();
            container.limit_memory(1).unwrap();
            let written = files.map(|file| fs::read_to_string(root.path().join(file)).unwrap());
            assert_eq!(written, ["20000", "1048576"]);
        }
    }
}
