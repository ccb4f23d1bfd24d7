//! CPU time and memory of processes, from `/proc`.

use anyhow::Context;

/// The user and system CPU seconds of these processes together.
pub(crate) fn cpu_seconds(pids: &[u32]) -> anyhow::Result<f64> {
    let ticks = rustix::param::clock_ticks_per_second() as f64;
    let mut total = 0.0;
    for pid in pids {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
        // The command name, in parentheses, may contain spaces.
        let rest = stat.rsplit_once(')').context("/proc stat")?.1;
        let fields: Vec<_> = rest.split_whitespace().collect();
        let field = |i: usize| fields.get(i).and_then(|f| f.parse::<f64>().ok()).unwrap_or(0.0);
        total += (field(UTIME) + field(STIME)) / ticks;
    }
    Ok(total)
}

/// CPU seconds since boot, summed over all cores.
#[derive(Clone, Copy)]
pub(crate) struct MachineTime {
    pub(crate) all: f64,
    /// Neither idle nor waiting for I/O. This includes time stolen by the hypervisor.
    pub(crate) busy: f64,
}

impl MachineTime {
    pub(crate) fn now() -> anyhow::Result<Self> {
        let stat = std::fs::read_to_string("/proc/stat")?;
        let ticks = stat.split_whitespace().skip(1).take(8).map(str::parse);
        let ticks: Vec<f64> = ticks.collect::<Result<_, _>>()?;
        let [user, nice, system, idle, iowait, irq, softirq, steal] = ticks[..] else {
            anyhow::bail!("/proc/stat has too few numbers");
        };
        let per_second = rustix::param::clock_ticks_per_second() as f64;
        let busy = (user + nice + system + irq + softirq + steal) / per_second;
        Ok(Self { all: busy + (idle + iowait) / per_second, busy })
    }
}

/// A process's memory use in MiB.
#[derive(Clone, Copy)]
pub(crate) struct Memory {
    pub(crate) resident: f64,
    /// Excludes mapped files, whose pages the kernel can reclaim at any time.
    pub(crate) anonymous: f64,
}

impl Memory {
    pub(crate) fn of(pid: u32) -> anyhow::Result<Self> {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let mib = |name| field_kib(&status, name).map(|kib| kib as f64 / 1024.0).context(name);
        Ok(Self { resident: mib("VmRSS:")?, anonymous: mib("RssAnon:")? })
    }
}

/// A field of `/proc/PID/status`, in KiB.
pub(crate) fn field_kib(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Indices of the fields after the command name. `man 5 proc` numbers them 14 and 15.
const UTIME: usize = 11;
const STIME: usize = 12;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_field_is_parsed() {
        let status = "Name:\tx\nVmHWM:\t   60000 kB\nRssAnon:\t   12345 kB\n";
        assert_eq!(field_kib(status, "RssAnon:"), Some(12_345));
        assert_eq!(field_kib(status, "VmRSS:"), None);
    }
}
