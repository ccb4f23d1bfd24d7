//! Tells the node where a child panicked. The panic's message is dropped: it may quote a secret.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::sync::Mutex;

use crate::lock;

/// The `FILE:LINE` in a line that a child wrote to its standard error, if it reports a panic.
pub fn panic_location(line: &str) -> Option<&str> {
    let location = line.strip_prefix(PREFIX)?;
    let (file, number) = location.rsplit_once(".rs:")?;
    let is_path = file.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-+".contains(&byte));
    (is_path && location.len() <= LOCATION_BYTES_MAX && number.parse::<u32>().is_ok())
        .then_some(location)
}

/// Makes this process report each location once. The node reads only so much of standard error.
pub(crate) fn install_hook() {
    let reported = Mutex::new(BTreeSet::new());
    std::panic::set_hook(Box::new(move |panic| {
        let Some(location) = panic.location() else { return };
        let (line, mut reported) = (report(location.file(), location.line()), lock(&reported));
        if reported.len() < LOCATIONS_MAX && reported.insert(line.clone()) {
            _ = std::io::stderr().write_all(line.as_bytes());
        }
    }));
}

/// The path starts at the crate's directory. What precedes that depends on the build machine.
fn report(file: &str, line: u32) -> String {
    let parent = file.rsplit_once("/src/").and_then(|(directory, _)| directory.rfind('/'));
    format!("{PREFIX}{}:{line}\n", &file[parent.map_or(0, |slash| slash + 1)..])
}

const PREFIX: &str = "conclave-child panicked at ";
const LOCATIONS_MAX: usize = 16;
const LOCATION_BYTES_MAX: usize = 160;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_source_location_is_accepted() {
        let line = report("/home/a user/.cargo/registry/src/index/redis-1.8.5/src/aio/mod.rs", 7);
        assert_eq!(panic_location(line.trim_end()), Some("redis-1.8.5/src/aio/mod.rs:7"));
        for text in ["a.rs:1: hunter2", "hunter2 a.rs:1", &format!("{}.rs:1", "a".repeat(200))] {
            assert_eq!(panic_location(&format!("{PREFIX}{text}")), None);
        }
    }
}
