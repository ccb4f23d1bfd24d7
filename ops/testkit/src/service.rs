//! Servers that live as long as a test.

use std::fs::File;
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::{Watchdog, parent_of, wait_for};

/// A server in a process group of its own. Dropping it kills the group, and fails the test if the
/// server logged a panic or exited without a [signal](Self::signal).
pub struct Service {
    child: Child,
    watchdog: Watchdog,
}

impl Service {
    /// Starts `command` with its output in `log`, and waits until it listens on loopback `port`.
    ///
    /// # Panics
    /// With the log, if the server exits first.
    pub fn start(command: &mut Command, port: u16, log: &Path) -> Self {
        let output = File::create(log).expect("the log file can be created");
        command.stdout(output.try_clone().expect("a file can be cloned")).stderr(output);
        let child = command.stdin(Stdio::null()).process_group(0).spawn();
        let child = child.unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let watchdog = Watchdog::new(&command.get_program().to_string_lossy());
        let mut service = Self { child, watchdog };
        wait_for(&format!("{command:?} to listen"), || {
            if let Ok(Some(status)) = service.child.try_wait() {
                let log = std::fs::read_to_string(log).unwrap_or_default();
                panic!("{command:?} exited with {status}:\n{log}");
            }
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()
        });
        service.watchdog.watch(log, 0).expect("the log file can be read");
        service
    }

    /// Sends a signal, such as `STOP` or `CONT`, to the server's process group.
    pub fn signal(&self, name: &str) {
        if ["KILL", "TERM", "INT", "QUIT"].contains(&name) {
            if parent_of(self.child.id()).is_none() {
                self.watchdog.record_exit("status unknown");
            }
            self.watchdog.expect_exit();
        }
        let script = format!("kill -s {name} -- -{}", self.child.id());
        let _ = Command::new("sh").args(["-c", &script]).stderr(Stdio::null()).status();
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.signal("KILL");
        let _ = self.child.wait();
    }
}

/// A command for a program that refuses to run as root. It runs in `directory`; under root, it runs
/// as `nobody`, who is given that directory.
///
/// # Panics
/// If the directory's owner cannot be changed.
pub fn unprivileged(program: &Path, directory: &Path) -> Command {
    const NOBODY: u32 = 65534;
    let mut command = Command::new(program);
    command.current_dir(directory);
    if is_root() {
        std::os::unix::fs::chown(directory, Some(NOBODY), Some(NOBODY)).expect("root may chown");
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

pub(crate) fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}
