//! Measures the memory of a process that the kernel cannot reclaim.

/// The anonymous and shared memory of `/proc/PROCESS`; 0 if it has ended. A program's copy in shared
/// memory serves all its processes, so `program_bytes` are not counted.
pub(crate) fn bytes(process: impl std::fmt::Display, program_bytes: u64) -> u64 {
    // Unlike `smaps`, this file stays readable when the process is not dumpable.
    let status = std::fs::read(format!("/proc/{process}/status")).unwrap_or_default();
    parse(&String::from_utf8_lossy(&status), program_bytes)
}

fn parse(status: &str, program_bytes: u64) -> u64 {
    let field = |name: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(name))?;
        value.split_whitespace().next()?.parse().ok().map(|kib: u64| kib << 10)
    };
    let shared = field("RssShmem:").unwrap_or(0).saturating_sub(program_bytes);
    field("RssAnon:").or_else(|| field("VmRSS:")).unwrap_or(0) + shared
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_the_program_are_not_counted() {
        let status = "Name:\tRssAnon: 0\nVmRSS:\t 70 kB\nRssAnon:\t 10 kB\nRssShmem:\t 20 kB\n";
        assert_eq!([5, 50].map(|kib| parse(status, kib << 10) >> 10), [25, 10]);
        assert!(bytes("self", 0) > 0);
    }
}
