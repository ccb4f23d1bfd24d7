//! Fails a test whose process logged a panic or exited unasked.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use crate::process::tail;

/// Collects the panics and unexpected exits of a process, and of those that replace it.
///
/// A server survives most panics, and a cluster survives an exit, so a test's own assertions may
/// notice neither. **Dropping a watchdog panics** if it has a fault that [`check`](Self::check) has
/// not returned. Each [`Node`](crate::Node) and [`Service`](crate::Service) has one.
pub struct Watchdog {
    name: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The logs stay open, because their directory may be deleted first. Each is positioned after
    /// the text that has been searched.
    logs: Vec<File>,
    expected_panics: Vec<String>,
    /// Whether a process has been started, and is not expected to exit.
    must_run: bool,
    is_disabled: bool,
    faults: Vec<String>,
}

impl Watchdog {
    /// A watchdog without a process. Its messages begin with `name`.
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), state: Mutex::default() }
    }

    /// Watches a new process, whose output is in `log` from byte `offset` on. Its predecessor must
    /// have exited.
    ///
    /// # Errors
    /// The log cannot be opened.
    pub fn watch(&self, log: &Path, offset: u64) -> io::Result<()> {
        let mut file = File::open(log)?;
        file.seek(SeekFrom::Start(offset))?;
        let mut state = self.state();
        state.search_logs();
        (state.logs, state.must_run) = (vec![file], true);
        Ok(())
    }

    /// Also searches `log` for panics of the current process, such as the file of `--log-file`.
    ///
    /// # Errors
    /// The log cannot be opened.
    pub fn add_log(&self, log: &Path) -> io::Result<()> {
        File::open(log).map(|file| self.state().logs.push(file))
    }

    /// Allows the current process to exit, or to have exited.
    pub fn expect_exit(&self) {
        self.state().must_run = false;
    }

    /// Allows the panics whose log line contains `text`.
    pub fn expect_panic(&self, text: &str) {
        self.state().expected_panics.push(text.to_owned());
    }

    /// Allows every panic and exit from now on, for a caller that has checks of its own.
    pub fn disable(&self) {
        self.state().is_disabled = true;
    }

    /// Records that the process has exited, which is a fault unless it was expected.
    pub fn record_exit(&self, status: impl Display) {
        let mut state = self.state();
        if std::mem::take(&mut state.must_run) {
            let log = tail(&state.search_logs());
            state.faults.push(format!("exited unexpectedly ({status}):\n{log}"));
        }
    }

    /// Searches the logs for panics.
    ///
    /// # Errors
    /// With the faults since the previous call.
    pub fn check(&self) -> io::Result<()> {
        let mut state = self.state();
        state.search_logs();
        let faults = std::mem::take(&mut state.faults);
        if faults.is_empty() || state.is_disabled {
            return Ok(());
        }
        Err(io::Error::other(format!("{} {}", self.name, faults.join("\nand "))))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics while it holds the lock")
    }
}

impl State {
    /// Records the unexpected panics in the new text of the logs, and returns that text.
    fn search_logs(&mut self) -> String {
        let mut bytes = Vec::new();
        for log in &mut self.logs {
            if let Err(error) = log.read_to_end(&mut bytes) {
                self.faults.push(format!("has an unreadable log: {error}"));
            }
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let is_expected = |line: &str| self.expected_panics.iter().any(|it| line.contains(it));
        let panics = text.lines().filter(|line| line.contains(PANIC) && !is_expected(line));
        self.faults.extend(panics.take(PANICS_MAX).map(|line| format!("logged a panic: {line}")));
        text
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        match self.check() {
            Ok(()) => {}
            // A second panic would abort the whole test program.
            Err(faults) if std::thread::panicking() => eprintln!("{faults}"),
            Err(faults) => panic!("{faults}"),
        }
    }
}

/// Rust's panic hook writes this, and so does the server's for itself and for its child processes.
const PANIC: &str = "panicked at ";
/// A background job that panics does so in every round.
const PANICS_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::process::Command;

    use super::*;
    use crate::{Node, Service, Signal, parent_of, signal, wait_for, wait_until};

    const RUNS: &str = "echo up; exec cat";
    const PANICS: &str = "echo ERROR panicked at job.rs:7; echo up; exec cat";

    fn start(node: &mut Node, script: &str) {
        node.spawn(&mut node.command_under(&["sh", "-c", script])).unwrap();
        node.wait_for_log("up");
    }

    fn crash(pid: u32) {
        signal(pid, Signal::KILL).unwrap();
        wait_until("the exit", || parent_of(pid).is_none());
    }

    /// The message of the panic that dropping `value` causes; empty if there is none.
    fn failure_of<T>(value: T) -> String {
        let panic = catch_unwind(AssertUnwindSafe(|| drop(value))).err();
        panic.map(|message| *message.downcast::<String>().unwrap()).unwrap_or_default()
    }

    /// The failure of a test whose node runs `script`, and whose directory is deleted first.
    fn failure(script: &str, test: impl FnOnce(&mut Node)) -> String {
        let directory = tempfile::tempdir().unwrap();
        let mut node = Node::new(Path::new("sh"), directory.path(), "a").unwrap();
        start(&mut node, script);
        test(&mut node);
        drop(directory);
        failure_of(node)
    }

    #[test]
    fn a_logged_panic_fails_a_test_unless_it_is_expected() {
        let expected = "a logged a panic: ERROR panicked at job.rs:7";
        assert_eq!(failure(PANICS, |_| {}), expected);
        assert_eq!(failure(PANICS, |node| start(node, RUNS)), expected);
        assert_eq!(failure(PANICS, |node| node.watchdog().expect_panic("other.rs")), expected);
        assert_eq!(failure(PANICS, |node| node.watchdog().expect_panic("job.rs")), "");
        assert_eq!(failure(PANICS, |node| node.watchdog().disable()), "");
        assert_eq!(failure(PANICS, |node| assert!(node.check().is_err())), "");
    }

    #[test]
    fn a_crash_fails_a_test_even_if_the_node_is_then_stopped_or_restarted() {
        let sequels: [fn(&mut Node); 5] = [
            |_| {},
            |node| node.kill().unwrap(),
            |node| drop(node.stop()),
            |node| drop(node.signal(Signal::TERM)),
            |node| start(node, RUNS),
        ];
        for sequel in sequels {
            assert_eq!(failure(RUNS, sequel), "");
            let message = failure(RUNS, |node| {
                crash(node.pid);
                sequel(node);
            });
            assert!(message.starts_with("a exited unexpectedly"), "{message}");
        }
    }

    #[test]
    fn an_expected_exit_applies_to_one_process() {
        assert_eq!(failure("echo up", |node| drop(node.wait_for_exit())), "");
        let message = failure("echo up", |node| {
            node.watchdog().expect_exit();
            start(node, RUNS);
            crash(node.pid);
        });
        assert_eq!(message, "a exited unexpectedly (signal: 9 (SIGKILL)):\nup");
    }

    #[test]
    fn a_service_is_watched() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (log, mut shell) = (tempfile::NamedTempFile::new().unwrap(), Command::new("sh"));
        shell.args(["-c", "echo panicked at $$; exec sleep 600"]);
        let service = Service::start(&mut shell, listener.local_addr().unwrap().port(), log.path());
        crash(wait_for("the process ID", || {
            std::fs::read_to_string(&log).ok()?.strip_prefix(PANIC)?.trim().parse().ok()
        }));
        let message = failure_of(service);
        assert!(message.contains("logged a panic") && message.contains("exited"), "{message}");
    }
}
