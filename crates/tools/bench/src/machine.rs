//! Statistics of the system and its processes.

use std::process::Command;
use std::{fs, panic, thread};

use anyhow::{Context, ensure};

/// How long a tick of the kernel's accounts of CPU time is.
const TICK_SECONDS: f64 = 0.01;

/// The CPU time of processes so far, in seconds, user and system.
pub(crate) fn cpu_of(pids: &[u32]) -> anyhow::Result<f64> {
    pids.iter().map(|pid| Ok(stat(&pid.to_string(), 14)? + stat(&pid.to_string(), 15)?)).sum()
}

/// Like [`cpu_of`], for amounts of a few ticks. It leaves out threads that have ended.
pub(crate) fn exact_cpu_of(pid: u32) -> anyhow::Result<f64> {
    let mut nanoseconds = 0.0;
    for entry in fs::read_dir(format!("/proc/{pid}/task"))? {
        let Ok(text) = fs::read_to_string(entry?.path().join("schedstat")) else { continue };
        nanoseconds += text.split(' ').next().unwrap_or_default().parse::<f64>()?;
    }
    anyhow::ensure!(nanoseconds > 0.0, "this kernel has no /proc/PID/schedstat");
    Ok(nanoseconds / 1e9)
}

/// Like [`cpu_of`], for the threads whose names contain `name`.
pub(crate) fn cpu_of_threads(pids: &[u32], name: &str) -> anyhow::Result<f64> {
    let mut sum = 0.0;
    for pid in pids {
        for entry in fs::read_dir(format!("/proc/{pid}/task"))? {
            let thread = format!("{pid}/task/{}", entry?.file_name().to_string_lossy());
            // Other threads may end meanwhile.
            if fs::read_to_string(format!("/proc/{thread}/comm")).is_ok_and(|found| found.contains(name)) {
                sum += stat(&thread, 14)? + stat(&thread, 15)?;
            }
        }
    }
    Ok(sum)
}

/// The CPU time of all child processes that have ended, in seconds.
pub(crate) fn cpu_of_ended_children() -> anyhow::Result<f64> {
    Ok(stat("self", 16)? + stat("self", 17)?)
}

/// A field of `/proc/PID/stat` that counts ticks, numbered as its manual page does, in seconds.
fn stat(pid: &str, field: usize) -> anyhow::Result<f64> {
    let path = format!("/proc/{pid}/stat");
    let text = fs::read_to_string(&path).with_context(|| path.clone())?;
    // The program's name may hold blanks and parentheses; what follows the last one is field 3.
    let fields = text.rsplit_once(')').map_or("", |(_, rest)| rest);
    let ticks = fields.split_whitespace().nth(field - 3).and_then(|field| field.parse::<f64>().ok());
    Ok(ticks.with_context(|| format!("{path} has no field {field}"))? * TICK_SECONDS)
}

/// The time for which the machine's processors were busy so far, summed, in seconds.
pub(crate) fn busy() -> anyhow::Result<f64> {
    let ticks = processor_ticks()?;
    let idle: f64 = ticks.iter().skip(3).take(2).sum();
    Ok((ticks.iter().take(8).sum::<f64>() - idle) * TICK_SECONDS)
}

/// The time for which the host of a virtual machine has kept its processors waiting so far, summed, in seconds.
pub(crate) fn stolen() -> anyhow::Result<f64> {
    Ok(processor_ticks()?.get(7).context("/proc/stat has no steal time")? * TICK_SECONDS)
}

/// The ticks of all processors, in the order of `proc_stat(5)`: user, nice, system, idle, iowait, irq, softirq, steal.
fn processor_ticks() -> anyhow::Result<Vec<f64>> {
    let text = fs::read_to_string("/proc/stat").context("/proc/stat")?;
    let line = text.lines().next().unwrap_or_default();
    Ok(line.split_whitespace().skip(1).filter_map(|field| field.parse().ok()).collect())
}

/// A size of `/proc/PID/status` in KiB, such as `VmRSS` or `VmHWM`, summed over processes.
pub(crate) fn memory_kib(pids: &[u32], what: &str) -> anyhow::Result<f64> {
    let of = |pid: &u32| {
        let text = fs::read_to_string(format!("/proc/{pid}/status")).with_context(|| pid.to_string())?;
        let line = text.lines().find_map(|line| line.strip_prefix(what)?.strip_prefix(':'));
        let size = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        size.with_context(|| format!("/proc/{pid}/status has no {what}"))
    };
    pids.iter().map(of).sum()
}

/// An amount of memory of `/proc/meminfo`, in KiB.
pub(crate) fn meminfo_kib(name: &str) -> anyhow::Result<u64> {
    let text = fs::read_to_string("/proc/meminfo").context("/proc/meminfo")?;
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse().ok());
    kib.with_context(|| format!("/proc/meminfo has no {name}"))
}

pub(crate) fn processor_name() -> anyhow::Result<String> {
    let text = fs::read_to_string("/proc/cpuinfo").context("/proc/cpuinfo")?;
    let name = text.lines().find_map(|line| Some(line.strip_prefix("model name")?.split_once(':')?.1));
    // The kernel names no model on ARM.
    Ok(name.map_or(std::env::consts::ARCH, str::trim).to_owned())
}

/// The memory of all TCP sockets, in all network namespaces.
pub(crate) fn tcp_buffer_bytes() -> anyhow::Result<f64> {
    let text = fs::read_to_string("/proc/net/sockstat").context("/proc/net/sockstat")?;
    let pages =
        text.lines().find_map(|line| line.strip_prefix("TCP:")?.split_once(" mem ")?.1.parse::<f64>().ok());
    let page_size = Command::new("getconf").arg("PAGESIZE").output().context("getconf")?.stdout;
    let page_size: f64 = String::from_utf8(page_size)?.trim().parse()?;
    Ok(pages.context("/proc/net/sockstat has no memory of TCP")? * page_size)
}

/// Runs `work` in a thread that gets only the time that nothing else wants. So do the threads and programs it starts.
pub(crate) fn in_idle_time<T: Send>(work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    let lowered = || {
        let path = fs::read_link("/proc/thread-self").context("/proc/thread-self")?;
        let thread = path.file_name().context("no id of this thread")?;
        let status =
            Command::new("chrt").args(["--idle", "--pid", "0"]).arg(thread).status().context("chrt")?;
        ensure!(status.success(), "chrt: {status}");
        work()
    };
    thread::scope(|scope| scope.spawn(lowered).join()).unwrap_or_else(|panic| panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_used_something() {
        let this = [std::process::id()];
        assert!(cpu_of(&this).unwrap() >= 0.0 && cpu_of_ended_children().unwrap() >= 0.0);
        assert!(busy().unwrap() > 0.0);
        assert!(memory_kib(&this, "VmRSS").unwrap() > 1000.0);
    }
}
