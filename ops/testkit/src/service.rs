//! Servers that live as long as a test.

use std::fs::File;
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::wait_for;

/// A server in a process group of its own. Dropping it kills the group.
pub struct Service(Child);

impl Service {
    /// Starts `command` with its output in `log`, and waits until it listens on loopback `port`.
    ///
    /// # Panics
    /// With the log, if the server exits first.
    pub fn start(command: &mut Command, port: u16, log: &Path) -> Self {
        let output = File::create(log).expect("the log file can be created");
        command.stdout(output.try_clone().expect("a file can be cloned")).stderr(output);
        let child = command.stdin(Stdio::null()).process_group(0).spawn();
        let mut service = Self(child.unwrap_or_else(|error| panic!("{command:?}: {error}")));
        wait_for(&format!("{command:?} to listen"), || {
            if let Ok(Some(status)) = service.0.try_wait() {
                let log = std::fs::read_to_string(log).unwrap_or_default();
                panic!("{command:?} exited with {status}:\n{log}");
            }
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()
        });
        service
    }

    /// Sends a signal, such as `STOP` or `CONT`, to the server's process group.
    pub fn signal(&self, name: &str) {
        let script = format!("kill -s {name} -- -{}", self.0.id());
        let _ = Command::new("sh").args(["-c", &script]).stderr(Stdio::null()).status();
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.signal("KILL");
        let _ = self.0.wait();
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
