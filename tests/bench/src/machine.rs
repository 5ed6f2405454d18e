//! Processor time and memory of processes, and the load of the machine.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::figures::real;

/// The resources used by a server's processes, including their children.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct ResourceUsage {
    /// Processor time in seconds.
    pub(crate) cpu: f64,
    /// Current memory in KiB.
    pub(crate) resident: u64,
    /// The part of it that is no page of a file, such as the program.
    pub(crate) private: u64,
    /// Peak memory in KiB since the last reset.
    pub(crate) peak: u64,
}

/// The resources of a process and all its descendants.
pub(crate) fn used(pid: u32) -> Result<ResourceUsage> {
    let mut all = ResourceUsage::default();
    for pid in tree(pid) {
        let Ok(stat) = fs::read_to_string(format!("/proc/{pid}/stat")) else {
            // The process has just ended, and its parent has its time.
            continue;
        };
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        all.cpu += seconds(&stat).with_context(|| format!("/proc/{pid}/stat"))?;
        all.resident += kib(&status, "VmRSS:");
        all.private += kib(&status, "RssAnon:");
        all.peak += kib(&status, "VmHWM:");
    }
    Ok(all)
}

/// Resets the peak memory to the current value.
pub(crate) fn forget_peak(pid: u32) {
    for pid in tree(pid) {
        // This works only for processes of the same user; for others the peak counts from their start.
        let _refused = fs::write(format!("/proc/{pid}/clear_refs"), "5");
    }
}

fn tree(pid: u32) -> Vec<u32> {
    let mut all = vec![pid];
    let mut next = 0;
    while let Some(pid) = all.get(next) {
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
        let children = children.unwrap_or_default();
        all.extend(
            children
                .split_whitespace()
                .filter_map(|child| child.parse::<u32>().ok()),
        );
        next += 1;
    }
    all
}

/// utime, stime, and those of reaped children: fields 14 to 17 (proc(5)).
fn seconds(stat: &str) -> Option<f64> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let ticks = after_name.split_whitespace().skip(11).take(4);
    let ticks: Vec<u64> = ticks.filter_map(|field| field.parse().ok()).collect();
    let ticks = (ticks.len() == 4).then(|| ticks.iter().sum())?;
    Some(real(ticks) / real(rustix::param::clock_ticks_per_second()))
}

fn kib(status: &str, key: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(key));
    let number = line.and_then(|rest| rest.split_whitespace().next());
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Seconds in which the processors were busy or stolen by the host, since the start of the machine.
pub(crate) fn busy() -> Result<f64> {
    let stat = fs::read_to_string("/proc/stat").context("/proc/stat")?;
    let line = stat.lines().next().unwrap_or_default();
    let ticks: Vec<u64> = line
        .split_whitespace()
        .skip(1)
        .filter_map(|field| field.parse().ok())
        .collect();
    // user, nice, system, (idle, iowait), irq, softirq, steal
    let busy: u64 = [0, 1, 2, 5, 6, 7]
        .iter()
        .filter_map(|at| ticks.get(*at))
        .sum();
    Ok(real(busy) / real(rustix::param::clock_ticks_per_second()))
}

pub(crate) fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Drops the page cache, and returns whether that was possible.
pub(crate) fn drop_caches() -> bool {
    rustix::fs::sync();
    fs::write("/proc/sys/vm/drop_caches", "3").is_ok()
}

/// Uses and frees twice this much memory. A hypervisor may have taken back free memory: its first use then costs more
/// than a push, and only the first server of a round would pay for it.
pub(crate) fn touch_memory(bytes: u64) -> Result<()> {
    std::hint::black_box(vec![1_u8; usize::try_from(2 * bytes)?]);
    Ok(())
}

/// Allows as many open files as the hard limit does, also for the servers.
pub(crate) fn raise_open_files() -> Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    Ok(setrlimit(Resource::Nofile, limit)?)
}

/// The connections that a server keeps open: it reserves a file for each, and some for itself.
pub(crate) fn most_connections() -> usize {
    let files = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    usize::try_from(files.saturating_sub(80) / 2).unwrap_or(usize::MAX)
}

/// One line about the machine.
pub(crate) fn description() -> String {
    let model = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = model
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or("an unknown processor", |(_, name)| name);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!("{} x {model}, Linux {}", processors(), kernel.trim())
}

/// Whether a program is installed.
pub(crate) fn is_installed(program: &str) -> bool {
    if program.contains('/') {
        return Path::new(program).is_file();
    }
    search_path()
        .split(':')
        .any(|directory| Path::new(directory).join(program).is_file())
}

/// `PATH` with the `sbin` directories, which some shells omit.
pub(crate) fn search_path() -> String {
    let path = std::env::var_os("PATH").unwrap_or_default();
    format!("{}:/usr/local/sbin:/usr/sbin:/sbin", path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_is_read_after_a_name_with_parentheses() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 150 50 25 25 20 0 1 0 5 6 7";
        let ticks = real(rustix::param::clock_ticks_per_second());
        assert_eq!(seconds(stat), Some(250.0 / ticks));
        assert_eq!(seconds("7 (a) S 1"), None);
    }

    #[test]
    fn this_process_uses_memory() {
        let used = used(std::process::id()).unwrap();
        assert!(used.resident > 0 && used.peak >= used.resident, "{used:?}");
        assert!(busy().unwrap() > 0.0);
    }
}
