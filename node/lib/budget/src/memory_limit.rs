//! Finds how much memory the kernel lets this process and its children use.

use std::path::{Path, PathBuf};

/// The least of the physical memory and the limits of the process's cgroup and its ancestors, in
/// bytes. `None` if none of them can be read.
pub fn memory_limit() -> Option<u64> {
    find(|path| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned())
}

/// `read` returns a file's text, which is empty if the file is missing.
fn find(read: impl Fn(&Path) -> String) -> Option<u64> {
    let [physical, groups, mounts] = ["meminfo", "self/cgroup", "self/mountinfo"]
        .map(|name| read(&Path::new("/proc").join(name)));
    let mut limits = vec![number(&physical, "MemTotal:").map(|kib| kib << 10)];
    for (top, own) in mounts.lines().filter_map(|mount| directories(mount, &groups)) {
        for directory in own.ancestors().take_while(|directory| directory.starts_with(&top)) {
            limits.extend(FILES.map(|(file, key)| number(&read(&directory.join(file)), key)));
        }
    }
    limits.into_iter().flatten().min()
}

/// The mount point and the process's own directory, if `mount` has the memory controller.
fn directories(mount: &str, groups: &str) -> Option<(PathBuf, PathBuf)> {
    let has = |list: &str, name: &str| list.split(',').any(|item| item == name);
    let (location, file_system) = mount.split_once(" - ")?;
    let controller = match Vec::from_iter(file_system.split(' '))[..] {
        ["cgroup2", ..] => "",
        ["cgroup", _, options] if has(options, "memory") => "memory",
        _ => return None,
    };
    let mut groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, group) = groups.find(|(controllers, _)| has(controllers, controller))?;
    let unescape = |path: &str| PathBuf::from(path.replace(r"\040", " ").replace(r"\134", r"\"));
    let mut paths = location.split(' ').skip(3).map(unescape);
    // A container may see its group's full path, but have only that group mounted.
    let (root, top) = (paths.next()?, paths.next()?);
    let own = top.join(Path::new(group).strip_prefix(root).ok()?);
    Some((top, own))
}

/// The number after `key` at the start of a line.
fn number(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

const FILES: [(&str, &str); 4] = [
    // Version 2. Above `memory.high`, the kernel throttles the node together with its children.
    ("memory.max", ""),
    ("memory.high", ""),
    // Version 1. The second includes the ancestors that are not mounted.
    ("memory.limit_in_bytes", ""),
    ("memory.stat", "hierarchical_memory_limit"),
];

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "cgroup cgroup rw,cpu,memory";
    const V2: &str = "cgroup2 cgroup2 rw";

    /// The limit on a machine of 8 KiB, on which the group `root` is mounted at `/cg`.
    fn limit(version: &str, root: &str, groups: &str, files: &[(&str, &str)]) -> u64 {
        let mounts =
            format!("1 0 8:1 / / rw - ext4 sda rw\n2 1 0:9 {root} /cg rw shared:9 - {version}");
        let system = [
            ("/proc/meminfo", "MemTotal:   8 kB\nMemFree:   1 kB\n"),
            ("/proc/self/cgroup", groups),
            ("/proc/self/mountinfo", &mounts),
        ];
        let file = |path: &Path| system.iter().chain(files).find(|it| Path::new(it.0) == path);
        find(|path| file(path).map_or("", |it| it.1).to_owned()).unwrap()
    }

    #[test]
    fn the_lowest_limit_among_the_ancestors_applies() {
        let files = [
            ("/cg/a/b/memory.max", "max\n"),
            ("/cg/a/memory.max", "500\n"),
            ("/cg/a/c/memory.high", "300\n"),
            ("/memory.max", "1\n"),
        ];
        assert_eq!(limit(V2, "/", "0::/a/b", &files), 500);
        assert_eq!(limit(V2, "/", "0::/a/c", &files), 300);
        let files = [("/cg/a/memory.limit_in_bytes", "700\n")];
        assert_eq!(limit(V1, "/", "5:pids:/x\n4:cpu,memory:/a/b\n0::/", &files), 700);
    }

    #[test]
    fn a_container_finds_its_own_group() {
        assert_eq!(limit(V2, "/", "0::/", &[("/cg/memory.max", "600\n")]), 600);
        let files = [("/cg/memory.stat", "rss 1\nhierarchical_memory_limit 400\n")];
        assert_eq!(limit(V1, r"/pod\134x2d1:c", r"4:cpu,memory:/pod\x2d1:c", &files), 400);
        assert_eq!(limit(V1, "/other", "4:cpu,memory:/own", &files), 8192);
    }

    #[test]
    fn without_a_limit_the_physical_memory_applies() {
        let files = [("/cg/memory.limit_in_bytes", "9223372036854771712\n")];
        assert_eq!(limit(V1, "/", "4:cpu,memory:/", &files), 8192);
        assert_eq!(find(|_| String::new()), None);
        assert!(memory_limit().is_some_and(|bytes| bytes > 1 << 20));
    }
}
