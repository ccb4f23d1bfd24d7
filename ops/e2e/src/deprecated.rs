//! Released items that have a replacement.

use std::process::Command;

/// Sends a signal, such as `KILL`, to a process. A process that has exited is ignored.
#[deprecated = "use `conclave_testkit::signal`"]
pub fn signal(pid: u32, name: &str) {
    let _ = Command::new("sh").args(["-c", &format!("kill -s {name} {pid}")]).output();
}
