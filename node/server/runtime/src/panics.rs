//! Decides which panics stop the node.
//!
//! Panics unwind. The request pipeline, jobs and connections catch them, so they fail one request.
//! Three kinds abort the process, because the node's state may no longer be consistent:
//!
//! - a panic in the code of Raft, the store or the barrier, on any thread ([`install_hook`]);
//! - a panic below a call into Raft or the store, or on a storage thread ([`critical`]);
//! - a panic that ends a task on which the node depends ([`with_critical_tasks`]).

use std::panic::{AssertUnwindSafe, PanicHookInfo};
use std::sync::Arc;

use conclave_ports::{Ports, Spawn};
use futures::FutureExt;
use futures::future::BoxFuture;

/// Logs and counts every panic, and aborts on one in [`CRITICAL_SOURCES`].
pub(crate) fn install_hook() {
    install_hook_for(&CRITICAL_SOURCES);
}

fn install_hook_for(critical_sources: &'static [&str]) {
    metrics::counter!(PANICS).absolute(0);
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let file = panic.location().map_or("", |location| location.file());
        if critical_sources.iter().any(|source| file.contains(source)) {
            print(panic);
            abort();
        }
        report(panic);
    }));
}

/// Runs `work`, and aborts if it panics.
pub(crate) fn critical<T>(work: impl FnOnce() -> T) -> T {
    std::panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| abort())
}

/// [`critical`] for a future.
pub(crate) fn critical_future<'a, T>(
    work: impl Future<Output = T> + Send + 'a,
) -> BoxFuture<'a, T> {
    Box::pin(AssertUnwindSafe(work).catch_unwind().map(|ended| ended.unwrap_or_else(|_| abort())))
}

/// Wraps `ports` so that a panic in a spawned task aborts the process, unless the task was started
/// with `spawn_contained`.
pub(crate) fn with_critical_tasks(ports: Ports) -> Ports {
    Ports { spawn: Arc::new(CriticalTasks(ports.spawn)), ..ports }
}

struct CriticalTasks(Arc<dyn Spawn>);

impl Spawn for CriticalTasks {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.0.spawn(name, critical_future(task));
    }

    fn spawn_apart(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.0.spawn_apart(name, critical_future(task));
    }

    fn spawn_contained(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.0.spawn_contained(name, task);
    }
}

/// Logs and counts a panic. Its message is logged only if it is a constant: a formatted one may
/// quote a secret, as the panic for an invalid string slice does.
fn report(panic: &PanicHookInfo<'_>) {
    metrics::counter!(PANICS).increment(1);
    let location = panic.location().map(ToString::to_string).unwrap_or_default();
    let cause = panic.payload().downcast_ref::<&'static str>().copied();
    tracing::error!(cause, "panicked at {location}");
}

/// Writes directly to standard error, because the panicking thread may hold the logger's lock.
fn abort() -> ! {
    use std::io::Write;
    let message = b"conclaved: stopping, because a part that the node depends on panicked\n";
    drop(std::io::stderr().write_all(message));
    std::process::abort()
}

/// A panic aborts the process if its source path contains one of these: Raft, the store, the
/// barrier and the libraries that hold replicated state.
const CRITICAL_SOURCES: [&str; 6] = [
    "node/replication/raft/src/",
    "node/replication/store/src/",
    "node/keys/barrier/src/",
    "/openraft-",
    "/redb-",
    "/sled-",
];

const PANICS: &str = "conclave_panics_total";

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::path::Path;
    use std::process::{Command, Output};

    use futures::channel::oneshot;

    use super::*;

    #[test]
    fn our_critical_crates_are_where_the_hook_expects_them() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
        for source in CRITICAL_SOURCES.iter().filter(|source| !source.starts_with('/')) {
            assert!(root.join(source).is_dir(), "{source}");
        }
    }

    #[test]
    fn only_critical_panics_stop_the_process() {
        if let Ok(scenario) = std::env::var(SCENARIO) {
            return run_scenario(&scenario);
        }
        let contained = in_child("contained");
        let log = String::from_utf8_lossy(&contained.stderr);
        assert!(contained.status.success(), "{log}");
        assert!(log.contains("panicked at node/server/runtime/src/panics.rs"), "{log}");
        assert!(!log.contains("hunter2"), "{log}");
        for scenario in ["task", "storage call", "critical source"] {
            let abort = rustix::process::Signal::ABORT.as_raw();
            assert_eq!(in_child(scenario).status.signal(), Some(abort), "{scenario}");
        }
    }

    fn in_child(scenario: &str) -> Output {
        let test = "panics::tests::only_critical_panics_stop_the_process";
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", test, "--nocapture"]).env(SCENARIO, scenario).output().unwrap()
    }

    fn run_scenario(scenario: &str) {
        // Turns core dumps off.
        drop(conclave_memory::harden_process());
        tracing_subscriber::fmt().with_writer(std::io::stderr).init();
        install_hook_for(if scenario == "critical source" {
            &[file!()]
        } else {
            &CRITICAL_SOURCES
        });
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let _entered = runtime.enter();
        let tasks = with_critical_tasks(crate::system::ports()).spawn;
        let (running, ended) = oneshot::channel::<()>();
        let task = |work: fn()| {
            Box::pin(async move {
                let _running = running;
                work();
            })
        };
        let leak = || panic!("the password is {}", String::from("hunter2"));
        match scenario {
            "task" => tasks.spawn("test", task(leak)),
            "storage call" => tasks.spawn_contained("test", task(|| critical(|| panic!()))),
            _ => tasks.spawn_contained("test", task(leak)),
        }
        assert!(runtime.block_on(ended).is_err());
    }

    const SCENARIO: &str = "CONCLAVE_TEST_PANIC";
}
